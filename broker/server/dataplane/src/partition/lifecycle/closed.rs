//! `Closed`: what a partition takes and tells while its topic is closed to clients, or deleted. Pure; `import.rs` does the appending.

use std::ops::Range;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::LeaderEpoch;
use coreline_wire::message::import::{Purpose, RETIRED_PRODUCER, Refusal, Run};
use coreline_wire::record::BatchHeader;

use crate::metadata::MetadataImage;
use crate::planted::planted;

/// For a reader whose position the copy may not have reached. Every client tries again after it, and keeps its position.
pub(in crate::partition) const NOT_YET: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// The closure of a partition's topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    pub(in crate::partition) run: Run,
    pub(in crate::partition) purpose: Purpose,
    /// Nobody may read it: the ACLs of its records are those of another name.
    pub(in crate::partition) is_hidden: bool,
    /// It is deleted and kept. It is the source of no copy, but takes as little as one.
    pub(in crate::partition) is_deleted: bool,
    /// Some replica may still have the log of a deleted topic with this id.
    pub(in crate::partition) is_reborn: bool,
    /// What its settings say. Only a standby cleans the log meanwhile.
    pub(in crate::partition) is_compacted: bool,
    /// It belongs to a standby, so it stays closed for long.
    pub(in crate::partition) is_of_standby: bool,
    /// When a standby was last the live site.
    locked_ms: i64,
}

impl Closed {
    pub(in crate::partition) fn of(image: &MetadataImage, name: &str, is_compacted: bool) -> Option<Closed> {
        let topic = image.topic_by_any_name(name)?;
        if topic.is_deleted() {
            let purpose = Purpose::ShrinkTo(topic.id);
            return Some(Closed {
                run: 0,
                purpose,
                is_hidden: true,
                is_deleted: true,
                is_reborn: false,
                is_compacted,
                is_of_standby: false,
                locked_ms: 0,
            });
        }
        let (closure, is_reborn) = (image.closure(topic.id)?, image.imports.reborn.contains_key(&topic.id));
        Some(Closed {
            run: closure.run,
            purpose: closure.purpose,
            is_hidden: image.is_hidden(topic),
            is_deleted: false,
            is_reborn,
            is_compacted,
            is_of_standby: coreline_metadata::standby::is_of_standby(closure),
            locked_ms: image.imports.standby.locked_ms,
        })
    }

    /// A standby hides its leader epochs, so a reader cannot name the right one. Just after it was the live site, the error for a wrong
    /// one is what makes a reader ask for metadata, which send it away.
    pub(in crate::partition) fn takes_any_epoch(self, now_ms: i64) -> bool {
        self.is_of_standby && !coreline_metadata::standby::sends_away(self.locked_ms, now_ms)
    }

    /// True for the target of a copy, false for its source.
    pub(in crate::partition) fn is_filling(self) -> bool {
        !matches!(self.purpose, Purpose::ShrinkTo(_) | Purpose::Handover)
    }

    /// What a producer is told. Every client tries again after both codes. After the first it also asks for metadata, which send it away.
    pub(in crate::partition) fn refusal(self, topic: &str) -> (ErrorCode, String) {
        if self.is_of_standby {
            return (ErrorCode::NotLeaderOrFollower, format!("topic '{topic}' takes no records, because this cluster is a standby"));
        }
        let work = if matches!(self.purpose, Purpose::Import { .. }) { "imported" } else { "shrunk" };
        (ErrorCode::NotEnoughReplicas, format!("topic '{topic}' takes no records while it is being {work}"))
    }

    /// Decides about an imported batch. Returns the producer id that it gets in the log.
    pub(in crate::partition) fn admit(self, header: &BatchHeader, epoch: LeaderEpoch, reserved_ids: Range<i64>) -> Result<i64, Refusal> {
        let (offset, id, its_epoch) = (header.base_offset, header.producer_id, header.partition_leader_epoch);
        if its_epoch >= epoch.get() && !planted!(EpochNotRaised) {
            let why = format!("the batch at offset {offset} has leader epoch {its_epoch}, and the partition is only in {epoch}");
            return Err(Refusal::new(ErrorCode::UnknownLeaderEpoch, why));
        }
        match self.purpose {
            Purpose::ShrinkTo(_) => Err(Refusal::new(ErrorCode::InvalidRequest, "a topic that is being shrunk takes no batches")),
            Purpose::Handover => Err(Refusal::new(NOT_YET, "the import of this topic has not begun")),
            Purpose::Import { retires_producers: true } if id >= 0 => Ok(id | RETIRED_PRODUCER),
            Purpose::Import { .. } if reserved_ids.contains(&id) && !planted!(ProducerIdsNotMoved) => {
                let why = format!("the batch at offset {offset} has producer id {id}, which this cluster may give to another producer");
                Err(Refusal::new(ErrorCode::InvalidProducerIdMapping, why))
            }
            Purpose::Import { .. } | Purpose::ShrinkFrom(_) => Ok(id),
        }
    }
}
