//! Whether one Avro schema can read the records of another: the specification's schema resolution, as Java's reader does it.
//!
//! Java's own `SchemaCompatibility` calls pairs compatible on which that reader throws. It takes any default, any branch of a union that
//! fits, and an alias beside a name. `apache-avro`'s check compares named types by name alone, and gives no path.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;
use super::{Avro, Body, Field, Named, Primitive, Properties, Type, aliases, default, property, split_name};
use crate::job::Difference;

pub(super) fn differences(reader: &Avro, writer: &Avro) -> Vec<Difference> {
    let mut found = match aliases::renamed(writer, reader) {
        Ok(renamed) => Resolver { reader, writer: renamed.as_ref().unwrap_or(writer), known: BTreeMap::new(), thrown: None }.resolve(),
        Err(why) => {
            let reason = format!("Java cannot apply the aliases of the {{reader}} schema to the {{writer}} schema: {why}");
            vec![difference("NAME_MISMATCH", "", reason)]
        }
    };
    for difference in &mut found {
        if difference.path.is_empty() {
            difference.path.push('/');
        }
        difference.reason = difference.reason.replace("{path}", &difference.path);
    }
    found
}

struct Resolver<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    /// What was found for pairs of named types. A pair that is still being compared counts as compatible, which ends recursion.
    known: BTreeMap<(usize, usize), Vec<Difference>>,
    /// A default on which Java throws. It does so also in a branch of a union that it only tries.
    thrown: Option<Difference>,
}

impl Resolver<'_> {
    fn resolve(mut self) -> Vec<Difference> {
        let found = self.compare(&self.reader.root, &self.writer.root);
        if found.is_empty() { Vec::from_iter(self.thrown) } else { found }
    }

    /// Paths are relative to the two types.
    fn compare(&mut self, reader: &Type, writer: &Type) -> Vec<Difference> {
        match (reader, writer) {
            (Type::Union(_), Type::Union(_)) if self.is_alike(reader, writer, &mut BTreeSet::new()) => Vec::new(),
            (_, Type::Union(branches)) => {
                branches.iter().enumerate().flat_map(|(index, branch)| below(&format!("/{index}"), self.compare(reader, branch))).collect()
            }
            (Type::Union(branches), _) => self.find_branch(branches, writer),
            (Type::Primitive(reader, read), Type::Primitive(writer, written)) if promotes(*writer, *reader) => other_unit(read, written),
            (Type::Array(reader, _), Type::Array(writer, _)) => below("/items", self.compare(reader, writer)),
            (Type::Map(reader, _), Type::Map(writer, _)) => below("/values", self.compare(reader, writer)),
            (Type::Named(reader), Type::Named(writer)) => self.compare_once(*reader, *writer),
            _ => vec![type_mismatch(self.reader.name_of(reader), self.writer.name_of(writer))],
        }
    }

    /// Java reads a union branch by branch if the two differ in nothing but namespaces and defaults.
    fn is_alike(&self, reader: &Type, writer: &Type, seen: &mut BTreeSet<(usize, usize)>) -> bool {
        match (reader, writer) {
            (Type::Primitive(a, read), Type::Primitive(b, written)) => a == b && other_unit(read, written).is_empty(),
            (Type::Array(a, _), Type::Array(b, _)) | (Type::Map(a, _), Type::Map(b, _)) => self.is_alike(a, b, seen),
            (Type::Union(a), Type::Union(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.is_alike(a, b, seen)),
            (Type::Named(a), Type::Named(b)) if !seen.insert((*a, *b)) => true,
            (Type::Named(a), Type::Named(b)) => match (&self.reader.named[*a], &self.writer.named[*b]) {
                (a, b) if !are_namesakes(a, b) => false,
                (a, b) => match (&a.body, &b.body) {
                    (Body::Record { fields: a, .. }, Body::Record { fields: b, .. }) => {
                        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.name == b.name && self.is_alike(&a.of, &b.of, seen))
                    }
                    (Body::Enum { symbols: a, .. }, Body::Enum { symbols: b, .. }) => a == b,
                    (Body::Fixed { size: read }, Body::Fixed { size: written }) => {
                        read == written && other_unit(&a.properties, &b.properties).is_empty()
                    }
                    _ => false,
                },
            },
            _ => false,
        }
    }

    fn find_branch(&mut self, branches: &[Type], writer: &Type) -> Vec<Difference> {
        let outcome = self.try_branches(branches, writer);
        if outcome.as_ref().is_some_and(Vec::is_empty) {
            return Vec::new();
        }
        let name = self.writer.name_of(writer);
        let reason =
            format!("The union at path '{{path}}' in the {{reader}} schema has no branch that reads {name} of the {{writer}} schema");
        // The branch that Java takes says what is really wrong.
        std::iter::once(difference("MISSING_UNION_BRANCH", "", reason)).chain(outcome.into_iter().flatten()).collect()
    }

    /// The differences of the one branch that Java takes: that of the same full name, else a record of another namespace, else a promotion.
    fn try_branches(&mut self, branches: &[Type], writer: &Type) -> Option<Vec<Difference>> {
        let mut fallback = None;
        for branch in branches {
            match (branch, writer) {
                _ if self.reader.name_of(branch) == self.writer.name_of(writer) => return Some(self.compare(branch, writer)),
                (Type::Primitive(read, _), Type::Primitive(written, _)) if promotes(*written, *read) => {
                    fallback = Some(self.compare(branch, writer))
                }
                (Type::Named(read), Type::Named(written)) => {
                    let (a, b) = (&self.reader.named[*read], &self.writer.named[*written]);
                    if matches!((&a.body, &b.body), (Body::Record { .. }, Body::Record { .. })) {
                        let found = self.compare_once(*read, *written);
                        // Java passes over a record for what is wrong with its own fields, but does not look deeper.
                        if are_namesakes(a, b) && found.iter().all(|difference| difference.path.matches('/').count() > 3) {
                            fallback = Some(found);
                        }
                    }
                }
                _ => {}
            }
        }
        fallback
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
        if !are_namesakes(reader, writer) {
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
            (Body::Fixed { size }, Body::Fixed { size: written }) if size == written => {
                found.extend(other_unit(&reader.properties, &writer.properties))
            }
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
        let mut has_given_up = false;
        for (index, field) in fields.iter().enumerate() {
            let path = format!("/fields/{index}");
            if let Some(source) = written.get(&field.name) {
                found.extend(below(&format!("{path}/type"), self.compare(&field.of, &source.of)));
                continue;
            }
            let is_thrown = field.default.is_some() && default::fails_java(self.reader, field);
            let lack = match &field.default {
                None => "has no default value".to_string(),
                Some(value) if !default::is_valid(self.reader, field) => format!("has the invalid default {}", value.excerpt()),
                Some(value) if is_thrown => format!("has the default {}, which Java cannot read as its (first) type,", value.excerpt()),
                Some(_) => continue,
            };
            let reason = |place: &str| {
                format!("The field '{}' {place} the {{reader}} schema {lack} and is missing in the {{writer}} schema", field.name)
            };
            found.push(difference(NO_DEFAULT, &path, reason("at path '{path}' in")));
            if is_thrown && !has_given_up {
                self.thrown = Some(difference(NO_DEFAULT, "", reason("of a record in a union of")));
            }
            has_given_up |= field.default.is_none();
        }
        found
    }
}

const NO_DEFAULT: &str = "READER_FIELD_MISSING_DEFAULT_VALUE";

fn are_namesakes(a: &Named, b: &Named) -> bool {
    split_name(&a.full_name).1 == split_name(&b.full_name).1
}

fn promotes(writer: Primitive, reader: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    writer == reader
        || matches!(
            (writer, reader),
            (Int, Long | Float | Double) | (Long, Float | Double) | (Float, Double) | (String, Bytes) | (Bytes, String)
        )
}

/// Java reads such numbers without an error, as other amounts or times: 12.50 becomes 1.250.
fn other_unit(reader: &Properties, writer: &Properties) -> Vec<Difference> {
    let Some((read, written)) = unit(reader).zip(unit(writer)).filter(|(read, written)| read != written) else { return Vec::new() };
    vec![type_mismatch(&read, &written)]
}

/// What the stored integer of a logical type counts.
fn unit(properties: &Properties) -> Option<String> {
    if let Some(decimal) = Decimal::of(properties) {
        return Some(format!("a decimal of scale {}", decimal.scale));
    }
    let (_, unit) = property(properties, "logicalType")?.as_str()?.rsplit_once('-')?;
    ["millis", "micros", "nanos"].contains(&unit).then(|| format!("a time in {unit}"))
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
