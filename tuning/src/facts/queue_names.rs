//! Which queue of a network device an interrupt serves, from the name that its driver gives it. Pure.
//!
//! The forms are those of the drivers' source in Linux 6.12. Any other name has no queue: a number in it may mean anything.

/// What else is known of the device.
pub(super) struct Device<'a> {
    pub(super) driver: &'a str,
    pub(super) rx_queues: usize,
    /// The names of all its interrupts.
    pub(super) actions: &'a [&'a str],
}

/// The words before the number in `eth0-TxRx-3`, in lower case: the Intel drivers, bnxt_en, ena, enic, nfp, tg3, vmxnet3; `fp` is of
/// bnx2x and qede.
const ROLES: [&str; 5] = ["txrx", "rxtx", "rx", "tx", "fp"];
/// Parts of the names of interrupts that carry no traffic.
const CONTROL: [&str; 14] =
    ["config", "async", "ctrl", "control", "adminq", "mgmnt", "misc", "fdir", "event", "hwc", "ll_ts", "mailbox", "mbx", "notify"];

/// The number of the queue.
pub(super) fn queue(action: &str, device: &Device<'_>) -> Option<usize> {
    // After `@` comes the address on the bus: `mlx5_comp7@pci:0000:41:00.0`.
    let name = action.split('@').next()?;
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let Ok(number) = name[stem.len()..].parse::<usize>() else {
        // xen-netfront: `eth0-q3-rx`.
        return name.strip_suffix("-rx").or_else(|| name.strip_suffix("-tx"))?.rsplit_once("-q")?.1.parse().ok();
    };
    let role = stem.strip_suffix('-').and_then(|stem| stem.rsplit_once('-')).map(|(_, role)| role.to_ascii_lowercase());
    let role = role.as_deref().filter(|role| ROLES.contains(role));
    match (device.driver, role) {
        // i40e and ice name the queue that programs their filters like those with traffic.
        _ if stem.contains(":fdir-") || stem.contains(":ctrl-") => None,
        // It counts vectors. The first is for the link, or sends for all.
        ("tg3", Some(_)) => Some(number.saturating_sub(1)),
        // Vectors that only send are counted after those that receive.
        ("bnxt_en", Some("tx")) => Some(number.checked_sub(device.rx_queues).unwrap_or(number)),
        (_, Some(_)) => Some(number),
        ("bnx2" | "sfc", None) if stem.ends_with('-') => Some(number),
        ("be2net", None) if stem.ends_with("-q") => Some(number),
        ("cxgb4", None) if stem.ends_with("-Rx") => Some(number),
        _ if stem.starts_with("virtio") && (stem.ends_with("-input.") || stem.ends_with("-output.")) => Some(number),
        _ if stem == "mana_q" => Some(number),
        // Some releases count from 1.
        _ if stem == "mlx5_comp" => {
            let has_zero = device.actions.iter().any(|other| other.split('@').next() == Some("mlx5_comp0"));
            number.checked_sub(usize::from(!has_zero))
        }
        // gve: the first half of the blocks sends, the second half receives.
        _ if stem == "gve-ntfy-blk" || stem.ends_with("-ntfy-block.") => {
            number.checked_rem(device.actions.iter().filter(|other| other.starts_with(stem)).count() / 2)
        }
        _ => None,
    }
}

/// True for the interrupts of commands, link events and the like.
pub(super) fn is_control(action: &str) -> bool {
    let action = action.to_ascii_lowercase();
    CONTROL.iter().any(|word| action.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_driver_is_read_by_its_own_naming() {
        let gve = ["gve-ntfy-blk0@pci:0:4.0", "gve-ntfy-blk1@pci:0:4.0", "gve-ntfy-blk2@pci:0:4.0", "gve-ntfy-blk3@pci:0:4.0"];
        let cases: &[(&str, &[&str], &[Option<usize>])] = &[
            ("mlx5_core", &["mlx5_async0@pci:0000:41:00.1", "mlx5_comp0@pci:0000:41:00.1", "mlx5_comp7"], &[None, Some(0), Some(7)]),
            ("mlx5_core", &["mlx5_comp1@pci:0000:41:00.0", "mlx5_comp2@pci:0000:41:00.0"], &[Some(0), Some(1)]),
            ("mlx4_core", &["mlx4-3@0000:82:00.0"], &[None]),
            ("i40e", &["i40e-eth1-TxRx-12", "i40e-0000:05:00.0:fdir-TxRx-0", "i40e-0000:05:00.0:misc"], &[Some(12), None, None]),
            ("ice", &["ice-ctrl0-TxRx-2", "ice-0000:05:00.0:ctrl-TxRx-0"], &[Some(2), None]),
            ("ena", &["ens5-Tx-Rx-3", "ena-mgmnt@pci:0000:00:05.0"], &[Some(3), None]),
            ("tg3", &["eno1-tx-0", "eno1-rx-1", "eno1-txrx-4", "enp129s0f0-rx-"], &[Some(0), Some(0), Some(3), None]),
            ("bnxt_en", &["eth0-rx-1", "eth0-tx-5", "bnxt_qplib-nq-0@pci:0000:18:00.0"], &[Some(1), Some(1), None]),
            ("gve", &gve, &[Some(0), Some(1), Some(0), Some(1)]),
            ("virtio_net", &["virtio2-input.1", "virtio2-output.1", "virtio2-virtqueues"], &[Some(1), Some(1), None]),
            ("vmxnet3", &["ens192-rxtx-2", "ens192-event-4"], &[Some(2), None]),
            ("sfc", &["eth0-3"], &[Some(3)]),
            ("vif", &["eth0-q2-rx"], &[Some(2)]),
            ("other", &["eth0-3", "other-0000:05:00.1", "eth0-q1", ""], &[None; 4]),
        ];
        for (driver, actions, queues) in cases {
            let device = Device { driver, rx_queues: 4, actions };
            assert_eq!(actions.iter().map(|action| queue(action, &device)).collect::<Vec<_>>(), *queues, "{actions:?}");
        }
    }
}
