//! The floor's share groups. A group gets each record once, from the first on; acknowledgements change nothing. No I/O.

use std::collections::BTreeSet;

use coreline_wire::message::share::{OPENING_EPOCH, Outcome, RECORD_LIMIT, SharePartition, ShareRequest, ShareResponse};
use coreline_wire::{ErrorCode, TopicPartition};
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::records::{Room, Topics};

/// Kafka's defaults.
const HEARTBEAT_MS: i32 = 5_000;
const LOCK_MS: i32 = 30_000;

/// Gives a member all partitions that its topics have when it subscribes.
pub(super) fn heartbeat(asked: ShareGroupHeartbeatRequest, topics: &Topics) -> ShareGroupHeartbeatResponse {
    let whole = |(id, count)| TopicPartitions::default().with_topic_id(uuid::Uuid::from_u128(id)).with_partitions((0..count).collect());
    let assignment = asked.subscribed_topic_names.map(|names| {
        let known: BTreeSet<_> = names.iter().filter_map(|name| topics.describe(name)).collect();
        Assignment::default().with_topic_partitions(known.into_iter().map(whole).collect())
    });
    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(asked.member_id))
        .with_member_epoch(if asked.member_epoch < 0 { asked.member_epoch } else { 1 })
        .with_heartbeat_interval_ms(HEARTBEAT_MS)
        .with_assignment(assignment)
}

/// An answer without records, which accepts all acknowledgements.
pub(super) fn acknowledged(request: &ShareRequest) -> ShareResponse {
    let partitions = request.partitions.iter().map(|(id, _)| SharePartition::new(*id)).collect();
    ShareResponse { partitions, lock_timeout_ms: LOCK_MS, ..ShareResponse::of(Outcome::OK) }
}

/// The partitions that a connection fetches from; only such as exist.
#[derive(Default)]
pub(super) struct Session {
    partitions: BTreeSet<TopicPartition>,
    /// The next fetch begins behind this one, so that none starves.
    served_last: Option<TopicPartition>,
}

impl Session {
    pub(super) fn update(&mut self, request: &ShareRequest, topics: &mut Topics) {
        if request.session_epoch == OPENING_EPOCH {
            self.partitions.clear();
        }
        self.partitions.extend(request.partitions.iter().map(|(id, _)| *id));
        for id in &request.forgotten {
            self.partitions.remove(id);
        }
        self.partitions.retain(|id| topics.has(*id));
    }

    /// `None` if the fetch has to wait.
    pub(super) fn fetch(&mut self, request: &ShareRequest, topics: &mut Topics, is_due: bool) -> Option<ShareResponse> {
        let (group, limits, last) = (request.group_id.as_deref().unwrap_or_default(), request.limits, self.served_last);
        let mut room = Room::new(limits.max_records, limits.max_bytes, limits.acquire_mode == RECORD_LIMIT);
        let those = |are_behind| self.partitions.iter().filter(move |id| (Some(**id) > last) == are_behind);
        let mut found: Vec<_> = those(true).chain(those(false)).filter_map(|id| topics.acquire(group, *id, &mut room)).collect();
        if found.is_empty() && !is_due {
            return None;
        }
        self.served_last = found.last().map(|partition| partition.id).or(last);
        let mut response = acknowledged(request);
        for partition in response.partitions.iter_mut().filter(|partition| !topics.has(partition.id)) {
            partition.fetched.error = ErrorCode::UnknownTopicOrPartition;
        }
        // The sort is stable, so of two entries the one with records stays.
        found.append(&mut response.partitions);
        found.sort_by_key(|partition| partition.id);
        found.dedup_by_key(|partition| partition.id);
        Some(ShareResponse { partitions: found, ..response })
    }
}
