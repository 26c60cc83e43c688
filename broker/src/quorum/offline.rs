//! Changes the metadata log of a stopped broker: starts the quorum on the broker's files, submits records, and shuts the quorum down. The
//! files are therefore written as for any other change.
//!
//! Callers: `coreline config --data-dir`, `coreline cluster recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coreline_dataplane::error::{Fatal, judge_metadata_log, judge_storage};
use coreline_dataplane::random;
use coreline_metadata::MetadataImage;
use coreline_metadata::record::MetadataRecord;
use coreline_reactor::Executor;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::{DirectDisk, Disk};
use coreline_wire::ids::BrokerId;
use openraft::impls::BasicNode;
use openraft::storage::{RaftLogStorage, RaftStateMachine};

use super::driver::{MetadataLog, QuorumConfig, QuorumError, QuorumHandle};
use super::log_file::LogFileConfig;
use super::state_machine::{self, StateMachine};
use super::store::LogStore;
use super::stored::StoredVote;
use super::types::{LogId, Membership, SnapshotMeta, StoredMembership};

/// Commits the records that `decide` returns for the image. They are durable when this returns. Nothing changes when `decide` fails or
/// returns no records. The caller must hold the directory's lock.
pub fn change(
    dir: &DataDir,
    node_id: BrokerId,
    decide: impl FnOnce(&MetadataImage) -> Result<Vec<MetadataRecord>, Fatal>,
) -> Result<(), Fatal> {
    on_disk(dir, async |disk| {
        let salt = random::number().map_err(|error| Fatal::new(format!("the system gives no random numbers: {error}")))?;
        let founded = Some("there is no metadata log: the broker has never run".to_owned());
        let quorum =
            QuorumHandle::start(disk, &dir.quorum(), QuorumConfig { founded, ..QuorumConfig::new(node_id, salt) }).await.map_err(judge)?;
        let changed = match decide(&quorum.image()) {
            Ok(records) if records.is_empty() => Ok(()),
            Ok(records) => quorum.submit(records).await.map_err(judge),
            Err(refused) => Err(refused),
        };
        quorum.shutdown().await;
        changed
    })
}

/// Runs `work` on an executor of its own, with the disk of the data directory.
pub fn on_disk(dir: &DataDir, work: impl AsyncFnOnce(DirectDisk) -> Result<(), Fatal>) -> Result<(), Fatal> {
    let ran =
        Executor::default().run(async { work(DirectDisk::open(dir.root()).await.map_err(|error| judge_storage(&error.into()))?).await });
    ran.map_err(|error| Fatal::new(format!("cannot start the executor that writes the metadata log: {error}")))?
}

/// Writes a log into `dir`, in place of what is there. It begins with a snapshot of `image` and has `member` as its only member.
pub(crate) async fn begin_log<D: Disk>(disk: &D, dir: &Path, image: &MetadataImage, member: u64) -> Result<(), Fatal> {
    let failed = |error: &dyn std::fmt::Display| Fatal::new(format!("cannot write {}: {error}", dir.display()));
    let last = LogId::new_term_index(image.position.quorum_epoch, image.position.index);
    let members = Membership::new(vec![BTreeSet::from([member])], BTreeMap::from([(member, BasicNode::default())]));
    let last_membership = StoredMembership::new(Some(last), members.map_err(|error| failed(&error))?);
    let meta = SnapshotMeta { last_log_id: Some(last), last_membership };
    disk.remove_dir_all(dir).await.map_err(|error| failed(&error))?;
    let mut log = LogStore::open(disk.clone(), dir, member, member, LogFileConfig::default()).await.map_err(|error| failed(&error))?;
    let mut machine = StateMachine::open(disk.clone(), dir).await.map_err(|error| failed(&error))?;
    let vote = StoredVote { term: image.position.quorum_epoch, node: member, committed: false };
    log.save_vote(&vote.into()).await.map_err(|error| failed(&error))?;
    machine.install_snapshot(&meta, state_machine::store(image, &meta)).await.map_err(|error| failed(&error))?;
    log.purge(last).await.map_err(|error| failed(&error))
}

fn judge(error: QuorumError) -> Fatal {
    match error {
        QuorumError::Storage(error) => judge_metadata_log(&error),
        error => Fatal::new(format!("the metadata log cannot be changed: {error}")),
    }
}
