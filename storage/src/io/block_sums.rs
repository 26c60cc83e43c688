//! Reads a range of a segment and computes the checksum of each block: through the page cache, as `sendfile` would, or into memory.

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};

use super::in_flight::{Watched, Work};
use super::{Chunk, Journals, ReadThrottle, page_cache};
use crate::limits::READ_PIECE_BYTES;

/// Returns the CRC-32 of each `block` bytes and the number of bytes read. An error comes with the position of the unreadable block.
pub(super) fn read(
    file: &OwnedFd,
    range: Range<u64>,
    block: u32,
    throttle: &mut ReadThrottle,
) -> Result<(Vec<u32>, u64), (u64, io::Error)> {
    let (mut sums, mut at) = (Vec::new(), range.start);
    let mut buffer = vec![0; block as usize];
    let (mut asked, journals) = (range.start, Journals::beside(file.as_fd()));
    while at < range.end {
        // The device reads the next piece while this one is hashed; the descriptor has no automatic read-ahead.
        while asked < range.end.min(at + u64::from(block) + READ_PIECE_BYTES) {
            let len = (ReadThrottle::piece_bytes(journals) as u64).min(range.end - asked);
            if !page_cache::is_resident(file.as_fd(), asked, asked + len) {
                throttle.give_way(journals, len);
                page_cache::ask_for(file.as_fd(), asked, asked + len);
            }
            asked += len;
        }
        let want = (range.end - at).min(u64::from(block)) as usize;
        let mut have = 0;
        while have < want {
            let _watched = Watched::begin(Work::Read);
            match nix::sys::uio::pread(file, &mut buffer[have..want], (at + have as u64) as libc::off_t) {
                Ok(0) => return Ok((sums, at + have as u64 - range.start)),
                Ok(read) => have += read,
                Err(nix::errno::Errno::EINTR) => {}
                Err(error) => return Err((at, error.into())),
            }
        }
        sums.push(crc32fast::hash(&buffer[..want]));
        at += want as u64;
    }
    Ok((sums, range.end - range.start))
}

/// Reads all of the range into an empty chunk, from a file that is open for direct I/O, and returns it with the CRC-32 of each block.
pub(super) fn read_direct(
    file: &OwnedFd,
    range: Range<u64>,
    (block, alignment): (u32, usize),
    memory: Chunk,
    throttle: &mut ReadThrottle,
) -> io::Result<(Chunk, Vec<u32>)> {
    let (len, journals) = ((range.end - range.start) as usize, Journals::beside(file.as_fd()));
    let mut sums = Vec::with_capacity(len.div_ceil(block as usize));
    while memory.len() < len {
        let piece = (len - memory.len()).next_multiple_of(alignment).min(ReadThrottle::piece_bytes(journals));
        throttle.give_way(journals, piece as u64);
        let _watched = Watched::begin(Work::Read);
        match memory.append_from(file.as_fd(), range.start + memory.len() as u64, piece) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        // Piece by piece, so that the thread never keeps a CPU for long.
        let whole = if memory.len() < len { memory.len() - memory.len() % block as usize } else { len };
        sums.extend(memory.bytes()[sums.len() * block as usize..whole].chunks(block as usize).map(crc32fast::hash));
    }
    Ok((memory, sums))
}
