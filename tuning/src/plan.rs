//! Decides from facts and a profile which settings to write, in order. Pure.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::facts::Facts;
use crate::knob::{self, Class, Knob, Look, Write};
use crate::layout::{Layout, Left, Mode};
use crate::profile::Profile;
use crate::value::{Format, list_of};
use crate::{Severity, tree};

/// One setting to be written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The knob that asks for it.
    pub knob: String,
    /// Its path.
    pub path: String,
    /// The current value.
    pub old: String,
    /// The value to write.
    pub new: String,
    /// The kernel's format of the value.
    pub format: Format,
    /// Never lowered.
    pub raise_only: bool,
    /// Lower ranks are written first.
    pub rank: u8,
    /// Neighbours that the kernel changes with it.
    pub resets: Vec<String>,
    /// A value that the kernel shows but does not accept.
    pub not_writable: Option<String>,
}

/// A selected knob, or a device of one, without a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Skipped {
    /// The knob.
    pub knob: &'static str,
    /// Why it has none.
    pub reason: Reason,
    /// Details for people.
    pub why: String,
}

/// Why a knob has no step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// Nothing to do.
    AsWanted,
    /// Does not apply to this host.
    Inapplicable,
    /// Cannot be read, so it could not be restored.
    NotSeen,
    /// The setting cannot be written on this host.
    NotWritable,
    /// A device that is left alone, because a change could make it worse.
    LeftAlone,
}

/// The steps of `apply`.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The profile's name.
    pub profile: String,
    /// In the order of writing.
    pub steps: Vec<Step>,
    /// Selected knobs without a step.
    pub skipped: Vec<Skipped>,
}

/// The host with the layout that a profile gives it.
pub(crate) fn laid_out(facts: &Facts, profile: &Profile) -> Facts {
    facts.clone().laid_out(Mode::of(profile.wishes.get("net_irq")))
}

/// Why no plan for this profile may be shown or carried out on this host.
pub fn refusal(facts: &Facts, profile: &Profile) -> Option<String> {
    for knob in knob::ALL.iter().filter(|knob| profile.wishes.contains_key(knob.id)) {
        if let Some(why) = knob.unread(facts) {
            return Some(format!("{0}: {why}. Nothing was written; `--without {0}` excludes it", knob.id));
        }
    }
    if Mode::of(profile.wishes.get("net_irq")) != Mode::Dedicated {
        return None;
    }
    let card = Layout::decide(facts, Mode::Dedicated).cards.into_iter().find(|card| card.left == Some(Left::NoCpu))?;
    let example = Layout::to_reserve(&facts.host_cpus).map(|cpus| format!(", such as {}", list_of(&cpus))).unwrap_or_default();
    Some(format!(
        "net_irq=dedicated: each CPU on the node of {} runs a shard or is isolated, so a few shards would take all its interrupts. Leave a \
         core there out of --cpus{example}, or use net_irq=spread",
        card.name
    ))
}

/// Makes a plan.
pub fn plan(facts: &Facts, profile: &Profile) -> Plan {
    let mut facts = laid_out(facts, profile);
    let (mut steps, mut skipped): (Vec<Step>, Vec<Skipped>) = (Vec::new(), Vec::new());
    for knob in knob::ALL {
        let Some(wish) = profile.wishes.get(knob.id) else { continue };
        if knob.class == Class::Never || knob.writes.is_empty() {
            let why = (knob.look)(&facts, wish).remedy.unwrap_or_else(|| "nothing to write".to_owned());
            skipped.push(Skipped { knob: knob.id, reason: Reason::Inapplicable, why });
            continue;
        }
        let look = knob.unread(&facts).map_or_else(|| (knob.look)(&facts, wish), Look::unseen);
        let mut skip = |reason, why: &str| skipped.push(Skipped { knob: knob.id, reason, why: why.to_owned() });
        look.left.iter().for_each(|why| skip(Reason::LeftAlone, why));
        match look.severity {
            Severity::Ok => skip(Reason::AsWanted, &look.current),
            Severity::Inapplicable => skip(Reason::Inapplicable, &look.current),
            Severity::Unknown => skip(Reason::NotSeen, &look.current),
            _ if look.settings.is_empty() => skip(Reason::Inapplicable, look.remedy.as_deref().unwrap_or(&look.current)),
            _ => {
                for setting in look.settings {
                    match facts.unwritable(&setting.path) {
                        Some(why) => skip(Reason::NotWritable, &format!("{}: {why}", setting.path)),
                        None => steps.extend(step(&facts, knob, &setting.path, setting.wanted)),
                    }
                }
            }
        }
        // A leader decides which values its neighbours take, so later knobs see it as written.
        for step in steps.iter().filter(|step| step.knob == knob.id && !step.resets.is_empty()) {
            facts.snapshot.insert(step.path.clone(), step.new.clone());
        }
    }
    let kept = kept_neighbours(&facts, profile, &steps);
    steps.extend(kept);
    steps.sort_by(|a, b| (a.rank, &a.path).cmp(&(b.rank, &b.path)));
    steps.dedup_by(|a, b| a.path == b.path);
    Plan { profile: profile.name.clone(), steps, skipped }
}

/// Settings that already have the wanted value but lose it when a leader is written: they are written again after it.
fn kept_neighbours(facts: &Facts, profile: &Profile, steps: &[Step]) -> Vec<Step> {
    let mut kept = Vec::new();
    for path in steps.iter().flat_map(|s| &s.resets).filter(|p| !steps.iter().any(|s| s.path == **p)) {
        let wished = knob::ALL.iter().filter(|k| profile.wishes.contains_key(k.id));
        let Some((knob, write)) = wished.filter_map(|k| Some((k, k.write_for(path)?))).next() else { continue };
        let Some(now) = facts.snapshot.get(path).map(|t| write.format.normal(t)) else { continue };
        kept.push(Step::of(knob, write, path, now.clone(), now));
    }
    kept
}

fn step(facts: &Facts, knob: &Knob, path: &str, new: String) -> Option<Step> {
    let write = knob.write_for(path);
    assert!(write.is_some() && tree::is_declared(path), "{} wants to write {path}, which it does not declare", knob.id);
    let write = write?;
    let old = write.format.normal(facts.snapshot.get(path)?);
    if old == write.format.normal(&new) || (write.raise_only && is_lower(&new, &old)) {
        return None;
    }
    let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
    let resets = write.resets.iter().map(|name| format!("{dir}/{name}")).collect();
    Some(Step { resets, ..Step::of(knob, write, path, old, write.format.normal(&new)) })
}

impl Step {
    /// One that resets no neighbour.
    fn of(knob: &Knob, write: &Write, path: &str, old: String, new: String) -> Step {
        let Write { format, raise_only, rank, .. } = *write;
        let not_writable = write.not_writable.map(str::to_owned);
        Step { knob: knob.id.to_owned(), path: path.to_owned(), old, new, format, raise_only, rank, resets: Vec::new(), not_writable }
    }
}

/// True if any number of `new` is below the one of `old`; other words are never lower.
pub(crate) fn is_lower(new: &str, old: &str) -> bool {
    new.split_whitespace().zip(old.split_whitespace()).any(|(n, o)| match (n.parse::<u64>(), o.parse::<u64>()) {
        (Ok(n), Ok(o)) => n < o,
        _ => false,
    })
}

impl Plan {
    /// Steps by knob, for people.
    pub fn by_knob(&self) -> BTreeMap<&str, Vec<&Step>> {
        let mut groups: BTreeMap<&str, Vec<&Step>> = BTreeMap::new();
        for step in &self.steps {
            groups.entry(&step.knob).or_default().push(step);
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Snapshot;

    fn facts(recording: &str) -> Facts {
        Facts::of(Snapshot::parse(recording).expect("parses"), "/var/lib/coreline")
    }

    #[test]
    fn leaders_come_first_and_nothing_is_lowered() {
        let facts = facts(
            "/proc/sys/net/core/somaxconn = 65535\n/proc/sys/net/ipv4/tcp_max_syn_backlog = 256\n/sys/block/nvme0n1/queue/scheduler = none [mq-deadline]\n\
             /sys/block/nvme0n1/queue/nr_requests = 64\n",
        );
        let mut profile = Profile::automatic();
        profile.add("disk_nr_requests=128").expect("known");
        let plan = plan(&facts, &profile);
        let steps: Vec<_> = plan.steps.iter().map(|s| (s.knob.as_str(), s.old.as_str(), s.new.as_str())).collect();
        assert_eq!(
            steps,
            [("disk_scheduler", "mq-deadline", "none"), ("syn_backlog", "256", "4096"), ("disk_nr_requests", "64", "128")],
            "{plan:#?}"
        );
        assert_eq!(plan.steps[0].resets, ["/sys/block/nvme0n1/queue/nr_requests", "/sys/block/nvme0n1/queue/wbt_lat_usec"]);
        assert!(plan.skipped.iter().any(|s| s.knob == "accept_backlog" && s.reason == Reason::AsWanted));
    }

    #[test]
    fn what_nobody_may_write_is_skipped_with_its_reason() {
        let facts = facts(
            "/proc/self/mountinfo = 1 0 0:50 / / rw - overlay overlay rw\\n2 1 0:5 / /proc/sys ro - proc proc rw\n/proc/sys/net/core/somaxconn = 128\n",
        );
        let plan = plan(&facts, &Profile::automatic());
        assert!(plan.steps.is_empty());
        let skipped = plan.skipped.iter().find(|s| s.knob == "accept_backlog").expect("reported");
        assert!(skipped.reason == Reason::NotWritable && skipped.why.contains("on the host"), "{skipped:?}");
    }

    #[test]
    fn lower_is_judged_number_by_number() {
        assert!(is_lower("1", "2") && !is_lower("2", "1") && !is_lower("none", "2"));
        assert!(is_lower("4 8 15", "4 8 16") && !is_lower("4 8 17", "4 8 16"));
    }
}
