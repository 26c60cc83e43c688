//! What the journal does for batches that get their entries later: it holds room for these, and keeps the batches in the arena meanwhile.
//!
//! Without held room a full journal would block the entries, and they the checkpoint that frees it. An entry takes less than twice its
//! size, with the end of a file that it does not fit into. Caller: `log/write/bulk/`.

use super::arena::Arena;
use super::frame::entry_bytes;
use super::{EntryData, EntryHeader, Inner, Journal, State, Ticket};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;

impl<D: Disk> Journal<D> {
    /// The room to hold for an entry with `bytes` of data.
    pub(crate) fn room_for(&self, bytes: usize) -> usize {
        2 * entry_bytes(bytes)
    }

    /// Whether room can be held for `bytes`. While any is held, `try_reserve` has asked the same.
    pub(crate) fn can_hold(&self, bytes: usize) -> bool {
        let state = &mut *self.0.state.borrow_mut();
        state.find_files_for(state.held_bytes + 2 * bytes)
    }

    /// Holds room.
    pub(crate) fn hold(&self, room: usize) {
        self.0.state.borrow_mut().held_bytes += room;
    }

    /// As `push`, into held room. The queue's bound does not apply, because held room has its own.
    pub(crate) fn push_held(&self, header: EntryHeader, data: &[u8]) -> StorageResult<Ticket> {
        let state = &mut *self.0.state.borrow_mut();
        if state.closed || state.ended {
            return Err(StorageError::Closed);
        }
        assert!(state.find_files_for(data.len()), "no room for {} bytes, although {} are held", data.len(), state.held_bytes);
        let sequence = state.frames.push(&self.0.disk, &header, data.into(), true, state.marks.written());
        self.0.wake_writer();
        Ok(Ticket(sequence))
    }

    /// Ends the hold on room.
    pub(crate) fn give_back(&self, room: usize) {
        self.0.state.borrow_mut().held_bytes -= room;
        self.0.progress.notify();
    }

    /// Whether there is an arena, in which a batch would outlive the process together with everything before it. The first call has one
    /// made.
    pub(crate) fn ask_for_arena(&self) -> bool {
        let state = &mut *self.0.state.borrow_mut();
        if self.0.config.arena_bytes > 0 && !std::mem::replace(&mut state.arena_wanted, true) {
            state.shared_memory_wanted = true;
            self.0.wake_writer();
        }
        state.arena.is_some() && (state.frames.outlives_process(state.marks.written()) || planted!(LooseAfterUnshared))
    }

    /// Puts a loose batch into the arena. If it outlives the process from now on: the share of the arena that is in use, 0 to 1.
    pub(crate) fn put_in_arena(&self, anchor: Ticket, header: &EntryHeader, data: EntryData<'_>) -> Option<f64> {
        let is_usable = self.ask_for_arena();
        let state = &mut *self.0.state.borrow_mut();
        let arena = state.arena.as_mut()?;
        arena.free(state.marks.completed());
        (is_usable && arena.put(anchor, header, data)).then(|| arena.used_share())
    }

    /// The share of the arena that is in use, 0 to 1.
    pub(crate) fn arena_share(&self) -> f64 {
        let state = &mut *self.0.state.borrow_mut();
        state.arena.as_mut().map_or(0.0, |arena| {
            arena.free(state.marks.completed());
            arena.used_share()
        })
    }

    /// Whether the arena has enough for a round.
    pub(crate) fn is_arena_due(&self) -> bool {
        self.0.state.borrow().arena.as_ref().is_some_and(Arena::is_due)
    }

    /// A round begins: returns where its batches end in the arena.
    pub(crate) fn arena_end(&self) -> u64 {
        self.0.state.borrow_mut().arena.as_mut().map_or(0, Arena::take)
    }

    /// That round has pushed its entries.
    pub(crate) fn bound_arena(&self, end: u64) {
        let state = &mut *self.0.state.borrow_mut();
        if let Some(arena) = &mut state.arena {
            arena.bind(end, state.frames.newest());
        }
    }
}

impl<D: Disk> Inner<D> {
    /// As `check_room`, but leaves the held room alone.
    #[inline(always)]
    pub(super) fn check_free_room(&self, state: &mut State<D>, bytes: usize) -> StorageResult<()> {
        self.check_room(state, bytes)?;
        let held = if planted!(BindingWithoutRoom) { 0 } else { state.held_bytes };
        // One round is written while the next one collects, each as much as the queue takes.
        let held_max = 2 * (2 * self.config.pending_bytes_max + self.config.arena_bytes);
        if held == 0 || held < held_max && state.find_files_for(held + 2 * bytes) { Ok(()) } else { Err(StorageError::Full) }
    }
}
