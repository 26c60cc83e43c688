//! `EntryData`: the bytes of a journal entry in two parts, such as a batch's new header and its records where they were received. Pure.

use std::ops::Range;

/// See the module documentation.
#[derive(Clone, Copy, Debug)]
pub struct EntryData<'a>(pub [&'a [u8]; 2]);

impl<'a> EntryData<'a> {
    pub(crate) fn len(self) -> usize {
        self.0[0].len() + self.0[1].len()
    }

    /// What there is of a range.
    pub(super) fn slice(self, range: Range<usize>) -> EntryData<'a> {
        let of = |part: &'a [u8], before: usize| {
            let within = |at: usize| at.saturating_sub(before).min(part.len());
            &part[within(range.start)..within(range.end)]
        };
        EntryData([of(self.0[0], 0), of(self.0[1], self.0[0].len())])
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for EntryData<'a> {
    fn from(bytes: &'a T) -> EntryData<'a> {
        EntryData([&[], bytes.as_ref()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_that_of_the_joined_parts() {
        let all = b"0123456";
        for (split, start, end) in (0..=7).flat_map(|split| (0..=7).flat_map(move |start| (start..10).map(move |end| (split, start, end))))
        {
            let data = EntryData([&all[..split], &all[split..]]);
            assert_eq!(data.slice(start..end).0.concat(), all[start..end.min(7)]);
        }
    }
}
