//! Latency and throughput of the disk, which only a measurement shows.

use super::{Class, Knob, Look, ProbeKind};
use crate::facts::Facts;
use crate::value::Value;

pub(super) const KNOB: Knob = Knob {
    id: "io_properties",
    group: "disk",
    class: Class::Check,
    reads: &["/sys/block/*/queue/rotational"],
    effect: "the cost of a flush on this disk is unknown",
    why: "Each durable acknowledgement takes at least one write and flush. `prove --baseline` measures it, with large and small reads and \
          writes. The broker needs no configuration for it: it measures its journal at start-up.",
    source: "measured with `coreline-tune prove --baseline`.",
    probes: &[ProbeKind::WriteFlush, ProbeKind::SequentialDisk, ProbeKind::RandomDisk],
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    if facts.disks.is_empty() {
        return Look::inapplicable("no disk found");
    }
    Look::ok("not measured by this command").by(format!("coreline-tune prove --baseline --probe-ms 3000 --dir {}", facts.data_dir))
}
