//! The two messages of a replica connection. Their order of fields and variants is the format between nodes.
//!
//! Both sides send whenever they have something to say, and at least every [`HEARTBEAT_US`]. The leader does not wait for a fetch after
//! each answer, so a follower's flush never delays the next records.

use std::collections::BTreeMap;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::partition::changes::Number;
use crate::partition::divergence::LogPosition;
use crate::partition::doubt::History;
use crate::partition::leader::Refusal;

/// Frame kind of [`Fetch`]. Its raw part is empty or [`Histories`]; earlier releases neither send nor read that.
pub(super) const FETCH: u16 = 100;
/// Frame kind of an answer: a list of [`News`], with their records as the raw part in the same order.
pub(super) const ANSWER: u16 = 101;

/// Longest time without a message.
pub(super) const HEARTBEAT_US: u64 = 500_000;
/// Most entries of one message. Further ones go into the next.
pub(super) const ENTRIES_MAX: usize = 4096;
/// Most answers that the follower has not confirmed. The leader then waits.
pub(super) const ANSWERS_AHEAD_MAX: u64 = 8;

/// What the follower says of its logs outside the ISR, by the number of their new subscriptions.
pub(super) type Histories = BTreeMap<Number, History>;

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
    /// The follower's log is accepted, and continues with these records, if any.
    Records(Records),
    /// The subscription is refused or has ended.
    Ended { number: Number, why: Refusal },
    /// `ProducerAges`, once before committed records. From version 7 of the protocol between nodes.
    Producers { number: Number, known_from: Offset, recent_from: Offset },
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
