//! Whether one Avro schema can read the records of another: the specification's schema resolution, with the verdicts of Java Avro.
//!
//! `apache-avro`'s own check compares named types by name alone, gives no path, and calls a union that is only partly readable a success.

use std::collections::BTreeMap;

use super::{Avro, Body, Field, Named, Primitive, Type, split_name};
use crate::job::Difference;

pub(super) fn differences(reader: &Avro, writer: &Avro) -> Vec<Difference> {
    let found = Resolver { reader, writer, known: BTreeMap::new() }.compare(&reader.root, &writer.root);
    let finish = |mut difference: Difference| {
        if difference.path.is_empty() {
            difference.path.push('/');
        }
        difference.reason = difference.reason.replace("{path}", &difference.path);
        difference
    };
    found.into_iter().map(finish).collect()
}

struct Resolver<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    /// What was found for pairs of named types. A pair that is still being compared counts as compatible, which ends recursion.
    known: BTreeMap<(usize, usize), Vec<Difference>>,
}

impl Resolver<'_> {
    /// Paths are relative to the two types.
    fn compare(&mut self, reader: &Type, writer: &Type) -> Vec<Difference> {
        match (reader, writer) {
            (_, Type::Union(branches)) => {
                branches.iter().enumerate().flat_map(|(index, branch)| below(&format!("/{index}"), self.compare(reader, branch))).collect()
            }
            (Type::Union(branches), _) => self.find_branch(branches, writer),
            (Type::Primitive(reader, _), Type::Primitive(writer, _)) if promotes(*writer, *reader) => Vec::new(),
            (Type::Array(reader, _), Type::Array(writer, _)) => below("/items", self.compare(reader, writer)),
            (Type::Map(reader, _), Type::Map(writer, _)) => below("/values", self.compare(reader, writer)),
            (Type::Named(reader), Type::Named(writer)) => self.compare_once(*reader, *writer),
            _ => vec![type_mismatch(self.reader.name_of(reader), self.writer.name_of(writer))],
        }
    }

    fn find_branch(&mut self, branches: &[Type], writer: &Type) -> Vec<Difference> {
        let name = self.writer.name_of(writer);
        let outcomes: Vec<_> = branches.iter().map(|branch| self.compare(branch, writer)).collect();
        if outcomes.iter().any(Vec::is_empty) {
            return Vec::new();
        }
        let reason =
            format!("The union at path '{{path}}' in the {{reader}} schema has no branch that reads {name} of the {{writer}} schema");
        let mut found = vec![difference("MISSING_UNION_BRANCH", "", reason)];
        // The branch of the same name says what is really wrong.
        let namesake = branches.iter().zip(outcomes).find(|(branch, _)| self.reader.name_of(branch) == name);
        found.extend(namesake.into_iter().flat_map(|(_, outcome)| outcome));
        found
    }

    fn compare_once(&mut self, reader: usize, writer: usize) -> Vec<Difference> {
        if let Some(known) = self.known.get(&(reader, writer)) {
            return known.clone();
        }
        self.known.insert((reader, writer), Vec::new());
        let mut found = self.compare_named(&self.reader.named[reader], &self.writer.named[writer]);
        // A type that is used twice on each level would double the list on each.
        found.truncate(20);
        self.known.insert((reader, writer), found.clone());
        found
    }

    fn compare_named(&mut self, reader: &Named, writer: &Named) -> Vec<Difference> {
        let mut found = Vec::new();
        if split_name(&reader.full_name).1 != split_name(&writer.full_name).1 && !reader.aliases.contains(&writer.full_name) {
            let reason = format!(
                "The name of the schema has changed (path '{{path}}'): {} in the {{reader}} schema has no alias {}",
                reader.full_name, writer.full_name
            );
            found.push(difference("NAME_MISMATCH", "/name", reason));
        }
        match (&reader.body, &writer.body) {
            (Body::Record { fields, .. }, Body::Record { fields: written, .. }) => found.extend(self.compare_fields(fields, written)),
            (Body::Enum { symbols, default }, Body::Enum { symbols: written, .. }) => {
                let missing: Vec<&str> = written.iter().filter(|symbol| !symbols.contains(symbol)).map(String::as_str).collect();
                if !missing.is_empty() && default.is_none() {
                    let reason = format!(
                        "The {{reader}} schema is missing enum symbols '[{}]' at path '{{path}}' in the {{writer}} schema, and has no default",
                        missing.join(", ")
                    );
                    found.push(difference("MISSING_ENUM_SYMBOLS", "/symbols", reason));
                }
            }
            (Body::Fixed { size }, Body::Fixed { size: written }) if size == written => {}
            (Body::Fixed { size }, Body::Fixed { size: written }) => {
                let reason =
                    format!("The size at path '{{path}}' is {size} in the {{reader}} schema, but {written} in the {{writer}} schema");
                found.push(difference("FIXED_SIZE_MISMATCH", "/size", reason));
            }
            _ => return vec![type_mismatch(&reader.full_name, &writer.full_name)],
        }
        found
    }

    fn compare_fields(&mut self, fields: &[Field], written: &[Field]) -> Vec<Difference> {
        let written: BTreeMap<&String, &Field> = written.iter().map(|field| (&field.name, field)).collect();
        let mut found = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let path = format!("/fields/{index}");
            let mut sources = std::iter::once(&field.name).chain(&field.aliases).filter_map(|name| written.get(name)).peekable();
            if sources.peek().is_none() && field.default.is_none() {
                let reason = format!(
                    "The field '{}' at path '{{path}}' in the {{reader}} schema has no default value and is missing in the {{writer}} schema",
                    field.name
                );
                found.push(difference("READER_FIELD_MISSING_DEFAULT_VALUE", &path, reason));
            }
            for source in sources {
                found.extend(below(&format!("{path}/type"), self.compare(&field.of, &source.of)));
            }
        }
        found
    }
}

fn promotes(writer: Primitive, reader: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    writer == reader
        || matches!(
            (writer, reader),
            (Int, Long | Float | Double) | (Long, Float | Double) | (Float, Double) | (String, Bytes) | (Bytes, String)
        )
}

fn type_mismatch(reader: &str, writer: &str) -> Difference {
    let reason = format!(
        "The type (path '{{path}}') of a field in the {{reader}} schema does not match with the {{writer}} schema: {reader} cannot read {writer}"
    );
    difference("TYPE_MISMATCH", "", reason)
}

fn difference(kind: &'static str, path: &str, reason: String) -> Difference {
    Difference { kind, path: path.to_string(), reason }
}

fn below(step: &str, mut found: Vec<Difference>) -> Vec<Difference> {
    found.iter_mut().for_each(|difference| difference.path.insert_str(0, step));
    found
}
