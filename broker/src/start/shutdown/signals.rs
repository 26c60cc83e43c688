//! Signal handling: the effect of each signal, and the thread that waits for them.
//!
//! | signal | sent by | effect |
//! |---|---|---|
//! | SIGTERM, SIGINT | `kill`, a service manager, Ctrl-C | clean shutdown |
//! | SIGHUP | a terminal that was closed | clean shutdown |
//! | SIGHUP | `systemctl reload`, `kill -HUP` of a node without a terminal | configuration reload |
//! | SIGPWR, SIGXCPU | a power failure, a CPU time limit | clean shutdown |
//! | SIGCONT | whoever has stopped the process | names the cause of that standstill |
//! | SIGQUIT | Ctrl-\, `kill -3` (a thread dump in Java) | ignored, logged |
//! | SIGUSR1, SIGUSR2, timer signals | scripts for other programs | ignored, logged |
//!
//! Further stop signals have no effect, as in Kafka: `timeout`, shells and service managers may send them twice. SIGKILL ends the process
//! immediately.

use std::sync::Arc;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::runtime::standstill;
use coreline_dataplane::shard::lifecycle::{Event, Lifecycle};
use nix::sys::signal::{SigSet, Signal};
use procfs_core::FromRead;
use procfs_core::process::Stat;

/// The effect of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    /// Clean shutdown.
    Stop,
    /// Reload of the configuration.
    Reload,
    /// The process has been stopped, and runs again.
    Continue,
    /// None; the signal is only logged.
    Ignore,
}

/// All handled signals. The Rust runtime ignores SIGPIPE.
const WATCHED: [Signal; 13] = [
    Signal::SIGTERM,
    Signal::SIGINT,
    Signal::SIGHUP,
    Signal::SIGPWR,
    Signal::SIGXCPU,
    Signal::SIGCONT,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
    Signal::SIGVTALRM,
    Signal::SIGPROF,
    Signal::SIGIO,
];

/// For a `service`, SIGHUP does not mean that the terminal of the process was closed.
fn request(signal: Signal, service: bool) -> Request {
    match signal {
        Signal::SIGTERM | Signal::SIGINT | Signal::SIGPWR | Signal::SIGXCPU => Request::Stop,
        Signal::SIGHUP if service => Request::Reload,
        Signal::SIGHUP => Request::Stop,
        Signal::SIGCONT => Request::Continue,
        _ => Request::Ignore,
    }
}

/// Whether a process is a service: it has no terminal, or it ignores SIGHUP (`nohup`). Any other process ends with its terminal.
fn is_service(stat: Option<Stat>) -> bool {
    stat.is_none_or(|stat| stat.tty_nr == 0 || stat.sigignore & (1 << (Signal::SIGHUP as u64 - 1)) != 0)
}

/// Blocks the signals for all threads started later, and starts the thread that waits for them. SIGXFSZ stays blocked: a write beyond the
/// file size limit (`ulimit -f`) then returns an error, which is treated as a full disk, instead of ending the process.
pub fn watch(lifecycle: Arc<Lifecycle>) -> Result<(), Fatal> {
    let refused = |error: &dyn std::fmt::Display| Fatal::new(format!("cannot watch signals: {error}"));
    let service = is_service(Stat::from_file("/proc/self/stat").ok());
    let watched: SigSet = WATCHED.into_iter().collect();
    (watched | Signal::SIGXFSZ).thread_block().map_err(|error| refused(&error))?;
    let watch = move || {
        while let Ok(signal) = watched.wait() {
            match request(signal, service) {
                Request::Stop => lifecycle.report(Event::Signal(signal.as_str())),
                Request::Reload => lifecycle.report(Event::Reload),
                Request::Continue => standstill::continued(),
                Request::Ignore => tracing::info!("{signal} ignored; SIGTERM stops the broker, /health and /metrics show its state"),
            }
        }
    };
    std::thread::Builder::new().name("signals".into()).spawn(watch).map_err(|error| refused(&error))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_told_from_a_child_of_a_terminal() {
        for (session, terminal, ignored, expected) in
            [(5813, 34816, 0, false), (5813, 34816, 1, true), (4397, 34816, 4096, false), (5813, 0, 0, true), (4397, 0, 0, true)]
        {
            let stat = format!("4397 (a ) b) R 14394 14394 {session} {terminal} -1{} {ignored} 1024 0 0 0", " 0".repeat(24));
            let stat = Stat::from_read(stat.as_bytes()).unwrap();
            assert_eq!(is_service(Some(stat)), expected, "{session} {terminal} {ignored}");
        }
        assert!(is_service(None), "without /proc it goes on");
    }

    #[test]
    fn no_signal_that_people_and_programs_send_ends_the_broker_at_once() {
        let asked = |service| WATCHED.map(|signal| request(signal, service));
        assert_eq!(asked(false).iter().filter(|r| **r == Request::Stop).count(), 5);
        assert_eq!((request(Signal::SIGHUP, true), request(Signal::SIGHUP, false)), (Request::Reload, Request::Stop));
        assert_eq!(request(Signal::SIGQUIT, true), Request::Ignore);
    }
}
