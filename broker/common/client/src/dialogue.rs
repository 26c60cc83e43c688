//! `Dialogue`: the client's messages of a SASL login, without a socket. With SCRAM and Kerberos the broker has to prove itself too.
//!
//! With Kerberos the first message blocks while the KDC is asked for a ticket.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coreline_auth::kerberos::{Attempt, Cause};
use coreline_auth::scram::{self, Hash};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse};

use super::password;
use super::sasl::Sasl;
use super::text;

/// Rounds of PBKDF2 that a broker may ask for. Fewer would make it cheap to guess the password from the proof.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;

/// The logins of one connection. Each further connection takes a clone. Errors are sentences, and `Debug` shows no secret.
pub struct Dialogue {
    sasl: Arc<Sasl>,
    /// Shared, because it takes milliseconds to compute.
    salted: Arc<OnceLock<Salted>>,
    /// The broker's host, which is a part of its Kerberos principal.
    host: String,
    awaited: Awaited,
    /// The last failure may be over at the next login.
    may_pass: bool,
}

struct Salted {
    salt: Vec<u8>,
    iterations: u32,
    password: Vec<u8>,
}

/// What the broker's next message has to be.
enum Awaited {
    Verdict,
    VerdictOnToken,
    Challenge { first: String, own_nonce: String },
    Signature(String),
    Kerberos(Attempt),
}

/// What follows a message of the broker.
pub enum Step {
    /// Another request.
    Say(SaslAuthenticateRequest),
    /// The client is logged in. If its session has an end, it should log in again after this time (KIP-368).
    Done(Option<Duration>),
}

impl Dialogue {
    /// A login that has not begun.
    pub fn new(sasl: Sasl) -> Dialogue {
        Dialogue { sasl: Arc::new(sasl), salted: Arc::default(), host: String::new(), awaited: Awaited::Verdict, may_pass: false }
    }

    /// The same for the broker on this host. Only Kerberos needs it.
    #[must_use]
    pub fn to(&self, host: &str) -> Dialogue {
        Dialogue { host: host.to_owned(), ..self.clone() }
    }

    /// After a failure: whether another login may succeed, because the KDC was away or the ticket was for an old key.
    pub(super) fn may_pass(&self) -> bool {
        self.may_pass
    }

    /// The first request of a login.
    pub fn handshake(&self) -> SaslHandshakeRequest {
        SaslHandshakeRequest::default().with_mechanism(text(self.sasl.mechanism()))
    }

    /// Takes the answer to [`Dialogue::handshake`].
    pub fn begin(&mut self, answer: &SaslHandshakeResponse) -> Result<Step, String> {
        let (mechanism, offered): (_, Vec<&str>) = (self.sasl.mechanism(), answer.mechanisms.iter().map(|name| name.as_str()).collect());
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            ErrorCode::IllegalSaslState => return Err("this listener has no SASL; set security.protocol to PLAINTEXT or SSL".into()),
            code => return Err(format!("{code}: {mechanism} is not offered; set sasl.mechanism to one of {}", offered.join(", "))),
        }
        let bearer = |token: &str| (format!("n,,\u{1}auth=Bearer {}\u{1}\u{1}", token.trim()), Awaited::VerdictOnToken);
        let (message, awaited) = match &*self.sasl {
            Sasl::Plain { user, password } => (format!("\0{user}\0{password}"), Awaited::Verdict),
            Sasl::Scram { user, by_token, .. } => {
                let (own_nonce, extension) = (scram::random_letters()?, if *by_token { ",tokenauth=true" } else { "" });
                let first = format!("n={},r={own_nonce}{extension}", user.replace('=', "=3D").replace(',', "=2C"));
                (format!("n,,{first}"), Awaited::Challenge { first, own_nonce })
            }
            Sasl::Bearer { token } => bearer(token),
            Sasl::OAuthBearer { file } => {
                let token = password::of_file(Path::new(file)).map_err(|why| format!("no OAuth token: {why}"))?;
                bearer(&token)
            }
            Sasl::Kerberos(initiator) => {
                let begun = initiator.begin(&self.host).inspect_err(|failure| self.may_pass = failure.cause == Cause::NoKdc);
                let (message, attempt) = begun.map_err(|failure| format!("Kerberos: {failure}"))?;
                return Ok(self.say(message, Awaited::Kerberos(attempt)));
            }
        };
        Ok(self.say(message, awaited))
    }

    /// Takes the answer to a [`Step::Say`].
    pub fn hear(&mut self, answer: &SaslAuthenticateResponse) -> Result<Step, String> {
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            code => {
                self.may_pass = matches!(&self.awaited, Awaited::Kerberos(attempt) if attempt.refused());
                return Err(format!("{code}: {}", answer.error_message.as_deref().unwrap_or("the login was refused")));
            }
        }
        if let Awaited::Kerberos(attempt) = &mut self.awaited
            && let Some(message) = attempt.hear(&answer.auth_bytes).map_err(|failure| format!("Kerberos: {failure}"))?
        {
            return Ok(Step::Say(SaslAuthenticateRequest::default().with_auth_bytes(message.into())));
        }
        let said = String::from_utf8_lossy(&answer.auth_bytes);
        let (message, awaited) = match (&self.awaited, &*self.sasl) {
            // Kafka says why it refuses the token, and fails the login when that is acknowledged.
            (Awaited::VerdictOnToken, _) if !said.is_empty() => ("\u{1}".into(), Awaited::Verdict),
            (Awaited::Challenge { first, own_nonce }, Sasl::Scram { hash, password, .. }) => {
                self.prove(*hash, password, first, own_nonce, &said)?
            }
            (Awaited::Signature(expected), _) if said.split(',').next() != Some(expected) => {
                return Err("the broker could not prove that it knows the user: it may not be the one you think".into());
            }
            _ => {
                self.awaited = Awaited::Verdict;
                let lifetime = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
                return Ok(Step::Done(lifetime.map(|lifetime| lifetime / 4 * 3)));
            }
        };
        Ok(self.say(message, awaited))
    }

    fn say(&mut self, message: impl Into<Bytes>, awaited: Awaited) -> Step {
        self.awaited = awaited;
        Step::Say(SaslAuthenticateRequest::default().with_auth_bytes(message.into()))
    }

    fn prove(&self, hash: Hash, password: &str, first: &str, own_nonce: &str, challenge: &str) -> Result<(String, Awaited), String> {
        let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.len() > own_nonce.len() && nonce.starts_with(own_nonce));
        let salt = field("s=").and_then(|salt| STANDARD.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse().ok()).filter(|count| ITERATIONS.contains(count));
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err("the broker's SCRAM message has a wrong nonce, salt or number of iterations".into());
        };
        let compute = || hash.salted(password.as_bytes(), &salt, iterations);
        let known = self.salted.get_or_init(|| Salted { salt: salt.clone(), iterations, password: compute() });
        let salted = if known.salt == salt && known.iterations == iterations { known.password.clone() } else { compute() };
        let signed = format!("c=biws,r={nonce}");
        let (key, messages) = (hash.client_key(&salted), format!("{first},{challenge},{signed}"));
        let proof = hash.mask(&key, &hash.stored_key(&key), messages.as_bytes());
        let expected = format!("v={}", STANDARD.encode(hash.sign(&hash.server_key(&salted), messages.as_bytes())));
        Ok((format!("{signed},p={}", STANDARD.encode(proof)), Awaited::Signature(expected)))
    }
}

/// A login that is under way belongs to its connection, so a clone begins anew.
impl Clone for Dialogue {
    fn clone(&self) -> Dialogue {
        let (sasl, salted) = (Arc::clone(&self.sasl), Arc::clone(&self.salted));
        Dialogue { sasl, salted, host: self.host.clone(), awaited: Awaited::Verdict, may_pass: false }
    }
}

impl fmt::Debug for Dialogue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sasl.fmt(f)
    }
}
