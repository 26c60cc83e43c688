//! How many requests for a disk the kernel queues.

use super::{Class, Knob, Look, Setting, Write};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

pub(super) const KNOB: Knob = Knob {
    id: "disk_nr_requests",
    group: "disk",
    class: Class::OptIn,
    reads: &["/sys/block/*/queue/nr_requests"],
    writes: &[Write::plain("/sys/block/*/queue/nr_requests")],
    param: Param::Number { default: 256, min: 4, max: 4096, unit: "requests" },
    effect: "with a short queue programs wait to submit requests; with a long one a flush waits for many writes",
    why: "The best value depends on the disk: measure both directions.",
    risk: "Higher tail latency with a longer queue.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel queue-sysfs.",
    load: "many concurrent disk requests",
    look,
    ..Knob::BASE
};

/// Longest queue of a scheduler (`MAX_SCHED_RQ`).
const SCHEDULED_MAX: u64 = 2048;

fn look(facts: &Facts, wish: &Value) -> Look {
    let settings = facts.disks.iter().filter(|disk| disk.is_fast()).map(|disk| {
        let most = match facts.snapshot.choice(&disk.attribute("scheduler")) {
            // The kernel refuses more than the device has tags.
            Some("none") => facts.snapshot.number(&format!("/sys/block/{}/mq/0/nr_tags", disk.name)).unwrap_or(u64::MAX),
            _ => SCHEDULED_MAX,
        };
        (disk.name.clone(), Setting { path: disk.attribute("nr_requests"), wanted: wish.number().min(most).to_string() })
    });
    Look::each(&facts.snapshot, Format::Plain, settings, "no fast disk found")
}
