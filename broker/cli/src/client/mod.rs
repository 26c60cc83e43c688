//! A small blocking Kafka client for the command line: connections, version negotiation, routing to leaders and coordinators, records, and
//! group membership.
//!
//! It works with any cluster that speaks the Kafka protocol and does not depend on this broker's internals. Single-threaded; every wait has
//! a limit.
//!
//! | file | owns |
//! |---|---|
//! | `address`, `versions`, `backoff` | decisions without I/O: parsing addresses, choosing versions, retry delays |
//! | `stop` | interruption by a signal |
//! | `security`, `stream` | the settings of TLS; a socket with or without it |
//! | `sasl`, `dialogue`, `login` | the settings of SASL; its messages; logging in |
//! | `connection` | one socket: requests and responses |
//! | `cluster` | all connections: routing and retries |
//! | `metadata`, `offsets` | cluster metadata; log offsets and committed offsets |
//! | `partitioner`, `produce` | assigning records to partitions, sending batches to leaders |
//! | `records`, `fetch` | fetching batches from leaders, decoding records |
//! | `batches`, `gaps` | fetching batches as they are stored, for copies; telling a gap from a slow leader |
//! | `host`, `peek` | a client inside a broker: its bound on memory, and its small fetches |
//! | `assign`, `member` | a member of a classic consumer group |
//! | `groups`, `group_survey` | descriptions of single groups and of many groups |
//! | `share_groups`, `share_member`, `streams_groups` | the same for the other types of groups; a share consumer |
//! | `flexible` | messages that `kafka-protocol` lacks |
//! | `transactions` | transactions at their coordinators and in partitions; aborting them |

pub(crate) mod address;
pub(crate) mod assign;
mod backoff;
pub(crate) mod batches;
pub(crate) mod cluster;
mod connection;
pub(crate) mod dialogue;
mod error;
pub(crate) mod fetch;
pub(crate) mod flexible;
mod gaps;
pub(crate) mod group_survey;
pub(crate) mod groups;
pub(crate) mod host;
mod import_api;
pub(crate) mod key_sample;
mod login;
pub(crate) mod member;
pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod partitioner;
pub(crate) mod password;
pub(crate) mod peek;
pub(crate) mod produce;
pub(crate) mod records;
pub(crate) mod sasl;
pub(crate) mod security;
pub(crate) mod share_groups;
pub(crate) mod share_member;
mod stop;
mod stream;
mod streams_groups;
pub(crate) mod transactions;
mod versions;

use std::time::Duration;

pub(crate) use cluster::{Cluster, To};
pub(crate) use error::ClientError;
use host::Host;
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
pub(crate) use security::Security;
pub(crate) use stop::Stop;
pub(crate) use versions::api_name;

/// A topic and a partition of it.
pub type Partition = (String, i32);

/// Connection settings.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// Bootstrap addresses, `HOST:PORT`.
    pub(crate) brokers: Vec<String>,
    /// Client id.
    pub(crate) client_id: String,
    /// Longest time for one operation, retries included.
    pub(crate) timeout: Duration,
    /// Longest wait for one response.
    pub(crate) answer: Duration,
    /// Raised when the user interrupts the command.
    pub(crate) stop: Stop,
    /// TLS and SASL.
    pub(crate) security: Security,
    /// Set if the client runs inside a broker.
    pub(crate) host: Option<Host>,
    /// Tells the user something that is no error. Names in the text are not escaped.
    pub(crate) notify: fn(&str),
}

/// Longest wait for a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(10);
/// Largest accepted response, in bytes.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// Largest decompressed batch, in bytes.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// Converts text for a protocol message.
pub(crate) fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_string())
}

/// Converts a topic name for a protocol message.
pub(crate) fn topic_name(s: &str) -> TopicName {
    TopicName(text(s))
}
