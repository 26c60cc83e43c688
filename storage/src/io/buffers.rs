//! `Buffers`: keeps a few large direct-I/O buffers for reuse, so that steady writing causes neither allocations nor page faults.
//!
//! Single-threaded. Keeps at most `kept_max` buffers and frees the others. `clear` frees all while there is nothing to write.

use super::{Disk, DiskBuffer};

/// Buffers kept for reuse. See the module documentation.
pub(crate) struct Buffers<D: Disk> {
    len: usize,
    kept_max: usize,
    kept: Vec<D::Buffer>,
}

impl<D: Disk> Buffers<D> {
    /// Keeps up to `kept_max` buffers of `len` bytes or a multiple.
    pub(crate) fn new(len: usize, kept_max: usize) -> Buffers<D> {
        Buffers { len, kept_max, kept: Vec::new() }
    }

    /// A buffer of `len` bytes with unspecified content.
    pub(crate) fn take(&mut self, disk: &D, len: usize) -> D::Buffer {
        let kept = self.kept.pop_if(|kept| kept.len() == len);
        kept.unwrap_or_else(|| disk.buffer_for_overwrite(len))
    }

    /// Keeps a buffer whose write is complete, if it has the right size.
    pub(crate) fn put(&mut self, buffer: D::Buffer) {
        if buffer.len().is_multiple_of(self.len) {
            // Those of another size may not be asked for again.
            self.kept.retain(|kept| kept.len() == buffer.len());
            if self.kept.len() < self.kept_max {
                self.kept.push(buffer);
            }
        }
    }

    /// Frees all kept buffers.
    pub(crate) fn clear(&mut self) {
        self.kept = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::SimDisk;

    #[test]
    fn buffers_of_the_size_are_used_again_and_few_are_kept() {
        let disk = SimDisk::new(1);
        let mut buffers = Buffers::new(8192, 2);
        let first = buffers.take(&disk, 8192);
        let address = first.bytes().as_ptr();
        buffers.put(first);
        buffers.put(disk.buffer(4096));
        assert_eq!((buffers.kept.len(), buffers.take(&disk, 4096).len()), (1, 4096));
        assert_eq!(buffers.take(&disk, 8192).bytes().as_ptr(), address);
        (0..3).for_each(|_| buffers.put(disk.buffer(8192)));
        assert_eq!(buffers.kept.len(), 2);
        buffers.put(disk.buffer(16_384));
        assert_eq!(buffers.kept.iter().map(DiskBuffer::len).collect::<Vec<_>>(), [16_384]);
        buffers.clear();
        assert!(buffers.kept.is_empty());
    }
}
