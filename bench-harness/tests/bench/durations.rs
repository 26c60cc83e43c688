//! One table of durations means the same in a setting, in a start position and in the load tester.

use coreline_bench::units;
use coreline_testkit::broker::{self, Broker};
use coreline_testkit::cli;
use serde_json::Value;

use crate::beside;

/// The seconds are at least a minute, so that half of them outlast a slow test.
const DURATIONS: [(&str, u32); 7] =
    [("5min", 300), ("1m30s", 90), ("1w", 604_800), ("PT5M", 300), ("1.5d", 129_600), ("2 hours", 7_200), ("P1DT12H", 129_600)];

#[test]
fn a_duration_means_the_same_in_retention_in_consume_and_in_the_load_tester() {
    let Some(coreline) = beside::coreline() else { return };
    let data = broker::dir();
    let broker = Broker::start(&coreline, data.path(), &["--shards", "1"]);
    let run = |args: &[&str]| cli::run(&coreline, broker.addr, args, "").ok();
    for (number, (text, seconds)) in DURATIONS.into_iter().enumerate() {
        assert_eq!(units::seconds(text), Ok(seconds), "{text}");

        let topic = format!("retained-{number}");
        run(&["topic", "create", &topic, "-p", "1", "-c", &format!("retention.ms={text}")]);
        let described: Value = serde_json::from_str(&run(&["topic", "describe", &topic, "--json"])).expect("JSON");
        let retention = described[0]["configs"].as_array().expect("a list").iter().find(|config| config["name"] == "retention.ms");
        assert_eq!(retention.expect("it is set")["value"], format!("{seconds}000"), "{text}");

        let topic = format!("aged-{number}");
        run(&["topic", "create", &topic, "-p", "1", "-c", "retention.ms=-1"]);
        run(&["produce", &topic, "-v", "older", &format!("--timestamp=-{}", seconds + 1)]);
        run(&["produce", &topic, "-v", "newer", &format!("--timestamp=-{}", seconds / 2)]);
        assert_eq!(run(&["consume", &topic, "-e", "-o", &format!("@-{text}"), "-f", r"%v\n"]), "newer\n", "{text}");
    }
}
