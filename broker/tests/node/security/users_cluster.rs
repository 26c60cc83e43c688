//! Users and tokens in a cluster: made through any node, known to all, and gone from a node that was down when they were deleted.

use coreline_cli::scram::Hash::Sha256;
use coreline_testkit::{Broker, dir, probe};
use serde_json::Value;

use super::server;
use super::stream::eventually;
use super::talker::{Talker, shell};

#[test]
fn all_nodes_know_the_same_users_and_tokens() {
    let home = dir();
    let (ports, sh) = ([(); 3].map(|()| format!("127.0.0.1:{}", probe::free_port())), |line: &str| shell(home.path(), line));
    sh("echo root:root-secret > first; echo root-secret > password").unwrap();
    let command = |id: usize| {
        let settings = ["bootstrap.user.file=first", "insecure.listeners=CLUSTER"];
        let mut command = server::command(&home.path().join(id.to_string()), &[("SASL", "SASL_PLAINTEXT")], &settings);
        command
            .args(["--join", &ports.join(","), "--cluster-listen", &ports[id - 1], "--node-id", &id.to_string()])
            .current_dir(home.path());
        command
    };
    // All threads end before a failure counts, so that each takes its process with it.
    let nodes =
        [1, 2, 3].map(command).map(|command| std::thread::spawn(|| Broker::run(command))).map(|thread| thread.join()).map(Result::unwrap);
    let to = |node: &Broker| Talker::to(server::address(node, "SASL"));
    assert!(nodes.iter().all(|node| to(node).scram(Sha256, "root", "root-secret").is_ok()));

    for id in 1..=3 {
        sh(&format!("echo secret-{id} | coreline user create user-{id} --admin --local {id}")).unwrap();
        assert_eq!(
            to(&nodes[id - 1]).scram(Sha256, &format!("user-{id}"), &format!("secret-{id}")),
            Ok(0),
            "at once on the node that answered"
        );
    }
    let root =
        format!("-b SASL_PLAINTEXT://{} -X sasl.username=root -X sasl.password.location=password", server::address(&nodes[1], "SASL"));
    let token: Value = serde_json::from_str(&sh(&format!("coreline token create --owner user-1 --json {root}")).unwrap()).unwrap();
    let [id, hmac] = ["id", "hmac"].map(|field| token[0][field].as_str().unwrap());
    eventually("the token on all nodes", || nodes.iter().all(|node| to(node).token(id, hmac).is_ok()));
    let salts = nodes.each_ref().map(|node| {
        let challenge = to(node).begin("SCRAM-SHA-256", "n,,n=nobody,r=x").unwrap().auth_bytes;
        String::from_utf8_lossy(&challenge).split_once(',').unwrap().1.to_owned()
    });
    assert!(salts.iter().all(|salt| *salt == salts[0]), "{salts:?}");

    let mut session = to(&nodes[1]);
    assert_eq!(session.scram(Sha256, "user-1", "secret-1"), Ok(0));
    eventually("three voters", || sh(&format!("coreline cluster health {root}")).is_ok());
    let wrong = sh(&format!("coreline cluster health --wait=60s {}", root.replace("=root", "=user-2"))).unwrap_err();
    assert!(wrong.contains("SASL_AUTHENTICATION_FAILED") && !wrong.contains("waiting"), "{wrong}");
    let [_first, _second, third] = nodes;
    third.stop();
    sh("coreline user delete user-1 root --local 1").unwrap();
    assert!(session.is_closed());
    let third = Broker::run(command(3));
    assert_eq!(
        [to(&third).scram(Sha256, "user-1", "secret-1"), to(&third).token(id, hmac), to(&third).scram(Sha256, "root", "root-secret")],
        [Err(58); 3]
    );
    assert_eq!(to(&third).scram(Sha256, "user-2", "secret-2"), Ok(0));
}
