//! `Lives`: tells a data directory that returns which of its topics were deleted and made again under the same id while it was away.
//!
//! The return of an id waits for every node, but not for a copy of its directory, or a volume for which an empty one has stood in. As a
//! rule the directory's stamp shows those (`storage/src/disks/lives.rs`). This is for a directory that an earlier release left
//! without a stamp, and for ids that returned while a node had such a release. The latter have no note of their life, so they are found
//! only until a snapshot of the metadata takes the place of the entry that created them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_metadata::MetadataImage;
use coreline_storage::io::Disk;
use coreline_wire::TopicId;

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
        let created = created_at(log).into_iter().filter(|(id, index)| is_new(id, *index));
        // The own log may have entries beyond its image, if it did not know yet that they are committed.
        let seen_to = |id: &TopicId| self.created_at.get(id).copied().unwrap_or(0).max(self.image.position.index);
        let noted = log.image().lives().into_iter().filter(|(id, since)| seen_to(id) <= *since);
        created.chain(noted).map(|(id, _)| id).filter(was_known).collect()
    }
}

fn created_at<D: Disk>(log: &QuorumHandle<D>) -> BTreeMap<TopicId, u64> {
    log.topic_entries().into_iter().map(|(id, entry)| (TopicId(id), entry.index)).collect()
}
