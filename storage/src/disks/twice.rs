//! Chooses among the disks that have something of the same partition after their recovery. What loses goes to `lost/` if it has records.
//!
//! A replica is on two disks if it has left the node and come back while one was offline, or if an operator has copied or moved it.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::{Offset, TopicPartition};

use super::folder;
use super::misplaced::Site;
use super::start::Inventory;
use super::whereabouts::Reach;
use crate::error::StorageResult;
use crate::io::Disk;
use crate::recovery::deferred;
use crate::recovery::run::merged_table;

/// What a disk has of a partition. The greatest is served, so the order of the fields counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The table entry has followed the folder to this disk.
    has_adopted: bool,
    /// Only with a folder: an entry without files never wins against files.
    reach: Option<Reach>,
    /// Recovery has found the folder of the table's entry, which may be that of an empty log.
    is_recovered: bool,
    has_records: bool,
    has_folder: bool,
    disk: usize,
}

/// `twice` has the disks of each such partition, and `adopted` the disk to which a folder was moved.
pub(super) async fn choose<D: Disk>(
    sites: &BTreeMap<usize, Site<'_, D>>,
    twice: &BTreeMap<TopicPartition, BTreeSet<usize>>,
    adopted: &BTreeMap<TopicPartition, usize>,
    all: &mut Inventory,
) -> StorageResult<()> {
    let mut ranks: BTreeMap<TopicPartition, Vec<Rank>> = BTreeMap::new();
    let mut had_records = BTreeSet::new();
    for (&index, &Site { disk, dir }) in sites.iter().filter(|_| !twice.is_empty()) {
        let table = merged_table(disk, dir).await?;
        let folders = BTreeSet::from_iter(dir.list_partitions(disk).await?);
        for (&tp, _) in twice.iter().filter(|(_, disks)| disks.contains(&index)) {
            let entry = table.get(&tp).filter(|entry| entry.point.offset > Offset::ZERO);
            let reach = entry.map(|entry| Reach { epoch: entry.epochs.latest(), end: entry.point.offset });
            let rank = Rank {
                has_adopted: adopted.get(&tp) == Some(&index),
                reach: reach.filter(|_| folders.contains(&tp)),
                is_recovered: all.stores[&index].1.contains_key(&tp),
                has_records: folder::may_have_records(disk, &dir.partition(tp)).await,
                has_folder: folders.contains(&tp),
                disk: index,
            };
            ranks.entry(tp).or_default().push(rank);
            if reach.is_some() {
                had_records.insert((tp, index));
            }
        }
    }
    for (tp, mut ranks) in ranks {
        ranks.sort_unstable();
        let Some(winner) = ranks.pop() else { continue };
        all.homes.insert(tp, winner.disk);
        let why = format!("is not served, because the partition is in {}", sites[&winner.disk].dir.absolute());
        for loser in ranks {
            let Site { disk, dir } = sites[&loser.disk];
            folder::keep_in_lost(disk, dir, tp, &dir.partition(tp), &why).await?;
            // The disk that has adopted a folder has got the entries of both table and journal.
            if !winner.has_adopted {
                if let Some(path) = deferred::keep_in_lost(disk, dir, tp).await? {
                    all.report.notes.push(format!("{tp}: the journal entries of a log that is not served are kept in {}", path.display()));
                }
                all.suspect.extend(had_records.contains(&(tp, loser.disk)).then_some(tp));
            }
            all.surplus.push((tp, loser.disk));
        }
    }
    Ok(())
}
