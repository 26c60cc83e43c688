//! `FrameQueue`: collects entries into frames in memory. Each entry is copied once, into the buffer that is written.
//!
//! A frame that nobody waits for is kept open for a while or until it has enough bytes: [`GATHER`], [`GATHER_SHARED`].

use std::collections::VecDeque;
use std::time::Duration;

use super::frame::{self, EntriesSum, FILE_UNIT, FRAME_HEADER_BYTES, Fragment, FrameHeader, entry_bytes, fragment_bytes_max};
use super::shared::SharedFrames;
use super::space::{FramePosition, Space};
use super::{EntryData, EntryHeader, Identity};
use crate::io::shared_memory::{Piece, PrivateMemory};
use crate::io::streaming::{self, STREAMED_BYTES_MIN};
use crate::io::{Disk, DiskBuffer};
use crate::limits::ALIGNMENT_MAX;

/// Size of the first buffer in bytes. A buffer doubles when its frame needs more; later buffers start at the size that recent frames
/// needed.
const FIRST_BUFFER_BYTES: usize = 16 * 1024;

/// A buffer of this size is not expected in the CPU's caches, so large entries are copied past them.
const COLD_BUFFER_BYTES: usize = 256 * 1024;

/// The longest that a frame is kept open while nobody waits for it, which is what `kill -9` takes of class `memory`, and the bytes with
/// which it is written at once: enough for the device, and still in the CPU's caches.
const GATHER: (Duration, usize) = (Duration::from_millis(5), 256 * 1024);
/// The same in shared memory, where a frame outlives the process anyway. Each write costs several wake-ups.
const GATHER_SHARED: (Duration, usize) = (Duration::from_millis(20), 1024 * 1024);

/// Frames that were not handed to the writer yet: the one being built and those that are full.
pub(super) struct FrameQueue<D: Disk> {
    pub(super) space: Space,
    building: Option<Building<D>>,
    full: VecDeque<Building<D>>,
    /// Bytes in `full`.
    full_bytes: usize,
    pending_bytes_max: usize,
    /// First and last frame of each entry that is split over several frames and not released yet.
    spans: VecDeque<(u64, u64)>,
    /// Buffer size that recent frames needed.
    buffer_hint: usize,
    /// Where frames are built, once there is such memory.
    pub(super) shared: Option<SharedFrames>,
    /// The newest frame that was built elsewhere.
    unshared: u64,
    /// Huge pages for the large ones of those, while the shard is busy.
    pub(super) huge: Option<PrivateMemory>,
    /// The buffer of a written frame of one block, and the bytes that it used. The rest is zero, so it serves as the next one's padding.
    pub(super) spare: Option<(D::Buffer, usize)>,
}

/// The memory of a frame.
pub(super) enum FrameBuffer<D: Disk> {
    /// Of this process.
    Own(D::Buffer),
    /// Of this process, in huge pages: the device gets one range of memory, not one for each 4 KiB.
    Huge(Piece),
    /// Of the machine.
    Shared(Piece),
}

impl<D: Disk> FrameBuffer<D> {
    fn of_process(disk: &D, huge: Option<&PrivateMemory>, len: usize) -> FrameBuffer<D> {
        let piece = huge.filter(|_| len > FIRST_BUFFER_BYTES).and_then(|huge| huge.take(len));
        piece.map_or_else(|| FrameBuffer::Own(disk.buffer_for_overwrite(len)), FrameBuffer::Huge)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            FrameBuffer::Own(buffer) => buffer.bytes(),
            FrameBuffer::Huge(piece) | FrameBuffer::Shared(piece) => piece.bytes(),
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        match self {
            FrameBuffer::Own(buffer) => buffer.bytes_mut(),
            FrameBuffer::Huge(piece) | FrameBuffer::Shared(piece) => piece.bytes_mut(),
        }
    }

    fn gathers(&self) -> (Duration, usize) {
        if matches!(self, FrameBuffer::Shared(_)) { GATHER_SHARED } else { GATHER }
    }

    fn shorten(&mut self, len: usize) {
        match self {
            FrameBuffer::Own(buffer) => buffer.shorten(len),
            FrameBuffer::Huge(piece) | FrameBuffer::Shared(piece) => piece.shorten(len),
        }
    }
}

struct Building<D: Disk> {
    buffer: FrameBuffer<D>,
    used: usize,
    /// Beyond this position and `used`, the buffer has only zeros.
    stale_until: usize,
    sum: EntriesSum,
    place: FramePosition,
    sequence: u64,
    entries: u32,
    data_bytes: u64,
    /// The frame holds an entry that is acknowledged only when it is durable.
    durable: bool,
    /// Somebody waits until it is written.
    awaited: bool,
    began: Duration,
    /// When it is written at the latest.
    due: Duration,
}

/// A sealed frame on its way to the disk.
pub(super) struct Sealed {
    pub(super) sequence: u64,
    pub(super) place: FramePosition,
    /// Its bytes before the padding.
    pub(super) used: usize,
    pub(super) entries: u32,
    pub(super) data_bytes: u64,
    /// The frame holds an entry that is acknowledged only when it is durable.
    pub(super) durable: bool,
    /// Somebody waits until it is written.
    pub(super) awaited: bool,
    pub(super) began: Duration,
}

impl<D: Disk> FrameQueue<D> {
    pub(super) fn new(space: Space, pending_bytes_max: usize) -> FrameQueue<D> {
        FrameQueue {
            space,
            building: None,
            full: VecDeque::new(),
            full_bytes: 0,
            pending_bytes_max,
            spans: VecDeque::new(),
            buffer_hint: FIRST_BUFFER_BYTES,
            shared: None,
            unshared: 0,
            huge: None,
            spare: None,
        }
    }

    /// Whether everything pushed outlives the process already, given that frames up to `written` are on the device.
    pub(super) fn outlives_process(&self, written: u64) -> bool {
        self.unshared <= written || planted!(UnsharedFrameIgnored)
    }

    /// Somebody waits until the newest frame is written.
    pub(super) fn await_newest(&mut self) {
        if let Some(building) = &mut self.building {
            building.awaited = true;
        }
    }

    /// The newest frame is to be written at this time or before. True if that is sooner than it would have been.
    pub(super) fn hasten_newest(&mut self, due: Duration) -> bool {
        self.building.as_mut().filter(|building| due < building.due).map(|building| building.due = due).is_some()
    }

    /// Whether the next frame is to be written at once: it is full, or somebody waits for it.
    #[inline]
    pub(super) fn is_awaited(&self) -> bool {
        !self.full.is_empty() || self.building.as_ref().is_some_and(|b| b.durable || b.awaited || b.used >= b.buffer.gathers().1)
    }

    /// Whether it is that, or was open for long enough.
    pub(super) fn is_due(&self, now: impl FnOnce() -> Duration) -> bool {
        self.is_awaited() || self.building.as_ref().is_some_and(|b| now() >= b.due)
    }

    /// When the frame that is kept open is due at the latest.
    pub(super) fn gathers_until(&self) -> Option<Duration> {
        self.building.as_ref().map(|building| building.due)
    }

    /// Largest entry that can ever be taken, in bytes of data.
    pub(super) fn entry_bytes_max(&self) -> u64 {
        self.space.entry_bytes_max().min(crate::limits::JOURNAL_ENTRY_BYTES_MAX)
    }

    /// Whether the frame that is being built has room for an entry of `len` bytes.
    #[inline]
    pub(super) fn has_open_frame_for(&self, len: usize) -> bool {
        self.building.as_ref().is_some_and(|building| building.fits(len))
    }

    /// Whether the files have room for an entry of `len` bytes.
    #[inline]
    pub(super) fn has_files_for(&self, len: usize) -> bool {
        match &self.building {
            Some(building) if building.fits(len) => true,
            Some(building) => self.space.has_room(len, self.space.padded(building.used) as u64),
            None => self.space.has_room(len, 0),
        }
    }

    /// Whether the queue in memory has room for an entry of `len` bytes. An entry larger than the whole queue is taken while the queue
    /// holds at most one block image, because a batch is pushed right after the image of its block.
    #[inline]
    pub(super) fn has_queue_for(&self, len: usize) -> bool {
        let pending = self.full_bytes + self.building.as_ref().map_or(0, |b| b.used);
        let is_alone = pending <= 2 * ALIGNMENT_MAX && entry_bytes(len) + 2 * ALIGNMENT_MAX > self.pending_bytes_max;
        pending == 0 || is_alone || pending + entry_bytes(len) <= self.pending_bytes_max
    }

    /// Puts an entry, for which there is room, into the frame being built, or into frames of its own when it is longer than a frame.
    /// Returns the frame that holds its end. Frames with a `durable` entry in them are made durable at once. Frames up to `written` are on
    /// the device.
    #[inline]
    pub(super) fn push(&mut self, disk: &D, header: &EntryHeader, data: EntryData<'_>, durable: bool, written: u64) -> u64 {
        let total = data.len() as u32;
        if self.space.fragments(data.len()) == 1 {
            if !self.has_open_frame_for(data.len()) {
                self.begin(disk, FRAME_HEADER_BYTES + entry_bytes(data.len()), written);
            }
            return self.put(disk, header, Fragment { at: 0, total }, data, durable);
        }
        self.push_fragments(disk, header, data, durable, written)
    }

    #[cold]
    fn push_fragments(&mut self, disk: &D, header: &EntryHeader, data: EntryData<'_>, durable: bool, written: u64) -> u64 {
        let (total, first) = (data.len() as u32, self.newest() + 1);
        let mut at = 0;
        let mut sequence = 0;
        while at < data.len() {
            let left = FRAME_HEADER_BYTES + entry_bytes(data.len() - at);
            let place = self.begin(disk, left.min(self.space.frame_bytes_max), written);
            let piece = data.slice(at..at + fragment_bytes_max(place.len_max));
            sequence = self.put(disk, header, Fragment { at: at as u32, total }, piece, durable);
            at += piece.len();
        }
        self.spans.push_back((first, sequence));
        sequence
    }

    /// Releases frames up to `up_to`. An entry that spans several frames keeps all of them until its last one is released.
    pub(super) fn release(&mut self, up_to: u64) {
        let mut up_to = up_to;
        while let Some(&(first, last)) = self.spans.front() {
            if last > up_to {
                up_to = up_to.min(first - 1);
                break;
            }
            self.spans.pop_front();
        }
        self.space.release(up_to);
    }

    /// Closes the frame being built and begins the next one, of at least `len_min` bytes.
    fn begin(&mut self, disk: &D, len_min: usize, written: u64) -> FramePosition {
        self.close_building();
        let len_min = self.space.padded(len_min);
        let mut place = self.space.place(len_min).expect("room was checked");
        let sequence = self.space.last_sequence + 1;
        let piece = self.shared.as_mut().and_then(|shared| shared.begin(sequence, len_min, place.len_max, written));
        let mut stale_until = usize::MAX;
        let buffer = if let Some(piece) = piece {
            place.len_max = piece.len();
            FrameBuffer::Shared(piece)
        } else if let Some((spare, used)) = self.spare.take().filter(|(spare, _)| spare.bytes().len() == len_min) {
            self.unshared = sequence;
            stale_until = used;
            FrameBuffer::Own(spare)
        } else {
            self.unshared = sequence;
            let capacity = self.buffer_hint.next_power_of_two().max(len_min).min(place.len_max);
            FrameBuffer::of_process(disk, self.huge.as_ref(), self.space.padded(capacity))
        };
        let began = disk.now();
        self.building = Some(Building {
            due: began + buffer.gathers().0,
            buffer,
            used: FRAME_HEADER_BYTES,
            stale_until,
            sum: EntriesSum::default(),
            place,
            sequence,
            entries: 0,
            data_bytes: 0,
            durable: false,
            awaited: false,
            began,
        });
        place
    }

    #[inline]
    fn put(&mut self, disk: &D, header: &EntryHeader, fragment: Fragment, data: EntryData<'_>, durable: bool) -> u64 {
        let building = self.building.as_mut().expect("a frame is being built");
        let end = building.used + entry_bytes(data.len());
        assert!(end <= building.place.len_max, "an entry ends at {end}, the frame at {}", building.place.len_max);
        let capacity = building.buffer.bytes().len();
        if end > capacity {
            let capacity = (capacity * 2).max(self.buffer_hint.next_power_of_two()).max(self.space.padded(end)).min(building.place.len_max);
            let mut larger = FrameBuffer::of_process(disk, self.huge.as_ref(), capacity);
            larger.bytes_mut()[..building.used].copy_from_slice(&building.buffer.bytes()[..building.used]);
            tally!(copied, building.used);
            building.buffer = larger;
            building.stale_until = usize::MAX;
        }
        let bytes = building.buffer.bytes_mut();
        let is_streamed = bytes.len() >= COLD_BUFFER_BYTES && data.len() >= STREAMED_BYTES_MIN;
        let copy = |to: &mut [u8], from: &[u8]| if is_streamed { streaming::copy(to, from) } else { to.copy_from_slice(from) };
        frame::put_entry(&mut bytes[building.used..], header, fragment, data, copy);
        // Other entries are still in the caches when the frame is sealed.
        if is_streamed {
            building.sum.extend(&bytes[..building.used], header, fragment, data);
        }
        building.used = end;
        building.entries += 1;
        building.durable |= durable;
        building.data_bytes += data.len() as u64;
        if let (FrameBuffer::Shared(_), Some(shared)) = (&building.buffer, &self.shared) {
            shared.publish(building.sequence, building.used, building.entries);
        }
        building.sequence
    }

    fn close_building(&mut self) {
        if let Some(building) = self.building.take() {
            let len = self.space.padded(building.used);
            self.space.advance(building.sequence, len);
            if let Some(shared) = &mut self.shared {
                shared.end(building.sequence, len);
            }
            self.buffer_hint = building.used.max(self.buffer_hint - self.buffer_hint / 8).max(FIRST_BUFFER_BYTES);
            self.full_bytes += building.used;
            self.full.push_back(building);
        }
    }

    /// Sequence of the next frame to be taken, if there is one.
    pub(super) fn next_sequence(&self) -> Option<u64> {
        self.full.front().or(self.building.as_ref()).map(|b| b.sequence)
    }

    /// Newest frame that holds an entry.
    pub(super) fn newest(&self) -> u64 {
        self.building.as_ref().map_or(self.space.last_sequence, |b| b.sequence)
    }

    /// Takes the next frame, complete with header and checksum; `file_bytes` says how long the file of a slot is at least.
    pub(super) fn take(&mut self, identity: Identity, completed: u64, file_bytes: impl Fn(u64) -> u64) -> Option<(Sealed, FrameBuffer<D>)> {
        if self.full.is_empty() {
            self.close_building();
        }
        let mut building = self.full.pop_front()?;
        self.full_bytes -= building.used;
        let len = self.space.padded(building.used);
        building.buffer.shorten(len);
        building.buffer.bytes_mut()[building.used..building.stale_until.clamp(building.used, len)].fill(0);
        debug_assert!(is_zero(&building.buffer.bytes()[building.used..]), "the padding has bytes of an earlier frame");
        let header = FrameHeader {
            journal: identity.journal,
            generation: identity.generation,
            sequence: building.sequence,
            completed,
            released: self.space.released,
            file_units: (file_bytes(building.place.slot) / FILE_UNIT) as u16,
            len: len as u32,
            payload_len: (building.used - FRAME_HEADER_BYTES) as u32,
            entries: building.entries,
        };
        frame::seal(building.buffer.bytes_mut(), &header, building.sum);
        let sealed = Sealed {
            sequence: building.sequence,
            place: building.place,
            used: building.used,
            entries: building.entries,
            data_bytes: building.data_bytes,
            durable: building.durable,
            awaited: building.awaited,
            began: building.began,
        };
        Some((sealed, building.buffer))
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(512).all(|chunk| chunk == &[0; 512][..chunk.len()])
}

impl<D: Disk> Building<D> {
    #[inline]
    fn fits(&self, len: usize) -> bool {
        self.used + entry_bytes(len) <= self.place.len_max
    }
}
