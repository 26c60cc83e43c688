//! Gathers this node's evidence for a heartbeat, and decides whether its clients have to go elsewhere.

use std::time::Duration;

use coreline_dataplane::shard::node::health;
use coreline_dataplane::time;
use coreline_health::health::links::{Link, Reach};
use coreline_metadata::planted::planted;
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::report::{self, Evidence, Limits};
use crate::cluster::Node;

impl<D: Disk> Node<D> {
    /// Call once for each heartbeat.
    pub(in crate::cluster) fn collect_evidence(&self, own: BrokerId) -> Evidence {
        let (vitals, image, links, now) = (&self.lifecycle.vitals, self.image(), self.described_links(), time::now());
        let is_cut_off = !self.hears_leader() && !links.is_empty() && links.iter().all(|link| link.reach == Reach::Silent);
        vitals.set_company(image.live_brokers().any(|broker| broker.id != own), is_cut_off);
        let mut late = vitals.take_late();
        // Behind a bad link this node cannot tell which end is sick. A node whose links are all bad has other symptoms.
        late.retain(|node, _| !self.links.borrow().get(node).is_some_and(|link| link.is_doubted(now)));
        // Distance is no sickness. Records and their acknowledgement take one round trip, and a full window makes it two.
        for Link { peer, round_trip_us, .. } in &links {
            let explained = 2 * Duration::from_micros(round_trip_us.unwrap_or(0));
            late.entry((*peer).into()).and_modify(|by| *by = by.saturating_sub(explained));
        }
        let limits = Limits::new(self.session(), image.latency_objective_us().map(Duration::from_micros));
        let of_controller = self.last_answer.get().map_or(0, |(_, index)| index);
        let dropping = links.iter().filter(|link| link.reach == Reach::DropsLarge && !planted!(VanishingPacketsUnreported));
        let mut collector = self.collector.borrow_mut();
        Evidence {
            is_withdrawn: vitals.is_withdrawn(),
            stuck_shard: vitals.stuck().map(|(shard, _)| shard.0),
            disk: collector.disk(health::disk_silence(report::DISK_SLOW), self.has_other_disks(), now),
            has_stalled_metadata: collector.has_stalled_metadata(image.position.index, of_controller, limits, now),
            late: collector.late(&late, limits, now),
            drops_large: report::some_of(dropping.map(|link| link.peer.into())),
        }
    }

    /// Shuts clients out while the node lacks the metadata that have deposed it. They would wait for their timeouts, and then be sent
    /// here again.
    pub(in crate::cluster) fn review_clients(&self) {
        let is_unaware = self.set_aside_by.get().is_some_and(|entry| self.published() < entry);
        let hangs_behind = self.has_hung_disk.get() && self.lease.get().is_behind(self.published());
        self.lifecycle.shut_out_clients(is_unaware || hangs_behind);
    }
}
