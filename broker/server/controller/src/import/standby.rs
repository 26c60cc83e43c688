//! Decides the requests that make a cluster a standby, cut its logs, and open it.

use coreline_metadata::import::ImportRecord;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::standby::is_of_standby;
use coreline_metadata::{MetadataImage, PartitionImage, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, TopicId, TopicPartition};
use coreline_wire::message::import::{Closure, Purpose, Run};
use coreline_wire::message::site::{Origin, STANDBYS_MAX, Site, Watch};
use coreline_wire::message::standby::{Claim, Cut, Request, SOURCE, TOPIC, UNDELETED_NOTE, is_fallback};

use super::{Draft, Outcome, check_text, fenced, is_closed, refuse};
use crate::api::NewTopic;
use crate::decision::Env;
use crate::deletion;
use crate::standby_gate::refusal;

/// The purpose of a standby's copies. The source's producers go on with their ids after a switch.
const COPY: Purpose = Purpose::Import { retires_producers: false };
/// Only the last record of the standby's own topic counts, and space returns segment by segment.
const SEGMENT_BYTES: &str = "16777216";

/// Closes a topic that is undeleted on a standby.
pub(crate) fn undeleted(image: &MetadataImage, id: TopicId) -> Option<MetadataRecord> {
    let closure = Closure { purpose: COPY, note: UNDELETED_NOTE.to_owned(), ..image.standby()?.clone() };
    Some(MetadataRecord::Import(ImportRecord::Close(id, closure)))
}

impl Draft {
    /// Returns the run, and the topics for the answer.
    pub(super) fn standby(&mut self, request: &Request, env: &mut Env<'_>) -> Outcome<(Run, Vec<TopicId>)> {
        let (run, done) = match request {
            Request::Take { claim, source, note } => return self.take_all(*claim, source, note, env),
            Request::Open { run } => (run, self.open_all(*run, None)),
            Request::Promote { run, promotion } => {
                check_size(promotion.from.iter().map(String::len).sum::<usize>() + promotion.from.len())?;
                (run, self.open_all(*run, Some(Origin::Promoted(promotion.clone()))))
            }
            Request::Report { site, watch } => (&0, self.watch(*site, watch)),
            Request::Forget(address) => {
                let mut site = self.image.imports.site.clone();
                site.standbys.retain(|watch| address.as_ref().is_some_and(|address| *address != watch.address));
                self.remember(site);
                (&0, Ok(()))
            }
            Request::Cut { run, topic, cuts } => (run, self.cut(*run, *topic, cuts)),
            Request::Settle { run, offsets } => {
                self.check_import(Some(*run), &self.image.standby().map_or(SOURCE.to_owned(), |own| own.source.clone()))?;
                (run, self.bound(*run, offsets, ImportRecord::Settle))
            }
            Request::Fork { run, forks } => (run, self.bound(*run, forks, ImportRecord::Fork)),
            Request::Gaps { run, gaps } => (run, self.note_gaps(*run, gaps)),
            Request::Reinstate { run, topic, name, now_ms } => (run, self.reinstate(*run, *topic, name, *now_ms)),
            _ => return refuse(ErrorCode::InvalidRequest, "The broker that is asked answers this itself."),
        };
        done.map(|()| (*run, Vec::new()))
    }

    /// Only the run that has a standby imports into it. So a command that has missed the promotion closes no topic of the live site.
    pub(super) fn check_import(&self, run: Option<Run>, source: &str) -> Outcome<()> {
        match self.image.standby() {
            None if source.starts_with(SOURCE) => refuse(ErrorCode::ProducerFenced, "This cluster is no standby any more."),
            Some(own) if own.source != source => Err(refusal()),
            Some(own) if Some(own.run) != run => Err(fenced(own)),
            _ => Ok(()),
        }
    }

    fn take_all(&mut self, claim: Claim, source: &str, note: &str, env: &mut Env<'_>) -> Outcome<(Run, Vec<TopicId>)> {
        check_text(note)?;
        if !source.starts_with(SOURCE) || source.len() > SOURCE_BYTES_MAX {
            return refuse(ErrorCode::InvalidRequest, "This does not name the source of a standby.");
        }
        let image = self.image.clone();
        let topics = Vec::from_iter(image.topics_sorted().into_iter().filter(|topic| !topic.is_internal() && !topic.is_deleted()));
        match claim {
            Claim::Empty if topics.is_empty() => {}
            Claim::Run(run) if image.standby().is_some_and(|own| own.run == run) => {}
            Claim::Live { promotions, now_ms } if image.standby().is_none() && image.imports.site.promotions() == promotions => {
                self.add(ImportRecord::Locked(now_ms));
            }
            Claim::Empty | Claim::Run(_) | Claim::Live { .. } => {
                return refuse(ErrorCode::ProducerFenced, "The cluster has changed since the command looked.");
            }
            Claim::Lock { now_ms } => {
                self.add(ImportRecord::Locked(if image.standby().is_none() { now_ms } else { image.imports.standby.locked_ms }));
            }
        }
        self.remember(Site { standbys: Vec::new(), ..image.imports.site.clone() });
        let run = self.new_run();
        let closure = |purpose, note: &str| Closure { run, purpose, source: source.to_owned(), note: note.to_owned() };
        for topic in topics {
            match image.closure(topic.id) {
                Some(known) if is_of_standby(known) => self.close(topic.id, closure(known.purpose, &known.note)),
                Some(_) => return Err(is_closed(&image, topic)),
                None if &*topic.name == TOPIC => return refuse(ErrorCode::TopicAlreadyExists, format!("Delete topic '{TOPIC}' first.")),
                None => self.close(topic.id, closure(Purpose::Handover, "")),
            }
        }
        let own = match image.topic_id(TOPIC) {
            Some(id) => id,
            None => {
                let configs = vec![("segment.bytes".to_owned(), Some(SEGMENT_BYTES.to_owned()))];
                let topic = NewTopic { partitions: 1, configs, ..NewTopic::with_defaults(TOPIC) };
                self.create(&topic, Some(env.random.topic_id()), closure(COPY, note), env)?
            }
        };
        self.close(own, closure(COPY, note));
        self.raise_epochs(own, &[0]).map(|()| (run, vec![own]))
    }

    fn watch(&mut self, meant: Option<i64>, watch: &Watch) -> Outcome<()> {
        check_size(watch.address.len() + watch.hold.as_ref().map_or(0, String::len))?;
        if self.image.standby().is_none() && self.image.first_producer_id().map(|id| id.get()) == meant {
            let mut site = self.image.imports.site.clone();
            site.standbys.retain(|known| known.id != watch.id && known.address != watch.address);
            site.standbys.drain(..site.standbys.len().saturating_sub(STANDBYS_MAX - 1));
            site.standbys.push(watch.clone());
            self.remember(site);
        }
        Ok(())
    }

    fn remember(&mut self, site: Site) {
        if site != self.image.imports.site && self.image.has_level(feature::STANDBY, 1) {
            self.add(ImportRecord::Site(site));
        }
    }

    fn open_all(&mut self, run: Run, origin: Option<Origin>) -> Outcome<()> {
        let Some(own) = self.image.topic_id(TOPIC).filter(|_| self.image.standby().is_some()) else { return Ok(()) };
        self.held(run, own)?;
        // A site that was only locked is what it was. One with copies is newer than its count says.
        let has_copies =
            self.image.imports.closed.iter().any(|(id, closure)| *id != own && closure.purpose == COPY && closure.note != UNDELETED_NOTE);
        if let Some(origin) = origin.or(has_copies.then_some(Origin::Uncounted)) {
            self.remember(Site { origin, standbys: Vec::new() });
        }
        for id in Vec::from_iter(self.image.imports.closed.keys().copied()) {
            // A reborn topic has taken no batch, and some disk may still have its earlier life.
            match id == own || self.image.imports.reborn.contains_key(&id) {
                true => self.extend([MetadataRecord::RemoveTopic { id: id.0 }]),
                false => self.add(ImportRecord::Open(id)),
            }
        }
        Ok(())
    }

    fn cut(&mut self, run: Run, topic: TopicId, cuts: &[(i32, Cut)]) -> Outcome<()> {
        self.held_by_standby(run, topic)?;
        for &(partition, cut) in cuts {
            let id = TopicPartition { topic, partition };
            let fits = |now: &&PartitionImage| cut.offset >= 0 && (0..=now.leader_epoch.get()).contains(&cut.last_epoch);
            let Some(now) = self.image.partition(id).filter(fits).cloned() else {
                return refuse(ErrorCode::InvalidRequest, format!("Partition {partition} has no such records: {cut:?}."));
            };
            if self.image.tiers.of(id).is_some_and(|(_, entry)| entry.end.get() > cut.offset) {
                return refuse(ErrorCode::PolicyViolation, format!("Tiered storage has offset {} of partition {partition}.", cut.offset));
            }
            // The new epoch makes the followers compare their logs, and refuses an upload that is under way. For a replica that returns
            // when the cut is forgotten, this is an unclean election: it keeps what it loses.
            let unclean_epoch = now.unclean_epoch.max(LeaderEpoch::new(cut.last_epoch + 1));
            let (leader_epoch, partition_epoch) = (now.leader_epoch.next(), now.partition_epoch + 1);
            self.extend([MetadataRecord::partition_state(id, PartitionImage { leader_epoch, partition_epoch, unclean_epoch, ..now })]);
        }
        self.add(ImportRecord::Cut(topic, cuts.to_vec()));
        Ok(())
    }

    /// Only a deleted topic can get another name. Both steps are one entry, because a full disk may remove a deleted topic at any moment.
    fn reinstate(&mut self, run: Run, id: TopicId, name: &str, now_ms: i64) -> Outcome<()> {
        let closure = self.held(run, id)?.clone();
        match self.topic(id)? {
            topic if &*topic.name == name => return Ok(()),
            topic if is_fallback(&topic.name) && is_of_standby(&closure) => self.extend(deletion::delete(&self.image, topic, now_ms)),
            _ => return refuse(ErrorCode::InvalidRequest, "This topic is no fallback."),
        }
        self.extend(deletion::undelete(&self.image, id, name, Some(now_ms))?);
        self.close(id, closure);
        Ok(())
    }

    fn bound<T: Copy>(
        &mut self,
        run: Run,
        all: &[(TopicId, Vec<(i32, T)>)],
        record: impl Fn(TopicId, Vec<(i32, T)>) -> ImportRecord,
    ) -> Outcome<()> {
        for (topic, bounds) in all {
            self.held_by_standby(run, *topic)?;
            let known = self.topic(*topic)?;
            let bounds = bounds.iter().copied().filter(|(partition, _)| known.partition(*partition).is_some()).collect();
            self.add(record(*topic, bounds));
        }
        Ok(())
    }

    /// Any copy can bring a gap, also a restore.
    fn note_gaps(&mut self, run: Run, all: &[(TopicId, Vec<(i32, std::ops::Range<i64>)>)]) -> Outcome<()> {
        for (topic, gaps) in all {
            self.held(run, *topic)?;
            let known = self.topic(*topic)?;
            let gaps = gaps.iter().filter(|(partition, gap)| known.partition(*partition).is_some() && (0..gap.end).contains(&gap.start));
            self.add(ImportRecord::Gap(*topic, gaps.cloned().collect()));
        }
        Ok(())
    }

    fn held_by_standby(&self, run: Run, topic: TopicId) -> Outcome<()> {
        if is_of_standby(self.held(run, topic)?) { Ok(()) } else { refuse(ErrorCode::InvalidRequest, "This cluster is no standby.") }
    }
}

fn check_size(text_bytes: usize) -> Outcome<()> {
    if text_bytes <= SITE_TEXT_BYTES_MAX {
        Ok(())
    } else {
        refuse(ErrorCode::InvalidRequest, "The addresses of the other site are too long.")
    }
}

/// Each report stores the texts of all standbys again.
const SITE_TEXT_BYTES_MAX: usize = 16 << 10;
/// Every topic stores its source.
const SOURCE_BYTES_MAX: usize = 512;
