//! Situations of share groups, each played step by step. Some are played again with the planted bugs that they must find.

use std::ops::Range;
use std::time::Duration;

use coreline_dataplane::metrics::{Counter, Gauge};
use coreline_dataplane::runtime::simulation::spawn_on;
use coreline_dataplane::shard::share::admin;
use coreline_dataplane::time;
use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_metadata::protocol_text;
use coreline_testkit::share::{ShareSession, delivered, limits};
use coreline_wire::ErrorCode::{self, InvalidRecordState, InvalidRequest};
use coreline_wire::message::share::{ACCEPT, Acknowledgement, FetchLimits, REJECT, RELEASE, RENEW, ShareRequest};
use coreline_wire::record::excerpt::IndexedBatch;
use coreline_wire::{ApiKey, TopicPartition};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DeleteTopicsRequest};

use super::client::{Client, Failed, Network, text};
use super::nodes::{Loss, Nodes, address};
use super::replicas::newest_image;
use super::scene::{Scene, TOPIC, play, sleep_ms};
use super::share_load::{GROUP, LETTERS, SETTINGS, letters, on_node};
use super::wait_for;

type Session = ShareSession<Nodes>;

impl Scene {
    fn id(&self) -> TopicPartition {
        TopicPartition { topic: newest_image(&self.nodes).unwrap().topic_id(TOPIC).unwrap(), partition: 0 }
    }

    async fn configure(&self, settings: &[(&str, &str)]) {
        Client::new(&self.nodes).configure_group(GROUP, &[&[("share.auto.offset.reset", "earliest")], settings].concat()).await.unwrap();
        sleep_ms(100).await;
    }

    /// One batch of records with 100 bytes each.
    async fn fill(&self, node: usize, records: usize) {
        self.send_batch(node, -1, &vec![("", Some(&[b'v'; 100][..])); records]).await.unwrap();
    }

    async fn session(&self, node: usize, member: &str) -> Session {
        let mut session = Session::connect(&self.nodes, &self.nodes.addresses()[node], (GROUP, member), &[self.id()]).await.unwrap();
        session.timeout = Duration::from_secs(15);
        session
    }

    async fn say(&self, session: &mut Session, offsets: Range<i64>, kind: u8) -> Result<(), Failed> {
        session.acknowledge(self.id(), vec![Acknowledgement::all(offsets.start, offsets.end - 1, kind)]).await
    }

    async fn progress(&self) -> Option<(i64, i64)> {
        let id = self.id();
        let found = on_node(&self.nodes, self.outsider, async move |shard| admin::offsets(&shard, GROUP, &[id]).await[0]).await;
        found.unwrap().unwrap().map(|progress| (progress.start_offset, progress.lag))
    }
}

/// Fetches up to `most` records, which must be these in their delivery number `count`.
async fn gets(session: &mut Session, most: i32, offsets: Range<i64>, count: i16) {
    let response = session.fetch(most, if offsets.is_empty() { 100 } else { 10_000 }).await.unwrap();
    assert_eq!(delivered(&response), offsets.map(|offset| (offset, count)).collect::<Vec<_>>(), "{response:?}");
}

/// The scene must pass, and fail with each of these bugs.
fn play_against(bugs: &[Bug], scene: impl AsyncFn(Scene) + Copy + 'static) {
    play(&SETTINGS, &[], scene);
    for bug in bugs.iter().filter(|_| cfg!(debug_assertions)) {
        PLANTED.set(Some(*bug));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| play(&SETTINGS, &[], scene)));
        PLANTED.set(None);
        assert!(outcome.is_err(), "{bug:?} is not found");
    }
}

#[test]
fn wrong_requests_change_nothing() {
    play(&[SETTINGS[0], "group.share.max.share.sessions=2", "group.share.max.size=2"], &[], async |scene| {
        let (leader, id) = (scene.replicas[0], scene.id());
        scene.configure(&[("share.partition.max.record.locks", "100"), ("share.renew.acknowledge.enable", "false")]).await;
        scene.fill(leader, 150).await;
        let (mut one, mut two) = (scene.session(leader, "one").await, scene.session(leader, "two").await);
        gets(&mut one, 10, 0..10, 1).await;
        gets(&mut two, 500, 10..100, 1).await;
        gets(&mut two, 500, 0..0, 0).await;
        assert_eq!(scene.session(leader, "three").await.fetch(1, 0).await, Err(Failed::Refused(ErrorCode::ShareSessionLimitReached)));
        let lists: [(i64, i64, &[u8], _); 11] = [
            (5, 4, &[1], InvalidRequest),
            (0, 0, &[1], InvalidRequest),
            (4, 5, &[], InvalidRequest),
            (4, 6, &[1, 1], InvalidRequest),
            (4, 4, &[5], InvalidRequest),
            (4, i64::MAX, &[1], InvalidRequest),
            (i64::MAX, i64::MAX, &[1], InvalidRequest),
            (1, 2, &[1], InvalidRecordState),
            (9, 10, &[1], InvalidRecordState),
            (120, 120, &[1], InvalidRecordState),
            (4, 4, &[RENEW], InvalidRecordState),
        ];
        for (first_offset, last_offset, types, error) in lists {
            let list = vec![Acknowledgement::all(0, 1, ACCEPT), Acknowledgement { first_offset, last_offset, types: types.into() }];
            assert_eq!(one.acknowledge(id, list.clone()).await, Err(Failed::Refused(error)), "{list:?}");
        }
        let requests: [(fn(&mut ShareRequest), _); 8] = [
            (|request| request.session_epoch += 1, ErrorCode::InvalidShareSessionEpoch),
            (|request| request.session_epoch = 0, InvalidRequest),
            (|request| request.member_id = Some("other".into()), ErrorCode::ShareSessionNotFound),
            (|request| request.member_id = Some("m".repeat(37).into()), InvalidRequest),
            (|request| request.group_id = None, InvalidRequest),
            (|request| request.renews = true, InvalidRequest),
            (|request| request.limits.acquire_mode = 2, InvalidRequest),
            (|request| request.forgotten = vec![TopicPartition::default(); 10_001], InvalidRequest),
        ];
        for (spoil, error) in requests {
            let sound = one.next.clone();
            one.next.partitions = vec![(id, vec![Acknowledgement::all(0, 1, ACCEPT)])];
            spoil(&mut one.next);
            assert_eq!(one.send(ApiKey::ShareFetch).await, Err(Failed::Refused(error)));
            one.next = sound;
        }
        let elsewhere = scene.session(scene.outsider, "one").await.fetch(1, 1_000).await.unwrap();
        assert_eq!(
            (elsewhere.partitions[0].fetched.error, elsewhere.node_endpoints[0].node_id),
            (ErrorCode::NotLeaderOrFollower, leader as i32)
        );
        one.next.session_epoch = -1;
        scene.say(&mut one, 9..10, ACCEPT).await.unwrap();
        // Version 1 knows no record limit, and takes the rest of the batch.
        two.version = 1;
        let rest = (0..9).map(|offset| (offset, 2)).chain((100..150).map(|offset| (offset, 1)));
        assert_eq!(delivered(&two.fetch(5, 100).await.unwrap()), rest.collect::<Vec<_>>());
    });
}

#[test]
fn locks_last_through_renewals_and_reconnects_and_end_with_time_or_the_connection() {
    play_against(&[Bug::OldSessionReleases], async |scene| {
        let leader = scene.replicas[0];
        scene.configure(&[("share.record.lock.duration.ms", "2000")]).await;
        scene.fill(leader, 6).await;
        let (mut old, mut new, mut other) =
            (scene.session(leader, "a").await, scene.session(leader, "a").await, scene.session(leader, "b").await);
        gets(&mut old, 2, 0..2, 1).await;
        let locked = time::now();
        gets(&mut new, 9, 2..6, 1).await;
        drop(old);
        sleep_ms(1_000).await;
        gets(&mut other, 9, 0..0, 0).await;
        // Any connection may continue a session.
        for _ in 0..4 {
            let mut beside = scene.session(leader, "a").await;
            beside.next.session_epoch = new.next.session_epoch;
            scene.say(&mut beside, 1..6, RENEW).await.unwrap();
            new.next.session_epoch += 1;
        }
        gets(&mut other, 9, 0..1, 2).await;
        drop(new);
        gets(&mut other, 9, 1..6, 2).await;
        assert!((1_990..2_100).contains(&(time::now() - locked).as_millis()), "{:?}", time::now() - locked);
    });
}

#[test]
fn the_limits_of_a_fetch_hold_across_shards_and_no_partition_or_consumer_starves() {
    play_against(&[Bug::ShareLimitsPerShard, Bug::FirstSharePartitionFixed], async |scene| {
        let (nodes, mut client) = (&scene.nodes, Client::new(&scene.nodes));
        client.create_topic("wide", 20, 1, &[]).await.unwrap();
        scene.configure(&[]).await;
        client.refresh().await;
        let node = nodes.all().max_by_key(|node| nodes.broker(*node).unwrap().shards().len()).unwrap();
        let (address, topic) = (nodes.addresses().swap_remove(node), newest_image(nodes).unwrap().topic_id("wide").unwrap());
        let led = (0..20).filter(|partition| client.leader("wide", *partition).unwrap().0 == address);
        let led: Vec<_> = led.map(|partition| TopicPartition { topic, partition }).collect();
        let mut produce = async |id: &TopicPartition, records| {
            let producer = client.producer().await.unwrap();
            client.produce("wide", id.partition, -1, producer, &vec![vec![0]; records]).await.unwrap();
        };
        let mut waiting = Vec::new();
        for member in 0..led.len() {
            let mut session = Session::connect(nodes, &address, (GROUP, &member.to_string()), &led).await.unwrap();
            waiting.push(spawn_on(0, async move { (session.fetch(9, 10_000).await.unwrap(), session) }));
            sleep_ms(200).await;
        }
        let mut sessions = Vec::new();
        for (id, oldest) in led.iter().zip(waiting) {
            produce(id, 1).await;
            let (response, session) = oldest.await.unwrap();
            assert_eq!(delivered(&response), [(0, 1)]);
            sessions.push(session);
        }
        for id in &led {
            produce(id, 50).await;
        }
        let mut served = Vec::new();
        for _ in &led {
            let response = sessions[0].fetch(3, 100).await.unwrap();
            assert_eq!(delivered(&response).len(), 3);
            served.push(response.partitions[0].id);
        }
        served.sort();
        assert_eq!(served, led);
        assert_eq!(delivered(&sessions[0].fetch(100, 100).await.unwrap()).len(), 100);
    });
}

#[test]
fn a_deposed_leader_neither_delivers_nor_confirms() {
    play_against(&[Bug::DeposedLeaderDelivers, Bug::AcceptedBeforeStored], async |scene| {
        let old = scene.replicas[0];
        scene.configure(&[]).await;
        scene.fill(old, 6).await;
        let mut late = scene.session(old, "late").await;
        gets(&mut late, 4, 0..4, 1).await;
        scene.say(&mut late, 2..4, ACCEPT).await.unwrap();
        for other in scene.nodes.all().filter(|other| *other != old) {
            scene.nodes.network().cut(&address(old), &address(other));
            scene.nodes.network().cut(&address(other), &address(old));
        }
        let mut next = scene.session(scene.wait_for_isr(&scene.replicas[1..]).await, "next").await;
        assert_eq!(delivered(&next.fetch(9, 10_000).await.unwrap()), [(0, 1), (1, 1), (4, 1), (5, 1)]);
        scene.say(&mut next, 4..6, ACCEPT).await.unwrap();
        gets(&mut late, 9, 0..0, 0).await;
        late.timeout = Duration::from_secs(1);
        assert!(scene.say(&mut late, 0..2, ACCEPT).await.is_err());
    });
}

#[test]
fn records_in_the_place_of_lost_ones_are_delivered() {
    play_against(&[Bug::ShareStateOutlivesLog], async |scene| {
        let [first, second, _] = scene.replicas;
        scene.reassign(&[first, second]).await;
        scene.set_config(None, "min.insync.replicas", "1").await;
        scene.set_config(None, "unclean.leader.election.enable", "true").await;
        scene.configure(&[]).await;
        scene.wait_for_isr(&[first, second]).await;
        scene.fill(first, 2).await;
        let mut session = scene.session(first, "a").await;
        gets(&mut session, 9, 0..2, 1).await;
        scene.nodes.kill(second, Loss::Process);
        scene.wait_for_isr(&[first]).await;
        scene.fill(first, 3).await;
        gets(&mut session, 9, 2..5, 1).await;
        scene.say(&mut session, 0..5, ACCEPT).await.unwrap();
        scene.nodes.kill(first, Loss::Process);
        scene.nodes.start(second);
        scene.wait_for_isr(&[second]).await;
        sleep_ms(500).await;
        scene.fill(second, 5).await;
        gets(&mut scene.session(second, "a").await, 9, 2..7, 1).await;
    });
}

#[test]
fn a_reset_reaches_a_leader_that_has_the_old_state_and_a_deleted_topic_leaves_none() {
    play_against(&[Bug::ShareStateUnfenced], async |scene| {
        let (leader, id) = (scene.replicas[0], scene.id());
        scene.fill(leader, 3).await;
        assert_eq!(scene.progress().await, None);
        let mut idle = scene.session(leader, "idle").await;
        gets(&mut idle, 9, 0..0, 0).await;
        scene.fill(leader, 4).await;
        gets(&mut idle, 9, 3..7, 1).await;
        scene.say(&mut idle, 4..7, ACCEPT).await.unwrap();
        assert_eq!(scene.progress().await, Some((3, 1)));
        on_node(&scene.nodes, scene.outsider, async move |shard| admin::reset(&shard, GROUP, &[(id, 1.into())]).await).await;
        assert_eq!(scene.progress().await, Some((1, 6)));
        gets(&mut scene.session(leader, "new").await, 9, 1..7, 1).await;
        on_node(&scene.nodes, scene.outsider, async move |shard| admin::delete(&shard, GROUP, &[id]).await).await;
        sleep_ms(2_000).await;
        assert_eq!(scene.progress().await, None);
        Client::new(&scene.nodes).configure_group(GROUP, &[("share.auto.offset.reset", "by_duration:PT1S")]).await.unwrap();
        scene.fill(leader, 2).await;
        sleep_ms(100).await;
        gets(&mut scene.session(leader, "young").await, 9, 7..9, 1).await;
        scene.set_config(None, "file.delete.delay.ms", "1000").await;
        scene.call(leader, 4, DeleteTopicsRequest::default().with_topic_names(vec![text(TOPIC).into()]).with_timeout_ms(9_000)).await;
        sleep_ms(300).await;
        let shards = || scene.nodes.all().flat_map(|node| scene.nodes.broker(node).unwrap().shards());
        let states = || shards().map(|shard| shard.share.driver.inspect(|states| states.count())).sum::<usize>();
        assert!(states() > 0, "the topic can still be brought back");
        assert_eq!([Gauge::SharePartitions, Gauge::ShareCachedBytes].map(|gauge| scene.gauge(leader, gauge)), [0, 0]);
        sleep_ms(1_300).await;
        assert_eq!(states(), 0);
    });
}

#[test]
fn only_acquired_records_are_sent_and_a_quota_costs_no_delivery() {
    play(&SETTINGS, &[], async |scene| {
        let leader = scene.replicas[0];
        scene.configure(&[]).await;
        scene.fill(leader, 200).await;
        let mut session = scene.session(leader, "a").await;
        for first in [0, 10] {
            let records = session.fetch(10, 500).await.unwrap().partitions.remove(0).records.remove(0);
            assert!(records.len() < 1_200, "{} bytes", records.len());
            let batch = IndexedBatch::new(records, 0).unwrap();
            assert!((0..200).all(|offset| batch.record(offset).is_some() == (first..first + 10).contains(&offset)));
        }
        for (min_bytes, waits) in [(100_000, true), (1_000, false)] {
            let began = time::now();
            session.next.limits = FetchLimits { min_bytes, ..limits(10, 300) };
            assert_eq!(delivered(&session.send(ApiKey::ShareFetch).await.unwrap()).len(), 10);
            assert_eq!(time::now() - began >= Duration::from_millis(300), waits);
        }
        let quota = async |is_removed| {
            let entity = vec![EntityData::default().with_entity_type(text("client-id")).with_entity_name(Some(text("share")))];
            let ops = vec![OpData::default().with_key(text("consumer_byte_rate")).with_value(200.0).with_remove(is_removed)];
            scene
                .call(
                    leader,
                    1,
                    AlterClientQuotasRequest::default().with_entries(vec![EntryData::default().with_entity(entity).with_ops(ops)]),
                )
                .await;
            sleep_ms(100).await;
        };
        quota(false).await;
        gets(&mut session, 10, 40..50, 1).await;
        let withheld = session.fetch(10, 500).await.unwrap();
        assert!(withheld.throttle_time_ms > 0 && delivered(&withheld).is_empty(), "{withheld:?}");
        quota(true).await;
        gets(&mut scene.session(leader, "b").await, 10, 50..60, 1).await;
    });
}

#[test]
fn by_default_a_group_gets_neither_open_nor_aborted_transactions() {
    play(&[SETTINGS[0], "transaction.state.log.num.partitions=1"], &[], async |scene| {
        let (mut instance, mut client, coordinator) = super::transactions::start(&scene, "one", true).await;
        let mut session = scene.session(scene.replicas[0], "a").await;
        for commits in [false, true] {
            instance.produce(&mut client, (TOPIC, 0), 0, &[(0, 0), (0, 1)]).await.unwrap();
            gets(&mut session, 9, 0..0, 0).await;
            instance = instance.end(&mut client, &coordinator, commits).await.unwrap();
        }
        gets(&mut session, 9, 3..5, 1).await;
        scene.say(&mut session, 3..5, ACCEPT).await.unwrap();
        assert_eq!(scene.progress().await, Some((6, 0)));
    });
}

#[test]
fn dead_letters_name_their_record_and_cause() {
    play(&[SETTINGS[0], "errors.deadletterqueue.auto.create.topics.enable=true"], &[("compression.type", "lz4")], async |scene| {
        let (leader, mut client, name) = (scene.replicas[0], Client::new(&scene.nodes), "errors.deadletterqueue.topic.name");
        scene
            .configure(&[(name, LETTERS), ("errors.deadletterqueue.copy.record.enable", "true"), ("share.delivery.count.limit", "2")])
            .await;
        scene.fill(leader, 3).await;
        let mut session = scene.session(leader, "a").await;
        for (offset, count, kind) in [(0, 1, REJECT), (1, 1, RELEASE), (1, 2, RELEASE)] {
            gets(&mut session, 1, offset..offset + 1, count).await;
            scene.say(&mut session, offset..offset + 1, kind).await.unwrap();
        }
        sleep_ms(500).await;
        client.refresh().await;
        let found: Vec<_> = letters(&mut client).await.unwrap().into_iter().map(|letter| Vec::from_iter(letter.into_values())).collect();
        let (rejected, exhausted, value) = (protocol_text::dead_letter_rejected(), protocol_text::dead_letter_exhausted(), "v".repeat(100));
        assert_eq!(found, [["1", GROUP, &rejected, "0", "0", TOPIC, &value], ["2", GROUP, &exhausted, "1", "0", TOPIC, &value]]);
    });
}

#[test]
fn dead_letters_wait_for_their_topic_and_fail_health_meanwhile() {
    play(&[SETTINGS[0]], &[], async |scene| {
        let (leader, mut client, name) = (scene.replicas[0], Client::new(&scene.nodes), "errors.deadletterqueue.topic.name");
        let stuck = async |topic: &str, why: &str| {
            scene.configure(&[(name, topic)]).await;
            let names = |what: &str| what.contains(topic) && what.contains(GROUP) && what.contains(why);
            scene.wait_for_health(why, |health| !health.healthy && health.problems.iter().any(|problem| names(&problem.what))).await;
        };
        let finished = async |end| {
            wait_for("finished records", async || if scene.progress().await == Some((end, 2 - end)) { Ok(()) } else { Err(String::new()) })
                .await;
            scene.wait_for_health("health", |health| health.healthy).await;
            [Counter::DeadLettersWritten, Counter::DeadLettersLost].map(|counter| scene.counter(leader, counter))
        };
        scene.configure(&[(name, "elsewhere")]).await;
        scene.fill(leader, 2).await;
        let mut session = scene.session(leader, "a").await;
        gets(&mut session, 1, 0..1, 1).await;
        scene.say(&mut session, 0..1, REJECT).await.unwrap();
        stuck("elsewhere", "must start with").await;
        stuck(LETTERS, "does not exist").await;
        client.create_topic(LETTERS, 1, 3, &[]).await.unwrap();
        stuck(LETTERS, "group.enable is false").await;
        scene.set_topic_config(LETTERS, "errors.deadletterqueue.group.enable", "true").await;
        assert_eq!(finished(1).await, [1, 0]);

        scene.configure(&[(name, "dlq.missing")]).await;
        gets(&mut session, 1, 1..2, 1).await;
        scene.say(&mut session, 1..2, REJECT).await.unwrap();
        stuck("dlq.missing", "does not exist").await;
        scene.configure(&[(name, "")]).await;
        assert_eq!(finished(2).await, [1, 1]);
    });
}
