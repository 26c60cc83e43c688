//! `coreline topic shrink` on a real broker. The simulation has its power cuts.

use coreline_testkit as testkit;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::sockets::Sockets;
use coreline_testkit::transactor::Transactor;
use serde_json::{Value, json};

use crate::CORELINE;
use crate::security::asking::until;

const SMALL: &[&str] = &["--shards", "2", "--set", "offsets.topic.num.partitions=2", "--set", "transaction.state.log.num.partitions=1"];

fn run(broker: &testkit::Broker, line: &str, input: &str) -> Ran {
    cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), input)
}

#[test]
fn keys_keep_their_partition_and_order_and_groups_skip_nothing() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), SMALL);
    let ok = |line: &str| run(&broker, line, "").ok();
    let produce =
        |round| run(&broker, "produce t -K : -z zstd -H h=v", &(0..60).map(|key| format!("{key}:{round}\n")).collect::<String>()).ok();
    let by_key = |format: &str| {
        let mut lines = Vec::from_iter(ok(&format!(r"consume t -e -f %k,{format}\n")).lines().map(str::to_owned));
        lines.sort_by_key(|line| line.split(',').next().map(str::to_owned));
        lines
    };
    ok("topic create t -p 6");
    produce(1);
    ok("group reset behind --topic t --to latest --execute");
    ok("group reset queue --share --topic t --to latest --execute");
    produce(2);
    ok("group reset level --topic t --to latest --execute");
    ok("topic trim t -o 2 -p 1,4");
    let (before, plan) = (by_key("%v,%T,%h"), ok("topic shrink t --to 2 --dry-run --json"));
    assert_eq!(ok("topic shrink t --to 2 --execute --json"), plan);
    assert_eq!((by_key("%v,%T,%h"), before.len()), (before, 116));

    let groups = &serde_json::from_str::<Value>(&plan).unwrap()["groups"];
    assert_eq!(groups[1], json!({"group": "level", "new_lag": 0, "read_twice": 0}));
    let read = ok("consume t -g behind -e");
    assert_eq!((read.matches('2').count(), &json!(read.matches('1').count())), (60, &groups[0]["read_twice"]));
    let queue: Value = serde_json::from_str(&ok("group lag queue --json")).unwrap();
    assert_eq!(groups[2], json!({"group": "queue", "new_lag": 60, "read_twice": 0}));
    assert_eq!(queue[0]["lag"], 60, "a share group keeps what it has finished");
    produce(3);
    let mut places = by_key("%p");
    places.dedup();
    assert_eq!(places.len(), 60, "each key is in one partition");
}

#[test]
fn a_refusal_names_its_cause_and_changes_nothing() {
    let data = testkit::dir();
    let broker = testkit::Broker::start(CORELINE, data.path(), SMALL);
    let ok = |line: &str| run(&broker, line, "").ok();
    let refused = |to: &str, cause: &str| {
        let before = ok("topic describe t");
        run(&broker, &format!("topic shrink t --execute --to {to}"), "").fails(1, cause);
        assert_eq!(ok("topic describe t"), before);
    };
    ok("topic create t -p 4 -c cleanup.policy=compact");
    refused("5", "cannot shrink to 5");
    refused("3 --ignore-keys", "a compacted topic");
    ok("topic alter t --unset cleanup.policy --execute");
    refused("3", "--ignore-keys");

    let sockets = Sockets::new();
    sockets.addresses.lock().unwrap().push(broker.addr.to_string());
    let mut producer = Transactor::start(&sockets, "pay", true, 600_000).unwrap();
    for (value, commits) in [("kept", true), ("aborted", false)] {
        [0, 3].into_iter().for_each(|partition| producer.write("t", partition, value).unwrap());
        refused("2", "transaction 'pay' is open");
        producer.end(commits).unwrap();
    }
    until("the markers", || (producer.state().unwrap() == "CompleteAbort").then_some(()));
    ok("topic alter t --set retention.bytes=400 --execute");
    refused("1", "retention.bytes=400 would delete records");
    ok("topic alter t --unset retention.bytes");

    let member = cli::command(CORELINE, broker.addr, &["consume", "t", "-g", "shop", "-n", "1", "-o", "end"]).spawn().unwrap();
    until("the member", || run(&broker, "topic shrink t --to 2", "").result().err());
    refused("2", "group 'shop' has members");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(member.id() as i32), nix::sys::signal::SIGTERM).unwrap();
    drop(cli::ended(member, &[]));

    ok("topic shrink t --to 3 --ignore-keys --execute");
    producer.write("t", 0, "later").unwrap();
    producer.end(true).unwrap();
    assert_eq!(ok(r"consume t -n 3 -X isolation.level=read_committed -f %p,%o,%v\n"), "0,0,kept\n0,4,kept\n0,8,later\n");
}
