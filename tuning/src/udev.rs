//! The udev rules of `persist`, which give a device its settings when it appears. Pure.
//!
//! Names such as `sda`, `dm-0` and `eth0` follow the order in which devices answer, so a rule matches what the device is instead.

use std::collections::BTreeSet;

use crate::facts::{DiskKind, Facts};
use crate::plan::Step;

/// The rules for the steps that concern disks and network devices.
pub(crate) fn rules(facts: &Facts, steps: &[Step]) -> String {
    // Queue lengths come after the scheduler that would reset them.
    let rules: BTreeSet<(u8, String)> = steps.iter().filter_map(|step| Some((step.rank, rule(facts, step)?))).collect();
    rules.into_iter().map(|(_, rule)| rule).collect()
}

fn rule(facts: &Facts, step: &Step) -> Option<String> {
    let (matches, attribute) = if let Some(rest) = step.path.strip_prefix("/sys/block/") {
        let (device, attribute) = rest.split_once('/')?;
        // Partitions have no queue of their own.
        let kind = "ACTION==\"add|change\", SUBSYSTEM==\"block\", ENV{DEVTYPE}==\"disk\"";
        let disks = match stacked(facts, device) {
            Some(one) => one,
            // udev cannot compare numbers, and another disk of the kind may have a higher one.
            None if step.raise_only => format!("{}, ATTR{{{attribute}}}==\"{}\"", kind_of_disk(facts, device)?, step.old),
            None => kind_of_disk(facts, device)?,
        };
        (format!("{kind}, {disks}"), attribute)
    } else {
        // XPS follows the interrupts, which a card does not have before its link is up.
        let rest = step.path.strip_prefix("/sys/class/net/").filter(|_| step.knob != "net_xps")?;
        let (device, attribute) = rest.split_once('/')?;
        // A card that udev renames has its final name only at `move`.
        (format!("ACTION==\"add|move|change\", SUBSYSTEM==\"net\", {}", card(facts, device)?), attribute)
    };
    Some(format!("# {}\n{matches}, ATTR{{{attribute}}}=\"{}\"\n", step.knob, step.new))
}

/// A mapped device by its name, a RAID by its UUID.
fn stacked(facts: &Facts, device: &str) -> Option<String> {
    [("dm-*", "dm/name"), ("md*", "md/uuid")].into_iter().find_map(|(names, attribute)| {
        let identity = literal(facts.snapshot.get(&format!("/sys/block/{device}/{attribute}"))?)?;
        Some(format!("KERNEL==\"{names}\", ATTR{{{attribute}}}==\"{identity}\""))
    })
}

/// All disks of this driver that rotate, or do not, like this one.
fn kind_of_disk(facts: &Facts, device: &str) -> Option<String> {
    let disk = facts.disks.iter().find(|disk| disk.name == device)?;
    let names = match ["sd", "vd", "xvd", "dasd"].into_iter().find(|prefix| device.starts_with(prefix)) {
        Some(prefix) => format!("{prefix}[a-z]*"),
        None if disk.kind == DiskKind::Nvme => "nvme[0-9]*n[0-9]*".to_owned(),
        None => format!("{}[0-9]*", literal(&device[..device.find(|c: char| c.is_ascii_digit())?])?),
    };
    Some(match disk.kind {
        DiskKind::Nvme | DiskKind::Virtual => format!("KERNEL==\"{names}\""),
        DiskKind::Solid | DiskKind::Rotating => format!("KERNEL==\"{names}\", ATTR{{queue/rotational}}==\"{}\"", u8::from(!disk.is_fast())),
    })
}

/// A name that udev or the operator gave belongs to one card. For one that the kernel counted, the place on the bus stands in.
fn card(facts: &Facts, name: &str) -> Option<String> {
    let is_counted = ["eth", "ib", "wlan", "usb"].contains(&name.trim_end_matches(|c: char| c.is_ascii_digit()));
    if !is_counted {
        return Some(format!("KERNEL==\"{}\"", literal(name)?));
    }
    Some(format!("KERNELS==\"{}\"", literal(facts.snapshot.get(&format!("/sys/class/net/{name}/device@"))?)?))
}

/// `text`, if it matches only itself in a rule. A device without a rule gets its settings from the unit.
fn literal(text: &str) -> Option<&str> {
    (!text.is_empty() && !text.contains(|c: char| c.is_control() || "\"\\*?[|".contains(c))).then_some(text)
}
