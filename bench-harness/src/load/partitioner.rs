//! The partitions that a producer writes to, and which of them gets the next record.

use std::ops::{Index, IndexMut, Range};

use super::producer::{Producer, Stream};
use super::shared::Context;
use crate::client::topology::PartitionNumber;
use crate::scenario::Partitioner;

/// The streams of a producer by partition: of all topics, or of its own.
#[derive(Debug)]
pub(super) struct Streams {
    /// The partition of the first.
    pub(super) first: PartitionNumber,
    /// The number of the first among the streams of the run.
    pub(super) first_number: u32,
    pub(super) all: Vec<Stream>,
}

impl Streams {
    pub(super) fn partitions(&self) -> Range<PartitionNumber> {
        self.first..self.first + self.all.len() as u32
    }

    /// The number of a partition's stream, as the delivery header has it.
    pub(super) fn number(&self, partition: PartitionNumber) -> u32 {
        self.first_number + (partition - self.first)
    }
}

impl Index<PartitionNumber> for Streams {
    type Output = Stream;

    fn index(&self, partition: PartitionNumber) -> &Stream {
        &self.all[(partition - self.first) as usize]
    }
}

impl IndexMut<PartitionNumber> for Streams {
    fn index_mut(&mut self, partition: PartitionNumber) -> &mut Stream {
        &mut self.all[(partition - self.first) as usize]
    }
}

/// Where a record goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) partition: PartitionNumber,
    /// The number of the key that chose the partition.
    pub(super) key: Option<u32>,
}

impl Producer {
    /// Makes the next partition the present one.
    pub(super) fn next_turn(&mut self, c: &Context<'_>) {
        let partitions = self.streams.partitions();
        loop {
            self.turn = if self.turn + 1 < partitions.end { self.turn + 1 } else { partitions.start };
            // It ends, because every topic has a partition 0.
            if c.topology.exists(self.turn) {
                return;
            }
        }
    }

    /// A batch is closed: the sticky partitioner moves on.
    pub(super) fn turn_sticky(&mut self, c: &Context<'_>) {
        if c.plan.scenario.producers.partitioner == Partitioner::Sticky {
            self.next_turn(c);
        }
    }

    pub(super) fn choose(&mut self, c: &Context<'_>) -> Place {
        let p = &c.plan.scenario.producers;
        match p.partitioner {
            Partitioner::Sticky if c.topology.exists(self.turn) => Place { partition: self.turn, key: None },
            Partitioner::Sticky | Partitioner::RoundRobin => {
                self.next_turn(c);
                Place { partition: self.turn, key: None }
            }
            Partitioner::Keyed => {
                // xorshift64: the same records in every run.
                self.random ^= self.random << 13;
                self.random ^= self.random >> 7;
                self.random ^= self.random << 17;
                self.keys_drawn += 1;
                let key = c.plan.keys.draw(p.key_distribution, self.keys_drawn, self.random);
                let each = c.topology.partitions;
                // The highest bits choose a skewed key, and the lowest a uniform one.
                let topic = if p.per_topic { self.streams.first / each } else { (self.random >> 16) as u32 % c.plan.scenario.topic.count };
                let partition = topic * each + c.plan.keys.partition(key, c.topology.partitions_of(topic as usize));
                Place { partition, key: Some(key) }
            }
        }
    }

    /// Whether the node of a lane leads one of its partitions.
    pub(super) fn writes_through(&self, lane: usize, c: &Context<'_>) -> bool {
        self.streams.partitions().any(|partition| c.topology.leader(partition).map(usize::from) == Some(lane))
    }
}
