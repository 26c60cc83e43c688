//! Blocking HTTP clients: the connections to an identity provider or an object store, and the objects of an S3 bucket.
//!
//! | file | owns |
//! |---|---|
//! | `agent` | connections, with or without TLS |
//! | `bucket` | reading, writing and listing objects, with retries |
//! | `endpoint`, `listing` | a bucket's address, and the pages of its listing; pure |

mod agent;
mod bucket;
mod endpoint;
mod listing;

pub use agent::agent;
pub use bucket::Bucket;
pub use endpoint::Addressing;
pub use listing::Entry;
