//! Fallbacks: a copy that is made anew gives up its topic id first, so its records wait in another topic of the standby meanwhile.
//!
//! A fallback counts once the recovery point has its id under the topic's name. A promotion then gives it that name. The next point has the
//! new copy instead, and the fallback is removed.

use coreline_client::Cluster;
use coreline_reports::now_ms;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, NewTopic, Part, Producers, Run};
use coreline_wire::message::standby::{Request, TOPIC, is_fallback};
use coreline_wire::{TopicId, TopicPartition};

use super::cutback::Reader;
use super::point::Point;
use super::{deletions, site};
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::import::Importer;
use crate::migrate::plan;
use crate::{settings, topics};

/// An append ends with the batch that takes it beyond this size.
const APPEND_BYTES: usize = 4 << 20;

/// A fallback's id begins as that of its topic does. So the other site and its lost records find the topic after a promotion.
const KIN_BYTES: usize = 12;

/// Whether two topics are the same, or one descends from the other through fallbacks.
pub fn are_kin(one: TopicId, other: TopicId) -> bool {
    one.0[..KIN_BYTES] == other.0[..KIN_BYTES]
}

/// Copies a topic up to these ends, and puts the fallback in its place in the point, which the caller stores. It does nothing unless the
/// point has this copy.
pub(super) fn make(
    standby: &mut Cluster,
    own: &ClosedTopic,
    point: &mut Point,
    (copy, ends): (&ClosedTopic, &[i64]),
    producers: Producers,
) -> Outcome<()> {
    let Some((_, whole_to)) = point.ends.get(&copy.name).filter(|(id, _)| *id == copy.id) else { return Ok(()) };
    let (id, whole_to) = (begin(standby, own, (copy, whole_to), producers)?, whole_to.clone());
    fill(standby, own.state.run, (copy, Some(ends)), id)?;
    point.ends.insert(copy.name.clone(), (id, whole_to));
    Ok(())
}

/// Creates the empty fallback of a copy, which no promotion cuts below these offsets. Returns its id.
pub(super) fn begin(
    standby: &mut Cluster,
    own: &ClosedTopic,
    (copy, whole_to): (&ClosedTopic, &[i64]),
    producers: Producers,
) -> Outcome<TopicId> {
    note!("keeping the records of topic '{}' until its new copy is whole", harmless(&copy.name));
    let (run, name) = (own.state.run, format!("{TOPIC}-{}", copy.id));
    if let Some(earlier) = all(standby)?.into_iter().find(|earlier| earlier.name == name) {
        standby.import_control(&Control::Cancel { run, topics: vec![earlier.id] }).on_target()?;
    }
    let names = std::slice::from_ref(&copy.name);
    let replicas = standby.topics(names, false).on_target()?.iter().flat_map(|topic| &topic.partitions).map(|p| p.replicas.len()).max();
    let mut id = copy.id;
    id.0[KIN_BYTES..].copy_from_slice(&(now_ms() as u32).to_be_bytes());
    let topic = NewTopic {
        name,
        id: Some(id),
        leader_epochs: copy.leaders.iter().map(|(_, epoch)| *epoch).collect(),
        replicas: replicas.map_or(-1, |replicas| replicas as i16),
        settings: settings::read(standby, names).on_target()?.into_values().flat_map(|settings| settings.topic).collect(),
    };
    let begin = Begin { run: Some(run), source: own.state.source.clone(), producers, topics: vec![topic], validate_only: false };
    plan::begin(standby, begin)?;
    standby.import_control(&Control::Note { run, notes: vec![(id, copy.state.note.clone())] }).on_target()?;
    // A tiered topic may be larger than the disks.
    let offsets = vec![(id, Vec::from_iter((0..).zip(whole_to.iter().copied())))];
    standby.import_control(&Control::Standby(Request::Settle { run, offsets })).on_target()?;
    Ok(id)
}

/// Appends what a fallback lacks of its copy, up to these ends or those of the copy.
pub(super) fn fill(standby: &mut Cluster, run: Run, (copy, ends): (&ClosedTopic, Option<&[i64]>), id: TopicId) -> Outcome<()> {
    let fallback =
        all(standby)?.into_iter().find(|one| one.id == id).ok_or_else(|| Trouble::Passing("target: a fallback is not listed".into()))?;
    let (mut importer, logs) = (Importer::new(run), site::logs(standby, run, &[copy.clone(), fallback]).on_target()?);
    for ((index, log), kept) in (0..).zip(&logs[0]).zip(&logs[1]) {
        let end = ends.map_or(Some(log.end), |ends| ends.get(index as usize).copied()).unwrap_or(0);
        let part = Part {
            partition: TopicPartition { topic: id, partition: index },
            expected_end: Some(kept.end),
            log_start: log.start,
            ..Part::default()
        };
        fill_log(standby, &mut importer, part, &(copy.name.clone(), index), log.start.max(kept.end)..end)?;
    }
    Ok(())
}

/// Appends these offsets of a partition to the log that `part` names.
fn fill_log(
    standby: &mut Cluster,
    importer: &mut Importer,
    mut part: Part,
    from: &coreline_client::Partition,
    offsets: std::ops::Range<i64>,
) -> Outcome<()> {
    let (mut reader, mut batches) = (Reader::new(from, offsets.start, offsets.end), Vec::new());
    loop {
        let batch = reader.next(standby).on_target()?;
        match &batch {
            Some((_, bytes)) => batches.extend_from_slice(bytes),
            None => part.fill_to = offsets.end,
        }
        if batches.len() >= APPEND_BYTES || batch.is_none() {
            let log = importer.append(standby, vec![Part { batches: std::mem::take(&mut batches).into(), ..part.clone() }]).on_target()?[0];
            if !log.is_applied {
                return Err(Trouble::Passing(format!("target: the records of {} were not kept", coreline_client::named(from))));
            }
            part.expected_end = Some(log.end);
        }
        if batch.is_none() {
            return Ok(());
        }
    }
}

fn all(standby: &mut Cluster) -> Outcome<Vec<ClosedTopic>> {
    Ok(topics::closed(standby).on_target()?.into_iter().filter(|topic| is_fallback(&topic.name)).collect())
}

/// The names under which the point has a fallback.
pub(super) fn names(standby: &mut Cluster, point: &Point) -> Outcome<Vec<String>> {
    let all = all(standby)?;
    Ok(point.ends.iter().filter(|(_, (id, _))| all.iter().any(|one| one.id == *id)).map(|(name, _)| name.clone()).collect())
}

/// Gives each fallback of the point its name, and removes the others. The unfinished copies stay as deleted topics.
pub(super) fn reinstate(standby: &mut Cluster, run: Run, point: &Point) -> Outcome<Vec<String>> {
    let (names, copies) = (names(standby, point)?, site::copies(standby).on_target()?);
    deletions::keep_for_long(standby, &Vec::from_iter(copies.iter().filter(|copy| names.contains(&copy.name)))).on_target()?;
    for name in &names {
        let request = Request::Reinstate { run, topic: point.ends[name].0, name: name.clone(), now_ms: now_ms() };
        standby.import_control(&Control::Standby(request)).on_target()?;
    }
    let rest = all(standby)?;
    remove(standby, run, &rest, point).map(|()| names)
}

/// Removes those of these fallbacks that the point does not have.
pub(super) fn remove(standby: &mut Cluster, run: Run, fallbacks: &[ClosedTopic], point: &Point) -> Outcome<()> {
    let topics = Vec::from_iter(fallbacks.iter().map(|one| one.id).filter(|id| point.ends.values().all(|(own, _)| own != id)));
    if topics.is_empty() { Ok(()) } else { standby.import_control(&Control::Cancel { run, topics }).on_target().map(drop) }
}
