//! The two ends of a migration that need no source: `--cancel` deletes the copy, and `--source-lost` opens it as it is.

use std::collections::BTreeSet;

use coreline_wire::message::import::{Begin, ClosedTopic, Control, NewTopic, Part, Producers, Run};
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;

use super::memo::{self, MARKS_MAX, Memo};
use super::survey::{self, LABEL, Selection, address};
use super::trouble::{Outcome, Place, Trouble};
use super::{MigrateArgs, conclude, count, cutover, fence, named, plan};
use crate::client::metadata::Topics;
use crate::client::{Cluster, Settings};
use crate::failure::Failure;
use crate::now_ms;
use crate::out::Out;
use crate::transfer::import::Importer;
use crate::transfer::rules::{self, Rules};
use crate::transfer::{Mode, checks};

pub(super) fn run(args: &MigrateArgs, selection: &Selection, from: &Settings, target: &mut Cluster, out: &mut Out) -> Outcome<()> {
    let source = Cluster::connect(from.clone()).and_then(|mut source| Ok((source.briefly(|s| s.metadata(Topics::All))?, source)));
    let source = match source.on_source() {
        Ok(source) => Some(source),
        // A missing or refused login is no lost source.
        Err(Trouble::Passing(why)) if args.source_lost && why.contains("SASL") => return Err(Trouble::failed(why)),
        Err(trouble @ Trouble::Final(_)) => return Err(trouble),
        Err(trouble) => {
            note!("{}", Failure::from(trouble).sentence().unwrap_or_default());
            None
        }
    };
    let mut all = target.import_control(&Control::List).on_target()?.topics;
    all.retain(|topic| topic.state.source.starts_with(LABEL));
    let addresses = BTreeSet::from_iter(all.iter().map(|topic| format!("; there is one from {}", Memo::of(topic).from.join(","))));
    let by_id = source.as_ref().map(|(metadata, _)| survey::label(metadata));
    let is_named = |topic: &&ClosedTopic| {
        Some(&topic.state.source) == by_id.as_ref() || Memo::of(topic).from.iter().any(|address| from.brokers.contains(address))
    };
    let label = all.iter().find(is_named).map(|topic| topic.state.source.clone());
    all.retain(|topic| Some(&topic.state.source) == label.as_ref());
    let (chosen, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|topic| selection.has(&topic.name));
    if chosen.is_empty() {
        let hint = if label.is_some() { " that has these topics".to_owned() } else { String::from_iter(addresses) };
        return Err(Trouble::failed(format!("the target has no unfinished migration from {}{hint}", from.brokers.join(","))));
    }
    let names = Vec::from_iter(chosen.iter().map(|topic| topic.name.clone()));
    checks::rights(target, "the target", checks::TO_WRITE, Some(&names))?;
    let topics = count(names.len(), "topic");
    if args.cancel {
        if args.dry_run {
            return conclude(out, "would be deleted", &names, &format!("would delete the copies of {}", names.join(", ")));
        }
        // In this order, so that no cutover that is running finishes without its fence.
        cancel(target, &chosen, &others)?;
        source.map_or(Ok(()), |(_, mut source)| fence::lift_acls(&mut source, &names))?;
        return conclude(out, "deleted", &names, &format!("deleted the copy of {topics}"));
    }
    let brokers = target.retry(|target| target.metadata(Topics::None)).on_target()?.brokers;
    let answering = source.map(|(metadata, _)| metadata).filter(|metadata| metadata.brokers != brokers && by_id == label);
    let whole = answering.filter(|metadata| survey::out_of_sync(metadata, |name| names.iter().any(|one| one == name)).is_none());
    if whole.is_some_and(|metadata| chosen.iter().any(|copy| metadata.topic(&copy.name).map(survey::id_of) == Some(copy.id))) {
        return Err(Trouble::failed("nothing was changed, because the source is running and in sync; cut over without --source-lost"));
    }
    open(args, target, &chosen)?;
    if args.dry_run {
        return conclude(out, "would be opened", &names, &format!("would open {}", names.join(", ")));
    }
    conclude(out, "open", &names, &format!("the target now serves {topics}; what was not copied is lost"))?;
    cutover::switch(args)
}

/// The rules go with the last topic. A command that is running goes on if these topics were stopped.
fn cancel(target: &mut Cluster, chosen: &[ClosedTopic], others: &[ClosedTopic]) -> Outcome<()> {
    let mut added = BTreeSet::from_iter(chosen.iter().flat_map(|topic| Memo::of(topic).rules));
    for other in others {
        let mut memo = Memo::of(other);
        let moved = Vec::from_iter(std::iter::from_fn(|| added.pop_first()).take(MARKS_MAX.saturating_sub(memo.rules.len())));
        if !moved.is_empty() {
            memo.rules.extend(moved);
            target.import_control(&Control::Note { run: other.state.run, notes: vec![(other.id, memo.note())] }).on_target()?;
        }
    }
    for some in chosen.chunk_by(|a, b| a.state.run == b.state.run) {
        target
            .import_control(&Control::Cancel { run: some[0].state.run, topics: some.iter().map(|topic| topic.id).collect() })
            .on_target()?;
    }
    if others.is_empty() {
        let mut present = rules::read(target).on_target()?;
        memo::retain(&mut present, |mark| added.contains(&mark));
        rules::change(target, present, &Rules { acls: Some(BTreeSet::new()), ..Rules::default() }, Mode::Mirror, false).on_target()?;
    }
    Ok(())
}

fn open(args: &MigrateArgs, target: &mut Cluster, topics: &[ClosedTopic]) -> Outcome<()> {
    if let Some(why) = plan::unprotected(args, topics.iter().any(|topic| Memo::of(topic).has_rights), target)? {
        return Err(Trouble::failed(why));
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
    let questions = Vec::from_iter(partitions.iter().map(|p| Part { partition: address(topic.id, p.1), ..Part::default() }));
    let mut importer = Importer::new(run.unwrap_or(topic.state.run));
    let mut states = importer.append(target, questions.clone()).on_target()?;
    for open in target.retry(|target| target.open_transactions(&partitions)).on_target()? {
        let (verb, place) = (if run.is_some() { "aborting" } else { "would abort" }, named(&open.partition));
        note!("{verb} the transaction of producer {} in {place}, from offset {}", open.producer_id, open.first_offset);
        let Some(state) = states.get_mut(open.partition.1 as usize).filter(|_| run.is_some()) else { continue };
        let marker = EndTransactionMarker { committed: false, coordinator_epoch: open.coordinator_epoch.max(0) };
        let mut batch = marker.batch(open.producer_id, open.producer_epoch, now_ms()).to_vec();
        patch_base_offset(&mut batch, state.end);
        patch_leader_epoch(&mut batch, state.last_epoch);
        let part = Part { expected_end: Some(state.end), batches: batch.into(), ..questions[open.partition.1 as usize].clone() };
        *state = importer.append(target, vec![part]).on_target()?[0];
    }
    match partitions.iter().zip(states).find(|(_, state)| run.is_some() && state.last_stable < state.end) {
        Some((partition, _)) => Err(Trouble::failed(format!("{} still has an open transaction; run this again", named(partition)))),
        None => Ok(()),
    }
}
