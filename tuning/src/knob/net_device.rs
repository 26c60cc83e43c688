//! The queues, offloads and polling of network devices.

use super::{Class, DEVICE_TRAFFIC, Knob, Look, Setting, Write};
use crate::facts::{Facts, part};
use crate::value::{Format, Param, Value};

/// How many queues a network device uses.
pub(super) const NET_CHANNELS: Knob = Knob {
    id: "net_channels",
    group: "network",
    class: Class::OptIn,
    reads: &["/@ethtool/*/channels/combined", "/@ethtool/*/channels/combined_max"],
    writes: &[Write::plain("/@ethtool/*/channels/combined").raising()],
    param: Param::Number { default: 64, min: 1, max: 256, unit: "queues" },
    effect: "connections share the enabled queues",
    why: "With one queue per CPU each CPU serves its own connections; more queues only cost memory.",
    risk: "Some drivers interrupt the link for a moment: do not change it while clients are connected.",
    source: "ethtool netlink; tuned [net], perftune (channels).",
    load: DEVICE_TRAFFIC,
    look: net_channels,
    ..Knob::WRITES_VALUE
};

fn net_channels(facts: &Facts, wish: &Value) -> Look {
    raise_up_to_max(facts, "/@ethtool/*/channels/combined", |device| {
        let card = facts.layout.cards.iter().find(|card| card.name == device);
        wish.number().min(card.map_or(facts.layout.kernel.len(), |card| card.choice.len()) as u64)
    })
}

/// Raises a number of each device to what is wanted for that device, or to the limit in the setting's `_max`.
fn raise_up_to_max(facts: &Facts, pattern: &str, wanted_for: impl Fn(&str) -> u64) -> Look {
    let settings = facts.snapshot.matching(pattern).filter_map(|(path, entry)| {
        let device = part(path, 2);
        let wanted = wanted_for(device).min(facts.snapshot.number(&format!("{path}_max"))?);
        let low = entry.text.parse::<u64>().is_ok_and(|n| n < wanted);
        low.then(|| (device.to_owned(), Setting { path: path.to_owned(), wanted: wanted.to_string() }))
    });
    let settings: Vec<_> = settings.collect();
    if settings.is_empty() && facts.snapshot.matching(pattern).next().is_some() {
        return Look::ok("as many as wanted or as the device supports");
    }
    Look::each(&facts.snapshot, Format::Plain, settings, "no device reports it")
}

/// Size of the receive ring of a network device, in packets.
pub(super) const NET_RINGS: Knob = Knob {
    id: "net_rings",
    group: "network",
    class: Class::OptIn,
    reads: &["/@ethtool/*/rings/rx", "/@ethtool/*/rings/rx_max"],
    writes: &[Write::plain("/@ethtool/*/rings/rx").raising()],
    param: Param::Number { default: 4096, min: 64, max: 16384, unit: "packets" },
    effect: "the device drops packets in a burst",
    why: "A longer ring holds a burst while the CPU is busy; a shorter one uses the cache better.",
    risk: "Some drivers interrupt the link for a moment. A long ring can hide overload.",
    source: "ethtool netlink; tuned [net], perftune (channels).",
    load: DEVICE_TRAFFIC,
    look: net_rings,
    ..Knob::WRITES_VALUE
};

fn net_rings(facts: &Facts, wish: &Value) -> Look {
    // Drivers round to a power of two, or to a multiple of one.
    raise_up_to_max(facts, "/@ethtool/*/rings/rx", |_| wish.number().next_power_of_two())
}

/// How long a network device delays an interrupt.
pub(super) const NET_COALESCING: Knob = Knob {
    id: "net_coalescing",
    group: "network",
    class: Class::OptIn,
    reads: &["/@ethtool/*/coalesce/rx_usecs", "/@ethtool/*/coalesce/adaptive_rx"],
    writes: &[Write { rank: 0, ..Write::plain("/@ethtool/*/coalesce/adaptive_rx") }, Write::plain("/@ethtool/*/coalesce/rx_usecs")],
    param: Param::Number { default: 8, min: 0, max: 1000, unit: "us" },
    effect: "the device delays packets by tens of microseconds",
    why: "A short fixed delay gives steady latency; adaptive coalescing reacts late to each change of load.",
    risk: "More interrupts and CPU time under load: measure it.",
    source: "ethtool netlink; tuned [net].",
    load: DEVICE_TRAFFIC,
    look: net_coalescing,
    ..Knob::WRITES_VALUE
};

fn net_coalescing(facts: &Facts, wish: &Value) -> Look {
    let adaptive = facts.snapshot.matching("/@ethtool/*/coalesce/adaptive_rx").map(|(path, _)| (path, "0".to_owned()));
    let usecs = facts.snapshot.matching("/@ethtool/*/coalesce/rx_usecs").filter_map(|(path, now)| {
        let driver = facts.snapshot.get(&format!("/sys/class/net/{}/device/driver@", part(path, 2)));
        // These count in steps of two.
        let wanted = if matches!(driver, Some("i40e" | "iavf" | "ice")) { wish.number() & !1 } else { wish.number() };
        // A shorter delay stays.
        now.text.parse::<u64>().is_ok_and(|now| now > wanted).then(|| (path, wanted.to_string()))
    });
    let settings = adaptive.chain(usecs).map(|(path, wanted)| (part(path, 2).to_owned(), Setting { path: path.to_owned(), wanted }));
    Look::each(&facts.snapshot, Format::Plain, settings, "no device reports it")
}

/// Offloads of the network device: segmentation when sending, merging of packets when receiving.
pub(super) const NET_OFFLOADS: Knob = Knob {
    id: "net_offloads",
    group: "network",
    class: Class::OptIn,
    reads: &[
        "/@ethtool/*/features/rx-gro",
        "/@ethtool/*/features/rx-lro",
        "/@ethtool/*/features/tx-generic-segmentation",
        "/@ethtool/*/features/tx-tcp-segmentation",
    ],
    writes: &[
        Write::plain("/@ethtool/*/features/rx-gro"),
        Write::plain("/@ethtool/*/features/rx-lro"),
        Write::plain("/@ethtool/*/features/tx-generic-segmentation"),
        Write::plain("/@ethtool/*/features/tx-tcp-segmentation"),
    ],
    effect: "the CPU splits and merges packets itself (GRO, segmentation off), or the device delays them (LRO on)",
    why: "With segmentation in the device a large response is sent in one step. GRO merges packets that have already arrived. LRO waits for more \
          packets and breaks forwarding.",
    risk: "Some drivers have faulty offloads, and hosts that forward packets may need them off: measure it.",
    source: "kernel segmentation-offloads; ethtool netlink (-K); tuned [net] features.",
    load: DEVICE_TRAFFIC,
    look: net_offloads,
    ..Knob::WRITES_VALUE
};

fn net_offloads(facts: &Facts, _: &Value) -> Look {
    // `ethtool` reports only features that the device can switch.
    let wants = |name: &str| match name {
        "rx-lro" => Some("0"),
        "rx-gro" | "tx-generic-segmentation" | "tx-tcp-segmentation" => Some("1"),
        _ => None,
    };
    let settings = facts.snapshot.matching("/@ethtool/*/features/*").filter_map(|(path, _)| {
        let (device, name) = (part(path, 2), part(path, 4));
        Some((format!("{device} {name}"), Setting { path: path.to_owned(), wanted: wants(name)?.to_owned() }))
    });
    let look = Look::each(&facts.snapshot, Format::Plain, settings, "no device reports it");
    Look { wanted: if look.wanted.is_empty() { String::new() } else { "GRO and segmentation on, LRO off".to_owned() }, ..look }
}

/// How long the kernel polls a quiet network device before it enables interrupts again.
pub(super) const NAPI_DEFER: Knob = Knob {
    id: "napi_defer",
    group: "network",
    class: Class::OptIn,
    reads: &["/sys/class/net/*/napi_defer_hard_irqs", "/sys/class/net/*/gro_flush_timeout", "/sys/class/net/*/device@"],
    writes: &[
        Write::plain("/sys/class/net/*/gro_flush_timeout"),
        Write { rank: 2, ..Write::plain("/sys/class/net/*/napi_defer_hard_irqs") },
    ],
    param: Param::Number { default: 20, min: 1, max: 1000, unit: "us" },
    effect: "under load each batch of packets interrupts a shard",
    why: "The kernel polls by timer, so there are few interrupts; packets wait at most for the timeout.",
    risk: "The first packet after a pause may wait for the timeout.",
    source: "kernel napi documentation.",
    load: DEVICE_TRAFFIC,
    look: napi_defer,
    ..Knob::WRITES_VALUE
};

fn napi_defer(facts: &Facts, wish: &Value) -> Look {
    let settings = facts.network.iter().flat_map(|nic| {
        let of = |file: &str, wanted: u64| {
            (format!("{} {file}", nic.name), Setting { path: format!("/sys/class/net/{}/{file}", nic.name), wanted: wanted.to_string() })
        };
        [of("gro_flush_timeout", wish.number() * 1000), of("napi_defer_hard_irqs", 2)]
    });
    Look::each(&facts.snapshot, Format::Plain, settings, "no network device")
}

/// Packet handling in separate kernel threads.
pub(super) const NAPI_THREADED: Knob = Knob {
    id: "napi_threaded",
    group: "network",
    class: Class::OptIn,
    reads: &["/sys/class/net/*/threaded", "/sys/class/net/*/device@"],
    writes: &[Write::plain("/sys/class/net/*/threaded")],
    effect: "packet handling interrupts the running program",
    why: "The scheduler can place separate threads on other CPUs; useful if some CPUs are reserved for the network.",
    risk: "One wake-up per batch of packets: slower without reserved CPUs.",
    source: "kernel napi documentation.",
    load: DEVICE_TRAFFIC,
    look: napi_threaded,
    ..Knob::WRITES_VALUE
};

fn napi_threaded(facts: &Facts, _: &Value) -> Look {
    let settings = facts
        .network
        .iter()
        .map(|nic| (nic.name.clone(), Setting { path: format!("/sys/class/net/{}/threaded", nic.name), wanted: "1".to_owned() }));
    Look::each(&facts.snapshot, Format::Plain, settings, "no network device")
}

/// How long a reader polls for packets before it sleeps. Has no effect on the broker: io_uring polls only for rings that register for it
/// (NAPI), and the broker's rings do not, because no measurement has shown a gain.
pub(super) const BUSY_POLL: Knob = Knob {
    id: "busy_poll",
    group: "network",
    class: Class::OptIn,
    reads: &["/proc/sys/net/core/busy_poll", "/proc/sys/net/core/busy_read"],
    writes: &[Write::plain("/proc/sys/net/core/busy_poll"), Write::plain("/proc/sys/net/core/busy_read")],
    param: Param::Number { default: 50, min: 1, max: 1000, unit: "us" },
    effect: "none for the broker, which uses io_uring; programs that use poll or epoll sleep between messages",
    why: "Saves other programs on the host about ten microseconds per message, if a CPU is free for polling.",
    risk: "Costs CPU time while waiting; the broker also polls the device once more when a socket is empty.",
    source: "kernel net sysctl; io_uring_register_napi(3); tuned.",
    load: DEVICE_TRAFFIC,
    look: busy_poll,
    ..Knob::WRITES_VALUE
};

fn busy_poll(facts: &Facts, wish: &Value) -> Look {
    let settings = ["busy_poll", "busy_read"]
        .map(|name| (name.to_owned(), Setting { path: format!("/proc/sys/net/core/{name}"), wanted: wish.number().to_string() }));
    Look::each(&facts.snapshot, Format::Plain, settings, "not available in a network namespace: check it on the host")
}
