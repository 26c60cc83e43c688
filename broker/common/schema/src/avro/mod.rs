//! An Avro schema as a graph in which every name is resolved.
//!
//! `apache-avro` decides whether names, symbols, fields and unions are valid. The graph is ours, because that crate drops the properties of
//! primitive types and the order of all others, which are part of a schema's identity.

mod aliases;
mod decimal;
mod decode;
mod default;
mod encode;
mod parse;
mod print;
mod resolution;
mod union;

use std::collections::BTreeSet;

use crate::job::{Difference, Schema, Style};
use crate::json::Json;
use crate::misfit::Misfit;
use encode::Encoder;
use print::Layout;

#[derive(Clone)]
pub(crate) struct Avro {
    root: Type,
    /// The records, enums and fixed types, also those of the references.
    named: Vec<Named>,
}

/// The members of a JSON object that Avro does not define, such as `logicalType`.
type Properties = Vec<(String, Json)>;

#[derive(Clone)]
enum Type {
    Primitive(Primitive, Properties),
    Array(Box<Type>, Properties),
    Map(Box<Type>, Properties),
    Union(Vec<Type>),
    /// An index of `Avro::named`.
    Named(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

impl Primitive {
    /// Whether the value is of the kind of JSON that this type is written as.
    fn has_form_of(self, json: &Json) -> bool {
        matches!(
            (self, json),
            (Primitive::Null, Json::Null)
                | (Primitive::Boolean, Json::Bool(_))
                | (Primitive::Int | Primitive::Long | Primitive::Float | Primitive::Double, Json::Number(_))
                | (Primitive::Bytes | Primitive::String, Json::String(_))
        )
    }
}

const PRIMITIVES: [(&str, Primitive); 8] = [
    ("null", Primitive::Null),
    ("boolean", Primitive::Boolean),
    ("int", Primitive::Int),
    ("long", Primitive::Long),
    ("float", Primitive::Float),
    ("double", Primitive::Double),
    ("bytes", Primitive::Bytes),
    ("string", Primitive::String),
];

#[derive(Clone)]
struct Named {
    full_name: String,
    /// Full names.
    aliases: Vec<String>,
    doc: Option<String>,
    properties: Properties,
    body: Body,
    /// The index of the reference that defines it; `None` if the schema itself does.
    reference: Option<usize>,
}

impl Named {
    /// None unless it is a record.
    fn fields(&self) -> &[Field] {
        if let Body::Record { fields, .. } = &self.body { fields } else { &[] }
    }
}

#[derive(Clone)]
enum Body {
    Record { fields: Vec<Field>, is_error: bool },
    Enum { symbols: Vec<String>, default: Option<String> },
    Fixed { size: usize },
}

#[derive(Clone)]
struct Field {
    name: String,
    of: Type,
    doc: Option<String>,
    default: Option<Json>,
    /// Unless it is `ascending`.
    order: Option<String>,
    aliases: Vec<String>,
    properties: Properties,
}

impl Avro {
    pub(crate) fn parse(schema: &Schema) -> Result<Avro, String> {
        let avro = parse::parse(schema)?;
        apache_avro::Schema::parse(print::print(&avro, Layout::Bare).to_value()).map_err(|error| error.to_string())?;
        Ok(avro)
    }

    /// The texts of the two fingerprints. The second is the normalized text.
    pub(crate) fn identities(&self) -> [String; 2] {
        [Layout::Compact, Layout::Normalized].map(|layout| print::print(self, layout).to_string())
    }

    /// The texts of the three keys.
    pub(crate) fn key_texts(&self) -> [String; 3] {
        [Layout::Key, Layout::SortedKey, Layout::LooseKey].map(|layout| print::print(self, layout).to_string())
    }

    pub(crate) fn inlined_text(&self) -> String {
        print::print(self, Layout::Inlined).to_string()
    }

    pub(crate) fn record_names(&self) -> Vec<String> {
        let types = if let Type::Union(branches) = &self.root { branches } else { std::slice::from_ref(&self.root) };
        types.iter().filter(|of| matches!(of, Type::Named(_))).map(|of| self.name_of(of).to_string()).collect()
    }

    pub(crate) fn invalid_default(&self) -> Option<String> {
        self.named.iter().filter(|named| named.reference.is_none()).find_map(|named| {
            named.fields().iter().filter(|field| !default::is_valid(self, field)).find_map(|field| {
                let why = Encoder::new(self, Style::Standard).value(&field.of, field.default.as_ref()?, 0).err()?.sentence();
                Some(format!("Invalid default for field {} of {}: {why}", field.name, named.full_name))
            })
        })
    }

    pub(crate) fn differences_from_writer(&self, writer: &Avro) -> Vec<Difference> {
        resolution::differences(self, writer)
    }

    pub(crate) fn decode(&self, bytes: &[u8], style: Style) -> Result<String, String> {
        decode::decode(self, bytes, style)
    }

    pub(crate) fn encode(&self, json: &Json, style: Style) -> Result<Vec<u8>, String> {
        let mut encoder = Encoder::new(self, style);
        encoder.value(&self.root, json, 0).map_err(Misfit::sentence)?;
        let mut rest = encoder.out.as_slice();
        if self.is_raw() {
            crate::frame::read_zigzag(&mut rest);
        }
        Ok(rest.to_vec())
    }

    /// Confluent's serializers write a record of the schema `"bytes"` as it is, without its length.
    fn is_raw(&self) -> bool {
        matches!(self.root, Type::Primitive(Primitive::Bytes, _))
    }

    /// The named types that the root leads to, in the order of the text. A reference may define more.
    fn used(&self) -> Vec<usize> {
        let mut seen = BTreeSet::new();
        let mut named = Vec::new();
        let mut due = vec![&self.root];
        while let Some(of) = due.pop() {
            match of {
                Type::Array(inner, _) | Type::Map(inner, _) => due.push(inner),
                Type::Union(branches) => due.extend(branches.iter().rev()),
                Type::Named(index) if seen.insert(*index) => {
                    named.push(*index);
                    due.extend(self.named[*index].fields().iter().rev().map(|field| &field.of));
                }
                _ => {}
            }
        }
        named
    }

    /// The name of a type as the branch of a union.
    fn name_of(&self, of: &Type) -> &str {
        match of {
            Type::Primitive(primitive, _) => PRIMITIVES[*primitive as usize].0,
            Type::Array(..) => "array",
            Type::Map(..) => "map",
            Type::Union(_) => "union",
            Type::Named(index) => &self.named[*index].full_name,
        }
    }
}

/// The namespace, which may be empty, and the simple name.
fn split_name(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}

fn property<'a>(properties: &'a Properties, name: &str) -> Option<&'a Json> {
    properties.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}
