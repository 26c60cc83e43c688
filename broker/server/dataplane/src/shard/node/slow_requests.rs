//! Connects a shard with the node's log of slow requests (`metrics/slow_log/`): its requests, its settings, and questions of clients.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_health::explain::log::{NodeLog, Question};
use futures_util::future::join_all;

use crate::metrics::slow_log::{self, Rules, Threshold};
use crate::runtime::{ShardId, blocking, clock};
use crate::shard::{Shard, ShardRequest};

/// For this long a shard adds requests up. A node that is killed loses them.
const GATHERED_FOR: Duration = Duration::from_millis(250);
/// Time for the answers of the shards, and again for that of the log.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

thread_local! {
    /// What the log was told last. Only on the metadata shard, from when it serves.
    static RULES: RefCell<Option<Rules>> = const { RefCell::new(None) };
}

/// Runs on every shard until it is cancelled.
pub async fn run(shard: Rc<Shard>) {
    if shard.id == ShardId::METADATA && slow_log::is_started() {
        tell_rules(&shard);
    }
    loop {
        poll_fn(|cx| slow_log::poll_gathered(cx)).await;
        clock::sleep(GATHERED_FOR).await;
        pass_on(&shard);
    }
}

/// Call when a shard has answered its last request. It has taken none since `stopped_ms`.
pub fn end(shard: &Shard, stopped_ms: i64) {
    pass_on(shard);
    slow_log::stops(stopped_ms);
}

/// Call after the metadata or the settings have changed.
pub(in crate::shard) fn follow(shard: &Shard) {
    if RULES.with_borrow(Option::is_some) {
        tell_rules(shard);
    }
}

fn tell_rules(shard: &Shard) {
    let image = shard.image();
    let settings = shard.config.effective(&image);
    let threshold = match settings.slow_request_ms.or(settings.latency_objective_ms).map(u64::try_from) {
        None => Threshold::Learned,
        Some(Ok(ms)) => Threshold::Fixed(ms * 1_000),
        Some(Err(_)) => Threshold::Off,
    };
    let rules = Rules { threshold, nodes: image.brokers().map(|broker| broker.id.get()).collect() };
    if RULES.replace(Some(rules.clone())).as_ref() != Some(&rules) {
        slow_log::set_rules(rules);
    }
}

pub(in crate::shard) fn pass_on(shard: &Shard) {
    let image = shard.image();
    slow_log::pass_on(|id| image.topic(id).map(|topic| Arc::clone(image.public_name(topic))));
}

/// What the log has up to this moment, or why it cannot tell.
pub async fn search(shard: &Shard, question: Question) -> Result<NodeLog, &'static str> {
    let topic_id = question.scope.topic.as_ref().and_then(|name| shard.image().topic_id(name)).map(|id| id.to_string());
    let calls = shard.mesh.shards().map(|id| shard.mesh.call(id, ShardRequest::PassSlowRequests));
    let replies = clock::within(ANSWER_WITHIN, join_all(calls)).await;
    replies.filter(|replies| replies.iter().all(Result::is_ok)).ok_or("a shard does not respond")?;
    let standstills = Arc::clone(shard.pulse.standstills());
    blocking::compute_soon(move || standstills.settle()).await;
    let found = clock::within(ANSWER_WITHIN, slow_log::ask(question, topic_id)).await.flatten();
    Ok(NodeLog { node: shard.node_id().get(), ..found.ok_or("its log cannot be read in time; the disk may hang")? })
}
