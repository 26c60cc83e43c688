//! The text of an Avro schema, with its members in the order of Java's `Schema.toString`.
//!
//! This is not Parsing Canonical Form: that drops defaults and logical types, and would give two meanings one id.

use std::collections::BTreeSet;

use super::{Avro, Body, Field, Named, Properties, Type, default, split_name};
use crate::json::Json;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// The types of references are only named.
    Compact,
    /// The same, with properties and aliases sorted.
    Normalized,
    /// The types of references are written out.
    Inlined,
    /// For `apache-avro`: inlined, and without what it refuses although Java accepts it, such as a hyphen in a namespace.
    Bare,
    /// Inlined, with what Java's `Schema.equals` compares: no docs and no aliases.
    Compared,
    /// Inlined, with each value in one spelling.
    Key,
    /// The same, sorted.
    SortedKey,
    /// The same, without the hints of Java's code generator.
    LooseKey,
}

impl Layout {
    fn is_sorted(self) -> bool {
        matches!(self, Layout::Normalized | Layout::Compared | Layout::SortedKey | Layout::LooseKey)
    }

    fn is_key(self) -> bool {
        matches!(self, Layout::Key | Layout::SortedKey | Layout::LooseKey)
    }
}

pub(super) fn print(avro: &Avro, layout: Layout) -> Json {
    Printer { avro, layout, printed: BTreeSet::new() }.of(&avro.root, "")
}

struct Printer<'a> {
    avro: &'a Avro,
    layout: Layout,
    printed: BTreeSet<&'a str>,
}

impl<'a> Printer<'a> {
    fn of(&mut self, of: &'a Type, namespace: &str) -> Json {
        let mut members = vec![member("type", self.avro.name_of(of))];
        match of {
            Type::Named(index) => return self.named(&self.avro.named[*index], namespace),
            Type::Union(branches) => return Json::Array(branches.iter().map(|branch| self.of(branch, namespace)).collect()),
            Type::Primitive(_, properties) => members.extend(self.properties(properties)),
            Type::Array(items, properties) => {
                members.push(member("items", self.of(items, namespace)));
                members.extend(self.properties(properties));
            }
            Type::Map(values, properties) => {
                members.push(member("values", self.of(values, namespace)));
                members.extend(self.properties(properties));
            }
        }
        // `{"type":"string"}` is `"string"`.
        if members.len() == 1 { self.avro.name_of(of).into() } else { Json::Object(members) }
    }

    fn named(&mut self, named: &'a Named, enclosing: &str) -> Json {
        let (namespace, name) = split_name(&named.full_name);
        let bare_namespace = (self.layout == Layout::Bare).then(|| plain_namespace(namespace));
        let is_elsewhere = named.reference.is_some() && matches!(self.layout, Layout::Compact | Layout::Normalized);
        if is_elsewhere || !self.printed.insert(&named.full_name) {
            return match bare_namespace {
                Some(namespace) => Json::String(format!("{namespace}.{}", self.name(name))),
                None if namespace == enclosing => name.into(),
                None => named.full_name.as_str().into(),
            };
        }
        let kind = match named.body {
            Body::Record { is_error: true, .. } if self.layout != Layout::Bare => "error",
            Body::Record { .. } => "record",
            Body::Enum { .. } => "enum",
            Body::Fixed { .. } => "fixed",
        };
        let mut members = vec![member("type", kind), member("name", Json::String(self.name(name)))];
        members.extend(bare_namespace.as_deref().or((namespace != enclosing).then_some(namespace)).map(|text| member("namespace", text)));
        members.extend(self.doc(named.doc.as_deref()));
        match &named.body {
            Body::Record { fields, .. } => {
                members.push(member("fields", Json::Array(fields.iter().map(|field| self.field(field, namespace)).collect())));
            }
            Body::Enum { symbols, default } => {
                members.push(member("symbols", Json::Array(symbols.iter().map(|symbol| Json::String(self.name(symbol))).collect())));
                members.extend(default.as_deref().map(|default| member("default", Json::String(self.name(default)))));
            }
            Body::Fixed { size } => members.push(member("size", Json::Number(size.to_string()))),
        }
        members.extend(self.properties(&named.properties));
        let relative = |alias: &String| match split_name(alias) {
            (space, name) if space == namespace => name.to_string(),
            ("", name) => format!(".{name}"),
            _ => alias.clone(),
        };
        members.extend(self.aliases(named.aliases.iter().map(relative).collect()));
        Json::Object(members)
    }

    fn field(&mut self, field: &'a Field, namespace: &str) -> Json {
        let mut members = vec![member("name", Json::String(self.name(&field.name))), member("type", self.of(&field.of, namespace))];
        members.extend(self.doc(field.doc.as_deref()));
        // Java prints the default that it has understood: `"1.50"` of a double as 1.5.
        if let Some(bytes) = self.layout.is_key().then(|| default::meant(self.avro, field)).flatten() {
            members.push(member("default bytes", Json::raw(&bytes)));
        } else if let Some(default) = field.default.clone().filter(|_| self.layout != Layout::Bare) {
            members.push(member("default", self.spelled(default)));
        }
        members.extend(field.order.as_deref().map(|order| member("order", order)));
        members.extend(self.aliases(field.aliases.clone()));
        members.extend(self.properties(&field.properties));
        Json::Object(members)
    }

    /// Java allows the letters of all alphabets.
    fn name(&self, name: &str) -> String {
        let is_foreign = |c: char| self.layout == Layout::Bare && !c.is_ascii() && c.is_alphanumeric();
        name.chars().map(|c| if is_foreign(c) { format!("_{:x}", u32::from(c)) } else { c.to_string() }).collect()
    }

    fn doc(&self, doc: Option<&str>) -> Option<(String, Json)> {
        doc.filter(|_| self.layout != Layout::Compared).map(|doc| member("doc", doc))
    }

    fn aliases(&self, mut aliases: Vec<String>) -> Option<(String, Json)> {
        if self.layout.is_sorted() || self.layout.is_key() {
            aliases.sort();
        }
        if self.layout.is_key() {
            aliases.dedup();
        }
        let is_printed = !aliases.is_empty() && !matches!(self.layout, Layout::Bare | Layout::Compared);
        is_printed.then(|| member("aliases", Json::Array(aliases.into_iter().map(Json::String).collect())))
    }

    fn properties(&self, properties: &Properties) -> Properties {
        let is_printed = |(name, _): &&(String, Json)| match self.layout {
            Layout::Bare => false,
            Layout::LooseKey => name != "avro.java.string",
            _ => true,
        };
        self.spelled(Json::Object(properties.iter().filter(is_printed).cloned().collect())).members().to_vec()
    }

    fn spelled(&self, mut value: Json) -> Json {
        if self.layout.is_key() {
            value.unify(true);
        }
        if self.layout.is_sorted() {
            value.sort();
        }
        value
    }
}

fn member(name: &str, value: impl Into<Json>) -> (String, Json) {
    (name.to_string(), value.into())
}

/// A namespace that is never empty and has only letters, digits and underscores.
fn plain_namespace(namespace: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_string() } else { format!("_{:x}", u32::from(c)) };
    format!("_{}", namespace.chars().map(plain).collect::<String>())
}
