//! Trials of tiered storage with bad settings, a wrong or hanging store, damaged packs, and a copy of a node.

use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use coreline_testkit::client::{Client, Failed, checked, text};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::sockets::sleep;
use coreline_testkit::{needs, refused};
use coreline_tier::lease::{MARKER, MARKER_BYTES, WATCHED_PERIODS};
use coreline_wire::ErrorCode;
use futures_lite::future::block_on;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use crate::CORELINE;
use crate::backup::{attempt, produce, records, run};
use crate::tier_store::{KEYS, Store};
use crate::tier_trial::{
    BATCH, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, LEASE, RESPONSE, Trial, arguments, list_offset, report_of, wait_for_trouble,
};

const STORAGE_ERROR: Failed = Failed::Refused(ErrorCode::KafkaStorageError);

#[test]
fn bad_settings_are_refused_with_their_names() {
    let mut trial = Trial::start(Store::directory, 1);
    trial.create("t", "");
    trial.write_packs("t", 0..100);
    trial.run("topic create keys -c cleanup.policy=compact");
    trial.run("topic add-partitions t --to 2");
    let create = "topic create new -c remote.storage.enable=true";
    for (line, part) in [
        (format!("{create} -c retention.ms=1000 -c local.retention.ms=1001"), "local.retention.ms"),
        (format!("{create} -c retention.bytes=1000 -c local.retention.bytes=-1"), "local.retention.bytes"),
        (format!("{create} -c cleanup.policy=compact,delete"), "cannot be compacted"),
        ("topic alter t --set retention.ms=1000".to_owned(), "local.retention.ms"),
        ("topic alter t --set cleanup.policy=compact".to_owned(), "cannot be compacted"),
        ("topic alter keys --set remote.storage.enable=true".to_owned(), "cannot be compacted"),
        ("topic alter t --set remote.storage.enable=false".to_owned(), "remote.log.delete.on.disable"),
        ("topic alter t --unset remote.storage.enable".to_owned(), "remote.log.delete.on.disable"),
        ("topic alter t --set remote.log.copy.disable=true".to_owned(), "must be -2"),
        ("topic shrink t --to 1 --execute".to_owned(), "tier"),
    ] {
        let said = attempt(&trial.cluster, &line).unwrap_err();
        assert!(said.contains(part), "{said}");
    }
    trial.cluster.stop(0);

    let inside = trial.cluster.data_dir(0).join("store").display().to_string();
    let with_url = |url: &str| vec!["system.enable=true".to_owned(), format!("url={url}"), "endpoint=http://127.0.0.1:1".to_owned()];
    let without_keys = [with_url("s3://bucket"), vec![format!("keys.file={inside}")]].concat();
    for (settings, part) in [
        (with_url("gs://bucket"), "remote.log.storage.url: 'gs://bucket' is neither"),
        (with_url("store"), "remote.log.storage.url: 'store' is neither"),
        (with_url("s3:///prefix"), "remote.log.storage.url: 's3:///prefix' is not of the form"),
        (with_url(&inside), &format!("remote.log.storage.url: {inside} lies inside the data directory")),
        (without_keys, &format!("cannot read the keys in {inside}")),
    ] {
        let mut arguments = Vec::from_iter(settings.iter().map(|setting| format!("--set=remote.log.storage.{setting}")));
        arguments.push(format!("--data-dir={}", trial.cluster.data_dir(0).display()));
        arguments.push(format!("--listen={}", trial.cluster.address(0)));
        let (code, said) = refused(CORELINE, &Vec::from_iter(arguments.iter().map(String::as_str)), |_| ());
        assert!(code == Some(2) && said.iter().any(|line| line.contains(part)), "{code:?}: {said:?}");
    }
    // The switch alone, as a file from Kafka has it, gives no store.
    trial.cluster.arguments = vec!["--set=remote.log.storage.system.enable=true".to_owned()];
    trial.cluster.spawn(0);
    trial.cluster.wait_for_failure(0, "and this node has no remote storage: set remote.log.storage.system.enable");
    trial.cluster.arguments = arguments(&trial.store);
    trial.spawn(0);
    trial.read("t", 0..100);

    trial.cluster.kill(&[0]);
    trial.cluster.wipe(0);
    trial.cluster.arguments.clear();
    trial.spawn(0);
    let created = block_on(Client::new(&trial.cluster.sockets).create_topic("t", 1, 1, &[("remote.storage.enable", "true")]));
    assert_eq!(created, Err(Failed::Refused(ErrorCode::InvalidConfig)));
}

#[test]
fn a_damaged_or_wrong_directory_gives_errors_that_clients_retry() {
    let mut trial = Trial::start(Store::directory, 1);
    damaged_packs_fail_alone(&mut trial);
    let url = trial.store.address.url.clone();
    let empty = tempfile::tempdir().unwrap();
    another_store_is_an_outage(&mut trial, &format!("{url}/absent"), "the directory does not exist");
    another_store_is_an_outage(&mut trial, empty.path().to_str().unwrap(), "has no object coreline-tier");
    assert_eq!(empty.path().read_dir().unwrap().count(), 0);
    another_marker_is_an_outage(&mut trial);
}

#[test]
#[ignore = "long: the run with a directory has the same steps"]
fn a_damaged_wrong_or_hanging_bucket_gives_errors_that_clients_retry() {
    needs!("weed", "curl");
    let mut trial = Trial::start(Store::bucket, 1);
    damaged_packs_fail_alone(&mut trial);
    another_store_is_an_outage(&mut trial, "s3://absent/tier", "s3://absent/tier");
    another_marker_is_an_outage(&mut trial);
    keys_are_replaced_without_a_restart(&mut trial);
    local_partitions_do_not_wait_for_the_store(&mut trial);
}

/// Leaves topic `t` with eleven sound packs.
fn damaged_packs_fail_alone(trial: &mut Trial) {
    trial.create("t", "");
    trial.write_packs("t", 0..1100);
    // A node keeps the indexes that it has read.
    trial.cluster.stop(0);
    let (packs, objects) = (trial.store.packs(), trial.store.objects.clone());
    let sound = Vec::from_iter(packs.iter().map(|(name, bytes)| objects.read(name, 0, *bytes as usize).unwrap()));
    let flipped = |pack: usize, at: usize| Some([&sound[pack][..at], &[sound[pack][at] ^ 1], &sound[pack][at + 1..]].concat());
    let damages = [
        (1, flipped(1, 5000)),
        (3, Some(sound[3][..5000].to_vec())),
        (5, Some(sound[6].clone())),
        (7, None),
        // The newest index, through which all other packs are found.
        (10, flipped(10, 30)),
    ];
    for (pack, damaged) in &damages {
        let name = &packs[*pack].0;
        damaged.as_ref().map_or_else(|| objects.remove(name), |bytes| objects.write(name, bytes, false)).unwrap();
    }
    trial.spawn(0);
    for (pack, offset) in (0..1100).step_by(BATCH as usize).enumerate() {
        if damages.iter().any(|(damaged, _)| *damaged == pack) {
            assert_eq!(failure_at(trial, "t", offset + 7), STORAGE_ERROR, "pack {pack}");
        } else {
            trial.read("t", offset..offset + BATCH);
        }
    }
    assert_eq!(block_on(list_offset(&trial.client, "t", trial.old_ms + 750)), Err(STORAGE_ERROR));
    assert_eq!(trial.offset("t", trial.old_ms + 850), 850);
    // Health names the first of them.
    for (pack, _) in &damages {
        let name = &packs[*pack].0;
        wait_for_trouble(&mut trial.cluster, name);
        objects.write(name, &sound[*pack], false).unwrap();
    }
    trial.wait_for_health();
    trial.read("t", 0..1100);
}

/// Fetches until the broker answers with an error. Records fail the trial.
#[track_caller]
fn failure_at(trial: &mut Trial, topic: &str, offset: i64) -> Failed {
    trial.retry(async |client| match client.fetch_within(topic, 0, offset, Duration::from_millis(50)).await {
        Ok(fetched) => {
            assert!(fetched.records.is_empty(), "offset {offset} is answered with {}", fetched.records[0].0);
            Err(Failed::TimedOut)
        }
        Err(failed @ (Failed::Refused(ErrorCode::NotLeaderOrFollower) | Failed::Closed | Failed::TimedOut)) => Err(failed),
        Err(failed) => Ok(failed),
    })
}

fn another_store_is_an_outage(trial: &mut Trial, url: &str, reason: &str) {
    trial.cluster.stop(0);
    trial.cluster.expect_errors(&[reason]);
    let right = std::mem::replace(&mut trial.store.address.url, url.to_owned());
    trial.cluster.arguments = arguments(&trial.store);
    trial.spawn(0);
    wait_for_trouble(&mut trial.cluster, reason);
    assert_eq!(failure_at(trial, "t", 0), STORAGE_ERROR);
    assert_eq!(trial.offset("t", EARLIEST), 0);
    trial.store.address.url = right;
    trial.cluster.arguments = arguments(&trial.store);
}

/// Adds a pack to `t`.
fn another_marker_is_an_outage(trial: &mut Trial) {
    trial.cluster.stop(0);
    let objects = trial.store.objects.clone();
    let own = objects.read(MARKER, 0, MARKER_BYTES).unwrap();
    let other = String::from_utf8(own.clone()).unwrap().replace("cluster=", "cluster=other-");
    objects.write(MARKER, other.as_bytes(), false).unwrap();
    trial.cluster.expect_errors(&["belongs to cluster other-"]);
    trial.spawn(0);
    trial.write("t", 1100, trial.old_ms);
    wait_for_trouble(&mut trial.cluster, "belongs to cluster other-");
    trial.read("t", 1000..1200);
    assert_eq!((trial.store.packs().len(), trial.offset("t", EARLIEST_LOCAL)), (11, 1100));
    objects.write(MARKER, &own, false).unwrap();
    trial.wait_for_offset("t", EARLIEST_LOCAL, 1200);
    trial.wait_for_health();
}

fn keys_are_replaced_without_a_restart(trial: &mut Trial) {
    trial.create("k", "");
    trial.write_packs("k", 0..100);
    trial.cluster.expect_errors(&["HTTP 403"]);
    trial.store.set_keys((KEYS[0].0, "wrong-s3cret"));
    let said = wait_for_trouble(&mut trial.cluster, "HTTP 403");
    trial.write("k", 100, trial.old_ms);
    assert_eq!(failure_at(trial, "k", 0), STORAGE_ERROR);
    assert_eq!(trial.offset("k", LATEST_TIERED), 99);
    trial.store.set_keys(KEYS[1]);
    trial.wait_for_offset("k", EARLIEST_LOCAL, 200);
    trial.read("k", 0..200);
    trial.wait_for_health();
    for text in [said, trial.cluster.log(0), trial.run("config list broker")] {
        assert!(!text.contains("s3cret") && !text.contains("X-Amz-"), "{text}");
    }
}

fn local_partitions_do_not_wait_for_the_store(trial: &mut Trial) {
    for topic in ["remote", "local"] {
        trial.create(topic, "");
        trial.write_packs(topic, 0..100);
    }
    trial.store.gate.is_shut.store(true, SeqCst);
    trial.write_local("local", 100);
    let topics = [("remote", 0), ("local", 100)].map(|(topic, offset)| {
        let part = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        FetchTopic::default().with_topic(text(topic).into()).with_partitions(vec![part])
    });
    // A fetch that waited for the store or for its own limit would outlast the client's patience.
    let request = FetchRequest::default().with_max_wait_ms(600_000).with_min_bytes(1).with_max_bytes(1 << 20).with_topics(topics.into());
    let response = block_on(trial.client.call(&trial.cluster.address(0), 12, &request, RESPONSE)).unwrap();
    let has_records = response.responses.iter().map(|topic| {
        let part = &topic.partitions[0];
        checked(part.error_code).map(|()| part.records.as_ref().is_some_and(|records| !records.is_empty()))
    });
    assert_eq!(Vec::from_iter(has_records), [Ok(false), Ok(true)]);
    trial.store.gate.is_shut.store(false, SeqCst);
    trial.read("remote", 0..100);
}

#[test]
fn a_copy_of_a_stopped_node_only_reads_the_store() {
    let mut trial = Trial::start(Store::directory, 1);
    for topic in ["trimmed", "deleted"] {
        trial.create(topic, "");
        trial.write_packs(topic, 0..300);
    }
    trial.cluster.stop(0);
    let content = |store: &Store| (store.packs(), store.objects.read(MARKER, 0, MARKER_BYTES).unwrap());
    let before = content(&trial.store);

    let mut copy = Cluster::empty(CORELINE);
    copy.arguments = arguments(&trial.store);
    copy.expect_errors(&["is a copy"]);
    let node = copy.add();
    assert!(Command::new("cp").arg("-a").args([trial.cluster.data_dir(0), copy.data_dir(node)]).status().unwrap().success());
    copy.spawn(node);
    wait_for_trouble(&mut copy, "is a copy");
    assert_eq!(records(&copy, "trimmed").len(), 300);
    run(&copy, "topic alter trimmed --set local.retention.ms=1");
    produce(&copy, "trimmed", 0..100);
    run(&copy, "topic trim trimmed -o 250");
    run(&copy, "topic delete deleted");
    // An original would have begun to remove objects by then.
    sleep(LEASE * 2 * WATCHED_PERIODS);
    assert!(!report_of(&copy, node).unwrap().may_remove);
    assert_eq!(content(&trial.store), before);

    trial.spawn(0);
    trial.read("trimmed", 0..300);
    trial.read("deleted", 0..300);
    trial.run("topic delete deleted");
    trial.wait_for_packs(3);
}
