//! What a standby follows, what it refuses, and what it says about itself.

use std::fs;

use coreline_testkit::waiting::{wait_for, wait_until};
use coreline_testkit::{PATIENCE, http};
use nix::sys::signal::Signal;

use super::Site;
use crate::migrate::numbers;

const QUICK: &str = "--recovery-point-interval 200ms";

fn metrics(site: &Site) -> String {
    let all = http(site.cluster.admin_address(0).parse().unwrap(), "GET /metrics HTTP/1.1").1;
    Vec::from_iter(all.lines().filter(|line| line.starts_with("coreline_standby"))).join("\n")
}

fn credentials(site: &Site) -> String {
    let all = crate::schemas::connect(site.address()).unwrap().credentials(None).unwrap().unwrap();
    format!("{:?}", Vec::from_iter(all.iter().map(|(login, keys)| (login, &keys.stored_key))))
}

#[test]
fn additions_and_removals_arrive_and_the_standby_refuses_writes() {
    let (east, west) = (Site::start(1), Site::start(1));
    let protect = |site: &Site| ["acl mode report", "acl add ANONYMOUS --admin", "acl mode on"].map(|line| site.ok(line));
    let register = |site: &Site, subject: &str, text: &str| site.feed(&format!("schema register {subject} -"), text);
    protect(&east);
    protect(&west);
    let _follow = west.follow(&east, QUICK);
    west.catch_up();

    east.ok("topic create t -p 2 -c segment.ms=77777777");
    east.feed("produce t -p 0", &numbers(100)).ok();
    east.ok("offsets commit g t:0=50");
    east.ok("group reset queue --share --topic t:0 --to 60 --execute");
    east.ok("quota set --client-id slow producer_byte_rate=5000000");
    ["alice", "bob"].into_iter().for_each(|user| drop(east.feed(&format!("user create {user}"), "a long password").ok()));
    east.ok("acl add alice --consume t --group g");
    register(&east, "t-value", r#""string""#).ok();
    let agree = || {
        for line in
            ["consume t -p 0 -e -f json", "offsets get t", "offsets get -g g", "group lag queue", "quota list", "acl list", "schema list"]
        {
            west.agrees_with(&east, line);
        }
        wait_until("the same credentials", || credentials(&west) == credentials(&east));
    };
    agree();
    west.says("config get topic t segment.ms", "77777777");
    west.says("cluster health", "note: this cluster is a standby, and takes no writes; a takeover would lose at most");
    assert!(metrics(&west).starts_with("coreline_standby_age_seconds ") && !metrics(&west).contains("stuck"));
    west.feed("produce t -v refused --timeout 1s", "").fails(1, "This cluster is a standby");
    west.feed("topic create own", "").fails(1, "This cluster is a standby");
    west.feed("topic delete __coreline-standby", "").fails(1, "This cluster is a standby");
    assert!(register(&west, "own", r#""int""#).result().is_err());

    for line in
        ["topic trim t -p 0 -o 10", "topic add-partitions t --to 3", "quota unset --client-id slow producer_byte_rate", "user delete bob"]
    {
        east.ok(line);
    }
    east.ok("acl remove alice --all --execute");
    east.feed("user password alice", "another long password").ok();
    east.ok("schema delete t-value");
    east.ok("schema delete t-value --permanent");
    register(&east, "t-value", r#""long""#).ok();
    agree();
    assert!(!credentials(&west).contains("bob"));
    west.agrees_with(&east, "schema get t-value");
}

#[test]
fn a_deletion_is_followed_and_can_be_undone_on_either_side() {
    let (east, west) = (Site::start(1), Site::start(1));
    let follow = west.follow(&east, QUICK);
    ["back", "here", "again"].into_iter().for_each(|topic| drop(east.ok(&format!("produce {topic} --create -v old"))));
    east.ok("offsets commit g again:0=1");
    west.catch_up();
    east.ok("topic delete back here again");
    east.ok("produce again --create -v new");
    west.says("consume again -e", "new");
    ["back", "here"].into_iter().for_each(|topic| follow.says(&format!("deleting topic '{topic}'")));
    west.says("topic list --deleted", "here");

    east.ok("topic undelete back --as renamed");
    east.ok("produce renamed -v later");
    west.says("consume renamed -e", "old\nlater\n");
    west.ok("topic undelete here");
    west.feed("produce here -v refused --timeout 1s", "").fails(1, "This cluster is a standby");
    west.catch_up();
    assert_eq!(west.ok("consume here -e"), "old\n");

    west.ok("standby promote --execute");
    assert_eq!(west.ok("consume again -g g -e -o beginning --no-commit"), "new\n");
    east.says("consume here -e", "old");
}

#[test]
fn a_second_instance_takes_over_and_a_lost_or_new_source_is_named_and_changes_nothing() {
    let (mut east, west) = (Site::start(1), Site::start(1));
    east.ok("produce t --create -v one");
    east.ok("quota set --client-id slow producer_byte_rate=5000000");
    let first = west.follow(&east, QUICK);
    west.catch_up();
    let mut second = west.follow(&east, QUICK);
    second.says("another command is copying");
    first.process.signal(Signal::SIGSTOP);
    east.ok("produce t -v two");
    west.says("consume t -e", "two");
    first.process.signal(Signal::SIGCONT);
    first.says("another command is copying");
    drop(first);
    second.process.signal(Signal::SIGTERM);
    assert_eq!(second.process.wait(PATIENCE).unwrap().unwrap().code(), Some(0));
    assert!(west.feed("standby status", "").result().unwrap_err().contains("held up: no `coreline standby follow` is copying"));
    assert!(metrics(&west).contains(r#"coreline_standby_stuck{cause="command"} 1"#));

    let _follow = west.follow(&east, QUICK);
    west.catch_up();
    east.cluster.kill(&[0]);
    west.says("cluster health", "it is held up (source: ");
    assert!(metrics(&west).contains(r#"coreline_standby_stuck{cause="source"} 1"#));
    east.cluster.wipe(0);
    fs::remove_file(east.home.path().join("coreline-tier")).ok();
    east.revive();
    east.ok("produce other --create -v stranger");
    west.says("standby status", "the source is not the cluster that this standby has copied");
    assert_eq!(west.ok("consume t -e"), "one\ntwo\n");
    assert!(west.ok("quota list").contains("slow") && !west.ok("topic list").contains("other"));
}

#[test]
fn a_standby_compacts_only_up_to_its_recovery_point_and_skips_what_was_deleted_meanwhile() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create state -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0 -c min.compaction.lag.ms=1000");
    east.ok("produce trimmed --create -v first");
    let follow = west.follow(&east, QUICK);
    west.catch_up();
    ["1", "2", "3"].into_iter().for_each(|value| drop(east.ok(&format!("produce state -k key -v {value}"))));
    east.ok("produce state -k last -v 4");
    wait_for("compaction", || {
        west.feed("consume state -e", "").result().and_then(|said| if said == "3\n4\n" { Ok(()) } else { Err(said) })
    });

    drop(follow);
    east.feed("produce trimmed", &numbers(10)).ok();
    east.ok("topic trim trimmed -o 9");
    let follow = west.follow(&east, QUICK);
    west.agrees_with(&east, "consume trimmed -e");
    assert!(!follow.said().contains("copied again"), "{}", follow.said());

    drop(follow);
    let _follow = west.follow(&east, "--recovery-point-interval 1h");
    west.catch_up();
    let mut late = east.transactor("late", true);
    for value in ["5", "6", "7"] {
        late.write_record("state", 0, Some("key"), Some(value)).unwrap();
        late.end(true).unwrap();
        west.says("consume state -e", value);
    }
    east.ok("produce state -k last -v 8");
    wait_until("the source's compaction", || !east.ok("consume state -e").contains('3'));
    west.fail_over().ok();
    assert_eq!(west.ok("consume state -e"), "3\n4\n");
}
