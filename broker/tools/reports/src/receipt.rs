//! What `coreline log lost`, `coreline produce` and a promotion know about a *hand-back*, which sends lost records again.
//!
//! A copy of a lost record can be lost in turn. Its receipt then says of which record it is a copy, so that only one of the two is sent.

use std::fmt;

use coreline_wire::TopicId;
use coreline_wire::record::BatchHeader;

/// It has one partition. `storage/FORMAT.md` describes its records.
pub const TOPIC: &str = "__coreline-receipts";
/// The producer epoch that marks the batches of a hand-back. Other producers without transactions begin at 0, and rarely raise it.
pub const EPOCH: i16 = 32_000;

/// Whether a hand-back has written this batch.
pub fn is_handed_back(header: &BatchHeader) -> bool {
    header.producer_epoch == EPOCH && !header.attributes.is_transactional()
}

/// Names a copy, wherever it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyId {
    /// Each command has one of its own.
    pub producer_id: i64,
    /// See [`tag`].
    pub topic: u32,
    /// The partition.
    pub index: i32,
    /// The record's sequence number.
    pub sequence: i32,
}

/// The first bytes of a topic's id, which a fallback keeps.
pub fn tag(topic: TopicId) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|place| topic.0[place]))
}

/// Says where a lost record was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// A hash of the record and of the place at which it was first lost.
    pub origin: u64,
    /// What was sent.
    pub copy: CopyId,
    /// A notice has -1 minus the end of the partition before its batch.
    pub offset: i64,
}

impl Receipt {
    /// A notice is stored before the batch is sent.
    pub fn is_notice(&self) -> bool {
        self.offset < 0
    }

    /// Its part of a value in [`TOPIC`].
    pub fn encode(&self) -> Vec<u8> {
        let CopyId { producer_id, topic, index, sequence } = self.copy;
        let short = [topic.to_be_bytes(), index.to_be_bytes(), sequence.to_be_bytes()].concat();
        [&self.origin.to_be_bytes()[..], &producer_id.to_be_bytes(), &short, &self.offset.to_be_bytes()].concat()
    }

    /// Those of a value in [`TOPIC`].
    pub fn all(mut value: &[u8]) -> impl Iterator<Item = Receipt> {
        std::iter::from_fn(move || {
            let rest = &mut value;
            let (origin, producer_id) = (u64::from_be_bytes(take(rest)?), i64::from_be_bytes(take(rest)?));
            let (topic, index) = (u32::from_be_bytes(take(rest)?), i32::from_be_bytes(take(rest)?));
            let copy = CopyId { producer_id, topic, index, sequence: i32::from_be_bytes(take(rest)?) };
            Some(Receipt { origin, copy, offset: i64::from_be_bytes(take(rest)?) })
        })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Who wrote a lost record. In JSON it is a string, because some tools round large numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer {
    /// -1 for none.
    pub producer_id: i64,
    /// Only a copy has it.
    pub sequence: Option<i32>,
    /// That of the copy's receipt, if the receipt was lost too.
    pub origin: Option<u64>,
}

impl Writer {
    /// Reads what it displays.
    pub fn parse(text: &str) -> Option<Writer> {
        let mut parts = text.split('/');
        let (producer_id, sequence) = (parts.next()?.parse().ok()?, parts.next().map(str::parse).transpose().ok()?);
        Some(Writer { producer_id, sequence, origin: parts.next().map(str::parse).transpose().ok()? })
    }
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.producer_id)?;
        self.sequence.map_or(Ok(()), |sequence| write!(f, "/{sequence}"))?;
        self.origin.map_or(Ok(()), |origin| write!(f, "/{origin}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_has_the_documented_form() {
        let copy = CopyId { producer_id: 2, topic: tag(TopicId([3; 16])), index: 4, sequence: 5 };
        let receipt = Receipt { origin: 1, copy, offset: -1 };
        let stored = [&1_u64.to_be_bytes()[..], &2_u64.to_be_bytes(), &[3; 4], &[0, 0, 0, 4], &[0, 0, 0, 5], &[255; 8]].concat();
        assert_eq!(receipt.encode(), stored);
        assert_eq!(Vec::from_iter(Receipt::all(&stored.repeat(3)[..107])), [receipt; 2]);
    }

    #[test]
    fn a_writer_is_read_as_it_is_printed() {
        for text in ["-1", "7/0", "7/3/18446744073709551615"] {
            assert_eq!(Writer::parse(text).unwrap().to_string(), text);
        }
        assert_eq!((Writer::parse(""), Writer::parse("7/x")), (None, None));
    }
}
