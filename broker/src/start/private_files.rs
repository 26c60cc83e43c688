//! Keeps a node's files from the other users of its host. The metadata log, which holds credentials, is for its owner alone.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coreline_storage::data_dir::DataDir;
use nix::sys::stat::{Mode, umask};

use crate::cluster::join::register::OLD_LOG;

/// From now on this process creates nothing that every user can read, whichever code writes records: segments, packs of a tier, repairs.
/// What the umask says of the group stays. Call it before any thread starts.
pub fn keep_from_others() {
    umask(umask(Mode::S_IRWXO) | Mode::S_IRWXO);
}

/// Runs at each start, before clients are served. New files are created narrow (`storage/src/io/`).
pub(super) fn narrow(dir: &DataDir) {
    for folder in [dir.quorum(), dir.root().join(OLD_LOG)] {
        let files = fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let failures = [folder.clone()].into_iter().chain(files).filter_map(|path| to_owner(&path).err());
        if let Some(error) = failures.filter(|error| error.kind() != io::ErrorKind::NotFound).last() {
            tracing::warn!("cannot make {} private; others may be able to read the credentials in it: {error}", folder.display());
        }
    }
}

fn to_owner(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & 0o077 == 0 { Ok(()) } else { fs::set_permissions(path, Permissions::from_mode(mode & !0o077)) }
}
