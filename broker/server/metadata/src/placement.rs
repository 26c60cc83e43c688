//! `Layout`: which shard of a node owns a partition. Pure.
//!
//! A topic's partitions go round robin over the shards. Between nodes with 63 and 64 shards that would pair every shard with every other
//! one, and each pair needs a connection. So a node that differs from its cluster goes round over the *cells* of the others, and gives each
//! of its shards a range of them.
//!
//! The controller chooses the layout when a node registers, and it holds for that run. No file of a partition depends on it.
//! `moved_shards.rs` has the exceptions.

use std::fmt;

use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use crate::{ConfigResource, MetadataImage};

/// The setting of a node whose layout is not round robin over all shards.
pub const LAYOUT_KEY: &str = "broker.shard.layout";
/// From this number of shards on, the metadata shard owns no partitions. That costs at most 3 % of the cores.
pub(crate) const LARGE_NODE_SHARDS: u16 = 32;

/// Index of a shard in this process, from 0. Never written to disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The shard that runs the metadata quorum and the coordinators.
    pub const METADATA: ShardId = ShardId(0);

    /// As an index.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// See the module documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The first shard with partitions, and how many have some.
    first: u16,
    owners: u16,
    cells: u16,
    /// The distance between the cells of consecutive partitions, so that a small topic does not fall into one range.
    stride: u16,
}

impl Layout {
    /// Round robin over all shards, for a node that has no stored layout.
    pub fn round_robin(shards: u16) -> Layout {
        Layout::new(shards, 0, shards)
    }

    /// The layout of a node that need not suit any other.
    pub fn alone(shards: u16) -> Layout {
        let first = u16::from(shards >= LARGE_NODE_SHARDS);
        Layout::new(shards, first, shards - first)
    }

    /// The layout of a node beside `others`, which are in the order of their registrations. If it cannot suit all, the later ones count
    /// first, so that a rolling restart ends with all in agreement.
    pub fn beside(shards: u16, others: &[Layout]) -> Layout {
        let own = Layout::alone(shards);
        if others.iter().all(|other| own.suits(*other)) {
            return own;
        }
        let common = others.iter().try_fold(1, |all, other| u16::try_from(least_multiple(all, other.cells)).ok());
        let adapted = others.iter().map(|other| other.cells).chain(common).map(|cells| Layout::new(shards, own.first, cells));
        let cost = |layout: &Layout| {
            let misfits: Vec<bool> = others.iter().rev().map(|other| !layout.suits(*other)).collect();
            (misfits, others.iter().map(|other| layout.pairs(*other)).sum::<u64>())
        };
        [own].into_iter().chain(adapted).min_by_key(cost).unwrap_or(own)
    }

    fn new(shards: u16, first: u16, cells: u16) -> Layout {
        assert!(first < shards && cells > 0, "a layout of {cells} cells from shard {first} of {shards} on");
        // Near the golden section. Without a common divisor it visits every cell.
        let near = (u32::from(cells) * 382 / 1000) as u16;
        let stride = (near..cells).find(|stride| greatest_divisor(*stride, cells) == 1).unwrap_or(1);
        Layout { first, owners: shards - first, cells, stride }
    }

    /// The number of all shards.
    pub fn shards(self) -> u16 {
        self.first + self.owners
    }

    /// False for the metadata shard of a large node.
    pub fn carries_data(self, shard: ShardId) -> bool {
        shard.0 >= self.first
    }

    /// The owner shard. Other nodes compute it too, so it is part of the protocol between nodes.
    #[inline]
    pub fn owner(self, partition: TopicPartition) -> ShardId {
        let id = u128::from_be_bytes(partition.topic.0);
        // Ids are usually random. Multiplying both halves also distributes similar ids.
        let high = ((id >> 64) as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let turn = ((high ^ (id as u64)).wrapping_mul(0xD6E8_FEB8_6659_FD93) >> 32) + partition.partition.max(0) as u64;
        let cells = u64::from(self.cells);
        if self.is_round_robin() {
            return ShardId(self.first + (turn % cells) as u16);
        }
        // With reversed bits, each round lies in the widest gap that the rounds before have left in the cell.
        let point = ((turn * u64::from(self.stride) % cells) << 32) | u64::from(((turn / cells) as u32).reverse_bits());
        ShardId(self.first + ((point * u64::from(self.owners) / cells) >> 32) as u16)
    }

    /// The value of [`LAYOUT_KEY`] for one run of a node, if it needs one.
    pub fn setting(self, incarnation: [u8; 16]) -> Option<String> {
        (self != Layout::round_robin(self.shards())).then(|| format!("first={},cells={},run={}", self.first, self.cells, run(incarnation)))
    }

    /// An older controller leaves the value of an earlier run in place.
    fn of_setting(text: &str, shards: u16, incarnation: [u8; 16]) -> Option<Layout> {
        let (first, rest) = text.strip_prefix("first=")?.split_once(",cells=")?;
        let (cells, of_run) = rest.split_once(",run=")?;
        let (first, cells) = (first.parse().ok()?, cells.parse().ok()?);
        (of_run.parse() == Ok(run(incarnation)) && first < shards && cells > 0).then(|| Layout::new(shards, first, cells))
    }

    fn is_round_robin(self) -> bool {
        self.cells == self.owners
    }

    /// Round robin spreads a topic best, so it may cost twice the connections of ranges.
    fn suits(self, other: Layout) -> bool {
        self.pairs(other) <= 2 * (u64::from(self.owners) + u64::from(other.owners))
    }

    /// The most pairs of shards of two nodes that share partitions.
    fn pairs(self, other: Layout) -> u64 {
        let (own, others) = (u64::from(self.owners), u64::from(other.owners));
        let bound = match (self.is_round_robin(), other.is_round_robin()) {
            (true, true) => least_multiple(self.cells, other.cells),
            _ if self.cells == other.cells => own + others,
            (true, false) if other.cells.is_multiple_of(self.cells) => u64::from(other.cells) + others,
            (false, true) => other.pairs(self),
            _ => u64::MAX,
        };
        bound.min(own * others)
    }
}

impl From<u16> for Layout {
    fn from(shards: u16) -> Layout {
        Layout::round_robin(shards)
    }
}

impl MetadataImage {
    /// The layout of the last run of a node of a cluster.
    pub fn layout(&self, id: BrokerId) -> Option<Layout> {
        let broker = self.broker(id)?;
        let shards = broker.node.as_ref()?.shards.max(1);
        let stored = self.config(&ConfigResource::broker(id)).and_then(|settings| settings.get(LAYOUT_KEY));
        Some(stored.and_then(|text| Layout::of_setting(text, shards, broker.incarnation)).unwrap_or_else(|| Layout::round_robin(shards)))
    }
}

pub(crate) fn run(incarnation: [u8; 16]) -> u64 {
    u128::from_le_bytes(incarnation) as u64
}

fn greatest_divisor(a: u16, b: u16) -> u16 {
    if b == 0 { a } else { greatest_divisor(b, a % b) }
}

fn least_multiple(a: u16, b: u16) -> u64 {
    u64::from(a / greatest_divisor(a, b)) * u64::from(b)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use coreline_wire::TopicId;

    use super::*;

    fn tp(id: u8, partition: i32) -> TopicPartition {
        let mut bytes = [id; 16];
        bytes[15] = id.wrapping_mul(37);
        TopicPartition { topic: TopicId(bytes), partition }
    }

    fn joined(counts: &[u16]) -> Vec<Layout> {
        let mut nodes = Vec::new();
        counts.iter().for_each(|shards| nodes.push(Layout::beside(*shards, &nodes)));
        nodes
    }

    /// Of replicas, if every node follows every other one.
    fn connections(nodes: &[Layout]) -> usize {
        let between = |a: Layout, b: Layout| {
            let pairs: BTreeSet<_> = (0..6000).map(|p| tp((p / 100) as u8, p)).map(|tp| (a.owner(tp), b.owner(tp))).collect();
            assert!(pairs.len() as u64 <= a.pairs(b), "{a:?} and {b:?} have {} pairs", pairs.len());
            2 * pairs.len()
        };
        (0..nodes.len()).flat_map(|a| (0..a).map(move |b| between(nodes[a], nodes[b]))).sum()
    }

    #[test]
    fn connections_grow_with_the_sum_of_the_shards() {
        for counts in [[15, 16, 17], [17, 15, 16], [64, 63, 48], [1, 31, 29], [16, 24, 17], [128, 7, 96], [2, 64, 32]] {
            let (found, shards) = (connections(&joined(&counts)), usize::from(counts.iter().sum::<u16>()));
            assert!(found <= 7 * shards, "{counts:?}: {found}");
        }
        assert_eq!(connections(&joined(&[15, 16, 17])), 186);
        assert_eq!(joined(&[12, 12, 24, 2]), [12, 12, 24, 2].map(Layout::round_robin));
    }

    #[test]
    fn an_upgraded_cluster_has_few_connections_after_one_restart_of_each_node() {
        for counts in [[15, 16, 17], [17, 16, 15], [16, 17, 15], [64, 64, 64], [64, 63, 62]] {
            let mut nodes = counts.map(Layout::round_robin);
            for shards in counts {
                nodes[0] = Layout::beside(shards, &nodes[1..]);
                nodes.rotate_left(1);
            }
            assert!(connections(&nodes) <= 4 * usize::from(counts.iter().sum::<u16>()), "{nodes:?}");
        }
    }

    #[test]
    fn ranges_spread_small_and_large_topics_and_a_large_node_spares_its_metadata_shard() {
        for (others, shards) in [(16, 15), (16, 17), (64, 8), (7, 64), (64, 64), (48, 32)] {
            let layout = joined(&[others, shards])[1];
            for (each, allowed) in [(1, 0..=3), (100, 94..=106)] {
                let mut counts = vec![0; shards.into()];
                (0..each * i32::from(layout.owners)).for_each(|p| counts[layout.owner(tp(5, p)).index()] += 1);
                let (spared, owners) = counts.split_at(usize::from(shards >= 32));
                assert!(spared.iter().all(|n| *n == 0) && owners.iter().all(|n| allowed.contains(n)), "{layout:?}: {counts:?}");
            }
        }
    }

    #[test]
    fn a_setting_holds_for_one_run() {
        let layout = joined(&[17, 64])[1];
        let text = layout.setting([1; 16]).unwrap();
        assert_eq!([1, 2].map(|run| Layout::of_setting(&text, 64, [run; 16])), [Some(layout), None]);
        assert_eq!((Layout::of_setting("first=0,cells=0,run=0", 4, [0; 16]), Layout::alone(31).setting([1; 16])), (None, None));
    }

    #[test]
    fn one_shard_owns_everything() {
        for p in 0..100 {
            assert_eq!(Layout::alone(1).owner(tp(7, p)), ShardId(0));
        }
    }

    #[test]
    fn partitions_of_a_topic_spread_evenly() {
        for shards in 2..=16u16 {
            let mut counts = vec![0; usize::from(shards)];
            for p in 0..i32::from(shards) * 4 {
                counts[usize::from(Layout::alone(shards).owner(tp(9, p)).0)] += 1;
            }
            assert!(counts.iter().all(|&c| c == 4), "{shards} shards: {counts:?}");
        }
    }

    #[test]
    fn single_partition_topics_spread() {
        let mut counts = [0; 4];
        for id in 0..=255 {
            counts[usize::from(Layout::alone(4).owner(tp(id, 0)).0)] += 1;
        }
        assert!(counts.iter().all(|&c| c > 30), "{counts:?}");
    }
}
