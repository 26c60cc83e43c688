//! `Ledger`: the empty closed topic on the target whose note has the marks of all waves from one source.
//!
//! Rules belong to the cluster, so their marks cannot live in the note of a copy, which goes with its cutover. A writer first takes the
//! ledger over in a new run and gets its present note. If another command takes it meanwhile, the write is refused and tried again.

use std::collections::BTreeSet;

use coreline_client::metadata::{LEDGER_PREFIX, Metadata};
use coreline_client::{ClientError, Cluster};
use coreline_wire::ErrorCode;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, NewTopic, Producers, TEXT_BYTES_MAX};
use coreline_wire::record::crc32c::crc32c;

use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::rules::marks::Marks;

/// The topic holds no records. It has replicas so that a node that is down does not leave a partition offline.
const REPLICAS_MAX: usize = 3;

/// The ledger of one source, and the topics of the target as that source's migration sees them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    label: String,
    replicas: usize,
    topic: Option<ClosedTopic>,
    /// The closed copies of all waves.
    pub(crate) copies: Vec<ClosedTopic>,
    /// All other topics. One that is being shrunk has clients too.
    pub(crate) open_topics: BTreeSet<String>,
}

impl Ledger {
    /// `closed` are all closed topics of the target.
    pub(crate) fn new(label: &str, target: &Metadata, closed: &[ClosedTopic]) -> Ledger {
        let copies = Vec::from_iter(closed.iter().filter(|topic| topic.state.source == label).cloned());
        let copied: BTreeSet<_> = copies.iter().map(|copy| &copy.name).collect();
        let open = target.topics.iter().filter(|topic| !topic.internal && !copied.contains(&topic.name));
        let name = name(label);
        // With no more replicas than the other topics, it holds up no removal of a node.
        let replicas =
            target.topics.iter().filter(|topic| !topic.internal).filter_map(|topic| Some(topic.partitions.first()?.replicas.len())).max();
        Ledger {
            label: label.to_owned(),
            replicas: replicas.unwrap_or(REPLICAS_MAX).min(target.brokers.len()),
            topic: closed.iter().find(|topic| topic.name == name).cloned(),
            open_topics: open.map(|topic| topic.name.clone()).collect(),
            copies,
        }
    }

    pub(crate) fn topic_name(&self) -> String {
        name(&self.label)
    }

    pub(crate) fn exists(&self) -> bool {
        self.topic.is_some()
    }

    /// `None` until the first marks are saved.
    pub(crate) fn stored(&self) -> Outcome<Option<Marks>> {
        let Some(topic) = self.topic.as_ref().filter(|topic| !topic.state.note.is_empty()) else { return Ok(None) };
        let damaged = |error| {
            let next = "use the release that wrote them, or delete that topic to go on without them";
            Trouble::failed(format!("target: the marks in topic '{}' cannot be read: {error}; {next}", topic.name))
        };
        serde_json::from_str(&topic.state.note).map(Some).map_err(damaged)
    }

    /// The stored marks, or the first ones. `had_imports` tells whether anything was imported before this command.
    pub(crate) fn marks(&self, had_imports: bool) -> Outcome<Marks> {
        let added = self.copies.iter().flat_map(|copy| Memo::of(copy).rules);
        Ok(self.stored()?.unwrap_or_else(|| Marks::first(added, had_imports && !self.open_topics.is_empty())))
    }

    /// Asks whether the ledger can be made. Returns whether the target has ever had an import.
    pub(crate) fn probe(&self, target: &mut Cluster) -> Outcome<bool> {
        // Runs are numbered from 1.
        Ok(self.begin(target, true)?.state.run > 1)
    }

    /// Creates the ledger or takes it over, and reads its present note.
    pub(crate) fn take(&mut self, target: &mut Cluster) -> Outcome<()> {
        self.topic = Some(self.begin(target, false)?);
        Ok(())
    }

    /// Follows [`Ledger::take`].
    pub(crate) fn save(&mut self, target: &mut Cluster, marks: &Marks) -> Outcome<()> {
        let note = fitting_note(marks)?;
        let topic = self.topic.as_mut().expect("the ledger is taken before it is saved");
        if topic.state.note != note {
            unless_taken(target.import_control(&Control::Note { run: topic.state.run, notes: vec![(topic.id, note.clone())] }))?;
            topic.state.note = note;
        }
        Ok(())
    }

    pub(crate) fn delete(&mut self, target: &mut Cluster) -> Outcome<()> {
        if self.exists() {
            let topic = self.begin(target, false)?;
            unless_taken(target.import_control(&Control::Cancel { run: topic.state.run, topics: vec![topic.id] }))?;
            self.topic = None;
        }
        Ok(())
    }

    fn begin(&self, target: &mut Cluster, validate_only: bool) -> Outcome<ClosedTopic> {
        let replicas = self.replicas.clamp(1, REPLICAS_MAX) as i16;
        let topic = NewTopic { name: name(&self.label), id: None, leader_epochs: vec![0], replicas, settings: Vec::new() };
        let source = format!("the marks of the {}", self.label);
        let request = Begin { run: None, source, producers: Producers::Retire, topics: vec![topic], validate_only };
        let begun = super::plan::begin(target, request)?.topics.pop();
        begun.ok_or_else(|| Trouble::failed("target: its answer lacks the topic for the marks of the migration"))
    }
}

/// Fails for more marks than a note holds.
pub(crate) fn fitting_note(marks: &Marks) -> Outcome<String> {
    let note = marks.note();
    if note.len() > TEXT_BYTES_MAX {
        let what = format!("the marks of {} ACLs, quotas and group configs and of {} topics", marks.rules.len(), marks.moved.len());
        return Err(Trouble::failed(format!(
            "{what} exceed the target's limit of 2 MiB; remove unused ACLs and quotas, or add --without-acls"
        )));
    }
    Ok(note)
}

/// A cluster id may have characters that no topic name has.
fn name(label: &str) -> String {
    format!("{LEDGER_PREFIX}{:08x}", crc32c(label.as_bytes()))
}

fn unless_taken<T>(result: Result<T, ClientError>) -> Outcome<T> {
    match result {
        Err(ClientError::Kafka { code: ErrorCode::ProducerFenced, .. }) => {
            Err(Trouble::Passing("another `coreline migrate` is changing the target's ACLs, quotas and group configs".into()))
        }
        other => other.on_target(),
    }
}
