//! `Member`: a consumer of a `Load` in a group of either protocol. It reads its partitions, commits, and reads its commits back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request, StrBytes};

use super::client::{Client, Failed, Network, TIMEOUT, checked, text};
use super::history::CheckResult;
use super::load::Load;
use super::requests::{EARLIEST, LATEST};

/// The group with the classic protocol, and the one with the consumer protocol (KIP-848).
pub const GROUPS: [&str; 2] = [CLASSIC, "consumer"];
const CLASSIC: &str = "classic";
const SESSION_MS: i32 = 20_000;
const REBALANCE: Duration = Duration::from_secs(10);
/// `metadata.max.age.ms`. A leader that is cut off from the other nodes gives its readers no error, so only new metadata moves them.
const METADATA_MAX_AGE: Duration = Duration::from_secs(2);

/// Why a turn of a member ended early.
enum Ended {
    Failed(Failed),
    /// The cluster has broken a promise.
    Broken(String),
}

impl From<Failed> for Ended {
    fn from(failed: Failed) -> Ended {
        Ended::Failed(failed)
    }
}

impl From<String> for Ended {
    fn from(promise: String) -> Ended {
        Ended::Broken(promise)
    }
}

struct Member<N: Network> {
    load: Arc<Load>,
    client: Client<N>,
    group: &'static str,
    id: StrBytes,
    /// Generation or member epoch; 0 until the member has joined.
    generation: i32,
    /// The assignment as the consumer protocol sends it back.
    owned: Vec<TopicPartitions>,
    partitions: BTreeSet<i32>,
    positions: BTreeMap<i32, i64>,
}

/// Runs a member of one of [`GROUPS`] until the load is over, with `pause` between its turns.
pub async fn consume<N: Network>(load: Arc<Load>, network: N, group: &'static str, number: u32, pause: Duration) -> CheckResult {
    let client = Client::sharing(&network, &load.routes);
    let id = if group == CLASSIC { StrBytes::default() } else { text(&format!("member-{number}")) };
    let (owned, partitions, positions) = Default::default();
    let mut member = Member { load: Arc::clone(&load), client, group, id, generation: 0, owned, partitions, positions };
    let mut refreshed = network.now();
    while !load.is_over.load(Ordering::Relaxed) {
        if network.now() > refreshed + METADATA_MAX_AGE {
            member.client.refresh().await;
            refreshed = network.now();
        }
        use ErrorCode::{FencedMemberEpoch, IllegalGeneration, MemberIdRequired, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId};
        match member.turn().await {
            Ok(()) | Err(Ended::Failed(Failed::Refused(StaleMemberEpoch))) => network.sleep(pause).await,
            Err(Ended::Failed(Failed::Refused(
                code @ (RebalanceInProgress | IllegalGeneration | MemberIdRequired | UnknownMemberId | FencedMemberEpoch),
            ))) => {
                if code == UnknownMemberId && group == CLASSIC {
                    member.id = StrBytes::default();
                }
                (member.generation, member.owned, member.partitions) = Default::default();
            }
            Err(Ended::Failed(failed)) => load.retry(&mut member.client, &format!("a member of group {group}"), failed).await?,
            Err(Ended::Broken(promise)) => return Err(format!("topic {}: {promise}", load.topic)),
        }
    }
    Ok(())
}

/// A subscription or an assignment of the classic protocol, in version 0.
fn blob(message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0).unwrap();
    bytes.freeze()
}

impl<N: Network> Member<N> {
    async fn turn(&mut self) -> Result<(), Ended> {
        match (self.group, self.generation) {
            (CLASSIC, 0) => self.join().await?,
            (CLASSIC, generation) => {
                let request = HeartbeatRequest::default().with_group_id(text(self.group).into()).with_member_id(self.id.clone());
                checked(self.call(3, &request.with_generation_id(generation), TIMEOUT).await?.error_code)?;
            }
            _ => self.consumer_heartbeat().await?,
        }
        self.load.generations.lock().unwrap().entry(self.group).and_modify(|g| *g = self.generation.max(*g)).or_insert(self.generation);
        // One partition without a leader must not stop the others.
        let mut failed = None;
        for partition in self.partitions.clone() {
            self.fetch_committed(partition).await?;
            match self.read(partition).await {
                Err(Ended::Failed(failure)) if failure.is_retriable() => failed = Some(failure),
                read => read?,
            }
            self.commit(partition).await?;
        }
        failed.map_or(Ok(()), |failed| Err(failed.into()))
    }

    async fn call<R: Request>(&mut self, version: i16, request: &R, timeout: Duration) -> Result<R::Response, Failed> {
        let coordinator = self.client.coordinator(self.group).await?;
        self.client.call(&coordinator, version, request, timeout).await
    }

    async fn join(&mut self) -> Result<(), Failed> {
        let (topic, partitions) = (self.load.topic, self.load.partitions);
        let subscription = blob(&ConsumerProtocolSubscription::default().with_topics(vec![text(topic)]));
        let request = JoinGroupRequest::default()
            .with_group_id(text(self.group).into())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(REBALANCE.as_millis() as i32)
            .with_member_id(self.id.clone())
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("roundrobin")).with_metadata(subscription)]);
        let joined = self.call(5, &request, REBALANCE + TIMEOUT).await?;
        if !joined.member_id.is_empty() {
            self.id = joined.member_id.clone();
        }
        checked(joined.error_code)?;
        let assignments = joined.members.iter().enumerate().map(|(i, member)| {
            let share = TopicPartition::default().with_topic(text(topic).into());
            let share = share.with_partitions((0..partitions).skip(i).step_by(joined.members.len()).collect());
            let assignment = blob(&ConsumerProtocolAssignment::default().with_assigned_partitions(vec![share]));
            SyncGroupRequestAssignment::default().with_member_id(member.member_id.clone()).with_assignment(assignment)
        });
        let request = SyncGroupRequest::default()
            .with_group_id(text(self.group).into())
            .with_generation_id(joined.generation_id)
            .with_member_id(self.id.clone())
            .with_assignments(assignments.collect());
        let mut synced = self.call(3, &request, REBALANCE + TIMEOUT).await?;
        checked(synced.error_code)?;
        let version = synced.assignment.get_i16();
        let assignment = ConsumerProtocolAssignment::decode(&mut synced.assignment, version).unwrap();
        self.partitions = assignment.assigned_partitions.into_iter().flat_map(|share| share.partitions).collect();
        self.generation = joined.generation_id;
        Ok(())
    }

    async fn consumer_heartbeat(&mut self) -> Result<(), Failed> {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(self.group).into())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.generation)
            .with_rebalance_timeout_ms(REBALANCE.as_millis() as i32)
            .with_subscribed_topic_names(Some(vec![text(self.load.topic).into()]))
            .with_topic_partitions(Some(self.owned.clone()));
        let response = self.call(1, &request, TIMEOUT).await?;
        checked(response.error_code)?;
        self.generation = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let shares = assignment.topic_partitions.into_iter();
            self.owned =
                shares.map(|share| TopicPartitions::default().with_topic_id(share.topic_id).with_partitions(share.partitions)).collect();
            self.partitions = self.owned.iter().flat_map(|share| share.partitions.clone()).collect();
        }
        Ok(())
    }

    /// Reads the group's offset, and continues there unless this member has read further.
    async fn fetch_committed(&mut self, partition: i32) -> Result<(), Ended> {
        let floor = self.load.history().floor(self.group, partition);
        let topic = OffsetFetchRequestTopic::default().with_name(text(self.load.topic).into()).with_partition_indexes(vec![partition]);
        let request = OffsetFetchRequest::default().with_group_id(text(self.group).into()).with_topics(Some(vec![topic]));
        let response = self.call(5, &request, TIMEOUT).await?;
        checked(response.error_code)?;
        let found = &response.topics[0].partitions[0];
        checked(found.error_code)?;
        self.load.history().committed(self.group, partition, floor, Some(found.committed_offset).filter(|offset| *offset >= 0))?;
        let position = self.positions.entry(partition).or_insert(0);
        *position = found.committed_offset.max(*position);
        Ok(())
    }

    async fn read(&mut self, partition: i32) -> Result<(), Ended> {
        let (topic, position) = (self.load.topic, self.positions[&partition]);
        let leader = self.client.leader(topic, partition)?;
        let next = match self.client.fetch(topic, partition, position).await {
            Err(Failed::Refused(ErrorCode::OffsetOutOfRange)) => {
                let start = self.client.offset_of(topic, partition, EARLIEST).await?;
                self.load.history().start(partition, start)?;
                // Another leader may have an earlier log start than the one that has refused the offset.
                if start <= position && self.client.leader(topic, partition)? == leader {
                    return Err(format!("partition {partition}: offset {position} was reached, but is beyond the leader's log").into());
                }
                start.max(position)
            }
            fetched => {
                let fetched = fetched?;
                self.load.history().read(partition, position, fetched.high_watermark, &fetched.records)?;
                position + fetched.records.len() as i64
            }
        };
        self.positions.insert(partition, next);
        let latest = self.client.offset_of(topic, partition, LATEST).await?;
        Ok(self.load.history().latest(partition, next, latest)?)
    }

    async fn commit(&mut self, partition: i32) -> Result<(), Ended> {
        let (offset, floor) = (self.positions[&partition], self.load.history().floor(self.group, partition));
        if floor == Some(offset) {
            return Ok(());
        }
        self.load.history().committing(self.group, partition, offset);
        let part = OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(text(self.load.topic).into()).with_partitions(vec![part]);
        let request = OffsetCommitRequest::default()
            .with_group_id(text(self.group).into())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![topic]);
        let response = self.call(9, &request, TIMEOUT).await;
        if matches!(response, Err(Failed::TimedOut)) {
            self.load.history().commit_timed_out(self.group, partition, offset);
        }
        checked(response?.topics[0].partitions[0].error_code)?;
        Ok(self.load.history().committed(self.group, partition, floor, Some(offset))?)
    }
}
