//! Long trials of tiered storage: a store that hangs, and the loss of a controller or of all replicas. `figures.rs` measures.

mod figures;

use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use coreline_testkit::client::{Client, Failed};
use coreline_testkit::needs;
use coreline_testkit::sockets::sleep;
use coreline_testkit::transactor::Transactor;
use futures_lite::future::block_on;

use crate::backup::attempt;
use crate::tier_store::Store;
use crate::tier_trial::{BATCH, EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, Trial, report_of, wait_for_trouble};
use crate::times::judge;

#[test]
#[ignore = "long: the store hangs for two minutes"]
fn a_store_that_hangs_holds_up_only_its_readers() {
    needs!("weed", "curl");
    let mut trial = Trial::start(Store::bucket, 1);
    trial.cluster.expect_errors(&["tiered storage: "]);
    trial.create("t", "");
    trial.write_packs("t", 0..500);
    trial.store.gate.is_shut.store(true, SeqCst);
    let (began, mut end, mut writes, mut errors) = (Instant::now(), 500, Vec::new(), 0);
    let mut stop = None;
    while began.elapsed() < Duration::from_secs(120) {
        let sent = Instant::now();
        trial.write("t", end, trial.old_ms + end);
        writes.push(sent.elapsed());
        trial.read("t", end..end + BATCH);
        end += BATCH;
        match block_on(trial.client.fetch_within("t", 0, 0, Duration::from_millis(200))) {
            Ok(fetched) => assert!(fetched.records.is_empty()),
            Err(failed) => {
                assert!(failed.is_retriable(), "{failed:?}");
                errors += 1;
                sleep(Duration::from_millis(200));
            }
        }
        if stop.is_none() && began.elapsed() > Duration::from_secs(70) {
            wait_for_trouble(&mut trial.cluster, "s3://bucket");
            stop = Some(trial.cluster.stop(0));
            trial.spawn(0);
            assert_eq!([EARLIEST, EARLIEST_LOCAL].map(|at| trial.offset("t", at)), [0, 500]);
        }
    }
    assert!(errors > 0, "the reader was never told of the outage");
    judge("a produce request while the store hangs", writes, Duration::from_secs(1));
    judge("a stop while the store hangs", Vec::from_iter(stop), Duration::from_secs(10));
    trial.store.gate.is_shut.store(false, SeqCst);
    let reopened = Instant::now();
    trial.wait_for_offset("t", EARLIEST_LOCAL, end);
    judge("uploads after the store has hung", vec![reopened.elapsed()], Duration::from_secs(30));
    trial.read("t", 0..end);
    trial.wait_for_health();
}

#[test]
#[ignore = "long: it waits for an outage, an election and two passes over the folder"]
fn a_topic_that_is_deleted_during_an_outage_leaves_no_object() {
    needs!("weed", "curl");
    let mut trial = Trial::start(Store::bucket, 3);
    let [kept, both] = ["kept", "deleted"].map(|topic| {
        trial.create(topic, "");
        trial.write_packs(topic, 0..300);
        trial.store.packs()
    });
    // The upload of this batch may be under way when the gate shuts, and then arrives after the deletion.
    trial.write("deleted", 300, trial.old_ms);
    trial.store.gate.is_shut.store(true, SeqCst);
    wait_for_trouble(&mut trial.cluster, "s3://bucket");
    trial.run("topic delete deleted");
    let controller = trial.cluster.controller();
    trial.cluster.kill(&[controller]);
    let next = trial.cluster.controller();
    assert!(trial.store.packs().len() >= both.len());
    trial.store.gate.is_shut.store(false, SeqCst);
    trial.wait_for_packs(kept.len());
    trial.cluster.wait_for("the end of the tier", |cluster| match report_of(cluster, next)? {
        report if report.dropped.is_empty() && report.topics.len() == 1 => Ok(()),
        report => Err(format!("{report:?}")),
    });
    assert_eq!(trial.store.packs(), kept);
    trial.spawn(controller);
    trial.read("kept", 0..300);
    trial.wait_for_health();
}

#[test]
#[ignore = "long: it runs five nodes for each store"]
fn uploaded_records_outlive_all_replicas() {
    needs!("weed", "curl");
    for store in [Store::directory, Store::bucket] {
        lose_all_replicas(Trial::start(store, 5));
    }
}

fn lose_all_replicas(mut trial: Trial) {
    // Five voters keep their majority without the two nodes of the topic.
    trial.cluster.wait_for("five voters", |cluster| attempt(cluster, "cluster quorum voters 5"));
    trial.create("t", "-r 2 -c segment.ms=1");
    let ids = [3, 4].map(|node| trial.cluster.id(node));
    trial.run(&format!("cluster move t --to {},{} --wait=50s", ids[0], ids[1]));
    trial.write_packs("t", 0..500);
    // Each batch has a segment of its own, so the tier ends between the last record and the marker of an aborted transaction.
    let mut producer = Transactor::start(&trial.cluster.sockets, "producer", true, 600_000).unwrap();
    for (value, commits) in [("committed", true), ("aborted", false)] {
        sleep(Duration::from_millis(10));
        producer.write("t", 0, value).unwrap();
        sleep(Duration::from_millis(10));
        producer.end(commits).unwrap();
    }
    trial.wait_for_offset("t", LATEST_TIERED, 502);
    let mut client = Client::new(&trial.cluster.sockets);
    trial.cluster.wait_for("five voters", |cluster| match block_on(client.quorum(&cluster.address(0))) {
        Ok(quorum) if quorum.current_voters.len() == 5 => Ok(()),
        other => Err(format!("{other:?}")),
    });

    trial.cluster.kill(&[3, 4]);
    for node in [3, 4] {
        trial.cluster.wipe(node);
        trial.cluster.spawn(node);
    }
    trial.cluster.wait_for("an unclean election", |cluster| {
        let said = attempt(cluster, "cluster elect t --unclean --execute --json")?;
        if said.contains("\"elected\"") { Ok(()) } else { Err(said) }
    });
    trial.cluster.wait_until_whole();
    trial.wait_for_offset("t", LATEST, 504);
    trial.read("t", 0..500);
    let committed = trial.run("consume t -e -X isolation.level=read_committed");
    let expected = String::from_iter((0..500).map(|offset| format!("{offset:0100}\n"))) + "committed\n";
    assert_eq!(committed, expected);
    // The new leader knows the producer's last batch from a pack.
    trial.write("t", 400, trial.old_ms + 400);
    trial.cluster.try_coreline(0, &["produce", "t"], "new\n").unwrap();
    assert_eq!(trial.run("consume t -e -X isolation.level=read_committed"), expected + "new\n");
    trial.retry(async |client| client.fetch("t", 0, 504).await?.records.first().map(drop).ok_or(Failed::TimedOut));
}
