//! Shows a cluster that the command of a run is alive, also while that command has nothing to send.
//!
//! Health takes a run for abandoned once no connection has used it. An idle connection ends after a while, and with a restart of its node.

use std::time::Duration;

use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster};
use coreline_reports::failure::Failure;
use coreline_wire::message::import::Run;

use crate::ticker::Ticker;

const INTERVAL: Duration = Duration::from_secs(1);

/// Goes on until the result is dropped.
pub(crate) fn attend(cluster: &Cluster, run: Run) -> Result<Ticker, Failure> {
    let mut cluster = cluster.sibling();
    // The command's own requests report a cluster that does not answer.
    let ticker = Ticker::start("attendant", INTERVAL, move || drop(cluster.briefly(|cluster| show(cluster, run))));
    ticker.map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))
}

/// An append without parts changes nothing, and stays on the node that gets it.
fn show(cluster: &mut Cluster, run: Run) -> Result<(), ClientError> {
    let Some(node) = cluster.metadata(Topics::None)?.brokers.iter().map(|broker| broker.id).min() else { return Ok(()) };
    let sent = cluster.import_send(node, run, Vec::new())?;
    cluster.import_receive(sent).map(drop)
}
