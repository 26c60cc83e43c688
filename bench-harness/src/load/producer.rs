//! `Producer`: takes records when they are due, collects them in batches per partition, sends the batches and handles the responses.
//!
//! Only the due time and the number of a waiting record are stored: a batch is built when it is sent, and again for a retry. The server
//! responds to the requests of a connection in order. After an error the failed batches of a connection are sent first, one at a time, so
//! that an idempotent producer keeps the order of each partition.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coreline_wire::ErrorCode;

use super::link::Link;
use super::partitioner::{Destination, Strands, Stuck};
use super::producer_answer;
use super::rounds::{Ends, Rounds};
use super::shared::{Context, Plan};
use super::template::{Extent, Intended};
use super::transaction::{Share, Transaction};
use crate::client::request::kind_of;
use crate::client::topology::PartitionNumber;
use crate::load::delivery::Sent;
use crate::load::schedule::{NEVER, Pacer};
use crate::result::Metric;
use crate::scenario::{Acks, Partitioner};

/// Largest request with several batches, bytes, like `max.request.size`.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Bytes at which a request of full batches is large enough.
const REQUEST_BYTES_GOOD: usize = 66 << 10;
/// Batches kept for reuse.
const POOL_MAX: usize = 64;

/// One producer.
#[derive(Debug, Default)]
pub struct Producer {
    pub(super) index: u32,
    /// When to wake it next, for the thread's timers.
    pub wake_ns: u64,
    noticed: Option<Pacer>,
    pub(super) taken: Option<Pacer>,
    pub(super) records_left: u64,
    pub(super) strands: Strands,
    pub(super) lanes: Vec<Lane>,
    /// Pending records: in batches being built, ready, in flight or waiting for a retry.
    pub(super) buffered: u64,
    pub(super) turn: PartitionNumber,
    pub(super) stuck: Stuck,
    round: u64,
    pub(super) random: u64,
    pub(super) keys_drawn: u64,
    pool: Vec<Batch>,
    pub(super) lists: Vec<Vec<Batch>>,
    pub(super) id: (i64, i16),
    pub(super) id_generation: u32,
    pub(super) needs_id: bool,
    pub(super) transaction: Option<Transaction>,
    closing: bool,
    topology_version: u64,
}

/// One partition of a producer.
#[derive(Debug, Default)]
pub(super) struct Strand {
    pub(super) sent: Sent,
    pub(super) building: Option<Batch>,
    pub(super) share: Share,
    /// The sequence number that is 0 for the server, and its producer id.
    pub(super) sequence_base: (u64, u32),
    /// The last request with a batch of it, by [`Producer::round`].
    gathered: u64,
}

/// Records of one partition.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) partition: PartitionNumber,
    pub(super) first: u64,
    pub(super) extent: Extent,
    /// The number of each record's key, if the keys chose the partition.
    pub(super) keys: Vec<u32>,
    pub(super) intended: Intended,
    pub(super) opened_ns: u64,
    pub(super) attempts: u32,
}

/// A connection to one broker and what goes through it.
#[derive(Debug, Default)]
pub(super) struct Lane {
    pub(super) link: Link,
    /// Batches being built, in the order of sending.
    pub(super) order: VecDeque<(PartitionNumber, u64, u64)>,
    pub(super) ready: VecDeque<Batch>,
    pub(super) retry: VecDeque<Batch>,
    pub(super) in_flight: VecDeque<InFlight>,
    /// When it was last unblocked.
    pub(super) free_since_ns: u64,
    /// Nothing is sent again before this time.
    pub(super) retry_at_ns: u64,
    blocked: bool,
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) correlation: i32,
    pub(super) sent_ns: u64,
    /// Its batches; empty for a request for a new producer id.
    pub(super) batches: Vec<Batch>,
}

impl Producer {
    /// The plan's producer of this index, without connections.
    pub fn new(index: u32, plan: &Plan, id: (i64, i16)) -> Producer {
        let (p, partitions, first) = (&plan.stream.producers, plan.stream.partitions_per_producer(), plan.first_partition(index));
        let pacer = Pacer::new(&plan.stream.load, index, p.count).map(|pacer| match &p.batches {
            Some(batches) => pacer.in_rounds(Rounds::new(Arc::clone(batches), (u64::from(plan.number) << 20) | u64::from(index))),
            None => pacer,
        });
        Producer {
            index,
            noticed: pacer.clone(),
            taken: pacer,
            records_left: plan.records_max,
            strands: Strands { first, first_number: index * partitions, all: (0..partitions).map(|_| Strand::default()).collect() },
            // Producers begin on different partitions, spread over all of them; otherwise they would all use the same one at a time.
            turn: first + (u64::from(index) * u64::from(partitions.max(1)) / u64::from(p.count.max(1))) as u32,
            random: 0x2545_f491_4f6c_dd1d ^ (u64::from(index) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            keys_drawn: u64::from(index) * u64::from(p.keys) / u64::from(p.count.max(1)),
            id,
            ..Producer::default()
        }
    }

    /// Gives it a connection per broker.
    pub(crate) fn add_lane(&mut self, token: u64) {
        self.lanes.push(Lane { link: Link::new(token), blocked: true, ..Lane::default() });
    }

    /// Whether every record is sent and acknowledged and none is due.
    pub fn is_idle(&self) -> bool {
        self.closing && self.buffered == 0 && self.transaction.as_ref().is_none_or(|open| open.is_empty() && !self.needs_id)
    }

    /// Does everything that is possible now.
    pub fn pump(&mut self, c: &mut Context<'_>) {
        self.follow_leaders(c);
        let end = c.shared.end_ns.load(Ordering::Relaxed);
        self.take_due(end, c);
        self.closing = self.records_left == 0 || c.now >= end;
        if let Some(transaction) = &mut self.transaction {
            transaction.close_if(self.closing || transaction.is_overdue(c.now));
        }
        for lane in 0..self.lanes.len() {
            let link = &mut self.lanes[lane].link;
            let may_be_gone = || c.topology.changes > 0 || c.topology.avoided.contains(&c.topology.nodes[lane].id);
            let has_failed_over = || may_be_gone() && !c.topology.leaders.contains(&Some(lane as u16));
            if !link.is_open() && c.now >= link.wake_ns() && has_failed_over() {
                link.close("", c);
            }
            link.open_to(&c.topology.nodes[lane], c);
            self.send_lane(lane, c);
        }
        if self.transaction.is_some() {
            self.pump_transaction(c);
        }
        self.wake_ns = self.next_wake(end, c);
    }

    /// Takes due records from the schedule until the buffer is full.
    fn take_due(&mut self, end: u64, c: &mut Context<'_>) {
        let start = c.shared.start_ns();
        let due = c.now.min(end.saturating_sub(1)).saturating_sub(start);
        if c.now < start {
            return;
        }
        if let Some(noticed) = &mut self.noticed {
            while noticed.peek() <= due {
                noticed.advance();
                c.cells.counts.scheduled += 1;
            }
        }
        let p = &c.plan.stream.producers;
        let record = u64::from(p.value_bytes + p.key_bytes);
        while let Some(at) = self.taken.as_ref().map(Pacer::peek).filter(|at| *at <= due) {
            if (self.buffered + 1) * record > p.buffer_bytes || self.room() == 0 {
                return;
            }
            let place = self.choose(start + at, c);
            let ends = self.taken.as_mut().map_or(Ends::Nothing, Pacer::advance);
            self.append(start + at, place, ends, c);
            if let Some(transaction) = &mut self.transaction {
                transaction.close_if(ends == Ends::Transaction);
            }
        }
    }

    /// Adds one record to the batch of its partition.
    fn append(&mut self, intended_ns: u64, place: Destination, ends: Ends, c: &mut Context<'_>) {
        let p = &c.plan.stream.producers;
        let partition = place.partition;
        self.records_left -= 1;
        self.buffered += 1;
        let Some(lane) = c.topology.leader(partition).map(usize::from) else { return };
        self.enlist(partition, 1, c.now);
        let number = self.strands.number(partition);
        let strand = &mut self.strands[partition];
        let batch = strand.building.get_or_insert_with(|| {
            let linger = if self.taken.is_some() { (p.linger_ms * 1e6) as u64 } else { 0 };
            self.lanes[lane].order.push_back((partition, strand.sent.assigned, intended_ns + linger));
            new_batch(&mut self.pool, partition, strand.sent.assigned, intended_ns)
        });
        strand.sent.assigned += 1;
        batch.intended.each.push(intended_ns);
        batch.keys.extend(place.key);
        let before = batch.extent.payload_bytes;
        c.template.grow(&mut batch.extent, number, batch.first, 1);
        let Extent { payload_bytes, is_full, .. } = batch.extent;
        // While a client waits for answers its batches grow, so a slower server gets fewer and larger ones.
        if is_full || ends >= Ends::Batch && p.linger_ms == 0.0 && !self.lanes[lane].blocked {
            self.lanes[lane].ready.extend(strand.building.take());
        }
        self.stick(intended_ns, payload_bytes - before, is_full, c);
    }

    /// Sends through one lane until it is blocked or empty.
    fn send_lane(&mut self, lane: usize, c: &mut Context<'_>) {
        let p = &c.plan.stream.producers;
        loop {
            let l = &mut self.lanes[lane];
            let room = l.link.can_write() && l.in_flight.len() < p.in_flight as usize;
            if room && l.blocked {
                l.free_since_ns = c.now;
            }
            l.blocked = !room;
            if !room {
                return;
            }
            if self.needs_id {
                if self.transaction.is_none() && self.lanes.iter().all(|l| l.in_flight.is_empty()) {
                    producer_answer::ask_for_id(self, lane, c);
                }
                return;
            }
            if !l.retry.is_empty() {
                if !l.in_flight.is_empty() || c.now < l.retry_at_ns {
                    return;
                }
                let batch = l.retry.pop_front();
                self.send(lane, batch.into_iter().collect(), c);
                continue;
            }
            self.seal_expired(lane, c);
            if self.taken.is_none() && self.lanes[lane].ready.is_empty() && !self.closing && c.now >= c.shared.start_ns() {
                self.take_at_will(lane, c);
            }
            let mut batches = self.lists.pop().unwrap_or_default();
            self.gather(lane, &mut batches);
            if batches.is_empty() {
                self.lists.push(batches);
                return;
            }
            self.send(lane, batches, c);
        }
    }

    /// Closes batches after their linger time.
    pub(super) fn seal_expired(&mut self, lane: usize, c: &mut Context<'_>) {
        let is_flushing = self.closing || self.transaction.as_ref().is_some_and(Transaction::is_closed);
        while let Some((partition, first, deadline)) = self.lanes[lane].order.front().copied() {
            let building = &mut self.strands[partition].building;
            if building.as_ref().is_some_and(|b| b.first == first) {
                if deadline > c.now && !is_flushing {
                    return;
                }
                let batch = building.take();
                self.lanes[lane].ready.extend(batch);
            }
            self.lanes[lane].order.pop_front();
        }
    }

    /// Without a rate: creates a full batch of records, due now, for partitions of this lane.
    fn take_at_will(&mut self, lane: usize, c: &mut Context<'_>) {
        let p = &c.plan.stream.producers;
        if p.partitioner != Partitioner::Sticky {
            // Records for the other lanes would pile up without end if this one never got any.
            let is_buffer_full = self.buffered * u64::from(p.value_bytes + p.key_bytes) >= p.buffer_bytes;
            if is_buffer_full || !self.writes_through(lane, c) {
                return;
            }
            let count = (c.template.records_max() as u64).min(self.room());
            for _ in 0..count {
                let place = self.choose(c.now, c);
                self.append(c.now, place, Ends::Nothing, c);
            }
            c.cells.counts.scheduled += count;
            self.seal_expired(lane, c);
            return;
        }
        let mut bytes = 0;
        for _ in self.strands.partitions() {
            if self.room() == 0 {
                return;
            }
            let turn_before = self.turn;
            self.next_turn(c);
            let partition = self.turn;
            if c.topology.leader(partition).map(usize::from) != Some(lane) {
                continue;
            }
            let first = self.strands[partition].sent.assigned;
            let mut extent = Extent::default();
            c.template.grow(&mut extent, self.strands.number(partition), first, self.room());
            bytes += extent.bytes;
            if bytes > extent.bytes && bytes > REQUEST_BYTES_GOOD {
                // It is first next time.
                self.turn = turn_before;
                return;
            }
            self.enlist(partition, extent.records, c.now);
            self.strands[partition].sent.assigned += extent.records;
            self.records_left -= extent.records;
            self.buffered += extent.records;
            c.cells.counts.scheduled += extent.records;
            self.lanes[lane].ready.push_back(Batch { extent, ..new_batch(&mut self.pool, partition, first, c.now) });
        }
    }

    /// Selects the batches of the next request: of different partitions, full ones up to [`REQUEST_BYTES_GOOD`].
    fn gather(&mut self, lane: usize, batches: &mut Vec<Batch>) {
        self.round += 1;
        let ready = &mut self.lanes[lane].ready;
        let mut bytes = 0;
        while let Some(next) = ready.front() {
            let size = next.extent.bytes;
            let strand = &mut self.strands[next.partition];
            let bound = if next.extent.is_full { REQUEST_BYTES_GOOD } else { REQUEST_BYTES_MAX };
            if strand.gathered == self.round || strand.share == Share::Wanted || (bytes > 0 && bytes + size > bound) {
                return;
            }
            strand.gathered = self.round;
            bytes += size;
            batches.extend(ready.pop_front());
        }
    }

    /// Sends batches as one request.
    fn send(&mut self, lane: usize, mut batches: Vec<Batch>, c: &mut Context<'_>) {
        self.note_lateness(lane, &batches, c);
        match self.write(lane, &mut batches, c) {
            Ok(correlation) => {
                c.cells.counts.produce_requests += 1;
                for batch in &mut batches {
                    if batch.attempts == 0 {
                        c.cells.counts.sent += batch.extent.records;
                    }
                    batch.attempts += 1;
                }
                if c.plan.stream.producers.acks == Acks::None {
                    c.shared.sent_unasked.fetch_add(batches.iter().map(|batch| batch.extent.records).sum(), Ordering::Relaxed);
                    self.acked(&mut batches, None, c);
                    self.lists.push(batches);
                } else {
                    self.lanes[lane].in_flight.push_back(InFlight { correlation, sent_ns: c.now, batches });
                }
            }
            Err(_) => {
                self.lanes[lane].retry.extend(batches);
                self.disconnect(lane, "disconnect", c);
            }
        }
    }

    /// Counts batches as acknowledged; `sent_ns` is `None` with acks=0.
    pub(super) fn acked(&mut self, batches: &mut Vec<Batch>, sent_ns: Option<u64>, c: &mut Context<'_>) {
        let tails = if self.transaction.as_ref().is_some_and(Transaction::is_doomed) { 0 } else { c.plan.tails };
        for batch in batches.drain(..) {
            c.cells.counts.acked += batch.extent.records;
            c.cells.counts.awaited += tails * batch.extent.records;
            c.cells.counts.acked_bytes += batch.extent.payload_bytes;
            self.buffered -= batch.extent.records;
            if let Some(sent_ns) = sent_ns {
                if batch.intended.each.is_empty() {
                    let same = batch.intended.same;
                    c.cells.record(Metric::ProduceResponse, same, c.now.saturating_sub(same), batch.extent.records);
                    c.cells.record(Metric::ProduceService, same, c.now.saturating_sub(sent_ns), batch.extent.records);
                } else {
                    for intended in &batch.intended.each {
                        c.cells.record(Metric::ProduceResponse, *intended, c.now.saturating_sub(*intended), 1);
                    }
                    c.cells.record_each(Metric::ProduceService, &batch.intended.each, c.now.saturating_sub(sent_ns));
                }
            }
            if self.pool.len() < POOL_MAX {
                self.pool.push(batch);
            }
        }
    }

    /// Gives a batch up.
    pub(super) fn failed(&mut self, batch: Batch, c: &mut Context<'_>) {
        self.buffered -= batch.extent.records;
        if self.transaction.is_some() {
            debug_assert!(self.needs_id, "the whole transaction is given up and counted");
            return;
        }
        self.strands[batch.partition].sent.not_acked((batch.first, batch.first + batch.extent.records));
        c.cells.counts.failed += batch.extent.records;
        if let Some(leader) = c.topology.leader(batch.partition) {
            *c.cells.trouble.failed.entry(c.topology.nodes[usize::from(leader)].id).or_default() += batch.extent.records;
        }
    }

    /// Queues a batch to be sent again, or gives it up.
    pub(super) fn again(&mut self, lane: usize, batch: Batch, c: &mut Context<'_>) {
        let p = &c.plan.stream.producers;
        let expired = c.now.saturating_sub(batch.opened_ns) > u64::from(p.delivery_timeout_ms) * 1_000_000;
        if !p.retries || expired {
            self.needs_id |= p.idempotent;
            return self.failed(batch, c);
        }
        let retry = &mut self.lanes[c.topology.leader(batch.partition).map_or(lane, usize::from)].retry;
        let at = retry.partition_point(|b| (b.partition, b.first) < (batch.partition, batch.first));
        retry.insert(at, batch);
    }

    /// Closes a lane; batches in flight are sent again or given up.
    pub(super) fn disconnect(&mut self, lane: usize, kind: &'static str, c: &mut Context<'_>) {
        self.lanes[lane].link.close(kind, c);
        while let Some(request) = self.lanes[lane].in_flight.pop_front() {
            request.batches.into_iter().for_each(|batch| self.again(lane, batch, c));
        }
    }

    /// Checks the timeouts of requests and batches. Called a few times per second.
    pub(crate) fn check_timeouts(&mut self, c: &mut Context<'_>) {
        let p = &c.plan.stream.producers;
        let timeout = u64::from(p.request_timeout_ms) * 1_000_000;
        self.check_coordinator_timeout(timeout, c);
        for lane in 0..self.lanes.len() {
            if self.lanes[lane].in_flight.front().is_some_and(|r| c.now.saturating_sub(r.sent_ns) > timeout) {
                self.disconnect(lane, "timeout", c);
            }
            self.leave_silent_node(lane, c);
            for batch in std::mem::take(&mut self.lanes[lane].retry) {
                self.again(lane, batch, c);
            }
            if c.plan.is_endless {
                self.give_up_unsent(lane, c);
            }
        }
    }

    /// A socket is writable: of a lane, or (after all lanes) of the connection to the transaction coordinator.
    pub(crate) fn on_writable(&mut self, lane: usize, c: &mut Context<'_>) {
        if lane == self.lanes.len() {
            return self.on_coordinator_writable(c);
        }
        if self.lanes[lane].link.on_writable().is_err() {
            self.disconnect(lane, "disconnect", c);
        }
    }

    /// One of these sockets is readable.
    pub(crate) fn on_readable(&mut self, lane: usize, c: &mut Context<'_>) {
        if lane == self.lanes.len() {
            return self.on_coordinator_readable(c);
        }
        if let Err(error) = producer_answer::read(self, lane, c) {
            self.disconnect(lane, kind_of(&error), c);
        }
    }

    /// Moves waiting batches to the lanes of new leaders.
    fn follow_leaders(&mut self, c: &mut Context<'_>) {
        let version = c.topology.changes;
        if version == self.topology_version {
            return;
        }
        self.topology_version = version;
        for lane in 0..self.lanes.len() {
            let l = &mut self.lanes[lane];
            // Batches that have waited for a new leader were not held up by the generator.
            l.free_since_ns = c.now;
            let (order, ready, retry) = (std::mem::take(&mut l.order), std::mem::take(&mut l.ready), std::mem::take(&mut l.retry));
            let last = self.lanes.len() - 1;
            let to = |partition| c.topology.leader(partition).map_or(lane, usize::from).min(last);
            order.into_iter().for_each(|o| self.lanes[to(o.0)].order.push_back(o));
            ready.into_iter().for_each(|b| self.lanes[to(b.partition)].ready.push_back(b));
            retry.into_iter().for_each(|b| self.again(lane, b, c));
            self.leave_silent_node(lane, c);
        }
    }

    /// The next deadline.
    fn next_wake(&self, end: u64, c: &Context<'_>) -> u64 {
        let links = self.lanes.iter().map(|l| l.link.wake_ns()).min().unwrap_or(NEVER);
        let links = self.transaction.as_ref().map_or(links, |open| links.min(open.wake_ns(c.now)));
        if c.now < c.shared.start_ns() {
            return links.min(c.shared.start_ns());
        }
        // Blocked lanes wake up by events.
        let free = self.lanes.iter().filter(|l| !l.blocked);
        let deadline = free.filter_map(|l| l.order.front().map(|o| o.2)).min().unwrap_or(NEVER);
        let next = match &self.taken {
            Some(taken) if self.lanes.iter().any(|l| !l.blocked) && !self.closing => {
                let p = &c.plan.stream.producers;
                // Any record may bring a new partition into a transaction, or close it.
                let linger = if self.transaction.is_some() { 0 } else { (p.linger_ms * 1e6) as u64 };
                let building = self.strands[self.turn].building.as_ref().filter(|_| p.partitioner == Partitioner::Sticky);
                let missing = c.template.records_until_full(&building.map(|batch| batch.extent).unwrap_or_default()).saturating_sub(1);
                let full = taken.eta(missing);
                let next = taken.peek().saturating_add(linger).min(full).saturating_add(c.shared.start_ns());
                if next >= end { end } else { next }
            }
            _ => NEVER,
        };
        links.min(deadline).min(next)
    }

    /// The records of all strands at the end, and the number of records without a response, which count as not acknowledged.
    pub fn finish(mut self) -> (u32, Vec<Sent>, u64) {
        let unanswered = if self.transaction.is_some() { self.give_transaction_up() } else { self.buffered };
        let lanes = std::mem::take(&mut self.lanes);
        let open =
            lanes.into_iter().flat_map(|l| l.ready.into_iter().chain(l.retry).chain(l.in_flight.into_iter().flat_map(|r| r.batches)));
        let building: Vec<Batch> = self.strands.all.iter_mut().filter_map(|s| s.building.take()).collect();
        for batch in open.chain(building) {
            self.strands[batch.partition].sent.not_acked((batch.first, batch.first + batch.extent.records));
        }
        let mut sent: Vec<Sent> = self.strands.all.into_iter().map(|s| s.sent).collect();
        sent.iter_mut().for_each(Sent::settle);
        (self.index, sent, unanswered)
    }
}

fn new_batch(pool: &mut Vec<Batch>, partition: PartitionNumber, first: u64, intended_ns: u64) -> Batch {
    let mut batch = pool.pop().unwrap_or_default();
    batch.intended.each.clear();
    batch.intended.same = intended_ns;
    batch.keys.clear();
    Batch { partition, first, extent: Extent::default(), opened_ns: intended_ns, attempts: 0, ..batch }
}

/// Whether an error code means that the leader has changed.
pub(super) fn is_leadership(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::FencedLeaderEpoch
    )
}
