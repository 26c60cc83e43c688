//! `coreline schema list|get|register|test|delete|config|mode`: single subjects and settings.

use std::path::{Path, PathBuf};

use clap::Args;
use coreline_registry::{
    Code, Config, Deleted, Guid, Listing, Mode, Proposal, Reference, SCHEMA_BYTES_MAX, SchemaId, SchemaType, SubjectVersion, TextFormat,
    Version,
};
use coreline_text::text_file;
use serde::Serialize;
use serde_json::json;

use super::saved::schema_in;
use super::{failure, open};
use crate::client::schemas::SchemaError;
use crate::failure::Failure;
use crate::out::{Row, harmless, quoted};
use crate::outcome::say_change;
use crate::pattern::Pattern;
use crate::remote::Remote;

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// The subject.
    #[arg(required_unless_present_any = ["id", "guid"], conflicts_with_all = ["id", "guid"])]
    subject: Option<String>,
    /// A number, or `latest`.
    #[arg(long, value_name = "VERSION", default_value = "latest", conflicts_with_all = ["id", "guid"], value_parser = |text: &str| text.parse::<Version>())]
    version: Version,
    /// The id that records carry.
    #[arg(long, value_name = "ID", conflicts_with = "guid")]
    id: Option<SchemaId>,
    /// The GUID that their headers carry.
    #[arg(long, value_name = "GUID", value_parser = |text: &str| text.parse::<Guid>())]
    guid: Option<Guid>,
    /// Include soft-deleted versions.
    #[arg(long)]
    deleted: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Candidate {
    /// The subject: TOPIC-value or TOPIC-key, unless the serializers are set otherwise.
    subject: String,
    /// The file with the schema or with a registry's answer, or - for standard input.
    file: PathBuf,
    /// AVRO, PROTOBUF or JSON [default: by the content; if that does not tell, PROTOBUF for *.proto, JSON for *.json, else AVRO].
    #[arg(long = "type", value_name = "TYPE", value_parser = |text: &str| text.parse::<SchemaType>())]
    schema_type: Option<SchemaType>,
    /// A type, import or $ref that another subject defines; repeatable [default VERSION: the latest].
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<Reference>,
    /// Normalize the schema first.
    #[arg(long)]
    normalize: bool,
}

#[derive(Serialize)]
struct SubjectRow {
    subject: String,
    #[serde(rename = "type")]
    schema_type: &'static str,
    versions: u32,
    latest: i32,
    id: SchemaId,
    compatibility: &'static str,
    deleted: bool,
}

impl Row for SubjectRow {
    const HEAD: &'static [&'static str] = &["SUBJECT", "TYPE", "VERSIONS", "LATEST", "ID", "COMPATIBILITY", "STATE"];

    fn cells(&self) -> Vec<String> {
        cells![self.subject, self.schema_type, self.versions, self.latest, self.id, self.compatibility, state(self.deleted)]
    }
}

#[derive(Serialize)]
struct VersionRow {
    subject: String,
    version: i32,
    id: SchemaId,
    guid: Option<String>,
    #[serde(rename = "type")]
    schema_type: &'static str,
    deleted: bool,
}

impl VersionRow {
    fn of(version: &SubjectVersion) -> VersionRow {
        VersionRow {
            subject: version.subject.clone(),
            version: version.version,
            id: version.id,
            guid: version.guid.map(|guid| guid.to_string()),
            schema_type: version.schema.schema_type.name(),
            deleted: version.is_deleted,
        }
    }
}

impl Row for VersionRow {
    const HEAD: &'static [&'static str] = &["SUBJECT", "VERSION", "ID", "TYPE", "STATE"];

    fn cells(&self) -> Vec<String> {
        cells![self.subject, self.version, self.id, self.schema_type, state(self.deleted)]
    }
}

pub(super) fn list(remote: &Remote, names: &[String], with_versions: bool, with_deleted: bool) -> Result<(), Failure> {
    let patterns = Pattern::parse_all(names, false)?;
    let is_wanted = |subject: &str| patterns.is_empty() || patterns.iter().any(|pattern| pattern.fits(subject));
    let deleted = Deleted::from_flags(with_deleted, false);
    let mut session = open(remote)?;
    let mut subjects = session.cluster.schemas().subjects("", deleted).map_err(failure)?;
    subjects.retain(|subject| is_wanted(&subject.name));
    if let Some(name) = patterns.iter().find(|pattern| !pattern.is_open() && !subjects.iter().any(|subject| pattern.fits(&subject.name))) {
        return Err(Failure::Failed(format!("there is no subject '{}'; list them with `coreline schema list --deleted`", name.text())));
    }
    let mut versions = Vec::new();
    if with_versions || subjects.iter().any(|subject| subject.schema_type == SchemaType::Protobuf) {
        let prefix = if let [only] = &subjects[..] { only.name.clone() } else { String::new() };
        versions = session.cluster.schemas().list(&Listing { prefix, deleted, ..Listing::default() }, 0, usize::MAX).map_err(failure)?;
        versions.retain(|version| is_wanted(&version.subject));
    }
    for version in versions.iter().filter(|version| coreline_schema::has_two_numberings(&version.schema.text)) {
        note!(
            "subject {}, version {}: clients differ on the indexes of its nested messages, so a record of one may be read as another. \
             Register a version that declares them before its maps",
            quoted(&version.subject),
            version.version
        );
    }
    if with_versions {
        session.out.rows(&Vec::from_iter(versions.iter().map(VersionRow::of)))
    } else {
        session.out.rows(&Vec::from_iter(subjects.into_iter().map(|subject| SubjectRow {
            subject: subject.name,
            schema_type: subject.schema_type.name(),
            versions: subject.version_count,
            latest: subject.latest_version,
            id: subject.latest_id,
            compatibility: subject.compatibility.name(),
            deleted: subject.is_deleted,
        })))
    }
}

pub(super) fn get(remote: &Remote, args: &Get) -> Result<(), Failure> {
    let mut session = open(remote)?;
    let mut schemas = session.cluster.schemas();
    let found = match (args.id, args.guid) {
        (Some(id), _) => schemas.by_id(id, None, TextFormat::Stored),
        (_, Some(guid)) => schemas.by_guid(guid, TextFormat::Stored),
        _ => {
            let deleted = Deleted::from_flags(args.deleted, false);
            schemas.version(args.subject.as_deref().unwrap_or_default(), args.version, deleted, TextFormat::Stored)
        }
    };
    let found = found.map_err(failure)?;
    if session.out.json {
        let mut whole = json!(VersionRow::of(&found));
        let written = super::contents::version_json(&found);
        whole["schema"] = written["schema"].clone();
        whole["references"] = written.get("references").cloned().unwrap_or(json!([]));
        whole["metadata"] = written["metadata"].clone();
        whole["rule_set"] = written["ruleSet"].clone();
        return session.out.value(&whole);
    }
    found.schema.text.lines().try_for_each(|line| session.out.line(&line.replace('\t', "  ")))?;
    session.out.flush()
}

pub(super) fn register(remote: &Remote, candidate: &Candidate) -> Result<(), Failure> {
    let proposal = candidate.proposal()?;
    let refused = candidate.refusal(proposal.schema.schema_type);
    let mut session = open(remote)?;
    let before = session.cluster.schemas().versions(&candidate.subject, Deleted::Hidden).unwrap_or_default();
    let version = session.cluster.schemas().register(proposal).map_err(refused)?;
    if before.contains(&version.version) {
        note!("unchanged");
    }
    let line = format!("subject {} has the schema as version {}, with id {}", quoted(&version.subject), version.version, version.id);
    session.out.value_or_line(&json!(VersionRow::of(&version)), &line)
}

pub(super) fn test(remote: &Remote, candidate: &Candidate) -> Result<(), Failure> {
    let proposal = candidate.proposal()?;
    let refused = candidate.refusal(proposal.schema.schema_type);
    let mut session = open(remote)?;
    let reasons = session.cluster.schemas().test(proposal, None).map_err(refused)?;
    let verdict = if reasons.is_empty() { "compatible" } else { "incompatible" };
    session.out.value_or_line(&json!({ "compatible": reasons.is_empty(), "reasons": reasons }), verdict)?;
    reasons.iter().for_each(|reason| note!("{}", harmless(reason)));
    if reasons.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}

pub(super) fn delete(remote: &Remote, subject: &str, version: Option<Version>, permanent: bool) -> Result<(), Failure> {
    let mut session = open(remote)?;
    let mut schemas = session.cluster.schemas();
    let deleted = match version {
        Some(version) => schemas.delete_version(subject, version, permanent).map(|number| vec![number]),
        None => schemas.delete_subject(subject, permanent),
    };
    let versions = deleted.map_err(failure)?;
    let numbers = Vec::from_iter(versions.iter().map(i32::to_string)).join(", ");
    let line = format!("{} version {numbers} of subject {}", if permanent { "removed" } else { "soft-deleted" }, quoted(subject));
    session.out.value_or_line(&json!({ "subject": subject, "versions": versions, "permanent": permanent }), &line)
}

pub(super) fn config(remote: &Remote, subject: Option<&str>, change: Config, unset: bool) -> Result<(), Failure> {
    let mut session = open(remote)?;
    let mut schemas = session.cluster.schemas();
    let show = |config: &Config| {
        format!("{}{}", config.compatibility.unwrap_or_default().name(), if config.normalize == Some(true) { ", normalized" } else { "" })
    };
    let before = if unset || !change.is_empty() { schemas.config(subject, true).ok() } else { None };
    if unset {
        schemas.delete_config(subject).map_err(failure)?;
    } else if !change.is_empty() {
        schemas.set_config(subject, change).map_err(failure)?;
    }
    let config = schemas.config(subject, true).map_err(failure)?;
    let level = config.compatibility.unwrap_or_default().name();
    let normalize = config.normalize.unwrap_or(false);
    let line = show(&config);
    if let Some(before) = before {
        say_change(&show(&before), &line);
    }
    session.out.value_or_line(&json!({ "subject": subject, "compatibility": level, "normalize": normalize }), &line)
}

pub(super) fn mode(remote: &Remote, subject: Option<&str>, set: Option<Mode>, force: bool, unset: bool) -> Result<(), Failure> {
    // Otherwise `mode READONLY` would print the mode of a subject of that name, and look like a success.
    if let Some(mode) = subject.and_then(|word| word.parse::<Mode>().ok()).filter(|_| set.is_none() && !unset) {
        return Err(Failure::Usage(format!("to set the mode, use `coreline schema mode --set {mode}`")));
    }
    let mut session = open(remote)?;
    let mut schemas = session.cluster.schemas();
    let before = if unset || set.is_some() { schemas.mode(subject, true).ok() } else { None };
    if unset {
        schemas.delete_mode(subject).map_err(failure)?;
    } else if let Some(mode) = set {
        schemas.set_mode(subject, mode, force).map_err(failure)?;
    }
    let mode = schemas.mode(subject, true).map_err(failure)?.name();
    if let Some(before) = before {
        say_change(before.name(), mode);
    }
    session.out.value_or_line(&json!({ "subject": subject, "mode": mode }), mode)
}

impl Candidate {
    fn proposal(&self) -> Result<Proposal, Failure> {
        let text = read_text(&self.file, SCHEMA_BYTES_MAX)?;
        let unusable = |why| Failure::Usage(format!("{}: {why}. For a single schema, --type names the format", self.file.display()));
        let mut schema = schema_in(&self.file, text, self.schema_type).map_err(unusable)?;
        if !self.references.is_empty() {
            schema.references.clone_from(&self.references);
        }
        Ok(Proposal { normalize: self.normalize, ..Proposal::new(&self.subject, schema) })
    }

    /// An invalid schema may only have been taken for the wrong format.
    fn refusal(&self, read_as: SchemaType) -> impl Fn(SchemaError) -> Failure + use<> {
        let is_guess = self.schema_type.is_none();
        move |error| match error {
            SchemaError::Refused(refusal) if is_guess && refusal.code == Code::InvalidSchema => {
                Failure::Failed(format!("{} (it was read as {read_as}; --type names another format)", refusal.message))
            }
            error => failure(error),
        }
    }
}

/// A file, or standard input for `-`.
pub(super) fn read_text(file: &Path, bytes_max: usize) -> Result<String, Failure> {
    text_file::read_argument(file, bytes_max).map_err(|why| Failure::Usage(format!("cannot read {}: {why}", file.display())))
}

fn parse_reference(text: &str) -> Result<Reference, String> {
    let (name, target) =
        text.rsplit_once('=').filter(|(name, target)| !name.is_empty() && !target.is_empty()).ok_or("use NAME=SUBJECT[:VERSION]")?;
    let numbered = target.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse::<Version>().ok()?)));
    let (subject, version) = numbered.unwrap_or((target, Version::Latest));
    let version = if let Version::Number(number) = version { number } else { -1 };
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

fn state(is_deleted: bool) -> String {
    if is_deleted { "deleted" } else { "live" }.to_owned()
}
