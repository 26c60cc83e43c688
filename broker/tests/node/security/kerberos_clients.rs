//! GSSAPI with stock programs: Java's clients and tools and librdkafka on three nodes, and a migration from Apache Kafka.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_testkit::kdc::SERVICE;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::waiting::{wait_for, wait_until};
use coreline_testkit::{Broker, Log, PATIENCE, cli, machine, needs, probe, recipes, toolchain};

use super::realm::{HOUR_SECONDS, PATIENT, Realm, address};

const TICKET: Duration = Duration::from_secs(15);
const SESSION: Duration = Duration::from_secs(3);

/// One of Kafka's programs.
fn java(realm: &Realm, tools: &[String], class: &str, line: &str) -> Command {
    let mut command = realm.command(&tools[0]);
    command.args(&tools[1..tools.len() - 1]).arg(class).args(line.split_whitespace());
    command
}

/// A producer or a consumer that runs beside the test.
struct Running {
    process: Ended,
    output: Arc<Log>,
    errors: Arc<Log>,
}

impl Running {
    fn start(mut command: Command) -> Running {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (output, errors) = (Log::collect(child.stdout.take().unwrap()), Log::collect(child.stderr.take().unwrap()));
        Running { process: Ended(child), output, errors }
    }

    fn assert_alive(&mut self) {
        assert_eq!(self.process.0.try_wait().unwrap(), None, "{}", self.errors.text());
    }

    /// The first word of each record that it has printed.
    fn read(&self) -> BTreeSet<String> {
        self.output.text().lines().filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
    }
}

/// A producer and a consumer of Java, and of librdkafka. Both consumers read what both producers write.
struct Traffic {
    producers: [Running; 2],
    consumers: [Running; 2],
    written: BTreeSet<String>,
}

impl Traffic {
    /// Writes a record with each producer whenever the condition does not hold yet.
    fn flow_until(&mut self, what: &str, mut holds: impl FnMut(&Traffic) -> bool) {
        wait_until(what, || {
            self.producers.iter_mut().chain(&mut self.consumers).for_each(Running::assert_alive);
            for (client, producer) in ["java", "kcat"].iter().zip(&mut self.producers) {
                let name = format!("{client}-{}", self.written.len());
                // The key spreads the records over the nodes. kcat reads its input in blocks.
                writeln!(producer.process.0.stdin.as_mut().unwrap(), "{name}:{name} {}", "x".repeat(1024)).unwrap();
                self.written.insert(name);
            }
            holds(self)
        });
    }

    /// Goes on until both consumers have all that was written so far.
    fn catch_up(&mut self) {
        let written = self.written.clone();
        self.flow_until("all records", |traffic| traffic.consumers.iter().all(|consumer| consumer.read().is_superset(&written)));
    }
}

#[test]
#[ignore = "long: further clients, on three nodes"]
fn java_and_librdkafka_go_on_through_the_end_of_their_tickets_and_a_new_key_on_three_nodes() {
    needs!("kcat");
    let mut folders = std::fs::read_dir("/usr/lib").unwrap().flatten().map(|folder| folder.path()).chain(["/usr/lib64".into()]);
    if !folders.any(|folder| folder.join("sasl2/libgssapiv2.so.2").exists() || folder.join("sasl2/libgssapiv2.so").exists()) {
        return machine::missing("libsasl2-modules-gssapi-mit", "not below /usr/lib");
    }
    let Some(tools) = toolchain::prepare(&recipes::TOOLS) else { return };
    let Some(realm) = Realm::start("EXAMPLE.COM", TICKET.as_secs(), &["root", "java", "kcat"]) else { return };
    let ports = [(); 3].map(|()| format!("127.0.0.1:{}", probe::free_port()));
    let command = |id: usize| {
        let lines = format!("connections.max.reauth.ms={}\ninsecure.listeners=CLUSTER", SESSION.as_millis());
        let mut command = realm.broker_command(&id.to_string(), "SASL_PLAINTEXT", &lines);
        command.args(["--join", &ports.join(","), "--cluster-listen", &ports[id - 1], "--node-id", &id.to_string()]);
        command
    };
    // All threads end before a failure counts, so that each takes its process with it.
    let nodes =
        [1, 2, 3].map(command).map(|command| std::thread::spawn(|| Broker::run(command))).map(|thread| thread.join()).map(Result::unwrap);
    let brokers = nodes.each_ref().map(|node| format!("localhost:{}", address(node).port())).join(",");
    for user in ["root", "java"] {
        let renews = "sasl.kerberos.min.time.before.relogin=1000\nsasl.kerberos.ticket.renew.window.factor=0.5\n";
        realm.write(&format!("{user}.properties"), &(realm.client_properties(user) + PATIENT + renews));
    }
    let tool = |class: &str, user: &str, line: &str| {
        let line = format!("--bootstrap-server {brokers} --command-config {user}.properties {line}");
        java(&realm, &tools, &format!("org.apache.kafka.tools.{class}"), &line)
    };
    let administer = |class: &str, line: &str| {
        let output = process::run(&mut tool(class, "root", line), PATIENCE).unwrap();
        assert!(output.status.success(), "{line}: {}{}", process::tail(&output.stdout), process::tail(&output.stderr));
    };
    realm.run(&nodes[0], "cluster health --wait=200s -F root.properties").ok();
    administer("TopicCommand", "--create --topic t --partitions 3 --replication-factor 3");
    let principals = "--allow-principal User:java --allow-principal User:kcat --allow-principal Group:readers";
    administer("AclCommand", &format!("--add {principals} --producer --consumer --topic t --group g"));
    for node in &nodes {
        wait_until("the ACLs", || realm.run(node, "acl list Group:readers -F root.properties").ok().contains("Group:readers"));
    }

    let kcat = |role: &str, line: &str| {
        let mut command = realm.command("kcat");
        let settings = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanisms=GSSAPI -X sasl.kerberos.principal=kcat \
            -X sasl.kerberos.keytab=kcat.keytab -X sasl.kerberos.min.time.before.relogin=4000 -X reconnect.backoff.max.ms=200";
        command.args(format!("-b {brokers} -t t -E -m 200 {settings} {line}").split_whitespace()).env("KRB5CCNAME", realm.path(role));
        command
    };
    let keyed = "--topic t --reader-property parse.key=true --reader-property key.separator=: --timeout 10 \
        --request-timeout-ms 30000 --message-send-max-retries 1000";
    let mut traffic = Traffic {
        producers: [tool("ConsoleProducer", "java", keyed), kcat("writer", "-P -K :")].map(Running::start),
        consumers: [tool("consumer.ConsoleConsumer", "java", "--topic t --group g --from-beginning"), kcat("reader", "-C -u -o beginning")]
            .map(Running::start),
        written: BTreeSet::new(),
    };
    traffic.flow_until("the first records", |traffic| traffic.written.len() >= 20);
    traffic.catch_up();

    // As the manual says: the keytab gets the new key, and loses the old one once all of its tickets have ended.
    realm.write_key(&realm.keytab(SERVICE), SERVICE, 2, 2);
    realm.change_key(SERVICE, 2);
    let changed = Instant::now();
    traffic.flow_until("the end of all earlier tickets", |_| changed.elapsed() > TICKET + Duration::from_secs(2));
    realm.replace_key(SERVICE, 2, 2);
    // No session lasts longer, so the records after that come through new logins.
    let replaced = Instant::now();
    traffic.flow_until("the end of all earlier sessions", |_| replaced.elapsed() > SESSION);
    let count = traffic.written.len();
    traffic.flow_until("further records", |traffic| traffic.written.len() >= count + 20);
    traffic.catch_up();
    let counts = |name: &str| nodes.each_ref().map(|node| node.metric(name));
    let failed = counts("coreline_failed_logins_total");
    assert!(counts("coreline_reauthentications_total").iter().sum::<f64>() > 0.0);
    let issued = ["java", "kcat"]
        .map(|user| realm.log().lines().filter(|line| line.contains("AS_REQ") && line.contains("ISSUE") && line.contains(user)).count());
    println!(
        "{} records; tickets of Java and kcat {issued:?}; reauthentications {:?}",
        traffic.written.len(),
        counts("coreline_reauthentications_total")
    );
    assert_eq!(failed, [0.0; 3], "{}", nodes.each_ref().map(|node| node.log.text()).join("\n"));
    assert!(issued.iter().all(|count| *count >= 4), "each of the four clients has had a second ticket: {issued:?}");
}

#[test]
fn a_migration_from_a_kafka_with_only_kerberos_keeps_records_offsets_and_acls() {
    const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
    let Some(tools) = toolchain::prepare(&recipes::TOOLS) else { return };
    let Some(realm) = Realm::start("EXAMPLE.COM", HOUR_SECONDS, &["root", "mover", "alice"]) else { return };
    let [port, of_controller] = [(); 2].map(|()| probe::free_port());
    let settings = format!(
        "process.roles=broker,controller\nnode.id=1\nlog.dirs=kafka\nlisteners=KRB://localhost:{port},CONTROLLER://localhost:{of_controller}\n\
         listener.security.protocol.map=KRB:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\ninter.broker.listener.name=KRB\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:{of_controller}\nsasl.enabled.mechanisms=GSSAPI\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:kafka;User:mover\n\
         offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\nlog.cleaner.enable=false\n{}{}",
        realm.server_properties("krb"),
        realm.server_properties("controller")
    );
    realm.write("kafka.properties", &settings);
    let mut format = java(&realm, &tools, "kafka.tools.StorageTool", &format!("format -t {CLUSTER_ID} -c kafka.properties"));
    assert!(process::run(&mut format, PATIENCE).unwrap().status.success());
    let log = File::create(realm.path("kafka.log")).unwrap();
    let mut kafka = Ended::logging_to(&mut java(&realm, &tools, "kafka.Kafka", "kafka.properties"), log).unwrap();
    let source = |line: &str, input: &str| cli::feed(&mut realm.client(port, line), input.as_bytes());
    wait_for("Kafka", || {
        assert_eq!(kafka.0.try_wait().unwrap(), None, "{}", std::fs::read_to_string(realm.path("kafka.log")).unwrap());
        source("topic create orders -p 2 --if-not-exists -F mover.properties", "").result()
    });
    source("acl add alice --consume orders --group shop -F mover.properties", "").ok();
    source("acl add Group:temps --deny read --topic orders -F mover.properties", "").ok();
    wait_until("Kafka's broker has the ACLs", || source("acl list -F mover.properties", "").ok().contains("Group:temps"));
    for partition in 0..2 {
        let records: String = (0..100).map(|number| format!("{partition}-{number}\n")).collect();
        source(&format!("produce orders -p {partition} -F mover.properties"), &records).ok();
    }
    let first = source("consume orders -g shop -X auto.offset.reset=earliest -n 60 -F alice.properties", "").ok();

    let mut target = realm.broker_command("d", "SASL_PLAINTEXT", "listener.name.krb.sasl.enabled.mechanisms=GSSAPI");
    target.arg(format!("--cluster-id={CLUSTER_ID}"));
    let target = Broker::run(target);
    // The source is read with a keytab, and the target is written with a ticket cache.
    realm.kinit("root");
    let root = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=GSSAPI";
    let migrate = format!("migrate --from localhost:{port} --from-config mover.properties {root}");
    // The target's logins have no groups, so it would miss that denial.
    realm.run(&target, &format!("{migrate} --dry-run")).fails(1, "sasl.oauthbearer.groups.claim.name");
    source("acl remove Group:temps --all --execute -F mover.properties", "").ok();
    wait_until("Kafka's broker has dropped the ACL", || !source("acl list -F mover.properties", "").ok().contains("Group:temps"));
    println!("{}", realm.run(&target, &format!("{migrate} --cutover --verify --quiet-time 1s --watch 1s")).ok());

    for line in ["acl list", "consume orders -p 0 -e -f %o=%v,", "consume orders -p 1 -e -f %o=%v,"] {
        assert_eq!(realm.run(&target, &format!("{line} {root}")).ok(), source(&format!("{line} -F mover.properties"), "").ok(), "{line}");
    }
    let rest = realm.run(&target, "consume orders -g shop -n 140 -F alice.properties").ok();
    assert_eq!(first.lines().chain(rest.lines()).collect::<BTreeSet<_>>().len(), 200, "the group goes on where it was");
    realm.feed(&target, "produce orders -F alice.properties", "x\n").fails(1, "AUTHORIZATION_FAILED");
}
