//! Situations of replication, each played step by step: what clients are told, and what the replicas have afterwards.

use std::time::Duration;

use coreline_dataplane::metrics::{Counter, Gauge};
use coreline_dataplane::partition::replica::divergence::Mismatch;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{pause, resume};
use coreline_dataplane::time;
use coreline_metadata::node::DRAINED_KEY;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::Disk;
use coreline_storage::segment::name::log_file;
use coreline_wire::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::record::{BatchBuilder, Batches};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, InitProducerIdRequest};

use super::client::{Client, Failed, Network, text};
use super::nodes::{Loss, State, address, number};
use super::requests::LATEST;
use super::scene::{Scene, TOPIC, play, produced, sleep_ms};

const ALL: i16 = -1;
/// The controller fences no silent node, so that only leaders shrink the ISR.
const NO_FENCING: &[&str] = &["broker.session.timeout.ms=600000", "replica.lag.time.max.ms=2000"];

/// Cuts both directions between a node and others.
pub(super) fn cut(scene: &Scene, node: usize, others: &[usize]) {
    for other in others {
        scene.nodes.network().cut(&address(node), &address(*other));
        scene.nodes.network().cut(&address(*other), &address(node));
    }
}

async fn latest(scene: &Scene, leader: usize) -> Result<i64, Failed> {
    let mut client = Client::new(&scene.nodes);
    sleep_ms(10).await;
    client.metadata(&scene.nodes.addresses()[leader]).await?;
    client.offset_of(TOPIC, 0, LATEST).await
}

pub(super) async fn delete_records(scene: &Scene, leader: usize, before: i64, timeout_ms: i32) -> ErrorCode {
    let topic = DeleteRecordsTopic::default().with_name(text(TOPIC).into());
    let topic = topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(before)]);
    let deleted = scene.call(leader, 2, DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms)).await;
    ErrorCode::from_code(deleted.topics[0].partitions[0].error_code)
}

#[test]
fn silent_followers_leave_the_isr_and_below_its_minimum_nothing_is_acknowledged_or_shown() {
    play(NO_FENCING, &[], async |scene| {
        let [leader, second, third] = scene.replicas;
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
        pause(number(second));
        let began = time::now();
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(1));
        assert!((2000..3000).contains(&(time::now() - began).as_millis()), "it waits for replica.lag.time.max.ms");
        pause(number(third));
        assert_eq!(scene.produce(leader, ALL, 10).await, Err(ErrorCode::NotEnoughReplicasAfterAppend));
        assert_eq!(scene.produce(leader, ALL, 10).await, Err(ErrorCode::NotEnoughReplicas));
        assert_eq!((scene.produce(leader, 1, 10).await, latest(&scene, leader).await), (Ok(3), Ok(2)));
        let gauges = || [Gauge::UnderReplicated, Gauge::BelowMinIsr, Gauge::ReplicaLagMax].map(|gauge| scene.gauge(leader, gauge));
        assert_eq!((gauges(), scene.counter(leader, Counter::IsrShrinks)), ([1, 1, 3], 2));
        // Longer than a connection may be silent.
        sleep_ms(6000).await;
        [second, third].map(number).into_iter().for_each(resume);
        scene.come_to_rest().await;
        assert_eq!((latest(&scene, leader).await, gauges()), (Ok(4), [0, 0, 0]));
        assert!(scene.counter(leader, Counter::IsrExpands) > 0 && scene.counter(second, Counter::ReplicaBytesReceived) > 4 * 61);
    });
}

#[test]
fn a_leader_that_was_cut_off_names_its_successor_and_gives_up_what_only_it_has() {
    play(&[], &[], async |scene| {
        let [old, second, third] = scene.replicas;
        assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
        cut(&scene, old, &scene.nodes.all().filter(|node| *node != old).collect::<Vec<_>>());
        let (waiting, parked) = (scene.send_batch(old, ALL, &[("lost", None)]), scene.send_fetch(old, 1, ""));
        let new = scene.wait_for_isr(&[second, third]).await;
        // The high watermark passes the offset of the waiting record, with another record.
        assert_eq!((scene.produce(new, ALL, 10).await, scene.produce(new, ALL, 10).await), (Ok(1), Ok(2)));
        scene.nodes.network().heal();
        let healed = time::now();
        let responses = [waiting.await.unwrap(), scene.send_batch(scene.outsider, ALL, &[("astray", None)]).await.unwrap()];
        for response in responses {
            let (named, endpoint) = (&response.responses[0].partition_responses[0].current_leader, &response.node_endpoints[0]);
            assert_eq!((produced(&response), *named.leader_id as usize), (Err(ErrorCode::NotLeaderOrFollower), new));
            assert_eq!(format!("{}:{}", &*endpoint.host, endpoint.port), scene.nodes.addresses()[new]);
        }
        let fetched = parked.await.unwrap();
        let part = &fetched.responses[0].partitions[0];
        assert_eq!((part.error_code, *part.current_leader.leader_id as usize), (ErrorCode::NotLeaderOrFollower.code(), new));
        assert!(*fetched.node_endpoints[0].node_id as usize == new && (time::now() - healed).as_secs() < 10);
        scene.come_to_rest().await;
        assert_eq!(scene.counter(old, Counter::ReplicaTruncations), 1);
    });
}

#[test]
fn a_leader_that_reaches_no_other_node_sends_its_clients_away_and_still_serves_old_records() {
    play(NO_FENCING, &[], async |scene| {
        let leader = scene.replicas[0];
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
        cut(&scene, leader, &scene.nodes.all().filter(|node| *node != leader).collect::<Vec<_>>());
        assert_eq!(scene.produce(leader, 1, 10).await, Ok(1));
        sleep_ms(6000).await;
        let fetch =
            async |offset| ErrorCode::from_code(scene.send_fetch(leader, offset, "").await.unwrap().responses[0].partitions[0].error_code);
        assert_eq!((fetch(0).await, fetch(1).await), (ErrorCode::None, ErrorCode::NotLeaderOrFollower));
        assert_eq!(scene.produce(leader, 1, 10).await, Err(ErrorCode::NotLeaderOrFollower));
        scene.nodes.network().heal();
        scene.come_to_rest().await;
        assert_eq!(scene.produce(scene.wait_for_isr(&scene.replicas).await, ALL, 10).await, Ok(2));
    });
}

#[test]
fn a_replica_that_leaves_and_returns_around_a_crash_has_the_leaders_records() {
    play(&[], &[], async |scene| {
        let [leader, second, mover] = scene.replicas;
        for (round, pause_ms) in [0, 3, 10, 30, 100, 1000, 3000].into_iter().enumerate() {
            let end = scene.produce(leader, ALL, 1000).await.unwrap() + 1;
            scene.reassign(&[leader, second]).await;
            // The next copy has its batches at other positions.
            assert_eq!(delete_records(&scene, leader, end, 1000).await, ErrorCode::None);
            scene.produce(leader, ALL, 100).await.unwrap();
            if round % 3 != 1 {
                scene.reassign(&scene.replicas).await;
            }
            sleep_ms(pause_ms).await;
            scene.nodes.kill(mover, Loss::Power);
            scene.nodes.start(mover);
            scene.come_to_rest().await;
            scene.reassign(&scene.replicas).await;
            scene.wait_for_isr(&scene.replicas).await;
            scene.come_to_rest().await;
        }
    });
}

#[test]
fn a_new_leader_gives_no_latest_offset_below_that_of_its_predecessor() {
    play(&[], &[("min.insync.replicas", "3")], async |scene| {
        let [old, second, third] = scene.replicas;
        assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
        scene.nodes.kill(old, Loss::Process);
        let new = scene.wait_for_isr(&[second, third]).await;
        assert_eq!(latest(&scene, new).await, Err(Failed::Refused(ErrorCode::OffsetNotAvailable)));
        scene.nodes.start(old);
        assert_eq!(latest(&scene, scene.wait_for_isr(&scene.replicas).await).await, Ok(1));
    });
}

#[test]
fn after_an_unclean_election_the_other_replicas_give_up_acknowledged_records() {
    play(&[], &[("unclean.leader.election.enable", "true")], async |scene| {
        let [first, second, third] = scene.replicas;
        assert_eq!(scene.produce(first, ALL, 10).await, Ok(0));
        scene.nodes.kill(third, Loss::Process);
        assert_eq!((scene.produce(first, ALL, 10).await, scene.produce(first, ALL, 10).await), (Ok(1), Ok(2)));
        sleep_ms(1000).await;
        [first, second].map(number).into_iter().for_each(pause);
        sleep_ms(5000).await;
        assert_eq!(scene.gauge(scene.outsider, Gauge::Leaderless), 1);
        scene.nodes.start(third);
        scene.wait_for_isr(&[third]).await;
        sleep_ms(100).await;
        assert_eq!(scene.produce(third, 1, 10).await, Ok(1));
        [first, second].map(number).into_iter().for_each(resume);
        scene.come_to_rest().await;
        assert_eq!(scene.replica(first).unwrap().high_watermark.get().get(), 2);
    });
}

#[test]
fn records_are_deleted_on_all_live_replicas_and_a_new_one_begins_inside_a_batch() {
    play(NO_FENCING, &[], async |scene| {
        let [leader, second, third] = scene.replicas;
        for _ in 0..3 {
            scene.send_batch(leader, ALL, &[("key", None); 10]).await;
        }
        let start = |node| scene.replica(node).unwrap().log.log_start_offset().get();
        assert_eq!((delete_records(&scene, leader, 5, 1000).await, scene.replicas.map(start)), (ErrorCode::None, [5; 3]));
        pause(number(second));
        assert_eq!(delete_records(&scene, leader, 6, 1000).await, ErrorCode::RequestTimedOut);
        scene.nodes.kill(second, Loss::Process);
        for _ in 0..2 {
            scene.send_batch(leader, ALL, &[("key", None); 10]).await;
        }
        assert_eq!((delete_records(&scene, leader, 35, 1000).await, start(third)), (ErrorCode::None, 35));
        // One has only deleted records, the other one none at all.
        scene.nodes.start(second);
        scene.reassign(&[leader, second, scene.outsider]).await;
        scene.wait_for_isr(&[leader, second, scene.outsider]).await;
        assert_eq!([second, scene.outsider].map(start), [35; 2]);
        scene.come_to_rest().await;
        // A replica that was here before comes back to a log without records.
        assert_eq!(delete_records(&scene, leader, 50, 1000).await, ErrorCode::None);
        scene.reassign(&scene.replicas).await;
        scene.wait_for_isr(&scene.replicas).await;
        assert_eq!((start(third), scene.produce(leader, ALL, 10).await), (50, Ok(50)));
        scene.come_to_rest().await;
    });
}

#[test]
fn a_new_replica_never_starts_below_its_first_batch() {
    play(&[], &[], async |scene| {
        let [leader, second, _] = scene.replicas;
        for _ in 0..3 {
            scene.send_batch(leader, ALL, &[("key", None); 10]).await;
        }
        assert_eq!(delete_records(&scene, leader, 15, 1000).await, ErrorCode::None);
        let first_start = clock::within(Duration::from_secs(5), async {
            loop {
                match scene.replica(scene.outsider).filter(|new| new.log.log_end_offset().get() > 15) {
                    Some(new) => break new.log.log_start_offset().get(),
                    None => clock::sleep(Duration::from_micros(10)).await,
                }
            }
        });
        let target = [leader, second, scene.outsider];
        let (start, ()) = futures_util::future::join(first_start, scene.reassign(&target)).await;
        assert!(start >= Some(10), "as a leader it would have a gap after {start:?}");
        scene.wait_for_isr(&target).await;
        scene.come_to_rest().await;
    });
}

#[test]
fn a_repair_that_has_waited_until_its_replica_was_moved_away_does_nothing() {
    play(&[], &[], async |scene| {
        let [leader, second, third] = scene.replicas;
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
        let replica = scene.replica(third).unwrap();
        let epoch = replica.leader_epoch();
        assert!(replica.begin_repair(epoch));
        scene.reassign(&[leader, second]).await;
        sleep_ms(1000).await;
        replica.repair(epoch, Mismatch::StartAt(Offset::new(7))).await.unwrap();
        assert_eq!(replica.log.log_end_offset(), Offset::ZERO);
        scene.come_to_rest().await;
    });
}

#[test]
fn a_new_replica_copies_a_compacted_log_and_leads_it() {
    const CONFIGS: &[(&str, &str)] = &[("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0")];
    play(&[], CONFIGS, async |scene| {
        let [leader, second, _] = scene.replicas;
        for key in ["a", "b", "a", "a", "c"] {
            scene.send_batch(leader, ALL, &[(key, Some(b"value"))]).await;
            sleep_ms(200).await;
        }
        sleep_ms(10_000).await;
        assert_eq!([leader, second].map(|node| scene.counter(node, Counter::RecordsCompacted)), [2, 2]);
        scene.reassign(&[scene.outsider]).await;
        assert_eq!(scene.produce(scene.wait_for_isr(&[scene.outsider]).await, ALL, 10).await, Ok(5));
        let records = scene.send_fetch(scene.outsider, 0, "").await.unwrap().responses[0].partitions[0].records.clone().unwrap();
        assert_eq!(Batches::new(records).map(|batch| batch.unwrap().0.base_offset).take(2).collect::<Vec<_>>(), [1, 3]);
    });
}

#[test]
fn a_damaged_replica_is_copied_again() {
    play(&[], &[], async |scene| {
        let [leader, damaged, _] = scene.replicas;
        scene.produce(leader, ALL, 10_000).await.unwrap();
        let directory = DataDir::new("/data").partition(scene.replica(damaged).unwrap().id);
        scene.nodes.stop(damaged);
        while scene.nodes.state(damaged) != State::Down {
            sleep_ms(10).await;
        }
        scene.nodes.disk(damaged).remove_file(&directory.join(log_file(Offset::ZERO))).await.unwrap();
        scene.nodes.start(damaged);
        scene.come_to_rest().await;
        assert!(scene.counter(damaged, Counter::ReplicaBytesReceived) > 10_000 && scene.gauge(damaged, Gauge::FencedPartitions) == 0);
    });
}

#[test]
fn each_throttle_slows_down_a_new_replica_and_none_that_is_in_sync() {
    play(&[], &[], async |scene| {
        let [leader, second, third] = scene.replicas;
        for (side, node, new) in [("leader", leader, scene.outsider), ("follower", third, third)] {
            scene.set_config(Some(node), &format!("{side}.replication.throttled.rate"), "200000").await;
            scene.set_config(None, &format!("{side}.replication.throttled.replicas"), &format!("0:{node}")).await;
            let began = time::now();
            while scene.replica(leader).unwrap().log.size_bytes() < 4_000_000 {
                scene.produce(leader, ALL, 50_000).await.unwrap();
            }
            assert!((time::now() - began).as_secs() < 5, "replicas in sync are not throttled");
            let began = time::now();
            scene.reassign(&[leader, second, new]).await;
            sleep_ms(3000).await;
            let lag = scene.replica(new).unwrap().offset_lag();
            assert!((40..80).contains(&lag), "{side}: {lag} of 80 records are missing");
            scene.wait_for_isr(&[leader, second, new]).await;
            assert!((14..24).contains(&(time::now() - began).as_secs()), "{side}: 4 MB in {:?}", time::now() - began);
            scene.set_config(None, &format!("{side}.replication.throttled.replicas"), "").await;
            scene.come_to_rest().await;
        }
    });
}

#[test]
fn a_consumer_reads_from_the_follower_in_its_rack_while_that_is_in_sync() {
    play(&["broker.rack=rack{n}", "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"], &[], async |scene| {
        let [leader, near, third] = scene.replicas;
        let rack = format!("rack{near}");
        // The error, the preferred replica, and whether there are records.
        let fetch = async |node, offset, rack: &str| {
            let part = scene.send_fetch(node, offset, rack).await.unwrap().responses.remove(0).partitions.remove(0);
            (ErrorCode::from_code(part.error_code), *part.preferred_read_replica, part.records.is_some_and(|records| !records.is_empty()))
        };
        scene.produce(leader, ALL, 10).await.unwrap();
        assert_eq!(fetch(leader, 0, &rack).await, (ErrorCode::None, near as i32, false));
        assert_eq!(fetch(near, 0, &rack).await, (ErrorCode::None, -1, true));
        assert_eq!(fetch(leader, 0, "elsewhere").await, (ErrorCode::None, -1, true));
        assert_eq!(
            (fetch(near, 0, "").await.0, fetch(near, 2, &rack).await.0),
            (ErrorCode::NotLeaderOrFollower, ErrorCode::NotLeaderOrFollower)
        );
        for offset in 1..4 {
            let parked = scene.send_fetch(near, offset, &rack);
            scene.produce(leader, ALL, 10).await.unwrap();
            let acknowledged = time::now();
            assert_eq!(parked.await.unwrap().responses[0].partitions[0].high_watermark, offset + 1);
            assert!((time::now() - acknowledged).as_millis() < 20, "the follower hears of the high watermark at once");
        }
        cut(&scene, near, &[leader]);
        scene.produce(leader, 1, 10).await.unwrap();
        let parked = scene.send_fetch(near, 4, &rack);
        scene.wait_for_isr(&[leader, third]).await;
        assert_eq!(parked.await.unwrap().responses[0].partitions[0].error_code, ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(fetch(leader, 4, &rack).await, (ErrorCode::None, -1, true));
    });
}

#[test]
fn a_controlled_stop_loses_no_record_that_only_the_leader_has_acknowledged() {
    play(&[], &[("durability.class", "replicated")], async |scene| {
        let [old, second, third] = scene.replicas;
        scene.nodes.network().set_latency(std::time::Duration::from_millis(10));
        let mut acknowledged = 0;
        while let Ok(offset) = scene.produce(old, 1, 10).await {
            acknowledged = offset + 1;
            if acknowledged == 100 {
                scene.nodes.stop(old);
            }
        }
        let new = scene.wait_for_isr(&[second, third]).await;
        assert_eq!(scene.produce(new, ALL, 10).await, Ok(acknowledged));
        while scene.nodes.state(old) != State::Down {
            sleep_ms(10).await;
        }
    });
}

#[test]
fn a_leader_of_the_quorum_follows_its_successor_after_its_disk_has_stalled() {
    play(&[], &[], async |scene| {
        let (stalled, leader) = (scene.outsider, scene.replicas[0]);
        // Each write takes up to 40 s, and the library's channels fill up.
        scene.nodes.disk(stalled).set_delay(2_000_000);
        let asked = scene.send(stalled, 1, InitProducerIdRequest::default().with_transactional_id(None));
        sleep_ms(100).await;
        drop(asked);
        scene.nodes.disk(stalled).set_delay(3);
        // The node turns its clients away until it has noticed the end of that write.
        sleep_ms(45_000).await;
        scene.set_config(None, "retention.ms", "1000000").await;
        assert_eq!(scene.produce(leader, ALL, 10).await, Ok(0));
        scene.come_to_rest().await;
    });
}

#[test]
fn followers_that_reach_each_other_take_over_from_a_leader_that_reaches_only_the_controller() {
    play(&[], &[], async |scene| {
        let [old, second, third] = scene.replicas;
        assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
        cut(&scene, old, &[second, third]);
        let began = time::now();
        assert_eq!(scene.produce(old, ALL, 10).await, Err(ErrorCode::NotEnoughReplicasAfterAppend));
        let new = scene.wait_for_isr(&[second, third]).await;
        assert_eq!(scene.produce(new, ALL, 10).await, Ok(1));
        assert!((time::now() - began).as_secs() < 15, "{:?}", time::now() - began);
        let epoch = scene.replica(new).unwrap().leader_epoch();
        sleep_ms(15_000).await;
        assert_eq!(scene.replica(new).unwrap().leader_epoch(), epoch, "the old leader does not take it back");
        scene.nodes.network().heal();
        scene.come_to_rest().await;
    });
}

#[test]
fn followers_that_are_not_eligible_get_a_leader_in_sync_that_they_reach() {
    play(NO_FENCING, &[], async |scene| {
        let [old, second, third] = scene.replicas;
        let all = [old, second, third, scene.outsider];
        scene.reassign(&all).await;
        scene.wait_for_isr(&all).await;
        cut(&scene, old, &[second, third]);
        assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
        sleep_ms(15_000).await;
        assert_eq!(scene.wait_for_isr(&[old, scene.outsider]).await, old, "it leads while it has enough followers");
        let began = time::now();
        scene.set_config(None, "min.insync.replicas", "3").await;
        assert_eq!(scene.wait_for_isr(&all).await, scene.outsider);
        assert_eq!(scene.produce(scene.outsider, ALL, 10).await, Ok(1));
        assert!((time::now() - began).as_secs() < 15, "{:?}", time::now() - began);
        scene.nodes.network().heal();
        scene.come_to_rest().await;
    });
}

#[test]
fn writes_resume_within_15_s_if_the_leader_is_drained_while_a_follower_is_cut_off() {
    // The first follower is the one that a drain makes the leader.
    for (faulty, drain_at_ms) in [(1, 4_500), (1, 9_500), (2, 4_500), (2, 9_500)] {
        play(&[], &[], async move |scene| {
            let (old, faulty) = (scene.replicas[0], scene.replicas[faulty]);
            let sound: Vec<usize> = scene.replicas.into_iter().filter(|node| *node != faulty).collect();
            assert_eq!(scene.produce(old, ALL, 10).await, Ok(0));
            cut(&scene, faulty, &sound);
            let began = time::now();
            let writing = async {
                for node in scene.replicas.into_iter().cycle() {
                    let written = scene.produce(node, ALL, 10).await;
                    assert!((time::now() - began).as_secs() < 15, "node {faulty} is cut off, drain at {drain_at_ms} ms: {written:?}");
                    if written.is_ok() {
                        break;
                    }
                    sleep_ms(20).await;
                }
            };
            let draining = async {
                sleep_ms(drain_at_ms).await;
                scene.set_config(Some(old), DRAINED_KEY, "true").await;
            };
            futures_util::future::join(writing, draining).await;
            scene.nodes.network().heal();
            scene.come_to_rest().await;
        });
    }
}

#[test]
fn followers_with_less_memory_and_a_smaller_journal_copy_what_their_leader_has_taken() {
    // Node 0 has 1.1 MB of each, node 4 more than 40 MB.
    play(&["tail.memory.bytes={n}1100000", "journal.max.bytes={n}1100000"], &[("max.message.bytes", "9000000")], async |scene| {
        for replicas in [&[4][..], &[4, 0]] {
            scene.reassign(replicas).await;
            scene.wait_for_isr(replicas).await;
        }
        for (offset, bytes) in (0..).zip([1_090_000, 10, 2_000_000, 2_000_000, 4_000_000, 10]) {
            assert_eq!(scene.produce(4, ALL, bytes).await, Ok(offset));
            assert_eq!(scene.replica(0).unwrap().log.log_end_offset().get(), offset + 1);
        }
        assert_eq!(scene.counter(0, Counter::ReplicaErrors), 0);
        scene.nodes.kill(0, Loss::Power);
        scene.nodes.start(0);
        scene.come_to_rest().await;
    });
}

#[test]
fn a_gap_is_out_of_order_only_if_no_refusal_of_this_node_has_made_it() {
    play(&[], &[("min.insync.replicas", "3")], async |scene| {
        let [leader, _, follower] = scene.replicas;
        let send = async |sequence, is_damaged: bool| {
            let mut batch = BatchBuilder::new().producer(7, 0, sequence);
            batch.push(time::now_ms(), None, Some(b"order"), &[]);
            let mut bytes = batch.build().unwrap().to_vec();
            *bytes.last_mut().unwrap() ^= u8::from(is_damaged);
            produced(&scene.send_built(leader, ALL, bytes.into()).await.unwrap())
        };
        let (out_of_order, try_again) = (Err(ErrorCode::OutOfOrderSequenceNumber), Err(ErrorCode::NotEnoughReplicas));
        assert_eq!([send(0, false).await, send(2, false).await], [Ok(0), out_of_order]);
        assert_eq!([send(1, true).await, send(2, false).await], [Err(ErrorCode::CorruptMessage), out_of_order]);

        scene.nodes.kill(follower, Loss::Power);
        scene.wait_for_isr(&scene.replicas[..2]).await;
        sleep_ms(100).await;
        assert_eq!(send(1, false).await, try_again);
        scene.nodes.start(follower);
        scene.wait_for_isr(&scene.replicas).await;
        sleep_ms(100).await;
        assert_eq!(send(2, false).await, try_again);
        assert_eq!([send(0, false).await, send(1, false).await, send(2, false).await], [Ok(0), Ok(1), Ok(2)]);

        for _ in 0..7 {
            assert!(send(9, false).await.is_err());
            sleep_ms(1_000).await;
        }
        assert_eq!(send(9, false).await, out_of_order, "a producer that insists on a gap is told of it");
    });
}
