//! Blocking HTTP clients: the connections to an identity provider or an object store, the objects of an S3 bucket, and
//! another schema registry.
//!
//! | file | owns |
//! |---|---|
//! | `agent` | connections, with or without TLS |
//! | `bucket` | reading, writing and listing objects, with retries |
//! | `endpoint`, `listing` | a bucket's address, and the pages of its listing; pure |
//! | `registry` | reading from a schema registry's REST API |

mod agent;
mod bucket;
mod endpoint;
mod listing;
mod registry;

pub use agent::agent;
pub use bucket::Bucket;
pub use endpoint::Addressing;
pub use listing::Entry;
pub use registry::{Registry, RegistryError, RegistrySettings};
