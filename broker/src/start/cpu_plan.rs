//! Decides where each shard and its helper threads run. Pure; `cpus.rs` reads the host and claims the CPUs.

use coreline_tuning::topology::Cpu;

/// Up to this number each shard has helper threads of its own. On a larger node, at most so many share a crew.
pub(crate) const CREW_SHARDS: usize = 16;

/// The place of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The CPU that it is pinned to; without one the kernel moves it.
    pub cpu: Option<usize>,
    /// The CPUs of its helper threads: those of its NUMA node. The kernel takes memory from the node that touches it first.
    pub near: Vec<usize>,
    /// Shards with the same value share their helper threads.
    pub crew: Option<(usize, usize)>,
}

/// Seats `shards` on the sorted `cpus`. `claimed` are those that this broker has to itself. With too few of them, shards are pinned
/// only if the operator has `chosen` the CPUs or all are needed anyway.
pub fn seats(cpus: &[Cpu], claimed: &[Cpu], shards: usize, chosen: bool) -> Vec<Seat> {
    let pins = chosen || shards >= cpus.len() || claimed.len() >= shards;
    let order = claimed.iter().chain(cpus.iter().filter(|cpu| !claimed.contains(cpu)));
    let taken: Vec<&Cpu> = order.cycle().take(shards).collect();
    let node_of = |cpu: &Cpu| if pins { cpu.node } else { 0 };
    let seat = |(shard, cpu): (usize, &&Cpu)| {
        let neighbours = |among: &[&Cpu]| among.iter().filter(|other| node_of(other) == node_of(cpu)).count();
        Seat {
            cpu: pins.then_some(cpu.number),
            near: cpus.iter().filter(|other| node_of(other) == node_of(cpu)).map(|other| other.number).collect(),
            crew: (shards > CREW_SHARDS).then(|| (node_of(cpu), neighbours(&taken[..shard]) % neighbours(&taken).div_ceil(CREW_SHARDS))),
        }
    };
    taken.iter().enumerate().map(seat).collect()
}
