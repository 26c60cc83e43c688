//! Logins without authorization: when a broker starts with them, and what its users then cannot do.

use std::path::Path;

use coreline_broker::controller::NewTopic;
use coreline_broker::controller::testing::World;
use coreline_cli::scram::Hash::Sha512;
use coreline_metadata::config::Config;
use coreline_metadata::config::authorization::{INHERITED_KEY, MODE_KEY, at_start};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::security::Note;
use coreline_metadata::{ConfigResource, feature};
use coreline_testkit::{self as testkit, needs};

use super::certificates::Authority;
use super::provider::{EXPECTED, Signer};
use super::server;
use super::talker::{Talker, create_users, shell};

const SASL: &[(&str, &str)] = &[("APPS", "SASL_PLAINTEXT")];
const UNENFORCED: &str = "no ACL is enforced";

fn is_refused(data: &Path, listeners: &[(&str, &str)], settings: &[&str]) {
    let (mut child, log) = testkit::spawn(&mut server::command(data, listeners, settings));
    assert_eq!(testkit::wait(&mut child, &log).code(), Some(2), "{}", log.text());
    assert!(log.text().contains("authorization.mode must be chosen"), "{}", log.text());
}

#[test]
fn the_first_login_protects_an_unused_broker_and_needs_a_choice_on_a_used_one() {
    needs!("openssl");
    let (home, authority) = (testkit::dir(), Authority::new("ca"));
    let sh = |line: &str| shell(home.path(), line).unwrap();
    std::fs::write(home.path().join("keys.json"), Signer::ec("one").published()).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file:{}/keys.json", home.path().display());
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let truststore = format!("ssl.truststore.location={}", authority.truststore());
    let ways: [(&str, &[&str]); 5] = [
        ("SASL_PLAINTEXT", &[]),
        ("SASL_PLAINTEXT", &["sasl.enabled.mechanisms=PLAIN"]),
        ("SASL_PLAINTEXT", &["sasl.enabled.mechanisms=OAUTHBEARER", &keys, EXPECTED[0], EXPECTED[1]]),
        ("SSL", &[&keystore, &truststore, "ssl.client.auth=required"]),
        ("SSL", &[&keystore, &truststore, "ssl.client.auth=requested"]),
    ];
    // The listener keeps its name, so only the broker's own note tells that it had no logins.
    let (used, open) = (home.path().join("used"), [("APPS", "PLAINTEXT")]);
    let broker = server::start(&used, &open, &[]);
    sh(&format!("coreline topic create t -b {}", broker.addr));
    assert!(!sh("coreline cluster health --local used").contains(UNENFORCED));
    broker.stop();
    for (number, (protocol, settings)) in ways.into_iter().enumerate() {
        is_refused(&used, &[("APPS", protocol)], settings);
        let unused = home.path().join(number.to_string());
        server::start(&unused, &open, &[]).stop();
        let _broker = server::start(&unused, &[("APPS", protocol)], settings);
        assert_eq!(sh(&format!("coreline acl mode --local {number}")), "on\n", "{settings:?}");
    }
    for mode in ["off", "on"] {
        is_refused(&used, SASL, &[]);
        let broker = server::start(&used, SASL, &[&format!("authorization.mode={mode}")]);
        assert_eq!(sh("coreline acl mode --local used").trim(), mode);
        assert_eq!(sh("coreline cluster health --local used").contains(UNENFORCED), mode == "off");
        broker.stop();
    }
}

#[test]
fn only_an_administrator_changes_other_users_rules_or_the_mode_in_any_mode() {
    let home = testkit::dir();
    let settings = ["authorization.mode=off", "super.users=User:root", "allow.everyone.if.no.acl.found=true"];
    let broker = server::start(&home.path().join("d"), SASL, &settings);
    let (address, sh) = (server::address(&broker, "APPS"), |line: &str| shell(home.path(), line));
    create_users(home.path(), address, &["root", "guest"]);
    assert!(sh("coreline acl add guest --deny read --topic t --local d").is_err_and(|why| why.contains("nothing was denied")));
    for mode in ["off", "report"] {
        sh(&format!("coreline acl mode {mode} -F root.properties")).unwrap();
        for who in ["-F guest.properties".to_owned(), format!("-b {}", broker.addr)] {
            let changes = ["user password root", "user password root --keep-sessions", "user delete root", "user create new"];
            let of_rules = (mode == "report").then_some("acl add guest --admin");
            for line in changes.into_iter().chain(["acl mode report", "acl mode on --force"]).chain(of_rules) {
                let outcome = sh(&format!("echo taken > password; coreline {line} {who} < password >&2"));
                assert!(outcome.as_ref().is_err_and(|why| why.contains("only an administrator")), "{mode}, {line} {who}: {outcome:?}");
            }
        }
        sh("echo guest-secret | coreline user password guest -F guest.properties").unwrap();
        sh("echo guest-secret | coreline user password guest -F root.properties").unwrap();
    }
    assert_eq!(Talker::to(address).scram(Sha512, "root", "root-secret"), Ok(0));
}

#[test]
fn an_administrator_switches_authorization_off_and_on_again() {
    let home = testkit::dir();
    let broker = server::start(&home.path().join("d"), SASL, &[]);
    let sh = |line: &str| shell(home.path(), &format!("coreline {line} -F admin.properties 2>&1")).unwrap();
    create_users(home.path(), server::address(&broker, "APPS"), &["admin --admin"]);
    assert!(sh("acl mode off --dry-run").contains("no ACL would apply"));
    let expected = ["on\n", "coreline: changed from on to off\noff\n", "coreline: changed from off to on\non\n", "on\n"];
    assert_eq!(["acl mode", "acl mode off", "acl mode on", "acl mode"].map(sh), expected);
    // librdkafka and kafka-python know no other types.
    let rules: Vec<serde_json::Value> = serde_json::from_str(&sh("acl list --json")).unwrap();
    assert_eq!(
        Vec::from_iter(rules.iter().map(|rule| rule["resource"].as_str().unwrap())),
        ["topic", "group", "cluster", "transactional-id"]
    );
    assert!(sh("acl check admin create-tokens user User:other").starts_with("allowed"));
}

#[test]
fn logins_go_on_without_a_mode_only_where_an_earlier_release_has_served_them() {
    let start = |world: &World, name: &str| {
        let (listeners, map) = (format!("listeners={name}://127.0.0.1:1"), format!("listener.security.protocol.map={name}:SASL_PLAINTEXT"));
        let stored = at_start(&Config::with(&[&listeners, &map]).expect("valid"), None, &world.image);
        stored.ok().map(|stored| stored.map(|(key, _)| key))
    };
    let without_level = MetadataRecord::FeatureLevel { name: feature::SAFETY.to_owned(), level: 0 };
    for (mut world, as_earlier) in [(World::new(), Note::Start.record("noted", None)), (World::cluster(3), without_level)] {
        assert_eq!(start(&world, "PLAINTEXT"), Some(Some(MODE_KEY)), "unused");
        world.create(NewTopic::with_defaults("t")).expect("created");
        assert_eq!(start(&world, "PLAINTEXT"), None);
        world.apply(&[as_earlier]);
        assert_eq!([start(&world, "PLAINTEXT"), start(&world, "NEW")], [Some(Some(INHERITED_KEY)), None]);
        world.set(ConfigResource::broker_default(), INHERITED_KEY, Some("true")).expect("set");
        assert_eq!(start(&world, "NEW"), Some(None));
    }
}
