//! Decides when a node without others believes a jump of its host's clock. Until then `time::passed_ms` is 0, so nothing expires by time.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use coreline_dataplane::runtime::clock;
use coreline_dataplane::time::{self, JUMP_MIN_MS};

const DAY_MS: i64 = 86_400_000;
/// A jump is believed once it has lasted as long as it is wide, or this long.
const DOUBT_MAX_MS: i64 = DAY_MS;
/// A start so long after the last write counts as a jump. A shorter time is more likely a node that was switched off.
const ABSENCE_MAX_MS: i64 = 90 * DAY_MS;
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Gives the node the first time that it believes. Call before anything is written to the data directory.
pub(super) fn begin(data_dir: &Path) {
    let files = ["checkpoint", "journal"].into_iter().filter_map(|folder| data_dir.join(folder).read_dir().ok()).flatten();
    let written = files.filter_map(|file| file.ok()?.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()).max();
    time::believe(first_time_ms(written.map(|since| since.as_millis() as i64), time::system_ms()));
}

fn first_time_ms(written_ms: Option<i64>, system_ms: i64) -> i64 {
    written_ms.filter(|written_ms| system_ms - written_ms > ABSENCE_MAX_MS).unwrap_or(system_ms)
}

/// Follows the clock for as long as the node runs.
pub(super) async fn follow() {
    let mut doubt: Option<Doubt> = None;
    loop {
        // Read first, so that a jump in between is not believed.
        let (now_ms, before) = (time::now_ms(), doubt);
        doubt = review(before, time::jump_ms(), (time::monotonic_us() / 1_000) as i64);
        match doubt {
            Some(Doubt { jump_ms, .. }) if doubt != before => tracing::warn!(
                jump_ms,
                "this host's clock has jumped, so nothing expires by time for up to a day; if the clock is right, a restart ends the wait"
            ),
            Some(_) => {}
            None => time::believe(now_ms),
        }
        if before.is_some() && doubt.is_none() {
            tracing::info!("this node believes its host's clock again");
        }
        clock::sleep(LOOK_EVERY).await;
    }
}

/// A jump that is not believed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Doubt {
    jump_ms: i64,
    /// On the monotonic clock.
    since_ms: i64,
}

fn review(doubt: Option<Doubt>, jump_ms: Option<i64>, monotonic_ms: i64) -> Option<Doubt> {
    let jump_ms = jump_ms?;
    let same = doubt.filter(|doubt| (doubt.jump_ms - jump_ms).abs() <= JUMP_MIN_MS);
    let doubt = same.unwrap_or(Doubt { jump_ms, since_ms: monotonic_ms });
    (monotonic_ms - doubt.since_ms < jump_ms.abs().min(DOUBT_MAX_MS)).then_some(doubt)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_jump_is_believed_once_it_has_lasted_and_forgotten_once_the_clock_is_back() {
        for (jump_ms, lasts_ms) in [(HOUR_MS, HOUR_MS), (-HOUR_MS, HOUR_MS), (365 * DAY_MS, DAY_MS)] {
            let doubt = review(None, Some(jump_ms), 500);
            assert!(doubt.is_some());
            assert_eq!(review(doubt, Some(jump_ms), 499 + lasts_ms), doubt);
            assert_eq!(review(doubt, Some(jump_ms), 500 + lasts_ms), None);
            assert_eq!(review(doubt, None, 501), None);
            assert!(review(doubt, Some(2 * jump_ms), 500 + lasts_ms).is_some(), "a second jump waits anew");
        }
    }

    #[test]
    fn only_a_start_long_after_the_last_write_is_a_jump() {
        let now_ms = 1_000 * DAY_MS;
        assert_eq!(first_time_ms(None, now_ms), now_ms);
        assert_eq!(first_time_ms(Some(970 * DAY_MS), now_ms), now_ms);
        assert_eq!(first_time_ms(Some(2_000 * DAY_MS), now_ms), now_ms, "the clock was wrong before, and has been set");
        assert_eq!(first_time_ms(Some(635 * DAY_MS), now_ms), 635 * DAY_MS);
    }
}
