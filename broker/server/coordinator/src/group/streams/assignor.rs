//! The assignor of streams groups: even loads first, then each task where its state already is. Pure.
//!
//! Active tasks with state are spread by themselves, then those without, then each round of standbys. In each round a task stays with its
//! member within the [`Quota`], or goes to a member that has a copy of its state, or else to the one with the fewest tasks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::config::GroupSettings;

use super::Report;
use super::layout::Layout;
use super::record::{Member, Streams, Target, Task, each, insert};
use crate::group::roster::{Quota, Roster};

/// Kafka's name for the assignor with these goals.
pub(super) const NAME: &str = "sticky";
/// Most processes whose tags are compared for one standby.
const CANDIDATES_MAX: usize = 64;

/// For each task the members that have it in some role, by their places in the roster.
type Holders<'a> = BTreeMap<Task<'a>, Vec<usize>>;

/// The targets in the order of the members, of which there must be one.
pub(super) fn assign(
    roster: &Roster<Streams>,
    layout: &Layout,
    reports: &BTreeMap<String, Report>,
    settings: &GroupSettings,
) -> Vec<Target> {
    let (mut active, mut standby, mut on_disk) = (Holders::new(), Holders::new(), Holders::new());
    let mut offsets = Vec::new();
    for (member, id) in roster.members.keys().enumerate() {
        if let Some(target) = roster.targets.get(id) {
            each(&target.active).for_each(|task| active.entry(task).or_default().push(member));
            each(&target.standby).for_each(|task| standby.entry(task).or_default().push(member));
        }
        offsets.extend(reports.get(id).into_iter().flat_map(|report| &report.offsets).map(|offset| (offset, member)));
    }
    offsets.sort_by_key(|(task, _)| Reverse(task.offset));
    offsets.into_iter().for_each(|(task, member)| on_disk.entry((&task.subtopology, task.partition)).or_default().push(member));

    let tasks = |has_state: bool| -> Vec<Task<'_>> {
        let sets = layout.tasks.iter().filter(|(_, set)| set.has_state == has_state);
        sets.flat_map(|(id, set)| (0..set.count).map(|partition| (id.as_str(), partition))).collect()
    };
    let mut plan = Plan::new(roster, &settings.streams_rack_aware_assignment_tags);
    plan.round(tasks(true), &[&active, &standby, &on_disk]);
    plan.round(tasks(false), &[&active]);
    for _ in 0..usize::try_from(settings.streams_num_standby_replicas).unwrap_or(0).min(plan.threads.len() - 1) {
        plan.round(tasks(true), &[&standby, &active, &on_disk]);
    }
    let mut targets = vec![Target::default(); roster.members.len()];
    for (task, holders) in plan.copies {
        insert(&mut targets[holders[0]].active, task);
        holders[1..].iter().for_each(|member| insert(&mut targets[*member].standby, task));
    }
    targets
}

/// A member's load, its place among the threads of its process, and the member. With equal loads, the processes take turns.
type Rank = (usize, usize, usize);

struct Plan<'a> {
    /// Each member with its process and its place in that.
    members: Vec<(&'a Member, usize, usize)>,
    tags: &'a [String],
    loads: Vec<usize>,
    /// The members of each process.
    threads: Vec<BTreeSet<Rank>>,
    /// The first member of each process.
    idlest: BTreeSet<Rank>,
    /// The active owner comes first.
    copies: Holders<'a>,
}

impl<'a> Plan<'a> {
    fn new(roster: &'a Roster<Streams>, tags: &'a [String]) -> Self {
        let (mut processes, mut members, mut threads) = (BTreeMap::new(), Vec::new(), Vec::<BTreeSet<Rank>>::new());
        for (member, value) in roster.members.values().enumerate() {
            let process = *processes.entry(&value.process_id).or_insert(threads.len());
            threads.resize_with(processes.len(), BTreeSet::new);
            let place = threads[process].len();
            threads[process].insert((0, place, member));
            members.push((&**value, process, place));
        }
        let idlest = threads.iter().filter_map(BTreeSet::first).copied().collect();
        Plan { loads: vec![0; members.len()], members, tags, threads, idlest, copies: Holders::new() }
    }

    /// Places one more copy of each task.
    fn round(&mut self, mut tasks: Vec<Task<'a>>, preferences: &[&Holders<'a>]) {
        let mut quota = Quota::new(&self.loads, tasks.len());
        // A member that must give up tasks keeps some of each subtopology.
        tasks.sort_by_key(|(_, partition)| *partition);
        for holders in preferences {
            tasks.retain(|task| {
                let mut fitting = holders.get(task).into_iter().flatten().filter(|member| self.shared_tags(*task, **member) == Some(0));
                let member = fitting.find(|member| quota.take(self.loads[**member])).copied();
                member.inspect(|member| self.place(*task, *member)).is_none()
            });
        }
        tasks.sort_unstable();
        for task in tasks {
            let candidates =
                self.idlest.iter().filter_map(|(.., member)| Some((self.shared_tags(task, *member)?, *member))).take(CANDIDATES_MAX);
            let best = candidates.clone().find(|(shared, _)| *shared == 0).or_else(|| candidates.min_by_key(|(shared, _)| *shared));
            self.place(task, best.expect("there are no more rounds than processes").1);
        }
    }

    /// How many tags the member has in common with the holders of a task; `None` if one of them is in its process.
    fn shared_tags(&self, task: Task<'a>, member: usize) -> Option<usize> {
        let (own, process, _) = self.members[member];
        let holders = self.copies.get(&task).into_iter().flatten().map(|holder| self.members[*holder]);
        let shared =
            |other: &Member| self.tags.iter().filter(|tag| own.tags.get(*tag).is_some_and(|v| other.tags.get(*tag) == Some(v))).count();
        holders.map(|(other, its_process, _)| (its_process != process).then(|| shared(other))).sum()
    }

    fn place(&mut self, task: Task<'a>, member: usize) {
        let (_, process, place) = self.members[member];
        let threads = &mut self.threads[process];
        self.idlest.remove(threads.first().expect("the member is one of them"));
        threads.remove(&(self.loads[member], place, member));
        self.loads[member] += 1;
        threads.insert((self.loads[member], place, member));
        self.idlest.extend(threads.first());
        self.copies.entry(task).or_default().push(member);
    }
}
