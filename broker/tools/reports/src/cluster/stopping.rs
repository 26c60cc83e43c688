//! Whether a node may be stopped: what its partitions and the metadata quorum would lack without it.

use std::collections::{BTreeMap, BTreeSet};

use super::quorum;
use super::state::{self, Placed, State, some_of};
use crate::client::{ClientError, Cluster, Partition};

/// `min.insync.replicas` and `min.insync.racks` of a node's partitions.
pub struct Minimums {
    replicas: BTreeMap<Partition, usize>,
    racks: BTreeMap<String, String>,
}

impl Minimums {
    /// Asks the cluster. The state must have all partitions.
    pub fn read(cluster: &mut Cluster, state: &State, id: i32) -> Result<Minimums, ClientError> {
        let held = Vec::from_iter(state.partitions.iter().filter(|p| p.is_on(id)));
        Ok(Minimums { replicas: state::min_isr(cluster, &held)?, racks: state::setting(cluster, &held, "min.insync.racks")? })
    }

    /// The harm of stopping the node now, and whether waiting may help; `None` if it is safe.
    pub fn harm(&self, cluster: &mut Cluster, state: &State, id: i32) -> Result<Option<(String, bool)>, ClientError> {
        let voters = cluster.retry(quorum::read)?.voters();
        Ok(harm_to_racks(state, id, &self.racks).or_else(|| harm_of_stopping(state, id, &self.replicas, &voters)))
    }
}

/// The warning for a node that is safe to stop only while another drained one runs.
pub fn other_drained(state: &State, id: i32) -> Option<String> {
    let other = state.nodes.iter().find(|node| node.id != id && node.drained && !node.fenced)?;
    Some(format!("node {} is drained too, and this check counts on it: stop only one of them at a time", other.id))
}

/// What stopping a node would do, and whether waiting may help.
fn harm_of_stopping(state: &State, id: i32, min_isr: &BTreeMap<Partition, usize>, voters: &[i32]) -> Option<(String, bool)> {
    let select =
        |test: &dyn Fn(&Placed) -> bool| state.partitions.iter().filter(|p| p.in_sync.contains(&id) && test(p)).collect::<Vec<_>>();
    let min = |p: &Placed| min_isr.get(&p.name).copied().unwrap_or(1);
    let needs_all = select(&|p| p.replicas.len() <= min(p) && p.moving_to.is_none());
    let short = select(&|p| p.in_sync.len() <= min(p));
    // Where all replicas are drained, the lead moves when the node stops.
    let is_welcome = |other: &i32| state.find(*other).is_some_and(|node| node.id != id && !node.drained && !node.leaving && !node.full);
    let led = select(&|p| p.leader == Some(id) && p.in_sync.iter().any(is_welcome));
    let other_voters = voters.iter().filter(|voter| **voter != id && state.is_live(**voter)).count();
    if !needs_all.is_empty() {
        Some((format!("{} cannot do without it; `coreline topic replicas` adds replicas", some_of(&needs_all)), false))
    } else if !short.is_empty() {
        Some((format!("{} would have too few replicas in sync; see `coreline cluster health`", some_of(&short)), true))
    } else if !led.is_empty() {
        Some((format!("it still leads {}", some_of(&led)), true))
    } else {
        (other_voters * 2 <= voters.len()).then(|| ("the metadata quorum would have no majority".to_string(), state.nodes.len() > 2))
    }
}

/// The same for `min.insync.racks`, which is given by topic.
fn harm_to_racks(state: &State, id: i32, min_racks: &BTreeMap<String, String>) -> Option<(String, bool)> {
    let are_too_few = |p: &Placed, nodes: &[i32]| {
        let racks = nodes.iter().filter(|other| **other != id).filter_map(|other| state.find(*other)?.rack.as_ref());
        let min: usize = min_racks.get(&p.name.0).and_then(|min| min.parse().ok()).unwrap_or(1);
        min > 1 && p.in_sync.contains(&id) && BTreeSet::from_iter(racks).len() < min
    };
    let needs_it = Vec::from_iter(state.partitions.iter().filter(|p| are_too_few(p, p.target())));
    let short = Vec::from_iter(state.partitions.iter().filter(|p| are_too_few(p, &p.in_sync)));
    if !needs_it.is_empty() {
        let next = "add a replica there with `coreline topic replicas`, or lower that setting";
        return Some((
            format!(
                "it is the only replica in its rack of {}, and min.insync.racks needs that, so it stays in the ISR; {next}",
                some_of(&needs_it)
            ),
            false,
        ));
    }
    (!short.is_empty()).then(|| (format!("{} would have too few racks in sync; see `coreline cluster health`", some_of(&short)), true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_stop_only_if_partitions_and_quorum_do_without_it() {
        let mut state = State::sample(&["", "", ""], &[&[1, 2, 3], &[3]]);
        let min_isr = BTreeMap::from([(("t".to_string(), 0), 2)]);
        let harm =
            |state: &State, id, voters: &[i32]| harm_of_stopping(state, id, &min_isr, voters).map(|(harm, _)| harm).unwrap_or_default();
        assert_eq!(harm(&state, 2, &[1, 2, 3]), "");
        assert!(harm(&state, 1, &[1, 2, 3]).starts_with("it still leads 1 partition (t:0)"));
        assert!(harm(&state, 3, &[1, 2, 3]).starts_with("1 partition (t:1) cannot do without it"));
        assert!(harm(&state, 2, &[2]).contains("no majority"));
        state.partitions[0].in_sync = vec![1, 2];
        assert!(harm(&state, 2, &[1, 2, 3]).contains("too few replicas in sync"));
    }

    #[test]
    fn the_last_replica_of_a_rack_that_is_needed_may_not_stop() {
        let mut state = State::sample(&["a", "a", "b", "b"], &[&[1, 2, 3], &[1, 2, 3, 4]]);
        let min_racks = BTreeMap::from([("t".to_owned(), "2".to_owned())]);
        let may_pass = |state: &State, id| harm_to_racks(state, id, &min_racks).map(|(_, may_pass)| may_pass);
        assert_eq!([1, 3, 4].map(|id| may_pass(&state, id)), [None, Some(false), None]);
        state.partitions[1].in_sync = vec![1, 2, 4];
        assert_eq!((may_pass(&state, 4), harm_to_racks(&state, 4, &BTreeMap::new())), (Some(true), None));
    }
}
