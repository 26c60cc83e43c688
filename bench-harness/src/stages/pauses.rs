//! How long tasks held their shard during a run, from the histograms of Coreline's `/metrics`. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Number of values at or below each bound in microseconds; `u64::MAX` stands for no bound.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cumulative(BTreeMap<u64, f64>);

impl Cumulative {
    /// Adds a bucket of one shard; `le` is its bound in seconds.
    pub(super) fn add(&mut self, le: Option<&str>, count: f64) {
        if let Some(seconds) = le.and_then(|le| le.parse::<f64>().ok()) {
            *self.0.entry((seconds * 1e6).round() as u64).or_default() += count;
        }
    }

    pub(super) fn subtract(&mut self, before: &Cumulative) {
        self.0.iter_mut().for_each(|(bound, count)| *count -= before.0.get(bound).unwrap_or(&0.0));
    }

    /// Number of values, and the bound in seconds that none exceeds; `None` without values.
    pub(super) fn count_and_longest_s(&self) -> Option<(u64, f64)> {
        let all = self.0.values().next_back().filter(|all| **all > 0.0)?;
        self.0.iter().find(|(_, count)| *count >= all).map(|(bound, _)| (*all as u64, *bound as f64 / 1e6))
    }
}

/// The times of 1 ms or more for which one kind of task held its shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Pauses {
    /// Name of the task, or of the request's API.
    pub task: String,
    /// `broker`; `host` if other threads had the CPU for most of the time; `unknown` if the shard was blocked or a hypervisor had it.
    pub cause: String,
    /// Their number.
    pub count: u64,
    /// None was longer, seconds.
    pub longest_s: f64,
}

/// Those that occurred, the longest first.
pub(super) fn listed(by_task: BTreeMap<(String, String), Cumulative>) -> Vec<Pauses> {
    let found = by_task.into_iter().filter_map(|((task, cause), times)| {
        times.count_and_longest_s().map(|(count, longest_s)| Pauses { task, cause, count, longest_s })
    });
    let mut all: Vec<Pauses> = found.collect();
    all.sort_by(|a, b| b.longest_s.total_cmp(&a.longest_s));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::{Scrape, StageReport};

    fn scrape(counts: [u32; 3]) -> Scrape {
        let line = |(le, count)| format!("coreline_pause_seconds_bucket{{task=\"journal\",cause=\"broker\",le=\"{le}\"}} {count}\n");
        Scrape::parse(&["0.002", "0.05", "+Inf"].into_iter().zip(counts).map(line).collect::<String>())
    }

    #[test]
    fn a_longer_pause_before_the_run_is_not_reported() {
        let during = Pauses { task: "journal".into(), cause: "broker".into(), count: 3, longest_s: 0.002 };
        assert_eq!(StageReport::between(&scrape([0, 1, 1]), &scrape([3, 4, 4])).pauses, [during]);
        assert_eq!(StageReport::between(&scrape([0, 1, 1]), &scrape([0, 1, 1])).pauses, []);
    }
}
