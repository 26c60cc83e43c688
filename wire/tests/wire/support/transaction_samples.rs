//! Sample requests of the APIs of transactions; see `samples`.

use bytes::Bytes;
use coreline_wire::ApiKey;
use kafka_protocol::messages::{
    self as kp, GroupId, ProducerId, TransactionalId, add_partitions_to_txn_request as add, txn_offset_commit_request as commit,
};

use super::samples::{encode, s, topic};

pub(super) fn body(api: ApiKey, v: i16) -> Bytes {
    let (id, producer, group) = (TransactionalId(s("tx")), ProducerId(4000), GroupId(s("group")));
    match api {
        ApiKey::AddPartitionsToTxn => {
            let topics = vec![add::AddPartitionsToTxnTopic::default().with_name(topic("events")).with_partitions(vec![0, 3])];
            let request = kp::AddPartitionsToTxnRequest::default();
            if v >= 4 {
                let one = add::AddPartitionsToTxnTransaction::default().with_transactional_id(id).with_producer_id(producer);
                encode(request.with_transactions(vec![one.with_producer_epoch(2).with_verify_only(true).with_topics(topics)]), v)
            } else {
                let request = request.with_v3_and_below_transactional_id(id).with_v3_and_below_producer_id(producer);
                encode(request.with_v3_and_below_producer_epoch(2).with_v3_and_below_topics(topics), v)
            }
        }
        ApiKey::AddOffsetsToTxn => {
            let request = kp::AddOffsetsToTxnRequest::default().with_transactional_id(id).with_producer_id(producer);
            encode(request.with_producer_epoch(2).with_group_id(group), v)
        }
        ApiKey::EndTxn => {
            let request = kp::EndTxnRequest::default().with_transactional_id(id).with_producer_id(producer);
            encode(request.with_producer_epoch(2).with_committed(true), v)
        }
        ApiKey::TxnOffsetCommit => {
            let partition = commit::TxnOffsetCommitRequestPartition::default().with_partition_index(4).with_committed_offset(1234);
            let partition = partition.with_committed_leader_epoch(if v >= 2 { 3 } else { -1 }).with_committed_metadata(Some(s("note")));
            let topics = vec![commit::TxnOffsetCommitRequestTopic::default().with_name(topic("events")).with_partitions(vec![partition])];
            let mut request = kp::TxnOffsetCommitRequest::default().with_transactional_id(id).with_group_id(group);
            if v >= 3 {
                request = request.with_generation_id(7).with_member_id(s("member")).with_group_instance_id(Some(s("instance")));
            }
            encode(request.with_producer_id(producer).with_producer_epoch(2).with_topics(topics), v)
        }
        ApiKey::DescribeTransactions => encode(kp::DescribeTransactionsRequest::default().with_transactional_ids(vec![id]), v),
        ApiKey::ListTransactions => {
            let request = kp::ListTransactionsRequest::default().with_state_filters(vec![s("Ongoing")]);
            let request = request.with_producer_id_filters(vec![producer]).with_duration_filter(if v >= 1 { 1000 } else { -1 });
            encode(request.with_transactional_id_pattern((v >= 2).then(|| s("t.*"))), v)
        }
        other => unreachable!("{other} is in `samples` or `later`"),
    }
}
