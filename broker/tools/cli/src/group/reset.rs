//! `coreline group reset`: plans new committed offsets for a group, shows them, and commits them with `--execute`.

use std::collections::BTreeMap;

use coreline_reports::group::partitions::Partitions;
use serde::Serialize;

use crate::client::offsets::Committed;
use crate::client::{ClientError, Partition};
use crate::cluster::state::selection;
use crate::failure::Failure;
use crate::group::ResetArgs;
use crate::offsets::file;
use crate::out::{Row, harmless, quoted};
use crate::range::{Bounds, Point, bounds, resolve};
use crate::remote::Session;
use crate::topic::show::count;

/// Most partitions that one warning names.
const NAMED_MAX: usize = 8;

/// The new offsets of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The same kind of position in every partition.
    Point(Point),
    /// Moved by this many records.
    Shift(i64),
    /// These offsets.
    Offsets(BTreeMap<Partition, i64>),
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct ResetRow {
    topic: String,
    partition: i32,
    /// Null if the group has committed no offset.
    before: Option<i64>,
    after: i64,
    /// Records between the new offset and the end.
    lag: i64,
}

impl Row for ResetRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "BEFORE", "AFTER", "LAG"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.before, self.after, self.lag]
    }
}

/// Plans the new offsets and, with `--execute`, commits them.
pub(crate) fn run(session: &mut Session, args: &ResetArgs, target: &Target) -> Result<(), Failure> {
    let described = session.cluster.describe_group(&args.group)?;
    if args.execute && described.as_ref().is_some_and(|d| !d.is_empty()) {
        return Err(Failure::Failed(format!(
            "group '{}' has members; stop them first (`coreline group members {}` lists them)",
            args.group,
            quoted(&args.group)
        )));
    }
    let is_share = described.as_ref().map_or(args.share, |d| d.is_share());
    if args.share && !is_share {
        return Err(Failure::Failed(format!("group '{}' exists and is not a share group", args.group)));
    }
    let committed: BTreeMap<Partition, i64> =
        session.cluster.positions(&args.group, is_share)?.into_iter().map(|(p, c)| (p, c.offset)).collect();
    let in_file = if let Target::Offsets(offsets) = target { Some(offsets) } else { None };
    let known = Partitions::of(&mut session.cluster, in_file.unwrap_or(&committed).keys().map(|(topic, _)| topic))?;
    let partitions = chosen(session, args, target, &committed, &known)?;
    if partitions.is_empty() {
        return Err(Failure::Failed(format!("group '{}' has no committed offsets; name topics with --topic", args.group)));
    }
    let bounds = bounds(&mut session.cluster, &partitions, false)?;
    let resolved = match target {
        Target::Point(point) => resolve(&mut session.cluster, *point, &bounds, false)?,
        _ => BTreeMap::new(),
    };
    let rows = plan(target, &committed, &bounds, &resolved);
    let mut warnings = Vec::from_iter(moved_into_log(target, &rows));
    // Who names topics or partitions means just those.
    if args.topics.is_empty() {
        let left_out = Vec::from_iter(known.all().filter(|partition| !bounds.contains_key(partition)));
        warnings.extend(without_offset(left_out.iter().filter(|partition| !committed.contains_key(partition))));
        let leaderless = Vec::from_iter(left_out.iter().filter(|partition| in_file.is_none() && committed.contains_key(partition)));
        warnings.extend((!leaderless.is_empty()).then(|| format!("warning: the reset leaves out {} without a leader", named(&leaderless))));
    }
    if args.execute {
        let offsets =
            rows.iter().map(|r| ((r.topic.clone(), r.partition), Committed { offset: r.after, metadata: String::new() })).collect();
        session.cluster.set_positions(&args.group, is_share, &offsets)?;
    }
    if args.export {
        for row in &rows {
            session.out.line(&file::csv_line(&(row.topic.clone(), row.partition), row.after))?;
        }
    } else {
        session.out.rows(&rows)?;
    }
    session.out.flush()?;
    for warning in warnings {
        note!("{}", harmless(&warning));
    }
    if args.export {
        return Ok(());
    }
    // A mistyped name would create a new group and leave the intended one unchanged.
    if described.is_none() {
        let (verb, group) = (if args.execute { "was created" } else { "does not exist yet" }, harmless(&args.group));
        note!("group '{group}' {verb}; list groups with `coreline group list`");
    }
    if !args.execute {
        note!("nothing was changed; add --execute to apply");
    }
    Ok(())
}

/// The requested partitions; an error if one does not exist.
fn chosen(
    session: &mut Session,
    args: &ResetArgs,
    target: &Target,
    committed: &BTreeMap<Partition, i64>,
    known: &Partitions,
) -> Result<Vec<Partition>, Failure> {
    if let Target::Offsets(offsets) = target {
        let wanted: Vec<Partition> = offsets.keys().cloned().collect();
        return match wanted.iter().find(|p| !known.is_led(p)) {
            None => Ok(wanted),
            Some(p) if known.exists(p) => Err(Failure::Failed(format!("topic '{}' partition {} has no leader", p.0, p.1))),
            Some((topic, _)) if known.of_topic(topic).next().is_none() => Err(ClientError::NoTopic { topic: topic.clone() }.into()),
            Some((topic, partition)) => Err(Failure::Failed(format!("topic '{topic}' has no partition {partition}"))),
        };
    }
    if args.topics.is_empty() {
        return Ok(committed.keys().filter(|p| known.is_led(p)).cloned().collect());
    }
    let mut all = Vec::new();
    let (names, selected): (Vec<_>, Vec<_>) = args.topics.iter().map(|spec| selection(spec)).collect::<Result<_, _>>()?;
    for (topic, only) in session.cluster.topics(&names, false)?.into_iter().zip(selected) {
        all.extend(crate::choose_partitions(&[topic], only.as_deref())?);
    }
    all.sort();
    all.dedup();
    Ok(all)
}

/// The new offset of each partition. An offset outside the log is moved to its nearest end.
fn plan(
    target: &Target,
    committed: &BTreeMap<Partition, i64>,
    bounds: &BTreeMap<Partition, Bounds>,
    resolved: &BTreeMap<Partition, i64>,
) -> Vec<ResetRow> {
    let row = |(p, b): (&Partition, &Bounds)| {
        let before = committed.get(p).copied();
        let wanted = match target {
            Target::Point(_) => resolved.get(p).copied().unwrap_or(b.start),
            Target::Shift(by) => before.unwrap_or(b.start).saturating_add(*by),
            Target::Offsets(offsets) => offsets.get(p).copied().unwrap_or(b.start),
        };
        let after = wanted.clamp(b.start.min(b.end), b.end);
        ResetRow { topic: p.0.clone(), partition: p.1, before, after, lag: b.lag(Some(after)) }
    };
    bounds.iter().map(row).collect()
}

/// The warning about offsets that were asked for by number and are outside their logs.
fn moved_into_log(target: &Target, rows: &[ResetRow]) -> Option<String> {
    let moved = rows.iter().filter_map(|row| {
        let asked = match target {
            Target::Offsets(offsets) => *offsets.get(&(row.topic.clone(), row.partition))?,
            Target::Point(Point::Offset(offset)) => *offset,
            Target::Point(_) | Target::Shift(_) => return None,
        };
        let side = if asked > row.after { "beyond the end" } else { "before the start" };
        (asked != row.after).then(|| format!("{}:{} gets {} instead of {asked}, which is {side}", row.topic, row.partition, row.after))
    });
    let moved: Vec<String> = moved.collect();
    (!moved.is_empty())
        .then(|| format!("warning: the offset is outside the log in {}: {}", count(moved.len(), "partition"), some_of(&moved, "; ")))
}

/// The warning about partitions of the group's topics that stay without an offset.
fn without_offset<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Option<String> {
    let partitions: Vec<&Partition> = partitions.collect();
    let (topic, _) = partitions.first()?;
    Some(format!(
        "warning: the group has no offset yet in {}, which the reset leaves out; its members start there by their own setting. \
         To reset all partitions of a topic, name it: --topic {topic}",
        named(&partitions)
    ))
}

/// `2 partitions (a:0, b:3)`.
fn named(partitions: &[&Partition]) -> String {
    let names: Vec<String> = partitions.iter().map(|(topic, index)| format!("{topic}:{index}")).collect();
    format!("{} ({})", count(names.len(), "partition"), some_of(&names, ", "))
}

fn some_of(items: &[String], separator: &str) -> String {
    let first = items[..items.len().min(NAMED_MAX)].join(separator);
    if items.len() > NAMED_MAX { format!("{first} and {} more", items.len() - NAMED_MAX) } else { first }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_stays_inside_the_log() {
        let p = ("t".to_string(), 0);
        let bounds = BTreeMap::from([(p.clone(), Bounds { start: 10, end: 20, ..Bounds::default() })]);
        let after = |target: &Target, before: Option<i64>, resolved: i64| {
            let committed = before.map(|b| (p.clone(), b)).into_iter().collect();
            plan(target, &committed, &bounds, &BTreeMap::from([(p.clone(), resolved)]))[0].after
        };
        assert_eq!(after(&Target::Point(Point::Earliest), Some(15), 10), 10);
        assert_eq!(after(&Target::Point(Point::Offset(99)), Some(15), 99), 20);
        assert_eq!(after(&Target::Shift(-3), Some(15), 0), 12);
        assert_eq!(after(&Target::Shift(-30), Some(15), 0), 10);
        assert_eq!(after(&Target::Shift(2), None, 0), 12);
        assert_eq!(after(&Target::Offsets(BTreeMap::from([(p.clone(), 3)])), None, 0), 10);
    }
}
