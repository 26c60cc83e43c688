//! `Batches`: records that are due together, as a log shows them of real producers. Its keys, and which batch comes next.

use super::Transactions;
use super::reader::Reader;
use super::values::weighted;

pub(super) const RECORDS: &str = "producers.batch_records";
const AT_ONCE: &str = "producers.batches_at_once";
const SHARES: &str = "producers.partition_shares";
const RECORDS_MAX: u32 = 1_000_000;
/// Shares that were rounded may add up to so much.
const ROUNDED_SUM_MAX: f64 = 1.05;

/// The batches of a producer.
#[derive(Clone, Debug, PartialEq)]
pub struct Batches {
    /// Each number of records, with the share of the batches that have it.
    pub sizes: Vec<(u32, f64)>,
    /// So many batches are due together on average: a *round*.
    pub at_once: f64,
    /// A transaction ends after so many rounds, so that it cuts no batch and waits for no later round.
    pub rounds_per_transaction: Option<u64>,
    /// The shares of the records that the first partitions of a topic get.
    pub partition_shares: Vec<f64>,
}

impl Batches {
    pub(crate) fn mean_records(&self) -> f64 {
        self.sizes.iter().map(|(records, share)| f64::from(*records) * share).sum()
    }

    pub(crate) fn most_records(&self) -> u32 {
        self.sizes.iter().map(|(records, _)| *records).max().unwrap_or(1)
    }

    /// The records of the batch at a point from 0 to 1.
    pub(crate) fn records_at(&self, mut point: f64) -> u32 {
        let found = self.sizes.iter().find(|(_, share)| {
            point -= share;
            point < 0.0
        });
        found.or(self.sizes.last()).map_or(1, |(records, _)| *records)
    }

    /// The partition at a point from 0 to 1, in a topic of so many.
    pub(crate) fn partition_at(&self, mut point: f64, partitions: u32) -> u32 {
        let mut rest = 1.0;
        for (partition, share) in (0..).zip(&self.partition_shares) {
            if point < *share {
                return partition;
            }
            point -= share;
            rest -= share;
        }
        let named = self.partition_shares.len() as u32;
        (named + (point / rest * f64::from(partitions - named)) as u32).min(partitions - 1)
    }
}

pub(super) fn read(r: &mut Reader, partitions: u32, transactions: Option<Transactions>) -> Result<Option<Batches>, String> {
    let mix = r.text_or_number(
        RECORDS,
        "records that are due together and form a batch: a number, or numbers with the weights of their batches, such as `1:80, 50:20`",
    )?;
    let at_once = r.float(AT_ONCE, 1.0, 1.0..=100_000.0, "so many of these batches are due together, on average")?;
    let mut shares =
        r.floats(SHARES, &[], 0.0..=1.0, "the share of them that a topic's first partitions get; the others split the rest")?;
    if mix.trim().is_empty() {
        let idle = r.given().find(|key| [AT_ONCE, SHARES].contains(key));
        return idle.map_or(Ok(None), |key| Err(r.complain(key, format!("needs {RECORDS}"))));
    }
    let records = |text: &str| {
        let number = text.trim().replace('_', "").parse::<u32>().ok().filter(|records| (1..=RECORDS_MAX).contains(records));
        number.ok_or_else(|| format!("is not 1 to {RECORDS_MAX} records"))
    };
    let mix = if mix.contains([':', ',']) { mix } else { format!("{mix}:1") };
    let mut sizes = weighted(&mix, records).map_err(|why| r.complain(RECORDS, format!("{why}; for example \"1:80, 50:20\"")))?;
    let weights: f64 = sizes.iter().map(|(_, weight)| weight).sum();
    sizes.iter_mut().for_each(|(_, weight)| *weight /= weights);

    let sum: f64 = shares.iter().sum();
    if shares.len() > partitions as usize {
        return Err(r.complain(SHARES, format!("{} shares are more than topic.partitions ({partitions})", shares.len())));
    }
    if sum > ROUNDED_SUM_MAX || !shares.is_empty() && sum == 0.0 {
        return Err(r.complain(SHARES, format!("they add up to {sum}; the sum must be above 0 and at most 1")));
    }
    if sum > 1.0 || shares.len() == partitions as usize {
        shares.iter_mut().for_each(|share| *share /= sum);
    }
    let mut batches = Batches { sizes, at_once, rounds_per_transaction: None, partition_shares: shares };
    if let Some(Transactions { records, .. }) = transactions.filter(|transactions| transactions.records < u64::MAX) {
        let per_transaction = records as f64 / batches.mean_records();
        let rounds = (per_transaction / at_once).round().clamp(1.0, per_transaction.floor().max(1.0));
        batches.at_once = (per_transaction / rounds).max(1.0);
        batches.rounds_per_transaction = Some(rounds as u64);
    }
    // The explanation of a latency needs it: a record does not wait for the others of its round.
    r.settle("producers.records_at_once", batches.at_once * batches.mean_records());
    Ok(Some(batches))
}
