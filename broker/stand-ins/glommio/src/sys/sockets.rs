//! Receives and sends of sockets on the main ring. The kernel only sees memory that belongs to the ring, so a task may stop waiting at any
//! time. `io/ring_socket.rs` is the side of the tasks.

use std::{
    cell::Cell,
    io::IoSlice,
    os::fd::{AsRawFd, OwnedFd},
    rc::Rc,
    sync::atomic::{AtomicU16, Ordering},
    task::Waker,
};

use io_uring::{cqueue, opcode, squeue, types, types::BufRingEntry, IoUring};

use crate::{
    free_list::{FreeList, Idx},
    sys::DmaBuffer,
};

/// Buffers that the kernel chooses from when bytes arrive, a power of two. If none is left, the task reads the socket itself.
const BUFFERS: u16 = 128;
pub(crate) const BUFFER_BYTES: usize = 8 * 1024;
const BUFFER_GROUP: u16 = 0;
/// Longer sends are system calls of their own, which saves their copy.
const SEND_BYTES_MAX: usize = 16 * 1024;
/// Bytes of all sends that wait for the next call; further ones are system calls of their own.
const OUTGOING_BYTES: usize = 256 * 1024;
/// Sends are collected if more sockets than this are active between two calls. For fewer, their completions cost more than they save.
const DIRECT_SENDS: usize = 2;
/// `IORING_RECVSEND_POLL_FIRST`: the socket is known to be empty.
const POLL_FIRST: u16 = 1;

/// Marks the user data of a socket's operation.
pub(crate) const OF_SOCKET: u64 = 1 << 63;
const IS_SEND: u64 = 1 << 62;

/// A socket. Each operation on the ring holds it, so that its descriptor cannot become that of another connection meanwhile.
pub(crate) struct Socket {
    pub(crate) fd: OwnedFd,
    pub(crate) receive: Operation,
    pub(crate) send: Operation,
    pub(crate) abandoned: Cell<bool>,
}

#[derive(Default)]
pub(crate) struct Operation {
    pub(crate) state: Cell<State>,
    pub(crate) waker: Cell<Option<Waker>>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum State {
    #[default]
    Idle,
    Running { user_data: u64 },
    Done { result: i32, buffer: Option<u16> },
}

pub(crate) struct Sockets {
    running: FreeList<Rc<Socket>>,
    /// The ring of provided buffers, and its tail.
    entries: DmaBuffer,
    tail: u16,
    incoming: DmaBuffer,
    outgoing: DmaBuffer,
    outgoing_used: usize,
    sends_running: usize,
    /// Since the last call: completed receives, and requested sends.
    received: usize,
    sent: usize,
}

impl Sockets {
    /// `None` before Linux 5.19. The owner calls `unregister` before it drops the result.
    pub(crate) fn new(ring: &IoUring) -> Option<Sockets> {
        let mut sockets = Sockets {
            running: FreeList::default(),
            entries: DmaBuffer::new((usize::from(BUFFERS) * size_of::<BufRingEntry>()).next_multiple_of(4096))?,
            tail: 0,
            incoming: DmaBuffer::new(usize::from(BUFFERS) * BUFFER_BYTES)?,
            outgoing: DmaBuffer::new(OUTGOING_BYTES)?,
            outgoing_used: 0,
            sends_running: 0,
            received: 0,
            sent: 0,
        };
        sockets.entries.as_bytes_mut().fill(0);
        let entries = sockets.entries.as_mut_ptr() as u64;
        // SAFETY: the entries are on the heap and stay there until `unregister`.
        unsafe { ring.submitter().register_buf_ring_with_flags(entries, BUFFERS, BUFFER_GROUP, 0) }.ok()?;
        (0..BUFFERS).for_each(|buffer| sockets.provide(buffer));
        Some(sockets)
    }

    pub(crate) fn unregister(self, ring: &IoUring) {
        if ring.submitter().unregister_buf_ring(BUFFER_GROUP).is_err() {
            // The kernel may still write to the buffers.
            std::mem::forget(self);
        }
    }

    /// Gives a buffer to the kernel.
    pub(crate) fn provide(&mut self, buffer: u16) {
        let entries = self.entries.as_mut_ptr().cast::<BufRingEntry>();
        // SAFETY: the index is within the ring. There are as many entries as buffers, so the kernel has consumed this one.
        let entry = unsafe { &mut *entries.add(usize::from(self.tail % BUFFERS)) };
        entry.set_addr(self.incoming.as_mut_ptr() as u64 + u64::from(buffer) * BUFFER_BYTES as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, which the kernel only reads.
        unsafe { AtomicU16::from_ptr(BufRingEntry::tail(entries).cast_mut()) }.store(self.tail, Ordering::Release);
    }

    /// The bytes of a completed receive.
    pub(crate) fn received(&self, buffer: u16, len: usize) -> &[u8] {
        assert!(buffer < BUFFERS && len <= BUFFER_BYTES);
        // SAFETY: within the buffer, which the kernel has filled this far and does not touch until `provide`.
        unsafe { std::slice::from_raw_parts(self.incoming.as_ptr().add(usize::from(buffer) * BUFFER_BYTES), len) }
    }

    pub(crate) fn receive(&mut self, socket: &Rc<Socket>) -> squeue::Entry {
        let user_data = OF_SOCKET | self.running.alloc(Rc::clone(socket)).to_raw() as u64;
        socket.receive.state.set(State::Running { user_data });
        let receive = opcode::Recv::new(types::Fd(socket.fd.as_raw_fd()), std::ptr::null_mut(), BUFFER_BYTES as u32);
        receive.buf_group(BUFFER_GROUP).ioprio(POLL_FIRST).build().flags(squeue::Flags::BUFFER_SELECT).user_data(user_data)
    }

    /// `None` if the caller should send the bytes itself.
    pub(crate) fn send(&mut self, socket: &Rc<Socket>, slices: &[IoSlice<'_>]) -> Option<squeue::Entry> {
        self.sent += 1;
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.sent.max(self.received) <= DIRECT_SENDS || len > SEND_BYTES_MAX.min(OUTGOING_BYTES - self.outgoing_used) {
            return None;
        }
        let start = self.outgoing.as_mut_ptr().wrapping_add(self.outgoing_used);
        for slice in slices {
            // SAFETY: the room was checked above, and no running send has bytes beyond `outgoing_used`.
            unsafe { self.outgoing.as_mut_ptr().add(self.outgoing_used).copy_from_nonoverlapping(slice.as_ptr(), slice.len()) };
            self.outgoing_used += slice.len();
        }
        self.sends_running += 1;
        let user_data = OF_SOCKET | IS_SEND | self.running.alloc(Rc::clone(socket)).to_raw() as u64;
        socket.send.state.set(State::Running { user_data });
        // It never waits, so a client that does not read holds none of this memory.
        let send = opcode::Send::new(types::Fd(socket.fd.as_raw_fd()), start, len as u32);
        Some(send.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build().user_data(user_data))
    }

    pub(crate) fn entered(&mut self) {
        (self.received, self.sent) = (0, 0);
    }

    /// Returns the task that waits for this completion.
    pub(crate) fn complete(&mut self, completion: &cqueue::Entry) -> Option<Waker> {
        let socket = self.running.dealloc(Idx::from_raw((completion.user_data() & !(OF_SOCKET | IS_SEND)) as usize));
        let operation = if completion.user_data() & IS_SEND != 0 {
            self.sends_running -= 1;
            if self.sends_running == 0 {
                self.outgoing_used = 0;
            }
            &socket.send
        } else {
            self.received += 1;
            &socket.receive
        };
        match cqueue::buffer_select(completion.flags()) {
            Some(buffer) if socket.abandoned.get() => self.provide(buffer),
            buffer => operation.state.set(State::Done { result: completion.result(), buffer }),
        }
        operation.waker.take()
    }
}
