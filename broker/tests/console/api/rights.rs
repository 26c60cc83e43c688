//! Logins, TLS and ACLs on the HTTP port.

use std::process::Command;

use coreline_testkit::{cli, needs};
use serde_json::json;

use super::caller::Caller;
use super::{avro, record, start};
use crate::CORELINE;
use crate::certificates::Authority;
use crate::provider::{EXPECTED, Signer};
use crate::visitor::{Node, SECURED};

fn user(node: &Node, caller: &Caller, name: &str, rights: &str) -> Caller {
    node.add_user(name, rights);
    caller.logged_in(name, &format!("password of {name}"))
}

#[test]
fn no_login_gets_401_and_no_right_403_whether_or_not_the_subject_exists() {
    let (node, caller) = start(SECURED);
    let admin = user(&node, &caller, "admin", "--admin");
    let nobody = user(&node, &caller, "nobody", "");
    admin.post("/subjects/t-value/versions", avro("R", &["a"])).ok();
    node.run("topic create t", "");
    assert!(caller.get("/subjects").head.contains("www-authenticate: Basic"));
    caller.with("Authorization", "Bearer x").get("/subjects").fails(401, "no tokens");
    let schema = avro("R", &[]).to_string();
    for name in ["t", "missing"] {
        let offsets = json!({ "offsets": [{ "topic": name, "partition": 0, "offset": 0 }] }).to_string();
        let requests = [
            (format!("GET /subjects/{name}-value/versions"), ""),
            (format!("GET /subjects/{name}-value/versions/1"), ""),
            (format!("POST /subjects/{name}-value"), &schema),
            (format!("POST /subjects/{name}-value/versions"), &schema),
            (format!("POST /compatibility/subjects/{name}-value/versions"), &schema),
            (format!("DELETE /subjects/{name}-value"), ""),
            (format!("GET /config/{name}-value"), ""),
            (format!("PUT /config/{name}-value"), r#"{"compatibility": "NONE"}"#),
            (format!("PUT /mode/{name}-value"), r#"{"mode": "READONLY"}"#),
            (format!("POST /topics/{name}"), r#"{"records": [{}]}"#),
            (format!("GET /topics/{name}/partitions/0/records"), ""),
            (format!("GET /groups/{name}/offsets"), ""),
            (format!("POST /groups/{name}/offsets"), &offsets),
        ];
        for (line, body) in requests {
            caller.send(&line, body).fails(401, "Log in");
            let refused = nobody.send(&line, body);
            assert_eq!((refused.status, &refused.json()["error_code"]), (403, &json!(40301)), "{line}: {}", refused.text);
        }
    }
    nobody.get("/schemas/ids/1").fails(40301, "");
    for list in ["/subjects", "/schemas", "/topics"] {
        assert_eq!(nobody.get(list).ok(), json!([]), "{list}");
    }

    let writer = user(&node, &caller, "writer", "--produce t");
    let reader = user(&node, &caller, "reader", "--consume t --group g");
    let id = writer.post("/subjects/t-value/versions", &schema).ok()["id"].clone();
    let records = json!({ "value_schema_id": id, "records": [{ "value": {} }] });
    writer.in_format("avro").post("/topics/t", &records).ok();
    writer.get("/topics/t/partitions/0/records").fails(40301, "");
    writer.delete("/subjects/t-value").fails(40301, "");
    writer.put("/config", json!({ "compatibility": "NONE" })).fails(40301, "");
    reader.in_format("avro").post("/topics/t", &records).fails(40301, "");
    reader.post("/subjects/t-key/versions", &schema).fails(40301, "");
    assert_eq!(reader.in_format("avro").get("/topics/t/partitions/0/records").ok()["records"][0]["value"], json!({}));
    reader.post("/groups/g/offsets", json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 1 }] })).ok();
}

#[test]
fn a_login_is_checked_once_ends_with_its_user_and_guessing_is_limited() {
    let (node, caller) = start(SECURED);
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| user(&node, &caller, name, "--admin"));
    let crowd: Vec<_> = (0..30).map(|_| ann.begin("GET /topics", "")).collect();
    crowd.into_iter().for_each(|mut connection| drop(super::caller::Reply::read(&mut connection).ok()));
    let logins = node.broker.metric("coreline_logins_total");
    (0..5).for_each(|_| drop(ann.get("/topics").ok()));
    assert_eq!(node.broker.metric("coreline_logins_total"), logins);

    bob.get("/topics").ok();
    node.run(&format!("user delete bob --local {}/coreline-data", node.home.path().display()), "");
    // An old password that is sent again and again locks nobody out.
    (0..15).for_each(|_| drop(bob.get("/topics").fails(401, "")));
    node.run("acl add eve --deny read --topic t --host 192.0.2.1", "");
    eve.get("/topics").fails(40301, "An ACL with a host");

    (0..10).for_each(|n| drop(caller.logged_in("ann", &format!("guessed {n}")).get("/topics").fails(401, "Wrong user or password")));
    caller.logged_in("ann", "guessed again").get("/topics").fails(429, "Wait a minute");
    ann.get("/topics").ok();
    assert!(node.broker.log.wait_for("listener=\"HTTP\"").is_some() && !node.broker.log.text().contains("guessed"));
}

#[test]
fn a_lookup_by_id_needs_no_request_and_follows_rights_users_and_deletions_at_once() {
    let (node, caller) = start(SECURED);
    let admin = user(&node, &caller, "admin", "--admin");
    let [ann, bob] = ["ann", "bob"].map(|name| user(&node, &caller, name, "--produce t"));
    let guid = admin.post("/subjects/t-value/versions", avro("R", &["a"])).ok()["guid"].clone();
    admin.post("/subjects/secret-value/versions", avro("S", &["a"])).ok();
    let paths = ["/schemas/ids/1".to_owned(), format!("/schemas/guids/{}", guid.as_str().unwrap())];
    let sees = |caller: &Caller| {
        for path in paths.iter().cycle().take(4) {
            assert_eq!(caller.get(path).ok()["schema"], record("R", &["a"]));
        }
    };
    let requests = || {
        let metrics = node.broker.http("GET /metrics HTTP/1.1").1;
        let lines = metrics.lines().filter(|line| line.starts_with("coreline_requests_total") && line.contains("DescribeSchemas"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    (0..10).for_each(|_| sees(&ann));
    // At most one a second is a request. The end of the test shows that requests are counted.
    assert!(requests() < 40, "{} requests for 40 lookups", requests());
    ann.get("/schemas/ids/2").fails(40301, "");
    node.run("acl add ann --deny all --topic t", "");
    paths.iter().cycle().take(4).for_each(|path| drop(ann.get(path).fails(40301, "")));

    sees(&bob);
    node.run(&format!("user delete bob --local {}/coreline-data", node.home.path().display()), "");
    bob.get(&paths[0]).fails(401, "");

    admin.delete("/subjects/t-value").ok();
    sees(&admin);
    admin.delete("/subjects/t-value?permanent=true").ok();
    paths.iter().for_each(|path| drop(admin.get(path).fails(40403, "")));

    node.run("quota set --user admin request_percentage=1000", "");
    let before = requests();
    (0..5).for_each(|_| drop(admin.get("/schemas/ids/2").ok()));
    assert!(requests() >= before + 4, "lookups count towards the quota");
}

#[test]
fn records_need_no_metadata_each_and_follow_topics_and_rights_at_once() {
    let (node, caller) = start(&[SECURED, &["auto.create.topics.enable=false"]].concat());
    node.run("topic create t -p 1", "");
    let ann = user(&node, &caller, "ann", "--allow all --topic t").in_format("json");
    let post = |partition: i32| ann.post("/topics/t", json!({ "records": [{ "value": 1, "partition": partition }] }));
    let read = |partition: i32| ann.get(&format!("/topics/t/partitions/{partition}/records?offset=0"));
    let lookups = || {
        let metrics = node.broker.http("GET /metrics HTTP/1.1").1;
        let lines = metrics.lines().filter(|line| line.starts_with("coreline_requests_total") && line.contains("\"Metadata\""));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    let (before, began) = (lookups(), std::time::Instant::now());
    (0..30).for_each(|_| drop((post(0).ok(), read(0).ok())));
    // A client asks again once a second, and after the change that its producer id causes.
    assert!((1..=6 + 2 * began.elapsed().as_secs()).contains(&(lookups() - before)), "{} requests", lookups() - before);

    node.run("topic add-partitions t --to 3", "");
    assert_eq!(post(2).ok()["offsets"][0]["offset"], 0);
    node.run("topic delete t", "");
    read(0).fails(40401, "");
    node.run("topic create t -p 2", "");
    assert_eq!(post(0).ok()["offsets"][0]["offset"], 0);
    node.run("topic delete t", "");
    node.run("topic create t -p 1", "");
    post(1).fails(40402, "has 1");
    assert_eq!(read(0).ok()["end_offset"], 0);
    node.run("acl add ann --deny all --topic t", "");
    // Not even the number of partitions is told.
    post(5).fails(40301, "");
}

#[test]
fn a_token_logs_in_over_https() {
    needs!("openssl", "curl");
    let (authority, signer) = (Authority::new("ca"), Signer::ec("one"));
    let (keystore, keys) = (authority.issue("node", "/CN=node").keystore, authority.path("keys"));
    std::fs::write(&keys, signer.published()).unwrap();
    let (_node, caller) = start(&[
        "listeners=SASL_SSL://127.0.0.1:0",
        &format!("ssl.keystore.location={keystore}"),
        &format!("admin.ssl.keystore.location={keystore}"),
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.display()),
        EXPECTED[0],
        EXPECTED[1],
    ]);
    caller.get("/subjects").fails(400, "https://");
    let curl = |seconds| {
        let mut command = Command::new("curl");
        command.args(["-si", "--noproxy", "*", "--cacert", &authority.truststore(), "--oauth2-bearer", &signer.token("alice", seconds)]);
        String::from_utf8(command.arg(format!("https://{}/subjects", caller.address)).output().unwrap().stdout).unwrap()
    };
    let (expired, valid) = (curl(-600), curl(600));
    assert!(expired.starts_with("HTTP/1.1 401") && expired.contains("www-authenticate: Bearer"), "{expired}");
    assert!(valid.starts_with("HTTP/1.1 200") && valid.ends_with("[]"), "{valid}");
}

#[test]
fn a_lookup_by_id_and_the_consoles_check_heed_groups() {
    let (home, signer) = (coreline_testkit::dir(), Signer::ec("one"));
    std::fs::write(home.path().join("keys"), signer.published()).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file://{}/keys", home.path().display());
    let own = [&*keys, "sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256,SCRAM-SHA-512", "sasl.oauthbearer.groups.claim.name=groups"];
    let (node, caller) = start(&[SECURED, &own, &EXPECTED].concat());
    user(&node, &caller, "admin", "--admin").post("/subjects/t-value/versions", avro("R", &["a"])).ok();
    for rule in ["ann --consume t", "Group:temps --deny all --topic t", "Group:office --consume t --host 10.0.0.1"] {
        node.run(&format!("acl add {rule}"), "");
    }
    let ann = |group| caller.with("Authorization", &format!("Bearer {}", signer.token_with("ann", 600, json!({ "groups": [group] }))));
    let [sales, temps, office] = ["sales", "temps", "office"].map(ann);
    for _ in 0..4 {
        sales.get("/schemas/ids/1").ok();
        temps.get("/schemas/ids/1").fails(40301, "");
    }
    office.get("/schemas/ids/1").fails(40301, "An ACL with a host applies");

    let check = |groups| node.logged_in("admin").get(&format!("/access/check?user=ann&name=t&groups={groups}"));
    check("sales").is(200, "allow User:ann read on topic t");
    check("sales;temps").is(200, "deny Group:temps all on topic t");
}

#[test]
fn the_port_is_closed_by_default_and_not_opened_to_other_hosts_by_mistake() {
    let check = |more: &[&str]| cli::run(CORELINE, "", &[&["config", "--no-check"], more].concat(), "");
    let (open, sasl) = ("--http-listen=0.0.0.0:8081", "--set=listeners=SASL_PLAINTEXT://127.0.0.1:9092");
    check(&[open]).fails(2, "add HTTP to insecure.listeners");
    check(&[open, sasl]).fails(2, "needs TLS");
    check(&[open, sasl, "--set=admin.ssl.keystore.location=k"]).ok();
    check(&[open, "--set=insecure.listeners=HTTP"]).ok();
    check(&["--http-listen=127.0.0.1:9644"]).fails(2, "also the port of admin.listen");
    check(&["--http-listen=127.0.0.1:8081", "--set=http.listener=INSIDE"]).fails(2, "only PLAINTEXT");
    let node = Node::start(&[]);
    assert!(!node.broker.log.text().contains("schemas and records on"));
    assert!(!node.broker.http("GET /metrics HTTP/1.1").1.contains("coreline_http_"));
}
