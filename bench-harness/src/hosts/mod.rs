//! One run on several load hosts: `run --hosts`. The *leader* is the program that the user has started, and makes no load itself.
//!
//! It starts `coreline-bench load-host` on each host with `ssh`, and they talk over that program's standard input and output:
//!
//! 1. Each host says which program it is. Nothing is sent until all are right.
//! 2. Each gets its share of the scenario, creates its topics and connects.
//! 3. The leader reads their clocks, and gives each the same moment as its start. Later it ends their warm-up with the same second.
//! 4. Each sends its result. Both sides take silence for the end of the other, so no load goes on without its leader.
//!
//! A host reads what it has written, so no latency is measured between two clocks.
//!
//! | file | owns |
//! |---|---|
//! | `share` | each host's part of a scenario |
//! | `carried` | the settings and files of TLS and SASL, and the payload, on their way to a host |
//! | `messages`, `line`, `ssh` | what is said; how it is sent; the process that carries it |
//! | `clocks` | a host's clocks, seen from the leader |
//! | `lead_state`, `lead` | what the leader orders and when; the loop that does it |
//! | `follow` | the load host's side |
//! | `sum` | one result from all |
//! | `partial` | the conclusion of a run that lacks a load host |

mod carried;
mod clocks;
mod follow;
mod lead;
mod lead_state;
mod line;
mod messages;
mod partial;
mod share;
mod ssh;
mod sum;

pub(crate) use follow::follow;
pub(crate) use lead::{Job, lead};
pub(crate) use share::check;
pub(crate) use ssh::{Ssh, names};
