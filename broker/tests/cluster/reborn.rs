//! A topic is deleted and restored under its old id while a disk or a node with its earlier life is away.

use std::fs;
use std::path::Path;
use std::process::Command;

use coreline_testkit::client::text;
use coreline_testkit::frames::{ask, connect};
use coreline_testkit::nodes::Cluster;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use serde_json::Value;

use crate::CORELINE;
use crate::backup::{attempt, produce, records, run, single, start};
use crate::catch_up::catch_up;

/// A cluster that has a backup of the topic `t` with two partitions, and the place of that.
fn backed_up() -> (Cluster, String) {
    let source = single();
    let place = source.data_dir(0).with_file_name("backups").display().to_string();
    run(&source, "topic create t -p 2");
    produce(&source, "t", 0..10);
    run(&source, &format!("backup create {place}"));
    (source, place)
}

#[test]
fn neither_records_nor_offsets_return_with_a_disk_that_has_missed_the_deletion() {
    let (source, place) = backed_up();
    let restore = format!("backup restore {place}");
    let mut node = Cluster::empty(CORELINE);
    node.add();
    let [second, away] = ["second", "away"].map(|name| node.data_dir(0).with_extension(name));
    node.arguments = vec![format!("--data-dir={}", second.display()), "--set=offsets.topic.num.partitions=2".to_owned()];
    start(&mut node);
    run(&node, &restore);
    run(&node, "topic add-partitions t --to 4");
    produce(&node, "t", 100..200);
    // These names are in different partitions of the offsets topic.
    let groups = ["a", "b"];
    for group in groups {
        run(&node, &format!("offsets commit {group} t:0=3"));
    }
    node.kill(&[0]);

    // The second disk gets all partitions, and leaves with them.
    for folder in fs::read_dir(node.data_dir(0).join("topics")).unwrap().map(Result::unwrap) {
        fs::rename(folder.path(), second.join("topics").join(folder.file_name())).unwrap();
    }
    start(&mut node);
    node.stop(0);
    fs::rename(&second, &away).unwrap();
    node.expect_errors(&["is offline", "cannot read a partition of a coordinator's topic"]);
    node.spawn(0);
    node.wait_for("the deletion", |node| attempt(node, "topic delete t"));
    for line in [format!("{restore} --dry-run"), restore.clone()] {
        let refusal = attempt(&node, &line).unwrap_err();
        assert!(refusal.contains(&format!("{} of node", second.display())), "{refusal}");
    }
    assert!(attempt(&node, "topic describe t").is_err(), "the refusal has come after the work");
    node.stop(0);

    fs::rename(&away, &second).unwrap();
    start(&mut node);
    run(&node, &restore);
    run(&node, "topic add-partitions t --to 4");
    for _ in 0..2 {
        assert_eq!(records(&node, "t"), records(&source, "t"));
        for group in groups {
            assert!(!attempt(&node, &format!("offsets get -g {group}")).unwrap_or_default().contains('3'));
        }
        node.kill(&[0]);
        start(&mut node);
    }
}

#[test]
fn an_old_copy_of_one_disk_of_a_node_that_runs_alone_brings_no_deleted_topic() {
    let (source, place) = backed_up();
    let restore = format!("backup restore {place}");
    let mut node = Cluster::empty(CORELINE);
    node.add();
    let [second, copy] = ["second", "copy"].map(|name| node.data_dir(0).with_extension(name));
    node.arguments = vec![format!("--data-dir={}", second.display())];
    start(&mut node);
    run(&node, &restore);
    produce(&node, "t", 100..200);
    node.stop(0);
    // The copy gets both partitions of the first life, and the first disk both of the second.
    let gather = |node: &mut Cluster, from: &Path, to: &Path| {
        for folder in fs::read_dir(from.join("topics")).unwrap().map(Result::unwrap) {
            fs::rename(folder.path(), to.join("topics").join(folder.file_name())).unwrap();
        }
        start(node);
        node.stop(0);
    };
    let first = node.data_dir(0);
    gather(&mut node, &first, &second);
    assert!(Command::new("cp").arg("-a").args([&second, &copy]).status().unwrap().success());
    start(&mut node);
    run(&node, "topic delete t");
    run(&node, &restore);
    node.stop(0);
    gather(&mut node, &second, &first);

    fs::remove_dir_all(&second).unwrap();
    fs::rename(&copy, &second).unwrap();
    for _ in 0..2 {
        start(&mut node);
        assert_eq!(records(&node, "t"), records(&source, "t"));
        node.stop(0);
    }
    assert_eq!(fs::read_dir(second.join("lost")).unwrap().count(), 2);
}

#[test]
fn a_node_without_a_replica_of_the_new_topic_is_waited_for_too() {
    let (source, place) = backed_up();
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.wait_for("the first restore", |cluster| attempt(cluster, &format!("backup restore {place} --replicas 3")));
    catch_up(&cluster);
    produce(&cluster, "t", 100..200);
    let id = cluster.id(2);
    cluster.stop(2);
    run(&cluster, "topic delete t");
    catch_up(&cluster);
    let restore = format!("backup restore {place} --replicas 1");
    // On a busy machine, the short time may be over before the command has come so far.
    cluster.wait_for("the refusal", |cluster| {
        let refusal = attempt(cluster, &format!("{restore} --timeout 1s")).unwrap_err();
        if refusal.contains(&format!("Node {id} has to run")) { Ok(()) } else { Err(refusal) }
    });

    cluster.spawn(2);
    run(&cluster, &restore);
    catch_up(&cluster);
    run(&cluster, &format!("cluster move t --to {id} --wait=60s"));
    assert_eq!(records(&cluster, "t"), records(&source, "t"));
}

#[test]
fn a_volume_that_returns_in_place_of_its_stand_in_brings_no_deleted_topic() {
    return_in_place_of_a_stand_in(|_| ());
}

#[test]
#[ignore = "long: it writes 2,100 entries to the metadata log"]
fn nor_does_it_when_a_snapshot_has_replaced_the_second_creation() {
    return_in_place_of_a_stand_in(|cluster| {
        // A volume that an earlier release has used last has no stamp.
        fs::remove_file(cluster.data_dir(2).with_extension("volume").join("lives")).unwrap();
        // A snapshot is made every 1,000 entries, and the 1,000 before it stay in the log.
        let controller = cluster.controller();
        let mut stream = connect(cluster.address(controller).parse().unwrap());
        for number in 0..2_100 {
            let setting = AlterableConfig::default().with_name(text("max.message.bytes"));
            let setting = setting.with_value(Some(text(&(1_000_000 + number).to_string())));
            let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name(text("t")).with_configs(vec![setting]);
            let response = ask(&mut stream, 1, &IncrementalAlterConfigsRequest::default().with_resources(vec![topic]));
            assert_eq!(response.responses[0].error_code, 0);
        }
    });
}

fn return_in_place_of_a_stand_in(meanwhile: impl Fn(&mut Cluster)) {
    let (source, place) = backed_up();
    let restore = format!("backup restore {place} --replicas 3");
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.wait_for("the first restore", |cluster| attempt(cluster, &restore));
    catch_up(&cluster);
    produce(&cluster, "t", 100..120);
    let id = cluster.id(2);
    let volume = cluster.data_dir(2).with_extension("volume");
    cluster.stop(2);
    fs::rename(cluster.data_dir(2), &volume).unwrap();
    cluster.spawn(2);
    cluster.wait_until_whole();
    run(&cluster, "topic delete t");
    catch_up(&cluster);
    run(&cluster, &restore);
    catch_up(&cluster);
    produce(&cluster, "t", 200..300);
    let expected = records(&cluster, "t");
    assert_eq!(expected.len(), records(&source, "t").len() + 100);
    meanwhile(&mut cluster);

    cluster.stop(2);
    cluster.wipe(2);
    fs::rename(&volume, cluster.data_dir(2)).unwrap();
    cluster.spawn(2);
    cluster.wait_until_whole();
    let others = [0, 1].map(|node| cluster.id(node));
    run(&cluster, &format!("cluster move t:0 --to {id},{},{} --wait=60s", others[0], others[1]));
    cluster.wait_for("the returned node to lead", |cluster| {
        attempt(cluster, "cluster elect")?;
        let topics: Value = serde_json::from_str(&attempt(cluster, "topic describe t --json")?).unwrap();
        if topics[0]["partitions"][0]["leader"] == id { Ok(()) } else { Err(topics.to_string()) }
    });
    assert_eq!(records(&cluster, "t"), expected);
    assert!(cluster.data_dir(2).join("lost").exists());
}
