//! What a partition takes from transactional producers: first batches, sequences over the end of a transaction, markers from outside.

use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{DeleteTopicsRequest, ProduceRequest, ProducerId, WriteTxnMarkersRequest};

use super::session::Session;
use super::txn_client::{Client, Producer, Protocol, Step};

/// All of this file.
pub fn cases(session: &mut Session) {
    for protocol in Protocol::BOTH {
        sequences(session, protocol);
        odd_batches(session, protocol);
        pipelined(session, protocol);
        deleted_topic(session, protocol);
    }
    markers(session);
    odd_markers(session);
}

fn version(protocol: Protocol) -> i16 {
    if protocol == Protocol::Tv1 { 11 } else { 12 }
}

fn sequences(session: &mut Session, protocol: Protocol) {
    let mut client = Client::new(session, &format!("sequences-{protocol:?}"), 2);
    let mut producer = client.producer(&format!("counting-{protocol:?}"));
    let ask = |client: &mut Client<'_>, case: &str, producer: &Producer, partition, sequence| {
        let answer = client.produce(producer, version(protocol), partition, sequence);
        let (state, producers) = (client.state(&producer.name), client.producers(partition));
        client.record(case, &format!("{answer:?}, then {state}, {producers}"));
    };
    let add = |client: &mut Client<'_>, producer: &mut Producer| {
        client.run(producer, &[Step::Add(3, 0), Step::Add(3, 1)][..if protocol == Protocol::Tv1 { 2 } else { 0 }]);
    };
    add(&mut client, &mut producer);
    ask(&mut client, "the first batch from 5", &producer, 1, 5);
    for (case, sequence) in [("the first batch", 0), ("the second", 1), ("the first again", 0), ("a gap", 3)] {
        ask(&mut client, case, &producer, 0, sequence);
    }
    ask(&mut client, "a later epoch in an open transaction", &producer.shifted(1), 0, 0);
    let old = producer.clone();
    client.run(&mut producer, &[protocol.end(true)]);
    ask(&mut client, "a late batch after the commit", &old, 0, 2);
    add(&mut client, &mut producer);
    ask(&mut client, "the next transaction from 7", &producer, 0, 7);
    let next = client.sequence(&producer, 0);
    ask(&mut client, "the next transaction", &producer, 0, next);
    ask(&mut client, "the second again in the next transaction", &old, 0, 1);
    let old = producer.clone();
    client.run(&mut producer, &[Step::Init(5)]);
    ask(&mut client, "a batch of a fenced producer", &old, 0, next + 1);
    add(&mut client, &mut producer);
    ask(&mut client, "the new instance from 1", &producer, 0, 1);
    ask(&mut client, "the new instance", &producer, 0, 0);
    let old = producer.clone();
    client.run(&mut producer, &[protocol.end(true)]);
    ask(&mut client, "its batch again after its commit", &old, 0, 0);
    let log = client.read(0, 0, 0);
    client.record("the log", &log);
}

fn odd_batches(session: &mut Session, protocol: Protocol) {
    let mut client = Client::new(session, &format!("odd-{protocol:?}"), 2);
    let [mut producer, other] = ["odd", "other"].map(|name| client.producer(&format!("{name}-{protocol:?}")));
    let ask = |client: &mut Client<'_>, case: &str, request: ProduceRequest| {
        let answer = client.session.call(version(protocol), &request).map(|mut answer| {
            let partitions = &mut answer.responses[0].partition_responses;
            partitions.sort_by_key(|partition| partition.index);
            partitions.iter().map(|partition| (partition.error_code, partition.base_offset)).collect::<Vec<_>>()
        });
        client.record(case, &format!("{answer:?}"));
    };
    let outside = |client: &mut Client<'_>, producer: &Producer| {
        let batch = client.batch(BatchBuilder::new().producer(producer.id, producer.epoch, client.sequence(producer, 0)));
        super::produce::request(client.session, &client.topic, 0, Some(batch))
    };
    client.write(&mut producer, protocol, 0);
    let request = outside(&mut client, &producer);
    ask(&mut client, "a batch outside of the open transaction", request);
    let request = outside(&mut client, &producer.shifted(1));
    ask(&mut client, "the same with a later epoch", request);
    for partition in [0, 1] {
        let request = client.produce_request(&producer, partition, client.sequence(&producer, partition));
        ask(&mut client, &format!("no transactional id, partition {partition}"), request.with_transactional_id(None));
    }
    let request = client.produce_request(&producer, 1, 0).with_transactional_id(Some(client.id(&other.name)));
    ask(&mut client, "the transactional id of another producer", request);
    let request = client.produce_request(&producer, 0, 1).with_acks(1);
    ask(&mut client, "acks 1", request);
    let mut request = client.produce_request(&producer, 0, 2);
    for partition in [1, 9] {
        let more = client.produce_request(&producer, partition, 0).topic_data.remove(0).partition_data;
        request.topic_data[0].partition_data.extend(more);
    }
    ask(&mut client, "an open, a new and an unknown partition", request);
    let state = client.state(&producer.name);
    client.record("at the end", &state);
}

/// Batches that follow a first one before it is answered.
fn pipelined(session: &mut Session, protocol: Protocol) {
    let mut client = Client::new(session, &format!("pipelined-{protocol:?}"), 1);
    let mut producer = client.producer(&format!("hasty-{protocol:?}"));
    for case in if protocol == Protocol::Tv1 { &["not added", "added"][..] } else { &["added by the first"] } {
        if *case == "added" {
            client.run(&mut producer, &[Step::Add(3, 0)]);
        }
        let requests: Vec<_> = (0..4).map(|sequence| client.produce_request(&producer, 0, sequence)).collect();
        requests.iter().for_each(|request| client.session.send(version(protocol), request));
        let answers = requests.iter().map(|_| client.session.receive::<ProduceRequest>(version(protocol)).unwrap());
        let answers = answers.map(|mut answer| answer.responses.remove(0).partition_responses.remove(0));
        let answers: Vec<_> = answers.map(|partition| (partition.error_code, partition.base_offset)).collect();
        client.record(case, &format!("{answers:?}"));
    }
}

fn deleted_topic(session: &mut Session, protocol: Protocol) {
    let mut client = Client::new(session, &format!("deleted-{protocol:?}"), 1);
    let mut producer = client.producer(&format!("bereft-{protocol:?}"));
    client.write(&mut producer, protocol, 0);
    client.call(5, &DeleteTopicsRequest::default().with_topic_names(vec![client.session.topic(&client.topic)]).with_timeout_ms(60_000));
    client.session.settle();
    let (answer, state) = (client.step(&mut producer, protocol.end(true)), client.settled(&producer.name));
    client.record("a commit without its topic", &format!("{answer}, then {state}"));
}

/// WriteTxnMarkers, as `kafka-transactions abort` and Kafka's coordinators send it.
fn markers(session: &mut Session) {
    let mut client = Client::new(session, "markers", 1);
    let mut count = 0;
    for (is_open, protocol) in [true, false].into_iter().flat_map(|is_open| [None, Some(1), Some(2)].map(|protocol| (is_open, protocol))) {
        for (shift, coordinator_epoch, commit) in [(-1, 0, false), (0, 0, false), (0, 0, true), (1, 5, false), (1, -1, false)] {
            count += 1;
            let mut producer = client.producer(&format!("marked{count}"));
            client.run(&mut producer, &[Step::Init(5)]);
            assert_eq!(client.marker(&producer, None, false, 0, 0), 0);
            if is_open {
                client.write(&mut producer, Protocol::Tv1, 0);
            }
            let (_, end) = client.offset_at(7, 0, -1, 0);
            let code = client.marker(&producer.shifted(shift), protocol, commit, coordinator_epoch, 0);
            let fetched = client.call(12, &client.fetch_request(0, end, 0)).responses.remove(0).partitions.remove(0);
            let (appended, is_stable) =
                (client.batches(&fetched).pop().map(|(.., words)| words), fetched.last_stable_offset == fetched.high_watermark);
            let case =
                format!("open {is_open}, protocol {protocol:?}, epoch {shift:+}, coordinator {coordinator_epoch} after 0, commit {commit}");
            let state = client.state(&producer.name);
            client.record(&case, &format!("{code}, appended {appended:?}, stable {is_stable}, {state}").replace(&producer.name, "id"));
            if !is_stable {
                assert_eq!(client.marker(&producer.shifted(2), Some(1), false, 6, 0), 0);
            }
        }
    }
}

fn odd_markers(session: &mut Session) {
    let mut client = Client::new(session, "odd-markers", 2);
    let marker = |client: &Client<'_>, id, topics: &[(&str, &[i32])]| {
        let topic = |(name, partitions): &(&str, &[i32])| {
            WritableTxnMarkerTopic::default().with_name(client.session.topic(name)).with_partition_indexes(partitions.to_vec())
        };
        WritableTxnMarker::default().with_producer_id(ProducerId(id)).with_topics(topics.iter().map(topic).collect())
    };
    for (case, markers) in [
        ("no markers", vec![]),
        ("an unknown producer", vec![marker(&client, 900_001, &[("odd-markers", &[0, 1])])]),
        ("unknown partitions", vec![marker(&client, 900_002, &[("odd-markers", &[0, 2]), ("nowhere", &[0])])]),
        ("two producers", vec![marker(&client, 900_003, &[("odd-markers", &[0])]), marker(&client, 900_004, &[("odd-markers", &[1])])]),
    ] {
        client.session.ask_as(case, 1, &WriteTxnMarkersRequest::default().with_markers(markers), |_, answer| {
            let mut all = Vec::new();
            for (marker, topic) in answer.markers.iter().flat_map(|marker| marker.topics.iter().map(move |topic| (marker, topic))) {
                all.extend(topic.partitions.iter().map(|p| (*marker.producer_id, topic.name.to_string(), p.partition_index, p.error_code)));
            }
            all.sort();
            format!("{all:?}")
        });
    }
    let (log, producers) = (client.read(0, 0, 1), client.producers(0));
    client.record("the log", &format!("{log}, {producers}"));
    // What an operator's abort leaves of a transaction that its coordinator still knows.
    for protocol in Protocol::BOTH {
        let mut producer = client.producer(&format!("interrupted-{protocol:?}"));
        client.write(&mut producer, protocol, 1);
        let code = client.marker(&producer, None, false, -1, 1);
        let answers = [protocol.produce(1), protocol.end(true)].map(|step| client.step(&mut producer, step));
        let (state, log) = (client.settled(&producer.name), client.read(1, 0, 1));
        client.record(&format!("an abort from outside, {protocol:?}"), &format!("{code}, {answers:?}, then {state}, {log}"));
    }
}
