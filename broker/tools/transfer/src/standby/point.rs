//! `Point`: the log ends and group offsets of the source at a moment when no transaction is ending. A promotion can go back to it.

use std::collections::BTreeMap;

use coreline_client::Cluster;
use coreline_client::batches::Position;
use coreline_client::offsets::LATEST;
use coreline_wire::message::import::{ClosedTopic, Part};
use coreline_wire::message::standby::TOPIC;
use coreline_wire::record::{BatchBuilder, BatchHeader, Compression, validate};
use coreline_wire::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::site;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups::{self, Group, Groups};
use crate::import::Importer;
use crate::topics;

/// Most bytes of a point as JSON.
const BYTES_MAX: usize = 1 << 30;

/// See the module documentation. `storage/FORMAT.md` has its stored form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Point {
    /// 0 in the point of a rejoin.
    pub(super) time_ms: i64,
    /// By name, the id of each topic and the ends of its partitions. A partition without transactions may have had a later end.
    pub(super) ends: BTreeMap<String, (TopicId, Vec<i64>)>,
    pub(super) groups: Groups,
    /// The topics that could not be copied. They have the ends and offsets of an earlier point.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) left_out: Vec<String>,
    /// The transactional ids that may have been committing, on a source that cannot pause them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unsure: Vec<String>,
}

impl Point {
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

    /// Takes the ends and the offsets of these topics from an earlier point.
    pub(super) fn carry_over(&mut self, earlier: &Point, is_carried: impl Fn(&str, TopicId) -> bool) {
        let carried = BTreeMap::from_iter(earlier.ends.iter().filter(|(name, (id, _))| is_carried(name, *id)));
        if carried.is_empty() {
            return;
        }
        self.ends.extend(carried.iter().map(|(name, ends)| ((*name).clone(), (*ends).clone())));
        groups::retain(&mut self.groups, |_, topic, _, _| !carried.contains_key(&topic.to_owned()));
        for (name, group) in &earlier.groups {
            for (topic, offsets) in group.topics.iter().filter(|(topic, _)| carried.contains_key(topic)) {
                let own = self.groups.entry(name.clone()).or_insert_with(|| Group { is_share: group.is_share, ..Group::default() });
                own.topics.insert(topic.clone(), offsets.clone());
            }
        }
    }

    /// Whether nothing but time has passed between the two.
    pub(super) fn is_same(&self, other: &Point) -> bool {
        (&self.ends, &self.groups, &self.left_out, &self.unsure) == (&other.ends, &other.groups, &other.left_out, &other.unsure)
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
            ..Part::default()
        };
        match Importer::knowing(own.state.run, std::slice::from_ref(own)).append(standby, vec![part]).on_target()?[0].is_applied {
            true => Ok(()),
            false => Err(Trouble::Passing("target: the recovery point was not stored".into())),
        }
    }
}
