//! `coreline cluster recover`: makes a stopped node the only voter of a new metadata log, when most voters are lost for good.
//!
//! The new log begins with this node's metadata, which may lack the last changes. Epochs and ids therefore jump beyond anything that those
//! can have used. The log gets a new generation, by which the other nodes know that they must give up theirs.
//! Of a damaged log it takes what is readable, and the logs of other nodes can fill the gaps (`stopped_node/readable.rs`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use clap::Args;
use coreline_cli::failure::Failure;
use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_dataplane::peer::sockets::Sockets;
use coreline_dataplane::peer::{Hello, Identity, PeerError, Peers, Purpose};
use coreline_dataplane::runtime::ShardId;
use coreline_dataplane::time;
use coreline_dataplane::tls::TlsContext;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{MetadataDelta, MetadataImage, NodeFacts, PartitionImage};
use coreline_offline::check_owner;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::OfflineDisk;
use coreline_storage::verify::Severity;
use coreline_wire::ids::{BrokerId, LeaderEpoch};
use futures_lite::future::block_on;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use super::config_stored::node_of;
use super::stopped_node::metadata::{self, Found};
use super::stopped_node::readable::Readable;
use crate::cluster::join::register::{OLD_LOG, new_member_id};
use crate::cluster::leader_among;
use crate::cluster::node_file::NodeFile;
use crate::controller::decide::decide;
use crate::controller::decision::Env;
use crate::controller::rules::RegisteredConfigs;
use crate::controller::{ControllerLimits, ControllerRequest, SystemRandom, schemas};
use crate::join::join_all;
use crate::quorum::offline;
use crate::quorum::rename::NO_ADDRESS;

/// The jump of leader epochs, partition epochs and the quorum epoch.
const EPOCHS: i32 = 1_000;
/// The jump of the log's index, from which broker epochs are taken.
const ENTRIES: u64 = 1_000_000;
/// The jump of producer ids.
const PRODUCER_IDS: i64 = 1_000_000_000;

/// Make a stopped node the only voter of the metadata quorum, when most voters are lost for good. Recent changes may be lost.
#[derive(Args, Debug)]
pub struct RecoverCommand {
    /// The data directory of the stopped node that has followed the cluster longest.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Another node's data directory, or a copy of its quorum/, cluster.* and meta.*, to fill the gaps of a damaged log; repeatable.
    #[arg(long, value_name = "DIR")]
    also: Vec<PathBuf>,
    /// With TLS between nodes: the node's cluster.ssl.keystore.location, to ask the others.
    #[arg(long, value_name = "FILE", requires = "truststore")]
    keystore: Option<String>,
    /// With TLS between nodes: its cluster.ssl.truststore.location.
    #[arg(long, value_name = "FILE", requires = "keystore")]
    truststore: Option<String>,
    /// With TLS between nodes: its cluster.ssl.nodes, if that is set.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', requires = "keystore")]
    nodes: Option<Vec<String>>,
    /// Do it; without this option the command only shows what it would do.
    #[arg(long)]
    execute: bool,
}

/// Runs the command and returns its report.
pub fn recover(command: &RecoverCommand) -> Result<String, Failure> {
    let RecoverCommand { data_dir: path, also, keystore, truststore, nodes, execute } = command;
    let (dir, shown) = (DataDir::new(path), path.display());
    let node = BrokerId::new(node_of(&dir)?);
    check_owner(path)?;
    let _lock = dir.lock().map_err(|error| Failure::Usage(format!("{error}: stop the node first")))?;
    let file = block_on(NodeFile::read(&OfflineDisk, &dir)).map_err(|error| Failure::Failed(judge_storage(&error).sentence))?;
    let file = file.ok_or_else(|| Failure::Usage(format!("{shown} belongs to no cluster, so it has no quorum to recover")))?;
    let mut found = Found::default();
    block_on(metadata::read(&dir, &mut found));
    let mut gaps = String::new();
    let damage = found.findings.iter().find(|finding| finding.severity == Severity::Damage);
    if damage.is_some() || !also.is_empty() {
        let others = also.iter().map(|path| other_log(path, &file)).collect::<Result<Vec<_>, _>>()?;
        let dirs = Vec::from_iter([&dir].into_iter().chain(&others));
        let readable = Readable::of(&dirs)?;
        gaps.extend(damage.map(|damage| format!("The metadata log is damaged: {}: {}.\n", damage.path.display(), damage.why)));
        gaps += &describe_gaps(&dir, &readable);
        found.image = readable.image;
        if found.image.cluster_id.is_empty() {
            // Otherwise the first registration would found another cluster, which refuses the other nodes.
            found.image.cluster_id = file.cluster_id.as_str().into();
            gaps +=
                "The entry that founded the cluster is among them, so authorization may be off: `coreline acl mode` shows and sets it.\n";
        }
        gaps += &register_again(&mut found.image, &dirs).map_err(|fatal| Failure::Failed(fatal.sentence))?;
    }
    if found.image.broker(node).is_none_or(|broker| broker.node.is_none()) {
        return Err(Failure::Failed(format!(
            "the metadata in {shown} end before this node has joined; recover another node, or add its log with --also"
        )));
    }
    let tls = keystore.as_ref().zip(truststore.as_ref()).map(|(keystore, truststore)| match nodes {
        Some(nodes) => TlsContext::of_named_node(keystore, truststore, nodes),
        None => {
            TlsContext::of_node(keystore, truststore, node).map_err(|why| format!("{why}; if the node has cluster.ssl.nodes, add --nodes"))
        }
    });
    let tls = tls.transpose().map_err(Failure::Usage)?;
    refuse_if_led(&dir, &found.image, tls).map_err(|fatal| Failure::Failed(fatal.sentence))?;
    let (entry, topics) = (found.image.position.index, found.image.topic_count());
    let loss = format!(
        "Its metadata have {topics} topics, as of entry {entry}. Later changes of topics, settings, schemas and in-sync replicas are lost,\n\
         and so may be records that this node has not copied.\n{gaps}"
    );
    if !execute {
        return Ok(format!("Node {node} would become the only voter.\n{loss}Nothing was changed: add --execute to do it.\n"));
    }
    let file = NodeFile { generation: (file.generation + 1).max(time::now_ms().unsigned_abs()), ..file };
    replace_log(&dir, &leap(found.image, node), &file).map_err(|fatal| Failure::Failed(format!("{fatal}; run the command again")))?;
    Ok(format!(
        "Node {node} is now the only voter; its old log is in {OLD_LOG}.\n{loss}\
         Stop all other nodes now: those that cannot reach this one go on serving. Then start this node, and then the others.\n\
         Partitions take acks=all and show all their records when they have min.insync.replicas again.\n\
         `coreline cluster health` lists partitions without a leader; `coreline cluster elect --unclean` gives them one.\n\
         A disk that is found later may be started too: it keeps the records that only it has, and health names them.\n"
    ))
}

/// The directory of another copy of the log of which `own` says whose it is.
fn other_log(path: &Path, own: &NodeFile) -> Result<DataDir, Failure> {
    let (dir, shown) = (DataDir::new(path), path.display());
    match block_on(NodeFile::read(&OfflineDisk, &dir)).map_err(|error| Failure::Failed(judge_storage(&error).sentence))? {
        Some(file) if file.cluster_id != own.cluster_id => Err(Failure::Usage(format!("{shown} belongs to cluster {}", file.cluster_id))),
        Some(file) if file.generation != own.generation => {
            Err(Failure::Usage(format!("{shown} has another metadata log: an earlier recovery has reached only one of the two")))
        }
        Some(_) if dir.quorum().is_dir() => Ok(dir),
        _ => Err(Failure::Usage(format!("{shown} must have quorum/, cluster.a and cluster.b of another node"))),
    }
}

/// Lines on what the readable entries lack.
fn describe_gaps(dir: &DataDir, readable: &Readable) -> String {
    if readable.missing.is_empty() {
        return "No entry before that one is missing.\n".to_owned();
    }
    let named = |gap: &std::ops::RangeInclusive<u64>| {
        if gap.start() == gap.end() { gap.start().to_string() } else { format!("{} to {}", gap.start(), gap.end()) }
    };
    let mut text = format!(
        "These entries cannot be read: {}. Each may have created, changed or deleted a topic, a setting, a user, an ACL or a schema.\n\
         The logs of the other nodes may have them: add --also DIR for each. Otherwise check all of those after the start.\n",
        Vec::from_iter(readable.missing.iter().map(named)).join(", ")
    );
    let image = &readable.image;
    let stored = block_on(dir.list_partitions(&OfflineDisk)).unwrap_or_default();
    for topic in
        BTreeSet::from_iter(stored.into_iter().filter(|id| !image.contains(*id) && !image.was_removed(id.topic)).map(|id| id.topic))
    {
        let folders = dir.topics().join(format!("{topic}-*"));
        text += &format!("The metadata lack partitions in {}. Their files stay, but they are not served.\n", folders.display());
    }
    text
}

/// Registers the nodes that have replicas and whose registration is lost, as far as `dirs` are theirs: they would count as taken out of
/// the cluster. Returns lines on the others.
fn register_again(image: &mut MetadataImage, dirs: &[&DataDir]) -> Result<String, Fatal> {
    let replicas = image.all_partitions().flat_map(|(_, partition)| partition.replicas.iter().copied());
    let unknown = BTreeSet::from_iter(replicas.filter(|id| image.broker(*id).is_none()));
    let identities = Vec::from_iter(dirs.iter().filter_map(|dir| block_on(dir.read_meta(&OfflineDisk)).ok().flatten()));
    let mut text = String::new();
    for id in unknown {
        let Some(meta) = identities.iter().find(|meta| meta.node_id == id.get()) else {
            text += &format!(
                "The metadata lack node {id}, so its data directory would be refused: add it with --also, with meta.a and meta.b.\n"
            );
            continue;
        };
        let address = NO_ADDRESS.to_owned();
        let facts = Box::new(NodeFacts { member: new_member_id()?, directory: meta.directory_id, boot_id: [0; 16], address, shards: 1 });
        let register = MetadataRecord::RegisterNode { id, incarnation: [0; 16], epoch: 0, endpoints: Vec::new(), rack: None, facts };
        // `leap` fences it again, and so takes its leads.
        replay_batch(image, &mut MetadataDelta::default(), &[register, MetadataRecord::UnfenceBroker { id, epoch: 0 }]);
    }
    Ok(text)
}

/// Asks the registered nodes. A quorum that has a leader needs no recovery, and would be stopped by it.
fn refuse_if_led(dir: &DataDir, image: &MetadataImage, tls: Option<Arc<TlsContext>>) -> Result<(), Fatal> {
    let addresses: Vec<String> = image.brokers().filter_map(|broker| Some(broker.node.as_ref()?.address.clone())).collect();
    let hello = Hello { cluster_id: image.cluster_id.to_string(), ..Hello::new("`coreline cluster recover`".to_owned(), [0; 16], 1) };
    offline::on_disk(dir, async |_| {
        let peers = Peers::new(ShardId::METADATA, Identity::new(hello), Rc::new(Sockets::without_port(tls)));
        // A node that runs and cannot be asked may be the leader.
        for (address, outcome) in addresses.iter().zip(join_all(addresses.iter().map(|at| peers.dial(at, Purpose::Control, 0))).await) {
            if let Some(why) = outcome.err().filter(PeerError::is_of_tls) {
                return Err(Fatal::new(format!("cannot ask {address} for a leader ({why}): give this node's --keystore and --truststore")));
            }
        }
        match leader_among(&peers, addresses).await {
            Some(leader) => Err(Fatal::new(format!("{leader} leads the metadata quorum, so there is nothing to recover: start this node"))),
            None => Ok(()),
        }
    })
}

/// The image of the new log. The other nodes are fenced, so that the replicas of `node` that are in sync stay eligible as leaders.
pub(super) fn leap(mut image: MetadataImage, node: BrokerId) -> MetadataImage {
    let others: Vec<_> = image.live_brokers().filter(|broker| broker.id != node).map(|broker| (broker.id, broker.epoch)).collect();
    let mut env = Env { limits: &ControllerLimits::default(), configs: &RegisteredConfigs(Arc::default()), random: &mut SystemRandom };
    for (id, epoch) in others {
        let records = decide(&image, &ControllerRequest::FenceBroker { id, epoch }, &mut env).records;
        replay_batch(&mut image, &mut MetadataDelta::default(), &records);
    }
    let leaps = image.all_partitions().map(|(partition, known)| {
        let leader_epoch = LeaderEpoch::new(known.leader_epoch.get() + EPOCHS);
        // A leader that the lost entries had taken out of the ISR may lack records, and its followers must still follow it.
        let state =
            PartitionImage { leader_epoch, unclean_epoch: leader_epoch, partition_epoch: known.partition_epoch + EPOCHS, ..known.clone() };
        MetadataRecord::PartitionState { partition, state: Box::new(state) }
    });
    let records: Vec<MetadataRecord> = leaps.chain(schemas::after_loss(&image)).collect();
    replay_batch(&mut image, &mut MetadataDelta::default(), &records);
    image.next_producer_id = image.next_producer_id + PRODUCER_IDS;
    image.position.index += ENTRIES;
    image.position.quorum_epoch += u64::from(EPOCHS.unsigned_abs());
    image
}

/// Writes the new log beside the old one and exchanges the two in one step. Until then the command can be repeated.
fn replace_log(dir: &DataDir, image: &MetadataImage, file: &NodeFile) -> Result<(), Fatal> {
    let other = dir.root().join(OLD_LOG);
    let member = new_member_id()?;
    offline::on_disk(dir, async |disk| {
        offline::begin_log(&disk, &other, image, member).await?;
        file.write(&disk, dir).await.map_err(|error| judge_storage(&error))
    })?;
    exchange_log(dir)
}

/// Exchanges the metadata log and the one in `quorum.old/`, durably.
pub(super) fn exchange_log(dir: &DataDir) -> Result<(), Fatal> {
    let other = dir.root().join(OLD_LOG);
    let exchanged = match renameat2(AT_FDCWD, &other, AT_FDCWD, &dir.quorum(), RenameFlags::RENAME_EXCHANGE) {
        // NFS and some sandboxes lack the flag. A crash between these steps leaves the old log in `quorum.aside/`.
        Err(Errno::EINVAL | Errno::ENOSYS | Errno::EOPNOTSUPP | Errno::EPERM) => {
            let (log, aside) = (dir.quorum(), dir.root().join("quorum.aside"));
            [(&log, &aside), (&other, &log), (&aside, &other)].into_iter().try_for_each(|(from, to)| std::fs::rename(from, to))
        }
        outcome => outcome.map_err(std::io::Error::from),
    };
    let flushed = exchanged.and_then(|()| std::fs::File::open(dir.root())?.sync_all());
    flushed.map_err(|error| Fatal::new(format!("cannot exchange {} and {}: {error}", other.display(), dir.quorum().display())))
}
