//! Decides whether the hypervisor has taken so much more CPU time from one target that a comparison tells nothing. Pure.

use std::collections::BTreeMap;

use crate::result::RunResult;
use crate::result::comparison::{Block, Row};
use crate::stats::Winner;

/// Short comparisons find differences of tens of percent, so a smaller one in the steal does not make a winner.
const DIFFERENCE_MAX: f64 = 0.1;
/// The kernel counts steal in steps of 10 ms, so a shorter block counts as this long.
const SECONDS_MIN: f64 = 1.0;

/// By level and side: the stolen part of the CPU time in each block of a pair.
#[derive(Default)]
pub(super) struct Steal(BTreeMap<Option<u32>, [Vec<f64>; 2]>);

impl Steal {
    pub(super) fn add(&mut self, block: Block, result: &RunResult) {
        let of_host = |name: &str| result.server_cost.as_ref()?.get("host")?.get(name)?.as_f64();
        if let Some((steal_s, busy_s)) = of_host("steal_s").zip(of_host("busy_cpu_s")) {
            self.note(block, steal_s, busy_s, result.measured.seconds);
        }
    }

    /// It counts as a part of the time that the host wanted. A nearly idle one loses much of that by waking up, so one CPU is the least.
    fn note(&mut self, block: Block, steal_s: f64, busy_s: f64, seconds: f64) {
        let wanted_s = (steal_s + busy_s).max(seconds).max(SECONDS_MIN);
        if !block.noise {
            self.0.entry(block.level).or_default()[block.side as usize].push(steal_s / wanted_s);
        }
    }

    /// Takes the verdicts from the rows of each level whose steal differs too much, and returns a note for that level.
    pub(super) fn void_verdicts(&self, rows: &mut [Row]) -> Vec<String> {
        let mut notes = Vec::new();
        for (level, sides) in self.0.iter().filter(|(_, sides)| sides.iter().all(|parts| !parts.is_empty())) {
            let [a, b] = sides.each_ref().map(|parts| parts.iter().sum::<f64>() / parts.len() as f64);
            if (a - b).abs() <= DIFFERENCE_MAX {
                continue;
            }
            let has_verdict = |row: &Row| !matches!(row.verdict, Winner::TooFewPairs | Winner::NotMeasured);
            rows.iter_mut().filter(|row| row.level == *level && has_verdict(row)).for_each(|row| row.verdict = Winner::Stolen);
            let at = level.map_or(String::new(), |percent| format!(" at {percent} %"));
            let [a, b] = [a, b].map(|part| (part * 100.0).round());
            notes.push(format!("cannot tell{at}: the hypervisor took {a} % of the CPU time in A's blocks, and {b} % in B's"));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Side, blocks};
    use super::*;
    use crate::stats::{self, Better};

    /// With so many stolen seconds in each block of 10 s, beside so many busy ones.
    fn judged(of_a: f64, of_b: f64, busy_s: f64) -> (Winner, Vec<String>) {
        let mut steal = Steal::default();
        blocks(4, 1).for_each(|block| steal.note(block, if block.side == Side::A { of_a } else { of_b }, busy_s, 10.0));
        let ratio = stats::ratio(&[(100.0, 40.0); 4], 1);
        let figure = "p99 us".to_owned();
        let mut rows = [Row {
            figure,
            level: None,
            better: Better::Lower,
            of_all_records: true,
            a: None,
            b: None,
            ratio,
            noise: None,
            verdict: Winner::B,
        }];
        let notes = steal.void_verdicts(&mut rows);
        (rows[0].verdict, notes)
    }

    #[test]
    fn much_steal_on_one_side_leaves_no_verdict() {
        let note = "cannot tell: the hypervisor took 30 % of the CPU time in A's blocks, and 0 % in B's";
        assert_eq!(judged(6.0, 0.0, 14.0), (Winner::Stolen, vec![note.to_owned()]));
        assert_eq!(judged(0.0, 1.5, 1.0).0, Winner::Stolen);
        for (of_a, of_b, busy_s) in [(6.0, 5.0, 14.0), (1.0, 0.0, 19.0), (0.3, 0.0, 0.3)] {
            assert_eq!(judged(of_a, of_b, busy_s), (Winner::B, Vec::new()));
        }
    }
}
