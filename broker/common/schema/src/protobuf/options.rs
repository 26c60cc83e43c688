//! The options of a Protobuf file as lists of names and values, which is how the printer takes them.
//!
//! A parsed text has such lists. A compiled file has typed messages instead, of which `prost` knows only the standard fields.

use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MapKey, Value};

use super::print::{is_map_entry, option_name};
use super::relax;
use super::tokens::quoted;

type List = Vec<UninterpretedOption>;

/// An encoded descriptor with all its options as lists, each value in one spelling. The pool has the definitions of custom options.
pub(super) fn spelled_out(pool: &DescriptorPool, descriptor: &[u8]) -> Result<FileDescriptorProto, String> {
    let mut dynamic = dynamic(pool, descriptor).ok_or("its options cannot be decoded")?;
    spell_out(&mut dynamic);
    dynamic.transcode_to().map_err(|error| error.to_string())
}

/// A parsed file with only the two options on which the bytes of records depend, and those interpreted.
pub(super) fn only_for_records(mut file: FileDescriptorProto) -> FileDescriptorProto {
    fn mark_entries(message: &mut DescriptorProto) {
        if is_map_entry(message) {
            message.options.get_or_insert_default().map_entry = Some(true);
        }
        message.nested_type.iter_mut().for_each(mark_entries);
    }
    file.message_type.iter_mut().for_each(mark_entries);
    for options in relax::fields(&mut file).into_iter().filter_map(|field| field.options.as_mut()) {
        let packed = options.uninterpreted_option.iter().find(|option| option_name(option) == "packed");
        options.packed = packed.map(|option| option.identifier_value() == "true");
    }
    lists(&mut file).into_iter().for_each(List::clear);
    file
}

/// Java prints the full name of a custom option without a dot before it. In the package `io.confluent`, `(confluent.x)` then means nothing.
pub(super) fn with_absolute_names(mut file: FileDescriptorProto, pool: &DescriptorPool) -> FileDescriptorProto {
    for part in lists(&mut file).into_iter().flatten().flat_map(|option| &mut option.name) {
        if part.is_extension && !part.name_part.starts_with('.') && pool.get_extension_by_name(&part.name_part).is_some() {
            part.name_part.insert(0, '.');
        }
    }
    file
}

pub(super) fn without_custom(mut file: FileDescriptorProto) -> FileDescriptorProto {
    for list in lists(&mut file) {
        list.retain(|option| !option.name.iter().any(|part| part.is_extension));
    }
    file
}

/// Gives a compiled file the option lists of the text from which it was compiled.
pub(super) fn with_those_of(mut compiled: FileDescriptorProto, written: &mut FileDescriptorProto) -> FileDescriptorProto {
    for (to, from) in lists(&mut compiled).into_iter().zip(lists(written)) {
        to.clone_from(from);
    }
    compiled
}

/// The descriptor as a message that knows the extensions of the file's pool.
pub(super) fn dynamic(pool: &DescriptorPool, descriptor: &[u8]) -> Option<DynamicMessage> {
    const NAME: &str = "google.protobuf.FileDescriptorProto";
    // A pool lacks the message only if no file of it can define a custom option.
    let of = pool.get_message_by_name(NAME).or_else(|| DescriptorPool::global().get_message_by_name(NAME))?;
    let mut dynamic = DynamicMessage::decode(of, descriptor).ok()?;
    dynamic.clear_field_by_name("source_code_info");
    Some(dynamic)
}

fn spell_out(part: &mut DynamicMessage) {
    for (field, value) in part.fields_mut() {
        match value {
            Value::Message(options) if field.name() == "options" => {
                // The printer decides how a map is written.
                let standard = options.fields().filter(|(field, _)| field.name() != "map_entry");
                let standard = standard.flat_map(|(field, value)| entries(field.name(), false, value, &field.kind()));
                let custom = options.extensions().flat_map(|(field, value)| entries(field.full_name(), true, value, &field.kind()));
                let list: List = standard.chain(custom).collect();
                let Some(field) = prost_reflect::ReflectMessage::descriptor(options).get_field_by_name("uninterpreted_option") else {
                    continue;
                };
                let Kind::Message(of) = field.kind() else { continue };
                let list = list.iter().filter_map(|option| DynamicMessage::decode(of.clone(), option.encode_to_vec().as_slice()).ok());
                options.set_field(&field, Value::List(list.map(Value::Message).collect()));
            }
            Value::List(items) => items.iter_mut().filter_map(Value::as_message_mut).for_each(spell_out),
            _ => {}
        }
    }
}

/// A repeated option has an entry for each value. The printer writes an `identifier_value` as it is.
fn entries(name: &str, is_extension: bool, value: &Value, kind: &Kind) -> List {
    let entry = |value: &Value| UninterpretedOption {
        name: vec![NamePart { name_part: name.to_string(), is_extension }],
        identifier_value: Some(literal(value, kind)),
        ..UninterpretedOption::default()
    };
    value.as_list().unwrap_or(std::slice::from_ref(value)).iter().map(entry).collect()
}

/// A value in Protobuf's text format. The library's own writes maps in random order.
fn literal(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        Value::String(text) => quoted(text.as_bytes()),
        Value::Bytes(bytes) => quoted(bytes),
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|of| of.get_value(*number));
            named.map_or_else(|| number.to_string(), |value| value.name().to_string())
        }
        Value::List(items) => format!("[{}]", items.iter().map(|item| literal(item, kind)).collect::<Vec<_>>().join(", ")),
        Value::Message(message) => {
            let fields = message.fields().map(|(field, value)| format!("{}: {}", field.name(), literal(value, &field.kind())));
            let extensions =
                message.extensions().map(|(field, value)| format!("[{}]: {}", field.full_name(), literal(value, &field.kind())));
            format!("{{ {} }}", fields.chain(extensions).collect::<Vec<_>>().join(", "))
        }
        Value::Map(map) => {
            let values = kind.as_message().map_or(Kind::String, |entry| entry.map_entry_value_field().kind());
            let mut entries: Vec<(&MapKey, &Value)> = map.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            let entry = |(key, value): (&MapKey, &Value)| {
                format!("{{ key: {}, value: {} }}", literal(&key.clone().into(), kind), literal(value, &values))
            };
            format!("[{}]", entries.into_iter().map(entry).collect::<Vec<_>>().join(", "))
        }
    }
}

/// The option list of a part of a file, which is created if the part has none.
macro_rules! list {
    ($part:expr) => {
        &mut $part.options.get_or_insert_default().uninterpreted_option
    };
}

/// All option lists of a file, in an order that compiling does not change.
pub(super) fn lists(file: &mut FileDescriptorProto) -> Vec<&mut List> {
    let mut found = vec![list!(file)];
    file.message_type.iter_mut().for_each(|message| message_lists(message, &mut found));
    file.enum_type.iter_mut().for_each(|of| enum_lists(of, &mut found));
    found.extend(file.extension.iter_mut().map(|field| list!(field)));
    for service in &mut file.service {
        found.push(list!(service));
        found.extend(service.method.iter_mut().map(|method| list!(method)));
    }
    found
}

fn message_lists<'a>(message: &'a mut DescriptorProto, found: &mut Vec<&'a mut List>) {
    found.push(list!(message));
    found.extend(message.field.iter_mut().chain(&mut message.extension).map(|field| list!(field)));
    found.extend(message.oneof_decl.iter_mut().map(|oneof| list!(oneof)));
    found.extend(message.extension_range.iter_mut().map(|range| list!(range)));
    message.nested_type.iter_mut().for_each(|nested| message_lists(nested, found));
    message.enum_type.iter_mut().for_each(|of| enum_lists(of, found));
}

fn enum_lists<'a>(of: &'a mut EnumDescriptorProto, found: &mut Vec<&'a mut List>) {
    found.push(list!(of));
    found.extend(of.value.iter_mut().map(|value| list!(value)));
}
