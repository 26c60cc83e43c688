//! `coreline transaction` and Kafka's `kafka-transactions` on open, ending and hanging transactions of three nodes.

use std::sync::{Arc, Mutex};

use coreline_cli::examples::EXAMPLES;
use coreline_coordinator::partition::partition_of;
use coreline_testkit::harness::{Broker, Target};
use coreline_testkit::sockets::Sockets;
use coreline_testkit::transactor::Transactor;
use serde_json::{Value, json};

use super::machine::Machine;
use super::platform::until;
use super::script::parse;
use crate::{CORELINE, coreline};

const LONG_MS: i32 = 900_000;

/// An operator with both tools and a broker.
struct Operator {
    broker: Broker,
    kafka: Machine,
}

impl Operator {
    fn run(&self, line: &str) -> Result<String, String> {
        coreline(&self.broker.bootstrap(), &line.split(' ').map(|word| word.trim_matches('\'')).collect::<Vec<_>>(), "")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line).unwrap_or_else(|said| panic!("{said}\n{}", self.broker.log_tail()))
    }

    #[track_caller]
    fn fails(&self, line: &str, part: &str) {
        let said = self.run(line);
        assert!(said.as_ref().is_err_and(|said| said.contains(part)), "`{line}` should fail with {part:?}: {said:?}");
    }

    /// These fields of each row of a command.
    #[track_caller]
    fn rows(&self, line: &str, fields: &[&str]) -> Value {
        let rows: Vec<Value> = serde_json::from_str(&self.ok(&format!("transaction {line} --json"))).expect("JSON");
        rows.iter().map(|row| fields.iter().map(|field| row[field].clone()).collect::<Value>()).collect()
    }

    /// The rows that `kafka-transactions` prints below its titles, each as its words.
    #[track_caller]
    fn kafka(&mut self, arguments: &str) -> Vec<Vec<String>> {
        let line = parse(&format!("transactions {arguments}")).expect("a line").remove(0);
        let answer = self.kafka.run(&line).expect("the tool runs").expect("not in the background");
        assert_eq!(answer.exit, 0, "{arguments}: {answer:?}");
        answer.out.lines().skip(1).map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
    }

    fn application(&self, id: &str, is_tv2: bool, partitions: &[i32]) -> Transactor {
        let mut sockets = Sockets::new();
        sockets.addresses = Arc::new(Mutex::new(vec![self.broker.bootstrap()]));
        let mut producer = Transactor::start(&sockets, id, is_tv2, LONG_MS).expect("a producer id");
        partitions.iter().for_each(|partition| producer.write("orders", *partition, id).expect("a record"));
        producer
    }

    /// Leaves two transactions hanging: the first node loses its disk, with the only replica of their coordinator's log.
    fn lose_transactions(&mut self) -> [i64; 2] {
        self.application("idle", true, &[]);
        let json = |line: &str| serde_json::from_str::<Vec<Value>>(&self.ok(line)).expect("JSON");
        let (brokers, topics) = (json("cluster brokers --json"), json("topic describe __transaction_state --json"));
        let first = brokers.iter().find(|one| self.broker.bootstrap().ends_with(&format!(":{}", one["port"]))).expect("the first node");
        let is_doomed = |id: &String| topics[0]["partitions"][partition_of(id, 3) as usize]["leader"] == first["id"];
        let mut ids = (0..100).map(|number| format!("lost-{number}")).filter(is_doomed);
        let lost = [0, 1].map(|partition| self.application(&ids.next().expect("an id"), partition == 0, &[partition]).producer_id);
        self.ok("topic alter __transaction_state --set unclean.leader.election.enable=true");
        self.broker.kill().expect("a kill");
        std::fs::remove_dir_all(self.broker.data()).expect("its directory");
        self.broker.start_again(1).expect("a start");
        lost
    }
}

/// One story, since a virtual machine for Kafka's tool takes seconds to start.
pub(crate) fn operate(command: &[String]) -> Result<String, String> {
    let settings = ["transaction.state.log.num.partitions=3", "transaction.state.log.replication.factor=1", "journal.file.bytes=4194304"];
    let broker = Broker::start_nodes(CORELINE, Target::Coreline, 3, 1, &settings)?;
    let kafka = Machine::start(command, broker.bootstrap(), broker.data())?;
    let mut operator = Operator { broker, kafka };
    operator.ok("topic create orders other");
    assert_eq!((operator.ok("transaction list"), operator.ok("transaction list --hanging")), (String::new(), String::new()));
    hanging(&mut operator);
    open(&mut operator);
    ending(&mut operator);
    let _billing = operator.application("billing", true, &[0]);
    for line in EXAMPLES.iter().filter(|(command, _)| command.starts_with("transaction ")).flat_map(|(_, lines)| *lines) {
        operator.ok(line.trim_start_matches("coreline "));
    }
    Ok("list, describe, describe-producers, find-hanging, abort, forceTerminateTransaction".into())
}

fn hanging(operator: &mut Operator) {
    let [lost, forgotten] = operator.lose_transactions();
    let mut alive = operator.application("alive", false, &[0, 1, 2]);
    let found = operator.rows("list --hanging", &["topic", "partition", "first_offset", "producer_id"]);
    assert_eq!(found, json!([["orders", 0, 0, lost], ["orders", 1, 0, forgotten]]));
    assert_eq!(operator.ok("transaction list --hanging --topic other"), "");
    let mut found: Vec<String> =
        operator.kafka("find-hanging --topic orders --max-transaction-timeout 0").iter().map(|row| row[..3].join(" ")).collect();
    found.sort();
    assert_eq!(found, [format!("orders 0 {lost}"), format!("orders 1 {forgotten}")]);
    operator.kafka("abort --topic orders --partition 1 --start-offset 0");
    let running = parse("transactions abort --topic orders --partition 2 --start-offset 0").expect("a line").remove(0);
    let refused = operator.kafka.run(&running).expect("the tool runs").expect("not in the background");
    assert_ne!(refused.exit, 0, "one partition of a running transaction was aborted");
    assert_eq!(operator.rows("abort --hanging", &["name", "status"]), json!([["orders:0=0", "would be aborted"]]));
    assert_eq!(operator.rows("abort --hanging --execute", &["name", "status"]), json!([["orders:0=0", "aborted"]]));
    assert_eq!(operator.ok("transaction abort --hanging --execute"), "");
    alive.end(true).expect("a transaction beside the hanging ones is left alone");
    until(|| Ok(alive.state() == Ok("CompleteCommit".to_owned())), "its markers").expect("they are written");
    until(|| Ok(operator.ok("consume orders -e") == "alive\n".repeat(3)), "the committed records").expect("nothing else is read");
}

fn open(operator: &mut Operator) {
    let mut idle = operator.application("idle", true, &[]);
    let mut stuck = operator.application("stuck", false, &[2, 2]);
    let mut wedged = operator.application("wedged", true, &[2]);
    let all = json!([["alive", "CompleteCommit", 0], ["idle", "Empty", 0], ["stuck", "Ongoing", 1], ["wedged", "Ongoing", 1]]);
    assert_eq!(operator.rows("list", &["id", "state", "partitions"]), all);
    for (filter, ids) in [
        ("--state empty,CompleteCommit", json!([["alive"], ["idle"]])),
        ("-r s.*|idle --older-than 0s", json!([["stuck"]])),
        ("--older-than 1h", json!([])),
        ("--topic orders", json!([["stuck"], ["wedged"]])),
        ("--topic other", json!([])),
    ] {
        assert_eq!(operator.rows(&format!("list {filter}"), &["id"]), ids, "{filter}");
    }
    let partitions = json!([{"topic": "orders", "partition": 2, "first_offset": 2, "status": "open"}]);
    assert_eq!(
        operator.rows("describe stuck", &["producer_id", "timeout_ms", "partitions"]),
        json!([[stuck.producer_id, LONG_MS, partitions]])
    );

    let id = stuck.producer_id.to_string();
    let node = operator.rows("list stuck", &["coordinator"])[0][0].to_string();
    assert!(operator.kafka("list").contains(&["stuck", &node, &id, "Ongoing"].map(str::to_owned).to_vec()));
    let described = operator.kafka("describe --transactional-id stuck").remove(0);
    assert_eq!([&described[..6], &described[8..]].concat(), [&node, "stuck", &id, "0", "Ongoing", "900000", "orders-2"]);
    let producer = operator.kafka("describe-producers --topic orders --partition 2").into_iter().find(|row| row[0] == id).expect("a row");
    assert_eq!([&producer[1..4], &producer[5..]].concat(), ["0", "-1", "1", "2"]);

    operator.fails("transaction list --topic odres", "topic 'odres' does not exist");
    operator.fails("transaction describe nobody", "transactional id 'nobody' does not exist");
    operator.fails("transaction abort '*' --execute", "transactional id '*' does not exist");
    operator.fails("transaction abort stuck nobody --execute", "transactional id 'nobody' does not exist");
    operator.fails("transaction abort '' --execute", "is a shell variable unset?");
    operator.fails("transaction abort --topic orders --execute", "required");
    operator.fails("transaction abort stuck --topic orders --execute", "cannot be used with");
    assert_eq!(operator.rows("abort stuck idle", &["status"]), json!([["nothing is open"], ["would be aborted"]]));
    stuck.write("orders", 1, "stuck").expect("nothing was aborted so far");
    assert_eq!(operator.rows("abort stuck idle --execute", &["status"]), json!([["nothing is open"], ["aborted"]]));
    operator.kafka("forceTerminateTransaction --transactionalId wedged");
    assert!(stuck.end(true).is_err() && wedged.end(true).is_err(), "an aborted transaction was committed");
    idle.write("orders", 2, "idle").and_then(|()| idle.end(true)).expect("an idle producer is not fenced");
    until(|| Ok(operator.ok("consume orders -e -p 2") == "alive\nidle\n"), "the committed records").expect("nothing else is read");
}

fn ending(operator: &mut Operator) {
    let mut slow = operator.application("slow", true, &[]);
    slow.add_refusing("orders", 1).and_then(|()| slow.end(true)).expect("a commit");
    let described = operator.ok("transaction describe slow");
    assert!(described.starts_with("transaction slow: PrepareCommit, open for ") && described.contains("marker missing"), "{described}");
    operator.fails("transaction abort slow --execute", "its commit is decided");
    assert_eq!(operator.ok("transaction abort --hanging --execute"), "");
}
