//! `World`: one seed's clusters, its choice of operations, and the operations on a single topic.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coreline_testkit::random::Random;
use coreline_testkit::sockets::sleep;
use tempfile::TempDir;

use super::backups::Backup;
use super::groups::GROUPS;
use super::migration::Migration;
use super::model::{Fate, Job, Partition, Record, Stored, Topic};
use super::operation::{Operation, mix};
use super::rights::Rule;
use super::schemas::Registry;
use super::site::{GROUP_SETTING, QUOTA, Site};
use super::tiers;

/// Few names and keys, so that operations meet.
const NAMES: [&str; 3] = ["orders", "jobs", "audit"];
const KEYS: usize = 12;
const PARTITIONS_MAX: usize = 6;
/// How long a purge waits for compaction, which needs two passes with a checkpoint before each. The model allows an unfinished purge.
const PURGE_TIME: Duration = Duration::from_secs(7);

/// How often something has happened, such as `Shrink` or `shrink refused`.
pub(super) type Counts = BTreeMap<String, u64>;

pub(super) struct World {
    pub(super) seed: u64,
    pub(super) planted: Option<&'static str>,
    /// The cluster that the seed begins with, or has restored in its place.
    pub(super) first: Site,
    pub(super) migration: Option<Migration>,
    pub(super) backups: Vec<Backup>,
    pub(super) registry: Registry,
    pub(super) counts: Counts,
    pub(super) home: TempDir,
    random: Random,
    names: &'static [&'static str],
    /// Numbers records, values of rules and places of backups.
    serial: u64,
    /// What was done so far; a failure prints it.
    story: Vec<String>,
}

impl World {
    pub(super) fn start(seed: u64, planted: Option<&'static str>) -> World {
        let mut random = Random::new(seed);
        let home = tempfile::tempdir().unwrap();
        let first = Site::start(seed, nodes_of(seed), home.path().join("backups"), planted);
        let names = &NAMES[..2 + random.below(2) as usize];
        let story = vec![format!("{} node(s)", first.nodes)];
        World {
            seed,
            planted,
            first,
            migration: None,
            backups: Vec::new(),
            registry: Registry::new(seed),
            counts: Counts::new(),
            home,
            random,
            names,
            serial: 0,
            story,
        }
    }

    /// Runs this many operations, and compares all topics with the model after each.
    pub(super) fn run(&mut self, steps: usize) {
        let operations = mix(self.seed);
        for name in self.names {
            self.story.push(format!("create {name}"));
            self.create(name);
            self.produce(name);
            // Only a rule that was there before can be revoked, and come back.
            if operations.contains(&Operation::ChangeRule) {
                (0..3).for_each(|_| self.change_rule(name));
            }
        }
        for _ in 0..steps {
            let operation = self.pick(&operations);
            let name = self.pick(self.names);
            self.story.push(format!("{operation:?} {name}"));
            self.count(&format!("{operation:?}"));
            self.apply(operation, name);
            self.sites().for_each(|site| site.catch_up());
            self.sites().for_each(Site::check_topics);
            self.check_schemas();
            self.change_schemas(name);
        }
        self.story.push("the end".to_owned());
        self.finish();
    }

    /// Makes visible what the operations may have spoiled in silence: in the newest backup, in an unfinished migration, in the queues.
    fn finish(&mut self) {
        self.sites().for_each(|site| site.end_transaction(true));
        for name in self.names {
            if self.migration.as_ref().is_some_and(|migration| migration.has_copy_of(name)) {
                self.migrate(name, true);
            }
            if !self.backups.is_empty() && self.chance(2) {
                self.back_up(name);
                self.restore(name);
            }
            if self.topic(name).queue.is_some() {
                self.work(name, false);
            }
        }
        self.check_schemas();
        if tiers::has_store(self.seed) {
            self.check_tiers();
        }
        for site in self.sites() {
            site.check_topics();
            site.check_rules();
            site.ok("cluster health --wait=60s");
        }
    }

    fn apply(&mut self, operation: Operation, name: &str) {
        match operation {
            Operation::Produce => self.produce(name),
            Operation::Transaction => self.turn_transaction(name),
            Operation::Commit => self.commit(name),
            Operation::Work => self.work(name, true),
            Operation::Grow => self.grow(name),
            Operation::Shrink => self.shrink(name),
            Operation::MakeAnew => self.make_anew(name),
            Operation::Undelete => self.undelete(name),
            Operation::ChangePolicy | Operation::Purge if self.topic(name).is_tiered => self.try_to_compact_tier(name),
            Operation::ChangePolicy => self.change_policy(name),
            Operation::Purge => self.purge(name),
            Operation::Trim => self.trim(name),
            Operation::ChangeRule => self.change_rule(name),
            Operation::Backup => self.back_up(name),
            Operation::Restore => self.restore(name),
            Operation::Replace => self.replace_first_site(),
            Operation::Migrate => self.migrate(name, false),
            Operation::CutOver => self.migrate(name, true),
            Operation::CancelMigration => self.cancel_migration(name),
            Operation::Kill => self.kill(name),
            Operation::MoveFolder => self.move_folder(name),
            Operation::DiskAway => self.with_disk_away(name),
            Operation::OnlyCopyAway => self.with_only_copy_away(name),
        }
    }

    pub(super) fn create(&mut self, name: &str) {
        let mut topic = Topic::new(1 + self.below(4), self.chance(3));
        topic.is_tiered = tiers::has_store(self.seed) && !topic.is_compacted;
        let tiering = if topic.is_tiered { tiers::TOPIC_SETTINGS } else { "" };
        let partitions = topic.partitions.len();
        let policy = policy(topic.is_compacted);
        self.tell(&format!("{partitions} partition(s), {policy} {tiering}"));
        // With these, every batch gets a segment of its own and is compacted at once.
        let settings = format!("-c cleanup.policy={policy} -c segment.ms=1 -c min.cleanable.dirty.ratio=0 {tiering}");
        let site = self.site(name);
        site.ok(&format!("topic create {name} -p {partitions} {settings}"));
        site.wait_for_partitions(name, partitions);
        site.topics.insert(name.to_owned(), topic);
    }

    /// Deletes a topic. Its model stays, because that says where the name lives, and the caller must replace it.
    pub(super) fn delete(&mut self, name: &str) {
        self.spoil_copy(name);
        let purge = if self.chance(2) { "--purge" } else { "" };
        let site = self.site(name);
        site.ok(&format!("topic delete {name} {purge}"));
        site.wait_for_partitions(name, 0);
        if let Some(transaction) = &mut site.transaction {
            transaction.offset.take_if(|pending| pending.topic == name);
        }
    }

    pub(super) fn make_anew(&mut self, name: &str) {
        self.delete(name);
        self.create(name);
    }

    /// Writes values and tombstones, each key to the partition that it has at present.
    pub(super) fn produce(&mut self, name: &str) {
        let partitions = self.topic(name).partitions.len();
        let mut batches: BTreeMap<usize, Vec<Stored>> = BTreeMap::new();
        for _ in 0..4 + self.below(8) {
            let key = self.draw_key();
            let record = self.draw_record(key);
            batches.entry(key % partitions).or_default().push(record);
        }
        for (partition, batch) in batches {
            self.append(name, partition, batch);
        }
    }

    pub(super) fn append(&mut self, name: &str, partition: usize, mut batch: Vec<Stored>) {
        self.site(name).write(name, partition, &mut batch);
        for stored in batch {
            self.remember(name, partition, stored, Fate::Committed);
        }
    }

    /// Adds an acknowledged record to the model.
    pub(super) fn remember(&mut self, name: &str, partition: usize, stored: Stored, fate: Fate) {
        let serial = self.next_serial();
        let log = &mut self.topic(name).partitions[partition];
        let end = log.end();
        assert!(stored.offset >= end, "{name}-{partition}: an offset is given out twice: {stored:?} before {end}");
        log.records.push(Record { stored, serial, fate, is_purged: false, job: Job::Waiting });
    }

    pub(super) fn commit(&mut self, name: &str) {
        let group = self.pick(&GROUPS);
        for partition in 0..self.topic(name).partitions.len() {
            if self.chance(4) {
                continue;
            }
            let offset = self.draw_offset(name, partition);
            self.tell(&format!("{group} {partition}={offset}"));
            self.site(name).commit(group, name, partition, offset);
            self.topic(name).offsets.entry(group.to_owned()).or_default().insert(partition, offset);
        }
    }

    fn grow(&mut self, name: &str) {
        let to = self.topic(name).partitions.len() + 1 + self.below(2);
        if to > PARTITIONS_MAX {
            return self.tell("it is large enough");
        }
        self.tell(&format!("to {to}"));
        self.site(name).ok(&format!("topic add-partitions {name} --to {to}"));
        self.site(name).wait_for_partitions(name, to);
        let topic = self.topic(name);
        let before = topic.partitions.len();
        topic.partitions.resize(to, Partition::default());
        Vec::from_iter(topic.offsets.keys().cloned()).iter().for_each(|group| topic.start_from(group, before));
        if !self.chance(3) {
            self.produce(name);
        }
    }

    fn change_policy(&mut self, name: &str) {
        let is_compacted = !self.topic(name).is_compacted;
        self.tell(policy(is_compacted));
        self.site(name).ok(&format!("topic alter {name} --set cleanup.policy={} --execute", policy(is_compacted)));
        let topic = self.topic(name);
        topic.is_compacted = is_compacted;
        topic.was_compacted |= is_compacted;
    }

    /// Deletes keys, has compaction remove tombstones and markers, and sets back what that took: no setting tells of it afterwards.
    fn purge(&mut self, name: &str) {
        self.site(name).ok(&format!("topic alter {name} --set cleanup.policy=compact,delete --set delete.retention.ms=0 --execute"));
        // Earlier tombstones and markers may have been given a day by a compaction before this one.
        let ends = Vec::from_iter(self.topic(name).partitions.iter().map(Partition::end));
        let commits = self.chance(4);
        if !self.chance(4) {
            self.site(name).end_transaction(commits);
        }
        self.produce(name);
        let partitions = self.topic(name).partitions.len();
        let deadline = Instant::now() + PURGE_TIME;
        let mut left = Vec::from_iter(0..partitions);
        while !left.is_empty() && Instant::now() < deadline {
            for partition in &left {
                // Compaction leaves the newest segment alone, and starts only for new records.
                let key = KEYS * partitions + partition;
                let filler = Stored { offset: -1, key: format!("key-{key}"), value: Some(self.next_serial().to_string()) };
                self.append(name, *partition, vec![filler]);
            }
            sleep(Duration::from_millis(400));
            left.retain(|partition| {
                let read = self.site(name).read(name, *partition);
                let tombstones = read.records.iter().filter(|record| record.value.is_none()).map(|record| record.offset);
                tombstones.chain(read.last_abort_marker).any(|offset| offset >= ends[*partition])
            });
        }
        self.count(if left.is_empty() { "purged" } else { "purged in part" });
        let topic = self.topic(name);
        topic.was_compacted = true;
        topic.partitions.iter_mut().for_each(Partition::purge);
        let policy = policy(topic.is_compacted);
        self.site(name).ok(&format!("topic alter {name} --set cleanup.policy={policy} --unset delete.retention.ms --execute"));
    }

    fn trim(&mut self, name: &str) {
        let partitions = self.topic(name).partitions.len();
        let partition = self.below(partitions);
        let start = self.draw_offset(name, partition);
        self.tell(&format!("{partition} to {start}"));
        // The new start may overtake a migration's copy.
        self.spoil_copy(name);
        self.site(name).ok(&format!("topic trim {name} -p {partition} -o {start}"));
        self.topic(name).partitions[partition].trim(start);
    }

    /// Sets or removes a rule, on the source or the target of a migration.
    fn change_rule(&mut self, name: &str) {
        let rule = match self.below(5) {
            0 => Rule::Quota { client: "exporter".to_owned() },
            1 => Rule::GroupSetting { group: "mailers".to_owned() },
            _ => Rule::Acl { user: self.pick(&["alice", "bob"]).to_owned(), topic: name.to_owned() },
        };
        // Within the range of the group setting, and new each time.
        let value = (20_000 + self.next_serial()).to_string();
        let is_on_target = self.chance(2) && self.migration.is_some();
        let keeps_it = self.chance(2);
        let site = self.sites().nth(usize::from(is_on_target)).unwrap();
        let was_set = site.rules.remove(&rule).is_some();
        let (line, value) = match &rule {
            Rule::Acl { user, topic } if was_set => (format!("acl remove {user} --allow read --topic {topic} --execute"), None),
            Rule::Acl { user, topic } => (format!("acl add {user} --allow read --topic {topic}"), Some(String::new())),
            Rule::Quota { client } if was_set && !keeps_it => (format!("quota unset --client-id {client} {QUOTA}"), None),
            Rule::Quota { client } => (format!("quota set --client-id {client} {QUOTA}={value}"), Some(value)),
            Rule::GroupSetting { group } if was_set && !keeps_it => (format!("config unset group {group} {GROUP_SETTING}"), None),
            Rule::GroupSetting { group } => (format!("config set group {group} {GROUP_SETTING}={value}"), Some(value)),
        };
        site.ok(&line);
        site.rules.extend(value.map(|value| (rule, value)));
        site.check_rules();
        self.tell(&format!("{line}{}", if is_on_target { " on the target" } else { "" }));
    }

    pub(super) fn sites(&mut self) -> impl Iterator<Item = &mut Site> {
        [&mut self.first].into_iter().chain(self.migration.as_mut().map(|migration| &mut migration.target))
    }

    /// The site that serves a topic.
    pub(super) fn site(&mut self, name: &str) -> &mut Site {
        match &mut self.migration {
            Some(migration) if migration.target.topics.contains_key(name) => &mut migration.target,
            _ => &mut self.first,
        }
    }

    pub(super) fn topic(&mut self, name: &str) -> &mut Topic {
        self.site(name).topics.get_mut(name).unwrap()
    }

    pub(super) fn draw_key(&mut self) -> usize {
        self.below(KEYS)
    }

    /// A value that no other record has, or a tombstone. It has no offset yet.
    pub(super) fn draw_record(&mut self, key: usize) -> Stored {
        let value = if self.chance(4) { None } else { Some(self.next_serial().to_string()) };
        Stored { offset: -1, key: format!("key-{key}"), value }
    }

    /// An offset that a reader of committed records can have reached.
    pub(super) fn draw_offset(&mut self, name: &str, partition: usize) -> i64 {
        let log = &self.topic(name).partitions[partition];
        let offsets = Vec::from_iter([log.start].into_iter().chain(log.stable().iter().map(|record| record.stored.offset + 1)));
        if self.chance(3) { offsets[offsets.len() - 1] } else { self.pick(&offsets) }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    /// True in one of so many cases.
    pub(super) fn chance(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    pub(super) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Adds a detail to the present step of the story.
    pub(super) fn tell(&mut self, detail: &str) {
        *self.story.last_mut().unwrap() += &format!("; {detail}");
    }

    pub(super) fn count(&mut self, event: &str) {
        *self.counts.entry(event.to_owned()).or_default() += 1;
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("==== the operations of seed {} ====\n{}", self.seed, self.story.join("\n"));
        }
    }
}

/// Every fourth seed has clusters of three nodes.
pub(super) fn nodes_of(seed: u64) -> usize {
    if seed % 4 == 3 { 3 } else { 1 }
}

fn policy(is_compacted: bool) -> &'static str {
    // A topic that is only compacted cannot be trimmed.
    if is_compacted { "compact,delete" } else { "delete" }
}
