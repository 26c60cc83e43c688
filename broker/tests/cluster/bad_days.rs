//! Trials of accidents that need an operator. Each does what the messages advise, and must end with all records.

use std::fs;

use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::backup::{attempt, files, produce, records, run};
use crate::catch_up::catch_up;
use crate::page::{steps, wait_for_finding};

/// Three nodes, and the keys below 100 in the three partitions of `t`.
fn with_records() -> Cluster {
    let mut cluster = Cluster::start(CORELINE, 3);
    run(&cluster, "topic create t -p 3");
    catch_up(&cluster);
    produce(&cluster, "t", 0..100);
    cluster.wait_until_whole();
    cluster
}

fn keys(cluster: &Cluster) -> Vec<u32> {
    let mut keys = Vec::from_iter(records(cluster, "t").iter().map(|record| record["key"].as_str().unwrap().parse::<u32>().unwrap()));
    keys.sort_unstable();
    keys
}

/// Returns what health says, whatever its verdict.
fn wait_for_health(cluster: &mut Cluster, through: usize, holds: impl Fn(&str) -> bool) -> String {
    cluster.wait_for("words of health", |cluster| {
        let (Ok(said) | Err(said)) = cluster.try_coreline(through, &["cluster", "health"], "");
        if holds(&said) { Ok(said) } else { Err(said) }
    })
}

#[test]
fn a_disk_that_is_found_after_a_recovery_gives_its_records_back() {
    let mut cluster = with_records();
    cluster.kill(&[2]);
    produce(&cluster, "t", 100..200);
    cluster.kill(&[0, 1]);
    cluster.wipe(1);
    steps("a-lost-majority", 1).on(&cluster.data_dir(2)).run(&cluster);
    steps("a-lost-majority", 2).on(&cluster.data_dir(2)).run(&cluster);
    [2, 1].into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_for("new records", |cluster| {
        drop(attempt(cluster, "cluster elect --unclean --execute"));
        let described = attempt(cluster, "cluster health").unwrap_or_else(|said| said);
        if described.contains("under-replicated") && !described.contains("no leader") && !described.contains("below min") {
            Ok(())
        } else {
            Err(described)
        }
    });
    produce(&cluster, "t", 200..300);
    cluster.spawn(0);
    cluster.wait_until_whole();
    wait_for_health(&mut cluster, 2, |said| {
        said.contains("coreline log lost") && (0..3).all(|index| said.contains(&format!("t:{index} offsets")))
    });
    assert_eq!(keys(&cluster), Vec::from_iter((0..100).chain(200..300)));
    wait_for_finding(&mut cluster, "may have the only copy", "records-that-return-too-late");
    // The records follow their topic, and not its name.
    run(&cluster, "topic alter t --set file.delete.delay.ms=1h");
    let (lost, send) = (run(&cluster, &format!("log lost {}", cluster.data_dir(0).display())), ["produce", "-f", "json"]);
    ["topic delete t", "topic create t"].into_iter().for_each(|line| drop(run(&cluster, line)));
    assert!(cluster.try_coreline(0, &send, &lost).unwrap_err().contains("coreline topic undelete"));
    run(&cluster, "topic undelete t --as old");
    crate::catch_up::catch_up(&cluster);
    steps("records-that-return-too-late", 1).on(&cluster.data_dir(0)).run(&cluster);
    assert_eq!(run(&cluster, "consume t -e"), "");
    ["topic delete old", "topic undelete old --as t --replace --execute"].into_iter().for_each(|line| drop(run(&cluster, line)));
    crate::catch_up::catch_up(&cluster);
    assert_eq!(keys(&cluster), Vec::from_iter(0..300));
    fs::remove_dir_all(cluster.data_dir(0).join("lost/tails")).unwrap();
    wait_for_health(&mut cluster, 2, |said| said.contains("healthy") && !said.contains("coreline log lost"));
}

#[test]
fn a_lost_majority_is_named_and_an_absent_one_is_not() {
    let mut cluster = with_records();
    cluster.kill(&[0, 1]);
    cluster.wipe(0);
    cluster.spawn(0);
    cluster.wait_for("a waiting node", |cluster| cluster.log(0).contains("there is no answer from").then_some(()).ok_or(String::new()));
    let said = wait_for_health(&mut cluster, 2, |said| said.contains("has no leader"));
    assert!(!said.contains("cluster recover") && !cluster.log(0).contains("cluster recover"), "{said}");
    cluster.wipe(1);
    cluster.spawn(1);
    wait_for_health(&mut cluster, 2, |said| {
        said.contains("on 2 of 3 voters") && said.contains("#a-lost-majority") && said.contains("`coreline cluster recover`")
    });
    cluster.wait_for("the advice", |cluster| cluster.log(1).contains("`coreline cluster recover`").then_some(()).ok_or(String::new()));
}

#[test]
fn a_damaged_node_names_the_step_that_brings_it_back() {
    let mut cluster = with_records();
    let dir = cluster.data_dir(2);
    cluster.expect_errors(&["snapshot file is unusable"]);
    cluster.kill(&[2]);
    files(&dir.join("checkpoint"), "").iter().for_each(|table| fs::write(table, "damaged").unwrap());
    cluster.spawn(2);
    cluster.wait_for_failure(2, "Run `coreline log repair`");
    steps("a-node-does-not-start", 1).on(&dir).run(&cluster);
    cluster.spawn(2);
    cluster.wait_until_whole();
    for identity in ["meta", "cluster"] {
        cluster.kill(&[2]);
        ["a", "b"].iter().for_each(|copy| fs::write(dir.join(identity).with_extension(copy), "damaged").unwrap());
        cluster.spawn(2);
        cluster.wait_for_failure(2, &format!("{identity}.b is damaged"));
        let log = cluster.log(2);
        assert!(log.lines().last().unwrap().contains("start the node with an empty one") && !log.contains("Restore"), "{log}");
        cluster.wipe(2);
        cluster.spawn(2);
        cluster.wait_until_whole();
    }
    assert_eq!(keys(&cluster), Vec::from_iter(0..100));
}

/// Changes a bit of the first entry of a stopped node's metadata log that has this text.
fn damage_entry(cluster: &Cluster, node: usize, text: &str) {
    let log = &files(&cluster.data_dir(node).join("quorum"), ".log")[0];
    let mut bytes = fs::read(log).unwrap();
    let at = bytes.windows(text.len()).position(|found| found == text.as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(log, bytes).unwrap();
}

#[test]
fn a_cluster_keeps_its_id_and_its_nodes_although_no_log_has_them() {
    let mut cluster = with_records();
    let id = |cluster: &Cluster| {
        let metadata: serde_json::Value = serde_json::from_str(&run(cluster, "cluster metadata --json")).unwrap();
        metadata["cluster_id"].as_str().unwrap().to_owned()
    };
    let before = id(&cluster);
    cluster.kill(&[0, 1, 2]);
    (0..3).for_each(|node| damage_entry(&cluster, node, &before));
    cluster.expect_errors(&["the metadata log cannot be used"]);
    let [first, second, last] = [0, 1, 2].map(|node| cluster.data_dir(node).display().to_string());
    let alone = run(&cluster, &format!("cluster recover --data-dir {last}"));
    assert!(alone.contains("The metadata lack node 1"), "{alone}");
    let said = run(&cluster, &format!("cluster recover --data-dir {last} --also {first} --also {second} --execute"));
    assert!(said.contains("The entry that founded the cluster") && !said.contains("lack node"), "{said}");
    [2, 0, 1].into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_until_whole();
    assert_eq!((id(&cluster), keys(&cluster)), (before, Vec::from_iter(0..100)));
}

#[test]
fn damaged_metadata_logs_fill_each_others_gaps() {
    let mut cluster = with_records();
    let topics = ["first-lost", "second-lost", "third-lost", "last"];
    for topic in topics {
        run(&cluster, &format!("topic create {topic}"));
        catch_up(&cluster);
    }
    produce(&cluster, "third-lost", 0..10);
    cluster.wait_until_whole();
    cluster.kill(&[0, 1, 2]);
    let dirs = [0, 1, 2].map(|node| cluster.data_dir(node).display().to_string());
    for (node, topic) in topics[..3].iter().enumerate() {
        damage_entry(&cluster, node, topic);
    }
    cluster.expect_errors(&["the metadata log cannot be used"]);
    (0..3).for_each(|node| cluster.spawn(node));
    cluster.wait_for("the advice", |cluster| cluster.log(0).contains("`coreline cluster recover`").then_some(()).ok_or(String::new()));
    cluster.kill(&[0, 1, 2]);
    let repair = run(&cluster, &format!("log repair {}", dirs[2]));
    assert!(repair.contains("`coreline cluster recover`") && !repair.contains("Nothing needs"), "{repair}");
    let recover = format!("cluster recover --data-dir {}", dirs[2]);
    let alone = run(&cluster, &recover);
    assert!(alone.contains("These entries cannot be read") && alone.matches("The metadata lack partitions").count() == 1, "{alone}");
    assert!(attempt(&cluster, &format!("{recover} --also {}/quorum", dirs[0])).unwrap_err().contains("must have quorum/"));
    // The hosts n2 and n3 of the page are the first two nodes.
    let folder_of_host = "cp -r data-$((${node#n} - 2))";
    steps("damaged-metadata-on-most-nodes", 1).with("scp -r $node:/var/lib/coreline", folder_of_host).run(&cluster);
    let recovery = steps("damaged-metadata-on-most-nodes", 2).on(&cluster.data_dir(2));
    recovery.run(&cluster);
    let together = recovery.with("--also n3", "--also n3 --execute").run(&cluster);
    assert!(together.contains("No entry before that one is missing"), "{together}");
    [2, 0, 1].into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_until_whole();
    let listed = run(&cluster, "topic list");
    assert!(topics.iter().all(|topic| listed.contains(topic)), "{listed}");
    assert_eq!((keys(&cluster), records(&cluster, "third-lost").len()), (Vec::from_iter(0..100), 10));
}
