//! `Encoder`: turns the JSON of a key or value into a record of a registered schema, for `produce --schema`.

use coreline_registry::Version;
use coreline_schema::{Error, Format, Message, Payload, Schema, Style, TWO_READINGS, frame};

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

    /// For each text the bytes that a stock serializer writes. A bare word stands for a string, as keys are usually given so.
    pub fn encode(&self, all: &[&[u8]]) -> Vec<Result<Vec<u8>, String>> {
        // Editors on Windows begin a file with a byte order mark.
        let texts =
            Vec::from_iter(all.iter().map(|json| str::from_utf8(json).unwrap_or_default().trim_start_matches('\u{feff}').to_owned()));
        let mut payloads = self.payloads(&texts);
        let is_bare = |at: &usize| {
            !texts[*at].trim_start().starts_with(['{', '[', '"']) && payloads[*at].as_ref().is_err_and(|why| !why.contains(TWO_READINGS))
        };
        let bare = Vec::from_iter((0..texts.len()).filter(is_bare));
        let quoted = Vec::from_iter(bare.iter().map(|at| serde_json::Value::from(texts[*at].as_str()).to_string()));
        for (at, payload) in bare.into_iter().zip(self.payloads(&quoted)).filter(|(_, payload)| payload.is_ok()) {
            payloads[at] = payload;
        }
        let framed = |(json, payload): (&&[u8], Result<Payload, String>)| {
            str::from_utf8(json).map_err(|_| "is not UTF-8, so it is no JSON".to_owned())?;
            let payload = payload.map_err(|why| format!("does not fit schema id {} of subject '{}': {why}", self.id, self.subject))?;
            Ok(frame::join(self.id, &payload))
        };
        all.iter().zip(payloads).map(framed).collect()
    }

    fn payloads(&self, texts: &[String]) -> Vec<Result<Payload, String>> {
        let encode = |texts| PARSERS.encode_as(&self.schema, &self.message, texts, Style::Readable);
        let mut payloads = Vec::new();
        let ended = match encode(texts) {
            // One text has ended the parser, and those before it must not be blamed for it.
            Err(Error::Killed(_)) if texts.len() > 1 => {
                texts.chunks(1).try_for_each(|one| encode(one).map(|payload| payloads.extend(payload)))
            }
            all => all.map(|all| payloads = all),
        };
        payloads.resize(texts.len(), Err(ended.err().map(|error| error.to_string()).unwrap_or_default()));
        payloads
    }
}
