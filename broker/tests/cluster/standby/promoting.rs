//! Switches, promotions after a loss, and rejoins, each with a known outcome.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use coreline_testkit::waiting::wait_until;
use coreline_testkit::{cli, dir};

use super::{Site, values};
use crate::CORELINE;
use crate::tier_trial::EARLIEST_LOCAL;

#[test]
fn the_drill_of_the_manual_works_from_start_to_end() {
    let page = include_str!("../../../docs/operate/standby.md");
    let blocks = Vec::from_iter(page.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0));
    let [found, follow, watch, switch, switch_back, take_over, rejoin, hand_back] = blocks[..] else { panic!("{blocks:?}") };
    let (mut east, west) = (Site::start(1), Site::start(1));
    let names = [
        ("east:9092", east.address()),
        ("west:9092", west.address()),
        ("/var/lib/coreline", east.cluster.data_dir(0).display().to_string()),
    ];
    let run = |block: &str| {
        let script = names.iter().fold(block.to_owned(), |script, (name, own)| script.replace(name, own));
        let mut command = cli::command("bash", "unused:1", &["-euo", "pipefail", "-c", &script]);
        command.env("PATH", format!("{}:{}", Path::new(CORELINE).parent().unwrap().display(), std::env::var("PATH").unwrap()));
        cli::feed(&mut command, b"").ok()
    };
    east.ok("produce orders --create -v first");
    assert!(run(found).contains("c3RhbmRieS1jbHVzdGVyMQ"));
    assert_eq!(follow.trim(), "coreline standby follow --from east:9092 -b west:9092");
    let following = west.follow(&east, "");
    west.catch_up();
    assert!(run(watch).contains("which is what a takeover would lose"));
    assert!([switch, switch_back].into_iter().all(|block| run(block).contains("this cluster is the live site now")));
    east.ok("produce orders -v second");
    west.says("consume orders -e", "second");
    west.feed("standby promote --source-lost", "").fails(1, "the source is running");

    drop(following);
    east.ok("produce orders -v uncopied");
    east.cluster.kill(&[0]);
    assert!(run(take_over).contains("this cluster is the live site now"));
    west.ok("produce orders -v third");
    east.revive();
    east.ok("produce orders -v stray");
    let said = run(rejoin);
    assert!(said.contains("move offsets 2 to 3 of topic 'orders' partition 0") && said.contains("has 2 records"), "{said}");
    run(hand_back);
    east.ok("standby promote --execute");
    assert_eq!(east.ok("consume orders -e"), "first\nsecond\nthird\nuncopied\nstray\n");
}

#[test]
fn a_transaction_after_the_recovery_point_is_absent_and_returns_whole_at_the_rejoin() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create t plain -p 2");
    east.feed("produce plain -p 0", "a\nb\n").ok();
    let mut application = east.transactor("application", false);
    let mut transfer = |name: &str, offset, meanwhile: &mut dyn FnMut()| {
        application.write("t", 0, &format!("{name}0")).unwrap();
        meanwhile();
        application.write("t", 1, &format!("{name}1")).unwrap();
        application.write_offset("plain", offset).unwrap();
        application.end(true).unwrap();
    };
    transfer("early", 1, &mut || ());
    let mut follow = None;
    transfer("late", 2, &mut || {
        follow = Some(west.follow(&east, "--recovery-point-interval 1h"));
        west.catch_up();
    });
    east.ok("produce plain -p 0 -v c");
    east.ok("produce t -p 1 -v alone");
    ["t -p 0", "t -p 1", "plain -p 0"].into_iter().for_each(|what| west.agrees_with(&east, &format!("consume {what} -e")));
    west.says("consume t -p 1 -e", "alone");
    west.fail_over().ok();
    let all = |site: &Site| String::from_iter(["t -p 0", "t -p 1", "plain -p 0"].map(|what| site.ok(&format!("consume {what} -e"))));
    assert_eq!(all(&west), "early0\nearly1\na\nb\nc\n");
    assert_eq!(west.transactor("application", false).offset("plain"), Ok(1));
    assert_eq!(west.lost(), "", "the rejoin finds the same records");
    assert!(west.ok(&format!("log lost {} --uncommitted", west.cluster.data_dir(0).display())).contains(r#""value":"alone""#));
    west.says("cluster health", "only if that site never returns");

    follow.unwrap().says("both clusters take writes");
    east.rejoin(&west).ok();
    assert_eq!((all(&east), east.lost_values()), (all(&west), ["late0", "late1", "alone"].map(str::to_owned).to_vec()));
    east.agrees_with(&west, "offsets get -g application");
}

#[test]
fn a_loss_while_a_shrunk_topic_is_copied_anew_opens_the_earlier_one() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create t -p 2");
    let follow = west.follow(&east, "");
    east.feed("produce t --batch-bytes 10000 -z none", &format!("{}\n", "x".repeat(1_000)).repeat(3_000)).ok();
    east.ok("offsets commit g t:0=1");
    west.catch_up();
    drop(follow);
    east.ok("topic shrink t --to 1 --execute");
    let follow = west.follow(&east, "--rate 1K");
    follow.says("deleting topic 't'");
    west.agrees_with(&east, "topic list");
    assert!(west.ok("topic list --deleted").ends_with(" h\n"), "the only whole copy is kept for hours");
    assert!(west.fail_over().ok().contains("live site now"));
    assert_eq!(west.ok("consume t -e").lines().count(), 3_000);
    assert!(west.ok("offsets get -g g").contains('1'));
}

#[test]
fn a_second_standby_says_that_a_switch_has_left_it_behind() {
    let [east, west, north] = [(); 3].map(|()| Site::start(1));
    east.ok("produce t --create -v first");
    let _following = [west.follow(&east, ""), north.follow(&east, "")];
    [&west, &north].into_iter().for_each(Site::catch_up);
    west.ok("standby promote --execute");
    north.says("standby status", "held up: the source is a standby too");
    east.catch_up();
    east.feed(&format!("backup create {}", east.home.path().join("backups").display()), "").fails(1, "as on a standby");
    north.rejoin(&west).ok();
}

#[test]
fn a_rejoin_finds_a_transaction_that_compaction_has_forgotten_and_a_deleted_topic_whose_name_is_taken() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create state -c cleanup.policy=compact -c segment.ms=200 -c min.cleanable.dirty.ratio=0");
    east.ok("produce remade --create -v common");
    let mut application = east.transactor("application", false);
    application.write_record("state", 0, Some("key"), Some("committed")).unwrap();
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    application.end(true).unwrap();
    wait_until("compaction to remove the aborted record", || {
        west.ok("produce state -k other -v other");
        !west.ok("consume state -e --isolation uncommitted").contains("committed")
    });
    ["produce remade -v deleted", "topic delete remade", "produce remade --create -v new"].into_iter().for_each(|line| drop(east.ok(line)));
    east.rejoin(&west).ok();
    assert_eq!(BTreeSet::from_iter(east.lost_values()), BTreeSet::from(["committed", "deleted", "new"].map(str::to_owned)));
    assert_eq!(east.ok("consume remade -e"), "common\n");
}

#[test]
fn a_rejoin_finds_all_transactions_whose_aborts_are_in_the_tier() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create t -c remote.storage.enable=true -c segment.ms=200 -c local.retention.ms=1");
    let names = ["first", "second", "third"];
    let mut applications = names.map(|name| east.transactor(name, false));
    applications.iter_mut().zip(names).for_each(|(application, name)| application.write("t", 0, name).unwrap());
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    applications.iter_mut().for_each(|application| application.end(true).unwrap());
    let (mut client, partition) = (crate::schemas::connect(west.address()).unwrap(), ("t".to_owned(), 0));
    wait_until("the markers to leave the disk", || {
        west.ok("produce t -v later");
        client.offsets_at(std::slice::from_ref(&partition), EARLIEST_LOCAL, false).unwrap()[&partition].offset > 2 * names.len() as i64
    });
    east.rejoin(&west).ok();
    assert_eq!(east.lost_values(), names);
}

#[test]
fn a_rejoin_hands_back_no_record_that_the_live_site_has_had_and_deleted() {
    let (mut east, mut west) = (Site::start(1), Site::start(1));
    east.ok("topic create t -p 3");
    let write = |site: &Site, index: usize, values: &str| drop(site.feed(&format!("produce t -p {index}"), values).ok());
    (0..3).for_each(|index| write(&east, index, "common\ncommon\n"));
    let mut application = east.transactor("application", false);
    application.write("t", 1, "open").unwrap();
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    // The promotion is resumed behind its own abort marker, and what it has noted outlasts a restart.
    cli::feed(west.promotion().env("CORELINE_PLANTED_FAULT", "PromotionEndsEarly"), b"").fails(1, "a planted fault");
    west.fail_over().ok();
    west.cluster.kill(&[0]);
    west.revive();
    application.end(true).unwrap();
    write(&east, 0, "stray\n");
    east.cluster.kill(&[0]);
    for (index, start) in [4, 6, 2].into_iter().enumerate() {
        write(&west, index, "a\nb\nc\n");
        west.ok(&format!("topic trim t -p {index} -o +{start}"));
    }
    east.revive();
    write(&east, 2, "late\n");
    east.rejoin(&west).ok();
    assert_eq!(east.lost_values(), ["stray", "open", "late"]);
    let _follow = east.follow(&west, "");
    (0..3).for_each(|index| east.agrees_with(&west, &format!("consume t -p {index} -e")));
}

#[test]
fn a_rejoin_that_cannot_tell_whether_the_live_site_has_had_a_record_keeps_it_apart() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create t");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    // The promotion has noted no end for a later partition.
    [&east, &west].into_iter().for_each(|site| drop(site.ok("topic add-partitions t --to 2")));
    let mut application = east.transactor("application", false);
    for (value, is_committed) in [("whole", true), ("aborted", false)] {
        application.write("t", 1, value).unwrap();
        application.end(is_committed).unwrap();
    }
    application.write("t", 1, "across").unwrap();
    east.ok("produce t -p 1 -v below");
    east.ok("produce t -p 1 -v above");
    application.end(true).unwrap();
    west.feed("produce t -p 1", &"other\n".repeat(10)).ok();
    west.ok("topic trim t -p 1 -o 6");
    let plan = east.ok(&format!("standby rejoin --from {}", west.address()));
    assert!(plan.contains("cannot tell whether the live site has had those below 6"), "{plan}");
    assert!(east.rejoin(&west).ok().contains("has 3 records, which the live site may have had"));
    assert_eq!(east.lost_values(), ["across", "above"]);
    let all = east.ok(&format!("log lost {} --doubtful", east.cluster.data_dir(0).display()));
    assert_eq!(values(&all), ["across", "above", "whole", "below"]);
    east.says("cluster health", "--doubtful");
}

#[test]
fn a_standby_that_rejoins_its_own_source_hands_back_nothing() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("produce t --create -v before");
    let follow = west.follow(&east, "");
    west.catch_up();
    west.ok("standby promote --execute");
    west.ok("produce t -v after");
    east.says("consume t -e", "after");
    drop(follow);
    west.ok("produce t -v last");
    west.ok("topic trim t -o 3");
    east.rejoin(&west).ok();
    assert_eq!(east.lost(), "");
}

#[test]
fn standbys_of_one_lost_site_hand_back_only_their_own_records() {
    let [east, west, north, south] = [(); 4].map(|()| Site::start(1));
    east.ok("produce t --create -v common");
    let [first, second, third] = [&west, &north, &south].map(|site| site.follow(&east, ""));
    [&west, &north].into_iter().for_each(Site::catch_up);
    drop((first, second));
    east.ok("produce t -v ahead");
    south.catch_up();
    drop(third);
    for (site, value) in [(&west, "west"), (&north, "north")] {
        site.fail_over().ok();
        site.ok(&format!("produce t -v {value}"));
    }
    north.rejoin(&west).fails(1, "cannot tell that the source was promoted later");
    north.ok(&format!("standby rejoin --execute --discard-this-site --from {}", west.address()));
    [&east, &south].into_iter().for_each(|site| drop(site.rejoin(&west).ok()));
    let lost = [&east, &north, &south].map(Site::lost_values);
    assert_eq!(lost, [&["ahead"][..], &["north"], &[]]);
    assert_eq!(values(&south.ok(&format!("log lost {} --uncommitted", south.cluster.data_dir(0).display()))), ["ahead"]);
}

#[test]
fn a_site_that_was_promoted_by_mistake_rejoins_also_with_an_emptied_log() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("produce t --create -v common");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    for (site, records) in [(&east, "a\nb\n"), (&west, "a\n")] {
        site.feed("produce t", records).ok();
        site.ok("topic trim t -o end");
    }
    east.ok("produce t -v new");
    west.rejoin(&east).fails(1, "this cluster was promoted later");
    west.ok(&format!("standby rejoin --execute --discard-this-site --from {}", east.address()));
    assert_eq!(west.ok("consume t -e"), "new\n");
}

#[test]
fn deleted_and_expired_records_are_named_and_not_handed_back() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create old trimmed -p 5");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    east.ok("produce old -v expired --timestamp -2h");
    east.ok("produce old -p 4 -k key -v young");
    east.feed("produce trimmed -p 4 -z zstd", "a\nb\nc\n").ok();
    east.ok("topic trim trimmed -p 4 -o 2");
    west.ok("topic alter old --set retention.ms=1h --execute");
    let plan = east.ok(&format!("standby rejoin --from {}", west.address()));
    assert!(plan.contains("has deleted offsets that the live site lacks") && plan.contains("0 to 1 of topic 'trimmed'"), "{plan}");
    east.rejoin(&west).ok();
    west.feed("produce -f json", &east.lost()).fails_with(1, &["1 record beyond the retention.ms of topic 'old'", "2 other records sent"]);
    assert_eq!(["old", "trimmed"].map(|topic| west.ok(&format!("consume {topic} -p 4 -e"))), ["young\n", "c\n"]);
}

#[test]
fn a_rejoin_after_a_shrink_keeps_the_earlier_topic_and_sends_none_of_it_unasked() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("topic create t -p 2");
    east.ok("produce t -k k -v common");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    east.ok("produce t -k k -v stray");
    west.ok("topic shrink t --to 1 --execute");
    east.rejoin(&west).ok();
    assert_eq!(east.lost_values(), ["common", "stray"]);
    west.feed("produce -f json", &east.lost()).fails(1, "is deleted, shrunk");
    assert_eq!(west.ok("consume t -e"), "common\n");
}

#[test]
#[ignore = "long: a rejoin with three nodes"]
fn a_replica_that_misses_the_rejoin_is_cut_when_it_returns_and_keeps_nothing_twice() {
    let (mut east, west) = (Site::start(3), Site::start(1));
    east.ok("topic create t -p 3");
    let write = |site: &Site, value: &str| (0..3).for_each(|index| drop(site.ok(&format!("produce t -p {index} -v {value}"))));
    write(&east, "common");
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    write(&east, "stray");
    west.ok("produce t -p 0 -v new");
    east.cluster.wait_until_whole();
    east.cluster.kill(&[2]);
    east.rejoin(&west).ok();
    east.revive();
    let _follow = east.follow(&west, "");
    assert_eq!(east.lost_values(), ["stray"; 3]);
    assert_eq!(fs::read_dir(east.cluster.data_dir(2).join("lost/tails")).ok().map_or(0, Iterator::count), 0);
    east.ok("standby promote --execute");
    for node in 0..3 {
        east.cluster.stop(node);
        for (index, expected) in ["common\nnew\n", "common\n", "common\n"].into_iter().enumerate() {
            assert_eq!(east.ok(&format!("consume t -p {index} -e")), expected);
        }
        east.revive();
    }
}

#[test]
fn a_rejoin_keeps_the_records_of_topics_that_cannot_go_on_and_cuts_nothing_that_it_cannot_keep() {
    let (mut east, west) = (Site::start(1), Site::start(1));
    let topics = ["dropped", "grown", "remade", "trimmed", "undeleted"];
    topics.iter().for_each(|topic| drop(east.ok(&format!("produce {topic} --create -v {topic}"))));
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    west.fail_over().ok();
    west.ok("topic delete dropped remade");
    west.ok("produce remade --create -v west");
    for (site, value) in [(&east, "east"), (&west, "west")] {
        site.ok("topic add-partitions grown --to 2");
        site.ok(&format!("produce grown -p 1 -v {value}"));
    }
    east.ok("topic trim trimmed -o 1");
    east.ok("produce undeleted -v last");
    east.ok("topic delete undeleted");
    east.ok("produce own --create -v own");

    let arguments = east.cluster.arguments.clone();
    let mut restart = |more: &[&str]| {
        east.cluster.stop(0);
        east.cluster.arguments = arguments.iter().cloned().chain(more.iter().map(|word| (*word).to_owned())).collect();
        east.revive();
        (east.rejoin(&west), east.feed("topic create probe --dry-run", "").result().is_ok())
    };
    let (first, is_live) = restart(&["--set", "log.dir.lost.max.bytes=200"]);
    first.fails_with(1, &["nothing was changed", "raise log.dir.lost.max.bytes"]);
    assert!(is_live, "a rejoin without room has locked the site");
    restart(&[]).0.ok();
    let mut lost = east.lost_values();
    lost.sort();
    assert_eq!(lost, ["dropped", "east", "last", "own", "remade"]);
    for what in ["grown -p 0", "grown -p 1", "remade", "trimmed", "undeleted"] {
        assert_eq!(east.ok(&format!("consume {what} -e")), west.ok(&format!("consume {what} -e")), "{what}");
    }
    east.feed("topic describe own", "").fails(1, "own");
}

#[test]
fn a_switch_aborts_open_transactions_and_runs_its_command_and_no_command_takes_the_wrong_site() {
    let (east, west, home) = (Site::start(1), Site::start(1), dir());
    east.ok("produce t --create -v first");
    east.feed(&format!("standby follow --from {}", west.address()), "").fails(1, "this cluster has topics, such as t,");
    east.feed("standby promote --execute", "").fails(1, "this cluster is live already");
    let _follow = west.follow(&east, "");
    west.catch_up();
    east.rejoin(&west).fails(1, "the source is a standby itself");
    let mut open = east.transactor("open", true);
    open.write("t", 0, "uncommitted").unwrap();
    assert!(west.ok("standby promote").contains("(1 open now)"));
    east.ok("produce t -v second");
    let moved = home.path().join("moved");
    cli::run(CORELINE, west.address(), &["standby", "promote", "--execute", "--switch-command", &format!("touch {}", moved.display())], "")
        .ok();
    assert!(moved.exists() && open.end(true).is_err());
    west.ok("produce t -v third");
    assert_eq!(west.ok("consume t -e"), "first\nsecond\nthird\n");
    east.says("consume t -e", "first\nsecond\nthird\n");
}
