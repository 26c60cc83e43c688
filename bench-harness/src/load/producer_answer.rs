//! How a producer handles responses: acknowledged, retry or given up; and new producer ids.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use coreline_text::visible::harmless;
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::producer::{Batch, InFlight, Producer, is_leadership};
use super::shared::{Context, Shared};
use crate::client::produce;
use crate::client::request::{decode, encode, malformed};
use crate::clock::now_ns;

/// Attempts after which an out-of-order error is final, because an earlier batch was lost.
const OUT_OF_ORDER_ATTEMPTS: u32 = 10;
/// A node that leaves a request unanswered for so long may have failed.
const SILENT_NS: u64 = 500_000_000;
/// `retry.backoff.ms` of a load that never ends.
const BACKOFF_NS: u64 = 100_000_000;
/// The part of a server's error message that is kept.
const MESSAGE_BYTES_MAX: usize = 500;

/// Reads and handles all available responses. An error ends the connection.
pub(super) fn read(producer: &mut Producer, lane: usize, c: &mut Context<'_>) -> io::Result<()> {
    loop {
        let Some(connection) = producer.lanes[lane].link.ready() else { return Ok(()) };
        let more = connection.fill()?;
        c.now = now_ns();
        loop {
            let l = &mut producer.lanes[lane];
            let Some(connection) = l.link.ready() else { return Ok(()) };
            let Some(range) = connection.next_frame()? else { break };
            let frame = connection.frame(range);
            let (correlation, body) = frame.split_first_chunk::<4>().ok_or_else(|| malformed("a response without correlation id"))?;
            let correlation = i32::from_be_bytes(*correlation);
            let expected = l.in_flight.front().map(|r| (r.correlation, r.batches.is_empty()));
            let Some((_, is_id)) = expected.filter(|(id, _)| *id == correlation) else { return Err(malformed("an unexpected response")) };
            if is_id {
                let frame = Bytes::copy_from_slice(frame);
                producer.lanes[lane].in_flight.pop_front();
                on_id(producer, frame, c)?;
                continue;
            }
            let version = c.produce_version();
            c.answers.clear();
            let answers = &mut *c.answers;
            let topology = c.topology;
            let hint = topology.split(producer.strands.first).0;
            let throttle_ms = produce::read(body, version, |a| {
                if a.error != 0 {
                    note_refusal(&a, c.shared);
                }
                answers.push((topology.number(a.topic, a.partition, hint), a.error));
            });
            c.cells.counts.throttle(throttle_ms.map_err(malformed)?);
            if let Some(request) = producer.lanes[lane].in_flight.pop_front() {
                on_answer(producer, lane, request, c);
            }
        }
        if !more {
            return Ok(());
        }
    }
}

/// Keeps the server's words for the first batch that it refuses for good.
fn note_refusal(answer: &produce::Answer<'_>, shared: &Shared) {
    use ErrorCode::{DuplicateSequenceNumber, InvalidProducerEpoch, OutOfOrderSequenceNumber, ProducerFenced, UnknownProducerId};
    let code = ErrorCode::from_code(answer.error);
    let of_sequence = [DuplicateSequenceNumber, InvalidProducerEpoch, OutOfOrderSequenceNumber, ProducerFenced, UnknownProducerId];
    if !code.is_retriable() && !of_sequence.contains(&code) {
        let words = || harmless(&String::from_utf8_lossy(&answer.message[..answer.message.len().min(MESSAGE_BYTES_MAX)]));
        shared
            .refusal
            .get_or_init(|| if answer.message.is_empty() { code.name().to_owned() } else { format!("{}: {}", code.name(), words()) });
    }
}

impl Producer {
    /// A node that stands still closes no connection. Its requests are sent again as soon as another node leads their partitions.
    pub(super) fn leave_silent_node(&mut self, lane: usize, c: &mut Context<'_>) {
        let requests = &self.lanes[lane].in_flight;
        if !c.plan.expects_failures() || requests.front().is_none_or(|oldest| c.now < oldest.sent_ns + SILENT_NS) {
            return;
        }
        c.shared.stale.store(true, Ordering::Relaxed);
        if requests.iter().flat_map(|request| &request.batches).any(|batch| c.topology.leader(batch.partition) != Some(lane as u16)) {
            self.disconnect(lane, "timeout", c);
        }
    }

    /// Gives up the batches that could not be sent within the delivery timeout.
    pub(super) fn give_up_unsent(&mut self, lane: usize, c: &mut Context<'_>) {
        let timeout_ns = u64::from(c.plan.stream.producers.delivery_timeout_ms) * 1_000_000;
        self.seal_expired(lane, c);
        while let Some(batch) = self.lanes[lane].ready.pop_front_if(|batch| c.now > batch.opened_ns + timeout_ns) {
            self.failed(batch, c);
        }
    }
}

fn on_answer(producer: &mut Producer, lane: usize, mut request: InFlight, c: &mut Context<'_>) {
    c.shared.answered_ns.store(c.now, Ordering::Relaxed);
    let mut answers = std::mem::take(c.answers);
    answers.sort_unstable_by_key(|(number, _)| *number);
    let good = |batch: &Batch| {
        let at = answers.binary_search_by_key(&Some(batch.partition), |(number, _)| *number);
        // A duplicate is already stored.
        at.map_or(ErrorCode::CorruptMessage, |at| match ErrorCode::from_code(answers[at].1) {
            ErrorCode::DuplicateSequenceNumber => ErrorCode::None,
            code => code,
        })
    };
    if request.batches.iter().any(|b| good(b) != ErrorCode::None) {
        let mut acked = producer.lists.pop().unwrap_or_default();
        for batch in request.batches.drain(..) {
            match good(&batch) {
                ErrorCode::None => acked.push(batch),
                code => on_error(producer, lane, batch, code, c),
            }
        }
        std::mem::swap(&mut acked, &mut request.batches);
        producer.lists.push(acked);
    }
    if !request.batches.is_empty() {
        let down = c.shared.down_ns.load(Ordering::Relaxed);
        if down != 0 && request.sent_ns > down && c.shared.first_ack_ns.load(Ordering::Relaxed) == 0 {
            c.shared.first_ack_ns.store(c.now, Ordering::Relaxed);
        }
    }
    c.cells.through(lane, c.topology.nodes[lane].id);
    producer.acked(&mut request.batches, Some(request.sent_ns), c);
    producer.lists.push(request.batches);
    *c.answers = answers;
}

fn on_error(producer: &mut Producer, lane: usize, batch: Batch, code: ErrorCode, c: &mut Context<'_>) {
    c.cells.error(code.name());
    if c.plan.is_endless {
        producer.lanes[lane].retry_at_ns = c.now + BACKOFF_NS;
    }
    if is_leadership(code) {
        c.shared.stale.store(true, Ordering::Relaxed);
    }
    match code {
        // Earlier batches must be sent again first.
        ErrorCode::OutOfOrderSequenceNumber if batch.attempts < OUT_OF_ORDER_ATTEMPTS => producer.again(lane, batch, c),
        ErrorCode::OutOfOrderSequenceNumber
        | ErrorCode::UnknownProducerId
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::ProducerFenced => {
            producer.needs_id = true;
            producer.again(lane, batch, c);
        }
        code if code.is_retriable() => producer.again(lane, batch, c),
        _ => {
            // The server does not know these sequence numbers: continue with a new producer id.
            producer.needs_id |= c.plan.stream.producers.idempotent;
            producer.failed(batch, c);
        }
    }
}

/// Requests a new producer id; nothing else is in flight.
pub(super) fn ask_for_id(producer: &mut Producer, lane: usize, c: &mut Context<'_>) {
    let version = c.topology.versions.of(ApiKey::InitProducerId).unwrap_or(0);
    let Some(connection) = producer.lanes[lane].link.ready() else { return };
    let correlation = connection.next_correlation();
    let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    let sent = encode(version, correlation, &request).and_then(|frame| connection.send(&frame));
    match sent {
        Ok(()) => producer.lanes[lane].in_flight.push_back(InFlight { correlation, sent_ns: c.now, batches: Vec::new() }),
        Err(_) => producer.disconnect(lane, "disconnect", c),
    }
}

fn on_id(producer: &mut Producer, frame: Bytes, c: &mut Context<'_>) -> io::Result<()> {
    let version = c.topology.versions.of(ApiKey::InitProducerId).unwrap_or(0);
    let answer: InitProducerIdResponse = decode(frame, version)?;
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => {
            producer.id = (*answer.producer_id, answer.producer_epoch);
            producer.id_generation += 1;
            producer.needs_id = false;
        }
        code => c.cells.error(code.name()),
    }
    Ok(())
}
