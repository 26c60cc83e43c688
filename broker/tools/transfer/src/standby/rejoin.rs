//! `coreline standby rejoin`: makes a cluster with a past the standby of the live site, and keeps what only it has in `lost/tails/`.
//!
//! A topic is cut back to what both sites have, and goes on from there. Where that cannot be, its copy is made anew.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::metadata::Topic;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::world;
use coreline_client::{ClientError, Cluster, Settings, named};
use coreline_health::health::standby::{Role, State, Undo};
use coreline_registry::Mode;
use coreline_reports::now_ms;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::TopicId;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, LogState, NewTopic};
use coreline_wire::message::site::{Lineage, Promotion};
use coreline_wire::message::standby::{Claim, TailKind};

use super::cutback::{self, Cutback};
use super::divergence::{self, Divergence, Live, Ours};
use super::following::Following;
use super::point::Point;
use super::roles::{Change, Order};
use super::{Options, Report, are_kin, deletions, failover, fallback, site, surplus, switch};
use crate::copy::clusters::Clusters;
use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups::Groups;
use crate::migrate::plan;
use crate::migrate::survey::Survey;
use crate::migrate::verify::may_have_expired;
use crate::planted::Fault;
use crate::topics::{self, id_of, offsets, partitions};
use crate::{groups, settings, some_of};

/// Asks ListOffsets for the last offset in tiered storage (KIP-1005).
const LATEST_TIERED: i64 = -5;
/// Most partitions that a warning names.
const NAMED_MAX: usize = 10;

/// What becomes of the old site's topics.
#[derive(Default)]
struct Plan {
    cutbacks: Vec<Cutback>,
    /// By name, the id of each topic and the ends of what both sites have.
    common: BTreeMap<String, (TopicId, Vec<i64>)>,
    /// The topics whose logs the live site continues.
    continued: BTreeSet<String>,
    /// Those that it has too, and that cannot go on.
    anew: Vec<String>,
    /// Those that it lacks.
    removed: Vec<String>,
    /// The compacted ones that are cut. Their cut records may have replaced some that the live site still has.
    doubted: BTreeSet<String>,
    /// The offsets that only this site had, and that it has deleted.
    deleted: Vec<String>,
}

pub(super) fn run(args: &Options, from: &Settings, to: &Settings) -> Outcome<Report> {
    let (mut clusters, survey) = site::open(args, from, to)?;
    let (pair, surplus) = (site::pair(&clusters.views), surplus::find(args, &mut clusters)?);
    let is_empty = surplus.is_empty() && survey.target.topics.iter().all(|topic| topic.internal);
    pair.permit(Change::Rejoin { is_empty, discards: args.discards_this_site }).map_err(crate::refusal)?;
    // What a standby has beyond a site that was promoted in the place of its source, that source has too.
    let kind_of_copies =
        if pair.order == Order::Older && !(pair.ours == Role::Standby && pair.is_source) { TailKind::Promotion } else { TailKind::Lost };
    site::check_protection(args, &mut clusters)?;
    let mut warnings = plan::check_standby(&args.copy, &mut clusters, &survey)?;
    warnings.extend((!surplus.is_empty()).then(|| format!("warning: the live site lacks {}, which this one loses", surplus.join(", "))));
    let plan = Plan::make(&mut clusters, &survey, &BTreeMap::new(), kind_of_copies)?;
    // A rejoin that resumes has locked already, and its files would count twice.
    let room = if pair.ours == Role::Rejoining { None } else { cutback::check_room(&mut clusters.target, &plan.cutbacks)? };
    if args.copy.dry_run {
        let first = format!("lock this cluster, abort its open transactions, and make it the standby of {}", from.brokers.join(","));
        let steps = [vec![first], plan.lines(room), warnings].concat();
        return Ok(Report { status: "would rejoin", tails: plan.cutbacks.iter().map(Cutback::tail).collect(), steps });
    }
    let claim = site::lock(&clusters.views[1]);
    let mut own = match site::take(&mut clusters, &survey, claim, Role::Rejoining) {
        // `follow` has locked it meanwhile.
        Err(Trouble::Replaced) if pair.ours == Role::Live => return run(args, from, to),
        taken => taken?,
    };
    if pair.theirs == Role::Superseded {
        reopen_source(&mut clusters)?;
        let survey = clusters.survey()?;
        own = site::take(&mut clusters, &survey, Claim::Run(own.state.run), Role::Rejoining)?;
    }
    let (plan, kept) = cut_back(args, &mut clusters, &mut own, kind_of_copies).inspect_err(|_| {
        let cancel = if site::state(&own).undo.is_some() { "; nothing is cut, so --cancel undoes it" } else { "" };
        note!("this cluster stays locked, and the same command resumes{cancel}");
    })?;
    let began_ms = now_ms();
    let mut following = Following::start(args, clusters, &own)?;
    // Until then, the groups have the old site's offsets.
    let copied = (|| {
        while following.state.safe_ms(following.copy.caught_up_ms()) < Some(began_ms) {
            following.tick()?;
            if following.copy.mirror.refused.is_empty() {
                following.check_whole()?;
            }
        }
        following.tick()
    })();
    following.leave();
    kept.iter().filter(|_| copied.is_err()).for_each(|kept| note!("{}", harmless(kept)));
    copied.map_err(|trouble: Trouble| Trouble::failed(format!("this cluster is the standby, but has not caught up: {trouble}")))?;
    let done = "this cluster is the standby and has caught up; `coreline standby follow` keeps it current".to_owned();
    Ok(Report {
        status: "rejoined",
        tails: plan.cutbacks.iter().map(Cutback::tail).collect(),
        steps: [done].into_iter().chain(plan.findings()).chain(warnings).chain(kept).collect(),
    })
}

/// Opens a source that `follow` has locked for the sake of this cluster, and makes it the newer one.
fn reopen_source(clusters: &mut Clusters) -> Outcome<()> {
    let theirs = site::own_topic(&mut clusters.source).on_source()?.ok_or(Trouble::Replaced)?;
    let lineage = site::state(&theirs).lineage.map(|lineage| Lineage { promotions: lineage.promotions + 1, ..lineage });
    let promotion = lineage.map(|lineage| Promotion { lineage, from: Memo::of(&theirs).from, is_switch: false });
    failover::open(&mut clusters.source, theirs.state.run, Mode::ReadWrite, promotion)
}

/// Needs no source.
pub(super) fn cancel(args: &Options, to: &Settings) -> Outcome<Report> {
    let target = &mut site::connect(to).on_target()?;
    let undo = |own: Option<&ClosedTopic>| match own.map(site::state).filter(|state| state.role() == Role::Rejoining) {
        None => Err(crate::refusal("no rejoin of this cluster is under way".into())),
        Some(state) => {
            state.undo.ok_or_else(|| crate::refusal("the rejoin has begun to cut, so it can only be finished: run it again".into()))
        }
    };
    let what = match undo(site::own_topic(target).on_target()?.as_ref())? {
        Undo::Live => "takes writes again",
        Undo::Locked(..) => "is again what it was before the rejoin, and takes no writes",
    };
    if args.copy.dry_run {
        return Ok(Report {
            status: "would be cancelled",
            tails: Vec::new(),
            steps: vec![format!("cancel the rejoin, so that this cluster {what}")],
        });
    }
    // This ends the run of a rejoin that still goes on.
    let own = site::seize(target, Role::Rejoining)?;
    match undo(Some(&own))? {
        Undo::Live => failover::open(target, own.state.run, Mode::ReadWrite, None)?,
        Undo::Locked(source, note) => {
            let memo =
                serde_json::from_str(&note).map_err(|error| Trouble::failed(format!("the earlier state cannot be read: {error}")))?;
            site::take_with(target, Claim::Run(own.state.run), &source, memo)?;
        }
    }
    Ok(Report { status: "cancelled", tails: Vec::new(), steps: vec![format!("this cluster {what}")] })
}

/// Leaves the locked cluster with logs that the source continues. Also returns where the other records are.
///
/// The live site may be lost at any moment, so each step leaves a cluster that can be promoted. While a topic is only locked, nothing has
/// been cut. From then on, the point says where all transactions are whole.
fn cut_back(args: &Options, clusters: &mut Clusters, own: &mut ClosedTopic, kind_of_copies: TailKind) -> Outcome<(Plan, Vec<String>)> {
    let run = own.state.run;
    site::lock_schemas(&mut clusters.target)?;
    site::logs(&mut clusters.target, run, std::slice::from_ref(own)).on_target()?;
    // A topic that was deleted only here may still have records that the source lacks.
    undelete(clusters)?;
    let mut copies = site::copies(&mut clusters.target).on_target()?;
    site::logs(&mut clusters.target, run, &copies).on_target()?;
    let deadline = world::now() + clusters.target.timeout();
    switch::end_transactions(&mut clusters.target, deadline).on_target()?;
    let logs = site::logs(&mut clusters.target, run, &copies).on_target()?;

    let survey = clusters.survey()?;
    let plan = Plan::make(clusters, &survey, &copies.iter().map(|copy| copy.id).zip(logs).collect(), kind_of_copies)?;
    let (producers, target) = (plan::producers(&args.copy, &mut clusters.source)?, &mut clusters.target);
    let mut kept = Vec::new();
    for kind in TailKind::ALL {
        kept.extend(cutback::keep(target, &plan.cutbacks, kind)?);
    }
    site::restate(target, own, |state| State { undo: None, ..state })?;
    let earlier = Point::read(target)?;
    let fallbacks = earlier.as_ref().map_or(Ok(Vec::new()), |earlier| fallback::names(target, earlier))?;
    let mut point = plan.point(&copies, groups::stored(target, |topic| plan.common.contains_key(topic)).on_target()?, earlier, &fallbacks);
    let make_fallback = |target: &mut Cluster, point: &mut Point, copy: &ClosedTopic| {
        let is_wanted = !args.without_fallback && survey.source.topic(&copy.name).is_some_and(|theirs| are_kin(id_of(theirs), copy.id));
        let ends = plan.common.get(&copy.name).filter(|_| is_wanted);
        ends.map_or(Ok(()), |(_, ends)| fallback::make(target, own, point, (copy, ends), producers))
    };
    // This can take hours, so it comes while the cluster is still as it was.
    copies.iter().filter(|copy| plan.anew.contains(&copy.name)).try_for_each(|copy| make_fallback(target, &mut point, copy))?;
    point.write(target, own)?;
    Fault::RejoinEndsLocked.exit_if_planted();
    site::note(target, run, &mut copies, |copy| {
        let has_doubts = site::as_copy(copy).has_doubts.max(Some(plan.doubted.contains(&copy.name)));
        Memo { has_doubts, is_undeleted: !failover::is_copied(copy), ..Memo::default() }
    })?;
    // A cut can take the marker of a transaction, and only an import takes the abort of a promotion.
    let topics = copies.iter().filter(|copy| failover::is_only_locked(copy)).map(|copy| as_import(copy, &survey)).collect();
    plan::begin(target, Begin { run: Some(run), source: own.state.source.clone(), producers, topics, validate_only: false })?;
    Fault::RejoinEndsUncut.exit_if_planted();
    let mut continued = Vec::new();
    for copy in site::copies(target).on_target()?.into_iter().filter(|copy| plan.common.contains_key(&copy.name)) {
        if plan.continued.contains(&copy.name) {
            if cutback::cut(target, run, &copy, &plan.cutbacks)? {
                continued.push(copy);
                continue;
            }
            note!("topic '{}' is copied anew, because its tier has just got records that the live site lacks", harmless(&copy.name));
            make_fallback(target, &mut point, &copy).and_then(|()| point.write(target, own))?;
        }
        target.import_control(&Control::Cancel { run, topics: vec![copy.id] }).on_target()?;
        Fault::EndsBeforeCopyingAnew.exit_if_planted();
    }
    site::note(target, run, &mut continued, site::as_copy)?;
    // Otherwise the standby would take a removed topic for one that a promotion brings back.
    point.ends.retain(|name, (id, _)| survey.source.topic(name).is_some_and(|theirs| are_kin(id_of(theirs), *id)));
    point.write(target, own)?;
    // Such a topic may have got its name back only now.
    if undelete(clusters)? {
        let (mut rest, more) = cut_back(args, clusters, own, kind_of_copies)?;
        rest.cutbacks.extend(plan.cutbacks);
        let besides = if kept.is_empty() { "" } else { "besides those, " };
        kept.extend(more.iter().map(|more| format!("{besides}{more}")));
        return Ok((rest, kept));
    }
    Ok((plan, kept))
}

/// Puts the epochs of a locked topic above those of the live site.
fn as_import(topic: &ClosedTopic, survey: &Survey) -> NewTopic {
    let theirs = survey.source.topic(&topic.name).map_or(&[][..], |theirs| &theirs.partitions);
    let leader_epochs = (0..topic.leaders.len()).map(|index| theirs.get(index).map_or(0, |p| p.leader_epoch.max(0))).collect();
    NewTopic { name: topic.name.clone(), id: Some(topic.id), leader_epochs, ..NewTopic::default() }
}

/// Whether the tier has records that are to be cut, which it cannot give up.
fn is_in_tier(standby: &mut Cluster, cutbacks: &[Cutback]) -> Result<bool, ClientError> {
    let last = standby.offsets_at(&Vec::from_iter(cutbacks.iter().map(|one| one.partition.clone())), LATEST_TIERED, false)?;
    Ok(cutbacks.iter().any(|one| last.get(&one.partition).is_some_and(|last| last.offset >= one.cut.offset)))
}

/// Brings back the source's topics that are deleted here, where their names are free. True if there were any.
fn undelete(clusters: &mut Clusters) -> Outcome<bool> {
    let survey = clusters.survey()?;
    let missing = Vec::from_iter(survey.source.topics.iter().filter(|topic| !topic.internal && survey.target.topic(&topic.name).is_none()));
    deletions::undelete(&mut clusters.target, &missing).on_target()
}

/// Also returns the offsets that only this site had, and that it has deleted.
fn compare(
    clusters: &mut Clusters,
    (partition, ours, live, settings): (coreline_client::Partition, Ours, Option<Live>, Option<settings::Settings>),
) -> Outcome<(Divergence, Option<std::ops::Range<i64>>)> {
    // Records that were deleted only here would be missing after the next promotion.
    let lacking = live.as_ref().map(|live| live.offsets.start..ours.offsets.start.min(live.offsets.end)).filter(|range| !range.is_empty());
    let lacks_none =
        lacking.zip(settings).map_or(Ok(true), |(lacking, settings)| may_have_expired(clusters, &partition, lacking.end - 1, &settings))?;
    let deleted = live.as_ref().map_or(Ok(None), |live| divergence::deleted(&mut clusters.source, &partition, &ours, live))?;
    let found = divergence::find(clusters, &partition, ours, live)?;
    Ok((Divergence { can_go_on: found.can_go_on && lacks_none, ..found }, deleted))
}

impl Plan {
    /// `logs` are known only once the cluster is locked.
    fn make(clusters: &mut Clusters, survey: &Survey, logs: &BTreeMap<TopicId, Vec<LogState>>, kind_of_copies: TailKind) -> Outcome<Plan> {
        let copies = site::copies(&mut clusters.target).on_target()?;
        let copied = BTreeSet::from_iter(copies.iter().filter(|copy| failover::is_copied(copy)).map(|copy| copy.id));
        let ours = Vec::from_iter(survey.target.topics.iter().filter(|topic| !topic.internal).cloned());
        // Under another name, the records are the same, and yet the copy has to be made anew.
        let live = |topic: &Topic| survey.source.topic(&topic.name).filter(|theirs| are_kin(id_of(theirs), id_of(topic)));
        let theirs = Vec::from_iter(ours.iter().filter_map(live).cloned());
        let range = |cluster: &mut _, topics: &[Topic]| {
            let all = partitions(topics);
            let (starts, ends) = (offsets(cluster, &all, EARLIEST, false)?, offsets(cluster, &all, LATEST, false)?);
            Ok(BTreeMap::from_iter(all.into_iter().map(|partition| (partition.clone(), starts[&partition]..ends[&partition]))))
        };
        let (our_offsets, their_offsets) =
            (range(&mut clusters.target, &ours).on_target()?, range(&mut clusters.source, &theirs).on_source()?);
        let names = Vec::from_iter(theirs.iter().map(|topic| topic.name.clone()));
        let (our_settings, their_settings) =
            (settings::read(&mut clusters.target, &names).on_target()?, settings::read(&mut clusters.source, &names).on_source()?);
        let mut questions = Vec::new();
        for topic in &ours {
            let (id, settings) = (id_of(topic), their_settings.get(&topic.name));
            for (index, partition) in topics::partitions(std::slice::from_ref(topic)).into_iter().enumerate() {
                let live = live(topic).and_then(|theirs| Some((id_of(theirs), theirs.partitions.get(index)?))).map(|(id, p)| Live {
                    id,
                    offsets: their_offsets[&partition].clone(),
                    leader_epoch: p.leader_epoch,
                    is_compacted: settings.is_some_and(settings::Settings::is_compacted),
                });
                let last_epoch = logs.get(&id).and_then(|logs| logs.get(index)).map_or(-1, |log| log.last_epoch);
                let kind = if copied.contains(&id) { kind_of_copies } else { TailKind::Lost };
                let own = Ours {
                    id,
                    offsets: our_offsets[&partition].clone(),
                    leader_epoch: topic.partitions[index].leader_epoch,
                    last_epoch,
                    kind,
                };
                // Only a log that begins later here needs them.
                let settings =
                    settings.filter(|_| live.as_ref().is_some_and(|live| live.id == id && live.offsets.start < own.offsets.start)).cloned();
                questions.push((partition, own, live, settings));
            }
        }
        let (mut plan, mut answers) = (Plan::default(), clusters.in_lanes(questions, compare)?.into_iter());
        for topic in &ours {
            let (mut ends, mut can_go_on, cut_before) = (Vec::new(), live(topic).map(id_of) == Some(id_of(topic)), plan.cutbacks.len());
            for (partition, (found, deleted)) in topics::partitions(std::slice::from_ref(topic)).into_iter().zip(&mut answers) {
                plan.deleted.extend(deleted.map(|gone| format!("{} to {} of {}", gone.start, gone.end - 1, named(&partition))));
                ends.push(found.cutback.as_ref().map_or(our_offsets[&partition].end, |cutback| cutback.cut.offset));
                can_go_on &= found.can_go_on;
                plan.cutbacks.extend(found.cutback);
            }
            if plan.cutbacks.len() > cut_before && our_settings.get(&topic.name).is_some_and(settings::Settings::is_compacted) {
                plan.doubted.insert(topic.name.clone());
            }
            let is_tiered = our_settings.get(&topic.name).is_some_and(settings::Settings::is_tiered);
            can_go_on &= !(is_tiered && is_in_tier(&mut clusters.target, &plan.cutbacks[cut_before..]).on_target()?);
            plan.common.insert(topic.name.clone(), (id_of(topic), ends));
            match (can_go_on, survey.source.topic(&topic.name)) {
                (true, _) => _ = plan.continued.insert(topic.name.clone()),
                (false, Some(_)) => plan.anew.push(topic.name.clone()),
                (false, None) => plan.removed.push(topic.name.clone()),
            }
        }
        Ok(plan)
    }

    /// What both sites have was whole when the live one was promoted. A copy may lag behind that, so its earlier point counts too.
    /// `fallbacks` are the names under which that point has one.
    fn point(&self, topics: &[ClosedTopic], groups: Groups, earlier: Option<Point>, fallbacks: &[String]) -> Point {
        let mut point = Point { ends: self.common.clone(), groups, ..Point::default() };
        let Some(mut earlier) = earlier else { return point };
        for copy in topics.iter().filter(|copy| failover::is_copied(copy)) {
            let before = earlier.ends.get(&copy.name).filter(|(id, _)| *id == copy.id).map_or(&[][..], |(_, ends)| ends);
            let ends = point.ends.get_mut(&copy.name).into_iter().flat_map(|(_, ends)| ends);
            ends.enumerate().for_each(|(index, end)| *end = before.get(index).copied().unwrap_or(0).min(*end));
        }
        point.ends.extend(fallbacks.iter().filter_map(|name| earlier.ends.remove_entry(name)));
        groups::retain(&mut earlier.groups, |_, topic, _, _| fallbacks.iter().any(|name| name == topic));
        for (name, group) in earlier.groups {
            point.groups.entry(name).or_insert_with(|| group.clone()).topics.extend(group.topics);
        }
        point
    }

    fn lines(&self, room: Option<String>) -> Vec<String> {
        let mut lines = cutback::lines(&self.cutbacks);
        lines.extend(room);
        if lines.is_empty() {
            lines.push("move nothing to lost/tails/, because the live site has all records that are here".to_owned());
        }
        let compared = Vec::from_iter(self.doubted.iter().filter(|name| self.continued.contains(*name)).cloned());
        for (names, what) in [
            (&self.removed, "then remove the topics that the live site lacks"),
            (&self.anew, "then copy anew the topics that cannot be continued"),
            (&compared, "compare these compacted topics, which reads them from the live site"),
        ] {
            lines.extend((!names.is_empty()).then(|| format!("{what}: {}", some_of(names))));
        }
        lines.push(format!(
            "continue {}, and take the live site's group offsets, settings, ACLs, quotas, users and schemas",
            count(self.continued.len(), "topic")
        ));
        lines.extend(self.warning());
        lines
    }

    /// What is worth saying again when it is done.
    fn findings(&self) -> Vec<String> {
        let removed = (!self.removed.is_empty())
            .then(|| format!("the live site lacks these topics, so they are removed: {}", some_of(&self.removed)));
        removed.into_iter().chain(self.warning()).collect()
    }

    fn warning(&self) -> Option<String> {
        (!self.deleted.is_empty()).then(|| {
            let more = (self.deleted.len() > NAMED_MAX).then(|| format!("and {} more", self.deleted.len() - NAMED_MAX));
            let named = Vec::from_iter(self.deleted.iter().take(NAMED_MAX).cloned().chain(more)).join(", ");
            let advice = "keep that site's lost/tails/*.promotion, which may have some of them";
            format!("warning: this site has deleted offsets that the live site lacks: {named}; {advice}")
        })
    }
}
