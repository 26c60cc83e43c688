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
    /// The most records that a change deletes. One that deletes none needs no preview.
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
            Promise::Deletion => rows[0].get("deletes").map(|all| format!("{} {}", all["records"], all["unknown_partitions"])),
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
        let numbers = |effect: &str| effect.split_once(' ').and_then(|(a, b)| a.parse::<u64>().ok().zip(b.parse::<u64>().ok()));
        match (self, numbers(confirmed), numbers(present)) {
            (Promise::Deletion, Some((shown, unknown)), Some((now, unknown_now))) => (now <= shown || may_grow) && unknown_now <= unknown,
            _ => confirmed == present,
        }
    }

    /// The lines of the command's file, if the promise is one of offsets.
    pub(super) fn offsets(self, plan: &Plan) -> Option<Vec<&str>> {
        matches!(self, Promise::Offsets(_)).then(|| plan.effect.split(' ').collect())
    }
}
