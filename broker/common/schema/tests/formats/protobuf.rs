//! Protobuf by example: texts, descriptors, imports, compatibility and records.

use coreline_schema::{Format, Message, Parsers, Payload, Schema, Style, TWO_READINGS, has_two_numberings, repaired};

use crate::support::{decode, encode, kinds, refusal, with};

fn proto3(body: &str) -> Schema {
    Schema::new(Format::Protobuf, format!("syntax = \"proto3\"; {body}"))
}

/// The text is kept, the normalized one is a fixed point, and the descriptor is the same schema once normalized.
pub(crate) fn check_round_trips(schema: &Schema) {
    let parsers = Parsers::new();
    let again =
        |text: &str| parsers.check(&Schema { text: text.to_string(), ..schema.clone() }).unwrap_or_else(|why| panic!("{why}\n{text}"));
    let checked = again(&schema.text);
    assert_eq!(checked.text, schema.text);
    assert_eq!(again(&checked.normalized_text).normalized_text, checked.normalized_text);
    assert_eq!(again(&parsers.descriptor(schema).unwrap()).normalized_text, checked.normalized_text);
}

#[test]
fn a_descriptor_gets_confluents_layout_and_the_authors_order() {
    let schema = proto3(
        r#"package shop; import "google/protobuf/timestamp.proto"; // a comment
        option java_package = "com.shop";
        message Zebra { google.protobuf.Timestamp at = 2; oneof pay { string card = 3; } Apple a = 1; enum E { X = 0; } }
        message Apple { }"#,
    );
    let checked = Parsers::new().check(&schema).unwrap();
    let text = "syntax = \"proto3\";\npackage shop;\n\nimport \"google/protobuf/timestamp.proto\";\n\noption java_package = \"com.shop\";\n\n\
        message Zebra {\n  .google.protobuf.Timestamp at = 2;\n  .shop.Apple a = 1;\n\n  oneof pay {\n    string card = 3;\n  }\n\n  \
        enum E {\n    X = 0;\n  }\n}\nmessage Apple {}\n";
    let descriptor = Schema::new(Format::Protobuf, Parsers::new().descriptor(&schema).unwrap());
    assert_eq!(Parsers::new().check(&descriptor).unwrap().text, text);
    assert!(checked.normalized_text.contains("message Zebra {\n  .shop.Apple a = 1;\n  .google.protobuf.Timestamp at = 2;"));
    assert_eq!(checked.record_names, ["shop.Zebra", "shop.Apple"]);
    check_round_trips(&schema);
}

#[test]
fn all_of_the_language_survives_printing() {
    check_round_trips(&proto3(
        r#"package a.b; import "confluent/meta.proto"; import public "google/type/money.proto";
        option optimize_for = SPEED; option go_package = "x\"y\\z\n";
        message M { option deprecated = true; reserved 4, 9 to 11, 100 to max; reserved "old";
            optional int32 n = 1 [json_name = "N", (confluent.field_meta).tags = "PII", (confluent.field_meta).doc = "ä"];
            map<string, google.type.Money> by_name = 2 [(confluent.field_meta) = { params: [{key: "b" value: "1"}, {key: "a" value: "2"}] }];
            repeated sint64 list = 3 [packed = false]; }
        enum E { option allow_alias = true; reserved 5 to 7; Z = 0; B = -1; C = -1 [deprecated = true]; }
        service S { rpc Get (M) returns (stream M) { option deprecated = true; } rpc Put (stream M) returns (M); }"#,
    ));
    check_round_trips(&Schema::new(
        Format::Protobuf,
        r#"message M { required string s = 1 [default = "a\"b"]; optional bytes b = 2 [default = "\000\377\""]; optional double d = 3 [default = -inf];
            message First { } repeated group Item = 4 { optional E e = 1 [default = B]; } extensions 100 to 199;
            oneof o { group Choice = 5 { } int32 i = 6; } extend M { optional int32 inner = 101; } }
        enum E { B = 2; A = 1; } extend M { optional string outer = 100; }"#,
    ));
}

#[test]
fn nested_messages_keep_their_indexes_around_maps() {
    let schema =
        proto3("message M { message A { int32 a = 1; } map<string, int32> z = 2; message B { int32 b = 1; } map<string, B> y = 1; }");
    let parsers = Parsers::new();
    let checked = parsers.check(&schema).unwrap();
    for text in [checked.text, checked.normalized_text, parsers.descriptor(&schema).unwrap()] {
        let encoded = parsers.encode(&Schema::new(Format::Protobuf, text), &Message::Name("M.B".into()), &["{}".into()]).unwrap();
        assert_eq!(encoded[0].as_ref().unwrap().message, Message::Indexes(vec![0, 1]));
    }
    // The first is how a serializer that counts the entries of maps names B.
    let payloads = [vec![0, 2], vec![0, 1], vec![1]].map(|indexes| Payload { message: Message::Indexes(indexes), bytes: vec![8, 7] });
    let missing = Err("the schema has no message with the indexes [1]".to_string());
    assert_eq!(parsers.decode(&schema, &payloads, Style::Readable).unwrap(), [Ok(r#"{"b":7}"#.into()), Ok(r#"{"b":7}"#.into()), missing]);
}

#[test]
fn the_spellings_of_java_and_kafka_connect_are_accepted() {
    let check = |body: &str| Parsers::new().check(&proto3(body)).unwrap();
    let java = check(
        "message M { repeated .M.TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; int32 value = 2; } }",
    );
    assert_eq!(java.normalized_text, check("message M { map<string, int32> tags = 1; }").normalized_text);
    let connect = check(r#"message M { int32 n = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int8" }] }]; }"#);
    assert!(connect.text.contains("connect.type") && connect.normalized_text.contains("connect.type"));
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (schema, why) in [
        (proto3("\nmessage M { int32 a }"), "line 2:"),
        (proto3("\n\nmessage M { Other a = 1; }"), "line 3:13: name 'Other' is not defined"),
        (proto3("message M { int32 a = 1; int32 b = 1; }"), "'1'"),
        (proto3(r#"import "../other.proto";"#), "line 1:27"),
        (proto3(r#"import "other.proto";"#), "neither built in nor the name of a reference"),
        (with(proto3(r#"import "a.proto";"#), &[("a.proto", r#"import "a.proto";"#)]), "imports itself"),
        (Schema::new(Format::Protobuf, "edition = \"2023\";"), "editions are not supported"),
        (Schema::new(Format::Protobuf, "invalid"), "base64"),
        (Schema::new(Format::Protobuf, " "), "empty"),
    ] {
        assert!(refusal(&schema).contains(why), "{}: {}", schema.text, refusal(&schema));
    }
}

#[test]
fn changes_get_confluents_verdicts() {
    for (writer, reader, expected) in [
        ("int32 a = 1; string b = 2;", "int64 renamed = 1; bytes b = 2; bool c = 3;", &[][..]),
        ("int32 a = 1; string b = 2;", "", &[]),
        ("int32 a = 1;", "E a = 1; enum E { X = 0; }", &[]),
        ("string a = 1;", "oneof o { string a = 1; int32 b = 2; }", &[]),
        ("map<string, int32> a = 1;", "map<string, int64> b = 1;", &[]),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", &["FIELD_SCALAR_KIND_CHANGED"]),
        ("int32 a = 1;", "sint32 a = 1;", &["FIELD_SCALAR_KIND_CHANGED"]),
        ("string a = 1;", "M a = 1;", &["FIELD_KIND_CHANGED"]),
        ("M a = 1; message N {}", "N a = 1; message N {}", &["FIELD_NAMED_TYPE_CHANGED"]),
        ("repeated int32 a = 1;", "int32 a = 1;", &["FIELD_NUMERIC_LABEL_CHANGED"]),
        ("message N {}", "", &["MESSAGE_REMOVED"]),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }", &["ONEOF_FIELD_REMOVED"]),
        ("int32 a = 1; int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }", &["MULTIPLE_FIELDS_MOVED_TO_ONEOF"]),
        ("int32 a = 1; oneof o { int32 b = 2; }", "oneof o { int32 a = 1; int32 b = 2; }", &["FIELD_MOVED_TO_EXISTING_ONEOF"]),
    ] {
        let [reader, writer] = [reader, writer].map(|body| proto3(&format!("message M {{ {body} }}")));
        assert_eq!(kinds(&reader, &writer), expected, "{} after {}", reader.text, writer.text);
    }
    assert_eq!(kinds(&proto3("package b;"), &proto3("package a;")), ["PACKAGE_CHANGED"]);
    let importing = |of: &str| {
        let imported = format!("message N {{ optional {of} n = 1; }}");
        with(proto3(r#"import "n.proto"; message M { N n = 1; }"#), &[("n.proto", &imported)])
    };
    assert_eq!(kinds(&importing("string"), &importing("int32")), ["FIELD_SCALAR_KIND_CHANGED"]);
    let moved = |of: &str| {
        with(
            proto3(r#"import "n.proto"; message M { v1.N n = 1; }"#),
            &[("n.proto", &format!("package v1; message N {{ optional {of} n = 1; }}"))],
        )
    };
    assert_eq!(kinds(&moved("int64"), &importing("int32")), [""; 0]);
    assert_eq!(kinds(&moved("string"), &importing("int32")), ["FIELD_SCALAR_KIND_CHANGED"]);
    assert_eq!(kinds(&proto3("message M { N n = 1; message N { int32 n = 1; } }"), &moved("int32")), [""; 0]);
}

#[test]
fn records_keep_every_digit_in_both_styles() {
    let schema = proto3(
        r#"import "google/protobuf/timestamp.proto";
        message M { uint64 order_id = 1; map<string, int32> tags = 2; google.protobuf.Timestamp at = 3; bool is_paid = 4; }"#,
    );
    let readable = r#"{"order_id":18446744073709551615,"tags":{"a":1,"b":2,"c":3,"d":4},"at":"2026-01-02T03:04:05Z","is_paid":false}"#;
    let bytes = encode(&schema, readable).unwrap().bytes;
    assert_eq!(decode(&schema, &bytes, Style::Readable).unwrap(), readable);
    let standard = r#"{"orderId":"18446744073709551615","tags":{"a":1,"b":2,"c":3,"d":4},"at":"2026-01-02T03:04:05Z","isPaid":false}"#;
    assert_eq!(decode(&schema, &encode(&schema, standard).unwrap().bytes, Style::Standard).unwrap(), standard);
    assert!(encode(&schema, r#"{"order":1}"#).unwrap_err().contains("order"));
    assert!(decode(&schema, &bytes[..3], Style::Readable).is_err());
}

#[test]
fn what_java_accepts_is_accepted_and_its_records_are_read() {
    for (body, record) in [
        ("package shop-db.1st.orders; message M { .shop-db.1st.orders.N n = 1; } message N { int32 a = 1; }", r#"{"n":{"a":1}}"#),
        ("message M { bool deleted = 1; optional string __deleted = 2; }", r#"{"deleted":true,"__deleted":"no"}"#),
        ("message M { int32 user_id = 1; int32 userId = 2; map<string, int32> by = 3; }", r#"{"user_id":1,"userId":2,"by":{"a":1}}"#),
        (
            "message M { A a = 1; B b = 2; B c = 3; } enum A { NONE = 0; X = 1; Y = 1; } enum B { NONE = 1; }",
            r#"{"a":"NONE","b":"NONE","c":0}"#,
        ),
        (r#"message M { reserved 1; oneof o {} int32 a = 1 [default = -5, size = 3, (x) = "\d", (y) = -inf, (z) = a.B]; }"#, r#"{"a":2}"#),
        (
            r#"import "confluent/type/variant.proto"; message M { confluent.type.Variant v = 1; }"#,
            r#"{"v":{"metadata":"AQ==","value":""}}"#,
        ),
        (r#"message M { int32 a = 1 [json_name = "b"]; int32 b = 2 [json_name = "a"]; }"#, r#"{"1":1,"2":2}"#),
    ] {
        let parsers = Parsers::new();
        let schema = proto3(body);
        let normalized = parsers.check(&schema).expect(body).normalized_text;
        for text in [normalized, parsers.descriptor(&schema).unwrap(), schema.text] {
            let schema = Schema::new(Format::Protobuf, text);
            assert_eq!(decode(&schema, &encode(&schema, record).unwrap().bytes, Style::Readable).unwrap(), record, "{}", schema.text);
        }
    }
    refusal(&proto3("message a-b {}"));
    refusal(&proto3("message M { int32 a = 1; int32 a = 2; }"));
}

#[test]
fn input_with_two_readings_is_refused_and_a_record_names_its_message_where_it_must() {
    let parsers = Parsers::new();
    let schema = proto3("message Paid { int64 order_id = 1; message Note {} } message Refunded { int64 order_id = 1; message Note {} }");
    let encode = |message: Message, json: &str| parsers.encode(&schema, &message, &[json.to_string()]).unwrap().remove(0);
    let refunded = Payload { message: Message::Indexes(vec![1]), bytes: vec![8, 5] };
    let shown = parsers.decode(&schema, std::slice::from_ref(&refunded), Style::Readable).unwrap().remove(0).unwrap();
    assert_eq!(encode(Message::First, &shown), Ok(refunded));
    for (message, json) in [("Paid", shown.as_str()), ("Paid", r#"{"order_id":1,"orderId":2}"#), ("Note", "{}")] {
        assert!(encode(Message::Name(message.into()), json).unwrap_err().contains(TWO_READINGS), "{json}");
    }
    assert_eq!(encode(Message::First, r#"{"order_id":9007199254740993.0}"#), encode(Message::First, r#"{"orderId":"9007199254740993"}"#));
}

#[test]
fn a_descriptor_keeps_options_that_the_package_hides_and_large_defaults() {
    let parsers = Parsers::new();
    let text = r#"import "confluent/meta.proto"; package io.confluent.shop; option java_multiple_files = false;
        message M { optional string s = 1 [(.confluent.field_meta).tags = "PII"]; optional double d = 2 [default = -1.5e78]; }"#;
    let schema = Schema::new(Format::Protobuf, text);
    let normalized = Schema::new(Format::Protobuf, parsers.check(&schema).unwrap().normalized_text);
    for sent in [&schema, &normalized] {
        let descriptor = Schema::new(Format::Protobuf, parsers.descriptor(sent).unwrap());
        assert_eq!(parsers.keys(&descriptor).unwrap().normalized, parsers.keys(&schema).unwrap().normalized);
    }
    // Release 4f4e90a could not parse this itself.
    let stored = normalized.text.replace("0.0]", "0]");
    assert_eq!(repaired(&stored), Some(normalized.text));
    assert!(parsers.check(&Schema::new(Format::Protobuf, stored)).is_ok());
}

#[test]
fn a_public_import_lends_its_messages() {
    let schema = with(proto3(r#"import public "paid.proto";"#), &[("paid.proto", "package shop; message Paid { optional int32 n = 1; }")]);
    assert_eq!(decode(&schema, &[8, 5], Style::Readable).unwrap(), r#"{"n":5}"#);
    assert_eq!(Parsers::new().check(&schema).unwrap().record_names, ["shop.Paid"]);
}

/// As release 4f4e90a has stored it.
const STORED: &str = r#"syntax = "proto3";

message Event {
  map<string, string> labels = 1 [(range) = { min: - 90, [ a . b ]: "\xc3\xa4 - c" }];

  message Paid {
    int64 paid = 1;
  }
  message Refunded {
    int64 refunded = 1;
    string why = 2;
  }
}
"#;

#[test]
fn a_text_of_4f4e90a_is_repaired_and_keeps_its_fingerprint_and_its_meaning() {
    use sha2::{Digest, Sha256};
    let parsers = Parsers::new();
    let text = repaired(STORED).unwrap();
    assert!(text.contains(r#"{ min: -90, [ a.b ]: "ä - c" }"#) && has_two_numberings(&text), "{text}");
    assert_eq!(repaired(&text), None);
    assert_eq!(repaired("message M { message A {} map<int32, A> a = 1; } message N { message B {} }"), None);
    let schema = Schema::new(Format::Protobuf, text);
    assert_eq!(parsers.check(&schema).unwrap().fingerprint, <[u8; 32]>::from(Sha256::digest(format!("PROTOBUF\0{STORED}"))));

    // That release wrote index 1 for Paid. The last record can only be Java's Refunded.
    let records = [(1, &[8, 5][..]), (2, &[8, 5]), (0, &[8, 5]), (1, &[8, 5, 18, 0])];
    let payloads = records.map(|(index, bytes)| Payload { message: Message::Indexes(vec![0, index]), bytes: bytes.to_vec() });
    let shown = parsers.decode(&schema, &payloads, Style::Readable).unwrap();
    assert_eq!(Vec::from_iter(shown.iter().map(|text| text.as_ref().unwrap().contains("paid"))), [true, false, true, false]);
    let encode = |name: &str| parsers.encode(&schema, &Message::Name(name.into()), &["{}".into()]).unwrap().remove(0);
    assert_eq!(encode("Paid").unwrap().message, Message::Indexes(vec![0, 0]));
    assert!(encode("Refunded").unwrap_err().contains(TWO_READINGS));
}

#[test]
fn a_string_that_is_not_utf_8_hides_no_record() {
    let schema = Schema::new(
        Format::Protobuf,
        r#"syntax = "proto2"; import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
        message R {
            optional string text = 1; repeated R inner = 2; map<string, string> map = 3; optional group G = 4 { optional string text = 1; }
            optional google.protobuf.Any any = 5; optional google.protobuf.Value free = 6; optional int32 n = 7; extensions 8;
        }
        extend R { optional string more = 8; }"#,
    );
    let sized = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    for string in [&b"\xe4"[..], b"a\xff\0b", b"@bytes:5A==", b"@bytes:", b"plain"] {
        let text = sized(1, string);
        let places = [
            text.clone(),
            sized(2, &sized(2, &text)),
            sized(3, &[text.clone(), sized(2, string)].concat()),
            [&[4 << 3 | 3], &text[..], &[4 << 3 | 4]].concat(),
            sized(5, &[sized(1, b"x/R"), sized(2, &text)].concat()),
            sized(6, &sized(3, string)),
        ];
        let number = [7 << 3, 42];
        let records = places.iter().map(|place| [&place[..], &number].concat()).chain([[&number[..], &sized(8, string)].concat()]);
        for (bytes, style) in records.flat_map(|bytes| [(bytes.clone(), Style::Readable), (bytes, Style::Standard)]) {
            let shown = decode(&schema, &bytes, style).unwrap();
            assert!(shown.contains(r#""n":42"#), "{shown}");
            assert_eq!(encode(&schema, &shown).unwrap().bytes, bytes, "{shown}");
        }
    }
    assert!(decode(&schema, &sized(1, b"\xe4"), Style::Readable).unwrap().starts_with(r#"{"text":{"@bytes":"5A=="}"#));
    assert!(decode(&schema, &sized(1, b"@bytes:5A=="), Style::Readable).unwrap().starts_with(r#"{"text":"@bytes:5A==""#));
    assert!(decode(&schema, &[1 << 3 | 2, 9, 0xe4], Style::Readable).is_err(), "a cut record is still an error");
}
