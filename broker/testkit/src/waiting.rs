//! How a test waits: for a condition, under the one limit that ends a hang.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

/// The longest wait for anything that must happen. It only ends a hang, so it is far above what a slow and busy host needs.
pub const PATIENCE: Duration = Duration::from_secs(300);

/// Looks until `look` succeeds. After [`PATIENCE`], the test fails with the last reason.
#[track_caller]
pub fn wait_for<T, E: Display>(what: &str, mut look: impl FnMut() -> Result<T, E>) -> T {
    let began = Instant::now();
    loop {
        match look() {
            Ok(found) => return found,
            Err(why) => assert!(began.elapsed() < PATIENCE, "gave up waiting for {what}: {why}"),
        }
        // A look can cost a process. In a long wait, the pauses leave the CPU to what is awaited.
        std::thread::sleep((began.elapsed() / 8).clamp(Duration::from_millis(5), Duration::from_millis(500)));
    }
}

/// The same for a condition that has no more to say.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, || if holds() { Ok(()) } else { Err("it has not happened") });
}

/// Makes a call on a socket. With a time limit on the socket, the kernel ends the call for any signal, even for another test's SIGCHLD.
pub fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}
