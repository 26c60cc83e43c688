//! The steps of a capture around its lookups by time: what one costs, the walks of all topics, and the close look at the excerpt.

use std::collections::BTreeMap;

use coreline_client::ClientError;
use coreline_client::offsets::OffsetAt;
use coreline_wire::record::BatchHeader;

use super::excerpt::Excerpt;
use super::sampler::{RESPONSE_BYTES, Want};
use super::source::{Place, Source};
use super::timeline::Grid;
use super::walk::{self, Leg, Walk};

/// A topic to walk.
pub(super) struct Route {
    pub(super) topic: usize,
    pub(super) legs: Vec<Leg>,
    pub(super) batch_records: f64,
    pub(super) is_thinned: bool,
}

impl Route {
    /// Busier topics get more of the lookups, but not in proportion.
    fn claim(&self, grid: Grid, more: u64) -> (usize, f64, u64) {
        let offsets: i64 = self.legs.iter().map(|leg| leg.end - leg.at.offset).sum();
        (self.topic, (offsets as f64).sqrt().max(1.0), walk::cost(&self.legs, grid, 1) + more)
    }

    fn walk(self, grid: Grid, lookups: u64) -> (usize, Walk) {
        (self.topic, Walk::new(self.legs, grid, lookups, self.batch_records, self.is_thinned))
    }
}

/// Learns the size of a batch of each topic from the one at this offset. Those for which an eighth of the bytes does not last get the mean.
pub(super) fn size_batches(source: &mut Source, mut open: Vec<(Place, i64)>) -> Result<(), ClientError> {
    let bytes_max = source.budget.part(8);
    // A leader returns nothing of a batch that is larger than what is asked for, unless it is the first of its response.
    for bytes in [4 << 10, 32 << 10, 256 << 10, RESPONSE_BYTES] {
        for some in open.chunks(RESPONSE_BYTES / bytes) {
            let left @ 1.. = bytes_max.saturating_sub(source.budget.fetched_bytes) else { break };
            let asks = some.iter().map(|(place, offset)| (*place, Want { offset: *offset, bytes })).collect();
            for ((topic, _), fetched) in source.fetch(asks, left)? {
                source.budget.batch_bytes[topic] = BatchHeader::parse(&fetched.bytes).map_or(0, |header| header.size_bytes() as u64);
            }
        }
        open.retain(|(place, _)| source.budget.batch_bytes[place.0] == 0 && !source.lost.contains_key(place));
    }
    let sizes = &mut source.budget.batch_bytes;
    let mean = sizes.iter().sum::<u64>() / sizes.iter().filter(|bytes| **bytes > 0).count().max(1) as u64;
    open.iter().for_each(|((topic, _), _)| sizes[*topic] = mean);
    Ok(())
}

/// Walks the whole captured time with a third of the bytes that are left. It only has to find the busiest part.
pub(super) fn walk_all(source: &mut Source, routes: Vec<Route>, grid: Grid, show: &mut dyn FnMut(&str)) -> Result<Walks, ClientError> {
    let lookups = source.budget.lookups_for(3, &Vec::from_iter(routes.iter().map(|route| route.claim(grid, 0))));
    finish(source, routes.into_iter().zip(lookups).map(|(route, lookups)| route.walk(grid, lookups)).collect(), show)
}

/// Walks the excerpt with the rest. A topic is missing if its share does not even find the excerpt in its partitions.
pub(super) fn walk_excerpt(
    source: &mut Source,
    routes: Vec<Route>,
    excerpt: Excerpt,
    show: &mut dyn FnMut(&str),
) -> Result<Walks, ClientError> {
    let (start_ms, end_ms) = (excerpt.start_ms(), excerpt.end_ms());
    let start_of = |leg: &Leg| (leg.at.timestamp < start_ms).then_some(start_ms);
    let bounds = |route: &Route| route.legs.iter().flat_map(|leg| [start_of(leg), end_ms]).flatten().count() as u64;
    let lookups = source.budget.lookups_for(1, &Vec::from_iter(routes.iter().map(|route| route.claim(excerpt.grid, bounds(route)))));
    let mut routes = Vec::from_iter(routes.into_iter().zip(lookups).filter(|(route, lookups)| *lookups > 2 * bounds(route)));
    let mut find = |time: &dyn Fn(&Leg) -> Option<i64>| {
        let places = routes.iter().flat_map(|(route, _)| route.legs.iter().map(|leg| ((route.topic, leg.partition), leg)));
        source.offsets(places.filter_map(|(place, leg)| Some((place, time(leg)?))).collect())
    };
    let (starts, ends) = (find(&start_of)?, find(&|_| end_ms)?);
    for (route, lookups) in &mut routes {
        *lookups -= bounds(route);
        route.legs.retain_mut(|leg| {
            let found = |all: &BTreeMap<Place, OffsetAt>| all.get(&(route.topic, leg.partition)).copied().filter(|at| at.offset >= 0);
            let Some(at) = start_of(leg).map_or(Some(leg.at), |_| found(&starts)) else { return false };
            *leg = Leg { at, end: found(&ends).map_or(leg.end, |end| end.offset.min(leg.end)), ..*leg };
            leg.at.offset < leg.end
        });
    }
    finish(source, routes.into_iter().map(|(route, lookups)| route.walk(excerpt.grid, lookups)).collect(), show)
}

/// By topic.
pub(super) type Walks = BTreeMap<usize, Walk>;

/// Takes each step of all walks in one request to each leader.
fn finish(source: &mut Source, mut walks: Walks, show: &mut dyn FnMut(&str)) -> Result<Walks, ClientError> {
    let mut open = Vec::from_iter(walks.iter_mut());
    while !open.is_empty() {
        let asks = open.iter().flat_map(|(topic, walk)| walk.lookups().map(|(partition, time)| ((**topic, partition), time)));
        let found = source.offsets(asks.collect())?;
        open.retain_mut(|(topic, walk)| {
            walk.take(|partition| found.get(&(**topic, partition)).copied());
            !walk.is_over()
        });
        show(&format!("{} offsets, {} to go", source.budget.lookups, coreline_text::figures::count(open.len(), "topic")));
    }
    Ok(walks)
}
