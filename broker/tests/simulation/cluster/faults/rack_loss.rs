//! The fault that takes a whole rack: its machines lose their power, or its links to the other racks are cut.

use std::time::Duration;

use coreline_dataplane::runtime::clock;

use super::super::nodes::Loss;
use super::super::racks;
use super::super::shape::pick;
use super::Faults;

impl Faults {
    /// Asks what the loss of a rack would do, sometimes while another node is down already, and then lets it happen.
    pub(in super::super) async fn lose_a_rack(&mut self) {
        self.wait_until_whole().await;
        let (nodes, of_nodes) = (self.nodes.clone(), self.shape.racks.of_nodes.clone());
        let rack = pick(&mut self.rng, &of_nodes);
        let (inside, mut outside): (Vec<usize>, Vec<usize>) = nodes.all().partition(|node| of_nodes[*node] == rack);
        if outside.len() > 1 && self.rng.percent(30) {
            self.kill(outside.swap_remove(0), Loss::Process);
        }
        // For the fencing, and for the votes to reach their racks.
        clock::sleep(Duration::from_secs(if self.shape.is_long { 4 } else { 2 })).await;
        let outlook = racks::outlook(&nodes, outside[0], rack).await;
        // A rack that has the majority of the voters would go on by itself.
        let is_cut_off = outlook.as_ref().is_some_and(|outlook| outlook.has_quorum) && self.rng.percent(50);
        tracing::info!(is_cut_off, ?outlook, "FAULT: rack {rack} is lost");
        nodes.count(racks::LOSSES);
        for &node in &inside {
            if !is_cut_off {
                self.kill(node, Loss::Power);
            }
            for &other in &outside {
                self.cut(node, other, None);
                self.cut(other, node, None);
            }
        }
        // Otherwise replicas, voters or settings may change after the question.
        let stands = self.shape.operator.is_none() && !self.shape.has_repair && !self.shape.has_balancer;
        match outlook.filter(|_| stands) {
            Some(outlook) => racks::compare(&self.probe, &outlook, outside[0]).await,
            None => self.wait(Duration::from_secs(5)).await,
        }
        nodes.heal();
    }
}
