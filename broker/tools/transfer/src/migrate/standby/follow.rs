//! `coreline standby follow`: copies towards whichever of its two clusters is the standby, unless another instance does.
//!
//! It never opens a cluster, and closes only one that has no topics.

use std::time::{Duration, Instant};

use coreline_client::{Cluster, Settings};
use coreline_health::health::copies::Cause;
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{ClosedTopic, Run};
use coreline_wire::message::standby::{Claim, TOPIC};

use super::{Options, site};
use crate::migrate::memo::Memo;
use crate::migrate::plan;
use crate::migrate::trouble::{OnSide, Outcome, Trouble};
use crate::pause;

/// An instance that copies renews its note every second. After this time without that, another one takes over.
pub(super) const SILENCE: Duration = Duration::from_secs(5);
/// The same for one that cannot reach the source. It is long, because two instances with that trouble take turns.
const STUCK: Duration = Duration::from_secs(60);
/// Time between two looks at the clusters, and the longest wait for one.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const LOOK_WITHIN: Duration = Duration::from_secs(5);

/// What one look at both clusters leads to.
#[derive(Debug, PartialEq, Eq)]
enum Move<'a> {
    /// Make the first standby of the cluster of `--brokers`.
    Found,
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
    /// Whether either cluster has been a standby during this command.
    has_seen_standby: bool,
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
        self.has_seen_standby |= here.or(there).is_some();
        let (own, is_reversed) = match (here, there) {
            (None, None) if self.has_seen_standby => {
                return Move::Wait("both clusters take writes: make one of them the standby with `coreline standby rejoin`");
            }
            (None, None) => return Move::Found,
            (Some(here), Some(there)) if site::role(here).step.or(site::role(there).step).is_none() => return Move::Unserved(here),
            (Some(_), Some(_)) => return Move::Wait("neither cluster takes writes until `coreline standby promote` has ended"),
            (Some(own), None) => (own, false),
            (None, Some(own)) => (own, true),
        };
        if let Some(step) = site::role(own).step {
            return Move::Wait(step.advice());
        }
        let (memo, run) = (Memo::of(own), own.state.run);
        let sign = (run, memo.pulse.as_ref().map_or(0, |pulse| pulse.at_ms));
        let heard = self.pulse.filter(|(known, _)| *known == sign).map_or(now, |(_, since)| since);
        self.pulse = Some((sign, heard));
        let is_stuck = memo.pulse.and_then(|pulse| pulse.hold).is_some_and(|hold| hold.cause == Cause::Source);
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
}

/// Runs until a signal ends it. Only a mistake that shows before there is a standby, or a refused login at the start, ends it earlier.
pub fn follow(args: &Options, from: Settings, to: Settings) -> Result<(), Failure> {
    let stop = to.stop.clone();
    interrupt::catch(&stop)?;
    let mut there = Site { settings: Settings { stop: stop.clone(), ..from }, cluster: None };
    let mut here = Site { settings: to, cluster: None };
    let (mut watch, mut said, mut has_reached_both) = (Watch::default(), String::new(), false);
    while !stop.is_raised() {
        let seen = here.own_topic().on_target().and_then(|own| {
            watch.has_seen_standby |= own.is_some();
            Ok((own, there.own_topic().on_source()?))
        });
        has_reached_both |= seen.is_ok();
        let outcome = seen.and_then(|(ours, theirs)| match watch.decide(ours.as_ref(), theirs.as_ref(), Instant::now()) {
            Move::Wait(why) => Err(Trouble::Passing(why.to_owned())),
            Move::Unserved(own) => site::tell_refusal(&mut site::connect(&here.settings).on_target()?, own, unserved()),
            Move::Found => copy(args, (&there.settings, &here.settings, false), None, &mut watch),
            Move::Copy { own, is_reversed: false } => copy(args, (&there.settings, &here.settings, false), Some(own), &mut watch),
            Move::Copy { own, is_reversed: true } => copy(args, (&here.settings, &there.settings, true), Some(own), &mut watch),
        });
        let (why, rest) = match outcome {
            _ if stop.is_raised() => break,
            Ok(()) | Err(Trouble::Replaced) => (String::new(), LOOK_EVERY),
            Err(trouble) if !watch.has_seen_standby => return Err(trouble.into()),
            Err(Trouble::Final(failure)) if !has_reached_both => return Err(failure),
            Err(Trouble::Passing(why)) => (why, LOOK_EVERY),
            Err(trouble) => (trouble.to_string(), SILENCE),
        };
        if !why.is_empty() && why != said {
            note!("waiting: {}", harmless(&why));
        }
        said = why;
        let until = Instant::now() + rest;
        while Instant::now() < until && !stop.is_raised() {
            pause(LOOK_EVERY / 5);
        }
    }
    Ok(())
}

fn unserved() -> Trouble {
    Trouble::failed("the source is a standby too: run `coreline standby rejoin` and `follow` with the live site as --from")
}

/// Copies until a signal comes, or until something has to be looked at anew.
fn copy(
    args: &Options,
    (from, to, is_reversed): (&Settings, &Settings, bool),
    own: Option<&ClosedTopic>,
    watch: &mut Watch,
) -> Outcome<()> {
    let (mut clusters, survey) = site::open(args, from, to)?;
    let checked = own.map_or(Ok(()), |own| site::check_source(own, &survey)).and_then(|()| site::check_protection(args, &mut clusters));
    let claim = match (own, checked) {
        (Some(own), Ok(())) => Claim::Run(own.state.run),
        (Some(own), Err(trouble)) => return site::tell_refusal(&mut clusters.target, own, trouble),
        (None, checked) => {
            if let Some(topic) = survey.target.topics.iter().find(|topic| !topic.internal) {
                let why = format!("this cluster has topics, such as '{}'", harmless(&topic.name));
                return Err(crate::refusal(format!("{why}; `coreline standby rejoin` makes such a cluster a standby")).into());
            }
            checked?;
            plan::check_standby(&args.copy, &mut clusters, &survey)?.iter().for_each(|line| note!("{}", harmless(line)));
            site::lock_schemas(&mut clusters.target)?;
            Claim::Empty
        }
    };
    let own = site::take(&mut clusters, &survey, claim, own, None)?;
    (watch.has_seen_standby, watch.own_run) = (true, Some((is_reversed, own.state.run)));
    note!("copying from {} to {}", from.brokers.join(","), to.brokers.join(","));
    let mut migration = site::start(args, clusters, &own)?;
    let trouble = loop {
        match migration.tick() {
            Err(trouble) => break trouble,
            Ok(_) if migration.survey.source.topic(TOPIC).is_some() => break unserved(),
            Ok(_) => {}
        }
    };
    match &trouble {
        Trouble::Replaced => {
            migration.meter.end();
            note!("this command has stopped copying, because another one has taken the standby or deleted a topic there");
            Err(trouble)
        }
        _ if to.stop.is_raised() => {
            site::leave(migration);
            Ok(())
        }
        _ => {
            migration.meter.end();
            let mut target = migration.clusters.target.sibling();
            drop(migration);
            let now = site::own_topic(&mut target).on_target()?.filter(|now| now.state.run == own.state.run);
            site::tell_refusal(&mut target, &now.ok_or(Trouble::Replaced)?, trouble)
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_health::health::copies::{Hold, Pulse};
    use coreline_wire::TopicId;
    use coreline_wire::message::import::{Closure, Purpose};

    use super::super::{Role, Step};
    use super::*;

    fn own(at_ms: i64, cause: Option<Cause>, step: Option<Step>) -> ClosedTopic {
        let pulse = Some(Pulse { at_ms, hold: cause.map(|cause| Hold { cause, why: String::new() }) });
        let note = Memo { is_running: true, pulse, standby: Some(Role { step, ..Role::default() }), ..Memo::default() }.note();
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
        assert_eq!(takes_over(|at| own(at, Some(Cause::Refusal), None)), None);
        assert_eq!(takes_over(|at| own(at.min(20), None, None)), Some(25));
        assert_eq!(takes_over(|at| own(at, (at >= 20).then_some(Cause::Source), None)), Some(80));
        assert_eq!(takes_over(|_| own(0, None, Some(Step::Failover))), None);
    }

    #[test]
    fn the_direction_follows_the_standby_and_no_live_site_is_closed() {
        let (mut watch, now) = (Watch::default(), Instant::now());
        let mut left = own(0, None, None);
        left.state.note = Memo::default().note();
        assert_eq!(watch.decide(None, None, now), Move::Found);
        assert_eq!(watch.decide(Some(&left), None, now), Move::Copy { own: &left, is_reversed: false });
        assert_eq!(watch.decide(Some(&left), Some(&left), now), Move::Unserved(&left));
        assert!(matches!(watch.decide(Some(&left), Some(&own(0, None, Some(Step::Switch))), now), Move::Wait(_)));
        assert_eq!(watch.decide(None, Some(&left), now), Move::Copy { own: &left, is_reversed: true });
        assert!(matches!(watch.decide(None, None, now), Move::Wait(_)));
    }
}
