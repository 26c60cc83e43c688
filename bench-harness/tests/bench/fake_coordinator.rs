//! The coordinator of the fake server. A member of a group gets all partitions, and transactions leave no trace: there are no markers, and
//! readers are told of no abort.

use bytes::{Bytes, BytesMut};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages as kp;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::protocol::StrBytes;

use crate::fake::{Fault, id_of, put, read};

/// A request, and where its answer goes.
pub(crate) struct Call<'a> {
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    pub(crate) body: &'a Bytes,
    pub(crate) out: &'a mut BytesMut,
}

#[derive(Default)]
pub(crate) struct Coordinator {
    transactions_ended: u64,
}

impl Coordinator {
    pub(crate) fn answer(&mut self, call: Call<'_>, port: u16, fault: Fault, partitions: impl Fn(&str) -> i32) {
        let Call { api, version, body, out } = call;
        match api {
            ApiKey::FindCoordinator => {
                let host = StrBytes::from_static_str("127.0.0.1");
                put(out, &kp::FindCoordinatorResponse::default().with_node_id(1.into()).with_host(host).with_port(port.into()), version);
            }
            ApiKey::AddPartitionsToTxn => put(out, &kp::AddPartitionsToTxnResponse::default(), version),
            ApiKey::EndTxn => {
                self.transactions_ended += 1;
                let code = if fault == Fault::Fence(self.transactions_ended) { ErrorCode::ProducerFenced } else { ErrorCode::None };
                put(out, &kp::EndTxnResponse::default().with_error_code(code.code()), version);
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let request: kp::ConsumerGroupHeartbeatRequest = read(body, version);
                let all = |name: &kp::TopicName| {
                    let id = uuid::Uuid::from_bytes(id_of(name).0);
                    TopicPartitions::default().with_topic_id(id).with_partitions((0..partitions(name)).collect())
                };
                let of = |names: Vec<kp::TopicName>| Assignment::default().with_topic_partitions(names.iter().map(all).collect());
                let answer = kp::ConsumerGroupHeartbeatResponse::default().with_member_epoch(1).with_heartbeat_interval_ms(1_000);
                put(out, &answer.with_assignment(request.subscribed_topic_names.map(of)), version);
            }
            ApiKey::OffsetFetch => put(out, &kp::OffsetFetchResponse::default(), version),
            ApiKey::OffsetCommit => put(out, &kp::OffsetCommitResponse::default(), version),
            other => panic!("{other:?} is not served"),
        }
    }
}
