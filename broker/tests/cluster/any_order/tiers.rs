//! Tiered storage. In a seed with a store, each topic that is created without compaction has a tier, and keeps no record locally.

use std::fs;
use std::path::Path;

use super::SEEDS;
use super::world::World;
use crate::tier_trial::report_of;

pub(super) const TOPIC_SETTINGS: &str = "-c remote.storage.enable=true -c local.retention.ms=1";

const DEFAULT_SEED: u64 = 6;
const SETTINGS: [&str; 4] = [
    "remote.log.storage.system.enable=true",
    "remote.log.storage.lease.ms=1000",
    "remote.log.manager.task.interval.ms=50",
    "log.segment.delete.delay.ms=100",
];

/// One of the default seeds, and every third of the others.
pub(super) fn has_store(seed: u64) -> bool {
    if seed < SEEDS { seed == DEFAULT_SEED } else { seed.is_multiple_of(3) }
}

/// The arguments of a node whose store is this directory.
pub(super) fn arguments(store: &Path) -> Vec<String> {
    fs::create_dir_all(store).unwrap();
    let url = format!("remote.log.storage.url={}", store.display());
    Vec::from_iter(SETTINGS.into_iter().chain([url.as_str()]).map(|setting| format!("--set={setting}")))
}

impl World {
    /// A tiered topic cannot be compacted, and goes on as before.
    pub(super) fn try_to_compact_tier(&mut self, name: &str) {
        self.tell("refused, since it is tiered");
        self.site(name).run(&format!("topic alter {name} --set cleanup.policy=compact,delete")).fails(1, "cannot be compacted");
        self.produce(name);
    }

    /// Compares the tiered topics with the model, and counts the partitions whose readers need the tier.
    pub(super) fn check_tiers(&mut self) {
        let mut remote = 0;
        for site in self.sites() {
            for node in site.cluster.running() {
                let report = report_of(&site.cluster, node).unwrap();
                for (name, topic) in &site.topics {
                    assert_eq!(report.topics.iter().any(|tiered| tiered.name == *name), topic.is_tiered, "whether {name} has a tier");
                }
                remote += report.led.iter().filter(|partition| partition.log_start < partition.local_start).count();
            }
        }
        (0..remote).for_each(|_| self.count("read from a tier"));
    }
}
