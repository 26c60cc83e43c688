//! `Recorder`: the Produce and Fetch requests that a shard has answered in the current interval, by band and by the shard they count on.
//!
//! It allocates only when it first meets a shard. `shard/node/latency.rs` empties it into the node's history.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use coreline_health::latency::samples::{BANDS, NAME_CHARS_MAX};
use coreline_health::latency::{Api, Scope};
use coreline_metadata::access::Principal;
use coreline_wire::TopicId;

use super::history::{PAUSES_MAX, Pause, Row, SLOWEST_PER_INTERVAL, Sample, Slow};
use super::shard::Spent;
use super::watches::Watches;
use crate::stage::{STAGE_COUNT, StageStamps};
use crate::time;

/// Who has sent a request. Making one allocates nothing.
#[derive(Debug)]
pub struct Sender {
    /// The client's name for itself.
    pub client_id: Option<Rc<str>>,
    /// Its user.
    pub principal: Principal,
    /// Its address.
    pub peer: SocketAddr,
}

/// See the head of the file.
#[derive(Debug, Default)]
pub struct Recorder {
    /// By shard, API and band: one more than the place in `rows`, or 0.
    places: Vec<[[u32; BANDS]; 2]>,
    rows: Vec<Row<u64>>,
    /// By API. Those that a quota has delayed come second, so that they take no place from the others.
    slowest: [[Slowest; 2]; 2],
    pauses: Vec<Pause>,
    watches: Watches,
    is_in_use: bool,
    /// Waits for the first request.
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct Slowest {
    slots: [Option<Slot>; SLOWEST_PER_INTERVAL],
    /// The time of the request in each slot.
    times_us: [u64; SLOWEST_PER_INTERVAL],
    quickest: usize,
}

#[derive(Debug)]
struct Slot {
    shard: u16,
    stamps: StageStamps,
    sender: Sender,
    topic: Option<Arc<str>>,
}

impl Recorder {
    /// Counts a request. `sender` is called only for one of the slowest, and while a client is watched.
    pub(super) fn count(&mut self, (shard, api): (u16, Api), spent: Spent<'_>, sender: impl Fn() -> Sender) {
        let Spent { stamps, band, .. } = spent;
        self.begin();
        if !self.watches.is_empty() {
            self.watches.count((shard, api), spent, &sender);
        }
        if self.places.len() <= usize::from(shard) {
            self.places.resize(usize::from(shard) + 1, [[0; BANDS]; 2]);
            self.rows.reserve(self.places.len() * 2 * BANDS - self.rows.len());
        }
        let place = &mut self.places[usize::from(shard)][api as usize][band];
        if *place == 0 {
            self.rows.push(Row { key: (shard, api, band as u8), requests: 0, stage_us: [0; STAGE_COUNT] });
            *place = self.rows.len() as u32;
        }
        let row = &mut self.rows[*place as usize - 1];
        row.requests = row.requests.saturating_add(1);
        spent.by_stage().for_each(|(stage, us)| row.stage_us[stage] += us);

        let Slowest { slots, times_us, quickest } = &mut self.slowest[api as usize][usize::from(stamps.is_mostly_throttled())];
        if stamps.active_us() > times_us[*quickest] {
            (slots[*quickest], times_us[*quickest]) =
                (Some(Slot { shard, stamps: *stamps, sender: sender(), topic: None }), stamps.active_us());
            *quickest = (0..SLOWEST_PER_INTERVAL).min_by_key(|slot| times_us[*slot]).unwrap_or(0);
        }
    }

    /// Counts the requests of a scope apart from now on, and returns since when it does. `topic` is the id of the scope's topic.
    pub fn watch(&mut self, scope: &Arc<Scope>, topic: Option<TopicId>, now_ms: i64) -> i64 {
        self.watches.ask(scope, topic, now_ms)
    }

    /// Begins an interval, unless one is open.
    pub(super) fn begin(&mut self) {
        if !std::mem::replace(&mut self.is_in_use, true) {
            self.pauses.reserve(PAUSES_MAX);
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    pub(super) fn pause(&mut self, pause: Pause) {
        if self.is_in_use {
            pause.add_to(&mut self.pauses);
        }
    }

    /// Ready from the first request of an interval on.
    pub(crate) fn poll_in_use(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.waker = (!self.is_in_use).then(|| cx.waker().clone());
        if self.is_in_use { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Looks up the topics of the slowest requests that have no name yet.
    pub(crate) fn name_topics(&mut self, name: &dyn Fn(TopicId) -> Option<Arc<str>>) {
        self.watches.name_topics(name);
        for slot in self.slowest.iter_mut().flatten().flat_map(|slowest| &mut slowest.slots).flatten().filter(|slot| slot.topic.is_none()) {
            slot.topic = slot.stamps.partition().and_then(|partition| name(partition.topic));
        }
    }

    /// The requests so far, and the pauses.
    pub fn sample(&self, at_ms: i64) -> (Sample, Vec<Pause>) {
        let (now_ms, now_us) = (time::now_ms(), time::monotonic_us());
        let short = |name: &str| name.chars().take(NAME_CHARS_MAX).collect::<String>();
        let slots_of = |api: Api| self.slowest[api as usize].iter().flat_map(|slowest| &slowest.slots).flatten();
        let slots = Api::ALL.into_iter().flat_map(|api| slots_of(api).map(move |slot| (api, slot)));
        let slowest = slots.map(|(api, Slot { shard, stamps, sender, topic })| Slow {
            api,
            at_ms: now_ms - (now_us.saturating_sub(stamps.last_us()) / 1000) as i64,
            shard: *shard,
            stamps: *stamps,
            topic: topic.clone(),
            client_id: sender.client_id.as_deref().map(short),
            user: short(sender.principal.name()),
            peer: sender.peer,
        });
        let mut rows: Vec<_> =
            self.rows.iter().map(|row| Row { key: row.key, requests: row.requests, stage_us: row.stage_us.map(|us| us as f32) }).collect();
        rows.sort_unstable_by_key(|row| row.key);
        let sample =
            Sample { at_ms, rows, slowest: slowest.map(Arc::new).collect(), loads: Vec::new(), scopes: self.watches.samples(at_ms) };
        (sample, self.pauses.clone())
    }

    /// Ends the interval and keeps the memory.
    pub fn clear(&mut self, now_ms: i64) {
        self.watches.clear(now_ms);
        self.places.fill([[0; BANDS]; 2]);
        self.rows.clear();
        self.pauses.clear();
        (self.slowest, self.is_in_use) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stage::Stage;

    #[test]
    fn the_slowest_are_kept_in_any_order_and_an_idle_shard_has_no_interval() {
        let (mut recorder, cx) = (Recorder::default(), Context::from_waker(Waker::noop()));
        for us in (0..100).map(|n| n * 37 % 100) {
            let mut stamps = StageStamps::start(0);
            stamps.mark(Stage::Flush, us);
            let sender = || Sender { client_id: Some("ü".repeat(999).into()), principal: Principal::ANONYMOUS, peer: ([0; 4], 1).into() };
            let mut spent = Spent::of(&stamps);
            spent.band = 3;
            recorder.count((us as u16 % 2, Api::Fetch), spent, sender);
        }
        let (sample, _) = recorder.sample(0);
        let mut slowest: Vec<u64> = sample.slowest.iter().map(|slow| slow.stamps.active_us()).collect();
        slowest.sort_unstable();
        assert_eq!(slowest, Vec::from_iter(84..100));
        assert_eq!(sample.slowest[0].client_id, Some("ü".repeat(NAME_CHARS_MAX)));
        let rows: Vec<_> = sample.rows.iter().map(|row| (row.key.0, row.requests, row.stage_us[Stage::Flush as usize])).collect();
        assert_eq!(rows, [(0, 50, 2_450.0), (1, 50, 2_500.0)]);
        assert!(recorder.poll_in_use(&cx).is_ready());
        recorder.clear(0);
        assert!(recorder.poll_in_use(&cx).is_pending());
    }
}
