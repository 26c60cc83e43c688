//! The partitions of a shard with several disks: closes those of a disk that has failed, and answers where each is or shall go.

use std::time::Duration;

use coreline_storage::disks::Trouble;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;

use crate::partition::PartitionManager;
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue};
use crate::runtime::yield_budget::Pace;
use crate::time;

/// Beside a disk that hangs, work that takes this long is not waited for.
const PATIENCE: Duration = Duration::from_secs(1);

impl<D: Disk> PartitionManager<D> {
    /// Fences the partitions of disks that are offline, and ends the waits of producers for those that hang.
    pub fn follow_disks(&self) {
        for (id, trouble) in self.stores().troubled() {
            let Ok(partition) = self.get(id) else { continue };
            match trouble {
                Trouble::Offline => {
                    self.remove(id);
                    self.wait_for_disk(id);
                }
                Trouble::Hung => {
                    partition.ack_end.interrupt();
                    partition.high_watermark.interrupt();
                }
                Trouble::Full => {}
            }
        }
    }

    /// Fences a partition without calling it damaged, so that it is not emptied.
    pub(in crate::partition) fn wait_for_disk(&self, id: TopicPartition) {
        self.fenced.borrow_mut().insert(id);
        self.roomless.borrow_mut().insert(id);
    }

    /// Runs work that must not be cancelled. If one of several disks hangs it goes on by itself, and the result is `None`.
    pub async fn unless_a_disk_hangs<T: 'static>(&self, name: &'static str, work: impl Future<Output = T> + 'static) -> Option<T> {
        if !self.stores().node().are_several() {
            return Some(work.await);
        }
        let mut working = std::pin::pin!(task_queue::spawn(Queue::Background, name, work).detach());
        loop {
            let done = clock::within(PATIENCE, &mut working).await;
            if done.is_some() || self.stores().node().volumes().iter().any(|volume| volume.hangs()) {
                return done.flatten();
            }
        }
    }

    /// Begins to move each replica to a disk (KIP-113). One that is not here yet will be created there.
    pub(in crate::partition) async fn move_logs(&self, moves: &[(TopicPartition, usize)]) -> Vec<ErrorCode> {
        let (mut pace, mut codes) = (Pace::new(), Vec::with_capacity(moves.len()));
        for &(id, disk) in moves {
            pace.step().await;
            let code = self.move_log(id, disk).await;
            if let (ErrorCode::None, Ok(partition)) = (code, self.get(id)) {
                partition.placed_at.set(Some(time::now()));
            }
            codes.push(code);
        }
        codes
    }

    pub(in crate::partition) async fn move_log(&self, id: TopicPartition, disk: usize) -> ErrorCode {
        // KIP-1066. A replica's own disk cancels its move, cordoned or not.
        let is_at_home = (self.get(id).is_ok() || self.rests(id)) && self.stores().home(id) == Some(disk);
        if self.stores().node().volumes()[disk].is_cordoned() && !is_at_home {
            return ErrorCode::InvalidReplicaAssignment;
        }
        match self.get(id) {
            Ok(partition) => match self.stores().move_log(id, disk).await {
                Ok(()) => ErrorCode::None,
                Err(error) => {
                    tracing::warn!(partition = %id, topic = %partition.topic, %error, "refused to move a partition to another directory");
                    ErrorCode::KafkaStorageError
                }
            },
            Err(code @ ErrorCode::KafkaStorageError) => code,
            Err(_) if !self.stores().node().are_several() => ErrorCode::None,
            Err(_) if self.rests(id) => Box::pin(self.move_resting(id, disk)).await,
            Err(_) => {
                self.stores().prefer(id, disk);
                ErrorCode::ReplicaNotAvailable
            }
        }
    }
}
