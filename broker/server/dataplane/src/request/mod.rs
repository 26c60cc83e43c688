//! What a request and its answer are made of. Everything that serves requests stands on it; it knows no API.

pub mod affinity;
pub mod answer;
pub mod context;
pub(crate) mod handles;
pub mod order;
pub(crate) mod reply;
pub mod response_memory;

pub use coreline_metadata::access::principal;

pub use answer::{Begun, Chunk, FileSpan, HandlerResult, Outgoing, Response};
pub use context::{ConnectionState, RequestContext, Track};
pub use principal::Principal;
