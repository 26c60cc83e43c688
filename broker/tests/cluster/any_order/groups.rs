//! Members of classic, consumer and streams groups that join, commit one offset and leave; and the offsets that a site reports.

use bytes::{BufMut, BytesMut};
use coreline_cli::Own;
use coreline_testkit::client::{Client, Failed, TIMEOUT, checked, text};
use coreline_testkit::sockets::Sockets;
use coreline_wire::ErrorCode;
use coreline_wire::message::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolSubscription, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Encodable, Request};

use super::model::Offsets;
use super::site::Site;
use super::transactions::TRANSACTIONAL;

/// The groups with members. Each is named after its protocol.
pub(super) const GROUPS: [&str; 3] = ["classic", "consumer", "streams"];

const SESSION_MS: i32 = 30_000;
/// The member epoch that leaves a group.
pub(super) const LEAVING: i32 = -1;

/// Sends a request to a group's coordinator.
pub(super) async fn ask<R: Request>(client: &mut Client<Sockets>, group: &str, version: i16, request: &R) -> Result<R::Response, Failed> {
    let coordinator = client.coordinator(group).await?;
    client.call(&coordinator, version, request, 5 * TIMEOUT).await
}

/// A member that has to join again is repeated like a request that has found no connection.
pub(super) fn checked_member(code: i16) -> Result<(), Failed> {
    use ErrorCode::{FencedMemberEpoch, IllegalGeneration, MemberIdRequired, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId};
    match ErrorCode::from_code(code) {
        FencedMemberEpoch | IllegalGeneration | MemberIdRequired | RebalanceInProgress | StaleMemberEpoch | UnknownMemberId => {
            Err(Failed::Closed)
        }
        _ => checked(code),
    }
}

/// A member that is gone already has left.
pub(super) fn checked_leave(code: i16) -> Result<(), Failed> {
    if ErrorCode::from_code(code) == ErrorCode::UnknownMemberId { Ok(()) } else { checked(code) }
}

impl Site {
    /// A member of one of [`GROUPS`] joins, commits an offset and leaves.
    pub(super) fn commit(&mut self, group: &str, topic: &str, partition: usize, offset: i64) {
        let mut member = Member { group, topic, id: if group == "classic" { String::new() } else { "member".to_owned() } };
        let position = OffsetCommitRequestPartition::default().with_partition_index(partition as i32).with_committed_offset(offset);
        let topics = vec![OffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(vec![position])];
        self.retry(&format!("a commit of group {group}"), async |client| {
            let epoch = member.join(client).await?;
            let request = OffsetCommitRequest::default()
                .with_group_id(text(group).into())
                .with_member_id(text(&member.id))
                .with_generation_id_or_member_epoch(epoch)
                .with_topics(topics.clone());
            checked_member(ask(client, group, 9, &request).await?.topics[0].partitions[0].error_code)
        });
        self.retry(&format!("leaving group {group}"), async |client| checked_leave(member.leave(client).await?));
    }

    /// The committed offsets of all groups in a topic.
    pub(super) fn committed(&mut self, topic: &str, partitions: usize) -> Offsets {
        let mut all = Offsets::new();
        // Further partitions show an offset that a shrink or a deletion has left behind.
        let indexes = Vec::from_iter(0..partitions as i32 + 4);
        let asked = OffsetFetchRequestTopic::default().with_name(text(topic).into()).with_partition_indexes(indexes);
        for group in GROUPS.into_iter().chain([TRANSACTIONAL]) {
            let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(Some(vec![asked.clone()]));
            let response = self.retry("OffsetFetch", async |client| {
                let response = ask(client, group, 5, &request).await?;
                checked(response.error_code).map(|()| response)
            });
            for found in response.topics[0].partitions.iter().filter(|found| found.committed_offset >= 0) {
                all.entry(group.to_owned()).or_default().insert(found.partition_index as usize, found.committed_offset);
            }
        }
        all
    }
}

struct Member<'a> {
    group: &'a str,
    topic: &'a str,
    id: String,
}

impl Member<'_> {
    /// Returns the generation or member epoch.
    async fn join(&mut self, client: &mut Client<Sockets>) -> Result<i32, Failed> {
        match self.group {
            "classic" => self.join_classic(client).await,
            "consumer" => {
                let request = self
                    .consumer_heartbeat(0)
                    .with_rebalance_timeout_ms(SESSION_MS)
                    .with_subscribed_topic_names(Some(vec![text(self.topic).into()]))
                    .with_topic_partitions(Some(Vec::new()));
                let response = ask(client, self.group, 1, &request).await?;
                checked_member(response.error_code).map(|()| response.member_epoch)
            }
            _ => {
                let subtopology = Subtopology { id: "0".into(), source_topics: vec![self.topic.into()], ..Default::default() };
                let request = StreamsGroupHeartbeatRequest {
                    rebalance_timeout_ms: SESSION_MS,
                    topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
                    active_tasks: Some(Vec::new()),
                    standby_tasks: Some(Vec::new()),
                    warmup_tasks: Some(Vec::new()),
                    ..self.streams_heartbeat(0)
                };
                let response = ask(client, self.group, 1, &Own(request)).await?.0;
                checked_member(response.error.code()).map(|()| response.member_epoch)
            }
        }
    }

    async fn join_classic(&mut self, client: &mut Client<Sockets>) -> Result<i32, Failed> {
        let mut subscription = BytesMut::new();
        subscription.put_i16(0);
        ConsumerProtocolSubscription::default().with_topics(vec![text(self.topic)]).encode(&mut subscription, 0).unwrap();
        let request = JoinGroupRequest::default()
            .with_group_id(text(self.group).into())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(SESSION_MS)
            .with_member_id(text(&self.id))
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(subscription.freeze())]);
        let joined = ask(client, self.group, 5, &request).await?;
        match ErrorCode::from_code(joined.error_code) {
            ErrorCode::MemberIdRequired => self.id = joined.member_id.to_string(),
            ErrorCode::UnknownMemberId => self.id.clear(),
            _ => {}
        }
        checked_member(joined.error_code)?;
        let request = SyncGroupRequest::default()
            .with_group_id(text(self.group).into())
            .with_generation_id(joined.generation_id)
            .with_member_id(text(&self.id));
        checked_member(ask(client, self.group, 3, &request).await?.error_code).map(|()| joined.generation_id)
    }

    /// Returns the error code.
    async fn leave(&self, client: &mut Client<Sockets>) -> Result<i16, Failed> {
        Ok(match self.group {
            "classic" => {
                let request = LeaveGroupRequest::default().with_group_id(text(self.group).into()).with_member_id(text(&self.id));
                ask(client, self.group, 2, &request).await?.error_code
            }
            "consumer" => ask(client, self.group, 1, &self.consumer_heartbeat(LEAVING)).await?.error_code,
            _ => ask(client, self.group, 1, &Own(self.streams_heartbeat(LEAVING))).await?.0.error.code(),
        })
    }

    fn consumer_heartbeat(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(self.group).into())
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
    }

    fn streams_heartbeat(&self, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest { group_id: self.group.into(), member_id: self.id.clone(), member_epoch, ..Default::default() }
    }
}
