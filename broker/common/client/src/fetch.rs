//! `Fetcher`: reads partitions from all their leaders in parallel, passes on each record, and tracks the position in each partition.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::world;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::{
    FetchRequest, FetchResponse,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
};

use super::backoff::Backoff;
use super::cluster::Lane;
use super::offsets::{EARLIEST, LATEST, OffsetAt, by_topic};
use super::records::{Fetched, WalkError, Want, aborted_of, walk};
use super::{BATCH_BYTES_MAX, ClientError, Cluster, Partition, millis, named, topic_name};

/// Most bytes of one response, and of one partition in it. A larger batch is returned alone (KIP-74).
pub(super) const ANSWER_BYTES_MAX: i32 = 32 << 20;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// Added to the broker's maximum wait to get the timeout of a fetch.
pub(super) const ANSWER_GRACE: Duration = Duration::from_secs(30);
/// Longest wait at each of several leaders. A poll ends with the last response, so an idle leader delays the records of the others.
pub(super) const SHARED_WAIT_MAX: Duration = Duration::from_millis(100);

/// What to do if a position is not in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfRange {
    /// Continue at the first offset.
    Earliest,
    /// Continue at the end.
    Latest,
    /// Return an error.
    Fail,
}

/// Settings of a fetcher.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Read only committed records.
    pub committed: bool,
    /// Longest wait for new records.
    pub wait: Duration,
    /// What to do at an offset that is not in the log.
    pub out_of_range: OutOfRange,
}

/// The position in each partition.
#[derive(Debug)]
pub struct Fetcher {
    reading: Reading,
    positions: BTreeMap<Partition, i64>,
    scratch: Vec<u8>,
    /// The partition that is first in the next request, so that none starves when responses are full.
    turn: usize,
    /// Set while a leader cannot be read from: the deadline for it to recover.
    outage: Option<Backoff>,
    /// Whether the last poll got records. The next one then waits at none of several leaders.
    is_flowing: bool,
}

/// Why a poll failed.
#[derive(Debug)]
pub enum PollError<E> {
    /// Reading from the cluster failed.
    Client(ClientError),
    /// The receiver of the records failed.
    Each(E),
}

impl<E> PollError<E> {
    pub(super) fn of_walk(error: WalkError<E>, partition: &Partition) -> Self {
        let (offset, why) = match error {
            WalkError::Each(error) => return PollError::Each(error),
            WalkError::TooLarge { offsets } => (offsets.start, format!("the decompressed batch has more than {BATCH_BYTES_MAX} bytes")),
            WalkError::Batch { offset, why } => (offset, format!("the batch is damaged: {why}")),
        };
        PollError::Client(ClientError::Protocol { at: format!("{} at offset {offset}", named(partition)), why })
    }
}

impl<E> From<ClientError> for PollError<E> {
    fn from(error: ClientError) -> Self {
        PollError::Client(error)
    }
}

impl Fetcher {
    /// A fetcher without partitions.
    pub fn new(reading: Reading) -> Fetcher {
        Fetcher { reading, positions: BTreeMap::new(), scratch: Vec::new(), turn: 0, outage: None, is_flowing: false }
    }

    /// Replaces the partitions to read.
    pub fn assign(&mut self, positions: BTreeMap<Partition, i64>) {
        self.positions = positions;
    }

    /// Changes what happens at an offset that is not in the log.
    pub fn set_out_of_range(&mut self, out_of_range: OutOfRange) {
        self.reading.out_of_range = out_of_range;
    }

    /// Stops reading a partition.
    pub fn drop_partition(&mut self, partition: &Partition) {
        self.positions.remove(partition);
    }

    /// The next offset of each partition.
    pub fn positions(&self) -> &BTreeMap<Partition, i64> {
        &self.positions
    }

    /// Sends one fetch to every leader and passes each record to `each`. Returns false once `each` wants no more. Failures of a leader
    /// become an error only after the time limit of an operation.
    pub fn poll<E>(&mut self, cluster: &mut Cluster, mut each: impl FnMut(&Fetched<'_>) -> Result<Want, E>) -> Result<bool, PollError<E>> {
        let partitions: Vec<Partition> = self.positions.keys().cloned().collect();
        if partitions.is_empty() {
            return Ok(true);
        }
        self.turn = (self.turn + 1) % partitions.len();
        let turn = self.turn;
        let patience = world::now() + cluster.timeout();
        let mut backoff = self.outage.take().unwrap_or_else(|| Backoff::until(patience));
        let by_node = cluster.retry_within(&mut backoff, |cluster| cluster.by_leader(&partitions))?;
        let wait = match (by_node.len(), std::mem::take(&mut self.is_flowing)) {
            (1, _) => self.reading.wait,
            (_, true) => Duration::ZERO,
            (_, false) => self.reading.wait.min(SHARED_WAIT_MAX),
        };
        let mut sent = Vec::new();
        let mut lost = None;
        for (node, mut partitions) in by_node {
            let turn = turn % partitions.len();
            partitions.rotate_left(turn);
            match cluster.send::<FetchRequest>(node, Lane::Long, |_| self.request(&partitions, wait)) {
                Ok(one) => sent.push((node, one)),
                Err(error) if error.is_retriable() => lost = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        let mut more = true;
        for (node, one) in sent {
            match cluster.receive::<FetchRequest>(node, Lane::Long, one, wait + ANSWER_GRACE) {
                // Unread records are fetched again from the same position.
                Ok(answer) if more => more = self.take(cluster, answer, &mut lost, &mut each)?,
                Ok(_) => {}
                Err(error) if error.is_retriable() => lost = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(error) = lost.filter(|_| more) {
            cluster.forget_routes();
            if !cluster.pause(&mut backoff)? {
                return Err(error.into());
            }
            self.outage = Some(backoff);
        }
        Ok(more)
    }

    /// It has no fetch session, so every request lists all partitions.
    fn request(&self, partitions: &[Partition], wait: Duration) -> FetchRequest {
        let one = |p: &Partition| {
            let offset = self.positions.get(p).copied().unwrap_or(0);
            FetchPartition::default().with_partition(p.1).with_fetch_offset(offset).with_partition_max_bytes(PARTITION_BYTES_MAX)
        };
        FetchRequest::default()
            .with_max_wait_ms(millis(wait))
            .with_min_bytes(1)
            .with_max_bytes(ANSWER_BYTES_MAX)
            .with_isolation_level(i8::from(self.reading.committed))
            .with_topics(by_topic(partitions, one, |name, all| FetchTopic::default().with_topic(topic_name(name)).with_partitions(all)))
    }

    fn take<E>(
        &mut self,
        cluster: &mut Cluster,
        answer: FetchResponse,
        lost: &mut Option<ClientError>,
        each: &mut impl FnMut(&Fetched<'_>) -> Result<Want, E>,
    ) -> Result<bool, PollError<E>> {
        ClientError::check(answer.error_code, None, || "fetching".into())?;
        let is_outside = |p: &&PartitionData| p.error_code == ErrorCode::OffsetOutOfRange.code();
        let outside =
            answer.responses.iter().flat_map(|t| t.partitions.iter().filter(is_outside).map(|p| (t.topic.to_string(), p.partition_index)));
        let resets = self.resets(cluster, &Vec::from_iter(outside))?;
        for topic in answer.responses {
            for p in topic.partitions {
                let partition = (topic.topic.to_string(), p.partition_index);
                let Some(position) = self.positions.get(&partition).copied() else { continue };
                match ErrorCode::from_code(p.error_code) {
                    ErrorCode::None => {}
                    ErrorCode::OffsetOutOfRange => {
                        let what = || format!("{}: offset {position}", named(&partition));
                        let offset = resets.get(&partition).ok_or_else(|| ClientError::kafka(p.error_code, None, what()))?.offset;
                        self.positions.insert(partition, offset);
                        continue;
                    }
                    code => {
                        let error = ClientError::kafka(code.code(), None, format!("cannot fetch {}", named(&partition)));
                        if !code.is_retriable() {
                            return Err(error.into());
                        }
                        *lost = Some(error);
                        continue;
                    }
                }
                let aborted = aborted_of(&p, self.reading.committed);
                let Some(bytes) = p.records.filter(|bytes| !bytes.is_empty()) else { continue };
                let walked = walk(bytes, &partition.0, partition.1, position, aborted, (&mut self.scratch, BATCH_BYTES_MAX), &mut *each);
                let (next, want) = walked.map_err(|error| PollError::of_walk(error, &partition))?;
                self.is_flowing |= next > position;
                self.positions.insert(partition, next);
                if want == Want::Enough {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Where to go on in partitions whose positions are not in their logs; nowhere if that is an error.
    fn resets(&self, cluster: &mut Cluster, partitions: &[Partition]) -> Result<BTreeMap<Partition, OffsetAt>, ClientError> {
        match self.reading.out_of_range {
            OutOfRange::Earliest => cluster.offsets_at(partitions, EARLIEST, self.reading.committed),
            OutOfRange::Latest => cluster.offsets_at(partitions, LATEST, self.reading.committed),
            OutOfRange::Fail => Ok(BTreeMap::new()),
        }
    }
}
