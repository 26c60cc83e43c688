//! A seeded model of a cluster for the tests of the balancer: it makes up noisy reports, carries out steps, and checks each of them.

use std::collections::BTreeMap;
use std::time::Duration;

use coreline_testkit::random::Random;
use coreline_wire::ids::BrokerId;
use coreline_wire::{TopicId, TopicPartition};

use super::planner::{COPIES_PER_NODE_MAX, LEAD_CHANGES_PER_NODE_MAX, SHARD_CHANGES_PER_NODE_MAX};
use super::*;

pub(super) const WINDOW: Duration = Duration::from_secs(300);
pub(super) const DISK_BYTES: u64 = 1_000 * GB;
pub(super) const GB: u64 = 1_000_000_000;
/// The model's time moves in steps of a sixth of a sample.
const TURN: Duration = Duration::from_secs(5);
/// A follower costs this share of what its leader does.
const FOLLOWER_SHARE: f64 = 0.3;

/// The model's random choices.
pub(super) struct Dice(Random);

impl Dice {
    pub(super) fn new(seed: u64) -> Dice {
        Dice(Random::new(seed))
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0.below(end as u64) as usize
    }

    /// A factor around 1.
    pub(super) fn around(&mut self, spread: f64) -> f64 {
        1.0 + spread * (self.below(2_001) as f64 / 1_000.0 - 1.0)
    }
}

/// A mistake of other balancers, made by hiding something from this one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trap {
    /// The metadata show running reassignments as if they had not begun.
    RunningMovesHidden,
    /// A slow node counts as ready.
    SlowNodeHidden,
    /// The pins of topics are lost.
    PinsHidden,
    /// The disks report what they held at the start.
    StaleDisks,
}

pub(super) struct Machine {
    pub(super) shards: usize,
    /// What each disk holds beside the replicas.
    pub(super) other_bytes: Vec<u64>,
    pub(super) cordoned_disk: Option<usize>,
    /// The share of each shard's time that goes into something else.
    pub(super) other_busy: f64,
    pub(super) standing: Standing,
    busy_us: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Log {
    pub(super) disk: usize,
    moving_to: Option<usize>,
    work: u64,
}

pub(super) struct Part {
    pub(super) id: TopicPartition,
    epoch: i32,
    pub(super) leader: BrokerId,
    /// The target, and then the replica that is being removed.
    pub(super) replicas: Vec<BrokerId>,
    pub(super) isr: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    pub(super) logs: BTreeMap<BrokerId, Log>,
    /// The share of a shard that its leader takes.
    pub(super) busy: f64,
    pub(super) size_bytes: u64,
    pub(super) is_pinned: bool,
    /// The step that runs, the bytes that it has copied, and the replicas before it.
    running: Option<(Step, u64, Vec<BrokerId>)>,
    moved_at: Option<Duration>,
}

pub(super) struct Model {
    pub(super) dice: Dice,
    pub(super) members: Vec<Member>,
    pub(super) machines: Vec<Machine>,
    pub(super) parts: Vec<Part>,
    pub(super) settings: Settings,
    pub(super) balancer: Balancer,
    pub(super) trap: Option<Trap>,
    /// Each measurement is wrong by up to this share.
    pub(super) noise: f64,
    pub(super) copied_bytes_per_turn: u64,
    /// Changes each report on its way.
    pub(super) garble: fn(usize, LoadReport) -> Result<LoadReport, String>,
    pub(super) now: Duration,
    pub(super) started: Vec<Step>,
    pub(super) cancelled: Vec<Step>,
    /// The rounds for which the nodes have listed their replicas.
    pub(super) listings: usize,
    /// False before all nodes are upgraded.
    pub(super) moves_shards: bool,
    moved_shards: BTreeMap<(usize, TopicPartition), usize>,
    first_disks: BTreeMap<usize, Vec<DiskLoad>>,
    topics: u32,
    version: u64,
}

pub(super) fn id(node: usize) -> BrokerId {
    BrokerId::new(node as i32)
}

fn index(id: BrokerId) -> usize {
    id.get() as usize
}

fn copies_records(step: &Step) -> bool {
    matches!(step.kind, Kind::Disk | Kind::Replica)
}

impl Model {
    pub(super) fn new(seed: u64, nodes: usize, shards: usize, disks: usize) -> Model {
        let mut model = Model {
            dice: Dice::new(seed),
            members: Vec::new(),
            machines: Vec::new(),
            parts: Vec::new(),
            settings: Settings { mode: Mode::All, window: WINDOW, leaders_return: true },
            balancer: Balancer::default(),
            trap: None,
            noise: 0.1,
            copied_bytes_per_turn: 5 * GB,
            garble: |_, report| Ok(report),
            now: Duration::ZERO,
            started: Vec::new(),
            cancelled: Vec::new(),
            listings: 0,
            moves_shards: true,
            moved_shards: BTreeMap::new(),
            first_disks: BTreeMap::new(),
            topics: 0,
            version: 0,
        };
        (0..nodes).for_each(|_| model.add_node(shards, disks));
        model
    }

    pub(super) fn add_node(&mut self, shards: usize, disks: usize) {
        let standing = Standing::Ready;
        self.members.push(Member { id: id(self.members.len()), epoch: 1, rack: None, standing });
        let (other_bytes, busy_us) = (vec![0; disks], vec![0; shards]);
        self.machines.push(Machine { shards, other_bytes, cordoned_disk: None, other_busy: 0.0, standing, busy_us });
        self.version += 1;
    }

    pub(super) fn set_standing(&mut self, node: usize, standing: Standing) {
        self.machines[node].standing = standing;
        let is_hidden = standing == Standing::Slow && self.trap == Some(Trap::SlowNodeHidden);
        self.members[node].standing = if is_hidden { Standing::Ready } else { standing };
        self.version += 1;
    }

    /// Adds an idle topic whose partitions go round over `nodes`. Returns its partitions.
    pub(super) fn add_topic(&mut self, partitions: usize, factor: usize, nodes: &[usize], size_bytes: u64) -> &mut [Part] {
        self.topics += 1;
        let (topic, first) = (TopicId(u128::from(self.topics).to_be_bytes()), self.parts.len());
        for (partition, turn) in (0..partitions as i32).zip(first..) {
            let replicas: Vec<BrokerId> = (0..factor).map(|place| id(nodes[(turn + place) % nodes.len()])).collect();
            let log = |node: &BrokerId| Log { disk: turn / nodes.len() % self.machines[index(*node)].other_bytes.len(), ..Log::default() };
            self.parts.push(Part {
                id: TopicPartition { topic, partition },
                epoch: 0,
                leader: replicas[0],
                isr: replicas.clone(),
                adding: Vec::new(),
                logs: replicas.iter().map(|node| (*node, log(node))).collect(),
                replicas,
                busy: 0.0,
                size_bytes,
                is_pinned: false,
                running: None,
                moved_at: None,
            });
        }
        self.version += 1;
        &mut self.parts[first..]
    }

    /// The true load of the shards of each node.
    pub(super) fn busy(&self) -> Vec<Vec<f64>> {
        let mut all: Vec<Vec<f64>> = self.machines.iter().map(|machine| vec![machine.other_busy; machine.shards]).collect();
        for part in &self.parts {
            part.logs.keys().for_each(|node| all[index(*node)][self.shard_of(index(*node), part.id)] += part.busy_on(*node));
        }
        all
    }

    /// The true bytes on the disks of each node.
    pub(super) fn used_bytes(&self) -> Vec<Vec<u64>> {
        let mut all: Vec<Vec<u64>> = self.machines.iter().map(|machine| machine.other_bytes.clone()).collect();
        for part in &self.parts {
            for (node, log) in &part.logs {
                all[index(*node)][log.disk] += part.bytes_on(*node);
                log.moving_to.into_iter().for_each(|disk| all[index(*node)][disk] += part.running.as_ref().map_or(0, |running| running.1));
            }
        }
        all
    }

    /// The number of partitions that have each node among their first `places` replicas.
    pub(super) fn counts(&self, places: usize) -> Vec<usize> {
        let mut all = vec![0; self.members.len()];
        self.parts.iter().flat_map(|part| part.replicas.iter().take(places)).for_each(|node| all[index(*node)] += 1);
        all
    }

    /// Lets so many windows pass.
    pub(super) fn run(&mut self, windows: f64) {
        let end = self.now + WINDOW.mul_f64(windows);
        while self.now < end {
            self.pass(TURN);
            self.round();
        }
    }

    /// Lets the shards work and the steps go on.
    pub(super) fn pass(&mut self, time: Duration) {
        self.now += time;
        for (node, shards) in self.busy().into_iter().enumerate() {
            for (shard, busy) in shards.into_iter().enumerate() {
                self.machines[node].busy_us[shard] += ((busy * self.dice.around(self.noise)).min(1.0) * time.as_micros() as f64) as u64;
            }
        }
        for part in &mut self.parts {
            if part.busy > 0.0 {
                // A request takes 100 microseconds.
                let requests = self.dice.around(self.noise) * time.as_secs_f64() * 10_000.0;
                for node in part.replicas.clone() {
                    let work = (part.busy_on(node) * requests) as u64 * REQUEST_WORK;
                    part.logs.entry(node).and_modify(|log| log.work += work);
                }
            }
            self.version += u64::from(part.go_on(self.copied_bytes_per_turn, self.now));
        }
    }

    /// Runs a round of the balancer if one is due, and carries out its orders.
    pub(super) fn round(&mut self) {
        let Some(asked) = self.balancer.due(self.now, self.settings, self) else { return };
        self.listings += usize::from(asked == Ask::Replicas);
        let reports = self.reports(asked);
        let mut balancer = std::mem::take(&mut self.balancer);
        let orders = balancer.round(Round { now: self.now, settings: self.settings, metadata: self, asked, reports });
        self.balancer = balancer;
        orders.cancel.into_iter().for_each(|step| self.cancel(step));
        let has_started = !orders.start.is_empty();
        orders.start.into_iter().for_each(|step| self.start(step));
        if has_started {
            self.check_running();
        }
    }

    pub(super) fn reports(&mut self, asked: Ask) -> Vec<Result<LoadReport, String>> {
        let mut reports = Vec::new();
        for (node, (machine, used)) in self.machines.iter().zip(self.used_bytes()).enumerate() {
            let at_us = self.now.as_micros() as u64;
            let shards =
                machine.busy_us.iter().map(|busy_us| ShardLoad { at_us, busy_us: *busy_us, carries_data: true, replicas: Vec::new() });
            let disks = used.iter().enumerate().map(|(disk, used)| DiskLoad {
                path: format!("/disk{disk}"),
                total_bytes: DISK_BYTES,
                free_bytes: DISK_BYTES.saturating_sub(*used),
                is_cordoned: machine.cordoned_disk == Some(disk),
            });
            let mut disks: Vec<DiskLoad> = disks.collect();
            if self.trap == Some(Trap::StaleDisks) {
                disks = self.first_disks.entry(node).or_insert(disks).clone();
            }
            reports.push(LoadReport { shards: shards.collect(), disks });
        }
        for part in self.parts.iter().filter(|_| asked == Ask::Replicas) {
            for (node, &Log { disk, moving_to, work }) in &part.logs {
                let load = ReplicaLoad { partition: part.id, disk, moving_to, is_placed: false, size_bytes: part.bytes_on(*node), work };
                reports[index(*node)].shards[self.shard_of(index(*node), part.id)].replicas.push(load);
            }
        }
        let send = |(node, report): (usize, LoadReport)| match self.members[node].standing {
            Standing::Absent => Err("it is down".to_owned()),
            _ => (self.garble)(node, report),
        };
        reports.into_iter().enumerate().map(send).collect()
    }

    fn place_of(&self, partition: TopicPartition) -> Option<usize> {
        self.parts.binary_search_by_key(&(partition.topic.0, partition.partition), |part| (part.id.topic.0, part.id.partition)).ok()
    }

    fn start(&mut self, step: Step) {
        let at = self.place_of(step.partition).unwrap();
        self.check_step(&step, &self.parts[at]);
        println!(
            "window {:.1}: {:?} of {at} from {} to {}: {}",
            self.now.div_duration_f64(WINDOW),
            step.kind,
            step.from,
            step.to,
            step.reason
        );
        let part = &mut self.parts[at];
        part.running = Some((step.clone(), 0, part.replicas.clone()));
        part.replicas.clone_from(&step.replicas);
        match step.kind {
            Kind::Leader => {}
            Kind::Shard => drop(self.moved_shards.insert((index(step.to.node), step.partition), step.to.shard.unwrap())),
            Kind::Disk => part.logs.get_mut(&step.to.node).unwrap().moving_to = Some(step.to.disk),
            Kind::Replica => {
                part.replicas.push(step.from.node);
                part.adding.push(step.to.node);
                part.logs.insert(step.to.node, Log { disk: step.to.disk, ..Log::default() });
            }
        }
        part.epoch += i32::from(step.kind != Kind::Disk);
        self.version += u64::from(step.kind != Kind::Disk);
        self.started.push(step);
    }

    fn cancel(&mut self, step: Step) {
        let at = self.place_of(step.partition).unwrap();
        let part = &mut self.parts[at];
        assert_eq!(step.partition_epoch, part.epoch, "{step:?}");
        part.replicas = part.running.take().expect("only a running move is cancelled").2;
        part.adding.clear();
        part.logs.retain(|node, _| part.replicas.contains(node));
        part.logs.values_mut().for_each(|log| log.moving_to = None);
        part.moved_at = Some(self.now);
        self.version += 1;
        self.cancelled.push(step);
    }

    /// The rules for one step.
    fn check_step(&self, step: &Step, part: &Part) {
        let holds = |holds: bool, rule: &str| assert!(holds, "{rule}: {step:?}");
        let target = &self.machines[index(step.to.node)];
        let racks = |replicas: &[BrokerId]| {
            let rack = |node: &BrokerId| self.members[index(*node)].rack.clone().unwrap_or_else(|| node.to_string());
            replicas.iter().map(rack).collect::<std::collections::BTreeSet<_>>().len()
        };
        holds(self.settings.mode == Mode::All || self.settings.mode == Mode::Leaders && step.kind == Kind::Leader, "the mode allows it");
        holds(self.machines.iter().all(|machine| !matches!(machine.standing, Standing::Absent | Standing::Leaving)), "no node is absent");
        holds(step.kind == Kind::Disk || target.standing == Standing::Ready, "the target is ready");
        holds(step.kind != Kind::Shard || self.moves_shards && step.to.shard < Some(target.shards), "the shard can take it");
        holds(!copies_records(step) || target.cordoned_disk != Some(step.to.disk), "the target is not cordoned");
        holds(part.running.is_none() && part.isr.len() == part.replicas.len(), "the partition is at rest and in sync");
        holds(step.partition_epoch == part.epoch, "the epoch is the present one");
        holds(!part.is_pinned, "a pinned partition stays");
        holds(part.moved_at.is_none_or(|at| self.now >= at + 6 * WINDOW), "a partition rests for six windows");
        holds(step.replicas.len() == part.replicas.len(), "the number of replicas stays");
        holds(step.replicas.iter().enumerate().all(|(place, node)| !step.replicas[..place].contains(node)), "no node has two replicas");
        holds(racks(&step.replicas) >= racks(&part.replicas), "no rack is lost");
    }

    /// The rules for all running steps together.
    fn check_running(&self) {
        let mut used = self.used_bytes();
        let (mut copies, mut leads) = (vec![0; used.len()], vec![0; used.len()]);
        let all = || self.parts.iter().filter_map(|part| Some((part, part.running.as_ref()?)));
        let of_shards = |node: usize| all().filter(|(_, (step, ..))| step.kind == Kind::Shard && step.to.node == id(node)).count();
        assert!((0..used.len()).all(|node| of_shards(node) <= SHARD_CHANGES_PER_NODE_MAX), "too many moves between shards at a time");
        let running = || all().filter(|(_, (step, ..))| step.kind != Kind::Shard);
        for (part, (step, copied, _)) in running() {
            let tally = if step.kind == Kind::Leader { &mut leads } else { &mut copies };
            let nodes = [step.from.node, step.to.node, if step.kind == Kind::Replica { part.leader } else { step.to.node }];
            nodes.into_iter().collect::<std::collections::BTreeSet<_>>().into_iter().for_each(|node| tally[index(node)] += 1);
            if step.kind != Kind::Leader {
                used[index(step.to.node)][step.to.disk] += part.size_bytes - copied;
            }
        }
        assert!(copies.iter().all(|count| *count <= COPIES_PER_NODE_MAX), "too many copies at a time: {copies:?}");
        assert!(leads.iter().all(|count| *count <= LEAD_CHANGES_PER_NODE_MAX), "too many changes of leader at a time: {leads:?}");
        for (_, (step, ..)) in running().filter(|(_, (step, copied, _))| step.kind != Kind::Leader && *copied == 0) {
            assert!(used[index(step.to.node)][step.to.disk] < DISK_BYTES / 10 * 8, "a target gets 80 % full: {step:?}");
        }
    }
}

impl Part {
    fn busy_on(&self, node: BrokerId) -> f64 {
        if node == self.leader { self.busy } else { self.busy * FOLLOWER_SHARE }
    }

    fn bytes_on(&self, node: BrokerId) -> u64 {
        self.running.as_ref().filter(|_| self.adding.contains(&node)).map_or(self.size_bytes, |(_, copied, _)| *copied)
    }

    /// Continues its step. True if that changes the metadata.
    fn go_on(&mut self, bytes: u64, now: Duration) -> bool {
        let Some((step, copied, _)) = &mut self.running else { return false };
        *copied = (*copied + bytes).min(self.size_bytes);
        if copies_records(step) && *copied < self.size_bytes {
            return false;
        }
        let (step, ..) = self.running.take().unwrap();
        self.moved_at = Some(now);
        if step.kind == Kind::Disk {
            self.logs.entry(step.to.node).and_modify(|log| *log = Log { disk: step.to.disk, moving_to: None, ..*log });
            return false;
        }
        self.leader = step.replicas[0];
        self.logs.retain(|node, _| step.replicas.contains(node));
        self.isr.clone_from(&step.replicas);
        self.replicas = step.replicas;
        self.adding.clear();
        self.epoch += 1;
        true
    }

    fn assignment(&self, trap: Option<Trap>) -> Assignment<'_> {
        let true_one = Assignment {
            id: self.id,
            epoch: self.epoch,
            leader: self.leader,
            replicas: &self.replicas,
            target: &self.replicas[..self.replicas.len() - self.adding.len()],
            adding: &self.adding,
            isr: &self.isr,
            is_moving: !self.adding.is_empty(),
            is_pinned: self.is_pinned && trap != Some(Trap::PinsHidden),
        };
        match &self.running {
            Some((_, _, before)) if trap == Some(Trap::RunningMovesHidden) => {
                Assignment { replicas: before, target: before, adding: &[], is_moving: false, ..true_one }
            }
            _ => true_one,
        }
    }
}

impl Metadata for Model {
    fn version(&self) -> u64 {
        self.version
    }

    fn members(&self) -> &[Member] {
        &self.members
    }

    fn assignments(&self) -> impl Iterator<Item = Assignment<'_>> {
        self.parts.iter().map(|part| part.assignment(self.trap))
    }

    fn assignment(&self, partition: TopicPartition) -> Option<Assignment<'_>> {
        Some(self.parts[self.place_of(partition)?].assignment(self.trap))
    }

    fn shard_of(&self, node: usize, partition: TopicPartition) -> usize {
        let by_layout = (usize::from(partition.topic.0[15]) + partition.partition as usize) % self.machines[node].shards;
        self.moved_shards.get(&(node, partition)).copied().unwrap_or(by_layout)
    }

    fn may_change_shard(&self, _: usize, _: TopicPartition) -> bool {
        self.moves_shards
    }

    fn topic_name(&self, _: TopicPartition) -> Option<&str> {
        Some("t")
    }
}
