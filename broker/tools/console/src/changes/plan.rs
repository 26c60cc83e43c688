//! What a preview has promised, as text that its page sends back. A change is made only while the promise holds. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

/// What a command's rows promise.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Promise {
    /// Exactly these rows.
    Rows,
    /// The offsets in this field. The change takes them as a file, so that a time or the end of a log is not looked up again.
    Offsets(&'static str),
    /// The most records that a change deletes, and the least time in which they can be brought back.
    /// A change that deletes none needs no preview.
    Deletion,
}

/// What one preview has shown. As text it has no line end, which a browser would change, and no `|`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Plan {
    /// The id that each topic had. Another topic may have the name by the time of the change.
    pub(super) topics: BTreeMap<String, String>,
    pub(super) effect: String,
}

impl Plan {
    pub(super) fn parse(text: &str) -> Option<Plan> {
        let (topics, effect) = text.split_once('#')?;
        let pair = |pair: &str| pair.split_once('=').map(|(name, id)| (name.to_owned(), id.to_owned()));
        Some(Plan { topics: topics.split_terminator(',').map(pair).collect::<Option<_>>()?, effect: effect.to_owned() })
    }
}

impl std::fmt::Display for Plan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.topics.iter().try_for_each(|(name, id)| write!(f, "{name}={id},"))?;
        write!(f, "#{}", self.effect)
    }
}

impl Promise {
    /// The effect of these rows; `None` if there is nothing to confirm.
    pub(super) fn effect(self, rows: &Value) -> Option<String> {
        match self {
            Promise::Rows => {
                let mut hasher = DefaultHasher::new();
                rows.to_string().hash(&mut hasher);
                Some(hasher.finish().to_string())
            }
            Promise::Offsets(field) => {
                let place = |row: &Value| format!("{},{},{}", row["topic"].as_str().unwrap_or_default(), row["partition"], row[field]);
                Some(Vec::from_iter(rows.as_array().into_iter().flatten().map(place)).join(" "))
            }
            Promise::Deletion => {
                let all = rows[0].get("deletes")?;
                Some(format!("{} {} {}", all["records"], all["unknown_partitions"], all["kept_ms"].as_u64().unwrap_or(0)))
            }
        }
    }

    /// The topics that these rows have offsets of.
    pub(super) fn topics(self, rows: &Value) -> BTreeSet<&str> {
        let rows = rows.as_array().filter(|_| matches!(self, Promise::Offsets(_)));
        rows.into_iter().flatten().filter_map(|row| row["topic"].as_str()).collect()
    }

    /// Whether a user who has confirmed one effect has agreed to the present one. On a busy topic the number of records grows all the
    /// time, so the user may agree to that.
    pub(super) fn holds(self, confirmed: &str, present: &str, may_grow: bool) -> bool {
        let numbers = |effect: &str| <[u64; 3]>::try_from(effect.split(' ').map(|one| one.parse().ok()).collect::<Option<Vec<_>>>()?).ok();
        match (self, numbers(confirmed), numbers(present)) {
            (Promise::Deletion, Some([shown, unknown, kept_ms]), Some([now, unknown_now, kept_ms_now])) => {
                (now <= shown || may_grow) && unknown_now <= unknown && kept_ms_now >= kept_ms
            }
            _ => confirmed == present,
        }
    }

    /// The lines of the command's file, if the promise is one of offsets.
    pub(super) fn offsets(self, plan: &Plan) -> Option<Vec<&str>> {
        matches!(self, Promise::Offsets(_)).then(|| plan.effect.split(' ').collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_shown_again_if_its_way_back_has_become_shorter() {
        let rows = |kept_ms| serde_json::json!([{ "deletes": { "records": 5, "unknown_partitions": 0, "kept_ms": kept_ms } }]);
        let effect = |kept_ms: u64| Promise::Deletion.effect(&rows(kept_ms)).expect("it deletes");
        assert_eq!([0, 60_000, 90_000].map(|now_ms| Promise::Deletion.holds(&effect(60_000), &effect(now_ms), true)), [false, true, true]);
    }
}
