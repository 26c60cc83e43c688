//! `coreline cluster`: its commands, and those that only list: info, brokers, features, logdirs, metadata.

mod balance;
mod decommission;
mod elect;
mod health;
mod latency;
pub(crate) mod moves;
mod nodes;
mod quorum;
mod rack_loss;
mod reassignment_file;
mod self_test;
mod wait;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Subcommand;
pub(crate) use coreline_reports::cluster::state;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeLogDirsRequest};
use serde::Serialize;

use self::balance::BalanceArgs;
use self::decommission::DecommissionArgs;
use self::elect::ElectArgs;
use self::latency::{LatencyArgs, latency};
use self::moves::{MoveArgs, ReplaceArgs};
use crate::client::metadata::{Metadata, Topics};
use crate::client::partial::LeftOut;
use crate::client::{ClientError, To};
use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::out::{Row, or_dash};
use crate::remote::{Invocation, Session};
use crate::topic::show::{count, partition_rows};

#[derive(Subcommand, Debug)]
pub(crate) enum ClusterCommand {
    /// Show cluster id, controller, and number of brokers and topics.
    Info,
    /// List brokers.
    Brokers,
    /// List supported and finalized features, or API versions with --apis.
    Features {
        /// List the versions of every API instead.
        #[arg(long)]
        apis: bool,
    },
    /// Show the metadata quorum: leader, voters, observers, lag.
    Quorum {
        #[command(subcommand)]
        command: Option<quorum::QuorumCommand>,
    },
    /// List log directories with their sizes.
    Logdirs {
        /// Only this broker.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Only this topic; repeatable.
        #[arg(long = "topic", value_name = "TOPIC")]
        topics: Vec<String>,
        /// List every partition.
        #[arg(long)]
        partitions: bool,
    },
    /// Show what is wrong with nodes, quorum and partitions, and the next step. Exit code 1 if anything is.
    Health(health::HealthArgs),
    /// Show why the slowest requests were slow: stage, node, shard, topic and client.
    Latency(LatencyArgs),
    /// Measure each disk and link, and name the outliers. Exit code 1 if there is one, or a part could not be measured.
    SelfTest(self_test::SelfTestArgs),
    /// Show all cluster metadata: brokers, topics, partitions.
    Metadata,
    /// List nodes with their state, vote, leaders, replicas and size.
    Nodes,
    /// Move the leaders off a node and keep them off. Exit code 0 when the node can be stopped without harm.
    Drain {
        /// Id of the node.
        node: i32,
        /// For a sick node: move its leaders without its help, and take it out of the ISRs that can spare it. Records with acks=1 that only
        /// this node has are lost.
        #[arg(long)]
        now: bool,
        /// Ask the broker that runs on this data directory, without a login. Overrides --brokers. For the broker's user and root.
        #[arg(long, value_name = "DATA_DIR", help_heading = crate::remote::HEADING)]
        local: Option<PathBuf>,
    },
    /// Let a drained node lead again.
    Resume {
        /// Id of the node.
        node: i32,
        /// Ask the broker that runs on this data directory, without a login. Overrides --brokers. For the broker's user and root.
        #[arg(long, value_name = "DATA_DIR", help_heading = crate::remote::HEADING)]
        local: Option<PathBuf>,
    },
    /// Move all replicas off a node and take it out of the cluster for good.
    Decommission(DecommissionArgs),
    /// Give all replicas of a node to another one.
    Replace(ReplaceArgs),
    /// Move partitions to other nodes, or list or cancel the moves in progress.
    Move(MoveArgs),
    /// Spread replicas, bytes and leaders evenly over nodes and racks, or with --status show what the cluster moves by itself.
    Balance(BalanceArgs),
    /// Give partitions their preferred leader now, or with --unclean any leader.
    Elect(ElectArgs),
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<ClusterCommand>) -> Result<(), Failure> {
    let local = match &args.command {
        // These two connect by themselves.
        ClusterCommand::Health(health) => return health::health(&args.remote, health),
        ClusterCommand::Latency(asked) => return latency(&args.remote, asked),
        ClusterCommand::Drain { local, .. } | ClusterCommand::Resume { local, .. } => local.clone(),
        _ => None,
    };
    let session = &mut args.remote.through(local).open()?;
    match &args.command {
        ClusterCommand::Info => info(session)?,
        ClusterCommand::Brokers => brokers(session)?,
        ClusterCommand::Features { apis: true } => apis(session)?,
        ClusterCommand::Features { apis: false } => features(session)?,
        ClusterCommand::Quorum { command } => quorum::quorum(session, command.as_ref())?,
        ClusterCommand::Logdirs { broker, topics, partitions } => logdirs(session, *broker, topics, *partitions)?,
        ClusterCommand::Health(_) | ClusterCommand::Latency(_) => unreachable!("it connects by itself"),
        ClusterCommand::SelfTest(args) => self_test::self_test(session, args)?,
        ClusterCommand::Nodes => nodes::nodes(session)?,
        ClusterCommand::Drain { node, now, .. } => nodes::drain(session, *node, *now)?,
        ClusterCommand::Resume { node, .. } => nodes::resume(session, *node)?,
        ClusterCommand::Decommission(args) => decommission::decommission(session, args)?,
        ClusterCommand::Replace(args) => moves::replace(session, args)?,
        ClusterCommand::Move(args) => moves::move_partitions(session, args)?,
        ClusterCommand::Balance(args) => balance::balance(session, args)?,
        ClusterCommand::Elect(args) => elect::elect(session, args)?,
        ClusterCommand::Metadata => metadata(session)?,
    }
    session.out.flush()
}

#[derive(Serialize)]
pub(crate) struct Info {
    cluster_id: Option<String>,
    controller: Option<i32>,
    brokers: usize,
    topics: usize,
    internal_topics: usize,
    partitions: usize,
}

fn info(session: &mut Session) -> Result<(), Failure> {
    let all = session.cluster.metadata(Topics::All)?;
    let info = Info {
        cluster_id: all.cluster_id.clone(),
        controller: all.controller,
        brokers: all.brokers.len(),
        topics: all.topics.iter().filter(|t| !t.internal).count(),
        internal_topics: all.topics.iter().filter(|t| t.internal).count(),
        partitions: all.topics.iter().map(|t| t.partitions.len()).sum(),
    };
    if session.out.json {
        return session.out.value(&info);
    }
    for (name, value) in [
        ("cluster id", or_dash(info.cluster_id.as_ref())),
        ("controller", or_dash(info.controller)),
        ("brokers", info.brokers.to_string()),
        ("topics", format!("{} and {} internal", info.topics, info.internal_topics)),
        ("partitions", info.partitions.to_string()),
    ] {
        session.out.line(&format!("{name:<12}{value}"))?;
    }
    Ok(())
}

#[derive(Serialize)]
struct BrokerRow {
    id: i32,
    host: String,
    port: i32,
    rack: Option<String>,
    controller: bool,
    /// Null if the cluster does not report it.
    fenced: Option<bool>,
}

impl Row for BrokerRow {
    const HEAD: &'static [&'static str] = &["ID", "HOST", "PORT", "RACK", "CONTROLLER", "FENCED"];
    fn cells(&self) -> Vec<String> {
        cells![self.id, self.host, self.port, self.rack, self.controller, self.fenced]
    }
}

fn broker_rows(all: &Metadata) -> Vec<BrokerRow> {
    let row = |b: &crate::client::metadata::Broker| BrokerRow {
        id: b.id,
        host: b.host.clone(),
        port: b.port,
        rack: b.rack.clone(),
        controller: all.controller == Some(b.id),
        fenced: None,
    };
    all.brokers.iter().map(row).collect()
}

fn brokers(session: &mut Session) -> Result<(), Failure> {
    let all = session.cluster.metadata(Topics::None)?;
    let mut rows = broker_rows(&all);
    if session.cluster.supports::<DescribeClusterRequest>(&To::Any)? {
        // KIP-1073: include fenced brokers.
        let answer =
            session.cluster.call(&To::Any, |version| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2))?;
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || "the cluster's brokers".into())?;
        let listed = answer.brokers.iter().map(|b| BrokerRow {
            id: *b.broker_id,
            host: b.host.to_string(),
            port: b.port,
            rack: b.rack.as_ref().map(|r| r.to_string()),
            controller: *answer.controller_id == *b.broker_id,
            fenced: Some(b.is_fenced),
        });
        rows = listed.collect();
        rows.sort_by_key(|b| b.id);
    }
    session.out.rows(&rows)
}

#[derive(Serialize)]
struct FeatureRow {
    name: String,
    supported_min: Option<i16>,
    supported_max: Option<i16>,
    /// Null if the feature is not finalized.
    finalized: Option<i16>,
}

impl Row for FeatureRow {
    const HEAD: &'static [&'static str] = &["FEATURE", "SUPPORTED", "FINALIZED"];
    fn cells(&self) -> Vec<String> {
        let supported = self.supported_min.zip(self.supported_max).map(|(min, max)| format!("{min}-{max}"));
        cells![self.name, supported, self.finalized]
    }
}

fn features(session: &mut Session) -> Result<(), Failure> {
    let about = session.cluster.about(&To::Any)?;
    let mut rows: BTreeMap<String, FeatureRow> = BTreeMap::new();
    fn row<'a>(rows: &'a mut BTreeMap<String, FeatureRow>, name: &str) -> &'a mut FeatureRow {
        let new = || FeatureRow { name: name.to_string(), supported_min: None, supported_max: None, finalized: None };
        rows.entry(name.to_string()).or_insert_with(new)
    }
    for feature in &about.supported_features {
        let row = row(&mut rows, &feature.name);
        (row.supported_min, row.supported_max) = (Some(feature.min_version), Some(feature.max_version));
    }
    for feature in &about.finalized_features {
        row(&mut rows, &feature.name).finalized = Some(feature.max_version_level);
    }
    let rows: Vec<FeatureRow> = rows.into_values().collect();
    session.out.rows(&rows)
}

#[derive(Serialize)]
struct ApiRow {
    key: i16,
    name: String,
    min: i16,
    max: i16,
}

impl Row for ApiRow {
    const HEAD: &'static [&'static str] = &["KEY", "API", "MIN", "MAX"];
    fn cells(&self) -> Vec<String> {
        cells![self.key, self.name, self.min, self.max]
    }
}

fn apis(session: &mut Session) -> Result<(), Failure> {
    let about = session.cluster.about(&To::Any)?;
    let row = |k: &kafka_protocol::messages::api_versions_response::ApiVersion| ApiRow {
        key: k.api_key,
        name: crate::client::api_name(k.api_key),
        min: k.min_version,
        max: k.max_version,
    };
    let mut rows: Vec<ApiRow> = about.api_keys.iter().map(row).collect();
    rows.sort_by_key(|r| r.key);
    session.out.rows(&rows)
}

#[derive(Serialize)]
struct LogDirRow {
    broker: i32,
    directory: String,
    partitions: usize,
    bytes: i64,
    /// Size of the volume; null if the cluster does not report it.
    total_bytes: Option<i64>,
    usable_bytes: Option<i64>,
    error: Option<String>,
}

impl Row for LogDirRow {
    const HEAD: &'static [&'static str] = &["BROKER", "DIRECTORY", "PARTITIONS", "SIZE", "VOLUME", "FREE", "ERROR"];
    fn cells(&self) -> Vec<String> {
        let [total, usable] = [self.total_bytes, self.usable_bytes].map(|bytes| bytes.map(show_bytes));
        cells![self.broker, self.directory, self.partitions, show_bytes(self.bytes), total, usable, self.error]
    }
}

#[derive(Serialize)]
struct LogRow {
    broker: i32,
    directory: String,
    topic: String,
    partition: i32,
    bytes: i64,
    offset_lag: i64,
}

impl Row for LogRow {
    const HEAD: &'static [&'static str] = &["BROKER", "DIRECTORY", "TOPIC", "PARTITION", "SIZE", "LAG"];
    fn cells(&self) -> Vec<String> {
        cells![self.broker, self.directory, self.topic, self.partition, show_bytes(self.bytes), self.offset_lag]
    }
}

fn logdirs(session: &mut Session, broker: Option<i32>, topics: &[String], every: bool) -> Result<(), Failure> {
    let all = session.cluster.metadata(Topics::None)?;
    let nodes: Vec<i32> = match broker {
        None => all.brokers.iter().map(|b| b.id).collect(),
        Some(id) if all.brokers.iter().any(|b| b.id == id) => vec![id],
        Some(id) => return Err(Failure::Failed(format!("there is no broker {id}; `coreline cluster brokers` lists them"))),
    };
    if !topics.is_empty() {
        let known = session.cluster.metadata(Topics::Named(topics))?;
        if let Some(topic) = topics.iter().find(|name| known.topic(name).is_none_or(|t| !t.error.is_ok())) {
            return Err(ClientError::NoTopic { topic: topic.clone() }.into());
        }
    }
    let (mut directories, mut logs) = (Vec::new(), Vec::new());
    let mut missing = Vec::new();
    for node in nodes {
        let answer = match session.cluster.call(&To::Node(node), |_| DescribeLogDirsRequest::default().with_topics(None)) {
            Ok(answer) => answer,
            Err(error) => {
                missing.push(LeftOut::of(node, error)?);
                continue;
            }
        };
        ClientError::check(answer.error_code, None, || format!("log directories of broker {node}"))?;
        for directory in answer.results {
            let wanted = |name: &str| topics.is_empty() || topics.iter().any(|t| t == name);
            let before = logs.len();
            for topic in directory.topics.iter().filter(|t| wanted(&t.name)) {
                logs.extend(topic.partitions.iter().map(|p| LogRow {
                    broker: node,
                    directory: directory.log_dir.to_string(),
                    topic: topic.name.to_string(),
                    partition: p.partition_index,
                    bytes: p.partition_size,
                    offset_lag: p.offset_lag,
                }));
            }
            directories.push(LogDirRow {
                broker: node,
                directory: directory.log_dir.to_string(),
                partitions: logs.len() - before,
                bytes: logs[before..].iter().map(|l: &LogRow| l.bytes).sum(),
                total_bytes: Some(directory.total_bytes).filter(|b| *b >= 0),
                usable_bytes: Some(directory.usable_bytes).filter(|b| *b >= 0),
                error: Some(directory.error_code).filter(|c| *c != 0).map(|c| coreline_wire::ErrorCode::from_code(c).to_string()),
            });
        }
    }
    logs.sort_by(|a, b| (a.broker, &a.directory, &a.topic, a.partition).cmp(&(b.broker, &b.directory, &b.topic, b.partition)));
    if every { session.out.rows(&logs) } else { session.out.rows(&directories) }?;
    crate::outcome::left_out(&missing)
}

#[derive(Serialize)]
struct Everything {
    cluster_id: Option<String>,
    controller: Option<i32>,
    brokers: Vec<BrokerRow>,
    topics: Vec<TopicPartitions>,
}

#[derive(Serialize)]
struct TopicPartitions {
    name: String,
    internal: bool,
    partitions: Vec<crate::topic::show::PartitionRow>,
}

fn metadata(session: &mut Session) -> Result<(), Failure> {
    let all = session.cluster.metadata(Topics::All)?;
    let topic = |t: &crate::client::metadata::Topic| TopicPartitions {
        name: t.name.clone(),
        internal: t.internal,
        partitions: partition_rows(t, &BTreeMap::new()),
    };
    let brokers = broker_rows(&all);
    let topics: Vec<TopicPartitions> = all.topics.iter().map(topic).collect();
    if session.out.json {
        return session.out.value(&Everything { cluster_id: all.cluster_id, controller: all.controller, brokers, topics });
    }
    session.out.line(&format!("cluster {}", or_dash(all.cluster_id)))?;
    session.out.table(&brokers)?;
    for topic in &topics {
        session.out.line("")?;
        session.out.line(&format!("topic {}: {}", topic.name, count(topic.partitions.len(), "partition")))?;
        session.out.table(&topic.partitions)?;
    }
    Ok(())
}
