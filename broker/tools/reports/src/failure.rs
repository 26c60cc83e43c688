//! `Failure`: why a command failed, as a message with advice, and its exit code.

use coreline_tier::Flaw;
use coreline_wire::ErrorCode;

use crate::client::ClientError;
use crate::client_config::BadSetting;

/// Why a command failed.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// Exit code 2: invalid arguments or profile; no request was sent to a cluster.
    Usage(String),
    /// Exit code 1: the cluster is unreachable or returned an error, or the requested thing does not exist.
    Failed(String),
    /// Exit code 1: the errors were printed already.
    Reported,
    /// Exit code 0: the reader of the output closed it.
    Closed,
    /// Exit code 128 plus the signal number, as in shells: interrupted by a signal.
    Interrupted {
        /// The signal.
        signal: i32,
        /// What was done before the signal.
        so_far: String,
    },
}

impl Failure {
    /// The process's exit code.
    pub fn exit_code(&self) -> i32 {
        match self {
            Failure::Usage(_) => 2,
            Failure::Failed(_) | Failure::Reported => 1,
            Failure::Closed => 0,
            Failure::Interrupted { signal, .. } => 128 + signal,
        }
    }

    /// The message for standard error.
    pub fn sentence(&self) -> Option<&str> {
        match self {
            Failure::Usage(sentence) | Failure::Failed(sentence) | Failure::Interrupted { so_far: sentence, .. } => Some(sentence),
            Failure::Reported | Failure::Closed => None,
        }
    }
}

impl From<std::io::Error> for Failure {
    /// An error from writing the output.
    fn from(error: std::io::Error) -> Failure {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Failure::Closed,
            _ => Failure::Failed(format!("cannot write the output: {error}")),
        }
    }
}

impl From<BadSetting> for Failure {
    fn from(bad: BadSetting) -> Failure {
        Failure::Usage(bad.0)
    }
}

impl From<Flaw> for Failure {
    fn from(flaw: Flaw) -> Failure {
        Failure::Failed(flaw.to_string())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let sentence = match &error {
            ClientError::NoTopic { topic } => {
                let named = word(topic).unwrap_or_else(|| "NAME".into());
                format!("{error}; create it with `coreline topic create {named}`, or list topics with `coreline topic list`")
            }
            ClientError::Unreachable { tried } if tried.iter().any(|why| why.contains("no response to ApiVersions")) => {
                format!("{error}; a node that still waits for its cluster says so in its log; otherwise check --brokers HOST:PORT")
            }
            ClientError::Unreachable { tried } if tried.iter().any(|why| why.contains("Kerberos: ")) => {
                format!("{error}; check the KDC, and its address in krb5.conf")
            }
            ClientError::Unreachable { .. } => format!("{error}; start a broker there, or set its address with --brokers HOST:PORT"),
            ClientError::Kafka { code: ErrorCode::InvalidRequest, message: Some(why), .. } if why.contains("configs dynamically") => {
                format!("{error}; write the value into the file of each node, and restart the nodes one after the other")
            }
            ClientError::Kafka { code, what, .. } => match advice(*code) {
                None => error.to_string(),
                Some(advice) => {
                    let name = what.split('\'').nth(1).and_then(word).unwrap_or_else(|| "NAME".into());
                    format!("{error}; {}", advice.replace("NAME", &name))
                }
            },
            _ => error.to_string(),
        };
        Failure::Failed(sentence)
    }
}

/// A name quoted for a shell; `None` if it cannot be typed.
fn word(name: &str) -> Option<String> {
    if !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@".contains(c)) {
        return Some(name.to_string());
    }
    (!name.chars().any(|c| c.is_control() || c == '\'')).then(|| format!("'{name}'"))
}

/// Advice for an error code. NAME is replaced by the topic or group, so that each command can be copied.
pub fn advice(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TopicAlreadyExists => "add --if-not-exists to keep it, or change it with `coreline topic alter NAME --set CONFIG=VALUE`",
        ErrorCode::UnknownTopicOrPartition => "list topics with `coreline topic list`",
        ErrorCode::InvalidReplicationFactor => "--replicas cannot exceed the number of brokers in `coreline cluster brokers`",
        ErrorCode::InvalidConfig => "`coreline config --docs` lists valid names and values",
        ErrorCode::NonEmptyGroup => "stop its members first; `coreline group members NAME` lists them",
        ErrorCode::GroupIdNotFound => "list groups with `coreline group list`",
        ErrorCode::GroupSubscribedToTopic => "stop its members first, or reset the offsets instead",
        ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => "the group has active members; stop them first",
        ErrorCode::InconsistentGroupProtocol => {
            "its members do not support the `range` assignor; use another group, or --share for a share group"
        }
        ErrorCode::MessageTooLarge => {
            "raise max.message.bytes with `coreline config set topic NAME max.message.bytes=BYTES`, or send smaller batches"
        }
        ErrorCode::OffsetOutOfRange => "list the offsets with `coreline topic describe NAME`",
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => "check the cluster with `coreline cluster health`",
        ErrorCode::LeaderNotAvailable => "check the cluster with `coreline cluster health`",
        ErrorCode::UnsupportedVersion => "the cluster does not support this operation",
        ErrorCode::DelegationTokenRequestNotAllowed => {
            "tokens need a login with a password, a certificate, Kerberos or OAuth that has not expired, and none of its groups may have a DENY ACL"
        }
        ErrorCode::DelegationTokenAuthorizationFailed => "a token for another user needs the permission CreateTokens on that user",
        ErrorCode::InvalidRecord => "records in a compacted topic need a key",
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => "ask the cluster's operator for permission",
        ErrorCode::SecurityDisabled => {
            "authorization is off; after `coreline acl mode report`, ACLs can be added and nobody is refused yet"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_say_what_to_do() {
        let said = |error: ClientError| Failure::from(error).sentence().map(str::to_string).unwrap_or_default();
        assert_eq!(
            said(ClientError::NoTopic { topic: "x".into() }),
            "topic 'x' does not exist; create it with `coreline topic create x`, or list topics with `coreline topic list`"
        );
        assert!(said(ClientError::Unreachable { tried: vec!["h:1: refused".into()] }).contains("--brokers"));
        assert!(said(ClientError::kafka(68, None, "group 'g'".into())).ends_with("`coreline group members g` lists them"));
        assert!(said(ClientError::kafka(68, None, "group 'a b'".into())).ends_with("`coreline group members 'a b'` lists them"));
        assert_eq!(Failure::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe)), Failure::Closed);
    }
}
