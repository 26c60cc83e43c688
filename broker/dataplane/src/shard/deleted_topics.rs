//! Ends the wait of deleted topics: measures how long each has waited and whether a disk needs its space, and tells the controller.
//! `controller/src/deletion_due.rs` decides.
//!
//! Times are elapsed ones, and only in memory. So a wrong clock frees nothing early, and a restart makes the wait longer and never shorter.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coreline_controller::decision::ControllerLimits;
use coreline_controller::deletion::{DeletionRequest, Ending};
use coreline_controller::deletion_due::{Reason, Waiting, due};
use coreline_wire::{TopicId, TopicPartition};

use super::{Shard, ask, route};
use crate::config::effective;
use crate::controller::{ControllerRequest, ControllerResponse};
use crate::metadata::deleted::Note;
use crate::metadata::{MetadataImage, feature};
use crate::partition::messages::{PartitionReply, PartitionRequest};
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::time;

/// Time between two looks at the clock and the disks while a deleted topic waits.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The same after a look that has asked the shards or the controller in vain.
const RETRY: Duration = Duration::from_secs(1);
/// Longest wait for the sizes of the logs, which a stuck shard never tells.
const SIZES_WITHIN: Duration = Duration::from_secs(2);
/// A transaction that was open when its topic came back has its markers this long after `transaction.max.timeout.ms`.
const MARKERS_WITHIN: Duration = Duration::from_secs(5 * 60);
/// Most topics that one request removes. The rest follow with the next one.
const ENDINGS_MAX: usize = 1_000;

/// When this node first saw each note, by hidden name and position. Shared by the shards.
#[derive(Debug, Default)]
pub struct FirstSeen(Mutex<BTreeMap<(Arc<str>, u64), Instant>>);

impl FirstSeen {
    fn get(&self, note: &Note<'_>) -> Option<Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&(Arc::clone(note.hidden_name), note.position)).copied()
    }

    fn set(&self, entries: &[Entry]) {
        let all = entries.iter().map(|entry| ((Arc::clone(&entry.hidden_name), entry.position), entry.since)).collect();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = all;
    }
}

/// A note with what follows from the metadata and the settings.
struct Entry {
    hidden_name: Arc<str>,
    position: u64,
    id: TopicId,
    since: Instant,
    delay: Duration,
    /// 0 if the topic was brought back.
    partitions: usize,
}

impl Entry {
    fn of(shard: &Shard, image: &MetadataImage, note: &Note<'_>) -> Entry {
        let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        let kept = image.kept(note);
        Entry {
            hidden_name: Arc::clone(note.hidden_name),
            position: note.position,
            id: note.id,
            since: shard.lifecycle.deletions.get(note).unwrap_or_else(time::now),
            delay: match kept {
                Some(topic) => millis(effective::file_delete_delay_ms(&shard.config, image, &topic.name)),
                None => millis(shard.config.transaction_max_timeout_ms.into()) + MARKERS_WITHIN,
            },
            partitions: kept.map_or(0, |topic| topic.partitions.len()),
        }
    }

    fn waited(&self) -> Duration {
        time::now().saturating_duration_since(self.since)
    }
}

/// How long a deleted topic stays, by the count of this node.
pub fn time_left(shard: &Shard, image: &MetadataImage, note: &Note<'_>) -> Duration {
    let entry = Entry::of(shard, image, note);
    entry.delay.saturating_sub(entry.waited())
}

/// Whether this node had seen the note at this time of the monotonic clock.
pub(super) fn was_known_at(shard: &Shard, note: &Note<'_>, at_ms: i64) -> bool {
    let ago = Duration::from_micros(time::monotonic_us()).saturating_sub(Duration::from_millis(at_ms.unsigned_abs()));
    shard.lifecycle.deletions.get(note).is_some_and(|since| time::now().saturating_duration_since(since) > ago)
}

/// Runs on the metadata shard until the future is dropped. It sleeps while no deleted topic waits.
pub async fn expire(shard: &Rc<Shard>) {
    loop {
        let changes = shard.settings_changes.get();
        let entries = entries(shard).await;
        shard.lifecycle.deletions.set(&entries);
        if entries.is_empty() {
            shard.settings_changes.at_least(changes + 1).await;
            continue;
        }
        let partitions_max = ControllerLimits::from_config(&shard.config).partitions_max;
        while shard.settings_changes.get() == changes {
            let pause = look(shard, &entries, partitions_max).await;
            clock::within(pause, shard.settings_changes.at_least(changes + 1)).await;
        }
    }
}

/// The oldest first.
async fn entries(shard: &Shard) -> Vec<Entry> {
    let (image, mut entries, mut pace) = (shard.image(), Vec::new(), Pace::new());
    for note in image.deletions() {
        entries.push(Entry::of(shard, &image, &note));
        pace.step().await;
    }
    entries.sort_by_key(|entry| entry.position);
    entries
}

/// Ends what is due. Returns the time until the next look.
async fn look(shard: &Rc<Shard>, entries: &[Entry], partitions_max: usize) -> Duration {
    let image = shard.image();
    let is_controller = !image.is_cluster() || image.controller_id == shard.node_id();
    // A controller of an earlier release could not read the request.
    if !is_controller && !image.has_level(feature::DELETION, 1) {
        return RETRY;
    }
    let is_tight = shard.disks.volumes().iter().any(|volume| volume.claims.is_tight());
    let scarce = if is_tight { clock::within(SIZES_WITHIN, on_tight_disks(shard, entries)).await.flatten() } else { None };
    let waiting = Vec::from_iter(entries.iter().map(|entry| Waiting {
        waited: entry.waited(),
        delay: entry.delay,
        partitions: entry.partitions,
        takes_scarce_space: entry.partitions > 0 && scarce.as_ref().is_some_and(|topics| topics.contains(&entry.id)),
    }));
    let mut due = due(&waiting, is_controller.then(|| image.partition_count().saturating_sub(partitions_max)));
    due.truncate(ENDINGS_MAX);
    if due.is_empty() {
        return if is_tight { RETRY } else { LOOK_EVERY };
    }
    let ending = |entry: &Entry| Ending { hidden_name: entry.hidden_name.to_string(), position: entry.position };
    let request = DeletionRequest::End(due.iter().map(|(place, _)| ending(&entries[*place])).collect());
    if let Ok(ControllerResponse::Deletion(Ok(()))) = shard.controller.submit(ControllerRequest::Deletion(request)).await {
        for (place, reason) in due {
            let entry = &entries[place];
            // Somebody may have brought it back meanwhile.
            if entry.partitions > 0 && shard.image().live_topic(entry.id).is_none() {
                log_removal(&entry.hidden_name, reason);
            }
        }
    }
    // A success changes the notes, which ends this pause.
    RETRY
}

fn log_removal(topic: &str, reason: Reason) {
    match reason {
        Reason::Expired => tracing::info!(topic, "removed a deleted topic for good: {}", reason.words()),
        Reason::Space | Reason::Limit => tracing::warn!(topic, "removed a deleted topic before its time: {}", reason.words()),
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
