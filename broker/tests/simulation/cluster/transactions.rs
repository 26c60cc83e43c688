//! Situations of transactions, each played step by step.

use std::time::Duration;

use coreline_dataplane::metrics::Counter;
use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_dataplane::time;
use coreline_storage::{AppendContext, AppendOrigin};
use coreline_wire::ErrorCode;
use coreline_wire::record::{BatchBuilder, Origin, RawBatch};
use kafka_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest};

use super::client::{Client, Failed, Network, text};
use super::nodes::{Nodes, address, number};
use super::scene::{Scene, TOPIC, play, sleep_ms};
use super::transaction_requests::{Instance, fetch_committed};

const SETTINGS: &[&str] = &["transaction.state.log.num.partitions=2"];

/// A new producer, its client and the address of its coordinator.
pub(super) async fn start(scene: &Scene, id: &'static str, raises: bool) -> (Instance, Client<Nodes>, String) {
    let (instance, mut client) = (Instance::new(id, raises), Client::new(&scene.nodes));
    loop {
        client.back_off().await;
        let Ok(coordinator) = instance.coordinator(&mut client).await else { continue };
        if let Ok(instance) = instance.init(&mut client, &coordinator, 900_000).await {
            return (instance, client, coordinator);
        }
    }
}

#[test]
fn transactions_follow_each_other_without_an_error_or_a_pause() {
    play(SETTINGS, &[], async |scene| {
        for (id, raises) in [("one", false), ("two", true)] {
            let (mut instance, mut client, coordinator) = start(&scene, id, raises).await;
            let began = time::now();
            for number in 0..20 {
                if !raises {
                    instance.add(&mut client, &coordinator, TOPIC, 0).await.unwrap();
                }
                instance.produce(&mut client, (TOPIC, 0), if raises { 0 } else { number }, &[(0, 0)]).await.unwrap();
                instance = instance.end(&mut client, &coordinator, number % 3 > 0).await.unwrap();
            }
            let each = (time::now() - began) / 20;
            assert!(each < Duration::from_millis(20), "{each:?} for four commits on three nodes, with up to 1 ms for each message");
        }
        scene.come_to_rest().await;
    });
}

#[test]
fn a_waiting_reader_gets_a_transaction_with_its_marker_from_any_replica() {
    play(SETTINGS, &[], async |scene| {
        let (instance, mut client, coordinator) = start(&scene, "one", true).await;
        let readers = scene.replicas.map(|node| {
            let (mut client, address) = (Client::new(&scene.nodes), scene.nodes.addresses().swap_remove(node));
            spawn_on(
                0,
                async move { (fetch_committed(&mut client, &address, (TOPIC, 0), 0, (1 << 18, 1_900)).await.unwrap(), time::now()) },
            )
        });
        assert_eq!(instance.produce(&mut client, (TOPIC, 0), 0, &[(0, 0), (0, 1)]).await, Ok(0));
        sleep_ms(500).await;
        let ending = time::now();
        instance.end(&mut client, &coordinator, true).await.unwrap();
        for reader in readers {
            let (fetched, at) = reader.await.unwrap();
            assert_eq!((fetched.records.len(), fetched.stable), (2, 3));
            assert!(at > ending && at - ending < Duration::from_millis(300), "{:?} after the commit", at - ending);
        }
    });
}

#[test]
fn a_deposed_coordinator_does_not_take_a_commit_for_the_one_before() {
    play(SETTINGS, &[], async |scene| {
        let (instance, mut client, old) = start(&scene, "one", false).await;
        instance.add(&mut client, &old, TOPIC, 0).await.unwrap();
        instance.end(&mut client, &old, true).await.unwrap();
        sleep_ms(100).await;
        let deposed = scene.nodes.addresses().iter().position(|address| *address == old).unwrap();
        for other in scene.nodes.all().filter(|other| *other != deposed) {
            scene.nodes.network().cut(&address(deposed), &address(other));
            scene.nodes.network().cut(&address(other), &address(deposed));
        }
        loop {
            client.back_off().await;
            let Some(new) = instance.coordinator(&mut client).await.ok().filter(|new| *new != old) else { continue };
            if instance.add(&mut client, &new, TOPIC, 0).await.is_ok() {
                break;
            }
        }
        let answer = instance.end(&mut client, &old, true).await;
        assert!(answer.is_err_and(Failed::is_retriable), "{answer:?}");
    });
}

#[test]
fn an_old_transaction_is_aborted_only_if_no_coordinator_knows_it() {
    play(SETTINGS, &[], async |scene| {
        let (instance, mut client, coordinator) = start(&scene, "one", false).await;
        instance.add(&mut client, &coordinator, TOPIC, 0).await.unwrap();
        let leader = scene.replicas[0];
        assert_eq!(scene.produce(leader, -1, 10).await, Ok(0));
        let partition = scene.replica(leader).unwrap();
        let an_hour_ago = async move {
            let context =
                AppendContext { now_ms: time::now_ms() - 3_600_000, leader_epoch: partition.leader_epoch(), origin: AppendOrigin::Client };
            for (number, (id, epoch)) in [(999_999, 0), instance.producer].into_iter().enumerate() {
                let mut batch = BatchBuilder::new().producer(id, epoch, 0).transactional();
                batch.push(context.now_ms, None, Some(format!("{number} 0").as_bytes()), &[]);
                partition.log.append(&RawBatch::new(batch.build().unwrap()).validate(Origin::Log).unwrap(), context).unwrap();
            }
        };
        spawn_on(number(leader), an_hour_ago).await;
        assert_eq!(scene.produce(leader, -1, 10).await, Ok(3));
        let stable = || scene.replica(leader).unwrap().last_stable_offset().get();
        assert_eq!(stable(), 1);
        sleep_ms(61_000).await;
        assert_eq!((stable(), scene.counter(leader, Counter::HangingTransactionsAborted)), (2, 1));
        instance.end(&mut client, &coordinator, true).await.unwrap();
        sleep_ms(100).await;
        let mut read =
            async |offset| fetch_committed(&mut client, &scene.nodes.addresses()[leader], (TOPIC, 0), offset, (1, 0)).await.unwrap();
        assert_eq!((read(1).await.records.len(), read(2).await.records.len(), stable()), (0, 1, 6));
    });
}

#[test]
fn the_sequences_of_an_aborted_batch_are_not_acknowledged_again_by_any_leader() {
    reuse_sequences(false);
}

#[test]
fn producers_that_start_while_no_controller_answers_get_errors_that_all_clients_retry() {
    play(SETTINGS, &[], async |scene| {
        let alone = scene.replicas[0];
        let others: Vec<usize> = scene.nodes.all().filter(|node| *node != alone).collect();
        super::replication::cut(&scene, alone, &others);
        let init = InitProducerIdRequest::default().with_transactional_id(None);
        // The first request is sent to the last known controller. By the second, none is known.
        for _ in 0..2 {
            let refused = scene.call(alone, 4, init.clone()).await;
            assert_eq!(ErrorCode::from_code(refused.error_code), ErrorCode::CoordinatorLoadInProgress);
        }
        // The topics of the coordinators of groups and of transactions do not exist yet.
        for key_type in [0, 1] {
            let refused = scene.call(alone, 3, FindCoordinatorRequest::default().with_key(text("first")).with_key_type(key_type)).await;
            assert_eq!(ErrorCode::from_code(refused.error_code), ErrorCode::CoordinatorNotAvailable, "key type {key_type}");
        }
        scene.nodes.network().heal();
        scene.come_to_rest().await;
        assert_eq!(scene.call(alone, 4, init).await.error_code, 0);
    });
}

#[test]
fn a_deposed_leader_takes_no_reused_sequence_for_a_retry_although_a_coordinator_permits_it() {
    reuse_sequences(true);
}

fn reuse_sequences(leader_coordinates: bool) {
    play(&["transaction.state.log.num.partitions=10"], &[], async move |scene| {
        let ([old, second, third], mut ids) = (scene.replicas, "a b c d e f g h i j".split(' '));
        let (instance, mut client, coordinator) = loop {
            let started = start(&scene, ids.next().expect("each node coordinates some"), false).await;
            if (started.2 == scene.nodes.addresses()[old]) == leader_coordinates {
                break started;
            }
        };
        instance.add(&mut client, &coordinator, TOPIC, 0).await.unwrap();
        for _ in 0..2 {
            assert_eq!(instance.produce(&mut client, (TOPIC, 0), 0, &[(0, 0)]).await, Ok(0));
        }
        let mut stale = Client::new(&scene.nodes);
        stale.refresh().await;
        super::replication::cut(&scene, old, &scene.nodes.all().filter(|node| *node != old).collect::<Vec<_>>());
        let new = scene.wait_for_isr(&[second, third]).await;
        loop {
            client.back_off().await;
            let Ok(coordinator) = instance.coordinator(&mut client).await else { continue };
            if instance.end(&mut client, &coordinator, false).await.is_ok()
                && instance.add(&mut client, &coordinator, TOPIC, 0).await.is_ok()
            {
                break;
            }
        }
        client.metadata(&scene.nodes.addresses()[new]).await.unwrap();
        assert_eq!(
            instance.produce(&mut client, (TOPIC, 0), 0, &[(1, 0)]).await,
            Err(Failed::Refused(ErrorCode::OutOfOrderSequenceNumber))
        );
        let answer = instance.produce(&mut stale, (TOPIC, 0), 0, &[(1, 0)]).await;
        assert!(answer.is_err_and(Failed::is_retriable), "the deposed leader has not seen the marker: {answer:?}");
    });
}
