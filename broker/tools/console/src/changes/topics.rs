//! The changes of topics and their records.

use coreline_registry::Deleted;
use coreline_reports::coding::{base64, from_hex};
use coreline_reports::{now_ms, topic};
use serde_json::json;

use super::Kind::{Check, Fixed, Lines, Menu, Number, Optional, Required};
use super::line::{Line, quoted};
use super::plan::Promise;
use super::{Aftermath, Change, Field, PLAIN, Preview};
use crate::params::{Params, link};
use crate::parts::{duration, time};
use crate::reply::Trouble;
use crate::site::Visit;

const TOPIC: Field = Field("topic", "Topic", Fixed, "");
const SETTING: Field = Field("setting", "Setting", Fixed, "");
const VALUE: Field = Field(
    "value",
    "Value",
    Optional,
    "Times and sizes may have a unit, such as `7d` or `1 GiB`. `coreline config --docs` explains every setting.",
);
const OF_SETTINGS: Change = Change {
    about: "It applies at once. If it would delete records, a preview first says how many and when.",
    confirm: Some("topic"),
    preview: Some(Preview::Both),
    promise: Promise::Deletion,
    line: |p| Ok(on_topic("topic alter", p)?.value("set", &format!("{}={}", p.need("setting")?.trim(), p.get("value").trim()))),
    then: |p| page("/topic/settings", p),
    ..PLAIN
};
const CODINGS: &[(&str, &str)] = &[("text", "Text"), ("hex", "Hex")];
/// Settings or headers of one form.
const PAIRS_MAX: usize = 200;

pub(super) const ALL: &[Change] = &[
    Change {
        name: "create-topic",
        title: "Create topic",
        about: "Empty fields get the broker's defaults.",
        fields: &[
            Field("topic", "Name", Required, "Letters, digits, dots, dashes and underscores."),
            Field("partitions", "Partitions", Number(1), "So many members of a group can read at once."),
            Field("replicas", "Replicas", Number(1), "At most the number of nodes."),
            Field("settings", "Settings", Lines, "One on each line, such as `retention.ms=7d` or `cleanup.policy=compact`."),
        ],
        line: |p| {
            let line = Line::new("topic create").name(p.need("topic")?.trim()).option("partitions", p.get("partitions").trim());
            let line = line.option("replicas", p.get("replicas").trim());
            Ok(pairs(p, "settings")?
                .iter()
                .fold(line, |line, (key, value)| line.value("config", &format!("{}={}", key.trim(), value.trim()))))
        },
        then: |p| page("/records", p),
        ..PLAIN
    },
    Change { name: "set-setting", title: "Change setting", fields: &[TOPIC, SETTING, VALUE], ..OF_SETTINGS },
    Change {
        name: "add-setting",
        title: "Add setting",
        fields: &[TOPIC, Field("setting", "Setting", Required, "Such as `delete.protection.enable`, with the value `true`."), VALUE],
        ..OF_SETTINGS
    },
    Change {
        name: "unset-setting",
        title: "Use the default",
        about: "The topic follows the brokers' setting again. If that would delete records, a preview first says how many and when.",
        fields: &[TOPIC, SETTING],
        line: |p| Ok(on_topic("topic alter", p)?.value("unset", p.need("setting")?)),
        ..OF_SETTINGS
    },
    Change {
        name: "add-partitions",
        title: "Add partitions",
        about: "Keys then map to other partitions than before. Partitions cannot be removed.",
        fields: &[TOPIC, Field("total", "Partitions afterwards", Number(1), "The new total.")],
        line: |p| Ok(on_topic("topic add-partitions", p)?.value("to", p.need("total")?.trim())),
        then: |p| page("/topic/partitions", p),
        ..PLAIN
    },
    Change {
        name: "trim-topic",
        title: "Trim topic",
        about: "Deletes the oldest records for good. The preview shows how many go, and where each partition will begin.",
        fields: &[
            TOPIC,
            Field("offset", "Delete before", Required, "An offset, `end`, `-100` from the end, or a time: `@-2h`, `@2026-11-22T10:00Z`."),
            Field("partitions", "Partitions", Optional, "Such as `0,2` or `0-3`. All if empty."),
        ],
        confirm: Some("topic"),
        preview: Some(Preview::WithDryRun),
        promise: Promise::Offsets("start"),
        line: |p| Ok(on_topic("topic trim", p)?.value("offset", p.need("offset")?.trim()).option("partitions", p.get("partitions").trim())),
        then: |p| page("/topic/partitions", p),
        ..PLAIN
    },
    Change {
        name: "delete-topic",
        title: "Delete topic",
        about: "Deletes the topic with all its records. It can be brought back from Deleted topics, by default within a minute.",
        fields: &[TOPIC],
        confirm: Some("topic"),
        line: |p| on_topic("topic delete", p),
        aftermath: Aftermath::Undelete,
        then: |_| "/topics".to_owned(),
        ..PLAIN
    },
    Change {
        name: "undelete-topic",
        title: "Undelete topic",
        about: "Brings the topic back with its records, its settings and the offsets of its groups.",
        fields: &[
            TOPIC,
            Field("id", "Id", Fixed, ""),
            Field("as", "New name", Optional, "The old one if empty."),
            Field("replace", "Delete a topic that has the name now; its consumers must be stopped", Check, ""),
        ],
        confirm: Some("topic"),
        preview: Some(Preview::Both),
        promise: Promise::Deletion,
        facts: time_left,
        line: |p| {
            let line = on_topic("topic undelete", p)?.option("id", p.get("id")).option("as", p.get("as").trim());
            Ok(line.flag("replace", p.has("replace")))
        },
        then: |_| "/topics".to_owned(),
        ..PLAIN
    },
    Change {
        name: "produce",
        title: "Produce record",
        about: "Sends one record and waits for all replicas in sync.",
        fields: &[
            TOPIC,
            Field("key", "Key", Optional, "Null if empty."),
            Field("value", "Value", Lines, ""),
            Field("tombstone", "Send a null value, which deletes the key in a compacted topic", Check, ""),
            Field("coding", "Key and value are", Menu(CODINGS), ""),
            Field(
                "schema",
                "Schema of the value",
                Optional,
                "A subject, such as `TOPIC-value`. The value is then JSON, and is encoded. If empty, it is sent as it is.",
            ),
            Field("key-schema", "Schema of the key", Optional, ""),
            Field("headers", "Headers", Lines, "One `NAME=VALUE` on each line."),
            Field("partition", "Partition", Number(0), "Chosen by the key if empty."),
        ],
        line: produce,
        suggested: own_subjects,
        then: |p| page("/records", p),
        ..PLAIN
    },
    Change {
        name: "resend",
        title: "Resend record",
        about: "Sends the same key, value and headers again, byte for byte, with the present time.",
        fields: &[
            TOPIC,
            Field("partition", "Partition", Fixed, ""),
            Field("offset", "Offset", Fixed, ""),
            Field("target", "To topic", Required, ""),
            Field(
                "into",
                "To partition",
                Number(0),
                "If empty, the record keeps its partition in the same topic. In another, its key chooses.",
            ),
        ],
        takes_record: true,
        line: |p| {
            let source = on_topic("consume", p)?.value("partitions", p.need("partition")?).value("offset", p.need("offset")?);
            let line = Line::new("produce").name(p.need("target")?.trim()).value("format", "json").value("timestamp", "now");
            let mut line = line.option("partition", resend_partition(p));
            line.fed_by = Some(source.value("num", "1").flag("json", true).shown());
            Ok(line)
        },
        then: |p| link("/records", &[("topic", p.get("target").trim())]),
        ..PLAIN
    },
];

fn on_topic(command: &'static str, params: &Params) -> Result<Line, Trouble> {
    match params.need("topic")? {
        pattern if pattern.contains(['*', '?']) => Err(Trouble::input(format!("'{pattern}' is not the name of a topic."))),
        name => Ok(Line::new(command).name(name)),
    }
}

/// The record's producer may hash keys differently, or the topic may have grown. In another partition, the copy would be out of order
/// with the other records of its key, and their tombstone would never delete it.
fn resend_partition(params: &Params) -> &str {
    match params.get("into").trim() {
        "" if params.get("target").trim() == params.get("topic") => params.get("partition").trim(),
        chosen => chosen,
    }
}

fn page(path: &str, params: &Params) -> String {
    link(path, &[("topic", params.get("topic").trim())])
}

fn pairs<'a>(params: &'a Params, field: &str) -> Result<Vec<(&'a str, &'a str)>, Trouble> {
    let pair = |(number, line): (usize, &'a str)| match line.split_once('=') {
        _ if number > PAIRS_MAX => Err(Trouble::input(format!("The {field} may have at most {PAIRS_MAX} lines."))),
        pair => pair.ok_or_else(|| Trouble::input(format!("Line {number} of the {field} is not NAME=VALUE: '{line}'."))),
    };
    (1..).zip(params.get(field).lines()).filter(|(_, line)| !line.trim().is_empty()).map(pair).collect()
}

/// How long the deleted topic of a form can still be brought back.
fn time_left(visit: &mut Visit<'_>) -> Vec<(&'static str, String)> {
    let params = visit.params;
    let Some(mut kept) = visit.kafka().ok().and_then(|client| topic::kept(client).ok()) else { return Vec::new() };
    kept.retain(|topic| topic.name == params.get("topic") && (!params.has("id") || topic.id.to_string() == params.get("id")));
    let left =
        |ms: i64| format!("{}, until {} UTC", duration(ms), time(now_ms().saturating_add(ms) / 1_000 * 1_000).trim_end_matches(".000"));
    vec![("Time left", kept.iter().map(|topic| topic.left_ms).min().map_or_else(|| "none: it is not kept".to_owned(), left))]
}

/// The subjects that serializers use for the topic. Its readers would fail on a record without them.
fn own_subjects(visit: &mut Visit<'_>) -> Vec<(&'static str, String)> {
    if !visit.params.has("topic") || visit.site.options.schemas.has_other_registry() {
        return Vec::new();
    }
    let prefix = format!("{}-", visit.params.get("topic"));
    let subjects = visit.kafka().ok().and_then(|client| client.schemas().subjects(&prefix, Deleted::Hidden).ok()).unwrap_or_default();
    let own = [("schema", format!("{prefix}value")), ("key-schema", format!("{prefix}key"))];
    own.into_iter().filter(|(_, name)| subjects.iter().any(|subject| subject.name == *name)).collect()
}

fn produce(params: &Params) -> Result<Line, Trouble> {
    let is_null = params.has("tombstone");
    if is_null && (params.has("value") || !params.has("key")) {
        return Err(Trouble::input("A record with a null value needs a key, and the field Value must be empty."));
    }
    let line = on_topic("produce", params)?.option("partition", params.get("partition").trim());
    let line = line.option("schema", params.get("schema").trim()).option("key-schema", params.get("key-schema").trim());
    let line = pairs(params, "headers")?.iter().fold(line, |line, (name, value)| line.value("header", &format!("{name}={value}")));
    if params.choice("coding", CODINGS)? == "text" {
        let line = line.option("key", params.get("key")).flag("tombstone", is_null);
        // A browser sends each line end as CR LF.
        return Ok(if is_null { line } else { line.value("value", &params.get("value").replace("\r\n", "\n")) });
    }
    let [key, value] = ["key", "value"].map(|field| {
        let bytes = from_hex(params.get(field).split_whitespace().collect::<String>().as_bytes());
        bytes
            .map(|bytes| base64(&bytes))
            .ok_or_else(|| Trouble::input(format!("The {field} is not hex: give two of 0-9 and a-f for each byte.")))
    });
    let key = params.has("key").then_some(key?);
    let record = if is_null { json!({ "key_base64": key, "value": null }) } else { json!({ "key_base64": key, "value_base64": value? }) };
    let mut line = line.value("format", "json");
    (line.fed_by, line.input) = (Some(format!("echo {}", quoted(&record.to_string()))), record.to_string().into_bytes());
    Ok(line)
}
