//! `Counts`: what the port has done, for the broker's metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::locked;

/// Shared by the port and its reader.
#[derive(Debug, Default)]
pub struct Counts(Mutex<Counted>);

/// The counts at one moment. The parts of the API and the statuses are fixed sets, which bounds the tables.
#[derive(Clone, Debug, Default)]
pub struct Counted {
    /// Answered requests by part of the API and status.
    pub requests: BTreeMap<(&'static str, u16), u64>,
    /// Their total time by part of the API.
    pub times: BTreeMap<&'static str, Duration>,
    /// Open connections.
    pub connections: usize,
    /// Reads that may wait for records.
    pub waiting_reads: usize,
}

/// Counts in a gauge until it is dropped.
pub(super) struct Presence {
    counts: Arc<Counts>,
    gauge: fn(&mut Counted) -> &mut usize,
}

impl Counts {
    /// The present counts.
    pub fn read(&self) -> Counted {
        locked(&self.0).clone()
    }

    pub(super) fn answered(&self, api: &'static str, status: u16, took: Duration) {
        let mut counted = locked(&self.0);
        *counted.requests.entry((api, status)).or_default() += 1;
        *counted.times.entry(api).or_default() += took;
    }

    pub(super) fn enter(self: &Arc<Self>, gauge: fn(&mut Counted) -> &mut usize) -> Presence {
        *gauge(&mut locked(&self.0)) += 1;
        Presence { counts: Arc::clone(self), gauge }
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        *(self.gauge)(&mut locked(&self.counts.0)) -= 1;
    }
}
