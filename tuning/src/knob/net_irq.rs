//! Which CPUs handle the interrupts of network devices: one queue per CPU.

use super::look::summary;
use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::layout::{Layout, Left, Mode};
use crate::value::{Format, Param, Value, mask_of};

pub(super) const KNOB: Knob = Knob {
    id: "net_irq",
    group: "network",
    class: Class::Auto,
    reads: &["/proc/irq/*/smp_affinity", "/sys/kernel/irq/*/actions", "/run/irqbalance?", "/run/irqbalance.pid?", "/run/irqbalance/irqbalance.pid?"],
    writes: &[Write::plain("/proc/irq/*/smp_affinity").spelled(Format::Mask)],
    param: Param::Word { default: "spread", choices: &["spread", "dedicated"] },
    effect: "few CPUs handle the packets of all connections while others are idle",
    why: "`spread` gives each queue a CPU of the card's NUMA node that is not isolated, the same for receiving and sending; what the \
          driver has spread over that node stays. `dedicated` uses only CPUs without shards (`--cpus`).",
    risk: "More load on other CPUs. Nothing is written while irqbalance runs and manages the interrupts (`irqbalance`).",
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel genirq affinity; perftune (modes mq, sq, sq_split).",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

fn look(facts: &Facts, wish: &Value) -> Look {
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
            let setting = |number: &u32| Setting { path: format!("/proc/irq/{number}/smp_affinity"), wanted: mask_of(queue.cpus.iter().copied()) };
            settings.extend(queue.interrupts.iter().map(|number| (format!("{name} {number}"), setting(number))));
        }
    }
    let look = match placed {
        _ if !settings.is_empty() => Look::each(&facts.snapshot, Format::Mask, settings, "").wanting(WANTED),
        _ if layout.cards.iter().any(|card| card.left == Some(Left::Balanced)) => {
            let look = Look::hint("irqbalance runs and would change it back", WANTED);
            return look.by("exclude the network devices from irqbalance: coreline-tune explain irqbalance").leaving([left, unknown].concat());
        }
        0 => Look::inapplicable("no interrupt is assigned"),
        _ => Look::ok(format!("{placed} queues are spread")).wanting(WANTED),
    };
    look.leaving(left).doubting(unknown)
}

const WANTED: &str = "one queue per CPU of the card's node";
