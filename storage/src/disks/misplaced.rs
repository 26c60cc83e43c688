//! Finds the partitions whose folder an operator has moved, copied or linked to another disk, and lets their table entries follow.
//!
//! 1. Before any recovery, the folders of all disks are compared with their tables, and one that a table voids with the other disks'
//!    journals too. `whereabouts.rs` decides.
//! 2. Each disk is recovered. It leaves such a partition alone, and defers its journal entries (`recovery/deferred.rs`).
//! 3. The disk with the folder gets those, and then the table entry. **From this moment the partition is there.** It is recovered again.
//! 4. The other disk gives the partition up, like the loser among two logs (`twice.rs`).

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::{Offset, TopicPartition};

use super::folder::{self, Folder};
use super::whereabouts::{self, Claim, Reach, Whereabouts};
use crate::checkpoint::table::{BASE_NAME, CheckpointEntry, CheckpointFile, CheckpointTable};
use crate::data_dir::{DataDir, JournalId};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::recovery::deferred::{self, Deferred};
use crate::recovery::run::merged_table;

/// One data directory.
pub(super) struct Site<'a, D: Disk> {
    pub(super) disk: &'a D,
    pub(super) dir: &'a DataDir,
}

/// What one data directory has.
#[derive(Default)]
struct Holdings {
    table: CheckpointTable,
    folders: BTreeSet<TopicPartition>,
    deferred: BTreeSet<TopicPartition>,
    /// The segments in which its journals have placed bytes. Known only for partitions whose folder another disk would empty.
    placed: BTreeMap<TopicPartition, BTreeSet<Offset>>,
}

impl Holdings {
    /// What cannot be read is left out: the recovery of that disk reports it.
    async fn read<D: Disk>(site: &Site<'_, D>) -> Holdings {
        Holdings {
            table: merged_table(site.disk, site.dir).await.unwrap_or_default(),
            folders: site.dir.list_partitions(site.disk).await.unwrap_or_default().into_iter().collect(),
            deferred: site.dir.list_deferred(site.disk).await.unwrap_or_default().into_iter().collect(),
            placed: BTreeMap::new(),
        }
    }

    /// The folders that its recovery empties.
    fn voided(&self) -> impl Iterator<Item = TopicPartition> {
        self.table.iter().filter(|(tp, entry)| entry.voids_all_files() && self.folders.contains(tp)).map(|(tp, _)| *tp)
    }

    /// The segments that a folder needs for the partition's journal entries, deferred or not.
    async fn placed_segments<D: Disk>(&self, site: &Site<'_, D>, tp: TopicPartition) -> BTreeSet<Offset> {
        let mut segments = self.placed.get(&tp).cloned().unwrap_or_default();
        if self.deferred.contains(&tp)
            && let Ok(Some(deferred)) = Deferred::read(site.disk, site.dir, tp).await
        {
            segments.extend(deferred.placed_segments());
        }
        segments
    }

    fn entry(&self, tp: TopicPartition) -> Option<&CheckpointEntry> {
        self.table.get(&tp).filter(|entry| !entry.voids_all_files())
    }

    fn reach(&self, tp: TopicPartition) -> Option<Reach> {
        let entry = self.entry(tp)?;
        let has_deferred = self.deferred.contains(&tp) && !entry.is_given_up();
        let has_records = entry.point.offset > Offset::ZERO || has_deferred || self.placed.contains_key(&tp);
        has_records.then(|| Reach { epoch: entry.epochs.latest(), end: entry.point.offset })
    }
}

/// Where the folders of a node are, compared with its tables.
#[derive(Default)]
pub(super) struct Placement {
    disks: BTreeMap<usize, Holdings>,
    /// All but those that are in place.
    pub(super) misplaced: BTreeMap<TopicPartition, Whereabouts>,
    /// The disks to which table entries have followed their folders.
    adopted: BTreeMap<TopicPartition, usize>,
    lacks_a_disk: bool,
}

impl Placement {
    /// Reads the tables, and looks into the folders of the partitions that concern several disks. Changes nothing.
    pub(super) async fn find<D: Disk>(
        sites: &BTreeMap<usize, Site<'_, D>>,
        counts: &dyn Fn(TopicPartition, usize) -> bool,
        lacks_a_disk: bool,
    ) -> Placement {
        let mut placement = Placement { lacks_a_disk, ..Placement::default() };
        for (&index, site) in sites {
            let mut holdings = Holdings::read(site).await;
            holdings.table.retain(|tp, _| counts(*tp, index));
            holdings.folders.retain(|tp| counts(*tp, index));
            placement.disks.insert(index, holdings);
        }
        placement.judge_each(sites, placement.on_several_disks().into_iter()).await;
        placement
    }

    /// Decides where these partitions are, also for a second time.
    pub(super) async fn judge_each<D: Disk>(
        &mut self,
        sites: &BTreeMap<usize, Site<'_, D>>,
        partitions: impl Iterator<Item = TopicPartition>,
    ) {
        for tp in partitions {
            match self.judge(sites, tp).await {
                Whereabouts::InPlace => self.misplaced.remove(&tp),
                whereabouts => self.misplaced.insert(tp, whereabouts),
            };
        }
    }

    fn on_several_disks(&self) -> BTreeSet<TopicPartition> {
        let mut found = BTreeSet::new();
        for (index, own) in &self.disks {
            for (_, other) in self.disks.iter().filter(|(other, _)| *other != index) {
                found.extend(own.folders.iter().filter(|tp| other.folders.contains(tp) || other.entry(**tp).is_some()));
            }
        }
        found
    }

    /// The disks that have a folder of the partition.
    pub(super) fn folders_of(&self, tp: TopicPartition) -> impl Iterator<Item = usize> {
        self.disks.iter().filter(move |(_, holdings)| holdings.folders.contains(&tp)).map(|(index, _)| *index)
    }

    async fn judge<D: Disk>(&self, sites: &BTreeMap<usize, Site<'_, D>>, tp: TopicPartition) -> Whereabouts {
        let mut folders = BTreeMap::new();
        for index in self.folders_of(tp) {
            folders.insert(index, Folder::list(sites[&index].disk, sites[&index].dir, tp).await);
        }
        let all = Vec::from_iter(folders.values());
        let mut claims = Vec::new();
        for (&disk, holdings) in &self.disks {
            let Some(entry) = holdings.entry(tp) else { continue };
            let placed = holdings.placed_segments(&sites[&disk], tp).await;
            let mut met_by = Vec::new();
            for (&index, folder) in &folders {
                if placed.iter().all(|base| folder.has_segment(*base)) && folder.agrees_with(entry, &all).await {
                    met_by.push(index);
                }
            }
            claims.push(Claim { disk, reach: holdings.reach(tp), met_by });
        }
        whereabouts::decide(&claims, &Vec::from_iter(folders.keys().copied()))
    }

    /// Whether the recovery of this disk must leave the partition alone, because its log may be in another place.
    pub(super) fn is_away(&self, tp: TopicPartition, index: usize) -> bool {
        let Some(own) = self.disks.get(&index) else { return false };
        if self.misplaced.contains_key(&tp) {
            return self.adopted.get(&tp) != Some(&index);
        }
        let may_be_on_missing_disk = self.lacks_a_disk && own.reach(tp).is_some();
        !own.folders.contains(&tp) && (may_be_on_missing_disk || self.folders_of(tp).next().is_some())
    }

    /// The partitions with a folder that has records although its disk's table voids them, with those disks.
    pub(super) async fn voided_with_records<D: Disk>(&self, sites: &BTreeMap<usize, Site<'_, D>>) -> BTreeMap<TopicPartition, Vec<usize>> {
        let mut found: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
        for (&index, own) in &self.disks {
            let Site { disk, dir } = sites[&index];
            for tp in own.voided() {
                if folder::may_have_records(disk, &dir.partition(tp)).await {
                    found.entry(tp).or_default().push(index);
                }
            }
        }
        found
    }

    /// Lets the bulk data in a disk's journals count like records in its table. `None` if they cannot be read.
    ///
    /// Other entries claim no folder: it may be of a log that was begun anew, and the journal has all their records anyway.
    pub(super) fn add_placed(&mut self, index: usize, placed: Option<BTreeMap<TopicPartition, BTreeSet<Offset>>>) {
        let Some((own, placed)) = self.disks.get_mut(&index).zip(placed) else {
            self.lacks_a_disk = true;
            return;
        };
        for tp in placed.keys() {
            own.table.entry(*tp).or_insert_with(|| CheckpointEntry::empty(Offset::ZERO));
        }
        own.placed = placed;
    }

    /// Adds the moved folders that a later look has found.
    pub(super) fn add_moves(&mut self, later: Placement) {
        self.misplaced.extend(later.misplaced.into_iter().filter(|(_, whereabouts)| matches!(whereabouts, Whereabouts::Moved { .. })));
    }

    pub(super) fn note_adopted(&mut self, adopted: &BTreeMap<TopicPartition, usize>) {
        self.adopted.extend(adopted);
    }

    /// Removes the links that lead to the folder which another disk has for the same partition. They would pass for copies.
    pub(super) async fn remove_second_names<D: Disk>(&self, sites: &BTreeMap<usize, Site<'_, D>>, index: usize) -> StorageResult<bool> {
        let Site { disk, dir } = sites[&index];
        let mut has_removed = false;
        for tp in self.on_several_disks().into_iter().filter(|tp| self.disks[&index].folders.contains(tp)) {
            let link = dir.partition(tp);
            let Some(own) = disk.resolve(&link).await.ok().filter(|own| own.is_link) else { continue };
            for other in self.folders_of(tp).filter(|other| *other != index).map(|other| &sites[&other]) {
                let path = other.dir.partition(tp);
                let Some(theirs) = other.disk.resolve(&path).await.ok().filter(|theirs| theirs.real == own.real) else { continue };
                // The other one may be a link to this link.
                let aside = dir.topics().join(format!("{tp}.link"));
                disk.rename(&link, &aside).await?;
                if theirs.is_link && other.disk.resolve(&path).await.is_err() {
                    disk.rename(&aside, &link).await?;
                    continue;
                }
                disk.remove_file(&aside).await?;
                disk.sync_dir(&dir.topics()).await?;
                tracing::info!(partition = %tp, "removed the link {}, because its folder is {}", link.display(), path.display());
                has_removed = true;
                break;
            }
        }
        Ok(has_removed)
    }

    /// Keeps the folders that recovery would empty because their log has left this disk, if an operator may have put it back since.
    pub(super) async fn keep_returned<D: Disk>(&self, site: &Site<'_, D>, index: usize) -> StorageResult<()> {
        for tp in self.disks[&index].voided().filter(|tp| !self.misplaced.contains_key(tp)) {
            if self.lacks_a_disk || self.disks.values().any(|other| other.reach(tp).is_some()) {
                let why = "is not the log that this disk's table describes";
                folder::keep_in_lost(site.disk, site.dir, tp, &site.dir.partition(tp), why).await?;
            }
        }
        Ok(())
    }
}

/// What the old disk of a moved folder hands over.
pub(super) struct Papers {
    tp: TopicPartition,
    entry: CheckpointEntry,
    deferred: Option<Deferred>,
}

impl<D: Disk> Site<'_, D> {
    /// After the recovery of this disk.
    pub(super) async fn papers_of(&self, partitions: &[TopicPartition]) -> StorageResult<Vec<Papers>> {
        let mut table = merged_table(self.disk, self.dir).await?;
        let mut all = Vec::new();
        for &tp in partitions {
            let gone = || StorageError::corrupt(&self.dir.checkpoints(), None, format!("the entry of {tp} has gone"));
            let entry = table.remove(&tp).ok_or_else(gone)?;
            all.push(Papers { tp, entry, deferred: Deferred::read(self.disk, self.dir, tp).await? });
        }
        Ok(all)
    }

    /// After the recovery of this disk, which has left `base` as its only table. Another recovery has to follow.
    pub(super) async fn adopt(&self, papers: Vec<Papers>, now_ms: i64) -> StorageResult<()> {
        if self.dir.list_journals(self.disk).await?.is_empty() {
            // A table with entries and no journal beside it would count as a loss. The id differs from those on all other disks.
            let id = JournalId(now_ms.unsigned_abs() << 32 | u64::from(crc32fast::hash(self.dir.absolute().as_bytes())));
            self.disk.create_dir(&self.dir.journal(id)).await?;
            self.disk.sync_dir(&self.dir.journals()).await?;
        }
        let (mut base, table) = CheckpointFile::open(self.disk, self.dir, BASE_NAME).await?;
        let mut table = table.unwrap_or_default();
        for Papers { tp, entry, deferred } in papers {
            if let Some(path) = deferred::keep_in_lost(self.disk, self.dir, tp).await? {
                tracing::warn!(partition = %tp, "a moved folder has replaced a log, whose last records are kept in {}", path.display());
            }
            if let Some(deferred) = deferred {
                deferred.write(self.disk, self.dir, tp).await?;
            }
            table.insert(tp, entry);
        }
        base.write_all(self.disk, base.head(base.sequence() + 1, base.covers().to_vec()), &table).await
    }
}

/// For a tool that works on each directory by itself: a path that shows that a start has to bring a partition together first.
pub async fn first_unsettled<D: Disk>(disk: &D, dirs: &[DataDir]) -> Option<std::path::PathBuf> {
    let sites = BTreeMap::from_iter(dirs.iter().map(|dir| Site { disk, dir }).enumerate());
    let placement = Placement::find(&sites, &|_, _| true, false).await;
    if let Some(&tp) = placement.misplaced.keys().next() {
        return placement.folders_of(tp).last().map(|index| dirs[index].partition(tp));
    }
    for (index, dir) in dirs.iter().enumerate() {
        let blocked = dir.list_blocked(disk).await.unwrap_or_default();
        if let Some(&tp) = blocked.iter().find(|tp| placement.disks[&index].entry(**tp).is_some()) {
            return Some(dir.partition(tp));
        }
    }
    None
}
