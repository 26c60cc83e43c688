//! Several streams in one scenario: what reaches the log, the answers of a comparison, and the factor that `slo` finds.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use coreline_testkit::{PATIENCE, process, turn};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, Compression, Records, compression};
use serde_json::Value;

use crate::fake::{Fake, Fault};
use crate::schema_check;

/// Tests share their CPUs, so no stream has to be on time.
const SCENARIO: &str = r#"
duration_s = 2
warmup_s = 0
drain_s = 60
generator = { late_limit_us = 10_000_000, sent_share_min = 0 }
topic.partitions = 4

[streams.orders]
load.rate = 200
producers = { value_bytes = 100, key_bytes = 8, batch_records = 2, batches_at_once = 5, transaction_records = 10 }
consumers.billing.isolation = "read_committed"

[streams."web.clicks"]
load.rates = [500, 2500]
consumers.tail = {}
[streams."web.clicks".producers]
value_mix = "200:3, 600:1"
key_bytes = 16
key_distribution = "zipf"
compression = "lz4"
compressed_share = 0.5
batch_records = "5:3, 25:1"
partition_shares = [0.55]
idempotent = false
in_flight = 1000
"#;

/// The exit code, what was printed, the JSON and the page.
fn bench(line: &str, objective: &str) -> (Option<i32>, String, Value, String) {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("ours.toml"), SCENARIO).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    command.args(line.split(' ')).args("ours.toml --no-probe -q --json r.json --html r.html --objective".split(' ')).arg(objective);
    let out = process::run(command.current_dir(&dir), PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).expect(&said);
    let (json, html) = (serde_json::from_str(&read("r.json")).expect("JSON"), read("r.html"));
    schema_check::hold(line.split(' ').next().expect("a command"), &json);
    (out.status.code(), said, json, html)
}

#[test]
fn each_stream_has_its_own_topics_and_the_log_is_as_the_scenario_says() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::None);
    fake.add_topic("orders", 1);
    let line = format!("run --yes -b {} --scale 2 --set streams.web.clicks.topic.keep=true", fake.address());
    let (code, said, json, _) = bench(&line, "p50(e2e) < 60s and p50(e2e, orders) < 60s and loss(web.clicks) == 0");
    assert_eq!(code, Some(0), "{said}");
    let kept = format!("coreline-bench-{:08x}-web.clicks-0", json["run_id"].as_u64().expect("an id"));
    assert_eq!((fake.topics(), fake.batches("orders")[0].len()), (vec![kept.clone(), "orders".to_owned()], 0));
    let orders = &json["streams"]["orders"];
    let produced = orders["delivery"]["produced"].as_f64().expect("a count");
    assert!(produced <= 800.0 && orders["figures"]["transactions.committed"] == produced / 10.0, "{said}");

    let (mut records, mut plain_bytes, mut packed_bytes) = ([0.0_f64; 4], 0.0, 0.0);
    let (mut sizes, mut homes) = (BTreeMap::<i32, f64>::new(), BTreeMap::<Vec<u8>, BTreeSet<usize>>::new());
    for (partition, batch) in fake.batches(&kept).iter().enumerate().flat_map(|(at, all)| all.iter().map(move |batch| (at, batch))) {
        let (count, mut plain) = (BatchHeader::parse(batch).expect("a batch").record_count, Vec::new());
        compression::decompress(Compression::Lz4, &batch[HEADER_BYTES..], 8 << 20, &mut plain).expect("LZ4");
        for record in Records::new(&plain, count).expect("records") {
            homes.entry(record.expect("a record").key.expect("a key").to_vec()).or_default().insert(partition);
        }
        records[partition] += f64::from(count);
        *sizes.entry(count).or_default() += 1.0;
        plain_bytes += plain.len() as f64;
        packed_bytes += (batch.len() - HEADER_BYTES) as f64;
    }
    let is_near = |got: f64, wanted: f64| (got / wanted - 1.0).abs() < 0.1;
    let all: f64 = records.iter().sum();
    assert!(is_near(all, 6_000.0) && is_near(records[0] / all, 0.55) && is_near(records[3] / all, 0.15), "{records:?}");
    assert!(is_near(sizes[&5] / sizes[&25], 3.0) && is_near(packed_bytes / plain_bytes, 0.5), "{sizes:?} {packed_bytes} {plain_bytes}");
    assert!(homes.values().all(|partitions| partitions.len() == 1));
}

#[test]
fn a_comparison_begins_with_the_answer_of_each_side_and_one_pair_passes_no_gate() {
    let _turn = turn::shared();
    let [sound, lossy] = [Fault::None, Fault::Damage(3)].map(|fault| Fake::start(fault).address());
    let line = format!("compare --a {lossy} --b {sound} --pairs 1 --noise-pairs 0 --fail-if-worse 10%");
    let (code, said, json, html) = bench(&line, "p50(e2e) < 60s and p50(e2e, orders) < 60s");
    let sentence = json["summary"].as_str().expect("a sentence");
    assert!(sentence.starts_with("This comparison is invalid and names no winner") && said.lines().nth(2) == Some(sentence), "{said}");
    let (screen, _) = html.split_once("<details>").expect("folds");
    assert!(screen.contains(sentence) && screen.contains("<td>web.clicks</td>") && !screen.contains("<span"), "{screen}");
    let first: Vec<&str> = said.lines().skip(4).take(3).collect();
    assert!(first[0].starts_with("Cannot tell whether the promises are equal"), "{said}");
    assert!(first[1].starts_with(&format!("A, {lossy}, missed")) && first[2].starts_with(&format!("B, {sound}, met")), "{said}");
    assert!(said.contains("pair 1 A: stream ") && said.contains("both servers ran during all blocks"), "{said}");
    assert!(code == Some(4) && json["gate"]["outcome"] == "cannot-tell" && said.contains("it needs 4 pairs"), "{said}");
    let places = ["id=\"answer-A\"", "id=\"answer-B\"", "Stream orders", "Stream web.clicks"].map(|part| html.find(part).expect(part));
    assert!(places.is_sorted() && json["streams"][1]["moments"][1].as_array().map(Vec::len) == Some(2), "{places:?}");
}

#[test]
fn several_factors_give_each_side_its_headroom_under_its_own_name() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::None).address();
    let line = format!("compare --a {fake} --b {fake} --name-a Old --name-b New --pairs 1 --duration 1 --scale 0.5,0.25");
    let (code, said, json, html) = bench(&line, "max(e2e, orders) < 1us");
    assert_eq!(code.map(|code| code == 1 || code == 4), Some(true), "{said}");
    let rates = Vec::from_iter(json["levels"]["at"].as_array().expect("levels").iter().map(|level| level["rate"].as_f64()));
    assert!(rates == [Some(425.0), Some(850.0)] && json["headroom"] == serde_json::json!([null, null]), "{said}");
    assert!(said.contains(" hold 0.25 times today's load, and New ") && html.contains("<td>0.5 × orders</td>"), "{said}");
}

#[test]
fn a_search_answers_with_a_factor() {
    let _turn = turn::shared();
    let line = format!("slo -b {} --at-least 0.1x --max-rate 0.1x --trial 1 --trial-warmup 0", Fake::start(Fault::None).address());
    let (_, said, json, _) = bench(&line, "max(produce, orders) < 60s");
    assert!(json["base_rate"] == 1_700.0 && json["trials"][0]["rate"] == 170.0, "{said}");
    // A busy host may acknowledge nothing in so short a trial.
    assert!(json["answer"]["rate"].is_null() || json["factor"] == 0.1 && said.contains("factor      0.1 times"), "{said}");
}
