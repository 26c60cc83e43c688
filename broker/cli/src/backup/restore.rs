//! `coreline backup restore`: imports the topics of a backup while they are closed to clients, and opens all of them at once.
//!
//! The progress is the ends of the closed logs, so the command keeps no state. Transactions that were open at the backup are aborted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use clap::Args;
use coreline_wire::acl::ResourceType;
use coreline_wire::ids::{TopicId, TopicPartition};
use coreline_wire::message::import::{Begin, CLIENT_ID, ClosedTopic, Control, LogState, NewTopic, Part, Producers, Purpose, Run};
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;

use super::catalog::Catalog;
use super::manifest::{Cursors, Manifest};
use super::pack::headers;
use super::place::{Place, PlaceArgs};
use super::verify::{self, Findings};
use super::{Choice, Summary, some_of};
use crate::client::metadata::Topics;
use crate::client::offsets::LATEST;
use crate::client::{Cluster, Settings};
use crate::failure::Failure;
use crate::moment::show_time;
use crate::remote::{Remote, Session};
use crate::transfer::import::Importer;
use crate::transfer::meter::Meter;
use crate::transfer::settings::Defaults;
use crate::transfer::{Mode, checks, groups, rules};

/// Partitions in one request.
const PARTITIONS_AT_ONCE: usize = 1000;
/// Bytes of one partition in one request, unless a batch is larger.
const PART_BYTES: usize = 4 << 20;
/// How the source of a topic that is being restored begins.
const SOURCE: &str = "backup ";

#[derive(Args, Debug)]
pub(super) struct Restore {
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    choice: Choice,
    /// Which backup [default: the newest].
    #[arg(long, value_name = "N")]
    backup: Option<u32>,
    /// Restore the one --topic under this name.
    #[arg(long = "as", value_name = "NAME", requires = "topics")]
    name: Option<String>,
    /// Replicas of each partition [default: as before, at most one per node; the cluster's default for a single node's backup].
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// Replace a setting of the topics, such as retention.ms=-1; repeatable.
    #[arg(short, long = "config", value_name = "CONFIG=VALUE")]
    configs: Vec<String>,
    /// Leave out the ACLs. With --topic they are always left out, as are quotas and group settings.
    #[arg(long)]
    no_acls: bool,
    /// Delete the topics of an unfinished restore instead.
    #[arg(long)]
    cancel: bool,
    /// Make all checks, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &Restore, remote: &Remote) -> Result<(), Failure> {
    let place = args.place.open()?;
    let settings = Settings { client_id: CLIENT_ID.into(), ..remote.settings_with(&remote.client_config()?)? };
    let mut session = Session { stop: settings.stop.clone(), cluster: Cluster::connect(settings)?, out: remote.out() };
    let cluster = &mut session.cluster;
    if !cluster.can_import()? {
        return Err(Failure::Failed("this cluster cannot restore: all its nodes must run this release of Coreline or a later one".into()));
    }
    let catalog = Catalog::read(&place)?;
    let manifest = chosen(args, catalog.manifest(catalog.choose(args.backup)?)?)?;
    let needed =
        Vec::from_iter(checks::TO_WRITE.iter().copied().filter(|(on, _)| *on != ResourceType::Group || !manifest.groups.is_empty()));
    checks::rights(cluster, "the cluster", &needed, Some(&Vec::from_iter(manifest.topics.keys().cloned())))?;
    let mut imports = cluster.import_control(&Control::List)?;
    imports.topics.retain(|topic| manifest.topics.contains_key(&topic.name));
    if args.cancel {
        return cancel(&mut session, &imports.topics, args.dry_run);
    }
    let begin = prepare(args, cluster, &manifest, (&imports.topics, imports.first_producer_id))?;
    let findings = verify::read(&catalog, &manifest, cursors(cluster, &manifest, &imports.topics)?, false);
    if !findings.incomplete.is_empty() {
        let (number, names) = (manifest.number, some_of(&Vec::from_iter(&findings.incomplete)));
        return Err(refusal(format!("backup {number} is damaged and lacks records of {names}; try --exclude, or an earlier --backup")));
    }
    let total = check_size_and_age(cluster, &manifest, &begin, &findings)?;
    if args.dry_run {
        return Summary::of(&manifest, total).print(&mut session.out, "would be restored", "to copy");
    }
    session.catch_interrupts()?;
    if let Err(failure) = restore(&mut session, (&place, &manifest), Begin { validate_only: false, ..begin }, total) {
        const NEXT: &str = "the topics stay closed: the same command continues, and --cancel deletes them";
        return Err(match failure.sentence() {
            Some(why) if !session.stop.is_raised() => Failure::Failed(format!("{why}; {NEXT}")),
            _ => session.interrupted(format!("interrupted; {NEXT}")),
        });
    }
    Summary::of(&manifest, total).print(&mut session.out, "is restored", "copied")
}

/// The part of a backup that the arguments ask for, as it will be in the cluster.
fn chosen(args: &Restore, mut manifest: Manifest) -> Result<Manifest, Failure> {
    let is_chosen = args.choice.filter(&Vec::from_iter(manifest.topics.keys().cloned()), &format!("backup {}", manifest.number))?;
    manifest.topics.retain(|name, _| is_chosen(name));
    groups::retain(&mut manifest.groups, |_, topic, _, _| is_chosen(topic));
    if !args.choice.topics.is_empty() {
        (manifest.rules, manifest.users) = Default::default();
    }
    manifest.rules.acls.take_if(|_| args.no_acls);
    if let Some(name) = &args.name {
        if manifest.topics.len() != 1 {
            return Err(Failure::Usage(format!("--as needs exactly one topic, and {} are chosen", manifest.topics.len())));
        }
        manifest.topics = manifest.topics.into_values().map(|topic| (name.clone(), topic)).collect();
        for group in manifest.groups.values_mut() {
            group.topics = std::mem::take(&mut group.topics).into_values().map(|offsets| (name.clone(), offsets)).collect();
        }
    }
    for config in &args.configs {
        let (key, value) = crate::key_value(config)?;
        manifest.topics.values_mut().for_each(|topic| _ = topic.settings.topic.insert(key.clone(), value.clone()));
    }
    Ok(manifest)
}

/// Makes all checks that need no batches. Returns the request that creates the topics, which the cluster has found valid.
fn prepare(
    args: &Restore,
    cluster: &mut Cluster,
    manifest: &Manifest,
    (closed, first_id): (&[ClosedTopic], Option<i64>),
) -> Result<Begin, Failure> {
    let renamed = args.name.as_ref().map(|_| format!(", topic {}", args.choice.topics.join(","))).unwrap_or_default();
    let source = format!("{SOURCE}{} of cluster {} at {}{renamed}", manifest.number, manifest.cluster_id, show_time(manifest.time_ms));
    if let Some(other) = closed.iter().find(|topic| topic.state.source != source) {
        let how = if other.state.source.starts_with(SOURCE) { "; continue that with --backup, or use --cancel" } else { "" };
        return Err(refusal(format!("topic '{}' is being filled from {}{how}", other.name, other.state.source)));
    }
    let metadata = cluster.retry(|cluster| cluster.metadata(Topics::All))?;
    let begun = BTreeMap::from_iter(closed.iter().map(|topic| (&topic.name, topic.id)));
    let taken = Vec::from_iter(manifest.topics.keys().filter(|name| metadata.topic(name).is_some() && !begun.contains_key(name)));
    if !taken.is_empty() {
        return Err(refusal(format!(
            "these topics exist already: {}; delete them, or use --exclude, or --topic with --as",
            some_of(&taken)
        )));
    }
    check_rules(cluster, manifest)?;
    let is_new = args.name.is_none() && metadata.cluster_id.as_ref() != Some(&manifest.cluster_id);
    let retires = match closed.first() {
        Some(topic) => topic.state.purpose == Purpose::Import { retires_producers: true },
        None => first_id.is_some(),
    };
    let (mut defaults, mut topics, nodes) = (Defaults::of(cluster)?, Vec::new(), metadata.brokers.len());
    for (name, topic) in &manifest.topics {
        let replicas =
            args.replicas.unwrap_or(if manifest.nodes == 1 && topic.replicas == 1 { -1 } else { topic.replicas.min(nodes) as i16 });
        let mut settings = topic.settings.clone();
        // These defaults follow from the size of a cluster.
        settings.default.retain(|key, _| !["min.insync.replicas", "durability.class"].contains(&key.as_str()));
        let mut fitted = defaults.for_target(cluster, &settings)?;
        fitted.values.extend(args.configs.iter().filter_map(|config| crate::key_value(config).ok()));
        fitted.unsupported.iter().for_each(|what| note!("warning: topic '{name}' cannot have {what}"));
        let id = begun.get(name).copied().or(Some(topic.id).filter(|id| is_new && *id != TopicId::default()));
        let leader_epochs = topic.partitions.iter().map(|log| log.leader_epoch).collect();
        topics.push(NewTopic { name: name.clone(), id, leader_epochs, replicas, settings: fitted.values.into_iter().collect() });
    }
    let producers = if retires { Producers::Retire } else { Producers::Keep { below: manifest.producer_ids } };
    let begin = Begin { run: None, source, producers, topics, validate_only: true };
    send_begin(cluster, begin.clone())?;
    Ok(begin)
}

fn check_rules(cluster: &mut Cluster, manifest: &Manifest) -> Result<(), Failure> {
    if manifest.rules.acls.as_ref().is_some_and(|acls| !acls.is_empty()) && rules::acls(cluster)?.is_none() {
        return Err(refusal("the backup has ACLs, and authorization is off here; see `coreline acl mode`, or add --no-acls".into()));
    }
    rules::write(cluster, &manifest.rules, Mode::Add, true)?.iter().for_each(|what| note!("warning: this cluster cannot have {what}"));
    let present = BTreeSet::from_iter(crate::user::describe(cluster, None)?.into_iter().map(|user| user.name));
    let missing = Vec::from_iter(manifest.users.iter().filter(|user| !present.contains(*user)).map(|user| crate::out::quoted(user)));
    if !missing.is_empty() {
        note!("a backup has no passwords; create these users with `coreline user create`: {}", missing.join(", "));
    }
    Ok(())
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
fn check_size_and_age(cluster: &mut Cluster, manifest: &Manifest, begin: &Begin, findings: &Findings) -> Result<u64, Failure> {
    let (sizes, mut stored, mut expired) = (checks::sizes(cluster)?, 0, Vec::new());
    for (new, topic) in begin.topics.iter().zip(manifest.topics.values()) {
        let mut logs = topic.partitions.iter().filter_map(|log| findings.logs.get(&log.id));
        stored += logs.clone().map(|(bytes, _)| bytes).sum::<u64>() * u64::try_from(new.replicas).unwrap_or(sizes.free.len().min(3) as u64);
        let deletes = topic.settings.get("cleanup.policy").is_some_and(|policy| policy.contains("delete"));
        let kept_ms = topic.settings.get("retention.ms").and_then(|ms| ms.parse::<i64>().ok()).filter(|ms| deletes && *ms >= 0);
        expired.extend(kept_ms.is_some_and(|ms| logs.any(|(_, oldest)| crate::now_ms() - ms > *oldest)).then_some(&new.name));
    }
    checks::space(&sizes, stored, findings.logs.values().map(|(bytes, _)| *bytes).max().unwrap_or(0))?;
    if !expired.is_empty() {
        note!("warning: retention will soon delete old records of {}; -c retention.ms=-1 keeps them", some_of(&expired));
    }
    Ok(findings.logs.values().map(|(bytes, _)| bytes).sum())
}

/// Sends it in pieces, and returns the run with the topics' ids.
fn send_begin(cluster: &mut Cluster, mut begin: Begin) -> Result<(Run, Vec<TopicId>), Failure> {
    let (mut left, mut ids) = (std::mem::take(&mut begin.topics).into_iter().peekable(), Vec::new());
    while let Some(first) = left.next() {
        let (mut partitions, mut topics) = (first.leader_epochs.len(), vec![first]);
        while let Some(next) = left.next_if(|next| partitions + next.leader_epochs.len() <= PARTITIONS_AT_ONCE) {
            partitions += next.leader_epochs.len();
            topics.push(next);
        }
        let answer = cluster.import_control(&Control::Begin(Begin { topics, ..begin.clone() }))?;
        begin.run = Some(answer.run).filter(|_| !begin.validate_only);
        ids.extend(answer.topics.iter().map(|topic| topic.id));
    }
    Ok((begin.run.unwrap_or(0), ids))
}

fn restore(session: &mut Session, (place, manifest): (&Place, &Manifest), begin: Begin, total: u64) -> Result<(), Failure> {
    let (run, ids) = send_begin(&mut session.cluster, begin)?;
    let mut target = Target { session, importer: Importer::new(run), logs: BTreeMap::new() };
    for (topic, id) in manifest.topics.values().zip(&ids) {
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
    let cluster = &mut session.cluster;
    groups::write(cluster, &manifest.groups)?;
    rules::write(cluster, &manifest.rules, Mode::Add, false)?;
    if !ids.is_empty() {
        cluster.import_control(&Control::Promote { run, topics: ids })?;
    }
    Ok(())
}

/// The closed partitions.
struct Target<'a> {
    session: &'a mut Session,
    importer: Importer,
    /// By the id of their log in the backup.
    logs: BTreeMap<u64, (TopicPartition, LogState)>,
}

impl Target<'_> {
    fn copy(&mut self, place: &Place, manifest: &Manifest, mut progress: impl FnMut(u64)) -> Result<(), Failure> {
        let (mut cursors, mut done) = (manifest.starts(), 0);
        cursors.0.iter_mut().for_each(|(log, cursor)| *cursor = self.logs.get(log).map_or(0, |(_, state)| state.end).max(*cursor));
        let mut unread = None;
        for pack in &manifest.packs {
            let mut left: Vec<(u64, Bytes)> = Vec::new();
            // A file that cannot be read may have other topics only. If not, the next extent does not fit.
            for (extent, batches) in pack.read(place, |extent| cursors.need(extent)).map_err(|why| unread = Some(why)).unwrap_or_default() {
                let cursor = cursors.0.insert(extent.log, extent.to).unwrap_or(0);
                let Some(batches) = batches.filter(|_| extent.from <= cursor) else {
                    return Err(unread.unwrap_or_else(|| place.damage(&pack.name, "it has changed since it was verified")));
                };
                let first = headers(&batches).find(|(header, _)| header.next_offset() > cursor);
                left.extend(first.map(|(_, at)| (extent.log, batches.slice(at.start..))));
            }
            while !left.is_empty() {
                progress(done);
                let parts = left.iter_mut().map(|(log, rest)| {
                    let len = headers(rest).map(|(_, at)| at.end).find(|end| *end >= PART_BYTES).unwrap_or(rest.len());
                    done += len as u64;
                    (*log, Part { batches: rest.split_to(len), ..Part::default() })
                });
                self.append(parts.collect(), true)?;
                left.retain(|(_, rest)| !rest.is_empty());
            }
        }
        match manifest.logs().find(|(.., log)| cursors.is_before((log.id, log.end))) {
            Some((topic, ..)) => Err(unread.unwrap_or_else(|| Failure::Failed(format!("the backup lacks records of topic '{topic}'")))),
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
    for topic in closed.iter().filter(|topic| topic.state.source.starts_with(SOURCE)) {
        if !dry_run {
            session.cluster.import_control(&Control::Cancel { run: topic.state.run, topics: vec![topic.id] })?;
        }
        names.push(&topic.name);
    }
    let line = format!("{} {} topics of an unfinished restore", if dry_run { "would delete" } else { "deleted" }, names.len());
    if session.out.json { session.out.value(&names) } else { session.out.line(&line) }?;
    session.out.flush()
}

fn refusal(why: String) -> Failure {
    Failure::Failed(format!("nothing was changed, because {why}"))
}
