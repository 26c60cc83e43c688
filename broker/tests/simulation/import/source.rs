//! The logs of another cluster, with all that a real one can have, and what a reader of committed records gets from a copy.

use std::collections::BTreeSet;

use bytes::Bytes;
use coreline_dataplane::time;
use coreline_storage::io::sim::Rng;
use coreline_transfer::shrink::{Fault, Site};
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchBuilder, BatchHeader, Batches, Compression, validate};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::site::{Machines, TOPIC, checked, text};

/// The value of records that the source compacts away at some time.
const OUTDATED: &str = "outdated";

/// Offset, timestamp and value of each record.
pub(super) type Records = Vec<(i64, i64, String)>;

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) epoch: i32,
    /// With true for those that compaction may remove.
    pub(super) batches: Vec<(BatchHeader, Bytes, bool)>,
    pub(super) visible: Records,
}

impl Log {
    /// Partition 0 has a committed transaction first, and the only record of producer 0 last.
    pub(super) fn random(rng: &mut Rng, partition: i32, name: &str) -> Log {
        let start = [0, 17, 5 << 31][rng.below(3) as usize];
        let mut log = Log { start, end: start, ..Log::default() };
        for round in 0..rng.below(4) + u64::from(partition == 0) {
            log.epoch += [0, 1, 1_500][rng.below(3) as usize];
            let (kind, producer) = (if (partition, round) == (0, 0) { 0 } else { rng.below(4) }, 1 + round as i64);
            let batch = BatchBuilder::new().compression([Compression::None, Compression::Lz4][rng.below(2) as usize], None);
            let mut batch = if kind < 2 { batch.producer(producer, 0, 0).transactional() } else { batch };
            for delta in [0, 1, 3] {
                let (offset, at_ms) = (log.end + i64::from(delta), time::now_ms() - rng.below(1_000) as i64);
                let value = if kind == 3 { OUTDATED.to_owned() } else { format!("{name} {partition} {offset}") };
                batch.push_at(delta, at_ms, Some(format!("{partition} {value}").as_bytes()), Some(value.as_bytes()), &[]);
                log.visible.extend((kind % 2 == 0).then_some((offset, at_ms, value)));
            }
            log.push(&batch.build().unwrap(), kind == 3);
            if kind < 2 {
                log.push(&EndTransactionMarker { committed: kind == 0, coordinator_epoch: 9 }.batch(producer, 0, time::now_ms()), false);
            }
            log.end += [0, 0, 6, 3 << 31][rng.below(4) as usize];
        }
        if partition == 0 {
            log.visible.push((log.end, time::now_ms(), "last".into()));
            log.push(&lone_record(0, "last"), false);
        }
        log.start = (start + rng.below(3) as i64).min(log.end);
        log.visible.retain(|(offset, ..)| *offset >= log.start);
        log
    }

    fn push(&mut self, batch: &[u8], is_outdated: bool) {
        let mut batch = batch.to_vec();
        patch_base_offset(&mut batch, self.end);
        patch_leader_epoch(&mut batch, self.epoch);
        let header = BatchHeader::parse(&batch).unwrap();
        self.end = header.next_offset();
        self.batches.push((header, batch.into(), is_outdated));
    }
}

/// The first batch of a producer.
pub(super) fn lone_record(producer: i64, value: &str) -> Bytes {
    let mut batch = if producer < 0 { BatchBuilder::new() } else { BatchBuilder::new().producer(producer, 0, 0) };
    batch.push(time::now_ms(), Some(value.as_bytes()), Some(value.as_bytes()), &[]);
    batch.build().unwrap()
}

pub(super) async fn fetch(machines: &mut Machines, node: i32, partition: i32, offset: i64) -> Result<PartitionData, Fault> {
    let wanted = FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topics = vec![FetchTopic::default().with_topic(text(TOPIC)).with_partitions(vec![wanted])];
    let request = FetchRequest::default().with_isolation_level(1).with_rack_id(text("any")).with_topics(topics);
    let data = machines.fetch(node, request).await?.responses.remove(0).partitions.remove(0);
    checked(data.error_code).map(|()| data)
}

/// Checks that every replica has these bounds, batches and records.
pub(super) async fn check(machines: &mut Machines, logs: &[Log]) {
    machines.start().await;
    for (partition, log) in (0..).zip(logs) {
        for node in 1..=machines.disks.len() as i32 {
            let (batches, visible) = machines.persist(async |machines| read(machines, node, partition, log).await).await;
            assert_eq!(visible, log.visible, "partition {partition} on node {node}");
            let lost = log.batches.iter().find(|(_, batch, is_outdated)| !is_outdated && !batches.contains(batch));
            assert_eq!(lost, None, "partition {partition} on node {node}");
        }
    }
}

async fn read(machines: &mut Machines, node: i32, partition: i32, log: &Log) -> Result<(Vec<Bytes>, Records), Fault> {
    let (mut next, mut batches, mut visible, mut scratch) = (log.start, Vec::new(), Vec::new(), Vec::new());
    loop {
        let data = fetch(machines, node, partition, next).await?;
        let bounds = (data.log_start_offset, data.last_stable_offset, data.high_watermark);
        if bounds != (log.start, log.end, log.end) {
            return Err(Fault::Passing(format!("partition {partition} on node {node} has {bounds:?}, not {}..{}", log.start, log.end)));
        } else if next == log.end {
            return Ok((batches, visible));
        }
        // No producer has two transactions in a log.
        let aborted: BTreeSet<i64> = data.aborted_transactions.iter().flatten().map(|one| *one.producer_id).collect();
        for (header, batch) in
            Batches::new(data.records.filter(|bytes| !bytes.is_empty()).expect("a batch below the end")).map(Result::unwrap)
        {
            let is_shown = !header.attributes.is_control() && !aborted.contains(&header.producer_id);
            for record in validate::records(&header, batch.bytes(), 1 << 20, &mut scratch).unwrap().map(Result::unwrap) {
                let (offset, value) = (header.base_offset + i64::from(record.offset_delta), String::from_utf8_lossy(record.value.unwrap()));
                if is_shown && offset >= log.start && value != OUTDATED {
                    visible.push((offset, validate::timestamp_of(&header, &record), value.into_owned()));
                }
            }
            next = header.next_offset();
            batches.push(batch.bytes().clone());
        }
    }
}
