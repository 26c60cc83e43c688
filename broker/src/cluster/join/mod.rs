//! A node's own side of its membership: it founds or finds a cluster, registers, sends heartbeats, and leaves.
//!
//! A node is registered as fenced, with a new broker epoch for each run, and asks to be unfenced once its shards run. The leader's side
//! is in `rpc/server.rs` and `cluster/controller/`.
//!
//! | file | has |
//! |---|---|
//! | `register.rs` | the start, step by step, up to the registration; when a metadata log is set aside |
//! | `bootstrap.rs` | whether an empty node founds a cluster, joins one or waits; pure |
//! | `seeds.rs` | an empty node's questions to the nodes of `--join` |
//! | `discovery.rs` | the address of a member, the search for the leader, and how an old copy of a directory is recognized |
//! | `copied_log.rs` | whether the metadata log of a copied directory may vote |
//! | `ran_alone.rs` | a directory that has run alone and is now started with `--join` |
//! | `heartbeat.rs` | heartbeats, the report of a full or hung disk, unfencing, and the controlled stop |
//! | `lease.rs` | how long a node without an answer may trust that it still coordinates its groups; pure |

mod bootstrap;
mod copied_log;
pub(super) mod discovery;
mod heartbeat;
pub(super) mod lease;
pub(super) mod ran_alone;
pub mod register;
mod seeds;
