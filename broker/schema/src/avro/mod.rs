//! An Avro schema as a graph in which every name is resolved.
//!
//! `apache-avro` decides whether names, symbols, fields and unions are valid. The graph is ours, because the stored text must be the one
//! that Java prints, and that crate drops the properties of primitive types and the order of all others.

mod decimal;
mod decode;
mod encode;
mod parse;
mod print;
mod resolution;

use crate::job::{Difference, Schema, Style};
use crate::json::Json;
use print::Layout;

pub(crate) struct Avro {
    root: Type,
    /// The records, enums and fixed types, also those of the references.
    named: Vec<Named>,
}

/// The members of a JSON object that Avro does not define, such as `logicalType`.
type Properties = Vec<(String, Json)>;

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

enum Body {
    Record { fields: Vec<Field>, is_error: bool },
    Enum { symbols: Vec<String>, default: Option<String> },
    Fixed { size: usize },
}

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

    pub(crate) fn text(&self) -> String {
        print::print(self, Layout::Stored).to_string()
    }

    pub(crate) fn normalized_text(&self) -> String {
        print::print(self, Layout::Normalized).to_string()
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
            let Body::Record { fields, .. } = &named.body else { return None };
            fields.iter().find_map(|field| {
                let why = encode::encode(self, &field.of, field.default.as_ref()?).err()?;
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

    pub(crate) fn encode(&self, text: &str) -> Result<Vec<u8>, String> {
        let bytes = encode::encode(self, &self.root, &Json::parse(text)?)?;
        let mut rest = bytes.as_slice();
        if self.is_raw() {
            crate::frame::read_zigzag(&mut rest);
        }
        Ok(rest.to_vec())
    }

    /// Confluent's serializers write a record of the schema `"bytes"` as it is, without its length.
    fn is_raw(&self) -> bool {
        matches!(self.root, Type::Primitive(Primitive::Bytes, _))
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

/// Why a record does not fit its schema, and where.
struct Misfit {
    why: String,
    /// The innermost field or index comes first.
    path: Vec<String>,
}

impl Misfit {
    fn inside(mut self, step: impl ToString) -> Misfit {
        // The path of a recursive record would push the reason out of the message.
        if self.path.len() < 16 {
            self.path.push(step.to_string());
        }
        self
    }

    fn sentence(mut self) -> String {
        self.path.reverse();
        if self.path.is_empty() { self.why } else { format!("at {}: {}", self.path.join("."), self.why) }
    }
}

impl<T: Into<String>> From<T> for Misfit {
    fn from(why: T) -> Misfit {
        Misfit { why: why.into(), path: Vec::new() }
    }
}
