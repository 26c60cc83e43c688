//! Asks a running broker through its operator socket for its settings, metrics and recent log, for `coreline debug bundle`.

use std::path::Path;
use std::time::Duration;

pub use coreline_health::inspect::{Files, TAG};
use kafka_protocol::messages::DescribeClusterRequest;

use crate::client::{Cluster, Settings, To};
use crate::failure::Failure;
use crate::remote::Remote;

/// The files of the broker at this socket; `None` from a release that has none.
pub fn files(socket: &Path, timeout: Duration) -> Result<Option<Files>, Failure> {
    let remote = Remote::default().through(Some(socket.to_owned()));
    let mut cluster = Cluster::connect(Settings { timeout, answer: timeout, ..remote.settings_with(&remote.client_config()?)? })?;
    let described = cluster.call(&To::Any, |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, Default::default()))?;
    let files = described.unknown_tagged_fields.get(&TAG).map(|json| serde_json::from_slice(json)).transpose();
    files.map_err(|error| Failure::Failed(format!("{}: invalid answer: {error}", socket.display())))
}
