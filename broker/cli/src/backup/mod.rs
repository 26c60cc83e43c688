//! `coreline backup create|list|verify|restore`: backups of a running cluster in a directory or an S3 bucket.
//!
//! | file | owns |
//! |---|---|
//! | `place`, `directory` | named files in a directory or a bucket |
//! | `flaw` | the difference between a damaged file and one that cannot be read |
//! | `manifest`, `pack` | the two kinds of files; `storage/FORMAT.md` has their bytes |
//! | `catalog` | which backups a place has, and their removal |
//! | `instant` | the log ends and group offsets of a moment at which all transactions are whole |
//! | `group_offsets` | the offsets of all groups, kept up to date with little work |
//! | `closed` | the topics that are being imported or shrunk |
//! | `increment` | whether fetched batches continue what is stored; pure |
//! | `comparison`, `proof` | whether the gaps of a copy are harmless: the decision, and the reading for it |
//! | `protection` | whether a restored topic would be open to more users than the original |
//! | `restore_rules`, `restore_groups` | which rules and which groups a restore writes |
//! | `restore_checks` | the checks and the report that a restore and its dry run share |
//! | `schemas` | the schema registry in a backup |
//! | `create`, `verify`, `restore` | the commands |

mod catalog;
mod closed_topics;
mod create;
mod directory;
mod flaw;
mod group_offsets;
mod increment;
mod instant;
mod manifest;
mod pack;
mod proof;
mod restore;
mod restore_checks;
mod restore_groups;
mod schemas;
mod store;
mod verify;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::embed::hosted;
use crate::failure::Failure;
use crate::moment::{show_bytes, show_time};
use crate::out::{Out, Row};
use crate::remote::Remote;
use crate::transfer::selection::Selection;
use crate::transfer::some_of;
use catalog::Catalog;
use manifest::Manifest;
use store::PlaceArgs;

/// The arguments of `coreline backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Subcommand, Debug)]
enum BackupCommand {
    /// Back up records, topic settings, group offsets, schemas, ACLs and quotas, but no passwords. Copies only what the place lacks.
    Create(create::Create),
    /// List the backups in a place.
    List(PlaceArgs),
    /// Check that the backups in a place are complete and undamaged. Needs no cluster.
    Verify(verify::Verify),
    /// Restore a backup, or some of its topics, with the same offsets. The topics must not exist.
    Restore(restore::Restore),
}

pub(crate) fn run(args: &BackupArgs) -> Result<(), Failure> {
    if hosted::is_active() {
        return Err(Failure::Usage("this command uses files; run it in a terminal".into()));
    }
    match &args.command {
        BackupCommand::Create(create) => create::run(create, &args.remote),
        BackupCommand::Verify(verify) => verify::run(verify, &mut args.remote.out()),
        BackupCommand::Restore(restore) => restore::run(restore, &args.remote),
        BackupCommand::List(place) => list(place, &mut args.remote.out()),
    }
}

fn list(args: &PlaceArgs, out: &mut Out) -> Result<(), Failure> {
    let place = args.open()?;
    let (catalog, mut rows, mut result) = (Catalog::read(&place)?, Vec::new(), Ok(()));
    for number in &catalog.finished {
        match catalog.manifest(*number) {
            Ok(manifest) => rows.push(Summary::of(&manifest, manifest.packs.iter().map(|pack| pack.bytes).sum())),
            Err(flaw) => result = Err(flaw.into()),
        }
    }
    out.rows(&rows)?;
    out.flush()?;
    result.and(catalog.choose(None).map(drop))
}

/// Which topics a command is about.
#[derive(Args, Debug)]
pub(crate) struct Choice {
    /// Only these topics, by name or pattern; repeatable.
    #[arg(short, long = "topic", alias = "topics", value_name = "TOPIC,...", value_delimiter = ',')]
    topics: Vec<String>,
    /// Not these topics.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    exclude: Vec<String>,
}

impl Choice {
    pub(crate) fn selection(&self) -> Result<Selection, Failure> {
        Selection::new(&self.topics, &self.exclude)
    }
}

/// A backup, or the part of it that a command has handled.
#[derive(Serialize)]
struct Summary {
    backup: u32,
    time: String,
    cluster_id: String,
    topics: Vec<String>,
    partitions: usize,
    groups: usize,
    bytes: u64,
}

impl Summary {
    fn of(manifest: &Manifest, bytes: u64) -> Summary {
        Summary {
            backup: manifest.number,
            time: show_time(manifest.time_ms),
            cluster_id: manifest.cluster_id.clone(),
            topics: manifest.topics.keys().cloned().collect(),
            partitions: manifest.logs().count(),
            groups: manifest.groups.len(),
            bytes,
        }
    }

    /// Prints `backup 1 of TIME {state}: ..., 3 MiB {bytes}`.
    fn print(&self, out: &mut Out, state: &str, bytes: &str) -> Result<(), Failure> {
        let Summary { backup, time, partitions, groups, .. } = self;
        let (topics, size) = (self.topics.len(), show_bytes(self.bytes as i64));
        let line = format!("backup {backup} of {time} {state}: {topics} topics, {partitions} partitions, {groups} groups, {size} {bytes}");
        if out.json { out.value(self) } else { out.line(&line) }?;
        out.flush()
    }
}

impl Row for Summary {
    const HEAD: &'static [&'static str] = &["BACKUP", "TIME", "TOPICS", "PARTITIONS", "GROUPS", "SIZE"];

    fn cells(&self) -> Vec<String> {
        let [topics, partitions, groups] = [self.topics.len(), self.partitions, self.groups].map(|count| count.to_string());
        vec![self.backup.to_string(), self.time.clone(), topics, partitions, groups, show_bytes(self.bytes as i64)]
    }
}

/// Says so if a copy has gaps that no comparison has shown to be harmless.
fn warn_of_unproven(manifest: &Manifest) {
    let unproven = manifest.logs().filter(|(.., log)| log.proven_to.is_some() && !log.is_proven());
    let names = Vec::from_iter(unproven.map(|(topic, index, _)| format!("{topic}-{index}")));
    if !names.is_empty() {
        let harm = "it may have keys that were deleted, or records that were aborted, while it was made";
        note!("warning: backup {} could not be shown to agree with {}: {harm}", manifest.number, some_of(&names));
    }
}

/// Eight hexadecimal digits.
fn random_name() -> Result<String, String> {
    Ok(format!("{:08x}", crc32fast::hash(crate::scram::random_letters()?.as_bytes())))
}
