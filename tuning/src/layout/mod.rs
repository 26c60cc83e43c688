//! The one decision on which CPUs run shards, which take each card's interrupts and which are left to the kernel. Pure.
//!
//! Shards have the reserved CPUs, or else those that a service inherits. A card's interrupts go to the CPUs of its NUMA node that are not
//! isolated. Knobs, the kernel command line and the broker's unit follow this and choose no CPUs themselves.

mod spread;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::facts::{Facts, HostCpus, Nic};
use crate::value::{CpuSet, Value, cpus_of_mask, list_of};

/// How interrupts are placed: the value of `net_irq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// They stay where they are.
    Leave,
    /// A CPU for each queue, with or without a shard.
    Spread,
    /// Only on CPUs without shards.
    Dedicated,
}

impl Mode {
    /// For a profile's value of `net_irq`.
    pub fn of(wish: Option<&Value>) -> Mode {
        wish.map_or(Mode::Leave, |wish| if wish.word() == "dedicated" { Mode::Dedicated } else { Mode::Spread })
    }
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The broker's CPUs.
    pub shards: CpuSet,
    /// For deferred work and packet steering. Unless CPUs are reserved, the shards run there too.
    pub kernel: CpuSet,
    /// One for each of [`Facts::network`], in that order.
    pub cards: Vec<Card>,
}

/// The CPUs of a network device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Card {
    /// The name of its port.
    pub name: String,
    /// The CPUs that its interrupts may be moved to.
    pub choice: CpuSet,
    /// For receive packet steering: the kernel's CPUs on its node.
    pub steering: CpuSet,
    /// Those whose interrupts are known, by number.
    pub queues: Vec<Queue>,
    /// Why none of its interrupts is moved.
    pub left: Option<Left>,
}

/// A queue of a card, or a pair that receives and sends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    /// As in `rx-3`.
    pub number: usize,
    /// Its interrupts.
    pub interrupts: Vec<u32>,
    /// Their CPUs under this layout.
    pub cpus: CpuSet,
    /// The kernel assigns them.
    pub managed: bool,
    /// They are elsewhere now.
    pub moves: bool,
}

/// Why a card's interrupts are left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// There is nothing to spread.
    OneQueue,
    /// It has no interrupts yet.
    Down,
    /// Neither the kernel nor their names tell the queues.
    Unknown,
    /// They are those of an earlier port of the same device.
    Shared,
    /// [`Card::choice`] is empty.
    NoCpu,
    /// irqbalance would move them again.
    Balanced,
}

/// The layout on one NUMA node, as lists of CPUs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeTable {
    /// Its number.
    pub node: usize,
    /// All that are online.
    pub cpus: String,
    /// See [`Layout::shards`].
    pub shards: String,
    /// See [`Layout::kernel`].
    pub kernel: String,
    /// By the kernel command line or a partition.
    pub isolated: String,
    /// By card.
    pub interrupts: BTreeMap<String, String>,
}

impl Layout {
    /// Decides for a host.
    pub fn decide(facts: &Facts, mode: Mode) -> Layout {
        let host = &facts.host_cpus;
        let shards = host.reserved.clone().unwrap_or_else(|| &host.cpuset - &host.unscheduled);
        // The kernel takes isolated CPUs out of a mask for packet steering (rps_cpumask_housekeeping).
        let open = &host.online - &host.isolated;
        let spare = &open - &shards;
        // A thread beside a shard on its core slows the shard down, and the kernel command line isolates it too.
        let apart = &open - &host.whole_cores(&shards);
        let kernel = [&apart, &spare].into_iter().find(|cpus| host.reserved.is_some() && !cpus.is_empty()).unwrap_or(&open).clone();
        let mut taken = BTreeSet::new();
        let mut cards = Vec::new();
        for nic in &facts.network {
            let near = host.near(nic.numa_node);
            let choice = match mode {
                Mode::Dedicated if !near.is_disjoint(&apart) => near & &apart,
                Mode::Dedicated => near & &spare,
                Mode::Leave | Mode::Spread => near & &open,
            };
            let queues = queues(nic, &host.online);
            let left = match queues.len() {
                _ if !nic.is_multi_queue() => Some(Left::OneQueue),
                0 if nic.is_down() => Some(Left::Down),
                0 => Some(Left::Unknown),
                _ if queues.iter().flat_map(|queue| &queue.interrupts).any(|number| taken.contains(number)) => Some(Left::Shared),
                _ if choice.is_empty() => Some(Left::NoCpu),
                _ if facts.is_balanced(nic) => Some(Left::Balanced),
                _ => None,
            };
            if left != Some(Left::OneQueue) {
                taken.extend(queues.iter().flat_map(|queue| queue.interrupts.iter().copied()));
            }
            cards.push(Card { name: nic.name.clone(), choice, steering: near & &kernel, queues, left });
        }
        if mode != Mode::Leave {
            spread::place(facts, mode, &kernel, &mut cards);
        }
        Layout { shards, kernel, cards }
    }

    /// The CPUs that send on each of a card's `count` queues: those of its interrupt, the other threads of their cores, then the rest in
    /// equal parts.
    pub fn senders(host: &HostCpus, card: &Card, count: usize) -> Vec<CpuSet> {
        let mut senders = vec![CpuSet::new(); count];
        let mut queue_of_core = BTreeMap::new();
        let mut rest = host.online.clone();
        // With a mask of several CPUs the kernel chooses one.
        for queue in card.queues.iter().filter(|queue| queue.number < count && queue.cpus.len() == 1) {
            senders[queue.number].clone_from(&queue.cpus);
            for cpu in &queue.cpus {
                queue_of_core.insert(host.core(*cpu), queue.number);
                rest.remove(cpu);
            }
        }
        for cpu in rest {
            let Some(emptiest) = (0..count).min_by_key(|queue| senders[*queue].len()) else { break };
            let of_core = queue_of_core.entry(host.core(cpu)).or_insert(emptiest);
            let queue = if senders[emptiest].is_empty() { emptiest } else { *of_core };
            senders[queue].insert(cpu);
        }
        senders
    }

    /// What the kernel command line should isolate: the whole cores of the reserved CPUs, if that leaves one.
    pub(crate) fn to_isolate(host: &HostCpus) -> Option<CpuSet> {
        Some(host.whole_cores(host.reserved.as_ref()?)).filter(|cpus| !cpus.is_empty() && *cpus != host.online)
    }

    /// A value for `--cpus`: the CPUs that are isolated already, or else all but a quarter of each node's cores.
    pub(crate) fn to_reserve(host: &HostCpus) -> Option<CpuSet> {
        let of_node = |cpus: &CpuSet| {
            let cores: CpuSet = cpus.iter().map(|cpu| host.core(*cpu)).collect();
            cores.iter().copied().skip((cores.len() / 4).max(1)).collect::<Vec<_>>()
        };
        let most = &host.whole_cores(&host.nodes.values().flat_map(of_node).collect()) & &host.cpuset;
        [host.unscheduled.clone(), most].into_iter().find(|cpus| !cpus.is_empty() && host.online.len() >= 4)
    }

    /// For people and JSON.
    pub fn tables(&self, host: &HostCpus) -> Vec<NodeTable> {
        let table = |(node, cpus): (&usize, &CpuSet)| {
            let of_card = |card: &Card| {
                let used: CpuSet = card.queues.iter().flat_map(|queue| queue.cpus.intersection(cpus)).copied().collect();
                (!used.is_empty()).then(|| (card.name.clone(), list_of(&used)))
            };
            NodeTable {
                node: *node,
                cpus: list_of(cpus),
                shards: list_of(&(cpus & &self.shards)),
                kernel: list_of(&(cpus & &self.kernel)),
                isolated: list_of(&(cpus & &host.isolated)),
                interrupts: self.cards.iter().filter_map(of_card).collect(),
            }
        };
        host.nodes.iter().map(table).collect()
    }
}

/// The queues of a device with the CPUs that they have now.
fn queues(nic: &Nic, online: &CpuSet) -> Vec<Queue> {
    let mut queues: BTreeMap<usize, Queue> = BTreeMap::new();
    for interrupt in nic.interrupts.iter().filter(|interrupt| !interrupt.affinity.is_empty()) {
        // Some drivers request interrupts for more queues than are in use.
        let Some(number) = interrupt.queue.filter(|number| *number < nic.rx_queues.max(nic.tx_queues)) else { continue };
        let queue = queues.entry(number).or_insert_with(|| Queue { number, ..Queue::default() });
        queue.interrupts.push(interrupt.number);
        queue.cpus.extend(cpus_of_mask(&interrupt.affinity).unwrap_or_default().intersection(online));
        queue.managed |= interrupt.managed;
    }
    // More than one to receive and one to send: the numbers mean something else, or the names were cut.
    if queues.values().any(|queue| queue.interrupts.len() > 2) {
        return Vec::new();
    }
    queues.into_values().collect()
}
