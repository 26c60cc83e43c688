//! The trial in which coordinator, data leader, both, or all nodes are killed in each phase of a transaction.
//!
//! A round kills one node and then all. Before each kill, transactions are brought into each phase and kept there, with ids and partitions
//! chosen so that the victim has each role. Markers follow the Prepare record within a millisecond, so they are held back: the partition is
//! shown a marker of the next coordinator epoch, and then refuses those of the present one. A phase counts only if coordinator and
//! partitions confirm it right before the kill. Other producers run freely through the kill, which meets them between any two steps.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coreline_broker::coordinator::partition::partition_of;
use coreline_storage::io::sim::Rng;
use futures_lite::future::block_on;

use crate::client::{Client, Failed, OFFSETS_TOPIC};
use crate::committed::Reader;
use crate::nodes::{Cluster, PATIENCE, report};
use crate::sockets::{Sockets, sleep};
use crate::times::rounds;
use crate::transactor::Transactor;

const TOPIC: &str = "ledger";
const PARTITIONS: i32 = 6;
const STATE_TOPIC: &str = "__transaction_state";
/// Of each of the two internal topics.
const INTERNAL_PARTITIONS: i32 = 4;
const LONG_MS: i32 = 900_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Ongoing,
    /// The Prepare record is durable, and no marker is written.
    Prepared,
    BetweenMarkers,
    Complete,
}

/// What a transaction loses by the kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    Coordinator,
    DataLeader,
    Both,
    All,
}

const PHASES: [Phase; 4] = [Phase::Ongoing, Phase::Prepared, Phase::BetweenMarkers, Phase::Complete];
const ONE_NODE: [Victim; 3] = [Victim::Coordinator, Victim::DataLeader, Victim::Both];

/// A producer and what it has been told.
struct Actor {
    producer: Transactor,
    rng: Rng,
    /// Grows with each transaction, and is the offset that it commits.
    number: i64,
    /// Partition and value of the records of the open transaction.
    open: Vec<(i32, String)>,
    /// The same of all acknowledged commits.
    committed: Vec<(i32, String)>,
    /// The group's offset after them.
    offset: i64,
}

impl Actor {
    fn start(sockets: &Sockets, id: &str, is_tv2: bool, seed: u64, number: i64) -> Result<Actor, Failed> {
        let mut producer = Transactor::start(sockets, id, is_tv2, LONG_MS)?;
        let offset = producer.offset(TOPIC)?;
        Ok(Actor { producer, rng: Rng::new(seed), number, open: Vec::new(), committed: Vec::new(), offset })
    }

    fn write(&mut self, partition: i32) -> Result<(), Failed> {
        let value = format!("{}/{}/{}", self.producer.id, self.number, self.open.len());
        self.producer.write(TOPIC, partition, &value)?;
        self.open.push((partition, value));
        Ok(())
    }

    fn fill(&mut self, partitions: &[i32]) -> Result<(), Failed> {
        self.number += 1;
        partitions.iter().try_for_each(|partition| self.write(*partition))?;
        self.producer.write_offset(TOPIC, self.number)
    }

    /// Commits three of four transactions.
    fn end(&mut self) -> Result<(), Failed> {
        let commit = self.rng.percent(75);
        self.producer.end(commit)?;
        if commit {
            self.committed.append(&mut self.open);
            self.offset = self.number;
        }
        self.open.clear();
        Ok(())
    }

    /// One transaction on random partitions.
    fn transact(&mut self) -> Result<(), Failed> {
        let partitions: Vec<i32> = (0..=self.rng.below(3)).map(|_| self.rng.below(PARTITIONS as u64) as i32).collect();
        self.fill(&partitions).and_then(|()| self.end())
    }

    /// Waits until the coordinator has nothing open, and compares the group's offset.
    fn settle(&mut self) -> Result<(), Failed> {
        until(&mut self.producer, |producer| Ok(matches!(&*producer.state()?, "Empty" | "CompleteCommit" | "CompleteAbort")))?;
        assert_eq!(self.producer.offset(TOPIC)?, self.offset, "the offset of {}", self.producer.id);
        Ok(())
    }
}

fn until(producer: &mut Transactor, is_reached: impl Fn(&mut Transactor) -> Result<bool, Failed>) -> Result<(), Failed> {
    let deadline = Instant::now() + PATIENCE;
    while !is_reached(producer)? {
        assert!(Instant::now() < deadline, "{} stays {:?}", producer.id.clone(), producer.state());
        sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// A transaction that waits in a phase for the kill.
struct Staged {
    actor: Actor,
    phase: Phase,
    victim: Victim,
    /// The last one is the one that waits between markers.
    partitions: Vec<i32>,
    coordinator_epoch: i32,
}

impl Staged {
    fn held(&self) -> &[i32] {
        match self.phase {
            Phase::Prepared => &self.partitions,
            Phase::BetweenMarkers => &self.partitions[self.partitions.len() - 1..],
            Phase::Ongoing | Phase::Complete => &[],
        }
    }

    fn enter(&mut self) -> Result<(), Failed> {
        let (held, next_epoch, producer) = (self.held().to_vec(), self.coordinator_epoch + 1, &mut self.actor.producer);
        held.iter().try_for_each(|partition| producer.hold_markers(TOPIC, *partition, next_epoch))?;
        if self.phase == Phase::Prepared {
            producer.hold_markers(OFFSETS_TOPIC, partition_of(&producer.id, INTERNAL_PARTITIONS), next_epoch)?;
        }
        self.actor.fill(&self.partitions)?;
        match self.phase {
            Phase::Ongoing => Ok(()),
            Phase::Prepared => self.actor.end(),
            Phase::BetweenMarkers => {
                self.actor.end()?;
                until(&mut self.actor.producer, |producer| Ok(!producer.is_open(TOPIC, self.partitions[0])?))
            }
            Phase::Complete => self.actor.end().and_then(|()| self.actor.settle()),
        }
    }

    /// Whether coordinator and partitions say that it is in its phase.
    fn is_in_phase(&mut self) -> Result<bool, Failed> {
        let (state, open) = match self.phase {
            Phase::Ongoing => ("Ongoing", self.partitions.clone()),
            Phase::Prepared | Phase::BetweenMarkers => ("Prepare", self.held().to_vec()),
            Phase::Complete => ("Complete", Vec::new()),
        };
        for partition in &self.partitions {
            if self.actor.producer.is_open(TOPIC, *partition)? != open.contains(partition) {
                return Ok(false);
            }
        }
        Ok(self.actor.producer.state()?.starts_with(state))
    }

    /// Goes on after the kill: in the same transaction, as a new instance, or with the next transaction.
    fn go_on(&mut self, sockets: &Sockets) -> Result<(), Failed> {
        let actor = &mut self.actor;
        if actor.rng.percent(25) {
            actor.producer = Transactor::start(sockets, &actor.producer.id, actor.rng.percent(50), LONG_MS)?;
            actor.open.clear();
        } else if self.phase == Phase::Ongoing {
            self.partitions[..actor.rng.below(2) as usize].iter().try_for_each(|partition| actor.write(*partition))?;
            actor.end()?;
        }
        // Without a further request the coordinator has to finish by itself.
        if actor.rng.percent(50) {
            actor.transact()?;
        }
        actor.settle()
    }
}

/// Runs `work` on all items side by side; none may fail.
fn side_by_side<T: Send, R: Send>(items: impl IntoIterator<Item = T>, work: impl Fn(T) -> Result<R, Failed> + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap().expect("a request of a producer")).collect()
    })
}

struct Trial {
    cluster: Cluster,
    free: Vec<Actor>,
    /// Transactions whose markers stay held until their coordinator is killed too.
    waiting: Vec<Staged>,
    reader: Reader,
    /// The records of all acknowledged commits, and how many of them are compared already.
    committed: Vec<(i32, String)>,
    compared: usize,
    kills: i64,
    hits: BTreeMap<(Victim, Phase), u64>,
}

impl Trial {
    fn start() -> Trial {
        let mut cluster = Cluster::empty();
        cluster.arguments = vec!["--set".to_owned(), format!("transaction.state.log.num.partitions={INTERNAL_PARTITIONS}")];
        cluster.found(3);
        cluster.coreline(&["topic", "create", TOPIC, "-p", &PARTITIONS.to_string()]);
        let (sockets, seed) = (cluster.sockets.clone(), cluster.seed);
        let free = side_by_side(0..4, |n| Actor::start(&sockets, &format!("free-{n}"), n % 2 == 0, seed + n, 0));
        cluster.wait_until_whole();
        let reader = Reader::new(&sockets, TOPIC, PARTITIONS);
        Trial { cluster, free, waiting: Vec::new(), reader, committed: Vec::new(), compared: 0, kills: 0, hits: BTreeMap::new() }
    }

    /// The leaders of the topic and, with their epochs, those of the coordinators' topic, as soon as `node` has some of each, but not all.
    fn leaders(&mut self, node: usize) -> [Vec<(bool, i32)>; 2] {
        let (address, mut client) = (self.cluster.address(node), Client::new(&self.cluster.sockets));
        self.cluster.wait_for("preferred leaders", |cluster| {
            cluster.try_coreline(node, &["cluster", "elect"], "")?;
            cluster.running().into_iter().for_each(|node| drop(block_on(client.metadata(&cluster.address(node)))));
            let leaders = [(TOPIC, PARTITIONS), (STATE_TOPIC, INTERNAL_PARTITIONS)].map(|(topic, count)| -> Vec<(bool, i32)> {
                (0..count).flat_map(|partition| client.leader(topic, partition)).map(|(leader, epoch)| (leader == address, epoch)).collect()
            });
            let own = leaders.each_ref().map(|leaders| leaders.iter().filter(|(is_own, _)| *is_own).count());
            let is_fit = own[0] == 2 && (1..=2).contains(&own[1]) && leaders.concat().len() as i32 == PARTITIONS + INTERNAL_PARTITIONS;
            if is_fit { Ok(leaders) } else { Err(format!("{leaders:?}")) }
        })
    }

    /// Brings a transaction into each phase for each of these roles of `node`.
    fn stage(&mut self, node: usize, victims: &[Victim]) -> Vec<Staged> {
        let [data, coordinators] = self.leaders(node);
        let led = |is_own: bool| -> Vec<i32> { (0..PARTITIONS).filter(|partition| data[*partition as usize].0 == is_own).collect() };
        let (own, others) = (led(true), led(false));
        let coordinator = |id: &str| coordinators[partition_of(id, INTERNAL_PARTITIONS) as usize];
        // The ids return in each round. Those of the two kills differ, because some of the first still wait at the second.
        let mut ids = (0..).map(|n| format!("staged-{}-{n}", victims.len()));
        let mut plans = Vec::new();
        for (&victim, phase) in victims.iter().flat_map(|victim| PHASES.map(|phase| (victim, phase))) {
            let id = ids.find(|id| victim == Victim::All || coordinator(id).0 == (victim != Victim::DataLeader)).unwrap();
            let last = if victim == Victim::Coordinator { others[3] } else { own[self.cluster.rng.below(2) as usize] };
            let partitions = vec![others[0], others[1 + self.cluster.rng.below(2) as usize], last];
            plans.push((id, phase, victim, partitions, self.cluster.rng.next_u64()));
        }
        let (sockets, number) = (&self.cluster.sockets, self.kills * 10);
        side_by_side(plans, |(id, phase, victim, partitions, seed)| {
            let actor = Actor::start(sockets, &id, seed % 2 == 0, seed, number)?;
            let mut staged = Staged { actor, phase, victim, partitions, coordinator_epoch: coordinator(&id).1 };
            staged.enter().map(|()| staged)
        })
    }

    /// Kills `node`, or all nodes, and starts them again. With two nodes left, the transactions go on before that.
    fn kill(&mut self, node: usize, victims: &[Victim]) {
        self.kills += 1;
        let mut staged = self.stage(node, victims);
        let sockets = &self.cluster.sockets.clone();
        // Its producer dies too, so only the timeout ends it. On a slow machine the timeout may even come before a record.
        let mut abandoned = Transactor::start(sockets, "abandoned", self.kills % 4 < 2, 500).unwrap();
        let confirmed = side_by_side(&mut staged, Staged::is_in_phase);
        for (one, _) in staged.iter().zip(confirmed).filter(|(_, is_confirmed)| *is_confirmed) {
            *self.hits.entry((one.victim, one.phase)).or_default() += 1;
        }
        let (waiting, mut staged): (Vec<_>, Vec<_>) = staged.into_iter().partition(|one| one.victim == Victim::DataLeader && !one.held().is_empty());
        staged.extend(std::mem::replace(&mut self.waiting, waiting));
        let nodes = if victims == [Victim::All] { self.cluster.running() } else { vec![node] };
        let (is_killed, is_over) = (&AtomicBool::new(false), &AtomicBool::new(false));
        let Trial { cluster, free, reader, .. } = self;
        std::thread::scope(|scope| {
            let _over = SetOnDrop([is_killed, is_over]);
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    reader.poll();
                    sleep(Duration::from_millis(20));
                }
            });
            let freely = scope.spawn(|| {
                side_by_side(free.iter_mut(), |actor| {
                    while !is_killed.load(Ordering::Relaxed) {
                        actor.transact()?;
                    }
                    actor.transact().and_then(|()| actor.settle())
                })
            });
            let _ = (0..3).try_for_each(|partition| abandoned.write(TOPIC, partition, "abandoned"));
            sleep(Duration::from_micros(cluster.rng.below(30_000)));
            cluster.kill(&nodes);
            is_killed.store(true, Ordering::Relaxed);
            nodes.iter().filter(|_| nodes.len() > 1).for_each(|node| cluster.spawn(*node));
            side_by_side(&mut staged, |one| one.go_on(sockets));
            freely.join().unwrap();
            nodes.iter().filter(|_| nodes.len() == 1).for_each(|node| cluster.spawn(*node));
            cluster.wait_until_whole();
        });
        until(&mut abandoned, |producer| Ok(matches!(&*producer.state()?, "Empty" | "CompleteAbort"))).unwrap();
        let actors = staged.iter_mut().map(|one| &mut one.actor).chain(&mut self.free);
        self.committed.extend(actors.flat_map(|actor| std::mem::take(&mut actor.committed)));
    }

    /// Nothing is open, and the reader has exactly the records of the acknowledged commits since the last comparison.
    fn compare(&mut self) {
        let (reader, wanted) = (&mut self.reader, self.committed.len() - self.compared);
        // The high watermark of a new leader may lag for a moment.
        let deadline = Instant::now() + PATIENCE / 6;
        self.cluster.wait_for("the end of every partition", |_| match reader.poll() {
            true if reader.records.len() >= wanted || Instant::now() > deadline => Ok(()),
            _ => Err("a transaction is open".to_owned()),
        });
        let mut balance: BTreeMap<(i32, String), i32> = BTreeMap::new();
        reader.records.drain(..).for_each(|record| *balance.entry(record).or_default() += 1);
        self.committed[self.compared..].iter().for_each(|record| *balance.entry(record.clone()).or_default() -= 1);
        balance.retain(|_, count| *count != 0);
        assert!(balance.is_empty(), "after {} kills, records are too many (1) or missing (-1): {balance:?}", self.kills);
        self.compared = self.committed.len();
    }
}

/// Ends the threads of a kill, also if the trial fails.
struct SetOnDrop<'a>([&'a AtomicBool; 2]);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|flag| flag.store(true, Ordering::Relaxed));
    }
}

#[test]
fn transactions_are_all_or_nothing_whoever_is_killed_in_any_phase() {
    let (mut trial, wanted) = (Trial::start(), rounds(3));
    let (mut round, began) = (0, Instant::now());
    while trial.hits.len() < (ONE_NODE.len() + 1) * PHASES.len() || trial.hits.values().any(|hits| *hits < wanted) {
        assert!(round < 2 * wanted + 3, "the phases are not reached: {:?}", trial.hits);
        let node = (trial.cluster.seed + round) as usize % 3;
        trial.kill(node, &ONE_NODE);
        trial.kill(node, &[Victim::All]);
        trial.compare();
        round += 1;
    }
    (trial.reader, trial.compared) = (Reader::new(&trial.cluster.sockets, TOPIC, PARTITIONS), 0);
    trial.compare();
    let (least, records, seconds) = (trial.hits.values().min().unwrap(), trial.committed.len(), began.elapsed().as_secs());
    report(&format!("transactions: {} kills in {seconds} s, at least {least} of each victim in each phase, {records} committed records", trial.kills));
}
