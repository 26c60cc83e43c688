//! Protobuf by example: texts, descriptors, imports, compatibility and records.

use coreline_schema::{Format, Message, Parsers, Payload, Schema, Style};

use crate::{decode, encode, kinds, refusal, with};

fn proto3(body: &str) -> Schema {
    Schema::new(Format::Protobuf, format!("syntax = \"proto3\"; {body}"))
}

/// The stored text is a fixed point, and the descriptor is the same schema once normalized.
pub(crate) fn check_round_trips(schema: &Schema) {
    let parsers = Parsers::new();
    let again =
        |text: &str| parsers.check(&Schema { text: text.to_string(), ..schema.clone() }).unwrap_or_else(|why| panic!("{why}\n{text}"));
    let checked = again(&schema.text);
    assert_eq!(again(&checked.text), checked);
    assert_eq!(again(&checked.normalized_text).text, checked.normalized_text);
    assert_eq!(again(&checked.normalized_text).normalized_text, checked.normalized_text);
    assert_eq!(again(&parsers.descriptor(schema).unwrap()).normalized_text, checked.normalized_text);
}

#[test]
fn the_text_has_confluents_layout_and_the_authors_order() {
    let schema = proto3(
        r#"package shop; import "google/protobuf/timestamp.proto"; // a comment
        option java_package = "com.shop";
        message Zebra { google.protobuf.Timestamp at = 2; oneof pay { string card = 3; } Apple a = 1; enum E { X = 0; } }
        message Apple { }"#,
    );
    let checked = Parsers::new().check(&schema).unwrap();
    let text = "syntax = \"proto3\";\npackage shop;\n\nimport \"google/protobuf/timestamp.proto\";\n\noption java_package = \"com.shop\";\n\n\
        message Zebra {\n  google.protobuf.Timestamp at = 2;\n  Apple a = 1;\n\n  oneof pay {\n    string card = 3;\n  }\n\n  \
        enum E {\n    X = 0;\n  }\n}\nmessage Apple {}\n";
    assert_eq!(checked.text, text);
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
        assert_eq!(encoded[0].as_ref().unwrap().message, Message::Indexes(vec![0, 2]));
    }
    // The second is how a serializer that does not count the entries of maps names B.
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
    let standard = r#"{"orderId":"18446744073709551615","tags":{"a":1,"b":2,"c":3,"d":4},"at":"2026-01-02T03:04:05Z"}"#;
    assert_eq!(decode(&schema, &encode(&schema, standard).unwrap().bytes, Style::Standard).unwrap(), standard);
    assert!(encode(&schema, r#"{"order":1}"#).unwrap_err().contains("order"));
    assert!(decode(&schema, &bytes[..3], Style::Readable).is_err());
}
