//! `coreline backup create`: brings the newest manifest of a place up to an instant of the cluster, and writes it as the next backup.
//!
//! It works in rounds: take an instant, copy up to it. Compaction may meanwhile remove a record in favour of one after the instant, which
//! would lose the key. So a round that has passed a gap is followed by another, much shorter one. Resuming is one more round, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use coreline_wire::ErrorCode;
use coreline_wire::ids::TopicId;
use coreline_wire::message::import::{Control, Purpose, RETIRED_PRODUCER};
use coreline_wire::record::{Origin, RawBatch};
use uuid::Uuid;

use super::catalog::{Catalog, FINISHED, PARTIAL, manifest_name, pack_name};
use super::increment::{Increment, Step, can_continue};
use super::instant::{Filter, Instant, await_replication};
use super::manifest::{self, Log, Manifest, Topic};
use super::pack::{Packer, headers};
use super::place::{Place, PlaceArgs};
use super::{Choice, Summary, sleep, some_of};
use crate::client::batches::{Chunk, Position};
use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster, Partition};
use crate::failure::Failure;
use crate::remote::{Remote, Session};
use crate::transfer::meter::Meter;
use crate::transfer::{checks, groups, rules, settings};

const ROUNDS_MAX: usize = 30;
/// Partitions in one fetch.
const PARTITIONS_AT_ONCE: usize = 100;

#[derive(Args, Debug)]
pub(super) struct Create {
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    choice: Choice,
    /// Afterwards remove all but the newest N backups [default: keep all].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Copy everything again, and use no file of earlier backups.
    #[arg(long)]
    full: bool,
    /// Check rights and space, and show how much would be copied.
    #[arg(long)]
    dry_run: bool,
}

/// A backup that is being written.
struct Writer<'a> {
    place: &'a Place,
    /// Ahead of its packs by what `packer` has.
    manifest: Manifest,
    packer: Packer,
    run: String,
    /// What is left of this round.
    open: BTreeMap<Partition, Increment>,
    /// The topics for which this round cannot be the last.
    unsettled: BTreeSet<String>,
    /// The compacted topics of which one reading of a partition took longer than their tombstones stay.
    too_slow: BTreeSet<String>,
    meter: Meter,
    copied: u64,
    /// An estimate.
    total: u64,
    save_at: std::time::Instant,
}

pub(super) fn run(args: &Create, remote: &Remote) -> Result<(), Failure> {
    let (place, mut session) = (args.place.open()?, remote.open()?);
    let cluster = &mut session.cluster;
    let metadata = cluster.retry(|cluster| cluster.metadata(Topics::All))?;
    let mut names = Vec::from_iter(metadata.topics.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name));
    let is_chosen = args.choice.filter(&names, "the cluster")?;
    names.retain(|name| is_chosen(name));
    let is_named = !args.choice.topics.is_empty() && args.choice.topics.iter().all(|name| names.contains(name));
    checks::rights(cluster, "the cluster", checks::TO_READ, is_named.then_some(&names))?;
    let importing = importing(cluster, &is_chosen)?;
    let is_wanted = |name: &str| is_chosen(name) && !importing.iter().any(|closed| closed == name);
    let catalog = Catalog::read(&place)?;
    let mut writer = Writer::new(&place, basis(&catalog, metadata.cluster_id.unwrap_or_default(), args.full)?)?;
    if !args.dry_run {
        await_replication(cluster, &is_wanted)?;
    }
    let instant = if args.dry_run { Instant::read(cluster, &is_wanted) } else { Instant::take(cluster, &is_wanted) }?;
    writer.plan(cluster, instant, true)?;
    if args.dry_run {
        return Summary::of(&writer.manifest, writer.total).print(&mut session.out, "would be written", "or so to copy");
    }
    let _lock = place.lock()?;
    writer.save()?;
    session.catch_interrupts()?;
    let copied = writer.rounds(&mut session, &is_wanted);
    writer.meter.end();
    if !writer.too_slow.is_empty() {
        let names = some_of(&Vec::from_iter(&writer.too_slow));
        note!("warning: reading {names} took longer than delete.retention.ms, so keys that were deleted meanwhile may be in the backup");
    }
    if let Err(failure) = copied {
        // The last saved progress stays if this fails too.
        let _ = writer.write_pack().and_then(|()| writer.save());
        let next = format!("backup {} is partial, and the same command continues it", writer.manifest.number);
        return Err(match failure.sentence() {
            Some(why) if !session.stop.is_raised() => Failure::Failed(format!("{why}; {next}")),
            _ => session.interrupted(format!("interrupted; {next}")),
        });
    }
    let catalog = writer.finish()?;
    Summary::of(&writer.manifest, writer.copied).print(&mut session.out, "is complete", "copied")?;
    if !writer.manifest.users.is_empty() {
        note!("the passwords and tokens of {} users are not in the backup", writer.manifest.users.len());
    }
    // A bucket may forbid removals.
    catalog.prune(&writer.manifest, args.keep).or_else(|failure| if args.keep.is_some() { Err(failure) } else { Ok(()) })
}

/// The chosen topics that are being imported, and so have acknowledged nothing.
fn importing(cluster: &mut Cluster, is_chosen: Filter<'_>) -> Result<Vec<String>, Failure> {
    let mut closed = match cluster.import_control(&Control::List) {
        Err(ClientError::Unsupported { .. }) => Vec::new(),
        Err(ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed | ErrorCode::UnsupportedVersion, .. }) => Vec::new(),
        listed => listed?.topics,
    };
    closed.retain(|topic| is_chosen(&topic.name) && matches!(topic.state.purpose, Purpose::Import { .. }));
    let names = Vec::from_iter(closed.into_iter().map(|topic| topic.name));
    if !names.is_empty() {
        note!("left out, because they are being imported: {}", some_of(&names));
    }
    Ok(names)
}

/// The manifest to build on, with the new backup's number.
fn basis(catalog: &Catalog<'_>, cluster_id: String, is_full: bool) -> Result<Manifest, Failure> {
    let number = catalog.later(PARTIAL).unwrap_or(catalog.newest().unwrap_or(0) + 1);
    let candidates = catalog.later(PARTIAL).map(|number| (number, PARTIAL)).into_iter().chain(catalog.newest().map(|it| (it, FINISHED)));
    for (of, ending) in candidates {
        let found = catalog.open(of, ending);
        if let Some(other) = found.as_ref().ok().map(|found| &found.cluster_id).filter(|other| **other != cluster_id) {
            let place = catalog.place;
            return Err(Failure::Failed(format!("{place} has backups of cluster {other}, and this is {cluster_id}: choose another place")));
        }
        let is_own = |name: &str| name.starts_with(&format!("packs/{number:08}"));
        match found.and_then(|found| found.packs.iter().try_for_each(|pack| catalog.check(pack)).map(|()| found)) {
            Ok(found) if is_full && !found.packs.iter().all(|pack| is_own(&pack.name)) => {}
            Ok(found) => return Ok(Manifest { number, ..found }),
            Err(damage) => note!("warning: {}; this backup does not build on it", damage.sentence().unwrap_or_default()),
        }
    }
    Ok(Manifest { number, cluster_id, ..Manifest::default() })
}

impl<'a> Writer<'a> {
    fn new(place: &'a Place, manifest: Manifest) -> Result<Writer<'a>, Failure> {
        let run = format!("{:08x}", crc32fast::hash(crate::scram::random_letters().map_err(Failure::Failed)?.as_bytes()));
        let (packer, open, unsettled, save_at) = (Packer::default(), BTreeMap::new(), BTreeSet::new(), std::time::Instant::now());
        let (too_slow, meter) = (BTreeSet::new(), Meter::new("copied"));
        Ok(Writer { place, manifest, packer, run, open, unsettled, too_slow, meter, copied: 0, total: 0, save_at })
    }

    fn rounds(&mut self, session: &mut Session, is_wanted: Filter<'_>) -> Result<(), Failure> {
        for round in 1.. {
            self.copy(session)?;
            if self.unsettled.is_empty() || round == ROUNDS_MAX {
                break;
            }
            let instant = Instant::take(&mut session.cluster, is_wanted)?;
            self.plan(&mut session.cluster, instant, false)?;
        }
        if self.unsettled.is_empty() {
            return self.write_pack();
        }
        let names = some_of(&Vec::from_iter(&self.unsettled));
        Err(Failure::Failed(format!(
            "records of {names} are removed faster than they are copied: raise min.compaction.lag.ms or retention"
        )))
    }

    /// Begins a round: the manifest gets all but the batches.
    fn plan(&mut self, cluster: &mut Cluster, instant: Instant, is_first: bool) -> Result<(), Failure> {
        let mut settings = settings::read(cluster, &Vec::from_iter(instant.topics.iter().map(|topic| topic.name.clone())))?;
        let (sizes, manifest) = (checks::sizes(cluster)?.partitions, &mut self.manifest);
        manifest.rules = rules::read(cluster)?;
        manifest.users = crate::user::describe(cluster, None)?.into_iter().map(|user| user.name).collect();
        (manifest.time_ms, manifest.nodes, manifest.groups) = (instant.time_ms, instant.nodes, instant.groups);
        (self.total, self.unsettled) = (self.copied, BTreeSet::new());
        let mut before = std::mem::take(&mut manifest.topics);
        for found in instant.topics {
            let Some(settings) = settings.remove(&found.name) else { continue };
            let (id, is_compacted) = (TopicId(found.id.into_bytes()), settings.is_compacted());
            let tombstone_ms = settings.get("delete.retention.ms").and_then(|ms| ms.parse().ok()).unwrap_or(0);
            let mut stored = before.remove(&found.name).filter(|topic| topic.id == id).unwrap_or_default().partitions.into_iter();
            let replicas = found.partitions.iter().map(|p| p.replicas.len()).min().unwrap_or(1);
            let mut topic = Topic { id, replicas, settings, partitions: Vec::new() };
            for p in &found.partitions {
                let partition = (found.name.clone(), p.index);
                let (offsets, bytes) = (&instant.offsets[&partition], sizes.get(&partition).copied().unwrap_or(0));
                let kept = stored.next().filter(|log| can_continue(log, offsets, is_compacted && is_first, bytes));
                let continues = kept.is_some();
                let mut log = kept.unwrap_or_else(|| empty_log(&mut manifest.last_log, offsets.start));
                (log.start, log.leader_epoch) = (offsets.start, log.leader_epoch.max(p.leader_epoch));
                self.total += (bytes as f64 * (offsets.end - log.end) as f64 / (offsets.end - offsets.start).max(1) as f64) as u64;
                let overlaps = continues && (is_first || log.end < offsets.end);
                let increment = Increment { until: offsets.end, overlaps, continues, is_compacted, tombstone_ms };
                self.open.extend(increment.position(&log).map(|_| (partition, increment)));
                topic.partitions.push(log);
            }
            manifest.topics.insert(found.name, topic);
        }
        self.place.check_room(self.total - self.copied)
    }

    fn copy(&mut self, session: &mut Session) -> Result<(), Failure> {
        let mut moved_at = std::time::Instant::now();
        while let Some((name, index)) = self.open.keys().next() {
            if session.stop.is_raised() || moved_at.elapsed() > session.cluster.timeout() {
                return Err(Failure::Failed(format!("the leader of topic '{name}' partition {index} returns no records")));
            }
            self.meter.show(self.copied, self.total);
            let positions = Vec::from_iter(self.open.iter().take(PARTITIONS_AT_ONCE).filter_map(|(partition, increment)| {
                let topic = self.manifest.topics.get(&partition.0)?;
                let offset = increment.position(self.manifest.log(&partition.0, partition.1)?)?;
                Some(Position { topic_id: Uuid::from_bytes(topic.id.0), ..Position::new(partition.clone(), offset) })
            }));
            let mut chunks = match session.cluster.read_batches(&positions) {
                Ok(chunks) => chunks,
                Err(error) => {
                    self.drop_deleted(&mut session.cluster, error)?;
                    moved_at = std::time::Instant::now();
                    continue;
                }
            };
            chunks.retain(|chunk| chunk.next_offset > chunk.offset || chunk.error != ErrorCode::None);
            sleep(if chunks.is_empty() { 20 } else { 0 });
            for chunk in chunks {
                self.take(&mut session.cluster, &chunk)?;
                if self.packer.is_full() {
                    self.write_pack()?;
                    (self.save_at <= std::time::Instant::now()).then(|| self.save()).transpose()?;
                }
                moved_at = std::time::Instant::now();
            }
        }
        Ok(())
    }

    fn take(&mut self, cluster: &mut Cluster, chunk: &Chunk) -> Result<(), Failure> {
        let ((name, index), manifest, now_ms) = (&chunk.partition, &mut self.manifest, crate::now_ms());
        let log = manifest.topics.get_mut(name).and_then(|topic| topic.partitions.get_mut(*index as usize));
        let Some((log, increment)) = log.zip(self.open.get_mut(&chunk.partition)) else { return Ok(()) };
        if chunk.error == ErrorCode::OffsetOutOfRange {
            let starts = cluster.offsets_at(std::slice::from_ref(&chunk.partition), crate::client::offsets::EARLIEST, false)?;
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
            increment.continues = false;
        } else {
            chunk.check()?;
            match increment.step(log, &chunk.batches, chunk.next_offset, now_ms) {
                Step::Restart => {
                    self.total += log.bytes;
                    *log = Log { leader_epoch: log.leader_epoch, ..empty_log(&mut manifest.last_log, log.start) };
                    increment.continues = false;
                }
                Step::Store { end, .. } if end == log.end => {}
                Step::Store { bytes, end, last, has_gap } => {
                    let batches = chunk.batches.slice(bytes);
                    for (header, at) in headers(&batches) {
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
                    if has_gap && increment.is_compacted && log.bytes > 0 && increment.is_stale(log, now_ms) {
                        self.too_slow.insert(name.clone());
                    }
                    if log.bytes == 0 {
                        log.complete_ms = now_ms;
                    }
                    self.packer.add(log.id, log.end..end, &batches);
                    (log.end, log.last, log.bytes) = (end, last, log.bytes + batches.len() as u64);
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
        let gone = BTreeSet::from_iter(self.open.keys().map(|(name, _)| name).filter(is_gone).cloned());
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
        let began = std::time::Instant::now();
        self.place.write(&manifest_name(self.manifest.number, PARTIAL), &[&manifest::seal(&self.manifest)], false)?;
        self.save_at = began + (began.elapsed() * 10).min(Duration::from_secs(300));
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
        manifest.groups = all;
        self.place.write(&manifest_name(manifest.number, FINISHED), &[&manifest::seal(manifest)], true)?;
        Ok(catalog)
    }
}

fn empty_log(last_id: &mut u64, start: i64) -> Log {
    *last_id += 1;
    Log { id: *last_id, start, end: start, complete_ms: crate::now_ms(), ..Log::default() }
}
