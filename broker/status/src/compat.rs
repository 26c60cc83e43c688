//! Released functions that the crate no longer uses.

use crate::health::Finding;

/// Makes a finding without a place in the manual. Prefer [`Symptom::finding`](crate::health::Symptom::finding).
pub fn finding(what: impl Into<String>, next: impl Into<String>) -> Finding {
    Finding { what: what.into(), next: next.into(), see: String::new() }
}
