//! Load on a running broker with TLS and SASL, from a `client.properties`, and the sum of two load hosts.

use std::fs;
use std::path::Path;
use std::process::Command;

use coreline_bench::result::{Metric, RunResult};
use coreline_testkit::broker::{self, Broker};
use coreline_testkit::turn;
use tempfile::TempDir;

use crate::{beside, schema_check};

const JAVA: &str = "security.protocol=SASL_SSL\r\nssl.truststore.location=ca.pem\r\nsasl.mechanism=SCRAM-SHA-512\r\nsasl.jaas.config=\
    org.apache.kafka.common.security.scram.ScramLoginModule required \\\r\n  username=\"load\" password=\"long enough\";\r\n";
const LIBRDKAFKA: &str =
    "security.protocol=sasl_ssl\nssl.ca.location=ca.pem\nsasl.mechanisms=PLAIN\nsasl.username=load\nsasl.password=long enough\n";

/// A broker whose sessions end after two seconds. Its certificate has the name `localhost` and no address.
struct Site {
    broker: Broker,
    dir: TempDir,
    bench: &'static Path,
}

impl Site {
    fn new() -> Option<Site> {
        let (bench, dir) = (beside::bench()?, broker::dir());
        let (coreline, made) = (bench.with_file_name("coreline"), rcgen::generate_simple_self_signed(["localhost".into()]).expect("a key"));
        let key = made.signing_key.serialize_pem() + &made.cert.pem();
        for (name, text) in [("ca.pem", &*made.cert.pem()), ("key.pem", &*key), ("password", "long enough")] {
            fs::write(dir.path().join(name), text).expect("a file");
        }
        let command = |line: &str| {
            let mut command = broker::command(&coreline.to_string_lossy());
            command.args(line.split(' ')).current_dir(&dir);
            command
        };
        let broker = Broker::run(command(
            "serve --data-dir data --admin-listen 127.0.0.1:0 --shards 1 --set listeners=SASL_SSL://localhost:0 \
             --set ssl.keystore.location=key.pem --set sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN --set connections.max.reauth.ms=2000 \
             --set group.initial.rebalance.delay.ms=0",
        ));
        let created = command("user create load --admin --password-file password --local data").output().expect("it runs");
        assert!(created.status.success(), "{created:?}");
        Some(Site { broker, dir, bench })
    }

    fn command(&self, line: &str) -> (Option<i32>, String) {
        let out = Command::new(self.bench).args(line.split_whitespace()).current_dir(&self.dir).output().expect("it runs");
        (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
    }

    fn load(&self, host: &str, name: &str, properties: &str) -> (Option<i32>, String) {
        fs::write(self.dir.path().join(name), properties).expect("a file");
        self.command(&format!(
            "run throughput --rate 200 --duration 5 --warmup 0 --no-probe --quiet --target {host}:{} -F {name} --json {name}.json \
             --set warmup_max_s=0 --set generator.late_limit_us=10000000 --set generator.sent_share_min=0.5 --set background.connections=3 \
             --set consumers.tail.assignment=group --set consumers.tail.max_wait_ms=50",
            self.broker.addr.port()
        ))
    }
}

#[test]
fn two_load_hosts_outlast_their_sessions_and_add_up() {
    let _turn = turn::alone();
    let Some(site) = &Site::new() else { return };
    std::thread::scope(|scope| {
        for (name, properties) in [("java", JAVA), ("librdkafka", LIBRDKAFKA)] {
            scope.spawn(move || {
                let (code, said) = site.load("localhost", name, properties);
                assert!(code == Some(0) && said.contains("SASL_SSL://localhost") && said.contains(" 0 lost"), "{said}");
            });
        }
    });
    let (code, said) = site.command("merge java.json librdkafka.json --json all.json --html all.html --hdr all.hdr");
    assert_eq!(code, Some(0), "{said}");
    let text = fs::read_to_string(site.dir.path().join("all.json")).expect("a result");
    schema_check::hold("run", &serde_json::from_str(&text).expect("JSON"));
    let all: RunResult = serde_json::from_str(&text).expect("a result");
    let samples = all.latency(Metric::ProduceResponse).expect("samples").count() as f64;
    assert!((samples / all.measured.seconds - 400.0).abs() < 20.0 && all.errors.is_empty() && !text.contains("long enough"), "{said}");
    let (code, said) = site.command("merge java.json librdkafka.json --json ./java.json");
    assert!(code == Some(2) && said.contains("both a result to merge and an output"), "{said}");
}

#[test]
fn wrong_settings_end_the_run_with_their_cause() {
    let _turn = turn::shared();
    let Some(site) = Site::new() else { return };
    for (host, wrong, expected, why) in [
        ("localhost", "sasl.password=guessed", 3, "SASL_AUTHENTICATION_FAILED"),
        ("localhost", "sasl.mechanisms=SCRAM-SHA-256", 3, "set sasl.mechanism to one of"),
        ("localhost", "security.protocol=SSL", 3, "Check that it has security.protocol=SSL"),
        ("localhost", "ssl.ca.location=absent.pem", 2, "wrong: ssl.ca.location"),
        (&site.broker.addr.ip().to_string(), "", 3, "not valid for name"),
    ] {
        let (code, said) = site.load(host, "wrong", &format!("{LIBRDKAFKA}{wrong}"));
        assert!(code == Some(expected) && said.contains(why), "{wrong}: {code:?}: {said}");
    }
    let (code, said) = site.command("run latency -F wrong");
    assert!(code == Some(2) && said.contains("-F is for a running server"), "{said}");
}
