//! Upgrades clusters with logins node by node: one that enforces ACLs, and one that got its logins later and has no mode.
//! `tests/releases/upgrade.sh` runs it.

use std::path::Path;
use std::process::Command;

use coreline_testkit::{self as testkit, Broker, probe};

use super::lifetimes::token;
use super::server;
use super::stream::eventually;
use super::talker::{Talker, create_users, shell};
use crate::CORELINE;

const SASL: &[(&str, &str)] = &[("SASL", "SASL_PLAINTEXT")];
/// The data directories; `create_users` knows the first. The last node joins after the upgrade.
const FOLDERS: [&str; 4] = ["d", "e", "f", "g"];

fn command(home: &Path, ports: &[String; 4], node: usize, program: &str, listeners: &[(&str, &str)]) -> Command {
    let settings = ["insecure.listeners=CLUSTER", testkit::broker::SMALL_JOURNAL];
    let mut command = testkit::command(program);
    command.args(server::command(&home.join(FOLDERS[node]), listeners, &settings).get_args());
    command.args(["--join", &ports[..3].join(","), "--cluster-listen", &ports[node], "--node-id", &(node + 1).to_string()]);
    command
}

fn upgrade(is_enforced: bool) {
    let old = std::env::var("CORELINE_OLD_BINARY").expect("CORELINE_OLD_BINARY names the older program");
    let (home, ports) = (testkit::dir(), [(); 4].map(|()| format!("127.0.0.1:{}", probe::free_port())));
    let sh = |line: &str| shell(home.path(), line);
    let command = |node, program: &str, listeners: &[(&str, &str)]| command(home.path(), &ports, node, program, listeners);
    let is_whole = || eventually("health", || sh("coreline cluster health --local d").is_ok());
    let restart = |nodes: &mut Vec<Broker>, node: usize, program: &str| {
        nodes.remove(node).stop();
        nodes.insert(node, Broker::run(command(node, program, SASL)));
        is_whole();
    };
    let founders = [0, 1, 2].map(|node| command(node, &old, if is_enforced { SASL } else { &[] }));
    let started = founders.map(|command| std::thread::spawn(|| Broker::run(command))).map(|thread| thread.join());
    let mut nodes = Vec::from(started.map(Result::unwrap));
    is_whole();
    (0..3).filter(|_| !is_enforced).for_each(|node| restart(&mut nodes, node, &old));
    create_users(home.path(), server::address(&nodes[0], "SASL"), &["admin", "shop", "guest"]);
    sh(&format!("{old} acl add admin --admin --local d && {old} acl add shop --produce orders --consume orders --local d")).unwrap();
    sh(&format!("{old} topic create orders -p 3 -F admin.properties")).unwrap();
    let [id, hmac] = token(home.path(), "-F shop.properties");

    let keeps_access = |nodes: &[Broker]| {
        for address in nodes.iter().map(|node| server::address(node, "SASL")) {
            let as_user = |user: &str, line: &str| {
                sh(&format!("echo {user}-secret > password; coreline {line} -F {user}.properties -b {address} < password"))
            };
            as_user("shop", "produce orders").unwrap();
            assert!(as_user("shop", "consume orders -e").unwrap().contains("shop-secret"));
            assert_eq!(as_user("guest", "consume orders -e").is_err(), is_enforced);
            assert!(Talker::to(address).token(&id, &hmac).is_ok());
            as_user("admin", "user create other --if-not-exists").unwrap();
            as_user("admin", "user password other").unwrap();
            as_user("admin", "user delete other").unwrap();
            assert_eq!(as_user("admin", "acl mode").unwrap().trim(), if is_enforced { "on" } else { "off" });
        }
    };
    for node in 0..3 {
        restart(&mut nodes, node, CORELINE);
        keeps_access(&nodes);
    }
    let has_level = |features: String| {
        let features: Vec<serde_json::Value> = serde_json::from_str(&features).unwrap();
        features.iter().any(|feature| feature["name"] == "safety.version" && feature["finalized"] == 1)
    };
    let address = server::address(&nodes[0], "SASL");
    eventually("safety.version", || sh(&format!("coreline cluster features --json -F admin.properties -b {address}")).is_ok_and(has_level));
    restart(&mut nodes, 1, CORELINE);
    nodes.push(Broker::run(command(3, CORELINE, SASL)));
    is_whole();
    keeps_access(&nodes);
    assert_eq!(sh("coreline cluster health --local d").unwrap().contains("no ACL is enforced"), !is_enforced);
    assert!(sh(&format!("echo taken | coreline user password admin -F guest.properties -b {address}")).is_err());

    // The steps of the release notes.
    sh("coreline acl remove admin --admin --execute --force --local d && coreline acl add admin --admin --local d").unwrap();
    assert!(!sh("coreline acl list --local d").unwrap().contains("delegation-token"));
    sh(&format!("coreline acl mode on -F admin.properties -b {address}")).unwrap();
    let reads = |user: &str| sh(&format!("coreline consume orders -e -F {user}.properties -b {address}")).is_ok();
    assert_eq!(["shop", "guest"].map(reads), [true, false]);
    sh("echo newer | coreline user password shop --local d").unwrap();
    eventually("the end of the token", || nodes.iter().all(|node| Talker::to(server::address(node, "SASL")).token(&id, &hmac).is_err()));
}

#[test]
#[ignore = "long: needs the program of an older release: run tests/releases/upgrade.sh"]
fn a_cluster_with_acls_locks_nobody_out() {
    upgrade(true);
}

#[test]
#[ignore = "long: needs the program of an older release: run tests/releases/upgrade.sh"]
fn a_cluster_with_logins_and_no_mode_locks_nobody_out() {
    upgrade(false);
}
