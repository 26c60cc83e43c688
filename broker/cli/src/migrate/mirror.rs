//! Keeps the target's topic settings, group offsets, ACLs, quotas and group settings equal to the source's.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::message::import::{Control, REQUEST_BYTES_MAX};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, GroupId};

use super::follow::Migration;
use super::memo::{self, MARKS_MAX, Mark, Memo};
use super::survey::{Clusters, Survey};
use super::trouble::{Outcome, Place, Trouble};
use super::{MigrateArgs, fence, plan};
use crate::client::{ClientError, Cluster, To, text, topic_name};
use crate::transfer::Mode;
use crate::transfer::groups::{self, Group, Groups};
use crate::transfer::rules::{self, Rules};
use crate::transfer::settings::{self, Defaults, Values};

/// Shortest time between two notes that differ only in their time. Each is an entry of the metadata log.
const NOTE_INTERVAL_MS: i64 = 10_000;

/// What is remembered between two rounds.
pub(super) struct Mirror {
    defaults: Defaults,
    /// See [`Memo::rules`].
    added: BTreeSet<Mark>,
    pub(super) has_rights: bool,
    /// Why the target refused offsets in the last round.
    pub(super) refused: Vec<String>,
}

impl Mirror {
    pub(super) fn new(clusters: &mut Clusters, survey: &Survey) -> Outcome<Mirror> {
        Ok(Mirror {
            defaults: Defaults::of(&mut clusters.target).on_target()?,
            added: survey.closed.values().flat_map(|topic| Memo::of(topic).rules).collect(),
            has_rights: plan::enforces_rights(&mut clusters.source).on_source()?,
            refused: Vec::new(),
        })
    }
}

impl Migration<'_> {
    pub(super) fn sync_all(&mut self) -> Outcome<()> {
        self.sync_groups()?;
        self.sync_settings()?;
        self.sync_rules()
    }

    /// For each topic what it sets on the target, and its `Track::grace_ms`.
    pub(super) fn settings_of(&mut self, topics: &[String]) -> Outcome<BTreeMap<String, (Values, Option<i64>)>> {
        let mut all = BTreeMap::new();
        for (topic, settings) in settings::read(&mut self.clusters.source, topics).on_source()? {
            let fitted = self.mirror.defaults.for_target(&mut self.clusters.target, &settings).on_target()?;
            fitted.unsupported.iter().for_each(|what| self.say_once(format!("not supported by the target: the topic setting {what}")));
            // Half of it, because the source counts from the start of a compaction, by its own clock.
            let grace_ms = settings.get("delete.retention.ms").and_then(|ms| ms.parse::<i64>().ok()).unwrap_or(0) / 2;
            all.insert(topic, (fitted.values, settings.is_compacted().then_some(grace_ms)));
        }
        Ok(all)
    }

    pub(super) fn sync_settings(&mut self) -> Outcome<()> {
        let (names, defaults) = (self.survey.names(), Defaults::of(&mut self.clusters.target).on_target()?);
        self.mirror.defaults.values = defaults.values;
        let wanted = self.settings_of(&names)?;
        for (partition, track) in &mut self.copier.board().tracks {
            track.grace_ms = wanted.get(&partition.0).and_then(|(_, grace_ms)| *grace_ms).into_iter().chain(track.grace_ms).min();
        }
        for (topic, mut present) in settings::read(&mut self.clusters.target, &names).on_target()? {
            let Some((values, _)) = wanted.get(&topic) else { continue };
            // Kafka has no such setting, so it is the operator's.
            present.topic.retain(|name, _| name != "durability.class" || values.contains_key(name));
            settings::apply(&mut self.clusters.target, &topic, &present.topic, values).on_target()?;
        }
        Ok(())
    }

    pub(super) fn sync_rules(&mut self) -> Outcome<()> {
        let wanted = rules_of(self.args, &mut self.clusters.source)?;
        let mut present = rules::read(&mut self.clusters.target).on_target()?;
        let (wants, has) = (memo::marks(&wanted), memo::marks(&present));
        self.mirror.added.retain(|mark| has.contains(mark));
        self.mirror.added.extend(wants.difference(&has));
        self.save_memos()?;
        memo::retain(&mut present, |mark| wants.contains(&mark) || self.mirror.added.contains(&mark));
        let unsupported = rules::change(&mut self.clusters.target, present, &wanted, Mode::Mirror, false).on_target()?;
        unsupported.iter().for_each(|what| self.say_once(format!("not supported by the target: {what}")));
        Ok(())
    }

    /// Writes the notes that are out of date.
    pub(super) fn save_memos(&mut self) -> Outcome<()> {
        let (mut marks, mut notes, board) = (self.mirror.added.iter().copied(), Vec::new(), self.copier.board());
        for (name, copy) in self.survey.closed.iter().filter(|(name, _)| self.epochs.contains_key(*name)) {
            let (old, tracks) = (Memo::of(copy), board.tracks.range((name.clone(), 0)..(name.clone(), i32::MAX)));
            let earliest = tracks.filter_map(|(_, track)| Some((track.complete_ms, track.grace_ms?))).min();
            let later = earliest.filter(|(complete_ms, grace_ms)| complete_ms - old.complete_ms > (grace_ms / 10).max(NOTE_INTERVAL_MS));
            let new = Memo {
                from: self.clusters.from.brokers.clone(),
                has_rights: self.mirror.has_rights,
                complete_ms: later.map_or(old.complete_ms, |(complete_ms, _)| complete_ms),
                rules: marks.by_ref().take(MARKS_MAX).collect(),
            };
            notes.extend((new != old).then(|| (copy.id, new.note())));
        }
        drop(board);
        let longest = notes.iter().map(|(_, note)| note.len()).max().unwrap_or(1);
        for some in notes.chunks((REQUEST_BYTES_MAX / 8 / longest).max(1)) {
            self.clusters.target.import_control(&Control::Note { run: self.run, notes: some.to_vec() }).on_target()?;
        }
        Ok(())
    }

    pub(super) fn source_groups(&mut self) -> Outcome<Groups> {
        groups::read(&mut self.clusters.source, |topic| self.survey.copies(topic)).on_source()
    }

    pub(super) fn sync_groups(&mut self) -> Outcome<()> {
        let wanted = self.source_groups()?;
        self.write_groups(wanted, false)
    }

    /// Until the copy `is_complete`, a group that is ahead of it stands at its end. So a lost source leaves no offset out of range.
    pub(super) fn write_groups(&mut self, mut wanted: Groups, is_complete: bool) -> Outcome<()> {
        let target = &mut self.clusters.target;
        let mut present = groups::read(target, |topic| self.survey.copies(topic)).on_target()?;
        let mut outdated = present.clone();
        groups::retain(&mut outdated, |name, topic, index, _| {
            wanted.get(name).is_none_or(|group| group.is_share != present[name].is_share || group.get(topic, index).is_none())
        });
        let mut results = Vec::from_iter(outdated.iter().map(|(name, group)| remove(target, name, group)));
        present.retain(|name, _| !outdated.contains_key(name));
        let board = self.copier.board();
        groups::retain(&mut wanted, |name, topic, index, at| {
            let Some(track) = board.tracks.get(&(topic.to_owned(), index)) else { return false };
            match track.copy {
                _ if is_complete => {}
                Some(copy) if at.offset <= copy.end => {}
                Some(copy) if copy.end > 0 => (at.offset, at.leader_epoch) = (copy.end, -1),
                _ => return false,
            }
            // Java's consumer waits for a leader with at least this epoch. One that the target has not reached is of another log.
            let leader = self.survey.closed.get(topic).and_then(|copy| copy.leaders.get(index as usize));
            if leader.is_none_or(|(_, epoch)| at.leader_epoch >= *epoch) {
                at.leader_epoch = -1;
            }
            present.get(name).and_then(|group| group.get(topic, index)) != Some(at)
        });
        drop(board);
        for (name, group) in &wanted {
            match groups::write_one(target, name, group) {
                Err(error) if error.is_retriable() => return Err(error).on_target(),
                result => results.push(result),
            }
        }
        self.clusters.go_on()?;
        self.mirror.refused.clear();
        for result in results {
            match result.on_target() {
                Err(Trouble::Final(failure)) => self.mirror.refused.extend(failure.sentence().map(str::to_owned)),
                other => other?,
            }
        }
        Ok(())
    }
}

/// The source's rules that are to be copied.
pub(super) fn rules_of(args: &MigrateArgs, source: &mut Cluster) -> Outcome<Rules> {
    let rules = rules::read(source).on_source()?;
    Ok(Rules { acls: rules.acls.filter(|_| !args.without_acls).map(fence::without_fence), ..rules })
}

/// Removes these offsets of a group; a share group loses all that it has in their topics.
fn remove(target: &mut Cluster, name: &str, group: &Group) -> Result<(), ClientError> {
    let check = |code| ClientError::check(code, None, || format!("cannot delete offsets of group '{name}'"));
    if group.is_share {
        let topics = group.topics.keys().map(|topic| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic)));
        let make = |_| DeleteShareGroupOffsetsRequest::default().with_group_id(GroupId(text(name))).with_topics(topics.clone().collect());
        return target.ask(&To::Coordinator(name.to_owned()), make, |answer| {
            answer.responses.iter().map(|topic| topic.error_code).chain([answer.error_code]).try_for_each(check)
        });
    }
    let partitions = group.topics.iter().flat_map(|(topic, offsets)| offsets.keys().map(|index| (topic.clone(), *index)));
    target.delete_committed(name, &Vec::from_iter(partitions))?.values().try_for_each(|code| check(code.code()))?;
    // An empty group that stays, because it has members or the user lacks the right, does no harm.
    if target.committed(name)?.is_empty() { target.delete_group(name).map(drop) } else { Ok(()) }
}
