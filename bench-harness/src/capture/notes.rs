//! `Notes`: what a reader must know about single topics, such as why one is left out. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::count;
use coreline_text::visible::harmless;

/// Each remark with its topics. A remark has no name and no address, so it can stand in an anonymous file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes(BTreeMap<String, Vec<String>>);

impl Notes {
    pub(super) fn add(&mut self, remark: impl Into<String>, topic: &str) {
        let topics = self.0.entry(remark.into()).or_default();
        if topics.last().is_none_or(|last| last != topic) {
            topics.push(topic.to_owned());
        }
    }

    /// A remark on the whole cluster.
    pub(super) fn add_general(&mut self, remark: String) {
        self.0.entry(remark).or_default();
    }

    /// One sentence for each remark.
    pub(crate) fn lines(&self, is_anonymous: bool) -> impl Iterator<Item = String> {
        self.0.iter().map(move |(remark, topics)| match topics.len() {
            0 => format!("{remark}."),
            number if is_anonymous => format!("{remark}: {}.", count(number, "topic")),
            _ => format!("{remark}: {}.", names(topics.iter().map(String::as_str), NAMES_MAX)),
        })
    }
}

/// `a, b and 12 more`.
pub(super) fn names<'a>(all: impl ExactSizeIterator<Item = &'a str>, most: usize) -> String {
    let more = all.len().saturating_sub(most);
    let shown = all.take(most).map(harmless).collect::<Vec<_>>().join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

const NAMES_MAX: usize = 50;
