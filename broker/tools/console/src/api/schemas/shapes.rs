//! The JSON of the registry's responses. A member at its default is left out: clients compare whole objects with what they have sent. Pure.

use coreline_registry::{Config, Mode, Schema, SchemaType, SubjectVersion};

use crate::api::raw::Object;

pub(super) fn version(version: &SubjectVersion) -> Object {
    let named = Object::new().with("subject", &version.subject).with("version", &version.version).with("id", &version.id);
    let named = named.with_some("guid", version.guid.map(|guid| guid.to_string()));
    schema(named, &version.schema).with_some("deleted", version.is_deleted.then_some(true))
}

pub(super) fn registered(version: &SubjectVersion) -> Object {
    let named = Object::new().with("id", &version.id).with("version", &version.version);
    schema(named.with_some("guid", version.guid.map(|guid| guid.to_string())), &version.schema)
}

/// The answer by id, with one of the versions that have it.
pub(super) fn by_id(version: &SubjectVersion) -> Object {
    let named = Object::new().with("subject", &version.subject).with("version", &version.version);
    schema(named.with_some("guid", version.guid.map(|guid| guid.to_string())), &version.schema)
}

/// Adds the members of a schema.
fn schema(object: Object, schema: &Schema) -> Object {
    object
        .with_some("schemaType", (schema.schema_type != SchemaType::Avro).then_some(schema.schema_type.name()))
        .with_some("references", (!schema.references.is_empty()).then_some(&schema.references))
        .with_some_raw("metadata", schema.metadata.as_ref())
        .with_some_raw("ruleSet", schema.rule_set.as_ref())
        .with("schema", &schema.text)
}

/// The level has one name in the response to an update, and another elsewhere.
pub(super) fn config(level: &'static str, config: &Config) -> Object {
    Object::new()
        .with_some(level, config.compatibility.map(|level| level.name()))
        .with_some("normalize", config.normalize)
        .with_some("alias", config.alias.as_ref())
        .with_some("compatibilityGroup", config.compatibility_group.as_ref())
        .with_some_raw("defaultMetadata", config.default_metadata.as_ref())
        .with_some_raw("overrideMetadata", config.override_metadata.as_ref())
}

pub(super) fn mode(mode: Mode) -> Object {
    Object::new().with("mode", &mode.name())
}
