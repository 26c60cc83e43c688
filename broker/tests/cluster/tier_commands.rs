//! Trials of `coreline tier`, and of the commands that copy a tiered topic, with a directory as the store.

use std::fs;
use std::path::{Path, PathBuf};

use coreline_cli::examples::EXAMPLES;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::transactor::Transactor;
use serde_json::Value;

use crate::CORELINE;
use crate::backup::{self, files, place, records, run, single};
use crate::page::{steps, wait_for_finding};

/// Two large records never share such a segment, and a few small ones always fit beside one.
const TIERED: &str = "-c remote.storage.enable=true -c internal.segment.bytes=16000 -c retention.ms=-1";
const LARGE_BYTES: usize = 10_000;

/// A single node with a store of its own.
fn with_store() -> Cluster {
    let mut cluster = Cluster::empty(CORELINE);
    fs::create_dir(store(&cluster)).unwrap();
    let url = format!("remote.log.storage.url={}", store(&cluster).display());
    let settings =
        ["remote.log.storage.system.enable=true", &url, "log.retention.check.interval.ms=100", "transaction.state.log.num.partitions=1"];
    cluster.arguments = settings.iter().flat_map(|setting| ["--set".to_owned(), (*setting).to_owned()]).collect();
    cluster.add();
    backup::start(&mut cluster);
    cluster
}

fn store(cluster: &Cluster) -> PathBuf {
    cluster.data_dir(0).with_file_name("store")
}

fn ran(cluster: &Cluster, line: &str) -> Ran {
    cli::run(CORELINE, cluster.address(0), &Vec::from_iter(line.split(' ')), "")
}

#[track_caller]
fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("{line} --json"))).unwrap()
}

/// Writes three small records and a large one to partition 0. If the segment had a large one, this one begins the next.
fn write_round(cluster: &Cluster, topic: &str) {
    for input in ["a\nb\nc\n".to_owned(), "x".repeat(LARGE_BYTES)] {
        cluster.try_coreline(0, &["produce", topic, "-p", "0"], &input).unwrap();
    }
}

/// Waits until a field of partition 0 has reached an offset, and returns the partition's status.
#[track_caller]
fn reach(cluster: &mut Cluster, topic: &str, field: &str, offset: i64) -> Value {
    cluster.wait_for(field, |cluster| {
        let status = backup::attempt(cluster, &format!("tier status {topic} --json"))?;
        let partition = serde_json::from_str::<Value>(&status).unwrap()["topics"][0]["partitions"][0].take();
        if partition[field].as_i64() >= Some(offset) { Ok(partition) } else { Err(status) }
    })
}

/// Gives a new topic so many packs, which end at the offsets 7, 11, 15 and so on.
fn write_packs(cluster: &mut Cluster, topic: &str, packs: i64) {
    write_round(cluster, topic);
    for pack in 1..=packs {
        write_round(cluster, topic);
        reach(cluster, topic, "tier_end", 4 * pack + 3);
    }
}

/// A copy of a store that has no upload under way, without any orphans, and its packs in the order of their offsets.
fn copy_of(cluster: &Cluster) -> (PathBuf, Vec<PathBuf>) {
    let (from, to) = (store(cluster), store(cluster).with_file_name("copy"));
    for file in files(&from.join("tiers"), "").into_iter().chain([from.join("coreline-tier")]) {
        let copy = to.join(file.strip_prefix(&from).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(file, copy).unwrap();
    }
    for orphan in json(cluster, "tier verify")["orphans"].as_array().unwrap() {
        fs::remove_file(to.join(orphan.as_str().unwrap())).unwrap();
    }
    let packs = files(&to.join("tiers"), "");
    (to, packs)
}

/// Flips a bit in the large record of a pack.
fn flip_bit(pack: &Path) {
    let mut bytes = fs::read(pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes).unwrap();
}

fn name(pack: &Path) -> &str {
    pack.file_name().unwrap().to_str().unwrap()
}

fn between(all: &[Value], start: i64, end: i64) -> Vec<Value> {
    all.iter().filter(|record| (start..end).contains(&record["offset"].as_i64().unwrap())).cloned().collect()
}

#[test]
fn the_store_learns_of_a_deletion_and_of_a_new_name() {
    let mut cluster = with_store();
    run(&cluster, &format!("topic create events {TIERED} -c file.delete.delay.ms=1h"));
    write_packs(&mut cluster, "events", 1);
    let restore = format!("tier restore {}", store(&cluster).display());
    let wait_for_row = |cluster: &mut Cluster, wanted: Value| {
        cluster.wait_for("the description", |cluster| {
            let row = json(cluster, &format!("{restore} --list"))[0].take();
            if serde_json::json!([row["topic"], row["deleted"]]) == wanted { Ok(()) } else { Err(row.to_string()) }
        });
    };
    run(&cluster, "topic delete events");
    wait_for_row(&mut cluster, serde_json::json!(["events", true]));
    assert!(run(&cluster, "tier status").contains("0 tiered topics"));
    assert!(backup::attempt(&cluster, &format!("{restore} --dry-run")).unwrap_err().contains("was deleted and is left out"));
    run(&cluster, "topic undelete events --as archive");
    wait_for_row(&mut cluster, serde_json::json!(["archive", false]));
    assert_eq!(records(&cluster, "archive").len(), 8);
}

#[test]
fn status_shows_both_tiers_and_the_examples_work() {
    let mut cluster = with_store();
    run(&cluster, &format!("topic create orders -p 2 {TIERED} -c local.retention.bytes=1"));
    run(&cluster, "topic create plain");
    write_packs(&mut cluster, "orders", 1);
    let partition = reach(&mut cluster, "orders", "local_start", 7);
    assert_eq!([&partition["log_start"], &partition["end"]], [0, 8]);
    assert!(partition["tier_bytes"].as_u64() > Some(LARGE_BYTES as u64), "{partition}");
    let table = run(&cluster, "tier status");
    assert!(
        table.starts_with(&format!("remote storage {}: 1 tiered topic\n", store(&cluster).display())) && !table.contains("plain"),
        "{table}"
    );
    ran(&cluster, "tier status plain").fails(1, "no tiered topic matches 'plain'");
    ran(&cluster, "topic shrink orders --to 1").fails(1, "a tiered topic cannot shrink");

    assert_eq!(json(&cluster, "tier claim")["claimed"], false);
    assert!(!cluster.log(0).contains("by command"));
    let examples = EXAMPLES.iter().filter(|(command, _)| command.starts_with("tier ")).flat_map(|(_, lines)| *lines);
    let own_store = store(&cluster).display().to_string();
    for line in examples.map(|line| line.replace("coreline ", "").replace("/mnt/tier", &own_store)) {
        // A claim is refused if it meets a renewal of the lease.
        cluster.wait_for(&line, |cluster| {
            backup::attempt(cluster, &line).inspect_err(|said| assert!(said.contains("has not taken the claim"), "{said}"))
        });
    }
    cluster.wait_for("the claim", |cluster| if cluster.log(0).contains("by command") { Ok(()) } else { Err("not logged".into()) });
    assert_eq!(between(&records(&cluster, "old-orders"), 0, 7), between(&records(&cluster, "orders"), 0, 7));
}

#[test]
fn an_older_copy_claims_its_store_only_with_the_word_to_discard_newer_packs() {
    let mut cluster = with_store();
    run(&cluster, &format!("topic create t -p 1 {TIERED}"));
    write_packs(&mut cluster, "t", 1);
    let (data, older) = (cluster.data_dir(0), cluster.data_dir(0).with_file_name("older"));
    cluster.stop(0);
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &older]).status().unwrap().success());
    backup::start(&mut cluster);
    write_round(&cluster, "t");
    reach(&mut cluster, "t", "tier_end", 11);
    cluster.stop(0);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    cluster.expect_errors(&["tiered storage: "]);
    backup::start(&mut cluster);
    // The copy writes past the one pack that it lacks.
    cluster.try_coreline(0, &["produce", "t", "-p", "0"], "d\ne\nf\ng\n").unwrap();
    write_round(&cluster, "t");
    ran(&cluster, "tier claim --execute").fails(1, "offsets 7 to 10 of topic 't' partition 0");
    run(&cluster, "tier claim --execute --discard-newer");
    reach(&mut cluster, "t", "tier_end", 15);
    run(&cluster, &format!("tier restore {} --topic t --as restored --keep-local", store(&cluster).display()));
    assert_eq!(records(&cluster, "restored").len(), 15);
    assert_eq!(between(&records(&cluster, "restored"), 0, 15), between(&records(&cluster, "t"), 0, 15));
}

#[test]
fn the_steps_for_a_failing_tier_name_a_pack_that_no_replica_has() {
    let mut cluster = with_store();
    run(&cluster, &format!("topic create orders -p 1 {TIERED} -c local.retention.bytes=1"));
    write_packs(&mut cluster, "orders", 1);
    reach(&mut cluster, "orders", "local_start", 7);
    let pack = &files(&store(&cluster).join("tiers"), "")[0];
    cluster.expect_errors(&[name(pack)]);
    fs::remove_file(pack).unwrap();
    assert!(steps("tiered-storage-fails", 2).attempt(&cluster).unwrap_err().contains(name(pack)));
    wait_for_finding(&mut cluster, "tiered storage on node", "tiered-storage-fails");
    assert!(steps("tiered-storage-fails", 1).run(&cluster).contains("orders"));
}

#[test]
fn verify_and_restore_name_damage_and_pass_over_orphans() {
    let mut cluster = with_store();
    run(&cluster, &format!("topic create t -p 1 {TIERED}"));
    write_packs(&mut cluster, "t", 6);
    let (copy, packs) = copy_of(&cluster);
    let [verify, restore] = ["verify", "restore"].map(|verb| format!("tier {verb} {}", copy.display()));
    assert_eq!(json(&cluster, &format!("{verify} --full"))["packs"], 6);

    let orphan = packs[0].with_file_name("00000000000000000009-0-0000000000000001");
    let stranger = copy.join("tiers").join("7".repeat(32)).join("0").join(name(&packs[0]));
    fs::create_dir_all(stranger.parent().unwrap()).unwrap();
    [&orphan, &stranger].iter().for_each(|stray| _ = fs::copy(&packs[0], stray).unwrap());
    let verdict = json(&cluster, &verify);
    assert_eq!(verdict["orphans"], serde_json::json!([orphan.strip_prefix(&copy).unwrap()]));
    assert_eq!(verdict["unknown"], serde_json::json!([format!("tiers/{}/", "7".repeat(32))]));

    // Without the metadata, the oldest pack may as well have expired.
    fs::remove_file(&packs[0]).unwrap();
    ran(&cluster, &verify).fails_with(1, &["offsets 0 to 6", &format!("{} is missing", name(&packs[0]))]);
    let rows = json(&cluster, &format!("{restore} --as whole --dry-run"));
    assert_eq!([&rows[0]["start"], &rows[0]["end"]], [7, 27]);

    flip_bit(&packs[2]);
    assert!(!ran(&cluster, &verify).fails_with(1, &[]).contains(name(&packs[2])));
    ran(&cluster, &format!("{verify} --full"))
        .fails_with(1, &["offsets 11 to 14", &format!("{} has a checksum mismatch", name(&packs[2]))]);
    ran(&cluster, &format!("{restore} --as part --keep-local")).fails_with(1, &[name(&packs[2]), "stay locked", "--skip-damaged"]);
    assert!(run(&cluster, &format!("{restore} --cancel")).contains("deleted 1 topic"));

    fs::remove_file(&packs[2]).unwrap();
    ran(&cluster, &format!("{restore} --as part")).fails_with(1, &[&format!("{} is missing", name(&packs[2])), "nothing was changed"]);
    flip_bit(&packs[5]);
    run(&cluster, &format!("{restore} --as part --keep-local --skip-damaged"));
    assert_eq!(records(&cluster, "part"), between(&records(&cluster, "t"), 15, 23));

    fs::copy(&packs[1], &packs[4]).unwrap();
    fs::File::options().write(true).open(&packs[1]).unwrap().set_len(LARGE_BYTES as u64 / 2).unwrap();
    ran(&cluster, &verify).fails_with(1, &["offsets 19 to 22", name(&packs[4]), &format!("{} is too short", name(&packs[1]))]);
    assert!(orphan.exists() && stranger.exists());
    ran(&cluster, &format!("tier verify {}", cluster.data_dir(0).display())).fails(1, "cannot tell");
}

#[test]
fn a_restore_names_the_offsets_of_newest_packs_that_are_lost() {
    let mut cluster = with_store();
    run(&cluster, &format!("topic create t -p 1 {TIERED}"));
    write_packs(&mut cluster, "t", 3);
    let descriptions = store(&cluster).join("topics");
    let description = cluster.wait_for("a description with the end", |_| {
        let has_end = |file: &PathBuf| fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(r#""ends":{"0":15}"#));
        let all = fs::read_dir(&descriptions).map_err(|error| error.to_string())?;
        let mut named = all.flatten().filter(|entry| entry.file_name().len() == 32).map(|entry| entry.path());
        named.find(has_end).ok_or("not yet".to_owned())
    });
    let (copy, packs) = copy_of(&cluster);
    let said = || ran(&cluster, &format!("tier restore {} --as restored --dry-run", copy.display())).err;
    assert!(said().contains("cannot tell whether its newest remote segments are lost"), "{}", said());

    fs::create_dir(copy.join("topics")).unwrap();
    fs::copy(&description, copy.join("topics").join(name(&description))).unwrap();
    assert!(!said().contains("newest remote segments"), "{}", said());
    packs[1..].iter().for_each(|pack| fs::remove_file(pack).unwrap());
    assert!(said().contains("partition 0, so the restore leaves out offsets 7 to 14"), "{}", said());
}

#[test]
fn a_new_cluster_gets_the_committed_records_from_the_store_alone() {
    let (mut source, mut target) = (with_store(), with_store());
    run(&source, &format!("topic create t -p 2 {TIERED}"));
    write_packs(&mut source, "t", 1);
    run(&source, "topic trim t -p 0 -o 2");
    let [mut early, mut aborted, mut committed] =
        ["early", "aborted", "committed"].map(|id| Transactor::start(&source.sockets, id, false, 600_000).unwrap());
    early.write("t", 0, "never").unwrap();
    early.end(false).unwrap();
    source.wait_for("the marker", |_| if early.is_open("t", 0).unwrap() { Err("not yet".into()) } else { Ok(()) });
    aborted.write("t", 0, "never").unwrap();
    committed.write("t", 0, "kept").unwrap();
    // The markers follow its large record, in a segment that is never uploaded.
    write_round(&source, "t");
    aborted.end(false).unwrap();
    committed.end(true).unwrap();
    reach(&mut source, "t", "tier_end", 15);
    let expected = between(&records(&source, "t"), 2, 15);
    assert!(expected.iter().any(|record| record["value"] == "kept"));
    source.kill(&[0]);

    let restore = format!("tier restore {}", store(&source).display());
    let before = files(&store(&source), "");
    assert_eq!(json(&target, &format!("{restore} --list"))[0]["partitions"], 2);
    let restored = ran(&target, &restore);
    assert!(restored.err.contains("partitions end at different moments"), "{}", restored.err);
    restored.ok();
    assert_eq!(records(&target, "t"), expected);
    assert_eq!(run(&target, "consume t -e --isolation uncommitted").matches("never").count(), 2);
    let partition = reach(&mut target, "t", "tier_end", 7);
    assert_eq!([&partition["log_start"], &partition["end"]], [2, 17], "two markers follow the last pack");
    ran(&target, &restore).fails(1, "exist already");
    assert_eq!(files(&store(&source), ""), before);
}

#[test]
fn a_backup_and_a_migration_have_the_tiered_records() {
    let (mut source, mut tiered, plain) = (with_store(), with_store(), single());
    run(&source, &format!("topic create t -p 1 {TIERED} -c local.retention.bytes=1"));
    write_packs(&mut source, "t", 2);
    reach(&mut source, "t", "local_start", 11);
    let create = format!("backup create {}", place(&source));
    assert!(backup::bytes(&source, &format!("{create} --dry-run")) > 3 * LARGE_BYTES as u64);
    run(&source, &create);
    let all = records(&source, "t");
    assert_eq!(all.len(), 12);

    let migrate = format!("migrate --from {} --cutover --verify --quiet-time 0 --watch 0", source.address(0));
    let restore = format!("backup restore {} --topic t --as copy", place(&source));
    for (line, topic) in [(&migrate, "t"), (&restore, "copy")] {
        ran(&plain, line).fails_with(1, &["is tiered", "--keep-local", "nothing was changed"]);
        run(&plain, &format!("{line} --keep-local"));
        let settings = run(&plain, &format!("config list topic {topic}"));
        assert!(settings.contains("internal.segment.bytes") && !settings.contains("remote.") && !settings.contains("local."), "{settings}");
        assert_eq!(records(&plain, topic), all);

        run(&tiered, line);
        reach(&mut tiered, topic, "local_start", 11);
        assert_eq!(records(&tiered, topic), all);
    }
    assert!(run(&plain, "tier status").starts_with("no remote storage"));
}
