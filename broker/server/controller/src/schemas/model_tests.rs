//! A seeded model of the registry: nodes check schemas against old images while others register, delete, import and lose metadata.

use std::collections::BTreeMap;

use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_registry::{Compatibility, Config, Schema, Version};

use super::check::Plan;
use super::tests::{Fields, Registry, foreign, proposal, reads, referencing};
use super::*;
use crate::testing::Seeded;

const SUBJECTS: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 150;

/// By subject and number: the id, and whether it is soft-deleted.
type Versions = BTreeMap<(String, i32), (SchemaId, bool)>;

struct Model {
    random: Seeded,
    registry: Registry,
    versions: Versions,
    /// What each id has stood for, also in metadata that was lost since.
    meanings: BTreeMap<SchemaId, Schema>,
    /// The ids that only lost metadata had.
    lost: Vec<SchemaId>,
    /// The states since the last loss. Nodes lag behind by a few, and a loss goes back to one.
    past: Vec<(MetadataImage, Versions)>,
    checked: Vec<Registration>,
    /// How often a registration was committed, and how often found stale.
    seen: [usize; 2],
}

#[test]
fn no_id_gets_a_second_meaning_and_no_version_is_lost_or_incompatible() {
    let seeds = coreline_testkit::seeds::seeds(60);
    let mut total = [0, 0];
    for seed in seeds.clone() {
        let [committed, stale] = run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        total = [total[0] + committed, total[1] + stale];
    }
    assert!(total.iter().all(|count| *count as u64 > seeds.end - seeds.start), "committed and stale: {total:?}");
}

#[test]
fn every_planted_bug_is_found() {
    for (bug, sign) in [
        (Bug::StaleSubjectAccepted, "incompatible"),
        (Bug::SchemaIdUsedAgain, "second meaning"),
        (Bug::SchemaIdsNotJumped, "second meaning"),
    ] {
        PLANTED.set(Some(bug));
        let found = (0..200).find_map(|seed| Some((seed, run(seed).err().filter(|violation| violation.contains(sign))?)));
        PLANTED.set(None);
        println!("{bug:?}: {found:?}");
        assert!(found.is_some(), "{bug:?} is not found");
    }
}

fn run(seed: u64) -> Result<[usize; 2], String> {
    let mut model = Model {
        random: Seeded::new(seed),
        registry: Registry::default(),
        versions: Versions::new(),
        meanings: BTreeMap::new(),
        lost: Vec::new(),
        past: Vec::new(),
        checked: Vec::new(),
        seen: [0, 0],
    };
    for _ in 0..STEPS {
        model.past.push((model.registry.0.image.clone(), model.versions.clone()));
        match model.below(40) {
            0..16 => model.check(),
            16..28 => model.commit()?,
            28..35 => model.delete(),
            35..37 => model.set_level(),
            37..39 => model.import(),
            _ => model.lose_metadata(),
        }
        model.compare()?;
    }
    if model.registry.reloaded() != *model.registry.image() {
        return Err("a snapshot brings back another image".to_owned());
    }
    Ok(model.seen)
}

impl Model {
    fn check(&mut self) {
        let mut proposal = proposal(self.subject(), &self.text());
        if self.below(4) == 0 {
            proposal = referencing(proposal, self.subject(), -1);
        }
        let lag = self.below(self.past.len().min(4));
        let (image, _) = &self.past[self.past.len() - 1 - lag];
        if let Ok(Plan::New(registration)) = check::registration(&image.schemas, &Fields, &proposal, 0) {
            self.checked.push(*registration);
        }
    }

    fn commit(&mut self) -> Result<(), String> {
        if self.checked.is_empty() {
            return Ok(());
        }
        let index = self.below(self.checked.len());
        let registration = Box::new(self.checked.swap_remove(index));
        let level = self.registry.image().config(Some(&registration.subject)).compatibility.unwrap_or_default();
        let new = match self.registry.send(SchemaRequest::Register(registration)) {
            SchemaResponse::Decided(Ok(Changed::Version(new))) => new,
            SchemaResponse::Stale => {
                self.seen[1] += 1;
                return Ok(());
            }
            other => return Err(format!("a checked schema gets {other:?}")),
        };
        self.seen[0] += 1;
        let live = self.versions.iter().rev().filter(|((subject, _), (_, is_deleted))| *subject == new.subject && !is_deleted);
        for (key, (id, _)) in live.take(if level.is_transitive() { usize::MAX } else { 1 }) {
            let (old, text) = (&self.meanings[id].text, &new.schema.text);
            if level.is_backward() && !reads(text, old) || level.is_forward() && !reads(old, text) {
                return Err(format!("{text} is incompatible with {old} of {key:?} under {level}"));
            }
        }
        // Its soft-deleted versions may go.
        let image = self.registry.image();
        self.versions.retain(|(subject, number), state| *state != (new.id, true) || image.version(subject, *number).is_some());
        match self.versions.insert((new.subject.clone(), new.version), (new.id, false)) {
            None => Ok(()),
            Some(_) => Err(format!("version {} of {} is given out twice", new.version, new.subject)),
        }
    }

    fn delete(&mut self) {
        let subject = self.subject();
        let version = [None, Some(Version::Latest), Some(Version::Number(1 + self.below(3) as i32))][self.below(3)];
        let permanent = self.below(2) == 0;
        for number in self.registry.delete(subject, version, permanent).unwrap_or_default() {
            let key = (subject.to_owned(), number);
            let (id, _) = self.versions.remove(&key).unwrap();
            self.versions.extend((!permanent).then_some((key, (id, true))));
        }
    }

    fn set_level(&mut self) {
        let level = Compatibility::ALL[self.below(Compatibility::ALL.len())];
        let subject = Some(self.subject()).filter(|_| self.below(2) == 0);
        self.registry.configure(subject, Config::level(level)).unwrap();
    }

    /// Tries any text under an id that may have been used. Nobody can know what an id in lost metadata meant.
    fn import(&mut self) {
        let version = foreign(self.subject(), 1 + self.below(6) as i32, self.below(12) as i32, &self.text());
        if !self.lost.contains(&version.id) && self.registry.import(version.clone(), false).is_ok() {
            self.versions.insert((version.subject, version.version), (version.id, false));
        }
    }

    fn lose_metadata(&mut self) {
        let index = self.below(self.past.len());
        let (image, versions) = self.past.swap_remove(index);
        self.lost.extend(self.meanings.keys().filter(|id| image.schemas.schema(**id).is_none()));
        let jump = after_loss(&image);
        self.registry.0.image = image;
        self.registry.0.apply(&jump);
        self.versions = versions;
        self.past.clear();
    }

    fn compare(&mut self) -> Result<(), String> {
        let image = self.registry.image();
        let mut stored = Versions::new();
        for subject in image.subjects() {
            for (number, entry) in image.versions(subject) {
                let schema = &image.schema(entry.id).ok_or("a version has no schema")?.schema;
                let meant = self.meanings.entry(entry.id).or_insert_with(|| schema.clone());
                if meant != schema {
                    return Err(format!("id {} has a second meaning: {meant:?} and {schema:?}", entry.id));
                }
                let is_held =
                    |to: Option<coreline_metadata::schemas::VersionEntry>| to.is_some_and(|to| entry.is_deleted || !to.is_deleted);
                if !schema.references.iter().all(|reference| is_held(image.version(&reference.subject, reference.version))) {
                    return Err(format!("version {number} of {subject} has lost a reference"));
                }
                stored.insert((subject.to_string(), number), (entry.id, entry.is_deleted));
            }
        }
        if stored == self.versions { Ok(()) } else { Err(format!("the versions are {stored:?} instead of {:?}", self.versions)) }
    }

    fn subject(&mut self) -> &'static str {
        SUBJECTS[self.below(SUBJECTS.len())]
    }

    fn text(&mut self) -> String {
        let mut fields = vec!["k".to_owned()];
        for name in ["x", "y", "z"] {
            fields.extend([None, Some(name.to_owned()), Some(format!("{name}?"))][self.below(3)].clone());
        }
        fields.join(",")
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }
}
