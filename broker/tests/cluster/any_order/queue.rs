//! The worker of the share group: it must get every job that is not finished, and a finished one only if a command has said so.

use std::collections::BTreeSet;
use std::time::Instant;

use coreline_testkit::client::{Failed, checked, text};
use coreline_testkit::share::{ShareSession, delivered};
use coreline_testkit::sockets::Sockets;
use coreline_wire::message::share::{ACCEPT, Acknowledgement, RELEASE};
use coreline_wire::{TopicId, TopicPartition};
use futures_lite::future::block_on;
use kafka_protocol::messages::ShareGroupHeartbeatRequest;

use super::groups::{LEAVING, ask, checked_leave, checked_member};
use super::model::{Fate, Job, Queue};
use super::site::{Site, settling};
use super::world::World;

/// The share group. It has the default settings, so it begins a new topic at the end.
pub(super) const QUEUE: &str = "workers";

const WORKER: &str = "worker";
const FETCH_RECORDS: i32 = 500;
const FETCH_WAIT_MS: i32 = 10;
/// After so many fetches in a row without a record, no further one is expected.
const EMPTY_FETCHES: usize = 2;

/// The records that a worker has locked in one partition.
struct Held {
    session: ShareSession<Sockets>,
    offsets: BTreeSet<i64>,
}

impl World {
    /// A worker takes all jobs of a topic, finishes most or all of them, and leaves.
    pub(super) fn work(&mut self, name: &str, may_release: bool) {
        if self.topic(name).queue.is_none() {
            self.subscribe(name);
        }
        let id = self.site(name).join_queue(name);
        let releases = may_release && self.chance(2);
        for index in 0..self.topic(name).partitions.len() {
            let topic = self.topic(name);
            let waiting = topic.partitions[index].waiting_jobs(topic.was_compacted);
            let partition = TopicPartition { topic: id, partition: index as i32 };
            let mut held = self.site(name).acquire(name, partition, &waiting);
            let mut verdicts = Vec::new();
            for offset in held.offsets {
                let wants_to_release = releases && self.chance(4);
                let verdict = self.finish_job(name, index, offset, wants_to_release);
                verdicts.push(Acknowledgement::all(offset, offset, verdict));
            }
            if !verdicts.is_empty() {
                block_on(held.session.acknowledge(partition, verdicts)).unwrap();
            }
        }
        self.topic(name).queue = Some(Queue::default());
        self.site(name).leave_queue();
    }

    /// Gives the group a start in a topic: the first record by a reset, or the end by its first visit.
    fn subscribe(&mut self, name: &str) {
        if self.chance(2) {
            self.tell("from the first record");
            return self.site(name).rewind_queue(name);
        }
        let topic = self.topic(name);
        topic.queue = Some(Queue::default());
        for partition in &mut topic.partitions {
            // With an open transaction, a partition has two ends.
            let has_two_ends = partition.records.iter().any(|record| record.fate == Fate::Open);
            for record in &mut partition.records {
                record.job = if has_two_ends { Job::Optional } else { Job::Finished };
            }
        }
    }

    /// Checks the delivery of one offset, and returns the type of its acknowledgement.
    fn finish_job(&mut self, name: &str, index: usize, offset: i64, wants_to_release: bool) -> u8 {
        let topic = self.topic(name);
        let Some(record) = topic.partitions[index].records.iter_mut().find(|record| record.stored.offset == offset) else { return ACCEPT };
        // A range of acquired offsets may include some whose records are gone.
        let may_be_gone = topic.was_compacted || record.fate == Fate::Aborted;
        let queue = topic.queue.as_mut().unwrap();
        if record.job == Job::Finished && (queue.repeats_announced > 0 || !may_be_gone) {
            assert!(queue.repeats_announced > 0, "{name}-{index}: a finished job comes again unannounced: {:?}", record.stored);
            queue.repeats_announced -= u64::from(!may_be_gone);
        }
        if record.job == Job::Waiting && wants_to_release {
            record.job = Job::Released;
            return RELEASE;
        }
        record.job = Job::Finished;
        ACCEPT
    }
}

impl Site {
    pub(super) fn rewind_queue(&mut self, name: &str) {
        self.ok(&format!("group reset {QUEUE} --share --topic {name} --to earliest --execute"));
        let topic = self.topics.get_mut(name).unwrap();
        topic.queue = Some(Queue::default());
        topic.records_mut().for_each(|record| record.job = Job::Waiting);
    }

    /// Joins, and waits until the worker has all partitions of the topic. Returns the topic's id.
    pub(super) fn join_queue(&mut self, name: &str) -> TopicId {
        let partitions = self.topics[name].partitions.len();
        let mut request = heartbeat(0).with_subscribed_topic_names(Some(vec![text(name).into()]));
        self.retry("the worker's assignment", async |client| {
            let response = ask(client, QUEUE, 1, &request).await?;
            request.member_epoch = if response.error_code == 0 { response.member_epoch } else { 0 };
            checked_member(response.error_code)?;
            let assigned = response.assignment.into_iter().flat_map(|assignment| assignment.topic_partitions).next();
            let whole = assigned.filter(|topic| topic.partitions.len() == partitions);
            whole.map(|topic| TopicId(topic.topic_id.into_bytes())).ok_or(Failed::TimedOut)
        })
    }

    pub(super) fn leave_queue(&mut self) {
        self.retry("leaving the share group", async |client| checked_leave(ask(client, QUEUE, 1, &heartbeat(LEAVING)).await?.error_code));
    }

    /// Fetches until the worker has all `waiting` offsets and nothing more comes.
    fn acquire(&mut self, name: &str, partition: TopicPartition, waiting: &BTreeSet<i64>) -> Held {
        self.retry("ShareFetch", async |client| {
            let (leader, _) = client.leader(name, partition.partition)?;
            let mut session = ShareSession::connect(&client.network, &leader, (QUEUE, WORKER), &[partition]).await?;
            // A fetch that is given up may have locked records, and an acknowledgement is not repeated.
            session.timeout = settling();
            let mut held = Held { session, offsets: BTreeSet::new() };
            let deadline = Instant::now() + settling();
            let mut empty_fetches = 0;
            while empty_fetches < EMPTY_FETCHES || !waiting.is_subset(&held.offsets) {
                let skipped = Vec::from_iter(waiting.difference(&held.offsets));
                assert!(Instant::now() < deadline, "{name}-{}: jobs are never delivered: offsets {skipped:?}", partition.partition);
                let response = held.session.fetch(FETCH_RECORDS, FETCH_WAIT_MS).await?;
                response.partitions.iter().try_for_each(|partition| checked(partition.fetched.error.code()))?;
                let offsets = delivered(&response);
                empty_fetches = if offsets.is_empty() { empty_fetches + 1 } else { 0 };
                held.offsets.extend(offsets.iter().map(|(offset, _)| offset));
            }
            Ok(held)
        })
    }
}

fn heartbeat(epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default().with_group_id(text(QUEUE).into()).with_member_id(text(WORKER)).with_member_epoch(epoch)
}

/// How many finished jobs a restore or a migration has said will come again.
pub(super) fn repeats_announced(said: &str) -> u64 {
    let Some((_, rest)) = said.split_once(&format!("share group '{QUEUE}' will get ")) else { return 0 };
    rest.split(' ').next().unwrap().parse().unwrap()
}
