//! `coreline standby`: a migration of the whole cluster that never ends, and whose direction can turn.
//!
//! The copier is the migration's. All state is on the standby: the note of its own topic has the [`Role`], and its last record
//! has the recovery point. `coreline_wire::message::standby` says what the brokers do.
//!
//! | file | owns |
//! |---|---|
//! | `site` | finding out what a cluster is, and taking it |
//! | `follow` | the service: which way it copies, and when it takes over from another instance |
//! | `upkeep` | what a standby follows beyond a migration: deletions, rules and users |
//! | `point` | the recovery points, at which all transactions are whole |
//! | `switch`, `failover` | `promote` while the source runs, and after its loss |
//! | `rejoin`, `divergence` | making a cluster with a past a standby; where its logs part from the source's |
//! | `cutback` | moving the end of a log to `lost/tails/` |
//! | `fallback` | keeping a topic's records while it is copied anew |

mod cutback;
mod divergence;
mod failover;
mod fallback;
mod follow;
mod point;
mod receipts;
mod rejoin;
mod site;
mod switch;
pub(super) mod upkeep;

use std::time::Duration;

use coreline_client::Settings;
use coreline_health::health::copies::Cause;
use coreline_reports::failure::Failure;
use coreline_reports::{interrupt, now_ms};
use serde::{Deserialize, Serialize};

pub use self::fallback::are_kin;
pub use self::follow::follow;
use super::memo::Memo;
use super::trouble::{OnSide, Outcome};

/// What a command is asked for.
pub struct Options {
    /// Of the copy. `dry_run` stands for a missing `--execute`.
    pub copy: super::Options,
    /// Time between two recovery points.
    pub point_every: Duration,
    /// A topic that is copied anew is removed first.
    pub without_fallback: bool,
}

/// What `promote` or `rejoin` has done, or would do.
#[derive(Debug, Serialize)]
pub struct Report {
    /// A word for programs.
    pub status: &'static str,
    /// The ends of logs that go to `lost/tails/`.
    pub tails: Vec<Tail>,
    /// Sentences for people.
    pub steps: Vec<String>,
}

/// The end of a log that goes to `lost/tails/`.
#[derive(Debug, Serialize)]
#[allow(missing_docs)]
pub struct Tail {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
}

/// What `standby status` prints. Ages are in milliseconds, and `None` where there is nothing yet.
#[derive(Debug, Default, Serialize)]
pub struct Status {
    /// `standby` or `live`.
    pub role: &'static str,
    /// The bootstrap addresses of the live site.
    pub source: Vec<String>,
    /// The copy has all that the source had so long ago.
    pub age_ms: Option<i64>,
    /// Its age when the command last reported, which it does every second.
    pub lag_ms: Option<i64>,
    /// The age of the recovery point.
    pub recovery_point_age_ms: Option<i64>,
    /// What holds the copy up.
    pub held_up_by: Option<String>,
}

/// The part of a [`Memo`] that only a standby's own topic has. `health/standby.rs` reads it too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    /// The first producer id of the source. Both sites have one cluster id, and so has a site that was founded anew.
    site: Option<i64>,
    /// A command that has to end before anybody copies.
    step: Option<Step>,
    /// When the source was at the recovery point; 0 for none.
    point_ms: i64,
    /// A promotion has noted where the copies end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_forks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    /// The other site is being promoted.
    Switch,
    Failover,
    Rejoin,
}

impl Step {
    /// What the operator does if its command has ended early.
    fn advice(self) -> &'static str {
        match self {
            Step::Switch => "a switch has not ended: run `coreline standby promote` again, or `rejoin` here if the other site is live",
            Step::Failover => "a promotion has not ended: run `coreline standby promote --source-lost` again",
            Step::Rejoin => "a rejoin has not ended: run `coreline standby rejoin` again",
        }
    }
}

/// Asks only the standby.
pub fn status(to: Settings) -> Result<Status, Failure> {
    let Some(own) = site::own_topic(&mut site::connect(&to).on_target()?).on_target()? else {
        return Ok(Status { role: "live", ..Status::default() });
    };
    let (memo, now_ms) = (Memo::of(&own), now_ms());
    let (role, copied_ms) = (memo.standby.clone().unwrap_or_default(), memo.copied_ms.filter(|ms| *ms > 0));
    // A command that cannot begin repeats its reason after each such time.
    let pulse = memo.pulse.filter(|pulse| now_ms - pulse.at_ms < 2 * follow::SILENCE.as_millis() as i64);
    let hold = pulse.clone().and_then(|pulse| pulse.hold).filter(|hold| memo.is_running || hold.cause == Cause::Refusal);
    let pulse = pulse.filter(|_| memo.is_running);
    let hold = hold.map(|hold| hold.why).or_else(|| pulse.is_none().then(|| "no `coreline standby follow` is copying".to_owned()));
    Ok(Status {
        role: "standby",
        source: memo.from,
        age_ms: copied_ms.map(|ms| (now_ms - ms).max(0)),
        lag_ms: copied_ms.zip(pulse).map(|(ms, pulse)| (pulse.at_ms - ms).max(0)),
        recovery_point_age_ms: (role.point_ms > 0).then(|| (now_ms - role.point_ms).max(0)),
        held_up_by: role.step.map(|step| step.advice().to_owned()).or(hold),
    })
}

/// Opens the standby that `to` leads to. `from` makes the settings of the source, and gets the addresses that the standby has stored.
pub fn promote(args: &Options, from: impl FnOnce(&[String]) -> Result<Settings, Failure>, to: Settings) -> Result<Report, Failure> {
    let mut target = site::connect(&to).on_target()?;
    let own = site::own_topic(&mut target).on_target()?;
    let own =
        own.ok_or_else(|| crate::refusal("this cluster is live already: --brokers must name the site that is to take over".into()))?;
    let from = Settings { stop: to.stop.clone(), ..from(&Memo::of(&own).from)? };
    interruptible(
        &to,
        || if args.copy.source_lost { failover::run(args, &from, target, &own) } else { switch::run(args, &from, &to, &own) },
    )
}

/// Makes the cluster that `to` leads to the standby of the other one.
pub fn rejoin(args: &Options, from: Settings, to: Settings) -> Result<Report, Failure> {
    interruptible(&to, || rejoin::run(args, &Settings { stop: to.stop.clone(), ..from }, &to))
}

fn interruptible(to: &Settings, run: impl FnOnce() -> Outcome<Report>) -> Result<Report, Failure> {
    interrupt::catch(&to.stop)?;
    match run() {
        Err(_) if to.stop.is_raised() => Err(interrupt::failure(&to.stop, "interrupted; the same command resumes".into())),
        report => Ok(report?),
    }
}
