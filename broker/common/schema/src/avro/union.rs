//! The branch of a union that a JSON value means. It may be wrapped, as in Avro's JSON encoding, or plain.
//!
//! A value that fits several branches is refused. There are two exceptions:
//!
//! - A number is the same in every numeric type without a unit, so it takes the one that keeps most of it.
//! - A wrapper may also be a map or a record with that one member. It is a wrapper in the standard style, and where no plain value could
//!   say the same.

use super::encode::Encoder;
use super::{Avro, Body, Primitive, Type, property, split_name};
use crate::job::{Style, TWO_READINGS};
use crate::json::Json;
use crate::misfit::Misfit;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) index: usize,
    pub(super) is_wrapped: bool,
}

impl Choice {
    fn plain(index: usize) -> Choice {
        Choice { index, is_wrapped: false }
    }

    fn wrapped(index: usize) -> Choice {
        Choice { index, is_wrapped: true }
    }

    /// The value of the branch.
    pub(super) fn inner(self, json: &Json) -> &Json {
        json.members().first().filter(|_| self.is_wrapped).map_or(json, |(_, inner)| inner)
    }
}

/// Whether this text of a branch's value is read back as that branch without a wrapper.
pub(super) fn is_clear(avro: &Avro, branches: &[Type], index: usize, text: &str) -> bool {
    let first_member = text.strip_prefix("{\"").and_then(|rest| rest.split('"').next());
    let values = branches.iter().filter(|branch| !matches!(branch, Type::Primitive(Primitive::Null, _))).count();
    if values == 1 && first_member.is_none_or(|name| named(avro, branches, name).is_empty()) {
        return true;
    }
    let choice = Json::parse(text).ok().and_then(|json| Encoder::new(avro, Style::Readable).choose(branches, &json, 0).ok());
    choice == Some(Choice::plain(index))
}

impl Encoder<'_> {
    pub(super) fn choose(&mut self, branches: &[Type], json: &Json, depth: usize) -> Result<Choice, Misfit> {
        let wrappers = if let [(name, _)] = json.members() { named(self.avro, branches, name) } else { Vec::new() };
        let plain = (0..branches.len()).filter(|index| may_be(self.avro, &branches[*index], json));
        let candidates: Vec<Choice> = wrappers.into_iter().map(Choice::wrapped).chain(plain.map(Choice::plain)).collect();
        if let [only] = candidates[..] {
            return Ok(only);
        }
        // Each union around this one tries it again, which would take exponential time.
        let key = (branches.as_ptr().addr(), std::ptr::from_ref(json).addr());
        if let Some(known) = self.chosen.get(&key) {
            return known.clone();
        }
        let choice = self.try_each(branches, candidates, json, depth);
        self.chosen.insert(key, choice.clone());
        choice
    }

    fn try_each(&mut self, branches: &[Type], candidates: Vec<Choice>, json: &Json, depth: usize) -> Result<Choice, Misfit> {
        let mut fitting = Vec::new();
        let mut misfits = Vec::new();
        for choice in candidates {
            let start = self.out.len();
            match self.value(&branches[choice.index], choice.inner(json), depth) {
                Err(misfit) if !misfit.is_doubt => misfits.push((choice, misfit)),
                _ => fitting.push(choice),
            }
            self.out.truncate(start);
        }
        let avro = self.avro;
        let name = |choice: Choice| avro.name_of(&branches[choice.index]);
        let ranks: Option<Vec<_>> = fitting.iter().map(|choice| Some((rank(avro, &branches[choice.index], json)?, choice.index))).collect();
        if let Some((_, index)) = ranks.into_iter().flatten().min() {
            return Ok(Choice::plain(index));
        }
        match fitting[..] {
            [only] => Ok(only),
            [one, other, ..] if one.is_wrapped && !other.is_wrapped => {
                let inner = one.inner(json);
                if self.style == Style::Standard || self.choose(branches, inner, depth).ok() != Some(Choice::plain(one.index)) {
                    return Ok(one);
                }
                Err(Misfit::doubt(format!(
                    "{} {TWO_READINGS}: a wrapped {}, and a plain {}. Leave the wrapper out, or add one: {{\"{2}\": ...}}",
                    json.outline(),
                    name(one),
                    name(other)
                )))
            }
            [one, other, ..] => Err(Misfit::doubt(format!(
                "{} {TWO_READINGS}: {} and {}. Name the branch, as in {{\"{1}\": ...}}",
                json.outline(),
                name(one),
                name(other)
            ))),
            // If only one branch can be meant, its own complaint says more.
            [] if misfits.first().is_some_and(|(choice, _)| choice.is_wrapped) => Err(misfits.swap_remove(0).1),
            [] => {
                let names: Vec<&str> = branches.iter().map(|branch| avro.name_of(branch)).collect();
                Err(format!("{} fits no branch of [{}]", json.outline(), names.join(", ")).into())
            }
        }
    }
}

/// The branch with this full name, or else those with this simple name.
fn named(avro: &Avro, branches: &[Type], name: &str) -> Vec<usize> {
    let names = || branches.iter().map(|branch| avro.name_of(branch));
    match names().position(|full| full == name) {
        Some(index) => vec![index],
        None => names().enumerate().filter(|(_, full)| split_name(full).1 == name).map(|(index, _)| index).collect(),
    }
}

/// False if the outside of a value rules the type out.
fn may_be(avro: &Avro, of: &Type, json: &Json) -> bool {
    match (of, json) {
        (Type::Primitive(Primitive::Float | Primitive::Double, _), Json::String(_)) => true,
        (Type::Primitive(Primitive::Bytes, properties), Json::Number(_)) => !properties.is_empty(),
        (Type::Primitive(Primitive::String, _), Json::Object(_)) => json.as_raw().is_some(),
        (Type::Primitive(primitive, _), _) => primitive.has_form_of(json),
        (Type::Array(..), Json::Array(_)) | (Type::Map(..), Json::Object(_)) => true,
        (Type::Named(index), _) => match (&avro.named[*index].body, json) {
            // The member of a wrapper is seldom a field.
            (Body::Record { fields, .. }, Json::Object(members)) => match &members[..] {
                [(name, _)] => {
                    fields.iter().any(|field| field.name == *name) || avro.name_of(of).rsplit('.').next() != name.rsplit('.').next()
                }
                _ => true,
            },
            (Body::Enum { .. } | Body::Fixed { .. }, Json::String(_)) | (Body::Fixed { .. }, Json::Number(_)) => true,
            _ => false,
        },
        _ => false,
    }
}

/// How well a type keeps a number; the best is 0. `None` if it gives the number a unit, such as days.
fn rank(avro: &Avro, of: &Type, json: &Json) -> Option<u8> {
    let properties = match (of, json) {
        (Type::Primitive(_, properties), Json::Number(_)) => properties,
        (Type::Named(index), Json::Number(_)) => &avro.named[*index].properties,
        _ => return None,
    };
    match of {
        _ if property(properties, "logicalType").is_some_and(|name| name.as_str() != Some("decimal")) => None,
        Type::Primitive(Primitive::Int | Primitive::Long, _) if json.as_i64().is_none() => Some(3),
        Type::Primitive(Primitive::Float, _) => Some(2),
        Type::Primitive(Primitive::Double | Primitive::Bytes, _) => Some(1),
        _ => Some(0),
    }
}
