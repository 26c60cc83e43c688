//! Whether the probes can show the effect of a knob. If not, the knob is reported instead of measured.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::sys::stat::{major, minor};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::bench::Bench;
use crate::facts::Facts;
use crate::knob::{DEVICE_TRAFFIC, Knob};
use crate::plan::Step;
use crate::proc::mounts::mount_of;

/// Most layers of devices (LVM on RAID on a partition).
const DEPTH_MAX: usize = 8;

/// Why the probes cannot show the effect of these steps, and what could; `None` if they can. `disks` are the disks of the probes' file.
/// Pure.
pub fn unseen(knob: &Knob, steps: &[Step], outside: Option<&Bench>, disks: Option<&[String]>) -> Option<String> {
    match outside {
        Some(bench) if knob.load == DEVICE_TRAFFIC => {
            let target = bench.target_on_this_host()?;
            return Some(format!("it needs {DEVICE_TRAFFIC}, but the scenario's target is on this host ({target})"));
        }
        Some(_) => return None,
        None if knob.probes.is_empty() => return Some(format!("it needs {}: use --scenario or --bench", knob.load)),
        None => {}
    }
    let turned: Vec<&str> = steps.iter().filter_map(|step| step.path.strip_prefix("/sys/block/")?.split('/').next()).collect();
    let disks = disks?;
    if turned.is_empty() || turned.iter().any(|disk| disks.iter().any(|below| below == disk)) {
        return None;
    }
    let place = if disks.is_empty() { "in memory".to_owned() } else { format!("on {}", disks.join(", ")) };
    Some(format!("the file of the probes is {place}, not on {}: choose a directory there with --dir", turned.join(", ")))
}

/// The disks of a directory, as named below `/sys/block`: empty for a file system in memory, `None` if unknown.
pub(crate) fn disks_below(dir: &Path, facts: &Facts) -> Option<Vec<String>> {
    let device = fs::metadata(dir).ok()?.dev();
    let device = if major(device) > 0 {
        device
    } else if statfs(dir).is_ok_and(|fs| fs.filesystem_type() == TMPFS_MAGIC) {
        return Some(Vec::new());
    } else {
        // Btrfs has its own device number; the mount has the device.
        let dir = fs::canonicalize(dir).ok()?;
        let mount = mount_of(&facts.mounts, dir.to_str()?)?;
        fs::metadata(&mount.device).ok().map(|device| device.rdev()).filter(|device| *device > 0)?
    };
    let mut disks = Vec::new();
    add_disks(&format!("/sys/dev/block/{}:{}", major(device), minor(device)), DEPTH_MAX, &mut disks)?;
    Some(disks)
}

/// Adds the disk of a device, and all devices below it.
fn add_disks(device: &str, depth: usize, disks: &mut Vec<String>) -> Option<()> {
    // Such as /sys/devices/pci0000:00/.../block/sda/sda1.
    let real = fs::canonicalize(device).ok()?;
    let mut names = real.iter().skip_while(|name| *name != "block").skip(1);
    let disk = names.next()?.to_str()?.to_owned();
    let parts: Vec<_> = fs::read_dir(format!("/sys/block/{disk}/slaves")).into_iter().flatten().flatten().collect();
    disks.push(disk);
    if depth == 0 {
        return Some(());
    }
    parts.iter().try_for_each(|part| add_disks(part.path().to_str()?, depth - 1, disks))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::knob::{ALL, find};
    use crate::plan::plan;
    use crate::profile::Profile;
    use crate::snapshot::Snapshot;

    #[test]
    fn what_no_probe_sees_is_not_measured_unless_load_comes_from_outside() {
        let facts = Facts::of(Snapshot::parse("/sys/block/nvme0n1/queue/scheduler = none [bfq]\n").expect("parses"), "/data");
        let plan = plan(&facts, &Profile::automatic());
        let why = |id: &str, outside: Option<&Bench>, disks: Option<&[String]>| {
            unseen(find(id).expect("known"), &plan.steps, outside, disks).unwrap_or_else(|| "seen".to_owned())
        };
        let disks = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(why("cpu_governor", None, None), "seen");
        assert!(why("napi_defer", None, None).contains("with another host over a network device: use --scenario or --bench"));
        assert!(why("stat_interval", None, None).contains("it needs a broker under load"));
        assert_eq!(why("disk_scheduler", None, Some(&disks(&["nvme0n1"]))), "seen");
        assert!(why("disk_scheduler", None, Some(&disks(&["sda"]))).contains("is on sda, not on nvme0n1"));
        assert!(why("disk_scheduler", None, Some(&[])).contains("is in memory"));
        for (arguments, seen) in [
            ("latency", false),
            ("latency --target coreline --duration 10", false),
            ("latency --target 127.0.0.1:9092", false),
            ("latency --target=localhost:9092", false),
            ("latency --target [::1]:9092", false),
            ("latency --target broker-7:9092", true),
            ("latency --target 10.0.0.7:9092", true),
        ] {
            assert_eq!(why("napi_defer", Some(&Bench::scenario(arguments)), None) == "seen", seen, "{arguments}");
            assert_eq!(why("stat_interval", Some(&Bench::scenario(arguments)), None), "seen");
        }
        assert_eq!(why("napi_defer", Some(&Bench::command("ssh client ./load", vec![])), None), "seen", "who knows what it does");
        assert!(ALL.iter().filter(|knob| knob.load == DEVICE_TRAFFIC).count() >= 12);
    }

    #[test]
    fn the_disk_below_a_folder_is_one_that_there_is() {
        let facts = Facts::read(&crate::sysfs::Root::at("/"));
        let all = disks_below(Path::new("/"), &facts).unwrap_or_default();
        assert!(all.iter().all(|disk| Path::new("/sys/block").join(disk).exists()), "{all:?}");
        assert_eq!(disks_below(Path::new("/no/such"), &facts), None);
    }
}
