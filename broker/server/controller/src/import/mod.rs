//! Decides ImportControl: closes topics for an import or a shrink, and opens or deletes them again.
//!
//! `coreline_wire::message::import` has the meaning of each request. It is decided on a draft of the image, and stands or falls as a whole.

pub(crate) mod standby;

use coreline_metadata::config::promise::Promise;
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::import::{ImportRecord, hidden_name};
use coreline_metadata::planted::planted;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay;
use coreline_metadata::{MetadataDelta, MetadataImage, PartitionImage, TopicImage, feature, life};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition};
use coreline_wire::message::import::{
    self, ALL_TEXT_BYTES_MAX, Begin, ClosedTopic, Closure, Control, Imports, Producers, Purpose, Run, TEXT_BYTES_MAX,
};
use coreline_wire::message::standby::TOPIC;

use super::decision::{Decision, Env};
use super::topic::{self, Taken};
use super::{partitions, placement, producer_id, standby_gate};
use crate::api::{ApiError, NewPartitions, NewTopic};

/// A partition's leader epoch is put this far above its source's, and again when half of that is used up. Clients stop at a lower one.
const EPOCHS_AHEAD: i32 = 1_000;

type Outcome<T> = Result<T, ApiError>;

/// Decides one request.
pub(super) fn decide(image: &MetadataImage, control: &Control, env: &mut Env<'_>) -> Decision<Outcome<Imports>> {
    let mut draft = Draft { image: image.clone(), records: Vec::new(), taken: Taken::default() };
    let answer = draft.take(control, env).and_then(|(run, ids)| {
        let text_bytes: usize = draft.image.imports.closed.values().map(|closure| closure.source.len() + closure.note.len()).sum();
        if text_bytes > ALL_TEXT_BYTES_MAX {
            return refuse(ErrorCode::PolicyViolation, "The sources and notes of all locked topics would exceed 16 MiB.");
        }
        Ok(describe(&draft.image, run, &ids))
    });
    let only_validates = matches!(control, Control::Begin(Begin { validate_only: true, .. }) | Control::Shrink { validate_only: true, .. });
    let records = if answer.is_ok() && !only_validates { draft.records } else { Vec::new() };
    placement::with_absent_eligible(image, Decision { records, answer })
}

/// Lets reborn topics take batches. All nodes have cleared away their earlier lives.
pub(super) fn emptied(image: &MetadataImage, topics: &[(TopicId, u64)]) -> Vec<MetadataRecord> {
    let current = topics.iter().filter(|(id, since)| image.imports.reborn.get(id) == Some(since));
    current.map(|(id, _)| MetadataRecord::Import(ImportRecord::Reborn(*id, None))).collect()
}

/// The same, and notes their lives. Not if a node has joined or restarted since it was asked: its directories may lack the stamp, and would
/// then count as old copies.
pub(super) fn stamped(image: &MetadataImage, topics: &[(TopicId, u64)], nodes: &[(BrokerId, i64)]) -> Vec<MetadataRecord> {
    let mut records = emptied(image, topics);
    if image.brokers().all(|broker| nodes.contains(&(broker.id, broker.epoch))) {
        let current = topics.iter().filter(|(id, since)| image.imports.reborn.get(id) == Some(since));
        records.extend(life::forget_ended(image));
        records.extend(current.map(|(id, since)| life::note(*id, *since)));
    }
    records
}

/// The answer that names these closed topics.
pub fn describe(image: &MetadataImage, run: Run, ids: &[TopicId]) -> Imports {
    let closed = |id: &TopicId| {
        let (topic, state) = (image.topic(*id)?, image.closure(*id)?.clone());
        let leaders = topic.partitions.iter().map(|partition| (partition.leader.get(), partition.leader_epoch.get())).collect();
        Some(ClosedTopic { name: topic.name.to_string(), id: *id, leaders, state })
    };
    Imports { run, topics: ids.iter().filter_map(closed).collect(), first_producer_id: image.first_producer_id().map(ProducerId::get) }
}

/// The error while older nodes may be in the cluster.
pub fn check_feature(image: &MetadataImage, control: &Control) -> Outcome<()> {
    if matches!(control, Control::Begin(Begin { producers: Producers::Renew { .. }, .. })) {
        return producer_id::check_level(image);
    }
    if matches!(control, Control::Standby(_)) && !image.has_level(feature::SAFETY, 1) {
        let why = "A standby needs the feature safety.version, which comes on once every node is upgraded and running.";
        return refuse(ErrorCode::UnsupportedVersion, why);
    }
    if matches!(control, Control::Standby(request) if request.needs_feature()) && !image.has_level(feature::STANDBY, 1) {
        return refuse(
            ErrorCode::UnsupportedVersion,
            "This needs the feature standby.version, which comes on once every node is upgraded.",
        );
    }
    let why = "This needs the feature coreline.version, which comes on once every node is upgraded and running.";
    if image.has_level(feature::CORELINE, 1) { Ok(()) } else { refuse(ErrorCode::UnsupportedVersion, why) }
}

/// The error for a change that has to wait until a topic is open again.
pub(super) fn is_closed(image: &MetadataImage, topic: &TopicImage) -> ApiError {
    let name = image.public_name(topic);
    let why = match image.shrink_of(topic.id) {
        Some(_) => format!("Topic '{name}' is being shrunk: finish that, or run `coreline topic shrink {name} --cancel`."),
        None if image.standby().is_some() => return standby_gate::refusal(),
        None => format!("Topic '{name}' is being imported from {}.", image.closure(topic.id).map_or("", |closure| &closure.source)),
    };
    ApiError::new(ErrorCode::PolicyViolation, why)
}

/// The records of a request so far, and the image after them.
struct Draft {
    image: MetadataImage,
    records: Vec<MetadataRecord>,
    taken: Taken,
}

impl Draft {
    /// Returns the run, and the topics for the answer.
    fn take(&mut self, control: &Control, env: &mut Env<'_>) -> Outcome<(Run, Vec<TopicId>)> {
        check_feature(&self.image, control)?;
        let (run, done) = match control {
            Control::List => return Ok((0, self.image.imports.closed.keys().copied().collect())),
            Control::PauseCommits { .. } | Control::ResumeCommits { .. } => {
                return Err(ApiError::new(ErrorCode::InvalidRequest, "Each broker pauses its own commits."));
            }
            Control::Standby(request) => return self.standby(request, env),
            Control::Begin(begin) => return self.begin(begin, env),
            Control::Shrink { topic, partitions, .. } => return self.shrink(topic, *partitions, env),
            Control::Promote { run, topics } => (run, topics.iter().try_for_each(|id| self.promote(*run, *id))),
            Control::Cancel { run, topics } => (run, topics.iter().try_for_each(|id| self.cancel(*run, *id))),
            Control::Exchange { run, successor } => (run, self.exchange(*run, *successor)),
            Control::Note { run, notes } => (run, notes.iter().try_for_each(|(id, note)| self.note(*run, *id, note))),
        };
        done.map(|()| (*run, Vec::new()))
    }

    fn begin(&mut self, begin: &Begin, env: &mut Env<'_>) -> Outcome<(Run, Vec<TopicId>)> {
        check_text(&begin.source)?;
        self.check_import(begin.run, &begin.source)?;
        if begin.source.len().saturating_mul(begin.topics.len()) > ALL_TEXT_BYTES_MAX {
            return refuse(ErrorCode::PolicyViolation, "The name of the source is too long for so many topics.");
        }
        let run = match begin.run {
            None => self.new_run(),
            Some(run) if (1..=self.image.imports.last_run).contains(&run) => run,
            Some(run) => return refuse(ErrorCode::InvalidRequest, format!("This cluster has had no run {run}.")),
        };
        let present = |name: &str| self.image.topic_by_name(name).map_or(0, |topic| topic.partitions.len());
        let added: usize = begin.topics.iter().map(|new| new.leader_epochs.len().saturating_sub(present(&new.name))).sum();
        if added > env.limits.partitions_per_request_max {
            return Err(topic::too_many_partitions());
        }
        if let Some(first) = producer_id::range_for(&self.image, begin, env.random)? {
            self.add(ImportRecord::OwnProducersFrom(first));
        }
        let purpose = Purpose::Import { retires_producers: begin.producers == Producers::Retire };
        let closure = Closure { run, purpose, source: begin.source.clone(), note: String::new() };
        let ids = begin.topics.iter().map(|new| {
            let named = |error: ApiError| ApiError::new(error.code, format!("topic '{}': {}", new.name, error.message.unwrap_or_default()));
            self.begin_topic(new, &closure, env).map_err(named)
        });
        Ok((run, ids.collect::<Outcome<_>>()?))
    }

    fn begin_topic(&mut self, new: &import::NewTopic, closure: &Closure, env: &mut Env<'_>) -> Outcome<TopicId> {
        let partitions = i32::try_from(new.leader_epochs.len()).map_err(|_| topic::too_many_partitions())?;
        if !coreline_metadata::standby::is_of_standby(closure) {
            topic::check_not_of_standby(&new.name)?;
        }
        let exists = |why: String| refuse(ErrorCode::TopicAlreadyExists, why);
        let id = match self.image.topic_id(&new.name).map(|id| (id, self.image.closure(id).cloned())) {
            _ if is_internal_topic(&new.name) => return refuse(ErrorCode::InvalidTopicException, "It is internal."),
            None => {
                let configs = new.settings.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
                let topic = NewTopic { partitions, replication_factor: new.replicas, configs, ..NewTopic::with_defaults(&new.name) };
                self.create(&topic, new.id, closure.clone(), env)?
            }
            Some((_, None)) => return exists("It exists already, and is open to clients.".into()),
            Some((_, Some(known))) if known.source != closure.source || ![closure.purpose, Purpose::Handover].contains(&known.purpose) => {
                return exists(format!("Another import has it, from {}.", known.source));
            }
            Some((id, _)) if new.id.is_some_and(|wanted| wanted != id) => return exists(format!("Its import has begun with the id {id}.")),
            Some((_, Some(known))) if known.run > closure.run => return Err(fenced(&known)),
            Some((id, Some(known))) => {
                self.close(id, Closure { run: closure.run, purpose: closure.purpose, ..known });
                id
            }
        };
        if self.topic(id)?.partitions.len() < new.leader_epochs.len() {
            let more = NewPartitions { name: new.name.clone(), count: partitions, assignments: None };
            let records = partitions::grow(&self.image, &more, 0, self.taken.nodes(&self.image, &env.limits.room), env.limits)?;
            self.extend(records);
        }
        self.raise_epochs(id, &new.leader_epochs).map(|()| id)
    }

    fn create(&mut self, new: &NewTopic, id: Option<TopicId>, closure: Closure, env: &mut Env<'_>) -> Outcome<TopicId> {
        // The copy takes the place of a deleted topic with its id.
        if let Some(deleted) = id.and_then(|id| self.image.deleted_topic(id)).cloned() {
            self.extend(super::deletion::purge(&self.image, &deleted));
        }
        if let Some(other) = id.and_then(|id| self.image.topic_name(id)) {
            return refuse(ErrorCode::TopicAlreadyExists, format!("Topic '{other}' has its id."));
        }
        if id.is_some_and(|id| u128::from_be_bytes(id.0) <= 1) {
            return refuse(ErrorCode::InvalidRequest, "Its id is reserved.");
        }
        let is_reborn = id.is_some_and(|id| self.image.may_have_had(id)) && !planted!(OldLogsKept);
        let (created, records) = topic::create_topic(&self.image, new, id, &mut self.taken, env)?;
        // The image counts them from now on.
        self.taken.partitions = 0;
        self.extend(records);
        self.close(created.id, closure);
        if is_reborn {
            self.add(ImportRecord::Reborn(created.id, Some(self.image.position.index)));
        }
        Ok(created.id)
    }

    fn raise_epochs(&mut self, topic: TopicId, of_source: &[i32]) -> Outcome<()> {
        if let Some(epoch) = of_source.iter().find(|epoch| !(-1..i32::MAX / 2).contains(*epoch)) {
            return refuse(ErrorCode::InvalidRequest, format!("Leader epoch {epoch} is out of range."));
        }
        let mut records = Vec::new();
        for ((partition, now), source) in (0..).zip(&self.topic(topic)?.partitions).zip(of_source) {
            if now.leader_epoch.get() < source + EPOCHS_AHEAD / 2 && !planted!(EpochNotRaised) {
                let (leader_epoch, partition_epoch) = (LeaderEpoch::new(source + EPOCHS_AHEAD), now.partition_epoch + 1);
                let state = PartitionImage { leader_epoch, partition_epoch, ..now.clone() };
                records.push(MetadataRecord::partition_state(TopicPartition { topic, partition }, state));
            }
        }
        self.extend(records);
        Ok(())
    }

    fn shrink(&mut self, name: &str, partitions: i32, env: &mut Env<'_>) -> Outcome<(Run, Vec<TopicId>)> {
        let Some(topic) = self.image.topic_by_name(name).filter(|topic| !self.image.is_hidden(topic)).cloned() else {
            return refuse(ErrorCode::InvalidTopicException, format!("Topic '{name}' does not exist."));
        };
        let run = self.new_run();
        let (old, successor) = match self.image.shrink_of(topic.id) {
            Some(pair) => pair,
            None if self.image.closure(topic.id).is_some() => return Err(is_closed(&self.image, &topic)),
            None => (topic.id, self.create_successor(&topic, partitions, run, env)?),
        };
        let count = self.topic(successor)?.partitions.len();
        if usize::try_from(partitions) != Ok(count) {
            return refuse(ErrorCode::InvalidPartitions, format!("Topic '{name}' is being shrunk to {count} already."));
        }
        for id in [old, successor] {
            if let Some(known) = self.image.closure(id).cloned() {
                self.close(id, Closure { run, ..known });
            }
        }
        let highest = self.topic(old)?.partitions.iter().map(|partition| partition.leader_epoch.get()).max().unwrap_or(0);
        self.raise_epochs(successor, &vec![highest; count]).map(|()| (run, vec![old, successor]))
    }

    /// The successor has the settings of the old topic, and the replicas of the partitions that stay.
    fn create_successor(&mut self, old: &TopicImage, partitions: i32, run: Run, env: &mut Env<'_>) -> Outcome<TopicId> {
        let (name, has) = (&old.name, old.partitions.len());
        if old.is_internal() {
            return refuse(ErrorCode::InvalidTopicException, format!("Topic '{name}' is internal and keeps its partitions."));
        }
        if self.image.tiers.topics.contains_key(&old.id) {
            return refuse(ErrorCode::PolicyViolation, format!("Topic '{name}' has records in tiered storage and cannot shrink."));
        }
        if !usize::try_from(partitions).is_ok_and(|count| (1..has).contains(&count)) {
            return refuse(
                ErrorCode::InvalidPartitions,
                format!("Topic '{name}' has {has} partition(s) and cannot shrink to {partitions}."),
            );
        }
        if old.partitions.iter().any(|partition| partition.is_moving() || !partition.planned.is_empty()) {
            return refuse(
                ErrorCode::ReassignmentInProgress,
                format!("Replicas of '{name}' are moving; `coreline cluster move` lists them."),
            );
        }
        if let Some(index) = old.partitions.iter().position(|partition| partition.leader.get() < 0) {
            return refuse(ErrorCode::LeaderNotAvailable, format!("Partition {index} of '{name}' has no leader."));
        }
        let settings = self.image.topic_config(name).into_iter().flat_map(|settings| settings.iter());
        let new = NewTopic {
            assignments: (0..partitions).zip(&old.partitions).map(|(index, partition)| (index, partition.replicas.to_vec())).collect(),
            configs: settings.map(|(key, value)| (key.to_string(), Some(value.to_string()))).collect(),
            ..NewTopic::with_defaults(&hidden_name(old.id))
        };
        let closure = |purpose| Closure { run, purpose, source: format!("a shrink of '{name}'"), note: String::new() };
        let successor = self.create(&new, None, closure(Purpose::ShrinkFrom(old.id)), env)?;
        self.close(old.id, closure(Purpose::ShrinkTo(successor)));
        Ok(successor)
    }

    fn exchange(&mut self, run: Run, successor: TopicId) -> Outcome<()> {
        let Purpose::ShrinkFrom(old) = self.held(run, successor)?.purpose else { return Err(out_of_turn()) };
        let (hidden, public) = (self.topic(successor)?, self.topic(old)?);
        if !self.image.is_hidden(hidden) {
            return Ok(());
        }
        // The successor's eligible replicas were chosen under its own settings.
        if self.image.is_cluster() && Promise::of(&self.image, &hidden.name) != Promise::of(&self.image, &public.name) {
            let why = "The topic's settings for durability have changed during the shrink: change them back, or cancel it and begin again.";
            return refuse(ErrorCode::PolicyViolation, why);
        }
        self.add(ImportRecord::Exchange(old, successor));
        Ok(())
    }

    fn promote(&mut self, run: Run, id: TopicId) -> Outcome<()> {
        let topic = self.topic(id)?;
        if self.image.closure(id).is_none() {
            return Ok(());
        }
        let is_old = matches!(self.held(run, id)?.purpose, Purpose::ShrinkTo(_));
        if is_old || self.image.standby().is_some() || self.image.is_hidden(topic) || self.image.imports.reborn.contains_key(&id) {
            return Err(out_of_turn());
        }
        self.add(ImportRecord::Open(id));
        Ok(())
    }

    fn cancel(&mut self, run: Run, id: TopicId) -> Outcome<()> {
        let Some(topic) = self.image.live_topic(id) else { return Ok(()) };
        match self.held(run, id)?.purpose {
            _ if self.image.standby().is_some() && &*topic.name == TOPIC => return Err(standby_gate::refusal()),
            Purpose::Import { .. } | Purpose::Handover => self.extend([MetadataRecord::RemoveTopic { id: id.0 }]),
            Purpose::ShrinkFrom(old) if self.image.is_hidden(topic) => self.add(ImportRecord::Open(old)),
            Purpose::ShrinkFrom(_) => {
                return refuse(ErrorCode::PolicyViolation, "The topic has its new partitions already, so the shrink can only be finished.");
            }
            Purpose::ShrinkTo(_) => return Err(out_of_turn()),
        }
        Ok(())
    }

    fn note(&mut self, run: Run, id: TopicId, note: &str) -> Outcome<()> {
        check_text(note)?;
        let closure = Closure { note: note.to_owned(), ..self.held(run, id)?.clone() };
        self.close(id, closure);
        Ok(())
    }

    /// The closure of a topic, if it obeys this run.
    fn held(&self, run: Run, id: TopicId) -> Outcome<&Closure> {
        match self.image.closure(id) {
            Some(closure) if closure.run == run => Ok(closure),
            Some(closure) => Err(fenced(closure)),
            None => refuse(ErrorCode::ProducerFenced, format!("Topic '{}' is open to clients.", self.topic(id)?.name)),
        }
    }

    fn topic(&self, id: TopicId) -> Outcome<&TopicImage> {
        let gone = || ApiError::new(ErrorCode::ProducerFenced, format!("The topic with the id {id} was deleted, or its import cancelled."));
        self.image.live_topic(id).map(|topic| &**topic).ok_or_else(gone)
    }

    fn new_run(&mut self) -> Run {
        self.add(ImportRecord::Run(self.image.imports.last_run + 1));
        self.image.imports.last_run
    }

    fn close(&mut self, id: TopicId, closure: Closure) {
        if self.image.closure(id) != Some(&closure) {
            self.add(ImportRecord::Close(id, closure));
        }
    }

    fn add(&mut self, record: ImportRecord) {
        self.extend([MetadataRecord::Import(record)]);
    }

    fn extend(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        for record in records {
            replay(&mut self.image, &mut MetadataDelta::default(), &record);
            self.records.push(record);
        }
    }
}

fn check_text(text: &str) -> Outcome<()> {
    let why = || format!("A text of {} bytes exceeds the limit of {TEXT_BYTES_MAX}.", text.len());
    if text.len() <= TEXT_BYTES_MAX { Ok(()) } else { refuse(ErrorCode::InvalidRequest, why()) }
}

fn fenced(closure: &Closure) -> ApiError {
    ApiError::new(ErrorCode::ProducerFenced, format!("Another command has taken the topic over, as run {}.", closure.run))
}

fn out_of_turn() -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, "The topic is not at the step of an import or a shrink that this request needs.")
}

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Outcome<T> {
    Err(ApiError::new(code, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ControllerRequest;
    use crate::testing::World;

    #[test]
    fn a_life_is_noted_only_if_every_run_of_a_node_has_stamped_and_is_dropped_after_its_topic() {
        let mut world = World::cluster(2);
        let mut reborn = |name: &str, stamped: &[(i32, i64)]| {
            world.create_with_assignment(name, vec![vec![1]]);
            let id = world.first_of(name).topic;
            world.apply(&[MetadataRecord::Import(ImportRecord::Reborn(id, Some(7)))]);
            let stamped = stamped.iter().map(|(node, age)| (BrokerId::new(*node), world.epoch(*node) - age)).collect();
            world.submit(&ControllerRequest::LogsStamped { topics: vec![(id, 7)], stamped });
            assert!(world.image.imports.reborn.is_empty(), "{name} takes no batches");
            let notes = world.image.configs().filter(|(resource, _)| resource.is_life()).count();
            let life = world.image.lives().get(&id).copied();
            world.apply(&[MetadataRecord::RemoveTopic { id: id.0 }]);
            assert!(world.image.lives().is_empty());
            assert_eq!(world.image.noted_lives().get(&id).copied(), life);
            (life, notes)
        };
        assert_eq!(reborn("joined", &[(1, 0)]), (None, 0));
        assert_eq!(reborn("restarted", &[(1, 0), (2, 1)]), (None, 0));
        assert_eq!(reborn("first", &[(1, 0), (2, 0)]), (Some(7), 1));
        assert_eq!(reborn("second", &[(1, 0), (2, 0)]), (Some(7), 1));
    }
}
