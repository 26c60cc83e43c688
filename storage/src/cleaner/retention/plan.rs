//! Decides which segments of a log retention removes at `now`: whole segments, oldest first, only below the high watermark. Pure.
//!
//! As in Kafka, size is checked first, then the largest timestamp of each segment; the search ends at the first segment that stays. If even
//! the active segment has expired, it is rolled, and the log continues with an empty one. Caller: `retention/mod.rs`.
//!
//! Diverges: with `ages_from_arrival`, a segment also stays for [its late records](stays_for_late_records).

use coreline_wire::ids::Offset;

use crate::config::LogConfig;

/// What retention looks at of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentAge {
    /// Its first offset.
    pub base_offset: Offset,
    /// Offset after its last batch.
    pub next_offset: Offset,
    /// Bytes of batches.
    pub size: u32,
    /// Largest timestamp, ms; negative when its records have none; `None` if not loaded yet.
    pub max_timestamp_ms: Option<i64>,
    /// Smallest timestamp, ms; `None` if not read yet.
    pub min_timestamp_ms: Option<i64>,
    /// When its last batch came to the cluster, ms: what counts when the records have no timestamps, or came late.
    pub arrival_ms: i64,
}

/// What to do about a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum RetentionPlan {
    /// Nothing.
    Keep,
    /// Find out the largest timestamp of this segment, then ask again.
    NeedTimestamp {
        /// Its first offset.
        segment_base: Offset,
    },
    /// Find out the smallest timestamp of this segment, then ask again.
    NeedOldest {
        /// Its first offset.
        segment_base: Offset,
    },
    /// Move the log start to here; what lies below goes.
    MoveLogStart {
        /// The new log start.
        to: Offset,
        /// Roll the active segment first: all of it goes.
        roll: bool,
        /// Segments that go.
        segments: usize,
        /// Their bytes.
        bytes: u64,
    },
}

/// Makes the decision. `segments` are the log's, oldest first, the last one active; `high_watermark` bounds what may go.
pub fn plan(config: &LogConfig, segments: &[SegmentAge], log_start: Offset, high_watermark: Offset, now_ms: i64) -> RetentionPlan {
    if !config.cleanup_policy.delete {
        return RetentionPlan::Keep;
    }
    // What lies below the log start goes anyway and does not count.
    let below = segments.iter().take(segments.len().saturating_sub(1)).take_while(|s| s.next_offset <= log_start).count();
    let segments = &segments[below..];
    let may_go = |index: usize, s: &SegmentAge| s.next_offset <= high_watermark && (index + 1 < segments.len() || s.size > 0);
    let mut gone = 0;
    if config.retention_bytes >= 0 {
        let total: i64 = segments.iter().map(|s| i64::from(s.size)).sum();
        let mut surplus = total - config.retention_bytes;
        for (index, segment) in segments.iter().enumerate() {
            if surplus < i64::from(segment.size) || surplus <= 0 || !may_go(index, segment) {
                break;
            }
            surplus -= i64::from(segment.size);
            gone = index + 1;
        }
    }
    if config.retention_ms >= 0 {
        for (index, segment) in segments.iter().enumerate().skip(gone) {
            if !may_go(index, segment) {
                break;
            }
            let Some(max) = segment.max_timestamp_ms else {
                return RetentionPlan::NeedTimestamp { segment_base: segment.base_offset };
            };
            // Some records have none, and some are hidden by damage.
            let newest = if (0..i64::MAX).contains(&max) { max } else { segment.arrival_ms };
            // A young segment that compaction has emptied does not stop the search, but goes only with an expired one after it.
            // Consumers whose offset is in it would be out of range, and might skip to the end of the log.
            if now_ms.saturating_sub(newest) > config.retention_ms {
                match stays_for_late_records(config, segment, newest, now_ms) {
                    Some(false) => {}
                    Some(true) => break,
                    None => return RetentionPlan::NeedOldest { segment_base: segment.base_offset },
                }
                gone = index + 1;
            } else if segment.size > 0 {
                break;
            }
        }
    }
    let Some(last) = gone.checked_sub(1).map(|last| &segments[last]) else { return RetentionPlan::Keep };
    let to = segments.get(gone).map_or(last.next_offset, |next| next.base_offset);
    if to <= log_start && gone < segments.len() {
        return RetentionPlan::Keep;
    }
    let bytes = segments[..gone].iter().map(|s| u64::from(s.size)).sum();
    RetentionPlan::MoveLogStart { to, roll: gone == segments.len(), segments: gone, bytes }
}

/// Whether a segment that has expired by its timestamps stays: for as long after its arrival as its oldest record was late, up to a whole
/// retention. `None` if that depends on its smallest timestamp.
///
/// So records that had expired count from their arrival, those that were late by under half of the retention go as in Kafka, and no
/// longer retention ever removes a record sooner.
fn stays_for_late_records(config: &LogConfig, segment: &SegmentAge, newest_ms: i64, now_ms: i64) -> Option<bool> {
    let stored_ms = now_ms.saturating_sub(segment.arrival_ms);
    let was_later = |timestamp_ms| segment.arrival_ms.saturating_sub(timestamp_ms) >= stored_ms;
    if !config.ages_from_arrival || segment.size == 0 || stored_ms > config.retention_ms {
        return Some(false);
    }
    Some(was_later(newest_ms) || was_later(segment.min_timestamp_ms?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CleanupPolicy;

    const NOW: i64 = 1_000_000;

    /// Segments of ten offsets and 100 bytes each, with these largest timestamps; the last is active.
    fn segments(newest: &[Option<i64>]) -> Vec<SegmentAge> {
        let segment = |(i, max): (usize, &Option<i64>)| SegmentAge {
            base_offset: Offset::new(i as i64 * 10),
            next_offset: Offset::new(i as i64 * 10 + 10),
            size: 100,
            max_timestamp_ms: *max,
            min_timestamp_ms: None,
            arrival_ms: NOW - 50,
        };
        newest.iter().enumerate().map(segment).collect()
    }

    fn config(retention_ms: i64, retention_bytes: i64) -> LogConfig {
        LogConfig { retention_ms, retention_bytes, ..LogConfig::default() }
    }

    fn to(log_start: i64, roll: bool, segments: usize) -> RetentionPlan {
        RetentionPlan::MoveLogStart { to: Offset::new(log_start), roll, segments, bytes: segments as u64 * 100 }
    }

    #[test]
    fn by_time_whole_segments_go_from_the_oldest_on() {
        let old = Some(NOW - 2000);
        let (edge, over) = (Some(NOW - 1000), Some(NOW - 1001));
        let young = Some(NOW - 10);
        let future = Some(NOW + 500);
        let table: &[(&[Option<i64>], i64, RetentionPlan)] = &[
            (&[old, over, young], 1000, to(20, false, 2)),
            (&[old, edge, young], 1000, to(10, false, 1)),
            (&[young, old, old], 1000, RetentionPlan::Keep),
            (&[old, young, old], 1000, to(10, false, 1)),
            (&[old, old, old], 1000, to(30, true, 3)),
            (&[old, future, old], 1000, to(10, false, 1)),
            (&[old, old, young], -1, RetentionPlan::Keep),
            (&[old, None, young], 1000, RetentionPlan::NeedTimestamp { segment_base: Offset::new(10) }),
            (&[young, None, young], 1000, RetentionPlan::Keep),
            (&[Some(-1), Some(-1)], 1000, RetentionPlan::Keep),
            (&[Some(-1), Some(-1)], 49, to(20, true, 2)),
            (&[old], 0, to(10, true, 1)),
        ];
        for (index, (newest, retention_ms, expected)) in table.iter().enumerate() {
            assert_eq!(
                plan(&config(*retention_ms, -1), &segments(newest), Offset::new(0), Offset::new(1000), NOW),
                *expected,
                "row {index}"
            );
        }
    }

    #[test]
    fn late_records_stay_for_a_retention_after_their_arrival_and_punctual_ones_no_longer_than_in_kafka() {
        // The retention is 2,100 ms. All times are ages.
        let (stays, goes, unknown) = (RetentionPlan::Keep, to(10, true, 1), RetentionPlan::NeedOldest { segment_base: Offset::ZERO });
        for (oldest, newest, stored, expected) in [
            (None, 9_000, 0, stays),
            (None, 9_000, 2_100, stays),
            (None, 9_000, 2_101, goes),
            (None, 2_101, 2_101, goes),
            (None, 2_101, 1_050, stays),
            (None, 2_101, 1_051, unknown),
            (Some(2_101), 2_101, 1_051, goes),
            (Some(2_102), 2_101, 1_051, stays),
            (Some(9_000), 3_000, 2_100, stays),
        ] {
            let mut s = segments(&[Some(NOW - newest)]);
            (s[0].min_timestamp_ms, s[0].arrival_ms) = (oldest.map(|age| NOW - age), NOW - stored);
            let decide =
                |ages_from_arrival| plan(&LogConfig { ages_from_arrival, ..config(2_100, -1) }, &s, Offset::ZERO, Offset::new(10), NOW);
            assert_eq!([decide(true), decide(false)], [expected, goes], "{oldest:?} {newest} {stored}");
        }
    }

    #[test]
    fn a_longer_retention_never_removes_what_a_shorter_one_keeps() {
        let ages = || (0..40).map(|step| step * 100);
        for (stored, late, span) in ages().flat_map(|stored| ages().flat_map(move |late| [0, 700].map(|span| (stored, late, span)))) {
            let mut s = segments(&[Some(NOW - stored - late)]);
            (s[0].min_timestamp_ms, s[0].arrival_ms) = (Some(NOW - stored - late - span), NOW - stored);
            let stays = ages().map(|retention_ms| {
                let config = LogConfig { ages_from_arrival: true, ..config(retention_ms, -1) };
                plan(&config, &s, Offset::ZERO, Offset::new(10), NOW) == RetentionPlan::Keep
            });
            assert!(stays.is_sorted(), "stored for {stored} ms, {late} ms late, {span} ms wide");
        }
    }

    #[test]
    fn by_size_the_oldest_go_while_what_stays_is_not_less_than_the_bound() {
        let s = segments(&[Some(NOW); 4]);
        for (retention_bytes, expected) in [
            (400, RetentionPlan::Keep),
            (301, RetentionPlan::Keep),
            (300, to(10, false, 1)),
            (299, to(10, false, 1)),
            (200, to(20, false, 2)),
            (0, to(40, true, 4)),
            (-1, RetentionPlan::Keep),
        ] {
            assert_eq!(plan(&config(-1, retention_bytes), &s, Offset::new(0), Offset::new(1000), NOW), expected, "{retention_bytes} bytes");
        }
    }

    #[test]
    fn an_emptied_segment_goes_only_when_it_or_a_later_one_has_expired() {
        let log_start = |retention_ms, second_ms| {
            let mut s = segments(&[Some(i64::MIN), Some(second_ms), Some(NOW)]);
            s[0].size = 0;
            match plan(&config(retention_ms, -1), &s, Offset::new(0), Offset::new(1000), NOW) {
                RetentionPlan::MoveLogStart { to, .. } => to.get(),
                _ => 0,
            }
        };
        assert_eq!([log_start(1000, NOW), log_start(49, NOW), log_start(1000, 0)], [0, 10, 20]);
    }

    #[test]
    fn time_goes_on_where_size_ended() {
        let s = segments(&[Some(NOW), Some(0), Some(NOW), Some(NOW)]);
        assert_eq!(plan(&config(1000, 300), &s, Offset::new(0), Offset::new(1000), NOW), to(20, false, 2));
        assert_eq!(plan(&config(1000, -1), &s, Offset::new(0), Offset::new(1000), NOW), RetentionPlan::Keep);
    }

    #[test]
    fn nothing_above_the_high_watermark_and_no_empty_active_segment_goes() {
        let mut s = segments(&[Some(0), Some(0), Some(0)]);
        assert_eq!(plan(&config(1000, -1), &s, Offset::new(0), Offset::new(19), NOW), to(10, false, 1));
        assert_eq!(plan(&config(1000, 0), &s, Offset::new(0), Offset::new(29), NOW), to(20, false, 2));
        s[2].size = 0;
        s[2].next_offset = Offset::new(20);
        assert_eq!(plan(&config(1000, -1), &s, Offset::new(0), Offset::new(20), NOW), to(20, false, 2));
        assert_eq!(plan(&config(1000, -1), &s, Offset::new(20), Offset::new(20), NOW), RetentionPlan::Keep, "done before");
    }

    #[test]
    fn what_lies_below_the_log_start_does_not_count() {
        let s = segments(&[Some(NOW); 4]);
        assert_eq!(plan(&config(-1, 300), &s, Offset::new(10), Offset::new(1000), NOW), RetentionPlan::Keep);
        assert_eq!(plan(&config(-1, 200), &s, Offset::new(15), Offset::new(1000), NOW), to(20, false, 1));
    }

    #[test]
    fn without_delete_in_the_policy_nothing_goes() {
        let s = segments(&[Some(0), Some(0)]);
        for compact in [true, false] {
            let policy = CleanupPolicy { delete: false, compact };
            assert_eq!(
                plan(&LogConfig { cleanup_policy: policy, ..config(0, 0) }, &s, Offset::new(0), Offset::new(1000), NOW),
                RetentionPlan::Keep
            );
        }
        let both = CleanupPolicy { delete: true, compact: true };
        assert_eq!(plan(&LogConfig { cleanup_policy: both, ..config(0, 0) }, &s, Offset::new(0), Offset::new(1000), NOW), to(20, true, 2));
    }
}
