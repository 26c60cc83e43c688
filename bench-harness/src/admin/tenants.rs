//! Requests of the set-up about other clients: the quota of a client id, and users of SCRAM-SHA-256.

use std::io;
use std::num::NonZeroU32;

use aws_lc_rs::{digest, pbkdf2};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterUserScramCredentialsRequest};

use super::{Admin, check};

/// The code of the mechanism.
const SCRAM_SHA_256: i8 = 1;
/// Kafka's default, and the fewest that it accepts.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");

impl Admin {
    /// Sets `producer_byte_rate` of a client id; `None` removes it.
    pub(crate) fn set_produce_quota(&mut self, client_id: &str, bytes_per_s: Option<u32>) -> io::Result<()> {
        let entity = EntityData::default().with_entity_type("client-id".into()).with_entity_name(Some(client_id.to_owned().into()));
        let change = OpData::default()
            .with_key("producer_byte_rate".into())
            .with_value(bytes_per_s.map_or(0.0, f64::from))
            .with_remove(bytes_per_s.is_none());
        let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change]);
        let answer = self.call(ApiKey::AlterClientQuotas, &AlterClientQuotasRequest::default().with_entries(vec![entry]))?;
        answer.entries.iter().try_for_each(|entry| check("changing a quota", entry.error_code))
    }

    /// The name is the salt, so the password has to be random.
    pub(crate) fn create_user(&mut self, user: &str, password: &str) -> io::Result<()> {
        let mut salted = vec![0; digest::SHA256_OUTPUT_LEN];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, user.as_bytes(), password.as_bytes(), &mut salted);
        let credential = ScramCredentialUpsertion::default()
            .with_name(user.to_owned().into())
            .with_mechanism(SCRAM_SHA_256)
            .with_iterations(ITERATIONS.get().cast_signed())
            .with_salt(user.to_owned().into())
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
        let answer = self.call(ApiKey::AlterUserScramCredentials, &request)?;
        answer.results.iter().try_for_each(|result| check("creating a user", result.error_code))
    }

    /// A missing user is not an error.
    pub(crate) fn delete_user(&mut self, user: &str) -> io::Result<()> {
        let deletion = ScramCredentialDeletion::default().with_name(user.to_owned().into()).with_mechanism(SCRAM_SHA_256);
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        let answer = self.call(ApiKey::AlterUserScramCredentials, &request)?;
        let mut codes = answer.results.iter().map(|result| result.error_code).filter(|code| *code != ErrorCode::ResourceNotFound.code());
        codes.try_for_each(|code| check("deleting a user", code))
    }
}
