//! `neighbours`: the latency of a quiet client beside other clients that load the broker in different ways, one row for each.
//!
//! | file | owns |
//! |---|---|
//! | `kind` | the words for the work of each neighbour |
//! | `row` | the course of one row, and whether it proves anything |
//! | `stage` | what a neighbour starts from |
//! | `site` | what a row creates on the broker, and its removal |
//! | `quiet_client` | the client that is measured |
//! | `crew` | the threads of a neighbour, and the count of their work |
//! | `producers`, `metadata`, `stalled`, `logins`, `rebalances` | the neighbours |
//! | `pipeline`, `requests` | a connection with many requests in flight; requests that are built once |

mod crew;
mod kind;
mod logins;
mod metadata;
mod pipeline;
mod producers;
mod quiet_client;
mod rebalances;
mod requests;
mod row;
mod site;
mod stage;
mod stalled;

use std::time::Duration;

pub(crate) use logins::Listener;
pub(crate) use metadata::PARTITIONS_PER_TOPIC;

use crate::adapter::Server;
use crate::error::BenchError;
use crate::guard::Guard;
use crate::interrupt::{self, Flag};
use crate::result::TargetInfo;
use crate::result::neighbours::{Kind, TargetRows};

/// Records per second while a JVM warms up. At the quiet client's own rate, it would take minutes to compile the path of Produce.
const JVM_WARM_UP_RATE: u32 = 2_000;
/// A record of the quiet client with its batch.
const QUIET_BATCH_BYTES: u64 = 170;

/// What is measured on each target.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// In the order of [`Kind`].
    pub(crate) kinds: Vec<Kind>,
    /// The quiet client's records per second.
    pub(crate) rate: u32,
    pub(crate) warmup: Duration,
    pub(crate) duration: Duration,
    /// Partitions in each answer to the Metadata flood.
    pub(crate) partitions: u32,
    /// Requests in flight of a neighbour that produces.
    pub(crate) in_flight: u32,
    /// Real-time priority of the quiet client; 0: none.
    pub(crate) realtime: u32,
    pub(crate) guard: Guard,
}

impl Plan {
    /// About the most that the rows write to a node; `None` if only the server's speed limits it.
    pub(crate) fn bytes_max(&self) -> Option<u64> {
        let seconds = (self.warmup + self.duration).as_secs();
        let of_row = |kind: &Kind| match kind {
            Kind::Recompression | Kind::Zstd => None,
            Kind::Quota => Some(seconds * u64::from(producers::QUOTA_BYTES_PER_S)),
            _ => Some(0),
        };
        self.kinds.iter().map(|kind| Some(of_row(kind)? + seconds * u64::from(self.rate) * QUIET_BATCH_BYTES)).sum()
    }
}

/// A server to measure.
pub(crate) struct Subject {
    pub(crate) server: Server,
    /// Its listener for the storm of logins, if that is not the quiet client's.
    pub(crate) listener: Option<Listener>,
    /// Time for which it gets the rows' loads before the first row.
    pub(crate) jvm_warm_up: Duration,
}

/// Starts the server if this program owns it, and measures all rows. The server ends with its [`Subject`].
pub(crate) fn measure(mut subject: Subject, plan: &Plan, flag: &Flag, say: &mut dyn FnMut(&str)) -> TargetRows {
    let mut measured = TargetRows { target: describe(&mut subject.server), rows: Vec::new() };
    match measure_rows(&mut subject, plan, flag, say, &mut measured) {
        Ok(()) | Err(BenchError::Interrupted) => {}
        Err(error) => measured.target.died = Some(error.to_string()),
    }
    measured
}

fn measure_rows(
    subject: &mut Subject,
    plan: &Plan,
    flag: &Flag,
    say: &mut dyn FnMut(&str),
    measured: &mut TargetRows,
) -> Result<(), BenchError> {
    if subject.server.local().is_some() {
        say("starting");
        subject.server.target().start()?;
    }
    if !subject.jvm_warm_up.is_zero() {
        say("warming up");
        warm_up(subject, plan, flag)?;
    }
    for kind in &plan.kinds {
        let row = row::measure(subject, *kind, plan, flag)?;
        say(&crate::report::neighbours::progress(&row));
        measured.target.brokers = row.brokers;
        measured.rows.push(row);
        interrupt::check(flag)?;
        let target = subject.server.target();
        if let Some(status) = target.unasked_end() {
            return Err(BenchError::target(target.name(), format!("the server exited ({status})")));
        }
    }
    Ok(())
}

/// Runs the quiet client fast for half of the time, and then all rows, without keeping their results.
fn warm_up(subject: &mut Subject, plan: &Plan, flag: &Flag) -> Result<(), BenchError> {
    let half = subject.jvm_warm_up / 2;
    let fast = Plan { rate: JVM_WARM_UP_RATE, warmup: Duration::ZERO, duration: half, ..plan.clone() };
    row::measure(subject, Kind::Alone, &fast, flag)?;
    let short = Plan {
        warmup: Duration::ZERO,
        duration: half / plan.kinds.len() as u32,
        // The deletion of thousands of partitions would last into the measured rows.
        partitions: plan.partitions.min(100),
        ..plan.clone()
    };
    for kind in &plan.kinds {
        row::measure(subject, *kind, &short, flag)?;
    }
    Ok(())
}

fn describe(server: &mut Server) -> TargetInfo {
    let target = server.target();
    let mut info = TargetInfo { name: target.name(), bootstrap: target.bootstrap(), ..TargetInfo::default() };
    server.describe(&mut info);
    info
}
