//! Requests that wait for a follower that stands still keep no request memory, and do not blame the disk when their topic is deleted.

use std::io::Write;
use std::net::TcpStream;

use coreline_testkit::frames::{ask, connect, framed, http, receive};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::waiting::wait_until;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DeleteTopicsRequest, ProduceRequest, TopicName};
use nix::sys::signal::Signal;

use crate::CORELINE;

const CONNECTIONS: usize = 4;
/// Those of each connection. Together they have five times the request memory of both shards.
const REQUESTS: usize = 10;

fn appended_batches(admin: &str) -> usize {
    let (_, text) = http(admin.parse().unwrap(), "GET /metrics HTTP/1.1");
    let counts = text.lines().filter(|line| line.starts_with("coreline_appended_batches_total"));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
}

#[test]
fn requests_that_wait_for_a_follower_give_their_memory_back_and_end_with_their_topic() {
    let mut cluster = Cluster::empty(CORELINE);
    // The follower stays in the ISR for longer than any test.
    let settings = ["request.memory.bytes=1048576", "broker.session.timeout.ms=600000", "replica.lag.time.max.ms=600000"];
    cluster.arguments = settings.iter().flat_map(|setting| ["--set", setting]).map(String::from).collect();
    cluster.shards = vec![2; 3];
    cluster.found(3);
    cluster.coreline(&["topic", "create", "orders", "-r", "3"]);
    cluster.coreline(&["produce", "orders", "-v", "first"]);
    let (leader, controller) = (cluster.leader("orders", 0), cluster.controller());
    let follower = (0..3).find(|node| ![leader, controller].contains(node)).unwrap();
    cluster.signal(follower, Signal::SIGSTOP);

    let mut batch = BatchBuilder::new();
    batch.push(1_700_000_000_000, None, Some(&[7; 256 << 10]), &[]);
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(TopicName("orders".into())).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(600_000).with_topic_data(vec![topic]);
    let address = cluster.address(leader).parse().unwrap();
    let before = appended_batches(cluster.admin_address(leader));
    // Several, so that most often some are on the partition's shard and some are not.
    let mut producers: Vec<TcpStream> = (0..CONNECTIONS).map(|_| connect(address)).collect();
    for producer in &mut producers {
        producer.write_all(&framed("bulk", 1, 9, &request).repeat(REQUESTS)).unwrap();
    }
    wait_until("all batches are in the log", || appended_batches(cluster.admin_address(leader)) >= before + CONNECTIONS * REQUESTS);

    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![TopicName("orders".into())]).with_timeout_ms(60_000);
    ask(&mut connect(address), 5, &deletion);
    for producer in &mut producers {
        for _ in 0..REQUESTS {
            let code = receive::<ProduceRequest>(producer, 9).responses[0].partition_responses[0].error_code;
            assert_eq!(ErrorCode::from_code(code), ErrorCode::UnknownTopicOrPartition);
        }
    }
}
