//! Changes settings for `topic alter`, `config set` and `config unset`: says what differs, and deletes records only with `--execute`.

use clap::Args;
use coreline_text::figures::count;

use super::rows::{self, Change, ConfigRow, Effect, Resource};
use crate::client::many::Results;
use crate::client::{ClientError, Cluster};
use crate::out::harmless;
use crate::outcome::{Deletion, Difference, Outcome, further};

/// How far a change of settings may go.
#[derive(Args, Clone, Copy, Debug)]
pub struct Consent {
    /// Check the change without applying it.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Apply the change even if it deletes records, at once or within minutes. Not needed otherwise.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
}

/// Changes settings in a running cluster: of distinct topics, or of one resource of any kind.
pub(crate) fn in_cluster(cluster: &mut Cluster, resources: &[Resource], changes: &[Change], consent: Consent) -> Results<Outcome> {
    let effects = rows::preview(cluster, resources, changes);
    let present = further(resources, &effects, Result::is_ok, |valid| rows::describe_each(cluster, valid, None));
    let decided = Vec::from_iter(
        resources
            .iter()
            .zip(effects)
            .zip(present)
            .map(|((resource, effect), present)| decide(resource, changes, consent, effect?, present.transpose())),
    );
    let applied = further(resources, &decided, |one| matches!(one, Ok((_, true))), |due| rows::alter_each(cluster, due, changes, false));
    decided.into_iter().zip(applied).map(|(decided, applied)| applied.transpose().and(decided).map(|(outcome, _)| outcome)).collect()
}

/// The outcome of a valid change, and whether the change has to be applied for that.
fn decide(
    resource: &Resource,
    changes: &[Change],
    consent: Consent,
    effect: Option<Effect>,
    present: Result<Option<Vec<ConfigRow>>, ClientError>,
) -> Result<(Outcome, bool), ClientError> {
    let present = match present {
        // An ACL may allow the change and deny the look.
        Err(ClientError::Kafka { .. }) => None,
        rows => rows?,
    };
    // Brokers accept the removal of settings that do not exist, so a mistyped name would appear to work.
    let is_listed = |name: &String| present.as_ref().is_none_or(|rows| rows.iter().any(|row| row.name == *name));
    let is_unknown = |name: &String| !is_listed(name) && effect.as_ref().is_none_or(|effect| effect.unknown_names.contains(name));
    if matches!(resource, Resource::Topic(_) | Resource::Broker(_))
        && let Some((name, _)) = changes.iter().find(|(name, value)| value.is_none() && is_unknown(name))
    {
        let why = format!("there is no setting '{name}'");
        return Err(ClientError::kafka(40, Some(&why), format!("cannot change settings of {resource}")));
    }
    let differences = differences(resource, present.as_deref(), changes);
    if effect.is_none() && differences.iter().any(|one| one.setting.contains("retention.") || one.setting.ends_with("cleanup.policy")) {
        note!("this broker cannot tell whether the change deletes records");
    }
    // Also without a difference: setting the path of a certificate anew reloads it.
    Ok(conclude(resource, differences, &effect.unwrap_or_default(), consent))
}

/// The outcome of a change, and whether to apply it: only if the user's consent covers the effect.
pub(super) fn conclude(resource: &Resource, differences: Vec<Difference>, effect: &Effect, consent: Consent) -> (Outcome, bool) {
    let name = resource.kind_and_name().1;
    let Effect { records, unknown_partitions, later, topics, .. } = *effect;
    let deletes = (topics > 0).then_some(Deletion {
        records,
        at_once: effect.at_once.unwrap_or(records),
        later,
        unknown_partitions,
        topics,
        kept_ms: None,
    });
    for loss in &effect.losses {
        note!("the change {}", harmless(&loss.to_string()));
    }
    if topics > 1 {
        note!("in all, it deletes up to {records} records that could be counted, in {topics} topics");
    }
    if later > 0 && (topics > 0 || consent.dry_run) {
        let noun = if topics > 0 { "further record" } else { "record" };
        note!("later on, up to {} go sooner than before, as they reach the new limits", count(later as usize, noun));
    }
    let needs_consent = topics > 0 && !effect.is_only_sooner;
    if needs_consent && consent.dry_run {
        note!("to apply it, add --execute");
    } else if needs_consent && !consent.execute {
        let message = Some("nothing was changed, because deleted records cannot be brought back; add --execute to go on".to_owned());
        return (Outcome { message, changes: differences, deletes, ..Outcome::done(&name, "failed") }, false);
    }
    (Outcome { deletes, ..Outcome::of_changes(&name, differences, consent.dry_run) }, !consent.dry_run)
}

/// What these changes alter of the settings that the resource has itself. Without `present`, all of them count.
pub(super) fn differences(resource: &Resource, present: Option<&[ConfigRow]>, changes: &[Change]) -> Vec<Difference> {
    let own_source = if *resource == Resource::Brokers { "brokers" } else { resource.kind_and_name().0 };
    let of = |(name, new): &Change| {
        let rows = || present.into_iter().flatten().filter(|row| row.name == *name);
        let own = rows().find(|row| row.source == own_source);
        let is_same = match (own, new) {
            (Some(row), Some(new)) => row.value.as_ref().is_some_and(|old| is_same(row.kind, old, new)),
            (own, new) => present.is_some() && own.is_none() && new.is_none(),
        };
        let row = own.or_else(|| rows().next());
        let is_secret = row.map_or_else(|| name.contains("password") || name.contains("jaas"), |row| row.sensitive);
        let shown = |value: &String| if is_secret { "(hidden)".to_owned() } else { value.clone() };
        let old = row.and_then(|row| row.value.clone().or_else(|| (is_secret && own.is_some()).then(String::new)));
        let (old, new) = (old.as_ref().map(shown), new.as_ref().map(shown));
        (!is_same).then(|| Difference { setting: name.clone(), old, was_default: own.is_none(), new })
    };
    changes.iter().filter_map(of).collect()
}

/// Brokers store a value in their own spelling.
fn is_same(kind: &str, old: &str, new: &str) -> bool {
    let (old, new) = (old.trim(), new.trim());
    match kind {
        _ if old == new => true,
        "boolean" => old.eq_ignore_ascii_case(new),
        "list" => old.split(',').map(str::trim).eq(new.split(',').map(str::trim)),
        "int" | "short" | "long" => old.parse::<i64>().is_ok_and(|old| new.parse() == Ok(old)),
        "double" => old.parse::<f64>().is_ok_and(|old| new.parse::<f64>().is_ok_and(|new| old.total_cmp(&new).is_eq())),
        _ => false,
    }
}
