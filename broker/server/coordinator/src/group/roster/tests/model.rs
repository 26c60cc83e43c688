//! A seeded model of a Streams application. Its threads lose responses, dawdle, crash and return, while writes fail, topics change and the
//! coordinator reloads. What the threads run is judged, not what the coordinator believes. `CORELINE_SEEDS=N` runs N seeds.

use std::collections::BTreeSet;

use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_testkit::random::Random;
use coreline_wire::ErrorCode;
use coreline_wire::message::streams_group_heartbeat::{StreamsGroupHeartbeatRequest as Request, TaskIds};

use super::streams::{heartbeat, join, report};
use super::{GROUP, World};
use crate::group::Event;
use crate::machine::Token;
use crate::messages::GroupResponse;

const THREADS: usize = 6;
const PROCESSES: usize = 4;
const SESSION_MS: i64 = 45_000;

/// Active and standby tasks.
type Tasks = (Vec<TaskIds>, Vec<TaskIds>);

#[derive(Default)]
struct Thread {
    /// Counts its starts, each with a new member id.
    life: u32,
    epoch: i32,
    told: Tasks,
    runs: Tasks,
    reported: Option<Tasks>,
    /// The request in flight, and when it was sent.
    asking: Option<(Token, i64)>,
    /// From then on the coordinator may have removed it, and it runs nothing.
    lease_ms: i64,
}

fn each(ids: &[TaskIds]) -> impl Iterator<Item = (&String, i32)> {
    ids.iter().flat_map(|ids| ids.partitions.iter().map(|partition| (&ids.subtopology, *partition)))
}

impl Thread {
    fn send(&mut self, world: &mut World, at: usize) {
        // Like a client that closes its connection.
        if let Some((token, _)) = self.asking.take() {
            world.apply(Event::Cancelled { token, key: GROUP.into() });
            self.reported = None;
        }
        let id = format!("{at}-{}", self.life);
        let request = if self.epoch == 0 {
            Request { process_id: Some((at % PROCESSES).to_string()), rebalance_timeout_ms: i32::MAX, ..join(&id) }
        } else {
            let is_news = self.reported.replace(self.runs.clone()).as_ref() != Some(&self.runs);
            report(&id, self.epoch, is_news.then(|| self.runs.clone()))
        };
        self.asking =
            Some((world.send(heartbeat(Request { instance_id: (at == 0).then(|| "static".into()), ..request })), world.now.ticks_ms));
    }

    fn receive(&mut self, world: &mut World) {
        let Some((token, sent_ms)) = self.asking else { return };
        let Some(GroupResponse::StreamsHeartbeat(answer)) = world.answers.remove(&token) else { return };
        self.asking = None;
        match answer.response.error {
            ErrorCode::None => (self.epoch, self.lease_ms) = (answer.response.member_epoch, sent_ms + SESSION_MS),
            ErrorCode::CoordinatorNotAvailable | ErrorCode::UnreleasedInstanceId | ErrorCode::GroupMaxSizeReached => self.reported = None,
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => self.forget(),
            _ => panic!("{answer:?}"),
        }
        if let Some(told) = answer.response.active_tasks.zip(answer.response.standby_tasks) {
            // It starts tasks at once, and takes its time to stop them.
            let starts = |told, runs| each(told).any(|task| each(runs).all(|running| running != task));
            if starts(&told.0, &self.runs.0) || starts(&told.1, &self.runs.1) {
                self.runs = told.clone();
            }
            self.told = told;
        }
    }

    fn forget(&mut self) {
        *self = Thread { life: self.life, ..Thread::default() };
    }
}

/// Returns the numbers of active tasks and of all copies.
fn check(threads: &mut [Thread], world: &World) -> Result<(usize, usize), String> {
    threads.iter_mut().filter(|thread| thread.epoch > 0 && thread.lease_ms <= world.now.ticks_ms).for_each(Thread::forget);
    let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
    for (at, Thread { runs, .. }) in threads.iter().enumerate() {
        if let Some(task) = each(&runs.0).find(|task| !active.insert(*task)) {
            return Err(format!("task {task:?} has two active owners"));
        }
        if let Some(task) = each(&runs.0).chain(each(&runs.1)).find(|task| !copies.insert((at % PROCESSES, *task))) {
            return Err(format!("task {task:?} is twice in one process"));
        }
    }
    Ok((active.len(), copies.len()))
}

fn run(seed: u64) -> Result<(), String> {
    let mut random = Random::new(seed);
    let (stateful, mut threads) = (1 + random.below(9) as usize, <[Thread; THREADS]>::default());
    let mut world = World::with_tasks(2, stateful as i32);
    for _ in 0..1_000 {
        let at = random.below(THREADS as u64) as usize;
        let thread = &mut threads[at];
        match random.below(200) {
            0 => world.reload(),
            1 => world.resize("a", random.below(7) as i32),
            2 | 3 => world.set("streams.num.standby.replicas", random.below(3)),
            4 | 5 => _ = world.end_write(false),
            6 => world.writes.front().map(|(write, _)| *write).into_iter().for_each(|write| world.apply(Event::Overdue(write))),
            end @ 7..10 => {
                if end > 7 {
                    thread.epoch = if at == 0 { -2 } else { -1 };
                    thread.send(&mut world, at);
                }
                thread.life += 1;
                thread.forget();
            }
            10..20 => world.pass(random.below(5_000) as i64),
            20..35 => thread.runs = thread.told.clone(),
            35..45 => thread.send(&mut world, at),
            45..100 => _ = world.end_write(true),
            _ if thread.asking.is_some() => thread.receive(&mut world),
            _ => thread.send(&mut world, at),
        }
        check(&mut threads, &world)?;
    }
    world.resize("a", 4);
    world.set("streams.num.standby.replicas", 2);
    for at in (0..THREADS).cycle().take(20 * THREADS) {
        world.pass(1_000);
        threads[at].send(&mut world, at);
        while world.end_write(true) {}
        threads[at].receive(&mut world);
        threads[at].runs = threads[at].told.clone();
        check(&mut threads, &world)?;
    }
    let (tasks, counts) = (4 + stateful, check(&mut threads, &world)?);
    assert_eq!((world.listed(), counts), (Some(("streams", "Stable")), (tasks, tasks + 2 * stateful)), "seed {seed}");
    assert!(
        threads.iter().all(|t| (tasks / THREADS..=tasks.div_ceil(THREADS)).contains(&each(&t.runs.0).count())),
        "seed {seed} is uneven"
    );
    Ok(())
}

#[test]
fn a_task_has_one_active_owner_and_one_copy_per_process() {
    coreline_testkit::seeds::seeds(40).for_each(|seed| assert_eq!(run(seed), Ok(()), "seed {seed}"));
}

#[test]
fn a_task_that_is_assigned_early_is_found() {
    PLANTED.set(Some(Bug::TaskAssignedEarly));
    assert!((0..10).any(|seed| run(seed).is_err()));
}
