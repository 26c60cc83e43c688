//! `Partial`: a list with a part from each node, without the parts of the nodes that do not answer. For people; plans need whole lists.

use std::fmt;
use std::time::Duration;

use super::backoff::Backoff;
use super::metadata::Topics;
use super::{ClientError, Cluster};
use crate::world;

/// A dead node's work has moved to the others by then, also with Kafka's session of 9 s.
const PATIENCE_MAX: Duration = Duration::from_secs(10);

/// What the nodes have told.
#[derive(Debug)]
pub struct Partial<T> {
    /// The items of those that have answered.
    pub found: Vec<T>,
    /// The others.
    pub left_out: Vec<LeftOut>,
}

/// A node whose part is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// Its id.
    pub node: i32,
    /// The error.
    pub why: String,
}

impl LeftOut {
    /// Fails with an error that is not one node's: an interruption, or a refusal that every node would give.
    pub fn of(node: i32, error: ClientError) -> Result<LeftOut, ClientError> {
        let is_own = matches!(error, ClientError::Tls { .. } | ClientError::Login { .. } | ClientError::Protocol { .. });
        if is_own || error.is_retriable() { Ok(LeftOut { node, why: error.to_string() }) } else { Err(error) }
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "node {} is left out: {}", self.node, self.why)
    }
}

impl Cluster {
    /// Asks every live node for its part once, and fails if one of them does.
    pub(crate) fn ask_all<T>(&mut self, ask: impl Fn(&mut Cluster, i32) -> Result<Vec<T>, ClientError>) -> Result<Vec<T>, ClientError> {
        let mut all = Vec::new();
        for broker in self.metadata(Topics::None)?.brokers {
            all.extend(ask(self, broker.id)?);
        }
        Ok(all)
    }

    /// Asks every live node for its part. While one fails, all are asked again for a while, because its part may move to the others.
    pub(crate) fn ask_each<T>(
        &mut self,
        mut ask: impl FnMut(&mut Cluster, i32) -> Result<Vec<T>, ClientError>,
    ) -> Result<Partial<T>, ClientError> {
        let mut backoff = Backoff::until(world::now() + self.patience_of_lists());
        loop {
            let mut all = Partial { found: Vec::new(), left_out: Vec::new() };
            for node in self.retry(|cluster| cluster.metadata(Topics::None))?.brokers.iter().map(|broker| broker.id) {
                match self.impatiently(|cluster| ask(cluster, node)) {
                    Ok(part) => all.found.extend(part),
                    Err(error) => all.left_out.push(LeftOut::of(node, error)?),
                }
            }
            if all.left_out.is_empty() || !self.pause(&mut backoff)? {
                return Ok(all);
            }
            self.forget_routes();
        }
    }

    /// Runs operations whose results a list can do without.
    pub fn impatiently<T>(&mut self, run: impl FnOnce(&mut Cluster) -> T) -> T {
        let answer = self.settings.answer.min(PATIENCE_MAX);
        self.within(self.patience_of_lists(), |cluster| {
            cluster.settings.answer = answer;
            run(cluster)
        })
    }

    fn patience_of_lists(&self) -> Duration {
        PATIENCE_MAX.min(self.timeout() / 2)
    }
}
