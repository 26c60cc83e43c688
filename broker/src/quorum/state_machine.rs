//! The quorum's state machine: applies committed batches to the metadata image through `metadata/replay`, and makes snapshots of it.
//!
//! Applying a batch cannot fail. [`MetadataState`] shares the image, and the delta since the last publication, with the controller's driver
//! on the same shard. A snapshot is reported only when it is flushed and renamed into place.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_dataplane::purgatory::Watermark;
use coreline_dataplane::runtime::blocking::compute;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{BrokerImage, ImagePosition, MetadataDelta, MetadataImage};
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use coreline_storage::snapshot_file::{self, SnapshotFile};
use coreline_wire::ids::BrokerId;
use futures_util::lock::Mutex;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend};

use super::disk_full_retry::DiskFullRetry;
use super::home::{Home, Placed};
use super::snapshot::{CONTENT_BYTES_MAX, CONTENT_VERSION, SnapshotContent, version_of};
use super::store::LogReader;
use super::types::{Entry, LogId, MetadataSnapshot, Payload, QuorumTypes, SnapshotMeta, StoredMembership};

/// Above this number of partitions, another thread encodes the snapshot, because it would block the shard for more than about a
/// millisecond.
const INLINE_PARTITIONS_MAX: usize = 4_000;
/// The same for the bytes of the schema registry.
const INLINE_SCHEMA_BYTES_MAX: usize = 256 << 10;
/// Number of records to replay before other tasks run. A record takes about 100 ns to 2 us.
const RECORDS_PER_TURN: usize = 512;

/// The applied image. The state machine and its readers on the metadata shard share it through clones.
#[derive(Clone)]
pub struct MetadataState(Rc<Shared>);

struct Shared {
    applied: RefCell<Applied>,
    /// Index of the last applied entry; tasks can wait for the next one.
    index: Watermark<i64>,
    /// In a cluster: the log, whose vote names the leader.
    log: OnceCell<LogReader>,
}

#[derive(Default)]
struct Applied {
    image: Arc<MetadataImage>,
    delta: MetadataDelta,
    last: Option<LogId>,
    membership: StoredMembership,
}

impl MetadataState {
    fn new() -> MetadataState {
        let applied = Applied { image: Arc::new(MetadataImage::empty()), ..Applied::default() };
        MetadataState(Rc::new(Shared { applied: RefCell::new(applied), index: Watermark::new(-1), log: OnceCell::new() }))
    }

    /// The applied image.
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.0.applied.borrow().image)
    }

    /// Takes the changes that were applied since the last call.
    pub(crate) fn take_delta(&self) -> MetadataDelta {
        std::mem::take(&mut self.0.applied.borrow_mut().delta)
    }

    /// Id of the last applied entry.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.0.applied.borrow().last
    }

    /// Index of the last applied entry.
    pub fn applied(&self) -> &Watermark<i64> {
        &self.0.index
    }

    /// Sets the node that leads the quorum. It is part of the image but not of the log.
    pub(crate) fn set_controller(&self, id: BrokerId) {
        let mut applied = self.0.applied.borrow_mut();
        if applied.image.controller_id != id {
            Arc::make_mut(&mut applied.image).controller_id = id;
            applied.delta.controller_changed = true;
        }
    }

    /// From now on each applied entry names the node that leads as the controller. A new leader always writes one.
    pub(super) fn name_controller_by(&self, log: LogReader) {
        let _ = self.0.log.set(log);
    }

    fn name_controller(&self) {
        let vote = self.0.log.get().and_then(|log| log.with(|content| content.vote)).filter(|vote| vote.committed);
        let node = vote.and_then(|vote| {
            let image = self.image();
            let is_leader = |broker: &&Arc<BrokerImage>| broker.node.as_ref().is_some_and(|node| node.member == vote.leader_id.voted_for);
            image.brokers().find(is_leader).map(|broker| broker.id)
        });
        if let Some(id) = node {
            self.set_controller(id);
        }
    }

    /// Applies an entry. A large batch is replayed in steps on a private copy, so that readers never see a part of it.
    async fn apply<D: Disk>(&self, disk: &D, id: LogId, payload: Payload) {
        let replayed = match &payload {
            EntryPayload::Normal(batch) if batch.0.len() > RECORDS_PER_TURN => Some(self.replay_in_turns(disk, &batch.0).await),
            _ => None,
        };
        let mut applied = self.0.applied.borrow_mut();
        let Applied { image, delta, last, membership } = &mut *applied;
        assert!(last.is_none_or(|last| last.index < id.index), "entry {id} is applied after {last:?}");
        if let Some((mut replayed, change)) = replayed {
            // It is not in the log and may have changed during the replay.
            replayed.controller_id = image.controller_id;
            *image = Arc::new(replayed);
            delta.append(change);
        }
        let image = Arc::make_mut(image);
        match payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(batch) if batch.0.len() > RECORDS_PER_TURN => {}
            EntryPayload::Normal(batch) => replay_batch(image, delta, &batch.0),
            EntryPayload::Membership(members) => *membership = StoredMembership::new(Some(id), members),
        }
        image.position = ImagePosition { quorum_epoch: *id.leader_id, index: id.index };
        *last = Some(id);
        drop(applied);
        self.name_controller();
        self.0.index.advance(id.index as i64);
    }

    async fn replay_in_turns<D: Disk>(&self, disk: &D, records: &[MetadataRecord]) -> (MetadataImage, MetadataDelta) {
        let (mut image, mut delta) = (MetadataImage::clone(&self.image()), MetadataDelta::default());
        for some in records.chunks(RECORDS_PER_TURN) {
            replay_batch(&mut image, &mut delta, some);
            disk.sleep(Duration::ZERO).await;
        }
        (image, delta)
    }

    fn install(&self, meta: &SnapshotMeta, mut image: MetadataImage) {
        let mut applied = self.0.applied.borrow_mut();
        image.controller_id = applied.image.controller_id;
        let change = MetadataDelta::between(&applied.image, &image);
        applied.delta.merge(&change);
        applied.image = Arc::new(image);
        applied.last = meta.last_log_id;
        applied.membership = meta.last_membership.clone();
        drop(applied);
        self.name_controller();
        self.0.index.advance(meta.last_log_id.map_or(-1, |id| id.index as i64));
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        let applied = self.0.applied.borrow();
        SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership.clone() }
    }
}

/// Applies committed entries and makes snapshots.
pub struct StateMachine<D: Disk> {
    state: MetadataState,
    pub(super) snapshots: Rc<Snapshots<D>>,
}

/// The newest snapshot, on disk and in memory.
pub(super) struct Snapshots<D: Disk> {
    disk: D,
    file: Mutex<Placed<D>>,
    pub(super) home: Rc<Home<D>>,
    current: RefCell<Option<(SnapshotMeta, Kept)>>,
    pub(super) retry: DiskFullRetry,
}

/// A snapshot in memory.
#[derive(Clone)]
enum Kept {
    Bytes(Bytes),
    /// It is encoded again when somebody needs it. Its schemas are shared with the applied image, and its bytes would be a second copy.
    Image {
        image: Arc<MetadataImage>,
        was_needed: bool,
    },
}

impl Kept {
    fn of(image: &MetadataImage, bytes: Bytes) -> Kept {
        if image.schemas.used_bytes() <= INLINE_SCHEMA_BYTES_MAX {
            return Kept::Bytes(bytes);
        }
        Kept::Image { image: Arc::new(image.clone()), was_needed: false }
    }
}

impl<D: Disk> StateMachine<D> {
    /// Loads the newest snapshot from `dir`, which must exist.
    ///
    /// # Errors
    /// `Corrupt` when there is a snapshot but it cannot be used.
    pub async fn open(disk: D, dir: &Path) -> StorageResult<StateMachine<D>> {
        let (file, found) = open_file(&disk, dir).await?;
        let (home, current, retry) = Default::default();
        let snapshots = Rc::new(Snapshots { file: Mutex::new((disk.clone(), file)), disk, home, current, retry });
        let machine = StateMachine { state: MetadataState::new(), snapshots };
        if let Some(found) = found {
            let (meta, image) = load(&found.bytes).map_err(|why| StorageError::corrupt(&found.path, None, why))?;
            let kept = Kept::of(&image, Bytes::from_owner(found.bytes));
            machine.state.install(&meta, image);
            *machine.snapshots.current.borrow_mut() = Some((meta, kept));
        }
        Ok(machine)
    }

    /// The applied image.
    pub fn state(&self) -> MetadataState {
        self.state.clone()
    }

    /// Applies a committed entry.
    pub(super) async fn apply_entry(&self, entry: Entry) {
        self.state.apply(&self.snapshots.disk, entry.log_id, entry.payload).await;
    }

    /// Takes the present image for a snapshot.
    pub(super) fn snapshot_builder(&self) -> SnapshotBuilder<D> {
        SnapshotBuilder { meta: self.state.meta(), image: self.state.image(), snapshots: Rc::clone(&self.snapshots) }
    }

    /// The last entry in the newest snapshot, if there is one.
    pub(crate) fn snapshot_last(&self) -> Option<LogId> {
        self.snapshots.current.borrow().as_ref().and_then(|(meta, _)| meta.last_log_id)
    }

    /// Members of the quorum as of the newest snapshot.
    pub(crate) fn snapshot_membership(&self) -> Option<StoredMembership> {
        self.snapshots.current.borrow().as_ref().map(|(meta, _)| meta.last_membership.clone())
    }
}

pub(crate) async fn open_file<D: Disk>(disk: &D, dir: &Path) -> StorageResult<(SnapshotFile, Option<snapshot_file::Snapshot>)> {
    SnapshotFile::open(disk, dir, "metadata", *b"CLQS", CONTENT_VERSION, CONTENT_BYTES_MAX).await
}

impl<D: Disk> Snapshots<D> {
    pub(super) async fn newest(&self) -> Option<MetadataSnapshot> {
        let (meta, kept) = self.current.borrow().clone()?;
        let (image, was_needed) = match kept {
            Kept::Bytes(snapshot) => return Some(Snapshot { meta, snapshot }),
            Kept::Image { image, was_needed } => (image, was_needed),
        };
        let encoded = (Arc::clone(&image), meta.clone());
        let snapshot = compute(move || store(&encoded.0, &encoded.1)).await;
        // The consensus library asks once at the start, but again and again for a member that does not answer.
        if let Some((_, kept)) = self.current.borrow_mut().as_mut().filter(|(current, _)| *current == meta) {
            *kept = if was_needed { Kept::Bytes(snapshot.clone()) } else { Kept::Image { image, was_needed: true } };
        }
        Some(Snapshot { meta, snapshot })
    }

    /// Writes the newest one, if there is one, to another directory.
    pub(super) async fn copy_to(&self, disk: &D, dir: &Path) -> StorageResult<()> {
        let Some(Snapshot { snapshot: bytes, .. }) = self.newest().await else { return Ok(()) };
        open_file(disk, dir).await?.0.write(disk, version_of(&bytes), &bytes).await
    }

    async fn write(&self, meta: SnapshotMeta, image: &MetadataImage, bytes: Bytes) -> io::Result<()> {
        let mut file = self.file.lock().await;
        // The leader's snapshot has arrived while this one was made.
        if self.current.borrow().as_ref().is_some_and(|(current, _)| current.last_log_id > meta.last_log_id) {
            return Ok(());
        }
        let write =
            async |(disk, file): &mut Placed<D>| self.retry.write(disk, async || file.write(disk, version_of(&bytes), &bytes).await).await;
        self.home.write(&mut *file, &self.home.snapshot, write).await.map_err(|error| io::Error::other(error.to_string()))?;
        *self.current.borrow_mut() = Some((meta, Kept::of(image, bytes)));
        Ok(())
    }
}

impl<D: Disk> RaftStateMachine<QuorumTypes> for StateMachine<D> {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder<D>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.state.0.applied.borrow();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<QuorumTypes>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.apply_entry(entry).await;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<D> {
        self.snapshot_builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        let (_, image) = load(&snapshot).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        self.snapshots.write(meta.clone(), &image, snapshot).await?;
        self.state.install(meta, image);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<MetadataSnapshot>, io::Error> {
        Ok(self.snapshots.newest().await)
    }
}

/// Makes a snapshot of the image at the time when the builder was created.
pub struct SnapshotBuilder<D: Disk> {
    meta: SnapshotMeta,
    image: Arc<MetadataImage>,
    snapshots: Rc<Snapshots<D>>,
}

impl<D: Disk> RaftSnapshotBuilder<QuorumTypes> for SnapshotBuilder<D> {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<MetadataSnapshot, io::Error> {
        let (image, meta) = (Arc::clone(&self.image), self.meta.clone());
        let bytes = if image.partition_count() <= INLINE_PARTITIONS_MAX && image.schemas.used_bytes() <= INLINE_SCHEMA_BYTES_MAX {
            store(&image, &meta)
        } else {
            compute(move || store(&image, &meta)).await
        };
        self.snapshots.write(self.meta.clone(), &self.image, bytes.clone()).await?;
        tracing::info!(bytes = bytes.len(), last = ?self.meta.last_log_id.map(|id| id.index), "metadata snapshot written");
        Ok(Snapshot { meta: self.meta.clone(), snapshot: bytes })
    }
}

pub(super) fn store(image: &MetadataImage, meta: &SnapshotMeta) -> Bytes {
    let membership = &meta.last_membership;
    let content =
        SnapshotContent::of(image, meta.last_log_id.map(Into::into), membership.log_id().map(Into::into), membership.membership().into());
    Bytes::from_owner(content.to_bytes())
}

pub(super) fn load(bytes: &[u8]) -> Result<(SnapshotMeta, MetadataImage), String> {
    let content = SnapshotContent::from_bytes(bytes)?;
    let membership = content.membership.to_membership()?;
    let last_membership = StoredMembership::new(content.membership_id.map(Into::into), membership);
    let meta = SnapshotMeta { last_log_id: content.last.map(Into::into), last_membership };
    Ok((meta, content.to_image()?))
}
