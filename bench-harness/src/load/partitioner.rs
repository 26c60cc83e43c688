//! The partitions that a producer writes to, and which of them gets the next record.

use std::ops::{Index, IndexMut, Range};

use super::producer::{Producer, Strand};
use super::schedule::Pacer;
use super::shared::Context;
use crate::client::topology::PartitionNumber;
use crate::scenario::{Partitioner, Producers};

/// The strands of a producer by partition: of all topics, or of its own.
#[derive(Debug, Default)]
pub(super) struct Strands {
    /// The partition of the first.
    pub(super) first: PartitionNumber,
    /// The number of the first among the strands of the run.
    pub(super) first_number: u32,
    pub(super) all: Vec<Strand>,
}

impl Strands {
    pub(super) fn partitions(&self) -> Range<PartitionNumber> {
        self.first..self.first + self.all.len() as u32
    }

    /// The number of a partition's strand, as the delivery header has it.
    pub(super) fn number(&self, partition: PartitionNumber) -> u32 {
        self.first_number + (partition - self.first)
    }
}

impl Index<PartitionNumber> for Strands {
    type Output = Strand;

    fn index(&self, partition: PartitionNumber) -> &Strand {
        &self.all[(partition - self.first) as usize]
    }
}

impl IndexMut<PartitionNumber> for Strands {
    fn index_mut(&mut self, partition: PartitionNumber) -> &mut Strand {
        &mut self.all[(partition - self.first) as usize]
    }
}

/// What the sticky partitioner has given to its present partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stuck {
    /// When the first record was due.
    since_ns: u64,
    bytes: u64,
}

/// librdkafka's `sticky.partitioning.linger.ms`, unless twice the linger is more.
const STUCK_NS_MIN: u64 = 10_000_000;

impl Stuck {
    /// Java moves on after `batch.size` bytes (KIP-794), librdkafka after a time. Here the first of the two counts. Neither depends on
    /// when batches are sent, so a slow node attracts no records.
    fn is_over(self, p: &Producers, intended_ns: u64) -> bool {
        let longest_ns = ((2e6 * p.linger_ms) as u64).max(STUCK_NS_MIN);
        self.bytes >= u64::from(p.batch_bytes) || self.bytes > 0 && intended_ns >= self.since_ns + longest_ns
    }
}

/// Where a record goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination {
    pub(super) partition: PartitionNumber,
    /// The number of the key that chose the partition.
    pub(super) key: Option<u32>,
}

impl Producer {
    /// Makes the next partition the present one.
    pub(super) fn next_turn(&mut self, c: &Context<'_>) {
        let partitions = self.strands.partitions();
        loop {
            self.turn = if self.turn + 1 < partitions.end { self.turn + 1 } else { partitions.start };
            // It ends, because every topic has a partition 0.
            if c.topology.exists(self.turn) {
                return;
            }
        }
    }

    /// Counts a record for the sticky partitioner, which also moves on after a full batch.
    pub(super) fn stick(&mut self, intended_ns: u64, bytes: u64, is_full: bool, c: &Context<'_>) {
        let since_ns = if self.stuck.bytes == 0 { intended_ns } else { self.stuck.since_ns };
        self.stuck = Stuck { since_ns, bytes: self.stuck.bytes + bytes };
        if is_full && c.plan.stream.producers.partitioner == Partitioner::Sticky {
            self.next_turn(c);
            self.stuck = Stuck::default();
        }
    }

    pub(super) fn choose(&mut self, intended_ns: u64, c: &Context<'_>) -> Destination {
        let p = &c.plan.stream.producers;
        let each = c.topology.partitions;
        if let Some((batches, point)) = p.batches.as_ref().zip(self.taken.as_ref().and_then(Pacer::destination)) {
            let place = point * f64::from(self.strands.all.len() as u32 / each);
            let topic = self.strands.first / each + place as u32;
            let partitions = c.topology.partitions_of(topic as usize);
            let partition = batches.partition_at(place.fract(), each) % partitions;
            return Destination { partition: topic * each + partition, key: (p.key_bytes > 0).then(|| self.draw_key(partition, c)) };
        }
        match p.partitioner {
            Partitioner::Sticky if c.topology.exists(self.turn) && !self.stuck.is_over(p, intended_ns) => {
                Destination { partition: self.turn, key: None }
            }
            Partitioner::Sticky | Partitioner::RoundRobin => {
                self.next_turn(c);
                self.stuck = Stuck::default();
                Destination { partition: self.turn, key: None }
            }
            Partitioner::Keyed => {
                let key = self.draw_key(0, c);
                // The highest bits choose a skewed key, and the lowest a uniform one.
                let topic = if p.per_topic { self.strands.first / each } else { (self.random >> 16) as u32 % c.plan.stream.topic.count };
                let partition = topic * each + c.plan.keys.partition(key, c.topology.partitions_of(topic as usize));
                Destination { partition, key: Some(key) }
            }
        }
    }

    fn draw_key(&mut self, partition: u32, c: &Context<'_>) -> u32 {
        // xorshift64: the same records in every run.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.keys_drawn += 1;
        c.plan.keys.draw_for(partition, c.plan.stream.producers.key_distribution, self.keys_drawn, self.random)
    }

    /// Whether the node of a lane leads one of its partitions.
    pub(super) fn writes_through(&self, lane: usize, c: &Context<'_>) -> bool {
        self.strands.partitions().any(|partition| c.topology.leader(partition).map(usize::from) == Some(lane))
    }
}
