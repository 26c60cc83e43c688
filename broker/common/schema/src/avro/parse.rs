//! From the JSON of an Avro schema and its references to the graph.

use std::collections::BTreeMap;

use super::{Avro, Body, Field, Named, PRIMITIVES, Properties, Type, split_name};
use crate::job::{Reference, Schema};
use crate::json::Json;

pub(super) fn parse(schema: &Schema) -> Result<Avro, String> {
    let mut parser = Parser {
        references: &schema.references,
        is_begun: vec![false; schema.references.len()],
        reference: None,
        named: Vec::new(),
        by_name: BTreeMap::new(),
    };
    for index in 0..schema.references.len() {
        parser.load(index)?;
    }
    let root = parser.of(&Json::parse_with_comments(&schema.text)?, "")?;
    Ok(Avro { root, named: parser.named })
}

struct Parser<'a> {
    references: &'a [Reference],
    is_begun: Vec<bool>,
    /// The reference that is being parsed.
    reference: Option<usize>,
    named: Vec<Named>,
    by_name: BTreeMap<String, usize>,
}

impl Parser<'_> {
    fn load(&mut self, index: usize) -> Result<(), String> {
        let Reference { name, text } = &self.references[index];
        let is_repeated = self.references[..index].iter().any(|earlier| earlier.name == *name);
        if std::mem::replace(&mut self.is_begun[index], true) || is_repeated {
            return Ok(());
        }
        let outer = self.reference.replace(index);
        Json::parse_with_comments(text).and_then(|json| self.of(&json, "")).map_err(|why| format!("in the reference {name}: {why}"))?;
        self.reference = outer;
        Ok(())
    }

    fn of(&mut self, json: &Json, namespace: &str) -> Result<Type, String> {
        let kind = match json {
            Json::Array(branches) => {
                return branches.iter().map(|json| self.of(json, namespace)).collect::<Result<_, _>>().map(Type::Union);
            }
            Json::String(name) => name,
            Json::Object(_) => required_text(json, "type")?,
            _ => return Err(format!("{} is no type: expected a name, an object or an array", json.excerpt())),
        };
        if let Some((_, primitive)) = PRIMITIVES.iter().find(|(name, _)| *name == kind) {
            return Ok(Type::Primitive(*primitive, properties(json, TYPE_KEYS)));
        }
        match (json, kind) {
            (Json::Object(_), "array") => {
                Ok(Type::Array(Box::new(self.of(required(json, "items")?, namespace)?), properties(json, TYPE_KEYS)))
            }
            (Json::Object(_), "map") => {
                Ok(Type::Map(Box::new(self.of(required(json, "values")?, namespace)?), properties(json, TYPE_KEYS)))
            }
            (Json::Object(_), "record" | "error" | "enum" | "fixed") => self.define(json, kind, namespace),
            _ => self.look_up(kind, namespace),
        }
    }

    fn look_up(&mut self, name: &str, namespace: &str) -> Result<Type, String> {
        let full_name = qualify(name, namespace);
        // References come in any order. Their names are those of their types by convention only, so the others are tried too.
        let by_convention = self.references.iter().position(|reference| reference.name == full_name);
        for index in by_convention.into_iter().chain(0..self.references.len()) {
            if self.by_name.contains_key(&full_name) {
                break;
            }
            self.load(index)?;
        }
        // Java also finds a type without a namespace from inside one.
        let found = self.by_name.get(&full_name).or_else(|| self.by_name.get(name));
        found
            .map(|index| Type::Named(*index))
            .ok_or_else(|| format!("the type \"{full_name}\" is neither defined before its use nor referenced"))
    }

    fn define(&mut self, json: &Json, kind: &str, namespace: &str) -> Result<Type, String> {
        let full_name = qualify(required_text(json, "name")?, json.get("namespace").and_then(Json::as_str).unwrap_or(namespace));
        if PRIMITIVES.iter().any(|(name, _)| *name == full_name) {
            return Err(format!("a {kind} cannot have the name of the primitive type {full_name}"));
        }
        let index = self.named.len();
        // Two references may both have a copy of a third type.
        if self.by_name.insert(full_name.clone(), index).is_some_and(|earlier| self.named[earlier].reference == self.reference) {
            return Err(format!("the type {full_name} is defined twice"));
        }
        let (namespace, _) = split_name(&full_name);
        let mut properties = properties(json, TYPE_KEYS);
        properties.retain(|(name, _)| kind != "enum" || name != "default");
        self.named.push(Named {
            full_name: full_name.clone(),
            aliases: texts(json, "aliases")?.iter().map(|alias| qualify(alias, namespace)).collect(),
            doc: optional_text(json, "doc"),
            properties,
            // Until the fields, which may use this very type, are parsed.
            body: Body::Fixed { size: 0 },
            reference: self.reference,
        });
        self.named[index].body = self.body(json, kind, namespace).map_err(|why| format!("{why} (in {full_name})"))?;
        Ok(Type::Named(index))
    }

    fn body(&mut self, json: &Json, kind: &str, namespace: &str) -> Result<Body, String> {
        match kind {
            "enum" => {
                required(json, "symbols")?;
                Ok(Body::Enum { symbols: texts(json, "symbols")?, default: optional_text(json, "default") })
            }
            "fixed" => {
                let size = required(json, "size")?.as_i64().filter(|size| (0..=i64::from(i32::MAX)).contains(size));
                Ok(Body::Fixed { size: size.ok_or("\"size\" must be a number of bytes")? as usize })
            }
            _ => {
                let fields = required(json, "fields")?.as_array().ok_or("\"fields\" must be an array")?;
                let fields = fields.iter().map(|field| self.field(field, namespace)).collect::<Result<_, _>>()?;
                Ok(Body::Record { fields, is_error: kind == "error" })
            }
        }
    }

    fn field(&mut self, json: &Json, namespace: &str) -> Result<Field, String> {
        let order = optional_text(json, "order").map(|order| order.to_lowercase()).filter(|order| order != "ascending");
        if let Some(order) = order.as_deref().filter(|order| !["descending", "ignore"].contains(order)) {
            return Err(format!("the order \"{order}\" is none of ascending, descending and ignore"));
        }
        Ok(Field {
            name: required_text(json, "name")?.to_string(),
            of: self.of(required(json, "type")?, namespace)?,
            doc: optional_text(json, "doc"),
            default: json.get("default").cloned(),
            order,
            aliases: texts(json, "aliases")?,
            properties: properties(json, FIELD_KEYS),
        })
    }
}

fn qualify(name: &str, namespace: &str) -> String {
    match name.strip_prefix('.') {
        Some(without_namespace) if !without_namespace.contains('.') => without_namespace.to_string(),
        _ if name.contains('.') || namespace.is_empty() => name.to_string(),
        _ => format!("{namespace}.{name}"),
    }
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json, String> {
    json.get(key).ok_or_else(|| format!("\"{key}\" is missing from {}", json.excerpt()))
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str, String> {
    required(json, key)?.as_str().ok_or_else(|| format!("\"{key}\" must be a string in {}", json.excerpt()))
}

fn optional_text(json: &Json, key: &str) -> Option<String> {
    json.get(key).and_then(Json::as_str).map(str::to_string)
}

fn texts(json: &Json, key: &str) -> Result<Vec<String>, String> {
    let Some(list) = json.get(key) else { return Ok(Vec::new()) };
    let texts = list.as_array().and_then(|items| items.iter().map(|item| item.as_str().map(str::to_string)).collect());
    texts.ok_or_else(|| format!("\"{key}\" must be an array of strings, not {}", list.excerpt()))
}

fn properties(json: &Json, defined: &[&str]) -> Properties {
    json.members().iter().filter(|(name, _)| !defined.contains(&name.as_str())).cloned().collect()
}

const TYPE_KEYS: &[&str] = &["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];
const FIELD_KEYS: &[&str] = &["type", "name", "doc", "default", "order", "aliases"];
