//! Migrations into a cluster with a past, the way back, and what the target says about a copy.

use crate::migrate::{CUTOVER, Side, until};

fn producer_ids(side: &Side, topic: &str) -> Vec<i64> {
    side.ok(&format!("consume {topic} -e -f %x,")).split_terminator(',').map(|id| id.trim().parse().unwrap()).collect()
}

#[test]
fn a_tried_cluster_and_then_the_former_source_are_targets() {
    let (old, new) = (Side::start(""), Side::start(""));
    for (side, topic) in [(&old, "t"), (&new, "trial")] {
        side.protect();
        side.ok(&format!("produce {topic} --create -v first"));
    }
    old.ok("topic create closed");
    old.ok("acl add * --deny write --topic closed --force");
    let acls = old.ok("acl list");
    new.migrate(&old, &format!("{CUTOVER} --fence acl")).ok();
    new.ok("produce t -v second");

    let stale = "first run `coreline topic delete t` on the target";
    old.migrate(&new, "--dry-run").fails(1, stale);
    old.migrate(&new, &format!("{CUTOVER} --topic t --switch-command false")).fails_with(1, &[stale, "nothing was changed"]);
    old.ok("topic delete t");
    let back = format!("{CUTOVER} --verify --exclude closed");
    old.migrate(&new, &back).fails(1, "the fence of an earlier cutover denies writes to t on the target");

    // The source's own denial is no part of the fence.
    let unfence = |options: &str| old.migrate(&old, &format!("--unfence {options}")).ok();
    assert!(unfence("--dry-run").contains("would lift the fence of 1 topic on the source: t"));
    assert!(unfence("--exclude t").contains("no fence"));
    assert_ne!(old.ok("acl list"), acls);
    unfence("");
    assert_eq!(old.ok("acl list"), acls);

    old.migrate(&new, &back).ok();
    old.ok("produce t -v third");
    assert_eq!(old.ok("consume t -e") + &old.ok("consume trial -e"), "first\nsecond\nthird\nfirst\n");
    let ids = producer_ids(&old, "t");
    assert!((1..1000).contains(&(ids[2] - ids[0])) && (ids[1] - ids[0]).abs() > 1000, "each keeps its range: {ids:?}");
    old.ok("topic create later");
    assert!(new.migrate(&old, "--dry-run --topic closed,later").ok().contains("serves them already with the same topic id: closed"));
}

#[test]
fn overlapping_producer_ids_are_refused_until_the_target_gets_new_ones() {
    let original = Side::start("");
    original.ok("produce own --create -v first");
    let [source, target] = original.with_snapshot().map(|home| Side::start_in(home, ""));
    source.ok("produce moved --create -v one");
    target.ok("topic create t");
    let mut application = target.transaction("application");
    application.end(true).unwrap();
    assert_eq!(producer_ids(&source, "moved"), [application.producer_id]);

    for options in ["--dry-run", "--once"] {
        target.migrate(&source, &format!("--topic moved {options}")).fails(1, "once with --new-producer-ids");
    }
    target.migrate(&source, "--topic moved --dry-run --new-producer-ids").ok();
    target.migrate(&source, "--topic moved --once").fails(1, "once with --new-producer-ids");
    target.migrate(&source, "--topic moved --once --new-producer-ids").ok();
    target.migrate(&source, &format!("--topic moved {CUTOVER}")).ok();
    // Neither the rest of the shard's block nor the transactional id brings an old producer id back.
    let mut restarted = target.transaction("application");
    restarted.write("moved", 0, "two").unwrap();
    restarted.end(true).unwrap();
    target.ok("produce moved -v three");
    assert_eq!(target.ok("consume moved -e"), "one\ntwo\nthree\n");
    let ids = producer_ids(&target, "moved");
    assert!(ids[1..].iter().all(|id| id - ids[0] > 1_000_000), "{ids:?}");
}

#[test]
fn a_cutover_that_would_lock_users_out_is_refused_before_the_fence() {
    let (source, target) = (Side::start(""), Side::start(""));
    let create = |side: &Side, user: &str| {
        side.feed(&format!("user create {user} --local {}", side.home.path().join("data").display()), "a long password").ok()
    };
    source.ok("topic create t u");
    create(&source, "trading");
    let fenced = format!("{CUTOVER} --topic t --fence-command true");
    for options in ["--dry-run", ""] {
        let said = target.migrate(&source, &format!("{fenced} {options}")).fails_with(1, &["passwords of trading,", "--without-users"]);
        assert!(said.contains("nothing was changed") && !said.contains("running --fence-command"), "{said}");
    }
    target.migrate(&source, &format!("{CUTOVER} --topic u --without-users")).ok();
    create(&target, "trading");
    target.migrate(&source, &fenced).fails(0, "running --fence-command");
}

#[test]
fn health_and_metrics_say_how_old_the_copy_is_and_why_it_is_stuck() {
    let (source, target) = (Side::start(""), Side::start(""));
    let health = || target.feed("cluster health", "").result().unwrap_or_else(|all| all);
    let stuck = || {
        String::from_iter(target.broker.http("GET /metrics HTTP/1.1").1.lines().filter(|line| line.starts_with("coreline_migration_stuck")))
    };
    source.ok("topic create dropped t");
    let _following = source.leave_for(target.broker.addr, "");
    until(health, |said| said.contains("note: 2 topics locked for an import: dropped, t; the copy is less than 10 s old"));
    assert_eq!(stuck(), "");

    source.ok("topic delete dropped");
    until(health, |said| said.contains("its command is stuck (the source no longer lists topic 'dropped'"));
    assert_eq!(stuck(), r#"coreline_migration_stuck{cause="refusal"} 1"#);
    target.migrate(&source, "--cancel --topic dropped").ok();
    until(health, |said| said.contains("note: 1 topic locked for an import: t; the copy is less than 10 s old"));

    source.broker.kill();
    until(health, |said| said.contains("problem: 1 topic locked for an import: t; its command is stuck (source: "));
    assert_eq!(stuck(), r#"coreline_migration_stuck{cause="source"} 1"#);
    assert!(target.broker.metric("coreline_migration_age_seconds") >= 10.0);
}
