//! Removes the folder of a log that is not wanted any more, also if an operator has put it behind a symbolic link.

use std::path::Path;

use coreline_wire::ids::TopicPartition;

use crate::data_dir::DataDir;
use crate::io::{Disk, IoResult};
use crate::segment::name::{self, FileKind};

/// Behind a link only the files of a log are removed, and the folder if that leaves it empty. The link goes last, so that a start can
/// finish the work.
pub(crate) async fn remove_folder<D: Disk>(disk: &D, path: &Path, tp: TopicPartition) -> IoResult<()> {
    if let Some(target) = disk.resolve(path).await.ok().filter(|found| found.is_link).map(|found| found.real) {
        let named_for = target.file_name().and_then(|name| DataDir::parse_partition(name.to_str()?));
        if named_for.is_none_or(|named_for| named_for == tp) {
            empty(disk, &target).await?;
        } else {
            tracing::warn!(partition = %tp, "kept {}, which its link led to: it has the name of another partition", target.display());
        }
    }
    disk.remove_dir_all(path).await
}

async fn empty<D: Disk>(disk: &D, folder: &Path) -> IoResult<()> {
    // A link to something other than a folder holds no log.
    let Ok(files) = disk.list_dir(folder).await else { return Ok(()) };
    let mut has_others = false;
    for file in files {
        let is_of_log =
            name::parse(&file.name) != FileKind::Other || file.name.starts_with("compaction.") || file.name.contains(".log.cut.");
        if (is_of_log || file.name == super::scrub_mark::NAME) && !file.is_dir {
            disk.remove_file(&folder.join(&file.name)).await?;
        } else {
            has_others = true;
        }
    }
    if !has_others {
        // It may be a mount point, or in a folder of another user. It is empty all the same.
        let _ = disk.remove_dir_all(folder).await;
    }
    Ok(())
}
