//! The start of all data directories: ends the moves that a crash has interrupted, recovers the disks side by side, finds the disk of each
//! partition, and formats new directories.
//!
//! An error of the first directory ends the start. Any other one goes offline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_wire::ids::{Offset, TopicPartition};
use futures_util::future::join_all;

use super::NodeDisks;
use super::roster::{Member, Roster};
use super::staging::{self, Staged};
use super::survey::Standing;
use crate::checkpoint::table::{BASE_NAME, CheckpointFile};
use crate::data_dir::{DataDir, JournalId};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::recovery::run::{RecoveryReport, SegmentListing, begin_empty, recover};

/// The directories of a node with one shard's access to them.
#[derive(Clone)]
pub struct OpenDisks<D: Disk> {
    /// What the shards share.
    pub node: Arc<NodeDisks>,
    /// By index; `None` for one that was offline from the start.
    pub disks: Vec<Option<D>>,
}

/// What the directories hold.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The sum of their reports, without journals and segments.
    pub report: RecoveryReport,
    /// Those two, by disk.
    pub stores: BTreeMap<usize, (Vec<JournalId>, Arc<SegmentListing>)>,
    /// The disk of each partition of which anything is there.
    pub homes: BTreeMap<TopicPartition, usize>,
    /// Partitions that may lack acknowledged records.
    pub suspect: BTreeSet<TopicPartition>,
    /// Remains of partitions that live on another disk.
    pub(super) surplus: Vec<(TopicPartition, usize)>,
    /// Moves to begin again, with their targets.
    pub(super) unfinished: Vec<(TopicPartition, usize)>,
}

impl<D: Disk> OpenDisks<D> {
    /// The directory with the metadata log.
    pub fn first(&self) -> (&D, &DataDir) {
        let index = self.node.metadata_disk();
        (self.disks[index].as_ref().expect("the metadata log is on a disk that was opened"), &self.node.volumes[index].dir)
    }

    /// The directories that are not offline.
    pub fn online(&self) -> impl Iterator<Item = (usize, &D, &DataDir)> {
        let all = self.disks.iter().zip(&self.node.volumes).enumerate().filter(|(_, (_, volume))| !volume.poison.is_poisoned());
        all.filter_map(|(index, (disk, volume))| Some((index, disk.as_ref()?, &volume.dir)))
    }

    /// Passes on an error of the first directory, and takes any other one offline.
    pub fn judge<T>(&self, index: usize, outcome: StorageResult<T>) -> StorageResult<Option<T>> {
        if index == 0 { outcome.map(Some) } else { Ok(outcome.map_err(|error| self.node.volumes[index].poison.set(error)).ok()) }
    }

    /// Those of them that were formatted before this start, and the first.
    pub fn known(&self) -> impl Iterator<Item = (usize, &D, &DataDir)> {
        self.online().filter(|(index, ..)| *index == 0 || self.node.survey.dirs[*index].1 != Standing::New)
    }

    fn has_roster(&self) -> bool {
        self.node.are_several() || self.node.survey.roster.as_ref().is_some_and(|roster| roster.sequence > 0)
    }

    fn has_loss(&self) -> bool {
        self.node.survey.roster.as_ref().is_some_and(|roster| roster.has_loss)
    }

    /// As [`recover`], for all directories that are formatted.
    pub async fn recover(&self, exists: &dyn Fn(TopicPartition) -> bool, now_ms: i64) -> StorageResult<Inventory> {
        let mut all = Inventory::default();
        let staged = if self.has_roster() { self.settle_moves(&mut all).await? } else { BTreeMap::new() };
        let one = async |(index, disk, dir): (usize, &D, &DataDir)| {
            let counts = |tp| exists(tp) && staged.get(&(tp, index)).is_none_or(|staged| *staged == Staged::Ready);
            (index, async { Ok((recover(disk, dir, &counts, now_ms).await?, dir.list_partitions(disk).await?)) }.await)
        };
        let mut twice = BTreeSet::new();
        for (index, outcome) in join_all(self.known().map(one)).await {
            let Some((mut report, present)) = self.judge(index, outcome)? else { continue };
            for list in [&mut report.unknown, &mut report.forgotten, &mut report.absent] {
                list.retain(|tp| !staged.contains_key(&(*tp, index)));
            }
            let is_outdated = matches!(self.node.survey.dirs[index].1, Standing::Known { is_outdated: true, .. });
            if is_outdated {
                let path = self.node.volumes[index].dir.absolute();
                report.notes.push(format!("{path} is older than the other data directories: its partitions may lack records"));
            }
            for &tp in present.iter().chain(&report.unknown).chain(&report.absent) {
                if let Some(other) = all.homes.insert(tp, index).filter(|other| *other != index) {
                    twice.extend([(tp, other), (tp, index)]);
                }
                all.suspect.extend((is_outdated || report.lost_journal_end).then_some(tp));
            }
            all.add(index, report);
        }
        self.keep_newest(&twice, &mut all, now_ms).await?;
        for (index, disk, dir) in self.known().filter(|_| self.has_roster()) {
            self.judge(index, all.clear_staged((index, disk, dir), exists).await)?;
        }
        Ok(all)
    }

    /// Completes the moves whose source has let go, and takes the others back. Returns what is left only in `moving/` of a disk.
    async fn settle_moves(&self, all: &mut Inventory) -> StorageResult<BTreeMap<(TopicPartition, usize), Staged>> {
        let (mut staged, mut present) = (BTreeMap::new(), BTreeSet::new());
        for (index, disk, dir) in self.known() {
            let listed = async {
                // The removal of an old metadata log may have been interrupted.
                disk.create_dir(&dir.quorum()).await?;
                disk.remove_dir_all(&dir.moving_quorum()).await?;
                // A rename of the last run may not be durable yet.
                disk.sync_all().await?;
                present.extend(dir.list_partitions(disk).await?.into_iter().map(|tp| (tp, index)));
                // By their names, `Ready` comes last.
                staged.extend(staging::list(disk, dir).await?.into_iter().map(|(tp, state)| ((tp, index), state)));
                Ok(())
            };
            self.judge(index, listed.await)?;
        }
        for (index, disk, dir) in self.known() {
            for (&(tp, _), state) in staged.iter_mut().filter(|((_, at), state)| *at == index && **state == Staged::Ready) {
                let to = if present.range((tp, 0)..=(tp, usize::MAX)).next().is_some() {
                    *state = Staged::Partial;
                    Staged::Partial.path(dir, tp)
                } else if self.node.offline().is_none() {
                    present.insert((tp, index));
                    // Its source may have gone on, and have been given up since.
                    all.suspect.extend(self.has_loss().then_some(tp));
                    dir.partition(tp)
                } else {
                    continue;
                };
                self.judge(index, staging::rename(disk, &Staged::Ready.path(dir, tp), &to).await.map_err(StorageError::from))?;
            }
        }
        staged.retain(|place, _| !present.contains(place));
        Ok(staged)
    }

    /// A replica is on two disks if it has left the node and come back while one was offline. The older one goes to `lost/`.
    async fn keep_newest(&self, twice: &BTreeSet<(TopicPartition, usize)>, all: &mut Inventory, now_ms: i64) -> StorageResult<()> {
        let mut ranked = Vec::new();
        for (index, disk, dir) in self.known().filter(|_| !twice.is_empty()) {
            let table = CheckpointFile::open(disk, dir, BASE_NAME).await?.1.unwrap_or_default();
            for &(tp, _) in twice.iter().filter(|(_, at)| *at == index) {
                let end = table.get(&tp).map(|entry| (entry.epochs.latest(), entry.point.offset)).filter(|(_, end)| *end > Offset::ZERO);
                ranked.push((tp, end, all.stores[&index].1.contains_key(&tp), index, disk, dir));
            }
        }
        ranked.sort_by_key(|&(tp, end, has_files, ..)| (tp, end, has_files));
        all.homes.extend(ranked.iter().map(|&(tp, _, _, index, ..)| (tp, index)));
        for (tp, end, has_files, index, disk, dir) in ranked.into_iter().filter(|(tp, _, _, index, ..)| all.homes[tp] != *index) {
            all.surplus.push((tp, index));
            all.suspect.extend(end.map(|_| tp));
            if end.is_some() && has_files {
                let (from, lost) = (dir.partition(tp), dir.root().join("lost"));
                all.report.notes.push(format!("{} is newer on another disk, and was moved to {}", from.display(), lost.display()));
                disk.create_dir(&lost).await?;
                disk.sync_dir(dir.root()).await?;
                staging::rename(disk, &from, &lost.join(format!("{tp}.{now_ms}"))).await?;
            }
        }
        Ok(())
    }

    /// Decides on the node's replicas that no directory has. They are offline while a directory is, because they may be there. Returns
    /// those that begin empty although they may have had records.
    pub fn account_for(&self, all: &mut Inventory, replicas: impl Iterator<Item = TopicPartition>) -> Vec<TopicPartition> {
        if !self.has_roster() {
            return Vec::new();
        }
        let mut unfound: Vec<_> = replicas.filter(|tp| !all.homes.contains_key(tp)).collect();
        if let Some(offline) = self.node.offline() {
            all.homes.extend(unfound.drain(..).map(|tp| (tp, offline)));
        }
        let is_outdated = self.node.survey.dirs.iter().any(|(_, standing)| matches!(standing, Standing::Known { is_outdated: true, .. }));
        if self.has_loss() || is_outdated { unfound } else { Vec::new() }
    }

    /// Formats the new directories like the first one, and writes the roster to all. What is suspect or lost must have been reported.
    pub async fn enrol(&self, now_ms: i64) -> StorageResult<()> {
        if !self.has_roster() {
            return Ok(());
        }
        let (disk, dir) = self.first();
        let meta = dir.read_meta(disk).await?.ok_or_else(|| StorageError::corrupt(dir.root(), None, "the identity has gone"))?;
        let before = self.node.survey.roster.as_ref().filter(|roster| roster.node == meta.directory_id);
        let mut roster = before.cloned().unwrap_or_else(|| Roster::alone(dir, &meta));
        roster.has_loss &= self.node.offline().is_some();
        let mut ids = BTreeMap::new();
        for (index, disk, dir) in self.online() {
            match self.node.survey.dirs[index].1 {
                Standing::Known { id, .. } if before.is_some() => roster.own = id,
                _ if index == 0 => roster.own = 0,
                _ => {
                    // No list names a directory before it has an identity, but for its own.
                    roster.advance(now_ms);
                    roster.own = roster.sequence;
                    roster.members.push(Member { id: roster.own, path: dir.absolute(), seen: 0 });
                    roster.write(disk, dir).await?;
                    dir.open_or_format(disk, &meta).await?;
                    begin_empty(disk, dir).await?;
                }
            }
            ids.insert(index, roster.own);
        }
        roster.members.sort_by_key(|member| member.id != ids[&0]);
        // The second round says who has taken the first.
        for _ in 0..2 {
            roster.advance(now_ms);
            let round = roster.clone();
            for (index, disk, dir) in self.online() {
                let written = async {
                    disk.create_dir(&staging::folder(dir)).await?;
                    Roster { own: ids[&index], ..round.clone() }.write(disk, dir).await?;
                    self.node.volumes[index].note_space(disk.space().await?);
                    dir.mark_one_of_several(disk).await
                };
                let member = roster.members.iter_mut().find(|member| member.id == ids[&index]);
                if let Some(((), member)) = self.judge(index, written.await)?.zip(member) {
                    (member.path, member.seen) = (dir.absolute(), round.sequence);
                }
            }
        }
        Ok(())
    }
}

impl Inventory {
    fn add(&mut self, index: usize, one: RecoveryReport) {
        let sum = &mut self.report;
        sum.partitions += one.partitions;
        sum.entries_redone += one.entries_redone;
        sum.bytes_redone += one.bytes_redone;
        sum.entries_skipped += one.entries_skipped;
        sum.unknown.extend(one.unknown);
        sum.forgotten.extend(one.forgotten);
        sum.absent.extend(one.absent);
        sum.notes.extend(one.notes);
        sum.lost_journal_end |= one.lost_journal_end;
        sum.memory_loss = sum.memory_loss.wrapping_add(one.memory_loss);
        self.stores.insert(index, (one.journals, Arc::new(one.segments)));
    }

    /// After a recovery, which has dropped them from the tables: removes what moves have left behind.
    async fn clear_staged<D: Disk>(
        &mut self,
        (index, disk, dir): (usize, &D, &DataDir),
        exists: &dyn Fn(TopicPartition) -> bool,
    ) -> StorageResult<()> {
        for (tp, staged) in staging::list(disk, dir).await? {
            match staged {
                Staged::Ready => {}
                Staged::Partial if exists(tp) && self.homes.get(&tp).is_some_and(|home| *home != index) => {
                    self.unfinished.push((tp, index))
                }
                Staged::Partial | Staged::Left => {
                    disk.remove_dir_all(&staged.path(dir, tp)).await?;
                    disk.sync_dir(&staging::folder(dir)).await?;
                }
            }
        }
        Ok(())
    }
}
