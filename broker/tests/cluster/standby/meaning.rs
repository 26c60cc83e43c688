//! A standby has the defaults and the mode of authorization of its source, and a takeover uses no offset twice.

use coreline_testkit::cli;

use super::Site;

#[test]
fn defaults_and_the_mode_are_followed_and_a_drill_leaves_the_first_site_as_it_was() {
    let (east, west) = (Site::start(1), Site::start(1));
    east.ok("config set broker all log.retention.ms=30d message.max.bytes=5000000 latency.objective.ms=500");
    east.ok("topic create t -c segment.ms=77777777");
    east.ok("produce t -v late --timestamp -60d");
    ["acl mode report", "acl add ANONYMOUS --admin", "acl mode on"].into_iter().for_each(|line| drop(east.ok(line)));
    let settings = |site: &Site| ["config list broker all", "topic describe t"].map(|line| site.ok(line));
    let own = |site: &Site| settings(site)[1].contains("retention.ms") || settings(site)[1].contains("max.message.bytes");
    let before = settings(&east);
    west.ok("config set broker 1 log.retention.ms=1d");
    let _follow = west.follow(&east, "");
    west.says("acl mode", "on");
    west.says("standby status", "would keep less than its source");
    west.feed("standby promote --execute", "").fails(1, "config unset broker 1 log.retention.ms");
    west.ok("config unset broker 1 log.retention.ms");
    west.catch_up();
    assert!(west.ok("standby promote").contains("lacks settings of the live site: latency.objective.ms=500"));
    west.ok("standby promote --execute");
    assert!(west.ok("config get topic t retention.ms").contains("2592000000") && !own(&west), "{:?}", settings(&west));
    east.catch_up();
    east.ok("standby promote --execute");
    assert!(settings(&east)[0] == before[0] && !own(&east), "{:?} against {before:?}", settings(&east));
    east.ok("config unset broker all message.max.bytes");
    east.ok("acl mode report");
    west.says("acl mode", "report");
    west.agrees_with(&east, "config get topic t max.message.bytes");
    assert!(!settings(&west)[0].contains("message.max.bytes"));
}

#[test]
fn a_takeover_leaves_one_gap_that_is_no_lag_and_no_compaction() {
    let (east, west, backups) = (Site::start(1), Site::start(1), coreline_testkit::dir());
    east.feed("produce t --create", "a\nb\nc\n").ok();
    for line in ["offsets commit behind t:0=1", "offsets commit done t:0=3", "group reset queue --share --topic t --to 2 --execute"] {
        east.ok(line);
    }
    let follow = west.follow(&east, "");
    west.catch_up();
    drop(follow);
    east.ok("produce t -v lost");
    cli::feed(west.promotion().env("CORELINE_PLANTED_FAULT", "PromotionEndsEarly"), b"").fails(1, "a planted fault");
    west.fail_over().ok();
    west.ok("produce t -v new");
    let first: i64 = west.ok("consume t -o 4 -e -f %o").parse().unwrap();
    assert!((1_000_003..=3_000_003).step_by(1_000_000).any(|offset| offset == first), "{first}");
    assert!(west.ok("offsets get -g done").contains(&first.to_string()));
    assert_eq!(west.ok("consume t -o -2 -e"), "c\nnew\n");
    let lags = |site: &Site| {
        let of = |group| {
            serde_json::from_str::<serde_json::Value>(&site.ok(&format!("group describe {group} --json"))).unwrap()[0]["total_lag"].as_i64()
        };
        ["behind", "done", "queue"].map(of)
    };
    assert_eq!(lags(&west), [3, 1, 2].map(Some));
    west.ok(&format!("backup create {}", backups.path().display()));
    east.rejoin(&west).ok();
    assert_eq!(east.lost_values(), ["lost"]);
    let mut client = crate::schemas::connect(east.address()).unwrap();
    let copies = client.import_control(&coreline_wire::message::import::Control::List).unwrap().topics;
    assert!(copies.iter().any(|copy| copy.name == "t" && copy.state.note.contains(r#""has_doubts":false"#)), "{copies:?}");
    east.ok("standby promote --execute");
    east.ok("produce t -v last");
    assert_eq!((east.ok("consume t -o -1 -e -f %o"), lags(&east)), ((first + 1).to_string(), [4, 2, 3].map(Some)));
    assert_eq!(east.ok("consume t --share -g queue -n 3"), "c\nnew\nlast\n");
    east.ok(&format!("backup restore {} --topic t --as restored", backups.path().display()));
    assert_eq!(east.ok("consume restored -o -2 -e"), "c\nnew\n");
}
