//! The structure of the requests for logins, credentials and delegation tokens, as in Kafka 4.1's message schemas.

use super::schema::{BYTES, Fields, I8, I32, I64, Kind, STRING, field, fields, structs};
use crate::api::ApiKey;

const PRINCIPALS: Kind = structs![field("principal_type", STRING), field("principal_name", STRING)];

pub(super) fn request(api: ApiKey) -> Option<Fields> {
    Some(match api {
        ApiKey::SaslHandshake => fields![field("mechanism", STRING)],
        ApiKey::SaslAuthenticate => fields![field("auth_bytes", BYTES)],
        ApiKey::CreateDelegationToken => fields![
            field("owner_principal_type", STRING).since(3).nullable(3),
            field("owner_principal_name", STRING).since(3).nullable(3),
            field("renewers", PRINCIPALS),
            field("max_lifetime_ms", I64),
        ],
        ApiKey::RenewDelegationToken => fields![field("hmac", BYTES), field("renew_period_ms", I64)],
        ApiKey::ExpireDelegationToken => fields![field("hmac", BYTES), field("expiry_time_period_ms", I64)],
        ApiKey::DescribeDelegationToken => fields![field("owners", PRINCIPALS).nullable(0)],
        ApiKey::AlterUserScramCredentials => fields![
            field("deletions", structs![field("name", STRING), field("mechanism", I8)]),
            field(
                "upsertions",
                structs![
                    field("name", STRING),
                    field("mechanism", I8),
                    field("iterations", I32),
                    field("salt", BYTES),
                    field("salted_password", BYTES)
                ],
            ),
        ],
        _ => return None,
    })
}
