//! AlterReplicaLogDirs (key 34, v1-2): moves partitions between data directories (KIP-113).
//!
//! - v2: flexible
//!
//! It responds when the moves have begun; DescribeLogDirs shows their progress. The present directory cancels a move.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::partition::messages::{PartitionReply, PartitionRequest};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_metadata::MetadataImage;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::alter_replica_log_dirs_response::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName};

use super::codec;

/// A partition by name and number, with its id and the index of its new disk, or its answer.
type Move<'a> = ((&'a str, i32), Result<(TopicPartition, usize), ErrorCode>);

/// Passes the moves to the owner shards.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: AlterReplicaLogDirsRequest = codec::decode(ctx, body)?;
    let dirs: Vec<String> = shard.disks.volumes().iter().map(|volume| volume.dir.absolute()).collect();
    let mut moves = plan(&shard.image(), &dirs, &request);
    let parts = moves.iter().enumerate().filter_map(|(place, (_, planned))| planned.ok().map(|(id, disk)| (place, id, (id, disk))));
    let shares = route::split_among(parts, &shard.owners);
    for (places, reply) in ask::send(shard, shares, PartitionRequest::MoveLogs).await?.answers().await? {
        if let PartitionReply::LogsMoving(codes) = reply {
            places.into_iter().zip(codes).filter(|(_, code)| !code.is_ok()).for_each(|(place, code)| moves[place].1 = Err(code));
        }
    }
    codec::encode(ctx, &answer(moves))
}

fn plan<'a>(image: &MetadataImage, dirs: &[String], request: &'a AlterReplicaLogDirsRequest) -> Vec<Move<'a>> {
    // If a partition occurs several times, the last directory counts.
    let mut asked: BTreeMap<(&str, i32), &str> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            asked.extend(topic.partitions.iter().map(|index| ((topic.name.as_str(), *index), dir.path.as_str())));
        }
    }
    let resolve = |(name, partition): (&str, i32), path: &str| {
        // After disks have changed places, a missing one may have the path of one that works. That comes first.
        let disk = dirs.iter().position(|dir| Path::new(dir) == Path::new(path)).ok_or(ErrorCode::LogDirNotFound)?;
        // DescribeLogDirs lists deleted topics too, and a directory that is to be emptied must get rid of them.
        let id = image.topic_by_any_name(name).map(|topic| TopicPartition { topic: topic.id, partition }).filter(|id| image.contains(*id));
        Ok((id.ok_or(ErrorCode::UnknownTopicOrPartition)?, disk))
    };
    asked.into_iter().map(|(partition, path)| (partition, resolve(partition, path))).collect()
}

fn answer(moves: Vec<Move<'_>>) -> AlterReplicaLogDirsResponse {
    let mut results: Vec<AlterReplicaLogDirTopicResult> = Vec::new();
    for ((name, index), outcome) in moves {
        let code = outcome.err().unwrap_or(ErrorCode::None);
        if results.last().is_none_or(|result| result.topic_name.as_str() != name) {
            results.push(AlterReplicaLogDirTopicResult::default().with_topic_name(TopicName(name.to_owned().into())));
        }
        let Some(result) = results.last_mut() else { continue };
        result.partitions.push(AlterReplicaLogDirPartitionResult::default().with_partition_index(index).with_error_code(code.code()));
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};

    use super::*;
    use crate::controller::testing::World;

    #[test]
    fn only_the_directory_that_there_is_will_do() {
        let image = World::with_topics(&["t"]).image;
        let topic = |name: &'static str, partitions: &[i32]| {
            AlterReplicaLogDirTopic::default().with_name(TopicName(name.into())).with_partitions(partitions.to_vec())
        };
        let dir = |path: &'static str, topics| AlterReplicaLogDir::default().with_path(path.into()).with_topics(topics);
        let request = AlterReplicaLogDirsRequest::default()
            .with_dirs(vec![dir("/data", vec![topic("t", &[0, 9]), topic("u", &[0])]), dir("/other", vec![topic("t", &[1])])]);
        let response = answer(plan(&image, &["/data".to_owned()], &request));
        let codes: Vec<(String, Vec<(i32, i16)>)> = response
            .results
            .iter()
            .map(|t| (t.topic_name.to_string(), t.partitions.iter().map(|p| (p.partition_index, p.error_code)).collect()))
            .collect();
        assert_eq!(codes, [("t".to_string(), vec![(0, 0), (1, 57), (9, 3)]), ("u".to_string(), vec![(0, 3)])]);
    }
}
