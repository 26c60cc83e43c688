//! `Load`: the clients of one topic and what they share; its producers, and the final read of its logs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use coreline_storage::io::sim::Rng;
use coreline_wire::ErrorCode;

use super::client::{Client, Failed, Network, Routes};
use super::history::{CheckResult, History, Sent, value};
use super::requests::{EARLIEST, LATEST};

/// The clients of one topic.
pub struct Load {
    pub topic: &'static str,
    pub partitions: i32,
    acks: i16,
    /// Shared by all readers. Each producer has routes of its own, so that some write to old leaders.
    pub routes: Arc<Mutex<Routes>>,
    history: Mutex<History>,
    /// For each producer, when each acknowledged request was sent and answered.
    pub acknowledgements: Mutex<BTreeMap<u32, Vec<(Duration, Duration)>>>,
    /// The highest generation or member epoch of each group.
    pub generations: Mutex<BTreeMap<&'static str, i32>>,
    /// Producers end after their current batch.
    pub is_written: AtomicBool,
    /// All clients end.
    pub is_over: AtomicBool,
}

impl Load {
    pub fn new(topic: &'static str, partitions: i32) -> Arc<Load> {
        Load::with_acks(topic, partitions, -1)
    }

    /// The checks are those for acks=all, whatever the producers ask for.
    pub fn with_acks(topic: &'static str, partitions: i32, acks: i16) -> Arc<Load> {
        let (routes, history, acknowledgements, generations, is_written, is_over) = Default::default();
        Arc::new(Load { topic, partitions, acks, routes, history, acknowledgements, generations, is_written, is_over })
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    /// Whether the group has committed everything that was acknowledged.
    pub fn is_consumed(&self, group: &str) -> bool {
        let history = self.history();
        (0..self.partitions).all(|partition| history.floor(group, partition).unwrap_or(0) >= history.end(partition))
    }

    /// Backs off after a failure that Kafka's clients retry. Any other would reach the application, and is an error.
    pub async fn retry<N: Network>(&self, client: &mut Client<N>, who: &str, failed: Failed) -> CheckResult {
        if !failed.is_retriable() {
            return Err(format!("topic {}: {who} got {failed:?}", self.topic));
        }
        client.back_off().await;
        Ok(())
    }

    /// An idempotent producer of one partition. It repeats each batch until it is acknowledged, then pauses for up to `pause`.
    pub async fn produce<N: Network>(self: Arc<Self>, network: N, partition: i32, id: u32, pause: Duration, seed: u64) -> CheckResult {
        let (mut client, mut rng) = (Client::new(&network), Rng::new(seed ^ (u64::from(id) << 32)));
        let (mut identity, mut next) = (None, 0);
        self.history().producer(partition, id);
        while !self.is_written.load(Ordering::Relaxed) {
            let records: Vec<Sent> = (next..=next + rng.below(5)).map(|number| (id, number)).collect();
            let padding = if rng.percent(5) { rng.below(10_000) } else { rng.below(100) } as usize;
            let values: Vec<_> = records.iter().map(|record| value(*record, padding)).collect();
            while !self.is_over.load(Ordering::Relaxed) {
                let Some(producer) = &mut identity else {
                    match client.producer().await {
                        Ok(producer) => identity = Some(producer),
                        Err(failed) => self.retry(&mut client, "InitProducerId", failed).await?,
                    }
                    continue;
                };
                let sent = network.now();
                let losses = self.history().losses();
                match client.produce(self.topic, partition, self.acks, *producer, &values).await {
                    Ok(base_offset) => {
                        if self.history().losses() == losses {
                            self.history().acknowledged(partition, base_offset, &records)?;
                        }
                        self.acknowledgements.lock().unwrap().entry(id).or_default().push((sent, network.now()));
                        producer.sequence += records.len() as i32;
                        break;
                    }
                    Err(Failed::Refused(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId))
                        if losses > 0 || self.history().is_excused() =>
                    {
                        identity = None;
                    }
                    Err(failed) => self.retry(&mut client, &format!("the producer of partition {partition}"), failed).await?,
                }
            }
            next += records.len() as u64;
            network.sleep(pause.mul_f64(rng.below(100) as f64 / 100.0)).await;
        }
        Ok(())
    }

    /// Reads every partition completely and compares it with the history. The producers must have ended.
    pub async fn check<N: Network>(&self, network: &N) -> CheckResult {
        let mut client = Client::sharing(network, &self.routes);
        let deadline = network.now() + N::PATIENCE;
        for partition in 0..self.partitions {
            loop {
                let read = async {
                    let start = client.offset_of(self.topic, partition, EARLIEST).await?;
                    let end = client.offset_of(self.topic, partition, LATEST).await?;
                    let (mut next, mut records) = (start, Vec::new());
                    while next < end {
                        let fetched = client.fetch(self.topic, partition, next).await?;
                        next = fetched.records.last().ok_or(Failed::Closed)?.0 + 1;
                        records.extend(fetched.records);
                    }
                    Ok::<_, Failed>((start, records))
                };
                match read.await {
                    Ok((start, records)) => break self.history().check(partition, start, &records)?,
                    Err(failed) if network.now() > deadline => return Err(format!("cannot read partition {partition}: {failed:?}")),
                    Err(failed) => self.retry(&mut client, "the final read", failed).await?,
                }
            }
        }
        Ok(())
    }
}
