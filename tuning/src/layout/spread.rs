//! Gives each queue of the cards a CPU, and moves as few as possible. Pure.
//!
//! The ports of a bond on one node count as one card. A card that is spread evenly stays as it is. The queues of another fill its CPUs
//! in rounds: no CPU gets a second one before each has a first. That is even, so a layout that is in force is decided again as it is.

use std::collections::BTreeMap;

use super::{Card, Mode, Queue};
use crate::facts::{Facts, HostCpus};
use crate::value::CpuSet;

/// Queues by CPU.
#[derive(Clone, Default)]
struct Load(BTreeMap<usize, usize>);

impl Load {
    fn of(&self, cpu: usize) -> usize {
        self.0.get(&cpu).copied().unwrap_or(0)
    }

    fn add(&mut self, cpus: impl IntoIterator<Item = usize>) {
        cpus.into_iter().for_each(|cpu| *self.0.entry(cpu).or_default() += 1);
    }
}

/// The queues of one card or bond that have no CPU yet.
struct Group<'a> {
    waiting: Vec<&'a mut Queue>,
    /// Where a queue may stay.
    home: &'a CpuSet,
    /// Where it may be moved to.
    choice: &'a CpuSet,
    load: Load,
}

/// The queues of all cards, by CPU and by core.
struct Everyone<'a> {
    host: &'a HostCpus,
    cpus: Load,
    cores: Load,
}

impl Everyone<'_> {
    fn add(&mut self, group: &mut Load, cpus: &CpuSet) {
        group.add(cpus.iter().copied());
        self.cpus.add(cpus.iter().copied());
        self.cores.add(cpus.iter().map(|cpu| self.host.core(*cpu)));
    }
}

/// `cards` are those of `facts.network`. CPUs of `kernel` are taken first.
pub(super) fn place(facts: &Facts, mode: Mode, kernel: &CpuSet, cards: &mut [Card]) {
    let host = &facts.host_cpus;
    let mut everyone = Everyone { host, cpus: Load::default(), cores: Load::default() };
    let mut groups = BTreeMap::new();
    for (nic, card) in facts.network.iter().zip(cards).filter(|(_, card)| card.left.is_none()) {
        let choice = &card.choice;
        // What a driver has spread over its node stays, also on isolated CPUs: the others may be too few for it.
        let home = if mode == Mode::Dedicated { choice } else { host.near(nic.numa_node) };
        // Cards with few CPUs to choose from go first, so that one without a node does not take theirs.
        let key = (choice.len(), nic.master.as_ref().unwrap_or(&nic.name), nic.numa_node);
        let group = groups.entry(key).or_insert_with(|| Group { waiting: Vec::new(), home, choice, load: Load::default() });
        let has_shares = has_shares(&card.queues, home);
        for queue in &mut card.queues {
            if queue.managed || has_shares {
                everyone.add(&mut group.load, &queue.cpus);
            } else {
                group.waiting.push(queue);
            }
        }
    }
    for group in groups.values_mut().filter(|group| group.is_even()) {
        group.waiting.drain(..).for_each(|queue| everyone.add(&mut group.load, &queue.cpus));
    }
    for round in 1.. {
        groups.retain(|_, group| !group.waiting.is_empty());
        if groups.is_empty() {
            return;
        }
        // All that stay are counted before any is moved, so that the moved ones avoid other cards too.
        groups.values_mut().for_each(|group| group.keep(round, &mut everyone));
        groups.values_mut().for_each(|group| group.fill(round, kernel, &mut everyone));
    }
}

/// True if the queues have divided CPUs of `home` among them, some with more than one, as virtio_net does.
fn has_shares(queues: &[Queue], home: &CpuSet) -> bool {
    let all: CpuSet = queues.iter().flat_map(|queue| &queue.cpus).copied().collect();
    let is_divided = all.len() == queues.iter().map(|queue| queue.cpus.len()).sum::<usize>();
    is_divided && queues.len() > 1 && all.len() > queues.len() && all.is_subset(home) && queues.iter().all(|queue| !queue.cpus.is_empty())
}

/// The one CPU of a queue, if it may stay there.
fn seat(queue: &Queue, home: &CpuSet) -> Option<usize> {
    queue.cpus.first().copied().filter(|cpu| queue.cpus.len() == 1 && home.contains(cpu))
}

impl Group<'_> {
    /// True if each queue is on one CPU where it may stay, and no move would even out the load.
    fn is_even(&self) -> bool {
        let Some(seats) = self.waiting.iter().map(|queue| seat(queue, self.home)).collect::<Option<Vec<_>>>() else { return false };
        let mut load = self.load.clone();
        load.add(seats.iter().copied());
        let least = self.choice.iter().map(|cpu| load.of(*cpu)).min().unwrap_or(0);
        seats.iter().all(|cpu| load.of(*cpu) <= least + 1)
    }

    fn keep(&mut self, round: usize, everyone: &mut Everyone<'_>) {
        self.waiting.retain(|queue| {
            let is_free = |cpu: &usize| self.load.of(*cpu) < round;
            let is_bettered =
                |cpu: usize| self.choice.iter().any(|other| is_free(other) && everyone.cpus.of(*other) < everyone.cpus.of(cpu));
            let stays = seat(queue, self.home).is_some_and(|cpu| is_free(&cpu) && !is_bettered(cpu));
            if stays {
                everyone.add(&mut self.load, &queue.cpus);
            }
            !stays
        });
    }

    fn fill(&mut self, round: usize, kernel: &CpuSet, everyone: &mut Everyone<'_>) {
        // The others may still stay in a later round.
        self.waiting.sort_by_key(|queue| seat(queue, self.home).is_some());
        self.waiting.retain_mut(|queue| {
            let free = self.choice.iter().copied().filter(|cpu| self.load.of(*cpu) < round);
            let cost = |cpu: &usize| (everyone.cpus.of(*cpu), !kernel.contains(cpu), everyone.cores.of(everyone.host.core(*cpu)));
            let Some(cpu) = free.min_by_key(cost) else { return true };
            queue.cpus = CpuSet::from([cpu]);
            queue.moves = true;
            everyone.add(&mut self.load, &queue.cpus);
            false
        });
    }
}
