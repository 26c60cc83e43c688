//! The broker as a service or a container starts it: what systemd is told, the package's seccomp profile, a limit of locked memory.

use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::Command;

use coreline_testkit::broker::{command, spawn};
use coreline_testkit::process::Ended;
use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{Broker, PATIENCE, cli, dir, machine};
use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET, SECCOMP_RET_ALLOW, sock_filter};
use nix::sys::signal::Signal;

use crate::CORELINE;

#[test]
fn systemd_hears_for_whom_a_node_waits_and_that_it_is_ready_only_afterwards() {
    let home = dir();
    let ports = [(); 2].map(|()| format!("127.0.0.1:{}", coreline_testkit::probe::free_port()));
    let node = |index: usize| {
        let mut node = command(CORELINE);
        node.args(["serve", "--shards=1", "--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0", "--join", &ports.join(",")]);
        node.args(["--cluster-listen", &ports[index], "--data-dir"]).arg(home.path().join(index.to_string()));
        confine(&mut node);
        node
    };
    let manager = UnixDatagram::bind(home.path().join("notify")).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let (first, log) = spawn(node(0).env("NOTIFY_SOCKET", home.path().join("notify")));
    let first = Ended(first);
    let mut heard = std::iter::repeat_with(|| {
        let mut message = [0; 1000];
        let len = uninterrupted(|| manager.recv(&mut message)).unwrap_or_else(|error| panic!("{error}:\n{}", log.text()));
        String::from_utf8_lossy(&message[..len]).into_owned()
    });
    let waiting = heard.next().unwrap();
    assert!(waiting.starts_with("STATUS=") && waiting.contains(&ports[1]), "{waiting}");
    let _second = Broker::run(node(1));
    assert_eq!(heard.by_ref().take_while(|message| message != "READY=1").last().as_deref(), Some("STATUS="), "the wait is over");
    cli::run(CORELINE, log.wait_for("listening on ").unwrap().trim(), &["topic", "list"], "").ok();
    first.signal(Signal::SIGTERM);
    assert_eq!(heard.next().unwrap(), "STOPPING=1");
}

#[test]
fn the_seccomp_profile_has_every_call_of_a_start_a_recovery_and_a_stop() {
    let data = dir();
    let start = || Broker::start_with(CORELINE, data.path(), &["--shards=2", "--set=log.segment.bytes=1048576"], confine);
    let (broker, records) = (start(), format!("{}\n", "x".repeat(9999)).repeat(300));
    cli::run(CORELINE, broker.addr, &["topic", "create", "t"], "").ok();
    cli::run(CORELINE, broker.addr, &["produce", "t"], &records).ok();
    broker.kill();
    let broker = start();
    assert!(cli::run(CORELINE, broker.addr, &["consume", "t", "--from-beginning", "-n", "300"], "").ok() == records);
    cli::run(CORELINE, broker.addr, &["topic", "delete", "t"], "").ok();
    assert!(broker.metric("process_open_fds") > 0.0);
    broker.stop();
}

#[test]
fn root_is_refused_the_directory_of_another_users_broker() {
    if !nix::unistd::geteuid().is_root() {
        return machine::skipped("needs root");
    }
    let data = dir();
    let give = |path: &std::path::Path| std::os::unix::fs::chown(path, Some(54_321), None).unwrap();
    // Root's own files may lie in a volume of another user.
    give(data.path());
    for _ in 0..2 {
        Broker::start(CORELINE, data.path(), &["--shards=1"]).stop();
    }
    give(&data.path().join("meta.a"));
    let path = data.path().to_str().unwrap();
    let (code, said) =
        coreline_testkit::refused(CORELINE, &["--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0", "--data-dir", path], |_| {});
    assert!(code != Some(0) && said.concat().contains("sudo -u '#54321'"), "{said:?}");
    // A check of the settings writes nothing, so root may run it.
    cli::run(CORELINE, "127.0.0.1:1", &["config", "--data-dir", path], "").ok();
}

#[test]
fn shards_leave_a_limited_amount_of_locked_memory_to_rings() {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    if release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok()).lt([6, 14]) {
        return machine::skipped("rings are locked memory only since Linux 6.14");
    }
    if !crate::io_modes::has_io_uring() {
        return machine::skipped("there are no rings without io_uring");
    }
    let data = dir();
    let broker = Broker::start_by(CORELINE, &["sh", "-c", r#"ulimit -l 8192; exec "$0" "$@""#], data.path(), &["--shards=4"]);
    let open = std::fs::read_dir(format!("/proc/{}/fdinfo", broker.pid())).unwrap();
    let facts: String = open.filter_map(|entry| std::fs::read_to_string(entry.ok()?.path()).ok()).collect();
    let buffers: Vec<&str> = facts.lines().filter_map(|line| line.strip_prefix("UserBufs:")).map(str::trim).collect();
    assert!(buffers.len() >= 4 && buffers.iter().all(|count| *count == "0"), "{buffers:?}");
}

/// The package's profile as a filter. A call that it lacks kills the process instead of failing, so that none goes unnoticed.
fn filter() -> Vec<sock_filter> {
    const CACHESTAT: u32 = 451;
    const FIRST_ARGUMENT: u32 = 16;
    let profile: serde_json::Value = serde_json::from_str(include_str!("../../package/seccomp.json")).unwrap();
    let op = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    let [allow, kill, refuse] = [SECCOMP_RET_ALLOW, libc::SECCOMP_RET_KILL_PROCESS, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32]
        .map(|answer| op(BPF_RET, answer, 0, 0));
    let mut filter = vec![op(BPF_LD | BPF_ABS, 0, 0, 0), op(BPF_JMP | BPF_JEQ, libc::SYS_clone3 as u32, 0, 1), refuse];
    for rule in profile["syscalls"].as_array().unwrap() {
        let verdict = rule["args"][0]["value"].as_u64().map_or(vec![allow], |forbidden| {
            vec![op(BPF_LD | BPF_ABS, FIRST_ARGUMENT, 0, 0), op(BPF_JMP | BPF_JSET, forbidden as u32, 0, 1), kill, allow]
        });
        // The C compiler knows the numbers of this machine. Calls that it does not have keep their names.
        let names = rule["names"].as_array().unwrap().iter().map(|name| format!("SYS_{}", name.as_str().unwrap()));
        let source = names.collect::<Vec<_>>().join("\n").replace("SYS_cachestat", &CACHESTAT.to_string());
        let numbers = Command::new("sh").args(["-c", r#"echo "$0" | cc -E -P -include sys/syscall.h -"#, &source]).output().unwrap();
        assert!(numbers.status.success(), "{numbers:?}");
        for number in String::from_utf8(numbers.stdout).unwrap().split_whitespace().filter_map(|word| word.parse().ok()) {
            filter.push(op(BPF_JMP | BPF_JEQ, number, 0, verdict.len() as u8));
            filter.extend(&verdict);
        }
    }
    filter.push(kill);
    filter
}

#[allow(unsafe_code)]
fn confine(command: &mut Command) {
    let mut filter = filter();
    let install = move || {
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        nix::sys::prctl::set_no_new_privs()?;
        // SAFETY: the pointer is that of a live filter program, which the kernel copies.
        let outcome = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program) };
        if outcome == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
    };
    // SAFETY: between fork and exec only two system calls are made and nothing is allocated.
    unsafe { command.pre_exec(install) };
}
