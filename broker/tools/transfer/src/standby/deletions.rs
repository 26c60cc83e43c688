//! Follows the deletions of topics. A copy is deleted only if the source is known to have done that, and then stays for a day.
//!
//! A source that was started on older data also lacks topics. Their copies stay as they are, and hold the standby up.

use std::collections::BTreeSet;

use coreline_client::configs::{self, Resource};
use coreline_client::metadata::Topic;
use coreline_client::{ClientError, Cluster, To, topic_name};
use coreline_text::visible::harmless;
use coreline_wire::message::deleted_topics;
use coreline_wire::message::import::ClosedTopic;
use coreline_wire::{ErrorCode, TopicId};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};
use uuid::Uuid;

use super::following::Following;
use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome};
use crate::migrate::survey::Survey;
use crate::planted::Fault;
use crate::topics::id_of;
use crate::{AT_ONCE, settings};

/// How long a standby keeps a deleted copy while its disks have room.
const KEPT_MS: i64 = 86_400_000;
const KEPT_KEY: &str = "file.delete.delay.ms";

impl Following<'_> {
    /// Deletes the copies of the topics that the source has deleted, and undeletes those that it has.
    pub(super) fn follow_deletions(&mut self) -> Outcome<()> {
        let gone = self.survey.gone.iter().filter_map(|name| self.survey.closed.get(name));
        let gone = Vec::from_iter(gone.filter(|copy| !Memo::of(copy).is_undeleted).cloned());
        let deleted = gone.chunks(AT_ONCE).try_for_each(|some| self.delete_some(some));
        if !gone.is_empty() {
            self.confirm()?;
        }
        let missing = Vec::from_iter(self.survey.copied.iter().filter(|topic| !self.survey.closed.contains_key(&topic.name)));
        for topic in &missing {
            if self.copy.epochs.contains_key(&topic.name) {
                self.copy.forget(&topic.name);
            }
        }
        if undelete(&mut self.copy.clusters.target, &missing).on_target()? {
            self.confirm()?;
        }
        deleted
    }

    fn delete_some(&mut self, gone: &[ClosedTopic]) -> Outcome<()> {
        let source = &mut self.copy.clusters.source;
        let mut deleted = deleted_everywhere(source, &self.survey, gone).on_source()?;
        match source.removed(deleted.iter().map(|copy| copy.id).collect()).on_source()? {
            _ if Fault::AbsenceIsDeletion.is_planted() => {}
            Some(removed) => deleted.retain(|copy| removed.contains(&copy.id)),
            // Kafka keeps no list. One that has lost records may have lost topics too.
            None if self.state.is_ahead => deleted.clear(),
            None => {}
        }
        if deleted.is_empty() {
            return Ok(());
        }
        self.confirm()?;
        for copy in &deleted {
            if self.copy.epochs.contains_key(&copy.name) {
                self.copy.forget(&copy.name);
            }
        }
        // After a shrink, the old copy is the only whole one until a recovery point has the new one.
        self.points.pending.take_if(|_| deleted.iter().any(|copy| self.survey.source.topic(&copy.name).is_some()));
        keep_for_long(&mut self.copy.clusters.target, &deleted)
            .and_then(|()| delete(&mut self.copy.clusters.target, &deleted))
            .on_target()?;
        self.copy.meter.end();
        deleted.iter().for_each(|copy| note!("deleting topic '{}', as the source has; it stays for a day", harmless(&copy.name)));
        Ok(())
    }
}

/// The copies of which every broker of the source says that it has no such topic. A listing also omits what the user may not see, and one
/// broker may not know a new topic yet.
fn deleted_everywhere<'a>(source: &mut Cluster, survey: &Survey, copies: &'a [ClosedTopic]) -> Result<Vec<&'a ClosedTopic>, ClientError> {
    let asked = Vec::from_iter(copies.iter().map(|copy| MetadataRequestTopic::default().with_name(Some(topic_name(&copy.name)))));
    let request = MetadataRequest::default().with_topics(Some(asked)).with_allow_auto_topic_creation(false);
    let mut deleted = Vec::from_iter(copies);
    for broker in &survey.source.brokers {
        let answer = source.call(&To::Node(broker.id), |_| request.clone())?;
        deleted.retain(|copy| {
            let found = answer.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == copy.name));
            // A broker that is starting knows no broker and no topic.
            found.filter(|_| !answer.brokers.is_empty()).is_some_and(|topic| match ErrorCode::from_code(topic.error_code) {
                ErrorCode::None => topic.topic_id.into_bytes() != copy.id.0,
                code => code == ErrorCode::UnknownTopicOrPartition,
            })
        });
    }
    Ok(deleted)
}

/// The deleted topics that can be brought back.
pub(super) fn kept(cluster: &mut Cluster) -> Result<BTreeSet<TopicId>, ClientError> {
    Ok(cluster.deleted_topics(&deleted_topics::Request::List)?.iter().map(|topic| topic.id).collect())
}

/// Comes before the deletion of these copies.
pub(super) fn keep_for_long(target: &mut Cluster, copies: &[&ClosedTopic]) -> Result<(), ClientError> {
    let mut brief = settings::read(target, &Vec::from_iter(copies.iter().map(|copy| copy.name.clone())))?;
    brief.retain(|_, settings| settings.get(KEPT_KEY).and_then(|ms| ms.parse().ok()).is_none_or(|ms: i64| ms < KEPT_MS));
    let topics = Vec::from_iter(brief.into_keys().map(Resource::Topic));
    configs::alter_each(target, &topics, &[(KEPT_KEY.to_owned(), Some(KEPT_MS.to_string()))], false).into_iter().collect()
}

fn delete(target: &mut Cluster, copies: &[&ClosedTopic]) -> Result<(), ClientError> {
    let topics = copies.iter().map(|copy| DeleteTopicState::default().with_topic_id(Uuid::from_bytes(copy.id.0)).with_name(None));
    let request = DeleteTopicsRequest::default().with_timeout_ms(target.timeout_ms()).with_topics(topics.collect());
    let answer = target.call(&To::Controller, |_| request)?;
    answer.responses.iter().filter(|topic| topic.error_code != ErrorCode::UnknownTopicId.code()).try_for_each(|topic| {
        let name = copies.iter().find(|copy| copy.id.0 == topic.topic_id.into_bytes()).map_or("?", |copy| &copy.name);
        ClientError::check(topic.error_code, topic.error_message.as_deref(), || format!("cannot delete topic '{name}', as the source has"))
    })
}

/// Brings back those of the source's topics that the standby keeps as deleted ones, under their present names. True if there were any.
pub(super) fn undelete(target: &mut Cluster, missing: &[&Topic]) -> Result<bool, ClientError> {
    let kept = if missing.is_empty() { BTreeSet::new() } else { kept(target)? };
    let mut has_any = false;
    for topic in missing.iter().filter(|topic| kept.contains(&id_of(topic))) {
        note!("undeleting topic '{}', which the source has", harmless(&topic.name));
        target.deleted_topics(&deleted_topics::Request::UndeleteBesideConsumers(id_of(topic), topic.name.clone(), false))?;
        has_any = true;
    }
    Ok(has_any)
}
