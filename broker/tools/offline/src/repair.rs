//! `coreline log repair`: makes the damaged data directories of a stopped node start again, and lists what is lost.
//!
//! `coreline_storage::repair` does the store and `salvage.rs` the metadata log. This file decides how much a node of a cluster may keep.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use coreline_dataplane::error::judge_storage;
use coreline_dataplane::random;
use coreline_reports::failure::Failure;
use coreline_reports::meter::Meter;
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, JournalId};
use coreline_storage::disks::roster::Roster;
use coreline_storage::io::{OfflineDisk, shared_memory};
use coreline_storage::repair::{self, Keep, Outcome, Plan};
use coreline_storage::verify::{self, Fate, Finding, Item, Severity, Visitor};
use coreline_wire::ids::TopicPartition;
use futures_lite::future::block_on;
use serde::Serialize;

use crate::salvage::Salvage;
use crate::{Found, Lines, NodeFiles, check_owner, partition_name};

/// Most findings that are listed; `log verify` has all.
const FINDINGS_MAX: usize = 20;
/// Room for tables, checksums and the metadata log.
const SPARE_BYTES: u64 = 16 << 20;

/// The arguments.
#[derive(Args, Debug)]
pub struct Repair {
    /// All data directories of one stopped node.
    #[arg(value_name = "DATA_DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// List what is lost, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// No other replica is left: also keep the records after a loss in replicated partitions.
    #[arg(long)]
    last_copy: bool,
    /// The node's journal.memory.dir, where a killed broker leaves its newest records.
    #[arg(long, value_name = "DIR", default_value = shared_memory::DEFAULT_DIR)]
    memory_dir: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Default, Serialize)]
struct Report {
    damage: Vec<String>,
    lost: Vec<Lost>,
    notes: Vec<String>,
    records_kept: u64,
    repaired: bool,
}

#[derive(Serialize)]
struct Lost {
    partition: String,
    first_offset: i64,
    last_offset: i64,
    file: String,
}

pub(crate) fn run(args: &Repair, files: &dyn NodeFiles) -> Result<(), Failure> {
    let dirs = Vec::from_iter(args.dirs.iter().map(DataDir::new));
    let (mut locks, mut report) = (Vec::new(), Report::default());
    for dir in &dirs {
        let shared = crate::lock(dir)?;
        if ![dir.root().join("meta.a"), dir.root().join("meta.b"), dir.quorum()].iter().any(|part| part.exists()) {
            return Err(crate::no_data_directory(dir));
        }
        if args.dry_run {
            locks.extend(shared);
        } else {
            drop(shared);
            check_owner(dir.root())?;
            locks.push(dir.lock().map_err(|error| crate::usage(&error))?);
        }
    }
    for dir in dirs.iter().filter(|dir| repair::is_interrupted(dir)) {
        if args.dry_run {
            return Err(Failure::Failed(format!("a repair of {} was interrupted: run it again without --dry-run", dir.root().display())));
        }
        let old = repair::finish(dir).map_err(failed)?;
        report.notes.push(format!("Finished an interrupted repair; the old files are in {}.", old.display()));
    }
    repair_all(args, files, &dirs, report)
}

fn repair_all(args: &Repair, files: &dyn NodeFiles, dirs: &[DataDir], mut report: Report) -> Result<(), Failure> {
    let home = home(dirs)?;
    let is_of_cluster = files.is_of_cluster(home).map_err(|error| of_cluster(&error.to_string()))?;
    let mut found = Found::default();
    files.read_metadata(home, &mut found);
    let mut check = Check { found: &found, damage: Vec::new(), count: 0, progress: Progress::new("checked", dirs.iter().map(size).sum()) };
    found.findings.iter().for_each(|finding| check.item(Item::Finding(finding.clone())));
    let has_damaged_log = check.count > 0;
    let mut damaged = Vec::new();
    if let Some(path) = block_on(coreline_storage::disks::first_unsettled(&OfflineDisk, dirs)) {
        let how = "start the node once. If it takes the partition offline, put what is left of it into the folder that the log names, and repair then";
        return Err(Failure::Failed(format!("{} was moved or linked by hand, and a repair would take it for lost: {how}", path.display())));
    }
    for dir in dirs {
        let before = check.count;
        if let Err(error @ StorageError::NewerFormat { .. }) = block_on(dir.read_meta(&OfflineDisk)) {
            return Err(failed(error));
        }
        block_on(verify::walk(dir, &mut check)).map_err(failed)?;
        let is_unknown = |tp: &TopicPartition| found.whole_history && found.fate(*tp) == Fate::Unknown;
        let lacks_topics = has_damaged_log || block_on(dir.list_partitions(&OfflineDisk)).map_err(failed)?.iter().any(is_unknown);
        damaged.extend((check.count > before || lacks_topics && !is_of_cluster).then_some(dir));
    }
    check.progress.meter.end();
    report.damage = check.damage;
    report.damage.extend(check.count.checked_sub(FINDINGS_MAX + 1).map(|more| format!("{} more; see `coreline log verify`", more + 1)));
    if is_of_cluster && has_damaged_log {
        let otherwise = "If most nodes have a damaged one, stop all and run `coreline cluster recover`.";
        report.notes.push(format!("The next start copies the metadata log from the other nodes. {otherwise}"));
    }
    if report.damage.iter().any(|damage| dirs.iter().any(|dir| damage.starts_with(&*dir.checkpoints().to_string_lossy()))) {
        report.notes.push("A checkpoint is lost: trimmed records may return, and a loss at either end of a log may not be listed.".into());
    }
    if damaged.is_empty() {
        let summary =
            if has_damaged_log { "The metadata log is damaged; the partitions need no repair." } else { "Nothing needs a repair." };
        return report.print(args, summary);
    }
    let has_no_identity = |dir: &&DataDir| !matches!(block_on(dir.read_meta(&OfflineDisk)), Ok(Some(_)));
    if let Some(dir) = dirs.iter().find(has_no_identity).filter(|_| is_of_cluster || dirs.len() > 1) {
        return Err(of_cluster(&format!("{} has lost its identity (meta.a and meta.b)", dir.root().display())));
    }
    let keep = |tp| match found.image.partition(tp) {
        None if found.image.was_removed(tp.topic) || !dirs.iter().any(|dir| dir.partition(tp).exists()) => Keep::Nothing,
        known if args.last_copy || !is_of_cluster || known.is_some_and(|known| known.replicas.len() == 1) => Keep::Everything,
        _ => Keep::Prefix,
    };
    let plans = survey(args, &damaged, &keep)?;
    let outcomes = BTreeMap::from_iter(plans.iter().flat_map(Plan::outcomes));
    let salvage = if is_of_cluster { None } else { Salvage::plan(files, home, &found, has_damaged_log, &outcomes)? };
    let mut names = found.names.clone();
    if let Some(salvage) = &salvage {
        names.extend(salvage.image.topics_sorted().iter().map(|topic| (topic.id, topic.name.to_string())));
        report.notes.extend(salvage.notes.iter().cloned());
    }
    outcomes.iter().for_each(|(tp, outcome)| report.add(&partition_name(&names, *tp), outcome));
    let lost: i64 = report.lost.iter().map(|lost| lost.last_offset - lost.first_offset + 1).sum();
    let totals = format!("{} records in {} partitions are kept, {lost} offsets are lost.", report.records_kept, outcomes.len());
    if args.dry_run {
        return report.print(args, &format!("{totals} Nothing was changed."));
    }
    if is_of_cluster {
        files.distrust(home)?;
    }
    stage(&plans)?;
    report.save(home)?;
    salvage.map_or(Ok(()), |salvage| files.replace_metadata(home, salvage))?;
    for dir in damaged {
        report.notes.push(format!("The replaced files are in {}, which you can remove.", repair::commit(dir).map_err(failed)?.display()));
    }
    report.repaired = true;
    report.print(args, &format!("Repaired: {totals}"))
}

/// Of one node's directories, the one with the metadata log. If that is empty, the first.
pub fn home(dirs: &[DataDir]) -> Result<&DataDir, Failure> {
    let has = |dir: &DataDir, name: &str| ["a", "b"].iter().any(|copy| dir.root().join(name).with_extension(copy).exists());
    let has_log = |dir: &&DataDir| std::fs::read_dir(dir.quorum()).is_ok_and(|mut files| files.next().is_some());
    let rosters: Vec<_> = dirs.iter().filter_map(|dir| block_on(Roster::of(&OfflineDisk, dir)).ok()).collect();
    // A disk that has failed keeps the log that moved away from it.
    let is_left_behind = |dir: &DataDir| {
        let Ok(own) = block_on(Roster::of(&OfflineDisk, dir)) else { return false };
        let newest = rosters.iter().filter(|roster| roster.node == own.node).max_by_key(|roster| roster.sequence);
        newest.is_some_and(|newest| newest.members[0].id != own.own)
    };
    match dirs.iter().filter(has_log).filter(|dir| !is_left_behind(dir)).collect::<Vec<_>>()[..] {
        [home] => Ok(home),
        [] if dirs.len() > 1 || !has(&dirs[0], "disks") => Ok(&dirs[0]),
        [] => Err(Failure::Usage("this node has several data directories: name all of them".into())),
        _ => Err(Failure::Usage("these directories belong to several nodes: name one node at a time".into())),
    }
}

fn survey(args: &Repair, dirs: &[&DataDir], keep: &dyn Fn(TopicPartition) -> Keep) -> Result<Vec<Plan>, Failure> {
    let (mut progress, mut plans) = (Progress::new("searched", dirs.iter().copied().map(size).sum()), Vec::new());
    for dir in dirs {
        let plan = repair::survey(dir, &args.memory_dir, keep, &mut |bytes| progress.add(bytes)).map_err(failed)?;
        progress.meter.end();
        let free = nix::sys::statvfs::statvfs(dir.root()).map_or(u64::MAX, |disk| disk.blocks_available() * disk.fragment_size());
        let needed = plan.bytes_needed() + SPARE_BYTES;
        if free < needed {
            let (path, free, needed) = (dir.root().display(), free >> 20, needed.div_ceil(1 << 20));
            return Err(Failure::Failed(format!(
                "nothing was changed, because {path} has {free} MiB of free space and needs {needed} MiB"
            )));
        }
        plans.push(plan);
    }
    Ok(plans)
}

fn stage(plans: &[Plan]) -> Result<(), Failure> {
    let mut progress = Progress::new("written", plans.iter().map(Plan::bytes_staged).sum());
    for plan in plans {
        let journal = random::number().map_err(|error| Failure::Failed(format!("cannot get random numbers: {error}")))?;
        plan.stage(JournalId(journal), &mut |bytes| progress.add(bytes)).map_err(failed)?;
    }
    progress.meter.end();
    Ok(())
}

impl Report {
    fn add(&mut self, name: &str, outcome: &Outcome) {
        self.records_kept += outcome.records;
        for (offsets, file) in &outcome.lost {
            let (partition, file) = (name.to_owned(), file.display().to_string());
            self.lost.push(Lost { partition, first_offset: offsets.start, last_offset: offsets.end - 1, file });
        }
        let cut = |at| format!("{name} ends at offset {at} and copies the rest from another replica; without one, use --last-copy.");
        self.notes.extend(outcome.cut_at.map(cut));
        for (all, result) in [(&outcome.aborted, "it counts as aborted"), (&outcome.undecided, "the producer's next marker decides it")] {
            let note =
                |(id, at): &(i64, i64)| format!("{name}: the transaction of producer {id} at offset {at} may have lost its end; {result}.");
            self.notes.extend(all.iter().map(note));
        }
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let lost =
            self.lost.iter().map(|it| format!("lost: {} offsets {} to {}, in {}", it.partition, it.first_offset, it.last_offset, it.file));
        self.damage.iter().map(|damage| format!("damage: {damage}")).chain(lost).chain(self.notes.iter().cloned())
    }

    /// Once the repair counts, nothing else tells what was lost.
    fn save(&self, home: &DataDir) -> Result<(), Failure> {
        let (folder, text) = (home.root().join("lost"), self.lines().map(|line| line + "\n").collect::<String>());
        let path = folder.join(format!("report-{}.txt", coreline_dataplane::time::now_ms()));
        let written = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&path, text));
        written.map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))
    }

    fn print(&self, args: &Repair, summary: &str) -> Result<(), Failure> {
        let mut out = Lines::stdout();
        if args.json {
            out.json(serde_json::to_string_pretty(self).expect("a report is plain data"));
        } else {
            self.lines().chain([summary.to_owned()]).for_each(|line| out.text(&line));
        }
        Ok(out.end()?)
    }
}

/// Collects the damage.
struct Check<'a> {
    found: &'a Found,
    damage: Vec<String>,
    count: usize,
    progress: Progress,
}

impl Visitor for Check<'_> {
    fn item(&mut self, item: Item<'_>) {
        match item {
            Item::Batch { bytes, .. } => self.progress.add(bytes.len() as u64),
            Item::Finding(Finding { severity: Severity::Damage, path, why, .. }) => {
                self.count += 1;
                let why = why.split(". Restore ").next().unwrap_or_default();
                self.damage.extend((self.count <= FINDINGS_MAX).then(|| format!("{}: {why}", path.display())));
            }
            _ => {}
        }
    }

    fn fate(&self, tp: TopicPartition) -> Fate {
        self.found.fate(tp)
    }
}

struct Progress {
    meter: Meter,
    done: u64,
    total: u64,
}

impl Progress {
    fn new(verb: &'static str, total: u64) -> Progress {
        Progress { meter: Meter::new(verb), done: 0, total }
    }

    fn add(&mut self, bytes: u64) {
        self.done += bytes;
        if self.done >> 20 != (self.done - bytes) >> 20 {
            self.meter.show(self.done, self.total);
        }
    }
}

/// Bytes of all partitions' files.
fn size(dir: &DataDir) -> u64 {
    let entries = |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten();
    entries(dir.topics()).flat_map(|partition| entries(partition.path())).filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum()
}

fn of_cluster(what: &str) -> Failure {
    Failure::Failed(format!("nothing was changed: {what}. Take these files from any copy of the directory, or replace it by an empty one"))
}

fn failed(error: StorageError) -> Failure {
    Failure::Failed(judge_storage(&error).sentence)
}
