//! The failures that a commit without a late follower has to survive, each at a drawn step.

use std::time::Duration;

use super::super::late_followers::{Roles, TRAPS, delay_a_follower};
use super::super::moments::Moment;
use super::super::nodes::Loss;
use super::super::shape::pick;
use super::Faults;

impl Faults {
    pub(super) async fn begin_with_late_follower(&mut self) {
        let roles = delay_a_follower(&self.nodes, &mut self.rng).await;
        let Some(Roles { leader, late, quick }) = roles.filter(|_| self.rng.percent(70)) else { return };
        let loss = pick(&mut self.rng, &[Loss::Process, Loss::Process, Loss::Power]);
        self.nodes.count(TRAPS);
        match self.rng.below(5) {
            // The other follower leaves the ISR first.
            0 => {
                self.kill(quick, loss);
                self.nodes.start(quick);
                self.step(Moment::IsrChanged).await;
                self.kill(leader, loss);
            }
            // The leader lives on, and reaches the other follower for a while.
            1 => {
                self.nodes.all().filter(|node| *node != quick).for_each(|node| self.cut(leader, node, None));
                self.wait(4 * self.shape.calm).await;
            }
            // One of the two that have a record loses its disk, and the other is away.
            2 if self.may_spoil => {
                let (emptied, away) = pick(&mut self.rng, &[(leader, quick), (quick, leader)]);
                self.spoil(emptied);
                self.kill(emptied, Loss::Disk);
                self.kill(away, Loss::Process);
                self.nodes.start(emptied);
                self.nodes.start(away);
            }
            // The lead changes twice.
            3 => {
                self.kill(leader, loss);
                self.nodes.start(leader);
                self.step(Moment::Elected).await;
                let next = pick(&mut self.rng, &[late, quick, quick]);
                self.kill(next, Loss::Process);
                self.nodes.start(next);
            }
            _ => {
                self.kill(leader, loss);
                self.nodes.start(leader);
            }
        }
    }

    /// Waits until a little after this moment.
    async fn step(&mut self, moment: Moment) {
        self.moment(moment).await;
        let longest = pick(&mut self.rng, &[Duration::from_micros(200), 3 * self.shape.latency, 20 * self.shape.latency]);
        self.wait(longest).await;
    }
}
