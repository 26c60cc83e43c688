//! Answers the tagged field of DescribeCluster that asks for this node's clients.
//!
//! It needs Describe on the cluster. Topics that the caller may not describe count, but are not named and cannot be asked for.
//! A caller from whom any topic is hidden sees only its own clients, and those that use a topic which it may describe.

use coreline_dataplane::runtime::compute;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::clients;
use coreline_health::clients::Question;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;

use super::describe_cluster::{Field, check_describes};

const QUESTION_BYTES_MAX: usize = 4096;

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, connection: u64, question: &[u8]) -> Field {
    check_describes(gate)?;
    let question: Question = serde_json::from_slice(&question[..question.len().min(QUESTION_BYTES_MAX)])
        .map_err(|error| (ErrorCode::InvalidRequest, format!("invalid question about clients: {error}")))?;
    let sees = |topic: &String| gate.sees(ResourceType::Topic, topic);
    if !question.topic.iter().all(sees) {
        return Err((ErrorCode::TopicAuthorizationFailed, "it needs Describe on the topic".to_owned()));
    }
    let _alone = shard.lists_clients.lock().await;
    let gathered = clients::gather(shard, question.clone(), Some(gate)).await;
    let add_up = move || {
        let mut answer = gathered.add_up();
        answer.cut(&question);
        answer
    };
    // Not on the pool, which a hung disk can hold up.
    let answer = compute::thread_for(connection).await.run(add_up).await;
    let encode = move || serde_json::to_vec(&answer).expect("it has only texts and numbers");
    Ok(compute::thread_for(connection).await.run(encode).await.into())
}
