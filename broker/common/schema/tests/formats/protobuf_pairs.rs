//! Seeded pairs of Protobuf schemas: if one is said to read the other, it reads generated records and loses none of their common fields.

use coreline_schema::json::Json;
use coreline_schema::{Format, Message, Parsers, Schema, Style};
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;

use crate::protobuf::check_round_trips;
use crate::support::{Choices, kinds};

#[test]
fn compatible_pairs_pass_the_writers_records() {
    let parsers = Parsers::new();
    let mut tried = 0;
    for seed in seeds(400) {
        let [reader, writer] = Choices::pair(seed, 10).map(|choices| File::new(&choices, seed % 2 == 0));
        let (read, written) = (reader.schema(), writer.schema());
        if seed % 16 < 2 {
            check_round_trips(&written);
        }
        if read == written || !kinds(&read, &written).is_empty() {
            continue;
        }
        tried += 1;
        let mut random = Random::new(seed);
        let records: Vec<Json> = (0..10).map(|_| writer.record(0, &mut random)).collect();
        let texts: Vec<String> = records.iter().map(Json::to_string).collect();
        let payloads: Vec<_> = parsers.encode(&written, &Message::First, &texts).unwrap().into_iter().map(Result::unwrap).collect();
        for (record, decoded) in records.iter().zip(parsers.decode(&read, &payloads, Style::Standard).unwrap()) {
            let context = format!("seed {seed}\nreader {}\nwriter {}\nrecord {record}\n{decoded:?}", read.text, written.text);
            let decoded = Json::parse(&decoded.expect(&context)).unwrap();
            for field in reader.messages[0].iter().filter(|field| record.get(&field.name()).is_some()) {
                assert!(decoded.get(&field.name()).is_some(), "{} is lost: {context}", field.name());
            }
        }
    }
    println!("{tried} pairs were different and compatible");
    assert!(tried > seeds(400).end / 10);
}

struct File {
    is_proto3: bool,
    /// `M0` and `M1`. Only the first has fields of a message type.
    messages: [Vec<Field>; 2],
}

struct Field {
    number: u64,
    /// Or `a` or `b` for the member of a oneof.
    label: &'static str,
    of: &'static str,
}

impl Field {
    fn name(&self) -> String {
        format!("f{}", self.number)
    }
}

impl File {
    fn new(choices: &Choices, is_proto3: bool) -> File {
        const TYPES: [&str; 14] = [
            "int32", "int64", "uint32", "bool", "E", "sint32", "sint64", "fixed32", "sfixed32", "float", "double", "string", "bytes", "M1",
        ];
        let labels = ["optional", "optional", "repeated", "a", "a", "b", if is_proto3 { "" } else { "required" }];
        let fields = |message: usize| {
            let field = |number| {
                let place = format!("{message}.{number}");
                let label = choices.among(&format!("{place}label"), &labels);
                let of = choices.among(&format!("{place}type"), &TYPES[..TYPES.len() - message]);
                (!choices.one_in(&place, 3)).then_some(Field { number, label, of })
            };
            (1..=5).filter_map(field).collect()
        };
        File { is_proto3, messages: [0, 1].map(fields) }
    }

    fn schema(&self) -> Schema {
        let mut text = format!("syntax = \"proto{}\"; enum E {{ ZERO = 0; ONE = 1; }}", 2 + u8::from(self.is_proto3));
        for (index, fields) in self.messages.iter().enumerate() {
            text += &format!(" message M{index} {{");
            let line = |field: &Field| format!(" {} {} = {};", field.of, field.name(), field.number);
            text.extend(fields.iter().filter(|field| field.label.len() != 1).map(|field| format!(" {}{}", field.label, line(field))));
            for oneof in ["a", "b"] {
                let members: String = fields.iter().filter(|field| field.label == oneof).map(line).collect();
                text.extend((!members.is_empty()).then(|| format!(" oneof {oneof} {{{members} }}")));
            }
            text += " }";
        }
        Schema::new(Format::Protobuf, text)
    }

    /// No value is a default, so that each shows in the reader's JSON.
    fn record(&self, message: usize, random: &mut Random) -> Json {
        let mut chosen = Vec::new();
        let mut members = Vec::new();
        for field in &self.messages[message] {
            if field.label != "required" && random.below(3) == 0 || field.label.len() == 1 && chosen.contains(&field.label) {
                continue;
            }
            chosen.push(field.label);
            let mut value = || match field.of {
                "M1" => self.record(1, random),
                "E" => "ONE".into(),
                "bool" => Json::Bool(true),
                // As bytes this is "abc". The language guide lets `string` read `bytes` only if they are UTF-8.
                "string" | "bytes" => "YWJj".into(),
                _ => Json::Number((1 + random.below(1000)).to_string()),
            };
            members.push((field.name(), if field.label == "repeated" { Json::Array(vec![value(), value()]) } else { value() }));
        }
        Json::Object(members)
    }
}
