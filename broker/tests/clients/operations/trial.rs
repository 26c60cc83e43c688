//! `Trial`: the operations of one seed, the wait for all applications after each, and the reading of all topics at the end.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_testkit::client::Client;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::random::Random;
use coreline_testkit::waiting::wait_for;
use futures_lite::future::block_on;
use serde_json::Value;

use super::ledger::{Ledger, Stored, Topic};
use super::programs::{ALL, CONSUMERS, Commands, PRODUCERS, Programs, READERS, names};
use crate::CORELINE;

const TOPIC: &str = "orders";
const NODES: usize = 3;
const SETTINGS: [&str; 9] = [
    // The trial says when the name passes to a new topic.
    "auto.create.topics.enable=false",
    "log.segment.delete.delay.ms=3600000",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=2",
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.consumer.heartbeat.interval.ms=500",
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.heartbeat.interval.ms=500",
    "group.share.record.lock.duration.ms=15000",
];
/// Changes that keep all records.
const CHANGES: [&str; 7] = [
    "topic alter orders --set compression.type=zstd",
    "topic alter orders --set message.timestamp.type=LogAppendTime",
    "topic alter orders --set segment.ms=1000",
    "topic alter orders --set durability.class=replicated",
    "topic alter orders --set retention.ms=3600000",
    "config set broker all message.max.bytes=500000",
    "config set group java-queue share.delivery.count.limit=10",
];

pub(super) type Operation = (&'static str, fn(&mut Trial));

pub(super) const OPERATIONS: [Operation; 10] = [
    ("replace", Trial::replace),
    ("grow", Trial::grow),
    ("move", Trial::move_partition),
    ("restart", Trial::restart),
    ("change settings", Trial::change_settings),
    ("undelete", Trial::undelete),
    ("shrink", Trial::shrink),
    ("drain", Trial::drain),
    ("make anew", Trial::make_anew),
    ("kill", Trial::kill),
];

pub(super) struct Trial {
    /// Dropped first, so that they do not log the end of the nodes.
    programs: Programs,
    cluster: Cluster,
    random: Random,
    /// Consumers without an offset begin at the end. They would rightly skip the first records of a new topic, so there is none.
    begins_at_end: bool,
    /// Each node has a replica, and a commit waits only for the quicker follower.
    skips_followers: bool,
    /// The ids of the deleted topics.
    deleted: Vec<String>,
    events: Vec<&'static str>,
    began: Instant,
}

impl Trial {
    pub(super) fn start(commands: &Commands, seed: u64) -> Trial {
        let mut cluster = Cluster::empty(CORELINE);
        cluster.seed = seed;
        cluster.arguments.extend(SETTINGS.iter().flat_map(|setting| ["--set", setting]).map(String::from));
        let skips_followers = seed % 3 == 1;
        if skips_followers {
            cluster.arguments.extend(["--set", "replica.commit.wait.ms=0"].map(String::from));
        }
        cluster.found(NODES);
        let (bootstrap, begins_at_end) = (Vec::from_iter((0..NODES).map(|node| cluster.address(node))).join(","), seed % 5 == 4);
        let programs = Programs::launch(commands, &[&bootstrap, TOPIC, if begins_at_end { "latest" } else { "earliest" }]);
        let (random, began) = (Random::new(seed), Instant::now());
        let mut trial = Trial { programs, cluster, random, begins_at_end, skips_followers, deleted: Vec::new(), events: Vec::new(), began };
        let partitions = 2 + trial.below(2);
        trial.create(partitions);
        for queue in names(&["queue"]) {
            let settings = [("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")];
            block_on(Client::new(&trial.cluster.sockets).configure_group(&queue, &settings)).unwrap();
        }
        for group in names(&CONSUMERS).iter().filter(|_| begins_at_end) {
            trial.must(&format!("group reset {group} --topic {TOPIC} --to earliest --execute"));
        }
        trial.start_all();
        trial.await_progress();
        trial
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    pub(super) fn step(&mut self, drawn: Operation) {
        let (name, operation): Operation = match drawn.0 {
            "replace" | "make anew" if self.begins_at_end => ("grow", Trial::grow),
            _ => drawn,
        };
        self.count(name);
        operation(self);
        self.await_progress();
    }

    fn count(&mut self, event: &'static str) {
        self.tell(event);
        self.events.push(event);
    }

    /// A failed test shows these lines.
    fn tell(&self, text: &str) {
        eprintln!("{:5.1} s: {text}", self.began.elapsed().as_secs_f32());
    }

    fn ask(&self, line: &str) -> Result<String, String> {
        self.cluster.try_coreline(self.cluster.running()[0], &Vec::from_iter(line.split(' ')), "")
    }

    /// An operator's command, which goes through any node. It returns when all nodes know the outcome.
    fn run(&mut self, line: &str) -> Result<String, String> {
        let node = self.below(NODES);
        let outcome = self.cluster.try_coreline(node, &Vec::from_iter(line.split(' ')), "");
        self.tell(&format!("  {line}{}", outcome.as_ref().err().map_or(String::new(), |refusal| format!(": {refusal}"))));
        self.cluster.wait_for("the same topics on all nodes", |cluster| {
            let view = |node| {
                let metadata =
                    block_on(Client::new(&cluster.sockets).metadata(&cluster.address(node))).map_err(|why| format!("{why:?}"))?;
                Ok(BTreeMap::from_iter(metadata.topics.into_iter().map(|topic| (topic.name, (topic.topic_id, topic.partitions.len())))))
            };
            let views = (0..NODES).map(view).collect::<Result<Vec<_>, String>>()?;
            if views.iter().all(|view| *view == views[0]) { Ok(()) } else { Err(format!("{views:?}")) }
        });
        outcome
    }

    fn must(&mut self, line: &str) {
        self.run(line).unwrap_or_else(|refusal| panic!("{line}: {refusal}"));
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&wait_for(line, || self.ask(&format!("{line} --json")))).unwrap()
    }

    /// The id of the topic that has the name, and its number of partitions.
    fn topic(&self) -> (String, usize) {
        let topic = &self.json(&format!("topic describe {TOPIC}"))[0];
        (topic["id"].as_str().unwrap().to_owned(), topic["partitions"].as_array().unwrap().len())
    }

    /// Waits until no application is left for which `is_done` is false.
    fn await_all(&mut self, what: &str, names: &[String], is_done: impl Fn(&Ledger, &str) -> bool) {
        let programs = &mut self.programs;
        self.cluster.wait_for(what, |_| {
            programs.revive();
            let ledger = programs.ledger();
            let late = Vec::from_iter(names.iter().filter(|name| !is_done(&ledger, name)));
            if late.is_empty() { Ok(()) } else { Err(format!("not of {late:?}; faults so far: {:?}", ledger.faults)) }
        });
    }

    /// Each producer writes from now on, and each reader gets some of that.
    fn await_progress(&mut self) {
        let mut since = 0;
        // The first answer may be to a record from before.
        for _ in 0..2 {
            since = self.programs.ledger().acknowledged.len();
            let has_written = |ledger: &Ledger, name: &str| ledger.acknowledged[since..].iter().any(|value| value.starts_with(name));
            self.await_all("an acknowledgement", &names(&PRODUCERS), has_written);
        }
        let has_read = |ledger: &Ledger, name: &str| ledger.acknowledged[since..].iter().any(|value| ledger.has_got(name, value));
        self.await_all("a new record", &names(&READERS), has_read);
    }

    fn stop(&mut self, names: &[String]) {
        self.tell(&format!("  stop {names:?}"));
        let programs = &mut self.programs;
        programs.revive();
        names.iter().for_each(|name| programs.order("stop", name));
        let left = || Vec::from_iter(names.iter().filter(|name| programs.ledger().running.contains(*name)));
        self.cluster.wait_for("the stop of applications", |_| if left().is_empty() { Ok(()) } else { Err(format!("{:?}", left())) });
        programs.ledger().ended.retain(|name| !names.contains(name));
    }

    fn start_all(&mut self) {
        self.programs.revive();
        let idle = |ledger: &Ledger, name: &String| !ledger.running.contains(name) && !ledger.ended.contains(name);
        for name in Vec::from_iter(names(&ALL).into_iter().filter(|name| idle(&self.programs.ledger(), name))) {
            self.programs.start(&name);
        }
    }

    /// Two replicas leave a node to move to. One of them is enough, so that a node can be drained.
    fn create(&mut self, partitions: usize) {
        let (replicas, min_isr) = if self.skips_followers { (3, 2) } else { (2, 1) };
        self.must(&format!("topic create {TOPIC} --partitions {partitions} --replicas {replicas} -c min.insync.replicas={min_isr}"));
    }

    fn await_unassigned(&mut self) {
        self.await_all("the loss of all partitions", &names(&CONSUMERS), |ledger, name| ledger.assigned.get(name) == Some(&0));
    }

    fn undelete(&mut self) {
        let (id, _) = self.topic();
        self.must(&format!("topic delete {TOPIC}"));
        match self.below(3) {
            0 => {}
            1 => self.await_unassigned(),
            _ => self.restart(),
        }
        self.beside_clients(&format!("topic undelete {TOPIC} --id={id}"));
    }

    fn make_anew(&mut self) {
        let (id, partitions) = self.topic();
        self.must(&format!("topic delete {TOPIC}"));
        self.deleted.push(id);
        // A consumer that has missed the deletion takes its position into the new topic, and no request of it shows that.
        self.await_unassigned();
        self.create(partitions);
    }

    fn replace(&mut self) {
        if self.deleted.is_empty() {
            self.make_anew();
            self.await_progress();
        }
        let (replaced, index) = (self.topic().0, self.below(self.deleted.len()));
        let id = std::mem::replace(&mut self.deleted[index], replaced);
        self.beside_clients(&format!("topic undelete {TOPIC} --id={id} --replace --execute"));
    }

    /// Runs a command. If that refuses, it has to name applications, which are stopped until it has run.
    fn beside_clients(&mut self, line: &str) {
        wait_for(line, || {
            let Err(refusal) = self.run(line) else { return Ok(()) };
            let named = Vec::from_iter(names(&ALL).into_iter().filter(|name| refusal.contains(name)));
            assert!(!named.is_empty(), "{line} is refused, and names no client: {refusal}");
            self.count("refused");
            self.stop(&named);
            Err(refusal)
        });
        self.start_all();
    }

    fn grow(&mut self) {
        let added = 1 + self.below(2);
        self.must(&format!("topic add-partitions {TOPIC} --num {added}"));
    }

    /// Its help says to stop all clients first.
    fn shrink(&mut self) {
        if self.topic().1 == 1 {
            self.grow();
            self.await_progress();
        }
        let partitions = self.topic().1;
        let divisors = Vec::from_iter((1..partitions).filter(|to| partitions.is_multiple_of(*to)));
        let line = format!("topic shrink {TOPIC} --to {} --execute", divisors[self.below(divisors.len())]);
        assert!(self.run(&line).is_err(), "a topic is shrunk beside its consumers");
        self.await_progress();
        self.stop(&names(&ALL));
        // The markers of the last transaction follow its commit.
        wait_for(&line, || self.run(&line));
        self.programs.ledger().shrinks += 1;
        self.start_all();
    }

    fn move_partition(&mut self) {
        let (partitions, first, step) = (self.topic().1, self.below(NODES), 1 + self.below(NODES - 1));
        let (partition, ids) = (self.below(partitions), [first, (first + step) % NODES].map(|node| self.cluster.id(node)));
        let third = if self.skips_followers { format!(",{}", self.cluster.id((first + 2 * step) % NODES)) } else { String::new() };
        self.must(&format!("cluster move {TOPIC}:{partition} --to {},{}{third} --wait", ids[0], ids[1]));
    }

    fn drain(&mut self) {
        let node = self.below(NODES);
        let id = self.cluster.id(node);
        self.must(&format!("cluster drain {id}"));
        self.await_progress();
        self.must(&format!("cluster resume {id}"));
    }

    fn change_settings(&mut self) {
        let change = CHANGES[self.below(CHANGES.len())];
        self.must(change);
        // Whatever its exit code, it must not delete records without --execute.
        let _ = self.run(&format!("topic alter {TOPIC} --set retention.ms=1"));
        if self.json(&format!("config get topic {TOPIC} retention.ms"))[0]["value"] == "1" {
            self.programs.ledger().faults.push("retention.ms=1 applies, and the command has not said what it deletes".to_owned());
            self.must(&format!("topic alter {TOPIC} --unset retention.ms"));
        }
    }

    fn restart(&mut self) {
        self.cycle(|cluster, node| _ = cluster.stop(node));
    }

    /// If librdkafka aborts a batch that was stored and never answered, it uses its sequences again and ends at the refusal. No broker
    /// can tell the next batch from a late copy, so across a kill that application waits for its answers before it aborts.
    fn kill(&mut self) {
        self.programs.order("careful", "librdkafka-transactional");
        self.await_progress();
        self.cycle(|cluster, node| cluster.kill(&[node]));
        self.await_progress();
        self.programs.order("careful", "librdkafka-transactional");
    }

    fn cycle(&mut self, end: fn(&mut Cluster, usize)) {
        let node = self.below(NODES);
        self.tell(&format!("  node {node} goes down"));
        end(&mut self.cluster, node);
        self.cluster.spawn(node);
        self.cluster.wait_until_whole();
    }

    /// Markers follow their commit, and those of a deleted topic follow its return. So this waits for each acknowledged record.
    fn records(&self, topic: &str) -> Vec<Stored> {
        let mut awaited = self.read(topic, "read_uncommitted");
        awaited.retain(|record| self.programs.ledger().acknowledged.contains(&record.value));
        wait_for("the markers of all acknowledged records", || {
            let records = self.read(topic, "read_committed");
            awaited.retain(|awaited| !records.contains(awaited));
            if awaited.is_empty() { Ok(records) } else { Err(format!("{topic}: {awaited:?}")) }
        })
    }

    fn read(&self, topic: &str, isolation: &str) -> Vec<Stored> {
        let line = format!(r"consume {topic} -e -X isolation.level={isolation} -f %p,%o,%v\n");
        let record = |line: &str| {
            let fields = Vec::from_iter(line.split(','));
            Stored { partition: fields[0].parse().unwrap(), offset: fields[1].parse().unwrap(), value: fields[2].to_owned() }
        };
        wait_for(&line, || self.ask(&line)).lines().map(record).collect()
    }

    /// The topic that has the name, when the producers have stopped and every reader has come to its end.
    fn read_live(&mut self) -> Topic {
        wait_for("the end of all transactions", || {
            let (listed, open) = (self.ask("transaction list")?, ["Ongoing", "Prepare"]);
            if open.iter().any(|state| listed.contains(state)) { Err(listed) } else { Ok(()) }
        });
        let records = self.records(TOPIC);
        let last = BTreeMap::from_iter(records.iter().map(|record| (record.partition, record)));
        self.await_all("the last records", &names(&CONSUMERS), |ledger, name| last.values().all(|it| ledger.has_got(name, &it.value)));
        // A queue has no order.
        self.await_all("all records", &names(&["queue"]), |ledger, name| records.iter().all(|it| ledger.has_got(name, &it.value)));
        let of_reader = |name: String| last.keys().map(move |partition| ((name.clone(), *partition), i64::MAX));
        Topic { passed: names(&READERS).into_iter().flat_map(of_reader).collect(), records }
    }

    /// A deleted topic, which comes back under a name of its own with the offsets of its groups.
    fn read_deleted(&mut self, id: &str) -> Topic {
        let name = format!("kept-{}", self.random.next());
        self.must(&format!("topic undelete {TOPIC} --id={id} --as {name}"));
        let mut passed = BTreeMap::new();
        for group in names(&CONSUMERS) {
            for row in self.json(&format!("offsets get --group {group}")).as_array().unwrap().iter().filter(|row| row["topic"] == *name) {
                passed.insert((group.clone(), row["partition"].as_i64().unwrap() as i32), row["offset"].as_i64().unwrap_or(0));
            }
        }
        Topic { records: self.records(&name), passed }
    }

    /// Judges the seed, and returns what has happened in it.
    pub(super) fn finish(mut self) -> Vec<&'static str> {
        self.stop(&names(&PRODUCERS));
        let mut topics = vec![self.read_live()];
        for id in std::mem::take(&mut self.deleted) {
            topics.push(self.read_deleted(&id));
        }
        let faults = self.programs.ledger().judge(&topics);
        self.tell(&format!("{} records in {} topics", topics.iter().map(|topic| topic.records.len()).sum::<usize>(), topics.len()));
        assert!(faults.is_empty(), "seed {}:\n{}", self.cluster.seed, faults.join("\n"));
        self.events
    }
}
