//! `coreline standby follow`: copies towards whichever of its two clusters is the standby, unless another instance does.
//!
//! It never opens a cluster. It makes a standby only of one that has nothing to lose, and locks only one that is older than the other.

use std::time::{Duration, Instant};

use coreline_client::{Cluster, Settings, world};
use coreline_health::health::copies::Cause;
use coreline_health::health::standby::Role;
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_text::visible::harmless;
use coreline_wire::TopicId;
use coreline_wire::message::import::{ClosedTopic, Run};
use coreline_wire::message::site::{Site as Remembered, Watch as Report};
use coreline_wire::message::standby::Claim;

use super::following::Following;
use super::roles::{Change, Order};
use super::{Options, site, surplus};
use crate::copy::clusters::{Clusters, View};
use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::migrate::plan;
use crate::migrate::survey::Survey;
use crate::pause;

/// An instance that copies renews its note every second. After this time without that, another one takes over.
const SILENCE: Duration = Duration::from_secs(5);
/// The same for one that cannot reach the source, or is refused. It is long, because two instances with that trouble take turns.
const STUCK: Duration = Duration::from_secs(60);
/// Time between two looks at the clusters, and the longest wait for one.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const LOOK_WITHIN: Duration = Duration::from_secs(5);

/// What one look at both clusters leads to.
#[derive(Debug, PartialEq, Eq)]
enum Move<'a> {
    /// Both take writes: find out which is to stop.
    Part,
    /// Take the standby that has this topic. It is the cluster of `--from` if the direction is reversed.
    Copy {
        own: &'a ClosedTopic,
        is_reversed: bool,
    },
    /// Tell this standby that its source is one too.
    Unserved(&'a ClosedTopic),
    Wait(&'static str),
}

/// Watches the instance that has the standby, by this host's monotonic clock. No I/O.
#[derive(Debug, Default)]
struct Watch {
    /// Whether the last standby that this command has seen was the cluster of `--from`.
    last_standby: Option<bool>,
    /// Its last sign of life, and since when that is known.
    pulse: Option<((Run, i64), Instant)>,
    /// Since when it says in this run that the source holds it up.
    stuck: Option<(Run, Instant)>,
    /// The last run of this command, for which it need not wait.
    own_run: Option<(bool, Run)>,
}

impl Watch {
    /// `here` and `there` are the own topics of the clusters of `--brokers` and `--from`, if they are standbys.
    fn decide<'a>(&mut self, here: Option<&'a ClosedTopic>, there: Option<&'a ClosedTopic>, now: Instant) -> Move<'a> {
        let is_standby = |own| site::role(own) == Role::Standby;
        let (own, is_reversed) = match (here, there) {
            (None, None) => return Move::Part,
            (Some(own), Some(_)) if is_standby(here) && is_standby(there) => return Move::Unserved(own),
            (Some(_), Some(_)) => return Move::Wait("neither cluster takes writes until `coreline standby promote` has ended"),
            (Some(own), None) => (own, false),
            (None, Some(own)) => (own, true),
        };
        let role = site::role(Some(own));
        self.last_standby = if matches!(role, Role::Standby | Role::Promoting) { Some(is_reversed) } else { self.last_standby };
        if let Some(advice) = role.advice() {
            return Move::Wait(advice);
        }
        let (memo, run) = (Memo::of(own), own.state.run);
        let sign = (run, memo.pulse.as_ref().map_or(0, |pulse| pulse.at_ms));
        let heard = self.pulse.filter(|(known, _)| *known == sign).map_or(now, |(_, since)| since);
        self.pulse = Some((sign, heard));
        let is_stuck = memo.pulse.and_then(|pulse| pulse.hold).is_some_and(|hold| hold.cause != Cause::Target);
        self.stuck = is_stuck.then(|| self.stuck.filter(|(known, _)| *known == run).unwrap_or((run, now)));
        let has_failed = now - heard >= SILENCE || self.stuck.is_some_and(|(_, since)| now - since >= STUCK);
        match !memo.is_running || has_failed || self.own_run == Some((is_reversed, run)) {
            true => Move::Copy { own, is_reversed },
            false => Move::Wait("another command is copying; this one takes over if that stops"),
        }
    }
}

/// One of the two clusters.
struct Site {
    settings: Settings,
    cluster: Option<Cluster>,
}

impl Site {
    fn own_topic(&mut self) -> Result<Option<ClosedTopic>, coreline_client::ClientError> {
        let mut cluster = self.cluster.take().map_or_else(|| site::connect(&self.settings), Ok)?;
        cluster.set_timeout(self.settings.timeout.min(LOOK_WITHIN));
        let own = cluster.briefly(site::own_topic)?;
        self.cluster = Some(cluster);
        Ok(own)
    }

    /// Whether it has had a standby, or has been one. Then the other site may well be down, and the service has to wait for it.
    fn has_past(&mut self) -> bool {
        self.cluster
            .as_mut()
            .and_then(|cluster| cluster.briefly(Cluster::look).ok()?)
            .is_some_and(|look| look.site != Remembered::default())
    }
}

/// Runs until a signal ends it. Only a mistake that shows before there is a standby, or a refused login at the start, ends it earlier.
pub fn follow(args: &Options, from: Settings, to: Settings) -> Result<(), Failure> {
    let stop = to.stop.clone();
    interrupt::catch(&stop)?;
    let mut there = Site { settings: Settings { stop: stop.clone(), ..from }, cluster: None };
    let mut here = Site { settings: to, cluster: None };
    let (mut watch, mut said, mut has_reached_both, mut has_begun) = (Watch::default(), String::new(), false, false);
    let mut is_first = true;
    while !stop.is_raised() {
        let seen = here.own_topic().on_target().and_then(|own| {
            has_begun |= own.is_some() || std::mem::take(&mut is_first) && here.has_past();
            let theirs = there.own_topic().on_source()?;
            has_begun |= theirs.is_some();
            Ok((own, theirs))
        });
        has_reached_both |= seen.is_ok();
        let outcome = seen.and_then(|(ours, theirs)| match watch.decide(ours.as_ref(), theirs.as_ref(), world::now()) {
            Move::Wait(why) => Err(Trouble::Passing(why.to_owned())),
            Move::Unserved(own) => site::tell_refusal(&mut site::connect(&here.settings).on_target()?, own, unserved()),
            Move::Part => part(args, [&there.settings, &here.settings], &mut watch),
            Move::Copy { own, is_reversed } => {
                let (from, to) = if is_reversed { (&here.settings, &there.settings) } else { (&there.settings, &here.settings) };
                resume(args, site::open(args, from, to)?, own, is_reversed, &mut watch)
            }
        });
        has_begun |= watch.own_run.is_some();
        let (why, rest) = match outcome {
            _ if stop.is_raised() => break,
            Ok(()) | Err(Trouble::Replaced) => (String::new(), LOOK_EVERY),
            Err(trouble) if !has_begun => return Err(trouble.into()),
            Err(Trouble::Final(failure)) if !has_reached_both => return Err(failure),
            Err(Trouble::Passing(why)) => (why, LOOK_EVERY),
            Err(trouble) => (trouble.to_string(), SILENCE),
        };
        if !why.is_empty() && why != said {
            note!("waiting: {}", harmless(&why));
        }
        said = why;
        let until = world::now() + rest;
        while world::now() < until && !stop.is_raised() {
            pause(LOOK_EVERY / 5);
        }
    }
    Ok(())
}

fn unserved() -> Trouble {
    Trouble::failed("the source is a standby too: run `coreline standby rejoin` and `follow` with the live site as --from")
}

/// Makes one of two live clusters the standby, or locks it. `settings` are those of `--from` and `--brokers`.
fn part(args: &Options, settings: [&Settings; 2], watch: &mut Watch) -> Outcome<()> {
    let (mut clusters, mut survey) = site::open(args, settings[0], settings[1])?;
    let [theirs, ours] = &clusters.views;
    if theirs.own().or(ours.own()).is_some() {
        return Ok(());
    }
    let has_past = |view: &View| view.look.as_ref().is_some_and(|look| look.site != Remembered::default());
    let is_empty = |view: &View| view.metadata.topics.iter().all(|topic| topic.internal);
    // A standby that has lost its disks may be the cluster of `--from`.
    let has_lost_standby =
        has_past(ours) && is_empty(theirs) && !has_past(theirs) && ours.metadata.cluster_id == theirs.metadata.cluster_id;
    let is_reversed =
        site::pair(&clusters.views).order == Order::Newer || has_lost_standby || watch.last_standby == Some(true) && is_empty(theirs);
    if is_reversed && site::is_capable(&mut clusters.source).on_source()? {
        (clusters, survey) = site::open(args, settings[1], settings[0])?;
    } else if is_reversed {
        let why = "the old site takes writes again, and cannot be locked: stop it".to_owned();
        return if watch.last_standby.is_some() || has_past(&clusters.views[1]) {
            alarm(&mut clusters, why)
        } else {
            Err(refusal(&clusters, &survey))
        };
    }
    let (pair, was_replaced) = (site::pair(&clusters.views), watch.last_standby == Some(!is_reversed));
    let Err(unsure) = pair.permit(Change::Supersede { was_replaced }) else {
        return supersede(&mut clusters, &survey).or_else(|trouble| match trouble {
            Trouble::Final(_) => alarm(&mut clusters, format!("both clusters take writes, and the older one cannot be locked: {trouble}")),
            other => Err(other),
        });
    };
    let topics = topics_of(&survey);
    let surplus = if topics.is_empty() { surplus::find(args, &mut clusters)? } else { Vec::new() };
    match pair.permit(Change::Found { surplus: &surplus, topics: &topics }) {
        Ok(()) => {}
        Err(_) if !topics.is_empty() && pair.order != Order::Unrelated && (pair.is_counted || watch.last_standby.is_some()) => {
            return alarm(&mut clusters, unsure);
        }
        Err(_) if is_reversed && !topics.is_empty() => {
            return Err(
                crate::refusal("this cluster has a newer state of the source's topics; are --from and --brokers swapped?".into()).into()
            );
        }
        Err(why) => return Err(crate::refusal(why).into()),
    }
    site::check_protection(args, &mut clusters)?;
    plan::check_standby(&args.copy, &mut clusters, &survey)?.iter().for_each(|line| note!("{}", harmless(line)));
    site::lock_schemas(&mut clusters.target)?;
    copy(args, clusters, &survey, Claim::Empty, is_reversed, watch)
}

fn topics_of(survey: &Survey) -> Vec<String> {
    survey.target.topics.iter().filter(|topic| !topic.internal).map(|topic| topic.name.clone()).collect()
}

fn refusal(clusters: &Clusters, survey: &Survey) -> Trouble {
    crate::refusal(site::pair(&clusters.views).permit(Change::Found { surplus: &[], topics: &topics_of(survey) }).err().unwrap_or_default())
        .into()
}

/// Locks the target, which cuts nothing.
fn supersede(clusters: &mut Clusters, survey: &Survey) -> Outcome<()> {
    let (old, new) = (clusters.target.address(), clusters.source.address());
    let rejoin =
        format!("the old site has returned, and may have records that this one lacks: run `coreline standby rejoin --from {new} -b {old}`");
    // This comes first, because nobody would repeat it once the site is locked.
    clusters.source.report_standby(survey.site, report(old.clone(), rejoin)).on_source()?;
    site::take(clusters, survey, site::lock(&clusters.views[1]), Role::Superseded)?;
    note!("both clusters take writes, so {old} is locked now; {new} was promoted later");
    site::lock_schemas(&mut clusters.target)
}

/// Makes the health of both live clusters fail.
fn alarm(clusters: &mut Clusters, why: String) -> Outcome<()> {
    let Clusters { source, target, views, .. } = clusters;
    target.report_standby(views[1].site, report(source.address(), why.clone())).on_target()?;
    source.report_standby(views[0].site, report(target.address(), why.clone())).on_source()?;
    Err(Trouble::failed(why))
}

fn report(address: String, why: String) -> Report {
    Report { id: TopicId::ZERO, address, at_ms: 0, age_ms: None, hold: Some(why) }
}

/// Takes a standby from the instance that had it.
fn resume(
    args: &Options,
    (mut clusters, survey): (Clusters, Survey),
    own: &ClosedTopic,
    is_reversed: bool,
    watch: &mut Watch,
) -> Outcome<()> {
    let pair = site::pair(&clusters.views);
    match pair.permit(Change::Follow) {
        _ if pair.ours != Role::Standby || pair.theirs == Role::Switching => Ok(()),
        Ok(()) => copy(args, clusters, &survey, Claim::Run(own.state.run), is_reversed, watch),
        Err(why) => site::tell_refusal(&mut clusters.target, own, Trouble::failed(why)),
    }
}

/// Copies until a signal comes, or until something has to be looked at anew.
fn copy(args: &Options, mut clusters: Clusters, survey: &Survey, claim: Claim, is_reversed: bool, watch: &mut Watch) -> Outcome<()> {
    let (own, stop) = (site::take(&mut clusters, survey, claim, Role::Standby)?, clusters.from.stop.clone());
    (watch.last_standby, watch.own_run) = (Some(is_reversed), Some((is_reversed, own.state.run)));
    note!("copying from {} to {}", clusters.source.address(), clusters.target.address());
    let mut target = clusters.target.sibling();
    let trouble = match Following::start(args, clusters, &own) {
        Err(trouble) => trouble,
        Ok(mut following) => {
            let trouble = std::iter::repeat_with(|| following.tick()).find_map(Result::err).expect("the ticks have no end");
            if stop.is_raised() && !matches!(trouble, Trouble::Replaced) {
                following.leave();
                return Ok(());
            }
            trouble
        }
    };
    if let Trouble::Replaced = trouble {
        note!("this command has stopped copying, because another one has taken the standby");
        return Err(trouble);
    }
    let now = site::own_topic(&mut target).on_target()?.filter(|now| now.state.run == own.state.run);
    site::tell_refusal(&mut target, &now.ok_or(Trouble::Replaced)?, trouble)
}

#[cfg(test)]
mod tests {
    use coreline_health::health::copies::{Hold, Pulse};
    use coreline_health::health::standby::{State, Step};
    use coreline_wire::TopicId;
    use coreline_wire::message::import::{Closure, Purpose};

    use super::*;

    fn own(at_ms: i64, cause: Option<Cause>, step: Option<Step>) -> ClosedTopic {
        let pulse = Some(Pulse { at_ms, hold: cause.map(|cause| Hold { cause, why: String::new() }) });
        let note = Memo { is_running: true, pulse, standby: Some(State { step, ..State::default() }), ..Memo::default() }.note();
        let state = Closure { run: 1, purpose: Purpose::Handover, source: String::new(), note };
        ClosedTopic { name: String::new(), id: TopicId::ZERO, leaders: Vec::new(), state }
    }

    /// After how many seconds it takes over from an instance that has this note in each second.
    fn takes_over(note: impl Fn(i64) -> ClosedTopic) -> Option<i64> {
        let (mut watch, began) = (Watch::default(), Instant::now());
        (0..600).find(|at| matches!(watch.decide(Some(&note(*at)), None, began + Duration::from_secs(*at as u64)), Move::Copy { .. }))
    }

    #[test]
    fn a_second_instance_takes_over_only_from_one_that_is_silent_or_cut_off() {
        assert_eq!(takes_over(|at| own(at, None, None)), None);
        assert_eq!(takes_over(|at| own(at, Some(Cause::Target), None)), None);
        assert_eq!(takes_over(|at| own(at, Some(Cause::Refusal), None)), Some(60));
        assert_eq!(takes_over(|at| own(at.min(20), None, None)), Some(25));
        assert_eq!(takes_over(|at| own(at, (at >= 20).then_some(Cause::Source), None)), Some(80));
        assert_eq!(takes_over(|_| own(0, None, Some(Step::Failover))), None);
    }

    #[test]
    fn the_direction_follows_the_standby() {
        let (mut watch, now) = (Watch::default(), Instant::now());
        let mut left = own(0, None, None);
        left.state.note = Memo { standby: Some(State::default()), ..Memo::default() }.note();
        assert_eq!(watch.decide(None, None, now), Move::Part);
        assert_eq!(watch.decide(Some(&left), None, now), Move::Copy { own: &left, is_reversed: false });
        assert_eq!(watch.decide(Some(&left), Some(&left), now), Move::Unserved(&left));
        assert!(matches!(watch.decide(Some(&left), Some(&own(0, None, Some(Step::Switch))), now), Move::Wait(_)));
        assert_eq!(watch.decide(None, Some(&left), now), Move::Copy { own: &left, is_reversed: true });
        assert_eq!((watch.decide(None, None, now), watch.last_standby), (Move::Part, Some(true)));
    }
}
