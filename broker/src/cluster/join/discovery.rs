//! Finds other nodes: the address of a member, and the leader of the quorum.
//!
//! Addresses are no part of the quorum's membership. Each Hello says who is where, so all nodes may change their addresses at once, as long
//! as `--join` names the new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use coreline_dataplane::peer::{Hello, Link, PeerError, Peers, Purpose};
use coreline_dataplane::runtime::clock;
use coreline_health::health::{Finding, lost_majority};
use coreline_storage::io::Disk;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cluster::controller::voters;
use crate::cluster::rpc::messages::{Call, Reply, Whereabouts, exchange};
use crate::cluster::{Node, TICK};
use crate::join::join_all;
use crate::quorum::rename::NO_ADDRESS;

/// Time for a reply that needs no entry in the log.
pub(in crate::cluster) const REPLY_WITHIN: Duration = Duration::from_secs(1);
/// Most remembered addresses. Beyond it they are forgotten and learned again.
const ADDRESSES_MAX: usize = 4096;

/// The leader of the quorum.
pub(in crate::cluster) enum Leader {
    Here,
    There(Box<Link>),
}

impl<D: Disk> Node<D> {
    /// Learns from the Hello of another node.
    pub(in crate::cluster) fn met(&self, other: &Hello) {
        if other.cluster_id.is_empty() || other.cluster_id != self.peers.identity().get().cluster_id {
            return;
        }
        self.newest_generation.set(self.newest_generation.get().max(other.generation));
        // An old copy has the member id of its original, whose address still holds.
        if let Some(member) = other.member.filter(|_| !self.is_old_copy(other)) {
            let mut addresses = self.addresses.borrow_mut();
            if addresses.len() >= ADDRESSES_MAX {
                addresses.clear();
            }
            addresses.insert(member, other.address.clone());
            assert!(addresses.len() <= ADDRESSES_MAX, "{} addresses are remembered", addresses.len());
        }
    }

    /// True if another node runs on a copy of its data directory from before its last run. Its log may have lost votes and entries.
    pub(in crate::cluster) fn is_old_copy(&self, other: &Hello) -> bool {
        // After a start, the entries that prove it may wait for a leader before they are applied.
        let image = self.member().map_or_else(|| self.image(), |member| member.quorum.brokers_of_whole_log());
        let known = image.broker(other.node_id).filter(|broker| broker.node.as_ref().is_some_and(|node| node.directory == other.directory));
        known.is_some_and(|broker| other.broker_epoch < broker.directory_epochs.served)
    }

    pub(in crate::cluster) fn address_of(&self, member: u64) -> Option<String> {
        let heard = self.addresses.borrow().get(&member).cloned();
        heard.or_else(|| {
            self.image().brokers().find_map(|broker| Some(broker.node.as_ref().filter(|node| node.member == member)?.address.clone()))
        })
    }

    /// Connects to the metadata shard at an address.
    pub(in crate::cluster) async fn dial(&self, address: &str, purpose: Purpose) -> Result<Link, PeerError> {
        let link = self.peers.dial(address, purpose, 0).await?;
        self.met(link.other());
        Ok(link)
    }

    /// Connects to a member, and to no other one that has its address now.
    pub(in crate::cluster) async fn dial_member(&self, member: u64, purpose: Purpose) -> io::Result<Link> {
        let address = self.address_of(member).ok_or_else(|| io::Error::other(format!("the address of member {member} is not known")))?;
        match self.dial(&address, purpose).await {
            Ok(link) if link.other().member == Some(member) && !self.is_old_copy(link.other()) => Ok(link),
            Ok(_) => Err(io::Error::other(format!("{address} does not have the log of member {member}"))),
            Err(error) => Err(io::Error::other(format!("{address}: {error}"))),
        }
    }

    /// Asks the node at an address where the cluster is. The error is a few words.
    pub(super) async fn ask(&self, address: &str) -> Result<(Link, Whereabouts), String> {
        let link = self.dial(address, Purpose::Control).await;
        let link = link.map_err(|error| match error {
            _ if error.nobody_listens() => "not running".to_owned(),
            PeerError::Refused(why) | PeerError::Tls(why) => {
                self.peers.log_refusal(&why);
                why
            }
            PeerError::Io(error) => error.to_string(),
        })?;
        match exchange(&link, &Call::Ask, REPLY_WITHIN).await {
            Ok(Reply::Whereabouts(whereabouts)) => Ok((link, whereabouts)),
            Ok(_) => Err("an unexpected reply".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The addresses of `--join` and of the registered nodes.
    pub(in crate::cluster) fn known_addresses(&self) -> BTreeSet<String> {
        let image = self.image();
        let registered = image.brokers().filter_map(|broker| Some(broker.node.as_ref()?.address.clone()));
        registered.filter(|address| address != NO_ADDRESS).chain(self.config.join_addresses()).collect()
    }

    /// True if this node leads the quorum and hears from a majority.
    pub(in crate::cluster) fn leads(&self) -> bool {
        self.member().is_some_and(|member| voters::has_majority(&member.quorum.status()))
    }

    /// Asks at all known addresses for the leader. The error is a sentence.
    pub(super) async fn find_leader(&self) -> Result<Leader, String> {
        let own = self.peers.identity().get();
        let mut addresses = self.known_addresses();
        addresses.remove(&own.address);
        let ask = async |address: String| (self.ask(&address).await, address);
        let mut asking: FuturesUnordered<_> = addresses.iter().cloned().map(ask).collect();
        let (mut silent, mut heard) = (Vec::new(), BTreeMap::new());
        while !self.leads() {
            let Some((answer, address)) = futures_lite::future::or(asking.next(), self.until_it_leads()).await else { break };
            match answer {
                Ok((link, found)) if found.leads && link.other().generation >= self.newest_generation.get() => {
                    return Ok(Leader::There(Box::new(link)));
                }
                Ok((link, found)) => {
                    heard.insert(address, link.other().clone());
                    let named = found.leader.filter(|leader| addresses.len() < ADDRESSES_MAX && addresses.insert(leader.clone()));
                    asking.extend(named.map(ask));
                }
                Err(why) => silent.push(format!("{address} ({why})")),
            }
        }
        if let Some(Finding { what, next, see }) = self.judge_majority(heard).filter(|_| !self.leads()) {
            return Err(format!("{what}: {next} ({see})"));
        }
        silent.sort_unstable();
        match (self.leads(), silent.is_empty()) {
            (true, _) => Ok(Leader::Here),
            (false, true) => Err("the metadata quorum has no leader".to_owned()),
            (false, false) => Err(format!("the metadata quorum has no leader, and there is no answer from {}", silent.join(", "))),
        }
    }

    /// Dials all known addresses, to tell a quorum that has lost the logs of its majority from one whose voters are down.
    pub(in crate::cluster) async fn find_lost_majority(&self) -> Option<Finding> {
        let greet = async |address: String| {
            let link = clock::within(REPLY_WITHIN, self.dial(&address, Purpose::Control)).await?.ok()?;
            Some((address, link.other().clone()))
        };
        self.judge_majority(join_all(self.known_addresses().into_iter().map(greet)).await.into_iter().flatten().collect())
    }

    /// `heard` are the nodes that have answered, by their addresses.
    fn judge_majority(&self, mut heard: BTreeMap<String, Hello>) -> Option<Finding> {
        let own = self.peers.identity().get();
        let has_no_log = |node: &Hello| node.member.is_none();
        if let Some(voters) = self.member().and_then(|member| member.quorum.status().voters.pop()).filter(|voters| !voters.is_empty()) {
            // It may have another address now.
            let is_missing = |voter: &&u64| own.member != Some(**voter) && heard.values().all(|node| node.member != Some(**voter));
            let addresses = voters.iter().filter(is_missing).filter_map(|voter| self.address_of(*voter));
            let without_log =
                Vec::from_iter(addresses.filter(|address| heard.values().any(|node| node.address == *address && has_no_log(node))));
            return lost_majority(&without_log, voters.len());
        }
        // This node does not know the voters. They are certain only if no node has a log, or among three nodes that have been a cluster.
        heard.retain(|_, node| node.incarnation != own.incarnation);
        heard.insert(own.address.clone(), own);
        let without_log = Vec::from_iter(heard.values().filter(|node| has_no_log(node)).map(|node| node.address.clone()));
        let are_voters = heard.len() == 3 || without_log.len() == heard.len();
        let has_run = heard.values().any(|node| node.broker_epoch >= 0);
        lost_majority(&without_log, heard.len()).filter(|_| are_voters && has_run && heard.len() == self.config.join_addresses().len())
    }

    async fn until_it_leads<T>(&self) -> Option<T> {
        while !self.leads() {
            clock::sleep(TICK).await;
        }
        None
    }
}

/// The first of these addresses at which a node answers that it leads the quorum. For a tool, which is no node itself.
pub async fn leader_among(peers: &Peers, addresses: Vec<String>) -> Option<String> {
    let ask = async |address: String| {
        let link = peers.dial(&address, Purpose::Control, 0).await.ok()?;
        matches!(exchange(&link, &Call::Ask, REPLY_WITHIN).await, Ok(Reply::Whereabouts(found)) if found.leads).then_some(address)
    };
    join_all(addresses.into_iter().map(ask)).await.into_iter().flatten().next()
}
