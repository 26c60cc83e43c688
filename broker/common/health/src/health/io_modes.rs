//! Which nodes run without io_uring. They keep every promise, so that is only a note. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::list;

use super::judge::conditions;
use super::{Facts, Finding, Symptom};

/// The nodes that have told their mode, by that mode.
pub(super) fn nodes(facts: &Facts) -> BTreeMap<String, Vec<i32>> {
    let mut nodes: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (id, mode) in conditions(facts).filter_map(|(id, own)| Some((id, own.io.clone()?))) {
        nodes.entry(mode).or_default().push(id);
    }
    nodes
}

pub(super) fn note(facts: &Facts) -> Option<Finding> {
    let on_epoll = nodes(facts).remove("epoll")?;
    let subject = if let [one] = on_epoll[..] { format!("node {one} uses") } else { format!("nodes {} use", list(&on_epoll)) };
    let what = format!("{subject} epoll instead of io_uring, which can cost CPU time and latency");
    Some(Symptom::NoRing.finding(what, "unless runtime.io asks for that, the node's log says how to allow io_uring"))
}
