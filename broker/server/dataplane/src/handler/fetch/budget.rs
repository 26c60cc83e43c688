//! Divides the `max_bytes` of a fetch among its partitions before their shards read from the disk. Pure.
//!
//! Records in memory cost nothing to offer, so every shard offers them, and [`trim`] cuts the surplus. A read of the disk needs a grant.

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::record::BatchHeader;

use super::response::is_redirected;
use super::rows::Row;
use crate::partition::messages::{Fetched, Grant};
use crate::partition::read::fetch::is_sliver;
use crate::request::Chunk;

/// Raises the grants of the rows that are about to be read, as far as that is safe without knowing their sizes.
pub(super) fn grant_unseen(rows: &mut [Row], max_bytes: i32) {
    let (mut left, mut first_owner, mut is_leading) = (i64::from(max_bytes), None, true);
    for row in rows.iter_mut().filter(|row| row.target.is_ok()) {
        // One shard keeps to the limit by itself, but knows nothing of what was found before.
        is_leading &= *first_owner.get_or_insert(row.owner) == row.owner;
        is_leading &= row.grant.is_some() || row.fetched.bytes == 0;
        left -= row.grant.map_or(row.fetched.bytes as i64, |(_, bytes)| bytes.max(0).into());
        match &mut row.grant {
            Some((grant, _)) if is_leading => *grant = Grant::FirstBatch,
            Some((grant, _)) if left >= 0 => *grant = Grant::Disk,
            _ => {}
        }
    }
}

/// Grants what is left to the rows that have reported records on the disk, in their order. False if there is nothing to read.
#[inline]
pub(super) fn grant_rest(rows: &mut [Row], max_bytes: i32) -> bool {
    rows.iter().any(needs_grant) && divide(rows, max_bytes)
}

/// Whether a row has records that only a grant brings.
#[inline(always)]
pub(super) fn needs_grant(row: &Row) -> bool {
    row.fetched.unread_bytes > 0 || row.fetched.is_withheld()
}

/// Walks the rows in the order of the response, and grants a read of the disk to each that still has room. True if any row has a grant.
///
/// An owner shard keeps to `max_bytes` with a `Room` (`partition/read/fetch.rs`), but that counts only the shard's own partitions, after it
/// has read them. This is the same count over all shards and before the reads, so it takes the bytes that each row is expected to bring.
/// `left`, `nothing_yet` and `is_sliver` mean the same in both. If a row brings more than expected, [`trim`] cuts the surplus.
fn divide(rows: &mut [Row], max_bytes: i32) -> bool {
    let (mut left, mut nothing_yet, mut has_granted) = (max_bytes, true, false);
    for row in rows {
        let (found, most) = (&row.fetched, row.want.max_bytes.clamp(0, left));
        let expected = if nothing_yet && found.is_withheld() {
            // The first batch of a response may exceed every limit (KIP-74). A row that has reported no size may take all its room.
            row.grant = Some((Grant::FirstBatch, most));
            if found.unread_bytes > 0 { found.unread_bytes.min(most as u32).into() } else { most as u64 }
        } else if found.unread_bytes > 0 && most > 0 && !is_sliver(left, max_bytes, row.want.max_bytes) {
            row.grant = Some((Grant::Disk, most));
            found.unread_bytes.min(most as u32).into()
        } else if nothing_yet || found.bytes <= most as u64 {
            // It needs no grant, and keeps what it has found in memory.
            found.bytes
        } else {
            // `trim` will leave it only the batches that fit.
            batches_within(&found.records, most as u64).0
        };
        left -= expected.min(left as u64) as i32;
        has_granted |= row.grant.is_some();
        nothing_yet &= found.bytes == 0 && !has_granted;
    }
    has_granted
}

/// If no grant has brought records, lets every shard try its own: unreadable partitions must not hold up those behind them.
pub(super) fn grant_all(rows: &mut [Row]) {
    if rows.iter().all(|row| row.fetched.bytes == 0) {
        rows.iter_mut().filter(|row| row.fetched.limited).for_each(|row| row.grant = Some((Grant::FirstBatch, row.want.max_bytes)));
    }
}

/// Applies the limits in the order of the rows. Only the first batch of the response may exceed them (KIP-74).
#[inline]
pub(super) fn trim(rows: &mut [Row], max_bytes: i32) {
    let mut taken = 0;
    for Row { fetched, want, .. } in rows {
        let room = (max_bytes as u64).saturating_sub(taken).min(want.max_bytes.max(0) as u64);
        if taken > 0 && fetched.bytes > room {
            cut(fetched, room);
        }
        taken += fetched.bytes;
    }
}

/// Keeps the batches that fit. If all were dropped, a trickle in an earlier partition could starve this one for good.
fn cut(fetched: &mut Fetched, room: u64) {
    let (bytes, end) = batches_within(&fetched.records, room);
    let mut left = bytes as usize;
    for mut chunk in std::mem::take(&mut fetched.records) {
        match &mut chunk {
            Chunk::Bytes(bytes) if left > 0 => bytes.truncate(left),
            Chunk::Tail(slice) if left > 0 => slice.truncate(left),
            _ => break,
        }
        left -= chunk.len();
        fetched.records.push(chunk);
    }
    fetched.aborted.retain(|aborted| aborted.first_offset < end);
    debug_assert!(left == 0 && bytes <= room, "{bytes} bytes were to be kept for a room of {room}, and {left} are missing");
    fetched.bytes = bytes;
    fetched.limited = true;
}

/// The bytes of the first batches in memory that fit into `room`, and the offset after them.
fn batches_within(records: &[Chunk], room: u64) -> (u64, Offset) {
    let mut found = (0, Offset::ZERO);
    for mut rest in records.iter().map_while(Chunk::memory) {
        while !rest.is_empty() {
            let fits = |header: &BatchHeader| header.size_bytes() <= rest.len() && found.0 + header.size_bytes() as u64 <= room;
            let Some(header) = BatchHeader::parse(rest).ok().filter(fits) else { return found };
            found = (found.0 + header.size_bytes() as u64, Offset::new(header.next_offset()));
            rest = &rest[header.size_bytes()..];
        }
    }
    found
}

/// Whether the fetch has no reason to wait. Partitions that are watched need not have a row.
#[inline]
pub(super) fn is_enough(rows: &[Row], min_bytes: i32, has_watched: bool) -> bool {
    let (mut bytes, mut withheld) = (0, 0);
    let mut has_known = has_watched;
    for row in rows.iter().filter(|row| row.target.is_ok()) {
        has_known = true;
        match &row.fetched {
            f if f.error == ErrorCode::KafkaStorageError => {}
            f if f.is_withheld() => withheld += row.want.max_bytes.max(0) as u64,
            f if f.error == ErrorCode::None && !is_redirected(f) && !f.limited => bytes += f.bytes,
            _ => return true,
        }
    }
    !has_known || min_bytes <= 0 || (bytes > 0 && bytes + withheld >= min_bytes as u64)
}

#[cfg(test)]
mod tests {
    use coreline_storage::log::aborted::Aborted;
    use coreline_wire::record::BatchBuilder;

    use super::*;

    #[test]
    fn a_surplus_is_cut_after_the_last_whole_batch_that_fits() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new().base_offset(offset);
            builder.push(0, None, Some(&[7; 100]), &[]);
            builder.build().expect("it is not compressed")
        };
        let (all, size) = ([0, 1, 2, 3, 4].map(batch).concat(), batch(0).len());
        for (room, kept) in [(0, 0), (size - 1, 0), (size, 1), (2 * size, 2), (4 * size - 1, 3), (5 * size - 1, 4)] {
            let mut fetched = Fetched { bytes: all.len() as u64, ..Fetched::failed(ErrorCode::None) };
            fetched.records.extend([&all[..2 * size], &all[2 * size..]].map(|part| Chunk::Bytes(part.to_vec().into())));
            fetched.aborted = vec![Aborted { producer_id: 1.into(), first_offset: 2.into(), last_offset: 9.into() }];
            cut(&mut fetched, room as u64);
            assert_eq!(Vec::from_iter(fetched.records.iter().filter_map(Chunk::memory)).concat(), all[..kept * size]);
            assert_eq!((fetched.bytes as usize, fetched.limited, fetched.aborted.len()), (kept * size, true, usize::from(kept > 2)));
        }
    }
}
