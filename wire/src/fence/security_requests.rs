//! The structure of the requests for logins, credentials and delegation tokens, as in Kafka 4.1's message schemas.
//!
//! Callers: `requests`, which finds them by API.

use super::schema::{BYTES, I8, I32, I64, Kind, STRING, Struct, field, structs};

const PRINCIPALS: Kind = structs![field("principal_type", STRING), field("principal_name", STRING)];

pub(super) static SASL_HANDSHAKE: Struct = Struct { fields: &[field("mechanism", STRING)] };

pub(super) static SASL_AUTHENTICATE: Struct = Struct { fields: &[field("auth_bytes", BYTES)] };

pub(super) static CREATE_DELEGATION_TOKEN: Struct = Struct {
    fields: &[
        field("owner_principal_type", STRING).since(3).nullable(3),
        field("owner_principal_name", STRING).since(3).nullable(3),
        field("renewers", PRINCIPALS),
        field("max_lifetime_ms", I64),
    ],
};

pub(super) static RENEW_DELEGATION_TOKEN: Struct = Struct { fields: &[field("hmac", BYTES), field("renew_period_ms", I64)] };

pub(super) static EXPIRE_DELEGATION_TOKEN: Struct = Struct { fields: &[field("hmac", BYTES), field("expiry_time_period_ms", I64)] };

pub(super) static DESCRIBE_DELEGATION_TOKEN: Struct = Struct { fields: &[field("owners", PRINCIPALS).nullable(0)] };

pub(super) static ALTER_USER_SCRAM_CREDENTIALS: Struct = Struct {
    fields: &[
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
};
