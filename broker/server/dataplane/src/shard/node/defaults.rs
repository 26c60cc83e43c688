//! Tells the controller what this node's file says of retention and of the cluster-wide settings; see `config/keeping.rs`.

use std::time::Duration;

use crate::config::keeping;
use crate::controller::ControllerRequest;
use crate::runtime::clock;
use crate::shard::Shard;

/// Time between two attempts to report.
const RETRY: Duration = Duration::from_secs(1);

/// Keeps the node's report in the metadata up to date. It runs on the metadata shard, and sleeps until a setting changes.
pub async fn report(shard: &Shard) {
    loop {
        let (changes, image, id) = (shard.settings_changes.get(), shard.image(), shard.node_id());
        let report = keeping::report(&shard.config, &image).filter(|report| keeping::reported(&image, id) != Some(report));
        match image.broker(id).map(|node| node.epoch).zip(report) {
            None => {
                drop(image);
                shard.settings_changes.at_least(changes + 1).await;
            }
            Some((epoch, report)) => {
                // The image tells the outcome.
                let _ = shard.controller.submit(ControllerRequest::ReportDefaults { id, epoch, report }).await;
                clock::within(RETRY, shard.settings_changes.at_least(changes + 1)).await;
            }
        }
    }
}
