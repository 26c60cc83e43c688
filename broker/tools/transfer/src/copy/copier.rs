//! `Copier`: the threads that fetch batches from the source and append them to the target, one for each broker of the source.
//!
//! They share a [`Board`] with the main thread, and hold its lock for no request. After an election two threads may have the same partition
//! for a moment; the target takes an append only at the log end that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use coreline_client::batches::{Asked, Chunk, Position, RESPONSE_BYTES};
use coreline_client::metadata::{Metadata, Topics};
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::session::Session;
use coreline_client::world;
use coreline_client::world::Job;
use coreline_client::{ClientError, Cluster, Partition, named};
use coreline_health::health::copies::Pulse;
use coreline_reports::now_ms;
use coreline_wire::ErrorCode;
use coreline_wire::message::import::{Arrival, LogState, Part, Refusal, Run};
use coreline_wire::record::BatchHeader;
use kafka_protocol::messages::offset_for_leader_epoch_response::EpochEndOffset;
use uuid::Uuid;

use super::portion::Portion;
use super::progress::Progress;
use super::track::{Step, Track, truncated};
use super::trouble::{OnSide, Outcome, Trouble};
use crate::compaction::is_same;
use crate::copy::clusters::Clusters;
use crate::import::Importer;
use crate::pause;
use crate::topics::{epoch_ends, id_of, offsets};

/// The next step if the producer ids of both clusters overlap.
pub(crate) const RENEW_PRODUCERS: &str = "run this command once with --new-producer-ids, and before the cutover restart or stop every \
    producer that has used the target until then";

const THREADS_MAX: usize = 16;
/// Most bytes that the threads hold. A single batch that needs more is copied alone.
const HELD_BYTES_MAX: usize = 256 << 20;
/// A response is held once as it came, and in an append whose buffer may have grown to twice its size.
const COPIES_OF_A_RESPONSE: usize = 3;
/// How long the source waits for new records, and a thread after an error.
const POLL: Duration = Duration::from_millis(200);
/// After errors, a thread asks for the source's leaders this often at most.
const REROUTE_EVERY: Duration = Duration::from_secs(2);
/// Lets records gather when the copy has caught up, since the target flushes each append.
const LINGER: Duration = Duration::from_millis(20);

/// A copy that had all records so short a time ago gets only new ones.
const JUST_NOW_MS: i64 = 2_000;

/// What the threads share.
#[derive(Debug, Default)]
pub(crate) struct Board {
    pub(crate) tracks: BTreeMap<Partition, Track>,
    /// Most bytes per second.
    pub(crate) rate: Option<u64>,
    /// No record may reach the target for now.
    pub(crate) is_paused: bool,
    /// The latest error, until the main thread takes it.
    pub(crate) trouble: Option<Trouble>,
    pub(crate) progress: Progress,
    /// The source's brokers. Their places here, which never change, give them their threads.
    nodes: Vec<i32>,
    held_bytes: usize,
    /// When the rate allows for all that was fetched.
    paid_at: Option<Instant>,
    is_halted: bool,
}

impl Board {
    /// Takes the source's leaders.
    pub(crate) fn route(&mut self, source: &Metadata) {
        let new = Vec::from_iter(source.brokers.iter().map(|broker| broker.id).filter(|id| !self.nodes.contains(id)));
        self.nodes.extend(new);
        for topic in &source.topics {
            for p in &topic.partitions {
                if let Some(track) = self.tracks.get_mut(&(topic.name.clone(), p.index)) {
                    (track.leader, track.leader_epoch) = (if track.address.topic == id_of(topic) { p.leader } else { -1 }, p.leader_epoch);
                }
            }
        }
    }

    /// The time up to which the source is copied, and what holds the copy up.
    pub(crate) fn look(&mut self) -> (i64, Pulse) {
        let pulse = self.progress.look(&self.tracks, now_ms());
        (self.progress.copied_ms, pulse)
    }

    fn led_by(&self, node: i32) -> impl Iterator<Item = (&Partition, &Track)> {
        self.tracks.iter().filter(move |(_, track)| track.leader == node && track.stopped.is_none() && track.lacks_marker_of.is_none())
    }

    /// A broker whose connection broke may come back with another log.
    fn distrust(&mut self, node: i32) {
        self.tracks.values_mut().filter(|track| track.leader == node).for_each(|track| track.checked_in = None);
    }

    fn report(&mut self, trouble: Trouble) {
        self.progress.fail(&trouble.to_string(), now_ms());
        if matches!(self.trouble, None | Some(Trouble::Passing(_))) {
            self.trouble = Some(trouble);
        }
    }
}

#[derive(Default)]
pub(crate) struct Shared {
    board: Mutex<Board>,
}

impl Shared {
    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hold(&self, bytes: usize) -> Held<'_> {
        loop {
            let mut board = self.board();
            if board.held_bytes == 0 || board.held_bytes + bytes <= HELD_BYTES_MAX {
                board.held_bytes += bytes;
                return Held(self, bytes);
            }
            drop(board);
            pause(LINGER / 10);
        }
    }
}

/// Bytes that count towards [`HELD_BYTES_MAX`].
struct Held<'a>(&'a Shared, usize);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.board().held_bytes -= self.1;
    }
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Copier {
    shared: Arc<Shared>,
    threads: Vec<Job<()>>,
}

impl Copier {
    pub(crate) fn board(&self) -> MutexGuard<'_, Board> {
        self.shared.board()
    }

    /// [`Board::look`] for another thread.
    pub(crate) fn looker(&self) -> impl Fn() -> (i64, Pulse) + Send + use<> {
        let shared = Arc::clone(&self.shared);
        move || shared.board().look()
    }

    /// Starts the threads that are missing.
    pub(crate) fn staff(&mut self, clusters: &Clusters, run: Run) -> Outcome<()> {
        // A thread ends only when it is halted. The panic of one goes on here.
        self.threads.retain(|thread| thread.result().is_none());
        self.board().is_halted = false;
        let wanted = self.board().nodes.len().min(THREADS_MAX);
        for place in self.threads.len()..wanted {
            let (source, target, shared) = (clusters.source.sibling(), clusters.target.sibling(), Arc::clone(&self.shared));
            let work = move || {
                let (ahead, sessions, portion) = Default::default();
                Worker { shared: &shared, source, target, importer: Importer::new(run), ahead, sessions, portion }.run(place);
            };
            self.threads.push(world::spawn(format!("copy-{place}"), work)?);
        }
        Ok(())
    }

    /// Ends the threads and waits for their last appends.
    pub(crate) fn halt(&mut self) {
        self.board().is_halted = true;
        self.threads.drain(..).for_each(Job::join);
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        self.board().is_halted = true;
    }
}

/// A fetch in flight, with its time and the leader epochs that it names.
struct Fetch {
    asked: Asked,
    asked_ms: i64,
    epochs: BTreeMap<Partition, i32>,
}

struct Worker<'a> {
    shared: &'a Shared,
    source: Cluster,
    target: Cluster,
    importer: Importer,
    /// By broker, the fetch that it answers while the target writes the one before.
    ahead: BTreeMap<i32, Fetch>,
    /// By broker, while no fetch is in flight.
    sessions: BTreeMap<i32, Session>,
    portion: Portion,
}

impl Worker<'_> {
    fn run(mut self, place: usize) {
        let mut reroute_at = world::now();
        while !self.shared.board().is_halted {
            let nodes = Vec::from_iter(self.shared.board().nodes.iter().copied().skip(place).step_by(THREADS_MAX));
            for node in &nodes {
                let wait = POLL / nodes.len() as u32;
                // A partition that cannot be prepared does not hold up the others.
                if let Err(trouble) = self.find_ends(*node).and(self.check_epochs(*node)).and(self.copy(*node, wait)) {
                    self.shared.board().report(trouble);
                    pause(wait);
                    if reroute_at <= world::now()
                        && let Ok(metadata) = self.source.briefly(|source| source.metadata(Topics::All))
                    {
                        reroute_at = world::now() + REROUTE_EVERY;
                        self.shared.board().route(&metadata);
                    }
                }
            }
        }
    }

    /// Asks the target where its logs end.
    fn find_ends(&mut self, node: i32) -> Outcome<()> {
        let question = |(partition, track): (&Partition, &Track)| (partition.clone(), Part { partition: track.address, ..Part::default() });
        let (partitions, parts): (Vec<_>, Vec<_>) =
            self.shared.board().led_by(node).filter(|(_, t)| t.copy.is_none()).map(question).unzip();
        self.append(&partitions, &parts, |_, track, state| (track.copy, track.checked_in) = (Some(state), None))
    }

    /// KIP-320: a new leader must have all that was copied from the old one.
    fn check_epochs(&mut self, node: i32) -> Outcome<()> {
        let unchecked = |(partition, track): (&Partition, &Track)| {
            Some((partition.clone(), (track.copy.filter(|_| track.position().is_none())?, track.leader_epoch)))
        };
        let copies: BTreeMap<_, _> = self.shared.board().led_by(node).filter_map(unchecked).collect();
        let epochs = |partition: &Partition| (copies[partition].0.last_epoch.max(0), copies[partition].1);
        let mut outcome = Ok(());
        let ends = epoch_ends(&mut self.source, node, &Vec::from_iter(copies.keys().cloned()), epochs).on_source()?;
        let last = |(partition, found): &(Partition, EpochEndOffset)| {
            let (copy, _) = copies
                .get(partition)
                .filter(|(copy, _)| found.error_code == 0 && (copy.start + 1..=found.end_offset).contains(&copy.end))?;
            Some((partition.clone(), copy.end - 1))
        };
        let alike = self.alike(ends.iter().filter_map(last).collect());
        for (partition, found) in ends {
            let Some(&(copy, leader_epoch)) = copies.get(&partition) else { continue };
            if found.error_code != 0 {
                outcome = Err(Trouble::Passing(format!("source: {}: {}", named(&partition), ErrorCode::from_code(found.error_code))));
                continue;
            }
            // The connection is about to carry other fetches.
            self.ahead.clear();
            let is_sound = alike.contains(&partition) || self.is_still_there(&partition, copy, found.end_offset)?;
            if let Some(track) = self.shared.board().tracks.get_mut(&partition).filter(|track| track.copy == Some(copy)) {
                track.checked_in = Some(leader_epoch);
                track.stopped = track.stopped.take().or((!is_sound).then(|| truncated(found.end_offset.clamp(0, copy.end))));
            }
        }
        outcome
    }

    /// The partitions in which both sides have the same records at these offsets, as far as a few round trips for all of them show that.
    fn alike(&mut self, offsets: BTreeMap<Partition, i64>) -> BTreeSet<Partition> {
        if offsets.len() < 2 {
            return BTreeSet::new();
        }
        // The check of each single partition reports the errors.
        let first =
            |cluster: &mut Cluster| cluster.first_batches(offsets.clone(), self.portion.bytes()).inspect_err(|_| cluster.forget_routes());
        let [ours, theirs] = [&mut self.target, &mut self.source].map(|cluster| first(cluster).unwrap_or_default());
        let is_alike = |partition: &Partition, ours: &BatchHeader| {
            ours.record_count > 0 && theirs.get(partition).is_some_and(|theirs| is_same(theirs, ours))
        };
        ours.into_iter().filter(|(partition, ours)| is_alike(partition, ours)).map(|(partition, _)| partition).collect()
    }

    /// Whether the source has the end of the copy, whose last leader epoch ends there at `epoch_end`. Beyond that the copy may have only
    /// a gap. Its last batch is compared too, because a source that was restored from a snapshot uses leader epochs a second time.
    fn is_still_there(&mut self, partition: &Partition, copy: LogState, epoch_end: i64) -> Outcome<bool> {
        let mut offset = epoch_end.min(copy.end - 1).max(copy.start);
        while offset < copy.end {
            let ours = first_batch(Some(self.shared), &mut self.target, partition, offset).on_target()?;
            let ours = ours.ok_or_else(|| Trouble::Passing(format!("target: {} has no batch at offset {offset}", named(partition))))?;
            if ours.record_count > 0 {
                let theirs = first_batch(Some(self.shared), &mut self.source, partition, offset).on_source()?;
                let is_there = theirs.filter(|theirs| theirs.base_offset < ours.next_offset()).map(|theirs| is_same(&theirs, &ours));
                // Otherwise retention or compaction may have removed it.
                if !is_there.unwrap_or(epoch_end >= copy.end) {
                    return Ok(false);
                }
                // A log that has the last batch has those before it.
                offset = copy.end - 1;
            }
            offset = ours.next_offset().max(offset);
        }
        Ok(true)
    }

    /// One fetch and its append.
    fn copy(&mut self, node: i32, wait: Duration) -> Outcome<()> {
        let Some(fetch) = self.ahead.remove(&node).map_or_else(|| self.ask(node, &[], wait), |fetch| Ok(Some(fetch)))? else {
            pause(wait / 2);
            return Ok(());
        };
        let (shared, Fetch { asked, asked_ms, epochs }) = (self.shared, fetch);
        // The time of a response counts from its first bytes, which leaves out the wait for records.
        let answer = self.source.take_in(asked, |bytes| (shared.hold(bytes * COPIES_OF_A_RESPONSE), bytes, world::now()));
        let lose = |_: &ClientError| (self.portion.shrink(), shared.board().distrust(node)).1;
        let (chunks, (_held, size, began), session) = answer.inspect_err(lose).on_source()?;
        self.portion.learn(size, world::since(began));
        let mut session = session.unwrap_or_default();
        if chunks.iter().any(|chunk| chunk.error != ErrorCode::None) {
            session.renew();
        }
        self.sessions.insert(node, session);
        let (mut taken, mut parts, mut lost, mut outcome) = (Vec::new(), Vec::new(), BTreeMap::new(), Ok(()));
        let mut unproven = Vec::new();
        let (mut board, now_ms) = (shared.board(), now_ms());
        let is_paused = board.is_paused;
        for chunk in chunks.into_iter().filter(|_| !is_paused) {
            let track = board.tracks.get_mut(&chunk.partition).filter(|track| track.leader_epoch == epochs[&chunk.partition]);
            let Some(track) = track else { continue };
            match track.fetched(&chunk, asked_ms, now_ms) {
                Step::Rest => {}
                Step::Append(part) => {
                    parts.push(part);
                    taken.push(chunk);
                }
                Step::AppendIfMarkersStay(part) => unproven.push((chunk, part)),
                Step::Locate => _ = lost.insert(chunk.partition, chunk.offset),
                Step::Reroute => outcome = chunk.check().map_err(|error| Trouble::Passing(format!("source: {error}"))),
                Step::Stop(why) => track.stopped = Some(why),
            }
        }
        drop(board);
        for (chunk, part) in unproven {
            match self.transaction_without_marker(&chunk.partition)? {
                None => {
                    parts.push(part);
                    taken.push(chunk);
                }
                offset => shared.board().tracks.get_mut(&chunk.partition).into_iter().for_each(|track| track.lacks_marker_of = offset),
            }
        }
        let bytes = parts.iter().map(|part| part.batches.len()).sum();
        self.keep_rate(bytes);
        let is_behind = bytes >= RESPONSE_BYTES / 8 || taken.iter().any(|chunk| chunk.next_offset < chunk.high_watermark);
        if is_behind && let Some(next) = self.ask(node, &taken, Duration::ZERO)? {
            self.ahead.insert(node, next);
        }
        self.date(&taken, &mut parts)?;
        let partitions = Vec::from_iter(taken.iter().map(|chunk| chunk.partition.clone()));
        let appended =
            self.append(&partitions, &parts, |i, track, state| track.appended(state, &taken[i], epochs[&partitions[i]], asked_ms));
        if !is_behind {
            pause(LINGER);
        }
        appended.and(self.locate(&lost)).and(outcome)
    }

    /// Gives each part the time at which the records of its chunk came to the source.
    fn date(&mut self, chunks: &[Chunk], parts: &mut [Part]) -> Outcome<()> {
        if !parts.is_empty() && !self.source.can_import().on_source()? {
            parts.iter_mut().for_each(|part| part.arrival = Arrival::UnlessExpired(None));
            return Ok(());
        }
        let (board, since_ms) = (self.shared.board(), now_ms() - JUST_NOW_MS);
        let is_old = |chunk: &&Chunk| board.tracks.get(&chunk.partition).is_some_and(|track| track.caught_up_ms < since_ms);
        let last = chunks.iter().filter(is_old).map(|chunk| (chunk.partition.clone(), (chunk.next_offset - 1).max(0))).collect();
        drop(board);
        let told = self.source.arrivals(&last);
        for (chunk, part) in chunks.iter().zip(parts) {
            part.arrival = told.get(&chunk.partition).map_or(Arrival::Now, |at| Arrival::By(at.timestamp));
        }
        Ok(())
    }

    /// The first offset of a transaction that is open in the copy, and whose marker may be gone from the source. The copy would end it by
    /// the producer's next marker, and so could commit aborted records. Compaction keeps a marker as long as any batch of its transaction.
    fn transaction_without_marker(&mut self, partition: &Partition) -> Outcome<Option<i64>> {
        // The connections are about to carry other fetches.
        self.ahead.clear();
        for open in self.target.retry(|target| target.open_transactions(std::slice::from_ref(partition))).on_target()? {
            let theirs = first_batch(None, &mut self.source, partition, open.first_offset).on_source()?;
            if !theirs.is_some_and(|batch| batch.base_offset <= open.first_offset && batch.producer_id == open.producer_id) {
                return Ok(Some(open.first_offset));
            }
        }
        Ok(None)
    }

    /// Sends a fetch that continues behind the chunks that are about to be appended.
    fn ask(&mut self, node: i32, pending: &[Chunk], wait: Duration) -> Outcome<Option<Fetch>> {
        let pending: BTreeMap<_, _> = pending.iter().map(|chunk| (&chunk.partition, chunk.next_offset)).collect();
        let board = self.shared.board();
        let mut led = Vec::from_iter(board.led_by(node).filter(|(_, track)| !track.is_held_back() && !board.is_paused));
        led.sort_by_key(|(_, track)| track.served_ms);
        let positions = Vec::from_iter(led.into_iter().filter_map(|(partition, track)| {
            let (offset, topic_id) = (*pending.get(partition).unwrap_or(&track.position()?), Uuid::from_bytes(track.address.topic.0));
            Some(Position { partition: partition.clone(), offset, topic_id, leader_epoch: track.leader_epoch })
        }));
        let bytes = board.rate.map_or(usize::MAX, |rate| rate as usize / 4).min(self.portion.bytes());
        drop(board);
        if positions.is_empty() {
            return Ok(None);
        }
        let (asked_ms, epochs) = (now_ms(), positions.iter().map(|position| (position.partition.clone(), position.leader_epoch)).collect());
        let session = self.sessions.remove(&node).unwrap_or_default();
        let asked = self.source.ask_in(Some(session), node, positions, bytes, wait).inspect_err(|_| self.shared.board().distrust(node));
        Ok(Some(Fetch { asked: asked.on_source()?, asked_ms, epochs }))
    }

    /// Sends one part for each partition, and passes the place and result of each that succeeds to `take`.
    fn append(&mut self, partitions: &[Partition], parts: &[Part], take: impl Fn(usize, &mut Track, LogState)) -> Outcome<()> {
        if parts.is_empty() {
            return Ok(());
        }
        let results = self.importer.append_once(&mut self.target, parts).on_target()?;
        let (mut board, mut outcome) = (self.shared.board(), Ok(()));
        for (place, (partition, result)) in partitions.iter().zip(results).enumerate() {
            let Some(track) = board.tracks.get_mut(partition) else { continue };
            match result {
                Ok(state) => take(place, track, state),
                Err(Refusal { code: ErrorCode::ProducerFenced, .. }) => return Err(Trouble::Replaced),
                Err(Refusal { code, message }) if code.is_retriable() && code != ErrorCode::CorruptMessage => {
                    (track.copy, track.is_full) = (None, track.is_full || code == ErrorCode::KafkaStorageError);
                    outcome = Err(ClientError::kafka(code.code(), Some(&message), named(partition)));
                }
                Err(Refusal { code: ErrorCode::InvalidProducerIdMapping, message }) => {
                    track.stopped = Some(format!("the target refuses its batches: {message}; {RENEW_PRODUCERS}"));
                }
                Err(Refusal { code, message }) => track.stopped = Some(format!("the target refuses its batches: {code}: {message}")),
            }
        }
        outcome.on_target()
    }

    fn locate(&mut self, lost: &BTreeMap<Partition, i64>) -> Outcome<()> {
        let partitions = Vec::from_iter(lost.keys().cloned());
        let starts = offsets(&mut self.source, &partitions, EARLIEST, false).on_source()?;
        let ends = offsets(&mut self.source, &partitions, LATEST, false).on_source()?;
        for (partition, offset) in lost {
            if let Some(track) = self.shared.board().tracks.get_mut(partition) {
                track.located(*offset, starts[partition], ends[partition]);
            }
        }
        Ok(())
    }

    fn keep_rate(&self, bytes: usize) {
        let (mut board, now) = (self.shared.board(), world::now());
        let Some(rate) = board.rate.filter(|_| bytes > 0) else { return };
        let due = board.paid_at.unwrap_or(now).max(now);
        board.paid_at = Some(due + Duration::from_secs_f64(bytes as f64 / rate as f64));
        drop(board);
        while world::now() < due && !self.shared.board().is_halted {
            pause(due.saturating_duration_since(world::now()).min(POLL));
        }
    }
}

/// The batch at an offset or after it; `None` if the offset is out of range or at the end. A thread that holds bytes already passes no
/// `shared`, because it could wait for itself.
pub(crate) fn first_batch(
    shared: Option<&Shared>,
    cluster: &mut Cluster,
    partition: &Partition,
    offset: i64,
) -> Result<Option<BatchHeader>, ClientError> {
    let admit = |bytes| shared.map(|shared| shared.hold(bytes));
    cluster.retry(|cluster| {
        let node = cluster.by_leader(std::slice::from_ref(partition))?.into_keys().next().unwrap_or(-1);
        let asked = cluster.ask_batches(node, vec![Position::new(partition.clone(), offset)], 1, Duration::ZERO)?;
        let (chunks, _held) = cluster.take_batches(asked, admit)?;
        chunks.iter().filter(|chunk| chunk.error.is_retriable()).try_for_each(Chunk::check)?;
        // A leader that throttles returns nothing, which does not say that the batch is gone.
        if chunks.iter().any(|chunk| chunk.is_unanswered() && chunk.next_offset == offset) {
            return Err(ClientError::kafka(ErrorCode::OffsetNotAvailable.code(), None, format!("{} at offset {offset}", named(partition))));
        }
        Ok(chunks.first().and_then(|chunk| BatchHeader::parse(&chunk.batches).ok()))
    })
}
