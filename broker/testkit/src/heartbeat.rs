//! Single heartbeats of a member that reads one topic, in the groups whose coordinator assigns.

use std::net::TcpStream;

use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, Topology};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, ShareGroupHeartbeatRequest};

use crate::client::text;
use crate::frames::{ask, ask_bytes};
use crate::sockets::sleep;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Consumer,
    Share,
    Streams,
}

/// A group on a node that runs alone. Its members share a connection, and neither fetch nor commit.
pub struct Heartbeats {
    pub stream: TcpStream,
    pub protocol: Protocol,
    pub group: String,
    pub topic: String,
}

impl Heartbeats {
    pub fn join(&mut self, member: &str) {
        for _ in 0..600 {
            match self.send(member, 0) {
                ErrorCode::None => return,
                error => assert!(error.is_retriable(), "{:?}: {error}", self.protocol),
            }
            ask(&mut self.stream, 3, &FindCoordinatorRequest::default().with_key(text(&self.group)));
            sleep(std::time::Duration::from_millis(100));
        }
        panic!("group {} has no coordinator", self.group);
    }

    pub fn leave(&mut self, member: &str) {
        assert_eq!(self.send(member, -1), ErrorCode::None, "{:?}", self.protocol);
    }

    fn send(&mut self, member: &str, epoch: i32) -> ErrorCode {
        let joins = epoch == 0;
        let topics = joins.then(|| vec![text(&self.topic).into()]);
        match self.protocol {
            Protocol::Consumer => {
                let request = ConsumerGroupHeartbeatRequest::default().with_group_id(text(&self.group).into()).with_member_id(text(member));
                let request = request.with_member_epoch(epoch).with_subscribed_topic_names(topics).with_rebalance_timeout_ms(300_000);
                ErrorCode::from_code(ask(&mut self.stream, 1, &request.with_topic_partitions(Some(Vec::new()))).error_code)
            }
            Protocol::Share => {
                let request = ShareGroupHeartbeatRequest::default().with_group_id(text(&self.group).into()).with_member_id(text(member));
                let request = request.with_member_epoch(epoch).with_subscribed_topic_names(topics);
                ErrorCode::from_code(ask(&mut self.stream, 1, &request).error_code)
            }
            Protocol::Streams => {
                let part = Subtopology { id: "0".into(), source_topics: vec![self.topic.clone()], ..Default::default() };
                let request = StreamsGroupHeartbeatRequest {
                    group_id: self.group.clone(),
                    member_id: member.into(),
                    member_epoch: epoch,
                    rebalance_timeout_ms: 300_000,
                    topology: joins.then(|| Topology { epoch: 0, subtopologies: vec![part] }),
                    active_tasks: joins.then(Vec::new),
                    standby_tasks: joins.then(Vec::new),
                    warmup_tasks: joins.then(Vec::new),
                    ..Default::default()
                };
                // Both headers end with an empty list of tagged fields.
                let mut body = vec![0];
                request.write(&mut body, 0);
                let answer = ask_bytes(&mut self.stream, ApiKey::StreamsGroupHeartbeat.code(), 0, &body).split_off(1);
                StreamsGroupHeartbeatResponse::decode(&answer.into(), 0).unwrap().error
            }
        }
    }
}
