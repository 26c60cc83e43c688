//! `Verifier`: compares the batches of both clusters byte by byte, up to where the source ended when it began.
//!
//! In a compacted topic either side may have removed records since. [`LastValues`] judges those differences.
//!
//! The copy may skip the end of a log where the source returns nothing. The comparison does not rely on that: it asks again, consults the
//! source's time index by what it has read itself, and names such offsets as not compared.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use coreline_client::batches::Position;
use coreline_client::fetch::{Fetcher, OutOfRange, PollError, Reading};
use coreline_client::metadata::Topic;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::records::Want;
use coreline_client::world;
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_reports::meter::Meter;
use coreline_reports::moment::show_bytes;
use coreline_reports::now_ms;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::ErrorCode;
use coreline_wire::record::{BatchHeader, Batches};

use super::survey::Survey;
use super::{Reporter, conclude};
use crate::compaction::Batch;
use crate::compaction::last_values::{KEYS_MAX, LastValues, SIDES};
use crate::copy::clusters::Clusters;
use crate::copy::copier::first_batch;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::settings::{self, Settings};
use crate::topics::{Offsets, offsets, partitions};
use crate::{checks, pause};

/// How long a target that is behind may stand still.
const BEHIND_MAX: Duration = Duration::from_secs(3);

/// How the two sides differ, if they do.
type Difference = Option<String>;

/// `--verify`.
pub(crate) fn run(clusters: &mut Clusters, survey: &Survey, out: &mut dyn Reporter) -> Outcome<()> {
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
pub(crate) struct Verifier {
    reached: Offsets,
    bytes: u64,
    keys: usize,
    /// The ends of logs at which the source has returned nothing.
    unread: BTreeMap<Partition, Range<i64>>,
}

impl Verifier {
    /// Fails if the topics differ.
    pub(crate) fn check(&mut self, clusters: &mut Clusters, topics: &[Topic]) -> Outcome<()> {
        verdict(self.compare(clusters, &partitions(topics))?)
    }

    /// The first difference of each partition.
    pub(crate) fn compare(&mut self, clusters: &mut Clusters, partitions: &[Partition]) -> Outcome<Vec<String>> {
        let names = Vec::from_iter(partitions.iter().map(|partition| partition.0.clone()).collect::<BTreeSet<_>>());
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
        let (mut last_values, bytes_before) = (LastValues::new(KEYS_MAX), self.bytes);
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
                let Some(offset) = readers.iter().filter_map(|reader| Some(reader.head.as_ref()?.header.base_offset)).min() else { break };
                let pair = readers.each_mut().map(|reader| reader.head.take_if(|batch| batch.header.base_offset == offset));
                let start = readers[0].log_start.max(readers[1].log_start);
                let difference = match &pair {
                    [Some(theirs), Some(ours)] if theirs.bytes == ours.bytes => {
                        last_values.take_equal(&ours.header);
                        let before = self.bytes;
                        self.bytes += ours.bytes.len() as u64;
                        if before >> 20 != self.bytes >> 20 {
                            show(self.bytes);
                        }
                        None
                    }
                    // It fills a gap, or was deleted meanwhile.
                    _ if pair.iter().flatten().all(|Batch { header, .. }| header.record_count == 0 || header.next_offset() <= start) => {
                        None
                    }
                    _ if is_compacted => last_values.take_unequal(&pair).err(),
                    // The source may have been compacted under an earlier policy. That only removes records, and leaves gaps.
                    [Some(theirs), Some(ours)] if theirs.header.record_count <= ours.header.record_count => {
                        last_values.take_unequal(&pair).err()
                    }
                    [None, Some(_)] if readers[0].head.is_some() => last_values.take_unequal(&pair).err(),
                    [Some(_), Some(_)] => Some("differs".to_owned()),
                    [theirs, _] => Some(format!("is only on the {}", SIDES[usize::from(theirs.is_none())])),
                };
                if let Some(why) = difference {
                    return Ok(Some(format!("the batch at offset {offset} {why}")));
                }
            }
            self.keys += last_values.count();
            let keys_end = if is_compacted || last_values.count() > 0 { stable } else { 0 };
            if let Some(offset) = compare_keys(&mut last_values, clusters, partition, keys_end, self.unread.get(partition))? {
                return Ok(Some(format!("the key of offset {offset} does not have the same last value on both sides")));
            }
            if !last_values.next_pass() {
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
    let (mut behind, mut since) = (ends.clone(), world::now());
    loop {
        let mut now = offsets(&mut clusters.target, &Vec::from_iter(behind.keys().cloned()), LATEST, false).on_target()?;
        now.retain(|partition, end| *end < ends[partition]);
        let Some((partition, end)) = now.first_key_value() else { return Ok(()) };
        if now != behind {
            (behind, since) = (now, world::now());
        } else if world::since(since) > BEHIND_MAX {
            let example = format!("{} ends at offset {end}, and on the source at {}", named(partition), ends[partition]);
            return Err(Trouble::Passing(format!("the target lacks records in {}: {example}", count(now.len(), "partition"))));
        }
        clusters.go_on()?;
        pause(Duration::from_millis(100));
    }
}

/// Whether the topic's retention allows for the target to have deleted this offset before the source does.
pub(crate) fn may_have_expired(clusters: &mut Clusters, partition: &Partition, offset: i64, settings: &Settings) -> Outcome<bool> {
    let limit = |name| settings.get(name).and_then(|value| value.parse::<i64>().ok()).filter(|value| *value >= 0);
    let batch = first_batch(None, &mut clusters.source, partition, offset).on_source()?.filter(|header| header.base_offset <= offset);
    let is_old = |header: BatchHeader| limit("retention.ms").is_some_and(|ms| now_ms().saturating_sub(header.max_timestamp) > ms);
    Ok(batch.is_none_or(is_old) || limit("retention.bytes").is_some())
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
                    self.head = Some(Batch { header, bytes: raw.bytes().clone() });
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

/// An offset that is the last of its key on one side only. Keys that were written again from `stable` on are left out.
/// The source is known to return nothing for the `unread` offsets.
fn compare_keys(
    keys: &mut LastValues,
    clusters: &mut Clusters,
    partition: &Partition,
    stable: i64,
    unread: Option<&Range<i64>>,
) -> Outcome<Option<i64>> {
    if keys.count() == 0 {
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
            let mut moved_at = world::now();
            while let Some(position) = Some(fetcher.positions()[partition]).filter(|at| *at < end && !stop.is_raised()) {
                let polled = fetcher.poll(cluster, |record| {
                    keys.take_committed(side, record.key, record.offset, record.value.is_some(), stable);
                    Ok::<_, Infallible>(Want::More)
                });
                polled.map_err(|PollError::Client(error)| error)?;
                if fetcher.positions()[partition] > position {
                    moved_at = world::now();
                } else if world::since(moved_at) > cluster.timeout() {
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
    Ok(keys.first_difference(starts[0].max(starts[1])))
}
