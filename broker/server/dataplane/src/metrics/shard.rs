//! The metrics of one shard in plain cells, and their snapshot for other shards.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_health::latency::samples::StandstillCause;
use coreline_health::latency::{Api, BOUNDS_US};
use coreline_wire::TopicId;
use coreline_wire::api::{self, ApiKey, ApiSpec};
use coreline_wire::error_code::ErrorCode;
use hashbrown::HashMap;
use histogram::Histogram;

use super::history::Pause;
use super::recorder::{Recorder, Sender};
use super::registry::{Counter, Gauge, Timing};
use super::topics::Traffic;
use crate::stage::{STAGE_COUNT, Stage, StageStamps};

/// Upper bounds of the exported histogram buckets, microseconds, inclusive: six per decade from 10 us to 10 s, then a minute.
pub(crate) const BUCKET_BOUNDS_US: [u64; 38] = BOUNDS_US;

/// The shortest pause, microseconds.
pub(crate) const PAUSE_US_MIN: u64 = 1_000;

/// Precision of Produce and Fetch: 64 buckets per doubling (1.6 %), 13.5 KiB each.
const PRECISE: u8 = 6;
/// Precision of everything else: 16 buckets per doubling (6 %), 3.6 KiB each.
const COARSE: u8 = 4;
/// The largest value is 2^32 - 1 us, 71 minutes; longer times are recorded as that.
const RANGE: u8 = 32;
const API_SLOTS: usize = 128;
const ERROR_SLOTS: usize = 256;
/// One histogram per stage and one for the whole request.
const SLOTS_PER_API: usize = STAGE_COUNT + 1;

/// The metrics of one shard, used only by its own thread. No borrow lives across an await.
pub struct ShardMetrics {
    shard: u16,
    counters: [Cell<u64>; Counter::ALL.len()],
    gauges: [Cell<i64>; Gauge::ALL.len()],
    requests: [Cell<u64>; API_SLOTS],
    errors: [Cell<u64>; ERROR_SLOTS],
    /// By API; empty until its first request.
    stages: RefCell<[Vec<Option<Distribution>>; API_SLOTS]>,
    bands: [RefCell<Option<Box<Bands>>>; BANDED.len()],
    timings: RefCell<Vec<Option<Distribution>>>,
    /// Polls that count the same in `Timing::Turn` and `Timing::TurnOwn`. A snapshot adds them to both.
    short_turns: RefCell<Option<Distribution>>,
    /// By task and cause, which are fixed names.
    pauses: RefCell<BTreeMap<(&'static str, &'static str), Option<Distribution>>>,
    /// By follower, the batches that were committed without it.
    skipped: RefCell<BTreeMap<i32, u64>>,
    /// Traffic by topic. Deleted topics are removed when the metrics are read, and after each deletion.
    topics: RefCell<HashMap<TopicId, Traffic>>,
    /// The traffic of the last topic that is not in `topics` yet, so that a run of its batches needs no lookup.
    last_topic: RefCell<Option<(TopicId, Traffic)>>,
    recorder: RefCell<Recorder>,
}

impl ShardMetrics {
    /// All zero.
    pub fn new(shard: u16) -> ShardMetrics {
        ShardMetrics {
            shard,
            counters: [const { Cell::new(0) }; _],
            gauges: [const { Cell::new(0) }; _],
            requests: [const { Cell::new(0) }; _],
            errors: [const { Cell::new(0) }; _],
            stages: RefCell::new([const { Vec::new() }; _]),
            bands: [const { RefCell::new(None) }; _],
            timings: RefCell::new(empty(Timing::ALL.len())),
            short_turns: RefCell::default(),
            pauses: RefCell::default(),
            skipped: RefCell::default(),
            topics: RefCell::default(),
            last_topic: RefCell::default(),
            recorder: RefCell::default(),
        }
    }

    /// Adds to a counter.
    pub fn add(&self, counter: Counter, n: u64) {
        let cell = &self.counters[counter as usize];
        cell.set(cell.get().wrapping_add(n));
    }

    /// Adds one to a counter.
    pub fn inc(&self, counter: Counter) {
        self.add(counter, 1);
    }

    /// Sets a counter to a total that is counted elsewhere.
    pub fn total(&self, counter: Counter, total: u64) {
        self.counters[counter as usize].set(total);
    }

    /// A counter's value.
    pub fn counter(&self, counter: Counter) -> u64 {
        self.counters[counter as usize].get()
    }

    /// Sets a gauge.
    pub fn set(&self, gauge: Gauge, value: i64) {
        self.gauges[gauge as usize].set(value);
    }

    /// Changes a gauge by an amount.
    pub fn shift(&self, gauge: Gauge, by: i64) {
        let cell = &self.gauges[gauge as usize];
        cell.set(cell.get().wrapping_add(by));
    }

    /// Increases a gauge by one until the result is dropped.
    pub fn held(self: &Rc<Self>, gauge: Gauge) -> Held {
        self.shift(gauge, 1);
        Held { metrics: Rc::clone(self), gauge }
    }

    /// A gauge's value.
    pub fn gauge(&self, gauge: Gauge) -> i64 {
        self.gauges[gauge as usize].get()
    }

    /// Counts an error code in a response; 0 (no error) is not counted.
    #[inline]
    pub fn error(&self, code: i16) {
        if code != 0
            && let Some(cell) = usize::try_from(i32::from(code) + 1).ok().and_then(|slot| self.errors.get(slot))
        {
            cell.set(cell.get() + 1);
        }
    }

    /// Counts a completed request with the time of its stages.
    pub fn request(&self, api: ApiKey, stamps: &StageStamps) {
        self.count_request(api, Spent::of(stamps));
    }

    /// [`ShardMetrics::request`] and [`ShardMetrics::sample`].
    #[inline]
    pub(crate) fn answered(&self, api: ApiKey, stamps: &StageStamps, sender: impl Fn() -> Sender) {
        let spent = Spent::of(stamps);
        self.count_request(api, spent);
        self.add_sample(api, spent, sender);
    }

    #[inline(always)]
    fn count_request(&self, api: ApiKey, spent: Spent<'_>) {
        let slot = api_slot(api);
        self.requests[slot].set(self.requests[slot].get() + 1);
        let precision = if matches!(api, ApiKey::Produce | ApiKey::Fetch) { PRECISE } else { COARSE };
        let mut all = self.stages.borrow_mut();
        let mine = &mut all[slot];
        if mine.is_empty() {
            *mine = empty(SLOTS_PER_API);
        }
        for (stage, us) in spent.by_stage() {
            record(&mut mine[stage], precision, us);
        }
        record(&mut mine[STAGE_COUNT], precision, spent.stamps.total_us());
        if let Some(banded) = BANDED.iter().position(|b| *b == api) {
            self.bands[banded].borrow_mut().get_or_insert_with(Bands::new).count(spent);
        }
    }

    /// Adds a Produce or Fetch request to the samples of latency.
    pub fn sample(&self, api: ApiKey, stamps: &StageStamps, sender: impl Fn() -> Sender) {
        self.add_sample(api, Spent::of(stamps), sender);
    }

    #[inline]
    fn add_sample(&self, api: ApiKey, spent: Spent<'_>, sender: impl Fn() -> Sender) {
        let api = match api {
            ApiKey::Produce => Api::Produce,
            ApiKey::Fetch => Api::Fetch,
            _ => return,
        };
        self.recorder().count((spent.stamps.shard(self.shard), api), spent, sender);
    }

    /// Has the load and the pauses of this shard sampled, also if it only serves the connections of others.
    #[inline]
    pub(crate) fn keep_sampling(&self) {
        self.recorder().begin();
    }

    /// The requests of the current interval.
    pub fn recorder(&self) -> RefMut<'_, Recorder> {
        self.recorder.borrow_mut()
    }

    /// Number of the shard.
    pub fn shard(&self) -> u16 {
        self.shard
    }

    /// Adds to the traffic of a topic.
    #[inline]
    pub(super) fn traffic(&self, topic: TopicId, add: impl FnOnce(&mut Traffic)) {
        match &mut *self.last_topic.borrow_mut() {
            Some((last, traffic)) if *last == topic => add(traffic),
            last => {
                self.file_traffic(last.take());
                add(&mut last.insert((topic, Traffic::default())).1);
            }
        }
    }

    /// Counts a refused batch of a topic that exists.
    pub(crate) fn refused_for(&self, topic: TopicId) {
        self.traffic(topic, |traffic| traffic.refused += 1);
    }

    #[inline(never)]
    fn file_traffic(&self, last: Option<(TopicId, Traffic)>) {
        if let Some((topic, traffic)) = last {
            self.topics.borrow_mut().entry(topic).or_default().add(&traffic);
        }
    }

    /// Forgets the traffic of deleted topics.
    pub fn keep_topics(&self, is_there: impl Fn(TopicId) -> bool) {
        self.file_traffic(self.last_topic.take());
        self.topics.borrow_mut().retain(|topic, _| is_there(*topic));
    }

    /// The traffic of each topic for which `is_there` returns true; the others are removed.
    pub fn topics(&self, is_there: impl Fn(TopicId) -> bool) -> Vec<(TopicId, Traffic)> {
        self.keep_topics(is_there);
        self.topics.borrow().iter().map(|(topic, traffic)| (*topic, *traffic)).collect()
    }

    /// Counts batches that were committed without a follower.
    pub(crate) fn skipped(&self, follower: i32, batches: u64) {
        *self.skipped.borrow_mut().entry(follower).or_default() += batches;
    }

    /// Records a duration.
    pub fn time(&self, timing: Timing, us: u64) {
        record(&mut self.timings.borrow_mut()[timing as usize], PRECISE, us);
    }

    /// Records a poll that was all the shard's own.
    #[inline]
    pub(crate) fn short_turn(&self, us: u64) {
        record(&mut self.short_turns.borrow_mut(), PRECISE, us);
    }

    /// Records how long a task held the shard, if that was long.
    pub fn pause(&self, task: &'static str, cause: &'static str, us: u64) {
        record(self.pauses.borrow_mut().entry((task, cause)).or_default(), COARSE, us);
        self.recorder().pause(Pause { name: (task, cause), count: 1, longest_us: us });
    }

    /// Gives these tasks, and the APIs that were called, an empty distribution for each cause. A series that appeared with its first pause
    /// would hide that one from `increase()`, and their number would creep up for weeks.
    pub(crate) fn expect_pauses(&self, tasks: impl Iterator<Item = &'static str>, causes: &[&'static str]) {
        let mut pauses = self.pauses.borrow_mut();
        for task in tasks.chain(self.called_apis().map(|spec| spec.name)) {
            for cause in causes {
                pauses.entry((task, cause)).or_default();
            }
        }
    }

    /// A copy that can be sent to other shards.
    pub fn snapshot(&self) -> ShardSnapshot {
        let stages = self.stages.borrow();
        let distribution = |slot: &Option<Distribution>| slot.as_ref().map(Distribution::export);
        let none = || Buckets { cumulative: vec![0; BUCKET_BOUNDS_US.len()], count: 0, sum_us: 0 };
        let of_api = |spec: &ApiSpec| {
            let slot = api_slot(spec.key);
            let mine = &stages[slot];
            ApiSnapshot {
                api: spec.name,
                requests: self.requests[slot].get(),
                total: distribution(&mine[STAGE_COUNT]),
                stages: Stage::ALL.iter().filter_map(|s| Some((*s, distribution(&mine[*s as usize])?))).collect(),
                bands: self.bands_of(spec.key),
            }
        };
        let pauses = self.pauses.borrow();
        let errors = ErrorCode::ALL.iter().map(|code| (*code, self.errors[(i32::from(code.code()) + 1) as usize].get()));
        let mut timings: Vec<_> = self.timings.borrow().iter().map(distribution).collect();
        let short_turns = distribution(&self.short_turns.borrow());
        for timing in [Timing::Turn, Timing::TurnOwn] {
            super::node::add_if_any(&mut timings[timing as usize], &short_turns);
        }
        ShardSnapshot {
            shard: self.shard,
            counters: self.counters.iter().map(Cell::get).collect(),
            gauges: self.gauges.iter().map(Cell::get).collect(),
            apis: self.called_apis().map(of_api).collect(),
            errors: errors.filter(|(_, n)| *n > 0).map(|(code, n)| (code.name(), n)).collect(),
            skipped: self.skipped.borrow().clone().into_iter().collect(),
            timings,
            pauses: pauses.iter().map(|(&(task, cause), times)| (task, cause, distribution(times).unwrap_or_else(none))).collect(),
            ..ShardSnapshot::default()
        }
    }

    fn called_apis(&self) -> impl Iterator<Item = &'static ApiSpec> {
        api::ALL.iter().chain(api::OWN).filter(|spec| self.requests[api_slot(spec.key)].get() > 0)
    }

    fn bands_of(&self, api: ApiKey) -> Vec<Band> {
        let banded = BANDED.iter().position(|b| *b == api);
        banded.and_then(|at| self.bands[at].borrow().as_ref().map(|bands| bands.export())).unwrap_or_default()
    }
}

/// Counts one in a gauge while it lives.
#[must_use = "counts only while it is held"]
pub struct Held {
    metrics: Rc<ShardMetrics>,
    gauge: Gauge,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.metrics.shift(self.gauge, -1);
    }
}

/// A copy of one shard's metrics, sent over the mesh to the admin listener.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct ShardSnapshot {
    /// The shard.
    pub shard: u16,
    /// By [`Counter`].
    pub counters: Vec<u64>,
    /// By [`Gauge`].
    pub gauges: Vec<i64>,
    /// APIs that were called.
    pub apis: Vec<ApiSnapshot>,
    /// Number of responses by name of the error code.
    pub errors: Vec<(&'static str, u64)>,
    /// By follower, the batches that were committed without it.
    pub skipped: Vec<(i32, u64)>,
    /// By [`Timing`]; `None` before the first value.
    pub timings: Vec<Option<Buckets>>,
    /// Task, cause and lengths of pauses.
    pub pauses: Vec<(&'static str, &'static str, Buckets)>,
    /// The time that it stood still, by [`StandstillCause`].
    pub standstill_us: [u64; StandstillCause::ALL.len()],
    /// `latency.objective.ms`; 0 without one.
    pub objective_us: u64,
}

/// The counts of one API on one shard.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiSnapshot {
    /// Name of the API.
    pub api: &'static str,
    /// Completed requests.
    pub requests: u64,
    /// Time of whole requests.
    pub total: Option<Buckets>,
    /// Time by stage, for stages that took any.
    pub stages: Vec<(Stage, Buckets)>,
    /// Time by stage within bands of active time; empty for APIs without bands.
    pub bands: Vec<Band>,
}

/// The requests with an active time in one band. This shows in which stages slow requests spend their time, which distributions by stage
/// cannot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Band {
    /// Upper bound of the band, microseconds; `None` above the last bound.
    pub bound_us: Option<u64>,
    /// Requests in it.
    pub requests: u64,
    /// Their time by [`Stage`], microseconds.
    pub stage_us: [u64; STAGE_COUNT],
}

/// A distribution in the exported buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Buckets {
    /// Number of values at or below each of [`BUCKET_BOUNDS_US`].
    pub cumulative: Vec<u64>,
    /// Number of values.
    pub count: u64,
    /// Their sum, microseconds.
    pub sum_us: u64,
}

/// APIs whose stages are also summed by band.
const BANDED: [ApiKey; 2] = [ApiKey::Produce, ApiKey::Fetch];

/// One row per bound and one above the last: time of each stage in microseconds, then requests. 5.5 KiB.
struct Bands([[u64; STAGE_COUNT + 1]; BUCKET_BOUNDS_US.len() + 1]);

impl Bands {
    /// Not inlined, because it is built on the stack.
    #[cold]
    #[inline(never)]
    fn new() -> Box<Bands> {
        Box::new(Bands([[0; _]; _]))
    }

    #[inline]
    fn count(&mut self, spent: Spent<'_>) {
        let row = &mut self.0[spent.band];
        row[STAGE_COUNT] += 1;
        spent.by_stage().for_each(|(stage, us)| row[stage] += us);
    }

    fn export(&self) -> Vec<Band> {
        let bounds = BUCKET_BOUNDS_US.iter().map(|bound| Some(*bound)).chain([None]);
        let band = |(row, bound_us): (&[u64; STAGE_COUNT + 1], _)| {
            let mut stage_us = [0; STAGE_COUNT];
            stage_us.copy_from_slice(&row[..STAGE_COUNT]);
            Band { bound_us, requests: row[STAGE_COUNT], stage_us }
        };
        self.0.iter().zip(bounds).map(band).collect()
    }
}

/// The times of a finished request, with what several counts need of them.
#[derive(Clone, Copy)]
pub(super) struct Spent<'a> {
    pub(super) stamps: &'a StageStamps,
    pub(super) band: usize,
    /// One bit for each stage that has any time.
    stages: u32,
}

impl Spent<'_> {
    #[inline(always)]
    pub(super) fn of(stamps: &StageStamps) -> Spent<'_> {
        let active_us = stamps.active_us();
        let stages = stamps.stages_with_time();
        Spent { stamps, band: BUCKET_BOUNDS_US.partition_point(|bound| *bound < active_us), stages }
    }

    /// The number of each stage that has any time, and its microseconds.
    #[inline]
    pub(super) fn by_stage(mut self) -> impl Iterator<Item = (usize, u64)> {
        std::iter::from_fn(move || {
            let stage = *Stage::ALL.get(self.stages.trailing_zeros() as usize)?;
            self.stages &= self.stages - 1;
            Some((stage as usize, self.stamps.spent_us(stage).into()))
        })
    }
}

struct Distribution {
    histogram: Histogram,
    sum_us: u64,
}

impl Distribution {
    fn export(&self) -> Buckets {
        let mut per_bound = [0u64; BUCKET_BOUNDS_US.len() + 1];
        for bucket in self.histogram.iter().filter(|b| b.count() > 0) {
            // A bucket that extends over a bound is counted above it, so that exported times are never too low.
            let bound = BUCKET_BOUNDS_US.partition_point(|bound| *bound < bucket.end());
            per_bound[bound] += bucket.count();
        }
        let mut seen = 0;
        let cumulative = per_bound[..BUCKET_BOUNDS_US.len()].iter().map(|n| {
            seen += n;
            seen
        });
        let cumulative = cumulative.collect();
        Buckets { cumulative, count: per_bound.iter().sum(), sum_us: self.sum_us }
    }
}

fn record(slot: &mut Option<Distribution>, precision: u8, us: u64) {
    let distribution = slot.get_or_insert_with(|| Distribution {
        histogram: Histogram::new(precision, RANGE).expect("grouping power below value power below 65"),
        sum_us: 0,
    });
    let clamped = us.min((1 << RANGE) - 1);
    distribution.histogram.increment(clamped).expect("within the range by the clamp");
    distribution.sum_us = distribution.sum_us.wrapping_add(us);
}

fn empty(len: usize) -> Vec<Option<Distribution>> {
    std::iter::repeat_with(|| None).take(len).collect()
}

/// Kafka's keys are their own slots. Coreline's are far above those, and take the last ones.
fn api_slot(api: ApiKey) -> usize {
    match api.code() - ApiKey::ImportControl.code() {
        own @ 0.. => API_SLOTS - 1 - own as usize,
        _ => api.code() as usize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_poll_counts_in_both_distributions_of_polls() {
        let metrics = ShardMetrics::new(0);
        metrics.short_turn(7);
        metrics.time(Timing::Turn, 3_000);
        metrics.time(Timing::TurnOwn, 1_000);
        let timings = metrics.snapshot().timings;
        let sums = [Timing::Turn, Timing::TurnOwn].map(|timing| timings[timing as usize].as_ref().map(|all| (all.count, all.sum_us)));
        assert_eq!(sums, [Some((2, 3_007)), Some((2, 1_007))]);
    }

    #[test]
    fn every_api_and_error_has_a_slot_of_its_own() {
        let mut slots = std::collections::BTreeSet::new();
        for spec in api::ALL.iter().chain(api::OWN) {
            assert!(api_slot(spec.key) < API_SLOTS && slots.insert(api_slot(spec.key)), "{}", spec.name);
        }
        for code in ErrorCode::ALL {
            assert!((-1..ERROR_SLOTS as i16 - 1).contains(&code.code()), "{}", code.name());
        }
        assert!(BUCKET_BOUNDS_US.windows(2).all(|w| w[0] < w[1]));
    }

    #[test]
    fn a_snapshot_holds_what_was_counted_and_can_leave_the_thread() {
        fn sendable<T: Send + 'static>(_: &T) {}
        let metrics = ShardMetrics::new(3);
        metrics.inc(Counter::ConnectionsAccepted);
        metrics.add(Counter::BytesReceived, 100);
        metrics.total(Counter::Rescues, 5);
        metrics.set(Gauge::Partitions, 7);
        metrics.shift(Gauge::Connections, 2);
        metrics.shift(Gauge::Connections, -1);
        metrics.error(0);
        metrics.error(3);
        metrics.error(-1);
        metrics.error(i16::MIN);
        metrics.error(i16::MAX);
        let snapshot = metrics.snapshot();
        sendable(&snapshot);
        assert_eq!(snapshot.counters[Counter::BytesReceived as usize], 100);
        assert_eq!((metrics.counter(Counter::Rescues), metrics.gauge(Gauge::Connections)), (5, 1));
        assert_eq!(snapshot.errors, vec![("UNKNOWN_SERVER_ERROR", 1), ("UNKNOWN_TOPIC_OR_PARTITION", 1)]);
        assert!(snapshot.apis.is_empty());
    }

    #[test]
    fn stages_are_exported_in_cumulative_buckets() {
        let metrics = ShardMetrics::new(0);
        for flush_us in [10, 11, 40_000, 100_000_000] {
            let mut stamps = StageStamps::start(0);
            stamps.mark(Stage::Decode, 5);
            stamps.mark(Stage::Flush, 5 + flush_us);
            metrics.request(ApiKey::Produce, &stamps);
        }
        let snapshot = metrics.snapshot();
        let produce = &snapshot.apis[0];
        assert_eq!((produce.api, produce.requests, produce.stages.len()), ("Produce", 4, 2));
        let (stage, flush) = &produce.stages[1];
        assert_eq!((*stage, flush.count, flush.sum_us), (Stage::Flush, 4, 100_040_021));
        let at = |bound: u64| flush.cumulative[BUCKET_BOUNDS_US.iter().position(|b| *b == bound).expect("a bound")];
        assert_eq!((at(10), at(15), at(30_000), at(50_000), at(60_000_000)), (1, 2, 2, 3, 3));
        let sum: u64 = produce.stages.iter().map(|(_, b)| b.sum_us).sum();
        assert_eq!(Some(sum), produce.total.as_ref().map(|t| t.sum_us), "stages sum to the total");
    }

    #[test]
    fn bands_tell_which_stage_the_slow_requests_lost_their_time_in() {
        let metrics = ShardMetrics::new(0);
        for (flush_us, park_us) in [(10, 0), (10, 9_000_000), (900, 0), (100_000_000, 0)] {
            let mut stamps = StageStamps::start(0);
            stamps.mark(Stage::Decode, 5);
            stamps.mark(Stage::Flush, 5 + flush_us);
            stamps.mark(Stage::Park, 5 + flush_us + park_us);
            metrics.request(ApiKey::Produce, &stamps);
            metrics.request(ApiKey::Metadata, &stamps);
        }
        let snapshot = metrics.snapshot();
        let bands = |api: &str| snapshot.apis.iter().find(|a| a.api == api).map(|a| a.bands.clone()).expect("called");
        let seen: Vec<_> = bands("Produce")
            .iter()
            .filter(|b| b.requests > 0)
            .map(|b| (b.bound_us, b.requests, b.stage_us[Stage::Flush as usize]))
            .collect();
        assert_eq!(seen, vec![(Some(15), 2, 20), (Some(1_000), 1, 900), (None, 1, 100_000_000)], "parked time makes no request slow");
        assert_eq!((bands("Produce").len(), bands("Metadata").len()), (BUCKET_BOUNDS_US.len() + 1, 0));
    }
}
