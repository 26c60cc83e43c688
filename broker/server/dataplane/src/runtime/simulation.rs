//! `Simulation`: runs the tasks, timers and messages of whole nodes on one thread in virtual time.
//!
//! The seed decides which runnable task is next. If no task can run, time moves to the next timer. A seed always gives the same run, with
//! the same [`trace`](Simulation::trace). Each task belongs to the node that started it and ends with that node.
//!
//! `task_queue`, `clock`, `blocking` and `mesh` use the simulation of their thread, if there is one. On a shard's thread they never check
//! for one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use coreline_storage::io::SimDisk;
use hashbrown::HashMap;

use super::watchdog::Pulse;
use crate::random;
use crate::time;

/// Number of a node in a simulation. 0 stands for everything outside the nodes, such as their clients.
pub type Node = u32;

/// Maximum number of polls without a change of time. A higher number means an endless loop.
const POLLS_WITHOUT_TIME_MAX: u64 = 200_000;

thread_local! {
    static CURRENT: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// Whether this thread runs a simulation.
pub fn is_running() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

pub(super) fn current() -> Option<Rc<World>> {
    CURRENT.with_borrow(Option::clone)
}

/// Starts a task of a node. Any code in a simulation may call this.
///
/// # Panics
/// If this thread runs no simulation.
pub fn spawn_on<T: 'static>(node: Node, future: impl Future<Output = T> + 'static) -> SimulatedTask<T> {
    let world = current().expect("this thread runs a simulation");
    let outer = world.node.replace(node);
    let shard = world.shard.take();
    let task = world.spawn(future);
    world.node.set(outer);
    world.shard.replace(shard);
    task
}

/// Starts a task of one shard of a node. Its turns count for that shard, and so do those of the tasks that it starts.
///
/// # Panics
/// If this thread runs no simulation.
pub fn spawn_on_shard<T: 'static>(node: Node, shard: &Arc<Pulse>, future: impl Future<Output = T> + 'static) -> SimulatedTask<T> {
    let task = spawn_on(node, future);
    if let Some(held) = current().expect("this thread runs a simulation").tasks.borrow_mut().get_mut(&task.id) {
        held.shard = Some(Arc::clone(shard));
    }
    task
}

/// The node of the current task.
pub fn node() -> Node {
    current().map_or(0, |world| world.node.get())
}

/// Ends a node at once by dropping its tasks. A task of this node must not call this.
pub fn kill(node: Node) {
    let Some(world) = current() else { return };
    world.remove_all(|owner| owner == node);
    resume(node);
}

/// Stops running the tasks of a node while time goes on, as SIGSTOP does.
pub fn pause(node: Node) {
    if let Some(world) = current() {
        world.paused.borrow_mut().entry(node).or_default().only_shard = None;
    }
}

/// The same for one shard, as a blocking call does.
pub fn pause_shard(node: Node, shard: u16) {
    if let Some(world) = current() {
        world.paused.borrow_mut().entry(node).or_insert_with(|| Pause { only_shard: Some(shard), ..Pause::default() });
    }
}

/// Ends the pause of a node, if it has one.
pub fn resume(node: Node) {
    let pause = current().and_then(|world| world.paused.borrow_mut().remove(&node));
    pause.into_iter().flat_map(|pause| pause.woken).for_each(|(_, waker)| waker.wake());
}

/// Lets a node's clocks gain `per_mille` of the time since the start, or lose them. Call it before the node has a task.
pub fn set_drift(node: Node, per_mille: i64) {
    if let Some(world) = current() {
        world.rates.borrow_mut().insert(node, 1000u64.saturating_add_signed(per_mille).max(1));
    }
}

/// Names the disk of the current task's node.
pub fn set_disk(disk: &SimDisk) {
    if let Some(world) = current() {
        world.disks.borrow_mut().insert(world.node.get(), disk.clone());
    }
}

/// The disk of the current task's node; `None` outside a simulation.
pub fn disk() -> Option<SimDisk> {
    current().and_then(|world| world.disks.borrow().get(&world.node.get()).cloned())
}

/// Lets the nodes that start from now on take a snapshot of the metadata after so many changes.
pub fn set_snapshot_entries(entries: u64) {
    current().into_iter().for_each(|world| world.snapshot_entries.set(Some(entries)));
}

/// That number, if it was set.
pub fn snapshot_entries() -> Option<u64> {
    current()?.snapshot_entries.get()
}

/// The simulation of this thread; dropping it ends the simulation.
pub struct Simulation(Rc<World>);

#[derive(Default)]
pub(super) struct World {
    since_begin: Cell<Duration>,
    polls_without_time: Cell<u64>,
    trace: Cell<u64>,
    node: Cell<Node>,
    /// The shard of the current task.
    shard: RefCell<Option<Arc<Pulse>>>,
    next_task: Cell<u64>,
    tasks: RefCell<HashMap<u64, Held>>,
    woken: Arc<Woken>,
    next_wait: Cell<u64>,
    waits: RefCell<BTreeMap<(Duration, u64), Waker>>,
    paused: RefCell<BTreeMap<Node, Pause>>,
    /// The speed of the clocks that drift, per mille.
    rates: RefCell<BTreeMap<Node, u64>>,
    disks: RefCell<BTreeMap<Node, SimDisk>>,
    snapshot_entries: Cell<Option<u64>>,
}

#[derive(Default)]
struct Pause {
    only_shard: Option<u16>,
    /// The tasks that were woken meanwhile.
    woken: BTreeMap<u64, Waker>,
}

struct Held {
    node: Node,
    shard: Option<Arc<Pulse>>,
    /// Type name of the future, for the message about an endless loop.
    name: &'static str,
    /// `None` while the task is polled.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
}

/// Runnable tasks. The type of a waker requires the mutex, although all tasks run on one thread.
#[derive(Default)]
struct Woken(Mutex<Vec<u64>>);

struct TaskWaker {
    task: u64,
    woken: Arc<Woken>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut woken = self.woken.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Sorted, because some code wakes tasks in the order of a hash table, which differs from run to run.
        if let Err(place) = woken.binary_search(&self.task) {
            woken.insert(place, self.task);
        }
    }
}

impl Simulation {
    /// Starts a simulation, which also controls the thread's time and random numbers.
    pub fn new(seed: u64) -> Simulation {
        random::simulate(Some(seed));
        time::simulate(Some(Duration::ZERO));
        let world = Rc::new(World { trace: Cell::new(seed), ..World::default() });
        CURRENT.with_borrow_mut(|current| *current = Some(Rc::clone(&world)));
        Simulation(world)
    }

    /// Runs until the task ends. Returns `None` if the task was cancelled, or if no task can run and no timer is left.
    pub fn run<T: 'static>(&self, task: SimulatedTask<T>) -> Option<T> {
        self.run_watched(task, |_| {})
    }

    /// The same, and calls `watch` with the node of each task that has had a turn, before any other task runs.
    pub fn run_watched<T: 'static>(&self, task: SimulatedTask<T>, mut watch: impl FnMut(Node)) -> Option<T> {
        while !task.result.over.get() {
            match self.0.next_task() {
                Some(id) => self.0.step(id).into_iter().for_each(&mut watch),
                None if self.0.pass_time() => {}
                None => return None,
            }
        }
        task.result.output.take()
    }

    /// A hash of the run: which task was polled when.
    pub fn trace(&self) -> u64 {
        self.0.trace.get()
    }

    /// Virtual time since the start.
    pub fn since_begin(&self) -> Duration {
        self.0.since_begin.get()
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        while !self.0.tasks.borrow().is_empty() {
            self.0.remove_all(|_| true);
        }
        CURRENT.with_borrow_mut(Option::take);
        random::simulate(None);
        time::simulate(None);
    }
}

impl World {
    pub(super) fn spawn<T: 'static, F: Future<Output = T> + 'static>(self: &Rc<Self>, future: F) -> SimulatedTask<T> {
        let id = self.next_task.get();
        self.next_task.set(id + 1);
        let result = Rc::new(Outcome { output: Cell::new(None), over: Cell::new(false), waiting: RefCell::default() });
        let returned = Returned(Rc::clone(&result));
        let waker = Waker::from(Arc::new(TaskWaker { task: id, woken: Arc::clone(&self.woken) }));
        waker.wake_by_ref();
        // Boxed first, because the block below would hold and copy it twice.
        let future = Box::pin(future);
        let future = Box::pin(async move {
            let returned = returned;
            returned.0.output.set(Some(future.await));
        });
        let shard = self.shard.borrow().clone();
        self.tasks
            .borrow_mut()
            .insert(id, Held { node: self.node.get(), shard, name: std::any::type_name::<F>(), future: Some(future), waker });
        SimulatedTask { id, world: Rc::downgrade(self), result, cancels: true }
    }

    /// Gives a task its turn and returns its node, unless it has ended or is paused.
    fn step(&self, id: u64) -> Option<Node> {
        let (mut future, waker, node, name) = {
            let mut tasks = self.tasks.borrow_mut();
            let held = tasks.get_mut(&id)?;
            if let Some(pause) = self.paused.borrow_mut().get_mut(&held.node)
                && pause.only_shard.is_none_or(|only| held.shard.as_ref().is_some_and(|pulse| pulse.shard() == only))
            {
                pause.woken.insert(id, held.waker.clone());
                return None;
            }
            held.shard.as_ref().inspect(|pulse| pulse.turn());
            self.shard.replace(held.shard.clone());
            (held.future.take()?, held.waker.clone(), held.node, held.name)
        };
        let polls = self.polls_without_time.get() + 1;
        assert!(polls < POLLS_WITHOUT_TIME_MAX, "{name} and perhaps other tasks run in an endless loop");
        self.polls_without_time.set(polls);
        self.note(id);
        self.enter(node);
        let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
        match polled {
            Poll::Ready(()) => {
                self.tasks.borrow_mut().remove(&id);
                drop(future);
            }
            Poll::Pending => {
                // The task may have been cancelled while it ran.
                let mut tasks = self.tasks.borrow_mut();
                let left = match tasks.get_mut(&id) {
                    Some(held) => held.future.replace(future),
                    None => Some(future),
                };
                drop(tasks);
                drop(left);
            }
        }
        self.enter(0);
        self.shard.take();
        Some(node)
    }

    /// Makes a node the current one, with its clock.
    fn enter(&self, node: Node) {
        self.node.set(node);
        time::simulate_node(node);
        let (now, rate) = (self.since_begin.get(), self.rates.borrow().get(&node).copied());
        time::simulate(Some(rate.map_or(now, |rate| Duration::from_nanos(now.as_nanos() as u64 * rate / 1000))));
    }

    fn pass_time(&self) -> bool {
        let Some(((at, _), waker)) = self.waits.borrow_mut().pop_first() else { return false };
        if at > self.since_begin.get() {
            self.since_begin.set(at);
            self.polls_without_time.set(0);
            time::simulate(Some(at));
        }
        waker.wake();
        true
    }

    fn next_task(&self) -> Option<u64> {
        let mut woken = self.woken.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = woken.len() as u64;
        // In a simulation, the thread's random numbers come from the seed.
        let any = || random::number().map_or(0, |number| (number % count) as usize);
        (count > 0).then(|| woken.remove(if count == 1 { 0 } else { any() }))
    }

    fn note(&self, what: u64) {
        let mixed =
            (self.trace.get() ^ what ^ (self.since_begin.get().as_nanos() as u64).rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.trace.set(mixed ^ (mixed >> 29));
    }

    fn remove(&self, task: u64) {
        let held = self.tasks.borrow_mut().remove(&task);
        // Dropped outside the borrow, because the future may own other tasks.
        drop(held);
    }

    /// Drops the tasks of some nodes, the oldest first.
    fn remove_all(&self, of: impl Fn(Node) -> bool) {
        let mut tasks: Vec<u64> = self.tasks.borrow().iter().filter(|(_, held)| of(held.node)).map(|(id, _)| *id).collect();
        tasks.sort_unstable();
        tasks.into_iter().for_each(|task| self.remove(task));
    }

    /// Starts a timer that wakes `waker` when the thread's clock reaches `until`. The returned key ends the timer.
    pub(super) fn wait(&self, until: std::time::Instant, waker: &Waker) -> (Duration, u64) {
        let mut left = until.saturating_duration_since(time::now());
        if let Some(rate) = self.rates.borrow().get(&self.node.get()) {
            // Rounded up, so that it is never early.
            left = left * 1000 / *rate as u32 + Duration::from_nanos(2);
        }
        let key = (self.since_begin.get() + left, self.next_wait.get());
        self.next_wait.set(key.1 + 1);
        self.waits.borrow_mut().insert(key, waker.clone());
        key
    }

    pub(super) fn end_wait(&self, key: (Duration, u64)) {
        self.waits.borrow_mut().remove(&key);
    }
}

struct Outcome<T> {
    output: Cell<Option<T>>,
    over: Cell<bool>,
    waiting: RefCell<Option<Waker>>,
}

/// Marks the task as over when its future is dropped.
struct Returned<T>(Rc<Outcome<T>>);

impl<T> Drop for Returned<T> {
    fn drop(&mut self) {
        self.0.over.set(true);
        if let Some(waker) = self.0.waiting.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// A task of a simulation. Awaiting it returns the task's output, or `None` if the task was cancelled. Dropping it cancels the task.
pub struct SimulatedTask<T> {
    id: u64,
    world: Weak<World>,
    result: Rc<Outcome<T>>,
    cancels: bool,
}

impl<T> SimulatedTask<T> {
    /// Lets the task continue, whatever it returns.
    pub fn detach(self) {
        drop(self.detached());
    }

    /// Lets the task continue even if this handle is dropped.
    #[must_use = "it returns the task's output"]
    pub fn detached(mut self) -> SimulatedTask<T> {
        self.cancels = false;
        self
    }

    /// Cancels the task. Returns its output if it was already over.
    pub fn cancel(self) -> Option<T> {
        if let Some(world) = self.world.upgrade() {
            world.remove(self.id);
        }
        self.result.output.take()
    }
}

impl<T> Unpin for SimulatedTask<T> {}

impl<T> Future for SimulatedTask<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        if self.result.over.get() {
            return Poll::Ready(self.result.output.take());
        }
        *self.result.waiting.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T> Drop for SimulatedTask<T> {
    fn drop(&mut self) {
        if self.cancels
            && let Some(world) = self.world.upgrade()
        {
            world.remove(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;
    use crate::runtime::task_queue::{self, Queue};

    /// Runs three tasks with different timers. Returns their notes, the elapsed time and the trace.
    fn run(seed: u64) -> (Vec<u64>, Duration, u64) {
        let simulation = Simulation::new(seed);
        let noted = Rc::new(RefCell::new(Vec::new()));
        let all = Rc::clone(&noted);
        let main = spawn_on(1, async move {
            let tasks: Vec<_> = (0..3u64)
                .map(|n| {
                    let noted = Rc::clone(&all);
                    task_queue::spawn(Queue::Net, "test", async move {
                        for _ in 0..3 {
                            noted.borrow_mut().push(n);
                            task_queue::reactor_turn().await;
                        }
                        clock::sleep(Duration::from_secs(3600 * (n + 1))).await;
                        noted.borrow_mut().push(10 + n);
                    })
                })
                .collect();
            futures_util::future::join_all(tasks).await;
        });
        assert_eq!(simulation.run(main), Some(()));
        (noted.take(), simulation.since_begin(), simulation.trace())
    }

    #[test]
    fn one_seed_gives_one_run_and_others_give_others() {
        let first = run(7);
        assert_eq!(first, run(7));
        assert_eq!(first.1, Duration::from_secs(3 * 3600));
        assert_eq!(first.0[9..], [10, 11, 12]);
        assert!((0..20).any(|seed| run(seed).0 != first.0), "the order depends on the seed");
    }

    #[test]
    fn a_paused_node_continues_when_it_is_resumed() {
        let simulation = Simulation::new(1);
        let node = spawn_on(1, clock::sleep(Duration::from_secs(1)));
        pause(1);
        spawn_on(0, async {
            clock::sleep(Duration::from_secs(5)).await;
            resume(1);
        })
        .detach();
        assert_eq!((simulation.run(node), simulation.since_begin()), (Some(()), Duration::from_secs(5)), "its timer was due in the pause");
    }

    #[test]
    fn a_node_with_a_fast_clock_wakes_early() {
        let simulation = Simulation::new(1);
        set_drift(1, 250);
        let slept = simulation.run(spawn_on(1, async {
            clock::sleep(Duration::from_secs(5)).await;
            time::monotonic_us() / 1000
        }));
        assert_eq!((slept, simulation.since_begin().as_millis()), (Some(5000), 4000));
    }

    #[test]
    fn a_killed_node_takes_its_tasks_along_and_only_those() {
        let simulation = Simulation::new(1);
        let alive = Rc::new(());
        let (held, other) = (Rc::clone(&alive), Rc::clone(&alive));
        let node = spawn_on(1, async move {
            task_queue::spawn(Queue::Net, "test", async move {
                clock::sleep(Duration::from_secs(60)).await;
                drop(held);
            })
            .await;
        });
        let client = spawn_on(0, async move {
            clock::sleep(Duration::from_secs(1)).await;
            drop(other);
        });
        assert_eq!(simulation.run(client), Some(()));
        assert_eq!(Rc::strong_count(&alive), 2);
        kill(1);
        assert_eq!(Rc::strong_count(&alive), 1);
        assert_eq!(simulation.run(node), None);
    }
}
