//! Searches in a partition's packs: for a record by its time, for the largest timestamp, and for the first pack that retention keeps.

use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::validate::{records, timestamp_of};

use crate::Flaw;
use crate::catalog::{Pack, UNKNOWN_MS};
use crate::entry::{Change, Entry};
use crate::library::Library;
use crate::name::Folder;
use crate::pack::{self, Extent, PART_BYTES_MAX};

/// Most packs that retention passes in one round.
const EXPIRED_MAX: usize = 4096;

/// A record that a search has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp_ms: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// Retention over both tiers, at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Packs whose records are all older than this go.
    pub kept_since_ms: Option<i64>,
    /// A pack is no older than its upload, because its records may have been old when they arrived.
    pub ages_from_upload: bool,
    /// Packs go as long as the later ones have so many bytes. The local bytes above the tier end are already subtracted.
    pub kept_bytes: Option<u64>,
}

impl Retention {
    /// Whether the oldest pack goes, if it has `bytes` together with all later ones.
    fn drops(&self, pack: &Pack, bytes: u64) -> bool {
        let aged_from_ms = if self.ages_from_upload { pack.newest_ms.max(pack.written_ms) } else { pack.aged_from_ms() };
        self.kept_since_ms.is_some_and(|since_ms| aged_from_ms < since_ms)
            || self.kept_bytes.is_some_and(|kept| bytes.saturating_sub(pack.bytes.into()) >= kept)
    }

    /// Whether [`Library::expire`] has anything to do. So an idle tier costs no request.
    pub fn is_due(&self, entry: &Entry) -> bool {
        entry.packs.is_some_and(|packs| packs.first.end() <= entry.log_start || self.drops(&packs.first, entry.bytes()))
    }
}

impl Library {
    /// The change that passes the packs which retention drops.
    pub fn expire(&self, folder: Folder, entry: &Entry, retention: Retention) -> Result<Change, Flaw> {
        let mut log_start = entry.log_start;
        let Some(packs) = entry.packs else { return Ok(Change::Trim { log_start, first: None }) };
        let total = packs.newest.pack.position + u64::from(packs.newest.pack.bytes);
        let mut first = packs.first;
        for _ in 0..EXPIRED_MAX {
            if first.end() > log_start && !retention.drops(&first, total.saturating_sub(first.position)) {
                break;
            }
            log_start = log_start.max(first.end());
            if log_start >= entry.end {
                break;
            }
            first = self.pack_with(folder, &packs.newest, log_start)?;
        }
        Ok(Change::Trim { log_start, first: Some(first) })
    }

    /// The first record from the log start on whose timestamp is at least `timestamp_ms`. Nothing is read that begins at the entry's end.
    pub fn first_at_or_after(&self, folder: Folder, entry: &Entry, timestamp_ms: i64) -> Result<Option<Found>, Flaw> {
        let Some(packs) = entry.packs else { return Ok(None) };
        let mut from = entry.log_start;
        while let Some(pack) = self.find(folder, &packs.newest, from, timestamp_ms)?.filter(|pack| pack.from < entry.end) {
            let index = self.index(folder, &pack)?;
            for extent in index.extents_from(from).iter().filter(|extent| extent.newest_ms >= timestamp_ms && extent.from < entry.end) {
                let mut found = None;
                self.walk(folder, &pack, extent, (from, timestamp_ms), |record| {
                    found = Some(record);
                    false
                })?;
                if found.is_some() {
                    return Ok(found);
                }
            }
            from = pack.end();
        }
        Ok(None)
    }

    /// The first record with the largest timestamp, from the log start on.
    pub fn largest(&self, folder: Folder, entry: &Entry) -> Result<Option<Found>, Flaw> {
        let Some(packs) = entry.packs else { return Ok(None) };
        let (start, mut largest_ms) = (entry.log_start, -1);
        // Summaries count only where all that they stand for is above the log start.
        let mut catalog = self.catalog(folder, &packs.newest)?;
        let mut groups = Vec::from_iter(catalog.groups_above(start).copied());
        while let Some(group) = groups.pop() {
            if group.from >= start && group.newest_ms != UNKNOWN_MS {
                largest_ms = largest_ms.max(group.newest_ms);
                continue;
            }
            let inner = self.catalog(folder, &group.last)?;
            groups.extend(inner.groups_above(start.max(group.from)));
            catalog.recent.extend(inner.recent);
        }
        for pack in catalog.recent.iter().filter(|pack| pack.end() > start) {
            if pack.from > start {
                largest_ms = largest_ms.max(pack.newest_ms);
                continue;
            }
            let index = self.index(folder, pack)?;
            let Some((first, others)) = index.extents_from(start).split_first() else { continue };
            largest_ms = others.iter().map(|extent| extent.newest_ms).fold(largest_ms, i64::max);
            self.walk(folder, pack, first, (start, largest_ms), |record| {
                largest_ms = largest_ms.max(record.timestamp_ms);
                true
            })?;
        }
        if largest_ms < 0 { Ok(None) } else { self.first_at_or_after(folder, entry, largest_ms) }
    }

    /// Passes the records of an extent that reach an offset and a time to `visit`, until that returns false.
    fn walk(
        &self,
        folder: Folder,
        pack: &Pack,
        extent: &Extent,
        (from, since_ms): (Offset, i64),
        mut visit: impl FnMut(Found) -> bool,
    ) -> Result<(), Flaw> {
        let (bytes, mut unpacked) = (self.part(folder, pack, extent.part)?, Vec::new());
        for (header, positions) in pack::batches(&bytes) {
            if header.next_offset() <= from.get() || header.max_timestamp < since_ms {
                continue;
            }
            let malformed = |why: &dyn std::fmt::Display| {
                self.damage(&folder.object(pack.name), &format!("has a malformed batch at offset {}: {why}", header.base_offset))
            };
            for record in records(&header, &bytes[positions], PART_BYTES_MAX as usize, &mut unpacked).map_err(|why| malformed(&why))? {
                let record = record.map_err(|why| malformed(&why))?;
                let found = Found {
                    offset: Offset::new(header.base_offset + i64::from(record.offset_delta)),
                    timestamp_ms: timestamp_of(&header, &record),
                    leader_epoch: LeaderEpoch::new(header.partition_leader_epoch),
                };
                if found.offset >= from && found.timestamp_ms >= since_ms && !visit(found) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::PackName;

    #[test]
    fn a_pack_of_old_records_can_age_from_its_upload() {
        let name = PackName { end: Offset::new(1), epoch: 0.into(), random: 0 };
        let pack = Pack { name, from: Offset::ZERO, position: 0, bytes: 1, index_bytes: 1, newest_ms: 10, written_ms: 500 };
        let drops =
            |since_ms, ages_from_upload| Retention { kept_since_ms: Some(since_ms), kept_bytes: None, ages_from_upload }.drops(&pack, 1);
        assert_eq!([drops(500, false), drops(500, true), drops(501, true)], [true, false, true]);
    }
}
