//! The only code that changes settings: applies a plan as one batch and undoes it as one batch, also after errors and crashes.
//!
//! ```text
//! apply:    read all old values -> journal them (durable) -> write, read back, journal; any failure undoes the batch
//! rollback: read all -> decide (unchanged since? then the old value; changed by others? then theirs) -> journal the targets -> write
//! ```
//! A leader is a setting whose write changes its neighbours (an I/O scheduler resets the queue length). Leaders are written first in both
//! directions, then their neighbours get their values. Reads and writes go through [`Tree`], records through [`Log`]; both fail in tests.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;

use crate::journal::{Entry, Journal, Log, Record, Stamp, begin};
use crate::plan::{Plan, Step, is_lower};
use crate::tree::{Tree, shown};

/// The result of undoing one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum Outcome {
    /// It has its old value again.
    Restored,
    /// It already had its old value.
    Unchanged,
    /// Another program has changed it since; it was not written.
    Foreign {
        /// The current value.
        now: String,
    },
    /// It does not exist any more (a device was removed).
    Gone {
        /// The error of the system.
        why: String,
    },
    /// It could not be restored.
    Failed {
        /// The error of the system.
        why: String,
    },
}

impl Outcome {
    /// In words, for journal and people.
    pub fn describe(&self) -> String {
        match self {
            Outcome::Restored => "restored".to_owned(),
            Outcome::Unchanged => "already had its old value".to_owned(),
            Outcome::Foreign { now } => format!("not restored: another program set it to {now}"),
            Outcome::Gone { why } => format!("not restored: {why}"),
            Outcome::Failed { why } => format!("FAILED to restore: {why}"),
        }
    }
}

/// A setting with the result of its undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Undone {
    /// Its path.
    pub path: String,
    /// The value it should have.
    pub old: String,
    /// The result.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// Why a batch was not applied.
#[derive(Debug, thiserror::Error)]
#[error("{knob}: {}: {why}; {}", shown(path), self.after())]
pub struct ApplyError {
    /// The knob that failed.
    pub knob: String,
    /// The setting.
    pub path: String,
    /// The error of the kernel, or the value that it set instead.
    pub why: String,
    /// The result of undoing the settings written before.
    pub undone: Vec<Undone>,
}

impl ApplyError {
    fn after(&self) -> String {
        let failed: Vec<&str> =
            self.undone.iter().filter(|u| matches!(u.outcome, Outcome::Failed { .. })).map(|u| u.path.as_str()).collect();
        if failed.is_empty() {
            format!("all settings of this batch are restored. `--without {}` excludes it", self.knob)
        } else {
            format!("these settings could not be restored: {}. Fix the cause and run `coreline-tune rollback`", failed.join(", "))
        }
    }
}

/// Writes a plan as one batch. On success every setting has the planned value; on failure every setting is restored.
pub fn apply(plan: &Plan, stamp: Stamp, tree: &mut impl Tree, log: &mut impl Log) -> Result<Vec<Entry>, ApplyError> {
    let entries = prepare(plan, tree)?;
    if entries.is_empty() {
        return Ok(entries);
    }
    let failed = |entry: &Entry, why: String| ApplyError { knob: entry.knob.clone(), path: entry.path.clone(), why, undone: Vec::new() };
    log.append(&begin(stamp, entries.clone())).map_err(|e| failed(&entries[0], format!("cannot write the journal: {e}")))?;
    let mut done = vec![None; entries.len()];
    match write_all(&entries, &mut done, tree, log) {
        Ok(()) => Ok(entries),
        Err((at, why)) => {
            let undone = undo(&entries, &done, None, tree, log);
            Err(ApplyError { undone, ..failed(&entries[at], why) })
        }
    }
}

/// The entries of a plan with the current values, without settings that others have raised meanwhile.
fn prepare(plan: &Plan, tree: &mut impl Tree) -> Result<Vec<Entry>, ApplyError> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut steps: Vec<&Step> = plan.steps.iter().collect();
    steps.sort_by_key(|s| s.rank);
    for step in steps {
        let unreadable = |why| ApplyError { knob: step.knob.clone(), path: step.path.clone(), why, undone: Vec::new() };
        let old = step.format.normal(&tree.read(&step.path).map_err(|e| unreadable(format!("cannot be read: {e}")))?);
        let is_reset = plan.steps.iter().any(|other| other.resets.contains(&step.path));
        if (old == step.new && !is_reset) || (step.raise_only && is_lower(&step.new, &old)) {
            continue;
        }
        entries.push(Entry {
            knob: step.knob.clone(),
            path: step.path.clone(),
            old,
            new: Some(step.new.clone()),
            format: step.format,
            raise_only: step.raise_only,
            rank: step.rank,
            leader: None,
            not_writable: step.not_writable.clone(),
        });
    }
    for step in &plan.steps {
        let Some(leader) = entries.iter().position(|e| e.path == step.path) else { continue };
        for path in &step.resets {
            if let Some(own) = entries.iter_mut().find(|e| e.path == *path) {
                own.leader = Some(leader);
            } else if let Ok(old) = tree.read(path) {
                // A missing neighbour needs no undo.
                let neighbour = Entry {
                    path: path.clone(),
                    old,
                    new: None,
                    rank: u8::MAX,
                    leader: Some(leader),
                    not_writable: None,
                    ..entries[leader].clone()
                };
                entries.push(neighbour);
            }
        }
    }
    Ok(entries)
}

fn write_all(entries: &[Entry], done: &mut [Option<String>], tree: &mut impl Tree, log: &mut impl Log) -> Result<(), (usize, String)> {
    for (i, entry) in entries.iter().enumerate() {
        let fail = |why: String| (i, why);
        if let Some(new) = &entry.new {
            tree.write(&entry.path, new).map_err(|e| fail(format!("the kernel rejected {new:?}: {}", plain(&e))))?;
        }
        let read_back = tree.read(&entry.path).map_err(|e| fail(format!("cannot be read back: {}", plain(&e))))?;
        let read_back = entry.format.normal(&read_back);
        done[i] = Some(read_back.clone());
        log.append(&Record::Done { entry: i, read_back: read_back.clone() }).map_err(|e| fail(format!("cannot write the journal: {e}")))?;
        if entry.new.as_ref().is_some_and(|new| *new != read_back) {
            return Err(fail(format!("the kernel took {:?} and kept {read_back:?}", entry.new.as_deref().unwrap_or(""))));
        }
    }
    log.append(&Record::Commit).map_err(|e| (0, format!("cannot write the journal: {e}")))
}

/// Undoes a transaction that is active or was interrupted during `apply` or an undo. May be repeated.
pub fn rollback(journal: &Journal, tree: &mut impl Tree, log: &mut impl Log) -> Vec<Undone> {
    undo(&journal.entries, &journal.read_back, journal.restoring.as_deref(), tree, log)
}

/// The target of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Aim {
    /// Restore this value.
    Old(String),
    /// Keep this value of another program.
    Theirs(String),
    /// It cannot be read.
    Gone(String),
}

fn undo(
    entries: &[Entry],
    done: &[Option<String>],
    earlier: Option<&[Option<String>]>,
    tree: &mut impl Tree,
    log: &mut impl Log,
) -> Vec<Undone> {
    let now: Vec<Result<String, String>> =
        entries.iter().map(|e| tree.read(&e.path).map(|t| e.format.normal(&t)).map_err(|e| plain(&e))).collect();
    let aims = aims(entries, done, earlier, &now);
    let targets = aims.iter().map(|a| if let Aim::Old(old) = a { Some(old.clone()) } else { None }).collect();
    // Without this record the undo is still correct unless it is interrupted as well.
    let _ = log.append(&Record::Restoring { targets });
    let mut errors: BTreeMap<usize, String> = BTreeMap::new();
    // The second round is for values that were rejected because a neighbour did not have its value yet.
    for _ in 0..2 {
        errors.clear();
        put_back(entries, &aims, tree, &mut errors);
    }
    let outcome = |i: usize| -> Outcome {
        match (&aims[i], now[i].as_ref().ok()) {
            (Aim::Gone(why), _) => Outcome::Gone { why: why.clone() },
            (Aim::Theirs(now), _) => Outcome::Foreign { now: now.clone() },
            (Aim::Old(_), _) if errors.contains_key(&i) => Outcome::Failed { why: errors[&i].clone() },
            (Aim::Old(old), Some(was)) if was == old => Outcome::Unchanged,
            (Aim::Old(_), _) => Outcome::Restored,
        }
    };
    let undone: Vec<Undone> =
        entries.iter().enumerate().map(|(i, e)| Undone { path: e.path.clone(), old: e.old.clone(), outcome: outcome(i) }).collect();
    if !undone.iter().any(|u| matches!(u.outcome, Outcome::Failed { .. })) {
        let _ = log.append(&Record::Closed { outcomes: undone.iter().map(|u| u.outcome.describe()).collect() });
    }
    undone
}

/// Decides what each setting should be. Pure.
fn aims(entries: &[Entry], done: &[Option<String>], earlier: Option<&[Option<String>]>, now: &[Result<String, String>]) -> Vec<Aim> {
    // The entry that was being written when the process died; the kernel may have set another value.
    let in_flight = done.iter().position(Option::is_none);
    let decided = |i: usize| earlier.is_some_and(|targets| targets.get(i).is_some_and(Option::is_some));
    let is_ours = |i: usize, now: &String| {
        let (entry, after) = (&entries[i], &done[i]);
        *now == entry.old || entry.new.as_ref() == Some(now) || after.as_ref() == Some(now) || (in_flight == Some(i) && entry.new.is_some())
    };
    let aim = |i: usize| -> Aim {
        let entry = &entries[i];
        let value = match &now[i] {
            Err(why) => return Aim::Gone(why.clone()),
            Ok(value) => value,
        };
        let ours = match entry.leader {
            None => is_ours(i, value),
            // A change of a neighbour by the leader's write or undo is undone; a later change by others is not.
            Some(leader) => {
                let leads = decided(leader) || now[leader].as_ref().is_ok_and(|n| *n != entries[leader].old && is_ours(leader, n));
                *value == entry.old
                    || entry.new.as_ref() == Some(value)
                    || (leads && (decided(i) || done[i].is_none() || is_ours(i, value)))
            }
        };
        if ours { Aim::Old(entry.old.clone()) } else { Aim::Theirs(value.clone()) }
    };
    (0..entries.len()).map(aim).collect()
}

/// Writes settings that differ from their target, in the order of the entries (leaders first), then reads all again.
fn put_back(entries: &[Entry], aims: &[Aim], tree: &mut impl Tree, errors: &mut BTreeMap<usize, String>) {
    for (i, entry) in entries.iter().enumerate() {
        let (Aim::Old(aim) | Aim::Theirs(aim)) = &aims[i] else { continue };
        let now = tree.read(&entry.path).map(|t| entry.format.normal(&t));
        // This value returns when its neighbour is written.
        if now.as_ref().is_ok_and(|n| n == aim) || entry.not_writable.as_ref() == Some(aim) {
            continue;
        }
        // The check below decides whether it worked; the error is kept for its text.
        if let Err(error) = tree.write(&entry.path, aim) {
            errors.insert(i, format!("the kernel rejected {aim:?}: {}", plain(&error)));
        }
    }
    for (i, entry) in entries.iter().enumerate() {
        let (Aim::Old(aim) | Aim::Theirs(aim)) = &aims[i] else { continue };
        match tree.read(&entry.path).map(|t| entry.format.normal(&t)) {
            Ok(now) if now == *aim => drop(errors.remove(&i)),
            Ok(now) => drop(errors.entry(i).or_insert_with(|| format!("it is {now:?} after {aim:?} was written"))),
            Err(error) => drop(errors.insert(i, format!("cannot be read: {}", plain(&error)))),
        }
    }
}

/// The text of a system error without its number.
fn plain(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => nix::errno::Errno::from_raw(code).desc().to_lowercase(),
        None => error.to_string(),
    }
}
