//! From JSON to Avro's binary encoding. A union may be wrapped, as in Avro's JSON encoding, or plain.

use super::decimal::Decimal;
use super::{Avro, Body, Field, Misfit, Primitive, Properties, Type, split_name};
use crate::frame::write_zigzag;
use crate::json::{DEPTH_MAX, Json};

pub(super) fn encode(avro: &Avro, of: &Type, json: &Json) -> Result<Vec<u8>, String> {
    let mut encoder = Encoder { avro, out: Vec::new() };
    encoder.value(of, json, 0).map_err(Misfit::sentence)?;
    Ok(encoder.out)
}

struct Encoder<'a> {
    avro: &'a Avro,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, of: &Type, json: &Json, depth: usize) -> Result<(), Misfit> {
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
            (Type::Union(branches), _) => self.union(branches, json, depth)?,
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
                    self.sized(key.as_bytes());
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
            (Primitive::Int, _) => write_zigzag(&mut self.out, i32::try_from(json.as_i64()?).ok()?.into()),
            (Primitive::Long, _) => write_zigzag(&mut self.out, json.as_i64()?),
            (Primitive::Float, _) => self.out.extend(float::<f32>(json)?.to_le_bytes()),
            (Primitive::Double, _) => self.out.extend(float::<f64>(json)?.to_le_bytes()),
            (Primitive::String, Json::String(text)) => self.sized(text.as_bytes()),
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
            let value = if is_in_order { Some(&members[index].1) } else { json.get(&field.name).or(field.default.as_ref()) };
            let value = value.ok_or_else(|| format!("the field \"{}\" is missing and has no default", field.name))?;
            self.value(&field.of, value, depth + 1).map_err(|misfit| misfit.inside(&field.name))?;
        }
        Ok(())
    }

    fn union(&mut self, branches: &[Type], json: &Json, depth: usize) -> Result<(), Misfit> {
        let mut tries: Vec<(usize, &Json)> = (0..branches.len()).map(|index| (index, json)).collect();
        // A plain value takes the branch that keeps most of it.
        tries.sort_by_key(|(index, _)| match branches[*index] {
            Type::Primitive(Primitive::Double | Primitive::Bytes, _) => 1,
            Type::Primitive(Primitive::Float, _) => 2,
            _ => 0,
        });
        let mut wrapped = None;
        if let [(name, inner)] = json.members() {
            let names = || branches.iter().map(|branch| self.avro.name_of(branch));
            wrapped = names().position(|full| full == name).or_else(|| names().position(|full| split_name(full).1 == name));
            tries.splice(0..0, wrapped.map(|index| (index, inner)));
        }
        let start = self.out.len();
        let mut misfits = Vec::new();
        for (index, value) in tries {
            write_zigzag(&mut self.out, index as i64);
            match self.value(&branches[index], value, depth) {
                Ok(()) => return Ok(()),
                Err(_) if matches!(branches[index], Type::Primitive(Primitive::Null, _)) => {}
                Err(misfit) => misfits.push(misfit),
            }
            self.out.truncate(start);
        }
        // If only one branch can be meant, its own complaint says more.
        if !misfits.is_empty() && (wrapped.is_some() || misfits.len() == 1) {
            return Err(misfits.swap_remove(0));
        }
        let names: Vec<&str> = branches.iter().map(|branch| self.avro.name_of(branch)).collect();
        Err(format!("{} fits no branch of [{}]", json.excerpt(), names.join(", ")).into())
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
        let found = match json {
            // Printing these for each branch of a union that is tried would take quadratic time.
            Json::Array(_) => "an array".to_string(),
            Json::Object(_) => "an object".to_string(),
            _ => json.excerpt(),
        };
        format!("expected {}, found {found}", self.avro.name_of(of)).into()
    }
}

fn float<T: std::str::FromStr + Into<f64> + Copy>(json: &Json) -> Option<T> {
    match json {
        Json::Number(digits) => digits.parse::<T>().ok().filter(|number| (*number).into().is_finite()),
        Json::String(word) if ["NaN", "Infinity", "-Infinity"].contains(&word.as_str()) => word.parse().ok(),
        _ => None,
    }
}

fn bytes(json: &Json, properties: &Properties, size: Option<usize>) -> Result<Vec<u8>, String> {
    let bytes = match (json, Decimal::of(properties)) {
        (Json::Number(number), Some(decimal)) => return decimal.bytes(number, size),
        (Json::String(text), _) => text.chars().map(|c| u8::try_from(c).ok()).collect::<Option<Vec<u8>>>(),
        _ => None,
    };
    let bytes = bytes.ok_or_else(|| format!("expected bytes as a string of characters up to U+00FF, found {}", json.excerpt()))?;
    match size {
        Some(size) if size != bytes.len() => Err(format!("expected {size} bytes, found {}", bytes.len())),
        _ => Ok(bytes),
    }
}
