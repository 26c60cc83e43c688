//! Decides how long loose batches gather before their round, and how many of its runs are written at once. Pure.

use std::time::Duration;

use super::pace::LONG_BYTES;

/// Batches in the arena wait so long for their round, unless they fill a quarter of it sooner.
pub(super) const BEHIND_MIN: Duration = Duration::from_millis(100);
/// So long while their runs are short.
pub(super) const BEHIND_MAX: Duration = Duration::from_secs(1);
/// Their classes promise a flush within 2 s. From this age on the journal takes the short runs, which needs one flush for all.
pub(super) const BEHIND_LATE: Duration = Duration::from_millis(1_500);

/// While short runs are placed, batches whose producers wait gather for as long as more come, and at most for so long. Those producers
/// stand in the disk's queue anyway, and each round costs a frame and commits of the file system.
const AWAITED_MAX: Duration = Duration::from_millis(10);
/// No more come if none has come for so long.
const AWAITED_PAUSE: Duration = Duration::from_millis(1);
/// Short runs that are written at the same time have about so many bytes. The more they are, the more share a commit of the file system.
const BYTES_AT_ONCE: usize = 4 << 20;
/// Long runs that are written at the same time.
const RUNS_AT_ONCE: usize = 16;
/// The same if nobody waits for the round. They keep the device busy, and a durable write of another log has little ahead of it.
const UNAWAITED_RUNS_AT_ONCE: usize = 4;
/// The runs that are being written hold at most this part of the open files.
const OPEN_FILES_PART: usize = 4;

/// What waits for a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gathered {
    pub(super) logs: usize,
    pub(super) bytes: usize,
    pub(super) since: Duration,
}

impl Gathered {
    fn is_long(self) -> bool {
        self.bytes >= self.logs * LONG_BYTES
    }

    /// For batches in the arena: when to look again, or `None` if their round is due.
    pub(super) fn behind_until(self, now: Duration) -> Option<Duration> {
        let due = self.since + if self.is_long() { BEHIND_MIN } else { BEHIND_MAX };
        (now < due).then(|| due.min(now + BEHIND_MIN))
    }

    /// The same for batches whose producers wait, while short runs are placed and more batches come.
    pub(super) fn awaited_until(self, now: Duration) -> Option<Duration> {
        (!self.is_long() && now < self.since + AWAITED_MAX).then_some(now + AWAITED_PAUSE)
    }
}

/// How many runs are written at the same time, if they have `bytes` together.
pub(super) fn runs_at_once(runs: usize, bytes: usize, is_awaited: bool, open_files_max: usize) -> usize {
    let (least, bytes_at_once) = if is_awaited { (RUNS_AT_ONCE, BYTES_AT_ONCE) } else { (UNAWAITED_RUNS_AT_ONCE, BYTES_AT_ONCE / 2) };
    (bytes_at_once * runs / bytes.max(1)).min(open_files_max / OPEN_FILES_PART).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gathered(kib_each: usize) -> Gathered {
        Gathered { logs: 100, bytes: 100 * (kib_each << 10), since: Duration::from_secs(7) }
    }

    fn at(ms: u64) -> Duration {
        Duration::from_millis(7_000 + ms)
    }

    #[test]
    fn runs_in_the_arena_gather_until_they_are_long_and_for_at_most_a_second() {
        assert_eq!(
            [0, 100, 950, 1_000].map(|ms| gathered(127).behind_until(at(ms))),
            [Some(at(100)), Some(at(200)), Some(at(1_000)), None]
        );
        assert_eq!([0, 100].map(|ms| gathered(128).behind_until(at(ms))), [Some(at(100)), None]);
    }

    #[test]
    fn producers_wait_only_for_short_runs_and_not_for_long() {
        assert_eq!([0, 9, 10].map(|ms| gathered(16).awaited_until(at(ms))), [Some(at(1)), Some(at(10)), None]);
        assert_eq!(gathered(128).awaited_until(at(0)), None);
    }

    #[test]
    fn a_round_of_short_runs_is_wide_as_far_as_the_descriptors_go() {
        let at_once = |kib: usize, is_awaited, files| runs_at_once(1_000, 1_000 * (kib << 10), is_awaited, files);
        assert_eq!([8, 64, 1024].map(|kib| at_once(kib, true, 1024)), [256, 64, 16]);
        assert_eq!([8, 64, 1024].map(|kib| at_once(kib, false, 1024)), [256, 32, 4]);
        assert_eq!(at_once(8, true, 8), 16);
    }
}
