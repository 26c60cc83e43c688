//! From JSON to Avro's binary encoding. `union` chooses the branches.

use std::collections::BTreeMap;

use super::decimal::Decimal;
use super::union::Choice;
use super::{Avro, Body, Field, Primitive, Properties, Type, default};
use crate::escape::unescaped;
use crate::frame::write_zigzag;
use crate::job::Style;
use crate::json::number::{self, NOT_FINITE};
use crate::json::{DEPTH_MAX, Json};
use crate::misfit::Misfit;

/// For one record.
pub(super) struct Encoder<'a> {
    pub(super) avro: &'a Avro,
    pub(super) style: Style,
    pub(super) out: Vec<u8>,
    /// By the addresses of a union and of a value.
    pub(super) chosen: BTreeMap<(usize, usize), Result<Choice, Misfit>>,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(avro: &'a Avro, style: Style) -> Encoder<'a> {
        Encoder { avro, style, out: Vec::new(), chosen: BTreeMap::new() }
    }

    pub(super) fn value(&mut self, of: &Type, json: &Json, depth: usize) -> Result<(), Misfit> {
        // The JSON has this bound too, but the default of a recursive record has none.
        if depth > DEPTH_MAX {
            return Err(format!("the record has more than {DEPTH_MAX} levels").into());
        }
        match (of, json) {
            (Type::Primitive(Primitive::Bytes, properties), _) => {
                let bytes = bytes(json, properties, None)?;
                self.sized(&bytes);
            }
            (Type::Primitive(primitive, _), _) => self.primitive(*primitive, json).ok_or_else(|| self.expected(of, json))?,
            (Type::Union(branches), _) => {
                let choice = self.choose(branches, json, depth)?;
                write_zigzag(&mut self.out, choice.index as i64);
                self.value(&branches[choice.index], choice.inner(json), depth)?;
            }
            (Type::Array(items, _), Json::Array(values)) => {
                self.block(values.len());
                for (index, value) in values.iter().enumerate() {
                    self.value(items, value, depth + 1).map_err(|misfit| misfit.inside(index))?;
                }
                self.out.push(0);
            }
            (Type::Map(values, _), Json::Object(members)) => {
                self.block(members.len());
                for (key, value) in members {
                    self.sized(&unescaped(key));
                    self.value(values, value, depth + 1).map_err(|misfit| misfit.inside(key))?;
                }
                self.out.push(0);
            }
            (Type::Named(index), _) => match (&self.avro.named[*index].body, json) {
                (Body::Record { fields, .. }, Json::Object(_)) => self.record(fields, json, depth)?,
                (Body::Enum { symbols, .. }, Json::String(symbol)) => {
                    let position = symbols.iter().position(|known| known == symbol);
                    let position = position.ok_or_else(|| format!("{} is none of the symbols {}", json.excerpt(), symbols.join(", ")))?;
                    write_zigzag(&mut self.out, position as i64);
                }
                (Body::Fixed { size }, _) => self.out.extend(bytes(json, &self.avro.named[*index].properties, Some(*size))?),
                _ => return Err(self.expected(of, json)),
            },
            _ => return Err(self.expected(of, json)),
        }
        Ok(())
    }

    fn primitive(&mut self, primitive: Primitive, json: &Json) -> Option<()> {
        match (primitive, json) {
            (Primitive::Null, Json::Null) => {}
            (Primitive::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            (Primitive::Int, Json::Number(digits)) => write_zigzag(&mut self.out, number::whole::<i32>(digits)?.into()),
            (Primitive::Long, Json::Number(digits)) => write_zigzag(&mut self.out, number::whole(digits)?),
            (Primitive::Float, _) => self.out.extend(float::<f32>(json)?.to_le_bytes()),
            (Primitive::Double, _) => self.out.extend(float::<f64>(json)?.to_le_bytes()),
            (Primitive::String, Json::String(text)) => self.sized(text.as_bytes()),
            (Primitive::String, _) => self.sized(&json.as_raw()?),
            _ => return None,
        }
        Some(())
    }

    fn record(&mut self, fields: &[Field], json: &Json, depth: usize) -> Result<(), Misfit> {
        let members = json.members();
        let is_in_order = members.len() == fields.len() && members.iter().zip(fields).all(|((name, _), field)| *name == field.name);
        // A misspelt field would otherwise be dropped, and its default stored.
        if !is_in_order && let Some((name, _)) = members.iter().find(|(name, _)| fields.iter().all(|field| field.name != *name)) {
            return Err(format!("the schema has no field \"{name}\"").into());
        }
        for (index, field) in fields.iter().enumerate() {
            let given = if is_in_order { Some(&members[index].1) } else { json.get(&field.name) };
            if let Some(bytes) = given.is_none().then(|| default::meant(self.avro, field)).flatten() {
                self.out.extend(bytes);
                continue;
            }
            // An invalid default may still be a value, as the number 0 is for a decimal.
            let value = given.or(field.default.as_ref());
            let value = value.ok_or_else(|| format!("the field \"{}\" is missing and has no default", field.name))?;
            self.value(&field.of, value, default::deeper(depth, given)).map_err(|misfit| misfit.inside(&field.name))?;
        }
        Ok(())
    }

    fn block(&mut self, count: usize) {
        if count > 0 {
            write_zigzag(&mut self.out, count as i64);
        }
    }

    fn sized(&mut self, bytes: &[u8]) {
        write_zigzag(&mut self.out, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    fn expected(&self, of: &Type, json: &Json) -> Misfit {
        Misfit::expected(self.avro.name_of(of), json)
    }
}

fn float<T: std::str::FromStr + Into<f64> + Copy>(json: &Json) -> Option<T> {
    match json {
        Json::Number(digits) => number::float(digits),
        Json::String(word) if NOT_FINITE.contains(&word.as_str()) => number::float(word),
        _ => None,
    }
}

fn bytes(json: &Json, properties: &Properties, size: Option<usize>) -> Result<Vec<u8>, Misfit> {
    let decimal = Decimal::of(properties);
    let bytes = match (json, decimal) {
        (Json::Number(number), Some(decimal)) => return Ok(decimal.bytes(number, size)?),
        (Json::String(text), _) => text.chars().map(|c| u8::try_from(c).ok()).collect::<Option<Vec<u8>>>(),
        _ => None,
    };
    let expected = if decimal.is_some() { "a number" } else { "bytes as a string of characters up to U+00FF" };
    let bytes = bytes.ok_or_else(|| Misfit::expected(expected, json))?;
    decimal.map_or(Ok(()), |decimal| decimal.check_raw(json, &bytes))?;
    match size {
        Some(size) if size != bytes.len() => Err(format!("expected {size} bytes, found {}", bytes.len()).into()),
        _ => Ok(bytes),
    }
}
