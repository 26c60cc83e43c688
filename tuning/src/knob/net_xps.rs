//! Transmit packet steering: which CPUs use which send queue.

use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::layout::Layout;
use crate::value::{Format, Value, mask_of};

pub(super) const KNOB: Knob = Knob {
    id: "net_xps",
    group: "network",
    class: Class::Auto,
    reads: &["/sys/class/net/*/queues/tx-*/xps_cpus", "/sys/class/net/*/queues/tx-*/tx_timeout"],
    writes: &[Write::plain("/sys/class/net/*/queues/tx-*/xps_cpus").spelled(Format::Mask)],
    effect: "shards share send queues and wait for locks",
    why: "Each CPU uses the queue whose interrupt it handles and shares it with as few others as possible.",
    risk: "None known. Nothing is written if the driver has already configured it.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel scaling.rst; perftune.",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, _: &Value) -> Look {
    let (mut settings, mut left, mut configured) = (Vec::new(), Vec::new(), false);
    for (nic, card) in facts.network.iter().zip(&facts.layout.cards).filter(|(nic, _)| nic.tx_queues > 1) {
        let path = |queue: usize| format!("/sys/class/net/{}/queues/tx-{queue}/xps_cpus", nic.name);
        let masks: Vec<String> = (0..nic.tx_queues).map_while(|q| Some(Format::Mask.normal(facts.snapshot.get(&path(q))?))).collect();
        if masks.iter().any(|mask| mask != "0") {
            configured = true;
        } else if nic.is_down() {
            // Its driver may configure it when the link comes up, and its interrupts are not known before.
            left.push(format!("{} is down", nic.name));
        } else {
            for (queue, cpus) in Layout::senders(&facts.host_cpus, card, masks.len()).into_iter().enumerate() {
                settings.push((format!("{} tx-{queue}", nic.name), Setting { path: path(queue), wanted: mask_of(cpus) }));
            }
        }
    }
    if settings.is_empty() && configured {
        return Look::ok("already configured").leaving(left);
    }
    Look::each(&facts.snapshot, Format::Mask, settings, "no network device with several send queues").leaving(left)
}
