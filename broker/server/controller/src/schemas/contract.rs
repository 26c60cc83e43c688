//! The JSON of a schema's `metadata` and `ruleSet`: its one stored form, its properties, and the merging of metadata.
//!
//! Both are part of a schema's identity, and clients differ in what they leave out. So the stored form has sorted keys, and neither nulls
//! nor empty fields. Fields that this file does not know are kept: a client may need them to run a rule.

use std::collections::BTreeSet;

use coreline_registry::{Code, Config, RegistryError};
use serde_json::{Map, Value};

use super::Outcome;

/// The property in which the registry writes the number of a version, if the metadata has it.
pub(super) const VERSION_PROPERTY: &str = "confluent:version";
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

type Object = Map<String, Value>;

/// The stored form of metadata; `None` if it is empty.
pub(super) fn metadata(text: Option<&str>) -> Outcome<Option<String>> {
    let invalid = |why: &str| Code::InvalidSchema.because(format!("Invalid metadata: {why}"));
    let Some(text) = text else { return Ok(None) };
    let mut metadata = parse(text).map_err(|why| invalid(&why))?;
    if let Some(properties) = metadata.get_mut("properties") {
        let properties = properties.as_object_mut().ok_or_else(|| invalid("properties must be an object"))?;
        properties.retain(|_, value| !value.is_null());
        for value in properties.values_mut().filter(|value| value.is_number() || value.is_boolean()) {
            *value = Value::String(value.to_string());
        }
        if !properties.values().all(Value::is_string) {
            return Err(invalid("the values of properties must be strings"));
        }
    }
    if let Some(tags) = metadata.get_mut("tags") {
        let tags = tags.as_object_mut().ok_or_else(|| invalid("tags must be an object"))?;
        tags.values_mut().try_for_each(sort_set).ok_or_else(|| invalid("the values of tags must be lists of strings"))?;
    }
    if let Some(sensitive) = metadata.get_mut("sensitive") {
        sort_set(sensitive).ok_or_else(|| invalid("sensitive must be a list of strings"))?;
    }
    Ok(print(metadata))
}

/// The stored form of a rule set; `None` if it is empty.
pub(super) fn rule_set(text: Option<&str>) -> Outcome<Option<String>> {
    let Some(text) = text else { return Ok(None) };
    let mut rule_set = parse(text).map_err(|why| invalid_rules(&why))?;
    for list in RULE_LISTS {
        let Some(rules) = rule_set.get_mut(list) else { continue };
        let mut names = BTreeSet::new();
        for rule in rules.as_array_mut().ok_or_else(|| invalid_rules(&format!("{list} must be a list")))? {
            let rule = rule.as_object_mut().ok_or_else(|| invalid_rules("a rule must be an object"))?;
            rule.retain(|_, value| !is_empty(value));
            rule.entry("disabled").or_insert(Value::Bool(false));
            rule.get_mut("tags").map_or(Some(()), sort_set).ok_or_else(|| invalid_rules("tags must be a list of strings"))?;
            let name = rule.get("name").and_then(Value::as_str).ok_or_else(|| invalid_rules("Missing rule name"))?;
            if !names.insert(name.to_owned()) {
                return Err(invalid_rules(&format!("Found rule with duplicate name '{name}'")));
            }
        }
    }
    Ok(print(rule_set))
}

/// The metadata of a new version: the default, the version's own, and the override, each over the one before. All are in stored form.
pub(super) fn merged(config: &Config, own: Option<&str>) -> Outcome<Option<String>> {
    if config.default_metadata.is_none() && config.override_metadata.is_none() {
        return Ok(own.map(str::to_owned));
    }
    let mut all = Object::new();
    for layer in [config.default_metadata.as_deref(), own, config.override_metadata.as_deref()].into_iter().flatten() {
        for (field, value) in parse(layer).unwrap_or_default() {
            match (all.entry(field).or_insert(Value::Null), value) {
                (Value::Object(below), Value::Object(above)) => below.extend(above),
                (Value::Array(below), Value::Array(above)) => below.extend(above),
                (below, above) => *below = above,
            }
        }
    }
    metadata(print(all).as_deref())
}

/// The value of a property of stored metadata.
pub(super) fn property(metadata: Option<&str>, key: &str) -> Option<String> {
    Some(parse(metadata?).ok()?.get("properties")?.get(key)?.as_str()?.to_owned())
}

/// Whether stored metadata has all these properties.
pub(super) fn has_properties(metadata: &str, wanted: &[(String, String)]) -> bool {
    let Ok(metadata) = parse(metadata) else { return false };
    let value_of = |key: &str| metadata.get("properties")?.get(key)?.as_str();
    wanted.iter().all(|(key, value)| value_of(key) == Some(value))
}

/// Stored metadata with [`VERSION_PROPERTY`] set or removed.
pub(super) fn with_version(metadata: Option<&str>, version: Option<i32>) -> Option<String> {
    let mut metadata = parse(metadata?).ok()?;
    if let Some(Value::Object(properties)) = metadata.get_mut("properties") {
        properties.remove(VERSION_PROPERTY);
        properties.extend(version.map(|version| (VERSION_PROPERTY.to_owned(), Value::String(version.to_string()))));
    }
    print(metadata)
}

/// Whether a stored rule set has a rule of this type.
pub(super) fn has_rule(rule_set: Option<&str>, rule_type: &str) -> bool {
    let Some(Ok(rule_set)) = rule_set.map(parse) else { return false };
    let mut rules = RULE_LISTS.iter().filter_map(|list| rule_set.get(*list)?.as_array()).flatten();
    rules.any(|rule| rule.get("type").and_then(Value::as_str) == Some(rule_type))
}

fn parse(text: &str) -> Result<Object, String> {
    let object: Option<Object> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    Ok(object.into_iter().flatten().filter(|(_, value)| !value.is_null()).collect())
}

fn print(mut object: Object) -> Option<String> {
    object.retain(|_, value| !is_empty(value));
    let mut value = Some(Value::Object(object)).filter(|value| !is_empty(value))?;
    value.sort_all_objects();
    Some(value.to_string())
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty)
}

/// Sorts a list of strings and drops its duplicates; `None` if it is something else.
fn sort_set(list: &mut Value) -> Option<()> {
    let members: BTreeSet<String> = list.as_array()?.iter().map(|member| member.as_str().map(str::to_owned)).collect::<Option<_>>()?;
    *list = members.into_iter().collect();
    Some(())
}

fn invalid_rules(why: &str) -> RegistryError {
    Code::InvalidRuleSet.because(format!("Invalid rule set: {why}"))
}
