//! Finding records and showing them: `scan` decides what to read, `reader` fetches it, `bytes` and `json` display, `csv` exports.
//!
//! `sieve` decodes what is fetched. `filter` judges a record. It reads the search as text or a regular expression (`text`), or as
//! conditions on JSON fields (`query`, `fields`).
//! `tally` adds up the verdicts, and decides what a search without a match may claim. `fate` tells aborted records from committed ones.

pub(crate) mod bytes;
pub(crate) mod csv;
pub(crate) mod fate;
mod fields;
pub(crate) mod filter;
pub(crate) mod json;
mod query;
pub(crate) mod reader;
pub(crate) mod scan;
pub(crate) mod sieve;
pub(crate) mod tally;
mod text;

#[cfg(test)]
mod search_tests;
