//! `Answer`: a response with JSON, and `Refusal`: an error in the shape that Confluent's clients read. Pure.

use coreline_client::ClientError;
use coreline_client::schemas::SchemaError;
use coreline_registry::RegistryError;
use coreline_wire::ErrorCode;
use serde::Serialize;
use serde_json::json;

use super::limits::MEMORY_BYTES_MAX;
use super::raw::Object;

pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
}

impl Answer {
    pub(super) fn of(value: &impl Serialize) -> Answer {
        Answer::of_text(serde_json::to_vec(value).expect("all keys are strings"))
    }

    pub(super) fn of_text(body: impl Into<Vec<u8>>) -> Answer {
        Answer { status: 200, body: body.into() }
    }
}

impl From<Object> for Answer {
    fn from(object: Object) -> Answer {
        Answer::of_text(object.end())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// An HTTP status, or one with two more digits.
    pub(super) code: u32,
    pub(super) message: String,
}

impl Refusal {
    pub(super) fn new(code: u32, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }

    pub(super) fn no_memory() -> Refusal {
        let why =
            format!("This needs more than is left of the port's {} MiB of memory. Try again, or ask for less.", MEMORY_BYTES_MAX >> 20);
        Refusal::new(503, why)
    }

    pub(super) fn no_topic(topic: &str) -> Refusal {
        Refusal::new(40401, format!("Topic '{topic}' not found."))
    }

    pub(super) fn status(&self) -> u16 {
        u16::try_from(if self.code < 1000 { self.code } else { self.code / 100 }).unwrap_or(500)
    }

    /// Says where in the request the trouble is.
    pub(super) fn at(self, place: &str) -> Refusal {
        Refusal { message: format!("{place}: {}", self.message), ..self }
    }
}

impl From<Refusal> for Answer {
    fn from(refusal: Refusal) -> Answer {
        Answer { status: refusal.status(), ..Answer::of(&json!({ "error_code": refusal.code, "message": refusal.message })) }
    }
}

impl From<RegistryError> for Refusal {
    fn from(error: RegistryError) -> Refusal {
        Refusal::new(error.code.number(), error.message)
    }
}

impl From<SchemaError> for Refusal {
    fn from(error: SchemaError) -> Refusal {
        match error {
            SchemaError::Refused(error) => error.into(),
            SchemaError::Client(error) => error.into(),
        }
    }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Refusal {
        let code = match &error {
            ClientError::Login { .. } => return Refusal::new(401, "The broker no longer accepts this login."),
            ClientError::NoTopic { topic } => return Refusal::no_topic(topic),
            ClientError::Kafka { code, .. } => of_kafka(*code),
            ClientError::Protocol { .. } | ClientError::Tls { .. } => 502,
            _ => 503,
        };
        Refusal::new(code, error.to_string())
    }
}

fn of_kafka(code: ErrorCode) -> u32 {
    use ErrorCode as E;
    match code {
        E::TopicAuthorizationFailed | E::GroupAuthorizationFailed | E::ClusterAuthorizationFailed => 40301,
        E::MessageTooLarge | E::RecordListTooLarge | E::OffsetMetadataTooLarge | E::InvalidCommitOffsetSize => 413,
        E::InvalidRecord | E::InvalidTimestamp | E::InvalidTopicException | E::InvalidGroupId | E::InvalidRequest | E::PolicyViolation => {
            422
        }
        E::GroupIdNotFound => 404,
        E::ThrottlingQuotaExceeded => 429,
        code if code.is_retriable() => 503,
        _ => 50002,
    }
}

/// A text of the client, short enough for a message.
pub(super) fn shown(text: &str) -> String {
    match text.char_indices().nth(80) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
