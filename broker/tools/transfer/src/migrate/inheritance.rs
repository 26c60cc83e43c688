//! What becomes of the settings that the topics of a migration only inherit.

use std::collections::BTreeMap;

use coreline_client::metadata::Topic;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::{ClientError, Cluster};
use coreline_reports::now_ms;
use coreline_text::visible::harmless;

use super::migration::Migration;
use super::survey::Survey;
use crate::copy::trouble::{OnSide, Outcome};
use crate::defaults::{self, keys};
use crate::settings::{self, Settings, Values};
use crate::topics::{offsets, partitions};

/// The next step for topics that would keep less.
pub(crate) const REMEDY: &str =
    "change that default on the target, or add --pin-retention to give the topics the source's value as their own";

/// The source's defaults if they come along, which they do into a target that has only this migration's topics.
pub(super) fn coming(source: &mut Cluster, survey: &Survey, all: &BTreeMap<String, Settings>) -> Result<Option<Values>, ClientError> {
    let (ledger, ledger_name) = (&survey.ledger, survey.ledger.topic_name());
    let is_copy =
        |name: &String| survey.closed.contains_key(name) || *name == ledger_name || ledger.copies.iter().any(|copy| copy.name == *name);
    if survey.target.topics.iter().any(|topic| !topic.internal && !is_copy(&topic.name)) {
        return Ok(None);
    }
    let mut wanted = defaults::of_source(source)?;
    keys::widen(&mut wanted, &defaults::of_topics(all.values()));
    Ok(Some(wanted))
}

impl Migration<'_> {
    pub(super) fn bring_defaults(&mut self) -> Outcome<()> {
        let (source, target) = (&mut self.clusters.source, &mut self.clusters.target);
        let all = settings::read(source, &self.survey.names()).on_source()?;
        let Some(wanted) = coming(source, &self.survey, &all).on_source()? else { return Ok(()) };
        let mut changes = defaults::of_target(target).on_target()?.to_take(&wanted);
        let refused = defaults::apply(target, &mut changes, false).on_target()?;
        self.mirror.defaults.renew(target).on_target()?;
        for change in &changes {
            self.meter.end();
            note!("as on the source: {}", harmless(&change.to_string()));
        }
        refused.into_iter().for_each(|what| self.say_once(format!("not supported by the target: {what}")));
        Ok(())
    }
}

/// Those of these topics of a Coreline that begin with late records, which this `retention.ms` would delete at once as their own.
pub(super) fn lost_by_pin(source: &mut Cluster, topics: &[Topic], retention_ms: i64) -> Result<Vec<String>, ClientError> {
    let (all, limit_ms) = (partitions(topics), now_ms().saturating_sub(retention_ms).max(0));
    let (starts, ends) = (offsets(source, &all, EARLIEST, false)?, offsets(source, &all, LATEST, false)?);
    let (unexpired, arrivals) = (offsets(source, &all, limit_ms, false)?, source.arrivals(&starts));
    let is_lost = |partition: &_| {
        let kept_from = Some(unexpired[partition]).filter(|offset| *offset >= 0).unwrap_or(ends[partition]);
        // Only a whole segment goes, and one that was punctual is about to go on the source too.
        let is_late =
            |first: &coreline_client::offsets::OffsetAt| first.offset <= kept_from && first.timestamp - limit_ms > retention_ms / 100;
        kept_from > starts[partition] && arrivals.get(partition).is_none_or(is_late)
    };
    let mut names = Vec::from_iter(all.into_iter().filter(is_lost).map(|(name, _)| name));
    names.dedup();
    Ok(names)
}
