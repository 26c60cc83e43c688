//! How long a network device delays an interrupt.

use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

pub(super) const KNOB: Knob = Knob {
    id: "net_coalescing",
    group: "network",
    class: Class::OptIn,
    reads: &["/@ethtool/*/coalesce/rx_usecs", "/@ethtool/*/coalesce/adaptive_rx"],
    writes: &[Write { rank: 0, ..Write::plain("/@ethtool/*/coalesce/adaptive_rx") }, Write::plain("/@ethtool/*/coalesce/rx_usecs")],
    param: Param::Number { default: 8, min: 0, max: 1000, unit: "us" },
    effect: "the device delays packets by tens of microseconds",
    why: "A short fixed delay gives steady latency; adaptive coalescing reacts late to each change of load.",
    risk: "More interrupts and CPU time under load: measure it.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "ethtool netlink; tuned [net].",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
    let adaptive = facts.snapshot.matching("/@ethtool/*/coalesce/adaptive_rx").map(|(path, _)| (path, "0".to_owned()));
    let usecs = facts.snapshot.matching("/@ethtool/*/coalesce/rx_usecs").filter_map(|(path, now)| {
        let driver = facts.snapshot.get(&format!("/sys/class/net/{}/device/driver@", crate::facts::part(path, 2)));
        // These count in steps of two.
        let wanted = if matches!(driver, Some("i40e" | "iavf" | "ice")) { wish.number() & !1 } else { wish.number() };
        // A shorter delay stays.
        now.text.parse::<u64>().is_ok_and(|now| now > wanted).then(|| (path, wanted.to_string()))
    });
    let settings = adaptive.chain(usecs).map(|(path, wanted)| (crate::facts::part(path, 2).to_owned(), Setting { path: path.to_owned(), wanted }));
    Look::each(&facts.snapshot, Format::Plain, settings, "no device reports it")
}
