//! Which CPUs handle the packets of network devices.

use super::look::summary;
use super::{Class, DEVICE_TRAFFIC, Knob, Look, Setting, Write};
use crate::facts::Facts;
use crate::layout::{Layout, Left, Mode};
use crate::value::{Format, Param, Value, cpus_of_mask, mask_of};

/// Which CPUs handle the interrupts of network devices: one queue per CPU.
pub(super) const NET_IRQ: Knob = Knob {
    id: "net_irq",
    group: "network",
    class: Class::Auto,
    reads: &[
        "/proc/irq/*/smp_affinity",
        "/sys/kernel/irq/*/actions",
        "/run/irqbalance?",
        "/run/irqbalance.pid?",
        "/run/irqbalance/irqbalance.pid?",
    ],
    writes: &[Write::plain("/proc/irq/*/smp_affinity").spelled(Format::Mask)],
    param: Param::Word { default: "spread", choices: &["spread", "dedicated"] },
    effect: "few CPUs handle the packets of all connections while others are idle",
    why: "`spread` gives each queue a CPU of the card's NUMA node that is not isolated, the same for receiving and sending; what the \
          driver has spread over that node stays. `dedicated` uses only CPUs without shards (`--cpus`).",
    risk: "More load on other CPUs. Nothing is written while irqbalance runs and manages the interrupts (`irqbalance`).",
    source: "kernel genirq affinity; perftune (modes mq, sq, sq_split).",
    load: DEVICE_TRAFFIC,
    look: net_irq,
    ..Knob::WRITES_VALUE
};

fn net_irq(facts: &Facts, wish: &Value) -> Look {
    if !facts.network.iter().any(|nic| nic.is_multi_queue()) {
        return Look::inapplicable("no network device with several queues");
    }
    match facts.host_cpus.online.len() {
        0 => return Look::unseen("cannot tell which CPUs are online"),
        1 => return Look::inapplicable("one CPU"),
        _ => {}
    }
    let layout = Layout::decide(facts, Mode::of(Some(wish)));
    let (mut settings, mut left, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
    let mut placed = 0;
    for (nic, card) in facts.network.iter().zip(&layout.cards) {
        let name = &nic.name;
        let unnamed = nic.interrupts.iter().filter(|irq| irq.queue.is_none()).map(|irq| irq.action.clone());
        let unnamed = summary(&unnamed.collect::<Vec<_>>());
        match card.left {
            Some(Left::OneQueue) => {}
            Some(Left::Down) => left.push(format!("{name} is down and has no interrupts yet")),
            Some(Left::Shared) => left.push(format!("{name} shares the interrupts of another port")),
            Some(Left::NoCpu) => left.push(format!("{name} has no CPU on its node that may take interrupts")),
            Some(Left::Balanced) => left.push(format!("{name} is managed by irqbalance")),
            Some(Left::Unknown) if unnamed.is_empty() => unknown.push(format!("the interrupts of {name}'s queues were not found")),
            Some(Left::Unknown) => unknown.push(format!("the queues of {name}'s interrupts are unknown ({unnamed})")),
            None => {
                placed += card.queues.len();
                left.extend((!unnamed.is_empty()).then(|| format!("{name} has interrupts of no known queue ({unnamed})")));
            }
        }
        for queue in card.queues.iter().filter(|queue| queue.moves) {
            let setting =
                |number: &u32| Setting { path: format!("/proc/irq/{number}/smp_affinity"), wanted: mask_of(queue.cpus.iter().copied()) };
            settings.extend(queue.interrupts.iter().map(|number| (format!("{name} {number}"), setting(number))));
        }
    }
    let look = match placed {
        _ if !settings.is_empty() => Look::each(&facts.snapshot, Format::Mask, settings, "").wanting(SPREAD),
        _ if layout.cards.iter().any(|card| card.left == Some(Left::Balanced)) => {
            let look = Look::hint("irqbalance runs and would change it back", SPREAD);
            return look
                .by("exclude the network devices from irqbalance: coreline-tune explain irqbalance")
                .leaving([left, unknown].concat());
        }
        0 => Look::inapplicable("no interrupt is assigned"),
        _ => Look::ok(format!("{placed} queues are spread")).wanting(SPREAD),
    };
    look.leaving(left).doubting(unknown)
}

const SPREAD: &str = "one queue per CPU of the card's node";

/// Whether irqbalance is configured to ignore the interrupts of network devices.
pub(super) const IRQBALANCE: Knob = Knob {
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
    look: irqbalance,
    ..Knob::BASE
};

fn irqbalance(facts: &Facts, _: &Value) -> Look {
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

/// Receive packet steering: more CPUs for a device with fewer queues than CPUs.
pub(super) const NET_RPS: Knob = Knob {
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
    source: "kernel scaling.rst; perftune.",
    load: DEVICE_TRAFFIC,
    look: net_rps,
    ..Knob::WRITES_VALUE
};

fn net_rps(facts: &Facts, wish: &Value) -> Look {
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

/// Receive flow steering: packets are handled on the CPU of the shard that reads them.
pub(super) const NET_RFS: Knob = Knob {
    id: "net_rfs",
    group: "network",
    class: Class::Auto,
    reads: &[
        "/proc/sys/net/core/rps_sock_flow_entries",
        "/sys/class/net/*/queues/rx-*/rps_flow_cnt",
        "/sys/class/net/*/queues/rx-*/rps_cpus",
    ],
    writes: &[
        Write { rank: 0, ..Write::plain("/proc/sys/net/core/rps_sock_flow_entries").raising() },
        Write::plain("/sys/class/net/*/queues/rx-*/rps_flow_cnt").raising(),
    ],
    param: Param::Number { default: 32768, min: 1024, max: 1048576, unit: "connections" },
    effect: "a connection's packets are handled on one CPU and read on another",
    why: "The kernel remembers which CPU last read from a connection and handles its packets there.",
    risk: "Some memory for the table.",
    source: "kernel scaling.rst; perftune.",
    load: DEVICE_TRAFFIC,
    look: net_rfs,
    ..Knob::WRITES_VALUE
};

fn net_rfs(facts: &Facts, wish: &Value) -> Look {
    const TABLE: &str = "/proc/sys/net/core/rps_sock_flow_entries";
    let multi: Vec<_> = facts.network.iter().filter(|n| n.is_multi_queue()).collect();
    if multi.is_empty() {
        return Look::inapplicable("no network device with several queues");
    }
    // The table for all, then its part for each queue. The kernel rounds both up to a power of two.
    let entries = wish.number().next_power_of_two();
    let mut settings = vec![("table".to_owned(), Setting { path: TABLE.to_owned(), wanted: entries.to_string() })];
    for nic in multi {
        let each = (entries / nic.rx_queues as u64).max(1).next_power_of_two();
        for queue in 0..nic.rx_queues {
            let path = format!("/sys/class/net/{}/queues/rx-{queue}/rps_flow_cnt", nic.name);
            settings.push((format!("{} rx-{queue}", nic.name), Setting { path, wanted: each.to_string() }));
        }
    }
    if !settings.iter().any(|(_, s)| facts.snapshot.get(&s.path).is_some()) {
        return Look::inapplicable("not available");
    }
    settings.retain(|(_, s)| facts.snapshot.number(&s.path).is_some_and(|now| now < s.wanted.parse().unwrap_or(0)));
    if settings.is_empty() {
        return Look::ok(format!("{entries} entries or more"));
    }
    Look { wanted: format!(">= {entries} entries"), ..Look::each(&facts.snapshot, Format::Plain, settings, "") }
}

/// Accelerated receive flow steering: the device puts a connection's packets into the queue of the CPU that reads them.
pub(super) const NET_ARFS: Knob = Knob {
    id: "net_arfs",
    group: "network",
    class: Class::Auto,
    reads: &["/@ethtool/*/features/rx-ntuple-filter"],
    writes: &[Write::plain("/@ethtool/*/features/rx-ntuple-filter")],
    param: Param::Word { default: "without-reset", choices: &["without-reset", "with-reset"] },
    effect: "packets arrive on one CPU and are passed to the one that reads them",
    why: "Together with `net_rfs` the device puts the packets of a connection directly into the queue of the right CPU. Devices \
          whose driver has no aRFS are left alone: the filter would reset ixgbe and i40e for nothing.",
    risk: "One filter in the device for each connection; if its table is full, the kernel passes the packets. `with-reset` interrupts the link of bnxt_en.",
    source: "kernel scaling.rst (aRFS); ethtool netlink; perftune (ethtool -K ntuple on).",
    load: DEVICE_TRAFFIC,
    look: net_arfs,
    ..Knob::WRITES_VALUE
};

/// The drivers that have `ndo_rx_flow_steer` in Linux 6.12 and switch the filter on while the link stays up.
const WITHOUT_RESET: [&str; 10] = ["enic", "hns3", "ice", "mlx4_core", "mlx4_en", "mlx5_core", "qede", "sfc", "sfc_ef100", "sfc_siena"];
/// It has it too, but closes the device and opens it again.
const WITH_RESET: &str = "bnxt_en";

fn net_arfs(facts: &Facts, wish: &Value) -> Look {
    let (mut settings, mut left) = (Vec::new(), Vec::new());
    for nic in facts.network.iter().filter(|n| n.is_multi_queue()) {
        let path = format!("/@ethtool/{}/features/rx-ntuple-filter", nic.name);
        let Some(now) = facts.snapshot.get(&path) else { continue };
        let driver = nic.driver.as_deref().unwrap_or("unknown");
        if WITHOUT_RESET.contains(&driver) || (driver == WITH_RESET && (now == "1" || wish.word() == "with-reset")) {
            settings.push((nic.name.clone(), Setting { path, wanted: "1".to_owned() }));
        } else if driver == WITH_RESET {
            left.push(format!("{} would be reset (net_arfs=with-reset allows that)", nic.name));
        } else {
            left.push(format!("{} has the driver {driver}, which is not known to have aRFS", nic.name));
        }
    }
    Look::each(&facts.snapshot, Format::Plain, settings, "no device with several queues supports it").leaving(left)
}

/// Transmit packet steering: which CPUs use which send queue.
pub(super) const NET_XPS: Knob = Knob {
    id: "net_xps",
    group: "network",
    class: Class::Auto,
    reads: &["/sys/class/net/*/queues/tx-*/xps_cpus", "/sys/class/net/*/queues/tx-*/tx_timeout"],
    writes: &[Write::plain("/sys/class/net/*/queues/tx-*/xps_cpus").spelled(Format::Mask)],
    effect: "shards share send queues and wait for locks",
    why: "Each CPU uses the queue whose interrupt it handles and shares it with as few others as possible.",
    risk: "None known. Nothing is written if the driver has already configured it.",
    source: "kernel scaling.rst; perftune.",
    load: DEVICE_TRAFFIC,
    look: net_xps,
    ..Knob::WRITES_VALUE
};

fn net_xps(facts: &Facts, _: &Value) -> Look {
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
