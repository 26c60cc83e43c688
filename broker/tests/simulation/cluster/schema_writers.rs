//! `Writers`: clients that register, look up and delete schemas through any node, and what they were promised.
//!
//! No id has two meanings, no acknowledged version is lost, each version reads the one before it, and a new id resolves at once everywhere.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_metadata::schemas::SchemaImage;
use coreline_registry::{
    Answer, Change, Changed, Code, Proposal, Query, RegistryError, Schema, SchemaId, SchemaType, SubjectVersion, TextFormat,
};
use coreline_storage::io::sim::Rng;
use coreline_wire::ApiKey;
use coreline_wire::message::import::{decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::Network;
use super::nodes::Nodes;

/// Under BACKWARD, a field's type can only move to the right.
const WIDENING: [&str; 4] = ["int", "long", "float", "double"];
/// The writers wake together and then write to one subject, so that their checks overlap.
const TICK: Duration = Duration::from_millis(500);
/// A request that takes longer may or may not have had its effect.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Clones share the promises.
#[derive(Clone)]
pub(super) struct Writers {
    nodes: Nodes,
    promises: Rc<Promises>,
}

#[derive(Default)]
struct Promises {
    meanings: RefCell<BTreeMap<SchemaId, String>>,
    /// The acknowledged versions that nobody deletes, in the order of their answers.
    kept: RefCell<Vec<SubjectVersion>>,
    recoveries: Cell<u64>,
    is_over: Cell<bool>,
}

impl Writers {
    pub(super) fn new(nodes: &Nodes) -> Writers {
        Writers { nodes: nodes.clone(), promises: Rc::default() }
    }

    /// Runs one writer until [`Writers::stop`].
    pub(super) async fn write(self, writer: usize, mut rng: Rng) {
        while !self.promises.is_over.get() {
            self.nodes.sleep(Writers::until_tick(&self.nodes)).await;
            let tick = self.nodes.now().as_micros() / TICK.as_micros();
            let node = rng.below(self.nodes.all().len() as u64) as usize;
            let field_type = WIDENING[rng.below(4) as usize];
            match rng.below(16) {
                // Few marks, so that subjects share ids.
                0..4 => self.add(node, proposal(format!("shared-{tick}"), field_type, &rng.below(8).to_string())).await,
                4 => self.add_and_purge(node, proposal(format!("own-{writer}-{tick}"), field_type, &format!("{writer}-{tick}"))).await,
                _ => {}
            }
        }
    }

    /// The time until the writers wake next.
    pub(super) fn until_tick(nodes: &Nodes) -> Duration {
        TICK - Duration::from_micros((nodes.now().as_micros() % TICK.as_micros()) as u64)
    }

    pub(super) fn stop(&self) {
        self.promises.is_over.set(true);
    }

    async fn add(&self, node: usize, proposal: Proposal) {
        let recoveries = self.promises.recoveries.get();
        let Some(version) = self.register(node, proposal).await else { return };
        if recoveries == self.promises.recoveries.get() {
            self.promises.kept.borrow_mut().push(version.clone());
        }
        self.resolve_everywhere(version.id, recoveries).await;
    }

    async fn add_and_purge(&self, node: usize, proposal: Proposal) {
        let Some(version) = self.register(node, proposal).await else { return };
        for permanent in [false, true] {
            let change = Change::DeleteSubject { subject: version.subject.clone(), permanent };
            if !matches!(self.call::<Changed>(node, ApiKey::AlterSchemas, &change).await, Some(Ok(_))) {
                return;
            }
        }
        self.nodes.count("hard deletes");
    }

    async fn register(&self, node: usize, proposal: Proposal) -> Option<SubjectVersion> {
        let text = proposal.schema.text.clone();
        match self.call(node, ApiKey::AlterSchemas, &Change::Register(proposal)).await? {
            Ok(Changed::Version(version)) => {
                self.nodes.count("registrations");
                self.note_meaning(version.id, &text);
                return Some(*version);
            }
            Err(error) if error.code == Code::Incompatible => self.nodes.count("incompatible schemas"),
            Err(error) if error.code == Code::Unavailable => {}
            other => panic!("a registration gets {other:?}"),
        }
        None
    }

    /// A node may say that it cannot tell, but never that the id is unknown.
    async fn resolve_everywhere(&self, id: SchemaId, recoveries: u64) {
        let query = Query::ById { id, subject: None, format: TextFormat::Stored };
        let answers = self.nodes.all().map(|node| self.call(node, ApiKey::DescribeSchemas, &query));
        for answer in futures_util::future::join_all(answers).await.into_iter().flatten() {
            match answer {
                Ok(Answer::Version(version)) => {
                    self.nodes.count("ids resolved");
                    self.note_meaning(id, &version.schema.text);
                }
                Err(error) if error.code == Code::Unavailable || recoveries != self.promises.recoveries.get() => {}
                other => panic!("the new id {id} does not resolve: {other:?}"),
            }
        }
    }

    /// True if the node has everything that was acknowledged before this call.
    pub(super) async fn is_current(&self, node: usize) -> bool {
        matches!(self.call::<Answer>(node, ApiKey::DescribeSchemas, &Query::Status).await, Some(Ok(_)))
    }

    /// The number of acknowledged versions that must stay.
    pub(super) fn kept(&self) -> usize {
        self.promises.kept.borrow().len()
    }

    /// The cluster goes on from this image. It may lack any version after the first `safe` ones, but their ids keep their meanings.
    pub(super) fn note_recovery(&self, image: &SchemaImage, safe: usize) {
        self.promises.recoveries.update(|count| count + 1);
        let mut kept = self.promises.kept.borrow_mut();
        for version in kept.split_off(safe) {
            match image.version(&version.subject, version.version) {
                Some(_) => kept.push(version),
                None => self.nodes.count("versions lost in recoveries"),
            }
        }
    }

    /// Checks the image of a node that has everything that was acknowledged.
    pub(super) fn check(&self, image: &SchemaImage) {
        for version in self.promises.kept.borrow().iter() {
            assert_eq!(image.describe(&version.subject, version.version).as_ref(), Some(version), "an acknowledged version is lost");
        }
        for subject in image.subjects() {
            let mut widths = Vec::new();
            for (_, entry) in image.versions(subject) {
                let text = &image.schema(entry.id).unwrap().schema.text;
                self.note_meaning(entry.id, text);
                widths.push(WIDENING.iter().position(|name| text.contains(&format!("\"{name}\""))).unwrap());
            }
            assert!(widths.is_sorted(), "subject {subject} has incompatible neighbours: {widths:?}");
        }
    }

    fn note_meaning(&self, id: SchemaId, text: &str) {
        let mut meanings = self.promises.meanings.borrow_mut();
        assert_eq!(meanings.entry(id).or_insert_with(|| text.to_owned()), text, "id {id} has two meanings");
    }

    /// `None` without an answer.
    async fn call<T: DeserializeOwned>(&self, node: usize, api: ApiKey, request: &impl Serialize) -> Option<Result<T, RegistryError>> {
        let mut connection = self.nodes.connect(&self.nodes.addresses()[node]).await?;
        // The size is filled in when it is sent. The version, the correlation id and the length of the client id are 0.
        let frame = [&[0; 4][..], &api.code().to_be_bytes(), &[0; 8], &encode(request)].concat();
        let response = self.nodes.exchange(&mut connection, &frame, TIMEOUT).await.ok()?;
        Some(decode(&response[4..]).unwrap())
    }
}

/// An Avro record with one field, in the layout in which it is stored.
fn proposal(subject: String, field_type: &str, mark: &str) -> Proposal {
    let text = format!(r#"{{"type":"record","name":"R","doc":"{mark}","fields":[{{"name":"n","type":"{field_type}"}}]}}"#);
    Proposal::new(subject, Schema::new(SchemaType::Avro, text))
}
