//! The handlers of the requests that carry records, and what all handlers share. The others are in `coreline_broker::handler`.

pub mod codec;
mod errors;
pub mod fetch;
mod listed;
mod other_replicas;
pub mod produce;
pub mod share_acknowledge;
pub mod share_fetch;
