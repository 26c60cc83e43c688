//! The checks of a start without the start, for `coreline config`. Nothing is written, and a broker may run meanwhile.
//!
//! So it cannot tell whether the ports and the data directory are free, and it does not read the logs in that directory.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::security::kerberos::Kerberos;
use coreline_dataplane::security::oauth::Providers;
use coreline_dataplane::tls::Certificates;
use coreline_metadata::config::authorization::NOT_CHOSEN;
use coreline_metadata::config::{Config, HostPort};
use nix::unistd::{AccessFlags, access};
use socket2::{Domain, Socket, Type};

use super::{data_dir, kept_paths, named_files};
use crate::start::{admin, console, data_dirs, first_user, resources};

/// What is wrong with the files that the settings name, in the words of the start. Starting again does not mend it.
pub fn of_files(config: &Config) -> Vec<String> {
    // A cluster reads this file only once.
    let first_user = config.bootstrap_user_file.as_deref().filter(|_| !config.data_dirs().iter().any(|dir| data_dir::is_formatted(dir)));
    let audit_log = |path: &str| may_append(config, Path::new(path)).map_err(|error| format!("cannot open audit.log.path {path}: {error}"));
    let socket =
        |path: &str| may_listen(config, Path::new(path)).map_err(|error| format!("operator.socket {path} cannot be used: {error}"));
    let outcomes = [
        kept_paths::check_settings(config),
        config.audit_log_path.as_deref().map_or(Ok(()), audit_log),
        Certificates::load(config).map(drop),
        admin::Guard::new(config, None).map(drop),
        Providers::check_files(config),
        Kerberos::check_files(config),
        coreline_dataplane::tier::NodeTier::open(config).map(drop),
        config.operator_socket.as_deref().map_or(Ok(()), socket),
        first_user.map_or(Ok(()), first_user::check),
        config.console_address().and(config.listener_of_console().ok()).map_or(Ok(()), |_| console::schemas(config).map(drop)),
    ];
    outcomes.into_iter().filter_map(Result::err).collect()
}

/// What is wrong with this host, its addresses, the data directory and the identity providers.
pub fn of_host(config: &Config) -> Vec<String> {
    let listeners = config.client_listeners().iter().map(|listener| ("listeners", listener.bind_address()));
    let cluster = config.is_clustered().then(|| ("cluster.listen", config.cluster_bind_address()));
    let addresses = listeners.chain(cluster).chain([("admin.listen", config.admin_listen())]);
    let addresses = addresses.chain(config.chosen_console_address().map(|address| ("console.listen", address)));
    let addresses = addresses.chain(config.http_address().map(|address| ("http.listen", address)));
    let binds = addresses.map(|(key, address)| may_bind(&address).map_err(|error| format!("{key}: cannot listen on {address}: {error}")));
    let outcomes = [
        resources::divide(config)
            .and_then(|(budget, _)| super::check_host(budget.shards as i32, &config.runtime_io))
            .map(drop)
            .map_err(|fatal| fatal.sentence),
        data_dirs::inspect(config).map_err(|fatal| fatal.sentence),
        Providers::check_addresses(config),
    ];
    outcomes.into_iter().chain(binds).filter_map(Result::err).collect()
}

/// Words of the refusals that only the operator can mend: a data directory or a port that this user or service may not have.
const FORBIDDEN: [&str; 5] =
    ["ReadWritePaths=", "PrivateTmp=", "is not writable by this user", "belongs to a broker of user id", "a port above 1023"];

/// Whether a broker has ended for one of the reasons [`of_files`], or was forbidden something, so that a service manager need not start it
/// again.
pub fn blames_files(config: &Config, fatal: &Fatal) -> bool {
    let is_port_denied = fatal.sentence.contains("cannot listen on") && fatal.sentence.contains("Permission denied");
    if is_port_denied || fatal.sentence.contains(NOT_CHOSEN) || FORBIDDEN.iter().any(|words| fatal.sentence.contains(words)) {
        return true;
    }
    // After any other failure no file is touched, because the disk may hang.
    let is_about = |starts: &[&str]| starts.iter().any(|start| fatal.sentence.starts_with(start));
    let first_user = || config.bootstrap_user_file.as_deref().and_then(|path| first_user::check(path).err());
    if fatal.sentence.contains("bootstrap.user.file") {
        return first_user().is_some();
    }
    is_about(&["listener ", "TLS between", "with TLS between", "admin.token.file", "operator.socket", "remote.log.storage.url"])
        && !of_files(config).is_empty()
}

fn may_append(config: &Config, path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(_) => Ok(access(path, AccessFlags::W_OK)?),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Err(_) if named_files::below_data_dir(config, path).is_some() => Ok(()),
        Err(_) => may_create(path),
    }
}

fn may_listen(config: &Config, path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if !found.file_type().is_socket() => Err(io::ErrorKind::AlreadyExists.into()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ if named_files::below_data_dir(config, path).is_some_and(|rest| rest.iter().count() == 1) => Ok(()),
        _ => may_create(path),
    }
}

fn may_create(path: &Path) -> io::Result<()> {
    Ok(access(std::path::absolute(path)?.parent().unwrap_or(path), AccessFlags::W_OK | AccessFlags::X_OK)?)
}

/// Tries the address with a free port, without listening.
fn may_bind(address: &HostPort) -> io::Result<()> {
    if address.is_wildcard() {
        return Ok(());
    }
    let mut free: SocketAddr = address.resolve()?;
    free.set_port(0);
    Socket::new(Domain::for_address(free), Type::STREAM, None)?.bind(&free.into())
}
