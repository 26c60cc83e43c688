//! What must hold on any host after a production profile: properties over generated hosts, against the kernel of `support`.
//!
//! `CORELINE_SEED=n` runs one host, `CORELINE_SEEDS=n` that many. The hosts know the true queue of each interrupt; the tuner sees names.

mod support;

use std::collections::{BTreeMap, BTreeSet};

use coreline_testkit::random::Random;
use coreline_tuning::facts::Facts;
use coreline_tuning::journal::Stamp;
use coreline_tuning::persist::{self, Service};
use coreline_tuning::plan::{Plan, plan};
use coreline_tuning::profile::Profile;
use coreline_tuning::snapshot::Snapshot;
use coreline_tuning::transaction::{apply, rollback};
use coreline_tuning::value::{cpu_list, mask_of};
use support::{Kernel, MemoryLog, cpus_of};

type Cpus = BTreeSet<usize>;

const SEEDS: u64 = 24;
const CPU: &str = "/sys/devices/system/cpu";
/// A driver, the name of an interrupt without traffic, and those of a queue, by the drivers' source. `P` stands for the port, `A` for
/// its address, `Q` for the queue, `+` for the next number and `#` for the queue's number plus their count.
const DRIVERS: [(&str, &str, &[&str]); 12] = [
    ("mlx5_core", "mlx5_async0@pci:{A}", &["mlx5_comp{Q}@pci:{A}"]),
    ("ixgbe", "{P}", &["{P}-TxRx-{Q}"]),
    ("igb", "{P}", &["{P}-rx-{Q}", "{P}-tx-{Q}"]),
    ("i40e", "i40e-{A}:fdir-TxRx-0", &["i40e-{P}-TxRx-{Q}"]),
    ("ice", "ice-{A}:ctrl-TxRx-0", &["ice-{P}-TxRx-{Q}"]),
    ("bnxt_en", "bnxt_qplib-creq@pci:{A}", &["{P}-TxRx-{Q}"]),
    ("ena", "ena-mgmnt@pci:{A}", &["{P}-Tx-Rx-{Q}"]),
    ("gve", "gve-mgmnt@pci:{A}", &["gve-ntfy-blk{Q}@pci:{A}", "gve-ntfy-blk{#}@pci:{A}"]),
    ("mana", "mana_hwc@pci:{A}", &["mana_q{Q}@pci:{A}"]),
    ("virtio_net", "{A}-config", &["{A}-input.{Q}", "{A}-output.{Q}"]),
    ("tg3", "{P}-0", &["{P}-txrx-{+}"]),
    (UNKNOWN, "new-config", &["new-{+}-of-{A}"]),
];
const UNKNOWN: &str = "new";

/// Where a card's interrupts are before the tuner runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Anywhere,
    OnOneCpu,
    /// Queue N on the Nth CPU of the host.
    Counted,
    /// The same on its node, as `cpumask_local_spread` does.
    Spread,
}

#[derive(Debug)]
struct Port {
    name: String,
    driver: &'static str,
    node: usize,
    /// The bond, or its own name.
    group: String,
    start: Start,
    /// The interrupts of each queue.
    queues: Vec<Vec<u32>>,
    control: u32,
}

struct Host {
    files: Snapshot,
    cores: Vec<Cpus>,
    nodes: Vec<Cpus>,
    online: Cpus,
    isolated: Cpus,
    reserved: Cpus,
    ports: Vec<Port>,
}

fn listed(cpus: &Cpus) -> String {
    cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
}

fn pick<T: Copy>(random: &mut Random, among: &[T]) -> T {
    among[random.below(among.len() as u64) as usize]
}

impl Host {
    fn of(seed: u64) -> Host {
        let random = &mut Random::new(seed);
        let mut host = Host::with_cpus(random, [2, 4, 8, 12, 32, 48, 96, 512][seed as usize % 8]);
        for card in 0..=random.below(2) {
            let (driver, node) = ((seed + 5 * card) as usize % DRIVERS.len(), random.below(host.nodes.len() as u64) as usize);
            let start = pick(random, &[Start::Anywhere, Start::OnOneCpu, Start::Counted, Start::Spread]);
            let (queues, ports) = (pick(random, &[2, 3, 8, 16, 40]), pick(random, &[1, 1, 2]));
            for _ in 0..ports {
                host.add_port(driver, node, queues, start, (ports > 1).then(|| format!("bond{card}")));
            }
        }
        host.files.insert("/proc/sys/net/core/rps_sock_flow_entries", "0");
        host.files.insert(format!("{CPU}/intel_pstate/min_perf_pct"), "20");
        host.files.insert(format!("{CPU}/intel_pstate/max_perf_pct"), pick(random, &["100", "85"]));
        host.files.insert("/sys/devices/virtual/workqueue/cpumask", mask_of(host.online.clone()));
        host
    }

    fn with_cpus(random: &mut Random, count: usize) -> Host {
        let threads = pick(random, &[1, 2, 2, 4]).min(count / 2);
        let cores = count / threads;
        let nodes = pick(random, &[1, 2, 2, 4]).min(cores);
        let (stride, side_by_side, interleaved) = (pick(random, &[1, 1, 2]), random.below(2) == 0, random.below(2) == 0);
        let number = |core: usize, thread: usize| stride * if side_by_side { core * threads + thread } else { thread * cores + core };
        let node_of = |core: usize| if interleaved { core % nodes } else { core * nodes / cores };
        let cores: Vec<Cpus> = (0..cores).map(|core| (0..threads).map(|thread| number(core, thread)).collect()).collect();
        let of_cores = |chosen: &dyn Fn(usize) -> bool| -> Cpus {
            cores.iter().enumerate().filter(|(core, _)| chosen(*core)).flat_map(|(_, cpus)| cpus.clone()).collect()
        };
        let nodes: Vec<Cpus> = (0..nodes).map(|node| of_cores(&|core| node_of(core) == node)).collect();
        let first = 1 + random.below(cores.len() as u64 - 1) as usize;
        let (online, upper) = (of_cores(&|_| true), of_cores(&|core| core >= first));
        let mut files = Snapshot::default();
        files.insert(format!("{CPU}/online"), listed(&online));
        for (node, cpus) in nodes.iter().enumerate() {
            files.insert(format!("/sys/devices/system/node/node{node}/cpulist"), listed(cpus));
        }
        for core in &cores {
            core.iter().for_each(|cpu| files.insert(format!("{CPU}/cpu{cpu}/topology/thread_siblings_list"), listed(core)));
        }
        let isolation = pick(random, &[None, None, Some("isolated"), Some("nohz_full")]);
        isolation.inspect(|file| files.insert(format!("{CPU}/{file}"), listed(&upper)));
        let reserved = if random.below(3) == 0 { upper.clone() } else { Cpus::new() };
        files.insert("/sys/fs/cgroup/coreline.slice/cpuset.cpus", listed(&reserved));
        Host { files, cores, nodes, online, isolated: isolation.map(|_| upper).unwrap_or_default(), reserved, ports: Vec::new() }
    }

    fn add_port(&mut self, driver: usize, node: usize, queues: usize, start: Start, bond: Option<String>) {
        let ((driver, control, forms), nth) = (DRIVERS[driver], self.ports.len());
        let (name, is_virtio) = (format!("ens{nth}"), driver == "virtio_net");
        let address = if is_virtio { format!("virtio{nth}") } else { format!("0000:41:00.{nth}") };
        let (dir, files) = (format!("/sys/class/net/{name}"), &mut self.files);
        files.insert(format!("{dir}/device@"), &address);
        files.insert(format!("{dir}/device/driver@"), driver);
        files.insert(format!("{dir}/operstate"), "up");
        bond.iter().for_each(|bond| files.insert(format!("{dir}/master@"), bond));
        for queue in 0..queues {
            for (side, file) in [("rx", "rps_cpus"), ("rx", "rps_flow_cnt"), ("tx", "xps_cpus"), ("tx", "tx_timeout")] {
                files.insert(format!("{dir}/queues/{side}-{queue}/{file}"), "0");
            }
        }
        // Downwards, so that the order of the numbers tells nothing.
        let mut number = 200 * (nth as u32 + 1);
        let mut request = |form: &str, queue: usize| {
            let numbers = [("{Q}", queue), ("{+}", queue + 1), ("{#}", queue + queues)];
            let action = numbers.iter().fold(form.to_owned(), |action, (mark, value)| action.replace(mark, &value.to_string()));
            let nth_of = |cpus: &Cpus| cpus.iter().copied().cycle().skip(queue).take(1).collect::<Cpus>();
            let cpus = match start {
                Start::Anywhere => self.online.clone(),
                Start::OnOneCpu => Cpus::from([0]),
                Start::Counted => nth_of(&self.online),
                Start::Spread => nth_of(&self.nodes[node]),
            };
            number -= 1;
            files.insert(format!("/sys/kernel/irq/{number}/actions"), action.replace("{P}", &name).replace("{A}", &address));
            files.insert(format!("/proc/irq/{number}/smp_affinity"), mask_of(cpus));
            files.insert(format!("/proc/irq/{number}/node"), node.to_string());
            // Those of a virtio device are its parent's.
            if !is_virtio {
                files.insert(format!("{dir}/device/msi_irqs/{number}"), "msix");
                files.insert(format!("{dir}/device/numa_node"), node.to_string());
            }
            number
        };
        let control = request(control, 0);
        let queues = (0..queues).map(|queue| forms.iter().map(|form| request(form, queue)).collect()).collect();
        self.ports.push(Port { group: bond.unwrap_or_else(|| name.clone()), name, driver, node, start, queues, control });
    }

    /// The CPUs that a port's interrupts may be moved to.
    fn open(&self, port: &Port) -> Cpus {
        &self.nodes[port.node] - &self.isolated
    }

    /// The ports that the tuner can know and place.
    fn placed(&self) -> impl Iterator<Item = &Port> {
        self.ports.iter().filter(|port| port.driver != UNKNOWN && !self.open(port).is_empty())
    }
}

fn profile() -> Profile {
    let mut profile = Profile::load("production-latency").expect("built in");
    for knob in ["net_rfs=100000", "workqueue_cpus"] {
        profile.add(knob).expect("known");
    }
    profile
}

fn plan_of(files: &Snapshot, profile: &Profile) -> Plan {
    plan(&Facts::of(files.clone(), "/data"), profile)
}

/// The host as a plan leaves it if the kernel takes each value.
fn tuned(host: &Host, profile: &Profile) -> Snapshot {
    let mut files = host.files.clone();
    plan_of(&host.files, profile).steps.into_iter().for_each(|step| files.insert(step.path, step.new));
    files
}

fn mask(files: &Snapshot, path: &str) -> Cpus {
    cpus_of(files.get(path).expect("generated")).into_iter().collect()
}

fn affinity(files: &Snapshot, interrupts: &[u32]) -> Cpus {
    interrupts.iter().flat_map(|number| mask(files, &format!("/proc/irq/{number}/smp_affinity"))).collect()
}

fn on_each_host(property: impl Fn(&Host)) {
    for seed in coreline_testkit::seeds::seeds(SEEDS) {
        let held = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| property(&Host::of(seed))));
        assert!(held.is_ok(), "repeat with: CORELINE_SEED={seed} cargo test -p coreline-tuning --test layout");
    }
}

/// Documentation/networking/scaling.rst: the queues' interrupts are to be spread over the CPUs.
#[test]
fn no_two_queues_share_a_cpu_while_one_of_the_node_is_free() {
    on_each_host(|host| {
        let after = tuned(host, &profile());
        let mut users: BTreeMap<usize, Vec<(&Port, bool)>> = BTreeMap::new();
        for port in host.placed() {
            for queue in &port.queues {
                let cpus = affinity(&after, queue);
                assert_eq!(cpus.len(), 1, "{port:?}: {queue:?} is on {cpus:?}");
                users.entry(*cpus.first().expect("one")).or_default().push((port, cpus != affinity(&host.files, queue)));
            }
        }
        for (cpu, queues) in &users {
            for (nth, (port, moved)) in queues.iter().enumerate() {
                // Separate cards that their drivers have spread stay, also beside each other.
                let shares = queues.iter().enumerate().any(|(other, (of, _))| other != nth && (*moved || of.group == port.group));
                let free = host.open(port).into_iter().find(|cpu| !users.contains_key(cpu));
                assert!(!shares || free.is_none(), "{port:?} shares CPU {cpu}, and {free:?} is free");
            }
        }
    });
}

#[test]
fn no_queue_leaves_its_node_or_is_moved_to_an_isolated_cpu() {
    on_each_host(|host| {
        let after = tuned(host, &profile());
        for port in host.placed() {
            for (number, queue) in port.queues.iter().enumerate() {
                let cpus = affinity(&after, queue);
                assert!(cpus.is_subset(&host.nodes[port.node]), "{port:?}: {queue:?} is on {cpus:?}");
                assert!(cpus == affinity(&host.files, queue) || cpus.is_disjoint(&host.isolated), "{port:?}: {cpus:?} is isolated");
                let steered = mask(&after, &format!("/sys/class/net/{}/queues/rx-{number}/rps_cpus", port.name));
                assert!(steered.is_subset(&host.open(port)) && steered.is_disjoint(&host.reserved), "{port:?}: RPS on {steered:?}");
                let senders = mask(&after, &format!("/sys/class/net/{}/queues/tx-{number}/xps_cpus", port.name));
                assert!(cpus.is_subset(&senders), "{port:?}: queue {number} completes on {cpus:?} what {senders:?} send");
            }
        }
    });
}

#[test]
fn what_the_driver_has_spread_or_nobody_can_tell_stays() {
    on_each_host(|host| {
        let after = tuned(host, &profile());
        let skipped = plan_of(&host.files, &profile()).skipped;
        for port in &host.ports {
            let is_placed = host.placed().any(|placed| placed.name == port.name);
            let stays = !is_placed || (port.start == Start::Spread && port.group == port.name);
            for interrupts in port.queues.iter().filter(|_| stays).chain([&vec![port.control]]) {
                assert_eq!(affinity(&after, interrupts), affinity(&host.files, interrupts), "{port:?}: {interrupts:?}");
            }
            assert!(is_placed || skipped.iter().any(|s| s.knob == "net_irq" && s.why.contains(&port.name)), "{port:?}: {skipped:?}");
        }
    });
}

#[test]
fn the_kernel_keeps_each_value_a_second_plan_is_empty_and_rollback_restores_all() {
    on_each_host(|host| {
        let (kernel, mut log) = (Kernel::of(&host.files), MemoryLog::default());
        let (before, first) = (kernel.normal(), plan_of(&host.files, &profile()));
        for step in first.steps.iter().filter(|step| step.format == coreline_tuning::value::Format::Mask) {
            assert!(cpus_of(&step.new).iter().all(|cpu| host.online.contains(cpu)), "{step:?}");
        }
        apply(&first, Stamp::default(), &mut kernel.clone(), &mut log).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(plan_of(&kernel.snapshot(), &profile()).steps, []);
        rollback(&log.journal(), &mut kernel.clone(), &mut log);
        assert!(kernel.normal() == before);
    });
}

#[test]
fn dedicated_interrupts_are_on_no_cpu_of_a_shard() {
    on_each_host(|host| {
        let mut dedicated = profile();
        dedicated.add("net_irq=dedicated").expect("known");
        let after = tuned(host, &dedicated);
        for port in host.placed() {
            let spare = if host.reserved.is_empty() { Cpus::new() } else { &host.open(port) - &host.reserved };
            for queue in &port.queues {
                let cpus = affinity(&after, queue);
                assert!(cpus.is_subset(&spare) || (spare.is_empty() && cpus == affinity(&host.files, queue)), "{port:?}: {cpus:?}");
            }
        }
    });
}

#[test]
fn the_kernel_line_isolates_whole_cores_that_the_unit_has() {
    on_each_host(|host| {
        let facts = Facts::of(host.files.clone(), "/data");
        let made = |cpus: Option<&str>| persist::make(&facts, &[], &profile(), &Stamp::default(), &Service { cpus, ..Service::default() });
        let line = made(None).command_line;
        assert!(!line.contains("isolcpus"), "the unit has no CPUs, so these would be idle: {line}");
        let Some((_, proposed)) = line.split_once("try --cpus ") else { return };
        let made = made(Some(proposed));
        let cpus: Cpus = cpu_list(proposed).expect("a list").into_iter().collect();
        assert!(cpus.is_subset(&host.online) && cpus != host.online, "{proposed}");
        assert!(host.cores.iter().all(|core| core.is_subset(&cpus) || core.is_disjoint(&cpus)), "{proposed}");
        assert!(made.command_line.starts_with(&format!("isolcpus=managed_irq,domain,{proposed} nohz_full={proposed} ")), "{made:?}");
        for part in [format!("\nCPUAffinity={proposed}\n"), format!(" --cpus {proposed} ")] {
            assert!(made.files.iter().any(|file| file.text.contains(&part)), "{part}: {made:?}");
        }
    });
}
