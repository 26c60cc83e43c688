//! Whether every value that one JSON Schema allows is allowed by another.
//!
//! Whatever cannot be proved is a difference, and so is a changed keyword whose effect is not worked out here. Three things are assumed,
//! as Confluent's registry does: annotations such as `format` are not checked, a reader fills in the default of a required property, and
//! a record of one named type in a `oneOf` does not have what only another one requires.
//! Keywords that no draft defines have no effect on validation. The names of the differences are Confluent's.

use std::collections::{BTreeMap, BTreeSet};

use jsonschema::Validator;
use serde_json::Value;

use super::node::Node;
use super::scalars;
use super::shape::{ARRAY, NUMBER, OBJECT, Shape};
use crate::job::Difference;

pub(super) type Differences = Vec<Difference>;

pub(super) fn differences<'a>(reader: Node<'a>, writer: Node<'a>) -> Differences {
    let mut comparison = Comparison::default();
    let mut found = comparison.within(&Shape::of([writer]), reader, "#");
    if comparison.steps > STEPS_MAX && !found.is_empty() {
        return vec![difference("TOO_COMPLEX", "#", "the schemas have too many combinations of branches to compare")];
    }
    // Each branch of the writer may have found the same.
    let mut seen = BTreeSet::new();
    found.retain(|difference| seen.insert(difference.reason.clone()));
    found
}

#[derive(Default)]
pub(super) struct Comparison {
    /// Pairs of a shape and a node that are proved or being proved. The latter ends recursion.
    assumed: BTreeSet<(Vec<usize>, usize)>,
    /// The same in the order of their coming.
    log: Vec<(Vec<usize>, usize)>,
    patterns: BTreeMap<String, Option<Validator>>,
    steps: usize,
}

impl Comparison {
    /// Why some value of `writer` may not fit `reader`.
    pub(super) fn within<'a>(&mut self, writer: &Shape<'a>, reader: Node<'a>, path: &str) -> Differences {
        if writer.types == 0 || reader.value == true || writer.parts.iter().any(|part| part.is_same(reader)) {
            return Vec::new();
        }
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return vec![difference("TOO_COMPLEX", path, "the comparison was given up")];
        }
        let parts = reader.parts();
        let pair = (writer.identity(), if let [only] = parts[..] { only.address() } else { reader.address() });
        if !self.assumed.insert(pair.clone()) {
            return Vec::new();
        }
        let before = self.log.len();
        self.log.push(pair);
        let mut found: Differences = match writer.branches() {
            Some(branches) => branches.iter().flat_map(|branch| self.within(branch, reader, path)).collect(),
            None => parts.into_iter().flat_map(|part| self.within_part(writer, part, path)).collect(),
        };
        if !found.is_empty() {
            // What was proved since may rest on this pair.
            for pair in self.log.drain(before..) {
                self.assumed.remove(&pair);
            }
        }
        found.truncate(20);
        found
    }

    pub(super) fn is_within<'a>(&mut self, writer: &Shape<'a>, reader: Node<'a>) -> bool {
        self.within(writer, reader, "").is_empty()
    }

    /// The same for the keywords of one node, without its `$ref` and `allOf`.
    fn within_part<'a>(&mut self, writer: &Shape<'a>, reader: Node<'a>, path: &str) -> Differences {
        if writer.parts.iter().any(|part| part.is_same(reader)) {
            return Vec::new();
        }
        if let Some(narrowed) = scalars::narrowed_type(writer, reader, path) {
            return vec![narrowed];
        }
        let mut found = scalars::differences(writer, reader, path);
        if writer.types & OBJECT != 0 {
            found.extend(self.objects(writer, reader, path));
        }
        if writer.types & ARRAY != 0 {
            found.extend(self.arrays(writer, reader, path));
        }
        for keyword in ["anyOf", "oneOf"] {
            let Some(list) = reader.get(keyword) else { continue };
            if !writer.all(keyword).iter().any(|written| written.is_same(list)) {
                found.extend(writer.by_type().iter().flat_map(|one| self.choice(one, &reader.list(keyword), keyword, path)));
            }
        }
        if reader.get("not").is_some_and(|not| !self.is_apart(writer, not)) {
            found.push(difference(
                "NOT_TYPE_EXTENDED",
                &format!("{path}/not"),
                "the {reader} schema excludes values that the {writer} allows",
            ));
        }
        found.extend(not_understood(writer, reader, path));
        found
    }

    /// `writer` has one type.
    fn choice<'a>(&mut self, writer: &Shape<'a>, branches: &[Node<'a>], keyword: &str, path: &str) -> Differences {
        let mut nearest = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            if Shape::of([*branch]).types & writer.types == 0 {
                continue;
            }
            let found = self.within(writer, *branch, &format!("{path}/{keyword}/{index}"));
            if !found.is_empty() {
                nearest.push(found);
                continue;
            }
            let is_rival = |(other, node): &(usize, &Node<'a>)| {
                keyword == "oneOf" && *other != index && !self.is_apart(writer, **node) && !self.is_other_record(writer, **node)
            };
            let Some((rival, _)) = branches.iter().enumerate().find(is_rival) else { return Vec::new() };
            let what = format!(
                "a value of the {{writer}} schema may fit both branch {index} and branch {rival} of the {{reader}} schema, which oneOf refuses: \
                 use anyOf, or give each branch a required property with a const of its own"
            );
            return vec![difference("COMBINED_TYPE_SUBSCHEMAS_CHANGED", &format!("{path}/oneOf"), &what)];
        }
        let kind = if nearest.is_empty() { "SUM_TYPE_NARROWED" } else { "COMBINED_TYPE_SUBSCHEMAS_CHANGED" };
        let what = "no branch of the {reader} schema takes all of a branch or type of the {writer} schema";
        let mut found = vec![difference(kind, &format!("{path}/{keyword}"), what)];
        found.extend(nearest.into_iter().min_by_key(Vec::len).unwrap_or_default());
        found
    }

    /// Whether no value of `writer` fits `node`.
    fn is_apart<'a>(&mut self, writer: &Shape<'a>, node: Node<'a>) -> bool {
        let other = Shape::of([node]);
        self.are_disjoint(writer, &other, 0) || writer.excluded.iter().any(|excluded| self.is_within(&other, *excluded))
    }

    fn are_disjoint<'a>(&mut self, a: &Shape<'a>, b: &Shape<'a>, depth: usize) -> bool {
        let common = a.types & b.types;
        if common == 0 || common & !NUMBER == 0 && scalars::are_ranges_disjoint(a, b) {
            return true;
        }
        if let (Some(a), Some(b)) = (a.values(), b.values()) {
            return !a.iter().any(|a| b.iter().any(|b| scalars::may_be_equal(a, b)));
        }
        self.steps += 1;
        if depth == DISJOINT_DEPTH_MAX || self.steps > STEPS_MAX {
            return false;
        }
        let mut tells_apart = |name: &&str| {
            let (a, b) = (self.property(a, name), self.property(b, name));
            self.are_disjoint(&a, &b, depth + 1)
        };
        if common == OBJECT && a.required().iter().chain(&b.required()).any(&mut tells_apart) {
            return true;
        }
        b.branches().is_some_and(|branches| branches.iter().all(|branch| self.are_disjoint(a, branch, depth + 1)))
    }

    /// Whether a name matches a regular expression, as the validator sees it.
    pub(super) fn matches(&mut self, pattern: &str, name: &str) -> bool {
        let compile = || super::relax::runnable(pattern).map(|(_, validator)| validator);
        self.patterns.entry(pattern.to_string()).or_insert_with(compile).as_ref().is_some_and(|validator| validator.is_valid(&name.into()))
    }
}

/// Keywords of the reader that are only safe if the writer has the very same.
fn not_understood(writer: &Shape<'_>, reader: Node<'_>, path: &str) -> Differences {
    const GROUPS: &[&[&str]] = &[&["if", "then", "else"], &["contains", "minContains", "maxContains"]];
    let agrees = |part: &Node<'_>, keyword: &str| match (part.get(keyword), reader.get(keyword)) {
        (Some(written), Some(read)) => written.is_same(read),
        (written, read) => written.is_none() && read.is_none(),
    };
    let is_kept = |group: &[&str]| writer.parts.iter().any(|part| group.iter().all(|keyword| agrees(part, keyword)));
    let mut changed: Vec<&str> =
        GROUPS.iter().filter(|group| reader.get(group[0]).is_some() && !is_kept(group)).map(|group| group[0]).collect();
    // These depend on their surroundings, and the caller has seen that those changed.
    let restricts = |keyword: &&str| reader.get(keyword).is_some_and(|node| *node.value != Value::Bool(true));
    changed.extend(["unevaluatedProperties", "unevaluatedItems", "$dynamicRef", "$recursiveRef"].into_iter().filter(restricts));
    changed.extend(reader.get("$ref").filter(|_| reader.target().is_none()).map(|_| "$ref"));
    let report = |keyword| {
        let what =
            format!("the {{reader}} schema has '{keyword}', whose effect cannot be compared unless it and its surroundings are unchanged");
        difference("KEYWORD_CHANGED", &format!("{path}/{keyword}"), &what)
    };
    changed.into_iter().map(report).collect()
}

pub(super) fn difference(kind: &'static str, path: &str, what: &str) -> Difference {
    let path = if path == "#" { "#/" } else { path };
    Difference { kind, path: path.to_string(), reason: format!("At path '{path}', {what}") }
}

const STEPS_MAX: usize = 200_000;
const DISJOINT_DEPTH_MAX: usize = 4;
