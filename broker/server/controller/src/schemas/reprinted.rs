//! Finds the version that a client has parsed and printed again, when no stored fingerprint is equal.
//!
//! Fingerprints cannot change, because the metadata has them. [`Keys`] are computed when they are needed, so they can be more lenient.

use std::collections::BTreeSet;

use coreline_metadata::schemas::{Fingerprint, SchemaImage, StoredSchema, VersionEntry};
use coreline_registry::{Code, Schema, SchemaType};

use super::check::{Parser, Source};
use super::{Outcome, contract, references, served};

/// So many of a subject's latest versions are compared. Each may have to be parsed.
const COMPARED_MAX: usize = 256;

/// What a parser computes of a schema to compare it with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    /// Equal whatever the spelling of values, and whether references are written out.
    pub parsed: Fingerprint,
    /// Also equal whatever `normalize` sorts.
    pub normalized: Fingerprint,
    /// Also equal with or without the hints of a code generator.
    pub loose: Fingerprint,
    /// Of the indexes by which records name the messages. The keys above leave these out.
    pub numbering: Fingerprint,
    /// The same for a client that normalizes.
    pub normalized_numbering: Fingerprint,
    /// The same for a client that counts the entry of every map.
    pub compiled_numbering: Fingerprint,
    /// Whether records with its id may also have `compiled_numbering`, because release 4f4e90a has stored it.
    pub has_two_numberings: bool,
}

/// How closely a version must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Registration,
    NormalizedRegistration,
    Lookup,
}

pub(super) struct Search<'a> {
    pub(super) subject: &'a str,
    /// With the client's own text.
    pub(super) schema: &'a Schema,
    /// The metadata that the version may have.
    pub(super) metadata: &'a [Option<&'a str>],
    pub(super) purpose: Purpose,
    /// The client's own parameter. It does not know about the setting.
    pub(super) is_normalized_by_client: bool,
    pub(super) fits: &'a dyn Fn(i32, VersionEntry) -> bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Version(i32),
    /// This version is the same, but the client's records would be read as other messages.
    NumberedOtherwise(i32),
    Nothing,
}

impl Search<'_> {
    pub(super) fn run(&self, image: &SchemaImage, parser: &dyn Parser) -> Outcome<Found> {
        let mut versions: Vec<_> = image.versions(self.subject).rev().filter(|(number, entry)| (self.fits)(*number, *entry)).collect();
        versions.sort_by_key(|(_, entry)| entry.is_deleted);
        let stored = versions.into_iter().take(COMPARED_MAX).filter_map(|(number, entry)| Some((number, image.schema(entry.id)?)));
        let mut known = Vec::new();
        for (number, stored) in stored.filter(|(_, stored)| self.agrees_beside_text(&stored.schema)) {
            match keys_of(image, parser, stored) {
                Ok(keys) => known.push((number, keys)),
                // An import may have brought a text that the parser refuses.
                Err(error) if error.code == Code::InvalidSchema => {}
                Err(error) => return Err(error),
            }
        }
        if known.is_empty() {
            return Ok(Found::Nothing);
        }
        Ok(self.choose(&parser.keys(&references::source(image, self.schema)?)?, &known))
    }

    fn agrees_beside_text(&self, known: &Schema) -> bool {
        let new = self.schema;
        // Java's Avro classes have the types of their references written out.
        let is_written_out = new.schema_type == SchemaType::Avro && new.references.is_empty();
        let unnumbered = |metadata| contract::with_version(metadata, None);
        known.schema_type == new.schema_type
            && known.rule_set == new.rule_set
            && (is_written_out || BTreeSet::from_iter(&known.references) == BTreeSet::from_iter(&new.references))
            && self.metadata.iter().any(|metadata| unnumbered(*metadata) == unnumbered(known.metadata.as_deref()))
    }

    /// The closest of these versions, and of equally close ones the first.
    fn choose(&self, new: &Keys, known: &[(i32, Keys)]) -> Found {
        let numbering = if self.is_normalized_by_client { new.normalized_numbering } else { new.numbering };
        let is_lookup = self.purpose == Purpose::Lookup;
        let distance = |known: &Keys| match self.purpose {
            _ if known.parsed == new.parsed => Some(0),
            Purpose::NormalizedRegistration | Purpose::Lookup if known.normalized == new.normalized => Some(1),
            Purpose::Lookup if known.loose == new.loose => Some(2),
            _ => None,
        };
        let equal = || known.iter().filter_map(|(number, keys)| Some((*number, keys, distance(keys)?)));
        let closest = |test: &dyn Fn(&Keys) -> bool| equal().filter(|(_, keys, _)| test(keys)).min_by_key(|(.., distance)| *distance);
        // A file whose maps were moved behind its nested messages gets a new id, which has one numbering.
        let is_moved = |known: &Keys| known.has_two_numberings && !is_lookup && known.compiled_numbering != new.compiled_numbering;
        let alike = closest(&|known| known.numbering == numbering && !is_moved(known));
        // A producer that found this id before the upgrade, and may not register, would otherwise stop.
        let as_before = || closest(&|known| is_lookup && known.has_two_numberings && known.compiled_numbering == numbering);
        match alike.or_else(as_before) {
            Some((number, ..)) => Found::Version(number),
            None => equal().next().map_or(Found::Nothing, |(number, ..)| Found::NumberedOtherwise(number)),
        }
    }
}

fn keys_of(image: &SchemaImage, parser: &dyn Parser, stored: &StoredSchema) -> Outcome<Keys> {
    let repaired = served::repaired(&stored.schema, stored.guid, &|text| parser.repaired(text));
    let source = references::source(image, &stored.schema)?;
    parser.keys(&Source { text: repaired.as_deref().unwrap_or(source.text), ..source })
}
