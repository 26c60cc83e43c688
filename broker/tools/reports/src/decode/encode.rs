//! `Encoder`: turns the JSON of a key or value into a record of a registered schema, for `produce --schema`.

use coreline_registry::Version;
use coreline_schema::{Format, Message, Schema, Style, TWO_READINGS, frame};

use super::{Catalog, PARSERS, message_named};

/// See the head of the file.
#[derive(Debug)]
pub struct Encoder {
    subject: String,
    id: i32,
    schema: Schema,
    message: Message,
}

impl Encoder {
    /// Looks up the version once, so that all records of a run have one schema.
    pub fn new(catalog: &mut Catalog, subject: &str, version: Option<i32>, message: Option<&str>) -> Result<Encoder, String> {
        let found = catalog.by_subject(subject, version.map_or(Version::Latest, Version::Number));
        let (id, schema) = found.map_err(|why| format!("subject '{subject}': {why}"))?;
        if message.is_some() && schema.format != Format::Protobuf {
            return Err(format!("subject '{subject}' has no Protobuf schema, so it has no messages"));
        }
        Ok(Encoder { subject: subject.to_owned(), id, schema, message: message_named(message) })
    }

    /// The bytes that a stock serializer writes. A bare word stands for a string, as keys are usually given so.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        let text = str::from_utf8(json).map_err(|_| "is not UTF-8, so it is no JSON".to_owned())?;
        // Editors on Windows begin a file with it.
        let text = text.trim_start_matches('\u{feff}');
        let one = |text: String| match PARSERS.encode_as(&self.schema, &self.message, &[text], Style::Readable) {
            Ok(mut payloads) => payloads.pop().unwrap_or_else(|| Err("the parser gave no answer".to_owned())),
            Err(error) => Err(error.to_string()),
        };
        let is_bare = !text.trim_start().starts_with(['{', '[', '"']);
        let payload = one(text.to_owned()).or_else(|why| match is_bare && !why.contains(TWO_READINGS) {
            true => one(serde_json::Value::from(text).to_string()).map_err(|_| why),
            false => Err(why),
        });
        let payload = payload.map_err(|why| format!("does not fit schema id {} of subject '{}': {why}", self.id, self.subject))?;
        Ok(frame::join(self.id, &payload))
    }
}
