//! What is known of each node's host and bears on a missed latency.
//!
//! A node tells how long its shards lacked a CPU, and the findings of its host check. For an older node that runs on this host, the check
//! is made here.

use std::path::Path;

use coreline_health::latency::samples::HostFinding;
use coreline_health::latency::{NodeSamples, show_share, show_us};
use coreline_text::figures::list;
use coreline_text::visible::harmless;
use coreline_tuning::sysfs::Root;
use coreline_tuning::{Facts, Finding, Severity};

use crate::stages::sampled::Sampled;

/// A shard that waits for its CPU for this share of the time is worth a sentence.
const CPU_WAIT_MIN: f64 = 0.01;
/// Knobs about capacity or about new connections, which do not delay a record.
const NOT_OF_LATENCY: [&str; 5] = ["max_map_count", "disk_space", "ballast_file", "accept_backlog", "syn_backlog"];

/// The check of this host, for data in this directory.
pub(super) fn check(data_dir: &Path) -> Vec<Finding> {
    coreline_tuning::report(&Facts::read_for(&Root::at("/"), &data_dir.to_string_lossy()))
}

/// `groups` are those of the host check that bear on the miss.
pub(super) fn sentences(sampled: &Sampled, groups: &[&str], check: impl Fn(&Path) -> Vec<Finding>) -> Vec<String> {
    let Some(last_group) = groups.last() else { return Vec::new() };
    let mut sentences: Vec<String> = sampled.samples.nodes.iter().filter_map(without_cpu).collect();
    let about = match &groups[..groups.len() - 1] {
        [] => (*last_group).to_owned(),
        others => format!("{} or {last_group}", others.join(", ")),
    };
    let bears = |found: &&HostFinding| groups.contains(&found.group.as_str()) && !NOT_OF_LATENCY.contains(&found.id.as_str());
    // Nodes mostly have the same findings, which are said once.
    let mut nodes_by_text: Vec<((bool, String), Vec<i32>)> = Vec::new();
    let mut unchecked = Vec::new();
    for node in &sampled.samples.nodes {
        let here = sampled.here.iter().find(|here| here.node == node.node);
        let Some(findings) = node.host_check.clone().or_else(|| here.map(|here| as_from_node(check(&here.data_dir)))) else {
            unchecked.push(node.node);
            continue;
        };
        let mut texts: Vec<String> = findings.iter().filter(bears).map(text).collect();
        if texts.is_empty() {
            texts.push(format!("the host check finds nothing about {about} that delays records"));
        }
        for key in texts.into_iter().map(|text| (here.is_some(), text)) {
            match nodes_by_text.iter_mut().find(|(known, _)| *known == key) {
                Some((_, nodes)) => nodes.push(node.node),
                None => nodes_by_text.push((key, vec![node.node])),
            }
        }
    }
    for ((is_here, text), nodes) in &nodes_by_text {
        sentences.push(format!("{}{}: {text}.", named(nodes), if *is_here { " (this host)" } else { "" }));
    }
    if !unchecked.is_empty() {
        sentences.push(format!(
            "{}: no host check, because the release is older or the check took too long. Run `coreline-tune check` on that host, and read \
             the findings about {about}.",
            named(&unchecked)
        ));
    }
    sentences
}

fn as_from_node(all: Vec<Finding>) -> Vec<HostFinding> {
    let exported = |Finding { id, group, current, wanted, effect, remedy, .. }| HostFinding {
        id: id.into(),
        group: group.into(),
        current,
        wanted,
        effect: effect.into(),
        remedy,
    };
    all.into_iter().filter(|found| found.severity >= Severity::Advice).map(exported).collect()
}

fn text(found: &HostFinding) -> String {
    harmless(&format!(
        "{} is {} (recommended: {}): {}. To change it: {}",
        found.id, found.current, found.wanted, found.effect, found.remedy
    ))
}

fn named(nodes: &[i32]) -> String {
    format!("{} {}", if nodes.len() == 1 { "Node" } else { "Nodes" }, list(nodes))
}

/// What the node itself has noticed of its host.
fn without_cpu(node: &NodeSamples) -> Option<String> {
    let (number, shard) = node.shards.iter().enumerate().max_by(|(_, a), (_, b)| a.cpu_wait.total_cmp(&b.cpu_wait))?;
    let longest = shard.pauses.iter().filter(|pause| pause.cause == "host").max_by_key(|pause| pause.longest_us);
    let longest = longest.map_or(String::new(), |pause| format!(", once for {} in {}", show_us(pause.longest_us), harmless(&pause.task)));
    let share = show_share(shard.cpu_wait);
    (shard.cpu_wait >= CPU_WAIT_MIN).then(|| format!("Node {}: shard {number} waited for its CPU {share} of the time{longest}.", node.node))
}

#[cfg(test)]
mod tests {
    use coreline_health::latency::Samples;
    use coreline_tuning::snapshot::Snapshot;

    use super::*;
    use crate::stages::measured::tests::node;
    use crate::stages::sampled::NodeHere;

    #[test]
    fn only_findings_that_bear_on_the_cause_are_named_and_an_older_node_has_them_only_on_this_host() {
        let host = "/proc/sys/net/ipv4/tcp_slow_start_after_idle = 1\n/proc/sys/net/core/somaxconn = 128\n";
        let check = |_: &Path| coreline_tuning::report(&Facts::of(Snapshot::parse(host).unwrap(), "/data"));
        let mut nodes = Vec::from([1, 2, 3, 4].map(|id| node(id, Vec::new())));
        nodes[2].shards[0].cpu_wait = 0.4;
        let mut told = as_from_node(check(Path::new("/data")));
        told.iter_mut().for_each(|found| found.current.push('\u{1b}'));
        nodes[3].host_check = Some(told);
        let here = [1, 2].map(|node| NodeHere { node, data_dir: "/data".into() }).into();
        let sampled = Sampled { samples: Samples { nodes, missing: Vec::new() }, here, inexact: Vec::new(), ..Sampled::default() };
        let [waited, found, told, elsewhere] = &sentences(&sampled, &["network"], check)[..] else { panic!("four sentences") };
        assert_eq!(waited, "Node 3: shard 0 waited for its CPU 40 % of the time.");
        assert!(found.starts_with("Nodes 1") && found.contains("2 (this host): tcp_slow_start is 1"), "{found}");
        assert!(told.starts_with("Node 4: tcp_slow_start is 1") && !told.contains('\u{1b}'), "{told}");
        assert!(elsewhere.starts_with("Node 3: ") && elsewhere.contains("coreline-tune check"), "{elsewhere}");
        assert!(!sentences(&sampled, &["disk"], check).concat().contains("tcp_slow_start"));
    }
}
