//! Trials of the latency objective: one node of three is 50 ms away from the others, there and back; and a move between disks.
//!
//! The connections between that node and the others are led through relays by their network namespaces, so the same fault fits Apache
//! Kafka. Clients are not delayed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coreline_testkit::client::{Client, Network, checked, text};
use coreline_testkit::frames::http;
use coreline_testkit::history::CheckResult;
use coreline_testkit::load::Load;
use coreline_testkit::machine::skipped;
use coreline_testkit::namespaces::{BRIDGE, Namespaces, host, on_own_thread};
use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::relay::Relay;
use coreline_testkit::sockets::sleep;
use coreline_testkit::{PATIENCE, kafka, needs};
use futures_lite::future::block_on;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, CreateTopicsRequest, DescribeLogDirsRequest};
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::times::{judge, rounds};

const SLOW: usize = 2;
const DELAY: Duration = Duration::from_millis(50);
const TOPIC: &str = "orders";
const SECOND: Duration = Duration::from_secs(1);

/// Three nodes, and the switch of the slow one's delay.
struct Site {
    cluster: Cluster,
    is_delayed: Arc<AtomicBool>,
}

/// One producer for each partition of a topic.
pub(crate) struct Writers {
    load: Arc<Load>,
    threads: Vec<JoinHandle<CheckResult>>,
}

impl Site {
    /// `None` if this machine cannot run it.
    fn start() -> Option<Site> {
        let (mut cluster, is_delayed) = (Cluster::with_real_timeouts(CORELINE), Arc::new(AtomicBool::new(false)));
        let redirected = Namespaces::enter(3).and_then(|namespaces| {
            for (from, node) in [(SLOW, 0), (SLOW, 1), (0, SLOW), (1, SLOW)] {
                for to in [9092, 9093].map(|port| format!("{}:{port}", host(node))) {
                    let relay = Relay { one_way: DELAY / 2, ..Relay::default() }.switched(BRIDGE, to.clone(), Arc::clone(&is_delayed));
                    namespaces.redirect(from, &to, &relay)?;
                }
            }
            Ok(namespaces)
        });
        cluster.namespaces = Some(redirected.inspect_err(|why| skipped(&format!("no network namespaces with NAT here: {why}"))).ok()?);
        // The balancer would give the slow node partitions to lead.
        cluster.arguments.extend(["--set", "balance.mode=off"].map(String::from));
        cluster.shards = vec![1; 3];
        cluster.found(3);
        Some(Site { cluster, is_delayed })
    }

    /// Creates a topic whose partitions have these nodes, and writes to it.
    fn write(&mut self, topic: &'static str, partitions: &[&[usize]], configs: &[(&str, &str)]) -> Writers {
        let ids = [0, 1, 2].map(|node| self.cluster.id(node));
        let assignment = |(index, nodes): (i32, &&[usize])| {
            let replicas = nodes.iter().map(|node| ids[*node].into()).collect();
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(replicas)
        };
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let new = CreatableTopic::default()
            .with_name(text(topic).into())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments((0..).zip(partitions).map(assignment).collect())
            .with_configs(configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![new]).with_timeout_ms(10_000);
        checked(block_on(Client::new(&self.cluster.sockets).call_any(5, &request, PATIENCE)).unwrap().topics[0].error_code).unwrap();
        Writers::start(&mut self.cluster, topic, partitions.len() as i32)
    }

    /// Writes to [`TOPIC`], and sets the objective to three times the quiet p99. On a busy machine it stays well below the delay.
    fn write_with_objective(&mut self) -> (Writers, Duration) {
        let writers = self.write(TOPIC, &[&[0, 1, SLOW], &[1, 0, SLOW], &[0, 1, SLOW], &[1, 0, SLOW]], &[]);
        sleep(if kafka::is_target() { 15 * SECOND } else { SECOND });
        let quiet = writers.p99_of_next(&self.cluster, 5 * SECOND);
        let objective_ms = (3 * quiet).min(DELAY * 4 / 5).as_millis() as u64 + 1;
        report(&format!("quiet p99 {quiet:?}, objective {objective_ms} ms"));
        set_objective(&self.cluster, objective_ms);
        (writers, Duration::from_millis(objective_ms))
    }

    fn delay(&self, is_delayed: bool) {
        self.is_delayed.store(is_delayed, Ordering::Relaxed);
    }

    /// The size of the ISR of each partition.
    fn in_sync(&self, topic: &str) -> Vec<usize> {
        let metadata = block_on(Client::new(&self.cluster.sockets).metadata(&self.cluster.address(1))).unwrap();
        let mut topic = metadata.topics.into_iter().find(|one| one.name.as_ref().is_some_and(|name| name.as_str() == topic)).unwrap();
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        topic.partitions.iter().map(|partition| partition.isr_nodes.len()).collect()
    }
}

pub(crate) fn set_objective(cluster: &Cluster, ms: u64) {
    if !kafka::is_target() {
        cluster.coreline(&["config", "set", "broker", "all", &format!("latency.objective.ms={ms}")]);
    }
}

impl Writers {
    pub(crate) fn start(cluster: &mut Cluster, topic: &'static str, partitions: i32) -> Writers {
        let load = Load::new(topic, partitions);
        let producer = |partition: i32| {
            let (load, sockets, seed) = (Arc::clone(&load), cluster.sockets.clone(), cluster.seed);
            std::thread::spawn(move || block_on(load.produce(sockets, partition, partition as u32, SECOND / 10, seed)))
        };
        let writers = Writers { threads: (0..partitions).map(producer).collect(), load };
        writers.wait_for_writes(cluster);
        writers
    }

    /// Waits until each producer has an answer to a new request. Returns how long that took.
    fn wait_for_writes(&self, cluster: &mut Cluster) -> Duration {
        let since = cluster.sockets.now();
        cluster.wait_for("writes to all partitions", |_| {
            let all = self.load.acknowledgements.lock().unwrap();
            let writing = all.values().filter(|times| times.last().is_some_and(|(sent, _)| *sent >= since)).count();
            if writing == self.threads.len() { Ok(()) } else { Err(format!("only {writing} producers write")) }
        });
        cluster.sockets.now() - since
    }

    /// As the producers see it.
    pub(crate) fn p99_of_next(&self, cluster: &Cluster, time: Duration) -> Duration {
        let since = cluster.sockets.now();
        sleep(time);
        let all = self.load.acknowledgements.lock().unwrap();
        let mut waits: Vec<_> =
            all.values().flatten().filter(|(sent, _)| *sent >= since).map(|(sent, answered)| *answered - *sent).collect();
        waits.sort_unstable();
        waits[waits.len() * 99 / 100]
    }

    /// Ends the producers, and checks that the logs have everything that was acknowledged.
    pub(crate) fn finish(mut self, cluster: &Cluster) {
        self.load.is_written.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap().unwrap());
        block_on(self.load.check(&cluster.sockets)).unwrap();
        report(&format!("{}: {} records checked", self.load.topic, self.load.history().records()));
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.load.is_written.store(true, Ordering::Relaxed);
        self.load.is_over.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_follower_that_pauses_is_counted_and_named_without_an_objective_and_its_leaders_kill_loses_nothing() {
    let mut cluster = Cluster::empty(CORELINE);
    let settings = ["replica.commit.wait.ms=1", "balance.mode=off"];
    cluster.arguments.extend(settings.into_iter().flat_map(|setting| ["--set", setting]).map(String::from));
    cluster.found(3);
    cluster.coreline(&["topic", "create", TOPIC, "-p", "1", "-r", "3"]);
    let (writers, leader, controller) = (Writers::start(&mut cluster, TOPIC, 1), cluster.leader(TOPIC, 0), cluster.controller());
    let late = (0..3).find(|node| ![leader, controller].contains(node)).unwrap();
    let id = cluster.id(late);
    cluster.wait_for("the late follower to be named", |cluster| {
        cluster.signal(late, Signal::SIGSTOP);
        sleep(SECOND);
        cluster.signal(late, Signal::SIGCONT);
        let said = ["health", "latency"].map(|command| cluster.try_coreline(leader, &["cluster", command], "").unwrap_or_else(|said| said));
        if said.iter().all(|said| said.contains(&format!("ode {id} is often late"))) { Ok(()) } else { Err(said.join("\n")) }
    });
    let page = http(cluster.admin_address(leader).parse().unwrap(), "GET /metrics/node HTTP/1.1").1;
    let counted =
        page.lines().find_map(|line| line.strip_prefix(&format!("coreline_batches_without_follower_total{{follower=\"{id}\"}} ")));
    assert!(counted.is_some_and(|batches| batches != "0"), "{page}");
    cluster.signal(late, Signal::SIGSTOP);
    sleep(SECOND / 4);
    cluster.kill(&[leader]);
    cluster.signal(late, Signal::SIGCONT);
    writers.wait_for_writes(&mut cluster);
    writers.finish(&cluster);
}

#[test]
#[ignore = "long: measures latency"]
fn the_p99_stays_within_the_objective_when_a_follower_gets_slow() {
    needs!("ip", "nft", "nsenter", "unshare");
    on_own_thread(|| {
        let Some(mut site) = Site::start() else { return };
        let (writers, objective) = site.write_with_objective();
        site.delay(true);
        let p99 = writers.p99_of_next(&site.cluster, 10 * SECOND);
        judge("p99 of the first 10 s with a slow follower", vec![p99], objective);
        if !kafka::is_target() {
            assert_eq!(site.in_sync(TOPIC), [3; 4]);
            let latency = site.cluster.coreline(&["cluster", "latency", "--last", "5s", "--top", "0"]);
            let named = format!("Node {} is often late", site.cluster.id(SLOW));
            assert!(latency.contains(&named) && latency.contains("(objective: p99"), "{latency}");
        }
        writers.finish(&site.cluster);
    });
}

#[test]
#[ignore = "long: ten minutes"]
fn a_delay_that_comes_and_goes_changes_no_isr() {
    needs!("ip", "nft", "nsenter", "unshare");
    on_own_thread(|| {
        let Some(mut site) = Site::start().filter(|_| !kafka::is_target()) else { return };
        let (writers, _) = site.write_with_objective();
        let (mut sizes, mut changes) = (site.in_sync(TOPIC), [0; 4]);
        for turn in 0..2 * rounds(60) {
            site.delay(turn.is_multiple_of(2));
            let until = Instant::now() + 5 * SECOND;
            while Instant::now() < until {
                let before = std::mem::replace(&mut sizes, site.in_sync(TOPIC));
                (0..4).filter(|at| before[*at] != sizes[*at]).for_each(|at| changes[at] += 1);
                sleep(SECOND / 4);
            }
        }
        report(&format!("changes of each ISR in {} s: {changes:?}", 10 * rounds(60)));
        assert_eq!(changes, [0; 4]);
        writers.finish(&site.cluster);
    });
}

#[test]
#[ignore = "long: measures a failover"]
fn a_leader_that_is_killed_while_a_follower_is_late_loses_nothing() {
    needs!("ip", "nft", "nsenter", "unshare");
    on_own_thread(|| {
        let Some(mut site) = Site::start() else { return };
        let (writers, _) = site.write_with_objective();
        site.delay(true);
        writers.p99_of_next(&site.cluster, SECOND);
        site.cluster.kill(&[0]);
        let pause = writers.wait_for_writes(&mut site.cluster);
        judge("writes again after the kill of a leader beside a slow follower", vec![pause], 5 * SECOND);
        assert_eq!(site.in_sync(TOPIC), [2; 4], "the slow follower is needed again");
        writers.finish(&site.cluster);
    });
}

#[test]
#[ignore = "long: measures latency"]
fn batches_wait_for_a_slow_follower_with_all_slow_or_two_replicas_or_min_isr_three_or_after_an_opt_out() {
    needs!("ip", "nft", "nsenter", "unshare");
    on_own_thread(|| {
        let Some(mut site) = Site::start().filter(|_| !kafka::is_target()) else { return };
        let (control, _) = site.write_with_objective();
        let others = [
            site.write("two", &[&[0, SLOW]], &[("min.insync.replicas", "1")]),
            site.write("strict", &[&[0, 1, SLOW]], &[("min.insync.replicas", "3")]),
            site.write("opted-out", &[&[0, 1, SLOW]], &[("replica.slow.eviction.enable", "false")]),
        ];
        site.delay(true);
        for (writers, size) in others.into_iter().zip([2, 3, 3]) {
            let (topic, p99) = (writers.load.topic, writers.p99_of_next(&site.cluster, 3 * SECOND));
            report(&format!("{topic}: p99 {p99:.1?}, ISR of {:?}", site.in_sync(topic)));
            assert!(p99 > DELAY && site.in_sync(topic) == [size], "{topic}");
            writers.finish(&site.cluster);
        }
        control.finish(&site.cluster);

        // Both other nodes are delayed as followers of the slow one.
        let writers = site.write("all-slow", &[&[SLOW, 0, 1]], &[]);
        let p99 = writers.p99_of_next(&site.cluster, 10 * SECOND);
        report(&format!("all-slow: p99 {p99:.1?}, ISR of {:?}", site.in_sync("all-slow")));
        assert!(p99 > DELAY && site.in_sync("all-slow") == [3]);
        writers.finish(&site.cluster);
    });
}

#[test]
#[ignore = "long: measures the time of two moves"]
fn a_move_between_disks_keeps_its_floor_while_the_objective_is_missed_and_is_quick_without_one() {
    if kafka::is_target() {
        return;
    }
    let mut cluster = Cluster::empty(CORELINE);
    let node = cluster.add();
    let dirs = [cluster.data_dir(node), cluster.data_dir(node).with_extension("second")].map(|dir| dir.display().to_string());
    cluster.arguments.extend(["--data-dir".to_owned(), dirs[1].clone()]);
    cluster.spawn(node);
    cluster.wait_for("a topic", |cluster| cluster.try_coreline(node, &["topic", "create", "bulk", "-p", "1", "--if-not-exists"], ""));
    cluster.try_coreline(node, &["produce", "bulk"], &format!("{}\n", "x".repeat(100_000)).repeat(300)).unwrap();
    cluster.coreline(&["topic", "create", TOPIC, "-p", "2"]);
    let writers = Writers::start(&mut cluster, TOPIC, 2);
    let (mut client, address) = (Client::new(&cluster.sockets), cluster.address(node));
    let mut call_move = |cluster: &mut Cluster, during: &dyn Fn(&mut Cluster)| {
        let places = |client: &mut Client<_>| -> Vec<String> {
            let described = block_on(client.call(&address, 4, &DescribeLogDirsRequest::default().with_topics(None), PATIENCE)).unwrap();
            let has_it = described.results.into_iter().filter(|dir| dir.topics.iter().any(|topic| topic.name.as_str() == "bulk"));
            has_it.map(|dir| dir.log_dir.to_string()).collect()
        };
        let target = &dirs[usize::from(places(&mut client)[0] == dirs[0])];
        let topic = AlterReplicaLogDirTopic::default().with_name(text("bulk").into()).with_partitions(vec![0]);
        let dir = AlterReplicaLogDir::default().with_path(text(target)).with_topics(vec![topic]);
        let began = Instant::now();
        block_on(client.call(&address, 2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), PATIENCE)).unwrap();
        during(cluster);
        cluster.wait_for("the move", |_| if places(&mut client) == [target.clone()] { Ok(()) } else { Err("it runs".to_owned()) });
        began.elapsed()
    };
    let free = call_move(&mut cluster, &|_| ());
    set_objective(&cluster, 1);
    // A node that runs alone counts requests only from now on, and paces nothing before the first.
    writers.wait_for_writes(&mut cluster);
    let paced = call_move(&mut cluster, &|cluster| {
        cluster.wait_for("the note on the budget", |cluster| {
            let said = cluster.coreline(&["cluster", "latency", "--last", "5s", "--top", "0"]);
            if said.contains("limits its background work to") { Ok(()) } else { Err(said) }
        });
    });
    report(&format!("30 MB move between disks in {free:.1?} without an objective, and in {paced:.1?} with one of 1 ms"));
    // A move begins at 8 MB/s, and the floor is 2 MB/s.
    assert!(paced > SECOND);
    judge("a move at its floor", vec![paced], 17 * SECOND);
    writers.finish(&cluster);
}
