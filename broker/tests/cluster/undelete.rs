//! Trials of `coreline topic undelete`: what comes back, each wrong turn, and the ends of the wait. `any_order/` mixes it with the rest.

use coreline_testkit::PATIENCE;
use coreline_testkit::client::{Client, text};
use coreline_testkit::frames::http;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::transactor::Transactor;
use futures_lite::future::block_on;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ListOffsetsRequest, OffsetFetchRequest};
use serde_json::Value;

use crate::CORELINE;
use crate::backup::{attempt, files, produce, records, run};
use crate::catch_up::catch_up;

/// Longer than any trial.
const KEEP: &str = "config set broker all log.segment.delete.delay.ms=3600000";

fn alone() -> Cluster {
    let mut cluster = Cluster::empty(CORELINE);
    let node = cluster.add();
    cluster.spawn(node);
    cluster.wait_until_whole();
    cluster
}

fn json(cluster: &Cluster, line: &str) -> Vec<Value> {
    serde_json::from_str(&run(cluster, &format!("{line} --json"))).unwrap()
}

fn deleted(cluster: &Cluster) -> Vec<Value> {
    json(cluster, "topic list --deleted")
}

#[track_caller]
fn refused(cluster: &Cluster, line: &str, words: &str) {
    let said = attempt(cluster, line).unwrap_err();
    assert!(said.contains(words), "{line}: {said}");
}

fn id_of(cluster: &Cluster, topic: &str) -> String {
    json(cluster, &format!("topic describe {topic}"))[0]["id"].as_str().unwrap().to_owned()
}

fn wait_until_gone(cluster: &mut Cluster, id: &str) {
    cluster.wait_for("the removal of the files", |cluster| {
        let segments = cluster.running().into_iter().flat_map(|node| files(&cluster.data_dir(node).join("topics"), ".log"));
        let left = Vec::from_iter(segments.filter(|path| path.to_string_lossy().contains(id)));
        let is_listed = deleted(cluster).iter().any(|topic| topic["id"] == id);
        if left.is_empty() && !is_listed { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

/// Waits until the group `g` has these offsets, each as `TOPIC=OFFSET`.
fn wait_for_offsets(cluster: &mut Cluster, wanted: &str) {
    cluster.wait_for("the offsets", |cluster| {
        let mut reader = Transactor::start(&cluster.sockets, "g", true, 60_000).map_err(|failed| format!("{failed:?}"))?;
        let mut found = Vec::new();
        for topic in json(cluster, "topic list").iter().map(|topic| topic["name"].as_str().unwrap()) {
            found.push(format!("{topic}={}", reader.offset(topic).map_err(|failed| format!("{failed:?}"))?));
        }
        if found.join(" ") == wanted { Ok(()) } else { Err(found.join(" ")) }
    });
}

fn commit(cluster: &Cluster, topic: &str, offset: i64) {
    run(cluster, &format!("group reset g --topic {topic} --to {offset} --execute"));
}

#[test]
fn a_single_node_brings_a_topic_back_and_names_each_wrong_turn() {
    let mut cluster = alone();
    run(&cluster, KEEP);
    run(&cluster, "topic create t -c retention.ms=123456789 -c delete.protection.enable=true");
    produce(&cluster, "t", 0..100);
    commit(&cluster, "t", 40);
    let (id, before) = (id_of(&cluster, "t"), records(&cluster, "t"));
    refused(&cluster, "topic delete t", "--unset delete.protection.enable");
    refused(&cluster, "topic delete t --dry-run", "--unset delete.protection.enable");
    run(&cluster, "topic alter t --unset delete.protection.enable");
    assert_eq!(run(&cluster, "config get topic t delete.protection.enable"), "false\n");
    assert!(run(&cluster, "topic delete t --purge --dry-run").contains("would be purged"));
    run(&cluster, "config set broker all delete.topic.enable=false");
    refused(&cluster, "topic delete t", "delete.topic.enable=false");
    run(&cluster, "config unset broker all delete.topic.enable");
    refused(&cluster, "topic undelete t", "no deleted topic with this name");

    run(&cluster, "topic delete t");
    refused(&cluster, "topic delete t", "does not exist");
    assert_eq!(json(&cluster, "topic list"), [] as [Value; 0]);
    assert!(run(&cluster, "cluster health").contains("1 deleted topic"));
    assert!(run(&cluster, "topic delete t --purge --dry-run").contains("would be purged"));
    refused(&cluster, "config set broker all log.retention.bytes=1", "records of topic 't', by retention.bytes=1 if that deleted topic");
    cluster.kill(&[0]);
    cluster.spawn(0);
    cluster.wait_until_whole();
    assert!(deleted(&cluster)[0]["bytes"].as_u64().unwrap() > 10_000);

    // A client makes the topic anew, and its group commits there.
    run(&cluster, "topic create t");
    produce(&cluster, "t", 100..110);
    wait_for_offsets(&mut cluster, "t=-1");
    commit(&cluster, "t", 3);
    assert!(run(&cluster, "cluster health").contains("1 of them has been made anew with other"));
    refused(&cluster, "topic undelete t", "--replace");
    refused(&cluster, "topic undelete t --as no/name", "INVALID_TOPIC");
    run(&cluster, "topic undelete t --as old");
    assert_eq!(records(&cluster, "old"), before);
    wait_for_offsets(&mut cluster, "old=40 t=3");
    run(&cluster, "topic delete old");
    refused(&cluster, "topic undelete old --as t --replace", "the present topic has records; add --execute");
    run(&cluster, "topic undelete old --as t --replace --execute");
    assert_eq!((id_of(&cluster, "t"), records(&cluster, "t")), (id.clone(), before));
    assert!(run(&cluster, "topic describe t").contains("123456789"));
    wait_for_offsets(&mut cluster, "t=40");

    run(&cluster, "topic delete t");
    refused(&cluster, "topic undelete t", &format!("--id {id}"));
    run(&cluster, &format!("topic undelete t --id {id}"));
    produce(&cluster, "t", 110..120);
    run(&cluster, "topic delete t --purge --deleted");
    assert_eq!((deleted(&cluster).len(), records(&cluster, "t").len()), (0, 110));
    run(&cluster, "topic delete t --purge");
    refused(&cluster, "topic undelete t", "backup restore");
    wait_until_gone(&mut cluster, &id);
}

#[test]
fn a_running_group_goes_on_where_it_was_also_where_it_has_committed_nothing() {
    let mut cluster = alone();
    run(&cluster, KEEP);
    const LATEST: i64 = -1;
    const EARLIEST: i64 = -2;
    let (mut client, address) = (Client::new(&cluster.sockets), cluster.address(0));
    let write = |cluster: &Cluster, topic: &str, when: &str| {
        (0..2).for_each(|partition| drop(run(cluster, &format!("produce {topic} -p {partition} -v a -v b --timestamp {when}"))));
    };
    let offsets = |client: &mut Client<_>, group: &str, topic: &str| {
        let topic = OffsetFetchRequestTopic::default().with_name(text(topic).into()).with_partition_indexes(vec![0, 1]);
        let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(Some(vec![topic]));
        let answer = block_on(client.call(&address, 5, &request, PATIENCE)).unwrap();
        Vec::from_iter(answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.committed_offset))
    };
    run(&cluster, "topic create own shared -p 2");
    ["own", "shared"].into_iter().for_each(|topic| write(&cluster, topic, "now"));
    run(&cluster, "group reset partly --topic own:0 --to 1 --execute");
    run(&cluster, "group reset stopped --topic own:0 --to 1 --execute");
    // All have one client id. A group has its topic, where it begins once it has its partitions, and its places after the return.
    let groups = [
        ("latest", "own", Some(LATEST), [2, 2]),
        ("partly", "own", Some(LATEST), [1, 2]),
        ("slow", "own", None, [-1, -1]),
        ("earliest", "shared", Some(EARLIEST), [0, 0]),
        ("beside", "shared", Some(LATEST), [0, 0]),
    ];
    for (group, topic, begins, _) in groups {
        let join = ConsumerGroupHeartbeatRequest::default().with_group_id(text(group).into()).with_member_id(text("m"));
        let join = join.with_subscribed_topic_names(Some(vec![text(topic).into()])).with_topic_partitions(Some(Vec::new()));
        assert_eq!(block_on(client.call(&address, 1, &join.with_rebalance_timeout_ms(300_000), PATIENCE)).unwrap().error_code, 0);
        let Some(timestamp) = begins else { continue };
        assert_eq!(offsets(&mut client, group, topic)[1], -1);
        let partition = |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
        let asked = ListOffsetsTopic::default().with_name(text(topic).into()).with_partitions(vec![partition(0), partition(1)]);
        block_on(client.call(&address, 2, &ListOffsetsRequest::default().with_topics(vec![asked]), PATIENCE)).unwrap();
    }
    // Nobody has read these, whatever their timestamps say.
    write(&cluster, "own", "-2h");
    run(&cluster, "topic delete own shared");
    run(&cluster, "topic undelete own shared");
    write(&cluster, "own", "-2h");
    // The lower answer counts only for a group that has asked within seconds of it.
    let is_right = |group, found: &[i64], wanted| found == wanted || group == "beside" && found == [2, 2];
    for round in 0..2 {
        for (group, topic, _, wanted) in groups.into_iter().chain([("stopped", "own", None, [1, -1])]) {
            cluster.wait_for(group, |_| {
                let found = offsets(&mut client, group, topic);
                if is_right(group, &found, wanted) { Ok(()) } else { Err(format!("{found:?} in round {round}")) }
            });
        }
        if round == 0 {
            // The places are stored, so the leader may forget its answers.
            cluster.stop(0);
            cluster.spawn(0);
            cluster.wait_until_whole();
            client = Client::new(&cluster.sockets);
        }
    }
}

#[test]
fn a_node_that_was_away_and_an_open_transaction_lose_nothing() {
    let mut cluster = Cluster::start(CORELINE, 3);
    run(&cluster, KEEP);
    run(&cluster, "topic create t -p 2");
    catch_up(&cluster);
    produce(&cluster, "t", 0..100);
    let id = id_of(&cluster, "t");
    let open = ["ends-deleted", "ends-renamed", "aborts"].map(|name| {
        let mut transactor = Transactor::start(&cluster.sockets, name, name != "aborts", 900_000).unwrap();
        transactor.write("t", 0, name).unwrap();
        transactor
    });
    let [mut ends_deleted, mut ends_renamed, mut aborts] = open;
    cluster.stop(2);
    run(&cluster, "topic delete t");
    run(&cluster, "topic create t -p 2 -r 2");
    ends_deleted.end(true).unwrap();
    cluster.spawn(2);
    cluster.wait_until_whole();
    cluster.stop(1);
    run(&cluster, "topic undelete t --as u");
    cluster.spawn(1);
    cluster.wait_until_whole();
    ends_renamed.end(true).unwrap();
    aborts.end(false).unwrap();
    cluster.wait_for("the ends of the transactions", |cluster| {
        let read = attempt(cluster, "consume u -e")?;
        let is_whole = read.lines().count() == 102 && read.contains("ends-deleted") && read.contains("ends-renamed");
        if is_whole { Ok(()) } else { Err(read) }
    });

    // A shorter time counts for a topic that waits already, and a node that misses its end removes its files later.
    run(&cluster, "topic delete u");
    cluster.stop(2);
    refused(&cluster, "config set broker all log.segment.delete.delay.ms=1", "purges what is kept of topic 'u'");
    run(&cluster, "config set broker all log.segment.delete.delay.ms=1 --execute");
    wait_until_gone(&mut cluster, &id);
    cluster.spawn(2);
    cluster.wait_until_whole();
    wait_until_gone(&mut cluster, &id);
    refused(&cluster, "topic undelete u", "no deleted topic with this name");
}

#[test]
fn a_disk_that_is_short_of_space_frees_a_deleted_topic() {
    let mut cluster = alone();
    run(&cluster, KEEP);
    run(&cluster, "topic create full empty other");
    produce(&cluster, "full", 0..100);
    let id = id_of(&cluster, "full");
    run(&cluster, "topic delete full empty");
    cluster.stop(0);
    // Records are still taken, because more than the lower mark is free.
    cluster.arguments.push(format!("--set=log.dir.free.resume.bytes={}", 1_u64 << 50));
    cluster.spawn(0);
    cluster.wait_until_whole();
    produce(&cluster, "other", 0..100);
    wait_until_gone(&mut cluster, &id);
    assert!(cluster.log(0).contains("a disk is short of space"));
    // Its removal would have freed nothing.
    run(&cluster, "topic undelete empty");
}

#[test]
fn no_transaction_waits_for_a_deleted_partition_and_its_end_counts_at_the_return() {
    let mut cluster = Cluster::start(CORELINE, 3);
    run(&cluster, KEEP);
    run(&cluster, "topic create t -p 1 -r 1");
    let mut earlier = Transactor::start(&cluster.sockets, "earlier", true, 900_000).unwrap();
    earlier.write("t", 0, "committed").unwrap();
    let holder = cluster.running().into_iter().find(|node| {
        let folders = std::fs::read_dir(cluster.data_dir(*node).join("topics")).unwrap();
        let id = id_of(&cluster, "t");
        folders.flatten().any(|folder| folder.file_name().to_string_lossy().contains(&id))
    });
    let holder = holder.unwrap();
    cluster.stop(holder);
    run(&cluster, "topic delete t");
    run(&cluster, "topic create t -p 1 -r 2");
    earlier.end(true).unwrap();
    // Its next transaction could not begin while a marker is missing.
    earlier.write("t", 0, "aborted").unwrap();
    earlier.end(false).unwrap();
    let mut later = Transactor::start(&cluster.sockets, "later", true, 900_000).unwrap();
    later.write("t", 0, "new").unwrap();
    later.end(true).unwrap();
    let wait_for_record = |cluster: &mut Cluster, topic: &str, wanted: &str| {
        cluster.wait_for("a committed record", |cluster| {
            let read = attempt(cluster, &format!("consume {topic} -e"))?;
            if read.contains(wanted) { Ok(()) } else { Err(read) }
        });
    };
    wait_for_record(&mut cluster, "t", "new");
    cluster.spawn(holder);
    cluster.wait_until_whole();
    run(&cluster, "topic undelete t --as u");
    wait_for_record(&mut cluster, "u", "committed");
}

/// Waits until a gauge of every running node has this value.
fn wait_for_gauge(cluster: &mut Cluster, name: &str, value: usize) {
    cluster.wait_for(name, |cluster| {
        let pages =
            cluster.running().into_iter().map(|node| http(cluster.admin_address(node).parse().unwrap(), "GET /metrics/node HTTP/1.1").1);
        let lines = Vec::from_iter(pages.flat_map(|page| page.lines().find(|line| line.starts_with(name)).map(str::to_owned)));
        if lines.iter().all(|line| line.ends_with(&format!(" {value}"))) && !lines.is_empty() { Ok(()) } else { Err(lines.join("\n")) }
    });
}

#[test]
fn no_log_of_a_deleted_topic_is_open_and_restarts_and_a_decommission_cost_it_no_record() {
    let mut cluster = Cluster::start(CORELINE, 3);
    run(&cluster, KEEP);
    run(&cluster, "topic create wide -p 2 -r 3");
    run(&cluster, "topic create thin -p 3 -r 1");
    catch_up(&cluster);
    let before = ["wide", "thin"].map(|topic| {
        produce(&cluster, topic, 0..100);
        records(&cluster, topic)
    });
    run(&cluster, "topic delete wide thin");
    wait_for_gauge(&mut cluster, "coreline_partitions", 0);
    for node in 0..3 {
        cluster.kill(&[node]);
        cluster.spawn(node);
        cluster.wait_until_whole();
    }
    wait_for_gauge(&mut cluster, "coreline_partitions", 0);
    assert!(deleted(&cluster).iter().all(|topic| topic["bytes"].as_u64() > Some(10_000)));
    let leaving = cluster.id(2);
    run(&cluster, &format!("cluster decommission {leaving}"));
    cluster.wait_for_exit(2);
    cluster.wait_for("its removal", |cluster| if json(cluster, "cluster nodes").len() == 2 { Ok(()) } else { Err(String::new()) });
    assert!(run(&cluster, "topic undelete *i*").contains("would be undeleted") && deleted(&cluster).len() == 2);
    run(&cluster, "topic undelete *i* --execute");
    catch_up(&cluster);
    assert_eq!(["wide", "thin"].map(|topic| records(&cluster, topic)), before);
}

#[test]
fn a_node_keeps_only_the_newest_that_its_memory_allows_for_and_none_is_held_against_it() {
    let mut cluster = alone();
    run(&cluster, KEEP);
    cluster.expect_errors(&["the partition is offline"]);
    run(&cluster, "topic create first second broken -p 2");
    produce(&cluster, "broken", 0..100);
    let id = id_of(&cluster, "broken");
    cluster.stop(0);
    let segments = files(&cluster.data_dir(0).join("topics"), ".log");
    segments.iter().filter(|path| path.to_string_lossy().contains(&id)).for_each(|path| std::fs::remove_file(path).unwrap());
    cluster.arguments.push("--set=deleted.topics.max.partitions=5".to_owned());
    cluster.spawn(0);
    cluster.wait_until_whole();
    wait_for_gauge(&mut cluster, "coreline_fenced_partitions", 2);
    let first = id_of(&cluster, "first");
    // Topics of one request are equally old.
    run(&cluster, "topic delete first");
    run(&cluster, "topic delete second broken");
    wait_for_gauge(&mut cluster, "coreline_fenced_partitions", 0);
    wait_until_gone(&mut cluster, &first);
    // What has lost its files does not come back as an empty topic.
    run(&cluster, "topic undelete second broken");
    wait_for_gauge(&mut cluster, "coreline_fenced_partitions", 2);
}

#[test]
fn a_name_passes_only_without_consumers_and_its_producers_go_on() {
    let mut cluster = alone();
    run(&cluster, KEEP);
    run(&cluster, "topic create t");
    // Its sequences go on from one transaction to the next.
    let mut producer = Transactor::start(&cluster.sockets, "books", false, 900_000).unwrap();
    let mut send = |value: &str| producer.write("t", 0, value).and_then(|()| producer.end(true)).unwrap();
    send("old");
    let id = id_of(&cluster, "t");
    ["topic delete t", "topic create t"].into_iter().for_each(|line| drop(run(&cluster, line)));
    send("new");
    for (options, named) in [(&["-g", "shop"][..], "group 'shop' has members"), (&[], "connection")] {
        let mut command = std::process::Command::new(CORELINE);
        command.args(["consume", "t", "-o", "start", "-b", &cluster.address(0)]).args(options).stdout(std::process::Stdio::piped());
        let mut consumer = command.spawn().unwrap();
        std::io::Read::read_exact(consumer.stdout.as_mut().unwrap(), &mut [0; 3]).unwrap();
        let said = attempt(&cluster, "topic undelete t --replace --execute");
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(consumer.id() as i32), nix::sys::signal::SIGINT).unwrap();
        consumer.wait().unwrap();
        assert!(said.as_ref().is_err_and(|said| said.contains(named)), "{said:?}");
    }
    cluster.wait_for("the end of the consumers", |cluster| attempt(cluster, &format!("topic undelete t --id {id} --replace --execute")));
    send("back");
    cluster.wait_for("both records", |cluster| {
        attempt(cluster, "consume t -e").and_then(|read| if read == "old\nback\n" { Ok(()) } else { Err(read) })
    });
}
