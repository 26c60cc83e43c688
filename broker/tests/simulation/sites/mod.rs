//! Two sites with different defaults, the real commands of a standby between them, and an operator on a bad day.
//!
//! The operator swaps addresses, and kills and repeats commands. Either site, its disks or the way to it can be lost. `checks.rs` has what
//! must hold after every step, and `scenes.rs` plays single situations.

mod checks;
mod commands;
mod host;
mod scenes;
mod site;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coreline_client::configs::Resource;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_dataplane::time;
use coreline_metadata::planted::bugs::{ALL, PLANTED};
use coreline_storage::io::sim::Rng;
use coreline_testkit::client::Failed;
use coreline_testkit::seeds::effort;
use coreline_wire::ErrorCode;

use crate::seeds::{explore, outcome, seeds};
use crate::world::{Plan, Ran};
use commands::{Command, Pace, Said};
use host::{Host, Process};
use site::Site;
use writers::{Book, INPUT, PAIRS, PLAIN};

thread_local! {
    /// The fault that the commands of this thread's simulation have.
    static FAULT: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// No run gives out more numbers.
const NUMBERS_MAX: usize = 2_000;

/// Both sites, and what the operator knows.
struct Sites {
    host: Host,
    /// The one that was promoted last, and the other one.
    live: Site,
    other: Site,
    follow: Option<Process<Said>>,
    /// The addresses that the service was given.
    service: (Site, Site),
    pace: Pace,
    rng: Rng,
    book: Book,
    /// The values whose only copy was on a disk that is lost, or in a topic that the operator has deleted.
    excused: BTreeSet<String>,
    /// The values that a takeover has cut, and whose first site has lost them since. Only `--uncommitted` hands them back.
    orphaned: BTreeSet<String>,
    deleted: BTreeSet<String>,
    /// The users that the live site denies, each since when.
    denied: Vec<(String, i64)>,
    /// When the live site began to be that. What it acknowledged earlier may be in `lost/tails/`.
    live_since_ms: i64,
    topics: u32,
    counts: BTreeMap<&'static str, u64>,
}

async fn sleep_ms(ms: u64) {
    clock::sleep(Duration::from_millis(ms)).await;
}

async fn create(site: &Site, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
    let created = site.client().create_topic(topic, partitions, site.size() as i16, configs).await;
    assert!(matches!(created, Ok(()) | Err(Failed::Refused(ErrorCode::TopicAlreadyExists))), "topic {topic} on {}: {created:?}", site.name);
}

impl Sites {
    /// East has the topics, and keeps records for longer. Nobody follows yet.
    async fn new(seed: u64, nodes: [usize; 2]) -> Sites {
        let east = Site::new(("east", 1), nodes[0], &["log.retention.hours=720"], seed);
        let (east, west) = futures_util::future::join(east, Site::new(("west", 11), nodes[1], &[], !seed)).await;
        for (topic, partitions) in [(PLAIN, 2), (PAIRS, 2), (INPUT, 1)] {
            create(&east, topic, partitions, &[]).await;
        }
        // A group's offset must lie within its log.
        let mut client = east.client();
        client.refresh().await;
        let producer = client.producer().await.unwrap();
        client.produce(INPUT, 0, -1, producer, &vec![Vec::new(); NUMBERS_MAX]).await.unwrap();
        let host = Host { sites: vec![east.clone(), west.clone()], is_near: false, planted: FAULT.get() };
        let (service, (pace, book, excused, orphaned, deleted, denied, counts)) = ((east.clone(), west.clone()), Default::default());
        Sites {
            host,
            live: east,
            other: west,
            follow: None,
            service,
            pace,
            rng: Rng::new(seed),
            book,
            excused,
            orphaned,
            deleted,
            denied,
            live_since_ms: 0,
            topics: 0,
            counts,
        }
    }

    fn count(&mut self, what: &'static str) {
        tracing::info!("FAULT: {what}");
        *self.counts.entry(what).or_default() += 1;
    }

    /// As its service does, also after the command has ended with an error.
    fn keep_following(&mut self) {
        if self.follow.as_ref().is_none_or(|follow| follow.result().is_some()) {
            self.follow = Some(self.host.begin(Command::Follow, (&self.service.0, &self.service.1), self.pace));
        }
    }

    async fn catch_up(&mut self) {
        self.keep_following();
        self.host.catch_up(&self.other).await;
    }

    async fn pass(&mut self, most_ms: u64) {
        sleep_ms(self.rng.below(most_ms)).await;
    }

    /// The other site is the live one from now on.
    fn exchange(&mut self) {
        std::mem::swap(&mut self.live, &mut self.other);
        self.live_since_ms = time::now_ms();
        let image = self.live.image();
        self.denied.retain(|(user, _)| image.security.acls.iter().any(|acl| *acl == commands::denial(user)));
    }

    /// Runs a command for the other site, perhaps after a run that was killed. `is_done` tells whether that one got to its end.
    async fn insist(&mut self, command: Command, is_done: impl AsyncFn(&Sites) -> bool) -> String {
        if self.rng.percent(40) {
            let killed = self.host.begin(command, (&self.live, &self.other), Pace::default());
            let scale = (self.live.round_trip.get() + self.other.round_trip.get()).as_millis() as u64;
            self.pass(if command == Command::TakeOver { 100 } else { 1_000 } + 150 * scale).await;
            self.count(if killed.result().is_some() { "commands run twice" } else { "commands killed" });
        }
        let mut errors = Vec::new();
        for _ in 0..3 {
            match self.host.command(command, (&self.live, &self.other)).await {
                Ok(said) => return said,
                Err(_) if is_done(self).await => return String::new(),
                Err(why) => errors.push(why),
            }
            sleep_ms(2_000).await;
        }
        panic!("{command:?} fails: {errors:?}")
    }

    /// A new topic with records, a deletion, a denial or another default.
    async fn work(&mut self) {
        let topic = format!("extra{}", self.topics);
        match self.rng.below(5) {
            0 | 1 => self.add_topic().await,
            2 if self.live.image().topic_id(&topic).is_some() => {
                self.host.delete(&self.live, &topic).await.unwrap();
                self.excused
                    .extend(self.book.records.borrow().iter().filter(|record| record.topic == topic).map(|record| record.value.clone()));
                self.deleted.insert(topic);
                self.count("deletions");
            }
            _ => {
                let user = format!("guest{}", self.rng.next_u64());
                self.host.deny(&self.live, &user).await.unwrap();
                self.denied.push((user, time::now_ms()));
            }
        }
        self.pass(2_500).await;
    }

    async fn add_topic(&mut self) {
        self.topics += 1;
        let topic = format!("extra{}", self.topics);
        create(&self.live, &topic, 2, &[]).await;
        let mut pauses = [Duration::from_millis(20); 3].into_iter();
        let _ = self.book.write(&self.live, &topic, || pauses.next()).await;
    }

    async fn switch(&mut self) {
        self.catch_up().await;
        let is_turned =
            async |sites: &Sites| sites.host.status(&sites.live).await.is_some_and(|status| status.state == checks::Role::Standby);
        self.insist(Command::Switch, async |sites| !sites.other.is_locked() && is_turned(sites).await).await;
        let since_ms = self.live_since_ms;
        self.exchange();
        self.count("switches");
        self.check_kept(self.other.name, since_ms..i64::MAX, "a switch").await;
        self.check_transactions().await;
    }

    /// Commands with swapped addresses, or for the wrong site. None may do anything.
    async fn blunder(&mut self) {
        let command = [Command::Follow, Command::Rejoin, Command::Rejoin, Command::Switch, Command::TakeOver, Command::Cancel]
            [self.rng.below(6) as usize];
        let mut process = self.host.begin(command, (&self.other, &self.live), Pace::default());
        let ended = clock::within(Duration::from_secs(if command == Command::Follow { 2 } else { 60 }), process.end()).await;
        self.count("blunders");
        assert!(!self.live.is_locked(), "{command:?} with swapped addresses has locked the newer site, and has ended with {ended:?}");
    }

    /// Changes on a standby, which must all be refused.
    async fn meddle(&mut self) {
        self.catch_up().await;
        let (host, standby) = (&self.host, &self.other);
        let changed = match self.rng.below(3) {
            0 => host.delete(standby, PLAIN).await,
            1 => host.deny(standby, "meddler").await,
            _ => host.set(standby, Resource::Topic(PLAIN.to_owned()), "segment.ms", "5000").await,
        };
        assert!(changed.is_err(), "the standby has taken a change");
        self.count("changes refused");
    }

    /// Excuses what only this site has, and takes its disks.
    async fn lose_disks(&mut self, site: &Site, instead: Option<Vec<coreline_storage::io::SimDisk>>) {
        site.cut_power();
        let elsewhere = self.found_on(if site.name == self.live.name { &self.other } else { &self.live }).await;
        self.excused
            .extend(self.book.records.borrow().iter().map(|record| record.value.clone()).filter(|value| !elsewhere.contains(value)));
        self.orphaned
            .extend(self.book.records.borrow().iter().filter(|record| record.site == site.name).map(|record| record.value.clone()));
        site.lose_disks(instead);
    }

    async fn lose_standby(&mut self) {
        let standby = self.other.clone();
        if self.rng.percent(40) {
            self.lose_disks(&standby, None).await;
            self.count("standbys emptied");
        } else {
            standby.cut_power();
        }
        self.pass(2_000).await;
        standby.start().await;
    }

    /// The live site starts on an older copy of its disk, and the operator decides for either site.
    async fn roll_back(&mut self) {
        self.catch_up().await;
        let (live, snapshot) = (self.live.clone(), self.live.snapshot());
        self.add_topic().await;
        self.catch_up().await;
        self.lose_disks(&live, Some(snapshot)).await;
        live.start().await;
        sleep_ms(3_000).await;
        self.count("sites rolled back");
        self.check_records().await;
        let status = self.host.status(&self.other).await.unwrap();
        assert!(status.held_up_by.is_some(), "the status passes although the source has lost a topic: {status:?}");
        if self.rng.percent(50) {
            self.insist(Command::TakeOver, async |sites| !sites.other.is_locked()).await;
            self.exchange();
        }
        self.rejoin().await;
        // The live site may lack what it has acknowledged so far.
        self.live_since_ms = time::now_ms();
    }

    /// The live site loses its power, its disks or the way to the other one, and then returns.
    async fn lose_live_site(&mut self) {
        self.catch_up().await;
        // The copy falls behind.
        match self.rng.below(4) {
            0 => self.follow = None,
            1 => self.other.round_trip.set(self.other.round_trip.get() + Duration::from_millis(150)),
            _ => {}
        }
        self.work().await;
        let (old, kind) = (self.live.clone(), self.rng.below(5));
        let (asked_ms, status) = (time::now_ms(), self.host.status(&self.other).await.unwrap());
        old.is_cut_off.set(true);
        match kind {
            0 => self.lose_disks(&old, None).await,
            1 | 2 => old.cut_power(),
            _ => self.count("both sites live"),
        }
        self.other.round_trip.set(self.other.round_trip.get().min(Duration::from_millis(40)));
        self.insist(Command::TakeOver, async |sites| !sites.other.is_locked()).await;
        let since_ms = self.live_since_ms;
        self.exchange();
        self.count("takeovers");
        if let Some(age_ms) = status.age_ms.filter(|_| status.held_up_by.is_none()) {
            self.check_kept(old.name, since_ms..asked_ms - age_ms, "a takeover after a status that passed").await;
        }
        self.check_transactions().await;
        self.pass(1_500).await;
        old.start().await;
        old.is_cut_off.set(false);
        if self.rng.percent(50) {
            self.blunder().await;
        }
        if kind == 0 {
            return self.catch_up().await;
        }
        if self.rng.percent(50) {
            self.keep_following();
            self.check_parted().await;
        }
        self.check_records().await;
        self.rejoin().await;
    }

    async fn rejoin(&mut self) {
        self.insist(Command::Rejoin, async |_| false).await;
        self.count("rejoins");
    }

    async fn step(&mut self) {
        match self.rng.below(12) {
            0..=2 => self.lose_live_site().await,
            3 | 4 => self.switch().await,
            5 => self.blunder().await,
            6 => self.meddle().await,
            7 => self.lose_standby().await,
            8 if self.live.size() == 1 => self.roll_back().await,
            9 => {
                self.follow = None;
                self.work().await;
            }
            _ => self.work().await,
        }
        self.keep_following();
        assert!(!self.live.is_locked(), "the newer site is locked");
        self.check_records().await;
        self.check_rules().await;
    }

    fn end(mut self) -> BTreeMap<&'static str, u64> {
        for site in [&self.live, &self.other] {
            *self.counts.entry("starts").or_default() += site.starts.get();
            *self.counts.entry("answers").or_default() += site.answers.get();
            site.cut_power();
        }
        self.counts
    }
}

async fn live(seed: u64) -> BTreeMap<&'static str, u64> {
    let mut sites = Sites::new(seed, if seed % 16 == 15 { [3, 3] } else { [1, 1] }).await;
    let far = if sites.rng.percent(50) { &sites.live } else { &sites.other };
    far.round_trip.set(Duration::from_millis([1, 5, 20][sites.rng.below(3) as usize]));
    sites.pace.point_every = Duration::from_millis(500 << sites.rng.below(3));
    let has_transactions = sites.rng.percent(70);
    let writers = [&sites.live, &sites.other]
        .map(|site| spawn_on(0, sites.book.clone().run(site.clone(), has_transactions, seed ^ site.name.len() as u64)));
    if sites.rng.percent(20) {
        sites.blunder().await;
    }
    sites.catch_up().await;
    for _ in 0..2 + sites.rng.below(2) {
        sites.step().await;
    }
    drop(writers);
    sites.check_at_rest().await;
    sites.end()
}

fn simulate<T: 'static>(seed: u64, life: impl Future<Output = T> + 'static) -> (Simulation, T) {
    let simulation = Simulation::new(seed);
    let result = simulation.run(spawn_on(0, life)).expect("all tasks wait, but no timer is left");
    (simulation, result)
}

fn run(seed: u64, _: Plan) -> Ran {
    let (simulation, counts) = simulate(seed, live(seed));
    Ran { trace: simulation.trace(), time: simulation.since_begin(), counts }
}

#[test]
fn a_standby_can_be_trusted() {
    let coverage =
        [("takeovers", 5), ("switches", 8), ("commands killed", 12), ("blunders", 8), ("sites rolled back", 30), ("standbys emptied", 60)];
    explore("a_standby_can_be_trusted", run, 15, &coverage);
}

#[test]
fn one_seed_twice_gives_the_same_two_sites() {
    let run = |seed| outcome(run, seed, Plan::default()).unwrap();
    (0..effort(2)).for_each(|seed| assert_eq!(run(seed), run(seed), "seed {seed}"));
}

/// One for each of the first five rules, in their order, and a torn transaction.
#[test]
#[ignore = "long: searches up to 200 seeds for each bug"]
fn every_planted_bug_of_a_standby_is_found() {
    let faults =
        ["RejoinTrustsAddresses", "AbsenceIsDeletion", "RulesCopiedOnce", "StandbyGateOpen", "PointCountsEarly", "PromotionCutsNothing"];
    for fault in faults.into_iter().filter(|_| cfg!(debug_assertions)) {
        let run = |seed, is_planted: bool| {
            FAULT.set(is_planted.then_some(fault));
            PLANTED.set(ALL.iter().copied().find(|bug| is_planted && format!("{bug:?}") == fault));
            outcome(run, seed, Plan::default())
        };
        // A seed that also fails without the bug proves nothing.
        let found = seeds(200).find_map(|seed| run(seed, true).err().filter(|_| run(seed, false).is_ok()));
        eprintln!("{fault}: {:.200}", found.unwrap_or_else(|| panic!("{fault} is not found")));
    }
}
