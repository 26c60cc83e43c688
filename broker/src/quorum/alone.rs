//! The metadata log of a node that runs alone: an entry is committed when it is flushed, so no consensus is needed.
//!
//! It writes the same votes, entries and snapshots as a quorum of one, so the log can later found a cluster. The consensus library is not
//! started. Caller: `driver.rs`.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use futures_util::lock::Mutex;
use openraft::entry::RaftEntry;
use openraft::impls::BasicNode;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftSnapshotBuilder};
use openraft::{AsyncRuntime, EntryPayload};

use super::driver::{QuorumConfig, QuorumError};
use super::member::{Progress, QuorumStatus};
use super::runtime::QuorumRuntime;
use super::state_machine::StateMachine;
use super::store::LogStore;
use super::types::{Entry, LogId, Membership, Payload, RecordBatch, Vote, count};

/// The only writer of the log.
pub(super) struct Alone<D: Disk> {
    pub(super) node: u64,
    term: u64,
    /// Held from the choice of an entry's index until the entry is applied.
    store: Mutex<LogStore<D>>,
    machine: StateMachine<D>,
    snapshot_entries: u64,
    /// Held while a snapshot is made.
    snapshotting: Mutex<()>,
    /// A task waits for its turn to make a snapshot. One is enough, because it takes the newest image.
    snapshot_waits: Cell<bool>,
    /// Number of entries that the last snapshot covers, complete or not.
    covered: Cell<u64>,
    stopped: Cell<bool>,
    failure: OnceCell<String>,
}

impl<D: Disk> Alone<D> {
    /// Applies the whole log. Writes what it lacks of its beginning: the membership, the vote, and an entry in the vote's epoch.
    pub(super) async fn start(node: u64, store: LogStore<D>, machine: StateMachine<D>, config: &QuorumConfig) -> io::Result<Rc<Self>> {
        let (log, covered) = (store.reader(), count(machine.snapshot_last()));
        for entry in log.with(|content| content.entries.range(covered..).map(|(_, entry)| entry.clone()).collect::<Vec<_>>()) {
            machine.apply_entry(entry).await;
        }
        let found = log.with(|content| content.vote);
        let vote = match found {
            Some(vote) if vote.committed && vote.leader_id.voted_for == node => vote,
            _ => Vote::new_committed(found.map_or(0, |vote| vote.leader_id.term) + 1, node),
        };
        let alone = Rc::new(Alone {
            node,
            term: vote.leader_id.term,
            store: Mutex::new(store),
            machine,
            snapshot_entries: config.snapshot_entries,
            snapshotting: Mutex::new(()),
            snapshot_waits: Cell::new(false),
            covered: Cell::new(covered),
            stopped: Cell::new(false),
            failure: OnceCell::new(),
        });
        let mut store = alone.store.lock().await;
        store.save_committed(log.last()).await?;
        if log.last().is_none() {
            let members = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, BasicNode::default())]));
            alone.commit(&mut store, 0, EntryPayload::Membership(members.map_err(io::Error::other)?)).await?;
        }
        if found != Some(vote) {
            store.save_vote(&vote).await?;
        }
        if log.last().is_some_and(|last| *last.leader_id < alone.term) {
            alone.commit(&mut store, alone.term, EntryPayload::Blank).await?;
        }
        drop(store);
        Ok(alone)
    }

    /// Flushes and applies a batch. A task does it, so that a caller that gives up leaves no entry half written.
    pub(super) async fn write(self: &Rc<Self>, batch: RecordBatch) -> Result<(), QuorumError> {
        let alone = Rc::clone(self);
        let writing = QuorumRuntime::spawn(async move {
            let mut store = alone.store.lock().await;
            alone.check()?;
            let id = alone.commit(&mut store, alone.term, EntryPayload::Normal(batch)).await.map_err(|error| alone.fail(&error))?;
            if count(Some(id)) - alone.covered.get() >= alone.snapshot_entries {
                alone.snapshot();
            }
            Ok(())
        });
        writing.await.map_err(|error| self.fail(&error))?
    }

    /// Starts a snapshot and the removal of the entries that it covers. The next write reports a failure.
    pub(super) fn snapshot(self: &Rc<Self>) {
        if self.snapshot_waits.replace(true) {
            return;
        }
        let alone = Rc::clone(self);
        drop(QuorumRuntime::spawn(async move {
            let _turn = alone.snapshotting.lock().await;
            alone.snapshot_waits.set(false);
            if let Err(error) = alone.make_snapshot().await {
                tracing::error!("{}", alone.fail(&error));
            }
        }));
    }

    /// The log, described as a quorum of one.
    pub(super) fn status(&self) -> QuorumStatus {
        let applied = self.machine.state().meta();
        let (members, entries) = (BTreeSet::from([self.node]), count(applied.last_log_id));
        QuorumStatus {
            term: self.term,
            leader: Some(self.node),
            leads: true,
            voters: vec![members.clone()],
            members,
            members_since: *applied.last_membership.log_id(),
            committed: entries,
            progress: BTreeMap::from([(self.node, Progress { entries, silent_for: Some(Duration::ZERO) })]),
        }
    }

    /// Fails if the log takes no more entries.
    pub(super) fn check(&self) -> Result<(), QuorumError> {
        match self.failure.get() {
            Some(why) => Err(QuorumError::Failed(why.clone())),
            None if self.stopped.get() => Err(QuorumError::Stopped),
            None => Ok(()),
        }
    }

    /// Refuses further writes, and waits for those that have begun.
    pub(super) async fn shutdown(&self) {
        self.stopped.set(true);
        drop(self.snapshotting.lock().await);
        drop(self.store.lock().await);
    }

    async fn commit(&self, store: &mut LogStore<D>, term: u64, payload: Payload) -> io::Result<LogId> {
        let last = store.reader().last();
        assert_eq!(last, self.machine.state().last_applied(), "a node that runs alone has applied its whole log");
        let id = LogId::new_term_index(term, count(last));
        let entry = Entry::new(id, payload);
        store.append([entry.clone()], IOFlushed::noop()).await?;
        store.save_committed(Some(id)).await?;
        self.machine.apply_entry(entry).await;
        Ok(id)
    }

    async fn make_snapshot(&self) -> io::Result<()> {
        let Some(last) = self.machine.state().last_applied().filter(|_| self.check().is_ok()) else { return Ok(()) };
        self.covered.set(count(Some(last)));
        self.machine.snapshot_builder().build_snapshot().await?;
        self.store.lock().await.purge(last).await
    }

    fn fail(&self, error: &dyn std::fmt::Display) -> QuorumError {
        QuorumError::Failed(self.failure.get_or_init(|| error.to_string()).clone())
    }
}
