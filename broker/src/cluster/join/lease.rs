//! How long a node may trust that it still leads what its metadata say. Pure.
//!
//! The controller fences a node one session after its last heartbeat. An answer therefore counts from the moment when the heartbeat was
//! sent, and only once the node has the metadata that the controller had then: they may say that it was fenced before.
//!
//! Writes need no lease, because they need followers. Without one, a group coordinator stops answering (the data plane's
//! `shard/group/fence.rs`).

use std::time::{Duration, Instant};

/// The answers to heartbeats.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cluster) struct Lease {
    since: Option<Instant>,
    /// The oldest answer whose entry of the metadata log the node has not been seen to have.
    pending: Option<(Instant, u64)>,
}

impl Lease {
    /// The lease after a heartbeat that was answered as of entry `index`, on a node whose shards have entry `published`.
    #[must_use]
    pub(in crate::cluster) fn answered(self, sent_at: Instant, index: u64, published: u64) -> Lease {
        let before = self.settled(published);
        assert!(before.since <= Some(sent_at), "a heartbeat from {sent_at:?} is answered after a later one: {before:?}");
        Lease { pending: before.pending.or(Some((sent_at, index))), ..before }.settled(published)
    }

    /// It lasts half a session. The other half is for a controller that has answered after its own replacement, and for unequal clocks.
    pub(in crate::cluster) fn holds(self, now: Instant, session: Duration, published: u64) -> bool {
        self.settled(published).since.is_some_and(|since| now - since < session / 2)
    }

    /// True if the controller is known to have newer metadata.
    pub(in crate::cluster) fn is_behind(self, published: u64) -> bool {
        self.settled(published).pending.is_some()
    }

    fn settled(self, published: u64) -> Lease {
        self.pending.filter(|(_, index)| *index <= published).map_or(self, |(sent_at, _)| Lease { since: Some(sent_at), pending: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_for_half_a_session_and_only_with_its_metadata() {
        let (start, session) = (coreline_dataplane::time::now(), Duration::from_secs(4));
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!Lease::default().holds(start, session, 5));
        let lease = Lease::default().answered(at(0), 5, 5);
        assert_eq!([1, 2].map(|second| lease.holds(at(second), session, 5)), [true, false]);
        let back = lease.answered(at(10), 8, 5).answered(at(11), 9, 7);
        assert_eq!([7, 8].map(|entry| (back.holds(at(11), session, entry), back.is_behind(entry))), [(false, true), (true, false)]);
    }
}
