//! `coreline tier status`: the store, and the bytes, offsets and troubles of tiered topics. The console shows the same.

use clap::Args;
use coreline_reports::tier::reports::Reports;
use coreline_reports::tier::status::{TierPartition, TierStatus, TierTopic};
use coreline_text::figures::count;

use super::size;
use crate::failure::Failure;
use crate::out::{Out, Row, list};
use crate::pattern::Pattern;
use crate::remote::Session;

#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    /// Only these topics, by name or pattern [default: all tiered ones].
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// A row for each partition, with its offsets.
    #[arg(long)]
    partitions: bool,
}

pub(super) fn run(args: &StatusArgs, session: &mut Session) -> Result<(), Failure> {
    let patterns = Pattern::parse_all(&args.topics, false)?;
    let mut status = TierStatus::of(&Reports::gather(&mut session.cluster)?);
    if let Some(unused) = patterns.iter().find(|pattern| !status.topics.iter().any(|topic| pattern.fits(&topic.name))) {
        return Err(Failure::Failed(format!("no tiered topic matches '{}'; `coreline tier status` lists them", unused.text())));
    }
    status.topics.retain(|topic| patterns.is_empty() || patterns.iter().any(|pattern| pattern.fits(&topic.name)));
    session.out.value_or(&status, |out| print(&status, out, args.partitions))
}

fn print(status: &TierStatus, out: &mut Out, by_partition: bool) -> Result<(), Failure> {
    out.title(&match &status.store {
        Some(store) => format!("remote storage {store}: {}", count(status.topics.len(), "tiered topic")),
        None => {
            "no remote storage: tiered storage needs remote.log.storage.system.enable and remote.log.storage.url on all nodes".to_owned()
        }
    })?;
    status.warnings().iter().try_for_each(|warning| out.line(warning))?;
    let watching = status.nodes.iter().filter(|node| node.store.is_some() && node.outage.is_none() && !node.may_remove);
    let watching = Vec::from_iter(watching.map(|node| node.node));
    if !watching.is_empty() && (!status.topics.is_empty() || status.dropped > 0) {
        out.line(&format!("note: no objects are removed yet by node {}, until the owner of remote storage is certain", list(&watching)))?;
    }
    if status.dropped > 0 {
        out.line(&format!("note: the objects of {} are being removed", count(status.dropped, "deleted tier")))?;
    }
    if status.hides_topics {
        out.line("note: there are further tiered topics, which this user may not describe")?;
    }
    if by_partition {
        out.table(&Vec::from_iter(status.topics.iter().flat_map(|topic| &topic.partitions)))
    } else {
        out.table(&status.topics)
    }
}

impl Row for TierTopic {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITIONS", "IN-TIER", "LOCAL", "PENDING", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let [local, pending] = [self.local_bytes, self.pending_bytes].map(|bytes| bytes.map(size));
        cells![self.name, self.partitions.len(), size(self.tier_bytes), local, pending, self.trouble]
    }
}

impl Row for &TierPartition {
    const HEAD: &'static [&'static str] =
        &["TOPIC", "PARTITION", "LEADER", "LOG-START", "LOCAL-START", "TIER-END", "END", "IN-TIER", "LOCAL", "PENDING", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let TierPartition { topic, partition, leader, log_start, local_start, tier_end, end, trouble, .. } = self;
        let [local, pending] = [self.local_bytes, self.pending_bytes].map(|bytes| bytes.map(size));
        cells![topic, partition, leader, log_start, local_start, tier_end, end, size(self.tier_bytes), local, pending, trouble]
    }
}
