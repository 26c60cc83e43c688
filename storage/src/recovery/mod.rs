//! Recovery: writes batches from the journals to their segments and opens the logs.
//!
//! `sorted` and `redo` decide, `write` executes, `run` recovers a data directory, `journal_end` detects a journal that lost its end,
//! `open_log` opens one log, `lacking` and `unwritten` find folders without their files or bytes, and `deferred` keeps the journal entries
//! of a partition whose folder is away.

pub(crate) mod deferred;
pub(crate) mod journal_end;
mod lacking;
mod lost_memory;
pub mod open_log;
pub mod redo;
pub mod run;
mod sorted;
mod unwritten;
pub(crate) mod write;
