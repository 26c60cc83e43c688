//! Metrics that clients push (KIP-714): subscriptions, clients, and their metrics in `/metrics`.
//!
//! `subscription` matches clients with subscriptions, `store` keeps the clients and decides on their requests, `otlp` parses pushes,
//! `render` writes the metrics.

pub mod otlp;
pub mod render;
pub mod store;
pub mod subscription;

pub use store::TelemetryStore;

/// A client instance id in Kafka's text form.
pub fn id_text(id: uuid::Uuid) -> String {
    coreline_wire::ids::TopicId(id.into_bytes()).to_string()
}
