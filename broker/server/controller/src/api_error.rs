//! The errors in the controller's answers: of one element of a request, and of a request that got no answer.

use coreline_wire::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

/// A Kafka error for one element of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiError {
    /// The code.
    pub code: ErrorCode,
    /// The error message, if there is one.
    pub message: Option<String>,
}

impl ApiError {
    /// An error with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> ApiError {
        ApiError { code, message: Some(message.into()) }
    }
}

/// The reason why the controller did not answer. Unless the variant rules it out, the request may still take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ControllerError {
    /// Too many requests wait for the controller; nothing was done.
    #[error("the controller has too many requests waiting")]
    Overloaded,
    /// This node does not lead the metadata quorum; nothing was done.
    #[error("this node is not the controller")]
    NotController,
    /// The deadline passed; the request may still take effect.
    #[error("the controller did not answer in time")]
    TimedOut,
    /// The broker is stopping.
    #[error("the controller is stopping")]
    Stopping,
    /// The metadata log failed; the process is about to end.
    #[error("the metadata log failed: {0}")]
    Failed(String),
}

impl ControllerError {
    /// The error code for an admin client, which retries after each of these codes. Some producers do not.
    pub fn code(&self) -> ErrorCode {
        match self {
            ControllerError::Overloaded | ControllerError::TimedOut => ErrorCode::RequestTimedOut,
            ControllerError::NotController | ControllerError::Stopping => ErrorCode::NotController,
            ControllerError::Failed(_) => ErrorCode::KafkaStorageError,
        }
    }
}

impl From<&ControllerError> for ApiError {
    fn from(error: &ControllerError) -> ApiError {
        ApiError::new(error.code(), error.to_string())
    }
}
