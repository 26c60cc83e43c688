//! `Section`: the batches of all partitions from the same moments, which show what a producer has sent together. Pure.

use coreline_wire::record::BatchHeader;

/// About so many batches make a section.
pub(super) const SECTION_BATCHES: usize = 400;

#[derive(Clone, Debug, Default)]
pub(super) struct Section(Vec<Seen>);

/// The fields are in the order of sorting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Seen {
    producer: i64,
    first_ms: i64,
    last_ms: i64,
    partition: usize,
    is_marker: bool,
}

impl Section {
    pub(super) fn add(&mut self, partition: usize, header: &BatchHeader) {
        if header.has_producer_id() && self.0.len() < 4 * SECTION_BATCHES {
            let (first_ms, last_ms) = (header.base_timestamp, header.max_timestamp);
            // With `LogAppendTime` only the last is the broker's.
            let last_ms = last_ms.clamp(first_ms, first_ms.saturating_add(LINGER_MS_MAX));
            self.0.push(Seen { producer: header.producer_id, first_ms, last_ms, partition, is_marker: header.attributes.is_control() });
        }
    }

    /// The mean number of batches that a producer had waiting at once.
    pub(super) fn batches_at_once(&self) -> Option<f64> {
        self.at_once(false)
    }

    /// The mean number of partitions of a transaction, each of which gets a marker.
    pub(super) fn markers_at_once(&self) -> Option<f64> {
        self.at_once(true)
    }

    /// A group has one producer and each partition once, and each of its batches began while the first one waited.
    fn at_once(&self, of_markers: bool) -> Option<f64> {
        let mut all: Vec<Seen> = self.0.iter().copied().filter(|seen| seen.is_marker == of_markers).collect();
        // The partitions do not begin at quite the same time, and until all have begun, groups are incomplete.
        all.sort_unstable_by_key(|seen| seen.first_ms);
        all.drain(..all.len() / 5);
        all.sort_unstable();
        let (mut groups, mut start) = (0u32, 0);
        while let Some(first) = all.get(start) {
            let mut until_ms = first.last_ms.max(first.first_ms.saturating_add(TOGETHER_MS));
            let mut end = start + 1;
            while let Some(next) = all.get(end)
                && next.producer == first.producer
                && next.first_ms <= until_ms
                && all[start..end].iter().all(|earlier| earlier.partition != next.partition)
            {
                // A busy coordinator writes the markers of one transaction over some time.
                until_ms = until_ms.max(if of_markers { next.first_ms.saturating_add(TOGETHER_MS) } else { next.last_ms });
                end += 1;
            }
            (groups, start) = (groups + 1, end);
        }
        (groups > 0).then(|| all.len() as f64 / f64::from(groups))
    }
}

/// The default `linger.ms` of Java's client and of librdkafka.
const TOGETHER_MS: i64 = 5;
const LINGER_MS_MAX: i64 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn section(batches: &[(i64, usize, i64)]) -> Section {
        Section(
            batches
                .iter()
                .map(|&(producer, partition, ms)| Seen { producer, first_ms: ms, last_ms: ms, partition, is_marker: false })
                .collect(),
        )
    }

    #[test]
    fn batches_belong_together_by_producer_time_and_partition() {
        assert_eq!(section(&[(1, 0, 100), (1, 1, 101), (1, 2, 104), (1, 0, 200)]).batches_at_once(), Some(2.0));
        assert_eq!(section(&[(1, 0, 100), (2, 1, 100), (2, 1, 101), (2, 0, 150)]).batches_at_once(), Some(1.0));
        assert_eq!(section(&[(1, 0, i64::MAX)]).markers_at_once(), None);
    }
}
