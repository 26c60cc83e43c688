//! The topics that a backup cannot take as they are: those of an import, and those whose shrink has not moved the group offsets yet.

use std::collections::BTreeSet;
use std::time::Duration;

use coreline_client::world;
use coreline_client::{ClientError, Cluster};
use coreline_wire::ErrorCode;
use coreline_wire::message::import::{ClosedTopic, Control, Purpose};

use super::instant::Filter;
use crate::pause;

/// How the hidden name in a shrink begins.
const HIDDEN: &str = "__shrink-";

/// The chosen topics that are being imported, and so have acknowledged nothing; `None` if the user may not ask.
/// It first waits for the shrinks that are in their last step, and fails if one of them stands still.
pub(super) fn importing(cluster: &mut Cluster, is_chosen: Filter<'_>) -> Result<Option<BTreeSet<String>>, ClientError> {
    let deadline = world::now() + cluster.timeout();
    loop {
        let mut closed = match cluster.import_control(&Control::List) {
            Err(ClientError::Unsupported { .. } | ClientError::Kafka { code: ErrorCode::UnsupportedVersion, .. }) => Vec::new(),
            Err(ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed, .. }) => return Ok(None),
            listed => listed?.topics,
        };
        closed.retain(|topic| is_chosen(&topic.name));
        match closed.iter().find(|topic| is_exchanged(topic)) {
            Some(topic) if world::now() >= deadline => return Err(stands_still(topic)),
            Some(_) => pause(Duration::from_millis(100)),
            None => {
                closed.retain(|topic| matches!(topic.state.purpose, Purpose::Import { .. }));
                return Ok(Some(closed.into_iter().map(|topic| topic.name).collect()));
            }
        }
    }
}

/// The name has the new partitions, while groups may still have offsets of the old ones. Before that the old topic is whole.
fn is_exchanged(topic: &ClosedTopic) -> bool {
    matches!(topic.state.purpose, Purpose::ShrinkFrom(old) if topic.name != format!("{HIDDEN}{old}"))
}

fn stands_still(topic: &ClosedTopic) -> ClientError {
    let name = &topic.name;
    let partitions = topic.leaders.len();
    let advice = format!("finish it with `coreline topic shrink {name} --to {partitions} --execute`, or add --exclude {name}");
    let what = format!("the shrink of topic '{name}' is unfinished, so its group offsets may not fit its records");
    ClientError::kafka(ErrorCode::PolicyViolation.code(), Some(&advice), what)
}
