//! `StoredSchema`: a schema with what its parser found, so that neither a start nor a produce request parses anything.

use coreline_registry::{Guid, Schema};
use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};

/// A hash of a schema's format and parsed text, without its references, metadata and rules.
pub type Fingerprint = [u8; 32];
/// See [`digest`].
pub type Digest = [u8; 16];

/// What an id stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// As it is served.
    pub schema: Schema,
    /// Its name in record headers.
    pub guid: Guid,
    /// Of the text as parsed.
    pub fingerprint: Fingerprint,
    /// Of the normalised text.
    pub normalized_fingerprint: Fingerprint,
    /// The names that the record name strategies can give it.
    pub record_names: Vec<String>,
}

impl StoredSchema {
    /// A schema that the parser refuses. Only its exact text matches it.
    pub fn unparsed(schema: Schema) -> StoredSchema {
        let mut fingerprint = Fingerprint::default();
        fingerprint[..16].copy_from_slice(&digest(&(schema.schema_type, &schema.text)));
        StoredSchema { guid: Guid(digest(&schema)), schema, fingerprint, normalized_fingerprint: fingerprint, record_names: Vec::new() }
    }

    /// Whether one id may stand for both. Their texts may differ in layout.
    pub fn means_the_same(&self, other: &StoredSchema) -> bool {
        self.schema == other.schema || self.meaning() == other.meaning()
    }

    /// Equal for schemas that differ only in the layout of their texts.
    pub fn meaning(&self) -> Digest {
        let Schema { schema_type, text: _, references, metadata, rule_set } = &self.schema;
        digest(&(schema_type, self.fingerprint, references, metadata, rule_set))
    }

    /// The bytes that count towards the registry's limit.
    pub fn size_bytes(&self) -> usize {
        /// For the id, the GUID and the fingerprints.
        const FIXED_BYTES: usize = 96;
        FIXED_BYTES + self.schema.size_bytes() + self.record_names.iter().map(String::len).sum::<usize>()
    }
}

/// MD5 of a value in postcard. GUIDs and the meanings of retired ids are made with it, so it never changes.
pub fn digest(value: &impl Serialize) -> Digest {
    Md5::digest(postcard::to_stdvec(value).expect("plain data, and a vector grows")).into()
}
