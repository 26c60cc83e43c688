//! A writer's schema under the names that a reader's aliases give it.
//!
//! Java renames before it resolves, and everywhere at once. So an alias takes a field or a type away from the one that has its name.

use std::collections::{BTreeMap, BTreeSet};

use super::print::{self, Layout};
use super::{Avro, Body, Field, Type, default};
use crate::json::Json;

/// `None` if nothing is to be renamed. The error says why Java cannot build the renamed schema.
pub(super) fn renamed(writer: &Avro, reader: &Avro) -> Result<Option<Avro>, String> {
    let mut types = BTreeMap::new();
    let mut fields = BTreeMap::new();
    for named in reader.used().into_iter().map(|index| &reader.named[index]) {
        types.extend(named.aliases.iter().map(|alias| (alias, &named.full_name)));
        for field in named.fields() {
            fields.extend(field.aliases.iter().map(|alias| ((&named.full_name, alias), &field.name)));
        }
    }
    if types.is_empty() && fields.is_empty() || print::print(writer, Layout::Compared) == print::print(reader, Layout::Compared) {
        return Ok(None);
    }
    let mut renamed = writer.clone();
    for (named, before) in renamed.named.iter_mut().zip(&writer.named) {
        let name = types.get(&before.full_name).copied().unwrap_or(&before.full_name);
        named.full_name.clone_from(name);
        let Body::Record { fields: own, .. } = &mut named.body else { continue };
        for (field, before) in own.iter_mut().zip(before.fields()) {
            field.name.clone_from(fields.get(&(name, &before.name)).copied().unwrap_or(&before.name));
        }
    }
    Check { renamed: &renamed, begun: BTreeSet::new(), open: Vec::new() }.of(&renamed.root)?;
    Ok(Some(renamed))
}

/// What Java checks while it builds the renamed schema, in its order.
struct Check<'a> {
    renamed: &'a Avro,
    begun: BTreeSet<usize>,
    /// The records around the present place, which have no fields yet.
    open: Vec<usize>,
}

impl Check<'_> {
    fn of(&mut self, of: &Type) -> Result<(), String> {
        match of {
            Type::Array(inner, _) | Type::Map(inner, _) => self.of(inner),
            Type::Union(branches) => match repeated(branches.iter().map(|branch| self.renamed.name_of(branch))) {
                Some(name) => Err(format!("two branches of a union get the name {name}")),
                None => branches.iter().try_for_each(|branch| self.of(branch)),
            },
            Type::Named(index) if self.begun.insert(*index) => self.named(*index),
            _ => Ok(()),
        }
    }

    fn named(&mut self, index: usize) -> Result<(), String> {
        let named = &self.renamed.named[index];
        if let Some(name) = repeated(named.fields().iter().map(|field| field.name.as_str())) {
            return Err(format!("two fields of {} get the name '{name}'", named.full_name));
        }
        self.open.push(index);
        for field in named.fields() {
            self.of(&field.of)?;
            if field.default.as_ref().is_some_and(|value| !default::is_valid(self.renamed, field) || self.needs_open(&field.of, value)) {
                return Err(format!("the default of the field '{}' of {} is invalid or recursive", field.name, named.full_name));
            }
        }
        self.open.pop();
        Ok(())
    }

    /// Whether a part of a default may be one of the open records.
    fn needs_open(&self, of: &Type, value: &Json) -> bool {
        match (of, value) {
            (Type::Union(branches), _) => branches.iter().any(|branch| self.needs_open(branch, value)),
            (Type::Array(of, _), Json::Array(items)) => items.iter().any(|item| self.needs_open(of, item)),
            (Type::Map(of, _), Json::Object(members)) => members.iter().any(|(_, member)| self.needs_open(of, member)),
            (Type::Named(index), Json::Object(_)) => {
                let is_inside = |field: &Field| value.get(&field.name).is_some_and(|member| self.needs_open(&field.of, member));
                self.open.contains(index) || self.renamed.named[*index].fields().iter().any(is_inside)
            }
            _ => false,
        }
    }
}

fn repeated<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}
