//! The topics that are closed to clients while they are imported or shrunk, and the records that close and open them.
//!
//! A shrink has two closed topics. At any time one of them has the public name, and the other a hidden one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use coreline_wire::ids::{ProducerId, TopicId};
use coreline_wire::message::gaps::Gaps;
use coreline_wire::message::import::{Closure, Purpose, Run};
use coreline_wire::message::site::Site;
use coreline_wire::message::standby::{Cut, Fork};
use serde::{Deserialize, Serialize};

use crate::replay::remove_topic;
use crate::standby::{Bounds, StandbyImage};
use crate::{ConfigResource, MetadataDelta, MetadataImage, TopicImage};

/// A range of producer ids that begins here or later was drawn at random. Kafka and releases before 0.3.0 count from zero.
pub const DRAWN_PRODUCERS_MIN: i64 = 1 << 40;
/// A cluster is taken to hand out no more producer ids than these.
pub const PRODUCERS_REACH: i64 = 1 << 32;

/// The imports of a cluster. Snapshots store its fields in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportImage {
    /// The newest run.
    pub last_run: Run,
    /// Where this cluster's range of producer ids begins. It only rises, and no id below it is handed out any more.
    pub own_producers_from: ProducerId,
    /// The closed topics.
    pub closed: BTreeMap<TopicId, Closure>,
    /// Those whose id a deleted topic may have had, with the position of the metadata log before their creation. They take no batch
    /// until every node has cleared away what it had under that id.
    pub reborn: BTreeMap<TopicId, u64>,
    /// Snapshots store it apart.
    #[serde(skip)]
    pub standby: StandbyImage,
    /// This too.
    #[serde(skip)]
    pub site: Site,
    /// And these, by topic and partition.
    #[serde(skip)]
    pub gaps: BTreeMap<TopicId, Arc<BTreeMap<i32, Gaps>>>,
}

/// A change of [`ImportImage`]. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportRecord {
    /// A run begins.
    Run(Run),
    /// A topic is closed, or its closure changes.
    Close(TopicId, Closure),
    /// A topic is opened. If it is one of a shrink, the other one is deleted.
    Open(TopicId),
    /// The two topics of a shrink or a [renaming](crate::deleted::legacy) exchange their names. Settings stay with the names.
    Exchange(TopicId, TopicId),
    /// The cluster's own producer ids begin here.
    OwnProducersFrom(ProducerId),
    /// A topic enters [`ImportImage::reborn`], or leaves it.
    Reborn(TopicId, Option<u64>),
    /// A cluster is locked to become a standby: its new [`StandbyImage::locked_ms`]. The bounds of all topics are forgotten.
    Locked(i64),
    /// These partitions of a topic get cuts.
    Cut(TopicId, Vec<(i32, Cut)>),
    /// These partitions of a topic are settled up to these offsets.
    Settle(TopicId, Vec<(i32, i64)>),
    /// The copies of these partitions of a topic end here.
    Fork(TopicId, Vec<(i32, Fork)>),
    /// What the cluster remembers as a live site from now on. Needs `standby.version` 1.
    Site(Site),
    /// These partitions of a topic end with the gap of a takeover. Needs `standby.version` 1.
    Gap(TopicId, Vec<(i32, Range<i64>)>),
}

/// The hidden name in the shrink of this topic.
pub fn hidden_name(old: TopicId) -> String {
    format!("__shrink-{old}")
}

impl MetadataImage {
    /// Why a topic is closed to clients; `None` if it is open.
    pub fn closure(&self, id: TopicId) -> Option<&Closure> {
        self.imports.closed.get(&id)
    }

    /// Whether the topic of this name is closed to clients.
    pub fn is_closed(&self, name: &str) -> bool {
        !self.imports.closed.is_empty() && self.topic_id(name).is_some_and(|id| self.closure(id).is_some())
    }

    /// The old topic and its successor, if this is one of them.
    pub fn shrink_of(&self, id: TopicId) -> Option<(TopicId, TopicId)> {
        match self.closure(id)?.purpose {
            Purpose::Import { .. } | Purpose::Handover => None,
            Purpose::ShrinkTo(successor) => Some((id, successor)),
            Purpose::ShrinkFrom(old) => Some((old, id)),
        }
    }

    /// True for a topic that clients can neither list nor read: a deleted one, or one of the two in a shrink.
    pub fn is_hidden(&self, topic: &TopicImage) -> bool {
        topic.is_deleted() || self.shrink_of(topic.id).is_some_and(|(old, _)| *topic.name == hidden_name(old))
    }

    /// The name under which people know a topic, also a hidden one.
    pub fn public_name<'a>(&'a self, topic: &'a TopicImage) -> &'a Arc<str> {
        let pair = self.shrink_of(topic.id).filter(|_| self.is_hidden(topic));
        pair.and_then(|(old, successor)| self.topic_name(if topic.id == old { successor } else { old })).unwrap_or(&topic.name)
    }

    /// True if no topic has this id, and a deleted one may have had it.
    pub fn may_have_had(&self, id: TopicId) -> bool {
        self.topic(id).is_none() && self.removed_topics.may_contain(id)
    }

    /// The producer ids that no imported batch may have, because a producer of this cluster could be taken for that batch's.
    pub fn reserved_producer_ids(&self) -> Range<i64> {
        let (first, next) = (self.imports.own_producers_from.get(), self.next_producer_id.get());
        // No other cluster hands out the ids of a drawn range, so a batch with a used one is this cluster's own that returns.
        (if first < DRAWN_PRODUCERS_MIN { first } else { next })..next.saturating_add(PRODUCERS_REACH)
    }

    /// The lowest producer id that this cluster has handed out of its present range.
    pub fn first_producer_id(&self) -> Option<ProducerId> {
        Some(self.imports.own_producers_from).filter(|first| *first < self.next_producer_id)
    }
}

pub(crate) fn replay(image: &mut MetadataImage, delta: &mut MetadataDelta, record: &ImportRecord) {
    match *record {
        ImportRecord::Run(run) => Arc::make_mut(&mut image.imports).last_run = run,
        ImportRecord::Close(id, ref closure) => change(image, delta, id, |imports| imports.closed.insert(id, closure.clone())),
        ImportRecord::Open(id) => open(image, delta, id),
        ImportRecord::Exchange(old, successor) => exchange(image, delta, old, successor),
        ImportRecord::OwnProducersFrom(first) => {
            Arc::make_mut(&mut image.imports).own_producers_from = first;
            image.next_producer_id = image.next_producer_id.max(first);
        }
        ImportRecord::Reborn(id, Some(since)) => change(image, delta, id, |imports| imports.reborn.insert(id, since)),
        ImportRecord::Reborn(id, None) => change(image, delta, id, |imports| imports.reborn.remove(&id)),
        // Each topic gets a new closure in the same entry, and learns of this with it.
        ImportRecord::Locked(locked_ms) => Arc::make_mut(&mut image.imports).standby = StandbyImage { locked_ms, ..Default::default() },
        ImportRecord::Site(ref site) => Arc::make_mut(&mut image.imports).site = site.clone(),
        ImportRecord::Cut(id, ref cuts) => change(image, delta, id, |imports| {
            bounds(imports, id).cuts.extend(cuts.iter().copied());
            if let Some(all) = imports.gaps.get_mut(&id).map(Arc::make_mut) {
                cuts.iter().for_each(|(partition, cut)| all.get_mut(partition).into_iter().for_each(|gaps| gaps.cut(cut.offset)));
            }
        }),
        ImportRecord::Gap(id, ref gaps) => change(image, delta, id, |imports| {
            let all = Arc::make_mut(imports.gaps.entry(id).or_default());
            gaps.iter().for_each(|(partition, gap)| all.entry(*partition).or_default().add(gap.clone()));
        }),
        ImportRecord::Settle(id, ref ends) => change(image, delta, id, |imports| bounds(imports, id).settled.extend(ends.iter().copied())),
        ImportRecord::Fork(id, ref forks) => change(image, delta, id, |imports| bounds(imports, id).forks.extend(forks.iter().copied())),
    }
}

fn bounds(imports: &mut ImportImage, id: TopicId) -> &mut Bounds {
    Arc::make_mut(imports.standby.bounds.entry(id).or_default())
}

/// Partitions learn of a closure as they do of settings.
fn change<T>(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId, edit: impl FnOnce(&mut ImportImage) -> T) {
    let Some(name) = image.topic_name(id) else {
        return tracing::error!(topic = %id, "ignored Import record: the topic does not exist");
    };
    delta.configs_changed.insert(ConfigResource::topic(name));
    edit(Arc::make_mut(&mut image.imports));
}

fn open(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId) {
    match image.shrink_of(id) {
        Some((old, successor)) if id == old => remove_topic(image, delta, successor),
        Some((old, _)) => {
            remove_topic(image, delta, old);
            // Groups still have offsets in its partitions under the public name.
            if let Some((deleted, name)) = delta.topics_deleted.get_mut(&old).zip(image.topic_name(id)) {
                Arc::make_mut(deleted).name = Arc::clone(name);
            }
        }
        None => {}
    }
    change(image, delta, id, |imports| imports.closed.remove(&id));
}

fn exchange(image: &mut MetadataImage, delta: &mut MetadataDelta, old: TopicId, successor: TopicId) {
    let Some((public, hidden)) = image.topic_name(old).cloned().zip(image.topic_name(successor).cloned()) else {
        return tracing::error!(%old, %successor, "ignored Import record: a topic does not exist");
    };
    for (id, name) in [(old, hidden), (successor, public)] {
        delta.configs_changed.insert(ConfigResource::topic(&name));
        delta.topics_renamed.insert(id);
        image.topic_ids.insert(Arc::clone(&name), id);
        if let Some(topic) = image.topics.get_mut(&id) {
            Arc::make_mut(topic).name = name;
        }
    }
}

/// Adds what imports have changed between two images to the rest of their delta.
pub(crate) fn between(before: &MetadataImage, after: &MetadataImage, delta: &mut MetadataDelta) {
    for (was, now) in before.topics().filter_map(|was| Some((was, after.topic(was.id)?))) {
        let (id, reborn) = (now.id, after.imports.reborn.get(&now.id));
        let is_same_life = reborn == before.imports.reborn.get(&id);
        if reborn.is_some() && !is_same_life {
            delta.topic_deleted(was);
            delta.topics_created.insert(id);
            delta.partitions_created.extend(now.numbered().map(|(tp, _)| tp));
        }
        if was.name != now.name {
            delta.topics_renamed.insert(id);
            delta.configs_changed.insert(ConfigResource::topic(&was.name));
        }
        let has_same_bounds = before.imports.standby.bounds.get(&id) == after.imports.standby.bounds.get(&id);
        if was.name != now.name || before.closure(id) != after.closure(id) || !is_same_life || !has_same_bounds {
            delta.configs_changed.insert(ConfigResource::topic(&now.name));
        }
    }
}
