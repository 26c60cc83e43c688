//! `Blame`: what an entry of a log has waited for most, on which node, and that in words. Pure.

use std::collections::BTreeMap;

use coreline_text::dates::show_time;

use super::log::{Entry, Kind, Stood};
use super::{Logs, Part, us_between};
use crate::latency::samples::{SlowRequest, Standstill, StandstillCause};
use crate::latency::{Api, Cause, SlowRow, show_share, show_us, standstill};

/// A shorter wait explains nothing unless the record's own request had it.
pub(super) const NOTABLE_US: u64 = 50_000;

/// One wait that a record has had, or may have had.
#[derive(Clone, Debug)]
pub(super) struct Blame {
    pub(super) us: u64,
    pub(super) cause: Cause,
    /// The node at fault.
    pub(super) node: Option<i32>,
    pub(super) part: Part,
    pub(super) is_sure: bool,
    pub(super) words: String,
    pub(super) request: Option<SlowRow>,
}

impl Blame {
    /// `lead` is the subject of the sentence: `Its Produce request`.
    pub(super) fn of_entry(logs: &Logs, node: i32, entry: &Entry, lead: &str) -> Blame {
        let request = &entry.slowest;
        let (own_cause, stage, share) = largest(request);
        let mut words = format!("{lead}{} {}", sender(request), took(node, entry));
        // Requests that are answered in order repeat the cause of the first.
        let first = (own_cause == Cause::EarlierRequests).then(|| first_in_line(logs, node, request)).flatten();
        let held = first.unwrap_or(request);
        let (mut cause, mut at_fault) = (largest(held).0, None);
        if entry.kind == Kind::Slow {
            let whose = if entry.requests > 1 { "The slowest" } else { "It" };
            words += &format!(" {whose} spent {} waiting for {} ({stage})", show_share(share), waited_for(own_cause, request));
            words.extend(first.map(|first| format!(", which waited for {}", waited_for(cause, first))));
            words += ".";
        }
        let stood = |of: Option<i32>, one_in: u64| {
            let during = standstills(logs).filter(|(node, _)| of.is_none_or(|of| of == *node));
            let longest = during.max_by_key(|(_, stood)| (is_of_process(stood), overlap_us(stood, held)))?;
            (overlap_us(longest.1, held).saturating_mul(one_in) >= held.total_us.max(1)).then_some(longest)
        };
        let is_own = matches!(cause, Cause::BusyShard | Cause::Standstill);
        // A node that stands still prolongs whichever stage a request is in. A client's or a transaction's time goes on meanwhile.
        let own = stood(Some(node), if is_own { 4 } else { 2 }).filter(|(_, stood)| is_own || is_shared(cause) && is_of_process(stood));
        let mut named = own;
        match cause {
            _ if own.is_some_and(|(_, stood)| is_of_process(stood)) => (cause, at_fault) = (Cause::Standstill, Some(node)),
            Cause::SlowDisk | Cause::BusyShard | Cause::Standstill => at_fault = Some(node),
            Cause::SlowFollower => (at_fault, named) = (held.follower, held.follower.and_then(|follower| stood(Some(follower), 4))),
            Cause::Coordinator => named = stood(None, 2).filter(|(_, stood)| is_of_process(stood)),
            _ => {}
        }
        words.extend(named.map(|(node, stood)| format!(" {}", stood_words(node, stood))));
        let part = match (cause, request.api) {
            (Cause::SlowFollower, _) => Part::Replica,
            (Cause::Quota, Api::Produce) => Part::BeforeArrival,
            (_, Api::Produce) => Part::Produce,
            (_, Api::Fetch) => Part::Fetch,
        };
        Blame { us: request.total_us, cause, node: at_fault, part, is_sure: true, words, request: Some(SlowRow::logged(node, entry)) }
    }

    /// A standstill that no request shows: clients that wait for a connection or for metadata send none.
    pub(super) fn of_standstill(node: i32, stood: &Stood, us: u64) -> Blame {
        let words = format!("{} That was until {}.", stood_words(node, stood), show_time(stood.until_ms));
        Blame { us, cause: Cause::Standstill, node: Some(node), part: Part::BeforeArrival, is_sure: false, words, request: None }
    }

    /// What was waited for, with the node: `the disk of node 1`.
    pub(super) fn culprit(&self) -> String {
        match (self.cause, self.node) {
            (Cause::SlowDisk, Some(node)) => format!("the disk of node {node}"),
            (Cause::SlowFollower, Some(node)) => format!("the follower on node {node}"),
            (Cause::BusyShard, Some(node)) => format!("a busy shard of node {node}"),
            (Cause::Standstill, Some(node)) => format!("node {node}, which stood still"),
            (cause, _) => cause.words().to_owned(),
        }
    }
}

/// Whether a cause holds up all clients of a partition.
pub(super) fn is_shared(cause: Cause) -> bool {
    matches!(cause, Cause::SlowDisk | Cause::SlowFollower | Cause::BusyShard | Cause::Standstill | Cause::Coordinator)
}

/// Every shard waits for its CPU now and then, which counts as a busy shard.
pub(super) fn is_of_process(stood: &Stood) -> bool {
    stood.cause != StandstillCause::OtherProgram
}

pub(super) fn standstills(logs: &Logs) -> impl Iterator<Item = (i32, &Stood)> {
    logs.nodes.iter().flat_map(|log| log.standstills.iter().map(move |stood| (log.node, stood)))
}

/// The sentence for an entry whose batches were refused.
pub(super) fn refusal(node: i32, entry: &Entry) -> String {
    let (error, at) = (entry.error.as_deref().unwrap_or("an error"), show_time(entry.until_ms));
    format!("Node {node} refused batches{} with {error} until {at}, so their producer had to send them again.", sender(&entry.slowest))
}

/// The cause with the most time, its largest stage, and its share.
fn largest(request: &SlowRequest) -> (Cause, &str, f64) {
    let mut by_cause: BTreeMap<Cause, u64> = BTreeMap::new();
    for (stage, us) in &request.stage_us {
        let sum = by_cause.entry(Cause::of(stage)).or_default();
        *sum = sum.saturating_add(*us);
    }
    let (cause, us) = by_cause.into_iter().max_by_key(|(_, us)| *us).unwrap_or((Cause::Other, 0));
    let stage = request.stage_us.iter().filter(|(stage, _)| Cause::of(stage) == cause).max_by_key(|(_, us)| **us);
    (cause, stage.map_or("", |(stage, _)| stage), us as f64 / request.total_us.max(1) as f64)
}

/// The request of the same connection that another has waited behind.
fn first_in_line<'a>(logs: &'a Logs, node: i32, behind: &SlowRequest) -> Option<&'a SlowRequest> {
    let here = logs.entries().filter(|(of, entry)| *of == node && entry.kind == Kind::Slow).map(|(_, entry)| &entry.slowest);
    let ahead = here.filter(|one| one.address.is_some() && one.address == behind.address && largest(one).0 != Cause::EarlierRequests);
    let shared_us = |one: &SlowRequest| us_between(began_ms(one).max(began_ms(behind)), one.at_ms.min(behind.at_ms));
    ahead.max_by_key(|one| shared_us(one)).filter(|one| shared_us(one) >= behind.total_us / 2)
}

fn began_ms(request: &SlowRequest) -> i64 {
    request.at_ms.saturating_sub((request.total_us / 1_000) as i64)
}

fn overlap_us(stood: &Stood, request: &SlowRequest) -> u64 {
    us_between(stood.from_ms.max(began_ms(request)), stood.until_ms.min(request.at_ms))
}

fn stood_words(node: i32, stood: &Stood) -> String {
    let us = us_between(stood.from_ms, stood.until_ms);
    standstill::sentence(node, &Standstill { shard: stood.shard, cause: stood.cause, count: 1, total_us: us, longest_us: us }, 0.0)
}

fn waited_for(cause: Cause, request: &SlowRequest) -> String {
    match request.follower.filter(|_| cause == Cause::SlowFollower) {
        Some(follower) => format!("the follower on node {follower}"),
        None => cause.words().to_owned(),
    }
}

fn sender(request: &SlowRequest) -> String {
    let names = [("client", &request.client), ("user", &request.user)].map(|(noun, name)| Some(format!("{noun} '{}'", name.as_ref()?)));
    let names: Vec<String> = names.into_iter().flatten().chain(request.address.clone()).collect();
    if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) }
}

fn took(node: i32, entry: &Entry) -> String {
    let (longest, until) = (show_us(entry.slowest.total_us), show_time(entry.until_ms));
    match (entry.kind, entry.requests) {
        (Kind::Throttled, _) => {
            format!("was quick, but a quota on node {node} held that client back for up to {longest} at a time until {until}.")
        }
        (_, 1) => format!("took {longest} on node {node}, until {until}."),
        (_, count) => format!("was one of {count} that took {} to {longest} on node {node}, until {until}.", show_us(entry.least_us)),
    }
}
