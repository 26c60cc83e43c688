//! `Source`: the cluster that is captured. It asks each leader about many partitions at once, and keeps the limits of bytes and rate.
//!
//! No request names a topic to Metadata or asks for a coordinator of its own, so none can create a topic. A partition that keeps failing
//! is given up, and the capture goes on without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_client::metadata::{Topic, Topics};
use coreline_client::offsets::OffsetAt;
use coreline_client::{ClientError, Cluster, Settings, To, text, topic_name};
use coreline_health::activity::{NodeActivity, Subject, TAG};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeConfigsRequest, FetchRequest, ListOffsetsRequest};

use super::Request;
use super::budget::Budget;
use super::profile::{SETTINGS, Settings as TopicSettings};
use super::sampler::{Fetched, RESPONSE_BYTES, Want};
use crate::interrupt::{self, Flag};

/// A topic by its index among the chosen ones, and a partition of it.
pub(super) type Place = (usize, usize);

/// What a leader has said about each partition.
type Answers<T> = Result<Vec<(Place, Result<T, ErrorCode>)>, ClientError>;

pub(super) struct Source {
    pub(super) cluster: Cluster,
    /// A client for each leader, so that they are asked at the same time.
    leaders: BTreeMap<i32, Cluster>,
    /// Sorted by name.
    pub(super) topics: Vec<Topic>,
    /// The partitions that were given up, with their last error.
    pub(super) lost: BTreeMap<Place, ErrorCode>,
    pub(super) budget: Budget,
    bytes_per_s_max: u64,
    flag: Flag,
}

impl Source {
    /// Connects, and chooses among all topics that the user may describe.
    pub(super) fn open(
        settings: Settings,
        request: &Request,
        flag: &Flag,
        is_chosen: impl Fn(&Topic) -> bool,
    ) -> Result<Source, ClientError> {
        let mut cluster = Cluster::connect(settings)?;
        let mut topics = cluster.retry(|cluster| cluster.metadata(Topics::All))?.topics;
        topics.retain(is_chosen);
        Ok(Source {
            cluster,
            leaders: BTreeMap::new(),
            budget: Budget::new(request.bytes_max, topics.len()),
            topics,
            lost: BTreeMap::new(),
            bytes_per_s_max: request.bytes_per_s_max,
            flag: Flag::clone(flag),
        })
    }

    /// By topic: its records with acks=0, with acks=1 and with acks=all. Only Coreline tells them, from 0.4.0 on.
    pub(super) fn acks(&mut self) -> Vec<[u64; 3]> {
        let mut all = vec![[0; 3]; self.topics.len()];
        let leaders = self.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader);
        let leaders = Vec::from_iter(BTreeSet::from_iter(leaders.filter(|node| *node >= 0)));
        let question = Bytes::from(serde_json::to_vec(&Subject::Acks).expect("it is a word"));
        let ask = |_, _| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, question.clone());
        let answers = self.cluster.briefly(|cluster| cluster.call_each(&leaders, ask)).into_iter().flatten();
        let told = answers.filter_map(|answer| serde_json::from_slice::<NodeActivity>(answer.unknown_tagged_fields.get(&TAG)?).ok());
        for (name, records) in told.flat_map(|node| node.acks) {
            let Some(topic) = index_of(&self.topics, &name) else { continue };
            all[topic] = [0, 1, 2].map(|acks| records[acks].saturating_add(all[topic][acks]));
        }
        all
    }

    /// The settings that matter, by topic; `None` where the user may not read them.
    pub(super) fn settings(&mut self) -> Result<Vec<Option<TopicSettings>>, ClientError> {
        const TOPIC: i8 = 2;
        const DEFAULT: i8 = 5;
        let mut all = vec![None; self.topics.len()];
        if !self.cluster.supports::<DescribeConfigsRequest>(&To::Any)? {
            return Ok(all);
        }
        let resource = |topic: &Topic| {
            let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(&topic.name));
            resource.with_configuration_keys(Some(SETTINGS.iter().map(|(name, _)| text(name)).collect()))
        };
        for some in self.topics.chunks(AT_ONCE) {
            let make = |_| DescribeConfigsRequest::default().with_resources(some.iter().map(resource).collect());
            for result in self.cluster.ask(&To::Any, make, Ok)?.results.into_iter().filter(|result| result.error_code == 0) {
                let Some(topic) = index_of(&self.topics, &result.resource_name) else { continue };
                let rows = result.configs.iter().filter_map(|row| Some((&*row.name, row.value.as_deref()?, row.config_source == DEFAULT)));
                all[topic] = Some(TopicSettings::of(rows));
            }
        }
        Ok(all)
    }

    /// ListOffsets, each partition with a time of its own. Partitions that were given up are missing.
    pub(super) fn offsets(&mut self, asks: Vec<(Place, i64)>) -> Result<BTreeMap<Place, OffsetAt>, ClientError> {
        let (mut all, mut rest) = (BTreeMap::new(), &asks[..]);
        // The start and the end of a log are in memory.
        let is_lookup = |time: &i64| *time >= 0;
        while !rest.is_empty() {
            let (began, mut bytes) = (Instant::now(), 0);
            let fits_a_second = |((topic, _), time): &&(Place, i64)| {
                bytes += if is_lookup(time) { self.budget.lookup_bytes(*topic) } else { 0 };
                bytes <= self.bytes_per_s_max
            };
            let some;
            (some, rest) = rest.split_at(rest.iter().take_while(fits_a_second).count().max(1));
            let found = self.ask(some.to_vec(), |cluster, node, topics, asks| {
                let mut answers = Vec::new();
                for some in asks.chunks(AT_ONCE) {
                    answers.extend(list_offsets(cluster, node, topics, some)?);
                }
                Ok(answers)
            })?;
            let lookups = some.iter().filter(|(_, time)| is_lookup(time));
            let bytes =
                lookups.map(|(place, _)| self.budget.count_lookup(place.0, found.get(place).is_some_and(|at| at.offset >= 0))).sum();
            self.keep_rate(began, bytes)?;
            all.extend(found);
        }
        Ok(all)
    }

    /// One fetch from each leader, of about `bytes_left` at most. Earlier partitions are served first.
    pub(super) fn fetch(&mut self, asks: Vec<(Place, Want)>, bytes_left: u64) -> Result<BTreeMap<Place, Fetched>, ClientError> {
        let began = Instant::now();
        let mut nodes: Vec<i32> = asks.iter().map(|(place, _)| self.leader(*place)).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let bytes_max = (bytes_left.min(self.bytes_per_s_max) / nodes.len().max(1) as u64).min(RESPONSE_BYTES as u64) as usize;
        let found = self.ask(asks, |cluster, node, topics, asks| fetch(cluster, node, topics, asks, bytes_max))?;
        let bytes = found.values().map(|fetched| fetched.bytes.len() as u64).sum();
        self.budget.fetched_bytes += bytes;
        self.keep_rate(began, bytes)?;
        Ok(found)
    }

    /// Fails with the address and the cause if a leader cannot be reached. Notes have neither.
    pub(super) fn check_reach(&mut self) -> Result<(), ClientError> {
        let silent = self.lost.iter().find(|(_, code)| **code == ErrorCode::NetworkException).map(|(place, _)| self.leader(*place));
        silent.map_or(Ok(()), |node| self.cluster.about(&To::Node(node)).map(drop))
    }

    fn keep_rate(&self, began: Instant, bytes: u64) -> Result<(), ClientError> {
        self.pause(Duration::from_secs_f64(bytes as f64 / self.bytes_per_s_max as f64).saturating_sub(began.elapsed()))
    }

    pub(super) fn pause(&self, time: Duration) -> Result<(), ClientError> {
        interrupt::pause(time, &self.flag).map_err(|_| ClientError::Interrupted)
    }

    fn leader(&self, (topic, partition): Place) -> i32 {
        self.topics[topic].partitions[partition].leader
    }

    /// Asks the leaders, and follows them to other nodes.
    fn ask<A: Copy + Sync, T: Send>(
        &mut self,
        mut asks: Vec<(Place, A)>,
        call: impl Fn(&mut Cluster, i32, &[Topic], &[(Place, A)]) -> Answers<T> + Sync,
    ) -> Result<BTreeMap<Place, T>, ClientError> {
        let mut found = BTreeMap::new();
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        asks.retain(|(place, _)| !self.lost.contains_key(place));
        loop {
            let mut failed = BTreeMap::new();
            for (place, answer) in self.ask_once(&asks, &call)? {
                match answer {
                    Ok(answer) => _ = found.insert(place, answer),
                    Err(code) if code.is_retriable() => _ = failed.insert(place, code),
                    Err(code) => _ = self.lost.insert(place, code),
                }
            }
            let Some(pause_ms) = pauses.next().filter(|_| !failed.is_empty()) else {
                self.lost.extend(failed);
                return Ok(found);
            };
            self.pause(Duration::from_millis(pause_ms))?;
            self.follow_leaders()?;
            asks.retain(|(place, _)| failed.contains_key(place));
        }
    }

    fn ask_once<A: Copy + Sync, T: Send>(
        &mut self,
        asks: &[(Place, A)],
        call: &(impl Fn(&mut Cluster, i32, &[Topic], &[(Place, A)]) -> Answers<T> + Sync),
    ) -> Answers<T> {
        let mut by_node: BTreeMap<i32, Vec<(Place, A)>> = BTreeMap::new();
        for ask in asks {
            let node = self.leader(ask.0);
            by_node.entry(node).or_default().push(*ask);
            self.leaders.entry(node).or_insert_with(|| self.cluster.sibling());
        }
        let topics = &self.topics;
        let ask_node = |node: i32, cluster: &mut Cluster, asks: &[(Place, A)]| -> Answers<T> {
            let all_fail = |code| Ok(asks.iter().map(|(place, _)| (*place, Err(code))).collect());
            if node < 0 {
                return all_fail(ErrorCode::LeaderNotAvailable);
            }
            match call(cluster, node, topics, asks) {
                Err(ClientError::Kafka { code, .. }) => all_fail(code),
                Err(error) if error.is_retriable() => all_fail(ErrorCode::NetworkException),
                answers => answers,
            }
        };
        std::thread::scope(|scope| {
            let mut asked = self.leaders.iter_mut().filter_map(|(node, cluster)| Some((*node, cluster, by_node.get(node)?)));
            let first = asked.next();
            let others: Vec<_> = asked.map(|(node, cluster, asks)| scope.spawn(move || ask_node(node, cluster, asks))).collect();
            let mut all = first.map_or(Ok(Vec::new()), |(node, cluster, asks)| ask_node(node, cluster, asks))?;
            for other in others {
                all.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(all)
        })
    }

    fn follow_leaders(&mut self) -> Result<(), ClientError> {
        for now in self.cluster.retry(|cluster| cluster.metadata(Topics::All))?.topics {
            let Some(topic) = index_of(&self.topics, &now.name) else { continue };
            self.topics[topic].partitions.iter_mut().zip(now.partitions).for_each(|(known, now)| known.leader = now.leader);
        }
        // Their addresses may have changed too.
        self.leaders.clear();
        Ok(())
    }
}

pub(super) fn index_of(topics: &[Topic], name: &str) -> Option<usize> {
    topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok()
}

/// `None` for a partition that the metadata did not have.
pub(super) fn place_of(topics: &[Topic], name: &str, partition: i32) -> Option<Place> {
    let topic = index_of(topics, name)?;
    Some((topic, usize::try_from(partition).ok().filter(|partition| *partition < topics[topic].partitions.len())?))
}

fn checked<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    if code == 0 { Ok(value) } else { Err(ErrorCode::from_code(code)) }
}

fn list_offsets(cluster: &mut Cluster, node: i32, topics: &[Topic], asks: &[(Place, i64)]) -> Answers<OffsetAt> {
    let partition =
        |(place, time): &(Place, i64)| ListOffsetsPartition::default().with_partition_index(place.1 as i32).with_timestamp(*time);
    let asked = asks.chunk_by(|a, b| a.0.0 == b.0.0).map(|run| {
        ListOffsetsTopic::default().with_name(topic_name(&topics[run[0].0.0].name)).with_partitions(run.iter().map(partition).collect())
    });
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_timeout_ms(cluster.timeout_ms());
    let mut answers = Vec::new();
    for topic in cluster.call(&To::Node(node), |_| request.with_topics(asked.collect()))?.topics {
        for found in topic.partitions {
            let at = checked(found.error_code, OffsetAt { offset: found.offset, timestamp: found.timestamp });
            answers.extend(place_of(topics, &topic.name, found.partition_index).map(|place| (place, at)));
        }
    }
    Ok(answers)
}

/// It reads aborted records and markers too, which are load like any other. `asks` has each topic once.
fn fetch(cluster: &mut Cluster, node: i32, topics: &[Topic], asks: &[(Place, Want)], bytes_max: usize) -> Answers<Fetched> {
    let asked = asks.iter().map(|((topic, partition), want)| {
        let partition = FetchPartition::default().with_partition(*partition as i32).with_fetch_offset(want.offset);
        let partitions = vec![partition.with_partition_max_bytes(want.bytes as i32)];
        FetchTopic::default().with_topic(topic_name(&topics[*topic].name)).with_partitions(partitions)
    });
    // All these offsets have records, so only a leader that reads tiered storage waits.
    let request = FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_max_bytes(bytes_max.max(1) as i32);
    let answer = cluster.call(&To::Node(node), |_| request.with_topics(asked.collect()))?;
    ClientError::check(answer.error_code, None, || "fetching".into())?;
    let sizes = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|data| data.records.as_ref().map_or(0, Bytes::len));
    let served: usize = sizes.sum();
    let room = (served > 0).then(|| bytes_max.saturating_sub(served));
    let mut answers = Vec::new();
    for topic in answer.responses {
        for data in topic.partitions {
            // Retention has taken these records meanwhile. The partition has others.
            let is_gone = data.error_code == ErrorCode::OffsetOutOfRange.code();
            let fetched = Fetched { bytes: data.records.unwrap_or_default(), room, is_gone };
            let fetched = checked(if is_gone { 0 } else { data.error_code }, fetched);
            answers.extend(place_of(topics, &topic.topic, data.partition_index).map(|place| (place, fetched)));
        }
    }
    Ok(answers)
}

/// Topics or partitions in one request.
const AT_ONCE: usize = 1_000;
/// Together as long as Kafka needs to replace a dead leader.
const RETRY_PAUSES_MS: [u64; 5] = [200, 800, 2_000, 3_000, 4_000];
