//! The settings that tell the controller what to do with the nodes of a cluster. They exist only in the metadata log, not in files.

use super::key::{Key, Kind, Spec};
use crate::disks::{DAMAGED_KEY, FULL_KEY, SLOW_KEY};
use crate::node::{DECOMMISSION_KEY, DRAINED_KEY, VOTERS_KEY};
use crate::placement::LAYOUT_KEY;
use crate::probation::{DRAINED_NOW_KEY, PROBATION_KEY};

/// The declarations. The controller reads the values through `metadata/src/node.rs`.
pub static NODE_KEYS: &[Key] = &[
    switch(DRAINED_KEY, "The node leads only partitions that have no other replica in sync. Set by `coreline cluster drain`."),
    switch(
        DRAINED_NOW_KEY,
        "A drained node gives up leadership at once, and leaves the ISRs that can spare it. Set by `coreline cluster drain --now`.",
    ),
    switch(
        DECOMMISSION_KEY,
        "The node's replicas move to other nodes, and then it is taken out of the cluster. Set by `coreline cluster decommission`.",
    ),
    switch(FULL_KEY, "The node refuses records for lack of room, so other replicas lead and are in sync. Only the cluster sets it."),
    switch(SLOW_KEY, "The node's disk makes producers miss `latency.objective.ms`, so other replicas lead. Only the cluster sets it."),
    report(
        PROBATION_KEY,
        "The last verdict on a node that was sick: its effect, the broker epoch, its number and its reason. Only the cluster sets it.",
    ),
    report(
        DAMAGED_KEY,
        "The replicas that the node cannot read completely, until it has begun to copy them again. Only the cluster sets it.",
    ),
    report(
        crate::cordon::REPORT_KEY,
        "Set while all data directories of the node are in `cordoned.log.dirs`, so it gets no new replicas. Only the cluster sets it.",
    ),
    report(LAYOUT_KEY, "How a large or unequal node spreads partitions over its shards. Only the cluster sets it."),
    report(
        crate::moved_shards::MOVED_SHARDS_KEY,
        "The partitions that the balancer has moved to another shard of the node since its start. Only the cluster sets it.",
    ),
    Key {
        name: VOTERS_KEY,
        kind: Kind::Int,
        optional: false,
        doc: "Voters of the metadata quorum, 3 or 5, as far as there are nodes. Only for all brokers. Set by `coreline cluster quorum voters`.",
        spec: Spec::new("3").check(three_or_five).dynamic().only_when_set(),
    },
];

fn three_or_five(text: &str) -> Result<(), String> {
    if matches!(text.trim(), "3" | "5") { Ok(()) } else { Err("It takes 3 or 5".to_owned()) }
}

const fn switch(name: &'static str, doc: &'static str) -> Key {
    Key { name, kind: Kind::Boolean, optional: false, doc, spec: Spec::new("false").dynamic().only_when_set().of_one_broker() }
}

const fn report(name: &'static str, doc: &'static str) -> Key {
    Key { name, kind: Kind::String, optional: false, doc, spec: Spec::new("").dynamic().only_when_set().of_one_broker() }
}
