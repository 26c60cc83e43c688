//! `Client`: connections to the brokers of a cluster, and the routes to leaders and coordinators, over any [`Network`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::{Request, StrBytes};

use crate::frames::{correlation_id, decoded, framed};

/// How long a client waits for a response, unless the request is parked.
pub const TIMEOUT: Duration = Duration::from_secs(2);
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Sockets and the clock, real or simulated.
pub trait Network: Clone + 'static {
    type Connection;
    /// How long a client waits before it retries.
    const BACK_OFF: Duration = Duration::from_millis(20);
    /// How long the final check of a load keeps asking. In virtual time that is a promise of the cluster.
    const PATIENCE: Duration = Duration::from_secs(60);
    /// A client does not ask for metadata where its last request has timed out. That keeps its own waits out of the time of a failover.
    const AVOIDS_SILENT_NODE: bool = false;
    /// The addresses of all nodes, running or not.
    fn addresses(&self) -> Vec<String>;
    async fn connect(&self, address: &str) -> Option<Self::Connection>;
    /// Sends a frame and receives the next one, without its size.
    async fn exchange(&self, connection: &mut Self::Connection, frame: &[u8], timeout: Duration) -> Result<Bytes, Failed>;
    async fn sleep(&self, duration: Duration);
    /// The time since the start of the test.
    fn now(&self) -> Duration;
    /// The time for a record, in milliseconds since 1970.
    fn timestamp(&self) -> i64;
}

/// Why a request had no success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failed {
    /// There is no route or no connection, or the connection has ended.
    Closed,
    TimedOut,
    Refused(ErrorCode),
}

impl Failed {
    /// Whether Kafka's clients retry without telling the application.
    pub fn is_retriable(self) -> bool {
        !matches!(self, Failed::Refused(code) if !code.is_retriable())
    }
}

pub fn checked(code: i16) -> Result<(), Failed> {
    if code == 0 { Ok(()) } else { Err(Failed::Refused(ErrorCode::from_code(code))) }
}

pub fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

/// The partition of the offsets topic that holds a group: Kafka takes Java's hash code of the name.
fn partition_of(group: &str, partitions: i32) -> i32 {
    let hash = group.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    hash.checked_abs().unwrap_or(0) % partitions
}

/// The newest known leaders. Metadata with an older leader epoch is ignored (KIP-320).
#[derive(Default)]
pub struct Routes {
    brokers: BTreeMap<i32, String>,
    /// The id of each topic. A topic that is created again starts with new epochs.
    ids: BTreeMap<String, [u8; 16]>,
    /// Leader and leader epoch.
    leaders: BTreeMap<(String, i32), (i32, i32)>,
}

/// Sends one request at a time.
pub struct Client<N: Network> {
    pub network: N,
    routes: Arc<Mutex<Routes>>,
    connections: BTreeMap<String, N::Connection>,
    /// The broker that each group's last FindCoordinator has named.
    coordinators: BTreeMap<String, i32>,
    /// Counts the requests that any broker may answer, for each API by itself: a loop of several could always end at the same silent node.
    turns: BTreeMap<i16, usize>,
    /// The node that has not answered the last request in time.
    silent: Option<String>,
    correlation: i32,
}

impl<N: Network> Client<N> {
    /// A client with routes of its own.
    pub fn new(network: &N) -> Client<N> {
        Client::sharing(network, &Arc::default())
    }

    /// A client that never uses an older leader than the other clients of these routes.
    pub fn sharing(network: &N, routes: &Arc<Mutex<Routes>>) -> Client<N> {
        let (connections, coordinators, turns) = Default::default();
        Client { network: network.clone(), routes: Arc::clone(routes), connections, coordinators, turns, silent: None, correlation: 0 }
    }

    pub async fn call<R: Request>(&mut self, to: &str, version: i16, request: &R, timeout: Duration) -> Result<R::Response, Failed> {
        let mut connection = match self.connections.remove(to) {
            Some(connection) => connection,
            None => self.network.connect(to).await.ok_or(Failed::Closed)?,
        };
        self.correlation += 1;
        let frame = framed("trial", self.correlation, version, request);
        let response = self.network.exchange(&mut connection, &frame, timeout).await;
        self.silent = (response == Err(Failed::TimedOut)).then(|| to.to_owned());
        let response = response?;
        assert_eq!(correlation_id(&response), self.correlation, "API {}: the response to another request", R::KEY);
        self.connections.insert(to.to_owned(), connection);
        Ok(decoded::<R>(response, version))
    }

    /// Sends a request to the next node in turn.
    pub async fn call_any<R: Request>(&mut self, version: i16, request: &R, timeout: Duration) -> Result<R::Response, Failed> {
        let address = self.next_address(R::KEY);
        self.call(&address, version, request, timeout).await
    }

    fn next_address(&mut self, api: i16) -> String {
        let mut addresses = self.network.addresses();
        let turn = self.turns.entry(api).or_default();
        *turn += 1;
        addresses.swap_remove(*turn % addresses.len())
    }

    /// Asks one node for all metadata, and learns the routes from them.
    pub async fn metadata(&mut self, address: &str) -> Result<MetadataResponse, Failed> {
        let metadata = self.call(address, 12, &MetadataRequest::default().with_topics(None), TIMEOUT / 2).await?;
        let mut routes = self.routes.lock().unwrap();
        routes.brokers.extend(metadata.brokers.iter().map(|broker| (*broker.node_id, format!("{}:{}", &*broker.host, broker.port))));
        for topic in &metadata.topics {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            if routes.ids.insert(name.clone(), topic.topic_id.into_bytes()) != Some(topic.topic_id.into_bytes()) {
                routes.leaders.retain(|(known, _), _| *known != name);
            }
            for partition in &topic.partitions {
                let (index, leader, epoch) = (partition.partition_index, *partition.leader_id, partition.leader_epoch);
                let known = routes.leaders.entry((name.clone(), index)).or_insert((leader, epoch));
                if epoch > known.1 || (epoch == known.1 && known.0 < 0) {
                    *known = (leader, epoch);
                }
                assert!(epoch < known.1 || leader < 0 || leader == known.0, "{name}-{index} has two leaders in epoch {epoch}");
            }
        }
        Ok(metadata)
    }

    /// Waits a moment and asks for metadata, as clients do before they retry.
    pub async fn back_off(&mut self) {
        self.network.sleep(N::BACK_OFF).await;
        self.coordinators.clear();
        self.refresh().await;
    }

    /// Asks the next node for metadata.
    pub async fn refresh(&mut self) {
        let mut address = self.next_address(MetadataRequest::KEY);
        if N::AVOIDS_SILENT_NODE && self.silent.as_ref() == Some(&address) {
            address = self.next_address(MetadataRequest::KEY);
        }
        let _ = self.metadata(&address).await;
    }

    /// The address of a partition's leader, and its epoch.
    pub fn leader(&self, topic: &str, partition: i32) -> Result<(String, i32), Failed> {
        let routes = self.routes.lock().unwrap();
        let (leader, epoch) = routes.leaders.get(&(topic.to_owned(), partition)).ok_or(Failed::Closed)?;
        Ok((routes.brokers.get(leader).ok_or(Failed::Closed)?.clone(), *epoch))
    }

    /// The address of a group's coordinator. As in Kafka, a broker that has not heard of its successor still returns the offsets that it
    /// has, so the coordinator must also be the newest known leader of the group's partition.
    pub async fn coordinator(&mut self, group: &str) -> Result<String, Failed> {
        if !self.coordinators.contains_key(group) {
            let found = self.call_any(3, &FindCoordinatorRequest::default().with_key(text(group)), TIMEOUT).await?;
            checked(found.error_code)?;
            self.coordinators.insert(group.to_owned(), *found.node_id);
        }
        let routes = self.routes.lock().unwrap();
        let leaders: Vec<i32> = routes.leaders.iter().filter(|((topic, _), _)| topic == OFFSETS_TOPIC).map(|(_, known)| known.0).collect();
        let leader = leaders.get(partition_of(group, leaders.len().max(1) as i32) as usize);
        leader.filter(|leader| **leader == self.coordinators[group]).and_then(|id| routes.brokers.get(id)).cloned().ok_or(Failed::Closed)
    }
}
