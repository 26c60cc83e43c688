//! `Probe`: asks one node every second whether it is there. Dropping it ends its thread.
//!
//! Records cannot tell that: with `acks=all`, a follower that stands still holds up the partitions of every leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use crate::client::admin::Admin;
use crate::client::stream::Tls;
use crate::client::topology::Node;
use crate::clock::now_ns;
use crate::error::BenchError;

const EVERY: Duration = Duration::from_secs(1);
/// After so long without an answer it connects anew.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct Probe {
    pub(super) node: Node,
    answered_ns: Arc<AtomicU64>,
    _alive: SyncSender<()>,
}

impl Probe {
    pub(super) fn start(node: &Node, access: Option<Tls>) -> Result<Probe, BenchError> {
        let (_alive, ended) = sync_channel(0);
        let answered_ns = Arc::new(AtomicU64::new(now_ns()));
        let (address, answered) = (node.address, Arc::clone(&answered_ns));
        super::spawn("probe", move || {
            let mut connection: Option<Admin> = None;
            loop {
                connection = match connection {
                    Some(mut admin) => admin.round_trip().ok().map(|_| admin),
                    None => Admin::connect_within(address, access.as_ref(), PATIENCE).ok(),
                };
                if connection.is_some() {
                    answered.store(now_ns(), Ordering::Relaxed);
                }
                if ended.recv_timeout(EVERY) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(Probe { node: node.clone(), answered_ns, _alive })
    }

    /// When the node has answered last, or else when the probe began.
    pub(super) fn answered_ns(&self) -> u64 {
        self.answered_ns.load(Ordering::Relaxed)
    }
}
