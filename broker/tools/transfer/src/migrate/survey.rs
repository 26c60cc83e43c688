//! `Survey`: the topics of both clusters at one moment, sorted by what a migration does with them.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::metadata::{Metadata, Topic};
use coreline_client::{Partition, named};
use coreline_reports::now_ms;
use coreline_wire::ErrorCode;
use coreline_wire::message::import::{ClosedTopic, Purpose};
use coreline_wire::message::standby;

use super::ledger::Ledger;
use crate::copy::clusters::Clusters;
use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::selection::Selection;
use crate::topics::id_of;

/// The closed topics of a migration name their source by this and its cluster id.
pub(crate) const LABEL: &str = "migration from cluster ";

/// Kafka keeps the state of tiered storage here, and does not mark it as internal.
pub(crate) const TIERING_TOPIC: &str = "__remote_log_metadata";

/// A copy's leader epochs begin a thousand above those of its source. Elections hardly make up for half of that.
pub(crate) const LATER_EPOCHS: i32 = 500;

impl Clusters {
    pub(crate) fn survey(&mut self) -> Outcome<Survey> {
        let (at_ms, [theirs, ours]) = (now_ms(), &mut self.views);
        // A migration needs no right to ask the source for its closed topics.
        if self.is_standby { theirs.renew(&mut self.source) } else { theirs.read(&mut self.source, false) }.on_source()?;
        if self.is_standby { ours.renew(&mut self.target) } else { ours.read(&mut self.target, true) }.on_target()?;
        let (mut source, locked, site) = (theirs.metadata.clone(), &theirs.closed, theirs.site);
        // A topic that the source is still filling has no leader epochs or offsets to go by.
        if !locked.iter().any(|topic| topic.name == standby::TOPIC) {
            source
                .topics
                .retain(|topic| !locked.iter().any(|one| one.id == id_of(topic) && !matches!(one.state.purpose, Purpose::ShrinkTo(_))));
        }
        let target = ours.metadata.clone();
        // The cluster ids are meant to be equal. A bootstrap name that is moved too early also ends here.
        if let Some(both) = source.brokers.iter().find(|a| target.brokers.iter().any(|b| (&a.host, a.port) == (&b.host, b.port))) {
            return Err(Trouble::failed(format!("--from and --brokers lead to the same broker, {}:{}", both.host, both.port)));
        }
        let closed = ours.closed.clone();
        Ok(Survey { at_ms, site, ..Survey::new(source, target, closed, &self.selection, self.is_standby)? })
    }
}

/// See the module documentation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub(crate) source: Metadata,
    pub(crate) target: Metadata,
    pub(crate) label: String,
    /// When the source was asked.
    pub(crate) at_ms: i64,
    /// For a standby: the first producer id of a Coreline.
    pub(crate) site: Option<i64>,
    /// The source's topics that are copied, or will be.
    pub(crate) copied: Vec<Topic>,
    /// Those whose cutover is done.
    pub(crate) opened: Vec<Topic>,
    /// Those whose cutover is done, and in whose place the target has another topic by now.
    pub(crate) replaced: Vec<String>,
    /// Those that cannot be copied, with the reason.
    pub(crate) refused: BTreeMap<String, String>,
    /// Those of them that have a copy, and that the source has deleted.
    pub(crate) gone: BTreeSet<String>,
    /// The target's closed topics from this source.
    pub(crate) closed: BTreeMap<String, ClosedTopic>,
    /// Those of a standby.
    pub(crate) fallbacks: Vec<ClosedTopic>,
    pub(crate) ledger: Ledger,
}

impl Survey {
    fn new(source: Metadata, target: Metadata, mut closed: Vec<ClosedTopic>, selection: &Selection, is_standby: bool) -> Outcome<Survey> {
        let mut survey = Survey { label: label(&source, is_standby), ..Survey::default() };
        survey.ledger = Ledger::new(&survey.label, &target, &closed);
        let marks = survey.ledger.stored()?.unwrap_or_default();
        survey.fallbacks = closed.extract_if(.., |topic| standby::is_fallback(&topic.name)).collect();
        let mut closed: BTreeMap<_, _> = closed.into_iter().map(|topic| (topic.name.clone(), topic)).collect();
        let served: BTreeMap<_, _> = target.topics.iter().map(|topic| (&topic.name, topic)).collect();
        for topic in source.topics.iter().filter(|topic| !topic.internal && selection.has(&topic.name)) {
            let name = &topic.name;
            if name == TIERING_TOPIC && !selection.asked().contains(name) && !closed.contains_key(name) {
                continue;
            }
            // A shrink closes the topic for a while, and gives it a new id.
            let is_replaced = served.get(name).is_some_and(|own| own.id != topic.id || closed.contains_key(name));
            if is_replaced && survey.ledger.open_topics.contains(name) && marks.has_moved(topic) {
                survey.replaced.push(name.clone());
                continue;
            }
            let why = match (closed.get(name), served.get(name)) {
                _ if topic.error != ErrorCode::None || topic.partitions.is_empty() => format!("the source answers {}", topic.error),
                _ if topic.id.is_nil() => "it has no topic id; raise the source's inter.broker.protocol.version to 3.0".to_owned(),
                (Some(copy), _) if copy.state.source != survey.label => {
                    format!("the target has locked it for {}; add --exclude {name}", copy.state.source)
                }
                (Some(copy), _) if copy.id != id_of(topic) => {
                    survey.gone.insert(name.clone());
                    match is_standby {
                        true => "the standby has another topic of this name, which the source is not known to have deleted".to_owned(),
                        false => format!("the source has deleted and created it again; {}", start_over(name)),
                    }
                }
                (None, Some(own)) if own.id != topic.id => {
                    format!("the target serves a topic of this name, which may be in use; add --exclude {name}")
                }
                (None, Some(own)) if is_later(topic, own) => format!(
                    "it seems to have moved from the target to the source, and the target still has its old records; to bring it back, \
                     first run `coreline topic delete {name}` on the target, or else add --exclude {name}"
                ),
                (None, Some(_)) => {
                    survey.opened.push(topic.clone());
                    continue;
                }
                _ => {
                    survey.copied.push(topic.clone());
                    continue;
                }
            };
            survey.refused.insert(name.clone(), format!("topic '{name}' is not copied: {why}"));
        }
        closed.retain(|name, copy| copy.state.source == survey.label && selection.has(name) && name != standby::TOPIC);
        // A listing also omits what the user may no longer see, so the copy stays.
        for name in closed.keys().filter(|name| source.topics.binary_search_by(|topic| topic.name.cmp(name)).is_err()) {
            let why = match is_standby {
                true if Memo::of(&closed[name]).is_undeleted => continue,
                true => format!("the source no longer lists topic '{name}', and does not say that it has deleted it"),
                false => {
                    format!("the source no longer lists topic '{name}'; if it was deleted, run this command with --cancel --topic {name}")
                }
            };
            survey.refused.insert(name.clone(), why);
            survey.gone.insert(name.clone());
        }
        Ok(Survey { source, target, closed, ..survey })
    }

    /// Fails for a name that is most likely mistyped.
    pub(crate) fn check(&self, selection: &Selection) -> Outcome<()> {
        let names = self.copied.iter().chain(&self.opened).map(|topic| &topic.name).chain(self.refused.keys()).chain(&self.replaced);
        let names = Vec::from_iter(names.cloned());
        match selection.unmatched(&names) {
            Some(pattern) => Err(Trouble::failed(format!("the source has no topic '{pattern}' to copy"))),
            None if names.is_empty() => Err(Trouble::failed("the source has no topic to copy")),
            None => Ok(()),
        }
    }

    /// The names of the copied topics, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        self.copied.iter().map(|topic| topic.name.clone()).collect()
    }

    pub(crate) fn copies(&self, name: &str) -> bool {
        self.copied.binary_search_by(|topic| topic.name.as_str().cmp(name)).is_ok()
    }

    /// Names a partition that lacks a leader or an in-sync replica. On the source it may have records beyond its high watermark.
    pub(crate) fn out_of_sync(&self) -> Option<String> {
        [("source", &self.source), ("target", &self.target)].into_iter().find_map(|(side, metadata)| {
            let partition = out_of_sync(metadata, |name| self.copies(name))?;
            Some(format!("{} has replicas out of sync on the {side}", named(&partition)))
        })
    }
}

/// Whether a topic was copied from another one with its id, rather than the other way round.
pub(crate) fn is_later(topic: &Topic, other: &Topic) -> bool {
    let mut pairs = topic.partitions.iter().zip(&other.partitions).filter(|(_, theirs)| theirs.leader_epoch >= 0).peekable();
    pairs.peek().is_some() && pairs.all(|(own, theirs)| own.leader_epoch.saturating_sub(theirs.leader_epoch) >= LATER_EPOCHS)
}

/// The same for the wanted and the internal topics of one cluster.
pub(crate) fn out_of_sync(metadata: &Metadata, is_wanted: impl Fn(&str) -> bool) -> Option<Partition> {
    metadata.topics.iter().filter(|topic| topic.internal || is_wanted(&topic.name)).find_map(|topic| {
        topic.partitions.iter().find(|p| p.leader < 0 || p.in_sync.len() < p.replicas.len()).map(|p| (topic.name.clone(), p.index))
    })
}

pub(crate) fn label(source: &Metadata, is_standby: bool) -> String {
    format!("{}{}", if is_standby { standby::SOURCE } else { LABEL }, source.cluster_id.as_deref().unwrap_or_default())
}

/// The advice for a copy that cannot go on.
pub(crate) fn start_over(topic: &str) -> String {
    format!("to copy it anew, first run this command with --cancel --topic {topic}")
}
