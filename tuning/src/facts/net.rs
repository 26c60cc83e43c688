//! Network devices that have a driver: their queues and their interrupts. Pure.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{last, part, queue_names};
use crate::snapshot::Snapshot;

/// Paths that are read for each device.
pub(crate) const READS: &[&str] = &[
    "/@netdev/*/*",
    "/proc/irq/*/node",
    "/proc/irq/*/smp_affinity",
    "/sys/class/net/*/device/driver@",
    "/sys/class/net/*/device@",
    "/sys/class/net/*/device/msi_irqs/*",
    "/sys/class/net/*/device/numa_node",
    "/sys/class/net/*/ifindex",
    "/sys/class/net/*/master@",
    "/sys/class/net/*/bonding/slaves",
    "/sys/class/net/*/mtu",
    "/sys/class/net/*/operstate",
    "/sys/class/net/*/queues/rx-*/rps_cpus",
    "/sys/class/net/*/queues/tx-*/tx_timeout",
    "/sys/class/net/*/speed",
    "/sys/kernel/irq/*/actions",
];

/// An interrupt of a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Interrupt {
    /// Its number.
    pub number: u32,
    /// Its name.
    pub action: String,
    /// The queue that it serves, if the kernel or its name tells.
    pub queue: Option<usize>,
    /// The mask of its CPUs, in the kernel's format.
    pub affinity: String,
    /// The kernel assigns it; the mask cannot be written.
    pub managed: bool,
}

/// A network device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Nic {
    /// Its name.
    pub name: String,
    /// Its driver.
    pub driver: Option<String>,
    /// Up, down or unknown.
    pub state: Option<String>,
    /// Mb/s, if the driver reports it.
    pub speed_mbit: Option<u64>,
    /// NUMA node; -1 on hosts with one node.
    pub numa_node: Option<i64>,
    /// The bond, team or bridge that it is a port of.
    pub master: Option<String>,
    /// Receive queues.
    pub rx_queues: usize,
    /// Send queues.
    pub tx_queues: usize,
    /// Rings, coalescing and channels as ethtool knows them, such as `rings/rx`.
    pub ethtool: BTreeMap<String, String>,
    /// Its interrupts, except those that are known to carry no traffic.
    pub interrupts: Vec<Interrupt>,
}

impl Nic {
    /// More than one receive queue, so that load can be spread.
    pub(crate) fn is_multi_queue(&self) -> bool {
        self.rx_queues > 1
    }

    /// True if the link is not up. Most drivers have no interrupts for their queues then.
    pub fn is_down(&self) -> bool {
        self.state.as_deref().is_some_and(|state| !matches!(state, "up" | "unknown"))
    }
}

pub(super) fn nics(snapshot: &Snapshot) -> Vec<Nic> {
    let actions =
        snapshot.matching("/sys/kernel/irq/*/actions").filter_map(|(path, e)| Some((part(path, 4).parse().ok()?, e.text.as_str())));
    let actions: BTreeMap<u32, &str> = actions.filter(|(_, action)| !action.is_empty()).collect();
    let devices: Vec<(&str, &str)> =
        snapshot.matching("/sys/class/net/*/device@").map(|(path, e)| (part(path, 4), e.text.as_str())).collect();
    let with_interrupts = |(name, device): &(&str, &str)| {
        let mut nic = nic(snapshot, name);
        let other_ports: Vec<&str> = devices.iter().filter(|(port, of)| of == device && port != name).map(|(port, _)| *port).collect();
        nic.interrupts = interrupts(snapshot, &nic, device, &other_ports, &actions);
        // A virtio device has no node of its own, but its interrupts have that of its slot.
        let of_interrupt = || snapshot.get(&format!("/proc/irq/{}/node", nic.interrupts.first()?.number))?.parse().ok();
        nic.numa_node = nic.numa_node.or_else(of_interrupt);
        nic
    };
    devices.iter().map(with_interrupts).collect()
}

fn nic(snapshot: &Snapshot, name: &str) -> Nic {
    let dir = format!("/sys/class/net/{name}");
    let text = |file: &str| snapshot.get(&format!("{dir}/{file}")).map(str::to_owned);
    let prefix = format!("/@ethtool/{name}/");
    let bond = || snapshot.matching("/sys/class/net/*/bonding/slaves").find(|(_, e)| e.text.split_whitespace().any(|port| port == name));
    Nic {
        name: name.to_owned(),
        driver: text("device/driver@"),
        state: text("operstate"),
        // -1 for a link that is down.
        speed_mbit: text("speed").and_then(|s| s.parse().ok()),
        numa_node: text("device/numa_node").and_then(|s| s.parse().ok()),
        master: text("master@").or_else(|| bond().map(|(path, _)| part(path, 4).to_owned())),
        rx_queues: snapshot.matching(&format!("{dir}/queues/rx-*/rps_cpus")).count(),
        tx_queues: snapshot.matching(&format!("{dir}/queues/tx-*/tx_timeout")).count(),
        ethtool: snapshot
            .matching(&format!("{prefix}*/*"))
            .filter_map(|(path, e)| Some((path.strip_prefix(&prefix)?.to_owned(), e.text.clone())))
            .collect(),
        interrupts: Vec::new(),
    }
}

/// An interrupt belongs to a port if the kernel says so, or if it is in the device's MSI list and not named after another port. Only
/// without such a list does the name alone count, because an interrupt keeps its name when the port is renamed.
fn interrupts(snapshot: &Snapshot, nic: &Nic, device: &str, other_ports: &[&str], actions: &BTreeMap<u32, &str>) -> Vec<Interrupt> {
    let reported = reported_queues(snapshot, &nic.name);
    let list = format!("/sys/class/net/{}/device/msi_irqs/*", nic.name);
    let listed: Vec<u32> = snapshot.matching(&list).filter_map(|(path, _)| last(path).parse().ok()).collect();
    let is_own = |number: &u32, action: &str| match listed.is_empty() {
        true => names(action, &nic.name) || names(action, device),
        false => listed.contains(number) && !other_ports.iter().any(|port| names(action, port)),
    };
    let own = actions.iter().filter(|(number, action)| reported.contains_key(number) || is_own(number, action));
    let (numbers, actions): (Vec<u32>, Vec<&str>) = own.unzip();
    let described = queue_names::Device { driver: nic.driver.as_deref().unwrap_or(""), rx_queues: nic.rx_queues, actions: &actions };
    let mut found = Vec::new();
    for (number, action) in numbers.into_iter().zip(actions.iter().copied()) {
        let queue = reported.get(&number).copied().or_else(|| queue_names::queue(action, &described));
        if queue.is_none() && (action == nic.name || queue_names::is_control(action)) {
            continue;
        }
        let affinity = snapshot.entry(&format!("/proc/irq/{number}/smp_affinity"));
        found.push(Interrupt {
            number,
            action: action.to_owned(),
            queue,
            affinity: affinity.map(|e| e.text.clone()).unwrap_or_default(),
            managed: affinity.is_some_and(|e| e.read_only),
        });
    }
    found
}

/// The lowest queue of each interrupt that the kernel reports.
fn reported_queues(snapshot: &Snapshot, nic: &str) -> BTreeMap<u32, usize> {
    let mut queues = BTreeMap::new();
    for (path, entry) in snapshot.matching(&format!("/@netdev/{nic}/*")) {
        let queue = last(path).split_once('-').and_then(|(_, queue)| queue.parse::<usize>().ok());
        let (Some(queue), Ok(number)) = (queue, entry.text.parse()) else { continue };
        let lowest = queues.entry(number).or_insert(queue);
        *lowest = queue.min(*lowest);
    }
    queues
}

/// `eth1-TxRx-0` and `i40e-eth1-TxRx-0` are of `eth1` and not of `eth`.
fn names(action: &str, device: &str) -> bool {
    let begins = |text: &str| text.strip_prefix(device).is_some_and(|rest| rest.starts_with('-'));
    !device.is_empty() && (begins(action) || action.split_once('-').is_some_and(|(_, rest)| begins(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupts_are_found_by_list_and_by_name() {
        let snapshot = Snapshot::parse(
            "/sys/class/net/eth0/device@ = virtio2\n/sys/class/net/eth0/queues/rx-0/rps_cpus = 0\n/sys/class/net/eth0/speed = -1\n\
             /sys/kernel/irq/37/actions = virtio2-config\n/sys/kernel/irq/38/actions = virtio2-input.0\n/proc/irq/38/smp_affinity [ro] = 3\n\
             /sys/kernel/irq/39/actions = virtio21-input.0\n/sys/class/net/lo/mtu = 65536\n\
             /sys/class/net/ens1/device@ = 0000:3b:00.0\n/sys/kernel/irq/90/actions = mlx5_comp0@pci:0000:3b:00.0\n\
             /sys/class/net/ens1/device/msi_irqs/90 = msix\n/@ethtool/ens1/rings/rx = 1024\n",
        )
        .expect("parses");
        let found = nics(&snapshot);
        assert_eq!(found.iter().map(|n| n.name.as_str()).collect::<Vec<_>>(), ["ens1", "eth0"], "lo has no device");
        assert_eq!(found[0].interrupts.iter().map(|i| i.number).collect::<Vec<_>>(), [90]);
        assert_eq!(found[0].ethtool.get("rings/rx").map(String::as_str), Some("1024"));
        assert_eq!(found[1].interrupts.iter().map(|i| (i.number, i.managed)).collect::<Vec<_>>(), [(38, true)]);
        assert_eq!((found[1].rx_queues, found[1].speed_mbit, found[1].is_multi_queue()), (1, None, false));
    }

    #[test]
    fn the_kernel_overrides_names_and_ports_of_one_device_are_told_apart() {
        let mut snapshot = Snapshot::default();
        for (port, device) in [("a", "0000:01:00.0"), ("b", "0000:01:00.0"), ("eth0", "0000:02:00.0")] {
            snapshot.insert(format!("/sys/class/net/{port}/device@"), device);
        }
        // `a` was called eth0 when it requested 11.
        for (number, action, ports) in
            [(10, "a-rx-0", "a b"), (11, "eth0-rx-1", "a b"), (12, "b-rx-0", "a b"), (20, "mlx4-9@0:2.0", "eth0")]
        {
            snapshot.insert(format!("/sys/kernel/irq/{number}/actions"), action);
            ports.split(' ').for_each(|port| snapshot.insert(format!("/sys/class/net/{port}/device/msi_irqs/{number}"), "msix"));
        }
        snapshot.insert("/@netdev/a/rx-5", "10");
        snapshot.insert("/@netdev/eth0/rx-2", "20");
        let found = nics(&snapshot);
        let queues = |at: usize| found[at].interrupts.iter().map(|i| (i.number, i.queue)).collect::<Vec<_>>();
        assert_eq!(queues(0), [(10, Some(5)), (11, Some(1))]);
        assert_eq!(queues(2), [(20, Some(2))]);
    }
}
