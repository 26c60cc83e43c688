//! DescribeLogDirs (key 35, v1-5): the data directories, the size of each partition in them, and the sizes of their volumes.
//!
//! - v2: flexible
//! - v3: an error code for the whole response
//! - v4: total and usable bytes of the volume (KIP-827)
//! - v5: whether a directory is cordoned (KIP-1066)
//!
//! A partition that moves is listed in its target too, as a future replica. The lag is that of a follower behind the high watermark.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::partition::messages::{LogSize, PartitionReply, PartitionRequest};
use coreline_dataplane::request::{HandlerResult, RequestContext, Response};
use coreline_dataplane::runtime::blocking::volume;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_metadata::MetadataImage;
use coreline_metadata::deleted::former_name;
use coreline_storage::disks::{self, Trouble};
use coreline_storage::io::DiskSpace;
use coreline_wire::TopicPartition;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use kafka_protocol::protocol::Encodable;

use super::codec;

/// A partition by name and id.
type Asked = (String, TopicPartition);

/// Collects the sizes from the owner shards.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeLogDirsRequest = codec::decode(ctx, body)?;
    let mut pace = Pace::new();
    let (gate, mut asked) = (shard.gate(ctx), asked(&shard.image(), &request));
    asked.retain(|(name, _)| !gate.is_kept_from(ResourceType::Topic, former_name(name)));
    pace.steps(asked.len()).await;
    let sizes = sizes(shard, &asked).await?;
    let mut response = DescribeLogDirsResponse::default();
    for (disk, dir) in shard.disks.volumes().iter().enumerate() {
        response.results.push(answer((disk, dir.dir.absolute()), &asked, &sizes, size_of(shard, dir).await));
    }
    pace.steps(asked.len()).await;
    if ctx.api_version < CORDONED_VERSION { codec::encode(ctx, &response) } else { encode_cordoned(&response, shard.disks.volumes()) }
}

/// First version with the cordoned state.
const CORDONED_VERSION: i16 = 5;

/// Encodes version 5: like version 4, with one more field at the end of each directory.
fn encode_cordoned(response: &DescribeLogDirsResponse, dirs: &[Arc<disks::Volume>]) -> HandlerResult {
    const NO_TAGS: u8 = 0;
    let fails = |error| HandlerError::close(format!("cannot encode the response: {error}"));
    let mut body = BytesMut::new();
    body.put_i32(response.throttle_time_ms);
    body.put_i16(response.error_code);
    // A compact array begins with its length plus one.
    body.put_u8(u8::try_from(response.results.len() + 1).map_err(|error| fails(error.to_string()))?);
    for (result, dir) in response.results.iter().zip(dirs) {
        result.encode(&mut body, CORDONED_VERSION - 1).map_err(|error| fails(error.to_string()))?;
        debug_assert_eq!(body.last(), Some(&NO_TAGS), "a structure without tags ends with their number");
        body.truncate(body.len() - 1);
        body.put_u8(dir.is_cordoned().into());
        body.put_u8(NO_TAGS);
    }
    body.put_u8(NO_TAGS);
    Ok(Response::Frame(body))
}

/// `None` if the directory does not work.
async fn size_of(shard: &Shard, dir: &disks::Volume) -> Option<DiskSpace> {
    if shard.disks.are_several() {
        // The last look will do, because one disk that hangs must not hold up the answer.
        return (dir.trouble() <= Some(Trouble::Full)).then(|| dir.space());
    }
    let found = volume(dir.dir.root().to_owned()).await;
    found
        .inspect_err(|error| tracing::warn!(%error, dir = dir.dir.absolute(), "cannot determine the size of the data directory's volume"))
        .ok()
}

/// The requested partitions that exist, without duplicates, sorted by name and number; all partitions without a list.
fn asked(image: &MetadataImage, request: &DescribeLogDirsRequest) -> Vec<Asked> {
    let Some(topics) = &request.topics else {
        let of_topic = |topic: &&Arc<coreline_metadata::TopicImage>| {
            let (name, id, count) = (topic.name.to_string(), topic.id, topic.partitions.len() as i32);
            (0..count).map(move |partition| (name.clone(), TopicPartition { topic: id, partition }))
        };
        return image.topics_sorted().iter().flat_map(of_topic).collect();
    };
    let mut found = BTreeSet::new();
    for asked in topics {
        let Some(topic) = image.topic_by_any_name(&asked.topic) else { continue };
        let there = asked.partitions.iter().filter(|index| topic.partition(**index).is_some());
        found.extend(there.map(|index| (asked.topic.to_string(), *index, topic.id)));
    }
    found.into_iter().map(|(name, partition, topic)| (name, TopicPartition { topic, partition })).collect()
}

/// Size of each partition; `None` if this node has no replica of it or its files are unusable.
async fn sizes(shard: &Rc<Shard>, asked: &[Asked]) -> Result<Vec<Option<LogSize>>, HandlerError> {
    let parts = asked.iter().enumerate().map(|(place, (_, partition))| (place, *partition, *partition));
    let mut sizes = vec![None; asked.len()];
    let shares = route::split_among(parts, &shard.owners);
    for (places, reply) in ask::send(shard, shares, PartitionRequest::LogSizes).await?.answers().await? {
        if let PartitionReply::LogSizes(found) = reply {
            for (place, size) in places.into_iter().zip(found) {
                sizes[place] = size;
            }
        }
    }
    Ok(sizes)
}

fn answer((disk, dir): (usize, String), asked: &[Asked], sizes: &[Option<LogSize>], volume: Option<DiskSpace>) -> DescribeLogDirsResult {
    let mut topics: Vec<DescribeLogDirsTopic> = Vec::new();
    for ((name, partition), size) in asked.iter().zip(sizes) {
        let (bytes, lag, is_future) = match size {
            Some(size) if size.disk == disk => (size.bytes, size.offset_lag, false),
            Some(LogSize { future: Some((copy, lag)), .. }) if copy.disk == disk => (copy.bytes, *lag, true),
            _ => continue,
        };
        if topics.last().is_none_or(|topic| topic.name.as_str() != name) {
            topics.push(DescribeLogDirsTopic::default().with_name(TopicName(name.clone().into())));
        }
        let Some(topic) = topics.last_mut() else { continue };
        topic.partitions.push(
            DescribeLogDirsPartition::default()
                .with_partition_index(partition.partition)
                .with_partition_size(i64::try_from(bytes).unwrap_or(i64::MAX))
                .with_offset_lag(lag)
                .with_is_future_key(is_future),
        );
    }
    let bytes = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    let result = DescribeLogDirsResult::default().with_log_dir(dir.into()).with_topics(topics);
    match volume {
        Some(volume) => result.with_total_bytes(bytes(volume.total)).with_usable_bytes(bytes(volume.free)),
        // Like Kafka, return -1 for both sizes and omit the rest.
        None => result.with_error_code(ErrorCode::KafkaStorageError.code()).with_topics(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;

    use super::*;
    use crate::controller::testing::World;

    fn request(topics: Option<&[(&'static str, &[i32])]>) -> DescribeLogDirsRequest {
        let topic = |(name, partitions): &(&'static str, &[i32])| {
            DescribableLogDirTopic::default().with_topic(TopicName((*name).into())).with_partitions(partitions.to_vec())
        };
        DescribeLogDirsRequest::default().with_topics(topics.map(|topics| topics.iter().map(topic).collect()))
    }

    fn names(asked: &[Asked]) -> Vec<String> {
        asked.iter().map(|(name, partition)| format!("{name}-{}", partition.partition)).collect()
    }

    #[test]
    fn what_exists_is_listed_once_and_in_order() {
        let image = World::with_topics(&["b", "a"]).image;
        assert_eq!(names(&asked(&image, &request(None))), ["a-0", "a-1", "b-0", "b-1"]);
        assert!(asked(&image, &request(Some(&[]))).is_empty(), "an empty list is none");
        let some = request(Some(&[("b", &[1, 0, 1, 7]), ("nope", &[0]), ("b", &[1])]));
        assert_eq!(names(&asked(&image, &some)), ["b-0", "b-1"]);
    }

    #[test]
    fn an_answer_fits_every_version() {
        let image = World::with_topics(&["a", "b"]).image;
        let asked = asked(&image, &request(None));
        let size = |bytes| Some(LogSize { bytes, offset_lag: 3, disk: 0, future: None });
        let result = answer((0, "/data".into()), &asked, &[size(5), None, None, size(7)], Some(DiskSpace { total: 100, free: 60 }));
        let response = DescribeLogDirsResponse::default().with_results(vec![result.clone()]);
        let sizes: Vec<_> = result.topics.iter().map(|t| (t.name.to_string(), t.partitions[0].partition_size)).collect();
        assert_eq!(sizes, [("a".to_string(), 5), ("b".to_string(), 7)]);
        assert_eq!((result.total_bytes, result.usable_bytes, result.topics[0].partitions[0].offset_lag), (100, 60, 3));
        let unknown = answer((0, "/data".into()), &asked, &[None; 4], None);
        assert_eq!((unknown.error_code, unknown.total_bytes), (56, -1));
        for version in 1..=4 {
            assert!(codec::encode(&RequestContext::for_test(35, version), &response).is_ok(), "v{version}");
        }
    }
}
