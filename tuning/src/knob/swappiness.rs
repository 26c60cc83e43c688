//! How early the kernel swaps.

use super::{Class, Direction, Knob, Look, Write};
use crate::facts::Facts;
use crate::value::{Param, Value};

pub(super) const KNOB: Knob = Knob {
    id: "swappiness",
    group: "memory",
    class: Class::Auto,
    reads: &["/proc/sys/vm/swappiness", "/proc/swaps"],
    writes: &[Write::plain("/proc/sys/vm/swappiness")],
    param: Param::Number { default: 1, min: 0, max: 200, unit: "" },
    effect: "a shard waits for the disk when it needs memory that was swapped out",
    why: "Matters only with swap. No swap for the broker's unit (MemorySwapMax=0, which `persist` writes) is better still.",
    risk: "Idle memory of other programs stays in RAM.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel vm sysctl; tuned.",
    load: "programs that need more memory than the host has",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
    let look = Look::number(facts, "/proc/sys/vm/swappiness", wish.number(), Direction::AtMost);
    match facts.swap_active {
        Some(false) if look.settings.is_empty() => Look::ok("no swap").wanting("<= 1, or no swap"),
        // No fault today, and written all the same: swap may be switched on after `apply`, also later in the same boot.
        Some(false) => Look { settings: look.settings, ..Look::hint(format!("{}, but no swap", look.current), look.wanted) },
        _ => look,
    }
}
