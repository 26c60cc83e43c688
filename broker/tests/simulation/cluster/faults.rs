//! `Faults`: rounds of faults that overlap and then heal. They stay within what the class `durable` survives.

use std::sync::Arc;
use std::time::Duration;

use coreline_broker::runtime::{clock, simulation};
use coreline_storage::io::sim::Rng;

use super::client::OFFSETS_TOPIC;
use super::load::Load;
use super::nodes::{Loss, Nodes, State, address, number};
use super::{DURABLE, WEAK, replicas, wait_for, wait_until_whole};

pub(super) struct Faults {
    nodes: Nodes,
    weak: Arc<Load>,
    rng: Rng,
    /// Power cuts and lost disks since the cluster was last whole. The weak topic survives one.
    losses: usize,
    /// Whether the cluster has been whole since its founding or the last lost disk.
    may_wipe: bool,
}

impl Faults {
    pub(super) fn new(nodes: &Nodes, weak: &Arc<Load>, seed: u64) -> Faults {
        Faults { nodes: nodes.clone(), weak: Arc::clone(weak), rng: Rng::new(seed), losses: 0, may_wipe: false }
    }

    /// Starts the empty nodes. Some are killed while they found or join the cluster.
    pub(super) async fn found(&mut self) {
        for node in self.nodes.all() {
            self.nodes.start(node);
            clock::sleep(Duration::from_millis(self.rng.below(30))).await;
        }
        while self.rng.percent(25) {
            clock::sleep(Duration::from_millis(self.rng.below(1_500))).await;
            let (node, loss) = (self.any(), self.either(Loss::Process, Loss::Power));
            tracing::info!("FAULT: n{} loses its {loss:?} during the founding", number(node));
            self.nodes.kill(node, loss);
            self.nodes.start(node);
        }
        if self.rng.percent(70) {
            self.wait_until_whole().await;
        }
    }

    /// A few faults, some in quick succession; then the network heals and all nodes run again.
    pub(super) async fn round(&mut self) {
        clock::sleep(Duration::from_millis(300 + self.rng.below(1_000))).await;
        for _ in 0..1 + self.rng.below(5) {
            self.fault();
            let longest_ms = [20, 300, 1_500, 5_000][self.rng.below(4) as usize];
            clock::sleep(Duration::from_micros(self.rng.below(longest_ms * 1_000))).await;
        }
        tracing::info!("FAULT: everything heals");
        self.nodes.network().heal();
        self.nodes.all().for_each(|node| simulation::resume(number(node)));
        let nodes = self.nodes.clone();
        wait_for("the end of controlled stops", async || {
            nodes.all().filter(|node| nodes.state(*node) == State::Down).for_each(|node| nodes.start(node));
            nodes.all().find(|node| nodes.state(*node) == State::Stopping).map_or(Ok(()), |node| Err(format!("n{}", number(node))))
        })
        .await;
        if self.rng.percent(60) {
            self.wait_until_whole().await;
        }
    }

    async fn wait_until_whole(&mut self) {
        wait_until_whole(&self.nodes, &self.weak).await;
        (self.losses, self.may_wipe) = (0, true);
    }

    fn any(&mut self) -> usize {
        self.rng.below(self.nodes.all().len() as u64) as usize
    }

    fn either<T>(&mut self, one: T, other: T) -> T {
        if self.rng.percent(50) { one } else { other }
    }

    /// Mostly a node that leads something.
    fn victim(&mut self) -> usize {
        let image = replicas::newest_image(&self.nodes);
        let id = image.as_ref().and_then(|image| match self.rng.below(6) {
            0 => Some(image.controller_id),
            choice @ 1..=4 => {
                let topic = [DURABLE, DURABLE, WEAK, OFFSETS_TOPIC][choice as usize - 1];
                Some(image.topic_by_name(topic)?.partition(0)?.leader)
            }
            _ => None,
        });
        let has_id = |node: &usize| self.nodes.broker(*node).is_some_and(|broker| Some(broker.shards()[0].node_id()) == id);
        self.nodes.all().find(has_id).unwrap_or_else(|| self.any())
    }

    fn kill(&mut self, node: usize, loss: Loss) {
        tracing::info!("FAULT: n{} loses its {loss:?}", number(node));
        self.losses += usize::from(loss != Loss::Process);
        if self.losses > 1 {
            self.weak.history().excuse();
        }
        self.nodes.kill(node, loss);
    }

    /// Cuts the links from `node` to all others, to it, or both.
    fn cut_off(&self, node: usize, mute: bool, deaf: bool) {
        tracing::info!(mute, deaf, "FAULT: n{} is cut off", number(node));
        for other in self.nodes.all().filter(|other| *other != node) {
            let links = [mute.then_some((node, other)), deaf.then_some((other, node))];
            links.into_iter().flatten().for_each(|(from, to)| self.nodes.network().cut(&address(from), &address(to)));
        }
    }

    fn fault(&mut self) {
        let (nodes, node, other) = (self.nodes.clone(), self.victim(), self.any());
        let (name, other_name) = (number(node), number(other));
        match self.rng.below(20) {
            0..=2 => self.kill(node, Loss::Process),
            3..=4 => {
                self.kill(node, Loss::Power);
                if self.rng.percent(50) {
                    // Nobody is told that the connections have ended.
                    self.cut_off(node, true, true);
                }
            }
            5 => {
                let loss = self.either(Loss::Process, Loss::Power);
                nodes.all().for_each(|node| self.kill(node, loss));
            }
            6..=7 if self.may_wipe => {
                self.may_wipe = false;
                self.kill(node, Loss::Disk);
            }
            8..=9 if nodes.state(node) == State::Ready => {
                tracing::info!("FAULT: n{name} is stopped");
                nodes.stop(node);
            }
            10 => {
                tracing::info!("FAULT: n{name} is paused");
                simulation::pause(name);
            }
            11..=13 => {
                let (mute, deaf) = [(true, true), (true, false), (false, true)][self.rng.below(3) as usize];
                self.cut_off(node, mute, deaf);
            }
            14..=15 if node != other => {
                let (from, to) = self.either((node, other), (other, node));
                tracing::info!("FAULT: the link from n{} to n{} is cut", number(from), number(to));
                nodes.network().cut(&address(from), &address(to));
            }
            16 => {
                tracing::info!("FAULT: the connections between n{name} and n{other_name} break");
                nodes.network().break_connections(&address(node), &address(other));
            }
            _ => {
                let loss = self.either(Loss::Process, Loss::Power);
                self.kill(node, loss);
            }
        }
        // A node often returns while other faults last.
        for node in nodes.all() {
            if nodes.state(node) == State::Down && self.rng.percent(40) {
                tracing::info!("FAULT: n{} starts", number(node));
                nodes.start(node);
            }
        }
    }
}
