//! `Report`: the figures of a self-test, their outliers, and what each durability class can reach with them. Pure.
//!
//! A part is compared with the best of its kind, and not with the median: of three nodes, one slow port has most of the links.

use std::collections::BTreeSet;

use coreline_text::figures::show_bytes;
use serde::Serialize;

use super::{DiskRow, LinkRow, TestedNode};
use crate::latency::show_us;

/// An outlier is this many times worse than the best of its kind.
const OUTLIER: u64 = 4;
/// Smaller differences between flushes, and between round trips, come from idle cores and busy shards.
const FLUSH_NOISE_US: u64 = 1_000;
const ROUND_TRIP_NOISE_US: u64 = 2_000;
/// Clocks with a time service agree to within this.
const CLOCK_NOISE_MS: u64 = 250;
/// The replicas that the estimates assume.
const REPLICAS: usize = 3;

/// A whole test.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The nodes that took part.
    pub nodes: Vec<TestedNode>,
    /// Their disks.
    pub disks: Vec<DiskRow>,
    /// Their links, each in both directions.
    pub links: Vec<LinkRow>,
    /// What is broken or stands out.
    pub problems: Vec<String>,
    /// What could not be measured.
    pub unknown: Vec<String>,
    /// Empty without the figures for it.
    pub classes: Vec<ClassRow>,
}

/// The best that a durability class can reach, given the slowest disk and the slowest link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClassRow {
    /// A value of `durability.class`.
    pub class: &'static str,
    /// What disk and links add to a request with acks=1.
    pub acks_1_us: u64,
    /// The same with acks=all.
    pub acks_all_us: u64,
    /// From all producers together, in large batches.
    pub bytes_per_s: u64,
    /// The same in small batches, which are written twice.
    pub small_batches_bytes_per_s: u64,
}

/// Bytes per second for people.
pub fn show_rate(bytes_per_s: u64) -> String {
    format!("{}/s", show_bytes(i64::try_from(bytes_per_s).unwrap_or(i64::MAX)))
}

impl Report {
    /// Why a disk stands out, if it does.
    pub fn fault_of_disk(&self, disk: &DiskRow) -> Option<String> {
        let peers = || self.working_disks().map(|other| other.figures).filter(|_| self.holds_partitions(disk.node));
        let (flush_us, rate) = (peers().map(|other| other.flush_us).min()?, peers().map(|other| other.bytes_per_s).max()?);
        let (own, mut how) = (disk.figures, Vec::new());
        if own.flush_us > OUTLIER * flush_us && own.flush_us > flush_us + FLUSH_NOISE_US {
            how.push(format!("a flush takes {}, against {} on the best", show_us(own.flush_us), show_us(flush_us)));
        }
        if OUTLIER * own.bytes_per_s < rate {
            how.push(format!("it writes {}, against {} on the best", show_rate(own.bytes_per_s), show_rate(rate)));
        }
        (!how.is_empty()).then(|| format!("the disk {} of node {} is slow: {}", disk.path, disk.node, how.join("; ")))
    }

    /// The same for a link.
    pub fn fault_of_link(&self, link: &LinkRow) -> Option<String> {
        let LinkRow { from, to, figures: own } = *link;
        let Some(own_rate) = own.bytes_per_s else {
            return Some(format!(
                "full-size packets from node {from} to node {to} vanish, and small ones pass: check the MTU on that path"
            ));
        };
        let peers = self.peers_of(link);
        let round_trip_us = peers.iter().map(|other| other.figures.round_trip_us).min()?;
        let rate = peers.iter().filter_map(|other| other.figures.bytes_per_s).max().unwrap_or(0);
        let mut how = Vec::new();
        if own.round_trip_us > OUTLIER * round_trip_us && own.round_trip_us > round_trip_us + ROUND_TRIP_NOISE_US {
            how.push(format!("its round trip is {}, against {} on the best", show_us(own.round_trip_us), show_us(round_trip_us)));
        }
        if OUTLIER * own_rate < rate {
            how.push(format!("it carries {}, against {} on the best", show_rate(own_rate), show_rate(rate)));
        }
        (!how.is_empty()).then(|| format!("the link from node {from} to node {to} is slow: {}", how.join("; ")))
    }

    /// Adds the outliers and the classes.
    pub fn conclude(&mut self) {
        let disks = self.disks.iter().filter_map(|disk| self.fault_of_disk(disk));
        let links = self.links.iter().filter_map(|link| self.fault_of_link(link));
        let found = Vec::from_iter(disks.chain(links).chain(self.nodes.iter().filter_map(|node| self.fault_of_clock(node.id))));
        self.problems.extend(found);
        self.classes = self.estimate().unwrap_or_default();
    }

    /// The links that should be as good: those between the same racks. If these are all of one pair of nodes, also the others that cross
    /// racks, or that do not.
    fn peers_of(&self, link: &LinkRow) -> Vec<&LinkRow> {
        let ends = |link: &LinkRow| BTreeSet::from([link.from, link.to]);
        let racks = |link: &LinkRow| BTreeSet::from([link.from, link.to].map(|id| self.node(id).and_then(|node| node.rack.as_deref())));
        let judged = || self.working_links().filter(|_| self.holds_partitions(link.from) && self.holds_partitions(link.to));
        match judged().any(|other| racks(other) == racks(link) && ends(other) != ends(link)) {
            true => judged().filter(|other| racks(other) == racks(link)).collect(),
            false => judged().filter(|other| racks(other).len() == racks(link).len()).collect(),
        }
    }

    fn fault_of_clock(&self, id: i32) -> Option<String> {
        let readings = Vec::from_iter(self.links.iter().filter(|link| link.to == id).map(|link| link.figures));
        let off = readings.iter().filter(|read| read.clock_ahead_ms.unsigned_abs() > CLOCK_NOISE_MS + read.round_trip_us / 1_000);
        let off = Vec::from_iter(off.map(|read| read.clock_ahead_ms));
        let ahead_ms = *off.get(off.len() / 2).filter(|_| 2 * off.len() > readings.len())?;
        let (time, way) = (show_us(ahead_ms.unsigned_abs().saturating_mul(1_000)), if ahead_ms > 0 { "ahead of" } else { "behind" });
        Some(format!("the clock of node {id} is {time} {way} the others: check its time service"))
    }

    /// Leader and followers flush at the same time, so a flush counts once. With even load, the slowest node sets the rate of all.
    fn estimate(&self) -> Option<Vec<ClassRow>> {
        let nodes = Vec::from_iter(self.nodes.iter().filter(|node| node.holds_partitions));
        let replicas = REPLICAS.min(nodes.len()) as u64;
        let flush_us = self.working_disks().map(|disk| disk.figures.flush_us).max()?;
        let of_disks = |id: i32| self.disks.iter().filter(|disk| disk.node == id).map(|disk| disk.figures.bytes_per_s).sum::<u64>();
        let by_disks = nodes.iter().map(|node| of_disks(node.id)).filter(|rate| *rate > 0).min()? * nodes.len() as u64 / replicas;
        let (round_trip_us, by_links) = match replicas {
            1 => (0, u64::MAX),
            _ => {
                let rate = self.working_links().filter_map(|link| link.figures.bytes_per_s).min()?;
                (self.working_links().map(|link| link.figures.round_trip_us).max()?, rate * nodes.len() as u64 / (replicas - 1))
            }
        };
        let row = |(class, flush_us)| ClassRow {
            class,
            acks_1_us: flush_us,
            acks_all_us: flush_us + round_trip_us,
            bytes_per_s: by_disks.min(by_links),
            small_batches_bytes_per_s: (by_disks / 2).min(by_links),
        };
        Some([("durable", flush_us), ("replicated", 0), ("memory", 0)].map(row).into())
    }

    fn node(&self, id: i32) -> Option<&TestedNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    fn holds_partitions(&self, id: i32) -> bool {
        self.node(id).is_some_and(|node| node.holds_partitions)
    }

    /// The disks, and the links, that records pass.
    fn working_disks(&self) -> impl Iterator<Item = &DiskRow> {
        self.disks.iter().filter(|disk| self.holds_partitions(disk.node))
    }

    fn working_links(&self) -> impl Iterator<Item = &LinkRow> {
        self.links.iter().filter(|link| self.holds_partitions(link.from) && self.holds_partitions(link.to))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DiskFigures, LinkFigures};
    use super::*;

    /// Nodes from 1 in these racks, which are 30 ms apart. The node in rack `c` is a slow third voter.
    fn sound(racks: &[&str]) -> Report {
        let mut report = Report::default();
        for (id, rack) in (1..).zip(racks) {
            let slowness = if *rack == "c" { 10 } else { 1 };
            report.nodes.push(TestedNode { id, rack: Some((*rack).to_owned()), holds_partitions: *rack != "c" });
            let figures = DiskFigures { flush_us: 100 * slowness * id as u64, flush_p99_us: 0, bytes_per_s: 600_000_000 / slowness };
            report.disks.push(DiskRow { node: id, path: "/data".to_owned(), figures });
            for (to, other) in (1..).zip(racks).filter(|(to, _)| *to != id) {
                let (round_trip_us, rate) = if other == rack { (100, 1_000_000_000) } else { (30_000, 100_000_000) };
                let figures = LinkFigures { round_trip_us, bytes_per_s: Some(rate / slowness), clock_ahead_ms: 3 };
                report.links.push(LinkRow { from: id, to, figures });
            }
        }
        report
    }

    #[test]
    fn sites_and_a_small_voter_are_no_outliers() {
        for racks in [&["a"][..], &["a", "a", "a"], &["a", "b", "d"], &["a", "a", "b"], &["a", "a", "b", "b", "c"]] {
            let mut report = sound(racks);
            report.conclude();
            assert_eq!((&report.problems[..], report.classes.len()), (&[][..], 3), "{racks:?}");
        }
    }

    #[test]
    fn each_fault_is_named_once() {
        let mut report = sound(&["a", "a", "a"]);
        report.disks[1].figures.flush_us = 8_000;
        for LinkRow { from, to, figures } in &mut report.links {
            figures.clock_ahead_ms = 600_000 * (i64::from(*to == 3) - i64::from(*from == 3));
            figures.bytes_per_s = figures.bytes_per_s.map(|rate| if (*from, *to) == (1, 2) { rate / 100 } else { rate });
            figures.bytes_per_s.take_if(|_| (*from, *to) == (3, 1));
        }
        report.conclude();
        let starts = [
            "the disk /data of node 2 is slow: a flush takes 8 ms, against 100 us",
            "the link from node 1 to node 2 is slow: it carries",
            "full-size packets from node 3 to node 1 vanish",
            "the clock of node 3 is 600 s ahead",
        ];
        assert_eq!(report.problems.len(), starts.len(), "{:?}", report.problems);
        report.problems.iter().zip(starts).for_each(|(problem, start)| assert!(problem.starts_with(start), "{problem}"));
    }

    #[test]
    fn only_the_durable_class_waits_for_the_slowest_flush() {
        let mut report = sound(&["a", "a", "b", "b", "c"]);
        report.conclude();
        let figures = Vec::from_iter(report.classes.iter().map(|row| (row.acks_1_us, row.acks_all_us, row.bytes_per_s)));
        assert_eq!(figures, [(400, 30_400, 200_000_000), (0, 30_000, 200_000_000), (0, 30_000, 200_000_000)]);
    }
}
