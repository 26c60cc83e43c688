//! Decodes requests and encodes responses with the `kafka-protocol` crate, after validating lengths. Versions newer than that crate use its
//! latest one; if the format differs, the handler uses a codec of the wire crate instead (`wire api::LATER`).
//!
//! Callers: all handlers except produce and fetch, which use codecs of the wire crate.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::primitive::put_array;
use coreline_wire::{DecodeError, api, fence};
use kafka_protocol::protocol::{Decodable, Encodable};

use crate::error::HandlerError;
use crate::request::{Chunk, RequestContext, Response};
use crate::runtime::yield_budget::Pace;
use crate::spare::List;

/// Decodes a request body. A malformed body closes the connection, as in Kafka.
pub fn decode<T: Decodable>(ctx: &RequestContext, body: Bytes) -> Result<T, HandlerError> {
    let malformed = |error: &dyn fmt::Display| HandlerError::close(format!("malformed request: {error}"));
    let mut request = fence::admit(ctx.api_key, ctx.api_version, &body).map_err(|error| malformed(&error))?;
    T::decode(&mut request, api::known_version(ctx.api_key, ctx.api_version)).map_err(|error| malformed(&error))
}

/// Decodes a request body with a codec of the wire crate. A malformed body closes the connection, as in Kafka.
pub fn decode_own<T>(ctx: &RequestContext, body: &Bytes, decode: fn(&Bytes, i16) -> Result<T, DecodeError>) -> Result<T, HandlerError> {
    decode(body, ctx.api_version).map_err(|error| HandlerError::close(format!("malformed request: {error}")))
}

/// Encodes a response body in the version of its request, and counts its error for the client.
pub fn encode<T: Encodable + 'static>(ctx: &RequestContext, response: &T) -> Result<Response, HandlerError> {
    super::errors::count(ctx, response);
    encode_as(api::known_version(ctx.api_key, ctx.api_version), response).map(Response::Frame)
}

/// The same on any thread.
pub fn encode_body<T: Encodable>(api: api::ApiKey, version: i16, response: &T) -> Result<BytesMut, HandlerError> {
    encode_as(api::known_version(api.code(), version), response)
}

fn encode_as<T: Encodable>(version: i16, response: &T) -> Result<BytesMut, HandlerError> {
    let size = response.compute_size(version).map_err(|error| HandlerError::close(format!("cannot encode the response: {error}")))?;
    let mut body = BytesMut::with_capacity(size);
    response.encode(&mut body, version).map_err(|error| HandlerError::close(format!("cannot encode the response: {error}")))?;
    Ok(body)
}

/// A response that consists of a throttle time and one array of large elements. Each element is encoded and dropped before the next one is
/// created, into blocks that are never copied.
pub struct ArrayAnswer {
    version: i16,
    flexible: bool,
    block: BytesMut,
    chunks: List<Chunk>,
    pace: Pace,
}

/// Approximate size of a block, in bytes: elements are not split.
const BLOCK_BYTES: usize = 64 * 1024;
/// Most blocks of a response, so that repeated small requests cannot use up the memory.
const BLOCKS_MAX: usize = (512 << 20) / BLOCK_BYTES;

impl ArrayAnswer {
    /// Starts a response with this many elements.
    pub fn begin(ctx: &RequestContext, elements: usize) -> ArrayAnswer {
        let version = api::known_version(ctx.api_key, ctx.api_version);
        let flexible = api::find(ctx.api_key).is_some_and(|spec| spec.is_flexible(version));
        let mut block = BytesMut::new();
        block.put_i32(0);
        put_array(&mut block, elements, flexible);
        ArrayAnswer { version, flexible, block, chunks: List::default(), pace: Pace::new() }
    }

    /// Adds the next element. `steps` is the cost of creating it, and also that of encoding it.
    pub async fn push<T: Encodable>(&mut self, element: T, steps: usize) -> Result<(), HandlerError> {
        self.make_room()?;
        element
            .encode(&mut self.block, self.version)
            .map_err(|error| HandlerError::close(format!("cannot encode the response: {error}")))?;
        drop(element);
        self.pace.steps(steps).await;
        Ok(())
    }

    /// The same with a codec of the wire crate.
    pub async fn push_flexible(&mut self, ctx: &RequestContext, element: impl Flexible) -> Result<(), HandlerError> {
        self.make_room()?;
        let bytes = element.encoded(ctx.api_version);
        self.block.put_slice(&bytes);
        self.pace.steps(1 + bytes.len() / 64).await;
        Ok(())
    }

    fn make_room(&mut self) -> Result<(), HandlerError> {
        if self.block.len() >= BLOCK_BYTES {
            self.cut();
            if self.chunks.len() > BLOCKS_MAX {
                return Err(HandlerError::close("the response would exceed 512 MiB: request less at a time"));
            }
        }
        Ok(())
    }

    /// Completes the response.
    pub fn end(mut self) -> Response {
        if self.flexible {
            self.block.put_u8(0);
        }
        self.cut();
        Response::Chunks(self.chunks)
    }

    fn cut(&mut self) {
        let full = std::mem::take(&mut self.block);
        self.block.reserve(BLOCK_BYTES + BLOCK_BYTES / 4);
        self.chunks.push(Chunk::Bytes(full.freeze()));
    }
}
