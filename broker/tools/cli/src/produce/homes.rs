//! `Homes`: finds the topics that get the records of `coreline log lost`, and reports the records that no topic takes.

use std::collections::BTreeMap;

use coreline_text::visible::harmless;
use coreline_transfer::standby::are_kin;
use coreline_wire::TopicId;
use coreline_wire::message::standby::is_fallback;

use crate::client::ClientError;
use crate::client::metadata::Topics;
use crate::config::rows::{self, Resource};
use crate::failure::Failure;
use crate::remote::Session;
use crate::topic::show::count;

/// See the module documentation.
#[derive(Default)]
pub(super) struct Homes {
    /// The names of all topics by id, from the first record with an id on.
    names: Option<BTreeMap<TopicId, String>>,
    /// By the id in lost records, the topic that gets them, if one may.
    by_id: BTreeMap<String, Option<String>>,
    /// By topic, the number of lost records that were left out because they have expired.
    expired: BTreeMap<String, usize>,
}

impl Homes {
    /// The present name of a topic that was once named `former`. `None` if its records are left out.
    pub(super) fn name_of(&mut self, session: &mut Session, id: &str, former: &str) -> Result<Option<String>, Failure> {
        if let Some(home) = self.by_id.get(id) {
            return Ok(home.clone());
        }
        if self.names.is_none() {
            let all = session.cluster.retry(|cluster| cluster.metadata(Topics::All))?.topics;
            self.names = Some(
                all.into_iter()
                    .filter(|topic| !is_fallback(&topic.name))
                    .map(|topic| (TopicId(topic.id.into_bytes()), topic.name))
                    .collect(),
            );
        }
        let found =
            self.names.as_ref().zip(TopicId::parse(id)).and_then(|(names, id)| {
                names.get(&id).or_else(|| names.iter().find(|(other, _)| are_kin(**other, id)).map(|(_, name)| name))
            });
        let why = match found.map(|name| (name.clone(), is_compacted(session, name))) {
            Some((name, Ok(false))) => return Ok(self.by_id.entry(id.to_owned()).or_insert(Some(name)).clone()),
            Some((name, Ok(true))) => format!(
                "topic '{name}' is compacted, so its lost records would replace newer values and deletions of their keys; read them with \
                 `coreline log lost DIR --topic {name}`, and pipe those that still count into `coreline produce {name} -f json`"
            ),
            Some((name, Err(error))) => format!(
                "cannot tell whether the lost records of topic '{name}' have expired or would replace newer values, for which \
                 DescribeConfigs on it is needed: {error}"
            ),
            None => format!(
                "topic '{former}' with the id {id} is deleted, shrunk or hidden from you; bring it back with `coreline topic undelete`, \
                 or name another topic for `coreline produce`; `coreline log lost DIR --topic={id}` prints its records"
            ),
        };
        note!("left out: {}", harmless(&why));
        self.by_id.insert(id.to_owned(), None);
        Ok(None)
    }

    pub(super) fn count_expired(&mut self, topic: String) {
        *self.expired.entry(topic).or_default() += 1;
    }

    /// Fails if any record was left out.
    pub(super) fn report(&self, sent: u64) -> Result<(), Failure> {
        for (topic, records) in &self.expired {
            let (records, topic) = (count(*records, "record"), harmless(topic));
            note!("left out: {records} beyond the retention.ms of topic '{topic}', which would be deleted at once");
        }
        if let topics @ 1.. = self.by_id.values().filter(|home| home.is_none()).count() + self.expired.len() {
            let (topics, sent) = (count(topics, "topic"), count(sent as usize, "other record"));
            return Err(Failure::Failed(format!("records of {topics} were left out; {sent} sent")));
        }
        Ok(())
    }
}

fn is_compacted(session: &mut Session, topic: &str) -> Result<bool, ClientError> {
    let settings = rows::describe(&mut session.cluster, &Resource::Topic(topic.to_owned()), None)?;
    Ok(settings.iter().any(|row| row.name == "cleanup.policy" && row.value.as_ref().is_some_and(|policy| policy.contains("compact"))))
}
