//! Writes the records that a share group has rejected or given up on to its dead-letter topic (KIP-1191).
//!
//! The debt is stored first and cleared afterwards, so a failover may repeat a dead letter but loses none. Diverges: the letters wait for a
//! topic that is unavailable or set up wrongly, where Kafka drops them. Without such a topic, the log names the records that are given up.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coreline_health::health::StuckQueue;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::record::BatchBuilder;

use super::batches::ReadBatches;
use super::calls::{self, Backoff, Errand};
use super::queue::ShareQueue;
use crate::config::effective;
use crate::controller::{ControllerRequest, ControllerResponse, NewTopic};
use crate::coordinator::share::delivery::{DeadLetters, Delivery};
use crate::limits;
use crate::metrics::Counter;
use crate::protocol_text;
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::time;

/// A batch takes no further letter from this size on.
const BATCH_BYTES: usize = 256 << 10;
/// Enough for the lengths and deltas of a record with six headers.
const FRAMING_BYTES: usize = 48;
/// Shortest time between two log lines about the records that a queue gives up.
const LOGGED_EVERY: Duration = Duration::from_secs(1);
/// Most stuck queues that a shard names.
const NAMED_MAX: usize = 8;

/// Why letters were not written.
enum Failure {
    Passing(ErrorCode),
    Lasting(String),
}

impl From<ErrorCode> for Failure {
    fn from(error: ErrorCode) -> Failure {
        // The second: too few nodes are up to create the topic.
        let passes = error.is_retriable() && error != ErrorCode::CorruptMessage || error == ErrorCode::InvalidReplicationFactor;
        if passes { Failure::Passing(error) } else { Failure::Lasting(error.to_string()) }
    }
}

pub(super) fn are_due(queue: &ShareQueue) -> bool {
    queue.delivery.borrow().as_ref().is_some_and(|delivery| delivery.dead_letters().next().is_some())
}

/// Runs until the queue is retired.
pub(super) async fn run(shard: &Rc<Shard>, queue: &ShareQueue) {
    let mut backoff = Backoff::default();
    let (group, partition) = (queue.key.group(), queue.key.partition);
    loop {
        queue.keeper.wait_until(|| are_due(queue)).await;
        let letters: Vec<DeadLetters> = queue.delivery.borrow().iter().flat_map(Delivery::dead_letters).collect();
        if !queue.until_stored(queue.wanted.get()).await {
            return;
        }
        let terms = queue.terms();
        let topic = &terms.settings.errors_deadletterqueue_topic_name;
        let written = if topic.is_empty() { Ok(Offset::MAX) } else { Box::pin(write(shard, queue, topic, &letters)).await };
        let end = match written {
            Ok(end) => end,
            Err(Failure::Passing(error)) => {
                queue.obstacle.take();
                if backoff.wait().await {
                    tracing::warn!(group, %partition, topic, %error, "cannot write dead letters; trying again");
                }
                continue;
            }
            Err(Failure::Lasting(reason)) => {
                if queue.obstacle.borrow().as_ref() != Some(&reason) {
                    tracing::warn!(group, %partition, topic, reason, "dead letters wait until their topic is set up");
                    queue.obstacle.replace(Some(reason));
                }
                backoff.wait().await;
                continue;
            }
        };
        queue.obstacle.take();
        let counter = if topic.is_empty() {
            let offset = letters[0].offsets.start;
            tracing::warn!(group, %partition, %offset, "dead letters that waited are dropped: the group no longer names a topic for them");
            Counter::DeadLettersLost
        } else {
            Counter::DeadLettersWritten
        };
        shard.metrics.add(counter, letters.iter().map(|some| (some.offsets.end.min(end) - some.offsets.start).max(0) as u64).sum());
        queue.change(|delivery| delivery.archive(&letters, end));
        backoff = Backoff::default();
    }
}

/// Logs the records that reach the delivery limit without a dead-letter topic. Runs until it is cancelled.
pub(super) async fn log_given_up(shard: &Shard, queue: &ShareQueue) {
    loop {
        queue.keeper.wait_until(|| queue.given_up.get().0 > 0).await;
        let ((records, last_offset), id) = (queue.given_up.take(), queue.key.partition);
        tracing::warn!(
            group = queue.key.group(), topic = shard.image().topic_name(id.topic).map(|name| &**name), partition = id.partition, records, %last_offset,
            "a share group without a dead-letter topic gives records up at share.delivery.count.limit"
        );
        clock::sleep(LOGGED_EVERY).await;
    }
}

/// The groups of this shard whose letters wait for the operator.
pub(in crate::shard) fn stuck(shard: &Shard) -> BTreeSet<StuckQueue> {
    let describe = |queue: &Rc<ShareQueue>| {
        let why = queue.obstacle.borrow().clone()?;
        Some(StuckQueue {
            group: queue.key.group().to_owned(),
            topic: queue.terms().settings.errors_deadletterqueue_topic_name.clone(),
            why,
        })
    };
    let of_group = |queues: &BTreeMap<TopicPartition, Rc<ShareQueue>>| queues.values().find_map(describe);
    shard.share.queues.borrow().values().filter_map(of_group).take(NAMED_MAX).collect()
}

/// Appends one batch. Returns the offset below which it has all letters.
async fn write(shard: &Rc<Shard>, queue: &ShareQueue, topic: &str, letters: &[DeadLetters]) -> Result<Offset, Failure> {
    let (target, bytes_max) = destination(shard, topic, queue.key.partition.partition).await?;
    let (batch, end) = compose(shard, queue, letters, bytes_max).await?;
    let batch = batch.build().map_err(|error| Failure::Lasting(error.to_string()))?;
    calls::call(shard, target, Errand::Append(batch.into())).await?;
    Ok(end)
}

/// The partition that takes the letters of `source`, and its largest batch.
async fn destination(shard: &Shard, name: &str, source: i32) -> Result<(TopicPartition, usize), Failure> {
    let lasting = |reason: &str| Err(Failure::Lasting(reason.to_owned()));
    let broker = shard.config.effective(&shard.image());
    if name.starts_with("__") || !name.starts_with(&broker.errors_deadletterqueue_topic_name_prefix) {
        return lasting("the topic's name must start with the broker's errors.deadletterqueue.topic.name.prefix");
    }
    if shard.image().topic_by_name(name).is_none() {
        if !broker.errors_deadletterqueue_auto_create_topics_enable {
            return lasting("the topic does not exist, and errors.deadletterqueue.auto.create.topics.enable is false");
        }
        create(shard, name).await?;
    }
    let image = shard.image();
    let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let settings = effective::topic_settings(&shard.config, &image, name);
    if !settings.errors_deadletterqueue_group_enable {
        return lasting("the topic's errors.deadletterqueue.group.enable is false");
    }
    let bytes_max = usize::try_from(settings.max_message_bytes).unwrap_or(0).min(limits::SHARE_UNPACKED_BYTES_MAX);
    Ok((TopicPartition { topic: topic.id, partition: source % topic.partitions.len() as i32 }, bytes_max))
}

async fn create(shard: &Shard, name: &str) -> Result<(), Failure> {
    let configs = [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.type", "CreateTime")];
    let configs = configs.into_iter().map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect();
    let topics = vec![NewTopic { name: name.to_owned(), partitions: -1, replication_factor: -1, configs, ..NewTopic::default() }];
    let response = shard.controller.submit(ControllerRequest::CreateTopics { topics, validate_only: false }).await;
    if let ControllerResponse::CreateTopics(answers) = response.map_err(|error| Failure::Passing(error.code()))?
        && let [Err(error)] = &answers[..]
        && error.code != ErrorCode::TopicAlreadyExists
    {
        return Err(error.code.into());
    }
    Ok(())
}

/// The first letters as a batch, and the offset of the first one that is left. A record that is gone or too large is only named.
async fn compose(
    shard: &Shard,
    queue: &ShareQueue,
    letters: &[DeadLetters],
    bytes_max: usize,
) -> Result<(BatchBuilder, Offset), ErrorCode> {
    let (source, copies) = (queue.key.partition, queue.terms().settings.errors_deadletterqueue_copy_record_enable);
    let topic = shard.image().live_topic(source.topic).map(|topic| topic.name.clone()).ok_or(ErrorCode::UnknownTopicId)?;
    let (mut batch, mut read, mut pace) = (BatchBuilder::new(), None::<ReadBatches>, Pace::new());
    for some in letters {
        let cause = if some.is_rejected { protocol_text::dead_letter_rejected() } else { protocol_text::dead_letter_exhausted() };
        let (partition, deliveries) = (source.partition.to_string(), some.deliveries.to_string());
        for offset in (some.offsets.start.get()..some.offsets.end.get()).map(Offset::new) {
            if copies && read.as_ref().is_none_or(|read| !read.has(offset, false)) {
                read = match ReadBatches::read(shard, queue, offset, false).await {
                    Err(ErrorCode::CorruptMessage) => None,
                    other => Some(other?),
                };
            }
            let record = if let Some(read) = &mut read { read.record(offset).await } else { None };
            let (key, value) = record.map_or((None, None), |record| (record.key, record.value));
            let number = offset.to_string();
            let headers = [
                ("__dlq.errors.topic", &*topic),
                ("__dlq.errors.partition", &partition),
                ("__dlq.errors.offset", &number),
                ("__dlq.errors.group", queue.key.group()),
                ("__dlq.errors.delivery.count", &deliveries),
                ("__dlq.errors.message", &cause),
            ];
            let texts = headers.iter().map(|(name, text)| name.len() + text.len());
            let fits =
                batch.size_bytes() + FRAMING_BYTES + key.into_iter().chain(value).map(<[u8]>::len).chain(texts).sum::<usize>() <= bytes_max;
            if batch.record_count() > 0 && (!fits || batch.size_bytes() >= BATCH_BYTES) {
                return Ok((batch, offset));
            }
            batch.push(
                time::now_ms(),
                key.filter(|_| fits),
                value.filter(|_| fits),
                &headers.map(|(name, text)| (name, Some(text.as_bytes()))),
            );
            pace.step().await;
        }
    }
    Ok((batch, Offset::MAX))
}
