//! Who uses a cluster: the [`Question`] to a node, its answer, and the [`List`] that the answers of all nodes make.
//!
//! | file | owns |
//! |---|---|
//! | `counts` | what is counted of a client |
//! | `client` | one row, and how the rows of a client add up |
//! | `series` | brief clients with numbered ids |
//! | `mistake` | what clients often do wrong |

mod client;
mod counts;
mod mistake;
mod series;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

pub use client::{Client, Connection, LastError, NOT_LOGGED_IN, TOPICS_NAMED, add_up};
pub use counts::Counts;
pub use mistake::{Mistake, MistakeKind};
pub use series::join_series;

use crate::latency::Missing;

/// The tagged field of DescribeCluster: a [`Question`] in the request, [`NodeClients`] in the response, both as JSON.
pub const TAG: i32 = 17_245;
/// Rates are those of the last whole period and of the one that has begun.
pub const PERIOD_MS: u64 = 15_000;
/// A client stays in the list for so long after its last connection.
pub const KEPT_MS: u64 = 15 * 60_000;
/// The most rows that can be asked for.
pub const ROWS_MAX: usize = 10_000;
/// A node sends at least so many rows, because a client that is light on each node may be heavy in the sum.
const ROWS_MIN: usize = 500;
/// And so many further ones that have mistakes.
const MISTAKEN_MAX: usize = 100;

/// The order of a list. Figures begin with the largest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "they are the titles of the columns")]
pub enum Order {
    #[default]
    Bytes,
    In,
    Out,
    Requests,
    Throttled,
    Errors,
    Open,
    Closed,
    Name,
}

impl Order {
    fn compare(self, a: &Client, b: &Client) -> Ordering {
        let figure = |client: &Client| match self {
            Order::Bytes => client.per_second.bytes_in + client.per_second.bytes_out,
            Order::In => client.per_second.bytes_in,
            Order::Out => client.per_second.bytes_out,
            Order::Requests => client.per_second.requests,
            Order::Throttled => client.total.throttle_ms as f64,
            Order::Errors => client.total.errors as f64,
            Order::Open => client.connections as f64,
            Order::Closed => client.total.closed_connections as f64,
            Order::Name => 0.0,
        };
        let weight = |client: &Client| (client.connections > 0, client.total.bytes());
        let by_weight = || if self == Order::Name { Ordering::Equal } else { weight(b).cmp(&weight(a)) };
        figure(b).total_cmp(&figure(a)).then_with(by_weight).then_with(|| a.identity().cmp(&b.identity()))
    }
}

/// Which clients a node is to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// Only those that use this topic or were last refused for it. Bytes are then those of its records.
    pub topic: Option<String>,
    /// Only this client id, or with a `*` at its end all that begin so.
    pub client_id: Option<String>,
    /// Only this user, also as `User:NAME`.
    pub user: Option<String>,
    /// A row for each open connection instead of each client.
    pub by_connection: bool,
    /// Which come first.
    pub order: Order,
    /// How many are wanted.
    pub rows: usize,
}

impl Question {
    /// Whether it asks for a client of these names.
    pub fn has(&self, user: &str, client_id: &str) -> bool {
        let is_user = |wanted: &str| {
            wanted == user || wanted.split_once(':').is_some_and(|(kind, name)| kind.eq_ignore_ascii_case("user") && name == user)
        };
        let fits = |wanted: &str| wanted.strip_suffix('*').map_or(wanted == client_id, |prefix| client_id.starts_with(prefix));
        self.user.as_deref().is_none_or(is_user) && self.client_id.as_deref().is_none_or(fits)
    }
}

/// The answer of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeClients {
    /// Its id.
    pub node: i32,
    /// In the order of the question.
    pub clients: Vec<Client>,
    /// The rows that did not fit into the answer.
    pub left_out: usize,
    /// The connections of these shards are in no row.
    pub silent_shards: Vec<u16>,
    /// More clients have gone than it keeps.
    pub has_forgotten: bool,
    /// Topics are hidden from the asker, and so are the clients that use no others.
    pub hides_clients: bool,
    /// With a topic: the connections and gone clients that use so many topics that the node cannot tell whether it is among them.
    pub undecided: usize,
    /// When it has started, if that is less than [`KEPT_MS`] ago.
    pub started_ms: Option<i64>,
}

impl NodeClients {
    /// Sorts its rows, and keeps those that the list of the cluster may need.
    pub fn cut(&mut self, question: &Question) {
        self.clients.sort_unstable_by(|a, b| question.order.compare(a, b));
        let rest = self.clients.split_off(question.rows.saturating_mul(2).clamp(ROWS_MIN, ROWS_MAX).min(self.clients.len()));
        let all = self.clients.len() + rest.len();
        self.clients.extend(rest.into_iter().filter(|client| mistake::kinds(client).next().is_some()).take(MISTAKEN_MAX));
        self.left_out = all - self.clients.len();
    }
}

/// The clients of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct List {
    /// The first rows in the order of the question.
    pub clients: Vec<Client>,
    /// There are at least so many more.
    pub more: usize,
    /// The mistakes of all rows that the nodes have sent, in the same order.
    pub mistakes: Vec<Mistake>,
    /// The nodes whose clients are not known.
    pub missing: Vec<Missing>,
    /// What else the figures lack.
    pub notes: Vec<String>,
}

impl List {
    /// Adds up the answers of the nodes. `show_time` writes a time in milliseconds since 1970.
    pub fn of(nodes: Vec<NodeClients>, missing: Vec<Missing>, question: &Question, show_time: impl Fn(i64) -> String) -> List {
        let mut notes = Vec::from_iter(nodes.iter().flat_map(|node| notes(node, question)));
        let starts = Vec::from_iter(nodes.iter().filter_map(|node| Some(format!("node {} at {}", node.node, show_time(node.started_ms?)))));
        if !starts.is_empty() && !question.by_connection {
            notes.push(format!("The clients before these starts are not known: {}.", starts.join(", ")));
        }
        if nodes.iter().any(|node| node.hides_clients) {
            notes.push("You may not describe all topics, so other users' clients are listed only if they use one that you may.".to_owned());
        }
        let most = nodes.iter().map(|node| node.clients.len().saturating_add(node.left_out)).max().unwrap_or(0);
        let mut clients = add_up(nodes.into_iter().flat_map(|node| node.clients).collect());
        clients.sort_unstable_by(|a, b| question.order.compare(a, b));
        let mistakes = clients.iter().flat_map(Mistake::all_of).collect();
        let all = clients.len().max(most);
        clients.truncate(question.rows);
        List { more: all - clients.len(), clients, mistakes, missing, notes }
    }
}

fn notes(answer: &NodeClients, question: &Question) -> Vec<String> {
    let NodeClients { node, left_out, undecided, .. } = answer;
    let silent = |shard| format!("The connections of node {node}, shard {shard} are not known: it does not respond.");
    let mut notes = Vec::from_iter(answer.silent_shards.iter().map(silent));
    if *undecided > 0 {
        notes.push(format!("Node {node} cannot tell for {undecided} of its clients whether they use the topic, because they use so many."));
    }
    if question.by_connection {
        return notes;
    }
    if *left_out > 0 {
        notes.push(format!("Node {node} has left out its last {left_out} clients, so a row may lack a small share of that node."));
    }
    if answer.has_forgotten {
        notes.push(format!("More clients have left node {node} than it keeps, so it has forgotten the lightest of those."));
    }
    notes
}
