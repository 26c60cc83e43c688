//! The partitions of deleted topics: closes them, opens them again, and lets their producers go on after a return.
//!
//! `coreline_metadata::deleted` says which ones rest. The shard keeps only their ids, and `storage/src/disks/resting.rs` closes their logs.

use std::collections::BTreeSet;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::ProducerId;
use coreline_wire::record::BatchHeader;

use crate::metadata::{ConfigResource, MetadataDelta, MetadataImage};
use crate::partition::claim::Claim;
use crate::partition::election::succession::Trust;
use crate::partition::messages::LogSize;
use crate::partition::role::LostLeads;
use crate::partition::{Partition, PartitionManager};
use crate::purgatory::Watermark;
use crate::runtime::yield_budget::Pace;

/// Closing a partition takes about as long as this number of lookups, because its memory is freed.
pub(in crate::partition) const STEPS_OF_A_CLOSING: usize = 8;

impl<D: Disk> PartitionManager<D> {
    /// Closes the partitions that rest from this delta on. They have their new settings already, so nothing cleans their logs.
    pub(in crate::partition) async fn rest_deleted(&self, image: &MetadataImage, delta: &MetadataDelta, pace: &mut Pace) {
        let topics = match delta.features_changed || delta.configs_changed.contains(&ConfigResource::broker_default()) {
            true => BTreeSet::from_iter(image.topics().map(|topic| topic.id)),
            false => delta.topics_renamed.iter().copied().chain(delta.partitions_changed.iter().map(|id| id.topic)).collect(),
        };
        for topic in topics.into_iter().filter_map(|id| image.topic(id)).filter(|topic| image.is_inert(topic)) {
            for (id, _) in topic.numbered().filter(|(_, now)| !now.is_moving()) {
                pace.step().await;
                if let Ok(partition) = self.get(id) {
                    self.remove(id);
                    self.rest(id, matches!(*partition.trust.borrow(), Trust::Proven));
                    pace.steps(STEPS_OF_A_CLOSING).await;
                }
            }
        }
    }

    /// `is_proven` says that its log has been in sync in this run.
    pub(in crate::partition) fn rest(&self, id: TopicPartition, is_proven: bool) {
        self.resting.borrow_mut().insert(id, is_proven);
        self.stores().rest_log(id);
        self.closer.wake();
    }

    /// Waits until a log that is to rest is open.
    pub async fn wait_for_logs_to_close(&self) {
        self.closer.wait_until(|| self.stores().has_logs_to_close()).await;
    }

    pub(in crate::partition) fn rests(&self, id: TopicPartition) -> bool {
        self.resting.borrow().contains_key(&id)
    }

    /// The size of a log that rests.
    pub(in crate::partition) fn resting_size(&self, id: TopicPartition) -> Option<LogSize> {
        let (bytes, disk) = self.stores().resting_bytes(id).zip(self.stores().home(id)).filter(|_| self.rests(id))?;
        Some(LogSize { bytes, offset_lag: 0, disk, future: self.stores().arrival(id).map(|arrival| (arrival, 0)) })
    }

    /// Opens a log that rests for as long as it moves to another disk.
    pub(in crate::partition) async fn move_resting(&self, id: TopicPartition, disk: usize) -> ErrorCode {
        let (_changes, image) = (self.changes.lock().await, self.image());
        let Some(name) = image.topic_name(id.topic).filter(|_| self.rests(id)) else { return ErrorCode::ReplicaNotAvailable };
        let moving = async {
            self.stores().open_log_unloaded(id, (self.resolve)(&image, name).log).await?;
            self.stores().move_log(id, disk).await
        };
        let moving = moving.await;
        self.stores().rest_log(id);
        self.closer.wake();
        moving.map_or(ErrorCode::KafkaStorageError, |()| ErrorCode::None)
    }
}

impl<D: Disk> Partition<D> {
    /// True while its topic is deleted and kept.
    pub(in crate::partition) fn is_deleted(&self) -> bool {
        self.closed().is_some_and(|closed| closed.is_deleted)
    }

    /// At its deletion: requests that wait end as they do when the lead is lost, which they check anyway.
    pub(in crate::partition) fn end_waits(&self) {
        self.lost_leads.set(LostLeads { count: self.lost_leads.get().count + 1, high_watermark: self.high_watermark.get() });
        [&self.high_watermark, &self.stable, &self.ack_end, &self.acks_limit].into_iter().for_each(Watermark::interrupt);
    }

    /// True if its topic was ever deleted, or a takeover has opened it.
    #[inline(always)]
    pub(in crate::partition) fn may_lack_batches(&self) -> bool {
        self.config.borrow().may_lack_batches
    }

    /// Before a batch is appended to such a topic. False while the producer's last transaction still waits for its marker here.
    #[inline(never)]
    pub(in crate::partition) fn make_way_for(&self, header: &BatchHeader, claim: Option<&Claim>) -> bool {
        let config = self.config.borrow();
        if let Some(fork) = config.bounds.as_ref().filter(|_| config.is_taken_over).and_then(|bounds| bounds.forks.get(&self.id.partition))
        {
            // The lost site had the batches in between. One that is not ahead may be a retry, which has to be recognized.
            let known = self.log.producer(ProducerId::new(header.producer_id));
            if known.is_some_and(|known| (header.producer_epoch, header.base_sequence) > (known.epoch.get(), known.last_sequence)) {
                self.log.release_sequence(header, (fork.last_epoch + 1).into());
            }
        }
        let Some(past) = config.past.as_ref().filter(|_| header.producer_id >= 0) else { return true };
        if let Some(owed) = past.owed_to(ProducerId::new(header.producer_id), self.id.partition) {
            return claim == Some(&Claim::Marker(*owed));
        }
        // The producer may have counted on in another topic with this name, or have begun anew.
        if let Some((leader_epoch, _)) = past.returned.filter(|(_, partitions)| self.id.partition < *partitions) {
            self.log.release_sequence(header, leader_epoch);
        }
        true
    }
}
