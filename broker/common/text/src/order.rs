//! Sorting and filling B-trees with little machine code, for lists that no record waits for.
//!
//! The standard library compiles its whole stable sort again for each comparison, and for each iterator that is collected into a B-tree.
//! Here one sort orders indices, and trees are filled item by item. Both take longer to run, and such a tree has emptier nodes.

use std::cmp::Ordering;

/// Stable sorts with the results of `sort`, `sort_by` and `sort_by_key`.
pub trait Order<T> {
    /// As `sort_by`.
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// As `sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }

    /// As `sort`.
    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let mut sources = ordered_indices(self.len(), &|a, b| compare(&self[a], &self[b]));
        // Each cycle of the permutation is walked once. A place that has its item becomes its own source.
        for start in 0..sources.len() {
            let mut at = start;
            while sources[at] != start {
                let source = std::mem::replace(&mut sources[at], at);
                self.swap(at, source);
                at = source;
            }
            sources[at] = at;
        }
    }
}

/// The only copy of the sort.
#[inline(never)]
fn ordered_indices(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices = Vec::from_iter(0..count);
    indices.sort_by(|a, b| compare(*a, *b));
    indices
}

/// `collect` for a `BTreeMap` or a `BTreeSet`.
pub trait IntoTree: Iterator + Sized {
    /// Inserts the items one by one. Of equal keys the first stays, with the last value.
    fn into_tree<Tree: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> Tree {
        let mut tree = Tree::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> IntoTree for I {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_short_list_gets_the_results_of_the_standard_library() {
        for length in 0..=5 {
            for number in 0..5u32.pow(length) {
                let list = Vec::from_iter((0..length).map(|at| (number / 5u32.pow(at) % 5, at)));
                let (mut ours, mut standard) = (list.clone(), list.clone());
                ours.order_by_key(|item| item.0);
                standard.sort_by_key(|item| item.0);
                assert_eq!(ours, standard);
                assert_eq!(list.iter().copied().into_tree::<BTreeMap<_, _>>(), BTreeMap::from_iter(list));
            }
        }
    }
}
