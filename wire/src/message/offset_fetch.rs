//! OffsetFetch, API key 9, version 10 alone: topics by id instead of name (KIP-848). `kafka-protocol` ends at version 9.
//!
//! Which ids exist is for the handler to say.

use crate::ids::PartitionIndex;
use crate::{ErrorCode, TopicId, flexible};

/// The version that is read and written here.
pub const VERSION: i16 = 10;

flexible! {
    /// An OffsetFetch request.
    pub struct OffsetFetchRequest {
        groups: Vec<OffsetFetchGroup>,
        /// Offsets of open transactions are to be told as unstable (KIP-447).
        require_stable: bool,
    }

    /// What is asked about one group.
    pub struct OffsetFetchGroup {
        group_id: String,
        /// The member that asks.
        member_id: Option<String>,
        /// Its epoch in a consumer group, or -1.
        member_epoch: i32,
        /// Partitions by topic; `None` for all that the group has.
        topics: Option<Vec<(TopicId, Vec<PartitionIndex>)>>,
    }

    /// The answer to an OffsetFetch request.
    pub struct OffsetFetchResponse {
        /// How long the client is muted because of a quota, in milliseconds.
        throttle_time_ms: i32,
        groups: Vec<OffsetFetchGroupResponse>,
    }

    /// Offsets of one group.
    pub struct OffsetFetchGroupResponse {
        group_id: String,
        /// Its offsets, by topic.
        topics: Vec<(TopicId, Vec<OffsetFetchPartition>)>,
        error_code: ErrorCode,
    }

    /// The offset of one partition.
    pub struct OffsetFetchPartition {
        index: PartitionIndex,
        /// Offset of the next record to consume, -1 when there is none.
        offset: i64,
        /// Leader epoch of the record before that offset, -1 when unknown.
        leader_epoch: i32,
        /// The client's own note.
        metadata: Option<String>,
        error_code: ErrorCode,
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
            let id = |r: &mut Random| TopicId(std::array::from_fn(|_| r.next() as u8));
            let topic = |r: &mut Random| (id(r), (0..r.below(4)).map(|_| r.next() as i32).collect());
            let group = |r: &mut Random| OffsetFetchGroup {
                group_id: r.text(9),
                member_id: (r.below(2) > 0).then(|| r.text(9)),
                member_epoch: r.next() as i32,
                topics: (r.below(3) > 0).then(|| (0..r.below(4)).map(|_| topic(r)).collect()),
            };
            let request = OffsetFetchRequest { groups: (0..r.below(4)).map(|_| group(r)).collect(), require_stable: r.below(2) > 0 };
            let body = Bytes::from(request.encoded(VERSION));
            admit(9, 10, &body).unwrap_or_else(|e| panic!("seed {seed}: fence: {e}"));
            assert_eq!(OffsetFetchRequest::decode(&body, 10), Ok(request), "seed {seed}");
            for cut in 0..body.len() {
                assert!(OffsetFetchRequest::decode(&body.slice(..cut), 10).is_err(), "seed {seed} cut at {cut}");
            }

            let partition = |r: &mut Random| OffsetFetchPartition {
                index: r.next() as i32,
                offset: r.next() as i64,
                leader_epoch: r.next() as i32,
                metadata: (r.below(3) > 0).then(|| r.text(9)),
                error_code: if r.below(2) == 0 { ErrorCode::None } else { ErrorCode::UnknownTopicId },
            };
            let topic = |r: &mut Random| (id(r), (0..r.below(4)).map(|_| partition(r)).collect());
            let group = |r: &mut Random| OffsetFetchGroupResponse {
                group_id: r.text(9),
                topics: (0..r.below(4)).map(|_| topic(r)).collect(),
                error_code: if r.below(2) == 0 { ErrorCode::None } else { ErrorCode::StaleMemberEpoch },
            };
            let response = OffsetFetchResponse { throttle_time_ms: r.next() as i32, groups: (0..r.below(4)).map(|_| group(r)).collect() };
            let body = Bytes::from(response.encoded(VERSION));
            assert_eq!(OffsetFetchResponse::decode(&body, 10), Ok(response), "seed {seed}");
        }
    }

    #[test]
    fn a_request_is_the_one_of_the_schema_byte_by_byte() {
        let group = |topics| OffsetFetchGroup { group_id: "g".into(), member_id: Some("m".into()), member_epoch: 3, topics };
        let groups = vec![group(Some(vec![(TopicId([9; 16]), vec![1])])), group(None)];
        let mut body = Vec::new();
        OffsetFetchRequest { groups, require_stable: true }.write(&mut body, VERSION);
        let head = [2, b'g', 2, b'm', 0, 0, 0, 3];
        assert_eq!(body, [&[3][..], &head, &[2], &[9; 16], &[2, 0, 0, 0, 1, 0, 0], &head, &[0, 0], &[1, 0]].concat());
    }
}
