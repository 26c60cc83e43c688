//! `Groups`: requests on their way to the log, within a fixed size. Pure.
//!
//! What does not fit is not dropped but added up: first with the requests of the same client and cause, then with those of all clients.
//! So a client with many slow requests loses detail, and takes no place from another.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use coreline_health::explain::log::{self, Entry, Kind};
use coreline_health::latency::samples::SlowRequest;
use coreline_health::latency::{Api, Cause};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::{TopicId, TopicPartition};

use super::spans::SpanSet;
use crate::metrics::history::named;
use crate::stage::STAGE_COUNT;

/// Groups with the names of a client. Those without are as many as there are likenesses.
const NAMED_MAX: usize = 128;
/// Of them, those of one user on one host, and of one connection: a client may have another id in each request.
const OF_HOST_MAX: usize = 96;
const OF_CONNECTION_MAX: usize = 16;
/// Requests stand alone while their client has fewer groups than this, and all clients fewer than that.
const ALONE_OF_CLIENT_MAX: usize = 4;
const ALONE_MAX: usize = 48;

/// What requests must share to be added up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Likeness {
    pub(super) api: Api,
    pub(super) kind: Kind,
    pub(super) cause: Cause,
    pub(super) follower: Option<i32>,
}

/// Who has sent a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    /// A hash of the user.
    pub(super) user: u64,
    /// A hash of the user and the client id.
    pub(super) client: u64,
    pub(super) peer: SocketAddr,
}

/// The names of a client, cut to their limit.
#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) origin: Origin,
    pub(super) client_id: Option<String>,
    pub(super) user: String,
}

/// The times of one request, or of several with the slowest of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) requests: u32,
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    pub(super) least_us: u64,
    pub(super) slowest: Slowest,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Slowest {
    pub(super) at_ms: i64,
    pub(super) total_us: u64,
    pub(super) stage_us: [u32; STAGE_COUNT],
    pub(super) shard: u16,
    pub(super) partition: Option<TopicPartition>,
    pub(super) peer: SocketAddr,
}

/// What becomes one entry of the log.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) likeness: Likeness,
    /// `None` for the requests of several clients.
    pub(super) names: Option<Names>,
    pub(super) times: Times,
    pub(super) spans: SpanSet,
    pub(super) error: Option<ErrorCode>,
    /// Filled when it leaves its shard.
    pub(super) topics: BTreeMap<TopicId, Arc<str>>,
}

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Groups(pub(super) Vec<Group>);

impl Groups {
    /// Adds the times of requests to a group, and returns that for their spans. `names` is called only for a new group.
    pub(super) fn add(
        &mut self,
        likeness: Likeness,
        origin: Option<Origin>,
        times: Times,
        may_stand_alone: bool,
        names: impl FnOnce() -> Option<Names>,
    ) -> &mut Group {
        let (mut same, mut unnamed) = (None, None);
        let [mut named, mut of_host, mut of_connection, mut of_client] = [0; 4];
        for (place, group) in self.0.iter().enumerate() {
            let Some(other) = group.names.as_ref().map(|names| names.origin) else {
                unnamed = unnamed.or((group.likeness == likeness).then_some(place));
                continue;
            };
            named += 1;
            let Some(origin) = origin.filter(|origin| origin.user == other.user) else { continue };
            of_host += usize::from(origin.peer.ip() == other.peer.ip());
            of_connection += usize::from(origin.peer == other.peer);
            of_client += usize::from(origin.client == other.client);
            if origin.client == other.client && group.likeness == likeness {
                same = Some(place);
            }
        }
        let has_room = origin.is_some() && named < NAMED_MAX && of_host < OF_HOST_MAX && of_connection < OF_CONNECTION_MAX;
        let stands_alone = may_stand_alone && of_client < ALONE_OF_CLIENT_MAX && named < ALONE_MAX;
        let place = if has_room { same.filter(|_| !stands_alone) } else { same.or(unnamed) };
        let Some(place) = place else {
            let (names, place) = (if has_room { names() } else { None }, self.0.len());
            self.0.push(Group { likeness, names, times, spans: SpanSet::default(), error: None, topics: BTreeMap::new() });
            return &mut self.0[place];
        };
        let sum = &mut self.0[place].times;
        sum.requests = sum.requests.saturating_add(times.requests);
        (sum.from_ms, sum.until_ms) = (sum.from_ms.min(times.from_ms), sum.until_ms.max(times.until_ms));
        sum.least_us = sum.least_us.min(times.least_us);
        if times.slowest.total_us > sum.slowest.total_us {
            sum.slowest = times.slowest;
        }
        &mut self.0[place]
    }

    /// Adds a whole group to one that is like it.
    pub(super) fn merge(&mut self, Group { likeness, names, times, spans, error, topics }: Group) {
        let sum = self.add(likeness, names.as_ref().map(|names| names.origin), times, false, || names);
        spans.iter().for_each(|span| sum.spans.add(span));
        sum.spans.has_more |= spans.has_more;
        sum.error = sum.error.or(error);
        let mut known = std::mem::take(&mut sum.topics);
        known.extend(topics);
        sum.name_topics(|id| known.get(&id).cloned());
    }
}

impl Group {
    pub(super) fn name_topics(&mut self, name: impl Fn(TopicId) -> Option<Arc<str>>) {
        let partitions = self.spans.iter().map(|span| span.partition).chain(self.times.slowest.partition);
        self.topics = partitions.filter_map(|partition| Some((partition.topic, name(partition.topic)?))).collect();
    }

    /// About its size, in units of a plain entry.
    pub(super) fn weight(&self) -> usize {
        1 + self.spans.len() / 16 + self.topics.len() / 2
    }

    /// Topics that were deleted before they got their names are left out.
    pub(super) fn entry(&self) -> Entry {
        let (Likeness { api, kind, follower, .. }, Times { requests, from_ms, until_ms, least_us, slowest }) = (self.likeness, self.times);
        let topics = self.topics.iter().map(|(id, name)| {
            let spans = self.spans.iter().filter(|span| span.partition.topic == *id);
            let spans = spans.map(|span| (span.partition.partition, span.from, span.end, span.is_exact).into());
            log::Topic { name: name.to_string(), id: id.to_string(), spans: spans.collect() }
        });
        let place = slowest.partition.and_then(|partition| Some((self.topics.get(&partition.topic)?.to_string(), partition.partition)));
        let (topic, partition) = place.unzip();
        let slowest = SlowRequest {
            api,
            at_ms: slowest.at_ms,
            shard: slowest.shard,
            total_us: slowest.total_us,
            stage_us: named(|stage| slowest.stage_us[stage as usize].into()),
            topic,
            partition,
            follower,
            client: self.names.as_ref().and_then(|names| names.client_id.clone()),
            user: self.names.as_ref().map(|names| names.user.clone()),
            address: self.names.as_ref().map(|_| slowest.peer.to_string()),
        };
        let (has_more, error) = (self.spans.has_more, self.error.map(|error| error.name().to_owned()));
        Entry { kind, requests, from_ms, until_ms, least_us, slowest, topics: topics.collect(), has_more, error }
    }
}
