//! Seeded Avro schemas and pairs of them, judged by Java Avro.

use coreline_schema::{Format, Message, Parsers, Payload, Schema, Style, TWO_READINGS};
use serde_json::{Value, json};

use crate::java::{Java, bytes};
use crate::support::{Choices, for_seeds, is_often, kinds, with};

#[test]
fn a_verdict_is_true_for_javas_reader() {
    const SEEDS: u64 = 1000;
    let Some(java) = Java::get() else { return };
    let (mut compatible, mut beyond_check, mut unproved) = (0, 0, 0);
    for_seeds(SEEDS, |seed| {
        let [reader, writer] = Choices::pair(seed, 12).map(|choices| schema(&choices));
        let judged = java.ask(&json!({"ask": "avro-reads", "schema": reader, "writer": writer, "seed": seed}));
        let found = kinds(&avro(&reader), &avro(&writer));
        let is_read = judged["failure"] == "";
        assert!(is_read || !found.is_empty(), "{judged}\nreader {reader}\nwriter {writer}");
        compatible += u64::from(found.is_empty() && reader != writer && judged["records"] != 0);
        beyond_check += u64::from(judged["passesCheck"] == true && !is_read);
        let is_fine = is_read && judged["passesCheck"] == true && judged["isValid"] == true && judged["records"] == 60;
        if is_fine && !found.is_empty() {
            println!("seed {seed}: refused with {found:?}, and no record shows why\nreader {reader}\nwriter {writer}");
            unproved += 1;
        }
    });
    println!("{compatible} compatible pairs; {beyond_check} on which Java's check is wrong; {unproved} refusals without a proof");
    assert!(is_often(compatible, SEEDS, 10) && is_often(beyond_check, SEEDS, 100));
    // Sixty records can miss the one branch that fails.
    assert!(unproved * 50 <= compatible);
}

#[test]
fn the_text_is_kept_and_what_java_prints_has_its_keys() {
    let Some(java) = Java::get() else { return };
    let parsers = Parsers::new();
    for_seeds(150, |seed| {
        let [reference, other] = Choices::pair(seed, 2).map(|choices| schema(&choices));
        let name = &parsers.check(&avro(&reference)).unwrap().record_names[0];
        let [number, quoted] = [seed, seed / 7]
            .map(|choice| ["0.00", "0.0001", "1E2", "12345678.9", "-0.0", "5", "0.10000000000000000001"][choice as usize % 7]);
        let text = format!(
            r#"{{"fields": [{{"type": ["null", "{name}"], "name": "a", "x": 1, "x": {number}}}, {{"name": "b", "type": "float", "default": {number}}},
            {{"name": "c", "type": {{"type": "double"}}, "default": "{quoted}", "order": "ascending"}}], "name": "p.Outer", "type": "record"}}"#
        );
        let sent = with(avro(&text), &[(name, &reference)]);
        let checked = parsers.check(&sent).unwrap();
        assert_eq!(checked.text, text);
        let print = |text: &str, reference: &str| java.ask(&json!({"ask": "avro-text", "schema": text, "reference": reference}));
        let keys = |printed: Value| parsers.keys(&avro(printed.as_str().unwrap())).unwrap();
        let own = parsers.keys(&sent).unwrap();
        assert_eq!(keys(print(&text, &reference)), own, "{text}\n{reference}");
        assert_eq!(keys(print(&checked.normalized_text, &reference)).normalized, own.normalized);
        assert_eq!(print(&parsers.inlined(&sent).unwrap(), ""), print(&text, &reference));
        let [one, other] = [&reference, &other].map(|text| print(text, ""));
        // Java prints the quoted default of a float as a number.
        assert!(one == parsers.inlined(&avro(&reference)).unwrap() || reference.contains(r#""default":"7""#), "{one}");
        let is_different = kinds(&avro(&reference), &avro(other.as_str().unwrap())) != [""; 0];
        assert!(!is_different || keys(one).loose != keys(other).loose);
    });
}

#[test]
fn a_record_of_java_is_stored_as_it_was_shown() {
    const SEEDS: u64 = 300;
    let Some(java) = Java::get() else { return };
    let parsers = Parsers::new();
    let mut wrapped = 0;
    for_seeds(SEEDS, |seed| {
        let choices = Choices { seed, variant: 1, rarity: 12 };
        let schema = avro(&Generator { choices: &choices, defined: Vec::new() }.union("t", 1, 6).to_string());
        let records = java.ask(&json!({"ask": "avro-records", "schema": schema.text, "seed": seed}));
        for record in records.as_array().unwrap() {
            let payload = Payload { message: Message::First, bytes: bytes(&record["bytes"]) };
            let encode = |text: &str, style| parsers.encode_as(&schema, &Message::First, &[text.to_string()], style).unwrap().remove(0);
            let shown = parsers.decode(&schema, std::slice::from_ref(&payload), Style::Readable).unwrap().remove(0).unwrap();
            assert_eq!(encode(&shown, Style::Readable).as_ref(), Ok(&payload), "{shown}\n{}", schema.text);
            // In Java's own JSON, the bytes of a decimal may look like a number.
            let standard = record["json"].as_str().unwrap();
            let stored = encode(standard, Style::Standard);
            let is_refused = stored.as_ref().is_err_and(|why| why.contains(TWO_READINGS) && why.contains("raw bytes"));
            assert!(is_refused || stored.as_ref() == Ok(&payload), "{standard}: {stored:?}\n{}", schema.text);
            // Without its wrapper, a value is refused, or it is the same number in another type.
            if let Some((name, plain)) = serde_json::from_str::<Value>(&shown).unwrap().as_object().and_then(|all| all.iter().next())
                && standard.starts_with(&format!("{{\"{name}\":"))
                && !["map", "array"].contains(&name.as_str())
                && !plain.is_number()
                && !plain.is_object()
            {
                wrapped += 1;
                assert!(encode(&plain.to_string(), Style::Readable).unwrap_err().contains(TWO_READINGS), "{shown}\n{}", schema.text);
            }
        }
    });
    assert!(is_often(wrapped, SEEDS, 20));
}

fn avro(text: &str) -> Schema {
    Schema::new(Format::Avro, text)
}

fn schema(choices: &Choices) -> String {
    Generator { choices, defined: Vec::new() }.record("t", 0).to_string()
}

struct Generator<'a> {
    choices: &'a Choices,
    /// Full names.
    defined: Vec<String>,
}

impl Generator<'_> {
    fn any(&mut self, place: &str, depth: usize, may_be_union: bool) -> Value {
        let choices = self.choices;
        let inner = format!("{place}x");
        match choices.below(place, if depth < 4 { 12 } else { 4 }) {
            4 => json!({"type": "array", "items": self.any(&inner, depth + 1, true)}),
            5 => json!({"type": "map", "values": self.any(&inner, depth + 1, true), "note": [1, "two"]}),
            6 => self.record(place, depth),
            7 => {
                let symbols = &["A", "B", "C"][..1 + choices.below(&inner, 3) as usize];
                let mut of = self.named("enum", place, json!({"symbols": symbols}));
                if choices.one_in(&format!("{place}default"), 3) {
                    of["default"] = "A".into();
                }
                of
            }
            8 => self.named("fixed", place, json!({"size": 1 + choices.below(&inner, 2)})),
            9 if !self.defined.is_empty() => {
                let name = choices.among(&inner, &self.defined);
                // A record that is its own field has no value.
                let is_around = name.split(['M', 'N']).nth(1).is_some_and(|its_place| place.starts_with(its_place));
                if is_around && may_be_union { json!({"type": "array", "items": name}) } else { name.into() }
            }
            10 | 11 if may_be_union => self.union(place, depth, 3),
            3 => choices.among(
                &inner,
                &[
                    json!({"type": "int", "logicalType": "date"}),
                    json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}),
                    json!({"type": "long"}),
                    json!("null"),
                ],
            ),
            _ => choices.among(&inner, &["boolean", "int", "long", "float", "double", "bytes", "string"]).into(),
        }
    }

    fn union(&mut self, place: &str, depth: usize, branches_max: u64) -> Value {
        let mut names = Vec::new();
        let mut branches = Vec::new();
        for index in 0..1 + self.choices.below(&format!("{place}count"), branches_max) {
            let before = self.defined.len();
            let branch = self.any(&format!("{place}b{index}"), depth + 1, false);
            let name = if branch.get("name").is_some() {
                self.defined[before].clone().into()
            } else {
                branch.get("type").unwrap_or(&branch).clone()
            };
            if names.contains(&name) {
                self.defined.truncate(before);
            } else {
                names.push(name);
                branches.push(branch);
            }
        }
        branches.into()
    }

    fn record(&mut self, place: &str, depth: usize) -> Value {
        let choices = self.choices;
        let mut record = self.named("record", place, json!({"doc": "a \"record\""}));
        let mut fields = Vec::new();
        for index in (0..4).filter(|index| !choices.one_in(&format!("{place}f{index}gone"), 3)) {
            let place = format!("{place}f{index}");
            // Records share their names of fields, so that one value can fit several.
            let letter = choices.among(&format!("{place}name"), &["a", "b"]);
            let mut field = json!({"name": format!("{letter}{index}"), "type": self.any(&place, depth + 1, true)});
            if !choices.one_in(&format!("{place}default"), 3) {
                field["default"] = self.default(&place, &field["type"]);
            }
            if letter == "b" && choices.one_in(&format!("{place}alias"), 3) {
                // Sometimes that of a neighbour.
                field["aliases"] = json!([format!("a{}", index + u64::from(choices.one_in(&format!("{place}next"), 4)))]);
            }
            fields.push(field);
        }
        record["fields"] = fields.into();
        record
    }

    /// Mostly a valid one, for any branch of a union.
    fn default(&self, place: &str, of: &Value) -> Value {
        let choices = self.choices;
        if let Some(branches) = of.as_array() {
            return self.default(place, &choices.among(&format!("{place}branch"), branches));
        }
        match of.get("type").unwrap_or(of).as_str().unwrap() {
            _ if choices.one_in(&format!("{place}wrong"), 12) => {
                choices.among(&format!("{place}value"), &[json!(null), json!("7"), json!(1.5), json!([1]), json!({"string": "A"})])
            }
            "null" => Value::Null,
            "boolean" => true.into(),
            "int" | "long" | "float" | "double" => 3.into(),
            "string" | "bytes" | "fixed" | "enum" => choices.among(&format!("{place}value"), &["A", "A", "C"]).into(),
            "array" => json!([]),
            _ => json!({}),
        }
    }

    fn named(&mut self, kind: &str, place: &str, mut of: Value) -> Value {
        let name = format!("{}{place}", self.choices.among(&format!("{place}title"), &["N", "N", "M"]));
        let namespace = self.choices.among(&format!("{place}space"), &["p", "p.q"]);
        self.defined.push(format!("{namespace}.{name}"));
        of["type"] = kind.into();
        if name.starts_with('M') && self.choices.one_in(&format!("{place}known"), 2) {
            of["aliases"] = json!([format!("p.N{place}")]);
        }
        of["name"] = name.into();
        of["namespace"] = namespace.into();
        of
    }
}
