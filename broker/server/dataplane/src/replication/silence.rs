//! Waiting on a replica connection: for the other node's next message, which ends if that node is silent, and for work of this side.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::partition::replica::changes::Changes;
use crate::peer::Link;
use crate::runtime::busy;
use crate::runtime::clock::Alarm;

/// A connection on which no byte arrives for this long, ten heartbeats, is closed.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Receives a message of this kind, with its raw part. The caller keeps the timer from one message to the next.
pub(super) fn receive<M: DeserializeOwned>(
    link: &Link,
    kind: u16,
    alarm: &mut Alarm,
) -> impl Future<Output = io::Result<(M, bytes::Bytes)>> {
    // Until when the link may be silent, and its bytes at the start of that time.
    let mut patience = None;
    poll_fn(move |cx| {
        match link.poll_receive(cx)? {
            Poll::Ready(frame) if frame.kind == kind => return Poll::Ready(Ok((frame.decode()?, frame.raw))),
            Poll::Ready(frame) => return Poll::Ready(Err(violation(format!("a frame of kind {} where {kind} belongs", frame.kind)))),
            Poll::Pending => {}
        }
        let (now_us, bytes) = (busy::resumed_us(), link.buffered_bytes());
        // A large frame on a slow network.
        patience.take_if(|(until_us, before)| now_us >= *until_us && bytes > *before);
        let (until_us, _) = *patience.get_or_insert((now_us + SILENCE_MAX.as_micros() as u64, bytes));
        if now_us >= until_us {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, format!("nothing received for {SILENCE_MAX:?}"))));
        }
        alarm.wake_by(until_us, cx.waker());
        Poll::Pending
    })
}

/// The error for a message that breaks the protocol.
pub(super) fn violation(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Waits until the time that `due_us` names has come. It is asked again whenever the task of `changes` is woken.
pub(super) fn until_due(changes: &Changes, alarm: &mut Alarm, due_us: impl Fn() -> Option<u64>) -> impl Future<Output = ()> {
    poll_fn(move |cx| {
        let due_us = due_us().unwrap_or(u64::MAX);
        if due_us <= busy::resumed_us() {
            return Poll::Ready(());
        }
        changes.task.set(cx.waker());
        alarm.wake_by(due_us, cx.waker());
        Poll::Pending
    })
}
