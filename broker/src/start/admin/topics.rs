//! The metrics of topics and groups in `/metrics`. They are collected for each request: from every shard, and for lags from the group
//! coordinator, which runs on this shard, and from the leaders of the partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_coordinator::group::Reading;
use coreline_dataplane::metrics::registry::{
    MetricSpec, TOPIC_BYTES_IN, TOPIC_BYTES_OUT, TOPIC_LOG_BYTES, TOPIC_PARTITIONS, TOPICS_LEFT_OUT,
};
use coreline_dataplane::metrics::render::Scope;
use coreline_dataplane::metrics::topics::{FAMILIES, Lag, Topics, append_family, append_lags, append_partition_lags, largest, shown};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::topic_metrics;
use coreline_metadata::MetadataImage;
use coreline_text::visible;
use coreline_wire::TopicId;
use coreline_wire::acl::ResourceType;
use coreline_wire::ids::{BrokerId, Offset};

use super::share_lags::{self, ShareLag, Standing};

/// These make at most 1,200 series of `/metrics/brief`, which stays below 2,000. The rest count as left out.
const BRIEF_FAMILIES: [MetricSpec; 3] = [TOPIC_BYTES_IN, TOPIC_BYTES_OUT, TOPIC_LOG_BYTES];
const BRIEF_TOPICS_MAX: usize = 200;
const BRIEF_LAGS_MAX: usize = 400;
const BRIEF_PARTITION_LAGS_MAX: usize = 200;

/// Tells whether the reader gets the name of a topic or a group.
type Sees<'a> = &'a dyn Fn(ResourceType, &str) -> bool;

/// Appends the metrics of topics and the lags of groups. If a shard does not respond they are all left out, because a partial sum would
/// look like a counter reset.
pub(super) async fn append(text: &mut String, shard: &Rc<Shard>, scope: Scope, sees: Sees<'_>) {
    let is_brief = scope == Scope::Brief;
    let most = |setting: i32, brief: usize| usize::try_from(setting).unwrap_or(0).min(if is_brief { brief } else { usize::MAX });
    let topics_max = most(shard.config.metrics_topics_max, BRIEF_TOPICS_MAX);
    let lags_max = most(shard.config.metrics_group_lags_max, BRIEF_LAGS_MAX);
    let partition_lags_max = if lags_max == 0 { 0 } else { most(shard.config.metrics_partition_lags_max, BRIEF_PARTITION_LAGS_MAX) };
    if topics_max == 0 && lags_max == 0 {
        return;
    }
    let Some(shares) = topic_metrics::of_node(shard).await else { return };
    let mut pace = Pace::new();
    let mut topics = Topics::new();
    for share in &shares {
        topics.entry(share.topic).or_default().add(share);
        pace.steps(1 + share.logs.len() / 16).await;
    }
    let image = shard.image();
    if topics_max > 0 {
        let names = image.topics().filter(|topic| !topic.is_deleted()).map(|topic| (&*topic.name, topic.id, topic.partitions.len()));
        let (shown, left_out) = shown(&topics, names.filter(|(name, ..)| sees(ResourceType::Topic, name)), topics_max);
        pace.steps(image.topic_count()).await;
        let reported: Vec<_> = shown.iter().filter(|topic| reporter(&image, topic.name) == Some(shard.node_id())).cloned().collect();
        for family in FAMILIES.iter().filter(|(spec, _)| !is_brief || BRIEF_FAMILIES.contains(spec)) {
            append_family(text, family, if family.0.name == TOPIC_PARTITIONS.name { &reported } else { &shown });
            pace.steps(shown.len()).await;
        }
        TOPICS_LEFT_OUT.append(text, left_out);
    }
    if lags_max > 0 {
        add_other_nodes(shard, &mut topics).await;
        let shared = share_lags::collect(shard).await;
        let (by_topic, left_out) = lags(shard, &topics, &shared, lags_max, false, sees).await;
        append_lags(text, &by_topic, left_out);
        if partition_lags_max > 0 {
            let (by_partition, left_out) = lags(shard, &topics, &shared, partition_lags_max, true, sees).await;
            append_partition_lags(text, &by_partition, left_out);
        }
    }
}

/// Whether this node coordinates a group.
pub(super) fn has_groups(shard: &Shard) -> bool {
    shard.coordinator.iter().any(|groups| groups.inspect(|all| all.group_count() > 0))
}

/// Adds the gaps of all logs, and the logs that other nodes lead if a group here may need them.
pub(super) async fn add_other_nodes(shard: &Shard, topics: &mut Topics) {
    shard.image().imports.gaps.iter().for_each(|(topic, gaps)| topics.entry(*topic).or_default().gaps = Some(std::sync::Arc::clone(gaps)));
    let Some(quorum) = shard.quorum.as_ref().filter(|_| has_groups(shard)) else { return };
    let mut pace = Pace::new();
    for share in quorum.ends().await {
        topics.entry(share.topic).or_default().add(&share);
        pace.steps(1 + share.logs.len() / 16).await;
    }
}

/// The node that reports a topic's number of partitions, so that the sum over all nodes is right: the first one with a live replica.
fn reporter(image: &MetadataImage, topic: &str) -> Option<BrokerId> {
    image.topic_by_name(topic)?.partitions.iter().flat_map(|partition| partition.replicas.iter().copied()).find(|id| image.is_active(*id))
}

/// Offsets that are processed before the task yields.
const OFFSETS_PER_TURN: usize = 256;

/// The `most` largest lags, sorted, and how many were left out.
pub(super) async fn lags(
    shard: &Shard,
    topics: &Topics,
    shared: &[ShareLag],
    most: usize,
    by_partition: bool,
    sees: Sees<'_>,
) -> (Vec<Lag>, usize) {
    let mut behind = Behind::new(topics, sees, most, by_partition);
    let mut pace = Pace::new();
    let groups = shard.coordinator.as_ref();
    for slot in 0..groups.map_or(0, |groups| groups.inspect(|machine| machine.images().count())) {
        let mut last: Option<String> = None;
        // A few groups at a time. Concurrent changes may or may not be included.
        while let Some(groups) = groups {
            let (seen, more) = groups
                .inspect(|machine| behind.some_groups(machine.readings(slot, last.as_deref(), coreline_dataplane::time::passed_ms())));
            pace.steps(seen).await;
            if more.is_none() {
                break;
            }
            last = more;
        }
    }
    for ShareLag { group, topic, standings } in shared {
        let lags = (0..).zip(standings).map(|(partition, standing)| match standing {
            Standing::Counted(lag) => Some(*lag),
            Standing::NotStarted => lag_in(topics, topic.id, partition, None),
            Standing::Unknown => None,
        });
        behind.note_all(group, &topic.name, lags);
        pace.steps(1 + standings.len()).await;
    }
    behind.end()
}

/// The lag at an offset; `None` if the partition's leader has not reported its log.
fn lag_in(topics: &Topics, topic: TopicId, partition: i32, offset: Option<Offset>) -> Option<u64> {
    topics.get(&topic)?.lag(partition, offset.unwrap_or(Offset::NONE))
}

/// The lags of a group without offsets in a topic. They are the same for all groups, so the work of each is that of its own offsets.
struct Unread {
    /// With their partitions, the largest first. Partitions whose leader has not reported its log are missing.
    lags: Vec<(u64, i32)>,
    /// `None` if one is missing.
    sum: Option<u64>,
}

impl Unread {
    fn of(topics: &Topics, topic: TopicId, partitions: i32) -> Unread {
        let mut lags = Vec::from_iter((0..partitions).filter_map(|partition| Some((lag_in(topics, topic, partition, None)?, partition))));
        lags.sort_by_key(|(lag, _)| Reverse(*lag));
        Unread { sum: (lags.len() == partitions as usize).then(|| lags.iter().map(|(lag, _)| lag).sum()), lags }
    }
}

/// The largest lags so far; at most twice the requested number are kept.
struct Behind<'a> {
    topics: &'a Topics,
    sees: Sees<'a>,
    most: usize,
    by_partition: bool,
    /// By topic and number of partitions, which may grow meanwhile.
    unread: BTreeMap<(TopicId, i32), Rc<Unread>>,
    found: Vec<Lag>,
    /// So many lags of at least this size are kept that only a larger one counts.
    floor: Option<u64>,
    left_out: usize,
}

impl<'a> Behind<'a> {
    fn new(topics: &'a Topics, sees: Sees<'a>, most: usize, by_partition: bool) -> Behind<'a> {
        Behind { topics, sees, most, by_partition, unread: BTreeMap::new(), found: Vec::new(), floor: None, left_out: 0 }
    }

    /// Processes the first of these groups; returns the number of lags processed and after which group to continue.
    fn some_groups<'g>(&mut self, groups: impl Iterator<Item = (&'g str, Vec<Reading>)>) -> (usize, Option<String>) {
        let mut seen = 0;
        for (group, readings) in groups {
            seen += 1 + readings.iter().map(|reading| self.note_reading(group, reading)).sum::<usize>();
            if seen >= OFFSETS_PER_TURN {
                return (seen, Some(group.to_owned()));
            }
        }
        (seen, None)
    }

    /// As [`Self::note_all`], without a step for each partition. Returns the number of lags processed.
    fn note_reading(&mut self, group: &str, &Reading { ref topic, id, partitions, ref offsets }: &Reading) -> usize {
        let (topics, mut seen) = (self.topics, offsets.len());
        if !self.is_shown(group, topic) {
            return seen;
        }
        let unread = Rc::clone(self.unread.entry((id, partitions)).or_insert_with(|| {
            seen += partitions as usize;
            Rc::new(Unread::of(topics, id, partitions))
        }));
        let lag = |partition, offset| lag_in(topics, id, partition, offset);
        if !self.by_partition {
            let with = |sum: u64, &(partition, offset): &(i32, Offset)| Some(sum - lag(partition, None)? + lag(partition, Some(offset))?);
            self.note(group, topic, None, unread.sum.and_then(|sum| offsets.iter().try_fold(sum, with)));
            return seen;
        }
        for &(partition, offset) in offsets {
            self.note(group, topic, Some(partition), lag(partition, Some(offset)));
        }
        let mut others = partitions as usize - offsets.len();
        for &(lag, partition) in unread.lags.iter().filter(|(_, partition)| offsets.binary_search_by_key(partition, |at| at.0).is_err()) {
            if Some(lag) <= self.floor {
                break;
            }
            self.note(group, topic, Some(partition), Some(lag));
            (seen, others) = (seen + 1, others - 1);
        }
        self.left_out += others;
        seen
    }

    fn is_shown(&self, group: &str, topic: &str) -> bool {
        (self.sees)(ResourceType::Group, group) && (self.sees)(ResourceType::Topic, topic)
    }

    /// Notes the lags of all partitions of a topic, or their sum. If one is not known, the sum is left out, because a part of it would look
    /// like progress.
    fn note_all(&mut self, group: &str, topic: &str, lags: impl Iterator<Item = Option<u64>>) {
        if !self.is_shown(group, topic) {
            return;
        }
        if self.by_partition {
            (0..).zip(lags).for_each(|(partition, lag)| self.note(group, topic, Some(partition), lag));
        } else if let Some(sum) = lags.reduce(|sum, lag| Some(sum? + lag?)) {
            self.note(group, topic, None, sum);
        }
    }

    fn note(&mut self, group: &str, topic: &str, partition: Option<i32>, lag: Option<u64>) {
        match lag.filter(|lag| Some(*lag) > self.floor) {
            Some(records) => self.found.push(Lag { group: visible::label(group), topic: topic.to_owned(), partition, records }),
            None => self.left_out += 1,
        }
        if self.found.len() >= 2 * self.most.max(OFFSETS_PER_TURN) {
            self.keep();
        }
    }

    fn keep(&mut self) {
        let (found, more) = largest(std::mem::take(&mut self.found), self.most, |lag| lag.records);
        self.floor = found.iter().map(|lag| lag.records).min().filter(|_| found.len() == self.most);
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
    use coreline_dataplane::metrics::topics::TopicShare;

    use super::*;

    #[test]
    fn the_groups_furthest_behind_are_kept_whatever_their_number() {
        let all = Vec::from_iter((0..5_000).map(|n| (format!("group-{n:04}\n"), Offset::new(n))));
        let id = TopicId([7; 16]);
        let reading = |offset| vec![Reading { topic: "t".into(), id, partitions: 1, offsets: vec![(0, offset)] }];
        let mut topics = Topics::new();
        topics.entry(id).or_default().add(&TopicShare::of_ends(id, &[(0, Offset::new(10_000))]));
        let mut behind = Behind::new(&topics, &|_, _| true, 3, false);
        let (mut last, mut turns, mut most) = (None::<String>, 0, 0);
        loop {
            let (seen, more) = behind
                .some_groups(all.iter().filter(|(group, _)| Some(group) > last.as_ref()).map(|(group, at)| (group.as_str(), reading(*at))));
            (turns, most) = (turns + 1, most.max(behind.found.len()));
            assert!(seen <= OFFSETS_PER_TURN + 4);
            if more.is_none() {
                break;
            }
            last = more;
        }
        assert!(turns > 30 && most <= 2 * OFFSETS_PER_TURN, "{turns} turns, up to {most} kept");
        let (lags, left_out) = behind.end();
        let kept: Vec<_> = lags.iter().map(|lag| (lag.group.as_str(), lag.topic.as_str(), lag.records)).collect();
        let expected = [(r"group-0000\n", "t", 10_000), (r"group-0001\n", "t", 9_999), (r"group-0002\n", "t", 9_998)];
        assert_eq!((&kept[..], left_out), (&expected[..], 4_997));
    }

    #[test]
    fn partitions_without_an_offset_count_without_a_step_for_each_group() {
        let id = TopicId([7; 16]);
        let mut topics = Topics::new();
        topics.entry(id).or_default().add(&TopicShare::of_ends(id, &Vec::from_iter((0..500).map(|p| (p, Offset::new(p.into()))))));
        let names = Vec::from_iter((0..300).map(|n| format!("group-{n}")));
        // The leader of partition 500 has not reported its log.
        for (by_partition, partitions) in [(false, 500), (true, 500), (false, 501), (true, 501)] {
            let [mut quick, mut plain] = [(); 2].map(|()| Behind::new(&topics, &|_, _| true, 400, by_partition));
            let mut steps = 0;
            for (n, group) in (0..).zip(&names) {
                let offsets = vec![(n, Offset::new(7)), (499, Offset::new(n.into()))];
                let offset = |partition| offsets.iter().find(|at| at.0 == partition).map(|at| at.1);
                plain.note_all(group, "t", (0..partitions).map(|partition| lag_in(&topics, id, partition, offset(partition))));
                steps += quick.note_reading(group, &Reading { topic: "t".into(), id, partitions, offsets });
            }
            // Of equal lags, any may be kept.
            let [quick, plain] = [quick, plain].map(Behind::end).map(|(mut lags, left_out)| {
                let least = lags.iter().map(|lag| lag.records).min();
                let kept = lags.len();
                lags.retain(|lag| Some(lag.records) > least);
                (lags, least, kept, left_out)
            });
            assert_eq!(quick, plain);
            assert!(steps < 300 * 500 / 10, "{steps} steps");
        }
    }
}
