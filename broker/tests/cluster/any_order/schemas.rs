//! Schemas among the other operations: versions are registered and deleted on the first site, and no id gets a second meaning.
//!
//! They draw from a random stream of their own, so that they do not change which other operations a seed has.

use std::collections::BTreeMap;

use coreline_client::schemas::{SchemaError, Schemas};
use coreline_registry::{Code, ID_JUMP, Schema, SchemaId, SubjectVersion, Version, VersionKey};
use coreline_testkit::random::Random;

use super::site::Site;
use super::world::World;
use crate::schemas::{avro, connect};

/// The versions of a registry, also the soft-deleted ones.
pub(super) type Versions = BTreeMap<VersionKey, SubjectVersion>;

/// What the registry of the first site must hold.
pub(super) struct Registry {
    random: Random,
    pub(super) versions: Versions,
    /// What each id has stood for on this site.
    meanings: BTreeMap<SchemaId, Schema>,
}

impl Registry {
    pub(super) fn new(seed: u64) -> Registry {
        Registry { random: Random::new(seed.rotate_left(32) ^ 0x5c), versions: Versions::new(), meanings: BTreeMap::new() }
    }

    /// Whether an id or a version of a backup means something else now, so that a restore must refuse its schemas.
    pub(super) fn contradicts(&self, saved: &Versions) -> bool {
        saved.iter().any(|(key, saved)| {
            let has_other_id = self.versions.get(key).is_some_and(|present| present.id != saved.id);
            has_other_id || self.meanings.get(&saved.id).is_some_and(|meant| *meant != saved.schema)
        })
    }

    fn note(&mut self, version: SubjectVersion) {
        let meant = self.meanings.entry(version.id).or_insert_with(|| version.schema.clone());
        assert_eq!(*meant, version.schema, "id {} has a second meaning", version.id);
        self.versions.insert(version.key(), version);
    }
}

impl World {
    /// Registers a schema for a topic, or deletes one of its versions a step further, or does nothing.
    pub(super) fn change_schemas(&mut self, name: &str) {
        let subject = format!("{name}-value");
        let own = Vec::from_iter(self.registry.versions.values().filter(|version| version.subject == subject).cloned());
        let [choice, mark] = [6, 1000].map(|bound| self.registry.random.below(bound));
        if choice < 2 {
            let new = self.first.ask_registry(|schemas| schemas.register(avro(&subject, "int", mark % 12)));
            self.tell(&format!("schema {} is version {} of {subject}", new.id, new.version));
            let is_replaced =
                |old: &SubjectVersion| old.subject == subject && old.id == new.id && old.is_deleted && old.version < new.version;
            if !self.registry.versions.contains_key(&new.key()) {
                self.registry.versions.retain(|_, old| !is_replaced(old));
            }
            self.registry.note(new);
            self.count("schema registered");
        } else if choice == 2 && !own.is_empty() {
            let old = &own[mark as usize % own.len()];
            self.tell(&format!("version {} of {subject} is deleted{}", old.version, if old.is_deleted { " for good" } else { "" }));
            self.first.ask_registry(|schemas| match schemas.delete_version(&subject, Version::Number(old.version), old.is_deleted) {
                // An earlier try has done it. If not, the comparison with the model fails.
                Err(error) if error.code().is_some_and(|code| code.http_status() == 404) => Ok(old.version),
                outcome => outcome,
            });
            self.registry.versions.remove(&old.key());
            self.registry.versions.extend((!old.is_deleted).then(|| (old.key(), SubjectVersion { is_deleted: true, ..old.clone() })));
            self.count("schema deleted");
        }
    }

    pub(super) fn check_schemas(&mut self) {
        assert_eq!(self.first.stored_versions(), self.registry.versions, "the schemas have changed");
    }

    /// After a new site has got a backup. The lost site may have given out more ids than the backup has.
    pub(super) fn follow_replaced_schemas(&mut self, saved: Versions) {
        if let Some(highest) = saved.values().map(|version| version.id).max() {
            let next_id = self.first.ask_registry(|schemas| schemas.status()).next_id;
            assert!(next_id >= highest + ID_JUMP, "after a restore up to id {highest}, the next one is {next_id}");
        }
        self.registry.meanings = saved.values().map(|version| (version.id, version.schema.clone())).collect();
        self.registry.versions = saved;
    }

    /// After a restore into a site in use. It may bring back versions of the backup, and must leave the others as they are.
    pub(super) fn follow_restored_schemas(&mut self, saved: &Versions) {
        for (key, version) in self.first.stored_versions() {
            if !self.registry.versions.contains_key(&key) && saved.get(&key).is_some_and(|saved| saved.id == version.id) {
                self.registry.note(version);
            }
        }
        for saved in saved.values() {
            assert!(self.registry.versions.values().any(|present| present.id == saved.id), "the restored id {} does not resolve", saved.id);
        }
    }
}

impl Site {
    fn stored_versions(&mut self) -> Versions {
        self.ask_registry(|schemas| schemas.dump()).versions.into_iter().map(|version| (version.key(), version)).collect()
    }

    /// Repeats a request while the site has no controller.
    fn ask_registry<T>(&mut self, mut request: impl FnMut(&mut Schemas<'_>) -> Result<T, SchemaError>) -> T {
        let mut turn = 0;
        self.cluster.wait_for("the schema registry", |cluster| {
            turn += 1;
            let running = cluster.running();
            let mut client = connect(cluster.address(running[turn % running.len()])).map_err(|error| error.to_string())?;
            request(&mut client.schemas()).map_err(|error| {
                assert!(matches!(error.code(), None | Some(Code::Unavailable)), "{error}");
                error.to_string()
            })
        })
    }
}
