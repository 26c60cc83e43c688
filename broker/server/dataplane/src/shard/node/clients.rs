//! Gathers the clients of all shards. The shards only copy their figures; another thread adds them up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coreline_health::clients::{Client, Connection, KEPT_MS, LastError, NodeClients, Question, TOPICS_NAMED, add_up, join_series};
use coreline_wire::TopicId;
use coreline_wire::acl::WILDCARD;
use futures_util::future::join_all;

use crate::metadata::MetadataImage;
use crate::metadata::deleted::former_name;
use crate::metrics::clients::{Row, ShardClients, TopicRef};
use crate::runtime::clock;
use crate::security::authorizer::Sight;
use crate::security::gate::Gate;
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::time::{self, monotonic_us};

/// Time for the answer of a shard.
const SHARD_WITHIN: Duration = Duration::from_millis(1_500);

/// What the shards have answered.
pub struct Gathered {
    node: i32,
    question: Question,
    /// The topics that the asker may describe, and its user.
    asker: (Sight, String),
    /// `None` for a shard that does not respond.
    shards: Vec<Option<Box<ShardClients>>>,
    image: Arc<MetadataImage>,
    /// This moment on the monotonic clock, and since 1970.
    now_ms: (u64, i64),
}

/// Asks all shards. Hold `shard.lists_clients` until the result is dropped. Without a gate, the asker sees all.
pub async fn gather(shard: &Shard, question: Question, gate: Option<&Gate<'_>>) -> Gathered {
    let asker = gate.map(|gate| (gate.sight(), gate.user().to_owned())).unwrap_or_default();
    let image = shard.image();
    // A topic that does not exist has no bytes, but a client may have been refused for it.
    let topic = question.topic.as_ref().map(|name| image.topic_id(name).unwrap_or(TopicId::ZERO));
    let ask = |id| async move {
        match clock::within(SHARD_WITHIN, shard.mesh.call(id, ShardRequest::Clients(topic))).await {
            Some(Ok(ShardReply::Clients(clients))) => Some(clients),
            _ => None,
        }
    };
    let shards = join_all(shard.mesh.shards().map(ask)).await;
    Gathered { node: shard.node_id().get(), question, asker, shards, image, now_ms: (monotonic_us() / 1_000, time::now_ms()) }
}

/// `None` for an id that no topic has any more.
pub(crate) fn topic_name(image: &MetadataImage, topic: &TopicRef) -> Option<String> {
    match topic {
        TopicRef::Id(id) => image.live_topic(*id).map(|topic| topic.name.to_string()),
        TopicRef::Name(name) => Some(name.to_string()),
    }
}

impl Gathered {
    /// All clients that the question asks for, in the order of their names. It takes too long for a shard's thread.
    pub fn add_up(mut self) -> NodeClients {
        let mut answer = NodeClients { node: self.node, ..NodeClients::default() };
        let (mut rows, mut shortest_ms, shards) = (Vec::new(), u64::MAX, std::mem::take(&mut self.shards));
        let sees = self.asker.0.topics(&self.image);
        let seen = |topic: &TopicRef| topic_name(&self.image, topic).filter(|name| sees(name));
        answer.hides_clients = !sees(WILDCARD) || self.image.topics().any(|topic| !topic.is_internal() && !sees(former_name(&topic.name)));
        // An id often names its topic. A client that shows no topic here may use hidden ones on another node, so it is left out too.
        let is_shown = |row: &&Row| {
            let refused_for = row.last_error.iter().filter_map(|error| error.topic.clone());
            row.who.user == self.asker.1
                || refused_for.chain(row.topics.iter().copied().map(TopicRef::Id)).any(|topic| seen(&topic).is_some())
        };
        let all = shards.iter().flatten().flat_map(|shard| shard.rows.iter().flatten()).take_while(|_| answer.hides_clients);
        let shown = BTreeSet::from_iter(all.filter(is_shown).map(|row| row.who.clone()));
        for (id, shard) in (0..).zip(shards) {
            let Some(shard) = shard else {
                answer.silent_shards.push(id);
                continue;
            };
            shortest_ms = shortest_ms.min(shard.recent_ms);
            answer.has_forgotten |= shard.has_forgotten;
            answer.started_ms = (self.now_ms.0 < shard.started_ms + KEPT_MS).then(|| self.time_of_day(shard.started_ms));
            for row in shard.rows.into_iter().flatten().filter(|row| !answer.hides_clients || shown.contains(&row.who)) {
                if !self.question.has(&row.who.user, &row.who.client_id) || self.question.by_connection && row.connection.is_none() {
                    continue;
                }
                let refused_for = || topic_name(&self.image, row.last_error.as_ref()?.topic.as_ref()?);
                if row.has_topic == Some(true) || refused_for() == self.question.topic {
                    rows.push(self.client(row, id, shard.recent_ms, &seen));
                } else {
                    answer.undecided += usize::from(row.has_topic.is_none());
                }
            }
        }
        answer.clients = join_series(add_up(rows));
        for client in &mut answer.clients {
            // The rates of a new client would otherwise take half a minute to rise to the truth.
            let age_ms = (self.now_ms.1 - client.since_ms).unsigned_abs();
            if age_ms < shortest_ms {
                client.per_second = client.recent.per_second(age_ms);
            }
        }
        answer
    }

    fn client(&self, row: Row, shard: u16, recent_ms: u64, name: &impl Fn(&TopicRef) -> Option<String>) -> Client {
        let (node, topics) = (self.node, Vec::from_iter(row.topics.iter().filter_map(|id| name(&TopicRef::Id(*id))).take(TOPICS_NAMED)));
        let place = row.connection.as_ref().filter(|_| self.question.by_connection);
        Client {
            user: row.who.user,
            client_id: row.who.client_id,
            address: row.who.address.to_string(),
            connection: place.map(|(id, listener, port)| Connection { node, id: *id, shard, listener: listener.to_string(), port: *port }),
            software: row.software,
            nodes: vec![node],
            connections: row.connection.is_some().into(),
            since_ms: self.time_of_day(row.since_ms),
            last_ms: self.time_of_day(row.last_ms),
            total: row.total,
            recent: row.recent,
            per_second: row.recent.per_second(recent_ms),
            last_error: row.last_error.map(|last| LastError {
                error: last.error.to_owned(),
                api: last.api.to_owned(),
                topic: last.topic.as_ref().and_then(name),
                at_ms: last.at_ms,
                series_since_ms: last.series_since_ms,
            }),
            has_more_topics: row.topics.iter().filter(|id| self.image.live_topic(**id).is_some()).nth(topics.len()).is_some(),
            topics,
        }
    }

    fn time_of_day(&self, ms: u64) -> i64 {
        self.now_ms.1 - self.now_ms.0.saturating_sub(ms).cast_signed()
    }
}
