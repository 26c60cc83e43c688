//! Rights, quotas and audit lines of users who log in, and Kafka's own tools for them.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use coreline_testkit::{self as testkit, Broker, process, recipes, toolchain};
use coreline_wire::acl::{Acl, Operation, ResourceType};
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::*;
use serde_json::{Value, json};

use super::asking::*;
use super::audit::events;
use super::server;
use crate::CORELINE;

/// A new cluster with the users alice and bob, and root as its administrator. Each password is the name.
fn start(data: &Path, settings: &[&str]) -> (Broker, SocketAddr) {
    let broker = server::start(data, &[("SASL", "SASL_PLAINTEXT")], &[&["sasl.enabled.mechanisms=PLAIN"], settings].concat());
    for arguments in [&["root", "--admin"][..], &["alice"], &["bob"]] {
        let mut command = testkit::command(CORELINE);
        let mut child = command.args(["user", "create"]).args(arguments).arg("--local").arg(data).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(arguments[0].as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let address = server::address(&broker, "SASL");
    (broker, address)
}

fn log_in(to: SocketAddr, user: &str, password: &str) -> Option<Client> {
    let mut client = Client::admin(to);
    client.call(1, &with!(SaslHandshakeRequest { mechanism: s("PLAIN") }));
    let answer = client.call(2, &with!(SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into() }));
    (answer.error_code == 0).then_some(client)
}

fn users(to: SocketAddr) -> [Client; 3] {
    ["root", "alice", "bob"].map(|user| log_in(to, user, user).unwrap())
}

#[test]
fn rights_sessions_and_quotas_belong_to_the_user_who_has_logged_in() {
    let (data, logs) = (testkit::dir(), testkit::dir());
    let path = logs.path().join("audit.log");
    let (broker, to) = start(data.path(), &[&format!("audit.log.path={}", path.display())]);
    let [mut root, mut alice, mut bob] = users(to);
    let id = root.topic("t");
    root.add_acls(&[Acl::allow("User:alice", Operation::All, ResourceType::Topic, "t")]);
    assert_eq!([alice.produce("t"), bob.produce("t"), Client::admin(broker.addr).produce("t")], [0, 29, 29]);

    // A session belongs to the shard of its connection, so bob tries on many.
    let session_id = alice.call(12, &fetch("t", id).with_session_epoch(0)).session_id;
    let next = with!(FetchRequest { session_id: session_id, session_epoch: 1 });
    (0..12).for_each(|_| assert_eq!(log_in(to, "bob", "bob").unwrap().call(12, &next).error_code, 70));
    assert_eq!(alice.call(12, &next).error_code, 0);

    let password = logs.path().join("password");
    std::fs::write(&password, "root").unwrap();
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -U root -X sasl.password.location";
    ok(to, &format!("quota set --user alice producer_byte_rate=1 {login}={}", password.display()));
    let throttle = |client: &mut Client| client.call(9, &produce("t", id, BatchBuilder::new())).throttle_time_ms;
    assert!(throttle(&mut root) == 0 && throttle(&mut alice) > 0);

    assert!(log_in(to, "alice", "guess").is_none());
    drop((root, alice, bob));
    broker.stop();
    assert!(events(&path, "login", &["principal", "listener", "mechanism"]).contains(&"User:alice | SASL | PLAIN".to_owned()));
    assert_eq!(events(&path, "login-failed", &["address", "mechanism"]), ["127.0.0.1 | PLAIN"]);
    assert_eq!(events(&path, "refused", &["principal", "api"]), ["User:bob | Produce", "User:ANONYMOUS | Produce"]);
    let changes = events(&path, "change", &["principal", "action", "name"]);
    for change in ["operator | set-credential | bob", "operator | add-acl | User:root", "User:root | set-quota | User alice"] {
        assert!(changes.contains(&change.to_owned()), "{change}: {changes:#?}");
    }
    assert!(!std::fs::read_to_string(&path).unwrap().contains("guess"));
}

#[test]
fn the_tokens_of_others_need_rights() {
    let data = testkit::dir();
    let (_broker, to) = start(data.path(), &[]);
    let [mut root, mut alice, mut bob] = users(to);
    let for_alice = with!(CreateDelegationTokenRequest { owner_principal_type: Some(s("User")), owner_principal_name: Some(s("alice")) });
    let seen = |client: &mut Client| client.call(3, &with!(DescribeDelegationTokenRequest { owners: None })).tokens.len();
    assert_eq!([alice.call(3, &for_alice).error_code, bob.call(3, &for_alice).error_code], [0, 65]);
    assert_eq!([seen(&mut alice), seen(&mut bob)], [1, 0]);
    root.add_acls(&[Acl::allow("User:bob", Operation::DescribeTokens, ResourceType::User, "User:alice")]);
    assert_eq!((seen(&mut bob), bob.call(3, &for_alice).error_code), (1, 65));
    root.add_acls(&[Acl::allow("User:bob", Operation::CreateTokens, ResourceType::User, "User:alice")]);
    assert_eq!(bob.call(3, &for_alice).error_code, 0);
}

#[test]
fn kafkas_tools_manage_rules_and_quotas_of_users() {
    let Some(java) = toolchain::prepare(&recipes::TOOLS) else { return };
    let (data, home) = (testkit::dir(), testkit::dir());
    let (_broker, to) = start(data.path(), &["offsets.topic.num.partitions=2"]);
    for user in ["root", "alice"] {
        let module = format!("org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{user}\" password=\"{user}\";");
        std::fs::write(
            home.path().join(user),
            format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={module}\n"),
        )
        .unwrap();
    }
    let mut machine = process::Ended(Command::new(&java[0]).args(&java[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let (mut input, mut output) = (machine.0.stdin.take().unwrap(), BufReader::new(machine.0.stdout.take().unwrap()).lines());
    let mut tool = |class: &str, line: &str| {
        let properties = home.path().join(if class.contains("Console") { "alice" } else { "root" });
        let line = format!("{line} --bootstrap-server {to} --command-config {}", properties.display());
        writeln!(
            input,
            "{}",
            json!({ "id": "1", "class": class, "args": line.split(' ').collect::<Vec<_>>(), "stdin": "by java\n", "seconds": 60 })
        )
        .unwrap();
        let answer = output.find_map(|line| serde_json::from_str::<Value>(&line.unwrap()).ok()).unwrap();
        assert_eq!(answer["exit"], 0, "{line}: {answer}");
        answer["out"].as_str().unwrap().to_owned()
    };
    let (acls, configs) = ("org.apache.kafka.tools.AclCommand", "kafka.admin.ConfigCommand");
    let [mut root, mut alice, _] = users(to);
    root.topic("pay-eu");
    root.topic("secret");
    assert_eq!(root.produce("secret"), 0);

    tool(acls, "--add --allow-principal User:alice --producer --topic pay --resource-pattern-type prefixed");
    assert_eq!(alice.produce("pay-eu"), 0);
    tool(acls, "--add --deny-principal User:alice --deny-host 127.0.0.1 --operation Write --topic pay-eu");
    assert_eq!(alice.produce("pay-eu"), 29);
    let listed = tool(acls, "--list --topic pay-eu --resource-pattern-type match");
    let parts = [
        "name=pay, patternType=PREFIXED",
        "User:alice, host=127.0.0.1, operation=WRITE, permissionType=DENY",
        "User:root, host=*, operation=ALL",
    ];
    assert!(parts.iter().all(|part| listed.contains(part)), "{listed}");
    tool(acls, "--remove --force --topic pay-eu");
    assert_eq!(alice.produce("pay-eu"), 0);

    // The shortcuts are all that Java's clients need.
    tool(acls, "--add --allow-principal User:alice --consumer --topic pay-eu --group shop");
    tool("org.apache.kafka.tools.ConsoleProducer", "--topic pay-eu --sync");
    let consume = "--include .* --group shop --from-beginning --max-messages 3 --command-property group.protocol=consumer";
    assert_eq!(tool("org.apache.kafka.tools.consumer.ConsoleConsumer", consume), "value\nvalue\nby java\n");

    tool(configs, "--alter --entity-type users --entity-name alice --add-config producer_byte_rate=1024");
    let described = tool(configs, "--describe --entity-type users --entity-name alice");
    assert!(described.contains("user-principal 'alice' are producer_byte_rate=1024"), "{described}");
}
