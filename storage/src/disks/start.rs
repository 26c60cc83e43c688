//! The start of all data directories: ends the moves that a crash has interrupted, recovers the disks side by side, finds the disk of each
//! partition, and formats new directories.
//!
//! An error of the first directory ends the start. Any other one goes offline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_wire::ids::TopicPartition;
use futures_util::future::join_all;

use super::lives::{Lives, Stamp};
use super::misplaced::{Placement, Site};
use super::roster::{Member, Roster};
use super::staging::{self, Staged};
use super::survey::Standing;
use super::whereabouts::Whereabouts;
use super::{NodeDisks, folder, twice};
use crate::cleaner::linked;
use crate::data_dir::{DataDir, JournalId};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::recovery::run::{RecoveryReport, SegmentListing, begin_empty, placed_segments, recover_without};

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
    /// Partitions that must not be opened because their folder is not whole or not there, with what the operator is told.
    pub(super) fenced: BTreeMap<TopicPartition, String>,
    /// Remains of partitions that live on another disk.
    pub(super) surplus: Vec<(TopicPartition, usize)>,
    /// Moves to begin again, with their targets.
    pub(super) unfinished: Vec<(TopicPartition, usize)>,
    /// What each disk knows of topic ids that have returned.
    pub(super) stamps: BTreeMap<usize, Stamp>,
    /// Partitions of which a disk has a log of an earlier life. That one does not count.
    pub(super) earlier: BTreeSet<TopicPartition>,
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

    /// Whether a directory was restored from a copy that is older than the others.
    pub fn is_outdated(&self, index: usize) -> bool {
        matches!(self.node.survey.dirs[index].1, Standing::Known { is_outdated: true, .. })
    }

    fn has_roster(&self) -> bool {
        self.node.are_several() || self.node.survey.roster.as_ref().is_some_and(|roster| roster.sequence > 0)
    }

    fn has_loss(&self) -> bool {
        self.node.survey.roster.as_ref().is_some_and(|roster| roster.has_loss)
    }

    /// As [`crate::recover`], for all directories that are formatted or have got the folders of partitions.
    pub async fn recover(&self, exists: &dyn Fn(TopicPartition) -> bool, now_ms: i64) -> StorageResult<Inventory> {
        self.recover_lives(exists, &Lives::new(), now_ms).await
    }

    /// The same, but logs of earlier lives do not count. They stay until [`OpenDisks::clear_earlier_lives`].
    pub async fn recover_lives(&self, exists: &dyn Fn(TopicPartition) -> bool, lives: &Lives, now_ms: i64) -> StorageResult<Inventory> {
        let mut all = Inventory::default();
        let staged = if self.has_roster() { self.settle_moves(&mut all).await? } else { BTreeMap::new() };
        let in_use = self.format_filled(now_ms).await?;
        let stamps = self.stamps(&in_use).await?;
        let is_earlier = |tp, index| stamps.get(&index).is_some_and(|stamp| stamp.is_before(lives, tp));
        let is_in_place = |tp, index| staged.get(&(tp, index)).is_none_or(|staged| *staged == Staged::Ready);
        let counts = |tp, index| exists(tp) && is_in_place(tp, index) && !is_earlier(tp, index);
        let mut placement = self.find_folders(&in_use, &counts).await?;
        let mut reports = self.recover_each(&in_use, &counts, &placement, now_ms).await?;
        let is_unjudged = |tp| !placement.misplaced.contains_key(tp) && placement.folders_of(*tp).next().is_some();
        if reports.values().flat_map(|report| &report.waiting).any(is_unjudged) {
            // Only now do the tables have the partitions that were in a journal alone.
            placement.add_moves(Placement::find(&self.sites(&in_use), &counts, self.node.offline().is_some()).await);
        }
        let adopted = self.follow_folders(&in_use, &mut placement, now_ms).await?;
        let adopters = adopted.values().copied().collect();
        for (index, later) in self.recover_each(&adopters, &counts, &placement, now_ms).await? {
            reports.entry(index).or_default().continue_with(later);
        }
        let mut disks_of: BTreeMap<TopicPartition, BTreeSet<usize>> = BTreeMap::new();
        let mut waiting = BTreeSet::new();
        for (index, Site { disk, dir }) in self.sites(&in_use) {
            let Some(mut report) = reports.remove(&index) else { continue };
            let Some(mut present) = self.judge(index, dir.list_partitions(disk).await)? else { continue };
            for list in [&mut report.unknown, &mut report.forgotten, &mut report.absent, &mut report.waiting] {
                list.retain(|tp| !staged.contains_key(&(*tp, index)));
            }
            for list in [&mut report.unknown, &mut report.forgotten, &mut present] {
                all.earlier.extend(list.extract_if(.., |tp| is_earlier(*tp, index)));
            }
            let is_outdated = self.is_outdated(index);
            if is_outdated {
                let path = dir.absolute();
                report.notes.push(format!("{path} is older than the other data directories: its partitions may lack records"));
            }
            for &tp in present.iter().chain(&report.unknown).chain(&report.absent).chain(&report.waiting) {
                if let Some(other) = all.homes.insert(tp, index).filter(|other| *other != index) {
                    disks_of.entry(tp).or_default().extend([other, index]);
                }
                all.suspect.extend((is_outdated || report.lost_journal_end).then_some(tp));
            }
            waiting.extend(report.waiting.iter().map(|tp| (*tp, index)));
            all.add(index, report);
        }
        // These are incomplete, or a disk has failed during their adoption. All their files stay where they are.
        for (tp, whereabouts) in &placement.misplaced {
            if let Whereabouts::Incomplete { expected_on: home } | Whereabouts::Moved { from: home, .. } = *whereabouts {
                if adopted.contains_key(tp) {
                    continue;
                }
                disks_of.remove(tp);
                all.homes.insert(*tp, home);
                all.fenced.insert(*tp, self.why_incomplete(*tp, home, &placement));
            }
        }
        twice::choose(&self.sites(&in_use), &disks_of, &adopted, &mut all).await?;
        for (tp, index) in waiting.into_iter().filter(|(tp, index)| all.homes.get(tp) == Some(index)) {
            let why = match self.node.offline().filter(|offline| *offline != index) {
                Some(offline) => {
                    format!("the folder is not there; it may be in {}, which is offline", self.node.volumes[offline].dir.absolute())
                }
                None => {
                    "the folder is missing, lacks files, or is a link that leads nowhere: mount its disk or put the folder back".to_owned()
                }
            };
            all.fenced.entry(tp).or_insert(why);
        }
        for (index, disk, dir) in self.known().filter(|_| self.has_roster()) {
            self.judge(index, all.clear_staged((index, disk, dir), exists, self.node.offline().is_some()).await)?;
        }
        Ok(Inventory { stamps, ..all })
    }

    /// Those of these directories that are not offline.
    fn sites(&self, indexes: &BTreeSet<usize>) -> BTreeMap<usize, Site<'_, D>> {
        self.online().filter(|(index, ..)| indexes.contains(index)).map(|(index, disk, dir)| (index, Site { disk, dir })).collect()
    }

    /// Formats the new directories already if an operator has moved partitions into one. Returns all that are formatted.
    async fn format_filled(&self, now_ms: i64) -> StorageResult<BTreeSet<usize>> {
        let known = BTreeSet::from_iter(self.known().map(|(index, ..)| index));
        for (_, disk, dir) in self.online().filter(|(index, ..)| !known.contains(index)) {
            if !dir.list_partitions(disk).await?.is_empty() {
                self.format_new(now_ms).await?;
                return Ok(self.online().map(|(index, ..)| index).collect());
            }
        }
        Ok(known)
    }

    /// Compares folders and tables, and takes out of recovery's way what it would mistake.
    async fn find_folders(&self, in_use: &BTreeSet<usize>, counts: &dyn Fn(TopicPartition, usize) -> bool) -> StorageResult<Placement> {
        if !self.has_roster() {
            return Ok(Placement::default());
        }
        let sites = self.sites(in_use);
        let lacks_a_disk = self.node.offline().is_some();
        let mut placement = Placement::find(&sites, counts, lacks_a_disk).await;
        for &index in sites.keys() {
            if self.judge(index, placement.remove_second_names(&sites, index).await)? == Some(true) {
                placement = Placement::find(&sites, counts, lacks_a_disk).await;
            }
        }
        // A folder that recovery would empty may have been put back by hand, with bulk data that only another disk's journal knows of.
        let voided = placement.voided_with_records(&sites).await;
        for (&index, site) in &sites {
            let is_wanted = |tp| counts(tp, index) && voided.get(&tp).is_some_and(|disks| disks.iter().any(|disk| *disk != index));
            if voided.keys().any(|tp| is_wanted(*tp)) {
                let placed = self.judge(index, placed_segments(site.disk, site.dir, &is_wanted).await)?;
                placement.add_placed(index, placed);
            }
        }
        placement.judge_each(&sites, voided.into_keys()).await;
        for (&index, site) in &self.sites(in_use) {
            self.judge(index, placement.keep_returned(site, index).await)?;
        }
        Ok(placement)
    }

    /// Recovers these directories side by side. One that fails has no report.
    async fn recover_each(
        &self,
        indexes: &BTreeSet<usize>,
        counts: &dyn Fn(TopicPartition, usize) -> bool,
        placement: &Placement,
        now_ms: i64,
    ) -> StorageResult<BTreeMap<usize, RecoveryReport>> {
        let one = async |(index, site): (usize, Site<'_, D>)| {
            let is_away = |tp| placement.is_away(tp, index);
            (index, recover_without(site.disk, site.dir, &|tp| counts(tp, index), &is_away, now_ms).await)
        };
        let mut reports = BTreeMap::new();
        for (index, outcome) in join_all(self.sites(indexes).into_iter().map(one)).await {
            reports.extend(self.judge(index, outcome)?.map(|report| (index, report)));
        }
        Ok(reports)
    }

    /// Gives each disk the table entries and journal entries of the folders that were moved to it. Returns their disks.
    async fn follow_folders(
        &self,
        in_use: &BTreeSet<usize>,
        placement: &mut Placement,
        now_ms: i64,
    ) -> StorageResult<BTreeMap<TopicPartition, usize>> {
        let mut routes: BTreeMap<[usize; 2], Vec<TopicPartition>> = BTreeMap::new();
        for (tp, whereabouts) in &placement.misplaced {
            if let Whereabouts::Moved { from, to } = *whereabouts {
                routes.entry([from, to]).or_default().push(*tp);
            }
        }
        let mut adopted = BTreeMap::new();
        for ([from, to], partitions) in routes {
            let sites = self.sites(in_use);
            let Some((source, target)) = sites.get(&from).zip(sites.get(&to)) else { continue };
            let Some(papers) = self.judge(from, source.papers_of(&partitions).await)? else { continue };
            let Some(()) = self.judge(to, target.adopt(papers, now_ms).await)? else { continue };
            for tp in partitions {
                tracing::info!(partition = %tp, from = source.dir.absolute(), to = target.dir.absolute(), "found the partition on another disk");
                adopted.insert(tp, to);
            }
        }
        placement.note_adopted(&adopted);
        Ok(adopted)
    }

    fn why_incomplete(&self, tp: TopicPartition, home: usize, placement: &Placement) -> String {
        let others = placement.folders_of(tp).filter(|index| *index != home);
        let others = Vec::from_iter(others.map(|index| self.node.volumes[index].dir.partition(tp).display().to_string())).join(" and ");
        format!("the log is not whole here, and {others} cannot take its place: put all its files into one of these folders")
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

    /// Formats the new directories like the first one, unless this start has done so. Returns the list that has them, and the member id
    /// of each directory.
    async fn format_new(&self, now_ms: i64) -> StorageResult<(Roster, BTreeMap<usize, u64>)> {
        let (disk, dir) = self.first();
        let meta = dir.read_meta(disk).await?.ok_or_else(|| StorageError::corrupt(dir.root(), None, "the identity has gone"))?;
        let before = self.node.survey.roster.as_ref().filter(|roster| roster.node == meta.directory_id);
        let mut roster = before.cloned().unwrap_or_else(|| Roster::alone(dir, &meta));
        let mut ids = BTreeMap::new();
        for (index, disk, dir) in self.online() {
            match self.node.survey.dirs[index].1 {
                Standing::Known { id, .. } if before.is_some() => roster.own = id,
                _ if index == 0 => roster.own = 0,
                Standing::New if dir.read_meta(disk).await?.is_some() => roster = Roster::read(disk, dir, &meta).await?,
                _ => {
                    // No list names a directory before it has an identity, but for its own.
                    roster.advance(now_ms);
                    roster.own = roster.sequence;
                    roster.members.push(Member { id: roster.own, path: dir.absolute(), seen: 0 });
                    self.stamp_new(disk, dir).await?;
                    roster.write(disk, dir).await?;
                    if before.is_some() {
                        dir.open_or_format_further(disk, &meta).await?;
                    } else {
                        dir.open_or_format(disk, &meta).await?;
                    }
                    begin_empty(disk, dir).await?;
                }
            }
            ids.insert(index, roster.own);
        }
        Ok((roster, ids))
    }

    /// Formats the new directories like the first one, and writes the roster to all. What is suspect or lost must have been reported.
    pub async fn enrol(&self, now_ms: i64) -> StorageResult<()> {
        if !self.has_roster() {
            return Ok(());
        }
        let (mut roster, ids) = self.format_new(now_ms).await?;
        roster.has_loss &= self.node.offline().is_some();
        roster.members.sort_by_key(|member| member.id != ids[&0]);
        // The second round says who has taken the first.
        for _ in 0..2 {
            roster.advance(now_ms);
            let round = roster.clone();
            for (index, disk, dir) in self.online() {
                let written = async {
                    disk.create_dir(&dir.moving()).await?;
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
    /// Keeps a partition from being opened. If it is given up, its files go to `lost/`.
    pub fn fence(&mut self, tp: TopicPartition, why: &str) {
        self.fenced.insert(tp, why.to_owned());
    }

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
        lacks_a_disk: bool,
    ) -> StorageResult<()> {
        for (tp, staged) in staging::list(disk, dir).await? {
            let path = staged.path(dir, tp);
            let home = self.homes.get(&tp).filter(|_| !self.fenced.contains_key(&tp) && !self.report.absent.contains(&tp));
            let is_needless = !exists(tp) || home.is_some();
            match staged {
                Staged::Ready => continue,
                Staged::Partial if exists(tp) && is_needless && home != Some(&index) => {
                    self.unfinished.push((tp, index));
                    continue;
                }
                // The disk with the log may never return.
                _ if !is_needless && lacks_a_disk => continue,
                _ if !is_needless => {
                    folder::keep_in_lost(disk, dir, tp, &path, "is what a move has left of a log that no disk has").await?
                }
                Staged::Partial | Staged::Left => {}
            }
            linked::remove_folder(disk, &path, tp).await?;
            disk.sync_dir(&dir.moving()).await?;
        }
        Ok(())
    }
}
