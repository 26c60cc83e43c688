//! The texts that the registry serves and finds: the sender's own, Java's forms of it, and those that release 4f4e90a has stored.

use coreline_metadata::schemas::digest;
use coreline_registry::{Guid, Schema, SchemaType};
use serde_json::{Value, json};

use super::start;

const NESTED: &str = "message Paid { int64 paid = 1; } message Refunded { int64 refunded = 1; }";

fn proto(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

fn event(body: &str) -> String {
    format!("syntax = \"proto3\"; // as sent\nmessage Event {{ {body} }}")
}

/// As Java's serializer prints a generated class.
fn generated() -> String {
    let entry = "message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }";
    event(&format!("repeated .Event.LabelsEntry labels = 1; {entry} {NESTED}"))
}

#[test]
fn one_id_never_stands_for_two_numberings() {
    let (_node, caller) = start(&[]);
    let id = |path: &str, text: &str| caller.post(path, proto(text)).ok()["id"].clone();
    let written = event(&format!("map<string, string> labels = 1; {NESTED}"));
    assert_eq!(id("/subjects/s/versions", &written), 1);
    assert_eq!(caller.get("/schemas/ids/1").ok()["schema"], written);
    assert_eq!(id("/subjects/s/versions", &event(&format!("{NESTED} map<string, string> labels = 1;"))), 1);
    caller.post("/subjects/s", proto(&generated())).fails(40403, "other indexes");
    assert_eq!(id("/subjects/s?normalize=true", &generated()), 1);

    // The client does not know of this setting, and goes on counting the entry.
    caller.put("/config/t", json!({ "normalize": true })).ok();
    assert_eq!([id("/subjects/t/versions", &generated()), id("/subjects/t", &generated())], [2, 2]);
    assert_eq!(caller.get("/schemas/ids/2").ok()["schema"], generated());
    caller.post("/subjects/t?normalize=true", proto(&generated())).fails(40403, "other indexes");
    assert_eq!(id("/subjects/t/versions?normalize=true", &generated()), 3);
}

#[test]
fn an_avro_class_finds_the_version_with_references() {
    let (_node, caller) = start(&[]);
    let customer = r#"{"type": "record", "name": "Customer", "fields": [{"name": "limit", "type": "double", "default": 0.0001}]}"#;
    let order = |by: &str| format!(r#"{{"type": "record", "name": "Order", "fields": [{{"name": "by", "type": {by}}}]}}"#);
    caller.post("/subjects/customer/versions", json!({ "schema": customer })).ok();
    let references = json!([{ "name": "Customer", "subject": "customer", "version": 1 }]);
    caller.post("/subjects/s/versions", json!({ "schema": order("\"Customer\""), "references": references })).ok();
    let class = |default: &str| json!({ "schema": order(&customer.replace("0.0001", default)) });
    for path in ["/subjects/s", "/subjects/s/versions"] {
        assert_eq!(caller.post(path, class("1.0E-4")).ok()["id"], 2);
    }
    caller.post("/subjects/s", class("1.0E-5")).fails(40403, "");
}

#[test]
fn a_schema_of_4f4e90a_keeps_its_id_and_is_served_repaired() {
    let (node, caller) = start(&[]);
    let fields = |min: &str| format!("  map<string, string> labels = 1 [(range) = {{ min: {min} }}];\n");
    let nested = "\n  message Paid {\n    int64 paid = 1;\n  }\n  message Refunded {\n    int64 refunded = 1;\n  }\n";
    let stored = format!("syntax = \"proto3\";\n\nmessage Event {{\n{}{nested}}}\n", fields("- 90"));
    let guid = Guid(digest(&Schema::new(SchemaType::Protobuf, &stored))).to_string();
    let export = json!([{ "subject": "t-value", "version": 1, "id": 1, "guid": guid, "schemaType": "PROTOBUF", "schema": stored }]);
    let files = coreline_testkit::dir();
    let file = files.path().join("export.json");
    std::fs::write(&file, export.to_string()).unwrap();
    node.run(&format!("schema import --from-file {}", file.display()), "");
    node.run(&format!("schema import --from-file {} --verify", file.display()), "");

    let served = caller.get("/schemas/ids/1").ok()["schema"].clone();
    assert!(served.as_str().is_some_and(|text| text.contains("min: -90") && coreline_schema::has_two_numberings(text)), "{served}");
    assert_eq!([&caller.get("/subjects/t-value/versions/1").ok()["schema"], &caller.get("/schemas").ok()[0]["schema"]], [&served; 2]);
    let again = caller.post("/subjects/t-value/versions", proto(&event(&format!("{} {NESTED}", fields("-90"))))).ok();
    assert_eq!((&again["id"], &again["schema"]), (&json!(1), &served));

    // That release wrote Paid so, with the indexes 0 and 1.
    caller.post("/topics/t", json!({ "records": [{ "value": "AAAAAAEEAAIIBQ==" }] })).ok();
    assert_eq!(caller.in_format("protobuf").get("/topics/t/partitions/0/records").ok()["records"][0]["value"], json!({ "paid": "5" }));

    let class = proto(&generated().replace("labels = 1", "labels = 1 [(range) = { min: -90 }]"));
    assert_eq!(caller.post("/subjects/t-value", &class).ok()["id"], 1, "a producer that may not register goes on");
    assert_ne!(caller.post("/subjects/t-value/versions", &class).ok()["id"], 1);
    let moved = caller.post("/subjects/t-value/versions", proto(&event(&format!("{NESTED} {}", fields("-90"))))).ok();
    assert_eq!(moved["version"], 3);
}
