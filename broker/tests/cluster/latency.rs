//! Trials in which a follower, a coordinator or a disk stands still for a moment, and `coreline cluster latency` has to say which.

use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use coreline_reports::latency::INTERVAL_MS;
use coreline_testkit::machine::skipped;
use coreline_testkit::namespaces::{on_own_thread, run};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::sockets::sleep;
use coreline_testkit::transactor::Transactor;
use coreline_testkit::{kafka, needs};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::CORELINE;
use crate::disks::make_disks;

/// Runs `write` in a new interval of samples while something is held, and returns cause, node, follower and topic of the verdict.
fn verdict(cluster: &Cluster, hold: impl Fn(bool), write: impl FnOnce() + Send) -> (Value, String) {
    let interval_ms = INTERVAL_MS.unsigned_abs();
    sleep(Duration::from_millis(interval_ms - SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 % interval_ms));
    let began = Instant::now();
    hold(true);
    std::thread::scope(|scope| {
        scope.spawn(write);
        sleep(Duration::from_millis(1_500));
        hold(false);
    });
    let said = cluster.coreline(&["cluster", "latency", "--json", "--last", &format!("{}ms", began.elapsed().as_millis() - 100)]);
    let printed: Value = serde_json::from_str(&said).unwrap();
    (json!(["cause", "node", "follower", "topic"].map(|field| &printed["reports"][0]["verdict"][field])), said)
}

#[test]
#[ignore = "measured: a stall of the host is a cause too, which rightly wins over the planted one"]
fn a_stopped_follower_a_waiting_coordinator_and_a_frozen_disk_are_told_apart() {
    needs!("mkfs.ext4", "fsfreeze");
    if !kafka::is_target() {
        on_own_thread(trial);
    }
}

fn trial() {
    let mut cluster = Cluster::with_real_timeouts(CORELINE);
    let disks = make_disks(&cluster);
    cluster.arguments.extend(["--set", "broker.session.timeout.ms=20000", "--set", "journal.max.bytes=16777216"].map(String::from));
    cluster.found(3);
    cluster.coreline(&["topic", "create", "orders", "-p", "1"]);
    let leader = cluster.leader("orders", 0);
    let (controller, ids) = (cluster.controller(), [0, 1, 2].map(|node| cluster.id(node)));
    let other = (0..3).find(|node| ![leader, controller].contains(node)).unwrap();
    let mut producer =
        cluster.wait_for("a producer", |c| Transactor::start(&c.sockets, "shop", true, 60_000).map_err(|e| format!("{e:?}")));
    let mut write = || producer.write("orders", 0, "x").unwrap();
    let stop = |is_held| cluster.signal(other, if is_held { Signal::SIGSTOP } else { Signal::SIGCONT });

    // The first batch of a transaction waits for the coordinator, whose log has a replica on every node.
    let (named, said) = verdict(&cluster, stop, &mut write);
    assert_eq!(named, json!(["coordinator", ids[leader], null, "orders"]), "{said}");
    let (named, said) = verdict(&cluster, stop, &mut write);
    assert_eq!(named, json!(["slow_follower", ids[leader], ids[other], "orders"]), "{said}");
    if let Err(why) = disks {
        return skipped(&format!("this machine allows no loop devices: {why}"));
    }
    let freeze = |is_held| run(Command::new("fsfreeze").arg(if is_held { "-f" } else { "-u" }).arg(cluster.data_dir(leader))).unwrap();
    let (named, said) = verdict(&cluster, freeze, &mut write);
    assert_eq!(named, json!(["slow_disk", ids[leader], null, "orders"]), "{said}");
}
