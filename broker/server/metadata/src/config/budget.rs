//! Divides the CPUs, memory, volumes and descriptors of a process among its shards. Pure; the broker's `start/resources.rs` reads them.
//!
//! A budget only lowers defaults. A setting that is given stays as it is, and the others share what it leaves.

use super::{Config, Settings, Source, Value, registry};

/// What a process may use.
#[derive(Clone, Debug)]
pub struct Resources {
    /// The number of CPUs that it may run on.
    pub cpus: u64,
    /// Its CPU quota, in thousandths of a CPU.
    pub quota_millis: Option<u64>,
    /// The memory of the host or of the control group, whichever is less.
    pub memory_bytes: Option<u64>,
    /// The limit of open files.
    pub descriptors: u64,
    /// One for each data directory that answers.
    pub volumes: Vec<Volume>,
}

/// A data directory's part of its file system.
#[derive(Clone, Copy, Debug)]
pub struct Volume {
    /// Its size.
    pub total_bytes: u64,
    /// What is free of it.
    pub free_bytes: u64,
    /// What the journals of the last run take.
    pub journal_bytes: u64,
}

/// The result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// The number of shards.
    pub shards: u64,
    /// The settings whose defaults do not fit, with their values.
    pub lowered: Vec<(&'static str, u64)>,
    /// For each direction of a client's socket. Left alone, the kernel keeps megabytes for each, which a cgroup counts.
    pub socket_buffer_bytes: Option<usize>,
    /// Beside that, for the sockets of a few far clients whose buffers are left to the kernel.
    pub far_sockets_bytes: u64,
    /// How much of the page cache sockets may keep from being reclaimed.
    pub pinned_cache_bytes: Option<u64>,
    /// Why there are fewer shards than CPUs, and why defaults are lowered.
    pub notes: Vec<String>,
    /// What may fail under load.
    pub warnings: Vec<String>,
}

/// A setting of memory per shard.
struct Use {
    name: &'static str,
    /// Its size in relation to the others.
    weight: u64,
    least_bytes: u64,
    /// What a shard can hold because of it, in percent of its value.
    cost: u64,
}

const MIB: u64 = 1 << 20;
const USES: [Use; 6] = [
    // With unread responses, partly used slabs, the journal's frames and the flusher's buffers.
    Use { name: "tail.memory.bytes", weight: 24, least_bytes: 4 * MIB, cost: 250 },
    // Requests in flight, those that arrive, and buffers that are rounded up or kept.
    Use { name: "request.memory.bytes", weight: 6, least_bytes: 2 * MIB, cost: 350 },
    Use { name: "read.direct.bytes", weight: 6, least_bytes: 0, cost: 150 },
    Use { name: "log.cleaner.dedupe.buffer.size", weight: 6, least_bytes: MIB, cost: 100 },
    Use { name: "index.memory.bytes", weight: 4, least_bytes: MIB, cost: 100 },
    Use { name: "journal.memory.bytes", weight: 4, least_bytes: MIB, cost: 100 },
];
/// Memory that no setting governs: the program, and a shard's executor, metrics and socket buffers.
const PROCESS_BYTES: u64 = 48 * MIB;
const SHARD_BYTES: u64 = 4 * MIB;
/// What a shard must get, or the default number of shards is lowered: memory, space on each volume, and descriptors besides its own.
const AMPLE_MEMORY_BYTES: u64 = 64 * MIB;
const AMPLE_VOLUME_BYTES: u64 = 32 * MIB;
const AMPLE_DESCRIPTORS: u64 = 64;
/// Descriptors of a shard for one disk with a full journal.
pub(super) const DISK_DESCRIPTORS: u64 = 18;
/// Below this much memory, what each connection can hold is lowered too.
const SMALL_MEMORY_BYTES: u64 = 2048 * MIB;
const PROCESS_DESCRIPTORS: u64 = 32;
/// The limit of groups follows the memory: so many bytes for each, of which an idle one takes a fraction, but not below the least.
const GROUPS: &str = "group.coordinator.max.groups";
const BYTES_PER_GROUP: u64 = 12 * 1024;
const GROUPS_LEAST: u64 = 100_000;
/// Likewise for the partitions of deleted topics, which get a twelfth of it at most.
const BYTES_PER_DELETED_PARTITION: u64 = 12 * 1024;

impl Budget {
    /// Divides `resources`.
    ///
    /// # Errors
    /// A sentence, if the broker could not serve with the number of shards that is given.
    pub fn of(config: &Config, resources: &Resources) -> Result<Budget, String> {
        let memory_bytes =
            u64::try_from(config.process_memory_bytes).ok().filter(|bytes| *bytes > 0).into_iter().chain(resources.memory_bytes).min();
        let mut budget = Budget::default();
        budget.count_shards(config, resources, memory_bytes);
        budget.check_descriptors(config, resources)?;
        if let Some(bytes) = memory_bytes {
            budget.divide_memory(config, bytes);
        }
        budget.divide_volumes(config, &resources.volumes)?;
        Ok(budget)
    }

    fn count_shards(&mut self, config: &Config, resources: &Resources, memory_bytes: Option<u64>) {
        let quota = resources.quota_millis.map(|millis| (millis.div_ceil(1000), format!("the CPU quota of {}", millis as f64 / 1000.0)));
        if config.shards > 0 {
            self.shards = config.shards.unsigned_abs().into();
            if let Some((most, quota)) = quota.filter(|(most, _)| *most < self.shards) {
                self.warnings
                    .push(format!("{} shards exceed {quota}, so the kernel pauses them under load: use --shards {most}", self.shards));
            }
            return;
        }
        let volume_bytes = resources.volumes.iter().map(|volume| volume.total_bytes).min();
        let bounds = [
            quota,
            memory_bytes.map(|bytes| (of_shards(bytes) / AMPLE_MEMORY_BYTES, format!("{} MiB of memory", bytes / MIB))),
            volume_bytes.map(|bytes| (bytes / AMPLE_VOLUME_BYTES, format!("a volume of {} MiB", bytes / MIB))),
            Some((shards_by_descriptors(config, resources, true), format!("the open files limit of {}", resources.descriptors))),
        ];
        self.shards = resources.cpus.max(1);
        if let Some((most, why)) =
            bounds.into_iter().flatten().min_by_key(|(most, _)| *most).filter(|(most, _)| *most.max(&1) < self.shards)
        {
            self.shards = most.max(1);
            self.notes.push(format!("using {} of {} CPUs because of {why}; --shards overrides this", self.shards, resources.cpus));
        }
    }

    fn check_descriptors(&mut self, config: &Config, resources: &Resources) -> Result<(), String> {
        let (shards, limit, ample) = (self.shards, resources.descriptors, shards_by_descriptors(config, resources, true).max(1));
        let wanted = (1024 * shards).max(65_536);
        let advice = format!("raise it (`ulimit -n {wanted}`, LimitNOFILE={wanted} in the unit file), or use --shards {ample}");
        if shards > shards_by_descriptors(config, resources, false).max(1) {
            return Err(format!("the open files limit of {limit} leaves nothing for clients beside {shards} shards: {advice}"));
        }
        if shards > ample || shards * u64::from(config.segment_files_max.unsigned_abs()) > limit {
            self.warnings.push(format!("the open files limit of {limit} is low for {shards} shards and their segment.files.max: {advice}"));
        }
        Ok(())
    }

    fn divide_memory(&mut self, config: &Config, memory_bytes: u64) {
        let share = of_shards(memory_bytes) / self.shards;
        let besides = ["journal.bypass.memory.bytes", "tail.spare.bytes"];
        let fixed = besides.iter().map(|name| config.bytes(name)).fold(SHARD_BYTES, u64::saturating_add);
        // A shard has a store on each disk.
        let disks = config.data_dirs().len() as u64;
        let least = |of: &Use| if of.name == "tail.memory.bytes" { disks * of.least_bytes } else { of.least_bytes };
        let size = |of: &Use, level: u64| match config.bytes(of.name) {
            given if config.is_given(of.name) => given,
            default => (level * of.weight / MIB * MIB).max(least(of)).min(default),
        };
        let cost = |level| USES.iter().map(|of| size(of, level).saturating_mul(of.cost) / 100).fold(fixed, u64::saturating_add);
        // The highest level that fits, bit by bit.
        let level = (0..32).rev().fold(0, |level, bit| if cost(level | 1 << bit) <= share { level | 1 << bit } else { level });
        let mut sizes = Vec::from(USES.each_ref().map(|of| (of.name, size(of, level))));
        sizes.push(("read.ahead.bytes", memory_bytes / 16 / MIB * MIB));
        sizes.push((GROUPS, (memory_bytes / BYTES_PER_GROUP).max(GROUPS_LEAST)));
        sizes.push(("deleted.topics.max.partitions", memory_bytes / BYTES_PER_DELETED_PARTITION));
        self.pinned_cache_bytes = Some(memory_bytes / 16);
        if memory_bytes < SMALL_MEMORY_BYTES {
            sizes.push(("fetch.max.bytes", (memory_bytes / 64).max(MIB)));
            self.socket_buffer_bytes = Some((memory_bytes / 4096).max(MIB / 8) as usize);
            self.far_sockets_bytes = memory_bytes / 8;
        }
        self.lower(config, &format!("{} MiB of memory", memory_bytes / MIB), &sizes);
        // Spare memory watches host and control group by itself, but knows nothing of this setting.
        let has_whole_tail = size(&USES[0], level) >= coreline_storage::StoreConfig::default().tail_budget_bytes as u64;
        if config.process_memory_bytes > 0 && has_whole_tail && !config.is_given("tail.spare.bytes") {
            self.lowered.push(("tail.spare.bytes", share.saturating_sub(cost(level)).min(memory_bytes / 4 / self.shards)));
        }
        if cost(level) > share {
            let given = USES.iter().map(|of| of.name).chain(besides).filter(|name| config.is_given(name) && config.bytes(name) > 0);
            let settings: Vec<&str> = given.chain((self.shards > 1).then_some("--shards")).collect();
            let other_way = if settings.is_empty() { String::new() } else { format!(", or lower {}", settings.join(" or ")) };
            let (needed, has) = (cost(level).saturating_mul(self.shards).saturating_add(PROCESS_BYTES) / 3 / MIB * 4, memory_bytes / MIB);
            self.warnings
                .push(format!("under load the broker can need {needed} MiB of memory, but has {has} MiB: give it more{other_way}"));
        }
    }

    /// Journals grow to a quarter of a volume. Each has two files from the start, and these must leave half of what is free.
    fn divide_volumes(&mut self, config: &Config, volumes: &[Volume]) -> Result<(), String> {
        const FILE: &str = "journal.file.bytes";
        const MAX: &str = "journal.max.bytes";
        let Some(total) = volumes.iter().map(|volume| volume.total_bytes).min() else { return Ok(()) };
        let room = volumes.iter().map(|volume| volume.free_bytes / 4 + volume.journal_bytes).min().unwrap_or(0) / self.shards;
        let share = total / 4 / self.shards / MIB * MIB;
        let fitting = (share / 8 / MIB * MIB)
            .min(1 << room.max(1).ilog2())
            .max(MIB)
            .max(config.bytes(MAX).div_ceil(coreline_storage::limits::JOURNAL_FILES_MAX));
        let file = if config.is_given(FILE) { config.bytes(FILE).max(MIB) } else { config.bytes(FILE).min(fitting) };
        self.lower(config, &format!("a volume of {} MiB", total / MIB), &[(FILE, file), (MAX, share.max(3 * file))]);
        let needed = 2 * file * self.shards;
        let reserve = u64::try_from(config.log_dir_free_min_bytes).unwrap_or(u64::MAX).min(64 * MIB).min(total / 4);
        if needed + reserve < total {
            return Ok(());
        }
        let or_file = if file > MIB { " or journal.file.bytes" } else { "" };
        let (needed, total) = (needed / MIB, total / MIB);
        let sentence =
            format!("the journals need {needed} MiB and leave no room for records on a volume of {total} MiB: lower --shards{or_file}");
        // Records that are there can still be read.
        if volumes.iter().all(|volume| volume.journal_bytes == 0) {
            return Err(sentence);
        }
        self.warnings.push(sentence);
        Ok(())
    }

    fn lower(&mut self, config: &Config, limit: &str, sizes: &[(&'static str, u64)]) {
        let lowered: Vec<_> = sizes.iter().copied().filter(|(name, bytes)| !config.is_given(name) && *bytes < config.bytes(name)).collect();
        if !lowered.is_empty() {
            let pairs: Vec<String> = lowered.iter().map(|(name, bytes)| format!("{name}={bytes}")).collect();
            self.notes.push(format!("defaults lowered to fit {limit}: {}", pairs.join(" ")));
        }
        self.lowered.extend(lowered);
    }
}

/// A quarter of the memory stays for partitions, groups, connections and the page cache.
fn of_shards(memory_bytes: u64) -> u64 {
    (memory_bytes / 4 * 3).saturating_sub(PROCESS_BYTES)
}

/// The shards that can open their rings, listeners and two journal files on each disk; if `ample`, also all others, segments and clients.
fn shards_by_descriptors(config: &Config, resources: &Resources, ample: bool) -> u64 {
    let (disks, limit) = (resources.volumes.len().max(1) as u64, resources.descriptors);
    let each = 7 + config.client_listeners().len() as u64 + if ample { DISK_DESCRIPTORS * disks + AMPLE_DESCRIPTORS } else { 6 * disks };
    (limit - (limit / 8).min(256)).saturating_sub(PROCESS_DESCRIPTORS) / each
}

impl Config {
    /// The same configuration with the defaults of a budget.
    pub fn within(&self, budget: &Budget) -> Config {
        let mut config = self.clone();
        for (name, bytes) in budget.lowered.iter().filter(|(name, _)| !self.is_given(name)) {
            let index = registry::broker_index(name).expect("a budget names declared settings");
            config.entries[index].value = Value::Int(i64::try_from(*bytes).unwrap_or(i64::MAX));
        }
        config.settings = Settings::from_values(&config.entries.iter().map(|entry| entry.value.clone()).collect::<Vec<_>>());
        config
    }

    /// The CPUs of the setting `cpus`, sorted.
    pub fn chosen_cpus(&self) -> Option<Vec<usize>> {
        cpu_list(self.settings.cpus.as_deref()?)
    }

    /// The default that a budget has given to a setting.
    pub(super) fn lowered(&self, name: &str) -> Option<&Value> {
        let (key, entry) = self
            .entry(name)
            .filter(|(key, entry)| (key.spec.unit == super::Unit::Bytes || name == GROUPS) && entry.source == Source::Default)?;
        (entry.value != key.default_value()).then_some(&entry.value)
    }

    fn is_given(&self, name: &str) -> bool {
        self.entry(name).is_some_and(|(_, entry)| entry.source != Source::Default)
    }

    fn bytes(&self, name: &str) -> u64 {
        match self.entry(name).map(|(_, entry)| &entry.value) {
            Some(Value::Int(bytes)) => u64::try_from(*bytes).unwrap_or(0),
            other => unreachable!("{name} is declared as a number, but is {other:?}"),
        }
    }
}

pub(super) fn check_cpus(text: &str) -> Result<(), String> {
    cpu_list(text).map(drop).ok_or_else(|| "expected CPU numbers from 0 to 1023, such as 0-7,16".to_owned())
}

fn cpu_list(text: &str) -> Option<Vec<usize>> {
    let mut cpus = coreline_text::cpu_list::parse(text, 1024).ok().filter(|cpus| !cpus.is_empty())?;
    cpus.sort_unstable();
    cpus.dedup();
    Some(cpus)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataImage;
    use crate::config::effective;

    fn host(cpus: u64, memory_mib: u64, volume_mib: u64) -> Resources {
        let volumes = vec![Volume { total_bytes: volume_mib * MIB, free_bytes: volume_mib * MIB, journal_bytes: 0 }];
        Resources { cpus, quota_millis: None, memory_bytes: Some(memory_mib * MIB), descriptors: 1 << 20, volumes }
    }

    fn fitted(pairs: &[&str], resources: &Resources) -> (Budget, Config) {
        let config = Config::with(pairs).unwrap();
        let budget = Budget::of(&config, resources).unwrap();
        (budget.clone(), config.within(&budget))
    }

    #[test]
    fn defaults_fit_every_host_and_stay_on_an_ample_one() {
        assert_eq!(fitted(&[], &host(2, 8192, 8192)).0, Budget { shards: 2, pinned_cache_bytes: Some(512 * MIB), ..Budget::default() });
        for (cpus, memory, volume) in [(1, 128, 64), (2, 512, 1024), (64, 512, 1 << 20), (64, 65_536, 8192), (128, 1 << 20, 256)] {
            let (budget, config) = fitted(&[], &host(cpus, memory, volume));
            let store = effective::store_config(&config, 32);
            let keys = effective::broker_settings(&config, &MetadataImage::empty()).log_cleaner_dedupe_buffer_size;
            let held =
                (store.tail_budget_bytes + store.uncached_budget_bytes) * 3 / 2 + store.index_cache_bytes + store.shared_memory_bytes;
            assert!((held as u64 + (keys + 2 * config.request_memory_bytes) as u64) * budget.shards < memory * MIB * 3 / 4, "{budget:?}");
            assert!(store.journal_bytes_max * budget.shards <= volume * MIB / 4, "{budget:?}");
            assert_eq!((store.validate(), budget.warnings), (Ok(()), Vec::new()));
        }
    }

    #[test]
    fn the_scarcest_resource_decides_the_number_of_shards() {
        let ample = || host(64, 1 << 20, 1 << 20);
        for (resources, shards, why) in [
            (Resources { quota_millis: Some(2500), ..ample() }, 3, "quota of 2.5"),
            (Resources { descriptors: 1024, ..ample() }, 9, "open files"),
            (host(64, 512, 1 << 20), 5, "512 MiB of memory"),
            (host(64, 1 << 20, 256), 8, "volume of 256 MiB"),
        ] {
            let budget = fitted(&[], &resources).0;
            assert!(budget.shards == shards && budget.notes[0].contains(why), "{budget:?}");
        }
    }

    #[test]
    fn given_settings_stay_and_are_named_if_they_do_not_fit() {
        let (budget, config) = fitted(&["tail.memory.bytes=9223372036854775807", "journal.file.bytes=67108864"], &host(2, 512, 1024));
        assert_eq!((config.tail_memory_bytes, config.journal_file_bytes, config.journal_max_bytes), (i64::MAX, 64 << 20, 192 << 20));
        assert!(budget.warnings[0].contains("lower tail.memory.bytes"), "{budget:?}");
        for resources in [Resources { descriptors: 1024, ..host(2, 8192, 8192) }, host(2, 8192, 128)] {
            assert!(Budget::of(&Config::with(&["shards=64"]).unwrap(), &resources).unwrap_err().contains("--shards"));
        }
    }

    #[test]
    fn a_volume_that_has_filled_up_keeps_its_journal_files() {
        let file_mib = |free_mib, journal_mib| {
            let volumes = vec![Volume { total_bytes: 1 << 40, free_bytes: free_mib * MIB, journal_bytes: journal_mib * MIB }];
            fitted(&[], &Resources { volumes, ..host(8, 65_536, 0) }).1.journal_file_bytes >> 20
        };
        assert_eq!([file_mib(1000, 0), file_mib(0, 8 * 64)], [16, 64]);
    }
}
