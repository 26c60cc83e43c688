//! `Buffers`: the memory of uploads, which is used again. In a virtual machine a new page can pause the CPU, and a pack has 8,000.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use coreline_tier::pack::{EXTENT_BYTES, PACK_BYTES};

use super::threads::UPLOADERS;

/// Room for a pack with an ordinary index and its producers.
const OBJECT_BYTES: usize = (PACK_BYTES + EXTENT_BYTES) as usize;
/// Extents that are kept: those of all uploads, which are not quite full.
const EXTENTS_MAX: usize = UPLOADERS * (PACK_BYTES / EXTENT_BYTES + 4) as usize;

/// Shared by the shards and the threads of a node. Beyond its bounds memory is freed.
#[derive(Clone, Default)]
pub struct Buffers(Arc<Mutex<Spare>>);

#[derive(Default)]
struct Spare {
    extents: Vec<Vec<u8>>,
    objects: Vec<Vec<u8>>,
}

/// Goes back when its last user has let go of it.
struct Lent {
    bytes: Vec<u8>,
    home: Buffers,
}

impl Buffers {
    /// A copy of these bytes in one piece.
    pub fn join(&self, pieces: &[Bytes]) -> Bytes {
        let spare = self.spare().extents.pop();
        let mut bytes = spare.unwrap_or_else(|| Vec::with_capacity(EXTENT_BYTES as usize));
        pieces.iter().for_each(|piece| bytes.extend_from_slice(piece));
        Bytes::from_owner(Lent { bytes, home: self.clone() })
    }

    /// Memory for a whole pack.
    pub(crate) fn take_object(&self) -> Vec<u8> {
        let spare = self.spare().objects.pop();
        spare.unwrap_or_else(|| Vec::with_capacity(OBJECT_BYTES))
    }

    /// Takes that back.
    pub fn put_object(&self, object: Vec<u8>) {
        let objects = &mut self.spare().objects;
        if object.capacity() <= OBJECT_BYTES && objects.len() < UPLOADERS {
            objects.push(object);
        }
    }

    fn spare(&self) -> MutexGuard<'_, Spare> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let extents = &mut self.home.spare().extents;
        if self.bytes.capacity() <= EXTENT_BYTES as usize && extents.len() < EXTENTS_MAX {
            self.bytes.clear();
            extents.push(std::mem::take(&mut self.bytes));
        }
    }
}
