//! Takes a recovery point when one is due, and stores it when the copy has reached it. Nothing goes that the stored one still needs.
//!
//! Only partitions with transactions are asked for their ends. Any other counts as reached once the copy has caught up after the point,
//! so an idle one costs nothing. If it turns out to have had a transaction, the next point asks all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_client::{Partition, world};
use coreline_reports::now_ms;
use coreline_wire::TopicId;
use coreline_wire::message::import::Control;
use coreline_wire::message::standby::Request;

use super::fallback;
use super::following::{Following, Seen};
use super::point::Point;
use super::taker::Taker;
use crate::copy::clusters::Clusters;
use crate::copy::track::Track;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::planted::Fault;
use crate::topics::{Offsets, id_of};
use crate::{AT_ONCE, settings};

/// A partition is asked for its end for so long after its last transaction.
const TRANSACTIONAL_MS: i64 = 600_000;
/// The same once it has not caught up for so long, since its backlog may have one.
const BEHIND_MS: i64 = 3_000;
/// Points wait this long for a topic that cannot be copied. Then they leave it out.
const WAIT_MS: i64 = 15_000;
/// A point that cannot be taken is named once the stored one is so much older than its interval.
const LATE_MS: i64 = 5_000;

/// The recovery points of a running copy.
pub(super) struct Points {
    taker: Taker,
    due: Instant,
    pub(super) pending: Option<Pending>,
    pub(super) stored: Option<Point>,
    /// The log starts of the source from before the stored point.
    starts: Offsets,
    /// When this command began, or last stored a point.
    stored_ms: i64,
    asks_all: bool,
    /// Why the last one was not taken.
    trouble: Option<String>,
    /// The digest of the standby's topics when its group offsets were last read.
    groups: Seen<u64>,
    /// The ends up to which the standby may compact and upload, and the topics for which it does that.
    settled: BTreeMap<TopicId, Vec<i64>>,
    cleaned: (Seen<u64>, BTreeSet<String>),
}

/// A point that waits until the copy has reached it.
pub(super) struct Pending {
    point: Point,
    /// When the taking began and ended.
    began_ms: i64,
    done_ms: i64,
    asked: BTreeSet<Partition>,
    starts: Offsets,
}

/// How far the copy of a partition is, compared with a pending point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Reached,
    Short,
    /// It was not asked for its end, and has had a transaction.
    Surprised,
    /// The source may have removed a record from before the point for the sake of a later one, which a promotion would cut.
    Compacted,
}

impl Pending {
    fn reach(&self, partition: &Partition, end: i64, track: &Track) -> Reach {
        let is_reached = match self.asked.contains(partition) {
            _ if track.gap_ms >= self.point.time_ms => return Reach::Compacted,
            true => track.copy.is_some_and(|copy| copy.end >= end),
            false if track.transaction_ms >= self.began_ms => return Reach::Surprised,
            false => track.caught_up_ms > self.done_ms,
        };
        if is_reached || Fault::PointCountsEarly.is_planted() { Reach::Reached } else { Reach::Short }
    }
}

impl Points {
    pub(super) fn new(clusters: &mut Clusters) -> Outcome<Points> {
        let (stored, (taker, pending, starts, trouble, groups, settled, cleaned)) =
            (Point::read(&mut clusters.target)?, Default::default());
        Ok(Points {
            taker,
            due: world::now(),
            pending,
            stored,
            starts,
            stored_ms: now_ms(),
            asks_all: true,
            trouble,
            groups,
            settled,
            cleaned,
        })
    }
}

impl Following<'_> {
    pub(super) fn advance_point(&mut self) -> Outcome<()> {
        if self.points.pending.is_none() && self.points.due <= world::now() {
            let taken = match self.take_point() {
                Err(Trouble::Replaced) => return Err(Trouble::Replaced),
                taken => taken,
            };
            self.points.trouble = taken.as_ref().err().map(Trouble::to_string);
            self.points.due =
                world::now() + if taken.is_ok() { self.args.point_every } else { self.args.point_every.min(Duration::from_millis(500)) };
            self.points.pending = taken.ok();
        }
        match self.points.pending.as_ref().map(|pending| self.reach(pending)) {
            Some(Reach::Reached) => {
                let Some(Pending { point, began_ms, starts, .. }) = self.points.pending.take() else { return Ok(()) };
                self.points.asks_all = false;
                return self.store_point(point, began_ms, starts);
            }
            Some(Reach::Surprised) => (self.points.pending, self.points.asks_all, self.points.due) = (None, true, world::now()),
            Some(Reach::Compacted) => self.points.pending = None,
            // One that waits for a topic which stands still makes way for one that leaves it out.
            Some(Reach::Short) => {
                let standing = self.standing_still();
                self.points.pending.take_if(|pending| standing.iter().any(|name| pending.point.ends.contains_key(name)));
            }
            None => {}
        }
        self.hold_trims();
        let is_late = now_ms() - self.points.stored_ms > LATE_MS.saturating_add(self.args.point_every.as_millis() as i64);
        self.points
            .trouble
            .as_ref()
            .filter(|_| is_late)
            .map_or(Ok(()), |why| Err(Trouble::Passing(format!("{why}, so there is no recovery point"))))
    }

    /// The topics that cannot be copied. If that holds for all, the trouble is not theirs.
    fn standing_still(&self) -> BTreeSet<String> {
        let (board, now_ms) = (self.copy.copier.board(), now_ms());
        let since_ms = now_ms - WAIT_MS;
        let stands = |track: &Track| track.stopped.is_some() || track.began_ms < since_ms && track.stands_still_since(since_ms, now_ms);
        if board.is_paused || !board.tracks.values().any(|track| track.caught_up_ms > now_ms - BEHIND_MS) {
            return BTreeSet::new();
        }
        let of_tracks = board.tracks.iter().filter(|(_, track)| !track.is_gone && stands(track)).map(|((name, _), _)| name);
        of_tracks.chain(self.copy.declined.keys()).cloned().collect()
    }

    fn take_point(&mut self) -> Outcome<Pending> {
        self.confirm()?;
        let (began_ms, mut left_out) = (now_ms(), self.standing_still());
        left_out.extend(self.survey.refused.keys().filter(|name| self.survey.source.topic(name).is_some()).cloned());
        let (board, mut point) =
            (self.copy.copier.board(), Point { left_out: Vec::from_iter(left_out.iter().cloned()), ..Point::default() });
        let (mut asked, mut starts) = (Vec::new(), Offsets::new());
        for topic in self.survey.copied.iter().filter(|topic| !left_out.contains(&topic.name)) {
            let mut ends = Vec::new();
            for partition in crate::topics::partitions(std::slice::from_ref(topic)) {
                let track = board.tracks.get(&partition).filter(|track| track.address.topic == id_of(topic));
                let is_plain =
                    |track: &&Track| track.transaction_ms < began_ms - TRANSACTIONAL_MS && track.caught_up_ms > began_ms - BEHIND_MS;
                let plain = track
                    .filter(is_plain)
                    .and_then(|track| track.copy)
                    .filter(|copy| copy.last_stable == copy.end && !self.points.asks_all);
                ends.push(plain.map_or(0, |copy| copy.end));
                starts.extend(track.filter(|track| track.source_start > 0).map(|track| (partition.clone(), track.source_start)));
                asked.extend(plain.is_none().then_some(partition));
            }
            point.ends.insert(topic.name.clone(), (id_of(topic), ends));
        }
        drop(board);
        let (taker, can_drain) = (&mut self.points.taker, self.is_coreline);
        let moment = self.copy.clusters.briefly(|clusters| taker.take(&mut clusters.source, &mut clusters.views[0], &asked, can_drain));
        let moment = moment.on_source()?;
        for ((name, index), end) in moment.ends {
            point.ends.get_mut(&name).and_then(|(_, ends)| ends.get_mut(index as usize)).into_iter().for_each(|own| *own = end);
        }
        let point = Point { time_ms: moment.time_ms, groups: self.points.taker.book.groups.clone(), unsure: moment.unsure, ..point };
        Ok(Pending { point, began_ms, done_ms: now_ms(), asked: asked.into_iter().collect(), starts })
    }

    /// That of the partition which is furthest from the point.
    fn reach(&self, pending: &Pending) -> Reach {
        let (board, survey) = (self.copy.copier.board(), &self.survey);
        let of_log = |(name, id, index, end): (&String, TopicId, i32, i64)| {
            let partition = (name.clone(), index);
            match board.tracks.get(&partition).filter(|track| track.address.topic == id && !track.is_gone) {
                Some(track) => pending.reach(&partition, end, track),
                // It was deleted since, unless the survey is the older one.
                None if survey.at_ms > pending.point.time_ms && survey.source.topic(name).is_none_or(|topic| id_of(topic) != id) => {
                    Reach::Reached
                }
                None => Reach::Short,
            }
        };
        pending.point.logs().map(of_log).max().unwrap_or(Reach::Reached)
    }

    /// The point comes before its offsets. So a promotion finds no offset that is newer than the point, and can write them again.
    pub(super) fn store_point(&mut self, mut point: Point, offsets_ms: i64, starts: Offsets) -> Outcome<()> {
        self.confirm()?;
        let (survey, points, target) = (&self.survey, &mut self.points, &mut self.copy.clusters.target);
        // The offsets may be those of a topic that has taken the name since.
        point.keep_only(|name| survey.closed.get(name).filter(|_| !survey.gone.contains(name)).map(|copy| copy.id));
        if let Some(stored) = &points.stored {
            let (taken, left_out) = (BTreeSet::from_iter(point.ends.keys().cloned()), point.left_out.clone());
            let stays =
                |name: &str, id| survey.closed.get(name).is_some_and(|copy| copy.id == id) || left_out.iter().any(|one| one == name);
            point.carry_over(stored, |name, id| !taken.contains(name) && stays(name, id));
        }
        if points.stored.as_ref().is_none_or(|stored| !stored.is_same(&point)) {
            point.write(target, &self.own)?;
        }
        let mut groups = point.groups.clone();
        crate::groups::retain(&mut groups, |_, topic, _, _| survey.closed.get(topic).is_some_and(|copy| point.has(topic, copy.id)));
        (self.state.point_ms, points.stored_ms, points.starts) = (point.time_ms, now_ms(), starts);
        let point = points.stored.insert(point);
        if self.repair.is_none() {
            fallback::remove(target, self.copy.run, &survey.fallbacks, point)?;
        }
        let digest = self.copy.clusters.views[1].digest().map(|digest| digest.topics);
        let present = self.copy.mirror.written.take().filter(|_| digest.is_some() && !self.points.groups.is_due(&digest));
        if present.is_none() {
            self.points.groups.note(digest);
        }
        self.copy.write_groups_over(present, groups, false)?;
        if self.copy.mirror.refused.is_empty() {
            self.state.offsets_ms = Some(offsets_ms);
        }
        Ok(())
    }

    /// A takeover goes back to the stored point, and an application then reads again what it has trimmed since. So a log start follows
    /// only what the source had before that point. A standby without room follows at once, or it would never reach another point.
    pub(super) fn hold_trims(&mut self) {
        let mut board = self.copy.copier.board();
        let is_held = self.points.stored.is_some() && !board.tracks.values().any(|track| track.is_full);
        for (partition, track) in &mut board.tracks {
            track.keeps_from = is_held.then(|| self.points.starts.get(partition).copied().unwrap_or(0));
        }
    }

    /// Lets the standby compact and upload what no promotion will cut. Before the first point, a promotion cuts nothing.
    pub(super) fn settle(&mut self) -> Outcome<()> {
        let Following { copy, points: Points { stored, pending, settled, cleaned: (seen, cleaned), .. }, .. } = self;
        let pending = pending.as_ref().map(|pending| &pending.point);
        let Some(point) = stored.as_ref().or(pending) else { return Ok(()) };
        let digest = copy.clusters.views[1]
            .digest()
            .map(|all| all.settings.iter().fold(all.defaults ^ all.topics, |sum, one| sum ^ u64::from(*one)));
        if seen.is_due(&digest) {
            let settings = settings::read(&mut copy.clusters.target, &copy.survey.names()).on_target()?;
            *cleaned = settings
                .into_iter()
                .filter(|(_, settings)| settings.is_compacted() || settings.is_tiered())
                .map(|(name, _)| name)
                .collect();
            // A copy that was made anew has its old id, and the brokers know nothing of it.
            settled.clear();
            seen.note(digest);
        }
        let ends = BTreeMap::from_iter(cleaned.iter().filter_map(|name| {
            // A promotion puts the topic that the point has under this name in the place of the copy, and cuts only that one.
            let candidates = [Some(point), pending.filter(|_| point.ends.contains_key(name))];
            let id = copy.survey.closed.get(name)?.id;
            candidates.into_iter().flatten().find(|point| point.has(name, id)).map(|point| point.ends[name].clone())
        }));
        let is_news = |(id, ends): &(&TopicId, &Vec<i64>)| settled.get(id) != Some(ends);
        let news = Vec::from_iter(ends.iter().filter(is_news).map(|(id, ends)| (*id, Vec::from_iter((0..).zip(ends.iter().copied())))));
        for some in news.chunks(AT_ONCE) {
            copy.clusters
                .target
                .import_control(&Control::Standby(Request::Settle { run: copy.run, offsets: some.to_vec() }))
                .on_target()?;
        }
        *settled = ends;
        Ok(())
    }
}
