//! Trials of `coreline backup restore` into clusters that have rules and groups of their own.

use std::process::Stdio;

use coreline_testkit::cli;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::process::Ended;
use coreline_wire::message::import::{Begin, Control, NewTopic, Producers};
use serde_json::Value;

use crate::CORELINE;
use crate::backup::{attempt, place, produce, records, run, single};
use crate::backup_past::control;

fn run_all(cluster: &Cluster, lines: &str) {
    lines.split(';').for_each(|line| drop(run(cluster, line)));
}

fn protected() -> Cluster {
    let cluster = single();
    run_all(&cluster, "acl mode report;acl add ANONYMOUS --admin;acl mode on");
    cluster
}

fn rules(cluster: &Cluster) -> String {
    ["acl list", "quota list", "config get group readers share.auto.offset.reset"].map(|line| run(cluster, line)).concat()
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("{line} --json"))).unwrap()
}

/// Runs a dry run and the restore, which must list the same. Returns that.
#[track_caller]
fn restore(cluster: &Cluster, line: &str) -> Value {
    let before = rules(cluster);
    let listed = json(cluster, &format!("{line} --dry-run"));
    assert_eq!(rules(cluster), before);
    assert_eq!(json(cluster, line), listed);
    assert_eq!(rules(cluster) == before, listed["rules_added"] == serde_json::json!([]), "{listed}");
    listed
}

fn count(listed: &Value, field: &str) -> usize {
    listed[field].as_array().unwrap().len()
}

/// The dry run and the restore must both refuse, and leave no topic.
#[track_caller]
fn refused(cluster: &Cluster, line: &str, why: &str) {
    let before = run(cluster, "topic list");
    for line in [&format!("{line} --dry-run"), line] {
        let said = attempt(cluster, line).unwrap_err();
        assert!(said.contains("nothing was changed") && said.contains(why), "{said}");
    }
    assert_eq!(run(cluster, "topic list"), before);
}

#[test]
fn rules_return_to_a_cluster_in_use_only_when_they_are_asked_for() {
    let cluster = protected();
    let line = format!("backup restore {}", place(&cluster));
    run_all(&cluster, "topic create logs pay;acl add bob --allow read --topic logs --topic pay");
    run_all(&cluster, "quota set --client-id c producer_byte_rate=1000;config set group readers share.auto.offset.reset=earliest");
    run(&cluster, &format!("backup create {}", place(&cluster)));
    run_all(&cluster, "acl remove bob --allow read --topic logs --topic pay --execute;quota set --client-id c producer_byte_rate=5000");
    run(&cluster, "config set group readers share.auto.offset.reset=latest");

    // Without any topic it is still the cluster in which the rights were revoked.
    run(&cluster, "topic delete logs pay");
    let listed = restore(&cluster, &line);
    assert_eq!((count(&listed, "rules_added"), count(&listed, "rules_left_out")), (0, 4));

    run(&cluster, "topic delete logs");
    let listed = restore(&cluster, &format!("{line} --exclude pay --with-rules"));
    assert_eq!(listed["rules_added"], serde_json::json!(["add the ACL 'allow User:bob read on topic logs'"]));
    let listed = restore(&cluster, &format!("{line} --only-rules"));
    assert_eq!(listed["rules_added"], serde_json::json!(["add the ACL 'allow User:bob read on topic pay'"]));
    assert!(rules(&cluster).contains("5000") && rules(&cluster).contains("latest"));
}

#[test]
fn a_new_cluster_gets_the_rules_once_and_only_if_it_enforces_them() {
    let source = protected();
    let target = single();
    let line = format!("backup restore {}", place(&source));
    run_all(&source, "topic create pay;acl add bob --allow read --topic pay;acl add eve --allow read --topic pay");
    run_all(&source, "quota set --client-id c producer_byte_rate=1000;config set group readers share.auto.offset.reset=earliest");
    run(&source, &format!("backup create {}", place(&source)));
    refused(&target, &format!("{line} --topic pay"), "enforces ACLs");
    run_all(&target, "acl mode report;acl add ANONYMOUS --admin");
    refused(&target, &line, "enforces ACLs");

    run(&target, "acl mode on");
    assert_eq!(count(&restore(&target, &line), "rules_added"), 4);
    assert_eq!(rules(&target), rules(&source));

    run_all(&target, "acl remove eve --allow read --topic pay --execute;topic delete pay");
    let listed = restore(&target, &line);
    assert_eq!((count(&listed, "rules_added"), count(&listed, "rules_left_out")), (0, 1));
}

#[test]
fn a_cluster_without_any_topic_or_rule_is_not_new_after_a_restore_or_a_producer() {
    let source = protected();
    let line = format!("backup restore {}", place(&source));
    run_all(&source, "topic create pay;acl add bob --allow read --topic pay;quota set --client-id c producer_byte_rate=1000");
    run(&source, &format!("backup create {}", place(&source)));
    let revoke = "acl remove bob --allow read --topic pay --execute;quota unset --client-id c producer_byte_rate";
    let by_hand = "topic create own;produce own -v 1;acl add bob --allow read --topic pay;quota set --client-id c producer_byte_rate=1000";
    for past in [format!("{line};topic delete pay"), format!("{line} --only-rules"), format!("{by_hand};topic delete own")] {
        let target = protected();
        run_all(&target, &format!("{past};{revoke}"));
        let listed = restore(&target, &line);
        assert_eq!((count(&listed, "rules_added"), count(&listed, "rules_left_out")), (0, 2), "{past}");
    }
}

#[test]
fn neither_a_resumed_restore_nor_its_cancellation_undoes_a_change_of_rules() {
    let source = protected();
    let target = protected();
    let line = format!("backup restore {}", place(&source));
    run_all(&source, "topic create pay;acl add bob --allow read --topic pay;acl add eve --allow read --topic pay");
    let backup = json(&source, &format!("backup create {}", place(&source)));
    // What a command leaves that is killed before it opens the topic.
    let interrupt = |note: &str| {
        let source = format!("backup 1 of cluster {} at {}", backup["cluster_id"].as_str().unwrap(), backup["time"].as_str().unwrap());
        let topics = vec![NewTopic { name: "pay".into(), leader_epochs: vec![0], replicas: -1, ..NewTopic::default() }];
        let begun = control(
            &target,
            &Control::Begin(Begin { run: None, source, producers: Producers::Keep { below: 0 }, topics, validate_only: false }),
        );
        control(&target, &Control::Note { run: begun.run, notes: vec![(begun.topics[0].id, note.to_owned())] });
    };
    interrupt("");
    assert_eq!(count(&json(&target, &format!("{line} --dry-run")), "rules_added"), 2);
    run(&target, &format!("{line} --cancel"));
    // The cluster cannot tell that from a finished restore whose topics and rules were deleted.
    assert_eq!(count(&json(&target, &format!("{line} --dry-run")), "rules_left_out"), 2);
    interrupt("");
    assert_eq!(count(&json(&target, &format!("{line} --dry-run")), "rules_left_out"), 2);
    assert_eq!(count(&json(&target, &format!("{line} --dry-run --with-rules")), "rules_added"), 2);
    run(&target, &format!("{line} --cancel"));

    // Both rights were added, and the operator has taken eve's since.
    run(&target, "acl add bob --allow read --topic pay");
    let before = rules(&target);
    interrupt(r#"{"has_rules":true}"#);
    run(&target, &format!("{line} --cancel"));
    interrupt(r#"{"has_rules":true}"#);
    assert_eq!(count(&restore(&target, &line), "rules_left_out"), 1);
    assert_eq!(rules(&target), before);
}

#[test]
fn an_acl_that_shuts_out_the_restoring_user_comes_after_the_topics_are_open() {
    let source = single();
    let target = protected();
    run_all(&source, "acl mode report;acl add admin --admin;acl add ANONYMOUS --deny alter --cluster;topic create t");
    produce(&source, "t", 0..10);
    run(&source, &format!("backup create {}", place(&source)));
    run(&target, &format!("backup restore {}", place(&source)));
    produce(&target, "t", 10..11);
    assert!(attempt(&target, "acl add bob --admin").is_err());
}

#[test]
fn groups_that_cannot_take_their_offsets_are_known_before_the_copy() {
    let mut cluster = protected();
    let line = format!("backup restore {} --topic jobs", place(&cluster));
    run(&cluster, "topic create jobs other");
    produce(&cluster, "jobs", 0..10);
    run_all(&cluster, "group reset workers --share -t jobs -o 3 --execute;offsets commit readers jobs:0=4;offsets commit changed jobs:0=5");
    run(&cluster, &format!("backup create {}", place(&cluster)));
    run_all(&cluster, "group delete changed;group reset changed --share -t other -o earliest --execute;offsets commit readers jobs:0=9");
    let mut worker = cli::command(CORELINE, cluster.address(0), &["consume", "other", "-g", "workers", "--share"]);
    let _worker = Ended(worker.stdout(Stdio::null()).spawn().unwrap());
    cluster.wait_for("the worker", |cluster| {
        attempt(cluster, "group list").and_then(|list| if list.contains("Stable") { Ok(()) } else { Err(list) })
    });

    let listed = restore(&cluster, &format!("{line} --as copy"));
    assert_eq!(Vec::from_iter(listed["groups_left_out"].as_object().unwrap().keys()), ["changed", "workers"]);
    assert_eq!(records(&cluster, "copy"), records(&cluster, "jobs"));
    let offsets = json(&cluster, "offsets get -g readers");
    let offset = |topic: &str| offsets.as_array().unwrap().iter().find(|row| row["topic"] == topic).unwrap()["offset"].clone();
    assert_eq!((offset("copy"), offset("jobs")), (4.into(), 9.into()), "{offsets}");

    // Under its own name, the workers would skip the jobs that were waiting.
    run(&cluster, "topic delete jobs");
    refused(&cluster, &line, "--exclude-group workers");
    restore(&cluster, &format!("{line} --exclude-group workers"));
    assert_eq!(records(&cluster, "jobs").len(), 10);
}
