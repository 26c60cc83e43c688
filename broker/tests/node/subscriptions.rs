//! What a connection remembers between its fetches changes no answer, and spares it the partitions without news.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::time::Instant;

use coreline_storage::io::sim::Rng;
use coreline_testkit::frames::{ask, receive, send};
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{Broker, dir, seeds};
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};

use crate::CORELINE;
use crate::reads::{batch, create, create_with, delete_records, produce};

const VERSION: i16 = 12;

fn topic() -> TopicName {
    TopicName("t".into())
}

/// A fetch without a session that does not wait, of partitions and offsets.
fn fetch_of(offsets: impl IntoIterator<Item = (i32, i64)>) -> FetchRequest {
    let part =
        |(index, offset)| FetchPartition::default().with_partition(index).with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic()).with_partitions(offsets.into_iter().map(part).collect());
    FetchRequest::default().with_session_epoch(-1).with_min_bytes(1).with_topics(vec![topic])
}

fn parts(response: FetchResponse) -> Vec<PartitionData> {
    assert_eq!(response.error_code, 0);
    response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
}

fn has_records(part: &PartitionData) -> bool {
    part.records.as_ref().is_some_and(|records| !records.is_empty())
}

/// A consumer that draws its partitions and offsets, with a session or without.
struct Drawn {
    stream: TcpStream,
    offsets: BTreeMap<i32, i64>,
    /// Its id and next epoch.
    session: Option<(i32, i32)>,
    /// What the responses have said of each partition, without records.
    told: BTreeMap<i32, PartitionData>,
}

impl Drawn {
    /// The last one does not exist.
    const PARTITIONS: u64 = 13;

    /// Returns the number of partitions that the answer has left out.
    fn fetch_and_compare(&mut self, broker: &Broker, random: &mut Rng, case: &str) -> usize {
        let before = self.offsets.clone();
        for (index, offset) in self.offsets.iter_mut().filter(|_| random.below(4) > 0) {
            *offset = self.told.get(index).map_or(0, |told| told.high_watermark.max(0));
        }
        let index = random.below(Self::PARTITIONS) as i32;
        match random.below(8) {
            0 if self.offsets.len() > 1 => drop(self.offsets.remove(&index)),
            0..4 => drop(self.offsets.insert(index, random.below(4) as i64)),
            _ => {}
        }
        let mut request = self.request(&before, random).with_isolation_level((random.below(20) == 0).into());
        // A short wait makes the owners watch.
        request.max_wait_ms = random.below(3) as i32;
        if random.below(30) == 0 {
            self.stream = broker.connect();
        }
        let response = ask(&mut self.stream, VERSION, &request);
        if let Some(session) = &mut self.session {
            // The new connection may be on another shard, which does not know the session.
            *session = (response.session_id, if response.error_code == 0 { session.1 + 1 } else { 0 });
            if session.1 == 0 {
                return 0;
            }
        }
        let answered = parts(response);
        let fresh = parts(ask(&mut broker.connect(), VERSION, &self.whole(&request)));
        if self.session.is_none() {
            assert_eq!(answered, fresh, "{case}");
        }
        self.told.extend(answered.iter().map(|part| (part.partition_index, part.clone())));
        for part in &fresh {
            match answered.iter().find(|own| own.partition_index == part.partition_index) {
                Some(own) => assert!(self.session.is_none() || own == part, "{case}: {own:?} instead of {part:?}"),
                None => {
                    let ends = |part: &PartitionData| (part.error_code, part.high_watermark, part.log_start_offset);
                    assert!(!has_records(part) && ends(part) == ends(&self.told[&part.partition_index]), "{case}: {part:?} is left out");
                }
            }
        }
        fresh.len() - answered.len()
    }

    fn request(&self, before: &BTreeMap<i32, i64>, random: &mut Rng) -> FetchRequest {
        let mut offsets = Vec::from_iter(self.offsets.clone());
        let Some((id, epoch)) = self.session else {
            let first = random.below(offsets.len() as u64) as usize;
            offsets.rotate_left(first);
            // A request may name a partition twice.
            offsets.extend((random.below(10) == 0).then_some((offsets[0].0, 0)));
            return fetch_of(offsets);
        };
        offsets.retain(|(index, offset)| epoch == 0 || before.get(index) != Some(offset));
        let gone = before.keys().copied().filter(|index| epoch > 0 && !self.offsets.contains_key(index)).collect();
        let forgotten = vec![ForgottenTopic::default().with_topic(topic()).with_partitions(gone)];
        fetch_of(offsets).with_session_id(id).with_session_epoch(epoch).with_forgotten_topics_data(forgotten)
    }

    /// The request that asks for the same without a session.
    fn whole(&self, request: &FetchRequest) -> FetchRequest {
        let whole = if self.session.is_some() { fetch_of(self.offsets.clone()) } else { request.clone() };
        whole.with_isolation_level(request.isolation_level).with_max_wait_ms(0)
    }
}

#[test]
fn a_connection_with_a_past_gets_the_answers_of_a_new_one() {
    for seed in seeds::seeds(3) {
        let (folder, mut random) = (dir(), Rng::new(seed));
        let shards = ["4", "1", "2"][seed as usize % 3];
        let broker = Broker::start(CORELINE, folder.path(), &["--shards", shards, "--set", "log.durability.class=replicated"]);
        let mut writer = broker.connect();
        create(&mut writer, "t", Drawn::PARTITIONS as i32 - 1);
        let offsets = BTreeMap::from_iter((0..10).map(|index| (index, 0)));
        let mut consumers = [None, Some((0, 0))].map(|session| Drawn {
            stream: broker.connect(),
            offsets: offsets.clone(),
            session,
            told: BTreeMap::new(),
        });
        let mut left_out = 0;
        for round in 0..200 {
            let index = random.below(Drawn::PARTITIONS - 1) as i32;
            match random.below(40) {
                0 => create(&mut writer, &format!("other-{round}"), 1),
                1 => delete_records(&mut writer, "t", index..index + 1),
                2..20 => produce(&mut writer, "t", index..index + 1, &batch(round as u8, 10)),
                _ => {}
            }
            let case = format!("CORELINE_SEED={seed} cargo test --test node a_connection_with_a_past, round {round}");
            left_out += consumers.iter_mut().map(|consumer| consumer.fetch_and_compare(&broker, &mut random, &case)).sum::<usize>();
        }
        assert!(left_out > 200, "the session has left out only {left_out} partitions");
        broker.stop();
    }
}

#[test]
fn a_fetch_of_a_large_session_does_not_visit_its_idle_partitions() {
    const PARTITIONS: i32 = 1_500;
    const ROUNDS: i64 = 200;
    let folder = dir();
    let broker = Broker::start(CORELINE, folder.path(), &["--shards", "2", "--set", "log.durability.class=replicated"]);
    let (mut writer, mut reader) = (broker.connect(), broker.connect());
    create(&mut writer, "t", PARTITIONS);
    let session_id = ask(&mut reader, VERSION, &fetch_of((0..PARTITIONS).map(|index| (index, 0))).with_session_epoch(0)).session_id;
    let (began, before) = (Instant::now(), broker.metric("coreline_gave_way_total"));
    for round in 0..ROUNDS as i32 {
        let changed = fetch_of((round > 0).then_some((7 * (round - 1), 1)));
        send(&mut reader, VERSION, &changed.with_session_id(session_id).with_session_epoch(round + 1).with_max_wait_ms(600_000));
        produce(&mut writer, "t", 7 * round..7 * round + 1, &batch(1, 10));
        let answered = parts(receive::<FetchRequest>(&mut reader, VERSION));
        assert_eq!(Vec::from_iter(answered.iter().map(|part| (part.partition_index, has_records(part)))), [(7 * round, true)]);
    }
    // A loop over them gives way five times. Each sweep has one, and the scrape, background tasks and a move of the connection have some.
    let (gave_way, seconds) = (broker.metric("coreline_gave_way_total") - before, began.elapsed().as_secs_f64());
    assert!(gave_way < 400.0 + 50.0 * seconds, "{ROUNDS} fetches gave way {gave_way} times in {seconds} s");
    broker.stop();
}

#[test]
fn the_next_fetch_tells_the_start_that_retention_has_moved() {
    let folder = dir();
    let broker = Broker::start(CORELINE, folder.path(), &["--shards", "1", "--set", "log.retention.check.interval.ms=50"]);
    let (mut writer, mut reader) = (broker.connect(), broker.connect());
    create_with(&mut writer, "t", 1, &[("retention.ms", "1000")]);
    // Several times, because a sweep may come in between.
    for end in 1..=3 {
        let mut record = BatchBuilder::new();
        record.push(coreline_dataplane::time::now_ms(), None, None, &[]);
        produce(&mut writer, "t", 0..1, &record.build().unwrap());
        let start = |stream: &mut TcpStream| parts(ask(stream, VERSION, &fetch_of([(0, end)])))[0].log_start_offset;
        wait_until("the record is gone", || {
            let known = start(&mut broker.connect());
            assert!(start(&mut reader) >= known, "a new connection knew of the start {known} before");
            known == end
        });
    }
    broker.stop();
}
