//! `Client`: all connections with one user, client id and host, or a single one of them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Counts;

/// A row names at most so many topics.
pub const TOPICS_NAMED: usize = 5;
/// The user of a connection that needs a login and has not finished one.
pub const NOT_LOGGED_IN: &str = "(not logged in)";
/// Errors that are further apart are no series. Stock clients wait at most a second before they try again.
const ERROR_GAP_MS: i64 = 5_000;

/// One row of the list. Its texts are the client's own, so whoever shows them must escape them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// `ANONYMOUS` on a listener without logins, or [`NOT_LOGGED_IN`].
    pub user: String,
    /// Empty if it gives none.
    pub client_id: String,
    /// The address of its host.
    pub address: String,
    /// Only in a list of single connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<Connection>,
    /// Name and version of its library, if it has told them.
    pub software: Option<String>,
    /// The nodes that have seen it.
    pub nodes: Vec<i32>,
    /// Its open connections; 0 if it has gone.
    pub connections: u64,
    /// When it has first connected, in milliseconds since 1970.
    pub since_ms: i64,
    /// When it was last active.
    pub last_ms: i64,
    /// Since it has first connected.
    pub total: Counts,
    /// In the last 15 to 30 s.
    pub recent: Counts,
    /// The same as rates.
    pub per_second: Counts<f64>,
    /// Its newest error.
    pub last_error: Option<LastError>,
    /// Some of the topics that it has written or read.
    pub topics: Vec<String>,
    /// It has used others too, or ones that the caller may not describe.
    pub has_more_topics: bool,
}

/// Where a single connection is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Connection {
    /// The node that it leads to.
    pub node: i32,
    /// Its number there.
    pub id: u64,
    /// The shard that serves it.
    pub shard: u16,
    /// The listener that it came in by.
    pub listener: String,
    /// The client's port.
    pub port: u16,
}

/// The newest error of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError<Name = String, Topic = String> {
    /// Kafka's name of the code.
    pub error: Name,
    /// The API of the request.
    pub api: Name,
    /// The topic, if the error is about one.
    pub topic: Option<Topic>,
    /// In milliseconds since 1970.
    pub at_ms: i64,
    /// Since then, errors have followed each other without a break.
    pub series_since_ms: i64,
}

impl<Name, Topic> LastError<Name, Topic> {
    /// Keeps the newer of two errors, in one series with the other if no break lies between them.
    pub fn keep_newer(kept: &mut Option<Self>, mut other: Self) {
        let Some(newer) = kept else {
            *kept = Some(other);
            return;
        };
        if other.at_ms >= newer.at_ms {
            std::mem::swap(newer, &mut other);
        }
        if other.at_ms.saturating_add(ERROR_GAP_MS) >= newer.series_since_ms {
            newer.series_since_ms = newer.series_since_ms.min(other.series_since_ms);
        }
    }
}

impl LastError {
    /// `MESSAGE_TOO_LARGE in Produce for orders`.
    pub fn show(&self) -> String {
        format!("{} in {}{}", self.error, self.api, self.topic.as_ref().map(|topic| format!(" for {topic}")).unwrap_or_default())
    }
}

impl Client {
    pub(super) fn identity(&self) -> (&str, &str, &str, &Option<Connection>) {
        (&self.client_id, &self.user, &self.address, &self.connection)
    }

    /// The address, with the port of a single connection.
    pub fn show_address(&self) -> String {
        match &self.connection {
            Some(Connection { port, .. }) if self.address.contains(':') => format!("[{}]:{port}", self.address),
            Some(Connection { port, .. }) => format!("{}:{port}", self.address),
            None => self.address.clone(),
        }
    }

    /// Of its recent batches, or else of all.
    pub fn records_per_batch(&self) -> Option<f64> {
        self.recent.records_per_batch().or_else(|| self.total.records_per_batch())
    }

    fn add(&mut self, other: Client) {
        // After an upgrade of the client, its new version is the one of interest.
        if self.software.is_none() || other.software.is_some() && other.last_ms > self.last_ms {
            self.software = other.software;
        }
        self.nodes.extend(other.nodes);
        self.nodes.sort_unstable();
        self.nodes.dedup();
        self.connections = self.connections.saturating_add(other.connections);
        (self.since_ms, self.last_ms) = (self.since_ms.min(other.since_ms), self.last_ms.max(other.last_ms));
        self.total += other.total;
        self.recent += other.recent;
        self.per_second += other.per_second;
        other.last_error.into_iter().for_each(|error| LastError::keep_newer(&mut self.last_error, error));
        for topic in other.topics {
            if !self.topics.contains(&topic) {
                self.topics.push(topic);
            }
        }
        self.has_more_topics |= other.has_more_topics || self.topics.len() > TOPICS_NAMED;
        self.topics.truncate(TOPICS_NAMED);
    }
}

/// Makes one row of all that belong to the same client. Single connections stay apart.
pub fn add_up(mut rows: Vec<Client>) -> Vec<Client> {
    // The heaviest first, so that its topics are the ones that are named.
    rows.sort_unstable_by(|a, b| a.identity().cmp(&b.identity()).then(b.total.bytes().cmp(&a.total.bytes())));
    rows.dedup_by(|row, sum| {
        let is_same = row.identity() == sum.identity();
        if is_same {
            sum.add(std::mem::take(row));
        }
        is_same
    });
    // librdkafka drops a connection in the middle of its login once another one serves it.
    let is_known = |row: &&Client| row.user != NOT_LOGGED_IN;
    if !rows.iter().all(|row| is_known(&row)) {
        let known = BTreeSet::from_iter(rows.iter().filter(is_known).map(|row| (row.client_id.clone(), row.address.clone())));
        rows.retain(|row| is_known(&row) || row.total.errors > 0 || !known.contains(&(row.client_id.clone(), row.address.clone())));
    }
    rows
}
