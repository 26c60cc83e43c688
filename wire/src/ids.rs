//! Identifiers and offsets that every crate shares. All but the partition number have a type of their own, so that an offset does not fit
//! where a leader epoch or a time belongs.
//!
//! Protocol messages and batch headers hold plain integers, which are converted where they are read and written.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};

use base64::Engine;
use base64::display::Base64Display;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

/// Number of a partition within its topic, from 0.
pub type PartitionIndex = i32;

/// Makes a type of its own from an integer: ordered and shown as the plain number, without arithmetic.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[repr(transparent)]
        #[serde(transparent)]
        pub struct $name($int);

        impl $name {
            /// The number as a value of this type.
            pub const fn new(number: $int) -> $name {
                $name(number)
            }

            /// The plain number.
            pub const fn get(self) -> $int {
                self.0
            }
        }

        impl From<$int> for $name {
            fn from(number: $int) -> $name {
                $name(number)
            }
        }

        impl From<$name> for $int {
            fn from(number: $name) -> $int {
                number.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// Node id of a broker, from 0; -1 means "none".
    BrokerId(i32)
}

impl BrokerId {
    /// Stands for "no broker".
    pub const NONE: BrokerId = BrokerId(-1);
}

number! {
    /// Logical number of a record in a partition, from 0; -1 means "none".
    Offset(i64)
}

impl Offset {
    /// The first offset of a partition.
    pub const ZERO: Offset = Offset(0);
    /// Stands for "no offset".
    pub const NONE: Offset = Offset(-1);
    /// Below every offset.
    pub const MIN: Offset = Offset(i64::MIN);
    /// Above every offset that a record can have.
    pub const MAX: Offset = Offset(i64::MAX);

    /// The offset after this one.
    pub const fn next(self) -> Offset {
        Offset(self.0 + 1)
    }

    /// The offset before this one.
    pub const fn previous(self) -> Offset {
        Offset(self.0 - 1)
    }

    /// `self + records`, or `None` when offsets do not reach that far.
    pub const fn checked_add(self, records: i64) -> Option<Offset> {
        match self.0.checked_add(records) {
            Some(sum) => Some(Offset(sum)),
            None => None,
        }
    }
}

impl Add<i64> for Offset {
    type Output = Offset;
    fn add(self, records: i64) -> Offset {
        Offset(self.0 + records)
    }
}

impl AddAssign<i64> for Offset {
    fn add_assign(&mut self, records: i64) {
        self.0 += records;
    }
}

/// The distance between two offsets.
impl Sub for Offset {
    type Output = i64;
    fn sub(self, other: Offset) -> i64 {
        self.0 - other.0
    }
}

number! {
    /// A place in a segment file, bytes from its start.
    Position(u64)
}

impl From<u32> for Position {
    fn from(bytes: u32) -> Position {
        Position(u64::from(bytes))
    }
}

number! {
    /// Epoch of a partition's leader, from 0; -1 means "unknown".
    LeaderEpoch(i32)
}

impl LeaderEpoch {
    /// The epoch in which a partition is created.
    pub const ZERO: LeaderEpoch = LeaderEpoch(0);
    /// Stands for "unknown", and for "no leader yet".
    pub const NONE: LeaderEpoch = LeaderEpoch(-1);

    /// The epoch after this one.
    pub const fn next(self) -> LeaderEpoch {
        LeaderEpoch(self.0 + 1)
    }
}

number! {
    /// Id of an idempotent or transactional producer, from 0; -1 means "none".
    ProducerId(i64)
}

impl ProducerId {
    /// Stands for "no producer id".
    pub const NONE: ProducerId = ProducerId(-1);
}

/// The id that is `ids` above this one.
impl Add<i64> for ProducerId {
    type Output = ProducerId;
    fn add(self, ids: i64) -> ProducerId {
        ProducerId(self.0 + ids)
    }
}

number! {
    /// Epoch of a producer id, from 0; -1 means "none".
    ProducerEpoch(i16)
}

impl ProducerEpoch {
    /// Stands for "no producer epoch".
    pub const NONE: ProducerEpoch = ProducerEpoch(-1);
}

/// The 128-bit id of a topic (KIP-516). Shown as Kafka shows it: url-safe base64 without padding, 22 characters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

/// As one number, which costs a third of sixteen bytes with their length.
impl std::hash::Hash for TopicId {
    #[inline]
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write_u128(u128::from_le_bytes(self.0));
    }
}

impl TopicId {
    /// The all-zero id, which the protocol uses for "no id".
    pub const ZERO: TopicId = TopicId([0; 16]);

    /// True for the id that stands for "no id".
    pub fn is_zero(&self) -> bool {
        self.0 == [0; 16]
    }

    /// Reads the 22 characters as which it is displayed.
    pub fn parse(text: &str) -> Option<TopicId> {
        URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok().map(TopicId)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Base64Display::new(&self.0, &URL_SAFE_NO_PAD))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

/// One partition of one topic, by topic id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number within it.
    pub partition: PartitionIndex,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_a_log_are_shown_and_counted_as_plain_integers() {
        let offset = Offset::new(41).next();
        assert_eq!((offset.get(), offset.to_string(), format!("{offset:?} {offset:05}")), (42, "42".into(), "42 00042".into()));
        assert_eq!((offset + 8 - offset, offset.previous()), (8, Offset::new(41)));
        assert_eq!((Offset::MAX.checked_add(1), Offset::MAX.previous().checked_add(1)), (None, Some(Offset::MAX)));
        assert!(LeaderEpoch::NONE < LeaderEpoch::default());
        assert_eq!(size_of::<Option<Offset>>(), size_of::<Option<i64>>());
    }

    #[test]
    fn shows_as_kafka_does() {
        // Kafka's `Uuid.ONE_UUID`-style rendering: 16 bytes, last one 1.
        let mut one = [0u8; 16];
        one[15] = 1;
        assert_eq!(TopicId(one).to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(TopicId([0xff; 16]).to_string(), "_____________________w");
    }
}
