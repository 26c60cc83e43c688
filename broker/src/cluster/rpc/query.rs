//! Questions that any node asks of any other, and their answers: its condition, the ends of its partitions, the leader that it knows.
//!
//! Each question has a connection of its own, so nothing is kept or sent while nobody asks.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::metrics::topics::TopicShare;
use coreline_dataplane::peer::{PeerError, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::shard::node::{health, load, topic_metrics};
use coreline_dataplane::shard::quorum::{QuorumMember, QuorumSource};
use coreline_dataplane::shard::topic::losses;
use coreline_dataplane::time;
use coreline_health::health::{Apart, Condition, Facts, Report, Symptom};
use coreline_metadata::MetadataImage;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use futures_util::future::{join, join3};

use super::messages::{Call, Inquiry, Reply, exchange};
use crate::cluster::Node;
use crate::cluster::balance::driver;
use crate::cluster::join::ran_alone;
use crate::join::join_all;

/// Time for the connection and the answer. It is longer than a node waits for its shards.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// The same for a question that the metadata shard answers by itself.
const PROMPTLY: Duration = Duration::from_secs(1);
/// Most open questions. Further ones count as unanswered.
const OPEN_MAX: usize = 1024;

impl<D: Disk> Node<D> {
    /// `None` while the shards are starting.
    pub(in crate::cluster) async fn answer_inquiry(&self, inquiry: Inquiry) -> Option<Reply> {
        let shard = self.shard()?;
        Some(match inquiry {
            Inquiry::Condition => {
                let (own, lacks_metadata) = join(health::condition(&shard), self.lacks_metadata()).await;
                Reply::Condition(
                    serde_json::to_string(&Condition { lacks_metadata, repairs_without_room: self.measurements.without_room.get(), ..own })
                        .ok()?,
                )
            }
            Inquiry::LeaderEpoch(partition) => Reply::LeaderEpoch(self.image().partition(partition)?.leader_epoch),
            Inquiry::Reaches(id) => Reply::Reaches(self.reaches(id).await),
            Inquiry::Load { with_replicas } => driver::answer_load(&shard, with_replicas).await?,
            Inquiry::MoveLog(partition, disk) => Reply::LogMoves(load::move_log(&shard, partition, disk).await),
            Inquiry::Balance => self.answer_balance().await?,
            Inquiry::Reserved7 => return None,
            Inquiry::Losses(parts) => Reply::Losses(losses::of_node(&shard, &parts).await?),
            Inquiry::Ends => {
                let led = topic_metrics::of_node(&shard).await?.into_iter().filter(|share| !share.logs.is_empty());
                Reply::Ends(led.map(|share| (share.topic, share.to_ends())).collect())
            }
        })
    }

    /// True if the shards do not get what the controller had at the last heartbeat. Such a node may not know what it leads.
    async fn lacks_metadata(&self) -> bool {
        let Some((member, (at, index))) = self.member().zip(self.last_answer.get()) else { return true };
        // Without a recent answer it cannot know what it lacks.
        time::now() - at > self.heartbeat_interval() + PROMPTLY
            || clock::within(health::STALLED_AFTER, member.controller.reached(index)).await.is_none()
    }

    /// Asks one other node. The error is a few words.
    pub(in crate::cluster) async fn inquire(
        &self,
        image: &MetadataImage,
        id: BrokerId,
        inquiry: Inquiry,
        limit: Duration,
    ) -> Result<Reply, String> {
        let counted = Rc::clone(&self.inquiries);
        if Rc::strong_count(&counted) > OPEN_MAX {
            return Err("too many questions are open".to_owned());
        }
        let member = image.broker(id).and_then(|broker| broker.node.as_ref()).ok_or("it is not registered")?.member;
        let asking = async {
            let link = self.dial_member(member, Purpose::Control).await?;
            if matches!(inquiry, Inquiry::Losses(_)) && !link.other().has_forecasts() {
                return Err(io::Error::other("it runs an older release"));
            }
            exchange(&link, &Call::Inquire(inquiry), limit).await
        };
        clock::within(limit, asking).await.ok_or("timed out")?.map_err(|error| error.to_string())
    }

    async fn inquire_of_all(&self, inquiry: Inquiry) -> Vec<(BrokerId, Result<Reply, String>)> {
        let (image, own) = (self.image(), self.peers.identity().get().node_id);
        let others = image.live_brokers().map(|broker| broker.id).filter(|id| *id != own);
        join_all(others.map(async |id| (id, self.inquire(&image, id, inquiry.clone(), ANSWERED_WITHIN).await))).await
    }

    pub(in crate::cluster) async fn survey_others(&self) -> Facts {
        let (mut facts, replies, apart) = join3(self.survey_quorum(), self.inquire_of_all(Inquiry::Condition), self.find_apart()).await;
        for (id, reply) in replies {
            let report = match reply {
                Ok(Reply::Condition(json)) => {
                    serde_json::from_str(&json).map_or_else(|why| Report::Missing(why.to_string()), Report::Given)
                }
                Ok(_) => Report::Missing("it is starting".to_owned()),
                Err(why) => Report::Missing(why),
            };
            facts.reports.insert(id.get(), report);
        }
        Facts { apart, repairs_without_room: self.measurements.without_room.get(), ..facts }
    }

    /// Also waits until this node has the metadata that the leader has.
    async fn survey_quorum(&self) -> Facts {
        let (view, mut facts) = (self.describe().await, Facts::default());
        let (Some(leader), Some(member)) = (view.leader, self.member()) else {
            return Facts { lost_majority: self.find_lost_majority().await, ..facts };
        };
        let nodes = |chosen: &dyn Fn(&&QuorumMember) -> bool| view.members.iter().filter(chosen).map(|member| member.node.get()).collect();
        (facts.state.controller, facts.voters) = (Some(leader.get()), Some(nodes(&|member| member.votes)));
        facts.following = nodes(&|member| {
            member.entries >= Some(view.committed) && member.silent_ms.is_some_and(|ms| Duration::from_millis(ms) < PROMPTLY)
        });
        if clock::within(2 * PROMPTLY, member.controller.reached(view.committed.saturating_sub(1))).await.is_none() {
            let what = format!("node {}, which answers, lacks the newest metadata", self.peers.identity().get().node_id);
            facts.unseen.push(Symptom::StaleMetadata.finding(what, "ask another node"));
        }
        facts
    }

    /// The addresses of `--join` that lead to no node of this cluster.
    async fn find_apart(&self) -> Vec<(String, Apart)> {
        let image = self.image();
        let nodes = || image.brokers().filter_map(|broker| broker.node.as_ref());
        let look = async |address: String| match clock::within(PROMPTLY, self.dial(&address, Purpose::Control)).await {
            Some(Ok(link)) if nodes().any(|node| node.directory == link.other().directory) => None,
            Some(Err(error)) if ran_alone::is_of_other_cluster(&error) => Some((address, Apart::OtherCluster)),
            Some(Err(error @ PeerError::Io(_))) if !error.is_of_tls() => Some((address, Apart::Silent)),
            Some(_) => Some((address, Apart::NotJoined)),
            None => Some((address, Apart::Silent)),
        };
        let unknown = self.config.join_addresses().into_iter().filter(|address| nodes().all(|node| node.address != *address));
        join_all(unknown.map(look)).await.into_iter().flatten().collect()
    }

    pub(in crate::cluster) async fn ends_of_others(&self) -> Vec<TopicShare> {
        let replies = self.inquire_of_all(Inquiry::Ends).await.into_iter();
        let ends = replies.filter_map(|(_, reply)| if let Ok(Reply::Ends(ends)) = reply { Some(ends) } else { None });
        ends.flatten().map(|(topic, ends)| TopicShare::of_ends(topic, &ends)).collect()
    }

    pub(in crate::cluster) async fn losses_of_other(
        &self,
        id: BrokerId,
        parts: Vec<losses::Part>,
    ) -> Option<Vec<Option<losses::Forecast>>> {
        let reply = self.inquire(&self.image(), id, Inquiry::Losses(parts), losses::COUNTED_WITHIN).await;
        if let Ok(Reply::Losses(counts)) = reply { Some(counts) } else { None }
    }

    /// True if none of these nodes knows a later epoch. The lease cannot stand in: the lead can move without the end of a session.
    pub(in crate::cluster) async fn confirm_epoch(&self, tp: TopicPartition, epoch: LeaderEpoch, nodes: Vec<BrokerId>) -> bool {
        let image = self.image();
        let replies = join_all(nodes.into_iter().map(|id| self.inquire(&image, id, Inquiry::LeaderEpoch(tp), ANSWERED_WITHIN))).await;
        replies.iter().all(|reply| matches!(reply, Ok(Reply::LeaderEpoch(known)) if *known <= epoch))
    }

    /// A new leader comes from the ISR or the ELR, and knows its epoch before it takes a record. So this node leads if none of them knows
    /// a later epoch.
    pub(in crate::cluster) async fn confirm_lead(&self, tp: TopicPartition, afresh: bool) -> bool {
        let (Some(shard), asked_at) = (self.shard(), time::now()) else { return false };
        let (image, own) = (shard.image(), shard.node_id());
        let Some(partition) = image.partition(tp).filter(|partition| partition.leader == own) else { return false };
        if !afresh && self.confirmed.borrow().get(&tp).is_some_and(|at| asked_at - *at < PROMPTLY) {
            return true;
        }
        let rivals = partition.isr.iter().chain(&*partition.elr).filter(|id| **id != own);
        let replies = join_all(rivals.map(|id| self.inquire(&image, *id, Inquiry::LeaderEpoch(tp), PROMPTLY))).await;
        let agreed = replies.iter().all(|reply| matches!(reply, Ok(Reply::LeaderEpoch(epoch)) if *epoch <= partition.leader_epoch));
        if agreed {
            self.confirmed.borrow_mut().insert(tp, asked_at);
        }
        agreed || self.has_lease()
    }
}
