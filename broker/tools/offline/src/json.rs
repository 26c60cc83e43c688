//! The output of `coreline log --json`: one object per line, each with a `type`.

use coreline_reports::coding::base64;
use coreline_storage::verify::{Item, Severity};
use coreline_wire::ids::Offset;
use coreline_wire::record::{BatchHeader, Record, retain, validate};
use serde_json::{Value, json};

use crate::{BATCH_BYTES_MAX, Lines, Names, Totals, partition_name, timestamp_type};

/// Prints an item of the store; with `records` also those of a batch.
pub(crate) fn item(out: &mut Lines, names: &Names, records: bool, item: &Item<'_>) {
    let name = |tp| partition_name(names, tp);
    let value = match item {
        Item::Finding(f) => {
            let severity = match f.severity {
                Severity::Note => "note",
                Severity::Repairable => "repairable",
                Severity::Damage => "damage",
            };
            json!({"type": "finding", "severity": severity, "file": f.path.display().to_string(), "position": f.position, "why": f.why})
        }
        Item::Checkpoint { table, sequence, tp, entry } => json!({
            "type": "checkpoint", "table": table, "sequence": sequence, "partition": name(*tp), "logStart": entry.log_start.get(),
            "highWatermark": entry.high_watermark.get(), "segment": entry.point.segment_base.get(), "position": entry.point.position,
            "offset": entry.point.offset.get(),
            "epochs": entry.epochs.entries().iter().map(|e| [i64::from(e.epoch.get()), e.start_offset.get()]).collect::<Vec<_>>(),
        }),
        Item::JournalEntry { journal, header, bytes } => json!({
            "type": "journalEntry", "journal": journal, "partition": name(header.partition), "kind": format!("{:?}", header.kind),
            "baseOffset": header.base_offset.get(), "lastOffset": header.last_offset.get(), "segment": header.segment_base.get(),
            "position": header.position.get(), "bytes": bytes,
        }),
        Item::Journal { journal, generation, frames, entries } => {
            json!({"type": "journal", "journal": journal, "generation": generation, "frames": frames, "entries": entries})
        }
        Item::Batch { tp, segment, position, header, bytes, in_journal } => {
            let mut batch = json!({
                "type": "batch", "partition": name(*tp), "segment": segment.get(), "position": position, "baseOffset": header.base_offset,
                "lastOffset": header.last_offset(), "records": header.record_count, "bytes": bytes.len(),
                "leaderEpoch": header.partition_leader_epoch, "producerId": header.producer_id, "producerEpoch": header.producer_epoch,
                "baseSequence": header.base_sequence, "maxTimestamp": header.max_timestamp,
                "compression": header.compression().map(|codec| format!("{codec:?}").to_lowercase()), "crc": header.crc,
                "timestampType": timestamp_type(header), "deleteHorizon": retain::delete_horizon_ms(header),
                "transactional": header.attributes.is_transactional(), "control": header.attributes.is_control(), "inJournal": in_journal,
            });
            if records {
                let mut scratch = Vec::new();
                let records = validate::records(header, bytes, BATCH_BYTES_MAX, &mut scratch);
                let (payload, error) = match records {
                    Ok(records) => readable(records.map(|read| read.map(|read| record(header, &read)))),
                    Err(error) => (Vec::new(), Some(error.to_string())),
                };
                batch["payload"] = payload.into();
                if let Some(error) = error {
                    batch["payloadError"] = error.into();
                }
            }
            batch
        }
        Item::Index { tp, file, entries, covered } => {
            json!({"type": "index", "partition": name(*tp), "file": file, "entries": entries, "covered": covered})
        }
        Item::Exchange { tp, sequence, cleaned_to, new, old, unfinished } => json!({
            "type": "exchange", "partition": name(*tp), "sequence": sequence, "cleanedTo": cleaned_to.get(), "newSegments": numbers(new),
            "oldSegments": numbers(old), "unfinished": unfinished,
        }),
        Item::Producers { tp, producers, offset } => {
            json!({"type": "producers", "partition": name(*tp), "producers": producers, "offset": offset.get()})
        }
        Item::Held { .. } => return,
        Item::Segment(s) => json!({
            "type": "segment", "partition": name(s.tp), "baseOffset": s.base_offset.get(), "bytes": s.bytes, "batches": s.batches,
            "records": s.records, "nextOffset": s.next_offset.get(), "maxTimestamp": s.max_timestamp, "blocksChecked": s.blocks_checked,
        }),
    };
    out.json(value);
}

pub(crate) fn totals(out: &mut Lines, t: &Totals) {
    out.json(json!({
        "type": "totals", "partitions": t.partitions, "segments": t.segments, "batches": t.batches, "records": t.records, "bytes": t.bytes,
        "blocksChecked": t.blocks_checked, "journalEntries": t.journal_entries, "metadataEntries": t.metadata_entries, "notes": t.notes,
        "repairable": t.repairable, "damage": t.damage,
    }));
}

fn numbers(offsets: &[Offset]) -> Vec<i64> {
    offsets.iter().map(|offset| offset.get()).collect()
}

/// The records up to the first that cannot be read, and why that is so.
fn readable<E: ToString>(records: impl Iterator<Item = Result<Value, E>>) -> (Vec<Value>, Option<String>) {
    let mut shown = Vec::new();
    for record in records {
        match record {
            Ok(record) => shown.push(record),
            Err(error) => return (shown, Some(error.to_string())),
        }
    }
    (shown, None)
}

fn record(batch: &BatchHeader, record: &Record<'_>) -> Value {
    let headers = record.headers.iter().map(|header| with_bytes(json!({"name": header.name()}), "value", header.value));
    let value = json!({
        "offset": batch.base_offset + i64::from(record.offset_delta), "timestamp": validate::timestamp_of(batch, record),
        "headers": headers.collect::<Vec<_>>(),
    });
    with_bytes(with_bytes(value, "key", record.key), "value", record.value)
}

/// Adds a field of bytes: as text, or, if they are not UTF-8, as null with a second field in base64.
fn with_bytes(mut object: Value, name: &str, bytes: Option<&[u8]>) -> Value {
    let text = bytes.map(std::str::from_utf8);
    if let (Some(bytes), Some(Err(_))) = (bytes, text) {
        object[format!("{name}Base64")] = base64(bytes).into();
    }
    object[name] = text.and_then(Result::ok).into();
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_cannot_be_read_is_told() {
        let records = [Ok(json!(1)), Err("no key"), Ok(json!(3))];
        assert_eq!(readable(records.into_iter()), (vec![json!(1)], Some("no key".into())));
        assert_eq!(readable([Ok::<_, String>(json!(1))].into_iter()), (vec![json!(1)], None));
    }

    #[test]
    fn bytes_come_whole_and_are_told_from_text() {
        let long = format!("x{}\n", "ä".repeat(400));
        assert_eq!(with_bytes(json!({}), "key", Some(long.as_bytes())), json!({"key": long}));
        assert_eq!(with_bytes(json!({}), "key", Some(b"0xff")), json!({"key": "0xff"}));
        assert_eq!(with_bytes(json!({}), "key", Some(&[0xff])), json!({"key": null, "keyBase64": "/w=="}));
        assert_eq!(with_bytes(json!({}), "key", None), json!({"key": null}));
    }
}
