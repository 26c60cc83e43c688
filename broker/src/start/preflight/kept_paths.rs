//! The settings whose files must outlive the process, and their refusal in a folder that the service's sandbox empties.

use std::path::Path;

use coreline_dataplane::sandbox::Sandbox;
use coreline_metadata::config::Config;

use super::named_files::resolved;

/// Checks those other than `log.dirs`, whose disks may not answer.
pub fn check_settings(config: &Config) -> Result<(), String> {
    check("journal.memory.dir", Path::new(&config.journal_memory_dir))?;
    check("audit.log.path", Path::new(config.audit_log_path.as_deref().unwrap_or_default()))?;
    // Only by its name, because its file system may not answer either.
    let store = &config.remote_log_storage_url;
    Sandbox::read().refuse_private("remote.log.storage.url", Path::new(store.strip_prefix("file://").unwrap_or(store)))
}

/// Checks one path, and follows its links.
pub(super) fn check(setting: &str, path: &Path) -> Result<(), String> {
    resolved(path).map_or(Ok(()), |path| Sandbox::read().refuse_private(setting, &path))
}
