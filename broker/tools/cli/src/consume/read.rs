//! Reading partitions without a group: from an offset to an end, or until interrupted.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_reports::meter::Progress;

use crate::client::Partition;
use crate::client::fetch::{Fetcher, OutOfRange, Reading};
use crate::consume::{End, Plan, Printer};
use crate::failure::Failure;
use crate::range::{Point, bounds, resolve};
use crate::remote::Session;

/// Reads and prints.
pub(crate) fn run(session: &mut Session, plan: &Plan, printer: &mut Printer) -> Result<End, Failure> {
    let topics = session.cluster.topics(&plan.topics, false)?;
    let partitions = crate::choose_partitions(&topics, plan.only.as_deref())?;
    let bounds = bounds(&mut session.cluster, &partitions, plan.committed)?;
    let from = resolve(&mut session.cluster, plan.range.from, &bounds, plan.committed)?;
    let to = match plan.range.to.or(plan.to_end.then_some(Point::Latest)) {
        Some(point) => Some(resolve(&mut session.cluster, point, &bounds, plan.committed)?),
        None => None,
    };
    if let (Point::Offset(offset), Some(range)) = (plan.range.from, bounds.values().next()) {
        // With a single partition, a wrong offset is reported instead of waiting for records.
        if bounds.len() == 1 && (offset < range.start || offset > range.end) {
            return Err(Failure::Failed(format!("offset {offset} does not exist; the partition has {} to {}", range.start, range.end)));
        }
    }
    // With several partitions, one without that offset is read from its first offset. Retention may also have moved a start or a time
    // since it was looked up.
    let is_exact = bounds.len() == 1 && matches!(plan.range.from, Point::Offset(_));
    let out_of_range = if is_exact { OutOfRange::Fail } else { OutOfRange::Earliest };
    let mut fetcher = Fetcher::new(Reading { committed: plan.committed, wait: plan.wait, out_of_range });
    let ends = |p: &Partition| to.as_ref().and_then(|to| to.get(p)).copied().unwrap_or(i64::MAX);
    let positions: BTreeMap<Partition, i64> = from.into_iter().filter(|(p, offset)| *offset < ends(p)).collect();
    fetcher.assign(positions);
    let mut progress = Progress::new(session.out.terminal);
    let (mut seen, mut last) = (0, Instant::now());
    loop {
        let done: Vec<Partition> = fetcher.positions().iter().filter(|(p, at)| **at >= ends(p)).map(|(p, _)| p.clone()).collect();
        done.iter().for_each(|p| fetcher.drop_partition(p));
        if fetcher.positions().is_empty() {
            return Ok(End::Reached);
        }
        if session.stop.is_raised() {
            return Ok(End::Stopped);
        }
        let mut last_partition: Option<(Partition, i64)> = None;
        let polled = printer.poll(session, &mut fetcher, |record| {
            let end = match &last_partition {
                Some((p, end)) if p.1 == record.partition && p.0 == record.topic => *end,
                _ => {
                    let partition = (record.topic.to_string(), record.partition);
                    let end = ends(&partition);
                    last_partition = Some((partition, end));
                    end
                }
            };
            record.offset < end
        });
        match polled {
            Ok(true) => {}
            Ok(false) => return Ok(End::Reached),
            Err(error) => return End::of(error),
        }
        if printer.count > seen {
            (seen, last) = (printer.count, Instant::now());
            // From here on, a jump would leave a gap in what is printed.
            if bounds.len() == 1 {
                fetcher.set_out_of_range(OutOfRange::Fail);
            }
        } else if plan.idle.is_some_and(|idle| last.elapsed() >= idle) {
            return Ok(End::Reached);
        }
        progress.show(|| format!("{} records", printer.count));
    }
}
