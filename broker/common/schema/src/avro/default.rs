//! The default of an Avro field: whether it is valid, what it means, and what Java's reader makes of it.
//!
//! A default is not written like a record. A union has no wrapper, and a string is the raw bytes also of a decimal.

use super::{Avro, Body, Field, Primitive, Type};
use crate::frame::write_zigzag;
use crate::json::{DEPTH_MAX, Json};

/// Java pads or cuts the default of a fixed type. Beyond this size it must fit as it is.
const PADDED_BYTES_MAX: usize = 4096;

/// The depth of a field's value. A default may need itself, and the work doubles with each union on the way, so it counts as many levels.
pub(super) fn deeper(depth: usize, given: Option<&Json>) -> usize {
    depth + if given.is_some() { 1 } else { DEPTH_MAX / 12 }
}

/// Whether the field has a default that Java's parser of new schemas takes.
pub(super) fn is_valid(avro: &Avro, field: &Field) -> bool {
    is_valid_in(avro, field, None, 0)
}

/// The encoded value of a valid default.
pub(super) fn meant(avro: &Avro, field: &Field) -> Option<Vec<u8>> {
    let mut writer = Writer { avro, is_javas: false, out: Vec::new() };
    (is_valid(avro, field) && writer.field(field, None, 0).is_some()).then_some(writer.out)
}

/// Whether Java's reader throws when it needs the default. That can be so for a valid one too.
pub(super) fn fails_java(avro: &Avro, field: &Field) -> bool {
    Writer { avro, is_javas: true, out: Vec::new() }.field(field, None, 0).is_none()
}

/// Java's parser reads the quoted default of a float as a number, which is how a schema says `NaN`.
fn quoted_float(field: &Field) -> Option<f64> {
    let is_float = matches!(field.of, Type::Primitive(Primitive::Float | Primitive::Double, _));
    field.default.as_ref().filter(|_| is_float)?.as_str()?.parse().ok()
}

fn is_valid_in(avro: &Avro, field: &Field, given: Option<&Json>, depth: usize) -> bool {
    given.is_none() && quoted_float(field).is_some()
        || given.or(field.default.as_ref()).is_some_and(|json| fits(avro, &field.of, json, deeper(depth, given)))
}

fn fits(avro: &Avro, of: &Type, json: &Json, depth: usize) -> bool {
    match (of, json) {
        _ if depth > DEPTH_MAX => false,
        (Type::Primitive(Primitive::Int, _), _) => json.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        (Type::Primitive(Primitive::Long, _), _) => json.as_i64().is_some(),
        (Type::Primitive(primitive, _), _) => primitive.has_form_of(json),
        (Type::Union(branches), _) => branches.iter().any(|branch| fits(avro, branch, json, depth)),
        (Type::Array(items, _), Json::Array(values)) => values.iter().all(|value| fits(avro, items, value, depth + 1)),
        (Type::Map(values, _), Json::Object(members)) => members.iter().all(|(_, value)| fits(avro, values, value, depth + 1)),
        (Type::Named(index), _) => match (&avro.named[*index].body, json) {
            (Body::Record { fields, .. }, Json::Object(_)) => fields.iter().all(|one| is_valid_in(avro, one, json.get(&one.name), depth)),
            (Body::Enum { .. } | Body::Fixed { .. }, Json::String(_)) => true,
            _ => false,
        },
        _ => false,
    }
}

struct Writer<'a> {
    avro: &'a Avro,
    /// Java takes the first branch of a union that is a record, an enum, an array or a map, whatever the default is.
    is_javas: bool,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn field(&mut self, field: &Field, given: Option<&Json>, depth: usize) -> Option<()> {
        match quoted_float(field).filter(|_| given.is_none()) {
            Some(number) => self.value(&field.of, &Json::Number(number.to_string()), depth + 1),
            None => self.value(&field.of, given.or(field.default.as_ref())?, deeper(depth, given)),
        }
    }

    fn value(&mut self, of: &Type, json: &Json, depth: usize) -> Option<()> {
        match of {
            _ if depth > DEPTH_MAX => return None,
            Type::Primitive(primitive, _) => self.primitive(*primitive, json)?,
            Type::Union(branches) => {
                let index = branches.iter().position(|branch| self.is_chosen(branch, json, depth))?;
                write_zigzag(&mut self.out, index as i64);
                self.value(&branches[index], json, depth)?;
            }
            Type::Array(items, _) => {
                let members = json.members().iter().map(|(_, value)| value);
                for item in json.as_array().unwrap_or_default().iter().chain(members) {
                    write_zigzag(&mut self.out, 1);
                    self.value(items, item, depth + 1)?;
                }
                self.out.push(0);
            }
            Type::Map(values, _) => {
                // Java announces the items of an array as entries, and writes none.
                json.as_array().unwrap_or_default().is_empty().then_some(())?;
                let mut members = Vec::from_iter(json.members());
                members.sort_by_key(|(key, _)| key);
                for (key, value) in members {
                    write_zigzag(&mut self.out, 1);
                    self.sized(key.as_bytes());
                    self.value(values, value, depth + 1)?;
                }
                self.out.push(0);
            }
            Type::Named(index) => match &self.avro.named[*index].body {
                Body::Record { fields, .. } => fields.iter().try_for_each(|field| self.field(field, json.get(&field.name), depth))?,
                Body::Enum { symbols, .. } => {
                    let position = symbols.iter().position(|symbol| json.as_str() == Some(symbol))?;
                    write_zigzag(&mut self.out, position as i64);
                }
                Body::Fixed { size } => {
                    let mut bytes = Some(latin1(json.as_str()?)).filter(|bytes| *size <= bytes.len().max(PADDED_BYTES_MAX))?;
                    bytes.resize(*size, 0);
                    self.out.extend(bytes);
                }
            },
        }
        Some(())
    }

    fn is_chosen(&self, branch: &Type, json: &Json, depth: usize) -> bool {
        match branch {
            Type::Primitive(primitive, _) if self.is_javas => primitive.has_form_of(json),
            Type::Named(index) => match &self.avro.named[*index].body {
                Body::Fixed { .. } => json.as_str().is_some(),
                Body::Enum { symbols, .. } => self.is_javas || symbols.iter().any(|symbol| json.as_str() == Some(symbol)),
                Body::Record { .. } => self.is_javas || fits(self.avro, branch, json, depth),
            },
            _ => self.is_javas || fits(self.avro, branch, json, depth),
        }
    }

    fn primitive(&mut self, primitive: Primitive, json: &Json) -> Option<()> {
        match (primitive, json) {
            (Primitive::Null, Json::Null) => {}
            (Primitive::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            // Java cuts any other number. Only the value of a valid default is used.
            (Primitive::Int | Primitive::Long, Json::Number(_)) => write_zigzag(&mut self.out, json.as_i64().unwrap_or_default()),
            (Primitive::Float, Json::Number(digits)) => self.out.extend((digits.parse::<f64>().ok()? as f32).to_le_bytes()),
            (Primitive::Double, Json::Number(digits)) => self.out.extend(digits.parse::<f64>().ok()?.to_le_bytes()),
            (Primitive::String, Json::String(text)) => self.sized(text.as_bytes()),
            (Primitive::Bytes, Json::String(text)) => self.sized(&latin1(text)),
            _ => return None,
        }
        Some(())
    }

    fn sized(&mut self, bytes: &[u8]) {
        write_zigzag(&mut self.out, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }
}

fn latin1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect()
}
