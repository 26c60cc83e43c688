//! `Shape`: the size, settings, clients and kinds of faults of one seed.
//!
//! Most seeds are short and dense: few clients, short timeouts, and some kinds of faults, which then meet each other often. The others have
//! all clients, all faults and the default timeouts.

use std::time::Duration;

use coreline_storage::io::sim::Rng;

use super::faults::{KINDS, Kind};
use super::keys::Cleanup;
use super::racks::Racks;
use super::transactional::Transactions;

/// One of so many seeds is a long one.
const LONG_EVERY: u64 = 200;

#[derive(Clone, Debug)]
pub(super) struct Shape {
    pub(super) is_long: bool,
    pub(super) nodes: usize,
    pub(super) shards_max: u64,
    pub(super) settings: Vec<String>,
    /// All nodes take a snapshot of the metadata after so many changes, so that one that was away gets a snapshot.
    pub(super) snapshot_entries: Option<u64>,
    pub(super) latency: Duration,
    /// The clock of each node is wrong by up to this much, per mille.
    pub(super) drift: u64,
    /// The time of day of one node jumps by minutes or a year.
    pub(super) has_wrong_clock: bool,
    /// Of the durable topic.
    pub(super) partitions: i32,
    pub(super) replicas: i16,
    pub(super) min_isr: &'static str,
    pub(super) racks: Racks,
    /// The class of the weak topic, if there is one.
    pub(super) weak: Option<&'static str>,
    pub(super) keyed: Option<Cleanup>,
    pub(super) transactions: Option<Transactions>,
    pub(super) has_share_group: bool,
    /// Absent replicas are replaced after a second, and each round of faults begins with that.
    pub(super) has_repair: bool,
    /// Commits leave out late followers, and each round of faults begins with one.
    pub(super) has_commit_wait: bool,
    /// The balancer has a short window, and partitions also move between shards at random.
    pub(super) has_balancer: bool,
    /// Some shards are busy, and the faults wait until the balancer may act.
    pub(super) is_uneven: bool,
    /// Longest pause of a producer.
    pub(super) pause: Duration,
    /// The group of each consumer, as an index.
    pub(super) members: Vec<usize>,
    /// Whether a streams group runs too.
    pub(super) has_streams: bool,
    /// Longest pause of the operator, if there is one.
    pub(super) operator: Option<Duration>,
    pub(super) kinds: Vec<Kind>,
    pub(super) rounds: u64,
    /// Longest time between two faults.
    pub(super) calm: Duration,
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

impl Shape {
    pub(super) fn new(rng: &mut Rng) -> Shape {
        let is_long = rng.below(LONG_EVERY) == 0;
        let mut kinds: Vec<Kind> = KINDS.iter().copied().filter(|_| is_long || rng.percent(25)).collect();
        // One kind that is always possible.
        kinds.push(pick(rng, &[Kind::Kill, Kind::PowerCut, Kind::Overtaking, Kind::CutOff, Kind::CutLink]));
        let (replicas, min_isr) = pick(rng, &[(3, "2"), (3, "2"), (3, "2"), (3, "3"), (2, "2")]);
        let keyed = rng.percent(20).then(|| pick(rng, &[Cleanup::Compaction, Cleanup::HastyCompaction, Cleanup::Retention]));
        if keyed == Some(Cleanup::HastyCompaction) {
            kinds.push(Kind::Absence);
        }
        let needs_fourth = kinds.contains(&Kind::Decommission) || kinds.contains(&Kind::LeaderApart) && rng.percent(50);
        let short = Shape {
            is_long,
            nodes: pick(rng, if needs_fourth { &[3, 4, 4, 5] } else { &[3, 3, 3, 3, 4, 5] }),
            shards_max: pick(rng, &[1, 1, 2, 3]),
            settings: settings(rng, is_long, keyed, &kinds),
            snapshot_entries: rng.percent(25).then(|| 2 + rng.below(5)),
            latency: Duration::from_micros(pick(rng, &[100, 1_000, 1_000, 5_000, 5_000, 20_000])),
            drift: pick(rng, &[0, 0, 10, 100]),
            has_wrong_clock: false,
            partitions: pick(rng, &[1, 1, 1, 2]),
            replicas,
            min_isr,
            racks: Racks::default(),
            weak: rng
                .percent(if kinds.contains(&Kind::LostMemory) { 60 } else { 15 })
                .then(|| pick(rng, &["replicated", "replicated", "memory"])),
            keyed,
            transactions: None,
            has_share_group: false,
            has_repair: false,
            has_commit_wait: false,
            has_balancer: false,
            is_uneven: false,
            pause: Duration::from_millis(pick(rng, &[60, 150, 150, 400])),
            has_streams: false,
            members: pick::<&[usize]>(rng, &[&[], &[], &[], &[0], &[1], &[0], &[1], &[0, 1]]).to_vec(),
            operator: rng.percent(40).then(|| Duration::from_millis(pick(rng, &[200, 800]))),
            kinds,
            rounds: pick(rng, &[1, 1, 1, 2]),
            calm: Duration::from_millis(pick(rng, &[600, 1_200])),
        };
        if !is_long {
            return short;
        }
        Shape {
            nodes: pick(rng, &[3, 3, 4, 5]),
            shards_max: 3,
            partitions: 3,
            weak: Some("replicated"),
            pause: Duration::from_millis(200 + rng.below(300)),
            members: vec![0, 1, 0, 1],
            operator: Some(Duration::from_secs(2)),
            rounds: 2 + rng.below(3),
            calm: Duration::from_secs(5),
            ..short
        }
    }

    pub(super) fn with_repair(mut self) -> Shape {
        self.settings.push("balance.repair.after.ms=1000".to_owned());
        Shape { has_repair: true, ..self }
    }

    pub(super) fn with_share_group(mut self) -> Shape {
        self.settings.extend(super::share_load::SETTINGS.map(str::to_owned));
        Shape { has_share_group: true, members: Vec::new(), ..self }
    }

    pub(super) fn with_transactions(mut self, rng: &mut Rng) -> Shape {
        let transactions = Transactions::new(rng);
        self.settings.push(format!("transaction.state.log.num.partitions={}", transactions.state_partitions));
        if transactions.is_compacted {
            self.settings.retain(|setting| !setting.starts_with("log.cleaner.backoff.ms"));
        }
        Shape { transactions: Some(transactions), ..self }
    }
}

fn settings(rng: &mut Rng, is_long: bool, keyed: Option<Cleanup>, kinds: &[Kind]) -> Vec<String> {
    // No follower can stay in sync if a connection takes longer than the lag time.
    let lag_min =
        [(Kind::SlowDialling, 1_500), (Kind::Distance, 600)].iter().find(|(kind, _)| kinds.contains(kind)).map_or(0, |(_, ms)| *ms);
    // A stall that lasts long enough to prove a verdict wrong.
    let lag_min = if kinds.contains(&Kind::LeaderApart) && rng.percent(30) { 3_000 } else { lag_min };
    let mut settings = vec![
        "cluster.join=n1,n2,n3".to_owned(),
        "group.initial.rebalance.delay.ms=0".to_owned(),
        "group.streams.initial.rebalance.delay.ms=0".to_owned(),
        "group.streams.num.standby.replicas=1".to_owned(),
        format!("log.dir.free.min.bytes={}", pick(rng, &[0, 32_768])),
        format!("journal.sync.mode={}", pick(rng, &["fua", "flush"])),
        format!("journal.memory.bytes={}", pick(rng, &[0, 131_072])),
        format!("journal.max.bytes={}", pick(rng, &[196_608, 262_144])),
        // With a short lag time the leader shrinks the ISR before the controller fences a node.
        format!("replica.lag.time.max.ms={}", pick(rng, if is_long { &[1_500, 10_000] } else { &[300, 600, 2_000] }).max(lag_min)),
        // The longest probation is twenty times as long, and has to end before the cluster must be at rest.
        format!("replica.slow.return.ms={}", if is_long { 1_000 } else { 200 }),
    ];
    if !is_long {
        settings.push(format!("broker.session.timeout.ms={}", pick(rng, &[700, 1_200])));
        settings.extend(["broker.heartbeat.interval.ms=200", "offsets.topic.num.partitions=1"].map(str::to_owned));
    }
    if keyed == Some(Cleanup::Retention) {
        settings.push("log.retention.check.interval.ms=500".to_owned());
    }
    // If the offsets topic is compacted too, its followers get logs with gaps.
    let compacts = is_long || matches!(keyed, Some(Cleanup::Compaction | Cleanup::HastyCompaction));
    settings.push(if compacts { "log.roll.ms=1000" } else { "log.cleaner.backoff.ms=15000" }.to_owned());
    // Every batch is loose then, and those that fill a block are placed.
    let mut bulk = Rng::new(rng.clone().next_u64());
    if bulk.percent(30) {
        settings.extend(["journal.bypass.bytes=1".to_owned(), format!("journal.bypass.memory.bytes={}", pick(&mut bulk, &[0, 65_536]))]);
    }
    settings
}
