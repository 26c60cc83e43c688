//! What ends with a password, a user or a certificate, and what a clone does not get.

use std::path::Path;

use coreline_cli::scram::Hash::Sha512;
use coreline_testkit::{self as testkit, needs};
use serde_json::Value;

use super::certificates::Authority;
use super::server;
use super::talker::{Talker, create_users, shell};

const SASL: &[(&str, &str)] = &[("SASL", "SASL_PLAINTEXT")];

/// The id and the HMAC of a new token.
pub(super) fn token(home: &Path, options: &str) -> [String; 2] {
    let made: Value = serde_json::from_str(&shell(home, &format!("coreline token create --json {options}")).unwrap()).unwrap();
    ["id", "hmac"].map(|field| made[0][field].as_str().unwrap().to_owned())
}

#[test]
fn a_new_password_ends_the_connections_and_tokens_of_its_user_alone() {
    let home = testkit::dir();
    let broker = server::start(&home.path().join("d"), SASL, &[]);
    let address = server::address(&broker, "SASL");
    create_users(home.path(), address, &["root --admin", "ann --admin", "bob"]);
    let of_bob = token(home.path(), "-F bob.properties");
    for (line, stays) in [
        ("password ann --keep-sessions -F root.properties", true),
        ("password ann -F root.properties", false),
        ("password ann -F ann.properties", false),
        ("password ann --local d", false),
        ("create ann --admin --local d", false),
    ] {
        let [own, for_other] = ["", "--owner bob"].map(|owner| token(home.path(), &format!("{owner} -F ann.properties")));
        let [mut session, mut worker, mut bob] = [(); 3].map(|()| Talker::to(address));
        assert!(session.scram(Sha512, "ann", "ann-secret").and(worker.token(&own[0], &own[1])).is_ok());
        assert!(bob.scram(Sha512, "bob", "bob-secret").is_ok());
        shell(home.path(), &format!("echo ann-secret | coreline user {line}")).unwrap();
        let works = |[id, hmac]: &[String; 2]| Talker::to(address).token(id, hmac).is_ok();
        assert_eq!([session.is_served(), worker.is_served(), works(&own), works(&for_other)], [stays; 4], "{line}");
        assert!(bob.is_served() && works(&of_bob), "{line}");
    }
}

#[test]
fn a_deleted_user_leaves_no_rights_and_opens_no_resource() {
    for allows_everyone in [false, true] {
        let home = testkit::dir();
        let broker = server::start(&home.path().join("d"), SASL, &[&format!("allow.everyone.if.no.acl.found={allows_everyone}")]);
        let sh = |line: &str| shell(home.path(), &format!("echo x > password; coreline {line} -F root.properties < password 2>&1"));
        create_users(home.path(), server::address(&broker, "SASL"), &["root --admin", "ops --admin", "kept"]);
        for line in ["ops --consume pay*", "ops --deny write --topic audit", "kept --consume orders"] {
            sh(&format!("acl add {line}")).unwrap();
        }
        // With authorization off, the command cannot even list the rules.
        for line in ["acl mode off", "user delete ops", "user delete kept --keep-acls", "acl mode on"] {
            sh(line).unwrap();
        }
        assert_eq!(["ops", "kept"].map(|user| sh(&format!("user create {user}")).unwrap().contains("existed before")), [false, true]);
        let asked = ["ops alter cluster", "ops read topic payroll", "stranger read topic payroll", "kept read topic orders"];
        assert_eq!(asked.map(|question| sh(&format!("acl check {question}")).is_ok()), [false, false, false, true]);
        assert!(sh("acl list ops --topic audit").unwrap().contains("deny"));
    }
}

#[test]
fn a_token_ends_with_its_certificate_unless_kafkas_key_is_set() {
    needs!("openssl");
    const DAY_MS: u64 = 86_400_000;
    let (home, authority) = (testkit::dir(), Authority::new("ca"));
    let (own, app, ca) = (authority.issue("server", "/CN=server"), authority.issue_for("app", "/CN=app", 2), authority.truststore());
    let stores = [format!("ssl.keystore.location={}", own.keystore), format!("ssl.truststore.location={ca}")];
    for (line, days) in [("num.partitions=1", 2), ("delegation.token.secret.key=key", 7)] {
        std::fs::write(home.path().join("server.properties"), line).unwrap();
        let mut command = server::command(&home.path().join("d"), &[("TLS", "SSL")], &[&stores[0], &stores[1], "ssl.client.auth=required"]);
        command.arg("--config").arg(home.path().join("server.properties"));
        let broker = testkit::Broker::run(command);
        let login =
            format!("-b SSL://{} -X ssl.ca.location={ca} -X ssl.keystore.location={}", server::address(&broker, "TLS"), app.keystore);
        let made: Value = serde_json::from_str(&shell(home.path(), &format!("coreline token create --json {login}")).unwrap()).unwrap();
        let left_ms = made[0]["max_ms"].as_u64().unwrap() - std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        assert_eq!((left_ms + DAY_MS / 2) / DAY_MS, days, "{line}");
        broker.stop();
    }
}

#[test]
fn a_clone_has_the_users_but_neither_the_tokens_nor_their_secret() {
    let home = testkit::dir();
    let (sh, start) = (|line: &str| shell(home.path(), line).unwrap(), |name: &str| server::start(&home.path().join(name), SASL, &[]));
    let original = start("d");
    create_users(home.path(), server::address(&original, "SASL"), &["ann"]);
    let [id, hmac] = token(home.path(), "-F ann.properties");
    original.stop();
    sh("cp -a d copy && coreline cluster clone --data-dir copy --name drill");
    assert_eq!(sh(&format!("grep -rlaF -e '{id}' copy || true")), "");
    let brokers = ["d", "copy"].map(start);
    let both = brokers.each_ref().map(|broker| server::address(broker, "SASL"));
    assert_eq!(both.map(|address| Talker::to(address).token(&id, &hmac).is_ok()), [true, false]);
    assert_eq!(both.map(|address| Talker::to(address).scram(Sha512, "ann", "ann-secret")), [Ok(0); 2]);
    // The salt of an unknown user follows from the secret.
    let [one, other] = both.map(|address| {
        let challenge = Talker::to(address).begin("SCRAM-SHA-256", "n,,n=nobody,r=x").unwrap().auth_bytes;
        String::from_utf8_lossy(&challenge).split_once(',').unwrap().1.to_owned()
    });
    assert_ne!(one, other);
    let [id, hmac] = token(home.path(), &format!("-F ann.properties -b {}", both[1]));
    assert_eq!(both.map(|address| Talker::to(address).token(&id, &hmac).is_ok()), [false, true]);
}
