//! Moves the metadata log of a node with several disks away from one that fails, hangs or has no room, while the node runs.
//!
//! Vote, entries and snapshot are all in memory, so the old disk is not read and the member stays the same. The copy counts once the roster
//! of its directory says so. The other directories learn it when they answer, and their logs are then removed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::task_queue::{self, Queue};
use coreline_dataplane::{random, time};
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::roster::Roster;
use coreline_storage::disks::start::OpenDisks;
use coreline_storage::disks::{Trouble, rename};
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use futures_lite::future::or;

use super::driver::QuorumHandle;
use super::home::Placed;
use super::log_content::LogContent;
use super::log_file::{LogFileConfig, LogFiles};
use super::stored::{FrameBody, StoredEntry};
use super::{mark, state_machine, store};

/// Time between two looks at the disks.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The disk that should have the log, of disks with these troubles. `is_stuck` if a write on the present one does not get through.
/// A disk may have no room for it without any trouble, so the disks that have `refused` it least often come first.
fn wanted_disk(troubles: &[Option<Trouble>], refused: &[u64], present: usize, is_stuck: bool) -> Option<usize> {
    let is_lost = troubles[present] > Some(Trouble::Full);
    if !is_lost && !is_stuck {
        return Some(present);
    }
    // A disk that refuses records keeps a reserve.
    let worst = is_lost.then_some(Trouble::Full);
    (0..troubles.len()).filter(|disk| *disk != present && troubles[*disk] <= worst).min_by_key(|disk| (refused[*disk], troubles[*disk]))
}

struct Keeper<D: Disk> {
    quorum: QuorumHandle<D>,
    disks: OpenDisks<D>,
    refused: RefCell<Vec<u64>>,
    /// Work on a disk holds a clone.
    busy: Vec<Rc<()>>,
}

impl<D: Disk> QuorumHandle<D> {
    /// Keeps the log on a disk that works, and returns when all are offline. A write that takes longer than `write_limit` counts as hung.
    pub(crate) async fn keep_on_working_disk(self, disks: OpenDisks<D>, write_limit: Duration) {
        self.snapshots.home.watch(Arc::clone(&disks.node), write_limit);
        let (refused, busy) = disks.disks.iter().map(|_| (0, Rc::default())).unzip();
        Rc::new(Keeper { quorum: self, disks, refused: RefCell::new(refused), busy }).run().await;
    }
}

impl<D: Disk> Keeper<D> {
    async fn run(self: Rc<Self>) {
        let (home, node) = (&self.quorum.snapshots.home, &self.disks.node);
        // After a move: the roster that names the present place, and the disks that do not have it.
        let (mut newest, mut uninformed) = (None::<Roster>, BTreeSet::new());
        while self.disks.online().next().is_some() {
            if let Some(to) = self.next_move() {
                home.begin_move();
                match self.settle(to, &mut newest).await {
                    Some(()) => uninformed = (0..node.volumes().len()).filter(|index| *index != to).collect(),
                    None => self.refused.borrow_mut()[to] += 1,
                }
            } else if let Some(roster) = newest.as_ref().filter(|_| !home.is_moving()) {
                for index in uninformed.clone() {
                    let roster = roster.clone();
                    let informing = self.on_disk(index, async move |disk, dir| inform(disk, dir, &roster).await);
                    if or(self.until_next_move(), informing).await.is_some() {
                        uninformed.remove(&index);
                    }
                }
            }
            clock::sleep(LOOK_EVERY).await;
        }
    }

    /// After a move that has failed this may be the present disk, which then has to outbid a roster that may have arrived.
    fn next_move(&self) -> Option<usize> {
        let (home, present) = (&self.quorum.snapshots.home, self.disks.node.metadata_disk());
        let troubles: Vec<_> = (0..self.busy.len()).map(|index| self.trouble(index)).collect();
        wanted_disk(&troubles, &self.refused.borrow(), present, home.is_overdue() || self.quorum.waits_for_room())
            .filter(|to| *to != present || home.is_moving())
    }

    async fn until_next_move(&self) -> Option<()> {
        while self.next_move().is_none() {
            clock::sleep(LOOK_EVERY).await;
        }
        None
    }

    /// `None` if the disk is offline, hangs or is full; any other error takes it offline. Work on a disk that hangs runs to its end
    /// unawaited, and the disk gets no other until then, because the two would write the same files.
    async fn on_disk<T: 'static>(&self, index: usize, work: impl AsyncFnOnce(&D, &DataDir) -> StorageResult<T> + 'static) -> Option<T> {
        let (disk, volume) = (self.disks.disks[index].as_ref()?, &self.disks.node.volumes()[index]);
        if self.trouble(index) > Some(Trouble::Full) {
            return None;
        }
        let (own_disk, dir, busy) = (disk.clone(), volume.dir.clone(), Rc::clone(&self.busy[index]));
        let working = task_queue::spawn(Queue::Net, "metadata", async move {
            let _busy = busy;
            work(&own_disk, &dir).await
        });
        volume.unless_lost(disk, working.detach()).await.ok()??.map_err(|error| volume.fail_unless_short(&error)).ok()
    }

    fn trouble(&self, index: usize) -> Option<Trouble> {
        self.disks.node.volumes()[index].trouble().max((Rc::strong_count(&self.busy[index]) > 1).then_some(Trouble::Hung))
    }

    /// Makes a disk the one with the log, and lets the writers go on.
    async fn settle(self: &Rc<Self>, to: usize, newest: &mut Option<Roster>) -> Option<()> {
        let (own, node, mut files) = (self.on_disk(to, Roster::of).await?, &self.disks.node, None);
        let roster = newest.get_or_insert_with(|| own.clone());
        if to != node.metadata_disk() {
            let (keeper, roster) = (Rc::clone(self), roster.clone());
            files = Some(self.on_disk(to, async move |disk, dir| keeper.prepare(disk, dir, &roster).await).await?);
        }
        let mut claim = Roster { own: own.own, ..roster.clone() };
        claim.take_metadata(time::now_ms());
        // If the outcome stays unknown, each later roster outbids this one.
        (roster.sequence, roster.metadata_since) = (claim.sequence + 1, claim.sequence + 1);
        // Twice, so that damage to one copy does not bring back the old place.
        for claim in [claim.clone(), claim.clone()] {
            self.on_disk(to, async move |disk, dir| claim.write(disk, dir).await).await?;
        }
        *roster = claim;
        if files.is_some() {
            let [from, to] = [node.metadata_disk(), to].map(|index| node.volumes()[index].dir.absolute());
            tracing::warn!("moved the metadata log from {from} to {to}");
        }
        node.set_metadata_disk(to);
        self.quorum.snapshots.home.end_move(files);
        Some(())
    }

    /// Puts a copy of the log into a directory, and opens its files.
    async fn prepare(&self, disk: &D, dir: &DataDir, roster: &Roster) -> StorageResult<(LogFiles<D>, Placed<D>, Placed<D>)> {
        let (staged, folder) = (dir.moving_quorum(), dir.quorum());
        // After an earlier move or attempt, its roster may claim the log that is now replaced.
        inform(disk, dir, roster).await?;
        self.copy(disk, &staged).await?;
        rename(disk, &staged, &folder).await?;
        let (snapshot, mark) = (state_machine::open_file(disk, &folder).await?.0, mark::read(disk, &folder).await?.0);
        Ok((self.open_log(disk, &folder).await?, (disk.clone(), snapshot), (disk.clone(), mark)))
    }

    async fn copy(&self, disk: &D, folder: &Path) -> StorageResult<()> {
        let (content, mut files) = (self.quorum.log.with(LogContent::clone), self.open_log(disk, folder).await?);
        self.quorum.snapshots.copy_to(disk, folder).await?;
        let mut copied = LogContent { vote: content.vote, purged: content.purged, ..LogContent::default() };
        loop {
            let entries = store::one_message(&content, copied.last().map_or(0, |last| last.index + 1)..u64::MAX);
            let last = entries.last().map(|entry| entry.log_id).or(copied.last());
            let committed = content.committed.filter(|committed| Some(*committed) <= last);
            let body =
                FrameBody::Entries { committed: committed.map(Into::into), entries: entries.iter().map(StoredEntry::from).collect() };
            files.append(&[body], &copied).await?;
            if last == content.last() {
                return Ok(());
            }
            copied.committed = committed;
            copied.append(entries);
        }
    }

    async fn open_log(&self, disk: &D, folder: &Path) -> StorageResult<LogFiles<D>> {
        let salt = random::number().unwrap_or_else(|_| time::now_ms().unsigned_abs());
        Ok(LogFiles::open(disk.clone(), folder, self.quorum.member(), salt, LogFileConfig::default()).await?.0)
    }
}

/// Gives a directory the roster and removes its log: all at once, because a part of a log could pass for a whole one.
async fn inform<D: Disk>(disk: &D, dir: &DataDir, newest: &Roster) -> StorageResult<()> {
    Roster { own: Roster::of(disk, dir).await?.own, ..newest.clone() }.write(disk, dir).await?;
    let (staged, folder) = (dir.moving_quorum(), dir.quorum());
    disk.create_dir(&folder).await?;
    rename(disk, &folder, &staged).await?;
    disk.create_dir(&folder).await?;
    Ok(disk.remove_dir_all(&staged).await?)
}

/// At the start of a node that runs alone: removes the logs that moves have left behind.
///
/// # Errors
/// If the log had moved to a directory, and the node has then run without that and on the old log.
pub(crate) async fn discard_old_logs<D: Disk>(disks: &OpenDisks<D>) -> StorageResult<()> {
    let ((first_disk, first), Some(newest)) = (disks.first(), disks.node.roster_at_start()) else { return Ok(()) };
    let has_log = async |disk: &D, dir: &DataDir| disk.list_dir(&dir.quorum()).await.is_ok_and(|files| !files.is_empty());
    for (index, disk, dir) in disks.known().skip(1) {
        if !has_log(disk, dir).await {
            continue;
        }
        if !has_log(first_disk, first).await {
            let why = format!("the metadata log is missing. Restore it, or put the older {} in its place", dir.quorum().display());
            return Err(StorageError::corrupt(&first.quorum(), None, why));
        }
        let own = Roster::of(disk, dir).await?;
        if own.has_metadata() && own.metadata_since > newest.metadata_since {
            let why = format!(
                "the metadata log had moved here, but the node has since run on the older one in {0}, so each may have changes of its \
                 own. To go on with this one, put it in the place of {0}; to go on with that one, move this one away",
                first.quorum().display()
            );
            return Err(StorageError::corrupt(&dir.quorum(), None, why));
        }
        disks.judge(index, inform(disk, dir, newest).await)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Trouble::{Full, Hung, Offline};
    use super::*;

    #[test]
    fn the_log_leaves_only_for_a_better_disk() {
        assert_eq!(wanted_disk(&[Some(Hung), None, Some(Full)], &[0, 1, 0], 0, false), Some(2));
        let wanted_disk = |troubles: &[_], present, is_stuck| wanted_disk(troubles, &[0; 3], present, is_stuck);
        assert_eq!(wanted_disk(&[None, Some(Full)], 1, false), Some(1));
        assert_eq!(wanted_disk(&[None, Some(Full)], 1, true), Some(0));
        assert_eq!(wanted_disk(&[Some(Full), Some(Full)], 1, true), None);
        assert_eq!(wanted_disk(&[Some(Hung), Some(Full), None], 0, false), Some(2));
        assert_eq!(wanted_disk(&[Some(Offline), Some(Hung), Some(Full)], 0, false), Some(2));
        assert_eq!(wanted_disk(&[Some(Offline), Some(Hung)], 0, false), None);
    }
}
