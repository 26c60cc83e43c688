//! The text output of `coreline log`: one line per item, in columns.

use coreline_reports::coding::hex;
use coreline_storage::verify::{Item, Severity};
use coreline_wire::record::{BatchHeader, retain, validate};

use crate::{BATCH_BYTES_MAX, Lines, Names, Totals, partition_name, timestamp_type};

/// Prints an item of the store; with `records` also those of a batch.
pub(crate) fn item(out: &mut Lines, names: &Names, records: bool, item: &Item<'_>) {
    let name = |tp| partition_name(names, tp);
    let line = match item {
        Item::Finding(finding) => {
            let what = match finding.severity {
                Severity::Note => "note      ",
                Severity::Repairable => "repairable",
                Severity::Damage => "DAMAGE    ",
            };
            let at = finding.position.map(|p| format!(" at byte {p}")).unwrap_or_default();
            format!("{what} {}{at}: {}", finding.path.display(), finding.why)
        }
        Item::Checkpoint { table, sequence, tp, entry } => format!(
            "checkpoint {table} {sequence:>6} {:<24} offsets {:>10}..{:<10} up to byte {:>10} of segment {:>10}, {} epochs",
            name(*tp),
            entry.log_start,
            entry.point.offset,
            entry.point.position,
            entry.point.segment_base,
            entry.epochs.entries().len()
        ),
        Item::JournalEntry { journal, header, bytes } => format!(
            "journal {journal} {:<24} offsets {:>10}..{:<10} {bytes:>8} bytes at byte {:>10} of segment {:>10}, {:?}",
            name(header.partition),
            header.base_offset,
            header.last_offset,
            header.position,
            header.segment_base,
            header.kind
        ),
        Item::Journal { journal, generation, frames, entries } => {
            format!("journal {journal} generation {generation}: {frames} frames with {entries} unreleased entries")
        }
        Item::Batch { tp, segment, position, header, bytes, in_journal } => {
            let line = format!(
                "batch {:<24} offsets {:>10}..{:<10} {:>6} records, {:>8} bytes at byte {position:>10} of segment {segment:>10}, leader epoch {}, \
                     producer {} with epoch {} and sequence {}, {}, max timestamp {} ({}), crc {}{}{}{}{}",
                name(*tp),
                header.base_offset,
                header.last_offset(),
                header.record_count,
                bytes.len(),
                header.partition_leader_epoch,
                header.producer_id,
                header.producer_epoch,
                header.base_sequence,
                header.compression().map_or("?".to_string(), |codec| format!("{codec:?}").to_lowercase()),
                header.max_timestamp,
                timestamp_type(header),
                header.crc,
                if header.attributes.is_transactional() { ", transactional" } else { "" },
                if header.attributes.is_control() { ", control" } else { "" },
                retain::delete_horizon_ms(header).map(|ms| format!(", tombstones until {ms}")).unwrap_or_default(),
                if *in_journal { " (in the journal; the next start writes it to the segment)" } else { "" }
            );
            out.text(&line);
            if records {
                print_records(out, header, bytes);
            }
            return;
        }
        Item::Index { tp, file, entries, covered } => {
            format!("index {:<24} {file}: {entries} entries for {covered} bytes", name(*tp))
        }
        Item::Exchange { tp, sequence, cleaned_to, new, old, unfinished } => format!(
            "compaction {:<24} {sequence:>6} up to offset {cleaned_to}: {} segments replace {}{}",
            name(*tp),
            new.len(),
            old.len(),
            if *unfinished { ", not finished" } else { "" }
        ),
        Item::Producers { tp, producers, offset } => {
            format!("producers {:<24} {producers} producer ids as of offset {offset}", name(*tp))
        }
        Item::Held { .. } => return,
        Item::Segment(s) => format!(
            "segment {:<24} {:>12} bytes, {:>8} batches, {:>10} records from offset {:>10}, next offset {:>10}, {} blocks checked",
            name(s.tp),
            s.bytes,
            s.batches,
            s.records,
            s.base_offset,
            s.next_offset,
            s.blocks_checked
        ),
    };
    out.text(&line);
}

fn print_records(out: &mut Lines, header: &BatchHeader, bytes: &[u8]) {
    let mut scratch = Vec::new();
    let records = match validate::records(header, bytes, BATCH_BYTES_MAX, &mut scratch) {
        Ok(records) => records,
        Err(error) => return out.text(&format!("  cannot read the records: {error}")),
    };
    let show = |bytes: Option<&[u8]>| bytes.map_or("null".to_string(), printable);
    for record in records {
        let record = match record {
            Ok(record) => record,
            Err(error) => return out.text(&format!("  cannot read the remaining records: {error}")),
        };
        let headers: String = record.headers.iter().map(|h| format!(", header {}={}", h.name().escape_debug(), show(h.value))).collect();
        let (offset, timestamp) = (header.base_offset + i64::from(record.offset_delta), validate::timestamp_of(header, &record));
        out.text(&format!("  offset {offset:>10}, timestamp {timestamp}, key {}, value {}{headers}", show(record.key), show(record.value)));
    }
}

pub(crate) fn totals(out: &mut Lines, t: &Totals) {
    let line = format!(
        "{} partitions, {} segments, {} batches, {} records, {} bytes ({} blocks checked); {} journal entries, {} metadata entries",
        t.partitions, t.segments, t.batches, t.records, t.bytes, t.blocks_checked, t.journal_entries, t.metadata_entries
    );
    out.text(&line);
    let line = match (t.damage, t.repairable) {
        (0, 0) => "sound".to_string(),
        (0, n) => format!("{n} problems that the broker repairs itself"),
        (n, m) => format!(
            "{n} DAMAGED, {m} problems that the broker repairs itself: restore the files named above, or delete the topics and start again"
        ),
    };
    out.text(&line);
}

/// Formats bytes for a terminal: text in quotes with control characters escaped, other bytes in hexadecimal; long values are truncated.
fn printable(bytes: &[u8]) -> String {
    let mut cut = &bytes[..bytes.len().min(VALUE_BYTES_MAX)];
    if let Err(error) = std::str::from_utf8(cut)
        && error.error_len().is_none()
        && cut.len() < bytes.len()
    {
        // Do not split a character.
        cut = &cut[..error.valid_up_to()];
    }
    let mut shown = match std::str::from_utf8(cut) {
        Ok(text) => format!("\"{}\"", text.escape_debug()),
        Err(_) => format!("0x{}", hex(cut)),
    };
    if cut.len() < bytes.len() {
        shown.push_str(&format!("... ({} bytes)", bytes.len()));
    }
    shown
}

/// Most bytes shown of a key or value.
const VALUE_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_is_shown_can_steer_a_terminal() {
        assert_eq!(printable(b"plain \xc3\xa4"), "\"plain ä\"");
        assert_eq!(printable(b"\x1b[2Jx\n"), "\"\\u{1b}[2Jx\\n\"");
        assert!(printable(&[b'x'; 300]).ends_with("x\"... (300 bytes)"));
    }

    #[test]
    fn text_and_bytes_are_told_apart_wherever_they_are_cut() {
        assert_eq!((printable(&[0xff, 0]), printable(b"0xff00")), ("0xff00".into(), "\"0xff00\"".into()));
        let long = format!("x{}", "ä".repeat(200));
        assert_eq!(printable(long.as_bytes()), format!("\"x{}\"... (401 bytes)", "ä".repeat(127)));
    }
}
