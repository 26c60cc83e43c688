//! `Transaction`: the transactions of one producer, one after the other.
//!
//! Each partition is added at the coordinator before its first batch is sent. A transaction closes when it has its records or its time is
//! over, and ends when all of them are acknowledged. Records that are due meanwhile wait in the schedule, and their response time shows it.
//!
//! The delivery check stays exact. Records of a transaction that is meant to be aborted carry another run id and give their sequence
//! numbers back. After a failure the outcome is unknown: all records of the transaction count as given up, and a new epoch aborts it.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use coreline_client::{text, topic_name};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
    TransactionalId,
};
use kafka_protocol::protocol::Request;

use super::link::Link;
use super::producer::Producer;
use super::shared::Context;
use crate::client::request::{decode, encode, kind_of, malformed};
use crate::client::topology::{PartitionNumber, Topology};
use crate::clock::now_ns;
use crate::load::schedule::NEVER;
use crate::scenario::Transactions;

/// Nanoseconds to wait while the coordinator still finishes the transaction before.
const BUSY_NS: u64 = 1_000_000;
/// Nanoseconds to wait after an error.
const BACKOFF_NS: u64 = 20_000_000;

/// What the open transaction has to do with a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Share {
    #[default]
    Nothing,
    /// It has records, which must wait until the coordinator knows the partition.
    Wanted,
    Added,
}

/// The open transaction and the connection to its coordinator.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    pub(super) id: String,
    config: Transactions,
    link: Link,
    /// The node that is taken for the coordinator.
    node: usize,
    asked: Option<Asked>,
    /// No request is sent before this time.
    retry_ns: u64,
    /// Transactions that have ended.
    ended: u64,
    records: u64,
    /// When it closes if it is not full before.
    deadline_ns: u64,
    /// It takes no more records.
    is_closed: bool,
    /// Its partitions, those first that the coordinator knows; at most those of the producer.
    parts: Vec<Part>,
    added: usize,
    /// When its end was first requested.
    ending_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Part {
    partition: PartitionNumber,
    /// The sequence number of the transaction's first record in it.
    first: u64,
}

#[derive(Clone, Copy, Debug)]
struct Asked {
    api: ApiKey,
    correlation: i32,
    sent_ns: u64,
    /// The partitions that the transaction had then.
    parts: usize,
}

impl Transaction {
    /// Records that it still takes.
    fn room(&self) -> u64 {
        if self.is_closed { 0 } else { self.config.records - self.records }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether it will be aborted on purpose.
    pub(super) fn is_doomed(&self) -> bool {
        self.config.abort_every > 0 && (self.ended + 1).is_multiple_of(self.config.abort_every)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records == 0
    }

    pub(super) fn is_overdue(&self, now: u64) -> bool {
        now >= self.deadline_ns
    }

    /// An empty one stays open.
    pub(super) fn close_if(&mut self, is_due: bool) {
        self.is_closed |= self.records > 0 && is_due;
    }

    pub(super) fn wake_ns(&self, now: u64) -> u64 {
        let retry = if self.retry_ns > now { self.retry_ns } else { NEVER };
        let close = if self.is_closed || self.is_empty() { NEVER } else { self.deadline_ns };
        retry.min(close).min(self.link.wake_ns())
    }

    fn send<R: Request>(&mut self, api: ApiKey, request: &R, c: &Context<'_>) -> io::Result<()> {
        let version = c.topology.versions.of(api).ok_or_else(|| malformed(api.name()))?;
        let connection = self.link.ready().ok_or(ErrorKind::NotConnected)?;
        let correlation = connection.next_correlation();
        connection.send(&encode(version, correlation, request)?)?;
        self.asked = Some(Asked { api, correlation, sent_ns: c.now, parts: self.parts.len() });
        Ok(())
    }

    /// Tries the next node. A request without an answer is sent again; the coordinator takes each of them twice without harm.
    fn disconnect(&mut self, kind: &'static str, c: &mut Context<'_>) {
        self.link.close(kind, c);
        self.asked = None;
        self.node = (self.node + 1) % c.topology.nodes.len();
    }

    /// The partitions that the coordinator does not know yet.
    fn wanted(&mut self, topology: &Topology) -> Vec<AddPartitionsToTxnTopic> {
        let wanted = &mut self.parts[self.added..];
        wanted.sort_unstable_by_key(|part| part.partition);
        let topic_of = |part: &Part| topology.split(part.partition).0;
        let topic = |parts: &[Part]| {
            AddPartitionsToTxnTopic::default()
                .with_name(topic_name(&topology.topics[topic_of(&parts[0])]))
                .with_partitions(parts.iter().map(|part| topology.split(part.partition).1).collect())
        };
        wanted.chunk_by(|a, b| topic_of(a) == topic_of(b)).map(topic).collect()
    }

    /// The answer to its request, once that is there: the worst error, and a new producer id.
    fn receive(&mut self, c: &mut Context<'_>) -> io::Result<Option<Answer>> {
        let Some(connection) = self.link.ready() else { return Ok(None) };
        while connection.fill()? {}
        c.now = now_ns();
        let Some(range) = connection.next_frame()? else { return Ok(None) };
        let frame = Bytes::copy_from_slice(connection.frame(range));
        let asked = self.asked.take().filter(|asked| frame.first_chunk() == Some(&asked.correlation.to_be_bytes()));
        let asked = asked.ok_or_else(|| malformed("an unexpected response"))?;
        let version = c.topology.versions.of(asked.api).unwrap_or(0);
        let mut id = None;
        let code = match asked.api {
            ApiKey::AddPartitionsToTxn => {
                let topics = decode::<AddPartitionsToTxnResponse>(frame, version)?.results_by_topic_v3_and_below;
                let codes = topics.iter().flat_map(|topic| &topic.results_by_partition).map(|result| result.partition_error_code);
                // One partition has the cause, and the others were not attempted.
                codes.filter(|code| *code != 0).min_by_key(|code| *code == ErrorCode::OperationNotAttempted.code()).unwrap_or(0)
            }
            ApiKey::EndTxn => decode::<EndTxnResponse>(frame, version)?.error_code,
            _ => {
                let answer: InitProducerIdResponse = decode(frame, version)?;
                id = Some((*answer.producer_id, answer.producer_epoch));
                answer.error_code
            }
        };
        Ok(Some(Answer { asked, code: ErrorCode::from_code(code), id }))
    }
}

struct Answer {
    asked: Asked,
    code: ErrorCode,
    id: Option<(i64, i16)>,
}

impl Producer {
    /// Makes it transactional; `token` is that of the connection to the coordinator.
    pub(super) fn use_transactions(&mut self, id: String, config: Transactions, token: u64, coordinator: SocketAddr, topology: &Topology) {
        let node = topology.nodes.iter().position(|node| node.address == coordinator).unwrap_or(0);
        self.transaction = Some(Transaction { id, config, link: Link::new(token), node, deadline_ns: NEVER, ..Transaction::default() });
    }

    /// Records that it may take now.
    pub(super) fn room(&self) -> u64 {
        match &self.transaction {
            None => self.records_left,
            Some(_) if self.needs_id => 0,
            Some(transaction) => self.records_left.min(transaction.room()),
        }
    }

    /// Notes records for the open transaction, before they get their sequence numbers.
    pub(super) fn enlist(&mut self, partition: PartitionNumber, records: u64, now: u64) {
        let Some(transaction) = &mut self.transaction else { return };
        let strand = &mut self.strands[partition];
        if strand.share == Share::Nothing {
            strand.share = Share::Wanted;
            transaction.parts.push(Part { partition, first: strand.sent.assigned });
        }
        if transaction.is_empty() {
            transaction.deadline_ns = now + u64::from(transaction.config.longest_ms) * 1_000_000;
        }
        transaction.records += records;
        debug_assert!(transaction.records <= transaction.config.records);
        transaction.is_closed = transaction.records == transaction.config.records;
    }

    /// Sends the request to the coordinator that is due.
    pub(super) fn pump_transaction(&mut self, c: &mut Context<'_>) {
        let is_silent = self.lanes.iter().all(|lane| lane.in_flight.is_empty());
        if self.needs_id && is_silent && self.transaction.as_ref().is_some_and(|open| !open.is_empty() && open.asked.is_none()) {
            c.cells.counts.failed += self.give_transaction_up();
            c.shared.transactions.failed.fetch_add(1, Ordering::Relaxed);
        }
        let Some(transaction) = &mut self.transaction else { return };
        let was_trying = transaction.link.is_open();
        transaction.link.open_to(&c.topology.nodes[transaction.node], c);
        if was_trying && !transaction.link.is_open() {
            transaction.disconnect("", c);
        }
        if transaction.asked.is_some() || c.now < transaction.retry_ns || !transaction.link.can_write() {
            return;
        }
        let id = |transaction: &Transaction| TransactionalId(text(&transaction.id));
        let sent = if self.needs_id {
            if !is_silent {
                return;
            }
            let request = InitProducerIdRequest::default()
                .with_transactional_id(Some(id(transaction)))
                .with_transaction_timeout_ms(transaction.config.timeout_ms as i32);
            transaction.send(ApiKey::InitProducerId, &request, c)
        } else if transaction.added < transaction.parts.len() {
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(id(transaction))
                .with_v3_and_below_producer_id(self.id.0.into())
                .with_v3_and_below_producer_epoch(self.id.1)
                .with_v3_and_below_topics(transaction.wanted(c.topology));
            transaction.send(ApiKey::AddPartitionsToTxn, &request, c)
        } else if transaction.is_closed && self.buffered == 0 {
            let request = EndTxnRequest::default()
                .with_transactional_id(id(transaction))
                .with_producer_id(self.id.0.into())
                .with_producer_epoch(self.id.1)
                .with_committed(!transaction.is_doomed());
            transaction.ending_ns.get_or_insert(c.now);
            transaction.send(ApiKey::EndTxn, &request, c)
        } else {
            Ok(())
        };
        if sent.is_err() {
            transaction.disconnect("disconnect", c);
        }
    }

    pub(super) fn on_coordinator_writable(&mut self, c: &mut Context<'_>) {
        let Some(transaction) = &mut self.transaction else { return };
        if transaction.link.on_writable().is_err() {
            transaction.disconnect("disconnect", c);
        }
    }

    pub(super) fn on_coordinator_readable(&mut self, c: &mut Context<'_>) {
        let Some(transaction) = &mut self.transaction else { return };
        let answer = match transaction.receive(c) {
            Ok(Some(answer)) => answer,
            Ok(None) => return,
            Err(error) => return transaction.disconnect(kind_of(&error), c),
        };
        match answer.code {
            ErrorCode::None => self.on_success(&answer, c),
            ErrorCode::ConcurrentTransactions => transaction.retry_ns = c.now + BUSY_NS,
            ErrorCode::NotCoordinator if c.topology.nodes.len() > 1 => transaction.disconnect("", c),
            code @ ErrorCode::CoordinatorNotAvailable if c.topology.nodes.len() > 1 => transaction.disconnect(code.name(), c),
            code => {
                c.cells.error(code.name());
                transaction.retry_ns = c.now + BACKOFF_NS;
                self.needs_id |= !code.is_retriable();
            }
        }
    }

    fn on_success(&mut self, answer: &Answer, c: &mut Context<'_>) {
        let Some(transaction) = &mut self.transaction else { return };
        c.shared.answered_ns.store(c.now, Ordering::Relaxed);
        // The wait for the coordinator belongs to the server's time, and is no lateness of the load generator.
        self.lanes.iter_mut().for_each(|lane| lane.free_since_ns = c.now);
        if let Some(id) = answer.id {
            self.id = id;
            self.id_generation += 1;
            self.needs_id = false;
        } else if answer.asked.api == ApiKey::AddPartitionsToTxn {
            for part in &transaction.parts[transaction.added..answer.asked.parts] {
                self.strands[part.partition].share = Share::Added;
            }
            transaction.added = answer.asked.parts;
        } else {
            let tally = &c.shared.transactions;
            if transaction.is_doomed() {
                tally.aborted.fetch_add(1, Ordering::Relaxed);
            } else {
                tally.committed.fetch_add(1, Ordering::Relaxed);
                tally.commit_ns.fetch_add(c.now - transaction.ending_ns.unwrap_or(c.now), Ordering::Relaxed);
            }
            self.begin_next_transaction();
        }
    }

    pub(super) fn check_coordinator_timeout(&mut self, timeout_ns: u64, c: &mut Context<'_>) {
        let is_overdue = |open: &&mut Transaction| open.asked.is_some_and(|asked| c.now.saturating_sub(asked.sent_ns) > timeout_ns);
        if let Some(transaction) = self.transaction.as_mut().filter(is_overdue) {
            transaction.disconnect("timeout", c);
        }
    }

    /// Drops the open transaction with its batches. Returns the number of its records that were meant to be delivered.
    pub(super) fn give_transaction_up(&mut self) -> u64 {
        let Some(transaction) = &self.transaction else { return 0 };
        for lane in &mut self.lanes {
            lane.ready.clear();
            lane.retry.clear();
            lane.in_flight.clear();
        }
        self.buffered = 0;
        let is_doomed = transaction.is_doomed();
        for part in &transaction.parts {
            let strand = &mut self.strands[part.partition];
            strand.building = None;
            if !is_doomed {
                strand.sent.not_acked((part.first, strand.sent.assigned));
            }
        }
        let records = if is_doomed { 0 } else { transaction.records };
        self.begin_next_transaction();
        records
    }

    fn begin_next_transaction(&mut self) {
        let Some(transaction) = &mut self.transaction else { return };
        debug_assert_eq!(self.buffered, 0, "a transaction ends after its last batch");
        let is_doomed = transaction.is_doomed();
        for part in transaction.parts.drain(..) {
            let strand = &mut self.strands[part.partition];
            strand.share = Share::Nothing;
            if is_doomed {
                // The server's sequence numbers go on, while those of the delivery check are used again.
                strand.sequence_base.0 = strand.sequence_base.0.wrapping_sub(strand.sent.assigned - part.first);
                strand.sent.assigned = part.first;
            }
        }
        // A stale entry would close a new batch that has the same numbers.
        self.lanes.iter_mut().for_each(|lane| lane.order.clear());
        transaction.ended += 1;
        transaction.records = 0;
        transaction.added = 0;
        transaction.is_closed = false;
        transaction.ending_ns = None;
    }
}
