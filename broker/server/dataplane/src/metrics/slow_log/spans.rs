//! `Spans`: the offsets that one request has stored or delivered. `SpanSet`: those of several, within a fixed size. Pure.

use std::collections::BTreeMap;

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;

/// Further partitions of a request are not listed.
const SPANS_MAX: usize = 256;
/// From this size on, a set no longer keeps the spans of a partition apart.
const EXACT_MAX: usize = 24;
/// In place of the offsets of a batch that was refused.
const REFUSED: i64 = -1;

/// Offsets of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) partition: TopicPartition,
    pub(super) from: i64,
    pub(super) end: i64,
    pub(super) is_exact: bool,
}

/// Every response has them, because it may yet become slow while it is sent. Their memory serves later responses.
#[derive(Debug, Default)]
pub(crate) struct Spans {
    pub(super) listed: Vec<Span>,
    pub(super) has_more: bool,
    /// An error that a producer retries after.
    pub(super) error: Option<ErrorCode>,
}

impl Spans {
    /// Adds the records from one offset up to another. Without `is_exact`, they may end earlier.
    #[inline(always)]
    pub(crate) fn add(&mut self, partition: TopicPartition, from: i64, end: i64, is_exact: bool) {
        if self.listed.len() < SPANS_MAX {
            self.listed.push(Span { partition, from, end, is_exact });
        } else {
            self.has_more = true;
        }
    }

    /// Adds a batch that was refused, if its partition exists and its producer will send it again.
    #[cold]
    pub(crate) fn refuse(&mut self, partition: TopicPartition, error: ErrorCode) {
        if error.is_retriable() && !partition.topic.is_zero() {
            self.error = Some(error);
            self.add(partition, REFUSED, REFUSED, true);
        }
    }

    /// True for a request without records, which is never logged.
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    #[inline(always)]
    pub(crate) fn has_refusal(&self) -> bool {
        self.error.is_some()
    }

    #[inline(always)]
    pub(crate) fn clear(&mut self) {
        self.listed.clear();
        (self.has_more, self.error) = (false, None);
    }
}

/// The end of each span and whether it is exact, by its partition and first offset.
#[derive(Clone, Debug, Default)]
pub(super) struct SpanSet {
    spans: BTreeMap<(TopicPartition, i64), (i64, bool)>,
    pub(super) has_more: bool,
}

impl SpanSet {
    pub(super) fn add(&mut self, Span { partition, mut from, mut end, mut is_exact }: Span) {
        let is_crowded = self.spans.len() >= EXACT_MAX;
        if from >= 0 {
            let before = self.spans.range((partition, 0)..=(partition, from)).next_back().map(|(key, rest)| (key.1, *rest));
            let after = self.spans.range((partition, from + 1)..=(partition, i64::MAX)).next().map(|(key, rest)| (key.1, *rest));
            let touched = [before.filter(|(_, (own_end, _))| from <= *own_end), after.filter(|(own_from, _)| *own_from <= end)];
            let is_apart = touched == [None, None];
            let joined = if is_apart && is_crowded { [before.or(after), None] } else { touched };
            for (own_from, (own_end, is_own_exact)) in joined.into_iter().flatten() {
                self.spans.remove(&(partition, own_from));
                (from, end, is_exact) = (from.min(own_from), end.max(own_end), is_exact && is_own_exact && !is_apart);
            }
        }
        if self.spans.len() < SPANS_MAX {
            self.spans.insert((partition, from), (end, is_exact));
        } else {
            self.has_more |= !self.spans.contains_key(&(partition, from));
        }
    }

    /// By partition and offset.
    pub(super) fn iter(&self) -> impl Iterator<Item = Span> {
        self.spans.iter().map(|(&(partition, from), &(end, is_exact))| Span { partition, from, end, is_exact })
    }

    pub(super) fn len(&self) -> usize {
        self.spans.len()
    }
}
