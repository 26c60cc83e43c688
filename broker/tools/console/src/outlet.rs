//! `Outlet`: the way from a request's thread to the browser, for one whole reply or for a `Download` that is sent while it is made.
//!
//! A download holds a few chunks whatever its size, and waits for the browser. It is complete only if its thread says so: in every other
//! case the connection is cut, so that a part of a file never passes for all of it.

use std::cell::RefCell;
use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_http::server::Deadline;
use hyper::body::{Body, Frame};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::limits::{CHUNK_BYTES, CHUNKS_WAITING_MAX, CONNECTION_LIFE, DOWNLOAD_STALL_MAX};
use crate::reply::{Reply, Trouble};

pub(crate) struct Outlet {
    state: RefCell<State>,
    /// A download that makes progress postpones the end of its connection.
    deadline: Deadline,
    runtime: Handle,
}

enum State {
    Silent(oneshot::Sender<Result<Reply, Trouble>>),
    /// `None` ends the body.
    Sending(mpsc::Sender<Option<Bytes>>),
    Closed,
}

impl Outlet {
    /// Call on the server's thread.
    pub(crate) fn new(reply: oneshot::Sender<Result<Reply, Trouble>>, deadline: Deadline) -> Outlet {
        Outlet { state: RefCell::new(State::Silent(reply)), deadline, runtime: Handle::current() }
    }

    /// Whether the browser has stopped waiting.
    pub(crate) fn has_left(&self) -> bool {
        match &*self.state.borrow() {
            State::Silent(reply) => reply.is_closed(),
            State::Sending(chunks) => chunks.is_closed(),
            State::Closed => true,
        }
    }

    /// Sends the reply, unless a download has taken its place.
    pub(crate) fn finish(self, result: Result<Reply, Trouble>) {
        if let State::Silent(reply) = self.state.into_inner() {
            let _ = reply.send(result);
        }
    }

    fn begin(&self, head: Reply) {
        let (chunks, receiver) = mpsc::channel(CHUNKS_WAITING_MAX);
        if let State::Silent(reply) = self.state.replace(State::Sending(chunks)) {
            let _ = reply.send(Ok(Reply { chunks: Some(Chunks(receiver)), ..head }));
        }
    }

    fn send(&self, chunk: Option<Bytes>) -> io::Result<()> {
        let is_sent = match &*self.state.borrow() {
            State::Sending(chunks) => self.runtime.block_on(chunks.send_timeout(chunk, DOWNLOAD_STALL_MAX)).is_ok(),
            State::Silent(_) | State::Closed => false,
        };
        if !is_sent {
            self.state.replace(State::Closed);
            return Err(io::Error::other("the browser does not take the download"));
        }
        self.deadline.extend(DOWNLOAD_STALL_MAX + CONNECTION_LIFE);
        Ok(())
    }
}

/// A file for the browser. Nothing is sent before the first chunk is full, so an early failure still gets an error page.
pub(crate) struct Download<'a> {
    outlet: &'a Outlet,
    /// Until it is sent.
    head: Option<Reply>,
    chunk: Vec<u8>,
}

impl<'a> Download<'a> {
    pub(crate) fn new(outlet: &'a Outlet, name: &str) -> Download<'a> {
        Download { outlet, head: Some(Reply::download(name, Vec::new())), chunk: Vec::new() }
    }

    /// Lets the browser show its progress. Call before the first write.
    pub(crate) fn announce(&mut self, bytes: usize) {
        self.head = self.head.take().map(|head| head.with("content-length", bytes.to_string()));
    }

    /// Ends the file, or cuts it off. The reply counts only if nothing was sent yet.
    pub(crate) fn finish(mut self, written: Result<(), Trouble>) -> Result<Reply, Trouble> {
        written?;
        if let Some(head) = self.head.take() {
            return Ok(Reply { body: self.chunk, ..head });
        }
        self.flush()?;
        self.outlet.send(None)?;
        Ok(Reply::of("application/octet-stream", Vec::new()))
    }
}

impl Write for Download<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES {
            self.flush()?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    /// With nothing to send, it still keeps the connection open.
    fn flush(&mut self) -> io::Result<()> {
        if let Some(head) = self.head.take() {
            self.outlet.begin(head);
        }
        self.outlet.send(Some(std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_BYTES)).into()))
    }
}

/// The body of a download.
pub(crate) struct Chunks(mpsc::Receiver<Option<Bytes>>);

impl Body for Chunks {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(match ready!(self.0.poll_recv(context)) {
            Some(Some(chunk)) => Some(Ok(Frame::data(chunk))),
            Some(None) => None,
            None => Some(Err(io::Error::other("the download is incomplete"))),
        })
    }
}
