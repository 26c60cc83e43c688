//! Finds out what a cluster is, and takes it for a run.

use coreline_client::metadata::Metadata;
use coreline_client::{ClientError, Cluster, Settings};
use coreline_health::health::copies::{Cause, Hold, Pulse};
use coreline_health::health::standby::{Role, State, Undo};
use coreline_registry::Mode;
use coreline_reports::now_ms;
use coreline_wire::message::import::{CLIENT_ID, ClosedTopic, Control, LogState, Part, Run};
use coreline_wire::message::site::{Lineage, Origin};
use coreline_wire::message::standby::{Claim, Request, TOPIC, is_fallback};
use coreline_wire::{TopicId, TopicPartition};

use super::Options;
use super::roles::{self, Pair};
use crate::backup::group_offsets::OFFSETS_TOPIC;
use crate::copy::clusters::{Clusters, View};
use crate::copy::memo::{self, Memo};
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::import::Importer;
use crate::migrate::migration::TICK;
use crate::migrate::survey::{self, Survey};
use crate::migrate::{plan, protection, registry};
use crate::rules::protection::Guard;
use crate::selection::Selection;
use crate::topics::{self, id_of};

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
    let own = match cluster.look()? {
        Some(look) => look.own,
        None if cluster.can_import()? => topics::closed(cluster)?.into_iter().find(|topic| topic.name == TOPIC),
        None => None,
    };
    // A role that is taken for the default could have the site copied over.
    if own.as_ref().is_some_and(|own| Memo::of(own).standby.is_none()) {
        let why = format!("the note of topic '{TOPIC}' cannot be read; use the command of the release that has written it");
        return Err(ClientError::Protocol { at: cluster.address(), why });
    }
    Ok(own)
}

/// The closed topics of a standby, without its own and its fallbacks.
pub(super) fn copies(cluster: &mut Cluster) -> Result<Vec<ClosedTopic>, ClientError> {
    Ok(topics::closed(cluster)?.into_iter().filter(|topic| topic.name != TOPIC && !is_fallback(&topic.name)).collect())
}

/// Of a topic from [`own_topic`].
pub(super) fn state(own: &ClosedTopic) -> State {
    Memo::of(own).standby.unwrap_or_default()
}

pub(super) fn role(own: Option<&ClosedTopic>) -> Role {
    own.map_or(Role::Live, |own| state(own).role())
}

/// That of the records which a site has. A copy has that of its source.
pub(super) fn lineage(view: &View) -> Option<Lineage> {
    let own = match view.look.as_ref().map(|look| &look.site.origin) {
        Some(Origin::Promoted(promotion)) => Some(promotion.lineage),
        Some(Origin::Founded) => view.site.map(|id| Lineage { id, promotions: 0 }),
        // Kafka is never promoted.
        None if view.site.is_none() => Some(Lineage { id: 0, promotions: 0 }),
        Some(Origin::Uncounted) | None => None,
    };
    match view.own().map(state) {
        Some(state) if matches!(state.role(), Role::Standby | Role::Promoting) => state.lineage,
        _ => own,
    }
}

/// Of the target and the source, as they were last asked.
pub(super) fn pair([theirs, ours]: &[View; 2]) -> Pair {
    let role_here = role(ours.own());
    let (order, is_counted) = roles::order(role_here, [lineage(ours), lineage(theirs)], [&ours.metadata, &theirs.metadata]);
    let is_source = ours.own().is_some_and(|own| is_source(own, ours, theirs));
    Pair { ours: role_here, theirs: role(theirs.own()), order, is_counted, is_source }
}

/// Kafka has no id beside that of its cluster, which it keeps when it is formatted anew. So one of the known topics must be there.
fn is_source(own: &ClosedTopic, ours: &View, theirs: &View) -> bool {
    let (state, ids) = (state(own), Vec::from_iter(theirs.metadata.topics.iter().map(id_of)));
    let mut known = ours.closed.iter().filter(|copy| copy.id != own.id).map(|copy| copy.id).chain(state.anchor).peekable();
    let is_same =
        if state.site.is_some() { state.site == theirs.site } else { known.peek().is_none() || known.any(|id| ids.contains(&id)) };
    is_same && own.state.source == survey::label(&theirs.metadata, true)
}

/// See [`State::anchor`].
pub(super) fn anchor(source: &Metadata) -> Option<TopicId> {
    source.topic(OFFSETS_TOPIC).map(id_of)
}

/// Connects to both sites, checks the rights, and surveys them. Changes nothing.
pub(super) fn open(args: &Options, from: &Settings, to: &Settings) -> Outcome<(Clusters, Survey)> {
    let (source, mut target) = (connect(from).on_source()?, connect(to).on_target()?);
    if !is_capable(&mut target).on_target()? {
        return Err(Trouble::failed("only a Coreline whose nodes all have release 0.3.0 or a later one can be a standby"));
    }
    let mut clusters =
        Clusters { source, target, selection: Selection::new(&[], &[])?, from: from.clone(), is_standby: true, views: Default::default() };
    plan::check_rights(&args.copy, &mut clusters, false)?;
    // A cluster draws its range of producer ids for the first one that it hands out, and is known by that range.
    plan::producers(&args.copy, &mut clusters.source)?;
    let survey = clusters.survey()?;
    Ok((clusters, survey))
}

/// Fails if the standby would show everybody what the source protects, even once it follows the mode of authorization.
pub(super) fn check_protection(args: &Options, clusters: &mut Clusters) -> Outcome<()> {
    check_protected(args, clusters, super::mode::can_enforce)
}

/// The same for a standby that enforces ACLs by now, or of which `will_enforce` says so.
pub(super) fn check_protected(args: &Options, clusters: &mut Clusters, will_enforce: fn(&mut Clusters) -> Outcome<bool>) -> Outcome<()> {
    if args.copy.without_acls || protection::guarded(&mut clusters.source, Vec::new()).on_source()?.is_none() {
        return Ok(());
    }
    let (source, target) = (Guard::read(&mut clusters.source).on_source()?, Guard::read(&mut clusters.target).on_target()?);
    let why = match target.protection.is_enforced {
        false if will_enforce(clusters)? => return Ok(()),
        false => {
            "the source enforces ACLs and the standby does not, where this command would lose its rights: log in there as an administrator, \
             so that it can run `coreline acl mode on`"
        }
        true if target.is_open(crate::UNUSED_NAME) && !source.is_open(crate::UNUSED_NAME) => {
            "only the standby lets everybody use a topic without ACLs: set its allow.everyone.if.no.acl.found to false"
        }
        true => return Ok(()),
    };
    Err(Trouble::failed(format!("{why}, or add --without-acls")))
}

/// Gives the target this role towards the source, in a new run.
pub(super) fn take(clusters: &mut Clusters, survey: &Survey, claim: Claim, role: Role) -> Outcome<ClosedTopic> {
    let [theirs, ours] = &clusters.views;
    let old = ours.own().map(Memo::of).unwrap_or_default();
    let (mut state, mut lineage) = (old.standby.clone().unwrap_or_default(), lineage(theirs));
    if role == Role::Rejoining {
        let was = ours.own().map_or(Undo::Live, |own| Undo::Locked(own.state.source.clone(), own.state.note.clone()));
        // A rejoin replaces the recovery point.
        state = State { undo: if state.role() == role { state.undo } else { Some(was) }, ..State::default() };
    }
    // The other site is about to be promoted, so a takeover here has to count beyond that.
    lineage.iter_mut().for_each(|lineage| lineage.promotions += u32::from(role == Role::Switching));
    let state = State { site: survey.site, anchor: anchor(&survey.source).or(state.anchor), lineage, has_forks: false, ..state };
    let memo = Memo {
        from: clusters.from.brokers.clone(),
        protection: memo::protection(&clusters.from),
        standby: Some(state.with_role(role)),
        ..old
    };
    take_with(&mut clusters.target, claim, &survey.label, memo)
}

/// The claim on a site in any state. A live one must not have been promoted since it was asked.
pub(super) fn lock(ours: &View) -> Claim {
    match ours.look.as_ref().filter(|look| look.own.is_none()) {
        Some(look) => Claim::Live { promotions: look.site.promotions(), now_ms: 0 },
        None => Claim::Lock { now_ms: 0 },
    }
}

pub(super) fn take_with(target: &mut Cluster, claim: Claim, label: &str, memo: Memo) -> Outcome<ClosedTopic> {
    let note = Memo { is_running: true, pulse: Some(Pulse { at_ms: now_ms(), hold: None }), ..memo }.note();
    let taken = target.import_control(&Control::Standby(Request::Take { claim, source: label.to_owned(), note })).on_target()?;
    taken.topics.into_iter().next().ok_or_else(|| Trouble::failed("target: its answer lacks the standby's own topic"))
}

/// Takes a standby from whichever command has it. Fails if it is none any more.
pub(super) fn seize(standby: &mut Cluster, role: Role) -> Outcome<ClosedTopic> {
    let mut outcome = Err(Trouble::Replaced);
    // Only a change of hands at this very moment, or a node that lags, makes it fail.
    for _ in 0..SEIZURES_MAX {
        let own = own_topic(standby).on_target()?.ok_or(Trouble::Replaced)?;
        let memo = Memo { standby: Some(state(&own).with_role(role)), ..Memo::of(&own) };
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

/// Changes the state of a site that the run of `own` has.
pub(super) fn restate(target: &mut Cluster, own: &mut ClosedTopic, change: impl Fn(State) -> State) -> Outcome<()> {
    note(target, own.state.run, std::slice::from_mut(own), |own| Memo { standby: Some(change(state(own))), ..Memo::of(own) })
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
    let mut states = Importer::knowing(run, topics).append(cluster, parts.collect())?.into_iter();
    Ok(topics.iter().map(|topic| states.by_ref().take(topic.leaders.len()).collect()).collect())
}

/// The same by partition, without those that have no leader.
pub(super) fn led_logs(cluster: &mut Cluster, run: Run, topics: &[ClosedTopic]) -> Result<Vec<Vec<(i32, LogState)>>, ClientError> {
    let led = |topic: &ClosedTopic| Vec::from_iter((0..).zip(&topic.leaders).filter(|(_, (node, _))| *node >= 0).map(|(index, _)| index));
    let question = |topic, partition| Part { partition: TopicPartition { topic, partition }, ..Part::default() };
    let parts = topics.iter().flat_map(|topic| led(topic).into_iter().map(move |index| question(topic.id, index)));
    let mut states = Importer::knowing(run, topics).append(cluster, parts.collect())?.into_iter();
    Ok(topics.iter().map(|topic| led(topic).into_iter().zip(states.by_ref()).collect()).collect())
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
