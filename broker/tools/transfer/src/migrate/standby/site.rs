//! Finds out whether a cluster is a standby, takes it for a run, and begins the copy in that run.

use coreline_client::{ClientError, Cluster, Settings};
use coreline_health::health::copies::{Cause, Hold, Pulse};
use coreline_registry::Mode;
use coreline_reports::now_ms;
use coreline_text::visible::harmless;
use coreline_wire::TopicPartition;
use coreline_wire::message::import::{CLIENT_ID, ClosedTopic, Control, LogState, Part, Run};
use coreline_wire::message::standby::{Claim, Request, TOPIC, is_fallback};

use super::upkeep::Upkeep;
use super::{Options, Role, Step};
use crate::import::Importer;
use crate::migrate::memo::{self, Memo};
use crate::migrate::migration::{Migration, TICK};
use crate::migrate::registry::{self, Follower};
use crate::migrate::survey::{Clusters, Survey};
use crate::migrate::trouble::{OnSide, Outcome, Trouble};
use crate::migrate::{plan, protection};
use crate::rules::protection::Guard;
use crate::selection::Selection;
use crate::topics;

const SEIZURES_MAX: usize = 10;
/// Notes in one request.
const NOTES_AT_ONCE: usize = 1_000;

pub(super) fn connect(settings: &Settings) -> Result<Cluster, ClientError> {
    Cluster::connect(Settings { client_id: CLIENT_ID.to_owned(), ..settings.clone() })
}

/// Whether a cluster is a Coreline that can be a standby, and has what its standby asks for.
pub(super) fn is_capable(cluster: &mut Cluster) -> Result<bool, ClientError> {
    Ok(cluster.can_import()? && cluster.has_feature("safety.version")?)
}

/// `None` unless the cluster is a standby.
pub(super) fn own_topic(cluster: &mut Cluster) -> Result<Option<ClosedTopic>, ClientError> {
    let closed = if cluster.can_import()? { topics::closed(cluster)? } else { Vec::new() };
    Ok(closed.into_iter().find(|topic| topic.name == TOPIC))
}

/// The closed topics of a standby, without its own and its fallbacks.
pub(super) fn copies(cluster: &mut Cluster) -> Result<Vec<ClosedTopic>, ClientError> {
    Ok(topics::closed(cluster)?.into_iter().filter(|topic| topic.name != TOPIC && !is_fallback(&topic.name)).collect())
}

pub(super) fn role(own: &ClosedTopic) -> Role {
    Memo::of(own).standby.unwrap_or_default()
}

/// Connects to both sites, checks the rights, and surveys them. Changes nothing.
pub(super) fn open(args: &Options, from: &Settings, to: &Settings) -> Outcome<(Clusters, Survey)> {
    let (source, mut target) = (connect(from).on_source()?, connect(to).on_target()?);
    if !is_capable(&mut target).on_target()? {
        return Err(Trouble::failed("only a Coreline whose nodes all have release 0.3.0 or a later one can be a standby"));
    }
    let mut clusters = Clusters { source, target, selection: Selection::new(&[], &[])?, from: from.clone(), is_standby: true };
    plan::check_rights(&args.copy, &mut clusters, false)?;
    // A cluster draws its range of producer ids for the first one that it hands out, and is known by that range.
    plan::producers(&args.copy, &mut clusters.source)?;
    let survey = clusters.survey()?;
    Ok((clusters, survey))
}

/// Fails if the standby would show everybody what the source protects.
pub(super) fn check_protection(args: &Options, clusters: &mut Clusters) -> Outcome<()> {
    if args.copy.without_acls || protection::guarded(&mut clusters.source, Vec::new()).on_source()?.is_none() {
        return Ok(());
    }
    let (source, target) = (Guard::read(&mut clusters.source).on_source()?, Guard::read(&mut clusters.target).on_target()?);
    let why = match target.protection.is_enforced {
        false => "the source enforces ACLs and the standby does not: run `coreline acl mode on` there",
        true if target.is_open(crate::UNUSED_NAME) && !source.is_open(crate::UNUSED_NAME) => {
            "only the standby lets everybody use a topic without ACLs: set its allow.everyone.if.no.acl.found to false"
        }
        true => return Ok(()),
    };
    Err(Trouble::failed(format!("{why}, or add --without-acls")))
}

/// Fails unless the source is the cluster that the standby has copied so far.
pub(super) fn check_source(own: &ClosedTopic, survey: &Survey) -> Outcome<()> {
    if own.state.source == survey.label && role(own).site.is_none_or(|site| Some(site) == survey.site) {
        return Ok(());
    }
    Err(Trouble::failed(
        "the source is not the cluster that this standby has copied, so nothing is changed: if that is lost, run `coreline standby \
         promote --source-lost`; to follow this one instead, run `coreline standby rejoin`",
    ))
}

/// Makes the target a standby of the source in a new run. `before` is its own topic so far.
pub(super) fn take(
    clusters: &mut Clusters,
    survey: &Survey,
    claim: Claim,
    before: Option<&ClosedTopic>,
    step: Option<Step>,
) -> Outcome<ClosedTopic> {
    let old = before.map(Memo::of).unwrap_or_default();
    // A rejoin replaces the recovery point.
    let point_ms = old.standby.as_ref().filter(|_| step != Some(Step::Rejoin)).map_or(0, |role| role.point_ms);
    let memo = Memo {
        from: clusters.from.brokers.clone(),
        protection: memo::protection(&clusters.from),
        standby: Some(Role { site: survey.site, step, point_ms, has_forks: false }),
        ..old
    };
    take_with(&mut clusters.target, claim, &survey.label, memo)
}

fn take_with(target: &mut Cluster, claim: Claim, label: &str, memo: Memo) -> Outcome<ClosedTopic> {
    let note = Memo { is_running: true, pulse: Some(Pulse { at_ms: now_ms(), hold: None }), ..memo }.note();
    let taken = target.import_control(&Control::Standby(Request::Take { claim, source: label.to_owned(), note })).on_target()?;
    taken.topics.into_iter().next().ok_or_else(|| Trouble::failed("target: its answer lacks the standby's own topic"))
}

/// Takes a standby from whichever command has it. Fails if it is none any more.
pub(super) fn seize(standby: &mut Cluster, step: Option<Step>) -> Outcome<ClosedTopic> {
    let mut outcome = Err(Trouble::Replaced);
    // Only a change of hands at this very moment, or a node that lags, makes it fail.
    for _ in 0..SEIZURES_MAX {
        let own = own_topic(standby).on_target()?.ok_or(Trouble::Replaced)?;
        let memo = Memo { standby: Some(Role { step, ..role(&own) }), ..Memo::of(&own) };
        outcome = take_with(standby, Claim::Run(own.state.run), &own.state.source, memo);
        if !matches!(outcome, Err(Trouble::Replaced)) {
            break;
        }
        crate::pause(TICK);
    }
    outcome
}

/// Makes the registry refuse its clients, and take the source's ids.
pub(super) fn lock_schemas(cluster: &mut Cluster) -> Outcome<()> {
    if cluster.has_schemas().on_target()? {
        cluster.schemas().set_mode(None, Mode::Import, true).map_err(registry::of_target)?;
    }
    Ok(())
}

/// Replaces the notes of these topics with the memos that `change` makes of them.
pub(super) fn note(target: &mut Cluster, run: Run, topics: &mut [ClosedTopic], change: impl Fn(&ClosedTopic) -> Memo) -> Outcome<()> {
    for some in topics.chunks_mut(NOTES_AT_ONCE) {
        some.iter_mut().for_each(|topic| topic.state.note = change(topic).note());
        let notes = some.iter().map(|topic| (topic.id, topic.state.note.clone())).collect();
        target.import_control(&Control::Note { run, notes }).on_target()?;
    }
    Ok(())
}

/// The memo of a topic that is a copy from now on. It has to be compared with the source only if it had doubts before.
pub(super) fn as_copy(topic: &ClosedTopic) -> Memo {
    Memo { has_doubts: Some(Memo::of(topic).has_doubts == Some(true)), ..Memo::default() }
}

/// The logs of these topics, in their order, once their leaders obey the run and have committed all records.
pub(super) fn logs(cluster: &mut Cluster, run: Run, topics: &[ClosedTopic]) -> Result<Vec<Vec<LogState>>, ClientError> {
    let question = |topic, partition| Part { partition: TopicPartition { topic, partition }, ..Part::default() };
    let parts = topics.iter().flat_map(|topic| (0..topic.leaders.len() as i32).map(move |index| question(topic.id, index)));
    let mut states = Importer::new(run).append(cluster, parts.collect())?.into_iter();
    Ok(topics.iter().map(|topic| states.by_ref().take(topic.leaders.len()).collect()).collect())
}

/// Begins to copy in the run of `own`, which the caller has taken.
pub(super) fn start<'a>(args: &'a Options, mut clusters: Clusters, own: &ClosedTopic) -> Outcome<Migration<'a>> {
    let registry = Follower::for_standby(&args.copy, &mut clusters)?;
    let (upkeep, survey) = (Upkeep::new(args, &mut clusters, own)?, clusters.survey()?);
    let mut migration = Migration::begin(&args.copy, clusters, survey, true, Some(upkeep))?;
    migration.registry = registry;
    Ok(migration)
}

/// Tells another command that it need not wait for this one.
pub(super) fn leave(mut migration: Migration<'_>) {
    // After Ctrl-C, this request gets a few seconds.
    migration.clusters.from.stop.finish_first();
    migration.meter.end();
    let Some(mut carrier) = migration.bulletin.carrier().take() else { return };
    (carrier.memo.is_running, carrier.memo.copied_ms) = (false, Some(migration.copier.board().look().0));
    let note = Control::Note { run: carrier.run, notes: vec![(carrier.topic, carrier.memo.note())] };
    if let Err(trouble @ (Trouble::Passing(_) | Trouble::Final(_))) = migration.clusters.target.import_control(&note).on_target() {
        note!("another `coreline standby follow` will take over only after a few seconds: {}", harmless(&trouble.to_string()));
    }
}

/// Puts the reason for which nobody copies into the standby's note, and fails with it.
pub(super) fn tell_refusal(target: &mut Cluster, own: &ClosedTopic, trouble: Trouble) -> Outcome<()> {
    if let Trouble::Final(_) = trouble {
        let pulse = Some(Pulse { at_ms: now_ms(), hold: Some(Hold { cause: Cause::Refusal, why: trouble.to_string() }) });
        let note = Memo { is_running: false, pulse, ..Memo::of(own) }.note();
        target.import_control(&Control::Note { run: own.state.run, notes: vec![(own.id, note)] }).on_target()?;
    }
    Err(trouble)
}
