//! `Bucket`: the objects below a prefix of an S3 bucket. `rusty-s3` signs and parses, and `ureq` sends.
//!
//! Only the endpoint is contacted: keys come from the environment, and neither redirects nor proxies are followed.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use rustls::pki_types::ServerName;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
use ureq::http::Response;
use ureq::{Agent, Body};

/// How long a signature is valid, which covers all tries.
const VALID: Duration = Duration::from_secs(2 * 3600);
/// The pauses between tries, in milliseconds.
const PAUSES: [u64; 6] = [100, 400, 1000, 2000, 4000, 8000];

pub(super) struct Bucket {
    bucket: rusty_s3::Bucket,
    /// Empty, or with a slash at its end.
    prefix: String,
    keys: Credentials,
    agent: Agent,
}

impl Bucket {
    /// `path` is `BUCKET/PREFIX`.
    pub(super) fn new(path: &str, endpoint: Option<String>) -> Result<Bucket, String> {
        let variable = |names: &[&str]| names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let folders = prefix.split('/').filter(|folder| !folder.is_empty());
        if name.is_empty() || folders.clone().any(|folder| matches!(folder, "." | "..")) {
            return Err(format!("'s3://{path}' is not of the form s3://BUCKET/PREFIX"));
        }
        let keys = Credentials::from_env().ok_or("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to the bucket's keys")?;
        let region = variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let (endpoint, style) = match (endpoint.or_else(|| variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])), &region)
        {
            (Some(endpoint), _) => (endpoint, UrlStyle::Path),
            // Amazon's certificates cover no bucket with a dot in its name.
            (None, Some(region)) => {
                (format!("https://s3.{region}.amazonaws.com"), if name.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost })
            }
            (None, None) => return Err("name the S3 service with --endpoint URL, or set AWS_REGION for Amazon's".into()),
        };
        let invalid =
            |why: &dyn fmt::Display| format!("cannot use bucket '{name}' at '{endpoint}' ({why}); an endpoint is http[s]://HOST[:PORT]");
        let region = region.unwrap_or_else(|| "us-east-1".into());
        let bucket = rusty_s3::Bucket::new(endpoint.parse().map_err(|why| invalid(&why))?, style, name.to_owned(), region);
        let bucket = bucket.map_err(|why| invalid(&why))?;
        let mut tls = None;
        if bucket.base_url().scheme() == "https" {
            let trust = variable(&["AWS_CA_BUNDLE"]).map_or_else(coreline_auth::system_trust, |file| Trust::new(&Pem::read(&file)?))?;
            let host = ServerName::try_from(bucket.base_url().host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned());
            tls = Some((coreline_auth::client_config(trust, None)?, host.map_err(|why| invalid(&why))?));
        }
        let seconds = |count| Some(Duration::from_secs(count));
        let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false).user_agent("coreline");
        let agent = crate::https::agent(config.timeout_connect(seconds(10)).timeout_global(seconds(300)).build(), tls);
        Ok(Bucket { bucket, prefix: folders.flat_map(|folder| [folder, "/"]).collect(), keys, agent })
    }

    pub(super) fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        let (mut all, mut token) = (BTreeMap::new(), None::<String>);
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.keys));
            action.with_prefix(format!("{}{folder}/", self.prefix));
            token.iter().for_each(|token| action.with_continuation_token(token.clone()));
            let url = action.sign(VALID);
            let text = self.send(|| self.agent.get(url.as_str()).call(), |body| body.read_to_string().map_err(ureq::Error::into_io))?;
            let page =
                ListObjectsV2::parse_response(&text).map_err(|why| io::Error::other(format!("the answer is no S3 listing: {why}")))?;
            all.extend(page.contents.iter().filter_map(|it| Some((it.key.strip_prefix(&self.prefix)?.to_owned(), it.size?))));
            if page.next_continuation_token.is_none() || page.next_continuation_token == token {
                return Ok(all);
            }
            token = page.next_continuation_token;
        }
    }

    pub(super) fn read(&self, name: &str, position: u64, bytes: &mut [u8]) -> io::Result<()> {
        let url = self.bucket.get_object(Some(&self.keys), &self.key(name)).sign(VALID);
        let range = format!("bytes={position}-{}", position + bytes.len() as u64 - 1);
        self.send(|| self.agent.get(url.as_str()).header("Range", &range).call(), |body| body.as_reader().read_exact(bytes))
    }

    pub(super) fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()> {
        let url = self.bucket.put_object(Some(&self.keys), &self.key(name)).sign(VALID);
        let request = || self.agent.put(url.as_str()).header("Content-Type", "application/octet-stream");
        match self.send(|| if is_new { request().header("If-None-Match", "*") } else { request() }.send(bytes), |_| Ok(())) {
            Err(error) if is_new && error.kind() == ErrorKind::Unsupported => self.write(name, bytes, false),
            // The answer to an earlier try may have been lost.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let mut stored = vec![0; bytes.len().min(64)];
                self.read(name, 0, &mut stored)?;
                if bytes.starts_with(&stored) { Ok(()) } else { Err(io::Error::other("another backup has written it meanwhile")) }
            }
            written => written,
        }
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        let url = self.bucket.delete_object(Some(&self.keys), &self.key(name)).sign(VALID);
        self.send(|| self.agent.delete(url.as_str()).call(), |_| Ok(()))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Repeats a request after failures of the network or the service.
    fn send<T>(
        &self,
        request: impl Fn() -> Result<Response<Body>, ureq::Error>,
        mut read: impl FnMut(&mut Body) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let (error, is_final) = match request().map_err(ureq::Error::into_io) {
                Ok(mut answer) if answer.status().is_success() => match read(answer.body_mut()) {
                    Ok(value) => return Ok(value),
                    Err(error) => (error, false),
                },
                Ok(mut answer) => (refusal(&mut answer), !matches!(answer.status().as_u16(), 408 | 409 | 429 | 500 | 502..)),
                Err(error) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                    Some(tls) => (io::Error::other(format!("{} (AWS_CA_BUNDLE names an authority)", rustls::Error::to_string(tls))), true),
                    None => (error, false),
                },
            };
            let Some(ms) = pauses.next().filter(|_| !is_final) else {
                return Err(io::Error::new(error.kind(), format!("{}: {error}", self.bucket.base_url().origin().ascii_serialization())));
            };
            super::sleep(ms);
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("s3://{}/{}", self.bucket.name(), self.prefix).trim_end_matches('/'))
    }
}

/// The status, with the code and message of the body. The rest of that may repeat the signature.
fn refusal(answer: &mut Response<Body>) -> io::Error {
    let (status, text) = (answer.status().as_u16(), answer.body_mut().read_to_string().unwrap_or_default());
    let said = ["<Code>", "<Message>"].into_iter().filter_map(|tag| text.split_once(tag)?.1.split('<').next());
    let kind = match status {
        412 => ErrorKind::AlreadyExists,
        501 => ErrorKind::Unsupported,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, said.fold(format!("HTTP {status}"), |all, more| format!("{all}: {more}")))
}
