//! Waiting on a replica connection: for the other node's next message, which ends if that node is silent, and for work of this side.

use std::io;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::partition::changes::Changes;
use crate::peer::Link;
use crate::runtime::clock;
use crate::time::monotonic_us;

/// A connection on which no byte arrives for this long, ten heartbeats, is closed.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Receives a message of this kind, with its raw part.
pub(super) async fn receive<M: DeserializeOwned>(link: &Link, kind: u16) -> io::Result<(M, bytes::Bytes)> {
    loop {
        let before = link.buffered_bytes();
        match clock::within(SILENCE_MAX, link.receive()).await.transpose()? {
            Some(frame) if frame.kind == kind => return Ok((frame.decode()?, frame.raw)),
            Some(frame) => return Err(violation(format!("a frame of kind {} where {kind} belongs", frame.kind))),
            // A large frame on a slow network.
            None if link.buffered_bytes() > before => {}
            None => return Err(io::Error::new(io::ErrorKind::TimedOut, format!("nothing received for {SILENCE_MAX:?}"))),
        }
    }
}

/// The error for a message that breaks the protocol.
pub(super) fn violation(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Waits until the time that `due_us` names has come. It is asked again whenever the task of `changes` is woken.
pub(super) async fn until_due(changes: &Changes, due_us: impl Fn() -> Option<u64>) {
    loop {
        let left = due_us().map_or(Duration::MAX, |due_us| Duration::from_micros(due_us.saturating_sub(monotonic_us())));
        if left.is_zero() {
            return;
        }
        clock::within(left, changes.task.wait_once()).await;
    }
}
