//! `Marks`: a set of small numbers that is emptied in the order in which they came. Pure.

/// Each operation takes constant time. Its memory follows the highest number, so use it for places in a table.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// By number. They form a list, which may also have numbers whose mark was removed.
    links: Vec<Link>,
    /// The length of that list, and its ends while it is not empty.
    len: usize,
    first: usize,
    last: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    next: u32,
    is_listed: bool,
    is_marked: bool,
}

impl Marks {
    /// Adds a number, unless it is marked already.
    #[inline]
    pub(crate) fn mark(&mut self, number: usize) {
        let Some(link) = self.links.get_mut(number) else { return self.grow_and_mark(number) };
        link.is_marked = true;
        if std::mem::replace(&mut link.is_listed, true) {
            return;
        }
        if self.len == 0 {
            self.first = number;
        } else {
            self.links[self.last].next = number as u32;
        }
        self.last = number;
        self.len += 1;
    }

    #[cold]
    #[inline(never)]
    fn grow_and_mark(&mut self, number: usize) {
        assert!(u32::try_from(number).is_ok(), "{number} is no place in a table");
        self.links.resize(number + 1, Link::default());
        self.mark(number);
    }

    /// Removes a number. If it is marked again before [`Marks::pop`] has passed it, it keeps its place.
    #[inline]
    pub(crate) fn unmark(&mut self, number: usize) {
        if let Some(link) = self.links.get_mut(number) {
            link.is_marked = false;
        }
    }

    /// Takes the oldest number.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<usize> {
        loop {
            self.len = self.len.checked_sub(1)?;
            let number = self.first;
            let link = std::mem::take(&mut self.links[number]);
            self.first = link.next as usize;
            if link.is_marked {
                return Some(number);
            }
        }
    }

    /// The marked numbers.
    #[inline]
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        let mut next = self.first;
        (0..self.len).filter_map(move |_| {
            let link = self.links[next];
            let number = std::mem::replace(&mut next, link.next as usize);
            link.is_marked.then_some(number)
        })
    }

    /// At most so many are marked.
    pub(crate) fn len_max(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn a_number_comes_once_however_often_it_is_marked() {
        let mut marks = Marks::default();
        [7, 2, 7, 0, 5].into_iter().for_each(|number| marks.mark(number));
        [2, 5, 99].into_iter().for_each(|number| marks.unmark(number));
        marks.mark(5);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| marks.pop())), [7, 0, 5]);
        assert!(marks.is_empty());
        marks.mark(7);
        assert_eq!((marks.is_empty(), marks.pop()), (false, Some(7)));
    }

    #[test]
    fn it_has_the_numbers_that_a_set_would_have() {
        for seed in coreline_testkit::seeds::seeds(50) {
            let (mut random, mut marks, mut set) = (StdRng::seed_from_u64(seed), Marks::default(), BTreeSet::new());
            for _ in 0..300 {
                let number = random.random_range(0..12);
                match random.random_range(0..4) {
                    0 => {
                        marks.unmark(number);
                        set.remove(&number);
                    }
                    1 => {
                        let is_right = marks.pop().map_or(set.is_empty(), |popped| set.remove(&popped));
                        assert!(is_right, "CORELINE_SEED={seed}");
                    }
                    _ => {
                        marks.mark(number);
                        set.insert(number);
                    }
                }
                let mut marked = Vec::from_iter(marks.iter());
                marked.sort_unstable();
                assert!(marked.iter().eq(&set) && marks.len_max() <= 12, "CORELINE_SEED={seed}: {marks:?} against {set:?}");
            }
        }
    }
}
