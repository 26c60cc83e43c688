//! The data directories of a node besides the one with its metadata log. Each knows enough of the cluster to take that one's place: a start
//! then finds a node that has lost its metadata log, and copies it from the others.

use coreline_storage::disks::start::OpenDisks;
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;

use super::join::ran_alone;
use super::join::register::OLD_LOG;
use super::node_file::NodeFile;
use super::place_file;
use crate::quorum::member;

/// Runs after the last registration of a start, before the node serves.
pub(crate) async fn prepare_heirs<D: Disk>(disks: &OpenDisks<D>) -> StorageResult<()> {
    for (index, disk, dir) in disks.online().filter(|(index, ..)| *index > 0) {
        let Some(file) = NodeFile::read(disks.first().0, disks.first().1).await? else { break };
        let prepared = async {
            // It may have been the first before, and its log must never vote again.
            if !disk.list_dir(&dir.quorum()).await?.is_empty() {
                member::set_aside(disk, &dir.quorum(), &dir.root().join(OLD_LOG)).await?;
            }
            dir.take_clean_shutdown(disk).await?;
            place_file::settle(disk, dir).await?;
            file.write(disk, dir).await
        };
        disks.judge(index, prepared.await)?;
    }
    Ok(())
}

/// Makes them new ones, like a first directory that has run alone and held nothing.
pub async fn empty<D: Disk>(disks: &OpenDisks<D>) -> StorageResult<()> {
    for (_, disk, dir) in disks.online().filter(|(index, ..)| *index > 0) {
        if !dir.list_partitions(disk).await?.is_empty() {
            return Err(StorageError::corrupt(dir.root(), None, "it has partitions, but the node has no metadata of them"));
        }
        if dir.read_meta(disk).await?.is_some() {
            ran_alone::empty(disk, dir).await?;
        }
    }
    Ok(())
}
