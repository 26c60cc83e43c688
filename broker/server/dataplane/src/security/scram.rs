//! The broker's side of SCRAM (RFC 5802): reads the client's two messages and checks its proof. No I/O, no randomness.
//!
//! Each step consumes the one before it, so an exchange cannot be repeated. Names are used as they are, without SASLprep, as by Kafka's
//! clients. Errors are for the log and never repeat what the client sent.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::credentials::hash;
use super::planted::planted;
use super::sasl_messages::{sasl_name, split_header};
use crate::metadata::security_users::{Credential, ScramMechanism};

/// Longest first message in bytes, which is kept until the second one arrives.
const FIRST_BYTES_MAX: usize = 8 * 1024;

/// The client's first message.
#[derive(Debug)]
pub(super) struct ClientFirst {
    /// Name of the user, or id of the token.
    pub name: String,
    /// The extension `tokenauth=true` (KIP-48).
    pub by_token: bool,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Reads `n,[a=NAME],n=NAME,r=NONCE[,KEY=VALUE...]`.
    pub(super) fn parse(message: &[u8]) -> Result<ClientFirst, &'static str> {
        let text = std::str::from_utf8(message).ok().filter(|text| text.len() <= FIRST_BYTES_MAX);
        let text = text.ok_or("the first SCRAM message is too long or not UTF-8")?;
        let (acts_as, bare) = split_header(text)?;
        let mut fields = bare.split(',');
        let name = sasl_name(fields.next().and_then(|field| field.strip_prefix("n=")).ok_or("the first SCRAM message has no name")?)?;
        let is_nonce = |nonce: &&str| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic());
        let nonce =
            fields.next().and_then(|field| field.strip_prefix("r=")).filter(is_nonce).ok_or("the first SCRAM message has no nonce")?;
        let mut by_token = false;
        for field in fields {
            let (key, value) = field.split_once('=').ok_or("the first SCRAM message has a malformed extension")?;
            by_token |= key == "tokenauth" && value.eq_ignore_ascii_case("true");
        }
        // CVE-2017-12610.
        if acts_as.is_some_and(|other| other != name) {
            return Err("the authorization id differs from the user's name");
        }
        let header = text[..text.len() - bare.len()].to_owned();
        Ok(ClientFirst { name, by_token, header, bare: bare.to_owned(), nonce: nonce.to_owned() })
    }

    /// Answers with the salt. `own_nonce` is random and has no comma.
    pub(super) fn challenge(self, credential: &Credential, own_nonce: &str) -> Challenge {
        let nonce = format!("{}{own_nonce}", self.nonce);
        let message = format!("r={nonce},s={},i={}", STANDARD.encode(credential.salt.expose()), credential.iterations);
        Challenge { first: self, nonce, message }
    }
}

/// An exchange that waits for the client's proof.
#[derive(Debug)]
pub(super) struct Challenge {
    /// What the client has said.
    pub first: ClientFirst,
    nonce: String,
    /// The broker's first message.
    pub message: String,
}

impl Challenge {
    /// Checks `c=HEADER,r=NONCE[,KEY=VALUE...],p=PROOF` and returns the broker's last message.
    pub(super) fn verify(self, mechanism: ScramMechanism, credential: &Credential, message: &[u8]) -> Result<String, &'static str> {
        let text = std::str::from_utf8(message).map_err(|_| "the last SCRAM message is not UTF-8")?;
        let (signed, proof) = text.rsplit_once(",p=").ok_or("the last SCRAM message has no proof")?;
        let mut fields = signed.split(',');
        if fields.next().and_then(|field| field.strip_prefix("c=")) != Some(&STANDARD.encode(&self.first.header)) {
            return Err("the last SCRAM message does not repeat the header of the first");
        }
        // CVE-2024-56128.
        let nonce = fields.next().and_then(|field| field.strip_prefix("r=")).unwrap_or_default();
        if nonce != self.nonce && !(planted!(NonceByPrefix) && nonce.starts_with(&self.first.nonce)) {
            return Err(match nonce.strip_prefix(&self.first.nonce) == Some(&self.nonce) {
                true => "the client repeats its nonce, as librdkafka before 2.6.1 does: update it, or use PLAIN over TLS",
                false => "the last SCRAM message has another nonce than the broker sent",
            });
        }
        let (hash, stored_key) = (hash(mechanism), credential.stored_key.expose());
        let proof = STANDARD.decode(proof).map_err(|_| "the SCRAM proof is not base64")?;
        let messages = format!("{},{},{signed}", self.first.bare, self.message);
        let client_key = hash.mask(&proof, stored_key, messages.as_bytes());
        if !credential.stored_key.matches(&hash.stored_key(&client_key)) || proof.len() != client_key.len() {
            return Err(WRONG_PASSWORD);
        }
        Ok(format!("v={}", STANDARD.encode(hash.sign(credential.server_key.expose(), messages.as_bytes()))))
    }
}

/// The reason for a proof or password that does not fit.
pub(super) const WRONG_PASSWORD: &str = "wrong password, or no such user";
