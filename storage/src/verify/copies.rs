//! Damaged copies of small files that exist twice. The next start uses the other copy, or continues as if the file did not exist, and
//! rewrites the damaged copies.

use std::path::{Path, PathBuf};

use super::{Finding, Item, Severity, Visitor, of_error};
use crate::checkpoint::table;
use crate::data_dir::{CLEAN_KIND, DataDir, META_KIND};
use crate::error::{StorageError, StorageResult};
use crate::io::OfflineDisk;
use crate::journal::STATE_KIND;
use crate::limits::SMALL_FILE_BYTES_MAX;
use crate::snapshot_file::{Snapshot, SnapshotFile, SnapshotKind};

/// Describes a damaged copy, `NAME.a` or `NAME.b` below `dir`, of any version, if the other copy is usable.
///
/// # Errors
/// `Corrupt` if neither copy is usable; errors of the disk.
pub async fn damaged_copy(dir: &Path, name: &str, kind: SnapshotKind) -> StorageResult<Option<Finding>> {
    copy_of(dir, name, kind, SMALL_FILE_BYTES_MAX, |found| found.damaged.or(found.older_damaged)).await
}

async fn copy_of(
    dir: &Path,
    name: &str,
    kind: SnapshotKind,
    len_max: usize,
    why: impl Fn(Snapshot) -> Option<String>,
) -> StorageResult<Option<Finding>> {
    let (_, found) = SnapshotFile::open(&OfflineDisk, dir, name, kind, u32::MAX, len_max).await?;
    Ok(found.and_then(|found| Some(finding(&found.path.clone(), &why(found)?))))
}

/// Reports the copy beside `used`: unreadable, or inconsistent with it.
fn finding(used: &Path, why: &str) -> Finding {
    let path = other(used);
    let why = why.strip_prefix(&format!("{} is ", path.display())).unwrap_or(why);
    let why = format!("{why}; the next start uses {} and rewrites this copy", used.display());
    Finding { severity: Severity::Repairable, path, position: None, why }
}

impl Snapshot {
    /// Describes the damage of the other copy, if any.
    pub fn damaged_copy(&self) -> Option<Finding> {
        Some(finding(&self.path, self.damaged.as_ref().or(self.older_damaged.as_ref())?))
    }
}

/// The copy beside this one.
fn other(copy: &Path) -> PathBuf {
    copy.with_extension(if copy.extension().is_some_and(|extension| extension == "a") { "b" } else { "a" })
}

/// Checks the copies of the identity and of the checkpoint tables that are readable.
pub(super) async fn identity_and_tables(dir: &DataDir, tables: &[String], visitor: &mut dyn Visitor) {
    // The identity never changes, so either copy is up to date.
    let mut findings = vec![damaged_copy(dir.root(), "meta", META_KIND).await];
    for name in tables {
        let older = |found: Snapshot| found.older_damaged;
        findings.push(copy_of(&dir.checkpoints(), name, table::KIND, table::TABLE_BYTES_MAX, older).await);
    }
    // Files that are unreadable or may be outdated are reported where they are read.
    findings.into_iter().flatten().flatten().for_each(|finding| visitor.item(Item::Finding(finding)));
}

/// Checks the copies of a journal's state.
pub(super) async fn journal_state(journal: &Path, visitor: &mut dyn Visitor) {
    // If neither copy is usable, reading the journal has already reported it.
    if let Ok(Some(finding)) = damaged_copy(journal, "journal", STATE_KIND).await {
        visitor.item(Item::Finding(finding));
    }
}

/// Checks the mark of a clean shutdown.
pub(super) async fn clean_shutdown(dir: &DataDir, visitor: &mut dyn Visitor) {
    let finding = match damaged_copy(dir.root(), "clean-shutdown", CLEAN_KIND).await {
        Ok(None) => return,
        Ok(Some(finding)) => finding,
        Err(error @ StorageError::Corrupt { .. }) => {
            let mut finding = of_error(dir.root(), Severity::Repairable, &error);
            finding.why.push_str("; the next start assumes an unclean shutdown");
            finding
        }
        Err(error) => of_error(dir.root(), Severity::Damage, &error),
    };
    visitor.item(Item::Finding(finding));
}
