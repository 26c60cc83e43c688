//! A coordinator's log: the partitions of its internal topic that this node leads, whichever shards own them.
//!
//! Appends take the same path as a client's with acks=all; reads return whole batches in memory.

use std::cell::OnceCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coreline_storage::log::Reader;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::batch::Batches;

use super::Shard;
use crate::config::{self, Config};
use crate::controller::{ControllerRequest, ControllerResponse, NewTopic};
use crate::coordinator::{CoordinatorLog, LogRead};
use crate::fetch_session::FetchWant;
use crate::partition::claim::Claim;
use crate::partition::messages::{
    Acks, Appender, EpochQuery, FetchPart, OffsetQuery, PartitionReply, PartitionRequest, ProducePart, Source,
};
use crate::partition::read::lookup::marker;
use crate::planted::planted;
use crate::request::Chunk;
use crate::runtime::clock;
use crate::shard::messages::{ShardReply, ShardRequest};
use crate::spare::List;
use crate::stage::StageStamps;
use crate::time::monotonic_us;

/// Bytes per read while loading.
const READ_BYTES: i32 = 1 << 20;
/// Interval and number of retries while the partition's shard does not know the new leader epoch yet.
const BEHIND_POLL: Duration = Duration::from_millis(5);
const BEHIND_POLLS_MAX: usize = 200;

/// The log of one internal topic.
pub struct TopicLog {
    /// Set while the shard starts, before the driver runs.
    shard: Rc<OnceCell<Weak<Shard>>>,
    name: &'static str,
    /// Returns the settings for creating the topic.
    new_topic: fn(&Config) -> NewTopic,
}

impl TopicLog {
    /// Creates the log of the topic `name`. The shard may be set later.
    pub fn new(shard: Rc<OnceCell<Weak<Shard>>>, name: &'static str, new_topic: fn(&Config) -> NewTopic) -> TopicLog {
        TopicLog { shard, name, new_topic }
    }

    fn shard(&self) -> Result<Rc<Shard>, ErrorCode> {
        self.shard.get().and_then(Weak::upgrade).ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    fn locate(&self, partition: i32) -> Result<TopicPartition, ErrorCode> {
        let image = self.shard()?.image();
        let topic = image.topic_by_name(self.name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        topic.partition(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok(TopicPartition { topic: topic.id, partition })
    }

    async fn ask(&self, id: TopicPartition, request: PartitionRequest) -> Result<PartitionReply, ErrorCode> {
        let shard = self.shard()?;
        let owner = shard.layout.owner(id);
        match shard.mesh.call(owner, ShardRequest::Partition(request)).await {
            Ok(ShardReply::Partition(reply)) => Ok(reply),
            Ok(_) => Err(ErrorCode::UnknownServerError),
            Err(_) => Err(ErrorCode::NotLeaderOrFollower),
        }
    }
}

/// The settings for creating a coordinator's topic, which is compacted. Without a factor the controller chooses by the number of nodes.
pub(super) fn compacted_topic(
    name: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    configs: impl IntoIterator<Item = (&'static str, String)>,
) -> NewTopic {
    let configs = [("cleanup.policy", "compact".to_owned())].into_iter().chain(configs);
    let configs = configs.map(|(key, value)| (key.to_owned(), Some(value))).collect();
    NewTopic { name: name.to_owned(), partitions, replication_factor: replication_factor.unwrap_or(-1), configs, ..NewTopic::default() }
}

/// The value of a setting, unless that is its default.
pub(super) fn if_set<T>(config: &Config, key: &str, value: T) -> Option<T> {
    config.entry(key).filter(|(_, entry)| entry.source != config::Source::Default).map(|_| value)
}

impl CoordinatorLog for TopicLog {
    async fn create_topic(&self) -> Result<(), ErrorCode> {
        let shard = self.shard()?;
        if shard.image().topic_by_name(self.name).is_some() {
            return Ok(());
        }
        let request = ControllerRequest::CreateTopics { topics: vec![(self.new_topic)(&shard.config)], validate_only: false };
        let response = shard.controller.submit(request).await.map_err(|error| error.code())?;
        let ControllerResponse::CreateTopics(mut answers) = response else { return Err(ErrorCode::UnknownServerError) };
        match answers.pop().ok_or(ErrorCode::UnknownServerError)? {
            Err(error) if error.code != ErrorCode::TopicAlreadyExists => Err(error.code),
            _ => Ok(()),
        }
    }

    async fn append(&self, partition: i32, epoch: LeaderEpoch, batch: Bytes, claim: Option<Claim>) -> Result<Offset, ErrorCode> {
        let id = self.locate(partition)?;
        let epoch = if planted!(OldCoordinatorAppends) { LeaderEpoch::NONE } else { epoch };
        // No deadline: an append that timed out could still appear in the log later, and the coordinator must know its result. The driver
        // answers its clients in time anyway.
        let request = PartitionRequest::Produce {
            acks: Acks::All,
            timeout_ms: i32::MAX,
            appender: Appender::Coordinator { epoch },
            claim: claim.map(Arc::new),
            stamps: StageStamps::start(monotonic_us()),
            parts: List::of(ProducePart { partition: id, records: batch }),
        };
        let PartitionReply::Produced(answers, _) = self.ask(id, request).await? else { return Err(ErrorCode::UnknownServerError) };
        let produced = answers.first().ok_or(ErrorCode::UnknownServerError)?;
        match produced.error {
            ErrorCode::None if produced.base_offset == Offset::NONE => Err(ErrorCode::DuplicateSequenceNumber),
            ErrorCode::None => Ok(produced.base_offset),
            error => Err(error),
        }
    }

    async fn end(&self, partition: i32, epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
        let id = self.locate(partition)?;
        // The current epoch ends at the end of the log.
        let query = EpochQuery { partition: id, leader_epoch: epoch, current_leader_epoch: epoch };
        for _ in 0..BEHIND_POLLS_MAX {
            let found = match self.ask(id, PartitionRequest::EpochEnd(List::of(query))).await? {
                PartitionReply::Epochs(found) => found.first().copied().ok_or(ErrorCode::UnknownServerError)?,
                _ => return Err(ErrorCode::UnknownServerError),
            };
            match found.error {
                ErrorCode::None => return Ok(found.end_offset),
                // This shard has applied the publication with the new leader, but the partition's own shard has not yet.
                ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownLeaderEpoch | ErrorCode::NotLeaderOrFollower => {
                    clock::sleep(BEHIND_POLL).await;
                }
                error => return Err(error),
            }
        }
        Err(ErrorCode::UnknownLeaderEpoch)
    }

    async fn read(&self, partition: i32, epoch: LeaderEpoch, from: Offset) -> Result<LogRead, ErrorCode> {
        let id = self.locate(partition)?;
        let mut offset = from;
        loop {
            let want = FetchWant {
                fetch_offset: offset,
                max_bytes: READ_BYTES,
                current_leader_epoch: epoch,
                last_fetched_epoch: LeaderEpoch::NONE,
            };
            let parts =
                List::of(FetchPart { partition: id, want, source: Source::Leader, committed_only: false, reader: Reader::Sendfile });
            let PartitionReply::Fetched(answers) = self.ask(id, PartitionRequest::FetchRead { parts, max_bytes: READ_BYTES }).await? else {
                return Err(ErrorCode::UnknownServerError);
            };
            let Some(fetched) = answers.into_iter().next() else { return Err(ErrorCode::UnknownServerError) };
            match fetched.error {
                ErrorCode::None => {
                    let (batches, next) = gather(&fetched.records, offset).await?;
                    return Ok(LogRead { batches, next, high_watermark: fetched.high_watermark });
                }
                // The log may start after the requested offset.
                ErrorCode::OffsetOutOfRange if offset == Offset::ZERO => offset = self.log_start(id, epoch).await?,
                code => return Err(code),
            }
        }
    }
}

impl TopicLog {
    async fn log_start(&self, id: TopicPartition, epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
        let query = OffsetQuery { partition: id, timestamp: marker::EARLIEST, current_leader_epoch: epoch, committed_only: false };
        match self.ask(id, PartitionRequest::ListOffsets(List::of(query))).await? {
            PartitionReply::Offsets(found) => match found.first() {
                Some(found) if found.error == ErrorCode::None => Ok(found.offset),
                found => Err(found.map_or(ErrorCode::UnknownServerError, |found| found.error)),
            },
            _ => Err(ErrorCode::UnknownServerError),
        }
    }
}

/// Joins the chunks of a fetch and splits them into batches. Also returns the offset after the last batch.
async fn gather(records: &[Chunk], from: Offset) -> Result<(Vec<Bytes>, Offset), ErrorCode> {
    let mut joined = BytesMut::with_capacity(records.iter().map(Chunk::len).sum());
    for chunk in records {
        let bytes = chunk.load().await.inspect_err(|error| tracing::error!(%error, "a coordinator's log cannot be read"));
        joined.extend_from_slice(&bytes.map_err(|_| ErrorCode::KafkaStorageError)?);
    }
    let mut next = from;
    let mut batches = Vec::new();
    for batch in Batches::new(joined.freeze()) {
        let (header, raw) = batch.map_err(|error| {
            tracing::error!(%error, "a coordinator's log holds a damaged batch");
            ErrorCode::CorruptMessage
        })?;
        // The first batch may start before the requested offset.
        let end = Offset::new(header.next_offset());
        if end > from {
            batches.push(raw.bytes().clone());
        }
        next = next.max(end);
    }
    Ok((batches, next))
}
