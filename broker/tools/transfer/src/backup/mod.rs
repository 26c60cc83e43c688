//! `coreline backup create|list|verify|restore`: backups of a running cluster in a directory or an S3 bucket.
//!
//! | file | owns |
//! |---|---|
//! | `store`, `directory` | named files in a directory or a bucket |
//! | `flaw` | the difference between a damaged file and one that cannot be read |
//! | `manifest`, `pack` | the two kinds of files; `storage/FORMAT.md` has their bytes |
//! | `catalog` | which backups a place has, and their removal |
//! | `instant` | the log ends and group offsets of a moment at which all transactions are whole |
//! | `group_offsets` | the offsets of all groups, kept up to date with little work |
//! | `closed_topics` | the topics that are being imported or shrunk |
//! | `increment` | whether fetched batches continue what is stored; pure |
//! | `proof` | reading a copy beside its partition, so that `compaction` can judge its gaps |
//! | `restore_groups` | which groups a restore writes |
//! | `restore_checks` | the checks and the report that a restore and its dry run share |
//! | `schemas` | the schema registry in a backup |
//! | `create`, `verify`, `restore` | the commands |

mod catalog;
mod closed_topics;
mod create;
mod directory;
mod flaw;
pub(crate) mod group_offsets;
mod increment;
pub(crate) mod instant;
mod manifest;
mod pack;
mod proof;
mod restore;
mod restore_checks;
mod restore_groups;
mod schemas;
mod store;
mod verify;

use coreline_reports::failure::Failure;
use coreline_reports::moment::show_time;
use serde::Serialize;

use crate::some_of;
use catalog::Catalog;
pub use create::{CreateOptions, create};
use manifest::Manifest;
pub use restore::{RestoreOptions, cancel_restore, restore};
pub use restore_checks::Restored;
pub use store::Store;
pub use verify::verify;

/// Gives `report` the backups that can be read, and then fails if another cannot.
pub fn list(place: &Store, report: impl FnOnce(&[Summary]) -> Result<(), Failure>) -> Result<(), Failure> {
    let (catalog, mut rows, mut result) = (Catalog::read(place)?, Vec::new(), Ok(()));
    for number in &catalog.finished {
        match catalog.manifest(*number) {
            Ok(manifest) => rows.push(Summary::of(&manifest, manifest.packs.iter().map(|pack| pack.bytes).sum())),
            Err(flaw) => result = Err(flaw.into()),
        }
    }
    report(&rows)?;
    result.and(catalog.choose(None).map(drop))
}

/// A backup, or the part of it that a command has handled.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct Summary {
    pub backup: u32,
    pub time: String,
    pub cluster_id: String,
    pub topics: Vec<String>,
    pub partitions: usize,
    pub groups: usize,
    pub bytes: u64,
}

impl Summary {
    fn of(manifest: &Manifest, bytes: u64) -> Summary {
        Summary {
            backup: manifest.number,
            time: show_time(manifest.time_ms),
            cluster_id: manifest.cluster_id.clone(),
            topics: manifest.topics.keys().cloned().collect(),
            partitions: manifest.logs().count(),
            groups: manifest.groups.len(),
            bytes,
        }
    }
}

/// Names the copies with gaps that no comparison has shown to be harmless, if there are any.
fn unproven(manifest: &Manifest) -> Option<String> {
    let unproven = manifest.logs().filter(|(.., log)| log.proven_to.is_some() && !log.is_proven());
    let names = Vec::from_iter(unproven.map(|(topic, index, _)| format!("{topic}-{index}")));
    let harm = "it may have keys that were deleted, or records that were aborted, while it was made";
    (!names.is_empty()).then(|| format!("backup {} could not be shown to agree with {}: {harm}", manifest.number, some_of(&names)))
}

/// Eight hexadecimal digits.
fn random_name() -> Result<String, String> {
    Ok(format!("{:08x}", crc32fast::hash(coreline_auth::scram::random_letters()?.as_bytes())))
}
