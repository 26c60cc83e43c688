//! A node that may not use io_uring: it serves, says so everywhere, and shares its data with one that may.

use std::path::Path;

use coreline_reactor::IoMode;
use coreline_testkit::{Broker, cli, dir};
use serde_json::{Value, json};

use crate::CORELINE;
use crate::process::forbid;

pub(crate) fn has_io_uring() -> bool {
    IoMode::current() == IoMode::Uring
}

fn run(broker: &Broker, line: &str, input: &str) -> String {
    let mut command = cli::command(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')));
    cli::feed(&mut command, input.as_bytes()).ok()
}

fn without(call: libc::c_long, errno: i32, data: &Path) -> Broker {
    Broker::start_with(CORELINE, data, &["--shards", "2"], |command| forbid(command, call, errno as u32))
}

#[track_caller]
fn names_its_mode(broker: &Broker, mode: &str) {
    assert!(broker.log.text().contains(&format!("I/O mode: {mode}")), "{}", broker.log.text());
    let (_, metrics) = broker.http("GET /metrics HTTP/1.1");
    let build = metrics.lines().find(|line| line.starts_with("coreline_build_info")).unwrap();
    assert!(build.contains(&format!("io=\"{mode}\"")), "{build}");
    let health: Value = serde_json::from_str(&run(broker, "cluster health --json", "")).unwrap();
    assert_eq!((&health["healthy"], &health["io"]), (&json!(true), &json!({ mode: [1] })), "{health}");
    assert_eq!(health["notes"].to_string().contains("instead of io_uring"), mode == "epoll", "{health}");
}

#[test]
fn whichever_call_is_refused_the_node_serves_and_its_log_says_how_to_allow_it() {
    let calls = [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];
    for (call, errno) in calls.into_iter().zip([libc::ENOSYS, libc::EPERM, libc::EPERM]) {
        let data = dir();
        let broker = without(call, errno, data.path());
        names_its_mode(&broker, "epoll");
        let log = broker.log.text();
        assert!(log.contains("seccomp") || log.contains("kernel.io_uring_disabled"), "{log}");
        run(&broker, "produce greetings --create", "hello\n");
        assert_eq!(run(&broker, "consume greetings -e", ""), "hello\n");
        broker.stop();
    }
}

#[test]
fn a_bulk_load_outlasts_a_kill_where_the_optional_calls_are_refused() {
    let optional = [libc::SYS_io_uring_setup, libc::SYS_pwritev2, libc::SYS_preadv2, libc::SYS_fallocate, libc::SYS_vmsplice];
    let lines = format!("{}\n", "x".repeat(19_999)).repeat(600);
    for errno in [libc::EOPNOTSUPP, libc::EPERM] {
        let data = dir();
        let refuse = |command: &mut std::process::Command| optional.into_iter().for_each(|call| forbid(command, call, errno as u32));
        // On a busy host, the measured size of a bulk write can be above that of any batch.
        let broker = Broker::start_with(CORELINE, data.path(), &["--shards", "1", "--set", "journal.bypass.bytes=16384"], refuse);
        run(&broker, "produce bulk --create", &lines);
        broker.log.wait_for("no writes with RWF_DSYNC").unwrap();
        broker.kill();
        let broker = Broker::start_with(CORELINE, data.path(), &["--shards", "1"], refuse);
        assert!(run(&broker, "consume bulk -e", "") == lines, "error {errno}");
        broker.stop();
    }
}

#[test]
fn records_outlast_kills_between_which_the_mode_changes() {
    let (data, mut written) = (dir(), String::new());
    let by_default = if has_io_uring() { "uring" } else { "epoll" };
    for (round, (setting, mode)) in [("epoll", "epoll"), ("auto", by_default)].into_iter().cycle().take(5).enumerate() {
        let broker = Broker::start(CORELINE, data.path(), &["--shards", "2", "--set", &format!("runtime.io={setting}")]);
        names_its_mode(&broker, mode);
        let lines = String::from_iter((0..2000).map(|n| format!("{round} {n:0500}\n")));
        run(&broker, "produce numbers --create", &lines);
        written += &lines;
        assert!(run(&broker, "consume numbers -e", "") == written, "round {round}");
        broker.kill();
    }
}

#[test]
fn the_version_and_the_metrics_name_the_same_commit() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &[]);
    let said = run(&broker, "--version", "");
    let commit = said.trim().strip_prefix(concat!("coreline ", env!("CARGO_PKG_VERSION"), " (")).and_then(|rest| rest.strip_suffix(')'));
    let labels = format!("version=\"{}\",commit=\"{}\"", env!("CARGO_PKG_VERSION"), commit.expect(&said));
    assert!(broker.http("GET /metrics HTTP/1.1").1.contains(&labels), "{labels}");
    assert!(include_str!("../../package/helm/Chart.yaml").contains(concat!("appVersion: ", env!("CARGO_PKG_VERSION"), "\n")));
    broker.stop();
}
