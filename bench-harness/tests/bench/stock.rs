//! A stock client as the load, in a series of comparisons with the floor beside them.

use std::process::Command;

use coreline_testkit::PATIENCE;
use coreline_testkit::{needs, process, turn};
use serde_json::{Value, json};

use crate::{beside, schema_check};

#[test]
fn a_series_goes_on_after_a_client_that_fails_and_has_cost_limit_and_floor() {
    needs!("kcat");
    let Some(bench) = beside::bench() else { return };
    let _turn = turn::shared();
    let dir = tempfile::tempdir().expect("a directory");
    let run = |line: String| {
        let out = process::run(Command::new(bench).args(line.split(' ')).current_dir(&dir), PATIENCE).expect("it ends");
        (out.status.code(), String::from_utf8_lossy(&out.stderr).into_owned())
    };
    let row = "kcat-first-read --set preload.bytes=1m --pairs 1 --noise-pairs 0 --no-probe --quiet --a floor --b";
    let (code, said) = run(format!("series {row} floor --json r.json then {row} floor --duration 5"));
    assert!(code == Some(2) && said.contains("comparison 2: duration_s") && !dir.path().join("r.json").exists(), "{said}");

    let (code, said) =
        run(format!("series {row} floor --set tool.config.no.such=1 then {row} coreline --floor --commit abc --json r.json"));
    assert!(code == Some(3) && said.contains("kcat gave no result") && said.contains("no.such"), "{said}");
    let result: Value = serde_json::from_slice(&std::fs::read(dir.path().join("r.json")).expect(&said)).expect("JSON");
    schema_check::hold("compare", &result);
    let b = &result["b"];
    assert!(result["complaints"][0].is_null() && b["commit"] == "abc" && b["limit"]["cpu"].is_number(), "{result}");
    let rate = |list: &Value, field: &str| list.as_array()?.iter().find(|one| one["figure"] == "received bytes MB/s")?[field].as_f64();
    let [own, floor, times] =
        [(&result["rows"], "b"), (&b["floor"], "floor"), (&b["floor"], "times")].map(|(list, field)| rate(list, field).expect(field));
    assert!((own * times / floor - 1.0).abs() < 1e-6, "{b}");
}

#[test]
fn only_a_goal_beyond_the_floor_is_met_by_being_near_the_floor() {
    needs!("python3");
    let (dir, baseline) = (tempfile::tempdir().expect("a directory"), concat!(env!("CARGO_MANIFEST_DIR"), "/baseline"));
    let mut result: Value = serde_json::from_slice(&std::fs::read(format!("{baseline}/latency.json")).expect("committed")).expect("JSON");
    let figure = "server CPU s/GB";
    // The goal is half of Kafka's.
    for (own, floor, verdict) in
        [(0.4, 0.1, "met"), (0.55, 0.45, "missed"), (0.7, 0.6, "met only by the floor's rule"), (0.8, 0.6, "missed, also by the floor")]
    {
        let ratio = json!({"point": own, "low": own, "high": own});
        result["rows"] = json!([{"figure": figure, "better": "lower", "a": 1, "b": own, "ratio": ratio, "verdict": "b"}]);
        result["b"]["floor"] = json!([{"figure": figure, "floor": floor, "times": own / floor}]);
        result["complaints"] = json!([]);
        std::fs::write(dir.path().join("java-1k.json"), result.to_string()).expect("written");
        let out = Command::new("python3").arg(format!("{baseline}/table")).arg("--print").arg(dir.path()).output().expect("it runs");
        assert!(String::from_utf8_lossy(&out.stdout).contains(&format!("| {verdict} |")), "{verdict}: {out:?}");
    }
}
