//! `Ledger`: the seconds of `watch` until they are settled, the periods that they make, and the totals for the metrics. Pure.
//!
//! The same number of records is due in every second. A second is settled when all of them are acknowledged and read, or after the timeout.
//! What is missing then has failed, whether it was refused, lost or never sent. So an outage counts although it has no samples.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use coreline_health::latency::BOUNDS_US;

use super::placement::Spare;
use crate::client::obstacle::Obstacle;
use crate::load::cells::Part;
use crate::objective::{Comparison, Figure, Objective, Term};
use crate::result::conclusion::Holds;
use crate::result::figures::metric;
use crate::result::merge::{add_histograms, add_nodes};
use crate::result::{ByNode, Measured, Metric};
use crate::stats::latency::Latency;

/// The windows of availability and burn rate, with their seconds; the longest last.
pub(super) const WINDOWS: [(&str, usize); 2] = [("5m", 300), ("1h", 3_600)];
/// Seconds beyond the timeout, in which the load thread reports.
const REPORTED_S: u32 = 2;

/// Seconds of `watch`: one that is open, or those of a period.
#[derive(Debug, Default)]
pub(super) struct Period {
    pub(super) from_s: u32,
    /// `scheduled`, `acked` and `received` are of the records that were due in it.
    pub(super) measured: Measured,
    pub(super) errors: BTreeMap<&'static str, u64>,
    pub(super) lost: u64,
    /// Those of a period that are judged.
    pub(super) seconds: Vec<Second>,
}

/// What became of the records that were due in one second.
#[derive(Debug)]
pub(super) struct Second {
    pub(super) at_s: u32,
    pub(super) due: u64,
    /// Not acknowledged or not read in time.
    pub(super) missing: u64,
    pub(super) nodes: ByNode,
    /// Of the requests that ended in it.
    pub(super) errors: BTreeMap<&'static str, u64>,
}

/// What is exported of a node.
#[derive(Debug, Default)]
pub(super) struct NodeTotals {
    pub(super) is_up: bool,
    pub(super) spare: Option<Spare>,
    pub(super) partitions: u32,
    pub(super) failed: u64,
    /// Until the acknowledgement, and until the reader has it.
    pub(super) times: [Buckets; 2],
}

/// Records by band of [`BOUNDS_US`], with one more for the rest.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    pub(super) records: BTreeMap<usize, u64>,
    pub(super) sum_s: f64,
}

/// A limit on a percentile, which leaves a budget of slow records.
#[derive(Debug)]
pub(super) struct Budget {
    pub(super) term: Term,
    /// The share of the records that may be slow.
    allowed: f64,
    /// Since the start; those that failed are among them.
    pub(super) slow: u64,
    recent: VecDeque<u32>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    rate: u32,
    period_s: u32,
    timeout_s: u32,
    /// At most those of one timeout.
    open: BTreeMap<u32, Period>,
    /// The first second that is not settled.
    next_s: u32,
    left_out: Range<u32>,
    period: Period,
    /// The records of each recent second that were not read in time.
    unread: VecDeque<u32>,
    pub(super) budgets: Vec<Budget>,
    pub(super) nodes: BTreeMap<i32, NodeTotals>,
    /// Due, acknowledged, received.
    pub(super) records: [u64; 3],
    pub(super) errors: BTreeMap<&'static str, u64>,
    pub(super) lost: u64,
    /// The watcher's own troubles at present, each with its node if it has one.
    pub(super) obstacles: BTreeSet<(Obstacle, Option<i32>)>,
    /// By [`Holds`].
    pub(super) periods: [u64; 3],
}

fn add_counts<K: Ord + Copy, N: std::ops::AddAssign + Copy + Default>(sums: &mut BTreeMap<K, N>, more: &BTreeMap<K, N>) {
    more.iter().for_each(|(key, count)| *sums.entry(*key).or_default() += *count);
}

fn remember(recent: &mut VecDeque<u32>, count: u64) {
    recent.truncate(WINDOWS[WINDOWS.len() - 1].1 - 1);
    recent.push_front(count as u32);
}

impl Ledger {
    pub(super) fn new(objective: &Objective, rate: u32, period_s: u32, timeout_s: u32) -> Ledger {
        let budget = |term: &Term| match (term.figure, term.comparison) {
            (Figure::Quantile(_, quantile), Comparison::Below | Comparison::AtMost) => {
                Some(Budget { term: term.clone(), allowed: 1.0 - quantile, slow: 0, recent: VecDeque::new() })
            }
            _ => None,
        };
        let mut seen = BTreeSet::new();
        let budgets = objective.terms.iter().filter(|term| seen.insert(term.to_string())).filter_map(budget).collect();
        Ledger { rate, period_s, timeout_s, budgets, ..Ledger::default() }
    }

    /// The nodes of the cluster with the partitions that they lead. Others are no longer exported.
    pub(super) fn set_nodes(&mut self, nodes: impl Iterator<Item = (i32, u32)>) {
        let mut known = std::mem::take(&mut self.nodes);
        let new = || NodeTotals { is_up: true, ..NodeTotals::default() };
        self.nodes = nodes.map(|(node, partitions)| (node, NodeTotals { partitions, ..known.remove(&node).unwrap_or_else(new) })).collect();
    }

    pub(super) fn set_up(&mut self, node: i32, is_up: bool, spare: Option<Spare>) {
        if let Some(totals) = self.nodes.get_mut(&node) {
            totals.is_up = is_up;
            totals.spare = spare;
        }
    }

    /// Counts records as lost that no reader will miss, because their topic is gone.
    pub(super) fn lose(&mut self, second: u32, records: u64) {
        self.lost += records;
        self.open.entry(second.max(self.next_s)).or_default().lost += records;
    }

    /// The records that were due in these seconds count nowhere.
    pub(super) fn leave_out(&mut self, seconds: Range<u32>) {
        self.left_out = if self.left_out.end > self.next_s { self.left_out.start..seconds.end } else { seconds };
    }

    pub(super) fn add(&mut self, Part { second, counts, latency, nodes, trouble }: Part) {
        let lost: u64 = trouble.losses.iter().map(|loss| loss.records).sum();
        self.lost += lost;
        add_counts(&mut self.errors, &trouble.errors);
        trouble.failed.iter().for_each(|(node, records)| _ = self.nodes.entry(*node).and_modify(|totals| totals.failed += records));
        // An event of a settled second counts in the next one. A record that comes so late has failed already.
        let open = self.open.entry(second.max(self.next_s)).or_default();
        open.measured.counts.add(&counts);
        open.lost += lost;
        add_counts(&mut open.errors, &trouble.errors);
        if second >= self.next_s {
            add_histograms(&mut open.measured.latency, &latency.into_iter().collect());
            add_nodes(&mut open.measured.nodes, &nodes);
        }
    }

    /// Settles what can be settled in this second, and returns the periods that are complete.
    pub(super) fn settle(&mut self, now_s: u32) -> Vec<Period> {
        let mut periods = Vec::new();
        loop {
            let is_whole = self.open.get(&self.next_s).is_some_and(|open| self.through(open) == [u64::from(self.rate); 2]);
            if self.next_s >= now_s || !is_whole && now_s <= self.next_s + self.timeout_s + REPORTED_S {
                return periods;
            }
            let second = self.open.remove(&self.next_s).unwrap_or_default();
            self.period.lost += second.lost;
            if !self.left_out.contains(&self.next_s) {
                self.book(second);
            }
            self.next_s += 1;
            if self.next_s.is_multiple_of(self.period_s) {
                periods.push(std::mem::replace(&mut self.period, Period { from_s: self.next_s, ..Period::default() }));
            }
        }
    }

    /// The records of a second that are acknowledged, and those that are read. A retry may have stored one twice.
    fn through(&self, second: &Period) -> [u64; 2] {
        let count = |metric| second.measured.latency.get(&metric).map_or(0, Latency::count).min(self.rate.into());
        [Metric::ProduceResponse, Metric::E2eResponse].map(count)
    }

    fn book(&mut self, mut second: Period) {
        let (due, [acked, received]) = (u64::from(self.rate), self.through(&second));
        let counts = &mut second.measured.counts;
        (counts.scheduled, counts.acked, counts.received, counts.awaited, counts.arrived) = (due, acked, received, 0, 0);
        self.records.iter_mut().zip([due, acked, received]).for_each(|(total, more)| *total += more);
        remember(&mut self.unread, due - received);
        for budget in &mut self.budgets {
            let times = budget.term.figure.latency().and_then(|latency| second.measured.latency.get(&metric(latency)));
            let slow = due.saturating_sub(times.map_or(0, |times| times.count() - times.count_above(budget.term.value as u64)));
            budget.slow += slow;
            remember(&mut budget.recent, slow);
        }
        for (node, latency) in &second.measured.nodes {
            let Some(totals) = self.nodes.get_mut(node) else { continue };
            for (buckets, metric) in totals.times.iter_mut().zip([Metric::ProduceResponse, Metric::E2eResponse]) {
                for (_, ns, records) in latency.get(&metric).into_iter().flat_map(Latency::buckets) {
                    *buckets.records.entry(BOUNDS_US.partition_point(|us| us * 1_000 < ns)).or_default() += records;
                    buckets.sum_s += (ns * records) as f64 / 1e9;
                }
            }
        }
        let Period { measured, errors, seconds, .. } = &mut self.period;
        measured.seconds += 1.0;
        measured.counts.add(&second.measured.counts);
        add_histograms(&mut measured.latency, &second.measured.latency);
        add_nodes(&mut measured.nodes, &second.measured.nodes);
        add_counts(errors, &second.errors);
        seconds.push(Second {
            at_s: self.next_s,
            due,
            missing: due - acked.min(received),
            nodes: second.measured.nodes,
            errors: second.errors,
        });
    }

    /// Counts the answer for a period.
    pub(super) fn count(&mut self, holds: Holds) {
        self.periods[holds as usize] += 1;
    }

    /// The share of the last seconds' records that a series of counts has; `None` before the first.
    fn share(&self, recent: &VecDeque<u32>, seconds: usize) -> Option<f64> {
        let due = recent.len().min(seconds) as f64 * f64::from(self.rate);
        (due > 0.0).then(|| recent.iter().take(seconds).map(|count| f64::from(*count)).sum::<f64>() / due)
    }

    /// The share of the records that were read within the timeout.
    pub(super) fn availability(&self, seconds: usize) -> Option<f64> {
        self.share(&self.unread, seconds).map(|unread| 1.0 - unread)
    }

    /// How many times as many records were slow as the term allows.
    pub(super) fn burn_rate(&self, budget: &Budget, seconds: usize) -> Option<f64> {
        self.share(&budget.recent, seconds).map(|slow| slow / budget.allowed)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::stats::latency::Recorder;

    /// 100 records a second, in periods of 10 s, with a timeout of 3 s.
    pub(in crate::watch) fn ledger() -> Ledger {
        let mut ledger = Ledger::new(&Objective::parse("p99(e2e) < 50ms and errors == 0").unwrap(), 100, 10, 3);
        ledger.set_nodes([(1, 1), (2, 1)].into_iter());
        ledger
    }

    /// So many records of a node that took this long.
    pub(in crate::watch) fn part(second: u32, node: i32, records: u64, ms: u64) -> Part {
        let mut recorder = Recorder::default();
        recorder.record(ms * 1_000_000, records);
        let times = recorder.take().unwrap();
        let latency = vec![(Metric::ProduceResponse, times.clone()), (Metric::E2eResponse, times)];
        Part { second, nodes: [(node, latency.iter().cloned().collect())].into(), latency, ..Part::default() }
    }

    #[test]
    fn a_period_is_complete_with_its_last_record_and_the_burn_rate_is_the_share_of_its_budget() {
        let mut ledger = ledger();
        for second in 0..10 {
            assert!(ledger.settle(second).is_empty());
            ledger.add(part(second, 1, 95, 2));
            ledger.add(part(second, 2, 5, 80));
        }
        assert_eq!(ledger.settle(10)[0].measured.counts.received, 1_000);
        assert!((ledger.burn_rate(&ledger.budgets[0], 300).unwrap() - 5.0).abs() < 1e-9);
        assert_eq!((ledger.availability(300), ledger.budgets.len()), (Some(1.0), 1));
    }

    #[test]
    fn an_outage_counts_without_any_sample_and_a_record_that_comes_too_late_does_not_undo_it() {
        let mut ledger = ledger();
        (0..5).for_each(|second| ledger.add(part(second, 1, 100, 2)));
        assert!(ledger.settle(14).is_empty(), "the records of second 9 may still come");
        let [period] = &ledger.settle(15)[..] else { panic!("one period") };
        assert_eq!((period.measured.counts.scheduled, period.measured.counts.acked, period.seconds[5].missing), (1_000, 500, 100));
        ledger.add(part(7, 1, 100, 9_000));
        assert_eq!((ledger.availability(300), ledger.availability(5), ledger.records), (Some(0.5), Some(0.0), [1_000, 500, 500]));
        assert!((ledger.burn_rate(&ledger.budgets[0], 300).unwrap() - 50.0).abs() < 1e-9);
    }

    #[test]
    fn a_day_leaves_no_more_than_an_hour_behind_and_a_pause_of_the_watcher_is_no_outage() {
        let mut ledger = ledger();
        ledger.leave_out(0..86_000);
        assert_eq!((ledger.settle(86_000).len(), ledger.availability(300)), (8_599, None));
        ledger.settle(2 * 86_400);
        assert_eq!((ledger.unread.len(), ledger.budgets[0].recent.len(), ledger.open.len()), (3_600, 3_600, 0));
    }
}
