//! `coreline cluster nodes`, `drain` and `resume`: the state of each node, and keeping leaders off one.

use std::collections::{BTreeMap, BTreeSet};

use coreline_reports::cluster::nodes::{NodeRow, read};
use coreline_reports::cluster::quorum;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;

use super::state::{self, DRAINED, DRAINED_NOW, Placed, State, some_of};
use super::wait::Wait;
use crate::client::{ClientError, Partition, To};
use crate::config::rows::{self, Resource};
use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::out::Row;
use crate::outcome::{Outcome, report};
use crate::remote::Session;

impl Row for NodeRow {
    const HEAD: &'static [&'static str] =
        &["ID", "ADDRESS", "RACK", "STATE", "QUORUM", "LEADERS", "REPLICAS", "OUT-OF-SYNC", "SIZE", "METADATA-LAG"];
    fn cells(&self) -> Vec<String> {
        let state =
            [Some(self.state), self.drained.then_some("drained"), self.leaving.then_some("leaving"), self.disk_full.then_some("full")];
        let state = Vec::from_iter(state.into_iter().flatten());
        let NodeRow { id, address, rack, quorum, leaders, replicas, out_of_sync, bytes, metadata_lag, .. } = self;
        cells![id, address, rack, state, quorum, leaders, replicas, out_of_sync, bytes.map(show_bytes), metadata_lag]
    }
}

/// Lists the nodes.
pub(crate) fn nodes(session: &mut Session) -> Result<(), Failure> {
    session.out.rows(&read(&mut session.cluster)?.0)
}

/// Sets or removes switches of a node. The request goes to any node, since that one may be down.
pub(crate) fn switch(session: &mut Session, state: &State, id: i32, keys: &[&str], on: bool) -> Result<(), Failure> {
    state::named_node(state, id)?;
    // Kafka would store the unknown setting and do nothing.
    if !state.is_coreline {
        return Err(Failure::Failed("only a Coreline cluster can drain and decommission nodes".into()));
    }
    let changes = Vec::from_iter(keys.iter().map(|key| (key.to_string(), on.then(|| "true".to_string()))));
    let make = |_| IncrementalAlterConfigsRequest::default().with_resources(vec![rows::changes(&Resource::Broker(id), &changes)]);
    Ok(session.cluster.ask(&To::Any, make, |answer| {
        answer
            .responses
            .iter()
            .try_for_each(|result| ClientError::check(result.error_code, result.error_message.as_deref(), || format!("node {id}")))
    })?)
}

/// Drains a node. Succeeds only when stopping it harms no client, so that `drain N && stop` is safe.
pub(crate) fn drain(session: &mut Session, id: i32, is_at_once: bool) -> Result<(), Failure> {
    let state = state::read_whole(&mut session.cluster)?;
    switch(session, &state, id, if is_at_once { &[DRAINED, DRAINED_NOW] } else { &[DRAINED] }, true)?;
    let led: Vec<&Placed> = state.partitions.iter().filter(|p| p.leader == Some(id) && p.in_sync.len() > 1).collect();
    if is_at_once && !led.is_empty() {
        note!(
            "node {id} is not asked: of {}, records with acks=1 that only it has go to its lost/tails/, and those with acks=0 are lost; none with acks=all",
            some_of(&led)
        );
    }
    let held = Vec::from_iter(state.partitions.iter().filter(|p| p.is_on(id)));
    let min_isr = state::min_isr(&mut session.cluster, &held)?;
    let min_racks = state::setting(&mut session.cluster, &held, "min.insync.racks")?;
    let mut wait = Wait::at_most(Some(session.cluster.timeout()));
    loop {
        let state = state::read(&mut session.cluster)?;
        let voters = session.cluster.retry(quorum::read)?.voters();
        let harm = harm_to_racks(&state, id, &min_racks).or_else(|| harm_of_stopping(&state, id, &min_isr, &voters));
        let Some((harm, may_pass)) = harm else { break };
        if !may_pass || wait.pause(&harm).is_err() {
            let still_leads = state.partitions.iter().any(|p| p.leader == Some(id) && p.in_sync.len() > 1);
            let way_on =
                if still_leads && may_pass && !is_at_once { ". If it is sick, --now moves its leaders without its help" } else { "" };
            return Err(Failure::Failed(format!(
                "do not stop node {id} yet: {harm}. It stays drained until `coreline cluster resume {id}`{way_on}"
            )));
        }
    }
    if let Some(other) = state.nodes.iter().find(|node| node.id != id && node.drained && !node.fenced) {
        note!("node {} is drained too, and this check counts on it: stop only one of them at a time", other.id);
    }
    report(&mut session.out, "node", &[Outcome::done(&id.to_string(), "drained, safe to stop")])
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

/// Lets a drained node lead again.
pub(crate) fn resume(session: &mut Session, id: i32) -> Result<(), Failure> {
    let state = state::read(&mut session.cluster)?;
    if state::named_node(&state, id)?.leaving {
        return Err(Failure::Failed(format!("node {id} is being decommissioned; `coreline cluster decommission {id} --cancel` ends that")));
    }
    switch(session, &state, id, &[DRAINED, DRAINED_NOW], false)?;
    let status = if state::named_node(&state, id)?.drained { "resumed" } else { "not drained" };
    report(&mut session.out, "node", &[Outcome::done(&id.to_string(), status)])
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
