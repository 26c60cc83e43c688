//! `Usage`: the figures of a connection or a client, in all and in the last two periods, also by topic. Pure.

use std::cmp::Reverse;
use std::ops::AddAssign;

use coreline_health::clients::{Counts, LastError};
use coreline_wire::TopicId;
use hashbrown::HashMap;

use super::{Row, TopicRef, Who};

/// The bytes of further topics count only for the client as a whole.
const TOPICS_MAX: usize = 256;

pub(crate) type Error = LastError<&'static str, TopicRef>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    pub(super) since_ms: u64,
    pub(super) counts: Tally<Counts>,
    topics: HashMap<TopicId, Tally<TopicBytes>>,
    has_uncounted_topics: bool,
    pub(super) last_error: Option<Error>,
}

/// Bytes of record batches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopicBytes {
    pub(super) written: u64,
    pub(super) read: u64,
}

/// A sum, and its shares of two periods. It ages when it is used, so no timer has to visit it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally<T> {
    pub(super) total: T,
    period: u64,
    current: T,
    previous: T,
}

impl Usage {
    pub(super) fn since(since_ms: u64) -> Usage {
        Usage { since_ms, ..Usage::default() }
    }

    pub(super) fn add_topic(&mut self, topic: TopicId, bytes: Tally<TopicBytes>) {
        if self.topics.len() < TOPICS_MAX || self.topics.contains_key(&topic) {
            self.topics.entry(topic).or_default().add(bytes);
        } else {
            self.has_uncounted_topics = true;
        }
    }

    pub(super) fn add(&mut self, other: Usage) {
        self.since_ms = self.since_ms.min(other.since_ms);
        self.counts.add(other.counts);
        other.topics.into_iter().for_each(|(topic, bytes)| self.add_topic(topic, bytes));
        self.has_uncounted_topics |= other.has_uncounted_topics;
        other.last_error.into_iter().for_each(|error| Error::keep_newer(&mut self.last_error, error));
    }

    /// The work of [`Usage::row`], in steps of a `Pace`.
    pub(super) fn steps(&self) -> usize {
        4 + self.topics.len() / 8
    }

    /// With a topic, the row has only the bytes of that one.
    pub(super) fn row(&self, who: Who, last_ms: u64, period: u64, topic: Option<TopicId>) -> Row {
        let (mut total, mut recent) = (self.counts.total, self.counts.recent(period));
        let of_topic = topic.map(|topic| self.topics.get(&topic));
        if let Some(bytes) = of_topic.map(|bytes| bytes.copied().unwrap_or_default()) {
            for (counts, bytes) in [(&mut total, bytes.total), (&mut recent, bytes.recent(period))] {
                (counts.bytes_in, counts.bytes_out) = (bytes.written, bytes.read);
            }
        }
        let mut topics = Vec::from_iter(self.topics.iter().map(|(id, bytes)| (Reverse(bytes.total.written + bytes.total.read), *id)));
        topics.sort_unstable();
        Row {
            who,
            connection: None,
            software: None,
            since_ms: self.since_ms,
            last_ms,
            total,
            recent,
            last_error: self.last_error.clone(),
            topics: topics.iter().map(|(_, id)| *id).collect(),
            has_topic: if matches!(of_topic, Some(None)) { (!self.has_uncounted_topics).then_some(false) } else { Some(true) },
        }
    }
}

impl<T: Copy + Default + AddAssign> Tally<T> {
    pub(super) fn of(period: u64, amount: T) -> Tally<T> {
        Tally { total: amount, period, current: amount, previous: T::default() }
    }

    pub(super) fn add(&mut self, other: Tally<T>) {
        let other = other.at(self.period);
        *self = self.at(other.period);
        self.total += other.total;
        self.current += other.current;
        self.previous += other.previous;
    }

    /// The share of this period and of the one before it.
    fn recent(&self, period: u64) -> T {
        let Tally { mut current, previous, .. } = self.at(period);
        current += previous;
        current
    }

    /// It never goes back: a connection may come from a shard that has begun a period a moment earlier.
    fn at(&self, period: u64) -> Tally<T> {
        match period.saturating_sub(self.period) {
            0 => *self,
            age => Tally { total: self.total, period, current: T::default(), previous: if age == 1 { self.current } else { T::default() } },
        }
    }
}

impl AddAssign for TopicBytes {
    fn add_assign(&mut self, other: TopicBytes) {
        self.written += other.written;
        self.read += other.read;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_keeps_two_periods_apart_and_all_in_its_total() {
        let mut tally = Tally::<u64>::default();
        [(5, 1), (7, 10), (8, 100), (7, 1_000), (2, 10_000)].into_iter().for_each(|(period, amount)| tally.add(Tally::of(period, amount)));
        assert_eq!((tally.total, [8, 9, 10].map(|period| tally.recent(period))), (11_111, [1_110, 100, 0]));
    }

    #[test]
    fn beyond_its_topics_it_cannot_tell() {
        let (mut usage, id) = (Usage::default(), |n: usize| TopicId((n as u128).to_be_bytes()));
        let who = Who { client_id: String::new(), user: String::new(), address: [127, 0, 0, 1].into() };
        let ask = |usage: &Usage, n| Some(usage.row(who.clone(), 0, 0, Some(id(n)))).map(|row| (row.has_topic, row.recent.bytes_in));
        (0..TOPICS_MAX).for_each(|n| usage.add_topic(id(n), Tally::of(0, TopicBytes { written: n as u64, read: 0 })));
        assert_eq!((ask(&usage, 7), ask(&usage, 999)), (Some((Some(true), 7)), Some((Some(false), 0))));
        usage.add_topic(id(999), Tally::default());
        assert_eq!((ask(&usage, 999), usage.topics.len()), (Some((None, 0)), TOPICS_MAX));
    }
}
