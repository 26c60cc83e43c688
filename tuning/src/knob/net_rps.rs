//! Receive packet steering: more CPUs for a device with fewer queues than CPUs.

use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::value::{Format, Param, Value, cpus_of_mask, mask_of};

pub(super) const KNOB: Knob = Knob {
    id: "net_rps",
    group: "network",
    class: Class::Auto,
    reads: &["/sys/class/net/*/queues/rx-*/rps_cpus"],
    writes: &[Write::plain("/sys/class/net/*/queues/rx-*/rps_cpus").spelled(Format::Mask)],
    param: Param::Word { default: "multi-queue", choices: &["multi-queue", "all"] },
    effect: "only as many CPUs handle packets as the device has queues",
    why: "The kernel spreads the packets by a hash of the connection over the CPUs of the card's node that are neither isolated nor \
          reserved. `multi-queue` does this for devices with several queues, `all` also for devices with one, which mostly belong to \
          small hosts where one CPU is enough.",
    risk: "An additional interrupt for each batch of packets; measure `all` before you use it.",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel scaling.rst; perftune.",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
    let mut settings = Vec::new();
    for (nic, card) in facts.network.iter().zip(&facts.layout.cards) {
        if nic.rx_queues >= card.steering.len() || !(nic.is_multi_queue() || wish.word() == "all") {
            continue;
        }
        for queue in 0..nic.rx_queues {
            let path = format!("/sys/class/net/{}/queues/rx-{queue}/rps_cpus", nic.name);
            // A choice among these CPUs that somebody has made stays.
            let chosen = facts.snapshot.get(&path).and_then(cpus_of_mask).filter(|now| !now.is_empty() && now.is_subset(&card.steering));
            let wanted = mask_of(chosen.unwrap_or_else(|| card.steering.clone()));
            settings.push((format!("{} rx-{queue}", nic.name), Setting { path, wanted }));
        }
    }
    Look::each(&facts.snapshot, Format::Mask, settings, "no device with several queues but fewer queues than CPUs for its packets")
}
