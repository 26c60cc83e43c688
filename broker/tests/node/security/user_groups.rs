//! ACLs for `Group:NAME`, whose members an OAuth token names.

use std::path::Path;
use std::process::Command;

use coreline_testkit::waiting::wait_until;
use coreline_testkit::{self as testkit, Broker, probe};
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::CreateDelegationTokenRequest;
use serde_json::json;
use uuid::Uuid;

use super::asking::{create_topics, fetch, produce};
use super::provider::{EXPECTED, Signer};
use super::server;
use super::talker::{Talker, shell};

const CLAIM: &str = "listener.name.oauth.oauthbearer.sasl.oauthbearer.groups.claim.name=groups";
const NOT_AUTHORIZED: i16 = 29;

fn command(home: &Path, data: &str, signer: &Signer, more: &[&str]) -> Command {
    std::fs::write(home.join("keys.json"), signer.published()).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file:{}/keys.json", home.display());
    let own = [&*keys, "sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-512", "super.users=Group:admins", testkit::broker::SMALL_JOURNAL];
    server::command(&home.join(data), &[("OAUTH", "SASL_PLAINTEXT")], &[&own, &EXPECTED[..], more].concat())
}

/// Logs in as alice, for the first time or again.
fn log_in(talker: &mut Talker, signer: &Signer, groups: &[&str]) {
    assert!(talker.bearer(&signer.token_with("alice", 600, json!({ "groups": groups }))).is_ok());
}

fn member(broker: &Broker, signer: &Signer, groups: &[&str]) -> Talker {
    let mut talker = Talker::to(server::address(broker, "OAUTH"));
    log_in(&mut talker, signer, groups);
    talker
}

/// The error codes of writing to a topic and of reading it.
fn writes_and_reads(talker: &mut Talker, topic: &str) -> [i16; 2] {
    let written = talker.call(9, &produce(topic, Uuid::nil(), BatchBuilder::new())).responses[0].partition_responses[0].error_code;
    [written, talker.call(12, &fetch(topic, Uuid::nil())).responses[0].partitions[0].error_code]
}

#[test]
fn rules_for_groups_apply_once_the_claim_is_named_and_follow_each_login() {
    let (home, signer) = (testkit::dir(), Signer::ec("one"));
    let says = |line: &str| shell(home.path(), &format!("coreline {line} --local d 2>&1 || true")).unwrap();
    let broker = Broker::run(command(home.path(), "d", &signer, &[]));
    says("acl add alice --produce own --consume own");
    says("acl add alice --allow create --topic t");
    assert!(says("acl add Group:sales --produce t --consume t").contains("ACLs for groups allow nothing until"));
    assert!(says("acl add Group:temps --deny all --topic t --topic own").contains("no login has groups until"));
    let mut alice = member(&broker, &signer, &["sales", "temps", "admins"]);
    assert_eq!(["t", "own"].map(|topic| alice.call(7, &create_topics(topic, false)).topics[0].error_code), [0; 2]);
    assert_eq!(["t", "own"].map(|topic| writes_and_reads(&mut alice, topic)), [[NOT_AUTHORIZED; 2], [0; 2]]);
    assert!(says("acl check alice read topic t --member-of sales").contains("denied: no ACL allows it"));
    broker.stop();

    // A denial binds every login whose groups are not known: the token lacks the claim, the path is wrong, or the setting has gone.
    let (wrong, optional) = ("sasl.oauthbearer.groups.claim.name=roles", "sasl.oauthbearer.groups.claim.optional=true");
    for (settings, code) in [(&[wrong][..], NOT_AUTHORIZED), (&[wrong, optional], 0), (&[], NOT_AUTHORIZED)] {
        let broker = Broker::run(command(home.path(), "d", &signer, settings));
        says("acl add Group:temps --deny all --topic t --topic own");
        says("acl add Group:* --produce t --consume t");
        let mut alice = member(&broker, &signer, &["sales"]);
        assert_eq!(["t", "own"].map(|topic| writes_and_reads(&mut alice, topic)), [[NOT_AUTHORIZED; 2], [code; 2]], "{settings:?}");
        assert_eq!(says("cluster health").contains("applies to all OAuth logins"), settings.is_empty());
        assert!(code == 0 || broker.log.wait_for("finds no claim with groups in the token of alice").is_some());
        says("acl remove Group:* --all --execute");
        broker.stop();
    }

    let audit = home.path().join("audit.log");
    let broker = Broker::run(command(home.path(), "d", &signer, &[CLAIM, &format!("audit.log.path={}", audit.display())]));
    // One connection, whose verdicts must not outlast the login that they were made for.
    let mut alice = member(&broker, &signer, &[]);
    for (groups, shared, own) in [
        (&["sales"][..], 0, 0),
        (&["sales", "temps"], NOT_AUTHORIZED, NOT_AUTHORIZED),
        (&["other", "sales"], 0, 0),
        (&[], NOT_AUTHORIZED, 0),
        (&["Sales", "alice"], NOT_AUTHORIZED, 0),
        (&["temps", "admins"], 0, 0),
    ] {
        for (topic, code) in [("t", shared), ("own", own)] {
            // Twice, so that the next login meets a kept verdict.
            writes_and_reads(&mut alice, topic);
            log_in(&mut alice, &signer, groups);
            assert_eq!([(); 2].map(|()| writes_and_reads(&mut alice, topic)), [[code; 2]; 2], "{topic} with {groups:?}");
        }
        writes_and_reads(&mut alice, "t");
    }
    assert!(says("acl check alice read topic t --member-of sales").contains("allowed: the ACL \"allow Group:sales read on topic t\""));
    assert!(says("acl check alice read topic own --member-of sales --member-of temps").contains("denied: the ACL \"deny Group:temps"));
    assert!(says("acl check Group:sales write topic t").contains("allowed"));
    assert!(says("acl check alice read topic t").contains("name those of the user with --member-of"));
    let has = |parts: [&str; 2]| std::fs::read_to_string(&audit).unwrap().lines().any(|line| parts.iter().all(|part| line.contains(part)));
    wait_until("the audit log", || has(["login", r#""groups":"sales,temps""#]) && has(["refused", "deny Group:temps"]));

    // A delegation token has no groups: neither their rights, nor a way around their denials.
    let create = |groups| member(&broker, &signer, groups).call(2, &CreateDelegationTokenRequest::default());
    assert_eq!(create(&["temps"]).error_code, 64);
    let token = create(&["sales"]);
    let mut worker = Talker::to(server::address(&broker, "OAUTH"));
    assert!(worker.token(&token.token_id, &coreline_cli::coding::base64(&token.hmac)).is_ok());
    assert_eq!(["t", "own"].map(|topic| writes_and_reads(&mut worker, topic)), [[NOT_AUTHORIZED; 2], [0; 2]]);

    // A later denial ends the tokens of its group, and no others. In the mode `report` it waits for `on`.
    let tokens = [&["late"][..], &["later", "other"]]
        .map(|groups| member(&broker, &signer, groups).call(2, &CreateDelegationTokenRequest::default()));
    let work = || {
        [&tokens[0], &tokens[1], &token].map(|token| {
            Talker::to(server::address(&broker, "OAUTH")).token(&token.token_id, &coreline_cli::coding::base64(&token.hmac)).is_ok()
        })
    };
    says("acl add Group:late --deny read --topic own");
    assert_eq!(work(), [false, true, true]);
    says("acl mode report");
    says("acl add Group:later --deny read --topic own");
    assert_eq!(work(), [false, true, true]);
    says("acl mode on");
    assert_eq!(work(), [false, false, true]);

    let mut alice = member(&broker, &signer, &["sales"]);
    assert_eq!(writes_and_reads(&mut alice, "t"), [0; 2]);
    says("acl remove Group:sales --all --execute");
    assert_eq!(writes_and_reads(&mut alice, "t"), [NOT_AUTHORIZED; 2]);
}

#[test]
fn the_controller_gets_the_groups_of_a_forwarded_request() {
    let (home, signer) = (testkit::dir(), Signer::ec("one"));
    let ports = [(); 2].map(|()| format!("127.0.0.1:{}", probe::free_port()));
    let command = |id: usize| {
        let settings = [CLAIM, "insecure.listeners=CLUSTER"];
        let mut command = command(home.path(), &id.to_string(), &signer, &settings);
        command.args(["--join", &ports.join(","), "--cluster-listen", &ports[id - 1], "--node-id", &id.to_string()]);
        command
    };
    let nodes =
        [1, 2].map(command).map(|command| std::thread::spawn(|| Broker::run(command))).map(|thread| thread.join()).map(Result::unwrap);
    for (id, node) in (1..).zip(&nodes) {
        shell(home.path(), &format!("coreline acl add Group:makers --allow create --topic 'new-{id}' --local {id}")).unwrap();
        let create = |groups| member(node, &signer, groups).call(7, &create_topics(&format!("new-{id}"), false)).topics[0].error_code;
        assert_eq!([create(&["others"]), create(&["makers"])], [NOT_AUTHORIZED, 0], "through node {id}");
    }
}
