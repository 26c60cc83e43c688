//! Trials of the commands that operate a cluster: the examples of their help under load, and what they say and refuse when nodes fail.

use coreline_cli::examples::CLUSTER_EXAMPLES;
use coreline_testkit::nodes::Cluster;
use serde_json::Value;

use crate::CORELINE;
use crate::catch_up::catch_up;
use coreline_testkit::traffic::Traffic;

/// Runs a line through the first running node. Waits get a limit, so that a trial fails instead of hanging.
pub(crate) fn run(cluster: &Cluster, line: &str) -> Result<String, String> {
    let words: Vec<&str> = line.split(' ').map(|word| if word == "--wait" { "--wait=90s" } else { word }).collect();
    cluster.try_coreline(cluster.running()[0], &words, "")
}

#[track_caller]
pub(crate) fn ok(cluster: &Cluster, line: &str) -> String {
    run(cluster, line).unwrap_or_else(|said| panic!("{said}"))
}

#[track_caller]
pub(crate) fn fails(cluster: &Cluster, line: &str, part: &str) {
    let said = run(cluster, line);
    assert!(said.as_ref().is_err_and(|said| said.contains(part)), "`{line}` should fail with {part:?}: {said:?}");
}

fn rows(cluster: &Cluster, line: &str) -> Vec<Value> {
    serde_json::from_str(&ok(cluster, &format!("{line} --json"))).unwrap()
}

fn column(rows: &[Value], name: &str) -> Vec<i64> {
    rows.iter().map(|row| row[name].as_i64().unwrap()).collect()
}

fn wait_for_problem(cluster: &mut Cluster, part: &str) {
    cluster.wait_for(part, |cluster| match run(cluster, "cluster health") {
        Err(said) if said.contains(part) => Ok(()),
        Ok(said) | Err(said) => Err(said),
    });
}

/// A cluster in which the node with index `n` has the id `n + 1`.
pub(crate) fn numbered(count: usize) -> Cluster {
    found_numbered(Cluster::empty(CORELINE), count)
}

/// The same from a cluster without nodes.
pub(crate) fn found_numbered(mut cluster: Cluster, count: usize) -> Cluster {
    let all: Vec<usize> = (0..count).map(|_| cluster.add()).collect();
    for node in &all {
        cluster.set_join(*node, &all);
        cluster.arguments = vec!["--node-id".to_owned(), (node + 1).to_string()];
        cluster.spawn(*node);
    }
    cluster.arguments.clear();
    cluster.wait_until_whole();
    cluster
}

#[test]
fn every_example_of_the_help_works_under_load() {
    let mut cluster = numbered(4);
    let mut traffic = Traffic::start(&mut cluster);
    ok(&cluster, "topic create orders -p 8 -r 1");
    catch_up(&cluster);
    let records: String = (0..200).map(|number| format!("{number}\n")).collect();
    cluster.try_coreline(0, &["produce", "orders"], &records).unwrap();
    for (command, lines) in CLUSTER_EXAMPLES {
        for line in *lines {
            ok(&cluster, line.trim_start_matches("coreline ").split(" && ").next().unwrap());
        }
        match *command {
            "topic replicas" => assert!(ok(&cluster, "cluster health --wait").starts_with("healthy: 4 brokers")),
            "cluster balance" => assert_eq!(ok(&cluster, "cluster balance"), "nothing to move\n"),
            "cluster drain" => assert_eq!(column(&rows(&cluster, "cluster nodes"), "leaders")[1], 0),
            _ => {}
        }
    }
    cluster.wait_for_exit(3);
    assert_eq!(column(&rows(&cluster, "cluster nodes"), "id"), [1, 2, 3]);
    ok(&cluster, "cluster health --wait");
    let mut read: Vec<u32> = ok(&cluster, "consume orders -e").lines().map(|line| line.parse().unwrap()).collect();
    read.sort_unstable();
    assert_eq!(read, (0..200).collect::<Vec<_>>());
    traffic.wait_for_progress(&mut cluster);
    traffic.finish(&mut cluster);
}

#[test]
fn commands_name_the_next_step_and_give_up_no_records_unasked() {
    let mut cluster = numbered(3);
    ok(&cluster, "topic create safe -p 3");
    ok(&cluster, "topic create single -r 1");
    catch_up(&cluster);
    cluster.try_coreline(0, &["produce", "single"], "only here\n").unwrap();
    ok(&cluster, "cluster move single --to 3 --wait");
    ok(&cluster, "cluster health --wait");
    fails(&cluster, "cluster move safe --to 1", "safe:0 has 3 replicas, but --to names 1 node");
    fails(&cluster, "topic replicas safe 1", "add --execute to delete replicas of 3 partitions");
    fails(&cluster, "topic replicas safe 4", "cannot place 4 replicas on 3 live nodes");
    fails(&cluster, "cluster decommission 3", "Topic safe has 3 replicas, but only 2 node(s) would remain");
    fails(&cluster, "cluster decommission 7", "there is no node 7");
    fails(&cluster, "cluster drain 3", "do not stop node 3 yet: 1 partition (single:0) cannot do without it");
    ok(&cluster, "cluster resume 3");
    catch_up(&cluster);

    cluster.kill(&[2]);
    wait_for_problem(&mut cluster, "no leader for 1 partition (single:0): nobody can read or write there\n  next: start node 3;");
    assert_eq!(rows(&cluster, "cluster nodes")[2]["state"], "fenced");
    ok(&cluster, "config set broker 3 log.retention.bytes=123456789");
    catch_up(&cluster);
    assert_eq!(ok(&cluster, "config get broker 3 log.retention.bytes"), "123456789\n");
    fails(&cluster, "cluster quorum voters 5", "5 voters need 5 live nodes, and there are 2");
    fails(&cluster, "cluster drain 2 --timeout 5s", "would have too few replicas in sync");
    ok(&cluster, "cluster resume 2");
    catch_up(&cluster);
    fails(&cluster, "cluster balance", "node 3 is down");
    assert_eq!(rows(&cluster, "cluster elect --unclean")[0]["waits_for"][0], 3);

    cluster.wipe(2);
    cluster.spawn(2);
    wait_for_problem(&mut cluster, "no replica is known to have all records");
    cluster.wait_for("the new disk", |cluster| run(cluster, "cluster elect --unclean")?.find("would lose records").ok_or_else(String::new));
    fails(&cluster, "cluster health", "no leader");
    assert_eq!(rows(&cluster, "cluster elect single --unclean --execute")[0]["status"], "elected");
    ok(&cluster, "cluster health --wait");

    cluster.kill(&[1, 2]);
    wait_for_problem(&mut cluster, "the metadata quorum has no leader");
}

#[test]
fn five_voters_survive_the_loss_of_two() {
    let mut cluster = numbered(5);
    let voters = |cluster: &Cluster, count: u32| {
        let table = ok(cluster, &format!("cluster quorum voters {count} --timeout 60s"));
        assert_eq!(table.matches(" voter ").count() + 1, count as usize, "{table}");
    };
    for count in [5, 3, 5] {
        voters(&cluster, count);
    }
    cluster.kill(&[0, 1]);
    cluster.wait_for("a new topic", |cluster| run(cluster, "topic create later --if-not-exists"));
}
