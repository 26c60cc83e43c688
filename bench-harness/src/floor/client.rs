//! `Client`: one connection of the floor. It reads no further while a fetch waits or an answer is not sent.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use coreline_wire::ApiKey;
use coreline_wire::header::{decode_request, encode_response_header};
use coreline_wire::message::share::{ShareRequest, ShareResponse};
use coreline_wire::message::{Chunk, FetchRequest, ProduceRequest};

use super::control;
use super::records::Topics;
use super::shares::{self, Session};
use crate::client::request::malformed;

/// The buffer doubles from the first size to the second while reads fill it, and further only for one large request.
const READ_BYTES: (usize, usize) = (4 << 10, 1 << 20);
/// A larger request ends the connection.
const REQUEST_BYTES_MAX: usize = 100 << 20;
/// Pieces in one write: Linux takes no more. With so many unsent, requests wait.
const PIECES_MAX: usize = 1024;

pub(super) struct Client {
    socket: TcpStream,
    pub(super) is_readable: bool,
    /// No request keeps a part of it, so it is used again.
    input: Bytes,
    unread: Range<usize>,
    /// The pieces of answers that wait for the disk, or behind one that does, each with its ticket.
    held: VecDeque<(u64, Bytes)>,
    output: VecDeque<Bytes>,
    fetch: Option<Waiting>,
    session: Session,
}

enum Asked {
    Fetch(FetchRequest),
    Share(ShareRequest),
}

struct Waiting {
    request: Asked,
    version: i16,
    header: BytesMut,
    until_ns: u64,
    /// The count of batches at its last look.
    seen: Option<u64>,
}

impl Client {
    pub(super) fn new(socket: TcpStream) -> io::Result<Client> {
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        Ok(Client {
            socket,
            is_readable: false,
            input: Bytes::new(),
            unread: 0..0,
            held: VecDeque::new(),
            output: VecDeque::new(),
            fetch: None,
            session: Session::default(),
        })
    }

    pub(super) fn waits_until_ns(&self) -> Option<u64> {
        self.fetch.as_ref().map(|fetch| fetch.until_ns)
    }

    pub(super) fn has_missed(&self, topics: &Topics) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| fetch.seen != Some(topics.batches()))
    }

    /// True if it can go on without an event.
    pub(super) fn has_work(&self, topics: &Topics) -> bool {
        let has_input = self.is_readable && !topics.is_full() || !matches!(self.next_request(), Ok(None));
        self.output.is_empty() && self.held.len() < PIECES_MAX && has_input
    }

    pub(super) fn waits_for_disk(&self, topics: &Topics) -> bool {
        !self.held.is_empty() || self.is_readable && topics.is_full()
    }

    /// Reads at most once, so that the other connections get their turn.
    pub(super) fn advance(&mut self, topics: &mut Topics, now_ns: u64) -> io::Result<()> {
        if self.is_readable && !topics.is_full() && self.fetch.is_none() && self.output.is_empty() && self.next_request()?.is_none() {
            self.read()?;
        }
        while self.answer_fetch(topics, now_ns)
            && self.output.len() + self.held.len() < PIECES_MAX
            && let Some(request) = self.next_request()?
        {
            self.unread.start = request.end;
            self.take(&self.input.slice(request), topics, now_ns)?;
        }
        let durable = topics.durable();
        while let Some((_, piece)) = self.held.pop_front_if(|(ticket, _)| *ticket <= durable) {
            self.output.push_back(piece);
        }
        self.write()
    }

    fn next_request(&self) -> io::Result<Option<Range<usize>>> {
        let Some((size, rest)) = self.input[self.unread.clone()].split_first_chunk::<4>() else { return Ok(None) };
        let (size, from) = (u32::from_be_bytes(*size) as usize, self.unread.start + 4);
        if size > REQUEST_BYTES_MAX {
            return Err(malformed(format!("a request of {size} bytes; the floor has no TLS, and takes {REQUEST_BYTES_MAX}")));
        }
        Ok((size <= rest.len()).then_some(from..from + size))
    }

    fn read(&mut self) -> io::Result<()> {
        let mut input = BytesMut::from(std::mem::take(&mut self.input));
        let (size, kept) = (input.len(), self.unread.len());
        if self.unread.end == size && (size < READ_BYTES.1 || kept > size / 2) {
            input.resize(READ_BYTES.0.max(size * 2), 0);
        }
        if kept == 0 || self.unread.end == input.len() {
            input.copy_within(std::mem::replace(&mut self.unread, 0..kept), 0);
        }
        match self.socket.read(&mut input[self.unread.end..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(read) => self.unread.end += read,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        (self.is_readable, self.input) = (self.unread.end == input.len(), input.freeze());
        Ok(())
    }

    fn take(&mut self, frame: &Bytes, topics: &mut Topics, now_ns: u64) -> io::Result<()> {
        let (head, body) = decode_request(frame).map_err(malformed)?;
        let api = ApiKey::from_code(head.api_key).ok_or_else(|| malformed(format!("API {} is not served", head.api_key)))?;
        let (version, mut answer) = (head.api_version, BytesMut::with_capacity(128));
        if api != ApiKey::ApiVersions && !control::serves(api, version) {
            return Err(malformed(format!("{} v{version} is not served", api.name())));
        }
        answer.resize(4, 0);
        encode_response_header(&mut answer, api, version, head.correlation_id);
        match api {
            ApiKey::Fetch | ApiKey::ShareFetch => {
                let body = Bytes::copy_from_slice(&body);
                let (wait_ms, request) = if api == ApiKey::Fetch {
                    let request = FetchRequest::decode(&body, version).map_err(malformed)?;
                    (request.max_wait_ms, Asked::Fetch(request))
                } else {
                    let request = ShareRequest::decode(api, &body, version).map_err(malformed)?;
                    self.session.update(&request, topics);
                    (request.limits.max_wait_ms, Asked::Share(request))
                };
                let until_ns = now_ns + u64::try_from(wait_ms).unwrap_or(0) * 1_000_000;
                self.fetch = Some(Waiting { request, version, header: answer, until_ns, seen: None });
                return Ok(());
            }
            ApiKey::ShareAcknowledge => {
                let request = ShareRequest::decode(api, &body, version).map_err(malformed)?;
                self.queue(answer, pieces_of(&shares::acknowledged(&request), api, version), None);
                return Ok(());
            }
            ApiKey::Produce => {
                let request = ProduceRequest::decode(&body, version).map_err(malformed)?;
                topics.produce(&request).encode(version, &mut answer);
                if request.acks != 0 {
                    self.queue(answer, Vec::new(), Some(topics.ticket()).filter(|ticket| *ticket > topics.durable()));
                }
                return Ok(());
            }
            _ => control::Call { version, body, answer: &mut answer }.serve(api, topics, self.socket.local_addr()?)?,
        }
        self.queue(answer, Vec::new(), None);
        Ok(())
    }

    /// False while a fetch waits.
    fn answer_fetch(&mut self, topics: &mut Topics, now_ns: u64) -> bool {
        let Some(fetch) = &mut self.fetch else { return true };
        let (has_news, is_due) = (fetch.seen.replace(topics.batches()) != Some(topics.batches()), now_ns >= fetch.until_ns);
        let pieces = match &fetch.request {
            _ if !has_news && !is_due => None,
            Asked::Fetch(request) => topics.fetch(request, is_due).map(|response| {
                response.encode(fetch.version).into_iter().map(|(Chunk::Bytes(piece) | Chunk::Span(piece))| piece).collect()
            }),
            Asked::Share(request) => {
                self.session.fetch(request, topics, is_due).map(|response| pieces_of(&response, ApiKey::ShareFetch, fetch.version))
            }
        };
        let Some(pieces) = pieces else { return false };
        let header = std::mem::take(&mut fetch.header);
        self.fetch = None;
        self.queue(header, pieces, None);
        true
    }

    /// With a ticket, the answer waits for that commit.
    fn queue(&mut self, mut first: BytesMut, rest: Vec<Bytes>, ticket: Option<u64>) {
        let size = first.len() - 4 + rest.iter().map(Bytes::len).sum::<usize>();
        first[..4].copy_from_slice(&(size as u32).to_be_bytes());
        let pieces = std::iter::once(first.freeze()).chain(rest);
        if ticket.is_none() && self.held.is_empty() {
            self.output.extend(pieces);
        } else {
            self.held.extend(pieces.map(|piece| (ticket.unwrap_or(0), piece)));
        }
    }

    fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            let pieces: Vec<_> = self.output.iter().take(PIECES_MAX).map(|piece| IoSlice::new(piece)).collect();
            let mut written = match self.socket.write_vectored(&pieces) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                written => written?,
            };
            while let Some(piece) = self.output.front_mut() {
                if piece.len() > written {
                    piece.advance(written);
                    break;
                }
                written -= piece.len();
                self.output.pop_front();
            }
        }
        Ok(())
    }
}

fn pieces_of(response: &ShareResponse, api: ApiKey, version: i16) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    response.encode(api, version, BytesMut::with_capacity(256), |piece| pieces.push(piece));
    pieces
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::floor::store::{LogId, LogsState, Sizes};
    use crate::result::floor::Route;

    #[test]
    fn the_answer_to_a_produce_and_those_behind_it_wait_for_the_commit() {
        // Length, API, version, correlation id, no client id. Produce has no transactional id, acks=1, a timeout and no topics.
        const PRODUCE: [u8; 26] = [0, 0, 0, 22, 0, 0, 0, 3, 0, 0, 0, 1, 255, 255, 255, 255, 0, 1, 0, 0, 0, 9, 0, 0, 0, 0];
        const VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 2, 255, 255];
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut client = Client::new(listener.accept().unwrap().0).unwrap();
        client.input = [&PRODUCE[..], &VERSIONS].concat().into();
        client.unread = 0..client.input.len();
        let mut logs = LogsState::new(Route::Twice, Sizes::SMALL);
        let id = LogId { topic: 2, partition: 0 };
        logs.create(id);
        logs.append(id, 0, &[0; 61]);
        let mut topics = Topics::new(Some(logs));
        client.advance(&mut topics, 0).unwrap();
        assert!(client.held.len() == 2 && client.waits_for_disk(&topics) && !client.has_work(&topics));
        topics.logs.iter_mut().for_each(LogsState::end_all_steps);
        client.advance(&mut topics, 0).unwrap();
        assert!(client.held.is_empty());
    }
}
