//! `Marks`: a set of small numbers that is emptied in the order in which they came. Pure.

use std::collections::VecDeque;

/// Each operation takes constant time. Its memory follows the highest number, so use it for places in a table.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// It may also have numbers whose mark was removed.
    order: VecDeque<usize>,
    is_marked: Vec<bool>,
}

impl Marks {
    /// Adds a number, unless it is marked already.
    pub(crate) fn mark(&mut self, number: usize) {
        if self.is_marked.len() <= number {
            self.is_marked.resize(number + 1, false);
        }
        if !std::mem::replace(&mut self.is_marked[number], true) {
            self.order.push_back(number);
        }
    }

    /// Removes a number. Its memory is free only after [`Marks::pop`] has passed it.
    pub(crate) fn unmark(&mut self, number: usize) {
        if let Some(is_marked) = self.is_marked.get_mut(number) {
            *is_marked = false;
        }
    }

    /// Takes the oldest number.
    pub(crate) fn pop(&mut self) -> Option<usize> {
        loop {
            let number = self.order.pop_front()?;
            if std::mem::take(&mut self.is_marked[number]) {
                return Some(number);
            }
        }
    }

    /// The marked numbers. One that was removed and marked again may come twice.
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        self.order.iter().copied().filter(|number| self.is_marked[*number])
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

#[cfg(test)]
mod tests {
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
}
