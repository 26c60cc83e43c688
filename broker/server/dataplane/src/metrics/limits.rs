//! The metrics of the limits in `coreline_health::health::limits`. Pure.

use coreline_health::health::limits::Uses;

use super::spec::{MetricKind, MetricSpec};

/// The use of each limit, and the limit.
pub(crate) const SPECS: [MetricSpec; 2] = [
    MetricSpec {
        name: "coreline_limit_used",
        kind: MetricKind::Gauge,
        help: "How much of a limit is used, by limit; of the fullest shard if it counts for each shard. See limits.md.",
    },
    MetricSpec { name: "coreline_limit_max", kind: MetricKind::Gauge, help: "The value of a limit on this node, by limit." },
];

/// Appends both.
pub fn append(text: &mut String, uses: &Uses) {
    for (place, spec) in SPECS.iter().enumerate() {
        spec.append_head(text);
        for (limit, taken) in uses.iter() {
            *text += &format!("{}{{limit=\"{}\"}} {}\n", spec.name, limit.name, [taken.used, taken.max][place]);
        }
    }
}
