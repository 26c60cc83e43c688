//! The snapshot file `journal`: the current generation, and facts about its frames that the frames do not contain. Layout in `FORMAT.md`.

use std::path::Path;

use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::limits::SMALL_FILE_BYTES_MAX;
use crate::snapshot_file::{SnapshotFile, SnapshotKind};

const STATE_NAME: &str = "journal";
pub(crate) const STATE_KIND: SnapshotKind = *b"JRNL";
/// Version of the file. It is also the oldest version that a release wrote.
pub(super) const STATE_VERSION: u32 = 4;

/// The content of the snapshot file `journal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JournalState {
    pub(super) journal: u64,
    pub(super) generation: u64,
    pub(super) released: u64,
    /// Frames up to here were durable when this was written.
    pub(super) reached: u64,
    /// Sequence of the checkpoint table `base` after which this generation was opened; 0 when there was none.
    pub(super) base: u64,
    /// Sequence of the newest table of this journal that was durable when this was written; 0 when there was none.
    pub(super) table: u64,
    /// One more than the number of the file with frame 1, recorded until a frame is durable; 0 if unknown.
    pub(super) front: u64,
    /// Size of that file in bytes before frame 1 was sent.
    pub(super) front_bytes: u64,
}

impl JournalState {
    pub(super) fn encode(&self) -> Vec<u8> {
        let JournalState { journal, generation, released, reached, base, table, front, front_bytes } = *self;
        [journal, generation, released, reached, base, table, front, front_bytes].map(u64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8]) -> Option<JournalState> {
        let (numbers, []) = bytes.as_chunks::<8>() else { return None };
        let [journal, generation, released, reached, base, table, front, front_bytes] = numbers.as_array()?.map(u64::from_le_bytes);
        Some(JournalState { journal, generation, released, reached, base, table, front, front_bytes })
    }

    /// Reads the state of the journal in `dir`. The flag is set if one of the two copies is damaged: this may then be the older one.
    pub(super) async fn read<D: Disk>(disk: &D, dir: &Path) -> StorageResult<(SnapshotFile, Option<(JournalState, bool)>)> {
        let (file, found) = SnapshotFile::open(disk, dir, STATE_NAME, STATE_KIND, STATE_VERSION, SMALL_FILE_BYTES_MAX).await?;
        let Some(found) = found else {
            return Ok((file, None));
        };
        found.check_version(STATE_VERSION)?;
        let state = JournalState::decode(&found.bytes);
        let state =
            state.ok_or_else(|| StorageError::corrupt(&found.path, None, format!("{} bytes of journal state", found.bytes.len())))?;
        Ok((file, Some((state, found.damaged.is_some()))))
    }
}
