//! `ReaderSet`: consumers that together read everything once, with their connections (one request each), sessions and positions.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use coreline_client::topic_name;
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::audit;
use super::group::Membership;
use super::isolation::Isolation;
use super::link::Link;
use super::producer::is_leadership;
use super::records::Taker;
use super::share::ShareGroup;
use super::shared::Context;
use crate::client::fetch::{self, Ask, SESSIONS_FROM};
use crate::client::request::{decode, encode, kind_of, malformed};
use crate::client::topology::{PartitionNumber, TopicRef};
use crate::clock::now_ns;
use crate::load::delivery::{Checker, Sent};
use crate::load::schedule::NEVER;
use crate::result::ConsumerDelivery;
use crate::scenario::{Assignment, Consumers};

/// Nanoseconds to wait after an error of a partition.
const BACKOFF_NS: u64 = 50_000_000;
/// Nanoseconds after the fetch's wait time until a response counts as missing.
const ANSWER_NS: u64 = 30_000_000_000;
/// Most members for which an event or a timer of one looks at all. In a larger set the others wait for the thread's tick.
const MEMBERS_AT_ONCE: usize = 32;

/// Consumers that share the partitions.
#[derive(Debug)]
pub struct ReaderSet {
    /// Name of the consumers, and number of the copy.
    pub name: String,
    /// Part of the set: the members whose number modulo the set's threads is this, and their partitions.
    part: u32,
    /// When to wake it next, for the thread's timers.
    pub wake_ns: u64,
    pub(super) config: Consumers,
    pub(super) checker: Checker,
    isolation: Isolation,
    /// Whether a member went back to an earlier offset, as after a rebalance; only that explains duplicates of a group.
    pub(super) has_gone_back: bool,
    /// Next offset by partition.
    pub(super) positions: Vec<i64>,
    pub(super) members: Vec<Member>,
    /// In place of `members`.
    share: Option<ShareGroup>,
    started: bool,
    churn_at_ns: u64,
    churned: usize,
    topology_version: u64,
    /// When it began, and the bytes received since, for its throughput.
    began_ns: u64,
    bytes: u64,
    /// When it reached the end for the first time.
    reached_ns: u64,
    /// End of the log at set-up, for readers that begin at the start.
    backlog_end: Vec<i64>,
}

/// One consumer.
#[derive(Debug, Default)]
pub struct Member {
    /// Its number in the whole set.
    number: u32,
    pub(super) lanes: Vec<FetchLane>,
    /// Partitions it reads, ascending.
    pub(super) assigned: Vec<PartitionNumber>,
    pub(super) group: Option<Membership>,
}

/// A connection to one broker.
#[derive(Debug, Default)]
pub struct FetchLane {
    pub(super) link: Link,
    session: (i32, i32),
    /// Its partitions, ascending.
    parts: Vec<PartitionNumber>,
    /// Changes of the fetch session to send.
    changed: Vec<PartitionNumber>,
    forgotten: Vec<PartitionNumber>,
    /// Correlation id, time and kind of the request in flight.
    in_flight: Option<(i32, u64, Asked)>,
    /// Partitions whose first offset must be requested.
    lost_place: Vec<PartitionNumber>,
    /// They are not beyond the end of their logs.
    is_before_start: bool,
    backoff_ns: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Records,
    /// Partitions that were revoked meanwhile: their records are ignored.
    Stale,
    Offsets,
}

impl FetchLane {
    pub(super) fn new(token: u64) -> FetchLane {
        FetchLane { link: Link::new(token), ..FetchLane::default() }
    }

    fn ask_for(&mut self, parts: Vec<PartitionNumber>) {
        if let Some((_, _, asked)) = self.in_flight.as_mut().filter(|_| self.parts != parts) {
            *asked = if *asked == Asked::Records { Asked::Stale } else { *asked };
        }
        self.forgotten.extend(self.parts.iter().filter(|p| parts.binary_search(p).is_err()));
        self.forgotten.sort_unstable();
        self.forgotten.dedup();
        self.forgotten.retain(|p| parts.binary_search(p).is_err());
        self.changed.clone_from(&parts);
        self.lost_place.retain(|p| parts.binary_search(p).is_ok());
        self.parts = parts;
    }

    fn reset(&mut self) {
        self.session = (0, 0);
        self.in_flight = None;
        self.forgotten.clear();
        self.changed.clone_from(&self.parts);
    }
}

impl ReaderSet {
    /// Part `part` of copy `copy` of `config`'s consumers, reading from `positions`; `backlog_end` is where the log ended before the load.
    pub fn new(config: &Consumers, copy: u32, part: u32, strands: usize, positions: Vec<i64>, backlog_end: Vec<i64>) -> ReaderSet {
        ReaderSet {
            name: if config.copies == 1 { config.name.clone() } else { format!("{}-{copy}", config.name) },
            part,
            wake_ns: 0,
            config: config.clone(),
            checker: Checker::new(strands),
            isolation: Isolation::default(),
            has_gone_back: false,
            positions,
            members: Vec::new(),
            share: None,
            started: false,
            churn_at_ns: NEVER,
            churned: 0,
            topology_version: u64::MAX,
            began_ns: 0,
            bytes: 0,
            reached_ns: 0,
            backlog_end,
        }
    }

    /// Adds the set's consumer of this number with a token per broker, and its membership, if it is in a group.
    pub(crate) fn add_member(&mut self, number: u32, tokens: &[u64], group: Option<Membership>) {
        self.members.push(Member { number, lanes: tokens.iter().map(|t| FetchLane::new(*t)).collect(), assigned: Vec::new(), group });
    }

    /// Gives the set the members of a share group, each with a token per broker and one for its heartbeats.
    pub(crate) fn make_share_group(&mut self, name: String, tokens: Vec<Vec<u64>>) {
        self.share = Some(ShareGroup::new(name, &self.config, tokens));
        self.checker.allow_any_order();
    }

    /// For a share group: the bytes of responses per byte of keys and values, and with a backlog the seconds until its first record.
    pub(crate) fn share_figures(&self) -> Vec<(&'static str, f64)> {
        let Some(share) = self.share.as_ref().filter(|_| self.bytes > 0) else { return Vec::new() };
        let first = share.first_record_ns.filter(|_| self.backlog_end.iter().any(|end| *end > 0));
        let first = first.map(|at| ("first_record_s", at.saturating_sub(self.began_ns) as f64 / 1e9));
        first.into_iter().chain([("bytes_per_payload_byte", share.response_bytes as f64 / self.bytes as f64)]).collect()
    }

    /// Whether every consumer is ready.
    pub fn is_ready(&self) -> bool {
        self.config.start_at_s > 0
            || (self.started
                && self.share.as_ref().is_none_or(ShareGroup::is_stable)
                && self.members.chunks(self.config.members as usize).all(super::group_heartbeat::has_settled)
                && self.members.iter().all(|m| m.group.as_ref().is_none_or(Membership::is_stable)))
    }

    /// Lets all members leave their groups.
    pub(super) fn leave_groups(&mut self, c: &mut Context<'_>) {
        (0..self.members.len()).for_each(|m| Membership::leave(self, m, c));
    }

    /// Whether its latency is measured.
    pub fn is_timed(&self) -> bool {
        self.config.latency
    }

    /// Whether everything up to `ends` was read.
    pub(crate) fn has_reached(&self, ends: &[i64]) -> bool {
        self.started && self.is_beyond(ends)
    }

    /// Whether the positions of this part's partitions have come to `ends`.
    fn is_beyond(&self, ends: &[i64]) -> bool {
        // A member reads the partitions that leave its number, and it belongs to the part that its number leaves.
        let is_mine = |partition: usize| partition as u32 % self.config.members % self.config.threads == self.part;
        self.positions.iter().zip(ends).enumerate().all(|(partition, (position, end))| position >= end || !is_mine(partition))
    }

    /// Does everything that is possible now.
    pub fn pump(&mut self, c: &mut Context<'_>) {
        if !self.started {
            let measured = c.shared.measured_ns.load(Ordering::Relaxed);
            let at =
                if self.config.start_at_s == 0 { 0 } else { measured.saturating_add(u64::from(self.config.start_at_s) * 1_000_000_000) };
            if c.now < at {
                self.wake_ns = at;
                return;
            }
            self.started = true;
            self.began_ns = c.now;
            self.deal(c);
        }
        let version = c.topology.changes;
        if version != self.topology_version {
            self.topology_version = version;
            (0..self.members.len()).for_each(|m| self.spread(m, c));
        }
        self.churn(c);
        let wake = self.share.as_mut().map_or(self.churn_at_ns, |share| share.pump(c));
        let members = (0..self.members.len()).map(|m| self.pump_member(m, c)).min().unwrap_or(NEVER);
        self.wake_ns = if self.members.len() > MEMBERS_AT_ONCE { wake } else { wake.min(members) };
    }

    /// Does what is possible after an event of one member.
    pub(super) fn pump_after(&mut self, m: usize, c: &mut Context<'_>) {
        if self.members.len() > MEMBERS_AT_ONCE {
            self.pump_member(m, c);
        } else {
            self.pump(c);
        }
    }

    /// Returns the member's next deadline.
    fn pump_member(&mut self, m: usize, c: &mut Context<'_>) -> u64 {
        let mut wake = Membership::pump(self, m, c);
        for lane in 0..self.members[m].lanes.len() {
            self.fetch(m, lane, c);
            let l = &self.members[m].lanes[lane];
            if !l.parts.is_empty() {
                wake = wake.min(l.link.wake_ns());
                wake = if l.backoff_ns > c.now { wake.min(l.backoff_ns) } else { wake };
            }
        }
        wake
    }

    /// Without a group: assigns the partitions in turn.
    fn deal(&mut self, c: &Context<'_>) {
        let count = self.config.members;
        for member in self.members.iter_mut().filter(|m| m.group.is_none()) {
            member.assigned = (0..c.topology.count()).filter(|p| p % count == member.number).collect();
        }
    }

    /// Gives a member other partitions.
    pub(super) fn assign(&mut self, m: usize, assigned: Vec<PartitionNumber>, c: &Context<'_>) {
        self.members[m].assigned = assigned;
        self.spread(m, c);
    }

    /// Spreads a member's partitions over its lanes by leader.
    fn spread(&mut self, m: usize, c: &Context<'_>) {
        let member = &mut self.members[m];
        for (i, lane) in member.lanes.iter_mut().enumerate() {
            lane.ask_for(member.assigned.iter().copied().filter(|p| c.topology.leader(*p).map(usize::from) == Some(i)).collect());
        }
    }

    /// Lets one group member after the other leave, and the previous one return.
    fn churn(&mut self, c: &mut Context<'_>) {
        let every = u64::from(self.config.churn_ms) * 1_000_000;
        let ended = c.now >= c.shared.end_ns.load(Ordering::Relaxed);
        if every == 0 || c.now < c.shared.start_ns() {
            return;
        }
        if self.churn_at_ns == NEVER {
            self.churn_at_ns = c.now + every;
        }
        if c.now >= self.churn_at_ns {
            self.churn_at_ns = c.now + every;
            let count = self.members.len();
            // The absent member returns when the next one leaves; at the end all return.
            for member in &mut self.members {
                if let Some(group) = &mut member.group {
                    group.come_back();
                }
            }
            if !ended && count > 1 {
                self.churned = (self.churned + 1) % count;
                Membership::leave(self, (self.churned + count - 1) % count, c);
            }
        }
    }

    /// Sends the next fetch of a lane, if possible.
    fn fetch(&mut self, m: usize, lane: usize, c: &mut Context<'_>) {
        let l = &mut self.members[m].lanes[lane];
        if l.parts.is_empty() {
            return;
        }
        l.link.open_to(&c.topology.nodes[lane], c);
        if !l.link.can_write() || l.in_flight.is_some() || c.now < l.backoff_ns || c.shared.holds_consumers(c.now) {
            return;
        }
        if !l.lost_place.is_empty() {
            return self.ask_offsets(m, lane, c);
        }
        let Some(connection) = l.link.ready() else { return };
        let version = c.topology.versions.of(ApiKey::Fetch).unwrap_or(4);
        let sessions = self.config.sessions && version >= SESSIONS_FROM;
        let whole = !sessions || l.session.1 == 0;
        let correlation = connection.next_correlation();
        let ask = Ask {
            version,
            correlation,
            max_wait_ms: self.config.max_wait_ms as i32,
            min_bytes: self.config.min_bytes as i32,
            max_bytes: self.config.max_bytes as i32,
            partition_max_bytes: self.config.partition_max_bytes as i32,
            read_committed: self.config.read_committed,
            session: if sessions { l.session } else { (0, -1) },
            partitions: if whole { &l.parts } else { &l.changed },
            forgotten: if whole { &[] } else { &l.forgotten },
        };
        let positions = &self.positions;
        fetch::write(c.request, &ask, c.topology, |p| positions[p as usize]);
        let sent = connection.send(c.request);
        l.changed.clear();
        l.forgotten.clear();
        l.in_flight = Some((correlation, c.now, Asked::Records));
        if sent.is_err() {
            self.disconnect(m, lane, "disconnect", c);
        }
    }

    /// Requests the first offset of partitions whose position does not exist any more.
    fn ask_offsets(&mut self, m: usize, lane: usize, c: &mut Context<'_>) {
        let version = c.topology.versions.of(ApiKey::ListOffsets).unwrap_or(1);
        let l = &mut self.members[m].lanes[lane];
        let Some(connection) = l.link.ready() else { return };
        let correlation = connection.next_correlation();
        let which = if c.plan.is_endless && !l.is_before_start { -1 } else { -2 };
        let topic = |number: &PartitionNumber| {
            let (topic, partition) = c.topology.split(*number);
            let partition =
                ListOffsetsPartition::default().with_partition_index(partition).with_current_leader_epoch(-1).with_timestamp(which);
            ListOffsetsTopic::default().with_name(topic_name(&c.topology.topics[topic])).with_partitions(vec![partition])
        };
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(l.lost_place.iter().map(topic).collect());
        l.in_flight = Some((correlation, c.now, Asked::Offsets));
        if encode(version, correlation, &request).and_then(|frame| connection.send(&frame)).is_err() {
            self.disconnect(m, lane, "disconnect", c);
        }
    }

    fn on_offsets(&mut self, m: usize, lane: usize, frame: &[u8], c: &mut Context<'_>) -> io::Result<()> {
        let version = c.topology.versions.of(ApiKey::ListOffsets).unwrap_or(1);
        let answer: ListOffsetsResponse = decode(Bytes::copy_from_slice(frame), version)?;
        let l = &mut self.members[m].lanes[lane];
        let is_of_end = c.plan.is_endless && !std::mem::take(&mut l.is_before_start);
        for topic in &answer.topics {
            for p in topic.partitions.iter().filter(|p| p.error_code == 0) {
                if let Some(number) = c.topology.number(TopicRef::Name(topic.name.as_bytes()), p.partition_index, 0) {
                    if is_of_end && !audit::has_lost_its_end(number, self.positions[number as usize], p.offset, c) {
                        l.is_before_start = true;
                        continue;
                    }
                    self.has_gone_back |= p.offset < self.positions[number as usize];
                    self.positions[number as usize] = p.offset;
                    l.lost_place.retain(|n| *n != number);
                    l.changed.push(number);
                }
            }
        }
        l.changed.sort_unstable();
        l.changed.dedup();
        l.backoff_ns = if l.lost_place.is_empty() { 0 } else { c.now + BACKOFF_NS };
        Ok(())
    }

    /// A socket is writable: of a lane, or (after all lanes) of the group connection.
    pub(crate) fn on_writable(&mut self, m: usize, lane: usize, c: &mut Context<'_>) {
        if let Some(share) = &mut self.share {
            return share.on_writable(m, lane, c);
        }
        match self.members[m].lanes.get_mut(lane) {
            Some(l) => {
                if l.link.on_writable().is_err() {
                    self.disconnect(m, lane, "disconnect", c);
                }
            }
            None => Membership::on_writable(self, m, c),
        }
    }

    /// A socket is readable: of a lane or of the group connection.
    pub(crate) fn on_readable(&mut self, m: usize, lane: usize, c: &mut Context<'_>) {
        let before = c.cells.counts.received;
        c.topology.nodes.get(lane).inspect(|node| c.cells.through(lane, node.id));
        self.take_answers(m, lane, c);
        if c.plan.scenario.is_tail(&self.config) {
            c.cells.counts.arrived += c.cells.counts.received - before;
        }
    }

    fn take_answers(&mut self, m: usize, lane: usize, c: &mut Context<'_>) {
        if let Some(share) = &mut self.share {
            let before = c.cells.counts.received_bytes;
            share.on_readable(m, lane, &mut self.checker, &mut self.positions, c);
            self.bytes += c.cells.counts.received_bytes.saturating_sub(before);
            return;
        }
        if lane >= self.members[m].lanes.len() {
            return Membership::on_readable(self, m, c);
        }
        if let Err(error) = self.read(m, lane, c) {
            self.disconnect(m, lane, kind_of(&error), c);
        }
    }

    fn read(&mut self, m: usize, lane: usize, c: &mut Context<'_>) -> io::Result<()> {
        loop {
            let Some(connection) = self.members[m].lanes[lane].link.ready() else { return Ok(()) };
            let more = connection.fill()?;
            c.now = now_ns();
            while let Some(range) = self.members[m].lanes[lane].link.ready().map_or(Ok(None), |l| l.next_frame())? {
                // The link is returned below: the frame borrows from it while the positions change.
                let mut link = std::mem::replace(&mut self.members[m].lanes[lane].link, Link::new(0));
                let done = match link.ready() {
                    Some(connection) => self.on_frame(m, lane, connection.frame(range), c),
                    None => Ok(()),
                };
                self.members[m].lanes[lane].link = link;
                done?;
                self.fetch(m, lane, c);
            }
            if !more {
                return Ok(());
            }
        }
    }

    fn on_frame(&mut self, m: usize, lane: usize, frame: &[u8], c: &mut Context<'_>) -> io::Result<()> {
        let (id, body) = frame.split_first_chunk::<4>().ok_or_else(|| malformed("a response without correlation id"))?;
        let l = &mut self.members[m].lanes[lane];
        let asked = l.in_flight.take().filter(|(correlation, _, _)| correlation.to_be_bytes() == *id);
        let Some((_, _, asked)) = asked else { return Err(malformed("an unexpected response")) };
        c.shared.answered_ns.store(c.now, Ordering::Relaxed);
        if asked == Asked::Offsets {
            return self.on_offsets(m, lane, frame, c);
        }
        c.cells.counts.fetch_responses += 1;
        let version = c.topology.versions.of(ApiKey::Fetch).unwrap_or(4);
        let before = c.cells.counts.received_bytes;
        let (mut leaders, mut is_refused, topology) = (false, false, c.topology);
        let mut hint = l.parts.first().map_or(0, |first| topology.split(*first).0);
        let mut has_moved = false;
        let check_order = self.config.from_start || self.config.start_at_s == 0;
        let isolation = self.config.read_committed.then_some(&mut self.isolation);
        let mut taker = Taker { c, checker: &mut self.checker, latency: self.config.latency, check_order, isolation, end: i64::MAX };
        let (positions, lost_place, changed) = (&mut self.positions, &mut l.lost_place, &mut l.changed);
        let head = fetch::read(body, version, |part| {
            let Some(number) = topology.number(part.topic, part.partition, hint) else { return };
            hint = topology.split(number).0;
            if asked == Asked::Stale {
                return;
            }
            let position = &mut positions[number as usize];
            match ErrorCode::from_code(part.error) {
                ErrorCode::None => {
                    if let Some(isolation) = &mut taker.isolation {
                        isolation.begin(part.aborted.each());
                    }
                    let next = taker.take(number, *position, part.records);
                    if next != *position {
                        *position = next;
                        has_moved = true;
                        changed.push(number);
                    }
                }
                code => {
                    taker.c.cells.error(code.name());
                    leaders |= is_leadership(code);
                    is_refused |= code != ErrorCode::OffsetOutOfRange;
                    changed.push(number);
                    if code == ErrorCode::OffsetOutOfRange {
                        lost_place.push(number);
                    }
                }
            }
        });
        let head = head.map_err(malformed)?;
        c.cells.counts.throttle(head.throttle_ms);
        self.bytes += c.cells.counts.received_bytes.saturating_sub(before);
        if let Some(group) = &mut self.members[m].group {
            group.has_news |= has_moved;
        }
        if self.reached_ns == 0 && self.is_beyond(&self.backlog_end) {
            self.reached_ns = c.now;
        }
        let l = &mut self.members[m].lanes[lane];
        l.changed.sort_unstable();
        l.changed.dedup();
        if leaders {
            c.shared.stale.store(true, Ordering::Relaxed);
        }
        if is_refused {
            l.backoff_ns = c.now + BACKOFF_NS;
        }
        match ErrorCode::from_code(head.error) {
            ErrorCode::None if l.session.1 == 0 => l.session = (head.session, i32::from(head.session != 0)),
            // After the greatest epoch comes 1.
            ErrorCode::None => l.session.1 = l.session.1.checked_add(1).unwrap_or(1),
            // The server has evicted the session: the next request begins a new one.
            ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch | ErrorCode::FetchSessionTopicIdError => l.reset(),
            code => {
                l.reset();
                l.backoff_ns = c.now + BACKOFF_NS;
                c.cells.error(code.name());
            }
        }
        Ok(())
    }

    fn disconnect(&mut self, m: usize, lane: usize, kind: &'static str, c: &mut Context<'_>) {
        let l = &mut self.members[m].lanes[lane];
        l.link.close(kind, c);
        l.reset();
    }

    /// Checks the timeouts of requests. Called a few times per second.
    pub(crate) fn check_timeouts(&mut self, c: &mut Context<'_>) {
        let patience = u64::from(self.config.max_wait_ms) * 1_000_000 + ANSWER_NS;
        if let Some(share) = &mut self.share {
            share.check_timeouts(patience, c);
        }
        for m in 0..self.members.len() {
            for lane in 0..self.members[m].lanes.len() {
                if self.members[m].lanes[lane].in_flight.is_some_and(|(_, sent, _)| c.now.saturating_sub(sent) > patience) {
                    self.disconnect(m, lane, "timeout", c);
                }
            }
        }
    }

    /// The delivery check of a set from all of its parts; `sent` has the strands of the run, then those of the preload.
    pub fn finish(parts: &[&ReaderSet], sent: &[Sent], strands_of_run: usize, ends: Option<&[i64]>, idempotent: bool) -> ConsumerDelivery {
        let Some((first, others)) = parts.split_first() else { return ConsumerDelivery::default() };
        let ordered = first.config.from_start || first.config.start_at_s == 0;
        let caught_up = ordered && ends.is_some_and(|ends| parts.iter().all(|part| part.has_reached(ends)));
        // Readers that began at the end do not read earlier records.
        let sent = if first.config.from_start { sent } else { &sent[..strands_of_run.min(sent.len())] };
        let reads_again = first.share.is_some() || first.has_gone_back && first.config.assignment == Assignment::Group;
        let mut checker = first.checker.clone();
        others.iter().for_each(|part| checker.join(&part.checker));
        checker.finish(&first.name, sent, caught_up, reads_again || !idempotent)
    }

    /// Rebalances its members went through, all together.
    pub fn rebalances(&self) -> u64 {
        self.members.iter().filter_map(|m| m.group.as_ref()).map(|g| g.rebalances).sum()
    }

    /// Throughput of a set that reads from the start, in MB/s until it reached the end of the preloaded data (or until now), and the
    /// seconds it took, if it did.
    pub fn backlog(parts: &[&ReaderSet], now: u64) -> Option<(f64, Option<f64>)> {
        let began_ns =
            parts.iter().filter(|part| part.started && part.config.from_start && part.share.is_none()).map(|part| part.began_ns).min()?;
        let reached_ns = parts.iter().map(|part| part.reached_ns).min().filter(|reached| *reached > 0);
        let reached_ns = reached_ns.and_then(|_| parts.iter().map(|part| part.reached_ns).max());
        let seconds = |until: u64| until.saturating_sub(began_ns) as f64 / 1e9;
        let took = seconds(reached_ns.unwrap_or(now));
        let bytes: u64 = parts.iter().map(|part| part.bytes).sum();
        (took > 0.0).then(|| (bytes as f64 / 1e6 / took, reached_ns.map(seconds)))
    }
}
