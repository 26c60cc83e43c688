//! Nodes that are sick and alive: their faults, the invariant that no sound node is accused, and scenes that time what each fault costs.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_cli::health::judge;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{SimulatedTask, pause_shard, spawn_on};
use coreline_dataplane::shard::node::health::facts;
use coreline_metadata::node::DRAINED_KEY;
use coreline_metadata::planted::bugs::Bug;
use coreline_metadata::probation::{DRAINED_NOW_KEY, Verdict};
use coreline_storage::io::sim::Hang;
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::client::{Client, Network, text};
use super::nodes::{Loss, Nodes, address, number};
use super::replicas::newest_image;
use super::scene::{Scene, TOPIC, finds, play, produced, sleep_ms};

pub(super) const PROBATIONS: &str = "probations";
/// A verdict may follow its fault by this long: the evidence has to last, and the quorum may have to elect a leader first.
const VERDICT_WITHIN: Duration = Duration::from_secs(12);
const SECOND: Duration = Duration::from_secs(1);

/// Checks until it is dropped that each node which is put on probation has had a fault, or one on its links.
pub(super) async fn no_sound_node_is_accused(nodes: Nodes) {
    let mut seen = BTreeSet::new();
    loop {
        let image = newest_image(&nodes);
        for node in nodes.all() {
            let sound_for = nodes.sound_for(node);
            let Some(verdict) = image.as_ref().zip(nodes.id(node)).and_then(|(image, id)| image.probation(id)) else { continue };
            if seen.insert((node, verdict.epoch, verdict.count)) {
                assert!(sound_for < VERDICT_WITHIN, "n{} has been sound for {sound_for:?}, and is accused: {verdict}", number(node));
                nodes.count(PROBATIONS);
            }
        }
        sleep_ms(100).await;
    }
}

pub(super) fn drop_large_packets(nodes: &Nodes, node: usize, (from_it, to_it): (bool, bool)) {
    for other in nodes.all().filter(|other| *other != node) {
        let links = [from_it.then_some((node, other)), to_it.then_some((other, node))];
        links.into_iter().flatten().for_each(|(from, to)| nodes.network().drop_large_packets(&address(from), &address(to)));
    }
}

/// Lets a node's disk hang, or cuts it off, so many times: for the first of `times`, with the second in between.
pub(super) async fn come_and_go(nodes: &Nodes, node: usize, is_of_disk: bool, times: [Duration; 2], count: usize) {
    let links = || nodes.all().filter(move |other| *other != node).flat_map(move |other| [(node, other), (other, node)]);
    for _ in 0..count {
        if is_of_disk {
            nodes.impaired_disk(node).set_hang(Some(Hang::Everything));
        } else {
            links().for_each(|(from, to)| nodes.network().cut(&address(from), &address(to)));
        }
        clock::sleep(times[0]).await;
        if is_of_disk {
            nodes.disk(node).set_hang(None);
        } else {
            links().for_each(|(from, to)| nodes.network().mend(&address(from), &address(to)));
        }
        clock::sleep(times[1]).await;
    }
}

/// A producer with `acks=all` that follows the metadata. Like a stock client, it waits on a connection for as long as that stays open.
struct Writer {
    scene: Scene,
    answers: Rc<RefCell<Vec<Duration>>>,
    _task: SimulatedTask<()>,
}

impl Writer {
    async fn start(scene: &Scene) -> Writer {
        let answers = Rc::<RefCell<Vec<Duration>>>::default();
        let (own, noted) = (scene.clone(), Rc::clone(&answers));
        let write = async move {
            let mut client = Client::new(&own.nodes);
            loop {
                let mut batch = BatchBuilder::new();
                batch.push(coreline_dataplane::time::now_ms(), None, Some(&[7; 3_000]), &[]);
                let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
                let topic = TopicProduceData::default().with_name(text(TOPIC).into()).with_partition_data(vec![data]);
                let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
                let leader = own.nodes.addresses().swap_remove(own.partition().leader.get().max(0) as usize);
                if client.call(&leader, 11, &request, 30 * SECOND).await.is_ok_and(|response| produced(&response).is_ok()) {
                    noted.borrow_mut().push(own.nodes.now());
                }
                sleep_ms(100).await;
            }
        };
        let writer = Writer { scene: scene.clone(), answers, _task: spawn_on(0, write) };
        // The probes of the links have begun by then.
        sleep_ms(1_000).await;
        writer
    }

    /// The longest time without an answer during this work.
    async fn longest_pause(&self, work: impl Future<Output = ()>) -> Duration {
        self.answers.replace(vec![self.scene.nodes.now()]);
        work.await;
        self.answers.borrow_mut().push(self.scene.nodes.now());
        self.answers.borrow().windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    /// Checks that writes stand still for no longer than this, and not again.
    async fn pauses_once(&self, seconds: u32) {
        let first = self.longest_pause(clock::sleep((seconds + 2) * SECOND)).await;
        assert!(first <= seconds * SECOND, "writes stand still for {first:?}");
        let later = self.longest_pause(clock::sleep(5 * SECOND)).await;
        assert!(later < SECOND / 4, "writes stand still again, for {later:?}");
    }
}

fn probation(scene: &Scene, node: usize) -> Option<Verdict> {
    newest_image(&scene.nodes).unwrap().probation((node as i32).into())
}

/// Checks that health, asked on a sound node, has a problem with these words.
async fn health_says(scene: &Scene, words: &str) {
    let health = judge(&facts(&scene.nodes.broker(scene.replicas[1]).unwrap().shards()[0], "PLAINTEXT").await);
    assert!(health.problems.iter().any(|problem| problem.what.contains(words)), "{words}: {health:?}");
}

fn stuck_shard(last: bool) {
    play(&[], &[], async move |scene| {
        let (leader, writer) = (scene.replicas[0], Writer::start(&scene).await);
        let shards = scene.nodes.broker(leader).unwrap().shards();
        let owner = newest_image(&scene.nodes).and_then(|image| image.shard_of((leader as i32).into(), scene.replica(leader)?.id)).unwrap();
        pause_shard(number(leader), if last { shards.len() as u16 - 1 } else { owner.0 });
        writer.pauses_once(4).await;
        assert!(!scene.partition().isr.contains(&(leader as i32).into()), "writes stand still, or soon will: {:?}", scene.partition());
        scene.nodes.heal();
        drop(writer);
        scene.come_to_rest().await;
    });
}

#[test]
fn a_node_with_a_stuck_shard_withdraws_and_returns() {
    [false, true].into_iter().for_each(stuck_shard);
    finds(Bug::StuckShardUnnoticed, "writes stand still", || stuck_shard(false));
}

/// Each start draws the number of shards.
async fn controller_with_several_shards(scene: &Scene) -> usize {
    loop {
        let controller = newest_image(&scene.nodes).unwrap().controller_id.get() as usize;
        if scene.nodes.broker(controller).unwrap().shards().len() > 1 {
            return controller;
        }
        scene.nodes.kill(controller, Loss::Process);
        scene.nodes.start(controller);
        scene.come_to_rest().await;
    }
}

#[test]
fn nodes_start_although_a_shard_of_the_controller_is_stuck() {
    let scene = || {
        play(&[], &[], async |scene| {
            let controller = controller_with_several_shards(&scene).await;
            let others = || scene.nodes.all().filter(|node| *node != controller);
            pause_shard(number(controller), 1);
            others().for_each(|node| scene.nodes.kill(node, Loss::Process));
            others().for_each(|node| scene.nodes.start(node));
            let sound = Vec::from_iter(scene.replicas.into_iter().filter(|node| *node != controller));
            let leader = scene.wait_for_isr(&sound).await;
            assert!(scene.produce(leader, -1, 10).await.is_ok());
        });
    };
    scene();
    finds(Bug::StuckShardUnnoticed, "the ISR does not become", scene);
}

#[test]
fn a_leader_whose_disk_hangs_or_crawls_costs_once_and_is_named() {
    for (hangs, seconds, words) in [(true, 4, "its disk stood still"), (false, 6, "its disk")] {
        play(&[], &[], async move |scene| {
            let (leader, writer) = (scene.replicas[0], Writer::start(&scene).await);
            if hangs {
                scene.nodes.impaired_disk(leader).set_hang(Some(Hang::Everything));
            } else {
                scene.nodes.slow_down(leader, 60_000);
                sleep_ms(2_000).await;
            }
            writer.pauses_once(seconds).await;
            assert!(probation(&scene, leader).is_some_and(|verdict| verdict.reason.starts_with(words)), "{:?}", probation(&scene, leader));
            health_says(
                &scene,
                &format!("node {leader} {}", if hangs { "cannot work: the disk has not answered" } else { "is on probation" }),
            )
            .await;
            scene.nodes.heal();
            drop(writer);
            scene.come_to_rest().await;
        });
    }
}

fn large_packets_vanish(directions: (bool, bool), is_controller: bool) {
    play(&[], &[], async move |scene| {
        let sick = if is_controller { scene.outsider } else { scene.replicas[0] };
        if is_controller {
            scene.reassign(&[scene.replicas[0], scene.replicas[1], sick]).await;
            scene.wait_for_isr(&[scene.replicas[0], scene.replicas[1], sick]).await;
        }
        let writer = Writer::start(&scene).await;
        drop_large_packets(&scene.nodes, sick, directions);
        writer.pauses_once(6).await;
        assert!(probation(&scene, sick).is_some_and(|verdict| verdict.reason.contains("large packets")), "{:?}", probation(&scene, sick));
        assert_ne!(newest_image(&scene.nodes).unwrap().controller_id.get() as usize, sick);
        health_says(&scene, &format!("node {sick} is on probation")).await;
    });
}

#[test]
fn a_node_whose_large_packets_vanish_is_set_aside_also_if_it_is_the_controller() {
    large_packets_vanish((true, false), false);
    large_packets_vanish((false, true), false);
    large_packets_vanish((true, true), true);
    finds(Bug::VanishingPacketsUnreported, "writes stand still", || large_packets_vanish((true, false), false));
}

fn relapses(is_of_disk: bool) {
    play(&[], &[], async move |scene| {
        let (sick, writer) = (scene.replicas[1], Writer::start(&scene).await);
        let times = [4 * SECOND, 7 * SECOND];
        let first = writer.longest_pause(come_and_go(&scene.nodes, sick, is_of_disk, times, 2)).await;
        let third = writer.longest_pause(come_and_go(&scene.nodes, sick, is_of_disk, times, 1)).await;
        assert!(first > SECOND && third < SECOND / 4, "the third time costs {third:?}, and the first two {first:?}");
        // A partition that needs it gets it back at once, but not as its leader.
        scene.nodes.kill(scene.replicas[0], Loss::Process);
        let needed = writer.longest_pause(clock::sleep(3 * SECOND)).await;
        assert!(needed < 2 * SECOND && probation(&scene, sick).is_some(), "{needed:?}");
        assert_eq!(scene.wait_for_isr(&scene.replicas[1..]).await, scene.replicas[2]);
    });
}

#[test]
fn a_fault_that_comes_and_goes_costs_twice() {
    [true, false].into_iter().for_each(relapses);
    finds(Bug::RelapseForgotten, "the third time costs", || relapses(true));
}

#[test]
fn nobody_is_accused_for_one_link_for_distance_or_for_a_somewhat_slower_disk() {
    play(&[], &[], async |scene| {
        let _writer = Writer::start(&scene).await;
        let faults: [&dyn Fn(); 4] = [
            &|| scene.nodes.network().drop_large_packets(&address(scene.replicas[0]), &address(scene.replicas[1])),
            &|| scene.nodes.network().delay_node(&address(scene.replicas[1]), Duration::from_millis(40)),
            &|| scene.replicas.into_iter().zip([1, 3, 1]).for_each(|(node, times)| scene.nodes.slow_down(node, times * 3_000)),
            &|| scene.replicas[1..].iter().for_each(|node| scene.nodes.network().delay_node(&address(*node), Duration::from_millis(60))),
        ];
        for fault in faults {
            fault();
            sleep_ms(7_000).await;
            let image = newest_image(&scene.nodes).unwrap();
            assert!(image.brokers().all(|node| image.verdict(node.id).is_none()), "{:?}", image.set_aside());
            scene.nodes.heal();
        }
    });
}

#[test]
fn a_verdict_that_is_only_advice_moves_nothing_and_the_operator_can() {
    play(&["broker.probation.enable=false"], &[], async |scene| {
        let (leader, writer) = (scene.replicas[0], Writer::start(&scene).await);
        scene.nodes.slow_down(leader, 60_000);
        sleep_ms(9_000).await;
        assert_eq!((scene.partition().leader.get() as usize, scene.partition().isr.len()), (leader, 3));
        health_says(&scene, &format!("node {leader} is sick: its disk")).await;
        for key in [DRAINED_NOW_KEY, DRAINED_KEY] {
            scene.alter(scene.outsider, (4, &leader.to_string()), key, "true").await;
        }
        writer.pauses_once(3).await;
        assert_eq!(scene.partition().isr.len(), 2);
    });
}
