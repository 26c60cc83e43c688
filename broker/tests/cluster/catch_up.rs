//! Waits until every node has the metadata that the controller has.
//!
//! A command sends a change to the controller, and the next one reads from the node that it was given, which learns of it a moment later.

use std::time::{Duration, Instant};

use coreline_testkit::nodes::Cluster;
use coreline_testkit::sockets::sleep;
use coreline_testkit::{PATIENCE, kafka};

use crate::schemas::connect;

/// Returns when all running nodes have every change that was acknowledged before. It needs a quorum and an administrator's rights.
#[track_caller]
pub(crate) fn catch_up(cluster: &Cluster) {
    if kafka::is_target() {
        return;
    }
    let deadline = Instant::now() + PATIENCE;
    for node in cluster.running() {
        // A node gives out all its schemas only after it has caught up with the controller.
        let dump = || connect(cluster.address(node))?.schemas().dump();
        while let Err(error) = dump() {
            assert!(Instant::now() < deadline, "node {node} does not catch up: {error}");
            sleep(Duration::from_millis(30));
        }
    }
}
