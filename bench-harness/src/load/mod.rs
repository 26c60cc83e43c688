//! The load: producers and readers on load threads.
//!
//! | file | owns |
//! |---|---|
//! | `worker` | a load thread: its poll, timers and actors |
//! | `producer`, `producer_request`, `producer_answer`, `template` | producers: batches, requests, responses, batch template |
//! | `partitioner`, `keys`, `transaction` | the partition and the key of each record; the transactions of a producer |
//! | `reader`, `records`, `group`, `share` | readers: fetch loop; check of records; group membership; share groups |
//! | `group_heartbeat`, `isolation` | the new consumer protocol; what a reader of committed records skips |
//! | `link`, `idle` | reconnecting connections; idle connections |
//! | `compressible` | values that compress as much as a scenario says |
//! | `schedule`, `rounds`, `pacing` | when each record is due; which are due together; how exactly this host can keep a schedule |
//! | `payload`, `delivery` | the header of every value; the check for lost, duplicate and reordered records |
//! | `audit` | the losses of a load that never ends |
//! | `cells`, `shared` | measurements of a thread; shared state |

mod audit;
pub mod cells;
mod compressible;
pub mod delivery;
pub mod group;
mod group_heartbeat;
pub mod idle;
mod isolation;
mod keys;
pub mod link;
pub mod pacing;
mod partitioner;
pub mod payload;
pub mod producer;
mod producer_answer;
mod producer_request;
pub mod reader;
mod records;
mod rounds;
pub mod schedule;
mod share;
pub mod shared;
pub mod template;
mod transaction;
pub mod worker;
