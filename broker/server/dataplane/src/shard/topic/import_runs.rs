//! `Attendance`: the runs of imports and shrinks whose command has a connection to this node.
//!
//! A command that fails or is killed leaves its topics closed, and says nothing. Its connections end, and so health learns of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use coreline_wire::message::import::Run;

use crate::request::context::ConnectionState;

/// Shared by all shards. It has at most one run for each connection, and a connection takes the lock only when it changes its run.
#[derive(Debug, Default)]
pub struct Attendance(Mutex<BTreeMap<Run, Weak<Run>>>);

impl Attendance {
    /// The run counts as attended until this connection ends, or uses another run.
    pub fn note(&self, connection: &ConnectionState, run: Run) {
        if connection.attended_run.borrow().as_deref() != Some(&run) {
            connection.attended_run.replace(Some(self.hold(run)));
        }
    }

    /// The run counts as attended for as long as the result is held.
    pub fn hold(&self, run: Run) -> Arc<Run> {
        let mut runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        runs.retain(|_, holders| holders.strong_count() > 0);
        let held = runs.get(&run).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(run));
        runs.insert(run, Arc::downgrade(&held));
        held
    }

    /// The runs that are attended now.
    pub fn runs(&self) -> BTreeSet<Run> {
        let runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        runs.iter().filter(|(_, holders)| holders.strong_count() > 0).map(|(run, _)| *run).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::RequestContext;

    #[test]
    fn a_run_is_attended_until_its_last_connection_ends_on_whichever_shard() {
        let attendance = Attendance::default();
        let first = RequestContext::for_test(0, 0);
        let second = RequestContext::for_test(0, 0);
        attendance.note(&first.connection, 3);
        attendance.note(&second.connection, 3);
        attendance.note(&first.connection, 4);
        assert_eq!(attendance.runs(), [3, 4].into());
        let moved = second.connection.depart();
        drop(first);
        drop(second);
        let arrived = moved.arrive();
        assert_eq!(attendance.runs(), [3].into());
        drop(arrived);
        assert!(attendance.runs().is_empty());
    }
}
