//! `Bucket`: the objects below a prefix of an S3 bucket. `rusty-s3` signs and parses, and `ureq` sends.
//!
//! Only the endpoint is contacted: keys come from the environment or a file, and neither redirects nor proxies are followed.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base64::Engine;
use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use coreline_text::text_file;
use md5::{Digest, Md5};
use rustls::pki_types::ServerName;
use rusty_s3::{Credentials, S3Action};
use ureq::http::Response;
use ureq::{Agent, Body};

use super::endpoint::{self, Addressing};
use super::listing::{self, Entry, Next};

/// How long a signature is valid, which covers all tries.
const VALID: Duration = Duration::from_secs(2 * 3600);
const KEYS_FILE_BYTES_MAX: usize = 1 << 20;
/// The pauses between tries, in milliseconds.
const PAUSES: [u64; 6] = [100, 400, 1000, 2000, 4000, 8000];
/// A server keeps a connection for each of its threads, because a new one costs more round trips than a read of 1 MiB.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Errors that pass although their status, 400, says otherwise. After the last two the body was damaged on its way.
const PASSING_CODES: [&str; 7] = [
    "RequestTimeout",
    "RequestTimeoutException",
    "PriorRequestNotComplete",
    "Throttling",
    "ThrottlingException",
    "IncompleteBody",
    "BadDigest",
];

/// A bucket and a prefix in it. Names of objects are relative to the prefix.
pub struct Bucket {
    bucket: rusty_s3::Bucket,
    /// Empty, or with a slash at its end.
    prefix: String,
    keys: Keys,
    agent: Agent,
    /// By name, the last two versions that [`Bucket::replace`] has written.
    versions: Mutex<BTreeMap<String, [Option<String>; 2]>>,
    /// It gives up soon, and tells a missing or short object from other failures by the error's kind.
    is_for_server: bool,
}

enum Keys {
    Fixed(Credentials),
    /// Read for each request, so that keys can be replaced while a server runs.
    File(PathBuf),
}

impl Bucket {
    /// `path` is `BUCKET/PREFIX`.
    pub fn new(path: &str, endpoint: Option<String>, addressing: Option<Addressing>) -> Result<Bucket, String> {
        Bucket::open(path, endpoint, addressing, None, false)
    }

    /// The same for a caller that repeats failed requests by itself. A missing object gives `NotFound`, and a short one `UnexpectedEof`.
    /// `keys_file` has the lines `aws_access_key_id=...` and `aws_secret_access_key=...`.
    pub fn for_server(
        path: &str,
        endpoint: Option<String>,
        addressing: Option<Addressing>,
        keys_file: Option<PathBuf>,
    ) -> Result<Bucket, String> {
        Bucket::open(path, endpoint, addressing, keys_file, true)
    }

    fn open(
        path: &str,
        endpoint: Option<String>,
        addressing: Option<Addressing>,
        keys_file: Option<PathBuf>,
        is_for_server: bool,
    ) -> Result<Bucket, String> {
        let variable = |names: &[&str]| names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let folders = prefix.split('/').filter(|folder| !folder.is_empty());
        if name.is_empty() || folders.clone().any(|folder| matches!(folder, "." | "..")) {
            return Err(format!("'s3://{path}' is not of the form s3://BUCKET/PREFIX"));
        }
        let keys = match keys_file {
            Some(file) => read_keys(&file).map(|_| Keys::File(file))?,
            None => Keys::Fixed(Credentials::from_env().ok_or("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to the bucket's keys")?),
        };
        let region = variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let endpoint = endpoint.or_else(|| variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]));
        let bucket = endpoint::locate(name, endpoint.as_deref(), region.as_deref(), addressing)?;
        let mut tls = None;
        if bucket.base_url().scheme() == "https" {
            let trust = variable(&["AWS_CA_BUNDLE"]).map_or_else(coreline_auth::system_trust, |file| Trust::new(&Pem::read(&file)?))?;
            let host = ServerName::try_from(bucket.base_url().host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned());
            let host = host.map_err(|why| format!("cannot use bucket '{name}' at '{}' ({why})", bucket.base_url()))?;
            tls = Some((coreline_auth::client_config(trust, None)?, host));
        }
        let seconds = |count| Some(Duration::from_secs(count));
        let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false).user_agent("coreline");
        let config = match is_for_server {
            true => {
                let config = config.max_idle_connections(IDLE_CONNECTIONS_MAX).max_idle_connections_per_host(IDLE_CONNECTIONS_MAX);
                config.timeout_recv_response(seconds(20)).timeout_recv_body(seconds(20)).timeout_global(seconds(120))
            }
            false => config.timeout_global(seconds(300)),
        };
        let agent = crate::agent::with_reuse(config.timeout_connect(seconds(10)).build(), tls, is_for_server);
        Ok(Bucket {
            bucket,
            prefix: folders.flat_map(|folder| [folder, "/"]).collect(),
            keys,
            agent,
            versions: Mutex::default(),
            is_for_server,
        })
    }

    /// The objects below `folder`, by `FOLDER/NAME`.
    pub fn list(&self, folder: &str) -> io::Result<BTreeMap<String, Entry>> {
        self.list_before(folder, None)
    }

    /// The same, but it asks for no page after the one that passes `bound`, if the service lists in the order of the names as S3 does.
    pub fn list_before(&self, folder: &str, bound: Option<&str>) -> io::Result<BTreeMap<String, Entry>> {
        let mut all = BTreeMap::new();
        let mut next = None;
        loop {
            let keys = self.keys()?;
            let mut action = self.bucket.list_objects_v2(Some(&keys));
            action.with_prefix(format!("{}{folder}/", self.prefix));
            match next.clone() {
                Some(Next::Token(token)) => action.with_continuation_token(token),
                Some(Next::After(key)) => {
                    action.query_mut().insert("marker", key.clone());
                    action.with_start_after(key);
                }
                None => {}
            }
            let url = action.sign(VALID);
            let read = |answer: &mut Response<Body>| answer.body_mut().read_to_string().map_err(ureq::Error::into_io);
            let text = self.send(|_| self.agent.get(url.as_str()).call(), read)?;
            let page = listing::parse(&text).map_err(|why| io::Error::other(format!("the answer is no S3 listing: {why}")))?;
            let last = page.entries.keys().next_back().filter(|_| page.is_sorted);
            let has_passed = last.zip(bound).is_some_and(|(last, bound)| *last > self.key(bound));
            all.extend(page.entries.into_iter().filter_map(|(key, entry)| Some((key.strip_prefix(&self.prefix)?.to_owned(), entry))));
            if page.next.is_none() || has_passed {
                return Ok(all);
            }
            if page.next == next {
                return Err(io::Error::other("the service repeats a page of the listing"));
            }
            next = page.next;
        }
    }

    /// Fills `bytes`, which is not empty, from this position of an object.
    pub fn read(&self, name: &str, position: u64, bytes: &mut [u8]) -> io::Result<()> {
        let url = self.bucket.get_object(Some(&self.keys()?), &self.key(name)).sign(VALID);
        let range = format!("bytes={position}-{}", position + bytes.len() as u64 - 1);
        let read = |answer: &mut Response<Body>| {
            // A server may ignore the range and send the whole object (RFC 9110, 14.2).
            let unwanted = if answer.status().as_u16() == 200 && !answer.headers().contains_key("content-range") { position } else { 0 };
            let is_short = answer.body().content_length().is_some_and(|length| length < unwanted + bytes.len() as u64);
            let mut body = answer.body_mut().as_reader();
            io::copy(&mut body.by_ref().take(unwanted), &mut io::sink())?;
            // A connection that breaks says nothing about the object.
            body.read_exact(bytes)
                .map_err(|error| if self.is_for_server && !is_short { io::Error::other(error.to_string()) } else { error })
        };
        self.send(|_| self.agent.get(url.as_str()).header("Range", &range).call(), read)
    }

    /// Writes a whole object. With `is_new` it does not replace another one, if the service can check that.
    pub fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()> {
        self.write_version(name, bytes, is_new).map(drop)
    }

    /// Replaces an object that is replaced again and again. In a bucket with versions it removes those that this process has written
    /// before the present one, since services limit their number.
    pub fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let versions = || self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let older = versions().get_mut(name).and_then(|[older, _]| older.take());
        if let Some(version) = older {
            let (key, keys) = (self.key(name), self.keys()?);
            let mut action = self.bucket.delete_object(Some(&keys), &key);
            action.query_mut().insert("versionId", version.as_str());
            let url = action.sign(VALID);
            // Keys without that right, or a lock, leave it to a lifecycle rule.
            let _ = self.send(|_| self.agent.delete(url.as_str()).call(), |_| Ok(()));
        }
        let written = self.write_version(name, bytes, false)?;
        let mut versions = versions();
        let [older, present] = versions.entry(name.to_owned()).or_default();
        *older = present.take().filter(|present| Some(present) != written.as_ref());
        *present = written;
        Ok(())
    }

    /// Returns the id of the version, if the bucket keeps versions.
    fn write_version(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<Option<String>> {
        // A bucket with Object Lock takes no object without a checksum.
        let checksum = base64::engine::general_purpose::STANDARD.encode(Md5::digest(bytes));
        let key = self.key(name);
        let keys = self.keys()?;
        let mut action = self.bucket.put_object(Some(&keys), &key);
        action.headers_mut().insert("content-md5", checksum.as_str());
        let url = action.sign(VALID);
        let request = |was_cut_off: bool| {
            let mut request =
                self.agent.put(url.as_str()).header("Content-Type", "application/octet-stream").header("Content-MD5", &checksum);
            if is_new {
                request = request.header("If-None-Match", "*");
            }
            // A server may refuse an upload and close before it has the body. Its answer is read only by a client that asks first,
            // which costs a round trip, or a second where the server does not answer the question.
            if was_cut_off {
                request = request.header("Expect", "100-continue");
            }
            request.send(bytes)
        };
        let version = |answer: &mut Response<Body>| {
            let id = answer.headers().get("x-amz-version-id").and_then(|id| id.to_str().ok());
            // While versioning is suspended, every write has this id.
            Ok(id.filter(|id| *id != "null").map(str::to_owned))
        };
        match self.send(request, version) {
            Err(error) if is_new && error.kind() == ErrorKind::Unsupported => self.write_version(name, bytes, false),
            // The answer to an earlier try may have been lost.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let mut stored = vec![0; bytes.len().min(64)];
                self.read(name, 0, &mut stored)?;
                if bytes.starts_with(&stored) { Ok(None) } else { Err(io::Error::other("another backup has written it meanwhile")) }
            }
            written => written,
        }
    }

    /// Deletes an object.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
        let url = self.bucket.delete_object(Some(&self.keys()?), &self.key(name)).sign(VALID);
        self.send(|_| self.agent.delete(url.as_str()).call(), |_| Ok(()))
    }

    fn keys(&self) -> io::Result<Credentials> {
        match &self.keys {
            Keys::Fixed(keys) => Ok(keys.clone()),
            Keys::File(file) => read_keys(file).map_err(io::Error::other),
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Repeats a request after failures of the network or the service. `request` is told whether the last try got no answer.
    fn send<T>(
        &self,
        request: impl Fn(bool) -> Result<Response<Body>, ureq::Error>,
        mut read: impl FnMut(&mut Response<Body>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut pauses = PAUSES.into_iter().take(if self.is_for_server { 1 } else { PAUSES.len() });
        let mut was_cut_off = false;
        loop {
            let answer = request(was_cut_off).map_err(ureq::Error::into_io);
            was_cut_off = answer.is_err();
            let (error, is_final) = match answer {
                Ok(mut answer) if answer.status().is_success() => match read(&mut answer) {
                    Ok(value) => return Ok(value),
                    Err(error) => (error, false),
                },
                Ok(mut answer) => {
                    let status = answer.status().as_u16();
                    let text = answer.body_mut().read_to_string().unwrap_or_default();
                    let error = refusal(status, &text);
                    let kind = match (status, element(&text, "<Code>")) {
                        (404, Some("NoSuchKey")) if self.is_for_server => ErrorKind::NotFound,
                        (416, _) if self.is_for_server => ErrorKind::UnexpectedEof,
                        _ if self.is_for_server && is_passing(status, &text) => ErrorKind::TimedOut,
                        _ => error.kind(),
                    };
                    (io::Error::new(kind, error.to_string()), !is_passing(status, &text))
                }
                Err(error) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                    Some(tls) => (io::Error::other(format!("{} (AWS_CA_BUNDLE names an authority)", rustls::Error::to_string(tls))), true),
                    None if self.is_for_server => (io::Error::new(ErrorKind::TimedOut, error.to_string()), false),
                    None => (error, false),
                },
            };
            let Some(ms) = pauses.next().filter(|_| !is_final) else {
                return Err(io::Error::new(error.kind(), format!("{}: {error}", self.bucket.base_url().origin().ascii_serialization())));
            };
            #[allow(clippy::disallowed_methods)] // Every call of a bucket blocks, so none is made on a shard.
            std::thread::sleep(Duration::from_millis(ms));
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("s3://{}/{}", self.bucket.name(), self.prefix).trim_end_matches('/'))
    }
}

/// Reads a file in the form of AWS's `credentials`, with one profile. The error quotes nothing of it.
fn read_keys(file: &Path) -> Result<Credentials, String> {
    let text =
        text_file::read(file, KEYS_FILE_BYTES_MAX).map_err(|error| format!("cannot read the keys in {}: {error}", file.display()))?;
    let value = |name: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    };
    match ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(value) {
        [Some(key), Some(secret), Some(token)] => Ok(Credentials::new_with_token(key, secret, token)),
        [Some(key), Some(secret), None] => Ok(Credentials::new(key, secret)),
        _ => Err(format!("{} lacks a line aws_access_key_id=... or aws_secret_access_key=...", file.display())),
    }
}

/// Whether the same request may succeed later. 417 refuses only the header `Expect`, which the next try lacks.
fn is_passing(status: u16, body: &str) -> bool {
    matches!(status, 408 | 409 | 417 | 429 | 500 | 502..) || element(body, "<Code>").is_some_and(|code| PASSING_CODES.contains(&code))
}

/// The status, with the code and message of the body. The rest of that may repeat the signature.
fn refusal(status: u16, body: &str) -> io::Error {
    let said = ["<Code>", "<Message>"].into_iter().filter_map(|tag| element(body, tag));
    let mut sentence = said.fold(format!("HTTP {status}"), |all, more| format!("{all}: {more}"));
    if element(body, "<Code>") == Some("InvalidObjectState") {
        sentence.push_str(" (restore the object from the bucket's archive first)");
    }
    let kind = match status {
        412 => ErrorKind::AlreadyExists,
        501 => ErrorKind::Unsupported,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, sentence)
}

fn element<'a>(body: &'a str, tag: &str) -> Option<&'a str> {
    body.split_once(tag)?.1.split('<').next()
}
