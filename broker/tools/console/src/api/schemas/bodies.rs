//! The JSON of requests to the registry. Unknown members are ignored, as at Confluent; known ones that would have no effect are refused.

use std::borrow::Cow;

use coreline_registry::{Code, Config, Mode, Proposal, Reference, SCHEMA_BYTES_MAX, Schema};
use coreline_schema::json::Raw;

use crate::api::answer::Refusal;
use crate::api::query::Query;
use crate::api::raw::body_members;

pub(super) fn proposal(subject: &str, query: &Query, body: &[u8]) -> Result<Proposal, Refusal> {
    let mut proposal = Proposal { normalize: query.flag("normalize"), ..Proposal::new(subject, Schema::default()) };
    let schema = &mut proposal.schema;
    for (name, value) in body_members(body)? {
        let wrong = |what: &str| Refusal::from(Code::InvalidSchema.because(format!("Invalid schema: the field {name} must be {what}")));
        match &*name {
            "schema" => {
                schema.text = value.string().ok_or_else(|| wrong("a string, in which the quotes of the schema are escaped"))?.into()
            }
            // Clients in Go send an empty string for a field that is not set.
            "schemaType" if value.text() == "\"\"" => {}
            "schemaType" => schema.schema_type = value.string().ok_or_else(|| wrong("a string"))?.parse()?,
            "references" => schema.references = references(value)?,
            "metadata" => schema.metadata = Some(object(value).ok_or_else(|| wrong("an object"))?),
            "ruleSet" => {
                schema.rule_set = Some(object(value).ok_or_else(|| Code::InvalidRuleSet.because("The ruleSet must be an object"))?)
            }
            "id" => proposal.id = Some(value.number().ok_or_else(|| wrong("a whole number of 32 bits"))?),
            "version" => proposal.version = Some(value.number().ok_or_else(|| wrong("a whole number of 32 bits"))?),
            "schemaTagsToAdd" | "schemaTagsToRemove" if !is_empty(value) => {
                return Err(wrong("left out: write tags into the schema or its metadata"));
            }
            _ => {}
        }
    }
    Ok(proposal)
}

fn references(list: Raw<'_>) -> Result<Vec<Reference>, Refusal> {
    let wrong = |what: String| Refusal::from(Code::InvalidSchema.because(format!("Invalid schema: {what}")));
    let elements = list.elements().ok_or_else(|| wrong("the field references must be a list".to_owned()))?;
    if list.text().len() > 2 * SCHEMA_BYTES_MAX {
        return Err(Code::TooLarge.because(format!("The references have more than {SCHEMA_BYTES_MAX} bytes")).into());
    }
    let read = |element: Raw<'_>| {
        let member = |wanted: &str| element.members()?.find(|(name, _)| name == wanted).map(|(_, value)| value);
        let text = |wanted: &str| member(wanted)?.string().map(Cow::into_owned);
        Some(Reference { name: text("name")?, subject: super::unqualified(&text("subject")?)?, version: member("version")?.number()? })
    };
    elements
        .enumerate()
        .map(|(at, one)| read(one).ok_or_else(|| wrong(format!("references[{at}] needs a name, a subject and a version"))))
        .collect()
}

pub(super) fn config(body: &[u8]) -> Result<Config, Refusal> {
    let mut config = Config::default();
    for (name, value) in body_members(body)? {
        let refused = |what: &str| Refusal::from(Code::InvalidCompatibility.because(format!("The setting {name} {what}")));
        let text = || value.string().map(Cow::into_owned).ok_or_else(|| refused("must be a string"));
        match &*name {
            "compatibility" | "compatibilityLevel" => config.compatibility = Some(value.string().unwrap_or_default().parse()?),
            "normalize" => config.normalize = Some(value.text().trim_matches('"').parse().map_err(|_| refused("must be true or false"))?),
            "alias" => config.alias = Some(text()?),
            "compatibilityGroup" => config.compatibility_group = Some(text()?),
            "defaultMetadata" => config.default_metadata = Some(object(value).ok_or_else(|| refused("must be an object"))?),
            "overrideMetadata" => config.override_metadata = Some(object(value).ok_or_else(|| refused("must be an object"))?),
            "defaultRuleSet" | "overrideRuleSet" if !is_empty(value) => {
                return Err(Code::InvalidRuleSet
                    .because(format!("The setting {name} is not supported: register the rules with each schema"))
                    .into());
            }
            "validateFields" | "validateRules" if value.text() != "false" => return Err(refused("is not supported")),
            "validateNewSchemas" if value.text() != "true" => {
                return Err(refused("is not supported: names are always validated, and Avro's defaults with normalize"));
            }
            "compatibilityPolicy" if value.text() != "\"STRICT\"" => return Err(refused("can only be STRICT")),
            "aliasForDeks" => return Err(refused("is not supported")),
            _ => {}
        }
    }
    if config.is_empty() {
        return Err(Code::InvalidCompatibility
            .because("The request changes no setting. Send, for example, {\"compatibility\": \"FULL\"}")
            .into());
    }
    Ok(config)
}

pub(super) fn mode(body: &[u8]) -> Result<Mode, Refusal> {
    let named = body_members(body)?.find(|(name, _)| name == "mode").and_then(|(_, value)| value.string());
    Ok(named.unwrap_or_default().parse()?)
}

fn object(value: Raw<'_>) -> Option<String> {
    value.members().and_then(|_| String::from_utf8(value.compact()).ok())
}

/// An empty list, or an object with nothing but those and nulls.
fn is_empty(value: Raw<'_>) -> bool {
    let is_nothing = |value: Raw<'_>| value.is_null() || value.elements().is_some_and(|mut all| all.next().is_none());
    is_nothing(value) || value.members().is_some_and(|mut members| members.all(|(_, member)| is_nothing(member)))
}
