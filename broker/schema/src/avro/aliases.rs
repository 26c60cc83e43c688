//! A writer's schema under the names that a reader's aliases give it.
//!
//! Java renames before it resolves, and everywhere at once. So an alias takes a field or a type away from the one that has its name.

use std::collections::{BTreeMap, BTreeSet};

use super::print::{self, Layout};
use super::{Avro, Body, Type, default};

/// `None` if nothing is to be renamed. The error says why Java cannot build the renamed schema.
pub(super) fn renamed(writer: &Avro, reader: &Avro) -> Result<Option<Avro>, String> {
    let mut types = BTreeMap::new();
    let mut fields = BTreeMap::new();
    for named in reader.used().0.into_iter().map(|index| &reader.named[index]) {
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
    check(&renamed)?;
    Ok(Some(renamed))
}

fn check(renamed: &Avro) -> Result<(), String> {
    let (used, unions) = renamed.used();
    for named in used.into_iter().map(|index| &renamed.named[index]) {
        if let Some(name) = repeated(named.fields().iter().map(|field| field.name.as_str())) {
            return Err(format!("two fields of {} get the name '{name}'", named.full_name));
        }
        if let Some(field) = named.fields().iter().find(|field| field.default.is_some() && !default::is_valid(renamed, field)) {
            return Err(format!("the field '{}' of {} has an invalid default", field.name, named.full_name));
        }
    }
    match unions.into_iter().find_map(|branches: &[Type]| repeated(branches.iter().map(|branch| renamed.name_of(branch)))) {
        Some(name) => Err(format!("two branches of a union get the name {name}")),
        None => Ok(()),
    }
}

fn repeated<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}
