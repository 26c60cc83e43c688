//! What becomes of the metadata log of a data directory that is a copy.
//!
//! Such a log may have lost entries and votes. Together with a voter that was behind, it would be a majority for old metadata. So it stays
//! closed until the others have a leader, or until all voters are there and cannot do without it. Caller: `join/register.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_dataplane::peer::{Hello, Purpose};
use coreline_metadata::MetadataImage;
use coreline_storage::io::Disk;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::discovery::REPLY_WITHIN;
use crate::cluster::Node;
use crate::cluster::rpc::messages::{Call, Reply, exchange};
use crate::cluster::status::node_of;
use crate::join::join_all;
use crate::quorum::rename::NO_ADDRESS;

/// What a log knew of its quorum when it was closed.
pub(super) struct CopiedLog {
    pub(super) member: u64,
    voters: Vec<BTreeSet<u64>>,
    nodes: Arc<MetadataImage>,
    addresses: BTreeSet<String>,
    /// The addresses of `--join`.
    join: BTreeSet<String>,
}

/// The next step for the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LogPlan {
    /// The node copies the metadata from the leader.
    Replace,
    /// No better majority will come, as when the whole cluster is restored.
    Keep,
    /// The words say for what.
    Wait(String),
}

impl CopiedLog {
    /// Decides while no leader is known, from the Hellos of the nodes that answer, by the address that was dialled.
    fn decide(&self, answers: &BTreeMap<String, Hello>) -> LogPlan {
        let here = || answers.values();
        let has_log = |voter: &&u64| here().any(|other| other.member == Some(**voter));
        if self.voters.iter().all(|voters| 2 * voters.iter().filter(has_log).count() > voters.len()) {
            return LogPlan::Wait("a leader of the metadata quorum".to_owned());
        }
        let registered: BTreeSet<&String> = self.nodes.brokers().filter_map(|broker| Some(&broker.node.as_ref()?.address)).collect();
        let silent: Vec<&String> = self.join.iter().filter(|address| !answers.contains_key(*address)).collect();
        let empty: BTreeSet<&String> = here().filter(|other| other.node_id.get() < 0).map(|other| &other.address).collect();
        // An empty node has no vote. It only shows that a voter's disk is lost, if no other place is left where that disk may start.
        let has_no_other_place = silent.is_empty() && self.join.len() == self.nodes.brokers().count();
        let may_have_moved = silent.iter().any(|address| !registered.contains(address));
        let others = self.voters.iter().flatten().filter(|voter| **voter != self.member).filter_map(|voter| node_of(&self.nodes, *voter));
        let absent = others.filter_map(|broker| {
            let facts = broker.node.as_ref()?;
            let is_lost = !empty.is_empty() && has_no_other_place || empty.contains(&facts.address) && !may_have_moved;
            let is_here = is_lost || here().any(|other| other.node_id == broker.id);
            (!is_here).then(|| format!("node {} ({})", broker.id, facts.address))
        });
        let absent = Vec::from_iter(absent.collect::<BTreeSet<String>>());
        if absent.is_empty() { LogPlan::Keep } else { LogPlan::Wait(absent.join(" and ")) }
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
        Some(CopiedLog { member, voters, nodes, addresses, join: self.config.join_addresses().into_iter().collect() })
    }

    /// Asks the other nodes once.
    pub(super) async fn judge_copied_log(&self, log: &CopiedLog) -> LogPlan {
        let mut asking: FuturesUnordered<_> = log.addresses.iter().map(async |address| (address, self.ask(address).await)).collect();
        let mut answers = BTreeMap::new();
        while let Some((address, answer)) = asking.next().await {
            match answer {
                Ok((_, found)) if found.leads => return LogPlan::Replace,
                Ok((link, _)) => drop(answers.insert(address.clone(), link.other().clone())),
                Err(_) => {}
            }
        }
        log.decide(&answers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::testing::World;

    /// Stands for an empty node.
    const EMPTY: i32 = -1;

    /// The verdict on the copy of node 1 of three, where node N had host N. `running` has pairs of node and host.
    fn verdict(join: &[i32], running: &[(i32, i32)]) -> LogPlan {
        let address = |host: &i32| format!("n{host}:9093");
        let hello = |(id, host): &(i32, i32)| {
            let member = (*id > 1).then(|| 100 + *id as u64);
            (address(host), Hello { node_id: (*id).into(), member, ..Hello::new(address(host), [*host as u8; 16], 1) })
        };
        let log = CopiedLog {
            member: 101,
            voters: vec![[101, 102, 103].into()],
            nodes: Arc::new(World::cluster(3).image),
            addresses: BTreeSet::new(),
            join: join.iter().map(address).collect(),
        };
        log.decide(&running.iter().map(hello).collect())
    }

    #[test]
    fn an_empty_node_shows_a_lost_disk_only_if_that_disk_can_be_nowhere_else() {
        let waits_for_3 = LogPlan::Wait("node 3 (n3:9093)".to_owned());
        assert_eq!(verdict(&[1, 2, 3], &[(1, 1), (2, 2)]), waits_for_3);
        assert_eq!(verdict(&[1, 2, 3], &[(1, 1), (2, 2), (EMPTY, 3)]), LogPlan::Keep);
        assert_eq!(verdict(&[1, 2, 3], &[(1, 1), (2, 3), (EMPTY, 2)]), LogPlan::Keep, "the addresses are swapped");
        assert_eq!(verdict(&[1, 2, 3, 4], &[(1, 1), (2, 2), (EMPTY, 3)]), waits_for_3, "it may start at the silent address");
        assert_eq!(verdict(&[1, 2, 3, 4], &[(1, 1), (2, 2), (EMPTY, 4)]), waits_for_3);
    }
}
