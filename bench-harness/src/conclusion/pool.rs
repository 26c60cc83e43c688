//! `Pool`: the answer of one side of a comparison, from the records of all its blocks together. Pure.
//!
//! A thin stream may have enough records for its percentile only so. A loss or a backlog in any block is a miss.

use std::collections::BTreeMap;

use super::decide::{Findings, of_load, weigh};
use crate::objective::Objective;
use crate::result::RunResult;
use crate::result::comparison::Answer;
use crate::result::conclusion::{Explained, Holds};
use crate::result::merge::{add_histograms, add_nodes};
use crate::result::validity::LATE;

/// Most faults, and most doubts, that are listed.
const LISTED_MAX: usize = 4;

#[derive(Clone, Default)]
pub(crate) struct Pool {
    sum: RunResult,
    found: Findings,
    blocks: u32,
    missed: u32,
    /// By stream: the name of the block with its highest latency, and the explanation of that.
    worst: BTreeMap<Option<String>, (String, Explained)>,
}

impl Pool {
    /// Takes a block that has its own conclusion.
    pub(crate) fn add(&mut self, block: &str, result: &RunResult, objective: &Objective) {
        let Some(own) = &result.objective else { return };
        add_up(&mut self.sum, result);
        self.sum.verdict.reasons.extend(result.verdict.reasons.iter().find(|reason| reason.starts_with(LATE)).cloned());
        self.sum.verdict.notes.clone_from(&result.verdict.notes);
        let Findings { faults, doubts } = of_load(result, objective);
        for (all, more) in [(&mut self.found.faults, faults), (&mut self.found.doubts, doubts)] {
            all.extend(more.iter().map(|why| format!("{block}: {why}")));
        }
        self.blocks += 1;
        self.missed += u32::from(own.holds == Holds::Missed);
        for explained in &own.explained {
            if self.worst.get(&explained.stream).is_none_or(|(_, worst)| explained.excess > worst.excess) {
                self.worst.insert(explained.stream.clone(), (block.to_owned(), explained.clone()));
            }
        }
    }

    pub(crate) fn answer(mut self, objective: &Objective) -> Answer {
        for all in [&mut self.found.faults, &mut self.found.doubts] {
            if let more @ 2.. = all.len().saturating_sub(LISTED_MAX) {
                all.truncate(LISTED_MAX);
                all.push(format!("and {more} more such findings"));
            }
        }
        self.found.doubts.extend((self.blocks == 0).then(|| "no block was complete".to_owned()));
        let decision = weigh(&self.sum, objective, self.found);
        let mut conclusion = decision.conclusion;
        for (block, explained) in decision.missed_streams.iter().filter_map(|stream| self.worst.get(stream)) {
            conclusion.add(explained);
            conclusion.time.extend((self.blocks > 1).then(|| format!("That is from the worst block, {block}.")));
        }
        Answer { conclusion, blocks: self.blocks, blocks_missed: self.missed }
    }
}

/// Adds what the terms are judged by.
fn add_up(sum: &mut RunResult, more: &RunResult) {
    sum.settings.clone_from(&more.settings);
    sum.target.leaders.clone_from(&more.target.leaders);
    sum.measured.seconds += more.measured.seconds;
    sum.measured.counts.add(&more.measured.counts);
    add_histograms(&mut sum.measured.latency, &more.measured.latency);
    add_nodes(&mut sum.measured.nodes, &more.measured.nodes);
    sum.delivery.verified |= more.delivery.verified;
    sum.delivery.consumers.extend(more.delivery.consumers.iter().cloned());
    more.streams.iter().for_each(|(name, own)| add_up(sum.streams.entry(name.clone()).or_default(), own));
}

#[cfg(test)]
mod tests {
    use super::super::decide::tests::run;
    use super::*;
    use crate::conclusion::conclude;
    use crate::stages::sampled::Unsampled;

    /// Each block has 600 records, of which so many are slow and so many lost.
    fn answer(blocks: &[(u64, u64)]) -> Answer {
        let (objective, mut pool) = (Objective::parse("p99(e2e) < 2ms").unwrap(), Pool::default());
        for (number, (slow, lost)) in blocks.iter().enumerate() {
            let mut result = run(&[(600 - slow, 900), (*slow, 50_000)], &[(600, 20)]);
            result.verdict.reasons.extend((*lost > 0).then(|| format!("{lost} are lost")));
            result.objective = Some(conclude(&result, &objective, &Err(Unsampled::NotKept)));
            pool.add(&format!("block {number}"), &result, &objective);
        }
        pool.answer(&objective)
    }

    #[test]
    fn blocks_that_are_too_short_alone_answer_together_and_one_loss_is_a_miss() {
        assert_eq!([answer(&[]), answer(&[(1, 0)])].map(|it| it.conclusion.holds), [Holds::CannotTell; 2]);
        assert_eq!(answer(&[(1, 0), (10, 0)]).conclusion.holds, Holds::Met);
        let missed = answer(&[(1, 0), (20, 0)]).conclusion;
        assert!(missed.holds == Holds::Missed && missed.cause.is_some(), "{missed:?}");
        assert_eq!(answer(&[(1, 0), (1, 3), (1, 0)]).conclusion.reasons, ["block 1: 3 are lost"]);
    }
}
