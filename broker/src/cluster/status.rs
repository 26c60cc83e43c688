//! The state of the quorum and of this node in it, for DescribeQuorum, probes and metrics.

use std::sync::Arc;
use std::time::Duration;

use coreline_balancer::Status;
use coreline_dataplane::metrics::topics::TopicShare;
use coreline_dataplane::metrics::{Counter, Gauge, ShardMetrics};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::quorum::{QuorumMember, QuorumSource, QuorumView};
use coreline_dataplane::shard::topic::losses::{Forecast, Part};
use coreline_dataplane::time;
use coreline_health::health::Facts;
use coreline_health::health::links::Link;
use coreline_metadata::probation::Effect;
use coreline_metadata::{BrokerImage, MetadataImage};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use futures_util::future::LocalBoxFuture;

use super::join::discovery::REPLY_WITHIN;
use super::readiness::{self, Readiness};
use super::rpc::messages::{Call, Reply};
use super::{Node, RETRY, TICK};
use crate::quorum::member::QuorumStatus;
use crate::quorum::{MetadataLog, QuorumHandle};

impl<D: Disk> QuorumSource for Node<D> {
    fn describe(&self) -> LocalBoxFuture<'_, QuorumView> {
        Box::pin(async {
            let Some(member) = self.member() else { return QuorumView::default() };
            let asking = async {
                loop {
                    match self.call_leader(&member, &Call::DescribeQuorum).await {
                        Some(Reply::Quorum(view)) => return view,
                        _ => clock::sleep(TICK).await,
                    }
                }
            };
            let own = || QuorumView { leader: None, ..view(&member.quorum.status(), &member.quorum.image()) };
            clock::within(2 * REPLY_WITHIN, asking).await.unwrap_or_else(own)
        })
    }

    fn survey(&self) -> LocalBoxFuture<'_, Facts> {
        Box::pin(self.survey_others())
    }

    fn ends(&self) -> LocalBoxFuture<'_, Vec<TopicShare>> {
        Box::pin(self.ends_of_others())
    }

    fn losses(&self, node: BrokerId, parts: Vec<Part>) -> LocalBoxFuture<'_, Option<Vec<Option<Forecast>>>> {
        Box::pin(self.losses_of_other(node, parts))
    }

    fn balance(&self) -> LocalBoxFuture<'_, Option<Status>> {
        Box::pin(self.ask_for_balance())
    }

    fn test_link(&self, peer: BrokerId) -> LocalBoxFuture<'_, coreline_health::self_test::Outcome> {
        Box::pin(self.measure_link(peer))
    }

    fn not_ready(&self) -> Option<String> {
        let (Some(member), Some(shard), true) = (self.member(), self.shard(), self.hears_leader() && !self.is_fenced()) else {
            return Some("out of touch with the controller".to_owned());
        };
        if let Some(verdict) = self.image().probation(shard.node_id()).filter(|verdict| verdict.effect == Effect::Enforced) {
            return Some(format!("on probation, because {}", verdict.reason));
        }
        if self.lifecycle.are_clients_shut_out() {
            return Some("deposed, and without the metadata that say so".to_owned());
        }
        let (image, status, mut last) = (shard.image(), member.quorum.status(), self.readiness.borrow_mut());
        let entry = (image.position.index, status.members_since.map(|entry| entry.index));
        last.take_if(|(as_of, found)| *as_of != entry && *found != Readiness::CaughtUp);
        match last.get_or_insert_with(|| (entry, readiness::decide(&image, &status, (shard.node_id(), member.quorum.member())))) {
            (_, Readiness::Behind(why)) => Some(why.clone()),
            _ => None,
        }
    }

    fn has_lease(&self) -> bool {
        self.lease.get().holds(time::now(), self.session(), self.published())
    }

    fn is_confirmed(&self, partition: TopicPartition, afresh: bool) -> LocalBoxFuture<'_, bool> {
        Box::pin(self.confirm_lead(partition, afresh))
    }

    fn is_newest_epoch(&self, partition: TopicPartition, epoch: LeaderEpoch, nodes: Vec<BrokerId>) -> LocalBoxFuture<'_, bool> {
        Box::pin(self.confirm_epoch(partition, epoch, nodes))
    }

    fn links(&self) -> Vec<Link> {
        self.described_links()
    }

    fn uncommitted_for(&self) -> Duration {
        self.uncommitted.get().map_or(Duration::ZERO, |(_, since)| time::now() - since)
    }

    fn observe(&self, metrics: &ShardMetrics) {
        let leaders_entry = self.last_answer.get().map_or(0, |(_, index)| index);
        metrics.set(Gauge::QuorumHasLeader, self.hears_leader().into());
        metrics.set(Gauge::QuorumLag, leaders_entry.saturating_sub(self.image().position.index) as i64);
        metrics.total(Counter::QuorumElections, self.leaders_seen.get());
        metrics.total(Counter::QuorumFailovers, self.failovers.get());
        self.balancer.observe(metrics);
    }
}

/// The node that has a member's log.
pub(super) fn node_of(image: &MetadataImage, member: u64) -> Option<&Arc<BrokerImage>> {
    image.brokers().find(|broker| broker.node.as_ref().is_some_and(|node| node.member == member))
}

/// The leader's view. New voters count only when their change is committed, because the quorum depends on the old ones until then. A
/// change that is under way gets a moment to end.
pub(super) async fn settled_view<D: Disk>(quorum: &QuorumHandle<D>) -> QuorumView {
    let until = time::now() + REPLY_WITHIN / 2;
    loop {
        let (status, voters) = (quorum.status(), Vec::from_iter(quorum.settled_voters()));
        if status.voters == voters || time::now() >= until {
            return view(&QuorumStatus { voters, ..status }, &quorum.image());
        }
        clock::sleep(RETRY).await;
    }
}

fn view(status: &QuorumStatus, image: &MetadataImage) -> QuorumView {
    let describe = |member: &u64| {
        let (broker, progress) = (node_of(image, *member), status.progress.get(member));
        QuorumMember {
            node: broker.map_or(BrokerId::NONE, |broker| broker.id),
            directory: broker.and_then(|broker| broker.node.as_ref()).map_or([0; 16], |node| node.directory),
            votes: status.voters.iter().any(|voters| voters.contains(member)),
            entries: progress.map(|progress| progress.entries),
            silent_ms: progress.and_then(|progress| progress.silent_for).map(|silence| silence.as_millis() as u64),
        }
    };
    let mut members: Vec<QuorumMember> = status.members.iter().map(describe).collect();
    members.sort_by_key(|member| member.node);
    let leader = status.leader.and_then(|leader| node_of(image, leader)).map(|broker| broker.id);
    QuorumView { leader, epoch: status.term, committed: status.committed, members }
}
