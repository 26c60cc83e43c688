//! `coreline cluster clone`: makes the copy of a data directory a node of a new cluster, which knows nothing of the original's addresses.
//!
//! The new cluster id follows from the old one and a name, so the copies agree on it without meeting.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use clap::Args;
use coreline_auth::scram::Hash;
use coreline_cli::failure::Failure;
use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_offline::{check_owner, home};
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::OfflineDisk;
use coreline_storage::verify::Severity;
use coreline_wire::ids::BrokerId;
use futures_lite::future::block_on;

use super::config_stored::{node_of, owner_of};
use super::recover::exchange_log;
use super::stopped_node::metadata::{self, Found};
use crate::cluster::join::register::OLD_LOG;
use crate::cluster::node_file::NodeFile;
use crate::cluster::place_file::{self, Provenance};
use crate::quorum::{offline, rename};

/// Make the copy of a data directory part of a new cluster, for a restore or a drill. Run it on the copy of every node.
#[derive(Args, Debug)]
pub struct CloneCommand {
    /// The copy; all of them for a node with several directories.
    #[arg(long, value_name = "DIR,...", value_delimiter = ',', required = true)]
    data_dir: Vec<PathBuf>,
    /// Any name for the new cluster, the same for all its copies.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Show what would be done.
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command and returns its report.
pub fn clone(CloneCommand { data_dir: paths, name, dry_run }: &CloneCommand) -> Result<String, Failure> {
    let dirs = Vec::from_iter(paths.iter().map(DataDir::new));
    let dir = home(&dirs)?.clone();
    let (path, shown) = (dir.root(), dir.root().display());
    let node = BrokerId::new(node_of(&dir)?);
    check_owner(path)?;
    dirs.iter().try_for_each(|dir| owner_of(dir).map(drop))?;
    let lock: Result<Vec<_>, _> = dirs.iter().map(|dir| if *dry_run { dir.lock_existing() } else { dir.lock().map(Some) }).collect();
    let _lock = lock.map_err(|error| Failure::Usage(format!("{error}: stop the node first")))?;
    let file = block_on(NodeFile::read(&OfflineDisk, &dir)).map_err(|error| Failure::Failed(judge_storage(&error).sentence))?;
    let mut found = Found::default();
    block_on(metadata::read(&dir, &mut found));
    let is_damaged = found.findings.iter().any(|finding| finding.severity == Severity::Damage);
    if is_damaged && file.is_none() {
        return Err(Failure::Failed(format!("the metadata log in {shown} is damaged: run `coreline log repair {shown}` first")));
    }
    let old = file.as_ref().map(|file| file.cluster_id.as_str()).filter(|id| !id.is_empty()).unwrap_or(&found.image.cluster_id);
    if old.is_empty() {
        return Err(Failure::Usage(format!("{shown} has no metadata log")));
    }
    let id = id_of_clone(old, name);
    let failed = |fatal: Fatal| Failure::Failed(fatal.sentence);
    if *found.image.cluster_id == id {
        if !dry_run {
            forget_original(&dir).map_err(failed)?;
        }
        return Ok(format!(
            "{shown} is already node {node} of the clone '{name}' (cluster {id}). For another clone, choose another name.\n"
        ));
    }
    refuse_original(&dir).map_err(failed)?;
    let next = match &file {
        None => "Start it like any data directory.\n".to_owned(),
        Some(_) => {
            let nodes = coreline_text::figures::list(&Vec::from_iter(found.image.brokers().map(|broker| broker.id)));
            let known =
                if is_damaged { "Its metadata log is damaged, and comes from the others".into() } else { format!("Nodes: {nodes}") };
            format!("{known}. Clone each copy with the same name, then start them with a --join that names only the copies.\n")
        }
    };
    if *dry_run {
        return Ok(format!("{shown} would become node {node} of the new cluster {id}. Nothing was changed.\n{next}"));
    }
    // Earlier releases have reset the epoch of a copy that met its original.
    let epoch = |file: &NodeFile| found.image.broker(node).filter(|_| file.epoch == 0).map_or(file.epoch, |broker| broker.epoch);
    let file = file.map(|file| NodeFile { cluster_id: id.clone(), epoch: epoch(&file), ..file });
    rewrite((&dir, &dirs), &id, file.as_ref(), is_damaged).map_err(|fatal| Failure::Failed(format!("{fatal}; run the command again")))?;
    Ok(format!("{shown} is now node {node} of the new cluster {id}.\n{next}"))
}

fn refuse_original(dir: &DataDir) -> Result<(), Fatal> {
    offline::on_disk(dir, async |disk| match place_file::read(&disk, dir).await.map_err(|error| judge_storage(&error.into()))? {
        Provenance::Copy | Provenance::Unknown => Ok(()),
        Provenance::Same => Err(Fatal::new(format!(
            "a node has run in {}, and would leave its cluster for good. If this is a copy all the same, such as the snapshot of a \
             volume, run `echo restored > {}` first",
            dir.root().display(),
            place_file::path(dir).display()
        ))),
    })
}

/// The node's file changes first, because it decides whom the node talks to.
fn rewrite((dir, all): (&DataDir, &[DataDir]), id: &str, file: Option<&NodeFile>, drops_log: bool) -> Result<(), Fatal> {
    forget_original(dir)?;
    let other = dir.root().join(OLD_LOG);
    let created = fs::create_dir_all(dir.quorum()).and_then(|()| fs::DirBuilder::new().mode(0o700).create(&other));
    let written = created.and_then(|()| if drops_log { Ok(()) } else { rename::copy(&dir.quorum(), &other, id) });
    written.map_err(|error| Fatal::new(format!("cannot write {}: {error}", other.display())))?;
    for (dir, file) in all.iter().filter_map(|dir| Some((dir, file?))) {
        offline::on_disk(dir, async |disk| file.write(&disk, dir).await.map_err(|error| judge_storage(&error)))?;
    }
    exchange_log(dir)?;
    forget_original(dir)
}

/// The original's metadata log has the secret behind its tokens.
fn forget_original(dir: &DataDir) -> Result<(), Fatal> {
    let other = dir.root().join(OLD_LOG);
    let removed = if other.exists() { fs::remove_dir_all(&other) } else { Ok(()) };
    removed.map_err(|error| Fatal::new(format!("cannot remove {}: {error}", other.display())))
}

/// An id in Kafka's form. Its end is a checksum with the name, so that repeating the command leaves it as it is.
fn id_of_clone(id: &str, name: &str) -> String {
    let hash = |text: &str, chars: usize| -> String {
        Hash::Sha256.sign(name.as_bytes(), text.as_bytes()).iter().take(chars).map(|byte| char::from(b'a' + byte % 26)).collect()
    };
    // The last of 22 characters of base64 has only two bits.
    let complete = |front: &str| format!("{front}{}A", hash(front, 7));
    if id.get(..14).is_some_and(|front| complete(front) == id) { id.to_owned() } else { complete(&hash(id, 14)) }
}
