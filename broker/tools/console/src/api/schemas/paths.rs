//! The paths of the registry. Versions and GUIDs stay text here, because a wrong one has an error code of its own. Pure.

use coreline_registry::SchemaId;

/// A request that changes nothing. `is_bare` asks for the text of the schema alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Read {
    Root,
    ClusterId,
    Contexts,
    Types,
    Schemas,
    ById { id: SchemaId, is_bare: bool },
    SubjectsOfId(SchemaId),
    VersionsOfId(SchemaId),
    ByGuid(String),
    IdsOfGuid(String),
    Subjects,
    Versions { subject: String },
    Version { subject: String, version: String, is_bare: bool },
    ReferencedBy { subject: String, version: String },
    WithMetadata { subject: String },
    Lookup { subject: String },
    Test { subject: String, version: Option<String> },
    Config { subject: Option<String> },
    Mode { subject: Option<String> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Register { subject: String },
    DeleteSubject { subject: String },
    DeleteVersion { subject: String, version: String },
    SetConfig { subject: Option<String> },
    DeleteConfig { subject: Option<String> },
    SetMode { subject: Option<String> },
    DeleteMode { subject: Option<String> },
}

impl Read {
    pub(crate) fn find(method: &str, parts: &[&str]) -> Option<Read> {
        let text = |part: &&str| (*part).to_owned();
        Some(match (method, parts) {
            ("GET" | "POST", []) => Read::Root,
            ("GET", ["v1", "metadata", "id"]) => Read::ClusterId,
            ("GET", ["contexts"]) => Read::Contexts,
            ("GET", ["schemas"]) => Read::Schemas,
            ("GET", ["schemas", "types"]) => Read::Types,
            ("GET", ["schemas", "ids", id]) => Read::ById { id: id.parse().ok()?, is_bare: false },
            ("GET", ["schemas", "ids", id, "schema"]) => Read::ById { id: id.parse().ok()?, is_bare: true },
            ("GET", ["schemas", "ids", id, "subjects"]) => Read::SubjectsOfId(id.parse().ok()?),
            ("GET", ["schemas", "ids", id, "versions"]) => Read::VersionsOfId(id.parse().ok()?),
            ("GET", ["schemas", "guids", guid]) => Read::ByGuid(text(guid)),
            ("GET", ["schemas", "guids", guid, "ids"]) => Read::IdsOfGuid(text(guid)),
            ("GET", ["subjects"]) => Read::Subjects,
            ("POST", ["subjects", subject]) => Read::Lookup { subject: unqualified(subject)? },
            ("GET", ["subjects", subject, "metadata"]) => Read::WithMetadata { subject: unqualified(subject)? },
            ("GET", ["subjects", subject, "versions"]) => Read::Versions { subject: unqualified(subject)? },
            ("GET", ["subjects", subject, "versions", version, rest @ ..]) if matches!(rest, [] | ["schema"]) => {
                Read::Version { subject: unqualified(subject)?, version: text(version), is_bare: !rest.is_empty() }
            }
            ("GET", ["subjects", subject, "versions", version, "referencedby"]) => {
                Read::ReferencedBy { subject: unqualified(subject)?, version: text(version) }
            }
            ("POST", ["compatibility", "subjects", subject, "versions", version @ ..]) if version.len() <= 1 => {
                Read::Test { subject: unqualified(subject)?, version: version.first().map(text) }
            }
            ("GET", ["config", rest @ ..]) => Read::Config { subject: scope(rest)? },
            ("GET", ["mode", rest @ ..]) => Read::Mode { subject: scope(rest)? },
            _ => return None,
        })
    }
}

impl Change {
    pub(crate) fn find(method: &str, parts: &[&str]) -> Option<Change> {
        Some(match (method, parts) {
            ("POST", ["subjects", subject, "versions"]) => Change::Register { subject: unqualified(subject)? },
            ("DELETE", ["subjects", subject]) => Change::DeleteSubject { subject: unqualified(subject)? },
            ("DELETE", ["subjects", subject, "versions", version]) => {
                Change::DeleteVersion { subject: unqualified(subject)?, version: (*version).to_owned() }
            }
            ("PUT", ["config", rest @ ..]) => Change::SetConfig { subject: scope(rest)? },
            ("DELETE", ["config", rest @ ..]) => Change::DeleteConfig { subject: scope(rest)? },
            ("PUT", ["mode", rest @ ..]) => Change::SetMode { subject: scope(rest)? },
            ("DELETE", ["mode", rest @ ..]) => Change::DeleteMode { subject: scope(rest)? },
            _ => return None,
        })
    }
}

/// A subject without the name of the default context; `None` for that name alone. The broker refuses other contexts.
pub(super) fn unqualified(subject: &str) -> Option<String> {
    Some(subject.strip_prefix(":.:").unwrap_or(subject)).filter(|name| !name.is_empty()).map(str::to_owned)
}

/// What follows `/config` or `/mode`: a subject, or nothing for the global settings.
fn scope(rest: &[&str]) -> Option<Option<String>> {
    match rest {
        [] => Some(None),
        [subject] => Some(unqualified(subject)),
        _ => None,
    }
}
