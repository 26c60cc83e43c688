//! The quorum on a node of a cluster: opens the log as a member, answers other members, and changes who votes.
//!
//! A member id names one log, never a node: a voter that has forgotten its vote could vote twice. A node whose log is lost returns under a
//! new id, and the old one leaves the voters.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_dataplane::runtime::blocking::compute;
use coreline_dataplane::runtime::clock;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay;
use coreline_metadata::{MetadataDelta, MetadataImage};
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use openraft::errors::RaftError;
use openraft::impls::{BasicNode, ProgressResponder};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::storage::Snapshot;
use openraft::{ChangeMembers, EntryPayload, Precondition, Raft, ReadPolicy};
use openraft_rt::{Instant, WatchReceiver};

use super::driver::{MetadataLog, QuorumConfig, QuorumError, QuorumHandle, Writer, check_together, fatal, library_config};
use super::mark::{Mark, shorter_than_mark};
use super::network::{Answer, Members, Message, QuorumNetwork, append_answer, entries_after, handed_over_by};
use super::snapshot::CONTENT_BYTES_MAX;
use super::state_machine::{self, StateMachine};
use super::types::{LogId, QuorumTypes, RecordBatch, Vote, count};

/// Longest wait of a leader for its earlier entries. Requests that wait longer are sent to the leader again.
const READY_WITHIN: Duration = Duration::from_secs(1);
/// Time between two checks whether a leader that waits for its entry still leads.
const LEAD_CHECKED_EVERY: Duration = Duration::from_millis(200);

/// The quorum as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The quorum epoch.
    pub term: u64,
    /// The member that leads, if one is known. It may be gone.
    pub leader: Option<u64>,
    /// Whether this member leads, as far as it knows.
    pub leads: bool,
    /// The voters: one set, or the old and the new one during a change.
    pub voters: Vec<BTreeSet<u64>>,
    /// Voters and observers.
    pub members: BTreeSet<u64>,
    /// The entry that set the members.
    pub members_since: Option<LogId>,
    /// Number of entries that this member knows as committed.
    pub committed: u64,
    /// On the leader: how far the members are.
    pub progress: BTreeMap<u64, Progress>,
}

/// How far a member has followed the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of entries that it has.
    pub entries: u64,
    /// Time since its last answer; `None` if it has not answered this leader.
    pub silent_for: Option<Duration>,
}

/// A change of the quorum's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Sends the log to these members too.
    Add(BTreeSet<u64>),
    /// Makes these members the voters, and all others observers.
    Voters(BTreeSet<u64>),
    /// Forgets these observers.
    Remove(BTreeSet<u64>),
}

impl<D: Disk> QuorumHandle<D> {
    /// Opens the log of `member` in `dir`, which may be empty. The image then has the entries that are known as committed, which may not be
    /// all. With `founds`, an empty log begins a quorum with this member as its voter.
    ///
    /// # Errors
    /// `Storage` for damage, another member's files, a newer format or a disk error.
    pub(crate) async fn open_member(
        disk: D,
        dir: &Path,
        (member, founds): (u64, bool),
        config: QuorumConfig,
        network: Rc<dyn QuorumNetwork>,
    ) -> Result<QuorumHandle<D>, QuorumError> {
        let (mut store, machine) = super::driver::open(&disk, dir, member, &config).await?;
        let log = store.reader();
        let members = super::driver::newest_membership(&log, &machine);
        let alone = members.as_ref().is_some_and(|members| members.nodes().map(|(id, _)| *id).eq([member]));
        check_together(dir, &log, &machine, alone)?;
        store.sole_voter = alone;
        let (mark, durable) = Mark::open(Rc::clone(&store.home), disk, dir).await?;
        if log.last().max(machine.snapshot_last()).map_or(0, |last| last.index) < durable {
            return Err(StorageError::corrupt(dir, None, shorter_than_mark(log.last(), durable)).into());
        }
        machine.state().name_controller_by(log.clone());
        let settings = Arc::new(library_config(&config)?);
        let start = async |store, machine| match Raft::new(member, settings, Members(network), store, machine).await {
            Ok(raft) => Ok(Writer::Member(raft)),
            Err(RaftError::Fatal(error)) => Err(fatal(error)),
            Err(RaftError::APIError(error)) => Err(QuorumError::Failed(error.to_string())),
        };
        let handle = QuorumHandle::over(store, machine, mark, &config, start).await?;
        let raft = handle.raft()?;
        let has_members = members.is_some();
        if founds && !has_members {
            let members = BTreeMap::from([(member, BasicNode::default())]);
            raft.initialize(members).await.map_err(|error| QuorumError::Failed(error.to_string()))?;
        } else if members.is_some_and(|members| members.voter_ids().eq([member])) {
            raft.trigger().elect(false).await.map_err(fatal)?;
        }
        if has_members {
            // Until the library has run once, its state names no members.
            let known = raft.wait(None).metrics(|metrics| metrics.membership_config.log_id().is_some(), "the members are known").await;
            known.map_err(|error| QuorumError::Failed(error.to_string()))?;
        }
        Ok(handle)
    }

    /// The id of this member.
    pub fn member(&self) -> u64 {
        match &self.writer {
            Writer::Alone(alone) => alone.node,
            Writer::Member(raft) => *raft.node_id(),
        }
    }

    fn raft(&self) -> Result<&Raft<QuorumTypes, StateMachine<D>>, QuorumError> {
        match &self.writer {
            Writer::Alone(_) => Err(QuorumError::Failed("this node runs alone".to_owned())),
            Writer::Member(raft) => Ok(raft),
        }
    }

    /// The member that leads, if one is known, and whether that is this one.
    pub fn leader(&self) -> Option<(u64, bool)> {
        let Ok(raft) = self.raft() else { return Some((self.member(), true)) };
        let receiver = raft.metrics();
        let metrics = receiver.borrow_watched();
        let leads = metrics.state.is_leader();
        metrics.current_leader.filter(|leader| leads || *leader != metrics.id).map(|leader| (leader, leads))
    }

    /// The quorum as this member sees it.
    pub fn status(&self) -> QuorumStatus {
        let receiver = match &self.writer {
            Writer::Alone(alone) => return alone.status(),
            Writer::Member(raft) => raft.metrics(),
        };
        let metrics = receiver.borrow_watched();
        let members = metrics.membership_config.membership();
        let progress = metrics.replication.iter().flatten().map(|(id, last)| {
            let answered = metrics.heartbeat.as_ref().and_then(|all| *all.get(id)?);
            let silent_for = if *id == metrics.id { Some(Duration::ZERO) } else { answered.map(|at| at.into_inner().elapsed()) };
            (*id, Progress { entries: count(*last), silent_for })
        });
        QuorumStatus {
            term: metrics.current_term,
            leader: self.leader().map(|(leader, _)| leader),
            leads: metrics.state.is_leader(),
            voters: members.get_joint_config().clone(),
            members: members.nodes().map(|(id, _)| *id).collect(),
            members_since: *metrics.membership_config.log_id(),
            committed: count(metrics.local_committed),
            progress: progress.collect(),
        }
    }

    /// The voters as of the last change that is complete and committed.
    pub(crate) fn settled_voters(&self) -> Option<BTreeSet<u64>> {
        self.raft().ok()?.metrics().borrow_watched().committed_membership_config.membership().get_joint_config().first().cloned()
    }

    /// The number of entries that this member has, committed or not, with those in its snapshot.
    pub(crate) fn entry_count(&self) -> u64 {
        self.log.last().map_or(0, |last| last.index).max(self.image().position.index) + 1
    }

    /// The entries of the log that create topics, committed or not.
    pub(crate) fn topic_entries(&self) -> BTreeMap<[u8; 16], LogId> {
        let mut found = BTreeMap::new();
        self.log.with(|content| {
            for entry in content.entries.values() {
                let EntryPayload::Normal(batch) = &entry.payload else { continue };
                let created =
                    batch.0.iter().filter_map(|record| if let MetadataRecord::Topic { id, .. } = record { Some(*id) } else { None });
                found.extend(created.map(|id| (id, entry.log_id)));
            }
        });
        found
    }

    /// True if the log has gone on without an entry that it once had. False if a snapshot covers its place.
    pub(crate) fn has_dropped(&self, entry: LogId) -> bool {
        let now = self.log.with(|content| content.entries.get(&entry.index).map(|now| now.log_id));
        now.map_or(entry.index > self.image().position.index, |now| now != entry)
    }

    /// The image with the registrations and unfencings of all entries in the log, committed or not. Only its brokers mean anything.
    pub(crate) fn brokers_of_whole_log(&self) -> Arc<MetadataImage> {
        use MetadataRecord::{RegisterNode, UnfenceBroker};
        let (mut image, mut delta) = (self.image(), MetadataDelta::default());
        self.log.with(|content| {
            for (_, entry) in content.entries.range(image.position.index + 1..) {
                let EntryPayload::Normal(batch) = &entry.payload else { continue };
                for record in batch.0.iter().filter(|record| matches!(record, RegisterNode { .. } | UnfenceBroker { .. })) {
                    replay(Arc::make_mut(&mut image), &mut delta, record);
                }
            }
        });
        image
    }

    /// Moves the mark of the log. Call regularly.
    ///
    /// # Errors
    /// When the quorum has failed, as after a disk error: the process must end.
    pub fn check(&self) -> Result<(), QuorumError> {
        self.mark.reached(self.state.last_applied());
        self.check_history()?;
        match &self.writer {
            Writer::Alone(alone) => alone.check(),
            Writer::Member(raft) => {
                let metrics = raft.metrics();
                metrics.borrow_watched().running_state.clone().map_err(fatal)?;
                // A task that panics reports no last state.
                if metrics.is_closed() { Err(QuorumError::Failed("its task has panicked".to_owned())) } else { Ok(()) }
            }
        }
    }

    fn check_history(&self) -> Result<(), QuorumError> {
        let Some(index) = self.mark.lost_applied() else { return Ok(()) };
        Err(QuorumError::Failed(format!(
            "the other nodes have lost entry {index} of the metadata. To go on with this node's metadata, stop all nodes and run \
             `coreline cluster recover` here. To go on with theirs, keep this data directory and use a new --data-dir"
        )))
    }

    /// Compares the entries that the leader of `term` names with this log. The library takes committed ones for equal without a look.
    fn compare_history(&self, term: u64, mut named: impl Iterator<Item = LogId>) -> Result<(), QuorumError> {
        let other = self.log.with(|content| {
            content.vote.filter(|own| own.leader_id.term <= term)?;
            named.find(|id| content.entries.get(&id.index).is_some_and(|own| own.log_id != *id))
        });
        if let Some(other) = other {
            self.mark.note_other_entry(other.index, self.state.last_applied());
        }
        self.check_history()
    }

    /// Changes the members, if they still are those of `status`.
    ///
    /// # Errors
    /// `Unknown` when the change may be incomplete; the next status tells.
    pub async fn change(&self, status: &QuorumStatus, change: MemberChange) -> Result<(), QuorumError> {
        let change = match change {
            MemberChange::Add(members) => ChangeMembers::AddNodes(members.into_iter().map(|id| (id, BasicNode::default())).collect()),
            MemberChange::Voters(members) => ChangeMembers::ReplaceAllVoters(members),
            MemberChange::Remove(members) => ChangeMembers::RemoveNodes(members),
        };
        let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id: status.members_since }];
        let changing =
            async { self.raft()?.change_membership_if(change, true, unchanged).await.map(drop).map_err(|_| QuorumError::Unknown) };
        futures_lite::future::or(changing, self.lead_lost(status.term)).await
    }

    /// Sets whether this member stands for election when it hears no leader. It does at first.
    pub(crate) fn allow_elections(&self, allowed: bool) {
        if let Ok(raft) = self.raft() {
            raft.runtime_config().elect(allowed);
        }
    }

    /// Asks a voter to take the lead. Returns at once.
    pub async fn hand_over(&self, to: u64) {
        // A failure of the quorum is reported by `check`.
        if let Ok(raft) = self.raft() {
            let _ = raft.trigger().transfer_leader(to).await;
        }
    }

    /// Whether the leader of this quorum epoch has given up its lead on purpose.
    pub(crate) fn was_handed_over(&self, term: u64) -> bool {
        self.handed_over_in.get() == Some(term)
    }

    /// Answers a message of another member. `pieces` collects a snapshot and belongs to the connection.
    ///
    /// # Errors
    /// A sentence, when the message cannot be used or the quorum has stopped.
    pub async fn answer(&self, message: Message, pieces: &mut Vec<u8>) -> Result<Answer, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let raft = self.raft().map_err(|error| text(&error))?;
        Ok(match message {
            Message::Append { vote, previous, entries, committed } => {
                let entries = entries_after(previous, &entries, vote)?;
                let (prev_log_id, leader_commit) = (previous.map(Into::into), committed.map(Into::into));
                let named = previous.map(LogId::from).into_iter().chain(entries.iter().map(|entry| entry.log_id));
                self.compare_history(vote.term, named).map_err(|error| text(&error))?;
                let rpc = AppendEntriesRequest { vote: vote.into(), prev_log_id, entries, leader_commit };
                let last = rpc.last_log_id();
                append_answer(raft.append_entries(rpc).await.map_err(|error| text(&error))?, last)
            }
            Message::Vote { vote, last, trial, handed_over } => {
                let own = self.log.with(|content| content.vote);
                let leadership_transfer_from = if handed_over { own.and_then(|own| handed_over_by(own, vote.term)) } else { None };
                let rpc = VoteRequest { vote: vote.into(), last_log_id: last.map(Into::into), leadership_transfer_from };
                let voted = if trial { raft.pre_vote(rpc).await } else { raft.vote(rpc).await }.map_err(|error| text(&error))?;
                Answer::Voted { vote: (&voted.vote).into(), granted: voted.vote_granted, last: voted.last_log_id.map(Into::into) }
            }
            Message::HandOver { vote, to, last } => {
                self.handed_over_in.set(Some(vote.term));
                let rpc = TransferLeaderRequest::new(Vote::from(vote), to, last.map(Into::into));
                raft.handle_transfer_leader(rpc).await.map_err(|error| text(&error))?.map_err(|error| text(&error))?;
                Answer::Done
            }
            Message::Piece { position, bytes } => {
                if position == 0 {
                    pieces.clear();
                }
                if position != pieces.len() as u64 || pieces.len() + bytes.0.len() > CONTENT_BYTES_MAX {
                    return Err(format!("a piece of a snapshot begins at byte {position}, but {} bytes have arrived", pieces.len()));
                }
                pieces.extend_from_slice(&bytes.0);
                Answer::Done
            }
            Message::Install { vote } => {
                let pieces = std::mem::take(pieces);
                let (meta, snapshot) = compute(move || check_snapshot(&pieces)).await?;
                let installed = raft.install_full_snapshot(vote.into(), Snapshot { meta, snapshot }).await;
                Answer::Vote((&installed.map_err(|error| text(&error))?.vote).into())
            }
        })
    }

    /// True while the log cannot go on because the disk is full.
    pub(crate) fn waits_for_room(&self) -> bool {
        self.snapshots.retry.is_waiting()
    }

    /// True if this member leads and its image has every committed entry. It may wait a moment for that.
    pub async fn is_up_to_date(&self) -> bool {
        matches!(self.writer, Writer::Alone(_)) || self.ready_to_decide().await.is_ok()
    }

    /// Waits until this member leads with a majority behind it and has applied its whole log. Returns the quorum epoch.
    pub(super) async fn ready_to_decide(&self) -> Result<u64, QuorumError> {
        let ready = async {
            self.raft().ok()?.ensure_linearizable(ReadPolicy::LeaseRead).await.ok()?;
            self.state.applied().at_least(self.log.last()?.index as i64).await;
            self.state.last_applied().map(|last| *last.leader_id)
        };
        clock::within(READY_WITHIN, ready).await.flatten().ok_or(QuorumError::NotLeader)
    }

    /// Commits a batch that was decided in `term`. In a later term the image may have changed, even if this member leads again.
    pub(super) async fn write_in(&self, term: u64, batch: RecordBatch) -> Result<(), QuorumError> {
        let written_before = self.bytes_written.get();
        let (responder, outcome) = ProgressResponder::complete_only();
        self.raft()?.write(batch).with_leader(LogId::new_term_index(term, 0).leader_id).responder(responder).await.map_err(fatal)?;
        let writing = async {
            match outcome.await {
                Ok(Ok(_)) => Ok(()),
                // The library refuses in the same way before and after it has appended the entry.
                Ok(Err(_)) if self.bytes_written.get() == written_before => Err(QuorumError::NotLeader),
                Ok(Err(_)) | Err(_) => Err(QuorumError::Unknown),
            }
        };
        futures_lite::future::or(writing, self.lead_lost(term)).await
    }

    async fn lead_lost(&self, term: u64) -> Result<(), QuorumError> {
        loop {
            clock::sleep(LEAD_CHECKED_EVERY).await;
            let status = self.status();
            if !status.leads || status.term != term {
                return Err(QuorumError::Unknown);
            }
        }
    }
}

/// Reads a received snapshot completely, because the library takes an unusable one as a failure of the quorum.
fn check_snapshot(bytes: &[u8]) -> Result<(super::types::SnapshotMeta, Bytes), String> {
    let mut aligned = rkyv::util::AlignedVec::<16>::with_capacity(bytes.len());
    aligned.extend_from_slice(bytes);
    let (meta, _) = state_machine::load(&aligned)?;
    Ok((meta, Bytes::from_owner(aligned)))
}

/// Moves the files in `dir` to `aside`, in place of those that are there. The oldest log file goes first, so that an interruption never
/// leaves a log without its last vote.
///
/// # Errors
/// A disk error.
pub async fn set_aside<D: Disk>(disk: &D, dir: &Path, aside: &Path) -> StorageResult<()> {
    disk.create_dir(dir).await?;
    let mut files: Vec<String> = disk.list_dir(dir).await?.into_iter().filter(|entry| !entry.is_dir).map(|entry| entry.name).collect();
    if files.is_empty() {
        return Ok(());
    }
    files.sort_unstable();
    disk.remove_dir_all(aside).await?;
    disk.create_dir(aside).await?;
    for name in files {
        disk.rename(&dir.join(&name), &aside.join(&name)).await?;
        disk.sync_dir(aside).await?;
        disk.sync_dir(dir).await?;
    }
    Ok(())
}
