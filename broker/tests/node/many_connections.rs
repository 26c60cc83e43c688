//! Connections that are active in the same turn share the receive buffers and the system call of their shard, and never each other's bytes.

use std::io::Write;

use coreline_testkit::{Broker, correlation_id, dir, frame, read_frame};
use nix::sys::signal::Signal;

use crate::CORELINE;

/// More than a shard has receive buffers.
const CONNECTIONS: usize = 300;

#[test]
fn each_connection_gets_its_own_answers_while_others_close_and_open() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let mut streams: Vec<_> = (0..CONNECTIONS).map(|_| broker.connect()).collect();
    for round in 0..6 {
        let ids = |connection: usize| (0..=connection % 5).map(move |n| ((round * CONNECTIONS + connection) * 10 + n) as i32);
        let leaves = |connection: usize| (connection + round).is_multiple_of(7);
        // All requests are there when the shard wakes up.
        broker.signal(Signal::SIGSTOP);
        for (connection, stream) in streams.iter_mut().enumerate() {
            // ApiVersions, with ignored bytes that end below, at and above the end of a receive buffer.
            let padding = vec![0; [0, 8192 - 19, 8192 - 18, 8192 - 17][connection % 4]];
            stream.write_all(&ids(connection).flat_map(|id| frame(18, 0, id, &padding)).collect::<Vec<u8>>()).unwrap();
            if leaves(connection) {
                *stream = broker.connect();
            }
        }
        broker.signal(Signal::SIGCONT);
        for (connection, stream) in streams.iter_mut().enumerate().filter(|(connection, _)| !leaves(*connection)) {
            ids(connection).for_each(|id| assert_eq!(correlation_id(&read_frame(stream).unwrap()), id));
        }
    }
    broker.stop();
}
