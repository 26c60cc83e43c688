//! `Migration`: the main thread's part of a running copy. It follows the source's topics and leaders, and reports the progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_client::metadata::Topic;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::world;
use coreline_client::{Partition, named};
use coreline_reports::meter::Meter;
use coreline_reports::now_ms;
use coreline_text::visible::harmless;
use coreline_wire::TopicPartition;
use coreline_wire::message::import::{Begin, Producers, Run};

use super::mirror::Mirror;
use super::registry::Follower;
use super::survey::{Survey, start_over};
use super::{Options, fence, plan};
use crate::attendant::attend;
use crate::copy::bulletin::Bulletin;
use crate::copy::clusters::Clusters;
use crate::copy::copier::Copier;
use crate::copy::memo::{self, Memo};
use crate::copy::track::Track;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::ticker::Ticker;
use crate::topics::{offsets, partitions};
use crate::{checks, pause};

/// Time between two looks at the board.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// A command that is meant to end gives up after so many `--timeout`s with errors and without progress.
const TIMEOUTS_MAX: u32 = 10;
/// Most sentences that are remembered in order to print each once.
const SAID_MAX: usize = 10_000;

/// What the main thread does again and again, with the seconds in between.
type Chore = (u64, fn(&mut Migration<'_>) -> Outcome<()>);

const CHORES: &[Chore] = &[
    (1, |migration| migration.sync_topics()),
    (30, |migration| migration.measure()),
    (5, |migration| migration.sync_settings(&migration.survey.names())),
    (5, |migration| migration.sync_rules(false).map(drop)),
    (2, |migration| migration.sync_groups()),
    (5, |migration| migration.sync_due_schemas()),
    (1, |migration| migration.settle_doubts()),
];

/// See the module documentation.
pub(crate) struct Migration<'a> {
    pub(crate) args: &'a Options,
    pub(crate) clusters: Clusters,
    pub(crate) survey: Survey,
    pub(crate) run: Run,
    pub(crate) producers: Producers,
    pub(crate) copier: Copier,
    pub(crate) bulletin: Bulletin,
    pub(crate) mirror: Mirror,
    pub(crate) registry: Option<Follower>,
    pub(crate) meter: Meter,
    /// The source's leader epochs as the target knows them, for each topic of this run.
    pub(crate) epochs: BTreeMap<String, Vec<i32>>,
    /// Bytes, log start and log end on the source.
    extents: BTreeMap<Partition, (u64, i64, i64)>,
    /// Each chore, and when it is due.
    chores: Vec<(Instant, Chore)>,
    /// The operator's next step for a topic whose copy cannot go on.
    pub(crate) remedy: fn(&str) -> String,
    /// Why the target refuses these topics.
    pub(crate) declined: BTreeMap<String, String>,
    /// The first and the last error since the last progress.
    outage: Option<(Instant, Instant)>,
    /// The sum of the copy's log ends at the last look.
    copied_offsets: i64,
    /// How often each topic was copied anew.
    pub(crate) tries: BTreeMap<String, u32>,
    said: BTreeSet<String>,
    /// `None` until the run has begun.
    attendant: Option<Ticker>,
    /// The command is ending in good order.
    pub(crate) is_resting: bool,
}

impl<'a> Migration<'a> {
    /// Takes the topics over from any earlier command, and starts to copy.
    pub(crate) fn begin(args: &'a Options, clusters: Clusters, survey: Survey, had_imports: bool) -> Outcome<Migration<'a>> {
        let earlier: Option<Vec<_>> = survey.copied.iter().map(|topic| survey.closed.get(&topic.name)).collect();
        let copied_ms = earlier.and_then(|earlier| memo::copied_ms(&survey.ledger.copies, earlier));
        let mut migration = Migration::new(args, clusters, survey, had_imports)?;
        migration.copier.board().progress.copied_ms = copied_ms.unwrap_or(0);
        migration.persist(Migration::bring_defaults)?;
        migration.persist(Migration::sync_topics)?;
        if !args.cutover {
            fence::lift_leftovers(&mut migration.clusters.source, &migration.survey.names())?;
        }
        Ok(migration)
    }

    /// Copies nothing until it [takes a survey](Migration::take_survey).
    pub(crate) fn new(args: &'a Options, mut clusters: Clusters, survey: Survey, had_imports: bool) -> Outcome<Migration<'a>> {
        let copier = Copier::default();
        copier.board().rate = args.rate;
        Ok(Migration {
            args,
            producers: plan::producers(args, &mut clusters.source)?,
            bulletin: Bulletin::start(&clusters.target, copier.looker())?,
            mirror: Mirror::new(&mut clusters, had_imports)?,
            clusters,
            survey,
            run: 0,
            remedy: start_over,
            declined: BTreeMap::new(),
            copier,
            registry: None,
            meter: Meter::new("copied"),
            epochs: BTreeMap::new(),
            extents: BTreeMap::new(),
            chores: CHORES.iter().map(|chore| (world::now(), *chore)).collect(),
            outage: None,
            copied_offsets: 0,
            tries: BTreeMap::new(),
            said: BTreeSet::new(),
            attendant: None,
            is_resting: false,
        })
    }

    /// Follows until Ctrl-C, or with `--once` until the copy has what the source had at the call.
    pub(crate) fn follow(&mut self) -> Outcome<()> {
        let began_ms = now_ms();
        while !self.args.once || self.caught_up_ms() < began_ms {
            self.tick()?;
        }
        self.persist(Migration::sync_all)?;
        self.meter.end();
        self.check_whole()
    }

    /// Tells the target that the copies wait for the next command. Otherwise its health reports them as abandoned.
    pub(crate) fn rest(&mut self) -> Outcome<()> {
        self.is_resting = true;
        // After Ctrl-C, this request gets a few seconds.
        self.clusters.from.stop.finish_first();
        self.save_memos()
    }

    /// Does what is due, shows the progress and waits a moment.
    pub(crate) fn tick(&mut self) -> Outcome<()> {
        for (place, (due, (seconds, chore))) in self.chores.clone().into_iter().enumerate() {
            if due <= world::now() {
                let seconds = if self.attempt(chore)?.is_some() { seconds } else { 1 };
                self.chores[place].0 = world::now() + Duration::from_secs(seconds);
                self.show_progress();
            }
        }
        self.heed_copier()?;
        self.show_progress();
        pause(TICK);
        Ok(())
    }

    /// Reports what the copying threads have met.
    pub(crate) fn heed_copier(&mut self) -> Outcome<()> {
        let obstacles = self.obstacles();
        self.copier.board().progress.obstacle = obstacles.first().cloned();
        obstacles.into_iter().for_each(|why| self.say_once(why));
        self.attempt(|migration| migration.copier.board().trouble.take().map_or(Ok(()), Err)).map(drop)
    }

    /// Runs a step; `None` after an error that may pass.
    pub(crate) fn attempt<T>(&mut self, step: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<Option<T>> {
        self.clusters.go_on()?;
        let outcome = step(self);
        self.endure(outcome)
    }

    /// The same for a step that has run.
    pub(crate) fn endure<T>(&mut self, outcome: Outcome<T>) -> Outcome<Option<T>> {
        let why = match outcome {
            Err(Trouble::Passing(why)) => why,
            other => return other.map(Some),
        };
        self.clusters.go_on()?;
        self.copier.board().progress.fail(&why, now_ms());
        let (now, timeout) = (world::now(), self.clusters.target.timeout());
        let since = self.outage.filter(|(_, last)| now - *last < 3 * timeout).map_or(now, |(first, _)| first);
        self.outage = Some((since, now));
        if (self.args.once || self.args.cutover) && now - since > TIMEOUTS_MAX * timeout {
            return Err(Trouble::failed(format!("{why}; gave up after {} s, and the same command resumes", (now - since).as_secs())));
        }
        // Elections and new topics give errors for a moment.
        if now - since > Duration::from_secs(1) {
            self.say_once(format!("{why}; trying again"));
        }
        Ok(None)
    }

    /// Repeats a step until its errors have passed.
    pub(crate) fn persist<T>(&mut self, mut step: impl FnMut(&mut Self) -> Outcome<T>) -> Outcome<T> {
        loop {
            match self.attempt(&mut step)? {
                Some(result) => return Ok(result),
                None => pause(5 * TICK),
            }
        }
    }

    pub(crate) fn say_once(&mut self, sentence: String) {
        if self.said.len() < SAID_MAX && !self.said.contains(&sentence) {
            self.meter.end();
            note!("{}", harmless(&sentence));
            self.said.insert(sentence);
        }
    }

    /// What the operator must mend before a cutover.
    fn obstacles(&self) -> Vec<String> {
        let board = self.copier.board();
        let stopped = board.tracks.iter().filter_map(|(partition, track)| {
            track.stopped.as_ref().map(|why| format!("{} is stopped: {why}; {}", named(partition), (self.remedy)(&partition.0)))
        });
        let schemas = self.registry.iter().filter(|registry| !registry.is_whole).map(|_| "not all schemas can be copied".to_owned());
        stopped
            .chain(self.survey.refused.values().chain(self.declined.values()).cloned())
            .chain(self.mirror.refused.iter().cloned())
            .chain(self.shortfall())
            .chain(schemas)
            .collect()
    }

    /// Fails if there is any such thing.
    pub(crate) fn check_whole(&mut self) -> Outcome<()> {
        if self.obstacles().is_empty() {
            return Ok(());
        }
        self.heed_copier()?;
        Err(Trouble::failed("the copy is incomplete for the reasons above, and its topics stay locked"))
    }

    /// The time up to which all partitions that go on are copied beyond doubt.
    pub(crate) fn caught_up_ms(&self) -> i64 {
        let board = self.copier.board();
        let going = board.tracks.iter().filter(|(partition, track)| track.stopped.is_none() && self.survey.copies(&partition.0));
        let latest_ms = if self.is_begun() { now_ms() } else { 0 };
        going.map(|(_, track)| if track.doubts > 0 { 0 } else { track.caught_up_ms }).fold(latest_ms, i64::min)
    }

    fn is_begun(&self) -> bool {
        self.survey.copied.iter().all(|topic| self.epochs.contains_key(&topic.name))
    }

    /// Follows the source's schema registry, if there is one.
    pub(crate) fn sync_schemas(&mut self, afresh: bool) -> Outcome<()> {
        let Some(registry) = &mut self.registry else { return Ok(()) };
        let remarks = registry.sync(&mut self.clusters.target, afresh)?;
        remarks.into_iter().for_each(|remark| self.say_once(remark));
        Ok(())
    }

    pub(crate) fn sync_due_schemas(&mut self) -> Outcome<()> {
        if self.registry.as_ref().is_some_and(Follower::is_due) { self.sync_schemas(false) } else { Ok(()) }
    }

    /// Follows new topics, partitions and leaders.
    pub(crate) fn sync_topics(&mut self) -> Outcome<()> {
        let survey = self.clusters.survey()?;
        if survey.label != self.survey.label {
            return Err(Trouble::failed("another cluster answers at the address of the source"));
        }
        for name in self.epochs.keys() {
            match survey.closed.get(name) {
                Some(copy) if copy.state.run > self.run => return Err(Trouble::Replaced),
                Some(_) => {}
                // The topic has been cut over, so its fence must stay.
                None if !self.is_stopped(name) && survey.opened.iter().any(|topic| topic.name == *name) => return Err(Trouble::Replaced),
                // Deleting the copy is the advice for a topic that cannot go on.
                None if self.survey.refused.contains_key(name) || self.is_stopped(name) => {}
                None => return Err(Trouble::failed(format!("another command has deleted the copy of topic '{name}'"))),
            }
        }
        self.take_survey(survey)?;
        self.declined.values().next().map_or(Ok(()), |why| Err(Trouble::failed(why)))
    }

    /// The same without the checks. A topic that the target refuses holds up no other.
    pub(crate) fn take_survey(&mut self, survey: Survey) -> Outcome<()> {
        let gone = Vec::from_iter(self.epochs.keys().filter(|name| !survey.closed.contains_key(*name)).cloned());
        gone.iter().for_each(|name| self.forget(name));
        self.survey = survey;
        let is_known = |topic: &Topic| {
            let epochs = self.epochs.get(&topic.name).map_or(&[][..], Vec::as_slice);
            epochs.len() >= topic.partitions.len() && topic.partitions.iter().zip(epochs).all(|(p, epoch)| p.leader_epoch <= *epoch)
        };
        let changed = Vec::from_iter(self.survey.copied.iter().filter(|topic| !is_known(topic)).cloned());
        self.declined.clear();
        let announced = match self.announce(&changed) {
            Err(Trouble::Final(_)) if self.run > 0 => {
                changed.iter().try_for_each(|topic| match self.announce(std::slice::from_ref(topic)) {
                    Err(why @ Trouble::Final(_)) => Ok(_ = self.declined.insert(topic.name.clone(), why.to_string())),
                    other => other,
                })
            }
            other => other,
        };
        let is_missing = |name: &String| self.survey.source.topic(name).is_some();
        let has_all =
            self.is_begun() && self.declined.is_empty() && !(self.clusters.is_standby && self.survey.refused.keys().any(is_missing));
        self.copier.board().progress.surveyed_ms = self.survey.at_ms;
        self.copier.board().progress.has_all_topics = announced.is_ok() && has_all;
        let announced = announced.and_then(|()| self.save_memos());
        let mut board = self.copier.board();
        board.tracks.iter_mut().for_each(|((topic, _), track)| (track.leader, track.is_gone) = (-1, self.survey.gone.contains(topic)));
        board.route(&self.survey.source);
        drop(board);
        if self.run > 0 {
            self.attendant = Some(self.attendant.take().map_or_else(|| attend(&self.clusters.target, self.run), Ok)?);
            self.copier.staff(&self.clusters, self.run)?;
        }
        announced
    }

    fn is_stopped(&self, topic: &str) -> bool {
        self.copier.board().tracks.iter().any(|(partition, track)| partition.0 == topic && track.stopped.is_some())
    }

    pub(crate) fn forget(&mut self, topic: &str) {
        self.copier.halt();
        self.copier.board().tracks.retain(|partition, _| partition.0 != topic);
        self.epochs.remove(topic);
    }

    /// Creates these topics on the target, or brings their partitions and leader epochs and the producer ids up to date.
    pub(crate) fn announce(&mut self, topics: &[Topic]) -> Outcome<()> {
        let mut settings = self.settings_of(&Vec::from_iter(topics.iter().map(|topic| topic.name.clone())))?;
        let mut new = Vec::new();
        for (topic, values) in topics.iter().filter_map(|topic| Some((topic, settings.remove(&topic.name)?.values))) {
            new.push(plan::new_topic(self.args, &self.survey, topic, values));
        }
        let (run, source) = (Some(self.run).filter(|run| *run > 0), self.survey.label.clone());
        let request = Begin { run, source, producers: self.producers, topics: new.clone(), validate_only: false };
        let begun = plan::begin(&mut self.clusters.target, request)?;
        self.run = self.run.max(begun.run);
        let mut board = self.copier.board();
        for (topic, copy) in new.into_iter().zip(begun.topics) {
            let partitions_before = self.survey.closed.get(&topic.name).map_or(0, |copy| copy.leaders.len() as i32);
            // An earlier command may have had doubts.
            let had_doubts = Memo::of(&copy).has_doubts != Some(false);
            for index in 0..topic.leader_epochs.len() as i32 {
                let doubts = u64::from(index < partitions_before && had_doubts);
                let address = TopicPartition { topic: copy.id, partition: index };
                let track =
                    Track { address, leader: -1, doubts, began_ms: now_ms(), skips_deleted: self.clusters.is_standby, ..Track::default() };
                board.tracks.entry((topic.name.clone(), index)).or_insert(track);
            }
            self.epochs.insert(topic.name.clone(), topic.leader_epochs);
            self.survey.closed.insert(topic.name, copy);
        }
        Ok(())
    }

    /// For the progress of a first copy.
    pub(crate) fn measure(&mut self) -> Outcome<()> {
        if self.caught_up_ms() > 0 {
            return Ok(());
        }
        let (source, partitions) = (&mut self.clusters.source, partitions(&self.survey.copied));
        let sizes = checks::sizes_if_told(source).on_source()?.unwrap_or_default().partitions;
        let starts = offsets(source, &partitions, EARLIEST, false).on_source()?;
        let ends = offsets(source, &partitions, LATEST, false).on_source()?;
        self.extents = partitions.iter().map(|p| (p.clone(), (sizes.get(p).copied().unwrap_or(0), starts[p], ends[p]))).collect();
        Ok(())
    }

    pub(crate) fn show_progress(&mut self) {
        let (mut done, mut total, mut is_known) = (0, 0, true);
        let mut offsets_left = 0_i64;
        let mut copied_offsets = 0_i64;
        for (partition, track) in self.copier.board().tracks.iter().filter(|(_, track)| track.stopped.is_none()) {
            let (bytes, start, end) = self.extents.get(partition).copied().unwrap_or_default();
            let behind = (end - track.copy.unwrap_or_default().end.max(start)).max(0);
            let left = behind as f64 / (end - start).max(1) as f64;
            offsets_left = offsets_left.saturating_add(behind);
            copied_offsets = copied_offsets.saturating_add(track.copy.unwrap_or_default().end);
            (done, total) = (done + (bytes as f64 * (1.0 - left)) as u64, total + bytes);
            is_known &= track.copy.is_some() || track.leader < 0;
        }
        if copied_offsets > self.copied_offsets && is_known {
            self.outage = None;
        }
        self.copied_offsets = copied_offsets;
        let (caught_up_ms, obstacles) = (self.caught_up_ms(), self.obstacles().len());
        match (now_ms() - caught_up_ms) / 1000 {
            _ if caught_up_ms == 0 && self.extents.is_empty() => {}
            _ if caught_up_ms == 0 && !is_known => self.meter.say("waiting for the target's leaders"),
            // Records in tiered storage have no size, and some sources tell none at all.
            _ if caught_up_ms == 0 && done >= total && offsets_left > 0 => {
                self.meter.say(&format!("{offsets_left} offsets are left to copy"))
            }
            _ if caught_up_ms == 0 => self.meter.show(done, total),
            0 if obstacles > 0 => self.meter.say("following the source, except for what is named above"),
            0 => self.meter.say("caught up: following the source, less than 1 s behind"),
            seconds => self.meter.say(&format!("following the source, {seconds} s behind")),
        }
    }
}
