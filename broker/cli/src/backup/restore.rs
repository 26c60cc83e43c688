//! `coreline backup restore`: imports the topics of a backup while they are closed to clients, and opens all of them at once.
//!
//! The progress is the ends of the closed logs, and a note says whether the rules are written.
//! Transactions that were open at the backup are aborted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use clap::Args;
use coreline_status::health::RESTORE_SOURCE;
use coreline_text::order::IntoTree;
use coreline_tier::pack;
use coreline_view::meter::Meter;
use coreline_wire::acl::{Acl, ResourceType};
use coreline_wire::ids::{TopicId, TopicPartition};
use coreline_wire::message::import::{Begin, ClosedTopic, Control, LogState, NewTopic, Part, Producers, Purpose, Run};
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;

use super::catalog::Catalog;
use super::manifest::{Cursors, Manifest};
use super::restore_checks::{Chosen, Plan, Progress, Survey};
use super::store::{PlaceArgs, Store};
use super::verify::{self, Findings};
use super::{Choice, Summary, restore_groups, schemas};
use crate::acl::rights;
use crate::client::metadata::Topics;
use crate::client::offsets::LATEST;
use crate::client::{ClientError, Cluster};
use crate::failure::Failure;
use crate::moment::show_time;
use crate::pattern::Pattern;
use crate::remote::{Remote, Session};
use crate::transfer::capacity::{self, Share};
use crate::transfer::expiry;
use crate::transfer::groups::queues;
use crate::transfer::import::Importer;
use crate::transfer::refusal;
use crate::transfer::restore::retired_producers;
use crate::transfer::restore::{Restoring, connect};
use crate::transfer::rules::backup;
use crate::transfer::settings::{Defaults, Settings};
use crate::transfer::some_of;
use crate::transfer::{checks, groups, rules, tiering};

/// Partitions in one request.
const PARTITIONS_AT_ONCE: usize = 1000;
/// Bytes of one partition in one request, unless a batch is larger.
const PART_BYTES: usize = 4 << 20;

#[derive(Args, Debug)]
pub(super) struct Restore {
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    pub(super) choice: Choice,
    /// Which backup [default: the newest].
    #[arg(long, value_name = "N")]
    backup: Option<u32>,
    /// Restore the one --topic under this name.
    #[arg(long = "as", value_name = "NAME", requires = "topics")]
    name: Option<String>,
    /// Replicas of each partition [default: as before, at most one per node; the cluster's default for a single node's backup].
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    #[command(flatten)]
    common: Restoring,
    /// Leave out the ACLs, and go on even if this cluster does not protect the topics as the original did.
    #[arg(long, alias = "without-acls")]
    pub(super) no_acls: bool,
    /// Add the missing ACLs, quotas and group settings also to a cluster in use, or with --topic. They may have been revoked.
    #[arg(long)]
    pub(super) with_rules: bool,
    /// Restore no topics, and only add the missing ACLs, quotas and group settings.
    #[arg(long, conflicts_with_all = ["with_rules", "name", "cancel"])]
    pub(super) only_rules: bool,
    /// Leave out the schemas, even if the records carry ids that mean something else in this cluster.
    #[arg(long, alias = "without-schemas")]
    no_schemas: bool,
    /// Leave out the offsets of these groups, by name or pattern; repeatable.
    #[arg(long, value_name = "GROUP")]
    exclude_group: Vec<String>,
}

pub(super) fn run(args: &Restore, remote: &Remote) -> Result<(), Failure> {
    let place = args.place.open()?;
    let mut session = connect(remote)?;
    let cluster = &mut session.cluster;
    let catalog = Catalog::read(&place)?;
    let chosen = chosen(args, catalog.manifest(catalog.choose(args.backup)?)?)?;
    let manifest = &chosen.manifest;
    let needed =
        Vec::from_iter(checks::TO_WRITE.iter().copied().filter(|(on, _)| *on != ResourceType::Group || !manifest.groups.is_empty()));
    checks::rights(cluster, "the cluster", &needed, Some(&Vec::from_iter(manifest.topics.keys().cloned())))?;
    let survey = survey(cluster, manifest)?;
    let closed = &survey.imports.topics;
    if args.common.cancel {
        return cancel(&mut session, closed, args.common.dry_run);
    }
    if args.only_rules {
        return add_rules(args, &mut session, &chosen, &survey);
    }
    let begin = prepare(args, cluster, manifest, &survey)?;
    check_capacity(cluster, &begin)?;
    let has_imported = follows_import(send_begin(cluster, begin.clone())?.0, closed);
    let mut plan = Plan::make(args, cluster, &chosen, &survey, has_imported)?;
    let findings = verify::read(&catalog, manifest, cursors(cluster, manifest, closed)?, false);
    check_complete(manifest, &findings)?;
    super::warn_of_unproven(manifest);
    let total = check_size_and_age(args, cluster, manifest, &begin, &findings)?;
    let is_own_cluster = survey.metadata.cluster_id.as_ref() == Some(&manifest.cluster_id);
    let mut schemas = if args.no_schemas { None } else { schemas::Restore::check(cluster, manifest, is_own_cluster)? };
    plan.schemas_added = schemas.as_ref().map_or(0, schemas::Restore::count);
    if args.common.dry_run {
        return plan.print(&mut session.out, &summary(manifest, &plan, total), true);
    }
    // First, so that no schema that is registered during the copy takes one of their ids.
    schemas.iter_mut().try_for_each(|schemas| schemas.write(cluster))?;
    session.catch_interrupts()?;
    let filled = fill(&mut session, (&place, manifest), Begin { validate_only: false, ..begin }, total, plan.progress);
    let late = match filled.and_then(|held| open(args, &mut session.cluster, &chosen, &survey, &mut plan, &held)) {
        Ok(late) => late,
        Err(failure) => {
            const NEXT: &str = "the topics stay closed: the same command continues, and --cancel deletes them";
            return Err(match failure.sentence() {
                Some(why) if !session.stop.is_raised() => Failure::Failed(format!("{why}; {NEXT}")),
                _ => session.interrupted(format!("interrupted; {NEXT}")),
            });
        }
    };
    if let Err(error) = rights::create(&mut session.cluster, &late) {
        return Err(Failure::Failed(format!(
            "the topics are restored, but not the ACLs on the cluster ({error}); add them with --only-rules"
        )));
    }
    plan.print(&mut session.out, &summary(manifest, &plan, total), false)
}

/// Whether another import or a shrink has come before this restore, as far as no note of its `closed` topics says so. Runs count from 1.
fn follows_import(next: Run, closed: &[ClosedTopic]) -> bool {
    // A command that is killed right after it has created its topics leaves no note.
    let is_noted = closed.iter().any(|topic| !topic.state.note.is_empty());
    let first = closed.iter().map(|topic| topic.state.run).min().unwrap_or(next);
    !is_noted && first > 1
}

fn check_capacity(cluster: &mut Cluster, begin: &Begin) -> Result<(), Failure> {
    let text_bytes = begin.source.len() + Progress::default().note().len();
    let share = |topic: &NewTopic| (topic.name.clone(), Share { partitions: topic.leader_epochs.len(), text_bytes });
    capacity::check(cluster, begin.topics.iter().map(share).into_tree())
}

/// The closed topics of a run.
struct Held {
    run: Run,
    ids: Vec<TopicId>,
}

fn survey(cluster: &mut Cluster, manifest: &Manifest) -> Result<Survey, Failure> {
    let mut imports = cluster.import_control(&Control::List)?;
    let metadata = cluster.retry(|cluster| cluster.metadata(Topics::All))?;
    let mut open: BTreeSet<_> = metadata.topics.iter().filter(|topic| !topic.internal).map(|topic| topic.name.clone()).into_tree();
    // A topic that is being shrunk has had its clients.
    for topic in imports.topics.iter().filter(|topic| matches!(topic.state.purpose, Purpose::Import { .. })) {
        open.remove(&topic.name);
    }
    imports.topics.retain(|topic| manifest.topics.contains_key(&topic.name));
    Ok(Survey { metadata, imports, open })
}

fn summary(manifest: &Manifest, plan: &Plan, bytes: u64) -> Summary {
    Summary { groups: manifest.groups.len() - plan.groups_left_out.len(), ..Summary::of(manifest, bytes) }
}

fn add_rules(args: &Restore, session: &mut Session, chosen: &Chosen, survey: &Survey) -> Result<(), Failure> {
    let mut plan = Plan::make(args, &mut session.cluster, chosen, survey, false)?;
    if !args.common.dry_run && !plan.rules.changes.is_empty() {
        // A run without topics, by which a later restore sees that rules may have been revoked.
        let source = RESTORE_SOURCE.to_owned();
        send_begin(
            &mut session.cluster,
            Begin { run: None, source, producers: Producers::Retire, topics: Vec::new(), validate_only: false },
        )?;
        let present = rules::read(&mut session.cluster)?;
        let late = backup::write_early(&mut plan.rules, &mut session.cluster, &present)?;
        rights::create(&mut session.cluster, &late)?;
    }
    let summary = Summary { topics: Vec::new(), partitions: 0, groups: 0, ..Summary::of(&chosen.manifest, 0) };
    plan.print(&mut session.out, &summary, args.common.dry_run)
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
fn chosen(args: &Restore, mut manifest: Manifest) -> Result<Chosen, Failure> {
    let selection = args.choice.selection()?;
    selection.check(&Vec::from_iter(manifest.topics.keys().cloned()), &format!("backup {}", manifest.number))?;
    let others = manifest.topics.keys().filter(|name| !selection.has(name)).cloned().into_tree();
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
    if !args.choice.topics.is_empty() && !args.with_rules && !args.only_rules {
        manifest.users.clear();
    }
    let originals = manifest.topics.keys().map(|was| (args.name.as_ref().unwrap_or(was).clone(), was.clone())).into_tree();
    if let Some(name) = &args.name {
        if manifest.topics.len() != 1 {
            return Err(Failure::Usage(format!("--as needs exactly one topic, and {} are chosen", manifest.topics.len())));
        }
        manifest.topics = manifest.topics.into_values().map(|topic| (name.clone(), topic)).into_tree();
        for group in manifest.groups.values_mut() {
            group.topics = std::mem::take(&mut group.topics).into_values().map(|offsets| (name.clone(), offsets)).into_tree();
        }
    }
    for config in &args.common.configs {
        let (key, value) = crate::key_value(config)?;
        manifest.topics.values_mut().for_each(|topic| _ = topic.settings.topic.insert(key.clone(), value.clone()));
    }
    Ok(Chosen { manifest, originals, others })
}

/// The request that validates the topics, and then creates them.
fn prepare(args: &Restore, cluster: &mut Cluster, manifest: &Manifest, survey: &Survey) -> Result<Begin, Failure> {
    let closed = &survey.imports.topics;
    let metadata = &survey.metadata;
    let renamed = args.name.as_ref().map(|_| format!(", topic {}", args.choice.topics.join(","))).unwrap_or_default();
    let source =
        format!("{RESTORE_SOURCE}{} of cluster {} at {}{renamed}", manifest.number, manifest.cluster_id, show_time(manifest.time_ms));
    if let Some(other) = closed.iter().find(|topic| topic.state.source != source) {
        let how = if other.state.source.starts_with(RESTORE_SOURCE) { "; continue that with --backup, or use --cancel" } else { "" };
        return Err(refusal(format!("topic '{}' is being filled from {}{how}", other.name, other.state.source)));
    }
    let begun: BTreeMap<_, _> = closed.iter().map(|topic| (&topic.name, topic.id)).into_tree();
    let taken = Vec::from_iter(manifest.topics.keys().filter(|name| metadata.topic(name).is_some() && !begun.contains_key(name)));
    if !taken.is_empty() {
        return Err(refusal(format!(
            "these topics exist already: {}; use --exclude, or --topic with --as, or stop their clients and delete them. With \
             auto.create.topics.enable, a client that still runs creates a deleted topic again",
            some_of(&taken)
        )));
    }
    let is_new = args.name.is_none() && metadata.cluster_id.as_ref() != Some(&manifest.cluster_id);
    let retires = match closed.first() {
        Some(topic) => topic.state.purpose == Purpose::Import { retires_producers: true },
        None => survey.imports.first_producer_id.is_some(),
    };
    let (mut defaults, mut topics, nodes) = (Defaults::of(cluster)?, Vec::new(), metadata.brokers.len());
    for (name, topic) in &manifest.topics {
        let replicas =
            args.replicas.unwrap_or(if manifest.nodes == 1 && topic.replicas == 1 { -1 } else { topic.replicas.min(nodes) as i16 });
        let mut settings = topic.settings.clone();
        // These defaults follow from the size of a cluster.
        settings.default.retain(|key, _| !["min.insync.replicas", "durability.class"].contains(&key.as_str()));
        let mut fitted = tiering::fit(&mut defaults, cluster, &settings, args.common.keep_local)?;
        if let Some(why) = tiering::obstacle(name, &topic.settings, &fitted).filter(|_| !begun.contains_key(name)) {
            return Err(refusal(why));
        }
        fitted.values.extend(args.common.configs.iter().filter_map(|config| crate::key_value(config).ok()));
        fitted.unsupported.iter().for_each(|what| note!("warning: topic '{name}' cannot have {what}"));
        let id = begun.get(name).copied().or(Some(topic.id).filter(|id| is_new && *id != TopicId::default()));
        let leader_epochs = topic.partitions.iter().map(|log| log.leader_epoch).collect();
        topics.push(NewTopic { name: name.clone(), id, leader_epochs, replicas, settings: fitted.values.into_iter().collect() });
    }
    let producers = if retires { Producers::Retire } else { Producers::Keep { below: manifest.producer_ids } };
    if args.replicas.is_none() && manifest.topics.values().any(|topic| topic.replicas > nodes) {
        note!("warning: topics get fewer replicas than they had, because this cluster has only {nodes} running node(s)");
    }
    Ok(Begin { run: None, source, producers, topics, validate_only: true })
}

/// Where each log begins, or an earlier command has left it.
fn cursors(cluster: &mut Cluster, manifest: &Manifest, closed: &[ClosedTopic]) -> Result<Cursors, Failure> {
    let begun = Vec::from_iter(closed.iter().flat_map(|topic| (0..topic.leaders.len() as i32).map(|index| (topic.name.clone(), index))));
    let mut cursors = manifest.starts();
    for ((name, index), at) in cluster.offsets_at(&begun, LATEST, false)? {
        cursors.0.extend(manifest.log(&name, index).map(|log| (log.id, at.offset.max(log.start))));
    }
    Ok(cursors)
}

/// Returns the bytes to copy.
fn check_size_and_age(
    args: &Restore,
    cluster: &mut Cluster,
    manifest: &Manifest,
    begin: &Begin,
    findings: &Findings,
) -> Result<u64, Failure> {
    let (sizes, mut stored, mut expired) = (checks::sizes(cluster)?, 0, Vec::new());
    let mut largest = 0;
    for (new, topic) in begin.topics.iter().zip(manifest.topics.values()) {
        let mut logs = topic.partitions.iter().filter_map(|log| findings.logs.get(&log.id));
        // What the new topic does not set has the same value as it had for the original.
        let mut effective = topic.settings.default.clone();
        effective.extend(topic.settings.broker.clone().into_iter().chain(new.settings.iter().cloned()));
        for (bytes, oldest_ms) in logs.clone() {
            let local = tiering::local_bytes(&effective, *bytes, *oldest_ms..manifest.time_ms, crate::now_ms());
            stored += local * u64::try_from(new.replicas).unwrap_or(sizes.free.len().min(3) as u64);
            largest = local.max(largest);
        }
        let settings = Settings { topic: new.settings.iter().cloned().collect(), default: effective, ..Settings::default() };
        expired.extend(logs.any(|(_, oldest_ms)| expiry::is_lost_at_once(&settings, *oldest_ms, crate::now_ms())).then_some(&new.name));
    }
    checks::space(&sizes, stored, largest)?;
    args.common.check_expired(&expired)?;
    Ok(findings.logs.values().map(|(bytes, _)| bytes).sum())
}

/// Sends it in pieces, and returns the run, or the number that it would get, with the topics' ids.
fn send_begin(cluster: &mut Cluster, mut begin: Begin) -> Result<(Run, Vec<TopicId>), Failure> {
    let (mut left, mut ids) = (std::mem::take(&mut begin.topics).into_iter().peekable(), Vec::new());
    // Without topics it is sent all the same, for the number of the run.
    loop {
        let mut topics = Vec::from_iter(left.next());
        let mut partitions = topics.first().map_or(0, |first| first.leader_epochs.len());
        while let Some(next) = left.next_if(|next| partitions + next.leader_epochs.len() <= PARTITIONS_AT_ONCE) {
            partitions += next.leader_epochs.len();
            topics.push(next);
        }
        let answer = cluster.import_control(&Control::Begin(Begin { topics, ..begin.clone() }))?;
        begin.run = Some(answer.run).filter(|_| !begin.validate_only);
        ids.extend(answer.topics.iter().map(|topic| topic.id));
        if left.peek().is_none() {
            return Ok((answer.run, ids));
        }
    }
}

/// Creates the closed topics, and copies their records.
fn fill(
    session: &mut Session,
    (place, manifest): (&Store, &Manifest),
    begin: Begin,
    total: u64,
    progress: Progress,
) -> Result<Held, Failure> {
    let retires_producers = begin.producers == Producers::Retire;
    let (run, ids) = send_begin(&mut session.cluster, begin)?;
    let held = Held { run, ids };
    held.note(&mut session.cluster, progress)?;
    let mut target = Target { session, importer: Importer::new(run), logs: BTreeMap::new(), retires_producers };
    for (topic, id) in manifest.topics.values().zip(&held.ids) {
        let partitions = (0..).map(|partition| (TopicPartition { topic: *id, partition }, LogState::default()));
        target.logs.extend(topic.partitions.iter().map(|log| log.id).zip(partitions));
    }
    target.append(manifest.logs().map(|(.., log)| (log.id, Part::default())).collect(), false)?;
    let mut meter = Meter::new("restored");
    let copied = target.copy(place, manifest, |done| meter.show(done, total));
    meter.end();
    copied?;
    target.append(
        manifest.logs().map(|(.., log)| (log.id, Part { fill_to: log.end, log_start: log.start, ..Part::default() })).collect(),
        true,
    )?;
    target.abort_open(manifest)?;
    Ok(held)
}

/// Writes offsets and rules, and opens the topics. The checks are made again, since the copy may have taken hours.
/// Returns the ACLs that are still to be added.
fn open(
    args: &Restore,
    cluster: &mut Cluster,
    chosen: &Chosen,
    survey: &Survey,
    plan: &mut Plan,
    held: &Held,
) -> Result<Vec<Acl>, Failure> {
    plan.groups_left_out = restore_groups::write(cluster, &chosen.manifest.groups, chosen.is_renamed())?;
    let present = rules::read(cluster)?;
    backup::yield_to(&mut plan.rules, &present);
    if let Some(why) = plan.obstacle(args, cluster, chosen, survey, &present)? {
        return Err(Failure::Failed(why));
    }
    let late = backup::write_early(&mut plan.rules, cluster, &present)?;
    if !plan.rules.changes.is_empty() {
        held.note(cluster, Progress { has_rules: true, ..plan.progress })?;
    }
    if !held.ids.is_empty() {
        cluster.import_control(&Control::Promote { run: held.run, topics: held.ids.clone() })?;
    }
    Ok(late)
}

impl Held {
    fn note(&self, cluster: &mut Cluster, progress: Progress) -> Result<(), ClientError> {
        let note = progress.note();
        for some in self.ids.chunks(PARTITIONS_AT_ONCE) {
            cluster.import_control(&Control::Note { run: self.run, notes: some.iter().map(|id| (*id, note.clone())).collect() })?;
        }
        Ok(())
    }
}

/// The closed partitions.
struct Target<'a> {
    session: &'a mut Session,
    importer: Importer,
    /// By the id of their log in the backup.
    logs: BTreeMap<u64, (TopicPartition, LogState)>,
    retires_producers: bool,
}

impl Target<'_> {
    fn copy(&mut self, place: &Store, manifest: &Manifest, mut progress: impl FnMut(u64)) -> Result<(), Failure> {
        let (mut cursors, mut done) = (manifest.starts(), 0);
        cursors.0.iter_mut().for_each(|(log, cursor)| *cursor = self.logs.get(log).map_or(0, |(_, state)| state.end).max(*cursor));
        let mut unread = None;
        for pack in &manifest.packs {
            let mut left: Vec<(u64, Bytes)> = Vec::new();
            // A file that cannot be read may have other topics only. If not, the next extent does not fit.
            for (extent, batches) in pack.read(place, |extent| cursors.need(extent)).map_err(|why| unread = Some(why)).unwrap_or_default() {
                let cursor = cursors.0.insert(extent.log, extent.to).unwrap_or(0);
                let Some(batches) = batches.filter(|_| extent.from <= cursor) else {
                    return Err(unread.unwrap_or_else(|| place.damage(&pack.name, "it has changed since it was verified")).into());
                };
                let batches = if self.retires_producers { retired_producers::move_up(batches)? } else { batches };
                let first = pack::batches(&batches).find(|(header, _)| header.next_offset() > cursor);
                left.extend(first.map(|(_, at)| (extent.log, batches.slice(at.start..))));
            }
            while !left.is_empty() {
                progress(done);
                let parts = left.iter_mut().map(|(log, rest)| {
                    let len = pack::batches(rest).map(|(_, at)| at.end).find(|end| *end >= PART_BYTES).unwrap_or(rest.len());
                    done += len as u64;
                    (*log, Part { batches: rest.split_to(len), ..Part::default() })
                });
                self.append(parts.collect(), true)?;
                left.retain(|(_, rest)| !rest.is_empty());
            }
        }
        match manifest.logs().find(|(.., log)| cursors.is_before((log.id, log.end))) {
            Some((topic, ..)) => {
                Err(unread.map_or_else(|| Failure::Failed(format!("the backup lacks records of topic '{topic}'")), Failure::from))
            }
            None => Ok(()),
        }
    }

    fn abort_open(&mut self, manifest: &Manifest) -> Result<(), Failure> {
        for (name, index, log) in manifest.logs() {
            let Some(&(_, state)) = self.logs.get(&log.id).filter(|(_, state)| state.last_stable < state.end) else { continue };
            let mut markers = Vec::new();
            for (offset, open) in (state.end..).zip(self.session.cluster.retry(|it| it.open_transactions(&[(name.to_owned(), index)]))?) {
                let (at, abort) = (markers.len(), EndTransactionMarker { committed: false, coordinator_epoch: 0 });
                markers.extend_from_slice(&abort.batch(open.producer_id, open.producer_epoch, manifest.time_ms));
                patch_base_offset(&mut markers[at..], offset);
                patch_leader_epoch(&mut markers[at..], state.last_epoch);
            }
            self.append(vec![(log.id, Part { batches: markers.into(), ..Part::default() })], true)?;
            if self.logs.get(&log.id).is_some_and(|(_, state)| state.last_stable < state.end) {
                return Err(Failure::Failed(format!("topic '{name}' partition {index} still has an open transaction")));
            }
        }
        Ok(())
    }

    /// Without `changes` it only asks for the states.
    fn append(&mut self, mut parts: Vec<(u64, Part)>, changes: bool) -> Result<(), Failure> {
        for (log, part) in &mut parts {
            let (partition, state) = self.logs.get(log).ok_or_else(|| Failure::Failed("the cluster has not created all topics".into()))?;
            (part.partition, part.expected_end) = (*partition, changes.then_some(state.end));
        }
        for some in parts.chunks(PARTITIONS_AT_ONCE) {
            let states = self.importer.append(&mut self.session.cluster, some.iter().map(|(_, part)| part.clone()).collect())?;
            if self.session.stop.is_raised() || changes && states.iter().any(|state| !state.is_applied) {
                return Err(Failure::Failed("a partition has lost records that it had taken".into()));
            }
            self.logs.extend(some.iter().zip(states).map(|((log, part), state)| (*log, (part.partition, state))));
        }
        Ok(())
    }
}

fn cancel(session: &mut Session, closed: &[ClosedTopic], dry_run: bool) -> Result<(), Failure> {
    let mut names = Vec::new();
    for topic in closed.iter().filter(|topic| topic.state.source.starts_with(RESTORE_SOURCE)) {
        if !dry_run {
            session.cluster.import_control(&Control::Cancel { run: topic.state.run, topics: vec![topic.id] })?;
        }
        names.push(&topic.name);
    }
    if Progress::of(closed).has_rules {
        note!("the ACLs, quotas and group settings that the restore has added stay, because clients may depend on them by now");
    } else if !names.is_empty() {
        note!("the cluster no longer counts as new, so a later restore adds ACLs, quotas and group settings only with --with-rules");
    }
    let line = format!("{} {} topics of an unfinished restore", if dry_run { "would delete" } else { "deleted" }, names.len());
    if session.out.json { session.out.value(&names) } else { session.out.line(&line) }?;
    session.out.flush()
}
