//! Seeded Protobuf files in the forms in which clients send them, judged by Square's parser and by protobuf-java.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_schema::{Format, Message, Parsers, Payload, Schema, Style};
use coreline_testkit::random::Random;
use prost_reflect::DescriptorPool;
use serde_json::{Value, json};

use crate::java::{Java, bytes};
use crate::support::{for_seeds, is_often};

#[test]
fn every_served_form_has_the_senders_indexes_and_options() {
    let Some(java) = Java::get() else { return };
    let parsers = Parsers::new();
    let mut renumbered = 0;
    for_seeds(16, |seed| {
        let file = File::new(seed);
        let options = &read(java, &file.written)["options"];
        let forms = file.forms(java);
        renumbered += u64::from(forms[0].indexes != forms[2].indexes);
        for Form { sent, indexes, normalized_indexes } in forms {
            let checked = parsers.check(&protobuf(&sent)).unwrap();
            for (text, indexes) in [(checked.text, &indexes), (checked.normalized_text, &normalized_indexes)] {
                let found = read(java, &text);
                assert_eq!((&found["indexes"], &found["options"]), (indexes, options), "{text}");
                let served = protobuf(&text);
                let descriptor = parsers.descriptor(&served).unwrap();
                assert_eq!(java.ask(&json!({"ask": "protobuf-indexes", "schema": descriptor})), *indexes, "{text}");
                for (name, indexes) in indexes.as_object().unwrap() {
                    // Each message has a field of its own name.
                    let field = name.rsplit('.').next().unwrap().to_lowercase();
                    let record = [format!(r#"{{"{field}":7}}"#)];
                    let payload = parsers.encode(&served, &Message::Name(name.clone()), &record).unwrap().remove(0).unwrap();
                    assert_eq!(payload.message, Message::Indexes(serde_json::from_value(indexes.clone()).unwrap()), "{name} of {text}");
                    let shown = parsers.decode(&served, &[payload], Style::Readable).unwrap().remove(0).unwrap();
                    assert!(shown.contains(&format!(r#""{field}":7"#)), "{name} is shown as {shown}: {text}");
                }
            }
        }
    });
    assert!(is_often(renumbered, 16, 4));
}

#[test]
fn what_a_client_prints_has_the_keys_of_its_file() {
    let Some(java) = Java::get() else { return };
    let parsers = Parsers::new();
    for_seeds(24, |seed| {
        let file = File::new(seed);
        let identify = |text: &str| (parsers.keys(&protobuf(text)).unwrap(), parsers.check(&protobuf(text)).unwrap());
        let (own, checked) = identify(&file.written);
        let printed = read(java, &file.written)["printed"].as_str().unwrap().to_string();
        let (again, _) = identify(&printed);
        assert_eq!((again.parsed, again.normalized, again.numbering), (own.parsed, own.normalized, own.numbering), "{printed}");
        let [written, others @ ..] = file.forms(java);
        for form in others {
            let (keys, other) = identify(&form.sent);
            assert_eq!(keys.normalized, own.normalized, "{}\n{}", file.written, other.text);
            assert_eq!(keys.numbering == own.numbering, form.indexes == written.indexes);
            assert_eq!(keys.normalized_numbering == own.numbering, form.normalized_indexes == written.indexes);
            assert!(form.indexes == written.indexes || other.normalized_fingerprint != checked.normalized_fingerprint);
        }
        let changed = file.written.replace("-90", "-91").replace("m0 = 1", "m0 = 99");
        assert_ne!(identify(&changed).0.loose, own.loose);
    });
}

#[test]
fn a_record_of_java_is_stored_as_it_was_shown() {
    let Some(java) = Java::get() else { return };
    let parsers = Parsers::new();
    for_seeds(30, |seed| {
        let file = File::new(seed);
        let (schema, descriptor) = (protobuf(&file.written), file.descriptor());
        let records = java.ask(&json!({"ask": "protobuf-records", "schema": descriptor, "seed": seed}));
        let values = |records: &Value| java.ask(&json!({"ask": "protobuf-shown", "schema": descriptor, "records": records}));
        let payloads = Vec::from_iter(records.as_array().unwrap().iter().map(|one| Payload { message: Message::First, bytes: bytes(one) }));
        for style in [Style::Readable, Style::Standard] {
            let shown: Vec<String> = parsers.decode(&schema, &payloads, style).unwrap().into_iter().map(Result::unwrap).collect();
            let stored = parsers.encode_as(&schema, &Message::First, &shown, style).unwrap();
            let stored: Value = stored.into_iter().map(|payload| STANDARD.encode(payload.unwrap().bytes)).collect();
            assert_eq!(values(&stored), values(&records), "{shown:?}\n{}", file.written);
        }
    });
}

fn protobuf(text: &str) -> Schema {
    Schema::new(Format::Protobuf, text)
}

fn read(java: &Java, text: &str) -> Value {
    java.ask(&json!({"ask": "protobuf-text", "schema": text}))
}

/// What a client sends, and the indexes that it gives its records without and with `normalize`.
struct Form {
    sent: String,
    indexes: Value,
    normalized_indexes: Value,
}

struct File {
    /// As its author wrote it.
    written: String,
    /// As Java's serializer prints a generated class: fields first, full type names, and the entries of maps spelled out.
    generated: String,
}

const HEAD: &str = r#"syntax = "proto3"; package shop.v1; import "google/protobuf/descriptor.proto"; import "google/protobuf/any.proto";
    import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";"#;
const TAIL: &str = "message Range { int32 range = 9; double min = 1; sint64 max = 2; repeated string tags = 3; Range inner = 4; }
    enum State { NEW = 0; OLD = -1; } extend google.protobuf.FieldOptions { Range range = 50001; }";
const SCALARS: [&str; 9] = ["int32", "uint32", "sint64", "fixed64", "float", "double", "bool", "string", "bytes"];
const NAMED: [&str; 4] = ["shop.v1.State", "google.protobuf.Any", "google.protobuf.Value", "google.protobuf.Timestamp"];
/// Each as an author may write it, and as it is printed from a descriptor.
const OPTIONS: [[&str; 2]; 5] = [
    ["(range) = {min: -90, max: 90}", "(shop.v1.range) = { min: -90.0, max: 90 }"],
    ["(range).max = -5, (range).min = 0.00010", "(shop.v1.range) = { min: 1.0E-4, max: -5 }"],
    [
        "(range) = { tags: 'größe' /* a\n */ tags: \"a - b . c\"; inner { min: -inf } }",
        "(shop.v1.range) = { tags: [\"größe\", \"a - b . c\"], inner: { min: -inf } }",
    ],
    ["(range).inner = { min: -1.5e-7 }, deprecated = true", "deprecated = true, (shop.v1.range) = { inner: { min: -1.5E-7 } }"],
    ["deprecated = true", "deprecated = true"],
];

impl File {
    fn new(seed: u64) -> File {
        let mut generator = Generator { random: Random::new(seed), messages: 0 };
        let [first, second] = [0, 1].map(|depth| generator.message("shop.v1", depth));
        let whole = |first: String, second: String| format!("{HEAD}\n{first}\n{second}\n{TAIL}");
        File { written: whole(first.written, second.written), generated: whole(first.generated, second.generated) }
    }

    /// As `protoc` compiles it, which is what Python's serializer sends.
    fn descriptor(&self) -> String {
        let mut pool = DescriptorPool::global();
        let parsed = protox::file::File::from_source("shop.proto", &self.written).unwrap();
        pool.add_file_descriptor_proto(parsed.file_descriptor_proto().clone()).unwrap();
        STANDARD.encode(pool.get_file_by_name("shop.proto").unwrap().encode_to_vec())
    }

    fn forms(&self, java: &Java) -> [Form; 3] {
        let text = |sent: &String| {
            let found = read(java, sent);
            Form { sent: sent.clone(), indexes: found["indexes"].clone(), normalized_indexes: found["normalizedIndexes"].clone() }
        };
        let sent = self.descriptor();
        let indexes = java.ask(&json!({"ask": "protobuf-indexes", "schema": sent}));
        [text(&self.written), text(&self.generated), Form { sent, normalized_indexes: indexes.clone(), indexes }]
    }
}

struct Generator {
    random: Random,
    messages: usize,
}

impl Generator {
    fn message(&mut self, scope: &str, depth: usize) -> File {
        let name = format!("M{}", self.messages);
        let full_name = format!("{scope}.{name}");
        let mut written = format!("message {name} {{ int32 m{} = 1; // its own\n", self.messages);
        let mut fields = written.clone();
        let mut nested = String::new();
        self.messages += 1;
        for number in (2..4 + self.random.below(4)).rev() {
            let [of, full] = match self.random.below(3) {
                0 => {
                    let name = self.among(&NAMED);
                    [name.replace("shop.v1.", ""), format!(".{name}")]
                }
                _ => [self.among(&SCALARS); 2].map(str::to_string),
            };
            match self.random.below(6) {
                0 | 1 => {
                    let key = self.among(&["string", "int64", "bool"]);
                    written += &format!("map<{key}, {of}> by_key{number} = {number};\n");
                    fields += &format!("repeated .{full_name}.ByKey{number}Entry by_key{number} = {number};\n");
                    nested += &format!("message ByKey{number}Entry {{ option map_entry = true; {key} key = 1; {full} value = 2; }}\n");
                }
                2 | 3 if depth < 2 => {
                    let inner = format!("M{}", self.messages);
                    let message = self.message(&full_name, depth + 1);
                    written += &format!("{}\n{inner} part{number} = {number};\n", message.written);
                    fields += &format!("  .{full_name}.{inner} part{number} = {number};\n");
                    nested += &message.generated;
                }
                4 => {
                    let oneof =
                        |of: &str| format!("oneof choice{number} {{ {of} one{number} = {number}; bool other{number} = 1{number}; }}\n");
                    written += &oneof(&of);
                    fields += &oneof(&full);
                }
                _ => {
                    let label = self.among(&["", "optional", "repeated"]);
                    let [as_written, as_printed] = self.among(&OPTIONS);
                    written += &format!("{label} {of} field_{number} = {number} [{as_written}];\n");
                    fields += &format!("{label} {full} field_{number} = {number} [{as_printed}];\n");
                }
            }
        }
        File { written: written + "}", generated: fields + &nested + "}\n" }
    }

    fn among<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.below(items.len() as u64) as usize]
    }
}
