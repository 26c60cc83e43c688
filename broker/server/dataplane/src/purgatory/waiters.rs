//! `Waiters`: those who wait for one watermark, each with its threshold and a key.
//!
//! The first few are in a plain list, which is cheapest for them. Further ones are in an ordered map, so that a step costs little also
//! when tens of thousands of requests wait for one partition.

use std::collections::BTreeMap;

use hashbrown::HashMap;

/// Most waiters of the plain list.
const FEW_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Waiters<T, W> {
    next_key: u64,
    few: Vec<Waiter<T, W>>,
    /// `None` while it would be empty.
    further: Option<Box<Further<T, W>>>,
}

#[derive(Debug)]
struct Waiter<T, W> {
    key: u64,
    at_least: T,
    who: W,
}

#[derive(Debug)]
struct Further<T, W> {
    by_threshold: BTreeMap<(T, u64), W>,
    thresholds: HashMap<u64, T>,
}

impl<T: Copy + Ord, W> Waiters<T, W> {
    pub(super) fn new() -> Waiters<T, W> {
        Waiters { next_key: 0, few: Vec::new(), further: None }
    }

    pub(super) fn len(&self) -> usize {
        self.few.len() + self.further.as_ref().map_or(0, |further| further.thresholds.len())
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.few.is_empty() && self.further.is_none()
    }

    /// Returns its key.
    #[inline]
    pub(super) fn add(&mut self, at_least: T, who: W) -> u64 {
        let key = self.next_key;
        self.next_key += 1;
        if self.few.len() < FEW_MAX {
            self.few.push(Waiter { key, at_least, who });
        } else {
            self.add_further(key, at_least, who);
        }
        key
    }

    #[inline(never)]
    fn add_further(&mut self, key: u64, at_least: T, who: W) {
        let further = self.further.get_or_insert_with(|| Box::new(Further { by_threshold: BTreeMap::new(), thresholds: HashMap::new() }));
        further.by_threshold.insert((at_least, key), who);
        further.thresholds.insert(key, at_least);
    }

    pub(super) fn get_mut(&mut self, key: u64) -> Option<&mut W> {
        if let Some(waiter) = self.few.iter_mut().find(|waiter| waiter.key == key) {
            return Some(&mut waiter.who);
        }
        let further = self.further.as_mut()?;
        further.by_threshold.get_mut(&(*further.thresholds.get(&key)?, key))
    }

    /// Does nothing if the waiter is gone already.
    #[inline]
    pub(super) fn remove(&mut self, key: u64) {
        match self.few.iter().position(|waiter| waiter.key == key) {
            Some(index) => drop(self.few.swap_remove(index)),
            None if self.further.is_some() => self.remove_further(key),
            None => {}
        }
    }

    #[inline(never)]
    fn remove_further(&mut self, key: u64) {
        if let Some(further) = &mut self.further
            && let Some(at_least) = further.thresholds.remove(&key)
        {
            further.by_threshold.remove(&(at_least, key));
        }
        self.further.take_if(|further| further.thresholds.is_empty());
    }

    /// Removes those whose threshold is at most `value`, and passes each to `wake`.
    #[inline]
    pub(super) fn remove_up_to(&mut self, value: T, wake: impl Fn(&W)) {
        self.few.retain(|waiter| {
            let is_reached = waiter.at_least <= value;
            if is_reached {
                wake(&waiter.who);
            }
            !is_reached
        });
        let Some(further) = &mut self.further else { return };
        while let Some(first) = further.by_threshold.first_entry().filter(|first| first.key().0 <= value) {
            further.thresholds.remove(&first.key().1);
            wake(&first.remove());
        }
        self.further.take_if(|further| further.thresholds.is_empty());
    }

    /// Removes and returns those that `is_meant`.
    pub(super) fn take_all(&mut self, is_meant: impl Fn(&W) -> bool) -> Vec<W> {
        let mut taken: Vec<W> = self.few.extract_if(.., |waiter| is_meant(&waiter.who)).map(|waiter| waiter.who).collect();
        if let Some(further) = &mut self.further {
            for ((_, key), who) in further.by_threshold.extract_if(.., |_, who| is_meant(who)) {
                further.thresholds.remove(&key);
                taken.push(who);
            }
        }
        self.further.take_if(|further| further.thresholds.is_empty());
        taken
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use coreline_storage::io::sim::Rng;

    use super::*;

    #[test]
    fn any_number_of_waiters_behaves_like_a_plain_list() {
        for seed in 0..50 {
            let mut random = Rng::new(seed);
            let mut waiters: Waiters<u64, u64> = Waiters::new();
            // The threshold of each key. A waiter is its own key.
            let mut model: BTreeMap<u64, u64> = BTreeMap::new();
            let mut added = 0;
            for _ in 0..2_000 {
                let value = random.below(1_000);
                let (mut ended, expected): (Vec<u64>, Vec<_>) = match random.below(100) {
                    0 => (waiters.take_all(|who| who % 2 == 0), model.extract_if(.., |key, _| key % 2 == 0).collect()),
                    1..4 => {
                        let woken = RefCell::new(Vec::new());
                        waiters.remove_up_to(value, |who| woken.borrow_mut().push(*who));
                        (woken.take(), model.extract_if(.., |_, at_least| *at_least <= value).collect())
                    }
                    4..30 => {
                        let key = added - random.below(100).min(added);
                        assert_eq!(waiters.get_mut(key).copied(), model.remove(&key).map(|_| key), "seed {seed}");
                        waiters.remove(key);
                        continue;
                    }
                    _ => {
                        model.insert(waiters.add(value, added), value);
                        added += 1;
                        continue;
                    }
                };
                ended.sort_unstable();
                assert!(ended.iter().eq(expected.iter().map(|(key, _)| key)), "seed {seed}");
                assert_eq!((waiters.len(), waiters.is_empty()), (model.len(), model.is_empty()), "seed {seed}");
            }
        }
    }
}
