//! Resolves the references of a schema to the texts that its parser needs.

use std::collections::{BTreeSet, VecDeque};

use coreline_metadata::schemas::{SchemaImage, VersionEntry};
use coreline_registry::{Code, Deleted, Reference, Schema, SchemaType};

use super::Outcome;

/// A schema as a parser needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source<'a> {
    /// The format.
    pub schema_type: SchemaType,
    /// The text.
    pub text: &'a str,
    /// The name and text of all that it references, the direct references first.
    pub references: Vec<(&'a str, &'a str)>,
}

/// Replaces -1 by the latest version, and refuses a reference to a version that does not count.
pub(super) fn pin(image: &SchemaImage, references: &mut [Reference], deleted: Deleted) -> Outcome<()> {
    for reference in references {
        if reference.version == -1 {
            reference.version = image.live_versions(&reference.subject).next_back().map_or(-1, |(number, _)| number);
        }
        if image.version(&reference.subject, reference.version).is_none_or(|entry| !deleted.admits(entry.is_deleted)) {
            return Err(missing(reference));
        }
    }
    Ok(())
}

/// These references and theirs, each once and the nearest first, with the version that each names. Imports can bring cycles.
pub(super) fn closure<'a>(image: &'a SchemaImage, references: &'a [Reference]) -> Vec<(&'a Reference, Option<VersionEntry>)> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    // One version can be referenced under many names, and must not fill the queue for each.
    let mut expanded = BTreeSet::new();
    let mut waiting: VecDeque<&Reference> = references.iter().collect();
    while let Some(reference) = waiting.pop_front().filter(|_| found.len() <= REFERENCES_MAX) {
        if seen.insert(reference) {
            let entry = image.version(&reference.subject, reference.version);
            let stored = entry.filter(|entry| expanded.insert(entry.id)).and_then(|entry| image.schema(entry.id));
            waiting.extend(stored.into_iter().flat_map(|stored| &stored.schema.references));
            found.push((reference, entry));
        }
    }
    found
}

/// The subjects of all that a schema references, directly or not.
pub fn referenced_subjects<'a>(image: &'a SchemaImage, schema: &'a Schema) -> BTreeSet<&'a str> {
    closure(image, &schema.references).into_iter().map(|(reference, _)| reference.subject.as_str()).collect()
}

/// The schema with the texts of all that it references.
pub(super) fn source<'a>(image: &'a SchemaImage, schema: &'a Schema) -> Outcome<Source<'a>> {
    let mut references = Vec::new();
    for (reference, entry) in closure(image, &schema.references) {
        let stored = entry.and_then(|entry| image.schema(entry.id)).ok_or_else(|| missing(reference))?;
        references.push((reference.name.as_str(), stored.schema.text.as_str()));
    }
    if references.len() > REFERENCES_MAX || references.iter().map(|(_, text)| text.len()).sum::<usize>() > REFERENCED_BYTES_MAX {
        let why = format!("Invalid schema: it references more than {REFERENCES_MAX} schemas, or more than {REFERENCED_BYTES_MAX} bytes");
        return Err(Code::InvalidSchema.because(why));
    }
    Ok(Source { schema_type: schema.schema_type, text: &schema.text, references })
}

fn missing(reference: &Reference) -> coreline_registry::RegistryError {
    let Reference { name, subject, version } = reference;
    Code::InvalidSchema.because(format!(
        "Invalid schema: No schema reference found for subject \"{subject}\" and version {version}, which it calls {name}"
    ))
}

/// Most schemas that one references, directly or not. Beyond this or the next limit it is invalid.
const REFERENCES_MAX: usize = 4096;
/// Most bytes of their texts.
const REFERENCED_BYTES_MAX: usize = 16 << 20;
