//! Confluent's REST API: the shapes of its responses, and its error codes.

use serde_json::{Value, json};

use super::{avro, column, record, start};

#[test]
fn a_subject_is_registered_read_and_deleted() {
    let (_node, caller) = start(&[]);
    let (first, second) = (record("R", &["a", "b"]), record("R", &["a"]));
    let registered =
        caller.post("/subjects/a%2Fb/versions?normalize=False", json!({ "schema": first, "references": [], "metadata": null })).ok();
    let guid = registered["guid"].as_str().unwrap();
    assert_eq!(registered, json!({ "id": 1, "version": 1, "guid": guid, "schema": first }));
    assert_eq!(caller.post("/subjects/a%2Fb/versions", json!({ "schema": second, "schemaType": "" })).ok()["id"], 2);
    assert_eq!(caller.post("/subjects/other/versions/", json!({ "schema": first, "schemaType": "AVRO" })).ok()["id"], 1);
    let version = json!({ "subject": "a/b", "version": 1, "id": 1, "guid": guid, "schema": first });
    let expected = [
        ("/", json!({})),
        ("/contexts", json!(["."])),
        ("/schemas/types", json!(["JSON", "PROTOBUF", "AVRO"])),
        ("/schemas/ids/1?subject=", json!({ "subject": "a/b", "version": 1, "guid": guid, "schema": first })),
        (
            "/schemas/ids/1?fetchMaxId=true&subject=other",
            json!({ "subject": "other", "version": 1, "guid": guid, "schema": first, "maxId": 2 }),
        ),
        ("/schemas/ids/1/schema", serde_json::from_str(&first).unwrap()),
        ("/schemas/ids/1/subjects", json!(["a/b", "other"])),
        ("/schemas/ids/1/versions?offset=1&limit=-1", json!([{ "subject": "other", "version": 1 }])),
        (&format!("/schemas/guids/{guid}/ids"), json!([{ "context": ".", "id": 1 }])),
        ("/schemas?subjectPrefix=a&limit=1", json!([version])),
        ("/subjects?subjectPrefix=:*:", json!(["a/b", "other"])),
        ("/subjects/:.:a%2Fb/versions", json!([1, 2])),
        ("/subjects/a%2Fb/versions/1", version.clone()),
        ("/subjects/a%2Fb/versions/-1/schema", serde_json::from_str(&second).unwrap()),
    ];
    for (path, body) in expected {
        assert_eq!(caller.get(path).ok(), body, "{path}");
    }
    assert_eq!(caller.get(&format!("/schemas/guids/{guid}")).ok()["schema"], first);
    assert_eq!(column(&caller.get("/schemas?latestOnly=true").ok(), "id"), json!([2, 1]));
    assert_eq!(caller.post("/subjects/a%2Fb", json!({ "schema": first.replace(',', " , ") })).ok(), version);

    caller.post("/subjects/other", json!({ "schema": second })).fails(40403, "");
    caller.get("/schemas/ids/3").fails(40403, "");
    caller.get("/schemas/guids/none").fails(40403, "");
    caller.get("/subjects/none/versions").fails(40401, "none");
    caller.get("/subjects/other/versions/2").fails(40402, "");
    caller.get("/subjects/other/versions/0").fails(42202, "");
    caller.delete("/subjects/a%2Fb/versions/2?permanent=true").fails(40407, "");
    assert_eq!(caller.delete("/subjects/a%2Fb/versions/latest").ok(), json!(2));
    assert_eq!(caller.get("/subjects/a%2Fb/versions/2?deleted=True").ok()["deleted"], true);
    assert_eq!(caller.get("/schemas/ids/2").ok()["schema"], second);
    caller.delete("/subjects/other?permanent=true").fails(40405, "");
    assert_eq!(caller.delete("/subjects/other").ok(), json!([1]));
    caller.delete("/subjects/other").fails(40404, "");
    assert_eq!(caller.get("/subjects?deletedOnly=true").ok(), json!(["other"]));
    assert_eq!(caller.delete("/subjects/other?permanent=true").ok(), json!([1]));
    assert_eq!(caller.get("/subjects?deleted=true").ok(), json!(["a/b"]));
}

#[test]
fn the_cluster_and_a_topic_are_described() {
    let (node, caller) = start(&[]);
    node.run("topic create t -p 2 -c retention.ms=5000000", "");
    let topic = caller.get("/topics/t").ok();
    assert_eq!(topic["configs"]["retention.ms"], "5000000");
    assert_eq!(caller.get("/topics/t/partitions/1").ok(), topic["partitions"][1]);
    caller.get("/topics/t/partitions/2").fails(40402, "has 2");
    assert_eq!(caller.get("/brokers").ok(), json!({ "brokers": [topic["partitions"][0]["leader"]] }));
    assert!(caller.get("/v1/metadata/id").ok()["scope"]["clusters"]["kafka-cluster"].is_string());
}

#[test]
fn references_metadata_and_rules_are_kept() {
    let (_node, caller) = start(&[]);
    let proto = |text: &str, references: Value| json!({ "schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {text}"), "references": references });
    caller.post("/subjects/inner/versions", proto("message Inner { int32 a = 1; }", json!([]))).ok();
    let references = json!([{ "name": "inner.proto", "subject": "inner", "version": 1 }]);
    let outer =
        caller.post("/subjects/outer/versions", proto("import \"inner.proto\"; message Outer { Inner a = 1; }", references.clone())).ok();
    assert_eq!(
        caller.get("/schemas/ids/2").ok(),
        json!({ "subject": "outer", "version": 1, "guid": outer["guid"], "schemaType": "PROTOBUF", "references": references, "schema": outer["schema"] })
    );
    assert_eq!(caller.get("/subjects/inner/versions/1/referencedby").ok(), json!([2]));
    let refused = caller.delete("/subjects/inner").fails(42206, "");
    assert_eq!(refused["message"], "One or more references exist to the schema {magic=1,keytype=SCHEMA,subject=inner,version=1}.");
    let serialized = caller.get("/schemas/ids/2?format=serialized").ok();
    assert_ne!(serialized["schema"], outer["schema"]);
    assert_eq!(caller.post("/subjects/outer", serialized).ok()["id"], 2);

    let rules =
        json!({ "domainRules": [{ "name": "r", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true", "disabled": false }] });
    let contract = json!({ "schema": record("R", &["a"]), "metadata": { "properties": { "owner": "a b" } }, "ruleSet": rules });
    let id = caller.post("/subjects/s/versions", &contract).ok()["id"].clone();
    let mut served = caller.get(&format!("/schemas/ids/{id}")).ok();
    served.as_object_mut().unwrap().retain(|name, _| !["subject", "version", "guid"].contains(&name.as_str()));
    assert_eq!(served, contract);
    assert_eq!(caller.get("/subjects/s/metadata?deleted=false&&key=owner&value=a%20b").ok()["id"], id);
    assert_ne!(caller.post("/subjects/bare/versions", avro("R", &["a"])).ok()["id"], id);
}

#[test]
fn an_invalid_schema_or_a_missing_reference_gets_42201() {
    let (_node, caller) = start(&[]);
    let register = |body: Value| caller.post("/subjects/s/versions", body);
    for schema_type in ["AVRO", "PROTOBUF", "JSON", "XML"] {
        register(json!({ "schemaType": schema_type, "schema": "{\"type\": \"nothing\"}" })).fails(42201, "");
    }
    register(json!({})).fails(42201, "");
    register(json!({ "schema": { "type": "int" } })).fails(42201, "must be a string");
    register(json!({ "schema": "\"Gone\"", "references": [{ "name": "Gone", "subject": "gone", "version": 1 }] })).fails(42201, "gone");
    register(json!({ "schema": "\"int\"", "references": [{ "name": "Gone" }] })).fails(42201, "references[0]");
    let deep = format!("syntax = \"proto3\"; {}{}", "message M {".repeat(50_000), "}".repeat(50_000));
    register(json!({ "schemaType": "PROTOBUF", "schema": deep })).fails(42201, "");
    caller.post("/subjects/s/versions", "{\"schema\": ").fails(400, "not valid JSON");
    caller.post("/subjects/s/versions", "").fails(422, "JSON object");
    caller.post("/subjects/:.other:s/versions", avro("R", &[])).fails(42208, "");
    assert_eq!(register(avro("R", &[])).ok()["id"], 1);
}

#[test]
fn an_incompatible_schema_gets_409_with_path_and_reason() {
    let (_node, caller) = start(&[]);
    caller.post("/subjects/s/versions", avro("R", &["a"])).ok();
    let added = avro("R", &["a", "added"]);
    let refused = caller.post("/subjects/s/versions", &added).fails(409, "READER_FIELD_MISSING_DEFAULT_VALUE");
    assert!(["/fields/1", "added"].iter().all(|part| refused["message"].as_str().unwrap().contains(part)), "{refused}");
    assert_eq!(caller.post("/compatibility/subjects/s/versions/latest", &added).ok(), json!({ "is_compatible": false }));
    assert!(caller.post("/compatibility/subjects/s/versions?verbose=true", &added).ok()["messages"][0].as_str().unwrap().contains("added"));
    caller.post("/compatibility/subjects/s/versions/2", &added).fails(40402, "");

    assert_eq!(caller.get("/config").ok(), json!({ "compatibilityLevel": "BACKWARD" }));
    caller.get("/config/s").fails(40408, "");
    assert_eq!(caller.get("/config/s?defaultToGlobal=true").ok()["compatibilityLevel"], "BACKWARD");
    caller.put("/config/s", json!({ "compatibility": "SIDEWAYS" })).fails(42203, "");
    caller.put("/config/s", json!({ "compatibilty": "NONE" })).fails(42203, "no setting");
    caller.put("/config", json!({ "defaultRuleSet": { "domainRules": [{ "name": "r" }] } })).fails(42210, "not supported");
    assert_eq!(caller.put("/config/s", json!({ "compatibility": "forward" })).ok(), json!({ "compatibility": "FORWARD" }));
    assert_eq!(
        caller.post("/compatibility/subjects/s/versions/1?verbose=true", &added).ok(),
        json!({ "is_compatible": true, "messages": [] })
    );
    caller.post("/subjects/s/versions", &added).ok();
    assert_eq!(caller.delete("/config/s").ok(), json!({ "compatibilityLevel": "FORWARD" }));
}

#[test]
fn a_taken_id_or_a_mode_that_forbids_the_change_gets_42205() {
    let (_node, caller) = start(&[]);
    let with_id = |name: &str, id: i32| json!({ "schema": record(name, &[]), "id": id, "version": 3 });
    caller.post("/subjects/a/versions", with_id("A", 7)).fails(42205, "");
    caller.put("/mode", json!({ "mode": "SIDEWAYS" })).fails(42204, "");
    assert_eq!(caller.put("/mode?force=False", json!({ "mode": "IMPORT" })).ok(), json!({ "mode": "IMPORT" }));
    let imported = caller.post("/subjects/a/versions", with_id("A", 7)).ok();
    assert_eq!((&imported["id"], &imported["version"]), (&json!(7), &json!(3)));
    caller.post("/subjects/b/versions", with_id("B", 7)).fails(42205, "7");
    caller.put("/mode", json!({ "mode": "READWRITE" })).ok();
    caller.get("/mode/a").fails(40409, "");
    caller.put("/mode/a", json!({ "mode": "READONLY" })).ok();
    caller.delete("/subjects/a").fails(42205, "");
    caller.post("/subjects/a/versions", avro("A", &["a"])).fails(42205, "");
    assert_eq!(caller.delete("/mode/a").ok(), json!({ "mode": "READONLY" }));
    assert_eq!(caller.get("/mode").ok(), json!({ "mode": "READWRITE" }));
}

#[test]
fn unknown_paths_methods_and_types_get_errors_in_confluents_shape() {
    let (_node, caller) = start(&[]);
    assert_eq!(
        caller.get("/associations/resources/-/t?resourceType=topic").json(),
        json!({ "error_code": 404, "message": "HTTP 404 Not Found" })
    );
    let wrong = caller.put("/subjects", "{}");
    wrong.fails(405, "Method");
    assert!(wrong.head.contains("allow: GET\r") && wrong.head.contains("content-type: application/vnd.schemaregistry.v1+json"));
    assert!(caller.with("Accept", "application/json").get("/subjects").head.contains("content-type: application/json"));
    caller.with("Accept", "application/vnd.schemaregistry.v2+json").get("/subjects").fails(406, "v1+json");
    caller.with("Accept", "text/*").get("/subjects").fails(406, "HTTP 406 Not Acceptable");
    caller.with("Content-Type", "text/html").post("/subjects/s", "{}").fails(415, "HTTP 415 Unsupported Media Type");
    caller.get("/subjects?limit=all").fails(400, "limit");
}
