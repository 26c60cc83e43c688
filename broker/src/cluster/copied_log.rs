//! What becomes of the metadata log of a data directory that is a copy.
//!
//! Such a log may have lost entries and votes. Together with a voter that was behind, it would be a majority for old metadata. So it stays
//! closed until the others have a leader, or until all voters are there and cannot do without it. Caller: `joining.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use coreline_storage::io::Disk;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::Node;
use super::calls::{Call, Reply, exchange};
use super::describing::node_of;
use super::finding::REPLY_WITHIN;
use crate::metadata::MetadataImage;
use crate::peer::{Hello, Purpose};
use crate::quorum::rename::NO_ADDRESS;

/// What a log knew of its quorum when it was closed.
pub(super) struct CopiedLog {
    pub(super) member: u64,
    voters: Vec<BTreeSet<u64>>,
    nodes: Arc<MetadataImage>,
    addresses: BTreeSet<String>,
}

/// The next step for the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node copies the metadata from the leader.
    Replace,
    /// No better majority will come, as when the whole cluster is restored.
    Keep,
    /// The words say for what.
    Wait(String),
}

impl CopiedLog {
    /// Decides while no leader is known, from the Hellos of the nodes that answer.
    fn decide(&self, here: &[Hello]) -> Verdict {
        let has_log = |voter: &&u64| here.iter().any(|other| other.member == Some(**voter));
        if self.voters.iter().all(|voters| 2 * voters.iter().filter(has_log).count() > voters.len()) {
            return Verdict::Wait("a leader of the metadata quorum".to_owned());
        }
        let others = self.voters.iter().flatten().filter(|voter| **voter != self.member).filter_map(|voter| node_of(&self.nodes, *voter));
        let absent = others.filter_map(|broker| {
            let facts = broker.node.as_ref()?;
            let is_here = here.iter().any(|other| other.node_id == broker.id || other.node_id.get() < 0 && other.address == facts.address);
            (!is_here).then(|| format!("node {} ({})", broker.id, facts.address))
        });
        let absent = Vec::from_iter(absent.collect::<BTreeSet<String>>());
        if absent.is_empty() { Verdict::Keep } else { Verdict::Wait(absent.join(" and ")) }
    }
}

impl<D: Disk> Node<D> {
    /// True if the leader has seen more entries in this node's log than it has now. This finds a disk that was rolled back in place.
    pub(super) async fn has_lost_entries(&self) -> bool {
        let (Some(member), own) = (self.member(), self.peers.identity().get()) else { return false };
        let (entries, term) = (member.quorum.entry_count(), member.quorum.status().term);
        let knows_more = async |address: String| {
            let Ok(link) = self.dial(&address, Purpose::Control).await else { return false };
            let Ok(Reply::Quorum(view)) = exchange(&link, &Call::DescribeQuorum, REPLY_WITHIN).await else { return false };
            // A later leader may have cut off the entries of an earlier one.
            view.epoch >= term && view.members.iter().any(|known| known.directory == own.directory && known.entries > Some(entries))
        };
        let others = self.known_addresses().into_iter().filter(|address| *address != own.address);
        others.map(knows_more).collect::<FuturesUnordered<_>>().any(async |knows| knows).await
    }

    /// The addresses of the running cluster, if this directory is the copy of one of its nodes and is meant to run beside it: it has
    /// another address, and `--join` leads to none of the registered nodes.
    pub(super) async fn uninvited_by(&self, image: &MetadataImage, is_old_copy: bool) -> Option<String> {
        let (own, join) = (self.peers.identity().get(), self.config.join_addresses());
        let original = &image.broker(own.node_id)?.node.as_ref()?.address;
        let registered = Vec::from_iter(image.brokers().filter_map(|broker| Some(broker.node.as_ref()?.address.as_str())));
        if original == NO_ADDRESS || join.iter().chain([&own.address]).any(|address| registered.contains(&address.as_str())) {
            return None;
        }
        // Every release says so only in these words.
        let original_runs = self.ask(original).await.is_err_and(|why| why.contains("copies of one data directory"));
        let is_ahead = async |address: &&str| self.ask(address).await.is_ok_and(|(_, found)| found.asker_is_old_copy);
        if !(original_runs || is_old_copy && join_all(registered.iter().map(is_ahead)).await.contains(&true)) {
            return None;
        }
        let is_member = async |address: &String| {
            self.ask(address).await.is_ok_and(|(link, found)| found.leader.is_some() || registered.contains(&link.other().address.as_str()))
        };
        (!join_all(join.iter().map(is_member)).await.contains(&true)).then(|| registered.join(","))
    }

    /// Closes the log of a copy, unless it knows no other voter.
    pub(super) async fn close_copied_log(&self) -> Option<CopiedLog> {
        let quorum = self.quorum()?;
        let (member, voters) = (quorum.member(), quorum.status().voters);
        voters.iter().flatten().find(|voter| **voter != member)?;
        let (nodes, mut addresses) = (quorum.brokers_of_whole_log(), self.known_addresses());
        addresses.extend(nodes.brokers().filter_map(|broker| Some(broker.node.as_ref()?.address.clone())));
        self.close_log().await;
        Some(CopiedLog { member, voters, nodes, addresses })
    }

    /// Asks the other nodes once.
    pub(super) async fn judge_copied_log(&self, log: &CopiedLog) -> Verdict {
        let (mut asking, mut here) = (log.addresses.iter().map(|address| self.ask(address)).collect::<FuturesUnordered<_>>(), Vec::new());
        while let Some(answer) = asking.next().await {
            match answer {
                Ok((_, found)) if found.leads => return Verdict::Replace,
                Ok((link, _)) => here.push(link.other().clone()),
                Err(_) => {}
            }
        }
        log.decide(&here)
    }
}
