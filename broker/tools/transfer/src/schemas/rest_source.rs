//! Reads all of another registry through the requests that Confluent's, Karapace and Redpanda have in common.
//!
//! `GET /schemas` would be faster, but some registries lack it, cut it short, or leave out which versions are soft-deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coreline_client::Stop;
use coreline_http::{Registry, RegistryError};
use coreline_registry::{SubjectVersion, VersionKey};
use coreline_reports::schema::contents::{self, Contents, Problem};
use serde_json::Value;

use super::plan;
use crate::pause;

/// Subjects that are read at once.
const THREADS: usize = 8;
const TRIES: u32 = 3;

/// The schemas of `known` versions are not fetched again.
pub fn read(registry: &Registry, known: &[SubjectVersion], stop: &Stop) -> Result<Contents, RegistryError> {
    let reader = Reader { registry, known: known.iter().map(|version| (version.key(), version)).collect(), stop };
    let listed = reader.get("/subjects?deleted=true")?;
    let subjects: Vec<String> = serde_json::from_value(listed).map_err(|_| reader.unusable("/subjects", "a list of names"))?;
    let mut contents = Contents::default();
    contents.add_settings(None, &reader.get("/config")?, &reader.optional("/mode")?);
    let parts = std::thread::scope(|scope| {
        let shares = subjects.chunks(subjects.len().div_ceil(THREADS).max(1));
        let threads = Vec::from_iter(shares.map(|share| scope.spawn(|| reader.subjects(share))));
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))))
    });
    for part in parts {
        let part = part?;
        contents.versions.extend(part.versions);
        contents.settings.extend(part.settings);
        contents.problems.extend(part.problems);
    }
    reader.add_referenced(&mut contents)?;
    // Only Confluent's registry tells the highest id that it has given out.
    let without_context = contents.versions.iter().filter(|version| plan::context_of(&version.subject).is_none());
    if let Some(id) = without_context.map(|version| version.id).max() {
        contents.highest_id = contents::number(&reader.optional(&format!("/schemas/ids/{id}?fetchMaxId=true"))?, "maxId").unwrap_or(0);
    }
    Ok(contents)
}

struct Reader<'a> {
    registry: &'a Registry,
    known: BTreeMap<VersionKey, &'a SubjectVersion>,
    stop: &'a Stop,
}

impl Reader<'_> {
    fn subjects(&self, subjects: &[String]) -> Result<Contents, RegistryError> {
        let mut contents = Contents::default();
        for subject in subjects {
            // In this order, a version that is registered in between does not seem deleted.
            let all = self.numbers(subject, "?deleted=true")?;
            let live = self.numbers(subject, "")?;
            for number in all.union(&live) {
                self.add_version(&mut contents, VersionKey { subject: subject.clone(), version: *number }, !live.contains(number))?;
            }
            let name = Registry::escape(subject);
            let config = self.optional(&format!("/config/{name}?defaultToGlobal=false"))?;
            if config["alias"].as_str().is_some_and(|alias| !alias.is_empty() && alias != subject) {
                let why = "it answers with the versions of another subject, so its own cannot be read; use --from-topic".to_owned();
                contents.problems.push(Problem { name: format!("alias:{subject}"), why });
            }
            contents.add_settings(Some(subject), &config, &self.optional(&format!("/mode/{name}?defaultToGlobal=false"))?);
        }
        Ok(contents)
    }

    fn add_version(&self, contents: &mut Contents, key: VersionKey, is_deleted: bool) -> Result<(), RegistryError> {
        if let Some(known) = self.known.get(&key) {
            contents.versions.push(SubjectVersion { is_deleted, ..(*known).clone() });
            return Ok(());
        }
        let read = match self.get(&format!("/subjects/{}/versions/{}?deleted=true", Registry::escape(&key.subject), key.version)) {
            Ok(json) => contents::version(&json),
            // It was hard-deleted just now.
            Err(error) if error.is_not_found() && !self.numbers(&key.subject, "?deleted=true")?.contains(&key.version) => return Ok(()),
            // Registries answer so for an old schema that they can no longer parse.
            Err(error) if matches!(error.status, Some(404 | 422 | 500)) => Err(error.message),
            Err(error) => return Err(error),
        };
        match read {
            // An alias answers with the versions of another subject.
            Ok(version) if version.subject != key.subject => {}
            Ok(version) => contents.versions.push(SubjectVersion { is_deleted, ..version }),
            Err(why) => contents.problems.push(Problem { name: plan::version_name(&key.subject, key.version), why }),
        }
        Ok(())
    }

    /// A version that was read late may reference one that was registered after its subject was read.
    fn add_referenced(&self, contents: &mut Contents) -> Result<(), RegistryError> {
        let mut asked: BTreeSet<VersionKey> = contents.versions.iter().map(SubjectVersion::key).collect();
        let mut next = 0;
        while let Some(version) = contents.versions.get(next) {
            for reference in version.schema.references.clone() {
                let key = VersionKey { subject: reference.subject, version: reference.version };
                if key.version > 0 && asked.insert(key.clone()) {
                    self.add_version(contents, key, false)?;
                }
            }
            next += 1;
        }
        Ok(())
    }

    fn numbers(&self, subject: &str, query: &str) -> Result<BTreeSet<i32>, RegistryError> {
        let path = format!("/subjects/{}/versions{query}", Registry::escape(subject));
        match self.get(&path) {
            // Without this code it is a proxy's answer, which says nothing about the subject.
            Err(error) if error.code == Some(40401) => Ok(BTreeSet::new()),
            answer => serde_json::from_value(answer?).map_err(|_| self.unusable(&path, "a list of numbers")),
        }
    }

    /// Null if it is not set, or if the registry has no such path.
    fn optional(&self, path: &str) -> Result<Value, RegistryError> {
        self.get(path).or_else(|error| if matches!(error.status, Some(404 | 405 | 501)) { Ok(Value::Null) } else { Err(error) })
    }

    fn get(&self, path: &str) -> Result<Value, RegistryError> {
        let mut tries = 0;
        loop {
            if self.stop.is_raised() {
                return Err(RegistryError { status: None, code: None, message: "interrupted".into() });
            }
            tries += 1;
            match self.registry.get(path) {
                Err(error) if error.is_passing() && error.status != Some(501) && tries < TRIES => pause(Duration::from_millis(300) * tries),
                answer => return answer,
            }
        }
    }

    fn unusable(&self, path: &str, expected: &str) -> RegistryError {
        let message = format!("{} answers {path} with something other than {expected}; is it a schema registry?", self.registry);
        RegistryError { status: Some(200), code: None, message }
    }
}
