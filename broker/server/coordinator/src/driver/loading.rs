//! Loads the partitions that this node leads, and drops the state of those that it loses.
//!
//! A load reads to the log end offset at its start, even if it takes long until that is committed, because the previous coordinator may
//! have responded for records above the current high watermark. The coordinator appends nothing to the partition before the load is
//! complete.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use coreline_metadata::planted::planted;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use futures_channel::oneshot;

use super::{Inner, Served, Term};
use crate::batch::{self, Skipped};
use crate::machine::{Event, Machine};
use crate::timer::TimerSet;
use crate::{CoordinatorLog, LogRead, Runtime};

/// Number of partitions loaded at once.
pub(super) const LOADERS: usize = 8;
/// The longest wait between two attempts to read the log.
const LOAD_RETRY_MAX: Duration = Duration::from_secs(30);
/// The first and the longest wait between two checks whether the end of the log is committed.
const COMMITTED_POLL: Duration = Duration::from_millis(10);
const COMMITTED_POLL_MAX: Duration = Duration::from_millis(200);

/// The progress of one partition's load.
struct Load {
    term: Term,
    from: Offset,
    /// The log end offset at the start of the load, once it is known.
    end: Option<Offset>,
    skipped: Skipped,
    /// Whether the machine knows that the partition is unreadable.
    is_damaged: bool,
    /// The next wait after a failed read.
    retry: Duration,
    /// The next wait for the high watermark.
    poll: Duration,
}

/// The pending loads and their watchers.
#[derive(Default)]
pub(super) struct Loading {
    /// Whether the driver runs. Before that, elections are only queued.
    has_begun: Cell<bool>,
    waiting: RefCell<VecDeque<Term>>,
    /// Number of loading tasks.
    loaders: Cell<usize>,
    /// Wakes callers that wait for the end of all loads.
    watchers: RefCell<Vec<oneshot::Sender<()>>>,
    next_term: Cell<u64>,
}

impl Loading {
    /// Completes when all loads are complete. Does not wait for partitions that are damaged or wait for their replicas.
    pub(super) fn over(&self) -> oneshot::Receiver<()> {
        let (done, over) = oneshot::channel();
        if self.loaders.get() > 0 || !self.waiting.borrow().is_empty() {
            self.watchers.borrow_mut().push(done);
        }
        over
    }
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Inner<M, L, R> {
    pub(super) fn topic_found(self: &Rc<Self>, partitions: i32) {
        if self.partition_count.replace(partitions) == 0 {
            self.apply(Event::TopicFound { partitions });
        }
    }

    pub(super) fn elected(self: &Rc<Self>, partition: i32, epoch: LeaderEpoch) {
        let known = self.served.borrow().get(&partition).map(|served| served.term.epoch);
        if known.is_none_or(|known| known < epoch && !planted!(OldCoordinatorAppends)) {
            self.begin(partition, epoch);
        }
    }

    pub(super) fn resigned(self: &Rc<Self>, partition: i32) {
        if !planted!(OldCoordinatorAppends) && self.served.borrow_mut().remove(&partition).is_some() {
            self.apply(Event::Resigned { partition });
            self.refuse_callers(partition);
        }
    }

    /// Starts to load a partition, after dropping its previous state.
    pub(super) fn begin(self: &Rc<Self>, partition: i32, epoch: LeaderEpoch) {
        self.resigned(partition);
        let number = self.loading.next_term.replace(self.loading.next_term.get() + 1);
        let term = Term { partition, epoch, number };
        let served = Served { term, timers: TimerSet::default(), writes: VecDeque::new(), has_writer: false };
        self.served.borrow_mut().insert(partition, served);
        self.apply(Event::Elected { partition, epoch });
        self.loading.waiting.borrow_mut().push_back(term);
        if self.loading.has_begun.get() {
            self.add_loader();
        }
    }

    /// Starts the queued loads; later ones start at once.
    pub(super) fn start_loading(self: &Rc<Self>) {
        self.loading.has_begun.set(true);
        let waiting = self.loading.waiting.borrow().len();
        (0..waiting.min(LOADERS)).for_each(|_| self.add_loader());
    }

    fn add_loader(self: &Rc<Self>) {
        let loading = &self.loading;
        if loading.loaders.get() == LOADERS {
            return;
        }
        loading.loaders.set(loading.loaders.get() + 1);
        let inner = self.clone();
        self.runtime.spawn(Box::pin(async move {
            let next = || inner.loading.waiting.borrow_mut().pop_front();
            while let Some(term) = next() {
                inner.load(term).await;
            }
            let others = inner.loading.loaders.get() - 1;
            inner.loading.loaders.set(others);
            if others == 0 {
                inner.loading.watchers.take();
            }
        }));
    }

    /// Loads a partition. If it has to wait, a separate task continues, so that other partitions can be loaded meanwhile.
    async fn load(self: &Rc<Self>, term: Term) {
        let (retry, skipped) = (self.config.load_retry, Skipped::default());
        let mut load = Load { term, from: Offset::ZERO, end: None, skipped, is_damaged: false, retry, poll: COMMITTED_POLL };
        let mut next = self.read_on(&mut load).await;
        if next.is_some() {
            let inner = self.clone();
            self.runtime.spawn(Box::pin(async move {
                while let Some(wait) = next {
                    inner.runtime.sleep(wait).await;
                    next = inner.read_on(&mut load).await;
                }
            }));
        }
    }

    /// Reads as far as possible. Returns the wait before the next attempt, or `None` if the partition is loaded or lost. It never gives up,
    /// because a partially loaded partition would give wrong responses.
    async fn read_on(self: &Rc<Self>, load: &mut Load) -> Option<Duration> {
        let (topic, term @ Term { partition, epoch, .. }) = (M::TOPIC, load.term);
        let is_current = || !self.stopped.get() && self.holds(term);
        while is_current() {
            let from = load.from;
            let read: Result<LogRead, ErrorCode> = async {
                if load.end.is_none() {
                    load.end = Some(self.log.end(partition, epoch).await?);
                }
                self.log.read(partition, epoch, from).await
            }
            .await;
            if !is_current() {
                break;
            }
            match read {
                Ok(read)
                    if read.batches.is_empty()
                        && load.end.is_some_and(|end| read.high_watermark < end && !planted!(CoordinatorHalfLoaded)) =>
                {
                    return Some(double(&mut load.poll, COMMITTED_POLL_MAX));
                }
                Ok(read) if read.batches.is_empty() => {
                    if load.skipped != Skipped::default() {
                        tracing::warn!(topic, partition, skipped = ?load.skipped, "skipped records of a coordinator's topic");
                    }
                    self.apply(Event::Loaded { partition });
                    break;
                }
                Ok(read) if read.next > from => {
                    self.replay(partition, from, &read, &mut load.skipped);
                    (load.from, load.retry) = (read.next, self.config.load_retry);
                    continue;
                }
                Ok(read) => tracing::error!(
                    topic,
                    partition,
                    from = from.get(),
                    next = read.next.get(),
                    "no progress reading a coordinator's topic"
                ),
                Err(error @ (ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError)) if !load.is_damaged => {
                    tracing::error!(
                        topic, partition, from = from.get(), %error,
                        "cannot read a partition of a coordinator's topic; requests for it are refused until its files are restored: see `coreline log verify`"
                    );
                    load.is_damaged = true;
                    self.apply(Event::Unreadable { partition });
                }
                // The partition's shard has the next publication before this one, which ends the term in a moment. Or the
                // replica still compares its log with the others.
                Err(error @ (ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower)) => {
                    tracing::debug!(topic, partition, %error, "the leader of a coordinator's partition changed during its load");
                    return Some(double(&mut load.poll, COMMITTED_POLL_MAX));
                }
                Err(error) => {
                    tracing::warn!(topic, partition, from = from.get(), %error, "a coordinator's topic could not be read; trying again")
                }
            }
            return Some(double(&mut load.retry, LOAD_RETRY_MAX));
        }
        None
    }

    fn replay(&self, partition: i32, from: Offset, read: &LogRead, skipped: &mut Skipped) {
        let mut records = Vec::new();
        for batch in &read.batches {
            if let Err(error) = batch::decode(batch, &mut records, skipped) {
                tracing::error!(topic = M::TOPIC, partition, from = from.get(), %error, "a batch of a coordinator's topic does not decode");
                skipped.malformed += 1;
            }
        }
        let mut machine = self.machine.borrow_mut();
        records.iter().for_each(|logged| logged.replay(&mut *machine, partition));
    }
}

/// Returns a wait and doubles the next one.
fn double(wait: &mut Duration, longest: Duration) -> Duration {
    std::mem::replace(wait, (*wait * 2).min(longest))
}
