//! The requests and replies that shards exchange over the mesh, one variant per kind.
//!
//! Payloads are owned and `Send`. The receiving shard answers in `serve`.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;

use coreline_balancer::{Ask, ShardLoad, Status};
use coreline_health::activity::{NodeActivity, Subject};
use coreline_health::health::{Condition, Facts};
use coreline_health::latency::Scope;
use coreline_health::self_test::Outcome;
use coreline_wire::ids::BrokerId;
use futures_util::FutureExt;

use super::Shard;
use super::quorum::QuorumView;
use super::share;
use super::transaction::{self, relay};
use crate::controller::{ControllerError, ControllerRequest, ControllerResponse};
use crate::coordinator::messages::{GroupRequest, GroupResponse};
use crate::coordinator::transaction::messages::{Request as TransactionRequest, Response as TransactionResponse};
use crate::error::Fatal;
use crate::metadata::Publication;
use crate::metrics::ShardSnapshot;
use crate::metrics::history::{History, Part};
use crate::metrics::topics::TopicShare;
use crate::partition::lifecycle::shard_move::PassingStep;
use crate::partition::messages::{PartitionReply, PartitionRequest};
use crate::runtime::credits;
use crate::runtime::mesh::{self, Kind, MeshRequest};
use crate::runtime::task_queue::Queue;
use crate::spare::BoxedFuture;
use crate::sys;

/// The mesh between shards.
pub type Mesh = mesh::Mesh<ShardRequest, ShardReply>;

/// A request to another shard, grouped by the component that answers it.
#[derive(Debug)]
pub enum ShardRequest {
    /// For the controller, on the metadata shard.
    Controller(Box<ControllerRequest>),
    /// For the group coordinator, on the metadata shard.
    Group(GroupRequest),
    /// For the shard's transaction coordinator.
    Transaction(Box<TransactionRequest>),
    /// A call about a transaction for this or another node, on the shard that has to carry it out or send it.
    Relay(BrokerId, Box<relay::Call>),
    /// For the owner of partitions.
    Partition(PartitionRequest),
    /// A connection that moves here (`net/connection/moving.rs`); answered with `Pong`.
    Connection(Box<dyn Any + Send>),
    /// About share groups, for the owner of partitions or of a session.
    Share(Box<share::serve::Request>),
    /// A new metadata image; answered when this shard's partitions match it.
    Publish(Publication),
    /// The state of a cluster's quorum, from the metadata shard.
    Quorum,
    /// The facts of the cluster's health with the addresses of this listener, from the metadata shard.
    Health(String),
    /// What is wrong with a shard's partitions.
    Condition,
    /// The metrics of a shard.
    Metrics,
    /// Traffic and sizes of a shard's topics.
    Topics,
    /// Whether a topic has or had records on any node, from the metadata shard.
    WasWritten(coreline_wire::TopicId),
    /// The records that another node's partitions would lose by a change of settings, from the metadata shard.
    Losses(BrokerId, Vec<super::topic::losses::Part>),
    /// A sample of latency for the history on the metadata shard; answered with `Pong`.
    KeepSample(Arc<Part>),
    /// A shard's samples that the history may lack.
    NewestSamples,
    /// Has a shard hand its slow requests to the log.
    PassSlowRequests,
    /// The history, from the metadata shard.
    History,
    /// Has a shard count the latency of these requests apart.
    Watch(Arc<Scope>),
    /// Rates and lags, from the metadata shard.
    Activity(Box<Subject>),
    /// The load of a shard, for the balancer.
    Load(Ask),
    /// The balancer's move of a replica to a disk, for its owner.
    BalanceLog(coreline_wire::TopicPartition, usize),
    /// A step in the move of a log to this shard.
    PassLog(Box<PassingStep>),
    /// The status of the controller's balancer, from the metadata shard.
    Balance,
    /// A step of the self-test, for the metadata shard.
    TestLink(coreline_wire::ids::BrokerId),
    /// The figures of a shard's clients, perhaps with the bytes of only one topic.
    Clients(Option<coreline_wire::TopicId>),
    /// The tiered partitions that a shard leads.
    Tiers,
    /// Answered with `Pong` (health check, tests).
    Ping,
}

/// The reply to a [`ShardRequest`], variant by variant.
#[derive(Debug)]
pub enum ShardReply {
    /// To `Controller`.
    Controller(Result<ControllerResponse, ControllerError>),
    /// To `Group`.
    Group(GroupResponse),
    /// To `Transaction`.
    Transaction(TransactionResponse),
    /// To `Relay`.
    Relayed(Option<relay::Reply>),
    /// To `Partition`.
    Partition(PartitionReply),
    /// To `Share`.
    Share(Box<share::serve::Reply>),
    /// To `Publish`.
    Published,
    /// To `Quorum`.
    Quorum(Box<QuorumView>),
    /// To `Health`.
    Health(Box<Facts>),
    /// To `Condition`.
    Condition(Box<Condition>),
    /// To `Metrics`.
    Metrics(Box<ShardSnapshot>),
    /// To `Topics`.
    Topics(Vec<TopicShare>),
    /// To `WasWritten`; `None` if a leader does not answer.
    WasWritten(Option<bool>),
    /// To `Losses`; `None` if the node does not answer.
    Losses(Option<Vec<Option<super::topic::losses::Forecast>>>),
    /// To `NewestSamples`.
    NewestSamples(Vec<Arc<Part>>),
    /// To `History`.
    History(History),
    /// To `Watch`: since when it does, in milliseconds since 1970.
    Watching(i64),
    /// To `Activity`; `None` if a shard does not respond.
    Activity(Option<Box<NodeActivity>>),
    /// To `Load`.
    Load(ShardLoad),
    /// To `BalanceLog` and `PassLog`: false if it is refused.
    LogMoves(bool),
    /// To `Balance`; `None` if the controller does not answer.
    Balance(Option<Box<Status>>),
    /// To `TestLink`.
    LinkTested(Box<Outcome>),
    /// To `Clients`.
    Clients(Box<crate::metrics::clients::ShardClients>),
    /// To `Tiers`.
    Tiers(Vec<coreline_tier::report::LedPartition>),
    /// To `Ping`.
    Pong,
}

impl MeshRequest for ShardRequest {
    fn kind(&self) -> Kind {
        match self {
            ShardRequest::Share(_) => Kind::Parked,
            ShardRequest::Group(request) if request.may_park() => Kind::Parked,
            ShardRequest::Transaction(_) | ShardRequest::Relay(..) => Kind::Parked,
            ShardRequest::Partition(PartitionRequest::FetchNews { .. }) => Kind::Parked,
            ShardRequest::Partition(PartitionRequest::Produce { .. } | PartitionRequest::ClientProduce(_)) => Kind::Append,
            ShardRequest::Connection(_) | ShardRequest::PassLog(_) => Kind::Ordinary,
            ShardRequest::Partition(PartitionRequest::Import { .. }) => Kind::Parked,
            // It waits for commit and publication, which may in turn wait for this shard.
            ShardRequest::Controller(_) | ShardRequest::Quorum | ShardRequest::Health(_) | ShardRequest::WasWritten(_) => Kind::Parked,
            ShardRequest::Group(_) | ShardRequest::Partition(_) | ShardRequest::Condition => Kind::Ordinary,
            ShardRequest::Publish(_) | ShardRequest::Metrics | ShardRequest::Topics | ShardRequest::Ping => Kind::Ordinary,
            ShardRequest::KeepSample(_) | ShardRequest::NewestSamples | ShardRequest::History => Kind::Ordinary,
            ShardRequest::PassSlowRequests => Kind::Ordinary,
            ShardRequest::Watch(_) | ShardRequest::Activity(_) => Kind::Ordinary,
            ShardRequest::Load(_) | ShardRequest::BalanceLog(..) | ShardRequest::Tiers | ShardRequest::Clients(_) => Kind::Ordinary,
            ShardRequest::Balance | ShardRequest::TestLink(_) | ShardRequest::Losses(..) => Kind::Parked,
        }
    }

    fn queue(&self) -> Queue {
        match self {
            ShardRequest::Controller(_) | ShardRequest::Group(_) | ShardRequest::Publish(_) | ShardRequest::Quorum => Queue::Net,
            ShardRequest::Transaction(_) | ShardRequest::Relay(..) => Queue::Net,
            ShardRequest::Partition(PartitionRequest::Produce { .. } | PartitionRequest::ClientProduce(_)) | ShardRequest::PassLog(_) => {
                Queue::Produce
            }
            ShardRequest::Partition(_) | ShardRequest::Share(_) => Queue::Fetch,
            ShardRequest::Connection(_) => Queue::Net,
            ShardRequest::Metrics | ShardRequest::Topics | ShardRequest::Losses(..) | ShardRequest::Ping => Queue::Background,
            ShardRequest::Health(_) | ShardRequest::Condition | ShardRequest::WasWritten(_) | ShardRequest::Clients(_) => Queue::Background,
            ShardRequest::KeepSample(_) | ShardRequest::NewestSamples | ShardRequest::History => Queue::Background,
            ShardRequest::PassSlowRequests => Queue::Background,
            ShardRequest::Watch(_) | ShardRequest::Activity(_) | ShardRequest::TestLink(_) => Queue::Background,
            ShardRequest::Load(_) | ShardRequest::BalanceLog(..) | ShardRequest::Balance | ShardRequest::Tiers => Queue::Background,
        }
    }
}

impl From<PartitionReply> for ShardReply {
    fn from(reply: PartitionReply) -> ShardReply {
        ShardReply::Partition(reply)
    }
}

/// Answers a request of another shard or of this one. Runs up to its first wait before the sender's next request starts.
pub fn serve(shard: Rc<Shard>, request: ShardRequest) -> BoxedFuture<ShardReply> {
    if let ShardRequest::Partition(request) = request {
        return Rc::clone(&shard.partitions).serve(request);
    }
    BoxedFuture::made_by(move || async move {
        match request {
            ShardRequest::Controller(request) => ShardReply::Controller(shard.controller.submit(*request).await),
            ShardRequest::Group(request) => {
                if shard.quorum.is_some() {
                    credits::waits_for_nodes();
                }
                ShardReply::Group(shard.groups.call(request).await)
            }
            ShardRequest::Transaction(request) => ShardReply::Transaction(Box::pin(transaction::call_here(&shard, *request)).await),
            ShardRequest::Relay(node, call) => ShardReply::Relayed(Box::pin(relay::call_here(&shard, node, *call)).await),
            ShardRequest::Partition(request) => Rc::clone(&shard.partitions).serve(request).await,
            ShardRequest::Connection(connection) => {
                Rc::clone(&shard.net).adopt(shard, connection);
                ShardReply::Pong
            }
            ShardRequest::Share(request) => share::serve::serve(shard, *request).await,
            ShardRequest::Publish(publication) => {
                let followed = AssertUnwindSafe(shard.publish(&publication)).catch_unwind().await;
                let error = match followed {
                    Ok(followed) => followed.err().map(|error| error.to_string()),
                    Err(_) => Some("it panicked".to_owned()),
                };
                if let Some(error) = error {
                    let id = shard.id;
                    shard.lifecycle.fail(Fatal::new(format!("shard {id} cannot follow the metadata: {error}")));
                    // The process is ending. An answer would claim that this shard has applied the metadata.
                    std::future::pending::<()>().await;
                }
                ShardReply::Published
            }
            ShardRequest::Quorum => match &shard.quorum {
                Some(quorum) => ShardReply::Quorum(Box::new(quorum.describe().await)),
                None => ShardReply::Quorum(Box::default()),
            },
            ShardRequest::Metrics => ShardReply::Metrics(sys::uncounted_polls(async { Box::new(shard.snapshot().await) }).await),
            ShardRequest::Topics => ShardReply::Topics(super::node::topic_metrics::shares(&shard).await),
            ShardRequest::WasWritten(topic) => {
                ShardReply::WasWritten(Box::pin(super::node::topic_metrics::was_written(&shard, topic)).await)
            }
            ShardRequest::Losses(node, parts) => match &shard.quorum {
                Some(quorum) => ShardReply::Losses(quorum.losses(node, parts).await),
                None => ShardReply::Losses(None),
            },
            ShardRequest::Health(listener) => ShardReply::Health(Box::new(Box::pin(super::node::health::facts(&shard, &listener)).await)),
            ShardRequest::Condition => ShardReply::Condition(super::node::health::of_shard(&shard).await),
            ShardRequest::KeepSample(part) => {
                sys::uncounted(|| shard.sampling.history.borrow_mut().add(&part));
                ShardReply::Pong
            }
            ShardRequest::NewestSamples => ShardReply::NewestSamples(super::node::latency::newest(&shard)),
            ShardRequest::PassSlowRequests => {
                super::node::slow_requests::pass_on(&shard);
                ShardReply::Pong
            }
            ShardRequest::History => ShardReply::History(shard.sampling.history.borrow().clone()),
            ShardRequest::Watch(scope) => ShardReply::Watching(super::node::latency::watch(&shard, &scope)),
            ShardRequest::Activity(subject) => {
                ShardReply::Activity(Box::pin(super::node::activity::answer(&shard, &subject)).await.map(Box::new))
            }
            ShardRequest::Load(ask) => ShardReply::Load(super::node::load::of_shard(&shard, ask).await),
            ShardRequest::BalanceLog(partition, disk) => ShardReply::LogMoves(shard.partitions.balance_to(partition, disk).await),
            ShardRequest::PassLog(step) => ShardReply::LogMoves(Box::pin(super::node::load::receive_log(&shard, *step)).await),
            ShardRequest::Clients(topic) => {
                ShardReply::Clients(sys::uncounted_polls(async { Box::new(Rc::clone(&shard.net).clients(topic).await) }).await)
            }
            ShardRequest::Tiers => ShardReply::Tiers(shard.partitions.tier_report().await),
            ShardRequest::Balance => ShardReply::Balance(super::node::load::status(&shard).await.map(Box::new)),
            ShardRequest::TestLink(peer) => match &shard.quorum {
                Some(quorum) => ShardReply::LinkTested(Box::new(quorum.test_link(peer).await)),
                None => ShardReply::LinkTested(Box::new(Outcome::Skipped("the node runs alone".to_owned()))),
            },
            ShardRequest::Ping => ShardReply::Pong,
        }
    })
}
