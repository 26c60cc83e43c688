//! Writes in flight: the requests that wait for each, and the steps after its success or failure.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_metadata::claim::{Claim, Marker, Permit, Producer};
use coreline_wire::error_code::ErrorCode;

use super::consumer::ConsumerWrite;
use super::member::Member;
use super::roster::RosterWrite;
use super::state::ClassicState;
use super::tally::Tally;
use super::{Action, ClassicGroup, Context, Deletion, Group, GroupCoordinator, Slot, Token, WriteId, append_error, marker};
use crate::Now;
use crate::group::record::{GroupValue, Record};
use crate::messages::{CommitAnswer, GroupResponse, JoinAnswer, OffsetDeleteAnswer};

/// What a write is for, with the requests that wait for it.
#[derive(Debug)]
pub(super) enum PendingWrite {
    /// The leader's assignment. When it is durable, the group becomes stable and the parked SyncGroup requests are answered.
    Assignment(Box<GroupValue>),
    /// The state of a group that became empty, or that is written again after a failure.
    State,
    /// The deletion of a group.
    Tombstone,
    /// Static members that rejoined under new ids while their group is stable.
    StaticRejoin(Vec<StaticRejoin>),
    /// Committed offsets.
    Commit { token: Token, answer: CommitAnswer, transaction: Option<(Producer, Permit)> },
    /// The marker of a transaction. It has no records and belongs to no group.
    Marker { token: Token, marker: Marker },
    /// Tombstones of offsets that no request waits for.
    Offsets(Removal),
    /// Tombstones of offsets that an administrator deletes.
    DeletedOffsets { token: Token, answer: OffsetDeleteAnswer },
    /// The last tombstones of a group that an administrator deletes.
    Deleted { token: Token, error: ErrorCode },
    /// Records of a consumer group.
    Consumer(Box<ConsumerWrite>),
    /// Records of a share group or a streams group.
    Roster(Box<RosterWrite>),
}

impl PendingWrite {
    /// Changes the response to a refusal, because an earlier part of the same removal has failed.
    fn refuse(&mut self, refusal: ErrorCode) {
        match self {
            PendingWrite::DeletedOffsets { answer, .. } => *answer = OffsetDeleteAnswer { error: refusal, topics: Vec::new() },
            PendingWrite::Deleted { error, .. } => *error = refusal,
            PendingWrite::Consumer(write) => write.refuse(refusal),
            PendingWrite::Roster(write) => write.refuse(refusal),
            _ => {}
        }
    }

    /// Returns refusals for the requests that wait for an overdue write. The write itself continues.
    fn refuse_waiting_requests(&mut self, refusal: ErrorCode) -> Vec<(Token, GroupResponse)> {
        match self {
            PendingWrite::Marker { token, .. } => vec![(*token, GroupResponse::TransactionEnded(refusal))],
            PendingWrite::Commit { token, answer, .. } => vec![(*token, GroupResponse::Commit(answer.clone().refuse(refusal)))],
            PendingWrite::DeletedOffsets { token, .. } => {
                vec![(*token, GroupResponse::DeletedOffsets(OffsetDeleteAnswer { error: refusal, topics: Vec::new() }))]
            }
            PendingWrite::Deleted { token, .. } => vec![(*token, GroupResponse::Deleted(refusal))],
            PendingWrite::StaticRejoin(all) => {
                all.iter().map(|one| (one.token, GroupResponse::Join(JoinAnswer::error(refusal, "")))).collect()
            }
            PendingWrite::Consumer(write) => write.refuse_waiting_requests(refusal),
            PendingWrite::Roster(write) => write.refuse_caller(refusal).into_iter().collect(),
            PendingWrite::Assignment(_) | PendingWrite::State | PendingWrite::Tombstone | PendingWrite::Offsets(_) => Vec::new(),
        }
    }

    /// Whether this writes the group itself, not its offsets.
    fn is_state(&self) -> bool {
        !matches!(
            self,
            PendingWrite::Commit { .. } | PendingWrite::Marker { .. } | PendingWrite::Offsets(_) | PendingWrite::DeletedOffsets { .. }
        )
    }
}

/// The first error in a removal that takes several writes. The last write checks it.
pub(super) type Parts = Rc<Cell<Option<ErrorCode>>>;

/// A removal of offsets that no request waits for directly.
#[derive(Clone, Debug, Default)]
pub(super) struct Removal {
    /// Set if the offsets belonged to deleted topics. If the write fails, their removal is repeated soon. Expired offsets are found again
    /// by the next check.
    pub(super) topics: Rc<[Deletion]>,
    /// The removal that this write is a part of.
    pub(super) parts: Parts,
}

/// Data to answer a rejoined static member, or to undo its change.
#[derive(Debug)]
pub(super) struct StaticRejoin {
    pub(super) token: Token,
    /// The member before the change.
    pub(super) old: Member,
    pub(super) new_id: Rc<str>,
    /// The previous leader.
    pub(super) old_leader: Option<Rc<str>>,
    /// KIP-814: the response can tell a leader to skip the assignment.
    pub(super) supports_skip_assignment: bool,
}

#[derive(Debug)]
struct Write {
    partition: i32,
    records: Rc<Vec<Record>>,
    pending: PendingWrite,
    /// The result of the earlier writes of the same removal.
    parts: Option<Parts>,
    /// It has taken longer than clients should wait.
    overdue: bool,
}

/// All writes in flight, in the order of their decisions.
#[derive(Debug, Default)]
pub(super) struct Writes {
    next: u64,
    in_flight: BTreeMap<WriteId, Write>,
    by_group: Tally,
    /// Number of these writes that change the group itself.
    states_by_group: Tally,
    /// Number of overdue writes.
    overdue: usize,
}

impl Writes {
    pub(super) fn begin(&mut self, partition: i32, records: Rc<Vec<Record>>, pending: PendingWrite, parts: Option<Parts>) -> WriteId {
        let write = WriteId(self.next);
        self.next += 1;
        if let Some(first) = records.first() {
            self.by_group.add(first.group());
            if pending.is_state() {
                self.states_by_group.add(first.group());
            }
        }
        self.in_flight.insert(write, Write { partition, records, pending, parts, overdue: false });
        write
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// The records of a group in flight, in order.
    pub(super) fn records_of_group<'a>(&'a self, group_id: &'a str) -> impl Iterator<Item = &'a Record> {
        self.offsets_of_group(group_id).map(|(record, _)| record)
    }

    /// The same, each with whether it is part of a transaction.
    pub(super) fn offsets_of_group<'a>(&'a self, group_id: &'a str) -> impl Iterator<Item = (&'a Record, bool)> {
        let writes = self.any_of_group(group_id).then(|| self.in_flight.values());
        // All records of a write belong to one group.
        let of_group = move |write: &&Write| write.records.first().is_some_and(|record| record.group() == group_id);
        writes.into_iter().flatten().filter(of_group).flat_map(|write| {
            let is_transactional = matches!(write.pending, PendingWrite::Commit { transaction: Some(_), .. });
            write.records.iter().map(move |record| (record, is_transactional))
        })
    }

    /// The records of a partition in flight.
    pub(super) fn records_of_partition(&self, partition: i32) -> impl Iterator<Item = &Record> {
        self.in_flight.values().filter(move |write| write.partition == partition).flat_map(|write| write.records.iter())
    }

    pub(super) fn any_of_group(&self, group_id: &str) -> bool {
        self.by_group.count(group_id) > 0
    }

    /// Whether a write of the group itself, not of its offsets, is in flight.
    pub(super) fn any_state_of_group(&self, group_id: &str) -> bool {
        self.states_by_group.count(group_id) > 0
    }

    /// Whether this write is overdue.
    pub(super) fn is_overdue(&self, write: WriteId) -> bool {
        self.overdue > 0 && self.in_flight.get(&write).is_some_and(|write| write.overdue)
    }

    /// Whether a write of the group itself is overdue.
    pub(super) fn is_state_overdue(&self, group_id: &str) -> bool {
        let of_group = |write: &&Write| write.records.first().is_some_and(|record| record.group() == group_id);
        self.overdue > 0 && self.in_flight.values().filter(of_group).any(|write| write.overdue && write.pending.is_state())
    }

    /// Drops a request that continues after a write, because its client has gone away.
    pub(super) fn cancel(&mut self, token: Token) {
        for write in self.in_flight.values_mut() {
            if let PendingWrite::Consumer(write) = &mut write.pending {
                write.cancel(token);
            }
        }
    }

    /// What makes a write a part of a transaction.
    pub(super) fn claim(&self, write: WriteId) -> Option<Claim> {
        match self.in_flight.get(&write)?.pending {
            PendingWrite::Commit { transaction: Some((producer, permit)), .. } => Some(Claim::Offsets(producer, permit)),
            PendingWrite::Marker { marker, .. } => Some(Claim::Marker(marker)),
            _ => None,
        }
    }

    /// Forgets the writes of a partition that another node now leads. Answers those of markers, because the driver only knows the
    /// partitions of groups.
    pub(super) fn forget(&mut self, partition: i32) -> Vec<Action> {
        let of_partition = self.in_flight.iter().filter(|(_, write)| write.partition == partition);
        let mut answers = Vec::new();
        for id in of_partition.map(|(id, _)| *id).collect::<Vec<_>>() {
            if let Some(Write { pending: PendingWrite::Marker { token, .. }, .. }) = self.end(id) {
                answers.push(Action::Answer(token, marker::answer(Err(ErrorCode::NotLeaderOrFollower))));
            }
        }
        answers
    }

    fn end(&mut self, write: WriteId) -> Option<Write> {
        let ended = self.in_flight.remove(&write)?;
        self.overdue -= usize::from(ended.overdue);
        if let Some(first) = ended.records.first() {
            self.by_group.remove(first.group());
            if ended.pending.is_state() {
                self.states_by_group.remove(first.group());
            }
        }
        Some(ended)
    }
}

impl GroupCoordinator {
    /// Handles the end of a write. Durable records are replayed, whatever has happened to the group since.
    pub(super) fn written(&mut self, write: WriteId, outcome: Result<(), ErrorCode>, now: Now) -> Vec<Action> {
        let Some(Write { partition, records, mut pending, parts, .. }) = self.writes.end(write) else { return Vec::new() };
        let is_full = self.group_count() >= self.config.max_groups;
        let Some((slot, mut ctx)) = self.open(partition, now) else { return Vec::new() };
        match pending {
            _ if outcome.is_err() => {}
            PendingWrite::Marker { marker, .. } => slot.image.end_transaction(marker.producer.id, marker.committed),
            PendingWrite::Commit { transaction: Some((producer, _)), .. } => {
                records.iter().for_each(|record| slot.image.pending.add(producer.id, record));
            }
            _ => records.iter().for_each(|record| slot.image.replay(record)),
        }
        if let PendingWrite::Marker { token, .. } = pending {
            return vec![Action::Answer(token, marker::answer(outcome))];
        }
        // All records of a write belong to one group.
        let Some(group_id) = records.first().map(|record| record.group().to_owned()) else { return Vec::new() };
        if let Some(error) = parts.and_then(|parts| parts.get()) {
            pending.refuse(append_error(error));
        }
        slot.conclude(&mut ctx, &group_id, write, pending, outcome);
        slot.continue_waiting(&mut ctx, &group_id, is_full);
        slot.settle(&mut ctx, &group_id);
        ctx.actions
    }

    /// Answers the requests that wait for an overdue write or behind it, so that clients retry. The write's effect on the group depends on
    /// its outcome.
    pub(super) fn overdue(&mut self, id: WriteId, now: Now) -> Vec<Action> {
        let refusal = append_error(ErrorCode::RequestTimedOut);
        let Some(write) = self.writes.in_flight.get_mut(&id).filter(|write| !write.overdue) else { return Vec::new() };
        write.overdue = true;
        self.writes.overdue += 1;
        let (partition, is_state) = (write.partition, write.pending.is_state());
        let answers = write.pending.refuse_waiting_requests(refusal);
        let group_id = write.records.first().map_or("", Record::group).to_owned();
        let Some((slot, mut ctx)) = self.open(partition, now) else { return Vec::new() };
        answers.into_iter().for_each(|(token, response)| ctx.answer(token, response));
        if let Some(group) = slot.classic_mut(&group_id) {
            group.assignment_overdue(&mut ctx, id, refusal);
        }
        if is_state {
            slot.refuse_waiting(&mut ctx, &group_id, refusal);
            slot.refuse_returns(&mut ctx, &group_id, refusal);
        }
        ctx.actions
    }
}

impl Slot {
    fn conclude(&mut self, ctx: &mut Context<'_>, group_id: &str, write: WriteId, pending: PendingWrite, outcome: Result<(), ErrorCode>) {
        match pending {
            PendingWrite::Assignment(value) => {
                if let Some(group) = self.classic_mut(group_id) {
                    group.assignment_written(ctx, write, &value, outcome);
                }
            }
            PendingWrite::State => {
                if let Some(group) = self.classic_mut(group_id) {
                    group.state_written(outcome);
                }
            }
            PendingWrite::Tombstone => self.tombstone_written(ctx, group_id, outcome),
            PendingWrite::StaticRejoin(all) => self.returns_written(ctx, group_id, all, outcome),
            PendingWrite::Consumer(write) => self.consumer_written(ctx, group_id, *write, outcome),
            PendingWrite::Roster(write) => self.roster_written(ctx, group_id, *write, outcome),
            PendingWrite::Commit { token, answer, .. } => self.commit_written(ctx, group_id, token, answer, outcome),
            PendingWrite::Marker { .. } => {}
            PendingWrite::Offsets(Removal { topics, parts }) => {
                if let Err(error) = outcome {
                    tracing::warn!(group = group_id, %error, "offsets could not be removed; it is tried again");
                    parts.set(Some(error));
                    self.forget_later(ctx, topics.iter().cloned());
                }
            }
            PendingWrite::DeletedOffsets { token, answer } => {
                let refuse = |error| OffsetDeleteAnswer { error: append_error(error), topics: Vec::new() };
                ctx.answer(token, GroupResponse::DeletedOffsets(outcome.map_or_else(refuse, |()| answer)));
            }
            PendingWrite::Deleted { token, error } => {
                if let (Ok(()), Some(group)) = (outcome, self.classic_mut(group_id)) {
                    group.forget_pending_joins(ctx);
                }
                self.tombstone_written(ctx, group_id, outcome);
                ctx.answer(token, GroupResponse::Deleted(outcome.map_or_else(append_error, |()| error)));
            }
        }
    }

    fn commit_written(
        &mut self,
        ctx: &mut Context<'_>,
        group_id: &str,
        token: Token,
        mut answer: CommitAnswer,
        outcome: Result<(), ErrorCode>,
    ) {
        if let Err(error) = outcome {
            let error = match append_error(error) {
                // Too big for a batch: an error of the client, and a retry would not help.
                ErrorCode::UnknownServerError => ErrorCode::InvalidCommitOffsetSize,
                other => other,
            };
            answer = answer.refuse(error);
        } else if !self.groups.contains_key(group_id) {
            let group = ClassicGroup::new(Rc::from(group_id), ctx.now.wall_ms);
            self.groups.insert(group.id.clone(), Group::Classic(group));
        }
        ctx.answer(token, GroupResponse::Commit(answer));
    }
}

impl ClassicGroup {
    fn state_written(&mut self, outcome: Result<(), ErrorCode>) {
        if let Err(error) = outcome {
            tracing::warn!(group = %self.id, %error, "the state of a group could not be written; it is tried again later");
            self.unwritten = matches!(self.state, ClassicState::Empty | ClassicState::Stable);
        }
    }
}
