//! A real process that grows into its limits: what health, the metrics and the clients see, and that it goes on afterwards.

use coreline_testkit::frames::ask;
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{Broker, cli, dir, machine, needs};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{ApiVersionsRequest, FindCoordinatorRequest, OffsetCommitRequest};
use kafka_protocol::protocol::StrBytes;

use crate::CORELINE;

fn run(broker: &Broker, words: &str, input: &str) -> cli::Ran {
    cli::run(CORELINE, broker.addr, &Vec::from_iter(words.split(' ')), input)
}

fn health(broker: &Broker) -> (u16, String) {
    broker.http("GET /cluster/health HTTP/1.1")
}

/// Commits an offset of a group without members, and returns the error code.
fn commit(broker: &Broker, group: usize) -> i16 {
    let (mut stream, group) = (broker.connect(), StrBytes::from_string(format!("g{group}")));
    ask(&mut stream, 3, &FindCoordinatorRequest::default().with_key(group.clone()));
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topic = OffsetCommitRequestTopic::default().with_name(StrBytes::from_static_str("t").into()).with_partitions(partitions);
    ask(&mut stream, 7, &OffsetCommitRequest::default().with_group_id(group.into()).with_topics(vec![topic])).topics[0].partitions[0]
        .error_code
}

#[test]
fn groups_and_partitions_are_warned_of_and_a_raised_limit_takes_more() {
    let data = dir();
    let limits =
        ["group.coordinator.max.groups=5", "cluster.max.partitions=10", "offsets.topic.num.partitions=1"].map(|one| ["--set", one]);
    let broker = Broker::start(CORELINE, data.path(), limits.as_flattened());
    run(&broker, "topic create t --partitions 7", "").ok();
    (0..4).for_each(|group| wait_until("a commit", || commit(&broker, group) == 0));
    let (status, said) = health(&broker);
    for part in ["uses 4 of 5 groups", "group.coordinator.max.groups", "the cluster uses 8 of 10 partitions", "cluster.max.partitions"] {
        assert!(status == 200 && said.contains(part), "{said}");
    }
    let metrics = broker.http("GET /metrics/node HTTP/1.1").1;
    assert!(metrics.contains("coreline_limit_used{limit=\"groups\"} 4\n") && metrics.contains("coreline_limit_max{limit=\"groups\"} 5\n"));
    for limit in coreline_health::health::limits::ALL {
        assert!(metrics.contains(&format!("coreline_limit_used{{limit=\"{}\"}}", limit.name)), "nothing measures {}", limit.name);
    }
    assert!(run(&broker, "topic create more --partitions 3", "").result().is_err());
    assert_eq!((commit(&broker, 4), commit(&broker, 5), health(&broker).0), (0, 15, 503));
    run(&broker, "config set broker all group.coordinator.max.groups=100", "").ok();
    wait_until("a further group", || commit(&broker, 5) == 0);
    assert_eq!(health(&broker).0, 200);
    broker.stop();
}

#[test]
fn leaked_connections_leave_the_logs_their_files() {
    needs!("prlimit");
    if !machine::allows_open_files(2048) {
        return;
    }
    let data = dir();
    let broker = Broker::start_by(CORELINE, &["prlimit", "--nofile=1024"], data.path(), &["--shards", "1"]);
    run(&broker, "topic create t --partitions 300", "").ok();
    let mut stream = broker.connect();
    ask(&mut stream, 0, &ApiVersionsRequest::default());
    // The kernel's table has the timer of each socket in its sixth column, and 2 is that of keepalive.
    let ends = format!(":{:04X} 0100007F:{:04X} ", stream.peer_addr().unwrap().port(), stream.local_addr().unwrap().port());
    wait_until("keepalive", || {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        table.lines().any(|line| line.contains(&ends) && line.split_whitespace().nth(5).is_some_and(|timer| timer.starts_with("02:")))
    });
    let leaked = Vec::from_iter((0..900).map(|_| broker.connect()));
    wait_until("a warning", || health(&broker).1.contains("open files for connections, so new connections are closed"));
    crate::reads::produce(&mut stream, "t", 0..300, &crate::reads::batch(1, 100));
    wait_until("all segments are written", || broker.metric("coreline_unflushed_bytes") == 0.0);
    drop(leaked);
    wait_until("health", || health(&broker).0 == 200);
    broker.stop();
}
