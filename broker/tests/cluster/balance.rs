//! Trials of balancing by the controller: its status, cordoned nodes, a new node, and a node or a shard with all the traffic.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_balancer::Status;
use coreline_testkit::client::Network;
use coreline_testkit::load::Load;
use coreline_testkit::machine::skipped;
use coreline_testkit::nodes::{Cluster, report};
use futures_lite::future::block_on;

use crate::CORELINE;

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 24;
const WINDOW: Duration = Duration::from_secs(10);

fn run(cluster: &Cluster, node: usize, line: &str) -> Result<String, String> {
    cluster.try_coreline(node, &line.split(' ').collect::<Vec<_>>(), "")
}

fn status(cluster: &Cluster, node: usize) -> Result<Status, String> {
    Ok(serde_json::from_str(&run(cluster, node, "cluster balance --status --json")?).unwrap())
}

fn wait_for_status(cluster: &mut Cluster, what: &str, is_so: impl Fn(&Status) -> bool) -> Status {
    cluster.wait_for(what, |cluster| status(cluster, 0).and_then(|now| if is_so(&now) { Ok(now) } else { Err(format!("{now:?}")) }))
}

#[test]
fn the_status_shows_load_and_a_cordoned_node_gets_no_replicas() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let (id, dir) = (cluster.id(2), cluster.data_dir(2).display().to_string());
    run(&cluster, 0, "config set broker all balance.window.ms=1000 balance.mode=advise").unwrap();
    wait_for_status(&mut cluster, "the load", |now| {
        now.nodes.len() == 3 && now.nodes.iter().all(|node| node.busy_mean_and_max().is_some())
    });
    for node in 0..3 {
        cluster.wait_for("the status through each node", |cluster| {
            let shown = run(cluster, node, "cluster balance --status")?;
            if shown.contains("balance.window.ms=1000") && shown.contains("BUSIEST-SHARD") { Ok(()) } else { Err(shown) }
        });
    }

    run(&cluster, 2, &format!("config set broker {id} cordoned.log.dirs={dir}")).unwrap();
    wait_for_status(&mut cluster, "the cordon", |now| now.nodes.iter().any(|node| node.node == id && node.state == "cordoned"));
    let refused = run(&cluster, 0, "topic create wide -r 3").unwrap_err();
    assert!(refused.contains("cordoned"), "{refused}");
    run(&cluster, 0, "topic create narrow -p 6 -r 2").unwrap();
    let now = wait_for_status(&mut cluster, "the replicas", |now| now.nodes.iter().map(|node| node.replicas).sum::<usize>() == 12);
    assert!(now.nodes.iter().all(|node| node.replicas == if node.node == id { 0 } else { 6 }), "{now:?}");

    run(&cluster, 0, "config set broker all balance.mode=off").unwrap();
    wait_for_status(&mut cluster, "the mode", |now| now.summary.contains("balance.mode is off") && now.nodes.is_empty());
}

/// Stops the producers also if the trial fails.
struct Over<'a>(&'a Load);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.is_written.store(true, Ordering::Relaxed);
        self.0.is_over.store(std::thread::panicking(), Ordering::Relaxed);
    }
}

/// Runs `trial` beside a producer with `acks=1` for each of these partitions, and then reads every record.
fn beside_producers(cluster: &mut Cluster, partitions: &[i32], pause: Duration, trial: impl FnOnce(&mut Cluster)) {
    let load = Load::with_acks(TOPIC, PARTITIONS, 1);
    std::thread::scope(|scope| {
        let producer = |partition: &i32| {
            let (load, sockets, partition, seed) = (Arc::clone(&load), cluster.sockets.clone(), *partition, cluster.seed);
            scope.spawn(move || block_on(load.produce(sockets, partition, partition as u32, pause, seed)))
        };
        let producers: Vec<_> = partitions.iter().map(producer).collect();
        let over = Over(&load);
        trial(cluster);
        drop(over);
        producers.into_iter().for_each(|producer| producer.join().unwrap().unwrap());
    });
    cluster.wait_until_whole();
    // The last records may not be below the high watermark yet.
    cluster.wait_for("all records", |cluster| block_on(load.check(&cluster.sockets)));
    report(&format!("none of {} records with acks=1 is lost", load.history().records()));
}

/// Waits up to ten windows until the cluster is even, and checks that nothing changes in the windows after those.
fn converge(cluster: &mut Cluster, is_even: impl Fn(&Status) -> bool) -> Status {
    let (began, mut even_after) = (cluster.sockets.now(), None);
    while cluster.sockets.now() < began + 10 * WINDOW {
        block_on(cluster.sockets.sleep(WINDOW / 5));
        even_after = even_after.or(status(cluster, 0).is_ok_and(|now| is_even(&now)).then(|| cluster.sockets.now() - began));
    }
    let shown = run(cluster, 0, "cluster balance --status").unwrap();
    report(&format!("even after {even_after:.1?}, with a window of {WINDOW:?}:\n{shown}"));
    assert!(even_after.is_some());
    let settled = status(cluster, 0).unwrap();
    block_on(cluster.sockets.sleep(WINDOW * coreline_testkit::nodes::number("CORELINE_ROUNDS").unwrap_or(30) as u32));
    assert_eq!(status(cluster, 0).unwrap().moves, settled.moves, "something has moved again");
    settled
}

fn three_nodes() -> Cluster {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.shards = vec![1; 4];
    cluster.found(3);
    run(&cluster, 0, &format!("config set broker all balance.window.ms={}", WINDOW.as_millis())).unwrap();
    run(&cluster, 0, &format!("topic create {TOPIC} -p {PARTITIONS} -r 3")).unwrap();
    cluster
}

#[test]
#[ignore = "long: watches forty windows"]
fn a_new_node_gets_its_share_without_a_command() {
    let mut cluster = three_nodes();
    let now = wait_for_status(&mut cluster, "the disks", |now| now.nodes.first().is_some_and(|node| !node.disks.is_empty()));
    if now.nodes[0].disks[0].full > Some(0.75) {
        return skipped("no replica moves to a file system that is this full; set TMPDIR to another one");
    }
    beside_producers(&mut cluster, &Vec::from_iter(0..PARTITIONS), Duration::from_secs(2), |cluster| {
        let new = cluster.add();
        cluster.set_join(new, &[0, 1, 2]);
        cluster.spawn(new);
        cluster.wait_until_whole();
        // The mean is 18, so within a fifth of it takes 15 copies.
        let even = converge(cluster, |now| now.nodes.len() == 4 && now.nodes.iter().all(|node| (15..=21).contains(&node.replicas)));
        let copies = even.nodes[3].replicas;
        assert!(copies <= 15 * 3 / 2, "{even:?}");
    });
}

#[test]
#[ignore = "long: needs a node that is over half busy, and watches forty windows"]
fn a_node_that_leads_all_the_traffic_gives_leads_away() {
    let mut cluster = three_nodes();
    let hot: Vec<i32> = (0..PARTITIONS).filter(|partition| cluster.leader(TOPIC, *partition) == 0).collect();
    beside_producers(&mut cluster, &hot, Duration::ZERO, |cluster| {
        converge(cluster, |now| {
            let busy: Vec<f64> = now.nodes.iter().flat_map(|node| node.busy.clone()).collect();
            let mark = (1.2 * busy.iter().sum::<f64>() / 3.0).max(0.5);
            now.moves.iter().any(|one| one.state == "done" && one.reason.starts_with("shard")) && busy.iter().all(|busy| *busy <= mark)
        });
    });
}

#[test]
#[ignore = "long: needs a shard that is over half busy, and watches forty windows"]
fn a_shard_with_all_the_traffic_gives_partitions_to_its_neighbour() {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.shards = vec![2, 1, 1];
    cluster.found(3);
    let [hot, second, third] = [0, 1, 2].map(|node| cluster.id(node));
    // Two cores can keep only the shards of one node busy. So the others get no partitions, and are left out of the mean.
    for id in [second, third] {
        run(&cluster, 0, &format!("config set broker {id} cordoned.log.dirs=*")).unwrap();
        run(&cluster, 0, &format!("cluster drain {id}")).unwrap();
    }
    run(&cluster, 0, &format!("config set broker all balance.window.ms={}", WINDOW.as_millis())).unwrap();
    // A busy shard passes connections to its neighbour, which alone can make them even. The journal and new segments stay its own work.
    run(&cluster, 0, &format!("topic create {TOPIC} -p {PARTITIONS} -r 1 -c segment.ms=1000")).unwrap();
    // The partitions of a topic go round over the two shards.
    beside_producers(&mut cluster, &Vec::from_iter((0..PARTITIONS).step_by(2)), Duration::ZERO, |cluster| {
        let settled = converge(cluster, |now| {
            let load = now.nodes.iter().find(|node| node.node == hot).and_then(|node| node.busy_mean_and_max());
            now.moves.iter().any(|one| one.state == "done" && one.kind == "shard") && load.is_some_and(|(mean, max)| max <= 1.2 * mean)
        });
        assert!(settled.moves.iter().all(|one| one.kind == "shard" && one.state == "done"), "{settled:?}");
        let log = cluster.log(0);
        log.lines().filter(|line| line.contains("moved the partition to another shard")).for_each(report);
        // Neither the offline tools nor a start with other shards know of the moves.
        cluster.kill(&[0]);
        let mut verify = std::process::Command::new(CORELINE);
        let verified = verify.args(["log", "verify"]).arg(cluster.data_dir(0)).output().unwrap();
        assert!(verified.status.success(), "{verified:?}");
        cluster.shards[0] = 1;
        cluster.spawn(0);
        cluster.wait_until_whole();
    });
}

#[test]
#[ignore = "long: watches thirty windows"]
fn nothing_moves_in_an_even_cluster_under_load_for_thirty_windows() {
    let mut cluster = three_nodes();
    beside_producers(&mut cluster, &Vec::from_iter(0..PARTITIONS), Duration::from_millis(50), |cluster| {
        let (windows, mut busiest) = (crate::times::rounds(30), 0.0_f64);
        for _ in 0..windows {
            block_on(cluster.sockets.sleep(WINDOW));
            let now = wait_for_status(cluster, "the load", |now| now.nodes.len() == 3 && now.nodes.iter().all(|one| !one.busy.is_empty()));
            assert!(now.moves.is_empty(), "{now:?}");
            busiest = now.nodes.iter().flat_map(|node| &node.busy).copied().fold(busiest, f64::max);
        }
        report(&format!("no move in {windows} windows of {WINDOW:?}; the busiest sample of a shard was {:.0} %", 100.0 * busiest));
    });
}
