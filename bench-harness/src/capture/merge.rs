//! Puts similar topics into one stream, and more if there would be too many streams. Pure.

use super::profile::{Profile, Settings, usual_acks};

/// Topics that a scenario treats alike. The first stands for all where they differ in kind.
#[derive(Debug)]
pub(super) struct Stream<'a> {
    pub(super) topics: Vec<&'a Profile>,
    /// It has topics that are not alike.
    pub(super) is_mixed: bool,
    traits: Traits<'a>,
    bytes_per_s: f64,
}

/// What tells topics apart.
#[derive(Debug)]
struct Traits<'a> {
    settings: &'a Option<Settings>,
    kinds: [usize; 7],
    /// Logarithms, scaled so that a difference of 1 is no longer alike. The first is that of the rate.
    sizes: [f64; 7],
}

impl<'a> Traits<'a> {
    fn of(topic: &'a Profile) -> Traits<'a> {
        let sums = &topic.sample.sums;
        let (is_keyed, is_idempotent, is_transactional) = (sums.is_keyed(), sums.is_idempotent(), sums.is_transactional());
        let kinds = [
            topic.replicas,
            topic.readers.len(),
            sums.codec().code().into(),
            is_keyed.into(),
            is_idempotent.into(),
            is_transactional.into(),
            usual_acks(topic.acks).unwrap_or(2),
        ];
        let hottest = if topic.is_skewed { topic.shares[0] * topic.shares.len() as f64 } else { 1.0 };
        // The summands keep differences among small figures, which cost little and are much by chance, from counting.
        let sizes = [
            (topic.rate + 1.0, 1.6),
            ((topic.peak + 20.0) / (topic.rate + 20.0), 1.6),
            (topic.shares.len() as f64, 1.3),
            (sums.record_bytes() + 32.0, 1.25),
            (sums.batch_records.mean() + 1.0, 1.6),
            (sums.compressed_share() + 0.05, 1.3),
            (hottest, 1.4),
        ];
        Traits { settings: &topic.settings, kinds, sizes: sizes.map(|(value, ratio): (f64, f64)| value.log(ratio)) }
    }

    fn is_like(&self, other: &Traits<'_>) -> bool {
        self.kinds == other.kinds
            && self.sizes.iter().zip(&other.sizes).all(|(a, b)| (a - b).abs() < 1.0)
            && self.settings == other.settings
    }

    /// The rate counts most, because a stream loads its topics evenly: a quiet one among busy ones would take their load.
    fn distance(&self, other: &Traits<'_>) -> f64 {
        let kinds = self.kinds.iter().zip(&other.kinds).filter(|(a, b)| a != b).count() + usize::from(self.settings != other.settings);
        let sizes: f64 = self.sizes.iter().zip(&other.sizes).map(|(a, b)| (a - b).abs().min(4.0)).sum();
        4.0 * kinds as f64 + sizes + 2.0 * (self.sizes[0] - other.sizes[0]).abs()
    }
}

/// `topics` have the most bytes first, and so have the streams.
pub(super) fn merge(topics: &[Profile], streams_max: usize) -> Vec<Stream<'_>> {
    let mut streams: Vec<Stream<'_>> = Vec::new();
    for topic in topics {
        let own = Stream { topics: vec![topic], is_mixed: false, traits: Traits::of(topic), bytes_per_s: topic.bytes_per_s() };
        match streams.iter_mut().rev().find(|stream| stream.traits.is_like(&own.traits)) {
            Some(stream) => stream.absorb(own),
            None => streams.push(own),
        }
    }
    while streams.len() > streams_max.max(1) {
        let lightest = least(streams.iter().map(|stream| stream.bytes_per_s));
        let own = streams.swap_remove(lightest);
        let nearest = least(streams.iter().map(|stream| stream.traits.distance(&own.traits)));
        streams[nearest].absorb(own);
        streams[nearest].is_mixed = true;
    }
    streams.sort_by(|a, b| b.bytes_per_s.total_cmp(&a.bytes_per_s));
    streams
}

impl<'a> Stream<'a> {
    fn absorb(&mut self, other: Stream<'a>) {
        self.topics.extend(other.topics);
        self.bytes_per_s += other.bytes_per_s;
    }
}

/// The index of the smallest.
fn least(values: impl Iterator<Item = f64>) -> usize {
    values.enumerate().min_by(|a, b| a.1.total_cmp(&b.1)).map_or(0, |(index, _)| index)
}
