//! Schemas keep their ids through an import, a migration, a backup and a restore.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use coreline_testkit::dir;
use serde_json::{Value, json};

use crate::migrate::{CUTOVER, Side, until};
use crate::schema_commands::{json_of, order};

/// Another vendor's registry, which has neither modes nor `GET /schemas`, and wants the login `u:p`.
struct Foreign {
    url: String,
    versions: Arc<Mutex<Vec<Value>>>,
}

impl Foreign {
    fn start(versions: Vec<Value>) -> Foreign {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let foreign = Foreign { url: format!("http://u:p@{}", listener.local_addr().unwrap()), versions: Arc::new(Mutex::new(versions)) };
        let versions = Arc::clone(&foreign.versions);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let head = Vec::from_iter(BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
                let target = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
                let (status, body) = match answer(&versions.lock().unwrap(), target) {
                    _ if !head.iter().any(|line| line.ends_with("Basic dTpw")) => (401, json!({"error_code": 401})),
                    Some(body) => (200, body),
                    None => (404, json!({"error_code": 40401})),
                };
                let body = body.to_string();
                let _ = write!(stream, "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            }
        });
        foreign
    }

    /// From now on it has what this node has.
    fn mirror(&self, node: &Side) {
        *self.versions.lock().unwrap() = versions(node);
    }
}

fn answer(versions: &[Value], target: &str) -> Option<Value> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let steps = Vec::from_iter(path.split('/').skip(1).map(|step| step.replace("%2F", "/").replace("%3A", ":")));
    let visible = versions.iter().filter(|version| query.contains("deleted=true") || version["deleted"] != true);
    let of = |subject: &str| Vec::from_iter(visible.clone().filter(|version| version["subject"] == subject));
    match Vec::from_iter(steps.iter().map(String::as_str))[..] {
        ["subjects"] => Some(json!(std::collections::BTreeSet::from_iter(visible.map(|version| version["subject"].as_str())))),
        ["subjects", subject, "versions"] => {
            Some(of(subject)).filter(|all| !all.is_empty()).map(|all| all.iter().map(|one| one["version"].clone()).collect())
        }
        ["subjects", subject, "versions", number] => {
            let mut found = of(subject).into_iter().find(|one| one["version"].as_i64() == number.parse().ok())?.clone();
            found.as_object_mut()?.remove("deleted");
            Some(found)
        }
        ["config"] => Some(json!({"compatibilityLevel": "FULL"})),
        ["config", "a/b"] => Some(json!({"compatibilityLevel": "NONE"})),
        _ => None,
    }
}

fn versions(node: &Side) -> Vec<Value> {
    json_of(node, "schema export")["versions"].as_array().unwrap().clone()
}

fn version(subject: &str, number: i32, id: i32, schema: &str) -> Value {
    json!({"subject": subject, "version": number, "id": id, "schema": schema})
}

fn new_id(node: &Side) -> i64 {
    let registered = node.feed("schema register fresh - --json", "\"boolean\"").ok();
    serde_json::from_str::<Value>(&registered).unwrap()["id"].as_i64().unwrap()
}

#[test]
fn an_import_keeps_everything_and_ends_only_when_problems_are_skipped() {
    let mut deleted = version("a/b", 3, 7, &order(""));
    deleted["deleted"] = true.into();
    deleted["guid"] = "00112233-4455-6677-8899-aabbccddeeff".into();
    let mut referring = version("a", 1, 40, r#"["null","Order"]"#);
    referring["references"] = json!([{"name": "Order", "subject": "a/b", "version": 3}]);
    referring["ruleSet"] =
        json!({"domainRules": [{"name": "hide", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT", "disabled": false}]});
    let odd = [
        version("old", 1, 8, "not Avro"),
        version("x", 1, 9, "\"int\""),
        version("y", 1, 9, "\"long\""),
        version(":.eu:z", 1, 1, "\"int\""),
    ];
    let source = Foreign::start([&[deleted, referring.clone()][..], &odd].concat());
    let node = Side::start("");
    let import = |options: &str| node.feed(&format!("schema import --from {} {options}", source.url), "");
    node.feed(&format!("schema import --from {}", source.url.replace("u:p@", "")), "").fails(1, "needs a login");

    import("--dry-run").fails_with(1, &["--skip id:9", "--skip context:.eu", "version:old:1"]);
    assert_eq!((versions(&node).len(), node.ok("schema mode")), (0, "READWRITE\n".into()));
    assert!(import("").fails(1, "version:x:1, version:y:1").contains("imported 3 of the source's 6 versions"));
    assert_eq!(node.ok("schema mode"), "IMPORT\n");
    node.feed("schema register fresh -", "\"boolean\"").fails(1, "");

    const SKIPS: &str = "--skip version:x:1 --skip context:*";
    import(&format!("{SKIPS} --verify")).fails(1, "version:y:1 is missing");
    assert!(import(SKIPS).ok().contains("imported 1 of the source's 6 versions; the next new schema gets id 100040"));
    import(&format!("{SKIPS} --verify")).ok();
    assert!(import(SKIPS).ok().contains("imported 0 of the source's 6 versions; the next new schema gets id 100040"));
    assert_eq!(node.ok("schema get --id 8") + &node.ok("schema get --id 9"), "not Avro\n\"long\"\n");
    let by_guid = json_of(&node, "schema get --guid 00112233-4455-6677-8899-aabbccddeeff");
    assert_eq!(json!([by_guid["id"], by_guid["version"], by_guid["deleted"]]), json!([7, 3, true]));
    assert_eq!(json_of(&node, "schema get a")["rule_set"], referring["ruleSet"]);
    assert_eq!(node.ok("schema config") + &node.ok("schema config a/b"), "FULL\nNONE\n");
    assert_eq!(new_id(&node), 100_040);

    node.ok("schema mode old --set READONLY");
    let other = Side::start("");
    other.feed("schema import --from -", &node.ok("schema export")).ok();
    assert_eq!(versions(&other), versions(&node));
    assert_eq!(other.ok("schema mode old") + &other.ok("schema mode"), "READONLY\nREADWRITE\n");

    // A registry in use takes all or nothing.
    let clash = json!([version("new", 1, 50, "\"int\""), version("other", 1, 9, "\"float\"")]);
    other.feed("schema import --from -", &clash.to_string()).fails(1, "version:other:1");
    assert_eq!(versions(&other), versions(&node));
}

#[test]
fn a_topic_of_schemas_is_replayed() {
    let node = Side::start("");
    node.ok("topic create _schemas -c cleanup.policy=compact");
    let record = |number: i32, id| {
        format!("{}|{}\n", json!({"keytype": "SCHEMA", "subject": "s", "version": number}), version("s", number, id, "\"int\""))
    };
    let tombstone = r#"{"version":2,"subject":"s","keytype":"SCHEMA"}|"#;
    node.feed("produce _schemas -K |", &format!("{}junk|junk\n{}{tombstone}\n", record(1, 5), record(2, 600))).ok();
    node.feed("schema import --from-topic nothing", "").fails(1, "nothing");
    node.feed("schema import --from-topic _schemas", "").fails(1, "cannot copy offset:1: its key is not JSON");
    node.ok("schema import --from-topic _schemas --skip offset:1");
    assert_eq!(Vec::from_iter(versions(&node).iter().map(|one| &one["id"])), [5]);
    assert_eq!(new_id(&node), 100_600, "above the id that was hard-deleted");
}

#[test]
fn every_record_decodes_as_before_after_a_migration_a_backup_and_a_restore() {
    let (source, target, restored) = (Side::start(""), Side::start(""), Side::start(""));
    source.ok("topic create t");
    let add = |subject: &str, options: &str, schema: &str, record: &str| {
        source.feed(&format!("schema register {subject} - {options}"), schema).ok();
        source.feed(&format!("produce t --schema {subject}"), record).ok();
    };
    add("t-value", "", &order(r#"{"name":"n","type":"long"}"#), r#"{"n":9007199254740993}"#);
    add("gone", "--type json", r#"{"type":"object"}"#, r#"{"price":0.10}"#);
    source.feed("schema register place - --type protobuf", "syntax = 'proto3'; message Place { string zip = 1; }").ok();
    let visit = "syntax = 'proto3'; import 'place.proto'; message Visit { Place at = 1; }";
    add("visit", "--type protobuf --reference place.proto=place", visit, r#"{"at":{"zip":"10115"}}"#);
    let registry = Foreign::start(versions(&source));
    let from = format!("--from-registry {}", registry.url);
    target.migrate(&source, &format!("{from} --dry-run")).ok();
    assert!(versions(&target).is_empty());

    let following = source.leave_for(target.broker.addr, &from);
    until(|| target.ok("schema list"), |listed| listed.contains("visit"));
    add("t-value", "", &order(r#"{"name":"n","type":"double"}"#), r#"{"n":1.5}"#);
    let mut expected = source.ok("consume t -e --decode");
    source.ok("schema delete t-value --version 1");
    source.ok("schema delete gone");
    source.ok("schema delete gone --permanent");
    registry.mirror(&source);
    until(|| target.ok("schema list t-value --versions --deleted"), |listed| listed.contains("deleted"));
    drop(following);
    assert_eq!(target.ok("schema mode"), "IMPORT\n");
    target.migrate(&source, CUTOVER).fails(1, "add --from-registry");

    // This one appears only with the fence.
    add("late", "", "\"string\"", "\"last\"");
    expected += "\"last\"\n";
    let home = dir();
    let (fenced, fence) = (home.path().join("fenced"), home.path().join("fence.sh"));
    std::fs::write(&fence, format!("touch {0}; while [ -e {0} ]; do sleep 0.05; done", fenced.display())).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            until(|| fenced.exists().to_string(), |exists| exists == "true");
            registry.mirror(&source);
            std::fs::remove_file(&fenced).unwrap();
        });
        let line = format!("migrate --from {} {from} {CUTOVER} --fence-command", source.broker.addr);
        let command = format!("timeout 60 sh {}", fence.display());
        let words = Vec::from_iter(line.split(' ').chain([command.as_str()]));
        coreline_testkit::cli::run(crate::CORELINE, target.broker.addr, &words, "").ok();
    });
    assert_eq!(expected, "{\"n\":9007199254740993}\n{\"price\":0.10}\n{\"at\":{\"zip\":\"10115\"}}\n{\"n\":1.5}\n\"last\"\n");
    assert_eq!(target.ok("consume t -e --decode"), expected);
    target.migrate(&source, &format!("{from} --verify")).ok();

    let place = home.path().join("backups").display().to_string();
    target.ok(&format!("backup create {place}"));
    let after_backup = new_id(&target);
    assert_eq!(after_backup, 100_006);
    assert!(restored.ok(&format!("backup restore {place} --dry-run")).contains("would add 6 versions of schemas"));
    restored.ok(&format!("backup restore {place}"));
    assert_eq!(restored.ok("consume t -e --decode"), expected);
    assert_eq!(restored.ok("schema config"), "FULL\n");
    assert!(new_id(&restored) > after_backup + 90_000, "no id that the original gave out after the backup");

    // What its own cluster has deleted since resolves again, but is not listed.
    // The migration may have copied it as soft-deleted, if it read the source just while that deleted it.
    drop(target.feed("schema delete gone", ""));
    target.ok("schema delete gone --permanent");
    target.ok(&format!("backup restore {place} --topic t --as old"));
    assert_eq!(target.ok("consume old -e --decode"), expected);
    assert!(!target.ok("schema list").contains("gone"));

    let stranger = Side::start("");
    assert_eq!(new_id(&stranger), 1);
    stranger.feed(&format!("backup restore {place}"), "").fails(1, "mean something else here");
    assert_eq!((versions(&stranger).len(), stranger.ok("topic list")), (1, String::new()));
    stranger.ok(&format!("backup restore {place} --no-schemas"));
}
