//! The node's work on a proposed schema: completes it, has it parsed, looks for it in its subject, and compares it with earlier versions.
//!
//! A [`Parser`] may block for seconds, so the broker runs all of this but [`exact_version`] on a thread of its own.

use std::sync::Arc;

use coreline_metadata::schemas::{Fingerprint, SchemaImage, SchemaRecord, StoredSchema, VersionEntry};
use coreline_registry::{Code, Compatibility, Config, Deleted, Mode, Proposal, Schema, SchemaType, SubjectVersion, TextFormat, Version};

use super::contract::{self, VERSION_PROPERTY};
pub use super::references::Source;
pub use super::reprinted::Keys;
use super::reprinted::{Found, Purpose, Search};
use super::{ImportedVersion, Outcome, Registration, references, register, served, subject, subject_not_found, version_not_found};

/// Understands the formats. A schema that it refuses gives [`Code::InvalidSchema`].
pub trait Parser {
    /// Parses a schema.
    fn parse(&self, schema: &Source<'_>) -> Outcome<Parsed>;
    /// What a schema is compared by if no fingerprint is equal. It is asked for the same schemas again and again.
    fn keys(&self, schema: &Source<'_>) -> Outcome<Keys>;
    /// See [`served::Repair`].
    fn repaired(&self, text: &str) -> Option<String>;
    /// Why `new` does not fit `older` in the directions of this level; nothing if it does.
    fn compare(&self, new: &Source<'_>, older: &Source<'_>, level: Compatibility) -> Outcome<Vec<String>>;
    /// The text in another form.
    fn print(&self, schema: &Source<'_>, format: TextFormat) -> Outcome<String>;
}

/// What a parser finds in a valid schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parsed {
    /// The text to store.
    pub text: String,
    /// The text to store with `normalize`.
    pub normalized_text: String,
    /// Of `text`.
    pub fingerprint: Fingerprint,
    /// Of `normalized_text`.
    pub normalized_fingerprint: Fingerprint,
    /// The names that the record name strategies can give it.
    pub record_names: Vec<String>,
    /// Why it is invalid with `normalize`, if it is.
    pub not_normalizable: Option<String>,
}

/// What a registration needs next.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// Nothing: the subject has the schema.
    Known(Box<SubjectVersion>),
    /// The controller's decision.
    New(Box<Registration>),
}

/// The live version that has exactly the proposed text, if that settles the request without a parser.
pub fn exact_version(image: &SchemaImage, proposal: &Proposal) -> Option<SubjectVersion> {
    let Proposal { subject, schema, id, version, .. } = proposal;
    let config = image.config(Some(subject));
    let latest = &latest_schema(image, subject)?.schema;
    let layers = [&latest.metadata, &latest.rule_set, &config.default_metadata, &config.override_metadata];
    if id.is_some() || version.is_some() || may_renumber(proposal) || layers.iter().any(|layer| layer.is_some()) {
        return None;
    }
    let (number, _) =
        image.live_versions(subject).rfind(|(_, entry)| image.schema(entry.id).is_some_and(|known| known.schema == *schema))?;
    image.describe(subject, number)
}

/// Checks a schema for `POST /subjects/S/versions`.
pub fn registration(image: &SchemaImage, parser: &dyn Parser, proposal: &Proposal, now_ms: i64) -> Outcome<Plan> {
    let subject = proposal.subject.as_str();
    let is_import = image.mode(Some(subject)) == Mode::Import;
    let config = image.config(Some(subject));
    let normalize = proposal.normalize || config.normalize == Some(true);
    let mut schema = tidied(image, &proposal.schema, if is_import { Deleted::Included } else { Deleted::Hidden })?;
    // An import keeps the property as the source had it.
    let wanted = proposal.version.or(asked_version(&schema).filter(|_| !is_import));
    if !is_import {
        schema = completed(image, parser, proposal, schema, &config)?;
    }
    let fits = |number: i32, entry: VersionEntry| {
        !entry.is_deleted && proposal.id.is_none_or(|id| id == entry.id) && wanted.is_none_or(|wanted| wanted == number)
    };
    // This also finds an imported text that the parser refuses.
    if let Some(known) = find(image, subject, &fits, |known| known.schema == schema).filter(|_| !may_renumber(proposal)) {
        return Ok(Plan::Known(Box::new(known)));
    }
    let mut stored = parsed(image, parser, schema.clone(), is_rewritten(image, parser, proposal, &schema, &config)?)?;
    let likenesses: &[Likeness] = if normalize { &[Likeness::Parsed, Likeness::Normalized] } else { &[Likeness::Parsed] };
    if let Some(known) = likenesses.iter().find_map(|likeness| find(image, subject, &fits, |known| likeness.matches(known, &stored))) {
        return Ok(Plan::Known(Box::new(known)));
    }
    let search = Search {
        subject,
        schema: &schema,
        metadata: &[schema.metadata.as_deref()],
        purpose: if normalize { Purpose::NormalizedRegistration } else { Purpose::Registration },
        is_normalized_by_client: proposal.normalize,
        fits: &fits,
    };
    if let Found::Version(number) = search.run(image, parser)? {
        return Ok(Plan::Known(Box::new(image.describe(subject, number).ok_or_else(|| version_not_found(number))?)));
    }
    register::check_mode(image, subject, proposal.id.is_some())?;
    if !is_import {
        check_successor(image, parser, subject, &stored.schema, wanted)?;
        if contract::property(stored.schema.metadata.as_deref(), VERSION_PROPERTY).is_some() {
            let number = register::next_version(image, subject)?;
            stored.schema.metadata = contract::with_version(stored.schema.metadata.as_deref(), Some(number));
            stored.guid = served::new_guid(&stored.schema);
        }
    }
    stored.schema.check_size()?;
    let basis = register::basis(image, subject, &stored.schema.references);
    let (id, version) = (proposal.id, proposal.version);
    Ok(Plan::New(Box::new(Registration { subject: subject.to_owned(), schema: stored, normalize, id, version, now_ms, basis })))
}

/// Answers `POST /subjects/S`: by the exact text, then by its two fingerprints, then by its keys.
pub fn lookup(image: &SchemaImage, parser: &dyn Parser, proposal: &Proposal, deleted: Deleted) -> Outcome<SubjectVersion> {
    let subject = proposal.subject.as_str();
    if !image.versions(subject).any(|(_, entry)| deleted.admits(entry.is_deleted)) {
        return Err(subject_not_found(subject));
    }
    let schema = tidied(image, &proposal.schema, Deleted::Included)?;
    let wanted = asked_version(&schema);
    let fits = |number: i32, entry: VersionEntry| deleted.admits(entry.is_deleted) && wanted.is_none_or(|wanted| wanted == number);
    if let Some(known) = find(image, subject, &fits, |known| known.schema == schema).filter(|_| !may_renumber(proposal)) {
        return Ok(known);
    }
    let plain = parsed(image, parser, schema.clone(), false)?;
    // A client does not know what the settings have added to its metadata.
    let mut merged = plain.clone();
    merged.schema.metadata = contract::merged(&image.config(Some(subject)), plain.schema.metadata.as_deref())?;
    let tries = [(Likeness::Parsed, &plain), (Likeness::Normalized, &plain), (Likeness::Normalized, &merged)];
    let found = tries.into_iter().find_map(|(likeness, stored)| find(image, subject, &fits, |known| likeness.matches(known, stored)));
    if let Some(known) = found.filter(|_| !may_renumber(proposal)) {
        return Ok(known);
    }
    let metadata = &[schema.metadata.as_deref(), merged.schema.metadata.as_deref()];
    let is_normalized_by_client = proposal.normalize;
    let search = Search { subject, schema: &schema, metadata, purpose: Purpose::Lookup, is_normalized_by_client, fits: &fits };
    match search.run(image, parser)? {
        Found::Version(number) => image.describe(subject, number).ok_or_else(|| version_not_found(number)),
        Found::NumberedOtherwise(number) => Err(Code::SchemaNotFound.because(format!(
            "Schema not found. Version {number} has the same messages under other indexes, because only one of the two counts the entries \
             of maps, so a record could be read as another message. Declare nested messages before maps, or register this form too"
        ))),
        Found::Nothing => Err(Code::SchemaNotFound.because("Schema not found")),
    }
}

/// Answers `POST /compatibility/...` with the reasons why the schema is incompatible. Anything fits a subject without versions.
pub fn test(image: &SchemaImage, parser: &dyn Parser, proposal: &Proposal, against: Option<Version>) -> Outcome<Vec<String>> {
    let subject = proposal.subject.as_str();
    let mut earlier: Vec<_> = image.live_versions(subject).rev().collect();
    match against {
        None => {}
        Some(Version::Latest) => earlier.truncate(1),
        Some(Version::Number(wanted)) => {
            earlier.retain(|(number, _)| *number == wanted);
            earlier.first().ok_or_else(|| version_not_found(wanted))?;
        }
    }
    let config = image.config(Some(subject));
    let schema = completed(image, parser, proposal, tidied(image, &proposal.schema, Deleted::Hidden)?, &config)?;
    let stored = parsed(image, parser, schema, proposal.normalize || config.normalize == Some(true))?;
    incompatibilities(image, parser, &stored.schema, &earlier, &config)
}

/// The version with its text in another form.
pub fn printed(image: &SchemaImage, parser: &dyn Parser, mut version: SubjectVersion, format: TextFormat) -> Outcome<SubjectVersion> {
    if format.changes(version.schema.schema_type) {
        version.schema.text = parser.print(&references::source(image, &version.schema)?, format)?;
    }
    Ok(version)
}

/// Parses the versions of an import. Each comes with the reason why the parser refuses its text, if it does.
pub fn import(
    image: &SchemaImage,
    parser: &dyn Parser,
    versions: Vec<SubjectVersion>,
    validate_only: bool,
) -> Outcome<Vec<Outcome<(ImportedVersion, Option<String>)>>> {
    // Later versions of the request may reference earlier ones.
    let mut image = image.clone();
    let mut outcomes = Vec::new();
    for version in versions {
        let mut imported = match unparsed(version) {
            Ok(imported) => imported,
            Err(error) => {
                outcomes.push(Err(error));
                continue;
            }
        };
        // The fingerprints say how records are read, and that follows the text that is served.
        let repaired = served::repaired(&imported.schema.schema, imported.schema.guid, &|text| parser.repaired(text));
        let parse = |source: Source<'_>| parser.parse(&Source { text: repaired.as_deref().unwrap_or(source.text), ..source });
        let refusal = match references::source(&image, &imported.schema.schema).map(parse) {
            Ok(Ok(Parsed { fingerprint, normalized_fingerprint, record_names, .. })) => {
                imported.schema = StoredSchema { fingerprint, normalized_fingerprint, record_names, ..imported.schema };
                None
            }
            Ok(Err(error)) if error.code != Code::InvalidSchema => return Err(error),
            // A dry run has not stored the references that came in earlier requests.
            Err(_) if validate_only => None,
            Ok(Err(error)) | Err(error) => Some(error.message),
        };
        let ImportedVersion { subject, number, entry, schema, .. } = &imported;
        if image.version(subject, *number).is_none() && image.may_mean(entry.id, schema) {
            if image.schema(entry.id).is_none() {
                image.replay(&SchemaRecord::Schema { id: entry.id, schema: Arc::new(schema.clone()) });
            }
            image.replay(&SchemaRecord::Version { subject: subject.clone(), number: *number, entry: *entry });
        }
        outcomes.push(Ok((imported, refusal)));
    }
    Ok(outcomes)
}

/// How closely two texts must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Likeness {
    Parsed,
    Normalized,
}

impl Likeness {
    /// Whether a proposed schema may get the id of a known one.
    pub(super) fn is_identical(self, known: &StoredSchema, new: &StoredSchema) -> bool {
        self.ignores_metadata(known, new) && known.schema.metadata == new.schema.metadata
    }

    /// The same, except for the number that the registry has written into the metadata.
    fn matches(self, known: &StoredSchema, new: &StoredSchema) -> bool {
        let unnumbered = |stored: &StoredSchema| contract::with_version(stored.schema.metadata.as_deref(), None);
        self.ignores_metadata(known, new) && unnumbered(known) == unnumbered(new)
    }

    fn ignores_metadata(self, known: &StoredSchema, new: &StoredSchema) -> bool {
        let (a, b) = (&known.schema, &new.schema);
        let sorted = |schema: &Schema| schema.references.iter().cloned().collect::<std::collections::BTreeSet<_>>();
        let is_same_text = match self {
            Likeness::Parsed => known.fingerprint == new.fingerprint && a.references == b.references,
            Likeness::Normalized => known.normalized_fingerprint == new.normalized_fingerprint && sorted(a) == sorted(b),
        };
        is_same_text && a.schema_type == b.schema_type && a.rule_set == b.rule_set
    }
}

/// The schema with fixed versions in its references, and with its metadata and rules in their stored form.
fn tidied(image: &SchemaImage, proposed: &Schema, referenced: Deleted) -> Outcome<Schema> {
    let mut schema = proposed.clone();
    references::pin(image, &mut schema.references, referenced)?;
    schema.metadata = contract::metadata(proposed.metadata.as_deref())?;
    schema.rule_set = contract::rule_set(proposed.rule_set.as_deref())?;
    Ok(schema)
}

/// What the request leaves out comes from the latest version, so that a plain serializer cannot drop a rule. An empty object drops it.
fn completed(image: &SchemaImage, parser: &dyn Parser, proposal: &Proposal, mut schema: Schema, config: &Config) -> Outcome<Schema> {
    if let Some(StoredSchema { schema: latest, guid, .. }) = latest_schema(image, &proposal.subject) {
        let given = &proposal.schema;
        if given.text.trim().is_empty() && (given.metadata.is_some() || given.rule_set.is_some()) {
            schema = Schema { metadata: schema.metadata, rule_set: schema.rule_set, ..latest.clone() };
            schema.text = served::repaired(latest, *guid, &|text| parser.repaired(text)).unwrap_or(schema.text);
        }
        if given.metadata.is_none() {
            schema.metadata.clone_from(&latest.metadata);
        }
        if given.rule_set.is_none() {
            schema.rule_set.clone_from(&latest.rule_set);
        }
    }
    schema.metadata = contract::merged(config, schema.metadata.as_deref())?;
    Ok(schema)
}

fn parsed(image: &SchemaImage, parser: &dyn Parser, mut schema: Schema, normalize: bool) -> Outcome<StoredSchema> {
    if schema.text.trim().is_empty() {
        return Err(Code::InvalidSchema.because("Empty schema"));
    }
    let mut found = parser.parse(&references::source(image, &schema)?)?;
    if normalize {
        found.not_normalizable.map_or(Ok(()), |why| Err(Code::InvalidSchema.because(format!("Invalid schema: {why}"))))?;
        schema.text = found.normalized_text;
        schema.references.sort();
        schema.references.dedup();
        // That text may number its messages otherwise.
        found = parser.parse(&references::source(image, &schema)?)?;
    }
    let Parsed { text, fingerprint, normalized_fingerprint, record_names, .. } = found;
    schema.text = text;
    Ok(StoredSchema { guid: served::new_guid(&schema), schema, fingerprint, normalized_fingerprint, record_names })
}

/// Whether the normalized text is stored. The setting alone never changes the indexes of messages, because the client does not know of it.
fn is_rewritten(image: &SchemaImage, parser: &dyn Parser, proposal: &Proposal, schema: &Schema, config: &Config) -> Outcome<bool> {
    if proposal.normalize || config.normalize != Some(true) {
        return Ok(proposal.normalize);
    }
    if !spells_out_entries(schema) {
        return Ok(true);
    }
    let keys = parser.keys(&references::source(image, schema)?)?;
    Ok(keys.numbering == keys.normalized_numbering)
}

/// With `normalize`, Java does not count the entries of maps that its text spells out. So an equal text may number messages otherwise.
fn may_renumber(proposal: &Proposal) -> bool {
    proposal.normalize && spells_out_entries(&proposal.schema)
}

fn spells_out_entries(schema: &Schema) -> bool {
    schema.schema_type == SchemaType::Protobuf && schema.text.contains("map_entry")
}

/// Refuses a schema that may not be the subject's next version.
fn check_successor(image: &SchemaImage, parser: &dyn Parser, subject: &str, schema: &Schema, wanted: Option<i32>) -> Outcome<()> {
    let next = register::next_version(image, subject)?;
    if wanted.is_some_and(|wanted| wanted != next) {
        return Err(Code::InvalidSchema.because(format!("Version is not one more than previous version: the next one is {next}")));
    }
    let earlier: Vec<_> = image.live_versions(subject).rev().collect();
    let reasons = incompatibilities(image, parser, schema, &earlier, &image.config(Some(subject)))?;
    if reasons.is_empty() {
        return Ok(());
    }
    let details = reasons.join(", ");
    Err(Code::Incompatible
        .because(format!("Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{details}]")))
}

/// Why the schema does not fit the first of these versions that it does not fit. The latest comes first.
fn incompatibilities(
    image: &SchemaImage,
    parser: &dyn Parser,
    schema: &Schema,
    earlier: &[(i32, VersionEntry)],
    config: &Config,
) -> Outcome<Vec<String>> {
    let level = config.compatibility.unwrap_or_default();
    if level == Compatibility::None {
        return Ok(Vec::new());
    }
    let group_of = |schema: &Schema| contract::property(schema.metadata.as_deref(), config.compatibility_group.as_deref()?);
    let group = group_of(schema);
    let earlier = earlier.iter().filter_map(|(number, entry)| Some((number, &image.schema(entry.id)?.schema)));
    let peers = earlier.filter(|(_, older)| group.is_none() || group_of(older) == group);
    let new = references::source(image, schema)?;
    for (number, older) in peers.take(if level.is_transitive() { usize::MAX } else { 1 }) {
        let mut reasons = match references::source(image, older) {
            Ok(older) => parser.compare(&new, &older, level)?,
            Err(error) => vec![format!("The earlier version cannot be read. {error}")],
        };
        if !reasons.is_empty() {
            reasons.push(format!("{{oldSchemaVersion: {number}}}"));
            reasons.push(format!("{{oldSchema: '{}'}}", older.text));
            reasons.push(format!("{{validateFields: 'false', compatibility: '{level}'}}"));
            return Ok(reasons);
        }
    }
    Ok(Vec::new())
}

/// A version of an import, before its text is parsed.
fn unparsed(version: SubjectVersion) -> Outcome<ImportedVersion> {
    let SubjectVersion { mut subject, version: number, id, guid, is_deleted, registered_ms, mut schema } = version;
    subject::check_name(&mut subject)?;
    schema.check_size()?;
    if number < 1 || id < 0 {
        return Err(Code::InvalidVersion.because(format!("Version {number} with id {id}: versions begin at 1, and ids at 0")));
    }
    schema.references.iter_mut().for_each(|reference| subject::drop_default_context(&mut reference.subject));
    schema.metadata = contract::metadata(schema.metadata.as_deref())?;
    schema.rule_set = contract::rule_set(schema.rule_set.as_deref())?;
    let mut schema = StoredSchema::unparsed(schema);
    schema.guid = guid.unwrap_or_else(|| served::new_guid(&schema.schema));
    Ok(ImportedVersion { subject, number, entry: VersionEntry { id, is_deleted, registered_ms }, schema, has_own_guid: guid.is_some() })
}

/// The latest version that fits and whose schema passes a test. A live one is preferred.
fn find(
    image: &SchemaImage,
    subject: &str,
    fits: &dyn Fn(i32, VersionEntry) -> bool,
    test: impl Fn(&StoredSchema) -> bool,
) -> Option<SubjectVersion> {
    let found = image.versions(subject).filter(|(number, entry)| fits(*number, *entry) && image.schema(entry.id).is_some_and(|s| test(s)));
    let (number, _) = found.max_by_key(|(number, entry)| (!entry.is_deleted, *number))?;
    image.describe(subject, number)
}

fn latest_schema<'a>(image: &'a SchemaImage, subject: &str) -> Option<&'a StoredSchema> {
    let (_, entry) = image.live_versions(subject).next_back()?;
    Some(image.schema(entry.id)?)
}

/// The number that the client's own metadata asks for. 0 leaves it to the registry.
fn asked_version(schema: &Schema) -> Option<i32> {
    contract::property(schema.metadata.as_deref(), VERSION_PROPERTY)?.parse().ok().filter(|number| *number > 0)
}
