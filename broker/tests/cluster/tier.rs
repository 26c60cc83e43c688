//! Trials of tiered storage as clients see it, with a directory and with a bucket: reads, offsets, retention, transactions, new replicas.

use coreline_testkit::client::{Failed, checked, text};
use coreline_testkit::needs;
use coreline_testkit::transactor::Transactor;
use coreline_wire::ErrorCode;
use futures_lite::future::block_on;
use kafka_protocol::messages::DescribeProducersRequest;
use kafka_protocol::messages::describe_producers_request::TopicRequest;

use crate::tier_store::Store;
use crate::tier_trial::{
    BATCH, EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, HOUR_MS, LATEST, LATEST_TIERED, MAX_TIMESTAMP, RESPONSE, Trial, metric,
};

/// Changes settings of the topic `t`, and returns the number of records that the command says it deletes.
fn deleted_by(trial: &Trial, change: &str) -> serde_json::Value {
    let rows: serde_json::Value = serde_json::from_str(&trial.run(&format!("topic alter t {change} --execute --json"))).unwrap();
    rows[0]["deletes"]["records"].clone()
}

#[test]
fn a_directory_keeps_records_from_upload_to_deletion() {
    from_upload_to_deletion(Trial::start(Store::directory, 1));
}

#[test]
fn a_bucket_keeps_records_from_upload_to_deletion() {
    needs!("weed", "curl");
    from_upload_to_deletion(Trial::start(Store::bucket, 1));
}

fn from_upload_to_deletion(mut trial: Trial) {
    let ends =
        |trial: &mut Trial| [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD, LATEST].map(|at| trial.offset("t", at));
    trial.create("t", "");
    assert_eq!(ends(&mut trial), [0, 0, -1, -1, 0]);
    // The last four packs are five hours younger than the first six, and the last but one has the largest timestamp.
    trial.write_packs("t", 0..600);
    let older_ms = trial.old_ms;
    trial.old_ms += 5 * HOUR_MS;
    trial.write_packs("t", 600..900);
    trial.write("t", 900, trial.old_ms);
    trial.wait_for_offset("t", EARLIEST_LOCAL, 1000);
    assert_eq!(trial.offset("t", MAX_TIMESTAMP), 899);
    trial.write_local("t", 1000);
    assert_eq!(trial.store.packs().len(), 10);

    let check = |trial: &mut Trial| {
        assert_eq!(ends(trial), [0, 1000, 999, 1000, 1100]);
        let times = [0, older_ms + 257, older_ms + HOUR_MS, trial.old_ms + 899, trial.old_ms + HOUR_MS, i64::MAX, MAX_TIMESTAMP];
        assert_eq!(times.map(|at| trial.offset("t", at)), [0, 257, 600, 899, 1000, -1, 1099]);
        trial.read("t", 437..1100);
        trial.read("t", 0..1100);
    };
    check(&mut trial);
    trial.cluster.kill(&[0]);
    trial.spawn(0);
    // The kill may have come before the local start was saved.
    trial.wait_for_offset("t", EARLIEST_LOCAL, 1000);
    check(&mut trial);

    // DeleteRecords, to the middle of a pack.
    trial.run("topic trim t -o 250");
    assert_eq!([EARLIEST, 0].map(|at| trial.offset("t", at)), [250, 250]);
    assert_eq!(block_on(trial.client.fetch("t", 0, 249)).err(), Some(Failed::Refused(ErrorCode::OffsetOutOfRange)));
    trial.wait_for_packs(8);
    trial.read("t", 250..1100);

    assert_eq!(deleted_by(&trial, "--set retention.ms=8h"), 350);
    trial.wait_for_offset("t", EARLIEST, 600);
    trial.wait_for_packs(4);

    // A batch has 11 kB. As in Kafka at least the limit stays: the local batch and two packs.
    assert_eq!(deleted_by(&trial, "--set retention.bytes=28000"), 200);
    trial.wait_for_offset("t", EARLIEST, 800);
    trial.wait_for_packs(2);
    trial.read("t", 800..1100);
    assert_eq!(ends(&mut trial), [800, 1000, 999, 1000, 1100]);

    assert_eq!(deleted_by(&trial, "--set remote.storage.enable=false --set remote.log.delete.on.disable=true"), 200);
    trial.wait_for_packs(0);
    assert_eq!(ends(&mut trial), [1000, 1000, -1, -1, 1100]);
    trial.read("t", 1000..1100);

    transactions_are_read_as_they_have_ended(&mut trial);
    trial.run("topic delete x");
    trial.wait_for_packs(0);
    trial.wait_for_health();
}

fn transactions_are_read_as_they_have_ended(trial: &mut Trial) {
    trial.create("x", "");
    trial.run("topic alter x --set local.retention.ms=1");
    let [mut first, mut second] = [false, true].map(|is_tv2| {
        let id = format!("producer-{is_tv2}");
        Transactor::start(&trial.cluster.sockets, &id, is_tv2, 600_000).unwrap()
    });
    first.write("x", 0, "aborted").unwrap();
    second.write("x", 0, "one").unwrap();
    first.end(false).unwrap();
    let open_at = first.write_record("x", 0, None, Some("aborted later")).unwrap();
    second.end(true).unwrap();
    second.write("x", 0, "two").unwrap();
    second.end(true).unwrap();
    trial.wait_for_offset("x", LATEST, 7);
    assert!(trial.offset("x", LATEST_TIERED) < open_at, "an open transaction is uploaded");
    first.end(false).unwrap();
    trial.wait_for_offset("x", EARLIEST_LOCAL, 8);
    assert_eq!(trial.run("consume x -e -X isolation.level=read_committed"), "one\ntwo\n");
    assert_eq!(trial.run("consume x -e -X isolation.level=read_uncommitted"), "aborted\none\naborted later\ntwo\n");
}

#[test]
#[ignore = "long: the simulation has its twin, `a_new_replica_copies_only_the_local_part`"]
fn a_new_replica_copies_only_the_local_part_and_knows_the_producers() {
    let mut trial = Trial::start(Store::directory, 3);
    for topic in ["t", "remote"] {
        trial.create(topic, "-r 1");
    }
    trial.write_packs("t", 0..1000);
    trial.write_local("t", 1000);
    trial.write_packs("remote", 0..200);

    let new = (trial.cluster.leader("t", 0) + 1) % 3;
    trial.move_to("t", new);
    let received = metric(&trial.cluster, new, "coreline_replication_received_bytes_total");
    assert!((10_000..50_000).contains(&received), "{received} bytes for one batch of 11 kB");
    assert_eq!([EARLIEST, EARLIEST_LOCAL].map(|at| trial.offset("t", at)), [0, 1000]);
    trial.read("t", 0..1100);

    // This replica gets no batch at all, so only a pack can tell it of the producer.
    let new = (trial.cluster.leader("remote", 0) + 1) % 3;
    trial.move_to("remote", new);
    let asked = TopicRequest::default().with_name(text("remote").into()).with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![asked]);
    let leader = trial.cluster.address(new);
    trial.retry(async |client| {
        let response = client.call(&leader, 0, &request, RESPONSE).await?;
        let partition = &response.topics[0].partitions[0];
        checked(partition.error_code)?;
        partition.active_producers.first().map(drop).ok_or(Failed::TimedOut)
    });
    trial.write("remote", BATCH, trial.old_ms + BATCH);
    trial.write_packs("remote", 200..300);
    trial.read("remote", 0..300);
}
