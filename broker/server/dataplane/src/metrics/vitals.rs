//! The metrics of a node's vital signs and of its links to other nodes. They need no shard but the one that answers. Pure.

use std::time::Duration;

use coreline_health::health::links::{Link, Reach};

use super::spec::{MetricKind, MetricSpec};

const fn gauge(name: &'static str, help: &'static str) -> MetricSpec {
    MetricSpec { name, kind: MetricKind::Gauge, help }
}

pub(super) const OF_NODE: [MetricSpec; 6] = [
    gauge("coreline_disk_silent_seconds", "For how long a disk has answered none of its open calls; 0 below a second."),
    gauge("coreline_shard_stuck_seconds", "For how long a stuck shard has had no turn; 0 if none is stuck."),
    gauge(
        "coreline_quorum_uncommitted_seconds",
        "On the controller: for how long the metadata quorum has had entries, and committed none.",
    ),
    gauge("coreline_nodes_on_probation", "Nodes of the cluster that the controller finds sick. /cluster/health says why."),
    gauge("coreline_node_drained", "1 while this node is drained or being decommissioned."),
    gauge("coreline_node_shards", "The shards of this node."),
];

pub(super) const OF_LINKS: [MetricSpec; 4] = [
    gauge("coreline_peer_round_trip_seconds", "The shortest of the last round trips to another node, by peer."),
    gauge("coreline_peer_full_packets_pass", "1 if another node answers a probe of full-size packets, by peer."),
    gauge("coreline_peer_clock_offset_seconds", "How far the clock of another node is ahead, by peer."),
    MetricSpec {
        name: "coreline_peer_retransmissions_total",
        kind: MetricKind::Counter,
        help: "Packets of the probes to another node that had to be sent again, by peer.",
    },
];

/// The figures of one node.
#[derive(Debug)]
#[allow(missing_docs, reason = "the metrics say it")]
pub struct Signs {
    pub disk_silent: Duration,
    pub shard_stuck: Duration,
    pub uncommitted: Duration,
    pub on_probation: usize,
    pub is_drained: bool,
    pub shards: usize,
    pub links: Vec<Link>,
}

/// Appends all of them. What is not known of a link is left out.
pub fn append(text: &mut String, signs: &Signs) {
    let [disk, shard, quorum] = [signs.disk_silent, signs.shard_stuck, signs.uncommitted].map(|time| time.as_secs_f64());
    let [on_probation, drained, shards] = [signs.on_probation, signs.is_drained.into(), signs.shards].map(|count| count as f64);
    for (spec, value) in OF_NODE.iter().zip([disk, shard, quorum, on_probation, drained, shards]) {
        spec.append(text, value);
    }
    let figures: [fn(&Link) -> Option<f64>; 4] = [
        |link| link.round_trip_us.map(|us| us as f64 / 1e6),
        |link| (link.reach != Reach::Unknown).then_some(u8::from(link.reach == Reach::Good).into()),
        |link| link.clock_offset_ms.map(|ms| ms as f64 / 1e3),
        |link| Some(link.sent_again_total as f64),
    ];
    for (spec, figure) in OF_LINKS.iter().zip(figures).filter(|_| !signs.links.is_empty()) {
        spec.append_head(text);
        for (peer, value) in signs.links.iter().filter_map(|link| Some((link.peer, figure(link)?))) {
            *text += &format!("{}{{peer=\"{peer}\"}} {value}\n", spec.name);
        }
    }
}
