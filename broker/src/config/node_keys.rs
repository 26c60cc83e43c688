//! The settings that tell the controller what to do with one node of a cluster. They exist only in the metadata log, not in files.

use super::key::{Key, Kind, Spec};
use crate::metadata::node::{DECOMMISSION_KEY, DRAINED_KEY};

/// The declarations. The controller reads the values through `metadata/node.rs`.
pub static NODE_KEYS: &[Key] = &[
    switch(DRAINED_KEY, "The node leads only partitions that have no other replica in sync. Set by `coreline cluster drain`."),
    switch(
        DECOMMISSION_KEY,
        "The node's replicas move to other nodes, and then it is taken out of the cluster. Set by `coreline cluster decommission`.",
    ),
];

const fn switch(name: &'static str, doc: &'static str) -> Key {
    Key { name, kind: Kind::Boolean, optional: false, doc, spec: Spec::new("false").dynamic().only_when_set().of_one_broker() }
}
