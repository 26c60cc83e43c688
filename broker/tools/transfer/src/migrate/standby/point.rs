//! `Point`: the log ends and group offsets of the source at a moment when no transaction is ending. A promotion can go back to it.
//!
//! A backup finds such a moment by comparing listings, and holds commits up for all those round trips. A standby is far away and needs one
//! every few seconds, so each broker waits for its own commits, and all brokers are asked at once. The pause then takes two round trips,
//! or three if transactions commit offsets. Kafka cannot pause, so it gets the backup's way.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_client::batches::Position;
use coreline_client::metadata::{Topic, Topics};
use coreline_client::offsets::LATEST;
use coreline_client::{ClientError, Cluster};
use coreline_reports::now_ms;
use coreline_wire::message::import::{ClosedTopic, Control, Part, Purpose};
use coreline_wire::message::standby::{Request, TOPIC};
use coreline_wire::record::{BatchBuilder, BatchHeader, Compression, validate};
use coreline_wire::{ErrorCode, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::site;
use crate::backup::group_offsets::{GroupOffsets, Written};
use crate::backup::instant;
use crate::groups::{self, Groups};
use crate::import::Importer;
use crate::migrate::trouble::{OnSide, Outcome, Trouble};
use crate::topics::{self, Offsets, id_of};

/// Most bytes of a point as JSON.
const BYTES_MAX: usize = 1 << 30;
/// Pauses in a row. Each tells of groups that the next one has to read.
const PAUSES_MAX: usize = 3;
/// A pause ends by itself after this time and three times that of its rehearsal.
const PAUSE_MS_MIN: u32 = 250;

/// See the module documentation. `storage/FORMAT.md` has its stored form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Point {
    /// 0 in the point of a rejoin.
    pub(super) time_ms: i64,
    /// By name, the id of each topic and the ends of its partitions.
    pub(super) ends: BTreeMap<String, (TopicId, Vec<i64>)>,
    pub(super) groups: Groups,
}

impl Point {
    fn new(time_ms: i64, topics: &[Topic], ends: &Offsets, groups: Groups) -> Point {
        let of = |topic: &Topic| Vec::from_iter(topic.partitions.iter().map(|p| ends[&(topic.name.clone(), p.index)]));
        Point { time_ms, ends: topics.iter().map(|topic| (topic.name.clone(), (id_of(topic), of(topic)))).collect(), groups }
    }

    /// Name, id, number and end of each partition.
    pub(super) fn logs(&self) -> impl Iterator<Item = (&String, TopicId, i32, i64)> {
        self.ends.iter().flat_map(|(name, (id, ends))| (0..).zip(ends).map(move |(index, end)| (name, *id, index, *end)))
    }

    pub(super) fn has(&self, name: &str, id: TopicId) -> bool {
        self.ends.get(name).is_some_and(|(own, _)| *own == id)
    }

    /// Forgets the topics whose names have other ids now. Their offsets would make groups skip records of the new topics.
    pub(super) fn keep_only(&mut self, id_of_name: impl Fn(&str) -> Option<TopicId>) {
        self.ends.retain(|name, (id, _)| id_of_name(name) == Some(*id));
        groups::retain(&mut self.groups, |_, topic, _, _| self.ends.contains_key(topic));
    }

    /// Whether nothing but time has passed between the two.
    pub(super) fn is_same(&self, other: &Point) -> bool {
        self.ends == other.ends && self.groups == other.groups
    }

    /// The one that a standby has stored last.
    pub(super) fn read(standby: &mut Cluster) -> Outcome<Option<Point>> {
        let partition = (TOPIC.to_owned(), 0);
        let end = topics::offsets(standby, std::slice::from_ref(&partition), LATEST, false).on_target()?[&partition];
        if end == 0 {
            return Ok(None);
        }
        let position = Position::new(partition, end - 1);
        let batches = standby.retry(|standby| standby.read_patiently(&position).and_then(|chunk| chunk.check().map(|()| chunk.batches)));
        let (batches, mut scratch) = (batches.on_target().map_err(|trouble| Trouble::Passing(trouble.to_string()))?, Vec::new());
        let mut decode = || {
            let header = BatchHeader::parse(&batches).ok()?;
            let mut records = validate::records(&header, batches.get(..header.size_bytes())?, BYTES_MAX, &mut scratch).ok()?;
            serde_json::from_slice(records.next()?.ok()?.value?).ok()
        };
        decode().map(Some).ok_or_else(|| Trouble::failed(format!("target: the recovery point in topic '{TOPIC}' cannot be read")))
    }

    /// Appends it to the standby's own topic, and deletes the earlier ones.
    pub(super) fn write(&self, standby: &mut Cluster, own: &ClosedTopic) -> Outcome<()> {
        let end = site::logs(standby, own.state.run, std::slice::from_ref(own)).on_target()?[0][0].end;
        let mut builder = BatchBuilder::new().base_offset(end).leader_epoch(0).compression(Compression::Zstd, None);
        builder.push(self.time_ms, None, Some(&serde_json::to_vec(self).expect("a point is plain data")), &[]);
        let batches = builder.build().map_err(|error| Trouble::failed(format!("cannot compress a recovery point: {error}")))?;
        let part = Part {
            partition: TopicPartition { topic: own.id, partition: 0 },
            expected_end: Some(end),
            batches,
            fill_to: 0,
            log_start: end,
        };
        match Importer::new(own.state.run).append(standby, vec![part]).on_target()?[0].is_applied {
            true => Ok(()),
            false => Err(Trouble::Passing("target: the recovery point was not stored".into())),
        }
    }
}

/// Takes points of one source.
#[derive(Default)]
pub(super) struct Taker {
    /// The groups in which transactions have committed offsets. Only these are read during a pause.
    transactional: Written,
}

impl Taker {
    pub(super) fn take(&mut self, source: &mut Cluster, can_drain: bool) -> Result<Point, ClientError> {
        let usual = source.timeout();
        // The other chores wait meanwhile.
        source.set_timeout(usual.min(std::time::Duration::from_secs(5)));
        let point = source.briefly(|source| if can_drain { self.take_drained(source) } else { take_unpaused(source) });
        source.set_timeout(usual);
        point
    }

    fn take_drained(&mut self, source: &mut Cluster) -> Result<Point, ClientError> {
        let (first, _) = served(source)?;
        let mut offsets = GroupOffsets::read(source, &|_| true)?;
        self.transactional.values_mut().for_each(|names| names.retain(|name| offsets.groups.contains_key(name)));
        for _ in 0..PAUSES_MAX {
            let (coordinators, (topics, nodes)) = (source.coordinator_epochs()?, served(source)?);
            let (partitions, began) = (topics::partitions(&topics), Instant::now());
            let mut read = |source: &mut Cluster| {
                let ends = topics::offsets(source, &partitions, LATEST, false)?;
                offsets.read_again(source, &self.transactional, &|_| true).map(|()| ends)
            };
            // Without transactions this is the point. Otherwise it shows that everybody answers, before anybody is held up.
            let (mut time_ms, mut ends) = (now_ms(), read(source)?);
            if !coordinators.is_empty() {
                let ms = PAUSE_MS_MIN.saturating_add((3 * began.elapsed()).as_millis() as u32);
                (time_ms, ends) = (now_ms(), in_pause(source, &nodes, ms, read)?);
            }
            let written = offsets.written(source)?.ok_or_else(|| busy("not all records of __consumer_offsets can be read"))?;
            let mut is_whole = source.coordinator_epochs()? == coordinators;
            for (partition, names) in written {
                let known = self.transactional.entry(partition).or_default();
                names.into_iter().for_each(|name| is_whole &= !known.insert(name));
            }
            // A transaction may have written to a partition that was added meanwhile.
            let sizes = |topics: &[Topic]| Vec::from_iter(topics.iter().map(|topic| (topic.id, topic.partitions.len())));
            if is_whole && sizes(&served(source)?.0) == sizes(&topics) {
                let mut groups = offsets.groups;
                let ids = |topics: &[Topic]| BTreeMap::from_iter(topics.iter().map(|topic| (topic.name.clone(), topic.id)));
                let (before, after) = (ids(&first), ids(&topics));
                groups::retain(&mut groups, |_, topic, _, _| {
                    after.get(topic).is_some_and(|id| before.get(topic).is_none_or(|was| was == id))
                });
                return Ok(Point::new(time_ms, &topics, &ends, groups));
            }
        }
        Err(busy("topics, coordinators or the groups of transactions keep changing"))
    }
}

/// The topics that a standby copies, and the brokers.
fn served(source: &mut Cluster) -> Result<(Vec<Topic>, Vec<i32>), ClientError> {
    let mut metadata = source.metadata(Topics::All)?;
    let closed = topics::closed(source)?;
    let is_filling = |topic: &Topic| {
        closed.iter().any(|one| one.id == id_of(topic) && !matches!(one.state.purpose, Purpose::Handover | Purpose::ShrinkTo(_)))
    };
    metadata.topics.retain(|topic| !topic.internal && !is_filling(topic));
    Ok((metadata.topics, metadata.brokers.iter().map(|broker| broker.id).collect()))
}

/// Reads while no commit is under way on any of these brokers.
fn in_pause<T>(
    source: &mut Cluster,
    nodes: &[i32],
    ms: u32,
    read: impl FnOnce(&mut Cluster) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let paused = source.import_control_each(nodes, |_| Control::Standby(Request::DrainCommits { ms }));
    let pauses = BTreeMap::from_iter(nodes.iter().zip(&paused).filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?.run))));
    let result = paused.into_iter().try_for_each(|answer| answer.map(drop)).and_then(|()| read(source));
    let resume = |node| Control::Standby(Request::ResumeCommits { pause: pauses[&node] });
    let resumed = source.import_control_each(&Vec::from_iter(pauses.keys().copied()), resume);
    result.and_then(|result| resumed.into_iter().try_for_each(|answer| answer.map(drop)).map(|()| result))
}

fn take_unpaused(source: &mut Cluster) -> Result<Point, ClientError> {
    let instant = instant::Instant::take(source, &|name| name != crate::migrate::survey::TIERING_TOPIC)?;
    let ends = instant.offsets.into_iter().map(|(partition, offsets)| (partition, offsets.end)).collect();
    Ok(Point::new(instant.time_ms, &instant.topics, &ends, instant.groups))
}

fn busy(why: &str) -> ClientError {
    ClientError::kafka(ErrorCode::RequestTimedOut.code(), Some(why), "found no moment at which all transactions are whole".into())
}
