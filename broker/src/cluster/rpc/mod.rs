//! The calls between nodes, and the connections of the metadata quorum.
//!
//! A connection carries one call at a time. Most calls are for the quorum's leader; any other node replies `NotLeader`, which promises
//! that nothing was done. Who may connect at all is decided in `peer/hello.rs`. Records travel elsewhere, in `replication/`.
//!
//! | file | has |
//! |---|---|
//! | `messages.rs` | every call and reply; their order is the wire format |
//! | `server.rs` | the replies: what a heartbeat changes, and the checks before a node is registered |
//! | `forward.rs` | a request's way to the controller: when it is sent again, and when it times out |
//! | `query.rs` | questions that any node answers for itself: health, log ends, and whether a partition's leader is still the leader |
//! | `raft_transport.rs` | the connections for Raft's messages, and their reuse during an election |

pub(super) mod forward;
pub(super) mod messages;
mod query;
pub(super) mod raft_transport;
pub(super) mod server;
