//! The keys and signatures of SCRAM (RFC 5802, section 3), for the command line's client and for the broker.

use std::num::NonZeroU32;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use aws_lc_rs::{digest, hmac, pbkdf2};

/// Characters of a salt. Kafka's tools make salts of the same form.
pub const SALT_CHARS: usize = 25;
/// Coreline's empty tagged field in AlterUserScramCredentials: the request replaces or deletes one user as a whole.
pub const WHOLE_USER_TAG: i32 = 17_270;

/// The hash function of a variant of SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Hash {
    /// Name of the SASL mechanism.
    pub fn mechanism(self) -> &'static str {
        match self {
            Hash::Sha256 => "SCRAM-SHA-256",
            Hash::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The salted password. Takes about a millisecond per 4,096 iterations, and more on older processors.
    pub fn salted(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Hash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Hash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.hmac().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
        salted
    }

    /// The key that the client proves to know.
    pub fn client_key(self, salted: &[u8]) -> Vec<u8> {
        self.sign(salted, b"Client Key")
    }

    /// What the broker keeps of the client's key.
    pub fn stored_key(self, client_key: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac().digest_algorithm(), client_key).as_ref().to_vec()
    }

    /// The key that the broker proves to know.
    pub fn server_key(self, salted: &[u8]) -> Vec<u8> {
        self.sign(salted, b"Server Key")
    }

    /// The HMAC of a message.
    pub fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac(), key), message).as_ref().to_vec()
    }

    /// Turns a client's key into its proof for these messages, and a proof back into the key.
    pub fn mask(self, key_or_proof: &[u8], stored_key: &[u8], messages: &[u8]) -> Vec<u8> {
        self.sign(stored_key, messages).iter().zip(key_or_proof).map(|(a, b)| a ^ b).collect()
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Hash::Sha256 => hmac::HMAC_SHA256,
            Hash::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

/// Digits and small letters from random bytes, for salts and nonces.
pub fn letters(random: &[u8]) -> String {
    random.iter().filter_map(|byte| char::from_digit(u32::from(*byte) % 36, 36)).collect()
}

/// A new salt or nonce.
pub fn random_letters() -> Result<String, String> {
    let mut random = [0; SALT_CHARS];
    SystemRandom::new().fill(&mut random).map(|()| letters(&random)).map_err(|_| "the system gives no random numbers".to_owned())
}
