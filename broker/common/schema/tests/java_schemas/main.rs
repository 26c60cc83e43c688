//! Seeded schemas and records, judged by the libraries that Java's serializers stand on.
#![allow(clippy::unwrap_used)]

mod avro_pairs;
mod java;
mod protobuf_files;
#[path = "../support/mod.rs"]
mod support;
