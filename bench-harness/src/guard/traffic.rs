//! Finds out whether other clients use a running server. Coreline tells its rates. Of Kafka, logs that grow and groups with members count.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coreline_health::activity::{Rates, Subject};
use coreline_health::self_test::show_rate;

use super::Guarded;
use crate::admin::Admin;
use crate::interrupt::{self, Flag};

/// Time between two looks.
const PAUSE: Duration = Duration::from_secs(2);
/// Topics and groups of earlier runs, of other load hosts and of watchers begin so.
const OWN: &str = "coreline-bench-";

/// The sizes of the topics of other clients on one node.
type Sizes = BTreeMap<String, u64>;

enum Seen {
    Idle,
    Traffic(String),
    /// A second look decides.
    Sizes(Sizes),
    /// So many bytes per second in topics that this user may not describe, or in that of a run which has just deleted it.
    Unnamed(f32),
}

/// What other clients do, or why that is not known; `None` if there are none.
pub(super) fn find(nodes: &[Guarded], flag: &Flag) -> Option<String> {
    let see = |node: &Guarded| {
        let unknown = |error| Seen::Traffic(format!("cannot tell whether node {} has traffic ({error})", node.node.id));
        node.connect(flag).and_then(|mut admin| look(&mut admin)).unwrap_or_else(unknown)
    };
    let mut open = Vec::new();
    for node in nodes {
        match see(node) {
            Seen::Idle => {}
            Seen::Traffic(words) => return Some(words),
            first => open.push((node, first)),
        }
    }
    interrupt::pause(if open.is_empty() { Duration::ZERO } else { PAUSE }, flag).ok()?;
    open.into_iter().find_map(|(node, first)| conclude(&first, see(node)))
}

fn conclude(first: &Seen, second: Seen) -> Option<String> {
    match (first, second) {
        (_, Seen::Traffic(words)) => Some(words),
        (_, Seen::Unnamed(bytes_per_s)) => Some(format!("clients write and read {}", show_rate(bytes_per_s.ceil() as u64))),
        (Seen::Sizes(before), Seen::Sizes(now)) => {
            let grown = now.iter().find(|(topic, bytes)| **bytes > before.get(*topic).copied().unwrap_or(0));
            grown.map(|(topic, _)| format!("clients write to topic {topic}"))
        }
        _ => None,
    }
}

fn is_foreign(name: &str) -> bool {
    !name.starts_with(OWN) && !name.starts_with("__")
}

fn look(admin: &mut Admin) -> io::Result<Seen> {
    if let Some(named) = admin.activity(&Subject::Topics)? {
        return match by_name(&named.topics) {
            Some(traffic) => Ok(traffic),
            None => Ok(unnamed(&named.topics, admin.activity(&Subject::Node)?.unwrap_or_default().rate)),
        };
    }
    let mut sizes = Sizes::new();
    for (topic, bytes) in admin.usage(None)?.into_iter().flat_map(|dir| dir.topics).filter(|(topic, _)| !topic.starts_with(OWN)) {
        let sum = sizes.entry(topic).or_default();
        *sum = sum.saturating_add(bytes);
    }
    // A node without any log coordinates no group either.
    if sizes.is_empty() {
        return Ok(Seen::Idle);
    }
    sizes.retain(|topic, _| is_foreign(topic));
    Ok(match admin.groups_with_members()?.into_iter().find(|group| is_foreign(group)) {
        Some(group) => Seen::Traffic(format!("group {group} has members")),
        None if sizes.is_empty() => Seen::Idle,
        None => Seen::Sizes(sizes),
    })
}

fn bytes_per_s(rates: &Rates) -> f32 {
    rates.bytes_in + rates.bytes_out
}

fn by_name(topics: &BTreeMap<String, Rates>) -> Option<Seen> {
    let foreign = topics.iter().filter(|(topic, rates)| is_foreign(topic) && bytes_per_s(rates) > 0.0);
    let (topic, rates) = foreign.max_by(|a, b| bytes_per_s(a.1).total_cmp(&bytes_per_s(b.1)))?;
    Some(Seen::Traffic(format!("clients write and read {} in topic {topic}", show_rate(bytes_per_s(rates).ceil() as u64))))
}

fn unnamed(topics: &BTreeMap<String, Rates>, of_node: Rates) -> Seen {
    let named: f32 = topics.values().map(bytes_per_s).sum();
    let rest = bytes_per_s(&of_node) - named;
    // The two rates are not of the same moment.
    if rest > named / 10.0 { Seen::Unnamed(rest) } else { Seen::Idle }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_grows_is_traffic_and_one_that_shrinks_is_not() {
        let sizes = |bytes| Seen::Sizes([("orders".to_owned(), bytes)].into());
        assert_eq!([9, 10, 11].map(|bytes| conclude(&sizes(10), sizes(bytes)).is_some()), [false, false, true]);
    }

    #[test]
    fn traffic_in_topics_that_the_user_cannot_see_counts_and_that_of_a_watcher_does_not() {
        let rates = |bytes_in| Rates { bytes_in, ..Rates::default() };
        let watcher = BTreeMap::from([("coreline-bench-watch".to_owned(), rates(2_000.0))]);
        assert!(by_name(&watcher).is_none() && matches!(unnamed(&watcher, rates(2_020.0)), Seen::Idle));
        assert!(matches!(unnamed(&watcher, rates(3_000.0)), Seen::Unnamed(_)));
        assert!(matches!(unnamed(&BTreeMap::new(), rates(1.0)), Seen::Unnamed(_)));
    }
}
