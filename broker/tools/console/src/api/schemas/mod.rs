//! Confluent's REST API for schemas. Each path becomes a request of `coreline_registry`; the broker decides everything else.
//!
//! | file | owns |
//! |---|---|
//! | `paths` | the paths |
//! | `bodies` | the JSON of requests |
//! | `shapes` | the JSON of responses |

mod bodies;
mod paths;
mod shapes;

use coreline_client::metadata::Topics;
use coreline_registry::{Deleted, Listing, Query as Question, SchemaType, SubjectVersion, TextFormat, Version};
use serde_json::json;

use self::paths::unqualified;
pub(super) use self::paths::{Change, Read};
use super::answer::{Answer, Refusal};
use super::limits::{AT_ONCE_BYTES_MAX, PARSED_WITHIN};
use super::query::Query;
use super::raw::{Array, Object};
use super::service::Call;

/// The only context.
const DEFAULT_CONTEXT: &str = ".";

/// Answers a lookup by id or GUID as [`read`] does, if `known` has the schema.
pub(super) fn read_known(read: &Read, query: &Query, known: impl Fn(Question) -> Option<SubjectVersion>) -> Option<Answer> {
    let format = TextFormat::from_parameter(query.get("format").unwrap_or_default());
    let small = |question| known(question).filter(|found| found.schema.size_bytes() <= AT_ONCE_BYTES_MAX);
    Page::of(query).ok()?;
    match read {
        Read::ById { id, is_bare } if !query.flag("fetchMaxId") => {
            let found = small(Question::ById { id: *id, subject: query.get("subject").and_then(unqualified), format })?;
            Some(if *is_bare { Answer::of_text(found.schema.text) } else { shapes::by_id(&found).into() })
        }
        Read::ByGuid(guid) => Some(shapes::version(&small(Question::ByGuid { guid: guid.parse().ok()?, format })?).into()),
        _ => None,
    }
}

pub(super) fn read(call: &mut Call<'_>, read: &Read) -> Result<Answer, Refusal> {
    let request = call.request;
    let query = &request.query;
    let deleted = Deleted::from_flags(query.flag("deleted"), query.flag("deletedOnly"));
    let format = TextFormat::from_parameter(query.get("format").unwrap_or_default());
    let page = Page::of(query)?;
    call.cluster.set_timeout(PARSED_WITHIN);
    let mut registry = call.cluster.schemas();
    Ok(match read {
        Read::Root => Answer::of(&json!({})),
        Read::ClusterId => {
            let id = call.cluster.retry(|cluster| cluster.metadata(Topics::None))?.cluster_id;
            // The second is the name that Confluent's registry has by default.
            let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": "schema-registry" });
            Answer::of(&json!({ "scope": { "path": [], "clusters": clusters } }))
        }
        Read::Contexts => page.answer([DEFAULT_CONTEXT]),
        Read::Types => Answer::of(&SchemaType::ALL.map(SchemaType::name)),
        Read::Schemas => list(call, deleted, page)?,
        Read::ById { id, is_bare } => {
            let found = registry.by_id(*id, query.get("subject").and_then(unqualified).as_deref(), format)?;
            if *is_bare {
                return Ok(Answer::of_text(found.schema.text));
            }
            let highest = if query.flag("fetchMaxId") { Some(registry.status()?.highest_id) } else { None };
            shapes::by_id(&found).with_some("maxId", highest).into()
        }
        Read::SubjectsOfId(id) => {
            let mut keys = registry.versions_of_id(*id, deleted)?;
            keys.dedup_by(|one, other| one.subject == other.subject);
            page.answer(keys.into_iter().map(|key| key.subject))
        }
        Read::VersionsOfId(id) => page.answer(registry.versions_of_id(*id, deleted)?),
        Read::ByGuid(guid) => shapes::version(&registry.by_guid(guid.parse()?, format)?).into(),
        Read::IdsOfGuid(guid) => {
            page.answer(registry.ids_of_guid(guid.parse()?)?.into_iter().map(|id| json!({ "context": DEFAULT_CONTEXT, "id": id })))
        }
        Read::Subjects => page.answer(registry.subjects(&prefix(query), deleted)?.into_iter().map(|subject| subject.name)),
        Read::Versions { subject } => page.answer(registry.versions(subject, deleted)?),
        Read::Version { subject, version, is_bare } => {
            let found = registry.version(subject, version.parse()?, deleted, format)?;
            if *is_bare { Answer::of_text(found.schema.text) } else { shapes::version(&found).into() }
        }
        Read::ReferencedBy { subject, version } => page.answer(registry.referenced_by(subject, version.parse()?)?),
        Read::WithMetadata { subject } => shapes::version(&registry.with_metadata(subject, properties(query)?, deleted, format)?).into(),
        Read::Lookup { subject } => {
            shapes::version(&registry.lookup(bodies::proposal(subject, query, &request.body)?, deleted, format)?).into()
        }
        Read::Test { subject, version } => {
            let against: Option<Version> = version.as_deref().map(str::parse).transpose()?;
            let reasons = registry.test(bodies::proposal(subject, query, &request.body)?, against)?;
            Object::new().with("is_compatible", &reasons.is_empty()).with_some("messages", query.flag("verbose").then_some(reasons)).into()
        }
        Read::Config { subject } => {
            shapes::config("compatibilityLevel", &registry.config(subject.as_deref(), query.flag("defaultToGlobal"))?).into()
        }
        Read::Mode { subject } => shapes::mode(registry.mode(subject.as_deref(), query.flag("defaultToGlobal"))?).into(),
    })
}

pub(super) fn change(call: &mut Call<'_>, change: &Change) -> Result<Answer, Refusal> {
    let (query, body) = (&call.request.query, &call.request.body);
    call.cluster.set_timeout(PARSED_WITHIN);
    let mut registry = call.cluster.schemas();
    Ok(match change {
        Change::Register { subject } => {
            let mut stored = registry.register(bodies::proposal(subject, query, body)?)?;
            let format = TextFormat::from_parameter(query.get("format").unwrap_or_default());
            if format != TextFormat::Stored {
                stored.schema = registry.by_id(stored.id, Some(subject), format)?.schema;
            }
            shapes::registered(&stored).into()
        }
        Change::DeleteSubject { subject } => Answer::of(&registry.delete_subject(subject, query.flag("permanent"))?),
        Change::DeleteVersion { subject, version } => {
            Answer::of(&registry.delete_version(subject, version.parse()?, query.flag("permanent"))?)
        }
        Change::SetConfig { subject } => {
            shapes::config("compatibility", &registry.set_config(subject.as_deref(), bodies::config(body)?)?).into()
        }
        Change::DeleteConfig { subject } => shapes::config("compatibilityLevel", &registry.delete_config(subject.as_deref())?).into(),
        Change::SetMode { subject } => {
            shapes::mode(registry.set_mode(subject.as_deref(), bodies::mode(body)?, query.flag("force"))?).into()
        }
        Change::DeleteMode { subject } => shapes::mode(registry.delete_mode(subject.as_deref())?).into(),
    })
}

/// `GET /schemas` may be the whole registry, so it is written page by page within the port's memory.
fn list(call: &mut Call<'_>, deleted: Deleted, wanted: Page) -> Result<Answer, Refusal> {
    let query = &call.request.query;
    let listing = Listing {
        prefix: prefix(query),
        deleted,
        latest_only: query.flag("latestOnly"),
        rule_type: query.get("ruleType").map(str::to_owned),
        must_be_whole: false,
    };
    let end = wanted.offset.saturating_add(wanted.limit);
    let mut all = Array::new();
    let mut after = None;
    let mut seen = 0;
    loop {
        let page = call.cluster.schemas().page(&listing, after)?;
        for version in &page.versions {
            if (wanted.offset..end).contains(&seen) {
                all.push(shapes::version(version));
            }
            seen += 1;
        }
        // A buffer that grows may be twice its content.
        call.hold(2 * all.bytes())?;
        after = page.versions.last().map(SubjectVersion::key);
        if !page.has_more || after.is_none() || seen >= end {
            return Ok(Answer::of_text(all.end()));
        }
    }
}

/// The parameters `offset` and `limit` of lists.
#[derive(Clone, Copy)]
struct Page {
    offset: usize,
    limit: usize,
}

impl Page {
    /// Clients send -1 for no limit.
    fn of(query: &Query) -> Result<Page, Refusal> {
        let count = |name| Ok::<_, Refusal>(query.number::<i64>(name)?.and_then(|number| usize::try_from(number).ok()));
        Ok(Page { offset: count("offset")?.unwrap_or(0), limit: count("limit")?.filter(|limit| *limit > 0).unwrap_or(usize::MAX) })
    }

    fn answer(self, all: impl IntoIterator<Item = impl serde::Serialize>) -> Answer {
        Answer::of(&all.into_iter().skip(self.offset).take(self.limit).collect::<Vec<_>>())
    }
}

/// `:*:` stands for all contexts.
fn prefix(query: &Query) -> String {
    let prefix = query.get("subjectPrefix").unwrap_or_default();
    unqualified(prefix.strip_prefix(":*:").unwrap_or(prefix)).unwrap_or_default()
}

fn properties(query: &Query) -> Result<Vec<(String, String)>, Refusal> {
    if query.all("key").count() != query.all("value").count() {
        return Err(Refusal::new(400, "Each parameter key needs a parameter value."));
    }
    Ok(query.all("key").zip(query.all("value")).map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}
