//! Reads of a partition: fetches, lookups of offsets, and the watches in which a consumer waits for new records.

pub mod fetch;
pub mod lookup;
pub mod own_watch;
pub mod read_delay;
pub mod watch;
pub mod watch_list;
