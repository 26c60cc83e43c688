//! `Book`: decides which lines the log gets, ends its periods, and sets the threshold. Pure.
//!
//! Each client has an allowance of entries. Beyond it, its requests are added up and written once in a period, so that the entries of the
//! others stay for days.

use std::collections::BTreeMap;

use coreline_health::explain::log::{End, Kind, Line, Period, Stood};
use coreline_health::latency::BOUNDS_US;
use coreline_health::latency::samples::{BANDS, StandstillCause};

use super::groups::{Group, Groups};
use super::search::put_line;

/// The entries that a client may write at once, and those that it gains in each period.
const OF_CLIENT: (usize, usize) = (200, 2);
/// The same for all clients together.
const OF_NODE: (usize, usize) = (2_000, 40);
/// The clients whose allowance is not full. Further ones have none.
const CLIENTS_MAX: usize = 1_024;
/// For each period and cause. Beyond them, only one that is twice as long as the longest is written.
const STANDSTILLS_MAX: u32 = 20;
/// Without a setting, the threshold is this multiple of the median of Produce, within these limits.
const TIMES_USUAL: u64 = 5;
const LEARNED_US: (u64, u64) = (20_000, 1_000_000);
/// Fewer requests do not show what is usual.
const USUAL_REQUESTS_MIN: f64 = 1_000.0;
/// What a request counts after each period: half after an hour, so that an incident does not soon become usual.
const FADING: f64 = 0.99;

/// What the settings and the metadata say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// From when on a request is slow.
    pub threshold: Threshold,
    /// The nodes of the cluster.
    pub nodes: Vec<i32>,
}

/// From when on a request is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// Never.
    Off,
    /// From so many microseconds on.
    Fixed(u64),
    /// When it takes much longer than usual.
    Learned,
}

/// See the head of the file.
#[derive(Debug)]
pub(super) struct Book {
    /// The lines that are to be written.
    pub(super) text: String,
    rules: Rules,
    /// The open period. Its end is not set yet.
    period: Period,
    /// It has had requests, so another has to follow even if the node is idle.
    is_busy: bool,
    sums: Groups,
    used: BTreeMap<u64, usize>,
    used_by_all: usize,
    /// In the open period, by cause: their number, and the longest.
    standstills: BTreeMap<StandstillCause, (u32, i64)>,
    last_standstill: Option<Stood>,
    /// Produce requests by band.
    usual: [f64; BANDS],
}

impl Book {
    pub(super) fn new(rules: Rules, now_ms: i64) -> Book {
        let period = Period { from_ms: now_ms, until_ms: now_ms, threshold_us: None, lines: 0, nodes: Vec::new(), end: End::Next };
        let (text, sums, used, standstills) = Default::default();
        let mut book = Book {
            text,
            rules,
            period,
            is_busy: false,
            sums,
            used,
            used_by_all: 0,
            standstills,
            last_standstill: None,
            usual: [0.0; BANDS],
        };
        book.begin_period(now_ms);
        book
    }

    /// `None` while the log is off.
    pub(super) fn threshold_us(&self) -> Option<u64> {
        self.period.threshold_us
    }

    pub(super) fn set_rules(&mut self, rules: Rules, now_ms: i64) {
        if rules != self.rules {
            self.rules = rules;
            self.end_period(End::Next, now_ms);
        }
    }

    pub(super) fn add(&mut self, group: Group) {
        self.is_busy = true;
        let (client, weight) = (group.names.as_ref().map_or(0, |names| names.origin.client), group.weight());
        let used = self.used.get(&client).copied().or((self.used.len() < CLIENTS_MAX).then_some(0));
        let is_allowed = used.is_some_and(|used| used + weight <= OF_CLIENT.0) && self.used_by_all + weight <= OF_NODE.0;
        if group.likeness.kind == Kind::Throttled || !is_allowed {
            return self.sums.merge(group);
        }
        *self.used.entry(client).or_default() += weight;
        self.used_by_all += weight;
        self.write(&Line::Entry(group.entry().into()));
    }

    pub(super) fn add_standstill(&mut self, stood: Stood) {
        let length_ms = stood.until_ms - stood.from_ms;
        // All shards report one of the whole process.
        let is_known = |last: Stood| {
            last.cause == stood.cause && 10 * (last.until_ms.min(stood.until_ms) - last.from_ms.max(stood.from_ms)) > 9 * length_ms
        };
        let (count, longest_ms) = self.standstills.entry(stood.cause).or_default();
        if self.last_standstill.is_some_and(is_known) || *count >= STANDSTILLS_MAX && length_ms < 2 * *longest_ms {
            return;
        }
        (*count, *longest_ms) = (*count + 1, length_ms.max(*longest_ms));
        self.last_standstill = Some(stood);
        self.write(&Line::Standstill(stood));
    }

    /// Counts Produce requests by their time. Any call shows that the node has requests.
    pub(super) fn count_usual(&mut self, times: &[(u64, u32)]) {
        self.is_busy = true;
        for (us, requests) in times {
            self.usual[BOUNDS_US.partition_point(|bound| bound < us)] += f64::from(*requests);
        }
    }

    /// Requests were dropped on their way here. A line that is counted and not written keeps the period from vouching.
    pub(super) fn lose(&mut self) {
        self.period.lines += 1;
    }

    /// Ends a period after its time. False if the node is idle, so that the next one may last until it has requests again.
    pub(super) fn tick(&mut self, now_ms: i64) -> bool {
        self.usual.iter_mut().for_each(|requests| *requests *= FADING);
        self.used.values_mut().for_each(|used| *used = used.saturating_sub(OF_CLIENT.1));
        self.used.retain(|_, used| *used > 0);
        self.used_by_all = self.used_by_all.saturating_sub(OF_NODE.1);
        self.end_period(End::Next, now_ms);
        std::mem::take(&mut self.is_busy)
    }

    pub(super) fn end_period(&mut self, end: End, now_ms: i64) {
        let lines = self.last_lines(end, now_ms);
        self.text += &lines;
        self.begin_period(now_ms);
    }

    /// The lines that would end the open period now.
    pub(super) fn last_lines(&self, end: End, now_ms: i64) -> String {
        let mut text = String::new();
        self.sums.0.iter().for_each(|sum| put_line(&mut text, self.period.from_ms, &Line::Entry(sum.entry().into())));
        let period = Period { until_ms: now_ms, lines: self.period.lines + self.sums.0.len() as u64, end, ..self.period.clone() };
        put_line(&mut text, self.period.from_ms, &Line::Period(period));
        text
    }

    fn begin_period(&mut self, now_ms: i64) {
        self.sums.0.clear();
        self.standstills.clear();
        self.period.threshold_us = match self.rules.threshold {
            Threshold::Off => None,
            Threshold::Fixed(us) => Some(us),
            Threshold::Learned => Some((TIMES_USUAL * self.median_us().unwrap_or(0)).clamp(LEARNED_US.0, LEARNED_US.1)),
        };
        (self.period.from_ms, self.period.lines) = (now_ms, 0);
        self.period.nodes.clone_from(&self.rules.nodes);
    }

    fn median_us(&self) -> Option<u64> {
        let mut above = Some(self.usual.iter().sum::<f64>()).filter(|all| *all >= USUAL_REQUESTS_MIN)? / 2.0;
        let band = self.usual.iter().position(|requests| {
            above -= requests;
            above <= 0.0
        })?;
        Some(BOUNDS_US[band.min(BOUNDS_US.len() - 1)])
    }

    fn write(&mut self, line: &Line) {
        self.period.lines += 1;
        put_line(&mut self.text, self.period.from_ms, line);
    }
}
