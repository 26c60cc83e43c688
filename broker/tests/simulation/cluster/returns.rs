//! Scenes in which a replica returns with less than the cluster thinks: without its shared memory, from a snapshot, or after compaction.

use coreline_dataplane::metrics::Counter;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::sim::CrashMode;
use coreline_storage::io::{Disk, SimDisk};
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};

use super::client::text;
use super::nodes::{Loss, State};
use super::replicas::newest_image;
use super::replication::{cut, delete_records};
use super::scene::{Scene, TOPIC, play, produced, sleep_ms};
use super::transactions::start;

const ALL: i16 = -1;
const REPLICATED: &[(&str, &str)] = &[("durability.class", "replicated")];
const COMPACTED: &[(&str, &str)] =
    &[("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "500")];

/// Writes through the leader of all three replicas, and returns the log end.
async fn write(scene: &Scene, records: usize) -> i64 {
    let (leader, mut end) = (scene.wait_for_isr(&scene.replicas).await, 0);
    for _ in 0..records {
        end = scene.produce(leader, ALL, 10).await.unwrap() + 1;
    }
    end
}

/// Kills nodes in turn, so that the last ones stay eligible.
async fn kill_in_turn(scene: &Scene, nodes: &[usize]) {
    for node in nodes {
        scene.nodes.kill(*node, Loss::Process);
        sleep_ms(200).await;
    }
}

async fn start_and_wait(scene: &Scene, node: usize) {
    scene.nodes.start(node);
    while scene.nodes.state(node) != State::Ready {
        sleep_ms(10).await;
    }
}

fn snapshot(scene: &Scene, node: usize) -> SimDisk {
    scene.nodes.disk(node).crash(1, CrashMode::KeepAll)
}

/// The first replica returns first, from a snapshot of its last run. Of the others, the one that is not eligible comes next.
async fn return_from_snapshot(scene: &Scene, has_new_epoch: bool, alone_ms: u64) {
    let [short, second, third] = scene.replicas;
    write(scene, 3).await;
    let copy = snapshot(scene, short);
    if has_new_epoch {
        for replicas in [&[short, second, scene.outsider], &scene.replicas] {
            scene.reassign(replicas).await;
            scene.wait_for_isr(replicas).await;
        }
    }
    let end = write(scene, 5).await;
    // The quorum's leader forgets how far the metadata log was, so only the records can tell.
    kill_in_turn(scene, &[third, second, short, scene.outsider]).await;
    start_and_wait(scene, scene.outsider).await;
    scene.nodes.restore(short, copy);
    start_and_wait(scene, short).await;
    sleep_ms(alone_ms).await;
    assert!(scene.produce(short, ALL, 10).await.is_err(), "records are lost");
    start_and_wait(scene, third).await;
    assert_eq!(scene.produce(scene.wait_for_isr(&[short, third]).await, ALL, 10).await, Ok(end), "records are lost");
    scene.nodes.start(second);
    scene.come_to_rest().await;
}

#[test]
fn a_snapshot_of_the_last_run_gives_way_to_a_complete_replica_that_comes_soon_or_late() {
    play(&[], &[], async |scene| {
        for (has_new_epoch, alone_ms) in [(false, 0), (true, 0), (true, 6_000)] {
            return_from_snapshot(&scene, has_new_epoch, alone_ms).await;
        }
    });
}

#[test]
fn a_longer_log_that_has_missed_a_deletion_keeps_its_end_and_brings_nothing_back() {
    play(&[], &[], async |scene| {
        let [longer, second, third] = scene.replicas;
        for is_restarted in [false, true] {
            let committed = write(&scene, 3).await;
            kill_in_turn(&scene, &[third, second]).await;
            assert_eq!(scene.produce(scene.wait_for_isr(&[longer]).await, 1, 10).await, Ok(committed));
            kill_in_turn(&scene, &[longer]).await;
            [second, third].into_iter().for_each(|node| scene.nodes.start(node));
            let leader = scene.wait_for_isr(&[second, third]).await;
            assert!(delete_records(&scene, leader, committed - 1, 5_000).await.is_ok());
            if is_restarted {
                kill_in_turn(&scene, &[third, second]).await;
            }
            scene.nodes.start_all();
            assert_eq!(write(&scene, 1).await, committed + 2, "the longer log was cut");
            let starts = scene.replicas.map(|node| scene.replica(node).unwrap().log.log_start_offset().get());
            assert_eq!(starts, [committed - 1; 3], "deleted records are back");
        }
        scene.come_to_rest().await;
    });
}

/// The snapshot returns long before the only complete replica, beside one that has a little more than itself.
async fn wait_for_the_complete_replica(scene: Scene) {
    let [short, complete, behind] = scene.replicas;
    write(&scene, 3).await;
    let copy = snapshot(&scene, short);
    write(&scene, 1).await;
    kill_in_turn(&scene, &[behind]).await;
    let end = scene.produce(short, ALL, 10).await.unwrap() + 1;
    kill_in_turn(&scene, &[complete, short]).await;
    scene.nodes.restore(short, copy);
    start_and_wait(&scene, behind).await;
    // The second start finds nothing wrong with the directory.
    for _ in 0..2 {
        kill_in_turn(&scene, &[short]).await;
        start_and_wait(&scene, short).await;
        sleep_ms(10_000).await;
        let image = newest_image(&scene.nodes).unwrap();
        let partition = &image.topic_by_name(TOPIC).unwrap().partitions[0];
        assert_eq!((partition.leader.get(), partition.awaited(|id| image.is_active(id))), (-1, vec![(complete as i32).into()]));
    }
    scene.nodes.start(complete);
    assert_eq!(write(&scene, 1).await, end + 1);
    scene.come_to_rest().await;
}

#[test]
fn a_disk_that_was_rolled_back_is_known_by_its_metadata_log_and_waits_for_the_complete_replica() {
    play(&[], &[], wait_for_the_complete_replica);
    play(&[], &[("min.insync.replicas", "1")], wait_for_the_complete_replica);
}

#[test]
fn a_snapshot_takes_no_records_before_it_has_heard_the_others_even_if_one_replica_is_enough() {
    play(&[], &[("min.insync.replicas", "1")], async |scene| return_from_snapshot(&scene, false, 1_000).await);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "records are lost")]
fn the_planted_trust_in_a_restarted_log_is_found() {
    use coreline_metadata::planted::bugs::{Bug, PLANTED};
    play(&[], &[("min.insync.replicas", "1")], async |scene| {
        PLANTED.set(Some(Bug::RestartedLogTrusted));
        let _planted = Unplant;
        return_from_snapshot(&scene, false, 1_000).await;
    });
}

/// Takes planted bugs out of a thread that may run another test.
#[cfg(debug_assertions)]
struct Unplant;

#[cfg(debug_assertions)]
impl Drop for Unplant {
    fn drop(&mut self) {
        coreline_metadata::planted::bugs::PLANTED.set(None);
        coreline_storage::planted::plant(None);
    }
}

async fn return_without_memory(scene: Scene) {
    let [node, second, third] = scene.replicas;
    for is_lost in [true, false, true] {
        let end = write(&scene, 20).await;
        kill_in_turn(&scene, &[third, second, node]).await;
        if is_lost {
            let disk = scene.nodes.disk(node);
            disk.lose_memory();
            // The start that notices it ends before it has registered.
            coreline_storage::recover(&disk, &DataDir::new("/data"), &|_| true, 0).await.unwrap();
        }
        start_and_wait(&scene, node).await;
        let leader = newest_image(&scene.nodes).unwrap().topic_by_name(TOPIC).unwrap().partitions[0].leader;
        assert_eq!(leader.get() == node as i32, !is_lost, "it is elected exactly if it has its memory");
        scene.nodes.start_all();
        assert_eq!(write(&scene, 1).await, end + 1);
    }
}

#[test]
fn a_node_that_misses_its_shared_memory_is_not_elected_and_is_trusted_again_in_its_next_run() {
    play(&[], REPLICATED, return_without_memory);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "exactly if it has its memory")]
fn the_planted_blindness_for_lost_memory_is_found() {
    coreline_storage::planted::plant(Some(coreline_storage::planted::Bug::LostMemoryUnnoticed));
    let _planted = Unplant;
    play(&[], REPLICATED, return_without_memory);
}

/// Writes for long enough that compaction can remove what was written before, and its tombstones and markers.
async fn churn(scene: &Scene) {
    for _ in 0..60 {
        scene.produce(scene.replicas[0], ALL, 10).await.unwrap();
        sleep_ms(250).await;
    }
}

#[test]
fn tombstones_stay_on_all_replicas_until_an_absent_one_is_back() {
    play(&[], COMPACTED, async |scene| {
        let [leader, away, third] = scene.replicas;
        let first_offset = async |node| {
            let log = &scene.replica(node).unwrap().log;
            log.offset_for_timestamp(0, log.log_end_offset()).await.unwrap().unwrap().offset.get()
        };
        scene.send_batch(leader, ALL, &[("deleted", Some(b"secret"))]).await;
        scene.nodes.kill(away, Loss::Process);
        assert_eq!(produced(&scene.send_batch(leader, ALL, &[("deleted", None)]).await.unwrap()), Ok(1));
        churn(&scene).await;
        assert_eq!([first_offset(leader).await, first_offset(third).await], [1, 1]);
        scene.nodes.start(away);
        scene.come_to_rest().await;
        churn(&scene).await;
        assert!(first_offset(leader).await > 1 && first_offset(away).await > 1);
    });
}

#[test]
fn a_backup_from_before_a_removed_tombstone_and_marker_is_copied_again() {
    play(&["transaction.state.log.num.partitions=1"], COMPACTED, async |scene| {
        let [leader, restored, _] = scene.replicas;
        let (instance, mut client, coordinator) = start(&scene, "one", true).await;
        scene.send_batch(leader, ALL, &[("deleted", Some(b"secret"))]).await;
        instance.produce(&mut client, (TOPIC, 0), 0, &[(0, 0)]).await.unwrap();
        let copy = snapshot(&scene, restored);
        scene.send_batch(leader, ALL, &[("deleted", None)]).await;
        let instance = instance.end(&mut client, &coordinator, false).await.unwrap();
        instance.produce(&mut client, (TOPIC, 0), 0, &[(1, 0)]).await.unwrap();
        instance.end(&mut client, &coordinator, true).await.unwrap();
        churn(&scene).await;
        kill_in_turn(&scene, &[restored]).await;
        scene.nodes.restore(restored, copy);
        scene.nodes.start(restored);
        scene.come_to_rest().await;
        assert_eq!([Counter::ReplicaTruncations, Counter::ReplicaErrors].map(|counter| scene.counter(restored, counter)), [1, 0]);
    });
}

#[test]
fn a_backup_is_copied_again_although_delete_retention_has_been_raised_since() {
    play(&[], COMPACTED, async |scene| {
        let [leader, restored, _] = scene.replicas;
        scene.send_batch(leader, ALL, &[("deleted", Some(b"secret"))]).await;
        let copy = snapshot(&scene, restored);
        scene.send_batch(leader, ALL, &[("deleted", None)]).await;
        churn(&scene).await;
        scene.set_config(None, "delete.retention.ms", &i64::MAX.to_string()).await;
        kill_in_turn(&scene, &[restored]).await;
        scene.nodes.restore(restored, copy);
        scene.nodes.start(restored);
        scene.wait_for_isr(&scene.replicas).await;
        let log = &scene.replica(restored).unwrap().log;
        let first = log.offset_for_timestamp(0, log.log_end_offset()).await.unwrap().unwrap();
        assert!(first.offset.get() > 1, "the deleted key is back");
    });
}

#[test]
fn segments_that_end_in_a_gap_are_copied_without_an_error() {
    const CONFIGS: &[(&str, &str)] =
        &[("cleanup.policy", "compact"), ("internal.segment.bytes", "4500"), ("min.cleanable.dirty.ratio", "0")];
    play(&[], CONFIGS, async |scene| {
        let leader = scene.replicas[0];
        for number in 0..40 {
            let key = if number % 4 == 3 { "same".to_owned() } else { number.to_string() };
            scene.send_batch(leader, ALL, &[(&key, Some(&[0; 1000]))]).await;
        }
        sleep_ms(8_000).await;
        assert!(scene.counter(leader, Counter::RecordsCompacted) > 5);
        scene.reassign(&[leader, scene.outsider]).await;
        scene.come_to_rest().await;
        assert_eq!(scene.counter(scene.outsider, Counter::ReplicaErrors), 0);
    });
}

#[test]
fn no_checkpoint_misses_the_files_of_a_replica_that_has_moved_away_while_its_node_ran_or_was_down() {
    play(&[], &[], async |scene| {
        let [leader, mover, third] = scene.replicas;
        for is_down in [false, true] {
            write(&scene, 3).await;
            kill_in_turn(&scene, &[mover]).await;
            start_and_wait(&scene, mover).await;
            write(&scene, 3).await;
            kill_in_turn(&scene, is_down.then_some(mover).as_slice()).await;
            scene.reassign(&[leader, third]).await;
            scene.nodes.start_all();
            sleep_ms(5_000).await;
            let report = coreline_storage::recover(&snapshot(&scene, mover), &DataDir::new("/data"), &|_| true, 0).await.unwrap();
            assert_eq!((report.partitions, report.notes), (0, vec![]), "down: {is_down}");
            scene.reassign(&scene.replicas).await;
            scene.come_to_rest().await;
        }
    });
}

/// A voter is rolled back in place and forms a majority with one that was down. The third has created a topic and changed settings.
async fn forget_metadata(scene: Scene, settings: &[&str]) {
    let (nodes, keeper, behind) = (&scene.nodes, scene.outsider, scene.replicas[2]);
    let restored = nodes.all().find(|node| *node != keeper && !scene.replicas.contains(node)).unwrap();
    kill_in_turn(&scene, &scene.replicas).await;
    let copy = snapshot(&scene, restored);
    let replicas = vec![CreatableReplicaAssignment::default().with_broker_ids(vec![(keeper as i32).into()])];
    let topic = CreatableTopic::default().with_name(text("late").into()).with_assignments(replicas);
    let topics = vec![topic.with_num_partitions(-1).with_replication_factor(-1)];
    assert_eq!(scene.call(keeper, 5, CreateTopicsRequest::default().with_topics(topics)).await.topics[0].error_code, 0);
    let mut batch = BatchBuilder::new();
    batch.push(coreline_dataplane::time::now_ms(), None, None, &[]);
    let data = vec![PartitionProduceData::default().with_records(Some(batch.build().unwrap()))];
    let data = vec![TopicProduceData::default().with_name(text("late").into()).with_partition_data(data)];
    assert_eq!(produced(&scene.call(keeper, 11, ProduceRequest::default().with_acks(ALL).with_topic_data(data)).await), Ok(0));
    for name in settings {
        scene.set_config(None, name, "1000000").await;
    }
    sleep_ms(3_000).await;
    kill_in_turn(&scene, &[keeper, restored]).await;
    nodes.restore(restored, copy);
    nodes.start(behind);
    start_and_wait(&scene, restored).await;
    nodes.start_all();
    sleep_ms(10_000).await;
    assert_eq!(nodes.disk(keeper).list_dir("/data/lost".as_ref()).await.unwrap().len(), 1);
}

#[test]
fn the_records_of_a_topic_that_a_rolled_back_voter_has_forgotten_are_kept() {
    play(&[], &[], async |scene| forget_metadata(scene, &[]).await);
}

#[test]
#[should_panic(expected = "the other nodes have lost entry")]
fn a_node_that_has_applied_what_a_rolled_back_voter_has_forgotten_ends_and_says_so() {
    play(&[], &[], async |scene| forget_metadata(scene, &["retention.ms", "segment.ms"]).await);
}

#[test]
fn a_leader_that_is_cut_off_leaves_its_restarted_successor_time_to_compare_logs() {
    play(&["broker.session.timeout.ms=3000"], &[], async |scene| {
        let [leader, eligible, other] = scene.replicas;
        let end = write(&scene, 3).await;
        kill_in_turn(&scene, &[other, eligible]).await;
        cut(&scene, leader, &[other, eligible]);
        for follower in [other, eligible] {
            start_and_wait(&scene, follower).await;
        }
        sleep_ms(9_000).await;
        assert_eq!(scene.produce(eligible, ALL, 10).await, Ok(end));
    });
}

#[test]
fn writes_resume_after_a_restart_of_all_replicas_whichever_eligible_one_is_cut_off() {
    for faulty in [0, 1] {
        play(&["broker.session.timeout.ms=3000"], &[], async move |scene| {
            let [first, second, third] = scene.replicas;
            let sound = scene.replicas[1 - faulty];
            let end = write(&scene, 3).await;
            kill_in_turn(&scene, &[third, second, first]).await;
            cut(&scene, scene.replicas[faulty], &[sound, third]);
            for node in scene.replicas {
                start_and_wait(&scene, node).await;
            }
            sleep_ms(10_000).await;
            assert_eq!(scene.produce(sound, ALL, 10).await, Ok(end), "replica {faulty} is cut off");
        });
    }
}
