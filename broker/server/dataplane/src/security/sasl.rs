//! The SASL state of one connection: which request may come next, and when its session ends. No I/O, no clock.
//!
//! ```text
//!  stranger --SaslHandshake--> exchange --SaslAuthenticate ...--> session --SaslHandshake--> exchange (KIP-368)
//! ```
//! `logins.rs` checks the messages of an exchange, and `net/connection/login.rs` drives both.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_auth::kerberos::{self, Offered};
use coreline_wire::api::ApiKey;

use super::credentials::hash;
use super::planted::planted;
use super::scram::Challenge;
use crate::metadata::security::SecurityImage;
use crate::metadata::security_users::{Credential, ScramMechanism, UserId};
use crate::request::Principal;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// SCRAM-SHA-256 or SCRAM-SHA-512.
    Scram(ScramMechanism),
    /// PLAIN.
    Plain,
    /// OAUTHBEARER.
    OAuthBearer,
    /// GSSAPI, which is Kerberos.
    Gssapi,
}

impl Mechanism {
    /// The mechanism of this name.
    pub fn from_name(name: &str) -> Option<Mechanism> {
        let all =
            ScramMechanism::ALL.map(Mechanism::Scram).into_iter().chain([Mechanism::Plain, Mechanism::OAuthBearer, Mechanism::Gssapi]);
        all.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Its name in SaslHandshake and in the settings.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Scram(mechanism) => hash(mechanism).mechanism(),
            Mechanism::Plain => "PLAIN",
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::Gssapi => kerberos::MECHANISM,
        }
    }
}

/// A login between its SaslHandshake and its last message.
#[derive(Debug)]
pub struct Exchange {
    /// What the client has chosen.
    pub mechanism: Mechanism,
    /// After SaslHandshake v0 the messages are frames without a header.
    pub bare: bool,
    /// SCRAM after its first message, with the credential whose salt was sent.
    pub(super) challenge: Option<Box<(Challenge, Credential)>>,
    /// GSSAPI after its first message.
    pub(super) offered: Option<Box<Offered>>,
}

/// What a client has proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Who it is.
    pub principal: Principal,
    /// What must still exist for its session to go on.
    pub basis: Basis,
    /// The time that its token has left.
    pub valid_for: Option<Duration>,
}

/// What a session rests on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Basis {
    /// This user of the metadata log. `coreline user password` gives it another id.
    User(UserId),
    /// The delegation token with this id.
    Token(Arc<str>),
    /// A token of an identity provider, which cannot be taken back.
    Provider,
    /// A Kerberos ticket, which cannot be taken back either.
    Ticket {
        /// Whose it is.
        principal: Arc<str>,
        /// Its end, in milliseconds since 1970.
        ends_ms: i64,
    },
}

#[derive(Debug)]
struct Session {
    identity: Identity,
    mechanism: Mechanism,
    ends: Option<Instant>,
}

/// What to do with the next frame.
#[derive(Debug)]
#[must_use]
pub enum Next {
    /// An ordinary request: serve it.
    Serve,
    /// Answer it with [`SaslState::begin`].
    Handshake,
    /// It is the next message of this exchange.
    Message(Exchange),
    /// A SASL request at the wrong time: answer ILLEGAL_SASL_STATE and close the connection.
    IllegalState,
    /// Close the connection for this reason.
    Close(&'static str),
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct SaslState {
    session: Option<Session>,
    exchange: Option<Exchange>,
}

impl SaslState {
    /// Decides on the next frame, whose first bytes name this API.
    pub(crate) fn next(&mut self, api: Option<ApiKey>, image: &SecurityImage, now: Instant, now_ms: i64) -> Next {
        let is_sasl = matches!(api, Some(ApiKey::SaslHandshake | ApiKey::SaslAuthenticate));
        if planted!(BarrierLeftOut) && self.session.is_some() && self.exchange.is_some() && !is_sasl {
            return Next::Serve;
        }
        match (self.exchange.take(), &self.session, api) {
            (Some(exchange), _, _) if exchange.bare || api == Some(ApiKey::SaslAuthenticate) => Next::Message(exchange),
            (None, _, Some(ApiKey::SaslHandshake)) => Next::Handshake,
            _ if is_sasl => Next::IllegalState,
            (Some(_), _, _) => Next::Close("another request came in the middle of a SASL exchange"),
            (None, None, Some(ApiKey::ApiVersions)) => Next::Serve,
            (None, None, _) => Next::Close("this listener needs a SASL login first: check the client's security.protocol"),
            (None, Some(session), _) if session.ends.is_some_and(|ends| ends < now) => {
                Next::Close("the session has ended, and the client did not authenticate again")
            }
            (None, Some(_), _) => self.revoked(image, now_ms).map_or(Next::Serve, Next::Close),
        }
    }

    /// Begins an exchange. Returns false if a re-authentication names another mechanism, or bare frames.
    pub(crate) fn begin(&mut self, mechanism: Mechanism, bare: bool) -> bool {
        let fits = self.session.as_ref().is_none_or(|session| session.mechanism == mechanism && !bare);
        self.exchange = fits.then_some(Exchange { mechanism, bare, challenge: None, offered: None });
        fits
    }

    /// Waits for a further message of an exchange.
    pub(crate) fn resume(&mut self, exchange: Exchange) {
        self.exchange = Some(exchange);
    }

    /// Begins a session of at most `longest`, and returns its lifetime. Fails if a re-authentication names another principal;
    /// its groups may change.
    pub(crate) fn establish(
        &mut self,
        identity: Identity,
        mechanism: Mechanism,
        longest: Option<Duration>,
        now: Instant,
    ) -> Result<Option<Duration>, &'static str> {
        if self.session.as_ref().is_some_and(|session| session.identity.principal.without_groups() != identity.principal.without_groups()) {
            return Err("a re-authentication cannot change the principal");
        }
        let lifetime = identity.valid_for.into_iter().chain(longest).min();
        self.session = Some(Session { identity, mechanism, ends: lifetime.and_then(|lifetime| now.checked_add(lifetime)) });
        Ok(lifetime)
    }

    /// Why the session must end now, whatever its lifetime.
    pub(crate) fn revoked(&self, image: &SecurityImage, now_ms: i64) -> Option<&'static str> {
        let Identity { principal, basis, .. } = &self.session.as_ref()?.identity;
        match basis {
            Basis::User(id) => {
                image.users.get(principal.name()).is_none_or(|user| user.id != *id).then_some("the user was deleted, or has a new password")
            }
            Basis::Token(id) => image.tokens.get(&**id).is_none_or(|token| token.is_expired(now_ms)).then_some("the token has expired"),
            Basis::Provider | Basis::Ticket { .. } => None,
        }
    }
}
