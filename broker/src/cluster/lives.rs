//! `Lives`: tells a data directory that returns which of its topics were deleted and made again under the same id while it was away.
//!
//! The return of an id waits for every node, but not for a copy of its directory, or a volume for which an empty one has stood in. As a
//! rule the directory's stamp shows those (`storage/src/disks/lives.rs`). This is for ids that returned while a node had an earlier
//! release. It needs the entry of the new creation, so it cannot tell once a snapshot of the metadata has taken that entry's place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_storage::io::Disk;
use coreline_wire::TopicId;

use crate::metadata::MetadataImage;
use crate::quorum::QuorumHandle;
use crate::quorum::driver::MetadataLog;

/// What the directory's own metadata log knew when it was opened.
#[derive(Debug)]
pub struct Lives {
    image: Arc<MetadataImage>,
    /// The index of the entry that created each topic, as far as the log has it.
    created_at: BTreeMap<TopicId, u64>,
}

impl Lives {
    /// Before the log has got entries from other nodes.
    pub(super) fn of<D: Disk>(log: QuorumHandle<D>) -> Lives {
        Lives { image: log.image(), created_at: created_at(&log) }
    }

    /// The topics that the directory has known, and that `log` has created again since.
    pub fn ended<D: Disk>(&self, log: &QuorumHandle<D>) -> BTreeSet<TopicId> {
        let was_known = |id: &TopicId| self.image.topic(*id).is_some() || self.image.was_removed(*id);
        let is_new = |id: &TopicId, index: u64| index > self.image.position.index && self.created_at.get(id) != Some(&index);
        created_at(log).into_iter().filter(|(id, index)| was_known(id) && is_new(id, *index)).map(|(id, _)| id).collect()
    }
}

fn created_at<D: Disk>(log: &QuorumHandle<D>) -> BTreeMap<TopicId, u64> {
    log.topic_entries().into_iter().map(|(id, entry)| (TopicId(id), entry.index)).collect()
}
