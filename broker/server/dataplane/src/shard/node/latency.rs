//! Takes each shard's samples of latency to the node's history on the metadata shard, and gathers them for a client.
//!
//! An interval begins with a request, so an idle shard has no timer and sends nothing.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_health::latency::{Api, INTERVAL_MS, NodeSamples, Scope, Window};
use coreline_storage::space::bandwidth::Saturation;
use futures_util::future::join_all;

use crate::metrics::history::{History, Load, Part, interval_of};
use crate::metrics::slow_log;
use crate::runtime::{ShardId, blocking, busy, clock};
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::time;

/// Time for the answer of a shard.
const SHARD_WITHIN: Duration = Duration::from_millis(1_500);

/// A shard's state of sampling.
#[derive(Debug, Default)]
pub struct Sampling {
    started_ms: Cell<i64>,
    open: Cell<Option<OpenInterval>>,
    /// The part that is on its way to the history.
    sent: RefCell<Option<Arc<Part>>>,
    /// Empty except on the metadata shard.
    pub(in crate::shard) history: RefCell<History>,
}

#[derive(Clone, Copy, Debug)]
struct OpenInterval {
    number: u64,
    at_ms: i64,
    began: Instant,
    /// [`busy::totals`] at that time.
    totals: (Duration, Duration),
    saturation: Saturation,
}

/// Runs on every shard until it is cancelled.
pub async fn take_samples(shard: Rc<Shard>) {
    let sampling = &shard.sampling;
    sampling.started_ms.set(time::now_ms());
    for number in 1.. {
        poll_fn(|cx| shard.metrics.recorder().poll_in_use(cx)).await;
        let now_ms = time::now_ms();
        let open =
            OpenInterval { number, at_ms: interval_of(now_ms), began: time::now(), totals: busy::totals(), saturation: saturation(&shard) };
        sampling.open.set(Some(open));
        clock::sleep(Duration::from_millis((open.at_ms + INTERVAL_MS - now_ms).unsigned_abs())).await;
        let part = part(&shard, open);
        slow_log::count_usual(part.sample.produce_times());
        shard.metrics.recorder().clear(time::now_ms());
        sampling.open.set(None);
        sampling.sent.replace(Some(Arc::clone(&part)));
        if shard.mesh.call(ShardId::METADATA, ShardRequest::KeepSample(part)).await.is_err() {
            return;
        }
        sampling.sent.take();
    }
}

/// The parts of this shard that the history may lack.
pub(in crate::shard) fn newest(shard: &Shard) -> Vec<Arc<Part>> {
    shard.sampling.sent.borrow().iter().cloned().chain(shard.sampling.open.get().map(|open| part(shard, open))).collect()
}

/// Counts a scope apart on this shard, and returns since when it does.
pub(in crate::shard) fn watch(shard: &Shard, scope: &Arc<Scope>) -> i64 {
    // A topic that this shard does not know yet has no requests.
    let topic = scope.topic.as_ref().map(|name| shard.image().topic_id(name).unwrap_or_default());
    shard.metrics.recorder().watch(scope, topic, time::now_ms())
}

/// Also call it before the image is replaced, since the next one may lack a topic.
pub(in crate::shard) fn name_topics(shard: &Shard) {
    shard.metrics.recorder().name_topics(&|id| shard.image().topic(id).map(|topic| Arc::clone(&topic.name)));
}

fn saturation(shard: &Shard) -> Saturation {
    shard.disks.volumes().iter().map(|volume| volume.saturation()).fold(Saturation::default(), Saturation::and)
}

fn part(shard: &Shard, open: OpenInterval) -> Arc<Part> {
    name_topics(shard);
    let (worked, without_cpu) = busy::totals();
    let (mut sample, pauses) = shard.metrics.recorder().sample(open.at_ms);
    sample.loads.push(Load {
        shard: shard.id.0,
        sampled: time::now() - open.began,
        worked: worked - open.totals.0,
        without_cpu: without_cpu - open.totals.1,
        saturation: saturation(shard).since(open.saturation),
        pauses,
    });
    Arc::new(Part { shard: shard.id.0, number: open.number, sample })
}

/// The node's samples up to this moment; `None` if the metadata shard does not respond. The shards count a scope that has only some of
/// the requests apart, from the first call on.
pub async fn of_scope(shard: &Shard, window: Window, scope: Scope) -> Option<NodeSamples> {
    let ask = async |id, request| clock::within(SHARD_WITHIN, shard.mesh.call(id, request)).await?.ok();
    let scope = Arc::new(scope);
    let asked_ms = time::now_ms();
    let mut since_ms = None;
    if !scope.is_everything() {
        let replies = join_all(shard.mesh.shards().map(|id| ask(id, ShardRequest::Watch(Arc::clone(&scope))))).await;
        let times = replies.into_iter().filter_map(|reply| if let ShardReply::Watching(ms) = reply? { Some(ms) } else { None });
        since_ms = Some(times.max()?);
    }
    let started_ms = shard.sampling.started_ms.get();
    let newest = join_all(shard.mesh.shards().map(|id| ask(id, ShardRequest::NewestSamples))).await;
    let newest: Vec<_> =
        newest.into_iter().map(|reply| if let ShardReply::NewestSamples(parts) = reply? { Some(parts) } else { None }).collect();
    // After the shards, so that a part that is handed over meanwhile is in one of the two.
    let ShardReply::History(mut history) = ask(ShardId::METADATA, ShardRequest::History).await? else { return None };
    let (count, now_ms) = (shard.count, time::now_ms());
    let standstills = Arc::clone(shard.pulse.standstills());
    let sum = blocking::compute_soon(move || {
        newest.iter().flatten().flatten().for_each(|part| history.add(part));
        let mut sum = match since_ms {
            Some(since_ms) => history.sum_of(&scope, since_ms, window, count, now_ms),
            None => NodeSamples { started_ms, ..history.sum(window, count, now_ms) },
        };
        if let Some(scoped) = &mut sum.scoped {
            scoped.is_new = sum.started_ms >= asked_ms;
        }
        sum.shards.iter_mut().zip(&newest).for_each(|(shard, parts)| shard.silent = parts.is_none());
        let time = since_ms.map_or(i64::MIN, interval_of).clamp(sum.from_ms, sum.until_ms)..sum.until_ms;
        sum.standstills = Some(standstills.within(|at_ms| time.contains(&at_ms)));
        // The requests that a standstill has held up end in its interval or in the next.
        let is_felt =
            |api: Api, at_ms: i64| sum.intervals.iter().any(|one| one.api == api && (at_ms..=at_ms + INTERVAL_MS).contains(&one.at_ms));
        let felt = Api::ALL.map(|api| (api, standstills.within(|at_ms| time.contains(&at_ms) && is_felt(api, at_ms))));
        sum.felt_standstills = Some(felt.into());
        sum
    });
    let objective = shard.quotas.objective.describe(time::monotonic_us());
    let version = Some(crate::program::VERSION.to_owned());
    let [commit, io] = [crate::program::commit(), crate::program::io_mode()].map(|text| text.map(str::to_owned));
    Some(NodeSamples { node: shard.node_id().get(), objective, version, commit, io, ..sum.await })
}
