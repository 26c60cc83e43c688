//! Runs the controller on the metadata shard: decides queued requests, commits their records as one log entry, and answers. A client
//! also waits until every shard has the new image. The next decision does not, so that a stuck shard does not stop a cluster's controller.
//!
//! ```text
//!  submit -> [queue, bounded] -> decide ... decide -> one entry: committed, applied -> answers -> published to every shard
//! ```
//! Batches run one at a time, and each decision sees all records decided before it. Requests that arrive meanwhile share the next entry, so
//! the number of flushes does not grow with the load. If the log fails, every request gets an error and `run` ends. The process must then
//! end as well, because it is unknown which records were written. In a cluster, a node that does not lead the quorum decides nothing and
//! only publishes.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use coreline_dataplane::random;
use coreline_dataplane::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use coreline_dataplane::security::gate::AuditLog;
use coreline_metadata::config::Config;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{MetadataDelta, MetadataImage, Publisher};
use futures_channel::oneshot;
use futures_util::future::LocalBoxFuture;
use futures_util::task::AtomicWaker;

use super::client::{ControllerClient, ControllerTransport};
use super::decide::decide_witnessed;
use super::decision::{ConfigValidator, ControllerLimits, Env, Randomness};
use super::publishing::Publishing;
use super::rules::RegisteredConfigs;
use super::trail::Trail;
use crate::controller::api::{ControllerError, ControllerRequest, ControllerResponse};
use crate::quorum::{MetadataLog, QuorumError};

/// Maximum number of queued requests. Further requests get [`ControllerError::Overloaded`], which clients retry.
pub(crate) const WAITING_REQUESTS_MAX: usize = 1_024;
/// A log entry with this many records (about 1 MiB) takes no further request.
const RECORDS_PER_ENTRY: usize = 20_000;

type Answer = Result<ControllerResponse, ControllerError>;

/// The controller; clones share it. Lives on the metadata shard.
#[derive(Clone)]
pub struct Controller(Rc<Shared>);

struct Shared {
    log: Rc<dyn MetadataLog>,
    limits: RefCell<ControllerLimits>,
    configs: Box<dyn ConfigValidator>,
    random: RefCell<Box<dyn Randomness>>,
    waiting: RefCell<VecDeque<(ControllerRequest, oneshot::Sender<Answer>)>>,
    /// Wakes `run`.
    turn: AtomicWaker,
    /// `run` is running.
    running: Cell<bool>,
    /// Wakes `shutdown` when `run` has ended.
    ended: AtomicWaker,
    publishing: Publishing,
    closing: Cell<bool>,
}

impl Controller {
    /// Creates a controller over a log. Requests are answered only while [`Controller::run`] runs.
    pub fn new(
        log: Rc<dyn MetadataLog>,
        limits: ControllerLimits,
        configs: Box<dyn ConfigValidator>,
        random: Box<dyn Randomness>,
    ) -> Controller {
        Controller(Rc::new(Shared {
            log,
            limits: RefCell::new(limits),
            configs,
            random: RefCell::new(random),
            waiting: RefCell::new(VecDeque::new()),
            turn: AtomicWaker::new(),
            running: Cell::new(false),
            ended: AtomicWaker::new(),
            publishing: Publishing::default(),
            closing: Cell::new(false),
        }))
    }

    /// Creates the controller of a broker with this configuration.
    pub fn of_config(log: Rc<dyn MetadataLog>, config: &Arc<Config>) -> Controller {
        Controller::new(log, ControllerLimits::from_config(config), Box::new(RegisteredConfigs(Arc::clone(config))), Box::new(SystemRandom))
    }

    /// Gives further decisions a new measurement of the nodes' disks.
    pub(crate) fn set_room(&self, room: Arc<super::room::Room>) {
        self.0.limits.borrow_mut().room = room;
    }

    /// A client for the metadata shard itself.
    pub fn client(&self) -> ControllerClient {
        ControllerClient::new(Rc::new(self.clone()))
    }

    /// The applied image, which may not be published yet.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.0.log.image()
    }

    /// The image for the start of the shards. Later changes are kept for the first publication.
    pub fn first_image(&self) -> Arc<MetadataImage> {
        self.0.publishing.begin(&*self.0.log)
    }

    /// Starts to publish changes; every shard must have [`Controller::first_image`]. Before this call, an answer means only that the change
    /// is committed and applied.
    pub(crate) fn attach_publisher(&self, publisher: Rc<dyn Publisher>) {
        self.0.publishing.attach(publisher);
    }

    /// Waits until an entry is applied here, and published if there is a publisher.
    pub async fn reached(&self, index: u64) {
        self.0.log.applied().at_least(index as i64).await;
        self.0.publishing.reached(index).await;
    }

    /// Serves requests until [`Controller::shutdown`].
    ///
    /// # Errors
    /// [`ControllerError::Failed`] when the log failed: the process must end.
    pub async fn run(&self) -> Result<(), ControllerError> {
        self.0.running.set(true);
        let outcome = futures_lite::future::or(self.serve_requests(), self.0.publishing.run(&*self.0.log)).await;
        self.0.closing.set(true);
        self.0.running.set(false);
        // Dropping the senders answers requests that arrived while the last batch failed.
        self.0.waiting.borrow_mut().clear();
        self.0.ended.wake();
        outcome
    }

    async fn serve_requests(&self) -> Result<(), ControllerError> {
        loop {
            let Some(batch) = self.next_batch().await else { return Ok(()) };
            if let Err(error) = self.serve(batch).await {
                // During a shutdown this is no failure: the changes were not acknowledged.
                return if self.0.closing.get() { Ok(()) } else { Err(error) };
            }
        }
    }

    /// Lets changes wait for disk space when the disk is full, until the shutdown.
    pub fn wait_for_room(&self) {
        self.0.log.wait_for_room(true);
    }

    /// Refuses further requests, answers the queued ones, and shuts down the log.
    pub async fn shutdown(&self) {
        self.0.closing.set(true);
        self.0.log.wait_for_room(false);
        self.0.turn.wake();
        std::future::poll_fn(|cx| {
            self.0.ended.register(cx.waker());
            if self.0.running.get() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
        self.0.log.shutdown().await;
    }

    /// Waits for requests and takes the whole queue. Returns `None` when the controller is closing and the queue is empty.
    async fn next_batch(&self) -> Option<Vec<(ControllerRequest, oneshot::Sender<Answer>)>> {
        std::future::poll_fn(|cx| {
            self.0.turn.register(cx.waker());
            let waiting = std::mem::take(&mut *self.0.waiting.borrow_mut());
            // Skip requests whose caller has stopped waiting.
            let batch: Vec<_> = waiting.into_iter().filter(|(_, answer)| !answer.is_canceled()).collect();
            match (batch.is_empty(), self.0.closing.get()) {
                (false, _) => Poll::Ready(Some(batch)),
                (true, true) => Poll::Ready(None),
                (true, false) => Poll::Pending,
            }
        })
        .await
    }

    async fn serve(&self, batch: Vec<(ControllerRequest, oneshot::Sender<Answer>)>) -> Result<(), ControllerError> {
        let mut rest = VecDeque::from(batch);
        while !rest.is_empty() {
            if self.0.log.prepare().await.is_err() {
                rest.into_iter().for_each(|(_, answer)| drop(answer.send(Err(ControllerError::NotController))));
                return Ok(());
            }
            let before = self.0.log.image();
            let mut image = MetadataImage::clone(&before);
            let mut records: Vec<MetadataRecord> = Vec::new();
            let mut weight = 0;
            let (mut answers, mut trail) = (Vec::new(), Trail::default());
            // No other task sees this image, so the loop may yield while the image is incomplete.
            let mut pace = Pace::new();
            while weight < RECORDS_PER_ENTRY
                && let Some((request, answer)) = rest.pop_front()
            {
                if let Some(error) = Trail::refusal(&request) {
                    answers.push((answer, ControllerResponse::Refused(error)));
                    continue;
                }
                let decision = {
                    let mut random = self.0.random.borrow_mut();
                    let limits = self.0.limits.borrow();
                    let mut env = Env { limits: &limits, configs: &*self.0.configs, random: &mut **random };
                    decide_witnessed::<AuditLog>(&image, &request, &mut env)
                };
                trail.add(&request, &image, &decision.records);
                pace.steps(1 + decision.records.len()).await;
                // The image serves the next decision, and the check in `commit`.
                let is_read_again = !rest.is_empty() || cfg!(debug_assertions);
                for some in decision.records.chunks(STEPS_PER_TURN).filter(|_| is_read_again) {
                    replay_batch(&mut image, &mut MetadataDelta::default(), some);
                    pace.steps(some.len()).await;
                }
                weight += decision.records.iter().map(MetadataRecord::weight).sum::<usize>();
                records.extend(decision.records);
                answers.push((answer, decision.answer));
            }
            let outcome = if records.is_empty() { Ok(()) } else { self.commit(records, image).await };
            trail.write(&outcome);
            if let Err(error) = outcome {
                let waiting = answers.into_iter().map(|(answer, _)| answer).chain(rest.into_iter().map(|(_, answer)| answer));
                waiting.for_each(|answer| drop(answer.send(Err(error.clone()))));
                return if matches!(error, ControllerError::Failed(_)) { Err(error) } else { Ok(()) };
            }
            for (answer, response) in answers {
                // The caller may have stopped waiting.
                let _ = answer.send(Ok(response));
            }
        }
        Ok(())
    }

    /// Commits and applies the records.
    async fn commit(&self, records: Vec<MetadataRecord>, decided: MetadataImage) -> Result<(), ControllerError> {
        self.0.log.submit(records).await.map_err(|error| match error {
            QuorumError::NotLeader => ControllerError::NotController,
            QuorumError::Unknown => ControllerError::TimedOut,
            QuorumError::Stopped => ControllerError::Stopping,
            other => ControllerError::Failed(other.to_string()),
        })?;
        let image = self.0.log.image();
        debug_assert!(
            image.position.quorum_epoch != decided.position.quorum_epoch || decided.content() == image.content(),
            "the applied image differs from the decided one"
        );
        // A node that runs alone has nothing to decide without its shards.
        if !image.is_cluster() {
            self.0.publishing.reached(image.position.index).await;
        }
        Ok(())
    }

    /// Submits a request. The answer comes when its change is committed and applied, whether or not the shards have it.
    pub(crate) fn decide(&self, request: ControllerRequest) -> LocalBoxFuture<'static, Answer> {
        if self.0.closing.get() {
            return Box::pin(async { Err(ControllerError::Stopping) });
        }
        let (sender, receiver) = oneshot::channel();
        {
            let mut waiting = self.0.waiting.borrow_mut();
            if waiting.len() >= WAITING_REQUESTS_MAX {
                return Box::pin(async { Err(ControllerError::Overloaded) });
            }
            waiting.push_back((request, sender));
        }
        self.0.turn.wake();
        Box::pin(async { receiver.await.unwrap_or(Err(ControllerError::Stopping)) })
    }
}

impl ControllerTransport for Controller {
    fn submit(&self, request: ControllerRequest) -> LocalBoxFuture<'_, Answer> {
        let decided = self.decide(request);
        Box::pin(async {
            let response = decided.await?;
            let image = self.0.log.image();
            if image.is_cluster() {
                self.0.publishing.reached(image.position.index).await;
            }
            Ok(response)
        })
    }
}

impl std::fmt::Debug for Controller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Controller").field("waiting", &self.0.waiting.borrow().len()).finish_non_exhaustive()
    }
}

/// Random bytes from the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemRandom;

impl Randomness for SystemRandom {
    fn bytes16(&mut self) -> [u8; 16] {
        let mut bytes = [0; 16];
        random::fill(&mut bytes).expect("the operating system provides random bytes");
        bytes
    }
}

#[cfg(test)]
mod tests {
    use coreline_dataplane::purgatory::Watermark;
    use coreline_metadata::{Endpoint, Publication};
    use coreline_wire::ids::BrokerId;
    use futures_lite::future::{block_on, poll_once, zip};

    use super::*;
    use crate::controller::testing::{FewConfigs, Seeded};
    use crate::controller::{BrokerRegistration, NewTopic};

    /// A log in memory. It commits at once, fails on request, and records its entries and publications.
    struct Memory {
        state: RefCell<(MetadataImage, MetadataDelta)>,
        entries: RefCell<Vec<usize>>,
        fail: RefCell<Option<QuorumError>>,
        seen: RefCell<Vec<String>>,
        applied: Watermark<i64>,
    }

    impl Memory {
        fn new() -> Rc<Memory> {
            Rc::new(Memory {
                state: RefCell::new((MetadataImage::empty(), MetadataDelta::default())),
                entries: RefCell::default(),
                fail: RefCell::new(None),
                seen: RefCell::default(),
                applied: Watermark::new(-1),
            })
        }
    }

    impl MetadataLog for Memory {
        fn submit(&self, records: Vec<MetadataRecord>) -> LocalBoxFuture<'_, Result<(), QuorumError>> {
            Box::pin(async move {
                futures_lite::future::yield_now().await;
                if let Some(error) = self.fail.borrow_mut().take() {
                    return Err(error);
                }
                let (image, delta) = &mut *self.state.borrow_mut();
                replay_batch(image, delta, &records);
                image.position.index += 1;
                self.applied.advance(image.position.index as i64);
                self.entries.borrow_mut().push(records.len());
                self.seen.borrow_mut().push("committed".to_owned());
                Ok(())
            })
        }
        fn image(&self) -> Arc<MetadataImage> {
            Arc::new(self.state.borrow().0.clone())
        }
        fn take_delta(&self) -> MetadataDelta {
            std::mem::take(&mut self.state.borrow_mut().1)
        }
        fn applied(&self) -> &Watermark<i64> {
            &self.applied
        }
        fn shutdown(&self) -> LocalBoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    impl Publisher for Memory {
        fn publish(&self, publication: Publication) -> LocalBoxFuture<'_, ()> {
            Box::pin(async move {
                futures_lite::future::yield_now().await;
                let Publication { image, delta } = publication;
                self.seen.borrow_mut().push(format!("published {} topics, {} new", image.topic_count(), delta.topics_created.len()));
            })
        }
    }

    fn controller(log: &Rc<Memory>) -> Controller {
        let log = Rc::clone(log) as Rc<dyn MetadataLog>;
        Controller::new(log, ControllerLimits::default(), Box::new(FewConfigs), Box::new(Seeded::new(1)))
    }

    fn register() -> ControllerRequest {
        let endpoints = vec![Endpoint { name: "PLAINTEXT".into(), host: "h".into(), port: 9092 }];
        ControllerRequest::RegisterBroker(BrokerRegistration { id: BrokerId::new(1), incarnation: [1; 16], endpoints, rack: None })
    }

    fn create(name: &str) -> ControllerRequest {
        ControllerRequest::CreateTopics { topics: vec![NewTopic::with_defaults(name)], validate_only: false }
    }

    #[test]
    fn an_answer_comes_after_commit_and_publication() {
        block_on(async {
            let log = Memory::new();
            let controller = controller(&log);
            let client = controller.client();
            let work = async {
                client.submit(register()).await.expect("registered");
                assert_eq!(controller.first_image().brokers().count(), 1);
                controller.attach_publisher(Rc::clone(&log) as Rc<dyn Publisher>);
                client.submit(create("a")).await.expect("created");
                log.seen.borrow_mut().push("answered".to_owned());
                controller.shutdown().await;
                assert_eq!(client.submit(create("b")).await, Err(ControllerError::Stopping));
            };
            let (served, ()) = zip(controller.run(), work).await;
            assert_eq!(served, Ok(()));
            assert_eq!(*log.seen.borrow(), ["committed", "committed", "published 1 topics, 1 new", "answered"]);
        });
    }

    #[test]
    fn what_another_node_wrote_is_published_too() {
        block_on(async {
            let log = Memory::new();
            let controller = controller(&log);
            controller.attach_publisher(Rc::clone(&log) as Rc<dyn Publisher>);
            let foreign = async {
                for name in ["a", "b"] {
                    log.submit(vec![MetadataRecord::Topic { id: [name.as_bytes()[0]; 16], name: name.to_owned() }])
                        .await
                        .expect("committed");
                    while log.seen.borrow().last().is_none_or(|seen| seen == "committed") {
                        futures_lite::future::yield_now().await;
                    }
                }
                controller.shutdown().await;
            };
            let (served, ()) = zip(controller.run(), foreign).await;
            assert_eq!(served, Ok(()));
            assert_eq!(*log.seen.borrow(), ["committed", "published 1 topics, 1 new", "committed", "published 2 topics, 1 new"]);
        });
    }

    #[test]
    fn requests_that_wait_share_an_entry_and_see_each_other() {
        block_on(async {
            let log = Memory::new();
            let controller = controller(&log);
            let client = controller.client();
            let first = client.submit(register());
            let names = ["a", "b", "a", "c"];
            let answers = futures_util::future::join_all(names.map(|name| client.submit(create(name))));
            let work = async {
                let (_, answers) = zip(first, answers).await;
                controller.shutdown().await;
                answers
            };
            let (_, answers) = zip(controller.run(), work).await;
            let created: Vec<bool> = answers
                .into_iter()
                .map(|answer| match answer {
                    Ok(ControllerResponse::CreateTopics(results)) => results[0].is_ok(),
                    other => panic!("{other:?}"),
                })
                .collect();
            assert_eq!(created, [true, true, false, true], "the second `a` sees the first one");
            assert_eq!(log.entries.borrow().len(), 1, "one entry for all");
        });
    }

    #[test]
    fn the_queue_is_bounded_and_who_left_is_not_served() {
        block_on(async {
            let log = Memory::new();
            let controller = controller(&log);
            let client = controller.client();
            let mut waiting: Vec<_> = (0..WAITING_REQUESTS_MAX).map(|n| Box::pin(client.submit(create(&format!("t{n}"))))).collect();
            for future in &mut waiting {
                assert!(poll_once(future).await.is_none());
            }
            assert_eq!(client.submit(create("one-more")).await, Err(ControllerError::Overloaded));
            drop(waiting);
            let work = async {
                client.submit(register()).await.expect("registered");
                controller.shutdown().await;
            };
            let _ = zip(controller.run(), work).await;
            assert_eq!(log.image().topic_count(), 0);
        });
    }

    #[test]
    fn a_failed_log_answers_everyone_and_ends_the_run() {
        block_on(async {
            let log = Memory::new();
            let controller = controller(&log);
            let client = controller.client();
            *log.fail.borrow_mut() = Some(QuorumError::Failed("disk gone".into()));
            let (served, (a, b)) = zip(controller.run(), zip(client.submit(register()), client.submit(create("a")))).await;
            let failed = ControllerError::Failed("the metadata quorum has failed: disk gone".into());
            assert_eq!((served, a, b), (Err(failed.clone()), Err(failed.clone()), Err(failed)));
            assert_eq!(client.submit(create("a")).await, Err(ControllerError::Stopping));

            let log = Memory::new();
            let controller = self::controller(&log);
            let client = controller.client();
            *log.fail.borrow_mut() = Some(QuorumError::NotLeader);
            let work = async {
                let answer = client.submit(register()).await;
                controller.shutdown().await;
                answer
            };
            let (served, answer) = zip(controller.run(), work).await;
            assert_eq!((served, answer), (Ok(()), Err(ControllerError::NotController)), "a lost leadership is no failure");
        });
    }
}
