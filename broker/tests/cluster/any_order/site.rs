//! `Site`: a cluster of real processes with two disks on each node, the operator's commands on it, and its model.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::client::{Client, Failed};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::{PATIENCE, broker};
use futures_lite::future::block_on;
use serde_json::Value;
use tempfile::TempDir;

use super::model::{CheckResult, Topic};
use super::rights::{Rule, Rules};
use super::tiers;
use super::transactions::Transaction;
use crate::CORELINE;
use crate::catch_up::catch_up;

pub(super) const QUOTA: &str = "producer_byte_rate";
pub(super) const GROUP_SETTING: &str = "share.record.lock.duration.ms";

/// How long clients may see something else than the model. Markers, and the removal of a deleted topic's offsets, come after the response.
/// A measured trial holds the cluster to 20 s, which also shortens the search for planted faults.
pub(super) fn settling() -> Duration {
    if coreline_testkit::speed::is_judged() { Duration::from_secs(20) } else { PATIENCE }
}

const SETTINGS: [&str; 7] = [
    "journal.file.bytes=1048576",
    "journal.max.bytes=8388608",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "log.cleaner.backoff.ms=50",
    "auto.create.topics.enable=false",
];

const PLACED: [&str; 1] = ["journal.bypass.bytes=1"];
const BEHIND: [&str; 4] =
    ["journal.bypass.bytes=1", "journal.bypass.memory.bytes=4194304", "journal.memory.bytes=4194304", "log.durability.class=replicated"];

/// The test's batches are small and would all go through the journal. Two seeds in seven send them by the routes of bulk loads.
fn route_of(seed: u64) -> &'static [&'static str] {
    match seed % 7 {
        5 => &PLACED,
        6 => &BEHIND,
        _ => &[],
    }
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) client: Client<Sockets>,
    pub(super) nodes: usize,
    /// The topics that it serves.
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) rules: Rules,
    pub(super) transaction: Option<Transaction>,
    pub(super) is_disk_away: bool,
    /// Where its backups go.
    pub(super) place: PathBuf,
    /// The shared memory of nodes that write behind. It goes with the site, so that a killed node leaves nothing.
    memory: Option<TempDir>,
}

impl Site {
    /// Starts a new cluster that enforces ACLs, with the test as its administrator.
    pub(super) fn start(seed: u64, nodes: usize, place: PathBuf, planted: Option<&str>) -> Site {
        let mut cluster = Cluster::empty(CORELINE);
        cluster.seed = seed;
        cluster.environment.extend(planted.map(|fault| ("CORELINE_PLANTED_FAULT".to_owned(), fault.to_owned())));
        // A disk that leaves is reported as an error.
        cluster.expect_errors(&["not mounted"]);
        if tiers::has_store(seed) {
            // On a busy machine a node's metadata can lag behind the store's marker, which it reports.
            cluster.expect_errors(&["tiered storage: "]);
        }
        let all = Vec::from_iter((0..nodes).map(|_| cluster.add()));
        if nodes > 1 {
            all.iter().for_each(|node| cluster.set_join(*node, &all));
        }
        let client = Client::new(&cluster.sockets);
        let memory = (route_of(seed) == BEHIND).then(|| tempfile::tempdir_in("/dev/shm").unwrap());
        let (topics, rules) = Default::default();
        let mut site = Site { cluster, client, nodes, topics, rules, transaction: None, is_disk_away: false, place, memory };
        all.iter().for_each(|node| site.spawn(*node));
        site.cluster.wait_until_whole();
        for line in ["acl mode report", "acl add ANONYMOUS --admin", "acl mode on"] {
            site.ok(line);
            site.catch_up();
        }
        site
    }

    /// The two data directories of a node.
    pub(super) fn disks(&self, node: usize) -> [PathBuf; 2] {
        let first = self.cluster.data_dir(node);
        let second = first.with_extension("second");
        [first, second]
    }

    /// Starts a node's process and does not wait for it.
    pub(super) fn spawn(&mut self, node: usize) {
        let [first, second] = self.disks(node);
        // Beside the data there is no tmpfs as a rule, so the node does without shared memory.
        let memory = self.memory.as_ref().map_or_else(|| first.with_extension("memory"), |memory| memory.path().to_owned());
        fs::create_dir_all(&memory).unwrap();
        let settings = SETTINGS.iter().chain(route_of(self.cluster.seed));
        self.cluster.arguments = Vec::from_iter(settings.map(|setting| format!("--set={setting}")));
        self.cluster.arguments.push(format!("--set=journal.memory.dir={}", memory.display()));
        self.cluster.arguments.push(format!("--data-dir={}", second.display()));
        self.cluster.arguments.push("--console-listen=off".to_owned());
        if tiers::has_store(self.cluster.seed) {
            self.cluster.arguments.extend(tiers::arguments(&first.with_file_name("store")));
        }
        self.cluster.spawn(node);
    }

    pub(super) fn addresses(&self) -> String {
        Vec::from_iter((0..self.nodes).map(|node| self.cluster.address(node))).join(",")
    }

    /// Runs a command of `coreline`, whose words have no spaces.
    pub(super) fn run(&self, line: &str) -> Ran {
        let words = Vec::from_iter(line.split_whitespace());
        let mut command = cli::command(&broker::chosen(CORELINE), self.addresses(), &words);
        cli::feed(command.envs(self.cluster.environment.clone()), &[])
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    /// Repeats a request as Kafka's clients do.
    #[track_caller]
    pub(super) fn retry<T>(&mut self, what: &str, mut request: impl AsyncFnMut(&mut Client<Sockets>) -> Result<T, Failed>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match block_on(request(&mut self.client)) {
                Ok(found) => return found,
                Err(failed) => assert!(failed.is_retriable() && Instant::now() < deadline, "{what}: {failed:?}"),
            }
            block_on(self.client.back_off());
        }
    }

    /// Waits until all nodes have the changes so far, because the next command may read from any of them.
    pub(super) fn catch_up(&self) {
        if self.nodes > 1 {
            catch_up(&self.cluster);
        }
    }

    /// Forgets all leaders. A topic that comes back under its id has its old leader epochs again, with other leaders.
    pub(super) fn reconnect(&mut self) {
        self.client = Client::new(&self.cluster.sockets);
    }

    /// Fails unless `check` passes within [`settling`].
    #[track_caller]
    pub(super) fn settle(&mut self, mut check: impl FnMut(&mut Site) -> CheckResult) {
        let deadline = Instant::now() + settling();
        while let Err(broken) = check(self) {
            assert!(Instant::now() < deadline, "{broken}");
            sleep(Duration::from_millis(50));
        }
    }

    /// Waits until every node lists the topic with this many partitions, each with a leader; 0 is a topic that is gone.
    pub(super) fn wait_for_partitions(&mut self, name: &str, count: usize) {
        for node in self.cluster.running() {
            self.cluster.wait_for("the nodes to agree on a topic", |cluster| {
                let asked = block_on(Client::new(&cluster.sockets).metadata(&cluster.address(node)));
                let metadata = asked.map_err(|failed| format!("{failed:?}"))?;
                let topic = metadata.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|own| own.as_str() == name));
                let led = topic.map_or(0, |topic| topic.partitions.iter().filter(|partition| *partition.leader_id >= 0).count());
                if led == count && topic.is_some() == (count > 0) { Ok(()) } else { Err(format!("{topic:?}")) }
            });
        }
        // A topic is listed before a restore or a cutover has opened it, and before a shrink has ended.
        self.catch_up();
        self.reconnect();
    }

    /// Compares the records and offsets of one topic with its model.
    pub(super) fn check_topic(&mut self, name: &str) {
        let topic = self.topics[name].clone();
        self.settle(|site| {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let read = site.read(name, index);
                partition.check(&read.records, topic.was_compacted).map_err(|broken| format!("{name}-{index}: {broken}"))?;
                if read.start != partition.start {
                    return Err(format!("{name}-{index} starts at {} instead of {}", read.start, partition.start));
                }
            }
            let offsets = site.committed(name, topic.partitions.len());
            if topic.places(offsets.clone()) != topic.places(topic.offsets.clone()) {
                return Err(format!("{name}: the groups' offsets are {offsets:?} instead of {:?}", topic.offsets));
            }
            Ok(())
        });
    }

    pub(super) fn check_topics(&mut self) {
        for name in Vec::from_iter(self.topics.keys().cloned()) {
            self.check_topic(&name);
        }
    }

    pub(super) fn check_rules(&mut self) {
        self.settle(|site| match site.listed_rules() {
            listed if listed == site.rules => Ok(()),
            listed => Err(format!("rights have changed: the rules are {listed:?} instead of {:?}", site.rules)),
        });
    }

    /// The rules that the cluster lists, without those of the administrator.
    pub(super) fn listed_rules(&self) -> Rules {
        let rows = |line: &str| self.json(line).as_array().unwrap().clone();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let mut rules = Rules::new();
        for acl in rows("acl list").iter().filter(|acl| acl["principal"] != "User:ANONYMOUS") {
            rules.insert(Rule::Acl { user: text(&acl["principal"]).replace("User:", ""), topic: text(&acl["name"]) }, String::new());
        }
        for quota in rows("quota list") {
            rules.insert(Rule::Quota { client: text(&quota["client_id"]) }, quota["value"].as_f64().unwrap().to_string());
        }
        for setting in rows("config list group") {
            rules.insert(Rule::GroupSetting { group: text(&setting["of"]) }, text(&setting["value"]));
        }
        rules
    }
}
