//! Passes requests and deadlines to the right kind of group, continues what waited for a write, and handles publications and searches.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;

use super::consumer::Waiting;
use super::{Action, Context, Group, GroupCoordinator, GroupEvent, Slot, Timer, Token, search_later};
use crate::Now;
use crate::cluster::ClusterChange;
use crate::messages::{GroupRequest, OffsetCommit};

/// If a publication changes more topics than this, all consumer groups check their subscriptions.
const TOPICS_CHECKED_MAX: usize = 64;

impl GroupCoordinator {
    /// Marks consumer groups whose topics may have changed. They check them at the next heartbeat of a member.
    pub(super) fn published(&mut self, change: ClusterChange) -> Vec<Action> {
        let ClusterChange { cluster, topics, deleted, names_changed, rights_changed } = change;
        let has_renamed = cluster.has_other_deletions_than(&self.cluster);
        self.slots.iter_mut().for_each(|slot| slot.may_have_misplaced |= has_renamed);
        let interrupted = Vec::from_iter(topics.iter().filter(|_| has_renamed).filter_map(|name| {
            // A coordinator that has come meanwhile has not seen the deletion, so the return counts too.
            let deleted = self.cluster.topic(name).filter(|(id, _)| cluster.is_kept(*id));
            Some((name.as_str(), deleted.or_else(|| cluster.topic(name).filter(|(id, _)| self.cluster.is_kept(*id)))?))
        }));
        self.slots.iter_mut().filter(|_| !interrupted.is_empty()).for_each(|slot| slot.interrupt(&interrupted));
        self.cluster = cluster;
        if names_changed {
            self.regexes.names_changed();
        }
        let mut actions = Vec::new();
        if !deleted.is_empty() || has_renamed {
            let partitions = 0..self.slots.len() as i32;
            actions.extend(partitions.map(|partition| Action::Later(GroupEvent::TopicsDeleted { partition, topics: deleted.clone() })));
        }
        for slot in &mut self.slots {
            for (id, group) in &mut slot.groups {
                match group {
                    Group::Share(group) => group.topics_checked = false,
                    Group::Streams(group) => group.topics_changed(),
                    _ => {}
                }
                let Group::Consumer(group) = group else { continue };
                let Some(state) = slot.image.consumer.get(&**id) else {
                    // Its first write is in flight.
                    group.stale = true;
                    continue;
                };
                // An unnecessary check of a group costs less than checking each of many topics here.
                let many = topics.len() > TOPICS_CHECKED_MAX;
                let concerned = || many || topics.iter().any(|topic| state.subscribes(topic));
                group.stale |= (names_changed || rights_changed) && !state.regexes.is_empty() || concerned();
                // Start the search early, so that it is complete at the next heartbeat and the group's epoch increases only once.
                let patterns = state.regexes.keys().filter(|_| names_changed);
                let searches = patterns.filter_map(|pattern| self.regexes.search(pattern, &self.cluster));
                actions.extend(searches.map(search_later));
            }
        }
        actions
    }

    pub(super) fn searched(&mut self, pattern: &Rc<str>, version: u64, found: BTreeSet<String>, now: Now) -> Vec<Action> {
        if !self.regexes.searched(pattern, version, found) {
            let waited_for = self.slots.iter().any(|slot| slot.searching.contains_key(&**pattern));
            let search = if waited_for { self.regexes.search(pattern, &self.cluster) } else { None };
            return search.into_iter().map(search_later).collect();
        }
        let mut actions = Vec::new();
        let is_full = self.group_count() >= self.config.max_groups;
        for partition in 0..self.slots.len() as i32 {
            let Some((slot, mut ctx)) = self.open(partition, now) else { continue };
            for waiting in slot.searching.remove(&**pattern).unwrap_or_default() {
                let Waiting::Request { token, request, nonce } = waiting else { continue };
                slot.dispatch(&mut ctx, token, request, nonce, is_full);
            }
            actions.append(&mut ctx.actions);
        }
        actions
    }
}

impl Slot {
    pub(super) fn dispatch(&mut self, ctx: &mut Context<'_>, token: Token, request: GroupRequest, nonce: [u8; 16], is_full: bool) {
        if let Some(error) = self.refusal_of_standby(ctx, &request) {
            return ctx.answer(token, request.refuse(error));
        }
        if let GroupRequest::Commit(found @ OffsetCommit { settles_places: true, .. }) = &request {
            return self.settle_places(ctx, token, found);
        }
        let is_new = || request.group_id().is_some_and(|id| !self.groups.contains_key(id));
        if is_full && (matches!(request, GroupRequest::ConsumerHeartbeat(_)) || request.creates_roster()) && is_new() {
            return ctx.answer(token, request.refuse(ErrorCode::CoordinatorNotAvailable));
        }
        let Some(request) = self.roster_request(ctx, token, request, nonce) else { return };
        let Some(request) = self.consumer_request(ctx, token, request, nonce) else { return };
        match request {
            GroupRequest::Join(request) => self.join(ctx, token, request, nonce, is_full),
            GroupRequest::Sync(request) => self.sync(ctx, token, request),
            GroupRequest::Heartbeat(request) => self.heartbeat(ctx, token, &request),
            GroupRequest::Leave(request) => self.leave(ctx, token, request),
            GroupRequest::Commit(request) => self.commit(ctx, token, request, is_full),
            GroupRequest::Fetch(request) => self.fetch(ctx, token, request),
            GroupRequest::Describe(group_id) => self.describe(ctx, token, &group_id),
            GroupRequest::Delete(group_id) => self.delete(ctx, token, &group_id),
            GroupRequest::DeleteOffsets(request) => self.delete_offsets(ctx, token, request),
            GroupRequest::Locate
            | GroupRequest::List(_)
            | GroupRequest::EndTransaction { .. }
            | GroupRequest::ConsumerHeartbeat(_)
            | GroupRequest::ConsumerDescribe(_)
            | GroupRequest::ShareHeartbeat(_)
            | GroupRequest::ShareDescribe(_)
            | GroupRequest::ShareAdmin(..)
            | GroupRequest::StreamsHeartbeat(_)
            | GroupRequest::StreamsDescribe(_) => {}
        }
    }

    pub(super) fn expired(&mut self, ctx: &mut Context<'_>, timer: Timer) {
        let Some(timer) = self.roster_expired(ctx, timer) else { return };
        let Some(timer) = self.consumer_expired(ctx, timer) else { return };
        match timer {
            Timer::Session { group, member } => {
                if let Some(group) = self.classic_mut(&group) {
                    group.session_expired(ctx, &member);
                }
            }
            Timer::Rebalance(group) => {
                if let Some(group) = self.classic_mut(&group) {
                    group.rebalance_expired(ctx);
                }
            }
            Timer::Sync(group) => {
                if let Some(group) = self.classic_mut(&group) {
                    group.sync_expired(ctx);
                }
            }
            Timer::Returns(group) => self.release_returns(ctx, &group),
            _ => {}
        }
    }

    /// Continues the events that waited for writes of the group, until one of them writes again.
    pub(super) fn continue_waiting(&mut self, ctx: &mut Context<'_>, group_id: &str, is_full: bool) {
        while !ctx.writes.any_state_of_group(group_id) {
            let Some(waiting) = self.waiting.get_mut(group_id).and_then(VecDeque::pop_front) else { break };
            match waiting {
                Waiting::Request { token, request, nonce } => self.dispatch(ctx, token, request, nonce, is_full),
                Waiting::Expired(timer) => self.expired(ctx, timer),
            }
        }
        if self.waiting.get(group_id).is_some_and(VecDeque::is_empty) {
            self.waiting.remove(group_id);
        }
    }
}
