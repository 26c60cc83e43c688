//! The first connection to a target, with retries while it starts, and the errors of its requests.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use super::Target;
use crate::admin::Admin;
use crate::client::obstacle::Obstacle;
use crate::error::BenchError;
use crate::interrupt::{self, Flag, pause};

/// Time limit for the start of a server.
const SERVE_WAIT: Duration = Duration::from_secs(120);
/// Time limit for the first response of a running target.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How long a starting server may accept connections without responding like a Kafka listener.
const NO_KAFKA_WAIT: Duration = Duration::from_secs(15);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Connects to the target and retries while its process may still be starting.
pub(crate) fn connect(target: &mut dyn Target, flag: &Flag) -> Result<(Admin, SocketAddr), BenchError> {
    let name = target.bootstrap();
    let wait = if target.pid().is_some() { SERVE_WAIT } else { ANSWER_WAIT };
    let begun = Instant::now();
    let mut no_kafka: Option<Instant> = None;
    loop {
        match Admin::reach(&name, target.tls(), flag, Admin::connect) {
            Ok(reached) => return Ok(reached),
            Err(e) if Obstacle::of(&e) == Some(Obstacle::Name) => return Err(failed(&name, flag, format!("no such address: {e}"))),
            Err(e) if begun.elapsed() > wait || interrupt::is_raised(flag) || is_no_kafka(&e, &mut no_kafka) => {
                return Err(failed(&name, flag, format!("cannot be reached: {e}")));
            }
            Err(_) => {
                if let Some(status) = target.unasked_end() {
                    return Err(BenchError::target(target.name(), format!("the server exited before its first response ({status})")));
                }
                pause(PAUSE, flag)?;
            }
        }
    }
}

/// Whether the target has responded too long with something else than the Kafka protocol. `Admin` has its own error for such responses; a
/// missing listener is a system error.
fn is_no_kafka(error: &std::io::Error, since: &mut Option<Instant>) -> bool {
    if error.kind() != std::io::ErrorKind::Other {
        *since = None;
        return is_final(error);
    }
    since.get_or_insert_with(Instant::now).elapsed() > NO_KAFKA_WAIT
}

/// Waiting mends neither a failed TLS handshake, nor a refused login, nor missing rights.
pub(crate) fn is_final(error: &std::io::Error) -> bool {
    matches!(error.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::PermissionDenied)
}

/// The error of a failed request: the interruption, if there was one, otherwise an error of the target.
pub(crate) fn failed(name: &str, flag: &AtomicBool, why: impl std::fmt::Display) -> BenchError {
    if interrupt::is_raised(flag) { BenchError::Interrupted } else { BenchError::target(name, why.to_string()) }
}
