//! Single situations between two sites, each with a known outcome.

use std::time::Duration;

use coreline_client::{To, topic_name};
use coreline_dataplane::time;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

use super::checks::Role;
use super::commands::{Command, Pace};
use super::writers::PLAIN;
use super::{Sites, create, simulate, sleep_ms};

fn play(nodes: [usize; 2], scene: impl AsyncFn(&mut Sites) + Copy + 'static) {
    for seed in crate::seeds::seeds(1) {
        simulate(seed, async move {
            let mut sites = Sites::new(seed, nodes).await;
            scene(&mut sites).await;
            sites.end()
        });
    }
}

impl Sites {
    async fn write(&self, site: &super::Site, topic: &str, count: usize) {
        let mut pauses = std::iter::repeat_n(Duration::from_millis(5), count);
        self.book.write(site, topic, || pauses.next()).await.unwrap();
    }

    /// Waits until the status of a site fails with these words.
    async fn is_held_up(&self, site: &super::Site, words: &str) {
        let began = time::now();
        while let status = self.host.status(site).await
            && !status.as_ref().and_then(|status| status.held_up_by.as_ref()).is_some_and(|why| why.contains(words))
        {
            assert!(time::now() - began < Duration::from_secs(60), "{} does not say {words:?}: {status:?}", site.name);
            sleep_ms(500).await;
        }
    }

    async fn take_over(&mut self) -> String {
        self.live.is_cut_off.set(true);
        let said = self.host.command(Command::TakeOver, (&self.live, &self.other)).await.unwrap();
        self.exchange();
        self.other.is_cut_off.set(false);
        said
    }
}

#[test]
fn swapped_addresses_are_refused_with_a_question_and_without_harmful_advice() {
    play([1, 1], async |sites| {
        sites.write(&sites.live, PLAIN, 4).await;
        let swapped = (&sites.other, &sites.live);
        let follow = sites.host.command(Command::Follow, swapped).await.unwrap_err();
        assert!(follow.contains("swapped") && !follow.contains("rejoin"), "{follow}");
        assert!(sites.host.command(Command::Rejoin, swapped).await.unwrap_err().contains("nothing in common"));
        sites.host.deny(&sites.other, "guest").await.unwrap();
        let follow = sites.host.command(Command::Follow, (&sites.live, &sites.other)).await.unwrap_err();
        assert!(follow.contains("has 1 ACL") && !sites.live.is_locked() && !sites.other.is_locked(), "{follow}");
    });
}

#[test]
fn a_promotion_by_mistake_is_taken_back_only_with_the_option_that_names_the_harm() {
    play([1, 1], async |sites| {
        sites.catch_up().await;
        sites.take_over().await;
        sites.write(&sites.live, PLAIN, 2).await;
        sites.check_parted().await;
        let (meant, mistaken) = (sites.other.clone(), sites.live.clone());
        for (command, to) in [(Command::Rejoin, &mistaken), (Command::TakeOver, &meant), (Command::Switch, &meant)] {
            let from = if to.name == meant.name { &mistaken } else { &meant };
            assert!(sites.host.command(command, (from, to)).await.is_err() && !mistaken.is_locked(), "{command:?}");
        }
        sites.host.command(Command::Discard, (&meant, &mistaken)).await.unwrap();
        sites.exchange();
        assert_eq!(mistaken.tails(&["tail"]).len(), 2);
        sites.check_at_rest().await;
    });
}

#[test]
fn a_rejoin_that_has_cut_nothing_can_be_cancelled() {
    play([1, 1], async |sites| {
        sites.catch_up().await;
        sites.follow = None;
        sites.take_over().await;
        sites.write(&sites.other, PLAIN, 2).await;
        let rejoin = sites.host.begin(Command::Rejoin, (&sites.live, &sites.other), Pace::default());
        while !sites.other.is_locked() {
            sleep_ms(1).await;
        }
        drop(rejoin);
        assert_eq!(sites.host.status(&sites.other).await.unwrap().state, Role::Rejoining);
        sites.host.command(Command::Cancel, (&sites.live, &sites.other)).await.unwrap();
        sites.write(&sites.other, PLAIN, 2).await;
        sites.host.command(Command::Rejoin, (&sites.live, &sites.other)).await.unwrap();
        assert!(sites.host.command(Command::Cancel, (&sites.live, &sites.other)).await.is_err());
        assert_eq!(sites.other.tails(&["tail"]).len(), 4);
    });
}

#[test]
fn both_sites_fail_once_the_standby_is_too_old_and_the_live_one_can_forget_it() {
    play([1, 1], async |sites| {
        sites.pace.point_every = Duration::from_secs(3_600);
        sites.catch_up().await;
        sleep_ms(20_000).await;
        for site in [&sites.live, &sites.other] {
            let status = sites.host.status(site).await.unwrap();
            assert!(status.held_up_by.is_none() && status.age_ms.is_some_and(|ms| (20_000..25_000).contains(&ms)), "{status:?}");
        }
        sites.is_held_up(&sites.other, "older than the 30 s of standby.age.max.ms").await;
        sites.is_held_up(&sites.live, "older than the 30 s").await;
        sites.follow = None;
        sites.is_held_up(&sites.live, "nothing was heard of it").await;
        let live = sites.live.settings();
        sites.host.run(move || coreline_transfer::standby::forget(live, None).is_ok()).await;
        assert_eq!(sites.host.status(&sites.live).await.unwrap().held_up_by, None);
    });
}

#[test]
fn a_trim_is_followed_only_once_a_recovery_point_has_it() {
    play([1, 1], async |sites| {
        sites.write(&sites.live, PLAIN, 6).await;
        sites.pace.point_every = Duration::from_secs(10);
        sites.catch_up().await;
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(PLAIN))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(2)]);
        let request = DeleteRecordsRequest::default().with_timeout_ms(5_000).with_topics(vec![topic]);
        sites.host.ask(&sites.live, move |cluster| cluster.call(&To::Any, |_| request).map(drop)).await.unwrap();
        sleep_ms(3_000).await;
        assert_eq!([sites.host.values(&sites.live, true).await.len(), sites.host.values(&sites.other, true).await.len()], [4, 6]);
        sites.catch_up().await;
        sleep_ms(1_000).await;
        assert_eq!(sites.host.values(&sites.other, true).await.len(), 4);
    });
}

#[test]
fn a_partition_without_a_leader_stops_neither_the_points_nor_the_takeover() {
    play([3, 3], async |sites| {
        sites.live.client().create_topic("single", 3, 1, &[]).await.unwrap();
        sites.catch_up().await;
        sites.other.cut_power_of(2);
        sleep_ms(20_000).await;
        sites.write(&sites.live, PLAIN, 2).await;
        sites.host.commit(&sites.live, vec!["group".to_owned()], PLAIN, 1).await.unwrap();
        sleep_ms(5_000).await;
        let said = sites.take_over().await;
        assert!(said.contains("partitions without a leader") && said.contains("single"), "{said}");
        assert!(sites.host.offset(&sites.live, "group").await >= Some(1));
    });
}

/// Virtual time makes both figures counts: of bytes, and of round trips.
#[test]
fn idle_topics_cost_no_traffic_and_groups_no_round_trips() {
    play([1, 1], async |sites| {
        let mut rates = Vec::new();
        for topics in [0, 50] {
            for number in 0..topics {
                create(&sites.live, &format!("idle{number}"), 2, &[]).await;
            }
            sites.catch_up().await;
            sleep_ms(2_000).await;
            let before = sites.live.carried.get();
            sleep_ms(4_000).await;
            rates.push((sites.live.carried.get() - before) / 4);
        }
        assert!(rates[1] < rates[0] + rates[0] / 10, "bytes a second without and with idle topics: {rates:?}");
        sites.write(&sites.live, PLAIN, 4).await;
        let groups = Vec::from_iter((0..200).map(|number| format!("group{number}")));
        sites.follow = None;
        sites.other.round_trip.set(Duration::from_millis(40));
        sites.host.commit(&sites.live, groups, PLAIN, 2).await.unwrap();
        let said = sites.host.command(Command::Switch, (&sites.live, &sites.other)).await.unwrap();
        let seconds: f64 = said.split_once("no site took writes for ").and_then(|(_, rest)| rest.split_once(' ')?.0.parse().ok()).unwrap();
        assert!(seconds / 0.04 < 70.0, "{said}");
        assert_eq!(sites.host.offset(&sites.other, "group199").await, Some(2));
    });
}
