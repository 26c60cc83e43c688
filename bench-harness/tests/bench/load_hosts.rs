//! `run --hosts` over real `ssh`, to load hosts that have their own network, clock and files.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use coreline_bench::result::conclusion::Holds;
use coreline_bench::result::{Metric, RunResult};
use coreline_testkit::PATIENCE;
use coreline_testkit::broker::{self, Broker};
use coreline_testkit::namespaces::{self, on_own_thread};
use coreline_testkit::process::Ended;
use coreline_testkit::turn;
use coreline_testkit::waiting::wait_until;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use crate::schema_check;
use crate::sshd::{BRIDGE, Hosts};

const PASSWORD: &str = "long enough";
const CLIENT: &str = "security.protocol=SASL_SSL\nssl.truststore.location=ca.pem\nsasl.mechanism=PLAIN\nsasl.username=load\n\
    sasl.password.location=password\nlinger.ms=2\n";
const WORKLOAD: &str = "existingTopicList: [orders, payments]\nmessageSize: 64\npayloadFile: payload.data\nsubscriptionsPerTopic: 1\n\
    consumerPerSubscription: 1\nproducersPerTopic: 1\nproducerRate: 100\ntestDurationMinutes: 1\n";
const PAYLOAD: &str = "the header replaces these bytes.And these are from the one file.";
/// How busy this machine is, is not the question.
const LENIENT: &str = "--set generator.late_limit_us=10000000 --set generator.sent_share_min=0 --set generator.spin_us=0";
/// It would outlast any patience.
const ENDLESS: &str = "end-to-end --rate 100 --duration 1h --warmup 0";

/// Two load hosts, and a broker with TLS and SASL whose files only the leader has.
struct Site {
    broker: Broker,
    hosts: Hosts,
}

impl Site {
    fn new() -> Option<Site> {
        let hosts = Hosts::start(2)?;
        let made = rcgen::generate_simple_self_signed([BRIDGE.into()]).expect("a key");
        let key = made.signing_key.serialize_pem() + &made.cert.pem();
        for (name, text) in [("ca.pem", &*made.cert.pem()), ("key.pem", &*key), ("password", PASSWORD), ("client", CLIENT)] {
            fs::write(hosts.desk().join(name), text).expect("a file");
        }
        let broker = Broker::run(coreline(
            &hosts,
            &format!(
                "serve --data-dir data --admin-listen 127.0.0.1:0 --shards 1 --set listeners=SASL_SSL://{BRIDGE}:0 \
                 --set ssl.keystore.location=key.pem --set sasl.enabled.mechanisms=PLAIN --set group.initial.rebalance.delay.ms=0"
            ),
        ));
        namespaces::run(&mut coreline(&hosts, "user create load --admin --password-file password --local data")).expect("a user");
        Some(Site { broker, hosts })
    }

    fn ask(&self, line: &str) -> String {
        let out =
            coreline(&self.hosts, &format!("{line} -b {} -F client", self.broker.addr)).stdout(Stdio::piped()).output().expect("it runs");
        assert!(out.status.success(), "{line}: {out:?}");
        String::from_utf8_lossy(&out.stdout).into_owned()
    }

    fn lead(&self, line: &str) -> Leader<'_> {
        Leader::start(&self.hosts, &format!("{line} --hosts a,b -b {} -F client {LENIENT}", self.broker.addr))
    }
}

fn coreline(hosts: &Hosts, line: &str) -> Command {
    let mut command = broker::command(&hosts.bench.with_file_name("coreline").to_string_lossy());
    command.args(line.split_whitespace()).current_dir(hosts.desk());
    command
}

/// The command that the user has typed, in a process group of its own as under a shell.
struct Leader<'a> {
    hosts: &'a Hosts,
    process: Ended,
}

impl<'a> Leader<'a> {
    fn start(hosts: &'a Hosts, line: &str) -> Leader<'a> {
        let _ = fs::remove_file(hosts.desk().join("r.json"));
        let mut command = Command::new(hosts.bench);
        command.arg("run").args(line.split_whitespace()).args(["--json", "r.json", "--html", "r.html", "--ssh-config"]).arg(hosts.config());
        let log = File::create(hosts.desk().join("said")).expect("a file");
        Leader { hosts, process: Ended::logging_to(command.current_dir(hosts.desk()).process_group(0), log).expect("it runs") }
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.hosts.desk().join(file)).unwrap_or_default()
    }

    fn await_measuring(&mut self) {
        wait_until("the measured phase", || {
            assert!(matches!(self.process.0.try_wait(), Ok(None)), "{}", self.text("said"));
            self.text("said").lines().any(|line| line == "measured")
        });
    }

    /// Checks its exit code and that nothing runs on, and returns what it has said.
    fn end(&mut self, code: Option<i32>) -> String {
        let status = self.process.wait(PATIENCE).expect("a child");
        let said = self.text("said");
        assert_eq!(status.map(|status| status.code()), Some(code), "{said}");
        wait_until("the end of every ssh and load tester", || self.hosts.processes().is_empty());
        said
    }

    fn result(&self) -> RunResult {
        schema_check::hold("run", &serde_json::from_str(&self.text("r.json")).expect("JSON"));
        serde_json::from_str(&self.text("r.json")).expect("a result")
    }
}

#[test]
fn hosts_share_a_workload_whose_files_and_secrets_only_the_leader_has() {
    let _turn = turn::shared();
    on_own_thread(|| {
        let Some(site) = Site::new() else { return };
        site.ask("topic create orders --partitions 2");
        site.ask("topic create payments --partitions 1");
        fs::write(site.hosts.desk().join("w.yaml"), WORKLOAD).expect("a file");
        fs::write(site.hosts.desk().join("payload.data"), PAYLOAD).expect("a file");
        let mut leader = site.lead("w.yaml --duration 2 --warmup 0 --set producers.transaction_records=10 --objective p50(e2e)<60s");
        let said = leader.end(Some(0));
        let result = leader.result();
        assert_eq!(said.lines().last(), Some("met: p50(e2e)<60s"));
        assert_eq!((result.delivery.acked, result.figures["transactions.committed"]), (200, 20.0), "{said}");
        assert_eq!(result.latency(Metric::E2eResponse).map(|all| all.count()), Some(200), "{said}");
        assert!(result.delivery.verified && result.stages.is_some() && result.settings["producers.linger_ms"] == "2", "{said}");
        for host in &result.load_hosts {
            // All have the time of day of this machine.
            let clock = host.clock.expect("measured");
            assert!(clock.offset_ms.abs() <= clock.error_ms + 1.0 && host.share == 0.5, "{host:?}");
            assert!(said.contains(&format!("load host   {}: 50 % of the load", host.name)), "{said}");
        }
        let html = leader.text("r.html");
        assert!(html.contains("shared by 2 load hosts</h1>") && html.contains("<td>b</td>") && !html.contains(PASSWORD));
        assert_eq!(site.ask("consume payments -e").matches(&PAYLOAD[32..]).count(), 100);
        let refused = site.lead(ENDLESS).end(Some(3));
        assert!(refused.contains("in topic payments") || refused.contains("in topic orders"), "that was traffic: {refused}");
        assert!(!site.ask("group list").contains("coreline-bench"));
    });
}

#[test]
fn hosts_end_an_open_warm_up_together_and_a_miss_has_the_stages() {
    let _turn = turn::shared();
    on_own_thread(|| {
        let Some(site) = Site::new() else { return };
        // Small requests, so that the broker answers the first question for its stages early in the measured phase.
        let mut leader = site.lead(
            "--objective p50(produce)<1us --rate 20 --duration 6 --set warmup_s=1 --set warmup_max_s=2 --set producers.in_flight=1 \
             --set producers.batch_bytes=1200",
        );
        let said = leader.end(Some(1));
        let result = leader.result();
        assert!(result.objective.expect("judged").time.concat().contains("in the broker"), "{said}");
        assert!(result.title.ends_with("which makes 2 partitions, 2 producers and 2 consumers in all"), "{said}");
        assert!(result.measured.seconds == 6.0 && result.phases[0].steady.is_some(), "{said}");
        assert!(!site.ask("topic list").contains("coreline-bench"));
    });
}

#[test]
fn the_end_of_the_leader_ends_all_and_no_command_line_has_a_secret() {
    let _turn = turn::shared();
    on_own_thread(|| {
        let Some(site) = Site::new() else { return };
        fs::write(site.hosts.desk().join("client"), CLIENT.replace(".location=password", &format!("={PASSWORD}"))).expect("a file");
        for signal in [Signal::SIGINT, Signal::SIGKILL] {
            let mut leader = site.lead(&format!("{ENDLESS} --objective errors==0"));
            leader.await_measuring();
            let running = site.hosts.processes();
            assert!(running.len() == 4 && running.iter().all(|process| !process.words.contains(PASSWORD)), "an ssh and a tester for each");
            killpg(Pid::from_raw(leader.process.0.id() as i32), signal).expect("it runs");
            let said = leader.end((signal == Signal::SIGINT).then_some(130));
            if signal == Signal::SIGINT {
                let result = leader.result();
                assert!(result.interrupted && result.load_hosts.iter().all(|host| host.missing.is_none()), "{said}");
                assert_eq!(said.lines().last(), Some("cannot tell: errors==0"));
                // An interrupted run does not wait long for a busy broker, and then says so.
                assert!(said.contains("the topics were not deleted") || !site.ask("topic list").contains("coreline-bench"), "{said}");
            }
        }
    });
}

#[test]
fn a_killed_host_is_missing_and_the_result_names_what_it_has_left() {
    let _turn = turn::shared();
    on_own_thread(|| {
        let Some(site) = Site::new() else { return };
        let mut leader = site.lead(ENDLESS);
        leader.await_measuring();
        let on_b = site.hosts.processes().into_iter().find(|process| process.words.contains("/b/bin")).expect("its load tester");
        kill(on_b.pid, Signal::SIGKILL).expect("it runs");
        let said = leader.end(Some(3));
        let result = leader.result();
        assert!(said.contains("the records of b, 50 % of the load, are missing: its connection has ended"), "{said}");
        assert!(!result.verdict.valid && result.load_hosts[0].missing.is_none() && leader.text("r.html").contains("MISSING"), "{said}");
        let left = format!("coreline-bench-{:08x}", result.load_hosts[1].run_id);
        assert!(said.contains(&left) && site.ask("topic list").contains(&left), "{said}");
    });
}

#[test]
fn a_host_that_is_cut_off_stops_by_itself_and_the_run_cannot_tell() {
    let _turn = turn::alone();
    on_own_thread(|| {
        let Some(site) = Site::new() else { return };
        let mut leader = site.lead(&format!("{ENDLESS} --objective p50(e2e)<60s --host-timeout 8"));
        leader.await_measuring();
        namespaces::run(Command::new("ip").args(["link", "set", "port0", "down"])).expect("the bridge's port of host a");
        let said = leader.end(Some(4));
        let result = leader.result();
        assert!(result.delivery.verified && result.delivery.acked > 0 && !result.interrupted, "{said}");
        let conclusion = result.objective.expect("judged");
        assert!(conclusion.holds == Holds::CannotTell && conclusion.reasons[0].contains("of a, 50 %"), "{said}");
        assert!(said.contains("it has said nothing for 8 s"), "{said}");
    });
}

#[test]
fn a_host_that_cannot_take_part_is_named_with_the_cause_before_any_load() {
    let _turn = turn::shared();
    on_own_thread(|| {
        let Some(hosts) = Hosts::start(1) else { return };
        let program = |name: &str, bytes: &[u8]| {
            let path = hosts.home("a").join(name);
            fs::write(&path, bytes).expect("a file");
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("its own");
        };
        program("rebuilt", &[fs::read(hosts.bench).expect("readable"), vec![0]].concat());
        program("older", b"#!/bin/sh\necho \"error: unrecognized subcommand '$1'\" >&2\nexit 2\n");
        // Nothing listens there.
        let nowhere = format!("-b {BRIDGE}:9");
        fs::write(hosts.desk().join("tls"), "security.protocol=SSL\nssl.ca.location=absent.pem\n").expect("a file");
        for (line, code, wanted) in [
            (format!("latency {nowhere} --hosts a,ssh://{BRIDGE}:9"), 3, "ssh cannot log in (ssh: connect to host 10.77.0.254 port 9"),
            (format!("latency {nowhere} --hosts stranger@a"), 3, "on stranger@a: ssh cannot log in"),
            (format!("latency {nowhere} --hosts a --host-program absent"), 3, "on a: it has no absent"),
            (format!("latency {nowhere} --hosts a --host-program ~/older"), 3, "on a: its ~/older is another release"),
            (format!("latency {nowhere} --hosts a --host-program ~/rebuilt"), 3, "on a: its ~/rebuilt is another build"),
            (format!("latency {nowhere},{BRIDGE}:7 --hosts a"), 3, "none of these brokers accepts a connection"),
            (format!("latency {nowhere} --hosts a -F tls"), 2, "on a: tls: ssl.ca.location: cannot read absent.pem"),
            (format!("java-1k {nowhere} --hosts a"), 2, "java-1k runs a stock client"),
            ("latency --hosts a".to_owned(), 2, "--hosts needs a running cluster"),
        ] {
            let mut leader = Leader::start(&hosts, &line);
            let said = leader.end(Some(code));
            assert!(said.contains(wanted) && leader.text("r.json").is_empty(), "{line}: {said}");
        }
    });
}
