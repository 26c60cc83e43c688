//! `Cells`: the measurements of a load thread by second, sent to the main thread at the end of each second.
//!
//! Counts belong to the second of the event, latencies to the second in which the record was due. Only a few seconds are kept; older ones
//! are sent. If one of them is needed again, it starts empty, and the receiver adds the parts.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use crate::result::{ByNode, Counts, Loss, Metric};
use crate::stats::latency::{Latency, Recorder};

/// Seconds kept dense, at most [`Metric::ALL`] x 250 KB each for each node.
const LIVE: usize = 4;
const SECOND: u64 = 1_000_000_000;

/// A part of a second.
#[derive(Debug, Default)]
pub struct Part {
    /// Seconds from the start of the schedule.
    pub second: u32,
    /// What happened.
    pub counts: Counts,
    /// Latencies of the records due then.
    pub latency: Vec<(Metric, Latency)>,
    /// The same by node, without the lateness.
    pub nodes: ByNode,
    /// What went wrong in it.
    pub trouble: Trouble,
}

/// The details of errors and losses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Trouble {
    /// Errors by kind.
    pub errors: BTreeMap<&'static str, u64>,
    /// Records that were given up, by the leader of their partition.
    pub failed: BTreeMap<i32, u64>,
    /// Only of a load that never ends; the others are checked at their end.
    pub losses: Vec<Loss>,
}

/// Recorder of a thread.
#[derive(Debug)]
pub struct Cells {
    start_ns: u64,
    live: Vec<Cell>,
    /// Index of the cell used last.
    recent: usize,
    used: u64,
    second: u32,
    /// Counts of the current second.
    pub counts: Counts,
    /// Of the current second.
    pub(super) trouble: Trouble,
    errors: BTreeMap<&'static str, u64>,
    /// The place of the recorders in use and the id of their node; place 0 is that of no node.
    node: (usize, i32),
    out: Sender<Part>,
}

#[derive(Debug)]
struct Cell {
    from_ns: u64,
    second: u32,
    used: u64,
    recorders: Vec<(i32, [Option<Box<Recorder>>; Metric::ALL.len()])>,
}

impl Cell {
    fn new(start_ns: u64, second: u32) -> Cell {
        Cell { from_ns: start_ns + u64::from(second) * SECOND, second, used: 0, recorders: Default::default() }
    }

    fn take(&mut self) -> Part {
        let (mut all, mut nodes) = (BTreeMap::<Metric, Latency>::new(), ByNode::new());
        for (place, (node, recorders)) in self.recorders.iter_mut().enumerate() {
            let taken = Metric::ALL.iter().zip(recorders).filter_map(|(metric, recorder)| Some((*metric, recorder.as_mut()?.take()?)));
            for (metric, latency) in taken {
                all.entry(metric).or_default().merge(&latency);
                if place > 0 {
                    nodes.entry(*node).or_default().insert(metric, latency);
                }
            }
        }
        Part { second: self.second, latency: all.into_iter().collect(), nodes, ..Part::default() }
    }
}

impl Cells {
    /// Records from `start_ns` on; an earlier time counts as the first second.
    pub fn new(start_ns: u64, out: Sender<Part>) -> Cells {
        Cells {
            start_ns,
            live: vec![Cell::new(start_ns, 0)],
            recent: 0,
            used: 0,
            second: 0,
            counts: Counts::default(),
            trouble: Trouble::default(),
            errors: BTreeMap::new(),
            node: (0, -1),
            out,
        }
    }

    /// Sets the start as soon as it is known. Earlier data counts for the first second.
    pub(crate) fn start_at(&mut self, start_ns: u64) {
        if self.start_ns != start_ns {
            self.flush();
            self.start_ns = start_ns;
            self.live = vec![Cell::new(start_ns, 0)];
            self.recent = 0;
        }
    }

    /// The following samples are of the records of a node, which has this index in the topology.
    pub(super) fn through(&mut self, index: usize, node: i32) {
        self.node = (index + 1, node);
    }

    /// Records `count` samples of `ns` for records due at `intended_ns`.
    #[inline]
    pub fn record(&mut self, metric: Metric, intended_ns: u64, ns: u64, count: u64) {
        // A time before the start wraps to a huge number, which is checked below.
        if intended_ns.wrapping_sub(self.live[self.recent].from_ns) >= SECOND {
            self.select(intended_ns);
        }
        let (place, node) = if matches!(metric, Metric::Lateness | Metric::LatenessOwn) { (0, -1) } else { self.node };
        let all = &mut self.live[self.recent].recorders;
        if all.len() <= place {
            all.resize_with(place + 1, Default::default);
        }
        all[place].0 = node;
        all[place].1[metric as usize].get_or_insert_with(Box::default).record(ns, count);
    }

    /// Records `ns` once for each of the times, which ascend and are mostly in the same second.
    pub(crate) fn record_each(&mut self, metric: Metric, intended: &[u64], ns: u64) {
        match intended {
            [first, .., last] if self.second_of(*first) != self.second_of(*last) => {
                intended.iter().for_each(|i| self.record(metric, *i, ns, 1))
            }
            [first, ..] => self.record(metric, *first, ns, intended.len() as u64),
            [] => {}
        }
    }

    fn second_of(&self, intended_ns: u64) -> u32 {
        (intended_ns.saturating_sub(self.start_ns) / SECOND) as u32
    }

    fn select(&mut self, intended_ns: u64) {
        let second = self.second_of(intended_ns);
        self.used += 1;
        self.recent = match self.live.iter().position(|c| c.second == second) {
            Some(i) => i,
            None if self.live.len() < LIVE => {
                self.live.push(Cell::new(self.start_ns, second));
                self.live.len() - 1
            }
            None => {
                let oldest = (0..self.live.len()).min_by_key(|i| self.live[*i].used).unwrap_or(0);
                self.hand_over(oldest);
                let cell = &mut self.live[oldest];
                (cell.second, cell.from_ns) = (second, self.start_ns + u64::from(second) * SECOND);
                oldest
            }
        };
        self.live[self.recent].used = self.used;
    }

    fn hand_over(&mut self, i: usize) {
        let part = self.live[i].take();
        if !part.latency.is_empty() {
            // The receiver exists until the end of the run.
            let _ = self.out.send(part);
        }
    }

    /// Counts an error.
    pub fn error(&mut self, kind: &'static str) {
        *self.errors.entry(kind).or_default() += 1;
        *self.trouble.errors.entry(kind).or_default() += 1;
        self.counts.errors += 1;
    }

    /// Moves to the second of `now_ns` and sends the data of the previous one.
    pub fn turn(&mut self, now_ns: u64) {
        let second = (now_ns.saturating_sub(self.start_ns) / SECOND) as u32;
        if second != self.second {
            self.flush();
            self.second = second;
        }
    }

    /// Sends all data.
    pub fn flush(&mut self) {
        (0..self.live.len()).for_each(|i| self.hand_over(i));
        let (counts, trouble) = (std::mem::take(&mut self.counts), std::mem::take(&mut self.trouble));
        if counts != Counts::default() || trouble != Trouble::default() {
            let _ = self.out.send(Part { second: self.second, counts, trouble, ..Part::default() });
        }
    }

    /// Errors so far by kind.
    pub fn errors(&self) -> &BTreeMap<&'static str, u64> {
        &self.errors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_lost_between_seconds_however_late_it_comes() {
        let (out, parts) = std::sync::mpsc::channel();
        let mut cells = Cells::new(5 * SECOND, out);
        for i in 0..1000u64 {
            cells.turn((5 + i / 100) * SECOND);
            // Every record of second i % 9 completes now, out of order.
            cells.record(Metric::ProduceResponse, (5 + i % 9) * SECOND + i, i, 2);
            cells.counts.acked += 1;
        }
        cells.record(Metric::Lateness, 0, 1, 1);
        cells.error("timeout");
        cells.flush();
        drop(cells);
        let (mut by_second, mut acked, mut errors, mut early) = (BTreeMap::<u32, u64>::new(), 0, 0, 0);
        for part in parts {
            acked += part.counts.acked;
            errors += part.counts.errors;
            for (metric, latency) in part.latency {
                match metric {
                    Metric::ProduceResponse => *by_second.entry(part.second).or_default() += latency.count(),
                    _ => early += latency.count() * u64::from(part.second == 0),
                }
            }
        }
        assert_eq!((acked, errors, early), (1000, 1, 1));
        let wanted: BTreeMap<u32, u64> = (0..9u32).map(|s| (s, (0..1000).filter(|i| i % 9 == s).count() as u64 * 2)).collect();
        assert_eq!(by_second, wanted);
    }
}
