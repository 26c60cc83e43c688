//! `Readable`: the metadata that damaged logs still give, from one copy or from those of several nodes.
//!
//! Entries with the same epoch and index are equal in all logs of a cluster. So the log that ends last counts, as in an election, and the
//! others fill its gaps with entries whose epochs fit there. Callers: `stopped_node/mod.rs`, `start/recover.rs`.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;

use coreline_cli::failure::Failure;
use coreline_metadata::record::decode_batch;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{MetadataDelta, MetadataImage};
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::OfflineDisk;
use futures_lite::future::block_on;

use super::metadata::{self, Found};
use crate::quorum::frame;
use crate::quorum::stored::{FrameBody, StoredEntry, StoredLogId, StoredPayload};

/// By their index.
type Entries = BTreeMap<u64, StoredEntry>;

/// The newest readable snapshot with every readable entry after it.
pub(in crate::start) struct Readable {
    pub(in crate::start) image: MetadataImage,
    /// The entries up to the image's last that no copy has.
    pub(in crate::start) missing: Vec<RangeInclusive<u64>>,
}

impl Readable {
    pub(in crate::start) fn of(dirs: &[&DataDir]) -> Result<Readable, Failure> {
        let (mut image, mut covered) = (MetadataImage::default(), StoredLogId { term: 0, index: 0 });
        for dir in dirs {
            let mut found = Found::default();
            let last = block_on(metadata::snapshot(&OfflineDisk, &dir.quorum(), &mut found)).flatten().map(StoredLogId::from);
            if let Some(last) = last.filter(|last| last.index > covered.index) {
                (image, covered) = (found.image, last);
            }
        }
        let (mut missing, mut last) = (Vec::new(), covered);
        for (index, entry) in merge(dirs.iter().map(|dir| entries_of(dir)).collect::<Result<_, _>>()?, covered) {
            if let StoredPayload::Records(blob) = &entry.payload {
                let records = decode_batch(&blob.0).map_err(|error| refused(&format_args!("entry {index}"), &error))?;
                replay_batch(&mut image, &mut MetadataDelta::default(), &records);
            }
            missing.extend((index > last.index + 1).then(|| last.index + 1..=index - 1));
            last = entry.id;
        }
        image.position.index = last.index;
        image.position.quorum_epoch = image.position.quorum_epoch.max(last.term);
        Ok(Readable { image, missing })
    }

    /// The number of the missing entries.
    pub(in crate::start) fn lost(&self) -> u64 {
        self.missing.iter().map(|gap| gap.end() - gap.start() + 1).sum()
    }
}

fn entries_of(dir: &DataDir) -> Result<Entries, Failure> {
    let files = fs::read_dir(dir.quorum()).into_iter().flatten().flatten().map(|file| file.path());
    let mut frames = BTreeMap::new();
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        let bytes = fs::read(&path).map_err(|error| refused(&path.display(), &error))?;
        let sound = frame::sound_frames(&bytes).ok_or_else(|| refused(&path.display(), &"it is of a newer release"))?;
        frames.extend(sound.into_iter().map(|frame| (frame.sequence, frame.body)));
    }
    Ok(replay(frames.into_values()))
}

/// The entries that frames leave, some of which may be missing.
fn replay(frames: impl Iterator<Item = FrameBody>) -> Entries {
    let mut all = Entries::new();
    for frame in frames {
        match frame {
            FrameBody::Entries { entries, .. } => {
                for entry in entries {
                    // An entry is only ever added at the end, so a truncation has come before, also if its frame is lost.
                    all.split_off(&entry.id.index);
                    all.insert(entry.id.index, entry);
                }
            }
            FrameBody::Truncate { after } => drop(all.split_off(&after.map_or(0, |last| last.index + 1))),
            FrameBody::State { .. } | FrameBody::Vote(_) | FrameBody::Purge { .. } => {}
        }
    }
    all
}

/// The entries after a snapshot that ends with `covered`.
fn merge(mut logs: Vec<Entries>, covered: StoredLogId) -> Entries {
    logs.sort_by_key(|log| std::cmp::Reverse(log.values().next_back().map(|last| last.id)));
    let mut merged = Entries::new();
    for (rank, log) in logs.into_iter().enumerate() {
        for (index, entry) in log.into_iter().filter(|(index, _)| *index > covered.index) {
            let before = merged.range(..index).next_back().map_or(covered.term, |(_, before)| before.id.term);
            // What another log has beyond the end of the first was left by an earlier leader.
            let after = merged.range(index..).next().map(|(_, after)| after.id.term).or((rank == 0).then_some(u64::MAX));
            if after.is_some_and(|after| (before..=after).contains(&entry.id.term)) {
                merged.entry(index).or_insert(entry);
            }
        }
    }
    merged
}

fn refused(what: &dyn std::fmt::Display, why: &dyn std::fmt::Display) -> Failure {
    Failure::Failed(format!("nothing was changed: cannot read {what}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Frames of one entry each, given by epoch and index.
    fn log(ids: &[(u64, u64)]) -> Entries {
        let entry =
            |(term, index): &(u64, u64)| StoredEntry { id: StoredLogId { term: *term, index: *index }, payload: StoredPayload::Blank };
        replay(ids.iter().map(|id| FrameBody::Entries { committed: None, entries: vec![entry(id)] }))
    }

    fn merged(logs: &[&[(u64, u64)]], (term, index): (u64, u64)) -> Vec<(u64, u64)> {
        let merged = merge(logs.iter().map(|ids| log(ids)).collect(), StoredLogId { term, index });
        merged.values().map(|entry| (entry.id.term, entry.id.index)).collect()
    }

    #[test]
    fn copies_fill_each_others_gaps_and_no_entry_of_a_deposed_leader_returns() {
        assert_eq!(merged(&[&[(1, 1), (1, 2)], &[(1, 1), (1, 3), (2, 5)]], (0, 0)), [(1, 1), (1, 2), (1, 3), (2, 5)]);
        let deposed = [(1, 1), (1, 2), (1, 3), (1, 4), (1, 5)];
        assert_eq!(merged(&[&deposed, &[(1, 1), (2, 2), (2, 4)]], (0, 0)), [(1, 1), (2, 2), (2, 4)]);
        assert_eq!(merged(&[&deposed], (2, 3)), [], "a snapshot has replaced them");
        assert_eq!(merged(&[&[(1, 1), (1, 2), (1, 3), (2, 2)]], (0, 0)), [(1, 1), (2, 2)], "the frame of the truncation is lost");
    }
}
