//! What a preview has promised, as text that its page sends back. A change is made only while the promise holds. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

/// What a command's rows promise.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Promise {
    /// Exactly these rows.
    Rows,
    /// The offsets in this field. The change takes them as a file, so that a time or the end of a log is not looked up again.
    Offsets(&'static str),
    /// The number of records that a change of settings deletes. One that deletes none needs no preview.
    Deletion,
}

impl Promise {
    /// The plan for these rows; `None` if there is nothing to confirm. It has no line end, which a browser would change, and no `|`.
    pub(super) fn plan(self, rows: &Value) -> Option<String> {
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

    /// Whether a user who has confirmed one plan has agreed to the present one.
    pub(super) fn holds(self, confirmed: &str, present: &str) -> bool {
        let numbers = |plan: &str| plan.split_once(' ').and_then(|(a, b)| a.parse::<u64>().ok().zip(b.parse::<u64>().ok()));
        match (self, numbers(confirmed), numbers(present)) {
            // Records expire and arrive all the time, so on a busy topic an exact number could never be confirmed.
            (Promise::Deletion, Some((shown, unknown)), Some((now, unknown_now))) => {
                now <= shown.saturating_add(shown / 10) && unknown_now <= unknown
            }
            _ => confirmed == present,
        }
    }

    /// The file of offsets for the command, if the promise is one of offsets.
    pub(super) fn file(self, plan: &str) -> Option<Vec<u8>> {
        matches!(self, Promise::Offsets(_)).then(|| plan.replace(' ', "\n").into_bytes())
    }
}
