//! Scenes in which the store loses or damages packs. No replica removes the last copy, and one uploads it again.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::planted::bugs::Bug;
use coreline_tier::lease::MARKER;
use coreline_tier::library::Library;
use coreline_tier::memory::Fate;
use coreline_tier::proof::Depth;
use coreline_wire::TopicPartition;

use super::clients::{Transactor, Writer};
use super::scenes::play;
use super::{Site, UNMOUNTED, delete_records, insist, require};
use crate::cluster::client::Client;
use crate::cluster::nodes::Loss;
use crate::cluster::scene::{TOPIC, sleep_ms};
use crate::cluster::share_load::on_node;
use crate::cluster::wait_for;

const LOST: &str = "the store lacks records";

/// What happens to an object.
#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    Removed,
    Cut,
    BitInIndex,
    BitInBatches,
}

impl Harm {
    pub(super) const ALL: [Harm; 4] = [Harm::Removed, Harm::Cut, Harm::BitInIndex, Harm::BitInBatches];

    pub(super) fn strike(self, objects: &mut BTreeMap<String, Vec<u8>>, name: &str) {
        let object = objects.get_mut(name).unwrap();
        let index_bytes = coreline_tier::pack::parse_header(object).unwrap().0 as usize;
        match self {
            Harm::Removed => _ = objects.remove(name),
            Harm::Cut => object.truncate(index_bytes + 70),
            Harm::BitInIndex => object[index_bytes / 2] ^= 1,
            Harm::BitInBatches => object[index_bytes + 70] ^= 1,
        }
    }
}

impl Site {
    /// Writes until there are so many new packs, which the disks keep too. Returns their names once every replica has seen them.
    async fn add_packs(&self, writer: &mut Writer, count: usize) -> Vec<String> {
        self.keep_local().await;
        let mut names = BTreeSet::new();
        let before = self.entry().newest();
        while names.len() < count {
            writer.fill(3).await;
            sleep_ms(350).await;
            let (folder, entry) = self.tier().unwrap();
            names.extend(entry.newest().filter(|name| Some(*name) != before).map(|name| folder.object(name)));
        }
        sleep_ms(500).await;
        Vec::from_iter(names)
    }

    fn harm(&self, harm: Harm, names: &[String]) {
        self.store.with_objects(|objects| names.iter().for_each(|name| harm.strike(objects, name)));
    }

    /// Ends local retention, and checks that the store then has every byte from this offset on.
    async fn release_all(&self, from: i64) -> i64 {
        self.scene.set_config(None, "local.retention.ms", "300").await;
        let end = self.await_tiered().await;
        let (folder, entry) = self.tier().unwrap();
        let lacks = Library::new(self.store.clone()).survey(folder, &entry, from.into()..entry.end, Depth::Bytes).unwrap();
        assert!(lacks.is_empty(), "{LOST} that no replica has: {lacks:?}");
        end
    }
}

#[test]
fn a_replica_removes_only_what_it_has_read_back_and_uploads_the_rest_again() {
    play(&[(Bug::CommitTakenForProof, LOST)], async |site| {
        let (mut writer, mut aborting) = (Writer::new(&site).await, Transactor::new(&site, "aborting").await);
        for (harm, count) in Harm::ALL.into_iter().zip([1, 2, 4, 1]) {
            site.keep_local().await;
            aborting.write().await.unwrap();
            aborting.end(false).await.unwrap();
            let names = site.add_packs(&mut writer, count).await;
            // The new index has less room for the settings than it needs.
            site.scene.set_config(None, "segment.ms", &"9".repeat(6 + count)).await;
            site.harm(harm, &names);
            site.release_all(0).await;
        }
        assert_eq!(site.read_all().await.0, 0);
        site.await_health(true, "").await;
    });
}

#[test]
fn an_emptied_store_is_filled_again_and_older_packs_are_found_when_they_are_put_back() {
    play(&[], async |site| {
        let mut writer = Writer::new(&site).await;
        site.add_packs(&mut writer, 3).await;
        let lost_to = site.release_all(0).await;
        site.add_packs(&mut writer, 6).await;
        let versions = site.store.with_objects(std::mem::take);
        // A renewal of the lease may be under way.
        for _ in 0..10 {
            sleep_ms(20).await;
            site.store.with_objects(|objects| objects.remove(MARKER));
        }
        site.await_health(false, "has no object coreline-tier").await;
        let end = site.release_all(lost_to).await;
        site.read(lost_to..end, true).await;
        site.assert_unreadable(0).await;
        site.await_health(false, "has no remote segment that is known to have offsets 0 to").await;

        site.store.with_objects(|objects| versions.into_iter().for_each(|(name, bytes)| _ = objects.entry(name).or_insert(bytes)));
        assert_eq!(site.read_all().await.0, 0);
        site.await_health(true, "").await;
    });
}

#[test]
fn a_follower_that_cannot_see_the_store_keeps_its_records_and_stays_in_sync() {
    play(&[(Bug::LeadersLocalStartTrusted, "has removed records")], async |site| {
        let (mut writer, blind) = (Writer::new(&site).await, site.scene.replicas[1]);
        site.restart(blind, &[UNMOUNTED]).await;
        let names = site.add_packs(&mut writer, 4).await;
        site.scene.set_config(None, "local.retention.ms", "300").await;
        let empty_logs = || site.local_logs().iter().filter(|log| log.is_empty()).count();
        wait_for("two empty logs", async || require(empty_logs() >= 2, site.local_logs())).await;
        // Its log now ends where the leader's begins.
        site.restart(blind, &[UNMOUNTED]).await;
        assert!(site.scene.replica(blind).unwrap().log.log_start_offset().get() == 0, "node {blind} has removed records");
        site.await_health(false, &format!("tiered storage on node {blind}")).await;

        site.harm(Harm::Removed, &names);
        site.restart(blind, &[]).await;
        site.release_all(0).await;
        assert_eq!(site.read_all().await.0, 0);
    });
}

#[test]
fn a_follower_that_was_outrun_uploads_the_last_copy_before_it_begins_anew() {
    play(&[(Bug::OutrunLogDropped, LOST)], async |site| {
        let (mut writer, away) = (Writer::new(&site).await, site.scene.replicas[1]);
        let names = site.add_packs(&mut writer, 2).await;
        site.nodes().kill(away, Loss::Process);
        site.add_packs(&mut writer, 1).await;
        site.release_all(0).await;
        site.harm(Harm::BitInBatches, &names);
        site.await_whole().await;
        site.release_all(0).await;
    });
}

#[test]
fn a_leader_that_begins_at_the_tier_end_keeps_what_it_cannot_find_in_the_store() {
    play(&[], async |site| {
        let (nodes, [leader, follower, _]) = (site.nodes(), site.scene.replicas);
        site.move_to(&[leader, follower]).await;
        let mut writer = Writer::new(&site).await;
        site.add_packs(&mut writer, 1).await;
        nodes.kill(follower, Loss::Process);
        site.add_packs(&mut writer, 2).await;
        nodes.kill(leader, Loss::Disk);
        site.store.decide_with(|_| Fate::Refused);
        nodes.start(follower);
        site.elect_unclean(follower).await;
        let first = coreline_tier::pack::batches(&site.lost(follower)).next().map(|(header, _)| header.base_offset);
        assert_eq!(first, Some(0));
    });
}

#[test]
fn damage_that_a_client_reports_is_mended_or_named_until_it_is_given_up() {
    play(&[], async |site| {
        let mut writer = Writer::new(&site).await;
        let gone = site.add_packs(&mut writer, 1).await;
        let local_start = site.release_all(0).await;
        let kept = site.add_packs(&mut writer, 1).await;
        let before = site.store.with_objects(|objects| objects[&kept[0]].clone());
        site.harm(Harm::BitInBatches, &[gone[0].clone(), kept[0].clone()]);
        let id = TopicPartition { topic: site.image().unwrap().topic_id(TOPIC).unwrap(), partition: 0 };
        on_node(site.nodes(), site.leader().unwrap(), async move |shard| {
            [0, local_start].into_iter().for_each(|offset| shard.partitions.tiering().unwrap().node.suspect(id, offset.into()));
        })
        .await;
        site.await_health(false, &gone[0]).await;
        let is_mended = || site.store.with_objects(|objects| objects[&kept[0]] == before);
        wait_for("the same pack as before", async || require(is_mended(), "it differs")).await;
        insist("DeleteRecords", &mut Client::new(site.nodes()), async |client| delete_records(client, local_start).await).await;
        site.await_health(true, "").await;
    });
}
