//! Sends records from the tail without a copy: their pages go into a pipe, and from there into the socket.
//!
//! A `Loan` of `storage` proves that those pages never change. This file owns the shard's pipe, and how long a connection keeps its loans.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};

use coreline_storage::io::{Loan, Scraps};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, SpliceFFlags, fcntl, splice, vmsplice};
use socket2::SockRef;

use super::pinned_cache::Pins;
use crate::config::Config;
use crate::request::{Chunk, FileSpan};
use crate::sys;

/// A call with fewer bytes of the tail is cheaper with a copy, because the kernel passes a pipe's pages to TCP in small steps.
const CALL_BYTES_MIN: usize = 192 << 10;
/// A shorter part is not lent, because it would hold as much memory as a long one. It is copied, and goes through the pipe as a scrap.
const PART_BYTES_MIN: usize = 8 << 10;
/// Most parts of one call.
const PARTS_MAX: usize = 32;
/// A connection borrows once its reader has taken this much. The socket of one that never reads takes less.
const PROVEN_BYTES: u64 = 1 << 20;
/// Most loans of a connection. Further parts are copied.
const LOANS_MAX: usize = 1024;
/// A user's pipes may have 64 MiB in all, which is this much for each of 128 shards.
const PIPE_BYTES: usize = 512 << 10;
/// After a pipe that is too small, so many calls are copied before the next attempt.
const COPIES_WITHOUT_PIPE: u32 = 1024;

/// A filter of system calls forbids splicing.
static IS_REFUSED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Always empty here, so that no byte can reach another connection.
    static PIPE: Cell<Option<Pipe>> = const { Cell::new(None) };
    static COPIES_LEFT: Cell<u32> = const { Cell::new(0) };
    static SCRAPS: RefCell<Scraps> = RefCell::default();
}

struct Pipe {
    output: OwnedFd,
    input: OwnedFd,
}

impl Pipe {
    fn open() -> Option<Pipe> {
        let (output, input) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).ok()?;
        // Beyond the user's limit a pipe has two pages, and so many calls cost more than the copy.
        if let Err(error) = fcntl(&input, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES as i32)) {
            static IS_LOGGED: AtomicBool = AtomicBool::new(false);
            if !IS_LOGGED.swap(true, Ordering::Relaxed) {
                tracing::warn!(%error, "cannot enlarge a pipe: recent records are copied to sockets meanwhile; raise fs.pipe-user-pages-soft");
            }
            COPIES_LEFT.set(COPIES_WITHOUT_PIPE);
            return None;
        }
        Some(Pipe { output, input })
    }

    /// A pipe with bytes that the socket has not taken is closed.
    fn pass(self, slices: &[IoSlice<'_>], socket: BorrowedFd<'_>, more_follows: bool) -> nix::Result<usize> {
        let piped = vmsplice(&self.input, slices, SpliceFFlags::SPLICE_F_NONBLOCK)?;
        let mut flags = SpliceFFlags::SPLICE_F_NONBLOCK;
        flags.set(SpliceFFlags::SPLICE_F_MORE, more_follows || piped < slices.iter().map(|slice| slice.len()).sum());
        let sent = splice(&self.output, None, socket, None, piped, flags)?;
        if sent == piped {
            PIPE.set(Some(self));
        }
        Ok(sent)
    }
}

/// The parts at the front that go into one call.
#[derive(Debug, Default, PartialEq, Eq)]
struct Call {
    parts: usize,
    lent_bytes: usize,
    scrap_bytes: usize,
}

impl Call {
    /// `None` if a copy is cheaper.
    fn of(parts: &VecDeque<Chunk>) -> Option<Call> {
        let mut call = Call::default();
        for part in parts.iter().take(PARTS_MAX) {
            match part {
                _ if call.lent_bytes >= CALL_BYTES_MIN && call.lent_bytes + part.len() > PIPE_BYTES => break,
                Chunk::Tail(_) | Chunk::Bytes(_) if part.len() < PART_BYTES_MIN => call.scrap_bytes += part.len(),
                Chunk::Tail(_) => call.lent_bytes += part.len(),
                Chunk::Bytes(_) | Chunk::File(_) => break,
            }
            call.parts += 1;
        }
        (call.lent_bytes >= CALL_BYTES_MIN).then_some(call)
    }
}

/// The values of `tail.lending`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
enum Lending {
    Auto,
    Always,
    #[default]
    Never,
}

impl Lending {
    /// Whether a socket with this congestion control borrows. BBR sets a timer after each step of a pipe, which costs more than the copy.
    fn allows(self, congestion_control: &[u8]) -> bool {
        self == Lending::Always || self == Lending::Auto && !congestion_control.starts_with(b"bbr")
    }
}

/// The pages that the socket of one connection refers to: loans of the tail, and pins in the page cache. The default takes no loans.
#[derive(Default)]
pub(crate) struct Borrower {
    lending: Cell<Lending>,
    /// At most the bytes that the socket has taken: short responses are not counted.
    sent_bytes: Cell<u64>,
    is_proven: Cell<bool>,
    /// Oldest first, each with the value of `sent_bytes` after its bytes.
    loans: RefCell<VecDeque<(u64, Loan)>>,
    pins: RefCell<Pins>,
}

impl Borrower {
    pub(crate) fn new(config: &Config) -> Borrower {
        Borrower { lending: Cell::new(config.tail_lending.parse().unwrap_or_default()), ..Borrower::default() }
    }

    pub(super) fn holds_pages(&self) -> bool {
        !self.loans.borrow().is_empty() || !self.pins.borrow().is_empty()
    }

    /// Whether the next step of a file, of at most `step_bytes`, may go by `sendfile`. Its pages count as pinned then.
    pub(super) fn pin(&self, span: &FileSpan, step_bytes: usize) -> bool {
        let bytes = u64::from(span.len).min(step_bytes as u64);
        self.pins.borrow_mut().take(span, bytes, self.sent_bytes.get() + bytes)
    }

    /// The reader has shown that it goes on. So it has probably read all that its host has acknowledged, and those loans and pins end.
    pub(super) fn settle(&self, socket: BorrowedFd<'_>) {
        let mut may_be_proven = self.lending.get() != Lending::Never && !self.is_proven.get() && self.sent_bytes.get() >= PROVEN_BYTES;
        if may_be_proven && !self.lending.get().allows(&SockRef::from(&socket).tcp_congestion().unwrap_or_default()) {
            self.lending.set(Lending::Never);
            may_be_proven = false;
        }
        let Some(unacknowledged) = (may_be_proven || self.holds_pages()).then(|| sys::unacknowledged_bytes(socket)).flatten() else {
            return;
        };
        let taken = self.sent_bytes.get().saturating_sub(unacknowledged);
        self.is_proven.set(self.lending.get() != Lending::Never && taken >= PROVEN_BYTES);
        self.pins.borrow_mut().release(taken);
        let mut loans = self.loans.borrow_mut();
        while loans.pop_front_if(|(end, _)| *end <= taken).is_some() {}
    }

    /// The socket has taken so many bytes, in whichever way.
    pub(super) fn count(&self, bytes: usize) {
        self.sent_bytes.set(self.sent_bytes.get() + bytes as u64);
    }

    /// Sends parts from the front with one call, as `Transport::send`. `None` if they have to be copied.
    #[inline]
    pub(super) fn send(&self, socket: BorrowedFd<'_>, parts: &VecDeque<Chunk>) -> Option<io::Result<usize>> {
        let call = self.is_proven.get().then(|| Call::of(parts))??;
        if IS_REFUSED.load(Ordering::Relaxed) || self.loans.borrow().len() + call.parts > LOANS_MAX {
            return None;
        }
        if let Some(left) = COPIES_LEFT.get().checked_sub(1) {
            COPIES_LEFT.set(left);
            return None;
        }
        let result = SCRAPS.with_borrow_mut(|scraps| self.pass(socket, parts, &call, scraps));
        let sent_to = self.sent_bytes.get() + result.and_then(Result::ok).unwrap_or(0) as u64;
        self.end_unused_loans(sent_to);
        match result? {
            Err(error @ (Errno::ENOSYS | Errno::EPERM | Errno::EACCES | Errno::EINVAL)) => {
                if !IS_REFUSED.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, "cannot use vmsplice and splice: recent records are copied to sockets, which takes more CPU time");
                }
                None
            }
            result => Some(result.map_err(io::Error::from)),
        }
    }

    /// Ends before a part whose loan is refused. `None` if that is the first one.
    fn pass(&self, socket: BorrowedFd<'_>, parts: &VecDeque<Chunk>, call: &Call, scraps: &mut Scraps) -> Option<nix::Result<usize>> {
        let mut room = scraps.room(call.scrap_bytes)?;
        let loans = &mut *self.loans.borrow_mut();
        let (mut slices, mut used) = ([IoSlice::new(&[]); PARTS_MAX], 0);
        let (mut end, loans_before) = (self.sent_bytes.get(), loans.len());
        for part in parts.iter().take(call.parts) {
            end += part.len() as u64;
            slices[used] = IoSlice::new(match part {
                Chunk::Tail(slice) if part.len() >= PART_BYTES_MIN => {
                    let Some(loan) = slice.lend() else { break };
                    loans.push_back((end, loan));
                    slice.as_ref()
                }
                _ => room.copy(part.memory()?),
            });
            used += 1;
        }
        let pipe = (loans.len() > loans_before).then(|| PIPE.take().or_else(Pipe::open))??;
        Some(pipe.pass(&slices[..used], socket, used < parts.len()))
    }

    /// Of the loans that end after this position, only the first can have bytes in the socket.
    fn end_unused_loans(&self, sent_to: u64) {
        let mut loans = self.loans.borrow_mut();
        let whole = loans.partition_point(|(end, _)| *end <= sent_to);
        let has_sent = sent_to > self.sent_bytes.get();
        loans.truncate(whole + usize::from(has_sent));
        if let Some((end, _)) = loans.get_mut(whole) {
            *end = sent_to;
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_storage::io::ChunkPool;

    use super::*;

    #[test]
    fn by_default_a_socket_with_bbr_gets_copies() {
        let of = |lending: Lending| ["cubic", "bbr", "bbr2"].map(|name| lending.allows(name.as_bytes()));
        assert_eq!([Lending::Auto, Lending::Always, Lending::Never].map(of), [[true, false, false], [true; 3], [false; 3]]);
    }

    #[test]
    fn only_a_call_with_much_of_the_tail_is_lent() {
        let chunk = ChunkPool::new(1 << 20).chunk(1 << 20).unwrap();
        chunk.append(&vec![0; 1 << 20]);
        let call = |kibs: &[isize]| {
            let part = |kib: &isize| match kib.unsigned_abs() << 10 {
                bytes if *kib < 0 => Chunk::Bytes(vec![0; bytes].into()),
                bytes => Chunk::Tail(chunk.share(0..bytes)),
            };
            Call::of(&kibs.iter().map(part).collect()).map(|call| (call.parts, call.lent_bytes >> 10, call.scrap_bytes >> 10))
        };
        assert_eq!(call(&[-1, 64, -1, 64, -1, 2, 64, -1]), Some((8, 192, 6)));
        assert_eq!(call(&[-1, 256, 256, 256]), Some((3, 512, 1)));
        assert_eq!(call(&[1000, 64]), Some((1, 1000, 0)));
        assert_eq!([call(&[-1, 64, -1, 64]), call(&[-100, 256]), call(&[4; 100]), call(&[])], [None; 4]);
    }
}
