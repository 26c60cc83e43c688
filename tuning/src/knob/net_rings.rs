//! Size of the receive ring of a network device, in packets.

use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

pub(super) const KNOB: Knob = Knob {
    id: "net_rings",
    group: "network",
    class: Class::OptIn,
    reads: &["/@ethtool/*/rings/rx", "/@ethtool/*/rings/rx_max"],
    writes: &[Write::plain("/@ethtool/*/rings/rx").raising()],
    param: Param::Number { default: 4096, min: 64, max: 16384, unit: "packets" },
    effect: "the device drops packets in a burst",
    why: "A longer ring holds a burst while the CPU is busy; a shorter one uses the cache better.",
    risk: "Some drivers interrupt the link for a moment. A long ring can hide overload.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "ethtool netlink; tuned [net], perftune (channels).",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
    let now = facts.snapshot.matching("/@ethtool/*/rings/rx");
    let settings = now.filter_map(|(path, entry)| {
        let most = facts.snapshot.number(&format!("{path}_max"))?;
        // Drivers round to a power of two, or to a multiple of one.
        let wanted = wish.number().next_power_of_two().min(most);
        let low = entry.text.parse::<u64>().is_ok_and(|n| n < wanted);
        low.then(|| (crate::facts::part(path, 2).to_owned(), Setting { path: path.to_owned(), wanted: wanted.to_string() }))
    });
    let settings: Vec<_> = settings.collect();
    if settings.is_empty() && facts.snapshot.matching("/@ethtool/*/rings/rx").next().is_some() {
        return Look::ok("as many as wanted or as the device supports");
    }
    Look::each(&facts.snapshot, Format::Plain, settings, "no device reports it")
}
