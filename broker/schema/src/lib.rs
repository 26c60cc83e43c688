//! Avro, Protobuf and JSON Schema: what a schema means, whether two fit, and records as JSON.
//!
//! Everything that parses a schema goes through [`Parsers`], which runs it in a child process. [`frame`] and [`json`] are safe to call
//! anywhere. This crate knows nothing of subjects, versions and ids: its callers resolve the references of a [`Schema`].

mod avro;
mod child;
mod engine;
pub mod frame;
mod job;
pub mod json;
mod json_schema;
mod parsers;
mod protobuf;

pub use child::{CHILD_COMMAND, serve_if_child};
pub use job::{
    Checked, Direction, Error, Fingerprint, Format, Incompatibility, Message, Payload, Reference, Schema, Style, is_built_in_import,
};
pub use parsers::Parsers;
