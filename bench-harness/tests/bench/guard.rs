//! A running server is spared: its disk does not fill, its traffic is asked about, and the host's page cache stays.

use std::fs;
use std::path::Path;
use std::process::Command;

use coreline_testkit::broker::{self, Broker};
use coreline_testkit::machine::skipped;
use coreline_testkit::probe::available;
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{PATIENCE, cli, needs, process, turn};
use nix::sys::statvfs::statvfs;

use crate::beside;
use crate::fake::{Fake, Fault};
use crate::site::Site;

const LENIENT: &str = "--warmup 0 --no-probe --quiet --set warmup_max_s=0 --set generator.spin_us=0 \
    --set generator.late_limit_us=10000000 --set generator.sent_share_min=0";
const SMALL: &str = "end-to-end --rate 50 --duration 1";

/// The exit code, and what it printed.
fn bench(line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    let out = process::run(command.args(line.split_whitespace()), PATIENCE).expect("it ends");
    (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
}

#[test]
fn every_command_stops_before_a_small_disk_is_short_of_space() {
    let _turn = turn::shared();
    needs!("unshare", "mount");
    let (Some(coreline), data) = (beside::coreline(), broker::dir()) else { return };
    let mount = format!("mount -t tmpfs -o size=300m volume {} && exec nohup \"$@\"", data.path().display());
    let wrapper = ["unshare", "-rm", "sh", "-c", &mount, "sh"];
    if let Err(why) = available(&[&wrapper[..], &["true"]].concat()) {
        return skipped(&why);
    }
    let broker = Broker::start_by(&coreline, &wrapper, data.path(), &["--shards=1", "--set=log.segment.delete.delay.ms=3600000"]);
    let (at, ask) = (broker.addr, |words: &[&str]| cli::run(&coreline, broker.addr, words, "").ok());
    cli::run(&coreline, at, &["produce", "mistake", "--create"], "1\n").ok();
    ask(&["topic", "delete", "mistake"]);
    let volume = format!("/proc/{}/root{}", broker.pid(), data.path().display());
    for line in [
        format!("run throughput --duration 1h -b {at} {LENIENT}"),
        format!("run catch-up -b {at} {LENIENT}"),
        format!("slo throughput --objective errors==0 --min-rate 20k --trial 1h -b {at} {LENIENT}"),
        format!("compare throughput --rate 20MB/s --duration 1h --a {at} --b floor {LENIENT}"),
        format!("neighbours zstd --duration 300 -b {at}"),
    ] {
        let (code, said) = bench(&format!("{line} --yes"));
        let wanted = if line.starts_with("neighbours") { 4 } else { 3 };
        assert!(code == Some(wanted) && said.contains("the load was stopped before it fills"), "{line}: {said}");
        assert!(!ask(&["topic", "list"]).contains("coreline-bench"), "{line}");
        wait_until("the space", || statvfs(&*volume).is_ok_and(|space| space.blocks_available() * space.fragment_size() > 250 << 20));
    }
    let (code, said) = bench(&format!("run {SMALL} --yes -b {at} {LENIENT}"));
    assert_eq!(code, Some(0), "a load that fits is not stopped: {said}");
    assert!(!broker.log.text().contains("low disk space"), "{}", broker.log.text());
    ask(&["topic", "undelete", "mistake"]);
}

#[test]
fn a_server_with_traffic_gets_no_load_without_yes_and_an_earlier_run_is_no_traffic() {
    let _turn = turn::shared();
    let (Some(coreline), data) = (beside::coreline(), broker::dir()) else { return };
    let broker = Broker::start(&coreline, data.path(), &["--shards=1"]);
    let at = broker.addr;
    for _ in 0..2 {
        let (code, said) = bench(&format!("run {SMALL} -b {at} {LENIENT}"));
        assert_eq!(code, Some(0), "{said}");
    }
    let write = || cli::run(&coreline, at, &["produce", "orders", "--create"], "1\n").ok();
    for line in [
        format!("run {SMALL} -b {at} {LENIENT}"),
        format!("slo end-to-end --objective errors==0 -b {at}"),
        format!("compare {SMALL} --a floor --b {at}"),
        format!("series {SMALL} --a {at} --b floor"),
        format!("neighbours alone -b {at}"),
    ] {
        write();
        let (code, said) = bench(&line);
        assert!(code == Some(3) && said.contains("in topic orders") && said.contains("add --yes"), "{line}: {said}");
    }
    write();
    let (code, said) = bench(&format!("run {SMALL} --yes -b {at} {LENIENT}"));
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn a_user_who_cannot_see_the_disks_gets_only_a_small_load_through() {
    let _turn = turn::shared();
    let login =
        |user: &str| format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=long enough");
    let options = "--set listeners=SASL_PLAINTEXT://127.0.0.1:0 --set sasl.enabled.mechanisms=PLAIN --set authorization.mode=on";
    let Some(site) = Site::start(&[("guest", &login("guest"))], options) else { return };
    site.coreline("user create guest --password-file password --local data");
    site.coreline("acl add guest --allow all --topic coreline-bench-* --local data");
    let run = |line: &str| site.bench(&format!("run {line} -b {} -F guest {LENIENT}", site.broker.addr));
    for (line, wanted, words) in [
        ("throughput --duration 1 --yes", 3, "cannot tell the free space of node"),
        ("catch-up --rate 1 --yes", 3, "cannot tell the free space of node"),
        (SMALL, 3, "cannot tell whether node"),
        (&format!("{SMALL} --yes"), 0, " 0 lost"),
        ("throughput --duration 1 --yes --may-fill-disk", 0, " 0 lost"),
    ] {
        let (code, said) = run(line);
        assert!(code == Some(wanted) && said.contains(words), "{line}: {said}");
    }
}

/// The bytes of a file that are in the page cache.
fn cached(file: &Path) -> String {
    let out = Command::new("fincore").args(["--noheadings", "--bytes", "--output", "RES"]).arg(file).output().expect("it runs");
    String::from_utf8_lossy(&out.stdout).trim().to_owned()
}

#[test]
fn a_cold_reader_leaves_the_files_of_others_in_the_page_cache() {
    let _turn = turn::shared();
    needs!("fincore");
    let (Some(_), dir) = (beside::bench(), broker::dir()) else { return };
    let file = dir.path().join("of-another-program");
    fs::write(&file, [1; 65_536]).expect("a file");
    let load = "catch-up --rate 50 --duration 2 --set preload.bytes=100000 --set consumers.cold.start_at_s=1";
    for (target, stays_warm) in [(Fake::start(Fault::None).address(), true), ("coreline,shards=1".to_owned(), false)] {
        let (code, said) = bench(&format!("run {load} --target {target} {LENIENT}"));
        assert!(code == Some(0) && said.contains("its caches are warm") == stays_warm && !said.contains("not dropped"), "{said}");
        assert_eq!(cached(&file), "65536", "{target}");
    }
}
