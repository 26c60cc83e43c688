//! Every broker setting, declared once: type, name, default, bounds, unit, whether a restart is needed, and documentation.
//!
//! A setting that Kafka has keeps Kafka's name, unit and default; "Diverges:" marks the few other defaults. "Accepted, has no effect:"
//! marks a setting that is checked, stored and shown, and that nothing reads. Kafka's other settings are in `kafka_absent.rs`.
//! "Coreline's own." marks a setting that Kafka does not have.
//!
//! Each subject has a file, and a new setting needs only its row there.

mod authentication;
mod authorization;
mod cluster;
mod groups;
mod logs;
mod node;
mod process;
mod requests;
mod share_and_streams;
mod storage;
mod subject;
mod tier;
mod transactions;

use subject::join_subjects;

/// Smallest `log.segment.bytes` and `segment.bytes`, as Kafka 4 has it (KIP-1030).
pub(crate) const SEGMENT_BYTES_MIN: i64 = 1024 * 1024;

join_subjects! {
    [
        node: "Node, listeners and resources",
        authentication: "TLS and logins",
        cluster: "Cluster",
        authorization: "ACLs and the audit log",
        requests: "New topics, requests and connections",
        logs: "Retention, compaction, durability and replication",
        groups: "Consumer groups and offsets",
        transactions: "Transactions and state topics",
        storage: "Journal, memory and disk space",
        tier: "Tiered storage",
        process: "Metrics, logging and scheduling",
        share_and_streams: "Share groups and streams groups",
    ]
    /// The broker's settings, one typed field per key of [`BROKER_KEYS`].
    pub struct Settings from BROKER_KEYS
}
