//! Situations of tiered storage, each played step by step, and again with the planted bugs that it must find.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coreline_broker::start::simulated;
use coreline_dataplane::shard::share::admin;
use coreline_metadata::MetadataImage;
use coreline_metadata::planted::bugs::Bug;
use coreline_storage::data_dir::DataDir;
use coreline_testkit::share::{ShareSession, delivered};
use coreline_tier::memory::Fate;
use coreline_tier::name::Folder;
use coreline_tier::pack::batches;
use coreline_wire::ids::BrokerId;
use coreline_wire::record::{Origin, RawBatch};
use coreline_wire::{ErrorCode, TopicPartition};
use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;

use super::book::Content;
use super::clients::{Reader, Transactor, Writer};
use super::{Site, delete_records, delete_topic, insist, require};
use crate::cluster::client::{Client, Failed, Network, TIMEOUT, text};
use crate::cluster::nodes::{Loss, Nodes, State};
use crate::cluster::scene::{TOPIC, finds, sleep_ms};
use crate::cluster::share_load::{GROUP, on_node};
use crate::cluster::wait_for;
use crate::seeds::seeds;

/// The scene must pass, and fail with each of these bugs in these words.
pub(super) fn play(bugs: &[(Bug, &str)], scene: impl AsyncFnOnce(Site) + Copy + 'static) {
    for seed in seeds(1) {
        super::run(seed, Nodes::with_one_shard, scene);
    }
    for (bug, words) in bugs {
        finds(*bug, words, || drop(super::run(0, Nodes::with_one_shard, scene)));
    }
}

impl Site {
    /// Further records stay in the active segment, and so out of the tier.
    pub(super) async fn keep_local(&self) {
        self.scene.set_config(None, "local.retention.ms", "600000").await;
        sleep_ms(200).await;
    }

    pub(super) async fn move_to(&self, replicas: &[usize]) {
        self.scene.reassign(replicas).await;
        self.scene.wait_for_isr(replicas).await;
    }

    /// The node must be the only live replica.
    pub(super) async fn elect_unclean(&self, node: usize) {
        let partitions = vec![TopicPartitions::default().with_topic(text(TOPIC).into()).with_partitions(vec![0])];
        let (mut client, unclean) = (Client::new(self.nodes()), ElectLeadersRequest::default().with_election_type(1));
        let unclean = unclean.with_topic_partitions(Some(partitions));
        wait_for("an unclean election", async || {
            let answer = client.call_any(2, &unclean, TIMEOUT).await;
            require(self.leader() == Some(node), answer)
        })
        .await;
        self.scene.wait_for_isr(&[node]).await;
    }

    /// The content of the files in a node's `lost/`.
    pub(super) fn lost(&self, node: usize) -> Vec<u8> {
        let disk = self.nodes().disk(node);
        disk.files().iter().filter(|file| file.starts_with("/data/lost")).flat_map(|file| disk.peek(file).unwrap()).collect()
    }

    /// Waits until local retention has closed the leader's active segment.
    async fn await_roll(&self) {
        let log = self.scene.replica(self.leader().unwrap()).unwrap().log.clone();
        wait_for("a new segment", async || require(log.segment_start(log.log_end_offset()) == log.log_end_offset(), "")).await;
    }

    /// Checks that a consumer at this offset is told to try again.
    pub(super) async fn assert_unreadable(&self, offset: i64) {
        let mut reader = Reader::new(self, offset, false);
        wait_for("an error of the tier", async || {
            reader.client.refresh().await;
            let fetched = reader.fetch(1 << 18).await;
            assert!(reader.position == offset, "offset {offset} is read");
            require(fetched == Err(Failed::Refused(ErrorCode::KafkaStorageError)), fetched)
        })
        .await;
    }
}

/// The tier ends inside two transactions. Then the leader's disk is lost, and the follower is elected with what `loss` has left it.
async fn lose_all_replicas(site: Site, loss: Loss) {
    let (nodes, [leader, follower, _]) = (site.nodes(), site.scene.replicas);
    site.move_to(&[leader, follower]).await;
    let mut writer = Writer::new(&site).await;
    let (mut aborting, mut committing) = (Transactor::new(&site, "aborting").await, Transactor::new(&site, "committing").await);
    writer.fill(8).await;
    nodes.kill(follower, loss);
    writer.fill(8).await;
    aborting.write().await.unwrap();
    committing.write().await.unwrap();
    site.await_roll().await;
    site.keep_local().await;
    let end = site.book.end();
    aborting.end(false).await.unwrap();
    committing.end(true).await.unwrap();
    writer.fill(1).await;
    wait_for("the last pack", async || require(site.entry().end.get() == end, site.entry())).await;

    nodes.kill(leader, Loss::Disk);
    site.book.give_up_from(end);
    nodes.start(follower);
    site.elect_unclean(follower).await;
    let log = &site.scene.replica(follower).unwrap().log.clone();
    assert!(log.log_start_offset().get() == end, "the leader does not begin at the tier end {end}");
    assert!(log.log_end_offset().get() == end + 2, "the markers do not follow the tier end {end}");
    assert!(site.lost(follower).is_empty(), "records that the tier has are kept in lost/");

    site.await_whole().await;
    // The old writer's last batch is lost, so its next one would be out of order.
    Writer::new(&site).await.fill(2).await;
    aborting.write().await.unwrap();
    aborting.end(true).await.unwrap();
    site.scene.set_config(None, "local.retention.ms", "300").await;
    site.await_tiered().await;
    assert_eq!(site.read_all().await.0, 0);
    let markers = [end, end + 1].map(|offset| site.book.seen(offset).unwrap().content);
    assert!([true, false].iter().all(|is_commit| markers.contains(&Content::Marker { is_commit: *is_commit })), "{markers:?}");
}

#[test]
fn after_all_replicas_are_wiped_the_log_goes_on_at_the_tier_end() {
    play(&[(Bug::TierMarkersNotWritten, "markers do not follow")], async |site| lose_all_replicas(site, Loss::Disk).await);
}

#[test]
fn an_unclean_leader_that_lags_goes_on_at_the_tier_end() {
    play(&[(Bug::LeaderBehindTier, "does not begin at the tier end")], async |site| lose_all_replicas(site, Loss::Process).await);
}

#[test]
fn a_new_replica_copies_only_the_local_part_and_recognizes_the_retry_of_a_tiered_batch() {
    play(&[(Bug::TierProducersIgnored, "the retry is stored")], async |site| {
        let mut writer = Writer::new(&site).await;
        writer.fill(10).await;
        let end = site.await_tiered().await;
        site.keep_local().await;
        // The first new replica gets no batch at all.
        for (new, local) in [(site.scene.outsider, 0), (site.scene.replicas[0], 3)] {
            Writer::new(&site).await.fill(local).await;
            site.move_to(&[new]).await;
            sleep_ms(600).await;
            assert_eq!(site.local_logs(), Vec::from_iter(std::iter::once(end..end + local as i64)));
            assert!(writer.send_last().await == end - 1, "the retry is stored again after a copy of {local} records");
        }
        assert_eq!(site.read_all().await.0, 0);
    });
}

#[test]
fn a_leader_that_lacks_the_producers_stores_no_retry_twice_and_needs_the_store_only_once() {
    play(&[(Bug::TierProducersIgnored, "the retry is stored")], async |site| {
        let (nodes, new) = (site.nodes(), site.scene.replicas[0]);
        site.move_to(&[site.scene.replicas[1]]).await;
        let (mut old, mut active) = (Writer::new(&site).await, Writer::new(&site).await);
        old.fill(10).await;
        let end = site.await_tiered().await;
        site.keep_local().await;
        active.fill(1).await;
        site.store.decide_with(|_| Fate::Refused);
        site.move_to(&[new]).await;
        for loss in [Some(Loss::Process), None] {
            wait_for("the refusal", async || match old.try_last().await {
                Ok(offset) => panic!("the retry is stored again at offset {offset}"),
                Err(failed) => require(failed == Failed::Refused(ErrorCode::NotEnoughReplicas), failed),
            })
            .await;
            // The log itself has this producer's last batch.
            active.fill(1).await;
            if let Some(loss) = loss {
                nodes.kill(new, loss);
                site.await_whole().await;
            }
        }
        site.store.decide_with(|_| Fate::Served);
        assert_eq!(old.send_last().await, end - 1);

        nodes.stop(new);
        wait_for("the stop", async || require(nodes.state(new) == State::Down, "it runs")).await;
        site.store.decide_with(|_| Fate::Refused);
        site.await_whole().await;
        assert_eq!(old.send_last().await, end - 1);
        assert_eq!(Writer::new(&site).await.write(1).await, end + 3);
        site.store.decide_with(|_| Fate::Served);
        assert_eq!(site.read_all().await.0, 0);
    });
}

#[test]
fn a_leader_that_contradicts_the_tier_keeps_its_own_records_in_lost() {
    play(&[], async |site| {
        let (nodes, [first, second, _]) = (site.nodes(), site.scene.replicas);
        site.move_to(&[first, second]).await;
        let mut writer = Writer::new(&site).await;
        writer.fill(4).await;
        let common = site.await_tiered().await;
        site.store.decide_with(|_| Fate::Refused);
        nodes.kill(second, Loss::Process);
        writer.fill(9).await;
        nodes.kill(first, Loss::Process);
        site.book.give_up_from(common);

        site.store.decide_with(|_| Fate::Served);
        nodes.start(second);
        site.elect_unclean(second).await;
        Writer::new(&site).await.fill(3).await;
        let end = site.await_tiered().await;
        nodes.kill(second, Loss::Disk);
        nodes.start(first);
        site.elect_unclean(first).await;
        assert_eq!(site.read_all().await.0, 0);
        assert_eq!(site.local_logs(), Vec::from_iter(std::iter::once(end..end)));

        let lost = site.lost(first);
        let kept = Vec::from_iter(batches(&lost));
        assert_eq!(Vec::from_iter(kept.iter().map(|(header, _)| header.base_offset)), Vec::from_iter(common..common + 9));
        for (_, positions) in kept {
            RawBatch::new(lost[positions].to_vec().into()).validate(Origin::Log).unwrap();
        }
    });
}

#[test]
fn an_open_transaction_stays_out_of_the_tier_and_a_sweep_takes_only_deleted_records() {
    play(&[(Bug::UnstableRecordsUploaded, "is read as Committed"), (Bug::LivePackSwept, "a committed pack is lost")], async |site| {
        let (mut writer, mut aborting) = (Writer::new(&site).await, Transactor::new(&site, "aborting").await);
        writer.fill(8).await;
        site.await_tiered().await;
        let deleted = site.packs();
        aborting.write().await.unwrap();
        writer.fill(8).await;
        sleep_ms(1_200).await;
        site.assert_store_is_whole();
        aborting.end(false).await.unwrap();
        writer.fill(1).await;
        site.await_tiered().await;
        // Inside the aborted batch.
        let start = insist("DeleteRecords", &mut Client::new(site.nodes()), async |client| delete_records(client, 9).await).await;
        wait_for("the sweep", async || require(site.packs().is_disjoint(&deleted), site.packs())).await;
        assert_eq!((start, site.read_all().await.0), (9, 9));
    });
}

#[test]
fn a_transaction_in_the_packs_of_two_leaders_hides_no_later_one() {
    play(&[(Bug::AbortListedPerPack, "and librdkafka: true")], async |site| {
        let mut transactor = Transactor::new(&site, "shop").await;
        transactor.write().await.unwrap();
        site.await_roll().await;
        site.keep_local().await;
        site.scene.set_config(None, "local.retention.bytes", "1").await;
        for commits in [false, true, false, true] {
            transactor.write().await.unwrap();
            transactor.end(commits).await.unwrap();
            if site.leader() != Some(site.scene.outsider) {
                let begins_inside = || site.local_logs().iter().all(|log| log.start == 2);
                wait_for("logs that begin in the transaction", async || require(begins_inside(), site.local_logs())).await;
                site.move_to(&[site.scene.outsider]).await;
            }
        }
        site.scene.set_config(None, "local.retention.ms", "300").await;
        let end = site.await_tiered().await;
        // An answer spans all packs once they are in memory.
        for from in (0..end).rev() {
            site.read(from..end, true).await;
        }
    });
}

#[test]
fn through_an_outage_records_stay_local_and_no_consumer_or_share_group_skips_any() {
    let bugs = [(Bug::LocalDeletionBeforeCommit, "are removed and not uploaded"), (Bug::TierFailureResetsOffset, "OFFSET_OUT_OF_RANGE")];
    play(&bugs, async |site| {
        let (nodes, mut writer) = (site.nodes(), Writer::new(&site).await);
        Client::new(nodes).configure_group(GROUP, &[("share.auto.offset.reset", "earliest")]).await.unwrap();
        site.keep_local().await;
        writer.fill(7).await;
        wait_for("the first pack", async || require(site.entry().end.get() == 6, site.entry())).await;
        // Each replica looks at that pack in its next round.
        sleep_ms(600).await;
        site.store.decide_with(|_| Fate::Refused);
        site.scene.set_config(None, "local.retention.ms", "300").await;
        writer.fill(13).await;
        sleep_ms(1_000).await;
        assert!(site.local_logs().iter().all(|log| *log == (6..20)), "records are removed and not uploaded: {:?}", site.local_logs());
        site.assert_unreadable(0).await;

        let id = TopicPartition { topic: site.image().unwrap().topic_id(TOPIC).unwrap(), partition: 0 };
        let mut session = ShareSession::connect(nodes, &nodes.addresses()[site.leader().unwrap()], (GROUP, "one"), &[id]).await.unwrap();
        session.timeout = Duration::from_secs(15);
        let mut got = Vec::new();
        for _ in 0..8 {
            got.extend(delivered(&session.fetch(100, 300).await.unwrap()));
            sleep_ms(200).await;
        }
        let progress = on_node(nodes, site.scene.outsider, async move |shard| admin::offsets(&shard, GROUP, &[id]).await[0]).await;
        assert_eq!((got.len(), progress.unwrap().unwrap().map(|progress| progress.start_offset)), (0, Some(0)));

        site.store.decide_with(|_| Fate::Served);
        wait_for("all deliveries", async || {
            got.extend(delivered(&session.fetch(100, 300).await.unwrap()));
            require(got.len() >= 20, &got)
        })
        .await;
        assert_eq!(got, Vec::from_iter((0..20).map(|offset| (offset, 1))));
        assert_eq!((site.await_tiered().await, site.read_all().await.0), (20, 0));
    });
}

#[test]
fn lost_metadata_adopt_their_packs_after_a_claim() {
    play(&[], async |site| {
        let (nodes, mut writer) = (site.nodes(), Writer::new(&site).await);
        // `cluster.join` names this node. If all of those are empty, they found a new cluster.
        let survivor = 0;
        site.move_to(&[survivor]).await;
        writer.fill(8).await;
        site.await_tiered().await;
        let old = site.image().unwrap();
        writer.fill(30).await;
        site.await_tiered().await;
        site.keep_local().await;
        writer.fill(2).await;
        nodes.all().for_each(|node| nodes.kill(node, if node == survivor { Loss::Process } else { Loss::Disk }));
        simulated::recover(&nodes.disk(survivor), &DataDir::new("/data"), MetadataImage::clone(&old), BrokerId::new(0)).await.unwrap();
        nodes.start(survivor);
        site.assert_unreadable(8).await;
        assert_eq!(site.entry().end.get(), 8);

        let claim = on_node(nodes, survivor, async |shard| shard.partitions.tiering().unwrap().claim(&shard.image()).await);
        assert_eq!(claim.await, Some(Ok(())));
        assert_eq!((site.await_tiered().await, site.read_all().await.0), (40, 0));
    });
}

#[test]
fn a_copy_of_a_running_cluster_removes_nothing() {
    play(&[(Bug::CopyRemovesObjects, "the copy has removed")], async |site| {
        let mut writer = Writer::new(&site).await;
        writer.fill(14).await;
        site.await_tiered().await;
        let (copy, packs) = (site.nodes().copy(), site.packs());
        copy.start_all();
        insist("DeleteRecords", &mut Client::new(&copy), async |client| delete_records(client, 14).await).await;
        sleep_ms(1_500).await;
        delete_topic(&copy).await;
        sleep_ms(1_500).await;
        assert!(site.packs().is_superset(&packs), "the copy has removed some of {packs:?}");
        // The original still owns the store.
        writer.fill(2).await;
        assert_eq!((site.await_tiered().await, site.read_all().await.0), (16, 0));
        copy.end();
    });
}

#[test]
fn a_copy_of_a_stopped_cluster_removes_nothing_until_it_claims_the_store() {
    play(&[], async |site| {
        Writer::new(&site).await.fill(8).await;
        site.await_tiered().await;
        let (copy, packs) = (site.nodes().copy(), site.packs());
        site.nodes().end();
        copy.all().for_each(|node| copy.disk(node).become_copy());
        copy.start_all();
        delete_topic(&copy).await;
        sleep_ms(3_000).await;
        assert_eq!(site.packs(), packs);
        let claim = on_node(&copy, 0, async |shard| shard.partitions.tiering().unwrap().claim(&shard.image()).await);
        assert_eq!(claim.await, Some(Ok(())));
        wait_for("an empty folder", async || require(site.packs().is_empty(), site.packs())).await;
        copy.end();
    });
}

#[test]
fn a_tier_that_is_switched_off_and_on_begins_at_the_local_start() {
    play(&[], async |site| {
        let mut writer = Writer::new(&site).await;
        writer.fill(10).await;
        site.await_tiered().await;
        site.keep_local().await;
        writer.fill(8).await;
        wait_for("a pack with local records", async || require(site.entry().end.get() > 10, site.entry())).await;
        let old = site.packs();
        site.scene.set_config(None, "remote.log.delete.on.disable", "true").await;
        site.scene.set_config(None, "remote.storage.enable", "false").await;
        site.scene.set_config(None, "remote.storage.enable", "true").await;
        site.scene.set_config(None, "local.retention.ms", "300").await;
        writer.fill(2).await;
        site.await_tiered().await;
        wait_for("an empty old folder", async || require(site.packs().is_disjoint(&old), site.packs())).await;
        assert_eq!(site.read_all().await.0, 10);
    });
}

#[test]
fn uploads_keep_up_with_producers_while_the_latency_objective_is_missed() {
    const BATCHES: i64 = 200;
    play(&[(Bug::UploadsStarve, "the tier has only")], async |site| {
        site.scene.set_config(None, "internal.segment.bytes", "262144").await;
        site.scene.set_cluster_config("latency.objective.ms", "1").await;
        let (leader, began) = (site.leader().unwrap(), site.nodes().now());
        for _ in 0..BATCHES {
            site.scene.produce(leader, -1, 100_000).await.unwrap();
            sleep_ms(10).await;
        }
        let (tiered, took) = (site.entry().end.get(), site.nodes().now() - began);
        assert!(tiered >= BATCHES / 2, "the tier has only {tiered} of {BATCHES} batches after {took:?}");
    });
}

#[test]
fn writes_whose_answers_are_lost_leave_no_copies_and_a_lifted_limit_ends_its_waits() {
    play(&[], async |site| {
        const LIMIT: &str = "remote.log.manager.copy.max.bytes.per.second";
        let mut writer = Writer::new(&site).await;
        let asked = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(0));
        let counted = asked.clone();
        site.store.decide_with(move |name| {
            let is_pack = Folder::of_object(name).is_some();
            counted.fetch_add(is_pack.into(), Relaxed);
            if is_pack { Fate::Unanswered } else { Fate::Served }
        });
        writer.fill(3).await;
        sleep_ms(4_000).await;
        assert!((2..=6).contains(&asked.load(Relaxed)), "the pauses do not grow: {asked:?} requests");
        site.store.decide_with(|_| Fate::Served);
        assert_eq!((site.await_tiered().await, site.packs().len()), (3, 1));

        site.scene.set_cluster_config(LIMIT, "1").await;
        sleep_ms(300).await;
        writer.fill(14).await;
        sleep_ms(1_000).await;
        assert!(site.entry().end.get() < 17, "the limit has no effect");
        site.scene.set_cluster_config(LIMIT, "1000000").await;
        assert_eq!((site.await_tiered().await, site.read_all().await.0), (17, 0));
    });
}
