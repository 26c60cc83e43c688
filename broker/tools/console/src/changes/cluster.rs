//! The changes of groups, nodes and transactions.

use super::Kind::{Fixed, Menu, Optional};
use super::line::Line;
use super::plan::Promise;
use super::{Aftermath, Change, Field, PLAIN, Preview};
use crate::params::{Params, link};
use crate::reply::Trouble;

const GROUP: Field = Field("group", "Group", Fixed, "");
const NODE: Field = Field("node", "Node", Fixed, "");
const TARGETS: &[(&str, &str)] = &[
    ("earliest", "The oldest record"),
    ("end", "The end"),
    ("offset", "An offset"),
    ("time", "A time"),
    ("shift", "So many records from the committed offset"),
];

pub(super) const ALL: &[Change] = &[
    Change {
        name: "reset-group",
        title: "Reset offsets",
        about: "The group reads on from the new offsets. Stop its members first.",
        fields: &[
            GROUP,
            Field("to", "Move to", Menu(TARGETS), ""),
            Field(
                "position",
                "Offset, time or number",
                Optional,
                "An offset: `42`. A time: `-2h`, `2026-11-22T10:00Z`. Records back: `-100`.",
            ),
            Field("topic", "Only this topic", Optional, "`orders`, or some partitions: `orders:0,2`. If empty, all that have offsets."),
        ],
        preview: Some(Preview::WithoutExecute),
        promise: Promise::Offsets("after"),
        line: reset,
        then: |p| link("/group", &[("group", p.get("group"))]),
        ..PLAIN
    },
    Change {
        name: "delete-group",
        title: "Delete group",
        about: "Deletes the group's committed offsets. Stop its members first.",
        fields: &[GROUP],
        confirm: Some("group"),
        line: |p| Ok(Line::new("group delete").name(p.need("group")?).flag("exact", p.get("group").contains(['*', '?']))),
        then: |_| "/groups".to_owned(),
        ..PLAIN
    },
    Change {
        name: "drain-node",
        title: "Drain node",
        about: "Moves the leaders off the node and keeps them off. It waits up to 20 s. The Overview then says whether it may stop.",
        fields: &[NODE],
        line: |p| Ok(Line::new("cluster drain").name(p.need("node")?)),
        aftermath: Aftermath::Drained,
        ..PLAIN
    },
    Change {
        name: "resume-node",
        title: "Resume node",
        about: "Lets a drained node lead again.",
        fields: &[NODE],
        line: |p| Ok(Line::new("cluster resume").name(p.need("node")?)),
        ..PLAIN
    },
    Change {
        name: "abort-transaction",
        title: "Abort transaction",
        about: "Throws away what this id has open now. A producer that still runs is fenced and must be restarted.",
        fields: &[Field("id", "Transactional id", Fixed, "")],
        confirm: Some("id"),
        line: |p| Ok(Line::new("transaction abort").name(p.need("id")?).flag("execute", true)),
        ..PLAIN
    },
];

fn reset(params: &Params) -> Result<Line, Trouble> {
    let line = Line::new("group reset").name(params.need("group")?).option("topic", params.get("topic").trim());
    Ok(match (params.choice("to", TARGETS)?, params.get("position").trim()) {
        (end @ ("earliest" | "end"), "") => line.value("to", end),
        ("earliest" | "end", given) => return Err(Trouble::input(format!("Say under 'Move to' what '{given}' is, or remove it."))),
        (_, "") => return Err(Trouble::input("The offset, time or number is missing.")),
        ("time", time) => line.value("to", &format!("@{}", time.trim_start_matches('@'))),
        ("shift", by) => line.value("shift", by),
        (_, offset) => line.value("to", offset),
    })
}
