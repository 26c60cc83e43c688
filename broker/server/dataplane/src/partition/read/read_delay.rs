//! `Unreadable`: for how long a partition's records were stored before consumers could read them. Pure.
//!
//! Without `acks=all` no Produce request waits for the high watermark, and none ever waits for the last stable offset. So that time is
//! charged to the fetch that delivers the records. One append at a time is timed, and stands for those up to the next timed one.

use coreline_wire::ids::{BrokerId, Offset};

use crate::stage::LONG_WAIT_US;

/// What records have waited for, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waited {
    /// The leader's own disk, with `acks=0`.
    pub disk_us: u32,
    /// Followers.
    pub follower_us: u32,
    /// The one that was last.
    pub follower: Option<BrokerId>,
    /// The end of a transaction, for a reader of committed records.
    pub transaction_us: u32,
}

/// See the head of the file.
#[derive(Debug, Default)]
pub(in crate::partition) struct Unreadable {
    /// Until the high watermark has passed them.
    pub(in crate::partition) uncommitted: Timer,
    /// From then until the last stable offset has. `None` until a reader of committed records comes.
    pub(in crate::partition) unstable: Option<Timer>,
}

/// Times the records below one offset at a time.
#[derive(Debug, Default)]
pub(in crate::partition) struct Timer {
    running: Option<Timed>,
    last: Option<Released>,
    /// Kept for a reader that was between two fetches when it ended.
    longest: Option<Released>,
}

/// Records that cannot be read yet.
#[derive(Clone, Copy, Debug)]
pub(in crate::partition) struct Timed {
    /// Where a reader stood that had all it could get.
    pub(in crate::partition) from: Offset,
    pub(in crate::partition) end: Offset,
    pub(in crate::partition) since_us: u64,
    /// The reading of the partition's `FollowerWait` at that time.
    pub(in crate::partition) follower_wait_us: u64,
    /// No Produce request has waited for the leader's disk.
    pub(in crate::partition) counts_disk: bool,
}

#[derive(Clone, Copy, Debug)]
struct Released {
    from: Offset,
    end: Offset,
    waited: Waited,
    /// A reader that comes later was not waiting for these records.
    until_us: u64,
}

impl Waited {
    /// All of it.
    pub fn total_us(&self) -> u64 {
        u64::from(self.disk_us) + u64::from(self.follower_us) + u64::from(self.transaction_us)
    }
}

impl Unreadable {
    /// The waits of the records that a fetch from this offset gets now.
    pub(in crate::partition) fn of_fetch(&self, from: Offset, committed_only: bool, now_us: u64) -> Waited {
        let unstable = self.unstable.as_ref().filter(|_| committed_only).map(|timer| timer.of_fetch(from, now_us));
        Waited { transaction_us: unstable.map_or(0, |waited| waited.transaction_us), ..self.uncommitted.of_fetch(from, now_us) }
    }
}

impl Timer {
    /// Begins to time records, unless earlier ones are being timed.
    pub(in crate::partition) fn begin(&mut self, timed: impl FnOnce() -> Timed) {
        self.running.get_or_insert_with(timed);
    }

    /// Notes that readers may read up to `end`. `split` says what the timed records have waited for.
    pub(in crate::partition) fn release(&mut self, end: Offset, now_us: u64, split: impl FnOnce(Timed) -> Waited) {
        let Some(timed) = self.running.take_if(|timed| timed.end <= end) else { return };
        let waited = split(timed);
        // The records behind the timed one become readable within as long again.
        let until_us = now_us + waited.total_us() + waited.total_us() / 4;
        self.last = Some(Released { from: timed.from, end: timed.end, waited, until_us }).filter(|_| waited.total_us() >= LONG_WAIT_US);
        self.longest = self.longest.filter(|longest| longest.until_us > until_us).or(self.last);
    }

    fn of_fetch(&self, from: Offset, now_us: u64) -> Waited {
        let mut known = self.longest.filter(|longest| from < longest.end).into_iter().chain(self.last);
        known.find(|one| one.from <= from && now_us <= one.until_us).map(|one| one.waited).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(timer: &mut Timer, high_watermark: i64, end: i64, since_us: u64) {
        timer.begin(|| Timed { from: high_watermark.into(), end: end.into(), since_us, follower_wait_us: 0, counts_disk: false });
    }

    fn commit(timer: &mut Timer, end: i64, now_us: u64) {
        timer.release(end.into(), now_us, |timed| Waited { follower_us: (now_us - timed.since_us) as u32, ..Waited::default() });
    }

    #[test]
    fn behind_a_far_follower_every_fetch_has_the_whole_delay_although_the_high_watermark_moves_all_the_time() {
        let mut timer = Timer::default();
        // A record every 5 ms, each committed 200 ms later.
        for record in 0..400 {
            let (now_us, committed) = (record as u64 * 5_000, (record - 39).max(0));
            commit(&mut timer, committed, now_us);
            append(&mut timer, committed, record + 1, now_us);
            let wanted = if committed > 0 { 200_000 } else { 0 };
            assert_eq!(timer.of_fetch((committed - 1).into(), now_us).follower_us, wanted, "record {record}");
        }
    }

    #[test]
    fn a_long_wait_is_only_that_of_the_reader_who_waited_for_it() {
        let mut timer = Timer::default();
        append(&mut timer, 10, 11, 0);
        commit(&mut timer, 200, 1_000_000);
        append(&mut timer, 200, 201, 1_001_000);
        commit(&mut timer, 201, 1_001_100);
        let waited_us = |from: i64, now_us| timer.of_fetch(from.into(), now_us).follower_us;
        assert_eq!(waited_us(10, 1_002_000), 1_000_000);
        assert_eq!(waited_us(200, 1_002_000), 0, "later records");
        assert_eq!(waited_us(3, 1_002_000), 0, "a reader that is behind");
        assert_eq!(waited_us(10, 9_000_000), 0, "a reader that was away");
    }
}
