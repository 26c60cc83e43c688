//! `coreline config` as the check before a start, and files of the configuration in the data directory.

use std::path::Path;

use coreline_testkit::{self as testkit, needs};

use super::audit::events;
use super::certificates::Authority;
use super::provider::EXPECTED;
use super::server;
use super::talker::{Talker, shell};

#[test]
fn config_refuses_what_a_start_refuses_and_writes_nothing() {
    needs!("openssl");
    let authority = Authority::new("ca");
    authority.issue("own", "/CN=own");
    let sh = |line: &str| shell(&authority.path(""), line).unwrap();
    let tls = "listeners=SSL://127.0.0.1:0 ssl.keystore.location=own.pem ssl.client.auth=required ssl.truststore.location";
    let oauth = format!("listeners=SASL_PLAINTEXT://127.0.0.1:0 sasl.enabled.mechanisms=OAUTHBEARER {}", EXPECTED.join(" "));
    for (settings, part, status) in [
        (&*format!("{tls}=own.key"), "has no certificate", 2),
        (&format!("{tls}=ca.pem ssl.principal.mapping.rules=RULE:a"), "expected DEFAULT", 2),
        (&format!("{oauth} sasl.oauthbearer.jwks.endpoint.url=file:ca.pem"), "is not JSON", 2),
        ("cluster.ssl.keystore.location=own.pem", "needs both", 2),
        ("admin.token.file=none", "admin.token.file none", 2),
        ("audit.log.path=no/folder", "cannot open audit.log.path", 2),
        ("operator.socket=ca.pem", "operator.socket ca.pem", 2),
        ("bootstrap.user.file=ca.pem", "NAME:PASSWORD", 2),
        ("log.dirs=.", "not Coreline's", 1),
        ("log.dirs=ca.pem/d", "not a directory", 1),
    ] {
        sh(&format!(
            "rm -rf d; printf '%s\n' log.dirs=d shards=1 journal.memory.dir= {{listeners,admin.listen}}=127.0.0.1:0 {settings} >a.properties"
        ));
        let run = |command: &str| sh(&format!("timeout 60 coreline {command} --config a.properties 2>&1 >printed; echo $?"));
        let said = run("config");
        assert!(said.contains(part) && said.ends_with("\n2\n") && !authority.path("d").exists(), "{settings}: {said}");
        assert!(sh("cat printed").contains("shards = 1") && run("config --no-check") == "0\n");
        assert_eq!(run("config --files-only"), if status == 2 { &said } else { "0\n" }, "{settings}");
        let said = run("serve");
        assert!(said.contains(part) && said.ends_with(&format!("\n{status}\n")), "{settings}: {said}");
    }
}

#[test]
fn an_audit_log_in_a_new_data_directory_has_each_failed_user() {
    let home = testkit::dir();
    shell(home.path(), "mkdir d && ln -s d link && echo root:root-secret >d/first").unwrap();
    let settings = ["audit.log.path=link/logs/audit", "bootstrap.user.file=./d/first", "sasl.enabled.mechanisms=PLAIN"];
    shell(home.path(), &format!("coreline config --data-dir d --set {}", settings.join(" --set "))).unwrap();
    let mut command = server::command(Path::new("d"), &[("SASL", "SASL_PLAINTEXT")], &settings);
    command.current_dir(home.path()).env("KAFKA_NUM_PARTITIONS", "6");
    let broker = testkit::Broker::run(command);
    assert!(broker.log.text().contains("KAFKA_NUM_PARTITIONS"));
    for user in ["app", "root", "root", "root"] {
        assert!(Talker::to(server::address(&broker, "SASL")).plain(user, "guess").is_err());
    }
    broker.stop();
    let lines = events(&home.path().join("d/logs/audit"), "login-failed", &["user", "count"]);
    let failures = |user: &str| lines.iter().filter_map(|line| line.strip_prefix(user)?.parse::<u32>().ok()).sum::<u32>();
    assert_eq!(["app | ", "root | "].map(failures), [1, 3]);
}
