//! Goes on with a direct read or write that the kernel has done only in part. The caller does the I/O.
//!
//! Direct I/O begins at a block, so each further attempt repeats the block in which the last one has stopped.

use std::io;
use std::ops::Range;

/// Most attempts in a row that get no further. One is no proof: it may have stopped within the block that it repeats.
const STALLS_MAX: u32 = 8;

/// A write that has failed.
#[derive(Debug)]
pub(super) struct Unwritten {
    /// The number of bytes before the place of the failure.
    pub(super) at: usize,
    pub(super) error: io::Error,
}

/// Writes the bytes `left` of a buffer. `write` writes the buffer from an aligned index on, and returns how many bytes were taken.
pub(super) async fn write_on(
    left: Range<usize>,
    alignment: usize,
    write: impl AsyncFn(usize) -> io::Result<usize>,
) -> Result<(), Unwritten> {
    let mut done = left.start;
    let mut stalls = 0;
    while done < left.end {
        if stalls == STALLS_MAX {
            return Err(Unwritten { at: done, error: io::ErrorKind::WriteZero.into() });
        }
        let from = done - done % alignment;
        let reached = from + write(from).await.map_err(|error| Unwritten { at: from, error })?;
        stalls = if reached > done { 0 } else { stalls + 1 };
        done = done.max(reached);
    }
    Ok(())
}

/// Reads on after `done` bytes of a range, and returns how many there are then. `existing` tells how many of them the file has now, and
/// `read` reads from an aligned index on.
///
/// # Errors
/// Also if the file has bytes that no read returns. Taking that for its end would drop records.
pub(super) async fn read_on(
    mut done: usize,
    alignment: usize,
    existing: impl Fn() -> io::Result<usize>,
    mut read: impl AsyncFnMut(usize) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut stalls = 0;
    while done < existing()? {
        if stalls == STALLS_MAX {
            return Err(io::Error::other(format!("reads stop after {done} bytes, before the end of the file")));
        }
        let from = done - done % alignment;
        let reached = from + read(from).await?;
        stalls = if reached > done { 0 } else { stalls + 1 };
        done = done.max(reached);
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures_lite::future::block_on;

    use super::*;

    const BLOCK: usize = 4096;
    const LEN: usize = 5 * BLOCK;

    /// A device that does at most so many bytes in its next calls, and then all. It notes how far it has got without a gap.
    struct Device {
        limits: RefCell<std::vec::IntoIter<usize>>,
        size: usize,
        reached: Cell<usize>,
    }

    impl Device {
        fn new(limits: &[usize], size: usize) -> Device {
            Device { limits: RefCell::new(Vec::from(limits).into_iter()), size, reached: Cell::new(0) }
        }

        fn transfer(&self, from: usize) -> io::Result<usize> {
            assert!(from.is_multiple_of(BLOCK) && from <= self.reached.get(), "a call at {from} after {} bytes", self.reached.get());
            let bytes = self.limits.borrow_mut().next().unwrap_or(usize::MAX).min(self.size - from);
            self.reached.set(self.reached.get().max(from + bytes));
            Ok(bytes)
        }
    }

    #[test]
    fn a_transfer_that_stops_anywhere_is_completed() {
        for limits in [&[BLOCK][..], &[BLOCK; 5], &[512, 512, 100], &[0], &[0, BLOCK + 1, 0, 0, 1], &[3 * BLOCK - 1]] {
            let device = Device::new(limits, LEN);
            block_on(write_on(0..LEN, BLOCK, async |from| device.transfer(from))).unwrap();
            assert_eq!(device.reached.get(), LEN, "{limits:?}");
            for size in [0, 1, BLOCK, 3 * BLOCK + 5, LEN] {
                let device = Device::new(limits, size);
                assert_eq!(block_on(read_on(0, BLOCK, || Ok(size), async |from| device.transfer(from))).unwrap(), size, "{limits:?}");
            }
        }
    }

    #[test]
    fn a_transfer_that_gets_no_further_fails_and_is_not_the_end_of_the_file() {
        let stuck = || Device::new(&[[BLOCK].as_slice(), &[100; 50]].concat(), LEN);
        let device = stuck();
        assert_eq!(block_on(write_on(0..LEN, BLOCK, async |from| device.transfer(from))).unwrap_err().at, BLOCK + 100);
        let device = stuck();
        let error = block_on(read_on(0, BLOCK, || Ok(LEN), async |from| device.transfer(from))).unwrap_err();
        assert!(error.to_string().contains("after 4196 bytes"), "{error}");
    }

    #[test]
    fn a_file_that_is_cut_meanwhile_ends_there() {
        let size = Cell::new(LEN);
        let cut = async |_| {
            size.set(BLOCK);
            Ok(0)
        };
        assert_eq!(block_on(read_on(BLOCK, BLOCK, || Ok(size.get()), cut)).unwrap(), BLOCK);
    }
}
