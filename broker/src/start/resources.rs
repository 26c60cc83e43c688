//! Reads what the host gives this process, for the budget that `config/budget.rs` divides among the shards.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use coreline_dataplane::error::Fatal;
use coreline_metadata::config::Config;
use coreline_metadata::config::budget::{Budget, Resources, Volume};
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::host_memory;

use super::cpus::Cpus;
use super::preflight;

/// A disk that takes longer is left out of the budget.
const VOLUME_WITHIN: Duration = Duration::from_secs(5);

/// Changes nothing outside this process.
pub(super) fn divide(config: &Config) -> Result<(Budget, Cpus), Fatal> {
    let cpus = Cpus::read(config)?;
    let resources = Resources {
        cpus: cpus.count() as u64,
        quota_millis: cpus.quota_millis,
        memory_bytes: host_memory::limit_bytes(),
        descriptors: preflight::prepare_descriptors()?,
        volumes: volumes(config.data_dirs()),
    };
    Ok((Budget::of(config, &resources).map_err(Fatal::new)?, cpus))
}

/// Limits the page cache that sockets hold, and the buffers of clients' sockets, if the budget asks for that.
pub(super) fn size_buffers(budget: &Budget) {
    if let Some(bytes) = budget.pinned_cache_bytes {
        coreline_dataplane::net::pinned_cache::limit(bytes);
    }
    let Some(small_bytes) = budget.socket_buffer_bytes else { return };
    let most = |name: &str| fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).ok()?.split_whitespace().nth(2)?.parse::<u64>().ok();
    let socket_bytes = most("tcp_rmem").zip(most("tcp_wmem")).map(|(receiving, sending)| receiving + sending);
    coreline_dataplane::net::socket_buffers::limit(
        small_bytes,
        socket_bytes.and_then(|bytes| budget.far_sockets_bytes.checked_div(bytes)).unwrap_or(0),
    );
}

/// Directories on the same file system get equal parts of it.
pub(super) fn volumes(dirs: Vec<PathBuf>) -> Vec<Volume> {
    let (answer, answers) = mpsc::channel();
    for dir in dirs {
        let answer = answer.clone();
        let ask = move || {
            // A thread that outlives the start must not take the signals that stop the broker.
            let _ = nix::sys::signal::SigSet::all().thread_block();
            answer.send(volume(&dir))
        };
        let _ = std::thread::Builder::new().name("volume".into()).spawn(ask);
    }
    drop(answer);
    let found: Vec<(u64, Volume)> = std::iter::from_fn(|| answers.recv_timeout(VOLUME_WITHIN).ok()).flatten().collect();
    let part = |(device, whole): &(u64, Volume)| {
        let sharing = found.iter().filter(|(other, _)| other == device).count() as u64;
        Volume { total_bytes: whole.total_bytes / sharing, free_bytes: whole.free_bytes / sharing, ..*whole }
    };
    found.iter().map(part).collect()
}

/// The device and size of the file system on which a directory is, or would be created.
fn volume(dir: &Path) -> Option<(u64, Volume)> {
    let dir = std::path::absolute(dir).ok()?;
    let existing = dir.ancestors().find(|path| path.exists())?;
    let found = nix::sys::statvfs::statvfs(existing).ok().filter(|found| found.blocks() > 0)?;
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries(DataDir::new(dir.clone()).journals()).flat_map(|journal| entries(journal.path()));
    let journal_bytes = files.filter_map(|file| file.metadata().ok()).map(|file| file.len().max(file.blocks() * 512)).sum();
    let [total_bytes, free_bytes] = [found.blocks(), found.blocks_available()].map(|blocks| blocks.saturating_mul(found.fragment_size()));
    Some((existing.metadata().ok()?.dev(), Volume { total_bytes, free_bytes, journal_bytes }))
}
