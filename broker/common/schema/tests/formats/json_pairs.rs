//! Seeded pairs of JSON Schemas: if one is said to read the other, every generated record that passes the writer passes the reader.

use coreline_schema::{Direction, Format, Parsers, Schema};
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;
use serde_json::{Map, Value, json};

use crate::support::Choices;

#[test]
fn compatible_pairs_pass_the_writers_records() {
    let parsers = Parsers::new();
    let mut random = Random::new(0);
    let records: Vec<Value> = (0..600).map(|_| record(&mut random, 0)).collect();
    let (mut pairs, mut passed) = (0, 0);
    for seed in seeds(800) {
        let [reader, writer] = Choices::pair(seed, 8).map(|choices| document(&choices, seed));
        let [read, written] = [&reader, &writer].map(|value| Schema::new(Format::Json, value.to_string()));
        if reader == writer || !parsers.incompatibilities(&read, &[written], Direction::Backward).unwrap().is_empty() {
            continue;
        }
        pairs += 1;
        let [reads, writes] = [&reader, &writer].map(|value| jsonschema::validator_for(value).unwrap());
        for record in records.iter().filter(|record| writes.is_valid(record)) {
            assert!(reads.is_valid(record), "seed {seed}\nreader {reader}\nwriter {writer}\nrecord {record}");
            passed += 1;
        }
    }
    println!("{pairs} pairs were different and compatible, and passed {passed} records");
    assert!(pairs > seeds(800).end / 10 && passed > pairs * 50);
}

const NAMES: [&str; 4] = ["a", "b", "ab", "c"];

fn scalars() -> [Value; 12] {
    [
        json!(null),
        json!(true),
        json!(0),
        json!(1),
        json!(2),
        json!(4),
        json!(-3),
        json!(1.5),
        json!(""),
        json!("a"),
        json!("ab"),
        json!("bcd"),
    ]
}

fn record(random: &mut Random, depth: usize) -> Value {
    match random.below(if depth < 3 { 4 + 2 * depth as u64 } else { 1 }) {
        1 => (0..random.below(4)).map(|_| record(random, depth + 1)).collect(),
        2 | 3 => {
            Value::Object((0..random.below(4)).map(|_| (NAMES[random.below(4) as usize].to_string(), record(random, depth + 1))).collect())
        }
        _ => scalars()[random.below(12) as usize].clone(),
    }
}

fn document(choices: &Choices, seed: u64) -> Value {
    let is_modern = seed.is_multiple_of(2);
    let mut root = keywords(choices, "r", 0, is_modern);
    let draft = if is_modern { "https://json-schema.org/draft/2020-12/schema" } else { "http://json-schema.org/draft-07/schema#" };
    root["$schema"] = draft.into();
    root["definitions"] = json!({"d": keywords(choices, "d", 1, is_modern)});
    root
}

fn keywords(choices: &Choices, place: &str, depth: usize, is_modern: bool) -> Value {
    let mut found = Map::new();
    for index in 0..3 - usize::from(depth > 0) {
        let place = format!("{place}{index}");
        let at = |step: &str| format!("{place}{step}");
        // A reference only ever follows a step into the record, since a validator may loop otherwise.
        let inner = |step: &str, is_step: bool| match choices.below(&at(&format!("{step}?")), 8) {
            0 => json!(choices.one_in(&at(&format!("{step}!")), 3)),
            1 if is_step => json!({"$ref": choices.among(&at(&format!("{step}!")), &["#", "#/definitions/d"]), "minimum": 1}),
            _ => keywords(choices, &at(step), depth + 1, is_modern),
        };
        let types = ["null", "integer", "number", "string", "array", "object"];
        let name = choices.among(&at("name"), &NAMES);
        let number = json!(choices.below(&at("n"), 4));
        let which = |keywords: &[&'static str]| choices.among(&at("k"), keywords);
        let (keyword, value) = match choices.below(&place, if depth < 2 { 21 } else { 9 }) {
            0 => continue,
            1 | 2 => ("type", choices.among(&at("t"), &types).into()),
            3 => ("type", types[choices.below(&at("t"), 5) as usize..].into()),
            4 => (which(&["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]), number),
            5 => (which(&["minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"]), number),
            6 => ("enum", scalars()[choices.below(&at("e"), 4) as usize..][..1 + choices.below(&at("l"), 8) as usize].into()),
            7 => {
                choices.among(&at("k"), &[("const", number), ("multipleOf", json!(2)), ("multipleOf", json!(4)), ("pattern", json!(name))])
            }
            8 => choices.among(&at("k"), &[("required", json!([name])), ("uniqueItems", json!(true))]),
            9..=11 => ("properties", json!({ name: inner("p", true), "c": inner("q", true) })),
            12 => ("additionalProperties", inner("p", true)),
            13 => ("patternProperties", json!({ name: inner("p", true) })),
            14 => (which(&["items", "additionalItems", "contains", "propertyNames", "unevaluatedProperties"]), inner("p", true)),
            15 => (if is_modern { "prefixItems" } else { "items" }, json!([inner("p", true)])),
            16..=18 => {
                (which(&["anyOf", "oneOf", "allOf"]), (0..=choices.below(&at("l"), 3)).map(|i| inner(&format!("b{i}"), false)).collect())
            }
            19 => (which(&["not", "not", "if", "then"]), inner("p", false)),
            _ if choices.one_in(&at("k"), 2) => {
                (if is_modern { "dependentSchemas" } else { "dependencies" }, json!({ name: inner("p", false) }))
            }
            _ => (if is_modern { "dependentRequired" } else { "dependencies" }, json!({ name: ["b"] })),
        };
        found.insert(keyword.to_string(), value);
    }
    Value::Object(found)
}
