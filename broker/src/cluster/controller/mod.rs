//! What the quorum's leader does as the controller: it fences nodes, admits them, chooses the voters, and has lost replicas replaced.
//!
//! These files keep the time and dial other nodes. What they remember is not stored, and begins anew with each election. They change
//! the metadata by requests, which the crate `broker/server/controller/` turns into records, and `controller/driver.rs` commits.
//!
//! | file | has |
//! |---|---|
//! | `tasks.rs` | the start of all loops; changes of the voters; maintenance, and raising the feature levels |
//! | `fencing.rs` | fencing, at once or after a session |
//! | `sessions.rs` | when a session ends, and when a node is steady enough to get its partitions back; pure |
//! | `voters.rs` | which nodes vote, and which one takes over from a leader that stops; pure |
//! | `reach.rs` | a leader that has lost its link to one node gives way to a voter that reaches it |
//! | `admission.rs` | whether a node's release and its metadata log may take part; pure |
//! | `vacancy.rs`, `succession.rs` | which node an empty directory replaces, pure; and the leader's steps before it does |
//! | `absences.rs`, `repair.rs` | since when nodes and disks are away, pure; and the loop of re-replication |

mod absences;
pub(super) mod admission;
mod fencing;
pub(super) mod reach;
mod repair;
pub(super) mod sessions;
mod succession;
mod tasks;
mod vacancy;
pub(super) mod voters;
