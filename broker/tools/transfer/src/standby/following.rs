//! `Following`: a running copy into a standby. It does the chores beside the copying of batches, and tells both sites how things stand.
//!
//! A chore that fails holds up no other, and is named. None may take long: `repair.rs` has threads for that.
//! Whatever is read from the source counts only if the source is still the same cluster afterwards. One that was founded anew at the same
//! address would otherwise empty the standby.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coreline_client::world;
use coreline_health::health::copies::Cause;
use coreline_health::health::standby::{Role, State};
use coreline_reports::now_ms;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{ClosedTopic, Control};
use coreline_wire::message::site::{BUCKETS, Digest, Watch, bucket};
use coreline_wire::message::standby::Request;

use super::inheritance::Inheritance;
use super::points::Points;
use super::repair::Repair;
use super::roles::{Change, Pair};
use super::rules::Rules;
use super::{Options, site};
use crate::copy::bulletin::Carrier;
use crate::copy::clusters::Clusters;
use crate::copy::copier::Copier;
use crate::copy::memo::Memo;
use crate::copy::progress::STUCK_MS;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::migrate::migration::{Migration, TICK};
use crate::migrate::registry::Follower;
use crate::migrate::survey::Survey;
use crate::pause;
use crate::ticker::Ticker;

/// Time between two reports to the live site. Each is an entry of its metadata log.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// What has no digest is read this often. What has one is read all the same after the longer time.
const POLL_EVERY: Duration = Duration::from_secs(2);
const REREAD_EVERY: Duration = Duration::from_secs(1_800);
/// Most topics whose settings are read in one round without digests.
const SETTINGS_AT_ONCE: usize = 100;

/// What is done again and again, with the seconds in between.
type Chore = (u64, fn(&mut Following<'_>) -> Outcome<()>);

/// The others rest while the first one fails. Rules come before topics, so that no record is readable without them.
const CHORES: &[Chore] = &[
    (1, |following| following.look()),
    (1, |following| following.mirror_rules()),
    (1, |following| following.check_rights()),
    (1, |following| following.mirror_users()),
    (1, |following| following.follow_defaults()),
    (1, |following| following.follow_deletions()),
    (1, |following| following.follow_topics()),
    (30, |following| following.copy.measure()),
    (1, |following| following.follow_settings()),
    (1, |following| following.copy.sync_due_schemas()),
    (0, |following| following.advance_point()),
    (10, |following| if following.keeps_all() { following.settle() } else { Ok(()) }),
    (0, |following| following.repair()),
    // In months, a topic may well have to be copied anew more than a few times.
    (3_600, |following| {
        following.copy.tries.clear();
        Ok(())
    }),
];

/// How a chore stands.
struct Duty {
    due: Instant,
    /// Since when it fails, and its last error.
    failing: Option<(i64, Trouble)>,
}

/// Remembers the digests under which something was last made equal.
#[derive(Default)]
pub(super) struct Seen<T>(Option<(Option<T>, Instant)>);

impl<T: PartialEq> Seen<T> {
    pub(super) fn is_due(&self, digests: &Option<T>) -> bool {
        let after = if digests.is_some() { REREAD_EVERY } else { POLL_EVERY };
        self.0.as_ref().is_none_or(|(seen, at)| seen != digests || world::since(*at) >= after)
    }

    pub(super) fn note(&mut self, digests: Option<T>) {
        self.0 = Some((digests, world::now()));
    }

    /// Makes it due, unless digests show that nothing has changed.
    pub(super) fn distrust(&mut self) {
        self.0.take_if(|(digests, _)| digests.is_none());
    }
}

/// See the module documentation.
pub(super) struct Following<'a> {
    pub(super) args: &'a Options,
    pub(super) copy: Migration<'a>,
    pub(super) own: ClosedTopic,
    pub(super) state: State,
    /// The newest one, which the copy may not have taken yet.
    pub(super) survey: Survey,
    /// The source is a Coreline, which tells its credentials and can drain its commits.
    pub(super) is_coreline: bool,
    pub(super) rules: Rules,
    pub(super) inheritance: Inheritance,
    pub(super) points: Points,
    pub(super) repair: Option<Repair>,
    duties: Vec<Duty>,
    settings: [Seen<[(u64, u32); 2]>; BUCKETS],
    /// Without digests, the settings of topics are read in turns. This one is next.
    next_settings: usize,
    /// When a site without the feature for digests was last asked whether it has that now.
    reconnected: Instant,
    /// The state as the live site is told it.
    reported: Arc<Mutex<State>>,
    _reporter: Ticker,
}

impl<'a> Following<'a> {
    /// Begins to copy in the run of `own`, which the caller has taken.
    pub(super) fn start(args: &'a Options, mut clusters: Clusters, own: &ClosedTopic) -> Outcome<Following<'a>> {
        let (registry, survey) = (Follower::for_standby(&args.copy, &mut clusters)?, clusters.survey()?);
        let (points, mut state) = (Points::new(&mut clusters)?, site::state(own).with_role(Role::Standby));
        state.point_ms = points.stored.as_ref().map_or(0, |point| point.time_ms.max(state.point_ms));
        let (rules, is_coreline) = (Rules::new(&mut clusters)?, site::is_capable(&mut clusters.source).on_source()?);
        let mut copy = Migration::new(&args.copy, clusters, survey.clone(), true)?;
        (copy.run, copy.registry) = (own.state.run, registry);
        copy.remedy = |_| REMEDY.to_owned();
        let mut board = copy.copier.board();
        (board.progress.copied_ms, board.is_paused) = (Memo::of(own).copied_ms.unwrap_or(0), true);
        drop(board);
        let reported = Arc::new(Mutex::new(state.clone()));
        let (mut source, watch, shared) =
            (copy.clusters.source.sibling(), watcher(&copy.copier, &copy.clusters, own), Arc::clone(&reported));
        // The command's own requests report a source that does not answer.
        let reporter = Ticker::start("reporter", REPORT_EVERY, move || {
            let state = world::lock(&shared).clone();
            drop(source.briefly(|source| source.report_standby(state.site, watch(&state))));
            // The feature for this may have come on since.
            if !source.has_feature(coreline_wire::message::site::FEATURE).unwrap_or(true) {
                pause(5 * REPORT_EVERY);
                source.reconnect();
            }
        })?;
        let duties = CHORES.iter().map(|_| Duty { due: world::now(), failing: None }).collect();
        let (own, settings, reconnected) = (own.clone(), Default::default(), world::now());
        let following = Following {
            args,
            copy,
            own,
            state,
            survey,
            is_coreline,
            rules,
            inheritance: Inheritance::default(),
            points,
            repair: None,
            duties,
            settings,
            next_settings: 0,
            reconnected,
            reported,
            _reporter: reporter,
        };
        following.publish();
        Ok(following)
    }

    /// Does what is due, shows the progress and waits a moment.
    pub(super) fn tick(&mut self) -> Outcome<()> {
        for (place, (seconds, chore)) in CHORES.iter().enumerate() {
            if self.duties[place].due > world::now() || place > 0 && self.duties[0].failing.is_some() {
                continue;
            }
            let (began, outcome) = (world::now(), self.copy.clusters.go_on().and_then(|()| chore(self)));
            self.copy.clusters.go_on()?;
            let trouble = match outcome {
                Ok(()) => None,
                Err(Trouble::Replaced) => return Err(Trouble::Replaced),
                Err(Trouble::Passing(why)) => {
                    self.copy.endure::<()>(Err(Trouble::Passing(why.clone()))).map(|_| Some(Trouble::Passing(why)))?
                }
                Err(refusal) => {
                    self.copy.say_once(format!("held up: {refusal}"));
                    Some(refusal)
                }
            };
            let duty = &mut self.duties[place];
            duty.due = if trouble.is_some() { world::now() + Duration::from_secs(1) } else { began + Duration::from_secs(*seconds) };
            duty.failing = trouble.map(|trouble| (duty.failing.as_ref().map_or_else(now_ms, |(since_ms, _)| *since_ms), trouble));
        }
        self.copy.heed_copier()?;
        self.state.is_ahead = self.copy.copier.board().tracks.values().any(|track| track.is_ahead());
        self.publish();
        self.copy.show_progress();
        pause(TICK);
        Ok(())
    }

    /// Hands the state and what holds it up to the threads that tell both sites.
    fn publish(&self) {
        let failing = || self.duties.iter().filter_map(|duty| duty.failing.as_ref());
        let mut board = self.copy.copier.board();
        board.progress.refusal = self.refusal();
        board.progress.failure = failing().find(|(since_ms, _)| now_ms() - since_ms >= STUCK_MS).map(|(_, why)| why.to_string());
        drop(board);
        let memo =
            Memo { is_running: true, has_rights: self.copy.mirror.has_rights, standby: Some(self.state.clone()), ..Memo::of(&self.own) };
        self.copy.bulletin.offer(Carrier { run: self.copy.run, topic: self.own.id, memo });
        *world::lock(&self.reported) = self.state.clone();
    }

    fn refusal(&self) -> Option<String> {
        self.duties
            .iter()
            .find_map(|duty| duty.failing.as_ref().filter(|(_, why)| matches!(why, Trouble::Final(_))))
            .map(|(_, why)| why.to_string())
    }

    /// Fails if the operator has to mend something before the copy is whole.
    pub(super) fn check_whole(&mut self) -> Outcome<()> {
        self.refusal().map_or_else(|| self.copy.check_whole(), |why| Err(Trouble::failed(why)))
    }

    /// Makes all but records and offsets equal to what the source has now.
    pub(super) fn sync_now(&mut self) -> Outcome<()> {
        self.look()?;
        self.rules.distrust();
        self.mirror_rules().and_then(|()| self.mirror_users())?;
        if self.digests().is_some() { self.follow_defaults() } else { self.follow_defaults_now() }?;
        self.follow_deletions().and_then(|()| self.follow_topics())?;
        if self.digests().is_some() { self.follow_settings() } else { self.copy.sync_settings(&self.copy.survey.names()) }?;
        self.copy.sync_schemas(true)
    }

    /// Those of the source and the target at the last look, if both have any.
    pub(super) fn digests(&self) -> Option<[Digest; 2]> {
        let [theirs, ours] = &self.copy.clusters.views;
        Some([theirs.digest()?, ours.digest()?])
    }

    fn look(&mut self) -> Outcome<()> {
        if self.digests().is_none() && world::since(self.reconnected) > 5 * REPORT_EVERY {
            self.reconnected = world::now();
            [&mut self.copy.clusters.source, &mut self.copy.clusters.target].into_iter().for_each(|cluster| cluster.reconnect());
        }
        // This needs no source, which may be lost when another command takes the standby.
        self.confirm().or_else(|trouble| {
            site::own_topic(&mut self.copy.clusters.target).on_target().and_then(|own| self.check_run(own)).and(Err(trouble))
        })
    }

    /// Surveys both sites, and fails unless they are still what they were. It comes between reading the source and changing the standby.
    pub(super) fn confirm(&mut self) -> Outcome<()> {
        let survey = self.copy.clusters.briefly(Clusters::survey)?;
        self.check_run(self.copy.clusters.views[1].own().cloned())?;
        let pair = site::pair(&self.copy.clusters.views);
        // A switch locks the source while it copies.
        let theirs = if pair.theirs == Role::Switching { Role::Live } else { pair.theirs };
        // A rejoin may have been told to discard the newer site.
        let is_counted = pair.is_counted && pair.ours != Role::Rejoining;
        Pair { theirs, is_counted, ..pair }.permit(Change::Follow).map_err(Trouble::failed)?;
        self.state.anchor = site::anchor(&survey.source).or(self.state.anchor);
        self.state.lineage = site::lineage(&self.copy.clusters.views[0]);
        self.survey = survey;
        Ok(())
    }

    fn check_run(&mut self, own: Option<ClosedTopic>) -> Outcome<()> {
        // A node that lags may name an earlier run.
        if let Some(own) = own.filter(|own| own.id == self.own.id && own.state.run <= self.copy.run) {
            self.own.leaders = own.leaders;
            return Ok(());
        }
        let check = Control::Standby(Request::Settle { run: self.copy.run, offsets: Vec::new() });
        self.copy.clusters.target.import_control(&check).on_target()?;
        Err(Trouble::Passing("target: a broker has not learned that it is a standby".into()))
    }

    fn follow_topics(&mut self) -> Outcome<()> {
        let mut survey = self.survey.clone();
        survey.refused.values_mut().for_each(|why| *why = format!("{why}; {REMEDY}"));
        let outcome = self.copy.take_survey(survey);
        // It has the topics that were just created.
        self.survey.closed.clone_from(&self.copy.survey.closed);
        self.hold_trims();
        outcome
    }

    fn follow_settings(&mut self) -> Outcome<()> {
        let (mut names, digests) = (self.copy.survey.names(), self.digests());
        let of = |place: usize| digests.map(|both| both.map(|digest| (digest.defaults, digest.settings[place])));
        let due = Vec::from_iter((0..BUCKETS).filter(|place| self.settings[*place].is_due(&of(*place))));
        match digests {
            Some(_) => names.retain(|name| due.contains(&bucket(name))),
            None if due.is_empty() => return Ok(()),
            None => {
                let first = self.next_settings % names.len().max(1);
                names.rotate_left(first);
                names.truncate(SETTINGS_AT_ONCE);
                self.next_settings = first + names.len();
            }
        }
        if !names.is_empty() {
            self.copy.sync_settings(&names)?;
            // The source may have raised a default a moment ago.
            if self.copy.shortfall().is_some() {
                self.follow_defaults_now().and_then(|()| self.copy.sync_settings(&names))?;
            }
        }
        due.into_iter().for_each(|place| self.settings[place].note(of(place)));
        Ok(())
    }

    /// Tells both sites how things stand, and another command that it need not wait for this one.
    pub(super) fn leave(mut self) {
        self.publish();
        // After Ctrl-C, these requests get a few seconds.
        self.copy.clusters.from.stop.finish_first();
        self.copy.meter.end();
        let Some(mut carrier) = self.copy.bulletin.carrier().take() else { return };
        (carrier.memo.is_running, carrier.memo.standby) = (false, Some(self.state.clone()));
        carrier.memo.copied_ms = Some(self.copy.copier.board().look().0);
        let note = Control::Note { run: carrier.run, notes: vec![(carrier.topic, carrier.memo.note())] };
        if let Err(trouble @ (Trouble::Passing(_) | Trouble::Final(_))) = self.copy.clusters.target.import_control(&note).on_target() {
            note!("another `coreline standby follow` will take over only after a few seconds: {}", harmless(&trouble.to_string()));
        }
        // The live site finds out by itself that nothing more is heard.
        let watch = watcher(&self.copy.copier, &self.copy.clusters, &self.own)(&self.state);
        drop(self.copy.clusters.source.briefly(|source| source.report_standby(self.state.site, watch)));
    }
}

const REMEDY: &str = "`coreline standby rejoin` shows how the standby can become like the source again, and `promote --source-lost` keeps \
    what only the standby has";

/// Makes the reports for the live site.
fn watcher(copier: &Copier, clusters: &Clusters, own: &ClosedTopic) -> impl Fn(&State) -> Watch + Send + use<> {
    let (look, id, address) = (copier.looker(), own.id, clusters.target.address());
    move |state| {
        let (copied_ms, pulse) = look();
        // A source that takes this report is not down, and its own health names what it lacks.
        let hold = pulse.hold.filter(|hold| hold.cause != Cause::Source).map(|hold| hold.why);
        Watch { id, address: address.clone(), at_ms: 0, age_ms: state.safe_ms(copied_ms).map(|ms| (pulse.at_ms - ms).max(0)), hold }
    }
}
