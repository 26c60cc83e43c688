//! The text that a stored schema is served with: the sender's own, or a repair of what release 4f4e90a has printed.
//!
//! The GUID tells the two apart. It stays with a schema through exports and backups, and older nodes need not know about it.

use coreline_metadata::schemas::digest;
use coreline_registry::{Guid, Schema, SchemaType, SubjectVersion};

/// Gives the text to serve for a Protobuf text of that release, if it is another. It does not block.
pub type Repair<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The version with the text that clients get.
pub fn version(mut version: SubjectVersion, repair: Repair<'_>) -> SubjectVersion {
    if let Some(text) = version.guid.and_then(|guid| repaired(&version.schema, guid, repair)) {
        version.schema.text = text;
    }
    version
}

/// The text that clients get, if it is not the stored one.
pub(super) fn repaired(schema: &Schema, guid: Guid, repair: Repair<'_>) -> Option<String> {
    let is_of_4f4e90a = schema.schema_type == SchemaType::Protobuf && guid == Guid(digest(schema));
    if is_of_4f4e90a { repair(&schema.text) } else { None }
}

/// The GUID of a schema that is served as it is stored.
pub(super) fn new_guid(schema: &Schema) -> Guid {
    Guid(if schema.schema_type == SchemaType::Protobuf { digest(&(schema, "as sent")) } else { digest(schema) })
}
