//! Subscriptions by regular expression: syntax, limits, and the known matches of each expression.
//!
//! The syntax is RE2's, as in Kafka: no look-around, no back references, matching in linear time. An expression must match the whole name.
//! Limits are [`PATTERN_BYTES_MAX`] and [`COMPILED_BYTES_MAX`]; beyond them the error is `INVALID_REGULAR_EXPRESSION`. Names have at most
//! 249 bytes. Searching all names may take long, so [`Search`] does it in steps, with the shard's other work in between.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

use crate::cluster::Cluster;

/// Most bytes of an expression.
const PATTERN_BYTES_MAX: usize = 4_096;
/// Most bytes of its compiled form, which limits the time per name.
const COMPILED_BYTES_MAX: usize = 256 * 1024;
/// Most bytes of the cache that a search uses in addition.
const CACHE_BYTES_MAX: usize = 1024 * 1024;
/// Number of expressions whose matches are kept.
const KNOWN_MAX: usize = 4_096;
/// Names searched before the shard's other work continues.
const NAMES_PER_STEP: usize = 64;

/// Checks and compiles an expression. The error message is for users.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("an expression may have {PATTERN_BYTES_MAX} bytes"));
    }
    let pattern = unquoted(pattern);
    // Compile it alone first, because `a)(b` would become valid inside the group added below. Classes such as \d are ASCII in RE2, but
    // Unicode classes (\pL) need the other mode.
    let build = |pattern: &str, unicode: bool| {
        let mut builder = RegexBuilder::new(pattern);
        builder.unicode(unicode).size_limit(COMPILED_BYTES_MAX).dfa_size_limit(CACHE_BYTES_MAX).build()
    };
    let compiled = |unicode| build(&pattern, unicode).and_then(|_| build(&format!("^(?:{pattern})$"), unicode));
    compiled(false).or_else(|_| compiled(true)).map_err(|error| error.to_string())
}

/// Replaces RE2's literal syntax `\Q...\E`, which the regex library does not support.
fn unquoted(pattern: &str) -> String {
    let mut rest = pattern;
    let mut out = String::new();
    while let Some(at) = quote(rest) {
        out.push_str(&rest[..at]);
        let quoted = &rest[at + 2..];
        let end = quoted.find("\\E").unwrap_or(quoted.len());
        out.push_str(&regex::escape(&quoted[..end]));
        rest = quoted.get(end + 2..).unwrap_or_default();
    }
    out + rest
}

/// Position of `\Q`, ignoring a Q after an escaped backslash.
fn quote(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 0;
    while at + 1 < bytes.len() {
        if bytes[at] == b'\\' {
            if bytes[at + 1] == b'Q' {
                return Some(at);
            }
            at += 1;
        }
        at += 1;
    }
    None
}

/// A search of all topic names for one expression.
#[derive(Clone, Debug)]
pub struct Search {
    /// The expression.
    pub pattern: Rc<str>,
    /// Version of the set of names that it searches.
    pub version: u64,
    regex: Regex,
    names: Vec<Arc<str>>,
    found: BTreeSet<String>,
}

impl Search {
    /// Searches some names. Returns false when all are searched.
    pub fn step(&mut self) -> bool {
        let left = self.names.len().saturating_sub(NAMES_PER_STEP);
        let found = self.names.drain(left..).filter(|name| self.regex.is_match(name.as_bytes()));
        self.found.extend(found.map(|name| name.to_string()));
        !self.names.is_empty()
    }

    /// The matches so far.
    pub fn found(self) -> BTreeSet<String> {
        self.found
    }
}

impl PartialEq for Search {
    fn eq(&self, other: &Self) -> bool {
        self.pattern == other.pattern && self.version == other.version
    }
}

impl Eq for Search {}

/// The known matches of expressions, shared by all groups.
#[derive(Debug, Default)]
pub(crate) struct Regexes {
    /// Increases when topics are created or deleted.
    version: u64,
    known: BTreeMap<Rc<str>, BTreeSet<String>>,
    running: BTreeMap<Rc<str>, u64>,
}

impl Regexes {
    /// The topics that match an expression, if it was searched since the last creation or deletion of a topic.
    pub(super) fn matches(&self, pattern: &str) -> Option<&BTreeSet<String>> {
        self.known.get(pattern)
    }

    /// Starts a search. `None` if it is already running or the expression is invalid.
    pub(crate) fn search(&mut self, pattern: &str, cluster: &Cluster) -> Option<Search> {
        if self.running.get(pattern) == Some(&self.version) {
            return None;
        }
        let regex = compile(pattern).ok()?;
        let pattern: Rc<str> = Rc::from(pattern);
        self.running.insert(pattern.clone(), self.version);
        Some(Search { pattern, version: self.version, regex, names: cluster.names(), found: BTreeSet::new() })
    }

    /// Stores the result of a search. Returns false if topics were created or deleted in the meantime, so that it must be repeated.
    pub(crate) fn searched(&mut self, pattern: &Rc<str>, version: u64, found: BTreeSet<String>) -> bool {
        if self.running.get(pattern) == Some(&version) {
            self.running.remove(pattern);
        }
        if version != self.version {
            return false;
        }
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(pattern.clone(), found);
        true
    }

    /// Discards the matches after topics were created or deleted.
    pub(crate) fn names_changed(&mut self) {
        self.version += 1;
        self.known.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_matches_whole_names_in_the_dialect_of_re2() {
        for (pattern, name, expected) in [
            ("a.*", "abc", true),
            ("a.*", "xabc", false),
            ("b", "abc", false),
            ("a|b", "b", true),
            ("a|b", "bc", false),
            (r"\Qa.b\E.*", "a.bc", true),
            (r"\Qa.b\E.*", "axbc", false),
            (r"\Qa.b", "a.b", true),
            (r"\\Qa", r"\Qa", true),
            (r"t-\d+", "t-12", true),
            (r"\pL+", "abc", true),
            (r"(?i)ABC", "abc", true),
            (r"[[:alpha:]]+", "abc", true),
        ] {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert_eq!(regex.is_match(name.as_bytes()), expected, "{pattern} on {name}");
        }
    }

    #[test]
    fn what_is_no_expression_or_too_large_is_refused() {
        let long = "a".repeat(PATTERN_BYTES_MAX + 1);
        for pattern in ["(", "a)(b", "[", r"(a)\1", "(?=a)", "(a{1000}){1000}", &long] {
            assert!(compile(pattern).is_err(), "{}", &pattern[..pattern.len().min(40)]);
        }
    }
}
