//! Trials of copied and damaged data directories: `coreline cluster clone` and `coreline log repair`.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use coreline_testkit::nodes::Cluster;
use coreline_testkit::transactor::Transactor;
use serde_json::Value;

use crate::CORELINE;
use crate::backup::{attempt, files, produce, records, run, single, start};
use crate::catch_up::catch_up;

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

fn flip(file: &Path, range: Range<usize>) {
    let mut bytes = fs::read(file).unwrap();
    bytes[range].iter_mut().for_each(|byte| *byte ^= 0x10);
    fs::write(file, bytes).unwrap();
}

/// Repairs a stopped node, and returns the lost offsets.
fn repair(cluster: &Cluster, node: usize) -> Vec<i64> {
    let dir = cluster.data_dir(node).display().to_string();
    let report = |more: &str| serde_json::from_str::<Value>(&run(cluster, &format!("log repair {dir} --json{more}"))).unwrap();
    let [planned, done] = [" --dry-run", ""].map(report);
    assert!(planned["lost"] == done["lost"] && planned["repaired"] == false && done["repaired"] == true, "{planned} {done}");
    run(cluster, &format!("log verify {dir}"));
    done["lost"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|it| it["first_offset"].as_i64().unwrap()..=it["last_offset"].as_i64().unwrap())
        .collect()
}

#[test]
fn copies_run_beside_their_cluster_after_a_failed_try() {
    let (mut real, mut drill) = (Cluster::start(CORELINE, 3), Cluster::empty(CORELINE));
    run(&real, "topic create t -p 3");
    catch_up(&real);
    produce(&real, "t", 0..100);
    let all = records(&real, "t");
    real.kill(&[0, 1, 2]);
    let clone = |of: &Cluster, node| attempt(of, &format!("cluster clone --data-dir {} --name drill", of.data_dir(node).display()));
    assert!(clone(&real, 0).unwrap_err().contains("would leave its cluster"));
    for node in [0; 3].map(|_| drill.add()) {
        drill.set_join(node, &[0, 1, 2]);
        copy(&real.data_dir(node), &drill.data_dir(node));
        real.spawn(node);
    }
    real.wait_until_whole();
    drill.spawn(0);
    drill.wait_for_failure(0, "coreline cluster clone");
    for node in 0..3 {
        assert!(clone(&drill, node).unwrap().contains("is now") && clone(&drill, node).unwrap().contains("is already"));
        drill.spawn(node);
    }
    drill.wait_until_whole();
    assert_eq!(records(&drill, "t"), all);
    produce(&drill, "t", 100..150);
    assert_eq!((records(&drill, "t").len(), records(&real, "t")), (150, all));
    assert!((0..3).all(|node| !real.log(node).contains("belongs to cluster")), "the clone has called the original");
}

#[test]
fn a_repair_keeps_exactly_what_it_does_not_list() {
    let mut cluster = single();
    run(&cluster, "topic create t -c internal.segment.bytes=30000");
    produce(&cluster, "t", 0..1000);
    let (all, dir, sound) = (records(&cluster, "t"), cluster.data_dir(0), cluster.data_dir(1));
    // After another run the journal has none of the records.
    cluster.stop(0);
    start(&mut cluster);
    cluster.stop(0);
    copy(&dir, &sound);
    let logs = files(&dir.join("topics"), ".log");
    let remove =
        |names: &[&str]| names.iter().for_each(|it| fs::remove_dir_all(dir.join(it)).or_else(|_| fs::remove_file(dir.join(it))).unwrap());
    let cases: [(&dyn Fn(), Range<usize>); 6] = [
        (&|| flip(&logs[1], 3000..9000), 1..150),
        (&|| [(0, 7), (1, 1), (2, 13)].iter().for_each(|(log, at)| flip(&logs[*log], *at..at + 1)), 0..1),
        (&|| [0, 2].iter().for_each(|log| fs::remove_file(&logs[*log]).unwrap()), 1..600),
        (&|| fs::File::options().write(true).open(logs.last().unwrap()).unwrap().set_len(100).unwrap(), 1..300),
        (&|| remove(&["journal", "checkpoint", "meta.a", "meta.b"]), 0..1),
        (&|| remove(&["quorum"]), 0..1),
    ];
    for (case, (damage, expected)) in cases.into_iter().enumerate() {
        copy(&sound, &dir);
        damage();
        let lost = repair(&cluster, 0);
        assert!(expected.contains(&lost.len()), "case {case}: {lost:?}");
        start(&mut cluster);
        let topic = run(&cluster, "topic list").split_whitespace().find(|word| word.starts_with("recovered-")).unwrap_or("t").to_owned();
        produce(&cluster, &topic, 0..1);
        let mut found = records(&cluster, &topic);
        assert_eq!(found.pop().unwrap()["offset"], 1000, "case {case}");
        assert!(found.iter().eq(all.iter().filter(|it| !lost.contains(&it["offset"].as_i64().unwrap()))), "case {case}");
        cluster.stop(0);
    }
}

#[test]
fn the_journal_fills_segments_that_were_copied_too_early() {
    let mut cluster = single();
    run(&cluster, "topic create t -p 2 -c internal.segment.bytes=30000");
    produce(&cluster, "t", 0..1000);
    let all = records(&cluster, "t");
    cluster.stop(0);
    files(&cluster.data_dir(0).join("topics"), "").iter().for_each(|file| fs::remove_file(file).unwrap());
    assert!(repair(&cluster, 0).is_empty());
    start(&mut cluster);
    assert_eq!(records(&cluster, "t"), all);
}

#[test]
fn lost_markers_change_no_outcome() {
    let mut cluster = single();
    run(&cluster, "topic create t");
    let mut producer = Transactor::start(&cluster.sockets, "p", false, 60_000).unwrap();
    for (value, commits) in [("first", false), ("second", true), ("third", false), ("fourth", true)] {
        producer.write("t", 0, value).and_then(|()| producer.end(commits)).unwrap();
    }
    let read =
        |cluster: &Cluster| attempt(cluster, "consume t -e").and_then(|all| if all == "second\nfourth\n" { Ok(()) } else { Err(all) });
    cluster.wait_for("the markers", read);
    cluster.stop(0);
    fs::remove_dir_all(cluster.data_dir(0).join("journal")).unwrap();
    for log in files(&cluster.data_dir(0).join("topics"), ".log") {
        for value in ["first", "second"] {
            let at = fs::read(&log).unwrap().windows(value.len()).position(|bytes| bytes == value.as_bytes());
            at.into_iter().for_each(|at| flip(&log, at + 50..at + 51));
        }
    }
    assert_eq!(repair(&cluster, 0), [1, 3]);
    start(&mut cluster);
    read(&cluster).unwrap();
}

#[test]
fn a_repaired_replica_gets_its_lost_records_back() {
    let mut cluster = Cluster::start(CORELINE, 3);
    run(&cluster, "topic create t");
    catch_up(&cluster);
    produce(&cluster, "t", 0..500);
    cluster.wait_until_whole();
    let (all, node) = (records(&cluster, "t"), cluster.leader("t", 0));
    cluster.stop(node);
    fs::remove_dir_all(cluster.data_dir(node).join("journal")).unwrap();
    flip(&files(&cluster.data_dir(node).join("topics"), ".log")[0], 9000..9100);
    assert!(!repair(&cluster, node).is_empty());
    cluster.spawn(node);
    cluster.wait_until_whole();
    assert_eq!(records(&cluster, "t"), all);
    cluster.stop(node);
    let verified = run(&cluster, &format!("log verify {}", cluster.data_dir(node).display()));
    assert!(verified.contains("batches, 500 records"), "{verified}");
}

#[test]
fn an_interrupted_repair_stops_the_start_and_is_finished() {
    let mut cluster = single();
    run(&cluster, "topic create t");
    produce(&cluster, "t", 0..100);
    let (all, dir) = (records(&cluster, "t"), cluster.data_dir(0));
    cluster.stop(0);
    fs::remove_dir_all(dir.join("checkpoint")).unwrap();
    repair(&cluster, 0);
    // As before its last step.
    fs::create_dir(dir.join("repair.ready")).unwrap();
    fs::rename(dir.join("checkpoint"), dir.join("repair.ready/checkpoint")).unwrap();
    let refusal = attempt(&cluster, &format!("config --data-dir {}", dir.display())).unwrap_err();
    assert!(refusal.contains("run `coreline log repair` again"), "{refusal}");
    assert!(run(&cluster, &format!("log repair {}", dir.display())).contains("Finished an interrupted repair"));
    start(&mut cluster);
    assert_eq!(records(&cluster, "t"), all);
}

#[test]
fn a_new_replica_dates_its_files_by_the_arrival_of_their_records() {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments.extend(["--set", "log.retention.check.interval.ms=100"].map(String::from));
    cluster.found(2);
    run(&cluster, "topic create t -p 1 -r 1 -c internal.segment.bytes=20000");
    produce(&cluster, "t", 0..1_000);
    let (arrived_by, copier) = (SystemTime::now(), 1 - cluster.leader("t", 0));
    // A leader tells the arrival only of records that are older than a second.
    coreline_testkit::sockets::sleep(Duration::from_secs(2));
    run(&cluster, "topic replicas t 2");
    cluster.wait_for("dated files", |cluster| {
        let segments = files(&cluster.data_dir(copier).join("topics"), ".log");
        let times = Vec::from_iter(segments.iter().filter_map(|file| file.metadata().ok()?.modified().ok()));
        // The last one is still being written.
        let is_dated = times.len() > 3 && times[..times.len() - 1].iter().all(|time| *time <= arrived_by);
        if is_dated { Ok(()) } else { Err(format!("{times:?} after {arrived_by:?}")) }
    });
}
