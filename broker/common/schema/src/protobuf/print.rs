//! The text of a Protobuf file, without comments: for a descriptor, for `normalize`, and for fingerprints.
//!
//! The messages that the text declares are never reordered, because records name them by index.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto, UninterpretedOption,
};

use super::tokens::quoted;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// In the author's order.
    Written,
    /// Whatever has no meaningful order is sorted.
    Normalized,
}

/// What becomes of the messages that maps and groups declare.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Entries {
    /// Their fields stand where they did among the nested messages. Stored fingerprints are of this text, so it never changes.
    InPlace,
    /// Their fields follow the nested messages. Then every client gives those the same indexes.
    Last,
    /// The same, unless one stands before a nested message: then all are spelled out, and each message keeps its index.
    Counted,
}

/// The option list of a part of a file.
macro_rules! options {
    ($part:expr) => {
        $part.options.as_ref().map_or(&[][..], |options| options.uninterpreted_option.as_slice())
    };
}

pub(super) fn print(file: &FileDescriptorProto, layout: Layout, entries: Entries) -> String {
    let is_proto3 = file.syntax() == "proto3";
    let printer = Printer { layout, entries, is_proto3 };
    let mut head = format!("syntax = \"{}\";\n", if is_proto3 { "proto3" } else { "proto2" });
    if !file.package().is_empty() {
        head += &format!("package {};\n", file.package());
    }
    let import = |(index, path): (i32, &String)| {
        let is_public = file.public_dependency.contains(&index);
        format!("import {}{};\n", if is_public { "public " } else { "" }, quoted(path.as_bytes()))
    };
    let mut imports = printer.sorted((0..).zip(&file.dependency).map(import).collect(), String::clone);
    // Java prints the public ones last.
    imports.sort_by_key(|line| entries != Entries::InPlace && line.starts_with("import public"));
    let mut nested = Nested::new(&file.message_type, file.extension.iter(), entries);
    let first = printer.messages_first(&mut nested);
    let extensions = printer.extensions(&file.extension, &mut nested);
    let messages = printer.messages_before(file.message_type.len(), &mut nested);
    let enums = printer.enums(&file.enum_type);
    let types = if nested.is_any_implicit() {
        [first + &extensions + &messages + &enums, String::new()]
    } else {
        [first + &messages + &enums, extensions]
    };
    let services = printer.sorted(file.service.iter().map(|service| printer.service(service)).collect(), String::clone);
    let [types, extensions] = types;
    sections([head, imports.concat(), printer.statements(options!(file)), types, extensions, services.concat()])
}

struct Printer {
    layout: Layout,
    entries: Entries,
    is_proto3: bool,
}

/// The messages of one scope, and how many of them are printed.
struct Nested<'a> {
    messages: &'a [DescriptorProto],
    /// Whether a field's `map` or `group` declares it.
    is_implicit: Vec<bool>,
    printed: usize,
    entries: Entries,
    /// Whether the entries of maps are printed as messages.
    is_spelled_out: bool,
}

impl<'a> Nested<'a> {
    fn new(messages: &'a [DescriptorProto], fields: impl Iterator<Item = &'a FieldDescriptorProto>, entries: Entries) -> Nested<'a> {
        let mut nested = Nested { messages, is_implicit: vec![false; messages.len()], printed: 0, entries, is_spelled_out: false };
        for field in fields {
            if let Some(index) = nested.declared_by(field) {
                nested.is_implicit[index] = true;
            }
        }
        nested.is_spelled_out = entries == Entries::Counted && nested.is_implicit.windows(2).any(|pair| pair == [true, false]);
        nested
    }

    fn declared_by(&self, field: &FieldDescriptorProto) -> Option<usize> {
        let name = field.type_name.as_deref()?.rsplit('.').next()?;
        if field.r#type() == Type::Group {
            return self.messages.iter().position(|message| message.name() == name);
        }
        // Java's own descriptors call the entry of `labels` "labelsEntry".
        let is_named_well = self.entries != Entries::InPlace || name == format!("{}Entry", camel_case(field.name(), true));
        if field.label() != Label::Repeated || !is_named_well || self.is_spelled_out {
            return None;
        }
        self.messages.iter().position(|message| message.name() == name && is_map_entry(message))
    }

    fn is_any_implicit(&self) -> bool {
        self.is_implicit.contains(&true)
    }

    /// Whether the indexes of the messages that records can name depend on the order of the fields.
    fn is_interleaved(&self) -> bool {
        self.entries == Entries::InPlace && self.is_implicit.windows(2).any(|pair| pair == [false, true])
    }
}

impl Printer {
    fn message_body(&self, message: &DescriptorProto) -> String {
        let mut nested = Nested::new(&message.nested_type, message.field.iter().chain(&message.extension), self.entries);
        let first = self.messages_first(&mut nested);
        let mut fields: Vec<&FieldDescriptorProto> = message.field.iter().collect();
        if !nested.is_interleaved() {
            fields = self.sorted(fields, |field| field.number());
        }
        // A field with `optional` in proto3 has a oneof of its own that no text shows.
        let oneof_of = |field: &FieldDescriptorProto| field.oneof_index.filter(|_| !field.proto3_optional());
        let plain: String = fields.iter().filter(|field| oneof_of(field).is_none()).map(|field| self.field(field, &mut nested)).collect();
        let mut oneofs = String::new();
        for (index, oneof) in self.sorted((0..).zip(&message.oneof_decl).collect(), |(_, oneof)| oneof.name().to_string()) {
            let members = fields.iter().filter(|field| oneof_of(field) == Some(index)).copied();
            if let Some(last) = members.clone().filter_map(|field| nested.declared_by(field)).max() {
                oneofs += &self.messages_before(last, &mut nested);
            }
            let members: String = members.map(|field| self.field(field, &mut nested)).collect();
            if !members.is_empty() {
                oneofs += &block(&format!("oneof {}", oneof.name()), &sections([self.statements(options!(oneof)), members]));
            }
        }
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end().saturating_sub(1)));
        let ranges = self.sorted(message.extension_range.iter().collect(), |range| range.start()).into_iter().map(|range| {
            let numbers = numbers(range.start(), range.end().saturating_sub(1), FIELD_NUMBER_MAX);
            format!("extensions {numbers}{};\n", brackets(self.assignments(options!(range))))
        });
        sections([
            self.reserved(reserved.collect(), &message.reserved_name, FIELD_NUMBER_MAX),
            self.message_options(message),
            first,
            plain,
            oneofs,
            ranges.collect(),
            self.extensions(&message.extension, &mut nested),
            self.messages_before(message.nested_type.len(), &mut nested) + &self.enums(&message.enum_type),
        ])
    }

    fn message_options(&self, message: &DescriptorProto) -> String {
        let others: Vec<_> = options!(message).iter().filter(|option| option_name(option) != "map_entry").cloned().collect();
        let map_entry = if is_map_entry(message) { "option map_entry = true;\n" } else { "" };
        format!("{map_entry}{}", self.statements(&others))
    }

    /// The messages that stand before all fields.
    fn messages_first(&self, nested: &mut Nested<'_>) -> String {
        if self.entries == Entries::InPlace || !nested.is_any_implicit() {
            return String::new();
        }
        if !nested.is_spelled_out {
            return self.messages_before(nested.messages.len(), nested);
        }
        nested.printed = nested.messages.len();
        let one = |(message, is_implicit): (&DescriptorProto, &bool)| match *is_implicit && !is_map_entry(message) {
            // A group cannot be spelled out, so an empty message holds its index.
            true => block(&format!("message {}_Place", message.name()), ""),
            false => block(&format!("message {}", message.name()), &self.message_body(message)),
        };
        nested.messages.iter().zip(&nested.is_implicit).map(one).collect()
    }

    /// The messages up to an index that are not printed yet, except those that their fields declare.
    fn messages_before(&self, end: usize, nested: &mut Nested<'_>) -> String {
        let due = (nested.printed..end).filter(|index| !nested.is_implicit[*index]).map(|index| &nested.messages[index]);
        let text = due.map(|message| block(&format!("message {}", message.name()), &self.message_body(message))).collect();
        nested.printed = nested.printed.max(end);
        text
    }

    fn field(&self, field: &FieldDescriptorProto, nested: &mut Nested<'_>) -> String {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || !self.is_proto3 && field.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        };
        let mut assignments: Vec<String> = default_value(field).map(|value| format!("default = {value}")).into_iter().collect();
        // Compilers fill in the JSON name of every field.
        let json_name = field.json_name.as_deref().filter(|name| *name != camel_case(field.name(), false) && field.extendee.is_none());
        assignments.extend(json_name.map(|name| format!("json_name = {}", quoted(name.as_bytes()))));
        assignments.extend(self.assignments(options!(field)));
        let tail = format!("= {}{}", field.number(), brackets(assignments));
        let Some(index) = nested.declared_by(field) else { return format!("{label}{} {} {tail};\n", type_name(field), field.name()) };
        let before = self.messages_before(index, nested);
        let declared = &nested.messages[index];
        if field.r#type() == Type::Group {
            return before + &block(&format!("{label}group {} {tail}", declared.name()), &self.message_body(declared));
        }
        let part = |number| declared.field.iter().find(|field| field.number() == number).map(type_name).unwrap_or_default();
        format!("{before}map<{}, {}> {} {tail};\n", part(1), part(2), field.name())
    }

    fn extensions(&self, fields: &[FieldDescriptorProto], nested: &mut Nested<'_>) -> String {
        let fields = self.sorted(fields.iter().collect(), |field| (field.extendee().to_string(), field.number()));
        let mut text = String::new();
        for run in fields.chunk_by(|a, b| a.extendee == b.extendee) {
            if let Some(last) = run.iter().filter_map(|field| nested.declared_by(field)).max() {
                text += &self.messages_before(last, nested);
            }
            let body: String = run.iter().map(|field| self.field(field, nested)).collect();
            text += &block(&format!("extend {}", run[0].extendee()), &body);
        }
        text
    }

    fn enums(&self, enums: &[EnumDescriptorProto]) -> String {
        let one = |of: &EnumDescriptorProto| {
            // The first value is the default.
            let values = self.sorted(of.value.iter().enumerate().collect(), |(index, value)| (*index > 0, value.number()));
            let values = values.iter().map(|(_, value)| {
                let options = brackets(self.assignments(options!(value)));
                format!("{} = {}{options};\n", value.name(), value.number())
            });
            let reserved = of.reserved_range.iter().map(|range| (range.start(), range.end())).collect();
            let body = sections([self.reserved(reserved, &of.reserved_name, i32::MAX), self.statements(options!(of)), values.collect()]);
            block(&format!("enum {}", of.name()), &body)
        };
        self.sorted(enums.iter().map(one).collect(), String::clone).concat()
    }

    fn service(&self, service: &ServiceDescriptorProto) -> String {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        let methods = service.method.iter().map(|method| {
            let input = format!("{}{}", stream(method.client_streaming()), method.input_type());
            let output = format!("{}{}", stream(method.server_streaming()), method.output_type());
            let head = format!("rpc {} ({input}) returns ({output})", method.name());
            let body = self.statements(options!(method));
            if body.is_empty() { format!("{head};\n") } else { block(&head, &body) }
        });
        block(&format!("service {}", service.name()), &sections([self.statements(options!(service)), methods.collect()]))
    }

    fn reserved(&self, ranges: Vec<(i32, i32)>, names: &[String], max: i32) -> String {
        let ranges = self.sorted(ranges, |range| *range).into_iter().map(|(first, last)| numbers(first, last, max));
        let names = self.sorted(names.to_vec(), String::clone).into_iter().map(|name| quoted(name.as_bytes()));
        ranges.chain(names).map(|item| format!("reserved {item};\n")).collect()
    }

    fn statements(&self, options: &[UninterpretedOption]) -> String {
        self.assignments(options).iter().map(|assignment| format!("option {assignment};\n")).collect()
    }

    fn assignments(&self, options: &[UninterpretedOption]) -> Vec<String> {
        // The sort is stable, which keeps the values of a repeated option in order.
        let options = self.sorted(options.iter().collect(), |option| option_name(option));
        options.into_iter().map(|option| format!("{} = {}", option_name(option), option_value(option))).collect()
    }

    fn sorted<T, K: Ord>(&self, mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
        if self.layout == Layout::Normalized {
            items.sort_by_cached_key(key);
        }
        items
    }
}

/// Java's serializer writes the entry of a map as a message with this option.
pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    let says_so = |option: &UninterpretedOption| option_name(option) == "map_entry" && option.identifier_value() == "true";
    message.options.as_ref().is_some_and(|options| options.map_entry() || options.uninterpreted_option.iter().any(says_so))
}

fn type_name(field: &FieldDescriptorProto) -> String {
    let named = field.type_name.clone().filter(|name| !name.is_empty());
    named.unwrap_or_else(|| field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase())
}

fn default_value(field: &FieldDescriptorProto) -> Option<String> {
    let value = field.default_value.as_deref()?;
    Some(match field.r#type() {
        Type::String => quoted(value.as_bytes()),
        // A descriptor has these escaped already.
        Type::Bytes => format!("\"{value}\""),
        // Java cannot parse the plus that `protoc` writes.
        _ => value.replace("e+", "e"),
    })
}

pub(super) fn option_name(option: &UninterpretedOption) -> String {
    let parts = option.name.iter().map(|part| if part.is_extension { format!("({})", part.name_part) } else { part.name_part.clone() });
    parts.collect::<Vec<_>>().join(".")
}

pub(super) fn option_value(option: &UninterpretedOption) -> String {
    let values = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|number| number.to_string()),
        option.negative_int_value.map(|number| number.to_string()),
        option.double_value.map(|number| format!("{number:?}")),
        option.string_value.as_deref().map(quoted),
        option.aggregate_value.as_ref().map(|fields| format!("{{ {} }}", without_spaces_before_marks(fields))),
    ];
    values.into_iter().flatten().next().unwrap_or_default()
}

/// The parser puts a space between all tokens of a message value.
fn without_spaces_before_marks(tokens: &str) -> String {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for c in tokens.chars() {
        if !is_quoted && matches!(c, ':' | ',') && text.ends_with(' ') {
            text.pop();
        }
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        text.push(c);
    }
    text
}

pub(super) fn camel_case(name: &str, is_first_upper: bool) -> String {
    let mut is_upper = is_first_upper;
    let letter = |c: char| {
        let was_upper = std::mem::replace(&mut is_upper, c == '_');
        (c != '_').then_some(if was_upper { c.to_ascii_uppercase() } else { c })
    };
    name.chars().filter_map(letter).collect()
}

fn numbers(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

fn brackets(assignments: Vec<String>) -> String {
    if assignments.is_empty() { String::new() } else { format!(" [{}]", assignments.join(", ")) }
}

/// An empty line stands between sections.
fn sections<const N: usize>(sections: [String; N]) -> String {
    sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

fn block(head: &str, body: &str) -> String {
    if body.is_empty() {
        return format!("{head} {{}}\n");
    }
    let indented: String = body.lines().map(|line| if line.is_empty() { "\n".to_string() } else { format!("  {line}\n") }).collect();
    format!("{head} {{\n{indented}}}\n")
}

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
