//! The schema registry's vocabulary: schemas, settings, Confluent's error codes, and the messages of Coreline's two APIs for schemas.
//!
//! The crate parses no schema and does no I/O. Messages and metadata records encode these types with postcard, so variants are only added
//! at the end, and fields do not change.
//!
//! | file | owns |
//! |---|---|
//! | `schema` | a schema, its references, its GUID, and a version of a subject |
//! | `settings` | compatibility levels, modes and the other settings |
//! | `error` | Confluent's error codes with their HTTP status |
//! | `query` | DescribeSchemas: everything that reads |
//! | `change` | AlterSchemas: everything that writes |

mod change;
mod error;
mod query;
mod schema;
mod settings;

pub use change::{Change, Changed, Imported};
pub use error::{Code, RegistryError};
pub use query::{Answer, Deleted, Listing, Query, Status, Subject, TextFormat, VersionPage};
pub use schema::{Guid, Proposal, Reference, Schema, SchemaId, SchemaType, SubjectVersion, Version, VersionKey};
pub use settings::{Compatibility, Config, Mode, Settings};

/// The feature that a node lists in ApiVersions if it has the two APIs. At level 1 the metadata log may hold schemas.
pub const FEATURE: &str = "schema.version";
/// Largest schema with its references, metadata and rules, in bytes.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Largest body of a request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// A page of versions ends with the one that takes it beyond this many bytes. The same goes for the parts of an import.
pub const PAGE_BYTES: usize = 256 << 10;
/// Longest name of a subject, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 1024;
/// How many ids are left out after an import, and after anything that can lose metadata. Records may carry ids that no schema has now.
pub const ID_JUMP: SchemaId = 100_000;
/// The topic in which other registries keep their schemas.
pub const FOREIGN_TOPIC: &str = "_schemas";
