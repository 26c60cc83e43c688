//! The loop that begins a shard's uploads. Each begins when it is due, whatever the others do.
//!
//! In rounds, all would read and sum their packs at the same time, and then all wait for the store.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use coreline_storage::io::Disk;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::tasks::{Partitions, look_every, tick};
use crate::partition::{Partition, PartitionManager};
use crate::runtime::clock;
use crate::tier::{Duty, SLOT_PAUSE, Tiering};
use crate::time;

/// The pause after a failed upload doubles so many times, up to half a minute.
const DOUBLINGS_MAX: u32 = 5;

/// Runs until the shard stops.
pub(super) async fn upload<D: Disk>((partitions, tiering): (Partitions<D>, Rc<Tiering>)) {
    while !tiering.is_stopping() && tick(&tiering).await {
        let is_left_behind = Rc::new(Cell::new(false));
        let (own, tiering, shared) = (Rc::clone(&partitions), Rc::clone(&tiering), Rc::clone(&is_left_behind));
        partitions.unless_a_disk_hangs("tier_upload", async move { work_off(&own, &tiering, &shared).await }).await;
        is_left_behind.set(true);
    }
}

/// Uploads until nothing is due. Once it is left behind with a disk that hangs, it only ends the uploads that it has begun.
async fn work_off<D: Disk>(partitions: &PartitionManager<D>, tiering: &Rc<Tiering>, is_left_behind: &Cell<bool>) {
    let (mut waiting, mut running, mut busy) = (VecDeque::new(), FuturesUnordered::new(), BTreeSet::new());
    let mut may_be_due = true;
    loop {
        if is_left_behind.get() || tiering.is_stopping() || !tiering.node.may_upload() {
            waiting.clear();
        } else if may_be_due && waiting.is_empty() {
            waiting = partitions.tiered(|partition| !busy.contains(&partition.id) && partition.is_upload_due()).await.into();
            may_be_due = false;
        }
        while running.len() < tiering.node.uploads_max
            && let Some(partition) = waiting.pop_front()
        {
            busy.insert(partition.id);
            running.push(async move { (partition.id, partition.upload_in_a_slot(partitions, tiering).await) });
        }
        match clock::within(look_every(tiering), running.next()).await {
            Some(Some((id, has_grown))) => {
                busy.remove(&id);
                // After an upload that came to nothing, the next look waits.
                may_be_due |= has_grown;
            }
            Some(None) => return,
            None => may_be_due = true,
        }
    }
}

impl<D: Disk> Partition<D> {
    fn is_upload_due(&self) -> bool {
        let has_paused = self.tiered.failures.get().is_none_or(|(_, until)| time::now() >= until);
        has_paused && self.led_tier().is_some_and(|(tier, _)| self.upload_due_to(&tier).is_some())
    }

    /// True if the tier has grown.
    async fn upload_in_a_slot(&self, partitions: &PartitionManager<D>, tiering: &Rc<Tiering>) -> bool {
        let Some(slot) = tiering.upload_slot().await.filter(|_| !self.log.is_disk_hung()) else { return false };
        let outcome = Box::pin(self.upload(partitions, tiering)).await;
        drop(slot);
        tiering.note(self.id, Duty::Upload, &outcome);
        let failures = self.tiered.failures.get().map_or(0, |(failures, _)| failures + 1).min(DOUBLINGS_MAX);
        let pause = look_every(tiering) * ((1 << failures) - 1);
        self.tiered.failures.set(outcome.is_err().then(|| (failures, time::now() + pause)));
        // Other shards wait for the slots too.
        outcome == Ok(true) && tiering.sleep(SLOT_PAUSE * 2).await
    }
}
