//! Decides what follows from the nodes' files of settings: the values of the cluster-wide settings, and what a removed node leaves behind.

use coreline_metadata::config::agreement::{self, AGREED_KEY};
use coreline_metadata::config::keeping::{self, REPORT_KEY};
use coreline_metadata::config::promise::CLUSTER_WIDE_KEYS;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataDelta, MetadataImage, feature};
use coreline_wire::ids::BrokerId;

use super::config::follow_promises;
use super::decision::{ControllerLimits, Decision};
use super::{disks, liveness};
use crate::api::ControllerResponse;

/// Notes what a node's file says.
pub(super) fn report(image: &MetadataImage, id: BrokerId, epoch: i64, report: &str) -> Decision<ControllerResponse> {
    let record = liveness::current(image, id, epoch).and_then(|_| disks::set(image, id, REPORT_KEY, Some(report.to_owned())));
    Decision { records: Vec::from_iter(record), answer: ControllerResponse::Maintained }
}

/// The founder is the only node, so its file is the one on which all agree. What an operator has stored for it becomes that of all.
pub(super) fn found(image: &MetadataImage, founder: BrokerId, limits: &ControllerLimits) -> Vec<MetadataRecord> {
    let mut records = Vec::from_iter(set_for_all(image, AGREED_KEY, Some(limits.cluster_wide.as_str()).filter(|list| !list.is_empty())));
    for key in CLUSTER_WIDE_KEYS {
        if let Some(own) = image.config(&ConfigResource::broker(founder)).and_then(|settings| settings.get(key)) {
            records.extend(set_for_all(image, key, Some(own)));
            records.extend(disks::set(image, founder, key, None));
        }
    }
    records
}

/// Adds what follows if a decision changes a report, removes a node or changes a feature.
pub(super) fn with_files<T>(image: &MetadataImage, mut decision: Decision<T>) -> Decision<T> {
    let matters = |record: &MetadataRecord| match record {
        MetadataRecord::Config { key, .. } => key == REPORT_KEY,
        record => matches!(record, MetadataRecord::UnregisterBroker { .. } | MetadataRecord::FeatureLevel { .. }),
    };
    if !image.is_cluster() || !decision.records.iter().any(matters) {
        return decision;
    }
    let mut decided = image.clone();
    replay_batch(&mut decided, &mut MetadataDelta::default(), &decision.records);
    let (mut after, mut delta) = (decided.clone(), MetadataDelta::default());
    for left in image.brokers().filter(|node| decided.broker(node.id).is_none()).filter_map(|node| keeping::reported(image, node.id)) {
        let heirs =
            after.brokers().filter_map(|node| disks::set(&after, node.id, REPORT_KEY, Some(keeping::inherit(&after, node.id, left)?)));
        let records = Vec::from_iter(heirs);
        replay_batch(&mut after, &mut delta, &records);
        decision.records.extend(records);
    }
    let records = settle(&after);
    replay_batch(&mut after, &mut delta, &records);
    decision.records.extend(records.into_iter().chain(follow_promises(&decided, &after, &delta)));
    decision
}

fn settle(image: &MetadataImage) -> Vec<MetadataRecord> {
    if image.has_level(feature::SAFETY, 1) {
        let list = agreement::settled(image);
        return Vec::from_iter(set_for_all(image, AGREED_KEY, Some(list.as_str()).filter(|list| !list.is_empty())));
    }
    // Nodes of an earlier release may join now. They read only stored values, and must keep the same promises.
    let stored = CLUSTER_WIDE_KEYS.into_iter().filter_map(|key| set_for_all(image, key, image.cluster_texts(key).next()));
    stored.chain(set_for_all(image, AGREED_KEY, None)).collect()
}

fn set_for_all(image: &MetadataImage, key: &str, value: Option<&str>) -> Option<MetadataRecord> {
    let stored = image.config(&ConfigResource::broker_default()).and_then(|settings| settings.get(key));
    (stored.map(|stored| &**stored) != value).then(|| MetadataRecord::Config {
        kind: ConfigResourceKind::Broker,
        resource: String::new(),
        key: key.to_owned(),
        value: value.map(str::to_owned),
    })
}
