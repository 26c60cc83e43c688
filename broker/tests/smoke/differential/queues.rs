//! Share groups: members, sessions, acknowledgements that are wrong, the offsets of operators, and random histories of two consumers.

use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
    alter_share_group_offsets_request as alter, delete_share_group_offsets_request as delete,
    describe_share_group_offsets_request as describe, share_acknowledge_request as ack, share_fetch_request as fetch,
};
use uuid::Uuid;

use super::session::{Session, s};
use super::{consumer_groups, groups, produce};

const MEMBERS: [&str; 2] = ["AAAAAAAAAAAAAAAAAAAAEQ", "AAAAAAAAAAAAAAAAAAAAIg"];

/// The wait of a fetch that must get records. It ends with them, so only a slow machine uses much of it.
const FOR_RECORDS_MS: i32 = 9_000;

/// First offset, last offset, types.
type Batch<'a> = (i64, i64, &'a [i8]);

/// A group and a topic of one name. Each of two members has a connection.
struct Queue<'a> {
    session: &'a mut Session,
    name: String,
    id: Uuid,
    lines: [Session; 2],
    epochs: [i32; 2],
}

impl Queue<'_> {
    fn new<'a>(session: &'a mut Session, name: &str) -> Queue<'a> {
        let (id, lines) = (session.create(name, 1, &[]), [session.beside(), session.beside()]);
        let mut queue = Queue { session, name: name.to_owned(), id, lines, epochs: [0; 2] };
        queue.put(10);
        queue.reset("a new group", 0, 0);
        queue
    }

    fn put(&mut self, records: i32) {
        produce::put(self.session, &self.name, 0, produce::batch(records).build().unwrap());
    }

    fn note(&mut self, case: &str, told: impl std::fmt::Debug) {
        self.session.record(&format!("{}: {case}", self.name), &format!("{told:?}"));
    }

    fn reset(&mut self, case: &str, partition: i32, offset: i64) {
        let partition = alter::AlterShareGroupOffsetsRequestPartition::default().with_partition_index(partition).with_start_offset(offset);
        let topic = alter::AlterShareGroupOffsetsRequestTopic::default().with_topic_name(self.session.topic(&self.name));
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(groups::group(self.session, &self.name));
        let answer = self.session.call(0, &request.with_topics(vec![topic.with_partitions(vec![partition])])).unwrap();
        let codes: Vec<_> = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code).collect();
        self.note(&format!("reset, {case}"), (answer.error_code, codes));
        self.session.settle();
    }

    fn look(&mut self, case: &str) {
        let id = groups::group(self.session, &self.name);
        let group = describe::DescribeShareGroupOffsetsRequestGroup::default().with_group_id(id.clone()).with_topics(None);
        let offsets = self.session.call(0, &DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])).unwrap().groups.remove(0);
        let starts: Vec<_> = offsets.topics.iter().flat_map(|topic| &topic.partitions).map(|p| (p.error_code, p.start_offset)).collect();
        let group = self.session.call(1, &ShareGroupDescribeRequest::default().with_group_ids(vec![id])).unwrap().groups.remove(0);
        self.note(case, (offsets.error_code, starts, group.error_code, group.group_state, group.members.len()));
    }

    /// Returns the acquired offsets with their delivery counts.
    fn fetch(&mut self, case: &str, member: usize, change: impl FnOnce(&mut ShareFetchRequest)) -> Vec<(i64, i16)> {
        let topic = fetch::FetchTopic::default().with_topic_id(self.id).with_partitions(vec![Default::default()]);
        let request = ShareFetchRequest::default().with_group_id(Some(groups::group(self.session, &self.name))).with_topics(vec![topic]);
        let mut request = request.with_member_id(Some(s(MEMBERS[member]))).with_share_session_epoch(self.epochs[member]);
        // The first fetch also loads the state.
        request.max_wait_ms = if member == 0 && self.epochs == [0; 2] { FOR_RECORDS_MS } else { 20 };
        (request.min_bytes, request.max_bytes, request.max_records, request.batch_size) = (1, 1 << 20, 500, 500);
        change(&mut request);
        let answer = self.lines[member].call(1, &request).unwrap();
        self.epochs[member] += i32::from(answer.error_code == 0);
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let codes: Vec<_> = partitions.clone().map(|p| (p.error_code, p.acknowledge_error_code)).filter(|codes| *codes != (0, 0)).collect();
        let ranges = partitions.flat_map(|partition| &partition.acquired_records);
        let acquired = ranges.flat_map(|r| (r.first_offset..=r.last_offset).map(|offset| (offset, r.delivery_count))).collect();
        self.note(&format!("fetch, {case}"), (answer.error_code, codes, &acquired));
        acquired
    }

    fn acknowledge(&mut self, case: &str, member: usize, batches: &[Batch<'_>], change: impl FnOnce(&mut ShareAcknowledgeRequest)) {
        let batch = |(first, last, types): &Batch<'_>| {
            ack::AcknowledgementBatch::default().with_first_offset(*first).with_last_offset(*last).with_acknowledge_types(types.to_vec())
        };
        let partition = ack::AcknowledgePartition::default().with_acknowledgement_batches(batches.iter().map(batch).collect());
        let topics = vec![ack::AcknowledgeTopic::default().with_topic_id(self.id).with_partitions(vec![partition])];
        let request = ShareAcknowledgeRequest::default().with_group_id(Some(groups::group(self.session, &self.name))).with_topics(topics);
        let mut request = request.with_member_id(Some(s(MEMBERS[member]))).with_share_session_epoch(self.epochs[member]);
        change(&mut request);
        let answer = self.lines[member].call(1, &request).unwrap();
        self.epochs[member] += i32::from(answer.error_code == 0);
        let codes: Vec<_> = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code).collect();
        self.note(&format!("acknowledge, {case}"), (answer.error_code, codes));
    }

    fn beat(&mut self, case: &str, change: impl FnOnce(&mut ShareGroupHeartbeatRequest)) {
        let request = ShareGroupHeartbeatRequest::default().with_group_id(groups::group(self.session, &self.name));
        let mut request = request.with_member_id(s(MEMBERS[0])).with_subscribed_topic_names(Some(vec![self.session.topic(&self.name)]));
        change(&mut request);
        let answer = self.session.call(1, &request).unwrap();
        self.note(&format!("heartbeat, {case}"), (answer.error_code, answer.member_epoch.signum(), answer.heartbeat_interval_ms));
    }

    fn delete(&mut self, case: &str) {
        let id = groups::group(self.session, &self.name);
        let topics = vec![delete::DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(self.session.topic(&self.name))];
        let offsets =
            self.session.call(0, &DeleteShareGroupOffsetsRequest::default().with_group_id(id.clone()).with_topics(topics)).unwrap();
        self.look(&format!("without offsets, {case}"));
        let group = self.session.call(2, &DeleteGroupsRequest::default().with_groups_names(vec![id])).unwrap();
        let codes: Vec<_> = offsets.responses.iter().map(|topic| topic.error_code).collect();
        self.note(&format!("delete, {case}"), (offsets.error_code, codes, group.results[0].error_code));
    }
}

/// All of this file.
pub fn cases(session: &mut Session) {
    groups::ready(session);
    members(Queue::new(session, "members"));
    sessions(Queue::new(session, "sessions"));
    acknowledgements(Queue::new(session, "acks"));
    (0..4).for_each(|seed| history(Queue::new(session, &format!("history-{seed}")), seed));
}

fn members(mut queue: Queue<'_>) {
    queue.beat("no group", |request| request.group_id.0 = s(""));
    queue.beat("no member", |request| request.member_id = s(""));
    queue.beat("no topics", |request| request.subscribed_topic_names = None);
    queue.beat("empty topics", |request| request.subscribed_topic_names = Some(Vec::new()));
    queue.beat("empty rack", |request| request.rack_id = Some(s("")));
    for epoch in [-2, -1, 7] {
        queue.beat(&format!("a stranger in epoch {epoch}"), |request| request.member_epoch = epoch);
    }
    queue.beat("an unknown group", |request| (request.group_id.0, request.member_epoch) = (s("nobody's"), 7));
    queue.beat("joins", |_| ());
    queue.beat("a later epoch", |request| request.member_epoch = 99);
    let consumer = queue.session.call(1, &consumer_groups::enter(queue.session, "members", "other", &["members"])).unwrap();
    let classic = queue.session.call(3, &groups::join(queue.session, "members", "")).unwrap();
    let commit = queue.session.call(9, &groups::commit(queue.session, "members", "members", 0, 1, None)).unwrap();
    queue.note("other protocols", (consumer.error_code, classic.error_code, commit.topics[0].partitions[0].error_code));
    queue.reset("with a member", 0, 3);
    queue.delete("with a member");
    queue.beat("leaves", |request| request.member_epoch = -1);
    queue.reset("an unknown partition", 1, 3);
    queue.reset("into a batch", 0, 3);
    queue.look("after the reset");
    queue.fetch("after the reset", 0, |_| ());
    queue.delete("empty");
    queue.delete("again");
}

fn sessions(mut queue: Queue<'_>) {
    queue.fetch("no group", 0, |request| request.group_id = None);
    queue.fetch("no member", 0, |request| request.member_id = None);
    queue.fetch("empty member", 0, |request| request.member_id = Some(s("")));
    queue.fetch("opens with acknowledgements", 0, |request| {
        request.topics[0].partitions[0]
            .acknowledgement_batches
            .push(fetch::AcknowledgementBatch::default().with_acknowledge_types(vec![1]));
    });
    for epoch in [-1, 3] {
        queue.fetch(&format!("no session, epoch {epoch}"), 0, |request| request.share_session_epoch = epoch);
        queue.acknowledge(&format!("no session, epoch {epoch}"), 0, &[], |request| request.share_session_epoch = epoch);
    }
    queue.acknowledge("opens", 0, &[], |_| ());
    queue.fetch("opens", 0, |_| ());
    queue.fetch("a later epoch", 0, |request| request.share_session_epoch = 9);
    queue.acknowledge("a later epoch", 0, &[(0, 0, &[1])], |request| request.share_session_epoch = 9);
    queue.fetch("all is held", 1, |_| ());
    queue.acknowledge("closes", 0, &[(0, 4, &[1])], |request| request.share_session_epoch = -1);
    queue.session.settle();
    queue.fetch("what the closed one held", 1, |request| request.max_wait_ms = FOR_RECORDS_MS);
    queue.fetch("an unknown partition", 1, |request| request.topics[0].partitions[0].partition_index = 1);
    queue.epochs[0] = 0;
    queue.fetch("an unknown topic", 0, |request| request.topics[0].topic_id = Uuid::from_u128(77));
}

fn acknowledgements(mut queue: Queue<'_>) {
    queue.fetch("all", 0, |_| ());
    queue.fetch("nothing", 1, |_| ());
    let wrong: [(&str, &[Batch<'_>]); 12] = [
        ("backwards", &[(3, 2, &[1])]),
        ("no types", &[(0, 1, &[])]),
        ("too few types", &[(0, 2, &[1, 1])]),
        ("too many types", &[(0, 0, &[1, 1])]),
        ("renewal in version 1", &[(0, 0, &[4])]),
        ("type 5", &[(0, 0, &[5])]),
        ("type -1", &[(0, 0, &[-1])]),
        ("overlapping", &[(0, 4, &[1]), (3, 5, &[1])]),
        ("descending", &[(4, 5, &[1]), (0, 1, &[1])]),
        ("beyond the end", &[(20, 21, &[1])]),
        ("across the end", &[(0, 1, &[1]), (8, 12, &[1])]),
        ("to the last offset", &[(0, i64::MAX, &[1])]),
    ];
    for (case, batches) in wrong {
        queue.acknowledge(case, 0, batches, |_| ());
    }
    queue.acknowledge("of another holder", 1, &[(0, 9, &[1])], |_| ());
    queue.acknowledge("an unknown topic", 0, &[(0, 0, &[1])], |request| request.topics[0].topic_id = Uuid::from_u128(77));
    queue.acknowledge("an unknown partition", 0, &[(0, 0, &[1])], |request| request.topics[0].partitions[0].partition_index = 1);
    queue.acknowledge("all is still held", 0, &[(0, 9, &[1, 3, 2, 0, 1, 2, 1, 1, 1, 2])], |_| ());
    for (case, offset) in [("below the start", 0), ("released", 2), ("accepted", 4)] {
        queue.acknowledge(case, 0, &[(offset, offset, &[1])], |_| ());
    }
    queue.fetch("the released ones", 1, |request| request.max_wait_ms = FOR_RECORDS_MS);
}

/// A record is released at most once: how many are delivered together near the limit is each broker's choice.
fn history(mut queue: Queue<'_>, mut seed: u64) {
    let mut below = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % bound
    };
    let mut held = [queue.fetch("first", 0, |_| ()), queue.fetch("second", 1, |_| ())];
    let mut has_news = false;
    for step in 0..80 {
        let (member, case) = (below(2), format!("step {step}"));
        match below(8) {
            0 => {
                queue.put(1 + below(4) as i32);
                has_news = true;
            }
            1 | 2 => {
                let wait = if std::mem::take(&mut has_news) { FOR_RECORDS_MS } else { 10 };
                held[member].extend(queue.fetch(&case, member, |request| request.max_wait_ms = wait));
            }
            _ if held[member].is_empty() => {}
            3 => queue.acknowledge(&case, 1 - member, &[(held[member][0].0, held[member][0].0, &[1])], |_| ()),
            _ => {
                let (offset, count) = held[member].remove(below(held[member].len()));
                let kind = [1, 3, 2, 2][below(if count == 1 { 4 } else { 2 })];
                has_news |= kind == 2;
                queue.acknowledge(&case, member, &[(offset, offset, &[kind])], |_| ());
            }
        }
    }
}
