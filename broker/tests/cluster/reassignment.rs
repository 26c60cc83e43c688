//! `coreline cluster move` with the JSON file of Kafka's reassignment tool, and the copy of a log that is only in files.

use coreline_testkit::nodes::Cluster;
use serde_json::{Value, json};

use crate::CORELINE;
use crate::backup::{files, produce, records, run};
use crate::catch_up::catch_up;
use crate::tier_trial::metric;

#[test]
fn a_file_moves_all_of_its_partitions_or_none() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let [a, b, c] = [0, 1, 2].map(|node| i64::from(cluster.id(node)));
    let run = |line: &str| cluster.try_coreline(0, &line.split(' ').collect::<Vec<_>>(), "");
    let folder = coreline_testkit::dir();
    let path = folder.path().join("plan.json");
    let move_to = |replicas: &[Vec<i64>], options: &str| {
        let partitions = (0..).zip(replicas).map(|(index, replicas)| json!({"topic": "t", "partition": index, "replicas": replicas}));
        std::fs::write(&path, json!({"version": 1, "partitions": Vec::from_iter(partitions)}).to_string()).unwrap();
        run(&format!("cluster move --json {options} {}", path.display()))
    };
    let column = |rows: String, name: &str| {
        Value::from_iter(serde_json::from_str::<Vec<Value>>(&rows).unwrap().into_iter().map(|row| row[name].clone()))
    };
    run("topic create t -p 2 -r 1").unwrap();
    catch_up(&cluster);
    let spread = [vec![c, a], vec![b, c, a]];
    assert_eq!(column(move_to(&spread, "--wait=90s").unwrap(), "status"), json!(["moved", "moved"]));
    for (replicas, words) in [
        (vec![vec![a, b], vec![b, c, a], vec![a]], "t:2, which does not exist"),
        (vec![vec![a, b], vec![b, c, a.max(b).max(c) + 1]], "there is no node"),
        (vec![vec![a, b], vec![b]], "add --execute"),
    ] {
        let said = move_to(&replicas, "--file").unwrap_err();
        assert!(said.contains(words), "{said}");
    }
    let done = move_to(&[vec![a, b], vec![b]], "--wait=90s --execute --reassignment-json-file").unwrap();
    assert_eq!(column(done.clone(), "from"), json!(spread));
    assert_eq!(column(done, "status"), json!(["moved", "moved"]));
}

/// The leader sends a range of a file unseen, so the follower refuses one that has a gap, and gets it again from memory.
#[test]
fn files_with_several_epochs_are_sent_once_and_a_late_gap_is_no_error() {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments = vec!["--set=log.cleaner.backoff.ms=20".to_owned()];
    cluster.found(3);
    run(&cluster, "topic create t -p 1 -r 1 -c cleanup.policy=compact -c min.cleanable.dirty.ratio=0 -c segment.bytes=1048576");
    catch_up(&cluster);
    let leader = cluster.leader("t", 0);
    let restart = |cluster: &mut Cluster| {
        cluster.stop(leader);
        cluster.spawn(leader);
        cluster.wait_until_whole();
    };
    let copy_to = |cluster: &mut Cluster, node: usize| {
        let (plan, replicas) = (cluster.data_dir(0).with_file_name("plan.json"), [leader, node].map(|node| cluster.id(node)));
        std::fs::write(&plan, json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "replicas": replicas}]}).to_string())
            .unwrap();
        run(cluster, &format!("cluster move --wait=90s --file {}", plan.display()));
        assert_eq!(metric(cluster, node, "coreline_replica_errors_total"), 0);
        metric(cluster, node, "coreline_replication_received_bytes_total")
    };
    for keys in [0..13_000, 13_000..26_000] {
        produce(&cluster, "t", keys);
        restart(&mut cluster);
    }
    let logs = files(&cluster.data_dir(leader).join("topics"), ".log");
    let stored: u64 = logs.iter().map(|log| log.metadata().unwrap().len()).sum();
    let received = copy_to(&mut cluster, (leader + 1) % 3);
    assert!(received <= stored, "{received} bytes were sent for {stored}");
    produce(&cluster, "t", 24_000..40_000);
    cluster.wait_for("compaction", |cluster| {
        let count = run(cluster, "consume t -e -f %o\\n").lines().count();
        if count == 40_000 { Ok(()) } else { Err(format!("{count} records")) }
    });
    let (all, last) = (records(&cluster, "t"), (leader + 2) % 3);
    restart(&mut cluster);
    run(&cluster, "cluster elect");
    copy_to(&mut cluster, last);
    cluster.stop(leader);
    assert!(records(&cluster, "t") == all);
}
