//! Requests of a producer, with one batch built in place or with several; measures the lateness.

use std::io;
use std::sync::atomic::Ordering;

use super::producer::{Batch, Producer};
use super::shared::Context;
use super::template::{Fill, HEAD_ROOM};
use crate::client::produce;
use crate::clock::unix_ms;
use crate::result::Metric;

impl Producer {
    /// Writes the request to the socket and returns its correlation id.
    pub(super) fn write(&mut self, lane: usize, batches: &mut [Batch], c: &mut Context<'_>) -> io::Result<i32> {
        let p = &c.plan.stream.producers;
        let version = c.produce_version();
        let Some(connection) = self.lanes[lane].link.ready() else { return Err(io::ErrorKind::NotConnected.into()) };
        let correlation = connection.next_correlation();
        // Batches of one topic are grouped.
        batches.sort_by_key(|b| b.partition);
        let topic_of = |b: &Batch| c.topology.split(b.partition).0;
        let request = &mut *c.request;
        request.clear();
        let topics = batches.chunk_by(|a, b| topic_of(a) == topic_of(b)).count();
        let transaction = self.transaction.as_ref();
        let run_id = if transaction.is_some_and(|open| open.is_doomed()) { c.plan.aborted_id() } else { c.plan.run_id };
        let id = transaction.map(|open| open.id.as_str());
        produce::head(id, request, version, correlation, p.acks.code(), p.request_timeout_ms as i32, topics);
        let now_ms = unix_ms();
        for run in batches.chunk_by(|a, b| topic_of(a) == topic_of(b)) {
            let topic = topic_of(&run[0]);
            produce::topic(request, version, &c.topology.topics[topic], c.topology.id(topic), run.len());
            for batch in run {
                let index = c.topology.split(batch.partition).1;
                let strand = &mut self.strands[batch.partition];
                if strand.sequence_base.1 != self.id_generation {
                    strand.sequence_base = (batch.first, self.id_generation);
                }
                let sequence = (batch.first.wrapping_sub(strand.sequence_base.0) & 0x7fff_ffff) as i32;
                c.template.fill(&Fill {
                    records: batch.extent.records as usize,
                    run: run_id,
                    strand: self.strands.number(batch.partition),
                    first_sequence: batch.first,
                    intended: &batch.intended,
                    sent_ns: c.now,
                    // A stock client dates a record when it gets it, however long the record then waits.
                    timestamp_ms: now_ms - (c.now.saturating_sub(batch.opened_ns) / 1_000_000) as i64,
                    producer: if p.idempotent { (self.id.0, self.id.1, sequence) } else { (-1, -1, -1) },
                    keys: if batch.keys.is_empty() { &c.plan.keys_of[index as usize] } else { &c.plan.keys.bytes },
                    chosen_keys: &batch.keys,
                });
                let bytes = c.template.batch(batch.extent.records as usize).len();
                c.cells.counts.wire_bytes += bytes as u64;
                produce::partition(request, version, index, bytes);
                if batches.len() == 1 && request.len() <= HEAD_ROOM {
                    // A single batch stays where it was built; the head is written in front of it.
                    let tail = produce::tail_bytes(version);
                    produce::finish(request, bytes + tail);
                    return c
                        .template
                        .framed(batch.extent.records as usize, request, tail, |whole| connection.send(whole))
                        .map(|()| correlation);
                }
                request.extend_from_slice(c.template.batch(batch.extent.records as usize));
                produce::end(request, version);
            }
            produce::end(request, version);
        }
        produce::end(request, version);
        produce::finish(request, 0);
        connection.send(request).map(|()| correlation)
    }

    /// The lateness of the load generator: how long after the earliest possible time a batch was sent.
    pub(super) fn note_lateness(&self, lane: usize, batches: &[Batch], c: &mut Context<'_>) {
        if self.taken.is_none() {
            return;
        }
        let linger = (c.plan.stream.producers.linger_ms * 1e6) as u64;
        for batch in batches.iter().filter(|b| b.attempts == 0) {
            let last = batch.intended.each.last().copied().unwrap_or(batch.intended.same);
            let should = if batch.extent.is_full { last.min(batch.opened_ns + linger) } else { batch.opened_ns + linger };
            let end = c.shared.end_ns.load(Ordering::Relaxed);
            let could = should.min(end).max(self.lanes[lane].free_since_ns);
            let late = c.now.saturating_sub(could);
            c.cells.record_each(Metric::Lateness, &batch.intended.each, late + c.poll.stood_still(should.min(end), could));
            let own = late.saturating_sub(c.poll.held_up(could, c.now));
            c.cells.record_each(Metric::LatenessOwn, &batch.intended.each, own);
        }
    }
}
