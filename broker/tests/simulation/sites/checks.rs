//! What must hold between two sites, whatever has happened.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coreline_dataplane::time;
pub(super) use coreline_health::health::standby::Role;

use super::site::Site;
use super::writers::PLAIN;
use super::{Sites, commands, sleep_ms};

impl Sites {
    /// The values in its logs and in its `lost/tails/`.
    pub(super) async fn found_on(&self, site: &Site) -> BTreeSet<String> {
        let mut all = self.host.values(site, false).await;
        all.extend(site.tails(&["tail", "promotion", "doubtful"]));
        all
    }

    fn missing(
        &self,
        acknowledged: usize,
        found: &BTreeSet<String>,
        is_meant: impl Fn(&super::writers::Acknowledged) -> bool,
    ) -> Vec<String> {
        let records = self.book.records.borrow();
        let lacking = records[..acknowledged]
            .iter()
            .filter(|record| is_meant(record) && !found.contains(&record.value) && !self.excused.contains(&record.value));
        lacking.map(|record| format!("{record:?}")).take(3).collect()
    }

    /// Each acknowledged record is on a site or in its `lost/tails/`.
    pub(super) async fn check_records(&self) {
        assert!(self.live.is_up() && self.other.is_up());
        let acknowledged = self.book.records.borrow().len();
        let mut found = self.found_on(&self.live).await;
        if !self.missing(acknowledged, &found, |_| true).is_empty() {
            found.extend(self.found_on(&self.other).await);
        }
        assert_eq!(self.missing(acknowledged, &found, |_| true), [""; 0], "acknowledged records are nowhere");
    }

    /// The live site has all that this site has acknowledged in this time, whether or not a disk was lost since.
    pub(super) async fn check_kept(&self, site: &str, times_ms: Range<i64>, after: &str) {
        // The new site's own transaction may be open, but it lies behind these records.
        let found = self.host.values(&self.live, true).await;
        let records = self.book.records.borrow();
        let is_there = |topic: &str| !self.deleted.contains(topic);
        let lost = records.iter().find(|record| {
            record.site == site && times_ms.contains(&record.at_ms) && is_there(&record.topic) && !found.contains(&record.value)
        });
        assert!(lost.is_none(), "{after} has lost {lost:?}, although it was to keep all up to {}", times_ms.end);
    }

    /// Each transaction of the other site is whole on the live one, with its offset, or absent.
    pub(super) async fn check_transactions(&self) {
        let mut parts = BTreeMap::<usize, usize>::new();
        for number in self.host.values(&self.live, true).await.iter().filter_map(|value| value.split_once(' ')?.0.parse().ok()) {
            *parts.entry(number).or_default() += 1;
        }
        parts.retain(|number, _| self.book.numbers.borrow()[*number] == self.other.name);
        assert_eq!(parts.iter().find(|(_, count)| **count != 2), None, "a transaction is there in part");
        let offset = self.host.offset(&self.live, self.other.name).await;
        assert_eq!(offset, parts.keys().next_back().map(|number| *number as i64), "the offset does not belong to the last transaction");
    }

    /// While its status passes, a standby denies all that its source denied so long ago, and keeps records for as long.
    pub(super) async fn check_rules(&self) {
        let (asked_ms, status) = (time::now_ms(), self.host.status(&self.other).await.unwrap());
        let Some(age_ms) = status.age_ms.filter(|_| status.role == "standby" && status.held_up_by.is_none()) else { return };
        let (here, there) = (self.other.image(), self.live.image());
        let has =
            |image: &coreline_metadata::MetadataImage, user: &str| image.security.acls.iter().any(|acl| *acl == commands::denial(user));
        let allowed = self.denied.iter().find(|(user, since_ms)| *since_ms < asked_ms - age_ms && has(&there, user) && !has(&here, user));
        assert_eq!(allowed, None, "the standby allows what its source denies");
        for image in [here, there] {
            assert_eq!(image.topic_config(PLAIN), None, "a topic has got settings of its own");
        }
    }

    /// Two live sites do not last, and both say so.
    pub(super) async fn check_parted(&self) {
        for _ in 0..120 {
            if self.other.is_locked() {
                for site in [&self.live, &self.other] {
                    let status = self.host.status(site).await.unwrap();
                    assert!(status.held_up_by.is_some(), "{} passes before the rejoin: {status:?}", site.name);
                }
                return;
            }
            sleep_ms(250).await;
        }
        panic!("the old site stays live: {}", self.follow.as_ref().map(super::host::Process::said).unwrap_or_default());
    }

    /// In the end the standby has the live site's records, both pass, and whatever the live site lacks is handed back by default.
    pub(super) async fn check_at_rest(&mut self) {
        self.catch_up().await;
        self.check_rules().await;
        let acknowledged = self.book.records.borrow().len();
        let mut found = self.host.values(&self.live, true).await;
        let all = self.host.values(&self.live, false).await;
        assert_eq!(all.difference(&self.host.values(&self.other, false).await).next(), None, "the standby lacks a record");
        // The last transaction may still be open, and hide those of the other site that follow it.
        found.extend(all.into_iter().filter(|value| !self.tails(&["promotion"]).contains(value)));
        found.extend(self.tails(&["tail"]));
        assert_eq!(
            self.missing(acknowledged, &found, |record| !self.orphaned.contains(&record.value)),
            [""; 0],
            "no hand-back brings these"
        );
        for _ in 0..20 {
            match self.host.status(&self.live).await.unwrap() {
                status if status.held_up_by.is_none() && status.standbys.len() == 1 => return,
                _ => sleep_ms(250).await,
            }
        }
        panic!("the live site does not pass: {:?}", self.host.status(&self.live).await);
    }

    pub(super) fn tails(&self, extensions: &[&str]) -> BTreeSet<String> {
        [&self.live, &self.other].into_iter().flat_map(|site| site.tails(extensions)).collect()
    }
}
