//! Applies `cordoned.log.dirs` to the node's data directories, and tells the controller when it has no other (KIP-1066).

use std::path::Path;
use std::time::Duration;

use coreline_storage::disks::Volume;

use crate::config::balance::CORDONED_KEY;
use crate::config::effective;
use crate::controller::{ConfigAlteration, ControllerRequest};
use crate::metadata::{ConfigResource, MetadataImage, cordon};
use crate::runtime::{ShardId, clock};
use crate::shard::Shard;

/// Time between two attempts to report.
const RETRY: Duration = Duration::from_secs(1);

/// Marks the directories. Every shard does so before it opens the partitions of an image, because it need not wait for any other.
pub(in crate::shard) fn apply(shard: &Shard, image: &MetadataImage) {
    let entries = effective::cordoned_log_dirs(&shard.config, image);
    for volume in shard.disks.volumes() {
        let is_cordoned = entries.iter().any(|entry| names(entry, volume));
        if volume.set_cordoned(is_cordoned) {
            let state = if is_cordoned { "cordoned: it gets no new replicas" } else { "no longer cordoned" };
            tracing::info!("the data directory {} is {state}", volume.dir.absolute());
        }
    }
}

fn names(entry: &str, volume: &Volume) -> bool {
    cordon::names(entry, [Path::new(&volume.dir.absolute()), volume.dir.root()])
}

fn is_own(shard: &Shard, entry: &str) -> bool {
    shard.disks.volumes().iter().any(|volume| names(entry, volume))
}

/// Checks a client's change of the setting. The directories of another node are not known here, and that node warns instead.
pub fn check(shard: &Shard, alteration: &ConfigAlteration) -> Result<(), String> {
    let Some((_, Some(list))) = alteration.entries.iter().find(|(key, _)| key == CORDONED_KEY) else { return Ok(()) };
    let entries: Vec<&str> = list.split(',').filter(|entry| !entry.is_empty()).collect();
    cordon::check(&entries, |entry| alteration.resource != ConfigResource::broker(shard.node_id()) || is_own(shard, entry))
}

/// Keeps the node's report in the metadata up to date. It runs on the metadata shard, and sleeps until a setting changes.
pub async fn report(shard: &Shard) {
    debug_assert_eq!(shard.id, ShardId::METADATA);
    let mut checked = Vec::new();
    loop {
        let (changes, image, id) = (shard.settings_changes.get(), shard.image(), shard.node_id());
        let entries = effective::cordoned_log_dirs(&shard.config, &image);
        if entries != checked
            && let Err(why) = cordon::check(&Vec::from_iter(entries.iter().map(String::as_str)), |entry| is_own(shard, entry))
        {
            tracing::warn!("{why}");
        }
        let is_whole = shard.disks.volumes().iter().all(|volume| entries.iter().any(|entry| names(entry, volume)));
        checked = entries;
        let report = is_whole.then(|| image.cordon_report(id));
        let stored = image.config(&ConfigResource::broker(id)).and_then(|settings| settings.get(cordon::REPORT_KEY));
        if report == stored.map(|stored| &**stored) {
            shard.settings_changes.at_least(changes + 1).await;
        } else {
            // The image tells the outcome.
            let _ = shard.controller.submit(ControllerRequest::ReportCordon { id, report: report.map(str::to_owned) }).await;
            clock::within(RETRY, shard.settings_changes.at_least(changes + 1)).await;
        }
    }
}
