//! `Trouble`: an error with the cluster that it came from, and whether a running migration waits it out.

use coreline_client::ClientError;
use coreline_reports::failure::Failure;
use coreline_wire::ErrorCode;

pub(crate) type Outcome<T> = Result<T, Trouble>;

/// How an error of the target begins.
pub(crate) const TARGET: &str = "target: ";

/// See the module documentation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    /// It may be gone at the next try.
    #[error("{0}")]
    Passing(String),
    /// A later command has taken the topics over.
    #[error("another command has taken over, so this one ends")]
    Replaced,
    #[error("{}", .0.sentence().unwrap_or_default())]
    Final(Failure),
}

impl Trouble {
    pub(crate) fn failed(why: impl Into<String>) -> Trouble {
        Trouble::Final(Failure::Failed(why.into()))
    }

    pub(crate) fn of(error: ClientError, word: impl Fn(&str) -> String) -> Trouble {
        let why = word(&error.to_string());
        match error {
            ClientError::Kafka { code: ErrorCode::ProducerFenced, .. } => Trouble::Replaced,
            ClientError::NoTopic { .. } | ClientError::Kafka { code: ErrorCode::BrokerNotAvailable, .. } => Trouble::Passing(why),
            _ if error.is_retriable() => Trouble::Passing(why),
            _ => Trouble::failed(why),
        }
    }
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Trouble {
        Trouble::Final(failure)
    }
}

/// The only error of the system that a copy meets by itself.
impl From<std::io::Error> for Trouble {
    fn from(error: std::io::Error) -> Trouble {
        Trouble::failed(format!("cannot start a thread: {error}"))
    }
}

impl From<Trouble> for Failure {
    fn from(trouble: Trouble) -> Failure {
        if let Trouble::Final(failure) = trouble { failure } else { Failure::Failed(trouble.to_string()) }
    }
}

/// Names the cluster in an error.
pub(crate) trait OnSide<T> {
    fn on_source(self) -> Outcome<T>;
    fn on_target(self) -> Outcome<T>;
}

impl<T> OnSide<T> for Result<T, ClientError> {
    fn on_source(self) -> Outcome<T> {
        self.map_err(|error| Trouble::of(error, |why| format!("source: {}", reword(why))))
    }

    fn on_target(self) -> Outcome<T> {
        self.map_err(|error| Trouble::of(error, |why| format!("{TARGET}{why}")))
    }
}

/// Names the source in a mistake in its options.
pub fn of_source(failure: Failure) -> Failure {
    Failure::Usage(format!("source: {}", reword(failure.sentence().unwrap_or_default())))
}

/// Advice about a connection, with the names of the source's options.
fn reword(advice: &str) -> String {
    let names = [(" --brokers", " --from"), (" --tls", " --from-tls"), (" -U ", " --from-user "), (" -F", " --from-config")];
    names.iter().fold(advice.replace(" -X ", " --from-property "), |text, (usual, own)| text.replace(usual, own))
}
