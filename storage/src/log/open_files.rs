//! Descriptors, indexes and write buffers that the logs of a shard share.

use std::cell::{Cell, RefCell, RefMut};

use coreline_wire::ids::{Offset, TopicPartition};

use crate::config::StoreConfig;
use crate::io::Disk;
use crate::io::buffers::Buffers;
use crate::segment::files::{FileCache, IndexCache, SegmentKey};

/// See the module documentation.
pub(crate) struct OpenFiles<D: Disk> {
    files: RefCell<FileCache<D>>,
    indexes: RefCell<IndexCache>,
    buffers: RefCell<Buffers<D>>,
    /// Segments are sent with `sendfile`. Once the disk has turned out to lack it, reads go through memory.
    pub(crate) send_supported: Cell<bool>,
}

impl<D: Disk> OpenFiles<D> {
    /// An empty cache.
    pub(crate) fn new(config: &StoreConfig, alignment: usize) -> OpenFiles<D> {
        OpenFiles {
            files: RefCell::new(FileCache::new(config.open_files_max)),
            indexes: RefCell::default(),
            buffers: RefCell::new(Buffers::new(config.flush_chunk_bytes.next_multiple_of(alignment), config.flush_concurrency)),
            send_supported: Cell::new(config.sendfile),
        }
    }

    /// Descriptors. Not to be held across an await.
    pub(crate) fn files(&self) -> RefMut<'_, FileCache<D>> {
        self.files.borrow_mut()
    }

    /// Loaded indexes. Not to be held across an await.
    pub(crate) fn indexes(&self) -> RefMut<'_, IndexCache> {
        self.indexes.borrow_mut()
    }

    /// Buffers for large writes to segments. Not to be held across an await.
    pub(crate) fn buffers(&self) -> RefMut<'_, Buffers<D>> {
        self.buffers.borrow_mut()
    }

    /// A segment is no part of its log any more.
    pub(crate) fn forget_segment(&self, key: SegmentKey) {
        self.files().remove(key);
        self.indexes().forget(key);
    }

    /// A log was deleted.
    pub(crate) fn forget_log(&self, tp: TopicPartition, bases: impl Iterator<Item = Offset>) {
        bases.for_each(|base| self.indexes().forget((tp, base)));
        self.files().remove_partition(tp);
    }
}
