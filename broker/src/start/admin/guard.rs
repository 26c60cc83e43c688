//! Who may read /metrics: everybody, unless the admin listener has TLS or a token. And which names a reader gets.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::security::audit;
use coreline_dataplane::security::authorizer::{Authorizer, Caller};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::tls::TlsContext;
use coreline_metadata::config::Config;
use coreline_metadata::config::authorization::Mode;
use coreline_text::text_file;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;

use super::port::Call;

/// Its name in the audit log.
const LISTENER: &str = "ADMIN";
const TOKEN_CHARS_MIN: usize = 16;
const TOKEN_BYTES_MAX: usize = 4096;

/// The protection of the admin listener.
#[derive(Clone, Debug)]
pub struct Guard {
    pub(super) tls: Option<Arc<TlsContext>>,
    /// Only hashes are compared, so that the time of a comparison says nothing about the token.
    token: Option<Digest>,
    /// See [`Config::is_admin_open`].
    is_open: bool,
}

/// Whose names of topics and groups a reader gets.
#[derive(Debug)]
pub(super) enum Reader {
    /// All: it has the token, or the port needs no protection.
    Trusted,
    /// Those that this user may describe.
    User(Caller),
    /// None: it has not logged in, and the clients of the cluster must.
    Stranger,
}

impl Reader {
    /// The rules for a user.
    pub(super) fn gate(&self, shard: &Shard) -> Option<Gate<'_>> {
        let Reader::User(caller) = self else { return None };
        Some(Gate::of_caller(Authorizer::clone(&shard.authorizer.borrow()), caller))
    }

    /// Tells whether it gets a name.
    pub(super) fn sight(&self, shard: &Shard) -> impl Fn(ResourceType, &str) -> bool {
        let (gate, is_trusted) = (self.gate(shard), matches!(self, Reader::Trusted));
        move |resource, name| gate.as_ref().map_or(is_trusted, |gate| gate.sees(resource, name))
    }
}

/// Why a request is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    NeedsTls,
    Unknown,
    NotAllowed,
}

impl Guard {
    /// Reads the token, if the settings name one.
    pub fn new(config: &Config, tls: Option<Arc<TlsContext>>) -> Result<Guard, String> {
        let token = config.admin_token_file.as_ref().map(|path| match text_file::read(path.as_ref(), TOKEN_BYTES_MAX) {
            Ok(text) if text.trim().len() >= TOKEN_CHARS_MIN => Ok(digest(&SHA256, text.trim().as_bytes())),
            Ok(_) => Err(format!("admin.token.file {path} needs at least {TOKEN_CHARS_MIN} characters: openssl rand -hex 32 >{path}")),
            Err(error) => Err(format!("admin.token.file {path}: {error}")),
        });
        Ok(Guard { tls, token: token.transpose()?, is_open: config.is_admin_open() })
    }

    /// Decides who the caller is.
    pub(super) async fn check(&self, shard: &Rc<Shard>, call: &Call) -> Result<Reader, Refusal> {
        let (peer, is_tls) = (call.peer, call.is_tls);
        match (&self.tls, &self.token) {
            (None, None) => {
                // By the port's address and not the peer's, which is on loopback behind a proxy too.
                let has_logins = shard.config.has_logins() || shard.authorizer.borrow().mode == Mode::On;
                return Ok(if self.is_open && has_logins { Reader::Stranger } else { Reader::Trusted });
            }
            (Some(_), _) if !is_tls => return Err(Refusal::NeedsTls),
            _ => {}
        }
        let (scheme, value) = call.authorization.trim().split_once(' ').ok_or(Refusal::Unknown)?;
        let value = value.trim();
        if scheme.eq_ignore_ascii_case("Bearer") {
            let is_right = self.token.is_some_and(|token| token.as_ref() == digest(&SHA256, value.as_bytes()).as_ref());
            return if is_right { Ok(Reader::Trusted) } else { Err(Refusal::Unknown) };
        }
        let pair = STANDARD.decode(value).ok().and_then(|pair| String::from_utf8(pair).ok());
        let pair = pair.filter(|_| is_tls && scheme.eq_ignore_ascii_case("Basic")).ok_or(Refusal::Unknown)?;
        let (user, password) = pair.split_once(':').ok_or(Refusal::Unknown)?;
        let Some(principal) = shard.logins.check_password(&shard.image(), user, password.as_bytes()).await else {
            audit::login_failed(Some(user), peer, LISTENER, "Basic", "wrong user or password");
            clock::sleep(Duration::from_millis(shard.config.connection_failed_authentication_delay_ms.unsigned_abs().into())).await;
            return Err(Refusal::Unknown);
        };
        // That API needs the same right, Describe on the cluster.
        let caller = Caller { principal, address: peer, listener: LISTENER.to_owned(), api_key: ApiKey::DescribeLogDirs.code() };
        let reader = Reader::User(caller);
        if reader.gate(shard).is_some_and(|gate| gate.admits()) { Ok(reader) } else { Err(Refusal::NotAllowed) }
    }
}
