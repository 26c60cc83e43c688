//! Files that the configuration itself places in the data directory, such as the audit log. They do not make it somebody else's.

use std::io;
use std::path::{Path, PathBuf};

use coreline_auth::kerberos::{MECHANISM, keytab_path};
use coreline_metadata::config::{Config, Settings, Source};

use super::data_dir;

/// The entries of the data directory that are such files or hold them.
pub(crate) fn in_data_dir(config: &Config) -> Vec<String> {
    let of_listeners = config.client_listeners().iter().flat_map(|listener| paths(config.of_listener(&listener.name)));
    let file =
        config.entries().find_map(|(_, entry)| if let Source::File { path, .. } = &entry.source { Some(path.as_str()) } else { None });
    let entry = |path: &str| Some(below_data_dir(config, Path::new(path))?.iter().next()?.to_string_lossy().into_owned());
    let keys: Vec<_> = config.listeners_with(MECHANISM).filter_map(|listener| config.service_keys(&listener.name).ok()).collect();
    let keytabs = keys.iter().map(|keys| keytab_path(&keys.keytab));
    of_listeners.chain(paths(config)).chain(file).filter_map(entry).chain(keytabs.filter_map(entry)).collect()
}

/// The path of the audit log. If that is in the data directory, its folder is created.
pub fn prepare_audit_log(config: &Config) -> io::Result<Option<&Path>> {
    let path = config.audit_log_path.as_deref().map(Path::new);
    if path.is_some_and(|path| !path.exists()) {
        // A start that will be refused must not leave a file of root.
        data_dir::check_use(&config.data_dir()).map_err(|fatal| io::Error::other(fatal.sentence))?;
    }
    if let Some(folder) = path.filter(|path| below_data_dir(config, path).is_some()).and_then(Path::parent) {
        data_dir::inspect(&config.data_dir(), &in_data_dir(config)).map_err(|fatal| io::Error::other(fatal.sentence))?;
        coreline_storage::data_dir::create(&config.data_dir())?;
        std::fs::create_dir_all(folder)?;
    }
    Ok(path)
}

/// The rest of a path that leads into the data directory. The file itself may be a link to somewhere else.
pub(super) fn below_data_dir(config: &Config, path: &Path) -> Option<PathBuf> {
    let whole = resolved(std::path::absolute(path).ok()?.parent()?)?.join(path.file_name()?);
    whole.strip_prefix(resolved(&config.data_dir())?).ok().map(Path::to_owned)
}

/// A path without links, as far as it exists.
pub(crate) fn resolved(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|outer| Some(outer.canonicalize().ok()?.join(path.strip_prefix(outer).ok()?)))
}

fn paths(settings: &Settings) -> impl Iterator<Item = &str> {
    let files = [
        &settings.admin_ssl_keystore_location,
        &settings.admin_token_file,
        &settings.audit_log_path,
        &settings.bootstrap_user_file,
        &settings.cluster_ssl_keystore_location,
        &settings.cluster_ssl_truststore_location,
        &settings.operator_socket,
        &settings.sasl_oauthbearer_jwks_truststore_location,
        &settings.ssl_keystore_location,
        &settings.ssl_truststore_location,
    ];
    let keys = settings.sasl_oauthbearer_jwks_endpoint_url.as_deref().and_then(|url| url.strip_prefix("file:"));
    files.into_iter().filter_map(Option::as_deref).chain(keys)
}
