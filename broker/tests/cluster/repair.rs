//! Trials of planned changes of leader beside producers with `acks=1`, and of a node that stays away.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coreline_testkit::client::{Client, Network, TIMEOUT, text};
use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::waiting::wait_until;
use coreline_wire::record::BatchBuilder;
use futures_lite::future::block_on;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use serde_json::Value;

use crate::CORELINE;
use crate::times::rounds;
use coreline_testkit::traffic::{TOPIC, Traffic};

const WRITERS: usize = 4;

fn run(cluster: &Cluster, line: &str) -> Result<String, String> {
    cluster.try_coreline(cluster.running()[0], &line.split(' ').collect::<Vec<_>>(), "")
}

/// Writes with `acks=1` and without a producer id until `is_over`. Returns the acknowledged offsets and values.
async fn write(mut client: Client<impl Network>, writer: usize, is_over: &AtomicBool) -> Vec<(i64, String)> {
    let (mut acknowledged, address) = (Vec::new(), client.network.addresses().swap_remove(0));
    for value in (0..u64::MAX).map(|number| format!("{writer}-{number}")).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let mut batch = BatchBuilder::new();
        batch.push(client.network.timestamp(), None, Some(value.as_bytes()), &[]);
        let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default().with_name(text(TOPIC).into()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(1).with_timeout_ms(5_000).with_topic_data(vec![topic]);
        let response = match client.leader(TOPIC, 0) {
            Ok((leader, _)) => client.call(&leader, 9, &request, 2 * TIMEOUT).await.ok(),
            Err(_) => None,
        };
        match response.map(|mut response| response.responses.remove(0).partition_responses.remove(0)) {
            Some(part) if part.error_code == 0 => acknowledged.push((part.base_offset, value)),
            _ => {
                client.network.sleep(Duration::from_millis(5)).await;
                let _ = client.metadata(&address).await;
            }
        }
    }
    acknowledged
}

/// Stops the writers also if the trial fails.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "long: moves a leader again and again under full load"]
#[allow(clippy::disallowed_methods)] // The test's own thread, which is no shard.
fn planned_changes_of_leader_lose_no_record_with_acks_1() {
    let mut cluster = Cluster::start(CORELINE, 4);
    let class: &[_] = if coreline_testkit::kafka::is_target() { &[] } else { &[("durability.class", "replicated")] };
    block_on(Client::new(&cluster.sockets).create_topic(TOPIC, 1, 3, class)).unwrap();
    let (ids, is_over, changes) = ([0, 1, 2, 3].map(|node| cluster.id(node)), &AtomicBool::new(false), rounds(20));
    let acknowledged: Vec<(i64, String)> = std::thread::scope(|scope| {
        let writer = |writer| {
            let sockets = cluster.sockets.clone();
            scope.spawn(move || block_on(write(Client::new(&sockets), writer, is_over)))
        };
        let (writers, over): (Vec<_>, _) = ((0..WRITERS).map(writer).collect(), Over(is_over));
        for change in 0..changes {
            std::thread::sleep(Duration::from_millis(200));
            let old = cluster.leader(TOPIC, 0);
            let [next, third, fourth] = [1, 2, 3].map(|step| ids[(old + step) % 4]);
            // By turns an election, and a reassignment that removes the leader.
            let last = if change % 2 == 0 { ids[old] } else { fourth };
            run(&cluster, &format!("cluster move {TOPIC}:0 --to {next},{third},{last} --wait")).unwrap();
            cluster.wait_for("the election", |cluster| run(cluster, &format!("cluster elect {TOPIC}")));
            // Any node may be asked, and may not know the new leader yet.
            wait_until("another leader", || cluster.leader(TOPIC, 0) != old);
        }
        drop(over);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    let end = acknowledged.iter().map(|(offset, _)| offset + 1).max().unwrap();
    let (mut client, mut log, address) = (Client::new(&cluster.sockets), BTreeMap::<i64, bytes::Bytes>::new(), cluster.address(0));
    cluster.wait_for("all records", |_| {
        block_on(client.metadata(&address)).map_err(|failed| format!("{failed:?}"))?;
        let from = log.last_key_value().map_or(0, |(offset, _)| offset + 1);
        log.extend(block_on(client.fetch(TOPIC, 0, from)).map_err(|failed| format!("{failed:?}"))?.records);
        if log.len() as i64 >= end { Ok(()) } else { Err(format!("{} of {end}", log.len())) }
    });
    let lost = acknowledged.iter().filter(|(offset, value)| log[offset] != value.as_bytes()).count();
    report(&format!("{changes} planned changes of leader: {lost} of {} records with acks=1 are lost", acknowledged.len()));
    assert!(lost == 0 || coreline_testkit::kafka::is_target());
}

/// The replicas of all partitions that are in sync, and those that are not.
fn replicas(cluster: &Cluster) -> Result<Vec<[Vec<i64>; 2]>, String> {
    let topics: Value = serde_json::from_str(&run(cluster, &format!("topic describe {TOPIC} __consumer_offsets --json"))?).unwrap();
    let ids = |list: &Value| list.as_array().unwrap().iter().map(|id| id.as_i64().unwrap()).collect::<Vec<_>>();
    let partitions = topics.as_array().unwrap().iter().flat_map(|topic| topic["partitions"].as_array().unwrap());
    Ok(partitions.map(|partition| [ids(&partition["replicas"]), ids(&partition["in_sync"])]).collect())
}

#[test]
#[ignore = "long: waits for balance.repair.after.ms twice"]
#[allow(clippy::disallowed_methods)] // The test's own thread, which is no shard.
fn one_of_four_nodes_is_replaced_without_a_command_unless_it_returns_in_time() {
    let mut cluster = Cluster::start(CORELINE, 4);
    let mut traffic = Traffic::start(&mut cluster);
    for (bad, words) in [("balance.repair.after.ms=0", "1000"), ("balance.mode=some", "advise"), ("balance.window.ms=999", "1000")] {
        let said = run(&cluster, &format!("config set broker all {bad}")).unwrap_err();
        assert!(said.contains(words), "{said}");
    }
    run(&cluster, "config set broker all balance.repair.after.ms=30s").unwrap();
    let assigned = |cluster: &Cluster| replicas(cluster).unwrap().into_iter().map(|[all, _]| all).collect::<Vec<_>>();
    let (before, node) = (assigned(&cluster), cluster.controller());
    let id = i64::from(cluster.id(node));
    cluster.kill(&[node]);
    let killed = cluster.sockets.now();
    traffic.wait_for_progress(&mut cluster);
    cluster.spawn(node);
    cluster.wait_until_whole();
    std::thread::sleep((killed + Duration::from_secs(35)).saturating_sub(cluster.sockets.now()));
    assert_eq!(assigned(&cluster), before, "it has returned in time");

    run(&cluster, "config set broker all balance.repair.after.ms=5s").unwrap();
    cluster.kill(&[node]);
    let killed = cluster.sockets.now();
    cluster.wait_for("three copies of everything", |cluster| {
        let short = replicas(cluster)?.into_iter().find(|[all, in_sync]| all.contains(&id) || all.len() != 3 || in_sync.len() != 3);
        short.map_or(Ok(()), |short| Err(format!("{short:?}")))
    });
    report(&format!(
        "three copies of {} partitions {:.1?} after the kill, with a limit of 5 s",
        before.len(),
        cluster.sockets.now() - killed
    ));
    let (mut client, address) = (Client::new(&cluster.sockets), cluster.address(cluster.running()[0]));
    cluster.wait_for("three live voters", |_| {
        let voters = block_on(client.quorum(&address)).map_err(|failed| format!("{failed:?}"))?.current_voters;
        let are_live = voters.len() == 3 && voters.iter().all(|voter| i64::from(*voter.replica_id) != id);
        if are_live { Ok(()) } else { Err(format!("{voters:?}")) }
    });
    cluster.spawn(node);
    cluster.wait_until_whole();
    traffic.finish(&mut cluster);
}
