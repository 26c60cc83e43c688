//! `Scraps`: copies of the short parts between lent records, in memory that is never written again. So a socket may have their pages too.

use memmap2::MmapMut;

/// Pages are taken as they are written, and go with the mapping.
const MAPPED_BYTES: usize = 256 << 10;

/// See the module documentation.
#[derive(Default)]
pub struct Scraps {
    memory: Option<MmapMut>,
    used_bytes: usize,
}

/// Memory that has not been written yet.
pub struct Room<'a> {
    rest: &'a mut [u8],
    used_bytes: &'a mut usize,
}

impl Scraps {
    /// Room for at least so many bytes; `None` if the kernel has none.
    pub fn room(&mut self, bytes: usize) -> Option<Room<'_>> {
        if self.memory.as_ref().is_none_or(|memory| memory.len() - self.used_bytes < bytes) {
            // The kernel keeps those pages of the old mapping that a socket refers to.
            self.memory = Some(MmapMut::map_anon(bytes.max(MAPPED_BYTES)).ok()?);
            self.used_bytes = 0;
        }
        Some(Room { rest: &mut self.memory.as_mut()?[self.used_bytes..], used_bytes: &mut self.used_bytes })
    }
}

impl<'a> Room<'a> {
    /// A copy that never changes.
    ///
    /// # Panics
    /// When the room is used up.
    pub fn copy(&mut self, bytes: &[u8]) -> &'a [u8] {
        let copy = self.rest.split_off_mut(..bytes.len()).expect("the caller has asked for the room");
        copy.copy_from_slice(bytes);
        *self.used_bytes += bytes.len();
        copy
    }
}
