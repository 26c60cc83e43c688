//! What would happen if all nodes of one rack failed now: to the quorum, to writes and to acknowledged records. Pure.
//!
//! The question and the answer are in a tagged field of DescribeCluster. The simulation compares the answer with what then happens.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The tagged field: the name of the rack in the request, an [`Outlook`] as JSON in the response.
pub const TAG: i32 = 17_258;

/// One replica of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    /// The rack of its node.
    pub rack: Option<&'a str>,
    /// Its node is up, and its disk takes records.
    pub works: bool,
    /// It is in the ISR.
    pub is_in_sync: bool,
    /// It has every acknowledged record: it is in the ISR or the ELR, and not damaged.
    pub is_complete: bool,
}

/// A partition with what its topic asks for.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// All its replicas.
    pub replicas: &'a [Replica<'a>],
    /// Min ISR.
    pub min_isr: usize,
    /// `min.insync.racks`.
    pub min_racks: usize,
    /// `unclean.leader.election.enable`.
    pub elects_unclean: bool,
}

/// Why writes with acks=all stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stop {
    /// No replica that works is known to have all records.
    NoLeader,
    /// Only the controller can change the leader or the ISR.
    NoQuorum,
    /// Fewer replicas than min ISR are left.
    TooFewReplicas,
    /// They are in fewer racks than `min.insync.racks`.
    TooFewRacks,
    /// Enough are left, but they are not in sync yet.
    CatchingUp,
}

impl Stop {
    /// For the operator.
    pub fn words(self) -> &'static str {
        match self {
            Stop::NoLeader => "stop: no leader",
            Stop::NoQuorum => "stop: no quorum",
            Stop::TooFewReplicas => "stop: below min.insync.replicas",
            Stop::TooFewRacks => "stop: below min.insync.racks",
            Stop::CatchingUp => "wait until replicas catch up",
        }
    }
}

/// What would happen to a partition. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fate {
    /// No replica outside the rack is known to have every acknowledged record.
    pub could_lose: bool,
    /// `None` if writes go on.
    pub stop: Option<Stop>,
}

/// The partitions of one topic that share a fate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Harm {
    /// `None` if the client may not describe it.
    pub topic: Option<String>,
    /// Their numbers.
    pub partitions: Vec<i32>,
    /// Never the default.
    #[serde(flatten)]
    pub fate: Fate,
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outlook {
    /// The rack that was asked about.
    pub rack: String,
    /// Its nodes.
    pub nodes: Vec<i32>,
    /// The voters of the quorum.
    pub voters: Vec<i32>,
    /// Those that are up and outside the rack.
    pub voters_left: Vec<i32>,
    /// These are a majority.
    pub has_quorum: bool,
    /// The number of all partitions.
    pub partitions: usize,
    /// The partitions that stop or could lose records.
    pub harms: Vec<Harm>,
    /// Partitions that lose nothing now, but whose ISR may shrink to this rack and still take writes.
    pub exposed: usize,
    /// Partitions that the rack leads. Their newest records with acks=1 are only there.
    pub led: usize,
}

impl Outlook {
    /// The number of partitions with such a fate.
    pub fn count(&self, test: impl Fn(Fate) -> bool) -> usize {
        self.harms.iter().filter(|harm| test(harm.fate)).map(|harm| harm.partitions.len()).sum()
    }
}

impl Case<'_> {
    /// The fate of the partition without `rack`.
    pub fn fate(&self, rack: &str, has_quorum: bool) -> Fate {
        let (lost, outside): (Vec<Replica<'_>>, Vec<Replica<'_>>) = self.replicas.iter().partition(|replica| replica.rack == Some(rack));
        let left = Vec::from_iter(outside.iter().copied().filter(|replica| replica.works));
        let in_sync = Vec::from_iter(left.iter().copied().filter(|replica| replica.is_in_sync));
        let needs_controller = lost.iter().any(|replica| replica.is_in_sync) || self.shortage(&in_sync).is_some();
        let stop = if !left.iter().any(|replica| replica.is_complete || self.elects_unclean) {
            Some(Stop::NoLeader)
        } else if needs_controller && !has_quorum {
            Some(Stop::NoQuorum)
        } else {
            self.shortage(&left).or_else(|| self.shortage(&in_sync).map(|_| Stop::CatchingUp))
        };
        Fate { could_lose: !lost.is_empty() && !outside.iter().any(|replica| replica.is_complete), stop }
    }

    /// True if the replicas in `rack` alone are enough to acknowledge a record.
    pub fn may_shrink_to(&self, rack: &str) -> bool {
        self.shortage(&Vec::from_iter(self.replicas.iter().copied().filter(|replica| replica.rack == Some(rack)))).is_none()
    }

    fn shortage(&self, replicas: &[Replica<'_>]) -> Option<Stop> {
        let racks = BTreeSet::from_iter(replicas.iter().filter_map(|replica| replica.rack));
        if racks.len().max(1) < self.min_racks {
            return Some(Stop::TooFewRacks);
        }
        (replicas.len() < self.min_isr).then_some(Stop::TooFewReplicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fate without rack `a`, with min ISR 2. A replica is its rack, then `+` in sync, `=` eligible, `-` behind, `!` down and eligible.
    fn fate(replicas: &str, min_racks: usize, has_quorum: bool) -> (bool, Option<Stop>) {
        let replicas = Vec::from_iter(replicas.split(' ').map(|word| word.split_at(1)).map(|(rack, state)| Replica {
            rack: Some(rack),
            works: state != "!",
            is_in_sync: state == "+",
            is_complete: state != "-",
        }));
        let fate = Case { replicas: &replicas, min_isr: 2, min_racks, elects_unclean: false }.fate("a", has_quorum);
        (fate.could_lose, fate.stop)
    }

    #[test]
    fn writes_and_records_depend_on_what_is_left() {
        for (replicas, min_racks, has_quorum, expected) in [
            ("a+ b+ c+", 2, true, (false, None)),
            ("a+ a+ b+ b+", 1, true, (false, None)),
            ("a+ a+ b+ b+", 2, true, (false, Some(Stop::TooFewRacks))),
            ("a+ a+ b+", 1, true, (false, Some(Stop::TooFewReplicas))),
            ("a+ a+ b-", 1, true, (true, Some(Stop::NoLeader))),
            ("a+ a+ b=", 2, true, (false, Some(Stop::TooFewRacks))),
            ("a+ a+ b!", 2, true, (false, Some(Stop::NoLeader))),
            ("a+ b+ c-", 1, true, (false, Some(Stop::CatchingUp))),
            ("a+ b+ c+", 1, false, (false, Some(Stop::NoQuorum))),
            ("a- b+ c+", 1, false, (false, None)),
            ("a+ a+", 1, true, (true, Some(Stop::NoLeader))),
        ] {
            assert_eq!(fate(replicas, min_racks, has_quorum), expected, "{replicas}, {min_racks} racks, quorum {has_quorum}");
        }
    }
}
