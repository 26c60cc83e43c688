//! A transaction that stays open while other operations run, with records in one topic and perhaps an offset of another.

use coreline_testkit::transactor::Transactor;

use super::model::Fate;
use super::site::Site;
use super::world::World;

/// The transactional id, and the group that commits its offsets in transactions.
pub(super) const TRANSACTIONAL: &str = "payments";

const TIMEOUT_MS: i32 = 900_000;

pub(super) struct Transaction {
    transactor: Transactor,
    /// The offset of partition 0 that the commit will set, unless its topic is deleted first.
    pub(super) offset: Option<PendingOffset>,
}

pub(super) struct PendingOffset {
    pub(super) topic: String,
    offset: i64,
    /// Those of the topic when the offset was sent.
    partitions: usize,
}

impl World {
    /// Ends the open transaction of the topic's site, or else begins one.
    pub(super) fn turn_transaction(&mut self, name: &str) {
        if self.site(name).transaction.is_some() {
            let commits = self.chance(2);
            self.tell(if commits { "commit" } else { "abort" });
            return self.site(name).end_transaction(commits);
        }
        let is_tv2 = self.chance(2);
        let mut transactor = Transactor::start(&self.site(name).cluster.sockets, TRANSACTIONAL, is_tv2, TIMEOUT_MS).unwrap();
        let has_records = !self.chance(4);
        for _ in 0..if has_records { 3 } else { 0 } {
            let key = self.draw_key();
            let partition = key % self.topic(name).partitions.len();
            let mut stored = self.draw_record(key);
            stored.offset = transactor.write_record(name, partition as i32, Some(&stored.key), stored.value.as_deref()).unwrap();
            self.remember(name, partition, stored, Fate::Open);
        }
        let mut offset = None;
        if !has_records || self.chance(2) {
            let neighbours = Vec::from_iter(self.site(name).topics.keys().cloned());
            let topic = self.pick(&neighbours);
            let pending = PendingOffset { offset: self.draw_offset(&topic, 0), partitions: self.topic(&topic).partitions.len(), topic };
            transactor.write_offset(&pending.topic, pending.offset).unwrap();
            self.tell(&format!("with offset {} of {}-0", pending.offset, pending.topic));
            offset = Some(pending);
        }
        self.site(name).transaction = Some(Transaction { transactor, offset });
    }
}

impl Site {
    /// Ends the open transaction, if there is one, and waits for its markers.
    pub(super) fn end_transaction(&mut self, commits: bool) {
        let Some(mut transaction) = self.transaction.take() else { return };
        transaction.transactor.end(commits).unwrap();
        self.cluster.wait_for("the markers", |_| match transaction.transactor.state() {
            Ok(state) if state.starts_with("Complete") => Ok(()),
            other => Err(format!("{other:?}")),
        });
        for topic in self.topics.values_mut() {
            topic.end_transaction(if commits { Fate::Committed } else { Fate::Aborted });
        }
        if let Some(pending) = transaction.offset.filter(|_| commits) {
            let topic = self.topics.get_mut(&pending.topic).unwrap();
            topic.start_from(TRANSACTIONAL, pending.partitions);
            topic.offsets.entry(TRANSACTIONAL.to_owned()).or_default().insert(0, pending.offset);
        }
    }
}
