//! Gets files past the rules of `protoc` that Java's serializers do not apply. Our libraries apply them and cannot be told not to.
//!
//! | Java takes | the libraries get |
//! |---|---|
//! | a package with a hyphen, or a digit after a dot; `-inf` or a dotted name as an option's value | a made-up name, while they parse |
//! | an unknown escape; an empty oneof; a default in proto3 | the plain character; nothing; an unknown option |
//! | the fields `user_id` and `userId`; one value name in two enums | names with a suffix, which [`declared`] removes |
//! | any first value of an enum; aliases without `allow_alias`; a reserved number in use | a zero; that option; no reserved numbers |
//! | unknown and repeated options | none |

use std::collections::BTreeMap;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use protox::file::File;

use super::options;
use super::print::camel_case;
use super::repair::respelled;
use super::tokens::{Kind, quoted, significant, tokens, unquoted};

const HYPHEN: &str = "_q0h_";
const DOT: &str = "_q0p_";
const PREFIX: &str = "_q0d_";
const SUFFIX: &str = "_q0n_";

/// Parses a text as it is, or else as Java does.
pub(super) fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, protox::Error> {
    if let Ok(file) = File::from_source(name, text) {
        return Ok(file.file_descriptor_proto().clone());
    }
    let mut file = File::from_source(name, &disguised(&respelled(text)))?.file_descriptor_proto().clone();
    let restore = |name: &mut String| *name = name.replace(HYPHEN, "-").replace(DOT, ".").replace(PREFIX, "");
    file.package.iter_mut().for_each(restore);
    type_names(&mut file).into_iter().flatten().for_each(restore);
    for option in options::lists(&mut file).into_iter().flatten() {
        let names = option.name.iter_mut().map(|part| &mut part.name_part);
        names.chain(&mut option.identifier_value).chain(&mut option.aggregate_value).for_each(restore);
    }
    Ok(file)
}

fn disguised(text: &str) -> String {
    let words: Vec<&str> = significant(text).collect();
    let is_proto3 = matches!(words[..], ["syntax", "=", "\"proto3\"" | "'proto3'", ..]);
    let mut out = String::with_capacity(text.len());
    let mut next = 0;
    let mut dropped_until = 0;
    for (kind, token) in tokens(text) {
        if kind == Kind::Layout {
            out += token;
            continue;
        }
        let (before, from_here) = words.split_at(next);
        if matches!(from_here, ["oneof", _, "{", "}", ..]) {
            dropped_until = next + 4;
        }
        next += 1;
        let is_number = token.parse::<f64>().is_ok() && token.contains(|c: char| c.is_ascii_digit()) || token.starts_with("-0");
        match (kind, before) {
            _ if next <= dropped_until => {}
            // One that does not end stays as it is, for the parser to say so.
            (Kind::Quoted, _) if next < words.len() => out += &quoted(&unquoted(token)),
            (Kind::Word, [.., "[" | ","]) if is_proto3 && matches!(from_here, ["default", "=", ..]) => out += &format!("{PREFIX}default"),
            (Kind::Word, [.., "default", "="]) if !is_proto3 => out += token,
            (Kind::Word, [.., "="]) if !is_number => out += &token.replace('-', HYPHEN).replace('.', DOT),
            (Kind::Word, _) if before.last() == Some(&"package") || token.contains('.') && !is_number => {
                let part = |part: &str| if part.starts_with(|c: char| c.is_ascii_digit()) { PREFIX } else { "" }.to_string() + part;
                out += &Vec::from_iter(token.split('.').map(part)).join(".").replace('-', HYPHEN);
            }
            _ => out += token,
        }
    }
    out
}

/// The file as a pool takes it. Records are the same with both.
pub(super) fn relaxed(file: &FileDescriptorProto) -> FileDescriptorProto {
    let mut file = options::only_for_records(file.clone());
    let is_proto3 = file.syntax() == "proto3";
    file.enum_type.iter_mut().for_each(|of| relax_enum(of, is_proto3));
    file.message_type.iter_mut().for_each(|message| relax_message(message, is_proto3));
    file
}

fn relax_message(message: &mut DescriptorProto, is_proto3: bool) {
    let json_name = |field: &FieldDescriptorProto| field.json_name.clone().unwrap_or_else(|| camel_case(field.name(), false));
    let spellings = |field: &FieldDescriptorProto| [(false, field.name().replace('_', "").to_lowercase()), (true, json_name(field))];
    let mut uses = BTreeMap::new();
    message.field.iter().flat_map(spellings).for_each(|spelling| *uses.entry(spelling).or_insert(0) += 1);
    for field in &mut message.field {
        // It may name a value of an enum, and no record shows it.
        field.default_value = None;
        if spellings(field).iter().any(|spelling| uses[spelling] > 1) {
            field.json_name = field.name.replace(format!("{}{SUFFIX}{}", field.name(), field.number()));
        }
    }
    message.reserved_range.clear();
    message.enum_type.iter_mut().for_each(|of| relax_enum(of, is_proto3));
    message.nested_type.iter_mut().for_each(|nested| relax_message(nested, is_proto3));
}

fn relax_enum(of: &mut EnumDescriptorProto, is_proto3: bool) {
    if is_proto3 && !of.value.is_empty() {
        let zero = of.value.iter().position(|value| value.number() == 0).map(|place| of.value.remove(place));
        of.value.insert(0, zero.unwrap_or(EnumValueDescriptorProto { number: Some(0), ..EnumValueDescriptorProto::default() }));
    }
    let name = of.name().to_string();
    of.value.iter_mut().for_each(|value| value.name = Some(value_name(value.name(), &name)));
    of.options.get_or_insert_default().allow_alias = Some(true);
    of.reserved_range.clear();
}

/// The name that the value of an enum has in a relaxed file.
pub(super) fn value_name(declared: &str, enum_name: &str) -> String {
    format!("{declared}{SUFFIX}{enum_name}")
}

/// The name of a field or of an enum's value as its author wrote it. It is empty for a zero that was added.
pub(super) fn declared(name: &str) -> &str {
    name.split_once(SUFFIX).map_or(name, |(declared, _)| declared)
}

/// The written file with the full type names of the compiled one.
pub(super) fn with_types_of(mut written: FileDescriptorProto, mut compiled: FileDescriptorProto) -> FileDescriptorProto {
    for (to, from) in fields(&mut written).into_iter().zip(fields(&mut compiled)) {
        to.r#type = from.r#type;
    }
    for (to, from) in type_names(&mut written).into_iter().zip(type_names(&mut compiled)) {
        *to = from.take();
    }
    written
}

fn type_names(file: &mut FileDescriptorProto) -> Vec<&mut Option<String>> {
    let methods = file.service.iter_mut().flat_map(|service| &mut service.method);
    let mut names: Vec<_> = methods.flat_map(|method| [&mut method.input_type, &mut method.output_type]).collect();
    let all = fields_of(&mut file.message_type, &mut file.extension);
    names.extend(all.into_iter().flat_map(|field| [&mut field.type_name, &mut field.extendee]));
    names
}

pub(super) fn fields(file: &mut FileDescriptorProto) -> Vec<&mut FieldDescriptorProto> {
    fields_of(&mut file.message_type, &mut file.extension)
}

fn fields_of<'a>(messages: &'a mut [DescriptorProto], extensions: &'a mut [FieldDescriptorProto]) -> Vec<&'a mut FieldDescriptorProto> {
    let mut found = Vec::from_iter(extensions);
    for message in messages {
        found.extend(&mut message.field);
        found.extend(fields_of(&mut message.nested_type, &mut message.extension));
    }
    found
}
