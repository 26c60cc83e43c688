//! Parses the configuration file, TOML or Kafka's `server.properties`, into flat `dotted.key = value` lines with their line numbers.
//!
//! A file is read as Kafka's format if its name ends in `.properties`, or if it does not end in `.toml` and is valid only in that format.
//! Tables and dotted keys mean the same: `[log] retention.ms = 1`, `log.retention.ms = 1` and `"log.retention.ms" = 1` all set
//! `log.retention.ms`.

use coreline_text::properties::{self, Property};
use toml::de::{DeTable, DeValue};

use super::key::{Key, Kind};
use super::value::Value;
use super::{kafka_absent, mistakes, registry};

/// A TOML scalar or list, before its key is known.
#[derive(Clone, Debug, PartialEq)]
pub enum FileValue {
    /// `true` or `false`.
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// A floating point number.
    Float(f64),
    /// A quoted text.
    Text(String),
    /// Text from a properties file or `--set`, to be parsed as the key's type.
    Plain(String),
    /// A list of texts.
    List(Vec<String>),
    /// The description of a value that is invalid for every key.
    Other(&'static str),
}

/// One setting of the file.
#[derive(Clone, Debug, PartialEq)]
pub struct FileLine {
    /// The full dotted key.
    pub key: String,
    /// Its value.
    pub value: FileValue,
    /// Line of the key, from 1.
    pub line: usize,
    /// Line of an earlier setting of the same key, written differently.
    pub duplicate_of: Option<usize>,
}

impl FileValue {
    /// Converts the value to the key's type. The types must match, except that integers are valid floating point numbers, and a text is
    /// read as in Kafka's file.
    pub fn to_value(&self, key: &Key) -> Result<Value, String> {
        if key.is_sensitive() && matches!(self, FileValue::Plain(_) | FileValue::Text(_)) {
            return key.parse(&self.text());
        }
        if let FileValue::Plain(text) = self {
            return key.parse(text).map_err(|reason| {
                let hint = if text.contains(" #") { "; a comment needs a line of its own" } else { "" };
                format!("{reason}, found {:?}{hint}", text.trim())
            });
        }
        let text = match (self, key.kind) {
            (FileValue::Bool(b), Kind::Boolean) => b.to_string(),
            (FileValue::Int(n), Kind::Int | Kind::Short | Kind::Long | Kind::Double) => n.to_string(),
            (FileValue::Float(x), Kind::Double) => x.to_string(),
            (FileValue::Text(t), _) => t.clone(),
            (FileValue::List(items), Kind::List) => items.join(","),
            _ => return Err(format!("expected {}, found {}", wanted(key.kind), self.name())),
        };
        key.parse(&text).map_err(|reason| format!("{reason}, found {text}"))
    }

    /// The value as text, for keys without a declaration.
    pub fn text(&self) -> String {
        match self {
            FileValue::Bool(b) => b.to_string(),
            FileValue::Int(n) => n.to_string(),
            FileValue::Float(x) => x.to_string(),
            FileValue::Text(text) | FileValue::Plain(text) => text.trim().to_owned(),
            FileValue::List(items) => items.join(","),
            FileValue::Other(name) => (*name).to_owned(),
        }
    }

    fn name(&self) -> &'static str {
        match self {
            FileValue::Bool(_) => "a boolean",
            FileValue::Int(_) => "an integer",
            FileValue::Float(_) => "a floating point number",
            FileValue::Text(_) | FileValue::Plain(_) => "a string",
            FileValue::List(_) => "an array",
            FileValue::Other(name) => name,
        }
    }
}

fn wanted(kind: Kind) -> &'static str {
    match kind {
        Kind::Boolean => "true or false",
        Kind::String => "a string",
        Kind::Int | Kind::Short | Kind::Long => "an integer",
        Kind::Double => "a number",
        Kind::List => "an array of strings",
    }
}

/// The lines of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct FileLines {
    /// Its settings.
    pub lines: Vec<FileLine>,
    /// True for Kafka's format, in which unknown names may belong to plug-ins.
    pub is_properties: bool,
}

/// Parses a file's text, whose lines end in `\n`. Errors have a line (from 1) and a reason.
pub fn read(name: &str, text: &str) -> Result<FileLines, (usize, String)> {
    let named = |ending: &str| name.to_ascii_lowercase().ends_with(ending);
    if named(".properties") {
        return properties_lines(text);
    }
    match parse(text) {
        Ok(lines) => Ok(FileLines { lines, is_properties: false }),
        Err((line, reason)) => match properties_lines(text).ok().filter(is_kafkas) {
            Some(lines) if !named(".toml") => Ok(lines),
            Some(_) => {
                Err((line, format!("{reason}. This looks like Kafka's server.properties: give the file a name that ends in .properties")))
            }
            None => Err((line, other_file(text).unwrap_or(reason))),
        },
    }
}

/// What a JAAS file or a list of variables is; their syntax errors would not tell.
fn other_file(text: &str) -> Option<String> {
    let file = properties_lines(text).ok()?;
    mistakes::wrong_file(&file).filter(|_| file.lines.iter().any(|line| line.key.contains("LoginModule") || line.key.starts_with("KAFKA_")))
}

fn properties_lines(text: &str) -> Result<FileLines, (usize, String)> {
    let line = |p: Property| FileLine { key: p.key, value: FileValue::Plain(p.value), line: p.line, duplicate_of: None };
    Ok(FileLines { lines: properties::parse(text)?.into_iter().map(line).collect(), is_properties: true })
}

/// Whether this is Kafka's format: it has no TOML syntax such as tables, quotes and arrays, and most names are Kafka settings.
fn is_kafkas(file: &FileLines) -> bool {
    let plain = |line: &FileLine| !line.key.starts_with('[') && !line.value.text().starts_with(['"', '\'', '[', '{', '\u{201C}']);
    let known = |line: &&FileLine| registry::broker_index(&line.key).is_some() || kafka_absent::find(&line.key).is_some();
    file.lines.iter().all(plain) && 2 * file.lines.iter().filter(known).count() > file.lines.len()
}

/// Parses TOML. Errors have a line (from 1) and a reason.
pub fn parse(text: &str) -> Result<Vec<FileLine>, (usize, String)> {
    let line_of = |position: usize| 1 + text.as_bytes()[..position.min(text.len())].iter().filter(|b| **b == b'\n').count();
    let table = DeTable::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(span.start));
        let hint = match text.split('\n').nth(line - 1).and_then(foreign) {
            Some(hint) => format!("; {hint}"),
            None if error.message().contains("extend value") => "; write the longer key in quotes".to_owned(),
            None => String::new(),
        };
        (line, format!("{}{hint}", error.message()))
    })?;
    let mut lines = Vec::new();
    flatten("", table.get_ref(), &line_of, &mut lines);
    lines.sort_by_key(|line| line.line);
    for i in 1..lines.len() {
        let (before, rest) = lines.split_at_mut(i);
        rest[0].duplicate_of = before.iter().find(|l| l.key == rest[0].key).map(|l| l.line);
    }
    Ok(lines)
}

/// A hint for typographic characters, which word processors and web pages use in place of plain ones.
fn foreign(line: &str) -> Option<String> {
    line.chars().find_map(|c| {
        let instead = match c {
            '\u{201C}'..='\u{201F}' | '\u{AB}' | '\u{BB}' | '\u{2018}'..='\u{201B}' => "\" for a quote",
            '\u{A0}' | '\u{2000}'..='\u{200D}' | '\u{202F}' | '\u{3000}' | '\u{FEFF}' => "a plain space",
            '\u{2010}'..='\u{2015}' | '\u{2212}' => "- for a minus",
            '\u{FF1D}' => "=",
            _ => return None,
        };
        let shown =
            if c.is_whitespace() || c == '\u{FEFF}' || ('\u{200B}'..='\u{200D}').contains(&c) { String::new() } else { format!("{c} ") };
        Some(format!("the line contains {shown}(U+{:04X}): use {instead}", c as u32))
    })
}

fn flatten(prefix: &str, table: &DeTable<'_>, line_of: &dyn Fn(usize) -> usize, lines: &mut Vec<FileLine>) {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.get_ref().to_string() } else { format!("{prefix}.{}", name.get_ref()) };
        match value.get_ref() {
            DeValue::Table(inner) => flatten(&key, inner, line_of, lines),
            value => {
                let line = line_of(name.span().start);
                lines.push(FileLine { key, value: scalar(value), line, duplicate_of: None });
            }
        }
    }
}

fn scalar(value: &DeValue<'_>) -> FileValue {
    match value {
        DeValue::Boolean(b) => FileValue::Bool(*b),
        // TOML allows `1_000` and hexadecimal; the parser returns the digits without underscores, and the radix.
        DeValue::Integer(n) => {
            i64::from_str_radix(n.as_str(), n.radix()).map_or(FileValue::Other("an integer beyond 64 bits"), FileValue::Int)
        }
        DeValue::Float(x) => x.as_str().parse().map_or(FileValue::Other("an invalid floating point number"), FileValue::Float),
        DeValue::String(text) => FileValue::Text(text.to_string()),
        DeValue::Datetime(_) => FileValue::Other("a date"),
        DeValue::Array(items) => {
            let texts: Option<Vec<String>> = items.iter().map(|item| item.get_ref().as_str().map(str::to_string)).collect();
            texts.map_or(FileValue::Other("an array with items that are not strings"), FileValue::List)
        }
        DeValue::Table(_) => FileValue::Other("a table"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> Vec<(String, usize)> {
        parse(text).expect("valid TOML").into_iter().map(|l| (l.key, l.line)).collect()
    }

    #[test]
    fn dotted_keys_tables_and_quoted_keys_mean_the_same() {
        let text = "num.partitions = 4\n\n[log]\nretention.ms = 1\nroll.hours = 2\n[\"group\".max]\n\"session.timeout.ms\" = 3\n";
        assert_eq!(
            keys(text),
            vec![
                ("num.partitions".into(), 1),
                ("log.retention.ms".into(), 4),
                ("log.roll.hours".into(), 5),
                ("group.max.session.timeout.ms".into(), 7)
            ]
        );
    }

    #[test]
    fn syntax_errors_and_doubled_keys_name_their_line() {
        assert_eq!(parse("a = 1\nb = = 2\n").map_err(|e| e.0), Err(2));
        assert_eq!(parse("num.partitions = 1\nnum.partitions = 2\n").map_err(|e| e.0), Err(2));
        let extended = parse("max.connections = 1\nmax.connections.per.ip = 2\n");
        assert!(extended.is_err_and(|(line, reason)| line == 2 && reason.contains("in quotes")));
        let lines = parse("num.partitions = 1\n\"num.partitions\" = 2\n").expect("two spellings are two TOML keys");
        assert_eq!(lines[1].duplicate_of, Some(1));
    }

    #[test]
    fn kafkas_own_form_is_told_from_toml() {
        let read = |name: &str, text: &str| read(name, text).map(|file| (file.is_properties, file.lines.len()));
        let stock = "process.roles=broker,controller\nnode.id=1\n";
        assert_eq!(read("server.properties", stock), Ok((true, 2)));
        assert_eq!(read("kafka.conf", stock), Ok((true, 2)));
        assert_eq!(read("kafka.conf", "node.id=1\n"), Ok((false, 1)), "both read it alike");
        assert!(read("a.toml", stock).is_err_and(|(line, reason)| line == 1 && reason.contains("ends in .properties")));
        assert!(read("kafka.conf", "[log]\nretention.ms=soon\n").is_err_and(|(line, reason)| line == 2 && !reason.contains("properties")));
    }

    #[test]
    fn letters_of_word_processors_are_named() {
        for (text, words) in [
            ("log.dirs = \u{201C}/data\u{201D}", "\u{201C} (U+201C): use \" for a quote"),
            ("num.partitions\u{A0}= 3", "the line contains (U+00A0): use a plain space"),
            ("log.retention.bytes = \u{2212}1", "(U+2212): use - for a minus"),
        ] {
            let reason = parse(text).expect_err(text).1;
            assert!(reason.contains(words), "{reason}");
        }
    }

    #[test]
    fn integers_in_every_notation_are_read() {
        for (text, n) in [("a = 1_000", 1000), ("a = 0x10", 16), ("a = -5", -5), ("a = 9223372036854775807", i64::MAX)] {
            assert_eq!(parse(text).expect("valid")[0].value, FileValue::Int(n), "{text}");
        }
        assert_eq!(parse("a = 9223372036854775808").expect("valid")[0].value, FileValue::Other("an integer beyond 64 bits"));
    }
}
