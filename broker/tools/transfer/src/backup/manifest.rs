//! `Manifest`: all of one backup except its batches, and the envelope with version and checksum that every file of a backup begins with.

use std::collections::BTreeMap;

use coreline_wire::ids::TopicId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::pack::Extent;
use crate::groups::Groups;
use crate::rules::Rules;
use crate::rules::protection::Protection;
use crate::settings::Settings;

const MAGIC: &str = "coreline-backup";
const VERSION: u32 = 1;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// From 1 in each place.
    pub(super) number: u32,
    pub(super) cluster_id: String,
    pub(super) nodes: usize,
    /// The moment that it shows.
    pub(super) time_ms: i64,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: Groups,
    pub(super) rules: Rules,
    /// `None` if an earlier release wrote the backup.
    #[serde(default)]
    pub(super) protection: Option<Protection>,
    /// The schema registry as `coreline schema export` writes it. `None` if it was never used, or if an earlier release wrote the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) schemas: Option<serde_json::Value>,
    /// Only their names.
    pub(super) users: Vec<String>,
    /// All producer ids of the batches are lower, except retired ones.
    pub(super) producer_ids: i64,
    /// The highest [`Log::id`] so far.
    pub(super) last_log: u64,
    /// In the order of their writing, which is that of each log's offsets.
    pub(super) packs: Vec<Pack>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    pub(super) replicas: usize,
    pub(super) settings: Settings,
    pub(super) partitions: Vec<Log>,
}

/// The copy of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Log {
    /// Names its extents. A partition that is copied anew gets another one.
    pub(super) id: u64,
    pub(super) start: i64,
    pub(super) end: i64,
    /// No batch has a higher one.
    pub(super) leader_epoch: i32,
    /// Bytes copied under this id.
    pub(super) bytes: u64,
    /// When the copy was last brought up to date. Only earlier releases read it.
    pub(super) complete_ms: i64,
    /// The batch that ends at `end`.
    pub(super) last: Option<Fingerprint>,
    /// No gap below this offset hides a tombstone or marker that concerns the stored records. `None` if an earlier release wrote the log.
    #[serde(default)]
    pub(super) proven_to: Option<i64>,
    /// Ascending offsets, each with a time by which the records below it had come to the cluster. Only a Coreline tells that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) arrivals: Vec<(i64, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) base_offset: i64,
    pub(super) leader_epoch: i32,
    pub(super) records: i32,
    pub(super) crc: u32,
}

/// A file with batches.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Pack {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) index_bytes: u32,
    pub(super) index_crc: u32,
    /// Log and end offset of one extent that the backup needs. While that holds, a later backup need not read the index.
    pub(super) needed_for: (u64, i64),
}

impl Log {
    /// Notes that all its records had come by this time.
    pub(super) fn note_arrival(&mut self, by_ms: i64) {
        const ARRIVALS_MAX: usize = 16;
        let by_ms = self.arrivals.last().map_or(by_ms, |(_, last_ms)| by_ms.max(*last_ms));
        self.arrivals.retain(|(end, ms)| *end > self.start && *ms < by_ms);
        self.arrivals.push((self.end, by_ms));
        // The records of an entry that goes get the next, later time.
        let nearest = (1..self.arrivals.len()).min_by_key(|at| self.arrivals[*at].1 - self.arrivals[at.saturating_sub(2)].1);
        if let Some(at) = nearest.filter(|_| self.arrivals.len() > ARRIVALS_MAX) {
            self.arrivals.remove(at - 1);
        }
    }

    /// A time by which the records below this offset had come.
    pub(super) fn arrival_ms(&self, end: i64) -> Option<i64> {
        self.arrivals.iter().find(|(until, _)| *until >= end).map(|(_, ms)| *ms)
    }

    pub(super) fn is_proven(&self) -> bool {
        self.proven_to.is_some_and(|offset| offset >= self.end)
    }
}

impl Manifest {
    /// With topic and partition.
    pub(super) fn logs(&self) -> impl Iterator<Item = (&str, i32, &Log)> {
        self.topics.iter().flat_map(|(name, topic)| (0..).zip(&topic.partitions).map(move |(index, log)| (name.as_str(), index, log)))
    }

    pub(super) fn log(&self, topic: &str, index: i32) -> Option<&Log> {
        self.topics.get(topic)?.partitions.get(usize::try_from(index).ok()?)
    }

    pub(super) fn starts(&self) -> Cursors {
        Cursors(self.logs().map(|(.., log)| (log.id, log.start)).collect())
    }
}

/// By log: the offset from which on its batches are needed.
#[derive(Clone, Debug)]
pub(super) struct Cursors(pub(super) BTreeMap<u64, i64>);

impl Cursors {
    pub(super) fn need(&self, extent: &Extent) -> bool {
        self.is_before((extent.log, extent.to))
    }

    pub(super) fn is_before(&self, (log, offset): (u64, i64)) -> bool {
        self.0.get(&log).is_some_and(|cursor| *cursor < offset)
    }
}

/// A line with version and checksum, then JSON.
pub(super) fn seal(content: &impl Serialize) -> Vec<u8> {
    let json = serde_json::to_vec(content).expect("all keys are names or numbers");
    [head(&json).as_bytes(), b"\n", &json].concat()
}

pub(super) fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let end = bytes.iter().take(64).position(|byte| *byte == b'\n').ok_or("it lacks its first line")?;
    let (line, json) = (String::from_utf8_lossy(&bytes[..end]), &bytes[end + 1..]);
    match newer_version(bytes) {
        Some(version) => Err(format!("it has format version {version}, which only a newer release can read")),
        None if line != head(json) => Err("checksum mismatch".into()),
        None => serde_json::from_slice(json).map_err(|error| error.to_string()),
    }
}

/// The version of a file that this release cannot judge.
pub(super) fn newer_version(bytes: &[u8]) -> Option<u32> {
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(64)]);
    let version = start.strip_prefix(MAGIC)?.split(' ').nth(1)?.parse().ok()?;
    (version > VERSION).then_some(version)
}

/// Whether a manifest, which may be damaged, still names this cluster as its own.
pub(super) fn names_cluster(bytes: &[u8], cluster_id: &str) -> bool {
    let field = format!("\"cluster_id\":{}", serde_json::Value::from(cluster_id));
    bytes.windows(field.len()).any(|window| window == field.as_bytes())
}

fn head(json: &[u8]) -> String {
    format!("{MAGIC} {VERSION} {:08x}", crc32fast::hash(json))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_bit_and_every_cut_is_found() {
        let sound = seal(&Manifest { number: 7, ..Manifest::default() });
        assert_eq!(unseal::<Manifest>(&sound).unwrap().number, 7);
        for bit in 0..sound.len() * 8 {
            let mut bytes = sound.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(unseal::<Manifest>(&bytes).is_err() && unseal::<Manifest>(&sound[..bit / 8]).is_err(), "bit {bit}");
        }
        assert!(unseal::<Manifest>(b"coreline-backup 2 anything\n").unwrap_err().contains("newer release"));
    }
}
