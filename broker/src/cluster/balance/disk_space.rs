//! Measures the nodes' disks on the quorum's leader, so that the controller places replicas only where they fit.
//!
//! The sizes of the replicas are asked for only while a repair, the balancer or a decommission may begin a copy.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_balancer::{self as balance, LoadReport};
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_metadata::planted::planted;
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use crate::cluster::rpc::messages::{Inquiry, Reply};
use crate::cluster::{Member, Node};
use crate::controller::room::{CANCEL_PERCENT, FILL_PERCENT, Room, Space};
use crate::join::join_all;
use crate::quorum::MetadataLog;
use crate::quorum::stored::Blob;

/// Time between two measurements for new topics.
const DISKS_EVERY: Duration = Duration::from_secs(30);
/// A measurement with the replicas counts for a second, and for one more for each of so many partitions, since it grows with them.
const PARTITIONS_PER_SECOND: usize = 10_000;

// Otherwise the balancer would plan copies that the controller refuses.
const _: () = assert!((100.0 * balance::TARGET_FULL_MAX) as u64 == FILL_PERCENT && (100.0 * balance::CANCEL_FULL) as u64 == CANCEL_PERCENT);

/// The controller's measurements.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Measurements {
    /// When the last one began, and whether it had the replicas.
    last: Cell<Option<(Instant, bool)>>,
    /// The partitions whose repair waits for room.
    pub(in crate::cluster) without_room: Cell<usize>,
}

impl<D: Disk> Node<D> {
    /// Runs on every node, and acts while it leads the quorum.
    pub(in crate::cluster) async fn watch_disks(&self) {
        loop {
            clock::sleep(DISKS_EVERY / 6).await;
            let is_due = self.measurements.last.get().is_none_or(|(at, _)| time::now() - at >= DISKS_EVERY);
            if let Some((member, _)) = self.leadership().filter(|_| is_due) {
                self.measure(&member, false).await;
            }
        }
    }

    /// Makes sure that the controller has recent sizes of disks and replicas. Returns their time.
    pub(in crate::cluster) async fn measure_replicas(&self, member: &Member<D>) -> Option<Instant> {
        let counts_for = Duration::from_secs(1 + (member.quorum.image().partition_count() / PARTITIONS_PER_SECOND) as u64);
        if self.measurements.last.get().is_none_or(|(at, has_replicas)| !has_replicas || time::now() - at >= counts_for) {
            self.measure(member, true).await;
        }
        self.measurements.last.get().map(|(at, _)| at)
    }

    async fn measure(&self, member: &Member<D>, with_replicas: bool) {
        let (image, began) = (member.quorum.image(), time::now());
        // A partition without a leader has no size, which would hide the planted bug.
        if image.brokers().count() < 2 || planted!(RepairWithoutLeader) {
            return;
        }
        let of_node = async |id: BrokerId| match self.ask_node(&image, id, Inquiry::Load { with_replicas }).await {
            Ok(Reply::Load(encoded)) => Some((id, encoded)),
            _ => None,
        };
        let replies = Vec::from_iter(join_all(image.brokers().map(|node| of_node(node.id))).await.into_iter().flatten());
        let build = move || room_of(&image, replies, with_replicas);
        let room = if with_replicas { blocking::compute(build).await } else { build() };
        // A copy may be about to begin on the strength of a fuller measurement that has come meanwhile.
        if with_replicas || self.measurements.last.get().is_none_or(|(at, _)| began - at.min(began) >= DISKS_EVERY) {
            member.controller.set_room(Arc::new(room));
            self.measurements.last.set(Some((began, with_replicas)));
        }
    }
}

fn room_of(image: &MetadataImage, replies: Vec<(BrokerId, Blob)>, with_replicas: bool) -> Room {
    let (mut disks, mut replicas) = (BTreeMap::new(), BTreeMap::new());
    for (id, encoded) in replies {
        let Ok(report) = postcard::from_bytes::<LoadReport>(&encoded.0) else { continue };
        let open = report.disks.iter().filter(|disk| disk.total_bytes > 0 && !disk.is_cordoned);
        let spaces = open.map(|disk| Space { used: disk.total_bytes.saturating_sub(disk.free_bytes), total: disk.total_bytes });
        disks.insert(id, spaces.collect());
        replicas.extend(report.shards.iter().flat_map(|shard| &shard.replicas).map(|load| ((load.partition, id), load.size_bytes)));
    }
    let room = Room::of_disks(disks);
    if with_replicas { room.with_replicas(image, &replicas) } else { room }
}
