//! A member of a share group (KIP-932): heartbeats, one session with each leader, and acknowledgements.
//!
//! Every acquisition counts towards a record's delivery limit. So the member asks one leader at a time, and for no more than is wanted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use coreline_wire::message::flexible::{Flexible, FlexibleRequest};
use coreline_wire::message::share::{
    ACCEPT, Acknowledgement, CLOSING_EPOCH, FetchLimits, GAP, OPENING_EPOCH, Outcome, RECORD_LIMIT, RELEASE, SharePartition, ShareRequest,
    ShareResponse,
};
use coreline_wire::{ApiKey, DecodeError, Decoder, ErrorCode, TopicId, TopicPartition};
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};

use super::cluster::Lane;
use super::fetch::{ANSWER_BYTES_MAX, ANSWER_GRACE, PollError, SHARED_WAIT_MAX};
use super::flexible::Own;
use super::records::{Fetched, Want, walk};
use super::{BATCH_BYTES_MAX, ClientError, Cluster, Partition, To, text, topic_name};

/// The member.
#[derive(Debug, Default)]
pub struct ShareMember {
    group: String,
    id: String,
    topics: Vec<String>,
    epoch: i32,
    next_beat: Option<Instant>,
    assigned: BTreeMap<Partition, TopicId>,
    /// By leader: the epoch of the next request, and the partitions.
    sessions: BTreeMap<i32, (i32, Vec<Partition>)>,
    turn: usize,
    /// Fetches in a row without records.
    empty_fetches: usize,
}

/// The records of one fetch.
#[derive(Default)]
pub struct Delivery {
    node: i32,
    partitions: Vec<(String, SharePartition)>,
    verdicts: Vec<(TopicPartition, Vec<Acknowledgement>)>,
}

impl ShareMember {
    /// A member that has not joined yet.
    pub fn new(group: &str, id: String, topics: &[String]) -> ShareMember {
        ShareMember { group: group.to_owned(), id, topics: topics.to_vec(), ..ShareMember::default() }
    }

    /// The partitions that the coordinator has assigned to it.
    pub fn assigned(&self) -> impl ExactSizeIterator<Item = &Partition> {
        self.assigned.keys()
    }

    /// Joins or sends a heartbeat if that is due, and acquires records from the next leader.
    pub fn fetch(&mut self, cluster: &mut Cluster, max_records: i32, wait: Duration) -> Result<Delivery, ClientError> {
        cluster.retry(|cluster| {
            while self.next_beat.is_none_or(|due| due <= Instant::now()) {
                self.beat(cluster)?;
            }
            self.fetch_once(cluster, max_records, wait)
        })
    }

    fn heartbeat(&self, epoch: i32) -> ShareGroupHeartbeatRequest {
        let request = ShareGroupHeartbeatRequest::default().with_group_id(GroupId(text(&self.group))).with_member_id(text(&self.id));
        // With the subscription in every request, every response has the assignment.
        request.with_member_epoch(epoch).with_subscribed_topic_names(Some(self.topics.iter().map(|name| topic_name(name)).collect()))
    }

    fn beat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let answer = cluster.call(&To::Coordinator(self.group.clone()), |_| self.heartbeat(self.epoch))?;
        use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
        if self.epoch > 0 && matches!(ErrorCode::from_code(answer.error_code), FencedMemberEpoch | GroupIdNotFound | UnknownMemberId) {
            self.epoch = 0;
            return Ok(());
        }
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || format!("cannot join share group '{}'", self.group))?;
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = cluster.topics(&self.topics, false)?;
            let named =
                assignment.topic_partitions.iter().filter_map(|own| Some((topics.iter().find(|topic| topic.id == own.topic_id)?, own)));
            self.assigned = named
                .flat_map(|(topic, own)| own.partitions.iter().map(|p| ((topic.name.clone(), *p), TopicId(topic.id.into_bytes()))))
                .collect();
        }
        self.next_beat = Some(Instant::now() + Duration::from_millis(answer.heartbeat_interval_ms.max(100).unsigned_abs().into()));
        Ok(())
    }

    fn fetch_once(&mut self, cluster: &mut Cluster, max_records: i32, wait: Duration) -> Result<Delivery, ClientError> {
        let leaders = cluster.by_leader(&Vec::from_iter(self.assigned().cloned()))?;
        let wait = match leaders.len() {
            1 => wait,
            count if self.empty_fetches < count => Duration::from_millis(1),
            _ => wait.min(SHARED_WAIT_MAX),
        };
        self.turn = (self.turn + 1) % leaders.len().max(1);
        let Some((node, partitions)) = leaders.into_iter().nth(self.turn) else { return Ok(Delivery::default()) };
        // Nothing is held between fetches, so a session can simply be replaced.
        let epoch = self.sessions.remove(&node).filter(|(_, known)| *known == partitions).map_or(OPENING_EPOCH, |(epoch, _)| epoch);
        let names: BTreeMap<_, _> =
            partitions.iter().map(|p| (TopicPartition { topic: self.assigned[p], partition: p.1 }, p.0.clone())).collect();
        let (max_wait_ms, max_bytes) = (wait.as_millis() as i32, ANSWER_BYTES_MAX);
        let limits = FetchLimits { max_wait_ms, min_bytes: 1, max_bytes, max_records, batch_size: max_records, acquire_mode: RECORD_LIMIT };
        let request = ShareRequest { limits, partitions: names.keys().map(|id| (*id, Vec::new())).collect(), ..self.request(epoch) };
        let answer = cluster.call_node(node, Lane::Long, wait + ANSWER_GRACE, |_| Own(Of::<FETCH, _>(request)))?.0.0;
        check(&answer.outcome, || format!("cannot fetch for share group '{}'", self.group))?;
        self.sessions.insert(node, (next(epoch), partitions));
        let mut parts: Vec<_> = answer.partitions.into_iter().filter_map(|part| Some((names.get(&part.id)?.clone(), part))).collect();
        let failed = parts
            .iter()
            .try_for_each(|(name, p)| check(&p.fetched, || format!("cannot fetch topic '{name}' partition {}", p.id.partition)));
        parts.retain(|(_, part)| !part.acquired.is_empty());
        self.empty_fetches = if parts.is_empty() { self.empty_fetches + 1 } else { 0 };
        match failed {
            Err(error) if parts.is_empty() => return Err(error),
            Err(_) => cluster.forget_routes(),
            Ok(()) => {}
        }
        Ok(Delivery { node, partitions: parts, verdicts: Vec::new() })
    }

    /// Accepts what was read of a delivery. After an error, its records are delivered again.
    pub fn acknowledge(&mut self, cluster: &mut Cluster, delivery: Delivery) -> Result<(), ClientError> {
        let Some((epoch, _)) = self.sessions.get_mut(&delivery.node).filter(|_| !delivery.verdicts.is_empty()) else { return Ok(()) };
        let epoch = std::mem::replace(epoch, next(*epoch));
        let request = ShareRequest { partitions: delivery.verdicts, ..self.request(epoch) };
        let answer = cluster.call_node(delivery.node, Lane::Long, cluster.timeout(), |_| Own(Of::<ACKNOWLEDGE, _>(request)))?.0.0;
        let mut outcomes = [&answer.outcome].into_iter().chain(answer.partitions.iter().map(|part| &part.acknowledged));
        outcomes.try_for_each(|outcome| check(outcome, || "printed records were not accepted, and may be delivered again".to_owned()))
    }

    /// Closes the sessions and leaves. Where that fails, the brokers' timeouts do the same.
    pub fn leave(self, cluster: &mut Cluster) {
        for node in self.sessions.keys() {
            let _ = cluster.call_node(*node, Lane::Long, ANSWER_GRACE, |_| Own(Of::<ACKNOWLEDGE, _>(self.request(CLOSING_EPOCH))));
        }
        let _ = cluster.briefly(|cluster| cluster.call(&To::Coordinator(self.group.clone()), |_| self.heartbeat(-1)));
    }

    fn request(&self, session_epoch: i32) -> ShareRequest {
        ShareRequest {
            group_id: Some(self.group.clone().into()),
            member_id: Some(self.id.clone().into()),
            session_epoch,
            ..Default::default()
        }
    }
}

impl Delivery {
    /// Passes the acquired records to `each` until it returns false, and returns its last answer. The others will be released.
    pub fn read<E>(&mut self, mut each: impl FnMut(&Fetched<'_>) -> Result<bool, E>) -> Result<bool, PollError<E>> {
        let (mut wants_more, mut scratch) = (true, Vec::new());
        for (topic, part) in self.partitions.drain(..) {
            let mut kinds = BTreeMap::new();
            walk(part.records.concat().into(), &topic, part.id.partition, 0, Vec::new(), (&mut scratch, BATCH_BYTES_MAX), |record| {
                if part.acquired.iter().any(|range| (range.first_offset..=range.last_offset).contains(&record.offset)) {
                    kinds.insert(record.offset, if wants_more { ACCEPT } else { RELEASE });
                    wants_more = wants_more && each(record)?;
                }
                Ok(Want::More)
            })
            .map_err(|error| PollError::of_walk(error, &(topic.clone(), part.id.partition)))?;
            self.verdicts
                .push((part.id, part.acquired.iter().flat_map(|range| runs(range.first_offset, range.last_offset, &kinds)).collect()));
        }
        Ok(wants_more)
    }
}

/// The acknowledgements of a range in which only the offsets of `kinds` have records.
fn runs(first: i64, last: i64, kinds: &BTreeMap<i64, u8>) -> Vec<Acknowledgement> {
    let records: Vec<(i64, u8)> =
        kinds.range(first..).map(|(offset, kind)| (*offset, *kind)).take_while(|(offset, _)| *offset <= last).collect();
    let (mut all, mut next) = (Vec::new(), first);
    for run in records.chunk_by(|a, b| (a.0 + 1, a.1) == *b) {
        let (from, kind) = run[0];
        all.extend((next < from).then(|| Acknowledgement::all(next, from - 1, GAP)));
        next = from + run.len() as i64;
        all.push(Acknowledgement::all(from, next - 1, kind));
    }
    all.extend((next <= last).then(|| Acknowledgement::all(next, last, GAP)));
    all
}

fn next(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

fn check(outcome: &Outcome, what: impl FnOnce() -> String) -> Result<(), ClientError> {
    ClientError::check(outcome.error.code(), outcome.message.as_ref().map(|message| message.as_str()), what)
}

const FETCH: i16 = ApiKey::ShareFetch.code();
const ACKNOWLEDGE: i16 = ApiKey::ShareAcknowledge.code();

/// A request or response of one of these two APIs, which share their types.
struct Of<const KEY: i16, T>(T);

impl<const KEY: i16> FlexibleRequest for Of<KEY, ShareRequest> {
    const API: ApiKey = ApiKey::from_code(KEY).expect("one of the two keys");
    type Response = Of<KEY, ShareResponse>;
}

impl<const KEY: i16> Flexible for Of<KEY, ShareRequest> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        ShareRequest::decode(Self::API, &Bytes::copy_from_slice(d.rest()), version).map(Of)
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        self.0.write(Self::API, version, out);
    }
}

impl<const KEY: i16> Flexible for Of<KEY, ShareResponse> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        ShareResponse::decode(Of::<KEY, ShareRequest>::API, &Bytes::copy_from_slice(d.rest()), version).map(Of)
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        self.0.encode(Of::<KEY, ShareRequest>::API, version, BytesMut::new(), |piece| out.extend_from_slice(&piece));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_without_records_are_gaps() {
        let kinds = BTreeMap::from([(0, ACCEPT), (3, ACCEPT), (4, ACCEPT), (5, RELEASE), (7, RELEASE), (20, ACCEPT)]);
        let wanted = [(2, 2, GAP), (3, 4, ACCEPT), (5, 5, RELEASE), (6, 6, GAP), (7, 7, RELEASE), (8, 9, GAP)];
        assert_eq!(runs(2, 9, &kinds), wanted.map(|(first, last, kind)| Acknowledgement::all(first, last, kind)));
    }
}
