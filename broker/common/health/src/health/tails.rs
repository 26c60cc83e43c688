//! What health says of the records that replicas have kept in `lost/tails/`. Pure.
//!
//! They are only a note: the cluster works, and a rolling restart waits for health.

use coreline_text::figures::count;
use coreline_wire::message::standby::TailKind;
use serde::{Deserialize, Serialize};

use super::judge::{conditions, shown};
use super::{Facts, Finding, Symptom};

/// The files of one kind in one data directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeptTails {
    /// Its path.
    pub directory: String,
    /// Whether their records are to be sent again.
    #[serde(default)]
    pub kind: TailKind,
    /// The number of files.
    pub files: usize,
    /// The first of them.
    pub first: Vec<KeptTail>,
}

/// One file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct KeptTail {
    /// `None` if it has been deleted.
    pub topic: Option<String>,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
}

impl Facts {
    /// The topics that these notes would name.
    pub fn topics_with_tails(&self) -> impl Iterator<Item = &str> {
        reported(self).flat_map(|(_, kept)| &kept.first).filter_map(|tail| tail.topic.as_deref())
    }
}

fn reported(facts: &Facts) -> impl Iterator<Item = (i32, &KeptTails)> {
    conditions(facts).flat_map(|(id, own)| own.kept_tails.iter().map(move |kept| (id, kept)))
}

pub(super) fn notes(facts: &Facts) -> Vec<Finding> {
    let describe = |KeptTail { topic, partition, first_offset, last_offset }: &KeptTail| {
        let topic = topic.as_deref().map_or("(deleted)", |topic| shown(facts, topic));
        format!("{topic}:{partition} offsets {first_offset} to {last_offset}")
    };
    let of_directory = |(id, KeptTails { directory, kind, files, first }): (i32, &KeptTails)| {
        let mut named = Vec::from_iter(first.iter().map(describe));
        named.extend((*files > first.len()).then(|| count(files - first.len(), "further range")));
        let named = named.join(", ");
        let brokers = if facts.closed.contains_key(coreline_wire::message::standby::TOPIC) { " -b LIVE_SITE" } else { "" };
        let send = |option| format!("`coreline log lost {directory}{option} | coreline produce -f json{brokers}`");
        let remove = format!("remove {directory}/lost/tails/*.{}", kind.extension());
        let (what, next) = match kind {
            TailKind::Lost => (
                "may have the only copy of records that a change of leader or a recovery has lost",
                format!("on that node, {} sends them again; then {remove}", send("")),
            ),
            TailKind::Promotion => (
                "has records that were cut when a standby was promoted, and that the old site had too",
                format!(
                    "a rejoin of the old site finds them, so {remove} after that; only if that site never returns or has deleted them, \
                     {} on the node sends them, although their transactions may be in part",
                    send(" --uncommitted")
                ),
            ),
            TailKind::Doubtful => (
                "has records of which a rejoin could not tell whether the live site has had and deleted them",
                format!("on that node, `coreline log lost {directory} --doubtful` prints them; send those that are missing, then {remove}"),
            ),
        };
        Symptom::LateRecords.finding(format!("node {id} {what}: {named}"), next)
    };
    reported(facts).map(of_directory).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Condition, Report, State, judge};

    #[test]
    fn topics_and_offsets_are_named_to_those_who_may_know_them() {
        let tail = |topic: Option<&str>| KeptTail { topic: topic.map(str::to_owned), partition: 2, first_offset: 10, last_offset: 19 };
        let kept =
            KeptTails { directory: "/d".into(), kind: TailKind::Lost, files: 5, first: [Some("t"), Some("secret"), None].map(tail).into() };
        let reports = [(1, Report::Given(Condition { kept_tails: vec![kept], ..Condition::default() }))].into();
        let facts = Facts { state: State::sample(&[""], &[]), reports, hidden: ["secret".into()].into(), ..Facts::default() };
        assert_eq!(Vec::from_iter(facts.topics_with_tails()), ["t", "secret"]);
        let health = judge(&facts);
        let ranges = "t:2 offsets 10 to 19, (hidden):2 offsets 10 to 19, (deleted):2 offsets 10 to 19, 2 further ranges";
        assert!(health.healthy && health.notes[0].what.ends_with(ranges) && health.notes[0].next.contains("log lost /d"), "{health:?}");
    }
}
