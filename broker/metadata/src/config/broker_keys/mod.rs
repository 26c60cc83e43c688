//! Every broker setting, declared once: type, name, default, bounds, unit, whether a restart is needed, and documentation.
//!
//! A setting that Kafka has keeps Kafka's name, unit and default; "Diverges:" marks the few other defaults. "Accepted, has no effect:"
//! marks a setting that is checked, stored and shown, and that nothing reads. Kafka's other settings are in `kafka_absent.rs`.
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
mod transactions;

use subject::join_subjects;

/// Smallest `log.segment.bytes` and `segment.bytes`, as Kafka 4 has it (KIP-1030).
pub const SEGMENT_BYTES_MIN: i64 = 1024 * 1024;

join_subjects! {
    [node, authentication, cluster, authorization, requests, logs, groups, transactions, storage, process, share_and_streams]
    /// The broker's settings, one typed field per key of [`BROKER_KEYS`].
    pub struct Settings from BROKER_KEYS
}
