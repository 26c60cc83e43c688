//! Reads the files of the metadata quorum, the log and the snapshot, without changing them.

use std::path::Path;

use coreline_metadata::record::{MetadataRecord, decode_batch};
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ImagePosition, MetadataDelta};
use coreline_storage::StorageError;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::{Disk, OfflineDisk};
use coreline_storage::verify::{Finding, Severity, damaged_copy};
use coreline_wire::ids::TopicId;

use crate::cluster::node_file::NodeFile;
use crate::quorum::driver::shorter_than_snapshot;
use crate::quorum::frame::{self, ScanError};
use crate::quorum::log_content::{FrameError, LogContent};
use crate::quorum::mark::{self, shorter_than_mark};
use crate::quorum::snapshot::SnapshotContent;
use crate::quorum::stored::{FrameBody, StoredPayload};
use crate::quorum::types::LogId;
use crate::quorum::{log_file, state_machine};
pub(crate) use coreline_offline::Found;

/// Reads all files.
pub(crate) async fn read(dir: &DataDir, found: &mut Found) {
    let (disk, quorum) = (OfflineDisk, dir.quorum());
    let owner = dir.read_meta(&disk).await.ok().flatten().and_then(|meta| u64::try_from(meta.node_id).ok());
    // In a cluster the log has an id of its own.
    let in_cluster = !matches!(NodeFile::read(&disk, dir).await, Ok(None));
    let owner = owner.filter(|_| !in_cluster);
    let snapshot = snapshot(&disk, &quorum, found).await;
    let mark = mark(&disk, &quorum, found).await;
    let mut content = LogContent::default();
    let before = found.findings.len();
    let files = match log_file::list(&disk, &quorum).await {
        Ok(files) => files,
        Err(error) => return found.error(&quorum, &error),
    };
    let count = files.len();
    let mut next = None;
    for (place, (number, path)) in files.into_iter().enumerate() {
        if next.is_some_and(|next| next != number) {
            found.damage(&path, None, format!("frame {} is missing: the log continues at frame {number}", next.unwrap_or(0)));
        }
        let bytes = match disk.read_file(&path, FILE_BYTES_MAX).await {
            Ok(bytes) => bytes.unwrap_or_default(),
            Err(error) => {
                found.error(&path, &error.into());
                continue;
            }
        };
        match frame::scan(&bytes, Some(number)) {
            Err(ScanError::Damaged { position, why }) => found.damage(&path, Some(position), why),
            Err(ScanError::NewerFormat { found: version }) => {
                found.damage(&path, None, format!("format version {version} belongs to a newer broker"))
            }
            Ok(scan) => {
                match &scan.torn {
                    Some(why) if place + 1 < count => found.damage(&path, Some(scan.end), format!("{why}, and a later file exists")),
                    Some(why) => found.findings.push(Finding {
                        severity: Severity::Note,
                        path: path.clone(),
                        position: Some(scan.end),
                        why: format!("{why}: a write was interrupted by the end of the process"),
                    }),
                    None => {}
                }
                next = Some(scan.frames.last().map_or(number, |frame| frame.sequence + 1));
                for frame in &scan.frames {
                    take(&path, frame.position, &frame.body, found);
                    if let FrameBody::Truncate { after } = &frame.body {
                        found.records.retain(|(index, _)| after.is_some_and(|after| *index <= after.index));
                    }
                    let node = if let FrameBody::State { node, .. } = &frame.body { *node } else { 0 };
                    match content.take(&frame.body, owner.unwrap_or(node)) {
                        Ok(()) => {}
                        Err(FrameError::Contradiction(why)) => found.damage(&path, Some(frame.position), why),
                        Err(FrameError::WrongNode(other)) => {
                            let why = format!("belongs to node {other}, the data directory to another node");
                            found.damage(&path, Some(frame.position), why);
                            break;
                        }
                    }
                }
            }
        }
    }
    // Each file is valid by itself: check that they are consistent, as the start does.
    let lost = found.findings[before..].iter().any(|finding| finding.severity == Severity::Damage);
    if let Some(last) = snapshot.filter(|_| !lost)
        && let Some(why) = contradiction(&content, last).or_else(|| {
            let durable = mark?;
            (content.last().map_or(0, |last| last.index) < durable).then(|| shorter_than_mark(content.last(), durable))
        })
    {
        found.damage(&quorum, None, why);
    }
    let in_snapshot = snapshot.flatten().map(|last| last.index);
    found.believed = found.findings.iter().all(|finding| finding.severity != Severity::Damage);
    found.is_empty = found.entries == 0 && in_snapshot.is_none();
    for (_, records) in std::mem::take(&mut found.records).iter().filter(|(index, _)| Some(*index) > in_snapshot) {
        replay_batch(&mut found.image, &mut MetadataDelta::default(), records);
    }
    found.names.extend(found.image.topics().map(|topic| (topic.id, topic.name.to_string())));
    if let Some(last) = content.last() {
        found.image.position = found.image.position.max(ImagePosition { quorum_epoch: *last.leader_id, index: last.index });
    }
    found.whole_history = !lost && content.purged.is_none() && found.image.knows_all_removed();
}

/// Why the log and the newest snapshot are inconsistent. `quorum/log_file.rs` and `quorum/driver.rs` make the same checks.
fn contradiction(log: &LogContent, snapshot: Option<LogId>) -> Option<String> {
    let index = |id: Option<LogId>| id.map(|id| id.index);
    if log.missing > log.purged {
        return Some(format!("entries up to {:?} are missing and not in any snapshot", index(log.missing)));
    }
    if log.committed > log.last() {
        return Some(format!("entry {:?} was committed, but the last entry found is {:?}", index(log.committed), index(log.last())));
    }
    if log.purged > snapshot {
        let (purged, held) = (index(log.purged), index(snapshot));
        return Some(format!("the metadata log begins after entry {purged:?}, but the newest readable snapshot ends at {held:?}"));
    }
    if snapshot.is_some() && log.vote.is_none() {
        return Some("found a metadata snapshot but no metadata log: the log files were lost".to_owned());
    }
    (log.last() < snapshot).then(|| shorter_than_snapshot(log.last(), snapshot))
}

/// Index of the entry that the log must contain according to its mark; `None` without a mark.
async fn mark(disk: &OfflineDisk, quorum: &Path, found: &mut Found) -> Option<u64> {
    match mark::read(disk, quorum).await {
        Ok((_, index)) => {
            found.findings.extend(damaged_copy(quorum, "mark", *b"CLQM").await.ok().flatten());
            index
        }
        Err(error @ StorageError::Corrupt { .. }) => {
            let why = format!("cannot read the mark of the metadata log; the next start recreates it: {error}");
            found.findings.push(Finding { severity: Severity::Repairable, path: quorum.to_path_buf(), position: None, why });
            None
        }
        Err(error) => {
            found.error(quorum, &error);
            None
        }
    }
}

/// The last entry in the newest snapshot, if there is one; `None` if it cannot be read.
pub(super) async fn snapshot(disk: &OfflineDisk, quorum: &Path, found: &mut Found) -> Option<Option<LogId>> {
    let read = state_machine::open_file(disk, quorum).await.map_err(|error| found.error(quorum, &error));
    let Some(snapshot) = read.ok()?.1 else { return Some(None) };
    found.findings.extend(snapshot.damaged_copy());
    let content = SnapshotContent::from_bytes(&snapshot.bytes).and_then(|content| Ok((content.last, content.to_image()?)));
    let (last, image) = content.map_err(|why| found.damage(&snapshot.path, None, why)).ok()?;
    found.names.extend(image.topics_sorted().into_iter().map(|topic| (topic.id, topic.name.to_string())));
    let text = format!("{} topics, up to entry {}", image.topics_sorted().len(), image.position.index);
    found.lines.push(("snapshot", snapshot.path.display().to_string(), text));
    found.image = image;
    Some(last.map(LogId::from))
}

fn take(path: &Path, position: u64, body: &FrameBody, found: &mut Found) {
    let at = format!("{}:{position}", path.file_name().unwrap_or_default().to_string_lossy());
    let FrameBody::Entries { entries, .. } = body else {
        found.lines.push(("mark", at, format!("{body:?}")));
        return;
    };
    for entry in entries {
        found.entries += 1;
        let place = format!("{at} entry {}.{}", entry.id.term, entry.id.index);
        let StoredPayload::Records(bytes) = &entry.payload else {
            found.lines.push(("entry", place, format!("{:?}", entry.payload)));
            continue;
        };
        match decode_batch(&bytes.0) {
            Err(error) => found.damage(path, Some(position), format!("entry {}: {error}", entry.id.index)),
            Ok(records) => {
                for record in &records {
                    // Keep the names of deleted topics: their files may still exist.
                    if let MetadataRecord::Topic { id, name } = record {
                        found.names.insert(TopicId(*id), name.clone());
                    }
                    found.lines.push(("record", place.clone(), format!("{record:?}")));
                }
                found.records.push((entry.id.index, records));
            }
        }
    }
}

/// Largest log file that is read, in bytes.
const FILE_BYTES_MAX: usize = 512 << 20;
