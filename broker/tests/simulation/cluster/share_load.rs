//! The share consumers of a seed, and their invariants: one holder at a time, no delivery after a confirmed accept or reject, and in the
//! end every record is accepted or has a dead letter with a true cause.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::runtime::simulation::{SimulatedTask, spawn_on};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::share::admin;
use coreline_metadata::protocol_text;
use coreline_storage::io::sim::Rng;
use coreline_testkit::share::{ShareSession, delivered, limits};
use coreline_wire::ids::LeaderEpoch;
use coreline_wire::message::share::{ACCEPT, Acknowledgement, REJECT, RELEASE};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{Batches, Records};
use coreline_wire::{ApiKey, ErrorCode, TopicPartition};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::client::{Client, Failed, Network, TIMEOUT, checked, text};
use super::load::Load;
use super::nodes::{Nodes, number};
use super::replicas::{newest_image, replicas};
use super::requests::EARLIEST;
use super::shape::pick;
use super::{DURABLE, wait_for};

pub(super) const SETTINGS: [&str; 2] = ["share.coordinator.state.topic.num.partitions=1", "group.share.min.record.lock.duration.ms=1000"];
pub(super) const GROUP: &str = "workers";
pub(super) const LETTERS: &str = "dlq.workers";
const LIMIT: i16 = 3;
/// The lock's second on the fastest clock.
const LOCKED_FOR: Duration = Duration::from_millis(850);

/// A node, the number of its start, and its leader epoch.
type Term = (usize, u64, LeaderEpoch);

#[derive(Debug, Default)]
struct Fate {
    /// The term, if it has lasted throughout the fetch; the delivery count; the arrival.
    deliveries: Vec<(Option<Term>, i16, Duration)>,
    sent: Vec<u8>,
    /// When an accept or a reject was first confirmed.
    finished: Option<Duration>,
}

#[derive(Clone)]
struct Book {
    nodes: Nodes,
    partition: TopicPartition,
    fates: Rc<RefCell<BTreeMap<i64, Fate>>>,
}

/// Three consumers of the first partition of the durable topic.
pub(super) struct ShareLoad(Book, Vec<SimulatedTask<()>>);

impl ShareLoad {
    pub(super) async fn start(nodes: &Nodes, seed: u64) -> ShareLoad {
        let (mut client, limit) = (Client::new(nodes), LIMIT.to_string());
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.record.lock.duration.ms", "1000"),
            ("share.delivery.count.limit", &limit),
            ("errors.deadletterqueue.topic.name", LETTERS),
            ("errors.deadletterqueue.copy.record.enable", if seed.is_multiple_of(2) { "true" } else { "false" }),
        ];
        wait_for("the share group's settings", async || {
            let created = client.create_topic(LETTERS, 1, 3, &[("errors.deadletterqueue.group.enable", "true")]).await;
            let created =
                created.or_else(|failed| if failed == Failed::Refused(ErrorCode::TopicAlreadyExists) { Ok(()) } else { Err(failed) });
            created.and(client.configure_group(GROUP, &settings).await).map_err(|failed| format!("{failed:?}"))
        })
        .await;
        // Until every node has them.
        nodes.sleep(Duration::from_millis(500)).await;
        let partition = TopicPartition { topic: newest_image(nodes).unwrap().topic_id(DURABLE).unwrap(), partition: 0 };
        let book = Book { nodes: nodes.clone(), partition, fates: Rc::default() };
        let consumers = (0..3).map(|member| spawn_on(0, book.clone().consume(member, Rng::new(seed ^ member)))).collect();
        ShareLoad(book, consumers)
    }

    /// The producers must have ended.
    pub(super) async fn check(self, load: &Load) {
        let ShareLoad(Book { nodes, partition, fates }, consumers) = self;
        let (end, mut client) = (load.history().end(0), Client::new(&nodes));
        wait_for("the share group", async || {
            let progress = on_node(&nodes, 0, async move |shard| admin::offsets(&shard, GROUP, &[partition]).await[0]).await;
            if matches!(progress, Some(Ok(Some(progress))) if progress.start_offset >= end) { Ok(()) } else { Err(format!("{progress:?}")) }
        })
        .await;
        drop(consumers);
        wait_for("the end of every record", async || {
            client.refresh().await;
            let start = client.offset_of(DURABLE, 0, EARLIEST).await.map_err(|failed| format!("{failed:?}"))?;
            let letters = letters(&mut client).await.map_err(|failed| format!("{failed:?}"))?;
            let was_sent = |offset: i64, kind| fates.borrow().get(&offset).is_some_and(|fate| fate.sent.contains(&kind));
            let offset = |letter: &Letter| letter["offset"].parse::<i64>().unwrap();
            for letter in &letters {
                let is_rejected = letter["message"] == protocol_text::dead_letter_rejected();
                let is_true = if is_rejected { was_sent(offset(letter), REJECT) } else { letter["delivery.count"] == LIMIT.to_string() };
                assert!(is_true, "{letter:?} for {:?}", fates.borrow().get(&offset(letter)));
            }
            // The group skips what its leader has deleted. If the deletion was never confirmed, the next leader may still have that.
            let may_be_deleted = |offset: &i64| load.history().start(0, offset + 1).is_ok();
            let mut owed = (start..end).skip_while(may_be_deleted);
            let lost = owed.find(|at| !was_sent(*at, ACCEPT) && !letters.iter().any(|letter| offset(letter) == *at));
            nodes.add("dead letters", letters.len() as u64);
            lost.map_or(Ok(()), |at| Err(format!("offset {at} is neither accepted nor a dead letter: {:?}", fates.borrow().get(&at))))
        })
        .await;
    }
}

impl Book {
    async fn consume(self, member: u64, mut rng: Rng) {
        let mut client = Client::new(&self.nodes);
        loop {
            client.back_off().await;
            if let Ok((leader, _)) = client.leader(DURABLE, 0)
                && let Err(failed) = self.session(&leader, &member.to_string(), &mut rng).await
            {
                let is_expected = matches!(failed, Failed::Refused(ErrorCode::InvalidRecordState | ErrorCode::InvalidRequest));
                assert!(failed.is_retriable() || is_expected, "a share consumer got {failed:?}");
            }
        }
    }

    /// Runs until a request fails or the consumer crashes.
    async fn session(&self, leader: &str, member: &str, rng: &mut Rng) -> Result<(), Failed> {
        let mut session = ShareSession::connect(&self.nodes, leader, (GROUP, member), &[self.partition]).await?;
        loop {
            let (term, asked) = (self.term(leader), self.nodes.now());
            session.next.limits = limits(1 + rng.below(20) as i32, 300);
            session.next.limits.acquire_mode = rng.below(2) as i8;
            let response = session.send(ApiKey::ShareFetch).await?;
            response.partitions.iter().try_for_each(|partition| checked(partition.fetched.error.code()))?;
            let (records, arrived) = (delivered(&response), self.nodes.now());
            if records.is_empty() {
                continue;
            }
            self.arrive(&records, term.filter(|_| term == self.term(leader)), asked);
            match rng.below(40) {
                0 => return Ok(()),
                pause => self.nodes.sleep(Duration::from_millis(if pause == 1 { 1_200 } else { pause })).await,
            }
            let kinds: Vec<u8> = records.iter().map(|_| pick(rng, &[ACCEPT, ACCEPT, ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT])).collect();
            let (verdicts, sent) = (|| records.iter().map(|(offset, _)| *offset).zip(kinds.iter().copied()), self.nodes.now());
            verdicts().for_each(|(offset, kind)| self.fates.borrow_mut().entry(offset).or_default().sent.push(kind));
            session
                .acknowledge(self.partition, verdicts().map(|(offset, kind)| Acknowledgement::all(offset, offset, kind)).collect())
                .await?;
            let held = arrived..sent.min(asked + LOCKED_FOR);
            for (&(offset, own), &kind) in records.iter().zip(&kinds) {
                let mut fates = self.fates.borrow_mut();
                let fate = fates.get_mut(&offset).unwrap();
                let holders =
                    fate.deliveries.iter().filter(|(of, count, at)| of.is_some() && *of == term && *count >= own && held.contains(at));
                assert!(holders.count() < 2, "offset {offset} has two holders in {held:?}: {fate:?}");
                fate.finished = fate.finished.or((kind != RELEASE).then(|| self.nodes.now()));
            }
        }
    }

    fn arrive(&self, records: &[(i64, i16)], term: Option<Term>, asked: Duration) {
        for &(offset, count) in records {
            let mut fates = self.fates.borrow_mut();
            let fate = fates.entry(offset).or_default();
            assert!(
                fate.finished.is_none_or(|at| at >= asked),
                "a fetch at {asked:?} in {term:?} gets the finished offset {offset}: {fate:?}"
            );
            let is_repeated = term.is_some() && fate.deliveries.iter().any(|(of, earlier, _)| (*of, *earlier) == (term, count));
            assert!(count <= LIMIT && !is_repeated, "delivery {count} of offset {offset} in {term:?}: {fate:?}");
            fate.deliveries.push((term, count, self.nodes.now()));
            self.nodes.count("share deliveries");
        }
    }

    fn term(&self, address: &str) -> Option<Term> {
        let node = self.nodes.addresses().iter().position(|known| known == address)?;
        let replica = replicas(&self.nodes, node).into_iter().find(|replica| replica.partition.id == self.partition)?;
        Some((node, self.nodes.life(node), replica.partition.leader_epoch()))
    }
}

/// Runs `work` on a shard of a node; `None` if the node is down or ends.
pub(super) async fn on_node<T: 'static>(nodes: &Nodes, node: usize, work: impl AsyncFnOnce(Rc<Shard>) -> T + 'static) -> Option<T> {
    let shard = nodes.broker(node)?.shards().pop()?;
    spawn_on(number(node), async move { work(shard).await }).await
}

/// The headers of a dead letter without their prefix, and its `value`.
pub(super) type Letter = BTreeMap<String, String>;

pub(super) async fn letters(client: &mut Client<Nodes>) -> Result<Vec<Letter>, Failed> {
    let (mut all, mut next, lossy) =
        (Vec::new(), 0, |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned());
    loop {
        let part = FetchPartition::default().with_fetch_offset(next).with_partition_max_bytes(1 << 18);
        let request =
            FetchRequest::default().with_topics(vec![FetchTopic::default().with_topic(text(LETTERS).into()).with_partitions(vec![part])]);
        let part = client.call(&client.leader(LETTERS, 0)?.0, 12, &request, TIMEOUT).await?.responses.remove(0).partitions.remove(0);
        checked(part.error_code)?;
        for (header, batch) in Batches::new(part.records.unwrap_or_default()).flatten() {
            // The probe writes records without headers.
            for record in
                Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap().flatten().filter(|r| !r.headers.is_empty())
            {
                let headers = record.headers.iter().map(|header| (header.name().replace("__dlq.errors.", ""), lossy(header.value)));
                all.push(headers.chain([("value".to_owned(), lossy(record.value))]).collect());
            }
            next = header.next_offset();
        }
        if next >= part.high_watermark {
            return Ok(all);
        }
    }
}
