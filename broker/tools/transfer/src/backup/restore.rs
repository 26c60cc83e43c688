//! `coreline backup restore`: imports the topics of a backup while they are closed to clients, and opens all of them at once.
//!
//! The progress is the ends of the closed logs, and a note says whether the rules are written.
//! Transactions that were open at the backup are aborted.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::Cluster;
use coreline_health::health::RESTORE_SOURCE;
use coreline_reports::failure::Failure;
use coreline_reports::moment::show_time;
use coreline_reports::pattern::Pattern;
use coreline_reports::rights;
use coreline_wire::acl::{Acl, ResourceType};
use coreline_wire::ids::{TopicId, TopicPartition};
use coreline_wire::message::import::{Arrival, Begin, ClosedTopic, Control, NewTopic, Producers, Purpose, Run};

use super::catalog::Catalog;
use super::manifest::{Cursors, Log, Manifest};
use super::restore_checks::{Chosen, Plan, Progress, Restored, Survey};
use super::store::Store;
use super::verify::{self, Findings};
use super::{Summary, restore_groups, schemas};
use crate::defaults::{self, Change};
use crate::groups::queues;
use crate::restore::estimate::Estimate;
use crate::restore::filler::{Filler, Records};
use crate::rules::backup;
use crate::settings::{DURABILITY, Defaults, MIN_ISR};
use crate::{checks, groups, import, refusal, restore, rules, some_of, topics};

/// What a restore of a backup is asked for.
#[derive(Debug)]
pub struct RestoreOptions {
    /// What every restore has.
    pub common: restore::Options,
    /// Which backup; `None` for the newest.
    pub backup: Option<u32>,
    /// Add the missing rules also to a cluster in use, or with only some topics.
    pub with_rules: bool,
    /// Restore no topics, and only add the missing rules.
    pub only_rules: bool,
    /// Leave out the schemas.
    pub no_schemas: bool,
    /// Go on although deleted keys or aborted records may return.
    pub allow_unproven: bool,
    /// Names and patterns of the groups whose offsets are left out.
    pub exclude_group: Vec<String>,
}

/// Restores a backup, or with `dry_run` makes all checks.
pub fn restore(cluster: &mut Cluster, place: &Store, args: &RestoreOptions) -> Result<Restored, Failure> {
    let catalog = Catalog::read(place)?;
    let (chosen, survey) = look(cluster, &catalog, args)?;
    let (manifest, closed) = (&chosen.manifest, &survey.imports.topics);
    if args.only_rules {
        return add_rules(args, cluster, &chosen, &survey);
    }
    let (begin, defaults, coming) = prepare(args, cluster, manifest, &survey)?;
    restore::check_capacity(cluster, std::slice::from_ref(&begin), &Progress::default().note())?;
    let has_imported = follows_import(import::begin(cluster, begin.clone())?.run, closed);
    let mut plan = Plan::make(args, cluster, &chosen, &survey, has_imported)?;
    let findings = verify::read(&catalog, manifest, cursors(cluster, manifest, closed)?, false);
    check_complete(manifest, &findings)?;
    match super::unproven(manifest) {
        Some(why) if args.allow_unproven => note!("warning: {why}"),
        Some(why) => return Err(crate::refusal(format!("{why}; choose another with --backup, or add --allow-unproven"))),
        None => {}
    }
    let total = check_size_and_age(args, cluster, manifest, (&begin, &defaults), &findings)?;
    let mut schemas = if args.no_schemas { None } else { schemas::Restore::check(cluster, manifest, survey.is_origin_of(manifest))? };
    plan.schemas_added = schemas.as_ref().map_or(0, schemas::Restore::count);
    args.common.bring(cluster, coming)?;
    if !args.common.dry_run {
        // First, so that no schema that is registered during the copy takes one of their ids.
        schemas.iter_mut().try_for_each(|schemas| schemas.write(cluster))?;
        let late = restore::carry_out(cluster, vec![begin], total, |filler, ids| {
            filler.note(ids, &plan.progress.note())?;
            fill(filler, place, manifest, ids)?;
            write_groups_and_rules(args, filler, ids, &chosen, &survey, &mut plan)
        })?;
        let failed = |error| format!("the topics are restored, but not the ACLs on the cluster ({error}); add them with --only-rules");
        rights::create(cluster, &late).map_err(|error| Failure::Failed(failed(error)))?;
    }
    let groups = manifest.groups.len() - plan.groups_left_out.len();
    Ok(plan.report(Summary { groups, ..Summary::of(manifest, total) }))
}

/// Deletes the topics of an unfinished restore, and returns their names.
pub fn cancel_restore(cluster: &mut Cluster, place: &Store, args: &RestoreOptions) -> Result<Vec<String>, Failure> {
    let closed = look(cluster, &Catalog::read(place)?, args)?.1.imports.topics;
    let names = args.common.cancel(cluster, closed.iter().filter(|topic| topic.state.source.starts_with(RESTORE_SOURCE)))?;
    if Progress::of(&closed).has_rules {
        note!("the ACLs, quotas and group settings that the restore has added stay, because clients may depend on them by now");
    } else if !names.is_empty() {
        note!("the cluster no longer counts as new, so a later restore adds ACLs, quotas and group settings only with --with-rules");
    }
    Ok(names)
}

/// Reads the backup and the cluster, and checks the user's rights.
fn look(cluster: &mut Cluster, catalog: &Catalog<'_>, args: &RestoreOptions) -> Result<(Chosen, Survey), Failure> {
    let chosen = chosen(args, catalog.manifest(catalog.choose(args.backup)?)?)?;
    let manifest = &chosen.manifest;
    let needed =
        Vec::from_iter(checks::TO_WRITE.iter().copied().filter(|(on, _)| *on != ResourceType::Group || !manifest.groups.is_empty()));
    checks::rights(cluster, "the cluster", &needed, Some(&Vec::from_iter(manifest.topics.keys().cloned())))?;
    let survey = survey(cluster, manifest)?;
    Ok((chosen, survey))
}

/// Whether another import or a shrink has come before this restore, as far as no note of its `closed` topics says so. Runs count from 1.
fn follows_import(next: Run, closed: &[ClosedTopic]) -> bool {
    // A command that is killed right after it has created its topics leaves no note.
    let is_noted = closed.iter().any(|topic| !topic.state.note.is_empty());
    let first = closed.iter().map(|topic| topic.state.run).min().unwrap_or(next);
    !is_noted && first > 1
}

fn survey(cluster: &mut Cluster, manifest: &Manifest) -> Result<Survey, Failure> {
    let mut imports = cluster.import_control(&Control::List)?;
    let metadata = topics::all(cluster)?;
    let mut open: BTreeSet<_> = metadata.topics.iter().filter(|topic| !topic.internal).map(|topic| topic.name.clone()).collect();
    // A topic that is being shrunk has had its clients.
    for topic in imports.topics.iter().filter(|topic| matches!(topic.state.purpose, Purpose::Import { .. })) {
        open.remove(&topic.name);
    }
    imports.topics.retain(|topic| manifest.topics.contains_key(&topic.name));
    Ok(Survey { metadata, imports, open })
}

fn add_rules(args: &RestoreOptions, cluster: &mut Cluster, chosen: &Chosen, survey: &Survey) -> Result<Restored, Failure> {
    let mut plan = Plan::make(args, cluster, chosen, survey, false)?;
    if !args.common.dry_run && !plan.rules.changes.is_empty() {
        // A run without topics, by which a later restore sees that rules may have been revoked.
        let source = RESTORE_SOURCE.to_owned();
        import::begin(cluster, Begin { run: None, source, producers: Producers::Retire, topics: Vec::new(), validate_only: false })?;
        let present = rules::read(cluster)?;
        let late = backup::write_early(&mut plan.rules, cluster, &present)?;
        rights::create(cluster, &late)?;
    }
    Ok(plan.report(Summary { topics: Vec::new(), partitions: 0, groups: 0, ..Summary::of(&chosen.manifest, 0) }))
}

fn check_complete(manifest: &Manifest, findings: &Findings) -> Result<(), Failure> {
    if findings.incomplete.is_empty() {
        return Ok(());
    }
    let number = manifest.number;
    let names = some_of(&Vec::from_iter(&findings.incomplete));
    Err(refusal(if findings.unread.is_empty() {
        format!("backup {number} is damaged and lacks records of {names}; try --exclude, or an earlier --backup")
    } else {
        format!("files of backup {number} cannot be read, and the others do not have all records of {names}")
    }))
}

/// The part of a backup that the arguments ask for, as it will be in the cluster.
fn chosen(args: &RestoreOptions, mut manifest: Manifest) -> Result<Chosen, Failure> {
    let selection = &args.common.selection;
    selection.check(&Vec::from_iter(manifest.topics.keys().cloned()), &format!("backup {}", manifest.number))?;
    let others = manifest.topics.keys().filter(|name| !selection.has(name)).cloned().collect();
    manifest.topics.retain(|name, _| selection.has(name));
    let excluded = Pattern::parse_all(&args.exclude_group, false)?;
    let topics = &manifest.topics;
    groups::retain(&mut manifest.groups, |group, topic, index, at| {
        let Some(log) = topics.get(topic).and_then(|topic| topic.partitions.get(usize::try_from(index).ok()?)) else { return false };
        // Java's consumer waits for a leader with at least this epoch. One that the partition never reached is of another log.
        if at.leader_epoch > log.leader_epoch {
            at.leader_epoch = -1;
        }
        !excluded.iter().any(|pattern| pattern.fits(group))
    });
    // The backups of earlier releases lack the partitions in which a share group had no state.
    queues::fit(&mut manifest.groups, |name| topics.get(name).iter().flat_map(|topic| &topic.partitions).map(|log| log.end).collect());
    if !args.common.selection.asked().is_empty() && !args.with_rules && !args.only_rules {
        manifest.users.clear();
    }
    let originals = manifest.topics.keys().map(|was| (args.common.name.as_ref().unwrap_or(was).clone(), was.clone())).collect();
    if let Some(name) = &args.common.name {
        if manifest.topics.len() != 1 {
            return Err(Failure::Usage(format!("--as needs exactly one topic, and {} are chosen", manifest.topics.len())));
        }
        manifest.topics = manifest.topics.into_values().map(|topic| (name.clone(), topic)).collect();
        for group in manifest.groups.values_mut() {
            group.topics = std::mem::take(&mut group.topics).into_values().map(|offsets| (name.clone(), offsets)).collect();
        }
    }
    for (key, value) in &args.common.configs {
        manifest.topics.values_mut().for_each(|topic| _ = topic.settings.topic.insert(key.clone(), value.clone()));
    }
    Ok(Chosen { manifest, originals, others })
}

/// The request that validates the topics and then creates them, the defaults that they will inherit, and the changes for those.
fn prepare(
    args: &RestoreOptions,
    cluster: &mut Cluster,
    manifest: &Manifest,
    survey: &Survey,
) -> Result<(Begin, Defaults, Vec<Change>), Failure> {
    let closed = &survey.imports.topics;
    let metadata = &survey.metadata;
    let renamed = args.common.name.as_ref().map(|_| format!(", topic {}", args.common.selection.asked().join(","))).unwrap_or_default();
    let source =
        format!("{RESTORE_SOURCE}{} of cluster {} at {}{renamed}", manifest.number, manifest.cluster_id, show_time(manifest.time_ms));
    if let Some(other) = closed.iter().find(|topic| topic.state.source != source) {
        let how = if other.state.source.starts_with(RESTORE_SOURCE) { "; continue that with --backup, or use --cancel" } else { "" };
        return Err(refusal(format!("topic '{}' is being filled from {}{how}", other.name, other.state.source)));
    }
    let begun: BTreeMap<_, _> = closed.iter().map(|topic| (&topic.name, topic.id)).collect();
    let taken = Vec::from_iter(manifest.topics.keys().filter(|name| metadata.topic(name).is_some() && !begun.contains_key(name)));
    restore::check_names(&taken)?;
    let is_new = args.common.name.is_none() && !survey.is_origin_of(manifest);
    let retires = match closed.first() {
        Some(topic) => topic.state.purpose == Purpose::Import { retires_producers: true },
        None => survey.imports.first_producer_id.is_some(),
    };
    let mut all = Vec::from_iter(manifest.topics.values().map(|topic| topic.settings.clone()));
    // These defaults follow from the size of a cluster.
    all.iter_mut().for_each(|settings| settings.default.retain(|key, _| ![MIN_ISR, DURABILITY].contains(&key.as_str())));
    let is_unused = metadata.topics.iter().all(|topic| topic.internal || begun.contains_key(&topic.name));
    let (mut defaults, coming) = args.common.defaults(cluster, is_unused.then(|| defaults::of_topics(&all)))?;
    let (mut topics, nodes) = (Vec::new(), metadata.brokers.len());
    for ((name, topic), settings) in manifest.topics.iter().zip(all) {
        let replicas =
            args.common.replicas.unwrap_or(if manifest.nodes == 1 && topic.replicas == 1 { -1 } else { topic.replicas.min(nodes) as i16 });
        // A restore that has begun was allowed to keep its records locally.
        let original = Some(&topic.settings).filter(|_| !begun.contains_key(name));
        let settings = args.common.settings(cluster, &mut defaults, name, &settings, original)?;
        let id = begun.get(name).copied().or(Some(topic.id).filter(|id| is_new && *id != TopicId::default()));
        let leader_epochs = topic.partitions.iter().map(|log| log.leader_epoch).collect();
        topics.push(NewTopic { name: name.clone(), id, leader_epochs, replicas, settings: settings.into_iter().collect() });
    }
    let producers = if retires { Producers::Retire } else { Producers::Keep { below: manifest.producer_ids } };
    if args.common.replicas.is_none() && manifest.topics.values().any(|topic| topic.replicas > nodes) {
        note!("warning: topics get fewer replicas than they had, because this cluster has only {nodes} running node(s)");
    }
    Ok((Begin { run: None, source, producers, topics, validate_only: true }, defaults, coming))
}

/// Where each log begins, or an earlier command has left it.
fn cursors(cluster: &mut Cluster, manifest: &Manifest, closed: &[ClosedTopic]) -> Result<Cursors, Failure> {
    let mut cursors = manifest.starts();
    for ((name, index), end) in topics::closed_ends(cluster, closed)? {
        cursors.0.extend(manifest.log(&name, index).map(|log| (log.id, end.max(log.start))));
    }
    Ok(cursors)
}

/// Returns the bytes to copy.
fn check_size_and_age(
    args: &RestoreOptions,
    cluster: &mut Cluster,
    manifest: &Manifest,
    (begin, defaults): (&Begin, &Defaults),
    findings: &Findings,
) -> Result<u64, Failure> {
    let mut estimate = Estimate::new(checks::sizes(cluster)?, true);
    for (new, topic) in begin.topics.iter().zip(manifest.topics.values()) {
        let effective = defaults.values.clone().into_iter().chain(new.settings.iter().cloned()).collect();
        let logs = topic.partitions.iter().filter_map(|log| findings.logs.get(&log.id));
        estimate.add(new, effective, logs.map(|(bytes, oldest_ms)| (*bytes, *oldest_ms..manifest.time_ms)));
    }
    estimate.check(&args.common)?;
    Ok(findings.logs.values().map(|(bytes, _)| bytes).sum())
}

/// Copies the records into the closed topics, which have these ids.
fn fill(filler: &mut Filler<'_>, place: &Store, manifest: &Manifest, ids: &[TopicId]) -> Result<(), Failure> {
    let mut targets = BTreeMap::new();
    for (topic, id) in manifest.topics.values().zip(ids) {
        targets.extend((0..).zip(&topic.partitions).map(|(partition, log)| (log.id, TopicPartition { topic: *id, partition })));
    }
    filler.resume(targets.values().copied())?;
    let mut cursors = manifest.starts();
    cursors.0.iter_mut().for_each(|(log, cursor)| *cursor = filler.state(targets[log]).end.max(*cursor));
    let logs = BTreeMap::from_iter(manifest.logs().map(|(name, _, log)| (log.id, (log, manifest.topics[name].settings.is_of_coreline()))));
    // Kafka's records count as punctual.
    let arrival = |(log, is_of_coreline): (&Log, bool), end| {
        Arrival::UnlessExpired(log.arrival_ms(end).or(is_of_coreline.then_some(manifest.time_ms)))
    };
    let mut unread = None;
    for pack in &manifest.packs {
        let mut all = Vec::new();
        // A file that cannot be read may have other topics only. If not, the next extent does not fit.
        for (extent, batches) in pack.read(place, |extent| cursors.need(extent)).map_err(|why| unread = Some(why)).unwrap_or_default() {
            let from = cursors.0.insert(extent.log, extent.to).unwrap_or(0);
            let Some(batches) = batches.filter(|_| extent.from <= from) else {
                return Err(unread.unwrap_or_else(|| place.damage(&pack.name, "it has changed since it was verified")).into());
            };
            all.push(Records { partition: targets[&extent.log], from, batches, arrival: arrival(logs[&extent.log], extent.to) });
        }
        filler.copy(all)?;
    }
    filler.meter.end();
    if let Some((topic, ..)) = manifest.logs().find(|(.., log)| cursors.is_before((log.id, log.end))) {
        return Err(unread.map_or_else(|| Failure::Failed(format!("the backup lacks records of topic '{topic}'")), Failure::from));
    }
    filler.set_bounds(manifest.logs().map(|(.., log)| (targets[&log.id], log.start..log.end)))?;
    manifest.logs().try_for_each(|(name, _, log)| filler.abort_open(name, targets[&log.id], manifest.time_ms).map(drop))
}

/// The checks are made again, since the copy may have taken hours. Returns the ACLs that are to be added once the topics are open.
fn write_groups_and_rules(
    args: &RestoreOptions,
    filler: &mut Filler<'_>,
    ids: &[TopicId],
    chosen: &Chosen,
    survey: &Survey,
    plan: &mut Plan,
) -> Result<Vec<Acl>, Failure> {
    let cluster = &mut *filler.cluster;
    plan.groups_left_out = restore_groups::write(cluster, &chosen.manifest.groups, chosen.is_renamed())?;
    let present = rules::read(cluster)?;
    backup::yield_to(&mut plan.rules, &present);
    if let Some(why) = plan.obstacle(args, cluster, chosen, survey, &present)? {
        return Err(Failure::Failed(why));
    }
    let late = backup::write_early(&mut plan.rules, cluster, &present)?;
    if !plan.rules.changes.is_empty() {
        filler.note(ids, &Progress { has_rules: true, ..plan.progress }.note())?;
    }
    Ok(late)
}
