//! Fences the nodes that are gone: at once if their process has ended, and otherwise when `sessions.rs` says that their session is over.
//!
//! A session lasts `broker.session.timeout.ms`, by default 3 s. An election starts all sessions anew, so a new controller fences nobody for
//! its own delay. It dials every node at once, and fences those whose process has ended.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::peer::Purpose;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_storage::io::Disk;

use super::sessions::{Run, Sessions};
use super::voters;
use crate::cluster::status::node_of;
use crate::cluster::{Node, RETRY, TICK};
use crate::controller::ControllerRequest;
use crate::quorum::{MetadataLog, QuorumError};

/// For this long a node that may be gone is dialled again. Its port may outlive it for a moment.
const DIALLED_FOR: Duration = Duration::from_secs(1);

impl<D: Disk> Node<D> {
    /// Follows the state of the quorum, and on its leader the sessions.
    pub(super) async fn watch_sessions(self: &Rc<Self>) {
        let (mut seen, mut led) = (None, None);
        loop {
            clock::sleep(TICK / 2).await;
            let Some(member) = self.member() else { continue };
            match member.quorum.check() {
                Ok(()) | Err(QuorumError::Stopped) => {}
                Err(error) => return self.lifecycle.fail(Fatal::new(error.to_string())),
            }
            let (status, image) = (member.quorum.status(), member.quorum.image());
            if let Some(leader) = status.leader.and_then(|leader| node_of(&image, leader))
                && seen != Some(status.term)
            {
                // Only the winner counts, so that the sum over the nodes is right although the loser restarts.
                let is_failover = seen.replace(status.term).is_some_and(|before| status.leads && !member.quorum.was_handed_over(before));
                self.failovers.set(self.failovers.get() + u64::from(is_failover));
                self.leaders_seen.set(self.leaders_seen.get() + 1);
                tracing::info!(epoch = status.term, "node {} leads the metadata quorum", leader.id);
            }
            let leads = voters::has_majority(&status).then_some(status.term);
            if std::mem::replace(&mut led, leads) != leads {
                *self.sessions.borrow_mut() = Sessions::default();
                live_nodes(&image).filter(|_| leads.is_some()).for_each(|run| self.spawn(async move |node| node.fence_if_gone(run).await));
            }
            self.review_clients();
            let waiting = self.uncommitted.get().filter(|(committed, _)| *committed == status.committed);
            let has_open_entries = status.leads && member.quorum.entry_count() > status.committed;
            self.uncommitted.set(waiting.or(Some((status.committed, time::now()))).filter(|_| has_open_entries));
            if leads.is_some() {
                let expired = self.sessions.borrow_mut().review(live_nodes(&image), time::now(), self.session());
                for run in expired {
                    // This also spaces the attempts if the entry cannot be written.
                    self.sessions.borrow_mut().heard(run, time::now());
                    self.sessions.borrow_mut().probation.lapse(run);
                    self.sessions.borrow_mut().has_news = true;
                    self.spawn(async move |node| node.fence(run, "it has sent no heartbeat for broker.session.timeout.ms").await);
                }
                let withdrawn = std::mem::take(&mut self.sessions.borrow_mut().withdrawn);
                for run in withdrawn {
                    self.spawn(async move |node| node.fence(run, "it cannot serve, and has asked for that").await);
                }
                let has_news = std::mem::take(&mut self.sessions.borrow_mut().has_news);
                // An image from before this leader's first entry may lack verdicts.
                if has_news && image.position.quorum_epoch == status.term {
                    self.sessions.borrow_mut().unsettle(&image.set_aside());
                    self.judge(&image);
                }
                let reports = self.sessions.borrow_mut().take_reports();
                for (run, full) in reports.into_iter().filter(|((id, _), full)| image.is_full(*id) != *full) {
                    self.spawn(async move |node| node.report_room(run, full).await);
                }
            }
        }
    }

    /// Fences a node at once if its machine says that its process is gone. Silence says nothing: then its session decides.
    ///
    /// `rpc/server.rs` calls this when the connection of a node's heartbeats closes.
    pub(in crate::cluster) async fn fence_if_gone(&self, (id, epoch): Run) {
        let until = time::now() + DIALLED_FOR;
        while time::now() < until && self.leads() {
            let image = self.image();
            let Some(broker) = image.broker(id).filter(|broker| broker.epoch == epoch && !broker.fenced) else { return };
            let Some(facts) = &broker.node else { return };
            match self.dial(&facts.address, Purpose::Control).await {
                Ok(link) if link.other().incarnation == broker.incarnation => return,
                Err(error) if !error.nobody_listens() => clock::sleep(RETRY).await,
                _ => self.fence((id, epoch), "its process has ended").await,
            }
        }
    }

    async fn fence(&self, (id, epoch): Run, why: &str) {
        let Some(member) = self.member() else { return };
        let stopped = member.quorum.image().broker(id).is_some_and(|broker| broker.leaving);
        match member.controller.decide(ControllerRequest::FenceBroker { id, epoch }).await {
            Ok(_) if stopped => tracing::info!("node {id} has stopped"),
            Ok(_) => tracing::warn!("fenced node {id}: {why}"),
            Err(_) => clock::sleep(RETRY).await,
        }
    }

    /// If this fails, the next heartbeat repeats it.
    async fn report_room(&self, (id, epoch): Run, full: bool) {
        let Some(member) = self.member() else { return };
        match member.controller.decide(ControllerRequest::ReportRoom { id, epoch, full }).await {
            Ok(_) if full => tracing::warn!("the disk of node {id} is full or hangs: other replicas go on without it"),
            Ok(_) => tracing::info!("the disk of node {id} takes records again"),
            Err(_) => {}
        }
    }
}

fn live_nodes(image: &MetadataImage) -> impl Iterator<Item = Run> {
    image.live_brokers().filter(|broker| broker.node.is_some()).map(|broker| (broker.id, broker.epoch))
}
