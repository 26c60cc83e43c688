//! The trial in which coordinator, data leader, both, or all nodes are killed in each phase of a transaction.
//!
//! A round kills one node and then all. Before each kill, transactions are brought into each phase and kept there, with ids and partitions
//! chosen so that the victim has each role. Markers follow the Prepare record within a millisecond, so they are held back: the topic `held`
//! has a fourth replica on a node that is gone, and takes no marker while its `min.insync.replicas` is 4, which is until after the kill. A
//! phase counts only if coordinator and partitions confirm it right before the kill. Other producers run freely through the kill, which
//! meets them between any two steps.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coreline_coordinator::partition::partition_of;
use coreline_testkit::PATIENCE;
use coreline_testkit::client::{Client, Failed, checked, text};
use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::transactor::Transactor;
use futures_lite::future::block_on;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};

use crate::CORELINE;
use crate::actor::{Actor, PARTITIONS, TOPIC, side_by_side, until};
use crate::committed::{Partition, Reader};
use crate::times::rounds;

const HELD: &str = "held";
const STATE_TOPIC: &str = "__transaction_state";
const STATE_PARTITIONS: i32 = 4;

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

/// A transaction that waits in a phase for the kill.
struct Staged {
    actor: Actor,
    phase: Phase,
    victim: Victim,
    partitions: Vec<Partition>,
}

impl Staged {
    /// Whether coordinator and partitions say that it is in its phase.
    fn is_in_phase(&mut self) -> Result<bool, Failed> {
        let producer = &mut self.actor.producer;
        for &(topic, index) in &self.partitions {
            if self.phase == Phase::BetweenMarkers && topic != HELD {
                until(producer, |producer| Ok(!producer.is_open(topic, index)?))?;
            }
            if producer.is_open(topic, index)? != (self.phase == Phase::Ongoing || topic == HELD) {
                return Ok(false);
            }
        }
        Ok(producer.state()?.starts_with(match self.phase {
            Phase::Ongoing => "Ongoing",
            Phase::Prepared | Phase::BetweenMarkers => "Prepare",
            Phase::Complete => "Complete",
        }))
    }

    /// Goes on after the kill: in the same transaction, as a new instance, or with the next transaction.
    fn go_on(&mut self, sockets: &Sockets) -> Result<(), Failed> {
        let actor = &mut self.actor;
        if actor.rng.percent(25) {
            actor.restart(sockets)?;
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

fn reader(sockets: &Sockets) -> Reader {
    Reader::new(sockets, (0..PARTITIONS).flat_map(|index| [(TOPIC, index), (HELD, index)]))
}

/// Creates a topic whose partition `n` prefers the leader `n % 3` of the first three ids.
fn create(cluster: &mut Cluster, name: &str, ids: &[i32]) {
    let assignment = |index: i32| {
        let mut replicas: Vec<_> = ids.iter().map(|id| (*id).into()).collect();
        replicas[..3].rotate_left(index as usize % 3);
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(replicas)
    };
    let topic = CreatableTopic::default().with_name(text(name).into()).with_num_partitions(-1).with_replication_factor(-1);
    let topics = vec![topic.with_assignments((0..PARTITIONS).map(assignment).collect())];
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(30_000);
    let created = block_on(Client::new(&cluster.sockets).call(&cluster.address(0), 5, &request, PATIENCE));
    created.and_then(|response| checked(response.topics[0].error_code)).unwrap();
}

/// Makes the topic `held` refuse writes, or take them again.
fn hold(cluster: &mut Cluster, is_held: bool) {
    let arguments = ["config", "set", "topic", HELD, if is_held { "min.insync.replicas=4" } else { "min.insync.replicas=2" }];
    cluster.wait_for(arguments[4], |cluster| cluster.try_coreline(cluster.running()[0], &arguments, ""));
}

struct Trial {
    cluster: Cluster,
    free: Vec<Actor>,
    reader: Reader,
    /// The records of all acknowledged commits, and how many of them are compared already.
    committed: Vec<(Partition, String)>,
    compared: usize,
    kills: i64,
    hits: BTreeMap<(Victim, Phase), u64>,
}

impl Trial {
    fn start() -> Trial {
        let mut cluster = Cluster::with_real_timeouts(CORELINE);
        cluster.arguments = vec!["--set".to_owned(), format!("transaction.state.log.num.partitions={STATE_PARTITIONS}")];
        cluster.found(3);
        let mut ids: Vec<i32> = (0..3).map(|node| cluster.id(node)).collect();
        create(&mut cluster, TOPIC, &ids);
        // These create the two internal topics, which so have no replica on the fourth node.
        let (sockets, seed) = (cluster.sockets.clone(), cluster.seed);
        let free = side_by_side(0..4, |n| Actor::start(&sockets, &format!("free-{n}"), n % 2 == 0, seed + n, 0));
        let fourth = cluster.add();
        cluster.set_join(fourth, &[0, 1, 2]);
        cluster.spawn(fourth);
        cluster.wait_until_whole();
        ids.push(cluster.id(fourth));
        create(&mut cluster, HELD, &ids);
        cluster.kill(&[fourth]);
        sockets.addresses.lock().unwrap().pop();
        Trial { cluster, free, reader: reader(&sockets), committed: Vec::new(), compared: 0, kills: 0, hits: BTreeMap::new() }
    }

    /// Waits until three replicas of every partition are in sync and the preferred ones lead. Returns the partitions of the coordinators
    /// that `node` leads.
    fn wait_until_even(&mut self, node: usize) -> Vec<i32> {
        let (id, mut client) = (self.cluster.id(node), Client::new(&self.cluster.sockets));
        self.cluster.wait_for("preferred leaders", |cluster| {
            let mut coordinated = Vec::new();
            for address in cluster.running().into_iter().map(|node| cluster.address(node)) {
                let topics = block_on(client.metadata(&address)).map_err(|failed| format!("{address}: {failed:?}"))?.topics;
                let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
                if let Some(odd) = partitions.find(|p| p.isr_nodes.len() != 3 || p.leader_id != p.replica_nodes[0]) {
                    if odd.isr_nodes.len() == 3 {
                        cluster.try_coreline(node, &["cluster", "elect"], "")?;
                    }
                    return Err(format!("{address} says {odd:?}"));
                }
                let state = topics.iter().filter(|topic| topic.name == Some(text(STATE_TOPIC).into())).flat_map(|topic| &topic.partitions);
                coordinated = state.filter(|p| *p.leader_id == id).map(|p| p.partition_index).collect();
            }
            Ok(coordinated)
        })
    }

    /// Brings a transaction into each phase for each of these roles of `node`.
    fn stage(&mut self, node: usize, victims: &[Victim]) -> Vec<Staged> {
        let coordinated = self.wait_until_even(node);
        let (own, others): (Vec<i32>, Vec<i32>) = (0..PARTITIONS).partition(|index| *index as usize % 3 == node);
        let (mut ids, mut plans, rng) = ((0..1000).map(|n| format!("staged-{n}")), Vec::new(), &mut self.cluster.rng);
        for (&victim, phase) in victims.iter().flat_map(|victim| PHASES.map(|phase| (victim, phase))) {
            let is_own = |id: &str| coordinated.contains(&partition_of(id, STATE_PARTITIONS));
            let id = ids.find(|id| victim == Victim::All || is_own(id) == (victim != Victim::DataLeader)).expect("each node coordinates");
            let last = if victim == Victim::Coordinator { others[3] } else { own[rng.below(2) as usize] };
            let topics = match phase {
                Phase::Prepared => [HELD; 3],
                Phase::BetweenMarkers => [TOPIC, TOPIC, HELD],
                Phase::Ongoing | Phase::Complete => [TOPIC; 3],
            };
            let partitions = topics.into_iter().zip([others[0], others[1 + rng.below(2) as usize], last]).collect();
            plans.push((id, phase, victim, partitions, rng.next_u64()));
        }
        let (sockets, number) = (&self.cluster.sockets, self.kills * 10);
        let mut staged = side_by_side(plans, |(id, phase, victim, partitions, seed): (String, _, _, Vec<_>, _)| {
            let mut actor = Actor::start(sockets, &id, seed % 2 == 0, seed, number)?;
            // The marker of an offset cannot be held back.
            actor.fill(&partitions, phase != Phase::Prepared)?;
            Ok(Staged { actor, phase, victim, partitions })
        });
        hold(&mut self.cluster, true);
        side_by_side(&mut staged, |one| match one.phase {
            Phase::Ongoing => Ok(()),
            Phase::Prepared | Phase::BetweenMarkers => one.actor.end(),
            Phase::Complete => one.actor.end().and_then(|()| one.actor.settle()),
        });
        staged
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
            let going_on = scope.spawn(|| side_by_side(&mut staged, |one| one.go_on(sockets)));
            hold(cluster, false);
            going_on.join().unwrap();
            freely.join().unwrap();
            nodes.iter().filter(|_| nodes.len() == 1).for_each(|node| cluster.spawn(*node));
        });
        until(&mut abandoned, |producer| Ok(matches!(&*producer.state()?, "Empty" | "CompleteAbort"))).unwrap();
        let actors = staged.iter_mut().map(|one| &mut one.actor).chain(&mut self.free);
        self.committed.extend(actors.flat_map(|actor| std::mem::take(&mut actor.committed)));
    }

    /// Nothing is open, and the reader has exactly the records of the acknowledged commits since the last comparison.
    fn compare(&mut self) {
        let (reader, wanted) = (&mut self.reader, self.committed.len() - self.compared);
        // The high watermark of a new leader may lag. Records that never come are named below, before the wait itself gives up.
        let deadline = Instant::now() + PATIENCE / 2;
        self.cluster.wait_for("the end of every partition", |_| match reader.poll() {
            true if reader.records.len() >= wanted || Instant::now() > deadline => Ok(()),
            _ => Err("a transaction is open".to_owned()),
        });
        let mut balance: BTreeMap<(Partition, String), i32> = BTreeMap::new();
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
#[ignore = "long: the simulation has its twin, `transactions_are_whole`, and stock clients copy exactly once on three nodes"]
fn transactions_are_all_or_nothing_whoever_is_killed_in_any_phase() {
    let (mut trial, wanted) = (Trial::start(), rounds(3));
    let (mut round, began) = (0, Instant::now());
    while trial.hits.len() < (ONE_NODE.len() + 1) * PHASES.len() || trial.hits.values().any(|hits| *hits < wanted) {
        assert!(round < 2 * wanted + 3, "the phases are not reached: {:?}", trial.hits);
        let node = (trial.cluster.seed + round) as usize % 3;
        trial.kill(node, &ONE_NODE);
        trial.compare();
        trial.kill(node, &[Victim::All]);
        trial.compare();
        round += 1;
    }
    (trial.reader, trial.compared) = (reader(&trial.cluster.sockets), 0);
    trial.compare();
    let (least, records, seconds) = (trial.hits.values().min().unwrap(), trial.committed.len(), began.elapsed().as_secs());
    report(&format!(
        "transactions: {} kills in {seconds} s, at least {least} of each victim in each phase, {records} committed records",
        trial.kills
    ));
}
