//! Batches and Produce requests that are built once and sent many times, so that a neighbour costs its own host little CPU time.

use std::io;

use bytes::Bytes;
use coreline_wire::record::{BatchBuilder, Compression};
use coreline_wire::{ApiKey, ErrorCode};

use crate::admin::check;
use crate::client::produce;
use crate::client::topology::Topology;
use crate::clock::unix_ms;
use crate::scenario::Filler;
use crate::scenario::value_pool::FillerBytes;

const ACKS_ALL: i16 = -1;
/// The default of Java and librdkafka.
const TIMEOUT_MS: i32 = 30_000;

/// The content of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Records {
    pub(super) count: usize,
    pub(super) value_bytes: usize,
    pub(super) codec: Compression,
}

impl Records {
    /// Bytes of all values.
    pub(super) fn bytes(self) -> u64 {
        (self.count * self.value_bytes) as u64
    }

    /// A batch of text that resembles JSON. It names no producer, so a broker stores it as often as it comes.
    pub(super) fn batch(self) -> io::Result<Bytes> {
        let mut builder = BatchBuilder::new().compression(self.codec, None);
        let mut filler = FillerBytes::new(Filler::Text);
        let mut value = Vec::new();
        let timestamp_ms = unix_ms();
        for _ in 0..self.count {
            value.clear();
            filler.append(&mut value, self.value_bytes);
            builder.push(timestamp_ms, None, Some(&value), &[]);
        }
        builder.build().map_err(io::Error::other)
    }
}

/// The Produce requests of one client to the first topic of a topology.
pub(super) struct Produce<'a> {
    pub(super) topology: &'a Topology,
    pub(super) client_id: &'a str,
    pub(super) version: i16,
}

impl<'a> Produce<'a> {
    pub(super) fn new(topology: &'a Topology, client_id: &'a str) -> io::Result<Produce<'a>> {
        let version = topology.versions.of(ApiKey::Produce).ok_or_else(|| io::Error::other("no common version of Produce"))?;
        Ok(Produce { topology, client_id, version })
    }

    /// A whole request with `acks=all`.
    pub(super) fn request(&self, partition: u32, batch: &[u8]) -> Vec<u8> {
        let mut request = Vec::new();
        produce::header(&mut request, self.version, 0, self.client_id);
        produce::terms(&mut request, self.version, None, ACKS_ALL, TIMEOUT_MS, 1);
        produce::topic(&mut request, self.version, &self.topology.topics[0], self.topology.id(0), 1);
        produce::partition(&mut request, self.version, partition as i32, batch.len());
        request.extend_from_slice(batch);
        request.resize(request.len() + produce::tail_bytes(self.version), 0);
        produce::finish(&mut request, 0);
        request
    }
}

/// The throttle time of an answer without its correlation id, in milliseconds; an error unless it acknowledges the batch.
pub(super) fn acknowledged(answer: &[u8], version: i16) -> io::Result<i32> {
    let mut code = ErrorCode::UnknownServerError.code();
    let throttle_ms = produce::read(answer, version, |partition| code = partition.error).map_err(io::Error::other)?;
    check("Produce", code)?;
    Ok(throttle_ms)
}
