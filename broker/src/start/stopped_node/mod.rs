//! The files of a stopped node whose formats belong to the server: its metadata log, and what it remembers of its cluster.
//!
//! | file | owns |
//! |---|---|
//! | `metadata` | reading and checking the log and its snapshot |
//! | `readable` | the entries that are left of damaged logs |

pub(crate) mod metadata;
pub(super) mod readable;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_dataplane::random;
use coreline_metadata::MetadataImage;
use coreline_offline::{Found, NodeFiles, Salvage};
use coreline_reports::failure::Failure;
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, Meta};
use coreline_storage::disks::roster::Roster;
use coreline_storage::disks::survey;
use coreline_storage::io::{Disk, OfflineDisk};
use futures_lite::future::block_on;

use self::readable::Readable;
use crate::cluster::join::register::OLD_LOG;
use crate::cluster::node_file::NodeFile;
use crate::cluster::place_file;
use crate::quorum::offline;
use crate::start::data_dirs::look;
use crate::start::recover::{exchange_log, leap};

/// Gives `coreline log` those files.
#[derive(Debug)]
pub struct StoppedNode;

impl NodeFiles for StoppedNode {
    fn read_metadata(&self, dir: &DataDir, found: &mut Found) {
        block_on(metadata::read(dir, found));
    }

    fn readable_metadata(&self, dir: &DataDir) -> Result<(MetadataImage, u64), Failure> {
        let readable = Readable::of(&[dir])?;
        let lost = readable.lost();
        Ok((readable.image, lost))
    }

    fn replace_metadata(&self, dir: &DataDir, salvage: Salvage) -> Result<(), Failure> {
        let (other, node, mut directory_id) = (dir.root().join(OLD_LOG), salvage.node, [0; 16]);
        let written = offline::on_disk(dir, async |disk| {
            if !salvage.has_identity {
                random::fill(&mut directory_id).map_err(|error| Fatal::new(format!("cannot get random numbers: {error}")))?;
                let meta = Meta { cluster_id: String::new(), node_id: node.get(), directory_id };
                write_identity(&disk, dir, &meta).await.map_err(|error| judge_storage(&error))?;
            }
            dir.create_dirs(&disk).await.map_err(|error| judge_storage(&error))?;
            offline::begin_log(&disk, &other, &leap(salvage.image, node), u64::from(node.get().unsigned_abs())).await?;
            fs::set_permissions(&other, fs::Permissions::from_mode(0o700)).map_err(|error| Fatal::new(format!("{OLD_LOG}: {error}")))
        });
        written.and_then(|()| exchange_log(dir)).map_err(|fatal| Failure::Failed(format!("{fatal}; run the command again")))
    }

    fn survey(&self, path: &Path) -> Result<survey::Found, StorageError> {
        block_on(look(&OfflineDisk, path, true))
    }

    fn write_roster(&self, dir: &DataDir, roster: Roster) -> Result<(), Failure> {
        let write = async |disk| {
            // Both copies, so that damage to one does not bring a directory back.
            for _ in 0..2 {
                roster.write(&disk, dir).await.map_err(|error| judge_storage(&error))?;
            }
            Ok(())
        };
        offline::on_disk(dir, write).map_err(|fatal| Failure::Failed(fatal.sentence))
    }

    fn is_of_cluster(&self, dir: &DataDir) -> Result<bool, StorageError> {
        Ok(block_on(NodeFile::read(&OfflineDisk, dir))?.is_some())
    }

    fn distrust(&self, dir: &DataDir) -> Result<(), Failure> {
        let marked = offline::on_disk(dir, async |disk| {
            let steps = async {
                let Some(file) = NodeFile::read(&OfflineDisk, dir).await? else { return Ok(()) };
                place_file::mark_copy(&disk, dir).await?;
                dir.take_clean_shutdown(&disk).await?;
                NodeFile { clean: false, ..file }.write(&disk, dir).await
            };
            steps.await.map_err(|error| judge_storage(&error))
        });
        marked.map_err(|fatal| Failure::Failed(fatal.sentence))
    }
}

/// Only an empty directory can be formatted, so the files come from one.
async fn write_identity<D: Disk>(disk: &D, dir: &DataDir, meta: &Meta) -> Result<(), StorageError> {
    let empty = DataDir::new(dir.root().join(OLD_LOG));
    disk.remove_dir_all(empty.root()).await?;
    disk.create_dir(empty.root()).await?;
    empty.open_or_format(disk, meta).await?;
    for name in ["meta.a", "meta.b"] {
        disk.rename(&empty.root().join(name), &dir.root().join(name)).await?;
    }
    Ok(())
}
