//! Requests that wait for a condition or a deadline; each completes exactly once.
//!
//! `watermark` has the waits for a partition's high watermark. `marks` notes which of many waits have ended. For deadlines, the
//! caller races the wait against a timer.

pub mod append_queue;
pub(crate) mod marks;
mod waiters;
pub mod watermark;

pub use append_queue::AppendQueue;
pub use watermark::{Reached, Watermark};
