//! `coreline cluster nodes`, `drain` and `resume`: the state of each node, and keeping leaders off one.

use coreline_reports::cluster::nodes::{NodeRow, read};
use coreline_reports::cluster::stopping::{Minimums, other_drained};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;

use super::state::{self, DRAINED, DRAINED_NOW, Placed, State, some_of};
use super::wait::Wait;
use crate::client::{ClientError, To};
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
    let minimums = Minimums::read(&mut session.cluster, &state, id)?;
    let mut wait = Wait::at_most(Some(session.cluster.timeout()));
    loop {
        let state = state::read(&mut session.cluster)?;
        let Some((harm, may_pass)) = minimums.harm(&mut session.cluster, &state, id)? else { break };
        if !may_pass || wait.pause(&harm).is_err() {
            let still_leads = state.partitions.iter().any(|p| p.leader == Some(id) && p.in_sync.len() > 1);
            let way_on =
                if still_leads && may_pass && !is_at_once { ". If it is sick, --now moves its leaders without its help" } else { "" };
            return Err(Failure::Failed(format!(
                "do not stop node {id} yet: {harm}. It stays drained until `coreline cluster resume {id}`{way_on}"
            )));
        }
    }
    if let Some(warning) = other_drained(&state, id) {
        note!("{warning}");
    }
    report(&mut session.out, "node", &[Outcome::done(&id.to_string(), "drained, safe to stop")])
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
