//! How a cluster is doing, decided without I/O. The server and the command line share these rules.
//!
//! | file | owns |
//! |---|---|
//! | `state` | nodes, partitions and reassignments at one moment |
//! | `health/` | the facts that nodes report, and the verdict |
//! | `rack_loss` | what the loss of a rack would do |
//! | `self_test/` | the figures of disks and links, and their outliers |
//! | `latency/` | the samples of requests, and why they are slow |
//! | `explain/` | the log of slow requests, and why a record was late |
//! | `activity` | the rates of topics, and the history of rates and lags |
//! | `clients/` | who uses the cluster, and their usual mistakes |
//! | `lag` | the lag of a group |
//! | `inspect` | what a running broker adds to a debug bundle |

pub mod activity;
pub mod clients;
pub mod explain;
pub mod health;
pub mod inspect;
pub mod lag;
pub mod latency;
pub mod rack_loss;
pub mod self_test;
pub mod state;
