//! What a node tells about its program: the version, the commit and the I/O mode.

use std::sync::OnceLock;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

struct Program {
    commit: &'static str,
    io_mode: &'static str,
}

/// Empty in a simulation, which must not depend on its build or its host.
static PROGRAM: OnceLock<Program> = OnceLock::new();

/// Call at the start of a node. Only the first call counts.
pub fn describe(commit: &'static str, io_mode: &'static str) {
    PROGRAM.get_or_init(|| Program { commit, io_mode });
}

pub(crate) fn commit() -> Option<&'static str> {
    PROGRAM.get().map(|program| program.commit)
}

pub(crate) fn io_mode() -> Option<&'static str> {
    PROGRAM.get().map(|program| program.io_mode)
}
