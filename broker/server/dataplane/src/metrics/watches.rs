//! `Watches`: the topics and clients whose requests a shard counts apart, because somebody has asked for their latency. Pure.
//!
//! Counting every topic and client would cost each request a lookup. Without a watch a request pays one comparison.

use std::sync::Arc;

use coreline_health::latency::samples::{KEPT_MS, SCOPES_MAX};
use coreline_health::latency::{Api, Scope};
use coreline_wire::TopicId;

use super::history::Sample;
use super::recorder::{Recorder, Sender};
use super::shard::Spent;

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Watches(Vec<Watch>);

#[derive(Debug)]
struct Watch {
    scope: Arc<Scope>,
    /// The id of the scope's topic.
    topic: Option<TopicId>,
    since_ms: i64,
    asked_ms: i64,
    recorder: Recorder,
}

impl Watches {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Begins or prolongs a watch, and returns when it began. If there are too many, the one that was asked for longest ago ends.
    pub(super) fn ask(&mut self, scope: &Arc<Scope>, topic: Option<TopicId>, now_ms: i64) -> i64 {
        self.0.retain(|watch| watch.scope != *scope || watch.topic == topic);
        let known = self.0.iter().position(|watch| watch.scope == *scope).map(|place| self.0.remove(place));
        let mut watch = known.unwrap_or_else(|| Watch {
            scope: Arc::clone(scope),
            topic,
            since_ms: now_ms,
            asked_ms: 0,
            recorder: Recorder::default(),
        });
        watch.asked_ms = now_ms;
        self.0.insert(0, watch);
        self.0.truncate(SCOPES_MAX);
        self.0[0].since_ms
    }

    #[cold]
    #[inline(never)]
    pub(super) fn count(&mut self, key: (u16, Api), spent: Spent<'_>, sender: &dyn Fn() -> Sender) {
        let topic = spent.stamps.partition().map(|partition| partition.topic);
        for watch in self.0.iter_mut().filter(|watch| watch.topic.is_none() || watch.topic == topic) {
            if watch.scope.client.is_none() || watch.scope.has_client(sender().client_id.as_deref()) {
                watch.recorder.count(key, spent, sender);
            }
        }
    }

    pub(super) fn name_topics(&mut self, name: &dyn Fn(TopicId) -> Option<Arc<str>>) {
        self.0.iter_mut().for_each(|watch| watch.recorder.name_topics(name));
    }

    /// The requests so far of each scope that has any.
    pub(super) fn samples(&self, at_ms: i64) -> Vec<(Arc<Scope>, Sample)> {
        let all = self.0.iter().map(|watch| (Arc::clone(&watch.scope), watch.recorder.sample(at_ms).0));
        all.filter(|(_, sample)| !sample.rows.is_empty()).collect()
    }

    /// Ends the interval, and the watches that nobody has asked for as long as samples are kept.
    pub(super) fn clear(&mut self, now_ms: i64) {
        self.0.retain(|watch| (now_ms - watch.asked_ms).abs() <= KEPT_MS);
        self.0.iter_mut().for_each(|watch| watch.recorder.clear(now_ms));
    }
}

#[cfg(test)]
mod tests {
    use coreline_metadata::access::Principal;

    use super::*;
    use crate::stage::StageStamps;

    #[test]
    fn watches_count_their_own_requests_and_are_bounded_in_number_and_time() {
        let mut watches = Watches::default();
        let of = |client: usize| Arc::new(Scope { topic: None, client: Some(client.to_string()) });
        (0..SCOPES_MAX).for_each(|client| assert_eq!(watches.ask(&of(client), None, 10), 10));
        assert_eq!([0, 99, 1].map(|client| watches.ask(&of(client), None, 20)), [10, 20, 20], "1 has made room for 99");
        for client in ["0", "99", "99", "other"] {
            let sender = || Sender { client_id: Some(client.into()), principal: Principal::ANONYMOUS, peer: ([0; 4], 1).into() };
            watches.count((0, Api::Produce), Spent::of(&StageStamps::start(0)), &sender);
        }
        let counted: Vec<_> = watches.samples(0).into_iter().map(|(scope, sample)| (scope, sample.rows[0].requests)).collect();
        assert_eq!(counted, [(of(99), 2), (of(0), 1)]);
        watches.clear(15 + KEPT_MS);
        assert!(watches.0.len() == 3 && watches.samples(0).is_empty());
    }
}
