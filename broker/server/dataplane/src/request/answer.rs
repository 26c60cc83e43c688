//! `Response`: an answer made of bytes in memory and ranges of files, which are sent one after the other without being joined.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use coreline_storage::io::Slice;
use coreline_wire::api::ApiKey;

use crate::error::HandlerError;
use crate::runtime::blocking::{SendSource, read_range};
use crate::spare::{BoxedFuture, List};
use crate::stage::StageStamps;

/// A handler's answer, without the response header.
#[derive(Debug)]
pub enum Response {
    /// The whole body in one buffer.
    Frame(BytesMut),
    /// The body in parts that are sent one after the other without being joined.
    Chunks(List<Chunk>),
    /// No response is sent (a produce with acks=0).
    None,
}

impl Response {
    /// Length of the body in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            Response::Frame(body) => body.len(),
            Response::Chunks(chunks) => chunks.iter().map(Chunk::len).sum(),
            Response::None => 0,
        }
    }
}

/// A part of a response's body.
#[derive(Debug, Clone)]
pub enum Chunk {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Records at the end of a log, in the log's own memory. All consumers share it.
    Tail(Slice),
    /// A range of a file that is sent with `sendfile`. The bytes in this range never change.
    File(FileSpan),
}

impl Chunk {
    /// Length of this part in bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Chunk::Bytes(bytes) => bytes.len(),
            Chunk::Tail(slice) => slice.as_ref().len(),
            Chunk::File(span) => span.len as usize,
        }
    }

    /// The bytes, unless they are in a file.
    #[inline]
    pub fn memory(&self) -> Option<&[u8]> {
        match self {
            Chunk::Bytes(bytes) => Some(bytes),
            Chunk::Tail(slice) => Some(slice.as_ref()),
            Chunk::File(_) => None,
        }
    }

    /// The bytes, wherever they are. A file is read on a pool thread.
    pub(crate) async fn load(&self) -> io::Result<Bytes> {
        Ok(match self {
            Chunk::Bytes(bytes) => bytes.clone(),
            Chunk::Tail(slice) => Bytes::from_owner(slice.clone()),
            Chunk::File(span) => read_range(Arc::clone(&span.file), span.position, span.len).await?.into(),
        })
    }

    /// True when this part is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A range of a file, ready for `sendfile`.
#[derive(Debug, Clone)]
pub struct FileSpan {
    /// A read-only file that is read through the page cache.
    pub file: Arc<dyn SendSource>,
    /// Byte position in the file.
    pub position: u64,
    /// Length in bytes.
    pub len: u32,
    /// Number of bytes after the range that the reader will want next, as far as that is known. They never change either.
    pub ahead: u32,
}

/// A response ready for the socket: size prefix, header and body in parts. Empty when the request has no response.
#[derive(Debug, Default)]
pub struct Outgoing {
    /// Size prefix and header.
    pub head: Bytes,
    /// The parts of the body, in order.
    pub chunks: List<Chunk>,
    /// Total length in bytes.
    pub bytes: usize,
    /// The request's API and the time it took so far, for the metrics.
    pub request: Option<(ApiKey, StageStamps)>,
}

/// The result of handling a request.
pub type HandlerResult = Result<Response, HandlerError>;

/// A request whose ordered part is complete. Later requests of the connection may start, but answers are still sent in request order.
pub enum Begun {
    /// The answer is ready.
    Done(HandlerResult),
    /// The request continues while other requests of the connection run.
    Pending(BoxedFuture<HandlerResult>),
}
