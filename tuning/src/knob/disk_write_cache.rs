//! Whether the kernel flushes the cache of a disk: never changed.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::value::Value;

pub(super) const KNOB: Knob = Knob {
    id: "disk_write_cache",
    group: "disk",
    class: Class::Never,
    reads: &["/sys/block/*/queue/write_cache", "/sys/block/*/queue/fua"],
    effect: "none: the flushes keep acknowledged data safe",
    why: "With `write through` the kernel sends no flushes. If the disk loses its cache in a power cut, acknowledged data is lost.",
    risk: "Data loss, unless the disk has a power-safe cache and reports it wrongly, which a program cannot detect.",
    source: "kernel queue-sysfs.",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    if let Some(option) = facts.dropped_flushes() {
        return Look::off(format!("no flush reaches the cache: the file system has {option}"), "flushes").by("coreline-tune explain mount_options");
    }
    let caches: Vec<String> = facts.disks.iter().filter_map(|d| Some(format!("{}: {}", d.name, d.queue.get("write_cache")?))).collect();
    if caches.is_empty() { Look::inapplicable("no disk found") } else { Look::ok(caches.join(", ")).wanting("as the disk reports it") }
}
