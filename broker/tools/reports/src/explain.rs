//! Asks every node's log of slow requests, and explains a record or a time from the answers.

use coreline_health::explain::log::{NodeLog, Question, TAG};
pub use coreline_health::explain::*;
use coreline_health::latency::samples::NAME_CHARS_MAX;
use coreline_health::latency::{Missing, Scope};

use crate::client::metadata::Topics;
use crate::client::offsets::LATEST;
use crate::client::peek::Peek;
use crate::client::{Cluster, Partition};
use crate::failure::Failure;
use crate::latency::ask_each_node;

const NOT_KEPT: &str = "keeps no log of slow requests; only Coreline does, and a release before 0.3.0 needs an upgrade";
/// Each takes a few requests.
const SHARE_GROUPS_MAX: usize = 100;

/// What the user adds to the place of a record.
#[derive(Clone, Debug, Default)]
pub struct Hints {
    /// In place of its timestamp.
    pub sent_ms: Option<i64>,
    /// See [`Record::client`].
    pub client: Option<String>,
    /// See [`Record::late_us`].
    pub late_us: Option<u64>,
}

/// Fails without Describe on the cluster, and on the topic that the question names.
pub fn fetch(cluster: &mut Cluster, question: &Question) -> Result<Logs, Failure> {
    let client = question.scope.client.as_ref().map(|id| id.chars().take(NAME_CHARS_MAX).collect());
    let question = Question { scope: Scope { client, topic: question.scope.topic.clone() }, ..question.clone() };
    let node_of = |(node, _): &(i32, Result<NodeLog, String>)| *node;
    let (answers, missing) = ask_each_node(cluster, TAG, &question, ("the log of slow requests", NOT_KEPT), node_of)?;
    let mut logs = Logs { missing, ..Logs::default() };
    logs.unlogged.extend(question.scope.client.and_then(|client| share_consumer(cluster, &client)));
    for (node, answer) in answers {
        match answer {
            Ok(log) => logs.nodes.push(log),
            Err(why) => logs.missing.push(Missing { node, why }),
        }
    }
    Ok(logs)
}

/// Explains a record. One that cannot be read, for lack of rights or because it is gone, may still have entries.
pub fn record(cluster: &mut Cluster, partition: &Partition, offset: i64, hints: Hints) -> Result<Explanation, Failure> {
    let (topic, index) = partition.clone();
    let names = [topic.clone()];
    let metadata = cluster.retry(|cluster| cluster.metadata(Topics::Named(&names)))?;
    let known = match metadata.topic(&topic).filter(|known| !known.partitions.is_empty()) {
        Some(known) => known.clone(),
        // For its error.
        None => cluster.topics(&names, false)?.remove(0),
    };
    let Some(state) = known.partitions.iter().find(|state| state.index == index) else {
        return Err(Failure::Failed(format!("topic '{topic}' has no partition {index}, only 0 to {}", known.partitions.len() as i64 - 1)));
    };
    let Hints { sent_ms, client, late_us } = hints;
    let mut record =
        Record { topic, partition: index, offset, sent_ms, replicas: state.replicas.clone(), client, late_us, ..Record::default() };
    let mut stamped = None;
    let peek = Peek { offsets: offset..offset.saturating_add(1), bytes: 1, committed: false };
    let peeked = (state.leader >= 0).then(|| {
        cluster.briefly(|cluster| {
            cluster.peek(partition, &peek, &mut |found| {
                stamped = Some((found.timestamp, found.leader_epoch));
                false
            })
        })
    });
    record.why_untimed = match &peeked {
        None => "Its timestamp cannot be read while its partition has no leader.".to_owned(),
        Some(Err(error)) => format!("Its timestamp cannot be read: {error}."),
        Some(Ok(_)) if stamped.is_some() => "It has no timestamp.".to_owned(),
        Some(Ok(_)) => "It cannot be read: it was deleted or compacted away, is too large, or is the marker of a transaction.".to_owned(),
    };
    record.sent_ms = sent_ms.or(stamped.map(|(ms, _)| ms).filter(|ms| *ms >= 0));
    record.stored_by = stamped.is_some_and(|(_, epoch)| epoch == state.leader_epoch).then_some(state.leader);

    let question = record.question(&Logs::default());
    let mut logs = fetch(cluster, &question)?;
    let better = record.question(&logs);
    if better != question {
        logs = fetch(cluster, &better)?;
    }
    logs.unlogged.extend(record.client.as_ref().and_then(|client| share_consumer(cluster, client)));
    logs.unlogged.extend(stamped.and_then(|_| open_transaction(cluster, partition, offset)));
    let explanation = of_record(&record, &logs);
    if explanation.requests.is_empty() && matches!(peeked, Some(Ok(peeked)) if peeked.is_short) {
        return Err(Failure::Failed(format!("partition {}:{index} has no record at offset {offset} yet", record.topic)));
    }
    Ok(explanation)
}

/// The sentence for a client that is a member of a share group, as far as the user may see groups.
fn share_consumer(cluster: &mut Cluster, client: &str) -> Option<String> {
    let groups = cluster.briefly(|cluster| {
        let shares = cluster.list_groups().ok()?.into_iter().filter(|listed| listed.kind == "share" && listed.state != "Empty");
        Some(Vec::from_iter(shares.take(SHARE_GROUPS_MAX).filter_map(|listed| cluster.describe_group(&listed.group).ok()?)))
    })?;
    let group = groups.into_iter().find(|group| group.members.iter().any(|member| member.client_id == client))?.group;
    Some(format!("That client is in the share group '{group}', and the logs have no fetches of share groups."))
}

/// The sentence for a record that is behind a transaction which is still open. Its fetch has yet to come.
fn open_transaction(cluster: &mut Cluster, partition: &Partition, offset: i64) -> Option<String> {
    let stable = cluster.briefly(|cluster| cluster.offsets_at(std::slice::from_ref(partition), LATEST, true)).ok()?.get(partition)?.offset;
    (stable <= offset).then(|| {
        format!("The transaction at offset {stable} is still open, so consumers with read_committed wait; see `coreline transaction list`.")
    })
}
