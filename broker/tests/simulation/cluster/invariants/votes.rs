//! `Votes`: the rules for the votes of the quorum's members.

use std::collections::BTreeMap;

use coreline_broker::quorum::log_file::{self, LogFileConfig, LogFiles};
use coreline_broker::quorum::types::Vote;
use coreline_broker::start::simulated::SimulatedBroker;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::SimDisk;

use super::super::moments::Moment;
use super::super::nodes::Nodes;

pub(super) struct Votes {
    nodes: Nodes,
    /// For each node its life, its vote and its last entry.
    last: Vec<(u64, Option<Vote>, u64)>,
    /// The member that has won each term.
    leaders: BTreeMap<u64, u64>,
}

impl Votes {
    pub(super) fn new(nodes: &Nodes) -> Votes {
        Votes { nodes: nodes.clone(), last: nodes.all().map(|_| (0, None, 0)).collect(), leaders: BTreeMap::new() }
    }

    /// A term has one leader, and a member's vote never goes back. `applied` is the newest entry that any node acts on.
    pub(super) fn look(&mut self, node: usize, broker: &SimulatedBroker, applied: u64) {
        let Some(log) = broker.cores().next().and_then(|core| core.quorum.as_ref()) else { return };
        let (vote, entry) = log.with(|content| (content.vote, content.entries.last_key_value().map_or(0, |(index, _)| *index)));
        let life = self.nodes.life(node);
        let (known_life, before, known_entry) = std::mem::replace(&mut self.last[node], (life, vote, entry));
        if entry > known_entry.max(applied) {
            self.nodes.moments().note(Moment::Proposed, node);
        }
        let Some(new) = vote.filter(|_| vote != before) else { return };
        assert!(known_life != life || before < vote, "a vote goes back from {before:?} to {vote:?}");
        if !new.committed {
            return self.nodes.moments().note(Moment::Voted, node);
        }
        let (term, leader) = (new.leader_id.term, new.leader_id.voted_for);
        match self.leaders.insert(term, leader) {
            None => self.nodes.count("elections of the quorum"),
            Some(other) => assert_eq!(other, leader, "the quorum has two leaders in term {term}"),
        }
    }
}

/// Checks that the disk of a process that has ended has the vote that it had given, or a later one.
pub(in super::super) async fn check_vote_on_disk(disk: SimDisk, vote: Vote) {
    let dir = DataDir::new("/data").quorum();
    let member = log_file::owner(&disk, &dir).await.unwrap().expect("the metadata log has an owner");
    let (_, content) = LogFiles::open(disk, &dir, member, 0, LogFileConfig::default()).await.unwrap();
    assert!(content.vote >= Some(vote), "a member has forgotten its vote {vote}, its disk has {:?}", content.vote);
}
