//! `Found`: what the files of the metadata quorum contain, and what is wrong with them.

use std::path::Path;

use coreline_metadata::MetadataImage;
use coreline_metadata::record::MetadataRecord;
use coreline_storage::StorageError;
use coreline_storage::verify::{Fate, Finding, Severity};
use coreline_wire::ids::TopicPartition;

use crate::Names;

/// The content of the files.
#[derive(Default)]
pub struct Found {
    /// Topic names by id.
    pub names: Names,
    /// Detected problems.
    pub findings: Vec<Finding>,
    /// Kind, place and content of each entry.
    pub lines: Vec<(&'static str, String, String)>,
    /// Number of log entries.
    pub entries: u64,
    /// The log is readable and complete from its first entry, so it has every topic that ever existed.
    pub whole_history: bool,
    /// The metadata image, as far as the files can be read.
    pub image: MetadataImage,
    /// The metadata are undamaged, so a topic that is missing in them does not exist.
    pub believed: bool,
    /// Neither entries nor a snapshot exist: the next start creates new metadata.
    pub is_empty: bool,
    /// The log's records with the index of their entry.
    pub records: Vec<(u64, Vec<MetadataRecord>)>,
}

impl Found {
    /// How the next start treats a partition. If the metadata are damaged, an unknown partition may exist.
    pub fn fate(&self, tp: TopicPartition) -> Fate {
        match self.image.contains(tp) || !self.believed {
            true => Fate::Exists,
            false if self.image.was_removed(tp.topic) => Fate::Removed,
            false => Fate::Unknown,
        }
    }

    /// Adds a finding of damage.
    pub fn damage(&mut self, path: &Path, position: Option<u64>, why: impl Into<String>) {
        self.findings.push(Finding { severity: Severity::Damage, path: path.to_path_buf(), position, why: why.into() });
    }

    /// Adds the damage that an error shows.
    pub fn error(&mut self, path: &Path, error: &StorageError) {
        match error {
            StorageError::Corrupt { path, position, why } => self.damage(path, *position, why.clone()),
            other => self.damage(path, None, other.to_string()),
        }
    }
}
