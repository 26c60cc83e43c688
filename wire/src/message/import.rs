//! Coreline's own APIs, ImportControl and ImportAppend: they fill a topic that is closed to clients with batches that keep their offsets.
//!
//! Both need Alter on the cluster. They are not listed in ApiVersions: a broker that supports the feature `coreline.version` has them.
//! Version 0 has request header 1 and response header 0. A body is postcard, and the batches of an append follow it as they are.
//!
//! A closed topic refuses Produce, DeleteRecords and CreatePartitions. Retention and compaction rest, and every append is flushed. Fetch,
//! ListOffsets and settings work as usual. Group offsets are open only to a client that calls itself [`CLIENT_ID`] and has Alter on the
//! cluster. If its OffsetCommit names only closed topics, it is accepted even while the group has members.

use bytes::{Buf, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error_code::ErrorCode;
use crate::ids::{TopicId, TopicPartition};
use crate::record::crc32c::crc32c;
use crate::record::places::PlaceSum;

/// The client id under which group offsets of closed topics are read and written.
pub const CLIENT_ID: &str = "coreline-import";
/// Longest source and longest note of a topic, in bytes.
pub const TEXT_BYTES_MAX: usize = 2 << 20;
/// Most bytes of the sources and notes of all closed topics. A request that adds more gets POLICY_VIOLATION.
pub const ALL_TEXT_BYTES_MAX: usize = 16 << 20;
/// Longest request, not counting its batches.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Longest [`Control::PauseCommits`]. Transactions of Kafka Streams time out after 10 s.
pub const PAUSE_MS_MAX: u32 = 8_000;
/// Set in the producer ids of batches that were imported with [`Producers::Retire`]. No cluster hands out such an id.
pub const RETIRED_PRODUCER: i64 = 1 << 62;

/// The partition of an append's last part, which has a checksum in place of batches. Earlier releases answer it as an unknown partition.
const SEAL: TopicPartition = TopicPartition { topic: TopicId([0; 16]), partition: -1 };

/// The partition of the part before that, which has the [`Arrival`] of each other part. It needs the feature `standby.version`.
const ARRIVALS: TopicPartition = TopicPartition { partition: -2, ..SEAL };
/// A tagged field of ListOffsets, which needs the same feature. Each timestamp of the request is then an offset. The answer has a time by
/// which that record had come to the cluster, or -1, and the offset up to which the same is known of the later ones.
pub const ARRIVAL_TAG: i32 = 17_233;

/// Numbers the commands that have imported into a cluster, from 1. A closed topic obeys one run; all others get PRODUCER_FENCED.
pub type Run = u64;

/// An ImportControl request, to any broker. It takes effect as a whole, by one entry of the metadata log, and can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Changes nothing, and is answered with all closed topics.
    List,
    /// Creates closed topics, or brings those that exist up to date.
    Begin(Begin),
    /// Opens topics to clients. Those that are open already are skipped. The caller has seen to it that the copy is complete.
    Promote {
        /// The run that has them.
        run: Run,
        /// The topics.
        topics: Vec<TopicId>,
    },
    /// Deletes closed topics with their group offsets. Those that are gone already are skipped. Their ids can be imported again.
    Cancel {
        /// The run that has them.
        run: Run,
        /// The topics.
        topics: Vec<TopicId>,
    },
    /// Closes an open topic, and creates its hidden successor, in a new run. If that exists, the new run takes both over. `Cancel` of the
    /// successor opens the topic again.
    Shrink {
        /// The topic's name.
        topic: String,
        /// The partitions of the successor.
        partitions: i32,
        /// Decide, but change nothing.
        validate_only: bool,
    },
    /// A topic and its successor exchange their names, for good. `Promote` of the successor then deletes the other.
    Exchange {
        /// The run that has them.
        run: Run,
        /// The successor.
        successor: TopicId,
    },
    /// Replaces the notes of closed topics.
    Note {
        /// The run that has them.
        run: Run,
        /// The new note of each.
        notes: Vec<(TopicId, String)>,
    },
    /// For a backup: the broker that is asked holds up EndTxn requests. The answer's `run` names the pause. CONCURRENT_TRANSACTIONS during
    /// another one.
    PauseCommits {
        /// It ends by itself after this time, or after [`PAUSE_MS_MAX`].
        ms: u32,
    },
    /// Ends a pause. REQUEST_TIMED_OUT unless it has lasted until now.
    ResumeCommits {
        /// Its name.
        pause: u64,
    },
    /// From 0.3.0 on.
    Standby(super::standby::Request),
}

/// See [`Control::Begin`]. One request creates at most 10,000 partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begin {
    /// `None` starts a new run. Either way the run takes the named topics over from earlier runs.
    pub run: Option<Run>,
    /// Where the records come from, in words for people. A topic that is open, or has another source or id, gives TOPIC_ALREADY_EXISTS.
    pub source: String,
    /// What becomes of the producer ids in the batches.
    pub producers: Producers,
    /// The topics.
    pub topics: Vec<NewTopic>,
    /// Decide, but change nothing.
    pub validate_only: bool,
}

/// How imported producer ids are kept apart from those of this cluster, whose batches would otherwise be dropped as duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Producers {
    /// Batches keep every byte, and the source's producers may go on here. A cluster that has handed out no id draws its range beyond the
    /// bound. One that has answers INVALID_PRODUCER_ID_MAPPING if the source may have handed out the same ids.
    Keep {
        /// All ids that the source has handed out are below this one.
        below: i64,
    },
    /// The broker sets [`RETIRED_PRODUCER`] in each id, and renews the batch's checksum. This suits a cluster in use.
    Retire,
    /// As `Keep`, but a request that begins a run gives the cluster a new range. The caller sees to it that no producer goes on with an
    /// id of the old range. Needs the feature `safety.version`.
    Renew {
        /// As for `Keep`.
        below: i64,
    },
}

/// A topic to import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// Its id; `None` for a new one. If this cluster may have had it before, `Begin` must be repeated until all its replicas run.
    pub id: Option<TopicId>,
    /// For each partition the highest leader epoch of its batches and group offsets. Its own epoch is kept far above. A topic that has
    /// fewer partitions grows.
    pub leader_epochs: Vec<i32>,
    /// Replicas of each partition, -1 for the default. Counts only when the topic is created.
    pub replicas: i16,
    /// Its settings. They count only when the topic is created.
    pub settings: Vec<(String, String)>,
}

/// The answer to a [`Control`] that has succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imports {
    /// The run of the request; 0 for `List`.
    pub run: Run,
    /// For `List` all closed topics, for `Begin` the named ones in their order, for `Shrink` the old topic and its successor.
    pub topics: Vec<ClosedTopic>,
    /// The lowest producer id that this cluster has handed out of its present range, if any.
    pub first_producer_id: Option<i64>,
}

/// A topic that is closed to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedTopic {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: TopicId,
    /// Leader (-1 for none) and leader epoch of each partition.
    pub leaders: Vec<(i32, i32)>,
    /// Why it is closed.
    pub state: Closure,
}

/// Why a topic is closed. The metadata log stores this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closure {
    /// The run that it obeys.
    pub run: Run,
    /// What happens to it.
    pub purpose: Purpose,
    /// See [`Begin::source`].
    pub source: String,
    /// What the command has to remember in order to resume. Empty at first.
    pub note: String,
}

/// What happens to a closed topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// It is filled from outside the cluster.
    Import {
        /// See [`Producers`].
        retires_producers: bool,
    },
    /// It is copied to this successor, and takes no batches.
    ShrinkTo(TopicId),
    /// It is filled from this topic.
    ShrinkFrom(TopicId),
    /// Its cluster is becoming a standby. It takes only the markers of that cluster's transactions, until `Begin` makes it an import.
    Handover,
}

/// Why nothing was done. Whether it may be tried again follows from the code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The kind.
    pub code: ErrorCode,
    /// The cause, in words.
    pub message: String,
}

/// An ImportControl response.
pub type ControlResponse = Result<Imports, Refusal>;

/// An ImportAppend request, to the leader of its partitions. It is answered when all in-sync replicas have flushed the whole log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// The run that has the topics.
    pub run: Run,
    /// Longest wait.
    pub timeout_ms: i32,
    /// At most one for each partition.
    pub parts: Vec<Part>,
}

/// What is appended to one partition. After an error some of the batches may be in the log: ask for its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The partition.
    pub partition: TopicPartition,
    /// If the log ends elsewhere, nothing is done and [`LogState::is_applied`] is false. `None` only asks for the state.
    pub expected_end: Option<i64>,
    /// Whole batches of any size, markers and empty ones included, with any gaps before and between them. A leader epoch that is not
    /// below the partition's gives UNKNOWN_LEADER_EPOCH, and a producer id that this cluster has reserved INVALID_PRODUCER_ID_MAPPING.
    #[serde(skip)]
    pub batches: Bytes,
    /// If the log then ends below this offset, an empty batch takes it there: for a gap at the end, and for an empty log that starts late.
    pub fill_to: i64,
    /// The log start then rises to this offset, but not beyond the log end. It may lie inside a batch.
    pub log_start: i64,
    /// When the batches came to their first cluster.
    #[serde(skip)]
    pub arrival: Arrival,
}

/// The time from which a topic without a `retention.ms` of its own counts the age of late records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrival {
    /// They are new, or nobody knows.
    #[default]
    Now,
    /// The source has had them since this time at the latest, and keeps them by the same rule.
    By(i64),
    /// The same, or without a time they were punctual. Those that have expired by their timestamps count as new, so that they stay.
    UnlessExpired(Option<i64>),
}

impl Arrival {
    /// The time for a batch with this largest timestamp. `before_ms` is that of the batch before it.
    pub fn of_batch(self, newest_ms: i64, before_ms: Option<i64>, retention_ms: i64, now_ms: i64) -> Option<i64> {
        match self {
            Arrival::Now => None,
            // A segment has one time, and a shrink puts older records behind newer ones.
            Arrival::By(ms) => before_ms.max(Some(ms)),
            Arrival::UnlessExpired(_) if newest_ms < 0 || (0..now_ms.saturating_sub(newest_ms)).contains(&retention_ms) => None,
            Arrival::UnlessExpired(ms) => ms.or(Some(newest_ms)),
        }
    }
}

/// A partition after its [`Part`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    /// The log ended where the part expected.
    pub is_applied: bool,
    /// The log start offset.
    pub start: i64,
    /// The log end offset, which is also the high watermark.
    pub end: i64,
    /// Below `end` while a transaction is open.
    pub last_stable: i64,
    /// Leader epoch of the last batch, -1 for none.
    pub last_epoch: i32,
}

/// An ImportAppend response, in the order of the parts. An earlier release adds a refusal for the checksum.
pub type AppendResponse = Result<Vec<Result<LogState, Refusal>>, Refusal>;

/// A body that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid import message: {0}")]
pub struct Malformed(String);

impl Refusal {
    /// A refusal with this cause.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Refusal {
        Refusal::new(code, "")
    }
}

impl Control {
    /// Reads a request body. Returns the bytes that follow the request too.
    pub fn decode(mut body: Bytes) -> Result<(Control, Bytes), Malformed> {
        let head = &body[..body.len().min(REQUEST_BYTES_MAX)];
        let (control, rest) = postcard::take_from_bytes(head).map_err(|error| match body.len() > REQUEST_BYTES_MAX {
            true => Malformed(format!("{} bytes are more than the limit of {REQUEST_BYTES_MAX}", body.len())),
            false => Malformed(error.to_string()),
        })?;
        body.advance(head.len() - rest.len());
        Ok((control, body))
    }
}

impl Append {
    /// The request body with its checksum, in pieces.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut sealed = self.clone();
        sealed.parts.extend(self.arrivals().map(|batches| Part { partition: ARRIVALS, batches, ..Part::default() }));
        sealed.parts.push(Part { partition: SEAL, batches: Bytes::copy_from_slice(&self.checksum()), ..Part::default() });
        sealed.pieces()
    }

    fn arrivals(&self) -> Option<Bytes> {
        let all = || self.parts.iter().map(|part| part.arrival);
        all().any(|arrival| arrival != Arrival::Now).then(|| encode(&Vec::from_iter(all())))
    }

    fn pieces(&self) -> Vec<Bytes> {
        let sizes: Vec<usize> = self.parts.iter().map(|part| part.batches.len()).collect();
        std::iter::once(encode(&(self, sizes))).chain(self.parts.iter().map(|part| part.batches.clone())).collect()
    }

    /// Covers all that the checksums of the batches leave out.
    fn checksum(&self) -> [u8; 4] {
        let places = Vec::from_iter(self.parts.iter().map(|part| (part.batches.len(), PlaceSum::of(&part.batches))));
        crc32c(&[encode(&(self, places)), self.arrivals().unwrap_or_default()].concat()).to_be_bytes()
    }

    /// Reads a request body, and compares it with its checksum. Earlier releases send none. The batches share its memory.
    pub fn decode(mut body: Bytes) -> Result<Append, Malformed> {
        let head = &body[..body.len().min(REQUEST_BYTES_MAX)];
        let ((mut append, sizes), rest) =
            postcard::take_from_bytes::<(Append, Vec<usize>)>(head).map_err(|error| Malformed(error.to_string()))?;
        body.advance(head.len() - rest.len());
        if sizes.len() != append.parts.len() || sizes.iter().try_fold(body.len(), |left, size| left.checked_sub(*size)) != Some(0) {
            return Err(Malformed(format!("the sizes of the parts do not add up to the {} bytes of batches", body.len())));
        }
        append.parts.iter_mut().zip(sizes).for_each(|(part, size)| part.batches = body.split_to(size));
        // It is known by its size, which no batch has: a changed bit can shift the other fields, but the sizes have added up.
        let seal = append.parts.pop_if(|last| last.batches.len() == size_of::<u32>());
        if let Some(arrivals) = append.parts.pop_if(|last| last.partition == ARRIVALS) {
            append.parts.iter_mut().zip(decode::<Vec<Arrival>>(&arrivals.batches)?).for_each(|(part, arrival)| part.arrival = arrival);
        }
        if seal.is_some_and(|seal| *seal.batches != append.checksum()) {
            return Err(Malformed("it does not match its checksum".to_owned()));
        }
        Ok(append)
    }
}

/// The body of a [`Control`] or of a response.
pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_stdvec(message).expect("messages are plain data and a vector grows").into()
}

/// Reads the body of a response.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Malformed> {
    postcard::from_bytes(body).map_err(|error| Malformed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_survives_its_encoding_and_no_cut_of_it_is_read() {
        let part = |batches: &'static [u8]| Part { expected_end: Some(7), batches: Bytes::from_static(batches), ..Part::default() };
        let append =
            Append { run: 3, timeout_ms: 500, parts: vec![part(b"first"), part(b""), Part { arrival: Arrival::By(9), ..part(b"third") }] };
        let body = Bytes::from(append.encode().concat());
        assert_eq!(Append::decode(body.clone()), Ok(append));
        assert!((0..body.len()).all(|cut| Append::decode(body.slice(..cut)).is_err()));
    }

    #[test]
    fn a_copy_keeps_its_arrival_and_no_guess_lets_an_expired_record_go() {
        for (arrival, newest_ms, before_ms, retention_ms, expected) in [
            (Arrival::Now, 950, None, 100, None),
            (Arrival::By(960), 5, Some(940), 100, Some(960)),
            (Arrival::By(910), 905, Some(990), 100, Some(990)),
            (Arrival::UnlessExpired(None), 950, Some(1_000), 100, Some(950)),
            (Arrival::UnlessExpired(Some(990)), 910, None, 100, Some(990)),
            (Arrival::UnlessExpired(None), 5, None, -1, Some(5)),
            (Arrival::UnlessExpired(Some(7)), 5, None, 100, None),
            (Arrival::UnlessExpired(None), -1, None, -1, None),
        ] {
            assert_eq!(arrival.of_batch(newest_ms, before_ms, retention_ms, 1_000), expected, "{arrival:?} {newest_ms}");
        }
    }

    #[test]
    fn no_changed_bit_moves_a_batch_and_earlier_releases_are_understood() {
        let mut builder = crate::record::BatchBuilder::new().base_offset(4);
        builder.push(0, None, Some(b"value"), &[]);
        let batches = builder.build().unwrap();
        let part = Part { expected_end: Some(4), fill_to: 5, log_start: 2, batches: batches.clone(), ..Part::default() };
        let append = Append { run: 3, timeout_ms: 500, parts: vec![part] };
        assert_eq!(Append::decode(append.pieces().concat().into()).as_ref(), Ok(&append));
        let body = append.encode().concat();
        // From its magic on, a batch is checked when it is appended.
        let batch_at = body.len() - size_of::<u32>() - batches.len();
        for bit in (0..(batch_at + 16) * 8).chain((batch_at + batches.len()) * 8..body.len() * 8) {
            let mut changed = body.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            // The other fields of the last part mean nothing.
            if let Ok(read) = Append::decode(changed.into()) {
                assert_eq!(read, append, "bit {bit}");
            }
        }
    }
}
