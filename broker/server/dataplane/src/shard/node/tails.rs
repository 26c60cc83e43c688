//! What a node reports of the records in `lost/tails/`. It reads no disk: `replication/` keeps the lists up to date.

use coreline_health::health::{KeptTail, KeptTails};
use coreline_storage::data_dir::tails::Tail;
use coreline_wire::message::standby::TailKind;

use crate::shard::Shard;

/// Most files of a data directory that health names.
const NAMED_MAX: usize = 8;

/// The data directories that have any.
pub(in crate::shard) fn kept(shard: &Shard) -> Vec<KeptTails> {
    let image = shard.image();
    let describe = |Tail { partition, from, end, .. }: Tail| KeptTail {
        topic: image.topic(partition.topic).map(|topic| image.public_name(topic).to_string()),
        partition: partition.partition,
        first_offset: from.get(),
        last_offset: end.get().saturating_sub(1),
    };
    let of_volumes =
        shard.disks.volumes().iter().flat_map(|volume| TailKind::ALL.map(|kind| (volume, kind))).filter_map(|(volume, kind)| {
            let (first, files) = volume.tails.first(NAMED_MAX, kind);
            let first = first.into_iter().map(describe).collect();
            (files > 0).then(|| KeptTails { directory: volume.dir.absolute(), kind, files, first })
        });
    of_volumes.collect()
}

/// The bytes of the fullest folder, or those that a waiting replica needs, and their limit.
pub(in crate::shard) fn use_of_limit(shard: &Shard, needed: u64) -> (usize, usize) {
    let used = shard.disks.volumes().iter().map(|volume| volume.tails.bytes()).fold(needed, u64::max);
    (used as usize, shard.config.log_dir_lost_max_bytes as usize)
}
