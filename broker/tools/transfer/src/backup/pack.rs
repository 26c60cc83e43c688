//! Packs, the files with a backup's batches: an index, then one extent for each of several logs. A pack never changes.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use coreline_reports::failure::Failure;
use serde::{Deserialize, Serialize};

use super::flaw::Flaw;
use super::manifest::{self, Pack};
use super::store::Store;

/// A pack is written when it has this much, so a killed command loses no more.
const PACK_BYTES: usize = 16 << 20;
/// No pack is larger: that much, and one fetch with the largest batch.
const PACK_BYTES_MAX: u64 = 320 << 20;

/// The batches of a log for the offsets `from..to`. The first may begin earlier, and compaction leaves gaps.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) log: u64,
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) bytes: u32,
    crc: u32,
}

/// The next pack.
#[derive(Default)]
pub(super) struct Packer {
    logs: BTreeMap<u64, (Range<i64>, Vec<u8>)>,
    bytes: usize,
}

impl Packer {
    pub(super) fn add(&mut self, log: u64, offsets: Range<i64>, batches: &[u8]) {
        let (known, bytes) = self.logs.entry(log).or_insert_with(|| (offsets.start..offsets.start, Vec::new()));
        assert_eq!(known.end, offsets.start, "the offsets of log {log} do not follow each other");
        known.end = offsets.end;
        bytes.extend_from_slice(batches);
        self.bytes += batches.len();
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= PACK_BYTES
    }

    /// Writes what it has, if anything. It keeps that after an error.
    pub(super) fn write(&mut self, place: &Store, name: String) -> Result<Option<Pack>, Failure> {
        let extents = Vec::from_iter(self.logs.iter().map(|(log, (offsets, bytes))| Extent {
            log: *log,
            from: offsets.start,
            to: offsets.end,
            bytes: bytes.len() as u32,
            crc: crc32fast::hash(bytes),
        }));
        let Some(first) = extents.first() else { return Ok(None) };
        let index = manifest::seal(&extents);
        place.write(&name, &Vec::from_iter([&index[..]].into_iter().chain(self.logs.values().map(|(_, bytes)| &bytes[..]))), false)?;
        let bytes = (index.len() + std::mem::take(self).bytes) as u64;
        let index_crc = crc32fast::hash(&index);
        Ok(Some(Pack { name, bytes, index_bytes: index.len() as u32, index_crc, needed_for: (first.log, first.to) }))
    }
}

impl Pack {
    pub(super) fn index(&self, place: &Store) -> Result<Vec<Extent>, Flaw> {
        if u64::from(self.index_bytes) > self.bytes || self.bytes > PACK_BYTES_MAX {
            return Err(place.damage(&self.name, "the backup gives it an impossible size"));
        }
        let bytes = place.read(&self.name, 0..u64::from(self.index_bytes))?;
        let extents: Vec<Extent> = manifest::unseal(&bytes).map_err(|why| place.damage(&self.name, why))?;
        let size = extents.iter().map(|extent| u64::from(extent.bytes)).sum::<u64>() + bytes.len() as u64;
        if (crc32fast::hash(&bytes), size) != (self.index_crc, self.bytes) {
            return Err(place.damage(&self.name, "it has the content of another file"));
        }
        Ok(extents)
    }

    /// Each extent with the position of its batches.
    pub(super) fn positions(&self, place: &Store) -> Result<Vec<(Extent, u64)>, Flaw> {
        let mut position = u64::from(self.index_bytes);
        let mut all = Vec::new();
        for extent in self.index(place)? {
            all.push((extent, position));
            position += u64::from(extent.bytes);
        }
        Ok(all)
    }

    /// The batches of one extent.
    pub(super) fn read_at(&self, place: &Store, extent: &Extent, position: u64) -> Result<Bytes, Flaw> {
        let batches = place.read(&self.name, position..position + u64::from(extent.bytes))?;
        if crc32fast::hash(&batches) != extent.crc {
            return Err(place.damage(&self.name, format!("checksum mismatch in offsets {} to {}", extent.from, extent.to - 1)));
        }
        Ok(batches)
    }

    /// The wanted extents, each with its batches unless those fail their checksum.
    pub(super) fn read(&self, place: &Store, is_wanted: impl Fn(&Extent) -> bool) -> Result<Vec<(Extent, Option<Bytes>)>, Flaw> {
        let mut wanted = self.positions(place)?;
        wanted.retain(|(extent, _)| is_wanted(extent));
        let Some((&(_, from), &(last, at))) = wanted.first().zip(wanted.last()) else { return Ok(Vec::new()) };
        let bytes = place.read(&self.name, from..at + u64::from(last.bytes))?;
        let checked = wanted.into_iter().map(|(extent, at)| {
            let batches = bytes.slice((at - from) as usize..).slice(..extent.bytes as usize);
            (extent, (crc32fast::hash(&batches) == extent.crc).then_some(batches))
        });
        Ok(checked.collect())
    }
}
