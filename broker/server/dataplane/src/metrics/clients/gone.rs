//! `Gone`: the figures that a shard's ended connections have left, by client, within a fixed size. Pure.
//!
//! When it is full, a new client takes the place of the lightest one and inherits its rank (Space-Saving, by Metwally and others). So a
//! client with more than one in [`CLIENTS_MAX`] of the bytes stays, even if each of its connections is as light as those of a flood.
//! Bytes lose half of their weight each minute, so that the heavy clients of the past leave room for those of now.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use coreline_health::clients::KEPT_MS;
use coreline_wire::TopicId;

use super::usage::Usage;
use super::{Row, Who};

/// About 2 MB, if they use few topics.
const CLIENTS_MAX: usize = 2_048;
const HALF_LIFE_MS: f64 = 60_000.0;

#[derive(Debug, Default)]
pub(crate) struct Gone {
    clients: BTreeMap<Rc<Who>, Box<Entry>>,
    /// By the bits of their ranks, which are not negative and so have the same order.
    ranks: BTreeSet<(u64, Rc<Who>)>,
    forgotten_at_ms: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    usage: Usage,
    software: Option<String>,
    last_ms: u64,
    /// The logarithm of its bytes, each doubled for every half-life before it came. The number itself would overflow within a day.
    rank: f64,
}

impl Gone {
    pub(crate) fn add(&mut self, who: Who, software: Option<String>, usage: Usage, now_ms: u64) {
        let (who, added) = (Rc::new(who), (usage.counts.total.bytes() as f64 + 1.0).log2() + now_ms as f64 / HALF_LIFE_MS);
        let mut entry = self.remove(&who).unwrap_or_else(|| {
            let rank = self.make_room(now_ms);
            Box::new(Entry { usage: Usage::since(usage.since_ms), software: None, last_ms: now_ms, rank })
        });
        entry.usage.add(usage);
        (entry.software, entry.last_ms) = (software.or(entry.software.take()), now_ms);
        entry.rank = entry.rank.max(added) + (1.0 + (-(entry.rank - added).abs()).exp2()).log2();
        self.ranks.insert((entry.rank.to_bits(), Rc::clone(&who)));
        self.clients.insert(who, entry);
    }

    /// Returns the rank that a new client begins with.
    fn make_room(&mut self, now_ms: u64) -> f64 {
        let Some((_, lightest)) = self.ranks.first().filter(|_| self.clients.len() >= CLIENTS_MAX).cloned() else { return 0.0 };
        self.forgotten_at_ms = Some(now_ms);
        self.remove(&lightest).map_or(0.0, |entry| entry.rank)
    }

    fn remove(&mut self, who: &Who) -> Option<Box<Entry>> {
        let (who, entry) = self.clients.remove_entry(who)?;
        self.ranks.remove(&(entry.rank.to_bits(), who));
        Some(entry)
    }

    /// Whether it lacks a client that it should still have.
    pub(crate) fn has_forgotten(&self, now_ms: u64) -> bool {
        self.forgotten_at_ms.is_some_and(|ms| now_ms < ms + KEPT_MS)
    }

    /// The client that follows another in the order of their names, or the first. It may change between two calls.
    pub(crate) fn after(&self, other: Option<&Who>) -> Option<Rc<Who>> {
        self.clients
            .range::<Who, _>((other.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
            .next()
            .map(|(who, _)| Rc::clone(who))
    }

    /// Removes a client if its time is over.
    pub(crate) fn expire(&mut self, who: &Who, now_ms: u64) {
        if self.clients.get(who).is_some_and(|entry| now_ms >= entry.last_ms + KEPT_MS) {
            self.remove(who);
        }
    }

    /// The figures of a client, and the steps that they have taken.
    pub(crate) fn row(&self, who: &Who, period: u64, topic: Option<TopicId>) -> Option<(Row, usize)> {
        let Entry { usage, software, last_ms, .. } = &**self.clients.get(who)?;
        Some((Row { software: software.clone(), ..usage.row(who.clone(), *last_ms, period, topic) }, usage.steps()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Meter;
    use super::*;

    fn who(client_id: &str) -> Who {
        Who { client_id: client_id.into(), user: String::new(), address: [127, 0, 0, 1].into() }
    }

    fn leave(gone: &mut Gone, client_id: &str, bytes: usize, now_ms: u64) {
        let meter = Meter::default();
        meter.request(bytes);
        gone.add(who(client_id), None, meter.take(true, now_ms).expect("it had a request"), now_ms);
    }

    fn bytes(gone: &Gone, client_id: &str) -> Option<u64> {
        gone.row(&who(client_id), 0, None).map(|(row, _)| row.total.bytes_in)
    }

    #[test]
    fn a_flood_of_ids_hides_neither_a_heavy_client_nor_one_with_many_light_connections() {
        let (mut gone, year_ms) = (Gone::default(), 365 * 86_400_000);
        // Those of ten minutes ago were far heavier than any connection of now.
        (0..CLIENTS_MAX).for_each(|n| leave(&mut gone, &format!("old-{n}"), 100_000, year_ms - 600_000));
        assert!(!gone.has_forgotten(year_ms));
        leave(&mut gone, "bulk", 1_000_000, year_ms);
        for n in 0..20_000 {
            leave(&mut gone, &n.to_string(), 100, year_ms + n);
            if n % 500 == 0 {
                leave(&mut gone, "often", 100, year_ms + n);
            }
        }
        assert_eq!((bytes(&gone, "bulk"), bytes(&gone, "often"), bytes(&gone, "0")), (Some(1_000_000), Some(4_000), None));
        assert_eq!((gone.clients.len(), gone.ranks.len(), gone.has_forgotten(year_ms + 20_000)), (CLIENTS_MAX, CLIENTS_MAX, true));
    }

    #[test]
    fn a_client_stays_for_15_minutes_after_its_last_connection() {
        let mut gone = Gone::default();
        [1_000, 5_000].into_iter().for_each(|now_ms| leave(&mut gone, "a", 10, now_ms));
        gone.expire(&who("a"), 4_999 + KEPT_MS);
        assert_eq!(bytes(&gone, "a"), Some(20));
        gone.expire(&who("a"), 5_000 + KEPT_MS);
        assert!(gone.after(None).is_none() && gone.ranks.is_empty());
    }
}
