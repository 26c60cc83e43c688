//! Trials of `coreline backup`: under transactions, in increments, with damage, after kills, and in an S3 bucket.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coreline_testkit::nodes::Cluster;
use coreline_testkit::process::Ended;
use coreline_testkit::transactor::Transactor;
use coreline_testkit::{cli, needs};
use serde_json::Value;

use crate::CORELINE;
use crate::catch_up::catch_up;
use crate::tier_store::start_seaweedfs;

pub(crate) fn single() -> Cluster {
    let mut cluster = Cluster::empty(CORELINE);
    let settings = ["log.cleaner.backoff.ms=20", "transaction.state.log.num.partitions=2"];
    cluster.arguments = settings.iter().flat_map(|setting| ["--set".to_owned(), (*setting).to_owned()]).collect();
    cluster.add();
    start(&mut cluster);
    cluster
}

pub(crate) fn start(single: &mut Cluster) {
    single.spawn(0);
    single.wait_for("the start", |cluster| match attempt(cluster, "cluster health") {
        // A restore that was killed along with the node stays a problem until it is run again.
        Err(said) if said.matches("problem:").count() == 1 && said.contains("its command has stopped") => Ok(said),
        verdict => verdict,
    });
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub(crate) fn attempt(cluster: &Cluster, line: &str) -> Result<String, String> {
    cluster.try_coreline(cluster.running().first().copied().unwrap_or(0), &words(line), "")
}

#[track_caller]
pub(crate) fn run(cluster: &Cluster, line: &str) -> String {
    attempt(cluster, line).unwrap()
}

/// Records of 100 bytes with numbers as their keys.
pub(crate) fn produce(cluster: &Cluster, topic: &str, keys: std::ops::Range<u32>) {
    let input: String = keys.map(|key| format!("{key}:{key:0100}\n")).collect();
    cluster.try_coreline(cluster.running()[0], &["produce", topic, "-K", ":", "--batch-bytes", "4000"], &input).unwrap();
}

/// With partitions, offsets and timestamps.
pub(crate) fn records(cluster: &Cluster, topic: &str) -> Vec<Value> {
    let read = run(cluster, &format!("consume {topic} -e -f json"));
    let mut all: Vec<Value> = read.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    all.iter_mut().for_each(|record| record["topic"] = Value::Null);
    all.sort_by_key(|record| record["partition"].as_i64());
    all
}

pub(crate) fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> = entries.flat_map(|path| if path.is_dir() { files(&path, ending) } else { vec![path] }).collect();
    all.retain(|path| path.to_string_lossy().ends_with(ending));
    all.sort();
    all
}

pub(crate) fn place(cluster: &Cluster) -> String {
    cluster.data_dir(0).with_file_name("backups").display().to_string()
}

pub(crate) fn bytes(cluster: &Cluster, line: &str) -> u64 {
    serde_json::from_str::<Value>(&run(cluster, &format!("{line} --json"))).unwrap()["bytes"].as_u64().unwrap()
}

#[test]
fn transactions_are_whole_with_their_offsets_while_they_run() {
    // A backup gives up if its pause of commits runs out, which it does beside other clusters.
    let _turn = coreline_testkit::turn::alone();
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments = vec!["--set".into(), "transaction.state.log.num.partitions=3".into()];
    cluster.found(3);
    run(&cluster, "topic create t -p 3");
    cluster.wait_until_whole();
    let (place, is_done, committed) = (place(&cluster), AtomicBool::new(false), [0; 4].map(AtomicUsize::new));
    let mut open = Transactor::start(&cluster.sockets, "open", false, 600_000).unwrap();
    open.write("t", 0, "never").unwrap();
    let acknowledged = std::thread::scope(|scope| {
        for (id, count) in committed.iter().enumerate() {
            let (sockets, is_done) = (cluster.sockets.clone(), &is_done);
            scope.spawn(move || {
                let mut producer = Transactor::start(&sockets, &format!("p{id}"), id % 2 == 0, 600_000).unwrap();
                for commits in (1..).map(|round| round % 4 != 0).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                    (0..3).for_each(|index| producer.write("t", index, &if commits { format!("p{id}") } else { "never".into() }).unwrap());
                    producer.write_offset("t", count.load(Ordering::SeqCst) as i64 + 1).unwrap();
                    producer.end(commits).unwrap();
                    count.fetch_add(usize::from(commits), Ordering::SeqCst);
                }
            });
        }
        let counts = || committed.each_ref().map(|count| count.load(Ordering::SeqCst));
        let backups = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            cluster.wait_for("commits", |_| if counts().contains(&0) { Err("none yet".into()) } else { Ok(()) });
            Vec::from_iter((0..4).map(|_| (counts(), run(&cluster, &format!("backup create {place}"))).0))
        }));
        is_done.store(true, Ordering::SeqCst);
        backups.unwrap()
    });
    for (number, before) in (1..).zip(acknowledged) {
        let topic = format!("copy{number}");
        run(&cluster, &format!("backup restore {place} --backup {number} --topic t --as {topic}"));
        catch_up(&cluster);
        let all = records(&cluster, &topic);
        assert!(all.iter().all(|record| record["value"] != "never"));
        for (id, before) in before.into_iter().enumerate() {
            open.id = format!("p{id}");
            let found = [0, 1, 2].map(|index| all.iter().filter(|it| it["partition"] == index && it["value"] == open.id).count());
            let offset = open.offset(&topic).unwrap() as usize;
            assert!(found == [offset; 3] && offset >= before, "backup {number}, producer {id}: {found:?}, offset {offset}, had {before}");
        }
    }
}

#[test]
fn increments_follow_compaction_trimming_and_shrunk_or_replaced_topics() {
    let (mut source, target) = (single(), single());
    let place = place(&source);
    run(&source, "topic create shrunk grows trimmed emptied replaced deleted -p 2 -c retention.ms=-1");
    let eagerly = "-c delete.retention.ms=1 -c internal.segment.bytes=5000 -c min.cleanable.dirty.ratio=0";
    run(&source, &format!("topic create keys -c cleanup.policy=compact {eagerly}"));
    words("shrunk grows trimmed emptied replaced deleted keys").iter().for_each(|topic| produce(&source, topic, 0..200));
    run(&source, &format!("backup create {place} --dry-run"));
    assert!(!Path::new(&place).exists());
    let create = format!("backup create {place}");
    assert!(bytes(&source, &create) > 120_000);
    assert_eq!(bytes(&source, &create), 0);
    produce(&source, "grows", 200..210);
    assert!((1000..2000).contains(&bytes(&source, &create)));

    let deleted = records(&source, "deleted");
    let changes = "topic trim trimmed -o 57;topic trim emptied -o end;topic delete replaced deleted;topic create replaced;\
        topic shrink shrunk --to 1 --execute;\
        offsets commit g grows:0=7 trimmed:1=60;produce keys -k 5 --tombstone;quota set --client-id c producer_byte_rate=12345";
    changes.split(';').for_each(|line| drop(run(&source, line)));
    produce(&source, "replaced", 500..900);
    let has_key = |cluster: &Cluster| records(cluster, "keys").iter().any(|record| record["key"] == "5");
    source.wait_for("the tombstone's removal", |source| {
        produce(source, "keys", 1000..1050);
        if has_key(source) { Err("it is there".into()) } else { Ok(()) }
    });
    run(&source, &create);
    run(&target, &format!("backup restore {place} --dry-run"));
    assert!(!run(&target, "topic list").contains("grows"));
    run(&target, &format!("backup restore {place}"));
    for topic in words("shrunk grows trimmed emptied replaced") {
        let [was, is] = [&source, &target].map(|cluster| (records(cluster, topic), run(cluster, &format!("offsets get {topic}"))));
        assert_eq!(was, is, "{topic}");
    }
    for line in ["offsets get -g g", "quota list", "config get topic grows retention.ms"] {
        assert_eq!(run(&source, line), run(&target, line));
    }
    assert!(!has_key(&target) && records(&target, "keys").len() >= 249);
    let refusal = attempt(&target, &format!("backup restore {place}")).unwrap_err();
    assert!(refusal.contains("exist already") && refusal.contains("auto.create.topics.enable"), "{refusal}");
    assert!(attempt(&target, &create).unwrap_err().contains("choose another place"));
    run(&source, &format!("backup restore {place} --backup 3 --topic deleted"));
    assert_eq!(records(&source, "deleted"), deleted);

    run(&source, &format!("{create} --topic replaced --keep 1"));
    assert_eq!(files(Path::new(&place), "").len(), 2);
    run(&source, &format!("backup verify {place}"));
}

#[test]
fn damage_is_named_before_anything_is_written() {
    let cluster = single();
    let place = place(&cluster);
    run(&cluster, "topic create t");
    for keys in [0..100, 100..200] {
        produce(&cluster, "t", keys);
        run(&cluster, &format!("backup create {place} --keep 1"));
    }
    for file in files(Path::new(&place), "") {
        let sound = fs::read(&file).unwrap();
        let flipped = |at: usize| Some([&sound[..at], &[sound[at] ^ 1], &sound[at + 1..]].concat());
        for damaged in [flipped(40), flipped(sound.len() - 1), Some(sound[..sound.len() / 2].to_vec()), None] {
            damaged.map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes)).unwrap();
            for line in [format!("backup verify {place}"), format!("backup restore {place} -t t --as copy")] {
                let said = attempt(&cluster, &line).unwrap_err();
                assert!(said.contains(file.to_str().unwrap()), "{said}");
            }
        }
        fs::write(&file, sound).unwrap();
    }
    assert!(!run(&cluster, "topic list").contains("copy"));
}

#[test]
fn killed_commands_continue() {
    let mut cluster = single();
    let place = place(&cluster);
    run(&cluster, "topic create t");
    cluster.try_coreline(0, &["produce", "t"], &format!("{}\n", "x".repeat(500_000)).repeat(100)).unwrap();
    let spawn = |cluster: &Cluster, line: &str| {
        Ended(cli::command(CORELINE, cluster.address(0), &words(line)).stdout(Stdio::null()).spawn().unwrap())
    };
    // The quota lets the first pack pass, and then holds the command up.
    run(&cluster, "quota set --client-id slow consumer_byte_rate=2800000");
    let running = spawn(&cluster, &format!("backup create {place} -X client.id=slow"));
    cluster.wait_for("a pack", |_| files(Path::new(&place), ".pack").pop().ok_or_else(String::new));
    drop(running);
    assert!(attempt(&cluster, &format!("backup verify {place}")).unwrap_err().contains("is partial"));
    run(&cluster, &format!("backup create {place}"));
    assert!(files(Path::new(&place), "").iter().map(|file| file.metadata().unwrap().len()).sum::<u64>() < 51_000_000);

    let restore = format!("backup restore {place} -t t --as copy");
    let running = spawn(&cluster, &restore);
    cluster.wait_for("the topic", |cluster| attempt(cluster, "offsets get copy"));
    cluster.kill(&[0]);
    drop(running);
    start(&mut cluster);
    if let Err(said) = attempt(&cluster, &restore) {
        assert!(said.contains("exist already"), "{said}");
    }
    let [was, is] = ["t", "copy"].map(|topic| run(&cluster, &format!("consume {topic} -e -f %o,%T,%S;")));
    assert_eq!(was, is);
}

#[test]
fn a_bucket_holds_backups() {
    needs!("weed", "curl");
    let (mut cluster, dir) = (single(), tempfile::tempdir().unwrap());
    let (_weed, port) = start_seaweedfs(&mut cluster, dir.path(), &[("key", "secret")]);
    let backup = |secret: &str, line: &str| {
        let mut command = cli::command(CORELINE, cluster.address(0), &words(&format!("backup {line} --endpoint http://127.0.0.1:{port}")));
        cli::feed(command.envs([("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", secret)]).env_remove("AWS_SESSION_TOKEN"), b"")
    };
    run(&cluster, "topic create t -p 3");
    backup("wrong", "create s3://bucket/a").fails(1, "403");
    backup("secret", "verify s3://bucket/a").fails(1, "has no backup");
    for keys in [0..300, 300..400] {
        produce(&cluster, "t", keys);
        backup("secret", "create s3://bucket/a/ü+b --keep 1").ok();
    }
    assert_eq!(backup("secret", "list s3://bucket/a/ü+b/").ok().lines().count(), 2);
    backup("secret", "verify s3://bucket/a/ü+b").ok();
    backup("secret", "restore s3://bucket/a/ü+b -t t --as copy").ok();
    assert_eq!(records(&cluster, "copy"), records(&cluster, "t"));
}
