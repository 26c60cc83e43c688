//! The load: producers and readers on load threads.
//!
//! | file | owns |
//! |---|---|
//! | `worker` | a load thread: its poll, timers and actors |
//! | `producer`, `producer_request`, `producer_answer`, `template` | producers: batches, requests, responses, batch template |
//! | `reader`, `records`, `group`, `share` | readers: fetch loop; check of records; group membership; share groups |
//! | `link`, `idle` | reconnecting connections; idle connections |
//! | `cells`, `shared` | measurements of a thread; shared state |

pub mod cells;
pub mod group;
pub mod idle;
pub mod link;
pub mod producer;
mod producer_answer;
mod producer_request;
pub mod reader;
mod records;
mod share;
pub mod shared;
pub mod template;
pub mod worker;
