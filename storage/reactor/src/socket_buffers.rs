//! The memory of receives and sends on the ring. It belongs to the shard, so an idle connection holds none.

#![allow(unsafe_code)]

use std::io::IoSlice;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::IoUring;
use io_uring::types::BufRingEntry;

use crate::pages::Pages;

/// Buffers that the kernel chooses from when bytes arrive, a power of two. If none is left, the task reads the socket itself.
pub(crate) const BUFFERS: u16 = 128;
pub(crate) const BUFFER_BYTES: usize = 8 * 1024;
pub(crate) const BUFFER_GROUP: u16 = 0;
const LIST_BYTES: usize = BUFFERS as usize * size_of::<BufRingEntry>();
/// Longer sends are system calls of their own, which saves their copy.
const SEND_BYTES_MAX: usize = 16 * 1024;
/// Bytes of all sends that wait for the next turn; further ones are system calls of their own.
/// Not 256 KiB: the allocator would put the journal's buffers of that size beside it, and never give their memory back.
const OUTGOING_BYTES: usize = 384 * 1024;
/// Sends are collected if more sockets than this are active in a turn. For fewer, their completions cost more than they save.
const DIRECT_SENDS: usize = 2;

pub(crate) struct SocketBuffers {
    /// The circular list of provided buffers. The kernel refuses it unless it begins at a page.
    pub(crate) list: Pages,
    tail: u16,
    incoming: Pages,
    outgoing: Pages,
    outgoing_used: usize,
    sends_running: usize,
    /// In this turn: completed receives, and requested sends.
    received: usize,
    sent: usize,
}

impl SocketBuffers {
    /// `None` if the kernel cannot do it.
    ///
    /// # Safety
    /// The result must outlive every receive and send on this ring.
    pub(crate) unsafe fn register(uring: &IoUring, page_bytes: usize) -> Option<SocketBuffers> {
        let [list, incoming, outgoing] = [LIST_BYTES, BUFFERS as usize * BUFFER_BYTES, OUTGOING_BYTES].map(|n| Pages::new(n, page_bytes));
        let start = list.at(0, LIST_BYTES);
        // SAFETY: the list has room for all entries, zeros make it empty, and the caller keeps it.
        unsafe {
            start.write_bytes(0, LIST_BYTES);
            uring.submitter().register_buf_ring_with_flags(start as u64, BUFFERS, BUFFER_GROUP, 0).ok()?;
        }
        let mut buffers = SocketBuffers { list, tail: 0, incoming, outgoing, outgoing_used: 0, sends_running: 0, received: 0, sent: 0 };
        (0..BUFFERS).for_each(|buffer| buffers.provide(buffer));
        Some(buffers)
    }

    /// Gives the kernel a buffer that it does not have.
    #[inline]
    pub(crate) fn provide(&mut self, buffer: u16) {
        let entries = self.list.at(0, LIST_BYTES).cast::<BufRingEntry>();
        // SAFETY: the index is within the list. There are as many entries as buffers, so the kernel has consumed this one.
        let entry = unsafe { &mut *entries.add(usize::from(self.tail % BUFFERS)) };
        entry.set_addr(self.address(buffer) as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, which the kernel only reads.
        unsafe { AtomicU16::from_ptr(BufRingEntry::tail(entries).cast_mut()) }.store(self.tail, Ordering::Release);
    }

    #[inline]
    pub(crate) fn address(&self, buffer: u16) -> *const u8 {
        self.incoming.at(usize::from(buffer) * BUFFER_BYTES, BUFFER_BYTES)
    }

    /// Copies the bytes of a send, and keeps them until `send_completed`. `None` if the caller should send them itself.
    #[inline]
    pub(crate) fn collect(&mut self, slices: &[IoSlice<'_>]) -> Option<(*const u8, u32)> {
        self.sent += 1;
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.sent.max(self.received) <= DIRECT_SENDS || len > SEND_BYTES_MAX.min(OUTGOING_BYTES - self.outgoing_used) {
            return None;
        }
        let start = self.outgoing.at(self.outgoing_used, len);
        for slice in slices {
            // SAFETY: `at` checks the room, and no running send has bytes beyond `outgoing_used`.
            unsafe { self.outgoing.at(self.outgoing_used, slice.len()).copy_from_nonoverlapping(slice.as_ptr(), slice.len()) };
            self.outgoing_used += slice.len();
        }
        self.sends_running += 1;
        Some((start, len as u32))
    }

    pub(crate) fn turn_begins(&mut self) {
        (self.received, self.sent) = (0, 0);
    }

    pub(crate) fn receive_completed(&mut self) {
        self.received += 1;
    }

    pub(crate) fn send_completed(&mut self) {
        self.sends_running -= 1;
        if self.sends_running == 0 {
            self.outgoing_used = 0;
        }
    }
}
