//! `SchemaFile`: a schema from a file, with the files that it imports.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use coreline_schema::{Format, Message, Reference, Schema, is_built_in_import};
use coreline_text::text_file;

use super::{PARSERS, Part, message_named};
use crate::schema::saved::schema_in;

const FILE_BYTES_MAX: usize = 1 << 20;
const IMPORTS_MAX: usize = 200;
const EXTENSIONS: [&str; 3] = ["avsc", "proto", "json"];

/// See the head of the file.
#[derive(Debug)]
pub struct SchemaFile {
    /// The name of the file, without its directory.
    pub(super) name: String,
    pub(super) schema: Schema,
    /// For Protobuf records without a schema id, which do not say which message they are.
    pub(super) message: Message,
}

impl SchemaFile {
    /// Reads and parses a file. Its content tells the format, or else its extension.
    pub fn checked(path: &Path, message: Option<&str>) -> Result<SchemaFile, String> {
        let file = SchemaFile::read(path, message)?;
        let names = PARSERS.check(&file.schema).map_err(|error| format!("{}: {error}", path.display()))?.record_names;
        let is_known = |name: &str| names.iter().any(|full| full == name || full.ends_with(&format!(".{name}")));
        match message {
            Some(_) if file.schema.format != Format::Protobuf => {
                Err(format!("{} is no Protobuf schema, so it has no messages", path.display()))
            }
            Some(name) if !is_known(name.trim_start_matches('.')) => {
                Err(format!("{} has no message {name}, only {}", path.display(), names.join(", ")))
            }
            _ => Ok(file),
        }
    }

    /// The file `TOPIC-key.EXTENSION` or `TOPIC-value.EXTENSION` of a directory, or `TOPIC-value.MESSAGE.proto`, if there is one.
    pub fn of_topic(directory: &Path, topic: &str, part: Part) -> Option<Result<SchemaFile, String>> {
        let prefix = format!("{topic}-{}.", part.name());
        let entries = match std::fs::read_dir(directory) {
            Ok(entries) => entries,
            Err(error) => return Some(Err(format!("the directory of schema files cannot be read: {error}"))),
        };
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let name = names.filter(|name| name.strip_prefix(&prefix).and_then(message_in).is_some()).min()?;
        Some(SchemaFile::read(&directory.join(&name), message_in(&name[prefix.len()..]).flatten()))
    }

    fn read(path: &Path, message: Option<&str>) -> Result<SchemaFile, String> {
        let read = |path: &Path| text_file::read(path, FILE_BYTES_MAX).map_err(|error| format!("{}: {error}", path.display()));
        let saved = schema_in(path, read(path)?, None).map_err(|why| format!("{}: {why}", path.display()))?;
        let (format, text) = (Format::from_name(saved.schema_type.name()).unwrap_or(Format::Avro), saved.text);
        let mut needed = if format == Format::Protobuf { imports(&text) } else { Vec::new() };
        let mut schema = Schema::new(format, text);
        let mut seen = BTreeSet::new();
        while let Some(name) = needed.pop() {
            if is_built_in_import(&name) || !seen.insert(name.clone()) {
                continue;
            }
            if seen.len() > IMPORTS_MAX || !Path::new(&name).components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(format!("{}: import \"{name}\" is no relative path, or one of more than {IMPORTS_MAX}", path.display()));
            }
            // Imports begin at the root of the tree, which may be above the file.
            let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
            let found = whole.ancestors().skip(1).map(|directory| directory.join(&name)).find(|path| path.is_file());
            let text = read(&found.ok_or_else(|| format!("{}: its import \"{name}\" is neither beside it nor above it", path.display()))?)?;
            needed.extend(imports(&text));
            schema.references.push(Reference { name, text });
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(SchemaFile { name, schema, message: message_named(message) })
    }
}

/// Reads `EXTENSION` or `MESSAGE.proto`. No message has a dash, so the file of topic `a-value.b` is not taken for one of topic `a`.
fn message_in(rest: &str) -> Option<Option<&str>> {
    if EXTENSIONS.contains(&rest) { Some(None) } else { rest.strip_suffix(".proto").filter(|message| !message.contains('-')).map(Some) }
}

/// The paths of a Protobuf file's imports.
fn imports(text: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut is_import = false;
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let after = |end: &str, from: usize| rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len());
        let length = match first {
            '/' if rest.starts_with("//") => after("\n", 2),
            '/' if rest.starts_with("/*") => after("*/", 2),
            '"' => after("\"", 1),
            '\'' => after("'", 1),
            _ => rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len()).max(first.len_utf8()),
        };
        let token = &rest[..length];
        if is_import && matches!(first, '"' | '\'') {
            paths.push(token.trim_matches(first).to_owned());
        }
        is_import = token == "import" || is_import && (first == '/' || matches!(token, "public" | "weak"));
        rest = rest[length..].trim_start();
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_are_found_outside_of_comments_and_strings() {
        let text = "syntax='proto3';import \"a.proto\"; // import \"no\";\n/* import \"no\"; */ import public /* ü */ 'b/c.proto';\n\
                    option x = \"import 'no'\"; message M { string import = 1 [json_name=\"no\"]; }";
        assert_eq!(imports(text), ["a.proto", "b/c.proto"]);
    }

    #[test]
    fn a_topic_gets_only_its_own_file() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a-value.b-value.proto", "a-key.shop.Key.proto", "a-value.avsc.bak"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let message = |topic, part| SchemaFile::of_topic(directory.path(), topic, part).map(|file| file.unwrap().message);
        assert_eq!(message("a", Part::Key), Some(Message::Name("shop.Key".into())));
        assert_eq!([message("a", Part::Value), message("a-value.b", Part::Value)], [None, Some(Message::First)]);
    }
}
