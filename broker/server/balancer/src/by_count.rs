//! The search for steps that spread replicas over racks, and that even out the nodes' numbers of replicas and leaders.
//!
//! Each step takes from the topic that the two nodes share most unevenly. So a new node gets its part of every topic, and with it its part
//! of the traffic and the bytes, instead of all the empty partitions.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coreline_text::figures::count;

use super::cluster::{Metadata, Standing};
use super::levels::{Counts, Mark, STOP_RATIO};
use super::planner::{Planner, Stuck, Target};
use super::step::{Kind, Obstacles};
use super::watch::Subject;

impl<M: Metadata> Planner<'_, M> {
    /// Moves replicas that share a rack to racks that have none of their partition.
    pub(super) fn spread_over_racks(&mut self) -> Option<Stuck> {
        let ceiling = self.ceiling_for_load();
        let (mut obstacles, mut crowded) = (Obstacles::default(), 0);
        for row in 0..self.forecast.rows.len() {
            let (replicas, held) = (&self.forecast.replicas, &self.forecast.held);
            let sharing = self.forecast.rows[row].replicas.clone().filter(|at| self.in_rack(*at, replicas[*at].node) > 0);
            let Some(at) = sharing.max_by_key(|at| (!self.is_first(*at), held[replicas[*at].node].len())) else { continue };
            let is_open = |node: usize| self.standings[node] != Standing::Cordoned;
            let free: Vec<usize> = self.other_nodes(at).filter(|node| self.in_rack(at, *node) == 0 && is_open(*node)).collect();
            if free.is_empty() {
                continue;
            }
            crowded += 1;
            if obstacles.pass(self.check_row(row).and_then(|()| self.check_copy_turn(replicas[at].node))).is_none() {
                continue;
            }
            let targets = free.into_iter().filter_map(|node| obstacles.pass(self.check_copy(at, node, ceiling)));
            if let Some(target) = targets.min_by_key(|target| held[target.node].len()) {
                self.move_replica(Subject::Racks, at, target, "two replicas share a rack, and another rack has none".to_owned());
            }
        }
        let finding = format!("{} could be in more racks", count(crowded, "partition"));
        (crowded > 0).then_some(Stuck { subject: Subject::Racks, finding, obstacles, hot: None })
    }

    /// Moves replicas from the nodes with the most to those with the fewest.
    pub(super) fn even_replicas(&mut self) -> Option<Stuck> {
        let (mut obstacles, mut tried) = (Obstacles::default(), BTreeSet::new());
        loop {
            let mut pairs = self.pairs(&self.forecast.held).into_iter();
            let found = pairs.find_map(|pair| unless_tried(&mut tried, pair, || self.find_replica(pair, &mut obstacles)));
            let Some((at, target)) = found else { break };
            let reason = self.describe_pair(&self.forecast.held, self.forecast.replicas[at].node, target.node, "replica");
            self.move_replica(Subject::Replicas, at, target, reason);
        }
        self.stuck_counts(Subject::Replicas, &self.forecast.held, "replicas", obstacles)
    }

    /// Moves leads from the nodes with the most to those with the fewest.
    pub(super) fn even_leaders(&mut self) -> Option<Stuck> {
        // Replicas take leads along, so the numbers are about to change.
        if self.batch.steps.iter().any(|(subject, step)| !subject.is_load() && step.kind == Kind::Replica) {
            return None;
        }
        let (mut obstacles, mut tried) = (Obstacles::default(), BTreeSet::new());
        loop {
            let mut pairs = self.pairs(&self.forecast.led).into_iter();
            let found = pairs.find_map(|pair| unless_tried(&mut tried, pair, || self.find_leader(pair, &mut obstacles)));
            let Some((from, to)) = found else { break };
            let replicas = &self.forecast.replicas;
            let reason = self.describe_pair(&self.forecast.led, replicas[from].node, replicas[to].node, "leader");
            self.move_lead(Subject::Leaders, from, to, reason);
        }
        self.stuck_counts(Subject::Leaders, &self.forecast.led, "leaders", obstacles)
    }

    fn counts(&self, lists: &[Vec<usize>]) -> Counts {
        Counts::of(&lists.iter().map(Vec::len).collect::<Vec<_>>(), self.standings)
    }

    /// The pairs of nodes of which the first should give to the second, the farthest apart first.
    fn pairs(&self, lists: &[Vec<usize>]) -> Vec<(usize, usize)> {
        let counts = self.counts(lists);
        let mut nodes: Vec<usize> = (0..lists.len()).filter(|node| self.standings[*node] != Standing::Cordoned).collect();
        nodes.sort_by_key(|node| lists[*node].len());
        let are_apart = |from: usize, to: usize| counts.are_apart(lists[from].len(), lists[to].len(), STOP_RATIO);
        let givers = |to: usize| nodes.iter().rev().take_while(move |from| are_apart(**from, to)).map(move |from| (*from, to));
        nodes.iter().flat_map(|to| givers(*to)).collect()
    }

    /// By topic: how many more of its rows the first node has than the second.
    fn surplus(&self, lists: &[Vec<usize>], (from, to): (usize, usize)) -> Vec<i32> {
        let mut surplus = vec![0; self.forecast.topic_count()];
        lists[from].iter().for_each(|row| surplus[self.forecast.rows[*row].topic] += 1);
        lists[to].iter().for_each(|row| surplus[self.forecast.rows[*row].topic] -= 1);
        surplus
    }

    fn find_replica(&self, (from, to): (usize, usize), obstacles: &mut Obstacles) -> Option<(usize, Target)> {
        obstacles.pass(self.check_standing(to).and(self.check_copy_turn(from)).and(self.check_copy_turn(to)))?;
        let forecast = &self.forecast;
        let surplus = self.surplus(&forecast.held, (from, to));
        // A partition rests after its move, so a lead that does not go along could follow only much later.
        let (given, taken) = (forecast.led[from].len(), forecast.led[to].len());
        let takes_lead = given >= taken + 2 && (taken + 1) as f64 <= self.counts(&forecast.led).mean.ceil();
        let candidates = forecast.held[from].iter().filter(|row| forecast.replica_on(**row, to).is_none()).filter_map(|&row| {
            obstacles.pass(self.check_row(row))?;
            let at = forecast.replica_on(row, from)?;
            let ceiling = self.ceiling_for_counts(forecast.replicas[at].busy, forecast.replicas[at].size_bytes);
            Some((at, obstacles.pass(self.check_copy(at, to, ceiling))?))
        });
        candidates.max_by_key(|(at, _)| {
            let replica = &forecast.replicas[*at];
            (self.is_first(*at) == takes_lead, surplus[forecast.rows[replica.row].topic], Reverse(replica.size_bytes))
        })
    }

    fn find_leader(&self, (from, to): (usize, usize), obstacles: &mut Obstacles) -> Option<(usize, usize)> {
        obstacles.pass(self.check_standing(to).and(self.check_lead_turn(from)).and(self.check_lead_turn(to)))?;
        let forecast = &self.forecast;
        let surplus = self.surplus(&forecast.led, (from, to));
        let candidates = forecast.led[from].iter().filter_map(|&row| {
            let (leader, follower) = (forecast.rows[row].replicas.start, forecast.replica_on(row, to)?);
            let ceiling = self.ceiling_for_counts(forecast.replicas[leader].busy - forecast.replicas[follower].busy, 0);
            obstacles.pass(self.check_row(row).and_then(|()| self.check_lead(leader, follower, ceiling)))?;
            Some((surplus[forecast.rows[row].topic], leader, follower))
        });
        candidates.max().map(|(_, leader, follower)| (leader, follower))
    }

    fn describe_pair(&self, lists: &[Vec<usize>], from: usize, to: usize, noun: &str) -> String {
        let members = self.metadata.members();
        format!("node {} has {}, node {} has {}", members[from].id, count(lists[from].len(), noun), members[to].id, lists[to].len())
    }

    fn stuck_counts(&self, subject: Subject, lists: &[Vec<usize>], noun: &str, obstacles: Obstacles) -> Option<Stuck> {
        let counts = self.counts(lists);
        let finding = format!("the nodes have between {} and {} {noun}", counts.least, counts.most);
        (counts.mark() != Mark::Within).then_some(Stuck { subject, finding, obstacles, hot: None })
    }
}

/// Searches a pair of nodes, unless that has failed before in this plan: each search reads all replicas of both.
fn unless_tried<T>(tried: &mut BTreeSet<(usize, usize)>, pair: (usize, usize), search: impl FnOnce() -> Option<T>) -> Option<T> {
    if tried.contains(&pair) {
        return None;
    }
    let found = search();
    tried.extend(found.is_none().then_some(pair));
    found
}
