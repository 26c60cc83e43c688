//! Kafka's clients with each mechanism, with and without TLS, and Kafka's tools for users and tokens.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use coreline_cli::scram::Hash::{Sha256, Sha512};
use coreline_testkit::{self as testkit, needs, process, recipes, toolchain};
use serde_json::{Value, json};

use super::certificates::Authority;
use super::clients::{self, Case};
use super::provider::{EXPECTED, Signer};
use super::server;
use super::talker::{Talker, create_users, shell};

const LISTENERS: [(&str, &str); 2] = [("OPEN", "SASL_PLAINTEXT"), ("SAFE", "SASL_SSL")];
const MECHANISMS: [&str; 4] = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"];

/// Each client has a broker of its own, whose metrics say what it has done.
#[test]
fn five_clients_log_in_in_every_way_and_authenticate_again_under_traffic() {
    needs!("openssl");
    let authority = Authority::new("ca");
    let (signer, keys) = (Signer::rsa("one", &authority), authority.path("keys.json"));
    std::fs::write(&keys, signer.published()).unwrap();
    let settings = [
        &format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore),
        &format!("sasl.enabled.mechanisms={}", MECHANISMS.join(",")),
        &format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", keys.display()),
        EXPECTED[0],
        EXPECTED[1],
        "connections.max.reauth.ms=3000",
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
    ];
    clients::each(|client| {
        let home = testkit::dir();
        let broker = server::start(&home.path().join("d"), &LISTENERS, &settings);
        create_users(home.path(), server::address(&broker, "OPEN"), &["alice --admin"]);
        let token: Value = serde_json::from_str(&shell(home.path(), "coreline token create --json -F alice.properties").unwrap()).unwrap();
        let (mut served, mut refused) = (Vec::new(), Vec::new());
        for (listener, protocol) in LISTENERS {
            let (brokers, ca) = (server::address(&broker, listener).to_string(), authority.truststore());
            let common = Case { brokers, protocol, ca, user: "alice".into(), seconds: 7, ..Case::default() };
            for mechanism in MECHANISMS {
                let [right, wrong] = match mechanism {
                    "OAUTHBEARER" => [signer.token("alice", 600), Signer::ec("one").token("alice", 600)],
                    _ => ["alice-secret", "wrong"].map(str::to_owned),
                };
                served.push(Case { mechanism, password: right, ..common.clone() });
                refused.push(Case { mechanism, password: wrong, patience: 7, ..common.clone() });
            }
            if ["java", "franz-go"].contains(&client.name) {
                let [user, password] = ["id", "hmac"].map(|field| token[0][field].as_str().unwrap().to_owned());
                served.push(Case { mechanism: "SCRAM-SHA-256", user, password, token: true, ..common });
            }
        }
        let cases = [&served[..], &refused].concat();
        for (i, result) in client.run(&cases).into_iter().enumerate() {
            let Case { mechanism, protocol, token, .. } = &cases[i];
            assert_eq!(
                result.is_ok(),
                i < served.len(),
                "{} {mechanism} {protocol} token={token}: {result:?}\n{}",
                client.name,
                broker.log.text()
            );
        }
        let [again, failed, closed] = ["reauthentications", "failed_logins", "connections_closed_by_broker"]
            .map(|name| broker.metric(&format!("coreline_{name}_total")) as usize);
        println!(
            "{}: {} served, {} refused; {again} re-authentications, {failed} failed logins, {closed} closed",
            client.name,
            served.len(),
            refused.len()
        );
        broker.log.text().lines().filter(|line| line.contains("closed a connection")).for_each(|line| println!("{}: {line}", client.name));
        assert!(again >= served.len() / 2 && failed > 0, "{}: {again} {failed}\n{}", client.name, broker.log.text());
    });
}

#[test]
fn kafkas_tools_manage_users_and_tokens() {
    let Some(command) = toolchain::prepare(&recipes::TOOLS) else { return };
    let home = testkit::dir();
    let broker = server::start(&home.path().join("d"), &LISTENERS[..1], &[]);
    let address = server::address(&broker, "OPEN");
    create_users(home.path(), address, &["root --admin"]);
    let mut java = Command::new(&command[0]);
    java.args(&command[1..]).current_dir(home.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut java = process::Ended(java.spawn().unwrap());
    let (mut input, mut answers) = (java.0.stdin.take().unwrap(), BufReader::new(java.0.stdout.take().unwrap()).lines());
    let mut run = |class: &str, line: &str, exit: i64| {
        let line = format!("--bootstrap-server {address} --command-config root.properties {line}");
        writeln!(input, "{}", json!({"id": "1", "class": class, "args": line.split(' ').collect::<Vec<_>>(), "stdin": "", "seconds": 120}))
            .unwrap();
        let answer: Value = answers.find_map(|line| serde_json::from_str(&line.unwrap()).ok()).unwrap();
        assert_eq!(answer["exit"], exit, "{line}: {answer}");
        ["out", "err"].map(|part| answer[part].as_str().unwrap()).concat()
    };

    let mut configs = |line: &str, exit| run("kafka.admin.ConfigCommand", &format!("--entity-type users --entity-name bob {line}"), exit);
    configs("--alter --add-config SCRAM-SHA-256=[iterations=8192,password=one]", 0);
    configs("--alter --add-config SCRAM-SHA-512=[password=two]", 0);
    assert!(configs("--describe", 0).contains("'bob' are SCRAM-SHA-256=iterations=8192, SCRAM-SHA-512=iterations=4096"));
    assert_eq!([(Sha256, "one"), (Sha512, "two")].map(|(hash, password)| Talker::to(address).scram(hash, "bob", password)), [Ok(0); 2]);
    assert!(
        configs("--alter --add-config SCRAM-SHA-512=[iterations=20000,password=two]", 1)
            .contains("The iteration count is above the maximum")
    );
    configs("--alter --delete-config SCRAM-SHA-256", 0);
    assert_eq!(Talker::to(address).scram(Sha256, "bob", "one"), Err(58));
    assert!(configs("--alter --delete-config SCRAM-SHA-256", 1).contains("does not exist"));

    let mut tokens = |line: &str, exit| run("org.apache.kafka.tools.DelegationTokenCommand", line, exit);
    let created = tokens("--create --max-life-time-period -1 --owner-principal User:bob --renewer-principal User:root", 0);
    let row: Vec<_> =
        created.lines().find(|line| line.contains("User:bob") && line.contains("==")).expect(&created).split_whitespace().collect();
    let (id, hmac) = (row[0], row[1]);
    assert!(Talker::to(address).token(id, hmac).is_ok());
    assert!(tokens("--describe --owner-principal User:bob", 0).contains(hmac));
    assert!(!tokens("--describe --owner-principal User:nobody", 0).contains(id));
    tokens(&format!("--renew --renew-time-period 60000 --hmac {hmac}"), 0);
    assert!(Talker::to(address).token(id, hmac).is_ok_and(|lifetime| lifetime <= 60_000));
    tokens(&format!("--expire --expiry-time-period -1 --hmac {hmac}"), 0);
    assert_eq!(Talker::to(address).token(id, hmac), Err(58));
    assert!(tokens(&format!("--renew --renew-time-period -1 --hmac {hmac}"), 1).contains("DelegationTokenNotFound"));
}
