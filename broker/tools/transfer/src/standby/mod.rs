//! `coreline standby`: a migration of the whole cluster that never ends, and whose direction can turn.
//!
//! The copier is the migration's. The note of a standby's own topic has its role, and the last record there has the recovery point.
//! `coreline_wire::message::standby` says what the brokers do, and `coreline_health::health::standby` how a standby is judged.
//!
//! | file | owns |
//! |---|---|
//! | `roles` | which site is the newer one, and which change of role that allows |
//! | `site` | finding out what a cluster is, and taking it |
//! | `surplus` | what a cluster has that its source lacks |
//! | `follow` | the service: which way it copies, and when it takes over from another instance |
//! | `following` | the chores of a running copy, and what it tells both sites |
//! | `rules`, `deletions`, `repair` | following users and rules; following deletions; comparing a topic and copying it anew |
//! | `inheritance`, `mode` | following the defaults of topics; following the mode of authorization |
//! | `point`, `taker`, `offsets`, `points` | a recovery point; taking one; reading group offsets for it; storing it |
//! | `switch`, `failover` | `promote` while the source runs, and after its loss |
//! | `gap` | the offsets that a takeover leaves out |
//! | `rejoin`, `divergence` | making a cluster with a past a standby; where its logs part from the source's |
//! | `cutback` | moving the end of a log to `lost/tails/` |
//! | `fallback` | keeping a topic's records while it is copied anew |
//! | `status` | `status` and `forget` |

mod cutback;
mod deletions;
mod divergence;
mod failover;
mod fallback;
mod follow;
mod following;
mod gap;
mod inheritance;
mod mode;
mod offsets;
mod point;
mod points;
mod receipts;
mod rejoin;
mod repair;
mod roles;
mod rules;
mod site;
mod status;
mod stragglers;
mod surplus;
mod switch;
mod taker;

use std::time::Duration;

use coreline_client::Settings;
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_wire::message::site::Origin;
use serde::Serialize;

pub use self::fallback::are_kin;
pub use self::follow::follow;
pub use self::status::{Status, Watched, forget, status};
use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome};

/// What a command is asked for.
pub struct Options {
    /// Of the copy. `dry_run` stands for a missing `--execute`.
    pub copy: crate::migrate::Options,
    /// Time between two recovery points.
    pub point_every: Duration,
    /// A topic that is copied anew is removed first.
    pub without_fallback: bool,
    /// A rejoin goes on although this site is not known to be the older one.
    pub discards_this_site: bool,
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

/// Opens the standby that `to` leads to. `from` makes the settings of the source, and gets the addresses that the standby has stored.
pub fn promote(args: &Options, from: impl FnOnce(&[String]) -> Result<Settings, Failure>, to: Settings) -> Result<Report, Failure> {
    let mut target = site::connect(&to).on_target()?;
    let source = |addresses: &[String]| Ok::<_, Failure>(Settings { stop: to.stop.clone(), ..from(addresses)? });
    let Some(own) = site::own_topic(&mut target).on_target()? else {
        return match target.look().on_target()?.map(|look| look.site.origin) {
            Some(Origin::Promoted(last)) if last.is_switch && !args.copy.source_lost => {
                let from = source(&last.from)?;
                interruptible(&to, || switch::resume(args, &from, &to))
            }
            _ => Err(roles::is_live_already(args)),
        };
    };
    let from = source(&Memo::of(&own).from)?;
    interruptible(
        &to,
        || if args.copy.source_lost { failover::run(args, &from, target, &own) } else { switch::run(args, &from, &to, &own) },
    )
}

/// Makes the cluster that `to` leads to the standby of the other one.
pub fn rejoin(args: &Options, from: Settings, to: Settings) -> Result<Report, Failure> {
    interruptible(&to, || rejoin::run(args, &Settings { stop: to.stop.clone(), ..from }, &to))
}

/// Makes a cluster whose rejoin has cut nothing what it was before.
pub fn cancel_rejoin(args: &Options, to: Settings) -> Result<Report, Failure> {
    interruptible(&to, || rejoin::cancel(args, &to))
}

fn interruptible(to: &Settings, run: impl FnOnce() -> Outcome<Report>) -> Result<Report, Failure> {
    interrupt::catch(&to.stop)?;
    match run() {
        Err(_) if to.stop.is_raised() => Err(interrupt::failure(&to.stop, "interrupted; the same command resumes".into())),
        report => Ok(report?),
    }
}
