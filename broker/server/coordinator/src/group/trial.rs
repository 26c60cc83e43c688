//! `Trial`: lets a decision see a group's durable state with its own records applied, and takes them back when the decision ends.
//!
//! A copy of the state would make each write cost as much as the group is large. A decision never waits, so nobody else sees the trial.

use std::ops::Deref;

/// A state whose steps can be taken back.
pub(super) trait Reversible: Default {
    type Step;

    fn take(&mut self, step: &Self::Step);

    /// The step that restores what `step` is about to replace.
    fn inverse(&self, step: &Self::Step) -> Self::Step;
}

/// See the module documentation.
pub(super) struct Trial<'a, S: Reversible> {
    durable: Option<&'a mut S>,
    /// Stands in for a group that the log does not have yet.
    new: S,
    inverses: Vec<S::Step>,
}

impl<'a, S: Reversible> Trial<'a, S> {
    pub(super) fn new(durable: Option<&'a mut S>) -> Self {
        Trial { durable, new: S::default(), inverses: Vec::new() }
    }

    pub(super) fn take(&mut self, step: &S::Step) {
        match &mut self.durable {
            Some(state) => {
                self.inverses.push(state.inverse(step));
                state.take(step);
            }
            None => self.new.take(step),
        }
    }
}

impl<S: Reversible> Deref for Trial<'_, S> {
    type Target = S;

    fn deref(&self) -> &S {
        self.durable.as_deref().unwrap_or(&self.new)
    }
}

impl<S: Reversible> Drop for Trial<'_, S> {
    fn drop(&mut self) {
        if let Some(state) = &mut self.durable {
            self.inverses.iter().rev().for_each(|inverse| state.take(inverse));
        }
    }
}
