//! The form in which a plan is stored as the note of the successor, and the room that the cluster has for it. Pure.
//!
//! A note is the plan as JSON. If that is too long, it is [`PACKED`] and then the JSON, compressed and in Base64. An earlier release
//! refuses such a note, and so cannot overlook the share groups in it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_reports::moment::show_bytes;
use coreline_text::figures::count;
use coreline_wire::TopicId;
use coreline_wire::message::import::{ALL_TEXT_BYTES_MAX, ClosedTopic, Purpose, TEXT_BYTES_MAX};
use coreline_wire::record::Compression;
use coreline_wire::record::compression::{compress, decompress};

use super::Plan;

const PACKED: &str = "zstd:";
/// Longest JSON of a packed plan. A longer one is neither written nor read.
const JSON_BYTES_MAX: usize = 256 << 20;
/// Closing a topic adds the sources of two topics, each a few words and the name.
const SOURCES_BYTES_MAX: usize = 1 << 10;

/// The bytes that the note in the shrink of `topic` may take beside the notes of the other closed topics.
pub(super) fn room(closed: &[ClosedTopic], topic: TopicId) -> usize {
    let others = closed.iter().filter(|other| other.id != topic && other.state.purpose != Purpose::ShrinkFrom(topic));
    let taken: usize = others.map(|other| other.state.source.len() + other.state.note.len()).sum();
    ALL_TEXT_BYTES_MAX.saturating_sub(taken + SOURCES_BYTES_MAX).min(TEXT_BYTES_MAX)
}

/// The error is a sentence.
pub(super) fn write(plan: &Plan, room: usize) -> Result<String, String> {
    let json = serde_json::to_string(plan).expect("it has only texts and numbers");
    if json.len() <= room {
        return Ok(json);
    }
    let mut packed = Vec::new();
    compress(Compression::Zstd, None, json.as_bytes(), &mut packed).map_err(|error| format!("cannot compress the plan: {error}"))?;
    let note = format!("{PACKED}{}", STANDARD.encode(packed));
    if note.len() <= room && json.len() <= JSON_BYTES_MAX {
        return Ok(note);
    }
    let other_remedy = if room < TEXT_BYTES_MAX { ", or finish the other imports and shrinks" } else { "" };
    Err(format!(
        "the plan for {} and {} takes {}, and the cluster has room for {}; delete share groups that are not needed{other_remedy}",
        count(plan.sources.len(), "partition"),
        count(plan.share_groups.len(), "share group"),
        show_bytes(note.len() as i64),
        show_bytes(room as i64)
    ))
}

/// `None` if it is no plan.
pub(super) fn read(note: &str) -> Option<Plan> {
    let Some(packed) = note.strip_prefix(PACKED) else { return serde_json::from_str(note).ok() };
    let mut json = Vec::new();
    decompress(Compression::Zstd, &STANDARD.decode(packed).ok()?, JSON_BYTES_MAX, &mut json).ok()?;
    serde_json::from_slice(&json).ok()
}

#[cfg(test)]
mod tests {
    use coreline_wire::message::import::Closure;

    use super::*;
    use crate::shrink::plan::Source;
    use crate::shrink::{Finished, GroupOffsets, Offset};

    /// Each group stands somewhere else among the first trillion offsets.
    fn plan(groups: i64, partitions: i32) -> Plan {
        let scattered = |group: i64, index: i32| i64::from(crc32fast::hash(format!("{group} {index}").as_bytes())) * 233;
        let group = |number| GroupOffsets {
            name: format!("fulfilment-workers-{number}"),
            is_share: true,
            offsets: (0..partitions).map(|index| (index, Offset::of_queue(scattered(number, index), Finished::NONE))).collect(),
        };
        let plan = Plan::new(1, 1, vec![Source::default(); partitions as usize]).unwrap();
        Plan { share_groups: (0..groups).map(group).collect(), ..plan }
    }

    #[test]
    fn a_hundred_thousand_pairs_of_share_group_and_partition_fit() {
        for plan in [plan(500, 200), plan(25_000, 4)] {
            assert_eq!(read(&write(&plan, TEXT_BYTES_MAX).unwrap()), Some(plan));
        }
    }

    #[test]
    fn the_notes_of_other_closed_topics_leave_less_room() {
        let closed = |number: u8, purpose| ClosedTopic {
            name: String::new(),
            id: TopicId([number; 16]),
            leaders: Vec::new(),
            state: Closure { run: 1, purpose, source: String::new(), note: "n".repeat(TEXT_BYTES_MAX - 200) },
        };
        let topic = TopicId([99; 16]);
        let mut all = Vec::from_iter((0..7).map(|number| closed(number, Purpose::Import { retires_producers: false })));
        all.push(closed(7, Purpose::ShrinkFrom(topic)));
        assert_eq!(room(&all, topic), TEXT_BYTES_MAX, "its own note is replaced");
        let refusal = write(&plan(10, 50), room(&all, TopicId([98; 16]))).unwrap_err();
        assert!(refusal.contains("50 partitions and 10 share groups") && refusal.contains("other imports"), "{refusal}");
    }

    #[test]
    fn the_note_of_an_earlier_release_is_read() {
        let note = r#"{"to":1,"epoch":1,"sources":[{"start":0,"end":4,"read_end":4,"leader":1,"shift":0},
            {"start":0,"end":6,"read_end":6,"leader":1,"shift":4}],
            "share_groups":[{"name":"q","is_share":true,"offsets":{"1":{"offset":2,"leader_epoch":-1,"metadata":""}}}]}"#;
        let plan = read(note).unwrap();
        let moved = plan.move_group(&plan.share_groups[0]);
        assert!(!plan.are_keys_judged && moved.twice.may_be_more);
        assert_eq!(moved.group.offsets[&0], Offset::of_queue(0, Finished::Ranges(std::iter::once(4..6).collect())));
    }
}
