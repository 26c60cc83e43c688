//! The keywords of a JSON Schema for the properties of objects and the items of arrays.

use std::collections::BTreeSet;

use serde_json::Value;

use super::inclusion::{Comparison, Differences, difference};
use super::node::Node;
use super::scalars;
use super::shape::{OBJECT, STRING, Shape};

impl Comparison {
    pub(super) fn objects<'a>(&mut self, writer: &Shape<'a>, reader: Node<'a>, path: &str) -> Differences {
        let written: BTreeSet<&str> = writer.parts.iter().flat_map(|part| part.entries("properties")).map(|(name, _)| name).collect();
        let read: BTreeSet<&str> = reader.entries("properties").into_iter().map(|(name, _)| name).collect();
        let mut found = Vec::new();
        for name in read.union(&written) {
            let path = format!("{path}/properties/{name}");
            let shape = self.property(writer, name);
            let rules = self.rules_for(reader, name);
            let inner: Differences = rules.iter().flat_map(|rule| self.within(&shape, *rule, &path)).collect();
            let (kind, what) = match (read.contains(name), written.contains(name)) {
                _ if inner.is_empty() => continue,
                (true, true) => {
                    found.extend(inner);
                    continue;
                }
                (true, false) if shape.parts.iter().all(|part| part.value == true) => {
                    ("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", ADDED_TO_OPEN)
                }
                (true, false) => ("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", NOT_COVERED),
                _ if rules.iter().any(|rule| rule.value == false) => ("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", REMOVED_FROM_CLOSED),
                _ => ("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", NOT_COVERED),
            };
            found.push(difference(kind, &path, what));
        }
        // Any one part of the writer may show that the other names are safe.
        let witnesses = writer.parts.iter().copied().map(Some).chain(writer.parts.is_empty().then_some(None));
        found.extend(witnesses.map(|part| self.other_properties(part, reader, path)).min_by_key(Vec::len).unwrap_or_default());
        let required = writer.required();
        for name in reader.list("required").iter().filter_map(|name| name.value.as_str()).filter(|name| !required.contains(name)) {
            // As with an Avro field, the reader is expected to fill it in.
            let rule = reader.get("properties").and_then(|properties| properties.member(name));
            let default = rule.and_then(|rule| std::iter::once(rule).chain(rule.parts()).find_map(|part| part.member("default")));
            if rule.zip(default).is_some_and(|(rule, default)| self.admits(rule, default.value, 0)) {
                continue;
            }
            let kind = if written.contains(name) { "REQUIRED_ATTRIBUTE_ADDED" } else { "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL" };
            found.push(difference(kind, &format!("{path}/required/{name}"), NEWLY_REQUIRED));
        }
        found.extend(self.dependencies(writer, reader, path));
        if let Some(rule) = reader.get("propertyNames") {
            let mut names = Shape::of(writer.all("propertyNames"));
            names.types &= STRING;
            found.extend(self.within(&names, rule, &format!("{path}/propertyNames")));
        }
        found
    }

    /// Whether a branch is a named type of record that requires a property which the writer's records do not list.
    ///
    /// That proves nothing if the writer's content model is open. But a union of event types could otherwise never get another one.
    pub(super) fn is_other_record<'a>(&mut self, writer: &Shape<'a>, branch: Node<'a>) -> bool {
        let is_named = branch.get("$ref").is_some() || branch.get("title").is_some();
        let is_record = writer.types == OBJECT && !writer.all("properties").is_empty();
        let listed =
            |name: &str| writer.required().contains(&name) || writer.all("properties").iter().any(|all| all.member(name).is_some());
        let mut is_unknown = |name: &str| !listed(name) && self.property(writer, name).parts.iter().all(|part| part.value == true);
        is_named && is_record && Shape::of([branch]).required().into_iter().any(&mut is_unknown)
    }

    /// What the writer can put under a name.
    pub(super) fn property<'a>(&mut self, writer: &Shape<'a>, name: &str) -> Shape<'a> {
        Shape::of(writer.parts.iter().flat_map(|part| self.rules_for(*part, name)))
    }

    /// Whether a default passes a schema, as far as its own keywords, its branches and its members tell.
    fn admits(&mut self, rule: Node<'_>, value: &Value, depth: usize) -> bool {
        const DEPTH_MAX: usize = 32;
        depth < DEPTH_MAX
            && rule.parts().into_iter().all(|part| {
                let has_branch = ["anyOf", "oneOf"]
                    .map(|keyword| part.list(keyword))
                    .into_iter()
                    .all(|branches| branches.is_empty() || branches.into_iter().any(|branch| self.admits(branch, value, depth + 1)));
                let mut inner = Vec::new();
                for (name, member) in value.as_object().into_iter().flatten() {
                    inner.extend(self.rules_for(part, name).into_iter().map(|rule| (rule, member)));
                }
                let items = part.get("items").filter(|items| items.value.is_object() && part.get("prefixItems").is_none());
                inner.extend(value.as_array().into_iter().flatten().filter_map(|item| Some((items?, item))));
                has_branch && scalars::admits(part, value) && inner.into_iter().all(|(rule, value)| self.admits(rule, value, depth + 1))
            })
    }

    fn rules_for<'a>(&mut self, node: Node<'a>, name: &str) -> Vec<Node<'a>> {
        let mut rules: Vec<Node<'a>> = node.get("properties").and_then(|properties| properties.member(name)).into_iter().collect();
        rules
            .extend(node.entries("patternProperties").into_iter().filter(|(pattern, _)| self.matches(pattern, name)).map(|(_, rule)| rule));
        if rules.is_empty() {
            rules.extend(node.get("additionalProperties"));
        }
        rules
    }

    /// The names that neither side lists. Two different patterns may always match the same name.
    fn other_properties<'a>(&mut self, writer: Option<Node<'a>>, reader: Node<'a>, path: &str) -> Differences {
        let written = writer.map(|part| part.entries("patternProperties")).unwrap_or_default();
        let read = reader.entries("patternProperties");
        let has = |patterns: &[(&str, Node<'a>)], wanted: Option<&str>| patterns.iter().any(|(pattern, _)| Some(*pattern) == wanted);
        let additional = (None, writer.and_then(|part| part.get("additionalProperties")));
        let mut found = Vec::new();
        for (pattern, rule) in written.iter().map(|(pattern, rule)| (Some(*pattern), Some(*rule))).chain([additional]) {
            let shape = Shape::of(rule);
            for (other, rule) in read.iter().filter(|(other, _)| Some(*other) == pattern || !has(&written, Some(other))) {
                found.extend(self.within(&shape, *rule, &format!("{path}/patternProperties/{other}")));
            }
            let Some(rule) = reader.get("additionalProperties").filter(|_| !has(&read, pattern)) else { continue };
            if !self.is_within(&shape, rule) {
                let kind = if rule.value == false { "ADDITIONAL_PROPERTIES_REMOVED" } else { "ADDITIONAL_PROPERTIES_NARROWED" };
                let what = "the {writer} schema allows further properties that the {reader} schema refuses";
                found.push(difference(kind, &format!("{path}/additionalProperties"), what));
            }
        }
        found
    }

    fn dependencies<'a>(&mut self, writer: &Shape<'a>, reader: Node<'a>, path: &str) -> Differences {
        let mut found = Vec::new();
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, rule) in reader.entries(keyword) {
                if self.property(writer, name).types == 0 {
                    continue;
                }
                let written: Vec<Node<'a>> = writer.all(keyword).iter().filter_map(|rules| rules.member(name)).collect();
                let is_kept = if let Value::Array(needed) = rule.value {
                    let listed = written.iter().filter_map(|rule| rule.value.as_array()).flatten().filter_map(Value::as_str);
                    let present: Vec<&str> = listed.chain(writer.required()).chain([name]).collect();
                    needed.iter().filter_map(Value::as_str).all(|needed| present.contains(&needed))
                } else {
                    self.is_within(&Shape::of(written.iter().copied().filter(|rule| !rule.value.is_array())), rule)
                };
                if !is_kept {
                    let kind = match (rule.value.is_array(), written.is_empty()) {
                        (true, true) => "DEPENDENCY_ARRAY_ADDED",
                        (true, false) => "DEPENDENCY_ARRAY_EXTENDED",
                        (false, _) => "DEPENDENCY_SCHEMA_ADDED",
                    };
                    let what = "the {reader} schema asks more of an object with this property than the {writer} schema";
                    found.push(difference(kind, &format!("{path}/{keyword}/{name}"), what));
                }
            }
        }
        found
    }

    pub(super) fn arrays<'a>(&mut self, writer: &Shape<'a>, reader: Node<'a>, path: &str) -> Differences {
        let read = Items::of(reader);
        let written: Vec<Items<'a>> = writer.parts.iter().map(|part| Items::of(*part)).collect();
        let written_listed = written.iter().map(|items| items.listed.len()).max().unwrap_or(0);
        let length_max = writer.all("maxItems").iter().filter_map(|limit| limit.value.as_u64()).min().unwrap_or(u64::MAX);
        let mut found = Vec::new();
        // The last index stands for all further ones.
        for index in (0..=written_listed.max(read.listed.len())).take_while(|index| (*index as u64) < length_max) {
            let Some(rule) = read.at(index) else { continue };
            let shape = Shape::of(written.iter().filter_map(|items| items.at(index)));
            let is_tuple = written_listed + read.listed.len() > 0;
            let path = if is_tuple { format!("{path}/items/{index}") } else { format!("{path}/items") };
            let inner = self.within(&shape, rule, &path);
            let kind = match (index < read.listed.len(), index < written_listed) {
                (true, false) if shape.parts.iter().all(|part| part.value == true) => "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                (false, true) if rule.value == false => "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                (false, false) if rule.value == false => "ADDITIONAL_ITEMS_REMOVED",
                _ => {
                    found.extend(inner);
                    continue;
                }
            };
            found.extend(
                inner.first().map(|_| difference(kind, &path, "the {writer} schema allows items that the {reader} schema refuses")),
            );
        }
        found
    }
}

/// The rules for the items of an array, in the words of any draft.
struct Items<'a> {
    listed: Vec<Node<'a>>,
    rest: Option<Node<'a>>,
}

impl<'a> Items<'a> {
    fn of(node: Node<'a>) -> Items<'a> {
        match node.get("items") {
            Some(items) if items.value.is_array() => Items { listed: node.list("items"), rest: node.get("additionalItems") },
            rest => Items { listed: node.list("prefixItems"), rest },
        }
    }

    fn at(&self, index: usize) -> Option<Node<'a>> {
        self.listed.get(index).copied().or(self.rest)
    }
}

const ADDED_TO_OPEN: &str = "the {reader} schema restricts a property under whose name the {writer} schema allows anything, because its content \
    model is open. Properties can be added once all versions have \"additionalProperties\": false; to get there, register one version with \
    the subject's compatibility set to NONE";
const REMOVED_FROM_CLOSED: &str = "the {writer} schema has a property that the closed content model of the {reader} schema refuses";
const NOT_COVERED: &str =
    "only one schema lists the property, and the {reader} schema refuses values that the {writer} schema allows for it";
const NEWLY_REQUIRED: &str =
    "the {reader} schema requires a property that the {writer} schema can leave out, and has no valid default for it";
