//! OffsetCommit, API key 8, version 10 alone: topics by id instead of name (KIP-848). `kafka-protocol` ends at version 9.
//!
//! Which ids exist is for the handler to say.

use crate::ids::PartitionIndex;
use crate::{ErrorCode, TopicId, flexible};

/// The version that is read and written here.
pub const VERSION: i16 = 10;

flexible! {
    /// An OffsetCommit request.
    pub struct OffsetCommitRequest {
        group_id: String,
        /// Generation of a classic group, epoch of a member of a consumer group; -1 without group management.
        generation_id_or_member_epoch: i32,
        /// The member, or empty.
        member_id: String,
        /// The member's static name.
        group_instance_id: Option<String>,
        topics: Vec<OffsetCommitTopic>,
    }

    /// Offsets of one topic.
    pub struct OffsetCommitTopic {
        topic_id: TopicId,
        partitions: Vec<OffsetCommitPartition>,
    }

    /// The offset of one partition.
    pub struct OffsetCommitPartition {
        index: PartitionIndex,
        /// Offset of the next record to consume.
        offset: i64,
        /// Leader epoch of the record before that offset, -1 when unknown.
        leader_epoch: i32,
        /// The client's own note.
        metadata: Option<String>,
    }

    /// The answer to an OffsetCommit request.
    pub struct OffsetCommitResponse {
        /// How long the client is muted because of a quota, in milliseconds.
        throttle_time_ms: i32,
        topics: Vec<OffsetCommitTopicResponse>,
    }

    /// Outcomes for one topic.
    pub struct OffsetCommitTopicResponse {
        topic_id: TopicId,
        /// Number and outcome of each partition.
        partitions: Vec<(PartitionIndex, ErrorCode)>,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fence::admit;
    use crate::message::flexible::Flexible;
    use bytes::Bytes;
    use coreline_testkit::random::Random;

    #[test]
    fn a_request_and_an_answer_come_back_as_they_were_written() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let r = &mut random;
            let partition = |r: &mut Random| OffsetCommitPartition {
                index: r.next() as i32,
                offset: r.next() as i64,
                leader_epoch: r.next() as i32,
                metadata: (r.below(3) > 0).then(|| r.text(9)),
            };
            let id = |r: &mut Random| TopicId(std::array::from_fn(|_| r.next() as u8));
            let topic = |r: &mut Random| OffsetCommitTopic { topic_id: id(r), partitions: (0..r.below(4)).map(|_| partition(r)).collect() };
            let request = OffsetCommitRequest {
                group_id: r.text(9),
                generation_id_or_member_epoch: r.next() as i32,
                member_id: r.text(9),
                group_instance_id: (r.below(2) > 0).then(|| r.text(9)),
                topics: (0..r.below(4)).map(|_| topic(r)).collect(),
            };
            let body = Bytes::from(request.encoded(VERSION));
            admit(8, 10, &body).unwrap_or_else(|e| panic!("seed {seed}: fence: {e}"));
            assert_eq!(OffsetCommitRequest::decode(&body, 10), Ok(request), "seed {seed}");
            for cut in 0..body.len() {
                assert!(OffsetCommitRequest::decode(&body.slice(..cut), 10).is_err(), "seed {seed} cut at {cut}");
            }

            let outcome = |r: &mut Random| (r.next() as i32, if r.below(2) == 0 { ErrorCode::None } else { ErrorCode::UnknownTopicId });
            let topic =
                |r: &mut Random| OffsetCommitTopicResponse { topic_id: id(r), partitions: (0..r.below(4)).map(|_| outcome(r)).collect() };
            let response = OffsetCommitResponse { throttle_time_ms: r.next() as i32, topics: (0..r.below(4)).map(|_| topic(r)).collect() };
            let body = Bytes::from(response.encoded(VERSION));
            assert_eq!(OffsetCommitResponse::decode(&body, 10), Ok(response), "seed {seed}");
        }
    }

    #[test]
    fn a_request_is_the_one_of_the_schema_byte_by_byte() {
        let partition = OffsetCommitPartition { index: 2, offset: 5, leader_epoch: -1, metadata: Some("n".into()) };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: 7,
            member_id: "m".into(),
            group_instance_id: None,
            topics: vec![OffsetCommitTopic { topic_id: TopicId([9; 16]), partitions: vec![partition] }],
        };
        let mut body = Vec::new();
        request.write(&mut body, VERSION);
        let head = [2, b'g', 0, 0, 0, 7, 2, b'm', 0, 2];
        let tail = [2, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, 2, b'n', 0, 0, 0];
        assert_eq!(body, [&head[..], &[9; 16], &tail].concat());
    }
}
