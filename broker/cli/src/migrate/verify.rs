//! `Verifier`: compares the batches of both clusters byte by byte, up to where the source ended when it began.
//!
//! In a compacted topic either side may have removed records since. Those that both have must be equal, and each key of the others must
//! have the same last committed value on both sides. Keys are held as hashes; if they are too many, they are taken in several passes.
//!
//! The copy may skip the end of a log where the source returns nothing. The comparison does not rely on that: it asks again, consults the
//! source's time index by what it has read itself, and names such offsets as not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_text::order::IntoTree;
use coreline_wire::ErrorCode;
use coreline_wire::record::{BatchHeader, Batches, validate};

use super::survey::{Clusters, Offsets, Survey, offsets, partitions};
use super::track::is_same;
use super::trouble::{OnSide, Outcome, Trouble};
use super::{conclude, count, named, pause};
use crate::client::batches::Position;
use crate::client::fetch::{Fetcher, OutOfRange, PollError, Reading};
use crate::client::metadata::Topic;
use crate::client::offsets::{EARLIEST, LATEST};
use crate::client::records::Want;
use crate::client::{ClientError, Cluster, Partition};
use crate::moment::show_bytes;
use crate::now_ms;
use crate::out::{Out, harmless};
use crate::transfer::checks;
use crate::transfer::meter::Meter;
use crate::transfer::settings::{self, Settings};

/// Most keys of one pass, which take about 80 MiB.
const KEYS_MAX: usize = 2_000_000;
/// Largest decompressed batch whose records are compared.
const UNPACKED_BYTES_MAX: usize = 128 << 20;
/// How long a target that is behind may stand still.
const BEHIND_MAX: Duration = Duration::from_secs(3);
/// The order of all pairs in this file.
const SIDES: [&str; 2] = ["source", "target"];

type Batch = (BatchHeader, Bytes);
/// How the two sides differ, if they do.
type Difference = Option<String>;

/// `--verify`.
pub(super) fn run(clusters: &mut Clusters, survey: &Survey, out: &mut Out) -> Outcome<()> {
    let mut missing = Vec::from_iter(survey.refused.values().cloned());
    let target = clusters.survey()?.target;
    let is_there = |topic: &Topic| target.topic(&topic.name).is_some_and(|copy| copy.partitions.len() >= topic.partitions.len());
    let (topics, absent): (Vec<_>, Vec<_>) = survey.copied.iter().chain(&survey.opened).cloned().partition(is_there);
    missing.extend(absent.iter().map(|topic| format!("the target lacks topic '{}' or some of its partitions", topic.name)));
    let mut verifier = Verifier::default();
    verdict([missing, verifier.compare(clusters, &partitions(&topics))?].concat())?;
    let (compared, bytes) = (count(verifier.reached.len(), "partition"), show_bytes(verifier.bytes as i64));
    let compacted =
        if verifier.keys > 0 { format!(", and the last values of {}", count(verifier.keys, "compacted key")) } else { String::new() };
    let unread: i64 = verifier.unread.values().map(|offsets| offsets.end - offsets.start).sum();
    let unread =
        if unread > 0 { format!("; {} without records could not be compared", count(unread as usize, "offset")) } else { String::new() };
    let names = Vec::from_iter(topics.into_iter().map(|topic| topic.name));
    conclude(out, "verified", &names, &format!("verified {compared}: {bytes} are equal{compacted}{unread}"))
}

fn verdict(differences: Vec<String>) -> Outcome<()> {
    differences.iter().for_each(|difference| note!("{}", harmless(difference)));
    if differences.is_empty() { Ok(()) } else { Err(Trouble::failed("the target differs from the source")) }
}

/// See the module documentation. A second comparison goes on where the first ended.
#[derive(Default)]
pub(super) struct Verifier {
    reached: Offsets,
    bytes: u64,
    keys: usize,
    /// The ends of logs at which the source has returned nothing.
    unread: BTreeMap<Partition, Range<i64>>,
}

impl Verifier {
    /// Fails if the topics differ.
    pub(super) fn check(&mut self, clusters: &mut Clusters, topics: &[Topic]) -> Outcome<()> {
        verdict(self.compare(clusters, &partitions(topics))?)
    }

    /// The first difference of each partition.
    pub(super) fn compare(&mut self, clusters: &mut Clusters, partitions: &[Partition]) -> Outcome<Vec<String>> {
        let names = Vec::from_iter(partitions.iter().map(|partition| partition.0.clone()).into_tree::<BTreeSet<_>>());
        let settings = settings::read(&mut clusters.source, &names).on_source()?;
        let sizes = checks::sizes_if_told(&mut clusters.source).on_source()?.unwrap_or_default().partitions;
        let stable = offsets(&mut clusters.source, partitions, LATEST, true).on_source()?;
        let ends = offsets(&mut clusters.source, partitions, LATEST, false).on_source()?;
        await_copy(clusters, &ends)?;
        let stable_here = offsets(&mut clusters.target, partitions, LATEST, true).on_target()?;
        let starts = both(clusters, |_, cluster| offsets(cluster, partitions, EARLIEST, false))?;
        let (mut meter, total) = (Meter::new("compared"), partitions.iter().filter_map(|partition| sizes.get(partition)).sum());
        let mut differences = Vec::new();
        for partition in partitions {
            let settings = settings.get(&partition.0).cloned().unwrap_or_default();
            let (start, start_here, end) = (starts[0][partition], starts[1][partition], ends[partition]);
            let range = start.max(start_here).max(self.reached.get(partition).copied().unwrap_or(0))..end;
            let difference = if stable_here[partition] < stable[partition] {
                Some(format!("the transaction at offset {} is open only on the target", stable_here[partition]))
            } else if start < start_here.min(end) && !may_have_expired(clusters, partition, start_here.min(end) - 1, &settings)? {
                Some(format!("the target starts at offset {start_here}, the source at {start}"))
            } else {
                let mut show = |bytes| meter.show(bytes, total);
                self.compare_one(clusters, partition, range, stable[partition], settings.is_compacted(), &mut show)?
            };
            match difference {
                Some(why) => differences.push(format!("{}: {why}", named(partition))),
                None => _ = self.reached.insert(partition.clone(), stable[partition]),
            }
        }
        Ok(differences)
    }

    /// `stable` is the last stable offset, and `is_compacted` the present policy.
    fn compare_one(
        &mut self,
        clusters: &mut Clusters,
        partition: &Partition,
        range: Range<i64>,
        stable: i64,
        is_compacted: bool,
        show: &mut dyn FnMut(u64),
    ) -> Outcome<Difference> {
        let (mut leftovers, bytes_before) = (Leftovers::new(KEYS_MAX), self.bytes);
        loop {
            let mut readers = [(); 2].map(|()| Reader::new(partition, range.clone()));
            self.bytes = bytes_before;
            loop {
                clusters.go_on()?;
                both(clusters, |side, cluster| readers[side].fill(cluster))?;
                if readers[0].is_silent {
                    self.pass_silence(clusters, &mut readers[0], is_compacted)?;
                }
                if readers[1].is_silent {
                    return Err(readers[1].silence("target"));
                }
                let Some(offset) = readers.iter().filter_map(|reader| Some(reader.head.as_ref()?.0.base_offset)).min() else { break };
                let pair = readers.each_mut().map(|reader| reader.head.take_if(|(header, _)| header.base_offset == offset));
                let start = readers[0].log_start.max(readers[1].log_start);
                let difference = match &pair {
                    [Some(theirs), Some(ours)] if theirs.1 == ours.1 => {
                        leftovers.take_equal(&ours.0);
                        let before = self.bytes;
                        self.bytes += ours.1.len() as u64;
                        if before >> 20 != self.bytes >> 20 {
                            show(self.bytes);
                        }
                        None
                    }
                    // It fills a gap, or was deleted meanwhile.
                    _ if pair.iter().flatten().all(|(header, _)| header.record_count == 0 || header.next_offset() <= start) => None,
                    _ if is_compacted => leftovers.take_unequal(&pair).err(),
                    // The source may have been compacted under an earlier policy. That only removes records, and leaves gaps.
                    [Some(theirs), Some(ours)] if theirs.0.record_count <= ours.0.record_count => leftovers.take_unequal(&pair).err(),
                    [None, Some(_)] if readers[0].head.is_some() => leftovers.take_unequal(&pair).err(),
                    [Some(_), Some(_)] => Some("differs".to_owned()),
                    [theirs, _] => Some(format!("is only on the {}", SIDES[usize::from(theirs.is_none())])),
                };
                if let Some(why) = difference {
                    return Ok(Some(format!("the batch at offset {offset} {why}")));
                }
            }
            self.keys += leftovers.last.len();
            let keys_end = if is_compacted || !leftovers.last.is_empty() { stable } else { 0 };
            if let Some(offset) = leftovers.compare_keys(clusters, partition, keys_end, self.unread.get(partition))? {
                return Ok(Some(format!("the key of offset {offset} does not have the same last value on both sides")));
            }
            if !leftovers.next_pass() {
                return Ok(None);
            }
        }
    }

    /// Ends the source's reader, whose fetch has returned nothing. Fails unless compaction explains that.
    fn pass_silence(&mut self, clusters: &mut Clusters, reader: &mut Reader<'_>, is_compacted: bool) -> Outcome<()> {
        let later = clusters.source.record_by_time(reader.partition, reader.newest_ms.saturating_add(1)).on_source()?;
        if !is_compacted || later.is_some_and(|offset| offset >= reader.unread.start) {
            return Err(reader.silence("source"));
        }
        if self.unread.insert(reader.partition.clone(), reader.unread.clone()).is_none() {
            let offsets = format!("offsets {} to {}", reader.unread.start, reader.unread.end - 1);
            note!("{}: {offsets} are not compared, because the source returns no record for them", harmless(&named(reader.partition)));
        }
        reader.unread.start = reader.unread.end;
        reader.is_silent = false;
        Ok(())
    }
}

fn both<T>(clusters: &mut Clusters, mut ask: impl FnMut(usize, &mut Cluster) -> Result<T, ClientError>) -> Outcome<[T; 2]> {
    Ok([ask(0, &mut clusters.source).on_source()?, ask(1, &mut clusters.target).on_target()?])
}

/// Gives a running copy the time to reach these ends.
fn await_copy(clusters: &mut Clusters, ends: &Offsets) -> Outcome<()> {
    let (mut behind, mut since) = (ends.clone(), Instant::now());
    loop {
        let mut now = offsets(&mut clusters.target, &Vec::from_iter(behind.keys().cloned()), LATEST, false).on_target()?;
        now.retain(|partition, end| *end < ends[partition]);
        let Some((partition, end)) = now.first_key_value() else { return Ok(()) };
        if now != behind {
            (behind, since) = (now, Instant::now());
        } else if since.elapsed() > BEHIND_MAX {
            let example = format!("{} ends at offset {end}, and on the source at {}", named(partition), ends[partition]);
            return Err(Trouble::Passing(format!("the target lacks records in {}: {example}", count(now.len(), "partition"))));
        }
        clusters.go_on()?;
        pause(Duration::from_millis(100));
    }
}

/// Whether the topic's retention allows for the target to have deleted this offset before the source does.
fn may_have_expired(clusters: &mut Clusters, partition: &Partition, offset: i64, settings: &Settings) -> Outcome<bool> {
    let limit = |name| settings.get(name).and_then(|value| value.parse::<i64>().ok()).filter(|value| *value >= 0);
    let mut reader = Reader::new(partition, offset..offset + 1);
    reader.fill(&mut clusters.source).on_source()?;
    if reader.is_silent {
        return Err(reader.silence("source"));
    }
    let is_old = |(header, _): Batch| limit("retention.ms").is_some_and(|ms| now_ms().saturating_sub(header.max_timestamp) > ms);
    Ok(reader.head.is_none_or(is_old) || limit("retention.bytes").is_some())
}

/// The batches of one side in a range of offsets.
struct Reader<'a> {
    partition: &'a Partition,
    unread: Range<i64>,
    fetched: Batches,
    head: Option<Batch>,
    log_start: i64,
    /// The greatest timestamp so far.
    newest_ms: i64,
    /// The leader has returned nothing for the unread offsets, although it was given time.
    is_silent: bool,
}

impl<'a> Reader<'a> {
    fn new(partition: &'a Partition, unread: Range<i64>) -> Reader<'a> {
        Reader { partition, unread, fetched: Batches::new(Bytes::new()), head: None, log_start: 0, newest_ms: -1, is_silent: false }
    }

    /// Puts the next batch into `head`, if there is one.
    fn fill(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        while self.head.is_none() {
            match self.fetched.next() {
                Some(Ok((header, raw))) if header.base_offset < self.unread.end => {
                    self.newest_ms = self.newest_ms.max(header.max_timestamp);
                    self.head = Some((header, raw.bytes().clone()));
                }
                _ if self.unread.is_empty() || self.is_silent => break,
                _ => cluster.retry(|cluster| self.fetch(cluster))?,
            }
        }
        Ok(())
    }

    fn fetch(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let offset = self.unread.start;
        let chunk = cluster.read_patiently(&Position::new(self.partition.clone(), offset))?;
        if chunk.error == ErrorCode::OffsetOutOfRange {
            self.log_start = offsets(cluster, std::slice::from_ref(self.partition), EARLIEST, false)?[self.partition];
        }
        if self.log_start <= offset {
            chunk.check()?;
        }
        self.is_silent = chunk.is_unanswered() && chunk.high_watermark >= self.unread.end;
        self.unread.start = chunk.next_offset.max(self.log_start);
        self.fetched = Batches::new(chunk.batches);
        let code = if self.unread.start > offset || self.is_silent { ErrorCode::None } else { ErrorCode::OffsetNotAvailable };
        ClientError::check(code.code(), None, || format!("{} at offset {offset}", named(self.partition)))
    }

    fn silence(&self, side: &str) -> Trouble {
        let offsets = format!("offsets {} to {}", self.unread.start, self.unread.end - 1);
        Trouble::Passing(format!("the {side} returns no records for {offsets} of {}, so they cannot be compared", named(self.partition)))
    }
}

/// The records that only one side has.
struct Leftovers {
    hasher: RandomState,
    /// By the hash of their key, the offset of its last value on each side; -1 if it has none.
    last: BTreeMap<u64, [i64; 2]>,
    keys_max: usize,
    /// The lowest and highest hash of this pass.
    hashes: (u64, u64),
    /// Producers in a transaction of which both sides have records. Compaction keeps its marker.
    open: BTreeSet<i64>,
    scratch: Vec<u8>,
}

impl Leftovers {
    fn new(keys_max: usize) -> Leftovers {
        let (last, open, scratch) = Default::default();
        Leftovers { hasher: RandomState::new(), last, keys_max, hashes: (0, u64::MAX), open, scratch }
    }

    fn take_equal(&mut self, header: &BatchHeader) {
        if header.attributes.is_control() {
            self.open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() && header.record_count > 0 {
            self.open.insert(header.producer_id);
        }
    }

    /// Takes the batches at one offset. Fails if compaction does not explain their difference.
    fn take_unequal(&mut self, pair: &[Option<Batch>; 2]) -> Result<(), String> {
        let [theirs, ours] = pair.each_ref().map(|batch| batch.as_ref().filter(|(header, _)| header.record_count > 0));
        let Some((header, _)) = theirs.or(ours) else { return Ok(()) };
        let records = [self.digests(theirs)?, self.digests(ours)?];
        let mut common = records[0].iter().filter_map(|(delta, digest)| Some((digest, records[1].get(delta)?)));
        if theirs.zip(ours).is_some_and(|(a, b)| !is_same(&a.0, &b.0)) || common.any(|(a, b)| a != b) {
            return Err("differs".into());
        }
        if theirs.and(ours).is_some() {
            self.take_equal(header);
        } else if header.attributes.is_control() && self.open.contains(&header.producer_id) {
            return Err(format!("is a transaction marker that only the {} has", SIDES[usize::from(theirs.is_none())]));
        }
        for side in [0, 1].into_iter().filter(|_| !header.attributes.is_control()) {
            let alone = records[side].iter().filter(|(delta, _)| !records[1 - side].contains_key(delta));
            alone.filter_map(|(_, (key, _))| *key).for_each(|key| self.add(key));
        }
        Ok(())
    }

    /// By offset within the batch, the hashes of each record's key and of its other parts.
    fn digests(&mut self, batch: Option<&Batch>) -> Result<BTreeMap<i32, (Option<u64>, u64)>, String> {
        let Some((header, bytes)) = batch else { return Ok(BTreeMap::new()) };
        let records = validate::records(header, bytes, UNPACKED_BYTES_MAX, &mut self.scratch);
        let digests = records.map_err(|error| format!("cannot be read: {error}"))?.map(|record| {
            let record = record.map_err(|error| format!("cannot be read: {error}"))?;
            let time = match header.attributes.timestamp_type() {
                coreline_wire::record::TimestampType::LogAppendTime => header.max_timestamp,
                _ => header.base_timestamp.wrapping_add(record.timestamp_delta),
            };
            let headers = Vec::from_iter(record.headers.iter().map(|header| (header.key, header.value)));
            Ok((
                record.offset_delta,
                (record.key.map(|key| self.hasher.hash_one(key)), self.hasher.hash_one((record.value, time, headers))),
            ))
        });
        digests.collect()
    }

    fn add(&mut self, key: u64) {
        if (self.hashes.0..=self.hashes.1).contains(&key) {
            self.last.insert(key, [-1; 2]);
        }
        if self.last.len() > self.keys_max {
            self.hashes.1 = self.last.pop_last().map_or(0, |(highest, _)| highest - 1);
        }
    }

    /// Turns to the keys that did not fit; false if there are none.
    fn next_pass(&mut self) -> bool {
        (self.last, self.open) = Default::default();
        self.hashes = (self.hashes.1.wrapping_add(1), u64::MAX);
        self.hashes.0 > 0
    }

    /// An offset that is the last of its key on one side only. Keys that were written again from `stable` on are left out.
    /// The source is known to return nothing for the `unread` offsets.
    fn compare_keys(
        &mut self,
        clusters: &mut Clusters,
        partition: &Partition,
        stable: i64,
        unread: Option<&Range<i64>>,
    ) -> Outcome<Option<i64>> {
        if self.last.is_empty() {
            return Ok(None);
        }
        let (stop, at) = (clusters.from.stop.clone(), |cluster: &mut Cluster, time| {
            offsets(cluster, std::slice::from_ref(partition), time, true).map(|found| found[partition])
        });
        let starts = both(clusters, |side, cluster| {
            let mut fetcher = Fetcher::new(Reading { committed: true, wait: cluster.patience(), out_of_range: OutOfRange::Earliest });
            fetcher.assign([(partition.clone(), at(cluster, EARLIEST)?)].into());
            // A record that a compaction removes during the first round has its successor in the second.
            for _ in 0..2 {
                let end = at(cluster, LATEST)?;
                let end = unread.filter(|unread| side == 0 && unread.contains(&(end - 1))).map_or(end, |unread| unread.start);
                let mut moved_at = Instant::now();
                while let Some(position) = Some(fetcher.positions()[partition]).filter(|at| *at < end && !stop.is_raised()) {
                    let polled = fetcher.poll(cluster, |record| {
                        match record.key.map(|key| self.hasher.hash_one(key)) {
                            Some(key) if record.offset >= stable => _ = self.last.remove(&key),
                            Some(key) => {
                                _ = self.last.entry(key).and_modify(|last| last[side] = record.value.map_or(-1, |_| record.offset))
                            }
                            None => {}
                        }
                        Ok::<_, Infallible>(Want::More)
                    });
                    polled.map_err(|PollError::Client(error)| error)?;
                    if fetcher.positions()[partition] > position {
                        moved_at = Instant::now();
                    } else if moved_at.elapsed() > cluster.timeout() {
                        let what = format!("{} at offset {position}", named(partition));
                        return Err(ClientError::kafka(ErrorCode::OffsetNotAvailable.code(), Some("the leader returns no records"), what));
                    } else {
                        pause(Duration::from_millis(20));
                    }
                }
            }
            at(cluster, EARLIEST)
        })?;
        clusters.go_on()?;
        let unequal = self.last.values().filter(|[theirs, ours]| theirs != ours).map(|[theirs, ours]| *theirs.max(ours));
        Ok(unequal.filter(|offset| *offset >= starts[0].max(starts[1])).min())
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;
    use coreline_wire::record::control::EndTransactionMarker;

    use super::*;

    fn batch(records: &[(i32, &str, &str)]) -> Option<Batch> {
        let mut builder = BatchBuilder::new().producer(7, 0, 0).transactional();
        records.iter().for_each(|(delta, key, value)| builder.push_at(*delta, 5, Some(key.as_bytes()), Some(value.as_bytes()), &[]));
        builder.build().ok().map(|bytes| (BatchHeader::parse(&bytes).unwrap(), bytes))
    }

    #[test]
    fn compaction_explains_missing_records_but_no_changed_one_and_no_missing_marker() {
        let (mut leftovers, whole) = (Leftovers::new(9), batch(&[(0, "a", "1"), (1, "b", "2")]));
        let marker = EndTransactionMarker { committed: false, coordinator_epoch: 0 }.batch(7, 0, 5);
        let skipped = [Some((BatchHeader::parse(&marker).unwrap(), marker)), None];
        assert_eq!(leftovers.take_unequal(&skipped), Ok(()), "its transaction has no records left");
        assert_eq!(leftovers.take_unequal(&[batch(&[(1, "b", "2")]), whole.clone()]), Ok(()));
        assert!(leftovers.last.keys().eq([&leftovers.hasher.hash_one(&b"a"[..])]));
        assert!(leftovers.take_unequal(&[batch(&[(1, "b", "3")]), whole]).is_err());
        assert!(leftovers.take_unequal(&skipped).unwrap_err().contains("only the source"));
    }

    #[test]
    fn every_key_is_in_exactly_one_pass() {
        let (mut leftovers, keys, mut seen) = (Leftovers::new(3), [5, u64::MAX, 0, 9, 6, 5, 1, 7, 8], Vec::<u64>::new());
        while seen.is_empty() || leftovers.next_pass() {
            keys.into_iter().for_each(|key| leftovers.add(key));
            assert!(leftovers.last.len() <= 3);
            seen.extend(leftovers.last.keys());
        }
        assert_eq!(seen, [0, 1, 5, 6, 7, 8, 9, u64::MAX]);
    }
}
