//! The steps of a capture, in their order: watch the ends of the logs, find the captured time in them, sample it, walk it, list the groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use coreline_client::metadata::Topic;
use coreline_client::offsets::{EARLIEST, LATEST, OffsetAt};
use coreline_client::{ClientError, Settings as ClientSettings};
use coreline_text::figures::{count, show_bytes};
use coreline_wire::ErrorCode;

use super::excerpt::Excerpt;
use super::lookups::{self, Route};
use super::notes::Notes;
use super::profile::{GroupKind, Profile, Reader, Sample, Settings, Traffic, skew};
use super::sampler::{RESPONSE_BYTES, Sampler};
use super::source::{Place, Source, index_of, place_of};
use super::tally::Rank;
use super::timeline::{Grid, Period, Timeline};
use super::walk::{Leg, Walk};
use super::{Request, SLACK_MS};
use crate::clock::unix_ms;
use crate::interrupt::Flag;

/// Progress, for people.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'a> {
    Began(&'a str),
    Advanced(&'a str),
}

/// Why there is no capture.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(
        "finding that time in {partitions} partitions makes the brokers read about {}, and leaves too little of --max-bytes for the rest; \
         name fewer --topics, or use --max-bytes {}MiB",
        show_bytes(*.bytes as i64),
        (2 * *.bytes).div_ceil(1 << 20)
    )]
    TooCostly { partitions: usize, bytes: u64 },
}

/// Reads the cluster.
pub(crate) fn survey(settings: ClientSettings, request: &Request, flag: &Flag, show: &mut dyn FnMut(Step<'_>)) -> Result<Traffic, Failure> {
    // The load on internal topics comes from the groups and transactions of the others.
    let is_chosen = |topic: &Topic| {
        let is_named = request.topics.is_empty() || request.topics.iter().any(|pattern| matches(pattern, &topic.name));
        is_named && !topic.internal && !topic.name.starts_with("__")
    };
    let mut source = Source::open(settings, request, flag, is_chosen)?;
    let mut notes = Notes::default();
    for pattern in request.topics.iter().filter(|pattern| !source.topics.iter().any(|topic| matches(pattern, &topic.name))) {
        notes.add("Left out, because no such topic exists, or it is internal, or this user may not describe it", pattern);
    }
    let topics =
        source.settings()?.into_iter().zip(&source.topics).map(|(settings, topic)| Seen::new(settings, topic.partitions.len())).collect();
    let mut survey = Survey { source, request, show, topics, notes, times: 0..0 };
    survey.watch()?;
    survey.find_time()?;
    survey.check_dates()?;
    survey.sample()?;
    survey.leave_out_what_is_gone()?;
    let grid = survey.walk()?;
    survey.list_readers()?;
    Ok(survey.finish(grid)?)
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

struct Survey<'a> {
    source: Source,
    request: &'a Request,
    show: &'a mut dyn FnMut(Step<'_>),
    /// In the order of the source's topics.
    topics: Vec<Seen>,
    notes: Notes,
    /// The captured time, which ends where the watch begins.
    times: Range<i64>,
}

/// What is known of a topic so far.
#[derive(Default)]
struct Seen {
    settings: Option<Settings>,
    logs: Vec<Log>,
    /// Offsets per second in each interval of the watch.
    arrivals: Vec<f32>,
    /// Why its timestamps say nothing of arrival.
    undated: Option<&'static str>,
    /// Its records before this time are gone.
    known_from_ms: Option<i64>,
    sampler: Option<Sampler>,
    walk: Option<Walk>,
    readers: Vec<Reader>,
}

#[derive(Clone, Default)]
struct Log {
    start: i64,
    /// The first record of the captured time.
    first: Option<OffsetAt>,
    /// From the end of the log at the end of that time, to its end after the watch.
    watched: Range<i64>,
}

impl Seen {
    fn new(settings: Option<Settings>, partitions: usize) -> Seen {
        Seen { settings, logs: vec![Log::default(); partitions], ..Seen::default() }
    }

    /// The offsets that are its traffic, by partition.
    fn ranges(&self) -> impl Iterator<Item = Range<i64>> {
        self.logs.iter().map(|log| self.range(log))
    }

    fn range(&self, log: &Log) -> Range<i64> {
        match self.undated {
            Some(_) => log.watched.clone(),
            None => log.first.map_or(log.watched.start, |first| first.offset)..log.watched.start,
        }
    }

    fn offsets(&self) -> f64 {
        self.ranges().map(|range| (range.end - range.start) as f64).sum()
    }

    fn legs(&self) -> Vec<Leg> {
        let leg = |(partition, log): (usize, &Log)| Some(Leg { partition, at: log.first?, end: log.watched.start });
        self.logs.iter().enumerate().filter(|_| self.undated.is_none()).filter_map(leg).collect()
    }

    fn route(&self, topic: usize) -> Option<Route> {
        let batch_records = self.sampler.as_ref().map_or(1.0, |sampler| sampler.tally.sums.batch_records.mean().max(1.0));
        Some(Route { topic, legs: self.legs(), batch_records, is_thinned: self.is_thinned() }).filter(|route| !route.legs.is_empty())
    }

    fn is_thinned(&self) -> bool {
        self.sampler.as_ref().is_some_and(Sampler::is_thinned)
    }
}

impl Survey<'_> {
    /// Asks each partition for which `time` has one.
    fn offsets(&mut self, time: impl Fn(&Seen, &Log) -> Option<i64>) -> Result<BTreeMap<Place, OffsetAt>, ClientError> {
        let mut asks = Vec::new();
        for (index, topic) in self.topics.iter().enumerate() {
            asks.extend(topic.logs.iter().enumerate().filter_map(|(partition, log)| Some(((index, partition), time(topic, log)?))));
        }
        self.source.offsets(asks)
    }

    /// Records that arrive meanwhile show whether timestamps can be trusted, and give the rate where they cannot.
    fn watch(&mut self) -> Result<(), ClientError> {
        let watch_s = self.request.watch_s;
        (self.show)(Step::Began(&format!("watching the ends of {} for {watch_s} s", count(self.topics.len(), "topic"))));
        let ends = self.offsets(|_, _| Some(LATEST))?;
        if ends.is_empty() {
            // Most likely the brokers advertise addresses of another network.
            self.source.check_reach()?;
        }
        let (began, end_ms) = (Instant::now(), unix_ms());
        self.times = end_ms - 1_000 * i64::from(self.request.last_s)..end_ms;
        for ((topic, partition), end) in ends {
            self.topics[topic].logs[partition].watched = end.offset.max(0)..end.offset.max(0);
        }
        let (looks, each) = watch_intervals(watch_s);
        let mut before = began;
        for look in 1..=if self.topics.is_empty() { 0 } else { looks } {
            self.source.pause((began + each * look).saturating_duration_since(Instant::now()))?;
            let ends = self.offsets(|_, _| Some(LATEST))?;
            // After a late look the next one may follow at once, and a single record would be a burst.
            let seconds = std::mem::replace(&mut before, Instant::now()).elapsed().max(each / 2).as_secs_f32();
            self.topics.iter_mut().for_each(|topic| topic.arrivals.push(0.0));
            for ((topic, partition), end) in ends {
                let Seen { logs, arrivals, .. } = &mut self.topics[topic];
                let watched = &mut logs[partition].watched;
                arrivals[look as usize - 1] += end.offset.saturating_sub(watched.end).max(0) as f32 / seconds;
                watched.end = watched.end.max(end.offset);
            }
            (self.show)(Step::Advanced(&format!("{} s of {watch_s} s", began.elapsed().as_secs())));
            if began.elapsed().as_secs() >= watch_s.into() {
                break;
            }
        }
        Ok(())
    }

    fn find_time(&mut self) -> Result<(), Failure> {
        (self.show)(Step::Began(&format!("finding the last {} s in the logs", self.request.last_s)));
        for ((topic, partition), start) in self.offsets(|_, log| (log.watched.end > 0).then_some(EARLIEST))? {
            self.topics[topic].logs[partition].start = start.offset;
        }
        self.check_cost()?;
        let start_ms = self.times.start;
        Ok(self.find_first(|_, log| (log.watched.start > log.start).then_some(start_ms))?)
    }

    /// Each partition with records takes a lookup, and another if it got some during the watch. No limit can spare the brokers those.
    fn check_cost(&mut self) -> Result<(), Failure> {
        let last_batch = |(index, topic): (usize, &Seen)| {
            let (partition, log) = topic.logs.iter().enumerate().max_by_key(|(_, log)| log.watched.end - log.start)?;
            (log.watched.end > log.start).then_some(((index, partition), log.watched.end - 1))
        };
        let mut lasts = Vec::from_iter(self.topics.iter().enumerate().filter_map(last_batch));
        lasts.sort_by_key(|((topic, _), _)| Reverse(self.topics[*topic].logs.len()));
        lookups::size_batches(&mut self.source, lasts)?;
        let (mut partitions, mut bytes, budget) = (0, 0, &self.source.budget);
        for (index, log) in self.topics.iter().enumerate().flat_map(|(index, topic)| topic.logs.iter().map(move |log| (index, log))) {
            let lookups = u64::from(log.watched.start > log.start) + u64::from(!log.watched.is_empty());
            partitions += usize::from(lookups > 0);
            bytes += lookups * budget.lookup_bytes(index);
        }
        if bytes > budget.bytes_max / 4 * 3 { Err(Failure::TooCostly { partitions, bytes }) } else { Ok(()) }
    }

    fn find_first(&mut self, time: impl Fn(&Seen, &Log) -> Option<i64>) -> Result<(), ClientError> {
        let start_ms = self.times.start;
        for ((topic, partition), found) in self.offsets(time)? {
            let log = &mut self.topics[topic].logs[partition];
            log.first = Some(found).filter(|found| (0..log.watched.start).contains(&found.offset) && found.timestamp >= start_ms);
        }
        Ok(())
    }

    fn check_dates(&mut self) -> Result<(), ClientError> {
        let end_ms = self.times.end;
        // Of the records that arrived during the watch, how many more are dated before it than in it.
        let mut old = vec![0; self.topics.len()];
        for ((topic, partition), found) in self.offsets(|_, log| (!log.watched.is_empty()).then_some(end_ms - SLACK_MS))? {
            let Range { start, end } = self.topics[topic].logs[partition].watched;
            let first_new = if found.offset < 0 { end } else { found.offset.clamp(start, end) };
            old[topic] += (first_new - start) - (end - first_new);
        }
        for (topic, _) in self.topics.iter_mut().zip(old).filter(|(_, old)| *old > 0) {
            topic.undated = Some("new records are dated in the past, by this host's clock");
        }
        let future_ms = unix_ms() + SLACK_MS;
        for ((topic, _), found) in self.offsets(|_, log| (log.first.is_some() || !log.watched.is_empty()).then_some(future_ms))? {
            // A long list of partitions takes its time, in which records arrive.
            if found.offset >= 0 && found.timestamp > unix_ms() + SLACK_MS {
                self.topics[topic].undated = Some("records are dated in the future, by this host's clock");
            }
        }
        // Retention would have removed the records of a quiet topic if they were as old as they say.
        let oldest_ms = |topic: &Seen| {
            let retention_ms = topic.settings.as_ref().and_then(Settings::retention_ms);
            retention_ms.map_or(0, |ms| end_ms.saturating_sub(ms).saturating_sub(DELETION_WITHIN_MS)).max(KAFKA_BEGAN_MS)
        };
        let is_quiet: Vec<bool> = self.topics.iter().map(|topic| topic.undated.is_none() && topic.offsets() == 0.0).collect();
        let mut asks = Vec::new();
        for (index, topic) in self.topics.iter().enumerate().filter(|(index, _)| is_quiet[*index]) {
            let filled = topic.logs.iter().enumerate().filter(|(_, log)| log.watched.start > log.start);
            asks.extend(filled.map(|(partition, _)| ((index, partition), oldest_ms(topic))));
        }
        let found = Vec::from_iter(self.source.offsets(asks)?);
        for logs in found.chunk_by(|a, b| a.0.0 == b.0.0).filter(|logs| logs.iter().all(|(_, found)| found.offset < 0)) {
            self.topics[logs[0].0.0].undated = Some("records have no date, or one older than retention allows");
        }
        Ok(())
    }

    /// It gets half of the bytes that are left. Busier topics get more of them, and are first while they last.
    fn sample(&mut self) -> Result<(), ClientError> {
        let offsets: Vec<f64> = self.topics.iter().map(Seen::offsets).collect();
        let mut order: Vec<usize> = (0..self.topics.len()).filter(|topic| offsets[*topic] > 0.0).collect();
        order.sort_by(|a, b| offsets[*b].total_cmp(&offsets[*a]));
        let bytes_max = self.source.budget.part(2);
        let fetched_max = self.source.budget.fetched_bytes + bytes_max;
        let limits = [bytes_max, self.request.bytes_per_s_max].map(|bytes| show_bytes(bytes as i64));
        (self.show)(Step::Began(&format!("sampling {}: at most {} at {}/s", count(order.len(), "topic"), limits[0], limits[1])));
        for (rank, index) in order.iter().enumerate() {
            let topic = &mut self.topics[*index];
            let rank = if rank < MAJOR_TOPICS { Rank::Major } else { Rank::Minor };
            topic.sampler = Some(Sampler::new(topic.ranges().collect(), self.times.start - SLACK_MS..self.times.end + SLACK_MS, rank));
        }
        let mut queue: BTreeSet<(u64, Reverse<u64>, usize)> =
            order.iter().map(|topic| (0, Reverse(offsets[*topic] as u64), *topic)).collect();
        let mut plain = Vec::new();
        while !queue.is_empty() && self.source.budget.fetched_bytes < fetched_max {
            let (mut asks, mut bytes) = (Vec::new(), 0);
            // Most partitions have less than is asked for.
            while bytes < 4 * RESPONSE_BYTES
                && let Some((.., topic)) = queue.pop_first()
            {
                let Some((partition, want)) = self.topics[topic].sampler.as_ref().and_then(Sampler::want) else { continue };
                asks.push(((topic, partition), want));
                bytes += want.bytes;
            }
            let mut found = self.source.fetch(asks.clone(), fetched_max - self.source.budget.fetched_bytes)?;
            for (place @ (topic, _), _) in asks {
                let Some(sampler) = &mut self.topics[topic].sampler else { continue };
                match self.source.lost.get(&place) {
                    Some(ErrorCode::TopicAuthorizationFailed) => continue,
                    Some(_) => sampler.skip_partition(),
                    None => sampler.take(&found.remove(&place).unwrap_or_default(), &mut plain),
                }
                queue.insert(((1e3 * sampler.spent_bytes as f64 / offsets[topic].sqrt()) as u64, Reverse(offsets[topic] as u64), topic));
            }
            let read = show_bytes(self.source.budget.fetched_bytes as i64);
            (self.show)(Step::Advanced(&format!("{read} read, {} to go", count(queue.len(), "topic"))));
        }
        for (topic, bytes) in self.topics.iter().zip(&mut self.source.budget.batch_bytes) {
            *bytes = topic.sampler.as_ref().and_then(|sampler| sampler.tally.found_batch_bytes()).unwrap_or(*bytes);
        }
        for topic in self.topics.iter_mut().filter(|topic| topic.sampler.as_ref().is_some_and(|own| own.tally.has_made_up_dates())) {
            topic.undated.get_or_insert("most are out of order, or all are the same");
        }
        Ok(())
    }

    /// Where retention or compaction has removed the first part of the captured time, only the time that all partitions have counts.
    fn leave_out_what_is_gone(&mut self) -> Result<(), ClientError> {
        let length_ms = self.times.end - self.times.start + SLACK_MS;
        for topic in self.topics.iter_mut().filter(|topic| topic.undated.is_none()) {
            // Otherwise the log begins here because the topic was quiet for longer than its retention.
            let may_be_cut = |own: &Settings| own.retention_ms().is_none_or(|ms| ms < length_ms) || own.number("retention.bytes") >= 0;
            let (may_be_cut, is_thinned) = (topic.settings.as_ref().is_none_or(may_be_cut), topic.is_thinned());
            let legs = topic.legs();
            let is_cut = |leg: &&Leg| is_thinned || may_be_cut && leg.at.offset > 0 && leg.at.offset <= topic.logs[leg.partition].start;
            // The first record of a quiet partition may be late for no other reason.
            let busy = topic.offsets() / (2 * legs.len()) as f64;
            let firsts = legs.iter().filter(is_cut).filter(|leg| (leg.end - leg.at.offset) as f64 >= busy).map(|leg| leg.at.timestamp);
            topic.known_from_ms = firsts.max().filter(|ms| *ms > self.times.start + 1_000);
        }
        self.find_first(|topic, log| log.first.and(topic.known_from_ms))
    }

    fn walk(&mut self) -> Result<Grid, ClientError> {
        let routes = Vec::from_iter(self.topics.iter().enumerate().filter_map(|(index, topic)| topic.route(index)));
        let firsts = routes.iter().flat_map(|route| &route.legs).map(|leg| leg.at.timestamp);
        let grid = Grid::new(firsts.min().unwrap_or(self.times.end).min(self.times.end), self.newest_ms().max(self.times.end));
        (self.show)(Step::Began("looking up when the records came"));
        for (topic, walk) in lookups::walk_all(&mut self.source, routes, grid, &mut |text| (self.show)(Step::Advanced(text)))? {
            self.topics[topic].walk = Some(walk);
        }
        Ok(grid)
    }

    /// Looks up the bursts of the excerpt. Each profile comes with its route, if its records of that time are all there.
    fn look_closely(&mut self, excerpt: Excerpt, profiles: &mut [Profile], routes: Vec<Option<Route>>) -> Result<(), ClientError> {
        (self.show)(Step::Began(&format!("looking up the bursts of the busiest {} s", excerpt.seconds)));
        let topics = Vec::from_iter(routes.iter().map(|route| route.as_ref().map(|route| route.topic)));
        let routes = routes.into_iter().flatten().collect();
        let mut walks = lookups::walk_excerpt(&mut self.source, routes, excerpt, &mut |text| (self.show)(Step::Advanced(text)))?;
        for (profile, topic) in profiles.iter_mut().zip(topics).filter_map(|(profile, topic)| Some((profile, topic?))) {
            let walk = walks.remove(&topic);
            let averaged = match walk.as_ref().map(Walk::resolution_ms) {
                Some(ms) if ms <= excerpt.grid.tick_ms() => None,
                Some(..=100) => Some("Bursts of less than 100 ms"),
                Some(..=1_000) => Some("Bursts of less than a second"),
                _ => Some("Bursts"),
            };
            if let Some(bursts) = averaged {
                self.notes
                    .add(format!("{bursts} are averaged, because the lookups did not suffice (--max-bytes, --topics)"), &profile.name);
            }
            profile.detail = walk.map(|walk| walk.spans);
        }
        Ok(())
    }

    /// The newest timestamp that was sampled and can be trusted.
    fn newest_ms(&self) -> i64 {
        let samplers = self.topics.iter().filter(|topic| topic.undated.is_none()).filter_map(|topic| topic.sampler.as_ref());
        samplers.filter_map(|sampler| Some(sampler.tally.dated?.1)).max().unwrap_or(0).min(self.times.end + SLACK_MS)
    }

    /// A group reads a topic if its members have partitions of it, or if it has committed an offset of the captured time.
    fn list_readers(&mut self) -> Result<(), ClientError> {
        (self.show)(Step::Began("listing the groups"));
        match self.try_list_readers() {
            Err(ClientError::Interrupted) => return Err(ClientError::Interrupted),
            Err(ClientError::Kafka { code, .. }) => self.notes.add_general(format!("Some groups are missing, because of {}", code.name())),
            Err(_) => self.notes.add_general("Some groups are missing, because a coordinator does not answer".to_owned()),
            Ok(()) => {}
        }
        Ok(())
    }

    fn try_list_readers(&mut self) -> Result<(), ClientError> {
        let listed = self.source.cluster.reachable_groups()?;
        if !listed.left_out.is_empty() {
            self.notes.add_general(format!("The groups of {} are missing", count(listed.left_out.len(), "silent node")));
        }
        let mut failed = Ok(());
        let mut chunks: Vec<&[_]> = listed.found.chunks(GROUPS_AT_ONCE).collect();
        while let Some(some) = chunks.pop() {
            let groups = match self.source.cluster.survey(some) {
                // Who may describe the cluster gets all groups listed, also those that they may not describe.
                Err(error @ ClientError::Kafka { code: ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed, .. }) => {
                    chunks.extend(some.chunks(1).filter(|_| some.len() > 1));
                    failed = Err(error);
                    continue;
                }
                groups => groups?,
            };
            for (group, committed) in groups {
                let mut members: BTreeMap<usize, Option<usize>> = BTreeMap::new();
                for run in group.members.iter().flat_map(|member| member.partitions.chunk_by(|a, b| a.0 == b.0)) {
                    let Some(topic) = index_of(&self.source.topics, &run[0].0) else { continue };
                    *members.entry(topic).or_default().get_or_insert(0) += 1;
                }
                for ((name, partition), committed) in &committed {
                    let Some((index, partition)) = place_of(&self.source.topics, name, *partition) else { continue };
                    let topic = &self.topics[index];
                    let range = topic.range(&topic.logs[partition]);
                    if !range.is_empty() && committed.offset > range.start {
                        members.entry(index).or_insert(Some(group.members.len()).filter(|members| *members > 0));
                    }
                }
                let kind = match group.kind {
                    "share" => GroupKind::Share,
                    "consumer" => GroupKind::Consumer,
                    _ => GroupKind::Classic,
                };
                let name: Rc<str> = group.group.into();
                for (topic, members) in members {
                    self.topics[topic].readers.push(Reader { group: Rc::clone(&name), kind, members });
                }
            }
        }
        failed
    }

    /// Says what is special about a topic, and whether it is left out.
    fn note(&mut self, index: usize, topic: &Seen) -> bool {
        let Topic { name, error, .. } = &self.source.topics[index];
        let errors = Vec::from_iter(self.source.lost.range((index, 0)..(index + 1, 0)).map(|(_, code)| *code));
        let watch_s = self.request.watch_s;
        let mut note = |remark: String| self.notes.add(remark, name);
        if errors.contains(&ErrorCode::TopicAuthorizationFailed) {
            note("Left out, because this user may not read them".to_owned());
            return true;
        }
        let has_traffic = topic.offsets() > 0.0;
        if let Some(error) = errors.first().or(Some(error).filter(|_| topic.logs.is_empty())) {
            note(format!("{} because of {}", if has_traffic { "Incomplete," } else { "Left out," }, error.name()));
        }
        match topic.undated {
            Some(why) if has_traffic => {
                note(format!("Timestamps say nothing of arrival ({why}), so the rate is that of a watch of {watch_s} s (--watch)"))
            }
            Some(why) => note(format!("Left out: timestamps say nothing of arrival ({why}), and nothing came in a watch of {watch_s} s")),
            None if topic.known_from_ms.is_some() || topic.is_thinned() => {
                note("Retention or compaction has removed records of this time, which are taken to be like the rest".to_owned())
            }
            None => {}
        }
        if topic.sampler.as_ref().is_some_and(|sampler| sampler.tally.unreadable > 0) {
            note("Some batches are damaged, or too large to decompress, and were passed over".to_owned());
        }
        !has_traffic && (topic.undated.is_some() || !errors.is_empty() || topic.logs.is_empty())
    }

    fn finish(mut self, grid: Grid) -> Result<Traffic, ClientError> {
        let (newest_ms, acks) = (self.newest_ms(), self.source.acks());
        let (mut active, mut idle) = (Vec::new(), Vec::new());
        for (index, mut topic) in std::mem::take(&mut self.topics).into_iter().enumerate() {
            if self.note(index, &topic) {
                continue;
            }
            // The marker of a transaction that has timed out is no traffic.
            let sums = topic.sampler.as_ref().map(|sampler| &sampler.tally.sums);
            if topic.offsets() <= sums.filter(|sums| sums.records == 0.0).map_or(0.0, |sums| sums.markers) {
                idle.push((self.source.topics[index].name.clone(), topic.logs.len()));
                continue;
            }
            let partitions = topic.ranges().filter(|range| !range.is_empty()).count();
            let route = topic.route(index).filter(|route| !route.is_thinned);
            let sample = topic.sampler.take().and_then(|sampler| Sample::of(sampler, partitions)).map(Rc::new);
            active.push((index, topic, sample, route));
        }
        let samples = Vec::from_iter(active.iter().filter_map(|(_, topic, sample, _)| Some((topic.offsets(), sample.clone()?))));
        let (mut profiles, mut routes) = (Vec::new(), Vec::new());
        for (index, topic, sample, route) in active {
            let about = &self.source.topics[index];
            let offsets = topic.offsets();
            let sample = sample.or_else(|| {
                self.notes.add("No records were sampled (--max-bytes), so they are assumed to be like those of another topic", &about.name);
                let distance = |other: f64| (other / offsets).max(offsets / other);
                samples.iter().min_by(|a, b| distance(a.0).total_cmp(&distance(b.0))).map(|(_, sample)| Rc::clone(sample))
            });
            let Some(sample) = sample else { continue };
            routes.push((route, topic.known_from_ms));
            profiles.push(Profile { acks: acks[index], ..topic.into_profile(about, sample, grid, self.request.watch_s) });
        }
        let period = Period::of(profiles.iter().map(|profile| &profile.timeline), grid, self.request.last_s, newest_ms);
        for profile in &mut profiles {
            let rates = period.rates([(&profile.timeline, profile.sample.record_share())].into_iter());
            (profile.rate, profile.peak) = (rates.mean, rates.peak);
        }
        let excerpt = (!profiles.is_empty()).then(|| Excerpt::busiest(period, &profiles, self.request.duration_s));
        if let Some(excerpt) = excerpt {
            let whole =
                |(route, known_ms): (Option<Route>, Option<i64>)| route.filter(|_| known_ms.is_none_or(|ms| ms <= excerpt.start_ms()));
            self.look_closely(excerpt, &mut profiles, routes.into_iter().map(whole).collect())?;
        }
        profiles.sort_by(|a, b| b.bytes_per_s().total_cmp(&a.bytes_per_s()));
        let budget = &self.source.budget;
        let (fetched_bytes, lookups, spent_bytes) = (budget.fetched_bytes, budget.lookups, budget.spent_bytes());
        Ok(Traffic { end_ms: self.times.end, excerpt, profiles, idle, notes: self.notes, fetched_bytes, lookups, spent_bytes })
    }
}

impl Seen {
    /// Without its rates, which depend on the period of all topics.
    fn into_profile(self, about: &Topic, sample: Rc<Sample>, grid: Grid, watch_s: u32) -> Profile {
        let counts = Vec::from_iter(self.ranges().map(|range| range.end - range.start));
        let (shares, is_skewed) = skew(&counts, sample.sums.batch_records.mean());
        let timeline = match self.walk {
            Some(walk) => Timeline::Dated { spans: walk.spans, known_from: self.known_from_ms.map_or(0, |ms| grid.tick_of(ms)) },
            None => Timeline::Watched { rates: self.arrivals, each_ms: watch_intervals(watch_s).1.as_millis() as i64 },
        };
        // A partition that is being moved has more for a while.
        let replicas = about.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(1).max(1);
        let (name, settings, readers) = (about.name.clone(), self.settings, self.readers);
        Profile { name, replicas, settings, shares, is_skewed, timeline, detail: None, acks: [0; 3], rate: 0.0, peak: 0.0, sample, readers }
    }
}

/// Their number and their length.
fn watch_intervals(watch_s: u32) -> (u32, Duration) {
    let looks = watch_s.clamp(1, 120);
    (looks, Duration::from_secs(watch_s.max(1).into()) / looks)
}

const MAJOR_TOPICS: usize = 64;
/// Their committed offsets are in memory together.
const GROUPS_AT_ONCE: usize = 200;
/// Brokers look for expired segments every few minutes.
const DELETION_WITHIN_MS: i64 = 3_600_000;
/// 2011. A timestamp before it is made up, or in seconds.
const KAFKA_BEGAN_MS: i64 = 1_293_840_000_000;
