//! Reads a JSON Web Key Set from a file or from an https address. Blocks: not for a shard's thread.
//!
//! The address comes from the static configuration only (CVE-2025-27817). A fetch is one GET with limits on size and time, and follows no
//! redirect.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coreline_auth as tls;
use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use coreline_text::text_file;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::oauth_https;
use super::oauth_keys::KeySet;

/// Longest time for one fetch.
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
    /// Path and query.
    target: String,
    tls: Arc<ClientConfig>,
}

impl Source {
    /// Reads `https://HOST[:PORT]/PATH` or `file:PATH`. Without a truststore the system's authorities count.
    pub(super) fn new(url: &str, truststore: Option<&str>, password: Option<&str>) -> Result<Source, String> {
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Source::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let wrong = || "must be https://HOST[:PORT]/PATH, without a user's name, or file:PATH".to_owned();
        let rest = url.strip_prefix("https://").filter(|rest| rest.bytes().all(|byte| byte.is_ascii_graphic())).ok_or_else(wrong)?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let host = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => port.parse::<u16>().map(|_| host).map_err(|_| wrong())?,
            None => authority,
        };
        let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| wrong())?;
        let tls = tls::client_config(
            truststore.map_or_else(tls::system_trust, |path| Trust::new(&Pem::read(path)?.with_passwords(password, None)))?,
            None,
        )?;
        Ok(Source::Https(Address { authority: authority.to_owned(), host, target: format!("/{path}"), tls }))
    }

    /// Shortest time between two reads that tokens with unknown keys cause.
    pub(super) fn pause(&self) -> Duration {
        Duration::from_secs(if matches!(self, Source::File(_)) { 1 } else { 60 })
    }

    /// The keys as they are now, with the text that they are from. The error names the source.
    pub(super) fn read(&self) -> Result<(KeySet, String), String> {
        let text = match self {
            Source::File(path) => text_file::read(path, BYTES_MAX).map_err(|error| error.to_string()),
            Source::Https(Address { authority, host, target, tls }) => {
                oauth_https::get(&format!("https://{authority}{target}"), host, tls, FETCH_WITHIN, BYTES_MAX)
                    .and_then(|body| text_file::decode(&body).map_err(|error| error.to_string()))
            }
        };
        text.and_then(|text| Ok((KeySet::parse(&text)?, text))).map_err(|why| format!("{self}: {why}"))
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
