//! The metrics of topics and groups in `/metrics`. They are collected for each request: from every shard, and for lags from the group
//! coordinator, which runs on this shard, and from the leaders of the partitions.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use coreline_text::visible;
use coreline_wire::TopicId;
use coreline_wire::ids::BrokerId;

use super::share_lags::{self, ShareLag};
use crate::coordinator::record::OffsetValue;
use crate::metadata::MetadataImage;
use crate::metrics::registry::{TOPIC_PARTITIONS, TOPICS_LEFT_OUT};
use crate::metrics::topics::{FAMILIES, Lag, Topics, append_family, append_lags, append_number, append_partition_lags, largest, shown};
use crate::runtime::yield_budget::Pace;
use crate::shard::{Shard, topics};

/// Appends the metrics of topics and the lags of groups. If a shard does not respond they are all left out, because a partial sum would
/// look like a counter reset.
pub(super) async fn append(text: &mut String, shard: &Rc<Shard>) {
    let most = |setting: i32| usize::try_from(setting).unwrap_or(0);
    let (topics_max, lags_max) = (most(shard.config.metrics_topics_max), most(shard.config.metrics_group_lags_max));
    let partition_lags_max = if lags_max == 0 { 0 } else { most(shard.config.metrics_partition_lags_max) };
    if topics_max == 0 && lags_max == 0 {
        return;
    }
    let Some(shares) = topics::of_node(shard).await else { return };
    let mut pace = Pace::new();
    let mut topics = Topics::new();
    for share in &shares {
        topics.entry(share.topic).or_default().add(share);
        pace.steps(1 + share.ends.len() / 16).await;
    }
    let image = shard.image();
    if topics_max > 0 {
        let names = image.topics().map(|topic| (&*topic.name, topic.id, topic.partitions.len()));
        let (shown, left_out) = shown(&topics, names, topics_max);
        pace.steps(image.topic_count()).await;
        let reported: Vec<_> = shown.iter().filter(|topic| reporter(&image, topic.name) == Some(shard.node_id())).cloned().collect();
        for family in &FAMILIES {
            append_family(text, family, if family.0.name == TOPIC_PARTITIONS.name { &reported } else { &shown });
            pace.steps(shown.len()).await;
        }
        append_number(text, &TOPICS_LEFT_OUT, left_out);
    }
    if lags_max > 0 {
        let has_offsets = shard.coordinator.iter().any(|groups| groups.inspect(|all| all.images().any(|slot| !slot.offsets.is_empty())));
        if let Some(quorum) = shard.quorum.as_ref().filter(|_| has_offsets) {
            for share in quorum.ends().await {
                topics.entry(share.topic).or_default().add(&share);
                pace.steps(1 + share.ends.len() / 16).await;
            }
        }
        let id_of = |name: &str| image.topic_by_name(name).map(|topic| (topic.id, topic.partitions.len() as i32));
        let shared = share_lags::collect(shard).await;
        let (by_topic, left_out) = lags(shard, &topics, &shared, &id_of, lags_max, false).await;
        append_lags(text, &by_topic, left_out);
        if partition_lags_max > 0 {
            let (by_partition, left_out) = lags(shard, &topics, &shared, &id_of, partition_lags_max, true).await;
            append_partition_lags(text, &by_partition, left_out);
        }
    }
}

/// The node that reports a topic's number of partitions, so that the sum over all nodes is right: the first one with a live replica.
fn reporter(image: &MetadataImage, topic: &str) -> Option<BrokerId> {
    image.topic_by_name(topic)?.partitions.iter().flat_map(|partition| partition.replicas.iter().copied()).find(|id| image.is_active(*id))
}

/// Offsets that are processed before the task yields.
const OFFSETS_PER_TURN: usize = 256;

/// The `most` largest lags, sorted, and how many were left out.
async fn lags(shard: &Shard, topics: &Topics, shared: &[ShareLag], id_of: IdOf<'_>, most: usize, by_partition: bool) -> (Vec<Lag>, usize) {
    let mut behind = Behind { topics, id_of, most, by_partition, found: Vec::new(), left_out: 0 };
    let mut pace = Pace::new();
    let groups = shard.coordinator.as_ref();
    for slot in 0..groups.map_or(0, |groups| groups.inspect(|machine| machine.images().count())) {
        let mut last: Option<String> = None;
        // A few groups at a time. Concurrent changes may or may not be included.
        while let Some(groups) = groups {
            let (seen, more) = groups.inspect(|machine| {
                let slot = machine.images().nth(slot);
                slot.map_or((0, None), |slot| behind.some_groups(&slot.offsets, last.as_deref()))
            });
            pace.steps(seen).await;
            if more.is_none() {
                break;
            }
            last = more;
        }
    }
    for ShareLag { group, topic, lags } in shared {
        behind.note_all(group, &topic.name, lags.iter().copied());
        pace.steps(1 + lags.len()).await;
    }
    behind.end()
}

/// Committed offsets by group, topic and partition.
type Committed = BTreeMap<String, BTreeMap<String, BTreeMap<i32, OffsetValue>>>;

/// Looks up the current id of a topic, and its number of partitions.
type IdOf<'a> = &'a dyn Fn(&str) -> Option<(TopicId, i32)>;

/// The largest lags so far; at most twice the requested number are kept.
struct Behind<'a> {
    topics: &'a Topics,
    id_of: IdOf<'a>,
    most: usize,
    by_partition: bool,
    found: Vec<Lag>,
    left_out: usize,
}

impl Behind<'_> {
    /// Processes groups after `last`; returns the number of offsets processed and where to continue.
    fn some_groups(&mut self, all: &Committed, last: Option<&str>) -> (usize, Option<String>) {
        let mut seen = 0;
        for (group, topics) in all.range::<str, _>((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)) {
            for (topic, partitions) in topics {
                seen += 1 + partitions.len();
                self.one_topic(group, topic, partitions);
            }
            if seen >= OFFSETS_PER_TURN {
                return (seen, Some(group.clone()));
            }
        }
        (seen, None)
    }

    /// Notes the lags of existing partitions with a committed offset, or their sum. If the end of one is not known, the sum is left out,
    /// because a part of it would look like progress.
    fn one_topic(&mut self, group: &str, topic: &str, partitions: &BTreeMap<i32, OffsetValue>) {
        let Some((id, count)) = (self.id_of)(topic) else { return };
        let figures = self.topics.get(&id);
        // Offsets of a deleted topic with the same name do not apply.
        let known = partitions.range(0..count).filter(|(_, value)| value.topic_id == id || value.topic_id == TopicId::ZERO);
        let lags = known.map(|(partition, value)| (*partition, figures.and_then(|figures| figures.lag(*partition, value.offset))));
        self.note_all(group, topic, lags);
    }

    fn note_all(&mut self, group: &str, topic: &str, lags: impl Iterator<Item = (i32, Option<u64>)>) {
        if self.by_partition {
            lags.for_each(|(partition, lag)| self.note(group, topic, Some(partition), lag));
        } else if let Some(sum) = lags.map(|(_, lag)| lag).reduce(|sum, lag| Some(sum? + lag?)) {
            self.note(group, topic, None, sum);
        }
    }

    fn note(&mut self, group: &str, topic: &str, partition: Option<i32>, lag: Option<u64>) {
        match lag {
            Some(records) => self.found.push(Lag { group: visible::label(group), topic: topic.to_owned(), partition, records }),
            None => self.left_out += 1,
        }
        if self.found.len() >= 2 * self.most.max(OFFSETS_PER_TURN) {
            self.keep();
        }
    }

    fn keep(&mut self) {
        let (found, more) = largest(std::mem::take(&mut self.found), self.most, |lag| lag.records);
        (self.found, self.left_out) = (found, self.left_out + more);
    }

    fn end(mut self) -> (Vec<Lag>, usize) {
        self.keep();
        self.found.sort_unstable();
        // Long group ids may be equal after truncation, and a scraper rejects duplicate labels.
        self.found.dedup_by(|b, a| (&a.group, &a.topic, a.partition) == (&b.group, &b.topic, b.partition));
        (self.found, self.left_out)
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::metrics::topics::TopicShare;

    #[test]
    fn the_groups_furthest_behind_are_kept_whatever_their_number() {
        let committed = |offset| OffsetValue {
            offset: Offset::new(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: -1,
            topic_id: TopicId::ZERO,
        };
        let mut all = Committed::new();
        for n in 0..5_000 {
            let of_topic = |topic: &str| (topic.to_owned(), BTreeMap::from([(0, committed(n))]));
            all.insert(format!("group-{n:04}\n"), BTreeMap::from([of_topic("t"), of_topic("gone")]));
        }
        let id = TopicId([7; 16]);
        let mut topics = Topics::new();
        topics.entry(id).or_default().add(&TopicShare { topic: id, ends: vec![(0, Offset::new(10_000))], ..TopicShare::default() });
        let mut behind = Behind {
            topics: &topics,
            id_of: &|name| (name == "t").then_some((id, 1)),
            most: 3,
            by_partition: false,
            found: Vec::new(),
            left_out: 0,
        };
        let (mut last, mut turns, mut most) = (None, 0, 0);
        loop {
            let (seen, more) = behind.some_groups(&all, last.as_deref());
            (turns, most) = (turns + 1, most.max(behind.found.len()));
            assert!(seen <= OFFSETS_PER_TURN + 4);
            if more.is_none() {
                break;
            }
            last = more;
        }
        assert!(turns > 50 && most <= 2 * OFFSETS_PER_TURN, "{turns} turns, up to {most} kept");
        let (lags, left_out) = behind.end();
        let kept: Vec<_> = lags.iter().map(|lag| (lag.group.as_str(), lag.topic.as_str(), lag.records)).collect();
        let expected = [(r"group-0000\n", "t", 10_000), (r"group-0001\n", "t", 9_999), (r"group-0002\n", "t", 9_998)];
        assert_eq!((&kept[..], left_out), (&expected[..], 4_997));
    }
}
