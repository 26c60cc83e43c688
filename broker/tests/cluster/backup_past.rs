//! Trials of `coreline backup create` on clusters with a past: purged keys, reborn topics, earlier releases, shrinks and many groups.

use std::fs;
use std::path::Path;

use coreline_testkit::frames::{ask, ask_bytes, connect, http};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::transactor::Transactor;
use coreline_wire::ApiKey;
use coreline_wire::message::import::{self, Control, ControlResponse, Imports};
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;

use crate::backup::{attempt, bytes, files, place, produce, records, run, single};

const EAGERLY: &str = "-c internal.segment.bytes=5000 -c min.cleanable.dirty.ratio=0";

fn count_of(cluster: &Cluster, topic: &str, key: &str) -> usize {
    records(cluster, topic).iter().filter(|record| record["key"] == key).count()
}

/// Writes other keys until compaction has left so many records of this one.
fn compact(cluster: &mut Cluster, topic: &str, key: &str, left: usize) {
    cluster.wait_for("compaction", |cluster| {
        produce(cluster, topic, 9000..9050);
        let count = count_of(cluster, topic, key);
        if count == left { Ok(()) } else { Err(format!("{count} records are left")) }
    });
}

fn newest_manifest(place: &str) -> Value {
    let text = fs::read_to_string(files(Path::new(place), ".manifest").pop().unwrap()).unwrap();
    serde_json::from_str(text.split_once('\n').unwrap().1).unwrap()
}

/// Takes out of the newest manifest what earlier releases did not write.
fn make_older(place: &str) {
    let mut content = newest_manifest(place);
    content.as_object_mut().unwrap().remove("protection").unwrap();
    for topic in content["topics"].as_object_mut().unwrap().values_mut() {
        for log in topic["partitions"].as_array_mut().unwrap() {
            log.as_object_mut().unwrap().remove("proven_to").unwrap();
        }
    }
    let json = content.to_string();
    let manifest = files(Path::new(place), ".manifest").pop().unwrap();
    fs::write(manifest, format!("coreline-backup 1 {:08x}\n{json}", crc32fast::hash(json.as_bytes()))).unwrap();
}

pub(crate) fn control(cluster: &Cluster, control: &Control) -> Imports {
    let mut stream = connect(cluster.address(0).parse().unwrap());
    let answer = ask_bytes(&mut stream, ApiKey::ImportControl.code(), 0, &import::encode(control));
    import::decode::<ControlResponse>(&answer).unwrap().unwrap()
}

#[test]
fn a_gap_is_judged_by_the_records_whatever_the_settings_are_by_now() {
    let mut cluster = single();
    let place = place(&cluster);
    run(&cluster, &format!("topic create switched {EAGERLY}"));
    run(&cluster, &format!("topic create updated -c cleanup.policy=compact {EAGERLY}"));
    produce(&cluster, "switched", 0..60);
    produce(&cluster, "updated", 0..60);
    run(&cluster, &format!("backup create {place}"));
    let log_id = |topic: &str| newest_manifest(&place)["topics"][topic]["partitions"][0]["id"].as_u64().unwrap();
    let first_log = log_id("updated");

    run(&cluster, "produce switched -k 7 --tombstone");
    run(&cluster, "topic alter switched --set cleanup.policy=compact --set delete.retention.ms=1 --execute");
    compact(&mut cluster, "switched", "7", 0);
    run(&cluster, "topic alter switched --unset cleanup.policy --unset delete.retention.ms --execute");
    run(&cluster, "produce updated -k 7 -v between");
    run(&cluster, "produce updated -k 7 -v last");
    compact(&mut cluster, "updated", "7", 1);
    run(&cluster, &format!("backup create {place}"));
    assert_eq!(log_id("updated"), first_log, "a topic whose gaps are harmless is not copied anew");

    for topic in ["switched", "updated"] {
        run(&cluster, &format!("backup restore {place} -t {topic} --as {topic}-copy -c cleanup.policy=delete"));
    }
    assert_eq!(count_of(&cluster, "switched-copy", "7"), 0);
    assert_eq!(count_of(&cluster, "switched-copy", "8"), 1);
    let updated = records(&cluster, "updated-copy");
    assert_eq!(updated.iter().rfind(|record| record["key"] == "7").unwrap()["value"], "last");
}

#[test]
fn an_increment_does_not_join_two_lives_of_a_topic_id() {
    let source = single();
    let mut cluster = single();
    let origin = place(&source);
    let place = place(&cluster);
    run(&source, &format!("topic create t -c cleanup.policy=compact {EAGERLY}"));
    produce(&source, "t", 0..10);
    run(&source, &format!("backup create {origin}"));
    run(&cluster, &format!("backup restore {origin}"));
    run(&cluster, "produce t -k first-life -v 1");
    run(&cluster, &format!("backup create {place}"));

    run(&cluster, "topic delete t");
    run(&cluster, &format!("backup restore {origin}"));
    // Compaction removes the batch at the offset where the backup ends, so that it cannot be compared.
    run(&cluster, "produce t -k second-life -v 1");
    run(&cluster, "produce t -k second-life -v 2");
    compact(&mut cluster, "t", "second-life", 1);
    run(&cluster, &format!("backup create {place}"));
    run(&cluster, &format!("backup restore {place} -t t --as copy"));
    assert_eq!(count_of(&cluster, "copy", "first-life"), 0);
    assert_eq!(count_of(&cluster, "copy", "second-life"), 1);
}

#[test]
fn the_backup_of_an_earlier_release_is_read_once_before_it_is_built_on() {
    let cluster = single();
    let place = place(&cluster);
    let create = format!("backup create {place} --keep 1");
    run(&cluster, "topic create t");
    produce(&cluster, "t", 0..100);
    let whole = bytes(&cluster, &create);
    make_older(&place);
    assert_eq!(bytes(&cluster, &create), 0);

    // Two hosts could write into one file, which then had the right size.
    make_older(&place);
    let path = files(Path::new(&place), ".pack").pop().unwrap();
    let mut pack = fs::read(&path).unwrap();
    *pack.last_mut().unwrap() ^= 1;
    fs::write(path, pack).unwrap();
    assert_eq!(bytes(&cluster, &create), whole);
    run(&cluster, &format!("backup verify {place}"));
}

#[test]
fn a_shrink_that_has_not_moved_the_offsets_is_named() {
    let mut cluster = single();
    let place = place(&cluster);
    let create = format!("backup create {place} --timeout 2s");
    run(&cluster, "topic create jobs other -p 4");
    run(&cluster, "group reset workers --share -t jobs -o earliest --execute");
    let begun = control(&cluster, &Control::Shrink { topic: "jobs".into(), partitions: 2, validate_only: false });
    assert!(run(&cluster, &format!("backup create {place}")).contains("2 topics, 8 partitions, 1 groups"));

    control(&cluster, &Control::Exchange { run: begun.run, successor: begun.topics[1].id });
    for line in [format!("{create} --dry-run"), create] {
        // On a busy machine, the short time may be over before the command has come so far.
        cluster.wait_for("the refusal", |cluster| {
            let said = attempt(cluster, &line).unwrap_err();
            if said.contains("`coreline topic shrink jobs --to 2 --execute`") { Ok(()) } else { Err(said) }
        });
    }
    assert!(run(&cluster, &format!("backup create {place} --exclude jobs")).contains("backup 2 "));
}

#[test]
fn groups_without_transactions_are_read_once_and_outside_the_pause() {
    const GROUPS: usize = 600;
    let cluster = single();
    let place = place(&cluster);
    run(&cluster, "topic create t");
    let mut producer = Transactor::start(&cluster.sockets, "bank", true, 600_000).unwrap();
    producer.write("t", 0, "paid").unwrap();
    producer.write_offset("t", 1).unwrap();
    producer.end(true).unwrap();
    run(&cluster, "offsets commit first t:0=0");
    let address = cluster.address(0).parse().unwrap();
    let topic = OffsetCommitRequestTopic::default().with_name(StrBytes::from_static_str("t").into());
    let request = OffsetCommitRequest::default().with_topics(vec![topic.with_partitions(vec![OffsetCommitRequestPartition::default()])]);
    let commit = |groups: &[usize]| {
        let mut stream = connect(address);
        for group in groups {
            let request = request.clone().with_group_id(StrBytes::from_string(format!("idle-{group}")).into());
            assert_eq!(ask(&mut stream, 8, &request).topics[0].partitions[0].error_code, 0);
        }
    };
    // Commits that come together share a flush.
    let idle = Vec::from_iter(2..GROUPS);
    std::thread::scope(|scope| idle.chunks(20).for_each(|some| drop(scope.spawn(|| commit(some)))));
    let fetches = || {
        let metrics = http(cluster.admin_address(0).parse().unwrap(), "GET /metrics HTTP/1.1").1;
        let lines = metrics.lines().filter(|line| line.starts_with("coreline_requests_total") && line.contains("\"OffsetFetch\""));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum::<f64>() as usize
    };
    let before = fetches();
    assert!(run(&cluster, &format!("backup create {place}")).contains(&format!("{GROUPS} groups")));
    // A request has 200 groups.
    let requests = fetches() - before;
    assert!((1..2 * GROUPS / 200).contains(&requests), "{requests} requests");
}
