//! Gives back the memory that glommio locks for rings that are never used.
//!
//! Since Linux 6.14 the rings themselves may count as locked memory, and the limit is one for all processes of a user. glommio takes what
//! it can get, so the first shards would leave nothing for the rings of later ones, or of another broker. Caller: `shards.rs`.

use std::fs;
use std::sync::{Mutex, MutexGuard, PoisonError};

use coreline_dataplane::sys;
use coreline_reactor::IoMode;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

/// The start of one executor. No other one starts until this is dropped, which gives the memory back.
pub(super) struct Turn {
    _alone: MutexGuard<'static, ()>,
}

impl Turn {
    /// Waits for the turn, if locked memory can run out.
    pub(super) fn take() -> Option<Turn> {
        static STARTING: Mutex<()> = Mutex::new(());
        let is_limited = getrlimit(Resource::RLIMIT_MEMLOCK).is_ok_and(|(soft, _)| soft != RLIM_INFINITY);
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
        (is_limited && IoMode::current() == IoMode::Uring && version >= vec![6, 14])
            .then(|| Turn { _alone: STARTING.lock().unwrap_or_else(PoisonError::into_inner) })
    }
}

impl Drop for Turn {
    /// glommio does not name its rings. The reactor's own have no registered buffers, so all can be asked.
    fn drop(&mut self) {
        let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
        open.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).for_each(sys::unregister_ring_buffers);
    }
}
