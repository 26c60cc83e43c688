//! `Rounds`: divides a producer's records into batches, and its batches into rounds that are due together. Pure.
//!
//! Nothing is drawn at random. The multiples of an irrational number spread evenly, so that a few hundred batches already have the
//! scenario's sizes and shares.

use std::sync::Arc;

use crate::scenario::Batches;
use crate::scenario::value_pool::GOLDEN;

/// The fractions of the roots of 2 and 3, in parts of 2^64.
const ROOT_TWO: u64 = 0x6a09_e667_f3bc_c909;
const ROOT_THREE: u64 = 0xbb67_ae85_84ca_a73b;

/// What ends with a record; each also ends those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ends {
    Nothing,
    Batch,
    Round,
    Transaction,
}

/// The place of a producer's next record.
#[derive(Clone, Debug)]
pub(super) struct Rounds {
    batches: Arc<Batches>,
    /// Numbers of the present batch and round; each producer begins elsewhere.
    batch: u64,
    round: u64,
    first_round: u64,
    /// With the next record and its batch.
    records_left: u32,
    batches_left: u32,
}

fn point(number: u64, step: u64) -> f64 {
    (number.wrapping_mul(step) >> 11) as f64 / (1u64 << 53) as f64
}

impl Rounds {
    /// `seed` differs between all producers of a run.
    pub(super) fn new(batches: Arc<Batches>, seed: u64) -> Rounds {
        let mut rounds = Rounds { batches, batch: seed << 24, round: seed, first_round: seed, records_left: 0, batches_left: 0 };
        rounds.begin_round();
        rounds.begin_batch();
        rounds
    }

    /// The records by whose time the first round is put off, so that the producers do not all send at once.
    pub(super) fn delay(&self) -> f64 {
        point(self.first_round + 1, GOLDEN) * self.batches.at_once * self.batches.mean_records()
    }

    /// From 0 to 1: where the next record's batch goes.
    pub(super) fn destination(&self) -> f64 {
        point(self.batch, ROOT_TWO)
    }

    /// Moves to the next record, and says what has ended with the one before.
    #[inline]
    pub(super) fn advance(&mut self) -> Ends {
        self.records_left -= 1;
        if self.records_left > 0 {
            return Ends::Nothing;
        }
        self.batch += 1;
        self.begin_batch();
        self.batches_left -= 1;
        if self.batches_left > 0 {
            return Ends::Batch;
        }
        self.round += 1;
        self.begin_round();
        let is_last = self.batches.rounds_per_transaction.is_some_and(|rounds| (self.round - self.first_round).is_multiple_of(rounds));
        if is_last { Ends::Transaction } else { Ends::Round }
    }

    fn begin_batch(&mut self) {
        self.records_left = self.batches.records_at(point(self.batch, GOLDEN));
    }

    fn begin_round(&mut self) {
        self.batches_left = (self.batches.at_once + point(self.round, ROOT_THREE)) as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::of_text;

    #[test]
    fn a_thousand_transactions_have_the_batches_and_the_shares_of_the_scenario() {
        let text = "topic.partitions = 5\nload.rate = 100\n[producers]\nbatch_records = '1:70, 4:25, 30:5'\nbatches_at_once = 2.5\n\
                    partition_shares = [0.5, 0.2]\ntransaction_records = 20";
        let batches = of_text("t", text, Vec::new()).unwrap().stream().producers.batches.clone().unwrap();
        for seed in [0, 1, 77 << 20] {
            let mut rounds = Rounds::new(Arc::clone(&batches), seed);
            let (mut ended, mut records) = ([0.0; 4], [0.0_f64; 5]);
            while ended[Ends::Transaction as usize] < 1_000.0 {
                records[batches.partition_at(rounds.destination(), 5) as usize] += 1.0;
                let ends = rounds.advance();
                ended[..=ends as usize].iter_mut().for_each(|count| *count += 1.0);
            }
            let is_near = |got: f64, wanted: f64| (got / wanted - 1.0).abs() < 0.05;
            let [all, batches, rounds, transactions] = ended;
            assert!(is_near(all / batches, 3.2) && is_near(all / transactions, 20.0) && rounds == 3_000.0, "{ended:?}");
            assert!(records.iter().zip([0.5, 0.2, 0.1, 0.1, 0.1]).all(|(own, share)| is_near(own / all, share)), "{records:?}");
        }
    }
}
