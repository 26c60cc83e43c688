//! Protobuf records as JSON and back: the message of a file that a record is, and what both directions agree on.

use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor, ReflectMessage, Value};

use super::numbering::Counting;
use super::{Protobuf, all_messages, from_json, strings, to_json};
use crate::job::{Message, Payload, Style, TWO_READINGS};
use crate::json::Json;

/// The member that names a message: in an `Any`, and in a record that would otherwise be taken for the file's first message.
pub(super) const TYPE: &str = "@type";

impl Protobuf {
    pub(crate) fn decode(&self, payload: &Payload, style: Style) -> Result<String, String> {
        let of = self.find(&payload.message)?;
        let mut record = read(&of, &payload.bytes);
        let is_whole = |record: &Result<DynamicMessage, String>| record.as_ref().is_ok_and(|it| it.unknown_fields().next().is_none());
        // The bytes may tell which of the two numberings the writer had.
        if let Message::Indexes(indexes) = &payload.message
            && self.has_two_numberings
            && !is_whole(&record)
            && let Some(other) = self.numbering.message_at(&self.messages, indexes, Counting::Declared)
        {
            record = Some(read(&other, &payload.bytes)).filter(is_whole).unwrap_or(record);
        }
        let record = record?;
        let mut json = to_json::message(&record, style, 0);
        let of = record.descriptor();
        let is_mistaken = |first: MessageDescriptor| first != of && !is_special(&first) && from_json::message(&first, &json).is_ok();
        if style == Style::Readable
            && self.messages.messages().next().is_some_and(is_mistaken)
            && let Json::Object(members) = &mut json
        {
            members.insert(0, (TYPE.to_string(), of.full_name().into()));
        }
        Ok(json.to_string())
    }

    pub(crate) fn encode(&self, message: &Message, mut json: Json) -> Result<Payload, String> {
        let mut of = self.find(message)?;
        if let Some(name) = json.get(TYPE).and_then(Json::as_str).filter(|_| !is_special(&of)) {
            let named = self.find(&Message::Name(name.to_string()))?;
            if *message != Message::First && named != of {
                return Err(format!("the record {TWO_READINGS}: it says that it is {name}, and is sent as {}", of.full_name()));
            }
            of = named;
            json = json.without(TYPE);
        }
        let record = from_json::message(&of, &json).map_err(|misfit| misfit.sentence())?;
        check_required(&record)?;
        let name = of.full_name();
        let indexes = self.numbering.indexes_of(&of, Counting::Declared);
        let message = Message::Indexes(indexes.ok_or_else(|| format!("{name} is part of a group, so a record cannot name it"))?);
        let other = self.find(&message)?;
        if other != of {
            return Err(format!(
                "under this id, the index of {name} {TWO_READINGS}: earlier records may mean {} by it. Register a version that declares its \
                 nested messages before its maps",
                other.full_name()
            ));
        }
        Ok(Payload { message, bytes: strings::to_bytes(&record)? })
    }

    fn find(&self, message: &Message) -> Result<MessageDescriptor, String> {
        let file = &self.messages;
        match message {
            Message::First => file.messages().next().ok_or_else(|| "the schema has no message".to_string()),
            Message::Indexes(indexes) => {
                // Serializers that take an id as given count in their own way. That shows only where the index would name no record.
                let countings = [Counting::Declared, Counting::Compiled, Counting::Bare];
                let mut countings = countings.into_iter().skip(usize::from(self.has_two_numberings));
                let found = countings.find_map(|counting| self.numbering.message_at(file, indexes, counting));
                found.ok_or_else(|| format!("the schema has no message with the indexes {indexes:?}"))
            }
            Message::Name(name) => {
                let all = all_messages(file);
                let name = name.trim_start_matches('.');
                let named = |is_it: &dyn Fn(&MessageDescriptor) -> bool| Vec::from_iter(all.iter().filter(|message| is_it(message)));
                let in_package = format!("{}.{name}", file.package_name());
                let by_full_name = [name, &in_package].map(|full_name| named(&|message| message.full_name() == full_name));
                let found = by_full_name.into_iter().find(|found| !found.is_empty());
                match found.unwrap_or_else(|| named(&|message| message.name() == name))[..] {
                    [only] => Ok(only.clone()),
                    [one, other, ..] => Err(format!("the message {name} {TWO_READINGS}: {} and {}", one.full_name(), other.full_name())),
                    [] => {
                        let names: Vec<&str> = all.iter().map(MessageDescriptor::full_name).collect();
                        Err(format!("the schema has no message {name}, only {}", names.join(", ")))
                    }
                }
            }
        }
    }
}

pub(super) fn read(of: &MessageDescriptor, bytes: &[u8]) -> Result<DynamicMessage, String> {
    let record = strings::from_bytes(of, bytes)?;
    check_required(&record)?;
    Ok(record)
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

/// How Protobuf's JSON mapping writes a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Fields,
    Any,
    /// As its only field.
    Wrapper,
    /// As a string. A value that has none, such as a time after the year 9999, is written as its fields.
    Text,
    /// As any JSON. A value that has none, such as `NaN`, is written as its bytes.
    Free,
}

pub(super) fn form_of(of: &MessageDescriptor) -> Form {
    // A schema may define these names itself.
    match of.full_name().strip_prefix("google.protobuf.") {
        Some("Any") if of.fields().len() == 2 => Form::Any,
        Some("Timestamp" | "Duration" | "FieldMask") => Form::Text,
        Some("Struct" | "ListValue" | "Value") => Form::Free,
        Some(name) if name.ends_with("Value") && of.fields().len() == 1 && of.get_field_by_name("value").is_some() => Form::Wrapper,
        _ => Form::Fields,
    }
}

/// Whether an `Any` has this message under `value`, instead of its fields.
pub(super) fn is_special(of: &MessageDescriptor) -> bool {
    form_of(of) != Form::Fields || of.full_name() == "google.protobuf.Empty"
}

/// The message that the URL of an `Any` names, if the schema or one of its imports has it.
pub(super) fn packed_in(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit_once('/')?.1)
}

/// The field that a member means: by its declared name, its JSON name, or else its number.
pub(super) fn field_named(of: &MessageDescriptor, key: &str) -> Result<Option<FieldDescriptor>, String> {
    match (of.get_field_by_name(key), of.get_field_by_json_name(key)) {
        (Some(one), Some(other)) if one != other => Err(format!(
            "\"{key}\" {TWO_READINGS}: the field of that name, and the JSON name of {}. Write \"{}\" or \"{}\", their numbers",
            other.name(),
            one.number(),
            other.number()
        )),
        (one, other) => Ok(one.or(other).or_else(|| of.get_field(key.parse().ok()?))),
    }
}
