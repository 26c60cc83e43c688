//! Accelerated receive flow steering: the device puts a connection's packets into the queue of the CPU that reads them.

use super::{Class, Knob, Look, Setting, Write, DEVICE_TRAFFIC};
use crate::facts::Facts;
use crate::value::{Format, Param, Value};

pub(super) const KNOB: Knob = Knob {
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
    undo: "`coreline-tune rollback`, or write the old value back; lost at a reboot unless persisted.",
    source: "kernel scaling.rst (aRFS); ethtool netlink; perftune (ethtool -K ntuple on).",
    load: DEVICE_TRAFFIC,
    look,
    ..Knob::BASE
};

/// The drivers that have `ndo_rx_flow_steer` in Linux 6.12 and switch the filter on while the link stays up.
const WITHOUT_RESET: [&str; 10] = ["enic", "hns3", "ice", "mlx4_core", "mlx4_en", "mlx5_core", "qede", "sfc", "sfc_ef100", "sfc_siena"];
/// It has it too, but closes the device and opens it again.
const WITH_RESET: &str = "bnxt_en";

fn look(facts: &Facts, wish: &Value) -> Look {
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
