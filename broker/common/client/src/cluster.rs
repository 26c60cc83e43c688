//! `Cluster`: all connections to a cluster. Routes each request to the right broker and retries where that can help.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, FindCoordinatorRequest};
use kafka_protocol::protocol::Request;

use super::address;
use super::backoff::Backoff;
use super::connection::{Connection, Sent};
use super::many::{Results, in_order, only};
use super::metadata::Topics;
use super::{ClientError, Settings, text};
use crate::world;

/// The receiver of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum To {
    /// Any broker.
    Any,
    /// The controller, or a broker that forwards to it.
    Controller,
    /// This broker.
    Node(i32),
    /// The coordinator of this group.
    Coordinator(String),
}

/// The purpose of a connection: long polls must not delay the heartbeats of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Requests that are answered immediately.
    Short,
    /// Produce. Any other request would drop the responses that are still due.
    Produce,
    /// Fetch.
    Long,
    /// Group membership.
    Group,
}

/// A cluster.
#[derive(Debug)]
pub struct Cluster {
    pub(super) settings: Settings,
    connections: BTreeMap<(i32, Lane), Connection>,
    /// Advertised addresses by broker.
    pub(super) nodes: BTreeMap<i32, String>,
    pub(super) controller: Option<i32>,
    /// By topic and the number of the partition; -1 for none.
    pub(super) leaders: BTreeMap<String, Arc<[i32]>>,
    coordinators: BTreeMap<String, i32>,
}

/// Id for the bootstrap broker, whose real id is not known.
const BOOTSTRAP: i32 = -1;
/// Longest wait for a response that a command can do without.
const BRIEF_ANSWER: Duration = Duration::from_secs(5);

impl Cluster {
    /// Connects to the first reachable address. There are no retries if all fail, because the address is most likely wrong. Later outages
    /// of the cluster are retried.
    pub fn connect(settings: Settings) -> Result<Cluster, ClientError> {
        let mut cluster = Cluster::unconnected(settings, BTreeMap::new());
        cluster.bootstrap()?;
        Ok(cluster)
    }

    /// Connects to the first reachable address, trying the configured addresses before the advertised ones.
    fn bootstrap(&mut self) -> Result<(), ClientError> {
        let (mut tried, mut refused) = (Vec::new(), None);
        let addresses: Vec<String> = self.settings.brokers.iter().chain(self.nodes.values()).cloned().collect();
        for at in &addresses {
            match Connection::open(at, &self.settings) {
                Ok(connection) => {
                    self.connections.insert((BOOTSTRAP, Lane::Short), connection);
                    return Ok(());
                }
                Err(ClientError::Interrupted) => return Err(ClientError::Interrupted),
                Err(error @ (ClientError::Tls { .. } | ClientError::Login { .. })) => refused = Some(error),
                Err(error) => tried.push(error.to_string()),
            }
        }
        tried.dedup();
        Err(refused.unwrap_or(ClientError::Unreachable { tried }))
    }

    /// A client of the same cluster for another thread. It connects when it is used.
    pub fn sibling(&self) -> Cluster {
        Cluster::unconnected(self.settings.clone(), self.nodes.clone())
    }

    /// The same, with its own way to end its waits.
    pub fn sibling_until(&self, stop: super::Stop) -> Cluster {
        Cluster::unconnected(Settings { stop, ..self.settings.clone() }, self.nodes.clone())
    }

    /// The addresses at which it was first reached.
    pub fn address(&self) -> String {
        self.settings.brokers.join(",")
    }

    fn unconnected(settings: Settings, nodes: BTreeMap<i32, String>) -> Cluster {
        Cluster { settings, connections: BTreeMap::new(), nodes, controller: None, leaders: BTreeMap::new(), coordinators: BTreeMap::new() }
    }

    /// What ends its waits early.
    pub fn stop(&self) -> &super::Stop {
        &self.settings.stop
    }

    /// Whether it is reached through the operator socket.
    pub fn is_local(&self) -> bool {
        self.settings.security.local.is_some()
    }

    /// The user with whose password the client logs in.
    pub fn own_user(&self) -> Option<&str> {
        self.settings.security.sasl.as_ref()?.user()
    }

    /// The time limit of an operation.
    pub fn timeout(&self) -> Duration {
        self.settings.timeout
    }

    /// Changes the time limits of operations and responses.
    pub fn set_timeout(&mut self, timeout: Duration) {
        (self.settings.timeout, self.settings.answer) = (timeout, timeout);
    }

    /// The time limit in milliseconds, for requests with a timeout field.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.settings.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// Runs requests that wait at most [`BRIEF_ANSWER`] for each response, because their receiver may hang.
    pub fn briefly<T>(&mut self, run: impl FnOnce(&mut Cluster) -> T) -> T {
        let usual = self.settings.answer;
        self.settings.answer = usual.min(BRIEF_ANSWER);
        let result = run(self);
        self.settings.answer = usual;
        result
    }

    /// Runs operations that each end after `limit` at the latest, with their retries.
    pub(super) fn within<T>(&mut self, limit: Duration, run: impl FnOnce(&mut Cluster) -> T) -> T {
        let usual_timeout = self.settings.timeout;
        let usual_answer = self.settings.answer;
        self.set_timeout(limit.min(usual_timeout));
        let result = run(self);
        self.settings.timeout = usual_timeout;
        self.settings.answer = usual_answer;
        result
    }

    /// The versions and features of a broker.
    pub fn about(&mut self, to: &To) -> Result<ApiVersionsResponse, ClientError> {
        let node = self.route(to)?;
        Ok(self.connection(node, Lane::Short)?.about().clone())
    }

    /// Whether a broker supports the API.
    pub fn supports<R: Request>(&mut self, to: &To) -> Result<bool, ClientError> {
        let node = self.route(to)?;
        Ok(self.connection(node, Lane::Short)?.version::<R>().is_ok())
    }

    /// Whether a broker has this version of an API, or a later one.
    pub fn offers(&mut self, to: &To, key: ApiKey, version: i16) -> Result<bool, ClientError> {
        Ok(self.about(to)?.api_keys.iter().any(|api| api.api_key == key as i16 && api.max_version >= version))
    }

    /// Whether the cluster has turned a feature on.
    pub fn has_feature(&mut self, name: &str) -> Result<bool, ClientError> {
        let levels = self.retry(|cluster| cluster.about(&To::Any))?.finalized_features;
        Ok(levels.iter().any(|feature| feature.name.as_str() == name && feature.max_version_level > 0))
    }

    /// Connects anew for the next request to any broker, which then tells the features that have come on since.
    pub fn reconnect(&mut self) {
        self.connections.remove(&(BOOTSTRAP, Lane::Short));
    }

    /// Sends a request without retries.
    pub fn call<R: Request>(&mut self, to: &To, make: impl FnOnce(i16) -> R) -> Result<R::Response, ClientError> {
        let node = self.route(to)?;
        self.call_node(node, Lane::Short, self.settings.answer, make)
    }

    /// Sends a request and retries while `check` returns a retriable error, within the operation's time limit.
    pub fn ask<R: Request, T>(
        &mut self,
        to: &To,
        mut make: impl FnMut(i16) -> R,
        mut check: impl FnMut(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry(|cluster| cluster.call(to, &mut make).and_then(&mut check))
    }

    /// Retries an operation on retriable errors, within its time limit.
    pub fn retry<T>(&mut self, run: impl FnMut(&mut Cluster) -> Result<T, ClientError>) -> Result<T, ClientError> {
        let mut backoff = Backoff::until(world::now() + self.settings.timeout);
        self.retry_within(&mut backoff, run)
    }

    /// The same until a given deadline.
    pub(super) fn retry_within<T>(
        &mut self,
        backoff: &mut Backoff,
        mut run: impl FnMut(&mut Cluster) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        loop {
            match run(self) {
                Err(error) if error.is_retriable() => {
                    self.forget_routes();
                    if !self.pause(backoff)? {
                        return Err(error);
                    }
                }
                done => return done,
            }
        }
    }

    /// Waits before the next try; false after the deadline.
    pub(super) fn pause(&self, backoff: &mut Backoff) -> Result<bool, ClientError> {
        let Some(wait) = backoff.wait(world::now()) else { return Ok(false) };
        world::sleep(wait);
        if self.settings.stop.ends_wait() { Err(ClientError::Interrupted) } else { Ok(true) }
    }

    /// The number of topics and groups whose leaders and coordinators it remembers.
    pub fn known_routes(&self) -> usize {
        self.leaders.len() + self.coordinators.len()
    }

    /// Forgets leaders and coordinators.
    pub fn forget_routes(&mut self) {
        self.controller = None;
        self.leaders.clear();
        self.coordinators.clear();
    }

    /// Sends one request to each of these brokers, and then waits for the responses. So all of them take one round trip.
    pub fn call_each<R: Request>(&mut self, nodes: &[i32], mut make: impl FnMut(i32, i16) -> R) -> Vec<Result<R::Response, ClientError>> {
        let mut send = |node: &i32| {
            let routed = self.route(&To::Node(*node))?;
            Ok((routed, self.send(routed, Lane::Short, |version| make(*node, version))?))
        };
        let sent = Vec::from_iter(nodes.iter().map(&mut send));
        let wait = self.settings.answer;
        sent.into_iter().map(|sent| sent.and_then(|(node, sent)| self.receive::<R>(node, Lane::Short, sent, wait))).collect()
    }

    /// Sends a request over a lane and waits for its response.
    pub(super) fn call_node<R: Request>(
        &mut self,
        node: i32,
        lane: Lane,
        wait: Duration,
        make: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let sent = self.send(node, lane, make)?;
        self.receive::<R>(node, lane, sent, wait)
    }

    /// Sends a request; [`Cluster::receive`] returns the response.
    pub(super) fn send<R: Request>(&mut self, node: i32, lane: Lane, make: impl FnOnce(i16) -> R) -> Result<Sent, ClientError> {
        let result = self.connection(node, lane)?.send(make);
        self.after(node, lane, result)
    }

    /// Sends a request without a response.
    pub(super) fn send_unanswered<R: Request>(&mut self, node: i32, lane: Lane, make: impl FnOnce(i16) -> R) -> Result<(), ClientError> {
        let result = self.connection(node, lane)?.send_unanswered(make);
        self.after(node, lane, result)
    }

    /// Waits for the response to a sent request.
    pub(super) fn receive<R: Request>(&mut self, node: i32, lane: Lane, sent: Sent, wait: Duration) -> Result<R::Response, ClientError> {
        let result = self.opened(node, lane)?.receive::<R>(sent, wait);
        self.after(node, lane, result)
    }

    /// Drops a connection after an error; after an interrupted wait it stays usable.
    pub(super) fn after<T>(&mut self, node: i32, lane: Lane, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if let Err(ClientError::Io { .. } | ClientError::Tls { .. } | ClientError::Protocol { .. } | ClientError::Timeout { .. }) = &result
        {
            self.connections.remove(&(node, lane));
        }
        result
    }

    pub(super) fn connection(&mut self, node: i32, lane: Lane) -> Result<&mut Connection, ClientError> {
        if !self.connections.contains_key(&(node, lane)) {
            if node == BOOTSTRAP {
                self.bootstrap()?;
            } else {
                let Some(at) = self.nodes.get(&node).cloned() else {
                    return Err(ClientError::kafka(8, Some("it is not in the cluster's metadata"), format!("broker {node}")));
                };
                let connection = Connection::open(&at, &self.settings)?;
                self.connections.insert((node, lane), connection);
            }
        }
        // The connection was just opened if it was missing; the bootstrap connection exists in the short lane only.
        self.opened(node, if node == BOOTSTRAP { Lane::Short } else { lane })
    }

    fn opened(&mut self, node: i32, lane: Lane) -> Result<&mut Connection, ClientError> {
        let gone = || ClientError::Io { at: format!("broker {node}"), error: std::io::ErrorKind::NotConnected.into() };
        self.connections.get_mut(&(node, lane)).ok_or_else(gone)
    }

    /// The id of the broker that receives a request.
    pub(super) fn route(&mut self, to: &To) -> Result<i32, ClientError> {
        match to {
            _ if self.is_local() => Ok(BOOTSTRAP),
            To::Any => Ok(BOOTSTRAP),
            To::Controller => {
                if self.controller.is_none() {
                    self.metadata(Topics::None)?;
                }
                // If the metadata name no controller, the brokers forward the request.
                Ok(self.controller.unwrap_or(BOOTSTRAP))
            }
            To::Node(node) => {
                if !self.nodes.contains_key(node) {
                    self.metadata(Topics::None)?;
                }
                Ok(*node)
            }
            To::Coordinator(group) => self.coordinator(group),
        }
    }

    /// The coordinator of a group.
    pub fn coordinator(&mut self, group: &str) -> Result<i32, ClientError> {
        only(self.coordinators_of(&[group]))
    }

    /// Who gets the requests about each of these distinct groups.
    pub(super) fn receivers_of_groups(&mut self, groups: &[&str]) -> Results<To> {
        if self.is_local() {
            return vec![Ok(To::Any); groups.len()];
        }
        self.coordinators_of(groups).into_iter().map(|node| node.map(To::Node)).collect()
    }

    fn coordinators_of(&mut self, groups: &[&str]) -> Results<i32> {
        let unknown = Vec::from_iter(groups.iter().copied().filter(|group| !self.coordinators.contains_key(*group)));
        let known = groups.iter().filter_map(|group| Some(((*group).to_owned(), Ok(*self.coordinators.get(*group)?))));
        let mut found = Vec::from_iter(known);
        let mut rest = &unknown[..];
        while !rest.is_empty() {
            let results = self.find_coordinators(rest).unwrap_or_else(|error| vec![Err(error); rest.len()]);
            let asked;
            (asked, rest) = rest.split_at(results.len());
            found.extend(asked.iter().map(|group| (*group).to_owned()).zip(results));
        }
        in_order(groups, Ok(found))
    }

    /// One request. Before version 4 it is about the first group only.
    fn find_coordinators(&mut self, groups: &[&str]) -> Result<Results<i32>, ClientError> {
        let mut asked = groups;
        let make = |version| {
            if version >= 4 {
                return FindCoordinatorRequest::default().with_coordinator_keys(groups.iter().map(|group| text(group)).collect());
            }
            asked = &groups[..1];
            FindCoordinatorRequest::default().with_key(text(groups[0]))
        };
        let answer = self.call_node(BOOTSTRAP, Lane::Short, self.settings.answer, make)?;
        let mut all = answer.coordinators;
        if all.is_empty() {
            let one = Coordinator::default().with_key(text(groups[0])).with_node_id(answer.node_id).with_host(answer.host);
            all.push(one.with_port(answer.port).with_error_code(answer.error_code).with_error_message(answer.error_message));
        }
        let mut note = |found: &Coordinator| {
            let group = found.key.as_str();
            ClientError::check(found.error_code, found.error_message.as_deref(), || format!("the coordinator of group '{group}'"))?;
            self.nodes.insert(*found.node_id, address::join(&found.host, found.port));
            self.coordinators.insert(group.to_owned(), *found.node_id);
            Ok(*found.node_id)
        };
        Ok(in_order(asked, Ok(all.iter().map(|found| (found.key.to_string(), note(found))).collect())))
    }
}
