//! HTTP: the server of all ports, and blocking clients for an admin listener, an identity provider, the objects of an S3 bucket, and
//! another schema registry.
//!
//! | file | owns |
//! |---|---|
//! | [`server`] | accepting connections within their bounds, TLS and deadlines |
//! | `agent` | the connections of clients, with or without TLS, and a plain GET |
//! | `bucket` | reading, writing and listing objects, with retries |
//! | `endpoint`, `listing` | a bucket's address, and the pages of its listing; pure |
//! | `registry` | reading from a schema registry's REST API |

mod agent;
mod bucket;
mod endpoint;
mod listing;
mod registry;
pub mod server;
mod shared_socket;

pub use agent::{agent, get};
pub use bucket::Bucket;
pub use endpoint::Addressing;
pub use listing::Entry;
pub use registry::{Registry, RegistryError, RegistrySettings};
