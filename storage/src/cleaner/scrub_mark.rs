//! The file `scrub` in a partition's directory: when the scrubber last began to check the log, and how far it has come.
//!
//! It stays with the log, whichever shard or disk that has. It is never flushed: without it the log is only checked earlier.

use coreline_wire::ids::Offset;

use crate::io::Disk;
use crate::log::LogInner;
use crate::log::moving::Stage;
use crate::snapshot_file::{SnapshotKind, open_envelope, seal_envelope};

pub(crate) const NAME: &str = "scrub";
const KIND: SnapshotKind = *b"SCRB";
const VERSION: u32 = 1;
const FILE_BYTES_MAX: usize = 256;

/// See the module documentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrubMark {
    /// Wall clock; 0 if the log was never checked.
    pub(super) began_ms: i64,
    /// The segment and the block that come next, until the check is complete.
    pub(super) next: Option<(Offset, u32)>,
}

impl ScrubMark {
    pub(super) async fn read<D: Disk>(disk: &D, log: &LogInner<D>) -> ScrubMark {
        let path = log.path(NAME);
        let bytes = disk.read_file(&path, FILE_BYTES_MAX).await.ok().flatten();
        bytes.and_then(|bytes| ScrubMark::decode(&open_envelope(&path, &bytes, KIND, VERSION).ok()?.bytes)).unwrap_or_default()
    }

    /// Leaves a directory alone that is being copied or removed.
    pub(super) async fn write<D: Disk>(self, disk: &D, log: &LogInner<D>) {
        if log.state.borrow().closed || log.moving.stage() != Stage::Resting {
            return;
        }
        let (base, block) = self.next.unwrap_or((Offset::NONE, 0));
        let content = [&self.began_ms.to_le_bytes()[..], &base.get().to_le_bytes(), &block.to_le_bytes()].concat();
        if let Err(error) = disk.write_file_unsynced(&log.path(NAME), &seal_envelope(KIND, VERSION, 1, &content)).await {
            tracing::debug!(partition = %log.tp, %error, "cannot note the progress of the scrub");
        }
    }

    fn decode(bytes: &[u8]) -> Option<ScrubMark> {
        let (began_ms, rest) = bytes.split_first_chunk()?;
        let (base, block) = rest.split_first_chunk()?;
        let (base, block) = (i64::from_le_bytes(*base), u32::from_le_bytes(block.try_into().ok()?));
        Some(ScrubMark { began_ms: i64::from_le_bytes(*began_ms), next: (base >= 0).then_some((Offset::new(base), block)) })
    }

    /// When the log is checked next. A mark from the future is that of a wrong clock, and does not count.
    pub(super) fn due_ms(self, now_ms: i64, interval_ms: i64) -> i64 {
        match self {
            ScrubMark { next: Some(_), .. } => i64::MIN,
            ScrubMark { began_ms, .. } if began_ms == 0 || began_ms > now_ms => 0,
            ScrubMark { began_ms, .. } => began_ms.saturating_add(interval_ms),
        }
    }
}
