//! Brokers, topics and their partitions, as far as a reader needs them. They are created and changed with the command line.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_client::configs::{self, Resource};
use coreline_client::metadata::{Topic, Topics};
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::{ClientError, Cluster, Partition};
use coreline_wire::ErrorCode;
use serde_json::{Value, json};

use super::answer::{Answer, Refusal, shown};
use super::service::Call;

pub(super) fn brokers(call: &mut Call<'_>) -> Result<Answer, Refusal> {
    let live = call.cluster.retry(|cluster| cluster.metadata(Topics::None))?.brokers;
    Ok(Answer::of(&json!({ "brokers": Vec::from_iter(live.iter().map(|broker| broker.id)) })))
}

pub(super) fn list(call: &mut Call<'_>) -> Result<Answer, Refusal> {
    let all = call.cluster.retry(|cluster| cluster.metadata(Topics::All))?.topics;
    Ok(Answer::of(&all.iter().filter(|topic| !topic.internal).map(|topic| &topic.name).collect::<Vec<_>>()))
}

pub(super) fn describe(call: &mut Call<'_>, name: &str) -> Result<Answer, Refusal> {
    let mut topic = json!({ "name": name, "partitions": shown_partitions(&existing(call.cluster, name)?) });
    match configs::describe(call.cluster, &Resource::Topic(name.to_owned()), None).map_err(Refusal::from) {
        Ok(rows) => topic["configs"] = json!(rows.into_iter().map(|row| (row.name, row.value)).collect::<BTreeMap<_, _>>()),
        // The rest needs only Describe.
        Err(refusal) if refusal.status() == 403 => {}
        Err(refusal) => return Err(refusal),
    }
    Ok(Answer::of(&topic))
}

pub(super) fn partition(call: &mut Call<'_>, (name, number): &Partition) -> Result<Answer, Refusal> {
    let topic = existing(call.cluster, name)?;
    check_number(name, topic.partitions.len(), *number)?;
    Ok(Answer::of(&shown_partitions(&topic).into_iter().find(|shown| shown["partition"] == *number)))
}

pub(super) fn partitions(call: &mut Call<'_>, name: &str) -> Result<Answer, Refusal> {
    Ok(Answer::of(&shown_partitions(&existing(call.cluster, name)?)))
}

fn shown_partitions(topic: &Topic) -> Vec<Value> {
    let all = topic.partitions.iter().map(|partition| {
        let replica =
            |node: &i32| json!({ "broker": node, "leader": *node == partition.leader, "in_sync": partition.in_sync.contains(node) });
        let replicas: Vec<Value> = partition.replicas.iter().map(replica).collect();
        json!({ "partition": partition.index, "leader": partition.leader, "replicas": replicas })
    });
    all.collect()
}

pub(super) fn bounds(call: &mut Call<'_>, partition: &Partition) -> Result<Answer, Refusal> {
    check_partition(call.cluster, partition)?;
    let beginning = offset_at(call.cluster, partition, EARLIEST)?;
    let end = offset_at(call.cluster, partition, LATEST)?;
    Ok(Answer::of(&json!({ "beginning_offset": beginning, "end_offset": end })))
}

/// The start of a partition, or the end of its committed records.
pub(super) fn offset_at(cluster: &mut Cluster, partition: &Partition, time: i64) -> Result<i64, Refusal> {
    let found = cluster.offsets_at(std::slice::from_ref(partition), time, true)?;
    found.get(partition).map(|at| at.offset).ok_or_else(|| Refusal::new(502, "The leader has not named the offset."))
}

/// `None` if there is no such topic. With `may_create`, the broker creates it if its settings and the user's rights allow that.
fn find(cluster: &mut Cluster, name: &str, may_create: bool) -> Result<Option<Topic>, Refusal> {
    let names = [name.to_owned()];
    let which = if may_create { Topics::Created(&names) } else { Topics::Named(&names) };
    let found = cluster.retry(|cluster| cluster.metadata(which))?.topics.pop();
    let Some(topic) = found.filter(|topic| topic.error != ErrorCode::UnknownTopicOrPartition) else { return Ok(None) };
    ClientError::check(topic.error.code(), None, || format!("topic '{}'", shown(name)))?;
    Ok(Some(topic))
}

/// The same for the leader of each partition. The client remembers them until the metadata changes: see `Link::check`.
pub(super) fn leaders(cluster: &mut Cluster, name: &str, may_create: bool) -> Result<Option<Arc<[i32]>>, Refusal> {
    match cluster.known_leaders(name) {
        None => Ok(find(cluster, name, may_create)?.map(|topic| topic.leaders())),
        known => Ok(known),
    }
}

fn existing(cluster: &mut Cluster, name: &str) -> Result<Topic, Refusal> {
    find(cluster, name, false)?.ok_or_else(|| Refusal::no_topic(name))
}

pub(super) fn check_partition(cluster: &mut Cluster, (name, number): &Partition) -> Result<(), Refusal> {
    check_number(name, leaders(cluster, name, false)?.ok_or_else(|| Refusal::no_topic(name))?.len(), *number)
}

pub(super) fn check_number(topic: &str, count: usize, partition: i32) -> Result<(), Refusal> {
    if usize::try_from(partition).is_ok_and(|index| index < count) {
        return Ok(());
    }
    Err(Refusal::new(40402, format!("Partition {partition} not found: topic '{topic}' has {count}, numbered from 0.")))
}
