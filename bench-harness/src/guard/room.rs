//! How much of a running server's disk a run may take: half of what is free above a floor. Pure.
//!
//! The other half is for the server's clients, and for records that are on their way or lie in a journal as well.

use std::io;
use std::time::Duration;

use coreline_text::figures::show_bytes;

const MIB: u64 = 1 << 20;
/// The most that is written to a node whose free space is not known.
pub(crate) const UNWATCHED_BYTES_MAX: u64 = 200 * MIB;
/// No disk fills faster. The next look comes before this rate could use up the rest.
const BYTES_PER_S_MAX: f64 = 5e9;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// So many more pauses like the last one may pass until the load has stopped.
const LOOKS_AHEAD: u64 = 5;
const ADVICE: &str = "lower --rate or --duration, or add --may-fill-disk";

/// One look at a data directory.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub(super) path: String,
    pub(super) total: u64,
    pub(super) free: u64,
    /// The free space below which the node refuses records, if it is set.
    pub(super) reserve: Option<u64>,
    /// The size of the run's topics.
    pub(super) own: u64,
}

impl Disk {
    /// Coreline gives up its deleted topics at a quarter above the reserve. Kafka has no reserve, and gets the same floor.
    fn floor(&self) -> u64 {
        let default = (self.total / 50).clamp(64 * MIB, 512 * MIB).min(self.total / 4);
        let reserve = self.reserve.unwrap_or(default);
        reserve.saturating_add(reserve / 4).saturating_add(default)
    }
}

/// How long a load lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// All that the disk loses meanwhile counts as the run's: other load hosts and other nodes may write to it too. It has so many bytes
    /// on their way when it stops, beside the usual few.
    Run(u64),
    /// Only the watcher's own topic counts, and only if it is large, because a watcher has to report a disk that others fill.
    Endless,
}

fn show(bytes: u64) -> String {
    show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// Refuses a node that has no room, or does not tell it to a command that writes more than a little.
pub(super) fn admit(node: i32, disks: Result<&[Disk], &io::Error>, bytes: Option<u64>) -> Result<(), String> {
    match disks {
        Ok(disks) => disks.iter().find(|disk| disk.free <= disk.floor()).map_or(Ok(()), |disk| {
            let (free, floor) = (show(disk.free), show(disk.floor()));
            Err(format!("{} of node {node} has {free} free, and a run leaves {floor}; free some space, or add --may-fill-disk", disk.path))
        }),
        Err(_) if bytes.is_some_and(|bytes| bytes <= UNWATCHED_BYTES_MAX) => Ok(()),
        Err(error) => Err(format!(
            "cannot tell the free space of node {node} ({error}), and this load may write more than {}; {ADVICE}",
            show(UNWATCHED_BYTES_MAX)
        )),
    }
}

/// The time until the next look at a disk, or why the load must stop. `first` and `last` are earlier looks at it.
pub(super) fn judge(node: i32, extent: Extent, [first, last, now]: [&Disk; 3]) -> Result<Duration, String> {
    let (taken, free) = match extent {
        Extent::Run(_) => {
            // Records in memory, or in a journal that had its size already, have taken no space yet.
            let free = now.free.min(first.free.saturating_sub(now.own.saturating_sub(first.own)));
            (first.free - free, free)
        }
        Extent::Endless if now.own <= UNWATCHED_BYTES_MAX => return Ok(PAUSE_MAX),
        Extent::Endless => (now.own, now.free),
    };
    let (under_way, advice) = match extent {
        Extent::Run(bytes) => (bytes, ADVICE),
        Extent::Endless => (0, "lower --rate, or the topic's retention.ms"),
    };
    let rest = free.saturating_sub(now.floor()).saturating_sub(taken.max(under_way)) / 2;
    let pause = Duration::from_secs_f64(rest as f64 / BYTES_PER_S_MAX).clamp(PAUSE_MIN, PAUSE_MAX);
    let ahead = if pause == PAUSE_MIN { now.own.saturating_sub(last.own).saturating_mul(LOOKS_AHEAD) } else { 0 };
    if rest > ahead {
        return Ok(pause);
    }
    Err(format!(
        "the load was stopped before it fills {} of node {node}: it took {}, and {} are free; {advice}",
        now.path,
        show(taken),
        show(free)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of 100,000 MiB, with a floor of 1,152 MiB.
    fn disk(free_mib: u64, own_mib: u64) -> Disk {
        Disk { path: "/data".into(), total: 100_000 * MIB, free: free_mib * MIB, reserve: None, own: own_mib * MIB }
    }

    #[test]
    fn a_run_takes_half_of_the_room_whether_the_file_system_shows_it_or_not() {
        let goes_on = |now: Disk| judge(1, Extent::Run(0), [&disk(3_152, 500), &now, &now]).is_ok();
        assert!(goes_on(disk(3_152, 500)) && goes_on(disk(2_160, 1_490)) && goes_on(disk(90_000, 0)));
        assert!(!goes_on(disk(2_150, 500)), "another load host has written it");
        assert!(!goes_on(disk(3_152, 1_510)), "it is still in the journal");
        assert!(!goes_on(Disk { reserve: Some(2_500 * MIB), ..disk(3_152, 500) }));
    }

    #[test]
    fn a_fast_load_is_stopped_earlier_and_a_large_disk_is_seldom_asked() {
        let after = |last: Disk| judge(1, Extent::Run(0), [&disk(3_152, 0), &last, &disk(2_222, 930)]);
        assert_eq!(after(disk(2_223, 929)), Ok(PAUSE_MIN));
        assert!(after(disk(2_262, 890)).is_err());
        assert!(judge(1, Extent::Run(1_500 * MIB), [&disk(3_152, 0), &disk(2_552, 600), &disk(2_552, 600)]).is_err());
        assert_eq!(judge(1, Extent::Run(0), [&disk(90_000, 0), &disk(90_000, 0), &disk(85_000, 5_000)]), Ok(PAUSE_MAX));
    }

    #[test]
    fn a_watcher_ends_only_if_its_own_topic_fills_the_disk() {
        let goes_on = |now: Disk| judge(1, Extent::Endless, [&disk(90_000, 0), &now, &now]).is_ok();
        assert!(goes_on(disk(0, 100)) && goes_on(disk(5_000, 3_000)));
        assert!(!goes_on(disk(4_000, 3_000)));
    }

    #[test]
    fn only_a_small_load_goes_to_a_node_that_does_not_tell_its_space() {
        let untold = io::Error::other("denied");
        assert_eq!([Some(MIB), Some(201 * MIB), None].map(|bytes| admit(1, Err(&untold), bytes).is_ok()), [true, false, false]);
        assert_eq!([1_200, 1_100].map(|free| admit(1, Ok(&[disk(9_000, 0), disk(free, 0)]), None).is_ok()), [true, false]);
    }
}
