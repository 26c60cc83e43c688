//! Transactional producers of both versions, and readers of committed records, during the faults.
//!
//! A producer commits, aborts, walks away, oversleeps its timeout, or aborts while a batch is under way. Some have a rival with the same
//! transactional id. One that has none, and keeps its timeout, must never get an error that reaches its application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_dataplane::runtime::simulation::{SimulatedTask, spawn_on};
use coreline_storage::io::sim::Rng;
use coreline_wire::ErrorCode::{self, InvalidProducerEpoch, InvalidTxnState, ProducerFenced, TransactionAbortable};

use super::client::{Client, Failed, Network};
use super::history::CheckResult;
use super::ledger::{Entry, Fate, Ledger, PARTITIONS, TOPIC, Visible};
use super::load::Load;
use super::nodes::Nodes;
use super::shape::{Shape, pick};
use super::transaction_requests::{Instance, fetch_committed, stable_offset};
use super::{replicas, spawn, wait_for};

const IDS: [&str; 3] = ["first", "second", "third"];

/// The transactions of one seed.
#[derive(Clone, Debug)]
pub(super) struct Transactions {
    /// The transactional id of each producer, as an index.
    producers: Vec<usize>,
    timeout_ms: i32,
    pub(super) is_compacted: bool,
    pub(super) state_partitions: i32,
}

impl Transactions {
    pub(super) fn new(rng: &mut Rng) -> Transactions {
        Transactions {
            producers: pick::<&[usize]>(rng, &[&[0], &[0, 1], &[0, 1], &[0, 0], &[0, 1, 1], &[0, 1, 2]]).to_vec(),
            timeout_ms: pick(rng, &[600, 2_000, 10_000]),
            is_compacted: rng.percent(30),
            state_partitions: pick(rng, &[1, 1, 2]),
        }
    }

    /// The keys are unique, so compaction removes only aborted records.
    pub(super) fn configs(&self, min_isr: &'static str) -> Vec<(&'static str, &'static str)> {
        let compacted = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
        [("segment.ms", "500"), ("min.insync.replicas", min_isr)]
            .into_iter()
            .chain(compacted.into_iter().filter(|_| self.is_compacted))
            .collect()
    }

    /// Starts the clients, which end with the producers of `load`.
    pub(super) fn start(&self, nodes: &Nodes, shape: &Shape, ledger: &Ledger, load: &Arc<Load>, rng: &mut Rng) -> Vec<SimulatedTask<()>> {
        let mut clients = Vec::new();
        for id in &self.producers {
            let producer = Producer {
                client: Client::sharing(nodes, &load.routes),
                ledger: ledger.clone(),
                load: Arc::clone(load),
                rng: Rng::new(rng.next_u64()),
                pause: shape.pause,
                timeout_ms: self.timeout_ms,
                is_punctual: shape.drift == 0,
                early_ms: if shape.has_wrong_clock { 100 } else { 1 },
                has_rival: self.producers.iter().filter(|other| *other == id).count() > 1,
                coordinator: None,
                instance: Instance::new(IDS[*id], false),
                sequences: BTreeMap::new(),
                retries: 0,
                is_echoed: false,
                reuses_sequences: false,
            };
            clients.push(spawn(producer.run()));
        }
        clients.extend(
            (0..PARTITIONS).map(|partition| spawn(read(nodes.clone(), ledger.clone(), Arc::clone(load), partition, rng.next_u64()))),
        );
        clients
    }
}

struct Producer {
    client: Client<Nodes>,
    ledger: Ledger,
    load: Arc<Load>,
    rng: Rng,
    pause: Duration,
    timeout_ms: i32,
    /// The clocks of the nodes agree on its timeout.
    is_punctual: bool,
    /// The timeout may come this much too soon. A node that uses the time of others knows it only to within a round trip.
    early_ms: i32,
    /// Another producer has its id, or a request of its own for a new instance may still arrive.
    has_rival: bool,
    coordinator: Option<String>,
    instance: Instance,
    sequences: BTreeMap<i32, i32>,
    /// Of its last request.
    retries: u32,
    /// A request of this epoch may still arrive. Version 1 cannot keep it out of the next transaction, so the producer changes its epoch.
    is_echoed: bool,
    /// It has aborted without the answer to a stored batch, and uses its sequences again in this epoch, as librdkafka does.
    reuses_sequences: bool,
}

impl Producer {
    async fn run(mut self) -> CheckResult {
        let (id, nodes) = (self.instance.id, self.client.network.clone());
        let mut needs_epoch = true;
        while !self.load.is_written.load(Ordering::Relaxed) {
            if needs_epoch && !self.init().await? {
                nodes.sleep(self.pause * self.rng.below(10) as u32).await;
                continue;
            }
            let began = nodes.now();
            needs_epoch = match self.transact().await {
                Ok(has_ended) => !has_ended || self.is_echoed && !self.instance.raises,
                Err(ErrorCode::OutOfOrderSequenceNumber) if self.reuses_sequences => {
                    nodes.count("reused sequences refused");
                    true
                }
                Err(error) => {
                    let is_late = !self.is_punctual || (nodes.now() - began).as_millis() as i32 >= self.timeout_ms - self.early_ms;
                    let is_fenced = matches!(error, ProducerFenced | InvalidProducerEpoch | InvalidTxnState | TransactionAbortable);
                    // A deposed coordinator says of a partition that it is in the transaction already.
                    let is_misled = error == TransactionAbortable && !self.instance.raises && self.is_echoed;
                    if !is_fenced || !is_late && !self.has_rival && !is_misled {
                        return Err(format!("transactional id {id} got {error:?} as {:?}", self.instance));
                    }
                    nodes.count("transactions fenced");
                    true
                }
            };
            if self.rng.percent(50) {
                nodes.sleep(self.pause.mul_f64(self.rng.below(200) as f64 / 100.0)).await;
            }
        }
        Ok(())
    }

    /// Gets the next epoch, as the same instance or a new one, and looks at the offset of its group. False if it is fenced.
    async fn init(&mut self) -> Result<bool, String> {
        if self.instance.producer.0 < 0 || self.rng.percent(30) {
            self.instance = Instance::new(self.instance.id, self.rng.percent(50));
        }
        let (before, timeout_ms) = (self.instance, self.timeout_ms);
        (self.is_echoed, self.reuses_sequences) = (false, false);
        let outcome = self.ask_coordinator(async |client, to| before.init(client, to, timeout_ms).await).await;
        // A late copy of a request with an epoch is harmless only until the next transaction begins.
        self.has_rival |= self.is_echoed;
        match outcome {
            Ok(instance) => (self.instance, self.sequences, self.is_echoed) = (instance, BTreeMap::new(), false),
            Err(ProducerFenced) if self.has_rival => {
                self.instance.producer = (-1, -1);
                return Ok(false);
            }
            Err(error) => return Err(format!("InitProducerId of {before:?} got {error:?}")),
        }
        let floor = self.ledger.offset_floor(before.id);
        self.client.refresh().await;
        match stable_offset(&mut self.client, before.id, TOPIC).await {
            Ok(offset) => self.ledger.fetched_offset(before.id, floor, offset).map(|()| true),
            Err(_) => Ok(true),
        }
    }

    /// Runs one transaction. False if the producer leaves it open.
    async fn transact(&mut self) -> Result<bool, ErrorCode> {
        let (instance, nodes) = (self.instance, self.client.network.clone());
        let (number, mut written, mut added) = (self.ledger.begin(instance.id), 0, BTreeSet::new());
        let (batches, is_impatient) = (1 + self.rng.below(4), self.rng.percent(10));
        for batch in 1..=batches {
            let partition = self.rng.below(PARTITIONS as u64) as i32;
            if !instance.raises && added.insert(partition) {
                self.ask_coordinator(async |client, to| instance.add(client, to, TOPIC, partition).await).await?;
            }
            let entries: Vec<Entry> = (written..=written + self.rng.below(3) as usize).map(|index| (number, index)).collect();
            let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
            let produce = async move |client: &mut Client<Nodes>, entries: &[Entry]| {
                instance.produce(client, (TOPIC, partition), sequence, entries).await
            };
            if is_impatient && batch == batches {
                let mut client = Client::sharing(&nodes, &self.load.routes);
                spawn_on(0, async move { produce(&mut client, &entries).await }).detach();
                self.is_echoed = true;
                nodes.count("aborts with a batch under way");
                return self.end(number, false).await;
            }
            let base = self.retry(async |client, _| produce(client, &entries).await).await?;
            self.ledger.acknowledged(number, partition, base..base + entries.len() as i64);
            if !instance.raises && self.rng.percent(8) {
                self.reuses_sequences = true;
                nodes.count("aborts with an unanswered batch");
                return self.end(number, false).await;
            }
            self.sequences.insert(partition, sequence + entries.len() as i32);
            written += entries.len();
        }
        if self.rng.percent(40) {
            if !instance.raises {
                self.ask_coordinator(async |client, to| instance.add_offsets(client, to).await).await?;
            }
            self.retry(async |client, _| instance.commit_offset(client, TOPIC, number as i64).await).await?;
            self.ledger.has_offset(number);
        }
        if self.timeout_ms < 1_000 && self.rng.percent(10) {
            nodes.sleep(Duration::from_millis(self.timeout_ms as u64 - 100 + self.rng.below(200))).await;
        }
        match self.rng.below(20) {
            0 => Ok(false),
            1..=4 => self.end(number, false).await,
            _ => self.end(number, true).await,
        }
    }

    async fn end(&mut self, number: usize, commits: bool) -> Result<bool, ErrorCode> {
        let instance = self.instance;
        self.ledger.ends(number, if commits { Fate::InDoubt } else { Fate::Uncommitted });
        let outcome = self.ask_coordinator(async |client, to| instance.end(client, to, commits).await).await;
        match outcome {
            Ok(_) if commits => self.ledger.ends(number, Fate::Committed),
            Err(_) if commits && self.retries == 0 => self.ledger.ends(number, Fate::Refused),
            _ => {}
        }
        self.instance = outcome?;
        if instance.raises {
            self.sequences.clear();
        }
        self.client.network.count(if commits { "transactions committed" } else { "transactions aborted" });
        Ok(true)
    }

    async fn ask_coordinator<T>(&mut self, request: impl AsyncFn(&mut Client<Nodes>, &str) -> Result<T, Failed>) -> Result<T, ErrorCode> {
        let instance = self.instance;
        self.retry(async |client, coordinator| match coordinator {
            Some(to) => request(client, to).await,
            None => {
                let to = coordinator.insert(instance.coordinator(client).await?);
                request(client, to).await
            }
        })
        .await
    }

    /// Repeats a request until it succeeds, or gets an error that Kafka's clients do not retry.
    async fn retry<T>(
        &mut self,
        request: impl AsyncFn(&mut Client<Nodes>, &mut Option<String>) -> Result<T, Failed>,
    ) -> Result<T, ErrorCode> {
        self.retries = 0;
        loop {
            match request(&mut self.client, &mut self.coordinator).await {
                Ok(value) => return Ok(value),
                Err(Failed::Refused(code)) if !code.is_retriable() => return Err(code),
                // A node that has given up on a question to the coordinator cannot take it back either.
                Err(_) => (self.coordinator, self.retries, self.is_echoed) = (None, self.retries + 1, true),
            }
            self.client.back_off().await;
        }
    }
}

/// Reads a partition from its leader or any other node, in small and large pieces.
async fn read(nodes: Nodes, ledger: Ledger, load: Arc<Load>, partition: i32, seed: u64) -> CheckResult {
    let (mut client, mut rng, reader, mut position) = (Client::new(&nodes), Rng::new(seed), ledger.new_reader(partition), 0);
    while !load.is_written.load(Ordering::Relaxed) {
        let any = nodes.addresses().swap_remove(rng.below(nodes.all().len() as u64) as usize);
        let address = client.leader(TOPIC, partition).ok().filter(|_| rng.percent(70)).map_or(any, |(leader, _)| leader);
        match fetch_committed(&mut client, &address, (TOPIC, partition), position, (pick(&mut rng, &[1, 300, 1 << 18]), 500)).await {
            Ok(fetched) => {
                position = fetched.position;
                ledger.read(reader, position, fetched.records)?;
            }
            Err(_) => client.back_off().await,
        }
    }
    Ok(())
}

/// Waits until no transaction is open on any replica, and compares what each shows with the ledger. The producers must have ended.
pub(super) async fn check(nodes: &Nodes, ledger: &Ledger, load: &Load) {
    let (mut client, mut offsets) = (Client::sharing(nodes, &load.routes), BTreeMap::new());
    wait_for("the end of all transactions", async || {
        replicas::are_in_sync(nodes).and_then(|()| replicas::are_at_rest(nodes))?;
        for replica in nodes.all().flat_map(|node| replicas::replicas(nodes, node)) {
            let partition = &replica.partition;
            if !partition.knows_transactions().await || partition.last_stable_offset() < partition.log.log_end_offset() {
                return Err(format!("node {}: {partition:?} has {:?}", replica.node_id, partition.log.open_transactions()));
            }
        }
        client.back_off().await;
        for id in IDS {
            offsets.insert(id, stable_offset(&mut client, id, TOPIC).await.map_err(|failed| format!("group {id}: {failed:?}"))?);
        }
        Ok(())
    })
    .await;
    // The first, second and third replica of each partition.
    for place in 0..3 {
        let mut logs = Vec::new();
        for partition in 0..PARTITIONS {
            let (mut log, mut position) = (Visible::new(), 0);
            wait_for("the final read", async || {
                loop {
                    let image = replicas::newest_image(nodes).ok_or("no node is ready")?;
                    let holders = &image.topic_by_name(TOPIC).unwrap().partitions[partition as usize].replicas;
                    let address = &nodes.addresses()[nodes.with_id(holders[place % holders.len()]).ok_or("its node is down")?];
                    let fetched = fetch_committed(&mut client, address, (TOPIC, partition), position, (1 << 18, 0)).await;
                    let fetched = fetched.map_err(|failed| format!("{failed:?}"))?;
                    if fetched.position == position {
                        break if position >= fetched.high_watermark { Ok(()) } else { Err(format!("{fetched:?}")) };
                    }
                    position = fetched.position;
                    log.extend(fetched.records);
                }
            })
            .await;
            logs.push(log);
        }
        ledger.check(&logs, &offsets).unwrap_or_else(|promise| panic!("replica {place}: {promise}"));
    }
}
