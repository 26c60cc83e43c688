//! Sends the records of a request with `acks=all`, in rounds of one batch per partition, and finds the result of each.
//!
//! The producer is idempotent, so its own retries duplicate nothing. After a batch that may or may not be stored, the later records of its
//! partition are not sent: they could overtake it.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_client::produce::{NewRecord, Producer, Producing};
use coreline_client::{ClientError, Cluster};
use coreline_wire::ErrorCode;
use coreline_wire::record::Compression;

use super::answer::Refusal;
use super::limits::{BATCH_BYTES, OPERATION_MAX, PRODUCE_MAX};
use super::service::Call;

/// The offset of a record, or why it has none.
pub(super) type Outcome = Result<i64, Rc<Refusal>>;

/// The records of one partition that have no result yet, as indexes into the request.
struct Queue {
    waiting: VecDeque<usize>,
    /// Most bytes of the next batch. It shrinks when the topic refuses a batch as too large.
    batch_bytes: usize,
}

struct Delivery<'a> {
    topic: &'a str,
    records: &'a [(i32, NewRecord)],
    queues: BTreeMap<i32, Queue>,
    outcomes: Vec<Outcome>,
}

/// Fails only if nothing was sent.
pub(super) fn deliver(call: &mut Call<'_>, topic: &str, records: &[(i32, NewRecord)]) -> Result<Vec<Outcome>, Refusal> {
    let producing = Producing { acks: -1, codec: Compression::None, level: None, idempotent: true, batch_bytes: BATCH_BYTES };
    let mut producer = call.producer.take().map_or_else(|| Producer::new(call.cluster, producing), Ok)?;
    let unsent = Rc::new(Refusal::new(503, "It was not sent, because the time ran out or an earlier record of its partition failed."));
    let mut delivery = Delivery { topic, records, queues: BTreeMap::new(), outcomes: vec![Err(unsent); records.len()] };
    for (at, (partition, _)) in records.iter().enumerate() {
        delivery
            .queues
            .entry(*partition)
            .or_insert_with(|| Queue { waiting: VecDeque::new(), batch_bytes: BATCH_BYTES })
            .waiting
            .push_back(at);
    }
    let deadline = Instant::now() + PRODUCE_MAX;
    while !delivery.queues.is_empty() && Instant::now() < deadline {
        delivery.round(call.cluster, &mut producer, deadline);
        delivery.queues.retain(|_, queue| !queue.waiting.is_empty());
    }
    // After a failure the broker may know a sequence number that the producer does not, and would take a new batch for a duplicate.
    *call.producer = delivery.outcomes.iter().all(Result::is_ok).then_some(producer);
    Ok(delivery.outcomes)
}

impl Delivery<'_> {
    fn round(&mut self, cluster: &mut Cluster, producer: &mut Producer, deadline: Instant) {
        let mut batches: BTreeMap<i32, usize> =
            self.queues.iter().map(|(partition, queue)| (*partition, queue.batch(self.records))).collect();
        cluster.set_timeout(OPERATION_MAX);
        let Err(error) = self.send(cluster, producer, &mut batches) else { return };
        if let (1, Some((partition, count))) = (batches.len(), batches.first_key_value()) {
            return self.fail(*partition, *count, error, producer.in_doubt > 0);
        }
        // The client names one error for all. Each batch is sent again alone, with the same sequence number, to learn its own.
        let shared = Rc::new(of_failure(error));
        for (partition, count) in batches {
            if Instant::now() >= deadline {
                self.give_up(partition, count, &shared);
                continue;
            }
            cluster.set_timeout(Duration::from_secs(1));
            if let Err(error) = self.send(cluster, producer, &mut BTreeMap::from([(partition, count)])) {
                self.fail(partition, count, error, producer.in_doubt > 0);
            }
        }
    }

    /// Sends so many records of each partition. Stored batches leave `batches`, and the error belongs to one of the others.
    fn send(&mut self, cluster: &mut Cluster, producer: &mut Producer, batches: &mut BTreeMap<i32, usize>) -> Result<(), ClientError> {
        for (number, count) in batches.iter() {
            let partition = (self.topic.to_owned(), *number);
            for at in self.queues[number].waiting.iter().take(*count) {
                producer.push(&partition, &self.records[*at].1);
            }
        }
        let mut placed = Vec::new();
        let result = producer.flush(cluster, &mut placed);
        for batch in placed {
            let count = batches.remove(&batch.partition.1).unwrap_or(0);
            for (at, step) in self.take(batch.partition.1, count).into_iter().zip(0..) {
                // The broker does not always know the offset of a batch that it had stored before.
                self.outcomes[at] = Ok(if batch.base_offset < 0 { -1 } else { batch.base_offset + step });
            }
        }
        result
    }

    fn fail(&mut self, partition: i32, count: usize, error: ClientError, is_in_doubt: bool) {
        use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge, TopicAuthorizationFailed};
        match &error {
            _ if is_in_doubt => self.give_up(partition, count, &Rc::new(of_failure(error))),
            ClientError::Kafka { code: MessageTooLarge | RecordListTooLarge, .. } if count > 1 => {
                let queue = self.queues.get_mut(&partition).expect("a batch comes from a queue");
                queue.batch_bytes = queue.waiting.iter().take(count).map(|at| size(&self.records[*at].1)).sum::<usize>() / 2;
            }
            ClientError::Kafka { code: MessageTooLarge | RecordListTooLarge | InvalidRecord | InvalidTimestamp, .. } => {
                self.refuse(partition, count, &Rc::new(error.into()));
            }
            ClientError::Kafka { code: TopicAuthorizationFailed, .. } => self.refuse(partition, usize::MAX, &Rc::new(error.into())),
            _ => self.give_up(partition, count, &Rc::new(of_failure(error))),
        }
    }

    fn give_up(&mut self, partition: i32, count: usize, refusal: &Rc<Refusal>) {
        self.refuse(partition, count, refusal);
        self.take(partition, usize::MAX);
    }

    fn refuse(&mut self, partition: i32, count: usize, refusal: &Rc<Refusal>) {
        for at in self.take(partition, count) {
            self.outcomes[at] = Err(Rc::clone(refusal));
        }
    }

    fn take(&mut self, partition: i32, count: usize) -> Vec<usize> {
        self.queues.get_mut(&partition).map_or(Vec::new(), |queue| queue.waiting.drain(..count.min(queue.waiting.len())).collect())
    }
}

impl Queue {
    /// How many records the next batch takes: at least one.
    fn batch(&self, records: &[(i32, NewRecord)]) -> usize {
        let mut bytes = 0;
        let fitting = self.waiting.iter().take_while(|at| {
            bytes += size(&records[**at].1);
            bytes <= self.batch_bytes
        });
        fitting.count().max(1)
    }
}

/// At least the bytes of a record in a batch.
fn size(record: &NewRecord) -> usize {
    /// The lengths and deltas of a record, or the lengths of a header.
    const FRAMING_BYTES: usize = 32;
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers: usize = record.headers.iter().map(|(name, value)| FRAMING_BYTES + name.len() + length(value)).sum();
    FRAMING_BYTES + length(&record.key) + length(&record.value) + headers
}

/// An earlier try may have been stored without its acknowledgement.
fn of_failure(error: ClientError) -> Refusal {
    let refusal = Refusal::from(error);
    if refusal.status() >= 500 {
        Refusal { message: format!("{}. It may be stored all the same.", refusal.message), ..refusal }
    } else {
        refusal
    }
}
