//! The neighbour whose consumers ask for more records than their sockets hold, and never read them.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use coreline_wire::ApiKey;

use super::crew::{Tally, Work};
use super::pipeline::CORRELATION_BYTES;
use super::producers::FULL_BATCH;
use super::requests::{Produce, acknowledged};
use super::site::Endpoint;
use super::stage::Stage;
use crate::admin::{Admin, check};
use crate::client::fetch::{self, Ask};
use crate::client::topology::Topology;
use crate::identity::client_id;

/// Batches in the partition. Together they exceed the largest socket buffers that Linux allows by default.
const BATCHES: usize = 16;
const FETCH_BYTES: i32 = 16 << 20;
const FETCHES_PER_READER: usize = 4;
/// New readers keep coming, so that the measured phase includes the moment at which one stalls.
const BEAT: Duration = Duration::from_millis(250);
/// The oldest reader closes its connection when another one comes.
const READERS_MAX: usize = 16;

struct Reader {
    connection: Admin,
    is_counted: bool,
}

pub(super) fn start(stage: &mut Stage<'_>) -> io::Result<()> {
    let (topology, partitions) = stage.create_topic(&BTreeMap::new())?;
    let mut admin = stage.node.connect(&stage.site.flag)?;
    fill(&mut admin, &topology, partitions[0])?;
    let request = checked_fetch(&mut admin, &topology, partitions[0])?;
    let node = stage.node.clone();
    stage.crew.spawn(move |tally| stall(&node, &request.repeat(FETCHES_PER_READER), tally))
}

fn fill(admin: &mut Admin, topology: &Topology, partition: u32) -> io::Result<()> {
    let produce = Produce::new(topology, client_id())?;
    let request = produce.request(partition, &FULL_BATCH.batch()?);
    for _ in 0..BATCHES {
        acknowledged(body(&admin.exchange(&request)?), produce.version)?;
    }
    Ok(())
}

/// The readers' request. It is tried once, because they never see their answers.
fn checked_fetch(admin: &mut Admin, topology: &Topology, partition: u32) -> io::Result<Vec<u8>> {
    let ask = Ask {
        version: admin.version(ApiKey::Fetch)?,
        correlation: 0,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        partition_max_bytes: FETCH_BYTES,
        read_committed: false,
        session: (0, -1),
        partitions: &[partition],
        forgotten: &[],
    };
    let mut request = Vec::new();
    fetch::write(&mut request, &ask, topology, |_| 0);
    let answer = admin.exchange(&request)?;
    let mut code = 0;
    let mut bytes = 0;
    let each = |part: fetch::Part<'_>| {
        code = part.error;
        bytes += part.records.len();
    };
    fetch::read(body(&answer), ask.version, each).map_err(io::Error::other)?;
    check("Fetch", code)?;
    if bytes == 0 {
        return Err(io::Error::other("a fetch returned no records"));
    }
    Ok(request)
}

/// A reader counts once the beginning of an answer waits in its socket.
fn stall(node: &Endpoint, requests: &[u8], tally: &Tally) -> io::Result<()> {
    let mut readers: VecDeque<Reader> = VecDeque::new();
    while tally.next_beat(BEAT) {
        for reader in readers.iter_mut().filter(|reader| !reader.is_counted) {
            reader.is_counted = reader.connection.has_unread_bytes();
            tally.add(Work { count: u64::from(reader.is_counted), bytes: 0 });
        }
        if readers.len() == READERS_MAX {
            readers.pop_front();
        }
        let mut connection = node.connect(&tally.stop)?;
        connection.write(requests)?;
        readers.push_back(Reader { connection, is_counted: false });
    }
    Ok(())
}

/// An answer without its correlation id.
fn body(answer: &[u8]) -> &[u8] {
    answer.get(CORRELATION_BYTES..).unwrap_or_default()
}
