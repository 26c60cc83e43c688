//! `Traffic`: a [`Load`] on real processes, one thread per client, and the times for which a fault has stopped its writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::client::{Client, Failed, Network};
use crate::history::CheckResult;
use crate::load::Load;
use crate::member::{GROUPS, consume};
use crate::nodes::{Cluster, report, test_name};
use coreline_wire::ErrorCode;
use futures_lite::future::block_on;

pub const TOPIC: &str = "trial";
pub const PARTITIONS: i32 = 4;
/// The longest pause of a producer between two batches, and of a member between two turns.
const PRODUCER_PAUSE: Duration = Duration::from_millis(30);
const MEMBER_PAUSE: Duration = Duration::from_millis(100);

/// One idempotent producer per partition of [`TOPIC`], and a group of each protocol with two members.
pub struct Traffic {
    load: Arc<Load>,
    producers: Vec<JoinHandle<CheckResult>>,
    members: Vec<JoinHandle<CheckResult>>,
}

impl Traffic {
    /// Creates the topic with the default number of replicas and starts the clients. Returns when all of them make progress.
    pub fn start(cluster: &mut Cluster) -> Traffic {
        let mut client = Client::new(&cluster.sockets);
        cluster.wait_for("the topic", |_| match block_on(client.create_topic(TOPIC, PARTITIONS, -1, &[])) {
            // An earlier request may have timed out and still succeeded.
            Ok(()) | Err(Failed::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
            Err(failed) => Err(format!("{failed:?}")),
        });
        let (load, seed) = (Load::new(TOPIC, PARTITIONS), cluster.seed);
        // After all nodes were killed, Kafka's coordinator can answer from an old high watermark.
        load.history().old_offsets = crate::kafka::is_target().then_some(0);
        let shared = || (Arc::clone(&load), cluster.sockets.clone());
        let producer = |partition: i32| {
            let (load, sockets) = shared();
            std::thread::spawn(move || block_on(load.produce(sockets, partition, partition as u32, PRODUCER_PAUSE, seed)))
        };
        let member = |number: u32| {
            let (load, sockets) = shared();
            std::thread::spawn(move || block_on(consume(load, sockets, GROUPS[number as usize % 2], number, MEMBER_PAUSE)))
        };
        let (producers, members) = ((0..PARTITIONS).map(producer).collect(), (0..4).map(member).collect());
        let mut traffic = Traffic { load, producers, members };
        traffic.wait_for_progress(cluster);
        traffic
    }

    /// Fails if a client has found a broken promise.
    fn watch(&mut self) {
        for clients in [&mut self.producers, &mut self.members] {
            for ended in clients.extract_if(.., |client| client.is_finished()) {
                ended.join().expect("a client has panicked").unwrap_or_else(|promise| panic!("{promise}"));
            }
        }
    }

    /// Waits until every producer has an acknowledgement for a request that it sent after `since`. Returns how long that took.
    #[track_caller]
    pub fn wait_for_writes(&mut self, cluster: &mut Cluster, since: Duration) -> Duration {
        cluster.wait_for("writes to all partitions", |_| {
            self.watch();
            let all = self.load.acknowledgements.lock().unwrap();
            let first = |id: i32| all.get(&(id as u32))?.iter().find(|(sent, _)| *sent >= since).map(|(_, answered)| *answered - since);
            let waits: Vec<Option<Duration>> = (0..PARTITIONS).map(first).collect();
            waits.iter().try_fold(Duration::ZERO, |longest, wait| Some(longest.max((*wait)?))).ok_or_else(|| format!("{waits:?}"))
        })
    }

    /// Waits until every producer has written again, and both groups have committed these records.
    #[track_caller]
    pub fn wait_for_progress(&mut self, cluster: &mut Cluster) {
        self.wait_for_writes(cluster, cluster.sockets.now());
        let ends: Vec<i64> = (0..PARTITIONS).map(|partition| self.load.history().end(partition)).collect();
        cluster.wait_for("commits of all partitions", |_| {
            self.watch();
            let history = self.load.history();
            let is_behind = |group: &&str| (0..).zip(&ends).any(|(partition, end)| history.floor(group, partition) < Some(*end));
            GROUPS.into_iter().find(is_behind).map_or(Ok(()), |group| Err(format!("group {group} is behind")))
        });
    }

    /// The longest time that a producer has waited for one acknowledgement after the other, since `since`.
    pub fn longest_pause(&self, since: Duration) -> Duration {
        let all = self.load.acknowledgements.lock().unwrap();
        let pairs = all.values().flat_map(|times| times.windows(2)).filter(|pair| pair[0].1 >= since);
        pairs.map(|pair| pair[1].1 - pair[0].1).max().unwrap_or_default()
    }

    /// The generation of each group. It rises with each rebalance.
    pub fn generations(&self) -> BTreeMap<&'static str, i32> {
        self.load.generations.lock().unwrap().clone()
    }

    /// Ends the clients once the groups have read everything, and checks the logs against the history.
    #[track_caller]
    pub fn finish(mut self, cluster: &mut Cluster) {
        self.load.is_written.store(true, Ordering::Relaxed);
        cluster.wait_for("the end of the clients", |_| {
            self.watch();
            if self.producers.is_empty() && GROUPS.iter().all(|group| self.load.is_consumed(group)) {
                self.load.is_over.store(true, Ordering::Relaxed);
            }
            if self.members.is_empty() { Ok(()) } else { Err(format!("{} producers are left", self.producers.len())) }
        });
        block_on(self.load.check(&cluster.sockets)).unwrap_or_else(|promise| panic!("{promise}"));
        let trial = test_name();
        report(&format!("{trial}: {} records checked, seed {}", self.load.history().records(), cluster.seed));
        self.load.history().old_offsets.inspect(|count| report(&format!("{trial}: {count} answers with an old committed offset")));
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.load.is_written.store(true, Ordering::Relaxed);
        self.load.is_over.store(true, Ordering::Relaxed);
    }
}
