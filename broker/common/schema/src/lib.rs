//! Avro, Protobuf and JSON Schema: what a schema means, whether two fit, and records as JSON.
//!
//! Everything that parses a schema goes through [`Parsers`], which runs it in a child process. The rest is safe to call anywhere.
//! This crate knows nothing of subjects, versions and ids: its callers resolve the references of a [`Schema`].

mod avro;
mod child;
mod engine;
mod escape;
pub mod frame;
mod job;
pub mod json;
mod json_schema;
mod misfit;
mod parsers;
mod protobuf;
mod recognize;

pub use child::{CHILD_COMMAND, serve_if_child};
pub use job::{
    Checked, Direction, Error, Fingerprint, Format, Incompatibility, Keys, Message, Payload, Reference, Schema, Style, TWO_READINGS,
    is_built_in_import,
};
pub use parsers::Parsers;
pub use protobuf::repair::{has_two_numberings, repaired};
