//! DescribeSchemas (Coreline's own, v0): reads the schema registry. `coreline_registry::Query` says what each query means.
//!
//! An id never changes its meaning, so a hit by id or GUID is answered at once. Everything else waits until the shard has caught up.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::blocking::compute;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, catch_up};
use coreline_metadata::schemas::SchemaImage;
use coreline_registry::{Answer, Code, Deleted, Listing, Query, REQUEST_BYTES_MAX, RegistryError, SubjectVersion, TextFormat, VersionKey};
use coreline_schema::repaired;
use coreline_wire::message::import;
use serde::de::DeserializeOwned;

use super::import_control::respond;
use super::schema_parser;
use crate::controller::schemas::read::{self, Pager};
use crate::controller::schemas::references::referenced_subjects;
use crate::controller::schemas::{Outcome, check, check_feature, served, subject};

/// With more subjects than this, another thread sorts their names.
const SORTED_HERE_MAX: usize = 1_000;

/// Answers a query.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    match decode(&body)? {
        Ok(query) => respond(&Box::pin(serve(shard, ctx, query)).await),
        Err(error) => respond(&Outcome::<Answer>::Err(error)),
    }
}

/// Reads the body of either API. A malformed one closes the connection.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<Outcome<T>, HandlerError> {
    if body.len() > REQUEST_BYTES_MAX {
        return Ok(Err(Code::TooLarge.because(format!("The request has {} bytes, and the limit is {REQUEST_BYTES_MAX}", body.len()))));
    }
    import::decode(body).map(Ok).map_err(|error| HandlerError::close(format!("malformed request about schemas: {error}")))
}

/// The error of a node that cannot tell whether its metadata is current.
pub(super) fn no_quorum() -> RegistryError {
    Code::Unavailable.because("This node cannot reach the controller, so its schemas may be out of date: try again, or ask another node")
}

async fn serve(shard: &Rc<Shard>, ctx: &RequestContext, mut query: Query) -> Outcome<Answer> {
    subject::tidy_query(&mut query)?;
    subject::authorize_query(&shard.gate(ctx), &query)?;
    check_feature(&shard.image())?;
    if matches!(query, Query::ById { .. } | Query::ByGuid { .. })
        && let Ok(hit) = answer(shard, &shard.gate(ctx).quiet(), query.clone()).await
    {
        return Ok(hit);
    }
    let is_current = ctx.parked(catch_up::for_request(shard)).await;
    let must_be_current =
        matches!(query, Query::Settings | Query::Status | Query::Schemas { listing: Listing { must_be_whole: true, .. }, .. });
    if must_be_current && !is_current {
        return Err(no_quorum());
    }
    let gate = shard.gate(ctx);
    if subject::follow_alias(&shard.image().schemas, subject::aliased_in_query(&mut query)) {
        subject::authorize_query(&gate, &query)?;
    }
    match answer(shard, &gate, query).await {
        Err(error) if error.code.http_status() == 404 && !is_current => Err(no_quorum()),
        outcome => outcome,
    }
}

async fn answer(shard: &Shard, gate: &Gate<'_>, query: Query) -> Outcome<Answer> {
    let metadata = shard.image();
    let image = &metadata.schemas;
    let quiet = gate.quiet();
    let sees = |name: &str| subject::may_describe(&quiet, name);
    // A schema that stays hidden is a refusal, which the audit log gets under one of its subjects.
    let logged = |id: Option<i32>, error: RegistryError| {
        if let Some((name, ..)) = id.and_then(|id| image.versions_of_id(id).next()) {
            subject::may_describe(gate, name);
        }
        error
    };
    let ids_of_guid = |guid| read::ids_of_guid(image, guid, &sees).map_err(|error| logged(image.ids_of_guid(&guid).next(), error));
    let (version, format) = match query {
        Query::ById { id, subject, format } => {
            (read::by_id(image, id, subject.as_deref(), &sees).map_err(|e| logged(Some(id), e))?, format)
        }
        Query::ByGuid { guid, format } => (read::by_id(image, ids_of_guid(guid)?[0], None, &sees)?, format),
        Query::Version { subject, version, deleted, format } => (read::version(image, &subject, version, deleted)?, format),
        Query::WithMetadata { subject, properties, deleted, format } => {
            // It parses the metadata of every version.
            let image = Arc::clone(image);
            (compute(move || read::with_metadata(&image, &subject, &properties, deleted)).await?, format)
        }
        Query::Lookup { proposal, deleted, format } => match check::exact_version(image, &proposal).filter(|_| deleted != Deleted::Only) {
            Some(version) => (version, format),
            None => {
                let image = Arc::clone(image);
                (schema_parser::run(move |parser| check::lookup(&image, parser, &proposal, deleted)).await?, format)
            }
        },
        Query::Test { proposal, against } => {
            let image = Arc::clone(image);
            return schema_parser::run(move |parser| check::test(&image, parser, &proposal, against)).await.map(Answer::Incompatibilities);
        }
        Query::IdsOfGuid(guid) => return ids_of_guid(guid).map(Answer::Numbers),
        Query::VersionsOfId { id, deleted } => {
            return read::versions_of_id(image, id, deleted, &sees).map(Answer::Keys).map_err(|error| logged(Some(id), error));
        }
        Query::Schemas { listing, after } => return page(image, gate, &listing, after.as_ref()).await,
        Query::Subjects { prefix, deleted } => return Ok(subjects(image, &quiet, &prefix, deleted).await),
        Query::Versions { subject, deleted } => return read::versions(image, &subject, deleted).map(Answer::Numbers),
        Query::ReferencedBy { subject, version } => return read::referenced_by(image, &subject, version, &sees).map(Answer::Numbers),
        Query::Config { subject, default_to_global } => {
            return read::config(image, subject.as_deref(), default_to_global).map(Answer::Config);
        }
        Query::Mode { subject, default_to_global } => return read::mode(image, subject.as_deref(), default_to_global).map(Answer::Mode),
        Query::Settings => return Ok(Answer::Settings(read::settings(image, &sees))),
        Query::Status => return Ok(Answer::Status(read::status(image, &metadata.cluster_id))),
    };
    // The resolved text has the types of other subjects.
    if format == TextFormat::Resolved
        && format.changes(version.schema.schema_type)
        && !referenced_subjects(image, &version.schema).into_iter().all(|name| subject::may_describe(gate, name))
    {
        return Err(Code::Forbidden.because("A resolved schema needs the permission Describe on every subject that it references"));
    }
    printed(image, served::version(version, &repaired), format).await.map(|version| Answer::Version(Box::new(version)))
}

async fn printed(image: &Arc<SchemaImage>, version: SubjectVersion, format: TextFormat) -> Outcome<SubjectVersion> {
    if !format.changes(version.schema.schema_type) {
        return Ok(version);
    }
    let image = Arc::clone(image);
    schema_parser::run(move |parser| check::printed(&image, parser, version, format)).await
}

async fn subjects(image: &Arc<SchemaImage>, quiet: &Gate<'_>, prefix: &str, deleted: Deleted) -> Answer {
    let mut pace = Pace::new();
    let mut listed = Vec::new();
    for name in sorted_names(image, prefix, "").await {
        if subject::may_describe(quiet, &name) {
            listed.extend(read::subject(image, &name, deleted));
        }
        pace.steps(4).await;
    }
    Answer::Subjects(listed)
}

async fn page(image: &Arc<SchemaImage>, gate: &Gate<'_>, listing: &Listing, after: Option<&VersionKey>) -> Outcome<Answer> {
    let mut pace = Pace::new();
    let gate = if listing.must_be_whole { gate.clone() } else { gate.quiet() };
    let admits = |name: &str| match subject::may_describe(&gate, name) {
        false if listing.must_be_whole => {
            Err(Code::Forbidden.because("A copy of the registry needs the permission Describe on every subject"))
        }
        is_allowed => Ok(is_allowed),
    };
    // A subject may have settings and no version.
    for (name, _) in image.subject_settings().filter(|_| listing.must_be_whole && after.is_none()) {
        admits(name)?;
        pace.step().await;
    }
    let mut pager = Pager::default();
    for name in sorted_names(image, &listing.prefix, after.map_or("", |after| &after.subject)).await {
        if pager.page.has_more {
            break;
        }
        if admits(&name)? {
            pager.add(image, &name, listing, after);
        }
        pace.steps(4).await;
    }
    let mut page = pager.page;
    for version in std::mem::take(&mut page.versions) {
        page.versions.push(served::version(version, &repaired));
        pace.steps(4).await;
    }
    Ok(Answer::Page(page))
}

async fn sorted_names(image: &Arc<SchemaImage>, prefix: &str, from: &str) -> Vec<Arc<str>> {
    if image.subject_count() <= SORTED_HERE_MAX {
        return read::sorted_names(image, prefix, from);
    }
    let (image, prefix, from) = (Arc::clone(image), prefix.to_owned(), from.to_owned());
    compute(move || read::sorted_names(&image, &prefix, &from)).await
}
