//! `Subscription`: the partitions that a connection fetches, kept from one fetch to the next. Pure.
//!
//! A partition whose consumer is at its end is *watched*: it is in the watch list of its owner shard (`partition/read/watch_list.rs`), and
//! costs a fetch nothing until that shard has news of it. All others are *unsettled*, and the next fetch reads them.
//!
//! Three numbers find things here: a `slot` is the key of an entry, an `owner` is an index in `owners`, and an `index` is one in that
//! owner's watch list.

use std::sync::Arc;

use coreline_storage::log::Reader;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use hashbrown::HashMap;
use slab::Slab;

use super::watches::Watch;
use crate::fetch_session::{FetchKey, FetchWant};
use crate::partition::messages::{Ends, FetchPart, Source};
use crate::partition::read::watch_list::{Change, ListId};
use crate::purgatory::marks::Marks;
use crate::runtime::ShardId;
use crate::shard::consumers::CountedConsumer;
use crate::spare::List;

/// The connection's own shard is the first of the owners.
pub(super) const OWN: usize = 0;

/// The partitions of one connection. Between fetches each entry is either watched or unsettled.
pub(super) struct Subscription {
    pub(super) entries: Slab<Entry>,
    /// Without the second entry of a partition that a request names twice.
    by_key: HashMap<FetchKey, usize>,
    /// The entries of the response, in its order.
    pub(super) listing: Vec<usize>,
    /// While a request names all its partitions: so many it has named. The rest of `listing` is from the last response.
    listed: usize,
    /// Counts the requests that name all their partitions.
    listings: u64,
    /// The slots that the next fetch has to look at.
    unsettled: Marks,
    /// First [`OWN`], then the others in the order in which they were first needed.
    pub(super) owners: Vec<Owner>,
    pub(super) basis: Basis,
    /// The session that has exactly these partitions, and the epoch of its next request. It was told the ends of the watched ones.
    pub(super) session: Option<(i32, i32)>,
    /// The byte limit that the watches were given.
    pub(super) max_bytes: i32,
    _counted: CountedConsumer,
}

/// What the entries were resolved and read by. If any of it changes, all are read again.
pub(super) struct Basis {
    /// The value of `Shard::metadata_generation`, which stands for ACLs, leaders, owners and settings.
    pub(super) metadata_generation: u64,
    pub(super) rack: String,
    pub(super) is_follower: bool,
    pub(super) committed_only: bool,
    pub(super) reader: Reader,
}

/// One partition of a subscription.
pub(super) struct Entry {
    pub(super) key: FetchKey,
    pub(super) want: FetchWant,
    /// The partition, or why it cannot be read.
    pub(super) target: Result<TopicPartition, ErrorCode>,
    source: Source,
    /// Set exactly if `target` is a partition.
    pub(super) home: Option<Home>,
    /// What the last response has said, or the present fetch has found. Without them it is resolved again.
    pub(super) ends: Option<Ends>,
    /// Its owner's list has it with `want` and `ends`, or will with the next changes.
    is_watched: bool,
    /// Its row in the present fetch.
    pub(super) row: Option<usize>,
    /// The number of the last listing that has named it, and its index in that listing.
    listed_in: u64,
    pub(super) listed_at: usize,
}

/// Where an entry is in the watch lists: `owners[owner].slots[index]` is its slot.
#[derive(Clone, Copy)]
pub(super) struct Home {
    pub(super) owner: usize,
    index: usize,
}

/// The partitions that one shard owns.
pub(super) struct Owner {
    pub(super) shard: ShardId,
    pub(super) list: Arc<ListId>,
    /// The slot of the entry at each index of the list.
    pub(super) slots: Slab<usize>,
    /// The indexes whose entries the owner does not know as they are now.
    changed: Marks,
    /// The number of its watched entries, at most `slots.len()`.
    pub(super) watched: usize,
    pub(super) watch: Watch,
}

/// Where an entry is read.
pub(super) struct Location {
    pub(super) partition: TopicPartition,
    pub(super) owner: ShardId,
    pub(super) source: Source,
}

impl Subscription {
    /// One without partitions. It holds `counted` for as long as it lives.
    pub(super) fn new(own_shard: ShardId, counted: CountedConsumer) -> Subscription {
        Subscription {
            entries: Slab::new(),
            by_key: HashMap::new(),
            listing: Vec::new(),
            listed: 0,
            listings: 0,
            unsettled: Marks::default(),
            owners: vec![Owner::new(own_shard)],
            basis: Basis {
                metadata_generation: 0,
                rack: String::new(),
                is_follower: false,
                committed_only: false,
                reader: Reader::Copying,
            },
            session: None,
            max_bytes: 0,
            _counted: counted,
        }
    }

    /// Adds or changes a partition, and returns its entry.
    pub(super) fn want(&mut self, key: &FetchKey, want: FetchWant) -> usize {
        match self.by_key.get(key) {
            Some(&slot) => self.change(slot, want),
            None => {
                let slot = self.add(key, want);
                self.by_key.insert(key.clone(), slot);
                slot
            }
        }
    }

    /// Removes a partition.
    pub(super) fn forget(&mut self, key: &FetchKey) {
        if let Some(&slot) = self.by_key.get(key) {
            self.remove(slot);
        }
    }

    /// Begins a list of all partitions: [`Subscription::list`] for each, [`Subscription::end_listing`], [`Subscription::remove_unlisted`].
    #[inline]
    pub(super) fn begin_listing(&mut self) {
        self.listings += 1;
        self.listed = 0;
        self.session = None;
        // `list_again` could otherwise keep the second entry of a partition without the first, which `by_key` points to.
        if self.has_doubles() {
            self.listing.clear();
        }
    }

    /// The next partition of the list. Returns its entry.
    pub(super) fn list(&mut self, key: &FetchKey, want: FetchWant) -> usize {
        let slot = match self.by_key.get(key) {
            // The request names the partition twice, and gets two answers.
            Some(&slot) if self.entries[slot].listed_in == self.listings => self.add(key, want),
            Some(&slot) => self.change(slot, want),
            None => self.want(key, want),
        };
        match self.listing.get_mut(self.listed) {
            Some(earlier) => *earlier = slot,
            None => self.listing.push(slot),
        }
        self.note_listed(slot)
    }

    /// The same without a lookup, if it is the partition that the last response had at this index.
    #[inline]
    pub(super) fn list_again(&mut self, is_it: impl FnOnce(&FetchKey) -> bool, want: FetchWant) -> Option<usize> {
        let slot = *self.listing.get(self.listed)?;
        self.entries.get(slot).filter(|entry| entry.listed_in != self.listings && is_it(&entry.key))?;
        self.change(slot, want);
        Some(self.note_listed(slot))
    }

    #[inline]
    fn note_listed(&mut self, slot: usize) -> usize {
        let entry = &mut self.entries[slot];
        entry.listed_in = self.listings;
        entry.listed_at = self.listed;
        self.listed += 1;
        slot
    }

    /// Drops what is left of the last response from the listing.
    pub(super) fn end_listing(&mut self) {
        self.listing.truncate(self.listed);
        debug_assert!(self.listing.len() <= self.entries.len(), "{} of {} entries are listed", self.listing.len(), self.entries.len());
    }

    /// Whether entries are left that the list has not named.
    pub(super) fn has_unlisted(&self) -> bool {
        self.entries.len() > self.listing.len()
    }

    /// Removes the entry in a slot, if there is one that the list has not named.
    pub(super) fn remove_unlisted(&mut self, slot: usize) {
        if self.entries.get(slot).is_some_and(|entry| entry.listed_in != self.listings) {
            self.remove(slot);
        }
    }

    /// Whether a partition has two entries, which a session would make one.
    pub(super) fn has_doubles(&self) -> bool {
        self.entries.len() > self.by_key.len()
    }

    /// Has an entry resolved and read by the next fetch.
    #[inline]
    pub(super) fn doubt(&mut self, slot: usize) {
        self.unwatch(slot);
        self.entries[slot].ends = None;
        self.unsettled.mark(slot);
    }

    /// The next entry that a request has changed, or that the last fetch has not left at its end.
    #[inline]
    pub(super) fn next_unsettled(&mut self) -> Option<usize> {
        self.unsettled.pop()
    }

    /// Says where an entry that is not watched is read, or why it cannot be.
    pub(super) fn locate(&mut self, slot: usize, location: Result<Location, ErrorCode>) {
        let owner = location.as_ref().ok().map(|location| self.owner_of(location.owner));
        if self.entries[slot].home.map(|home| home.owner) != owner {
            self.leave_home(slot);
            self.entries[slot].home = owner.map(|owner| Home { owner, index: self.owners[owner].slots.insert(slot) });
        }
        let entry = &mut self.entries[slot];
        assert!(!entry.is_watched, "a watched partition is located again");
        entry.source = location.as_ref().map_or(Source::Leader, |location| location.source);
        entry.target = location.map(|location| location.partition);
    }

    /// What the owner of an entry is asked.
    #[inline]
    pub(super) fn part(&self, slot: usize) -> Option<FetchPart> {
        let Entry { want, target, source, .. } = self.entries[slot];
        let Basis { committed_only, reader, .. } = self.basis;
        Some(FetchPart { partition: target.ok()?, want, source, committed_only, reader })
    }

    /// The known ends of an entry, if its consumer has nothing to read before them.
    #[inline]
    pub(super) fn reached_ends(&self, slot: usize) -> Option<Ends> {
        self.entries[slot].ends.filter(|ends| self.part(slot).is_some_and(|part| ends.are_reached_by(&part)))
    }

    /// Has the owner of a located entry watch whether these ends are right.
    #[inline(always)]
    pub(super) fn watch(&mut self, slot: usize, ends: Ends) {
        let entry = &mut self.entries[slot];
        let was_watched = std::mem::replace(&mut entry.is_watched, true);
        if entry.ends.replace(ends) != Some(ends) || !was_watched {
            let Home { owner, index } = entry.home.expect("only a partition with an owner has ends");
            let owner = &mut self.owners[owner];
            owner.watched += usize::from(!was_watched);
            debug_assert!(owner.watched <= owner.slots.len(), "{} of {} entries are watched", owner.watched, owner.slots.len());
            owner.changed.mark(index);
        }
    }

    /// Takes an entry out of its owner's list.
    #[inline(always)]
    pub(super) fn unwatch(&mut self, slot: usize) {
        let entry = &mut self.entries[slot];
        if let Some(Home { owner, index }) = entry.home
            && entry.is_watched
        {
            entry.is_watched = false;
            let owner = &mut self.owners[owner];
            owner.watched -= 1;
            owner.changed.mark(index);
        }
    }

    /// Ends the fetch for an entry with a row. `ends` are those that the client was told. False if the entry stays unsettled.
    #[inline]
    pub(super) fn settle(&mut self, slot: usize, ends: Option<Ends>) -> bool {
        self.entries[slot].row = None;
        match ends.filter(|ends| self.part(slot).is_some_and(|part| ends.are_reached_by(&part))) {
            Some(ends) => self.watch(slot, ends),
            None => {
                self.doubt(slot);
                // The ends stay known: the next request usually moves the offset up to them, and then needs no read.
                self.entries[slot].ends = ends;
            }
        }
        self.entries[slot].is_watched
    }

    /// The changes that an owner has not been sent yet.
    pub(super) fn changes(&self, owner: usize) -> List<Change> {
        self.owners[owner].changed.iter().map(|index| self.change_at(owner, index)).collect()
    }

    /// Takes the next of those changes.
    #[inline]
    pub(super) fn next_change(&mut self, owner: usize) -> Option<Change> {
        self.owners[owner].changed.pop().map(|index| self.change_at(owner, index))
    }

    #[inline]
    fn change_at(&self, owner: usize, index: usize) -> Change {
        let slot = self.owners[owner].slots.get(index).filter(|slot| self.entries[**slot].is_watched);
        Change { place: index, entry: slot.and_then(|&slot| self.part(slot).zip(self.entries[slot].ends)) }
    }

    /// Finds a shard among the owners, and adds it if it is new.
    fn owner_of(&mut self, shard: ShardId) -> usize {
        self.owners.iter().position(|owner| owner.shard == shard).unwrap_or_else(|| {
            self.owners.push(Owner::new(shard));
            self.owners.len() - 1
        })
    }

    /// The owners other than the connection's own shard.
    #[inline]
    pub(super) fn other_owners(&mut self) -> &mut [Owner] {
        &mut self.owners[OWN + 1..]
    }

    /// Whether most of its memory is for partitions that it no longer has.
    pub(super) fn is_mostly_empty(&self) -> bool {
        self.entries.capacity() > 4 * self.entries.len() + 64
    }

    fn add(&mut self, key: &FetchKey, want: FetchWant) -> usize {
        let slot = self.entries.insert(Entry {
            key: key.clone(),
            want,
            target: Err(ErrorCode::UnknownServerError),
            source: Source::Leader,
            home: None,
            ends: None,
            is_watched: false,
            row: None,
            listed_in: 0,
            listed_at: 0,
        });
        self.unsettled.mark(slot);
        slot
    }

    #[inline(always)]
    fn change(&mut self, slot: usize, want: FetchWant) -> usize {
        if std::mem::replace(&mut self.entries[slot].want, want) != want {
            self.unwatch(slot);
            self.unsettled.mark(slot);
        }
        slot
    }

    fn remove(&mut self, slot: usize) {
        self.unwatch(slot);
        self.leave_home(slot);
        self.unsettled.unmark(slot);
        let key = self.entries.remove(slot).key;
        if self.by_key.get(&key) == Some(&slot) {
            self.by_key.remove(&key);
        }
    }

    fn leave_home(&mut self, slot: usize) {
        debug_assert!(!self.entries[slot].is_watched, "a watched entry leaves its owner");
        if let Some(Home { owner, index }) = self.entries[slot].home.take() {
            let removed = self.owners[owner].slots.remove(index);
            debug_assert_eq!(removed, slot, "index {index} belongs to another entry");
        }
    }
}

impl Owner {
    fn new(shard: ShardId) -> Owner {
        Owner { shard, list: Arc::default(), slots: Slab::new(), changed: Marks::default(), watched: 0, watch: Watch::default() }
    }

    /// Whether its list differs from what it should be.
    #[inline]
    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Notes that its changes were sent.
    pub(super) fn forget_changes(&mut self) {
        while self.changed.pop().is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::rc::Rc;

    use coreline_wire::TopicId;
    use coreline_wire::ids::{LeaderEpoch, Offset};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::fetch_session::TopicKey;
    use crate::shard::consumers::ConsumerCount;

    const TOPIC: TopicId = TopicId([1; 16]);

    fn want(offset: i64) -> FetchWant {
        let none = LeaderEpoch::NONE;
        FetchWant { fetch_offset: Offset::new(offset), max_bytes: 1, current_leader_epoch: none, last_fetched_epoch: none }
    }

    /// A request of either kind, and the partitions that the consumer has after it.
    fn draw_request(random: &mut StdRng, subscription: &mut Subscription, wanted: &mut Vec<(i32, FetchWant)>) {
        let lists_all = subscription.has_doubles() || random.random_bool(0.3);
        if lists_all {
            subscription.begin_listing();
            wanted.clear();
        }
        for _ in 0..random.random_range(0..10) {
            let (key, want) = ((TopicKey::Id(TOPIC), random.random_range(0..12)), want(random.random_range(0..3)));
            wanted.retain(|(partition, _)| lists_all || *partition != key.1);
            if !lists_all && random.random_bool(0.3) {
                subscription.forget(&key);
                continue;
            }
            wanted.push((key.1, want));
            if lists_all {
                if subscription.list_again(|known| *known == key, want).is_none() {
                    subscription.list(&key, want);
                }
            } else {
                subscription.want(&key, want);
            }
        }
        if lists_all {
            subscription.end_listing();
            (0..subscription.entries.capacity()).for_each(|slot| subscription.remove_unlisted(slot));
        }
    }

    #[test]
    fn each_partition_is_read_or_is_in_the_list_of_its_owner() {
        let (mut all_watched, consumers) = (0, Rc::<ConsumerCount>::default());
        for seed in 0..300 {
            let (mut random, mut subscription) = (StdRng::seed_from_u64(seed), Subscription::new(ShardId(1), consumers.enter()));
            let (mut wanted, mut lists) = (Vec::new(), BTreeMap::new());
            for _ in 0..50 {
                draw_request(&mut random, &mut subscription, &mut wanted);
                let read: Vec<usize> = std::iter::from_fn(|| subscription.next_unsettled()).collect();
                for index in 0..subscription.owners.len() {
                    let shard = subscription.owners[index].shard;
                    lists.extend(subscription.changes(index).into_iter().map(|change| ((shard, change.place), change.entry)));
                    subscription.owners[index].forget_changes();
                    let listed = lists.iter().filter(|((owner, _), entry)| *owner == shard && entry.is_some()).count();
                    assert_eq!(subscription.owners[index].watched, listed, "seed {seed}");
                }
                let mut covered: Vec<_> = lists.values().flatten().map(|(part, _)| (part.partition.partition, part.want)).collect();
                all_watched += covered.len();
                covered.extend(read.iter().map(|slot| (subscription.entries[*slot].key.1, subscription.entries[*slot].want)));
                for list in [&mut covered, &mut wanted] {
                    list.sort_by_key(|(partition, want)| (*partition, want.fetch_offset));
                }
                assert_eq!(covered, wanted, "seed {seed}");
                for slot in read {
                    let partition = TopicPartition { topic: TOPIC, partition: subscription.entries[slot].key.1 };
                    let location = Location { partition, owner: ShardId(random.random_range(0..3)), source: Source::Leader };
                    let (end, exists) = (Offset::new(random.random_range(0..3)), random.random_bool(0.9));
                    subscription.locate(slot, if exists { Ok(location) } else { Err(ErrorCode::UnknownTopicId) });
                    subscription
                        .settle(slot, exists.then_some(Ends { high_watermark: end, last_stable_offset: end, log_start_offset: end }));
                }
            }
        }
        assert!(all_watched > 10_000, "only {all_watched} were watched");
    }
}
