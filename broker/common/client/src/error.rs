//! `ClientError`: why a request failed, and whether a retry can help.

use std::io;
use std::time::Duration;

use coreline_wire::ErrorCode;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// None of the addresses could be reached.
    #[error("cannot reach any broker: {}", .tried.join("; "))]
    Unreachable {
        /// Each tried address with the reason.
        tried: Vec<String>,
    },
    /// A connection failed.
    #[error("{at}: {error}")]
    Io {
        /// The broker's address.
        at: String,
        /// What happened.
        error: io::Error,
    },
    /// One side does not accept the other in TLS.
    #[error("{at}: {why}")]
    Tls {
        /// The broker's address.
        at: String,
        /// The reason, with advice.
        why: String,
    },
    /// The client is not let in, by SASL or by the operator socket.
    #[error("{at}: {why}")]
    Login {
        /// The broker's address.
        at: String,
        /// The reason, with advice.
        why: String,
    },
    /// The response timed out.
    #[error("{at}: no response to {api} within {} s", .after.as_secs_f32())]
    Timeout {
        /// The broker's address.
        at: String,
        /// The API that was called.
        api: String,
        /// The timeout.
        after: Duration,
    },
    /// The broker does not support the API, or no common version exists.
    #[error("{at}: {}", unsupported(.api, .theirs, .ours))]
    Unsupported {
        /// The broker's address.
        at: String,
        /// The API's name.
        api: String,
        /// Lowest and highest version that the broker supports.
        theirs: Option<(i16, i16)>,
        /// Lowest and highest version that this client supports.
        ours: (i16, i16),
    },
    /// The response violates the protocol.
    #[error("{at}: {why}")]
    Protocol {
        /// The broker's address.
        at: String,
        /// What is wrong with it.
        why: String,
    },
    /// The broker returned an error.
    #[error("{what}: {code}{}", .message.as_ref().map_or(String::new(), |m| format!(": {m}")))]
    Kafka {
        /// The failed operation or its object.
        what: String,
        /// Kafka's error code.
        code: ErrorCode,
        /// The broker's error message.
        message: Option<String>,
    },
    /// The topic does not exist.
    #[error("topic '{topic}' does not exist")]
    NoTopic {
        /// Its name.
        topic: String,
    },
    /// Interrupted by the user.
    #[error("interrupted")]
    Interrupted,
}

/// The failure of a request is that of each name in it.
impl Clone for ClientError {
    fn clone(&self) -> ClientError {
        use ClientError::{Interrupted, Io, Kafka, Login, NoTopic, Protocol, Timeout, Tls, Unreachable, Unsupported};
        match self {
            Unreachable { tried } => Unreachable { tried: tried.clone() },
            Io { at, error } => Io { at: at.clone(), error: io::Error::new(error.kind(), error.to_string()) },
            Tls { at, why } => Tls { at: at.clone(), why: why.clone() },
            Login { at, why } => Login { at: at.clone(), why: why.clone() },
            Timeout { at, api, after } => Timeout { at: at.clone(), api: api.clone(), after: *after },
            Unsupported { at, api, theirs, ours } => Unsupported { at: at.clone(), api: api.clone(), theirs: *theirs, ours: *ours },
            Protocol { at, why } => Protocol { at: at.clone(), why: why.clone() },
            Kafka { what, code, message } => Kafka { what: what.clone(), code: *code, message: message.clone() },
            NoTopic { topic } => NoTopic { topic: topic.clone() },
            Interrupted => Interrupted,
        }
    }
}

fn unsupported(api: &str, theirs: &Option<(i16, i16)>, ours: &(i16, i16)) -> String {
    match theirs {
        None => format!("this cluster does not support {api}"),
        Some((low, high)) => {
            format!("no common version of {api}: the broker supports {low} to {high}, this client {} to {}", ours.0, ours.1)
        }
    }
}

impl ClientError {
    /// Converts an error code of a response to a result; `what` is called only for errors.
    pub fn check(code: i16, message: Option<&str>, what: impl FnOnce() -> String) -> Result<(), ClientError> {
        match code {
            0 => Ok(()),
            _ => Err(ClientError::kafka(code, message, what())),
        }
    }

    /// Converts an error code of a response to an error.
    pub fn kafka(code: i16, message: Option<&str>, what: String) -> ClientError {
        ClientError::Kafka {
            what,
            code: ErrorCode::from_code(code),
            message: message.filter(|m| !m.is_empty()).map(|m| m.trim_end_matches('.').to_string()),
        }
    }

    /// Whether the same request may succeed later or on another broker; true for lost connections.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Io { .. } | ClientError::Unreachable { .. } | ClientError::Timeout { .. } => true,
            ClientError::Kafka { code, .. } => code.is_retriable(),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_who_what_and_why() {
        let refused = ClientError::check(3, Some("gone"), || "topic x".into()).expect_err("an error code");
        assert_eq!(refused.to_string(), "topic x: UNKNOWN_TOPIC_OR_PARTITION(3): gone");
        assert!(refused.is_retriable());
        assert!(ClientError::check(0, None, || unreachable!()).is_ok());
        let old = ClientError::Unsupported { at: "h:1".into(), api: "Fetch".into(), theirs: Some((0, 3)), ours: (4, 12) };
        assert_eq!(old.to_string(), "h:1: no common version of Fetch: the broker supports 0 to 3, this client 4 to 12");
        let none = ClientError::Unsupported { at: "h:1".into(), api: "Fetch".into(), theirs: None, ours: (4, 12) };
        assert_eq!(none.to_string(), "h:1: this cluster does not support Fetch");
    }
}
