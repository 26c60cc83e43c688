//! `Trial`: lets a decision see a group's durable state with its own records applied, and takes them back when the decision ends.
//!
//! A copy of the state would make each write cost as much as the group is large. A decision never waits, so nobody else sees the trial.

use std::ops::Deref;

use super::{Entry, Kind, Roster};

/// See the module documentation.
pub(in crate::group) struct Trial<'a, K: Kind> {
    durable: Option<&'a mut Roster<K>>,
    /// Stands in for a group that the log does not have yet.
    new: Roster<K>,
    inverses: Vec<Entry<K>>,
}

impl<'a, K: Kind> Trial<'a, K> {
    pub(super) fn new(durable: Option<&'a mut Roster<K>>) -> Self {
        Trial { durable, new: Roster::default(), inverses: Vec::new() }
    }

    pub(super) fn take(&mut self, entry: &Entry<K>) {
        match &mut self.durable {
            Some(roster) => {
                self.inverses.push(roster.inverse(entry));
                roster.take(entry);
            }
            None => self.new.take(entry),
        }
    }
}

impl<K: Kind> Deref for Trial<'_, K> {
    type Target = Roster<K>;

    fn deref(&self) -> &Roster<K> {
        self.durable.as_deref().unwrap_or(&self.new)
    }
}

impl<K: Kind> Drop for Trial<'_, K> {
    fn drop(&mut self) {
        if let Some(roster) = &mut self.durable {
            self.inverses.iter().rev().for_each(|inverse| roster.take(inverse));
        }
    }
}
