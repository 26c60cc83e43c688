//! Keeps the target's topic settings, group offsets, ACLs, quotas and group settings equal to the source's.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::{ClientError, Cluster, Partition};
use coreline_text::visible::harmless;
use coreline_wire::message::import::{ClosedTopic, Control, LogState, REQUEST_BYTES_MAX};

use super::bulletin::Carrier;
use super::memo::{self, Memo};
use super::migration::Migration;
use super::rule_sync::{Outlook, Wave};
use super::survey::Clusters;
use super::trouble::{OnSide, Outcome, Trouble};
use crate::groups::{self, Group, Groups};
use crate::rules::protection::Guard;
use crate::settings::{self, Defaults, Values};
use crate::tiering;

/// What is remembered between two rounds.
pub(super) struct Mirror {
    defaults: Defaults,
    /// See [`Wave::had_imports`].
    had_imports: bool,
    /// The differences between the rules of both clusters that were named in the last round.
    differences: BTreeSet<String>,
    pub(super) has_rights: bool,
    /// Why the target refused offsets in the last round.
    pub(super) refused: Vec<String>,
}

impl Mirror {
    pub(super) fn new(clusters: &mut Clusters, had_imports: bool) -> Outcome<Mirror> {
        Ok(Mirror {
            defaults: Defaults::of(&mut clusters.target).on_target()?,
            had_imports,
            differences: BTreeSet::new(),
            has_rights: Guard::read(&mut clusters.source).on_source()?.protection.is_enforced,
            refused: Vec::new(),
        })
    }
}

impl Migration<'_> {
    pub(super) fn sync_all(&mut self) -> Outcome<()> {
        self.sync_groups()?;
        self.sync_settings()?;
        self.sync_schemas(false)?;
        self.sync_rules(false)?;
        self.save_memos()
    }

    /// For each topic what it sets on the target.
    pub(super) fn settings_of(&mut self, topics: &[String]) -> Outcome<BTreeMap<String, Values>> {
        let mut all = BTreeMap::new();
        for (topic, settings) in settings::read(&mut self.clusters.source, topics).on_source()? {
            let fitted = tiering::fit(&mut self.mirror.defaults, &mut self.clusters.target, &settings, self.args.keep_local).on_target()?;
            fitted.unsupported.iter().for_each(|what| self.say_once(format!("not supported by the target: the topic setting {what}")));
            all.insert(topic, fitted.values);
        }
        Ok(all)
    }

    pub(super) fn sync_settings(&mut self) -> Outcome<()> {
        let (names, defaults) = (self.survey.names(), Defaults::of(&mut self.clusters.target).on_target()?);
        self.mirror.defaults.values = defaults.values;
        let wanted = self.settings_of(&names)?;
        for (topic, mut present) in settings::read(&mut self.clusters.target, &names).on_target()? {
            let Some(values) = wanted.get(&topic) else { continue };
            // Kafka has no such setting, so it is the operator's.
            present.topic.retain(|name, _| name != "durability.class" || values.contains_key(name));
            settings::apply(&mut self.clusters.target, &topic, &present.topic, values).on_target()?;
        }
        Ok(())
    }

    /// Names each change before it is made, and each difference that stays.
    pub(super) fn sync_rules(&mut self, is_opening: bool) -> Outcome<Outlook> {
        // Another command may have changed the ledger, opened topics or cancelled these.
        self.sync_topics()?;
        let wave = Wave { args: self.args, had_imports: self.mirror.had_imports, is_opening };
        let outlook = wave.sync(&mut self.clusters, &self.survey, |plan| {
            self.meter.end();
            plan.changes.iter().for_each(|change| note!("will {}", harmless(&change.to_string())));
        })?;
        // If the ledger is missing from now on, somebody has deleted it.
        self.mirror.had_imports |= self.survey.ledger.exists();
        let differences: BTreeSet<_> = outlook.differences().into_iter().collect();
        for difference in differences.difference(&self.mirror.differences) {
            self.meter.end();
            note!("{}", harmless(difference));
        }
        self.mirror.differences = differences;
        outlook.plan.unsupported.iter().for_each(|what| self.say_once(format!("not supported by the target: {what}")));
        Ok(outlook)
    }

    /// Writes the notes that are out of date, and lets the copy pass gaps where the note tells of its doubts.
    pub(super) fn save_memos(&mut self) -> Outcome<()> {
        let mut notes = Vec::new();
        let mut doubted = BTreeSet::new();
        let mut carrier = self.bulletin.carrier();
        // After a write that has failed, nobody knows what the note says.
        *carrier = None;
        let mut next_carrier = self.standby.as_ref().map(|upkeep| upkeep.carrier(self.mirror.has_rights));
        let mut board = self.copier.board();
        let (copied_ms, pulse) = board.look();
        for (name, copy) in self.survey.closed.iter().filter(|(name, _)| self.epochs.contains_key(*name)) {
            let mut tracks = Vec::from_iter(board.tracks.range_mut((name.clone(), 0)..(name.clone(), i32::MAX)).map(|(_, track)| track));
            let has_doubts = tracks.iter().any(|track| track.doubts > 0);
            // The listed note may come from a node that lags, so a new doubt is written whatever it says.
            let is_news = tracks.iter().any(|track| track.is_held_back());
            if has_doubts {
                doubted.insert(name);
            } else {
                tracks.iter_mut().for_each(|track| track.is_doubt_noted = false);
            }
            let (old, carries) = (Memo::of(copy), next_carrier.is_none() && !self.is_resting);
            let new = Memo {
                from: self.clusters.from.brokers.clone(),
                protection: memo::protection(&self.clusters.from),
                has_rights: self.mirror.has_rights,
                has_doubts: Some(has_doubts),
                rules: old.rules.clone(),
                is_gone: self.survey.gone.contains(name),
                is_running: !self.is_resting,
                copied_ms: Some(copied_ms),
                pulse: carries.then(|| pulse.clone()),
                ..Memo::default()
            };
            // Time that passes is the bulletin's business. A note that promises too much is not.
            let aged = Memo {
                copied_ms: old.copied_ms.max(new.copied_ms),
                pulse: if carries { new.pulse.clone() } else { old.pulse.clone() },
                ..old
            };
            notes.extend((is_news || self.is_resting || new != aged).then(|| (copy.id, new.note())));
            if carries {
                next_carrier = Some(Carrier { run: self.run, topic: copy.id, memo: new });
            }
        }
        drop(board);
        let longest = notes.iter().map(|(_, note)| note.len()).max().unwrap_or(1);
        for some in notes.chunks((REQUEST_BYTES_MAX / 8 / longest).max(1)) {
            self.clusters.target.import_control(&Control::Note { run: self.run, notes: some.to_vec() }).on_target()?;
        }
        *carrier = next_carrier;
        drop(carrier);
        for (partition, track) in self.copier.board().tracks.iter_mut().filter(|(_, track)| track.doubts > 0) {
            track.is_doubt_noted |= doubted.contains(&partition.0);
        }
        if self.standby.is_none() {
            self.note_gone();
        }
        Ok(())
    }

    /// For `--source-lost`, marks the copies whose topics were gone before this command began. They still obey an earlier run.
    fn note_gone(&mut self) {
        for copy in self.survey.gone.iter().filter(|name| !self.epochs.contains_key(*name)).filter_map(|name| self.survey.closed.get(name))
        {
            let old = Memo::of(copy);
            if !old.is_gone {
                let notes = vec![(copy.id, Memo { is_gone: true, ..old }.note())];
                // The copy may just have been cancelled. If not, the next round tries again.
                let _ = self.clusters.target.import_control(&Control::Note { run: copy.state.run, notes });
            }
        }
    }

    pub(super) fn source_groups(&mut self) -> Outcome<Groups> {
        groups::read(&mut self.clusters.source, |topic| self.survey.copies(topic)).on_source()
    }

    pub(super) fn sync_groups(&mut self) -> Outcome<()> {
        let wanted = self.source_groups()?;
        self.write_groups(wanted, false)
    }

    pub(super) fn write_groups(&mut self, wanted: Groups, is_complete: bool) -> Outcome<()> {
        let logs = self.copier.board().tracks.iter().map(|(partition, track)| (partition.clone(), track.copy)).collect();
        let mut copies = self.survey.closed.clone();
        copies.retain(|name, _| self.survey.copies(name));
        let refused = set_groups(&mut self.clusters.target, wanted, &copies, &logs, is_complete);
        self.clusters.go_on()?;
        self.mirror.refused = refused?;
        Ok(())
    }
}

/// The logs of the copies, as far as they are known.
pub(super) type Logs = BTreeMap<Partition, Option<LogState>>;

/// Makes these the offsets of all groups in the copies, and returns why the target has refused any. Until the copy `is_complete`, a group
/// that is ahead of it stands at its end. So a lost source leaves no offset out of range.
pub(super) fn set_groups(
    target: &mut Cluster,
    mut wanted: Groups,
    copies: &BTreeMap<String, ClosedTopic>,
    logs: &Logs,
    is_complete: bool,
) -> Outcome<Vec<String>> {
    let mut present = groups::stored(target, |topic| copies.contains_key(topic)).on_target()?;
    let mut outdated = present.clone();
    groups::retain(&mut outdated, |name, topic, index, _| {
        wanted.get(name).is_none_or(|group| group.is_share != present[name].is_share || group.get(topic, index).is_none())
    });
    let mut results = Vec::from_iter(outdated.iter().map(|(name, group)| remove(target, name, group)));
    present.retain(|name, _| !outdated.contains_key(name));
    groups::retain(&mut wanted, |name, topic, index, at| {
        let Some(&log) = logs.get(&(topic.to_owned(), index)) else { return false };
        match log {
            _ if is_complete => {}
            Some(copy) if at.offset <= copy.end => {}
            // A standby that has been live may have an offset from beyond the end.
            Some(copy) if copy.end > 0 || present.get(name).is_some_and(|group| group.get(topic, index).is_some()) => {
                (at.offset, at.leader_epoch) = (copy.end, -1)
            }
            _ => return false,
        }
        if !is_complete {
            at.finished.cut_at(log.map_or(0, |copy| copy.end));
        }
        // Java's consumer waits for a leader with at least this epoch. One that the target has not reached is of another log.
        let leader = copies.get(topic).and_then(|copy| copy.leaders.get(index as usize));
        if leader.is_none_or(|(_, epoch)| at.leader_epoch >= *epoch) {
            at.leader_epoch = -1;
        }
        present.get(name).and_then(|group| group.get(topic, index)).is_none_or(|stored| !at.is_stored_as(stored))
    });
    for (name, group) in &wanted {
        match groups::write_one(target, name, group) {
            Err(error) if error.is_retriable() => return Err(error).on_target(),
            result => results.push(result),
        }
    }
    let mut refused = Vec::new();
    for result in results {
        match result.on_target() {
            Err(Trouble::Final(failure)) => refused.extend(failure.sentence().map(str::to_owned)),
            other => other?,
        }
    }
    Ok(refused)
}

/// Removes these offsets of a group; a share group loses all that it has in their topics.
fn remove(target: &mut Cluster, name: &str, group: &Group) -> Result<(), ClientError> {
    let check = |code| ClientError::check(code, None, || format!("cannot delete offsets of group '{name}'"));
    let partitions = Vec::from_iter(group.topics.iter().flat_map(|(topic, offsets)| offsets.keys().map(|index| (topic.clone(), *index))));
    let codes = if group.is_share { target.delete_share_offsets(name, &partitions) } else { target.delete_committed(name, &partitions) };
    codes?.values().try_for_each(|code| check(code.code()))?;
    // An empty group that stays, because it has members or the user lacks the right, does no harm.
    if target.positions(name, group.is_share)?.is_empty() { target.delete_group(name).map(drop) } else { Ok(()) }
}
