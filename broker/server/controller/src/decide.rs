//! `decide`: passes each controller request to the file that decides it.
//!
//! A decision reads the image and returns records and an answer; it changes nothing itself. `controller/driver.rs` passes an image that
//! includes all earlier decisions, committed or not.

use coreline_metadata::MetadataImage;
use coreline_metadata::access::{NoWitness, Witness};
use coreline_metadata::record::MetadataRecord;

use super::decision::{Decision, Env};
use super::on_behalf;
use super::{
    balance, broker, client_quota, config, deletion, disks, elect_leaders, features, handover, import, isr, liveness, maintain, node_files,
    partitions, placement, producer_id, reassign, registration, repair, schemas, security, shard_moves, standby_gate, tiers, topic,
};
use crate::api::{ControllerRequest, ControllerResponse};

/// Decides one request.
pub fn decide(image: &MetadataImage, request: &ControllerRequest, env: &mut Env<'_>) -> Decision<ControllerResponse> {
    decide_witnessed::<NoWitness>(image, request, env)
}

/// The same, and tells `W` what the ACLs do not allow.
pub fn decide_witnessed<W: Witness>(image: &MetadataImage, request: &ControllerRequest, env: &mut Env<'_>) -> Decision<ControllerResponse> {
    let refusal = match request {
        ControllerRequest::OnBehalf { caller, request } => on_behalf::refusal::<W>(image, caller, request, env.limits),
        bare => on_behalf::refusal_without_caller(image, bare),
    };
    let is_importer = matches!(request, ControllerRequest::OnBehalf { caller, .. } if caller.is_importer());
    match refusal.or_else(|| standby_gate::check(image, request, is_importer || !standby_gate::is_at_controller(image)).err()) {
        Some(error) => Decision { records: Vec::new(), answer: ControllerResponse::Refused(error) },
        None => {
            let mut decision = node_files::with_files(image, with_chosen_id(decide_allowed(image, request, env), env));
            decision.records.extend(super::security_groups::follow(image, request, &decision.records));
            balance::with_placements(image, request, tiers::with_tiers(image, decision, env.random))
        }
    }
}

/// Gives a cluster that this decision founds the id from the settings.
fn with_chosen_id(mut decision: Decision<ControllerResponse>, env: &Env<'_>) -> Decision<ControllerResponse> {
    if let (Some(MetadataRecord::ClusterId { id }), Some(chosen)) = (decision.records.first_mut(), &env.limits.cluster_id) {
        id.clone_from(chosen);
    }
    decision
}

fn decide_allowed(image: &MetadataImage, request: &ControllerRequest, env: &mut Env<'_>) -> Decision<ControllerResponse> {
    match request {
        ControllerRequest::OnBehalf { request, .. } => decide_allowed(image, request, env),
        ControllerRequest::CreateTopics { topics, validate_only } => {
            let created = topic::create_topics(image, topics, *validate_only, env);
            placement::with_absent_eligible(image, created).map(ControllerResponse::CreateTopics)
        }
        ControllerRequest::DeleteTopics { topics } => topic::delete_topics(image, topics).map(ControllerResponse::DeleteTopics),
        ControllerRequest::Deletion(request) => deletion::decide(image, request),
        ControllerRequest::CreatePartitions { topics, validate_only } => {
            let created = partitions::create_partitions(image, topics, *validate_only, env.limits);
            placement::with_absent_eligible(image, created).map(ControllerResponse::CreatePartitions)
        }
        ControllerRequest::AlterConfigs { resources, validate_only } => {
            config::alter_configs(image, env.configs.of_node(), resources, *validate_only).map(ControllerResponse::AlterConfigs)
        }
        ControllerRequest::AlterClientQuotas { entries, validate_only } => {
            client_quota::alter_client_quotas(image, entries, *validate_only).map(ControllerResponse::AlterClientQuotas)
        }
        ControllerRequest::AllocateProducerIds { broker } => producer_id::allocate_block(image, *broker, env.random),
        ControllerRequest::RegisterBroker(registration) => {
            let mut decision = broker::register(image, registration, env.random);
            decision.records.extend(super::security_acls::first_mode(image, env.limits));
            decision.records.extend(super::security_acls::note_start(image, env.limits));
            decision
        }
        ControllerRequest::RegisterNode(node) => registration::register(image, node, env).map(ControllerResponse::NodeRegistered),
        ControllerRequest::UnfenceBroker { id, epoch } => liveness::unfence(image, *id, *epoch),
        ControllerRequest::FenceBroker { id, epoch } if image.is_cluster() => liveness::fence(image, *id, *epoch),
        ControllerRequest::FenceBroker { id, epoch } => broker::fence(image, *id, *epoch),
        ControllerRequest::LeaveBroker { id, epoch } => liveness::leave(image, *id, *epoch),
        ControllerRequest::AlterPartitions { broker, broker_epoch, changes }
        | ControllerRequest::EvictFollowers { broker, broker_epoch, changes } => {
            isr::alter_partitions(image, *broker, *broker_epoch, changes).map(ControllerResponse::AlterPartitions)
        }
        ControllerRequest::AlterSlacks { broker, broker_epoch, changes } => {
            isr::alter_slacks(image, *broker, *broker_epoch, changes).map(ControllerResponse::AlterPartitions)
        }
        ControllerRequest::Maintain { steady, voters } => maintain::maintain(image, steady, voters, env.limits),
        ControllerRequest::FinishUpgrade { upgraded } => {
            Decision { records: features::after_upgrade(image, upgraded), answer: ControllerResponse::Maintained }
        }
        ControllerRequest::Judge(ruling) => super::set_aside::judge(image, ruling),
        ControllerRequest::HandOver { leader, ready } => handover::hand_over(image, *leader, ready),
        ControllerRequest::Repair(overdue) => repair::repair(image, overdue, &env.limits.room).map(ControllerResponse::Repair),
        ControllerRequest::Balance(moves) => balance::balance(image, moves, &env.limits.room).map(ControllerResponse::Balanced),
        ControllerRequest::MoveShards(moves) => shard_moves::move_shards(image, moves).map(ControllerResponse::Balanced),
        ControllerRequest::ReleasePlacements(notes) => balance::release(image, notes),
        ControllerRequest::ReportCordon { id, report } => balance::report_cordon(image, *id, report.as_deref()),
        ControllerRequest::ReportDefaults { id, epoch, report } => node_files::report(image, *id, *epoch, report),
        ControllerRequest::ReportSlow { id, epoch, slow } => disks::report_slow(image, *id, *epoch, *slow),
        ControllerRequest::ReportHindered { id, epoch, changes } => disks::report_hindered(image, (*id, *epoch), changes),
        ControllerRequest::ReportRoom { id, epoch, full } => disks::report_room(image, *id, *epoch, *full),
        ControllerRequest::ReportDamage { id, epoch, damaged, mended } => disks::report_damage(image, (*id, *epoch), damaged, mended),
        ControllerRequest::ElectLeaders { kind, topics } => {
            elect_leaders::elect_leaders(image, *kind, topics.as_deref()).map(ControllerResponse::ElectLeaders)
        }
        ControllerRequest::Reassign { partitions, factor_may_change } => {
            reassign::reassign(image, partitions, *factor_may_change).map(ControllerResponse::Reassign)
        }
        ControllerRequest::UpdateFeatures { updates, validate_only, node } => {
            features::update_features(image, updates, *validate_only, *node).map(ControllerResponse::UpdateFeatures)
        }
        ControllerRequest::Import(control) => import::decide(image, control, env).map(ControllerResponse::Import),
        ControllerRequest::LogsEmptied { topics } => {
            Decision { records: import::emptied(image, topics), answer: ControllerResponse::Maintained }
        }
        ControllerRequest::LogsStamped { topics, stamped } => {
            Decision { records: import::stamped(image, topics, stamped), answer: ControllerResponse::Maintained }
        }
        ControllerRequest::Schemas(request) => schemas::decide(image, request, env.limits).map(ControllerResponse::Schemas),
        ControllerRequest::Tier(request) => tiers::decide(image, request).map(ControllerResponse::Tier),
        ControllerRequest::Security(request) => security::decide(image, request, env).map(ControllerResponse::Security),
        ControllerRequest::UnregisterBroker { id } => broker::unregister(image, *id).map(ControllerResponse::UnregisterBroker),
    }
}
