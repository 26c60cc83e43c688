//! Keeps the target's topic settings, group offsets, ACLs, quotas and group settings equal to the source's.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::{Cluster, Partition};
use coreline_text::visible::harmless;
use coreline_wire::message::import::{ClosedTopic, Control, LogState, REQUEST_BYTES_MAX};

use super::inheritance::REMEDY;
use super::migration::Migration;
use super::rule_sync::{Outlook, Wave};
use crate::copy::bulletin::Carrier;
use crate::copy::clusters::Clusters;
use crate::copy::memo::{self, Memo};
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups::{self, Group, Groups};
use crate::rules::protection::Guard;
use crate::settings::{self, DURABILITY, Defaults, Fitted};
use crate::{some_of, tiering};

/// What is remembered between two rounds.
pub(crate) struct Mirror {
    pub(super) defaults: Defaults,
    /// Why these topics would keep less on the target than they do on the source.
    lacking: BTreeMap<String, String>,
    /// See [`Wave::had_imports`].
    had_imports: bool,
    /// The differences between the rules of both clusters that were named in the last round.
    differences: BTreeSet<String>,
    pub(crate) has_rights: bool,
    /// Why the target refused offsets in the last round.
    pub(crate) refused: Vec<String>,
    /// The offsets that the target has after the last round, for a caller who knows that nobody else changes them.
    pub(crate) written: Option<Groups>,
}

impl Mirror {
    pub(crate) fn new(clusters: &mut Clusters, had_imports: bool) -> Outcome<Mirror> {
        let mut defaults = Defaults::of(&mut clusters.target).on_target()?;
        defaults.is_standby = clusters.is_standby;
        Ok(Mirror {
            defaults,
            lacking: BTreeMap::new(),
            had_imports,
            differences: BTreeSet::new(),
            has_rights: Guard::read(&mut clusters.source).on_source()?.protection.is_enforced,
            refused: Vec::new(),
            written: None,
        })
    }
}

impl Migration<'_> {
    pub(crate) fn sync_all(&mut self) -> Outcome<()> {
        self.sync_groups()?;
        self.sync_settings(&self.survey.names())?;
        self.sync_schemas(false)?;
        self.sync_rules(false)?;
        self.save_memos()
    }

    /// For each topic what it sets on the target.
    pub(crate) fn settings_of(&mut self, topics: &[String]) -> Outcome<BTreeMap<String, Fitted>> {
        let mut all = BTreeMap::new();
        for (topic, settings) in settings::read(&mut self.clusters.source, topics).on_source()? {
            let mut fitted =
                tiering::fit(&mut self.mirror.defaults, &mut self.clusters.target, &settings, self.args.keep_local).on_target()?;
            fitted.unsupported.iter().for_each(|what| self.say_once(format!("not supported by the target: the topic setting {what}")));
            fitted.pin(|_| self.args.pin_retention);
            all.insert(topic, fitted);
        }
        Ok(all)
    }

    /// A topic whose change is refused holds up no other.
    pub(crate) fn sync_settings(&mut self, names: &[String]) -> Outcome<()> {
        self.write_settings(names)?;
        if self.clusters.is_standby || self.shortfall().is_none() {
            return Ok(());
        }
        self.bring_defaults().and_then(|()| self.write_settings(names))
    }

    fn write_settings(&mut self, names: &[String]) -> Outcome<()> {
        self.mirror.defaults.renew(&mut self.clusters.target).on_target()?;
        let (mut wanted, mut due, is_standby) = (self.settings_of(names)?, Vec::new(), self.clusters.is_standby);
        self.mirror.lacking.retain(|name, _| self.survey.copies(name) && !wanted.contains_key(name));
        for (topic, mut present) in settings::read(&mut self.clusters.target, names).on_target()? {
            let Some(mut fitted) = wanted.remove(&topic) else { continue };
            // An earlier command may have pinned it. On a standby that is no remedy, but it stays until the defaults have followed.
            fitted.pin(|name| !is_standby && present.topic.contains_key(name));
            self.mirror.lacking.extend(fitted.shortfall(&self.mirror.defaults.values).map(|why| (topic.clone(), why)));
            fitted.pin(|name| present.topic.contains_key(name));
            // Kafka has no such setting, so it is the operator's.
            present.topic.retain(|name, _| name != DURABILITY || fitted.values.contains_key(name) || is_standby && fitted.is_of_coreline);
            due.push((topic, present.topic, fitted.values));
        }
        settings::apply_each(&mut self.clusters.target, due).on_target()
    }

    /// Names the topics that would keep less on the target than they do on the source.
    pub(crate) fn shortfall(&self) -> Option<String> {
        let (names, whys): (Vec<_>, Vec<_>) = self.mirror.lacking.iter().filter(|(name, _)| self.survey.copies(name)).unzip();
        let remedy = if self.clusters.is_standby { "give the standby's nodes the source's value" } else { REMEDY };
        whys.first().map(|why| format!("the copies of {} would keep less, because {why}; {remedy}", some_of(&names)))
    }

    /// Names each change before it is made, and each difference that stays.
    pub(crate) fn sync_rules(&mut self, is_opening: bool) -> Outcome<Outlook> {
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
    pub(crate) fn save_memos(&mut self) -> Outcome<()> {
        let mut notes = Vec::new();
        let mut doubted = BTreeSet::new();
        let mut carrier = self.bulletin.carrier();
        // After a write that has failed, nobody knows what the note of a copy says.
        carrier.take_if(|carrier| carrier.memo.standby.is_none());
        let mut next_carrier = None;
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
            let (old, carries) = (Memo::of(copy), carrier.is_none() && next_carrier.is_none() && !self.is_resting);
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
        *carrier = carrier.take().or(next_carrier);
        drop(carrier);
        for (partition, track) in self.copier.board().tracks.iter_mut().filter(|(_, track)| track.doubts > 0) {
            track.is_doubt_noted |= doubted.contains(&partition.0);
        }
        self.note_gone();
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

    pub(crate) fn source_groups(&mut self) -> Outcome<Groups> {
        groups::read(&mut self.clusters.source, |topic| self.survey.copies(topic)).on_source()
    }

    pub(crate) fn sync_groups(&mut self) -> Outcome<()> {
        let wanted = self.source_groups()?;
        self.write_groups(wanted, false)
    }

    pub(crate) fn write_groups(&mut self, wanted: Groups, is_complete: bool) -> Outcome<()> {
        self.write_groups_over(None, wanted, is_complete)
    }

    /// `present` spares reading the target's offsets.
    pub(crate) fn write_groups_over(&mut self, present: Option<Groups>, wanted: Groups, is_complete: bool) -> Outcome<()> {
        let logs = self.copier.board().tracks.iter().map(|(partition, track)| (partition.clone(), track.copy)).collect();
        let mut copies = self.survey.closed.clone();
        copies.retain(|name, _| self.survey.copies(name));
        let outcome = set_groups(&mut self.clusters.target, (present, wanted), &copies, &logs, is_complete);
        self.clusters.go_on()?;
        let (written, refused) = outcome?;
        (self.mirror.written, self.mirror.refused) = (refused.is_empty().then_some(written), refused);
        Ok(())
    }
}

/// The logs of the copies, as far as they are known.
pub(crate) type Logs = BTreeMap<Partition, Option<LogState>>;

/// Makes these the offsets of all groups in the copies. Returns what the target has then, and why it has refused any. Until the copy
/// `is_complete`, a group that is ahead of it stands at its end. So a lost source leaves no offset out of range.
pub(crate) fn set_groups(
    target: &mut Cluster,
    (present, mut wanted): (Option<Groups>, Groups),
    copies: &BTreeMap<String, ClosedTopic>,
    logs: &Logs,
    is_complete: bool,
) -> Outcome<(Groups, Vec<String>)> {
    let mut present = present.map_or_else(|| groups::stored(target, |topic| copies.contains_key(topic)), Ok).on_target()?;
    let mut outdated = present.clone();
    groups::retain(&mut outdated, |name, topic, index, _| {
        wanted.get(name).is_none_or(|group| group.is_share != present[name].is_share || group.get(topic, index).is_none())
    });
    let mut results = groups::remove_all(target, &outdated);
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
    results.extend(groups::write_all(target, &wanted));
    for (name, group) in wanted {
        let stored = present.entry(name).or_insert_with(|| Group { is_share: group.is_share, ..Group::default() });
        group.topics.into_iter().for_each(|(topic, offsets)| stored.topics.entry(topic).or_default().extend(offsets));
    }
    let mut refused = Vec::new();
    for result in results {
        match result.on_target() {
            Err(Trouble::Final(failure)) => refused.extend(failure.sentence().map(str::to_owned)),
            other => other?,
        }
    }
    Ok((present, refused))
}
