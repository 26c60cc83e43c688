//! Scenes in which a disk is full, fails, returns wrong bytes, is restored or not mounted, or a replica catches up beside producers.

use coreline_dataplane::metrics::Counter;
use coreline_dataplane::time;
use coreline_metadata::disks::Disks;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::sim::CrashMode;
use coreline_storage::segment::name::log_file;
use coreline_wire::ErrorCode;
use coreline_wire::ids::Offset;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest};

use super::client::{Client, Failed, text};
use super::nodes::{Loss, State};
use super::replicas::newest_image;
use super::scene::{Scene, TOPIC, play, sleep_ms};
use super::wait_for;

const ALL: i16 = -1;
const SMALL_SEGMENTS: &[(&str, &str)] = &[("internal.segment.bytes", "262144")];
const RESERVE: &[&str] = &["log.dir.free.min.bytes=4000000"];

fn used_bytes(scene: &Scene, node: usize) -> u64 {
    let disk = scene.nodes.disk(node);
    disk.files().iter().filter_map(|path| disk.peek(path)).map(|bytes| bytes.len() as u64).sum()
}

fn leader(scene: &Scene) -> Option<usize> {
    newest_image(&scene.nodes)?.topic_by_name(TOPIC)?.partitions[0].leader.get().try_into().ok()
}

fn disks(scene: &Scene) -> Disks {
    Disks::of(&newest_image(&scene.nodes).unwrap())
}

/// Produces until `done`, and returns the longest time without an acknowledgement in milliseconds.
async fn produce_until(scene: &Scene, bytes: usize, pause_ms: u64, done: impl Fn() -> bool) -> u128 {
    let (began, mut last, mut longest) = (time::now(), time::now(), 0);
    while !done() {
        assert!((time::now() - began).as_secs() < 60, "{:?}", newest_image(&scene.nodes).unwrap().topic_by_name(TOPIC));
        let node = leader(scene).unwrap();
        let is_acknowledged = scene.produce(node, ALL, bytes).await.is_ok();
        longest = longest.max((time::now() - last).as_millis());
        sleep_ms(pause_ms).await;
        if is_acknowledged {
            last = time::now();
        }
    }
    longest
}

fn is_out(scene: &Scene, node: usize) -> bool {
    !newest_image(&scene.nodes).unwrap().topic_by_name(TOPIC).unwrap().partitions[0].isr.contains(&(node as i32).into())
}

#[test]
fn a_full_leader_or_follower_leaves_at_once_and_returns_with_room() {
    play(RESERVE, SMALL_SEGMENTS, async |scene| {
        let [first, _, voter] = scene.replicas;
        // The first disk fills with records; another program takes all that is left of the second.
        for (node, room) in [(first, 5_000_000), (voter, 0)] {
            scene.nodes.disk(node).set_capacity(Some(used_bytes(&scene, node) + room));
            let pause = produce_until(&scene, 30_000, 20, || is_out(&scene, node)).await;
            assert!(pause < 2_000, "producers have waited {pause} ms");
            let (received, began) = (scene.counter(node, Counter::ReplicaBytesReceived), time::now());
            assert!(produce_until(&scene, 30_000, 1_000, || (time::now() - began).as_secs() > 35).await < 100);
            assert!(is_out(&scene, node) && scene.counter(node, Counter::ReplicaBytesReceived) < received + 200_000, "it gets nothing");
            scene.nodes.disk(node).set_capacity(None);
            assert_ne!(scene.wait_for_isr(&scene.replicas).await, node);
            scene.come_to_rest().await;
        }
    });
}

#[test]
fn when_all_disks_are_full_nothing_moves_and_deleting_records_helps() {
    play(RESERVE, SMALL_SEGMENTS, async |scene| {
        for _ in 0..60 {
            scene.produce(scene.replicas[0], ALL, 200_000).await.unwrap();
        }
        sleep_ms(5_000).await;
        for node in scene.replicas {
            scene.nodes.disk(node).set_capacity(Some(used_bytes(&scene, node) + 3_000_000));
        }
        produce_until(&scene, 10_000, 100, || disks(&scene).full.len() >= 2).await;
        let last = leader(&scene).unwrap();
        while scene.produce(last, 1, 100_000).await.is_ok() {}
        sleep_ms(15_000).await;
        let index = newest_image(&scene.nodes).unwrap().position.index;
        sleep_ms(40_000).await;
        assert_eq!((disks(&scene).full.len(), newest_image(&scene.nodes).unwrap().position.index), (3, index));
        let topic = DeleteRecordsTopic::default().with_name(text(TOPIC).into());
        let topic = topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
        let deleted =
            scene.call(leader(&scene).unwrap(), 2, DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(9_000)).await;
        assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
        scene.come_to_rest().await;
        wait_for("room", async || if disks(&scene).are_well() { Ok(()) } else { Err(format!("{:?}", disks(&scene))) }).await;
        assert!(scene.produce(scene.wait_for_isr(&scene.replicas).await, ALL, 10).await.is_ok());
    });
}

#[test]
fn the_quorum_goes_on_when_its_leader_has_no_byte_left() {
    play(&[], &[], async |scene| {
        let (full, other) = (scene.outsider, scene.replicas[0]);
        scene.nodes.disk(full).set_capacity(Some(used_bytes(&scene, full)));
        // More than the metadata log has set aside.
        for round in 0..20 {
            let list = (0..3_000).map(|partition| format!("{partition}:{round}")).collect::<Vec<_>>().join(",");
            let (name, began) = (format!("topic-{round}"), time::now());
            wait_for("a new topic", async || {
                match Client::new(&scene.nodes).create_topic(&name, 1, 1, &[("leader.replication.throttled.replicas", &list)]).await {
                    Ok(()) | Err(Failed::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
                    Err(failed) => Err(format!("{failed:?}")),
                }
            })
            .await;
            assert!((time::now() - began).as_secs() < 20, "round {round}");
        }
        assert_ne!(newest_image(&scene.nodes).unwrap().controller_id.get(), full as i32);
        sleep_ms(1_000).await;
        assert!(disks(&scene).full.contains(&(full as i32).into()), "it has had no records to refuse");
        scene.nodes.kill(other, Loss::Process);
        assert!(scene.produce(scene.wait_for_isr(&scene.replicas[1..]).await, ALL, 10).await.is_ok());
        scene.nodes.disk(full).set_capacity(None);
        scene.nodes.start(other);
        scene.come_to_rest().await;
    });
}

#[test]
fn a_failed_write_ends_the_process_and_the_others_go_on() {
    play(&[], &[], async |scene| {
        let [old, second, third] = scene.replicas;
        assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
        scene.nodes.ailing_disk(second).fail_write(0, libc::EIO);
        let began = time::now();
        assert_eq!((scene.produce(old, ALL, 10).await, scene.nodes.state(second)), (Ok(1), State::Down));
        assert!((time::now() - began).as_millis() < 500 && scene.wait_for_isr(&[old, third]).await == old);
        scene.nodes.start(second);
        scene.come_to_rest().await;
    });
}

/// Damages the first record of a replica whose memory no longer has it.
async fn damage(scene: &Scene, node: usize) {
    for _ in 0..30 {
        scene.produce(node, ALL, 100_000).await.unwrap();
    }
    sleep_ms(5_000).await;
    let directory = DataDir::new("/data").partition(scene.replica(node).unwrap().id);
    scene.nodes.disk(node).damage(directory.join(log_file(Offset::ZERO)), 5_000, 10);
}

#[test]
fn a_leader_that_cannot_read_for_a_consumer_is_copied_again() {
    play(&[], SMALL_SEGMENTS, async |scene| {
        let [old, second, third] = scene.replicas;
        damage(&scene, old).await;
        let fetch = async |node| {
            let topic = FetchTopic::default().with_topic(text(TOPIC).into()).with_partitions(vec![FetchPartition::default()]);
            let part =
                scene.call(node, 12, FetchRequest::default().with_topics(vec![topic])).await.responses.remove(0).partitions.remove(0);
            assert_eq!(*part.current_leader.leader_id, -1, "this version has no room for a leader's address");
            ErrorCode::from_code(part.error_code)
        };
        assert_eq!(fetch(old).await, ErrorCode::KafkaStorageError, "clients try again after it");
        let new = scene.wait_for_isr(&[second, third]).await;
        assert_eq!((fetch(new).await, fetch(scene.outsider).await), (ErrorCode::None, ErrorCode::NotLeaderOrFollower));
        scene.come_to_rest().await;
        assert!(disks(&scene).are_well() && scene.counter(old, Counter::ReplicaBytesReceived) > 3_000_000);
    });
}

#[test]
fn a_leader_that_cannot_read_for_an_empty_replica_stays_in_sync_until_that_has_caught_up() {
    play(&[], SMALL_SEGMENTS, async |scene| {
        let [old, wiped, _] = scene.replicas;
        damage(&scene, old).await;
        scene.nodes.kill(wiped, Loss::Disk);
        scene.nodes.start(wiped);
        let is_copied = || scene.counter(old, Counter::ReplicaBytesReceived) > 3_000_000;
        assert!(produce_until(&scene, 10, 50, is_copied).await < 200, "acks=all goes on");
        scene.come_to_rest().await;
    });
}

#[test]
fn a_volume_that_was_not_mounted_returns_with_the_only_copy() {
    play(&[], &[], async |scene| {
        let only = scene.replicas[2];
        scene.reassign(&[only]).await;
        assert_eq!(scene.produce(scene.wait_for_isr(&[only]).await, ALL, 10).await, Ok(0));
        let volume = scene.nodes.disk(only).crash(1, CrashMode::Mixed);
        scene.nodes.kill(only, Loss::Disk);
        scene.nodes.start(only);
        sleep_ms(5_000).await;
        assert_eq!((scene.nodes.state(only), leader(&scene)), (State::Ready, None));
        scene.nodes.kill(only, Loss::Disk);
        scene.nodes.restore(only, volume);
        scene.nodes.start(only);
        scene.come_to_rest().await;
        assert_eq!(scene.produce(only, ALL, 10).await, Ok(1));
    });
}

#[test]
fn a_restored_voter_gets_no_vote_from_one_that_has_just_started() {
    play(&[], &[], async |scene| {
        let (nodes, witness) = (&scene.nodes, scene.replicas[2]);
        let restored = nodes.all().find(|node| *node != scene.outsider && !scene.replicas.contains(node)).unwrap();
        let member = || newest_image(nodes).unwrap().broker((restored as i32).into()).unwrap().node.as_ref().unwrap().member;
        let (copy, old_member) = (nodes.disk(restored).crash(1, CrashMode::Mixed), member());
        nodes.kill(restored, Loss::Process);
        nodes.start(restored);
        scene.come_to_rest().await;
        // The witness has the proof of that run in its log, but does not know after its start that it is committed.
        nodes.all().for_each(|node| nodes.kill(node, if node == restored { Loss::Disk } else { Loss::Process }));
        nodes.restore(restored, copy);
        for node in [restored, witness] {
            nodes.start(node);
            sleep_ms(100).await;
        }
        sleep_ms(10_000).await;
        assert_eq!([restored, witness].map(|node| nodes.state(node)), [State::Starting; 2]);
        nodes.start_all();
        scene.come_to_rest().await;
        assert_ne!(member(), old_member);
    });
}

#[test]
fn a_new_replica_keeps_a_pace_beside_producers_and_still_catches_up() {
    play(&[], &[], async |scene| {
        let [leader, second, third] = scene.replicas;
        scene.nodes.network().set_latency(std::time::Duration::from_micros(100));
        for _ in 0..100 {
            scene.produce(leader, ALL, 200_000).await.unwrap();
        }
        scene.reassign(&[leader, second, third, scene.outsider]).await;
        let began = time::now();
        let pause = produce_until(&scene, 100_000, 5, || !is_out(&scene, scene.outsider)).await;
        let took = (time::now() - began).as_millis();
        assert!((1_500..6_000).contains(&took) && pause < 100, "20 MB in {took} ms, with a pause of {pause} ms");
        scene.come_to_rest().await;
        assert_eq!(scene.counter(scene.outsider, Counter::ReplicaErrors), 0);
    });
}

/// Writes 12 MB, leaves so many bytes free, and makes the topic anew with this delay for the old one. Returns the longest time without an
/// acknowledgement while the new one gets 4.5 MB.
async fn pause_after_deletion(scene: &Scene, free_bytes: u64, delay_ms: &str) -> u128 {
    scene.replicas.into_iter().for_each(|node| scene.nodes.disk(node).set_capacity(None));
    scene.set_config(None, "file.delete.delay.ms", delay_ms).await;
    wait_for("room", async || if disks(scene).are_well() { Ok(()) } else { Err(format!("{:?}", disks(scene))) }).await;
    scene.wait_for_isr(&scene.replicas).await;
    let mut written = 0;
    while written < 60 {
        written += u32::from(scene.produce(leader(scene).unwrap(), ALL, 200_000).await.is_ok());
        sleep_ms(10).await;
    }
    sleep_ms(5_000).await;
    for disk in scene.replicas.map(|node| scene.nodes.disk(node)) {
        disk.set_capacity(Some(disk.used_bytes() + free_bytes));
    }
    let is_full = free_bytes < 4_000_000;
    while is_full && disks(scene).full.len() < 3 {
        let _ = scene.produce(leader(scene).unwrap(), 1, 10_000).await;
        sleep_ms(100).await;
    }
    let old = newest_image(&scene.nodes).unwrap().topic_id(TOPIC).unwrap();
    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![text(TOPIC).into()]).with_timeout_ms(9_000);
    assert_eq!(scene.call(scene.outsider, 4, deletion).await.responses[0].error_code, 0);
    scene.create_topic(SMALL_SEGMENTS).await;
    let is_kept = || newest_image(&scene.nodes).unwrap().deleted_topic(old).is_some();
    assert_eq!(is_kept(), !is_full && delay_ms != "0");
    let (mut last, mut longest, mut acknowledged) = (time::now(), 0, 0);
    while acknowledged < 45 {
        let is_acknowledged = scene.produce(leader(scene).unwrap(), ALL, 100_000).await.is_ok();
        longest = longest.max((time::now() - last).as_millis());
        assert!(longest < 60_000, "{:?}", disks(scene));
        sleep_ms(50).await;
        if is_acknowledged {
            last = time::now();
            acknowledged += 1;
        }
    }
    assert!(!is_kept());
    longest
}

#[test]
fn a_deleted_topic_that_waits_holds_up_no_disk_that_is_full_or_fills() {
    play(RESERVE, SMALL_SEGMENTS, async |scene| {
        for free_bytes in [3_000_000, 8_000_000] {
            let at_once = pause_after_deletion(&scene, free_bytes, "0").await;
            let kept = pause_after_deletion(&scene, free_bytes, "3600000").await;
            println!("{free_bytes} bytes free: a pause of {at_once} ms without the wait, and of {kept} ms with it");
            // The heartbeat that reports a full disk comes twice a second.
            assert!(kept <= at_once + 1_000, "{kept} ms instead of {at_once} ms");
        }
    });
}
