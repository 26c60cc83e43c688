//! Scenes of the page "Troubleshooting": health points to a section, and its commands lead out. Other trials that set such a scene also
//! take their commands from the page, and `tidy` checks that no block is left out.

use std::fs;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::transactor::Transactor;
use coreline_testkit::{machine, needs, probe};
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::backup::{attempt, files, produce, records, run, single};
use crate::catch_up::catch_up;
use crate::operate::found_numbered;
use crate::page::{steps, wait_for_finding, wait_until_gone};

/// The index of the page's node 3.
const NODE: usize = 2;

/// Three nodes, and 100 records in the one partition of `orders`, which has these replicas.
fn with_orders(empty: Cluster, replicas: &str) -> Cluster {
    let mut cluster = found_numbered(empty, 3);
    run(&cluster, &format!("topic create orders -r {}", replicas.split(',').count()));
    catch_up(&cluster);
    run(&cluster, &format!("cluster move orders --to {replicas} --wait"));
    // If the node to be killed still led, its successor might not learn that the records are committed.
    cluster.wait_for("the preferred leader", |cluster| cluster.try_coreline(0, &["cluster", "elect"], ""));
    catch_up(&cluster);
    produce(&cluster, "orders", 0..100);
    cluster.wait_until_whole();
    cluster
}

fn start_node(cluster: &mut Cluster, more: &[&str]) {
    cluster.arguments = ["--node-id", "3"].iter().chain(more).map(|word| (*word).to_owned()).collect();
    cluster.spawn(NODE);
}

#[test]
fn a_node_that_is_down_paused_or_without_its_disk_returns() {
    let mut cluster = with_orders(Cluster::with_real_timeouts(CORELINE), "1,3");
    run(&cluster, "topic alter orders --set min.insync.replicas=2");
    cluster.kill(&[NODE]);
    wait_for_finding(&mut cluster, "is down", "a-node-is-down");
    assert!(steps("a-node-is-down", 1).run(&cluster).contains("fenced"));
    wait_for_finding(&mut cluster, "too few replicas in sync", "replicas-are-out-of-sync");
    steps("replicas-are-out-of-sync", 1).run(&cluster);
    steps("replicas-are-out-of-sync", 2).run(&cluster);
    produce(&cluster, "orders", 100..200);
    start_node(&mut cluster, &["--set", "log.retention.ms=-1"]);
    steps("a-node-is-down", 2).run(&cluster);
    steps("replicas-are-out-of-sync", 3).run(&cluster);

    wait_for_finding(&mut cluster, "the nodes differ in log.retention.ms", "a-default-does-not-apply");
    steps("a-default-does-not-apply", 1).run(&cluster);
    wait_until_gone(&mut cluster, "the nodes differ");

    run(&cluster, "config set broker all log.segment.delete.delay.ms=1h");
    let before = records(&cluster, "orders");
    run(&cluster, "topic delete orders");
    catch_up(&cluster);
    wait_for_finding(&mut cluster, "1 deleted topic", "a-deleted-topic");
    steps("a-deleted-topic", 1).run(&cluster);
    catch_up(&cluster);
    assert_eq!(records(&cluster, "orders"), before);

    cluster.signal(NODE, Signal::SIGSTOP);
    wait_for_finding(&mut cluster, "although its host does", "a-node-is-sick");
    steps("a-node-is-sick", 1).run(&cluster);
    cluster.signal(NODE, Signal::SIGCONT);
    steps("a-node-is-sick", 2).run(&cluster);

    cluster.kill(&[NODE]);
    cluster.wipe(NODE);
    wait_for_finding(&mut cluster, "is down", "a-node-is-down");
    start_node(&mut cluster, &[]);
    steps("a-lost-disk", 1).run(&cluster);
    assert_eq!(records(&cluster, "orders").len(), 200);
}

#[test]
fn an_only_copy_is_repaired_given_up_and_then_replicated() {
    let mut cluster = with_orders(Cluster::empty(CORELINE), "3");
    let dir = cluster.data_dir(NODE);
    cluster.stop(NODE);
    let segment = &files(&dir.join("topics"), ".log")[0];
    let mut bytes = fs::read(segment).unwrap();
    bytes[200] ^= 1;
    fs::write(segment, bytes).unwrap();
    assert!(steps("damaged-records", 1).on(&dir).attempt(&cluster).unwrap_err().contains("00000000000000000000.log"));
    steps("damaged-records", 2).on(&dir).run(&cluster);
    start_node(&mut cluster, &[]);
    wait_until_gone(&mut cluster, "cannot read");
    assert_eq!(records(&cluster, "orders").last().unwrap()["offset"], 99, "the sound batches after the damaged one stay");

    cluster.kill(&[NODE]);
    cluster.wipe(NODE);
    start_node(&mut cluster, &[]);
    wait_for_finding(&mut cluster, "no leader for", "a-partition-has-no-leader");
    cluster.wait_for("the new disk", |cluster| {
        let said = steps("a-partition-has-no-leader", 1).attempt(cluster)?;
        if said.contains("would lose records") { Ok(()) } else { Err(said) }
    });
    steps("a-partition-has-no-leader", 2).run(&cluster);
    wait_until_gone(&mut cluster, "no leader");

    wait_for_finding(&mut cluster, "only one replica of", "too-few-copies");
    steps("too-few-copies", 1).run(&cluster);
    wait_until_gone(&mut cluster, "only one replica");
}

#[test]
#[ignore = "long: it starts a fourth node and waits for elections"]
fn a_quorum_returns_a_drain_ends_and_a_dead_node_is_removed() {
    let mut cluster = with_orders(Cluster::empty(CORELINE), "1,2,3");
    run(&cluster, "cluster drain 3");
    wait_for_finding(&mut cluster, "node 3 is drained", "unfinished-maintenance");
    assert!(steps("unfinished-maintenance", 1).run(&cluster).contains("drained"));
    steps("unfinished-maintenance", 2).run(&cluster);
    wait_until_gone(&mut cluster, "drained");

    cluster.stop(NODE);
    let of_first = cluster.address(0);
    start_node(&mut cluster, &["--advertise", &of_first]);
    wait_for_finding(&mut cluster, "all advertise", "a-wrong-address");
    assert_eq!(steps("a-wrong-address", 1).run(&cluster).matches(of_first.rsplit(':').next().unwrap()).count(), 2);

    cluster.kill(&[1, NODE]);
    wait_for_finding(&mut cluster, "quorum has no leader", "no-controller");
    cluster.arguments = vec!["--node-id".to_owned(), "2".to_owned()];
    cluster.spawn(1);
    cluster.wait_for("a controller", |cluster| steps("no-controller", 1).attempt(cluster));

    let new = cluster.add();
    cluster.set_join(new, &[0, 1, NODE]);
    cluster.arguments.clear();
    cluster.spawn(new);
    cluster.wait_for("the decommission", |cluster| steps("a-node-is-down", 3).attempt(cluster));
    wait_until_gone(&mut cluster, "node 3");
    assert_eq!(records(&cluster, "orders").len(), 100);
}

#[test]
fn stuck_clients_go_on_and_an_administrator_gets_back_in() {
    let mut cluster = single();
    let dir = cluster.data_dir(0);
    run(&cluster, "topic create orders");
    produce(&cluster, "orders", 0..10);
    assert!(steps("requests-are-slow", 1).run(&cluster).contains("Produce"));

    let mut billing = cluster.wait_for("a producer", |cluster| {
        Transactor::start(&cluster.sockets, "billing", true, 900_000).map_err(|failed| format!("{failed:?}"))
    });
    billing.write("orders", 0, "open").unwrap();
    assert!(steps("a-transaction-stays-open", 1).run(&cluster).contains("Ongoing"));
    steps("a-transaction-stays-open", 2).run(&cluster);
    cluster.wait_for("the abort", |_| if billing.is_open("orders", 0) == Ok(false) { Ok(()) } else { Err(String::new()) });

    run(&cluster, "offsets commit shop orders:0=3");
    assert!(steps("a-consumer-falls-behind", 1).run(&cluster).contains("orders"));
    steps("a-consumer-falls-behind", 2).run(&cluster);
    let offsets: serde_json::Value = serde_json::from_str(&run(&cluster, "offsets get -g shop --json")).unwrap();
    assert_eq!(offsets[0]["offset"], 12);

    run(&cluster, "config set broker all group.coordinator.max.groups=1");
    wait_for_finding(&mut cluster, "uses 1 of 1 groups", "a-limit-is-near");
    steps("a-limit-is-near", 1).run(&cluster);
    wait_until_gone(&mut cluster, "groups");

    let bundle = steps("reporting-a-problem", 1).with("bundle", &format!("bundle --data-dir {}", dir.display())).run(&cluster);
    assert_eq!(files(dir.parent().unwrap(), ".tar.gz").len(), 1, "{bundle}");

    let local = format!("--local {}", dir.display());
    cluster.try_coreline(0, &["user", "create", "alice"], "a forgotten password\n").unwrap();
    for line in ["acl mode report", "acl add alice --deny alter --cluster", "acl mode on --force"] {
        run(&cluster, &format!("{line} {local}"));
    }
    wait_for_finding(&mut cluster, "this user may not", "you-are-locked-out");
    let check = format!("acl check alice alter cluster {local}");
    assert!(attempt(&cluster, &check).is_err());
    steps("you-are-locked-out", 1).on(&dir).typing("a new password\n").run(&cluster);
    run(&cluster, &check);
}

#[test]
fn a_node_whose_clock_is_ahead_is_named_and_uses_the_time_of_the_others() {
    needs!("curl");
    let Some(library) = machine::faketime() else { return };
    let mut cluster = with_orders(Cluster::empty(CORELINE), "3");
    run(&cluster, "topic alter orders --set retention.ms=30m");
    cluster.stop(NODE);
    let faked = [("LD_PRELOAD", library.to_str().unwrap()), ("FAKETIME", "+2h"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    cluster.environment = faked.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let http = format!("127.0.0.1:{}", probe::free_port());
    start_node(&mut cluster, &["--set", "log.retention.check.interval.ms=10", "--set", &format!("http.listen={http}")]);
    wait_for_finding(&mut cluster, "s ahead of those of most nodes", "a-wrong-clock");
    wait_until_gone(&mut cluster, "no leader");

    // A record that has really expired shows that retention has run on that node.
    run(&cluster, "topic create old -r 1 -c retention.ms=1");
    catch_up(&cluster);
    run(&cluster, "cluster move old --to 3 --wait");
    produce(&cluster, "old", 0..1);
    cluster.wait_for("retention", |cluster| {
        attempt(cluster, "consume old -e").and_then(|read| if read.is_empty() { Ok(()) } else { Err(read) })
    });

    let (kind, body) = ("Content-Type: application/vnd.kafka.json.v2+json", r#"{"records":[{"value":1}]}"#);
    let url = format!("http://{http}/topics/orders");
    assert!(
        std::process::Command::new("curl").args(["-sf", "--noproxy", "*", "-H", kind, "-d", body, &url]).output().unwrap().status.success()
    );
    let stamps = Vec::from_iter(records(&cluster, "orders").iter().map(|record| record["timestamp"].as_i64().unwrap()));
    assert!(stamps.len() == 101 && stamps[100].abs_diff(stamps[0]) < 3_600_000, "{stamps:?}");
}
