//! The client's side of a SASL login on an open connection. With SCRAM the broker has to prove too that it knows the user.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_auth::scram::{self, Hash};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};

use super::connection::Connection;
use super::sasl::Sasl;
use super::{ClientError, text};
use crate::password;

/// Rounds of PBKDF2 that a broker may ask for. Fewer would make it cheap to guess the password from the proof.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;

/// Logs in, and returns the lifetime of the session if it has one. Each answer may take `wait`.
pub(super) fn log_in(connection: &mut Connection, sasl: &Sasl, wait: Duration) -> Result<Option<Duration>, ClientError> {
    let mut login = Login { connection, wait };
    login.handshake(sasl.mechanism())?;
    let last = match sasl {
        Sasl::Plain { user, password } => login.say(format!("\0{user}\0{password}"))?,
        Sasl::Scram { hash, user, password, by_token } => login.scram(*hash, user, password, *by_token)?,
        Sasl::OAuthBearer { file } => {
            let token = password::of_file(Path::new(file)).map_err(|why| login.refused(format!("no OAuth token: {why}")))?;
            let answer = login.say(format!("n,,\u{1}auth=Bearer {}\u{1}\u{1}", token.trim()))?;
            // Kafka says why it refuses the token, and fails the login when that is acknowledged.
            if answer.auth_bytes.is_empty() { answer } else { login.say("\u{1}".into())? }
        }
    };
    Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
}

struct Login<'a> {
    connection: &'a mut Connection,
    wait: Duration,
}

impl Login<'_> {
    fn handshake(&mut self, mechanism: &str) -> Result<(), ClientError> {
        let sent = self.connection.send(|_| SaslHandshakeRequest::default().with_mechanism(text(mechanism)))?;
        let answer = self.connection.receive::<SaslHandshakeRequest>(sent, self.wait)?;
        let offered: Vec<&str> = answer.mechanisms.iter().map(|name| name.as_str()).collect();
        Err(self.refused(match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => return Ok(()),
            ErrorCode::IllegalSaslState => "this listener has no SASL; set security.protocol to PLAINTEXT or SSL".into(),
            code => format!("{code}: {mechanism} is not offered; set sasl.mechanism to one of {}", offered.join(", ")),
        }))
    }

    fn say(&mut self, message: String) -> Result<SaslAuthenticateResponse, ClientError> {
        let sent = self.connection.send(|_| SaslAuthenticateRequest::default().with_auth_bytes(message.into()))?;
        let answer = self.connection.receive::<SaslAuthenticateRequest>(sent, self.wait)?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => Ok(answer),
            code => Err(self.refused(format!("{code}: {}", answer.error_message.as_deref().unwrap_or("the login was refused")))),
        }
    }

    fn scram(&mut self, hash: Hash, user: &str, password: &str, by_token: bool) -> Result<SaslAuthenticateResponse, ClientError> {
        let own_nonce = scram::random_letters().map_err(|why| self.refused(why))?;
        let extension = if by_token { ",tokenauth=true" } else { "" };
        let first = format!("n={},r={own_nonce}{extension}", user.replace('=', "=3D").replace(',', "=2C"));
        let challenge = String::from_utf8_lossy(&self.say(format!("n,,{first}"))?.auth_bytes).into_owned();
        let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.len() > own_nonce.len() && nonce.starts_with(&own_nonce));
        let salt = field("s=").and_then(|salt| STANDARD.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse().ok()).filter(|count| ITERATIONS.contains(count));
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err(self.refused("the broker's SCRAM message has a wrong nonce, salt or number of iterations".into()));
        };
        let (salted, signed) = (hash.salted(password.as_bytes(), &salt, iterations), format!("c=biws,r={nonce}"));
        let (key, messages) = (hash.client_key(&salted), format!("{first},{challenge},{signed}"));
        let proof = hash.mask(&key, &hash.stored_key(&key), messages.as_bytes());
        let last = self.say(format!("{signed},p={}", STANDARD.encode(proof)))?;
        let expected = format!("v={}", STANDARD.encode(hash.sign(&hash.server_key(&salted), messages.as_bytes())));
        if last.auth_bytes.split(|byte| *byte == b',').next() != Some(expected.as_bytes()) {
            return Err(self.refused("the broker could not prove that it knows the user: it may not be the one you think".into()));
        }
        Ok(last)
    }

    fn refused(&self, why: String) -> ClientError {
        ClientError::Login { at: self.connection.address().to_owned(), why }
    }
}
