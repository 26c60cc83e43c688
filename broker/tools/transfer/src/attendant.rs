//! `Attendant`: shows a cluster that the command of a run is alive, also while that command has nothing to send.
//!
//! Health takes a run for abandoned once no connection has used it. An idle connection ends after a while, and with a restart of its node.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster};
use coreline_wire::message::import::Run;

const INTERVAL: Duration = Duration::from_secs(1);

/// Its thread ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Attendant {
    _alive: Sender<()>,
}

impl Attendant {
    pub(crate) fn start(cluster: &Cluster, run: Run) -> Attendant {
        let mut cluster = cluster.sibling();
        let (alive, ended) = channel();
        std::thread::spawn(move || {
            loop {
                // The command's own requests report a cluster that does not answer.
                let _ = cluster.briefly(|cluster| show(cluster, run));
                if ended.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Attendant { _alive: alive }
    }
}

/// An append without parts changes nothing, and stays on the node that gets it.
fn show(cluster: &mut Cluster, run: Run) -> Result<(), ClientError> {
    let Some(node) = cluster.metadata(Topics::None)?.brokers.iter().map(|broker| broker.id).min() else { return Ok(()) };
    let sent = cluster.import_send(node, run, Vec::new())?;
    cluster.import_receive(sent).map(drop)
}
