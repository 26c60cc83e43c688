//! `Tally`: how many members of a group name each topic, protocol or assignor, so that no request has to visit all members for that.

use std::collections::BTreeMap;

/// Counts by name, without zeros.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tally(BTreeMap<String, usize>);

impl Tally {
    /// Replaces the names of one member.
    pub(super) fn exchange<'a>(&mut self, old: impl IntoIterator<Item = &'a String>, new: impl IntoIterator<Item = &'a String>) {
        new.into_iter().for_each(|name| self.add(name));
        old.into_iter().for_each(|name| self.remove(name));
    }

    pub(super) fn add(&mut self, name: &str) {
        match self.0.get_mut(name) {
            Some(count) => *count += 1,
            None => _ = self.0.insert(name.to_owned(), 1),
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        let count = self.0.get_mut(name).expect("a name is added before it is removed");
        *count -= 1;
        if *count == 0 {
            self.0.remove(name);
        }
    }

    pub(super) fn count(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// In ascending order.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// The most frequent name; with equal counts the first.
    pub(super) fn most_frequent(&self) -> Option<&String> {
        self.0.iter().rev().max_by_key(|(_, count)| **count).map(|(name, _)| name)
    }
}
