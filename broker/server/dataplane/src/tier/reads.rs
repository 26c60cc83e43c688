//! Reads from the tier for consumers. An answer comes from memory at once; what is missing is read meanwhile, and outlives the fetch.
//!
//! A consumer that comes back gets twice as much read ahead, up to 16 MiB.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_storage::cleaner::pace::Work;
use coreline_storage::log::aborted::Aborted;
use coreline_tier::Flaw;
use coreline_tier::aborts::Aborts;
use coreline_tier::catalog::{Link, Pack};
use coreline_tier::name::Folder;
use coreline_tier::pack::{self, EXTENT_BYTES, Extent, Index};
use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;

use super::extents::{Content, Extents, Progress, RETRY_AFTER, Slot};
use super::{Duty, Lane, Tiering};
use crate::metrics::Counter;
use crate::planted::planted;
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue};
use crate::time;

const WINDOW_BYTES_MIN: u32 = 2 * EXTENT_BYTES;
/// A pack then takes three round trips, one of them for its index. With 50 ms each, half as much gives a consumer under 100 MB/s.
const WINDOW_BYTES_MAX: u32 = 16 * EXTENT_BYTES;
/// A small extent counts as this much of the window, because it takes a request too.
const REQUEST_BYTES: u32 = EXTENT_BYTES / 4;
/// Most packs that a shard looks for at once. Further consumers ask again with their next fetch.
const LOOKUPS_MAX: usize = 256;

/// What a shard has read, and is reading.
#[derive(Default)]
pub(super) struct Reads {
    extents: Extents,
    /// The offsets whose packs are being looked for, or with the time at which that has failed.
    lookups: BTreeMap<(Folder, Offset), Option<Instant>>,
}

/// The part of a partition that only the tier has.
#[derive(Clone, Copy, Debug)]
pub struct Remote {
    /// The partition.
    pub partition: TopicPartition,
    /// Its folder.
    pub folder: Folder,
    /// Its newest pack.
    pub newest: Link,
    /// No extent is read that begins here or later.
    pub end: Offset,
}

/// What a consumer may get.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// From the batch with this offset on.
    pub from: Offset,
    /// Only batches that begin below this offset.
    pub upper: Offset,
    /// So many bytes at most.
    pub max_bytes: u32,
    /// The first batch may exceed them.
    pub at_least_one: bool,
}

/// The answer of the tier.
#[derive(Debug)]
pub enum Offer {
    /// Whole batches, none if the first is too large, with the aborted transactions that overlap them.
    Records(Vec<Bytes>, Vec<Aborted>),
    /// They are being read.
    Later,
    /// They cannot be read at the moment.
    Failed,
}

type Known = (Pack, Arc<Index>);

impl Tiering {
    /// Never waits.
    pub fn offer(self: &Rc<Self>, remote: Remote, wanted: Wanted) -> Offer {
        let (now, mut reads) = (time::now(), self.reads.borrow_mut());
        reads.extents.asked_for(remote.folder, wanted.from, now);
        reads.lookups.retain(|_, failed_at| failed_at.is_none_or(|at| now - at < RETRY_AFTER));
        let first = reads.extents.with(remote.folder, wanted.from).map(|slot| (slot.content.clone(), slot.window_bytes));
        let (offer, ahead) = match first {
            Some((Content::Batches(_), window_bytes)) => {
                let (offer, next) = take(&mut reads.extents, remote, wanted, now);
                (offer, Some((next, (2 * window_bytes).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX), false)))
            }
            Some((Content::Failed { .. }, _)) => (Offer::Failed, None),
            Some((Content::Awaited, _)) => (Offer::Later, None),
            None if matches!(reads.lookups.get(&(remote.folder, wanted.from)), Some(Some(_))) => (Offer::Failed, None),
            None => (Offer::Later, Some((wanted.from, 1, true))),
        };
        drop(reads);
        if let Some((from, window_bytes, is_awaited)) = ahead {
            self.read_from(remote, from, Window { bytes: window_bytes, left: window_bytes, is_awaited }, None);
        }
        if let Some(next) = self.reads.borrow_mut().extents.with(remote.folder, ahead.map_or(wanted.from, |(from, ..)| from)) {
            next.is_needed = true;
        }
        offer
    }

    /// The same, for a reader that takes an empty answer for the end of the log.
    pub(crate) async fn offer_within(self: &Rc<Self>, remote: Remote, wanted: Wanted, limit: Duration) -> Offer {
        let deadline = time::now() + limit;
        loop {
            let (seen, offer) = (self.arrivals.get(), self.offer(remote, wanted));
            if !matches!(offer, Offer::Later) {
                return offer;
            }
            if clock::within(deadline.saturating_duration_since(time::now()), self.arrivals.at_least(seen + 1)).await.is_none() {
                return Offer::Failed;
            }
        }
    }

    /// False while [`Tiering::offer`] would say `Later`.
    pub(crate) fn has_answer(&self, folder: Folder, offset: Offset) -> bool {
        let mut reads = self.reads.borrow_mut();
        let has_failed = matches!(reads.lookups.get(&(folder, offset)), Some(Some(_)));
        reads.extents.with(folder, offset).map_or(has_failed, |slot| !matches!(slot.content, Content::Awaited))
    }

    /// Frees the extents that nobody uses. Call now and then.
    pub(crate) fn drop_unused_extents(&self) {
        self.reads.borrow_mut().extents.drop_unused(&self.node.cached_bytes, time::now());
    }

    /// Starts the reads that a window from this offset on lacks.
    fn read_from(self: &Rc<Self>, remote: Remote, mut from: Offset, mut window: Window, mut known: Option<Known>) {
        let extents = || std::cell::RefMut::map(self.reads.borrow_mut(), |reads| &mut reads.extents);
        if known.is_none() {
            known = extents().with(remote.folder, from.previous()).map(|slot| (slot.pack, Arc::clone(&slot.index)));
        }
        while window.left > 0 && from < remote.end {
            let present = extents().with(remote.folder, from).map(|slot| ((slot.pack, Arc::clone(&slot.index)), slot.extent));
            let is_missing = present.is_none();
            let listed = || {
                known
                    .take()
                    .and_then(|known| Some((known.1.extents_from(from).first().copied()?, known)))
                    .map(|(extent, known)| (known, extent))
            };
            let Some(((pack, index), extent)) = present.or_else(listed) else { return self.look_up(remote, from, window) };
            if is_missing {
                let Some(_room) = extents().make_room(&self.node.cached_bytes, extent.part.bytes, window.is_awaited) else { return };
                let (index, content, progress) = (Arc::clone(&index), Content::Awaited, Progress::Unread);
                let slot = Slot {
                    pack,
                    index,
                    extent,
                    content,
                    window_bytes: window.bytes,
                    progress,
                    is_needed: window.is_awaited,
                    used_at: time::now(),
                    _room,
                };
                extents().insert(remote.folder, slot);
                self.load(remote, pack, extent);
            }
            window = Window { left: window.left.saturating_sub(extent.part.bytes.max(REQUEST_BYTES)), is_awaited: false, ..window };
            from = extent.to;
            known = Some((pack, index));
        }
    }

    /// Finds the pack with an offset, and goes on with the window there.
    fn look_up(self: &Rc<Self>, remote: Remote, from: Offset, window: Window) {
        let key = (remote.folder, from);
        let lookups = &mut self.reads.borrow_mut().lookups;
        if lookups.len() >= LOOKUPS_MAX || lookups.contains_key(&key) {
            return;
        }
        lookups.insert(key, None);
        let tiering = Rc::clone(self);
        let lookup = async move {
            let job = move |library: &coreline_tier::library::Library| {
                let pack = library.pack_with(remote.folder, &remote.newest, from)?;
                Ok((pack, library.index(remote.folder, &pack)?))
            };
            match tiering.run(Lane::Read, job).await {
                Ok(known) => {
                    tiering.reads.borrow_mut().lookups.remove(&key);
                    tiering.read_from(remote, from, window, Some(known));
                    // A consumer may have caught up with the window, and no read has begun for it.
                    if !window.is_awaited {
                        tiering.announce(remote.partition);
                    }
                }
                Err(flaw) => {
                    tiering.reads.borrow_mut().lookups.insert(key, Some(time::now()));
                    tiering.arrived(remote.partition, from..from.next(), Err(flaw));
                }
            }
        };
        task_queue::spawn(Queue::Fetch, "tier_read", lookup).detach();
    }

    fn load(self: &Rc<Self>, remote: Remote, pack: Pack, extent: Extent) {
        let tiering = Rc::clone(self);
        let load = async move {
            tiering.pace(Work::RemoteRead, extent.part.bytes.into(), true).await;
            let read = tiering.run(Lane::Read, move |library| library.part(remote.folder, &pack, extent.part)).await;
            if let Some(slot) = tiering.reads.borrow_mut().extents.with(remote.folder, extent.from) {
                slot.content = read.clone().map_or(Content::Failed { at: time::now() }, Content::Batches);
                slot.used_at = time::now();
            }
            tiering.metrics.add(Counter::TierBytesRead, read.as_ref().map_or(0, |bytes| bytes.len() as u64));
            tiering.arrived(remote.partition, extent.from..extent.to, read.map(drop));
        };
        task_queue::spawn(Queue::Fetch, "tier_read", load).detach();
    }

    fn arrived(&self, partition: TopicPartition, offsets: std::ops::Range<Offset>, outcome: Result<(), Flaw>) {
        match outcome {
            Ok(()) => self.keep_troubles(|of, duty| of != partition || !matches!(duty, Duty::Read(at) if offsets.contains(&at))),
            failed => self.note(partition, Duty::Read(offsets.start), &failed),
        }
        self.announce(partition);
    }

    fn announce(&self, partition: TopicPartition) {
        self.arrivals.advance(self.arrivals.get() + 1);
        self.on_arrival.get().inspect(|tell| tell(partition));
    }
}

/// How far to read from an offset on.
#[derive(Clone, Copy, Debug)]
struct Window {
    bytes: u32,
    /// The part of it that lies ahead.
    left: u32,
    /// A consumer waits for its first extent.
    is_awaited: bool,
}

/// Takes batches from the extents in memory. Returns them with the offset that follows.
fn take(extents: &mut Extents, remote: Remote, wanted: Wanted, now: Instant) -> (Offer, Offset) {
    let (mut pieces, mut aborted) = (Vec::new(), Aborts::default());
    let mut per_pack = std::collections::BTreeSet::new();
    let (mut next, mut left) = (wanted.from, wanted.max_bytes as usize);
    while let Some(slot) = extents.with(remote.folder, next)
        && let Content::Batches(bytes) = &slot.content
    {
        let (from, mut taken) = (next, None::<std::ops::Range<usize>>);
        aborted.turn_to(&slot.index, from..slot.extent.to);
        for (header, positions) in pack::batches(bytes).skip_while(|(header, _)| header.next_offset() <= from.get()) {
            let is_first = next == wanted.from && wanted.at_least_one;
            if header.base_offset >= wanted.upper.get() || positions.len() > left && !is_first {
                break;
            }
            aborted.add(&header);
            left = left.saturating_sub(positions.len());
            next = Offset::new(header.next_offset());
            taken = Some(taken.map_or(positions.start, |taken| taken.start)..positions.end);
        }
        slot.used_at = now;
        let Some(taken) = taken else { break };
        pieces.push(bytes.slice(taken));
        if planted!(AbortListedPerPack) {
            per_pack.extend(slot.index.aborted_in(from..next));
        }
        if next < slot.extent.to {
            break;
        }
        slot.progress = slot.progress.max(Progress::Served);
    }
    let as_log =
        |one: pack::Aborted| Aborted { producer_id: one.producer_id, first_offset: one.first_offset, last_offset: one.last_offset };
    let aborted = if planted!(AbortListedPerPack) { Vec::from_iter(per_pack) } else { aborted.into_list() };
    (Offer::Records(pieces, aborted.into_iter().map(as_log).collect()), next)
}
