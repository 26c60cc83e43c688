//! Tests of a quorum with one voter on a real disk: first start, restarts, snapshots, and replay to the same image.

use std::path::Path;
use std::time::{Duration, Instant};

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::schemas::{SchemaRecord, StoredSchema, VersionEntry};
use coreline_metadata::{MetadataDelta, MetadataImage};
use coreline_registry::{Schema, SchemaType};
use coreline_storage::io::{DirectDisk, Disk};
use coreline_wire::ids::BrokerId;
use openraft::AsyncRuntime;

use super::driver::{MetadataLog, QuorumConfig, QuorumError, QuorumHandle};
use super::runtime::QuorumRuntime;
use crate::controller::testing::World;
use crate::controller::{ControllerRequest, NewTopic};

async fn start(root: &Path, config: QuorumConfig) -> Result<QuorumHandle<DirectDisk>, QuorumError> {
    let disk = DirectDisk::open(root).await.expect("the disk opens");
    QuorumHandle::start(disk, &root.join("quorum"), config).await
}

/// Compares two images without their log position and controller id.
fn same(a: &MetadataImage, b: &MetadataImage) -> bool {
    a.content() == b.content()
}

#[test]
fn a_quorum_of_one_is_founded_and_found_again() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::with_topics(&["a", "b.c"]);
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 1)).await.expect("founded");
        assert_eq!(quorum.image().controller_id, BrokerId::new(1));
        for records in &world.history {
            quorum.submit(records.clone()).await.expect("committed");
        }
        assert!(same(&quorum.image(), &world.image));
        let delta = quorum.take_delta();
        assert_eq!(delta, MetadataDelta { controller_changed: true, ..MetadataDelta::full(&world.image) });
        assert!(quorum.take_delta().is_empty());
        quorum.shutdown().await;
        assert!(matches!(quorum.submit(vec![]).await, Err(QuorumError::Stopped)));
    });
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 2)).await.expect("found again");
        assert!(same(&quorum.image(), &world.image));
        let decision = world.decide(&ControllerRequest::CreateTopics { topics: vec![NewTopic::with_defaults("c")], validate_only: false });
        world.apply(&decision.records);
        quorum.submit(decision.records).await.expect("committed");
        assert!(same(&quorum.image(), &world.image));
        // No shutdown, as in a power cut.
    });
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 3)).await.expect("found again");
        assert!(same(&quorum.image(), &world.image));
        quorum.shutdown().await;
    });
}

#[test]
fn a_large_batch_is_applied_in_turns_and_seen_at_once() {
    const PARTITIONS: usize = 5_000;
    let root = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new();
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 1)).await.expect("founded");
        quorum.submit(world.history[0].clone()).await.expect("committed");
        let _ = quorum.take_delta();
        let topic = NewTopic { partitions: PARTITIONS as i32, replication_factor: 1, ..NewTopic::with_defaults("wide") };
        let decision = world.decide(&ControllerRequest::CreateTopics { topics: vec![topic], validate_only: false });
        let change = world.apply(&decision.records);
        let disk = DirectDisk::open(root.path()).await.expect("the disk opens");
        let state = quorum.state();
        // Checks the image on every turn of the executor until the topic exists.
        let looking = coreline_reactor::spawn(async move {
            let mut looks = 0;
            loop {
                let image = state.image();
                match image.partition_count() {
                    0 => looks += 1,
                    PARTITIONS => break looks,
                    some => panic!("an image with only {some} of {PARTITIONS} partitions is visible"),
                }
                assert!(image.topic_by_name("wide").is_none(), "the topic is visible without its partitions");
                disk.sleep(Duration::ZERO).await;
            }
        });
        quorum.submit(decision.records).await.expect("committed");
        assert!(same(&quorum.image(), &world.image));
        assert_eq!(quorum.take_delta(), change);
        let looks = looking.await;
        assert!(looks >= PARTITIONS / 512, "the image was checked only {looks} times meanwhile");
        quorum.shutdown().await;
    });
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 2)).await.expect("found again");
        assert!(same(&quorum.image(), &world.image));
        quorum.shutdown().await;
    });
}

#[test]
fn another_node_s_directory_is_refused() {
    let root = tempfile::tempdir().expect("a temporary directory");
    QuorumRuntime::run(async {
        start(root.path(), QuorumConfig::new(BrokerId::new(1), 1)).await.expect("founded").shutdown().await;
        let error = start(root.path(), QuorumConfig::new(BrokerId::new(2), 2)).await.err().expect("refused").to_string();
        assert!(error.ends_with("/quorum belongs to node 1, this node is node 2"), "{error}");
    });
}

#[test]
fn snapshots_bound_the_log_and_give_the_same_image() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let config = |salt| QuorumConfig { snapshot_entries: 20, ..QuorumConfig::new(BrokerId::new(1), salt) };
    let mut world = World::new();
    QuorumRuntime::run(async {
        let quorum = start(root.path(), config(1)).await.expect("founded");
        quorum.submit(world.history[0].clone()).await.expect("committed");
        for n in 0..100 {
            let topic = NewTopic { partitions: 3, replication_factor: 1, ..NewTopic::with_defaults(&format!("t{n}")) };
            let decision = world.decide(&ControllerRequest::CreateTopics { topics: vec![topic], validate_only: false });
            world.apply(&decision.records);
            quorum.submit(decision.records).await.expect("committed");
        }
        let last = quorum.state().last_applied().expect("much was applied").index;
        quorum.wait_for_snapshot(last - 20, Duration::from_secs(30)).await.expect("a snapshot was made");
        let kept = quorum.log().with(|content| content.entries.len());
        assert!(kept <= 21, "{kept} entries are kept beside a snapshot every 20");
        quorum.shutdown().await;
    });
    QuorumRuntime::run(async {
        let quorum = start(root.path(), config(2)).await.expect("from snapshot and log");
        assert!(same(&quorum.image(), &world.image));
        quorum.snapshot_of_all().await.expect("a snapshot of everything");
        assert_eq!(quorum.log().with(|content| content.entries.len()), 0);
        quorum.shutdown().await;
    });
    QuorumRuntime::run(async {
        let quorum = start(root.path(), config(3)).await.expect("from the snapshot alone");
        assert!(same(&quorum.image(), &world.image));
        quorum.submit(vec![]).await.expect("the node leads");
        quorum.shutdown().await;
    });
    // A purged log without its snapshots is refused.
    for generation in ["metadata.a", "metadata.b"] {
        let _ = std::fs::remove_file(root.path().join("quorum").join(generation));
    }
    QuorumRuntime::run(async {
        let error = start(root.path(), config(4)).await.err().expect("refused").to_string();
        assert!(error.contains("the metadata log begins after entry"), "{error}");
    });
}

#[test]
fn a_snapshot_with_many_schemas_is_encoded_again_when_it_is_needed() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let schema = StoredSchema::unparsed(Schema::new(SchemaType::Avro, "x".repeat(300_000)));
    let entry = VersionEntry { id: 1, is_deleted: false, registered_ms: 0 };
    let added = [SchemaRecord::Schema { id: 1, schema: schema.into() }, SchemaRecord::Version { subject: "s".into(), number: 1, entry }];
    let removed = SchemaRecord::RemoveVersion { subject: "s".into(), number: 1 };
    let written = QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 1)).await.expect("founded");
        quorum.submit(added.map(MetadataRecord::Schema).to_vec()).await.expect("committed");
        quorum.snapshot_of_all().await.expect("a snapshot of everything");
        let written = super::state_machine::store(&quorum.image(), &quorum.state().meta());
        quorum.submit(vec![MetadataRecord::Schema(removed)]).await.expect("committed");
        assert!(quorum.snapshots.newest().await.is_some_and(|newest| newest.snapshot == written), "a later change is not in it");
        quorum.shutdown().await;
        written
    });
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 2)).await.expect("from snapshot and log");
        let newest = async || quorum.snapshots.newest().await.expect("there is one").snapshot;
        let [first, second, third] = [newest().await, newest().await, newest().await];
        assert!(first == written && second == written);
        assert!(first.as_ptr() != second.as_ptr() && second.as_ptr() == third.as_ptr(), "only the second encoding is kept");
        quorum.shutdown().await;
    });
}

#[test]
fn a_lost_log_beside_a_snapshot_is_refused() {
    let root = tempfile::tempdir().expect("a temporary directory");
    QuorumRuntime::run(async {
        let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), 1)).await.expect("founded");
        quorum.submit(World::new().history[0].clone()).await.expect("committed");
        quorum.snapshot_of_all().await.expect("made");
        quorum.shutdown().await;
    });
    for entry in std::fs::read_dir(root.path().join("quorum")).expect("lists") {
        let path = entry.expect("an entry").path();
        if path.extension().is_some_and(|ext| ext == "log") {
            std::fs::remove_file(path).expect("removed");
        }
    }
    QuorumRuntime::run(async {
        let error = start(root.path(), QuorumConfig::new(BrokerId::new(1), 2)).await.err().expect("refused").to_string();
        assert!(error.contains("the log files were lost"), "{error}");
    });
}

#[test]
#[ignore = "measured: it judges only a time"]
fn a_start_takes_milliseconds() {
    let root = tempfile::tempdir().expect("a temporary directory");
    QuorumRuntime::run(async {
        for salt in 0..3 {
            let begin = Instant::now();
            let quorum = start(root.path(), QuorumConfig::new(BrokerId::new(1), salt)).await.expect("starts");
            coreline_testkit::speed::judge("a start of the quorum", vec![begin.elapsed()], Duration::from_secs(2));
            quorum.shutdown().await;
        }
    });
}
