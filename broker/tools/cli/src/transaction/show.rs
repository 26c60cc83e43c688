//! `coreline transaction list` and `describe`.

use serde::Serialize;

use crate::client::Partition;
use crate::client::metadata::Topics;
use crate::client::partial::Partial;
use crate::client::transactions::{Open, Transaction};
use crate::failure::Failure;
use crate::moment::show_time;
use crate::out::Row;
use crate::outcome::left_out;
use crate::pattern::Pattern;
use crate::remote::Session;
use crate::transaction::ListArgs;
use crate::{choose_partitions, now_ms};

/// The states of a transactional id, with Kafka's names.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub(crate) enum State {
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

#[derive(Serialize)]
struct TransactionRow<P> {
    id: String,
    state: String,
    producer_id: i64,
    producer_epoch: i16,
    /// Null if no transaction is open.
    started_ms: Option<i64>,
    timeout_ms: i32,
    coordinator: i32,
    /// Their number in a list, the partitions themselves in a description.
    partitions: P,
}

impl<P> TransactionRow<P> {
    fn of(transaction: Transaction, partitions: P) -> TransactionRow<P> {
        let Transaction { id, state, producer_id, producer_epoch, started_ms, timeout_ms, coordinator, .. } = transaction;
        TransactionRow { id, state, producer_id, producer_epoch, started_ms, timeout_ms, coordinator, partitions }
    }

    fn age(&self) -> Option<String> {
        self.started_ms.map(|started| seconds(now_ms().saturating_sub(started).max(0)))
    }
}

fn seconds(ms: i64) -> String {
    format!("{}s", (ms / 100) as f64 / 10.0)
}

impl Row for TransactionRow<usize> {
    const HEAD: &'static [&'static str] = &["ID", "STATE", "PRODUCER", "EPOCH", "OPEN-FOR", "TIMEOUT", "PARTITIONS", "COORDINATOR"];
    fn cells(&self) -> Vec<String> {
        let timeout = seconds(self.timeout_ms.into());
        cells![self.id, self.state, self.producer_id, self.producer_epoch, self.age(), timeout, self.partitions, self.coordinator]
    }
}

/// Lists transactional ids.
pub(crate) fn list(session: &mut Session, patterns: &[Pattern], args: &ListArgs) -> Result<(), Failure> {
    // A misspelled topic is an error, not a topic without transactions.
    session.cluster.topics(&args.topics, false)?;
    let Partial { mut found, left_out: missing } = reachable(session, patterns)?;
    let age_ms = |one: &Transaction| one.started_ms.map(|started| u128::try_from(now_ms().saturating_sub(started)).unwrap_or(0));
    found.retain(|one| args.states.is_empty() || args.states.iter().any(|state| format!("{state:?}") == one.state));
    found.retain(|one| args.older_than.is_none_or(|least| age_ms(one).is_some_and(|age| age >= least.as_millis())));
    found.retain(|one| args.topics.is_empty() || one.partitions.iter().any(|(topic, _)| args.topics.contains(topic)));
    let rows: Vec<_> =
        found.into_iter().map(|one| (one.partitions.len(), one)).map(|(count, one)| TransactionRow::of(one, count)).collect();
    session.out.rows(&rows)?;
    left_out(&missing)
}

/// The ids that the patterns match; all without a pattern. An unknown id and a pattern without a match are errors.
pub(crate) fn chosen(session: &mut Session, patterns: &[Pattern]) -> Result<Vec<Transaction>, Failure> {
    let all = reachable(session, patterns)?;
    left_out(&all.left_out).map(|()| all.found)
}

/// The same of the nodes that answer.
fn reachable(session: &mut Session, patterns: &[Pattern]) -> Result<Partial<Transaction>, Failure> {
    let mut all = session.cluster.reachable_transactions(|id| patterns.is_empty() || patterns.iter().any(|pattern| pattern.fits(id)))?;
    let Some(missing) = patterns.iter().find(|pattern| !all.found.iter().any(|one| pattern.fits(&one.id))) else {
        all.left_out.retain(|_| patterns.is_empty() || patterns.iter().any(Pattern::is_open));
        return Ok(all);
    };
    // A node that is left out may have it.
    left_out(&all.left_out)?;
    let problem = match missing.is_open() {
        true => format!("no transactional id matches '{}'", missing.text()),
        false => format!("transactional id '{}' does not exist", missing.text()),
    };
    Err(Failure::Failed(format!("{problem}; list them with `coreline transaction list`")))
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    /// The transaction's first record, at which readers of committed records stop.
    first_offset: Option<i64>,
    status: &'static str,
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "FIRST-OFFSET", "STATUS"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.first_offset, self.status]
    }
}

/// Prints transactions with their partitions.
pub(crate) fn describe(session: &mut Session, patterns: &[Pattern]) -> Result<(), Failure> {
    let Partial { found, left_out: missing } = reachable(session, patterns)?;
    let mut all: Vec<Partition> = found.iter().flat_map(|one| one.partitions.iter().cloned()).collect();
    all.sort();
    all.dedup();
    // A marker is missing most often because its partition has no leader, so a partition that does not answer is no error here.
    let mut ask = |partitions: &[Partition]| session.cluster.briefly(|cluster| cluster.open_transactions(partitions)).ok();
    let (mut open, mut silent) = (Vec::new(), Vec::new());
    match ask(&all) {
        Some(found) => open = found,
        None => all.chunks(1).for_each(|one| ask(one).map_or_else(|| silent.push(&one[0]), |found| open.extend(found))),
    }
    let detail = |transaction: Transaction| {
        let row = |partition: &Partition| {
            let open = open.iter().find(|one| one.partition == *partition && one.producer_id == transaction.producer_id);
            let status = match open {
                _ if transaction.is_ending() => "marker missing",
                _ if silent.contains(&partition) => "unknown",
                Some(_) => "open",
                None => "no records",
            };
            PartitionRow { topic: partition.0.clone(), partition: partition.1, first_offset: open.map(|one| one.first_offset), status }
        };
        let rows: Vec<PartitionRow> = transaction.partitions.iter().map(row).collect();
        TransactionRow::of(transaction, rows)
    };
    let details: Vec<_> = found.into_iter().map(detail).collect();
    session.out.sections(&details, |out, one| {
        let (age, timeout) = (one.age().map_or(String::new(), |age| format!(", open for {age}")), seconds(one.timeout_ms.into()));
        let TransactionRow { id, state, producer_id, producer_epoch, coordinator, .. } = one;
        let producer = format!("producer {producer_id} with epoch {producer_epoch}");
        out.line(&format!("transaction {id}: {state}{age}, timeout {timeout}, {producer}, coordinator {coordinator}"))?;
        out.table(&one.partitions)
    })?;
    left_out(&missing)
}

#[derive(Serialize)]
struct HangingRow {
    topic: String,
    partition: i32,
    first_offset: i64,
    producer_id: i64,
    producer_epoch: i16,
    /// The timestamp of its last record.
    last_record_ms: i64,
}

impl Row for HangingRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "FIRST-OFFSET", "PRODUCER", "EPOCH", "LAST-RECORD"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.first_offset, self.producer_id, self.producer_epoch, show_time(self.last_record_ms)]
    }
}

/// The hanging transactions of these topics, or of all.
pub(crate) fn hanging(session: &mut Session, topics: &[String]) -> Result<Vec<Open>, Failure> {
    let topics = match topics {
        [] => session.cluster.retry(|cluster| cluster.metadata(Topics::All))?.topics,
        _ => session.cluster.topics(topics, false)?,
    };
    let mut partitions = choose_partitions(&topics, None)?;
    partitions.dedup();
    Ok(session.cluster.hanging_transactions(&partitions)?)
}

/// Lists hanging transactions.
pub(crate) fn list_hanging(session: &mut Session, topics: &[String]) -> Result<(), Failure> {
    let row = |Open { partition: (topic, partition), first_offset, producer_id, producer_epoch, last_ms, .. }| HangingRow {
        topic,
        partition,
        first_offset,
        producer_id,
        producer_epoch,
        last_record_ms: last_ms,
    };
    let rows: Vec<HangingRow> = hanging(session, topics)?.into_iter().map(row).collect();
    session.out.rows(&rows)
}
