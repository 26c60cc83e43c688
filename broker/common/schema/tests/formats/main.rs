//! The three formats through the crate's public interface: examples, and seeded pairs of schemas.
//!
//! `CORELINE_SEEDS` sets the number of seeds, and `CORELINE_SEED` picks one. The limits of the child process are tested with a real node,
//! in `broker/tests/cluster`.

#![allow(clippy::unwrap_used)]

mod avro;
mod json_pairs;
mod json_schema;
mod protobuf;
mod protobuf_pairs;
#[path = "../support/mod.rs"]
mod support;
