//! The source is lost at a drawn moment, or both sites take writes for a while. Then the old one rejoins.
//!
//! Afterwards each acknowledged record is on the live site or in `lost/tails/`, and not in both. Each transaction is whole or absent, with
//! its offset. The queue has skipped no job, and both sites have the same records. `CORELINE_SEEDS` runs more seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};

use coreline_testkit::client::Client;
use coreline_testkit::nodes::report;
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::transactor::Transactor;
use futures_lite::future::block_on;
use serde_json::Value;

use super::Site;
use crate::migrate::numbers;

/// A transaction writes one record to each, and commits its own number as its offset in `input`.
const PARTS: [(&str, i32); 3] = [("orders", 0), ("orders", 1), ("tiered", 0)];
const PLAIN: [(&str, i32); 4] = [("orders", 0), ("orders", 2), ("tiered", 0), ("jobs", 0)];
const KEYS: u64 = 4;

/// The applications of one site.
struct Writers {
    is_stopped: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<String>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Each value is `SITE-WRITER-NUMBER-PART`.
    fn start(site: &Site, name: &str, random: &mut Random) -> Writers {
        let mut all = Writers { is_stopped: Arc::default(), acknowledged: Arc::default(), threads: Vec::new() };
        for role in ["plain", "tv1", "tv2", "state"] {
            let (sockets, random, id) = (site.cluster.sockets.clone(), Random::new(random.next()), format!("{name}-{role}"));
            let (is_stopped, acknowledged) = (Arc::clone(&all.is_stopped), Arc::clone(&all.acknowledged));
            let transactor = (role != "plain").then(|| site.transactor(&id, role != "tv1").giving_up_at(&is_stopped));
            let mut writer = Writer { id, random, is_stopped, acknowledged };
            all.threads.push(spawn(move || match transactor {
                None => writer.write(&sockets),
                Some(transactor) => writer.transact(transactor),
            }));
        }
        all
    }

    fn stop(mut self) -> Vec<String> {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
        self.acknowledged.lock().unwrap().clone()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }
}

struct Writer {
    id: String,
    random: Random,
    is_stopped: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<String>>>,
}

impl Writer {
    fn goes_on(&mut self) -> bool {
        sleep(Duration::from_millis(self.random.below(30)));
        !self.is_stopped.load(Ordering::SeqCst)
    }

    fn write(&mut self, sockets: &Sockets) {
        let (mut client, mut producers, mut number) = (Client::new(sockets), BTreeMap::new(), 0);
        while self.goes_on() {
            number += 1;
            let (place, value) = (PLAIN[self.random.below(4) as usize], format!("{}-{number}-0", self.id));
            let Some(mut producer) = producers.remove(&place).or_else(|| block_on(client.producer()).ok()) else { continue };
            // After an error the producer is dropped, so no record is sent twice.
            match block_on(client.produce(place.0, place.1, -1, producer, &[value.clone().into_bytes()])) {
                Ok(_) => {
                    producer.sequence += 1;
                    producers.insert(place, producer);
                    self.acknowledged.lock().unwrap().push(value);
                }
                Err(_) => block_on(client.refresh()),
            }
        }
    }

    /// Ends at its first error, as an application does.
    fn transact(&mut self, mut transactor: Transactor) {
        for number in 1.. {
            let (id, commits) = (self.id.clone(), self.random.below(5) > 0);
            let key = id.ends_with("state").then(|| format!("{id}-{}", self.random.below(KEYS)));
            let places = if key.is_some() { &[("state", 0)][..] } else { &PARTS };
            let values = Vec::from_iter((0..places.len()).map(|part| format!("{id}-{number}-{part}")));
            let mut steps = places.iter().zip(&values);
            let written =
                steps.try_for_each(|((topic, index), value)| transactor.write_record(topic, *index, key.as_deref(), Some(value)).map(drop));
            if !self.goes_on()
                || written.and_then(|()| transactor.write_offset("input", number)).and_then(|()| transactor.end(commits)).is_err()
            {
                return;
            }
            let values = values.into_iter().map(|value| key.as_ref().map_or(value.clone(), |key| format!("{key}={value}")));
            self.acknowledged.lock().unwrap().extend(values.filter(|_| commits));
        }
    }
}

/// What an operator has done beside the writers.
#[derive(Default)]
struct Operator {
    acknowledged: Vec<String>,
    finished_jobs: BTreeSet<String>,
    /// The topics that a site has deleted. What it had of them need not be anywhere.
    deleted: BTreeSet<String>,
    steps: u32,
}

impl Operator {
    /// Draws steps for some time.
    fn work(&mut self, site: &Site, random: &mut Random, ms: u64) {
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(ms) {
            self.steps += 1;
            let (topic, value) = (format!("extra{}", random.below(3)), self.steps);
            let (does, value) = (|line: &str| site.feed(line, "").result(), format!("{topic}-{value}"));
            match random.below(8) {
                0 => _ = does(&format!("topic add-partitions {topic} --to {}", 2 + random.below(2))),
                1 => self.deleted.extend(does(&format!("topic delete {topic}")).ok().map(|_| topic)),
                2 => self.finished_jobs.extend(
                    does("consume jobs --share -g workers -n 1 --timeout 2s").iter().flat_map(|said| said.lines()).map(str::to_owned),
                ),
                3..6 => self.acknowledged.extend(does(&format!("produce {topic} --create -k {value} -v {value}")).ok().map(|_| value)),
                _ => sleep(Duration::from_millis(random.below(200))),
            }
        }
    }
}

/// Topic, partition, offset, key and value of each committed record, in this order.
fn records(site: &Site) -> Vec<(String, u64, u64, String, String)> {
    let topics = Vec::from_iter(site.ok("topic list").lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned));
    let topics = Vec::from_iter(
        topics.into_iter().filter(|name| name.starts_with("extra") || ["orders", "tiered", "jobs", "state"].contains(&&**name)),
    );
    let mut all = Vec::from_iter(site.ok(&format!("consume {} -e -f json", topics.join(" "))).lines().map(record));
    all.sort();
    all
}

fn record(line: &str) -> (String, u64, u64, String, String) {
    let record: Value = serde_json::from_str(line).unwrap();
    let (text, number) = (|name: &str| record[name].as_str().unwrap_or_default().to_owned(), |name: &str| record[name].as_u64().unwrap());
    (text("topic"), number("partition"), number("offset"), text("key"), text("value"))
}

fn number_of(value: &str) -> i64 {
    value.rsplit('-').nth(1).unwrap().parse().unwrap()
}

/// The checks of the live site, right after its promotion and at the end.
fn check_transactions(live: &Site) {
    let mut parts = BTreeMap::<String, BTreeMap<i64, usize>>::new();
    for (.., value) in records(live).iter().filter(|(.., value)| value.contains("-tv") || value.contains("-state")) {
        *parts.entry(value.rsplitn(3, '-').last().unwrap().to_owned()).or_default().entry(number_of(value)).or_default() += 1;
    }
    for id in ["east-tv1", "east-tv2", "east-state"] {
        let of_id = parts.remove(id).unwrap_or_default();
        let torn = of_id.iter().find(|(_, count)| **count != PARTS.len() && !id.ends_with("state"));
        assert_eq!(torn, None, "a transaction of {id} is there in part");
        assert_eq!(live.transactor(id, true).offset("input"), Ok(of_id.keys().copied().max().unwrap_or(-1)), "the offset of {id}");
    }
    let lags: Value = serde_json::from_str(&live.ok("group lag --json")).unwrap();
    assert!(!lags.to_string().contains(r#""lag":-"#), "a group is beyond its log: {lags}");
}

fn check_records(east: &Site, west: &Site, acknowledged: &[String], operator: &Operator) {
    let (live, lost) = (records(west), Vec::from_iter(east.lost().lines().map(record)));
    let last_values = |all: &[(String, u64, u64, String, String)]| {
        BTreeMap::from_iter(all.iter().filter(|(topic, ..)| topic == "state").map(|(.., key, value)| (key.clone(), value.clone())))
    };
    let mut places = BTreeMap::<&str, usize>::new();
    live.iter().chain(&lost).for_each(|(.., value)| *places.entry(value).or_default() += 1);
    let is_deleted = |value: &str| operator.deleted.contains(value.split('-').next().unwrap());
    for value in acknowledged.iter().chain(&operator.acknowledged).filter(|value| !is_deleted(value)) {
        match value.split_once('=') {
            // Compaction may have left only a later value.
            Some((key, value)) => {
                let newest = live.iter().chain(&lost).filter(|(.., other, _)| other == key).map(|(.., value)| number_of(value)).max();
                assert!(newest >= Some(number_of(value)), "{key} has lost its value {value}");
            }
            None => assert_eq!(places.get(value.as_str()), Some(&1), "the copies of {value} on the live site and in lost/tails/"),
        }
    }
    let copy = records(east);
    let plain = |all: &[(String, u64, u64, String, String)]| Vec::from_iter(all.iter().filter(|(topic, ..)| topic != "state").cloned());
    assert_eq!((plain(&copy), last_values(&copy)), (plain(&live), last_values(&live)), "the standby differs from the live site");
}

/// The queue may repeat jobs, and must deliver all that it has not finished.
fn check_queue(live: &Site, operator: &Operator) {
    live.ok("produce jobs -v end-of-0-jobs");
    let mut open = BTreeSet::from_iter(live.ok("consume jobs -e").lines().map(str::to_owned));
    open.retain(|job| !operator.finished_jobs.contains(job));
    let delivered = live.ok("consume jobs --share -g workers -e");
    open.retain(|job| !delivered.lines().any(|line| line == job));
    assert_eq!(open, BTreeSet::new(), "the queue has skipped jobs");
}

fn trial(seed: u64) {
    let random = &mut Random::new(seed);
    let nodes = if seed % 4 == 3 { 3 } else { 1 };
    let (mut east, mut west, mut operator) = (Site::start(nodes), Site::start(nodes), Operator::default());
    east.ok("topic create orders -p 3");
    east.ok("topic create jobs input");
    east.ok("topic create state -c cleanup.policy=compact -c segment.ms=200 -c min.cleanable.dirty.ratio=0");
    east.ok("topic create tiered -c remote.storage.enable=true -c segment.ms=500 -c local.retention.ms=1");
    east.feed("produce input", &numbers(5_000)).ok();
    east.ok("group reset workers --share --topic jobs --to 0 --execute");
    // A narrow way lets the partitions fall behind by different amounts.
    let options = format!("--recovery-point-interval {}ms {}", 50 << random.below(5), ["", "--rate 30K"][random.below(2) as usize]);
    let follow = west.follow(&east, &options);
    west.catch_up();
    let writers = Writers::start(&east, "east", random);
    let ms = 500 + random.below(3_000);
    operator.work(&east, random, ms);
    let is_split = random.below(2) == 0;
    if !is_split {
        east.cluster.kill(&Vec::from_iter(0..nodes));
    }
    let promoted = west.fail_over().fails_with(0, &[]);
    check_transactions(&west);
    if !is_split {
        east.revive();
    }
    let later = Writers::start(&west, "west", random);
    for site in [&west, &east] {
        let ms = random.below(1_000);
        operator.work(site, random, ms);
    }
    // The old site's applications go on until the rejoin locks them out.
    let rejoined = east.rejoin(&west).result();
    let acknowledged = [writers.stop(), later.stop()].concat();
    rejoined.unwrap_or_else(|said| panic!("{said}"));
    ["west-tv1", "west-tv2", "west-state"].into_iter().for_each(|id| drop(west.transactor(id, true)));
    east.catch_up();
    check_records(&east, &west, &acknowledged, &operator);
    east.ok("standby promote --execute");
    check_transactions(&east);
    check_queue(&east, &operator);
    [&mut east, &mut west].into_iter().for_each(|site| site.cluster.wait_until_whole());
    drop(follow);
    let how = if is_split { "both sites took writes" } else { "the source was killed" };
    let cut = promoted.matches("move offsets").count();
    report(&format!(
        "standby seed {seed}: {how}; {} acknowledged, {} in lost/tails/, {cut} logs cut",
        acknowledged.len(),
        east.lost_values().len()
    ));
}

#[test]
#[ignore = "long: the simulation has its twin, but without tiers and queues"]
fn no_record_is_lost_and_no_transaction_torn_whenever_the_source_is_lost() {
    let failed = Vec::from_iter(seeds(1).filter(|seed| std::panic::catch_unwind(|| trial(*seed)).is_err()));
    assert!(
        failed.is_empty(),
        "the seeds {failed:?} fail; repeat one with CORELINE_SEED=N cargo test --test cluster standby::losses -- --ignored"
    );
}
