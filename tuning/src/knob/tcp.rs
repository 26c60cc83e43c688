//! The backlogs, buffers and options of TCP.

use super::{Class, Direction, Knob, Look, Setting, Write};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

const ACCEPT_BACKLOG_PATH: &str = "/proc/sys/net/core/somaxconn";

/// The accept queue: how many connections may wait until a shard accepts them.
pub(super) const ACCEPT_BACKLOG: Knob = Knob {
    id: "accept_backlog",
    group: "network",
    class: Class::Auto,
    reads: &[ACCEPT_BACKLOG_PATH],
    writes: &[Write::plain(ACCEPT_BACKLOG_PATH).raising()],
    param: Param::Number { default: 4096, min: 128, max: 65535, unit: "connections" },
    effect: "connection attempts are dropped when many clients reconnect",
    why: "After a restart of the broker all clients reconnect within a second. If the queue is full, a client waits a second before it tries again.",
    risk: "None known: memory is used only while connections wait.",
    source: "kernel ip-sysctl, listen(2); tuned and perftune.",
    load: "thousands of clients that connect at the same time",
    look: |facts, wish| Look::number(facts, ACCEPT_BACKLOG_PATH, wish.number(), Direction::AtLeast),
    ..Knob::WRITES_NUMBER
};

const SYN_BACKLOG_PATH: &str = "/proc/sys/net/ipv4/tcp_max_syn_backlog";

/// The queue of half-open connections.
pub(super) const SYN_BACKLOG: Knob = Knob {
    id: "syn_backlog",
    group: "network",
    class: Class::Auto,
    reads: &[SYN_BACKLOG_PATH],
    writes: &[Write::plain(SYN_BACKLOG_PATH).raising()],
    param: Param::Number { default: 4096, min: 128, max: 65536, unit: "connections" },
    effect: "when many clients reconnect, connections are dropped or use SYN cookies",
    why: "Connections with SYN cookies have no window scaling, which limits throughput over long distances.",
    risk: "None known.",
    source: "kernel ip-sysctl; perftune.",
    load: "thousands of clients that connect at the same time",
    look: |facts, wish| Look::number(facts, SYN_BACKLOG_PATH, wish.number(), Direction::AtLeast),
    ..Knob::WRITES_NUMBER
};

/// How much memory all TCP sockets may use.
pub(super) const TCP_MEMORY: Knob = Knob {
    id: "tcp_memory",
    group: "network",
    class: Class::Check,
    reads: &["/proc/sys/net/ipv4/tcp_mem", "/proc/meminfo", "/@page_bytes"],
    writes: &[Write::plain("/proc/sys/net/ipv4/tcp_mem").spelled(Format::Words).raising()],
    effect: "with many slow consumers the kernel reduces TCP windows and then drops packets",
    why: "Three limits in pages. The kernel's defaults of about 4.6, 6.2 and 9.3 percent of memory are right for a broker.",
    risk: "Less memory for other purposes.",
    source: "kernel ip-sysctl; perftune.",
    load: "thousands of slow consumers",
    look: tcp_memory,
    ..Knob::WRITES_VALUE
};

fn tcp_memory(facts: &Facts, _: &Value) -> Look {
    const PATH: &str = "/proc/sys/net/ipv4/tcp_mem";
    let Some(memory) = facts.memory_bytes else { return Look::unseen("cannot be read") };
    let Some(marks) = facts.snapshot.get(PATH) else {
        return Look::inapplicable("not available in a network namespace: check it on the host");
    };
    let high = marks.split_whitespace().nth(2).and_then(|n| n.parse::<u64>().ok());
    let pages = memory / facts.page_bytes();
    let shown = |marks: u64| format!("up to {} MiB", marks.saturating_mul(facts.page_bytes()) >> 20);
    match high {
        None => Look::unseen(format!("{marks:?} does not have three limits")),
        Some(high) if high >= pages / 20 => Look::ok(shown(high)).wanting(">= 5 percent of memory"),
        Some(high) => {
            let wanted = format!("{} {} {}", pages * 45 / 1000, pages * 6 / 100, pages * 9 / 100);
            let settings = vec![Setting { path: PATH.to_owned(), wanted }];
            Look { settings, ..Look::off(shown(high), ">= 5 percent of memory") }
        }
    }
}

/// How large the buffers of one connection may become.
pub(super) const TCP_BUFFERS: Knob = Knob {
    id: "tcp_buffers",
    group: "network",
    class: Class::Check,
    reads: &["/proc/sys/net/ipv4/tcp_rmem", "/proc/sys/net/ipv4/tcp_wmem"],
    writes: &[
        Write::plain("/proc/sys/net/ipv4/tcp_rmem").spelled(Format::Words).raising(),
        Write::plain("/proc/sys/net/ipv4/tcp_wmem").spelled(Format::Words).raising(),
    ],
    param: Param::Number { default: 4194304, min: 65536, max: 1073741824, unit: "bytes" },
    effect: "a connection over a long distance is limited to one buffer per round trip",
    why: "Three sizes: minimum, initial, maximum. 4 MiB is enough for 1 Gbit/s at 32 ms; connections between regions need more, which `--round-trip-ms` works out.",
    risk: "More kernel memory for each slow connection.",
    source: "kernel ip-sysctl; tuned.",
    load: "much data on one connection over a network with latency",
    look: tcp_buffers,
    ..Knob::WRITES_VALUE
};

fn tcp_buffers(facts: &Facts, wish: &Value) -> Look {
    let mut settings = Vec::new();
    let mut seen = 0;
    for name in ["tcp_rmem", "tcp_wmem"] {
        let path = format!("/proc/sys/net/ipv4/{name}");
        let Some(now) = facts.snapshot.get(&path) else { continue };
        let sizes: Vec<u64> = now.split_whitespace().filter_map(|n| n.parse().ok()).collect();
        let [least, first, most] = sizes[..] else { return Look::unseen(format!("{name} {now:?} does not have three sizes")) };
        seen += 1;
        if most < wish.number() {
            settings.push((name.to_owned(), Setting { path, wanted: format!("{least} {first} {}", wish.number()) }));
        }
    }
    if seen == 0 {
        return Look::unseen("not available");
    }
    if settings.is_empty() {
        return Look::ok(format!("{} KiB or more", wish.number() >> 10));
    }
    Look::each(&facts.snapshot, Format::Words, settings, "not available")
}

const TCP_SLOW_START_PATH: &str = "/proc/sys/net/ipv4/tcp_slow_start_after_idle";

/// Whether a connection keeps its congestion window after a pause.
pub(super) const TCP_SLOW_START: Knob = Knob {
    id: "tcp_slow_start",
    group: "network",
    class: Class::Auto,
    reads: &[TCP_SLOW_START_PATH],
    writes: &[Write::plain(TCP_SLOW_START_PATH)],
    param: Param::Number { default: 0, min: 0, max: 0, unit: "(off)" },
    effect: "after a pause a consumer receives data as slowly as over a new connection",
    why: "Clients keep their connections and send in bursts; a small window after each pause costs several round trips.",
    risk: "Packet loss if the network became slower during the pause; TCP recovers from it.",
    source: "kernel ip-sysctl; RFC 2861; tuned throughput-performance.",
    load: "bursts after pauses over a network with latency",
    look: |facts, wish| Look::number(facts, TCP_SLOW_START_PATH, wish.number(), Direction::Exactly),
    ..Knob::WRITES_NUMBER
};

const TCP_NOTSENT_PATH: &str = "/proc/sys/net/ipv4/tcp_notsent_lowat";

/// How many unsent bytes a socket accepts.
pub(super) const TCP_NOTSENT: Knob = Knob {
    id: "tcp_notsent",
    group: "network",
    class: Class::OptIn,
    reads: &[TCP_NOTSENT_PATH],
    writes: &[Write::plain(TCP_NOTSENT_PATH)],
    param: Param::Number { default: 131072, min: 16384, max: 1073741824, unit: "bytes" },
    effect: "each slow consumer uses megabytes of kernel memory, and new responses wait for old ones",
    why: "With a low limit unsent data stays in the page cache, and the kernel buffers only data in flight.",
    risk: "More wake-ups for fast consumers: measure it.",
    source: "kernel ip-sysctl.",
    load: "consumers that are slower than the broker",
    look: |facts, wish| Look::number(facts, TCP_NOTSENT_PATH, wish.number(), Direction::AtMost),
    ..Knob::WRITES_NUMBER
};

const TCP_FASTOPEN_PATH: &str = "/proc/sys/net/ipv4/tcp_fastopen";

/// TCP Fast Open: data in the first packet of a connection.
pub(super) const TCP_FASTOPEN: Knob = Knob {
    id: "tcp_fastopen",
    group: "network",
    class: Class::OptIn,
    reads: &[TCP_FASTOPEN_PATH],
    writes: &[Write::plain(TCP_FASTOPEN_PATH)],
    param: Param::Number { default: 3, min: 0, max: 3, unit: "(bits: 1 client, 2 server)" },
    effect: "one more round trip for clients that reconnect often",
    why: "Kafka clients keep their connections, and few support it.",
    risk: "Some middleboxes drop such packets.",
    source: "kernel ip-sysctl; RFC 7413.",
    load: "clients that reconnect all the time",
    look: |facts, wish| Look::number(facts, TCP_FASTOPEN_PATH, wish.number(), Direction::Exactly),
    ..Knob::WRITES_NUMBER
};
