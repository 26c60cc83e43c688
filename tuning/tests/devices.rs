//! Stacked disks, links, names that change and files that cannot be read, on small trees of files.

mod support;

use std::path::Path;
use std::process::Command;

const RULES: &str = "etc/udev/rules.d/90-coreline-tune.rules";
const UNIT: &str = "etc/systemd/system/coreline-tune.service";

/// Eight CPUs and a card with two queues.
const CARD: &str = "/sys/devices/system/cpu/online = 0-7
/sys/class/net/eth0/device@ = 0000:05:00.0
/sys/class/net/eth0/device/driver@ = ixgbe
/sys/class/net/eth0/queues/rx-0/rps_cpus = 0
/sys/class/net/eth0/queues/rx-1/rps_cpus = 0
/sys/kernel/irq/60/actions = eth0-TxRx-0
/sys/kernel/irq/61/actions = eth0-TxRx-1
/proc/irq/60/smp_affinity = ff
/proc/irq/61/smp_affinity = ff
/@ethtool/eth0/features/rx-ntuple-filter = 0
";

/// ext4 without barriers at /mnt/a-b, on a mapped device on RAID on partitions of an SSD and a rotating disk.
const STACK: &str = "/proc/self/mountinfo = 1 0 8:33 / / rw - ext4 /dev/sdc1 rw\\n2 1 253:1 / /mnt/a-b rw - ext4 /dev/root rw,barrier=0
/sys/block/dm-0/dm/name = swap
/sys/block/dm-0/queue/read_ahead_kb = 128
/sys/block/dm-1/dev = 253:1
/sys/block/dm-1/dm/name = data
/sys/block/dm-1/queue/read_ahead_kb = 128
/sys/block/dm-1/slaves/md0p1? = present
/sys/block/md0/queue/read_ahead_kb = 128
/sys/block/md0/slaves/sda1? = present
/sys/block/md0/slaves/sdb1? = present
/sys/block/sda/queue/rotational = 0
/sys/block/sda/queue/scheduler = none [bfq]
/sys/block/sda/queue/nr_requests = 64
/sys/block/sda/mq/0/nr_tags = 32
/sys/block/sda/queue/write_cache = write through
/sys/block/sdb/queue/rotational = 1
/sys/block/sdb/queue/read_ahead_kb = 128
/sys/block/sdb/queue/write_cache = write back
";

struct Tree(tempfile::TempDir);

impl Tree {
    fn of(recording: &str) -> Tree {
        let dir = support::folder();
        support::plant_text(dir.path(), recording);
        Tree(dir)
    }

    fn root(&self) -> &Path {
        self.0.path()
    }

    fn text(&self, path: &str) -> String {
        std::fs::read_to_string(self.root().join(path)).unwrap_or_default()
    }

    /// The exit code and all that was printed. `persist` installs into the tree.
    fn tune(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-tune"));
        command.args(arguments).arg("--root").arg(self.root()).current_dir(self.root());
        if arguments[0] == "persist" {
            command.arg("--out").arg(self.root());
        }
        let ran = command.output().expect("runs");
        (ran.status.code().unwrap_or(-1), String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned())
    }
}

#[test]
fn the_device_of_the_data_directory_is_found_behind_links_and_layers() {
    let tree = Tree::of(STACK);
    std::os::unix::fs::symlink("mnt/a-b/100% data", tree.root().join("link")).expect("link");
    let (_, said) = tree.tune(&["plan", "--data-dir", "link", "--with", "disk_read_ahead=1001", "--with", "disk_nr_requests"]);
    assert!(said.contains("/dm-1/queue/read_ahead_kb: 128 -> 1004") && !said.contains("dm-0"), "{said}");
    assert!(said.contains("/sda/queue/nr_requests: 64 -> 32"), "without a scheduler the tags are the limit: {said}");
    let warns =
        || tree.tune(&["check", "--data-dir", "link"]).1.contains("advice  mount_options        /mnt/a-b is mounted with barrier=0");
    assert!(warns());
    std::fs::write(tree.root().join("sys/block/sdb/queue/write_cache"), "write through\n").expect("write");
    assert!(!warns(), "no disk below has a cache to flush");
}

#[test]
fn rules_match_what_a_device_is_and_the_unit_has_all_options() {
    let tree = Tree::of(&format!("{CARD}{STACK}"));
    let (code, said) = tree.tune(&["persist", "--profile", "production-throughput", "--data-dir", "mnt/a-b/100% data", "--cpus", "4, 5-7"]);
    assert_eq!(code, 0, "{said}");
    let rules = tree.text(RULES);
    for rule in [
        r#"KERNEL=="sd[a-z]*", ATTR{queue/rotational}=="0", ATTR{queue/scheduler}="none""#,
        r#"KERNEL=="sd[a-z]*", ATTR{queue/rotational}=="1", ATTR{queue/read_ahead_kb}=="128", ATTR{queue/read_ahead_kb}="4096""#,
        r#"KERNEL=="dm-*", ATTR{dm/name}=="data", ATTR{queue/read_ahead_kb}="4096""#,
        r#"ACTION=="add|move|change", SUBSYSTEM=="net", KERNELS=="0000:05:00.0", ATTR{queues/rx-1/rps_cpus}="f""#,
    ] {
        assert!(rules.contains(rule), "{rule} is not in {rules}");
    }
    let unit = tree.text(UNIT);
    for line in
        [r#" --cpus 4-7 --data-dir "/mnt/a-b/100%% data" --yes"#, r" network-online.target mnt-a\x2db.mount", "Wants=network-online.target"]
    {
        assert!(unit.contains(&format!("{line}\n")), "{line} is not in {unit}");
    }
}

#[test]
fn a_second_persist_removes_what_the_first_one_no_longer_needs() {
    let tree = Tree::of(&format!("{CARD}/run/irqbalance? = present\n/lib/systemd/system/coreline.service = [Unit]\n"));
    let present = || coreline_tuning::persist::present(tree.root().to_str().expect("UTF-8")).len();
    assert_eq!((tree.tune(&["persist", "--cpus", "4-7"]).0, present()), (0, 7));
    let (_, said) = tree.tune(&["plan", "--with", "net_irq=dedicated"]);
    let words = said.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.starts_with("node 0: CPUs 0-7 shards 4-7 kernel 0-3 isolated - interrupts of eth0 0-1 "),
        "the unit's CPUs count: {said}"
    );
    assert!(said.contains("left alone: net_arfs (eth0 has the driver ixgbe"), "{said}");
    let (code, said) = tree.tune(&["persist", "--with", "net_irq=dedicated"]);
    assert!(code == 2 && said.contains("--cpus, such as 2-7") && present() == 7, "{said}");
    let (_, said) = tree.tune(&["persist", "--without", "net_irq"]);
    assert!(said.contains("systemctl restart irqbalance") && present() == 4, "{said}");
}

#[test]
fn queues_that_have_divided_the_cpus_stay_and_a_cpuset_leaves_room_for_dedicated_ones() {
    let divided = "/proc/irq/60/smp_affinity = 0f\n/proc/irq/61/smp_affinity = f0\n/sys/fs/cgroup/cpuset.cpus.effective = 0-5\n";
    let tree = Tree::of(&format!("{CARD}{divided}"));
    let (code, said) = tree.tune(&["plan", "--only", "--with", "net_irq"]);
    assert!(code == 0 && said.contains("already set: net_irq"), "{said}");
    let (_, said) = tree.tune(&["plan", "--only", "--with", "net_irq=dedicated"]);
    assert!(said.contains("/60/smp_affinity: f -> 40") && said.contains("/61/smp_affinity: f0 -> 80"), "{said}");
}

#[test]
fn a_card_without_a_node_avoids_the_cpus_that_another_needs() {
    let second = CARD.replace("eth0", "eth1").replace("irq/6", "irq/7").replace("05:00", "06:00");
    let nodes = "/sys/class/net/eth1/device/numa_node = 0\n/sys/devices/system/node/node1/cpulist = 2-7\n";
    let (_, said) = Tree::of(&format!("{CARD}{second}{nodes}")).tune(&["plan", "--only", "--with", "net_irq"]);
    let words = said.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("- interrupts of eth1 0-1 node 1:") && words.contains("- interrupts of eth0 2-3 "), "{said}");
}

#[test]
fn a_file_that_cannot_be_read_fails_the_commands_that_depend_on_it() {
    for broken in ["sys/kernel/irq/61/actions", "sys/devices/system/cpu/online", "sys/class/net/eth0/queues"] {
        let tree = Tree::of(CARD);
        let path = tree.root().join(broken);
        std::fs::rename(&path, tree.root().join("gone")).expect("moved");
        std::os::unix::fs::symlink(&path, &path).expect("a link to itself");
        for command in [&["plan"][..], &["apply", "--yes"], &["persist"]] {
            let (code, said) = tree.tune(command);
            assert!(code == 2 && said.contains(broken.trim_end_matches("eth0/queues")), "{command:?}: {said}");
        }
        assert_eq!((tree.text("proc/irq/60/smp_affinity"), tree.text(UNIT)), ("ff\n".to_owned(), String::new()));
        assert!(tree.tune(&["check"]).1.contains("?       net_irq"), "{broken}");
        assert_eq!(tree.tune(&["plan", "--only", "--with", "swappiness"]).0, 0);
    }
}
