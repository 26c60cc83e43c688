//! The keywords of a JSON Schema that have no schema inside: types, lists of values, limits and patterns.

use std::cmp::Ordering;

use serde_json::{Number, Value};

use super::inclusion::{Differences, difference};
use super::node::Node;
use super::shape::{ARRAY, FRACTION, NUMBER, OBJECT, STRING, Shape, TYPE_NAMES, Types, declared_types, listed_values};
use crate::job::Difference;
use crate::json::shorten;

pub(super) fn narrowed_type(writer: &Shape<'_>, reader: Node<'_>, path: &str) -> Option<Difference> {
    let lost = writer.types & !declared_types(reader);
    let names: Vec<&str> = TYPE_NAMES.iter().filter(|(_, types)| types & lost != 0).map(|(name, _)| *name).collect();
    let kind = if lost == FRACTION || lost != writer.types { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
    let what = format!("the {{writer}} schema allows values of type {} that the {{reader}} schema does not", names.join(", "));
    (lost != 0).then(|| difference(kind, path, &what))
}

pub(super) fn differences(writer: &Shape<'_>, reader: Node<'_>, path: &str) -> Differences {
    let values = writer.values();
    if values.as_ref().is_some_and(|values| all_pass(values, reader)) {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut report = |kind, keyword: &str, how: &str| {
        let value = reader.get(keyword).map(|node| shorten(node.value.to_string(), 100)).unwrap_or_default();
        found.push(difference(kind, &format!("{path}/{keyword}"), &format!("the {{reader}} schema has {keyword} {value}, which {how}")));
    };
    let added = "the {writer} schema lacks";
    let stricter = "refuses values of the {writer} schema";
    let constant = reader.get("const").map(|one| ("const", vec![one.value]));
    let listed = reader.get("enum").map(|_| ("enum", reader.list("enum").iter().map(|one| one.value).collect::<Vec<_>>()));
    for (keyword, allowed) in constant.into_iter().chain(listed) {
        if !values.as_ref().is_some_and(|values| values.iter().all(|value| allowed.contains(value))) {
            report("ENUM_ARRAY_NARROWED", keyword, stricter);
        }
    }
    for limit in LIMITS.iter().filter(|limit| limit.types & writer.types != 0) {
        for read in bounds(reader, limit) {
            let written: Vec<Bound<'_>> = writer.parts.iter().flat_map(|part| bounds(*part, limit)).collect();
            let is_implied =
                implied_count(writer, limit).is_some_and(|count| Bound { at: &count, is_exclusive: false }.is_within(&read, limit));
            if !is_implied && !written.iter().any(|written| written.is_within(&read, limit)) {
                let keyword = limit.exclusive.filter(|_| read.is_exclusive).unwrap_or(limit.keyword);
                if written.is_empty() { report(limit.added, keyword, added) } else { report(limit.tightened, keyword, stricter) }
            }
        }
    }
    for (keyword, types, kind_added, kind_changed) in EXACT {
        let Some(read) = reader.get(keyword).filter(|read| writer.types & types != 0 && read.value != false) else { continue };
        let mut written: Vec<&Value> = writer.all(keyword).iter().map(|node| node.value).collect();
        let is_new = written.is_empty();
        let one = Value::from(1);
        written.extend((keyword == "multipleOf" && writer.types & FRACTION == 0).then_some(&one));
        if !written.iter().any(|written| *written == read.value || is_multiple(written, read.value)) {
            if is_new { report(kind_added, keyword, added) } else { report(kind_changed, keyword, "differs from the {writer} schema") }
        }
    }
    found
}

/// Whether a value passes the keywords that have no schemas inside.
pub(super) fn admits(rule: Node<'_>, value: &Value) -> bool {
    let limits = LIMITS.iter().flat_map(|limit| [Some(limit.keyword), limit.exclusive]).flatten();
    let keywords = limits.chain(EXACT.map(|(keyword, ..)| keyword)).chain(["enum", "const", "type", "required"]);
    let mut schema = Value::Object(keywords.filter_map(|name| Some((name.to_string(), rule.get(name)?.value.clone()))).collect());
    super::relax::Relaxer::default().relax(&mut schema);
    rule.value != false && jsonschema::options().with_draft(rule.draft()).build(&schema).is_ok_and(|validator| validator.is_valid(value))
}

/// Asks the validator about each value of a writer that lists them.
fn all_pass(values: &[&Value], reader: Node<'_>) -> bool {
    let limits = LIMITS.iter().flat_map(|limit| [Some(limit.keyword), limit.exclusive]).flatten();
    let keywords = limits.chain(EXACT.map(|(keyword, ..)| keyword)).chain(["enum", "const"]);
    let schema: serde_json::Map<_, _> = keywords.filter_map(|name| Some((name.to_string(), reader.get(name)?.value.clone()))).collect();
    // Most such readers only list values too, which the caller compares faster.
    if schema.len() <= usize::from(listed_values(reader).is_some()) {
        return false;
    }
    let validator = jsonschema::options().with_draft(reader.draft()).build(&Value::Object(schema));
    validator.is_ok_and(|validator| values.iter().all(|value| validator.is_valid(value)))
}

pub(super) fn are_ranges_disjoint(a: &Shape<'_>, b: &Shape<'_>) -> bool {
    let is_below = |low: &Shape<'_>, high: &Shape<'_>| {
        let minimums: Vec<Bound<'_>> = high.parts.iter().flat_map(|part| bounds(*part, &LIMITS[0])).collect();
        low.parts.iter().flat_map(|part| bounds(*part, &LIMITS[1])).any(|maximum| {
            minimums.iter().any(|minimum| match order(maximum.at, minimum.at) {
                Ordering::Equal => maximum.is_exclusive || minimum.is_exclusive,
                order => order == Ordering::Less,
            })
        })
    };
    is_below(a, b) || is_below(b, a)
}

/// Validators take 1 and 1.0 for the same, also inside arrays and objects.
pub(super) fn may_be_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => order(a, b) == Ordering::Equal,
        (Value::Array(_), Value::Array(_)) | (Value::Object(_), Value::Object(_)) => true,
        _ => a == b,
    }
}

struct Limit {
    keyword: &'static str,
    exclusive: Option<&'static str>,
    types: Types,
    added: &'static str,
    tightened: &'static str,
}

struct Bound<'a> {
    at: &'a Number,
    is_exclusive: bool,
}

impl Bound<'_> {
    fn is_within(&self, outer: &Bound<'_>, limit: &Limit) -> bool {
        match order(self.at, outer.at) {
            Ordering::Equal => self.is_exclusive || !outer.is_exclusive,
            order => (order == Ordering::Greater) == limit.keyword.starts_with("min"),
        }
    }
}

fn bounds<'a>(node: Node<'a>, limit: &Limit) -> Vec<Bound<'a>> {
    let exclusive = limit.exclusive.and_then(|keyword| node.get(keyword)).map(|node| node.value);
    // In draft 4 the exclusive keyword is a flag on the other one.
    let is_exclusive = exclusive.is_some_and(|flag| flag == true);
    let plain = node.get(limit.keyword).and_then(|node| node.value.as_number()).map(|at| Bound { at, is_exclusive });
    plain.into_iter().chain(exclusive.and_then(Value::as_number).map(|at| Bound { at, is_exclusive: true })).collect()
}

/// A limit that the writer has without saying so.
fn implied_count(writer: &Shape<'_>, limit: &Limit) -> Option<Number> {
    match limit.keyword {
        "minProperties" => Some(writer.required().into_iter().collect::<std::collections::BTreeSet<_>>().len().into()),
        "minLength" | "minItems" => Some(0.into()),
        _ => None,
    }
}

fn order(a: &Number, b: &Number) -> Ordering {
    match (a.as_i128(), b.as_i128()) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => a.as_f64().partial_cmp(&b.as_f64()).unwrap_or(Ordering::Equal),
    }
}

fn is_multiple(number: &Value, of: &Value) -> bool {
    match (number.as_u64(), of.as_u64(), number.as_f64().zip(of.as_f64())) {
        (Some(number), Some(of), _) => number.is_multiple_of(of),
        // 0.3 is three times 0.1 only up to the rounding of both.
        (_, _, Some((number, of))) => {
            (1.0..1e9).contains(&(number / of).round()) && ((number / of).round() * of - number).abs() <= number * 1e-15
        }
        _ => false,
    }
}

const fn limit(keyword: &'static str, types: Types, added: &'static str, tightened: &'static str) -> Limit {
    Limit { keyword, exclusive: None, types, added, tightened }
}

const LIMITS: [Limit; 8] = [
    Limit { exclusive: Some("exclusiveMinimum"), ..limit("minimum", NUMBER, "MINIMUM_ADDED", "MINIMUM_INCREASED") },
    Limit { exclusive: Some("exclusiveMaximum"), ..limit("maximum", NUMBER, "MAXIMUM_ADDED", "MAXIMUM_DECREASED") },
    limit("minLength", STRING, "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    limit("maxLength", STRING, "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
    limit("minItems", ARRAY, "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    limit("maxItems", ARRAY, "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
    limit("minProperties", OBJECT, "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
    limit("maxProperties", OBJECT, "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
];

/// Keywords that the writer must have with the same value, or with a multiple of it.
///
/// `format`, `contentEncoding` and `contentMediaType` are annotations, which no draft obliges a validator to check.
const EXACT: [(&str, Types, &str, &str); 3] = [
    ("pattern", STRING, "PATTERN_ADDED", "PATTERN_CHANGED"),
    ("multipleOf", NUMBER, "MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"),
    ("uniqueItems", ARRAY, "UNIQUE_ITEMS_ADDED", "UNIQUE_ITEMS_ADDED"),
];
