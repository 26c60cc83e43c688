//! Trials of what a cluster says about itself: `/ready`, its health, the lag of groups, and the offsets of a coordinator in doubt.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use coreline_testkit::client::{Client, text};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::process::Ended;
use coreline_testkit::{PATIENCE, needs};
use coreline_wire::error_code::ErrorCode;
use futures_lite::future::block_on;
use kafka_protocol::messages::OffsetFetchRequest;
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::CORELINE;
use crate::catch_up::catch_up;

pub(crate) fn run(cluster: &Cluster, node: usize, line: &str) -> Result<String, String> {
    cluster.try_coreline(node, &line.split(' ').collect::<Vec<_>>(), "")
}

/// The response of a node's admin listener; an error unless its status is 200.
pub(crate) fn get(cluster: &Cluster, node: usize, path: &str) -> Result<String, String> {
    let mut response = String::new();
    let sent = TcpStream::connect(cluster.admin_address(node)).and_then(|mut stream| {
        stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut response)
    });
    if sent.is_ok() && response.starts_with("HTTP/1.1 200") { Ok(response) } else { Err(response) }
}

pub(crate) fn fails_with(outcome: Result<String, String>, part: &str) -> Result<(), String> {
    match outcome {
        Err(said) if said.contains(part) => Ok(()),
        Ok(said) | Err(said) => Err(said),
    }
}

/// Waits until the command, HTTP and the metric of a node all report a problem.
pub(crate) fn wait_for_problem(cluster: &mut Cluster, node: usize, part: &str) {
    cluster.wait_for(part, |cluster| {
        fails_with(run(cluster, node, "cluster health"), part)?;
        fails_with(get(cluster, node, "/cluster/health"), part)?;
        get(cluster, node, "/metrics")?
            .find("coreline_cluster_health{state=\"not_healthy\"} 1")
            .ok_or_else(|| "the metric differs".to_owned())
    });
}

#[test]
#[ignore = "long: further rounds of a node that returns without its disk"]
fn machines_that_are_replaced_in_turn_by_the_probe_lose_nothing() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let records: String = (0..2_000).map(|number| format!("{number:01000}\n")).collect();
    cluster.try_coreline(0, &["produce", "t", "--create"], &records).unwrap();
    for node in 0..3 {
        cluster.stop(node);
        cluster.wipe(node);
        cluster.spawn(node);
        cluster.wait_for("the probe", |cluster| get(cluster, node, "/ready"));
        let metadata = cluster.wait_for("its metadata", |cluster| {
            block_on(Client::new(&cluster.sockets).metadata(&cluster.address(node))).map_err(|failed| format!("{failed:?}"))
        });
        assert!(metadata.topics[0].partitions[0].isr_nodes.contains(&cluster.id(node).into()), "{metadata:?}");
    }
    cluster.kill(&[0, 1, 2]);
    (0..3).for_each(|node| cluster.spawn(node));
    (0..3).for_each(|node| _ = cluster.wait_for("a start of all nodes", |cluster| get(cluster, node, "/ready")));
    cluster.wait_for("health", |cluster| get(cluster, 1, "/cluster/health"));
    cluster.wait_for("all records", |cluster| (run(cluster, 0, "consume t -e")? == records).then_some(()).ok_or_else(String::new));

    cluster.stop(2);
    cluster.arguments = vec!["--advertise".into(), cluster.address(0)];
    cluster.spawn(2);
    wait_for_problem(&mut cluster, 1, "clients reach only one of them");
}

#[test]
fn a_single_node_with_a_fenced_partition_is_not_healthy() {
    let mut cluster = Cluster::empty(CORELINE);
    // This one has two shards.
    let [_, node] = [cluster.add(), cluster.add()];
    cluster.spawn(node);
    cluster.wait_for("a record", |cluster| run(cluster, node, "produce t --create -v x"));
    cluster.stop(node);
    cluster.expect_errors(&["the partition is offline"]);
    std::fs::remove_file(crate::disks::largest_segment(&cluster.data_dir(node)).unwrap().1).unwrap();
    cluster.spawn(node);
    wait_for_problem(&mut cluster, node, "cannot read all records of 1 partition (t:0)");
    run(&cluster, node, "topic delete t").unwrap();
    run(&cluster, node, "cluster health --wait=60s").unwrap();
}

#[test]
fn a_user_gets_the_whole_verdict_or_none_and_does_not_wait_for_rights() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let local = format!("--local {}", cluster.data_dir(0).display());
    run(&cluster, 0, "topic create secret -p 3 -r 1").unwrap();
    cluster.kill(&[2]);
    for line in ["acl mode report", "acl add root --allow all --cluster", "acl mode on --force"] {
        cluster.wait_for(line, |cluster| run(cluster, 0, &format!("{line} {local}")));
    }
    let unknown = run(&cluster, 0, "cluster health --wait=60s").unwrap_err();
    assert!(
        unknown.contains("\nunknown: ") && unknown.contains("may not describe the cluster") && !unknown.contains("waiting"),
        "{unknown}"
    );
    run(&cluster, 0, &format!("acl add ANONYMOUS --allow describe --cluster {local}")).unwrap();
    cluster.wait_for("the verdict", |cluster| fails_with(run(cluster, 0, "cluster health"), "no leader for 1 partition ((hidden):"));
    assert!(!run(&cluster, 0, "cluster health --json").unwrap_err().contains("secret"));
    fails_with(run(&cluster, 0, "cluster drain 1"), "may not describe all topics").unwrap();
    assert!(run(&cluster, 0, "cluster elect --unclean").unwrap().contains("every partition that this user may describe"));
    fails_with(run(&cluster, 0, &format!("cluster health {local}")), "no leader for 1 partition (secret:").unwrap();
}

/// Four nodes with a partition of `t` each. Every partition has three records, and the group `g` has read the first.
fn four_nodes_with_a_group() -> Cluster {
    let mut cluster = Cluster::with_real_timeouts(CORELINE);
    cluster.arguments = ["--set", "offsets.topic.replication.factor=2"].map(String::from).into();
    cluster.found(4);
    run(&cluster, 0, "topic create t -p 4 -r 1").unwrap();
    catch_up(&cluster);
    cluster.wait_until_whole();
    for partition in 0..4 {
        cluster.try_coreline(0, &["produce", "t", "-p", &partition.to_string()], "a\nb\nc\n").unwrap();
        run(&cluster, 0, &format!("offsets commit g t:{partition}=1")).unwrap();
    }
    cluster
}

#[test]
fn a_coordinator_knows_the_whole_lag_and_tells_offsets_only_while_it_is_sure() {
    let mut cluster = four_nodes_with_a_group();
    cluster.wait_for("the sums over all nodes", |cluster| {
        let all = (0..4).map(|node| get(cluster, node, "/metrics")).collect::<Result<String, _>>()?;
        let sum = |name| all.lines().filter_map(|line| line.strip_prefix(name)?.trim().parse::<u32>().ok()).sum::<u32>();
        let sums = ["kafka_consumergroup_lag{consumergroup=\"g\",topic=\"t\"}", "kafka_topic_partitions{topic=\"t\"}"].map(sum);
        if sums == [8, 4] { Ok(()) } else { Err(format!("{sums:?}")) }
    });
    let leaders = [0, 1, 2, 3].map(|partition| cluster.leader("t", partition));
    let Doubt { coordinator, paused } = put_coordinator_in_doubt(&mut cluster);

    // A consumer of librdkafka that starts during the doubt reads afterwards.
    needs!("kcat");
    let partition = leaders.iter().position(|leader| *leader == coordinator).unwrap();
    // In one file, a line of the log could land in the middle of a record.
    let [records, log] = [(); 2].map(|()| NamedTempFile::new().unwrap());
    let text_of = |file: &NamedTempFile| std::fs::read_to_string(file.path()).unwrap();
    let arguments = format!("-C -E -u -b {} -t t -p {partition} -o stored -X group.id=g -d protocol", cluster.address(coordinator));
    let mut kcat = Command::new("kcat");
    kcat.args(arguments.split(' ')).stdout(records.reopen().unwrap()).stderr(log.reopen().unwrap());
    let _kcat = Ended(kcat.spawn().unwrap());
    let has = |file, part| if text_of(file).contains(part) { Ok(()) } else { Err(text_of(&log)) };
    cluster.wait_for("an answer about the offsets", |_| has(&log, "Received OffsetFetchResponse"));
    cluster.signal(paused, Signal::SIGCONT);
    cluster.wait_for("the last record", |_| has(&records, "c\n"));
    assert_eq!(text_of(&records), "b\nc\n", "kcat must begin at the committed offset");
}

/// The only nodes that run.
struct Doubt {
    coordinator: usize,
    /// The other replica of the group's offsets.
    paused: usize,
}

/// Ends the quorum, after which the coordinator still tells offsets. Then pauses its follower, after which it refuses.
fn put_coordinator_in_doubt(cluster: &mut Cluster) -> Doubt {
    // The offsets go to the observer and one voter, and the other voters end.
    let quorum: Value = serde_json::from_str(&run(cluster, 0, "cluster quorum --json").unwrap()).unwrap();
    let observer = quorum["replicas"].as_array().unwrap().iter().find(|member| member["role"] == "observer").unwrap()["node"].clone();
    let first = (0..4).find(|node| observer == cluster.id(*node)).unwrap();
    let [second, third, fourth] = [1, 2, 3].map(|step| (first + step) % 4);
    let moving = format!("cluster move __consumer_offsets --to {observer},{} --wait", cluster.id(second));
    run(cluster, 0, &moving).unwrap();
    cluster.wait_until_whole();
    cluster.kill(&[third, fourth]);
    for node in [first, second] {
        cluster.wait_for("a failing probe", |cluster| fails_with(get(cluster, node, "/ready"), "out of touch"));
    }
    let error_code = |cluster: &Cluster, node| {
        let request = OffsetFetchRequest::default().with_group_id(text("g").into()).with_topics(None);
        block_on(Client::new(&cluster.sockets).call(&cluster.address(node), 5, &request, PATIENCE)).unwrap().error_code
    };
    let coordinator = cluster
        .wait_for("offsets", |cluster| [first, second].into_iter().find(|node| error_code(cluster, *node) == 0).ok_or_else(String::new));
    let paused = first + second - coordinator;
    cluster.signal(paused, Signal::SIGSTOP);
    cluster.wait_for("a refusal", |cluster| match error_code(cluster, coordinator) {
        code if code == ErrorCode::NotCoordinator.code() => Ok(()),
        code => Err(format!("error code {code}")),
    });
    Doubt { coordinator, paused }
}
