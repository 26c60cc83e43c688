//! One row: set-up, the start of the neighbour, warm-up, the measured phase, and whether its figures prove anything.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::crew::{Crew, Work};
use super::quiet_client::{ANSWER_WAIT, QuietClient, Samples, Schedule};
use super::site::Site;
use super::stage::{PARTITIONS, Stage, leader};
use super::{Listener, Plan, Subject, logins, metadata, producers, rebalances, stalled};
use crate::clock::now_ns;
use crate::cpus;
use crate::error::BenchError;
use crate::guard::{DiskWatch, Extent};
use crate::interrupt::{self, Flag};
use crate::result::neighbours::{Kind, Row};

/// Longest wait for the neighbour's first piece of work. A new group waits for `group.initial.rebalance.delay.ms`.
const FIRST_WORK_WAIT: Duration = Duration::from_secs(30);

/// Fails only if the target cannot be reached or the run is interrupted. Any other trouble is the row's `cannot_tell`.
pub(super) fn measure(subject: &mut Subject, kind: Kind, plan: &Plan, flag: &Flag) -> Result<Row, BenchError> {
    let mut site = Site::connect(subject.server.target(), flag)?;
    let mut row = Row { neighbour: kind, ..Row::default() };
    if let Err(why) = conduct(&mut site, subject.listener.as_ref(), plan, &mut row) {
        row.cannot_tell = Some(if interrupt::is_raised(flag) { "interrupted".to_owned() } else { why });
    }
    row.left_behind = site.clear();
    Ok(row)
}

/// Fills in the row as far as it gets. The neighbour has ended when it returns.
fn conduct(site: &mut Site, listener: Option<&Listener>, plan: &Plan, row: &mut Row) -> Result<(), String> {
    let kind = row.neighbour;
    let flag = Flag::clone(&site.flag);
    let of_quiet_client = |error: io::Error| format!("the quiet client failed: {error}");
    let topology = site.create_topics(&[site.name("quiet")], 1, &BTreeMap::new()).map_err(of_quiet_client)?;
    row.brokers = topology.nodes.len() as u32;
    let node = leader(&topology, 0).map_err(of_quiet_client)?;
    let mut client = QuietClient::connect(&node, &topology, &flag).map_err(of_quiet_client)?;

    let mut crew = Crew::new(&flag);
    let topics = vec![(site.name("quiet"), 1), (site.name("neighbour"), PARTITIONS.max(row.brokers))];
    let under_way =
        if matches!(kind, Kind::Recompression | Kind::Zstd) { u64::from(plan.in_flight) * producers::FULL_BATCH.bytes() } else { 0 };
    let disks = DiskWatch::start(&plan.guard, Extent::Run(under_way), topics, crew.stop(), &flag).map_err(|error| error.to_string())?;
    let mut stage = Stage { site, crew: &mut crew, node: &node, plan, brokers: row.brokers };
    start(&mut stage, kind, listener).map_err(|error| disks.alarm().unwrap_or(format!("the neighbour did not start: {error}")))?;

    let observed = observe(&mut client, &crew, kind, plan, &flag);
    disks.alarm().map_or(Ok(()), Err)?;
    let (samples, work) = observed.map_err(of_quiet_client)?;
    row.samples = samples.latency.count();
    row.p50_ns = samples.latency.quantile(0.5);
    row.p99_ns = samples.latency.quantile(0.99);
    row.max_ns = samples.latency.max();
    row.lateness_p99_ns = samples.lateness.quantile(0.99);
    row.count = work.count;
    row.bytes = work.bytes;
    row.work = kind.describe(work, plan.duration);
    judge(row, samples.unanswered, crew.failure())
}

/// Starts the neighbour, and waits until it has done its first piece of work.
fn start(stage: &mut Stage<'_>, kind: Kind, listener: Option<&Listener>) -> io::Result<()> {
    match kind {
        Kind::Alone => return Ok(()),
        Kind::Recompression => producers::recompression(stage)?,
        Kind::Zstd => producers::zstd(stage)?,
        Kind::Quota => producers::over_quota(stage)?,
        Kind::StalledReader => stalled::start(stage)?,
        Kind::Logins => logins::start(stage, listener)?,
        Kind::Rebalances => rebalances::start(stage)?,
        Kind::Metadata => metadata::start(stage)?,
    }
    let begun = Instant::now();
    while stage.crew.work().count == 0 {
        if let Some(failure) = stage.crew.failure() {
            return Err(io::Error::other(failure));
        }
        if begun.elapsed() > FIRST_WORK_WAIT || interrupt::is_raised(stage.crew.stop()) {
            let work = kind.describe(stage.crew.work(), begun.elapsed());
            return Err(io::Error::other(format!("{work} in {} s", FIRST_WORK_WAIT.as_secs())));
        }
        interrupt::pause(Duration::from_millis(10), &stage.site.flag).map_err(|_| interrupt::as_io())?;
    }
    Ok(())
}

/// Runs the quiet client on a thread of its own. Returns its samples, and the neighbour's work in the measured phase.
fn observe(client: &mut QuietClient, crew: &Crew, kind: Kind, plan: &Plan, flag: &Flag) -> io::Result<(Samples, Work)> {
    let records_in = |time: Duration| (time.as_secs_f64() * f64::from(plan.rate)) as u64;
    let send = || {
        cpus::realtime(plan.realtime)?;
        let schedule = Schedule {
            start_ns: now_ns(),
            interval_ns: 1_000_000_000 / u64::from(plan.rate),
            unmeasured: records_in(plan.warmup),
            records: records_in(plan.warmup + plan.duration),
        };
        client.run(&schedule, crew.stop())
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("quiet".to_owned()).spawn_scoped(scope, send)?;
        // An interruption or a disk that fills ends the quiet client too, which reports it.
        let wait_while = |goes_on: &dyn Fn() -> bool| {
            while goes_on() && !thread.is_finished() {
                if interrupt::pause(interrupt::LOOK, flag).is_err() {
                    return crew.stop().store(true, Ordering::Relaxed);
                }
            }
        };
        let begun = Instant::now();
        wait_while(&|| begun.elapsed() < plan.warmup);
        let before = crew.work();
        wait_while(&|| begun.elapsed() < plan.warmup + plan.duration);
        let after = crew.work();
        wait_while(&|| true);
        let samples = thread.join().map_err(|_| io::Error::other("its thread panicked"))??;
        // One throttle time can last longer than the measured phase, so the earlier ones count too.
        let count = if kind == Kind::Quota { after.count } else { after.count - before.count };
        Ok((samples, Work { count, bytes: after.bytes - before.bytes }))
    })
}

/// The reason why a row proves nothing.
fn judge(row: &Row, unanswered: u64, failure: Option<&str>) -> Result<(), String> {
    if let Some(failure) = failure {
        return Err(format!("the neighbour failed: {failure}"));
    }
    if unanswered > 0 {
        return Err(format!("{unanswered} records had no answer {} s after the last was due", ANSWER_WAIT.as_secs()));
    }
    if row.neighbour != Kind::Alone && row.count == 0 {
        return Err("the neighbour got nothing done in the measured phase".to_owned());
    }
    if row.p99_ns.is_none() {
        return Err(format!("{} samples are too few for a p99, which needs 1,000; raise --duration or --rate", row.samples));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_needs_a_working_neighbour_all_answers_and_a_p99() {
        let sound = || Row { count: 1, p99_ns: Some(1), neighbour: Kind::Zstd, ..Row::default() };
        assert_eq!(judge(&sound(), 0, None), Ok(()));
        assert_eq!(judge(&Row { neighbour: Kind::Alone, count: 0, ..sound() }, 0, None), Ok(()));
        for (verdict, why) in [
            (judge(&sound(), 0, Some("reset")), "the neighbour failed: reset"),
            (judge(&sound(), 3, None), "3 records had no answer"),
            (judge(&Row { count: 0, ..sound() }, 0, None), "got nothing done"),
            (judge(&Row { p99_ns: None, ..sound() }, 0, None), "too few for a p99"),
        ] {
            assert!(verdict.as_ref().is_err_and(|text| text.contains(why)), "{verdict:?}");
        }
    }
}
