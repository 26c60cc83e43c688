//! `Connection`: the requests of a shrink to a real cluster, their retries, and the progress line. Its futures block and never wait.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster, To};
use coreline_reports::meter::Meter;
use coreline_reports::moment::show_bytes;
use coreline_wire::ErrorCode;
use coreline_wire::message::import::{Arrival, Control, Imports, LogState, Part, Refusal, Run};
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use super::{Fault, GroupOffsets, Plan, Site, checks};
use crate::groups::{self, Group};
use crate::pause;

/// Pause after a passing fault.
const RETRY: Duration = Duration::from_millis(200);

/// See the module documentation.
pub(super) struct Connection {
    pub(super) cluster: Cluster,
    topic: String,
    /// Bytes of each old partition.
    pub(super) sizes: Vec<u64>,
    meter: Meter,
    reached: Vec<i64>,
    /// Bytes that the check of the keys has read.
    checked_bytes: u64,
    /// The first fault since the copy or the check of the keys last advanced.
    failing_since: Option<Instant>,
}

impl Connection {
    pub(super) fn new(cluster: Cluster, topic: &str) -> Connection {
        let (topic, meter) = (topic.to_owned(), Meter::new("copied"));
        Connection { cluster, topic, sizes: Vec::new(), meter, reached: Vec::new(), checked_bytes: 0, failing_since: None }
    }

    /// Repeats a step until it succeeds, or has not advanced within the timeout. The error is a sentence.
    pub(super) fn persist<T>(&mut self, mut step: impl AsyncFnMut(&mut Connection) -> Result<T, Fault>) -> Result<T, String> {
        self.failing_since = None;
        loop {
            let Poll::Ready(outcome) = pin!(step(self)).poll(&mut Context::from_waker(Waker::noop())) else {
                unreachable!("requests block")
            };
            self.meter.end();
            let has_time = self.failing_since.get_or_insert_with(Instant::now).elapsed() < self.cluster.timeout();
            match outcome {
                Ok(done) => return Ok(done),
                Err(Fault::Passing(why)) if has_time && !self.cluster.stop().is_raised() => self.meter.say(&format!("trying again: {why}")),
                Err(Fault::Passing(why) | Fault::Lasting(why)) => return Err(why),
            }
            pause(RETRY);
            // A node may be back at another address. If the cluster does not answer, the step says so.
            self.cluster.forget_routes();
            let _ = self.cluster.metadata(Topics::None);
        }
    }

    fn unless_stopped(&self) -> Result<(), ClientError> {
        if self.cluster.stop().is_raised() { Err(ClientError::Interrupted) } else { Ok(()) }
    }
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Fault {
        let is_absent = matches!(error, ClientError::Kafka { code: ErrorCode::BrokerNotAvailable, .. });
        if is_absent || error.is_retriable() { Fault::Passing(error.to_string()) } else { Fault::Lasting(error.to_string()) }
    }
}

impl Site for Connection {
    async fn control(&mut self, control: Control) -> Result<Imports, Fault> {
        self.unless_stopped()?;
        Ok(self.cluster.import_control(&control)?)
    }

    async fn control_all(&mut self, control: Control) -> Result<(), Fault> {
        // A node that is missing from a list after this has to catch up before it serves.
        self.control(control.clone()).await?;
        for node in self.cluster.metadata(Topics::None)?.brokers {
            self.cluster.import_control_at(node.id, &control)?;
        }
        Ok(())
    }

    async fn append(&mut self, node: i32, run: Run, parts: Vec<Part>) -> Result<Vec<Result<LogState, Refusal>>, Fault> {
        let sent = self.cluster.import_send(node, run, parts)?;
        Ok(self.cluster.import_receive(sent)?)
    }

    fn arrival(&mut self, partition: i32, offset: i64) -> Arrival {
        let told = self.cluster.arrivals(&[((self.topic.clone(), partition), offset)].into());
        told.values().next().map_or(Arrival::Now, |at| Arrival::By(at.timestamp))
    }

    async fn fetch(&mut self, node: i32, request: FetchRequest) -> Result<FetchResponse, Fault> {
        loop {
            self.unless_stopped()?;
            let response = self.cluster.call(&To::Node(node), |_| request.clone())?;
            // Over a quota, the broker holds the next request back.
            if response.throttle_time_ms == 0 || !response.responses.is_empty() {
                return Ok(response);
            }
        }
    }

    async fn check_clients(&mut self) -> Result<(), Fault> {
        checks::clients(&mut self.cluster, &self.topic)?.map_or(Ok(()), |running| Err(Fault::Lasting(running)))
    }

    async fn groups(&mut self) -> Result<Vec<GroupOffsets>, Fault> {
        let in_topic = |(name, mut group): (String, Group)| {
            Some(GroupOffsets { name, is_share: group.is_share, offsets: group.topics.remove(&self.topic)? })
        };
        Ok(groups::read(&mut self.cluster, |topic| topic == self.topic)?.into_iter().filter_map(in_topic).collect())
    }

    async fn commit(&mut self, GroupOffsets { name, is_share, offsets }: GroupOffsets) -> Result<(), Fault> {
        Ok(groups::write_one(&mut self.cluster, &name, &Group { is_share, topics: [(self.topic.clone(), offsets)].into() })?)
    }

    fn progress(&mut self, plan: &Plan, reached: &[i64]) {
        if reached.iter().zip(&self.reached).any(|(now, before)| now > before) {
            self.failing_since = None;
        }
        reached.clone_into(&mut self.reached);
        let done = plan.sources.iter().zip(&self.sizes).zip(reached.iter().cycle()).map(|((source, bytes), offset)| {
            let left = (source.end - source.reached(*offset)) as f64 / (source.end - source.start).max(1) as f64;
            ((1.0 - left) * *bytes as f64) as u64
        });
        self.meter.show(done.sum(), self.sizes.iter().sum());
    }

    fn keys_read(&mut self, bytes: u64) {
        self.failing_since = None;
        self.checked_bytes += bytes;
        self.meter.say(&format!("checking the keys: {} read", show_bytes(self.checked_bytes as i64)));
    }
}
