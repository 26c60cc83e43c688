//! `Reports`: what every node says about tiered storage, and the newest of what they say.

use std::collections::BTreeMap;

use coreline_health::latency::Missing;
use coreline_tier::report::{LedPartition, Question, Report, TAG, TieredTopic};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::client::{ClientError, Cluster, Partition, To};
use crate::cluster::own_field;
use crate::failure::Failure;

/// The answer of a broker that ignores the question.
pub const NO_TIERING: &str = "the broker does not report tiered storage; only Coreline does, and an older release needs an upgrade";

/// The answers of the nodes, each from a slightly different moment.
#[derive(Debug, Default)]
pub struct Reports {
    /// By node.
    pub given: Vec<Report>,
    /// The nodes that gave no report.
    pub missing: Vec<Missing>,
}

impl Reports {
    /// Fails only if the node that is asked first does.
    pub fn gather(cluster: &mut Cluster) -> Result<Reports, Failure> {
        let first = cluster.retry(|cluster| match cluster.supports::<DescribeClusterRequest>(&To::Any)? {
            true => ask(cluster, &To::Any, &Question::Status).map(Some),
            false => Ok(None),
        })?;
        let Some((described, Some(first))) = first else { return Err(Failure::Failed(NO_TIERING.into())) };
        let asked = first.node;
        let mut all = Reports { given: vec![first], missing: Vec::new() };
        for broker in described.brokers.iter().filter(|broker| *broker.broker_id != asked) {
            let node = *broker.broker_id;
            let answer = if broker.is_fenced { Err("it is down or starting".to_owned()) } else { report_of(cluster, node) };
            match answer {
                Ok(report) => all.given.push(report),
                Err(why) => all.missing.push(Missing { node, why }),
            }
        }
        all.given.sort_by_key(|report| report.node);
        all.missing.sort_by_key(|missing| missing.node);
        Ok(all)
    }

    /// The report of the first node that has a store.
    pub fn with_store(&self) -> Option<&Report> {
        self.given.iter().find(|report| report.url.is_some())
    }

    /// The tiered topics by name, each partition with the newest entry that a node has. Neither end of an entry ever goes back.
    pub fn topics(&self) -> BTreeMap<String, TieredTopic> {
        let mut all: BTreeMap<String, TieredTopic> = BTreeMap::new();
        let is_dropped = |topic: &TieredTopic| self.given.iter().any(|report| report.dropped.contains(&topic.tier));
        for topic in self.given.iter().flat_map(|report| &report.topics).filter(|topic| !is_dropped(topic)) {
            let known = all.entry(topic.name.clone()).or_insert_with(|| topic.clone());
            if known.tier != topic.tier {
                continue;
            }
            for (index, entry) in topic.entries.iter().enumerate() {
                match known.entries.get_mut(index) {
                    Some(older) if (older.end, older.log_start) < (entry.end, entry.log_start) => older.clone_from(entry),
                    Some(_) => {}
                    None => known.entries.push(entry.clone()),
                }
            }
        }
        all
    }

    /// Each partition whose leader has answered, with that node's report. Of two that claim to lead, the one that is further counts.
    pub fn led(&self) -> BTreeMap<Partition, (&Report, &LedPartition)> {
        let mut rows = Vec::from_iter(self.given.iter().flat_map(|report| report.led.iter().map(move |row| (report, row))));
        rows.sort_by_key(|(_, row)| (row.tier_end, row.high_watermark));
        let mut all = BTreeMap::new();
        for (report, row) in rows {
            all.insert((row.topic.clone(), row.partition), (report, row));
        }
        all
    }
}

/// The bytes of tiered partitions in both tiers, as far as the cluster tells them. They serve estimates, so an error gives none.
pub fn whole_sizes(cluster: &mut Cluster) -> BTreeMap<Partition, u64> {
    let reports = Reports::gather(cluster).unwrap_or_default();
    reports.led().into_iter().map(|(partition, (_, row))| (partition, row.local_bytes.max(row.tier_bytes + row.pending_bytes))).collect()
}

/// Asks once. The report is `None` if the broker does not know the question.
pub fn ask(cluster: &mut Cluster, to: &To, question: &Question) -> Result<(DescribeClusterResponse, Option<Report>), ClientError> {
    let question = serde_json::to_vec(question).expect("it has only texts and numbers");
    own_field::with_nodes(cluster, to, TAG, &question, "tiered storage")
}

fn report_of(cluster: &mut Cluster, node: i32) -> Result<Report, String> {
    match cluster.briefly(|cluster| ask(cluster, &To::Node(node), &Question::Status)) {
        Ok((_, Some(other))) if other.node != node => Err(format!("node {} answers at its address", other.node)),
        Ok((_, report)) => report.ok_or_else(|| "it runs an older release".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
