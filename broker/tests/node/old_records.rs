//! Retention deletes nothing that a user would not expect: records with old timestamps, a restore, and a clock that jumps.

use std::path::Path;

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{Broker, dir, machine};

use crate::CORELINE;

const PROMPT: [&str; 4] = ["--shards", "1", "--set", "log.retention.check.interval.ms=20"];

fn run(broker: &Broker, line: &str) -> Ran {
    cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), "")
}

fn has_records(broker: &Broker, topic: &str) -> bool {
    !run(broker, &format!("consume {topic} -e")).ok().is_empty()
}

/// Returns after whole rounds of retention, which a record shows that goes whatever the clock says.
fn await_retention(broker: &Broker) {
    run(broker, "topic create witness -c retention.bytes=0 --if-not-exists").ok();
    for _ in 0..2 {
        run(broker, "produce witness -v x").ok();
        wait_until("retention has run", || !has_records(broker, "witness"));
    }
}

/// Starts a node whose clock is shifted by what the file says.
fn start_shifted(library: &Path, data: &Path, shift: &Path) -> Broker {
    Broker::start_with(CORELINE, data, &PROMPT, |command| {
        command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", shift).env("FAKETIME_CACHE_DURATION", "1");
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
    })
}

fn set_shift(file: &Path, days: u32) {
    let new = file.with_extension("new");
    std::fs::write(&new, format!("+{days}d\n")).unwrap();
    std::fs::rename(new, file).unwrap();
}

#[test]
fn old_records_stay_for_one_retention_after_their_arrival_whatever_restarts_come() {
    let Some(library) = machine::faketime() else { return };
    let (data, etc) = (dir(), dir());
    let (shift, mut written) = (etc.path().join("shift"), Vec::new());
    for (days, expected) in [(0, [true, true]), (6, [true, false]), (8, [false, false])] {
        set_shift(&shift, days);
        let broker = start_shifted(&library, data.path(), &shift);
        if days == 0 {
            run(&broker, "produce expired --create -v x --timestamp -30d").ok();
            run(&broker, "produce late --create -v x --timestamp -2d").ok();
        }
        await_retention(&broker);
        assert_eq!(["expired", "late"].map(|topic| has_records(&broker, topic)), expected, "after {days} days");
        let line = "retention removed records topic=expired partition=0 first_offset=0 last_offset=0";
        assert!(days < 8 || broker.log.wait_for(line).is_some());
        broker.stop();
        // A restart that touched the file would renew the time of arrival.
        let folders = data.path().join("topics").read_dir().unwrap().map(|folder| folder.unwrap().path());
        let times = Vec::from_iter(folders.filter_map(|folder| folder.join("00000000000000000000.log").metadata().ok()?.modified().ok()));
        assert!(days != 6 || times.iter().any(|time| written.contains(time)), "{times:?} {written:?}");
        written = times;
    }
}

#[test]
fn a_longer_default_retention_keeps_a_backfill() {
    let Some(library) = machine::faketime() else { return };
    let (data, etc) = (dir(), dir());
    let shift = etc.path().join("shift");
    for days in [0, 2, 8] {
        set_shift(&shift, days);
        let broker = start_shifted(&library, data.path(), &shift);
        match days {
            0 => run(&broker, "produce backfill --create -v x --timestamp -30d").ok(),
            _ => run(&broker, "config set broker all log.retention.ms=31d").ok(),
        };
        await_retention(&broker);
        assert!(has_records(&broker, "backfill"), "after {days} days");
        broker.stop();
    }
}

#[test]
fn commands_refuse_records_that_a_topics_own_retention_would_delete_at_once() {
    let (data, other, backups) = (dir(), dir(), dir());
    let (broker, backups) = (Broker::start(CORELINE, data.path(), &[]), backups.path().display());
    run(&broker, "topic create own -c retention.ms=1d").ok();
    run(&broker, "produce own -v x --timestamp -23h").ok();
    run(&broker, "produce own -v x --timestamp -25h").fails_with(1, &["would be deleted at once", "nothing was sent"]);
    run(&broker, "produce own -v x --timestamp -25h --allow-expired").ok();
    run(&broker, "produce plain --create -v x --timestamp -30d").ok();
    run(&broker, &format!("backup create {backups}")).ok();
    broker.stop();

    let broker = Broker::start(CORELINE, other.path(), &PROMPT);
    run(&broker, &format!("backup restore {backups}")).fails_with(1, &["old records of own", "--allow-expired"]);
    run(&broker, &format!("backup restore {backups} --topic own --as kept -c retention.ms=-1")).ok();
    run(&broker, &format!("backup restore {backups} --allow-expired")).ok();
    await_retention(&broker);
    assert!(has_records(&broker, "plain") && has_records(&broker, "kept"));
    broker.stop();
}

#[test]
fn a_protected_topic_takes_a_longer_retention_of_its_own_unless_late_records_would_go_sooner() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &[]);
    run(&broker, "topic create punctual late -c delete.protection.enable=true").ok();
    run(&broker, "produce punctual -v a -v b").ok();
    run(&broker, "produce late -v a -v b --timestamp -5d").ok();
    run(&broker, "topic alter late --set retention.ms=8d --execute").fails_with(1, &["records that came late", "is protected"]);
    run(&broker, "topic alter punctual --set retention.ms=8d").ok();
    run(&broker, "topic alter late --set retention.ms=13d").ok();
    for size in ["1", "1GiB"] {
        run(&broker, &format!("topic alter punctual --set retention.bytes={size} --execute")).fails(1, "that it would have kept");
    }
    broker.stop();
}

#[test]
fn a_single_node_deletes_nothing_after_its_clock_has_jumped_and_says_so() {
    let Some(library) = machine::faketime() else { return };
    let (data, etc) = (dir(), dir());
    let shift = etc.path().join("shift");
    let names_jump = |broker: &Broker| run(broker, "cluster health").ok().contains("has jumped 31536");
    set_shift(&shift, 0);
    let broker = start_shifted(&library, data.path(), &shift);
    run(&broker, "produce orders --create -v x").ok();
    for days in [365, 0] {
        set_shift(&shift, days);
        wait_until("health follows the clock", || names_jump(&broker) == (days > 0));
        await_retention(&broker);
        assert!(has_records(&broker, "orders"));
    }
    broker.stop();

    set_shift(&shift, 365);
    let broker = start_shifted(&library, data.path(), &shift);
    await_retention(&broker);
    assert!(names_jump(&broker) && has_records(&broker, "orders"));
    broker.stop();
}
