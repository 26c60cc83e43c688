//! Reads a stored log and its partition side by side, so that `comparison` can judge the gaps of the copy.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use coreline_client::batches::Position;
use coreline_client::offsets::EARLIEST;
use coreline_client::world;
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_tier::pack;
use coreline_wire::ErrorCode;

use super::flaw::Flaw;
use super::manifest::{Cursors, Log, Pack};
use super::pack::Extent;
use super::store::Store;
use crate::compaction::Batch;
use crate::compaction::comparison::{Comparison, Unproven};
use crate::pause;

#[derive(Debug)]
pub(super) enum Proof {
    Sound,
    /// The copy is sound once it also has the records that the partition has now.
    NeedsLater,
}

/// Why there is no proof.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) enum Obstacle {
    Unproven(#[from] Unproven),
    Stored(#[from] Flaw),
    Live(#[from] ClientError),
}

/// Where an extent is stored.
pub(super) struct Stored<'a> {
    pack: &'a Pack,
    extent: Extent,
    position: u64,
}

/// A partition's batches, fetched as they are needed.
struct Live<'a> {
    cluster: &'a mut Cluster,
    /// Of the next fetch.
    position: Position,
    fetched: VecDeque<Batch>,
    log_start: i64,
    high_watermark: i64,
}

/// The needed extents of each log, in their order.
pub(super) fn locate<'a>(place: &Store, packs: &'a [Pack], logs: &Cursors) -> Result<BTreeMap<u64, Vec<Stored<'a>>>, Flaw> {
    let mut all = BTreeMap::<u64, Vec<Stored<'a>>>::new();
    for pack in packs {
        for (extent, position) in pack.positions(place)?.into_iter().filter(|(extent, _)| logs.need(extent)) {
            all.entry(extent.log).or_default().push(Stored { pack, extent, position });
        }
    }
    Ok(all)
}

/// `position` names the partition, and `fetches` are those of [`Comparison::new`]. The log's start rises with the partition's, because
/// nothing can be shown about deleted records.
pub(super) fn prove(
    cluster: &mut Cluster,
    place: &Store,
    position: Position,
    log: &mut Log,
    extents: &[Stored<'_>],
    fetches: &[i64],
) -> Result<Proof, Obstacle> {
    let proven_to = log.proven_to.unwrap_or(0);
    let position = Position { offset: log.start, ..position };
    let mut live = Live { cluster, position, fetched: VecDeque::new(), log_start: log.start, high_watermark: log.end };
    let mut comparison = Comparison::new(log.start..log.end, proven_to, fetches);
    for Stored { pack, extent, position } in extents {
        for stored in batches(&pack.read_at(place, extent, *position)?) {
            while let Some(unstored) = live.next_below(stored.header.base_offset)? {
                comparison.unstored(&unstored)?;
            }
            let same = live.next_below(stored.header.next_offset())?;
            if live.log_start.min(log.end) > log.start {
                log.start = live.log_start.min(log.end);
                comparison = Comparison::new(log.start..log.end, proven_to, fetches);
            }
            if same.as_ref().is_some_and(|same| same.header.base_offset != stored.header.base_offset) {
                return Err(Unproven.into());
            }
            if stored.header.next_offset() > log.start {
                comparison.stored(&stored, same.as_ref())?;
            }
        }
    }
    while let Some(unstored) = live.next_below(log.end)? {
        comparison.unstored(&unstored)?;
    }
    comparison.end_of_copy()?;
    if comparison.is_explained() {
        return Ok(Proof::Sound);
    }
    // Whatever has replaced a vanished record was below the high watermark when that was missed.
    let end = live.high_watermark;
    while let Some(later) = live.next_below(end)? {
        comparison.later(&later)?;
        if comparison.is_explained() {
            return Ok(Proof::NeedsLater);
        }
    }
    Err(Unproven.into())
}

impl Live<'_> {
    /// The next batch, if it begins below this offset.
    fn next_below(&mut self, offset: i64) -> Result<Option<Batch>, Obstacle> {
        let mut moved_at = world::now();
        while self.fetched.is_empty() && self.position.offset < offset {
            if self.cluster.stop().is_raised() {
                return Err(ClientError::Interrupted.into());
            }
            let before = self.position.offset;
            self.fetch()?;
            if self.position.offset > before {
                moved_at = world::now();
            } else if world::since(moved_at) > self.cluster.timeout() {
                let what = format!("the leader of {} returns no records", named(&self.position.partition));
                return Err(ClientError::kafka(ErrorCode::RequestTimedOut.code(), None, what).into());
            } else {
                pause(Duration::from_millis(20));
            }
        }
        Ok(self.fetched.pop_front_if(|batch| batch.header.base_offset < offset))
    }

    fn fetch(&mut self) -> Result<(), Obstacle> {
        let cluster = &mut *self.cluster;
        let Some(chunk) = cluster.read_batches(std::slice::from_ref(&self.position))?.pop() else { return Ok(()) };
        if chunk.error == ErrorCode::OffsetOutOfRange {
            let partition: &Partition = &self.position.partition;
            let starts = cluster.offsets_at(std::slice::from_ref(partition), EARLIEST, false)?;
            // Unless the start has risen, the log was truncated.
            self.log_start = starts.get(partition).map(|at| at.offset).filter(|start| *start > chunk.offset).ok_or(Unproven)?;
            self.position.offset = self.log_start;
            return Ok(());
        }
        chunk.check()?;
        self.fetched.extend(batches(&chunk.batches));
        self.position.offset = chunk.next_offset;
        self.high_watermark = self.high_watermark.max(chunk.high_watermark);
        Ok(())
    }
}

fn batches(bytes: &Bytes) -> impl Iterator<Item = Batch> {
    pack::batches(bytes).map(|(header, at)| Batch { header, bytes: bytes.slice(at) })
}
