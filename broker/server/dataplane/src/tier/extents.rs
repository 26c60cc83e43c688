//! `Extents`: the extents that a shard has in memory or is reading, and which of them make room for others. Pure.
//!
//! All shards count against one bound. A shard that has nothing may exceed it by one extent, so that none starves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_tier::catalog::Pack;
use coreline_tier::name::Folder;
use coreline_tier::pack::{Extent, Index};
use coreline_wire::ids::Offset;

/// The bound for the whole node.
const CACHE_BYTES: u64 = 128 << 20;
/// Reading ahead leaves the rest to consumers that wait.
const AHEAD_BYTES: u64 = CACHE_BYTES / 4 * 3;
/// What a consumer has passed stays for others only within this much.
const PASSED_BYTES: u64 = CACHE_BYTES / 4;
/// What an extent counts at least, for the index that it keeps.
const EXTENT_BYTES_MIN: u32 = 64 << 10;
/// An extent goes when nobody has asked for it for so long.
const UNUSED_FOR: Duration = Duration::from_secs(10);
/// One that a consumer needs next stays as long as a consumer may take between two polls by default, while memory is not short.
const NEEDED_FOR: Duration = Duration::from_secs(300);
/// A failed read is repeated after this time.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// By folder and the offset after the extent.
#[derive(Default)]
pub(super) struct Extents(BTreeMap<(Folder, Offset), Slot>);

/// An extent.
pub(super) struct Slot {
    pub(super) pack: Pack,
    pub(super) index: Arc<Index>,
    pub(super) extent: Extent,
    pub(super) content: Content,
    /// How far ahead was read when it was asked for.
    pub(super) window_bytes: u32,
    pub(super) progress: Progress,
    /// A consumer's next fetch begins in it.
    pub(super) is_needed: bool,
    pub(super) used_at: Instant,
    pub(super) _room: Room,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Awaited,
    Batches(Bytes),
    Failed { at: Instant },
}

/// How far a consumer has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    Unread,
    /// Its last batch was offered. The response may have left it out.
    Served,
    /// The consumer has asked for what follows.
    Passed,
}

/// Bytes that count against the node's bound until this is dropped.
pub(super) struct Room {
    node: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for Room {
    fn drop(&mut self) {
        self.node.fetch_sub(self.bytes, Relaxed);
    }
}

impl Extents {
    /// The extent with this offset.
    pub(super) fn with(&mut self, folder: Folder, offset: Offset) -> Option<&mut Slot> {
        let (_, slot) = self.0.range_mut((folder, offset.next())..=(folder, Offset::MAX)).next()?;
        Some(slot).filter(|slot| slot.extent.from <= offset)
    }

    pub(super) fn insert(&mut self, folder: Folder, slot: Slot) {
        self.0.insert((folder, slot.extent.to), slot);
    }

    /// A consumer asks for this offset: it has passed the extents before it, and a failure there may be over.
    pub(super) fn asked_for(&mut self, folder: Folder, offset: Offset, now: Instant) {
        let before = self.0.range_mut((folder, Offset::MIN)..=(folder, offset)).rev();
        before.take_while(|(_, slot)| slot.progress == Progress::Served).for_each(|(_, slot)| slot.progress = Progress::Passed);
        let failed = self.with(folder, offset).filter(|slot| matches!(slot.content, Content::Failed { at } if now - at >= RETRY_AFTER));
        if let Some(end) = failed.map(|slot| slot.extent.to) {
            self.0.remove(&(folder, end));
        }
    }

    /// Makes room for an extent. `is_awaited`: a consumer waits for it.
    pub(super) fn make_room(&mut self, node: &Arc<AtomicU64>, bytes: u32, is_awaited: bool) -> Option<Room> {
        let bytes = u64::from(bytes.max(EXTENT_BYTES_MIN));
        let fits = |bound: u64| node.load(Relaxed) + bytes <= bound;
        while !fits(PASSED_BYTES) && self.drop_oldest(Progress::Passed) {}
        while is_awaited && !fits(CACHE_BYTES) && self.drop_oldest(Progress::Served) {}
        let has_room = if is_awaited { fits(CACHE_BYTES) || self.0.is_empty() } else { fits(AHEAD_BYTES) };
        has_room.then(|| {
            node.fetch_add(bytes, Relaxed);
            Room { node: Arc::clone(node), bytes }
        })
    }

    /// Drops what nobody uses.
    pub(super) fn drop_unused(&mut self, node: &AtomicU64, now: Instant) {
        self.0.retain(|_, slot| match slot.content {
            Content::Awaited => true,
            Content::Batches(_) => {
                let is_kept = slot.is_needed && slot.progress == Progress::Unread && node.load(Relaxed) <= AHEAD_BYTES;
                now - slot.used_at < if is_kept { NEEDED_FOR } else { UNUSED_FOR }
            }
            Content::Failed { at } => now - at < RETRY_AFTER,
        });
    }

    fn drop_oldest(&mut self, progress: Progress) -> bool {
        let done = self.0.iter().filter(|(_, slot)| slot.progress >= progress);
        let oldest = done.min_by_key(|(_, slot)| slot.used_at).map(|(key, _)| *key);
        oldest.is_some_and(|key| self.0.remove(&key).is_some())
    }
}

#[cfg(test)]
mod tests {
    use coreline_storage::io::sim::Rng;
    use coreline_tier::name::{Id, PackName};
    use coreline_tier::pack::{self, Context, Label, Part};

    use super::*;

    const FOLDER: Folder = Folder { tier: Id([1; 16]), partition: 0 };

    /// Adds the extent with one offset, if there is room.
    fn add(extents: &mut Extents, node: &Arc<AtomicU64>, offset: i64, bytes: u32, is_awaited: bool, now: Instant) -> bool {
        let Some(_room) = extents.make_room(node, bytes, is_awaited) else { return false };
        let (from, to) = (Offset::new(offset), Offset::new(offset + 1));
        let label = Label { folder: FOLDER, name: PackName { end: to, epoch: 0.into(), random: 0 }, from: to, position: 0, written_ms: 0 };
        let (_, index, pack) = pack::encode(label, Context::default(), &[], &[]);
        let extent = Extent { from, to, newest_ms: 0, part: Part { bytes, ..Part::default() } };
        let (index, content, progress) = (Arc::new(index), Content::Batches(Bytes::new()), Progress::Unread);
        extents
            .insert(FOLDER, Slot { pack, index, extent, content, window_bytes: 0, progress, is_needed: is_awaited, used_at: now, _room });
        true
    }

    #[test]
    fn the_shards_together_keep_the_bound_and_give_everything_back() {
        const LARGEST: u64 = 8 << 20;
        let (node, now, mut rng) = (Arc::default(), crate::time::now(), Rng::new(1));
        let (mut shards, mut most) = ([Extents::default(), Extents::default()], 0);
        for offset in 0..2_000 {
            let extents = &mut shards[rng.below(2) as usize];
            add(extents, &node, offset, rng.below(LARGEST) as u32, rng.percent(50), now);
            if let Some(slot) = extents.with(FOLDER, Offset::new(offset)).filter(|_| rng.percent(90)) {
                slot.progress = Progress::Served;
            }
            extents.asked_for(FOLDER, Offset::new(offset + rng.below(2) as i64), now);
            most = most.max(node.load(Relaxed));
        }
        assert!((AHEAD_BYTES..=CACHE_BYTES + LARGEST).contains(&most), "{most}");
        shards.iter_mut().for_each(|extents| extents.drop_unused(&node, now + NEEDED_FOR));
        assert_eq!(node.load(Relaxed), 0);
    }

    #[test]
    fn reading_ahead_leaves_room_for_those_who_wait_and_no_shard_starves() {
        let (node, now, mut busy, mut idle) = (Arc::default(), crate::time::now(), Extents::default(), Extents::default());
        let mut fill = |from: i64, is_awaited| (from..).take_while(|at| add(&mut busy, &node, *at, 1 << 20, is_awaited, now)).count();
        assert_eq!((fill(0, false), fill(1_000, true)), (96, 32));
        assert_eq!([0, 1].map(|offset| add(&mut idle, &node, offset, 1 << 20, true, now)), [true, false]);
    }

    #[test]
    fn what_a_slow_consumer_needs_next_stays_while_there_is_room() {
        let (node, now, mut extents) = (Arc::<AtomicU64>::default(), crate::time::now(), Extents::default());
        (0..120).for_each(|offset| assert!(add(&mut extents, &node, offset, 1 << 20, offset >= 10, now)));
        let mut left_after = |time| {
            extents.drop_unused(&node, now + time);
            node.load(Relaxed)
        };
        assert_eq!([UNUSED_FOR / 2, UNUSED_FOR, NEEDED_FOR / 2, NEEDED_FOR].map(&mut left_after), [120 << 20, AHEAD_BYTES, AHEAD_BYTES, 0]);
    }

    #[test]
    fn a_failure_is_forgotten_after_a_pause() {
        let (node, now, mut extents) = (Arc::default(), crate::time::now(), Extents::default());
        add(&mut extents, &node, 0, 1, true, now);
        extents.with(FOLDER, Offset::ZERO).unwrap().content = Content::Failed { at: now };
        for (later, is_known) in [(RETRY_AFTER / 2, true), (RETRY_AFTER, false)] {
            extents.asked_for(FOLDER, Offset::ZERO, now + later);
            assert_eq!(extents.with(FOLDER, Offset::ZERO).is_some(), is_known);
        }
    }
}
