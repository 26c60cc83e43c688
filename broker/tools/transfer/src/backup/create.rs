//! `coreline backup create`: brings the newest manifest of a place up to an instant of the cluster, and writes it as the next backup.
//!
//! It works in rounds: take an instant, copy up to it. Compaction may meanwhile remove a record in favour of one after the instant, which
//! would lose the key. So a round that has passed a gap is followed by another, much shorter one. Resuming is one more round, too.
//!
//! A gap behind stored records may also hide a tombstone or marker. After the rounds, such a log is compared with its partition, and
//! copied anew unless the records prove the gap harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coreline_client::batches::{Chunk, Position};
use coreline_client::metadata::Topics;
use coreline_client::world;
use coreline_client::{ClientError, Cluster, Partition};
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_reports::meter::Meter;
use coreline_text::visible::harmless;
use coreline_tier::pack;
use coreline_wire::ErrorCode;
use coreline_wire::ids::TopicId;
use coreline_wire::message::import::RETIRED_PRODUCER;
use coreline_wire::record::{Origin, RawBatch};
use uuid::Uuid;

use super::catalog::{Catalog, FINISHED, PARTIAL, manifest_name, pack_name};
use super::flaw::Flaw;
use super::increment::{Increment, Step, can_continue, proven_to};
use super::instant::{Filter, Instant, await_replication};
use super::manifest::{self, Cursors, Log, Manifest, Topic};
use super::pack::Packer;
use super::proof::{self, Obstacle, Proof};
use super::store::Store;
use super::{Summary, closed_topics, schemas, verify};
use crate::compaction::comparison::Unproven;
use crate::groups::queues;
use crate::planted::Fault;
use crate::rules::protection::Protection;
use crate::selection::Selection;
use crate::{checks, groups, pause, rules, settings, some_of, topics, unfinished};

const ROUNDS_MAX: usize = 30;
/// Comparisons of one log. If the last one fails too, the backup is finished with a warning, and the next one compares again.
const PROOFS_MAX: usize = 4;
/// A comparison reads the index of every earlier pack. Beyond the first packs, a log with fewer bytes for each is copied anew instead.
const BYTES_PER_INDEX: u64 = 256 << 10;
const FREE_INDEXES: usize = 100;
/// Partitions in one fetch.
const PARTITIONS_AT_ONCE: usize = 100;

/// What a backup is asked for.
#[derive(Debug)]
pub struct CreateOptions {
    /// Which topics.
    pub selection: Selection,
    /// Afterwards remove all but so many of the newest backups.
    pub keep: Option<u32>,
    /// Use no file of earlier backups.
    pub full: bool,
    /// Only check rights and space.
    pub dry_run: bool,
}

/// A backup that is being written.
struct Writer<'a> {
    place: &'a Store,
    /// Ahead of its packs by what `packer` has.
    manifest: Manifest,
    packer: Packer,
    run: String,
    /// What is left of this round.
    open: BTreeMap<Partition, Increment>,
    /// The topics for which this round cannot be the last.
    unsettled: BTreeSet<String>,
    /// By log: the offsets at which its fetches began.
    fetches: BTreeMap<u64, Vec<i64>>,
    /// The packs and the highest log id that were there before this command.
    earlier_packs: usize,
    earlier_log: u64,
    meter: Meter,
    copied: u64,
    /// An estimate.
    total: u64,
    save_at: std::time::Instant,
}

/// Writes the next backup. `report` gets it once it is complete, and before older ones are removed.
pub fn create(
    cluster: &mut Cluster,
    place: &Store,
    args: &CreateOptions,
    report: impl FnOnce(&Summary) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let metadata = topics::all(cluster)?;
    let mut names = Vec::from_iter(metadata.topics.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name));
    let selection = &args.selection;
    selection.check(&names, "the cluster")?;
    let is_chosen = |name: &str| selection.has(name);
    names.retain(|name| is_chosen(name));
    let asked = selection.asked();
    let is_named = !asked.is_empty() && asked.iter().all(|name| names.contains(name));
    checks::rights(cluster, "the cluster", checks::TO_READ, is_named.then_some(&names))?;
    let importing = closed_topics::importing(cluster, &is_chosen)?.unwrap_or_default();
    if !importing.is_empty() {
        // An empty backup would count for `--keep`, and so take the place of a good one.
        if names.iter().all(|name| importing.contains(name)) {
            return Err(crate::refusal("all topics are being imported, as on a standby: back up the cluster that they come from".into()));
        }
        note!("left out, because they are being imported: {}", some_of(&Vec::from_iter(&importing)));
    }
    let is_wanted = |name: &str| is_chosen(name) && !importing.contains(name);
    // Before the listing, so that no other command removes what this one builds on.
    let _lock = if args.dry_run { None } else { place.lock()? };
    let catalog = Catalog::read(place)?;
    let mut manifest = basis(&catalog, metadata.cluster_id.unwrap_or_default(), args.full)?;
    if !args.dry_run {
        find_gaps(&catalog, &mut manifest, &is_wanted);
        await_replication(cluster, &is_wanted)?;
    }
    let mut writer = Writer::new(place, manifest)?;
    let instant = if args.dry_run { Instant::read(cluster, &is_wanted) } else { Instant::take(cluster, &is_wanted) }?;
    writer.plan(cluster, instant, true)?;
    if args.dry_run {
        return report(&Summary::of(&writer.manifest, writer.total));
    }
    writer.save()?;
    interrupt::catch(cluster.stop())?;
    let copied = writer.copy_and_prove(cluster, &is_wanted).and_then(|()| schemas::read(cluster));
    let copied = copied.map(|schemas| writer.manifest.schemas = schemas);
    writer.meter.end();
    if let Err(failure) = copied {
        // The last saved progress stays if this fails too.
        let _ = writer.write_pack().and_then(|()| writer.save());
        let next = format!("backup {} is partial, and the same command continues it", writer.manifest.number);
        return Err(unfinished(cluster.stop(), &failure, &next));
    }
    let catalog = writer.finish()?;
    report(&Summary::of(&writer.manifest, writer.copied))?;
    if !writer.manifest.users.is_empty() {
        note!("the passwords and tokens of {} users are not in the backup", writer.manifest.users.len());
    }
    if let Some(why) = super::unproven(&writer.manifest) {
        return Err(Failure::Failed(format!("{why}; it is stored, no older backup was removed, and the next one compares again")));
    }
    // A bucket may forbid removals.
    catalog.prune(&writer.manifest, args.keep).or_else(|failure| if args.keep.is_some() { Err(failure) } else { Ok(()) })
}

/// The manifest to build on, with the new backup's number.
fn basis(catalog: &Catalog<'_>, cluster_id: String, is_full: bool) -> Result<Manifest, Failure> {
    let place = catalog.place;
    let number = catalog.later(PARTIAL).unwrap_or(catalog.newest().unwrap_or(0) + 1);
    let finished = catalog.finished.iter().rev().map(|number| (*number, FINISHED));
    // The newest manifest that is sound tells whose place this is.
    for (of, ending) in catalog.later(PARTIAL).map(|number| (number, PARTIAL)).into_iter().chain(finished) {
        let found = match catalog.open(of, ending) {
            Ok(found) => found,
            Err(Flaw::Unreadable(why)) if !is_full => {
                return Err(Failure::Failed(format!("{why}; so {place} may have another cluster's backups; --full writes there anyway")));
            }
            Err(flaw) => {
                note!("warning: {}; this backup does not build on it", harmless(&flaw.to_string()));
                // --full needs no manifest, and all the older ones may be unreadable too.
                if matches!(flaw, Flaw::Unreadable(_)) { break } else { continue }
            }
        };
        if found.cluster_id != cluster_id {
            let other = found.cluster_id;
            return Err(Failure::Failed(format!("{place} has backups of cluster {other}, and this is {cluster_id}: choose another place")));
        }
        let is_own = found.packs.iter().all(|pack| pack.name.starts_with(&format!("packs/{number:08}")));
        let is_latest = ending == PARTIAL || Some(of) == catalog.newest();
        if is_latest && (is_own || !is_full) {
            match catalog.check_lasting(&found.packs) {
                Ok(()) => return Ok(Manifest { number, schemas: None, ..found }),
                Err(flaw) => note!("warning: {}; this backup does not build on it", harmless(&flaw.to_string())),
            }
        }
        if ending == FINISHED {
            break;
        }
    }
    Ok(Manifest { number, cluster_id, ..Manifest::default() })
}

/// An earlier release passed gaps without proof, and could damage a pack on NFS. So its logs are read once.
fn find_gaps(catalog: &Catalog<'_>, manifest: &mut Manifest, is_wanted: Filter<'_>) {
    let unread = manifest.logs().filter(|(name, _, log)| log.proven_to.is_none() && is_wanted(name));
    let cursors = Cursors(unread.map(|(.., log)| (log.id, log.start)).collect());
    if cursors.0.is_empty() {
        return;
    }
    note!("an earlier release wrote the last backup, so its records are read once to check them");
    let findings = verify::read(catalog, manifest, cursors.clone(), false);
    for (name, topic) in &mut manifest.topics {
        for log in topic.partitions.iter_mut().filter(|log| cursors.0.contains_key(&log.id)) {
            log.proven_to = Some(findings.gaps.get(&log.id).copied().unwrap_or(log.end));
        }
        if findings.incomplete.contains(name) {
            topic.partitions.clear();
        }
    }
    if !findings.damaged.is_empty() || !findings.unread.is_empty() {
        // Sound extents may share a file with damaged ones.
        note!("warning: this backup does not build on the last one");
        manifest.topics.clear();
        manifest.packs.clear();
    }
}

impl<'a> Writer<'a> {
    fn new(place: &'a Store, manifest: Manifest) -> Result<Writer<'a>, Failure> {
        Ok(Writer {
            place,
            packer: Packer::default(),
            run: super::random_name().map_err(Failure::Failed)?,
            open: BTreeMap::new(),
            unsettled: BTreeSet::new(),
            fetches: BTreeMap::new(),
            earlier_packs: manifest.packs.len(),
            earlier_log: manifest.last_log,
            meter: Meter::new("copied"),
            copied: 0,
            total: 0,
            save_at: world::now(),
            manifest,
        })
    }

    fn copy_and_prove(&mut self, cluster: &mut Cluster, is_wanted: Filter<'_>) -> Result<(), Failure> {
        for attempt in 1..=PROOFS_MAX {
            self.rounds(cluster, is_wanted)?;
            if !self.prove(cluster, attempt < PROOFS_MAX)? {
                break;
            }
            let instant = Instant::take(cluster, is_wanted)?;
            self.plan(cluster, instant, false)?;
        }
        Ok(())
    }

    /// Compares the logs that have unproven gaps with their partitions. True if that takes more rounds, which `may_go_on` allows.
    fn prove(&mut self, cluster: &mut Cluster, may_go_on: bool) -> Result<bool, Failure> {
        let manifest = &mut self.manifest;
        let mut goes_on = false;
        let small = self.earlier_packs.saturating_sub(FREE_INDEXES) as u64 * BYTES_PER_INDEX;
        let is_earlier = |log: &Log| log.id <= self.earlier_log;
        let is_compared = |log: &Log| !(log.is_proven() || is_earlier(log) && log.bytes < small);
        let compared = Vec::from_iter(manifest.logs().map(|(.., log)| log).filter(|log| is_compared(log)));
        let first_pack = if compared.iter().any(|log| is_earlier(log)) { 0 } else { self.earlier_packs };
        let cursors = Cursors(compared.iter().map(|log| (log.id, log.start)).collect());
        let packs = if compared.is_empty() { &[][..] } else { &manifest.packs[first_pack..] };
        let located = proof::locate(self.place, packs, &cursors);
        for (name, topic) in &mut manifest.topics {
            for (index, log) in (0..).zip(&mut topic.partitions).filter(|(_, log)| !log.is_proven()) {
                self.meter.say(&format!("comparing topic '{name}' partition {index} with its copy"));
                let position = Position { topic_id: Uuid::from_bytes(topic.id.0), ..Position::new((name.clone(), index), log.start) };
                let fetches = self.fetches.get(&log.id).map_or(&[][..], Vec::as_slice);
                let outcome = match &located {
                    _ if Fault::BackupTrustsGaps.is_planted() => Ok(Proof::Sound),
                    _ if !is_compared(log) => Err(Unproven.into()),
                    Ok(all) => proof::prove(cluster, self.place, position, log, all.get(&log.id).map_or(&[], Vec::as_slice), fetches),
                    Err(flaw) => Err(Obstacle::Stored(flaw.clone())),
                };
                self.meter.end();
                if let Err(Obstacle::Stored(flaw)) = &outcome {
                    note!("warning: {}", harmless(&flaw.to_string()));
                }
                match outcome {
                    Ok(Proof::Sound) => log.proven_to = Some(log.end),
                    Err(Obstacle::Live(error)) if !is_gone(cluster, name, topic.id) => return Err(error.into()),
                    // The copy of a deleted topic is worth more than none.
                    Err(Obstacle::Live(_)) => {}
                    // Another copy would be just as unreadable.
                    Err(Obstacle::Stored(Flaw::Unreadable(_))) if first_pack == self.earlier_packs && !is_earlier(log) => {}
                    _ if !may_go_on => {}
                    Ok(Proof::NeedsLater) => {
                        log.proven_to = Some(log.end);
                        goes_on = true;
                    }
                    Err(Obstacle::Unproven(_) | Obstacle::Stored(_)) => {
                        *log = Log { leader_epoch: log.leader_epoch, ..empty_log(&mut manifest.last_log, log.start) };
                        goes_on = true;
                    }
                }
            }
        }
        Ok(goes_on)
    }

    fn rounds(&mut self, cluster: &mut Cluster, is_wanted: Filter<'_>) -> Result<(), Failure> {
        for round in 1.. {
            self.copy(cluster)?;
            if self.unsettled.is_empty() || round == ROUNDS_MAX {
                break;
            }
            let instant = Instant::take(cluster, is_wanted)?;
            self.plan(cluster, instant, false)?;
        }
        if self.unsettled.is_empty() {
            return self.write_pack();
        }
        let names = some_of(&Vec::from_iter(&self.unsettled));
        let next = "raise min.compaction.lag.ms or retention";
        Err(Failure::Failed(format!("records of {names} are removed faster than they are copied: {next}")))
    }

    /// Begins a round: the manifest gets all but the batches.
    fn plan(&mut self, cluster: &mut Cluster, instant: Instant, is_first: bool) -> Result<(), Failure> {
        let mut settings = settings::read(cluster, &Vec::from_iter(instant.topics.iter().map(|topic| topic.name.clone())))?;
        let (mut sizes, manifest) = (checks::sizes(cluster)?.partitions, &mut self.manifest);
        if settings.values().any(settings::Settings::is_tiered) {
            sizes.extend(coreline_reports::tier::reports::whole_sizes(cluster));
        }
        manifest.rules = rules::read(cluster)?;
        manifest.protection = Some(Protection::of(cluster, &manifest.rules)?);
        manifest.users = coreline_reports::user::describe(cluster, None)?.into_iter().map(|user| user.name).collect();
        (manifest.time_ms, manifest.nodes, manifest.groups) = (instant.time_ms, instant.nodes, instant.groups);
        (self.total, self.unsettled) = (self.copied, BTreeSet::new());
        let mut before = std::mem::take(&mut manifest.topics);
        for found in instant.topics {
            let Some(settings) = settings.remove(&found.name) else { continue };
            let (id, is_compacted) = (topics::id_of(&found), settings.is_compacted());
            let mut stored = before.remove(&found.name).filter(|topic| topic.id == id).unwrap_or_default().partitions.into_iter();
            let mut topic = Topic { id, replicas: topics::replicas(&found), settings, partitions: Vec::new() };
            for p in &found.partitions {
                let partition = (found.name.clone(), p.index);
                let (offsets, bytes) = (&instant.offsets[&partition], sizes.get(&partition).copied().unwrap_or(0));
                let kept = stored.next().filter(|log| can_continue(log, offsets, is_compacted && is_first, bytes));
                let continues = kept.is_some();
                let mut log = kept.unwrap_or_else(|| empty_log(&mut manifest.last_log, offsets.start));
                (log.start, log.leader_epoch) = (offsets.start, log.leader_epoch.max(p.leader_epoch));
                self.total += (bytes as f64 * (offsets.end - log.end) as f64 / (offsets.end - offsets.start).max(1) as f64) as u64;
                let overlaps = continues && (is_first || log.end < offsets.end);
                let increment = Increment { until: offsets.end, overlaps };
                self.open.extend(increment.position(&log).map(|_| (partition, increment)));
                topic.partitions.push(log);
            }
            manifest.topics.insert(found.name, topic);
        }
        self.place.check_room(self.total - self.copied)
    }

    fn copy(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        let mut moved_at = world::now();
        while let Some((name, index)) = self.open.keys().next() {
            if cluster.stop().is_raised() || world::since(moved_at) > cluster.timeout() {
                return Err(Failure::Failed(format!("the leader of topic '{name}' partition {index} returns no records")));
            }
            self.meter.show(self.copied, self.total);
            let positions = Vec::from_iter(self.open.iter().take(PARTITIONS_AT_ONCE).filter_map(|(partition, increment)| {
                let topic = self.manifest.topics.get(&partition.0)?;
                let offset = increment.position(self.manifest.log(&partition.0, partition.1)?)?;
                Some(Position { topic_id: Uuid::from_bytes(topic.id.0), ..Position::new(partition.clone(), offset) })
            }));
            let mut chunks = match cluster.read_batches(&positions) {
                Ok(chunks) => chunks,
                Err(error) => {
                    self.drop_deleted(cluster, error)?;
                    moved_at = world::now();
                    continue;
                }
            };
            chunks.retain(|chunk| chunk.next_offset > chunk.offset || chunk.error != ErrorCode::None);
            pause(Duration::from_millis(if chunks.is_empty() { 20 } else { 0 }));
            let arrivals =
                cluster.arrivals(&chunks.iter().map(|chunk| (chunk.partition.clone(), (chunk.next_offset - 1).max(0))).collect());
            for chunk in chunks {
                self.take(cluster, &chunk, arrivals.get(&chunk.partition).map(|at| at.timestamp))?;
                if self.packer.is_full() {
                    self.write_pack()?;
                    (self.save_at <= world::now()).then(|| self.save()).transpose()?;
                }
                moved_at = world::now();
            }
        }
        Ok(())
    }

    fn take(&mut self, cluster: &mut Cluster, chunk: &Chunk, arrival_ms: Option<i64>) -> Result<(), Failure> {
        let ((name, index), manifest, now_ms) = (&chunk.partition, &mut self.manifest, coreline_reports::now_ms());
        let log = manifest.topics.get_mut(name).and_then(|topic| topic.partitions.get_mut(*index as usize));
        let Some((log, increment)) = log.zip(self.open.get_mut(&chunk.partition)) else { return Ok(()) };
        if chunk.error == ErrorCode::OffsetOutOfRange {
            let starts = cluster.offsets_at(std::slice::from_ref(&chunk.partition), coreline_client::offsets::EARLIEST, false)?;
            let start = starts.values().next().map_or(0, |at| at.offset);
            if start <= chunk.offset {
                // The log was truncated.
                self.unsettled.insert(name.clone());
                increment.until = start;
            } else if start > log.end {
                self.meter.end();
                note!("topic '{name}' partition {index}: the records below offset {start} were deleted before they could be copied");
            }
            *log = Log { leader_epoch: log.leader_epoch, ..empty_log(&mut manifest.last_log, start.min(increment.until)) };
        } else {
            chunk.check()?;
            match increment.step(log, &chunk.batches, chunk.next_offset) {
                Step::Restart => {
                    self.total += log.bytes;
                    *log = Log { leader_epoch: log.leader_epoch, ..empty_log(&mut manifest.last_log, log.start) };
                }
                Step::Store { end, last, is_unconfirmed, .. } if end == log.end => {
                    log.proven_to = proven_to(log, end, false, is_unconfirmed);
                    log.last = last;
                }
                Step::Store { bytes, end, last, has_gap, is_unconfirmed } => {
                    let batches = chunk.batches.slice(bytes);
                    for (header, at) in pack::batches(&batches) {
                        let invalid =
                            |why| Failure::Failed(format!("topic '{name}' partition {index} offset {}: {why}", header.base_offset));
                        RawBatch::new(batches.slice(at)).validate(Origin::Log).map_err(invalid)?;
                        log.leader_epoch = log.leader_epoch.max(header.partition_leader_epoch);
                        if header.producer_id < RETIRED_PRODUCER {
                            manifest.producer_ids = manifest.producer_ids.max(header.producer_id + 1);
                        }
                    }
                    // Without later records, nothing can have been removed in their favour.
                    if has_gap && chunk.high_watermark > increment.until {
                        self.unsettled.insert(name.clone());
                    }
                    log.proven_to = proven_to(log, end, has_gap, is_unconfirmed);
                    self.fetches.entry(log.id).or_default().push(log.end);
                    if log.bytes == 0 {
                        log.complete_ms = now_ms;
                    }
                    self.packer.add(log.id, log.end..end, &batches);
                    (log.end, log.last, log.bytes) = (end, last, log.bytes + batches.len() as u64);
                    arrival_ms.inspect(|ms| log.note_arrival(*ms));
                    self.copied += batches.len() as u64;
                }
            }
        }
        increment.overlaps = false;
        if increment.position(log).is_none() {
            log.complete_ms = manifest.time_ms;
            self.open.remove(&chunk.partition);
        }
        Ok(())
    }

    /// Gives up the topics that were deleted or replaced since the instant. Without any, `error` has another cause.
    fn drop_deleted(&mut self, cluster: &mut Cluster, error: ClientError) -> Result<(), ClientError> {
        let Ok(now) = cluster.metadata(Topics::All) else { return Err(error) };
        let is_gone = |name: &&String| now.topic(name).is_none_or(|topic| topic.id.into_bytes() != self.manifest.topics[*name].id.0);
        let gone: BTreeSet<_> = self.open.keys().map(|(name, _)| name).filter(is_gone).cloned().collect();
        self.open.retain(|(name, _), _| !gone.contains(name));
        for name in &gone {
            self.meter.end();
            note!("topic '{name}' was deleted or replaced before it could be copied");
            self.manifest.topics.remove(name);
            self.unsettled.extend(now.topic(name).map(|_| name.clone()));
        }
        if gone.is_empty() { Err(error) } else { Ok(()) }
    }

    fn write_pack(&mut self) -> Result<(), Failure> {
        let name = pack_name(self.manifest.number, &self.run, self.manifest.packs.len());
        self.manifest.packs.extend(self.packer.write(self.place, name)?);
        Ok(())
    }

    /// Saves the progress, while the packs have all of it. A large manifest is saved seldom.
    fn save(&mut self) -> Result<(), Failure> {
        let began = world::now();
        self.place.write(&manifest_name(self.manifest.number, PARTIAL), &[&manifest::seal(&self.manifest)], false)?;
        self.save_at = began + (world::since(began) * 10).min(Duration::from_secs(300));
        Ok(())
    }

    /// Writes the manifest, and returns the files that were there before it.
    fn finish(&mut self) -> Result<Catalog<'a>, Failure> {
        let (manifest, catalog) = (&mut self.manifest, Catalog::read(self.place)?);
        if catalog.newest() >= Some(manifest.number) {
            return Err(Failure::Failed(format!("another command has written backup {} meanwhile", manifest.number)));
        }
        let starts = manifest.starts();
        for pack in manifest.packs.iter_mut().filter(|pack| !starts.is_before(pack.needed_for)) {
            let needed = pack.index(self.place)?.into_iter().find(|extent| starts.need(extent));
            pack.needed_for = needed.map_or(pack.needed_for, |extent| (extent.log, extent.to));
        }
        manifest.packs.retain(|pack| starts.is_before(pack.needed_for));
        manifest.packs.iter().try_for_each(|pack| catalog.check(pack))?;
        // A client may commit any number.
        let mut all = std::mem::take(&mut manifest.groups);
        groups::retain(&mut all, |_, topic, index, at| {
            manifest.log(topic, index).inspect(|log| at.offset = at.offset.min(log.end)).is_some()
        });
        queues::fit(&mut all, |name| manifest.topics.get(name).iter().flat_map(|topic| &topic.partitions).map(|log| log.end).collect());
        manifest.groups = all;
        self.place.write(&manifest_name(manifest.number, FINISHED), &[&manifest::seal(manifest)], true)?;
        Ok(catalog)
    }
}

fn empty_log(last_id: &mut u64, start: i64) -> Log {
    *last_id += 1;
    Log { id: *last_id, start, end: start, complete_ms: coreline_reports::now_ms(), proven_to: Some(start), ..Log::default() }
}

/// Whether the topic is known to be deleted or replaced.
fn is_gone(cluster: &mut Cluster, name: &str, id: TopicId) -> bool {
    cluster.metadata(Topics::All).is_ok_and(|now| now.topic(name).is_none_or(|topic| topic.id.into_bytes() != id.0))
}
