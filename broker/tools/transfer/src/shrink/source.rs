//! `Reader`: reads the old topic of a shrink through a [`Site`], for the plan, for the check of its keys, and for the copy.

use std::ops::Range;

use coreline_client::topic_name;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::batches::{self, Fetched};
use super::keys::{KeyCheck, Read};
use super::plan::{Log, Plan, Source};
use super::{Fault, Site};

/// See the module documentation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a> {
    pub(super) topic: &'a str,
    /// Bytes of one fetch.
    pub(super) fetch_bytes: i32,
}

impl Reader<'_> {
    /// The plan for these partitions.
    pub(super) async fn survey(self, site: &mut impl Site, logs: &[Log], to: usize) -> Result<Plan, Fault> {
        let mut sources = Vec::new();
        for (index, log) in logs.iter().enumerate() {
            let read_end = self.read_end(site, index, log).await?;
            sources.push(Source { start: log.offsets.start, end: log.offsets.end, read_end, leader: log.leader.0, shift: 0 });
        }
        let epoch = logs.iter().map(|log| log.leader.1.saturating_add(1)).max().unwrap_or(0);
        Plan::new(to, epoch, sources).ok_or_else(|| Fault::Lasting("the new offsets would exceed 2^63".into()))
    }

    /// Completes a check of the keys. After a fault it continues where it was.
    pub(super) async fn check_keys(self, site: &mut impl Site, logs: &[Log], check: &mut KeyCheck) -> Result<(), Fault> {
        let mut scratch = Vec::new();
        while let Some(Read { partition, offsets }) = check.next() {
            let mut bytes = 0;
            // Compaction can have removed all of these offsets from an open topic. Then a later batch shows that they are done.
            for Fetched { batch, is_visible } in self.read(site, partition, logs[partition].leader, offsets.start..i64::MAX).await? {
                let header = batch.header();
                if is_visible
                    && header.base_offset < offsets.end
                    && let Err(why) = batches::for_each_key(&batch, &offsets, &mut scratch, |key| check.take(key))
                {
                    check.miss(format!("the batch at offset {} of partition {partition} cannot be read: {why}", header.base_offset));
                }
                check.reach(header.next_offset());
                bytes += batch.size_bytes() as u64;
            }
            site.keys_read(bytes);
        }
        Ok(())
    }

    /// At least one batch from the beginning of the range.
    pub(super) async fn read(
        self,
        site: &mut impl Site,
        index: usize,
        (node, epoch): (i32, i32),
        range: Range<i64>,
    ) -> Result<Vec<Fetched>, Fault> {
        let wanted = FetchPartition::default().with_partition(index as i32).with_current_leader_epoch(epoch).with_fetch_offset(range.start);
        let topic = FetchTopic::default()
            .with_topic(topic_name(self.topic))
            .with_partitions(vec![wanted.with_partition_max_bytes(self.fetch_bytes)]);
        let request = FetchRequest::default().with_isolation_level(1).with_max_bytes(self.fetch_bytes).with_topics(vec![topic]);
        let data = site.fetch(node, request).await?.responses.pop().and_then(|mut topic| topic.partitions.pop()).unwrap_or_default();
        let what = format!("cannot fetch {} at offset {}", self.named(index), range.start);
        match (ErrorCode::from_code(data.error_code), batches::of_response(data, &range)) {
            (ErrorCode::None, Ok(all)) if !all.is_empty() => Ok(all),
            (ErrorCode::None | ErrorCode::OffsetOutOfRange, Ok(_)) => {
                Err(Fault::Passing(format!("{what}: its leader has no record there")))
            }
            (ErrorCode::None, Err(why)) => Err(Fault::Lasting(format!("{what}: {why}"))),
            (code, _) => Err(Fault::of(&what, code.into())),
        }
    }

    pub(super) fn named(self, index: usize) -> String {
        format!("topic '{}' partition {index}", self.topic)
    }

    /// Searches backwards, in steps that double.
    async fn read_end(self, site: &mut impl Site, index: usize, log: &Log) -> Result<i64, Fault> {
        let range = &log.offsets;
        let (mut end, mut step) = (range.end, 2i64);
        while end > range.start {
            let begin = end.saturating_sub(step).max(range.start);
            let (mut from, mut found) = (begin, None);
            while from < end {
                for Fetched { batch, is_visible } in self.read(site, index, log.leader, from..range.end).await? {
                    from = batch.header().next_offset();
                    found = if is_visible { Some(from) } else { found };
                }
            }
            if let Some(found) = found {
                return Ok(found);
            }
            (end, step) = (begin, step.saturating_mul(2));
        }
        Ok(range.start)
    }
}
