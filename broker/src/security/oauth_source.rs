//! Reads a JSON Web Key Set from a file or from an https address. Blocks: not for a shard's thread.
//!
//! The address comes from the static configuration only (CVE-2025-27817). A fetch is one GET with limits on size and time, and follows no
//! redirect.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_cli::tls;
use coreline_cli::tls::pem::Pem;
use coreline_cli::tls::trust::Trust;
use coreline_tuning::text_file;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::oauth_keys::KeySet;
use crate::time;

/// Longest time for one fetch, apart from looking up the host's name.
pub(super) const FETCH_WITHIN: Duration = Duration::from_secs(10);
/// Largest file or answer, in bytes.
const BYTES_MAX: usize = 1 << 20;

/// Where the keys are.
#[derive(Debug)]
pub(super) enum Source {
    File(PathBuf),
    Https(Address),
}

#[derive(Debug)]
pub(super) struct Address {
    /// Host and port as written.
    authority: String,
    host: ServerName<'static>,
    port: u16,
    /// Path and query.
    target: String,
    tls: Arc<ClientConfig>,
}

impl Source {
    /// Reads `https://HOST[:PORT]/PATH` or `file:PATH`. Without a truststore the system's authorities count.
    pub(super) fn new(url: &str, truststore: Option<&str>) -> Result<Source, String> {
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Source::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let wrong = || "must be https://HOST[:PORT]/PATH, without a user's name, or file:PATH".to_owned();
        let rest = url.strip_prefix("https://").filter(|rest| rest.bytes().all(|byte| byte.is_ascii_graphic())).ok_or_else(wrong)?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| wrong())?),
            None => (authority, 443),
        };
        let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| wrong())?;
        let tls = tls::client_config(truststore.map_or_else(tls::system_trust, |path| Trust::new(&Pem::read(path)?))?, None)?;
        Ok(Source::Https(Address { authority: authority.to_owned(), host, port, target: format!("/{path}"), tls }))
    }

    /// Shortest time between two reads that tokens with unknown keys cause.
    pub(super) fn pause(&self) -> Duration {
        Duration::from_secs(if matches!(self, Source::File(_)) { 1 } else { 60 })
    }

    /// The keys as they are now. The error names the source.
    pub(super) fn read(&self) -> Result<KeySet, String> {
        let text = match self {
            Source::File(path) => text_file::read(path, BYTES_MAX).map_err(|error| error.to_string()),
            Source::Https(address) => address.get().and_then(|body| text_file::decode(&body).map_err(|error| error.to_string())),
        };
        text.and_then(|text| KeySet::parse(&text)).map_err(|why| format!("{self}: {why}"))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => path.display().fmt(f),
            // A query may hold a key.
            Source::Https(address) => write!(f, "https://{}{}", address.authority, address.target.split('?').next().unwrap_or_default()),
        }
    }
}

impl Address {
    fn get(&self) -> Result<Vec<u8>, String> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => format!("no answer within {} s", FETCH_WITHIN.as_secs()),
            _ => error.to_string(),
        };
        let session = ClientConnection::new(Arc::clone(&self.tls), self.host.clone()).map_err(|error| error.to_string())?;
        let mut stream = StreamOwned::new(session, self.connect().map_err(failed)?);
        let Address { target, authority, .. } = self;
        let head = format!("GET {target} HTTP/1.1\r\nHost: {authority}\r\nAccept: application/json\r\nUser-Agent: coreline\r\n");
        stream.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes()).map_err(failed)?;
        let mut answer = Vec::new();
        match stream.take(BYTES_MAX as u64 + 1).read_to_end(&mut answer) {
            // Many servers close without TLS's notice. JSON that is cut off does not parse.
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(failed(error)),
            _ if answer.len() > BYTES_MAX => Err(format!("the answer has more than {BYTES_MAX} bytes")),
            _ => body(&answer),
        }
    }

    fn connect(&self) -> io::Result<Timed> {
        let addresses: Vec<_> = (&*self.host.to_str(), self.port).to_socket_addrs()?.collect();
        let (until, mut last) = (time::now() + FETCH_WITHIN, io::Error::other("the host has no address"));
        for address in &addresses {
            match TcpStream::connect_timeout(address, FETCH_WITHIN / (addresses.len() as u32 + 1)) {
                Ok(socket) => return Ok(Timed { socket, until }),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

/// A socket with one deadline for all calls, so that a server cannot hold it byte by byte.
struct Timed {
    socket: TcpStream,
    until: Instant,
}

impl Timed {
    fn left(&self) -> io::Result<Option<Duration>> {
        let left = self.until.saturating_duration_since(time::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for Timed {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(self.left()?)?;
        self.socket.read(bytes)
    }
}

impl Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.set_write_timeout(self.left()?)?;
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The body of a whole HTTP response with status 200.
pub(super) fn body(answer: &[u8]) -> Result<Vec<u8>, String> {
    let malformed = || "the answer is not HTTP, or is cut off".to_owned();
    let (head, mut rest) = split(answer, b"\r\n\r\n").ok_or_else(malformed)?;
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    match head.strip_prefix("http/1.").and_then(|line| line.split_whitespace().nth(1)?.parse::<u16>().ok()).ok_or_else(malformed)? {
        200 => {}
        status @ 300..400 => {
            return Err(format!("the answer is a redirect (HTTP {status}), which is not followed: name the final address"));
        }
        status => return Err(format!("the answer is HTTP {status}")),
    }
    if !head.lines().any(|line| line.starts_with("transfer-encoding:") && line.contains("chunked")) {
        return Ok(rest.to_vec());
    }
    let mut body = Vec::new();
    loop {
        let (line, after) = split(rest, b"\r\n").ok_or_else(malformed)?;
        let size = std::str::from_utf8(line).ok().and_then(|line| usize::from_str_radix(line.split(';').next()?.trim(), 16).ok());
        let (chunk, after) = size.and_then(|size| after.split_at_checked(size)).ok_or_else(malformed)?;
        if chunk.is_empty() {
            return Ok(body);
        }
        body.extend_from_slice(chunk);
        rest = after.strip_prefix(b"\r\n").ok_or_else(malformed)?;
    }
}

fn split<'a>(bytes: &'a [u8], mark: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(mark.len()).position(|window| window == mark)?;
    Some((&bytes[..at], &bytes[at + mark.len()..]))
}
