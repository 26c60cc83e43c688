//! `coreline tier claim`: tells a cluster that no other one uses its store, so that it may write there and remove objects.

use std::collections::BTreeSet;

use coreline_client::{Cluster, To};
use coreline_reports::failure::Failure;
use coreline_reports::tier::reports::{self, NO_TIERING, Reports};
use coreline_reports::tier::status::TierStatus;
use coreline_text::visible::harmless;
use coreline_tier::newer::Newer;
use coreline_tier::report::Question;

use crate::some_of;

/// What a claim is asked for.
#[derive(Clone, Copy, Debug)]
pub struct ClaimOptions {
    /// Take the store over, instead of only naming what would be lost.
    pub execute: bool,
    /// Take a store that has lost its packs.
    pub empty: bool,
    /// Remove the packs whose records this cluster lacks.
    pub discard_newer: bool,
}

/// Claims the store, and returns it as it was before.
pub fn claim(cluster: &mut Cluster, args: ClaimOptions) -> Result<TierStatus, Failure> {
    let reports = Reports::gather(cluster)?;
    let status = TierStatus::of(&reports);
    let Some(store) = &status.store else {
        return Err(Failure::Failed("there is no remote storage to claim: no node has remote.log.storage.url".into()));
    };
    let lost = match would_be_lost(cluster, &reports) {
        // The warnings below name an outage.
        Err(_) if !args.execute => Vec::new(),
        lost => lost?,
    };
    for Newer { topic, partition, tier_end, end, .. } in &lost {
        let offsets = format!("offsets {tier_end} to {}", end - 1);
        note!(
            "warning: remote storage has {offsets} of topic '{}' partition {partition}, which this cluster has not uploaded",
            harmless(topic)
        );
    }
    let topics = Vec::from_iter(lost.into_iter().map(|newer| newer.topic).collect::<BTreeSet<_>>());
    if args.execute && !topics.is_empty() {
        if !args.discard_newer {
            return Err(Failure::Failed(format!(
                "nothing was changed, because a claim would lose the newer records of {} and use their offsets again; copy them with \
                 `coreline tier restore {store} --topic NAME --as OTHER`, and then add --discard-newer",
                some_of(&topics)
            )));
        }
        reports::ask(cluster, &To::Any, &Question::DiscardNewer(topics))?;
    }
    if args.execute {
        let question = if args.empty || is_all_local(&reports) { Question::ClaimEmpty } else { Question::Claim };
        let (_, report) = reports::ask(cluster, &To::Any, &question)?;
        report.ok_or_else(|| Failure::Failed(NO_TIERING.into()))?;
    }
    Ok(status)
}

/// The partitions of which the store has records that a claim would give up.
fn would_be_lost(cluster: &mut Cluster, reports: &Reports) -> Result<Vec<Newer>, Failure> {
    let newer = reports::ask(cluster, &To::Any, &Question::Newer)?.1.unwrap_or_default().newer;
    let led = reports.led();
    let is_lost = |newer: &Newer| newer.would_be_lost(led.get(&(newer.topic.clone(), newer.partition)).map(|(_, row)| *row));
    Ok(newer.into_iter().filter(is_lost).collect())
}

/// True if something is uploaded, and the leaders still have all of it. An empty store then costs no record.
fn is_all_local(reports: &Reports) -> bool {
    let (topics, led) = (reports.topics(), reports.led());
    let entries = topics.values().flat_map(|topic| (0..).zip(&topic.entries).map(|(index, entry)| ((topic.name.clone(), index), entry)));
    let mut uploaded = entries.filter(|(_, entry)| entry.packs.is_some()).peekable();
    let sees_all = reports.given.iter().all(|report| !report.hides_topics);
    sees_all
        && uploaded.peek().is_some()
        && uploaded.all(|(name, _)| led.get(&name).is_some_and(|(_, row)| row.local_start <= row.log_start))
}
