//! Runs a coordinator's machine on its shard: loads it from its topic, appends its records, and holds responses until they are durable.
//!
//! Each event is one `apply`, which never waits. The files around the machine:
//!
//! | `driver/` | does |
//! |---|---|
//! | `calls.rs` | tracks requests by token; creates the topic for the first one |
//! | `loading.rs` | loads the partitions that this node leads, drops those that it loses |
//! | `writes.rs` | has one queue per partition with one batch in flight, so that the machine sees its writes complete in log order |
//! | `timers.rs` | fires deadlines |
//!
//! All state of a partition belongs to a [`Term`]. Tasks can outlive it, so they check after each wait whether it has ended.

mod calls;
mod loading;
mod timers;
mod writes;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use calls::Caller;
use coreline_metadata::Publication;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use futures_channel::oneshot;
use hashbrown::HashMap;
use loading::Loading;
use timers::TimerLoop;
use writes::Queued;

use super::config::DriverConfig;
use super::leadership::Leadership;
use super::machine::{Action, Event, Machine, Token};
use super::timer::TimerSet;
use super::{CoordinatorLog, Runtime};

/// A coordinator of this node. Lives on one shard; clones share it.
pub struct Driver<M: Machine, L: CoordinatorLog, R: Runtime> {
    inner: Rc<Inner<M, L, R>>,
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Clone for Driver<M, L, R> {
    fn clone(&self) -> Self {
        Driver { inner: self.inner.clone() }
    }
}

struct Inner<M: Machine, L, R> {
    config: DriverConfig,
    log: L,
    runtime: R,
    machine: RefCell<M>,
    /// Number of partitions of the topic; 0 until it exists.
    partition_count: Cell<i32>,
    /// The partitions that this node leads.
    served: RefCell<BTreeMap<i32, Served<M>>>,
    callers: RefCell<HashMap<Token, Caller<M>>>,
    next_token: Cell<u64>,
    /// Callers that wait for the topic. A task creates it while this is not empty.
    locating: RefCell<Vec<oneshot::Sender<ErrorCode>>>,
    loading: Loading,
    timers: TimerLoop,
    stopped: Cell<bool>,
}

/// A period in which this node coordinates a partition. It starts with an election, or with a reload after an append of unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Term {
    partition: i32,
    /// The leader epoch that appends and reads are fenced with.
    epoch: LeaderEpoch,
    /// Distinguishes terms with the same epoch.
    number: u64,
}

/// State of a partition that this node leads.
struct Served<M: Machine> {
    term: Term,
    timers: TimerSet<M::Timer>,
    /// Writes that wait for the next batch.
    writes: VecDeque<Queued<M>>,
    /// Whether a task appends them.
    has_writer: bool,
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Driver<M, L, R> {
    /// Creates a coordinator without loading anything.
    pub fn new(machine: M, config: DriverConfig, log: L, runtime: R) -> Self {
        Driver {
            inner: Rc::new(Inner {
                config,
                log,
                runtime,
                machine: RefCell::new(machine),
                partition_count: Cell::new(0),
                served: RefCell::default(),
                callers: RefCell::default(),
                next_token: Cell::new(0),
                locating: RefCell::default(),
                loading: Loading::default(),
                timers: TimerLoop::default(),
                stopped: Cell::new(false),
            }),
        }
    }

    /// Loads the partitions that this node leads, and fires timers until [`Driver::stop`]. Must be spawned once.
    pub async fn run(&self) {
        self.inner.start_loading();
        self.inner.fire_timers().await;
    }

    /// Ends [`Driver::run`]. All requests are then refused with `COORDINATOR_NOT_AVAILABLE`, including parked ones.
    pub fn stop(&self) {
        self.inner.stopped.set(true);
        self.inner.callers.borrow_mut().clear();
        self.inner.locating.borrow_mut().clear();
        self.inner.timers.disturb();
    }

    /// Applies a publication: loads partitions of the topic that `node` now leads, and drops those that it has lost.
    pub fn follow(&self, publication: &Publication, node: BrokerId) {
        Leadership::changes(publication, M::TOPIC, node).into_iter().for_each(|change| self.lead(change));
    }

    /// Loads or drops one partition.
    pub fn lead(&self, change: Leadership) {
        match change {
            Leadership::TopicFound { partitions } => self.inner.topic_found(partitions),
            Leadership::Elected { partition, epoch } => self.inner.elected(partition, epoch),
            Leadership::Resigned { partition } => self.inner.resigned(partition),
        }
    }

    /// Passes an event to the machine that only this kind of machine has.
    pub fn send_event(&self, event: M::Event) {
        self.inner.apply(Event::Own(event));
    }

    /// Gives `look` access to the machine. `look` must not call the driver.
    pub fn inspect<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.inner.machine.borrow())
    }
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Inner<M, L, R> {
    /// Applies one event and carries out the resulting actions. Never waits.
    fn apply(self: &Rc<Self>, event: Event<M>) {
        let actions = self.machine.borrow_mut().apply(event, self.runtime.now());
        for action in actions {
            match action {
                Action::Answer(token, response) => self.answer(token, response),
                Action::Append { write, partition, records } => self.enqueue(write, partition, records),
                Action::SetTimer { partition, timer, at_ms } => self.set_timer(partition, timer, at_ms),
                Action::ClearTimer { partition, timer } => {
                    if let Some(served) = self.served.borrow_mut().get_mut(&partition) {
                        served.timers.clear(&timer);
                    }
                }
                Action::Later(event) => {
                    let inner = self.clone();
                    self.runtime.spawn(Box::pin(async move {
                        inner.runtime.sleep(Duration::ZERO).await;
                        inner.apply(Event::Own(event));
                    }));
                }
            }
        }
    }

    /// Whether this term has not ended.
    fn holds(&self, term: Term) -> bool {
        self.served.borrow().get(&term.partition).is_some_and(|served| served.term == term)
    }
}

#[cfg(test)]
mod tests;
