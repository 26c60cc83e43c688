//! Uploads: decides which records of a leader are due, reads them, has a thread write the pack, and commits it.
//!
//! Appends do nothing for this. The thread gets the producers at the pack's end by applying the batches to those of the pack before it.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coreline_controller::tiers::TierChange;
use coreline_storage::ReadSpan;
use coreline_storage::cleaner::pace::{Credit, Work};
use coreline_storage::io::Disk;
use coreline_storage::log::Reader;
use coreline_storage::log::producer_state::{PRODUCERS_MAX, ProducerTable};
use coreline_storage::log::read_plan::ReadRequest;
use coreline_tier::Flaw;
use coreline_tier::catalog::{Catalog, Pack};
use coreline_tier::entry::{Change, Entry};
use coreline_tier::library::Library;
use coreline_tier::name::{Folder, PackName};
use coreline_tier::pack::{self, Aborted, Context, EXTENT_BYTES, Label, Open, PACK_BYTES};
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{Batches, Origin};

use super::Tier;
use crate::metadata::MetadataImage;
use crate::metrics::Counter;
use crate::partition::{Partition, PartitionManager};
use crate::planted::planted;
use crate::runtime::{blocking, task_queue};
use crate::tier::buffers::Buffers;
use crate::tier::{Lane, Tiering, ownership, random_id};
use crate::time;

/// Whatever the budget of the latency objective, uploads get so many tenths of the bytes that are produced.
const FLOOR_TENTHS: u64 = 11;

/// Where the next pack begins: the chain so far.
#[derive(Default)]
pub(super) struct Head {
    pub(super) catalog: Catalog,
    /// The producers at the tier end.
    pub(super) producers: ProducerTable,
    /// The transactions that are open there, each with its outcome.
    pub(super) open: Vec<Open>,
}

/// The records of the next pack.
#[derive(Default)]
pub(super) struct Range {
    pub(super) pieces: Vec<Bytes>,
    aborted: BTreeSet<Aborted>,
    pub(super) end: Offset,
}

/// All that a thread needs to write a pack.
pub(super) struct Draft {
    pub(super) label: Label,
    pub(super) context: Context,
    pub(super) head: Head,
    pub(super) range: Range,
    /// Nothing follows the pack in the log, so no transaction can be open.
    pub(super) is_at_log_end: bool,
    producer_expiration_ms: i64,
    producers_max: usize,
}

impl Head {
    /// Reads it. If the newest pack is damaged, the chain goes on without its producers, as if they had expired.
    pub(super) fn read(library: &Library, folder: Folder, entry: &Entry) -> Result<Head, Flaw> {
        let Some(packs) = entry.packs else { return Ok(Head::default()) };
        // A catalog in memory may name lost packs, whose records a replica has uploaded again under other names.
        let library = &library.afresh();
        Head::after(library, folder, &packs.newest.pack, library.catalog_after(folder, &packs.newest, entry.log_start)?)
    }

    /// The head with this catalog, and the producers of its last pack.
    pub(super) fn after(library: &Library, folder: Folder, last: &Pack, catalog: Catalog) -> Result<Head, Flaw> {
        match read_producers(library, folder, last) {
            Ok((producers, open)) => Ok(Head { catalog, producers, open }),
            Err(Flaw::Damage { .. }) => Ok(Head { catalog, ..Head::default() }),
            Err(outage) => Err(outage),
        }
    }
}

/// The producers at the end of a pack, and the transactions that are open there.
pub(super) fn read_producers(library: &Library, folder: Folder, pack: &Pack) -> Result<(ProducerTable, Vec<Open>), Flaw> {
    let index = library.index(folder, pack)?;
    let decoded = ProducerTable::decode(&library.part(folder, pack, index.producers)?);
    let (producers, _) = decoded.map_err(|why| library.damage(&folder.object(pack.name), &format!("has invalid producers: {why}")))?;
    Ok((producers, index.context.open.clone()))
}

impl<D: Disk> Partition<D> {
    /// The offset up to which a leader's records are due: a pack's worth, or closed segments. Reads nothing.
    pub(super) fn upload_due_to(&self, tier: &Tier) -> Option<Offset> {
        let (log, from) = (&self.log, tier.entry.end);
        // Until the producers are loaded, the high watermark stands in for the last stable offset.
        let stable = if planted!(UnstableRecordsUploaded) { self.high_watermark.get() } else { self.last_stable_offset() };
        let stable = stable.min(self.settled_end());
        let upper = if tier.rules.copy_lag.is_some() { stable.min(self.tiered.ripe_to.get()) } else { stable };
        if !tier.rules.copies || log.log_start_offset() > from || upper <= from {
            return None;
        }
        let is_full = log.estimate_bytes_from(from).saturating_sub(log.estimate_bytes_from(upper)) >= PACK_BYTES.into();
        Some(if is_full { upper } else { log.segment_start(upper) }).filter(|to| *to > from)
    }

    /// About the bytes that are due. Reads nothing.
    pub(super) fn bytes_due(&self) -> u64 {
        let due = self.tier().and_then(|tier| Some((tier.entry.end, self.upload_due_to(&tier)?)));
        due.map_or(0, |(from, to)| self.log.estimate_bytes_from(from).saturating_sub(self.log.estimate_bytes_from(to)))
    }

    /// Uploads and commits one pack, if one is due. True if the tier has grown.
    pub(super) async fn upload(&self, partitions: &PartitionManager<D>, tiering: &Rc<Tiering>) -> Result<bool, String> {
        if !self.knows_transactions().await {
            return Ok(false);
        }
        let Some((tier, epoch)) = self.led_tier() else { return Ok(false) };
        let still_fits =
            |one: &TierChange| (one.tier, one.leader_epoch) == (tier.rules.id, epoch) && tier.entry.after(&one.change).is_some();
        let attempted = self.tiered.attempted.borrow().clone().filter(|attempted| still_fits(attempted));
        if let Some(Change::Add { pack, .. }) = attempted.as_ref().map(|attempted| attempted.change.clone()) {
            // Each further write would leave another copy. An object is there whole or not at all.
            match tiering.run(Lane::Upload, move |library| Ok(library.index(tier.folder, &pack))).await.map_err(|flaw| flaw.to_string())? {
                Ok(_) => _ = self.tiered.written.replace(attempted),
                Err(Flaw::Damage { .. }) => {}
                Err(outage) => return Err(outage.to_string()),
            }
        }
        self.tiered.attempted.take();
        let written = match self.tiered.written.take().filter(|written| still_fits(written)) {
            Some(written) => *written,
            None => match self.write_pack(partitions, tiering, &tier, epoch).await? {
                Some(change) => self.tier_change(&tier, epoch, change),
                None => return Ok(false),
            },
        };
        // While there is no controller, each try would otherwise leave another orphan.
        self.tiered.written.replace(Some(Box::new(written.clone())));
        // With the newest lease, because an upload can take longer than its period.
        tiering.run(Lane::Upload, ownership(&partitions.image())).await.map_err(|flaw| flaw.to_string())?;
        let is_committed = tiering.commit(vec![written]).await == [true];
        self.tiered.written.borrow_mut().take_if(|_| is_committed);
        Ok(is_committed)
    }

    async fn write_pack(
        &self,
        partitions: &PartitionManager<D>,
        tiering: &Tiering,
        tier: &Tier,
        epoch: LeaderEpoch,
    ) -> Result<Option<Change>, String> {
        let Some(to) = self.upload_due_to(tier) else { return Ok(None) };
        // Taken before anything can fail, so that an outage of the store earns nothing.
        let mut credit = self.tiered.credit.take().unwrap_or_else(|| Box::new(Credit::new(self.log.size_bytes(), FLOOR_TENTHS)));
        let (folder, entry, check) = (tier.folder, Arc::clone(&tier.entry), ownership(&partitions.image()));
        let head = tiering.run(Lane::Upload, move |library| check(library).and_then(|()| Head::read(library, folder, &entry)));
        let head = head.await.map_err(|flaw| flaw.to_string())?;
        let range = self.read_range(tiering, tier.entry.end..to, Some(&mut credit), || self.check_epoch(epoch).is_ok()).await?;
        // Uploads that keep up begin each pack without credit, and so spread it over time.
        if self.log.estimate_bytes_from(range.end) >= range.pieces.iter().map(|piece| piece.len() as u64).sum::<u64>() / 2 {
            self.tiered.credit.replace(Some(credit));
        }
        if range.pieces.is_empty() || self.check_epoch(epoch).is_err() {
            return Ok(None);
        }
        let draft = self.draft(&partitions.image(), tier, epoch, head, range).map_err(|flaw| flaw.to_string())?;
        let (after, buffers) = (tier.entry.newest(), tiering.node.buffers.clone());
        let writing = tiering.run(Lane::Upload, move |library| draft.write(library, &buffers, after));
        let (change, written) = writing.await.map_err(|flaw| flaw.to_string())?;
        if let Err(flaw) = written {
            tiering.metrics.inc(Counter::TierErrors);
            self.tiered.attempted.replace(Some(Box::new(self.tier_change(tier, epoch, change))));
            return Err(flaw.to_string());
        }
        if let Change::Add { pack, .. } = &change {
            tiering.metrics.add(Counter::TierBytesUploaded, pack.bytes.into());
        }
        Ok(Some(change))
    }

    /// Reads up to a pack's worth of batches. It has fewer if `goes_on` says so or the log changes meanwhile. Without a credit, it does
    /// not give way to the latency objective.
    pub(super) async fn read_range(
        &self,
        tiering: &Tiering,
        due: std::ops::Range<Offset>,
        mut credit: Option<&mut Credit>,
        goes_on: impl Fn() -> bool,
    ) -> Result<Range, String> {
        let (from, to) = (due.start, due.end);
        let (mut range, mut left) = (Range { end: from, ..Range::default() }, PACK_BYTES);
        while range.end < to && left > 0 && goes_on() && !tiering.is_stopping() {
            let request = ReadRequest { offset: range.end, max_bytes: EXTENT_BYTES, upper: to, at_least_one: true };
            let read = self.log.read_committed(Reader::Once, request).await;
            let (plan, aborted) = read.map_err(|error| format!("offset {} of the local log cannot be read: {error}", range.end))?;
            let bytes = u32::try_from(plan.bytes).unwrap_or(u32::MAX);
            if bytes == 0 || bytes > left && !range.pieces.is_empty() {
                break;
            }
            range
                .pieces
                .push(join(&tiering.node.buffers, plan.spans).await.map_err(|error| format!("the local log cannot be read: {error}"))?);
            let of_log = aborted.into_iter();
            range.aborted.extend(of_log.map(|one| Aborted {
                producer_id: one.producer_id,
                first_offset: one.first_offset,
                last_offset: one.last_offset,
            }));
            range.end = pack::batches(&range.pieces[range.pieces.len() - 1])
                .last()
                .map_or(plan.next_offset, |(last, _)| Offset::new(last.next_offset()));
            left = left.saturating_sub(bytes);
            // Records in memory are read without a wait, and requests must not queue behind a whole pack.
            task_queue::reactor_turn().await;
            let is_paid =
                credit.as_mut().is_none_or(|credit| credit.pays(self.log.size_bytes(), 10 * u64::from(bytes))) && !planted!(UploadsStarve);
            // A full disk would refuse the producers that the objective protects.
            tiering.pace(Work::Upload, bytes.into(), !is_paid && !self.log.is_disk_nearly_full()).await;
        }
        Ok(range)
    }

    pub(super) fn draft(&self, image: &MetadataImage, tier: &Tier, epoch: LeaderEpoch, head: Head, range: Range) -> Result<Draft, Flaw> {
        let (entry, config) = (&tier.entry, self.config());
        let settings = image.topic_name(self.id.topic).and_then(|name| image.topic_config(name)).into_iter().flat_map(|own| own.iter());
        let label = Label {
            folder: tier.folder,
            name: PackName { end: range.end, epoch, random: u128::from_be_bytes(random_id()?.0) as u64 },
            from: entry.end,
            position: entry.packs.map_or(0, |packs| packs.newest.pack.position + u64::from(packs.newest.pack.bytes)),
            written_ms: time::latest_ms(),
        };
        let context = Context {
            topic: self.name().to_string(),
            topic_id: self.id.topic.0,
            partitions: image.topic(self.id.topic).map_or(0, |topic| topic.partitions.len() as i32),
            settings: settings.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            log_start: entry.log_start,
            epochs: entry.epochs.clone(),
            ..Context::default()
        };
        Ok(Draft {
            label,
            context,
            head,
            is_at_log_end: range.end == self.log.log_end_offset() && !self.is_filling(),
            range,
            producer_expiration_ms: config.log.producer_id_expiration_ms,
            producers_max: config.log.producers_max as usize,
        })
    }
}

impl Draft {
    /// Checks the batches, and writes the pack. After an error of the write, it is open whether the store has it.
    pub(super) fn write(
        mut self,
        library: &Library,
        buffers: &Buffers,
        after: Option<PackName>,
    ) -> Result<(Change, Result<(), Flaw>), Flaw> {
        let (context, producers) = self.conclude()?;
        let (folder, epochs, has_open_transactions) = (self.label.folder, context.epochs.clone(), !context.open.is_empty());
        let (object, _, pack) = pack::encode_into(buffers.take_object(), self.label, context, &self.range.pieces, &producers);
        drop(self.range.pieces);
        let written = library.write_pack(folder, &pack, &object);
        buffers.put_object(object);
        Ok((Change::Add { after, pack, epochs, has_open_transactions }, written))
    }

    /// Checks the batches, and returns the rest of the index with the producers at the end. Call it once.
    pub(super) fn conclude(&mut self) -> Result<(Context, Vec<u8>), Flaw> {
        let (end, now_ms) = (self.range.end, self.label.written_ms);
        let mut epochs = Entry { epochs: std::mem::take(&mut self.context.epochs), ..Entry::default() };
        let producers = &mut self.head.producers;
        for batch in self.range.pieces.iter().flat_map(|piece| Batches::new(piece.clone())) {
            let batch = batch.and_then(|(_, batch)| batch.validate(Origin::Log));
            let batch = batch.map_err(|why| Flaw::Outage(format!("the local log has an invalid batch below offset {end}: {why}")))?;
            let header = batch.header();
            producers.observe(header, EndTransactionMarker::of_batch(header, batch.bytes()), now_ms, PRODUCERS_MAX);
            epochs.add_epochs(&[(LeaderEpoch::new(header.partition_leader_epoch), Offset::new(header.base_offset))]);
        }
        if self.is_at_log_end {
            // Their markers were in a pack that is damaged.
            producers.abort_open(end.previous());
        }
        producers.settle(end);
        producers.transactions_mut().map(|all| all.aborted.forget_below(end));
        producers.expire(now_ms.min(time::passed_ms()), self.producer_expiration_ms);
        producers.forget_surplus(now_ms, self.producers_max);

        let (open, aborted) = (self.open_at_end(), Vec::from_iter(self.range.aborted.iter().copied()));
        let earlier = std::mem::take(&mut self.head.catalog);
        let context = Context { epochs: epochs.epochs, aborted, open, earlier, ..std::mem::take(&mut self.context) };
        Ok((context, self.head.producers.encode(end)))
    }

    /// All of them have ended in the log, since the pack lies below the last stable offset.
    fn open_at_end(&self) -> Vec<Open> {
        let open = self.head.producers.transactions().into_iter().flat_map(|all| all.open());
        let outcomes = open.map(|open| {
            // This log may have begun after the transaction's records, and then knows nothing of it.
            let earlier = self.head.open.iter().find(|known| known.producer_id == open.producer_id && open.first_offset < self.label.from);
            let is_aborted = self.range.aborted.iter().any(|one| one.producer_id == open.producer_id && one.last_offset >= self.range.end);
            Open { producer_id: open.producer_id, epoch: open.epoch, is_committed: earlier.map_or(!is_aborted, |known| known.is_committed) }
        });
        outcomes.collect()
    }
}

/// The bytes of a read in one piece that keeps no memory of the log's tail.
async fn join(buffers: &Buffers, spans: Vec<ReadSpan>) -> std::io::Result<Bytes> {
    let mut pieces = Vec::with_capacity(spans.len());
    for span in spans {
        pieces.push(match span {
            ReadSpan::Memory(bytes) => bytes,
            ReadSpan::File { file, position, len, .. } => blocking::read_range(file, position.get(), len).await?.into(),
        });
    }
    Ok(buffers.join(&pieces))
}
