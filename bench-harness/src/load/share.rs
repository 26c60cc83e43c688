//! `ShareGroup`: the members of a set that reads as a share group (KIP-932). Each fetch accepts the records of the one before.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use coreline_client::text;
use coreline_wire::message::share::{ACCEPT, Acknowledgement, FetchLimits, ShareRequest, ShareResponse};
use coreline_wire::{ApiKey, ErrorCode, TopicId, TopicPartition, header};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kafka_protocol::protocol::Decodable;

use super::link::Link;
use super::producer::is_leadership;
use super::records::Taker;
use super::shared::Context;
use crate::client::request::{encode, kind_of, malformed};
use crate::client::topology::{PartitionNumber, TopicRef};
use crate::clock::now_ns;
use crate::load::delivery::Checker;
use crate::load::schedule::NEVER;
use crate::scenario::Consumers;

const HEARTBEAT_VERSION: i16 = 1;
/// Nanoseconds to wait after an error.
const BACKOFF_NS: u64 = 50_000_000;

/// The members of one share group.
#[derive(Debug)]
pub(super) struct ShareGroup {
    name: String,
    limits: FetchLimits,
    is_timed: bool,
    members: Vec<Member>,
    /// Ranges of offsets that have arrived ahead of their partition's position: the end by partition and first offset.
    ahead: BTreeMap<(PartitionNumber, i64), i64>,
    /// When the first record has arrived.
    pub(super) first_record_ns: Option<u64>,
    /// Bytes of all fetch responses.
    pub(super) response_bytes: u64,
}

#[derive(Debug)]
struct Member {
    id: String,
    /// One for each node, and a last one for heartbeats.
    lanes: Vec<Lane>,
    /// The node that is taken for the coordinator.
    coordinator: usize,
    assigned: Vec<PartitionNumber>,
}

#[derive(Debug, Default)]
struct Lane {
    link: Link,
    /// The session epoch, or the member epoch.
    epoch: i32,
    in_session: Vec<PartitionNumber>,
    to_accept: BTreeMap<PartitionNumber, Vec<Acknowledgement>>,
    sent_ns: Option<u64>,
    due_ns: u64,
}

impl ShareGroup {
    /// `tokens` has those of each member: one for each node, and one more.
    pub(super) fn new(name: String, config: &Consumers, tokens: Vec<Vec<u64>>) -> ShareGroup {
        let lane = |token| Lane { link: Link::new(token), ..Lane::default() };
        let member = |(number, tokens): (u128, Vec<u64>)| Member {
            id: TopicId(number.to_le_bytes()).to_string(),
            lanes: tokens.into_iter().map(lane).collect(),
            coordinator: 0,
            assigned: Vec::new(),
        };
        let limits = FetchLimits {
            max_wait_ms: config.max_wait_ms as i32,
            min_bytes: config.min_bytes as i32,
            max_bytes: config.max_bytes as i32,
            max_records: config.max_records as i32,
            batch_size: config.max_records as i32,
            acquire_mode: config.record_limit.into(),
        };
        let members = (1..).zip(tokens).map(member).collect();
        ShareGroup { name, limits, is_timed: config.latency, members, ahead: BTreeMap::new(), first_record_ns: None, response_bytes: 0 }
    }

    /// Whether every member has partitions.
    pub(super) fn is_stable(&self) -> bool {
        self.members.iter().all(|member| !member.assigned.is_empty())
    }

    /// Sends what is due. Returns when to come again.
    pub(super) fn pump(&mut self, c: &mut Context<'_>) -> u64 {
        let mut wake = NEVER;
        for member in &mut self.members {
            for at in 0..member.lanes.len() {
                let lane = &member.lanes[at];
                if lane.sent_ns.is_none() && lane.due_ns <= c.now {
                    let sent = if member.is_for_heartbeats(at) {
                        member.beat(at, &self.name, c)
                    } else {
                        member.fetch(at, &self.name, self.limits, c)
                    };
                    if sent.is_err() {
                        member.disconnect(at, "disconnect", c);
                    }
                } else if lane.due_ns > c.now {
                    wake = wake.min(lane.due_ns);
                }
            }
        }
        wake
    }

    pub(super) fn on_writable(&mut self, m: usize, at: usize, c: &mut Context<'_>) {
        if self.members[m].lanes[at].link.on_writable().is_err() {
            self.members[m].disconnect(at, "disconnect", c);
        }
    }

    /// `positions` has for each partition the offset below which everything has arrived.
    pub(super) fn on_readable(&mut self, m: usize, at: usize, checker: &mut Checker, positions: &mut [i64], c: &mut Context<'_>) {
        let handled = self.members[m].lanes[at].receive(c).and_then(|body| match body {
            None => Ok(()),
            Some(body) if self.members[m].is_for_heartbeats(at) => self.members[m].on_heartbeat(at, body, c),
            Some(body) => self.on_records((m, at), &body, checker, positions, c),
        });
        if let Err(error) = handled {
            self.members[m].disconnect(at, kind_of(&error), c);
        }
    }

    pub(super) fn check_timeouts(&mut self, patience_ns: u64, c: &mut Context<'_>) {
        for member in &mut self.members {
            while let Some(at) = member.lanes.iter().position(|lane| lane.sent_ns.is_some_and(|sent| sent + patience_ns < c.now)) {
                member.disconnect(at, "timeout", c);
            }
        }
    }

    fn on_records(
        &mut self,
        (m, at): (usize, usize),
        body: &Bytes,
        checker: &mut Checker,
        positions: &mut [i64],
        c: &mut Context<'_>,
    ) -> io::Result<()> {
        let response = ShareResponse::decode(ApiKey::ShareFetch, body, fetch_version(c)).map_err(malformed)?;
        if !response.outcome.error.is_ok() {
            self.members[m].disconnect(at, response.outcome.error.name(), c);
            return Ok(());
        }
        c.cells.counts.fetch_responses += 1;
        self.response_bytes += body.len() as u64;
        let lane = &mut self.members[m].lanes[at];
        for partition in response.partitions {
            for error in [partition.fetched.error, partition.acknowledged.error].into_iter().filter(|error| !error.is_ok()) {
                c.cells.error(error.name());
                c.shared.stale.fetch_or(is_leadership(error), Ordering::Relaxed);
                lane.due_ns = c.now + BACKOFF_NS;
            }
            let Some(number) = c.topology.number(TopicRef::Id(partition.id.topic), partition.id.partition, 0) else { continue };
            for range in partition.acquired {
                let (first, end) = (range.first_offset, range.last_offset.saturating_add(1));
                self.first_record_ns.get_or_insert(c.now);
                let mut taker = Taker { c, checker, latency: self.is_timed, check_order: true, isolation: None, end };
                taker.take(number, first, partition.records.first().map_or(&[], |records| records));
                lane.to_accept.entry(number).or_default().push(Acknowledgement::all(first, range.last_offset, ACCEPT));
                self.ahead.entry((number, first)).and_modify(|known| *known = end.max(*known)).or_insert(end);
            }
            let position = &mut positions[number as usize];
            while let Some((&key, &end)) = self.ahead.range((number, i64::MIN)..=(number, *position)).next() {
                self.ahead.remove(&key);
                *position = end.max(*position);
            }
        }
        Ok(())
    }
}

impl Member {
    fn is_for_heartbeats(&self, at: usize) -> bool {
        at + 1 == self.lanes.len()
    }

    fn beat(&mut self, at: usize, group: &str, c: &mut Context<'_>) -> io::Result<()> {
        let lane = &mut self.lanes[at];
        self.coordinator += usize::from(!lane.link.is_open() && lane.link.wake_ns() <= c.now);
        lane.link.open_to(&c.topology.nodes[self.coordinator % at], c);
        let can_write = lane.link.can_write();
        let Some(connection) = lane.link.ready().filter(|_| can_write) else { return Ok(()) };
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_member_id(text(&self.id))
            .with_member_epoch(lane.epoch)
            .with_subscribed_topic_names((lane.epoch == 0).then(|| c.topology.topics.iter().map(|name| text(name).into()).collect()));
        lane.sent_ns = Some(c.now);
        let frame = encode(HEARTBEAT_VERSION, connection.next_correlation(), &request)?;
        connection.send(&frame)
    }

    fn on_heartbeat(&mut self, at: usize, mut body: Bytes, c: &mut Context<'_>) -> io::Result<()> {
        let (response, lane) = (ShareGroupHeartbeatResponse::decode(&mut body, HEARTBEAT_VERSION).map_err(malformed)?, &mut self.lanes[at]);
        lane.due_ns = c.now + BACKOFF_NS;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                (lane.epoch, lane.due_ns) = (response.member_epoch, c.now + response.heartbeat_interval_ms.max(1) as u64 * 1_000_000)
            }
            // The next connection goes to the next node.
            ErrorCode::NotCoordinator => self.disconnect(at, "", c),
            ErrorCode::CoordinatorLoadInProgress | ErrorCode::CoordinatorNotAvailable => {}
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => lane.epoch = 0,
            error => c.cells.error(error.name()),
        }
        if let Some(assignment) = response.assignment {
            let all =
                assignment.topic_partitions.iter().flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)));
            self.assigned =
                all.filter_map(|(id, partition)| c.topology.number(TopicRef::Id(TopicId(id.into_bytes())), partition, 0)).collect();
            self.assigned.sort_unstable();
        }
        Ok(())
    }

    fn fetch(&mut self, at: usize, group: &str, limits: FetchLimits, c: &mut Context<'_>) -> io::Result<()> {
        let (lane, topology) = (&mut self.lanes[at], c.topology);
        let wanted: Vec<_> = self.assigned.iter().copied().filter(|number| topology.leader(*number).map(usize::from) == Some(at)).collect();
        if wanted.is_empty() && lane.in_session.is_empty() {
            return Ok(());
        }
        lane.link.open_to(&topology.nodes[at], c);
        let can_write = lane.link.can_write();
        let Some(connection) = lane.link.ready().filter(|_| can_write) else { return Ok(()) };
        let id =
            |number: PartitionNumber| TopicPartition { topic: topology.id(topology.split(number).0), partition: topology.split(number).1 };
        let mut named = std::mem::take(&mut lane.to_accept);
        wanted
            .iter()
            .filter(|number| lane.in_session.binary_search(number).is_err())
            .for_each(|number| _ = named.entry(*number).or_default());
        let request = ShareRequest {
            group_id: Some(group.into()),
            member_id: Some(self.id.as_str().into()),
            session_epoch: lane.epoch,
            limits,
            renews: false,
            partitions: named.into_iter().map(|(number, list)| (id(number), list)).collect(),
            forgotten: lane.in_session.iter().copied().filter(|number| wanted.binary_search(number).is_err()).map(id).collect(),
        };
        (lane.epoch, lane.in_session, lane.sent_ns) = (lane.epoch.checked_add(1).unwrap_or(1), wanted, Some(c.now));
        let version = fetch_version(c);
        c.request.resize(4, 0);
        header::encode_request(c.request, ApiKey::ShareFetch, version, connection.next_correlation(), Some("coreline-bench"));
        request.write(ApiKey::ShareFetch, version, c.request);
        crate::client::produce::finish(c.request, 0);
        connection.send(c.request)
    }

    fn disconnect(&mut self, at: usize, kind: &'static str, c: &mut Context<'_>) {
        let lane = &mut self.lanes[at];
        lane.link.close(kind, c);
        (lane.epoch, lane.in_session, lane.to_accept, lane.sent_ns) = Default::default();
        lane.due_ns = lane.link.wake_ns();
    }
}

impl Lane {
    /// The body of the response, once all of it is there.
    fn receive(&mut self, c: &mut Context<'_>) -> io::Result<Option<Bytes>> {
        let Some(connection) = self.link.ready() else { return Ok(None) };
        let (mut body, mut has_more) = (None, true);
        while has_more {
            has_more = connection.fill()?;
            while let Some(range) = connection.next_frame()? {
                self.sent_ns.take().ok_or_else(|| malformed("an unexpected response"))?;
                c.now = now_ns();
                c.shared.answered_ns.store(c.now, Ordering::Relaxed);
                // Both APIs have the same header.
                let frame = Bytes::copy_from_slice(connection.frame(range));
                body = Some(header::decode_response(&frame, ApiKey::ShareFetch, 1).map_err(malformed)?.1);
            }
        }
        Ok(body)
    }
}

fn fetch_version(c: &Context<'_>) -> i16 {
    c.topology.versions.of(ApiKey::ShareFetch).unwrap_or(1)
}
