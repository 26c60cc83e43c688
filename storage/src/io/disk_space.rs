//! `DiskSpace`: free and total bytes of the file system that holds the data directory.

use nix::sys::statvfs::Statvfs;

/// Free and total space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that this process may still use.
    pub free: u64,
    /// The free bytes and the bytes in use.
    pub total: u64,
}

impl DiskSpace {
    /// What the kernel reports.
    pub fn of(found: &Statvfs) -> DiskSpace {
        DiskSpace::of_blocks(found.fragment_size(), found.blocks(), found.blocks_free(), found.blocks_available())
    }

    /// Blocks that are reserved for another user count neither as used nor as free, so a disk is as full as `df` says.
    fn of_blocks(block_bytes: u64, all: u64, unused: u64, available: u64) -> DiskSpace {
        let own = all.saturating_sub(unused.saturating_sub(available));
        DiskSpace { free: available.saturating_mul(block_bytes), total: own.saturating_mul(block_bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_do_not_make_a_disk_full() {
        assert_eq!(DiskSpace::of_blocks(10, 100, 90, 90), DiskSpace { free: 900, total: 1_000 });
        assert_eq!(DiskSpace::of_blocks(10, 100, 95, 15), DiskSpace { free: 150, total: 200 });
        assert_eq!(DiskSpace::of_blocks(10, 100, 3, 0), DiskSpace { free: 0, total: 970 });
    }
}
