//! `TierStatus`: the store, and the bytes, offsets and troubles of tiered topics, from the reports of the nodes. Pure.

use std::collections::BTreeSet;

use coreline_health::latency::Missing;
use coreline_tier::entry::Entry;
use coreline_tier::report::{LedPartition, Report};
use serde::Serialize;

use super::reports::Reports;

/// The trouble of a partition whose leader has given no report.
const UNTOLD: &str = "cannot tell: no leader answers";

/// Tiered storage in a whole cluster.
#[derive(Debug, Serialize)]
pub struct TierStatus {
    /// `remote.log.storage.url`; `None` if no node that answers has one.
    pub store: Option<String>,
    /// The nodes that have answered.
    pub nodes: Vec<TierNode>,
    /// The others.
    pub missing: Vec<Missing>,
    /// The tiered topics that the user may describe, by name.
    pub topics: Vec<TierTopic>,
    /// There are others.
    pub hides_topics: bool,
    /// Tiers of deleted topics whose objects are still to be removed.
    pub dropped: usize,
}

/// How a node stands with its store.
#[derive(Debug, Serialize)]
pub struct TierNode {
    /// Its id.
    pub node: i32,
    /// Its store.
    pub store: Option<String>,
    /// Why it cannot use the store, or must only read it.
    pub outage: Option<String>,
    /// Whether it removes expired objects.
    pub may_remove: bool,
}

/// A tiered topic. A sum is `None` if one of its parts is.
#[derive(Debug, Serialize)]
pub struct TierTopic {
    /// Its name.
    pub name: String,
    /// The name of its folder in the store.
    pub tier: String,
    /// Bytes in the tier.
    pub tier_bytes: u64,
    /// Bytes on the leaders' disks.
    pub local_bytes: Option<u64>,
    /// About so many of them are not uploaded.
    pub pending_bytes: Option<u64>,
    /// The first trouble of its partitions.
    pub trouble: Option<String>,
    /// Its partitions.
    pub partitions: Vec<TierPartition>,
}

/// A partition of such a topic. What only its leader knows is `None` if that has not answered.
#[derive(Debug, Serialize)]
pub struct TierPartition {
    /// Its topic.
    #[serde(skip)]
    pub topic: String,
    /// Its number.
    pub partition: i32,
    /// The node that has reported on it.
    pub leader: Option<i32>,
    /// The first offset in either tier.
    pub log_start: i64,
    /// The first offset on the leader's disk.
    pub local_start: Option<i64>,
    /// The offset after the last uploaded record.
    pub tier_end: i64,
    /// The high watermark.
    pub end: Option<i64>,
    /// Bytes in the tier.
    pub tier_bytes: u64,
    /// Bytes on the leader's disk.
    pub local_bytes: Option<u64>,
    /// About so many of them are not uploaded.
    pub pending_bytes: Option<u64>,
    /// What is wrong, or that this cannot be told.
    pub trouble: Option<String>,
}

impl TierStatus {
    /// What these reports say together.
    pub fn of(reports: &Reports) -> TierStatus {
        let led = reports.led();
        let topics = reports.topics().into_values().filter(|topic| !topic.is_deleted).map(|topic| {
            let row = |(index, entry)| TierPartition::of(&topic.name, index, entry, led.get(&(topic.name.clone(), index)).copied());
            let partitions = Vec::from_iter((0..).zip(&topic.entries).map(row));
            TierTopic::of(topic.name, topic.tier.to_string(), partitions)
        });
        let node = |report: &Report| TierNode {
            node: report.node,
            store: report.url.clone(),
            outage: report.outage.clone(),
            may_remove: report.may_remove,
        };
        TierStatus {
            store: reports.with_store().and_then(|report| report.url.clone()),
            nodes: reports.given.iter().map(node).collect(),
            missing: reports.missing.clone(),
            topics: topics.collect(),
            hides_topics: reports.given.iter().any(|report| report.hides_topics),
            dropped: reports.given.iter().flat_map(|report| &report.dropped).collect::<BTreeSet<_>>().len(),
        }
    }

    /// A sentence for each node that is out of order, or has not answered.
    pub fn warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        for TierNode { node, store, outage, .. } in &self.nodes {
            if *store != self.store {
                all.push(
                    store
                        .as_ref()
                        .map_or(format!("node {node} has no remote storage"), |own| format!("node {node} has other remote storage: {own}")),
                );
            }
            all.extend(outage.as_ref().map(|why| format!("outage on node {node}: {why}")));
        }
        all.extend(self.missing.iter().map(|Missing { node, why }| format!("cannot tell for node {node}: {why}")));
        all
    }
}

impl TierTopic {
    fn of(name: String, tier: String, partitions: Vec<TierPartition>) -> TierTopic {
        let mut troubled = partitions.iter().filter_map(|row| Some((row.partition, row.trouble.as_ref()?)));
        let trouble = troubled.next().map(|(partition, why)| match troubled.count() {
            0 => format!("partition {partition}: {why}"),
            more => format!("partition {partition} and {more} more: {why}"),
        });
        TierTopic {
            name,
            tier,
            tier_bytes: partitions.iter().map(|row| row.tier_bytes).sum(),
            local_bytes: partitions.iter().map(|row| row.local_bytes).sum(),
            pending_bytes: partitions.iter().map(|row| row.pending_bytes).sum(),
            trouble,
            partitions,
        }
    }
}

impl TierPartition {
    fn of(topic: &str, partition: i32, entry: &Entry, led: Option<(&Report, &LedPartition)>) -> TierPartition {
        let (report, row) = led.unzip();
        let trouble = match led {
            Some((report, row)) => {
                row.trouble.clone().or_else(|| report.outage.as_ref().map(|_| format!("outage on node {}", report.node)))
            }
            None => Some(UNTOLD.to_owned()),
        };
        TierPartition {
            topic: topic.to_owned(),
            partition,
            leader: report.map(|report| report.node),
            log_start: row.map_or(entry.log_start.get(), |row| row.log_start),
            local_start: row.map(|row| row.local_start),
            tier_end: row.map_or(entry.end.get(), |row| row.tier_end),
            end: row.map(|row| row.high_watermark),
            tier_bytes: row.map_or(entry.bytes(), |row| row.tier_bytes),
            local_bytes: row.map(|row| row.local_bytes),
            pending_bytes: row.map(|row| row.pending_bytes),
            trouble,
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_tier::report::TieredTopic;
    use coreline_wire::ids::Offset;

    use super::*;

    #[test]
    fn a_partition_without_a_report_has_the_newest_entry_and_no_verdict() {
        let report = |node, end: i64, led| {
            let entry = Entry { log_start: Offset::new(end), end: Offset::new(end), ..Entry::default() };
            let topics = vec![TieredTopic { name: "t".into(), entries: vec![entry; 2], ..TieredTopic::default() }];
            Report { node, url: Some("/store".into()), topics, led, ..Report::default() }
        };
        let row = |high_watermark| LedPartition { topic: "t".into(), high_watermark, local_bytes: 9, ..LedPartition::default() };
        let given = vec![report(1, 5, vec![row(20)]), report(2, 7, vec![row(10)])];
        let status = TierStatus::of(&Reports { given, missing: vec![Missing { node: 3, why: "it is down".into() }] });
        let [led, untold] = &status.topics[0].partitions[..] else { panic!("{status:?}") };
        assert_eq!((led.leader, led.local_bytes, &led.trouble), (Some(1), Some(9), &None));
        assert_eq!((untold.leader, untold.tier_end, untold.local_start), (None, 7, None));
        assert_eq!(status.topics[0].local_bytes, None);
        assert_eq!(status.topics[0].trouble.as_deref(), Some("partition 1: cannot tell: no leader answers"));
        assert_eq!(status.warnings(), ["cannot tell for node 3: it is down"]);
    }
}
