//! `Logins`: checks the messages of SASL exchanges for one shard, against the users and tokens of the metadata and the keys of providers.
//!
//! PBKDF2 and signatures run on pool threads, one login at a time, so that strangers cannot take the threads that records need. The
//! clients' addresses take turns. Kerberos tickets have a queue and a thread of their own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_auth::scram::{Hash, letters};
use coreline_auth::secret::Secret;
use coreline_wire::acl::are_groups_unknown;

use super::kerberos::{Kerberos, Service};
use super::oauth::Providers;
use super::sasl::{Basis, Exchange, Identity, Mechanism};
use super::scram::{Challenge, ClientFirst, WRONG_PASSWORD};
use super::token::TokenKey;
use super::{credentials, sasl_messages};
use crate::config::Settings;
use crate::limits::{CHECKED_PASSWORDS_MAX, KERBEROS_CHECK_WITHIN, KERBEROS_MESSAGE_BYTES_MAX, LOGIN_CHECKS_MAX, SASL_MESSAGE_BYTES_MAX};
use crate::metadata::MetadataImage;
use crate::metadata::access::groups;
use crate::metadata::security_users::{Credential, ScramMechanism};
use crate::random;
use crate::request::Principal;
use crate::runtime::fair_queue::FairQueue;
use crate::runtime::{blocking, clock};
use crate::time;

/// The address of a client, if the caller knows it.
type Origin = Option<IpAddr>;

/// What a shard needs to check logins.
pub struct Logins {
    providers: Arc<Providers>,
    pool: FairQueue<Origin>,
    kerberos: Arc<Kerberos>,
    tickets: FairQueue<Origin>,
    /// For each user the last password that fitted, as its HMAC under the stored key and `pepper`. A new credential makes it useless.
    checked: RefCell<BTreeMap<Box<str>, Secret>>,
    /// Random; `None` if the system gave no random numbers, and then no password is remembered.
    pepper: Option<[u8; 32]>,
    /// For the search of the rules after a login whose groups are not known.
    group_warning: time::LogLimit,
}

/// The result of one message.
#[derive(Debug)]
pub enum Step {
    /// Send these bytes and wait for the next message.
    Challenge(Vec<u8>, Exchange),
    /// Send these bytes: the client is known.
    Done(Vec<u8>, Identity),
}

/// A failed login. The client is not told the reason.
#[derive(Debug)]
pub struct Refusal {
    /// The name that the client gave.
    pub claimed: Option<String>,
    /// For the log.
    pub reason: &'static str,
    /// What else the log should say, or nothing.
    pub(crate) detail: String,
    /// The login was not checked. Clients give up after a refusal, so this one gets no answer.
    pub(crate) is_undecided: bool,
}

impl Refusal {
    pub(crate) fn of(claimed: String, reason: &'static str) -> Refusal {
        Refusal { claimed: Some(claimed), ..reason.into() }
    }
}

impl From<&'static str> for Refusal {
    fn from(reason: &'static str) -> Refusal {
        Refusal { claimed: None, reason, detail: String::new(), is_undecided: false }
    }
}

impl Logins {
    /// No password is remembered yet.
    pub fn new(providers: Arc<Providers>, kerberos: Arc<Kerberos>) -> Logins {
        let pool = FairQueue::new(LOGIN_CHECKS_MAX, LOGIN_CHECKS_MAX);
        let tickets = FairQueue::new(LOGIN_CHECKS_MAX, LOGIN_CHECKS_MAX);
        Logins {
            providers,
            pool,
            kerberos,
            tickets,
            checked: RefCell::default(),
            pepper: random_bytes(),
            group_warning: Default::default(),
        }
    }

    /// Checks the next message of an exchange on this listener.
    pub(crate) async fn step(
        &self,
        from: Origin,
        image: &MetadataImage,
        (listener, settings): (&str, &Settings),
        mut exchange: Exchange,
        message: &[u8],
    ) -> Result<Step, Refusal> {
        let bytes_max = if exchange.mechanism == Mechanism::Gssapi { KERBEROS_MESSAGE_BYTES_MAX } else { SASL_MESSAGE_BYTES_MAX };
        if message.len() > bytes_max {
            return Err("the SASL message is too long".into());
        }
        match (exchange.mechanism, exchange.challenge.take()) {
            (Mechanism::Scram(mechanism), None) => {
                let first = ClientFirst::parse(message)?;
                let user = image.security.users.get(first.name.as_str()).filter(|_| !first.by_token);
                let made_up = credentials::made_up(image, mechanism, &first.name);
                let credential = user.and_then(|user| user.credential(mechanism)).cloned().unwrap_or(made_up);
                let challenge = first.challenge(&credential, &letters(&random_bytes().ok_or("the system gives no random numbers")?));
                let bytes = challenge.message.clone().into_bytes();
                Ok(Step::Challenge(bytes, Exchange { challenge: Some(Box::new((challenge, credential))), ..exchange }))
            }
            (Mechanism::Scram(mechanism), Some(begun)) => {
                let claimed = begun.0.first.name.clone();
                self.scram_proof(from, image, settings, mechanism, *begun, message).await.map_err(|reason| Refusal::of(claimed, reason))
            }
            (Mechanism::Plain, _) => {
                let (name, password) = sasl_messages::plain(message)?;
                let identity = self.plain(from, image, name, password).await;
                Ok(Step::Done(Vec::new(), identity.ok_or_else(|| Refusal::of(name.to_owned(), WRONG_PASSWORD))?))
            }
            (Mechanism::OAuthBearer, _) => {
                let identity = self.bearer(from, listener, message).await?;
                self.warn_of_unknown_groups(image, listener, &identity.principal);
                Ok(Step::Done(Vec::new(), identity))
            }
            (Mechanism::Gssapi, _) => self.gssapi(from, listener, exchange, message.to_vec()).await,
        }
    }

    /// The user with this name and password, if there is one.
    pub async fn check_password(&self, image: &MetadataImage, name: &str, password: &[u8]) -> Option<Principal> {
        self.plain(None, image, name, Secret::new(password)).await.map(|identity| identity.principal)
    }

    async fn scram_proof(
        &self,
        from: Origin,
        image: &MetadataImage,
        settings: &Settings,
        mechanism: ScramMechanism,
        (challenge, sent): (Challenge, Credential),
        message: &[u8],
    ) -> Result<Step, &'static str> {
        let (name, security) = (challenge.first.name.clone(), &image.security);
        if !challenge.first.by_token {
            let last = challenge.verify(mechanism, &sent, message)?;
            // The password may have changed since the first message.
            let user = security.users.get(name.as_str()).filter(|user| user.credential(mechanism) == Some(&sent)).ok_or(WRONG_PASSWORD)?;
            let identity = Identity { principal: Principal::user(name), basis: Basis::User(user.id), valid_for: None };
            return Ok(Step::Done(last.into_bytes(), identity));
        }
        if !settings.delegation_token_enable {
            return Err("delegation.token.enable is false");
        }
        const NO_TOKEN: &str = "no such token, or it has expired";
        let password = STANDARD.encode(TokenKey::of(settings, security).ok_or(NO_TOKEN)?.hmac(&name).expose());
        let derive = move || credentials::of_password(mechanism, password.as_bytes(), sent.salt.expose(), sent.iterations);
        let last = challenge.verify(mechanism, &self.on_pool_for(from, derive).await, message)?;
        let now_ms = time::now_ms();
        let token = security.tokens.get(name.as_str()).filter(|token| !token.is_expired(now_ms)).ok_or(NO_TOKEN)?;
        let valid_for = Some(Duration::from_millis(token.expires_ms.abs_diff(now_ms)));
        let identity = Identity { principal: Principal::token_owner(&*token.owner), basis: Basis::Token(name.into()), valid_for };
        Ok(Step::Done(last.into_bytes(), identity))
    }

    /// Does the same work for a user who does not exist. Credentials of two mechanisms may have different passwords: the first one counts.
    async fn plain(&self, from: Origin, image: &MetadataImage, name: &str, password: Secret) -> Option<Identity> {
        let user = image.security.users.get(name);
        let made_up = (ScramMechanism::Sha256, credentials::made_up(image, ScramMechanism::Sha256, name));
        let (mechanism, stored) = user.and_then(|user| user.credentials().next()).map_or(made_up, |(by, stored)| (by, stored.clone()));
        let mark = self.pepper.map(|pepper| Hash::Sha256.sign(&[&pepper, stored.stored_key.expose()].concat(), password.expose()));
        let is_remembered = || self.checked.borrow().get(name).zip(mark.as_ref()).is_some_and(|(known, mark)| known.matches(mark));
        if !is_remembered() {
            let job = self.pool.start(from).await;
            // After a restart all clients of a user wait here together.
            if !is_remembered() {
                let fits =
                    move || credentials::of_password(mechanism, password.expose(), stored.salt.expose(), stored.iterations) == stored;
                blocking::compute(fits).await.then_some(())?;
                let mut checked = self.checked.borrow_mut();
                if checked.len() >= CHECKED_PASSWORDS_MAX {
                    checked.clear();
                }
                checked.extend(mark.as_ref().map(|mark| (name.into(), Secret::new(mark))));
            }
            drop(job);
        }
        Some(Identity { principal: Principal::user(name), basis: Basis::User(user?.id), valid_for: None })
    }

    async fn bearer(&self, from: Origin, listener: &str, message: &[u8]) -> Result<Identity, Refusal> {
        let (acts_as, token) = sasl_messages::bearer(message)?;
        // CVE-2026-110985: without keys nobody gets in.
        let provider = self.providers.of_listener(listener).ok_or("this listener has no keys for OAUTHBEARER")?;
        let check = || {
            let (provider, token, now_ms) = (Arc::clone(provider), token.to_owned(), time::now_ms());
            self.on_pool_for(from, move || provider.check(&token, now_ms))
        };
        let mut outcome = check().await;
        if outcome.as_ref().is_err_and(|reason| *reason == super::oauth_jwt::UNKNOWN_KEY) {
            provider.refresh().await;
            outcome = check().await;
        }
        let (principal, valid_for) = outcome?;
        // CVE-2017-12610.
        if acts_as.is_some_and(|other| other != principal.name()) {
            return Err(Refusal::of(principal.name().to_owned(), "the authorization id differs from the token's subject"));
        }
        Ok(Identity { principal, basis: Basis::Provider, valid_for: Some(valid_for) })
    }

    /// At most once a minute, because it visits all rules.
    fn warn_of_unknown_groups(&self, image: &MetadataImage, listener: &str, principal: &Principal) {
        let is_due = are_groups_unknown(principal.groups()) && self.group_warning.is_due(Duration::from_secs(60));
        if is_due && groups::has_denial(&image.security.acls, principal.groups()) {
            let user = coreline_text::visible::visible(principal.name());
            tracing::warn!(
                "listener {listener} finds no claim with groups in the token of {user}, so every DENY for a group applies to it: check \
                 sasl.oauthbearer.groups.claim.name, and have the provider put that claim into all tokens"
            );
        }
    }

    async fn gssapi(&self, from: Origin, listener: &str, mut exchange: Exchange, message: Vec<u8>) -> Result<Step, Refusal> {
        let (answer, offered) = match exchange.offered.take() {
            None => self.on_kerberos_thread(from, listener, move |service| service.accept(&message)).await?,
            Some(mut offered) => match offered.take_offer() {
                Some(offer) => (offer, *offered),
                None => {
                    let identity = self.on_kerberos_thread(from, listener, move |service| service.finish(*offered, &message)).await?;
                    return Ok(Step::Done(Vec::new(), identity));
                }
            },
        };
        Ok(Step::Challenge(answer, Exchange { offered: Some(Box::new(offered)), ..exchange }))
    }

    async fn on_kerberos_thread<T: Send + 'static>(
        &self,
        from: Origin,
        listener: &str,
        check: impl FnOnce(&Service) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        const LATE: &str = "the ticket was not checked in time: too many logins wait, or the keytab or the data directory does not answer";
        let in_turn = async {
            let _job = self.tickets.start(from).await;
            self.kerberos.run(listener, check).await
        };
        let outcome = clock::within(KERBEROS_CHECK_WITHIN, in_turn).await.flatten();
        outcome.unwrap_or_else(|| Err(Refusal { is_undecided: true, ..LATE.into() }))
    }

    /// Runs work for a client on a pool thread, after that of earlier clients.
    pub async fn on_pool<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.on_pool_for(None, work).await
    }

    async fn on_pool_for<T: Send + 'static>(&self, from: Origin, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _job = self.pool.start(from).await;
        blocking::compute(work).await
    }
}

fn random_bytes() -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    random::fill(&mut bytes).ok().map(|()| bytes)
}
