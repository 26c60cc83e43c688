//! `run --objective` and `slo --at-least` as a user types them: the answer, its exit code, and the explanation in every output.

use std::process::Command;

use coreline_testkit::turn;
use serde_json::Value;

use crate::fake::{Fake, Fault};
use crate::{beside, schema_check};

/// A short run with few records.
const SHORT: [&str; 10] =
    ["--duration", "2", "--warmup", "0", "--set", "warmup_max_s=0", "--set", "generator.spin_us=0", "--no-probe", "-q"];
/// A busy host may leave the last records of so short a run unsent.
const UNPACED: [&str; 4] = ["--rate", "max", "--set", "producers.batch_bytes=1200"];
const PACED: [&str; 4] = ["--rate", "200", "--set", "generator.sent_share_min=0"];

struct Ended {
    code: Option<i32>,
    said: String,
    json: Value,
    html: String,
}

fn bench(arguments: &[&[&str]], planted: Option<&str>) -> Ended {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    command.current_dir(dir.path()).args(arguments.concat()).args(SHORT).args(["--json", "r.json", "--html", "r.html"]);
    command.envs(planted.map(|delay| ("CORELINE_PLANTED_DELAY", delay)));
    let out = command.output().expect("the binary runs");
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap_or_default();
    let json = serde_json::from_str(&read("r.json")).unwrap_or(Value::Null);
    if !json.is_null() {
        schema_check::hold(arguments[0][0], &json);
    }
    Ended {
        code: out.status.code(),
        said: String::from_utf8_lossy(&[out.stderr, out.stdout].concat()).into_owned(),
        json,
        html: read("r.html"),
    }
}

#[test]
fn each_answer_has_its_exit_code_also_with_a_server_that_has_no_stages() {
    let _turn = turn::shared();
    for (objective, load, code, answer, why) in [
        ("p50(e2e) < 60s", PACED, 0, "met", "p50(e2e) &lt; 60 s held: measured"),
        ("mean(e2e) < 1us", UNPACED, 1, "missed", "only Coreline does"),
        ("p99.99999(e2e) < 60s", PACED, 4, "cannot tell", "needs 100000000 records"),
        ("p50(e2e) < 60s", UNPACED, 4, "cannot tell", "needs a rate"),
    ] {
        let fake = Fake::start(Fault::None).address();
        let ended = bench(&[&["run", "--objective", objective, "-b", &fake], &load], None);
        assert_eq!(ended.code, Some(code), "{}", ended.said);
        assert_eq!(ended.said.lines().last(), Some(&*format!("{answer}: {objective}")));
        assert_eq!(ended.json["objective"]["holds"], answer.replace(' ', "-"));
        assert!(ended.html.contains(&format!(": {answer}</strong>")) && ended.html.contains(why), "{}", ended.said);
    }
}

#[test]
fn a_lost_record_misses_an_objective_of_latency() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::Lose(3)).address();
    let ended = bench(&[&["run", "--objective", "p50(e2e) < 60s", "-b", &fake], &UNPACED], None);
    assert_eq!(ended.code, Some(1), "{}", ended.said);
    assert!(ended.json["objective"]["reasons"].to_string().contains("lost"), "{}", ended.said);
}

#[test]
fn a_bad_objective_or_address_is_refused_before_the_run_with_an_example() {
    let fake = Fake::start(Fault::None).address();
    let list = format!("{fake},{fake}");
    for (arguments, code, wanted) in [
        (&["run", "--objective", "p99 < 5", "-b", &fake][..], 2, "for example: --objective 'p99(e2e) < 5ms"),
        (&["run", "latency", "--objective", "p99(e2e) < 5ms", "-b", &fake], 2, "latency = true"),
        (&["run", "--objective", "errors == 0", "-b", "127.0.0.1"], 2, "for example: -b n1:9092"),
        (&["run", "end-to-end", "-b", &fake, "--admin", &list], 2, "such as 127.0.0.1:9644"),
        (&["run", "-b", &fake], 2, "<SCENARIO>"),
    ] {
        let ended = bench(&[arguments], None);
        assert!(ended.code == Some(code) && ended.said.contains(wanted) && ended.json.is_null(), "{arguments:?}: {}", ended.said);
    }
}

#[test]
fn a_search_ends_with_the_first_miss_at_the_required_rate() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::None).address();
    let ended =
        bench(&[&["slo", "end-to-end", "--objective", "throughput > 1M/s", "--rate", "200", "--at-least", "200", "-b", &fake]], None);
    assert_eq!(ended.code, Some(1), "{}", ended.said);
    assert_eq!(ended.json["trials"].as_array().map(Vec::len), Some(1), "{}", ended.said);
    assert!(ended.html.contains("At 200 records/s") && ended.html.contains(": missed</strong>"), "{}", ended.said);
}

#[test]
fn a_miss_is_explained_by_the_stages_of_all_nodes() {
    let _turn = turn::alone();
    let Some(_) = beside::bench() else { return };
    // One request at a time, so that the client's time is that of the request.
    let load = ["--set", "topic.partitions=3", "--set", "producers.in_flight=1", "--set", "producers.count=3"];
    let run = ["run", "--objective", "mean(service) < 5ms", "--target", "coreline,nodes=3,shards=1"];
    let ended = bench(&[&run, &UNPACED, &load], Some("device_write:100000"));
    assert_eq!(ended.code, Some(1), "{}", ended.said);
    let time = ended.json["objective"]["time"].to_string();
    assert!(time.contains("(device_write)") || time.contains("(replica_wait)"), "{}", ended.said);
    assert!(ended.json["objective"]["hosts"].to_string().contains("3 (this host)"), "{}", ended.said);
    // Each node leads one partition, so one node alone has a third of the requests.
    let counted = ended.json["stages"]["apis"][0]["requests"].as_u64().expect("stages of Produce");
    let sent = ended.json["measured"]["counts"]["produce_requests"].as_u64().expect("a count");
    assert!(counted * 2 > sent, "{counted} of {sent}: {}", ended.said);
}
