//! `Secret`: bytes that must never be shown, such as a stored key or a password.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::hmac;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Bytes that `Debug` hides. They have no `Display`; only the metadata log and the port between nodes get them, through serde.
#[derive(Clone, Eq)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    /// Keeps a copy of the bytes.
    pub fn new(bytes: impl AsRef<[u8]>) -> Secret {
        Secret(Arc::from(bytes.as_ref()))
    }

    /// The bytes, to compute with.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Compares in a time that does not depend on where the bytes differ (CVE-2021-38153).
    pub fn matches(&self, other: &[u8]) -> bool {
        // The library compares only signatures in constant time.
        let key = hmac::Key::new(hmac::HMAC_SHA256, &[]);
        hmac::verify(&key, other, hmac::sign(&key, &self.0).as_ref()).is_ok()
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.matches(&other.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0[..].serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
        Vec::<u8>::deserialize(deserializer).map(Secret::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cve_2021_38153_a_secret_matches_only_itself_and_is_never_shown() {
        let secret = Secret::new("abc");
        assert!(secret.matches(b"abc"));
        for other in ["", "ab", "abd", "abcd", "abc\0"] {
            assert!(!secret.matches(other.as_bytes()), "{other:?}");
        }
        assert_eq!(format!("{:?}", Some(secret)), "Some([hidden])");
    }
}
