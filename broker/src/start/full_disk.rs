//! Before a start writes anything: removes the files of deleted topics from disks that are too full for it.
//!
//! A running node has the controller purge such topics, which takes space. So the files go first here, and the purge follows.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use coreline_metadata::config::Config;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::survey::Standing;
use coreline_storage::io::OfflineDisk;
use coreline_storage::verify::Severity;
use coreline_wire::TopicId;
use coreline_wire::ids::BrokerId;
use futures_lite::future::block_on;

use super::stopped_node::metadata::{self, Found};
use super::{data_dirs, resources};

/// A start needs room for its journals, and for what they hold. It is never more than the mark below which a running node purges.
const NEEDED_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=64 << 20;

/// Returns the topics that have lost files. Whatever else is wrong with a directory, the start says afterwards.
pub(super) fn free_deleted(config: &Config) -> Vec<TopicId> {
    let needed_bytes = u64::try_from(config.log_dir_free_min_bytes).unwrap_or(u64::MAX).clamp(*NEEDED_BYTES.start(), *NEEDED_BYTES.end());
    let is_full = |paths| resources::volumes(paths).iter().any(|volume| volume.free_bytes < needed_bytes.min(volume.total_bytes / 4));
    if !is_full(config.data_dirs()) {
        return Vec::new();
    }
    let surveyed = data_dirs::survey(config, |_| Ok(())).map(|survey| survey.dirs).unwrap_or_default();
    let is_current = |standing: &Standing| !matches!(standing, Standing::Missing(_) | Standing::Known { is_outdated: true, .. });
    // The first has the metadata log.
    let dirs = Vec::from_iter(surveyed.iter().filter(|(_, standing)| is_current(standing)).map(|(path, _)| DataDir::new(path)));
    let Some(first) = dirs.first().filter(|_| is_current(&surveyed[0].1)) else { return Vec::new() };
    let Ok(_locks) = dirs.iter().map(DataDir::lock_existing).collect::<Result<Vec<_>, _>>() else { return Vec::new() };
    let mut found = Found::default();
    block_on(metadata::read(first, &mut found));
    let meta = block_on(first.read_meta(&OfflineDisk)).ok().flatten();
    let Some(meta) = meta.filter(|_| found.findings.iter().all(|finding| finding.severity != Severity::Damage)) else { return Vec::new() };
    let mut freed = BTreeSet::new();
    for dir in dirs.iter().filter(|dir| is_full(vec![dir.root().to_owned()])) {
        freed.extend(free(dir, &found.image, BrokerId::new(meta.node_id)));
    }
    Vec::from_iter(freed)
}

/// The metadata of a stopped node may be old. If the topic is back meanwhile, its replica must be one that others can restore.
fn may_go(image: &MetadataImage, partition: &PartitionImage, node: BrokerId) -> bool {
    image.brokers().count() == 1 || partition.isr.iter().chain(&*partition.elr).any(|other| *other != node)
}

fn free(dir: &DataDir, image: &MetadataImage, node: BrokerId) -> Vec<TopicId> {
    let mut freed = Vec::new();
    for topic in image.topics().filter(|topic| topic.is_deleted()) {
        for (id, partition) in topic.numbered().filter(|(id, _)| has_records(&dir.partition(*id))) {
            let path = dir.partition(id);
            if !may_go(image, partition, node) {
                tracing::warn!(
                    topic = %topic.name,
                    "the disk is full, and {} is the only copy of a deleted partition: remove it if `coreline topic list --deleted` still has the topic",
                    path.display()
                );
            } else if let Err(error) = fs::remove_dir_all(&path) {
                tracing::warn!(%error, "cannot remove {}, which is of a deleted topic", path.display());
            } else {
                freed.push(topic.id);
            }
        }
    }
    freed
}

/// False also for a link, whose files are on another disk.
fn has_records(folder: &Path) -> bool {
    let mut files = fs::read_dir(folder).into_iter().flatten().flatten();
    !folder.is_symlink() && files.any(|file| file.metadata().is_ok_and(|found| found.len() > 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::testing::World;

    #[test]
    fn a_node_of_a_cluster_removes_no_only_copy() {
        let mut world = World::cluster(2);
        for (name, replicas, expected) in [("copied", vec![1, 2], true), ("single", vec![1], false)] {
            world.create_with_assignment(name, vec![replicas]);
            let partition = world.image.topic_by_name(name).and_then(|topic| topic.partition(0)).expect("it was created");
            assert_eq!(may_go(&world.image, partition, BrokerId::new(1)), expected, "{name}");
        }
    }
}
