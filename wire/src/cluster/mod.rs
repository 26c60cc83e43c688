//! The protocol between the nodes of a cluster. It has its own port and is not Kafka's.

pub mod frame;
