//! A partition's part in a change of leader: a planned handover, the check of an elected replica's log, and requests for a new leader.

pub(super) mod comparison;
pub mod doubt;
pub mod handover;
pub(super) mod succession;
