//! `Filler`: appends records and markers to the closed partitions of a restore, and shows the progress.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use coreline_client::{ClientError, Cluster};
use coreline_reports::failure::Failure;
use coreline_reports::meter::Meter;
use coreline_tier::pack;
use coreline_wire::ids::{TopicId, TopicPartition};
use coreline_wire::message::import::{Arrival, Control, LogState, Part, Run};

use super::retired_producers;
use crate::import::{self, Ending, Importer, PARTITIONS_AT_ONCE};

/// A request has the batches of a partition up to the one that reaches so many bytes.
pub(crate) const PART_BYTES: usize = 4 << 20;

pub(crate) struct Filler<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) meter: Meter,
    run: Run,
    importer: Importer,
    logs: BTreeMap<TopicPartition, LogState>,
    retires_producers: bool,
    copied: u64,
    total: u64,
}

/// Batches that follow each other, of which a partition needs those with offsets from `from` on.
pub(crate) struct Records {
    pub(crate) partition: TopicPartition,
    pub(crate) from: i64,
    pub(crate) batches: Bytes,
    pub(crate) arrival: Arrival,
}

impl<'a> Filler<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, run: Run, retires_producers: bool, total: u64) -> Filler<'a> {
        let (meter, importer) = (Meter::new("restored"), Importer::new(run));
        Filler { cluster, meter, run, importer, logs: BTreeMap::new(), retires_producers, copied: 0, total }
    }

    /// Stores a text with these topics, for the command that resumes.
    pub(crate) fn note(&mut self, topics: &[TopicId], note: &str) -> Result<(), ClientError> {
        for some in topics.chunks(PARTITIONS_AT_ONCE) {
            self.cluster.import_control(&Control::Note { run: self.run, notes: some.iter().map(|id| (*id, note.to_owned())).collect() })?;
        }
        Ok(())
    }

    /// Asks where an earlier command has left these partitions. It comes before all that follows.
    pub(crate) fn resume(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), Failure> {
        self.send(partitions.into_iter().map(|partition| Part { partition, ..Part::default() }).collect())
    }

    pub(crate) fn state(&self, partition: TopicPartition) -> LogState {
        self.logs.get(&partition).copied().unwrap_or_default()
    }

    /// Appends to several partitions at once.
    pub(crate) fn copy(&mut self, all: Vec<Records>) -> Result<(), Failure> {
        let mut left: Vec<(TopicPartition, Bytes, Arrival)> = Vec::new();
        for Records { partition, from, batches, arrival } in all {
            let batches = if self.retires_producers { retired_producers::move_up(batches)? } else { batches };
            let first = pack::batches(&batches).find(|(header, _)| header.next_offset() > from);
            left.extend(first.map(|(_, at)| (partition, batches.slice(at.start..), arrival)));
        }
        while !left.is_empty() {
            self.meter.show(self.copied, self.total);
            let parts = Vec::from_iter(left.iter_mut().map(|(partition, rest, arrival)| {
                let len = pack::batches(rest).map(|(_, at)| at.end).find(|end| *end >= PART_BYTES).unwrap_or(rest.len());
                Part { partition: *partition, batches: rest.split_to(len), arrival: *arrival, ..Part::default() }
            }));
            self.copied += parts.iter().map(|part| part.batches.len() as u64).sum::<u64>();
            self.append(parts)?;
            left.retain(|(_, rest, _)| !rest.is_empty());
        }
        Ok(())
    }

    /// Gives each log its start and its end, where compaction may have left no record.
    pub(crate) fn set_bounds(&mut self, logs: impl IntoIterator<Item = (TopicPartition, Range<i64>)>) -> Result<(), Failure> {
        let part = |(partition, offsets): (TopicPartition, Range<i64>)| Part {
            partition,
            fill_to: offsets.end,
            log_start: offsets.start,
            ..Part::default()
        };
        self.append(logs.into_iter().map(part).collect())
    }

    /// Aborts the transactions that are open in a partition of topic `name`. Returns whether there were any.
    pub(crate) fn abort_open(&mut self, name: &str, partition: TopicPartition, timestamp_ms: i64) -> Result<bool, Failure> {
        let is_open = |state: LogState| state.last_stable < state.end;
        if !is_open(self.state(partition)) {
            return Ok(false);
        }
        let open = self.cluster.retry(|cluster| cluster.open_transactions(&[(name.to_owned(), partition.partition)]))?;
        let batches = import::markers(self.state(partition), open.iter().map(Ending::abort), timestamp_ms);
        self.append(vec![Part { partition, batches, ..Part::default() }])?;
        if is_open(self.state(partition)) {
            return Err(Failure::Failed(format!("topic '{name}' partition {} still has an open transaction", partition.partition)));
        }
        Ok(true)
    }

    fn append(&mut self, mut parts: Vec<Part>) -> Result<(), Failure> {
        parts.iter_mut().for_each(|part| part.expected_end = Some(self.state(part.partition).end));
        self.send(parts)
    }

    /// A part without an expected end only asks for the state of its log.
    fn send(&mut self, parts: Vec<Part>) -> Result<(), Failure> {
        for some in parts.chunks(PARTITIONS_AT_ONCE) {
            for (part, state) in some.iter().zip(self.importer.append(self.cluster, some.to_vec())?) {
                if self.cluster.stop().is_raised() || part.expected_end.is_some() && !state.is_applied {
                    return Err(Failure::Failed("a partition has lost records that it had taken".into()));
                }
                self.logs.insert(part.partition, state);
            }
        }
        Ok(())
    }
}
