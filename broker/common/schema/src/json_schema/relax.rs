//! Gets JSON Schemas past the rules of the meta-schemas that Java's validators do not apply. Only the validator sees the result.

use std::collections::BTreeSet;
use std::fmt::Write;

use serde_json::{Map, Value, json};

const OF_ONE: [&str; 12] = [
    "additionalItems",
    "additionalProperties",
    "contains",
    "contentSchema",
    "else",
    "if",
    "items",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const OF_LIST: [&str; 5] = ["allOf", "anyOf", "items", "oneOf", "prefixItems"];
const OF_NAMES: [&str; 6] = ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];
const ANNOTATIONS: [&str; 7] = ["$comment", "deprecated", "description", "examples", "readOnly", "title", "writeOnly"];
/// Java's names for classes of characters.
const CLASSES: [(&str, &str); 8] = [
    ("p{Alpha}", "a-zA-Z"),
    ("p{Alnum}", "a-zA-Z0-9"),
    ("p{Digit}", "0-9"),
    ("p{Lower}", "a-z"),
    ("p{Upper}", "A-Z"),
    ("p{XDigit}", "0-9a-fA-F"),
    ("p{Space}", r"\s"),
    ("h", r" \t"),
];

#[derive(Default)]
pub(super) struct Relaxer {
    /// Every step of every `$ref`.
    referenced: BTreeSet<String>,
    /// A pattern that only Java can run.
    pub(super) unchecked: Option<String>,
}

impl Relaxer {
    /// Notes what a document refers to. Call it for all documents before [`Relaxer::relax`].
    pub(super) fn survey(&mut self, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.survey(item)),
            Value::Object(members) => {
                let steps = value["$ref"].as_str().into_iter().flat_map(|reference| reference.split('/'));
                self.referenced.extend(steps.map(str::to_string));
                members.values().for_each(|member| self.survey(member));
            }
            _ => {}
        }
    }

    pub(super) fn relax(&mut self, schema: &mut Value) {
        let Some(keywords) = schema.as_object_mut() else {
            // The names that a dependency requires.
            return drop_repeated(schema);
        };
        keywords.retain(|name, value| match (name.as_str(), value) {
            ("required" | "allOf", Value::Array(items)) => !items.is_empty(),
            ("$id" | "id", id) => id.as_str().is_some_and(|id| id.chars().all(is_in_uri)),
            (name, _) => !ANNOTATIONS.contains(&name),
        });
        self.relax_patterns(keywords);
        for (name, value) in keywords {
            match (name.as_str(), value) {
                ("required" | "enum" | "type", value) => drop_repeated(value),
                ("$ref", Value::String(reference)) => *reference = percent_encoded(reference),
                (name, Value::Array(schemas)) if OF_LIST.contains(&name) => schemas.iter_mut().for_each(|schema| self.relax(schema)),
                (name, Value::Object(schemas)) if OF_NAMES.contains(&name) => {
                    schemas.retain(|key, schema| match name {
                        "$defs" | "definitions" => self.may_be_used(key, schema),
                        _ => *schema != json!([]),
                    });
                    schemas.values_mut().for_each(|schema| self.relax(schema));
                }
                (name, schema) if OF_ONE.contains(&name) => self.relax(schema),
                _ => {}
            }
        }
    }

    /// Java reads a definition only when something refers to it.
    fn may_be_used(&self, name: &str, schema: &Value) -> bool {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        !is_plain || self.referenced.contains(name) || ["$id", "id", "$anchor", "$dynamicAnchor"].iter().any(|key| schema[key].is_string())
    }

    fn relax_patterns(&mut self, keywords: &mut Map<String, Value>) {
        if let Some(Value::String(pattern)) = keywords.get_mut("pattern") {
            *pattern = self.pattern(pattern);
        }
        if let Some(Value::Object(rules)) = keywords.get_mut("patternProperties") {
            *rules = std::mem::take(rules).into_iter().map(|(pattern, rule)| (self.pattern(&pattern), rule)).collect();
        }
    }

    fn pattern(&mut self, pattern: &str) -> String {
        match (runnable(pattern), portable(pattern)) {
            (Some((runnable, _)), _) => runnable,
            (None, Some(_)) => {
                self.unchecked = Some(pattern.to_string());
                String::new()
            }
            // Java refuses it too.
            (None, None) => pattern.to_string(),
        }
    }
}

/// The spelling of a pattern that the library runs, with its validator.
pub(super) fn runnable(pattern: &str) -> Option<(String, jsonschema::Validator)> {
    let build = |pattern: &String| jsonschema::options().with_draft(jsonschema::Draft::Draft7).build(&json!({ "pattern": pattern })).ok();
    std::iter::once(pattern.to_string()).chain(portable(pattern)).find_map(|spelling| build(&spelling).map(|built| (spelling, built)))
}

/// A pattern of Java in ECMAScript's syntax, as far as that is a matter of spelling. `None` if its brackets do not match.
fn portable(pattern: &str) -> Option<String> {
    let is_shorthand = |text: &str| text.strip_prefix('\\').is_some_and(|rest| rest.starts_with(['w', 'W', 'd', 'D', 's', 'S', 'p', 'P']));
    let mut out = String::new();
    // For each open group and for the whole, the groups that flags have opened in it.
    let mut groups = vec![0];
    let mut is_in_class = false;
    let mut previous = "";
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        let flags =
            rest.strip_prefix("(?").map(|after| after.trim_start_matches(['i', 'm', 's'])).and_then(|after| after.strip_prefix(')'));
        let mut length = first.len_utf8();
        match first {
            '\\' => length += escape(&rest[1..], is_in_class, &mut out)?,
            '-' if is_in_class && (is_shorthand(previous) || is_shorthand(&rest[1..])) => out += r"\-",
            '(' if !is_in_class && flags.is_some() => {
                length = rest.len() - flags.unwrap_or_default().len();
                out += &rest[..length].replace(')', ":");
                *groups.last_mut()? += 1;
            }
            _ => {
                match first {
                    '[' | ']' => is_in_class = first == '[',
                    '(' if !is_in_class => groups.push(0),
                    ')' if !is_in_class => out += &")".repeat(groups.pop()?),
                    _ => {}
                }
                out.push(first);
            }
        }
        (previous, rest) = rest.split_at(length);
    }
    let [open] = groups[..] else { return None };
    (!is_in_class).then(|| out + &")".repeat(open))
}

/// Writes the escape that `after` begins behind its backslash, and returns its length.
fn escape(after: &str, is_in_class: bool, out: &mut String) -> Option<usize> {
    let literal = |c: char| if c.is_ascii() && !c.is_ascii_alphanumeric() { format!("\\x{:02x}", u32::from(c)) } else { c.to_string() };
    if let Some((name, class)) = CLASSES.iter().find(|(name, _)| after.starts_with(name)) {
        *out += &if is_in_class { class.to_string() } else { format!("[{class}]") };
        return Some(name.len());
    }
    let letter = after.chars().next()?;
    match letter {
        'Q' => {
            let quoted = after[1..].split("\\E").next().unwrap_or_default();
            out.extend(quoted.chars().map(literal));
            return Some(after.len().min(quoted.len() + 3));
        }
        'A' => out.push('^'),
        'z' | 'Z' => out.push('$'),
        _ if letter.is_ascii_alphanumeric() => out.extend(['\\', letter]),
        _ => *out += &literal(letter),
    }
    Some(letter.len_utf8())
}

fn drop_repeated(list: &mut Value) {
    let mut seen = BTreeSet::new();
    list.as_array_mut().into_iter().for_each(|items| items.retain(|item| seen.insert(item.to_string())));
}

fn is_in_uri(c: char) -> bool {
    c.is_ascii_graphic() && !"\"<>[\\]^`{|}".contains(c)
}

fn percent_encoded(reference: &str) -> String {
    let mut out = String::new();
    for byte in reference.bytes() {
        let _ = if is_in_uri(byte.into()) { out.write_char(byte.into()) } else { write!(out, "%{byte:02X}") };
    }
    out
}
