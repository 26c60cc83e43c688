//! The sending side of a connection: a task that sends finished responses in order.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use coreline_wire::api::ApiKey;

use super::{Closing, Connection};
use crate::metrics::{Counter, ShardMetrics};
use crate::net::send;
use crate::request::Chunk;
use crate::runtime::busy;
use crate::stage::{LONG_WAIT_US, Stage, StageStamps};
use crate::time::{self, monotonic_us};

/// Runs until sending fails or the task is cancelled.
pub(super) async fn write_loop(connection: Rc<Connection>, metrics: Rc<ShardMetrics>) {
    let mut parts = VecDeque::new();
    let mut answered: Vec<(ApiKey, StageStamps)> = Vec::new();
    loop {
        {
            let pipeline = &connection.pipeline;
            connection.writer.wait_until(|| pipeline.borrow().front_is_done()).await;
        }
        connection.is_sending.set(true);
        let (resumed_us, mut waits) = (busy::resumed_us(), send::Waits::default());
        while let Some(outgoing) = { connection.pipeline.borrow_mut().take_ready() } {
            parts.push_back(Chunk::Bytes(outgoing.head));
            parts.extend(outgoing.chunks);
            if let Some((api, mut stamps)) = outgoing.request {
                if resumed_us >= stamps.last_us() + LONG_WAIT_US {
                    busy::mark(&mut stamps, Stage::OrderWait, resumed_us);
                }
                connection.watch_reader(api, &stamps, outgoing.bytes);
                answered.push((api, stamps));
            }
        }
        let sent = send::send_timed(&connection.transport, &mut parts, &mut waits, |bytes| {
            metrics.add(Counter::BytesSent, bytes as u64);
            connection.pipeline.borrow_mut().sent(bytes);
            connection.progress.active_at.set(time::now());
            connection.room.wake();
        })
        .await;
        let now_us = monotonic_us();
        for (api, mut stamps) in answered.drain(..) {
            stamps.spend(Stage::ReaderWait, waits.reader_us, now_us);
            stamps.spend(Stage::DiskRead, waits.disk_us, now_us);
            busy::mark(&mut stamps, Stage::Send, now_us);
            metrics.request(api, &stamps);
            metrics.sample(api, &stamps, || connection.sender());
        }
        connection.is_sending.set(false);
        // A request without a response frees its slot too.
        connection.room.wake();
        if let Err(error) = sent {
            let gone =
                matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted);
            connection.close(match gone {
                true => Closing::Peer,
                false => Closing::Fault { request: None, reason: format!("sending an answer: {error}") },
            });
            return;
        }
        if connection.transport.is_spent() && !connection.draining.get() {
            tracing::info!(peer = %connection.state.peer, "closing a connection after its answers, because TLS 1.2 or the kernel cannot change its key");
            connection.drain();
        }
    }
}
