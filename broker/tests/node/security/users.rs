//! The first administrator, `coreline user`, the way back after a lock-out, and secrets at rest.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coreline_cli::scram::Hash::{Sha256, Sha512};
use coreline_testkit::{self as testkit, Broker};
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;

use super::server;
use super::talker::{Talker, create_users, shell};

const SASL: &[(&str, &str)] = &[("SASL", "SASL_PLAINTEXT")];

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn the_first_administrator_comes_through_the_operator_socket_and_back_after_a_lock_out() {
    let home = testkit::dir();
    let broker = server::start(&home.path().join("d"), SASL, &[]);
    let (address, sh) = (server::address(&broker, "SASL"), |line: &str| shell(home.path(), line));
    let fails = |line: &str, part: &str| assert!(sh(line).is_err_and(|why| why.contains(part)), "`{line}`: {:?}", sh(line));
    broker.log.wait_for("coreline user create NAME --admin --local").unwrap();
    assert_eq!(mode(&home.path().join("d/operator.sock")), 0o600);

    create_users(home.path(), address, &["alice --admin", "bob"]);
    for (user, saved) in [("a", r"pä ss"), ("b", r"pä ss\r\n"), ("c", r"\xef\xbb\xbfpä ss\r\n")] {
        sh(&format!("printf '{saved}' > password && coreline user create {user} -F alice.properties < password")).unwrap();
        assert_eq!([Sha256, Sha512].map(|hash| Talker::to(address).scram(hash, user, "pä ss")), [Ok(0); 2], "{saved}");
    }
    let as_c = format!("-b SASL_PLAINTEXT://{address} --user c -X sasl.password.location=password");
    sh(&format!("coreline profile create c {as_c} && mkdir elsewhere && cd elsewhere && coreline topic list")).unwrap();
    sh("coreline user delete a b -F alice.properties").unwrap();
    let listed: serde_json::Value = serde_json::from_str(&sh("coreline user list --json --local d").unwrap()).unwrap();
    assert_eq!(listed.as_array().unwrap().iter().map(|user| user["name"].as_str().unwrap()).collect::<Vec<_>>(), ["alice", "bob", "c"]);

    fails("coreline user list -F bob.properties", "CLUSTER_AUTHORIZATION_FAILED");
    fails("coreline user create bob --local d < password", "already exists");
    fails("coreline user create e --local d", "standard input: is empty");
    fails("coreline user create '*' --admin --local d < password", "reserved");
    fails("coreline user password nobody --local d < password", "does not exist");
    fails("coreline user delete alice -F alice.properties", "logged in as this user");
    fails("coreline user list -X sasl.password=x", "list of processes");
    fails("coreline user list -X sasl.username=alice -X sasl.password.location=password", "SASL_AUTHENTICATION_FAILED");
    fails("coreline user list -F alice.properties -X sasl.mechanism=PLAIN", "one of SCRAM-SHA-256, SCRAM-SHA-512");
    fails(&format!("coreline user list -b {address} --timeout 1s"), "if this listener has SASL");
    let mut bob = Talker::to(address);
    let own = ScramCredentialUpsertion::default().with_name("alice".into()).with_mechanism(1).with_iterations(4096);
    assert_eq!(bob.scram(Sha256, "bob", "bob-secret"), Ok(0));
    assert_eq!(bob.call(0, &AlterUserScramCredentialsRequest::default().with_upsertions(vec![own])).results[0].error_code, 31);

    sh("coreline acl remove alice --all --execute --force --local d && coreline user password alice --local d < password").unwrap();
    fails("coreline topic create t -F alice.properties", "SASL_AUTHENTICATION_FAILED");
    sh("coreline acl add alice --deny all --cluster --force --local d && coreline acl add '*' --deny read --topic x --local d").unwrap();
    let said = sh("echo alice-secret | coreline user create alice --admin --local d 2>&1").unwrap();
    assert!(said.contains("reset") && said.contains("removed the ACL 'deny User:alice all on cluster'"), "{said}");
    assert!(said.contains("the ACL 'deny User:* read on topic x' still applies") && said.matches("still applies").count() == 1, "{said}");
    sh("coreline acl list -F alice.properties").unwrap();
    sh("coreline topic create t -F alice.properties").unwrap();
    broker.stop();
    assert!(!home.path().join("d/operator.sock").exists());
}

#[test]
fn the_operator_socket_works_in_a_deep_directory_after_a_kill_and_at_max_connections() {
    let (home, name) = (testkit::dir(), "deep".repeat(40));
    let start = || server::start(&home.path().join(&name), SASL, &["max.connections=1", "allow.everyone.if.no.acl.found=true"]);
    start().kill();
    let broker = start();
    let mut last = Talker::to(broker.addr);
    assert!(last.is_served());
    shell(home.path(), &format!("echo x | coreline user create alice --admin --local {name}")).unwrap();
    let rules = shell(home.path(), &format!("coreline acl list --json --local {name}")).unwrap();
    assert_eq!(
        serde_json::from_str::<Vec<serde_json::Value>>(&rules).unwrap().len(),
        1,
        "rules on all topics or groups would shut out the others: {rules}"
    );

    let file = home.path().join("precious");
    std::fs::write(&file, "data").unwrap();
    for taken in [file.clone(), home.path().join(&name).join("operator.sock")] {
        let mut second = server::command(&home.path().join("second"), &[], &[&format!("operator.socket={}", taken.display())]);
        let (mut child, log) = testkit::spawn(&mut second);
        assert!(!testkit::wait(&mut child, &log).success() && log.text().contains("operator.socket"), "{}", log.text());
    }
    assert_eq!(std::fs::read_to_string(file).unwrap(), "data");
    shell(home.path(), &format!("coreline user list --local {name}/operator.sock")).unwrap();
}

#[test]
fn the_bootstrap_file_counts_once_and_no_secret_is_shown_or_readable() {
    let home = testkit::dir();
    let (data, sh) = (home.path().join("d"), |line: &str| shell(home.path(), line).unwrap());
    sh(r"printf '\xef\xbb\xbfroot:root-secret\r\n' > first; echo delegation.token.secret.key=key-secret > server.properties");
    let start = || {
        let mut command = server::command(&data, SASL, &["bootstrap.user.file=first", "log.level=trace"]);
        command.args(["--config", "server.properties"]).current_dir(home.path());
        Broker::run(command)
    };
    let broker = start();
    let address = server::address(&broker, "SASL");
    assert_eq!(Talker::to(address).scram(Sha512, "root", "root-secret"), Ok(0));
    create_users(home.path(), address, &["alice"]);
    let root = format!("-b SASL_PLAINTEXT://{address} -X sasl.username=root -X sasl.password.location=<(echo root-secret)");
    let mut shown = sh(&format!("coreline config list broker 1 --all {root}; coreline config --config server.properties"));
    assert!(shown.contains("delegation.token.secret.key"));
    sh("coreline user delete root --local d");
    let files = || std::fs::read_dir(data.join("quorum")).unwrap().map(|entry| entry.unwrap().path()).chain([data.join("quorum")]);
    let log = broker.log.clone();
    broker.stop();
    assert!(files().count() > 1 && files().all(|path| mode(&path) & 0o077 == 0));

    let dump = sh("coreline log dump d");
    assert!(
        dump.contains(r#"user: "alice""#) && dump.contains("salt: [hidden], iterations: 4096, stored_key: [hidden], server_key: [hidden]"),
        "{dump}"
    );
    shown += &(dump + &log.text());
    assert!(!shown.contains("-secret"), "{shown}");
    assert_eq!(sh("grep -rlaE '(root|alice|key)-secret' d/quorum || true"), "");

    sh("chmod -R go+rX d/quorum");
    let broker = start();
    let address = server::address(&broker, "SASL");
    assert!(files().all(|path| mode(&path) & 0o077 == 0));
    assert_eq!(Talker::to(address).scram(Sha512, "root", "root-secret"), Err(58));
    assert_eq!(Talker::to(address).scram(Sha256, "alice", "alice-secret"), Ok(0));
}
