//! One seed of tiered storage: producers, consumers and searches during faults of nodes and of the store, and the checks at rest.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_dataplane::time;
use coreline_storage::io::sim::Rng;
use coreline_tier::memory::Fate;
use coreline_tier::name::Folder;

use super::clients::{Reader, Transactor, Writer};
use super::{Site, delete_records, delete_topic, insist, is_movable, require};
use crate::cluster::client::Client;
use crate::cluster::nodes::{Loss, Nodes, address};
use crate::cluster::scene::{TOPIC, sleep_ms};
use crate::cluster::shape::pick;
use crate::cluster::shard_moves::{RANDOM_MOVES, move_until};
use crate::cluster::wait_for;
use crate::seeds::{explore, outcome};
use crate::world::{Plan, Ran};

const KEPT_MS: i64 = 3_000;
const KEPT_BYTES: usize = 12_000;
/// A leader overrates its local bytes by at most `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: usize = 4_096;

#[test]
fn a_tier_keeps_every_committed_record() {
    let coverage = [("records from the tier", 1), ("searches", 1), ("trims", 4), ("wiped nodes", 8), ("outages", 4), (RANDOM_MOVES, 4)];
    explore("a_tier_keeps", run, 2, &coverage);
}

#[test]
#[ignore = "long: runs its seeds twice"]
fn one_seed_twice_gives_the_same_tier() {
    let run = |seed| outcome(run, seed, Plan::default()).unwrap();
    (0..3).for_each(|seed| assert_eq!(run(seed), run(seed), "seed {seed}"));
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retention {
    Endless,
    ByTime,
    BySize,
}

/// The faults of a seed.
pub(super) struct Trouble {
    site: Site,
    pub(super) rng: Rng,
    /// The highest offset that DeleteRecords was sent with.
    trimmed_to: i64,
}

fn run(seed: u64, _: Plan) -> Ran {
    let retention = [Retention::Endless, Retention::ByTime, Retention::BySize][(seed % 3) as usize];
    super::run(seed, Nodes::fixed, async move |site| live(site, retention, seed).await)
}

async fn live(site: Site, retention: Retention, seed: u64) {
    let mut rng = Rng::new(seed);
    site.scene.set_config(None, "min.insync.replicas", "2").await;
    site.scene.set_config(None, "internal.segment.bytes", pick(&mut rng, &["1024", "4096"])).await;
    site.scene.set_config(None, "local.retention.ms", pick(&mut rng, &["1", "300", "1500"])).await;
    match retention {
        Retention::Endless => {}
        Retention::ByTime => site.scene.set_config(None, "retention.ms", &KEPT_MS.to_string()).await,
        Retention::BySize => site.scene.set_config(None, "retention.bytes", &KEPT_BYTES.to_string()).await,
    }
    let is_over = Rc::new(Cell::new(false));
    let mut own = || (site.clone(), Rng::new(rng.next_u64()), Rc::clone(&is_over));
    let clients = [
        spawn_on(0, write(own())),
        spawn_on(0, transact(own(), "first")),
        spawn_on(0, transact(own(), "second")),
        spawn_on(0, read(own(), true)),
        spawn_on(0, read(own(), false)),
        spawn_on(0, search(own())),
    ];
    // In every second seed the partition also moves between shards, with its uploads and readers under way.
    let (nodes, has_ended) = (site.nodes().clone(), Rc::clone(&is_over));
    let _moving = is_movable(seed).then(|| spawn_on(0, move_until(nodes, seed, &[50, 400, 1_000], move || has_ended.get())));
    let store = site.store.clone();
    let _landing = spawn_on(0, async move {
        loop {
            sleep_ms(700).await;
            store.land_late_writes();
        }
    });
    let mut trouble = Trouble::new(&site, rng);
    for _ in 0..2 + trouble.rng.below(3) {
        trouble.round().await;
        trouble.check_age(retention);
    }
    is_over.set(true);
    futures_util::future::join_all(clients).await;
    trouble.check_at_rest(retention).await;
    trouble.empty_the_store().await;
}

type Own = (Site, Rng, Rc<Cell<bool>>);

async fn write((site, mut rng, is_over): Own) {
    let mut writer = Writer::new(&site).await;
    while !is_over.get() {
        writer.write(1 + rng.below(4) as i32).await;
        let pause_ms = pick(&mut rng, &[20, 60, 60, 200, 200, 900]);
        sleep_ms(rng.below(pause_ms)).await;
    }
}

pub(super) async fn transact((site, mut rng, is_over): Own, id: &'static str) {
    let mut transactor = Transactor::new(&site, id).await;
    while !is_over.get() {
        let transaction = async {
            for _ in 0..=rng.below(3) {
                transactor.write().await?;
                sleep_ms(rng.below(400)).await;
            }
            transactor.end(rng.percent(60)).await
        };
        if transaction.await.is_err() {
            transactor = Transactor::new(&site, id).await;
        }
        sleep_ms(rng.below(500)).await;
    }
}

/// Goes back again and again, to the beginning or into any batch.
async fn read((site, mut rng, is_over): Own, is_committed_only: bool) {
    let mut reader = Reader::new(&site, 0, is_committed_only);
    while !is_over.get() {
        match reader.fetch(pick(&mut rng, &[1, 700, 1 << 18, 1 << 18])).await {
            Ok(_) if rng.percent(10) => reader.seek(rng.below(2) as i64 * rng.below(reader.position as u64 + 1) as i64),
            Ok(_) => sleep_ms(rng.below(150)).await,
            Err(_) => reader.client.back_off().await,
        }
    }
}

/// Searches for the times of records that were read.
async fn search((site, mut rng, is_over): Own) {
    let mut client = Client::new(site.nodes());
    while !is_over.get() {
        sleep_ms(rng.below(300)).await;
        client.refresh().await;
        let Some(wanted) = site.book.seen(rng.below(site.book.end() as u64 + 1) as i64) else { continue };
        let (since_ms, known) = (wanted.timestamp_ms, site.book.end());
        let starts_before = site.tier().map(|(_, entry)| entry.log_start.get());
        let expected = |start| site.book.first_since(start..known, since_ms);
        let was_seen = starts_before.and_then(expected).is_some();
        let Ok(found) = client.offset_of(TOPIC, 0, since_ms).await else { continue };
        let start = site.entry().log_start.get();
        let is_first = match found {
            -1 => !was_seen || Some(start) != starts_before,
            _ => expected(start).is_none_or(|first| found <= first),
        };
        let is_late_enough = site.book.seen(found).is_none_or(|seen| seen.timestamp_ms >= since_ms);
        assert!(is_first && is_late_enough, "time {since_ms} gives offset {found}, not {:?}; the log start is {start}", expected(start));
        site.nodes().count("searches");
    }
}

impl Trouble {
    pub(super) fn new(site: &Site, rng: Rng) -> Trouble {
        Trouble { site: site.clone(), rng, trimmed_to: 0 }
    }

    /// Up to three faults that overlap, of which only the first may take a disk. Then everything heals.
    async fn round(&mut self) {
        sleep_ms(self.rng.below(1_500)).await;
        for fault in 0..=self.rng.below(3) {
            self.aim().await;
            self.strike(fault == 0).await;
        }
        sleep_ms(self.rng.below(2_000)).await;
        self.heal().await;
    }

    /// Mostly waits until a pack is written or removed, and for a part of the time to its commit.
    pub(super) async fn aim(&mut self) {
        let (site, before) = (&self.site, self.site.packs());
        let change = async {
            while site.packs() == before {
                sleep_ms(10).await;
            }
        };
        if self.rng.percent(70) {
            clock::within(Duration::from_secs(1), change).await;
        }
        sleep_ms(self.rng.below(150)).await;
    }

    async fn strike(&mut self, is_first: bool) {
        let (site, rng) = (&self.site, &mut self.rng);
        let (nodes, any, loss) = (site.nodes(), rng.below(5) as usize, pick(rng, &[Loss::Process, Loss::Power]));
        let controller = site.image().and_then(|image| nodes.with_id(image.controller_id));
        let node = pick(rng, &[site.leader(), site.leader(), site.leader(), controller, None]).unwrap_or(any);
        let fault = rng.below(12);
        tracing::info!(fault, node, ?loss, "FAULT");
        match fault {
            0 | 1 if is_first => {
                nodes.count("wiped nodes");
                nodes.kill(node, Loss::Disk);
            }
            2 if is_first => site.scene.reassign(&[any, (any + 1) % 5, (any + 3) % 5]).await,
            3 => nodes.all().for_each(|node| nodes.kill(node, loss)),
            4 => nodes.all().filter(|other| *other != node).for_each(|other| {
                nodes.network().cut(&address(node), &address(other));
                nodes.network().cut(&address(other), &address(node));
            }),
            5..=7 => self.spoil_store(),
            8 | 9 => {
                let (mut client, before) = (Client::new(nodes), rng.below(site.book.end() as u64 + 1) as i64);
                self.trimmed_to = self.trimmed_to.max(before);
                client.refresh().await;
                if let Ok(start) = delete_records(&mut client, before).await {
                    assert!(start >= before, "the log starts at {start} after a deletion before {before}");
                    nodes.count("trims");
                }
            }
            _ => nodes.kill(node, loss),
        }
        if self.rng.percent(40) {
            self.site.nodes().start_all();
        }
    }

    pub(super) fn spoil_store(&mut self) {
        let (mut rng, percent) = (Rng::new(self.rng.next_u64()), pick(&mut self.rng, &[15, 40, 100]));
        self.site.nodes().count("outages");
        self.site.store.decide_with(move |_| match rng.percent(percent) {
            true => pick(&mut rng, &[Fate::Refused, Fate::Unanswered, Fate::Late]),
            false => Fate::Served,
        });
    }

    async fn heal(&self) {
        tracing::info!("FAULT: all heals");
        self.site.store.decide_with(|_| Fate::Served);
        self.site.nodes().heal();
        self.site.await_whole().await;
        self.site.assert_store_is_whole();
    }

    /// No record is gone that neither DeleteRecords nor its age has taken.
    fn check_age(&self, retention: Retention) {
        let (start, trimmed_to) = (self.site.entry().log_start.get(), self.trimmed_to);
        let too_early = match retention {
            Retention::Endless => Some(trimmed_to).filter(|_| start > trimmed_to),
            Retention::ByTime => self.site.book.first_since(trimmed_to..start, time::now_ms() - KEPT_MS),
            Retention::BySize => None,
        };
        assert_eq!(too_early, None, "the log starts at {start}, and DeleteRecords has reached {trimmed_to}");
    }

    async fn check_at_rest(&self, retention: Retention) {
        let site = &self.site;
        site.await_tiered().await;
        self.check_age(retention);
        site.scene.set_config(None, "retention.ms", "-1").await;
        // A round of retention may be under way.
        sleep_ms(800).await;
        if retention == Retention::BySize {
            let is_small = |entry: &coreline_tier::entry::Entry| {
                entry.packs.is_none_or(|packs| entry.bytes() < u64::from(packs.first.bytes) + KEPT_BYTES as u64)
            };
            wait_for("retention by size", async || require(is_small(&site.entry()), site.entry())).await;
        }
        let (start, bytes) = site.read_all().await;
        assert_eq!(start, site.entry().log_start.get());
        let has_enough = start <= self.trimmed_to || bytes + INDEX_INTERVAL_BYTES >= KEPT_BYTES;
        assert!(retention != Retention::BySize || has_enough, "only {bytes} bytes are left, from offset {start} on");
    }

    /// First with DeleteRecords, which also takes the packs that were never committed, and then with the topic.
    async fn empty_the_store(&mut self) {
        let site = self.site.clone();
        let mut writer = Writer::new(&site).await;
        writer.fill(2).await;
        let (start, end) = (site.entry().log_start.get(), site.await_tiered().await);
        let before = end - self.rng.below((end - start) as u64) as i64;
        insist("DeleteRecords", &mut Client::new(site.nodes()), async |client| delete_records(client, before).await).await;
        let is_expired = |object: &String| Folder::of_object(object).is_some_and(|(_, name)| name.end.get() <= before);
        wait_for("the sweep", async || require(!site.packs().iter().any(is_expired), (before, site.packs()))).await;
        site.assert_store_is_whole();
        let committed = site.packs();
        writer.fill(8).await;
        self.spoil_store();
        self.aim().await;
        delete_topic(site.nodes()).await;
        sleep_ms(self.rng.below(600)).await;
        let controller = site.image().and_then(|image| site.nodes().with_id(image.controller_id));
        controller.into_iter().for_each(|node| site.nodes().kill(node, Loss::Power));
        site.nodes().start_all();
        site.store.decide_with(|_| Fate::Served);
        wait_for("the first pass", async || require(site.packs().is_disjoint(&committed), site.packs())).await;
        // The second one, for late uploads, comes after 60 periods of the lease.
        if self.rng.percent(75) {
            return;
        }
        site.nodes().count("tiers ended");
        let tiers = || site.image().map(|image| image.tiers.clone());
        wait_for("the end of the tier", async || require(tiers().is_some_and(|tiers| tiers.is_idle()), tiers())).await;
        site.store.land_late_writes();
        assert!(site.packs().is_empty(), "the folder of a deleted topic has {:?}", site.packs());
    }
}
