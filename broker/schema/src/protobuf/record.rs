//! Protobuf records as JSON and back, and the message of a file that a record is.

use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor, ReflectMessage, SerializeOptions, Value};

use super::all_messages;
use crate::job::{Message, Payload, Style};
use crate::json::Json;

pub(super) fn decode(file: &FileDescriptor, payload: &Payload, style: Style) -> Result<String, String> {
    let of = find(file, &payload.message)?;
    let record = DynamicMessage::decode(of.clone(), payload.bytes.as_slice()).map_err(|error| error.to_string())?;
    check_required(&record)?;
    let options = match style {
        Style::Readable => SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false).skip_default_fields(false),
        Style::Standard => SerializeOptions::new(),
    };
    let mut serializer = serde_json::Serializer::new(Vec::new());
    record.serialize_with_options(&mut serializer, &options).map_err(|error| error.to_string())?;
    let mut json = Json::parse(&String::from_utf8_lossy(&serializer.into_inner()))?;
    sort_maps(&mut json, &of);
    Ok(json.to_string())
}

pub(super) fn encode(file: &FileDescriptor, message: &Message, text: &str) -> Result<Payload, String> {
    let of = find(file, message)?;
    // The path of a descriptor alternates between the number of a list and the index in it.
    let indexes = of.path().iter().skip(1).step_by(2).map(|index| index.unsigned_abs()).collect();
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let record = DynamicMessage::deserialize(of, &mut deserializer).map_err(|error| error.to_string())?;
    deserializer.end().map_err(|error| error.to_string())?;
    check_required(&record)?;
    Ok(Payload { message: Message::Indexes(indexes), bytes: record.encode_to_vec() })
}

fn find(file: &FileDescriptor, message: &Message) -> Result<MessageDescriptor, String> {
    match message {
        Message::First => file.messages().next().ok_or_else(|| "the schema has no message".to_string()),
        // Serializers disagree on whether the entries of maps count, but none writes a record that is one.
        Message::Indexes(indexes) => {
            let found = at(file, indexes, true).filter(|found| !found.is_map_entry()).or_else(|| at(file, indexes, false));
            found.ok_or_else(|| format!("the schema has no message with the indexes {indexes:?}"))
        }
        Message::Name(name) => {
            let all = all_messages(file);
            let name = name.trim_start_matches('.');
            let in_package = format!("{}.{name}", file.package_name());
            let found = all.iter().find(|message| message.full_name() == name || message.full_name() == in_package);
            found.or_else(|| all.iter().find(|message| message.name() == name)).cloned().ok_or_else(|| {
                let names: Vec<&str> = all.iter().map(MessageDescriptor::full_name).collect();
                format!("the schema has no message {name}, only {}", names.join(", "))
            })
        }
    }
}

fn at(file: &FileDescriptor, indexes: &[u32], counts_entries: bool) -> Option<MessageDescriptor> {
    let (first, nested) = indexes.split_first()?;
    nested.iter().try_fold(file.messages().nth(*first as usize)?, |outer, index| {
        outer.child_messages().filter(|child| counts_entries || !child.is_map_entry()).nth(*index as usize)
    })
}

/// The library does not, but the deserializers of Java and C++ refuse a record without a `required` field.
fn check_required(record: &DynamicMessage) -> Result<(), String> {
    if let Some(field) = record.descriptor().fields().find(|field| field.is_required() && !record.has_field(field)) {
        return Err(format!("the required field {} is missing", field.full_name()));
    }
    record.fields().try_for_each(|(_, value)| match value {
        Value::Message(inner) => check_required(inner),
        Value::List(items) => items.iter().filter_map(Value::as_message).try_for_each(check_required),
        Value::Map(entries) => entries.values().filter_map(Value::as_message).try_for_each(check_required),
        _ => Ok(()),
    })
}

/// The library writes maps in random order, and one record should always look the same.
fn sort_maps(json: &mut Json, of: &MessageDescriptor) {
    match json {
        _ if of.package_name() == "google.protobuf" => json.sort(),
        Json::Array(items) => items.iter_mut().for_each(|item| sort_maps(item, of)),
        Json::Object(members) if of.is_map_entry() => {
            members.sort_by(|a, b| a.0.cmp(&b.0));
            if let Kind::Message(values) = of.map_entry_value_field().kind() {
                members.iter_mut().for_each(|(_, value)| sort_maps(value, &values));
            }
        }
        Json::Object(members) => {
            for (name, value) in members.iter_mut().filter(|(_, value)| matches!(value, Json::Array(_) | Json::Object(_))) {
                let field = of.get_field_by_name(name).or_else(|| of.get_field_by_json_name(name));
                if let Some(Kind::Message(inner)) = field.map(|field| field.kind()) {
                    sort_maps(value, &inner);
                }
            }
        }
        _ => {}
    }
}
