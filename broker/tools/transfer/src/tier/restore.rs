//! `coreline tier restore`: imports topics from a store alone while they are closed to clients, and opens all of them at once.

use std::collections::BTreeSet;

use coreline_client::Cluster;
use coreline_client::metadata::Topics;
use coreline_health::health::TIER_RESTORE_SOURCE;
use coreline_reports::failure::Failure;
use coreline_reports::moment::show_time;
use coreline_reports::tier::reports::Reports;
use coreline_text::visible::harmless;
use coreline_tier::library::Library;
use coreline_tier::name::{Folder, Id, TIERS};
use coreline_wire::acl::ResourceType;
use coreline_wire::ids::TopicPartition;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, NewTopic, Producers};
use serde::Serialize;

use super::inventory::{Inventory, StoredLog, StoredTopic};
use super::{copy, store};
use crate::address::StoreAddress;
use crate::defaults::keys;
use crate::restore::estimate::Estimate;
use crate::settings::{self, Defaults};
use crate::topics::{self, Offsets};
use crate::{checks, refusal, restore, rules, some_of};

/// What a restore from a store is asked for.
#[derive(Debug)]
pub struct RestoreOptions {
    /// What every restore has.
    pub common: restore::Options,
    /// The store, which is only read.
    pub store: StoreAddress,
    /// Only the topics with these tiers, if any is named.
    pub tiers: Vec<Id>,
    /// Read all packs first, and restore of a damaged partition only the newest packs that are sound.
    pub skip_damaged: bool,
}

/// A topic of the store, with the name that it gets.
struct Chosen {
    name: String,
    stored: StoredTopic,
    logs: Vec<StoredLog>,
}

/// A topic of a store.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct TopicRow {
    pub topic: String,
    pub tier: String,
    pub partitions: usize,
    pub bytes: u64,
    pub last_upload: String,
    /// It was deleted, and its cluster could still have brought it back.
    pub deleted: bool,
    pub damage: Vec<String>,
}

/// A restored partition.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct PartitionRow {
    pub topic: String,
    pub partition: i32,
    pub start: i64,
    /// After the last record from the store. Markers may follow.
    pub end: i64,
    pub bytes: u64,
    pub newest_record: Option<String>,
}

/// Restores the chosen topics, or with `dry_run` makes all checks. It connects only if the store's address is sound.
pub fn restore(connect: impl FnOnce() -> Result<Cluster, Failure>, args: &RestoreOptions) -> Result<Vec<PartitionRow>, Failure> {
    let library = store::open(&args.store, None)?;
    let cluster = &mut connect()?;
    let chosen = choose(args, &library, false)?;
    check_choice(args, &chosen)?;
    let (begins, total) = prepare(args, cluster, &library, &chosen)?;
    if args.common.dry_run {
        return Ok(rows(&chosen));
    }
    let restored = restore::carry_out(cluster, begins, total, |filler, ids| {
        for (topic, id) in chosen.iter().zip(ids) {
            for (partition, log) in (0..).zip(&topic.logs) {
                let folder = Folder { tier: topic.stored.tier, partition };
                copy::fill(filler, &library, &topic.name, TopicPartition { topic: *id, partition }, folder, log)?;
            }
        }
        Ok(rows(&chosen))
    });
    restored.map_err(|failure| match failure {
        Failure::Failed(why) if why.starts_with(&format!("{}/{TIERS}/", library.url())) => {
            Failure::Failed(format!("{why}, after which --skip-damaged restores the rest"))
        }
        other => other,
    })
}

fn choose(args: &RestoreOptions, library: &Library, lists_deleted: bool) -> Result<Vec<Chosen>, Failure> {
    let inventory = Inventory::take(library)?;
    let (mut topics, unreadable) = inventory.topics()?;
    let store = library.url();
    unreadable.iter().for_each(|tier| note!("warning: no remote segment in {store}/{TIERS}/{tier} can be read, so its topic is not known"));
    if topics.is_empty() {
        return Err(Failure::Failed(format!("{store} has no remote segments of tiered storage; name the place of remote.log.storage.url")));
    }
    if let Some(unused) = args.tiers.iter().find(|tier| !topics.iter().any(|topic| topic.tier == **tier)) {
        return Err(Failure::Failed(format!("{store} has no tier {unused}; --list shows them")));
    }
    let selection = &args.common.selection;
    selection.check(&Vec::from_iter(topics.iter().map(|topic| topic.context.topic.clone())), &store)?;
    topics.retain(|topic| selection.has(&topic.context.topic) && (args.tiers.is_empty() || args.tiers.contains(&topic.tier)));
    for topic in topics.extract_if(.., |topic| topic.is_deleted && !lists_deleted && args.tiers.is_empty()) {
        note!("topic {} was deleted and is left out; --tier {} restores it", some_of(&[&topic.context.topic]), topic.tier);
    }
    let with_logs = |stored: StoredTopic| {
        let name = args.common.name.clone().unwrap_or_else(|| stored.context.topic.clone());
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
        note!(
            "warning: remote storage lacks {offsets} of topic {name} partition {index}; they are lost, or were deleted after its last upload"
        );
    }
    for (index, log) in undamaged() {
        if let Some(end) = topic.stored.ends.get(&(index as i32)).filter(|end| **end > log.offsets.end) {
            let offsets = format!("offsets {} to {}", log.offsets.end, end - 1);
            note!(
                "warning: remote storage lacks the newest remote segments of topic {name} partition {index}, so the restore leaves out {offsets}"
            );
        }
    }
    if topic.stored.ends.is_empty() {
        note!(
            "remote storage does not say where topic {name} ended, so the restore cannot tell whether its newest remote segments are lost"
        );
    }
    let empty = Vec::from_iter(undamaged().filter(|(_, log)| log.packs.is_empty()).map(|(index, _)| index.to_string()));
    if !empty.is_empty() {
        note!(
            "warning: remote storage has no remote segment of these partitions of topic {name}, so they begin empty at offset 0: {}",
            some_of(&empty)
        );
    }
}

/// The chosen topics of a store, with the deleted ones. It needs no cluster.
pub fn list(args: &RestoreOptions) -> Result<Vec<TopicRow>, Failure> {
    let chosen = choose(args, &store::open(&args.store, None)?, true)?;
    let row = |topic: &Chosen| TopicRow {
        topic: topic.stored.context.topic.clone(),
        tier: topic.stored.tier.to_string(),
        partitions: topic.logs.len(),
        bytes: topic.logs.iter().map(|log| log.bytes_above(0)).sum(),
        last_upload: show_time(topic.stored.written_ms),
        deleted: topic.stored.is_deleted,
        damage: topic.logs.iter().flat_map(|log| log.damage.clone()).collect(),
    };
    Ok(chosen.iter().map(row).collect())
}

/// The checks that need no cluster.
fn check_choice(args: &RestoreOptions, chosen: &[Chosen]) -> Result<(), Failure> {
    if let Some(pair) = chosen.windows(2).find(|pair| pair[0].stored.context.topic == pair[1].stored.context.topic) {
        let name = &pair[0].stored.context.topic;
        return Err(refusal(format!("remote storage has several topics that were named '{name}'; choose one of --list with --tier")));
    }
    if chosen.is_empty() || args.common.name.is_some() && chosen.len() > 1 {
        let needs = if args.common.name.is_some() { "--as needs exactly one topic" } else { "a restore needs a topic" };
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
    Err(refusal(format!("remote storage lacks records of {}; add --skip-damaged, or --exclude", some_of(&Vec::from_iter(damaged)))))
}

/// Makes all checks of the cluster, and then brings the defaults along.
/// Returns the request that creates each topic, and the bytes that are left to copy.
fn prepare(args: &RestoreOptions, cluster: &mut Cluster, library: &Library, chosen: &[Chosen]) -> Result<(Vec<Begin>, u64), Failure> {
    let needed = Vec::from_iter(checks::TO_WRITE.iter().copied().filter(|(on, _)| *on != ResourceType::Group));
    checks::rights(cluster, "the cluster", &needed, Some(&Vec::from_iter(chosen.iter().map(|topic| topic.name.clone()))))?;
    for topic in chosen.iter().filter(|topic| topic.name != topic.stored.context.topic && !args.common.no_acls) {
        let Some(acls) = rules::acls(cluster)? else { break };
        let gain = rules::widening(cluster, (&topic.stored.context.topic, &BTreeSet::new()), (&topic.name, &acls))?;
        gain.map_or(Ok(()), |why| Err(refusal(why)))?;
    }
    let ends = begun(cluster, chosen)?;
    let is_stalled = !args.common.keep_local && has_unclaimed_store(cluster, library);
    let is_unused = topics::all(cluster)?.topics.iter().all(|topic| topic.internal || ends.contains_key(&(topic.name.clone(), 0)));
    let mut inherited = settings::Values::new();
    chosen.iter().for_each(|topic| keys::widen(&mut inherited, &topic.stored.inherited));
    let (mut defaults, coming) = args.common.defaults(cluster, is_unused.then_some(inherited))?;
    let mut estimate = Estimate::new(checks::sizes(cluster)?, !is_stalled);
    let (mut begins, mut total) = (Vec::new(), 0);
    for topic in chosen {
        let (new, effective) = new_topic(args, cluster, &mut defaults, topic)?;
        let logs = Vec::from_iter((0..).zip(&topic.logs).filter_map(|(index, log)| {
            let left = log.bytes_above(ends.get(&(topic.name.clone(), index)).copied().unwrap_or(0));
            Some((left, log.packs.first()?.aged_from_ms()..log.packs.last()?.aged_from_ms()))
        }));
        total += logs.iter().map(|(left, _)| left).sum::<u64>();
        estimate.add(&new, effective, logs.into_iter());
        begins.push(Begin { run: None, source: topic.source(), producers: Producers::Retire, topics: vec![new], validate_only: true });
    }
    restore::check_capacity(cluster, &begins, "")?;
    estimate.check(&args.common)?;
    for begin in &begins {
        cluster.import_control(&Control::Begin(begin.clone()))?;
    }
    args.common.bring(cluster, coming)?;
    Ok((begins, total))
}

/// The log ends of the topics that an earlier command has begun. Fails if another topic has one of the names.
fn begun(cluster: &mut Cluster, chosen: &[Chosen]) -> Result<Offsets, Failure> {
    let closed = topics::closed(cluster)?;
    let metadata = topics::all(cluster)?;
    let mut begun = Vec::new();
    let mut taken = Vec::new();
    for topic in chosen {
        let name = &topic.name;
        match closed.iter().find(|other| other.name == *name) {
            Some(own) if own.state.source == topic.source() => begun.push(own.clone()),
            Some(other) if is_restore(other) => {
                let why = format!("the restore of topic '{name}' has begun with other remote segments; end it with --cancel first");
                return Err(refusal(why));
            }
            Some(other) => return Err(refusal(format!("topic '{name}' is being filled from {}", other.state.source))),
            None => taken.extend(metadata.topic(name).map(|_| name)),
        }
    }
    restore::check_names(&taken)?;
    Ok(topics::closed_ends(cluster, &begun)?)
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
        note!("warning: remote storage belongs to another cluster, so this one keeps all records on its disks until `coreline tier claim`");
    }
    is_foreign
}

/// The topic to create, and the settings that it will have in effect.
fn new_topic(
    args: &RestoreOptions,
    cluster: &mut Cluster,
    defaults: &mut Defaults,
    topic: &Chosen,
) -> Result<(NewTopic, settings::Values), Failure> {
    let own = topic.stored.context.settings.iter().chain(&args.common.configs).cloned().collect();
    // Of the defaults of its cluster, a store has only the retention.
    let wanted = settings::Settings { topic: own, broker: topic.stored.inherited.clone(), default: defaults.values.clone() };
    let values = args.common.settings(cluster, defaults, &topic.name, &wanted, Some(&wanted))?;
    let new = NewTopic {
        name: topic.name.clone(),
        id: None,
        leader_epochs: topic.logs.iter().map(|log| log.epoch).collect(),
        replicas: args.common.replicas.unwrap_or(-1),
        settings: values.clone().into_iter().collect(),
    };
    Ok((new, defaults.values.clone().into_iter().chain(values).collect()))
}

fn rows(chosen: &[Chosen]) -> Vec<PartitionRow> {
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
    rows
}

/// Deletes the chosen topics of an unfinished restore, and returns their names.
pub fn cancel_restore(cluster: &mut Cluster, args: &RestoreOptions) -> Result<Vec<String>, Failure> {
    let mut closed = topics::closed(cluster)?;
    closed.retain(is_restore);
    let mut names = Vec::from_iter(closed.iter().map(|topic| topic.name.clone()));
    match &args.common.name {
        Some(name) => names.retain(|own| own == name),
        None => {
            let selection = &args.common.selection;
            selection.check(&names, "the unfinished restore")?;
            names.retain(|name| selection.has(name));
        }
    }
    let has_tier = |topic: &ClosedTopic| args.tiers.is_empty() || args.tiers.iter().any(|id| topic.state.source.contains(&id.to_string()));
    args.common.cancel(cluster, closed.iter().filter(|topic| names.contains(&topic.name) && has_tier(topic)))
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
