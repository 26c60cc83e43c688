//! Load on a running broker with TLS and SASL, from a `client.properties`, and the sum of two load hosts.

use coreline_bench::result::{Metric, RunResult};
use coreline_testkit::turn;

use crate::schema_check;
use crate::site::Site;

const JAVA: &str = "security.protocol=SASL_SSL\r\nssl.truststore.location=ca.pem\r\nsasl.mechanism=SCRAM-SHA-512\r\nsasl.jaas.config=\
    org.apache.kafka.common.security.scram.ScramLoginModule required \\\r\n  username=\"load\" password=\"long enough\";\r\n";
const LIBRDKAFKA: &str =
    "security.protocol=sasl_ssl\nssl.ca.location=ca.pem\nsasl.mechanisms=PLAIN\nsasl.username=load\nsasl.password=long enough\n";

/// A broker whose sessions end after four seconds. Its certificate has the name `localhost` and no address.
fn start() -> Option<Site> {
    let made = rcgen::generate_simple_self_signed(["localhost".into()]).expect("a key");
    let key = made.signing_key.serialize_pem() + &made.cert.pem();
    let options = "--set listeners=SASL_SSL://localhost:0 --set ssl.keystore.location=key.pem \
                   --set sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN --set connections.max.reauth.ms=4000";
    Site::start(&[("ca.pem", &made.cert.pem()), ("key.pem", &key)], options)
}

fn load(site: &Site, host: &str, name: &str, properties: &str) -> (Option<i32>, String) {
    site.write(name, properties);
    site.bench(&format!(
        "run throughput --rate 200 --duration 5 --warmup 0 --no-probe --quiet --target {host}:{} -F {name} --json {name}.json \
         --set warmup_max_s=0 --set generator.late_limit_us=10000000 --set generator.sent_share_min=0.5 --set background.connections=3 \
         --set consumers.tail.assignment=group --set consumers.tail.max_wait_ms=50",
        site.broker.addr.port()
    ))
}

#[test]
fn two_load_hosts_outlast_their_sessions_and_add_up() {
    let _turn = turn::alone();
    let Some(site) = &start() else { return };
    std::thread::scope(|scope| {
        for (name, properties) in [("java", JAVA), ("librdkafka", LIBRDKAFKA)] {
            scope.spawn(move || {
                let (code, said) = load(site, "localhost", name, properties);
                assert!(code == Some(0) && said.contains("SASL_SSL://localhost") && said.contains(" 0 lost"), "{said}");
            });
        }
    });
    let (code, said) = site.bench("merge java.json librdkafka.json --json all.json --html all.html --hdr all.hdr");
    assert_eq!(code, Some(0), "{said}");
    let text = site.text("all.json");
    schema_check::hold("run", &serde_json::from_str(&text).expect("JSON"));
    let all: RunResult = serde_json::from_str(&text).expect("a result");
    let samples = all.latency(Metric::ProduceResponse).expect("samples").count() as f64;
    assert!((samples / all.measured.seconds - 400.0).abs() < 20.0 && all.errors.is_empty() && !text.contains("long enough"), "{said}");
    let (code, said) = site.bench("merge java.json librdkafka.json --json ./java.json");
    assert!(code == Some(2) && said.contains("both a result to merge and an output"), "{said}");
}

#[test]
fn wrong_settings_end_the_run_with_their_cause() {
    let _turn = turn::shared();
    let Some(site) = start() else { return };
    for (host, wrong, expected, why) in [
        ("localhost", "sasl.password=guessed", 3, "SASL_AUTHENTICATION_FAILED"),
        ("localhost", "sasl.mechanisms=SCRAM-SHA-256", 3, "set sasl.mechanism to one of"),
        ("localhost", "security.protocol=SSL", 3, "Check that it has security.protocol=SSL"),
        ("localhost", "ssl.ca.location=absent.pem", 2, "wrong: ssl.ca.location"),
        (&site.broker.addr.ip().to_string(), "", 3, "not valid for name"),
    ] {
        let (code, said) = load(&site, host, "wrong", &format!("{LIBRDKAFKA}{wrong}"));
        assert!(code == Some(expected) && said.contains(why), "{wrong}: {code:?}: {said}");
    }
    let (code, said) = site.bench("run latency -F wrong");
    assert!(code == Some(2) && said.contains("-F is for a running server"), "{said}");
}
