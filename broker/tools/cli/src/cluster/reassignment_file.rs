//! Reads the JSON file of `kafka-reassign-partitions.sh`, or a plan that these commands have printed: the replicas that each
//! partition shall have.

use std::collections::BTreeSet;
use std::path::Path;

use coreline_text::text_file;
use serde::Deserialize;

use crate::failure::Failure;

const FILE_BYTES_MAX: usize = 256 << 20;

/// Other fields are ignored, as Kafka's tool does.
#[derive(Deserialize)]
struct File {
    version: Option<i64>,
    partitions: Option<Vec<Reassignment>>,
}

#[derive(Debug, Deserialize, PartialEq)]
pub(super) struct Reassignment {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// The first one leads.
    #[serde(alias = "to")]
    pub(super) replicas: Vec<i32>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

/// `-` is standard input.
pub(super) fn read(path: &Path) -> Result<Vec<Reassignment>, Failure> {
    let parsed = text_file::read_argument(path, FILE_BYTES_MAX).map_err(|error| error.to_string()).and_then(|text| parse(&text));
    parsed.map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))
}

fn parse(text: &str) -> Result<Vec<Reassignment>, String> {
    // Which of the two plans is meant cannot be told: the first one undoes the second.
    if text.trim_start().starts_with("Current partition replica assignment") {
        return Err("it has the whole output of --generate; keep only the JSON below \"Proposed partition reassignment\"".into());
    }
    let wrong = |error: serde_json::Error| format!("{error}; {FORM}");
    let all = match text.trim_start() {
        rows if rows.starts_with('[') => serde_json::from_str(text).map_err(wrong)?,
        table if table.split_whitespace().take(4).eq(["TOPIC", "PARTITION", "FROM", "TO"]) => {
            table.lines().skip(1).filter(|line| !line.trim().is_empty()).map(of_line).collect::<Result<_, _>>()?
        }
        _ => {
            let file: File = serde_json::from_str(text).map_err(wrong)?;
            if let Some(version) = file.version.filter(|version| *version != 1) {
                return Err(format!("it has version {version}, and only version 1 is known"));
            }
            file.partitions.filter(|all| !all.is_empty()).ok_or_else(|| format!("it lists no \"partitions\"; {FORM}"))?
        }
    };
    let mut seen = BTreeSet::new();
    for one in &all {
        let why = if !seen.insert((&one.topic, one.partition)) {
            "is listed twice"
        } else if one.partition < 0 {
            "is no partition"
        } else if one.replicas.is_empty() {
            "has no replicas"
        } else if one.replicas.iter().collect::<BTreeSet<_>>().len() < one.replicas.len() {
            "names a node twice"
        } else if one.log_dirs.iter().any(|directory| directory != "any") {
            "names a directory in \"log_dirs\"; this command moves between nodes, and kafka-reassign-partitions.sh also between disks"
        } else {
            continue;
        };
        return Err(format!("{}:{} {why}", one.topic, one.partition));
    }
    Ok(all)
}

/// A row of a printed plan. What follows the nodes is a size, or `-`, and a status.
fn of_line(line: &str) -> Result<Reassignment, String> {
    let read = || {
        let [topic, partition, _, to, ..] = Vec::from_iter(line.split_whitespace())[..] else { return None };
        let replicas = to.split(',').map(|node| node.parse().ok()).collect::<Option<_>>()?;
        Some(Reassignment { topic: topic.to_owned(), partition: partition.parse().ok()?, replicas, log_dirs: Vec::new() })
    };
    read().ok_or_else(|| format!("'{}' is not TOPIC PARTITION FROM TO, with nodes such as 1,2", line.trim()))
}

const FORM: &str = r#"a reassignment is {"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2]}]}"#;

#[cfg(test)]
mod tests {
    use super::*;

    fn with(partitions: &str) -> String {
        format!(r#"{{"version":1,"partitions":[{partitions}]}}"#)
    }

    #[test]
    fn the_file_is_read_as_kafka_and_editors_write_it() {
        let text = with(r#"{"topic":"t","partition":1,"replicas":[3,1],"log_dirs":["any","any"],"note":"x"}"#) + "\r\n";
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.clone().into_bytes(), format!("\u{feff}{text}").into_bytes(), utf16] {
            let all = parse(&text_file::decode(&bytes).unwrap()).unwrap();
            assert_eq!(Vec::from_iter(all.iter().map(|one| (&*one.topic, one.partition, &*one.replicas))), [("t", 1, &[3, 1][..])]);
        }
    }

    #[test]
    fn a_plan_that_cannot_be_carried_out_whole_is_refused() {
        let sound = r#"{"topic":"t","partition":0,"replicas":[1]}"#;
        for (text, words) in [
            (with(&format!("{sound},{sound}")), "t:0 is listed twice"),
            (with(&sound.replace("[1]", "[]")), "no replicas"),
            (with(&sound.replace("[1]", "[1,1]")), "names a node twice"),
            (with(&sound.replace("[1]", r#"[1],"log_dirs":["/b"]"#)), "log_dirs"),
            (with(&sound.replace("replicas", "replica")), "missing field `replicas` at line 1"),
            (with(sound).replace(":1,", ":2,"), "version 2"),
            (r#"{"version":1,"topics":[{"topic":"t"}]}"#.to_owned(), "lists no \"partitions\""),
            (format!("Current partition replica assignment\n{}", with(sound)), "keep only"),
        ] {
            let why = parse(&text).unwrap_err();
            assert!(why.contains(words), "{text}: {why}");
        }
    }

    #[test]
    fn a_printed_plan_reads_back() {
        let json = r#"[{"topic":"t","partition":1,"from":[1,2],"to":[3,1],"bytes":0,"status":"would move","message":null}]"#;
        for text in [json, "TOPIC  PARTITION  FROM  TO  TO-COPY  STATUS\nt  1  1,2  3,1  5 KiB  would move\n"] {
            assert_eq!(parse(text), parse(&with(r#"{"topic":"t","partition":1,"replicas":[3,1]}"#)), "{text}");
        }
        assert_eq!(parse("[]"), Ok(Vec::new()));
    }
}
