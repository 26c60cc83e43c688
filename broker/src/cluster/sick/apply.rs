//! Carries out the verdicts of `probation.rs` on the quorum's leader, and makes a leader that is sick itself give way.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::Settings;
use coreline_metadata::probation::Effect;
use coreline_storage::io::Disk;

use super::probation::ProbationSettings;
use crate::cluster::controller::reach::make_way;
use crate::cluster::controller::voters;
use crate::cluster::{Member, Node, TICK};
use crate::controller::{ControllerRequest, Ruling};
use crate::quorum::MetadataLog;

/// A leader that accuses itself waits this long for the verdict to commit. If it does not, its successor comes to the same one.
const OWN_VERDICT_WITHIN: Duration = Duration::from_millis(500);

impl<D: Disk> Node<D> {
    /// Call on the leader after new evidence. One ruling is under way at a time, so that each sees the one before.
    pub(in crate::cluster) fn judge(self: &Rc<Self>, image: &MetadataImage) {
        let Some(shard) = self.shard().filter(|_| Rc::strong_count(&self.ruling) == 1) else { return };
        // Most heartbeats find the same metadata, and resolving the settings takes longer than the review.
        let as_of = (image.position.index, shard.metadata_generation.get());
        let known = self.probation_settings.get().filter(|(then, _)| *then == as_of);
        let settings = known.map_or_else(|| self.probation_settings_of(&shard.config.effective(image)), |(_, settings)| settings);
        self.probation_settings.set(Some((as_of, settings)));
        let ruling = self.sessions.borrow_mut().probation.review(image, settings, time::now());
        let own = shard.node_id();
        let sets_aside =
            |ruling: &Ruling| ruling.id == own && ruling.verdict.as_ref().is_some_and(|verdict| verdict.effect == Effect::Enforced);
        let must_go = image.is_set_aside(own) || self.lifecycle.vitals.is_withdrawn() || ruling.as_ref().is_some_and(sets_aside);
        if ruling.is_none() && !must_go {
            return;
        }
        let under_way = Rc::clone(&self.ruling);
        self.spawn(async move |node| {
            let _under_way = under_way;
            let Some(member) = node.member() else { return };
            match ruling {
                Some(ruling) if must_go => {
                    let reason = ruling.verdict.as_ref().map(|verdict| verdict.reason.clone()).filter(|_| ruling.id == own);
                    if let (None, Some(reason)) = (clock::within(OWN_VERDICT_WITHIN, rule(&member, ruling)).await, reason) {
                        tracing::warn!("node {own} puts itself on probation, because {reason}; the quorum has not stored that yet");
                    }
                }
                Some(ruling) => rule(&member, ruling).await,
                None => {}
            }
            if must_go {
                give_way(&member).await;
            }
        });
    }

    fn probation_settings_of(&self, settings: &Settings) -> ProbationSettings {
        ProbationSettings {
            return_after: Duration::from_millis(settings.replica_slow_return_ms.unsigned_abs()),
            is_enforced: settings.broker_probation_enable,
            fresh_for: self.heartbeat_interval() + Duration::from_secs(1),
        }
    }
}

/// If this fails, the next review repeats it.
async fn rule<D: Disk>(member: &Member<D>, ruling: Ruling) {
    let (id, before) = (ruling.id, member.quorum.image().probation(ruling.id));
    if member.controller.decide(ControllerRequest::Judge(ruling)).await.is_err() {
        return clock::sleep(TICK).await;
    }
    match (before, member.quorum.image().probation(id)) {
        (Some(_), None) => tracing::info!("node {id} is no longer on probation"),
        (before, Some(now)) if before.as_ref() != Some(&now) && now.effect == Effect::Enforced => {
            tracing::warn!(count = now.count, "node {id} is on probation, because {}", now.reason);
        }
        (before, Some(now)) if before.as_ref() != Some(&now) => tracing::warn!("node {id} is sick, and nothing moves: {}", now.reason),
        _ => {}
    }
}

/// Passes the lead of the quorum to a sound voter. Without one, a sick leader is better than none.
async fn give_way<D: Disk>(member: &Member<D>) {
    let (status, image) = (member.quorum.status(), member.quorum.image());
    if let Some(successor) = voters::sound_successor(&status, &image).filter(|_| status.leads) {
        tracing::warn!("this node is sick or drained: another voter takes over the metadata quorum");
        make_way(&member.quorum, successor).await;
    }
}
