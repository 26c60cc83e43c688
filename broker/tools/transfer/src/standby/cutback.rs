//! `Cutback`: the end of one of a standby's logs that has to go. Its records reach `lost/tails/` before anything is cut.
//!
//! The command reads them as any client does, so also from the tier, and one node writes all files. So one command there sends them again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coreline_client::batches::Position;
use coreline_client::world;
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_reports::receipt;
use coreline_text::figures::{count, show_bytes};
use coreline_wire::message::import::{ClosedTopic, Control, Run};
use coreline_wire::message::standby::{Cut, Request, TailKind};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::retain::Rewriter;
use coreline_wire::record::{BatchHeader, Batches, Compression, Records, compression};
use coreline_wire::{ErrorCode, TopicPartition};

use super::{Tail, site};
use crate::copy::trouble::{OnSide, Outcome};
use crate::migrate::migration::TICK;
use crate::{pause, topics};

/// A file ends with the batch that takes it beyond this size. So a command that is run again makes the same files.
const FILE_BYTES: usize = 4 << 20;
/// What the node writes before the batches of a file, beside the name of their topic.
const FIRST_LINE_BYTES: usize = 17;
/// Most bytes of a batch when it is unpacked.
const UNPACKED_BYTES_MAX: usize = 128 << 20;
/// Most partitions that get a line of their own.
const LINES_MAX: usize = 20;

/// See the module documentation.
#[derive(Clone, Debug)]
pub(super) struct Cutback {
    pub(super) partition: Partition,
    pub(super) address: TopicPartition,
    pub(super) cut: Cut,
    /// The end of the log so far.
    pub(super) end: i64,
    /// The kind of the files for the records that the other site lacks.
    pub(super) kind: TailKind,
    /// The other site lacks the records from here on. Of those between the cut and this offset, nobody can tell.
    pub(super) missing_from: i64,
    /// By producer id, the first offsets of the transactions that began before `missing_from`, and that the other site has not committed.
    pub(super) aborted: BTreeMap<i64, i64>,
}

impl Cutback {
    pub(super) fn tail(&self) -> Tail {
        Tail { topic: self.partition.0.clone(), partition: self.partition.1, first_offset: self.cut.offset, last_offset: self.end - 1 }
    }

    fn is_missing(&self, header: &BatchHeader) -> bool {
        let is_aborted = self.aborted.get(&header.producer_id).is_some_and(|first| header.base_offset >= *first);
        header.next_offset() > self.missing_from || header.attributes.is_transactional() && is_aborted
    }

    /// Passes each file of one kind to `take`, until that returns false. Returns the number of records.
    fn files(
        &self,
        standby: &mut Cluster,
        kind: TailKind,
        mut take: impl FnMut(&mut Cluster, Vec<u8>) -> Result<bool, ClientError>,
    ) -> Result<u64, ClientError> {
        let (from, end) = match kind {
            TailKind::Doubtful => (self.cut.offset, self.missing_from),
            _ if kind == self.kind => (self.aborted.values().copied().fold(self.missing_from, i64::min), self.end),
            _ => return Ok(0),
        };
        let (mut reader, mut file, mut records) = (Reader::new(&self.partition, from, end), Vec::new(), 0);
        loop {
            let batch = reader.next(standby)?;
            let is_kept = |header: &BatchHeader| header.record_count > 0 && self.is_missing(header) == (kind == self.kind);
            if let Some((header, bytes)) = batch.as_ref().filter(|(header, _)| is_kept(header)) {
                let unreadable = || ClientError::kafka(ErrorCode::CorruptMessage.code(), None, named(&self.partition));
                let kept = append_from(from, header, bytes, &mut file).ok_or_else(unreadable)?;
                records += if header.attributes.is_control() { 0 } else { kept as u64 };
            }
            // Markers alone are no loss.
            let is_whole = (file.len() >= FILE_BYTES || batch.is_none() && !file.is_empty()) && records > 0;
            if is_whole && !take(standby, std::mem::take(&mut file))? || batch.is_none() {
                return Ok(records);
            }
        }
    }
}

/// Appends a batch without its records below this offset, which a trim has deleted. Returns the number of the others.
fn append_from(offset: i64, header: &BatchHeader, batch: &[u8], file: &mut Vec<u8>) -> Option<i32> {
    if header.base_offset >= offset {
        file.extend_from_slice(batch);
        return Some(header.record_count);
    }
    let (mut payload, mut rewriter) = (Vec::new(), Rewriter::new(header, None));
    match header.compression()? {
        Compression::None => payload.extend_from_slice(&batch[HEADER_BYTES..]),
        codec => compression::decompress(codec, &batch[HEADER_BYTES..], UNPACKED_BYTES_MAX, &mut payload).ok()?,
    }
    let mut records = Records::new(&payload, header.record_count).ok()?;
    for _ in 0..header.record_count {
        let (at, record) = (records.position(), records.next()?.ok()?);
        if header.base_offset + i64::from(record.offset_delta) >= offset {
            rewriter.push(header, &record, &payload[at..records.position()]).ok()?;
        }
    }
    let count = rewriter.record_count();
    (count == 0 || rewriter.finish(file).is_ok()).then_some(count)
}

/// A sentence for each of the first few.
pub(super) fn lines(all: &[Cutback]) -> Vec<String> {
    let line = |one: &Cutback| {
        let doubt = format!("; cannot tell whether the live site has had those below {}", one.missing_from);
        let doubt = if one.missing_from > one.cut.offset { &doubt } else { "" };
        format!("move offsets {} to {} of {} to lost/tails/{doubt}", one.cut.offset, one.end - 1, named(&one.partition))
    };
    let more = (all.len() > LINES_MAX).then(|| format!("do the same in {}", count(all.len() - LINES_MAX, "further partition")));
    all.iter().take(LINES_MAX).map(line).chain(more).collect()
}

/// The node that writes the files, and the name of its folder.
fn keeper(standby: &mut Cluster) -> Outcome<(i32, String)> {
    match topics::all(standby).on_target()?.brokers.first() {
        Some(keeper) => Ok((keeper.id, format!("lost/tails/ of node {} ({})", keeper.id, keeper.host))),
        None => Err(ClientError::kafka(ErrorCode::BrokerNotAvailable.code(), None, "its brokers".into())).on_target(),
    }
}

/// Refuses if the records do not fit into `lost/tails/`, and returns a line for the plan otherwise. It reads them, as far as they fit.
pub(super) fn check_room(site: &mut Cluster, all: &[Cutback]) -> Outcome<Option<String>> {
    if all.is_empty() {
        return Ok(None);
    }
    let (node, place) = keeper(site)?;
    let Some(room) = site.room_to_keep(node).on_target()? else {
        return Ok(Some(format!("warning: cannot tell whether {place} has room, until all nodes of this site are upgraded")));
    };
    let (room_bytes, remedy) = match room.free_bytes.filter(|free| *free < room.allowed_bytes) {
        Some(free) => (free, "free space on that node's disk"),
        None => (room.allowed_bytes, "raise log.dir.lost.max.bytes there"),
    };
    let (mut bytes, shown) = (0, |bytes: u64| show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)));
    for (one, kind) in all.iter().flat_map(|one| TailKind::ALL.map(|kind| (one, kind))) {
        let add = |_: &mut Cluster, file: Vec<u8>| {
            bytes += (FIRST_LINE_BYTES + one.partition.0.len() + file.len()) as u64;
            Ok(bytes <= room_bytes)
        };
        one.files(site, kind, add).on_target()?;
        if bytes > room_bytes {
            let topics = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|one| &one.partition.0)));
            return Err(crate::refusal(format!(
                "{place} has room for {}, and the records that the live site lacks take at least {}, in {}: {remedy}",
                shown(room_bytes),
                shown(bytes),
                crate::some_of(&topics)
            ))
            .into());
        }
    }
    Ok(Some(format!("those records take {}, and {place} has room for {}", shown(bytes), shown(room_bytes))))
}

/// Writes the records to `lost/tails/`, and says where they are if there are any.
pub(super) fn keep(standby: &mut Cluster, all: &[Cutback], kind: TailKind) -> Outcome<Option<String>> {
    let (node, place) = keeper(standby)?;
    let printed = |one: &Cutback| {
        let kept = one.files(standby, kind, |standby, file| standby.keep_batches(node, one.address, kind, file.into()).map(|()| true));
        // `coreline log lost` reads receipts, but does not print them.
        kept.map(|kept| if one.partition.0 == receipt::TOPIC { 0 } else { kept })
    };
    let records = all.iter().map(printed).sum::<Result<u64, _>>().on_target()?;
    let how = match kind {
        TailKind::Promotion => {
            "which a rejoin finds on the old site too; only if that never returns, print them with `coreline log lost DATA_DIR --uncommitted`"
        }
        TailKind::Lost => "which `coreline log lost DATA_DIR` prints there",
        TailKind::Doubtful => "which the live site may have had and deleted, so only `coreline log lost DATA_DIR --doubtful` prints them",
    };
    Ok((records > 0).then(|| format!("{place} has {}, {how}", count(records as usize, "record"))))
}

/// Cuts the logs of one topic, and waits until their leaders have done so. False if the tier has such records, which cannot be cut.
pub(super) fn cut(standby: &mut Cluster, run: Run, topic: &ClosedTopic, all: &[Cutback]) -> Outcome<bool> {
    let own = Vec::from_iter(all.iter().filter(|one| one.address.topic == topic.id).map(|one| (one.address.partition, one.cut)));
    if own.is_empty() {
        return Ok(true);
    }
    match standby.import_control(&Control::Standby(Request::Cut { run, topic: topic.id, cuts: own.clone() })) {
        Err(ClientError::Kafka { code: ErrorCode::PolicyViolation, .. }) => return Ok(false),
        other => other.on_target()?,
    };
    let began = world::now();
    loop {
        let logs = BTreeMap::from_iter(site::led_logs(standby, run, std::slice::from_ref(topic)).on_target()?.concat());
        match own.iter().find(|(index, cut)| logs.get(index).is_none_or(|log| log.end > cut.offset)) {
            None => return Ok(true),
            Some((index, _)) if world::since(began) > standby.timeout() => {
                let what = format!("the leader of {} has not cut its log", named(&(topic.name.clone(), *index)));
                return Err(ClientError::kafka(ErrorCode::RequestTimedOut.code(), None, what)).on_target();
            }
            Some(_) => pause(TICK / 10),
        }
    }
}

/// The batches of a log in a range of offsets.
pub(super) struct Reader<'a> {
    partition: &'a Partition,
    next: i64,
    end: i64,
    fetched: Batches,
}

impl<'a> Reader<'a> {
    pub(super) fn new(partition: &'a Partition, from: i64, end: i64) -> Reader<'a> {
        Reader { partition, next: from, end, fetched: Batches::new(Bytes::new()) }
    }

    pub(super) fn next(&mut self, cluster: &mut Cluster) -> Result<Option<(BatchHeader, Bytes)>, ClientError> {
        loop {
            match self.fetched.next() {
                Some(Ok((header, raw))) => return Ok((header.base_offset < self.end).then(|| (header, raw.bytes().clone()))),
                _ if self.next >= self.end => return Ok(None),
                _ => cluster.retry(|cluster| self.fetch(cluster))?,
            }
        }
    }

    fn fetch(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let chunk = cluster.read_batches(&[Position::new(self.partition.clone(), self.next)])?.pop();
        let next = match &chunk {
            Some(chunk) if chunk.error == ErrorCode::OffsetOutOfRange => {
                topics::offsets(cluster, std::slice::from_ref(self.partition), coreline_client::offsets::EARLIEST, false)?[self.partition]
            }
            Some(chunk) => chunk.check().map(|()| chunk.next_offset)?,
            None => self.next,
        };
        if next <= self.next {
            return Err(ClientError::kafka(
                ErrorCode::OffsetNotAvailable.code(),
                None,
                format!("{} at offset {}", named(self.partition), self.next),
            ));
        }
        (self.next, self.fetched) = (next, Batches::new(chunk.map(|chunk| chunk.batches).unwrap_or_default()));
        Ok(())
    }
}
