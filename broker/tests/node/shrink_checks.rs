//! What a shrink refuses on a topic with a past, and what health says of one that is left unfinished.

use coreline_testkit as testkit;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::sockets::Sockets;
use coreline_testkit::transactor::Transactor;
use coreline_wire::ApiKey;
use coreline_wire::message::import::{self, Control, ControlResponse, Imports};
use serde_json::json;
use tempfile::TempDir;

use crate::CORELINE;
use crate::security::asking::{Client, commit, s, until};

const SMALL: &str = "--shards 2 --set offsets.topic.num.partitions=2 --set transaction.state.log.num.partitions=1 \
    --set share.coordinator.state.topic.num.partitions=2 --set group.initial.rebalance.delay.ms=0";

/// A single broker.
pub(crate) struct Node {
    pub(crate) broker: testkit::Broker,
    pub(crate) home: TempDir,
}

impl Node {
    pub(crate) fn start() -> Node {
        Node::start_in(testkit::dir(), "")
    }

    fn start_in(home: TempDir, options: &str) -> Node {
        let options = Vec::from_iter(SMALL.split_whitespace().chain(options.split_whitespace()));
        Node { broker: testkit::Broker::start(CORELINE, &home.path().join("data"), &options), home }
    }

    pub(crate) fn restart(self, options: &str) -> Node {
        self.broker.stop();
        Node::start_in(self.home, options)
    }

    pub(crate) fn feed(&self, line: &str, input: &str) -> Ran {
        cli::run(CORELINE, self.broker.addr, &Vec::from_iter(line.split_whitespace()), input)
    }

    pub(crate) fn run(&self, line: &str) -> Ran {
        self.feed(line, "")
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    /// The dry run and the real one fail for this cause, and no topic is closed.
    #[track_caller]
    fn refuses(&self, shrink: &str, cause: &str) {
        for mode in ["--dry-run", "--execute"] {
            self.run(&format!("topic shrink {shrink} {mode}")).fails_with(1, &["nothing was changed", cause]);
        }
        assert!(!self.ok("cluster health").contains("locked for"));
    }

    fn transactor(&self, id: &str) -> Transactor {
        let sockets = Sockets::new();
        sockets.addresses.lock().unwrap().push(self.broker.addr.to_string());
        Transactor::start(&sockets, id, true, 600_000).unwrap()
    }
}

fn control(client: &mut Client, control: &Control) -> Imports {
    client.send_body(ApiKey::ImportControl.code(), 0, &import::encode(control));
    import::decode::<ControlResponse>(&client.receive_body(ApiKey::ImportControl.code(), 0)).unwrap().unwrap()
}

#[test]
fn a_key_in_two_merged_partitions_needs_an_option_and_is_refused_if_compacted() {
    let node = Node::start();
    node.ok("topic create t -p 4");
    for (partition, records) in [(0, "gone:0\nboth:0\napart:0\n"), (1, "apart:1\n"), (2, "gone:2\nother:2\nboth:2\n")] {
        node.feed(&format!("produce t -K : -z lz4 -p {partition}"), records).ok();
        node.ok(&format!("produce t -v keyless -p {partition}"));
    }
    // The log then starts inside a batch.
    node.ok("topic trim t -o 1 -p 2");
    node.refuses("t --to 2", "1 key has records in two partitions that are merged ('both' in partitions 0 and 2)");
    node.refuses("t --to 1", "2 keys have records");
    node.ok("topic alter t --set cleanup.policy=compact --execute");
    node.refuses("t --to 2 --ignore-keys", "compaction could then keep an old value");
    node.ok("topic alter t --unset cleanup.policy --execute");
    let shrunk = node.run("topic shrink t --to 2 --ignore-keys --execute");
    assert!(shrunk.code == Some(0) && shrunk.err.contains("warning: 1 key has records"), "{}", shrunk.err);
    node.refuses("t --to 1", "1 key has records in two partitions that are merged ('apart' in partitions 0 and 1)");
}

#[test]
fn keys_that_a_producer_has_placed_by_itself_shrink_with_a_warning() {
    let node = Node::start();
    node.ok("topic create t -p 4 -c cleanup.policy=compact");
    node.feed("produce t -K : -p 3", &(0..40).map(|key| format!("{key}:v\n")).collect::<String>()).ok();
    let shrunk = node.run("topic shrink t --to 2 --execute");
    assert!(shrunk.code == Some(0) && shrunk.err.contains("a partitioner of its own"), "{}", shrunk.err);
}

#[test]
fn the_first_offset_of_a_group_in_an_open_transaction_holds_up_only_the_shrink_of_its_topic() {
    let node = Node::start();
    node.ok("topic create t other -p 2");
    let mut job = node.transactor("job");
    job.write_offset("t", 0).unwrap();
    node.refuses("t --to 1", "group 'job' has offsets in an open transaction");
    node.ok("topic shrink other --to 1 --execute");
    job.end(true).unwrap();
    until("the marker", || (job.state().unwrap() == "CompleteCommit").then_some(()));
    node.ok("topic shrink t --to 1 --execute");
    assert_eq!(job.offset("t").unwrap(), 0);
}

#[test]
fn metadata_that_a_coordinator_no_longer_takes_are_found_before_the_topic_is_closed() {
    let node = Node::start();
    node.ok("topic create t -p 2");
    node.ok("offsets commit g t:1=0");
    let mut request = commit("g", "t");
    request.topics[0].partitions[0].committed_metadata = Some(s(&"m".repeat(300)));
    assert_eq!(Client::admin(node.broker.addr).call(7, &request).topics[0].partitions[0].error_code, 0);
    let node = node.restart("--set offset.metadata.max.bytes=100");
    node.refuses("t --to 1", "raise its offset.metadata.max.bytes=100");
}

#[test]
fn a_shrink_that_an_earlier_release_has_left_is_not_healthy_and_gets_its_keys_checked() {
    let node = Node::start();
    node.ok("topic create t -p 2");
    node.feed("produce t -K : -p 1", "k:old\n").ok();
    node.feed("produce t -K : -p 0", "k:new\n").ok();
    let mut command = Client::admin(node.broker.addr);
    let begun = control(&mut command, &Control::Shrink { topic: "t".into(), partitions: 1, validate_only: false });
    let source = |shift| json!({"start": 0, "end": 1, "read_end": 1, "leader": begun.topics[0].leaders[0].0, "shift": shift});
    let note = json!({"to": 1, "epoch": 1, "sources": [source(0), source(1)], "share_groups": []});
    control(&mut command, &Control::Note { run: begun.run, notes: vec![(begun.topics[1].id, note.to_string())] });
    assert!(node.ok("cluster health").contains("note: 1 topic locked for a shrink: t"));

    drop(command);
    let said = until("the problem", || node.run("cluster health").result().err());
    assert!(said.contains("problem: 1 topic locked for a shrink: t; its command has stopped"), "{said}");
    let node = node.restart("");
    assert_eq!(node.broker.http("GET /cluster/health HTTP/1.1").0, 503);
    node.run("topic shrink t --to 1 --execute").fails_with(1, &["'k' in partitions 0 and 1", "stays locked"]);
    node.ok("topic shrink t --to 1 --execute --ignore-keys");
    node.ok("cluster health --wait=60s");
}
