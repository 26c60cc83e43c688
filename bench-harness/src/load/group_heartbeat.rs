//! The new consumer protocol (KIP-848): the coordinator assigns, and a member joins, learns its partitions and leaves by heartbeats.
//!
//! A member keeps reading the partitions that stay with it. It commits before it confirms that it has given the others up, and it asks for
//! the committed offsets of new ones before it reads them.

use std::io;
use std::sync::atomic::Ordering;

use coreline_client::text;
use coreline_wire::{ApiKey, ErrorCode, TopicId};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, TopicName};

use super::group::{Membership, State};
use super::reader::{Member, ReaderSet};
use super::shared::Context;
use crate::client::topology::{PartitionNumber, TopicRef};

/// The first version of OffsetCommit with member epochs.
pub(super) const COMMIT_VERSION: i16 = 9;
/// The member epochs that ask to join and to leave.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
/// Nanoseconds between heartbeats before and after the load, so that a run does not wait for the server's interval.
const HURRIED_NS: u64 = 100_000_000;

/// What a member has beside its `Membership`.
#[derive(Debug)]
pub(super) struct Heartbeats {
    /// A member of this protocol chooses its own id.
    id: String,
    /// The last assignment as the coordinator sent it, which the member confirms.
    owned: Vec<TopicPartitions>,
    is_confirmed: bool,
    /// The partitions of the run in it, ascending.
    target: Vec<PartitionNumber>,
    /// Partitions of the group's topics, and of the largest one.
    partitions: usize,
    partitions_of_largest: usize,
}

impl Heartbeats {
    /// For the member of this number in a group whose topics have these numbers of partitions.
    pub(super) fn new(number: u32, counts: impl Iterator<Item = u32> + Clone) -> Heartbeats {
        Heartbeats {
            id: TopicId((u128::from(number) + 1).to_le_bytes()).to_string(),
            owned: Vec::new(),
            is_confirmed: true,
            target: Vec::new(),
            partitions: counts.clone().sum::<u32>() as usize,
            partitions_of_largest: counts.max().unwrap_or(0) as usize,
        }
    }
}

/// Whether the coordinator has spread all partitions over the members of one group. Each member is stable long before that.
pub(super) fn has_settled(members: &[Member]) -> bool {
    let Some(first) = members.first().and_then(|member| member.group.as_ref()) else { return true };
    let Some(heartbeats) = &first.heartbeats else { return true };
    let assigned: usize = members.iter().map(|member| member.assigned.len()).sum();
    let busy = members.iter().filter(|member| !member.assigned.is_empty()).count();
    assigned == heartbeats.partitions
        && busy >= members.len().min(heartbeats.partitions_of_largest)
        && members.iter().flat_map(|member| &member.group).all(|group| group.generation == first.generation)
}

fn heartbeat(group: &Membership, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let id = group.heartbeats.as_ref().map_or("", |heartbeats| &heartbeats.id);
    ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text(&group.group))).with_member_id(text(id)).with_member_epoch(epoch)
}

pub(super) fn beat_if_due(set: &mut ReaderSet, m: usize, c: &mut Context<'_>) -> io::Result<()> {
    let Some(group) = set.members[m].group.as_mut().filter(|group| c.now >= group.at_ns) else { return Ok(()) };
    if group.in_flight.iter().any(|(_, api)| *api != ApiKey::OffsetCommit) {
        return Ok(());
    }
    let mut request = heartbeat(group, group.generation);
    let topics = &c.topology.topics[group.topics(c.topology)];
    let Some(heartbeats) = &mut group.heartbeats else { return Ok(()) };
    match group.state {
        State::Outside => {
            group.state = State::Settling;
            group.member_id = text(&heartbeats.id);
            heartbeats.owned.clear();
            heartbeats.target.clear();
            request.member_epoch = JOIN;
            request.rebalance_timeout_ms = set.config.session_timeout_ms as i32;
            request.subscribed_topic_names = Some(topics.iter().map(|topic| TopicName(text(topic))).collect());
            request.topic_partitions = Some(Vec::new());
        }
        State::Stable if heartbeats.is_confirmed => {}
        State::Stable => request.topic_partitions = Some(heartbeats.owned.clone()),
        State::Settling | State::Away => return Ok(()),
    }
    heartbeats.is_confirmed = true;
    group.at_ns = c.now + HURRIED_NS;
    group.send(ApiKey::ConsumerGroupHeartbeat, &request, c)
}

pub(super) fn leave(group: &mut Membership, c: &Context<'_>) -> io::Result<()> {
    group.state = State::Away;
    group.send(ApiKey::ConsumerGroupHeartbeat, &heartbeat(group, LEAVE), c)
}

pub(super) fn on_answer(set: &mut ReaderSet, m: usize, answer: ConsumerGroupHeartbeatResponse, c: &mut Context<'_>) -> io::Result<()> {
    let member = &mut set.members[m];
    // A member that has left or is about to join again has no use for the answer.
    let Some(group) = member.group.as_mut().filter(|group| matches!(group.state, State::Settling | State::Stable)) else { return Ok(()) };
    if answer.error_code != 0 {
        Membership::on_error(set, m, ErrorCode::from_code(answer.error_code), c);
        return Ok(());
    }
    let is_under_load = (c.shared.start_ns()..c.shared.end_ns.load(Ordering::Relaxed)).contains(&c.now);
    let interval_ns = if is_under_load { u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0) * 1_000_000 } else { 0 };
    group.at_ns = c.now + interval_ns.max(HURRIED_NS);
    group.generation = answer.member_epoch;
    group.state = State::Stable;
    let hint = group.topics(c.topology).start;
    let (Some(assignment), Some(heartbeats)) = (answer.assignment, &mut group.heartbeats) else { return Ok(()) };
    heartbeats.owned.clear();
    heartbeats.target.clear();
    for topic in assignment.topic_partitions {
        let id = TopicRef::Id(TopicId(*topic.topic_id.as_bytes()));
        heartbeats.target.extend(topic.partitions.iter().filter_map(|partition| c.topology.number(id, *partition, hint)));
        heartbeats.owned.push(TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions));
    }
    heartbeats.target.sort_unstable();
    heartbeats.target.dedup();
    heartbeats.is_confirmed = false;
    let (kept, added): (Vec<_>, Vec<_>) =
        heartbeats.target.iter().copied().partition(|number| member.assigned.binary_search(number).is_ok());
    group.at_ns = c.now;
    let has_lost = kept.len() < member.assigned.len();
    group.rebalances += u64::from(is_under_load && (has_lost || !added.is_empty()));
    if !added.is_empty() {
        group.ask_offsets(&added, c)?;
    }
    if has_lost {
        Membership::commit(set, m, c)?;
        set.assign(m, kept, c);
    }
    Ok(())
}

/// The offsets of the new partitions have come: the member reads its whole assignment.
pub(super) fn take_over(set: &mut ReaderSet, m: usize, c: &Context<'_>) {
    let group = set.members[m].group.as_ref().filter(|group| group.is_stable());
    if let Some(target) = group.and_then(|group| Some(group.heartbeats.as_ref()?.target.clone())) {
        set.assign(m, target, c);
    }
}
