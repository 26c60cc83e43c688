//! Seeded pairs of Avro schemas, judged by Java Avro too.

use std::process::Command;
use std::time::Duration;

use coreline_schema::{Format, Parsers, Schema};
use coreline_testkit::recipes::MAVEN;
use coreline_testkit::toolchain::{Recipe, prepare};
use serde_json::{Value, json};

use crate::{Choices, kinds};

static JAVA_AVRO: Recipe = Recipe {
    folder: "java-avro",
    needs: &[&["java", "-version"], &["mvn", "-v"]],
    build: &[MAVEN],
    run: &["java", "-XX:TieredStopAtLevel=1", "-cp", "./target/interop-avro-1.jar:./target/libs/*", "avro.Verdicts"],
};

#[test]
#[ignore = "downloads and builds Java Avro"]
fn verdicts_and_texts_equal_those_of_java_avro() {
    let Some(run) = prepare(&JAVA_AVRO) else { return };
    let pairs = (0..).map(|seed| Choices::pair(seed, 12).map(|choices| schema(&choices)));
    let pairs: Vec<[String; 2]> = pairs.filter(|[reader, writer]| reader != writer).take(10_000).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), pairs.concat().join("\n")).unwrap();
    let output = coreline_testkit::process::run(Command::new(&run[0]).args(&run[1..]).arg(file.path()), Duration::from_secs(600)).unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(printed.lines().count(), pairs.len(), "{:?}", String::from_utf8(output.stderr));
    let mut compatible = 0;
    for ([reader, writer], line) in pairs.iter().zip(printed.lines()) {
        let (verdict, text) = line.split_once(' ').unwrap();
        let found = kinds(&Schema::new(Format::Avro, reader), &Schema::new(Format::Avro, writer));
        assert_eq!(found.is_empty(), verdict == "COMPATIBLE", "{found:?}\nreader {reader}\nwriter {writer}");
        assert_eq!(Parsers::new().check(&Schema::new(Format::Avro, reader)).unwrap().text, text);
        compatible += usize::from(found.is_empty());
    }
    let incompatible = pairs.len() - compatible;
    println!("{} pairs: {compatible} compatible, {incompatible} incompatible", pairs.len());
    assert!(compatible > 2000 && incompatible > 2000);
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
            9 => choices.among(&inner, &self.defined).into(),
            10 | 11 if may_be_union => self.union(place, depth),
            3 => choices.among(&inner, &[json!({"type": "int", "logicalType": "date"}), json!({"type": "long"}), json!("null")]),
            _ => choices.among(&inner, &["boolean", "int", "long", "float", "double", "bytes", "string"]).into(),
        }
    }

    fn union(&mut self, place: &str, depth: usize) -> Value {
        let mut names = Vec::new();
        let mut branches = Vec::new();
        for index in 0..1 + self.choices.below(&format!("{place}count"), 3) {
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
        for place in (0..4).map(|index| format!("{place}f{index}")).filter(|place| !choices.one_in(&format!("{place}gone"), 3)) {
            let letter = choices.among(&format!("{place}name"), &["a", "b"]);
            let mut field = json!({"name": format!("{letter}{place}"), "type": self.any(&place, depth + 1, true)});
            if choices.one_in(&format!("{place}default"), 2) {
                field["default"] = Value::Null;
            }
            if letter == "b" && choices.one_in(&format!("{place}alias"), 2) {
                field["aliases"] = json!([format!("a{place}")]);
            }
            fields.push(field);
        }
        record["fields"] = fields.into();
        record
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
