//! `Connection`: one blocking socket to a broker. Negotiates versions when it opens; responses arrive in the order of the requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader, SaslHandshakeRequest};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use super::dialogue::Dialogue;
use super::host::{NO_ROOM, Room, cost_of_response};
use super::login::log_in;
use super::stream::{self, Stream};
use super::versions::{Versions, api_name};
use super::{CONNECT_WAIT, ClientError, FRAME_BYTES_MAX, Settings, Stop, text};
use crate::world;

/// The first version of ApiVersions in which a feature's versions may begin at 0 (KIP-1022).
const API_VERSIONS_VERSION: i16 = 4;
const UNSUPPORTED_VERSION: i16 = 35;

/// A connection with negotiated versions. [`Cluster`](crate::Cluster) opens its own; a program that chooses each broker's address itself
/// begins with [`Connection::greet`].
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    at: String,
    client_id: String,
    stop: Stop,
    versions: Versions,
    /// The broker's ApiVersions response.
    answer: ApiVersionsResponse,
    next_correlation: i32,
    /// Requests without a response yet, oldest first.
    waiting: VecDeque<i32>,
    /// Received bytes that are not consumed yet.
    read: Vec<u8>,
    /// Responses that were read to make way for a re-authentication, oldest first.
    early: VecDeque<Bytes>,
    /// The login, and the longest wait for one of its answers.
    sasl: Option<(Dialogue, Duration)>,
    /// When the next request has to log in first (KIP-368).
    login_due: Option<Instant>,
    room: Option<Arc<dyn Room>>,
}

/// A request in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    correlation: i32,
    version: i16,
}

impl Connection {
    /// Connects to `HOST:PORT`, negotiates versions and logs in.
    pub(super) fn open(at: &str, settings: &Settings) -> Result<Connection, ClientError> {
        if let Some(place) = &settings.security.local {
            let socket = super::local::connect(place).map_err(|error| ClientError::Login { at: at.to_owned(), why: error.to_string() })?;
            return Connection::over(Stream::local(socket), at, settings, settings.timeout);
        }
        let (at, tls) = match settings.host.as_ref().map(|host| &host.node).filter(|node| node.advertised == at) {
            Some(node) => (node.address.as_str(), node.tls.as_ref()),
            None => (at, settings.security.tls.as_ref()),
        };
        let failed = |error| ClientError::Io { at: at.to_string(), error };
        let wait = settings.timeout.min(CONNECT_WAIT);
        if let Some(world) = world::simulated() {
            return Connection::over(Stream::Simulated(world.dial(at, wait).map_err(failed)?), at, settings, wait);
        }
        let mut connected = Err(io::Error::other("the name does not resolve to an address"));
        for address in at.to_socket_addrs().map_err(failed)? {
            connected = connected.or_else(|_| TcpStream::connect_timeout(&address, wait));
        }
        let stream = connected.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        stream.set_write_timeout(Some(settings.timeout)).map_err(failed)?;
        Connection::over(Stream::open(stream, at, tls, &settings.stop, wait)?, at, settings, wait)
    }

    fn over(stream: Stream, at: &str, settings: &Settings, wait: Duration) -> Result<Connection, ClientError> {
        let mut connection = Connection::new(stream, at, &settings.client_id, settings.stop.clone());
        connection.room = settings.host.as_ref().map(|host| Arc::clone(&host.room));
        connection.agree("coreline-cli", wait)?;
        if let Some(sasl) = &settings.security.sasl {
            connection.log_in_with(Dialogue::new(sasl.clone()), settings.timeout)?;
        }
        Ok(connection)
    }

    /// Completes the TLS handshake and negotiates versions on a connected socket, whose write timeout the caller has set. The host in `at`
    /// is the one that the certificate and the Kerberos principal must name.
    pub fn greet(
        socket: TcpStream,
        at: &str,
        tls: Option<&Arc<rustls::ClientConfig>>,
        software: &str,
        client_id: &str,
        stop: Stop,
        wait: Duration,
    ) -> Result<Connection, ClientError> {
        let mut connection = Connection::new(Stream::open(socket, at, tls, &stop, wait)?, at, client_id, stop);
        connection.agree(software, wait)?;
        Ok(connection)
    }

    fn new(stream: Stream, at: &str, client_id: &str, stop: Stop) -> Connection {
        Connection {
            stream,
            at: at.to_string(),
            client_id: client_id.to_owned(),
            stop,
            versions: Versions::default(),
            answer: ApiVersionsResponse::default(),
            next_correlation: 0,
            waiting: VecDeque::new(),
            read: Vec::new(),
            early: VecDeque::new(),
            sasl: None,
            login_due: None,
            room: None,
        }
    }

    /// Logs in now, and again before each session ends. Each answer may take `wait`.
    pub fn log_in_with(&mut self, dialogue: Dialogue, wait: Duration) -> Result<(), ClientError> {
        self.sasl = Some((dialogue, wait));
        self.log_in()
    }

    fn log_in_if_due(&mut self) -> Result<(), ClientError> {
        if self.login_due.is_some_and(|due| due <= world::now()) { self.log_in() } else { Ok(()) }
    }

    /// Logs in, for the first time or again. The broker answers earlier requests first; their responses are kept.
    fn log_in(&mut self) -> Result<(), ClientError> {
        let Some((dialogue, wait)) = self.sasl.clone() else { return Ok(()) };
        while self.early.len() < self.waiting.len() {
            let frame = self.next_frame(world::now() + wait, "an earlier request", wait)?;
            self.early.push_back(frame);
        }
        let kept = (std::mem::take(&mut self.waiting), std::mem::take(&mut self.early));
        let began = world::now();
        self.login_due = None;
        // Half of a login is of no use: without its stream the connection fails, and is opened again.
        let again_after = log_in(self, &dialogue, wait).inspect_err(|_| self.stream = Stream::Closed)?;
        self.login_due = again_after.and_then(|after| began.checked_add(after));
        (self.waiting, self.early) = kept;
        Ok(())
    }

    /// The broker's address.
    pub(super) fn address(&self) -> &str {
        &self.at
    }

    /// Requests the broker's versions. A broker that does not support the version of this request responds in version 0 with the versions
    /// it supports (KIP-511), or does not respond.
    fn agree(&mut self, software: &str, wait: Duration) -> Result<(), ClientError> {
        let request = ApiVersionsRequest::default().with_client_software_name(text(software));
        let request = request.with_client_software_version(text(env!("CARGO_PKG_VERSION")));
        let mut version = API_VERSIONS_VERSION;
        let answer = loop {
            let sent = self.send_at(version, &request)?;
            let body = self.answer_body(sent, "ApiVersions", wait)?;
            let code = body.get(4..6).map_or(-1, |b| i16::from_be_bytes([b[0], b[1]]));
            if version == 0 || code != UNSUPPORTED_VERSION {
                break self.decode::<ApiVersionsRequest>(body, version)?;
            }
            let known = self.decode::<ApiVersionsRequest>(body, 0)?;
            let range = known.api_keys.iter().find(|k| k.api_key == ApiVersionsRequest::KEY);
            // Lower than the last try, so that the loop ends.
            version = range.map_or(0, |k| k.max_version).clamp(0, version - 1);
        };
        ClientError::check(answer.error_code, None, || format!("{}: ApiVersions", self.at))?;
        self.versions = Versions(answer.api_keys.iter().map(|k| (k.api_key, (k.min_version, k.max_version))).collect());
        // Coreline does not list its own APIs; a feature stands for each.
        for spec in coreline_wire::api::OWN {
            let needed = match spec.key {
                coreline_wire::ApiKey::DescribeSchemas | coreline_wire::ApiKey::AlterSchemas => coreline_registry::FEATURE,
                coreline_wire::ApiKey::DeletedTopics => coreline_wire::message::deleted_topics::FEATURE,
                _ => "coreline.version",
            };
            if answer.supported_features.iter().any(|feature| feature.name.as_str() == needed) {
                self.versions.0.insert(spec.key.code(), (spec.min, spec.max));
            }
        }
        self.answer = answer;
        Ok(())
    }

    /// The broker's versions and features.
    pub fn about(&self) -> &ApiVersionsResponse {
        &self.answer
    }

    /// The version to use for a request.
    pub(super) fn version<R: Request>(&self) -> Result<i16, ClientError> {
        self.versions.choose::<R>().map_err(|(theirs, ours)| ClientError::Unsupported {
            at: self.at.clone(),
            api: api_name(R::KEY),
            theirs,
            ours,
        })
    }

    /// Sends a request in the negotiated version.
    pub(super) fn send<R: Request>(&mut self, make: impl FnOnce(i16) -> R) -> Result<Sent, ClientError> {
        let version = self.version::<R>()?;
        self.send_in(version, &make(version))
    }

    /// Sends a request in a version that the caller has chosen.
    pub(super) fn send_in<R: Request>(&mut self, version: i16, request: &R) -> Result<Sent, ClientError> {
        self.log_in_if_due()?;
        self.send_at(version, request)
    }

    /// Sends a request in a version that the caller has chosen, and waits for its response.
    pub fn call_in<R: Request>(&mut self, version: i16, request: &R, wait: Duration) -> Result<R::Response, ClientError> {
        let sent = self.send_in(version, request)?;
        self.receive::<R>(sent, wait)
    }

    /// Sends requests that the caller has framed. Their responses are not tracked, so no other request may follow while one is unread.
    pub fn send_frames(&mut self, frames: &[u8]) -> Result<(), ClientError> {
        self.log_in_if_due()?;
        self.stream.write_all(frames).map_err(|error| self.broken(error))
    }

    /// Waits for the response to such a request, and returns it with its header.
    pub fn receive_frame(&mut self, wait: Duration) -> Result<Bytes, ClientError> {
        self.next_frame(world::now() + wait, "a request", wait)
    }

    /// Whether received bytes wait in the socket, or arrive within `wait`. It reads none of them.
    pub fn has_unread_bytes(&self, wait: Duration) -> bool {
        self.stream.has_unread_bytes(wait)
    }

    /// Waits for the size of the response to the last request, and leaves it unread. Drops the responses to older requests.
    pub(super) fn announced(&mut self, api: &str, wait: Duration) -> Result<usize, ClientError> {
        if let Some(&correlation) = self.waiting.iter().nth_back(1) {
            self.answer_body(Sent { correlation, version: 0 }, api, wait)?;
        }
        if let Some(frame) = self.early.front() {
            return Ok(frame.len());
        }
        self.read_until(4, world::now() + wait, Duration::ZERO).map_err(|error| self.unread(error, api, wait))?;
        let size = (u32::from_be_bytes([self.read[0], self.read[1], self.read[2], self.read[3]]) as usize).min(FRAME_BYTES_MAX);
        // Spares the copies of a growing buffer. Its pages are not touched before their bytes arrive.
        self.read.reserve_exact(size);
        Ok(size)
    }

    /// Sends a request without a response: Produce with acks=0.
    pub(super) fn send_unanswered<R: Request>(&mut self, make: impl FnOnce(i16) -> R) -> Result<(), ClientError> {
        self.send(make)?;
        self.waiting.pop_back();
        Ok(())
    }

    fn send_at<R: Request>(&mut self, version: i16, request: &R) -> Result<Sent, ClientError> {
        self.next_correlation = self.next_correlation.wrapping_add(1);
        let correlation = self.next_correlation;
        let frame = encode(&self.client_id, version, correlation, request)
            .map_err(|why| ClientError::Protocol { at: self.at.clone(), why: format!("{} v{version}: {why}", api_name(R::KEY)) })?;
        self.stream.write_all(&frame).map_err(|error| self.broken(error))?;
        self.waiting.push_back(correlation);
        Ok(Sent { correlation, version })
    }

    /// Waits for the response to a request, and drops responses to older requests that were not waited for.
    pub(super) fn receive<R: Request>(&mut self, sent: Sent, wait: Duration) -> Result<R::Response, ClientError> {
        let body = self.answer_body(sent, &api_name(R::KEY), wait)?;
        self.decode::<R>(body, sent.version)
    }

    fn answer_body(&mut self, sent: Sent, api: &str, wait: Duration) -> Result<Bytes, ClientError> {
        let deadline = world::now() + wait;
        loop {
            let frame = match self.early.pop_front() {
                Some(frame) => frame,
                None => self.next_frame(deadline, api, wait)?,
            };
            let got = frame.get(..4).map(|b| i32::from_be_bytes([b[0], b[1], b[2], b[3]]));
            match self.waiting.pop_front() {
                Some(expected) if got == Some(expected) && expected == sent.correlation => return Ok(frame),
                Some(expected) if got == Some(expected) => {}
                _ => return Err(ClientError::Protocol { at: self.at.clone(), why: "received a response without a request".into() }),
            }
        }
    }

    fn next_frame(&mut self, deadline: Instant, api: &str, wait: Duration) -> Result<Bytes, ClientError> {
        self.read_frame(deadline, api, wait).map_err(|error| self.unread(error, api, wait))
    }

    fn unread(&self, error: io::Error, api: &str, wait: Duration) -> ClientError {
        match error.kind() {
            ErrorKind::TimedOut => ClientError::Timeout { at: self.at.clone(), api: api.to_string(), after: wait },
            ErrorKind::Interrupted => ClientError::Interrupted,
            ErrorKind::InvalidInput => ClientError::Protocol { at: self.at.clone(), why: error.to_string() },
            _ => self.broken(error),
        }
    }

    fn decode<R: Request>(&self, mut body: Bytes, version: i16) -> Result<R::Response, ClientError> {
        let wrong = |e: String| ClientError::Protocol {
            at: self.at.clone(),
            why: format!("invalid {} v{version} response: {e}", api_name(R::KEY)),
        };
        ResponseHeader::decode(&mut body, R::Response::header_version(version)).map_err(|e| wrong(e.to_string()))?;
        R::Response::decode(&mut body, version).map_err(|e| wrong(e.to_string()))
    }

    /// Reads one frame; returns it without its size.
    fn read_frame(&mut self, deadline: Instant, api: &str, wait: Duration) -> io::Result<Bytes> {
        self.read_until(4, deadline, Duration::ZERO)?;
        let size = i32::from_be_bytes([self.read[0], self.read[1], self.read[2], self.read[3]]);
        let size = usize::try_from(size).ok().filter(|size| *size <= FRAME_BYTES_MAX).ok_or_else(|| {
            io::Error::new(ErrorKind::InvalidInput, "the response is not from a Kafka listener; if it has TLS, add --tls")
        })?;
        if self.room.as_ref().is_some_and(|room| !room.admit(cost_of_response(api, size))) {
            return Err(io::Error::new(ErrorKind::InvalidInput, NO_ROOM));
        }
        // A thin link may need longer for a large response than any limit, and asking again would not be faster.
        self.read_until(4 + size, deadline, wait)?;
        let rest = self.read.split_off(4 + size);
        let frame = std::mem::replace(&mut self.read, rest);
        Ok(Bytes::from(frame).slice(4..))
    }

    /// Reads until `len` bytes are buffered. Memory grows with the received bytes, not with the announced size.
    /// Whatever arrives extends the deadline to `grace` from then.
    fn read_until(&mut self, len: usize, mut deadline: Instant, grace: Duration) -> io::Result<()> {
        let mut chunk = [0; 64 << 10];
        while self.read.len() < len {
            let left = self.stop.deadline(deadline).saturating_duration_since(world::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            match self.stream.read(&mut chunk, left.min(self.stop.look_up())) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(n) => {
                    self.read.extend_from_slice(&chunk[..n]);
                    deadline = deadline.max(world::now() + grace);
                }
                Err(e) if matches!(e.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                    if self.stop.ends_wait() {
                        return Err(ErrorKind::Interrupted.into());
                    }
                }
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn broken(&self, error: io::Error) -> ClientError {
        let error = match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe if self.next_correlation == 1 => {
                let advice = if self.stream.is_tls() { "its log says why" } else { "if this listener has TLS, add --tls" };
                io::Error::new(error.kind(), format!("the broker closed the connection at once; {advice}"))
            }
            ErrorKind::UnexpectedEof
                if self.next_correlation == 2 && self.sasl.is_none() && self.version::<SaslHandshakeRequest>().is_ok() =>
            {
                let how = "if this listener has SASL, log in with -U USER, or with -F and a client.properties that has security.protocol";
                io::Error::new(ErrorKind::UnexpectedEof, format!("the broker closed the connection at the first request; {how}"))
            }
            ErrorKind::UnexpectedEof => io::Error::new(ErrorKind::UnexpectedEof, "the broker closed the connection"),
            _ => error,
        };
        stream::failure(&self.at, error)
    }
}

/// Encodes a request: size, header, body.
pub fn encode<R: Request>(client_id: &str, version: i16, correlation: i32, request: &R) -> Result<BytesMut, String> {
    let mut frame = BytesMut::from(&[0; 4][..]);
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(text(client_id)));
    header.encode(&mut frame, R::header_version(version)).map_err(|e| e.to_string())?;
    request.encode(&mut frame, version).map_err(|e| e.to_string())?;
    let size = i32::try_from(frame.len() - 4).map_err(|_| "the request is larger than 2 GiB".to_string())?;
    frame[..4].copy_from_slice(&size.to_be_bytes());
    Ok(frame)
}
