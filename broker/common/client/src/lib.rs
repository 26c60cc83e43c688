//! A small blocking Kafka client: connections, version negotiation, routing to leaders and coordinators, records, and group membership.
//!
//! It works with any cluster that speaks the Kafka protocol and does not depend on this broker's internals. Single-threaded; every wait has
//! a limit.
//!
//! | file | owns |
//! |---|---|
//! | `address`, `versions`, `backoff` | decisions without I/O: parsing addresses, choosing versions, retry delays |
//! | `world` | connections, time and threads, of the host or of a simulation |
//! | `stop` | interruption by a signal |
//! | `security`, `stream` | the settings of TLS; a socket with or without it |
//! | `sasl`, `kerberos`, `dialogue`, `login` | the settings of SASL and of Kerberos; its messages; logging in |
//! | `client_config`, `access` | the settings of Kafka's clients; their TLS and SASL for a program with its own connections |
//! | `password` | passwords and tokens in files and at a terminal |
//! | `local` | the operator socket |
//! | `connection` | one socket: requests and responses |
//! | `cluster` | all connections: routing and retries |
//! | `many` | requests about many names, with a result for each |
//! | `partial` | lists that do without the nodes that do not answer |
//! | `metadata`, `offsets` | cluster metadata; log offsets and committed offsets |
//! | `configs` | reading and changing the settings of topics, brokers and groups |
//! | `partitioner`, `produce`, `round` | assigning records to partitions; the order of batches; sending them to leaders |
//! | `records`, `fetch` | fetching batches from leaders, decoding records |
//! | `batches`, `session`, `gaps` | fetching stored batches; fetch sessions; telling a gap from a slow leader |
//! | `host`, `peek`, `poll` | a client inside a broker: its bound on memory, its small fetches, and those that wait |
//! | `assign`, `member` | a member of a classic consumer group |
//! | `groups`, `group_survey` | descriptions of single groups and of many groups |
//! | `share_groups`, `share_member`, `streams_groups` | the same for the other types of groups; a share consumer |
//! | `flexible` | messages that `kafka-protocol` lacks |
//! | `transactions` | transactions at their coordinators and in partitions; aborting them |
//! | `schemas` | the schema registry |

pub mod access;
pub mod address;
pub mod assign;
mod backoff;
pub mod batches;
pub mod client_config;
pub mod cluster;
pub mod configs;
mod connection;
mod deleted_topics;
pub mod dialogue;
mod error;
pub mod fetch;
pub mod flexible;
mod gaps;
pub mod group_survey;
pub mod groups;
pub mod host;
mod import_api;
mod kerberos;
pub mod key_sample;
pub mod local;
mod login;
pub mod many;
pub mod member;
pub mod metadata;
pub mod offsets;
pub mod partial;
pub mod partitioner;
pub mod password;
pub mod peek;
pub mod poll;
pub mod produce;
pub mod records;
mod round;
pub mod sasl;
pub mod schemas;
pub mod security;
pub mod session;
pub mod share_groups;
pub mod share_member;
mod stop;
mod stream;
mod streams_groups;
pub mod transactions;
mod versions;
pub mod world;

use std::time::Duration;

pub use cluster::{Cluster, To};
pub use connection::{Connection, encode};
pub use error::ClientError;
use host::Host;
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
pub use security::Security;
pub use stop::Stop;
pub use stream::explain_tls;
pub use versions::api_name;

/// A topic and a partition of it.
pub type Partition = (String, i32);

/// Connection settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Bootstrap addresses, `HOST:PORT`.
    pub brokers: Vec<String>,
    /// Client id.
    pub client_id: String,
    /// Longest time for one operation, retries included.
    pub timeout: Duration,
    /// Longest wait for one response.
    pub answer: Duration,
    /// Raised when the user interrupts the command.
    pub stop: Stop,
    /// TLS and SASL.
    pub security: Security,
    /// Set if the client runs inside a broker.
    pub host: Option<Host>,
    /// Tells the user something that is no error. Names in the text are not escaped.
    pub notify: fn(&str),
}

/// Longest wait for a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(10);
/// Largest accepted response, in bytes.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// Largest decompressed batch, in bytes.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// A partition as messages name it.
pub fn named((topic, index): &Partition) -> String {
    format!("topic '{topic}' partition {index}")
}

/// A time for a protocol message.
fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// Converts text for a protocol message.
pub fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_string())
}

/// Converts a topic name for a protocol message.
pub fn topic_name(s: &str) -> TopicName {
    TopicName(text(s))
}
