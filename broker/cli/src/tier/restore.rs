//! `coreline tier restore`: imports topics from a store alone while they are closed to clients, and opens all of them at once.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use coreline_status::health::TIER_RESTORE_SOURCE;
use coreline_text::figures::count;
use coreline_text::order::IntoTree;
use coreline_tier::library::Library;
use coreline_tier::name::{Folder, Id, TIERS};
use coreline_view::meter::Meter;
use coreline_wire::acl::ResourceType;
use coreline_wire::ids::TopicPartition;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, NewTopic, Producers};
use serde::Serialize;

use super::copy::Filler;
use super::inventory::{Inventory, StoredLog, StoredTopic};
use super::reports::Reports;
use super::size;
use super::store::Service;
use crate::backup::Choice;
use crate::client::metadata::Topics;
use crate::client::offsets::LATEST;
use crate::client::{Cluster, Partition};
use crate::failure::Failure;
use crate::moment::show_time;
use crate::out::{Out, Row, harmless, or_dash};
use crate::remote::{Remote, Session};
use crate::transfer::capacity::{self, Share};
use crate::transfer::import::Importer;
use crate::transfer::refusal;
use crate::transfer::restore::{Restoring, connect};
use crate::transfer::settings::{self, Defaults};
use crate::transfer::some_of;
use crate::transfer::{checks, rules, tiering};

#[derive(Args, Debug)]
pub(super) struct Restore {
    /// A directory, or s3://BUCKET/PREFIX with keys in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY. It is only read.
    #[arg(value_name = "STORE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    store: String,
    #[command(flatten)]
    service: Service,
    /// Only list the topics in the store. Needs no cluster.
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    list: bool,
    #[command(flatten)]
    choice: Choice,
    /// Only the topic with this tier, as --list shows it; repeatable. For a deleted topic, or one of several with a name.
    #[arg(long = "tier", value_name = "ID")]
    tiers: Vec<Id>,
    /// Restore the one chosen topic under this name.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Go on even if the ACLs of that name allow more than those of the old one.
    #[arg(long, requires = "name")]
    no_acls: bool,
    /// Replicas of each partition [default: the cluster's].
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    #[command(flatten)]
    common: Restoring,
    /// Read all packs first, and restore of a damaged partition only the newest packs that are sound and follow each other.
    #[arg(long)]
    skip_damaged: bool,
}

/// A topic of the store, with the name that it gets.
struct Chosen {
    name: String,
    stored: StoredTopic,
    logs: Vec<StoredLog>,
}

#[derive(Serialize)]
struct TopicRow {
    topic: String,
    tier: String,
    partitions: usize,
    bytes: u64,
    last_upload: String,
    /// It was deleted, and its cluster could still have brought it back.
    deleted: bool,
    damage: Vec<String>,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    start: i64,
    /// After the last record from the store. Markers may follow.
    end: i64,
    bytes: u64,
    newest_record: Option<String>,
}

pub(super) fn run(args: &Restore, remote: &Remote) -> Result<(), Failure> {
    if args.common.cancel {
        return cancel(args, &mut connect(remote)?);
    }
    let library = args.service.open(&args.store, None)?;
    if args.list {
        return list(&choose(args, &library)?, &mut remote.out());
    }
    let mut session = connect(remote)?;
    let chosen = choose(args, &library)?;
    check_choice(args, &chosen)?;
    let (begins, total) = prepare(args, &mut session.cluster, &library, &chosen)?;
    if args.common.dry_run {
        return report(&mut session.out, &chosen, true);
    }
    session.catch_interrupts()?;
    if let Err(failure) = import(&mut session, &library, &chosen, begins, total) {
        const NEXT: &str = "the topics stay closed: the same command continues, and --cancel deletes them";
        let names_an_object = |why: &str| why.starts_with(&format!("{}/{TIERS}/", library.url()));
        return Err(match failure.sentence() {
            Some(why) if names_an_object(why) => Failure::Failed(format!("{why}; {NEXT}, after which --skip-damaged restores the rest")),
            Some(why) if !session.stop.is_raised() => Failure::Failed(format!("{why}; {NEXT}")),
            _ => session.interrupted(format!("interrupted; {NEXT}")),
        });
    }
    report(&mut session.out, &chosen, false)
}

fn choose(args: &Restore, library: &Library) -> Result<Vec<Chosen>, Failure> {
    let inventory = Inventory::take(library)?;
    let (mut topics, unreadable) = inventory.topics()?;
    let store = library.url();
    unreadable.iter().for_each(|tier| note!("warning: no pack in {store}/{TIERS}/{tier} can be read, so its topic is not known"));
    if topics.is_empty() {
        return Err(Failure::Failed(format!("{store} has no packs of tiered storage; name the place of remote.log.storage.url")));
    }
    if let Some(unused) = args.tiers.iter().find(|tier| !topics.iter().any(|topic| topic.tier == **tier)) {
        return Err(Failure::Failed(format!("{store} has no tier {unused}; --list shows them")));
    }
    let selection = args.choice.selection()?;
    selection.check(&Vec::from_iter(topics.iter().map(|topic| topic.context.topic.clone())), &store)?;
    topics.retain(|topic| selection.has(&topic.context.topic) && (args.tiers.is_empty() || args.tiers.contains(&topic.tier)));
    for topic in topics.extract_if(.., |topic| topic.is_deleted && !args.list && args.tiers.is_empty()) {
        note!("topic {} was deleted and is left out; --tier {} restores it", some_of(&[&topic.context.topic]), topic.tier);
    }
    let with_logs = |stored: StoredTopic| {
        let name = args.name.clone().unwrap_or_else(|| stored.context.topic.clone());
        let chosen = Chosen { name, logs: inventory.logs(&stored, args.skip_damaged)?, stored };
        warn_of_absences(&chosen);
        Ok(chosen)
    };
    topics.into_iter().map(with_logs).collect()
}

/// Says what the store lacks where that need not be damage: it cannot tell a lost pack from one that has expired or was never written.
fn warn_of_absences(topic: &Chosen) {
    let name = some_of(&[&topic.stored.context.topic]);
    if let Some(why) = &topic.stored.doubt {
        note!("warning: topic {name} gets the settings of its last upload, because {}", harmless(why));
    }
    let undamaged = || topic.logs.iter().enumerate().filter(|(_, log)| log.damage.is_empty());
    for (index, log) in undamaged().filter(|(_, log)| !log.absent.is_empty()) {
        let offsets = format!("offsets {} to {}", log.absent.start, log.absent.end - 1);
        note!("warning: the store lacks {offsets} of topic {name} partition {index}; they are lost, or were deleted after its last upload");
    }
    for (index, log) in undamaged() {
        if let Some(end) = topic.stored.ends.get(&(index as i32)).filter(|end| **end > log.offsets.end) {
            let offsets = format!("offsets {} to {}", log.offsets.end, end - 1);
            note!("warning: the store lacks the newest packs of topic {name} partition {index}, so the restore leaves out {offsets}");
        }
    }
    if topic.stored.ends.is_empty() {
        note!("the store does not say where topic {name} ended, so the restore cannot tell whether its newest packs are lost");
    }
    let empty = Vec::from_iter(undamaged().filter(|(_, log)| log.packs.is_empty()).map(|(index, _)| index.to_string()));
    if !empty.is_empty() {
        note!("warning: the store has no pack of these partitions of topic {name}, so they begin empty at offset 0: {}", some_of(&empty));
    }
}

fn list(chosen: &[Chosen], out: &mut Out) -> Result<(), Failure> {
    let row = |topic: &Chosen| TopicRow {
        topic: topic.stored.context.topic.clone(),
        tier: topic.stored.tier.to_string(),
        partitions: topic.logs.len(),
        bytes: topic.logs.iter().map(|log| log.bytes_above(0)).sum(),
        last_upload: show_time(topic.stored.written_ms),
        deleted: topic.stored.is_deleted,
        damage: topic.logs.iter().flat_map(|log| log.damage.clone()).collect(),
    };
    out.rows(&Vec::from_iter(chosen.iter().map(row)))?;
    out.flush()
}

/// The checks that need no cluster.
fn check_choice(args: &Restore, chosen: &[Chosen]) -> Result<(), Failure> {
    if let Some(pair) = chosen.windows(2).find(|pair| pair[0].stored.context.topic == pair[1].stored.context.topic) {
        let name = &pair[0].stored.context.topic;
        return Err(refusal(format!("the store has several topics that were named '{name}'; choose one of --list with --tier")));
    }
    if chosen.is_empty() || args.name.is_some() && chosen.len() > 1 {
        let needs = if args.name.is_some() { "--as needs exactly one topic" } else { "a restore needs a topic" };
        return Err(Failure::Usage(format!("{needs}, and {} are chosen", chosen.len())));
    }
    let mut damaged = BTreeSet::new();
    for topic in chosen {
        for (index, why) in topic.logs.iter().enumerate().flat_map(|(index, log)| log.damage.iter().map(move |why| (index, why))) {
            note!("{}", harmless(&format!("topic '{}' partition {index} is damaged: {why}", topic.stored.context.topic)));
            damaged.insert(&topic.stored.context.topic);
        }
    }
    if damaged.is_empty() || args.skip_damaged {
        return Ok(());
    }
    Err(refusal(format!("the store lacks records of {}; add --skip-damaged, or --exclude", some_of(&Vec::from_iter(damaged)))))
}

/// Makes all checks of the cluster. Returns the request that creates each topic, and the bytes that are left to copy.
fn prepare(args: &Restore, cluster: &mut Cluster, library: &Library, chosen: &[Chosen]) -> Result<(Vec<Begin>, u64), Failure> {
    let needed = Vec::from_iter(checks::TO_WRITE.iter().copied().filter(|(on, _)| *on != ResourceType::Group));
    checks::rights(cluster, "the cluster", &needed, Some(&Vec::from_iter(chosen.iter().map(|topic| topic.name.clone()))))?;
    for topic in chosen.iter().filter(|topic| topic.name != topic.stored.context.topic && !args.no_acls) {
        let Some(acls) = rules::acls(cluster)? else { break };
        let gain = rules::widening(cluster, (&topic.stored.context.topic, &BTreeSet::new()), (&topic.name, &acls))?;
        gain.map_or(Ok(()), |why| Err(refusal(why)))?;
    }
    let ends = begun(cluster, chosen)?;
    let is_stalled = !args.common.keep_local && has_unclaimed_store(cluster, library);
    let (mut defaults, sizes) = (Defaults::of(cluster)?, checks::sizes(cluster)?);
    let (mut begins, mut expired) = (Vec::new(), Vec::new());
    let (mut total, mut stored, mut largest) = (0, 0, 0);
    for topic in chosen {
        let (new, effective) = new_topic(args, cluster, &mut defaults, topic)?;
        let replicas = u64::try_from(new.replicas).unwrap_or(sizes.free.len().min(3) as u64);
        for (index, log) in (0..).zip(&topic.logs) {
            let left = log.bytes_above(ends.get(&(topic.name.clone(), index)).copied().unwrap_or(0));
            let ages = log.packs.first().zip(log.packs.last()).map_or(0..0, |(first, last)| first.aged_from_ms()..last.aged_from_ms());
            let local = if is_stalled { left } else { tiering::local_bytes(&effective, left, ages, crate::now_ms()) };
            total += left;
            stored += local * replicas;
            largest = local.max(largest);
        }
        let settings = settings::Settings { topic: new.settings.iter().cloned().collect(), default: effective, ..Default::default() };
        let mut oldest = topic.logs.iter().filter_map(|log| log.packs.first());
        expired.extend(
            oldest
                .any(|pack| crate::transfer::expiry::is_lost_at_once(&settings, pack.aged_from_ms(), crate::now_ms()))
                .then_some(&topic.name),
        );
        begins.push(Begin { run: None, source: topic.source(), producers: Producers::Retire, topics: vec![new], validate_only: true });
    }
    let share = |topic: &Chosen| (topic.name.clone(), Share { partitions: topic.logs.len(), text_bytes: topic.source().len() });
    capacity::check(cluster, chosen.iter().map(share).into_tree())?;
    checks::space(&sizes, stored, largest)?;
    args.common.check_expired(&expired)?;
    for begin in &begins {
        cluster.import_control(&Control::Begin(begin.clone()))?;
    }
    Ok((begins, total))
}

/// The log ends of the topics that an earlier command has begun. Fails if another topic has one of the names.
fn begun(cluster: &mut Cluster, chosen: &[Chosen]) -> Result<BTreeMap<Partition, i64>, Failure> {
    let closed = cluster.import_control(&Control::List)?.topics;
    let metadata = cluster.retry(|cluster| cluster.metadata(Topics::All))?;
    let mut partitions = Vec::new();
    let mut taken = Vec::new();
    for topic in chosen {
        let name = &topic.name;
        match closed.iter().find(|other| other.name == *name) {
            Some(own) if own.state.source == topic.source() => {
                partitions.extend((0..own.leaders.len() as i32).map(|at| (name.clone(), at)))
            }
            Some(other) if is_restore(other) => {
                return Err(refusal(format!("the restore of topic '{name}' has begun with other packs; end it with --cancel first")));
            }
            Some(other) => return Err(refusal(format!("topic '{name}' is being filled from {}", other.state.source))),
            None => taken.extend(metadata.topic(name).map(|_| name)),
        }
    }
    if !taken.is_empty() {
        return Err(refusal(format!("these topics exist already: {}; use --exclude, or --topic with --as", some_of(&taken))));
    }
    Ok(cluster.offsets_at(&partitions, LATEST, false)?.into_iter().map(|(partition, at)| (partition, at.offset)).into_tree())
}

/// True if the cluster is set up with this very store, which another cluster owns. It uploads nothing then.
fn has_unclaimed_store(cluster: &mut Cluster, library: &Library) -> bool {
    let reports = Reports::gather(cluster).unwrap_or_default();
    let url = reports.with_store().and_then(|report| report.url.as_deref()).unwrap_or_default();
    if url.trim_start_matches("file://").trim_end_matches('/') != library.url().trim_end_matches('/') {
        return false;
    }
    let own = cluster.metadata(Topics::None).ok().and_then(|metadata| metadata.cluster_id);
    let is_foreign = library.marker().ok().flatten().is_some_and(|marker| Some(marker.cluster_id) != own);
    if is_foreign {
        note!("warning: the store belongs to another cluster, so this one keeps all records on its disks until `coreline tier claim`");
    }
    is_foreign
}

/// The topic to create, and the settings that it will have in effect.
fn new_topic(
    args: &Restore,
    cluster: &mut Cluster,
    defaults: &mut Defaults,
    topic: &Chosen,
) -> Result<(NewTopic, settings::Values), Failure> {
    let configs = args.common.configs.iter().map(|config| crate::key_value(config)).collect::<Result<Vec<_>, _>>()?;
    let own = topic.stored.context.settings.iter().chain(&configs).cloned().into_tree();
    // A pack has only the topic's own settings, and not the defaults of its cluster.
    let wanted = settings::Settings { topic: own, default: defaults.values.clone(), ..settings::Settings::default() };
    let mut fitted = tiering::fit(defaults, cluster, &wanted, args.common.keep_local)?;
    if let Some(why) = tiering::obstacle(&topic.name, &wanted, &fitted) {
        return Err(refusal(why));
    }
    fitted.unsupported.iter().for_each(|what| note!("warning: topic '{}' cannot have {}", harmless(&topic.name), harmless(what)));
    fitted.values.extend(configs);
    let new = NewTopic {
        name: topic.name.clone(),
        id: None,
        leader_epochs: topic.logs.iter().map(|log| log.epoch).collect(),
        replicas: args.replicas.unwrap_or(-1),
        settings: fitted.values.clone().into_iter().collect(),
    };
    Ok((new, defaults.values.clone().into_iter().chain(fitted.values).into_tree()))
}

/// Creates the closed topics, copies their records, and opens them.
fn import(session: &mut Session, library: &Library, chosen: &[Chosen], begins: Vec<Begin>, total: u64) -> Result<(), Failure> {
    let mut run = None;
    let mut ids = Vec::new();
    for begin in begins {
        let begun = session.cluster.import_control(&Control::Begin(Begin { run, validate_only: false, ..begin }))?;
        run = Some(begun.run);
        ids.extend(begun.topics.iter().map(|topic| topic.id));
    }
    let Some(run) = run.filter(|_| ids.len() == chosen.len()) else {
        return Err(Failure::Failed("the cluster has not created all topics".into()));
    };
    let mut filler = Filler { session, library, importer: Importer::new(run), meter: Meter::new("restored"), copied: 0, total };
    for (topic, id) in chosen.iter().zip(&ids) {
        for (partition, log) in (0..).zip(&topic.logs) {
            filler.fill(&topic.name, TopicPartition { topic: *id, partition }, Folder { tier: topic.stored.tier, partition }, log)?;
        }
    }
    filler.session.cluster.import_control(&Control::Promote { run, topics: ids })?;
    Ok(())
}

fn report(out: &mut Out, chosen: &[Chosen], dry_run: bool) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for topic in chosen {
        rows.extend((0..).zip(&topic.logs).map(|(partition, log)| PartitionRow {
            topic: topic.name.clone(),
            partition,
            start: log.offsets.start,
            end: log.offsets.end,
            bytes: log.bytes_above(0),
            newest_record: log.packs.iter().map(|pack| pack.newest_ms).max().filter(|ms| *ms >= 0).map(show_time),
        }));
    }
    out.rows(&rows)?;
    if !out.json {
        let verb = if dry_run { "would restore" } else { "restored" };
        out.line(&format!("{verb} {}, {}", count(chosen.len(), "topic"), size(rows.iter().map(|row| row.bytes).sum())))?;
    }
    out.flush()?;
    note!("each partition ends with its last upload, so partitions end at different moments, and a transaction may be there only in part");
    note!("a store has no group offsets, ACLs or schemas, and may still have records that were deleted after the last upload");
    Ok(())
}

fn cancel(args: &Restore, session: &mut Session) -> Result<(), Failure> {
    let mut closed = session.cluster.import_control(&Control::List)?.topics;
    closed.retain(is_restore);
    let mut names = Vec::from_iter(closed.iter().map(|topic| topic.name.clone()));
    match &args.name {
        Some(name) => names.retain(|own| own == name),
        None => {
            let selection = args.choice.selection()?;
            selection.check(&names, "the unfinished restore")?;
            names.retain(|name| selection.has(name));
        }
    }
    let has_tier = |topic: &ClosedTopic| args.tiers.is_empty() || args.tiers.iter().any(|id| topic.state.source.contains(&id.to_string()));
    closed.retain(|topic| names.contains(&topic.name) && has_tier(topic));
    for topic in closed.iter().filter(|_| !args.common.dry_run) {
        session.cluster.import_control(&Control::Cancel { run: topic.state.run, topics: vec![topic.id] })?;
    }
    let out = &mut session.out;
    let line = format!(
        "{} {} of an unfinished restore",
        if args.common.dry_run { "would delete" } else { "deleted" },
        count(closed.len(), "topic")
    );
    if out.json { out.value(&Vec::from_iter(closed.iter().map(|topic| &topic.name))) } else { out.line(&line) }?;
    out.flush()
}

fn is_restore(topic: &ClosedTopic) -> bool {
    topic.state.source.starts_with(TIER_RESTORE_SOURCE)
}

impl Chosen {
    /// Names the very packs. A copy must not go on with others: it may have markers where a longer chain has records.
    fn source(&self) -> String {
        let mut sum = crc32fast::Hasher::new();
        for log in &self.logs {
            sum.update(&log.offsets.start.to_le_bytes());
            sum.update(log.packs.last().map(|pack| pack.name.to_string()).unwrap_or_default().as_bytes());
        }
        format!("{TIER_RESTORE_SOURCE}{} in state {:08x}", self.stored.tier, sum.finalize())
    }
}

impl Row for TopicRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "TIER", "PARTITIONS", "SIZE", "LAST-UPLOAD", "DAMAGE"];

    fn cells(&self) -> Vec<String> {
        let TopicRow { topic, tier, partitions, bytes, last_upload, deleted, damage } = self;
        let topic = if *deleted { format!("{topic} (deleted)") } else { topic.clone() };
        vec![topic, tier.clone(), partitions.to_string(), size(*bytes), last_upload.clone(), or_dash(damage.first())]
    }
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "START", "END", "SIZE", "NEWEST-RECORD"];

    fn cells(&self) -> Vec<String> {
        let PartitionRow { topic, partition, start, end, bytes, newest_record } = self;
        vec![topic.clone(), partition.to_string(), start.to_string(), end.to_string(), size(*bytes), or_dash(newest_record.as_ref())]
    }
}
