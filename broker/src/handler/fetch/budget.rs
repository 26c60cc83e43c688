//! Divides the `max_bytes` of a fetch among its partitions before their shards read from the disk. Pure.
//!
//! Records in memory cost nothing to offer, so every shard offers them, and [`trim`] drops the surplus. A read of the disk needs a grant.

use coreline_wire::error_code::ErrorCode;

use super::{Row, is_redirected};
use crate::partition::fetch::is_sliver;
use crate::partition::messages::Grant;
use crate::spare::List;

/// Raises the grants of the rows that are about to be read, as far as that is safe without knowing their sizes.
pub(super) fn grant_unseen(rows: &mut [Row], max_bytes: i32) {
    let (mut left, mut first_owner, mut is_leading) = (i64::from(max_bytes), None, true);
    for row in rows.iter_mut().filter(|row| row.target.is_ok()) {
        // One shard keeps to the limit by itself.
        is_leading &= *first_owner.get_or_insert(row.owner) == row.owner;
        left -= row.grant.map_or(row.fetched.bytes as i64, |(_, bytes)| bytes.max(0).into());
        match &mut row.grant {
            Some((grant, _)) if is_leading => *grant = Grant::FirstBatch,
            Some((grant, _)) if left >= 0 => *grant = Grant::Disk,
            _ => {}
        }
    }
}

/// Grants what is left to the rows that have reported records on the disk, in their order. False if there is nothing to read.
pub(super) fn grant_rest(rows: &mut [Row], max_bytes: i32) -> bool {
    let (mut left, mut nothing_yet, mut has_granted) = (max_bytes, true, false);
    for row in rows {
        let (found, most) = (&row.fetched, row.want.max_bytes.clamp(0, left));
        let expected = if nothing_yet && found.is_withheld() {
            row.grant = Some((Grant::FirstBatch, most));
            if found.unread_bytes > 0 { found.unread_bytes.min(most as u32).into() } else { most as u64 }
        } else if found.unread_bytes > 0 && most > 0 && !is_sliver(left, max_bytes, row.want.max_bytes) {
            row.grant = Some((Grant::Disk, most));
            found.unread_bytes.min(most as u32).into()
        } else if nothing_yet || found.bytes <= most as u64 {
            found.bytes
        } else {
            0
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
pub(super) fn trim(rows: &mut [Row], max_bytes: i32) {
    let mut taken = 0;
    for Row { fetched, want, .. } in rows {
        if taken > 0 && fetched.bytes > (max_bytes as u64).saturating_sub(taken).min(want.max_bytes.max(0) as u64) {
            (fetched.records, fetched.bytes, fetched.limited) = (List::default(), 0, true);
        }
        taken += fetched.bytes;
    }
}

/// Whether the fetch has no reason to wait.
pub(super) fn is_enough(rows: &[Row], min_bytes: i32) -> bool {
    let (mut bytes, mut withheld) = (0, 0);
    let mut known = rows.iter().filter(|row| row.target.is_ok()).peekable();
    if known.peek().is_none() {
        return true;
    }
    for row in known {
        match &row.fetched {
            f if f.error == ErrorCode::KafkaStorageError => {}
            f if f.is_withheld() => withheld += row.want.max_bytes.max(0) as u64,
            f if f.error == ErrorCode::None && !is_redirected(f) && !f.limited => bytes += f.bytes,
            _ => return true,
        }
    }
    min_bytes <= 0 || (bytes > 0 && bytes + withheld >= min_bytes as u64)
}
