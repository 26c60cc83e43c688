//! `explain`: describes one knob or lists all.

use serde_json::{Value, json};

use super::{Answer, Common, Failure};
use crate::knob::{ALL, GROUPS, Knob};
use crate::profile::{BUILT_IN, Profile, known};

pub(super) fn explain(common: &Common, id: Option<&str>) -> Result<Answer, Failure> {
    let Some(id) = id else { return Ok(list()) };
    let knob = known("", id)?;
    let finding = knob.finding(&common.facts(), &knob.param.default_value());
    let lines = |items: Vec<&str>| if items.is_empty() { "nothing".to_owned() } else { items.join("\n            ") };
    let writes: Vec<&str> = knob.writes.iter().map(|w| w.pattern).collect();
    let profiles = profiles(knob);
    let text = format!(
        "{id} ({}, class {})\n\n  now:      {}{}\n  effect:   {}\n  why:      {}\n  risk:     {}\n  undo:     {}\n  source:   {}\n  values:   {}\n  profiles: {}\n  measure:  {}\n  reads:    {}\n  writes:   {}\n",
        knob.group,
        knob.class,
        finding.current,
        if finding.wanted.is_empty() { String::new() } else { format!(" (recommended: {})", finding.wanted) },
        knob.effect,
        knob.why,
        knob.risk,
        knob.undo,
        knob.source,
        knob.param.describe(),
        if profiles.is_empty() { "none".to_owned() } else { profiles.join(", ") },
        proof(knob),
        lines(knob.reads.to_vec()),
        lines(writes),
    );
    Ok(Answer { code: 0, text, json: document(knob, json!(finding)) })
}

fn proof(knob: &Knob) -> String {
    if knob.probes.is_empty() && knob.load.is_empty() {
        "nothing to measure".to_owned()
    } else if knob.probes.is_empty() {
        format!("needs {} (`coreline-tune prove` with `--scenario` or `--bench`)", knob.load)
    } else {
        format!("coreline-tune prove --knob {} ({})", knob.id, crate::prove::names(knob.probes))
    }
}

/// The built-in profiles that set a knob, with the value.
fn profiles(knob: &Knob) -> Vec<String> {
    let loaded = BUILT_IN.iter().filter_map(|(name, _)| Profile::load(name).ok());
    loaded.filter_map(|p| Some(format!("{} ({})", p.name, p.wishes.get(knob.id)?))).collect()
}

fn document(knob: &Knob, finding: Value) -> Value {
    let writes: Vec<Value> = knob.writes.iter().map(|w| json!({ "pattern": w.pattern, "raise_only": w.raise_only })).collect();
    json!({
        "id": knob.id, "group": knob.group, "class": knob.class, "effect": knob.effect, "why": knob.why, "risk": knob.risk,
        "undo": knob.undo, "source": knob.source, "takes": knob.param.describe(), "probes": knob.probes, "load": knob.load, "reads": knob.reads,
        "writes": writes, "profiles": profiles(knob), "finding": finding,
    })
}

fn list() -> Answer {
    let mut text = String::new();
    for group in GROUPS {
        text += &format!("{group}\n");
        for knob in ALL.iter().filter(|k| k.group == *group) {
            text += &format!("  {:<20} {:<7} {}\n", knob.id, knob.class, knob.effect);
        }
    }
    let knobs: Vec<Value> = ALL.iter().map(|k| document(k, Value::Null)).collect();
    Answer { code: 0, text, json: json!({ "knobs": knobs }) }
}
