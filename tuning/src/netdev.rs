//! The interrupt of each queue of a network device, as the kernel reports it, shown as files such as `/@netdev/DEVICE/rx-3`.
//!
//! The netlink family `netdev` has this since Linux 6.8, for the drivers that register it. Other queues have no file.

use std::time::Instant;

use crate::facts::part;
use crate::netlink::{Channel, attributes, put};
use crate::snapshot::Snapshot;

/// Numbers of `linux/netdev.h`.
const QUEUE_GET: u8 = 10;
const QUEUE_ID: u16 = 1;
const QUEUE_IFINDEX: u16 = 2;
const QUEUE_TYPE: u16 = 3;
const QUEUE_NAPI_ID: u16 = 4;
const NAPI_GET: u8 = 11;
const NAPI_ID: u16 = 2;
const NAPI_IRQ: u16 = 3;
/// By the number of their type.
const DIRECTIONS: [(u32, &str); 2] = [(0, "rx"), (1, "tx")];
/// No device has more queues in one direction.
const QUEUES_MAX: u32 = 4096;

/// Adds the interrupts that the kernel reports for each device with a driver.
pub(crate) fn read_into(snapshot: &mut Snapshot, deadline: Option<Instant>) {
    // Without it, the names of the interrupts decide.
    let Ok(channel) = Channel::open("netdev") else { return };
    let ask = |command: u8, request: &[u8]| channel.ask(command, 0, request).ok();
    let devices: Vec<String> = snapshot.matching("/sys/class/net/*/device@").map(|(path, _)| part(path, 4).to_owned()).collect();
    for device in devices {
        let Some(index) = snapshot.get(&format!("/sys/class/net/{device}/ifindex")).and_then(|text| text.parse().ok()) else { continue };
        for (direction, name) in DIRECTIONS {
            for queue in 0..QUEUES_MAX {
                if snapshot.is_late(deadline) {
                    return;
                }
                let Some(interrupt) = interrupt(ask, index, direction, queue) else { break };
                snapshot.insert(format!("/@netdev/{device}/{name}-{queue}"), interrupt.to_string());
            }
        }
    }
}

/// A queue names its poller (NAPI), and the poller its interrupt.
fn interrupt(ask: impl Fn(u8, &[u8]) -> Option<Vec<u8>>, device: u32, direction: u32, queue: u32) -> Option<u32> {
    let request = [(QUEUE_IFINDEX, device), (QUEUE_TYPE, direction), (QUEUE_ID, queue)].map(|(id, value)| put(id, &value.to_ne_bytes()));
    let poller = number(&ask(QUEUE_GET, &request.concat())?, QUEUE_NAPI_ID)?;
    number(&ask(NAPI_GET, &put(NAPI_ID, &poller.to_ne_bytes()))?, NAPI_IRQ)
}

fn number(list: &[u8], wanted: u16) -> Option<u32> {
    let (_, bytes) = attributes(list).find(|(id, _)| *id == wanted)?;
    Some(u32::from_ne_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_leads_to_its_interrupt_if_the_driver_has_registered_both_steps() {
        // Queue 0 has both, queue 1 a poller without an interrupt, queue 2 no poller.
        let kernel = |command: u8, request: &[u8]| match (command, number(request, QUEUE_ID), number(request, NAPI_ID)) {
            (QUEUE_GET, Some(queue @ 0..2), Some(7)) => Some(put(QUEUE_NAPI_ID, &(8193 + queue).to_ne_bytes())),
            (NAPI_GET, _, Some(8193)) => Some(put(NAPI_IRQ, &140_u32.to_ne_bytes())),
            _ => Some(Vec::new()),
        };
        assert_eq!([0, 1, 2].map(|queue| interrupt(kernel, 7, 0, queue)), [Some(140), None, None]);
        assert_eq!(interrupt(kernel, 8, 0, 0), None);
    }
}
