//! The pages of the admin listener: /metrics and its views, /health, /ready and /cluster/health.
//!
//! `admin/port.rs` speaks HTTP. Shard 0 makes each page, and queries the other shards over the mesh.

mod clients;
mod guard;
mod port;
mod share_lags;
mod topics;
mod trends;

use std::cell::OnceCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use coreline_health::health::limits::Uses;
use coreline_health::health::{Health, Report};
use coreline_health::inspect::Files;
use futures_util::StreamExt;

pub use guard::Guard;
pub use port::{Calls, listen};
pub use trends::record_trends;

use coreline_dataplane::metrics::registry::{CLUSTER_HEALTH, MIGRATION_AGE, MIGRATION_STUCK, OPEN_PORTS, STANDBY_AGE, STANDBY_STUCK};
use coreline_dataplane::metrics::render::{CONTENT_TYPE, Scope, render};
use coreline_dataplane::metrics::{ProcessFacts, vitals};
use coreline_dataplane::runtime::task_queue::{self, Queue, Task};
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::lifecycle::{Lifecycle, Phase};
use coreline_dataplane::shard::messages::{ShardReply, ShardRequest};
use coreline_dataplane::shard::node::health::{disk_silence, facts, hung_node, verdict};
use coreline_metadata::Endpoint;
use coreline_metadata::config::print;

use crate::handler::describe_cluster::hide_topics;
use crate::join::join_all;
use guard::{Reader, Refusal};
use port::{Call, Page, Path, line};

/// A shard that takes longer to answer over the mesh counts as silent.
const SHARD_ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The source of the responses.
struct Source {
    lifecycle: Arc<Lifecycle>,
    /// Set once the store is recovered.
    shard: Rc<OnceCell<Weak<Shard>>>,
    guard: Guard,
}

/// Answers the calls of the admin listener until the task is cancelled.
pub fn start(lifecycle: Arc<Lifecycle>, shard: Rc<OnceCell<Weak<Shard>>>, Calls { mut queue, guard }: Calls) -> Task<()> {
    let source = Rc::new(Source { lifecycle, shard, guard });
    task_queue::spawn(Queue::Background, "admin", async move {
        while let Some((call, mut reply)) = queue.next().await {
            let source = Rc::clone(&source);
            let work = async move {
                // The work ends with its connection, so the limits of the connections bound these tasks too.
                let abandoned = async {
                    reply.cancellation().await;
                    None
                };
                if let Some(page) = futures_lite::future::or(abandoned, async { Some(answer(&source, &call).await) }).await {
                    let _ = reply.send(page);
                }
            };
            task_queue::spawn(Queue::Background, "admin", work).detach();
        }
    })
}

async fn answer(source: &Source, call: &Call) -> Page {
    match call.path {
        Path::Metrics(_) | Path::ClusterHealth => {
            let Some(shard) = source.shard.get().and_then(Weak::upgrade) else { return line(503, "starting") };
            match (source.guard.check(&shard, call).await, call.path) {
                (Ok(reader), Path::Metrics(scope)) => (200, CONTENT_TYPE, metrics(&shard, scope, &reader).await),
                (Ok(reader), _) => cluster_health(&shard, &reader).await,
                (Err(Refusal::NeedsTls), _) => line(403, "/metrics needs https"),
                (Err(Refusal::Unknown), _) => line(401, "/metrics needs the token, or a user and password"),
                (Err(Refusal::NotAllowed), _) => line(403, "this user may not describe the cluster"),
            }
        }
        Path::Health => health(source).await.map_or_else(|reason| line(503, &reason), |()| line(200, "ok")),
        Path::Ready => match source.lifecycle.phase() {
            Phase::Serving => not_ready(source).map_or_else(|| line(200, "ready"), |reason| line(503, &reason)),
            phase if phase < Phase::Serving => line(503, "starting"),
            _ => line(503, "stopping"),
        },
    }
}

fn not_ready(source: &Source) -> Option<String> {
    let shard = source.shard.get()?.upgrade()?;
    hung_node(&shard).or_else(|| shard.quorum.as_ref()?.not_ready()).or_else(|| without_own_address(&shard))
}

/// Containers from one image begin like this. Clients would reach only one of the nodes.
fn without_own_address(shard: &Shard) -> Option<String> {
    let (image, id) = (shard.image(), shard.node_id());
    let own = &image.broker(id)?.endpoints;
    let is_in = |others: &[Endpoint], one: &Endpoint| others.iter().any(|other| other.host == one.host && other.port == one.port);
    let mut live = image.brokers().filter(|other| other.id != id && !other.fenced);
    let twin = live.find(|other| !own.is_empty() && own.iter().all(|one| is_in(&other.endpoints, one)))?;
    Some(format!("node {} advertises the same address: give each node its own in advertised.listeners", twin.id))
}

/// The verdict on the cluster, and this node's use of its limits. A node that is starting or stopping does not know.
async fn judged<T: Send + 'static>(shard: &Shard, gate: Option<Gate<'_>>, render: fn(Health) -> T) -> (T, Uses) {
    if shard.lifecycle.phase() != Phase::Serving {
        return (render(Health::default()), Uses::default());
    }
    let mut facts = facts(shard, "").await;
    if let Some(gate) = gate {
        hide_topics(&gate, &mut facts).await;
    }
    let uses = if let Some(Report::Given(own)) = facts.reports.get(&shard.node_id().get()) { own.limits.clone() } else { Uses::default() };
    (verdict(facts, render).await, uses)
}

/// What `coreline cluster health --json` prints. A stranger gets only the verdict, as in the metrics.
async fn cluster_health(shard: &Shard, reader: &Reader) -> Page {
    let respond = |health: Health| -> Page {
        let json = serde_json::to_string(&health).expect("it has only texts and numbers");
        (if health.healthy { 200 } else { 503 }, "application/json", json + "\n")
    };
    let (status, kind, body) = judged(shard, reader.gate(shard), respond).await.0;
    let verdict_alone = || format!("{}\n", serde_json::json!({ "healthy": status == 200 }));
    (status, kind, if matches!(reader, Reader::Stranger) { verdict_alone() } else { body })
}

/// The metrics of all shards in Prometheus format, followed by those of topics, groups and clients.
async fn metrics(shard: &Rc<Shard>, scope: Scope, reader: &Reader) -> String {
    // All at once, because a busy shard with many partitions answers only after many turns.
    let asked = shard.mesh.shards().map(|id| async move {
        if id == shard.id {
            return Some(shard.snapshot().await);
        }
        match clock::within(SHARD_ANSWERS_WITHIN, shard.mesh.call(id, ShardRequest::Metrics)).await {
            Some(Ok(ShardReply::Metrics(snapshot))) => Some(*snapshot),
            _ => None,
        }
    });
    let mut snapshots: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    if scope != Scope::Shards && snapshots.len() < shard.count.into() {
        // A partial sum would look like a counter reset.
        snapshots.clear();
    }
    // This takes a millisecond or two for each shard.
    let snapshots = Arc::new(snapshots);
    let mut text = blocking::compute_soon(move || render(&snapshots, &ProcessFacts::read(), scope)).await;
    vitals::append(&mut text, &signs(shard));
    OPEN_PORTS.append_head(&mut text);
    text += &format!("{} {}\n", OPEN_PORTS.name, shard.config.open_ports().len());
    super::console::append_http_metrics(&mut text);
    shard.net.certificates().append_metrics(&mut text);
    let (sees, has_names) = (reader.sight(shard), !matches!(reader, Reader::Stranger));
    let named = async {
        if has_names {
            topics::append(&mut text, shard, scope, &sees).await;
        }
    };
    let judging = judged(shard, None, |health| (health.state(), [health.copies, health.standbys]));
    let ((), ((found, copies), uses)) = futures_lite::future::zip(named, judging).await;
    coreline_dataplane::metrics::limits::append(&mut text, &uses);
    CLUSTER_HEALTH.append_head(&mut text);
    for state in Health::STATES {
        text += &format!("{}{{state=\"{}\"}} {}\n", CLUSTER_HEALTH.name, state.replace(' ', "_"), u8::from(state == found));
    }
    for ((age, stuck), copies) in [(MIGRATION_AGE, MIGRATION_STUCK), (STANDBY_AGE, STANDBY_STUCK)].into_iter().zip(copies) {
        age.append_head(&mut text);
        text.extend(copies.age_ms.map(|ms| format!("{} {}\n", age.name, ms as f64 / 1000.0)));
        stuck.append_head(&mut text);
        text.extend(copies.causes.iter().map(|cause| format!("{}{{cause=\"{}\"}} 1\n", stuck.name, cause.label())));
    }
    if scope != Scope::Brief && has_names {
        clients::append(&mut text, shard, reader).await;
    }
    text
}

fn signs(shard: &Shard) -> vitals::Signs {
    let (image, stuck) = (shard.image(), shard.lifecycle.vitals.stuck());
    vitals::Signs {
        // A stuck shard does not collect the answers of a disk that works.
        disk_silent: if stuck.is_some() { Duration::ZERO } else { disk_silence(Duration::from_secs(1)) },
        shard_stuck: stuck.map_or(Duration::ZERO, |(_, time)| time),
        uncommitted: shard.quorum.as_ref().map_or(Duration::ZERO, |quorum| quorum.uncommitted_for()),
        on_probation: image.brokers().filter(|node| image.probation(node.id).is_some()).count(),
        is_drained: image.is_drained(shard.node_id()),
        shards: shard.count.into(),
        links: shard.quorum.as_ref().map_or_else(Vec::new, |quorum| quorum.links()),
    }
}

/// What only the running broker can add to a debug bundle.
pub(super) async fn inspect(shard: Rc<Shard>) -> Files {
    Files::from([
        ("metrics.txt".into(), metrics(&shard, Scope::Shards, &Reader::Trusted).await),
        (super::bundle::SETTINGS.into(), print::toml(&shard.config)),
        ("broker.log".into(), super::logging::recent()),
    ])
}

/// Checks that the disk answers, and every shard within two seconds. Before the mesh is connected, a running shard 0 is enough.
async fn health(source: &Source) -> Result<(), String> {
    let Some(shard) = source.shard.get().and_then(Weak::upgrade).filter(|_| source.lifecycle.phase() >= Phase::Meshed) else {
        return Ok(());
    };
    for id in shard.mesh.shards().filter(|id| *id != shard.id) {
        match clock::within(SHARD_ANSWERS_WITHIN, shard.mesh.call(id, ShardRequest::Ping)).await {
            Some(Ok(ShardReply::Pong)) => {}
            _ => return Err(format!("shard {id} does not respond")),
        }
    }
    hung_node(&shard).map_or(Ok(()), Err)
}
