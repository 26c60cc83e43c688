//! `Import`: the keys of a scenario while files of other programs add to them, and the list of what those files have in vain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use coreline_client::access::Protection;
use coreline_text::nearest::nearest;
use coreline_text::text_file;

use super::client_settings::{self, Side};
use super::reader::{Found, Scalar};
use super::yaml::{self, Entry, Node};

/// Files with the settings of clients. They override the scenario; `-F` overrides the driver, and `--set` all.
#[derive(Clone, Debug, Default)]
pub struct ClientFiles {
    /// `--driver`.
    pub driver: Option<PathBuf>,
    /// `-F`.
    pub properties: Option<PathBuf>,
    /// What the command line says of the target.
    pub target: Named,
}

/// The target of a command line, as far as it concerns the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Named {
    /// None, so `bootstrap.servers` may name it.
    #[default]
    Nothing,
    /// A running server that is reached as the files say.
    Address,
    /// A server that this program starts, or one with a file of its own.
    Other,
}

/// Whether a `client.properties` has settings of TLS or SASL, or may have.
pub(crate) fn has_protection(path: &Path) -> bool {
    let properties = super::parse::read_text(path).ok().and_then(|text| coreline_text::properties::parse(&text).ok());
    properties.is_none_or(|all| all.iter().any(|property| Protection::takes(&property.key)))
}

/// The names and values of TLS and SASL in a `client.properties`, which may be a pipe, or in a driver.
pub(crate) fn protection_settings(path: &Path) -> Result<Vec<(String, String)>, String> {
    let settings = super::driver::client_settings_of(path).unwrap_or_else(|| {
        let file = path.display().to_string();
        let text = text_file::read(path, super::parse::FILE_BYTES_MAX).map_err(|error| format!("{file}: {error}"))?;
        client_settings::parse(&text, &file, Side::Both, |line| line).and_then(client_settings::resolve)
    })?;
    let own = settings.into_iter().filter(|setting| Protection::takes(&setting.name));
    Ok(own.map(|setting| (setting.name.to_ascii_lowercase(), setting.value.trim().to_owned())).collect())
}

/// A scenario on its way.
#[derive(Debug, Default)]
pub(super) struct Import {
    pub(super) found: BTreeMap<String, Found>,
    pub(super) unused: Vec<String>,
    pub(super) brokers: Option<String>,
    /// The scenario is a workload of OpenMessaging Benchmark.
    pub(super) is_workload: bool,
    /// The keys that a driver or `-F` has set.
    pub(super) changed: Vec<String>,
    /// The names of the tables `[streams.NAME]`.
    pub(super) streams: Vec<String>,
}

impl Import {
    /// Sets a key; `place` is the file, line and name that errors give.
    pub(super) fn set(&mut self, key: &str, value: Scalar, place: &str) {
        self.found.insert(key.to_owned(), Found::imported(value, place));
    }

    /// The same for a driver or `-F`, whose changes a report lists.
    pub(super) fn change(&mut self, key: &str, value: Scalar, place: &str) {
        self.set(key, value, place);
        self.changed.push(key.to_owned());
    }

    pub(super) fn skip(&mut self, place: &str, why: impl std::fmt::Display) {
        self.unused.push(format!("{place}: {why}"));
    }

    /// The value of a key so far, as text.
    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.found.get(key).map(|found| found.value.plain().to_ascii_lowercase())
    }

    /// The tables of the sets of consumers, such as `consumers.tail` and `streams.orders.consumers.billing`.
    pub(super) fn consumers(&self) -> Vec<String> {
        let table = |key: &String| {
            let rest = super::stream_keys::split(key, &self.streams).map_or(key.as_str(), |(_, rest)| rest);
            Some(format!("{}consumers.{}", &key[..key.len() - rest.len()], rest.strip_prefix("consumers.")?.split('.').next()?))
        };
        self.found.keys().filter_map(table).collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    }
}

/// A YAML file whose keys are taken one by one, so that those are left which nobody knows.
#[derive(Debug)]
pub(super) struct Document {
    pub(super) file: String,
    entries: Vec<Entry>,
    /// Each known key with an example of its value.
    known: &'static [(&'static str, &'static str)],
}

/// A key of a document.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) entry: Entry,
    /// File, line and key.
    pub(super) place: String,
    example: &'static str,
}

impl Document {
    pub(super) fn parse(file: &str, text: &str, known: &'static [(&'static str, &'static str)]) -> Result<Document, String> {
        let example = known.first().map_or(String::new(), |(key, value)| format!("; a line looks like `{key}: {value}`"));
        // Text that was copied from a web page has no-break spaces where YAML needs plain ones.
        let text = text.replace('\u{a0}', " ");
        // YAML would blame a later line, or take this one for a part of another value.
        let is_glued = |line: &str| {
            known.iter().any(|(key, _)| {
                line.strip_prefix(key).and_then(|rest| rest.strip_prefix(':')).is_some_and(|rest| rest.starts_with(char::is_alphanumeric))
            })
        };
        if let Some(at) = text.lines().position(is_glued) {
            return Err(format!("{file}:{}: a space must follow the colon{example}", at + 1));
        }
        let entries = yaml::parse(&text).map_err(|mistake| format!("{file}:{}: {}{example}", mistake.line, mistake.why))?;
        Ok(Document { file: file.to_owned(), entries, known })
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.entries.iter().any(|entry| entry.key == key)
    }

    /// The last entry with this key, as in OpenMessaging Benchmark, unless it has no value.
    pub(super) fn take(&mut self, key: &str) -> Option<Item> {
        let entry = self.entries.remove(self.entries.iter().rposition(|entry| entry.key == key)?);
        let place = format!("{}:{}: {key}", self.file, entry.line);
        (entry.node != Node::Empty).then(|| Item { entry, place, example: self.example(key) })
    }

    /// The same for a key that the file must have.
    pub(super) fn need(&mut self, key: &str) -> Result<Item, String> {
        let is_meant = |entry: &&Entry| self.nearest(&entry.key) == Some(key);
        let wanted = format!("`{key}: {}`", self.example(key));
        let missing = match self.entries.iter().rfind(is_meant) {
            Some(entry) if entry.key == key => format!("{}:{}: {key} has no value; for example {wanted}", self.file, entry.line),
            Some(entry) => format!("{}:{}: {} is not a key; did you mean {wanted}?", self.file, entry.line, entry.key),
            None => format!("{}: {key} is missing; add a line such as {wanted}", self.file),
        };
        self.take(key).ok_or(missing)
    }

    fn example(&self, key: &str) -> &'static str {
        self.known.iter().find(|(known, _)| *known == key).map_or("", |(_, example)| example)
    }

    fn nearest(&self, key: &str) -> Option<&'static str> {
        let keys = || self.known.iter().map(|(known, _)| *known);
        let letters = |name: &str| name.replace(['_', '-', ' '], "").to_lowercase();
        keys().find(|known| letters(known) == letters(key)).or_else(|| nearest(key, keys()))
    }

    /// Lists what was not taken.
    pub(super) fn finish(self, import: &mut Import) {
        for entry in &self.entries {
            let why = match self.nearest(&entry.key) {
                Some(known) if known == entry.key => "a later line sets it again".to_owned(),
                Some(known) => format!("the load tester does not know this key; did you mean {known}?"),
                None => "the load tester does not know this key".to_owned(),
            };
            import.skip(&format!("{}:{}: {}", self.file, entry.line, entry.key), why);
        }
    }
}

impl Item {
    /// An error with the line and an example.
    pub(super) fn refuse(&self, why: impl std::fmt::Display) -> String {
        format!("{}: {why}; for example `{}: {}`", self.place, self.entry.key, self.example)
    }

    pub(super) fn text(&self) -> Result<&str, String> {
        self.entry.node.text().ok_or_else(|| self.refuse("it must be a single value, not a list or a map"))
    }

    /// A number from 0 on.
    pub(super) fn number(&self) -> Result<f64, String> {
        let text = self.text()?;
        // YAML 1.1 reads 010 as 8, and YAML 1.2 as 10.
        if text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(self.refuse(format!("`{text}` may be meant as octal; leave out the leading zero")));
        }
        let number = text.replace('_', "").parse().ok().filter(|number| (0.0..1e15).contains(number));
        number.ok_or_else(|| self.refuse(format!("`{text}` is not a number from 0 on")))
    }

    pub(super) fn count(&self) -> Result<i64, String> {
        let number = self.number()?;
        let text = self.text()?;
        // 50.000 is fifty thousand to many people.
        if number.fract() != 0.0 || text.split_once('.').is_some_and(|(_, decimals)| decimals == "000") {
            return Err(self.refuse(format!("`{text}` must be a whole number, without separators")));
        }
        Ok(number as i64)
    }

    pub(super) fn flag(&self) -> Result<bool, String> {
        match self.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            other => Err(self.refuse(format!("`{other}` is neither true nor false"))),
        }
    }

    /// The entries of a map.
    pub(super) fn entries(&self, file: &str) -> Result<Vec<Item>, String> {
        let Node::Map(entries) = &self.entry.node else { return Err(self.refuse("it must be a map")) };
        let item = |entry: &Entry| Item { entry: entry.clone(), place: format!("{file}:{}: {}", entry.line, entry.key), example: "1" };
        Ok(entries.iter().map(item).collect())
    }
}
