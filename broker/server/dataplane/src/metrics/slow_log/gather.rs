//! A shard's side of the log: picks the requests, and keeps them until its task passes them on. It takes no lock and touches no file.

use std::cell::RefCell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use coreline_health::explain::log::Kind;
use coreline_health::latency::samples::NAME_CHARS_MAX;
use coreline_health::latency::{Api, Cause};
use coreline_wire::TopicId;

use super::groups::{Groups, Likeness, Names, Origin, Slowest, Times};
use super::spans::Spans;
use super::writer;
use crate::stage::{STAGE_COUNT, Stage, StageStamps};
use crate::time;

/// A client that sends this soon after a quota has let it go has been waiting for that.
const RELEASED_WITHIN_US: u64 = 50_000;

thread_local! {
    /// With the waker of the task that waits for the first of them.
    static GATHERED: RefCell<(Groups, Option<Waker>)> = const { RefCell::new((Groups(Vec::new()), None)) };
}

/// A request that has its response.
#[derive(Clone, Copy)]
pub(crate) struct Answered<'a> {
    pub(crate) api: Api,
    pub(crate) stamps: &'a StageStamps,
    pub(crate) spans: &'a Spans,
    /// The shard of its connection.
    pub(crate) shard: u16,
    pub(crate) muted: Option<Muted>,
    pub(crate) client_id: Option<&'a str>,
    pub(crate) user: &'a str,
    pub(crate) peer: SocketAddr,
}

/// The last time that a quota kept a connection from being read, on the clock of `monotonic_us`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Muted {
    pub(crate) from_us: u64,
    pub(crate) until_us: u64,
}

impl Muted {
    /// The stages of a request that may have lain in its socket meanwhile. It has that time in the stages before its start, and the
    /// result has it in `throttle`.
    #[cold]
    pub(crate) fn charge(self, stamps: &StageStamps) -> StageStamps {
        let (mut charged, intended_us) = (*stamps, self.until_us.saturating_sub(stamps.last_us() - stamps.total_us()));
        let mut left_us = intended_us;
        for stage in [Stage::OrderWait, Stage::Receive, Stage::SocketWait, Stage::ShardWait] {
            let us = left_us.min(stamps.spent_us(stage).into());
            charged.excuse(stage, us);
            left_us -= us;
        }
        charged.throttle((intended_us - left_us).max(stamps.spent_us(Stage::Throttle).into()) / 1_000);
        charged
    }
}

/// False for a request that [`note`] leaves out, unless it was refused or its connection was muted.
#[inline(always)]
pub(crate) fn is_slow(stamps: &StageStamps) -> bool {
    stamps.active_us() >= writer::threshold_us()
}

/// Keeps a request for the log, if it belongs there.
pub(crate) fn note(request: &Answered<'_>) {
    let Some((kind, stage_us)) = judge(request, writer::threshold_us()) else { return };
    let at_ms = time::now_ms() - (time::monotonic_us().saturating_sub(request.stamps.last_us()) / 1_000) as i64;
    GATHERED.with_borrow_mut(|(groups, waker)| {
        add(groups, request, kind, stage_us, at_ms);
        waker.take().into_iter().for_each(Waker::wake);
    });
}

/// Ready when there is something to pass on.
pub(crate) fn poll_gathered(cx: &Context<'_>) -> Poll<()> {
    GATHERED.with_borrow_mut(|(groups, waker)| {
        *waker = groups.0.is_empty().then(|| cx.waker().clone());
        if waker.is_some() { Poll::Pending } else { Poll::Ready(()) }
    })
}

/// Hands this shard's requests to the thread.
pub(crate) fn pass_on(name: impl Fn(TopicId) -> Option<Arc<str>>) {
    let mut groups = GATHERED.with_borrow_mut(|(groups, _)| std::mem::take(&mut groups.0));
    if !groups.is_empty() {
        groups.iter_mut().for_each(|group| group.name_topics(&name));
        writer::hand_in(groups);
    }
}

/// Why a request belongs into the log, and the stages that count for that.
pub(super) fn judge(request: &Answered<'_>, threshold_us: u64) -> Option<(Kind, [u32; STAGE_COUNT])> {
    if threshold_us == writer::OFF {
        return None;
    }
    let stamps = request.muted.map_or(*request.stamps, |muted| muted.charge(request.stamps));
    let mut stage_us = Stage::ALL.map(|stage| stamps.spent_us(stage));
    stage_us[Stage::Park as usize] = 0;
    let mut throttle_us = std::mem::take(&mut stage_us[Stage::Throttle as usize]);
    let began_us = stamps.last_us() - stamps.total_us();
    let short = |us: u64| u32::try_from(us).unwrap_or(u32::MAX);
    if let Some(muted) = request.muted.filter(|muted| began_us <= muted.until_us + RELEASED_WITHIN_US) {
        throttle_us = throttle_us.max(short(muted.until_us - muted.from_us));
    }
    let own_us: u64 = stage_us.iter().copied().map(u64::from).sum();
    // What is slow only beside a much longer throttle time is the quota's.
    if own_us >= threshold_us.max(u64::from(throttle_us) / 2) {
        Some((Kind::Slow, stage_us))
    } else if request.spans.has_refusal() {
        Some((Kind::Refused, stage_us))
    } else {
        (u64::from(throttle_us) >= threshold_us.max(1))
            .then(|| (Kind::Throttled, Stage::ALL.map(|stage| if stage == Stage::Throttle { throttle_us } else { 0 })))
    }
}

pub(super) fn add(groups: &mut Groups, request: &Answered<'_>, kind: Kind, stage_us: [u32; STAGE_COUNT], at_ms: i64) {
    let Answered { api, stamps, spans, peer, .. } = *request;
    let causes = Stage::ALL.map(|stage| (stage_us[stage as usize] > 0).then(|| Cause::of(stage.name())));
    let time_of =
        |cause: &Cause| -> u64 { causes.iter().zip(stage_us).filter(|(own, _)| **own == Some(*cause)).map(|(_, us)| u64::from(us)).sum() };
    let cause = causes.into_iter().flatten().max_by_key(time_of).filter(|_| kind != Kind::Refused).unwrap_or(Cause::Other);
    let follower = stamps.follower().filter(|_| cause == Cause::SlowFollower).map(i32::from);
    let total_us: u64 = stage_us.iter().copied().map(u64::from).sum();
    let slowest = Slowest { at_ms, total_us, stage_us, shard: stamps.shard(request.shard), partition: stamps.partition(), peer };
    let times = Times { requests: 1, from_ms: at_ms - (total_us / 1_000) as i64, until_ms: at_ms, least_us: total_us, slowest };
    let (client_id, user) = (request.client_id.map(cut), cut(request.user));
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let origin = Origin { user: hasher.hash_one(user), client: hasher.hash_one((user, client_id)), peer };
    let names = || Some(Names { origin, client_id: client_id.map(str::to_owned), user: user.to_owned() });
    let group = groups.add(Likeness { api, kind, cause, follower }, Some(origin), times, kind == Kind::Slow, names);
    spans.listed.iter().for_each(|span| group.spans.add(*span));
    group.spans.has_more |= spans.has_more;
    group.error = group.error.or(spans.error);
}

fn cut(name: &str) -> &str {
    name.char_indices().nth(NAME_CHARS_MAX).map_or(name, |(at, _)| &name[..at])
}
