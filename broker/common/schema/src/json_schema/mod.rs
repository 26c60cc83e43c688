//! A JSON Schema with its references. A `$ref` is only ever looked up among those, never in a file or on the network.

mod containers;
mod inclusion;
mod node;
mod relax;
mod scalars;
mod shape;

use std::sync::Arc;

use jsonschema::{Draft, Retrieve, Uri, Validator};
use serde_json::Value;

use crate::job::{Difference, Schema};
use crate::json::{Json, shorten};
use node::Documents;

pub(crate) struct JsonSchema {
    written: Json,
    documents: Arc<Documents>,
    validator: Validator,
    /// A pattern that the validator lacks.
    unchecked: Option<String>,
}

impl JsonSchema {
    pub(crate) fn parse(schema: &Schema) -> Result<JsonSchema, String> {
        let written = Json::parse(&schema.text)?;
        if !matches!(written, Json::Object(_) | Json::Bool(_)) {
            return Err(format!("a JSON Schema is an object or a boolean, not {}", written.excerpt()));
        }
        let compile = |default_draft, is_relaxed: bool| {
            let documents = Arc::new(Documents::new(&written, &schema.references, default_draft)?);
            let (checked, unchecked) = if is_relaxed { documents.relaxed() } else { (Arc::clone(&documents), None) };
            let options = jsonschema::options().with_draft(checked.root().draft()).with_retriever(References(Arc::clone(&checked)));
            let validator = options.build(checked.root().value).map_err(|error| explain(&error))?;
            Ok::<_, String>((documents, validator, unchecked))
        };
        // Without `$schema` the draft is 7, as in Confluent's registry. Older schemas often rely on draft 4 without saying so.
        let any_draft = |is_relaxed| compile(Draft::Draft7, is_relaxed).or_else(|why| compile(Draft::Draft4, is_relaxed).map_err(|_| why));
        let (documents, validator, unchecked) = any_draft(false).or_else(|_| any_draft(true))?;
        Ok(JsonSchema { written, documents, validator, unchecked })
    }

    /// The texts of the two fingerprints. The second is the normalized text.
    pub(crate) fn identities(&self) -> [String; 2] {
        as_is_and_sorted(self.written.clone())
    }

    /// The texts of the three keys.
    pub(crate) fn key_texts(&self) -> [String; 3] {
        let mut unified = self.written.clone();
        unified.unify(false);
        let [parsed, normalized] = as_is_and_sorted(unified);
        [parsed, normalized.clone(), normalized]
    }

    pub(crate) fn record_names(&self) -> Vec<String> {
        self.written.get("title").and_then(Json::as_str).map(str::to_string).into_iter().collect()
    }

    pub(crate) fn differences_from_writer(&self, writer: &JsonSchema) -> Vec<Difference> {
        inclusion::differences(self.documents.root(), writer.documents.root())
    }

    /// Like the stock deserializers by default, this does not validate.
    pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "the record is not UTF-8")?;
        Ok(Json::parse(text)?.to_string())
    }

    pub(crate) fn encode(&self, json: &Json) -> Result<Vec<u8>, String> {
        if let Some(pattern) = &self.unchecked {
            return Err(format!("the record cannot be validated, because only Java can run the pattern {pattern}"));
        }
        self.validator.validate(&json.to_value()).map_err(|error| explain(&error))?;
        Ok(json.to_string().into_bytes())
    }
}

fn as_is_and_sorted(mut json: Json) -> [String; 2] {
    let as_is = json.to_string();
    json.sort();
    [as_is, json.to_string()]
}

fn explain(error: &jsonschema::ValidationError<'_>) -> String {
    let path = error.instance_path().to_string();
    let why = error.to_string();
    // The sentence begins with the whole value, and its reason comes last.
    let why = if why.len() > 400 { error.masked().to_string() } else { why };
    if path.is_empty() { why } else { format!("at {}: {why}", shorten(path, 200)) }
}

struct References(Arc<Documents>);

impl Retrieve for References {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        let found = self.0.find(uri.as_str()).ok_or("it is not the name of a reference")?;
        Ok(found.value.clone())
    }
}
