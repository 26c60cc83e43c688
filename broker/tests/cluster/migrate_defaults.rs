//! A migration, a restore and a shrink leave inherited settings inherited, and keep the time at which records came.

use crate::migrate::Side;

fn own_settings(side: &Side, topic: &str) -> Vec<String> {
    let all: serde_json::Value = serde_json::from_str(&side.ok(&format!("topic describe {topic} --json"))).unwrap();
    all[0]["configs"].as_array().unwrap().iter().map(|row| row["name"].as_str().unwrap().to_owned()).collect()
}

fn arrival_ms(side: &Side, topic: &str) -> i64 {
    let mut client = crate::schemas::connect(side.broker.addr.to_string()).unwrap();
    client.arrivals(&[((topic.to_owned(), 0), 0)].into()).values().next().unwrap().timestamp
}

#[test]
fn defaults_and_arrivals_come_along_and_a_target_in_use_keeps_as_much_or_is_refused() {
    let source = Side::start("--set log.retention.hours=720 --set message.max.bytes=5000000 --set log.roll.hours=5");
    source.ok("topic create late punctual");
    source.ok("produce late -v x --timestamp -60d");
    source.ok("produce punctual -v x");
    let backups = source.home.path().join("backups").display().to_string();
    source.ok(&format!("backup create {backups}"));
    let came = ["late", "punctual"].map(|topic| arrival_ms(&source, topic));

    let [migrated, restored, in_use] = [(); 3].map(|()| Side::start(""));
    assert!(migrated.migrate(&source, "--dry-run").ok().contains("would set log.retention.ms=2592000000 for all brokers"));
    restored.feed(&format!("backup restore {backups} --dry-run"), "").fails(0, "would set log.retention.ms=2592000000 for all brokers");
    assert!([&migrated, &restored].iter().all(|side| !side.ok("config list broker all").contains("log.retention.ms")));
    migrated.migrate(&source, "--once").ok();
    restored.ok(&format!("backup restore {backups}"));
    for side in [&migrated, &restored] {
        assert!(side.ok("config get topic late retention.ms").contains("2592000000") && own_settings(side, "late").is_empty());
        assert_eq!(arrival_ms(side, "punctual"), came[1]);
    }
    // What has expired counts from a restore, which would otherwise be in vain.
    assert!(arrival_ms(&migrated, "late") == came[0] && arrival_ms(&restored, "late") > came[0]);

    in_use.ok("topic create own");
    let before = in_use.ok("config list broker all");
    in_use.migrate(&source, "--once").fails_with(1, &["would keep less", "--pin-retention", "nothing was changed"]);
    in_use.migrate(&source, "--once --pin-retention").fails(1, "would delete late records of late at once");
    in_use.feed(&format!("backup restore {backups}"), "").fails(1, "--pin-retention");
    in_use.feed(&format!("backup restore {backups} --pin-retention"), "").fails(1, "old records of late");
    in_use.migrate(&source, "--once --pin-retention --topic punctual").ok();
    in_use.migrate(&source, "--once --topic punctual").ok();
    assert_eq!(own_settings(&in_use, "punctual"), ["max.message.bytes", "retention.ms"]);
    assert_eq!(in_use.ok("config list broker all"), before);
    in_use.ok("config set broker all log.retention.ms=90d");
    in_use.migrate(&source, "--once").ok();
    assert_eq!(["late", "punctual"].map(|topic| own_settings(&in_use, topic)), [["max.message.bytes"]; 2]);
}

#[test]
fn a_shrunk_partition_is_as_old_as_the_newest_of_its_parts() {
    let side = Side::start("");
    side.ok("topic create t -p 2");
    side.ok("produce t -p 1 -v first");
    side.ok("produce t -p 0 -v second");
    let came_ms = arrival_ms(&side, "t");
    side.ok("topic shrink t --to 1 --execute");
    assert_eq!(arrival_ms(&side, "t"), came_ms);
}
