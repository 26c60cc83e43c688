//! `Coverage`: whether the nodes' logs would have every slow request of some time, and why not. Pure.

use std::collections::BTreeSet;

use coreline_text::dates::show_time;

use super::Logs;
use super::log::{End, IN_FLIGHT_MS_MAX, NodeLog};
use crate::latency::show_us;

/// Unless the user names the delay, logs vouch for delays of this length.
const USUAL_DELAY_US: u64 = 100_000;

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// Why the logs may lack a request.
    pub(super) doubts: Vec<String>,
    /// The highest threshold of that time.
    pub(super) threshold_us: u64,
    /// The nodes that stopped soon afterwards.
    pub(super) stops: Vec<String>,
}

impl Coverage {
    /// For the requests that arrived in this time. `only` are the nodes that may have had them, if that is known.
    pub(super) fn of(logs: &Logs, time: (i64, i64), late_us: Option<u64>, only: Option<&[i32]>) -> Coverage {
        let periods = logs.nodes.iter().flat_map(|log| &log.periods).filter(|period| period.from_ms <= time.1);
        // A node that has joined since had no requests then, and one that has left has taken its log along.
        let mut needed: BTreeSet<i32> =
            only.map_or_else(|| periods.flat_map(|period| period.nodes.clone()).collect(), |only| only.iter().copied().collect());
        if needed.is_empty() {
            needed.extend(logs.nodes.iter().map(|log| log.node).chain(logs.missing.iter().map(|missing| missing.node)));
        }
        let mut all = Coverage { doubts: logs.unlogged.clone(), ..Coverage::default() };
        let mut too_coarse = None;
        for node in needed {
            let Some(log) = logs.nodes.iter().find(|log| log.node == node) else {
                let why =
                    logs.missing.iter().find(|missing| missing.node == node).map_or("it has left the cluster", |missing| &missing.why);
                all.doubts.push(format!("The log of node {node} is missing: {}.", why.trim_end_matches('.')));
                continue;
            };
            match walk(log, time) {
                Err(gap) => all.doubts.push(gap),
                Ok((threshold_us, stop_ms)) => {
                    all.threshold_us = all.threshold_us.max(threshold_us);
                    all.stops.extend(
                        stop_ms.map(|ms| format!("Node {node} stopped at {}; a client that needed it later had to wait.", show_time(ms))),
                    );
                    too_coarse = too_coarse.or((threshold_us > late_us.unwrap_or(USUAL_DELAY_US)).then_some((node, threshold_us)));
                }
            }
        }
        all.doubts.extend(too_coarse.map(|(node, us)| {
            let advice = if late_us.is_some() { "" } else { " If the delay was longer, name it with --late." };
            format!("Node {node} logged only requests of {} or longer then (slow.request.ms).{advice}", show_us(us))
        }));
        all
    }
}

/// The highest threshold and the time of a stop soon afterwards, or a sentence about the first gap.
fn walk(log: &NodeLog, (from_ms, until_ms): (i64, i64)) -> Result<(u64, Option<i64>), String> {
    let (node, mut reached_ms, mut threshold_us) = (log.node, from_ms, 0);
    for period in &log.periods {
        if !(period.from_ms..=period.until_ms).contains(&reached_ms) {
            continue;
        }
        let own_us = period.threshold_us.ok_or_else(|| format!("The log of node {node} was off then (slow.request.ms)."))?;
        (reached_ms, threshold_us) = (period.until_ms, threshold_us.max(own_us));
        match period.end {
            _ if reached_ms >= until_ms.saturating_add(IN_FLIGHT_MS_MAX) => return Ok((threshold_us, None)),
            End::Now => return Ok((threshold_us, None)),
            End::Stop if reached_ms >= until_ms => return Ok((threshold_us, Some(reached_ms))),
            End::Stop => return Err(format!("Node {node} was down from {} on.", show_time(reached_ms))),
            End::Next => {}
        }
    }
    Err(match log.begins_ms {
        Some(begins_ms) if begins_ms > from_ms => format!("The log of node {node} is complete only from {} on.", show_time(begins_ms)),
        _ => format!("The log of node {node} has a gap at {}: the node was down, it failed, or entries were lost.", show_time(reached_ms)),
    })
}
