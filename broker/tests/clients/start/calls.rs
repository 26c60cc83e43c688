//! The calls at start, their right answers, and what one client made of them.

use serde_json::Value;
use std::collections::BTreeMap;

/// What the broker holds before the clients come; the answers below follow from it.
pub(crate) const RECORDS: i64 = 10;
pub(crate) const COMMITTED: i64 = 7;
/// The record that is the first one at or after the time asked for.
pub(crate) const AT_TIME: i64 = 4;

/// Name and right answer, in the order of the matrix.
static CALLS: [(&str, &str); 20] = [
    ("all topics", r#"["start-orders","start-payments"]"#),
    ("one topic", r#"{"start-orders":3}"#),
    ("several topics", r#"{"start-orders":3,"start-payments":1}"#),
    ("no topics", "0"),
    ("cluster", r#"{"brokers":1,"controller":1}"#),
    ("topic settings", r#""123456""#),
    ("broker settings", r#""3""#),
    ("groups", "true"),
    ("group", r#""Empty""#),
    ("group offsets", r#"{"0":7}"#),
    ("offsets", "[0,10]"),
    ("watermarks", "[0,10]"),
    ("by time", "4"),
    ("lag", "3"),
    ("log dirs", "3"),
    ("create", r#""created""#),
    ("produce", "15"),
    ("pattern", "15"),
    ("subscribe", "15"),
    ("delete", r#""deleted""#),
];

/// Client, call, and why Apache Kafka 4.3.1 does not answer it either.
static NEITHER: [(&str, &str, &str); 1] =
    [("sarama 1.40.1", "log dirs", "asks with version 0, for which Kafka 4 closes the connection too")];

/// One client's results by call: nothing is wrong, or what is.
pub(crate) struct Row {
    pub(crate) client: String,
    results: BTreeMap<&'static str, Result<(), String>>,
}

impl Row {
    /// From what the program printed.
    pub(crate) fn read(output: &[u8]) -> Result<Row, String> {
        let lines = output.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let mut lines =
            lines.map(|line| serde_json::from_slice::<Value>(line).map_err(|error| format!("{error}: {}", String::from_utf8_lossy(line))));
        let first: Value = lines.next().ok_or("printed nothing")??;
        let client = first["client"].as_str().ok_or_else(|| format!("no client in {first}"))?.to_owned();
        let mut results = BTreeMap::new();
        for line in lines {
            let line: Value = line?;
            let (name, wanted) = CALLS.iter().find(|(name, _)| line["call"] == *name).ok_or_else(|| format!("unknown call in {line}"))?;
            if line["missing"] == true {
                continue;
            }
            let wanted: Value = serde_json::from_str(wanted).expect("the answers above are JSON");
            let right = line.get("got") == Some(&wanted);
            results.insert(*name, if right { Ok(()) } else { Err(format!("expected {wanted}, got {line}")) });
        }
        if results.is_empty() { Err(format!("{client} made no call")) } else { Ok(Row { client, results }) }
    }

    /// What is wrong although Kafka answers it.
    pub(crate) fn failures(&self) -> Vec<String> {
        let failure = |(name, result): (&&str, &Result<(), String>)| {
            let reason = result.as_ref().err().filter(|_| neither(&self.client, name).is_none())?;
            Some(format!("{}, {name}: {reason}", self.client))
        };
        self.results.iter().filter_map(failure).collect()
    }

    /// Its line of the table, which names each call that did not get the right answer.
    fn line(&self) -> String {
        let exception = |(name, _): &(&str, &str)| match self.results.get(*name) {
            None => Some((*name).to_owned()),
            Some(Ok(())) => None,
            Some(Err(_)) if neither(&self.client, name).is_some() => Some(format!("{name} (as Kafka)")),
            Some(Err(_)) => Some(format!("{name} (WRONG)")),
        };
        format!("| {} | {} |\n", self.client, CALLS.iter().filter_map(exception).collect::<Vec<_>>().join(", "))
    }
}

fn neither(client: &str, call: &str) -> Option<&'static str> {
    NEITHER.iter().find(|(whose, name, _)| *whose == client && *name == call).map(|(.., why)| *why)
}

/// The calls, and for each release of a client those that it lacks.
pub(crate) fn matrix(rows: &[Row]) -> String {
    let names: Vec<&str> = CALLS.iter().map(|(name, _)| *name).collect();
    let notes = NEITHER.map(|(client, call, why)| format!("\nAs Kafka: {client}, {call}: {why}.\n")).concat();
    let lines: String = rows.iter().map(Row::line).collect();
    format!("The calls are: {}.\n\n| client | calls that it lacks |\n|---|---|\n{lines}{notes}", names.join(", "))
}
