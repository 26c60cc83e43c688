//! The two ends of a migration that need no source: `--cancel` deletes the copy, and `--source-lost` opens it as it is.

use std::collections::BTreeSet;

use coreline_client::metadata::Topics;
use coreline_client::{Cluster, Settings, named};
use coreline_health::health::copies::show_age;
use coreline_reports::now_ms;
use coreline_text::dates::show_time;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::TopicPartition;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, NewTopic, Part, Producers, Run};

use super::ledger::Ledger;
use super::registry::Follower;
use super::survey::{self, LABEL};
use super::{Options, Reporter, conclude, cutover, fence, plan, protection};
use crate::copy::memo::{self, Memo};
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::import::{self, Ending, Importer};
use crate::rules::changes::{self, RuleChange};
use crate::rules::marks::Marks;
use crate::rules::wave;
use crate::selection::Selection;
use crate::{checks, rules, topics};

pub(crate) fn run(
    args: &Options,
    selection: &Selection,
    from: &Settings,
    target: &mut Cluster,
    mut registry: Option<Follower>,
    out: &mut dyn Reporter,
) -> Outcome<()> {
    let source = Cluster::connect(from.clone()).and_then(|mut source| Ok((source.briefly(|s| s.metadata(Topics::All))?, source)));
    let source = match source.on_source() {
        Ok(source) => Some(source),
        // A refused login is no lost source.
        Err(trouble @ Trouble::Final(_)) => return Err(trouble),
        Err(trouble) => {
            note!("{trouble}");
            None
        }
    };
    let metadata = topics::all(target).on_target()?;
    let closed = topics::closed(target).on_target()?;
    let mut all = closed.clone();
    all.retain(|topic| topic.state.source.starts_with(LABEL));
    let addresses: BTreeSet<_> = all.iter().map(|topic| format!("; there is one from {}", Memo::of(topic).from.join(","))).collect();
    let by_id = source.as_ref().map(|(metadata, _)| survey::label(metadata, false));
    let is_named = |topic: &&ClosedTopic| {
        Some(&topic.state.source) == by_id.as_ref() || Memo::of(topic).from.iter().any(|address| from.brokers.contains(address))
    };
    let label = all.iter().find(is_named).map(|topic| topic.state.source.clone());
    all.retain(|topic| Some(&topic.state.source) == label.as_ref());
    let (chosen, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|topic| selection.has(&topic.name));
    let mut ledger = Ledger::new(label.as_ref().or(by_id.as_ref()).map_or("", String::as_str), &metadata, &closed);
    let is_last = others.is_empty() && ledger.open_topics.is_empty();
    // A cancel may have ended between the last copy and the rules.
    if chosen.is_empty() && !(args.cancel && is_last && ledger.exists() && !ledger.marks(true)?.outlast_cancel()) {
        let hint = if label.is_some() { " that has these topics".to_owned() } else { String::from_iter(addresses) };
        return Err(Trouble::failed(format!("the target has no unfinished migration from {}{hint}", from.brokers.join(","))));
    }
    let names = Vec::from_iter(chosen.iter().map(|topic| topic.name.clone()));
    checks::rights(target, "the target", checks::TO_WRITE, Some(&names))?;
    let topics = count(names.len(), "topic");
    if args.cancel {
        let removed = if is_last { copied_rules(target, &ledger)? } else { Vec::new() };
        let kept = match others.is_empty() {
            true => "no ACL, quota or group setting is removed, because the target serves other topics",
            false => "no ACL, quota or group setting is removed, because other topics are still being copied",
        };
        let mut lines = Vec::from_iter(removed.iter().map(|change| format!("{} {change}", if args.dry_run { "would" } else { "will" })));
        lines.extend((!is_last).then(|| kept.to_owned()));
        if args.dry_run {
            return Ok(out.cancel_plan(&names, &Vec::from_iter(removed.iter().map(ToString::to_string)), &lines)?);
        }
        lines.iter().for_each(|line| note!("{}", harmless(line)));
        // In this order, so that no cutover that is running finishes without its fence, and no record is readable without its rules.
        cancel(target, &chosen, &mut ledger)?;
        source.map_or(Ok(()), |(_, mut source)| fence::lift_leftovers(&mut source, &names))?;
        if is_last && ledger.exists() {
            take_back(target, &mut ledger, &removed)?;
        }
        if registry.is_some() {
            note!("the schemas that were copied stay, and so does the registry's mode; see `coreline schema mode`");
        }
        return conclude(out, "deleted", &names, &format!("deleted the copy of {topics}"));
    }
    if source.is_none() && chosen.iter().all(|topic| Memo::of(topic).protection != memo::protection(from)) {
        return Err(Trouble::failed(
            "nothing was changed, because the source may be running: give it the TLS and login options of the copy",
        ));
    }
    let brokers = metadata.brokers;
    let answering = source.map(|(metadata, _)| metadata).filter(|metadata| metadata.brokers != brokers && by_id == label);
    let whole = answering.filter(|metadata| survey::out_of_sync(metadata, |name| names.iter().any(|one| one == name)).is_none());
    if whole.is_some_and(|metadata| chosen.iter().any(|copy| metadata.topic(&copy.name).map(topics::id_of) == Some(copy.id))) {
        return Err(Trouble::failed("nothing was changed, because the source is running and in sync; cut over without --source-lost"));
    }
    if let Some(registry) = registry.as_mut().filter(|_| !args.dry_run) {
        registry.finish_alone(target, true)?;
    }
    tell_age(memo::copied_ms(&ledger.copies, &chosen));
    open(args, target, &chosen)?;
    if args.dry_run {
        return conclude(out, "would be opened", &names, &format!("would open {}", names.join(", ")));
    }
    conclude(out, "open", &names, &format!("the target now serves {topics}; what was not copied is lost"))?;
    cutover::switch(args)?;
    if selection.is_all() { ledger.delete(target) } else { Ok(()) }
}

fn tell_age(copied_ms: Option<i64>) {
    let until = copied_ms.filter(|ms| *ms > 0).map(|ms| format!(": it has all records that the source had at {}", show_time(ms)));
    note!("{}{}", show_age(copied_ms, now_ms()), until.unwrap_or_default());
}

/// The removal of the rules that the migration has brought.
fn copied_rules(target: &mut Cluster, ledger: &Ledger) -> Outcome<Vec<RuleChange>> {
    let present = changes::entries(&rules::read(target).on_target()?);
    Ok(wave::for_cancel(&present, &ledger.marks(true)?))
}

/// Removes the `listed` rules that nobody has changed meanwhile. The ledger goes too, unless a later run needs its marks.
fn take_back(target: &mut Cluster, ledger: &mut Ledger, listed: &[RuleChange]) -> Outcome<()> {
    ledger.take(target)?;
    let present = changes::entries(&rules::read(target).on_target()?);
    let stored = ledger.marks(true)?;
    let listed: BTreeSet<_> = listed.iter().map(|change| &change.rule).collect();
    let mut removed = wave::for_cancel(&present, &stored);
    removed.retain(|change| listed.contains(&change.rule));
    // Saved first, so that after a crash no rule that this command has removed counts as removed by the operator.
    let mut marks = wave::marks_for_cancel(&present, &stored);
    ledger.save(target, &marks)?;
    let refused = rules::apply(target, &removed, false).on_target()?;
    marks.confirm(removed.iter().filter(|change| !refused.contains_key(&change.rule)));
    if marks == Marks::default() {
        return ledger.delete(target);
    }
    ledger.save(target, &marks)?;
    let name = ledger.topic_name();
    note!(
        "topic '{name}' stays, so that a later run undoes no change of the target's ACLs, quotas and group configs; delete it to have them all copied again"
    );
    Ok(())
}

/// Deletes the copies. A command that is running goes on if these topics were stopped.
fn cancel(target: &mut Cluster, chosen: &[ClosedTopic], ledger: &mut Ledger) -> Outcome<()> {
    // The marks of an earlier release would go with the notes of the copies.
    if ledger.exists() || chosen.iter().any(|copy| !Memo::of(copy).rules.is_empty()) {
        ledger.take(target)?;
        let mut marks = ledger.marks(true)?;
        chosen.iter().for_each(|copy| marks.remove_moved(&copy.name));
        ledger.save(target, &marks)?;
    }
    for some in chosen.chunk_by(|a, b| a.state.run == b.state.run) {
        let topics = some.iter().map(|topic| topic.id).collect();
        target.import_control(&Control::Cancel { run: some[0].state.run, topics }).on_target()?;
    }
    Ok(())
}

fn open(args: &Options, target: &mut Cluster, topics: &[ClosedTopic]) -> Outcome<()> {
    // The source is lost, so nobody knows whether it allowed everyone.
    let guarded = topics.iter().map(|topic| topic.name.clone()).collect();
    let has_rights = topics.iter().any(|topic| Memo::of(topic).has_rights);
    if let Some(why) = protection::exposure(args, has_rights.then_some(guarded), target, &[])? {
        return Err(Trouble::failed(why));
    }
    for topic in topics.iter().filter(|topic| Memo::of(topic).has_doubts == Some(true)) {
        note!(
            "warning: topic '{}' was copied across a gap and not compared, so keys that the source deleted may have values",
            harmless(&topic.name)
        );
    }
    for name in topics.iter().filter(|topic| Memo::of(topic).is_gone).map(|topic| harmless(&topic.name)) {
        note!("warning: the source had deleted topic '{name}', and its copy is opened too; `coreline topic delete {name}` removes it");
    }
    // A new run, so that no command that still follows appends behind the markers.
    let same = topics.iter().map(|topic| NewTopic {
        name: topic.name.clone(),
        id: Some(topic.id),
        leader_epochs: vec![0; topic.leaders.len()],
        replicas: -1,
        settings: Vec::new(),
    });
    let (source, producers) = (topics[0].state.source.clone(), Producers::Keep { below: 0 });
    let run = plan::begin(target, Begin { run: None, source, producers, topics: same.collect(), validate_only: args.dry_run })?.run;
    topics.iter().try_for_each(|topic| abort_transactions(target, (!args.dry_run).then_some(run), topic))?;
    if !args.dry_run {
        target.import_control(&Control::Promote { run, topics: topics.iter().map(|topic| topic.id).collect() }).on_target()?;
    }
    Ok(())
}

/// Names each open transaction, and with a `run` aborts it. The source may have committed it, and other partitions may have that marker.
fn abort_transactions(target: &mut Cluster, run: Option<Run>, topic: &ClosedTopic) -> Outcome<()> {
    let partitions = Vec::from_iter((0..topic.leaders.len() as i32).map(|index| (topic.name.clone(), index)));
    let questions = Vec::from_iter(
        partitions.iter().map(|p| Part { partition: TopicPartition { topic: topic.id, partition: p.1 }, ..Part::default() }),
    );
    let mut importer = Importer::new(run.unwrap_or(topic.state.run));
    let mut states = importer.append(target, questions.clone()).on_target()?;
    for open in target.retry(|target| target.open_transactions(&partitions)).on_target()? {
        let (verb, place) = (if run.is_some() { "aborting" } else { "would abort" }, named(&open.partition));
        note!("{verb} the transaction of producer {} in {place}, from offset {}", open.producer_id, open.first_offset);
        let Some(state) = states.get_mut(open.partition.1 as usize).filter(|_| run.is_some()) else { continue };
        let batches = import::markers(*state, [Ending::abort(&open)], now_ms());
        let part = Part { expected_end: Some(state.end), batches, ..questions[open.partition.1 as usize].clone() };
        *state = importer.append(target, vec![part]).on_target()?[0];
    }
    match partitions.iter().zip(states).find(|(_, state)| run.is_some() && state.last_stable < state.end) {
        Some((partition, _)) => Err(Trouble::failed(format!("{} still has an open transaction; run this again", named(partition)))),
        None => Ok(()),
    }
}
