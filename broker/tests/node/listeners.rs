//! A broker with two listeners: a client is told the address of the one that it came in by.

use std::net::SocketAddr;

use coreline_testkit::frames::ask;
use coreline_testkit::{self as testkit, command, connect, dir, spawn, wait};
use kafka_protocol::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, TopicName, metadata_request::MetadataRequestTopic,
};
use kafka_protocol::protocol::StrBytes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::CORELINE;

#[test]
fn each_listener_tells_its_own_address() {
    let data = dir();
    let mut broker = command(CORELINE);
    broker.args(["serve", "--admin-listen", "127.0.0.1:0", "--shards", "2", "--data-dir"]).arg(data.path());
    for setting in [
        "listeners=INTERNAL://127.0.0.1:0,EXTERNAL://127.0.0.1:0",
        "advertised.listeners=EXTERNAL://outside.example:19094,INTERNAL://127.0.0.1:0",
        "listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT",
        "inter.broker.listener.name=INTERNAL",
    ] {
        broker.args(["--set", setting]);
    }
    let (mut child, log) = spawn(&mut broker);
    log.wait_for(" ready").unwrap_or_else(|| panic!("the broker did not start:\n{}", log.text()));
    let address = |marker| log.wait_for(marker).unwrap().trim().parse::<SocketAddr>().unwrap();
    let (internal, external) = (address("listening on "), address("listener EXTERNAL on "));

    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str("t"))));
    let metadata = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
    let coordinator = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
    let cluster = DescribeClusterRequest::default().with_endpoint_type(1);
    for (listener, host, port) in [(internal, "127.0.0.1", i32::from(internal.port())), (external, "outside.example", 19094)] {
        // Connections are spread over the shards.
        for _ in 0..8 {
            let answer = ask(&mut connect(listener), 9, &metadata);
            let told: Vec<_> = answer.brokers.iter().map(|broker| (broker.host.as_str(), broker.port)).collect();
            assert_eq!(told, [(host, port)]);
            assert_eq!((answer.topics[0].error_code, answer.topics[0].partitions[0].leader_id.0), (0, 1));
        }
        let answer = ask(&mut connect(listener), 2, &coordinator);
        assert_eq!((answer.error_code, answer.host.as_str(), answer.port), (0, host, port));
        let answer = ask(&mut connect(listener), 1, &cluster);
        assert_eq!((answer.brokers[0].host.as_str(), answer.brokers[0].port), (host, port));
    }

    kill(Pid::from_raw(child.id() as i32), Signal::SIGTERM).unwrap();
    assert!(wait(&mut child, &log).success(), "{}", log.text());
}

#[test]
fn a_listener_without_a_host_serves_both_families() {
    let (data, mut command) = (testkit::dir(), testkit::command(CORELINE));
    command.args(["serve", "--listen", "PLAINTEXT://:0", "--admin-listen", "127.0.0.1:0", "--shards", "1", "--data-dir"]).arg(data.path());
    let broker = testkit::Broker::run(command);
    for host in ["127.0.0.1", "[::1]"].into_iter().filter(|host| std::net::TcpListener::bind(format!("{host}:0")).is_ok()) {
        let asked = testkit::command(CORELINE).args(["cluster", "info", "-b", &format!("{host}:{}", broker.addr.port())]).output().unwrap();
        assert!(asked.status.success(), "{host}: {asked:?}");
    }
}
