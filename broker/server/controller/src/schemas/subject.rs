//! The subjects that a request names: their valid names, their aliases, and the rights that the request needs on them.
//!
//! There is no resource type for subjects. `T-key` and `T-value` count as the topic T, any other subject as a topic of its name.

use coreline_metadata::access::Witness;
use coreline_metadata::access::gate::Gate;
use coreline_metadata::schemas::SchemaImage;
use coreline_registry::{Change, Code, Config, Proposal, Query, Reference, SCHEMA_BYTES_MAX, SUBJECT_BYTES_MAX};
use coreline_wire::api::ApiKey;

use super::{Outcome, SchemaRequest, contract};

/// Refuses an invalid query, and gives its names their plain form.
pub fn tidy_query(query: &mut Query) -> Outcome<()> {
    match query {
        Query::Lookup { proposal, .. } | Query::Test { proposal, .. } => tidy_proposal(proposal),
        Query::Subjects { prefix, .. } => {
            drop_default_context(prefix);
            Ok(())
        }
        Query::Schemas { listing, .. } => {
            drop_default_context(&mut listing.prefix);
            Ok(())
        }
        Query::ById { subject, .. } => {
            subject.iter_mut().for_each(drop_default_context);
            Ok(())
        }
        Query::Config { subject, .. } | Query::Mode { subject, .. } => check_scope(subject),
        _ => aliased_in_query(query).map_or(Ok(()), check_name),
    }
}

/// The same for a change. The versions of an import are refused one by one, later.
pub fn tidy_change(change: &mut Change) -> Outcome<()> {
    match change {
        Change::Register(proposal) => tidy_proposal(proposal),
        Change::DeleteSubject { subject, .. } | Change::DeleteVersion { subject, .. } => check_name(subject),
        Change::SetConfig { subject, config } => check_scope(subject).and_then(|()| tidy_config(config)),
        Change::DeleteConfig { subject } | Change::SetMode { subject, .. } | Change::DeleteMode { subject } => check_scope(subject),
        Change::ImportSettings(all) => {
            all.iter_mut().try_for_each(|settings| check_scope(&mut settings.subject).and_then(|()| tidy_config(&mut settings.config)))
        }
        Change::Import { .. } | Change::EndImport { .. } => Ok(()),
    }
}

/// The subject of a query that follows an alias: one about versions, not about settings.
pub fn aliased_in_query(query: &mut Query) -> Option<&mut String> {
    match query {
        Query::Lookup { proposal, .. } | Query::Test { proposal, .. } => Some(&mut proposal.subject),
        Query::Versions { subject, .. }
        | Query::Version { subject, .. }
        | Query::ReferencedBy { subject, .. }
        | Query::WithMetadata { subject, .. } => Some(subject),
        _ => None,
    }
}

/// The same for a change.
pub fn aliased_in_change(change: &mut Change) -> Option<&mut String> {
    match change {
        Change::Register(proposal) => Some(&mut proposal.subject),
        Change::DeleteSubject { subject, .. } | Change::DeleteVersion { subject, .. } => Some(subject),
        _ => None,
    }
}

/// Replaces a subject by its alias, once. True if it has one; the rights must then be checked again.
pub fn follow_alias(image: &SchemaImage, subject: Option<&mut String>) -> bool {
    let Some(subject) = subject else { return false };
    let Some(alias) = image.settings(Some(subject)).config.alias.filter(|alias| !alias.is_empty()) else { return false };
    *subject = alias;
    true
}

/// Whether the client may describe a subject. A refusal is logged unless the gate is quiet.
pub fn may_describe(gate: &Gate<'_, impl Witness>, subject: &str) -> bool {
    gate.is_off() || gate.as_for(ApiKey::DescribeSchemas).topic(topic_of(subject))
}

/// Refuses a query about a subject that the client may not describe, whether or not it exists. `read` filters the other queries.
pub fn authorize_query(gate: &Gate<'_, impl Witness>, query: &Query) -> Outcome<()> {
    match query {
        Query::Lookup { proposal, .. } | Query::Test { proposal, .. } => {
            need(gate, DESCRIBE, &proposal.subject)?;
            need_references(gate, &proposal.schema.references)
        }
        Query::Versions { subject, .. }
        | Query::Version { subject, .. }
        | Query::ReferencedBy { subject, .. }
        | Query::WithMetadata { subject, .. }
        | Query::Config { subject: Some(subject), .. }
        | Query::Mode { subject: Some(subject), .. } => need(gate, DESCRIBE, subject),
        _ => Ok(()),
    }
}

/// Refuses a change that the client may not make.
pub fn authorize_change(gate: &Gate<'_, impl Witness>, change: &Change) -> Outcome<()> {
    match change {
        Change::Register(Proposal { subject, schema, id, .. }) => need_to_register(gate, subject, &schema.references, id.is_some()),
        Change::DeleteSubject { subject, .. } | Change::DeleteVersion { subject, .. } => need(gate, DELETE, subject),
        Change::SetConfig { subject, .. }
        | Change::DeleteConfig { subject }
        | Change::SetMode { subject, .. }
        | Change::DeleteMode { subject } => subject.as_ref().map_or_else(|| need_cluster(gate), |subject| need(gate, CONFIGURE, subject)),
        Change::Import { .. } | Change::ImportSettings(_) | Change::EndImport { .. } => need_cluster(gate),
    }
}

/// The same at the controller.
pub(crate) fn authorize(gate: &Gate<'_, impl Witness>, request: &SchemaRequest) -> Outcome<()> {
    match request {
        SchemaRequest::CatchUp => Ok(()),
        SchemaRequest::Register(new) => need_to_register(gate, &new.subject, &new.schema.schema.references, new.id.is_some()),
        SchemaRequest::Import { .. } => need_cluster(gate),
        SchemaRequest::Change(change) => authorize_change(gate, change),
    }
}

/// Refuses an invalid name, and gives a valid one its plain form.
pub(super) fn check_name(subject: &mut String) -> Outcome<()> {
    drop_default_context(subject);
    let why = if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX {
        format!("it must have 1 to {SUBJECT_BYTES_MAX} bytes")
    } else if subject.chars().any(char::is_control) {
        "it has a control character".to_owned()
    } else if subject.starts_with(":.") {
        "contexts other than the default one are not supported".to_owned()
    } else if ["__GLOBAL", "__EMPTY"].contains(&subject.as_str()) {
        "the name is reserved".to_owned()
    } else {
        return Ok(());
    };
    let shown: String = subject.escape_debug().take(200).collect();
    Err(Code::InvalidSubject.because(format!("The specified subject '{shown}' is not valid: {why}.")))
}

/// `:.:` names the default context and `:*:` all contexts, which is the same here.
pub(super) fn drop_default_context(name: &mut String) {
    if name.starts_with(":.:") || name.starts_with(":*:") {
        name.replace_range(..3, "");
    }
}

/// The settings of the default context are the global ones.
fn check_scope(subject: &mut Option<String>) -> Outcome<()> {
    subject.take_if(|subject| subject == ":.:");
    subject.as_mut().map_or(Ok(()), check_name)
}

fn tidy_proposal(proposal: &mut Proposal) -> Outcome<()> {
    proposal.id.take_if(|id| *id < 0);
    proposal.version.take_if(|version| *version < 1);
    proposal.schema.references.iter_mut().for_each(|reference| drop_default_context(&mut reference.subject));
    check_name(&mut proposal.subject)?;
    proposal.schema.check_size()
}

fn tidy_config(config: &mut Config) -> Outcome<()> {
    /// Settings are parsed on a shard, and copied for each request.
    const CONFIG_BYTES_MAX: usize = SCHEMA_BYTES_MAX / 16;
    if config.size_bytes() > CONFIG_BYTES_MAX {
        return Err(Code::TooLarge.because(format!("The settings have {} bytes, and the limit is {CONFIG_BYTES_MAX}", config.size_bytes())));
    }
    config.alias.as_mut().filter(|alias| !alias.is_empty()).map_or(Ok(()), check_name)?;
    for metadata in [&mut config.default_metadata, &mut config.override_metadata].into_iter().flatten() {
        *metadata = contract::metadata(Some(metadata))?.unwrap_or_else(|| "{}".to_owned());
    }
    Ok(())
}

fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).unwrap_or(subject)
}

fn need_to_register(gate: &Gate<'_, impl Witness>, subject: &str, references: &[Reference], has_id: bool) -> Outcome<()> {
    need(gate, WRITE, subject)?;
    need_references(gate, references)?;
    if has_id { need_cluster(gate) } else { Ok(()) }
}

fn need_references(gate: &Gate<'_, impl Witness>, references: &[Reference]) -> Outcome<()> {
    references.iter().try_for_each(|reference| need(gate, DESCRIBE, &reference.subject))
}

fn need(gate: &Gate<'_, impl Witness>, (api, right): Right, subject: &str) -> Outcome<()> {
    let topic = topic_of(subject);
    if gate.as_for(api).topic(topic) {
        return Ok(());
    }
    Err(Code::Forbidden
        .because(format!("User is denied operation {right} on Subject: {subject}. It needs that permission on the topic {topic}")))
}

fn need_cluster(gate: &Gate<'_, impl Witness>) -> Outcome<()> {
    if gate.as_for(ApiKey::ImportControl).admits() {
        Ok(())
    } else {
        Err(Code::Forbidden.because("This needs the permission Alter on the cluster"))
    }
}

/// The API whose row has the right on topics, and the name of that right.
type Right = (ApiKey, &'static str);

const DESCRIBE: Right = (ApiKey::DescribeSchemas, "Describe");
const WRITE: Right = (ApiKey::AlterSchemas, "Write");
const DELETE: Right = (ApiKey::DeleteRecords, "Delete");
const CONFIGURE: Right = (ApiKey::AlterConfigs, "AlterConfigs");
