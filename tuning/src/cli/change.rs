//! `plan`, `apply`, `rollback` and `persist`.

use std::time::Duration;

use serde_json::json;

use super::stop::Stopped;
use super::{Answer, Choice, Common, Failure, table};
use crate::facts::Facts;
use crate::journal::{FileLog, Journal, Locked, State, Store};
use crate::layout::Layout;
use crate::profile::Profile;
use crate::transaction::{self, Outcome, Undone};
use crate::tree::Tree;
use crate::value::list_of;
use crate::{persist as files, plan as planning};

pub(super) fn plan(common: &Common, choice: &Choice) -> Result<Answer, Failure> {
    let profile = choice.profile()?;
    let facts = host(common, choice, &profile, Unit::Stays)?;
    let plan = planning::plan(&facts, &profile);
    let nodes = facts.layout.tables(&facts.host_cpus);
    let text = table::layout(&nodes, &common.paint()) + &table::plan(&plan, &common.paint());
    Ok(Answer { code: u8::from(!plan.steps.is_empty()), text, json: json!({ "plan": plan, "layout": nodes }) })
}

/// What a command does with the broker's unit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// Its CPUs count, unless `--cpus` names others.
    Stays,
    /// Only `--cpus` counts.
    IsRewritten,
}

/// The host with its layout; an error if something that the profile depends on was not read.
fn host(common: &Common, choice: &Choice, profile: &Profile, unit: Unit) -> Result<Facts, Failure> {
    let mut facts = common.facts();
    let cpus = choice.cpus(&facts)?;
    if cpus.is_some() || unit == Unit::IsRewritten {
        facts = facts.reserving(cpus);
    }
    match planning::refusal(&facts, profile) {
        Some(why) => Err(Failure::Other(why)),
        None => Ok(planning::laid_out(&facts, profile)),
    }
}

/// How long a batch with interrupts is watched if irqbalance runs, seconds; irqbalance checks them every ten.
const SETTLE_S: u64 = 30;

pub(super) fn apply(common: &Common, choice: &Choice, yes: bool, settle_s: Option<u64>) -> Result<Answer, Failure> {
    let profile = choice.profile()?;
    let facts = host(common, choice, &profile, Unit::Stays)?;
    let plan = planning::plan(&facts, &profile);
    let mut text = table::plan(&plan, &common.paint());
    if !common.store().is_busy() {
        refuse_unfinished(common)?;
    }
    if plan.steps.is_empty() {
        return Ok(Answer { code: 0, text, json: json!({ "plan": plan, "applied": [] }) });
    }
    common.require_root(&facts, "apply")?;
    if !common.confirm(yes, &text, "write these settings?")? {
        return Ok(Answer { code: 1, text: "nothing was written\n".to_owned(), json: json!({ "applied": [] }) });
    }
    let store = common.store();
    let locked = store.lock()?;
    // Another process may have written a batch meanwhile.
    refuse_unfinished(common)?;
    locked.tidy()?;
    // All or none, also after Ctrl-C or a lost connection.
    let mut stopped = Stopped::watch()?;
    let (number, mut log) = locked.create()?;
    let applied = transaction::apply(&plan, common.stamp(&facts, &profile.name), &mut common.tree(), &mut log);
    let entries = applied.map_err(|e| Failure::Other(e.to_string()))?;
    let places_interrupts = entries.iter().any(|e| e.path.starts_with("/proc/irq/"));
    let settle_s = settle_s.unwrap_or(if places_interrupts && facts.runs_irqbalance() { SETTLE_S } else { 0 });
    if stopped.within(Duration::from_secs(settle_s)) {
        return Err(interrupted(common, &store, number, &mut log));
    }
    if settle_s > 0 {
        hold_on(common, &store, number, &mut log, settle_s)?;
    }
    let written = entries.iter().filter(|e| e.new.is_some()).count();
    text += &format!("wrote and verified {written} settings (batch {number}); `coreline-tune rollback` restores the old values\n");
    Ok(Answer { code: 0, text, json: json!({ "plan": plan, "batch": number, "applied": entries }) })
}

/// Undoes a batch after a signal.
fn interrupted(common: &Common, store: &Store, number: u64, log: &mut FileLog) -> Failure {
    let Ok(Some(journal)) = store.find(number) else {
        return Failure::Other(format!("interrupted, but journal {number} is missing: the settings stay as written"));
    };
    let undone = transaction::rollback(&journal, &mut common.tree(), log);
    match undone.iter().find(|u| matches!(u.outcome, Outcome::Failed { .. })) {
        None => Failure::Interrupted("interrupted: all settings are restored".to_owned()),
        Some(u) => Failure::Other(format!("interrupted, but {}: {}. Run `coreline-tune rollback`", u.path, u.outcome.describe())),
    }
}

/// Undoes a batch if another program has changed one of its settings.
fn hold_on(common: &Common, store: &Store, number: u64, log: &mut FileLog, settle_s: u64) -> Result<(), Failure> {
    let Some(journal) = store.find(number)? else {
        return Err(Failure::Other(format!("journal {number} is missing")));
    };
    let mut tree = common.tree();
    let moved = journal.entries.iter().find_map(|e| {
        let now = tree.read(&e.path).map_or_else(|error| error.to_string(), |text| e.format.normal(&text));
        (e.new.as_ref().is_some_and(|new| *new != now))
            .then(|| format!("{}: {} became {now} within {settle_s} s", e.path, e.new.as_deref().unwrap_or("")))
    });
    let Some(moved) = moved else { return Ok(()) };
    transaction::rollback(&journal, &mut tree, log);
    let who =
        if moved.starts_with("/proc/irq/") { "probably by irqbalance (`coreline-tune explain irqbalance`)" } else { "by another program" };
    Err(Failure::Other(format!("{moved}, {who}: the batch was undone, except for settings that others changed")))
}

/// An interrupted batch must be undone first: its old values are not the current ones.
pub(super) fn refuse_unfinished(common: &Common) -> Result<(), Failure> {
    let boot = common.root().read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    for (number, journal) in common.store().load()? {
        if matches!(journal.state(), State::Unfinished | State::Restoring) && journal.stamp.boot_id == boot {
            let text = format!("batch {number} was interrupted: run `coreline-tune rollback` first (`status` shows it)");
            return Err(Failure::Other(text));
        }
    }
    Ok(())
}

pub(super) fn rollback(common: &Common, last: bool, yes: bool) -> Result<Answer, Failure> {
    let facts = common.facts();
    let store = common.store();
    let mut open: Vec<(u64, Journal)> = store.load()?;
    open.retain(|(_, j)| !matches!(j.state(), State::Closed | State::Empty));
    open.reverse();
    if last {
        open.truncate(1);
    }
    if open.is_empty() {
        return Ok(Answer { code: 0, text: "no active batch\n".to_owned(), json: json!({ "batches": [] }) });
    }
    common.require_root(&facts, "rollback")?;
    let names: Vec<String> = open.iter().map(|(n, j)| format!("batch {n} (profile {})\n", j.stamp.profile)).collect();
    if !common.confirm(yes, &names.concat(), "restore the old values?")? {
        return Ok(Answer { code: 1, text: "nothing was written\n".to_owned(), json: json!({ "batches": [] }) });
    }
    let locked = store.lock()?;
    // Takes milliseconds and must not stop halfway.
    let _unstopped = Stopped::watch()?;
    let (mut text, mut batches, mut code) = (String::new(), Vec::new(), 0);
    for (number, _) in open {
        // Read again under the lock.
        let Some(journal) = store.find(number)? else { continue };
        let undone = undo(common, &facts, &locked, number, &journal)?;
        for u in &undone {
            code = code.max(match u.outcome {
                Outcome::Failed { .. } => 2,
                Outcome::Foreign { .. } | Outcome::Gone { .. } => 1,
                Outcome::Restored | Outcome::Unchanged => 0,
            });
        }
        text += &format!("batch {number} (profile {}):\n{}", journal.stamp.profile, table::undone(&undone, &common.paint()));
        batches.push(json!({ "batch": number, "settings": undone }));
    }
    Ok(Answer { code, text, json: json!({ "batches": batches }) })
}

fn undo(common: &Common, facts: &Facts, locked: &Locked<'_>, number: u64, journal: &Journal) -> Result<Vec<Undone>, Failure> {
    use crate::journal::{Log, Record};
    let mut log = locked.reopen(number)?;
    if facts.boot_id.as_deref() != Some(journal.stamp.boot_id.as_str()) {
        // The kernel has lost all of them.
        let outcomes = vec!["the host was rebooted".to_owned(); journal.entries.len()];
        log.append(&Record::Closed { outcomes }).map_err(|e| Failure::Other(format!("journal {number}: {e}")))?;
        return Ok(Vec::new());
    }
    Ok(transaction::rollback(journal, &mut common.tree(), &mut log))
}

pub(super) fn persist(common: &Common, choice: &Choice, out: Option<&str>, remove: bool) -> Result<Answer, Failure> {
    if remove && let Some(out) = out {
        let removed = files::remove(out).map_err(Failure::Other)?;
        let text = removed.iter().map(|p| format!("removed {p}\n")).collect();
        return Ok(Answer { code: 0, text, json: json!({ "removed": removed }) });
    }
    let profile = choice.profile()?;
    let facts = host(common, choice, &profile, Unit::IsRewritten)?;
    let stamp = common.stamp(&facts, &profile.name);
    let open =
        common.store().load()?.into_iter().filter(|(_, j)| j.state() == State::InForce && Some(&j.stamp.boot_id) == facts.boot_id.as_ref());
    let in_force: Vec<_> = open.flat_map(|(_, j)| j.entries).collect();
    let roots: Vec<&str> = out.into_iter().chain([common.root.as_str()]).collect();
    let data_dir = common.root().absolute(&common.data_dir);
    let service = files::Service::of(&roots, std::env::current_exe().ok().as_deref(), choice.cpus.as_deref());
    let service = files::Service { data_dir: &data_dir, ..service };
    let made = files::make(&facts, &in_force, &profile, &stamp, &service);
    let json = json!({ "files": made.files, "kernel_command_line": made.command_line, "broker_unit": service.has_unit });
    let without = if service.has_unit {
        ""
    } else {
        "coreline.service is not installed, so the broker's limits and CPUs are left out: install the package (or a unit of that name) and \
         run persist again\n"
    };
    let mut review = format!("{without}optional kernel command line (not written; needs a reboot):\n  {}\n", made.command_line);
    if let Some(idle) = Layout::to_isolate(&facts.host_cpus).map(|cpus| &cpus - &facts.layout.shards).filter(|idle| !idle.is_empty()) {
        review += &format!("it isolates whole cores: their other threads, {}, stay idle unless --cpus names them too\n", list_of(&idle));
    }
    match out {
        None => {
            let text: String = made.files.iter().map(|f| format!("==> {} <==\n{}\n", f.path, f.text)).collect();
            Ok(Answer { code: 0, text: text + &review, json })
        }
        Some(out) => {
            let written = files::write(out, &made.files).map_err(Failure::Other)?;
            let removed = files::remove_others(out, &made.files).map_err(Failure::Other)?;
            let mut text: String = written.iter().map(|p| format!("wrote {p}\n")).collect();
            text.extend(removed.iter().map(|p| format!("removed {p}\n")));
            let was_told = removed.iter().any(|path| path.ends_with(files::IRQBALANCE));
            let restart = if made.tells_irqbalance() || was_told { " && systemctl restart irqbalance" } else { "" };
            let next = format!("next: systemctl daemon-reload && systemctl enable coreline-tune && udevadm control --reload{restart}\n");
            Ok(Answer { code: 0, text: text + &next + &review, json })
        }
    }
}
