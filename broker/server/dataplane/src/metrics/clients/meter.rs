//! `Meter`: what one connection counts. A request only adds to plain cells, which are filed under their period when it ends.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use coreline_health::clients::Counts;
use coreline_health::latency::samples::NAME_CHARS_MAX;
use coreline_wire::TopicId;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::BatchHeader;

use super::usage::{Error, Tally, TopicBytes, Usage};
use super::{Row, Who};
use crate::time;

/// The longest valid name of a topic.
const TOPIC_CHARS_MAX: usize = 249;

/// The counters of a connection, since it has begun or last changed its client id.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    unfiled: Counts<Cell<u64>>,
    /// The last topic and its bytes, so that a run of its batches needs no lookup. The id is zero before the first one.
    topic: Cell<TopicId>,
    written: Cell<u64>,
    read: Cell<u64>,
    /// The period that those cells count for.
    period: Cell<u64>,
    client_id: RefCell<String>,
    usage: RefCell<Usage>,
    /// The first refusal that the log has not been offered yet.
    unlogged: RefCell<Option<Box<Error>>>,
}

/// A topic as a request has named it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicRef {
    /// By its id.
    Id(TopicId),
    /// By a text of the client's.
    Name(Arc<str>),
}

impl TopicRef {
    /// By name, unless that is empty.
    pub fn of(name: &str, id: TopicId) -> TopicRef {
        if name.is_empty() { TopicRef::Id(id) } else { TopicRef::Name(cut(name, TOPIC_CHARS_MAX).into()) }
    }
}

impl Meter {
    /// Call before the first request. A connection that comes from another shard goes on as it is.
    pub(crate) fn begin(&self, period: u64, now_ms: u64) {
        if self.usage.borrow().since_ms == 0 {
            self.period.set(period);
            self.usage.replace(Usage::since(now_ms.max(1)));
        }
    }

    #[inline(always)]
    pub(crate) fn request(&self, bytes: usize) {
        add(&self.unfiled.requests, 1);
        add(&self.unfiled.bytes_in, bytes as u64);
    }

    pub(crate) fn metadata_request(&self) {
        add(&self.unfiled.metadata_requests, 1);
    }

    #[inline(always)]
    pub(crate) fn sent(&self, bytes: usize) {
        add(&self.unfiled.bytes_out, bytes as u64);
    }

    pub(crate) fn throttled(&self, ms: u64) {
        add(&self.unfiled.throttle_ms, ms);
    }

    /// Counts a batch as the client has sent it, before it is validated.
    #[inline(always)]
    pub(crate) fn produced(&self, topic: TopicId, batch: &[u8]) {
        self.turn_to(topic);
        add(&self.written, batch.len() as u64);
        add(&self.unfiled.batches, 1);
        add(&self.unfiled.records, BatchHeader::parse(batch).map_or(0, |header| header.record_count.cast_unsigned().into()));
    }

    #[inline(always)]
    pub(crate) fn fetched(&self, topic: TopicId, bytes: u64) {
        self.turn_to(topic);
        add(&self.read, bytes);
    }

    /// Counts an error in a response, unless it is none or a step that the protocol intends.
    #[cold]
    pub fn refused(&self, api: ApiKey, code: ErrorCode, topic: Option<TopicRef>) {
        use ErrorCode::{ConcurrentTransactions, MemberIdRequired, RebalanceInProgress};
        if code.is_ok() || matches!(code, MemberIdRequired | RebalanceInProgress | ConcurrentTransactions) {
            return;
        }
        // The commands that copy a cluster ask whether it has an internal topic yet, and try their rights on names that nothing has.
        let is_question = code == ErrorCode::UnknownTopicOrPartition || api == ApiKey::Heartbeat;
        if is_question && self.is_named(coreline_wire::message::import::CLIENT_ID) {
            return;
        }
        add(&self.unfiled.errors, 1);
        let at_ms = time::now_ms();
        let error = Error { error: code.name(), api: api.spec().name, topic, at_ms, series_since_ms: at_ms };
        if is_worth_a_line(code) {
            self.unlogged.borrow_mut().get_or_insert_with(|| Box::new(error.clone()));
        }
        Error::keep_newer(&mut self.usage.borrow_mut().last_error, error);
    }

    pub(crate) fn take_unlogged(&self) -> Option<Box<Error>> {
        self.unlogged.take()
    }

    #[inline(always)]
    fn turn_to(&self, topic: TopicId) {
        if self.topic.get() != topic {
            self.file_topic();
            self.topic.set(topic);
        }
    }

    #[inline(never)]
    fn file_topic(&self) {
        let bytes = TopicBytes { written: self.written.take(), read: self.read.take() };
        add(&self.unfiled.batch_bytes, bytes.written);
        if !self.topic.get().is_zero() {
            self.usage.borrow_mut().add_topic(self.topic.get(), Tally::of(self.period.get(), bytes));
        }
    }

    /// Empties the cells, which count for this period from now on.
    pub(crate) fn file(&self, period: u64) {
        self.file_topic();
        self.usage.borrow_mut().counts.add(Tally::of(self.period.get(), self.unfiled.map(Cell::take)));
        self.period.set(self.period.get().max(period));
    }

    pub(crate) fn who(&self, user: &str, address: std::net::IpAddr) -> Who {
        Who { client_id: self.client_id.borrow().clone(), user: cut(user, NAME_CHARS_MAX).to_owned(), address: address.to_canonical() }
    }

    /// Its figures up to this moment, and the steps that they have taken.
    pub(crate) fn row(&self, who: Who, last_ms: u64, period: u64, topic: Option<TopicId>) -> (Row, usize) {
        self.file(period);
        let usage = self.usage.borrow();
        (usage.row(who, last_ms, period, topic), usage.steps())
    }

    pub(crate) fn is_named(&self, client_id: &str) -> bool {
        *self.client_id.borrow() == cut(client_id, NAME_CHARS_MAX)
    }

    pub(crate) fn rename(&self, client_id: &str) {
        cut(client_id, NAME_CHARS_MAX).clone_into(&mut self.client_id.borrow_mut());
    }

    /// Takes out all figures and begins anew. `None` if there was no request, as with the probe of a load balancer.
    pub(crate) fn take(&self, is_closed: bool, now_ms: u64) -> Option<Usage> {
        add(&self.unfiled.closed_connections, is_closed.into());
        self.file(0);
        self.topic.take();
        let mut usage = self.usage.borrow_mut();
        (usage.counts.total.requests > 0).then(|| std::mem::replace(&mut *usage, Usage::since(now_ms.max(1))))
    }
}

#[inline(always)]
fn add(cell: &Cell<u64>, amount: u64) {
    cell.set(cell.get().wrapping_add(amount));
}

fn cut(text: &str, chars: usize) -> &str {
    if text.len() <= chars { text } else { text.char_indices().nth(chars).map_or(text, |(end, _)| &text[..end]) }
}

/// The audit log has logins and rights, and every change of a leader or a coordinator sends all its clients elsewhere.
fn is_worth_a_line(code: ErrorCode) -> bool {
    use ErrorCode::*;
    let is_audited = code.name().ends_with("_AUTHORIZATION_FAILED") || code.name().contains("SASL");
    let of_leader = matches!(code, NotLeaderOrFollower | LeaderNotAvailable | FencedLeaderEpoch | UnknownLeaderEpoch | OffsetNotAvailable);
    !(is_audited || of_leader || matches!(code, NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress))
}
