//! Whether irqbalance is configured to ignore the interrupts of network devices.

use super::{Class, Knob, Look};
use crate::facts::Facts;
use crate::layout::Left;
use crate::value::Value;

pub(super) const KNOB: Knob = Knob {
    id: "irqbalance",
    group: "network",
    class: Class::OptIn,
    reads: &[
        "/run/irqbalance?",
        "/run/irqbalance.pid?",
        "/run/irqbalance/irqbalance.pid?",
        "/etc/systemd/system/irqbalance.service.d/50-coreline-tune.conf?",
        "/etc/default/irqbalance",
        "/etc/sysconfig/irqbalance",
        "/sys/class/net/*/device@",
    ],
    effect: "irqbalance may change the interrupts that `net_irq` has assigned, every ten seconds",
    why: "`persist` writes a drop-in for its unit (/etc/systemd/system/irqbalance.service.d/50-coreline-tune.conf) that excludes the drivers of \
          the network devices (--banmod) and keeps the existing options. It sets IRQBALANCE_ARGS and OPTIONS, because distributions use \
          different names. `apply` checks the interrupts again after 30 s.",
    risk: "Other devices with the same driver are not balanced either (with virtio also disks, whose interrupts the kernel assigns anyway).",
    undo: "`coreline-tune persist --remove --out /` and `systemctl restart irqbalance`.",
    source: "irqbalance(1).",
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    if !facts.runs_irqbalance() {
        return Look::inapplicable("irqbalance does not run");
    }
    if !facts.network.iter().any(crate::facts::Nic::is_multi_queue) {
        return Look::inapplicable("no network device with several queues");
    }
    if facts.layout.cards.iter().all(|card| card.left.is_some_and(|left| left != Left::Balanced)) {
        return Look::inapplicable("net_irq assigns no interrupts");
    }
    if facts.layout.cards.iter().all(|card| card.left != Some(Left::Balanced)) {
        return Look::ok("configured to ignore the network devices");
    }
    Look::off("irqbalance manages the interrupts of the network devices", "network devices excluded").by(
        "coreline-tune persist --out /, then systemctl daemon-reload && systemctl restart irqbalance; or systemctl disable --now irqbalance",
    )
}
