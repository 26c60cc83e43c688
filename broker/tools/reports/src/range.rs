//! Parses positions in partitions and ranges of them: `earliest`, `end`, `42`, `-10`, `+5`, `@2026-11-22T10:00:00Z`, `START:END`.

use std::collections::BTreeMap;

use coreline_wire::message::gaps::Gaps;

use crate::client::offsets::{EARLIEST, LATEST, OffsetAt};
use crate::client::partial::LeftOut;
use crate::client::{ClientError, Cluster, Partition};
use crate::failure::Failure;
use crate::moment::{parse_time, say_zone};
use crate::now_ms;

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The first record.
    Earliest,
    /// After the last record.
    Latest,
    /// This offset.
    Offset(i64),
    /// This many records after the first.
    FromStart(i64),
    /// This many records before the end.
    FromEnd(i64),
    /// The first record at or after this time, milliseconds since 1970.
    Time(i64),
}

/// A start and an optional end, which is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The start.
    pub from: Point,
    /// The end.
    pub to: Option<Point>,
}

/// Parses a position from the command line, and prints a note if a time is read as UTC.
pub fn point(text: &str) -> Result<Point, Failure> {
    let point = parse_point(text, now_ms()).map_err(Failure::Usage)?;
    say_zone(text);
    Ok(point)
}

/// Parses a position.
pub fn parse_point(text: &str, now_ms: i64) -> Result<Point, String> {
    let number = |digits: &str| digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse::<i64>().ok()).flatten();
    Ok(match text {
        "earliest" | "start" | "beginning" | "oldest" => Point::Earliest,
        "latest" | "end" | "newest" => Point::Latest,
        _ => {
            let point = match text.split_at_checked(1) {
                Some(("@", time)) => Some(Point::Time(parse_time(time, now_ms)?)),
                Some(("-", digits)) => number(digits).map(Point::FromEnd),
                Some(("+", digits)) => number(digits).map(Point::FromStart),
                _ => number(text).map(Point::Offset),
            };
            point.ok_or_else(|| format!("'{text}' is not an offset; use earliest, end, 42, -10 (before the end), +10, or @TIME"))?
        }
    })
}

/// Parses a position, or `START:END` where either can be omitted. Times also contain colons: the split whose parts are both valid is used.
pub fn parse_range(text: &str, now_ms: i64) -> Result<Range, String> {
    let whole = match parse_point(text, now_ms) {
        Ok(from) => return Ok(Range { from, to: None }),
        Err(why) => why,
    };
    for (at, _) in text.match_indices(':') {
        let (from, to) = (&text[..at], &text[at + 1..]);
        let from_point = if from.is_empty() { Ok(Point::Earliest) } else { parse_point(from, now_ms) };
        // `@T1:T2`, the syntax of rpk.
        let to_point = match parse_point(to, now_ms) {
            Err(_) if from.starts_with('@') => parse_time(to, now_ms).map(Point::Time),
            // After a time, the end is a time too, even if it looks like an offset.
            Ok(Point::Offset(_)) if from.starts_with('@') => parse_time(to, now_ms).map(Point::Time),
            point => point,
        };
        match (from_point, to.is_empty(), to_point) {
            (Ok(from), true, _) => return Ok(Range { from, to: None }),
            (Ok(from), false, Ok(to)) => return Ok(Range { from, to: Some(to) }),
            _ => {}
        }
    }
    Err(whole)
}

/// First offset and end of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Bounds {
    pub start: i64,
    pub end: i64,
    pub gaps: Gaps,
}

impl Bounds {
    /// The offsets that a reader at this one has before it.
    pub fn lag(self, offset: Option<i64>) -> i64 {
        crate::lag::lag(offset, self.start..self.end, self.gaps)
    }
}

/// Converts a position to an offset. `at_time` is the result of ListOffsets if the position is a time.
pub(crate) fn offset_of(point: Point, bounds: Bounds, at_time: Option<OffsetAt>) -> i64 {
    let offset = match point {
        Point::Earliest => bounds.start,
        Point::Latest => bounds.end,
        Point::Offset(offset) => return offset,
        Point::FromStart(n) => bounds.gaps.step_on(bounds.start, n),
        Point::FromEnd(n) => bounds.gaps.step_back(bounds.end, n),
        // No record is that recent: use the end.
        Point::Time(_) => at_time.map(|at| at.offset).filter(|offset| *offset >= 0).unwrap_or(bounds.end),
    };
    offset.clamp(bounds.start.min(bounds.end), bounds.end)
}

/// First offset and end of partitions.
pub fn bounds(cluster: &mut Cluster, partitions: &[Partition], committed: bool) -> Result<BTreeMap<Partition, Bounds>, ClientError> {
    let start = cluster.offsets_at(partitions, EARLIEST, committed)?;
    let end = cluster.offsets_at(partitions, LATEST, committed)?;
    let of = |all: &BTreeMap<Partition, OffsetAt>, p: &Partition| all.get(p).map_or(0, |at| at.offset);
    let gaps = cluster.gaps(partitions.iter().filter(|p| of(&end, p) >= Gaps::OFFSETS_MIN).map(|p| p.0.as_str()).collect())?;
    let bounds = |p| Bounds { start: of(&start, p), end: of(&end, p), gaps: gaps.get(p).copied().unwrap_or_default() };
    Ok(partitions.iter().map(|p| (p.clone(), bounds(p))).collect())
}

/// The same for a list, which does without the partitions whose leader does not answer.
pub fn reachable_bounds(
    cluster: &mut Cluster,
    partitions: &[Partition],
    committed: bool,
) -> Result<(BTreeMap<Partition, Bounds>, Vec<LeftOut>), ClientError> {
    let mut found = BTreeMap::new();
    let mut left_out = Vec::new();
    for (node, led) in cluster.retry(|cluster| cluster.by_leader(partitions))? {
        match cluster.impatiently(|cluster| bounds(cluster, &led, committed)) {
            Ok(part) => found.extend(part),
            Err(error) => left_out.push(LeftOut::of(node, error)?),
        }
    }
    Ok((found, left_out))
}

/// Converts a position to offsets; asks the cluster where necessary.
pub fn resolve(
    cluster: &mut Cluster,
    point: Point,
    bounds: &BTreeMap<Partition, Bounds>,
    committed: bool,
) -> Result<BTreeMap<Partition, i64>, ClientError> {
    let partitions: Vec<Partition> = bounds.keys().cloned().collect();
    let times = match point {
        Point::Time(time) => cluster.offsets_at(&partitions, time, committed)?,
        _ => BTreeMap::new(),
    };
    Ok(bounds.iter().map(|(p, b)| (p.clone(), offset_of(point, *b, times.get(p).copied()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_763_805_600_000;

    #[test]
    fn ranges_are_read_in_every_form() {
        use Point::*;
        let range = |from, to| Ok(Range { from, to });
        for (text, wanted) in [
            ("earliest", range(Earliest, None)),
            ("end", range(Latest, None)),
            ("42", range(Offset(42), None)),
            ("-10", range(FromEnd(10), None)),
            ("+3", range(FromStart(3), None)),
            ("@-1h", range(Time(NOW - 3_600_000), None)),
            ("@2025-11-22T10:00:00Z", range(Time(NOW), None)),
            ("3:7", range(Offset(3), Some(Offset(7)))),
            (":7", range(Earliest, Some(Offset(7)))),
            ("3:", range(Offset(3), None)),
            (":end", range(Earliest, Some(Latest))),
            ("-5:end", range(FromEnd(5), Some(Latest))),
            ("@2025-11-22T10:00:00Z:@2025-11-22T10:00:01Z", range(Time(NOW), Some(Time(NOW + 1000)))),
            ("@2025-11-22T10:00:00Z:end", range(Time(NOW), Some(Latest))),
            ("@1763805600000:1763805601000", range(Time(NOW), Some(Time(NOW + 1000)))),
        ] {
            assert_eq!(parse_range(text, NOW), wanted, "{text}");
        }
        for text in ["", "x", "1:x", "--3", "@", "1.5", "@x:y"] {
            assert!(parse_range(text, NOW).is_err_and(|e| !e.is_empty()), "{text}");
        }
    }

    #[test]
    fn places_become_offsets_inside_the_log() {
        let bounds = Bounds { start: 10, end: 20, ..Bounds::default() };
        let at = |offset| Some(OffsetAt { offset, timestamp: 0 });
        assert_eq!(offset_of(Point::Earliest, bounds, None), 10);
        assert_eq!(offset_of(Point::Latest, bounds, None), 20);
        assert_eq!(offset_of(Point::FromEnd(3), bounds, None), 17);
        assert_eq!(offset_of(Point::FromEnd(300), bounds, None), 10);
        assert_eq!(offset_of(Point::FromStart(300), bounds, None), 20);
        assert_eq!(offset_of(Point::Time(5), bounds, at(15)), 15);
        assert_eq!(offset_of(Point::Time(5), bounds, at(-1)), 20);
        assert_eq!(offset_of(Point::Offset(5), bounds, None), 5, "what was asked for is asked for: the broker refuses it");
    }
}
