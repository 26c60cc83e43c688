//! The phases of the process, shared by all shards and the main thread, and the events that shards report.
//!
//! Phases only move forward. The main thread advances them when every shard has arrived; `start` describes the steps of each phase.

use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::mpsc::Sender;
use std::task::{Poll, Waker};

use futures_util::task::AtomicWaker;
use strum::VariantArray;

use crate::error::Fatal;
use crate::runtime::ShardId;

/// The phase of the process, from start-up to exit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, VariantArray)]
#[repr(u8)]
pub enum Phase {
    /// The executors run; shard 0 opens the quorum and recovers the store.
    Boot,
    /// The store is recovered: every shard opens its part of it and joins the mesh.
    Recovered,
    /// Every shard answers on the mesh: shard 0 starts the controller and the coordinators, and partitions get their leaders.
    Meshed,
    /// In a cluster: the controller knows which partitions are damaged. Every shard starts its replication.
    Registered,
    /// In a cluster: every shard copies partitions and lets them be copied. Shard 0 has the node unfenced.
    Following,
    /// The listeners accept connections: the broker is ready.
    Serving,
    /// In a cluster: the controlled stop has begun. Shard 0 hands over the lead of the quorum.
    Leaving,
    /// In a cluster: every shard holds back appends until its followers have all records.
    Holding,
    /// In a cluster: shard 0 has the controller move the leaders away.
    Moving,
    /// No new connections or requests. Parked requests are answered, the others complete.
    Draining,
    /// All requests are answered: the shards flush everything.
    Stopping,
    /// Everything is on disk: shard 0 writes the mark of a clean shutdown, and the shards end.
    Flushed,
}

/// An event for the main thread.
#[derive(Debug)]
pub enum Event {
    /// A shard has completed its part of this phase.
    Arrived(ShardId, Phase),
    /// A shard has failed; the process ends with this error.
    Failed(Fatal),
    /// A shard's thread panicked.
    Panicked(ShardId, String),
    /// A shard has ended normally.
    Ended(ShardId),
    /// A signal that requests a shutdown.
    Signal(&'static str),
    /// A signal to reload the configuration.
    Reload,
    /// A node of a cluster is not ready yet; the sentence says why.
    Waiting(String),
    /// A node of a cluster has caught up after its start.
    CaughtUp,
}

/// The phase of the process, shared by all threads.
#[derive(Debug)]
pub struct Lifecycle {
    phase: AtomicU8,
    clients_shut_out: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
    events: Sender<Event>,
    /// Woken by each event. A simulated main thread waits here, because it cannot block on the channel.
    pub reported: AtomicWaker,
    /// Holds up the ends of transactions on all shards.
    pub commit_pause: super::transaction::commit_pause::CommitPause,
    /// The imports and shrinks whose command is connected to any shard.
    pub attendance: super::topic::import_runs::Attendance,
    /// Since when this node knows each deleted topic.
    pub deletions: super::topic::deletion::KnownDeletions,
    /// Where this node has told clients to begin.
    pub told: super::group::told::Told,
    /// The signs of the node's health.
    pub vitals: super::node::vitals::Vitals,
}

impl Lifecycle {
    /// Starts in `Boot`. `events` leads to the main thread.
    pub fn new(events: Sender<Event>) -> Self {
        Lifecycle {
            phase: AtomicU8::new(Phase::Boot as u8),
            clients_shut_out: AtomicBool::new(false),
            waiting: Mutex::default(),
            events,
            reported: AtomicWaker::new(),
            commit_pause: Default::default(),
            attendance: Default::default(),
            deletions: Default::default(),
            told: Default::default(),
            vitals: Default::default(),
        }
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        Phase::VARIANTS[usize::from(self.phase.load(Ordering::Acquire))]
    }

    /// Begins or ends a time in which the connections of clients are closed, so that they turn to other nodes.
    pub fn shut_out_clients(&self, shut_out: bool) {
        self.clients_shut_out.store(shut_out, Ordering::Relaxed);
    }

    /// True during such a time, and while the node has withdrawn.
    pub fn are_clients_shut_out(&self) -> bool {
        self.clients_shut_out.load(Ordering::Relaxed) || self.vitals.is_withdrawn()
    }

    /// Moves forward to a phase; ignored if the process is already past it. Called by the main thread.
    pub fn advance(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, Ordering::AcqRel);
        let waiting = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Waits until the process is in this phase or a later one. Called by shards.
    pub async fn reached(&self, phase: Phase) {
        std::future::poll_fn(|cx| {
            if self.phase() >= phase {
                return Poll::Ready(());
            }
            self.waiting.lock().unwrap_or_else(PoisonError::into_inner).push(cx.waker().clone());
            // The phase may have changed before the waker was registered.
            if self.phase() >= phase { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Reports that a shard has completed its part of a phase.
    pub fn arrive(&self, shard: ShardId, phase: Phase) {
        self.report(Event::Arrived(shard, phase));
    }

    /// Reports an error that ends the process.
    pub fn fail(&self, fatal: Fatal) {
        self.report(Event::Failed(fatal));
    }

    /// Sends an event to the main thread.
    pub fn report(&self, event: Event) {
        // The main thread outlives the shards; if it is gone the process is ending.
        let _ = self.events.send(event);
        self.reported.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn phases_only_go_forward_and_wake_those_who_wait() {
        let (events, _received) = std::sync::mpsc::channel();
        let lifecycle = Lifecycle::new(events);
        let mut serving = Box::pin(lifecycle.reached(Phase::Serving));
        assert!((&mut serving).now_or_never().is_none());
        lifecycle.advance(Phase::Recovered);
        assert!((&mut serving).now_or_never().is_none());
        lifecycle.advance(Phase::Draining);
        assert!((&mut serving).now_or_never().is_some());
        lifecycle.advance(Phase::Serving);
        assert_eq!(lifecycle.phase(), Phase::Draining);
        for (i, phase) in Phase::VARIANTS.iter().enumerate() {
            assert_eq!(*phase as usize, i);
        }
    }
}
