//! Finds the offset at which a log of the old site parts from the live one, as a follower does with its leader (KIP-279).
//!
//! A promoted site writes in leader epochs far above those of its source, so an epoch belongs to one site. The last common batch is read
//! all the same: a partition that both sites have added begins with epoch 0 on both. Where the live site has deleted that batch, its
//! [`Fork`] takes its place. What cannot be shown to be common is cut, and is doubtful where the live site has deleted its offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use coreline_client::batches::Position;
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_wire::message::standby::{Cut, Fork, TailKind};
use coreline_wire::record::BatchHeader;
use coreline_wire::{TopicId, TopicPartition};
use uuid::Uuid;

use super::cutback::{Cutback, Reader};
use crate::compaction::is_same;
use crate::copy::clusters::Clusters;
use crate::copy::copier::first_batch;
use crate::copy::trouble::{OnSide, Outcome};
use crate::migrate::survey::LATER_EPOCHS;
use crate::topics::epoch_ends;

/// A partition on the site that rejoins.
pub(super) struct Ours {
    pub(super) id: TopicId,
    pub(super) offsets: Range<i64>,
    pub(super) leader_epoch: i32,
    /// That of its last batch, which an emptied log remembers too. It is -1 until the site is locked.
    pub(super) last_epoch: i32,
    /// The kind of the files for the records that the live site lacks.
    pub(super) kind: TailKind,
}

/// A partition on the live site.
pub(super) struct Live {
    /// It differs from the old site's if the live site has opened a fallback.
    pub(super) id: TopicId,
    pub(super) offsets: Range<i64>,
    pub(super) leader_epoch: i32,
    pub(super) is_compacted: bool,
}

/// How a log of the old site relates to the live one.
pub(super) struct Divergence {
    /// `None` if the live site has all its records.
    pub(super) cutback: Option<Cutback>,
    /// The live log can be copied behind what stays.
    pub(super) can_go_on: bool,
}

impl Live {
    /// Whether the live site has imported the partition since this epoch, so that its fork lies in or after it.
    fn is_later_than(&self, epoch: i32) -> bool {
        self.leader_epoch.saturating_sub(epoch) >= LATER_EPOCHS / 2
    }

    /// The first batch at or after this offset.
    fn next(&self, source: &mut Cluster, partition: &Partition, offset: i64) -> Outcome<Option<BatchHeader>> {
        let offset = Some(offset.max(self.offsets.start)).filter(|offset| *offset < self.offsets.end);
        offset.map_or(Ok(None), |offset| first_batch(None, source, partition, offset)).on_source()
    }
}

/// The offsets that the old site has written after the fork, and has deleted since.
pub(super) fn deleted(source: &mut Cluster, partition: &Partition, ours: &Ours, live: &Live) -> Outcome<Option<Range<i64>>> {
    if ours.offsets.start == 0 || !live.is_later_than(ours.leader_epoch) {
        return Ok(None);
    }
    let fork = source.fork_of(TopicPartition { topic: live.id, partition: partition.1 }).on_source()?;
    Ok(fork.map(|fork| fork.offset..ours.offsets.start).filter(|offsets| !offsets.is_empty()))
}

/// The old site is the target. `live` is `None` if the source lacks the partition.
pub(super) fn find(clusters: &mut Clusters, partition: &Partition, ours: Ours, live: Option<Live>) -> Outcome<Divergence> {
    let Ours { id, offsets: ours, last_epoch, kind, .. } = ours;
    let last = if ours.is_empty() { None } else { first_batch(None, &mut clusters.target, partition, ours.end - 1).on_target()? };
    let Some(last) = last else {
        let Some(live) = live.filter(|live| ours.end <= live.offsets.end) else {
            return Ok(Divergence { cutback: None, can_go_on: false });
        };
        let next = if ours.end > 0 { live.next(&mut clusters.source, partition, ours.end)? } else { None };
        // The epochs of a log never go back.
        return Ok(Divergence {
            cutback: None,
            can_go_on: !is_in_gap(next, ours.end) && next.map_or(live.leader_epoch, |next| next.partition_leader_epoch) >= last_epoch,
        });
    };
    let last_epoch = last.partition_leader_epoch.max(0);
    let address = TopicPartition { topic: id, partition: partition.1 };
    let (common_end, doubtful_end) = match &live {
        Some(live) => match common_end(clusters, partition, &ours, last_epoch, live)? {
            None if ours.start < live.offsets.start => {
                // A fork says nothing about the epochs that the live site has written since.
                let fork = clusters.source.fork_of(TopicPartition { topic: live.id, ..address }).on_source()?;
                let fork = fork.filter(|_| live.is_later_than(last_epoch));
                let end = fork.map_or(Ok(None), |fork| end_by_fork(&mut clusters.target, partition, fork, &ours)).on_target()?;
                (end, fork.map_or(ours.end, |fork| fork.offset).min(live.offsets.start).min(ours.end))
            }
            found => (found, ours.start),
        },
        None => (None, ours.start),
    };
    let (from, missing_from) = (common_end.unwrap_or(ours.start), common_end.unwrap_or(doubtful_end).max(ours.start));
    let (cut, aborted) = (Cut { offset: from, last_epoch }, open_transactions(&mut clusters.target, partition, from..missing_from));
    let mut cutback =
        Cutback { partition: partition.clone(), address, cut, end: ours.end, kind, missing_from, aborted: aborted.on_target()? };
    let Some(live) = live.filter(|live| from <= live.offsets.end) else {
        return Ok(Divergence { cutback: Some(cutback), can_go_on: false });
    };
    if from == ours.end {
        return Ok(Divergence { cutback: None, can_go_on: true });
    }
    let next = live.next(&mut clusters.source, partition, from)?;
    // A promotion aborts what is open, with markers right behind what it has kept. Compaction and retention forget those transactions.
    if (live.is_compacted || from <= live.offsets.start) && common_end.is_some() {
        cutback.aborted = open_transactions(&mut clusters.target, partition, ours.start..from).on_target()?;
    } else if next.is_some_and(|next| next.attributes.is_control()) && common_end.is_some() {
        cutback.aborted = aborted_by_markers(&mut clusters.source, partition, id, from..live.offsets.end).on_source()?;
    }
    // A replica tells the void batches from their successors by the epoch.
    let is_later = next.map_or(live.leader_epoch, |next| next.partition_leader_epoch) > last_epoch;
    Ok(Divergence { cutback: Some(cutback), can_go_on: is_later && !is_in_gap(next, from) })
}

/// Whether the live site has left this offset out. A log that ends there cannot take the batch of that gap.
fn is_in_gap(next: Option<BatchHeader>, offset: i64) -> bool {
    next.is_some_and(|next| next.is_gap() && next.base_offset < offset)
}

/// By producer id, the first offsets of the transactions that began before these offsets, and that the markers at their start abort.
fn aborted_by_markers(
    cluster: &mut Cluster,
    partition: &Partition,
    id: TopicId,
    offsets: Range<i64>,
) -> Result<BTreeMap<i64, i64>, ClientError> {
    let mut aborted = BTreeMap::new();
    for offset in offsets.clone() {
        let Some(marker) = first_batch(None, cluster, partition, offset)?.filter(|header| header.attributes.is_control()) else { break };
        // An answer from the tier lists only the transactions of its own batches, so each marker may need its own question.
        if !aborted.contains_key(&marker.producer_id) {
            let position = Position { topic_id: Uuid::from_bytes(id.0), ..Position::new(partition.clone(), offset) };
            aborted.extend(cluster.aborted_at(&position)?.into_iter().filter(|(_, first)| *first < offsets.start));
        }
    }
    Ok(aborted)
}

/// By producer id, the first offsets of the transactions that have no marker in this part of a log.
fn open_transactions(cluster: &mut Cluster, partition: &Partition, offsets: Range<i64>) -> Result<BTreeMap<i64, i64>, ClientError> {
    let (mut reader, mut open) = (Reader::new(partition, offsets.start, offsets.end), BTreeMap::new());
    while let Some((header, _)) = reader.next(cluster)? {
        if header.attributes.is_control() {
            open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() && header.record_count > 0 {
            open.entry(header.producer_id).or_insert(header.base_offset);
        }
    }
    Ok(open)
}

/// The offset up to which both logs are the same; `None` if no batch is known to be in both.
fn common_end(clusters: &mut Clusters, partition: &Partition, ours: &Range<i64>, last_epoch: i32, live: &Live) -> Outcome<Option<i64>> {
    let mut asked = last_epoch.min(live.leader_epoch);
    while asked >= 0 {
        let (common, their_end) = epoch_end(&mut clusters.source, partition, asked).on_source()?;
        let (own, own_end) = match common {
            ..0 => break,
            _ if common >= last_epoch => (last_epoch, ours.end),
            _ => epoch_end(&mut clusters.target, partition, common).on_target()?,
        };
        let (epoch, end) = (common.min(asked), own_end.min(their_end).min(ours.end).min(live.offsets.end));
        if (0..epoch).contains(&own) {
            asked = own;
            continue;
        }
        if end <= ours.start.max(live.offsets.start) {
            break;
        }
        let Some(own) = first_batch(None, &mut clusters.target, partition, end - 1).on_target()? else { break };
        let theirs = first_batch(None, &mut clusters.source, partition, end - 1).on_source()?;
        let is_common = match theirs.filter(|theirs| theirs.base_offset < end && own.base_offset < end && own.record_count > 0) {
            Some(theirs) => is_same(&theirs, &own),
            // Compaction has removed it on one side. Then the epochs have to show that the live site has imported this partition.
            None => live.is_later_than(epoch),
        };
        if is_common {
            return Ok(Some(end));
        }
        // Two standbys that were both promoted have written in the same epochs.
        asked = epoch - 1;
    }
    Ok(None)
}

/// The same for a live log that begins after that offset.
fn end_by_fork(cluster: &mut Cluster, partition: &Partition, fork: Fork, ours: &Range<i64>) -> Result<Option<i64>, ClientError> {
    if fork.last_epoch < 0 {
        return Ok(None);
    }
    let (own, own_end) = epoch_end(cluster, partition, fork.last_epoch)?;
    Ok((own == fork.last_epoch).then(|| fork.offset.min(own_end).clamp(ours.start, ours.end)))
}

/// The largest epoch of a log that is not above this one, and its end.
fn epoch_end(cluster: &mut Cluster, partition: &Partition, epoch: i32) -> Result<(i32, i64), ClientError> {
    cluster.retry(|cluster| {
        let partitions = std::slice::from_ref(partition);
        let node = cluster.by_leader(partitions)?.into_keys().next().unwrap_or(-1);
        let found = epoch_ends(cluster, node, partitions, |_| (epoch, -1))?.pop().map(|(_, found)| found).unwrap_or_default();
        ClientError::check(found.error_code, None, || named(partition)).map(|()| (found.leader_epoch, found.end_offset))
    })
}
