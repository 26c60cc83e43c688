//! Makes credentials: from a password, from the salted password that a client sends, and for users who do not exist.

use coreline_auth::scram::{Hash, SALT_CHARS, letters};
use coreline_auth::secret::Secret;

use crate::limits::SCRAM_ITERATIONS;
use crate::metadata::MetadataImage;
use crate::metadata::security_users::{Credential, ScramMechanism};

/// The hash function of a mechanism.
pub fn hash(mechanism: ScramMechanism) -> Hash {
    match mechanism {
        ScramMechanism::Sha256 => Hash::Sha256,
        ScramMechanism::Sha512 => Hash::Sha512,
    }
}

/// The credential of a salted password.
pub fn of_salted(mechanism: ScramMechanism, salted: &[u8], salt: &[u8], iterations: u32) -> Credential {
    let hash = hash(mechanism);
    let (stored_key, server_key) = (hash.stored_key(&hash.client_key(salted)), hash.server_key(salted));
    Credential { salt: Secret::new(salt), iterations, stored_key: Secret::new(stored_key), server_key: Secret::new(server_key) }
}

/// The credential of a password. Takes milliseconds: not for a shard's thread.
pub fn of_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> Credential {
    of_salted(mechanism, &hash(mechanism).salted(password, salt, iterations), salt, iterations)
}

/// A credential that no password fits. Its salt looks like a real one and is the same on all nodes and at every try, so that a stranger
/// cannot tell whether a user exists.
pub(crate) fn made_up(image: &MetadataImage, mechanism: ScramMechanism, name: &str) -> Credential {
    // Without a secret there are no users either.
    let key = image.security.secret.as_ref().map_or(image.cluster_id.as_bytes(), Secret::expose);
    // Not SHA-512, which makes the HMACs of tokens from the same secret.
    let random = Hash::Sha256.sign(key, &[&[mechanism as u8], name.as_bytes()].concat());
    let salt = Secret::new(letters(&random[..SALT_CHARS]));
    // No hash is empty.
    Credential { salt, iterations: *SCRAM_ITERATIONS.start(), stored_key: Secret::new([]), server_key: Secret::new([]) }
}
