//! Answers the tagged field of DescribeCluster that asks for one step of the self-test, and measures this node's disks for it.
//!
//! It needs Alter on the cluster, because it loads disks and links. A node measures one disk and one link at a time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coreline_dataplane::runtime::{ShardId, clock};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_health::self_test::{DiskFigures, Outcome, STEP_WITHIN, Step};
use coreline_text::figures::show_bytes;
use coreline_tuning::knob::ProbeKind;
use coreline_tuning::prove::disk::DiskFile;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;
use futures_channel::oneshot;

use super::describe_cluster::Field;

/// For the flushes, and again for the appends.
const DISK_TIME: Duration = Duration::from_secs(1);
/// The kernel divides an append of this size into requests that are in flight together.
const APPEND_BYTES: usize = 8 << 20;
const PAGE_BYTES: usize = 4096;
/// The file takes up to 160 MiB. This much must be free above the node's reserve, so that the test does not make a disk full.
const ROOM_BYTES: i64 = 256 << 20;
/// The largest reserve that a node chooses by itself.
const RESERVE_BYTES_MAX: i64 = 512 << 20;

static IS_TESTING_DISK: AtomicBool = AtomicBool::new(false);
static IS_TESTING_LINK: AtomicBool = AtomicBool::new(false);

/// The right to measure, until it is dropped.
struct Turn(&'static AtomicBool);

impl Turn {
    fn take(is_taken: &'static AtomicBool) -> Result<Turn, Outcome> {
        match is_taken.swap(true, Ordering::Relaxed) {
            true => Err(Outcome::Skipped("another step of a self-test still runs there".to_owned())),
            false => Ok(Turn(is_taken)),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Field {
    if !gate.alters_cluster() {
        return Err((ErrorCode::ClusterAuthorizationFailed, "it needs Alter on the cluster".into()));
    }
    let invalid = |why: String| (ErrorCode::InvalidRequest, format!("invalid step of a self-test: {why}"));
    let volumes = shard.disks.volumes();
    let outcome = match serde_json::from_slice(question).map_err(|error| invalid(error.to_string()))? {
        Step::List => Ok(Outcome::List(shard.node_id().get(), volumes.iter().map(|volume| volume.dir.absolute()).collect())),
        Step::Disk(index) => {
            let volume = volumes.get(index).ok_or_else(|| invalid(format!("there is no data directory {index}")))?;
            test_disk(volume.dir.root().to_owned(), shard.config.log_dir_free_min_bytes).await
        }
        Step::Link(peer) => test_link(shard, BrokerId::new(peer)).await,
    };
    Ok(serde_json::to_vec(&outcome.unwrap_or_else(|other| other)).expect("it has only texts and numbers").into())
}

async fn test_link(shard: &Shard, peer: BrokerId) -> Result<Outcome, Outcome> {
    let _turn = Turn::take(&IS_TESTING_LINK)?;
    match shard.mesh.call(ShardId::METADATA, ShardRequest::TestLink(peer)).await {
        Ok(ShardReply::LinkTested(outcome)) => Ok(*outcome),
        _ => Err(Outcome::Skipped("the node is stopping".to_owned())),
    }
}

/// On a thread of its own, so that a disk that hangs holds up no other work. The thread keeps the turn for as long as that lasts.
async fn test_disk(dir: PathBuf, reserve_bytes: i64) -> Result<Outcome, Outcome> {
    let (turn, (sender, receiver)) = (Turn::take(&IS_TESTING_DISK)?, oneshot::channel());
    let measuring = move || {
        let outcome = measure(&dir, reserve_bytes).unwrap_or_else(|error| Outcome::Broken(error.to_string()));
        drop(turn);
        // The client may have gone.
        let _ = sender.send(outcome);
    };
    std::thread::Builder::new().name("self-test".into()).spawn(measuring).map_err(|error| Outcome::Skipped(error.to_string()))?;
    let outcome = clock::within(STEP_WITHIN, receiver).await.and_then(Result::ok);
    outcome.ok_or_else(|| Outcome::Broken(format!("it has not written the test's file within {} s", STEP_WITHIN.as_secs())))
}

/// The file has no name, so nothing is left of it even if the process is killed.
fn measure(dir: &Path, reserve_bytes: i64) -> io::Result<Outcome> {
    let volume = nix::sys::statvfs::statvfs(dir)?;
    let free_bytes = i64::try_from(volume.blocks_available().saturating_mul(volume.fragment_size())).unwrap_or(i64::MAX);
    let reserve_bytes = if reserve_bytes < 0 { RESERVE_BYTES_MAX } else { reserve_bytes };
    // Deleted topics are purged a quarter above the reserve.
    let needed_bytes = ROOM_BYTES.saturating_add(reserve_bytes).saturating_add(reserve_bytes / 4);
    if free_bytes < needed_bytes {
        return Ok(Outcome::Skipped(format!("it has {} free, and the test needs {}", show_bytes(free_bytes), show_bytes(needed_bytes))));
    }
    let mut file = DiskFile::create(dir)?;
    let flushes = file.distribution(ProbeKind::WriteFlush, DISK_TIME)?;
    let mut memory = vec![0; APPEND_BYTES + PAGE_BYTES];
    let start = memory.as_ptr().align_offset(PAGE_BYTES);
    let rate = file.flushed_append_rate(&mut memory[start..start + APPEND_BYTES], DISK_TIME)?;
    Ok(Outcome::Disk(DiskFigures { flush_us: flushes.p50 as u64, flush_p99_us: flushes.p99 as u64, bytes_per_s: rate as u64 }))
}
