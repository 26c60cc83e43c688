//! `coreline topic list` and `describe`.

use std::collections::BTreeMap;

pub(crate) use coreline_text::figures::count;
use serde::Serialize;

use crate::client::metadata::{Topic, Topics};
use crate::client::{ClientError, Partition};
use crate::coding::kafka_id;
use crate::config::rows::{self, ConfigRow};
use crate::failure::Failure;
use crate::out::Row;
use crate::pattern::Pattern;
use crate::range::{Bounds, reachable_bounds};
use crate::remote::Session;

#[derive(Serialize)]
struct TopicRow {
    name: String,
    partitions: usize,
    replicas: usize,
    internal: bool,
}

impl Row for TopicRow {
    const HEAD: &'static [&'static str] = &["NAME", "PARTITIONS", "REPLICAS"];
    fn cells(&self) -> Vec<String> {
        cells![self.name, self.partitions, self.replicas]
    }
}

/// The row of a partition.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PartitionRow {
    pub(crate) partition: i32,
    /// Null if there is no leader.
    pub(crate) leader: Option<i32>,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    pub(crate) offline: Vec<i32>,
    /// First offset; null if the partition has no leader.
    pub(crate) start: Option<i64>,
    /// End offset: consumers can read the records before it.
    pub(crate) end: Option<i64>,
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN-SYNC", "START", "END"];
    fn cells(&self) -> Vec<String> {
        cells![self.partition, self.leader, self.leader_epoch, self.replicas, self.in_sync, self.start, self.end]
    }
}

#[derive(Serialize)]
struct TopicDetail {
    name: String,
    id: Option<String>,
    internal: bool,
    partitions: Vec<PartitionRow>,
    configs: Vec<ConfigRow>,
}

/// The rows of a topic's partitions.
pub(crate) fn partition_rows(topic: &Topic, bounds: &BTreeMap<Partition, Bounds>) -> Vec<PartitionRow> {
    let row = |p: &crate::client::metadata::TopicPartition| {
        let known = bounds.get(&(topic.name.clone(), p.index));
        PartitionRow {
            partition: p.index,
            leader: Some(p.leader).filter(|l| *l >= 0),
            leader_epoch: Some(p.leader_epoch).filter(|e| *e >= 0),
            replicas: p.replicas.clone(),
            in_sync: p.in_sync.clone(),
            offline: p.offline.clone(),
            start: known.map(|b| b.start),
            end: known.map(|b| b.end),
        }
    };
    topic.partitions.iter().map(row).collect()
}

/// Lists topics.
pub(crate) fn list(session: &mut Session, internal: bool, patterns: &[Pattern]) -> Result<(), Failure> {
    let metadata = session.cluster.metadata(Topics::All)?;
    let wanted = |topic: &&Topic| {
        let named = patterns.is_empty() || patterns.iter().any(|p| p.fits(&topic.name));
        named && (internal || !topic.internal || patterns.iter().any(|p| p.fits_own(&topic.name)))
    };
    let row = |t: &Topic| TopicRow {
        name: t.name.clone(),
        partitions: t.partitions.len(),
        replicas: t.partitions.iter().map(|p| p.replicas.len()).max().unwrap_or(0),
        internal: t.internal,
    };
    let rows: Vec<TopicRow> = metadata.topics.iter().filter(wanted).map(row).collect();
    session.out.rows(&rows)
}

/// The topics that the patterns match, sorted by name. An unknown name and a pattern without a match are errors.
fn meant(session: &mut Session, patterns: &[Pattern]) -> Result<Vec<Topic>, Failure> {
    let names: Vec<String> = patterns.iter().map(|p| p.text().to_string()).collect();
    let open = patterns.iter().any(Pattern::is_open);
    let mut topics = session.cluster.metadata(if open { Topics::All } else { Topics::Named(&names) })?.topics;
    topics.retain(|t| t.error.is_ok() && patterns.iter().any(|p| if t.internal { p.fits_own(&t.name) } else { p.fits(&t.name) }));
    match patterns.iter().find(|p| !topics.iter().any(|t| p.fits(&t.name))) {
        Some(pattern) => Err(no_topic_fits(pattern)),
        None => Ok(topics),
    }
}

/// Prints topics with their partitions.
pub(crate) fn describe(session: &mut Session, all_configs: bool, patterns: &[Pattern]) -> Result<(), Failure> {
    let topics = meant(session, patterns)?;
    let led = |t: &Topic| t.partitions.iter().filter(|p| p.leader >= 0).map(|p| (t.name.clone(), p.index)).collect::<Vec<Partition>>();
    let (bounds, missing) = reachable_bounds(&mut session.cluster, &topics.iter().flat_map(led).collect::<Vec<_>>(), false)?;
    let names: Vec<String> = topics.iter().map(|t| t.name.clone()).collect();
    let mut configs = rows::of_topics(&mut session.cluster, &names)?;
    let detail = |topic: &Topic| {
        let mut configs = configs.remove(&topic.name).unwrap_or_default();
        configs.retain(|c| all_configs || c.source == "topic");
        TopicDetail {
            name: topic.name.clone(),
            id: Some(topic.id).filter(|id| !id.is_nil()).map(|id| kafka_id(&id)),
            internal: topic.internal,
            partitions: partition_rows(topic, &bounds),
            configs,
        }
    };
    let details: Vec<TopicDetail> = topics.iter().map(detail).collect();
    session.out.sections(&details, |out, detail| {
        let replicas = detail.partitions.iter().map(|p| p.replicas.len()).max().unwrap_or(0);
        let id = detail.id.as_ref().map_or(String::new(), |id| format!(", id {id}"));
        let internal = if detail.internal { ", internal" } else { "" };
        let (partitions, replicas) = (count(detail.partitions.len(), "partition"), count(replicas, "replica"));
        out.line(&format!("topic {}: {partitions}, {replicas}{internal}{id}", detail.name))?;
        out.table(&detail.partitions)?;
        out.next_table(&detail.configs)
    })?;
    crate::outcome::left_out(&missing)
}

/// The error for a pattern or name without a topic.
pub(crate) fn no_topic_fits(pattern: &Pattern) -> Failure {
    if !pattern.is_open() {
        return ClientError::NoTopic { topic: pattern.text().to_string() }.into();
    }
    Failure::Failed(format!("no topic matches '{}'; list topics with `coreline topic list`", pattern.text()))
}
