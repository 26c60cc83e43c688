//! OffsetCommit, TxnOffsetCommit and OffsetFetch: checks who may commit, and returns the committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::added_partitions::{added, first_partitions, is_deletion};
use super::state::ClassicState;
use super::write::PendingWrite;
use super::{ClassicGroup, Context, Group, Image, Slot, TEXT_BYTES_MAX, Token};
use crate::cluster::Cluster;
use crate::group::record::{OffsetValue, Record};
use crate::messages::{CommitAnswer, FetchAnswer, FetchedOffset, GroupResponse, Implied, OffsetCommit, OffsetFetch, TopicCommit};

impl Slot {
    /// Stores offsets of a member of the current generation, or of a consumer without group management.
    pub(super) fn commit(&mut self, ctx: &mut Context<'_>, token: Token, request: OffsetCommit, is_full: bool) {
        let error = self.validate_commit(&request, is_full);
        if !error.is_ok() {
            return ctx.answer(token, GroupResponse::Commit(request.refuse(error)));
        }
        let transaction = request.transaction;
        if let Some(group) = self.classic(&request.group_id).filter(|_| transaction.is_none()) {
            group.touch(ctx, &request.member_id);
        }
        if self.may_have_misplaced {
            // The commit may be for a new topic that has the name of a deleted one.
            self.move_offsets(ctx, &request.group_id);
        }
        let (records, answer) = commit_records(ctx, &self.image, request);
        if records.is_empty() {
            return ctx.answer(token, GroupResponse::Commit(answer));
        }
        ctx.append(records, PendingWrite::Commit { token, answer, transaction });
    }

    fn validate_commit(&self, request: &OffsetCommit, is_full: bool) -> ErrorCode {
        match self.groups.get(request.group_id.as_str()) {
            Some(Group::Classic(group)) => group.validate_commit(request),
            // Already checked.
            Some(_) => ErrorCode::None,
            None if request.generation_id < 0 && is_full => ErrorCode::CoordinatorNotAvailable,
            // A simple consumer or an administrator: the commit creates the group.
            None if request.generation_id < 0 => ErrorCode::None,
            None if request.reports_missing_group => ErrorCode::GroupIdNotFound,
            None => ErrorCode::IllegalGeneration,
        }
    }

    /// Returns the durable offsets. A missing group has none, which is not an error.
    pub(super) fn fetch(&mut self, ctx: &mut Context<'_>, token: Token, request: OffsetFetch) {
        let after_moves = self.offsets_after_moves(ctx.cluster, &request.group_id);
        let known = after_moves.as_ref().or_else(|| self.image.offsets.get(&request.group_id));
        // Its tombstone may be in flight, or wait for a transaction. It must not pass for an offset of a new topic with that name.
        let is_valid = |value: &OffsetValue| !ctx.cluster.is_gone(value.topic_id) && !ctx.cluster.is_kept(value.topic_id);
        let (no_offsets, mut leaving) = (BTreeMap::new(), BTreeMap::new());
        for (name, topic) in request.locked.iter().flat_map(Cluster::handed_over) {
            leaving.extend(Some((name, self.positions(&request.group_id, name, topic))).filter(|(_, places)| !places.is_empty()));
        }
        let stored_in = |name: &str| known.and_then(|topics| topics.get(name)).unwrap_or(&no_offsets);
        let of_topic = |name: &str, wanted: Vec<i32>| {
            let (stored, leaving) = (stored_in(name), leaving.get(name));
            let added = added(ctx.cluster, name, stored);
            let implied = |partition, place| FetchedOffset { offset: Offset::ZERO, implied: Some(place), ..FetchedOffset::none(partition) };
            let fetch =
                |partition| match (stored.get(&partition).filter(|value| is_valid(value)), leaving.and_then(|all| all.get(&partition))) {
                    (Some(OffsetValue { interruption: Some(note), .. }), _) => implied(partition, Implied::Interrupted(*note)),
                    (Some(value), _) => fetched(partition, value),
                    (None, _) if added.contains(&partition) => implied(partition, Implied::Start),
                    (None, Some(note)) => implied(partition, Implied::Running(*note)),
                    (None, None) => FetchedOffset::none(partition),
                };
            Vec::from_iter(wanted.into_iter().map(fetch))
        };
        let all = || {
            let names = BTreeSet::from_iter(known.into_iter().flatten().map(|(name, _)| name.as_str()).chain(leaving.keys().copied()));
            let named = names.into_iter().map(|name| {
                let stored = stored_in(name);
                let valid = stored.iter().filter(|(_, value)| is_valid(value)).map(|(partition, _)| *partition);
                let implied = added(ctx.cluster, name, stored).chain(leaving.get(name).into_iter().flat_map(|all| all.keys().copied()));
                let is_listed = |partition: &i32| stored.get(partition).is_none_or(|value| !is_deletion(*partition, value));
                (name.to_owned(), Vec::from_iter(BTreeSet::from_iter(valid.chain(implied).filter(is_listed))))
            });
            named.filter(|(_, partitions)| !partitions.is_empty()).collect()
        };
        let topics = request.topics.unwrap_or_else(all).into_iter().map(|(name, wanted)| (name.clone(), of_topic(&name, wanted)));
        let mut topics: Vec<(String, Vec<FetchedOffset>)> = topics.collect();
        let (group, has_pending) = (&request.group_id, self.image.pending.has_group(&request.group_id));
        for (topic, partitions) in topics.iter_mut().filter(|_| request.require_stable) {
            // A member that is told of no offset now would start at the end if the topic returns. It asks again, until it has lost
            // these partitions.
            let may_return = ctx.cluster.may_return(topic) && self.has_subscriber(group, topic);
            let is_unstable = |partition| may_return || has_pending && self.is_unstable(ctx.cluster, group, (topic, partition));
            for offset in partitions.iter_mut().filter(|offset| is_unstable(offset.partition)) {
                *offset = FetchedOffset { error: ErrorCode::UnstableOffsetCommit, ..FetchedOffset::none(offset.partition) };
            }
        }
        if let Some(client) = request.client {
            self.note_readers(ctx, group, client, &topics);
        }
        ctx.answer(token, GroupResponse::Fetch(FetchAnswer { error: ErrorCode::None, topics }));
    }
}

fn fetched(partition: i32, value: &OffsetValue) -> FetchedOffset {
    FetchedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata.clone(),
        ..FetchedOffset::none(partition)
    }
}

fn commit_records(ctx: &Context<'_>, image: &Image, request: OffsetCommit) -> (Vec<Record>, CommitAnswer) {
    // Despite the name of the setting, Kafka counts Java characters (UTF-16 units).
    let fits = |metadata: &str| {
        let most = ctx.config.offset_metadata_max_bytes;
        metadata.len() <= TEXT_BYTES_MAX && (metadata.len() <= most || metadata.encode_utf16().count() <= most)
    };
    let commit_timestamp_ms = ctx.now.wall_ms;
    let has_expiry = request.retention_ms >= 0;
    let expire_timestamp_ms = if has_expiry { commit_timestamp_ms.saturating_add(request.retention_ms) } else { -1 };
    let mut records = Vec::new();
    let mut answer = CommitAnswer::default();
    for TopicCommit { name: topic, id: topic_id, partitions } in request.topics {
        let mut outcomes = Vec::with_capacity(partitions.len());
        // The topic was deleted or replaced after the handler looked it up. The record would overwrite an offset of its successor.
        let is_deleted = || ctx.cluster.is_gone(topic_id) || ctx.cluster.is_kept(topic_id);
        let is_outdated = ctx.cluster.name(topic_id).map_or_else(is_deleted, |name| name != topic);
        let first_partitions = first_partitions(ctx.cluster, (&topic, topic_id), image.offsets.get(&request.group_id));
        for commit in partitions {
            if is_outdated {
                outcomes.push((commit.partition, ErrorCode::CoordinatorLoadInProgress));
                continue;
            }
            if !commit.refused.is_ok() {
                outcomes.push((commit.partition, commit.refused));
                continue;
            }
            let metadata = commit.metadata.unwrap_or_default();
            if !fits(&metadata) || topic.len() > TEXT_BYTES_MAX {
                outcomes.push((commit.partition, ErrorCode::OffsetMetadataTooLarge));
                continue;
            }
            outcomes.push((commit.partition, ErrorCode::None));
            let value = OffsetValue {
                offset: commit.offset,
                // The record version with an expiry has no field for the epoch, so do not return it before a restart either.
                leader_epoch: if has_expiry { LeaderEpoch::NONE } else { commit.leader_epoch },
                topic_id,
                first_partitions,
                interruption: None,
                metadata,
                commit_timestamp_ms,
                expire_timestamp_ms,
            };
            let group = request.group_id.clone();
            records.push(Record::Offset { group, topic: topic.clone(), partition: commit.partition, value: Some(value) });
        }
        answer.topics.push((topic, outcomes));
    }
    (records, answer)
}

impl ClassicGroup {
    fn validate_commit(&self, request: &OffsetCommit) -> ErrorCode {
        if request.is_import || request.generation_id < 0 && self.is(ClassicState::Empty) {
            return ErrorCode::None;
        }
        if request.names_no_member() {
            // Only members may commit to a group that is in use. Producers from before KIP-447 cannot name one.
            return if request.transaction.is_some() { ErrorCode::None } else { ErrorCode::UnknownMemberId };
        }
        let error = self.validate_generation(&request.member_id, request.instance_id.as_deref(), request.generation_id);
        if !error.is_ok() {
            return error;
        }
        // The member belongs to this generation, but owns nothing before it has its assignment.
        if self.is(ClassicState::CompletingRebalance) && request.transaction.is_none() {
            return ErrorCode::RebalanceInProgress;
        }
        ErrorCode::None
    }
}
