//! How many queues a network device uses.

use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

pub(super) const KNOB: Knob = Knob {
    id: "net_channels",
    group: "network",
    class: Class::OptIn,
    reads: &["/@ethtool/*/channels/combined", "/@ethtool/*/channels/combined_max"],
    writes: &[Write::plain("/@ethtool/*/channels/combined").raising()],
    param: Param::Number { default: 64, min: 1, max: 256, unit: "queues" },
    effect: "connections share the enabled queues",
    why: "With one queue per CPU each CPU serves its own connections; more queues only cost memory.",
    risk: "Some drivers interrupt the link for a moment: do not change it while clients are connected.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "ethtool netlink; tuned [net], perftune (channels).",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
    let now = facts.snapshot.matching("/@ethtool/*/channels/combined");
    let settings = now.filter_map(|(path, entry)| {
        let most = facts.snapshot.number(&format!("{path}_max"))?;
        let card = facts.layout.cards.iter().find(|card| card.name == crate::facts::part(path, 2));
        let cpus = card.map_or(facts.layout.kernel.len(), |card| card.choice.len());
        let wanted = wish.number().min(most).min(cpus as u64);
        let low = entry.text.parse::<u64>().is_ok_and(|n| n < wanted);
        low.then(|| (crate::facts::part(path, 2).to_owned(), Setting { path: path.to_owned(), wanted: wanted.to_string() }))
    });
    let settings: Vec<_> = settings.collect();
    if settings.is_empty() && facts.snapshot.matching("/@ethtool/*/channels/combined").next().is_some() {
        return Look::ok("as many as wanted or as the device supports");
    }
    Look::each(&facts.snapshot, Format::Plain, settings, "no device reports it")
}
