//! The live site is lost while the standby copies a topic anew, or an operator hands the same records back again.

use std::io::Write;

use coreline_client::configs::{self, Resource};
use coreline_testkit::cli;
use coreline_testkit::waiting::wait_until;
use coreline_wire::acl::{Acl, Operation, ResourceType, admin_acls};
use coreline_wire::message::import::CLIENT_ID;

use super::Site;
use crate::CORELINE;
use crate::tier_trial::EARLIEST_LOCAL;

const FALLBACK: &str = "__coreline-standby-";

impl Site {
    /// Runs a command that a planted fault ends.
    fn run_until(&self, fault: &str, line: &str) {
        self.feed_until(fault, line, "");
    }

    fn feed_until(&self, fault: &str, line: &str, input: &str) {
        let mut command = cli::command(CORELINE, self.address(), &Vec::from_iter(line.split_whitespace()));
        cli::feed(command.env("CORELINE_PLANTED_FAULT", fault), input.as_bytes()).fails(1, "a planted fault");
    }

    fn has_fallback(&self) -> bool {
        self.ok("topic list --internal").contains(FALLBACK)
    }
}

/// The old site and the live one. Topic `trimmed` has to be copied anew, and two transactions have ended only on the old site.
fn parted_sites(old_nodes: usize) -> (Site, Site) {
    let (east, west) = (Site::start(old_nodes), Site::start(1));
    east.ok("topic create trimmed other");
    east.ok("produce trimmed -v deleted");
    let mut application = east.transactor("application", false);
    let write = |application: &mut coreline_testkit::transactor::Transactor, value| {
        ["trimmed", "other"].into_iter().for_each(|topic| application.write(topic, 0, value).unwrap());
    };
    write(&mut application, "common");
    application.end(true).unwrap();
    write(&mut application, "across");
    east.ok("offsets commit g trimmed:0=2");
    east.ok("group reset queue --share --topic trimmed:0 --to 2 --execute");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    application.end(true).unwrap();
    east.ok("produce other -v plain");
    write(&mut application, "stray");
    application.end(true).unwrap();
    east.ok("topic trim trimmed -o 1");
    (east, west)
}

#[test]
fn a_site_whose_rejoin_has_ended_at_any_step_is_promoted_with_whole_transactions_and_each_record_once() {
    for (fault, is_cut) in [("RejoinEndsLocked", false), ("RejoinEndsUncut", true), ("EndsBeforeCopyingAnew", true)] {
        let (east, west) = parted_sites(1);
        east.run_until(fault, &format!("standby rejoin --execute --from {}", west.address()));
        assert!(east.fail_over().ok().contains("a rejoin has not caught up"), "{fault}");
        assert!(!east.has_fallback(), "{fault}");
        // An open transaction would hide this record.
        east.ok("produce trimmed -v last");
        let expected = if is_cut { "common\nlast\n" } else { "common\nacross\nstray\nlast\n" };
        assert_eq!(east.ok("consume trimmed -e"), expected, "{fault}");
        assert_eq!(east.ok("consume other -e").contains("across"), !is_cut, "{fault}");
        assert_eq!(east.ok("consume trimmed -g g -n 1"), if is_cut { "last\n" } else { "across\n" }, "{fault}");
        east.feed("produce -f json", &east.lost()).ok();
        assert_eq!(east.ok("consume other -e"), "common\nacross\nplain\nstray\n", "{fault}");
        let expected = if is_cut { "common\nlast\nacross\nstray\n" } else { expected };
        assert_eq!(east.ok("consume trimmed -e"), expected, "{fault}");
    }
}

#[test]
#[ignore = "long: a fallback with three nodes"]
fn an_opened_fallback_keeps_its_queue_and_outlives_one_of_three_nodes() {
    let (mut east, west) = parted_sites(3);
    east.run_until("EndsBeforeCopyingAnew", &format!("standby rejoin --execute --from {}", west.address()));
    east.fail_over().ok();
    east.ok("produce trimmed -v last");
    let leader = east.cluster.leader("trimmed", 0);
    east.cluster.kill(&[leader]);
    east.says("consume trimmed -e", "common\nlast\n");
    assert_eq!(east.ok("consume trimmed --share -g queue -n 1"), "last\n");
}

#[test]
fn a_right_on_every_topic_does_not_show_a_fallback() {
    let (east, west) = parted_sites(1);
    east.run_until("EndsBeforeCopyingAnew", &format!("standby rejoin --execute --from {}", west.address()));
    let listed = east.ok("topic list --internal");
    let fallback = listed.split_whitespace().find(|word| word.starts_with(FALLBACK)).unwrap();
    // A standby takes rules only from its own commands.
    let importer = &mut crate::schemas::connect_as(east.address(), CLIENT_ID).unwrap();
    let mode = |word: &str| [("authorization.mode".to_owned(), Some(word.to_owned()))];
    configs::alter(importer, &Resource::Brokers, &mode("report"), false).unwrap();
    let mut acls = admin_acls("root", false);
    acls.push(Acl::allow("User:ANONYMOUS", Operation::All, ResourceType::Topic, "*"));
    coreline_reports::rights::create(importer, &acls).unwrap();
    east.ok(&format!("acl check root read topic {fallback}"));
    for topic in [fallback, "__coreline-standby"] {
        east.says(&format!("acl check ANONYMOUS read topic {topic}"), "denied: it needs an ACL, and Alter on the cluster");
    }
    configs::alter(importer, &Resource::Brokers, &mode("on"), false).unwrap();
    wait_until("the fallback to be hidden", || !east.has_fallback());
    assert!(east.ok("consume other -e").starts_with("common"));
    for topic in [fallback, "__coreline-standby"] {
        east.feed(&format!("consume {topic} -e"), "").fails(1, "TOPIC_AUTHORIZATION_FAILED");
    }
}

#[test]
fn a_resumed_rejoin_keeps_its_fallback_until_the_new_copy_is_whole() {
    let (east, west) = parted_sites(1);
    let rejoin = format!("standby rejoin --execute --from {}", west.address());
    east.run_until("EndsBeforeCopyingAnew", &rejoin);
    east.run_until("RejoinEndsUncut", &rejoin);
    let plan = east.ok(&format!("standby promote --source-lost --from 127.0.0.1:{}", coreline_testkit::probe::free_port()));
    assert!(east.has_fallback() && plan.contains("topic 'trimmed' was being copied anew"), "{plan}");
    east.ok(&rejoin);
    assert!(!east.has_fallback());
    assert_eq!(east.ok("consume trimmed -e"), "deleted\ncommon\n");
}

#[test]
fn a_site_that_rejoins_an_opened_fallback_hands_back_only_its_own_records() {
    let (east, west) = parted_sites(1);
    west.ok("produce trimmed -v west");
    east.run_until("EndsBeforeCopyingAnew", &format!("standby rejoin --execute --from {}", west.address()));
    east.fail_over().ok();
    west.rejoin(&east).ok();
    assert_eq!(west.lost_values(), ["west"]);
    east.feed("produce -f json", &west.lost()).ok();
    assert_eq!(east.ok("consume trimmed -e"), "common\nwest\n");
}

#[test]
fn no_transaction_is_torn_where_the_tier_has_records_that_a_rejoin_has_to_cut() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create t -c remote.storage.enable=true -c segment.ms=200 -c local.retention.ms=1");
    east.ok("produce t -v common");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    let mut application = east.transactor("application", false);
    application.write("t", 0, "stray").unwrap();
    application.end(true).unwrap();
    let (mut client, partition) = (crate::schemas::connect(east.address()).unwrap(), ("t".to_owned(), 0));
    wait_until("the marker to leave the disk", || {
        east.ok("produce t -v later");
        client.offsets_at(std::slice::from_ref(&partition), EARLIEST_LOCAL, false).unwrap()[&partition].offset > 2
    });
    east.run_until("RejoinEndsUncut", &format!("standby rejoin --execute --from {}", west.address()));
    east.fail_over().ok();
    assert_eq!(east.ok("consume t -e"), "common\n");
}

#[test]
fn a_record_is_handed_back_again_if_only_its_receipt_has_reached_the_standby() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("produce t --create -v common");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    // It fits into the topic only when it is compressed.
    let large = "x".repeat(3 << 20) + "\n";
    east.feed("produce t -z zstd", &large).ok();
    east.rejoin(&west).ok();
    west.feed("produce -f json", &east.lost()).ok();
    east.fail_over().ok();
    east.feed("produce --create -f json", &west.ok("consume __coreline-receipts -e -f json")).ok();
    east.ok("produce t -v other");
    (0..2).for_each(|_| drop(east.feed("produce -f json", &east.lost()).ok()));
    assert!(east.ok("consume t -e") == format!("common\nother\n{large}"));
}

#[test]
fn a_hand_back_that_has_ended_before_or_after_its_batch_sends_each_record_once() {
    let (east, west) = parted_sites(1);
    east.rejoin(&west).ok();
    let lost = east.lost();
    west.feed_until(
        "HandBackEndsEarly",
        "produce -f json",
        &Vec::from_iter(lost.lines().filter(|line| line.contains("trimmed"))).join("\n"),
    );
    west.ok("config set topic other max.message.bytes=1");
    west.feed("produce -f json", &lost).fails(1, "MESSAGE_TOO_LARGE");
    assert_eq!([west.ok("consume trimmed -e"), west.ok("consume other -e")], ["deleted\ncommon\nacross\nstray\n", "common\n"]);
    west.ok("config set topic other max.message.bytes=1000000");
    // An application's record with the same content is not the lost one.
    west.ok("produce other -v across");
    west.feed("produce -f json", &lost).fails(0, "2 records that the cluster has already");
    west.feed("produce -f json", &lost).fails(0, "5 records that the cluster has already");
    assert_eq!(west.ok("consume trimmed -e"), "deleted\ncommon\nacross\nstray\n");
    assert_eq!(west.ok("consume other -e"), "common\nacross\nacross\nplain\nstray\n");
}

/// The old site, the live one, and six lost records that differ only in their offsets, which are 1 to 6.
fn equal_records() -> (Site, Site, Vec<String>) {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("produce t --create -v common");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    east.feed(&format!("produce t --no-idempotence --timestamp {}", coreline_reports::now_ms()), &"same\n".repeat(6)).ok();
    west.ok("produce t -v own");
    east.rejoin(&west).ok();
    let lost = east.lost().lines().map(|line| format!("{line}\n")).collect();
    (east, west, lost)
}

#[test]
#[ignore = "long: further rounds of a loss after a hand-back"]
fn a_loss_during_a_hand_back_repeats_no_record_whichever_tails_come_first() {
    for (has_records, has_receipts) in [(false, false), (true, false), (true, true)] {
        let (east, west, lost) = equal_records();
        let follow = has_records.then(|| east.follow(&west, "--recovery-point-interval 1h"));
        follow.iter().for_each(|_| east.catch_up());
        west.feed("produce -f json", &lost[..4].concat()).ok();
        if has_records {
            ["consume t -e", "consume __coreline-receipts -e -f %o"].into_iter().for_each(|line| east.agrees_with(&west, line));
        }
        // The standby then is as if the receipts had not arrived.
        let are_receipts_late = has_records && !has_receipts;
        if are_receipts_late {
            west.ok("topic delete __coreline-receipts");
            wait_until("the receipts to go", || !east.ok("topic list --internal").contains("receipts"));
        }
        drop(follow);
        if are_receipts_late {
            west.ok("topic undelete __coreline-receipts");
        }
        east.fail_over().ok();
        assert_eq!(east.ok("consume t -e").matches("same").count(), if has_receipts { 4 } else { 0 });
        assert_eq!(west.rejoin(&east).ok().contains("has 4 records"), !has_receipts);
        assert_eq!(west.lost_values().len(), if has_receipts { 0 } else { 4 });
        let mut tails = [east.lost(), west.lost()];
        tails.rotate_left(usize::from(has_records));
        for input in [tails[0].repeat(2), tails[1].clone()] {
            east.feed("produce -f json", &input).ok();
        }
        assert_eq!(east.ok("consume t -e").matches("same").count(), 6, "{has_records} {has_receipts}");
    }
}

#[test]
fn a_record_is_not_taken_for_an_equal_one_that_was_handed_back_to_its_offset() {
    let (_, west, lost) = equal_records();
    west.feed("produce -f json --acks 1", &lost[..3].concat()).ok();
    west.feed("produce -f json", &lost.concat()).fails(0, "3 records that the cluster has already");
    assert_eq!(west.ok("consume t -e").matches("same").count(), 6);
}

#[test]
fn a_hand_back_stops_if_another_one_has_begun() {
    let (_, west, lost) = equal_records();
    let mut first = cli::command(CORELINE, west.address(), &["produce", "-f", "json"]).spawn().unwrap();
    let mut input = first.stdin.take().unwrap();
    input.write_all(lost[0].as_bytes()).unwrap();
    wait_until("its notice and its receipt", || {
        west.feed("consume __coreline-receipts -e -f %o", "").result().is_ok_and(|all| all == "01")
    });
    west.feed("produce -f json", &lost.concat()).fails(0, "1 record that the cluster has already");
    input.write_all(lost[1..].concat().as_bytes()).unwrap();
    drop(input);
    cli::ended(first, &["produce"]).fails(1, "another command is handing records back");
    assert_eq!(west.ok("consume t -e").matches("same").count(), 6);
}

#[test]
fn nothing_is_handed_back_to_a_topic_whose_settings_are_hidden() {
    let (_, west, lost) = equal_records();
    for line in ["acl mode report", "acl add ANONYMOUS --allow create,read,write --topic *", "acl add root --admin", "acl mode on --force"]
    {
        west.ok(line);
    }
    west.feed("produce -f json", &lost.concat()).fails(1, "DescribeConfigs on it is needed");
    assert_eq!(west.ok("consume t -e"), "common\nown\n");
}

#[test]
fn a_rejoin_without_a_fallback_takes_no_room_for_one() {
    let (east, west) = parted_sites(1);
    east.run_until("EndsBeforeCopyingAnew", &format!("standby rejoin --execute --without-fallback --from {}", west.address()));
    assert!(!east.has_fallback());
}

#[test]
fn a_loss_while_follow_copies_a_compacted_topic_anew_opens_its_earlier_records() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create state -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0 -c delete.retention.ms=1");
    east.feed("produce state -K :", "gone:gone\nstays:stays\n").ok();
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    east.ok("produce state -k gone --tombstone");
    wait_until("the tombstone to go", || {
        east.ok("produce state -k other -v other");
        !east.ok("consume state -e -f json").contains("gone")
    });
    west.run_until("EndsBeforeCopyingAnew", &format!("standby follow --from {}", east.address()));
    west.fail_over().ok();
    assert!(west.ok("consume state -e").contains("stays") && !west.has_fallback());
}

#[test]
fn no_record_is_handed_back_twice_also_after_a_switch_and_a_further_loss() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("produce t --create -v common");
    let mut follow = west.follow(&east, "");
    for value in ["first", "second"] {
        west.catch_up();
        drop(follow);
        west.fail_over().ok();
        east.ok(&format!("produce t -v {value}"));
        follow = west.follow(&east, "");
        east.rejoin(&west).ok();
        west.feed("produce -f json", &east.lost()).ok();
        east.catch_up();
        east.ok("standby promote --execute");
    }
    east.feed("produce -f json", &east.lost()).fails(0, "2 records that the cluster has already");
    assert_eq!(east.ok("consume t -e"), "common\nfirst\nsecond\n");
    east.feed("produce t -f json", &east.lost()).ok();
    assert_eq!(east.ok("consume t -e"), "common\nfirst\nsecond\nfirst\nsecond\n");
}
