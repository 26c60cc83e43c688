//! The HMACs of delegation tokens (KIP-48). A client logs in by SCRAM with the token's id as name and its HMAC in base64 as password.

use coreline_auth::scram::Hash;
use coreline_auth::secret::Secret;

use crate::config::Settings;
use crate::metadata::security::SecurityImage;

/// The key of all tokens of a cluster.
#[derive(Clone, Debug)]
pub struct TokenKey(Secret);

impl TokenKey {
    /// `delegation.token.secret.key`, else the cluster's own secret. `None` while there has never been a token.
    pub fn of(settings: &Settings, image: &SecurityImage) -> Option<TokenKey> {
        let configured = settings.delegation_token_secret_key.as_deref().filter(|key| !key.is_empty());
        configured.map(Secret::new).or_else(|| image.secret.clone()).map(TokenKey)
    }

    /// The HMAC of a token.
    pub fn hmac(&self, id: &str) -> Secret {
        Secret::new(Hash::Sha512.sign(self.0.expose(), id.as_bytes()))
    }

    /// The id of the token with this HMAC. Visits all tokens: not for a shard's thread.
    pub fn find(&self, image: &SecurityImage, hmac: &[u8]) -> Option<String> {
        let wanted = (hmac.len() == HMAC_BYTES).then_some(hmac)?;
        image.tokens.iter().find(|(id, _)| self.hmac(id).matches(wanted)).map(|(id, _)| id.to_string())
    }
}

const HMAC_BYTES: usize = 64;
