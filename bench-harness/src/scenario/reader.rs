//! `Reader`: the keys of a scenario as typed values within their limits. Every error names the key's place.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use coreline_tuning::value::nearest;
use strum::VariantNames;

use super::settings::KeyDoc;
use super::show::quoted;
use crate::units::{Unit, record_rate};

/// Returns values by key, checks their limits, and collects the known keys.
pub(super) struct Reader {
    file: String,
    /// What the file has before these keys: `streams.NAME.` or nothing.
    prefix: String,
    found: BTreeMap<String, Found>,
    known: BTreeSet<String>,
    pub(super) in_force: BTreeMap<String, String>,
    pub(super) docs: Vec<KeyDoc>,
}

impl Reader {
    pub(super) fn new(file: &str, found: BTreeMap<String, Found>) -> Reader {
        Reader { file: file.to_string(), prefix: String::new(), found, known: BTreeSet::new(), in_force: BTreeMap::new(), docs: Vec::new() }
    }

    /// A reader of one stream's keys.
    pub(super) fn part(&self, prefix: &str, found: BTreeMap<String, Found>) -> Reader {
        Reader { prefix: prefix.to_owned(), ..Reader::new(&self.file, found) }
    }

    /// Takes over what such a reader has read.
    pub(super) fn absorb(&mut self, part: Reader) {
        self.in_force.extend(part.in_force.into_iter().map(|(key, value)| (format!("{}{key}", part.prefix), value)));
        for (key, found) in part.found.into_values().filter_map(|found| Some((found.written.clone()?, found))) {
            self.known.insert(key.clone());
            self.found.insert(key, found);
        }
    }

    /// Counts some keys as read.
    pub(super) fn accept(&mut self, is_accepted: impl Fn(&str) -> bool) {
        self.known.extend(self.found.keys().filter(|key| is_accepted(key)).cloned());
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &Found)> {
        self.found.iter().map(|(key, found)| (key.as_str(), found))
    }

    /// An error of a key with its line.
    pub(super) fn complain(&self, key: &str, why: impl std::fmt::Display) -> String {
        let found = self.found.get(key);
        let key = found.and_then(|found| found.written.clone()).unwrap_or_else(|| format!("{}{key}", self.prefix));
        let why = match self.prefix.strip_prefix("streams.").filter(|_| !key.starts_with(&self.prefix)) {
            Some(name) => format!("{why} (in the stream {})", name.trim_end_matches('.')),
            None => why.to_string(),
        };
        match found {
            Some(Found { place: Some(place), .. }) => format!("{place} (which sets {key}): {why}"),
            Some(Found { line: 0, .. }) => format!("{key} on the command line: {why}"),
            Some(found) => format!("{}:{}: {key}: {why}", self.file, found.line),
            None => format!("{}: {key}: {why}", self.file),
        }
    }

    /// The keys that the file or the command line has.
    pub(super) fn given(&self) -> impl Iterator<Item = &str> {
        self.found.keys().map(String::as_str)
    }

    /// The same with their values in TOML.
    pub(super) fn written(&self) -> impl Iterator<Item = (&str, String)> {
        let toml = |value: &Scalar| match value {
            Scalar::Table => None,
            Scalar::Text(text) => Some(quoted(text)),
            Scalar::Texts(list) => Some(format!("[{}]", list.iter().map(|text| quoted(text)).collect::<Vec<_>>().join(", "))),
            Scalar::Float(float) => Some(format!("{float:?}")),
            other => Some(other.plain()),
        };
        self.found.iter().filter_map(move |(key, found)| Some((key.as_str(), toml(&found.value)?)))
    }

    /// Whether this is one of the keys that were read so far.
    pub(super) fn knows(&self, key: &str) -> bool {
        self.known.contains(key)
    }

    fn take(&mut self, key: &str, bounds: String, default: String, meaning: &'static str) -> Option<Scalar> {
        self.known.insert(key.to_string());
        self.docs.push(KeyDoc { key: key.to_string(), bounds, default, meaning });
        self.found.get(key).map(|f| f.value.clone())
    }

    /// A text with a unit, such as `12s`, in the unit that the key's name ends with.
    fn quantity(&self, key: &str, text: &str, wanted: &str) -> Result<f64, String> {
        match Unit::of_key(key) {
            Some(unit) => unit.parse(text).map_err(|why| self.complain(key, why)),
            // Numbers may be in quotes.
            None => text.trim().parse().map_err(|_| self.wrong(key, wanted, &Scalar::Text(text.to_string()))),
        }
    }

    fn wrong(&self, key: &str, wanted: &str, got: &Scalar) -> String {
        let default = self.docs.iter().find(|doc| doc.key == key).map(|doc| doc.default.as_str());
        let is_bare = |default: &&str| default.parse::<f64>().is_ok() || default.parse::<bool>().is_ok();
        let example = default.filter(is_bare).map_or(String::new(), |default| format!("; for example {key} = {default}"));
        self.complain(key, format!("{} where {wanted} is expected{example}", got.kind()))
    }

    pub(super) fn settle(&mut self, key: &str, value: impl std::fmt::Display) {
        self.in_force.insert(key.to_string(), value.to_string());
    }

    pub(super) fn int(&mut self, key: &str, default: i64, range: RangeInclusive<i64>, meaning: &'static str) -> Result<i64, String> {
        let (low, high) = (*range.start(), *range.end());
        let value = match self.take(key, format!("{low} to {high}"), default.to_string(), meaning) {
            None => default,
            Some(Scalar::Int(i)) => i,
            Some(Scalar::Text(text)) => match self.quantity(key, &text, "an integer")? {
                whole if whole.fract() == 0.0 => whole as i64,
                part => return Err(self.complain(key, format!("`{text}` is {part}; only whole numbers are allowed"))),
            },
            Some(other) => return Err(self.wrong(key, "an integer", &other)),
        };
        if !range.contains(&value) {
            let is_imported = self.found.get(key).is_some_and(|found| found.place.is_some());
            let example =
                if is_imported { format!("; for example, --set {key}={} overrides it", value.clamp(low, high)) } else { String::new() };
            return Err(self.complain(key, format!("{value} is out of range ({low} to {high}){example}")));
        }
        self.settle(key, value);
        Ok(value)
    }

    /// The same for a range that 32 bits hold.
    pub(super) fn u32(&mut self, key: &str, default: i64, range: RangeInclusive<i64>, meaning: &'static str) -> Result<u32, String> {
        Ok(self.int(key, default, range, meaning)? as u32)
    }

    pub(super) fn float(&mut self, key: &str, default: f64, range: RangeInclusive<f64>, meaning: &'static str) -> Result<f64, String> {
        let (low, high) = (*range.start(), *range.end());
        let value = match self.take(key, format!("{low} to {high}"), default.to_string(), meaning) {
            None => default,
            Some(Scalar::Int(i)) => i as f64,
            Some(Scalar::Float(f)) => f,
            Some(Scalar::Text(text)) => self.quantity(key, &text, "a number")?,
            Some(other) => return Err(self.wrong(key, "a number", &other)),
        };
        if !range.contains(&value) {
            return Err(self.complain(key, format!("{value} is out of range ({low} to {high})")));
        }
        self.settle(key, value);
        Ok(value)
    }

    pub(super) fn floats(
        &mut self,
        key: &str,
        default: &[f64],
        range: RangeInclusive<f64>,
        meaning: &'static str,
    ) -> Result<Vec<f64>, String> {
        let (low, high) = (*range.start(), *range.end());
        let list = match self.take(key, format!("list, each {low} to {high}"), format!("{default:?}"), meaning) {
            None => default.to_vec(),
            Some(Scalar::Floats(list)) => list,
            Some(other) => return Err(self.wrong(key, "a list of numbers", &other)),
        };
        if let Some(bad) = list.iter().find(|f| !range.contains(*f)) {
            return Err(self.complain(key, format!("{bad} is out of range ({low} to {high})")));
        }
        self.settle(key, format!("{list:?}"));
        Ok(list)
    }

    pub(super) fn flag(&mut self, key: &str, default: bool, meaning: &'static str) -> Result<bool, String> {
        let value = match self.take(key, "true, false".to_string(), default.to_string(), meaning) {
            None => default,
            Some(Scalar::Bool(b)) => b,
            Some(other) => return Err(self.wrong(key, "true or false", &other)),
        };
        self.settle(key, value);
        Ok(value)
    }

    pub(super) fn text(&mut self, key: &str, default: &str, meaning: &'static str) -> Result<String, String> {
        let value = match self.take(key, "text".to_string(), default.to_string(), meaning) {
            None => default.to_string(),
            Some(Scalar::Text(t)) => t,
            Some(other) => return Err(self.wrong(key, "a text", &other)),
        };
        self.settle(key, &value);
        Ok(value)
    }

    /// A text that may be a bare whole number.
    pub(super) fn text_or_number(&mut self, key: &str, meaning: &'static str) -> Result<String, String> {
        if let Some(found) = self.found.get_mut(key).filter(|found| matches!(found.value, Scalar::Int(_) | Scalar::Float(_))) {
            found.value = Scalar::Text(found.value.plain());
        }
        self.text(key, "", meaning)
    }

    /// A path, which a scenario's file names from its own folder; `None` if it is empty.
    pub(super) fn path(&mut self, key: &str, meaning: &'static str) -> Result<Option<PathBuf>, String> {
        let text = self.text(key, "", meaning)?;
        let Some(found) = self.found.get_mut(key).filter(|_| !text.is_empty()) else { return Ok(None) };
        let folder = Path::new(&self.file).parent().filter(|_| found.line > 0).unwrap_or(Path::new(""));
        let path = folder.join(text);
        // So `show` prints a path that is right wherever its output is saved.
        found.value = Scalar::Text(std::path::absolute(&path).unwrap_or_else(|_| path.clone()).display().to_string());
        Ok(Some(path))
    }

    /// A list of names, or a text with commas between them.
    pub(super) fn names(&mut self, key: &str, meaning: &'static str) -> Result<Vec<String>, String> {
        let text = match self.take(key, "list of names".to_string(), "[]".to_string(), meaning) {
            None => String::new(),
            Some(Scalar::Floats(list)) if list.is_empty() => String::new(),
            Some(given @ (Scalar::Text(_) | Scalar::Texts(_))) => given.plain(),
            Some(other) => return Err(self.wrong(key, "a list of names", &other)),
        };
        let names = text.split(',').map(|name| name.trim_matches(['[', ']', '"', '\'', ' '])).filter(|name| !name.is_empty());
        let names: Vec<String> = names.map(str::to_owned).collect();
        self.settle(key, names.join(","));
        Ok(names)
    }

    /// A list of CPUs as the kernel writes it: `0-2,5`.
    pub(super) fn cpus(&mut self, key: &str, meaning: &'static str) -> Result<Vec<usize>, String> {
        let text = match self.take(key, "list of CPUs".to_string(), String::new(), meaning) {
            None => String::new(),
            Some(Scalar::Text(t)) => t,
            // A single CPU is a number in TOML.
            Some(Scalar::Int(i)) => i.to_string(),
            Some(other) => return Err(self.wrong(key, "a list of CPUs", &other)),
        };
        let cpus = crate::cpus::parse(&text).map_err(|why| self.complain(key, why))?;
        self.settle(key, &text);
        Ok(cpus)
    }

    pub(super) fn choice(&mut self, key: &str, default: &str, of: &[&str], meaning: &'static str) -> Result<String, String> {
        let value = match self.take(key, of.join(", "), default.to_string(), meaning) {
            None => default.to_string(),
            Some(Scalar::Text(t)) => t,
            // `acks = 1` and `acks = "1"` mean the same.
            Some(Scalar::Int(i)) => i.to_string(),
            Some(other) => return Err(self.wrong(key, "a text", &other)),
        };
        match of.iter().find(|known| known.eq_ignore_ascii_case(value.trim())) {
            Some(known) => {
                self.settle(key, known);
                Ok((*known).to_string())
            }
            None => Err(self.complain(key, format!("`{value}` is not one of {}", of.join(", ")))),
        }
    }

    /// The same among the variants of an enum.
    pub(super) fn variant<T: VariantNames + FromStr>(&mut self, key: &str, default: &str, meaning: &'static str) -> Result<T, String> {
        let name = self.choice(key, default, T::VARIANTS, meaning)?;
        name.parse().map_err(|_| self.complain(key, format!("`{name}` is not known")))
    }

    /// A rate: a number above 0, or `max` as `None`, which is the default.
    pub(super) fn rate(&mut self, key: &str, record_bytes: u32, meaning: &'static str) -> Result<Option<f64>, String> {
        let value = match self.take(key, "0.001 to 1e9, \"max\"".to_string(), "max".to_string(), meaning) {
            None => None,
            Some(Scalar::Text(t)) if t.eq_ignore_ascii_case("max") => None,
            Some(Scalar::Text(t)) => Some(record_rate(&t, record_bytes).map_err(|why| self.complain(key, format!("{why}, or max")))?),
            Some(Scalar::Int(i)) => Some(i as f64),
            Some(Scalar::Float(f)) => Some(f),
            Some(other) => return Err(self.wrong(key, "a number or \"max\"", &other)),
        };
        if let Some(rate) = value.filter(|r| !(0.001..=1e9).contains(r)) {
            return Err(self.complain(key, format!("{rate} is out of range (0.001 to 1e9)")));
        }
        self.settle(key, value.map_or("max".to_string(), |r| r.to_string()));
        Ok(value)
    }

    /// A rate: a number above 0, or 0 as `None`, which is the default.
    pub(super) fn rate_or_none(&mut self, key: &str, record_bytes: u32, meaning: &'static str) -> Result<Option<f64>, String> {
        let rate = match self.take(key, "0, 0.001 to 1e9".to_string(), "0".to_string(), meaning) {
            None => 0.0,
            Some(Scalar::Text(t)) => record_rate(&t, record_bytes).map_err(|why| self.complain(key, why))?,
            Some(Scalar::Int(i)) => i as f64,
            Some(Scalar::Float(f)) => f,
            Some(other) => return Err(self.wrong(key, "a number", &other)),
        };
        if rate != 0.0 && !(0.001..=1e9).contains(&rate) {
            return Err(self.complain(key, format!("{rate} is out of range (0, or 0.001 to 1e9)")));
        }
        self.settle(key, rate);
        Ok((rate > 0.0).then_some(rate))
    }

    /// A table of texts; numbers and booleans are taken as written.
    pub(super) fn map(&mut self, key: &str, meaning: &'static str) -> Result<BTreeMap<String, String>, String> {
        self.take(key, "table".to_string(), "empty".to_string(), meaning);
        let prefix = format!("{key}.");
        let mut map = BTreeMap::new();
        for (full, found) in &self.found {
            let Some(name) = full.strip_prefix(&prefix) else { continue };
            let text = match &found.value {
                Scalar::Table => continue,
                list @ (Scalar::Floats(_) | Scalar::Texts(_)) => return Err(self.wrong(full, "a text", list)),
                single => single.plain(),
            };
            map.insert(name.to_string(), text);
        }
        for (name, value) in &map {
            self.known.insert(format!("{prefix}{name}"));
            self.settle(&format!("{prefix}{name}"), value);
        }
        Ok(map)
    }

    /// Returns an error for the first unknown key.
    pub(super) fn finish(&self) -> Result<(), String> {
        for (key, found) in self.found.iter().filter(|(key, _)| !self.known.contains(*key)) {
            let leads_on = self.known.iter().any(|k| k.starts_with(&format!("{key}.")));
            match &found.value {
                Scalar::Table if leads_on => {}
                other if leads_on => return Err(self.wrong(key, "a table", other)),
                _ => {
                    let meant = nearest(self.known.iter().map(String::as_str), key)
                        .map_or_else(String::new, |key| format!(" (did you mean `{key}`?)"));
                    return Err(self.complain(key, format!("unknown key{meant}; `coreline-bench list --keys` shows all")));
                }
            }
        }
        Ok(())
    }
}

/// A value and where it is from.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// In the scenario's file; 0 for the command line.
    line: usize,
    pub(super) value: Scalar,
    /// File, line and name, if it is from a file of another program.
    pub(super) place: Option<String>,
    /// How the value differs from what that file asks for.
    pub(super) remark: Option<&'static str>,
    /// Its key in the scenario, if a stream reads it under another.
    written: Option<String>,
}

impl Found {
    pub(super) fn at(line: usize, value: Scalar) -> Found {
        Found { line, value, place: None, remark: None, written: None }
    }

    pub(super) fn written_as(&self, key: &str) -> Found {
        Found { written: Some(key.to_owned()), ..self.clone() }
    }

    pub(super) fn table() -> Found {
        Found::at(0, Scalar::Table)
    }

    pub(super) fn imported(value: Scalar, place: &str) -> Found {
        Found { place: Some(place.to_owned()), ..Found::at(0, value) }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Scalar {
    Int(i64),
    Float(f64),
    Bool(bool),
    Text(String),
    Floats(Vec<f64>),
    Texts(Vec<String>),
    /// A table; only `consumers.NAME` may be empty.
    Table,
}

impl Scalar {
    /// As the command line would have it.
    pub(super) fn plain(&self) -> String {
        match self {
            Scalar::Int(int) => int.to_string(),
            Scalar::Float(float) => float.to_string(),
            Scalar::Bool(flag) => flag.to_string(),
            Scalar::Text(text) => text.clone(),
            Scalar::Floats(list) => format!("{list:?}"),
            Scalar::Texts(list) => list.join(","),
            Scalar::Table => String::new(),
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Scalar::Int(_) => "an integer",
            Scalar::Float(_) => "a number",
            Scalar::Bool(_) => "a boolean",
            Scalar::Text(_) => "a text",
            Scalar::Floats(_) => "a list of numbers",
            Scalar::Texts(_) => "a list of texts",
            Scalar::Table => "a table",
        }
    }
}
