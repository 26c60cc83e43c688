//! A load and the watcher on a broker that has only GSSAPI, with a real KDC.

use std::fs::{self, File};

use coreline_testkit::broker::{self, Broker};
use coreline_testkit::kdc::{Kdc, SERVICE};
use coreline_testkit::process::{self, Ended};
use coreline_testkit::waiting::wait_for;
use coreline_testkit::{PATIENCE, turn};

use crate::beside;

#[test]
fn a_load_logs_in_with_a_keytab_and_the_watcher_with_a_ticket_cache() {
    let _turn = turn::alone();
    let Some((bench, coreline)) = beside::bench().zip(beside::coreline()) else { return };
    let Some(kdc) = Kdc::start("EXAMPLE.COM", 3600) else { return };
    kdc.add(SERVICE);
    kdc.add("load");
    kdc.kinit("load");
    let own =
        "listeners=SASL_PLAINTEXT://localhost:0\nsasl.enabled.mechanisms=GSSAPI\nsuper.users=User:load\nconnections.max.reauth.ms=4000\n";
    fs::write(kdc.path("server.properties"), own.to_owned() + &kdc.server_properties("sasl_plaintext")).expect("a file");
    fs::write(kdc.path("keytab.properties"), kdc.client_properties("load")).expect("a file");
    fs::write(kdc.path("cache.properties"), "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\n").expect("a file");
    let mut serve = broker::command(&coreline);
    serve.args("serve --config server.properties --data-dir data --admin-listen 127.0.0.1:0 --shards 1".split(' '));
    serve.args(["--set", broker::SMALL_JOURNAL]).envs(kdc.environment()).current_dir(kdc.path(""));
    let broker = Broker::run(serve);
    let command = |line: &str| {
        let mut command = kdc.command(&bench.to_string_lossy());
        command.args(line.split_whitespace()).args(["-b", &format!("localhost:{}", broker.addr.port())]);
        command
    };

    let log = File::create(kdc.path("watch.log")).expect("a file");
    let mut watch = command("watch --objective p50(e2e)<4s --period 2 --listen 127.0.0.1:0 -F cache.properties");
    let mut watcher = Ended::logging_to(&mut watch, log).expect("it starts");
    let load = "run throughput --rate 100 --duration 4 --warmup 0 --no-probe --quiet -F keytab.properties --set warmup_max_s=0 \
                --set generator.late_limit_us=10000000 --set generator.sent_share_min=0.5";
    let output = process::run(&mut command(load), PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && said.contains(" 0 lost"), "{said}");
    wait_for("a period that is met", || {
        let log = fs::read_to_string(kdc.path("watch.log")).expect("its log");
        assert_eq!(watcher.0.try_wait().expect("a child"), None, "{log}");
        if log.contains("met in") { Ok(()) } else { Err(log) }
    });
    assert!(broker.metric("coreline_reauthentications_total") > 0.0 && broker.metric("coreline_failed_logins_total") == 0.0);
}
