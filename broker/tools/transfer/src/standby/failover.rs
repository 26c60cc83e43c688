//! `coreline standby promote --source-lost`: opens the standby so that every transaction is whole or absent.
//!
//! Each partition was copied at its own pace, so a commit after the recovery point may have reached only some of its partitions. A log is
//! therefore cut at its first such commit, and what is open then is aborted. A log without one keeps all that was copied.
//! A batch of a hand-back that has come without its receipts counts as a commit, because the next hand-back would repeat it.

use std::collections::BTreeMap;

use coreline_client::{Cluster, Settings};
use coreline_health::health::copies::span;
use coreline_health::health::standby::{Role, State};
use coreline_registry::Mode;
use coreline_reports::schema::contents::Contents;
use coreline_reports::{now_ms, receipt};
use coreline_text::dates::show_time;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::message::deleted_topics::Request::UndeleteBesideConsumers;
use coreline_wire::message::import::{ClosedTopic, Control, LogState, Part, Purpose, Run};
use coreline_wire::message::site::{FEATURE, Lineage, Promotion};
use coreline_wire::message::standby::{Cut, Fork, Request, TailKind};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::{TopicId, TopicPartition};

use super::cutback::{self, Cutback, Reader};
use super::point::Point;
use super::receipts::Receipted;
use super::roles::Change;
use super::{Options, Report, deletions, fallback, gap, site};
use crate::copy::clusters::View;
use crate::copy::memo::{self, Memo};
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::import::{self, Ending, Importer};
use crate::migrate::{cutover, mirror, protection, registry, survey};
use crate::planted::Fault;
use crate::schemas::copy::RegistryCopy;
use crate::topics::id_of;
use crate::{AT_ONCE, checks, groups, some_of};

/// The standby as it is, and what its promotion does.
struct Plan {
    copies: Vec<ClosedTopic>,
    point: Option<Point>,
    cutbacks: Vec<Cutback>,
    warnings: Vec<String>,
}

pub(super) fn run(args: &Options, from: &Settings, mut target: Cluster, own: &ClosedTopic) -> Outcome<Report> {
    let (target, memo) = (&mut target, Memo::of(own));
    checks::rights(target, "the target", checks::TO_WRITE, None)?;
    check_lost(from, target, own)?;
    let guarded = memo.has_rights.then(Vec::new);
    if let Some(why) = protection::exposure(&args.copy, guarded, target, &[])? {
        return Err(Trouble::failed(why));
    }
    if args.copy.dry_run {
        let mut plan = Plan::make(target, own)?;
        plan.warnings.extend(replaced(target)?.iter().map(|(copy, _)| going_back(copy)));
        return Ok(Report {
            status: "would be promoted",
            tails: plan.cutbacks.iter().map(Cutback::tail).collect(),
            steps: plan.lines(&memo),
        });
    }
    let ids = |target: &mut Cluster| {
        site::copies(target).map(|copies| Vec::from_iter(copies.iter().map(|copy| (copy.id, leaderless(copy))))).on_target()
    };
    loop {
        let before = ids(target)?;
        match execute(args, from, target, &memo) {
            // A deletion that `follow` has sent belongs to no run, so it can arrive after the standby is taken. And a
            // node may have failed, whose partitions are left out once they are known to have no leader.
            Err(_) if site::own_topic(target).on_target()?.is_some() && ids(target)? != before => {}
            outcome => return outcome,
        }
    }
}

fn execute(args: &Options, from: &Settings, target: &mut Cluster, memo: &Memo) -> Outcome<Report> {
    let mut own = site::seize(target, Role::Promoting)?;
    site::logs(target, own.state.run, std::slice::from_ref(&own)).on_target()?;
    for (copy, earlier) in replaced(target)? {
        note!("warning: {}", harmless(&going_back(&copy)));
        deletions::keep_for_long(target, &[&copy]).on_target()?;
        target.deleted_topics(&UndeleteBesideConsumers(earlier, copy.name, true)).on_target()?;
    }
    let (run, point) = (own.state.run, point_in_force(target)?.unwrap_or_default());
    fallback::reinstate(target, run, &point)?.iter().for_each(|name| note!("warning: {}", harmless(&falling_back(name))));
    let plan = Plan::make(target, &own)?;
    let kept = cutback::keep(target, &plan.cutbacks, TailKind::Promotion)?;
    for copy in &plan.copies {
        if !cutback::cut(target, run, copy, &plan.cutbacks)? {
            note!(
                "warning: topic '{}' is not cut, because its tier has those records; its last transactions may be in part",
                harmless(&copy.name)
            );
        }
    }
    // An earlier run may have written its markers behind them.
    if !site::state(&own).has_forks {
        note_forks(target, run)?;
        site::restate(target, &mut own, |state| State { has_forks: true, ..state })?;
    }
    // The cuts have raised leader epochs.
    let copies = site::copies(target).on_target()?;
    let mut logs = abort_open_transactions(target, run, &copies)?;
    let safe_ms = memo.standby.as_ref().and_then(|state| state.safe_ms(memo.copied_ms.unwrap_or(0)));
    let gaps = gap::leave(target, run, &copies, &mut logs, safe_ms.map(|ms| now_ms() - ms))?;
    Fault::PromotionEndsEarly.exit_if_planted();
    let copies = copies.into_iter().filter(|copy| goes_back(copy, plan.point.as_ref()));
    let copies = BTreeMap::from_iter(copies.map(|copy| (copy.name.clone(), copy)));
    let mut groups = match &plan.point {
        Some(point) => point.groups.clone(),
        None => groups::stored(target, |_| true).on_target()?,
    };
    gap::pass(&mut groups, &gaps);
    for why in mirror::set_groups(target, (None, groups), &copies, &logs, false)?.1 {
        note!("warning: a group keeps the older offsets that it has here: {}", harmless(&why));
    }
    let lineage = next_lineage(target, &own)?;
    open(target, run, Mode::ReadWrite, lineage.map(|lineage| Promotion { lineage, from: from.brokers.clone(), is_switch: false }))?;
    cutover::switch(&args.copy)?;
    let next = "when the old site is back, `coreline standby follow` locks it; then run `coreline standby rejoin` there";
    let live = format!("this cluster is the live site now, with {}", count(plan.copies.len(), "topic"));
    let steps = [live].into_iter().chain(plan.findings(memo)).chain(kept).chain(name_advice(args)).chain([next.into()]);
    Ok(Report { status: "promoted", tails: plan.cutbacks.iter().map(Cutback::tail).collect(), steps: steps.collect() })
}

/// One more than any promotion that the site has heard of. `None` if its source has not counted them.
fn next_lineage(target: &mut Cluster, own: &ClosedTopic) -> Outcome<Option<Lineage>> {
    let counted = target.look().on_target()?.map_or(0, |look| look.site.promotions());
    Ok(site::state(own).lineage.map(|lineage| Lineage { promotions: lineage.promotions.max(counted) + 1, ..lineage }))
}

/// The step that is left to the operator after a promotion.
pub(super) fn name_advice(args: &Options) -> Option<String> {
    args.copy.switch_command.is_none().then(|| "move the clients' bootstrap name here now; they wait until you do".to_owned())
}

fn leaderless(copy: &ClosedTopic) -> usize {
    copy.leaders.iter().filter(|(node, _)| *node < 0).count()
}

/// The point of a rejoin does not count while a topic is only locked, because nothing has been cut until then.
fn point_in_force(target: &mut Cluster) -> Outcome<Option<Point>> {
    let is_uncut = site::copies(target).on_target()?.iter().any(is_only_locked);
    Ok(Point::read(target)?.filter(|point| point.time_ms > 0 || !is_uncut))
}

/// The copies that have taken the name of another topic since the recovery point, as after a shrink, each with that topic. They may have
/// only their first records.
fn replaced(target: &mut Cluster) -> Outcome<Vec<(ClosedTopic, TopicId)>> {
    let (ends, kept) = (Point::read(target)?.unwrap_or_default().ends, deletions::kept(target).on_target()?);
    let earlier = |copy: ClosedTopic| ends.get(&copy.name).filter(|(id, _)| kept.contains(id)).map(|(id, _)| (copy, *id));
    Ok(site::copies(target).on_target()?.into_iter().filter_map(earlier).collect())
}

fn going_back(copy: &ClosedTopic) -> String {
    format!(
        "topic '{}' was shrunk or replaced after the recovery point; the earlier topic takes the place of its unfinished copy",
        copy.name
    )
}

fn falling_back(name: &str) -> String {
    format!("topic '{name}' was being copied anew; it opens with its earlier records, and with a new topic id")
}

/// Comes before the standby writes anything of its own.
pub(super) fn note_forks(standby: &mut Cluster, run: Run) -> Outcome<()> {
    let copies = Vec::from_iter(site::copies(standby).on_target()?.into_iter().filter(is_copied));
    let logs = site::led_logs(standby, run, &copies).on_target()?;
    let of_topic = |logs: Vec<(i32, LogState)>| {
        logs.iter().map(|(index, log)| (*index, Fork { offset: log.end, last_epoch: log.last_epoch })).collect()
    };
    for some in Vec::from_iter(copies.iter().map(|copy| copy.id).zip(logs.into_iter().map(of_topic))).chunks(AT_ONCE) {
        standby.import_control(&Control::Standby(Request::Fork { run, forks: some.to_vec() })).on_target()?;
    }
    Ok(())
}

/// Ends the standby. Its registry gets this mode, and ids far above the source's.
pub(super) fn open(standby: &mut Cluster, run: Run, mode: Mode, promotion: Option<Promotion>) -> Outcome<()> {
    if standby.has_schemas().on_target()? {
        let copy = RegistryCopy::prepare(standby, &Contents::default(), &[]).map_err(registry::of_target)?;
        copy.end(standby, mode).map_err(registry::of_target)?;
    }
    let request = match promotion {
        Some(promotion) if standby.has_feature(FEATURE).on_target()? => Request::Promote { run, promotion },
        _ => Request::Open { run },
    };
    standby.import_control(&Control::Standby(request)).on_target().map(drop)
}

/// Fails if a switch without a loss is possible.
fn check_lost(from: &Settings, target: &mut Cluster, own: &ClosedTopic) -> Outcome<()> {
    let mut views = [View::default(), View::default()];
    views[1].renew(target).on_target()?;
    let look = |mut source: Cluster| {
        source.set_timeout(source.timeout().min(std::time::Duration::from_secs(5)));
        source.briefly(|source| views[0].renew(source).and_then(|()| site::is_capable(source)))
    };
    match site::connect(from).and_then(look).on_source() {
        Ok(can_be_locked) => {
            let is_missing = |copy: &ClosedTopic| {
                Memo::of(copy).is_gone && views[0].metadata.topic(&copy.name).is_none_or(|topic| id_of(topic) != copy.id)
            };
            let has_lost = site::state(own).is_ahead || views[1].closed.iter().any(is_missing);
            let source_is_whole = !has_lost && survey::out_of_sync(&views[0].metadata, |_| true).is_none();
            Ok(site::pair(&views).permit(Change::TakeOver { source_is_whole, can_be_locked }).map_err(crate::refusal)?)
        }
        // A refused login is no lost source.
        Err(trouble @ Trouble::Final(_)) => Err(trouble),
        Err(_) if Memo::of(own).protection != memo::protection(from) => {
            Err(crate::refusal("the source may be running: give it the TLS and login options that `standby follow` has".into()).into())
        }
        // The error may advise other options for the connection, although a balancer before a lost site has only closed it.
        Err(_) => {
            note!("the source does not answer at {}", harmless(&from.brokers.join(",")));
            Ok(())
        }
    }
}

impl Plan {
    fn make(target: &mut Cluster, own: &ClosedTopic) -> Outcome<Plan> {
        let copies = site::copies(target).on_target()?;
        let logs = site::led_logs(target, own.state.run, &copies).on_target()?;
        site::logs(target, own.state.run, std::slice::from_ref(own)).on_target()?;
        let mut point = point_in_force(target)?;
        let fallbacks = point.as_ref().map_or(Ok(Vec::new()), |point| fallback::names(target, point))?;
        let ids = BTreeMap::from_iter(copies.iter().map(|copy| (copy.name.as_str(), copy.id)));
        point.iter_mut().for_each(|point| point.keep_only(|name| ids.get(name).copied()));
        let of_receipts = copies.iter().zip(&logs).find(|(copy, _)| copy.name == receipt::TOPIC);
        let mut receipted = Receipted::new(of_receipts.and_then(|(_, logs)| logs.first()).map_or(0..0, |(_, log)| log.start..log.end));
        let (mut cutbacks, mut short, mut warnings) =
            (Vec::new(), Vec::new(), Vec::from_iter(fallbacks.iter().map(|name| falling_back(name))));
        for (copy, logs) in copies.iter().zip(logs).filter(|(copy, _)| goes_back(copy, point.as_ref()) && !fallbacks.contains(&copy.name)) {
            let Some(point) = point.as_ref().filter(|_| !Fault::PromotionCutsNothing.is_planted()) else { break };
            for (index, log) in logs {
                // A partition that is newer than the point has no commit from before it.
                let whole_to = point.ends.get(&copy.name).and_then(|(_, ends)| ends.get(index as usize)).copied().unwrap_or(0);
                short.extend((log.end < whole_to).then_some(&copy.name));
                cutbacks.extend(first_commit(target, (copy, index), log, whole_to, &mut receipted)?);
            }
        }
        if point.is_none() && (copies.is_empty() || copies.iter().any(is_copied)) && !copies.iter().any(is_only_locked) {
            warnings.push("the first copy has not ended, so records are missing, and transactions may be here in part".to_owned());
        }
        short.dedup();
        if !short.is_empty() {
            warnings
                .push(format!("these topics were being copied anew, so they lack records and parts of transactions: {}", some_of(&short)));
        }
        let doubted = Vec::from_iter(copies.iter().filter(|copy| Memo::of(copy).has_doubts == Some(true)).map(|copy| &copy.name));
        if !doubted.is_empty() {
            warnings.push(format!(
                "these topics were copied across a gap and not compared, so deleted keys may have values: {}",
                some_of(&doubted)
            ));
        }
        let named = |is_named: &dyn Fn(&ClosedTopic) -> bool| {
            Vec::from_iter(copies.iter().filter(|copy| is_named(copy)).map(|copy| copy.name.clone()))
        };
        let (left_out, unsure) = point.as_ref().map(|point| (point.left_out.clone(), point.unsure.clone())).unwrap_or_default();
        let deleted = target.deleted_topics(&coreline_wire::message::deleted_topics::Request::List).on_target()?;
        let kinds = [
            (left_out, "these topics could not be copied, so they lack records, and their transactions may be in part"),
            (
                unsure,
                "the source cannot pause its commits, so cannot tell whether the last transactions of these ids are whole, with their offsets",
            ),
            (
                named(&|copy| Memo::of(copy).is_gone),
                "these topics open although the source no longer listed them, since their deletion is not certain",
            ),
            (
                named(&|copy| leaderless(copy) > 0),
                "these topics have partitions without a leader, which open uncut and without a gap when their node returns; then `coreline transaction list \
                 --hanging` shows what is still open there",
            ),
            (
                deleted.into_iter().map(|topic| topic.name).collect(),
                "these topics are deleted, and `coreline topic undelete` brings them back",
            ),
        ];
        warnings.extend(kinds.iter().filter(|(names, _)| !names.is_empty()).map(|(names, what)| format!("{what}: {}", some_of(names))));
        Ok(Plan { copies, point, cutbacks, warnings })
    }

    fn lines(&self, memo: &Memo) -> Vec<String> {
        [
            self.findings(memo),
            vec![format!(
                "abort the open transactions, leave a gap in the offsets, and open {} to clients",
                count(self.copies.len(), "topic")
            )],
        ]
        .concat()
    }

    /// What the promotion keeps, what it cuts, and the warnings.
    fn findings(&self, memo: &Memo) -> Vec<String> {
        let state = memo.standby.clone().unwrap_or_default();
        let safe_ms = state.safe_ms(memo.copied_ms.unwrap_or(0));
        let loss = "cannot tell what it lacks, because the copy has not caught up".to_owned();
        let mut lines =
            vec![safe_ms.map_or(loss, |ms| format!("it has all that the source had at {}, {} ago", show_time(ms), span(now_ms() - ms)))];
        let point_ms = self.point.as_ref().map(|point| point.time_ms.max(state.point_ms));
        if let Some(time) = point_ms.filter(|ms| *ms > 0).map(show_time) {
            lines.push(format!("go back to the recovery point of {time} for transactions and group offsets"));
        }
        lines.extend(cutback::lines(&self.cutbacks));
        if matches!(state.role(), Role::Rejoining | Role::Superseded) || point_ms == Some(0) {
            let why = "a rejoin has not caught up, so this site lacks what the other one has written; its own later records may be in lost/tails/";
            lines.push(format!("warning: {why}"));
        }
        lines.into_iter().chain(self.warnings.iter().map(|warning| format!("warning: {warning}"))).collect()
    }
}

/// False for a topic that was undeleted here, or that has this site's own records.
pub(super) fn is_copied(topic: &ClosedTopic) -> bool {
    !Memo::of(topic).is_undeleted && !is_only_locked(topic)
}

/// By a switch or a rejoin.
pub(super) fn is_only_locked(topic: &ClosedTopic) -> bool {
    topic.state.purpose == Purpose::Handover
}

/// Whether a promotion takes a topic back to the point. Otherwise it opens as it is.
fn goes_back(topic: &ClosedTopic, point: Option<&Point>) -> bool {
    is_copied(topic) || !is_only_locked(topic) && point.is_some_and(|point| point.has(&topic.name, topic.id))
}

/// The end of a log from its first commit, or hand-back without receipts, at or after this offset.
fn first_commit(
    target: &mut Cluster,
    (copy, index): (&ClosedTopic, i32),
    log: LogState,
    from: i64,
    receipted: &mut Receipted,
) -> Outcome<Option<Cutback>> {
    let partition = (copy.name.clone(), index);
    let mut reader = Reader::new(&partition, from.max(log.start), log.end);
    while let Some((header, bytes)) = reader.next(target).on_target()? {
        let is_commit = EndTransactionMarker::of_batch(&header, &bytes).is_some_and(|marker| marker.committed);
        if is_commit || receipted.lacks(target, (copy.id, index), &header).on_target()? {
            let (address, cut) = (
                TopicPartition { topic: copy.id, partition: index },
                Cut { offset: header.base_offset, last_epoch: log.last_epoch.max(0) },
            );
            let (end, kind, missing_from) = (log.end, TailKind::Promotion, cut.offset);
            return Ok(Some(Cutback { partition, address, cut, end, kind, missing_from, aborted: BTreeMap::new() }));
        }
    }
    Ok(None)
}

/// Returns the logs after that.
fn abort_open_transactions(target: &mut Cluster, run: Run, copies: &[ClosedTopic]) -> Outcome<mirror::Logs> {
    let (mut importer, mut all) = (Importer::new(run), mirror::Logs::new());
    let logs = site::led_logs(target, run, copies).on_target()?;
    // This cluster's own coordinators end the transactions of a topic that was only locked.
    for (copy, logs) in copies.iter().zip(logs).filter(|(copy, _)| !is_only_locked(copy)) {
        for (index, mut log) in logs {
            let partition = (copy.name.clone(), index);
            if log.last_stable < log.end {
                let open = target.retry(|target| target.open_transactions(std::slice::from_ref(&partition))).on_target()?;
                // In an epoch that the old site never had, so that a rejoin finds these markers to be this site's own.
                let last_epoch = log.last_epoch.max(copy.leaders[index as usize].1 - 1);
                let batches = import::markers(LogState { last_epoch, ..log }, open.iter().map(Ending::abort), now_ms());
                let part = Part {
                    partition: TopicPartition { topic: copy.id, partition: index },
                    expected_end: Some(log.end),
                    batches,
                    ..Part::default()
                };
                log = importer.append(target, vec![part]).on_target()?[0];
            }
            if log.last_stable < log.end {
                return Err(Trouble::failed(format!(
                    "{} still has an open transaction; run this again",
                    coreline_client::named(&partition)
                )));
            }
            all.insert(partition, Some(log));
        }
    }
    Ok(all)
}
