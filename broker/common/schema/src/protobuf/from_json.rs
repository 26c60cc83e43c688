//! A Protobuf message from JSON: Protobuf's JSON mapping, and the forms that `to_json` adds. No integer goes through a float.

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::{DynamicMessage, EnumDescriptor, Kind, MessageDescriptor, Value};

use super::record::{Form, TYPE, field_named, form_of, is_special, packed_in};
use super::relax::{declared, value_name};
use super::strings::{from_bytes, to_bytes};
use crate::escape::escaped;
use crate::job::TWO_READINGS;
use crate::json::Json;
use crate::json::number::{float, whole};
use crate::misfit::Misfit;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub(super) fn message(of: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, Misfit> {
    let by_library = || DynamicMessage::deserialize(of.clone(), json.to_value()).map_err(|error| error.to_string().into());
    match (form_of(of), json) {
        (Form::Fields | Form::Text, Json::Object(members)) => fields(of, members),
        (Form::Any, Json::Object(members)) if members.is_empty() => fields(of, members),
        (Form::Any, Json::Object(_)) => any(of, json),
        (Form::Fields | Form::Any, _) => Err(Misfit::expected(of.full_name(), json)),
        (Form::Wrapper, _) => fields(of, &[("value".to_string(), json.clone())]),
        (Form::Text, _) => by_library(),
        (Form::Free, _) => match json.as_raw() {
            Some(bytes) => Ok(from_bytes(of, &bytes)?),
            None => by_library(),
        },
    }
}

fn fields(of: &MessageDescriptor, members: &[(String, Json)]) -> Result<DynamicMessage, Misfit> {
    let mut record = DynamicMessage::new(of.clone());
    let mut given = std::collections::BTreeMap::new();
    for (key, json) in members {
        let Some(field) = field_named(of, key)? else {
            let extension = of.get_extension_by_json_name(key).ok_or_else(|| format!("the schema has no field \"{key}\""))?;
            if let Some(value) = member(&extension.kind(), extension.is_list(), false, json).map_err(|misfit| misfit.inside(key))? {
                record.set_extension(&extension, value);
            }
            continue;
        };
        if let Some(earlier) = given.insert(field.number(), key) {
            return Err(format!("the field {} {TWO_READINGS}: \"{earlier}\" and \"{key}\"", declared(field.name())).into());
        }
        let Some(value) = member(&field.kind(), field.is_list(), field.is_map(), json).map_err(|misfit| misfit.inside(key))? else {
            continue;
        };
        if let Some(oneof) = field.containing_oneof()
            && let Some(other) = oneof.fields().find(|other| record.has_field(other))
        {
            return Err(format!("the oneof {} {TWO_READINGS}: \"{}\" and \"{key}\"", oneof.name(), declared(other.name())).into());
        }
        record.set_field(&field, value);
    }
    Ok(record)
}

fn any(of: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, Misfit> {
    let url = json.get(TYPE).and_then(Json::as_str).ok_or_else(|| format!("an Any needs \"{TYPE}\""))?;
    let rest = json.clone().without(TYPE);
    let bytes = match (rest.as_raw(), packed_in(of, url), rest.members()) {
        (Some(bytes), ..) => bytes,
        (None, Some(packed), members) if !is_special(&packed) => to_bytes(&fields(&packed, members)?)?,
        (None, Some(packed), [(key, value)]) if key == "value" => to_bytes(&message(&packed, value)?)?,
        (None, Some(_), _) => return Err(format!("an Any of {url} has \"value\" and nothing else").into()),
        (None, None, _) => return Err(format!("the schema does not import {url}, so its value must be \"@bytes\", in base64").into()),
    };
    let mut record = DynamicMessage::new(of.clone());
    for (number, value) in [(1, Value::String(url.to_string())), (2, Value::Bytes(bytes.into()))] {
        record.try_set_field_by_number(number, value).map_err(|error| error.to_string())?;
    }
    Ok(record)
}

/// `None` leaves the field unset.
fn member(kind: &Kind, is_list: bool, is_map: bool, json: &Json) -> Result<Option<Value>, Misfit> {
    Ok(Some(match (json, kind.as_message()) {
        (Json::Null, _) if is_list || is_map || !has_null(kind) => return Ok(None),
        (Json::Array(items), _) if is_list => {
            let item = |(index, item)| value(kind, item).map_err(|misfit| misfit.inside(index));
            Value::List(items.iter().enumerate().map(item).collect::<Result<_, _>>()?)
        }
        (Json::Object(members), Some(entry)) if is_map => {
            let (keys, values) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
            let mut entries = Vec::new();
            for (name, item) in members {
                let key = match keys {
                    Kind::Bool => name.parse().ok().map(Value::Bool),
                    Kind::String => Some(Value::String(name.clone())),
                    _ => scalar(&keys, &name.as_str().into()),
                };
                let key = key.and_then(Value::into_map_key).ok_or_else(|| format!("\"{name}\" is no key of the type {keys:?}"))?;
                entries.push((key, value(&values, item).map_err(|misfit| misfit.inside(name))?));
            }
            let map = Value::Map(entries.into_iter().collect());
            if map.as_map().is_some_and(|map| map.len() < members.len()) {
                return Err(format!("the map {TWO_READINGS}: two of its keys are the same number").into());
            }
            map
        }
        _ if is_list || is_map => return Err(Misfit::expected(if is_list { "an array" } else { "an object" }, json)),
        _ => value(kind, json)?,
    }))
}

fn has_null(kind: &Kind) -> bool {
    kind.as_message().is_some_and(|of| of.full_name() == "google.protobuf.Value")
        || kind.as_enum().is_some_and(|of| of.full_name() == "google.protobuf.NullValue")
}

fn value(kind: &Kind, json: &Json) -> Result<Value, Misfit> {
    match kind {
        Kind::Message(of) => message(of, json).map(Value::Message),
        Kind::Enum(_) if *json == Json::Null && has_null(kind) => Ok(Value::EnumNumber(0)),
        Kind::Enum(of) => enum_number(of, json).map(Value::EnumNumber).ok_or_else(|| Misfit::expected(of.full_name(), json)),
        _ => scalar(kind, json).ok_or_else(|| Misfit::expected(&format!("{kind:?}"), json)),
    }
}

fn enum_number(of: &EnumDescriptor, json: &Json) -> Option<i32> {
    match json {
        Json::Number(digits) => whole(digits),
        Json::String(name) if !name.is_empty() => {
            Some(of.get_value_by_name(name).or_else(|| of.get_value_by_name(&value_name(name, of.name())))?.number())
        }
        _ => None,
    }
}

fn scalar(kind: &Kind, json: &Json) -> Option<Value> {
    Some(match (kind, json) {
        (Kind::Bool, Json::Bool(value)) => Value::Bool(*value),
        (Kind::String, Json::String(text)) => Value::String(escaped(text.as_bytes()).into_owned()),
        (Kind::String, Json::Object(_)) => Value::String(escaped(&json.as_raw()?).into_owned()),
        // Both alphabets are allowed.
        (Kind::Bytes, Json::String(text)) => Value::Bytes(BASE64.decode(text.replace('-', "+").replace('_', "/")).ok()?.into()),
        (_, Json::Number(text) | Json::String(text)) => match kind {
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(whole(text)?),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(whole(text)?),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(whole(text)?),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(whole(text)?),
            Kind::Float => Value::F32(float(text)?),
            Kind::Double => Value::F64(float(text)?),
            _ => return None,
        },
        _ => return None,
    })
}
