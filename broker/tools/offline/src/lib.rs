//! `coreline log`: the commands for the data directories of a stopped broker.
//!
//! | file | owns |
//! |---|---|
//! | `directories`, `choice` | which directories and which partitions are read |
//! | `text`, `json`, `lines` | the output |
//! | `repair`, `salvage` | the repair of partitions, and of the metadata log of a single node |
//! | `give_up`, `lost` | giving up a disk; printing the records in `lost/tails/` |
//! | `node_files`, `findings` | what the server reads and writes for these commands; what it finds in the metadata log |
//!
//! This file has `verify` and `dump`, which check or print a data directory or a single segment file.
//! They change nothing. They fail while a broker uses the directory, because the files are inconsistent then. Exit codes: 0 no problems, 1
//! damaged or repairable files or an output error, 2 wrong usage. `cli.md` documents the JSON fields.

mod choice;
mod directories;
mod findings;
mod give_up;
mod json;
mod lines;
mod lost;
mod node_files;
mod repair;
mod salvage;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use coreline_dataplane::error::{judge_storage, unknown_partition};
use coreline_reports::failure::Failure;
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, DataDirLock};
use coreline_storage::io::OfflineDisk;
use coreline_storage::journal::EntryHeader;
use coreline_storage::verify::{self, Fate, Finding, Item, Severity, Visitor};
use coreline_wire::ids::{TopicId, TopicPartition};
use coreline_wire::record::{BatchHeader, TimestampType};
use futures_lite::future::block_on;

use choice::Choice;
pub use findings::Found;
use lines::Lines;
pub use node_files::NodeFiles;
pub use repair::home;
pub use salvage::Salvage;

/// Commands for a data directory.
#[derive(Subcommand, Debug)]
pub enum LogCommand {
    /// Check every file and report damage.
    Verify(Target),
    /// Stop waiting for one of several data directories whose disk is lost or retired.
    GiveUp(give_up::GiveUp),
    /// Print the contents of the files, batch by batch.
    Dump {
        /// Which directory, and what of it.
        #[command(flatten)]
        target: Target,
        /// Print the records, with keys and values.
        #[arg(long)]
        records: bool,
    },
    /// Keep every sound record of a damaged directory, list the lost offsets, and make it start again.
    Repair(repair::Repair),
    /// Print the records that a replica has kept in lost/tails/, for `coreline produce -f json`. The node may run.
    Lost(lost::Lost),
}

/// Which directory, and what of it.
#[derive(Args, Debug)]
pub struct Target {
    /// Data directory of a stopped broker, or a single segment file (`.log`).
    #[arg(value_name = "DATA_DIR")]
    dir: PathBuf,
    /// Further data directories of the same broker.
    #[arg(value_name = "MORE_DIRS")]
    more: Vec<PathBuf>,
    /// Only this topic.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only this partition of the topic.
    #[arg(long, value_name = "N", requires = "topic")]
    partition: Option<i32>,
    /// One JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Topic names by id.
pub type Names = BTreeMap<TopicId, String>;

/// What is printed, and how.
#[derive(Clone, Copy)]
struct Style {
    /// All items, not only findings and segments.
    dump: bool,
    records: bool,
    json: bool,
}

/// Counts of everything that was read.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    partitions: u64,
    segments: u64,
    batches: u64,
    records: u64,
    bytes: u64,
    blocks_checked: u64,
    journal_entries: u64,
    metadata_entries: u64,
    notes: u64,
    repairable: u64,
    damage: u64,
}

/// Runs a command. Damage that it has printed gives [`Failure::Reported`].
pub fn run(command: &LogCommand, files: &dyn NodeFiles) -> Result<(), Failure> {
    let (target, records, dump) = match command {
        LogCommand::GiveUp(args) => return Ok(std::io::stdout().write_all(give_up::run(args, files)?.as_bytes())?),
        LogCommand::Verify(target) => (target, false, false),
        LogCommand::Dump { target, records } => (target, *records, true),
        LogCommand::Repair(args) => return repair::run(args, files),
        LogCommand::Lost(args) => return lost::run(args, files),
    };
    let style = Style { dump, records, json: target.json };
    let totals =
        if target.dir.is_file() && target.more.is_empty() { walk_file(files, target, style)? } else { walk(files, target, style)? };
    if totals.damage + totals.repairable > 0 { Err(Failure::Reported) } else { Ok(()) }
}

/// The broker could not open files written by another user, including root.
pub fn check_owner(path: &Path) -> Result<(), Failure> {
    let (owner, me) = (std::fs::metadata(path.join("quorum")).map(|quorum| quorum.uid()), nix::unistd::geteuid().as_raw());
    match owner {
        Ok(owner) if owner != me => Err(Failure::Usage(format!(
            "{} is owned by user id {owner}: run this command as that user (`sudo -u '#{owner}' ...`), otherwise the broker \
            cannot open the files that it writes",
            path.display()
        ))),
        _ => Ok(()),
    }
}

fn no_data_directory(dir: &DataDir) -> Failure {
    Failure::Usage(format!("{} is not a Coreline data directory", dir.root().display()))
}

fn usage(error: &StorageError) -> Failure {
    Failure::Usage(match error {
        // The advice for a start, to change the owner, would break the broker that owns the files.
        StorageError::Io(error) if error.source.kind() == std::io::ErrorKind::PermissionDenied => {
            format!("{}: permission denied; run this command as the broker's user or as root", error.path.display())
        }
        error => judge_storage(error).sentence,
    })
}

/// Locks the directory against brokers. Fails without permission to read the files, which would otherwise all look damaged.
fn lock(dir: &DataDir) -> Result<Option<DataDirLock>, Failure> {
    let lock = dir.lock_existing().map_err(|error| match error {
        StorageError::InUse { .. } => Failure::Usage(format!("{error}: stop the broker first; its files are inconsistent while it runs")),
        error => usage(&error),
    })?;
    match block_on(dir.read_meta(&OfflineDisk)) {
        Err(error) if matches!(&error, StorageError::Io(io) if io.source.kind() == std::io::ErrorKind::PermissionDenied) => {
            Err(usage(&error))
        }
        _ => Ok(lock),
    }
}

/// Reads a directory, or the chosen part of it.
fn walk(files: &dyn NodeFiles, target: &Target, style: Style) -> Result<Totals, Failure> {
    let mut dirs: Vec<DataDir> = [&target.dir].into_iter().chain(&target.more).map(DataDir::new).collect();
    let _locks = dirs.iter().map(lock).collect::<Result<Vec<_>, _>>()?;
    if !style.dump
        && let Some(path) = block_on(coreline_storage::disks::first_unsettled(&OfflineDisk, &dirs))
    {
        let how =
            "start the node once, and verify then. If it takes the partition offline, put its files into the folder that the log names";
        return Err(Failure::Failed(format!("cannot verify {}, because it was moved or linked by hand: {how}", path.display())));
    }
    let mut found = Found::default();
    directories::read_metadata(files, &mut dirs, target.topic.is_some(), &mut found)?;
    let dir = dirs[0].clone();
    let choice = Choice::of(target.topic.as_deref(), target.partition, &dir, &found);
    let damaged = found.findings.iter().any(|finding| finding.severity == Severity::Damage);
    let (choice, unknown) = match choice {
        Ok(choice) => (choice, None),
        Err(why) if damaged => (Choice::default(), Some(format!("{why}. Damage may be the reason: omit --topic to read everything"))),
        Err(why) => return Err(Failure::Usage(why)),
    };
    let mut walk = Walk::new(&dir, &found, choice, style);
    walk.totals.metadata_entries = found.entries;
    for finding in &found.findings {
        walk.item(Item::Finding(finding.clone()));
    }
    if let Some(why) = unknown {
        walk.item(Item::Finding(Finding { severity: Severity::Note, path: dir.quorum(), position: None, why }));
        return walk.end();
    }
    if style.dump && choice.is_everything() {
        for (kind, at, text) in &found.lines {
            match style.json {
                true => walk.out.json(serde_json::json!({"type": "metadata", "kind": kind, "at": at, "text": text})),
                false => walk.out.text(&format!("metadata {kind} {at}: {text}")),
            }
        }
    }
    if found.is_empty {
        // The start rejects an empty metadata log if partitions exist.
        block_on(dir.list_partitions(&OfflineDisk)).unwrap_or_default().into_iter().for_each(|tp| walk.note_unknown(tp));
    }
    for dir in &dirs {
        (walk.dir, walk.gone) = (dir, BTreeSet::new());
        block_on(verify::walk(dir, &mut walk)).map_err(|error| usage(&error))?;
    }
    walk.end()
}

/// Reads one segment file, in a data directory or copied elsewhere.
fn walk_file(files: &dyn NodeFiles, target: &Target, style: Style) -> Result<Totals, Failure> {
    if target.topic.is_some() {
        return Err(Failure::Usage(format!("{} is a file: --topic needs a data directory", target.dir.display())));
    }
    if let Some(what) = other_kind(&target.dir) {
        let file = target.dir.display();
        return Err(Failure::Usage(format!(
            "{file} is {what}: the only files that can be read alone are segments (.log); pass the data directory"
        )));
    }
    let path = target.dir.canonicalize().unwrap_or_else(|_| target.dir.clone());
    let folder = path.parent().unwrap_or(Path::new(""));
    let tp = folder.file_name().and_then(|name| DataDir::parse_partition(&name.to_string_lossy()));
    let topics = folder.parent().filter(|topics| tp.is_some() && topics.ends_with("topics"));
    let dir = DataDir::new(topics.and_then(Path::parent).unwrap_or(folder));
    let (mut found, mut held) = (Found::default(), None);
    if topics.is_some() {
        held = lock(&dir)?;
        files.read_metadata(&dir, &mut found);
    }
    let mut walk = Walk::new(&dir, &found, Choice::default(), style);
    block_on(verify::walk_file(&path, tp.unwrap_or_default(), &mut walk)).map_err(|error| usage(&error))?;
    drop(held);
    walk.end()
}

/// The kind of a file whose name or first bytes show that it is not a segment.
fn other_kind(path: &Path) -> Option<&'static str> {
    if path.extension().is_some_and(|extension| extension == "slow") {
        return Some("a log of slow requests");
    }
    let mut front = [0; 8];
    std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut front)).ok()?;
    match &front {
        b"CLN-OIDX" | b"CLN-TIDX" => Some("an index file"),
        b"CLN-SUMS" => Some("a checksum file"),
        [b'C', b'L', b'J', b'F', ..] => Some("a journal file"),
        [b'C', b'L', b'Q', b'L', ..] => Some("a metadata log file"),
        [b'C', b'L', b'S', b'F', ..] => Some("a snapshot file"),
        _ => None,
    }
}

/// Counts the visited items and prints those to be shown.
struct Walk<'a> {
    out: Lines,
    totals: Totals,
    dir: &'a DataDir,
    found: &'a Found,
    choice: Choice,
    style: Style,
    /// The partition of the last segment.
    last: Option<TopicPartition>,
    /// Partitions that were reported as missing in the metadata.
    forgotten: BTreeSet<TopicPartition>,
    /// Partitions that have an entry in a checkpoint table but no directory.
    gone: BTreeSet<TopicPartition>,
}

impl<'a> Walk<'a> {
    fn new(dir: &'a DataDir, found: &'a Found, choice: Choice, style: Style) -> Walk<'a> {
        let (forgotten, gone) = (BTreeSet::new(), BTreeSet::new());
        Walk { out: Lines::stdout(), totals: Totals::default(), dir, found, choice, style, last: None, forgotten, gone }
    }

    /// Reports a partition that the store knows but a complete metadata log does not: the start would fail.
    fn note_unknown(&mut self, tp: TopicPartition) {
        if self.found.whole_history && self.found.fate(tp) == Fate::Unknown && self.forgotten.insert(tp) {
            let why = unknown_partition(&self.dir.partition(tp));
            self.item(Item::Finding(Finding { severity: Severity::Damage, path: self.dir.quorum(), position: None, why }));
        }
    }

    /// Prints the totals. A failed write is an error, but `verify` keeps its exit code if the reader closed the output.
    fn end(mut self) -> Result<Totals, Failure> {
        let print = if self.style.json { json::totals } else { text::totals };
        print(&mut self.out, &self.totals);
        match self.out.end().map_err(Failure::from) {
            Err(Failure::Closed) if !self.style.dump => Ok(self.totals),
            written => written.map(|()| self.totals),
        }
    }
}

impl Visitor for Walk<'_> {
    fn item(&mut self, item: Item<'_>) {
        match &item {
            Item::Checkpoint { tp, .. } if !self.dir.partition(*tp).exists() => _ = self.gone.insert(*tp),
            Item::Checkpoint { tp, .. } | Item::JournalEntry { header: EntryHeader { partition: tp, .. }, .. }
                if !self.gone.contains(tp) =>
            {
                self.note_unknown(*tp);
            }
            _ => {}
        }
        let totals = &mut self.totals;
        let show = match &item {
            Item::Finding(finding) => {
                match finding.severity {
                    Severity::Note => totals.notes += 1,
                    Severity::Repairable => totals.repairable += 1,
                    Severity::Damage => totals.damage += 1,
                }
                true
            }
            Item::Segment(segment) => {
                totals.partitions += u64::from(self.last.replace(segment.tp) != Some(segment.tp));
                totals.segments += 1;
                totals.batches += segment.batches;
                totals.records += segment.records;
                totals.bytes += segment.bytes;
                totals.blocks_checked += segment.blocks_checked;
                true
            }
            Item::Held { batches, records, bytes, .. } => {
                totals.batches += batches;
                totals.records += records;
                totals.bytes += bytes;
                false
            }
            Item::JournalEntry { .. } => {
                totals.journal_entries += 1;
                self.style.dump
            }
            _ => self.style.dump,
        };
        if show {
            let print = if self.style.json { json::item } else { text::item };
            print(&mut self.out, &self.found.names, self.style.records, &item);
        }
    }

    fn continues(&self) -> bool {
        !self.style.dump || self.out.is_open()
    }

    fn wants(&self, tp: TopicPartition) -> bool {
        self.choice.has(tp)
    }

    fn wants_journal_batches(&self) -> bool {
        self.style.dump
    }

    fn fate(&self, tp: TopicPartition) -> Fate {
        match self.forgotten.contains(&tp) {
            // Already reported as an error of the start: check its files as well.
            true => Fate::Exists,
            false => self.found.fate(tp),
        }
    }
}

/// `topic-partition`, by name if it is known; `-` for a file outside of a partition's directory.
fn partition_name(names: &Names, tp: TopicPartition) -> String {
    match names.get(&tp.topic) {
        Some(name) => format!("{name}-{}", tp.partition),
        None if tp == TopicPartition::default() => "-".to_string(),
        None => tp.to_string(),
    }
}

/// The timestamp type of a batch.
fn timestamp_type(header: &BatchHeader) -> &'static str {
    match header.attributes.timestamp_type() {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

/// Largest decompressed batch whose records are shown, in bytes.
const BATCH_BYTES_MAX: usize = 256 << 20;
