//! Checks the limits that a target sets for all its topics together.
//!
//! A copy asks for its topics in several requests. The target validates each by itself, so it cannot see that their sum is too much.

use std::collections::BTreeMap;

use coreline_client::Cluster;
use coreline_client::configs::{self as rows, Resource};
use coreline_client::metadata::Topics;
use coreline_reports::failure::Failure;
use coreline_wire::message::import::{ALL_TEXT_BYTES_MAX, ClosedTopic};

use crate::{refusal, topics};

/// The default of `cluster.max.partitions`. A test keeps it equal to the controller's.
pub const PARTITIONS_MAX: usize = 1_000_000;

/// What a topic counts towards the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) partitions: usize,
    /// Of its source and its note, while it is closed.
    pub(crate) text_bytes: usize,
}

/// By topic.
pub(crate) type Shares = BTreeMap<String, Share>;

/// Fails unless the target can have these topics beside its others.
pub(crate) fn check(target: &mut Cluster, wanted: Shares) -> Result<(), Failure> {
    let open = topics::all(target)?.topics.into_iter();
    let mut present: Shares = open.map(|topic| (topic.name, Share { partitions: topic.partitions.len(), text_bytes: 0 })).collect();
    // These include the hidden topics of shrinks.
    let share =
        |topic: &ClosedTopic| Share { partitions: topic.leaders.len(), text_bytes: topic.state.source.len() + topic.state.note.len() };
    present.extend(topics::closed(target)?.iter().map(|topic| (topic.name.clone(), share(topic))));
    let most = limit(target, "cluster.max.partitions").unwrap_or(PARTITIONS_MAX);
    excess(present, wanted, most).map_or(Ok(()), |why| Err(refusal(why)))
}

/// A limit that all nodes have alike. `None` if the user may not read settings, or the release has no such setting.
pub(crate) fn limit(target: &mut Cluster, key: &str) -> Option<usize> {
    let node = target.metadata(Topics::Named(&[])).ok()?.brokers.first()?.id;
    let rows = rows::describe(target, &Resource::Broker(node), Some(&[key.to_owned()])).ok()?;
    rows.first()?.value.as_ref()?.parse().ok()
}

fn excess(mut all: Shares, wanted: Shares, partitions_max: usize) -> Option<String> {
    for (name, share) in wanted {
        let known = all.entry(name).or_default();
        known.partitions = known.partitions.max(share.partitions);
        known.text_bytes = known.text_bytes.max(share.text_bytes);
    }
    let partitions: usize = all.values().map(|share| share.partitions).sum();
    if partitions > partitions_max {
        let remedy = "leave topics out, or raise cluster.max.partitions";
        return Some(format!("the cluster would have {partitions} partitions, and its limit is {partitions_max}; {remedy}"));
    }
    let closed = all.values().filter(|share| share.text_bytes > 0);
    let text_bytes: usize = closed.clone().map(|share| share.text_bytes).sum();
    (text_bytes > ALL_TEXT_BYTES_MAX)
        .then(|| format!("the notes of {} locked topics would exceed the cluster's limit of 16 MiB; take fewer at once", closed.count()))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn topics(names: Range<usize>, partitions: usize, text_bytes: usize) -> Shares {
        names.map(|name| (name.to_string(), Share { partitions, text_bytes })).collect()
    }

    #[test]
    fn the_sum_counts_and_a_topic_that_is_begun_counts_once() {
        assert_eq!(excess(topics(0..600, 1000, 0), topics(500..1001, 1000, 100), 1_001_000), None);
        let excess = |present, wanted| excess(present, wanted, PARTITIONS_MAX);
        assert_eq!(excess(topics(0..600, 1000, 0), topics(500..1000, 1000, 100)), None);
        assert!(excess(topics(0..600, 1000, 0), topics(500..1001, 1000, 100)).unwrap().contains("1001000 partitions"));
        assert!(excess(topics(0..1000, 1000, 100), topics(0..1, 1001, 100)).unwrap().contains("1000001 partitions"));
        assert_eq!(excess(topics(0..10, 1, 1 << 20), topics(5..16, 1, 1 << 20)), None);
        assert!(excess(topics(0..10, 1, 1 << 20), topics(5..17, 1, 1 << 20)).unwrap().contains("17 locked topics"));
    }
}
