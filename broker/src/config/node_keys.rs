//! The settings that tell the controller what to do with one node of a cluster. They exist only in the metadata log, not in files.

use super::key::{Key, Kind, Spec};
use crate::metadata::disks::{DAMAGED_KEY, FULL_KEY};
use crate::metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};

/// The declarations. The controller reads the values through `metadata/node.rs`.
pub static NODE_KEYS: &[Key] = &[
    switch(DRAINED_KEY, "The node leads only partitions that have no other replica in sync. Set by `coreline cluster drain`."),
    switch(
        DECOMMISSION_KEY,
        "The node's replicas move to other nodes, and then it is taken out of the cluster. Set by `coreline cluster decommission`.",
    ),
    switch(FULL_KEY, "The node refuses records for lack of room, so other replicas lead and are in sync. Only the cluster sets it."),
    Key {
        name: DAMAGED_KEY,
        kind: Kind::String,
        optional: false,
        doc: "The replicas that the node cannot read completely, until it has begun to copy them again. Only the cluster sets it.",
        spec: Spec::new("").dynamic().only_when_set().of_one_broker(),
    },
];

const fn switch(name: &'static str, doc: &'static str) -> Key {
    Key { name, kind: Kind::Boolean, optional: false, doc, spec: Spec::new("false").dynamic().only_when_set().of_one_broker() }
}
