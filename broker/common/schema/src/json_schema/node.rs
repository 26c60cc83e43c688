//! A place in a JSON Schema: its keywords as its draft reads them, and where its `$ref` leads.

use std::collections::BTreeSet;
use std::sync::Arc;

use jsonschema::Draft;
use serde_json::Value;

use super::relax::Relaxer;
use crate::job::Reference;
use crate::json::Json;

/// A schema, then its references.
pub(super) struct Documents(Vec<Document>);

#[derive(Clone)]
struct Document {
    name: String,
    value: Value,
    draft: Draft,
}

#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    pub(super) value: &'a Value,
    /// The nearest schema around it with an `$id`, at which `#` begins.
    resource: &'a Value,
    draft: Draft,
    documents: &'a Documents,
}

impl Documents {
    pub(super) fn new(root: &Json, references: &[Reference], default_draft: Draft) -> Result<Documents, String> {
        let mut documents = vec![Document::new("", root, default_draft)];
        for Reference { name, text } in references {
            let json = Json::parse(text).map_err(|why| format!("in the reference {name}: {why}"))?;
            documents.push(Document::new(name, &json, documents[0].draft));
        }
        Ok(Documents(documents))
    }

    /// The same as the validator takes them, and a pattern that had to be left out.
    pub(super) fn relaxed(&self) -> (Arc<Documents>, Option<String>) {
        let mut relaxer = Relaxer::default();
        let mut documents = self.0.clone();
        documents.iter().for_each(|document| relaxer.survey(&document.value));
        documents.iter_mut().for_each(|document| relaxer.relax(&mut document.value));
        (Arc::new(Documents(documents)), relaxer.unchecked)
    }

    pub(super) fn root(&self) -> Node<'_> {
        self.node(&self.0[0])
    }

    /// The schema that an address without a fragment means. It may be absolute where a reference's name is relative, or the other way.
    pub(super) fn find(&self, address: &str) -> Option<Node<'_>> {
        let mut named: Vec<(&str, Node<'_>)> = self.0[1..].iter().map(|document| (document.name.as_str(), self.node(document))).collect();
        for document in &self.0 {
            self.node(document).visit(&mut |node| named.extend(node.id().map(|id| (id, node))));
        }
        let address = relative(address);
        let ends_with = |long: &str, short: &str| long.strip_suffix(short).is_some_and(|rest| rest.ends_with('/'));
        let fit = |name: &str| match relative(name) {
            name if name == address => Some(usize::MAX),
            name if ends_with(address, name) => Some(name.len()),
            name => ends_with(name, address).then_some(0),
        };
        // Of equal fits the last is the maximum, and the first should win.
        named.into_iter().rev().filter_map(|(name, node)| Some((fit(name)?, node))).max_by_key(|(fit, _)| *fit).map(|(_, node)| node)
    }

    fn node<'a>(&'a self, document: &'a Document) -> Node<'a> {
        Node { value: &document.value, resource: &document.value, draft: document.draft, documents: self }
    }
}

impl Document {
    fn new(name: &str, json: &Json, default_draft: Draft) -> Document {
        let mut value = json.to_value();
        let declared = value.as_object_mut().and_then(|keywords| keywords.remove("$schema"));
        let known = DRAFTS.iter().find(|(mark, ..)| declared.as_ref().and_then(Value::as_str).is_some_and(|url| url.contains(mark)));
        // The library would try to fetch any other spelling.
        if let (Some((_, _, url)), Some(keywords)) = (known, value.as_object_mut()) {
            keywords.insert("$schema".into(), (*url).into());
        }
        Document { name: name.to_string(), value, draft: known.map_or(default_draft, |(_, draft, _)| *draft) }
    }
}

impl<'a> Node<'a> {
    pub(super) fn draft(self) -> Draft {
        self.draft
    }

    /// Tells it from all other nodes.
    pub(super) fn address(self) -> usize {
        std::ptr::from_ref(self.value).addr()
    }

    /// A keyword, unless the draft ignores it here.
    pub(super) fn get(self, keyword: &str) -> Option<Node<'a>> {
        let is_modern = matches!(self.draft, Draft::Draft201909 | Draft::Draft202012);
        let counts = match keyword {
            "$ref" => true,
            _ if !is_modern && self.value.get("$ref").is_some() => false,
            "const" | "contains" | "propertyNames" => self.draft != Draft::Draft4,
            "if" | "then" | "else" => is_modern || self.draft == Draft::Draft7,
            "prefixItems" => self.draft == Draft::Draft202012,
            "additionalItems" => self.draft != Draft::Draft202012,
            "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => is_modern,
            "unevaluatedItems" | "unevaluatedProperties" => is_modern,
            _ => true,
        };
        self.member(keyword).filter(|_| counts)
    }

    /// A member of an object that is no schema itself, such as that of `properties`.
    pub(super) fn member(self, name: &str) -> Option<Node<'a>> {
        self.value.get(name).map(|value| self.child(value))
    }

    /// The members of a keyword's object.
    pub(super) fn entries(self, keyword: &str) -> Vec<(&'a str, Node<'a>)> {
        let members = self.get(keyword).and_then(|node| node.value.as_object()).into_iter().flatten();
        members.map(|(name, value)| (name.as_str(), self.child(value))).collect()
    }

    /// The items of a keyword's array.
    pub(super) fn list(self, keyword: &str) -> Vec<Node<'a>> {
        self.get(keyword).and_then(|node| node.value.as_array()).into_iter().flatten().map(|value| self.child(value)).collect()
    }

    /// This node and all that it includes by `$ref` and `allOf`. A value fits it if it fits the other keywords of each.
    pub(super) fn parts(self) -> Vec<Node<'a>> {
        let mut parts = vec![self];
        let mut seen = BTreeSet::from([self.address()]);
        let mut next = 0;
        while let Some(part) = parts.get(next).copied() {
            parts.extend(part.target().into_iter().chain(part.list("allOf")).filter(|node| seen.insert(node.address())));
            next += 1;
        }
        parts.retain(|part| !part.is_only_reference());
        parts
    }

    fn is_only_reference(self) -> bool {
        let counts = |name: &String| name != "$ref" && self.get(name).is_some();
        self.target().is_some() && self.value.as_object().is_some_and(|keywords| !keywords.keys().any(counts))
    }

    /// Where its `$ref` leads.
    pub(super) fn target(self) -> Option<Node<'a>> {
        let reference = self.value.get("$ref")?.as_str()?;
        let (address, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let base = if address.is_empty() { self.resource() } else { self.documents.find(address)? };
        let fragment = percent_decoded(fragment)?;
        if fragment.is_empty() || fragment.starts_with('/') {
            return fragment.split('/').skip(1).try_fold(base, |node, step| match node.value {
                Value::Array(items) => Some(node.child(items.get(step.parse::<usize>().ok()?)?)),
                _ => node.member(&step.replace("~1", "/").replace("~0", "~")),
            });
        }
        let mut found = None;
        base.visit(&mut |node| {
            let anchors = [("$anchor", ""), ("$dynamicAnchor", ""), ("$id", "#"), ("id", "#")];
            let is_it =
                anchors.iter().any(|(key, mark)| node.value[*key].as_str().and_then(|name| name.strip_prefix(mark)) == Some(&fragment));
            found = found.or((is_it && std::ptr::eq(node.resource, base.resource)).then_some(node));
        });
        found
    }

    pub(super) fn resource(self) -> Node<'a> {
        Node { value: self.resource, ..self }
    }

    /// Whether two nodes say the same, also behind their references. Titles and descriptions do not count.
    pub(super) fn is_same(self, other: Node<'_>) -> bool {
        self.same(other, &mut BTreeSet::new())
    }

    fn same(self, other: Node<'_>, followed: &mut BTreeSet<(usize, usize)>) -> bool {
        match (self.value, other.value) {
            (Value::Array(a), Value::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.child(a).same(other.child(b), followed))
            }
            (Value::Object(a), Value::Object(b)) if self.draft == other.draft => {
                let counts = |(name, value): &(&String, &Value)| !(value.is_string() && PROSE.contains(&name.as_str()));
                let members_agree = a.iter().filter(counts).count() == b.iter().filter(counts).count()
                    && a.iter().filter(counts).all(|(name, a)| {
                        let is_data = name == "const" || name == "enum";
                        b.get(name).is_some_and(|b| (!is_data || a == b) && self.child(a).same(other.child(b), followed))
                    });
                // A dynamic reference can lead anywhere in its resource.
                let is_dynamic = a.contains_key("$dynamicRef") || a.contains_key("$recursiveRef");
                let targets = || if is_dynamic { (Some(self.resource()), Some(other.resource())) } else { (self.target(), other.target()) };
                members_agree
                    && match targets() {
                        (Some(a), Some(b)) => !followed.insert((a.address(), b.address())) || a.same(b, followed),
                        (a, b) => a.is_none() && b.is_none(),
                    }
            }
            (Value::Object(_), _) => false,
            (a, b) => a == b,
        }
    }

    fn id(self) -> Option<&'a str> {
        let id = self.value.get(if self.draft == Draft::Draft4 { "id" } else { "$id" })?.as_str()?;
        Some(id).filter(|id| !id.is_empty() && !id.starts_with('#'))
    }

    fn child(self, value: &'a Value) -> Node<'a> {
        let child = Node { value, ..self };
        if child.id().is_some() { Node { resource: value, ..child } } else { child }
    }

    fn visit(self, each: &mut impl FnMut(Node<'a>)) {
        match self.value {
            Value::Array(items) => items.iter().for_each(|item| self.child(item).visit(each)),
            Value::Object(members) => {
                each(self);
                members.values().for_each(|member| self.child(member).visit(each));
            }
            _ => {}
        }
    }
}

/// An address without the parts that depend on where it is used.
fn relative(address: &str) -> &str {
    address.trim_start_matches("json-schema:").trim_start_matches(['.', '/']).trim_end_matches('#')
}

fn percent_decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

const PROSE: [&str; 3] = ["title", "description", "$comment"];

const DRAFTS: [(&str, Draft, &str); 5] = [
    ("draft-04", Draft::Draft4, "http://json-schema.org/draft-04/schema#"),
    ("draft-06", Draft::Draft6, "http://json-schema.org/draft-06/schema#"),
    ("draft-07", Draft::Draft7, "http://json-schema.org/draft-07/schema#"),
    ("2019-09", Draft::Draft201909, "https://json-schema.org/draft/2019-09/schema"),
    ("2020-12", Draft::Draft202012, "https://json-schema.org/draft/2020-12/schema"),
];
