//! The tools and rights that a test needs, and the `SKIPPED` line for a machine that lacks them.
//!
//! Tests take bash, coreutils, find, grep, sed and awk for granted. They name any other program with [`needs!`](crate::needs).

use std::io::Write;

/// Ends the test with a `SKIPPED` line unless all these programs are installed. With `CI=true` the test fails instead.
#[macro_export]
macro_rules! needs {
    ($($program:expr),+) => {
        if !($($crate::machine::has($program))&&+) {
            return;
        }
    };
}

/// Whether a program is on the path. If not, it is reported as [`missing`].
pub fn has(program: &str) -> bool {
    let found = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|folder| folder.join(program).is_file());
    if !found {
        missing(program, "not on the path");
    }
    found
}

pub(crate) fn is_ci() -> bool {
    std::env::var("CI").as_deref() == Ok("true")
}

/// Reports a tool that `.ci/system` would have installed. With `CI=true` that is a failure.
pub fn missing(tool: &str, why: &str) {
    assert!(!is_ci(), "CI=true, and the test needs {tool}: {why}");
    skipped(&format!("needs {tool}: {why}"));
}

/// Reports that the test, or a part of it, cannot run here. The line is visible without `--nocapture`.
pub fn skipped(why: &str) {
    let line = format!("SKIPPED {}: {why}\n", std::thread::current().name().unwrap_or("a part of a test"));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Raises this process's limit on open files as far as it may. Reports a skip if that is less than `count`.
#[cfg(feature = "brokers")]
pub fn allows_open_files(count: u64) -> bool {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let most = getrlimit(Resource::RLIMIT_NOFILE).unwrap().1;
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    if most < count {
        skipped(&format!("needs {count} open files, and `ulimit -Hn` is {most}"));
    }
    most >= count
}

/// The library that shifts the clock of a program, for `LD_PRELOAD`; `None` after reporting it as [`missing`].
pub fn faketime() -> Option<std::path::PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten();
    let found = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1")).find(|path| path.exists());
    if found.is_none() {
        missing("libfaketime", "not below /usr/lib");
    }
    found
}
