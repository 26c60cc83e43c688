//! The public keys of an identity provider, read from a JSON Web Key Set (RFC 7517), and the check of a signature against them.

use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

/// Most keys of a set; a larger one is refused.
const KEYS_MAX: usize = 1000;
/// Most keys that are tried for one token, which matters if it names none.
const TRIES_MAX: usize = 8;
/// Shortest RSA modulus in bytes.
const RSA_BYTES_MIN: usize = 256;

/// The keys of a set that can check signatures.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm for this key, if the set names one.
    algorithm: Option<String>,
    public: Public,
}

#[derive(Debug, PartialEq, Eq)]
enum Public {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl KeySet {
    /// Reads a set. Keys for encryption, symmetric keys and those of other types are left out.
    pub(super) fn parse(text: &str) -> Result<KeySet, String> {
        let set: Value = serde_json::from_str(text).map_err(|error| format!("is not JSON: {error}"))?;
        let keys = set.get("keys").and_then(Value::as_array).ok_or("is not a JSON Web Key Set: it has no list \"keys\"")?;
        if keys.len() > KEYS_MAX {
            return Err(format!("has more than {KEYS_MAX} keys"));
        }
        Ok(KeySet(keys.iter().filter_map(Key::parse).collect()))
    }

    /// Number of keys.
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether one of the keys with this id made the signature; `None` if there is no such key.
    pub(super) fn verify(&self, id: Option<&str>, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<bool> {
        let mut named = self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id).take(TRIES_MAX).peekable();
        named.peek()?;
        Some(named.any(|key| key.verify(algorithm, message, signature)))
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Key> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        // Some providers write the sign of a Java integer.
        let number = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let coordinate = |name: &str, len: usize| number(name).and_then(|n| Some([vec![0; len.checked_sub(n.len())?], n].concat()));
        let point = |len: usize| Some([vec![4], coordinate("x", len)?, coordinate("y", len)?].concat());
        let verifies = |operations: &Value| operations.as_array().is_some_and(|all| all.iter().any(|operation| operation == "verify"));
        if key.get("use").is_some_and(|purpose| purpose != "sig") || key.get("key_ops").is_some_and(|operations| !verifies(operations)) {
            return None;
        }
        let public = match (text("kty")?, text("crv")) {
            ("RSA", _) => Public::Rsa { n: number("n").filter(|n| n.len() >= RSA_BYTES_MIN)?, e: number("e")? },
            ("EC", Some("P-256")) => Public::P256(point(32)?),
            ("EC", Some("P-384")) => Public::P384(point(48)?),
            ("EC", Some("P-521")) => Public::P521(point(66)?),
            ("OKP", Some("Ed25519")) => Public::Ed25519(bytes("x")?),
            _ => return None,
        };
        Some(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), public })
    }

    fn verify(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return false;
        }
        let outcome = match (&self.public, algorithm) {
            (Public::Rsa { n, e }, _) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            (Public::P256(key), "ES256") => UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, key).verify(message, signed),
            (Public::P384(key), "ES384") => UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, key).verify(message, signed),
            (Public::P521(key), "ES512") => UnparsedPublicKey::new(&signature::ECDSA_P521_SHA512_FIXED, key).verify(message, signed),
            (Public::Ed25519(key), "EdDSA") => UnparsedPublicKey::new(&signature::ED25519, key).verify(message, signed),
            _ => return false,
        };
        outcome.is_ok()
    }
}
