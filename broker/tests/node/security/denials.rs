//! A denial applies or is refused, also when records get another name. Nothing leaves by a side door.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use coreline_testkit::waiting::wait_until;
use coreline_testkit::{self as testkit, Broker, needs};
use coreline_wire::acl::{Acl, Operation, PatternType, Permission, ResourceType};

use super::asking::{Client, coreline, create_acls, ok};
use super::certificates::Authority;
use super::server;
use super::talker::shell;

const RULED: [&str; 3] = ["authorization.mode=on", "super.users=User:ANONYMOUS", "offsets.topic.num.partitions=1"];

#[track_caller]
fn refused(broker: &Broker, line: &str, part: &str) {
    let (code, text) = coreline(broker.addr, line);
    assert!(code == 1 && text.contains(part), "{line}: {code} {text}");
}

#[test]
fn a_denial_or_a_quota_that_would_match_nobody_is_refused() {
    let data = testkit::dir();
    let broker = server::start(data.path(), &[], &RULED);
    let good = Acl { permission: Permission::Deny, ..Acl::allow("User:bob", Operation::Read, ResourceType::Topic, "orders") };
    let named = |name: &str| Acl { name: name.into(), ..good.clone() };
    let of = |principal: &str| Acl { principal: principal.into(), ..good.clone() };
    let from = |host: &str| Acl { host: host.into(), ..good.clone() };
    let on = |resource, operation, name: &str| Acl { resource, operation, ..named(name) };
    let principals =
        ["User:bob ", "User: bob", "user:bob", "User:", "User:bo*", "User:User:bob", "User:a;User:b", "User:CN=a, O=b", "Role:a"];
    let mut futile = Vec::from(["orders ", "orders\u{200b}", "orders,payroll", "orders*"].map(named));
    futile.extend(principals.into_iter().chain(["Group:temps", "User:ANONYMOUS"]).map(of));
    futile.extend(["localhost", "10.0.0.*", "10.0.0.1 "].map(from));
    futile.extend([
        Acl { pattern: PatternType::Prefixed, ..named("*") },
        on(ResourceType::Group, Operation::Read, "g "),
        on(ResourceType::Group, Operation::Write, "g"),
        on(ResourceType::Cluster, Operation::Read, "kafka-cluster"),
        on(ResourceType::User, Operation::CreateTokens, "ann"),
    ]);
    let mut sound = Vec::from(["User:*", "User:CN=a\\, Inc,O=b", "User:Doe, John", "User:URI:spiffe://a/b"].map(of));
    sound.extend([named("*"), from("::1"), from("10.0.0.0/8"), on(ResourceType::Group, Operation::Read, "my group")]);
    // As in Kafka, a rule that allows nothing is stored.
    sound.push(Acl { permission: Permission::Allow, ..named("orders ") });
    let mut admin = Client::admin(broker.addr);
    for (acls, code) in [(&futile, 42), (&sound, 0)] {
        for (acl, result) in acls.iter().zip(admin.call(3, &create_acls(acls)).results) {
            assert_eq!(result.error_code, code, "{acl}: {:?}", result.error_message);
        }
    }
    assert_eq!(ok(broker.addr, "acl list").lines().count(), 1 + sound.len());
    refused(&broker, "acl add Group:temps --deny read --topic t --dry-run", "sasl.oauthbearer.groups.claim.name");
    refused(&broker, "acl add bob --deny write --group g", "no request needs write on a group");
    refused(&broker, "acl add bob --deny read --topic t --host 0.0.0.0", "* stands for all hosts");
    refused(&broker, "acl add group:temps --deny read --topic t", "sasl.oauthbearer.groups.claim.name");
    assert_eq!(ok(broker.addr, "acl add bob --deny read,write --topic t --group g").matches("added").count(), 3);

    for entity in ["--user User:bob", "--user *", "--user <default>", "--user Group:temps", "--client-id *", "--client-id app-*"] {
        refused(&broker, &format!("quota set {entity} producer_byte_rate=1000"), "would limit nobody");
        ok(broker.addr, &format!("quota unset {entity} producer_byte_rate"));
    }
    refused(&broker, "quota set --ip 0.0.0.0 connection_creation_rate=5", "would limit nobody");
    ok(broker.addr, "quota set --user bob --client-id app producer_byte_rate=1000");

    // A denial that a later setting makes futile is named.
    assert!(!ok(broker.addr, "cluster health").contains("nothing is denied"));
    broker.stop();
    let broker = server::start(data.path(), &[], &[RULED[0], "super.users=User:ANONYMOUS;User:bob"]);
    assert!(ok(broker.addr, "cluster health").contains("nothing is denied by 7 DENY ACLs"));
    assert!(ok(broker.addr, "acl list").contains("does not apply as it is written: User:bob is in super.users"));
}

#[test]
fn records_get_no_name_that_allows_more_and_no_file_that_everybody_reads() {
    let (home, mut command) = (testkit::dir(), Command::new("sh"));
    let [tier, backup] = ["tier", "backup"].map(|name| home.path().join(name).display().to_string());
    // As an earlier release has left it.
    shell(home.path(), "mkdir -m 755 tier tier/tiers").unwrap();
    let tiered =
        ["remote.log.storage.system.enable=true", &format!("remote.log.storage.url={tier}"), "remote.log.manager.task.interval.ms=100"];
    let own = server::command(&home.path().join("d"), &[], &[&RULED[..], &tiered].concat());
    command.args(["-c", "umask 022; exec \"$@\"", "sh"]).arg(own.get_program()).args(own.get_args()).env("NO_COLOR", "1");
    command.stderr(std::process::Stdio::piped());
    let broker = Broker::run(command);
    let run = |line: &str| ok(broker.addr, line);
    run("topic create payroll -p 1 -c remote.storage.enable=true -c internal.segment.bytes=16000 -c file.delete.delay.ms=3600000");
    (0..2).for_each(|_| drop(run(&format!("produce payroll -v salary{}", "x".repeat(10_000)))));
    wait_until("a pack", || coreline(broker.addr, &format!("tier restore {tier} --list")).1.contains("payroll"));
    for rule in ["guest --consume pay*", "guest --deny read --topic payroll", "intern --consume pub*"] {
        run(&format!("acl add {rule}"));
    }
    run(&format!("backup create {backup}"));
    assert_eq!(shell(home.path(), "find d tier backup -mindepth 1 -perm /007 -not -type l -not -name '*.part'"), Ok(String::new()));
    assert_eq!(std::fs::metadata(&tier).unwrap().permissions().mode() & 0o777, 0o755, "the operator's own folder stays as it is");

    let restores = [format!("backup restore {backup} --topic payroll --dry-run"), format!("tier restore {tier} --dry-run")];
    for command in &restores {
        refused(&broker, &format!("{command} --as payroll-old"), "read is denied to User:guest on topic payroll");
        refused(&broker, &format!("{command} --as public"), "User:intern may read topic public");
        run(&format!("{command} --as payroll-old --no-acls"));
        run(&format!("{command} --as old-payroll"));
    }
    run("topic delete payroll");
    refused(&broker, "topic undelete payroll --as payroll-old", "read is denied to User:guest on topic payroll");
    refused(&broker, "topic undelete payroll --as public", "User:intern may read topic public");
    run("acl add guest --deny read --topic payroll-old");
    run("topic undelete payroll --as payroll-old");
    run("topic delete payroll-old");
    run("topic undelete payroll-old --as public --no-acls");

    // The backup remembers a denial that has gone with its topic.
    run("acl remove guest --deny read --topic payroll --execute");
    refused(&broker, &format!("{} --as payroll-2", restores[0]), "read is denied to User:guest");
}

#[test]
fn an_open_admin_port_beside_logins_names_nothing() {
    let (data, open) = (testkit::dir(), "admin.listen=0.0.0.0:0");
    let sasl = [("LOGIN", "SASL_PLAINTEXT")];
    for (listeners, more, has_names) in [
        (&[][..], &[open][..], true),
        (&sasl, &[open, "authorization.mode=off"], false),
        (&[], &[open, RULED[0]], false),
        (&sasl, &[open, RULED[0], "insecure.listeners=ADMIN"], true),
        (&sasl, &[RULED[0]], true),
    ] {
        let broker = server::start(data.path(), listeners, &[&RULED[1..], more].concat());
        ok(broker.addr, "produce merger-plans --create -v one");
        ok(broker.addr, "group reset board --to 0 --topic merger-plans --execute");
        for path in ["/metrics", "/metrics/node", "/metrics/brief"] {
            let (status, text) = broker.http(&format!("GET {path} HTTP/1.1"));
            assert!(status == 200 && text.contains("coreline_cluster_health"), "{path}");
            assert_eq!(text.contains("client_id="), has_names && path != "/metrics/brief", "{path} with {more:?}");
            assert_eq!(["merger-plans", "\"board\""].map(|name| text.contains(name)), [has_names; 2], "{path} with {more:?}");
        }
        assert_eq!(broker.http("GET /cluster/health HTTP/1.1").1.contains("unwell"), has_names);
        assert_eq!(["/health", "/ready", "/cluster/health"].map(|path| broker.http(&format!("GET {path} HTTP/1.1")).0), [200; 3]);
        broker.stop();
    }
}

#[test]
fn the_authority_of_clients_cannot_be_that_of_nodes_known_by_id() {
    needs!("openssl");
    let (nodes, clients) = (Authority::new("nodes"), Authority::new("clients"));
    let (own, below) = (nodes.issue("node-1", "/CN=node-1").keystore, nodes.issue("below", "/CN=below").certificate);
    let check = |truststore: &str, more: &str| {
        let settings = format!(
            "listeners=SSL://localhost:9092 ssl.client.auth=required ssl.keystore.location={own} ssl.truststore.location={truststore} node.id=1 \
             cluster.join=localhost cluster.ssl.keystore.location={own} cluster.ssl.truststore.location={} {more}",
            nodes.truststore()
        );
        shell(
            &nodes.path(""),
            &format!("coreline config --data-dir d --set {}", Vec::from_iter(settings.split_whitespace()).join(" --set ")),
        )
    };
    for truststore in [&nodes.truststore(), &below] {
        assert!(check(truststore, "").is_err_and(|why| why.contains("trust the same authority")), "{truststore}");
    }
    check(&clients.truststore(), "").unwrap();
    check(&nodes.truststore(), "cluster.ssl.nodes=localhost").unwrap();
    check(&nodes.truststore(), "insecure.listeners=CLUSTER").unwrap();
}
