//! What a file with a schema holds: the schema itself, in a format that its content tells, or a registry's answer with one. Pure.

use std::path::Path;

use coreline_registry::{Schema, SchemaType};
use coreline_schema::Format;
use serde_json::Value;

use super::contents;

/// The members of a registry's answers and requests, and those of `coreline schema get --json`.
const OF_ANSWER: [&str; 14] = [
    "schema",
    "schemaType",
    "type",
    "subject",
    "version",
    "id",
    "guid",
    "references",
    "metadata",
    "ruleSet",
    "rule_set",
    "deleted",
    "ts",
    "maxId",
];
/// A JSON Schema whose format is not plain from its content has at least one of these.
const OF_JSON_SCHEMA: [&str; 16] = [
    "type",
    "title",
    "description",
    "items",
    "prefixItems",
    "contains",
    "not",
    "if",
    "format",
    "pattern",
    "minimum",
    "maximum",
    "minLength",
    "maxLength",
    "dependencies",
    "propertyNames",
];

/// The schema in a file. Its format is `given`, or else the one that the content tells, or else that of the extension.
pub fn schema_in(path: &Path, text: String, given: Option<SchemaType>) -> Result<Schema, String> {
    let json: Value = serde_json::from_str(&text).unwrap_or_default();
    if json["format"] == contents::FORMAT || json[0]["subject"].is_string() {
        return Err("it holds several schemas; `coreline schema import` reads such a file".into());
    }
    if let Some(schema) = of_answer(&json)? {
        return match given.filter(|given| *given != schema.schema_type) {
            Some(given) => Err(format!("it is a registry's answer with a schema of the type {}, not {given}", schema.schema_type)),
            None => Ok(schema),
        };
    }
    // `jq .schema` without `-r` leaves it in quotes.
    let text = json.as_str().filter(|inner| inner.contains(['{', '"'])).map_or(text, str::to_owned);
    let by_content = Format::of_text(&text).map(|format| match format {
        Format::Avro => SchemaType::Avro,
        Format::Protobuf => SchemaType::Protobuf,
        Format::Json => SchemaType::Json,
    });
    let is_other_json =
        json.as_object().is_some_and(|members| !members.is_empty() && !OF_JSON_SCHEMA.iter().any(|key| members.contains_key(*key)));
    let by_name = match path.extension().and_then(|ending| ending.to_str()).map(str::to_ascii_lowercase).as_deref() {
        Some("proto") => SchemaType::Protobuf,
        Some("json") if given.or(by_content).is_none() && is_other_json => {
            return Err("it does not look like a schema, and as a JSON Schema it may allow everything".into());
        }
        Some("json") => SchemaType::Json,
        _ => SchemaType::Avro,
    };
    Ok(Schema::new(given.or(by_content).unwrap_or(by_name), text))
}

fn of_answer(json: &Value) -> Result<Option<Schema>, String> {
    let Some(members) = json.as_object().filter(|members| members.contains_key("schema")) else { return Ok(None) };
    let declared = json["schemaType"].as_str().or(json["type"].as_str());
    let is_known =
        members.keys().all(|key| OF_ANSWER.contains(&key.as_str())) && declared.is_none_or(|name| name.parse::<SchemaType>().is_ok());
    if !is_known && !json["subject"].is_string() && !json["schemaType"].is_string() {
        return Ok(None);
    }
    let mut answer = json.clone();
    // Someone has unquoted it to read it.
    if !json["schema"].is_string() {
        answer["schema"] = json["schema"].to_string().into();
    }
    answer["schemaType"] = declared.into();
    if answer["ruleSet"].is_null() {
        answer["ruleSet"] = json["rule_set"].clone();
    }
    contents::schema(&answer).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Result<(SchemaType, String), String> {
        schema_in(Path::new(name), text.to_owned(), None).map(|schema| (schema.schema_type, schema.text))
    }

    #[test]
    fn the_content_decides_before_the_extension() {
        for (name, text, expected) in [
            ("a.json", r#"/* c */ {"type":"enum","name":"E","symbols":["A"]}"#, SchemaType::Avro),
            ("a.json", r#"["null","string"]"#, SchemaType::Avro),
            ("a.json", r#"{"type":"array","items":"string"}"#, SchemaType::Avro),
            ("a.json", r#"{"type":"string"}"#, SchemaType::Json),
            ("a.avsc", r#"{"type":"string"}"#, SchemaType::Avro),
            ("-", r#"{"type":"array","items":{"type":"integer"}}"#, SchemaType::Json),
            ("a.schema", r#"{"properties":{"schema":{}}}"#, SchemaType::Json),
            ("a.proto.txt", "// c\nmessage M {}", SchemaType::Protobuf),
            ("A.PROTO", "mesage M {}", SchemaType::Protobuf),
        ] {
            assert_eq!(read(name, text), Ok((expected, text.to_owned())), "{name}: {text}");
        }
    }

    #[test]
    fn an_answer_is_unwrapped_and_other_json_is_refused() {
        let avro = Ok((SchemaType::Avro, "\"int\"".to_owned()));
        assert_eq!(read("a.json", r#"{"subject":"s","version":1,"id":1,"schema":"\"int\""}"#), avro);
        assert_eq!(read("a.json", r#""\"int\"""#), avro);
        assert_eq!(read("a.json", r#"{"type":"PROTOBUF","schema":"message M {}"}"#), Ok((SchemaType::Protobuf, "message M {}".into())));
        assert!(schema_in(Path::new("a.json"), r#"{"schema":"\"int\""}"#.into(), Some(SchemaType::Json)).is_err());
        for text in [r#"{"error_code":40401,"message":"not found"}"#, r#"{"total":1}"#, r#"[{"subject":"s","schema":"\"int\""}]"#] {
            assert!(read("a.json", text).is_err(), "{text}");
        }
    }
}
