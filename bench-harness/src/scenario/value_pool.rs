//! `ValuePool`: the values of a load whose records differ, and which of them a record has; the filler of generated values.
//!
//! The choice depends only on the record's strand and sequence number. So a retry sends the same batch, and a reader knows each size.

use std::ops::Range;

use crate::scenario::Filler;

/// 2^64 divided by the golden ratio. Its multiples spread evenly, so that few records already have the wanted mix.
pub(crate) const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// At least one value.
#[derive(Clone, PartialEq)]
pub struct ValuePool {
    bytes: Vec<u8>,
    values: Vec<Range<usize>>,
    /// The share of the records that have this value or an earlier one, in parts of 2^64.
    bounds: Vec<u64>,
    mean: f64,
    shortest: usize,
    longest: usize,
}

/// A value with its weight among the others.
pub(crate) struct Weighted {
    pub(crate) range: Range<usize>,
    pub(crate) weight: f64,
}

impl ValuePool {
    /// The pool of these parts of `bytes`; `None` if there are none.
    pub(crate) fn new(bytes: Vec<u8>, values: &[Weighted]) -> Option<ValuePool> {
        let total: f64 = values.iter().map(|value| value.weight).sum();
        let lengths = || values.iter().map(|value| value.range.len());
        let mut so_far = 0.0;
        let bound = |value: &Weighted| {
            so_far += value.weight;
            (so_far / total * u64::MAX as f64) as u64
        };
        Some(ValuePool {
            bytes,
            values: values.iter().map(|value| value.range.clone()).collect(),
            bounds: values.iter().map(bound).collect(),
            mean: values.iter().map(|value| value.range.len() as f64 * value.weight).sum::<f64>() / total,
            shortest: lengths().min()?,
            longest: lengths().max()?,
        })
    }

    /// The value of a record, before the delivery header replaces its front.
    #[inline]
    pub(crate) fn value(&self, strand: u32, sequence: u64) -> &[u8] {
        let point = sequence.wrapping_add(u64::from(strand) << 24).wrapping_mul(GOLDEN);
        // Rounding may leave the last bound a little short.
        let index = self.bounds.partition_point(|bound| *bound < point).min(self.values.len() - 1);
        &self.bytes[self.values[index].clone()]
    }

    /// The bytes of that value.
    #[inline]
    pub(crate) fn len_of(&self, strand: u32, sequence: u64) -> usize {
        if self.shortest == self.longest { self.longest } else { self.value(strand, sequence).len() }
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.values.iter().map(|range| &self.bytes[range.clone()])
    }

    /// The same sizes with other content, which `append` makes for a value of so many bytes.
    pub(crate) fn refilled(&self, mut append: impl FnMut(&mut Vec<u8>, usize)) -> ValuePool {
        let mut bytes = Vec::with_capacity(self.bytes.len());
        let refill = |old: &Range<usize>| {
            append(&mut bytes, old.len());
            bytes.len() - old.len()..bytes.len()
        };
        let values = self.values.iter().map(refill).collect();
        ValuePool { bytes, values, bounds: self.bounds.clone(), ..*self }
    }

    /// The memory that the values take.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn mean(&self) -> u32 {
        self.mean.round() as u32
    }

    pub(crate) fn shortest(&self) -> usize {
        self.shortest
    }

    pub(crate) fn longest(&self) -> usize {
        self.longest
    }
}

impl std::fmt::Debug for ValuePool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} values of {} to {} bytes", self.values.len(), self.shortest, self.longest)
    }
}

/// Deterministic filler.
pub(crate) struct FillerBytes {
    state: u64,
    kind: Filler,
}

const WORDS: [&str; 8] =
    ["\"amount\":", "\"currency\":\"EUR\",", "\"customer\":", "{\"id\":", "null,", "true,", "\"status\":\"paid\"}", "17,"];

impl FillerBytes {
    pub(crate) fn new(kind: Filler) -> FillerBytes {
        FillerBytes { state: GOLDEN, kind }
    }

    fn next(&mut self) -> u64 {
        // xorshift64: enough to defeat a codec.
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }

    pub(crate) fn append(&mut self, out: &mut Vec<u8>, len: usize) {
        let end = out.len() + len;
        while out.len() < end {
            let left = end - out.len();
            match self.kind {
                Filler::Zeros => out.resize(end, 0),
                Filler::Random => {
                    let word = self.next().to_be_bytes();
                    out.extend_from_slice(&word[..left.min(8)]);
                }
                Filler::Text => {
                    let word = WORDS[(self.next() % 8) as usize].as_bytes();
                    out.extend_from_slice(&word[..left.min(word.len())]);
                }
            }
        }
    }
}
