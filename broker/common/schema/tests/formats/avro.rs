//! Avro by example: texts, identity, references, compatibility and records.

use coreline_schema::{Direction, Format, Parsers, Schema, Style, TWO_READINGS};

use crate::support::{decode, encode, kinds, refusal, with};

fn avro(text: &str) -> Schema {
    Schema::new(Format::Avro, text)
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

#[test]
fn spelling_does_not_count_but_defaults_and_logical_types_do() {
    let check = |text: &str| Parsers::new().check(&avro(text)).unwrap();
    assert_eq!(check(r#"{ "type": "string" }"#).fingerprint, check(r#""string""#).fingerprint);
    let loose = check(r#"/* c */ {"fields":[{"type":{"type":"int"},"name":"n","default":1}],"name":"a.B","type":"record"}"#);
    // Only Java reads comments.
    assert_eq!(loose.text, r#"{"type":"record","name":"B","namespace":"a","fields":[{"name":"n","type":"int","default":1}]}"#);
    assert_eq!(loose.record_names, ["a.B"]);
    assert_ne!(loose.normalized_fingerprint, check(&loose.text.replace(":1", ":2")).normalized_fingerprint);
    assert_ne!(check(r#""int""#).normalized_fingerprint, check(r#"{"type":"int","logicalType":"date"}"#).normalized_fingerprint);
    let [one, other] = [r#"{"type":"int","a":1,"b":2}"#, r#"{"type":"int","b":2,"a":1}"#].map(check);
    assert_ne!(one.fingerprint, other.fingerprint);
    assert_eq!(one.normalized_fingerprint, other.normalized_fingerprint);
}

#[test]
fn what_java_accepts_is_accepted() {
    let checked = Parsers::new().check(&avro(&record("db-1.shop.Row", r#"{"name":"s","type":"string","default":null}"#))).unwrap();
    assert_eq!(checked.invalid_default.unwrap(), "Invalid default for field s of db-1.shop.Row: expected string, found null");
    assert!(Parsers::new().check(&avro(r#"{"type":"error","name":"Oops","fields":[]}"#)).is_ok());
    assert!(Parsers::new().check(&avro(&record("Maß", r#"{"name":"größe","type":["null","Maß"]}"#))).is_ok());
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (text, why) in [
        ("string", "line 1, column 1"),
        (r#"{"type":"bad-object"}"#, "bad-object"),
        (r#"{"type":"record","name":"R"}"#, "\"fields\" is missing"),
        (&record("R", r#"{"name":"a","type":"int"},{"name":"a","type":"int"}"#), "Duplicate field"),
        (&record("R", r#"{"name":"a b","type":"int"}"#), "a b"),
        (&record("1R", ""), "1R"),
        (&record("R", &format!(r#"{{"name":"a","type":{}}}"#, record("R", ""))), "defined twice"),
        (r#"["int","int"]"#, "duplicate"),
        (r#"["int",["long"]]"#, "union"),
        (r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#, "B"),
    ] {
        assert!(refusal(&avro(text)).contains(why), "{text}: {}", refusal(&avro(text)));
    }
}

#[test]
fn references_stay_names_in_the_text_and_are_compared_by_content() {
    let order = record("shop.Order", r#"{"name":"to","type":"Customer"}"#);
    let customer = record("shop.Customer", r#"{"name":"at","type":"geo.Place"}"#);
    let version = |of: &str| {
        let place = record("geo.Place", &format!(r#"{{"name":"zip","type":"{of}"}}"#));
        with(avro(&order), &[("shop.Customer", &customer), ("any name", &place)])
    };
    let parsers = Parsers::new();
    assert!(parsers.check(&version("int")).unwrap().normalized_text.ends_with(r#""type":"Customer"}]}"#));
    assert_eq!(kinds(&avro(&parsers.inlined(&version("long")).unwrap()), &version("int")), [""; 0]);
    let found = parsers.incompatibilities(&version("int"), &[version("int"), version("long")], Direction::Full).unwrap();
    assert_eq!((found.len(), found[0].older, found[0].path.as_str()), (1, 1, "/fields/0/type/fields/0/type/fields/0/type"));
    assert!(found[0].reason.contains("in the new schema does not match with the old schema"), "{}", found[0]);
    assert!(refusal(&avro(&order)).contains("shop.Customer"));
}

#[test]
fn a_union_that_is_partly_readable_is_incompatible() {
    assert_eq!(kinds(&avro(r#"["null","int"]"#), &avro(r#"["null","int","string"]"#)), ["MISSING_UNION_BRANCH"]);
    assert_eq!(kinds(&avro(r#""int""#), &avro(r#"["null","int"]"#)), ["TYPE_MISMATCH"]);
    assert_eq!(kinds(&avro(r#""int""#), &Schema::new(Format::Json, "{}")), ["SCHEMA_TYPE_CHANGED"]);
    assert_eq!(kinds(&avro(r#""int""#), &avro("broken")), ["INVALID_OLD_SCHEMA"]);
}

#[test]
fn records_keep_every_digit_in_both_styles() {
    let schema = avro(&record(
        "R",
        r#"{"name":"id","type":"long"},{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}},
        {"name":"note","type":["null","string"],"default":null},{"name":"tags","type":{"type":"map","values":{"type":"array","items":"float"}}},
        {"name":"next","type":["null","R"],"default":null}"#,
    ));
    let next = r#"{"id":-1,"price":-0.01,"note":null,"tags":{},"next":null}"#;
    let readable =
        format!(r#"{{"id":9007199254740993,"price":1234567890123456789012345.67,"note":"ä\n","tags":{{"a":[0.1,"NaN"]}},"next":{next}}}"#);
    let bytes = encode(&schema, &readable).unwrap().bytes;
    assert_eq!(decode(&schema, &bytes, Style::Readable).unwrap(), readable);
    let standard = decode(&schema, &bytes, Style::Standard).unwrap();
    assert!(standard.contains(r#""note":{"string":"ä\n"}"#) && standard.contains(r#""next":{"R":{"id":-1,"price":"ÿ""#), "{standard}");
    assert_eq!(encode(&schema, &standard).unwrap().bytes, bytes);
    // Another implementation reads the same bytes.
    let theirs = apache_avro::Schema::parse_str(&schema.text).unwrap();
    let reader = apache_avro::reader::datum::GenericDatumReader::builder(&theirs).build().unwrap();
    let read = format!("{:?}", reader.read_value(&mut bytes.as_slice()).unwrap());
    assert!(read.contains("Long(9007199254740993)") && read.contains("Float(0.1)"), "{read}");
    for (json, why) in [
        (r#"{"id":1.5,"price":0,"tags":{}}"#, "at id: expected long, found 1.5"),
        (r#"{"id":1,"price":0,"tags":{"a":["x"]}}"#, "at tags.a.0: expected float, found \"x\""),
        (r#"{"id":1,"price":0,"tags":{},"nots":"x"}"#, "the schema has no field \"nots\""),
        (r#"{"id":1,"price":0}"#, "the field \"tags\" is missing and has no default"),
    ] {
        assert_eq!(encode(&schema, json).unwrap_err(), why);
    }
    for length in 0..bytes.len() {
        assert!(decode(&schema, &bytes[..length], Style::Readable).is_err(), "{length}");
    }
}

#[test]
fn input_with_two_readings_is_refused_with_both() {
    const PRICE: &str = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    let events = format!("[{},{}]", record("Paid", r#"{"name":"n","type":"int"}"#), record("Refunded", r#"{"name":"n","type":"int"}"#));
    let namesakes = format!("[{},{}]", record("a.R", ""), record("b.R", ""));
    for (schema, json, readings) in [
        (PRICE, r#""12.50""#, ["12.50", "2112952865.76"]),
        (PRICE, r#""7""#, ["number 7", "0.55"]),
        (&format!(r#"["null",{PRICE}]"#), r#""-1,5""#, ["-1,5", "7581973.01"]),
        (&events, r#"{"n":1}"#, ["Paid", "Refunded"]),
        (&namesakes, r#"{"R":{}}"#, ["a.R", "b.R"]),
        (r#"["string","double"]"#, r#""NaN""#, ["string", "double"]),
        (r#"[{"type":"int","logicalType":"date"},"long"]"#, "5", ["int", "long"]),
        (&events, r#"{"Paid":{"n":1,"n":2}}"#, ["as 1", "as 2"]),
    ] {
        let why = encode(&avro(schema), json).unwrap_err();
        assert!(why.contains(TWO_READINGS) && readings.iter().all(|reading| why.contains(reading)), "{json}: {why}");
    }
    assert!(encode(&avro(PRICE), r#""$12.50""#).unwrap_err().contains("more than 9 digits"));
    assert_eq!(decode(&avro(&events), &[2, 2], Style::Readable).unwrap(), r#"{"Refunded":{"n":1}}"#);
    assert_eq!(encode(&avro(r#""int""#), "1200.0"), encode(&avro(r#""int""#), "1200"));
    // A default is never a wrapper or an amount.
    let defaults =
        record("R", &format!(r#"{{"name":"p","type":{PRICE},"default":"7"}},{{"name":"s","type":["bytes","string"],"default":""}}"#));
    assert_eq!(encode(&avro(&defaults), "{}").unwrap().bytes, [2, b'7', 0, 0]);
}

#[test]
fn a_string_that_is_not_utf_8_hides_no_record() {
    let schema = avro(&record("R", r#"{"name":"s","type":["null","string"]},{"name":"n","type":"int"}"#));
    let shown = decode(&schema, &[2, 2, 0xe4, 2], Style::Readable).unwrap();
    assert_eq!(shown, r#"{"s":{"@bytes":"5A=="},"n":1}"#);
    assert_eq!(encode(&schema, &shown).unwrap().bytes, [2, 2, 0xe4, 2]);

    let map = avro(r#"{"type":"map","values":"int"}"#);
    for (key, shown) in [(&b"\xe4"[..], "@bytes:5A=="), (b"@bytes:5A==", "@bytes:QGJ5dGVzOjVBPT0="), (b"@bytes:YQ==", "@bytes:YQ==")] {
        let (bytes, shown) = ([&[2, 2 * key.len() as u8], key, &[6, 0]].concat(), format!(r#"{{"{shown}":3}}"#));
        assert_eq!(decode(&map, &bytes, Style::Readable).unwrap(), shown);
        assert_eq!(encode(&map, &shown).unwrap().bytes, bytes);
    }
}

#[test]
fn the_hints_of_javas_code_generator_count_only_for_a_registration() {
    let [file, class] =
        [r#""string""#, r#"{"type":"string","avro.java.string":"String"}"#].map(|text| Parsers::new().keys(&avro(text)).unwrap());
    assert!(file.loose == class.loose && file.normalized != class.normalized);
}

#[test]
fn plain_bytes_have_no_length() {
    assert_eq!(encode(&avro(r#""bytes""#), r#""ab""#).unwrap().bytes, b"ab");
    assert_eq!(decode(&avro(r#""bytes""#), b"ab", Style::Standard).unwrap(), r#""ab""#);
}

#[test]
fn a_few_bytes_cannot_ask_for_endless_work() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    for (text, why) in [
        (r#"{"type":"array","items":"null"}"#, "MiB as JSON"),
        (r#""string""#, "ends too early"),
        (&record("R", r#"{"name":"r","type":"R"}"#), "levels"),
    ] {
        assert!(decode(&avro(text), &huge, Style::Readable).unwrap_err().contains(why), "{text}");
    }
}

#[test]
fn another_scale_or_unit_of_time_is_incompatible_wherever_it_stands() {
    let decimal =
        |of: &str, precision: u32, scale: u32| format!(r#"{{{of},"logicalType":"decimal","precision":{precision},"scale":{scale}}}"#);
    let time = |of: &str, name: &str| format!(r#"{{"type":"{of}","logicalType":"{name}"}}"#);
    let (bytes, fixed) = (r#""type":"bytes""#, r#""type":"fixed","name":"F","size":8"#);
    for (reader, writer, is_compatible) in [
        (decimal(bytes, 9, 3), decimal(bytes, 9, 2), false),
        (decimal(fixed, 9, 3), decimal(fixed, 9, 2), false),
        (time("long", "timestamp-micros"), time("long", "timestamp-millis"), false),
        (time("long", "time-micros"), time("int", "time-millis"), false),
        (decimal(bytes, 12, 2), decimal(bytes, 9, 2), true),
        (time("long", "timestamp-millis"), r#""long""#.to_owned(), true),
    ] {
        for place in ["TYPE", r#"["null",TYPE]"#, r#"{"type":"array","items":TYPE}"#] {
            let [reader, writer] = [&reader, &writer].map(|of| place.replace("TYPE", of));
            assert_eq!(kinds(&avro(&reader), &avro(&writer)).is_empty(), is_compatible, "{reader} reads {writer}");
        }
    }
}
