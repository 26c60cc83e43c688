//! The SASL requests of a connection: its login, and each re-authentication (KIP-368). `security/sasl.rs` decides what may come next.
//!
//! The reader answers them itself. That makes a re-authentication a barrier: its SaslHandshake waits for all earlier answers, and no
//! later request is read before its last message is answered. Every refusal is answered, after a delay, and closes the connection.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::header;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use super::{Closing, Connection, Reader};
use crate::config::Settings;
use crate::dispatch::{self, Route};
use crate::error::HandlerError;
use crate::handler::codec;
use crate::metrics::Counter;
use crate::request::order::RequestKind;
use crate::request::reply::Reply;
use crate::request::{Outgoing, RequestContext};
use crate::runtime::clock;
use crate::runtime::parked::parked;
use crate::security::audit::{self, Who};
use crate::security::logins::{Refusal, Step};
use crate::security::sasl::{Basis, Exchange, Mechanism, Next, SaslState};
use crate::shard::Shard;
use crate::time;

/// What a connection of a SASL listener has in addition.
pub(super) struct Login {
    pub(super) state: RefCell<SaslState>,
    shard: Weak<Shard>,
}

impl Login {
    pub(super) fn new(shard: &Rc<Shard>) -> Box<Login> {
        Box::new(Login { state: RefCell::default(), shard: Rc::downgrade(shard) })
    }
}

impl Connection {
    /// Closes the connection if its user was deleted or replaced or its token has ended, even while it only waits for records.
    pub(super) fn sweep_session(&self) {
        let revoked = |login: &Login| login.state.borrow().revoked(&login.shard.upgrade()?.image.borrow().security, time::now_ms());
        if let Some(reason) = self.login.as_deref().filter(|_| !self.state.changes_users.get()).and_then(revoked) {
            self.close(fault(reason));
        }
    }
}

impl Reader {
    /// `None` for a frame that is an ordinary request and may start.
    #[inline]
    pub(super) fn sasl_step_of(&self, frame: &Bytes) -> Option<Next> {
        self.next_of(self.connection.login.as_ref()?, frame)
    }

    fn next_of(&self, login: &Login, frame: &Bytes) -> Option<Next> {
        let (mut state, image) = (login.state.borrow_mut(), self.shard.image.borrow());
        Some(state.next(header::api_of(frame), &image.security, time::now(), time::now_ms())).filter(|next| !matches!(next, Next::Serve))
    }

    /// Answers any other frame.
    pub(super) async fn sasl(&mut self, next: Next, frame: Bytes) -> Result<(), Closing> {
        let connection = Rc::clone(&self.connection);
        let Some(Login { state, .. }) = connection.login.as_deref() else { return Ok(()) };
        match next {
            Next::Serve => Ok(()),
            Next::Close(reason) => Err(fault(reason)),
            Next::Handshake => self.handshake(state, &frame),
            Next::IllegalState => self.illegal_state(&frame),
            Next::Message(exchange) if exchange.bare => {
                let mechanism = exchange.mechanism;
                let (bytes, _) = self.step(state, exchange, &frame).await.map_err(|_| Closing::Refused)?;
                // The client's last message of GSSAPI has no answer, not even an empty one.
                if mechanism == Mechanism::Gssapi && bytes.is_empty() {
                    return Ok(());
                }
                let head = Bytes::from([&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat());
                self.send(Outgoing { bytes: head.len(), head, ..Outgoing::default() });
                Ok(())
            }
            Next::Message(exchange) => self.authenticate(state, exchange, &frame).await,
        }
    }

    fn handshake(&mut self, state: &RefCell<SaslState>, frame: &Bytes) -> Result<(), Closing> {
        let (ctx, request) = self.decode::<SaslHandshakeRequest>(frame)?;
        let enabled = &self.settings().sasl_enabled_mechanisms;
        let mechanism = Mechanism::from_name(&request.mechanism);
        let refusal = match mechanism.filter(|mechanism| enabled.iter().any(|name| name == mechanism.name())) {
            None => Some((ErrorCode::UnsupportedSaslMechanism, "the mechanism is not in sasl.enabled.mechanisms")),
            Some(mechanism) if state.borrow_mut().begin(mechanism, ctx.api_version == 0) => None,
            Some(_) => Some((ErrorCode::IllegalSaslState, "a re-authentication needs the same mechanism and SaslHandshake v1")),
        };
        let response = SaslHandshakeResponse::default().with_mechanisms(enabled.iter().cloned().map(StrBytes::from).collect());
        self.answer(&ctx, &response.with_error_code(refusal.map_or(0, |(code, _)| code.code())))?;
        let Some((_, reason)) = refusal else { return Ok(()) };
        self.report(mechanism.map_or("unknown", Mechanism::name), &reason.into());
        Err(Closing::Refused)
    }

    fn illegal_state(&mut self, frame: &Bytes) -> Result<(), Closing> {
        let (code, (ctx, _)) = (ErrorCode::IllegalSaslState.code(), self.sasl_context(frame)?);
        if ctx.api_key == ApiKey::SaslHandshake.code() {
            self.answer(&ctx, &SaslHandshakeResponse::default().with_error_code(code))?;
        } else {
            let message = Some("SaslAuthenticate must follow a SaslHandshake".into());
            self.answer(&ctx, &SaslAuthenticateResponse::default().with_error_code(code).with_error_message(message))?;
        }
        Err(Closing::Fault { request: Some(dispatch::describe(&ctx)), reason: "a SASL request out of order".into() })
    }

    async fn authenticate(&mut self, state: &RefCell<SaslState>, exchange: Exchange, frame: &Bytes) -> Result<(), Closing> {
        let (ctx, request) = self.decode::<SaslAuthenticateRequest>(frame)?;
        let (mechanism, response) = (exchange.mechanism.name(), SaslAuthenticateResponse::default());
        let (bytes, lifetime) = match ctx.parked(self.step(state, exchange, &request.auth_bytes)).await {
            Ok(answer) => answer,
            Err(refusal) if refusal.is_undecided => return Err(Closing::Refused),
            Err(_) => {
                let message = Some(format!("Authentication failed: invalid credentials for SASL mechanism {mechanism}").into());
                self.answer(&ctx, &response.with_error_code(ErrorCode::SaslAuthenticationFailed.code()).with_error_message(message))?;
                return Err(Closing::Refused);
            }
        };
        // 0 would mean for ever, and clients compute in nanoseconds.
        let lifetime_ms = lifetime.map_or(0, |lifetime| lifetime.as_millis().clamp(1, LIFETIME_MS_MAX) as i64);
        self.answer(&ctx, &response.with_error_message(None).with_auth_bytes(bytes.into()).with_session_lifetime_ms(lifetime_ms))
    }

    /// Checks one message. Returns the bytes of the answer, with the session's lifetime after the last one.
    async fn step(&self, state: &RefCell<SaslState>, exchange: Exchange, message: &[u8]) -> Result<(Vec<u8>, Option<Duration>), Refusal> {
        let (began, mechanism, image, settings) = (time::now(), exchange.mechanism, self.shard.image(), self.settings());
        let Connection { state: known, stranger, .. } = &*self.connection;
        let checking = self.shard.logins.step(Some(known.peer.ip()), &image, (&*known.listener, settings), exchange, message);
        let (bytes, identity) = match stranger.excused(parked(Arc::clone(&self.shard.pulse), checking)).await {
            Err(refusal) => return Err(self.refuse(mechanism, refusal, began).await),
            Ok(Step::Done(bytes, identity)) => (bytes, identity),
            Ok(Step::Challenge(bytes, exchange)) => {
                state.borrow_mut().resume(exchange);
                return Ok((bytes, None));
            }
        };
        let reauth_ms = self.shard.config.reauth_ms_of(&known.listener, mechanism.name()).unwrap_or(settings.connections_max_reauth_ms);
        let (kerberos, ends_ms) = match &identity.basis {
            Basis::Ticket { principal, ends_ms } => (Arc::clone(principal), Some(*ends_ms)),
            _ => (Arc::default(), identity.valid_for.map(|left| time::now_ms() + left.as_millis().min(LIFETIME_MS_MAX) as i64)),
        };
        let longest = u64::try_from(reauth_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        let principal = identity.principal.clone();
        let established = state.borrow_mut().establish(identity, mechanism, longest, time::now());
        let lifetime = match established {
            Ok(lifetime) => lifetime,
            Err(reason) => return Err(self.refuse(mechanism, Refusal::of(principal.name().to_owned(), reason), began).await),
        };
        self.net.metrics.inc(if known.login.get().is_none() { Counter::Logins } else { Counter::Reauthentications });
        known.login_ends_ms.set(ends_ms);
        audit::login(Who { principal: &principal, address: known.peer.ip(), listener: &known.listener }, mechanism.name(), &kerberos);
        known.follow_groups(&principal);
        if known.login.set(principal.without_groups()).is_ok() {
            // ApiVersions was counted as anonymous.
            known.quotas.take();
            stranger.admit();
        }
        Ok((bytes, lifetime))
    }

    /// The delay counts from the arrival of the message, so that it also hides how long the check took.
    async fn refuse(&self, mechanism: Mechanism, refusal: Refusal, began: Instant) -> Refusal {
        self.report(mechanism.name(), &refusal);
        let delay = Duration::from_millis(self.settings().connection_failed_authentication_delay_ms.unsigned_abs().into());
        let left = (began + delay).saturating_duration_since(time::now());
        let over = self.connection.room.wait_until(|| self.connection.is_closing() || self.connection.draining.get());
        self.connection.stranger.excused(clock::within(left, over)).await;
        refusal
    }

    fn report(&self, mechanism: &str, refusal: &Refusal) {
        let state = &self.connection.state;
        self.net.metrics.inc(Counter::LoginsFailed);
        let reason = if refusal.detail.is_empty() { refusal.reason.to_owned() } else { format!("{}: {}", refusal.reason, refusal.detail) };
        audit::login_failed(refusal.claimed.as_deref(), state.peer.ip(), &state.listener, mechanism, &reason);
    }

    /// Whether the connection's listener offers GSSAPI.
    pub(super) fn takes_tickets(&self) -> bool {
        self.connection.login.is_some() && self.settings().sasl_enabled_mechanisms.iter().any(|name| name == Mechanism::Gssapi.name())
    }

    fn settings(&self) -> &Settings {
        self.shard.config.of_listener(&self.connection.state.listener)
    }

    fn sasl_context(&mut self, frame: &Bytes) -> Result<(RequestContext, Bytes), Closing> {
        let mut body = frame.clone();
        let ctx = self.context(&mut body)?;
        match dispatch::route(&ctx) {
            Route::Close(reason) => Err(Closing::Fault { request: Some(dispatch::describe(&ctx)), reason }),
            _ => Ok((ctx, body)),
        }
    }

    fn decode<T: Decodable>(&mut self, frame: &Bytes) -> Result<(RequestContext, T), Closing> {
        let (ctx, body) = self.sasl_context(frame)?;
        let request = codec::decode(&ctx, body).map_err(|error| failed(&ctx, &error))?;
        Ok((ctx, request))
    }

    fn answer(&self, ctx: &RequestContext, response: &(impl Encodable + 'static)) -> Result<(), Closing> {
        let outgoing = codec::encode(ctx, response).and_then(|response| dispatch::outgoing(ctx, response));
        self.send(outgoing.map_err(|error| failed(ctx, &error))?);
        Ok(())
    }

    fn send(&self, outgoing: Outgoing) {
        let slot = self.connection.pipeline.borrow_mut().start(RequestKind::Other);
        self.connection.finish(slot, Reply::of(outgoing));
    }
}

/// Longest lifetime that a client is told: ten years.
const LIFETIME_MS_MAX: u128 = 10 * 365 * 86_400_000;

fn fault(reason: &str) -> Closing {
    Closing::Fault { request: None, reason: reason.to_owned() }
}

fn failed(ctx: &RequestContext, error: &HandlerError) -> Closing {
    Closing::Fault { request: Some(dispatch::describe(ctx)), reason: error.to_string() }
}
