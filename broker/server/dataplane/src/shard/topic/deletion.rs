//! Ends the wait of deleted topics: measures how long each has waited and whether a disk needs its space, and tells the controller.
//! `controller/src/deletion_due.rs` decides.
//!
//! Times are elapsed ones, and only in memory. So a wrong clock frees nothing early, and a restart makes the wait longer and never shorter.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use coreline_controller::decision::ControllerLimits;
use coreline_controller::deletion::{DeletionRequest, Ending};
use coreline_controller::deletion_due::{Reason, Waiting, due};
use coreline_wire::{TopicId, TopicPartition};

use crate::config::effective;
use crate::controller::{ControllerRequest, ControllerResponse};
use crate::metadata::MetadataImage;
use crate::metadata::deleted::{Note, hidden_name_of};
use crate::partition::messages::{PartitionReply, PartitionRequest};
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::shard::{Shard, ask, route};
use crate::time::monotonic_ms;

/// Time between two looks at the disks while a deleted topic waits and records are written.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The same on an idle node, and after a look that has asked the shards or the controller in vain.
const RETRY: Duration = Duration::from_secs(1);
/// Longest wait for the sizes of the logs, which a stuck shard never tells.
const SIZES_WITHIN: Duration = Duration::from_secs(2);
/// A transaction that was open when its topic came back has its markers this long after `transaction.max.timeout.ms`.
const MARKERS_WITHIN: Duration = Duration::from_secs(5 * 60);
/// Most topics that one request removes. The rest follow with the next one.
const ENDINGS_MAX: usize = 1_000;

/// What only this node knows of deletions. Shared by the shards.
#[derive(Debug, Default)]
pub struct KnownDeletions {
    /// Positions of the metadata log at which notes have changed, with the time on the monotonic clock. The first is that of the start.
    seen: Mutex<Vec<(u64, i64)>>,
    /// The topics whose files the start has removed from a full disk.
    pub freed: OnceLock<Vec<TopicId>>,
}

impl KnownDeletions {
    fn seen(&self) -> MutexGuard<'_, Vec<(u64, i64)>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the metadata shard has this image from now on.
    pub(in crate::shard) fn see(&self, image: &MetadataImage) {
        self.seen().push((image.position.index, monotonic_ms()));
    }

    /// The place and the time of the first image after a position.
    fn first_after(&self, position: u64) -> Option<(usize, i64)> {
        let seen = self.seen();
        let place = seen.partition_point(|(index, _)| *index <= position);
        seen.get(place).map(|(_, at_ms)| (place, *at_ms))
    }

    /// True if this node had the change that followed a position at this time of the monotonic clock, or from its start on.
    pub(in crate::shard) fn was_known_at(&self, position: u64, at_ms: i64) -> bool {
        self.first_after(position).is_some_and(|(place, since_ms)| place == 0 || since_ms < at_ms)
    }

    /// Drops the times that no note of this image asks for.
    fn keep_those_of(&self, image: &MetadataImage) {
        let mut seen = self.seen();
        let mut is_needed = Vec::from_iter((0..).zip(&*seen).map(|(place, (index, _))| place == 0 || *index > image.position.index));
        for position in image.deletions().flat_map(|(_, note)| [note.position, note.deleted_in]) {
            is_needed.get_mut(seen.partition_point(|(index, _)| *index <= position)).into_iter().for_each(|needed| *needed = true);
        }
        let mut is_needed = is_needed.into_iter();
        seen.retain(|_| is_needed.next() == Some(true));
    }
}

/// A note with what follows from the metadata and the settings.
struct Entry {
    name: Arc<str>,
    position: u64,
    id: TopicId,
    since_ms: i64,
    delay: Duration,
    /// 0 if the topic was brought back.
    partitions: usize,
}

impl Entry {
    /// `usual_ms` is the delay of a topic without settings, once it is known.
    fn of(shard: &Shard, image: &MetadataImage, (name, note): (&Arc<str>, &Note), usual_ms: &mut Option<i64>) -> Entry {
        let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        let (kept, delay_ms) = (image.kept(name, note), |topic: &str| effective::file_delete_delay_ms(&shard.config, image, topic));
        Entry {
            name: Arc::clone(name),
            position: note.position,
            id: note.id,
            since_ms: shard.lifecycle.deletions.first_after(note.position).map_or_else(monotonic_ms, |(_, at_ms)| at_ms),
            delay: match kept {
                Some(topic) if image.topic_config(&topic.name).is_some() => millis(delay_ms(&topic.name)),
                Some(topic) => millis(*usual_ms.get_or_insert_with(|| delay_ms(&topic.name))),
                None => millis(shard.config.transaction_max_timeout_ms.into()) + MARKERS_WITHIN,
            },
            partitions: kept.map_or(0, |topic| topic.partitions.len()),
        }
    }

    fn waited(&self, now_ms: i64) -> Duration {
        Duration::from_millis(u64::try_from(now_ms - self.since_ms).unwrap_or(0))
    }
}

/// How long a deleted topic stays, by the count of this node.
pub fn time_left(shard: &Shard, image: &MetadataImage, note: (&Arc<str>, &Note)) -> Duration {
    let entry = Entry::of(shard, image, note, &mut None);
    entry.delay.saturating_sub(entry.waited(monotonic_ms()))
}

pub(in crate::shard) fn is_controller(shard: &Shard, image: &MetadataImage) -> bool {
    !image.is_cluster() || image.controller_id == shard.node_id()
}

/// True if the controller has carried it out.
pub(in crate::shard) async fn submit(shard: &Shard, request: DeletionRequest) -> bool {
    matches!(shard.controller.submit(ControllerRequest::Deletion(request)).await, Ok(ControllerResponse::Deletion(Ok(()))))
}

/// Runs on the metadata shard until the future is dropped. It sleeps while no deleted topic waits.
pub async fn expire(shard: &Rc<Shard>) {
    // A topic that is deleted again later has files again.
    let started_in = shard.image().position.index;
    loop {
        let changes = shard.settings_changes.get();
        let entries = entries(shard).await;
        if entries.is_empty() {
            shard.settings_changes.at_least(changes + 1).await;
            continue;
        }
        let partitions_max = ControllerLimits::from_config(&shard.config).partitions_max;
        // What the last look that found nothing has seen, and when the next topic expires.
        let (mut calm, mut claimed) = (None, None);
        while shard.settings_changes.get() == changes {
            let image = shard.image();
            let is_tight = shard.disks.volumes().iter().any(|volume| volume.claims.is_tight());
            let now = (is_controller(shard, &image), image.partition_count(), is_tight);
            drop(image);
            if calm.is_none_or(|(then, until_ms)| then != now || monotonic_ms() >= until_ms) {
                calm = look(shard, &entries, (partitions_max, is_tight, started_in)).await.map(|until_ms| (now, until_ms));
                if calm.is_none() {
                    // A success changes the notes, which ends this pause.
                    clock::within(RETRY, shard.settings_changes.at_least(changes + 1)).await;
                    continue;
                }
            }
            let claimed_now: u64 = shard.disks.volumes().iter().map(|volume| volume.claims.claimed()).sum();
            if claimed.replace(claimed_now) == Some(claimed_now) {
                let left_ms = calm.map_or(0, |(_, until_ms)| until_ms.saturating_sub(monotonic_ms()));
                let pause = Duration::from_millis(u64::try_from(left_ms).unwrap_or(0)).clamp(LOOK_EVERY, RETRY);
                clock::within(pause, shard.settings_changes.at_least(changes + 1)).await;
            } else {
                // No change ends this pause, so that a series of deletions does not have all notes read for each.
                clock::sleep(LOOK_EVERY).await;
            }
        }
    }
}

/// The oldest first.
async fn entries(shard: &Shard) -> Vec<Entry> {
    let (image, mut entries, mut pace, mut usual_ms) = (shard.image(), Vec::new(), Pace::new(), None);
    shard.lifecycle.deletions.keep_those_of(&image);
    for note in image.deletions() {
        entries.push(Entry::of(shard, &image, note, &mut usual_ms));
        pace.step().await;
    }
    entries.sort_unstable_by_key(|entry| (entry.position, entry.id));
    entries
}

/// Ends what is due. If nothing is, it returns the time of the monotonic clock at which that may change by itself.
async fn look(shard: &Rc<Shard>, entries: &[Entry], (partitions_max, is_tight, started_in): (usize, bool, u64)) -> Option<i64> {
    let image = shard.image();
    let is_controller = is_controller(shard, &image);
    let mut scarce =
        if is_tight { clock::within(SIZES_WITHIN, on_tight_disks(shard, entries)).await.flatten() } else { None }.unwrap_or_default();
    let freed = BTreeSet::from_iter(shard.lifecycle.deletions.freed.get().into_iter().flatten());
    scarce.extend(entries.iter().filter(|entry| entry.position < started_in && freed.contains(&entry.id)).map(|entry| entry.id));
    let now_ms = monotonic_ms();
    let waiting = Vec::from_iter(entries.iter().map(|entry| Waiting {
        waited: entry.waited(now_ms),
        delay: entry.delay,
        partitions: entry.partitions,
        takes_scarce_space: entry.partitions > 0 && scarce.contains(&entry.id),
    }));
    let kept_max = usize::try_from(shard.config.deleted_topics_max_partitions).unwrap_or(usize::MAX);
    let mut due = due(&waiting, is_controller.then(|| image.partition_count().saturating_sub(partitions_max)), kept_max);
    due.truncate(ENDINGS_MAX);
    if due.is_empty() {
        let expiries = waiting.iter().filter(|_| is_controller).map(|one| one.delay.saturating_sub(one.waited));
        let left = expiries.chain(is_tight.then_some(RETRY)).min().and_then(|left| i64::try_from(left.as_millis()).ok());
        return Some(now_ms.saturating_add(left.unwrap_or(i64::MAX)));
    }
    let ending = |entry: &Entry| Ending { hidden_name: hidden_name_of(&entry.name, entry.id), position: entry.position };
    if submit(shard, DeletionRequest::End(due.iter().map(|(place, _)| ending(&entries[*place])).collect())).await {
        for (place, reason) in due {
            let entry = &entries[place];
            // Somebody may have brought it back meanwhile.
            if entry.partitions > 0 && shard.image().live_topic(entry.id).is_none() {
                log_removal(&hidden_name_of(&entry.name, entry.id), reason);
            }
        }
    }
    None
}

/// Says in the node's log that a deleted topic has gone.
pub fn log_removal(topic: &str, reason: Reason) {
    match reason {
        Reason::Expired => tracing::info!(topic, "removed a deleted topic for good: {}", reason.words()),
        _ => tracing::warn!(topic, "removed a deleted topic before its time: {}", reason.words()),
    }
}

/// The deleted topics that have records on those disks of this node that are short of space; `None` if the node is stopping.
async fn on_tight_disks(shard: &Rc<Shard>, entries: &[Entry]) -> Option<BTreeSet<TopicId>> {
    let of_topic = |entry: &Entry| {
        let topic = entry.id;
        (0..entry.partitions as i32).map(move |partition| TopicPartition { topic, partition })
    };
    let partitions = Vec::from_iter(entries.iter().flat_map(of_topic));
    let shares = route::split_among(partitions.iter().enumerate().map(|(place, id)| (place, *id, *id)), &shard.owners);
    let mut topics = BTreeSet::new();
    for (places, reply) in ask::send(shard, shares, PartitionRequest::LogSizes).await.ok()?.answers().await.ok()? {
        let PartitionReply::LogSizes(sizes) = reply else { continue };
        for (place, size) in places.into_iter().zip(sizes) {
            if size.is_some_and(|size| size.bytes > 0 && shard.disks.volumes()[size.disk].claims.is_tight()) {
                topics.insert(partitions[place].topic);
            }
        }
    }
    Some(topics)
}
