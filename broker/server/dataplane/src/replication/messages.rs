//! The two messages of a replica connection. Their order of fields and variants is the format between nodes.
//!
//! Both sides send whenever they have something to say, and at least every [`HEARTBEAT_US`]. The leader does not wait for a fetch after
//! each answer, so a follower's flush never delays the next records.

use std::collections::BTreeMap;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::crc32c::crc32c;
use serde::{Deserialize, Serialize};

use super::places::Proof;
use crate::partition::election::doubt::History;
use crate::partition::replica::changes::Number;
use crate::partition::replica::divergence::LogPosition;
use crate::partition::replica::leader::Refusal;

/// Frame kind of [`Fetch`]. Its raw part is empty or [`Histories`].
pub(super) const FETCH: u16 = 100;
/// Frame kind of an answer: a list of [`News`], with their records as the raw part in the same order.
pub(super) const ANSWER: u16 = 101;

/// Longest time without a message.
pub(super) const HEARTBEAT_US: u64 = 500_000;
/// Most entries of one message. Further ones go into the next.
pub(super) const ENTRIES_MAX: usize = 4096;
/// Most answers that the follower has not confirmed, on a short link. The leader then waits; see `window.rs`.
pub(super) const ANSWERS_AHEAD_MAX: u64 = 8;

/// What the follower says of its logs outside the ISR, by the number of their new subscriptions.
pub(super) type Histories = BTreeMap<Number, History>;

/// The raw part of a fetch. Its checksum follows it.
pub(super) fn encode_histories(histories: &Histories) -> Vec<u8> {
    let mut raw = postcard::to_stdvec(histories).expect("it has no sequence of unknown length");
    raw.extend(crc32c(&raw).to_be_bytes());
    raw
}

/// Reads the raw part of a fetch. The error is the rest of a sentence about the histories.
pub(super) fn decode_histories(raw: &[u8]) -> Result<Histories, String> {
    if raw.split_last_chunk().is_none_or(|(covered, sum)| crc32c(covered) != u32::from_be_bytes(*sum)) {
        return Err("do not match their checksum".to_owned());
    }
    postcard::from_bytes(raw).map_err(|error| format!("cannot be read: {error}"))
}

/// From the follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fetch {
    /// Answers of this connection that the follower has processed.
    pub(super) taken: u64,
    /// Microseconds for which its throttle allows no more records for throttled replicas.
    pub(super) pause_us: u64,
    pub(super) changes: Vec<Change>,
}

/// What has changed on the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Change {
    /// It wants a partition's records, in one leader epoch.
    Subscribe { number: Number, partition: TopicPartition, epoch: LeaderEpoch, position: LogPosition },
    /// Its acknowledged end or its log start offset has moved.
    Progress { number: Number, ack_end: Offset, log_start: Offset },
    /// It ends a subscription.
    Forget { number: Number },
}

/// What has changed on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum News {
    /// The follower's log is accepted, and these are the leader's offsets. Batches travel only as [`News::Proven`].
    Records(Records),
    /// The subscription is refused or has ended.
    Ended { number: Number, why: Refusal },
    /// `ProducerAges`, once before committed records.
    Producers { number: Number, known_from: Offset, recent_from: Offset },
    /// [`News::Records`] with what confirms their offsets and epochs.
    Proven(Records, Proof),
    /// Before records: the leader may acknowledge the batches that begin below `end` without its followers. From version 12.
    Lone { number: Number, end: Offset },
    /// Before old records: they had come to the cluster by this time, from which retention may count. From version 12.
    Arrived { by_ms: i64 },
}

/// Whole batches, and the leader's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Records {
    pub(super) number: Number,
    /// The offset from which the leader has read.
    pub(super) from: Offset,
    pub(super) bytes: u32,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_histories_are_refused() {
        let history: History = postcard::from_bytes(&[0; 16]).unwrap();
        let histories = Histories::from([(7, history)]);
        let raw = encode_histories(&histories);
        assert_eq!(decode_histories(&raw).as_ref(), Ok(&histories));
        for bit in 0..raw.len() * 8 {
            let mut changed = raw.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_histories(&changed).is_err(), "bit {bit}");
        }
    }
}
