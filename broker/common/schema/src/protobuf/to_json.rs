//! A Protobuf message as JSON. It cannot fail: a part that has no form in Protobuf's JSON mapping gets one that `from_json` reads back.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage, Value};

use super::from_json;
use super::record::{Form, TYPE, field_named, form_of, is_special, packed_in, read};
use super::relax::declared;
use super::strings::to_bytes;
use crate::escape::unescaped;
use crate::job::Style;
use crate::json::Json;

/// The library's limit of nesting begins anew in each `Any`. One at this depth is shown as its bytes.
const UNPACKED_DEPTH_MAX: usize = 50;

pub(super) fn message(record: &DynamicMessage, style: Style, depth: usize) -> Json {
    let of = record.descriptor();
    let by_library = || Json::parse(&serde_json::to_string(record).ok()?).ok();
    let special = match form_of(&of) {
        Form::Fields => None,
        Form::Any => any(record, style, depth),
        Form::Wrapper => of.fields().next().map(|field| value(&record.get_field(&field), &field.kind(), style, depth)),
        // The library carries negative nanoseconds over into the seconds, and leaves a comma in a path as it is.
        Form::Text => {
            by_library().filter(|json| from_json::message(&of, json).is_ok_and(|read| read.encode_to_vec() == record.encode_to_vec()))
        }
        Form::Free => {
            let as_bytes = || Some(Json::raw(&to_bytes(record).ok()?));
            let mut json = by_library().filter(|json| json.as_raw().is_none()).or_else(as_bytes);
            // The library writes maps in random order, and one record should always look the same.
            json.iter_mut().for_each(Json::sort);
            json
        }
    };
    special.unwrap_or_else(|| Json::Object(members(record, style, depth)))
}

fn members(record: &DynamicMessage, style: Style, depth: usize) -> Vec<(String, Json)> {
    let of = record.descriptor();
    let shown = of.fields().filter(|field| !field.supports_presence() || record.has_field(field));
    let fields = shown.map(|field| (key(&field, style), value(&record.get_field(&field), &field.kind(), style, depth)));
    let extensions = record.extensions().map(|(field, set)| (field.json_name().to_string(), value(set, &field.kind(), style, depth)));
    fields.chain(extensions).collect()
}

/// The style's name for a field, unless that could also mean another one.
fn key(field: &FieldDescriptor, style: Style) -> String {
    let (name, json_name) = (declared(field.name()), field.json_name());
    let names = if style == Style::Readable { [name, json_name] } else { [json_name, name] };
    let is_clear = |name: &&str| field_named(field.parent_message(), name).is_ok_and(|found| found.as_ref() == Some(field));
    names.into_iter().find(is_clear).map_or_else(|| field.number().to_string(), str::to_string)
}

fn any(record: &DynamicMessage, style: Style, depth: usize) -> Option<Json> {
    let (url, bytes) = (record.get_field_by_number(1)?, record.get_field_by_number(2)?);
    let (url, bytes) = (url.as_str()?, bytes.as_bytes()?);
    let of = packed_in(&record.descriptor(), url).filter(|_| depth < UNPACKED_DEPTH_MAX);
    let mut all = vec![(TYPE.to_string(), url.into())];
    match of.and_then(|of| read(&of, bytes).ok()) {
        Some(packed) if is_special(&packed.descriptor()) => all.push(("value".to_string(), message(&packed, style, depth + 1))),
        Some(packed) => all.extend(members(&packed, style, depth + 1)),
        None => all.extend_from_slice(Json::raw(bytes).members()),
    }
    Some(Json::Object(all))
}

fn value(of: &Value, kind: &Kind, style: Style, depth: usize) -> Json {
    let long = |digits: String| if style == Style::Standard { Json::String(digits) } else { Json::Number(digits) };
    match of {
        Value::Bool(value) => Json::Bool(*value),
        Value::I32(number) => Json::Number(number.to_string()),
        Value::U32(number) => Json::Number(number.to_string()),
        Value::I64(number) => long(number.to_string()),
        Value::U64(number) => long(number.to_string()),
        Value::F32(number) => float(*number),
        Value::F64(number) => float(*number),
        Value::String(text) => {
            let bytes = unescaped(text);
            str::from_utf8(&bytes).map_or_else(|_| Json::raw(&bytes), Json::from)
        }
        Value::Bytes(bytes) => Json::String(STANDARD.encode(bytes)),
        Value::EnumNumber(0) if kind.as_enum().is_some_and(|of| of.full_name() == "google.protobuf.NullValue") => Json::Null,
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|of| of.get_value(*number)).filter(|value| !declared(value.name()).is_empty());
            named.map_or_else(|| Json::Number(number.to_string()), |value| declared(value.name()).into())
        }
        Value::Message(inner) => message(inner, style, depth + 1),
        Value::List(items) => Json::Array(items.iter().map(|item| value(item, kind, style, depth)).collect()),
        Value::Map(entries) => {
            let values = kind.as_message().map_or(Kind::String, |entry| entry.map_entry_value_field().kind());
            let mut members = Vec::from_iter(entries.iter().map(|(key, item)| (map_key(key), value(item, &values, style, depth))));
            members.sort_by(|a, b| a.0.cmp(&b.0));
            Json::Object(members)
        }
    }
}

fn map_key(key: &MapKey) -> String {
    match key {
        MapKey::Bool(value) => value.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

fn float(number: impl Into<f64> + serde::Serialize + Copy) -> Json {
    let wide: f64 = number.into();
    match serde_json::to_string(&number) {
        Ok(digits) if wide.is_finite() => Json::Number(digits),
        _ if wide.is_nan() => "NaN".into(),
        _ => if wide < 0.0 { "-Infinity" } else { "Infinity" }.into(),
    }
}
