//! The log of slow requests on a node's disk, which `coreline explain` reads. `storage/FORMAT.md` describes its files.
//!
//! ```text
//! shard: gather ──► Groups ── 4 times a second ──► thread: Book ──► files
//!                                                          search ◄──┘
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `spans` | the offsets that a request has stored or delivered |
//! | `groups` | requests that are added up, so that no client can crowd out the others |
//! | `gather` | a shard's side |
//! | `book` | which lines are written, the threshold, and the periods |
//! | `search` | the form of a line, and the answer to a question |
//! | `files`, `writer` | the files, and the only thread that touches them |
//!
//! Nothing happens before [`start`], which the simulation never calls. No request waits for the thread: what it cannot take is dropped, and
//! the log then does not vouch for that time.

mod book;
mod files;
mod gather;
mod groups;
mod search;
mod spans;
#[cfg(test)]
mod tests;
mod writer;

pub use book::{Rules, Threshold};
pub use files::FOLDER;
pub(crate) use gather::{Answered, Muted, is_slow, note, pass_on, poll_gathered};
pub(crate) use spans::Spans;
pub(crate) use writer::{ask, count_usual, is_started, set_rules, stood_still, stops};
pub use writer::{finish, start};
